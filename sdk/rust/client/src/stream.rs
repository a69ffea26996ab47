//! A pipelined stream of operations in a session. It reconnects as necessary.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use raftlog_proto::v1::{SubmitStreamHeader, SubmitStreamRequest, SubmitStreamResponse, WaitFor};
use raftlog_trace::TraceContext;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::{
    cause::Cause,
    client::{Client, ClientCallSpec, FailedCallAttempt, RpcMutationTarget, check_operation},
    connection::operations,
    endpoint::Endpoint,
    error::{Class, Error},
    in_flight::{Answered, InFlightOperations, UnexpectedResponseError},
    retry::{CallAttemptFailure, CallRetryDecision, CallRetryProperties, CallRetryState},
    sequences::SEQUENCES_MAX,
};

/// Maximum size in bytes of the outstanding operations. A single operation may be larger.
const WINDOW_BYTES: usize = 8 << 20;

/// Maximum number of operations that wait for capacity in [`InFlightOperations`].
const INPUT_QUEUE: usize = 256;

/// Maximum number of responses that wait for the caller.
const RESPONSE_QUEUE: usize = 256;

/// Maximum number of messages that wait for the connection.
const MESSAGE_QUEUE: usize = 4;

/// The sending half of a stream. After it is dropped, the stream ends when all operations have a response.
#[derive(Clone, Debug)]
pub struct OperationSender {
    operations: mpsc::Sender<Bytes>,
}

impl OperationSender {
    /// Sends an operation. Waits while too many operations are outstanding.
    ///
    /// Returns false if the stream has failed; the receiver then returns the error. Fails only for an operation of an invalid size,
    /// which does not affect the stream.
    pub async fn send(&self, operation: impl Into<Bytes>) -> Result<bool, Error> {
        let operation = operation.into();
        check_operation(&operation)?;
        Ok(self.operations.send(operation).await.is_ok())
    }
}

/// The receiving half of a stream. Dropping it cancels the stream.
#[derive(Debug)]
pub struct OperationReceiver {
    responses: mpsc::Receiver<Result<Answered, Error>>,
    not_compared: Arc<AtomicU64>,
}

impl OperationReceiver {
    /// Waits for the next responses, in the order of sending. `None` after the sender was dropped and all operations have a response.
    ///
    /// An error applies to all outstanding operations and ends the stream.
    pub async fn next(&mut self) -> Option<Result<Answered, Error>> {
        self.responses.recv().await
    }

    /// The number of operations that the cluster has acknowledged so far to which [`Receipt::not_compared`](crate::Receipt::not_compared)
    /// applies.
    pub fn not_compared(&self) -> u64 {
        self.not_compared.load(Ordering::Relaxed)
    }
}

/// Opens a stream in a session whose next sequence is `first_sequence`.
pub(crate) fn open(
    client: Client,
    client_id: String,
    first_sequence: u64,
) -> (OperationSender, OperationReceiver) {
    let (operations, input) = mpsc::channel(INPUT_QUEUE);
    let (output, responses) = mpsc::channel(RESPONSE_QUEUE);
    let in_flight = InFlightOperations::new(
        first_sequence,
        usize::try_from(SEQUENCES_MAX).unwrap_or(1),
        WINDOW_BYTES,
    );
    let attempts = CallRetryState::new(
        client.options().backoff,
        client.endpoints().len(),
        CallRetryProperties::APPEND_IN_SESSION,
    );
    let not_compared = Arc::default();
    let driver = SubmitStreamDriver {
        client,
        client_id,
        input,
        input_open: true,
        output,
        not_compared: Arc::clone(&not_compared),
        in_flight,
        attempts,
        last_progress: Instant::now(),
    };
    tokio::spawn(raftlog_trace::scope(TraceContext::current(), driver.run()));
    (
        OperationSender { operations },
        OperationReceiver {
            responses,
            not_compared,
        },
    )
}

/// Transfers operations from the caller to a node, and responses back to the caller.
struct SubmitStreamDriver {
    client: Client,
    client_id: String,
    input: mpsc::Receiver<Bytes>,
    input_open: bool,
    output: mpsc::Sender<Result<Answered, Error>>,
    not_compared: Arc<AtomicU64>,
    in_flight: InFlightOperations,
    attempts: CallRetryState,
    /// Time of the last response, or when there was last nothing to wait for.
    last_progress: Instant,
}

