//! The thread that calls the methods of a state machine.

use std::thread;

use bytes::Bytes;
use raftlog_proto::v1;
use tokio::sync::{mpsc, oneshot};
use tracing::error;

use crate::restore::SnapshotPieceReader;
use crate::{Batch, Failed, Position, QueryError, Snapshot, StateMachine};

/// Calls that wait for the thread; each connection has a few at most.
const CALLS_MAX: usize = 64;
/// A response with outputs ends at this number, or once it has this size.
const OUTPUTS_MAX: u64 = 1_024;
const OUTPUTS_BYTES: usize = 1 << 20;

/// A call of a method of the state machine.
pub(crate) enum StateMachineCall {
    /// An Apply stream begins: batches of earlier streams are rejected from now on.
    Begin(oneshot::Sender<Result<ApplyStreamInitialState, Failed>>),
    Apply {
        stream: u64,
        batch: Batch,
        response: oneshot::Sender<ApplyBatchOutcome>,
    },
    Query(Bytes, oneshot::Sender<(Position, Result<Vec<u8>, QueryError>)>),
    Snapshot(oneshot::Sender<Result<(Position, Snapshot), Failed>>),
    /// The outputs after this number.
    Outputs(u64, oneshot::Sender<Result<Vec<v1::StateMachineOutput>, Failed>>),
    Restore {
        position: Position,
        pieces: SnapshotPieceReader,
        response: oneshot::Sender<Result<(), Failed>>,
    },
}

/// A new Apply stream.
pub(crate) struct ApplyStreamInitialState {
    /// Identifies the stream in [`StateMachineCall::Apply`].
    pub(crate) stream: u64,
    pub(crate) position: Position,
    pub(crate) results_may_differ: bool,
    pub(crate) wake_at_micros: Option<u64>,
    /// Absent if the state machine does not know outputs.
    pub(crate) last_output: Option<u64>,
    pub(crate) differing_output_index: Option<u64>,
    pub(crate) dropped_fields: Vec<String>,
}

/// The outcome of a batch.
#[derive(Default)]
pub(crate) struct ApplyBatchOutcome {
    /// The last operation that was applied; absent if none was.
    pub(crate) last: Option<u64>,
    /// A result for each applied operation, or no results.
    pub(crate) results: Vec<Vec<u8>>,
    /// The earliest deadline after `last`.
    pub(crate) wake_at_micros: Option<u64>,
    /// The newest output after `last`.
    pub(crate) last_output: Option<u64>,
    pub(crate) differing_output_index: Option<u64>,
    /// Why the rest of the batch was not applied.
    pub(crate) failed: Option<Failed>,
}

impl ApplyBatchOutcome {
    fn failed(failed: Failed) -> Self {
        let failed = Some(failed);
        Self {
            failed,
            ..Self::default()
        }
    }
}

/// Sends calls to the thread, which ends when all clones of this are dropped.
#[derive(Clone)]
pub(crate) struct StateMachineHandle(mpsc::Sender<StateMachineCall>);

/// The thread has ended.
pub(crate) struct StateMachineStopped;

impl StateMachineHandle {
    /// Starts the thread.
    ///
    /// # Errors
    /// The state machine does not know its position, or the thread cannot be started.
    pub(crate) fn start(mut machine: impl StateMachine) -> Result<Self, Failed> {
        let position = machine.position()?;
        let (calls, queue) = mpsc::channel(CALLS_MAX);
        let worker = StateMachineThread {
            machine,
            position,
            stream: 0,
        };
        let thread = thread::Builder::new().name("state-machine".into());
        thread.spawn(move || {
            let _exit = ExitOnPanic;
            worker.run(queue);
        })?;
        Ok(Self(calls))
    }

    /// Sends a call, and waits for its response.
    pub(crate) async fn call<T>(
        &self,
        call: impl FnOnce(oneshot::Sender<T>) -> StateMachineCall,
    ) -> Result<T, StateMachineStopped> {
        let (answer, response) = oneshot::channel();
        self.0.send(call(answer)).await.map_err(|_| StateMachineStopped)?;
        response.await.map_err(|_| StateMachineStopped)
    }
}

/// Ends the process if the state machine panics: it may have applied half of a batch, and only a restart
/// shows which state is stored.
struct ExitOnPanic;

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            // The panic hook has printed the reason already.
            std::process::exit(101);
        }
    }
}

struct StateMachineThread<M> {
    machine: M,
    position: Position,
    stream: u64,
}

