//! The service Cluster: for raftctl, the operator, and nodes that form a cluster.

mod archivers;
mod caught_up;
pub(crate) mod download;
mod export;
mod history;
mod promotion;
mod status_watch;

use std::sync::Arc;
use std::time::Duration;

use raftlog_access::{AccessGuard, Permission};
use raftlog_core::{CompletedSnapshot, LeaderInfo, NodeInput, NodeOutput, NodeRole};
use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_proto::v1::{self, cluster_client::ClusterClient, cluster_server::Cluster};
use raftlog_proto::{error, reason};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::config::NodeServerConfig;
use crate::grpc::deadline;
use crate::grpc::forward::{self, ForwardedAuthRequirement, LeaderForwarder, RequestForwardingContext};
use crate::grpc::member_status::MemberStatusClient;
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::rejection;
use crate::handle::{NodeCoreHandle, PLACEHOLDER_ID};
use crate::lifecycle::ShutdownTokens;
use crate::peers::addresses::PeerAddressBook;
use crate::peers::reach;
use crate::replicator::hashes::OptionalReplicatorClient;
use crate::replicator::member_history::HistoryRequestRouter;
use crate::telemetry::metrics::NodeMetrics;
use crate::wire;

/// Maximum time for a snapshot, and the default if the caller sets no deadline.
const SNAPSHOT_WITHIN_MAX: Duration = Duration::from_hours(1);

#[derive(Clone)]
pub(crate) struct ClusterService {
    pub(crate) config: Arc<NodeServerConfig>,
    pub(crate) core: NodeCoreHandle,
    pub(crate) addresses: Arc<PeerAddressBook>,
    pub(crate) lifecycle: ShutdownTokens,
    pub(crate) metrics: NodeMetrics,
    /// One permit for each download in progress.
    pub(crate) downloads: Arc<Semaphore>,
    pub(crate) exports: Arc<export::RunningConsumerExports>,
    pub(crate) forwarder: Arc<LeaderForwarder>,
    pub(crate) members: Arc<MemberStatusClient>,
    pub(crate) guard: AccessGuard,
    pub(crate) replicator: watch::Receiver<OptionalReplicatorClient>,
}

impl ClusterService {
    async fn transfer(
        &self,
        node: u32,
        origin: &RequestCallerInfo,
        timeout: Option<Duration>,
    ) -> Result<v1::TransferLeadershipResponse, Status> {
        let status = self.core.published();
        match (&status.leader, status.role) {
            (_, NodeRole::Leader) => {
                let target = (node != 0).then_some(node);
                let transferred = self.core.transfer(target).await.map_err(rejection::transfer)?;
                Ok(v1::TransferLeadershipResponse {
                    leader: Some(wire::leader_to_wire(&transferred.leader)),
                    term: transferred.term.0,
                })
            }
            (Some(leader), _) if !origin.is_forwarded => {
                let request = v1::TransferLeadershipRequest { node };
                let (address, mut client, request) = self.to_leader(request, leader, origin, timeout).await?;
                let response = client.transfer_leadership(request).await;
                response
                    .map(Response::into_inner)
                    .map_err(|status| forward::failure(&address, &status))
            }
            (leader, _) => Err(rejection::no_leader(leader.as_ref())),
        }
    }

    async fn change(
        &self,
        request: v1::ChangeMembershipRequest,
        origin: &RequestCallerInfo,
        timeout: Option<Duration>,
    ) -> Result<v1::ChangeMembershipResponse, Status> {
        let status = self.core.published();
        match (&status.leader, status.role) {
            (_, NodeRole::Leader) => {
                let change = wire::membership_change_from_wire(PLACEHOLDER_ID, request)
                    .map_err(rejection::invalid_change)?;
                self.check_promotions(&change, timeout).await?;
                self.check_removals(&change).await?;
                let changed = self.core.change_membership(change).await;
                let configuration = changed.map_err(rejection::membership)?;
                Ok(v1::ChangeMembershipResponse {
                    configuration: Some(wire::configuration_to_wire(&configuration)),
                })
            }
            (Some(leader), _) if !origin.is_forwarded => {
                let (address, mut client, request) = self.to_leader(request, leader, origin, timeout).await?;
                let response = client.change_membership(request).await;
                response
                    .map(Response::into_inner)
                    .map_err(|status| forward::failure(&address, &status))
            }
            (leader, _) => Err(rejection::no_leader(leader.as_ref())),
        }
    }

