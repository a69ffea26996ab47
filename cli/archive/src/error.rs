//! Errors, in one line each.

use std::fmt;

/// The reason why an archive cannot be written, read or restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    message: String,
    is_temporary: bool,
}

impl Error {
    /// An error that lasts until a person does something.
    pub fn lasting(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            is_temporary: false,
        }
    }

    /// An error after which the same call may succeed later.
    pub fn temporary(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            is_temporary: true,
        }
    }

    /// Adds what to do next to a lasting error. A temporary error is that of a store or a cluster, and says so already.
    #[must_use]
    pub fn advising(self, advice: &str) -> Self {
        if self.is_temporary {
            return self;
        }
        Self::lasting(format!("{}; {advice}", self.message))
    }

    /// Whether the same call may succeed later.
    pub fn is_temporary(&self) -> bool {
        self.is_temporary
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
