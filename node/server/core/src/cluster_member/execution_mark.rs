//! The execution mark: where only the leader's replicator executes, the leader records in the log how far it has executed, so that the
//! next leader's replicator continues after it. The same entry records the changes of the parked set.

use std::time::Duration;

use raftlog_application::RaftReplica;
use raftlog_model::ids::OperationIndex;
use raftlog_time::MonotonicTime;

use super::feed_context;
use super::replicator::ReplicatorConnectionState;

/// The minimum time between two marks. Each is one entry that covers everything executed since the last.
const MARK_INTERVAL: Duration = Duration::from_millis(100);
/// On full disks, a mark that only records progress waits this much longer, because it takes space that elections need.
const FULL_DISK_MARK_DELAY: Duration = Duration::from_secs(10);

impl ReplicatorConnectionState {
    /// The last operation that this leader's replicator has executed, if the log does not record it or the parked set yet.
    fn unmarked(&self, raft: &RaftReplica) -> Option<OperationIndex> {
        if !self.feed.executes_only_on_leader() {
            return None;
        }
        let through = self.feed.executed_as_leader(feed_context(raft))?;
        let is_new = through > raft.execution_mark() || self.feed.unrecorded_parking(raft.log()).is_some();
        (is_new && !raft.is_marking_execution()).then_some(through)
    }

    pub(super) fn mark_deadline(&self, raft: &RaftReplica) -> MonotonicTime {
        self.unmarked(raft)
            .map_or(MonotonicTime::NEVER, |_| self.mark_due(raft))
    }

    fn mark_due(&self, raft: &RaftReplica) -> MonotonicTime {
        if raft.writes_into_reserves() && self.feed.unrecorded_parking(raft.log()).is_none() {
            self.next_mark + FULL_DISK_MARK_DELAY
        } else {
            self.next_mark
        }
    }

    /// Appends a mark if the interval has passed. Returns whether it did.
    pub(super) fn poll_mark(&mut self, now: MonotonicTime, raft: &mut RaftReplica) -> bool {
        now >= self.mark_due(raft) && self.mark_execution(now, raft)
    }

    /// Appends a mark now, if there is anything to record. Returns whether it did.
    pub(super) fn mark_execution(&mut self, now: MonotonicTime, raft: &mut RaftReplica) -> bool {
        let Some(through) = self.unmarked(raft) else {
            return false;
        };
        let is_marked = match self.feed.unrecorded_parking(raft.log()) {
            Some(report) if raft.mark_parking(now, through, &report.set) => {
                self.feed.parking_recorded();
                true
            }
            Some(_) => false,
            None => raft.mark_execution(now, through),
        };
        if is_marked {
            self.next_mark = now + MARK_INTERVAL;
        }
        is_marked
    }
}
