//! Forwards requests to the leader, one hop. If forwarding fails before the request is sent, nothing was appended; after that, the
//! outcome is unknown.

use std::error::Error;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use raftlog_access::{AccessGuard, CallerIdentity, Permission};
use raftlog_core::LeaderInfo;
use raftlog_model::ids::{MemberId, NodeNumber};
use raftlog_proto::http2::ABANDONED_CALLS_MAX;
use raftlog_proto::{error, reason};
use raftlog_trace::TraceContext;
use tokio::sync::watch;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Status, TimeoutExpired};

use crate::grpc::origin::{FORWARDED_BY, FORWARDED_TO, RequestCallerInfo};
use crate::grpc::rejection;
use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::connections::{PeerConnection, PeerConnectionPool};

/// How long a forwarded request still waits for its response once another leader is known.
const LEADER_CHANGE_GRACE: Duration = Duration::from_secs(1);

/// Whether another node sent this request.
pub(crate) fn is_from_node(headers: &HeaderMap) -> bool {
    headers.contains_key(FORWARDED_BY)
}

/// Marks a request that has arrived at `--peer-listen`.
#[derive(Clone, Copy)]
pub(super) struct OnPeerPort;

#[expect(clippy::unnecessary_wraps, reason = "the signature of an interceptor")]
pub(super) fn mark_peer_port(mut request: Request<()>) -> Result<Request<()>, Status> {
    request.extensions_mut().insert(OnPeerPort);
    Ok(request)
}

/// A request whose metadata name the node that forwards it and the member that it is for, and its timeout.
pub(super) fn request<T>(message: T, by: NodeNumber, to: MemberId, timeout: Option<Duration>) -> Request<T> {
    let mut request = Request::new(message);
    let metadata = request.metadata_mut();
    metadata.insert(FORWARDED_BY, AsciiMetadataValue::from(by));
    if let Some(context) = TraceContext::current() {
        context.add_to(metadata.as_mut());
    }
    if let Ok(to) = to.to_string().parse() {
        metadata.insert(FORWARDED_TO, to);
    }
    if let Some(timeout) = timeout {
        request.set_timeout(timeout);
    }
    request
}

/// Forwards requests, and keeps the connection to the latest leader.
pub(crate) struct LeaderForwarder {
    core: NodeCoreHandle,
    leader: watch::Receiver<Option<MemberId>>,
    guard: AccessGuard,
    connections: PeerConnectionPool,
    /// The number of calls that were cancelled or have failed. At [`ABANDONED_CALLS_MAX`], the connection is replaced and the count begins
    /// again.
    abandoned: AtomicUsize,
}

/// Counts a call as abandoned when it is dropped, unless it got a response.
struct AbandonedCallGuard<'a> {
    abandoned: &'a AtomicUsize,
    has_response: bool,
}

impl Drop for AbandonedCallGuard<'_> {
    fn drop(&mut self) {
        if !self.has_response {
            self.abandoned.fetch_add(1, Relaxed);
        }
    }
}

/// The step of a request from this node to the member that serves it, which is usually the leader.
#[derive(Clone, Copy)]
pub(crate) struct RequestForwardingContext<'a> {
    pub(crate) leader: &'a LeaderInfo,
    pub(crate) origin: &'a RequestCallerInfo,
    pub(crate) needed: ForwardedAuthRequirement,
    pub(crate) timeout: Option<Duration>,
}

/// The facts about the client that the leader has to know.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ForwardedAuthRequirement {
    /// The leader needs the client's identity while access rules are in force, because the request belongs to a session.
    Identity,
    /// The leader always needs the client's identity: the log records it, and it is the scope of idempotency keys.
    Submitter,
    /// The leader only has to know that the client has this permission.
    Permission(Permission),
}

impl ForwardedAuthRequirement {
    /// The facts that are needed for a submission to the session `client_id`, which is empty for none.
    pub(crate) fn to_submit(client_id: &str) -> Self {
        if client_id.is_empty() {
            Self::Permission(Permission::Submit)
        } else {
            Self::Identity
        }
    }

