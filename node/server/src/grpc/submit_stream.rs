//! SubmitStream: submits many operations in order, pipelined within a window. After the first operation that is not appended, the
//! stream ends, and no later operation is appended.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use raftlog_proto::{error, reason, v1};
use raftlog_raft::entry::Operation;
use raftlog_raft::ids::{OperationIndex, Term};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::grpc::done_early::Skipped;
use crate::grpc::limits::Reservation;
use crate::grpc::operation;
use crate::grpc::operations::{OperationsService, Route};
use crate::grpc::origin::Origin;
use crate::grpc::refusal;
use crate::grpc::runs::{Ready, Reorder, split_at};
use crate::grpc::sessions::Claim;
use crate::handle::{Command, Handle, StreamResult};
use raftlog_core::{Input, Leader, StreamId};

/// Maximum number of operations of a stream in progress.
const WINDOW_OPERATIONS: usize = 4_096;
/// Maximum bytes of operations in a message.
const MESSAGE_OPERATION_BYTES_MAX: usize = 4 << 20;
/// Maximum number of responses queued for a client.
const QUEUED_RESPONSES_MAX: usize = 16;
/// Time between reports about operations that are committed and not executed.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The ID of the next stream of this process.
static NEXT_STREAM: AtomicU64 = AtomicU64::new(1);

type Responses = mpsc::Sender<Result<v1::SubmitStreamResponse, Status>>;

impl OperationsService {
    /// Serves a stream in its own task.
    pub(crate) fn stream(
        self,
        requests: Streaming<v1::SubmitStreamRequest>,
        origin: Origin,
    ) -> ReceiverStream<Result<v1::SubmitStreamResponse, Status>> {
        let (responses, outgoing) = mpsc::channel(QUEUED_RESPONSES_MAX);
        let trace = raftlog_trace::TraceContext::current();
        tokio::spawn(async move {
            let drain = self.lifecycle.drain.clone();
            let served = tokio::select! {
                served = raftlog_trace::scope(trace, self.serve_stream(requests, &origin, &responses)) => served,
                () = responses.closed() => return,
                () = drain.cancelled() => Err(error::status(
                    Code::Unavailable,
                    reason::STOPPING,
                    "this node is stopping; continue at another node",
                )),
            };
            if let Err(status) = served {
                self.metrics.refused(&status);
                let _ = responses.send(Err(status)).await;
            }
        });
        ReceiverStream::new(outgoing)
    }

    async fn serve_stream(
        &self,
        mut requests: Streaming<v1::SubmitStreamRequest>,
        origin: &Origin,
        responses: &Responses,
    ) -> Result<(), Status> {
        let Some(mut first) = requests.message().await.map_err(undecodable)? else {
            return Ok(());
        };
        let taking = Requests::begin(first.header.clone())?;
        match self.route(origin.is_forwarded)? {
            Route::Leader(leader) => {
                let origin = (origin, taking.header.client_id.as_str());
                self.forward_stream((&leader, origin), first, requests, responses)
                    .await
            }
            Route::ThisNode => {
                let claim = self.claim(&taking.header.client_id, origin)?;
                first.header = None;
                let mut stream = LocalStream::new(self, taking, origin, claim);
                stream.pump(first, requests, responses).await
            }
        }
    }

    async fn forward_stream(
        &self,
        (leader, origin): (&Leader, (&Origin, &str)),
        first: v1::SubmitStreamRequest,
        requests: Streaming<v1::SubmitStreamRequest>,
        responses: &Responses,
    ) -> Result<(), Status> {
        // If the client's stream breaks, the forwarded stream ends as well; operations sent before remain submitted.
        let invalid = Arc::new(OnceLock::new());
        let later = requests.map_while({
            let invalid = Arc::clone(&invalid);
            move |request| {
                let request = match request {
                    Ok(request) => request,
                    Err(status) => {
                        let _ = invalid.set(undecodable(status));
                        return None;
                    }
                };
                // A leader of an earlier version would ignore the header.
                if let Err(status) = without_header(&request) {
                    let _ = invalid.set(status);
                    return None;
                }
                Some(request)
            }
        });
        let outgoing = tokio_stream::once(first).chain(later);
        let (mut client, request) = self.to_leader(outgoing, leader, origin, None)?;
        let mut answers = self
            .forwarder
            .answer(leader, client.submit_stream(request))
            .await?
            .into_inner();
        while let Some(response) = self.forwarder.answer(leader, answers.message()).await? {
            if responses.send(Ok(response)).await.is_err() {
                return Ok(());
            }
        }
        invalid.get().cloned().map_or(Ok(()), Err)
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
        Some(_) => Err(refusal::invalid(
            "a later message of the stream has a header: send it in the first message only, or open another stream",
        )),
    }
}

/// Tells the core that the stream is closed, however it ends.
struct OpenStream {
    core: Handle,
    stream: StreamId,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let (core, stream) = (self.core.clone(), self.stream);
        tokio::spawn(async move { core.input(Input::StreamClosed(stream)).await });
    }
}

