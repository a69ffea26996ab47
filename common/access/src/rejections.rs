//! The gRPC statuses with which a call is rejected because of its client.

use raftlog_proto::{error, reason};
use tonic::{Code, Status};

use crate::method::is_submit_stream;
use crate::rules::{Permission, TokenSettings};

/// The client has not shown an identity that is accepted.
pub(crate) fn unauthenticated(why: &str) -> Status {
    error::status(Code::Unauthenticated, reason::UNAUTHENTICATED, why)
}

/// An anonymous client lacks a permission. A token in its request `is_ignored` by a server that accepts none.
pub(crate) fn needs_identity(
    method: &str,
    lacking: Permission,
    tokens: Option<&TokenSettings>,
    is_ignored: bool,
) -> Status {
    let ignored = if is_ignored {
        ". The token of the request does not count, as tokens is missing in the access rules"
    } else {
        ""
    };
    unauthenticated(&format!(
        "{method} needs the permission {lacking}: {}, or allow it to everyone with anonymous: [{lacking}] in the access rules{ignored}",
        way_in(tokens)
    ))
}

/// A client has connected in plaintext to a port that requires TLS.
pub(crate) fn needs_tls(tokens: Option<&TokenSettings>) -> Status {
    unauthenticated(&format!(
        "this port requires TLS: connect with TLS, and {}",
        way_in(tokens)
    ))
}

/// How a client shows its identity. Only servers in a pod accept tokens.
fn way_in(tokens: Option<&TokenSettings>) -> String {
    let Some(TokenSettings { audience }) = tokens else {
        return "show a certificate of the client CA, as from 'raftctl cert issue NAME' (raftctl: --cacert, --cert, --key)".to_owned();
    };
    format!(
        "mount the cluster's ca.crt and a token with the audience {audience} at /var/run/secrets/raftlog.io and leave out http:// \
         (raftctl: --cacert, --token-file), or show a certificate of the client CA"
    )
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
