//! Checks the guarantees that the client library gives its callers.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::violation::{InvariantResult, check_invariant};

/// The observed calls, by their operations.
#[derive(Debug, Default)]
pub(crate) struct ClientCallChecker {
    sent: BTreeSet<Bytes>,
    ended: BTreeSet<Bytes>,
}

impl ClientCallChecker {
    /// An operation is never sent after its caller has a response or has abandoned the call.
    pub(crate) fn sent(&mut self, data: &Bytes) -> InvariantResult {
        self.sent.insert(data.clone());
        check_invariant(
            !self.ended.contains(data),
            "nothing is sent after its call",
            || format!("{data:?} is sent after its call has ended"),
        )
    }

    /// A caller never learns that nothing was appended if its operation was sent.
    pub(crate) fn ended(&mut self, data: &Bytes, may_be_sent: bool) -> InvariantResult {
        self.ended.insert(data.clone());
        check_invariant(
            may_be_sent || !self.sent.contains(data),
            "a sent operation has an unknown outcome",
            || format!("{data:?} was sent, and its caller is told that it was not"),
        )
    }
}
