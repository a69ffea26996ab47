//! The service Raft: receives the messages of other members.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use raftlog_core::NodeInput;
use raftlog_model::ids::{MemberId, Term};
use raftlog_proto::v1::install_snapshot_request::Part;
use raftlog_proto::v1::{self, raft_server::Raft};
use raftlog_proto::{error, reason};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::grpc::operations::OperationsService;
use crate::grpc::{deadline, rejection};
use crate::handle::{NodeCoreCommand, NodeCoreHandle};
use crate::lifecycle::ShutdownTokens;
use crate::peers::addresses::PeerAddressBook;
use crate::peers::reach;
use crate::peers::{header, snapshot_stream};
use crate::replicator::comparison::DivergenceCheckTask;
use crate::replicator::member_history::HistoryRequestRouter;
use crate::telemetry::lines;
use crate::telemetry::metrics::{ErrorReasonLabel, NodeMetrics};
use crate::wire;

/// Maximum number of responses queued for a leader.
const QUEUED_RESPONSES_MAX: usize = 256;
/// Maximum number of announced addresses that are verified at a time.
pub(crate) const VERIFICATIONS_MAX: usize = 16;

/// The error for a stream with messages of several members.
const MIXED_SENDERS: &str = "all messages of a stream must come from the same member";
/// The error for a call that the core dropped for a later call.
const LATER_REQUEST: &str = "a later request of the same member replaced this request";

#[derive(Clone)]
pub(crate) struct RaftService {
    pub(crate) core: NodeCoreHandle,
    pub(crate) addresses: Arc<PeerAddressBook>,
    pub(crate) metrics: NodeMetrics,
    pub(crate) lifecycle: ShutdownTokens,
    /// Timeout of connections to a member that announces its addresses.
    pub(crate) timeout: Duration,
    /// The core learns of calls for another member.
    pub(crate) heeds_other_clusters: bool,
    /// One permit for each announcement that is being verified.
    pub(crate) verifications: Arc<Semaphore>,
    pub(crate) history: Arc<HistoryRequestRouter>,
    pub(crate) divergence_checker: Arc<DivergenceCheckTask>,
    pub(crate) operations: OperationsService,
}

impl RaftService {
    /// Checks that a message is for this member; returns its sender and its receiver.
    fn check(&self, header: Option<&v1::Header>) -> Result<(MemberId, MemberId), Status> {
        let own = self.core.published();
        match header::check(header, own.cluster_id, own.member_id) {
            Ok(from) => Ok((from, own.member_id)),
            Err(mismatch) => {
                let reason = mismatch.reason().to_owned();
                self.metrics
                    .messages_refused
                    .get_or_create(&ErrorReasonLabel { reason })
                    .inc();
                Err(error::with_reason(mismatch.into(), reason::INVALID_REQUEST))
            }
        }
    }

    /// Like [`Self::check`], for the message of a leader or candidate. One for another member may show that this node has lost its disk.
    async fn check_addressee(
        &self,
        header: Option<&v1::Header>,
        bootstrap: &[v1::Member],
    ) -> Result<(MemberId, MemberId), Status> {
        let checked = self.check(header);
        if checked.is_err()
            && self.heeds_other_clusters
            && let Some(cluster_id) =
                header::cluster_of_another_member(header, self.core.published().member_id)
        {
            let bootstrap = wire::members_from_wire(bootstrap.to_vec()).unwrap_or_default();
            self.core
                .input(NodeInput::CalledAsAnotherMember {
                    cluster_id,
                    bootstrap,
                })
                .await;
        }
        checked
    }

    /// Checks that a message is for this member, and that the configuration lists its sender.
    fn check_listed(&self, header: Option<&v1::Header>) -> Result<(), Status> {
        let (from, _) = self.check(header)?;
        if self.core.published().configuration.member(from).is_none() {
            let message = format!("member {from} does not belong to the cluster");
            return Err(error::status(
                Code::FailedPrecondition,
                reason::WRONG_MEMBER,
                message,
            ));
        }
        Ok(())
    }

    fn malformed(&self, error: wire::MalformedMessageError) -> Status {
        self.metrics
            .messages_refused
            .get_or_create(&ErrorReasonLabel {
                reason: "MALFORMED".into(),
            })
            .inc();
        error.into()
    }

    /// A node that was added to a cluster learns of it from the leader's first message. Until it has stored its membership on disk, it
    /// rejects the leader's messages, and the leader retries.
    async fn accept_invitation(&self, request: &v1::AppendEntriesRequest) -> Result<(), Status> {
        let own = self.core.published();
        if own.cluster_id.is_some() || request.bootstrap.is_empty() {
            return Ok(());
        }
        if let Some(cluster_id) = header::inviting_cluster(request.header.as_ref(), own.member_id) {
            let bootstrap =
                wire::members_from_wire(request.bootstrap.clone()).map_err(|error| self.malformed(error))?;
            let level =
                wire::level_from_wire(request.header.as_ref()).map_err(|error| self.malformed(error))?;
            self.core
                .input(NodeInput::Invited {
                    cluster_id,
                    bootstrap,
                    level,
                })
                .await;
        }
        Ok(())
    }