    /// Whether the leader would accept the request of an anonymous client.
    fn is_anonymous(self, guard: &AccessGuard) -> bool {
        match self {
            Self::Identity => !guard.has_rules(),
            Self::Submitter => false,
            Self::Permission(permission) => guard.allows_anonymous(permission),
        }
    }
}

impl LeaderForwarder {
    /// `leader` is from [`NodeCoreHandle::watch_leader`]. `timeout` limits connection attempts, and the time until a dead leader is detected.
    pub(crate) fn new(
        core: NodeCoreHandle,
        leader: watch::Receiver<Option<MemberId>>,
        dialer: PeerDialer,
        guard: AccessGuard,
        timeout: Duration,
    ) -> Self {
        Self {
            connections: PeerConnectionPool::new(dialer, timeout),
            leader,
            core,
            guard,
            abandoned: AtomicUsize::new(0),
        }
    }

    /// Builds the request for the leader. It carries the client's identity if the connection uses TLS. If it does not, and
    /// the leader needs the identity, the error tells the client to ask the leader itself.
    pub(crate) fn request<T>(
        &self,
        message: T,
        hop: RequestForwardingContext<'_>,
        uses_tls: bool,
    ) -> Result<Request<T>, Status> {
        let RequestForwardingContext {
            leader,
            origin,
            needed,
            timeout,
        } = hop;
        let node = self.core.published().node;
        let mut request = request(message, node, leader.member_id, timeout);
        match &origin.identity {
            Some(identity) if uses_tls => raftlog_access::add_identity(request.metadata_mut(), identity),
            None | Some(CallerIdentity::Anonymous) => {}
            Some(_) if needed.is_anonymous(&self.guard) => {}
            Some(_) => return Err(rejection::no_leader(Some(leader))),
        }
        Ok(request)
    }

    /// A connection to the leader: the existing connection, or a new connection that opens on first use.
    pub(crate) fn connection(&self, leader: &LeaderInfo) -> Result<PeerConnection, Status> {
        let reset = |abandoned| (abandoned >= ABANDONED_CALLS_MAX).then_some(0);
        if self.abandoned.try_update(Relaxed, Relaxed, reset).is_ok() {
            self.connections.forget(leader.member_id);
        }
        let address = self.address(leader);
        let connection = self
            .connections
            .get_or_connect(leader.member_id, &address, |_| false);
        connection.map_err(|why| unreachable(&address, &why.to_string()))
    }

    /// The leader's port for members, or its port for clients while this node's configuration does not list it.
    fn address(&self, leader: &LeaderInfo) -> String {
        let status = self.core.published();
        let member = status.configuration.member(leader.member_id);
        match member {
            Some(member) => member.peer_address.clone(),
            None => leader.client_address.clone(),
        }
    }

    /// Waits for the leader's response, but only [`LEADER_CHANGE_GRACE`] longer once another leader is known.
    pub(crate) async fn await_response<T>(
        &self,
        leader: &LeaderInfo,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut guard = AbandonedCallGuard {
            abandoned: &self.abandoned,
            has_response: false,
        };
        let answer = tokio::select! {
            biased;
            answer = call => answer.map_err(|status| failure(&leader.client_address, &status)),
            () = self.leader_replaced(leader) => Err(connection_broken(&leader.client_address, "another leader was elected")),
        };
        guard.has_response = answer.is_ok();
        answer
    }

