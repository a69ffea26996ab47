//! Passes the deadline of the own state machine to consensus, which appends a tick when it is due.

use raftlog_application::{OwnEntry, RaftReplica};
use raftlog_time::MonotonicTime;

use super::replicator::ReplicatorLink;

impl ReplicatorLink {
    /// Appends a tick if one is due. Returns whether it did.
    ///
    /// The last report counts even while the replicator is away: it is a fact about the state after its executed index, and the state
    /// machines of the other members wait for the tick too.
    pub(super) fn poll_tick(&mut self, now: MonotonicTime, raft: &mut RaftReplica) -> bool {
        self.next_tick = MonotonicTime::NEVER;
        let progress = self.feed.reported_progress();
        let Some(wake_at) = progress.wake_at else {
            return false;
        };
        let due = raft.next_tick(now, wake_at, progress.executed_index);
        if now < due {
            self.next_tick = due;
            return false;
        }
        raft.append_own(now, OwnEntry::Tick).is_ok()
    }
}
