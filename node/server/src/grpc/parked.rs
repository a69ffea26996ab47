//! `ListParked` and `ControlExecution`: finds the node whose replicator the call concerns, and passes the call on.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use raftlog_access::Permission;
use raftlog_core::{LeaderInfo, NodeRole};
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::cluster_server::{ClusterServer, SERVICE_NAME};
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use raftlog_proto::{error, reason, v1};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::grpc::cluster::ClusterService;
use crate::grpc::forward::{self, ForwardedAuthRequirement};
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::{deadline, rejection};

/// Maximum time for a call, and the default if the caller sets no deadline.
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The value of the field `node` if the caller has chosen no node.
const NO_NODE: u32 = 0;

/// The service Cluster on the port for clients, if peers have another port. It serves only `ListParked`, which needs just the permission to
/// read.
#[derive(Clone)]
pub(super) struct ListParkedOperationsServer(pub(super) ClusterServer<ClusterService>);

impl NamedService for ListParkedOperationsServer {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for ListParkedOperationsServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() == "/raftlog.v1.Cluster/ListParked" {
            return self.0.call(request);
        }
        Box::pin(std::future::ready(Ok(Status::unimplemented("").into_http())))
    }
}

/// Where a call goes next.
enum ParkedOperationsRpcTarget<T> {
    Replicator(ReplicatorClient<Channel>, T),
    /// The peer address of another node, and the request for it.
    Node(String, ClusterClient<Channel>, Request<T>),
}

impl ClusterService {
    pub(super) async fn list(
        &self,
        request: Request<v1::ListParkedRequest>,
    ) -> Result<Response<v1::ListParkedResponse>, Status> {
        let node = request.get_ref().node;
        let timeout = timeout_of(&request);
        let call = async {
            match self.next_hop(request, node, Permission::Read).await? {
                ParkedOperationsRpcTarget::Replicator(mut client, mut message) => {
                    // A follower's replicator may be asked for its copy of the list. The leader's replicator has the cluster's own list, so
                    // it is asked as if no node were chosen.
                    if self.core.published().role == NodeRole::Leader {
                        message.node = NO_NODE;
                    }
                    replicator_response(client.list_own_parked(message).await)
                }
                ParkedOperationsRpcTarget::Node(address, mut client, request) => {
                    node_response(&address, client.list_parked(request).await)
                }
            }
        };
        with_timeout(
            timeout,
            call,
            "the replicator did not answer within the deadline; repeat the call",
        )
        .await
    }

    pub(super) async fn control(
        &self,
        request: Request<v1::ControlExecutionRequest>,
    ) -> Result<Response<v1::ControlExecutionResponse>, Status> {
        let node = request.get_ref().node;
        let timeout = timeout_of(&request);
        let call = async {
            match self.next_hop(request, node, Permission::Admin).await? {
                ParkedOperationsRpcTarget::Replicator(mut client, message) => {
                    replicator_response(client.control_own_execution(message).await)
                }
                ParkedOperationsRpcTarget::Node(address, mut client, request) => {
                    node_response(&address, client.control_execution(request).await)
                }
            }
        };
        let late = "the command was not durable within the deadline, and may still take effect; see 'raftctl parked list' and \
                    'raftctl status'";
        with_timeout(timeout, call, late).await
    }

    async fn next_hop<T>(
        &self,
        request: Request<T>,
        node: u32,
        needs: Permission,
    ) -> Result<ParkedOperationsRpcTarget<T>, Status> {
        let origin = RequestCallerInfo::of(&request, self.core.published().member_id)?;
        let timeout = timeout_of(&request);
        let message = request.into_inner();
        let Some(other) = self.other_node(node)? else {
            let client = self.replicator.borrow().clone();
            return Ok(ParkedOperationsRpcTarget::Replicator(
                client.ok_or_else(|| self.no_replicator())?,
                message,
            ));
        };
        if origin.is_forwarded {
            return Err(rejection::no_leader(self.core.published().leader.as_ref()));
        }
        let hop = forward::RequestForwardingContext {
            leader: &other,
            origin: &origin,
            needed: ForwardedAuthRequirement::Permission(needs),
            timeout: Some(timeout),
        };
        match self.to_member(message, hop).await {
            Ok((address, client, request)) => Ok(ParkedOperationsRpcTarget::Node(address, client, request)),
            Err(status) if node == NO_NODE => Err(status),
            Err(_) => {
                let message = format!(
                    "the call cannot be forwarded to node {node}: call it at {}, or try again later",
                    other.client_address
                );
                Err(error::status(Code::Unavailable, reason::NO_REPLICATOR, message))
            }
        }
    }

    /// The node whose replicator a call for `node` concerns, unless that is this node.
    fn other_node(&self, node: u32) -> Result<Option<LeaderInfo>, Status> {
        let status = self.core.published();
        if node == NO_NODE {
            // A node that has never met its replicator leaves the call to the leader.
            let executor = status.replicator.executor.as_ref();
            if executor.is_some_and(|executor| !executor.on_leader) {
                return Ok(None);
            }
            let leader = status.leader.clone().ok_or_else(|| rejection::no_leader(None))?;
            return Ok((leader.member_id != status.member_id).then_some(leader));
        }
        if node == status.node {
            return Ok(None);
        }
        // While a member is being replaced, the process with its number is the learner.
        let members = status.configuration.members().iter();
        let member = members
            .filter(|member| member.node == node)
            .min_by_key(|member| member.voter);
        let member = member.ok_or_else(|| {
            let message = format!("node {node} is not a member of the cluster; see 'raftctl status'");
            error::status(Code::InvalidArgument, reason::INVALID_REQUEST, message)
        })?;
        Ok(Some(LeaderInfo {
            member_id: member.id,
            node,
            client_address: member.client_address.clone(),
        }))
    }

    fn no_replicator(&self) -> Status {
        let message = format!(
            "the replicator of node {} is not connected; try again later",
            self.config.node
        );
        error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
    }
}

fn timeout_of<T>(request: &Request<T>) -> Duration {
    deadline::of(request.metadata()).map_or(CALL_TIMEOUT_MAX, |timeout| timeout.min(CALL_TIMEOUT_MAX))
}

async fn with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
    late: &str,
) -> Result<Response<T>, Status> {
    let response = tokio::time::timeout(timeout, call).await;
    let response = response.map_err(|_| error::status(Code::DeadlineExceeded, reason::TIMED_OUT, late))?;
    response.map(Response::new)
}

fn node_response<T>(address: &str, response: Result<Response<T>, Status>) -> Result<T, Status> {
    response
        .map(Response::into_inner)
        .map_err(|status| forward::failure(address, &status))
}

fn replicator_response<T>(response: Result<Response<T>, Status>) -> Result<T, Status> {
    response.map(Response::into_inner).map_err(|status| {
        if error::reason_of(&status).is_some() {
            // Without the metadata of the replicator's connection.
            Status::with_details(status.code(), status.message(), status.details().to_vec().into())
        } else {
            let why = status.message();
            let message = format!(
                "the connection to the replicator broke ({why}): the outcome is unknown; repeat the call"
            );
            error::status(Code::Unavailable, reason::FORWARD_BROKEN, message)
        }
    })
}
