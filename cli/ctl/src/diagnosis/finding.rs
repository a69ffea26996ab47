//! Something that is wrong with a cluster.

use serde::Serialize;

/// What a problem means for clients.
#[derive(Clone, Copy, Debug, Serialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Impact {
    /// Submissions wait or are refused.
    Unavailable,
    /// A member or an address does not work as it should.
    Degraded,
    /// Committed operations are not executed as they should be.
    Execution,
    /// None at present, as far as it is known.
    Notice,
}

/// A problem. Each text is a sentence without its period.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct Finding {
    /// A name that never changes, for scripts.
    pub(crate) problem: &'static str,
    pub(crate) impact: Impact,
    /// Numbers of the nodes that have the problem, as far as they are known.
    pub(crate) nodes: Vec<u32>,
    pub(crate) cause: String,
    pub(crate) consequence: String,
    /// The next step, with its command.
    pub(crate) next: String,
}

impl Finding {
    pub(crate) fn render(&self) -> String {
        format!("{}.\n  {}.\n  Next: {}.", self.cause, self.consequence, self.next)
    }
}
