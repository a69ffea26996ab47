//! The side of an executor that lives next to the core: it passes requests to the executor's task, and the task's reports to the core.
//!
//! It never waits for the task. Each queue has room for all that the core hands out.

mod outcomes;
mod start;

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, anyhow, bail};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_proto::v1::ExecutorStatus;
use raftlog_replicate_log::QueryRejectionKind;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::delivery::{DeliveryExecutorHandle, DeliveryExecutorRequest};
use super::outcomes::ExecutionOutcomeTracker;
use super::query::{PendingExecutorQuery, rejection};
use super::result_hashes::ApplyResultHashCache;
use super::results::ExecutionResultCache;
use super::run_tracker::{ExecutionPermitTracker, RevocableExecutionBatch};
use super::spans::ExecutionTracingSpans;
use super::state_machine::{
    SnapshotSpoolFile, StateMachineTaskEvent, StateMachineTaskHandle, StateMachineTaskRequest,
    StateMachineWork,
};
use crate::config::ExecutionConfig;
use crate::effect::{ExecutorCommandError, ExecutorEvent, ExecutorRequest};
use crate::parking::{OperationParkingBlockedReason, ParkedOperationCounts, ParkedOperationsCore};
use crate::scheduler::{DeliverySchedulerEvent, ExecutorAdminCommand, ExecutorCommandId};

pub use start::ExecutorSetup;

/// The core that owns [`ExecutionCore`](crate::ExecutionCore) and [`ParkedOperationsCore`].
pub trait ExecutionCoreAccess {
    /// Handles an event of the executor.
    fn report(&mut self, event: ExecutorEvent);
    /// The executed index.
    fn executed(&self) -> OperationIndex;
    /// See [`ExecutionCore::take_counted`](crate::ExecutionCore::take_counted).
    fn take_counted(&mut self) -> Option<Range<OperationIndex>>;
    /// The operations that the executor has passed without executing them.
    fn parking(&self) -> &ParkedOperationsCore;
    /// Absent until the replicator has met a node.
    fn cluster(&self) -> Option<ClusterId>;
}

raftlog_metrics::declare! {
    struct ExecutorMetrics {
        /// Operations executed by this process
        operations_executed: Counter = "raft_replicator_operations_executed",
        /// Queries of the node to the executor
        queries: Counter = "raft_replicator_queries",
        /// Results that the node waits for, of operations that are not executed yet
        results_waiting: Gauge = "raft_replicator_results_waiting",
    }
}

/// The channels to and from the task.
enum ExecutorTaskHandle {
    Log {
        runs: mpsc::Sender<RevocableExecutionBatch>,
        /// The last executed operation whose effects outlive a kill of this process.
        executed: watch::Receiver<OperationIndex>,
    },
    /// The executor `none` gets no operations: the core counts them as executed.
    None,
    /// The executors `http` and `exec`.
    Delivery(DeliveryExecutorHandle),
    Machine(StateMachineTaskHandle),
}

/// A message of the task.
enum ExecutorTaskMessage {
    Event(ExecutorEvent),
    Machine(StateMachineTaskEvent),
}

impl ExecutorTaskHandle {
    /// `None` once the task has ended.
    async fn next(&mut self) -> Option<ExecutorTaskMessage> {
        match self {
            Self::Log { executed, .. } => {
                executed.changed().await.ok()?;
                let through = *executed.borrow_and_update();
                Some(ExecutorTaskMessage::Event(ExecutorEvent::Executed { through }))
            }
            Self::None => None,
            Self::Delivery(calling) => calling.reports.recv().await.map(ExecutorTaskMessage::Event),
            Self::Machine(machine) => machine.from.recv().await.map(ExecutorTaskMessage::Machine),
        }
    }
}

