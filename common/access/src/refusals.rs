//! The gRPC statuses with which a call is refused because of its client.

use raftlog_proto::{error, reason};
use tonic::{Code, Status};

/// The client has not shown an identity that is accepted.
pub(crate) fn unauthenticated(why: &str) -> Status {
    error::status(Code::Unauthenticated, reason::UNAUTHENTICATED, why)
}

/// The client is known, but lacks a permission.
pub(crate) fn forbidden(why: &str) -> Status {
    error::status(Code::PermissionDenied, reason::FORBIDDEN, why)
}
