//! Whether this node's replicator executes operations. Members report it to their leader, and a leader transfers leadership if its own
//! replicator does not execute and that of another member does.

use std::time::Duration;

use raftlog_application::RaftReplica;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::ExecutorStatus;
use raftlog_time::MonotonicTime;

use crate::api::ReplicatorProgress;
use crate::feed::ReplicatorFeed;

/// The replicator and its executor have this long to start. Until they have worked, a failure counts only after that.
const START_MAX: Duration = Duration::from_mins(1);
/// An executor that completes nothing for this long, although operations wait, counts as failing even if it reports no failure.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The health of execution, as far as it depends on earlier reports.
#[derive(Debug, Default)]
pub(super) struct ExecutionHealth {
    started: Option<MonotonicTime>,
    /// The executor has worked since the node started.
    has_worked: bool,
    fails_since: Option<MonotonicTime>,
    /// Set while operations wait for the executor.
    stall: Option<ExecutorStallTracker>,
    /// The execution mark at which this replicator failed when its node last led. It is set only if just the leader's replicator executes.
    /// Next to a follower, the replicator executes nothing that could show whether it works again. So it counts as failing until any
    /// leader's replicator gets further. Otherwise leadership would go round in circles when all replicators fail at the same operation.
    failed_at: Option<OperationIndex>,
}

/// The executor's progress, and when it last changed.
#[derive(Debug, Clone, Copy)]
struct ExecutorStallTracker {
    executed: OperationIndex,
    /// The number of completed operations. Other subjects may continue while one blocks the executed index.
    completed: u64,
    since: MonotonicTime,
}

/// The replicator as the node knows it.
#[derive(Debug, Clone, Copy)]
struct ExecutionHealthInputs<'a> {
    connected: bool,
    progress: ReplicatorProgress,
    /// `None` until the replicator has reported it.
    executor: Option<&'a ExecutorStatus>,
    /// Present where only the leader's replicator executes.
    leader_only: Option<LeaderOnlyExecution>,
}

/// The state of a cluster in which the leader's replicator executes for all members.
#[derive(Debug, Clone, Copy)]
struct LeaderOnlyExecution {
    /// This replicator currently executes on behalf of all members.
    executes: bool,
    mark: OperationIndex,
}

impl ExecutionHealth {
    /// Since when the replicator cannot execute; `None` while it can. The time is in the future while the replicator may still be starting.
    fn update(&mut self, now: MonotonicTime, reports: ExecutionHealthInputs<'_>) -> Option<MonotonicTime> {
        let started = *self.started.get_or_insert(now);
        let fails = self.fails(now, reports);
        self.has_worked |= !fails && reports.executor.is_some();
        let since = if self.has_worked {
            now
        } else {
            now.max(started + START_MAX)
        };
        self.fails_since = fails.then(|| self.fails_since.unwrap_or(since));
        self.fails_since
    }

    fn fails(&mut self, now: MonotonicTime, reports: ExecutionHealthInputs<'_>) -> bool {
        let is_broken =
            |executor: &ExecutorStatus| !executor.connected || executor.stopped || executor.failure.is_some();
        let is_broken = !reports.connected || reports.executor.is_some_and(is_broken);
        match reports.leader_only {
            None => self.is_stalled(now, reports) || is_broken,
            Some(LeaderOnlyExecution { executes: true, mark }) => {
                self.failed_at = is_broken.then_some(mark);
                is_broken
            }
            Some(LeaderOnlyExecution { mark, .. }) => {
                self.failed_at = self.failed_at.filter(|failed_at| mark <= *failed_at);
                is_broken || self.failed_at.is_some()
            }
        }
    }

    fn is_stalled(&mut self, now: MonotonicTime, reports: ExecutionHealthInputs<'_>) -> bool {
        let executed = reports.progress.executed_index;
        let waits = reports.connected && executed < reports.progress.commit_index;
        let completed = reports
            .executor
            .map_or(0, |executor| executor.completed_operations);
        let unchanged = self
            .stall
            .filter(|last| last.executed == executed && last.completed == completed);
        let since = unchanged.map_or(now, |last| last.since);
        self.stall = waits.then_some(ExecutorStallTracker {
            executed,
            completed,
            since,
        });
        waits && now >= since + STALL_MAX
    }