impl<M: StateMachine> StateMachineThread<M> {
    fn run(mut self, mut calls: mpsc::Receiver<StateMachineCall>) {
        // Errors of sending a response are ignored: they mean that the caller has disconnected.
        while let Some(call) = calls.blocking_recv() {
            match call {
                StateMachineCall::Begin(answer) => drop(answer.send(self.begin())),
                StateMachineCall::Apply {
                    stream,
                    batch,
                    response: answer,
                } => drop(answer.send(self.apply(stream, batch))),
                StateMachineCall::Query(query, answer) => {
                    let result = self.machine.query(&query);
                    drop(answer.send((self.position, result)));
                }
                StateMachineCall::Outputs(after, answer) => drop(answer.send(self.outputs(after))),
                StateMachineCall::Snapshot(answer) => {
                    let position = self.position;
                    let snapshot = self.machine.snapshot();
                    drop(answer.send(snapshot.map(|snapshot| (position, snapshot))));
                }
                StateMachineCall::Restore {
                    position,
                    pieces,
                    response: answer,
                } => drop(answer.send(self.restore(position, pieces))),
            }
        }
    }

    fn begin(&mut self) -> Result<ApplyStreamInitialState, Failed> {
        self.position = self.machine.position()?;
        self.stream += 1;
        Ok(ApplyStreamInitialState {
            stream: self.stream,
            position: self.position,
            results_may_differ: self.machine.results_may_differ(),
            wake_at_micros: self.machine.wake_at_micros(),
            last_output: self.machine.last_output(),
            differing_output_index: self.machine.differing_output_index(),
            dropped_fields: self.machine.dropped_fields(),
        })
    }

    fn apply(&mut self, stream: u64, batch: Batch) -> ApplyBatchOutcome {
        if stream != self.stream {
            return ApplyBatchOutcome::failed(Failed::new(
                "a newer Apply stream or a restore has replaced this stream",
            ));
        }
        if batch.operations().is_empty() {
            return ApplyBatchOutcome::default();
        }
        match self.machine.apply(&batch) {
            Ok(mut results) => {
                self.position = batch.position();
                let count = batch.operations().len();
                if !results.is_empty() && results.len() != count {
                    error!(
                        "the state machine answers {} results to {count} operations: none is kept",
                        results.len()
                    );
                    results.clear();
                }
                ApplyBatchOutcome {
                    last: Some(self.position.applied_index),
                    results,
                    wake_at_micros: self.machine.wake_at_micros(),
                    last_output: self.machine.last_output(),
                    differing_output_index: self.machine.differing_output_index(),
                    failed: None,
                }
            }
            Err(failed) => self.apply_before(stream, batch, failed),
        }
    }

    /// Applies the operations before the failed operation, so that they are not delayed by it.
    fn apply_before(&mut self, stream: u64, mut batch: Batch, failed: Failed) -> ApplyBatchOutcome {
        let first = self.position.applied_index.saturating_add(1);
        let index = failed.operation().filter(|index| *index > first);
        let Some(index) = index.filter(|index| *index <= batch.position().applied_index) else {
            return ApplyBatchOutcome::failed(failed);
        };
        batch.truncate_from(index);
        let before = self.apply(stream, batch);
        ApplyBatchOutcome {
            failed: before.failed.or(Some(failed)),
            ..before
        }
    }

    fn outputs(&mut self, after: u64) -> Result<Vec<v1::StateMachineOutput>, Failed> {
        let mut outputs = Vec::new();
        let mut bytes = 0;
        for number in (1..=OUTPUTS_MAX).map_while(|count| after.checked_add(count)) {
            let Some(output) = self.machine.queued_output(number)? else {
                break;
            };
            bytes += output.bytes();
            let cause = self.machine.output_cause(number)?;
            outputs.push(output.into_message(cause.unwrap_or_default()));
            if bytes >= OUTPUTS_BYTES {
                break;
            }
        }
        Ok(outputs)
    }

    fn restore(&mut self, position: Position, mut pieces: SnapshotPieceReader) -> Result<(), Failed> {
        // Batches that are still on their way belong to the state before the restore.
        self.stream += 1;
        let restored = self.machine.restore(position, &mut pieces);
        self.position = self.machine.position()?;
        restored?;
        pieces.read_to_end_of_snapshot()?;
        if self.position != position {
            return Err(Failed::new(format!(
                "after the restore of a snapshot of operation {1}, the state machine reports operation {0}",
                self.position.applied_index, position.applied_index
            )));
        }
        Ok(())
    }
}