    /// Passes a message to the core; returns its sender.
    async fn handle_append(&self, request: v1::AppendEntriesRequest) -> Result<MemberId, Status> {
        self.accept_invitation(&request).await?;
        let (from, to) = self
            .check_addressee(request.header.as_ref(), &request.bootstrap)
            .await?;
        if request.heartbeat {
            let own = self.core.published();
            lines::runs_append_entries(
                own.node,
                lines::member_name(&own.configuration, from),
                Term(request.term),
            );
        }
        raftlog_trace::operations::receive(&request.traces);
        let message =
            wire::append_entries_from_wire(from, to, request).map_err(|error| self.malformed(error))?;
        self.core.input(NodeInput::Message(message)).await;
        Ok(from)
    }

    /// Passes a message of a leader's snapshot to the core. `leader` is the sender of the stream, once it is known.
    async fn handle_snapshot_part(
        &self,
        request: v1::InstallSnapshotRequest,
        leader: &mut Option<MemberId>,
        responses: &mpsc::Sender<Result<v1::InstallSnapshotResponse, Status>>,
    ) -> Result<(), Status> {
        let (from, to) = self.check(request.header.as_ref())?;
        if *leader.get_or_insert(from) != from {
            return Err(rejection::invalid(MIXED_SENDERS));
        }
        let is_offer = matches!(request.part, Some(Part::Offer(_)));
        let bytes = snapshot_stream::data_bytes(&request);
        let message =
            wire::install_snapshot_from_wire(from, to, request).map_err(|error| self.malformed(error))?;
        if is_offer {
            let own = self.core.published();
            lines::runs_install_snapshot(
                own.node,
                lines::member_name(&own.configuration, from),
                message.term,
            );
            self.core
                .command(NodeCoreCommand::SnapshotStreamOpened {
                    member: from,
                    responses: responses.downgrade(),
                })
                .await;
        }
        self.metrics.snapshot_bytes_received.inc_by(bytes);
        self.core.input(NodeInput::InstallSnapshot(message)).await;
        Ok(())
    }

    async fn receive_snapshot(
        self,
        mut requests: Streaming<v1::InstallSnapshotRequest>,
        responses: mpsc::Sender<Result<v1::InstallSnapshotResponse, Status>>,
    ) {
        let mut leader = None;
        loop {
            let request = tokio::select! {
                () = self.lifecycle.drain.cancelled() => return,
                () = responses.closed() => return,
                request = requests.message() => request,
            };
            let taken = match request {
                Ok(Some(request)) => self.handle_snapshot_part(request, &mut leader, &responses).await,
                Ok(None) => return,
                Err(status) => Err(error::with_reason(status, reason::INVALID_REQUEST)),
            };
            if let Err(rejected) = taken {
                // The error ends the stream. The leader may have disconnected.
                let _ = responses.send(Err(rejected)).await;
                return;
            }
        }
    }

    async fn receive_appends(
        self,
        mut requests: Streaming<v1::AppendEntriesRequest>,
        responses: mpsc::Sender<Result<v1::AppendEntriesResponse, Status>>,
    ) {
        let mut leader = None;
        let mut drained = pin!(self.lifecycle.drain.cancelled());
        let mut closed = pin!(responses.closed());
        loop {
            let request = tokio::select! {
                () = &mut drained => return,
                () = &mut closed => return,
                request = requests.message() => request,
            };
            let taken = match request {
                Ok(Some(request)) => {
                    if leader.is_none()
                        && let Ok((from, _)) = self.check(request.header.as_ref())
                    {
                        leader = Some(from);
                        let responses = responses.downgrade();
                        self.core
                            .command(NodeCoreCommand::AppendStreamOpened {
                                member: from,
                                responses,
                            })
                            .await;
                    }
                    self.handle_append(request).await
                }
                Ok(None) => return,
                Err(status) => Err(error::with_reason(status, reason::INVALID_REQUEST)),
            };
            let rejected = match taken {
                Ok(from) if Some(from) == leader => continue,
                Ok(_) => rejection::invalid(MIXED_SENDERS),
                Err(status) => status,
            };
            // The error ends the stream. The leader may have disconnected.
            let _ = responses.send(Err(rejected)).await;
            return;
        }
    }
}

#[tonic::async_trait]
impl Raft for RaftService {
    async fn request_vote(
        &self,
        request: Request<v1::RequestVoteRequest>,
    ) -> Result<Response<v1::RequestVoteResponse>, Status> {
        let request = request.into_inner();
        let (from, to) = self.check_addressee(request.header.as_ref(), &[]).await?;
        let own = self.core.published();
        lines::runs_request_vote(
            own.node,
            lines::member_name(&own.configuration, from),
            Term(request.term),
        );
        let message =
            wire::request_vote_from_wire(from, to, &request).map_err(|error| self.malformed(error))?;
        let (reply_to, vote) = oneshot::channel();
        self.core
            .command(NodeCoreCommand::RequestVote { message, reply_to })
            .await;
        let vote = vote.await.map_err(|_| rejection::replaced(LATER_REQUEST))?;
        Ok(Response::new(vote))
    }

