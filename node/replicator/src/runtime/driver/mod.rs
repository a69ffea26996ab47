//! The core's task: it passes events to the core and carries out its effects.

mod age_clock;
mod calling;
pub(super) mod disk_thread;
mod notices;
mod parking;
mod snapshot_chunks;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::PoisonError;
use std::time::Duration;

use bytes::Bytes;
use raftlog_process::volume::VolumeSpace;
use raftlog_raft::ids::{ClusterId, OperationIndex};
use raftlog_storage::quarantine;
use raftlog_telemetry::story::Story;
use replicate_log::{FromReplicator, OperationPosition, ToReplicator};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::executor::{Executor, FromMachine, Machine, Order, Restore, Spool, ToMachine, Work};
use super::grpc::wire;
use super::handle::{Fetched, FromNode, Inbox, Request, ToNode};
use super::query::{Answer, Asker, Query, Refused};
use super::telemetry::metrics::Metrics;
use super::telemetry::story::{CommitLine, ReplicateLogLine};
use crate::core::{
    self, CommandError, Effect, Event, FetchId, Notice, Obstacle, ParkedCounts, ReadIndexError, ReadIndexId,
    Replicator, StreamId,
};
use crate::scheduler::CommandId;
use age_clock::{AgeClock, next_tick};
use disk_thread::{Completion, DiskThread};

/// Maximum number of rounds that take further events before effects are carried out.
const BATCH_EVENTS: usize = 64;
/// Maximum time that a shutdown waits for the executor and the disk.
const STOP_MAX: Duration = Duration::from_secs(5);

/// Rate-limited log lines.
pub(super) struct Stories {
    pub(super) replicate_log: Story<ReplicateLogLine>,
    pub(super) commit: Story<CommitLine>,
}

/// The core, and everything that its effects act on.
pub(super) struct Driver {
    core: Replicator,
    inbox: Inbox,
    disk: DiskThread,
    completions: mpsc::Receiver<Completion>,
    space: watch::Receiver<VolumeSpace>,
    executor: Executor,
    /// The last copy of the state machine's state.
    spool: Option<Spool>,
    /// The task that sends a snapshot to the node.
    sending: Option<AbortHandle>,
    stories: Stories,
    metrics: Metrics,
    node: u32,
    data_dir: PathBuf,
    streams: BTreeMap<StreamId, ToNode>,
    fetches: BTreeMap<FetchId, oneshot::Sender<Fetched>>,
    read_indexes: BTreeMap<ReadIndexId, oneshot::Sender<Result<OperationIndex, ReadIndexError>>>,
    commands: BTreeMap<CommandId, oneshot::Sender<Result<u64, CommandError>>>,
    /// What the status has said of parked operations.
    parking: (ParkedCounts, Option<Obstacle>),
    /// The revision of the parked set that the outcomes agree with.
    parking_revision: u64,
    last_id: u64,
    wake: Pin<Box<Sleep>>,
    wake_set: bool,
    /// Ticks for the age of operations, if there is a limit for it.
    ticks: Option<AgeClock>,
    end: Option<Result<(), String>>,
}

impl Driver {
    pub(super) fn new(
        (node, data_dir): (u32, PathBuf),
        core: Replicator,
        inbox: Inbox,
        (disk, completions, space): (
            DiskThread,
            mpsc::Receiver<Completion>,
            watch::Receiver<VolumeSpace>,
        ),
        executor: Executor,
        stories: Stories,
        metrics: Metrics,
    ) -> Self {
        Self {
            core,
            inbox,
            disk,
            completions,
            space,
            executor,
            spool: None,
            sending: None,
            stories,
            metrics,
            node,
            data_dir,
            streams: BTreeMap::new(),
            fetches: BTreeMap::new(),
            read_indexes: BTreeMap::new(),
            commands: BTreeMap::new(),
            parking: Default::default(),
            parking_revision: 0,
            last_id: 0,
            wake: Box::pin(sleep_until(Instant::now())),
            wake_set: false,
            ticks: None,
            end: None,
        }
    }

