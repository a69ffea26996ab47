//! The task that owns the core: it passes events to it, and carries out its effects. It waits for nothing but the next event.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raftlog_consumer_model::calls::{Request, Response};
use raftlog_consumers::{
    ConsumerCallAdmission, ConsumerCallId, ConsumerCore, ConsumerEffect, ConsumerGeneration, ConsumerLimits,
    ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult,
};
use raftlog_expiry_planner::{ExpiryEffect, ExpiryQueryId, ExpiryQueryResult};
use raftlog_metrics::gauge_value;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_process::clock;
use raftlog_replicate_log::{ConsumersControl, FromReplicator, ReplicatorProgress};
use raftlog_time::MonotonicTime;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::calls::{administrator, new_call};
use super::events::{ConsumerCallResponder, ConsumerTaskEvent, EpochMessage, NodeStreamSenders};
use super::schedules::ScheduleWalkDriver;
use super::{ConsumerEpochReadiness, ConsumerRuntime};

/// After one event, the task takes up to this many more that are already waiting, before it polls the core.
const BATCH_EVENTS: usize = 4_096;

/// The generation of a read, and its number.
type ConsumerReadId = (ConsumerGeneration, u64);

pub(super) struct ConsumerTask {
    node: NodeNumber,
    core: ConsumerCore,
    schedules: ScheduleWalkDriver,
    shared: Arc<ConsumerRuntime>,
    stream: Option<NodeStreamSenders>,
    /// The calls that the core has accepted, and not responded to yet.
    responders: HashMap<ConsumerCallId, ConsumerCallResponder>,
    /// The reads whose results are needed. The core has at most a dozen for each consumer.
    reads: BTreeMap<ConsumerReadId, (ConsumerReadRequest, AbortHandle)>,
    /// The tasks that carry out the reads.
    reading: JoinSet<(ConsumerReadId, ConsumerReadResult)>,
    last_read: u64,
    /// The task that carries out the latest query of expiry.
    expiry_query: JoinSet<(ExpiryQueryId, ExpiryQueryResult)>,
    /// A part of the next table was invalid, so no epoch must begin from the other parts.
    is_table_invalid: bool,
    /// An invalid table was reported, and no epoch has begun since.
    has_warned: bool,
    /// Set while the process waits for the last checkpoint.
    stopped: Option<oneshot::Sender<()>>,
}

impl ConsumerTask {
    pub(super) fn new(node: NodeNumber, shared: Arc<ConsumerRuntime>) -> Self {
        Self {
            node,
            core: ConsumerCore::new(ConsumerLimits::default(), rand::random()),
            schedules: ScheduleWalkDriver::new(Arc::clone(&shared.history.reader)),
            shared,
            stream: None,
            responders: HashMap::new(),
            reads: BTreeMap::new(),
            reading: JoinSet::new(),
            last_read: 0,
            expiry_query: JoinSet::new(),
            is_table_invalid: false,
            has_warned: false,
            stopped: None,
        }
    }

