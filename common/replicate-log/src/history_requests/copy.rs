//! The request of a member that copies the history that it lacks.

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use raftlog_proto::v1::history_question::Wanted;

use super::HistoryRpc;
use crate::CopiedOperations;

/// Asks for all operations of a range, also those with reserved subjects. The response may end before the range does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyOperationsRequest {
    /// The first index.
    pub from: OperationIndex,
    /// The last index.
    pub to: OperationIndex,
}

impl HistoryRpc for CopyOperationsRequest {
    type Response = CopiedOperations;

    fn encode(&self) -> v1::HistoryQuestion {
        v1::HistoryQuestion {
            from_index: self.from.0,
            to_index: self.to.0,
            selection: None,
            wanted: Some(Wanted::Copy(true)),
            tags: Vec::new(),
        }
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            through_index: response.last.0,
            copied: Some(response.into()),
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        part.copied.map(CopiedOperations::from)
    }
}
