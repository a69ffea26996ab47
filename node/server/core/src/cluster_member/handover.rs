//! Planned transfers of leadership. The leader first records how far its replicator has got, so that the next leader's replicator repeats
//! as little as possible: the last checkpoints of consumers, and the execution mark.
//!
//! A client or the stopping runtime requests a transfer, or consensus plans one. Only the leader's replicator serves consumers, so a
//! disconnected replicator is a reason for a transfer.

use std::time::Duration;

use raftlog_model::ids::{NodeNumber, RequestId};
use raftlog_raft::effect::LeadershipTransferRejection;
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use super::epochs::has_consumers;
use crate::api::NodeOutput;

/// A transfer of leadership waits at most this long for the last checkpoint of consumers.
pub const HANDOVER_WAIT_MAX: Duration = Duration::from_secs(2);
/// Consumers wait this long for a replicator that has gone without a last checkpoint, because it may be restarting. The stream to a
/// replicator that hangs breaks within four more seconds, so deliveries go on within ten.
const REPLICATOR_WAIT_MAX: Duration = Duration::from_secs(3);

/// A transfer that waits for the last checkpoint.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingLeaderTransfer {
    /// `None` if only consensus wants the transfer.
    request: Option<LeaderTransferRequest>,
    pub(super) until: MonotonicTime,
}

#[derive(Debug, Clone, Copy)]
struct LeaderTransferRequest {
    id: RequestId,
    target: Option<NodeNumber>,
}

impl JoinedNodeCore {
    pub(crate) fn transfer_leadership(
        &mut self,
        now: MonotonicTime,
        id: RequestId,
        target: Option<NodeNumber>,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let request = Some(LeaderTransferRequest { id, target });
        // A node that stops stores the leases even without a successor, for its own next start.
        let needs_handover = self.raft.can_transfer_to(target) || self.replicator.epochs.is_closing();
        match &mut self.handover {
            Some(handover) if handover.request.is_none() => handover.request = request,
            Some(_) => outputs.push(self.transfer_response(id, Err(LeadershipTransferRejection::Busy))),
            None if needs_handover => {
                self.begin_handover(now, request, outputs);
                self.poll_handover(now, outputs);
            }
            None => self.raft.transfer_leadership(now, id, target),
        }
    }

    pub(crate) fn prepare_stop(&mut self) {
        self.replicator.epochs.node_stops();
    }

    /// Tells consensus what the consumers need: a handover before each transfer, and a leader that has its replicator.
    pub(super) fn report_consumers(&mut self, now: MonotonicTime) {
        let link = &mut self.replicator;
        link.reconnect_deadline = if link.epochs.replicator_stops() {
            now
        } else if link.feed.is_fed() {
            MonotonicTime::NEVER
        } else {
            link.reconnect_deadline.min(now + REPLICATOR_WAIT_MAX)
        };
        let has_consumers = has_consumers(&self.raft);
        self.raft.set_prepares_transfers(has_consumers);
        if has_consumers && now >= link.reconnect_deadline {
            self.raft.transfer_leadership_for_replicator(now);
        }
    }

    /// Begins the handover for a transfer that consensus has planned, and the transfer that has waited, if it is due. Returns whether a
    /// transfer was due.
    pub(super) fn poll_handover(&mut self, now: MonotonicTime, outputs: &mut Vec<NodeOutput>) -> bool {
        if self.handover.is_none() && self.raft.has_planned_transfer() {
            self.begin_handover(now, None, outputs);
        }
        let awaits = self
            .replicator
            .epochs
            .awaits_last_checkpoint(&self.replicator.proposals);
        let Some(handover) = self.handover.take_if(|it| !awaits || now >= it.until) else {
            return false;
        };
        self.mark_at_once(now, outputs);
        if let Some(LeaderTransferRequest { id, target }) = handover.request {
            self.raft.transfer_leadership(now, id, target);
        }
        self.raft.begin_planned_transfer(now);
        true
    }

    fn begin_handover(
        &mut self,
        now: MonotonicTime,
        request: Option<LeaderTransferRequest>,
        outputs: &mut Vec<NodeOutput>,
    ) {
        self.replicator
            .epochs
            .request_last_checkpoint(&self.raft, outputs);
        let until = now + HANDOVER_WAIT_MAX;
        self.handover = Some(PendingLeaderTransfer { request, until });
    }
}
