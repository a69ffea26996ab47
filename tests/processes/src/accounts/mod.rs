//! An event store under optimistic concurrency: clients increment counters and move amounts between accounts, each by a read of the
//! subjects and a conditional append. A checker compares their responses with the log.
//!
//! An operation is `NAME VALUE`: a unique name, and the new value of its subject. All subjects begin at 0.
//!
//! Further clients append `enrolments`, which they read and guard by tags and prefixes.

mod check;
mod clients;
mod enrolments;
mod frontier;
mod sdk_client;

pub use check::{AppendViolation, check};
pub use clients::ConditionalAppendWorkload;

use raftlog_proto::v1::{AppendSubmission, Condition, LoggedOperation};

/// The beginning of the subjects of counters.
const COUNTER: &str = "counter/";
/// The beginning of the subjects of accounts, whose values add up to 0.
const ACCOUNT: &str = "account/";

/// A submission, with the response that its client got in the end.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedAppend {
    /// Its operations and conditions.
    pub submission: AppendSubmission,
    /// The read on which an enrolment rests.
    pub read: Option<RecordedFilterRead>,
    /// The SDK that has sent it, if any.
    pub sdk: Option<crate::drivers::SdkLanguage>,
    /// When it was sent for the first time, in microseconds since the load began.
    pub submitted_micros: u64,
    /// The response.
    pub outcome: RecordedAppendOutcome,
}

/// A read by tags or prefixes.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedFilterRead {
    /// Its filter. `unchanged_since` is the operation before its first index.
    pub filter: Condition,
    /// The operations in the response.
    pub operations: Vec<LoggedOperation>,
    /// The index through which it claims to have searched.
    pub searched_through: u64,
}

/// The outcome of a submission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordedAppendOutcome {
    /// It is committed, from this index on.
    Committed(u64),
    /// A condition has failed, because the operation with this index has that subject.
    Conflict(u64, String),
    /// An SDK has said that nothing was appended, for another reason than a condition.
    NotAppended,
    /// The client was stopped before it got a response, or its SDK does not know the outcome.
    Unknown,
}

/// The value in the data of an operation.
fn value(data: &[u8]) -> i64 {
    let text = String::from_utf8_lossy(data);
    let value = text.split_once(' ').and_then(|(_, value)| value.parse().ok());
    value.unwrap_or_else(|| panic!("{text:?} has no value"))
}
