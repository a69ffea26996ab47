//! An Apply stream. Operations that arrive while a batch is applied form the next batch.

use bytes::Bytes;
use raftlog_proto::v1::{
    ApplyFailed, ApplyHello, ApplyOperations, ApplyPosition, ApplyRequest, ApplyResponse, ApplyResults,
    apply_request, apply_response,
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::failure::{invalid, stopping};
use crate::worker::{ApplyBatchOutcome, ApplyStreamInitialState, StateMachineCall, StateMachineHandle};
use crate::{AppliedOperation, Batch, Position};

/// The lowest version of the service `StateMachine`.
const FIRST_VERSION: u32 = 1;
/// The first version with timers.
const TIMERS_VERSION: u32 = 2;
/// The highest version, which has outputs.
const OUTPUTS_VERSION: u32 = 3;
/// Messages that are received while a batch is applied.
const RECEIVED_MAX: usize = 4;
/// Approximate size of the results in one message.
const RESULTS_BYTES: usize = 1 << 20;
/// Approximate size of a result without its bytes.
const RESULT_FIXED_BYTES: usize = 8;

pub(crate) type ApplyResponseSender = mpsc::Sender<Result<ApplyResponse, Status>>;

/// Serves a stream until either side ends it.
pub(crate) async fn run(
    worker: StateMachineHandle,
    mut requests: Streaming<ApplyRequest>,
    responses: ApplyResponseSender,
) {
    let ended = async {
        let hello = hello(&mut requests).await?;
        let begun = worker
            .call(StateMachineCall::Begin)
            .await
            .map_err(|_| stopping())?;
        let begun = begun.map_err(|failed| failed.status())?;
        // A state machine that does not know outputs would take them for commands.
        let supported = if begun.last_output.is_some() {
            OUTPUTS_VERSION
        } else {
            TIMERS_VERSION
        };
        let version = hello.protocol_version.min(supported);
        send(&responses, position_message(version, &begun)).await?;
        let ApplyStreamInitialState { stream, position, .. } = begun;
        let position = Position {
            cluster_id: hello.cluster_id,
            ..position
        };
        let session = ApplyStreamHandler {
            worker,
            stream,
            version,
            position,
            responses: responses.clone(),
        };
        session.run(receive(requests)).await
    };
    if let Err(status) = ended.await {
        // This fails if the replicator has disconnected.
        let _ = responses.send(Err(status)).await;
    }
}

async fn hello(requests: &mut Streaming<ApplyRequest>) -> Result<ApplyHello, Status> {
    match requests.message().await?.and_then(|request| request.message) {
        Some(apply_request::Message::Hello(hello)) if hello.protocol_version >= FIRST_VERSION => {
            if hello.cluster_id == 0 {
                return Err(invalid("the hello has no cluster_id"));
            }
            Ok(hello)
        }
        Some(apply_request::Message::Hello(hello)) => Err(invalid(format!(
            "the replicator supports version {} of the service StateMachine, but this application needs {FIRST_VERSION}",
            hello.protocol_version
        ))),
        _ => Err(invalid("the first message of Apply must be a hello")),
    }
}

/// A deadline on a stream of that version, where 0 means none.
fn deadline(version: u32, wake_at_micros: Option<u64>) -> u64 {
    wake_at_micros
        .filter(|_| version >= TIMERS_VERSION)
        .map_or(0, |at| at.max(1))
}

/// The number of the newest output on a stream of that version.
fn output_number(version: u32, last_output: Option<u64>) -> u64 {
    last_output.filter(|_| version >= OUTPUTS_VERSION).unwrap_or(0)
}

fn position_message(version: u32, begun: &ApplyStreamInitialState) -> apply_response::Message {
    apply_response::Message::Position(ApplyPosition {
        protocol_version: version,
        applied_index: begun.position.applied_index,
        cluster_id: begun.position.cluster_id,
        results_may_differ: begun.results_may_differ,
        wake_at_micros: deadline(version, begun.wake_at_micros),
        last_output: output_number(version, begun.last_output),
        differing_output_index: begun.differing_output_index.unwrap_or(0),
        dropped_fields: begun.dropped_fields.clone(),
    })
}

/// Receives up to [`RECEIVED_MAX`] messages ahead.
fn receive(mut requests: Streaming<ApplyRequest>) -> mpsc::Receiver<Result<ApplyOperations, Status>> {
    let (sender, received) = mpsc::channel(RECEIVED_MAX);
    tokio::spawn(async move {
        loop {
            let operations = match requests.message().await {
                Ok(Some(ApplyRequest {
                    message: Some(apply_request::Message::Operations(operations)),
                })) => Ok(operations),
                Ok(Some(_)) => Err(invalid("only operations may follow the hello on Apply")),
                // The replicator has disconnected.
                Ok(None) | Err(_) => return,
            };
            let is_end = operations.is_err();
            if sender.send(operations).await.is_err() || is_end {
                return;
            }
        }
    });
    received
}

async fn send(responses: &ApplyResponseSender, message: apply_response::Message) -> Result<(), Status> {
    let response = ApplyResponse {
        message: Some(message),
    };
    let disconnected = |_| Status::cancelled("the replicator has disconnected");
    responses.send(Ok(response)).await.map_err(disconnected)
}

struct ApplyStreamHandler {
    worker: StateMachineHandle,
    stream: u64,
    version: u32,
    /// The position of the state, in the cluster that the hello named.
    position: Position,
    responses: ApplyResponseSender,
}

impl ApplyStreamHandler {
    async fn run(
        mut self,
        mut received: mpsc::Receiver<Result<ApplyOperations, Status>>,
    ) -> Result<(), Status> {
        while let Some(operations) = received.recv().await {
            let mut batch = Batch::empty(self.position);
            push_all(&mut batch, operations?)?;
            while let Ok(more) = received.try_recv() {
                push_all(&mut batch, more?)?;
            }
            let stream = self.stream;
            let applied = self.worker.call(|answer| StateMachineCall::Apply {
                stream,
                batch,
                response: answer,
            });
            let applied = applied.await.map_err(|_| stopping())?;
            if !self.send_results(applied).await? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Sends the results of a batch; returns whether the stream can continue.
    async fn send_results(&mut self, applied: ApplyBatchOutcome) -> Result<bool, Status> {
        let ApplyBatchOutcome {
            last,
            results,
            wake_at_micros,
            last_output,
            differing_output_index,
            failed,
        } = applied;
        let before = self.position.applied_index;
        let last = last.unwrap_or(before);
        for mut message in messages(before, last, results) {
            message.wake_at_micros = deadline(self.version, wake_at_micros);
            message.last_output = output_number(self.version, last_output);
            message.differing_output_index = differing_output_index.unwrap_or(0);
            send(&self.responses, apply_response::Message::Results(message)).await?;
        }
        self.position.applied_index = last;
        let Some(failed) = failed else { return Ok(true) };
        let next = last.saturating_add(1);
        let failed = ApplyFailed {
            index: failed.operation().unwrap_or(next),
            message: failed.to_string(),
        };
        send(&self.responses, apply_response::Message::Failed(failed)).await?;
        Ok(false)
    }
}

fn push_all(batch: &mut Batch, operations: ApplyOperations) -> Result<(), Status> {
    for operation in operations.operations {
        let last = batch.position().applied_index;
        if last.checked_add(1) != Some(operation.index) {
            return Err(invalid(format!(
                "operation {} does not follow operation {last}",
                operation.index
            )));
        }
        batch.push(AppliedOperation::received(operation));
    }
    Ok(())
}

/// The results of the operations after `before` up to `applied_index`, in messages of a bounded size.
fn messages(before: u64, applied_index: u64, results: Vec<Vec<u8>>) -> Vec<ApplyResults> {
    if applied_index <= before {
        return Vec::new();
    }
    if results.is_empty() {
        return vec![ApplyResults {
            applied_index,
            ..ApplyResults::default()
        }];
    }
    let mut messages = Vec::new();
    let mut message = ApplyResults::default();
    let mut bytes = 0;
    for (index, result) in (before + 1..).zip(results) {
        bytes += result.len() + RESULT_FIXED_BYTES;
        if bytes > RESULTS_BYTES && !message.results.is_empty() {
            messages.push(std::mem::take(&mut message));
            bytes = result.len() + RESULT_FIXED_BYTES;
        }
        message.applied_index = index;
        message.results.push(Bytes::from(result));
    }
    messages.push(message);
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_results_have_a_bounded_size() {
        let sizes = |before, applied, results| {
            let messages = messages(before, applied, results);
            let sizes = messages.iter().map(|it| (it.applied_index, it.results.len()));
            sizes.collect::<Vec<_>>()
        };
        assert_eq!(sizes(4, 4, vec![]), []);
        assert_eq!(sizes(4, 9, vec![]), [(9, 0)]);
        assert_eq!(sizes(4, 6, vec![vec![1], vec![2]]), [(6, 2)]);
        let long = vec![0; RESULTS_BYTES / 2];
        assert_eq!(
            sizes(4, 7, vec![long.clone(), long.clone(), long]),
            [(5, 1), (6, 1), (7, 1)]
        );
        assert_eq!(sizes(0, 1, vec![vec![0; 2 * RESULTS_BYTES]]), [(1, 1)]);
    }

    #[test]
    fn a_gap_between_operations_is_refused() {
        let operations = |indexes: &[u64]| ApplyOperations {
            operations: indexes
                .iter()
                .map(|&index| raftlog_proto::v1::AppliedOperation {
                    index,
                    term: 1,
                    data: Bytes::new(),
                    ..Default::default()
                })
                .collect(),
        };
        for (indexes, follows) in [
            (&[5, 6][..], true),
            (&[6], false),
            (&[4], false),
            (&[5, 7], false),
            (&[5, 5], false),
            (&[0], false),
        ] {
            let mut batch = Batch::empty(Position {
                applied_index: 4,
                cluster_id: 1,
            });
            assert_eq!(
                push_all(&mut batch, operations(indexes)).is_ok(),
                follows,
                "{indexes:?}"
            );
        }
    }
}
