//! Refusals that are final: a client does not retry them, and takes them to mean that no attempt of its submission was appended. So each
//! waits until
//!
//! - the operation that it rests on is committed, because another leader could still truncate that operation;
//! - the leader has committed in its term, because until then another member may hold an earlier attempt that can still be committed;
//! - a quorum has confirmed the leader, because a newer leader may have appended an earlier attempt.

use super::{Raft, Role};
use crate::effect::{Effect, Refusal, RequestId};
use crate::ids::OperationIndex;
use crate::planted::Bug;
use raftlog_time::Time;

/// Maximum number of refusals that wait. Clients retry further submissions.
const WAITING_MAX: usize = 16_384;

#[derive(Debug)]
pub(super) struct WaitingRefusal {
    pub(super) id: RequestId,
    refusal: Refusal,
    rests_on: OperationIndex,
    /// A quorum has to acknowledge this or a later round; 0 if a lease has confirmed the leader.
    round: u64,
}

impl Raft {
    /// Keeps a refusal until [`Raft::settle_refusals`] finds it confirmed.
    pub(super) fn refuse_for_good(
        &mut self,
        now: Time,
        id: RequestId,
        refusal: Refusal,
        rests_on: OperationIndex,
    ) {
        let has_lease = self.has_lease(now);
        if has_lease && rests_on <= self.log.operation_index_at(self.commit)
            || self.has(Bug::RefusalUnconfirmed)
        {
            return self.refuse(id, None, refusal);
        }
        let Role::Leader(leader_state) = &mut self.role else {
            unreachable!("only a leader decides submissions");
        };
        if leader_state.refusals.len() >= WAITING_MAX {
            return self.refuse(id, None, Refusal::Backpressure);
        }
        let round = if has_lease {
            0
        } else {
            leader_state.request_round()
        };
        leader_state.refusals.push(WaitingRefusal {
            id,
            refusal,
            rests_on,
            round,
        });
    }

    /// Sends the refusals that are confirmed.
    pub(super) fn settle_refusals(&mut self) {
        if self
            .leader_state()
            .is_none_or(|leader_state| leader_state.refusals.is_empty())
            || !self.term_has_commit()
        {
            return;
        }
        let (committed, confirmed) = (self.log.operation_index_at(self.commit), self.round_of_quorum());
        if let Role::Leader(leader_state) = &mut self.role {
            let settled = leader_state.refusals.extract_if(.., |waiting| {
                waiting.rests_on <= committed && waiting.round <= confirmed
            });
            self.effects
                .extend(settled.map(|waiting| Effect::Answer(waiting.id, Err(waiting.refusal))));
        }
    }
}
