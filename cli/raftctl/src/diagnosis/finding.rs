//! Something that is wrong with a cluster.

use serde::Serialize;

/// A problem. Each text is a sentence without its period.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct Finding {
    /// A name that never changes, for scripts.
    pub(crate) problem: &'static str,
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
