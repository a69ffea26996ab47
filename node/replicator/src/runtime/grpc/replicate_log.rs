//! The service Replicator, through which the node feeds its replicator.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use raftlog_executors::AwaitedExecutionResults;
use raftlog_history::ErasureAuditStatus;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_process::clock;
use raftlog_proto::error::status;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::replicate_log_response::Message as ResponseMessage;
use raftlog_proto::v1::replicator_server::Replicator;
use raftlog_proto::v1::{
    ConsumerAnswer, ConsumerCall, ControlExecutionRequest, ControlExecutionResponse, DeliverHistoryRequest,
    DeliverHistoryResponse, HashOperationsRequest, HashOperationsResponse, HistoryAnswer, ListParkedRequest,
    ListParkedResponse, LookUpSubjectsRequest, LookUpSubjectsResponse, PackedFeed, ReadOwnHistoryRequest,
    ReadOwnResultsRequest, ReplicateLogRequest, ReplicateLogResponse, StateResults, history_answer,
};
use raftlog_proto::{HASHED_OPERATIONS_MAX, QUERIES_MAX, reason};
use raftlog_reads::committed::CommittedLog;
use raftlog_reads::reader::mask_expired;
use raftlog_replicate_log::archivers;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::history_requests::{
    AgedOperationsRequest, AnyHistoryRequest, CopyOperationsRequest, ErasureProgressRequest,
    ErasureRangeRequest, HistoryRpc, LateFiringsRequest, MemberCutoffsRequest, PendingSeriesRequest,
    ScheduleOutcomesRequest,
};
use raftlog_replicate_log::relayed::{
    AFFORDABLE_POOL_SIZE, BEFORE_START, LAST_POSSIBLE_ERASURE, REJECTS_ERASURE, STAYS_OPEN, UNCHECKED,
};
use raftlog_replicate_log::version::{VERSION_KEY, VersionMismatch};
use raftlog_replicate_log::{
    COPIED_BYTES_MAX, CopiedOperations, FromReplicator, NodeHandshake, ReplicatorProgress, ToReplicator,
};
use raftlog_version::VERSION;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tokio_util::sync::CancellationToken;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::core::NodeStreamRejection;
use crate::runtime::consumers::NodeLogHints;
use crate::runtime::grpc::archivers::ArchiverRegistry;
use crate::runtime::grpc::reports::ReplicatorProgressStream;
use crate::runtime::grpc::shared::ReplicatorGrpcState;
use crate::runtime::grpc::volume_reports::VolumeUsageReports;
use crate::runtime::grpc::{erasure, lookups, parked, relayed, schedule_outcomes, wire};
use crate::runtime::handle::{
    InboundNodeMessage, OutboundNodeChannels, ReplicatorCoreHandle, ReplicatorCoreRequest,
};
use crate::runtime::outbox::ProposalOutbox;

/// Maximum number of open streams: that of the node, and others that are being replaced or rejected.
const STREAMS_MAX: usize = 16;
/// Maximum time until the hello on a new stream.
const HELLO_MAX: Duration = Duration::from_secs(10);
/// Maximum number of messages queued for a node, except for progress, proposals, snapshots, results and responses to queries.
const MESSAGES_MAX: usize = 64;
/// Maximum number of queued chunks of a snapshot.
const CHUNKS_MAX: usize = 1;
/// Maximum number of queued messages with results, of up to 1 MiB each. This is more than all results that
/// are kept.
const RESULTS_MAX: usize = 128;
/// The highest commit index that a call may have. No log gets that long, and the core can add to it without an overflow.
const COMMIT_INDEX_MAX: u64 = u64::MAX / 2;

/// See [`Replicator`].
pub(in crate::runtime) struct ReplicatorService {
    shared: ReplicatorGrpcState,
    streams: Arc<Semaphore>,
}

impl ReplicatorService {
    pub(in crate::runtime) fn new(shared: &ReplicatorGrpcState) -> Self {
        Self {
            shared: shared.clone(),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        }
    }

