//! Serves the calls of `OperationLog` that the node [relays](raftlog_replicate_log::relayed) for its clients. They share all slots and budgets
//! with the calls of the replicator's own clients.

use std::convert::Infallible;
use std::task::{Context, Poll};

use raftlog_access::{AccessGuard, AuthorizedReadScope, Permission};
use raftlog_model::ids::MemberId;
use raftlog_proto::error::status;
use raftlog_proto::reason;
use raftlog_proto::v1::operation_log_server::SERVICE_NAME as OPERATION_LOG;
use raftlog_replicate_log::relayed::{LIMITED, LIMITED_READ_ONE, MEMBER, METHODS, UNCHECKED};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;
use tonic::{Code, Status};

use crate::runtime::handle::ReplicatorCoreHandle;

/// The service `Replicator`, with the methods of `OperationLog` added.
#[derive(Clone)]
pub(super) struct ReplicatorGrpcRouter<R, L> {
    pub(super) replicator: R,
    pub(super) operation_log: L,
    pub(super) handle: ReplicatorCoreHandle,
    pub(super) guard: AccessGuard,
}

impl<R, L> ReplicatorGrpcRouter<R, L> {
    fn check(&self, headers: &http::HeaderMap) -> Result<(), Status> {
        let member = headers
            .get(MEMBER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        check_node(
            &self.handle,
            &self.guard,
            member.unwrap_or(0),
            headers.contains_key(UNCHECKED),
        )
    }
}

/// Checks that the node with this member ID is the one that feeds this replicator.
pub(super) fn check_paired(handle: &ReplicatorCoreHandle, member: u64) -> Result<(), Status> {
    let core = handle.status();
    let paired = core.connected.and(core.member);
    if paired.is_none() || paired != MemberId::new(member) {
        let message = "the replicator is not paired with this node: read at another node";
        return Err(status(Code::Unavailable, reason::NO_REPLICATOR, message));
    }
    Ok(())
}

/// Checks that the node with this member ID may get operations for others. With `is_unchecked`, it has no access rules.
pub(super) fn check_node(
    handle: &ReplicatorCoreHandle,
    guard: &AccessGuard,
    member: u64,
    is_unchecked: bool,
) -> Result<(), Status> {
    check_paired(handle, member)?;
    if is_unchecked && !guard.allows_anonymous(Permission::Read) {
        let message = "the replicator restricts reading, and its node has no access rules: read at the replicator, or give both the \
                       same --access";
        return Err(status(Code::PermissionDenied, reason::FORBIDDEN, message));
    }
    Ok(())
}

impl<R: NamedService, L> NamedService for ReplicatorGrpcRouter<R, L> {
    const NAME: &'static str = R::NAME;
}

type RelayedResponseFuture = BoxFuture<http::Response<Body>, Infallible>;

impl<R, L> Service<http::Request<Body>> for ReplicatorGrpcRouter<R, L>
where
    R: Service<http::Request<Body>, Future = RelayedResponseFuture>,
    L: Service<http::Request<Body>, Future = RelayedResponseFuture>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = RelayedResponseFuture;

    /// Generated servers are always ready.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> RelayedResponseFuture {
        let method = request.uri().path().splitn(3, '/').nth(2);
        let Some((method, visibility)) = method.and_then(relayed) else {
            return self.replicator.call(request);
        };
        if let Err(rejected) = self.check(request.headers()) {
            return Box::pin(async move { Ok(rejected.into_http()) });
        }
        let path = format!("/{OPERATION_LOG}/{method}");
        *request.uri_mut() = path.parse().expect("the names are valid in a path");
        request.extensions_mut().insert(visibility);
        self.operation_log.call(request)
    }
}

/// The method of `OperationLog` that a name stands for, and what the node has found out about the client.
fn relayed(name: &str) -> Option<(&'static str, AuthorizedReadScope)> {
    let (name, visibility) = match name.strip_prefix(LIMITED) {
        _ if name == LIMITED_READ_ONE => ("Read", AuthorizedReadScope::LimitedToOne),
        Some(name) => (name, AuthorizedReadScope::Limited),
        None => (name, AuthorizedReadScope::Full),
    };
    Some((METHODS.into_iter().find(|known| *known == name)?, visibility))
}
