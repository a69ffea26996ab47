//! The origin of a client's request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use raftlog_access::{CallerIdentity, PrefixAccessLimits};
use raftlog_model::attributes::SubmitterIdentity;
use raftlog_model::ids::MemberId;
use raftlog_net::listener::CallerConnection;
use raftlog_proto::{error, reason};
use tokio::time::Instant;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Request, Status};

use crate::grpc::{deadline, operation};

/// Marks a forwarded request: its value is the node that forwarded it.
pub(super) const FORWARDED_BY: &str = "raftlog-forwarded-by";

/// Identifies the member that a forwarded request is for.
pub(super) const FORWARDED_TO: &str = "raftlog-forwarded-to";

/// Whether another node forwarded this request: it is not forwarded again. Rejects a request for another member: the leader's address may
/// belong to this node by now.
pub(crate) fn is_forwarded(metadata: &MetadataMap, own: MemberId) -> Result<bool, Status> {
    let receiver = metadata.get(FORWARDED_TO).map(AsciiMetadataValue::as_bytes);
    if receiver.is_some_and(|receiver| receiver != own.to_string().as_bytes()) {
        let message =
            "the request was forwarded to the leader, but another node is at its address; try again later";
        return Err(error::status(Code::Unavailable, reason::NO_LEADER, message));
    }
    Ok(metadata.contains_key(FORWARDED_BY))
}

/// The origin of a client's request.
#[derive(Debug, Clone)]
pub(crate) struct RequestCallerInfo {
    /// Another node has forwarded the request, so it is not forwarded again.
    pub(crate) is_forwarded: bool,
    /// The client; `None` while every client may do everything.
    pub(crate) identity: Option<CallerIdentity>,
    /// Present if the client may submit only some prefixes, or appends and may not read everything.
    pub(crate) limits: Option<Arc<PrefixAccessLimits>>,
    /// The client, as its operations record it.
    pub(crate) submitter: SubmitterIdentity,
    /// The remote address of the connection. For a forwarded request, that is the address of the forwarding node, not of the client.
    pub(crate) from: Option<SocketAddr>,
    /// The time at which the request arrived, and its timeout less a margin for sending the response. It is `None` without a timeout.
    pub(crate) time: Option<(Instant, Duration)>,
}

impl RequestCallerInfo {
    /// The origin of a request that has reached the member `own`. Rejects a request that was forwarded to another member.
    pub(crate) fn of<T>(request: &Request<T>, own: MemberId) -> Result<Self, Status> {
        let identity = request.extensions().get::<CallerIdentity>().cloned();
        let submitter = match &identity {
            None | Some(CallerIdentity::Anonymous) => SubmitterIdentity::default(),
            Some(identity) => SubmitterIdentity::new(identity.as_submitter().into()).map_err(|_| {
                operation::invalid("the name of the client is longer than 4 KiB: use a shorter name".into())
            })?,
        };
        Ok(Self {
            is_forwarded: is_forwarded(request.metadata(), own)?,
            limits: identity
                .as_ref()
                .and_then(|_| PrefixAccessLimits::of(request.extensions())),
            identity,
            submitter,
            time: deadline::of(request.metadata()).map(|timeout| (Instant::now(), timeout)),
            from: CallerConnection::of(request.extensions()).and_then(CallerConnection::address),
        })
    }

    /// The deadline for the response.
    pub(crate) fn response_deadline(&self) -> Option<Instant> {
        self.time.map(|(arrived, timeout)| arrived + timeout)
    }

    /// The deadline for executing the operations of the request.
    pub(crate) fn execution_deadline(&self) -> Option<Instant> {
        self.time
            .map(|(arrived, timeout)| arrived + deadline::for_execution(timeout))
    }
}
