//! The Apply stream, which carries operations to the state machine and their results back.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use raftlog_model::ids::{ClusterId, NodeNumber, OperationIndex};
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_proto::v1::state_machine_client::StateMachineClient;
use raftlog_proto::v1::{
    AppliedOperation, ApplyFailed, ApplyHello, ApplyOperations, ApplyPosition, ApplyRequest, ApplyResponse,
    ApplyResults, ExecutorFailure, ExecutorFailureKind, StateMachineQueryRequest, apply_request,
    apply_response,
};
use raftlog_replicate_log::{
    ExecutorQueryRejection, LogOperation, QueryRejectionKind, StateMachineOutputBatch,
};
use raftlog_time::UnixMicros;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tracing::warn;

use super::copy::{SnapshotCaptureEvent, SnapshotCaptureState};
use super::{
    CONNECT_MAX, StateMachineExecutor, StateMachineFailure, StateMachineTaskEvent, StateMachineTaskMode,
    StateMachineTaskRequest, StateMachineWork, connect, first_line, outputs, reject_query,
};
use crate::effect::ExecutorEvent;
use crate::runtime::query::{PendingExecutorQuery, rejection};
use crate::runtime::result_hashes::StateMachineHandshakeInfo;
use crate::runtime::run_tracker::RevocableExecutionBatch;

/// The highest version of the service `StateMachineExecutor`.
const PROTOCOL_VERSION: u32 = outputs::VERSION;
/// The first version with timers.
const TIMERS_VERSION: u32 = 2;
/// Weight of the operations in one message, which exceeds the size of their encoding; a longer operation is sent alone.
const MESSAGE_BYTES: usize = 1 << 20;
/// Besides the runs, this much work may wait: one copy, and one fetch of outputs.
const OTHER_WORK_MAX: usize = 2;
/// Messages that wait for flow control.
const MESSAGES_MAX: usize = 2;
/// Timeout for a query.
const QUERY_MAX: Duration = Duration::from_secs(30);

struct ApplyStream {
    client: StateMachineClient<Channel>,
    requests: mpsc::Sender<ApplyRequest>,
    responses: Streaming<ApplyResponse>,
    work: mpsc::Receiver<StateMachineWork>,
    /// The version that the state machine has chosen.
    version: u32,
    /// Messages to be sent.
    queue: VecDeque<ApplyRequest>,
    /// The last operation that was sent or is in `queue`.
    queued: OperationIndex,
    applied: OperationIndex,
    copying: SnapshotCaptureState,
    /// The call of `StateMachineOutputBatch`, which ends with the stream.
    fetching: JoinSet<Result<StateMachineOutputBatch, String>>,
    /// Why the state machine must not get the operation after `queued`. The stream ends once the earlier operations are applied.
    withheld: Option<StateMachineFailure>,
    /// A result that differs from an earlier result of the same operation is worth a log line.
    warns_of_change: bool,
    results_may_differ: bool,
}

enum ApplyStreamEvent {
    Response(Result<Option<ApplyResponse>, Status>),
    Work(StateMachineWork),
    Copied(SnapshotCaptureEvent),
    Fetched(Result<StateMachineOutputBatch, String>),
    Request(Option<StateMachineTaskRequest>),
    Query(PendingExecutorQuery),
}