/// Reads the operations of a stream from its requests.
#[derive(Debug)]
pub(crate) struct Requests {
    header: v1::SubmitStreamHeader,
    client_id: Arc<str>,
    wait_for: v1::WaitFor,
    /// Number of operations read so far.
    taken: u64,
}

impl Requests {
    /// Starts with the header of the stream's first message.
    pub(crate) fn begin(header: Option<v1::SubmitStreamHeader>) -> Result<Self, Status> {
        let header = header.ok_or_else(|| {
            operation::invalid("the first message of a stream must carry the header".into())
        })?;
        let wait_for = v1::WaitFor::try_from(header.wait_for)
            .map_err(|_| operation::invalid(format!("wait_for {} is unknown", header.wait_for)))?;
        Ok(Self {
            client_id: header.client_id.as_str().into(),
            header,
            wait_for,
            taken: 0,
        })
    }

    /// Calls `each` for the operations of a message with their positions in the stream, up to the first invalid operation. The header of
    /// the first message must have been removed.
    pub(crate) fn take(
        &mut self,
        request: v1::SubmitStreamRequest,
        mut each: impl FnMut(u64, Operation),
    ) -> Result<(), Status> {
        without_header(&request)?;
        let bytes: usize = request.operations.iter().map(bytes::Bytes::len).sum();
        if bytes > MESSAGE_OPERATION_BYTES_MAX {
            let why = format!(
                "the message has {bytes} bytes of operations; the maximum is {MESSAGE_OPERATION_BYTES_MAX}"
            );
            return Err(operation::invalid(why));
        }
        for data in request.operations {
            let (client_id, first) = (&self.client_id, self.header.first_sequence);
            let sequence = first.checked_add(self.taken).ok_or_else(|| {
                operation::invalid("the sequences of the stream exceed 64 bits; open a new session".into())
            })?;
            let operation = operation::checked(data, client_id, sequence, request.acknowledged_through)?;
            each(self.taken, operation);
            self.taken += 1;
        }
        Ok(())
    }
}

/// A stream that this node processes as leader.
struct LocalStream<'a> {
    service: &'a OperationsService,
    open: OpenStream,
    requests: Requests,
    origin: &'a Origin,
    claim: Claim,
    /// Reservations for the operations in progress, in the stream's order.
    room: VecDeque<Reservation>,
    reorder: Reorder,
}

impl<'a> LocalStream<'a> {
    fn new(service: &'a OperationsService, requests: Requests, origin: &'a Origin, claim: Claim) -> Self {
        Self {
            service,
            open: OpenStream {
                core: service.core.clone(),
                stream: NEXT_STREAM.fetch_add(1, Ordering::Relaxed),
            },
            requests,
            origin,
            claim,
            room: VecDeque::new(),
            reorder: Reorder::default(),
        }
    }

    async fn pump(
        &mut self,
        first: v1::SubmitStreamRequest,
        mut requests: Streaming<v1::SubmitStreamRequest>,
        responses: &Responses,
    ) -> Result<(), Status> {
        let (answers, mut answered) = mpsc::channel(WINDOW_OPERATIONS);
        // Operations that do not fit into the window yet.
        let mut waiting = VecDeque::new();
        let mut refused = self.check(first, &mut waiting).err();
        let mut open = refused.is_none();
        loop {
            self.submit(&mut waiting, &answers).await;
            if self.room.is_empty() && waiting.is_empty() && !open {
                return refused.map_or(Ok(()), Err);
            }
            tokio::select! {
                request = requests.message(), if open && waiting.is_empty() => match request {
                    Ok(Some(request)) => {
                        // Operations before an invalid operation are still answered.
                        refused = self.check(request, &mut waiting).err();
                        open = refused.is_none();
                    }
                    Ok(None) => open = false,
                    // So are those before a message that cannot be read.
                    Err(status) => {
                        refused = Some(undecodable(status));
                        open = false;
                    }
                },
                Some(answer) = answered.recv() => {
                    self.reorder.take(answer);
                    while let Ok(answer) = answered.try_recv() {
                        self.reorder.take(answer);
                    }
                    let ready = self.reorder.take_ready();
                    self.respond(ready, &mut answered, responses).await?;
                }
            }
        }
    }

    fn check(
        &mut self,
        request: v1::SubmitStreamRequest,
        waiting: &mut VecDeque<(u64, Operation)>,
    ) -> Result<(), Status> {
        let queue = |position, operation| waiting.push_back((position, self.claim.mark(operation)));
        self.requests.take(request, queue)
    }