    /// Sends the core the time at this interval, if any.
    pub(super) fn ticking(self, every: Option<Duration>) -> Self {
        let ticks = every.map(AgeClock::ticking);
        Self { ticks, ..self }
    }

    /// Runs until `stop` is cancelled and everything is written, or until a fatal error.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), String> {
        let stop_deadline = sleep_until(Instant::now());
        tokio::pin!(stop_deadline);
        let (mut stopping, mut executor_ended) = (false, false);
        let ended = self.executor.ended.clone();
        loop {
            self.carry_out();
            if let Some(end) = self.end.take() {
                self.stories.replicate_log.flush();
                self.stories.commit.flush();
                return end;
            }
            tokio::select! {
                completion = self.completions.recv() => match completion {
                    Some((id, outcome)) => self.core.handle(Event::Disk(id, outcome)),
                    None => return Err("the disk thread ended".to_owned()),
                },
                Ok(()) = self.space.changed() => {
                    let bytes = self.space.borrow_and_update().free_bytes;
                    self.core.handle(Event::FreeSpace { bytes });
                }
                Ok(()) = self.executor.executed.changed() => self.take_executed(),
                () = self.executor.held_runs.released(), if self.executor.held_runs.is_revoked() => self.operations_released(),
                Ok(()) = self.executor.status.changed() => self.send_executor_status(),
                Some(message) = next_message(&mut self.executor.machine) => self.take_from_machine(message),
                Some(message) = calling::next_message(&mut self.executor.calling) => self.take_from_calling(message),
                Some(request) = self.inbox.requests.recv() => self.take_request(request),
                Some(message) = self.inbox.feed.recv(), if self.core.takes_feed() => self.take_from_node(message),
                () = &mut self.wake, if self.wake_set => {
                    self.wake_set = false;
                    self.core.handle(Event::Wake);
                }
                unix_millis = next_tick(&mut self.ticks) => self.core.handle(Event::Tick { unix_millis }),
                () = stop.cancelled(), if !stopping => {
                    stopping = true;
                    stop_deadline.as_mut().reset(Instant::now() + STOP_MAX);
                    self.core.handle(Event::Stop);
                }
                () = ended.cancelled(), if stopping && !executor_ended => {
                    executor_ended = true;
                    self.take_executed();
                    self.core.handle(Event::ExecutorDetached);
                }
                () = &mut stop_deadline, if stopping => {
                    warn!("Node {}: stopping without waiting any longer for the executor or the disk", self.node);
                    self.end = Some(Ok(()));
                }
            }
            self.take_more();
        }
    }

    /// Takes further events that are already queued, so that the core handles many at a time.
    fn take_more(&mut self) {
        self.take_all_from_calling();
        for _ in 0..BATCH_EVENTS {
            let mut some = false;
            if let Ok((id, outcome)) = self.completions.try_recv() {
                self.core.handle(Event::Disk(id, outcome));
                some = true;
            }
            if let Ok(request) = self.inbox.requests.try_recv() {
                self.take_request(request);
                some = true;
            }
            if self.core.takes_feed()
                && let Ok(message) = self.inbox.feed.try_recv()
            {
                self.take_from_node(message);
                some = true;
            }
            if !some {
                return;
            }
        }
    }

    fn take_executed(&mut self) {
        if self.executor.calling.is_some() {
            return self.take_all_from_calling();
        }
        let through = *self.executor.executed.borrow_and_update();
        self.advance_executed(through);
    }

    /// The executor has released the revoked operations. It has reported before which of them it executed.
    fn operations_released(&mut self) {
        self.take_executed();
        self.executor.outcomes.released();
        self.executor.results.released();
        self.core.handle(Event::Released);
        self.executor
            .spans
            .abandon("the operation was taken back from the executor");
    }

    fn advance_executed(&mut self, through: OperationIndex) {
        self.executor.spans.executed(through);
        let before = self.core.progress().executed_index;
        self.core.handle(Event::Executed { through });
        let executed = self.core.progress().executed_index;
        self.executor.outcomes.completed(before, executed);
        self.metrics.executed(executed - before);
    }

    fn take_from_machine(&mut self, message: FromMachine) {
        let event = match message {
            FromMachine::Executed { through, wake_at } => {
                self.core.handle(Event::Deadline {
                    after: through,
                    wake_at,
                });
                return self.advance_executed(through);
            }
            // The state machine is about to reconnect, and counts as disconnected until then.
            FromMachine::Attached { serves, .. } if self.core.cluster() != Some(serves) => return,
            FromMachine::Attached {
                applied,
                cluster,
                wake_at,
                work,
                ..
            } => {
                self.core.handle(Event::Deadline {
                    after: applied,
                    wake_at,
                });
                if let Some(machine) = &mut self.executor.machine {
                    machine.work = Some(work);
                }
                Event::ExecutorAttached { applied, cluster }
            }
            FromMachine::Detached => {
                self.executor
                    .spans
                    .abandon("the state machine failed or disconnected");
                Event::ExecutorDetached
            }
            FromMachine::CopyBegun => Event::CopyBegun,
            FromMachine::Copied(spool) => {
                self.spool = spool;
                let bytes = self.spool.as_ref().map(|spool| spool.bytes);
                Event::Copied { bytes }
            }
            FromMachine::RestoreTaken { restore, bytes } => Event::RestoreTaken { restore, bytes },
            FromMachine::Restored { restore, result } => Event::Restored { restore, result },
        };
        self.core.handle(event);
    }

    fn send_to_machine(&mut self, message: ToMachine) {
        let machine = self
            .executor
            .machine
            .as_ref()
            .expect("the core knows its executor");
        if let Err(error) = machine.to.try_send(message) {
            self.end = Some(Err(format!(
                "the state machine's task takes no messages: {error}"
            )));
        }
    }

    fn send_executor_status(&mut self) {
        let mut status = self.executor.status.borrow_and_update().clone();
        status.outcomes = Some(self.executor.outcomes.known().clone());
        self.add_parking(&mut status);
        for to_node in self.streams.values().filter(|stream| stream.knows_executors) {
            to_node.executor.send_replace(Some(status.clone()));
        }
    }

    /// Brings the outcomes up to the executed index, and sends them if they have changed. A node must have them before that index.
    fn send_outcomes(&mut self) {
        self.executor.outcomes.passed(self.core.progress().executed_index);
        self.revise_parked_outcomes();
        let has_parking_changed = self.take_parking_change();
        if self.executor.outcomes.take_change() || has_parking_changed {
            self.send_executor_status();
        }
    }

    /// Sends nodes the results that they wait for, as far as the operations are executed.
    fn answer_results(&mut self) {
        let executed = self.core.progress().executed_index;
        let mut failed = Vec::new();
        let mut waiting = 0;
        for (&stream, to_node) in &mut self.streams {
            let outcomes = self.executor.outcomes.known();
            for mut results in self
                .executor
                .results
                .answers(&mut to_node.wanted, executed, outcomes)
            {
                let undecided = results.extract_if(.., |result| self.core.is_undecided(result.index));
                to_node.wanted.put_back(undecided.map(|result| result.index));
                if results.is_empty() {
                    continue;
                }
                for result in &mut results {
                    parking::add_cause(result, &self.core, &self.executor.outcomes);
                }
                let message = FromReplicator::Results(results).encode();
                if to_node.results.try_send(Ok(message)).is_err() {
                    failed.push(stream);
                    break;
                }
            }
            waiting += to_node.wanted.len();
        }
        self.metrics.results_waiting(waiting);
        for stream in failed {
            self.refuse(stream, "the node does not read its results");
        }
    }

    fn refuse(&mut self, stream: StreamId, why: &str) {
        self.core.handle(Event::NodeClosed { stream });
        self.end_stream(stream, wire::invalid(why));
    }

    fn take_request(&mut self, request: Request) {
        self.last_id += 1;
        match request {
            Request::Open {
                stream,
                hello,
                to_node,
            } => {
                let node = hello.node;
                if self.core.position().on_leader && !to_node.knows_leaders {
                    warn!(
                        peer = node,
                        "Node {node} does not say whether it leads, as it is of an older version: with --execute-on leader nothing is \
                         executed here until it is upgraded"
                    );
                }
                self.streams.insert(stream, to_node);
                self.core.handle(Event::NodeOpened { stream, hello });
            }
            Request::Close { stream } => {
                self.streams.remove(&stream);
                self.core.handle(Event::NodeClosed { stream });
            }
            Request::Fetch {
                from,
                to,
                bytes_max,
                answer,
            } => {
                let id = FetchId(self.last_id);
                self.fetches.insert(id, answer);
                self.core.handle(Event::Fetch {
                    id,
                    from,
                    to,
                    bytes_max,
                });
            }
            Request::ReadIndex { answer } => {
                self.forget_abandoned_reads();
                let id = ReadIndexId(self.last_id);
                self.read_indexes.insert(id, answer);
                self.core.handle(Event::ReadIndex { id });
            }
            Request::ListParked {
                selection,
                after,
                limit,
                answer,
            } => {
                // The caller may have disconnected.
                let _ = answer.send(self.list_parked(&selection, after, limit));
            }
            Request::Command { command, answer } => {
                let id = CommandId(self.last_id);
                self.commands.insert(id, answer);
                self.core.handle(Event::Command(id, command));
            }
        }
    }

    /// Removes reads whose clients no longer wait.
    fn forget_abandoned_reads(&mut self) {
        let core = &mut self.core;
        self.read_indexes.retain(|id, answer| {
            if answer.is_closed() {
                core.handle(Event::ReadIndexAbandoned { id: *id });
            }
            !answer.is_closed()
        });
    }

    fn take_from_node(&mut self, FromNode { stream, message }: FromNode) {
        if let ToReplicator::Feed { operations, .. } = &message {
            self.inbox.look_for_subjects(operations);
        }
        match (message, self.streams.get_mut(&stream)) {
            (ToReplicator::ResultsWanted { mut indexes }, Some(to_node)) => {
                let outdated = indexes.extract_if(.., |index| self.core.may_be_outdated(*index));
                to_node.wanted.postpone(outdated);
                if !to_node.wanted.add(indexes) {
                    self.refuse(stream, "the node waits for too many results");
                }
            }
            (message @ ToReplicator::Leading(_), Some(to_node)) => {
                to_node.wanted.take_up_postponed();
                self.core.handle(Event::Received { stream, message });
            }
            (message, _) => self.core.handle(Event::Received { stream, message }),
        }
    }

    /// Carries out effects until there are none.
    fn carry_out(&mut self) {
        loop {
            let effects = self.core.effects();
            self.send_outcomes();
            if effects.is_empty() {
                break;
            }
            // The executor reads the cluster when it reconnects or gets its first operations.
            self.publish_cluster();
            for effect in effects {
                self.act(effect);
            }
        }
        self.answer_results();
        self.publish();
    }

    fn act(&mut self, effect: Effect) {
        match effect {
            Effect::Disk(id, op) => {
                if let Err(why) = self.disk.submit(id, op) {
                    self.end = Some(Err(why));
                }
            }
            Effect::Position(stream, position) => {
                self.send_to_node(stream, FromReplicator::Position(position));
                self.send_executor_status();
            }
            Effect::Progress(stream, progress) => {
                if let Some(to_node) = self.streams.get(&stream) {
                    to_node.progress.send_replace(progress);
                }
            }
            Effect::Snapshot(stream, snapshot) => {
                if let Some(to_node) = self.streams.get(&stream) {
                    // Only the latest snapshot matters.
                    self.sending.take().inspect(AbortHandle::abort);
                    self.sending = snapshot_chunks::send(
                        snapshot,
                        (self.spool.take(), &self.data_dir),
                        to_node.chunks.clone(),
                    );
                    self.metrics.snapshot_taken();
                }
            }
            Effect::Parking(stream, report) => {
                if let Some(to_node) = self.streams.get(&stream) {
                    to_node.parking.send_replace(Some(report));
                }
            }
            Effect::TakeOver {
                takeover,
                leader_term,
            } => self.take_over(takeover, leader_term),
            Effect::MayPark(may_park) => self.order(Order::MayPark(may_park)),
            Effect::Loaded(operations) => self.order(Order::Loaded(operations)),
            Effect::Command { id, command } => self.order(Order::Command { id, command }),
            Effect::Decided(decided) => {
                for (index, cause) in decided {
                    self.note_cause(index, cause);
                }
            }
            Effect::Answer(id, result) => {
                if result.is_ok() {
                    self.order(Order::Confirmed(id));
                }
                if let Some(answer) = self.commands.remove(&id) {
                    // The caller may have disconnected.
                    let _ = answer.send(result);
                }
            }
            Effect::Reattach => self.send_to_machine(ToMachine::Reattach),
            Effect::RefuseExecutor(why) => self.send_to_machine(ToMachine::Refuse(why)),
            Effect::CopyState => self.give_to_machine(Work::Copy),
            Effect::RestoreBegin {
                restore,
                place,
                cluster,
                bytes,
            } => self.send_to_machine(ToMachine::RestoreBegin(Restore {
                id: restore,
                place,
                cluster,
                bytes,
            })),
            Effect::RestoreChunk(data) => self.send_to_machine(ToMachine::RestorePiece(data)),
            Effect::RestoreAbort(restore) => self.send_to_machine(ToMachine::RestoreAbort(restore)),
            Effect::AskReadIndex(stream, id) => {
                if !self.send_to_node(stream, FromReplicator::ReadIndex { id: id.0 }) {
                    let message = ToReplicator::ReadAnswer {
                        id: id.0,
                        index: None,
                    };
                    self.core.handle(Event::Received { stream, message });
                }
            }
            Effect::Query {
                stream,
                id,
                executed,
                query,
            } => self.ask_executor(stream, id, executed, query),
            Effect::Close(stream, refusal) => self.end_stream(stream, wire::refused(&refusal)),
            Effect::Execute(run) => self.execute(run),
            Effect::Revoke => self.executor.held_runs.revoke(),
            Effect::Story(core::Story::Replicated { from }) => {
                self.stories.replicate_log.say(ReplicateLogLine {
                    node: self.node,
                    from,
                });
            }
            Effect::Story(core::Story::Committed { commit, total }) => {
                self.stories.commit.say(CommitLine {
                    node: self.node,
                    commit,
                    total,
                });
            }
            Effect::Fetched { id, result, commit } => {
                if let Some(answer) = self.fetches.remove(&id) {
                    // The client may have disconnected.
                    let _ = answer.send(result.map(|operations| (operations, commit)));
                }
            }
            Effect::ReadIndexReady(id, result) => {
                if let Some(answer) = self.read_indexes.remove(&id) {
                    let _ = answer.send(result);
                }
            }
            Effect::WakeIn(delay) => {
                self.wake.as_mut().reset(Instant::now() + delay);
                self.wake_set = true;
            }
            Effect::Notice(notice) => self.note(&notice),
            Effect::Fatal(why) => self.end = Some(Err(why)),
            Effect::Quarantine { cluster, why } => self.end = Some(Err(self.begin_quarantine(cluster, why))),
            Effect::Stopped => self.end = Some(Ok(())),
        }
    }

    fn execute(&mut self, run: core::Run) {
        self.executor.spans.begin(&run.operations);
        let Some(run) = self.executor.held_runs.hand_over(run) else {
            self.end = Some(Err(
                "the executor got operations before it had released the revoked operations".to_owned(),
            ));
            return;
        };
        if self.executor.machine.is_some() {
            self.give_to_machine(Work::Apply(run));
        } else if let Err(error) = self.executor.runs.try_send(run) {
            self.end = Some(Err(format!("the executor takes no operations: {error}")));
        }
    }

    fn give_to_machine(&mut self, work: Work) {
        let queue = self
            .executor
            .machine
            .as_ref()
            .and_then(|machine| machine.work.as_ref());
        // A state machine that has disconnected reports that next.
        if let Some(Err(error @ TrySendError::Full(_))) = queue.map(|queue| queue.try_send(work)) {
            self.end = Some(Err(format!("the executor takes no operations: {error}")));
        }
    }

    /// Marks the data directory for quarantine at the next start, since its files are still open. Returns the
    /// text of the error.
    fn begin_quarantine(&self, cluster: ClusterId, why: String) -> String {
        match quarantine::begin(&self.data_dir, &cluster) {
            Ok(_) => why,
            Err(error) => format!(
                "{why}; its data in {} could not be marked for that: {error}; move the data away by hand",
                self.data_dir.display()
            ),
        }
    }

    /// Passes a query to the executor, if there is room for the answer.
    fn ask_executor(&mut self, stream: StreamId, id: u64, executed: OperationPosition, text: Bytes) {
        let Some(to_node) = self.streams.get(&stream) else {
            return;
        };
        let Ok(place) = to_node.answers.clone().try_reserve_owned() else {
            return self.refuse(stream, "too many queries are pending");
        };
        let asker = Asker { id, place };
        let query = Query {
            executed,
            text,
            asker,
        };
        self.metrics.queried();
        if let Err(TrySendError::Full(query) | TrySendError::Closed(query)) =
            self.executor.queries.try_send(query)
        {
            let busy = "the executor has too many queries: ask again later".to_owned();
            let result = Err(Refused::Busy(busy));
            query.asker.answer(Answer { executed, result });
        }
    }

    fn end_stream(&mut self, stream: StreamId, why: tonic::Status) {
        if let Some(to_node) = self.streams.remove(&stream) {
            // The queue is only full if the node does not read.
            let _ = to_node.messages.try_send(Err(why));
            to_node.done.cancel();
        }
    }

    fn note(&self, notice: &Notice) {
        if let Notice::Restored { .. } = notice {
            self.metrics.snapshot_restored();
        }
        notices::log(notice);
    }

    /// Sends a message to a node. Returns whether there was room for it.
    fn send_to_node(&self, stream: StreamId, message: FromReplicator) -> bool {
        self.streams
            .get(&stream)
            .is_some_and(|to_node| to_node.messages.try_send(Ok(message.encode())).is_ok())
    }

    /// Publishes the status of the core.
    fn publish(&mut self) {
        let status = self.core.status();
        let (commit, ready) = (status.commit.index, status.readiness.ready);
        let (dropped, is_away) = (status.before_first, status.connected.is_none());
        *self.inbox.status.lock().unwrap_or_else(PoisonError::into_inner) = status;
        self.inbox
            .commit
            .send_if_modified(|published| std::mem::replace(published, commit) != commit);
        self.inbox
            .dropped
            .send_if_modified(|published| std::mem::replace(published, dropped) != dropped);
        self.inbox.disconnected.send_if_modified(|since| {
            let has_changed = since.is_some() != is_away;
            if has_changed {
                *since = is_away.then(std::time::Instant::now);
            }
            has_changed
        });
        self.inbox
            .ready
            .send_if_modified(|published| std::mem::replace(published, ready) != ready);
    }

    fn publish_cluster(&self) {
        let cluster = self.core.cluster();
        self.inbox
            .cluster
            .send_if_modified(|published| std::mem::replace(published, cluster) != cluster);
    }
}

/// The next message of the state machine; never returns without a message.
async fn next_message(machine: &mut Option<Machine>) -> Option<FromMachine> {
    match machine {
        Some(machine) => machine.from.recv().await,
        None => std::future::pending().await,
    }
}
