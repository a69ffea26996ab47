//! The requests by which consumers search the log. Their core asserts that a result fits its read, so decoding rejects all others.

use std::sync::Arc;

use prost::Message as _;
use raftlog_model::attributes::TagFilter;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::history_question::{Selection, Wanted};
use raftlog_proto::v1::{self, LoggedOperation};
use raftlog_time::UnixMicros;

use super::HistoryRpc;
use crate::selection::{OperationSelection, SubjectSelection};

/// A response for another member ends with the operation that reaches this size.
const SENT_BYTES_MAX: u32 = 1 << 20;

/// A range of committed operations, and the selection of its **matches**.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubjectFilteredLogRange {
    /// The operations that match.
    pub selection: OperationSelection,
    /// The first index; at least 1.
    pub from: OperationIndex,
    /// The last index.
    pub to: OperationIndex,
}

impl SubjectFilteredLogRange {
    pub(super) fn decode(
        selection: Option<Selection>,
        tags: &[String],
        from: OperationIndex,
        to: OperationIndex,
    ) -> Option<Self> {
        let subjects = match selection? {
            Selection::Filter(filter) => SubjectSelection::Filter(Arc::new(filter)),
            Selection::Subject(subject) => SubjectSelection::Subject(subject.into()),
        };
        let tags = TagFilter::parse(tags).ok()?.map(Arc::new);
        let selection = OperationSelection { subjects, tags };
        let is_valid = (1..=to.0).contains(&from.0);
        is_valid.then_some(Self { selection, from, to })
    }

    fn encode(&self, wanted: Wanted) -> v1::HistoryQuestion {
        let selection = match &self.selection.subjects {
            SubjectSelection::Filter(filter) => Selection::Filter((**filter).clone()),
            SubjectSelection::Subject(subject) => Selection::Subject(subject.to_string()),
        };
        v1::HistoryQuestion {
            from_index: self.from.0,
            to_index: self.to.0,
            selection: Some(selection),
            tags: self.selection.tags.as_deref().map_or_default(TagFilter::to_texts),
            wanted: Some(wanted),
        }
    }

    /// The last index that a response covers, if it is within the range.
    fn end_of(&self, part: &v1::HistoryPart) -> Option<OperationIndex> {
        let through = OperationIndex(part.through_index);
        (self.from..=self.to).contains(&through).then_some(through)
    }
}

/// Asks for the first matches of a range, without tombstones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilteredLogReadRequest {
    /// The range to search.
    pub range: SubjectFilteredLogRange,
    /// The response ends with the operation that reaches this size.
    pub bytes_max: usize,
}

/// The response to a [`FilteredLogReadRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilteredLogReadResponse {
    /// All matches up to `through`, in ascending order.
    pub operations: Vec<LoggedOperation>,
    /// The last index that was searched. It may be before the end of the range.
    pub through: OperationIndex,
}

impl FilteredLogReadRequest {
    pub(super) fn decode(range: SubjectFilteredLogRange, bytes: u32) -> Self {
        Self {
            range,
            bytes_max: bytes.clamp(1, SENT_BYTES_MAX) as usize,
        }
    }
}

impl HistoryRpc for FilteredLogReadRequest {
    type Response = FilteredLogReadResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        let bytes = self.bytes_max.try_into().unwrap_or(u32::MAX);
        self.range.encode(Wanted::OperationsBytes(bytes))
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            through_index: response.through.0,
            operations: response
                .operations
                .iter()
                .map(|operation| operation.encode_to_vec().into())
                .collect(),
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        let through = self.range.end_of(&part)?;
        let mut last = self.range.from - 1;
        let mut operations = Vec::new();
        for encoded in &part.operations {
            // Decoding from a slice copies the data, so the operation does not keep the whole message in memory.
            let operation = LoggedOperation::decode(&encoded[..]).ok()?;
            let index = OperationIndex(operation.index);
            if index <= last || index > through || !self.range.selection.matches_logged(&operation) {
                return None;
            }
            last = index;
            operations.push(operation);
        }
        Some(FilteredLogReadResponse { operations, through })
    }
}

/// Asks for the number of matches in a range, including tombstones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilteredLogCountRequest {
    /// The range to search.
    pub range: SubjectFilteredLogRange,
}

/// The response to a [`FilteredLogCountRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FilteredLogCountResponse {
    /// The number of matches up to `through`.
    pub count: u64,
    /// The last index that was searched. It may be before the end of the range.
    pub through: OperationIndex,
}

impl HistoryRpc for FilteredLogCountRequest {
    type Response = FilteredLogCountResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        self.range.encode(Wanted::Count(true))
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            through_index: response.through.0,
            count: response.count,
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        let through = self.range.end_of(&part)?;
        let searched = through.since(self.range.from - 1);
        let count = part.count;
        (count <= searched).then_some(FilteredLogCountResponse { count, through })
    }
}

/// Asks for the last operation before a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogIndexForTimeRequest {
    /// The time to find.
    pub time: UnixMicros,
    /// The last index to search.
    pub to: OperationIndex,
}

/// The response to a [`LogIndexForTimeRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogIndexForTimeResponse {
    /// The last operation before the time, or 0 if there is none.
    pub last_before: OperationIndex,
}

impl HistoryRpc for LogIndexForTimeRequest {
    type Response = LogIndexForTimeResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        // The receiver requires a selection and a first index, although it uses neither.
        let range = SubjectFilteredLogRange {
            selection: SubjectSelection::Filter(Arc::default()).into(),
            from: OperationIndex(1),
            to: self.to,
        };
        range.encode(Wanted::SinceMicros(self.time.0))
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            through_index: response.last_before.0,
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        let last_before = OperationIndex(part.through_index);
        (last_before <= self.to).then_some(LogIndexForTimeResponse { last_before })
    }
}
