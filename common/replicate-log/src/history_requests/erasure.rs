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

/// The response to an [`ErasureRangeRequest`].
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ErasureRangeResponse {
    /// The response for the client, without the index of the erasure.
    pub range: v1::EraseResponse,
    /// The settings of the fired operations that the client has selected by index.
    pub settings: Vec<u64>,
}

impl HistoryRpc for ErasureRangeRequest {
    type Response = ErasureRangeResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        v1::HistoryQuestion {
            wanted: Some(Wanted::ErasureRange(self.erasure.clone())),
            ..Default::default()
        }
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            range: Some(response.range),
            indexes: response.settings,
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        Some(ErasureRangeResponse {
            range: part.range?,
            settings: part.indexes,
        })
    }
}

/// Asks for the operations that the schedules of an erasure have fired between its range and its `$erase` operation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LateFiringsRequest {
    /// The search begins here.
    pub from: OperationIndex,
    /// The committed `$erase` operation.
    pub erasure: OperationIndex,
}

/// The response to a [`LateFiringsRequest`].
#[derive(Debug, Clone, PartialEq)]
pub struct LateFiringsResponse {
    /// The indexes of the fired operations, which fit into one erasure.
    pub fired: Vec<u64>,
    /// The search has to continue after this index, unless it is that of the erasure.
    pub through: OperationIndex,
}

impl HistoryRpc for LateFiringsRequest {
    type Response = LateFiringsResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        v1::HistoryQuestion {
            from_index: self.from.0,
            to_index: self.erasure.0,
            wanted: Some(Wanted::FiredBeforeErasure(true)),
            ..Default::default()
        }
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            through_index: response.through.0,
            indexes: response.fired,
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        let through = OperationIndex(part.through_index);
        (self.from..=self.erasure)
            .contains(&through)
            .then_some(LateFiringsResponse {
                fired: part.indexes,
                through,
            })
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
