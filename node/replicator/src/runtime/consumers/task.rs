//! The task that owns the core: it passes events to it, and carries out its effects. It waits for nothing but the next event.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raftlog_consumers::{Call, CallId, Effect, Found, Generation, Limits, Purpose, Read, Response};
use raftlog_planted::Planted;
use raftlog_process::clock;
use raftlog_raft::ids::{NodeNumber, OperationIndex};
use raftlog_time::Time;
use replicate_log::{ConsumersControl, Progress};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::calls::Caller;
use super::metrics::gauged;
use super::{ConsumerRuntime, NodeStream};

/// Maximum number of further events before the core is polled.
const BATCH_EVENTS: usize = 4_096;

/// The permits bound the queue.
#[derive(Debug)]
pub(super) enum Event {
    /// The previous stream of the node has ended, and this one has begun.
    Stream(Option<NodeStream>),
    Control(ConsumersControl, OwnedSemaphorePermit),
    Call(CallId, Box<Call>, Caller, OwnedSemaphorePermit),
    /// A call whose answer nobody needs.
    Tell(CallId, Box<Call>),
    /// The client of a pull has gone.
    Cancel(CallId),
}

/// The generation of a read, and its number.
type ReadId = (Generation, u64);

pub(super) struct Task {
    node: NodeNumber,
    core: raftlog_consumers::ConsumerCore,
    shared: Arc<ConsumerRuntime>,
    stream: Option<NodeStream>,
    callers: HashMap<CallId, Caller>,
    /// The reads whose results are needed. The core has at most a dozen for each consumer.
    reads: BTreeMap<ReadId, (Read, AbortHandle)>,
    reading: JoinSet<(ReadId, Found)>,
    last_read: u64,
    /// A part of the next table was invalid. Its epoch must not begin with the other parts.
    is_table_invalid: bool,
    /// An invalid table was reported, and no epoch has begun since.
    has_warned: bool,
}

impl Task {
    pub(super) fn new(node: NodeNumber, shared: Arc<ConsumerRuntime>) -> Self {
        Self {
            node,
            core: raftlog_consumers::ConsumerCore::new(Limits::default(), Planted::default(), rand::random()),
            shared,
            stream: None,
            callers: HashMap::new(),
            reads: BTreeMap::new(),
            reading: JoinSet::new(),
            last_read: 0,
            is_table_invalid: false,
            has_warned: false,
        }
    }

    pub(super) async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<Event>,
        mut snapshots: watch::Receiver<OperationIndex>,
    ) {
        let commit = self.shared.history.commits();
        let mut timer = pin!(sleep_until(Instant::now()));
        let mut deadline = Time::NEVER;
        loop {
            tokio::select! {
                Ok(()) = snapshots.changed() => self.core.snapshot_taken(*snapshots.borrow()),
                Some(event) = events.recv() => self.take(event),
                Some(result) = self.reading.join_next() => self.take_result(result),
                () = &mut timer, if deadline != Time::NEVER => deadline = Time::NEVER,
                else => return,
            }
            while let Some(result) = self.reading.try_join_next() {
                self.take_result(result);
            }
            for event in std::iter::from_fn(|| events.try_recv().ok()).take(BATCH_EVENTS) {
                self.take(event);
            }
            let now = clock::now();
            let commit = *commit.borrow();
            for effect in self.core.poll(now, commit) {
                self.act(effect);
            }
            self.publish();
            let next = self.core.deadline();
            if std::mem::replace(&mut deadline, next) != next && next != Time::NEVER {
                timer.as_mut().reset(Instant::now() + (next - now));
            }
        }
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Stream(stream) => {
                self.control(ConsumersControl::End);
                let messages = stream.as_ref().map(|stream| stream.messages.clone());
                self.shared.history.members.connect(messages);
                self.stream = stream;
            }
            Event::Control(control, _slot) => self.control(control),
            Event::Call(id, call, caller, _slot) => {
                self.callers.insert(id, caller);
                self.core.call(clock::now(), id, *call);
            }
            Event::Tell(id, call) => self.core.call(clock::now(), id, *call),
            Event::Cancel(id) => {
                if self.callers.remove(&id).is_some() {
                    self.core.cancel(id);
                }
            }
        }
    }

    fn control(&mut self, control: ConsumersControl) {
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
            self.is_table_invalid = false;
            self.has_warned &= !self.core.is_serving();
            self.shared.has_epoch.send_replace(self.core.is_serving());
        }
        if let Err(error) = taken
            && !std::mem::replace(&mut self.has_warned, true)
        {
            warn!(
                %error,
                "Node {}: its replicator serves no consumers, because their table is invalid: {error}; transfer leadership to another \
                 node, and check that this replicator has the version of its node",
                self.node
            );
        }
    }

    fn take_result(&mut self, result: Result<(ReadId, Found), JoinError>) {
        match result.map_err(JoinError::try_into_panic) {
            Ok((id, found)) => {
                if let Some((read, _)) = self.reads.remove(&id) {
                    self.core.found(clock::now(), &read, found);
                }
            }
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_aborted)) => {}
        }
    }

    fn act(&mut self, effect: Effect) {
        match effect {
            Effect::Answer(id, answer) => {
                if let Ok(Response::Pull(pulled)) = &answer {
                    let operations = pulled.leases.iter().map(|lease| lease.operations.len() as u64);
                    self.shared.metrics.all.leased.inc_by(operations.sum());
                }
                if let Some(caller) = self.callers.remove(&id) {
                    caller.answer(answer, &self.shared);
                }
            }
            Effect::Read(read) => {
                if read.purpose == Purpose::Scan {
                    self.abort(read.generation, |read| read.purpose == Purpose::Scan);
                }
                self.last_read += 1;
                let id = (read.generation, self.last_read);
                let history = Arc::clone(&self.shared.history);
                let asked = read.clone();
                let task = self.reading.spawn(async move { (id, history.read(asked).await) });
                self.reads.insert(id, (read, task));
            }
            Effect::Forget(generation) => self.abort(generation, |_| true),
            Effect::Checkpoint(checkpoint) => {
                if let Some(stream) = &self.stream {
                    stream.checkpoint.send_replace(Some(checkpoint));
                    self.shared.metrics.all.checkpoints.inc();
                }
            }
        }
    }

    fn abort(&mut self, generation: Generation, is_needless: impl Fn(&Read) -> bool) {
        let all: RangeInclusive<ReadId> = (generation, 0)..=(generation, u64::MAX);
        for (_, (_, task)) in self.reads.extract_if(all, |_, (read, _)| is_needless(read)) {
            task.abort();
        }
    }

    fn publish(&self) {
        let metrics = &self.shared.metrics.all;
        let is_awaited = self.core.is_awaited();
        metrics.cached_bytes.set(gauged(self.core.cached_bytes()));
        metrics.calls.set(gauged(self.callers.len()));
        metrics.reads.set(gauged(self.reads.len()));
        if self.shared.is_awaited.swap(is_awaited, Ordering::AcqRel) != is_awaited
            && let Some(stream) = &self.stream
        {
            // Every progress tells the node, so the last is sent again. The default is none that was reported.
            stream
                .progress
                .send_if_modified(|progress| *progress != Progress::default());
        }
    }
}
