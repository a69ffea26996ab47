//! The outcome of an attempt to deliver operations, and whether another attempt can succeed.

use std::time::Duration;

use bytes::Bytes;

/// The longest wait that an endpoint can ask for.
pub const RETRY_AFTER_MAX: Duration = Duration::from_mins(5);

/// The result of an attempt.
pub type DeliveryOutcome = Result<DeliverySuccess, DeliveryFailure>;

/// The result of an attempt at one or more operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeliveryAttemptOutcomes {
    /// All operations have this outcome. A result counts only if there is a single operation.
    Whole(DeliveryOutcome),
    /// The outcomes of the first operations, and of at least one. The others were not attempted.
    Each(Vec<DeliveryOutcome>),
}

impl DeliveryAttemptOutcomes {
    /// The outcome of the operation at this position; `None` if it was not attempted.
    pub fn of(&self, position: usize) -> Option<&DeliveryOutcome> {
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
pub struct DeliverySuccess {
    /// Absent where it is not known.
    pub result: Option<Bytes>,
}

/// The operation is not executed, as far as is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryFailure {
    /// The reason of the failure in one line, for users.
    pub why: String,
    /// Whether another attempt can succeed.
    pub kind: DeliveryFailureKind,
    /// Present where `why` quotes the endpoint or command, which may repeat subjects and data.
    summary: Option<String>,
    is_about_endpoint: bool,
    is_interrupted: bool,
    is_rate_limit: bool,
}

/// Whether another attempt can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryFailureKind {
    /// The attempt was not made, because local configuration is missing or invalid: the operation is tried again
    /// until that is fixed.
    Unsent,
    /// No endpoint or command has responded; another attempt may succeed.
    NoResponse,
    /// Another attempt may succeed, after this time at the earliest.
    Transient(Duration),
    /// The endpoint has seen a later leader than this replicator's node: that leader's replicator has to execute the operation or fail it
    /// permanently.
    Fenced,
    /// Every further attempt would fail in the same way.
    Permanent,
}

impl DeliveryFailureKind {
    /// Whether the attempt counts towards the limit.
    pub fn is_counted(self) -> bool {
        !matches!(self, Self::Unsent | Self::Fenced)
    }

    /// Whether an endpoint or command has responded.
    pub fn has_response(self) -> bool {
        !matches!(self, Self::Unsent | Self::NoResponse)
    }

    /// The wait that the endpoint has asked for, up to its limit.
    pub fn retry_after(self) -> Duration {
        match self {
            Self::Transient(retry_after) => retry_after.min(RETRY_AFTER_MAX),
            _ => Duration::ZERO,
        }
    }
}

impl DeliveryFailure {
    /// `why` must not quote the endpoint or command: see [`DeliveryFailure::quoting`].
    pub fn new(kind: DeliveryFailureKind, why: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            kind,
            summary: None,
            is_about_endpoint: !kind.has_response(),
            is_interrupted: false,
            is_rate_limit: false,
        }
    }

    /// Local configuration is missing or invalid.
    pub fn unsent(why: impl Into<String>) -> Self {
        Self::new(DeliveryFailureKind::Unsent, why)
    }

    /// No endpoint or command has responded.
    pub fn no_response(why: impl Into<String>) -> Self {
        Self::new(DeliveryFailureKind::NoResponse, why)
    }

    /// Another attempt may succeed.
    pub fn transient(why: impl Into<String>) -> Self {
        Self::new(DeliveryFailureKind::Transient(Duration::ZERO), why)
    }

    /// The endpoint has seen a later leader.
    pub fn fenced(why: impl Into<String>) -> Self {
        Self::new(DeliveryFailureKind::Fenced, why)
    }

    /// No further attempt can succeed.
    pub fn permanent(why: impl Into<String>) -> Self {
        Self::new(DeliveryFailureKind::Permanent, why)
    }

    /// Appends the output of the endpoint or command, if any, and keeps it out of the status.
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

    /// Marks the failure as one of the endpoint or command: see [`DeliveryFailure::is_about_endpoint`].
    #[must_use]
    pub(crate) fn about_endpoint(mut self) -> Self {
        self.is_about_endpoint = true;
        self
    }

    /// Whether the cause is the endpoint or command and not the operation, so that other operations would probably fail too.
    pub fn is_about_endpoint(&self) -> bool {
        self.is_about_endpoint
    }

    /// Marks the failure as the status 429.
    #[must_use]
    pub(crate) fn rate_limit(mut self) -> Self {
        self.is_rate_limit = true;
        self
    }

    /// Whether the endpoint has responded that it gets too many requests.
    pub fn is_rate_limit(&self) -> bool {
        self.is_rate_limit
    }

    /// Marks the failure as the effect of a signal: see [`DeliveryFailure::is_interrupted`].
    #[must_use]
    pub(crate) fn interrupted(mut self) -> Self {
        self.is_interrupted = true;
        self
    }

    /// Whether the command was ended by a signal that stops a whole service, so that the caller may be about to get it too.
    pub fn is_interrupted(&self) -> bool {
        self.is_interrupted
    }

    /// `why`, without the output of the endpoint or command.
    pub fn unquoted(&self) -> &str {
        self.summary.as_ref().unwrap_or(&self.why)
    }

    /// Adds text that quotes neither endpoint nor command.
    pub fn append(&mut self, text: &str) {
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
