//! Judges whether execution keeps up. The number of waiting operations does not tell: a hundred may take an hour, and a million a second.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{ExecutionBacklog, ExecutionPace};
use raftlog_time::MonotonicTime;

/// An executor that completes nothing for this long, although operations wait, has stalled.
const STALLED_MAX: Duration = Duration::from_secs(10);
/// Execution is behind if an operation has waited for this long.
const WAITED_MAX: Duration = Duration::from_secs(30);
/// Execution is behind if it needs this long for the waiting operations.
const REMAINING_MAX: Duration = Duration::from_mins(1);
/// The rate of execution is the mean of at least this time, and normally of at most twice this time.
const RATE_SPAN: Duration = Duration::from_secs(3);
/// Minimum time between two samples of the commit index.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of samples. Beyond it, every second sample is dropped.
const SAMPLES_MAX: usize = 256;

/// An index, and the time at which it was observed.
#[derive(Debug, Clone, Copy, Default)]
struct TimestampedOperationIndex {
    index: OperationIndex,
    at: MonotonicTime,
}

/// The operations that wait for the replicator.
#[derive(Debug, Default)]
pub(crate) struct ExecutionBacklogTracker {
    /// Samples of the commit index, oldest first. There are none while nothing waits.
    commits: VecDeque<TimestampedOperationIndex>,
    committed: OperationIndex,
    /// The executed index, and since when operations have waited at it.
    executed: TimestampedOperationIndex,
    /// Two earlier values of `executed`, the older first.
    earlier: [TimestampedOperationIndex; 2],
}

impl ExecutionBacklogTracker {
    /// `executed` is `None` while the replicator is not connected.
    pub(crate) fn observe(
        &mut self,
        committed: OperationIndex,
        executed: Option<OperationIndex>,
        now: MonotonicTime,
    ) {
        let Some(executed) = executed.filter(|executed| *executed < committed) else {
            self.commits.clear();
            return;
        };
        self.committed = committed;
        if self.commits.is_empty() || executed < self.executed.index {
            self.executed = TimestampedOperationIndex {
                index: executed,
                at: now,
            };
            self.earlier = [self.executed; 2];
        } else if executed > self.executed.index {
            self.executed = TimestampedOperationIndex {
                index: executed,
                at: now,
            };
            let [_, newer] = self.earlier;
            if now - newer.at >= RATE_SPAN {
                self.earlier = [newer, self.executed];
            }
        }
        while self
            .commits
            .pop_front_if(|sample| sample.index <= executed)
            .is_some()
        {}
        let is_due =
            |last: &TimestampedOperationIndex| committed > last.index && now - last.at >= SAMPLE_INTERVAL;
        if self.commits.back().is_none_or(is_due) {
            self.commits.push_back(TimestampedOperationIndex {
                index: committed,
                at: now,
            });
        }
        if self.commits.len() > SAMPLES_MAX {
            self.commits = self.commits.iter().copied().step_by(2).collect();
        }
    }

    /// `None` while nothing waits.
    pub(crate) fn report(&self, now: MonotonicTime) -> Option<ExecutionBacklog> {
        let waited = now - self.commits.front()?.at;
        let stalled = now - self.executed.at;
        let remaining = self.remaining().unwrap_or_default();
        let pace = if stalled >= STALLED_MAX {
            ExecutionPace::Stalled
        } else if waited >= WAITED_MAX || remaining >= REMAINING_MAX {
            ExecutionPace::Behind
        } else {
            ExecutionPace::KeepsUp
        };
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Some(ExecutionBacklog {
            pace: pace.into(),
            waited_milliseconds: milliseconds(waited),
            stalled_milliseconds: milliseconds(stalled),
            remaining_milliseconds: milliseconds(remaining),
        })
    }

    /// The time that the waiting operations take at the recent rate, if there is any.
    fn remaining(&self) -> Option<Duration> {
        let [older, _] = self.earlier;
        let executed = self.executed.index;
        let span = Some(self.executed.at - older.at).filter(|span| *span >= RATE_SPAN)?;
        let all = span
            .as_millis()
            .saturating_mul(self.committed.since(executed).into());
        let milliseconds = all.checked_div(executed.since(older.index).into())?;
        Some(Duration::from_millis(milliseconds.try_into().unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The report after so many seconds, given the committed and the executed index at each second.
    fn after(seconds: u64, indexes: impl Fn(u64) -> (u64, u64)) -> Option<ExecutionBacklog> {
        let mut backlog = ExecutionBacklogTracker::default();
        let at = |second| MonotonicTime(0) + Duration::from_secs(second);
        for second in 0..=seconds {
            let (committed, executed) = indexes(second);
            backlog.observe(
                OperationIndex(committed),
                Some(OperationIndex(executed)),
                at(second),
            );
            assert!(backlog.commits.len() <= SAMPLES_MAX);
        }
        backlog.report(at(seconds))
    }

    #[test]
    fn pace_depends_on_time_and_not_on_the_number_of_operations() {
        use ExecutionPace::{Behind, KeepsUp, Stalled};
        type BacklogScenario = fn(u64) -> (u64, u64);
        let cases: [(&str, u64, BacklogScenario, Option<ExecutionPace>); 8] = [
            ("idle", 600, |_| (5, 5), None),
            (
                "the first operation after a pause",
                600,
                |s| (5 + s / 600, 5),
                Some(KeepsUp),
            ),
            (
                "full load",
                600,
                |s| (500_000 * (s + 1), 500_000 * s),
                Some(KeepsUp),
            ),
            ("a slow operation", 9, |_| (1, 0), Some(KeepsUp)),
            ("an operation that hangs", 10, |_| (1, 0), Some(Stalled)),
            ("a short backlog", 5, |s| (20, s), Some(KeepsUp)),
            ("hours of work", 3, |s| (10_000, s), Some(Behind)),
            ("always 40 seconds behind", 600, |s| (s + 40, s), Some(Behind)),
        ];
        for (case, seconds, indexes, expected) in cases {
            let report = after(seconds, indexes);
            assert_eq!(report.map(|report| report.pace()), expected, "{case}: {report:?}");
        }
    }

    #[test]
    fn times_are_reported() {
        let report = after(3_600, |second| (10_000 + second, second)).unwrap();
        let times = (
            report.waited_milliseconds,
            report.stalled_milliseconds,
            report.remaining_milliseconds,
        );
        assert_eq!(times, (3_600_000, 0, 10_000_000));
    }
}
