//! The errors that a node itself gives for calls about consumers.

use std::fmt::Display;

use raftlog_net::streams::StreamLimitError;
use raftlog_proto::{error, reason};
use tonic::{Code, Status};

use super::kind::ConsumerRpcCategory;

/// Rewords a timeout or a broken connection for the client of a consumer. The original messages are shared with submissions, and give
/// advice about sessions.
pub(super) fn for_client(kind: ConsumerRpcCategory, status: Status) -> Status {
    let has_outcome = matches!(
        kind,
        ConsumerRpcCategory::Command | ConsumerRpcCategory::Acknowledge
    );
    let (reason, what) = match error::reason_of(&status).as_deref() {
        Some(reason::TIMED_OUT) => (reason::TIMED_OUT, "no answer within the deadline"),
        Some(reason::FORWARD_BROKEN | reason::STOPPING) => (
            reason::FORWARD_BROKEN,
            "the connection to the leader or to its replicator broke",
        ),
        _ => return status,
    };
    let code = if reason == reason::TIMED_OUT {
        Code::DeadlineExceeded
    } else {
        Code::Aborted
    };
    if has_outcome {
        error::status(
            code,
            reason,
            format!("{what}, so the outcome is unknown: repeat the call"),
        )
    } else if reason == reason::TIMED_OUT {
        error::status(code, reason, format!("{what}: try again"))
    } else {
        no_leader(format!("{what}: try again"))
    }
}

/// The error for a call that the replicator of this node has rejected, or not responded to.
pub(super) fn from_replicator(status: &Status) -> Status {
    match error::reason_of(status).as_deref() {
        // The replicator has rejected this node, so the client is not at fault.
        Some(reason::UNAUTHENTICATED | reason::WRONG_MEMBER) => no_replicator(status.message()),
        // The client gets the replicator's error, but not the metadata of the connection to the replicator.
        Some(_) => Status::with_details(status.code(), status.message(), status.details().to_vec().into()),
        None if error::never_sent(status) => no_replicator(raftlog_text::root_cause(status)),
        None => connection_broken(),
    }
}

pub(super) fn connection_broken() -> Status {
    error::status(
        Code::Aborted,
        reason::FORWARD_BROKEN,
        "the replicator has not answered",
    )
}

pub(super) fn no_leader(message: impl Into<String>) -> Status {
    error::status(Code::Unavailable, reason::NO_LEADER, message)
}

pub(super) fn stopping() -> Status {
    no_leader("this node is stopping: pull at another node")
}

pub(super) fn no_replicator(why: impl Display) -> Status {
    let message = format!(
        "the leader cannot ask its replicator, which serves the consumers ({why:#}): try again later"
    );
    error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
}

pub(super) fn too_many_pulls(full: StreamLimitError) -> Status {
    let limit = match full {
        StreamLimitError::Connections(count) => format!("pulls wait on {count} connections of this node"),
        StreamLimitError::Common(_) | StreamLimitError::Results => {
            "too many pulls wait at this node".to_owned()
        }
    };
    let message = format!("{limit}: ask for several leases in one pull, or pull at another node");
    error::status(Code::ResourceExhausted, reason::BACKPRESSURE, message)
}

pub(super) fn slow_clients() -> Status {
    let message = "too many long answers wait for clients that read slowly: try again later";
    error::status(Code::ResourceExhausted, reason::BACKPRESSURE, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::rejection;

    #[test]
    fn only_calls_that_change_something_have_an_unknown_outcome() {
        for (kind, status, expected, is_unknown) in [
            (
                ConsumerRpcCategory::Command,
                connection_broken(),
                reason::FORWARD_BROKEN,
                true,
            ),
            (
                ConsumerRpcCategory::Acknowledge,
                rejection::timed_out(),
                reason::TIMED_OUT,
                true,
            ),
            (
                ConsumerRpcCategory::Command,
                no_replicator("gone"),
                reason::NO_REPLICATOR,
                false,
            ),
            (
                ConsumerRpcCategory::Pull,
                connection_broken(),
                reason::NO_LEADER,
                false,
            ),
            (
                ConsumerRpcCategory::ReadOnly,
                rejection::timed_out(),
                reason::TIMED_OUT,
                false,
            ),
        ] {
            let told = for_client(kind, status);
            assert_eq!(error::reason_of(&told).as_deref(), Some(expected), "{told}");
            assert_eq!(told.message().contains("unknown"), is_unknown, "{told}");
            assert!(!told.message().contains("session"), "{told}");
        }
    }
}
