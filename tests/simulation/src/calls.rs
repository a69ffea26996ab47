//! The promises of the client library to its callers.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::verdict::{Verdict, demand};

/// The observed calls, by their operations.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    sent: BTreeSet<Bytes>,
    ended: BTreeSet<Bytes>,
}

impl Calls {
    /// An operation is never sent after its caller has an answer or has given up.
    pub(crate) fn sent(&mut self, data: &Bytes) -> Verdict {
        self.sent.insert(data.clone());
        demand(
            !self.ended.contains(data),
            "nothing is sent after its call",
            || format!("{data:?} is sent after its call has ended"),
        )
    }

    /// A caller never learns that nothing was appended if its operation was sent.
    pub(crate) fn ended(&mut self, data: &Bytes, may_be_sent: bool) -> Verdict {
        self.ended.insert(data.clone());
        demand(
            may_be_sent || !self.sent.contains(data),
            "a sent operation has an unknown outcome",
            || format!("{data:?} was sent, and its caller is told that it was not"),
        )
    }
}
