//! Why a node cannot be reached.

use std::io;

use raftlog_text::causes;
use thiserror::Error;

/// The cause of a failed attempt to reach a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// Nothing listens at the address.
    Refused,
    /// The connection or the response takes too long.
    TimedOut,
    /// Client and server disagree about TLS, or one does not accept the credentials of the other.
    Untrusted,
    /// Another kind of server listens at the address.
    NotANode,
    /// The node responds, but gets no status from the member that it was asked for.
    MemberSilent,
    /// Any other cause, which the message describes.
    Other,
}

impl Cause {
    /// Classifies an error of the transport by the I/O errors among its sources.
    pub(crate) fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let cause = causes(error).find_map(|cause| match cause.downcast_ref::<io::Error>()?.kind() {
            io::ErrorKind::ConnectionRefused => Some(Self::Refused),
            io::ErrorKind::TimedOut => Some(Self::TimedOut),
            // A TLS handshake failed because of the content of a message. Failures of the network have other kinds.
            io::ErrorKind::InvalidData => Some(Self::Untrusted),
            _ => None,
        });
        cause.unwrap_or(Self::Other)
    }
}

/// A failed request for the status of a node.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{message}")]
#[non_exhaustive]
pub struct ProbeError {
    /// The kind of failure, on which a caller can act.
    pub cause: Cause,
    /// One line, without the endpoint.
    pub message: String,
}
