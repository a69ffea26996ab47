//! Translates the result of a transfer of leadership from the terms of consensus into the node's output.

use raftlog_model::ids::{MemberId, RequestId};
use raftlog_raft::effect;

use super::JoinedNodeCore;
use crate::api::{LeaderTransferError, LeaderTransferResponse, NodeOutput};

impl JoinedNodeCore {
    pub(super) fn transfer_response(
        &self,
        id: RequestId,
        result: Result<MemberId, effect::LeadershipTransferRejection>,
    ) -> NodeOutput {
        use effect::LeadershipTransferRejection;
        // These texts also appear in the log of a leader that transfers leadership because it stops.
        let failed = |why: &str| Err(LeaderTransferError::Failed(why.to_owned()));
        let result = match result {
            Ok(member) => match self.raft.configuration().leader(member) {
                Some(leader) => Ok(LeaderTransferResponse {
                    leader,
                    term: self.raft.term(),
                }),
                None => failed("the new leader is not in the configuration"),
            },
            Err(LeadershipTransferRejection::NotLeader { leader }) => {
                Err(LeaderTransferError::NotLeader { leader })
            }
            Err(LeadershipTransferRejection::NoTarget) => Err(LeaderTransferError::BadTarget(
                "no other voter of that number".to_owned(),
            )),
            Err(LeadershipTransferRejection::Busy) => failed("another transfer is under way"),
            Err(LeadershipTransferRejection::TimedOut) => {
                failed("the target did not take over within the minimum election timeout")
            }
        };
        NodeOutput::Transferred { id, result }
    }
}
