//! Errors, in one line each.

/// The reason why an archive cannot be written, read or restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ArchiveError {
    message: String,
    kind: ArchiveErrorKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ArchiveErrorKind {
    Permanent,
    Temporary,
    Unavailable,
    NewerFormat,
}

impl ArchiveError {
    /// A permanent error: it needs manual action.
    pub fn permanent(message: impl Into<String>) -> Self {
        Self::new(ArchiveErrorKind::Permanent, message)
    }

    /// An error after which the same call may succeed later.
    pub fn temporary(message: impl Into<String>) -> Self {
        Self::new(ArchiveErrorKind::Temporary, message)
    }

    /// The store works and has the object, but does not hand it out until a person does something: it is in cold storage, or its
    /// encryption key is disabled.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ArchiveErrorKind::Unavailable, message)
    }

    /// The object has a format that only a newer binary reads. It is not corrupt.
    pub fn newer_format(message: impl Into<String>) -> Self {
        Self::new(ArchiveErrorKind::NewerFormat, message)
    }

    fn new(kind: ArchiveErrorKind, message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            kind,
        }
    }

    /// Adds what to do next to a permanent error. The others are those of a store or a cluster, and say so already.
    #[must_use]
    pub fn with_advice(self, advice: &str) -> Self {
        if self.kind != ArchiveErrorKind::Permanent {
            return self;
        }
        Self::permanent(format!("{}; {advice}", self.message))
    }

    /// Whether the same call may succeed later.
    pub fn is_temporary(&self) -> bool {
        self.kind == ArchiveErrorKind::Temporary
    }

    /// See [`ArchiveError::unavailable`].
    pub fn is_unavailable(&self) -> bool {
        self.kind == ArchiveErrorKind::Unavailable
    }

    /// See [`ArchiveError::newer_format`].
    pub fn is_newer_format(&self) -> bool {
        self.kind == ArchiveErrorKind::NewerFormat
    }
}

/// Separates a failure of the store from the error of an object that cannot be read.
pub(crate) fn unless_temporary<T>(
    read: Result<T, ArchiveError>,
) -> Result<Result<T, ArchiveError>, ArchiveError> {
    match read {
        Err(error) if error.is_temporary() => Err(error),
        read => Ok(read),
    }
}