    /// Returns [`LEADER_CHANGE_GRACE`] after a leader other than `leader` is known.
    async fn leader_replaced(&self, leader: &LeaderInfo) {
        let mut watch = self.leader.clone();
        // The watch may be a moment behind the status from which the request has its leader.
        let is_another = |known: &Option<MemberId>| {
            let current = || self.core.published().leader.as_ref().map(|it| it.member_id);
            known.is_some_and(|known| known != leader.member_id) && *known == current()
        };
        let another = watch.wait_for(is_another);
        // Once the core has ended, no other leader becomes known.
        if another.await.is_err() {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(LEADER_CHANGE_GRACE).await;
    }
}

/// The error for the client if the leader responds with an error, or if there is no response.
pub(crate) fn failure(address: &str, status: &Status) -> Status {
    if error::reason_of(status).is_some() {
        // The leader's own response, without the metadata of its connection.
        return Status::with_details(status.code(), status.message(), status.details().to_vec().into());
    }
    if error::never_sent(status) {
        return unreachable(address, &raftlog_text::root_cause(status));
    }
    match status.code() {
        // During an upgrade, the leader may lack a new method.
        Code::Unimplemented => Status::unimplemented(status.message()),
        // gRPC itself gives these codes without a reason: the connection is not broken.
        Code::DeadlineExceeded => error::status(status.code(), reason::TIMED_OUT, status.message()),
        Code::InvalidArgument | Code::OutOfRange => {
            error::status(status.code(), reason::INVALID_REQUEST, status.message())
        }
        // The timer of the call has expired: at the leader, whose response has no source, or in the channel.
        Code::Cancelled
            if status.source().is_none()
                || raftlog_text::causes(status).any(<dyn Error>::is::<TimeoutExpired>) =>
        {
            rejection::timed_out()
        }
        _ => connection_broken(address, status.message()),
    }
}

fn unreachable(address: &str, why: &str) -> Status {
    let message = format!("the leader at {address} cannot be reached: {why}; try again later");
    error::status(Code::Unavailable, reason::NO_LEADER, message)
}

pub(super) fn connection_broken(address: &str, why: &str) -> Status {
    let message = format!(
        "the connection to the leader at {address} broke: {why}; the outcome is unknown, retry with the same session and sequence"
    );
    error::status(Code::Aborted, reason::FORWARD_BROKEN, message)
}

#[cfg(test)]
mod tests {
    use tonic::ConnectError;

    use super::*;
    use crate::grpc::origin::is_forwarded;
    use tonic::metadata::MetadataMap;

    #[test]
    fn forwarding_errors_tell_whether_the_outcome_is_known() {
        let rejected = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let connect = Status::from_error(Box::new(ConnectError(Box::new(rejected))));
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        let disk_full = error::status(Code::ResourceExhausted, reason::DISK_FULL, "full");
        for (status, code, reason) in [
            (connect, Code::Unavailable, Some(reason::NO_LEADER)),
            (
                Status::from_error(Box::new(reset)),
                Code::Aborted,
                Some(reason::FORWARD_BROKEN),
            ),
            (
                Status::unavailable("GOAWAY"),
                Code::Aborted,
                Some(reason::FORWARD_BROKEN),
            ),
            (Status::unknown("h2"), Code::Aborted, Some(reason::FORWARD_BROKEN)),
            (
                Status::from_error(Box::new(h2::Error::from(h2::Reason::CANCEL))),
                Code::Aborted,
                Some(reason::FORWARD_BROKEN),
            ),
            (
                Status::cancelled("Timeout expired"),
                Code::DeadlineExceeded,
                Some(reason::TIMED_OUT),
            ),
            (
                Status::from_error(Box::new(TimeoutExpired(()))),
                Code::DeadlineExceeded,
                Some(reason::TIMED_OUT),
            ),
            (
                Status::deadline_exceeded("late"),
                Code::DeadlineExceeded,
                Some(reason::TIMED_OUT),
            ),
            (disk_full, Code::ResourceExhausted, Some(reason::DISK_FULL)),
        ] {
            let error = failure("b:1", &status);
            assert_eq!(error.code(), code, "{error:?}");
            assert_eq!(error::reason_of(&error).as_deref(), reason, "{error:?}");
        }
    }

    #[test]
    fn forwarded_requests_are_marked_and_reach_only_their_receiver() {
        let [own, other] = [1, 2].map(|id| MemberId::new(id).unwrap());
        let request = request((), 3, own, Some(Duration::from_secs(2)));
        assert!(request.metadata().contains_key("grpc-timeout"));
        assert!(is_forwarded(request.metadata(), own).unwrap());
        let rejected = is_forwarded(request.metadata(), other).unwrap_err();
        assert_eq!(error::reason_of(&rejected).as_deref(), Some(reason::NO_LEADER));
        assert!(!is_forwarded(&MetadataMap::new(), own).unwrap());
    }
}
