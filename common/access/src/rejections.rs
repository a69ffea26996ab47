//! The gRPC statuses with which a call is rejected because of its client.

use raftlog_proto::{error, reason};
use tonic::{Code, Status};

use crate::method::is_submit_stream;

/// The client has not shown an identity that is accepted.
pub(crate) fn unauthenticated(why: &str) -> Status {
    error::status(Code::Unauthenticated, reason::UNAUTHENTICATED, why)
}

/// The certificate of an open connection or the token of an open call has expired. The client has usually renewed it long ago, so this is a
/// status that clients retry. The retry is [`unauthenticated`] if they have not.
pub(crate) fn expired(path: &str) -> Status {
    // The unacknowledged operations of a stream may have been appended.
    let reason = if is_submit_stream(path) {
        reason::TIMED_OUT
    } else {
        reason::NOT_APPENDED
    };
    let message =
        "the client's certificate or token has expired while in use: connect again with a renewed one";
    error::status(Code::Unavailable, reason, message)
}

/// The client is known, but lacks a permission.
pub(crate) fn forbidden(why: &str) -> Status {
    error::status(Code::PermissionDenied, reason::FORBIDDEN, why)
}