/// The reason why a connection ended.
enum SubmitStreamDisconnectReason {
    /// All operations have a response, or the caller dropped the receiver.
    Done,
    /// The outstanding operations have to be sent again.
    Broken(FailedCallAttempt),
}

impl SubmitStreamDriver {
    async fn run(mut self) {
        loop {
            if self.in_flight.is_empty() && !self.wait_for_input().await {
                return;
            }
            let target = self.client.target();
            let SubmitStreamDisconnectReason::Broken(failed) = self.run_connection(&target).await else {
                return;
            };
            self.in_flight.connection_lost();
            self.client.targets().failed(&target);
            if self.in_flight.is_empty() {
                // Nothing has failed: proxies end idle streams, and nodes restart. The next operation opens another stream.
                continue;
            }
            match self
                .attempts
                .failed(failed.failure, self.remaining(), rand::random())
            {
                CallRetryDecision::Retry(delay) => tokio::time::sleep(delay).await,
                CallRetryDecision::Stop(verdict) => {
                    let error = self.call().error_for(verdict, &target, failed);
                    let _ = self.output.send(Err(error)).await;
                    return;
                }
            }
        }
    }

    fn call(&self) -> ClientCallSpec {
        let timeout = self.client.options().timeout;
        ClientCallSpec {
            action: "submit the unanswered operations",
            timeout,
            writes: RpcMutationTarget::Log,
            repeatable: true,
        }
    }

    /// The time until the timeout, which starts again with each progress.
    fn remaining(&self) -> Duration {
        self.client
            .options()
            .timeout
            .saturating_sub(self.last_progress.elapsed())
    }

    /// Waits for an operation while none is in flight. Returns false if the stream has ended.
    async fn wait_for_input(&mut self) -> bool {
        let operation = tokio::select! {
            operation = self.input.recv() => operation,
            () = self.output.closed() => None,
        };
        operation.map(|operation| self.push(operation)).is_some()
    }

    /// Adds an operation to those in flight. The time in which there was nothing to wait for does not count towards the timeout.
    fn push(&mut self, operation: Bytes) {
        if self.in_flight.is_empty() {
            self.progressed();
        }
        self.in_flight.push(operation);
    }

    fn progressed(&mut self) {
        self.last_progress = Instant::now();
        self.attempts.progressed();
    }

