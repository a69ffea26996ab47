//! SubmitStream: submits many operations in order, pipelined within a window. After the first operation that is not appended, the
//! stream ends, and no later operation is appended.

mod done_early;
mod forward;
pub(crate) mod runs;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::BoxStream;
use raftlog_application::entry::PlainOperation;
use raftlog_core::{NodeInput, Proposal, ProposalRejection, ProposalStreamId};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_proto::{error, reason, v1};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::AppendPermit;
use super::permit::RequestProposals;
use crate::grpc::forward::{ForwardedAuthRequirement, RequestForwardingContext};
use crate::grpc::intake::{GrpcMessageMemoryPermit, GrpcMessageReader};
use crate::grpc::operations::{LocalOrLeaderRoute, OperationsService};
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::{operation, rejection};
use crate::handle::{AppendStreamResults, NodeCoreHandle, PLACEHOLDER_ID, ProposalResultSender};
use crate::http2::Http2WindowDemand;
use done_early::SkippedByIndex;
use runs::{AppendResultReorderBuffer, OrderedAppendStreamResults, split_at};

/// Maximum number of operations of a stream in progress.
const WINDOW_OPERATIONS: u32 = 4_096;
/// A stream reads its next message only when half of its window is free. A message holds credit from then on, so only a very long message
/// waits for the window with credit.
const FREE_BEFORE_READ: u32 = WINDOW_OPERATIONS / 2;
/// A message goes to the core in batches of at most this many operations.
const BATCH_OPERATIONS_MAX: u32 = 1_024;
/// A batch also ends once it has this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// Maximum bytes of operations in a message.
const MESSAGE_OPERATION_BYTES_MAX: usize = 4 << 20;
/// A stream that reads nothing for this time notifies its connection, so that its unread bytes do not block other calls.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Maximum number of responses queued for a client.
const QUEUED_RESPONSES_MAX: usize = 16;
/// Time between reports about operations that are committed and not executed.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The ID of the next stream of this process.
static NEXT_STREAM: AtomicU64 = AtomicU64::new(1);

type SubmitRequestStream =
    BoxStream<'static, Result<(v1::SubmitStreamRequest, GrpcMessageMemoryPermit), Status>>;
/// The responses are boxed, because a channel allocates memory for 32 items at a time, and there may be thousands of streams.
type SubmitResponseSender = mpsc::Sender<Result<Box<v1::SubmitStreamResponse>, Status>>;
pub(crate) type SubmitResponseStream = BoxStream<'static, Result<v1::SubmitStreamResponse, Status>>;

impl OperationsService {
    /// Serves a stream in its own task.
    pub(crate) fn stream(
        self,
        messages: GrpcMessageReader,
        origin: RequestCallerInfo,
    ) -> SubmitResponseStream {
        let demand = messages.demand();
        let requests = messages.decoded(self.limits.arriving_streams.clone());
        let requests = Box::pin(requests.map(|request| request.map_err(undecodable)));
        let (responses, outgoing) = mpsc::channel(QUEUED_RESPONSES_MAX);
        let trace = raftlog_trace::TraceContext::current();
        tokio::spawn(async move {
            let drain = self.lifecycle.drain.clone();
            let served = tokio::select! {
                served = raftlog_trace::scope(trace, self.serve_stream(requests, demand, &origin, &responses)) => served,
                () = responses.closed() => return,
                () = drain.cancelled() => Err(error::status(
                    Code::Unavailable,
                    reason::STOPPING,
                    "this node is stopping; continue at another node",
                )),
            };
            if let Err(status) = served {
                self.metrics.rejected(&status);
                let _ = responses.send(Err(status)).await;
            }
        });
        Box::pin(ReceiverStream::new(outgoing).map(|response| response.map(|boxed| *boxed)))
    }

    async fn serve_stream(
        &self,
        mut requests: SubmitRequestStream,
        demand: Option<Arc<Http2WindowDemand>>,
        origin: &RequestCallerInfo,
        responses: &SubmitResponseSender,
    ) -> Result<(), Status> {
        let Some((mut first, credit)) = requests.try_next().await? else {
            return Ok(());
        };
        let taking = AppendStreamParser::begin(first.header.clone())?;
        match self.route(origin.is_forwarded)? {
            LocalOrLeaderRoute::Leader(leader) => {
                let needed = ForwardedAuthRequirement::to_submit(&taking.header.client_id);
                let hop = RequestForwardingContext {
                    leader: &leader,
                    origin,
                    needed,
                    timeout: None,
                };
                self.forward_stream(hop, (first, credit), requests, demand, responses)
                    .await
            }
            LocalOrLeaderRoute::ThisNode => {
                let permit = AppendPermit::new(self, origin, &taking.header.client_id)?;
                first.header = None;
                let stream = LeaderAppendStreamHandler {
                    service: self,
                    permit,
                    open: AppendStreamCloseGuard {
                        core: self.core.clone(),
                        stream: NEXT_STREAM.fetch_add(1, Ordering::Relaxed),
                    },
                    wait_for: taking.wait_for,
                    window: Semaphore::new(WINDOW_OPERATIONS as usize),
                    demand,
                };
                stream.pump((first, credit), requests, taking, responses).await
            }
        }
    }
}