/// A running executor.
pub struct ExecutorRuntime {
    config: ExecutionConfig,
    task: ExecutorTaskHandle,
    run_tracker: ExecutionPermitTracker,
    spans: ExecutionTracingSpans,
    /// A query that does not fit is rejected.
    queries: mpsc::Sender<PendingExecutorQuery>,
    status: watch::Receiver<ExecutorStatus>,
    /// The task has changed `status` since [`ExecutorRuntime::has_new_status`].
    has_status_changed: bool,
    /// Filled before the executed index advances, so that an executed operation has its result.
    results: ExecutionResultCache,
    /// The operations that were done since the last [responses](ExecutorRuntime::responses), perhaps ahead of the executed index.
    done: Vec<OperationIndex>,
    outcomes: ExecutionOutcomeTracker,
    /// Filled by the executor `state-machine` only.
    hashes: ApplyResultHashCache,
    /// The last copy of the state machine's state.
    spool: Option<SnapshotSpoolFile>,
    /// Cancelled when the task has stopped for a shutdown: operations that it has not executed may be taken back.
    ended: Option<CancellationToken>,
    /// The core limits their number.
    commands: BTreeMap<ExecutorCommandId, oneshot::Sender<Result<u64, ExecutorCommandError>>>,
    last_command: u64,
    /// The state of parking at the last call of [`ExecutorRuntime::has_new_status`].
    parking: (ParkedOperationCounts, Option<OperationParkingBlockedReason>),
    /// The revision of the parked set that the outcomes agree with.
    parking_revision: u64,
    metrics: ExecutorMetrics,
}

impl ExecutorRuntime {
    /// Waits for the next message of the task, and passes it to the core. Nothing is lost if the wait is cancelled.
    pub async fn forward_next(&mut self, core: &mut impl ExecutionCoreAccess, is_stopping: bool) {
        let ended = self.ended.as_ref().filter(|_| is_stopping);
        tokio::select! {
            Some(message) = self.task.next() => match message {
                ExecutorTaskMessage::Event(event) => self.take(event, core),
                ExecutorTaskMessage::Machine(message) => self.take_from_machine(message, core),
            },
            () = self.run_tracker.released(), if self.run_tracker.is_revoked() => self.released(core),
            Ok(()) = self.status.changed() => self.has_status_changed = true,
            Some(()) = async { ended?.cancelled().await; Some(()) } => {
                self.ended = None;
                self.take_queued(core);
                core.report(ExecutorEvent::ExecutorDetached);
            }
            else => std::future::pending().await,
        }
    }

    /// Takes the reports that the executors `http` and `exec` have already queued.
    pub fn take_queued(&mut self, core: &mut impl ExecutionCoreAccess) {
        while let ExecutorTaskHandle::Delivery(calling) = &mut self.task
            && let Ok(event) = calling.reports.try_recv()
        {
            self.take(event, core);
        }
    }

    fn take(&mut self, event: ExecutorEvent, core: &mut impl ExecutionCoreAccess) {
        match event {
            ExecutorEvent::Executed { through } => self.advance_executed(through, core),
            ExecutorEvent::Report(report) => self.take_report(report, core),
            ExecutorEvent::ExecutorDetached => {
                self.spans.abandon("the state machine failed or disconnected");
                core.report(event);
            }
            _ => core.report(event),
        }
    }

    /// The task has released the revoked operations. It has reported before which of them it executed.
    fn released(&mut self, core: &mut impl ExecutionCoreAccess) {
        self.take_queued(core);
        if let ExecutorTaskHandle::Log { executed, .. } = &mut self.task {
            let through = *executed.borrow_and_update();
            self.advance_executed(through, core);
        }
        self.outcomes.released();
        self.results.released();
        core.report(ExecutorEvent::Released);
        self.spans
            .abandon("the operation was taken back from the executor");
    }

    fn advance_executed(&mut self, through: OperationIndex, core: &mut impl ExecutionCoreAccess) {
        self.spans.executed(through);
        let before = core.executed();
        core.report(ExecutorEvent::Executed { through });
        self.note_executed(before..core.executed());
    }

