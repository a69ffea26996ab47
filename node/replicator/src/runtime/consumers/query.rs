//! The log queries of consumers, and their encoding for other members.

use std::sync::Arc;

use prost::Message as _;
use raftlog_consumers::SubjectSelection;
use raftlog_proto::v1::{self, LoggedOperation, history_question};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::UnixMicros;

/// A response for another member ends with the operation that reaches this size.
const SENT_BYTES_MAX: u32 = 1 << 20;

/// A query about the committed operations from `from` to `to`.
#[derive(Debug, Clone)]
pub(super) struct ConsumerLogQuery {
    pub(super) selection: SubjectSelection,
    pub(super) from: OperationIndex,
    pub(super) to: OperationIndex,
    pub(super) kind: LogQueryKind,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum LogQueryKind {
    /// The selected operations, until they have this weight.
    Operations(usize),
    /// The number of the selected operations.
    Count,
    /// The last operation before this time. The response is in [`LogQueryResponse::through`].
    Since(UnixMicros),
}

/// The response to a query, for the range from its first index up to `through`. That may be less than the whole range.
#[derive(Debug, Default)]
pub(super) struct LogQueryResponse {
    pub(super) through: OperationIndex,
    /// The response to [`LogQueryKind::Operations`].
    pub(super) operations: Vec<LoggedOperation>,
    /// The response to [`LogQueryKind::Count`].
    pub(super) count: u64,
}

impl ConsumerLogQuery {
    pub(super) fn encode(&self) -> v1::HistoryQuestion {
        let selection = match &self.selection {
            SubjectSelection::Filter(filter) => history_question::Selection::Filter((**filter).clone()),
            SubjectSelection::Subject(subject) => history_question::Selection::Subject(subject.to_string()),
        };
        let kind = match self.kind {
            LogQueryKind::Operations(bytes) => {
                history_question::Wanted::OperationsBytes(bytes.try_into().unwrap_or(u32::MAX))
            }
            LogQueryKind::Count => history_question::Wanted::Count(true),
            LogQueryKind::Since(time) => history_question::Wanted::SinceMicros(time.0),
        };
        v1::HistoryQuestion {
            from_index: self.from.0,
            to_index: self.to.0,
            selection: Some(selection),
            wanted: Some(kind),
        }
    }

    /// Returns `None` if the query is invalid.
    pub(super) fn decode(request: v1::HistoryQuestion) -> Option<Self> {
        let selection = match request.selection? {
            history_question::Selection::Filter(filter) => SubjectSelection::Filter(Arc::new(filter)),
            history_question::Selection::Subject(subject) => SubjectSelection::Subject(subject.into()),
        };
        let kind = match request.wanted? {
            history_question::Wanted::OperationsBytes(bytes) => {
                LogQueryKind::Operations(bytes.clamp(1, SENT_BYTES_MAX) as usize)
            }
            history_question::Wanted::Count(_) => LogQueryKind::Count,
            history_question::Wanted::Copy(_)
            | history_question::Wanted::ErasureRange(_)
            | history_question::Wanted::Erasure(_) => return None,
            history_question::Wanted::SinceMicros(time) => LogQueryKind::Since(UnixMicros(time)),
        };
        (1..=request.to_index)
            .contains(&request.from_index)
            .then_some(Self {
                selection,
                from: OperationIndex(request.from_index),
                to: OperationIndex(request.to_index),
                kind,
            })
    }
}

impl LogQueryResponse {
    pub(super) fn encode(self) -> v1::HistoryPart {
        let operations = self.operations.iter();
        v1::HistoryPart {
            through_index: self.through.0,
            operations: operations
                .map(|operation| operation.encode_to_vec().into())
                .collect(),
            count: self.count,
            ..Default::default()
        }
    }

    /// Returns `None` unless the part is a possible response to the query. The core asserts that, so it must not get any other.
    pub(super) fn decode(part: &v1::HistoryPart, request: &ConsumerLogQuery) -> Option<Self> {
        let mut last = request.from - 1;
        let through = OperationIndex(part.through_index);
        let covers = through > last || matches!(request.kind, LogQueryKind::Since(_));
        if !covers || through > request.to || part.count > through.since(last) {
            return None;
        }
        let mut operations = Vec::new();
        for encoded in &part.operations {
            // Decoding from a slice copies the data, so the operation does not keep the whole message in memory.
            let operation = LoggedOperation::decode(&encoded[..]).ok()?;
            let index = OperationIndex(operation.index);
            if index <= last || index > through || !request.selection.matches(&operation.subject) {
                return None;
            }
            last = index;
            operations.push(operation);
        }
        Some(Self {
            through,
            operations,
            count: part.count,
        })
    }
}