/// A message that the client's connection or the gRPC library did not deliver.
fn undecodable(status: Status) -> Status {
    error::with_reason(status, reason::INVALID_REQUEST)
}

/// Only the first message of a stream has a header.
fn without_header(request: &v1::SubmitStreamRequest) -> Result<(), Status> {
    match request.header {
        None => Ok(()),
        Some(_) => Err(rejection::invalid(
            "a later message of the stream has a header: send it in the first message only, or open another stream",
        )),
    }
}

/// Waits for `waiting`, during which the stream reads no requests. After [`STALLED_AFTER`], tells the connection that the stream is
/// blocked.
async fn wait_without_reading<T>(
    connection: Option<&Http2WindowDemand>,
    waiting: impl Future<Output = T>,
) -> T {
    let mut waiting = std::pin::pin!(waiting);
    if let Ok(done) = tokio::time::timeout(STALLED_AFTER, &mut waiting).await {
        return done;
    }
    let _stalled = connection.map(Http2WindowDemand::wait);
    waiting.await
}

/// Tells the core that the stream is closed, however it ends.
struct AppendStreamCloseGuard {
    core: NodeCoreHandle,
    stream: ProposalStreamId,
}

impl Drop for AppendStreamCloseGuard {
    fn drop(&mut self) {
        let core = self.core.clone();
        let stream = self.stream;
        tokio::spawn(async move { core.input(NodeInput::StreamClosed(stream)).await });
    }
}

/// Reads the operations of a stream from its requests.
#[derive(Debug)]
pub(crate) struct AppendStreamParser {
    header: v1::SubmitStreamHeader,
    client_id: Arc<str>,
    wait_for: v1::WaitFor,
    /// Number of operations read so far.
    taken: u64,
}

impl AppendStreamParser {
    /// Starts with the header of the stream's first message.
    pub(crate) fn begin(header: Option<v1::SubmitStreamHeader>) -> Result<Self, Status> {
        let header = header.ok_or_else(|| {
            operation::invalid("the first message of a stream must carry the header".into())
        })?;
        let wait_for = operation::wait_for(header.wait_for)?;
        Ok(Self {
            client_id: header.client_id.as_str().into(),
            header,
            wait_for,
            taken: 0,
        })
    }

    /// The position of the next operation in the stream.
    pub(crate) fn taken(&self) -> u64 {
        self.taken
    }

    /// The operations of a message, which are valid up to the first error. The header of the first message must have been removed.
    pub(crate) fn take(
        &mut self,
        request: v1::SubmitStreamRequest,
    ) -> Result<impl Iterator<Item = Result<PlainOperation, Status>>, Status> {
        without_header(&request)?;
        let bytes: usize = request.operations.iter().map(bytes::Bytes::len).sum();
        if bytes > MESSAGE_OPERATION_BYTES_MAX {
            let why = format!(
                "the message has {bytes} bytes of operations; the maximum is {MESSAGE_OPERATION_BYTES_MAX}"
            );
            return Err(operation::invalid(why));
        }
        Ok(request.operations.into_iter().map(move |data| {
            let client_id = &self.client_id;
            let first = self.header.first_sequence;
            let sequence = first.checked_add(self.taken).ok_or_else(|| {
                operation::invalid("the sequences of the stream exceed 64 bits; open a new session".into())
            })?;
            let operation = operation::checked(data, client_id, sequence, request.acknowledged_through)?;
            self.taken += 1;
            Ok(operation)
        }))
    }
}

/// A stream that this node processes as leader.
struct LeaderAppendStreamHandler<'a> {
    service: &'a OperationsService,
    open: AppendStreamCloseGuard,
    wait_for: v1::WaitFor,
    permit: AppendPermit<'a>,
    /// A permit for each further operation that may be in progress.
    window: Semaphore,
    demand: Option<Arc<Http2WindowDemand>>,
}

/// The results of a stream as they arrive from the core.
struct AppendStreamResultReceiver {
    arriving: mpsc::Receiver<AppendStreamResults>,
    reorder: AppendResultReorderBuffer,
}

impl AppendStreamResultReceiver {
    fn take_arrived(&mut self) {
        while let Ok(results) = self.arriving.try_recv() {
            self.reorder.insert(results);
        }
    }
}

