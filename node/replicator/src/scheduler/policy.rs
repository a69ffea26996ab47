//! Decides whether a failed operation is tried again, and when.

use std::time::Duration;

use bytes::Bytes;
use raftlog_time::{Backoff, jitter};

/// The longest wait that an endpoint can ask for.
pub const RETRY_AFTER_MAX: Duration = Duration::from_mins(5);

/// The result of an attempt.
pub type Outcome = Result<Executed, Failed>;

/// The result of an attempt at one or more operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// All operations have this outcome. A result counts only if there is a single operation.
    Whole(Outcome),
    /// The outcomes of the first operations, and of at least one. The others were not attempted.
    Each(Vec<Outcome>),
}

impl Answer {
    /// The outcome of the operation at this position; `None` if it was not attempted.
    pub fn of(&self, position: usize) -> Option<&Outcome> {
        match self {
            Self::Whole(outcome) => Some(outcome),
            Self::Each(outcomes) => outcomes.get(position),
        }
    }

    /// Whether any operation has failed.
    pub fn has_failure(&self) -> bool {
        match self {
            Self::Whole(outcome) => outcome.is_err(),
            Self::Each(outcomes) => outcomes.iter().any(Result::is_err),
        }
    }
}

/// The operation is executed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Executed {
    /// Absent where it is not known.
    pub result: Option<Bytes>,
}

/// The operation is not executed, as far as is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failed {
    /// One line, for users.
    pub why: String,
    /// Whether another attempt can succeed.
    pub kind: Kind,
    /// Present where `why` quotes the endpoint or command, which may repeat subjects and data.
    summary: Option<String>,
}

/// Whether another attempt can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The attempt was not made, because local configuration is missing or invalid: the operation is tried again
    /// until that is fixed.
    Unsent,
    /// No endpoint or command has answered; another attempt may succeed.
    Unreached,
    /// Another attempt may succeed, after this time at the earliest.
    Later(Duration),
    /// The endpoint has seen a later leader than this replicator's node: that leader's replicator has to
    /// execute the operation or give it up.
    Fenced,
    /// Every further attempt would fail in the same way.
    Never,
}

impl Kind {
    /// Whether the attempt counts towards the limit.
    pub(super) fn is_counted(self) -> bool {
        !matches!(self, Self::Unsent | Self::Fenced)
    }

    /// Whether an endpoint or command has answered.
    pub fn is_answered(self) -> bool {
        !matches!(self, Self::Unsent | Self::Unreached)
    }

    /// The wait that the endpoint has asked for, up to its limit.
    pub(super) fn retry_after(self) -> Duration {
        match self {
            Self::Later(retry_after) => retry_after.min(RETRY_AFTER_MAX),
            _ => Duration::ZERO,
        }
    }
}

impl Failed {
    /// `why` must not quote the endpoint or command: see [`Failed::quoting`].
    pub fn new(kind: Kind, why: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            kind,
            summary: None,
        }
    }

    /// Local configuration is missing or invalid.
    pub fn unsent(why: impl Into<String>) -> Self {
        Self::new(Kind::Unsent, why)
    }

    /// No endpoint or command has answered.
    pub fn unreached(why: impl Into<String>) -> Self {
        Self::new(Kind::Unreached, why)
    }

    /// Another attempt may succeed.
    pub fn later(why: impl Into<String>) -> Self {
        Self::new(Kind::Later(Duration::ZERO), why)
    }

    /// The endpoint has seen a later leader.
    pub fn fenced(why: impl Into<String>) -> Self {
        Self::new(Kind::Fenced, why)
    }

    /// No further attempt can succeed.
    pub fn never(why: impl Into<String>) -> Self {
        Self::new(Kind::Never, why)
    }

    /// Adds what the endpoint or command has said, if anything, and keeps it out of the status.
    #[must_use]
    pub fn quoting(mut self, quote: &str) -> Self {
        if !quote.is_empty() {
            self.summary.get_or_insert_with(|| self.why.clone());
            self.why = format!("{}: {quote}", self.why);
        }
        self
    }

    /// Makes the status show `summary` instead of `why`.
    #[must_use]
    pub fn summarized(mut self, summary: impl Into<String>) -> Self {
        self.summary = Some(summary.into());
        self
    }

    /// Adds text that quotes neither endpoint nor command.
    pub(super) fn append(&mut self, text: &str) {
        self.why.push_str(text);
        if let Some(summary) = &mut self.summary {
            summary.push_str(text);
        }
    }

    /// The line for the status, which needs no permission and so must not contain subjects or data.
    pub fn for_status(&self) -> String {
        match &self.summary {
            Some(summary) => format!("{summary}; see the replicator's log"),
            None => self.why.clone(),
        }
    }
}

