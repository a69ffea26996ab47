//! The name that a worker gives in its declaration and its pulls.

use std::sync::Arc;

use crate::calls::{ConsumerRejection, require};

const BYTES_MAX: usize = 64;

/// A valid name of a worker. All callers without a name share the empty one.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkerName(Arc<str>);

impl WorkerName {
    /// Checks a name.
    pub fn parse(text: &str) -> Result<Self, ConsumerRejection> {
        require(
            text.len() <= BYTES_MAX && text.bytes().all(|byte| matches!(byte, b' '..=b'~')),
            "the name of a worker has at most 64 printable ASCII characters",
        )?;
        Ok(Self(text.into()))
    }

    /// Whether the name stands for one worker.
    pub fn is_named(&self) -> bool {
        !self.0.is_empty()
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
