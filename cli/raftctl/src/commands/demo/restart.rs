//! Decides when a process that ended is started again. Pure.

use std::time::Duration;

use raftlog_time::ExponentialBackoff;

/// The delay after a process was killed, long enough to see how the others continue without it. Doubles each time.
const KILLED_DELAY: Duration = Duration::from_secs(5);
const KILLED_DELAY_MAX: Duration = Duration::from_secs(40);

/// The delay after a process failed.
const FAILED_DELAY: Duration = Duration::from_secs(1);
/// After this many consecutive failures, a process is not started again.
const FAILURES_MAX: u32 = 3;

/// A state machine that exits with 0 after this time counts as stopped from outside.
const SERVES_AFTER: Duration = Duration::from_secs(5);

/// After this time, earlier exits of a process no longer count.
const STABLE_AFTER: Duration = Duration::from_mins(1);

/// The reason why a process exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessExitCause {
    /// It was killed or stopped from outside.
    Killed,
    /// It failed by itself, or could not be started.
    Failed,
}

impl ProcessExitCause {
    /// For a state machine that exited with 0 after it had run for `ran`. If it does so at once, it has never served.
    pub(super) fn of_successful_command(ran: Duration) -> Self {
        if ran < SERVES_AFTER {
            Self::Failed
        } else {
            Self::Killed
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentProcessExits {
    killed: u32,
    failed: u32,
}

impl RecentProcessExits {
    /// Records that the process ended after it had run for `ran`. Returns the delay until it is started again, or `None` if it
    /// keeps failing.
    pub(super) fn record(&mut self, cause: ProcessExitCause, ran: Duration) -> Option<Duration> {
        if ran >= STABLE_AFTER {
            *self = Self::default();
        }
        match cause {
            ProcessExitCause::Killed => {
                self.killed += 1;
                self.failed = 0;
                Some(ExponentialBackoff::new(KILLED_DELAY, KILLED_DELAY_MAX).after(self.killed.into()))
            }
            ProcessExitCause::Failed => {
                self.failed += 1;
                (self.failed < FAILURES_MAX).then_some(FAILED_DELAY)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_secs(3);

    fn delays(ends: &[(ProcessExitCause, Duration)]) -> Vec<Option<u64>> {
        let mut recent = RecentProcessExits::default();
        ends.iter()
            .map(|&(cause, ran)| recent.record(cause, ran).map(|delay| delay.as_secs()))
            .collect()
    }

    #[test]
    fn killed_process_is_always_started_again_but_less_and_less_often() {
        let ends = [(ProcessExitCause::Killed, SOON); 5];
        assert_eq!(delays(&ends), [5, 10, 20, 40, 40].map(Some));
        let ends = [
            (ProcessExitCause::Killed, SOON),
            (ProcessExitCause::Killed, SOON),
            (ProcessExitCause::Killed, STABLE_AFTER),
        ];
        assert_eq!(delays(&ends), [5, 10, 5].map(Some));
    }

    #[test]
    fn command_that_keeps_exiting_with_0_at_once_is_not_started_again() {
        let ends = |ran| [(ProcessExitCause::of_successful_command(ran), ran); 3];
        assert_eq!(delays(&ends(SOON)), [Some(1), Some(1), None]);
        assert_eq!(delays(&ends(SERVES_AFTER)), [5, 10, 20].map(Some));
    }

    #[test]
    fn process_that_keeps_failing_is_not_started_again() {
        let ends = [(ProcessExitCause::Failed, SOON); 3];
        assert_eq!(delays(&ends), [Some(1), Some(1), None]);
        let ends = [
            (ProcessExitCause::Failed, SOON),
            (ProcessExitCause::Failed, SOON),
            (ProcessExitCause::Killed, SOON),
            (ProcessExitCause::Failed, SOON),
            (ProcessExitCause::Failed, STABLE_AFTER),
            (ProcessExitCause::Failed, SOON),
        ];
        assert_eq!(delays(&ends), [1, 1, 5, 1, 1, 1].map(Some));
    }
}
