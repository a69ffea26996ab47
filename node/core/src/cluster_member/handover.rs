//! Planned transfers of leadership. The leader first records how far its replicator has got, so that the next leader's replicator repeats
//! as little as possible: the last checkpoint of consumers, and the execution mark.

use std::time::Duration;

use raftlog_raft::effect::TransferRefusal;
use raftlog_raft::ids::{NodeNumber, RequestId};
use raftlog_time::Time;

use super::ClusterMember;
use crate::api::Output;

/// A transfer of leadership waits at most this long for the last checkpoint of consumers.
pub const HANDOVER_WAIT_MAX: Duration = Duration::from_millis(100);

/// A request for a transfer that waits for the last checkpoint.
#[derive(Debug, Clone, Copy)]
pub(super) struct Handover {
    id: RequestId,
    target: Option<NodeNumber>,
    pub(super) until: Time,
}

impl ClusterMember {
    pub(crate) fn transfer_leadership(
        &mut self,
        now: Time,
        id: RequestId,
        target: Option<NodeNumber>,
        outputs: &mut Vec<Output>,
    ) {
        if self.handover.is_some() {
            outputs.push(self.transfer_response(id, Err(TransferRefusal::Busy)));
        } else if self.raft.can_transfer_to(target) && self.replicator.epochs.hand_over(&self.raft, outputs) {
            let until = now + HANDOVER_WAIT_MAX;
            self.handover = Some(Handover { id, target, until });
        } else {
            self.begin_transfer(now, id, target);
        }
    }

    /// Begins the transfer that has waited, if it is due. Returns whether it did.
    pub(super) fn poll_handover(&mut self, now: Time) -> bool {
        let awaits = self.replicator.epochs.awaits_last_checkpoint();
        let Some(Handover { id, target, .. }) = self.handover.take_if(|it| !awaits || now >= it.until) else {
            return false;
        };
        self.begin_transfer(now, id, target);
        true
    }

    fn begin_transfer(&mut self, now: Time, id: RequestId, target: Option<NodeNumber>) {
        self.replicator.mark_execution(now, &mut self.raft);
        self.raft.transfer_leadership(now, id, target);
    }
}