    /// The leader's peer address, a client of its service Cluster, and the request to forward.
    pub(super) async fn to_leader<T>(
        &self,
        message: T,
        leader: &LeaderInfo,
        origin: &RequestCallerInfo,
        timeout: Option<Duration>,
    ) -> Result<(String, ClusterClient<Channel>, Request<T>), Status> {
        let needed = ForwardedAuthRequirement::Permission(Permission::Admin);
        self.to_member(
            message,
            RequestForwardingContext {
                leader,
                origin,
                needed,
                timeout,
            },
        )
        .await
    }

    /// Like [`Self::to_leader`] for any member, and any permission.
    pub(super) async fn to_member<T>(
        &self,
        message: T,
        hop: RequestForwardingContext<'_>,
    ) -> Result<(String, ClusterClient<Channel>, Request<T>), Status> {
        let leader = hop.leader;
        let dialer = &self.addresses.dialer;
        let used_tls = dialer.uses_tls();
        let status = self.core.published();
        let member = status.configuration.member(leader.member_id);
        let member = member.ok_or_else(|| rejection::no_leader(None))?;
        let connect_timeout = self.config.election_timeout_min;
        let reached = reach::reach(&self.core, &self.addresses, member, connect_timeout).await;
        let (channel, address) = reached.map_err(|why| {
            let message = format!(
                "the leader, node {} at {}, cannot be reached: {why}; try again later",
                leader.node, member.peer_address
            );
            error::status(Code::Unavailable, reason::NO_LEADER, message)
        })?;
        // The settings may have changed during the connect.
        let uses_tls = used_tls && dialer.uses_tls();
        let request = self.forwarder.request(message, hop, uses_tls)?;
        Ok((address, ClusterClient::new(channel), request))
    }
}