impl StateMachineExecutor {
    /// Connects, learns the position of the state, and has operations applied until the task changes its
    /// mode.
    pub(super) async fn apply(&mut self) -> StateMachineTaskMode {
        let opening = async {
            let cluster = self.cluster.wait_for(Option::is_some).await;
            // Fails where the driver has ended.
            let cluster = cluster.ok().and_then(|cluster| *cluster)?;
            Some((cluster, open(&self.url, self.node, cluster).await))
        };
        let opened = tokio::select! {
            opened = opening => opened,
            next = next_mode(&mut self.requests) => return next,
            () = reject_all(&mut self.queries) => return StateMachineTaskMode::Stop,
        };
        let (cluster, opened) = match opened {
            Some((cluster, Ok(opened))) => (cluster, opened),
            Some((_, Err(failure))) => return StateMachineTaskMode::Wait(failure),
            None => return StateMachineTaskMode::Stop,
        };
        let position = opened.position;
        self.hashes.attach(StateMachineHandshakeInfo {
            cluster,
            applied: OperationIndex(position.applied_index),
            is_foreign: position.applied_index > self.last_sent.0,
            may_differ: position.results_may_differ,
        });
        self.report_changed_result();
        self.report_flaws(&position);
        let (work, queue) = mpsc::channel(self.runs_max.saturating_add(OTHER_WORK_MAX));
        let attached = StateMachineTaskEvent::Attached {
            serves: cluster,
            applied: OperationIndex(position.applied_index),
            cluster: ClusterId::new(position.cluster_id),
            wake_at: deadline(position.protocol_version, position.wake_at_micros),
            last_output: outputs::last(position.protocol_version, position.last_output),
            work,
        };
        if let Err(stop) = self.report(attached).await {
            return stop;
        }
        self.status.send_modify(|status| status.connected = true);
        if position.applied_index == 0 || position.cluster_id == cluster.get() {
            self.clear_connection_failure(OperationIndex(position.applied_index));
        }
        let mut stream = ApplyStream {
            client: opened.client,
            requests: opened.requests,
            responses: opened.responses,
            work: queue,
            version: position.protocol_version,
            queue: VecDeque::new(),
            queued: OperationIndex(position.applied_index),
            applied: OperationIndex(position.applied_index),
            copying: SnapshotCaptureState::default(),
            fetching: JoinSet::new(),
            withheld: None,
            warns_of_change: !position.results_may_differ,
            results_may_differ: position.results_may_differ,
        };
        let next = loop {
            match self.handle_event(&mut stream).await {
                Ok(()) => {}
                Err(next) => break next,
            }
        };
        self.status.send_modify(|status| status.connected = false);
        match self
            .report(StateMachineTaskEvent::Event(ExecutorEvent::ExecutorDetached))
            .await
        {
            Ok(()) => next,
            Err(stop) => stop,
        }
    }

    /// Handles a single event; the error is the next mode of the task.
    async fn handle_event(&mut self, stream: &mut ApplyStream) -> Result<(), StateMachineTaskMode> {
        if stream.queued == stream.applied
            && let Some(failure) = stream.withheld.take()
        {
            return Err(StateMachineTaskMode::Wait(failure));
        }
        let may_send = stream.copying.allows_operations() && stream.withheld.is_none();
        if stream.queue.is_empty() && stream.queued == stream.applied {
            let client = &stream.client;
            stream.copying.begin(client, stream.applied, &self.directory);
        }
        let ApplyStream {
            requests,
            responses,
            work,
            queue,
            copying,
            fetching,
            ..
        } = stream;
        let event = tokio::select! {
            response = responses.message() => ApplyStreamEvent::Response(response),
            permit = requests.reserve(), if !queue.is_empty() => {
                // Fails where the stream has ended, which the responses report.
                if let (Ok(permit), Some(request)) = (permit, queue.pop_front()) {
                    permit.send(request);
                }
                return Ok(());
            }
            Some(work) = work.recv(), if queue.is_empty() && may_send => ApplyStreamEvent::Work(work),
            copied = copying.progress() => ApplyStreamEvent::Copied(copied),
            Some(fetched) = fetching.join_next() => {
                ApplyStreamEvent::Fetched(fetched.unwrap_or_else(|error| Err(error.to_string())))
            }
            request = self.requests.recv() => ApplyStreamEvent::Request(request),
            Some(query) = self.queries.recv() => ApplyStreamEvent::Query(query),
        };
        match event {
            ApplyStreamEvent::Response(response) => {
                let response = response
                    .map_err(|status| StateMachineTaskMode::Wait(StateMachineFailure::status(&status)))?;
                let response = response.ok_or_else(|| {
                    StateMachineTaskMode::Wait(StateMachineFailure::new("it ended the stream"))
                })?;
                self.handle_response(stream, response).await
            }
            ApplyStreamEvent::Work(StateMachineWork::Copy) => {
                stream.copying = SnapshotCaptureState::Requested;
                Ok(())
            }
            ApplyStreamEvent::Work(StateMachineWork::Apply(run)) => {
                stream.enqueue(run);
                self.last_sent = self.last_sent.max(stream.queued);
                Ok(())
            }
            ApplyStreamEvent::Work(StateMachineWork::Outputs(after)) => {
                stream
                    .fetching
                    .spawn(outputs::fetch(stream.client.clone(), after));
                Ok(())
            }
            ApplyStreamEvent::Fetched(fetched) => {
                // The failure gets an index, so that the next successful connection does not clear it. Connecting shows nothing about
                // this call.
                let fetched = fetched.map_err(|why| {
                    StateMachineTaskMode::Wait(StateMachineFailure::at(stream.applied, why))
                })?;
                self.report(StateMachineTaskEvent::Event(ExecutorEvent::Outputs(fetched)))
                    .await
            }
            ApplyStreamEvent::Copied(copied) => self.handle_copy(copied, stream.applied).await,
            ApplyStreamEvent::Request(request) => match request.ok_or(StateMachineTaskMode::Stop)? {
                StateMachineTaskRequest::Reattach => Err(StateMachineTaskMode::Apply),
                StateMachineTaskRequest::Reject(why) => {
                    Err(StateMachineTaskMode::Wait(StateMachineFailure::new(why)))
                }
                StateMachineTaskRequest::RestoreBegin(restore) => Err(StateMachineTaskMode::Restore(restore)),
                // Belongs to a restore that has ended.
                StateMachineTaskRequest::RestorePiece(_) | StateMachineTaskRequest::RestoreAbort(_) => Ok(()),
            },
            ApplyStreamEvent::Query(query) => {
                tokio::spawn(forward_query(stream.client.clone(), query));
                Ok(())
            }
        }
    }

