//! The side of an executor that lives next to the core: it passes orders to the executor's task, and the task's reports to the core.
//!
//! It never waits for the task. Each queue has room for all that the core hands out.

mod outcomes;
mod start;

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, anyhow, bail};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use raftlog_proto::v1::ExecutorStatus;
use raftlog_raft::ids::{ClusterId, OperationIndex};
use raftlog_replicate_log::QueryRejectionKind;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::calling::{Calling, ToCalling};
use super::held_runs::{HeldRuns, Run};
use super::outcomes::Outcomes;
use super::query::{Query, refusal};
use super::result_hashes::ResultHashes;
use super::results::Results;
use super::spans::RunSpans;
use super::state_machine::{FromMachine, Machine, Spool, ToMachine, Work};
use crate::config::ExecutionConfig;
use crate::effect::{CommandError, ExecutorEvent, Order};
use crate::parking::{Obstacle, ParkedCounts, Parking};
use crate::scheduler::{Command, CommandId, Event};

pub use start::Setup;

/// The core that owns [`Execution`](crate::Execution) and [`Parking`].
pub trait Core {
    /// Handles an event of the executor.
    fn report(&mut self, event: ExecutorEvent);
    /// The executed index.
    fn executed(&self) -> OperationIndex;
    /// See [`Execution::take_counted`](crate::Execution::take_counted).
    fn take_counted(&mut self) -> Option<Range<OperationIndex>>;
    /// The operations that the executor has passed without executing them.
    fn parking(&self) -> &Parking;
    /// Absent until the replicator has met a node.
    fn cluster(&self) -> Option<ClusterId>;
}

raftlog_metrics::declare! {
    struct Metrics {
        /// Operations executed by this process
        operations_executed: Counter = "raft_replicator_operations_executed",
        /// Queries of the node to the executor
        queries: Counter = "raft_replicator_queries",
        /// Results that the node waits for, of operations that are not executed yet
        results_waiting: Gauge = "raft_replicator_results_waiting",
    }
}

/// The channels to and from the task.
enum Task {
    Log {
        runs: mpsc::Sender<Run>,
        /// The last executed operation whose effects outlive a kill of this process.
        executed: watch::Receiver<OperationIndex>,
    },
    /// The executor `none` gets no operations: the core counts them as executed.
    None,
    /// The executors `http` and `exec`.
    Calling(Calling),
    Machine(Machine),
}

/// A message of the task.
enum FromTask {
    Event(ExecutorEvent),
    Machine(FromMachine),
}

impl Task {
    /// `None` once the task has ended.
    async fn next(&mut self) -> Option<FromTask> {
        match self {
            Self::Log { executed, .. } => {
                executed.changed().await.ok()?;
                let through = *executed.borrow_and_update();
                Some(FromTask::Event(ExecutorEvent::Executed { through }))
            }
            Self::None => None,
            Self::Calling(calling) => calling.reports.recv().await.map(FromTask::Event),
            Self::Machine(machine) => machine.from.recv().await.map(FromTask::Machine),
        }
    }
}

/// A running executor.
pub struct Executor {
    config: ExecutionConfig,
    task: Task,
    held_runs: HeldRuns,
    spans: RunSpans,
    /// A query that does not fit is refused.
    queries: mpsc::Sender<Query>,
    status: watch::Receiver<ExecutorStatus>,
    /// The task has changed `status` since [`Executor::has_new_status`].
    has_status_changed: bool,
    /// Filled before the executed index advances, so that an executed operation has its result.
    results: Results,
    /// The operations that were done since the last [answers](Executor::answers), perhaps ahead of the executed index.
    done: Vec<OperationIndex>,
    outcomes: Outcomes,
    /// Filled by the executor `state-machine` only.
    hashes: ResultHashes,
    /// The last copy of the state machine's state.
    spool: Option<Spool>,
    /// Cancelled when the task has stopped for a shutdown: operations that it has not executed may be taken back.
    ended: Option<CancellationToken>,
    /// The core limits their number.
    commands: BTreeMap<CommandId, oneshot::Sender<Result<u64, CommandError>>>,
    last_command: u64,
    /// The state of parking at the last call of [`Executor::has_new_status`].
    parking: (ParkedCounts, Option<Obstacle>),
    /// The revision of the parked set that the outcomes agree with.
    parking_revision: u64,
    metrics: Metrics,
}