    pub(super) async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<ConsumerTaskEvent>,
        mut snapshots: watch::Receiver<OperationIndex>,
    ) {
        let commit = self.shared.history.commits();
        let mut erasures = self.shared.history.erasures();
        let mut cutoffs = self.shared.history.reader.log().cutoffs();
        let mut timer = pin!(sleep_until(Instant::now()));
        let mut deadline = MonotonicTime::NEVER;
        loop {
            tokio::select! {
                Ok(()) = snapshots.changed() => self.core.snapshot_taken(*snapshots.borrow()),
                Ok(()) = erasures.changed() => {}
                Ok(()) = cutoffs.changed() => {}
                Some(result) = self.expiry_query.join_next() => self.handle_expiry_result(result),
                () = self.schedules.handle_next_event(), if self.stream.is_some() => {}
                Some(event) = events.recv() => self.handle_event(event),
                Some(result) = self.reading.join_next() => self.handle_read_result(result),
                () = &mut timer, if deadline != MonotonicTime::NEVER => deadline = MonotonicTime::NEVER,
                else => return,
            }
            while let Some(result) = self.reading.try_join_next() {
                self.handle_read_result(result);
            }
            for event in std::iter::from_fn(|| events.try_recv().ok()).take(BATCH_EVENTS) {
                self.handle_event(event);
            }
            let now = clock::now();
            let commit = *commit.borrow();
            self.core.resize_pool(self.shared.pool_size.get());
            self.core.erasure_committed(*erasures.borrow_and_update());
            let cutoffs = Arc::clone(&cutoffs.borrow_and_update());
            self.core.cutoffs_committed(now, &cutoffs);
            for effect in self.core.poll(now, commit) {
                self.run_effect(effect);
            }
            self.schedules.poll(now, self.stream.as_ref());
            self.publish();
            if let Some(stopped) = self.stopped.take_if(|_| self.core.has_stopped()) {
                // The process may have stopped waiting.
                let _ = stopped.send(());
            }
            let next = self.core.deadline().min(self.schedules.deadline());
            if next != deadline && next != MonotonicTime::NEVER {
                timer.as_mut().reset(Instant::now() + (next - now));
            }
            deadline = next;
        }
    }

    fn handle_event(&mut self, event: ConsumerTaskEvent) {
        match event {
            ConsumerTaskEvent::Stream(stream) => {
                self.control(ConsumersControl::End);
                let messages = stream.as_ref().map(|stream| stream.messages.clone());
                self.shared.history.members.connect(messages);
                self.stream = stream;
            }
            ConsumerTaskEvent::Node(EpochMessage::Control(ConsumersControl::End), _slot) => {
                self.control(ConsumersControl::End);
                self.shared
                    .epoch
                    .send_replace(ConsumerEpochReadiness::Ended(Instant::now()));
            }
            ConsumerTaskEvent::Node(EpochMessage::Control(control), _slot) => self.control(control),
            ConsumerTaskEvent::Node(EpochMessage::Answer(answer), _slot) => {
                self.core.answered(&answer);
                self.schedules.answered(&answer);
            }
            ConsumerTaskEvent::Call(id, call, caller, _slot) => match self.core.call(clock::now(), id, *call)
            {
                ConsumerCallAdmission::Accepted => _ = self.responders.insert(id, caller),
                ConsumerCallAdmission::StartNeeded(search) => caller.request_start(search),
            },
            ConsumerTaskEvent::Release(request) => {
                // The call has no responder, so its response is discarded. An acknowledgement needs no commit index.
                let call = new_call(administrator(), Request::Acknowledge(request), OperationIndex(0));
                self.core.call(clock::now(), self.shared.next_call(), *call);
            }
            ConsumerTaskEvent::Cancel(id) => {
                if self.responders.remove(&id).is_some() {
                    self.core.cancel(id);
                }
            }
            ConsumerTaskEvent::Stop(stopped) => {
                self.core.stop();
                self.stopped = Some(stopped);
            }
        }
    }

    /// Passes a message of the node to the core. After an invalid part of a table, the other parts are skipped, and no epoch begins.
    fn control(&mut self, control: ConsumersControl) {
        self.schedules.control(&control);
        let control = match control {
            ConsumersControl::Load(_) if self.is_table_invalid => return,
            ConsumersControl::Begin(_) if self.is_table_invalid => ConsumersControl::End,
            control => control,
        };
        let is_load = matches!(control, ConsumersControl::Load(_));
        let is_boundary = matches!(control, ConsumersControl::Begin(_) | ConsumersControl::End);
        let taken = self.core.control(clock::now(), control);
        if is_load {
            self.is_table_invalid = taken.is_err();
        } else if is_boundary {
            self.shared.first_pull_commit.store(u64::MAX, Ordering::Release);
            self.is_table_invalid = false;
            let state = if self.core.is_serving() {
                self.has_warned = false;
                ConsumerEpochReadiness::Begun
            } else {
                ConsumerEpochReadiness::Awaited
            };
            self.shared.epoch.send_replace(state);
        }
        if let Err(error) = taken
            && !self.has_warned
        {
            self.has_warned = true;
            warn!(
                %error,
                "Node {}: its replicator serves no consumers, because their table is invalid: {error}; transfer leadership to another \
                 node, and check that this replicator has the version of its node",
                self.node
            );
        }
    }

    fn handle_read_result(&mut self, result: Result<(ConsumerReadId, ConsumerReadResult), JoinError>) {
        match result.map_err(JoinError::try_into_panic) {
            Ok((id, found)) => {
                if let Some((read, _)) = self.reads.remove(&id) {
                    self.core.read_completed(clock::now(), &read, found);
                }
            }
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_aborted)) => {}
        }
    }

    fn run_effect(&mut self, effect: ConsumerEffect) {
        match effect {
            ConsumerEffect::Respond(id, response) => {
                if let Ok(Response::Pull(pulled)) = &response {
                    let operations = pulled.leases.iter().map(|lease| lease.operations.len() as u64);
                    self.shared.metrics.totals.leased.inc_by(operations.sum());
                }
                if let Some(caller) = self.responders.remove(&id) {
                    caller.respond(response, &self.shared.events);
                }
            }
            ConsumerEffect::Read(read) => {
                if read.purpose == ConsumerReadPurpose::Scan {
                    // A scan replaces the previous scan of its generation.
                    self.abort_reads(read.generation, |read| read.purpose == ConsumerReadPurpose::Scan);
                }
                self.last_read += 1;
                let id = (read.generation, self.last_read);
                let history = Arc::clone(&self.shared.history);
                let asked = read.clone();
                let task = self.reading.spawn(async move { (id, history.read(asked).await) });
                self.reads.insert(id, (read, task));
            }
            ConsumerEffect::Expiry(effect) => self.run_expiry_effect(effect),
            ConsumerEffect::CancelReads(generation) => self.abort_reads(generation, |_| true),
            ConsumerEffect::FilterNarrowed { consumer, queues } => warn!(
                %consumer,
                queues,
                "Node {}: consumer {consumer} has lost subjects or prefixes by an update, and has given up {queues} queues with pending \
                 operations; to deliver those, widen the filter again and reset the consumer",
                self.node
            ),
            ConsumerEffect::Propose(proposal) => {
                if let Some(stream) = &self.stream {
                    stream.proposals.send(proposal);
                    self.shared.metrics.totals.checkpoints.inc();
                }
            }
        }
    }

    fn run_expiry_effect(&mut self, effect: ExpiryEffect) {
        match effect {
            ExpiryEffect::Query(id, query) => {
                let history = Arc::clone(&self.shared.history);
                self.expiry_query.abort_all();
                self.expiry_query.spawn(async move {
                    let result = history.run_expiry_query(query).await;
                    (id, result.unwrap_or(ExpiryQueryResult::Failed))
                });
            }
            ExpiryEffect::Respond(mut response) => {
                let progress = Arc::clone(&self.shared.handle.status().expiry);
                for status in &mut response.prefixes {
                    status.freed_bytes = progress.freed_bytes(&status.prefix);
                }
                if let Some(stream) = &self.stream {
                    // The node asks again if its queue is full.
                    let _ = stream
                        .messages
                        .try_send(Ok(FromReplicator::Expiry(response).encode()));
                }
            }
        }
    }

    fn handle_expiry_result(&mut self, result: Result<(ExpiryQueryId, ExpiryQueryResult), JoinError>) {
        match result.map_err(JoinError::try_into_panic) {
            Ok((id, found)) => self.core.expiry_query_completed(clock::now(), id, found),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_aborted)) => {}
        }
    }

    fn abort_reads(
        &mut self,
        generation: ConsumerGeneration,
        is_needless: impl Fn(&ConsumerReadRequest) -> bool,
    ) {
        let all: RangeInclusive<ConsumerReadId> = (generation, 0)..=(generation, u64::MAX);
        for (_, (_, task)) in self.reads.extract_if(all, |_, (read, _)| is_needless(read)) {
            task.abort();
        }
    }

    /// Updates the metrics, and tells the node if workers have begun or ceased to wait for new operations.
    fn publish(&self) {
        let metrics = &self.shared.metrics.totals;
        metrics.cached_bytes.set(gauge_value(self.core.cached_bytes()));
        metrics
            .bulk_retries
            .set(gauge_value(self.core.bulk_retry_count()));
        metrics.calls.set(gauge_value(self.responders.len()));
        metrics.reads.set(gauge_value(self.reads.len()));
        let is_awaited = self.core.has_waiting_clients();
        let was_awaited = self.shared.has_waiting_clients.swap(is_awaited, Ordering::AcqRel);
        if is_awaited != was_awaited
            && let Some(stream) = &self.stream
        {
            // Each report of progress carries `has_waiting_clients` to the node, so the last report is sent again. The default value means
            // that there has been no report yet.
            stream
                .progress
                .send_if_modified(|progress| *progress != ReplicatorProgress::default());
        }
    }
}