    async fn handle_response(
        &mut self,
        stream: &mut ApplyStream,
        response: ApplyResponse,
    ) -> Result<(), StateMachineTaskMode> {
        match response.message {
            Some(apply_response::Message::Results(results)) => {
                let applied = OperationIndex(results.applied_index);
                let wake_at = deadline(stream.version, results.wake_at_micros);
                let last_output = outputs::last(stream.version, results.last_output);
                if results.differing_output_index > 0 && !stream.results_may_differ {
                    self.report_differing_output(results.differing_output_index);
                }
                let results = stream.results(results).map_err(|error| {
                    StateMachineTaskMode::Wait(StateMachineFailure::new(error.to_string()))
                })?;
                let changed = self.hashes.put(applied, &results);
                if let Some(index) = changed {
                    self.warn_of_change(stream, index);
                }
                if changed.is_some() || self.has_changed_result {
                    self.report_changed_result();
                }
                self.results.put(results);
                self.report(StateMachineTaskEvent::Executed {
                    through: applied,
                    wake_at,
                    last_output,
                })
                .await?;
                self.clear_failure();
                Ok(())
            }
            Some(apply_response::Message::Failed(ApplyFailed { index, message })) => {
                let message = first_line(&message);
                Err(StateMachineTaskMode::Wait(StateMachineFailure::at(
                    OperationIndex(index),
                    message,
                )))
            }
            Some(apply_response::Message::Position(_)) | None => Err(StateMachineTaskMode::Wait(
                StateMachineFailure::new("it sent its position again, or an unknown message"),
            )),
        }
    }

    /// Puts the first operation whose result has changed into the status.
    fn report_changed_result(&mut self) {
        let index = self.hashes.first_changed().map_or(0, |index| index.0);
        self.has_changed_result = index > 0;
        self.status
            .send_if_modified(|status| std::mem::replace(&mut status.changed_result_index, index) != index);
    }

    /// Logs the first changed result of a stream.
    fn warn_of_change(&self, stream: &mut ApplyStream, index: OperationIndex) {
        if std::mem::take(&mut stream.warns_of_change) {
            warn!(
                index = index.0,
                "Node {}: the state machine at {} applied operation {index} again, with a different result than before: unless it was \
                 upgraded, it is not deterministic; run raftctl verify",
                self.node,
                self.url
            );
        }
    }

    async fn handle_copy(
        &mut self,
        copied: SnapshotCaptureEvent,
        applied: OperationIndex,
    ) -> Result<(), StateMachineTaskMode> {
        match copied {
            SnapshotCaptureEvent::Begun => {
                self.report(StateMachineTaskEvent::Event(ExecutorEvent::CopyBegun))
                    .await
            }
            SnapshotCaptureEvent::Complete(spool) => {
                self.status
                    .send_if_modified(|status| status.snapshot_failure.take().is_some());
                self.report(StateMachineTaskEvent::Copied(Some(spool))).await
            }
            SnapshotCaptureEvent::Failed(why) => {
                warn!(
                    error = why,
                    "Node {}: no snapshot of the state machine at {}: {why}", self.node, self.url
                );
                self.status.send_modify(|status| {
                    let attempts = status
                        .snapshot_failure
                        .as_ref()
                        .map_or(0, |failure| failure.attempts);
                    status.snapshot_failure = Some(ExecutorFailure {
                        index: applied.0,
                        message: why,
                        kind: ExecutorFailureKind::Failed.into(),
                        attempts: attempts.saturating_add(1),
                    });
                });
                Ok(())
            }
            SnapshotCaptureEvent::Abandoned => self.report(StateMachineTaskEvent::Copied(None)).await,
        }
    }
}

