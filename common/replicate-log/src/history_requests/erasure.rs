//! The leader's requests about erasures. No response has the data of an operation.

use raftlog_proto::v1;
use raftlog_proto::v1::history_question::Wanted;
use raftlog_raft::ids::OperationIndex;

use super::HistoryRpc;

/// Asks for the range of the operations that a new erasure selects.
#[derive(Debug, Clone, PartialEq)]
pub struct ErasureRangeRequest {
    /// The request of the client.
    pub erasure: v1::EraseRequest,
}

impl HistoryRpc for ErasureRangeRequest {
    type Response = v1::EraseResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        v1::HistoryQuestion {
            wanted: Some(Wanted::ErasureRange(self.erasure.clone())),
            ..Default::default()
        }
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            range: Some(response),
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        part.range
    }
}

/// Asks how far a member has applied an erasure.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ErasureProgressRequest {
    /// The request of the client.
    pub erasure: v1::GetErasureRequest,
    /// The replicator responds once it has this commit index.
    pub commit: OperationIndex,
}

/// The response to an [`ErasureProgressRequest`].
#[derive(Debug, Clone, PartialEq)]
pub struct ErasureProgressResponse {
    /// The index of the `$erase` operation, or 0 if there is none.
    pub index: OperationIndex,
    /// The progress of the member.
    pub member: v1::MemberErasure,
}

impl HistoryRpc for ErasureProgressRequest {
    type Response = ErasureProgressResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        v1::HistoryQuestion {
            to_index: self.commit.0,
            wanted: Some(Wanted::Erasure(self.erasure)),
            ..Default::default()
        }
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            through_index: response.index.0,
            erasure: Some(response.member),
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        Some(ErasureProgressResponse {
            index: OperationIndex(part.through_index),
            member: part.erasure?,
        })
    }
}