    /// Passes the operations that fit into the window to the core.
    async fn submit(
        &mut self,
        waiting: &mut VecDeque<(u64, Operation)>,
        answers: &mpsc::Sender<StreamResult>,
    ) {
        let mut batch = Vec::new();
        while self.room.len() < WINDOW_OPERATIONS
            && let Some((position, operation)) = waiting.pop_front()
        {
            let room = match self.service.limits.try_reserve(operation.data.len()) {
                Some(room) => room,
                // Without operations in progress the stream waits for room; otherwise its own answers make room.
                None if self.room.is_empty() => match self.service.limits.reserve(operation.data.len()).await
                {
                    Some(room) => room,
                    None => return,
                },
                None => {
                    waiting.push_front((position, operation));
                    break;
                }
            };
            self.room.push_back(room);
            batch.push((position, operation));
        }
        if !batch.is_empty() {
            let answers = answers.clone();
            let command = Command::SubmitStream {
                stream: Some(self.open.stream),
                operations: batch,
                submitter: self.origin.submitter.clone(),
                answers,
            };
            self.service.core.command(command).await;
        }
    }

    async fn respond(
        &mut self,
        mut ready: Ready,
        answered: &mut mpsc::Receiver<StreamResult>,
        responses: &Responses,
    ) -> Result<(), Status> {
        if !ready.runs.is_empty() {
            let count: u64 = ready.runs.iter().map(|run| run.count).sum();
            for _ in 0..count {
                self.room.pop_front();
            }
            let (mut response, mut parked) = (self.response(ready.term), None);
            if self.requests.wait_for == v1::WaitFor::Executed {
                let early = self.executed(&ready, answered, responses).await?;
                if let Some((index, status)) = self.first_parked(&ready).await {
                    // The operations before it are answered, and the others are only committed.
                    let committed = self.reorder.committed_from(&ready);
                    response.committed = split_at(&committed, index).1;
                    status.message().clone_into(&mut response.not_executed_because);
                    ready.runs = split_at(&ready.runs, index).0;
                    ready.not_compared.retain(|other| *other < index.0);
                    parked = Some(status);
                }
                let outcomes = self.service.results.outcomes();
                let is_skipped = |index| match &early {
                    Some(skipped) => *skipped.get(&index)?,
                    None => outcomes.as_ref()?.is_skipped(index),
                };
                response.has_outcomes = true;
                response.skipped = ready.runs_where(|index| is_skipped(index) == Some(true));
                response.maybe_skipped = ready.runs_where(|index| is_skipped(index).is_none());
            }
            response.runs = ready.runs;
            response.not_compared = ready.not_compared;
            send(response, responses).await?;
            parked.map_or(Ok(()), Err)?;
        }
        ready
            .failed
            .map_or(Ok(()), |refused| Err(self.service.refused(refused, self.origin)))
    }

    /// The first of the operations that is or may have been parked, and the error for it. The replicator is done with all of them.
    async fn first_parked(&self, ready: &Ready) -> Option<(OperationIndex, Status)> {
        let service = self.service;
        if !service.results.may_park() {
            return None;
        }
        let indexes = ready.indexes().map(OperationIndex);
        let awaited: Vec<_> = indexes
            .map(|index| (index, service.results.wait_for(index)))
            .collect();
        for (index, result) in awaited {
            let outcome = service.awaited(index, result, self.origin.execute_until).await;
            if let Err(status) = outcome.and_then(|outcome| service.check_not_parked(index, &outcome)) {
                return Some((index, status));
            }
        }
        None
    }

    /// Waits until the operations of `ready` are executed. Reports meanwhile that they are committed, because the client may give up at
    /// any time, and its deadline covers the whole stream.
    async fn executed(
        &mut self,
        ready: &Ready,
        answered: &mut mpsc::Receiver<StreamResult>,
        responses: &Responses,
    ) -> Result<Option<Skipped>, Status> {
        let service = self.service;
        let executed = service.done(ready);
        tokio::pin!(executed);
        let mut reported = v1::SubmitStreamResponse::default();
        loop {
            let report_at = Instant::now() + REPORT_INTERVAL;
            let wait_until = self
                .origin
                .execute_until
                .map_or(report_at, |until| until.min(report_at));
            if let Ok(executed) = tokio::time::timeout_at(wait_until, &mut executed).await {
                return executed;
            }
            if self.origin.execute_until == Some(wait_until) {
                let (name, replicator) = (
                    &service.config.replicator_name,
                    &service.core.published().replicator,
                );
                return Err(refusal::not_executed_in_time(ready.highest, name, replicator));
            }
            while let Ok(answer) = answered.try_recv() {
                self.reorder.take(answer);
            }
            let replicator = &service.core.published().replicator;
            let report = v1::SubmitStreamResponse {
                committed: self.reorder.committed_from(ready),
                not_executed_because: refusal::execution_obstacle(
                    &service.config.replicator_name,
                    replicator,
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

async fn send(response: v1::SubmitStreamResponse, responses: &Responses) -> Result<(), Status> {
    let sent = responses.send(Ok(response)).await;
    sent.map_err(|_| Status::cancelled("the client has disconnected"))
}