impl ApplyStream {
    fn enqueue(&mut self, run: RevocableExecutionBatch) {
        let mut message: Vec<AppliedOperation> = Vec::new();
        let mut bytes = 0;
        for operation in run.operations {
            if let Some(failure) = why_withheld(self.version, &operation) {
                self.withheld = Some(failure);
                break;
            }
            bytes += operation.weight();
            if bytes > MESSAGE_BYTES && !message.is_empty() {
                self.queue.push_back(operations(std::mem::take(&mut message)));
                bytes = operation.weight();
            }
            self.queued = operation.index;
            message.push(applied(operation));
        }
        if !message.is_empty() {
            self.queue.push_back(operations(message));
        }
    }

    /// Results by operation index; the error describes an invalid message.
    fn results(&mut self, results: ApplyResults) -> anyhow::Result<Vec<(OperationIndex, Bytes)>> {
        let ApplyResults {
            applied_index,
            results,
            ..
        } = results;
        let applied_index = OperationIndex(applied_index);
        let before = std::mem::replace(&mut self.applied, applied_index);
        if applied_index <= before || applied_index > self.queued {
            bail!(
                "it says that it has applied operation {applied_index}, after {before}, where {} was the last that it was sent",
                self.queued
            );
        }
        let count = applied_index - before;
        if !results.is_empty() && results.len() as u64 != count {
            bail!(
                "it has applied {count} operations, up to {applied_index}, and answers {} results",
                results.len()
            );
        }
        Ok((before + 1).through(applied_index).zip(results).collect())
    }
}

/// The failure at an operation that a state machine of that version must not get.
fn why_withheld(version: u32, operation: &LogOperation) -> Option<StateMachineFailure> {
    if operation.is_erased {
        let message = "the operation was erased, and a state machine needs every operation: start the replicator with --executor none, \
                       and use a consumer, or run the state machine in a new cluster";
        return Some(StateMachineFailure::at(operation.index, message.to_owned()));
    }
    outputs::is_withheld(version, operation).then(|| outputs::too_old(version, operation.index))
}

/// A deadline as a state machine of that version reports it.
fn deadline(version: u32, wake_at_micros: u64) -> Option<UnixMicros> {
    (version >= TIMERS_VERSION && wake_at_micros > 0).then_some(UnixMicros(wake_at_micros))
}

fn operations(operations: Vec<AppliedOperation>) -> ApplyRequest {
    let message = apply_request::Message::Operations(ApplyOperations { operations });
    ApplyRequest {
        message: Some(message),
    }
}

fn applied(operation: LogOperation) -> AppliedOperation {
    let plain = AppliedOperation {
        index: operation.index.0,
        term: operation.term.0,
        data: operation.data,
        ..AppliedOperation::default()
    };
    let Some(attributes) = operation.attributes else {
        return plain;
    };
    let headers = attributes.envelope.headers();
    AppliedOperation {
        subject: attributes.envelope.subject().to_owned(),
        headers: headers
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        time_micros: attributes.time.0,
        submitter: attributes.submitter.as_str().to_owned(),
        submission_continues: attributes.continues,
        derived_id: attributes.envelope.derived_id().unwrap_or_default().to_owned(),
        tags: attributes.envelope.tags().to_vec(),
        ..plain
    }
}

/// An Apply stream on which the state machine has responded to the hello with its position.
struct ApplyStreamAfterHandshake {
    client: StateMachineClient<Channel>,
    requests: mpsc::Sender<ApplyRequest>,
    responses: Streaming<ApplyResponse>,
    position: ApplyPosition,
}

async fn open(
    url: &str,
    node: NodeNumber,
    cluster: ClusterId,
) -> Result<ApplyStreamAfterHandshake, StateMachineFailure> {
    let mut client = connect(url).await?;
    let (requests, outgoing) = mpsc::channel(MESSAGES_MAX);
    let hello = apply_request::Message::Hello(ApplyHello {
        protocol_version: PROTOCOL_VERSION,
        cluster_id: cluster.get(),
        node,
    });
    let hello = ApplyRequest { message: Some(hello) };
    // Cannot fail: the channel is empty, and its receiver is held here.
    let _ = requests.try_send(hello);
    let greeting = async {
        let mut responses = client.apply(ReceiverStream::new(outgoing)).await?.into_inner();
        let first = responses.message().await?;
        Ok::<_, Status>((responses, first))
    };
    let (responses, first) = match timeout(CONNECT_MAX, greeting).await {
        Ok(Ok(greeted)) => greeted,
        Ok(Err(status)) => return Err(StateMachineFailure::status(&status)),
        Err(_) => {
            return Err(StateMachineFailure::new(format!(
                "no answer to Apply's hello within {CONNECT_MAX:?}"
            )));
        }
    };
    match first.and_then(|first| first.message) {
        Some(apply_response::Message::Position(position)) => {
            check(&position)?;
            Ok(ApplyStreamAfterHandshake {
                client,
                requests,
                responses,
                position,
            })
        }
        Some(apply_response::Message::Failed(ApplyFailed { index, message })) => Err(
            StateMachineFailure::at(OperationIndex(index), first_line(&message)),
        ),
        _ => Err(StateMachineFailure::new(
            "its first answer on Apply is not its position",
        )),
    }
}