    /// Connects, then sends operations and receives responses until the connection ends.
    async fn run_connection(&mut self, target: &Endpoint) -> SubmitStreamDisconnectReason {
        let channel = match self.client.connect(target, self.remaining()).await {
            Ok(channel) => channel,
            Err(failed) => return SubmitStreamDisconnectReason::Broken(failed),
        };
        let identity = channel.identity().clone();
        let failed = |client: &Client, status: &Status| client.attempt_failed_as(&identity, target, status);
        let (messages, queue) = mpsc::channel(MESSAGE_QUEUE);
        let mut messages = Some(messages);
        if let Some(messages) = &messages {
            // Cannot fail, as the queue is empty.
            let _ = messages.try_send(self.first_message());
        }
        let mut client = operations(channel.clone());
        let mut upload = channel.upload(self.in_flight.bytes());
        let opening = client.submit_stream(ReceiverStream::new(queue));
        let mut responses = match tokio::time::timeout(self.remaining(), opening).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return SubmitStreamDisconnectReason::Broken(failed(&self.client, &status)),
            Err(_) => return SubmitStreamDisconnectReason::Broken(FailedCallAttempt::timed_out()),
        };
        loop {
            self.take_waiting();
            // The new size counts before the old one is dropped, as the bytes in transit stay the same.
            drop(std::mem::replace(
                &mut upload,
                channel.upload(self.in_flight.bytes()),
            ));
            if !self.input_open && !self.in_flight.has_unsent() {
                messages = None;
            }
            match self.next_event(messages.as_ref(), &mut responses).await {
                SubmitStreamEvent::Input(Some(operation)) => self.push(operation),
                SubmitStreamEvent::Input(None) => self.input_open = false,
                SubmitStreamEvent::Sent => {}
                SubmitStreamEvent::Closed => messages = None,
                SubmitStreamEvent::Response(Ok(Some(response))) => {
                    match self.on_response(response, target).await {
                        Ok(true) => {}
                        Ok(false) => return SubmitStreamDisconnectReason::Done,
                        Err(error) => {
                            return SubmitStreamDisconnectReason::Broken(protocol_error(error.to_string()));
                        }
                    }
                }
                SubmitStreamEvent::Response(Ok(None)) if self.in_flight.is_empty() && !self.input_open => {
                    return SubmitStreamDisconnectReason::Done;
                }
                SubmitStreamEvent::Response(Ok(None)) => {
                    return SubmitStreamDisconnectReason::Broken(protocol_error(
                        "the node ended the stream early".to_owned(),
                    ));
                }
                SubmitStreamEvent::Response(Err(status)) => {
                    return SubmitStreamDisconnectReason::Broken(failed(&self.client, &status));
                }
                SubmitStreamEvent::ReceiverDropped => return SubmitStreamDisconnectReason::Done,
                SubmitStreamEvent::TimedOut => {
                    return SubmitStreamDisconnectReason::Broken(FailedCallAttempt::timed_out());
                }
            }
        }
    }

    /// Waits for the next event, and sends the next message if there is capacity for it.
    async fn next_event(
        &mut self,
        messages: Option<&mpsc::Sender<SubmitStreamRequest>>,
        responses: &mut Streaming<SubmitStreamResponse>,
    ) -> SubmitStreamEvent {
        let remaining = self.remaining();
        let reserving = async {
            match messages {
                Some(messages) => messages.reserve().await.ok(),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            answer = responses.message() => SubmitStreamEvent::Response(answer),
            permit = reserving, if self.in_flight.has_unsent() => match permit {
                Some(permit) => {
                    permit.send(self.message());
                    SubmitStreamEvent::Sent
                }
                None => SubmitStreamEvent::Closed,
            },
            operation = self.input.recv(), if self.input_open && self.in_flight.has_capacity() => SubmitStreamEvent::Input(operation),
            () = self.output.closed() => SubmitStreamEvent::ReceiverDropped,
            () = tokio::time::sleep(remaining), if !self.in_flight.is_empty() => SubmitStreamEvent::TimedOut,
        }
    }

    /// Takes all waiting operations, so that messages are as large as possible.
    fn take_waiting(&mut self) {
        while self.in_flight.has_capacity() {
            let Ok(operation) = self.input.try_recv() else {
                return;
            };
            self.push(operation);
        }
    }

    fn first_message(&mut self) -> SubmitStreamRequest {
        let header = SubmitStreamHeader {
            client_id: self.client_id.clone(),
            first_sequence: self.in_flight.first_sequence(),
            wait_for: WaitFor::Committed.into(),
        };
        SubmitStreamRequest {
            header: Some(header),
            ..self.message()
        }
    }

    fn message(&mut self) -> SubmitStreamRequest {
        SubmitStreamRequest {
            header: None,
            operations: self.in_flight.next_message(),
            acknowledged_through: self.in_flight.first_sequence().saturating_sub(1),
        }
    }

    /// Passes responses to the caller. Returns false if the receiver was dropped, and an error if the responses do not match.
    async fn on_response(
        &mut self,
        response: SubmitStreamResponse,
        target: &Endpoint,
    ) -> Result<bool, UnexpectedResponseError> {
        self.not_compared
            .fetch_add(response.not_compared.len() as u64, Ordering::Relaxed);
        for run in response.runs {
            let answered = self.in_flight.on_response(run)?;
            self.progressed();
            if self.output.send(Ok(answered)).await.is_err() {
                return Ok(false);
            }
            // The time that the caller takes does not count towards the timeout.
            self.progressed();
        }
        self.client.consider_leader(target, &response.leader_address);
        Ok(true)
    }
}

enum SubmitStreamEvent {
    Input(Option<Bytes>),
    Sent,
    /// The connection accepts no more messages. The next response contains the reason.
    Closed,
    Response(Result<Option<SubmitStreamResponse>, Status>),
    ReceiverDropped,
    TimedOut,
}

fn protocol_error(message: String) -> FailedCallAttempt {
    FailedCallAttempt {
        cause: Cause::Other,
        failure: CallAttemptFailure::Errored(Class::Unknown { repeat: true }),
        reason: String::new(),
        message,
    }
}