    /// Serves a member that copies history.
    async fn copy(&self, request: CopyOperationsRequest) -> Result<CopiedOperations, Status> {
        // Both are read first, so that they hold for the operations.
        let commit = *self.shared.handle.commit().borrow();
        let own = self.shared.handle.status();
        if own.retain_all && request.from <= own.before_first.index {
            return Ok(CopiedOperations::refused(Some(own.before_first)));
        }
        let operations =
            CommittedLog::fetch(&self.shared.handle, request.from, request.to, COPIED_BYTES_MAX).await?;
        let cutoffs = Arc::clone(&self.shared.handle.cutoffs().borrow());
        let operations = mask_expired(operations, &cutoffs);
        let mut copied = CopiedOperations::with_cutoffs(&operations, commit, &cutoffs);
        copied.is_audited = own.audit == ErasureAuditStatus::Passed;
        Ok(copied)
    }

    fn cutoffs_in(&self, cluster: ClusterId) -> ExpiryCutoffs {
        let own = self.shared.handle.status();
        if own.cluster == Some(cluster) {
            ExpiryCutoffs::clone(own.expiry.cutoffs())
        } else {
            ExpiryCutoffs::new()
        }
    }

    /// Rejects a node of another version, before any of its messages is read.
    async fn check_version(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let stated = metadata
            .get(VERSION_KEY)
            .map(AsciiMetadataValue::as_encoded_bytes);
        let Err(mismatch) = VersionMismatch::check_node(VERSION, stated) else {
            return Ok(());
        };
        let mut rejection = wire::rejected(&NodeStreamRejection::OtherVersion(mismatch.clone()));
        state_version(rejection.metadata_mut());
        // Without a core there is no readiness to change.
        let _ = self
            .shared
            .handle
            .request(ReplicatorCoreRequest::OtherVersion(mismatch))
            .await;
        Err(rejection)
    }

    fn check_node<T>(&self, request: &Request<T>, member: u64) -> Result<(), Status> {
        relayed::check_node(
            &self.shared.handle,
            &self.shared.guard,
            member,
            request.metadata().contains_key(UNCHECKED),
        )
    }
}

fn state_version(metadata: &mut MetadataMap) {
    metadata.insert(VERSION_KEY, AsciiMetadataValue::from_static(VERSION));
}

fn history_response<R: HistoryRpc>(response: R::Response) -> HistoryAnswer {
    HistoryAnswer {
        outcome: Some(history_answer::Outcome::Part(R::encode_response(response))),
    }
}

#[tonic::async_trait]
impl Replicator for ReplicatorService {
    type ReplicateLogStream = Pin<Box<dyn Stream<Item = Result<ReplicateLogResponse, Status>> + Send>>;

