//! Submissions with conditions, and the lookups that decide them.

use super::RequestId;
use crate::attributes::Submitter;
use crate::entry::{Operations, SessionStamp};
use crate::ids::OperationIndex;
use crate::keys::KeyStamp;

/// Maximum number of conditions of a submission.
pub const CONDITIONS_MAX: usize = 64;

/// Number of a lookup of subjects.
pub type LookupId = u64;

/// A client's submission, which is appended as a whole or not at all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    /// Number of the request.
    pub id: RequestId,
    /// Its operations.
    pub operations: Operations,
    /// At most [`CONDITIONS_MAX`]. All have to hold.
    pub conditions: Vec<Condition>,
    /// Its place in a session, if any.
    pub session: Option<SessionStamp>,
    /// Its idempotency key, if any.
    pub key: Option<KeyStamp>,
    /// The client.
    pub submitter: Submitter,
}

/// Holds if no operation with the subject has an index above `unchanged_since`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// Not empty.
    pub subject: String,
    /// 0: the subject was never used.
    pub unchanged_since: OperationIndex,
}

/// A replicator's answer to [`Effect::LookUpSubjects`](super::Effect::LookUpSubjects).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// For each condition, the last operation with its subject if that is above `unchanged_since`; otherwise 0.
    pub last_indexes: Vec<OperationIndex>,
    /// The first operation that was searched. Earlier operations were dropped.
    pub first_index: OperationIndex,
    /// The last operation that was searched.
    pub searched_through: OperationIndex,
}