impl LeaderAppendStreamHandler<'_> {
    /// Reads and responds at the same time, so that a client that is slow to read its responses keeps no credit from others.
    async fn pump(
        &self,
        first: (v1::SubmitStreamRequest, GrpcMessageMemoryPermit),
        later: SubmitRequestStream,
        requests: AppendStreamParser,
        responses: &SubmitResponseSender,
    ) -> Result<(), Status> {
        let (answers, arriving) = mpsc::channel(WINDOW_OPERATIONS as usize);
        // Operations before an invalid operation or an unreadable message still get their responses.
        let reading = async { Ok(self.read(first, later, requests, answers).await) };
        let answering = async {
            let reorder = AppendResultReorderBuffer::default();
            let mut answers = AppendStreamResultReceiver { arriving, reorder };
            loop {
                answers.take_arrived();
                let ready = answers.reorder.take_ready();
                if ready != OrderedAppendStreamResults::default() {
                    self.respond(ready, &mut answers, responses).await?;
                } else if let Some(results) = answers.arriving.recv().await {
                    answers.reorder.insert(results);
                } else {
                    // The core drops the last sender with its last response.
                    return Ok::<_, Status>(());
                }
            }
        };
        let (read, ()) = tokio::try_join!(reading, answering)?;
        read?;
        // The core has ended if responses are missing.
        let is_complete = self.window.available_permits() == WINDOW_OPERATIONS as usize;
        if !is_complete {
            return Err(rejection::proposal(ProposalRejection::LeadershipLost));
        }
        Ok(())
    }

    async fn read(
        &self,
        first: (v1::SubmitStreamRequest, GrpcMessageMemoryPermit),
        mut later: SubmitRequestStream,
        mut requests: AppendStreamParser,
        answers: mpsc::Sender<AppendStreamResults>,
    ) -> Result<(), Status> {
        let mut next = Some(first);
        while let Some((request, credit)) = next {
            let submitted = self.submit(request, credit, &mut requests, &answers);
            wait_without_reading(self.demand.as_deref(), submitted).await?;
            let free = self.window.acquire_many(FREE_BEFORE_READ);
            drop(wait_without_reading(self.demand.as_deref(), free).await);
            next = later.try_next().await?;
        }
        Ok(())
    }

    /// Passes the operations of a message to the core, as the window and the limit for all streams allow.
    async fn submit(
        &self,
        request: v1::SubmitStreamRequest,
        credit: GrpcMessageMemoryPermit,
        requests: &mut AppendStreamParser,
        answers: &mpsc::Sender<AppendStreamResults>,
    ) -> Result<(), Status> {
        let mut position = requests.taken();
        let mut left = request.operations.len();
        let mut each = requests.take(request)?;
        while left > 0 {
            let mut count = 0;
            let mut bytes = 0;
            let mut invalid = None;
            let mut proposals = RequestProposals::with_capacity(left.min(BATCH_OPERATIONS_MAX as usize));
            while count < BATCH_OPERATIONS_MAX
                && bytes < BATCH_BYTES
                && let Some(operation) = each.next()
            {
                let operation = match operation {
                    Ok(operation) => operation,
                    Err(status) => {
                        invalid = Some(status);
                        break;
                    }
                };
                count += 1;
                bytes += operation.data.len();
                proposals.push(Proposal::plain(PLACEHOLDER_ID, operation));
            }
            if count > 0 {
                let window = credit.wait_for_client(self.window.acquire_many(count)).await?;
                window.expect("nothing closes the semaphore").forget();
                left -= proposals.len();
                let answers = answers.clone();
                let recipient = ProposalResultSender::Stream {
                    position,
                    reply_to: answers,
                };
                self.permit
                    .submit_in_stream(self.open.stream, proposals, bytes, recipient)
                    .await;
                position += u64::from(count);
            }
            // The valid operations before an invalid one are submitted.
            if let Some(status) = invalid {
                return Err(status);
            }
        }
        Ok(())
    }

    async fn respond(
        &self,
        mut ready: OrderedAppendStreamResults,
        answers: &mut AppendStreamResultReceiver,
        responses: &SubmitResponseSender,
    ) -> Result<(), Status> {
        if !ready.runs.is_empty() {
            self.window.add_permits(ready.indexes().count());
            let mut response = self.response(ready.term);
            let mut parked = None;
            if self.wait_for == v1::WaitFor::Executed {
                let mut told = self
                    .wait_until_executed(&ready, answers, responses)
                    .await?
                    .unwrap_or_default();
                let outcomes = self.service.results.outcomes();
                if let Err((index, status)) = self
                    .request_outcomes(&ready, outcomes.as_deref(), &mut told)
                    .await
                {
                    // The operations before `index` are reported as executed. The others are only reported as committed.
                    let committed = answers.reorder.committed_from(&ready);
                    response.committed = split_at(&committed, index).1;
                    status.message().clone_into(&mut response.not_executed_because);
                    ready.runs = split_at(&ready.runs, index).0;
                    ready.not_compared.retain(|other| *other < index.0);
                    parked = Some(status);
                }
                let is_skipped = |index| match told.get(&index) {
                    Some(skipped) => *skipped,
                    None => outcomes.as_ref()?.is_skipped(index),
                };
                response.has_outcomes = true;
                response.skipped = ready.runs_where(|index| is_skipped(index) == Some(true));
                response.maybe_skipped = ready.runs_where(|index| is_skipped(index).is_none());
            }
            response.runs = ready.runs;
            response.not_compared = ready.not_compared;
            send(response, responses).await?;
            if let Some(status) = parked {
                return Err(status);
            }
        }
        ready
            .failed
            .map_or(Ok(()), |rejected| Err(self.permit.rejected(rejected)))
    }

    /// Asks the replicator about each operation that its latest `outcomes` leave in doubt, and adds the responses to `told`. The replicator
    /// must be done with all operations of `ready`. It also knows what earlier processes and leaders have done.
    ///
    /// Fails at the first operation that is or may have been parked.
    async fn request_outcomes(
        &self,
        ready: &OrderedAppendStreamResults,
        outcomes: Option<&v1::ExecutionOutcomes>,
        told: &mut SkippedByIndex,
    ) -> Result<(), (OperationIndex, Status)> {
        let service = self.service;
        let Some(outcomes) = outcomes.filter(|outcomes| outcomes.may_park || outcomes.may_skip) else {
            return Ok(());
        };
        let is_in_doubt = |index: &u64| outcomes.may_park || outcomes.is_skipped(*index).is_none();
        let indexes = ready.indexes().filter(is_in_doubt).map(OperationIndex);
        let awaited: Vec<_> = indexes
            .map(|index| (index, service.results.wait_for(index)))
            // If too many clients wait, the response can say that an operation may have been skipped, but not that it may be parked.
            .filter(|(_, result)| result.is_some() || outcomes.may_park)
            .collect();
        for (index, result) in awaited {
            let outcome = service.await_result(index, result, self.permit.origin).await;
            let outcome = outcome.map_err(|status| (index, status))?;
            service
                .check_not_parked(index, &outcome)
                .map_err(|status| (index, status))?;
            told.insert(index.0, outcome.skipped);
        }
        Ok(())
    }

    /// Waits until the operations of `ready` are executed. Reports meanwhile that they are committed, because the client may cancel at any
    /// time, and its deadline covers the whole stream. Returns their outcomes only if the replicator was done with them before its executed
    /// index reached them.
    async fn wait_until_executed(
        &self,
        ready: &OrderedAppendStreamResults,
        answers: &mut AppendStreamResultReceiver,
        responses: &SubmitResponseSender,
    ) -> Result<Option<SkippedByIndex>, Status> {
        let service = self.service;
        let executed = service.wait_until_done(ready);
        tokio::pin!(executed);
        let mut reported = v1::SubmitStreamResponse::default();
        loop {
            let report_at = Instant::now() + REPORT_INTERVAL;
            let wait_until = self
                .permit
                .origin
                .execution_deadline()
                .map_or(report_at, |until| until.min(report_at));
            if let Ok(executed) = tokio::time::timeout_at(wait_until, &mut executed).await {
                return executed;
            }
            let redaction = service.redaction_for(self.permit.origin);
            if self.permit.origin.execution_deadline() == Some(wait_until) {
                let name = &service.config.replicator_name;
                let replicator = &service.core.published().replicator;
                return Err(rejection::not_executed_in_time(
                    ready.highest,
                    name,
                    replicator,
                    redaction,
                ));
            }
            answers.take_arrived();
            let replicator = &service.core.published().replicator;
            let report = v1::SubmitStreamResponse {
                committed: answers.reorder.committed_from(ready),
                not_executed_because: rejection::execution_blocker(
                    &service.config.replicator_name,
                    replicator,
                    redaction,
                ),
                ..self.response(ready.term)
            };
            if report != reported {
                reported.clone_from(&report);
                send(report, responses).await?;
            }
        }
    }

    /// A response of this leader without operations.
    fn response(&self, term: Term) -> v1::SubmitStreamResponse {
        v1::SubmitStreamResponse {
            term: term.0,
            leader_node: self.service.config.node,
            leader_address: self.service.config.client_address.clone(),
            ..Default::default()
        }
    }
}

async fn send(response: v1::SubmitStreamResponse, responses: &SubmitResponseSender) -> Result<(), Status> {
    let sent = responses.send(Ok(Box::new(response))).await;
    sent.map_err(|_| Status::cancelled("the client has disconnected"))
}
