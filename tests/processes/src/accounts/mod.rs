//! An event store under optimistic concurrency: clients increment counters and move amounts between accounts, each by a read of the
//! subjects and a conditional append. A checker compares their responses with the log.
//!
//! An operation is `NAME VALUE`: a unique name, and the new value of its subject. All subjects begin at 0.

mod check;
mod clients;
mod frontier;
mod sdk_client;

pub use check::{AppendViolation, check};
pub use clients::ConditionalAppendWorkload;

use raftlog_proto::v1::AppendSubmission;

/// The beginning of the subjects of counters.
const COUNTER: &str = "counter/";
/// The beginning of the subjects of accounts, whose values add up to 0.
const ACCOUNT: &str = "account/";

/// A submission, with the response that its client got in the end.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedAppend {
    /// Its operations and conditions.
    pub submission: AppendSubmission,
    /// The SDK that has sent it, if any.
    pub sdk: Option<crate::drivers::SdkLanguage>,
    /// When it was sent for the first time, in microseconds since the load began.
    pub submitted_micros: u64,
    /// The response.
    pub outcome: RecordedAppendOutcome,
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