    /// The executor has moved the executed index from the start of the range to its end.
    fn note_executed(&mut self, moved: Range<OperationIndex>) {
        self.outcomes.completed(moved.start, moved.end);
        self.metrics.operations_executed.inc_by(moved.end - moved.start);
    }

    fn take_from_machine(&mut self, message: StateMachineTaskEvent, core: &mut impl ExecutionCoreAccess) {
        match message {
            StateMachineTaskEvent::Event(event) => self.take(event, core),
            StateMachineTaskEvent::Executed {
                through,
                wake_at,
                last_output,
            } => {
                report_outputs(last_output, core);
                core.report(ExecutorEvent::Deadline {
                    after: through,
                    wake_at,
                });
                self.advance_executed(through, core);
            }
            // The state machine is about to reconnect, and counts as disconnected until then.
            StateMachineTaskEvent::Attached { serves, .. } if core.cluster() != Some(serves) => {}
            StateMachineTaskEvent::Attached {
                applied,
                cluster,
                wake_at,
                last_output,
                work,
                ..
            } => {
                core.report(ExecutorEvent::Deadline {
                    after: applied,
                    wake_at,
                });
                self.machine().work = Some(work);
                core.report(ExecutorEvent::ExecutorAttached { applied, cluster });
                report_outputs(last_output, core);
            }
            StateMachineTaskEvent::Copied(spool) => {
                let bytes = spool.as_ref().map(|spool| spool.bytes);
                self.spool = spool;
                core.report(ExecutorEvent::Copied { bytes });
            }
        }
    }

    /// Handles a request of the core. An error is fatal.
    pub fn handle_request(
        &mut self,
        order: ExecutorRequest,
        core: &impl ExecutionCoreAccess,
    ) -> anyhow::Result<()> {
        match order {
            ExecutorRequest::Execute(run) => self.execute(run)?,
            ExecutorRequest::Revoke => self.run_tracker.revoke(),
            ExecutorRequest::TakeOver {
                takeover,
                leader_term,
            } => {
                let permit = self
                    .run_tracker
                    .permit()
                    .context("the executor took over before it had released the revoked operations")?;
                self.note_takeover(&takeover, core);
                self.send_to_delivery(DeliveryExecutorRequest::TakeOver {
                    takeover,
                    leader_term,
                    permit,
                });
            }
            ExecutorRequest::MayPark(may_park) => self.schedule(DeliverySchedulerEvent::MayPark(may_park)),
            ExecutorRequest::Loaded(operations) => self.schedule(DeliverySchedulerEvent::Loaded(operations)),
            ExecutorRequest::Command { id, command } => {
                self.schedule(DeliverySchedulerEvent::Command(id, command));
            }
            ExecutorRequest::Decided(decided) => {
                for (index, cause) in decided {
                    self.note_cause(index, cause, core);
                }
            }
            ExecutorRequest::CommandResult(id, result) => {
                if result.is_ok() {
                    self.schedule(DeliverySchedulerEvent::Confirmed(id));
                }
                if let Some(response) = self.commands.remove(&id) {
                    // The caller may have disconnected.
                    let _ = response.send(result);
                }
            }
            ExecutorRequest::CopyState => self.give_to_machine(StateMachineWork::Copy)?,
            ExecutorRequest::FetchOutputs { after } => {
                self.give_to_machine(StateMachineWork::Outputs(after))?;
            }
            ExecutorRequest::Reattach => self.send_to_machine(StateMachineTaskRequest::Reattach)?,
            ExecutorRequest::RefuseExecutor(why) => {
                self.send_to_machine(StateMachineTaskRequest::Reject(why))?;
            }
            ExecutorRequest::RestoreBegin(restore) => {
                self.send_to_machine(StateMachineTaskRequest::RestoreBegin(restore))?;
            }
            ExecutorRequest::RestoreChunk(data) => {
                self.send_to_machine(StateMachineTaskRequest::RestorePiece(data))?;
            }
            ExecutorRequest::RestoreAbort(restore) => {
                self.send_to_machine(StateMachineTaskRequest::RestoreAbort(restore))?;
            }
        }
        Ok(())
    }

