//! Errors, in one line each.

/// The reason why an archive cannot be written, read or restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Lasting,
    Temporary,
    Unavailable,
    Newer,
}

impl Error {
    /// An error that lasts until a person does something.
    pub fn lasting(message: impl Into<String>) -> Self {
        Self::new(Kind::Lasting, message)
    }

    /// An error after which the same call may succeed later.
    pub fn temporary(message: impl Into<String>) -> Self {
        Self::new(Kind::Temporary, message)
    }

    /// The store works and has the object, but does not hand it out until a person does something: it is in cold storage, or its
    /// encryption key is disabled.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Kind::Unavailable, message)
    }

    /// The object has a format that only a newer binary reads. It is not corrupt.
    pub fn newer(message: impl Into<String>) -> Self {
        Self::new(Kind::Newer, message)
    }

    fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            kind,
        }
    }

    /// Adds what to do next to a lasting error. The others are those of a store or a cluster, and say so already.
    #[must_use]
    pub fn advising(self, advice: &str) -> Self {
        if self.kind != Kind::Lasting {
            return self;
        }
        Self::lasting(format!("{}; {advice}", self.message))
    }

    /// Whether the same call may succeed later.
    pub fn is_temporary(&self) -> bool {
        self.kind == Kind::Temporary
    }

    /// See [`Error::unavailable`].
    pub fn is_unavailable(&self) -> bool {
        self.kind == Kind::Unavailable
    }

    /// See [`Error::newer`].
    pub fn is_newer(&self) -> bool {
        self.kind == Kind::Newer
    }
}

/// Separates a failure of the store from the error of an object that cannot be read.
pub(crate) fn unless_temporary<T>(read: Result<T, Error>) -> Result<Result<T, Error>, Error> {
    match read {
        Err(error) if error.is_temporary() => Err(error),
        read => Ok(read),
    }
}
