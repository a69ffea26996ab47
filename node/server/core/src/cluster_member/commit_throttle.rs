//! Under load, several commits share a report to the replicator. Each report wakes up both processes several times, and where they share
//! cores, the next operation of a client waits for that.

use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_time::MonotonicTime;

/// Minimum time between reports, unless clients wait for them.
const INTERVAL: Duration = Duration::from_millis(10);
/// The same for a follower that nobody watches, while the load is high.
const UNOBSERVED_INTERVAL: Duration = Duration::from_millis(40);
/// After a client has waited for an execution, reports are not delayed for this time.
const AWAITED_FOR: Duration = Duration::from_secs(1);
/// After this many consecutive delays during which commits ceased, clients are assumed to wait for executions.
const IDLE_DELAYS_MAX: u32 = 3;

/// Decides when commits are reported.
#[derive(Debug, Default)]
pub(super) struct CommitThrottle {
    /// No report is due before this time.
    next: MonotonicTime,
    /// The delay counts as idle if nothing was committed for this long at its end, which is its second half.
    idle_after: Duration,
    /// Whether a report waits for that time.
    is_delaying: bool,
    /// Until this time, a client is assumed to wait for executions, and no report is delayed.
    awaited_until: MonotonicTime,
    /// The last commit index.
    committed: OperationIndex,
    /// When `committed` was reached.
    committed_at: MonotonicTime,
    /// Number of delays in a row whose second half had no commit.
    idle_delays: u32,
}

impl CommitThrottle {
    /// A client waits for the execution of an operation or for its result, and is likely to do so again. Queries do not call this: they
    /// prevent a delay only while they wait.
    pub(super) fn awaited(&mut self, now: MonotonicTime) {
        self.awaited_until = now + AWAITED_FOR;
    }

    /// Whether the throttle allows a report to be delayed now. `poll_feed` still reports at once if a query or another read waits for the
    /// commit, or if a watch or the next outputs wait for it and the load is not high.
    pub(super) fn may_delay(&self, now: MonotonicTime) -> bool {
        (self.awaited_until..self.next).contains(&now)
    }

    pub(super) fn is_delaying(&self) -> bool {
        self.is_delaying
    }

    /// When a delayed report is due.
    pub(super) fn deadline(&self) -> MonotonicTime {
        if self.is_delaying {
            self.next
        } else {
            MonotonicTime::NEVER
        }
    }

    /// Takes the commit index, and whether its report is delayed.
    pub(super) fn observe(&mut self, now: MonotonicTime, commit: OperationIndex, is_delayed: bool) {
        if commit > self.committed {
            self.committed = commit;
            self.committed_at = now;
        }
        if self.is_delaying && !is_delayed {
            // A client that watches, or that the executor calls, may submit nothing until it has seen its last operation.
            let was_idle = now >= self.committed_at + self.idle_after;
            self.idle_delays = if was_idle { self.idle_delays + 1 } else { 0 };
            if self.idle_delays == IDLE_DELAYS_MAX {
                self.idle_delays = 0;
                self.awaited(now);
            }
        }
        self.is_delaying = is_delayed;
    }

    /// All commits were reported. See [`UNOBSERVED_INTERVAL`] for `is_unobserved`.
    pub(super) fn reported(&mut self, now: MonotonicTime, is_unobserved: bool) {
        let interval = if is_unobserved {
            UNOBSERVED_INTERVAL
        } else {
            INTERVAL
        };
        self.next = now + interval;
        self.idle_after = interval / 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reports within 500 ms for a client that needs a millisecond for each commit.
    fn reports(mut pace: CommitThrottle, waits_for_reports: bool) -> u32 {
        let mut commit = 0;
        let mut reported = 0;
        let mut reports = 0;
        for now in (0..500).map(|millis| MonotonicTime(millis * 1_000)) {
            commit += u64::from(!waits_for_reports || reported == commit);
            let is_delayed = pace.may_delay(now);
            pace.observe(now, OperationIndex(commit), is_delayed);
            if !is_delayed {
                reported = commit;
                reports += 1;
                pace.reported(now, false);
            }
        }
        reports
    }

    #[test]
    fn commits_share_reports_unless_a_client_waits_for_them() {
        assert_eq!(reports(CommitThrottle::default(), false), 50);
        assert_eq!(
            reports(CommitThrottle::default(), true),
            473,
            "three reports are delayed"
        );
        let mut awaited = CommitThrottle::default();
        awaited.awaited(MonotonicTime(0));
        assert_eq!(reports(awaited, false), 500);
    }
}