    fn execute(&mut self, run: crate::effect::ExecutorOperationBatch) -> anyhow::Result<()> {
        self.spans.begin(&run.operations);
        let run = self
            .run_tracker
            .hand_out(run)
            .context("the executor got operations before it had released the revoked operations")?;
        match &self.task {
            ExecutorTaskHandle::Log { runs, .. }
            | ExecutorTaskHandle::Delivery(DeliveryExecutorHandle { runs, .. }) => runs
                .try_send(run)
                .map_err(|error| anyhow!("the executor takes no operations: {error}")),
            ExecutorTaskHandle::Machine(_) => self.give_to_machine(StateMachineWork::Apply(run)),
            ExecutorTaskHandle::None => unreachable!("the core knows its executor"),
        }
    }

    fn schedule(&self, event: DeliverySchedulerEvent) {
        self.send_to_delivery(DeliveryExecutorRequest::Event(event));
    }

    fn send_to_delivery(&self, message: DeliveryExecutorRequest) {
        if let ExecutorTaskHandle::Delivery(calling) = &self.task {
            // Fails only where the executor has ended.
            let _ = calling.requests.send(message);
        }
    }

    fn machine(&mut self) -> &mut StateMachineTaskHandle {
        let ExecutorTaskHandle::Machine(machine) = &mut self.task else {
            unreachable!("the core knows its executor");
        };
        machine
    }

    fn send_to_machine(&mut self, message: StateMachineTaskRequest) -> anyhow::Result<()> {
        self.machine()
            .to
            .try_send(message)
            .map_err(|error| anyhow!("the state machine's task takes no messages: {error}"))
    }

    fn give_to_machine(&mut self, work: StateMachineWork) -> anyhow::Result<()> {
        let sent = self.machine().work.as_ref().map(|queue| queue.try_send(work));
        // A state machine that has disconnected reports that next.
        if let Some(Err(error @ TrySendError::Full(_))) = sent {
            bail!("the executor takes no operations: {error}");
        }
        Ok(())
    }

    /// Passes the command of an administrator to the core. The response follows once its effect is durable.
    pub fn command(
        &mut self,
        command: ExecutorAdminCommand,
        response: oneshot::Sender<Result<u64, ExecutorCommandError>>,
        core: &mut impl ExecutionCoreAccess,
    ) {
        self.last_command += 1;
        let id = ExecutorCommandId(self.last_command);
        self.commands.insert(id, response);
        core.report(ExecutorEvent::Command(id, command));
    }

    /// Passes a query to the task, or rejects it.
    pub fn query(&self, query: PendingExecutorQuery) {
        self.metrics.queries.inc();
        if let Err(rejected) = self.queries.try_send(query) {
            let busy = "the executor has too many queries: ask again later".to_owned();
            rejected
                .into_inner()
                .respond(Err(rejection(QueryRejectionKind::Busy, busy)));
        }
    }

    /// Takes the last copy of the state machine's state.
    pub fn take_spool(&mut self) -> Option<SnapshotSpoolFile> {
        self.spool.take()
    }

    /// The status as the task reports it, and its changes.
    pub fn task_status(&self) -> watch::Receiver<ExecutorStatus> {
        self.status.clone()
    }

    /// The hashes of a state machine's results.
    pub fn hashes(&self) -> ApplyResultHashCache {
        self.hashes.clone()
    }
}

/// A state machine that emits nothing causes no event.
fn report_outputs(last_output: u64, core: &mut impl ExecutionCoreAccess) {
    if last_output > 0 {
        core.report(ExecutorEvent::Emitted(last_output));
    }
}