    async fn replicate_log(
        &self,
        request: Request<Streaming<ReplicateLogRequest>>,
    ) -> Result<Response<Self::ReplicateLogStream>, Status> {
        self.check_version(request.metadata()).await?;
        let permit = Arc::clone(&self.streams).try_acquire_owned().map_err(|_| {
            let message =
                format!("too many streams: {STREAMS_MAX} are open, and a replicator serves one node");
            status(Code::ResourceExhausted, reason::BACKPRESSURE, message)
        })?;
        let (messages, message_queue) = mpsc::channel(MESSAGES_MAX);
        let (progress, progresses) = watch::channel(ReplicatorProgress::default());
        let (executor, executors) = watch::channel(None);
        let (proposals, proposal_queue) = ProposalOutbox::new();
        let (chunks, chunk_queue) = mpsc::channel(CHUNKS_MAX);
        let (results, result_queue) = mpsc::channel(RESULTS_MAX);
        let (query_responses, response_queue) = mpsc::channel(QUERIES_MAX);
        let to_node = OutboundNodeChannels {
            messages,
            progress,
            executor,
            proposals,
            chunks,
            results,
            wanted_results: AwaitedExecutionResults::default(),
            rejects_erasure: request.metadata().contains_key(REJECTS_ERASURE),
            query_responses,
            done: CancellationToken::new(),
        };
        tokio::spawn(listen(
            self.shared.handle.clone(),
            self.shared.watchers.archivers.clone(),
            VolumeUsageReports::new(&self.shared),
            request.into_inner(),
            to_node,
            permit,
        ));
        let watchers = self.shared.watchers.clone();
        let consumers = Arc::clone(&self.shared.consumers);
        let reports = ReplicatorProgressStream::new(progresses, executors).map(move |report| {
            let mut response = report.encode();
            if let Some(ResponseMessage::Progress(progress)) = &mut response.message {
                progress.watched = watchers.is_watched() || consumers.has_waiting_clients();
            }
            Ok(response)
        });
        let proposals = proposal_queue.map(|proposal| Ok(FromReplicator::Proposal(proposal).encode()));
        let messages = ReceiverStream::new(message_queue);
        let query_responses = ReceiverStream::new(response_queue);
        let chunks = ReceiverStream::new(chunk_queue);
        // Results come first, because clients wait for them.
        let results = ReceiverStream::new(result_queue);
        let mut response = Response::<Self::ReplicateLogStream>::new(Box::pin(
            results
                .merge(messages)
                .merge(reports)
                .merge(proposals)
                .merge(query_responses)
                .merge(chunks),
        ));
        state_version(response.metadata_mut());
        let pool_size = self.shared.consumers.pool_size.affordable;
        response
            .metadata_mut()
            .insert(AFFORDABLE_POOL_SIZE, pool_size.into());
        if self.shared.guard.stays_open() {
            response.metadata_mut().insert(STAYS_OPEN, 1.into());
        }
        Ok(response)
    }

    async fn call_consumers(
        &self,
        request: Request<ConsumerCall>,
    ) -> Result<Response<ConsumerAnswer>, Status> {
        self.check_node(&request, request.get_ref().member_id)?;
        let index_in = |key: &str| {
            let value = request.metadata().get(key)?;
            value.to_str().ok()?.parse().ok().map(OperationIndex)
        };
        let hints = NodeLogHints {
            before_start: index_in(BEFORE_START),
            last_possible_erasure: index_in(LAST_POSSIBLE_ERASURE),
        };
        let call = request.into_inner();
        let request = call
            .request
            .ok_or_else(|| wire::invalid("the call has no request"))?;
        if call.commit_index > COMMIT_INDEX_MAX {
            return Err(wire::invalid("the commit index is too high"));
        }
        self.shared
            .consumers
            .pool_size
            .members_afford(call.affordable_pool_size);
        let caller = call.caller.unwrap_or_default();
        let commit = OperationIndex(call.commit_index);
        match self.shared.consumers.call(caller, request, commit, hints).await {
            Ok(response) => Ok(Response::new(ConsumerAnswer {
                response: Some(response),
            })),
            Err(rejection) => Err(wire::consumer_rejected(&rejection)),
        }
    }