fn stopping() -> Status {
    let message = "this node is stopping; try again once it has restarted";
    error::status(Code::Unavailable, reason::STOPPING, message)
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn bootstrap(
        &self,
        request: Request<v1::BootstrapRequest>,
    ) -> Result<Response<v1::BootstrapResponse>, Status> {
        let request = request.into_inner();
        let malformed = |field| {
            let message = format!("{field} must not be 0");
            error::status(Code::InvalidArgument, reason::INVALID_REQUEST, message)
        };
        let cluster_id = ClusterId::new(request.cluster_id).ok_or_else(|| malformed("cluster_id"))?;
        let to_member = MemberId::new(request.to_member).ok_or_else(|| malformed("to_member"))?;
        let members = wire::members_from_wire(request.members)?;
        let input = move |id| NodeInput::Bootstrap {
            id,
            cluster_id,
            to_member,
            members,
        };
        match self.core.request(input).await {
            Some(NodeOutput::Bootstrapped { result, .. }) => result
                .map(|()| Response::new(v1::BootstrapResponse {}))
                .map_err(rejection::bootstrap),
            _ => Err(stopping()),
        }
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Result<Response<v1::TransferLeadershipResponse>, Status> {
        let timeout = deadline::of(request.metadata());
        let origin = RequestCallerInfo::of(&request, self.core.published().member_id)?;
        let transfer = self.transfer(request.into_inner().node, &origin, timeout);
        let longest = timeout.unwrap_or(Duration::MAX);
        match tokio::time::timeout(longest, transfer).await {
            Ok(result) => result.map(Response::new),
            Err(_) => Err(error::status(
                Code::DeadlineExceeded,
                reason::TIMED_OUT,
                "no new leader was elected within the deadline; the transfer may still complete",
            )),
        }
    }

    async fn change_membership(
        &self,
        request: Request<v1::ChangeMembershipRequest>,
    ) -> Result<Response<v1::ChangeMembershipResponse>, Status> {
        let timeout = deadline::of(request.metadata());
        let origin = RequestCallerInfo::of(&request, self.core.published().member_id)?;
        let change = self.change(request.into_inner(), &origin, timeout);
        let longest = timeout.unwrap_or(Duration::MAX);
        match tokio::time::timeout(longest, change).await {
            Ok(result) => result.map(Response::new),
            Err(_) => Err(error::status(
                Code::DeadlineExceeded,
                reason::TIMED_OUT,
                "the change did not complete within the deadline: the outcome is unknown; repeat the call to complete it",
            )),
        }
    }

    async fn raise_feature_level(
        &self,
        request: Request<v1::RaiseFeatureLevelRequest>,
    ) -> Result<Response<v1::RaiseFeatureLevelResponse>, Status> {
        let origin = RequestCallerInfo::of(&request, self.core.published().member_id)?;
        self.raise(&origin, deadline::of(request.metadata()))
            .await
            .map(Response::new)
    }

    async fn accept_history_loss(
        &self,
        request: Request<v1::AcceptHistoryLossRequest>,
    ) -> Result<Response<v1::AcceptHistoryLossResponse>, Status> {
        let origin = RequestCallerInfo::of(&request, self.core.published().member_id)?;
        let timeout = deadline::of(request.metadata());
        self.accept_loss(request.into_inner(), &origin, timeout)
            .await
            .map(Response::new)
    }

    async fn list_parked(
        &self,
        request: Request<v1::ListParkedRequest>,
    ) -> Result<Response<v1::ListParkedResponse>, Status> {
        self.list(request).await
    }

    async fn control_execution(
        &self,
        request: Request<v1::ControlExecutionRequest>,
    ) -> Result<Response<v1::ControlExecutionResponse>, Status> {
        self.control(request).await
    }

    async fn export_consumers(
        &self,
        request: Request<v1::ExportConsumersRequest>,
    ) -> Result<Response<v1::ExportConsumersResponse>, Status> {
        let page = self.export(request.get_ref()).await;
        // The check comes second, so that it covers the table of that page.
        self.admit_archiver(&request).await?;
        page.map(Response::new)
    }

    async fn take_snapshot(
        &self,
        request: Request<v1::TakeSnapshotRequest>,
    ) -> Result<Response<v1::TakeSnapshotResponse>, Status> {
        let within = deadline::of(request.metadata()).unwrap_or(SNAPSHOT_WITHIN_MAX);
        let taken = self.core.take_snapshot(within.min(SNAPSHOT_WITHIN_MAX)).await;
        let taken = taken.map_err(rejection::snapshot)?;
        let history = HistoryRequestRouter::new(
            self.core.clone(),
            self.config.data_dir.clone(),
            self.guard.clone(),
            self.addresses.dialer.clone(),
            self.replicator.clone(),
        );
        let caught_up_consumers = caught_up::consumers(&taken, &history).await;
        let CompletedSnapshot {
            manifest, position, ..
        } = taken;
        Ok(Response::new(v1::TakeSnapshotResponse {
            snapshot: Some(wire::manifest_to_wire(manifest)),
            index: position.index.0,
            term: position.term.0,
            running_hash: position.running_hash,
            attributes_hash: position.attributes_hash,
            caught_up_consumers,
        }))
    }

    type DownloadSnapshotStream = ReceiverStream<Result<v1::DownloadSnapshotResponse, Status>>;

    async fn download_snapshot(
        &self,
        request: Request<v1::DownloadSnapshotRequest>,
    ) -> Result<Response<Self::DownloadSnapshotStream>, Status> {
        let (snapshot, offset) = wire::download_from_wire(&request.into_inner())?;
        let permit = Arc::clone(&self.downloads).try_acquire_owned();
        let permit = permit.map_err(|_| rejection::backpressure())?;
        let (responses, outgoing) = mpsc::channel(1);
        tokio::spawn(download::run(self.clone(), snapshot, offset, responses, permit));
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }

    type WatchStatusStream = ReceiverStream<Result<v1::WatchStatusResponse, Status>>;

    async fn watch_status(
        &self,
        request: Request<v1::WatchStatusRequest>,
    ) -> Result<Response<Self::WatchStatusStream>, Status> {
        let (responses, outgoing) = mpsc::channel(1);
        let interval = request.into_inner().minimum_interval_milliseconds;
        tokio::spawn(status_watch::run(self.clone(), interval, responses));
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}
