//! The result that all checks of the simulator share.

use std::fmt;

use raftlog_model::ids::NodeNumber;
use raftlog_replicate_log::MalformedReplicationMessage;

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvariantViolation {
    /// The violated invariant.
    pub invariant: &'static str,
    /// The observation that violates it.
    pub what: String,
}

impl fmt::Display for InvariantViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// The result of a check.
pub type InvariantResult = Result<(), InvariantViolation>;

pub(crate) fn check_invariant(
    holds: bool,
    invariant: &'static str,
    what: impl FnOnce() -> String,
) -> InvariantResult {
    if holds {
        Ok(())
    } else {
        let what = what();
        Err(InvariantViolation { invariant, what })
    }
}

/// A message between node and replicator that its receiver would reject.
pub(crate) fn malformed_message(
    number: NodeNumber,
    malformed: MalformedReplicationMessage,
) -> InvariantResult {
    Err(InvariantViolation {
        invariant: "messages keep to the protocol",
        what: format!("node {number} and its replicator exchange a malformed message: {malformed}"),
    })
}
