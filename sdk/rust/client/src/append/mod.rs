//! Appends operations with subjects and headers: atomically, on conditions, and exactly once.

mod call;
mod error;
pub(crate) mod outcome;
mod schedule;

use bytes::Bytes;
use raftlog_proto::{
    IDEMPOTENCY_KEY_BYTES_MAX, OPERATION_BYTES_MAX, SUBJECT_BYTES_MAX, schedule::InvalidScheduleSubject, v1,
};

use crate::{client::WaitFor, error::Error};
pub use error::AppendError;
pub use schedule::{ScheduleDueTime, ScheduleReceipt};

/// Maximum number of operations in an [`Append`].
pub const APPEND_OPERATIONS_MAX: usize = 1_024;
const CONDITIONS_MAX: usize = 64;

/// An operation to append.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct NewOperation(v1::NewOperation);

impl NewOperation {
    /// An operation with this data, which has at least 1 byte.
    pub fn new(data: impl Into<Bytes>) -> Self {
        Self(v1::NewOperation {
            data: data.into(),
            ..v1::NewOperation::default()
        })
    }

    /// Sets what the operation is about, such as `orders/42`: up to 256 bytes without control characters. Subjects that begin with `$`
    /// are reserved.
    pub fn subject(mut self, subject: impl Into<String>) -> Self {
        self.0.subject = subject.into();
        self
    }

    /// Sets a header. An operation has up to 32, with 4 KiB in all. Names consist of `a-z`, `0-9` and `-`, and
    /// values have no control characters.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.headers.insert(name.into(), value.into());
        self
    }
}

/// The bytes of an operation that count towards the limits.
pub(crate) fn operation_bytes(operation: &v1::NewOperation) -> usize {
    let headers = operation
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len());
    operation.data.len() + operation.subject.len() + headers.sum::<usize>()
}

/// Operations that are appended as a whole, with consecutive indexes, or not at all. See [`Client::append`](crate::Client::append).
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Append {
    submission: v1::AppendSubmission,
    /// Distinguishes an empty key, which is a mistake, from no key.
    has_key: bool,
    wait_for: WaitFor,
    /// The error of a schedule that could not be added.
    invalid_schedule: Option<InvalidScheduleSubject>,
}

impl Append {
    /// Takes 1 to 1,024 operations, with at most 1 MiB of data, subjects and headers.
    pub fn new(operations: impl IntoIterator<Item = NewOperation>) -> Self {
        Self {
            submission: v1::AppendSubmission {
                operations: operations.into_iter().map(|operation| operation.0).collect(),
                ..v1::AppendSubmission::default()
            },
            has_key: false,
            wait_for: WaitFor::Committed,
            invalid_schedule: None,
        }
    }

    /// Adds the condition that no operation with this subject has an index above `index`, which is usually
    /// [`History::searched_through`](crate::History::searched_through). 0 means that the subject was never used. All conditions, up to
    /// 64, have to hold.
    pub fn unchanged_since(mut self, subject: impl Into<String>, index: u64) -> Self {
        self.submission.conditions.push(v1::Condition {
            subject: subject.into(),
            unchanged_since: index,
            ..Default::default()
        });
        self
    }

    /// Makes it safe to repeat the call, also in another process: a repeated key of the same identity returns the index and time of the
    /// first submission. The cluster remembers the last 500,000 keys, for at most 24 hours. A key has 1 to 256 bytes.
    /// The cluster takes up to 8,333 new keys a second, and slows down callers beyond that.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.submission.idempotency_key = key.into();
        self.has_key = true;
        self
    }

    /// Sets the state to wait for. [`WaitFor::Executed`] fills [`Appended::results`].
    pub fn wait_for(mut self, wait_for: WaitFor) -> Self {
        self.wait_for = wait_for;
        self
    }

    /// Checks the limits that keep a request small enough to get a response. The cluster checks the texts.
    fn check(&self) -> Result<(), Error> {
        let v1::AppendSubmission {
            operations,
            conditions,
            idempotency_key,
            ..
        } = &self.submission;
        let bytes: usize = operations.iter().map(operation_bytes).sum();
        let problem = if let Some(invalid) = self.invalid_schedule {
            invalid.to_string()
        } else if !(1..=APPEND_OPERATIONS_MAX).contains(&operations.len()) {
            format!(
                "the submission has {} operations: it must have 1 to {APPEND_OPERATIONS_MAX}",
                operations.len()
            )
        } else if operations.iter().any(|operation| operation.data.is_empty()) {
            "an operation is empty: it must have at least 1 byte".to_owned()
        } else if bytes > OPERATION_BYTES_MAX {
            format!(
                "the submission has {bytes} bytes with subjects and headers: at most {OPERATION_BYTES_MAX} are allowed"
            )
        } else if conditions.len() > CONDITIONS_MAX {
            format!(
                "the submission has {} conditions: at most {CONDITIONS_MAX} are allowed",
                conditions.len()
            )
        } else if conditions
            .iter()
            .any(|condition| !(1..=SUBJECT_BYTES_MAX).contains(&condition.subject.len()))
        {
            format!("the subject of a condition must have 1 to {SUBJECT_BYTES_MAX} bytes")
        } else if self.has_key && !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&idempotency_key.len()) {
            format!("the idempotency key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes")
        } else {
            return Ok(());
        };
        Err(Error::Invalid(format!("{problem}; nothing was appended")))
    }
}

/// A committed [`Append`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Appended {
    /// Index of the first operation. The others follow it without gaps.
    pub first_index: u64,
    /// The term that the leader reports for the operations.
    pub term: u64,
    /// Time of the operations: Unix time in microseconds. `None` if a retry got its response after the leader had forgotten it.
    pub time_micros: Option<u64>,
    /// With [`WaitFor::Executed`]: one for each operation. Otherwise empty.
    pub results: Vec<Execution>,
    /// As [`Receipt::not_compared`](crate::Receipt::not_compared).
    pub not_compared: bool,
    /// Node number of the leader that responded.
    pub leader_node: u32,
    /// Client address that this leader advertises, as `HOST:PORT`.
    pub leader_address: String,
    /// If the submission only sets a schedule: its due time, as Unix time in microseconds.
    pub due_time_micros: Option<u64>,
    /// If the submission only cancels a schedule: whether that was pending.
    pub cancelled: bool,
}

/// The outcome of an operation at the leader's replicator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Execution {
    /// `None` if the executor gives no results, or the leader no longer has it.
    pub result: Option<Bytes>,
    /// As [`Receipt::skipped`](crate::Receipt::skipped).
    pub skipped: Option<bool>,
}