fn check(position: &ApplyPosition) -> Result<(), StateMachineFailure> {
    let version = position.protocol_version;
    if !(1..=PROTOCOL_VERSION).contains(&version) {
        return Err(StateMachineFailure::new(format!(
            "it speaks version {version} of the service StateMachine, and this replicator versions 1 to {PROTOCOL_VERSION}"
        )));
    }
    if position.applied_index > 0 && position.cluster_id == 0 {
        return Err(StateMachineFailure::new(format!(
            "it has operations up to {} in its state and does not say of which cluster: it has to store the hello's cluster_id \
             with them",
            position.applied_index
        )));
    }
    Ok(())
}

/// Waits for a request that changes the mode while the state machine is unresponsive, such as a restore.
async fn next_mode(requests: &mut mpsc::Receiver<StateMachineTaskRequest>) -> StateMachineTaskMode {
    loop {
        match requests.recv().await {
            None => return StateMachineTaskMode::Stop,
            Some(StateMachineTaskRequest::RestoreBegin(restore)) => {
                return StateMachineTaskMode::Restore(restore);
            }
            Some(StateMachineTaskRequest::Reattach) => return StateMachineTaskMode::Apply,
            Some(
                StateMachineTaskRequest::Reject(_)
                | StateMachineTaskRequest::RestorePiece(_)
                | StateMachineTaskRequest::RestoreAbort(_),
            ) => {}
        }
    }
}

/// Rejects queries until the channel closes.
async fn reject_all(queries: &mut mpsc::Receiver<PendingExecutorQuery>) {
    while let Some(query) = queries.recv().await {
        reject_query(query);
    }
}

/// Passes a query on. The response reflects all operations that were executed when the query arrived.
async fn forward_query(mut client: StateMachineClient<Channel>, query: PendingExecutorQuery) {
    let executed = query.executed;
    let asking = client.query(StateMachineQueryRequest {
        query: query.text.clone(),
    });
    let result = match timeout(QUERY_MAX, asking).await {
        // The application has restarted since then, and has not caught up.
        Ok(Ok(response)) if response.get_ref().applied_index < executed.index.0 => Err(rejection(
            QueryRejectionKind::Busy,
            format!(
                "the state machine has applied operations up to {} only, and has to reach {} again: try again later",
                response.get_ref().applied_index,
                executed.index
            ),
        )),
        Ok(Ok(response)) => match response.into_inner().result {
            result if result.len() <= RESULT_BYTES_MAX => Ok(result),
            result => Err(rejection(
                QueryRejectionKind::TooLong,
                format!(
                    "the result has {} bytes, but a result may have at most {RESULT_BYTES_MAX}",
                    result.len()
                ),
            )),
        },
        Ok(Err(status)) => Err(rejected(&status)),
        Err(_) => Err(rejection(
            QueryRejectionKind::Busy,
            format!("the state machine did not answer the query within {QUERY_MAX:?}: try again later"),
        )),
    };
    query.respond(result);
}

fn rejected(status: &Status) -> ExecutorQueryRejection {
    let message = first_line(status.message());
    match status.code() {
        Code::InvalidArgument => rejection(QueryRejectionKind::Invalid, message),
        Code::OutOfRange | Code::NotFound => rejection(QueryRejectionKind::OutOfRange, message),
        code => rejection(
            QueryRejectionKind::Busy,
            format!("the state machine could not answer the query: {code}: {message}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::Term;

    use super::*;

    #[test]
    fn a_state_machine_gets_no_stub() {
        let mut operation = LogOperation {
            index: OperationIndex(7),
            term: Term(1),
            running_hash: 0,
            data: "op".into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        };
        assert!(why_withheld(PROTOCOL_VERSION, &operation).is_none());
        operation.erase();
        let failure = why_withheld(PROTOCOL_VERSION, &operation).unwrap();
        assert_eq!(failure.index, operation.index);
        assert!(failure.message.contains("--executor none"));
    }
}