    type AppendEntriesStream = ReceiverStream<Result<v1::AppendEntriesResponse, Status>>;

    async fn append_entries(
        &self,
        request: Request<Streaming<v1::AppendEntriesRequest>>,
    ) -> Result<Response<Self::AppendEntriesStream>, Status> {
        let (responses, outgoing) = mpsc::channel(QUEUED_RESPONSES_MAX);
        tokio::spawn(self.clone().receive_appends(request.into_inner(), responses));
        let mut response = Response::new(ReceiverStream::new(outgoing));
        response.metadata_mut().insert(wire::ACCEPTS_PACKED, 1.into());
        Ok(response)
    }

    type InstallSnapshotStream = ReceiverStream<Result<v1::InstallSnapshotResponse, Status>>;

    async fn install_snapshot(
        &self,
        request: Request<Streaming<v1::InstallSnapshotRequest>>,
    ) -> Result<Response<Self::InstallSnapshotStream>, Status> {
        let (responses, outgoing) = mpsc::channel(QUEUED_RESPONSES_MAX);
        tokio::spawn(self.clone().receive_snapshot(request.into_inner(), responses));
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }

    async fn timeout_now(
        &self,
        request: Request<v1::TimeoutNowRequest>,
    ) -> Result<Response<v1::TimeoutNowResponse>, Status> {
        let request = request.into_inner();
        let (from, to) = self.check(request.header.as_ref())?;
        let message =
            wire::timeout_now_from_wire(from, to, &request).map_err(|error| self.malformed(error))?;
        self.core.input(NodeInput::Message(message)).await;
        Ok(Response::new(v1::TimeoutNowResponse {}))
    }

    async fn compare_hash(
        &self,
        request: Request<v1::CompareHashRequest>,
    ) -> Result<Response<v1::CompareHashResponse>, Status> {
        let request = request.into_inner();
        let (from, to) = self.check(request.header.as_ref())?;
        let message =
            wire::compare_hash_from_wire(from, to, &request).map_err(|error| self.malformed(error))?;
        let (reply_to, compared) = oneshot::channel();
        self.core
            .command(NodeCoreCommand::CompareHash { message, reply_to })
            .await;
        // A member that does not hold the entry does not respond, and the caller times out.
        let compared = compared.await.map_err(|_| rejection::replaced(LATER_REQUEST))?;
        Ok(Response::new(compared))
    }

    async fn read_history(
        &self,
        request: Request<v1::ReadHistoryRequest>,
    ) -> Result<Response<v1::HistoryAnswer>, Status> {
        let request = request.into_inner();
        self.check_listed(request.header.as_ref())?;
        self.history.respond(request.question).await.map(Response::new)
    }

    async fn read_results(
        &self,
        request: Request<v1::ReadResultsRequest>,
    ) -> Result<Response<v1::ReadResultsResponse>, Status> {
        let request = request.into_inner();
        self.check_listed(request.header.as_ref())?;
        Ok(Response::new(self.divergence_checker.respond(&request).await))
    }

    async fn forward_query(
        &self,
        request: Request<v1::ForwardQueryRequest>,
    ) -> Result<Response<v1::QueryResponse>, Status> {
        let timeout = deadline::of(request.metadata());
        let request = request.into_inner();
        self.check_listed(request.header.as_ref())?;
        let query = request.query.unwrap_or_default();
        self.operations
            .query_for_member(&query, timeout)
            .await
            .map(Response::new)
    }

    async fn announce_addresses(
        &self,
        request: Request<v1::AnnounceAddressesRequest>,
    ) -> Result<Response<v1::AnnounceAddressesResponse>, Status> {
        let request = request.into_inner();
        let (from, _) = self.check(request.header.as_ref())?;
        let announced = wire::addresses_from_wire(request).map_err(|error| self.malformed(error))?;
        let own = self.core.published();
        let member = own.configuration.member(from).ok_or_else(|| {
            Status::failed_precondition(format!("member {from} does not belong to the cluster"))
        })?;
        // The configuration may list these addresses already: the member has not received it yet.
        if member.peer_address != announced.peer_address || member.client_address != announced.client_address
        {
            let _permit = self
                .verifications
                .try_acquire()
                .map_err(|_| Status::resource_exhausted("other members announce their addresses"))?;
            reach::verify(
                &self.core,
                &self.addresses.dialer,
                member,
                &announced,
                self.timeout,
            )
            .await
            .map_err(|why| Status::failed_precondition(why.to_string()))?;
            let wire::AnnouncedAddresses {
                peer_address,
                client_address,
            } = announced;
            self.addresses.announced(from, peer_address.clone());
            self.core
                .input(NodeInput::AddressesChanged {
                    member: from,
                    peer_address,
                    client_address,
                })
                .await;
        }
        Ok(Response::new(v1::AnnounceAddressesResponse {}))
    }
}