    async fn read_own_history(
        &self,
        request: Request<ReadOwnHistoryRequest>,
    ) -> Result<Response<HistoryAnswer>, Status> {
        let member = request.get_ref().member_id;
        let message = request.get_ref().question.clone();
        let decoded = message.and_then(AnyHistoryRequest::decode);
        relayed::check_paired(&self.shared.handle, member)?;
        // A member gets every operation by Raft too, so rules that restrict readers do not keep it from copying.
        let is_unrestricted = matches!(
            decoded,
            Some(
                AnyHistoryRequest::CopyOperations(_)
                    | AnyHistoryRequest::ErasureProgress(_)
                    | AnyHistoryRequest::MemberCutoffs(_)
                    | AnyHistoryRequest::ScheduleOutcomes(_)
                    | AnyHistoryRequest::PendingSeries(_)
            )
        );
        if !is_unrestricted {
            self.check_node(&request, member)?;
        }
        let invalid = || wire::invalid("the question needs a range, a valid selection, and what is wanted");
        let history = self.shared.consumers.history();
        let response = match decoded.ok_or_else(invalid)? {
            AnyHistoryRequest::ReadMatches(request) => history.serve_member(request).await,
            AnyHistoryRequest::CountMatches(request) => history.serve_member(request).await,
            AnyHistoryRequest::FindTime(request) => history.serve_member(request).await,
            AnyHistoryRequest::CopyOperations(request) => {
                let copied = self.copy(request).await?;
                Some(history_response::<CopyOperationsRequest>(copied))
            }
            AnyHistoryRequest::ScheduleOutcomes(request) => {
                let outcomes = schedule_outcomes::serve(request, &self.shared).await?;
                Some(history_response::<ScheduleOutcomesRequest>(outcomes))
            }
            AnyHistoryRequest::PendingSeries(request) => {
                let pending = schedule_outcomes::serve_pending_series(&request, &self.shared).await?;
                Some(history_response::<PendingSeriesRequest>(pending))
            }
            AnyHistoryRequest::MemberCutoffs(request) => Some(history_response::<MemberCutoffsRequest>(
                self.cutoffs_in(request.cluster),
            )),
            AnyHistoryRequest::ErasureRange(request) => {
                let range = erasure::range(&request.erasure, &self.shared).await?;
                Some(history_response::<ErasureRangeRequest>(range))
            }
            AnyHistoryRequest::LateFirings(request) => {
                let found = erasure::late_firings(request, &self.shared).await?;
                Some(history_response::<LateFiringsRequest>(found))
            }
            AnyHistoryRequest::AgedOperations(request) => {
                let found = erasure::aged_operations(&request, &self.shared).await?;
                Some(history_response::<AgedOperationsRequest>(found))
            }
            AnyHistoryRequest::ErasureProgress(request) => {
                let progress = erasure::progress(request, &self.shared).await?;
                Some(history_response::<ErasureProgressRequest>(progress))
            }
        };
        response.map(Response::new).ok_or_else(invalid)
    }

    async fn read_own_results(
        &self,
        request: Request<ReadOwnResultsRequest>,
    ) -> Result<Response<StateResults>, Status> {
        self.check_node(&request, request.get_ref().member_id)?;
        let from = OperationIndex(request.get_ref().from_index);
        let to = OperationIndex(request.get_ref().to_index);
        Ok(Response::new(self.shared.hashes.state(
            self.shared.handle.status().cluster,
            from,
            to,
        )))
    }

    async fn deliver_history(
        &self,
        request: Request<DeliverHistoryRequest>,
    ) -> Result<Response<DeliverHistoryResponse>, Status> {
        let DeliverHistoryRequest { id, answer } = request.into_inner();
        self.shared
            .consumers
            .history()
            .deliver(id, answer.unwrap_or_default());
        Ok(Response::new(DeliverHistoryResponse {}))
    }

    async fn look_up_subjects(
        &self,
        request: Request<LookUpSubjectsRequest>,
    ) -> Result<Response<LookUpSubjectsResponse>, Status> {
        let answer = lookups::serve(request.into_inner(), &self.shared).await;
        answer.map(Response::new)
    }

    async fn list_own_parked(
        &self,
        request: Request<ListParkedRequest>,
    ) -> Result<Response<ListParkedResponse>, Status> {
        parked::list(request.into_inner(), &self.shared.handle)
            .await
            .map(Response::new)
    }

    async fn control_own_execution(
        &self,
        request: Request<ControlExecutionRequest>,
    ) -> Result<Response<ControlExecutionResponse>, Status> {
        parked::control(request.into_inner(), &self.shared.handle)
            .await
            .map(Response::new)
    }

