//! Leader leases (thesis 6.4.1): for a limited time after a quorum has acknowledged a round, no other member can have
//! been elected, so reads need no separate round.
//!
//! Each round states the leader's minimum election timeout. A member that acknowledges the round neither votes for
//! another candidate nor campaigns for that long, even if its own timeout is shorter. This also holds across a restart,
//! because the member acknowledges only after the stated timeout is on its disk. Any other leader needs a vote from
//! that quorum. All of its members heard the round after it was sent, so the lease is counted from the **send** time on
//! the leader's clock. It is shorter than the minimum election timeout by
//! [`crate::config::CLOCK_DRIFT_MAX_MILLIONTHS`], in case the leader's clock is slow.
//!
//! Only a leadership transfer bypasses this rule. A leader that has sent TimeoutNow has no lease for the rest of its
//! term, as that message may arrive at any time.

use super::{Raft, Role};
use crate::planted::Bug;
use raftlog_time::Time;

impl Raft {
    /// Whether this member holds a lease: no other member can have been elected until `now`.
    pub fn has_lease(&self, now: Time) -> bool {
        now < self.lease_end()
    }

    /// When the lease ends; time 0 without a lease.
    fn lease_end(&self) -> Time {
        let none = Time(0);
        let Some(leader_state) = self.leader_state() else {
            return none;
        };
        // Before the term's first commit, the leader's commit index may be too low.
        if !self.config.lease_reads || leader_state.sent_timeout_now || !self.term_has_commit() {
            return none;
        }
        let me = self.config.id;
        let acknowledged_since = |id| {
            let progress = leader_state.peers.get(&id);
            progress.map_or(0, |progress| leader_state.sent_at(progress.acknowledged_round).0)
        };
        // The leader itself votes for no other candidate while it leads.
        let since = self.configuration().quorum_value(|member| {
            if member.id == me {
                u64::MAX
            } else {
                acknowledged_since(member.id)
            }
        });
        if since == 0 {
            return none;
        }
        Time(since) + self.config.lease()
    }

    /// Gives up the lease for the rest of this term, as another member was asked to campaign.
    pub(super) fn give_up_lease(&mut self) {
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.sent_timeout_now = !self.config.planted.has(Bug::LeaseAfterTimeoutNow);
        }
    }
}
