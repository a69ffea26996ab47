//! The origin of a client's request.

use std::net::SocketAddr;

use raftlog_access::Identity;
use raftlog_net::listener::Caller;
use raftlog_raft::attributes::Submitter;
use raftlog_raft::ids::MemberId;
use tokio::time::Instant;
use tonic::{Request, Status};

use crate::grpc::{deadline, forward, operation};

/// The origin of a client's request.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    /// Another node has forwarded the request, so it is not forwarded again.
    pub(crate) is_forwarded: bool,
    /// The client; `None` while every client may do everything.
    pub(crate) identity: Option<Identity>,
    /// The client, as its operations record it.
    pub(crate) submitter: Submitter,
    /// The address from which the request came.
    pub(crate) from: Option<SocketAddr>,
    /// The deadline for executing the operations of the request.
    pub(crate) execute_until: Option<Instant>,
}

impl Origin {
    /// The origin of a request that has reached the member `own`. Refuses a request that was forwarded to another member.
    pub(crate) fn of<T>(request: &Request<T>, own: MemberId) -> Result<Self, Status> {
        let timeout = deadline::of(request.metadata()).map(deadline::for_execution);
        let identity = request.extensions().get::<Identity>().cloned();
        let submitter = match &identity {
            None | Some(Identity::Anonymous) => Submitter::default(),
            Some(identity) => Submitter::new(identity.as_submitter().into()).map_err(|_| {
                operation::invalid("the name of the client is longer than 4 KiB: use a shorter name".into())
            })?,
        };
        Ok(Self {
            is_forwarded: forward::is_forwarded(request.metadata(), own)?,
            identity,
            submitter,
            execute_until: timeout.map(|timeout| Instant::now() + timeout),
            from: Caller::of(request.extensions()).and_then(Caller::address),
        })
    }
}