    async fn hash_operations(
        &self,
        request: Request<HashOperationsRequest>,
    ) -> Result<Response<HashOperationsResponse>, Status> {
        let HashOperationsRequest { cluster_id, indexes } = request.into_inner();
        if indexes.len() > HASHED_OPERATIONS_MAX {
            return Err(wire::invalid(&format!(
                "give at most {HASHED_OPERATIONS_MAX} indexes"
            )));
        }
        let mut hashes = HashMap::new();
        let is_own = self.shared.handle.cluster().borrow().map(ClusterId::get) == Some(cluster_id);
        for index in indexes.into_iter().filter(|_| is_own) {
            let hash = self.shared.handle.content_hash(OperationIndex(index)).await;
            hashes.extend(hash.map_err(|_| wire::stopping())?.map(|hash| (index, hash)));
        }
        Ok(Response::new(HashOperationsResponse { hashes }))
    }
}

/// Passes on the node's messages until the node or the core ends the stream.
async fn listen(
    handle: ReplicatorCoreHandle,
    registry: ArchiverRegistry,
    mut volume: VolumeUsageReports,
    mut incoming: Streaming<ReplicateLogRequest>,
    to_node: OutboundNodeChannels,
    _permit: OwnedSemaphorePermit,
) {
    let done = to_node.done.clone();
    let end = to_node.messages.clone();
    let hello = match timeout(HELLO_MAX, receive_hello(&mut incoming)).await {
        Ok(Ok(hello)) => hello,
        Ok(Err(rejected)) => return drop(end.try_send(Err(rejected))),
        Err(_) => return drop(end.try_send(Err(wire::invalid("no hello came in time")))),
    };
    let stream = handle.next_stream();
    let open = ReplicatorCoreRequest::Open {
        stream,
        hello,
        to_node,
    };
    if handle.request(open).await.is_err() {
        return drop(end.try_send(Err(wire::stopping())));
    }
    let mut calls = registry.calls();
    // The node's first message shows that both sides have accepted the stream.
    let mut is_paired = false;
    loop {
        let message = tokio::select! {
            message = incoming.next() => message,
            // The core needs the other half of the queue.
            Ok(()) = calls.changed(), if is_paired && end.capacity() > MESSAGES_MAX / 2 => {
                for call in calls.borrow_and_update().iter() {
                    let message = Some(ResponseMessage::ArchiverCall(archivers::encode(clock::now(), call)));
                    let _ = end.try_send(Ok(ReplicateLogResponse { message }));
                }
                continue;
            }
            () = volume.tick(), if is_paired => {
                if end.capacity() > MESSAGES_MAX / 2 && let Some(usage) = volume.changed() {
                    let _ = end.try_send(Ok(ReplicateLogResponse { message: Some(ResponseMessage::Volume(usage)) }));
                }
                continue;
            }
            () = done.cancelled() => return,
        };
        // A broken connection gets no response.
        let Some(Ok(message)) = message else { break };
        if let Some(Message::PackedFeed(PackedFeed { traces, .. })) = &message.message {
            raftlog_trace::operations::receive(traces);
        }
        let message = match ToReplicator::decode(message) {
            Ok(message) => message,
            Err(malformed) => {
                // The queue is only full if the node does not read.
                let _ = end.try_send(Err(wire::malformed(malformed)));
                break;
            }
        };
        is_paired = true;
        let taken = tokio::select! {
            taken = handle.forward(InboundNodeMessage { stream, message }) => taken,
            () = done.cancelled() => return,
        };
        if taken.is_err() {
            return drop(end.try_send(Err(wire::stopping())));
        }
    }
    // Without a core there is nothing to close.
    let _ = handle.request(ReplicatorCoreRequest::Close { stream }).await;
}

async fn receive_hello(incoming: &mut Streaming<ReplicateLogRequest>) -> Result<NodeHandshake, Status> {
    match incoming.next().await {
        Some(message) => NodeHandshake::decode(&message?).map_err(wire::malformed),
        None => Err(wire::invalid("the stream ended before hello")),
    }
}
