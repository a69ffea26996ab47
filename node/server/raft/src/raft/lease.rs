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

use raftlog_time::MonotonicTime;

use super::leader::ReadOnlyLeaderState;
use crate::log::RaftLogState;

impl<S: RaftLogState> ReadOnlyLeaderState<'_, S> {
    /// When the lease ends; `None` if this leader has not had a lease, or may not use it.
    pub(super) fn lease_end(&self) -> Option<MonotonicTime> {
        // Before the term's first commit, the leader's commit index may be too low.
        if !self.config.lease_reads || self.state.sent_timeout_now || !self.log.has_commit_in(self.term) {
            return None;
        }
        // The leader itself votes for no other candidate while it leads.
        let since = self
            .state
            .quorum_value(self.log.configuration(), MonotonicTime::NEVER, |progress| {
                self.state.sent_at(progress.acknowledged.round)
            });
        let is_acknowledged = since > MonotonicTime(0);
        is_acknowledged.then(|| since + self.config.lease())
    }
}