impl Executor {
    /// Waits for the next message of the task, and passes it to the core. Nothing is lost if the wait is cancelled.
    pub async fn follow(&mut self, core: &mut impl Core, is_stopping: bool) {
        let ended = self.ended.as_ref().filter(|_| is_stopping);
        tokio::select! {
            Some(message) = self.task.next() => match message {
                FromTask::Event(event) => self.take(event, core),
                FromTask::Machine(message) => self.take_from_machine(message, core),
            },
            () = self.held_runs.released(), if self.held_runs.is_revoked() => self.released(core),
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
    pub fn take_queued(&mut self, core: &mut impl Core) {
        while let Task::Calling(calling) = &mut self.task
            && let Ok(event) = calling.reports.try_recv()
        {
            self.take(event, core);
        }
    }

    fn take(&mut self, event: ExecutorEvent, core: &mut impl Core) {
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
    fn released(&mut self, core: &mut impl Core) {
        self.take_queued(core);
        if let Task::Log { executed, .. } = &mut self.task {
            let through = *executed.borrow_and_update();
            self.advance_executed(through, core);
        }
        self.outcomes.released();
        self.results.released();
        core.report(ExecutorEvent::Released);
        self.spans
            .abandon("the operation was taken back from the executor");
    }

    fn advance_executed(&mut self, through: OperationIndex, core: &mut impl Core) {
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

    fn take_from_machine(&mut self, message: FromMachine, core: &mut impl Core) {
        match message {
            FromMachine::Event(event) => self.take(event, core),
            FromMachine::Executed {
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
            FromMachine::Attached { serves, .. } if core.cluster() != Some(serves) => {}
            FromMachine::Attached {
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
            FromMachine::Copied(spool) => {
                let bytes = spool.as_ref().map(|spool| spool.bytes);
                self.spool = spool;
                core.report(ExecutorEvent::Copied { bytes });
            }
        }
    }

    /// Carries out an order of the core. An error is fatal.
    pub fn carry_out(&mut self, order: Order, core: &impl Core) -> anyhow::Result<()> {
        match order {
            Order::Execute(run) => self.execute(run)?,
            Order::Revoke => self.held_runs.revoke(),
            Order::TakeOver {
                takeover,
                leader_term,
            } => {
                let permit = self
                    .held_runs
                    .permit()
                    .context("the executor took over before it had released the revoked operations")?;
                self.note_takeover(&takeover, core);
                self.send_to_calling(ToCalling::TakeOver {
                    takeover,
                    leader_term,
                    permit,
                });
            }
            Order::MayPark(may_park) => self.schedule(Event::MayPark(may_park)),
            Order::Loaded(operations) => self.schedule(Event::Loaded(operations)),
            Order::Command { id, command } => self.schedule(Event::Command(id, command)),
            Order::Decided(decided) => {
                for (index, cause) in decided {
                    self.note_cause(index, cause, core);
                }
            }
            Order::Answer(id, result) => {
                if result.is_ok() {
                    self.schedule(Event::Confirmed(id));
                }
                if let Some(answer) = self.commands.remove(&id) {
                    // The caller may have disconnected.
                    let _ = answer.send(result);
                }
            }
            Order::CopyState => self.give_to_machine(Work::Copy)?,
            Order::FetchOutputs { after } => self.give_to_machine(Work::Outputs(after))?,
            Order::Reattach => self.send_to_machine(ToMachine::Reattach)?,
            Order::RefuseExecutor(why) => self.send_to_machine(ToMachine::Refuse(why))?,
            Order::RestoreBegin(restore) => self.send_to_machine(ToMachine::RestoreBegin(restore))?,
            Order::RestoreChunk(data) => self.send_to_machine(ToMachine::RestorePiece(data))?,
            Order::RestoreAbort(restore) => self.send_to_machine(ToMachine::RestoreAbort(restore))?,
        }
        Ok(())
    }

    fn execute(&mut self, run: crate::effect::Run) -> anyhow::Result<()> {
        self.spans.begin(&run.operations);
        let run = self
            .held_runs
            .hand_over(run)
            .context("the executor got operations before it had released the revoked operations")?;
        match &self.task {
            Task::Log { runs, .. } | Task::Calling(Calling { runs, .. }) => runs
                .try_send(run)
                .map_err(|error| anyhow!("the executor takes no operations: {error}")),
            Task::Machine(_) => self.give_to_machine(Work::Apply(run)),
            Task::None => unreachable!("the core knows its executor"),
        }
    }

    fn schedule(&self, event: Event) {
        self.send_to_calling(ToCalling::Event(event));
    }

    fn send_to_calling(&self, message: ToCalling) {
        if let Task::Calling(calling) = &self.task {
            // Fails only where the executor has ended.
            let _ = calling.orders.send(message);
        }
    }

    fn machine(&mut self) -> &mut Machine {
        let Task::Machine(machine) = &mut self.task else {
            unreachable!("the core knows its executor");
        };
        machine
    }

    fn send_to_machine(&mut self, message: ToMachine) -> anyhow::Result<()> {
        self.machine()
            .to
            .try_send(message)
            .map_err(|error| anyhow!("the state machine's task takes no messages: {error}"))
    }

    fn give_to_machine(&mut self, work: Work) -> anyhow::Result<()> {
        let sent = self.machine().work.as_ref().map(|queue| queue.try_send(work));
        // A state machine that has disconnected reports that next.
        if let Some(Err(error @ TrySendError::Full(_))) = sent {
            bail!("the executor takes no operations: {error}");
        }
        Ok(())
    }

    /// Passes the command of an administrator to the core. It is answered once its effect is durable.
    pub fn command(
        &mut self,
        command: Command,
        answer: oneshot::Sender<Result<u64, CommandError>>,
        core: &mut impl Core,
    ) {
        self.last_command += 1;
        let id = CommandId(self.last_command);
        self.commands.insert(id, answer);
        core.report(ExecutorEvent::Command(id, command));
    }

    /// Passes a query to the task, or refuses it.
    pub fn ask(&self, query: Query) {
        self.metrics.queries.inc();
        if let Err(refused) = self.queries.try_send(query) {
            let busy = "the executor has too many queries: ask again later".to_owned();
            refused
                .into_inner()
                .answer(Err(refusal(QueryRejectionKind::Busy, busy)));
        }
    }

    /// Takes the last copy of the state machine's state.
    pub fn take_spool(&mut self) -> Option<Spool> {
        self.spool.take()
    }

    /// The status as the task reports it, and its changes.
    pub fn task_status(&self) -> watch::Receiver<ExecutorStatus> {
        self.status.clone()
    }

    /// The hashes of a state machine's results.
    pub fn hashes(&self) -> ResultHashes {
        self.hashes.clone()
    }
}

/// A state machine that emits nothing causes no event.
fn report_outputs(last_output: u64, core: &mut impl Core) {
    if last_output > 0 {
        core.report(ExecutorEvent::Emitted(last_output));
    }
}