/// How failed operations are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// The first wait, approximately. Each further wait is twice as long.
    pub wait_first: Duration,
    /// The longest wait, unless the endpoint asks for a longer wait.
    pub wait_longest: Duration,
    /// Failed attempts after which an operation is given up; absent: no limit.
    pub attempts_max: Option<u64>,
    /// The reaction to an operation that is given up.
    pub on_failure: OnFailure,
}

/// The reaction to an operation that is given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnFailure {
    /// Execution stops until it is resumed, or the replicator is restarted.
    #[default]
    Stop,
    /// The operation is recorded as a dead letter, and execution continues.
    Skip,
    /// The operation and the later operations of its subject are set aside, and execution continues.
    Park,
}

/// The next step after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    RetryIn(Duration),
    GiveUp(OnFailure),
}

impl Policy {
    /// `attempts` have failed. Only `counted` of them count towards the limit, see [`Kind::is_counted`].
    /// `random` is in 0.0..1.0.
    pub(super) fn after(&self, kind: Kind, attempts: u64, counted: u64, random: f64) -> Next {
        let is_last = kind.is_counted() && self.attempts_max.is_some_and(|max| counted >= max);
        if kind == Kind::Never || is_last {
            return Next::GiveUp(self.on_failure);
        }
        Next::RetryIn(self.wait(attempts, random).max(kind.retry_after()))
    }

    fn wait(&self, attempts: u64, random: f64) -> Duration {
        jitter(
            Backoff::new(self.wait_first, self.wait_longest).after(attempts),
            random,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn policy(attempts_max: Option<u64>, on_failure: OnFailure) -> Policy {
        Policy {
            wait_first: 100 * MS,
            wait_longest: 1000 * MS,
            attempts_max,
            on_failure,
        }
    }

    #[test]
    fn waits_double_up_to_the_longest_with_jitter() {
        let policy = policy(None, OnFailure::Stop);
        for (attempts, random, expected) in [
            (1, 0.0, 50),
            (1, 0.5, 75),
            (1, 1.0, 100),
            (2, 1.0, 200),
            (4, 1.0, 800),
            (5, 1.0, 1000),
            (5, 0.0, 500),
            (64, 1.0, 1000),
            (u64::MAX, 1.0, 1000),
        ] {
            let next = policy.after(Kind::Unreached, attempts, attempts, random);
            assert_eq!(next, Next::RetryIn(expected * MS), "{attempts} {random}");
        }
    }

    #[test]
    fn the_wait_that_an_endpoint_asks_for_is_bounded() {
        let policy = policy(None, OnFailure::Stop);
        for (retry_after, expected) in [
            (Duration::ZERO, 100 * MS),
            (99 * MS, 100 * MS),
            (5000 * MS, 5000 * MS),
            (Duration::MAX, RETRY_AFTER_MAX),
        ] {
            let next = policy.after(Kind::Later(retry_after), 1, 1, 1.0);
            assert_eq!(next, Next::RetryIn(expected), "{retry_after:?}");
        }
    }

    #[test]
    fn an_operation_is_given_up_at_the_limit_or_after_a_permanent_failure() {
        let later = Kind::Later(Duration::ZERO);
        for on_failure in [OnFailure::Stop, OnFailure::Skip] {
            for (attempts_max, kind, attempts, gives_up) in [
                (None, later, u64::MAX, false),
                (None, Kind::Unreached, u64::MAX, false),
                (None, Kind::Never, 1, true),
                (Some(3), later, 2, false),
                (Some(3), later, 3, true),
                (Some(3), Kind::Unreached, 3, true),
                (Some(3), Kind::Never, 1, true),
                (Some(3), Kind::Fenced, u64::MAX, false),
                (Some(3), Kind::Unsent, u64::MAX, false),
                (Some(1), later, 1, true),
            ] {
                let next = policy(attempts_max, on_failure).after(kind, u64::MAX, attempts, 0.0);
                let found = next == Next::GiveUp(on_failure);
                assert_eq!(found, gives_up, "{attempts_max:?} {kind:?} {attempts}: {next:?}");
            }
        }
    }
}
