//! The leader's requests about erasures. No response has the data of an operation.

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use raftlog_proto::v1::history_question::Wanted;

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

/// Asks for the operations after the range of an erasure to which its schedules have copied their data.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LateFiringsRequest {
    /// The search begins here.
    pub from: OperationIndex,
    /// It ends at this committed operation, which is the erasure or a later one.
    pub to: OperationIndex,
    /// The `$erase` operation.
    pub erasure: OperationIndex,
}

/// The response to a [`LateFiringsRequest`].
#[derive(Debug, Clone, PartialEq)]
pub struct LateFiringsResponse {
    /// The indexes of the copies, which ascend and fit into one erasure.
    pub fired: Vec<u64>,
    /// The search has to continue after this index, unless that is its end.
    pub through: OperationIndex,
}

impl HistoryRpc for LateFiringsRequest {
    type Response = LateFiringsResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        v1::HistoryQuestion {
            from_index: self.from.0,
            to_index: self.to.0,
            wanted: Some(Wanted::FiredBeforeErasure(self.erasure.0)),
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
        (self.from..=self.to)
            .contains(&through)
            .then_some(LateFiringsResponse {
                fired: part.indexes,
                through,
            })
    }
}

/// The operations that are old enough for an erasure by time, although its range leaves them out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgedOperationKind {
    /// Settings that are not due, and never will be, because they were cancelled or replaced.
    WithdrawnSetting,
    /// Later operations with an early header `original-time`.
    OldImport,
}

/// Asks for such operations.
#[derive(Debug, Clone, PartialEq)]
pub struct AgedOperationsRequest {
    /// The request of the client.
    pub erasure: v1::EraseRequest,
    /// What to search for.
    pub kind: AgedOperationKind,
    /// The search begins here.
    pub from: OperationIndex,
    /// The search ends here, at the latest with the erasure's `through`.
    pub to: OperationIndex,
}

/// The response to an [`AgedOperationsRequest`].
#[derive(Debug, Clone, PartialEq)]
pub struct AgedOperationsResponse {
    /// Ascending indexes, which fit into one erasure.
    pub indexes: Vec<u64>,
    /// The search has to continue after this index, unless it is the end of the range.
    pub through: OperationIndex,
}

impl HistoryRpc for AgedOperationsRequest {
    type Response = AgedOperationsResponse;

    fn encode(&self) -> v1::HistoryQuestion {
        let wanted = match self.kind {
            AgedOperationKind::WithdrawnSetting => Wanted::WithdrawnSettings,
            AgedOperationKind::OldImport => Wanted::OldImports,
        };
        v1::HistoryQuestion {
            from_index: self.from.0,
            to_index: self.to.0,
            wanted: Some(wanted(self.erasure.clone())),
            ..Default::default()
        }
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            through_index: response.through.0,
            indexes: response.indexes,
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        let through = OperationIndex(part.through_index);
        (self.from..=self.to)
            .contains(&through)
            .then_some(AgedOperationsResponse {
                indexes: part.indexes,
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
