//! The request for a member's cutoffs of expiry.

use raftlog_model::ids::ClusterId;
use raftlog_proto::v1;
use raftlog_proto::v1::history_question::Wanted;

use super::HistoryRpc;
use crate::expiry::ExpiryCutoffs;

/// Asks for the cutoffs that a replicator obeys.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MemberCutoffsRequest {
    /// A replicator of another cluster reports no cutoffs, because its indexes may be those of other operations.
    pub cluster: ClusterId,
}

impl HistoryRpc for MemberCutoffsRequest {
    type Response = ExpiryCutoffs;

    fn encode(&self) -> v1::HistoryQuestion {
        v1::HistoryQuestion {
            wanted: Some(Wanted::CutoffsInCluster(self.cluster.get())),
            ..Default::default()
        }
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            cutoffs: response.encode().into(),
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        ExpiryCutoffs::decode(&part.cutoffs)
    }
}