    /// Since when the replicator cannot execute; `None` while it can.
    pub(super) fn observe(
        &mut self,
        now: MonotonicTime,
        feed: &ReplicatorFeed,
        raft: &RaftReplica,
    ) -> Option<MonotonicTime> {
        let leading_term = feed.reported_progress().leading_term;
        let leader_only = || LeaderOnlyExecution {
            executes: leading_term.is_some() && raft.executes_in() == leading_term,
            mark: raft.execution_mark(),
        };
        let reports = ExecutionHealthInputs {
            connected: feed.is_connected(),
            progress: feed.reported_progress(),
            executor: feed.executor_status(),
            leader_only: feed.executes_only_on_leader().then(leader_only),
        };
        self.update(now, reports)
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::ExecutorFailure;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn status(works: bool) -> ExecutorStatus {
        ExecutorStatus {
            connected: true,
            failure: (!works).then(ExecutorFailure::default),
            ..ExecutorStatus::default()
        }
    }

    fn reports(
        executor: &ExecutorStatus,
        executed: OperationIndex,
        committed: OperationIndex,
    ) -> ExecutionHealthInputs<'_> {
        ExecutionHealthInputs {
            connected: true,
            progress: ReplicatorProgress {
                executed_index: executed,
                commit_index: committed,
                ..ReplicatorProgress::default()
            },
            executor: Some(executor),
            leader_only: None,
        }
    }

    #[test]
    fn failure_counts_from_its_beginning_unless_the_replicator_has_just_started() {
        let works = status(true);
        let fails = status(false);
        let works = reports(&works, OperationIndex(1), OperationIndex(1));
        let fails = reports(&fails, OperationIndex(1), OperationIndex(1));
        let away = ExecutionHealthInputs {
            connected: false,
            ..works
        };
        let of_old_version = ExecutionHealthInputs {
            executor: None,
            ..works
        };
        let start = MonotonicTime(0);
        let after = |seconds: u32| start + SECOND * seconds;
        // The reports at consecutive seconds, and since when the last of them says that the replicator fails.
        let cases: [(&str, &[ExecutionHealthInputs<'_>], Option<MonotonicTime>); 7] = [
            ("works", &[works, works], None),
            ("fails", &[works, fails, fails], Some(after(1))),
            ("is away", &[works, works, away], Some(after(2))),
            ("recovers", &[works, fails, works], None),
            ("fails again", &[works, fails, works, fails], Some(after(3))),
            ("starts", &[away, away, fails], Some(start + START_MAX)),
            ("reports nothing", &[away, of_old_version], None),
        ];
        for (name, reports, expected) in cases {
            let mut health = ExecutionHealth::default();
            let mut fails_since = None;
            for (second, report) in (0..).zip(reports) {
                fails_since = health.update(after(second), *report);
            }
            assert_eq!(fails_since, expected, "{name}");
        }
    }

    #[test]
    fn executor_that_completes_nothing_counts_as_failing() {
        let status = status(true);
        let mut health = ExecutionHealth::default();
        let mut now = MonotonicTime(0);
        let mut fails = |executed, committed, seconds: u32| {
            now = now + SECOND * seconds;
            health
                .update(now, reports(&status, executed, committed))
                .is_some()
        };
        assert!(!fails(OperationIndex(5), OperationIndex(5), 0));
        assert!(!fails(OperationIndex(5), OperationIndex(5), 600), "nothing waits");
        assert!(!fails(OperationIndex(5), OperationIndex(9), 10));
        assert!(!fails(OperationIndex(6), OperationIndex(9), 29), "it is slow");
        assert!(!fails(OperationIndex(6), OperationIndex(12), 29));
        assert!(fails(OperationIndex(6), OperationIndex(12), 1));
        assert!(!fails(OperationIndex(7), OperationIndex(12), 1));
    }

    /// Only the replicator of the leader executes.
    #[test]
    fn replicator_that_failed_for_all_counts_as_failing_until_another_gets_further() {
        let works = status(true);
        let fails = status(false);
        let mut health = ExecutionHealth::default();
        let mut now = MonotonicTime(0);
        let mut fails_with = |executor, executes, mark| {
            now = now + SECOND * 60;
            let leader_only = Some(LeaderOnlyExecution { executes, mark });
            let reports = ExecutionHealthInputs {
                leader_only,
                ..reports(executor, mark, mark + 1)
            };
            health.update(now, reports).is_some()
        };
        assert!(
            !fails_with(&works, false, OperationIndex(3)),
            "it waits for its turn"
        );
        assert!(!fails_with(&works, true, OperationIndex(4)));
        assert!(fails_with(&fails, true, OperationIndex(4)));
        assert!(
            fails_with(&works, false, OperationIndex(4)),
            "it has nothing to execute"
        );
        assert!(!fails_with(&works, false, OperationIndex(5)));
        assert!(fails_with(&fails, true, OperationIndex(5)));
        assert!(
            !fails_with(&works, true, OperationIndex(5)),
            "it has its turn again"
        );
    }
}
