//! The core's task: it passes events to the core and carries out its effects.

mod age_clock;
mod background;

mod notices;

mod snapshot_chunks;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use raftlog_executors::{ExecutionCoreAccess as _, ExecutorRuntime, PendingExecutorQuery};
use raftlog_history::{HistoryForkPoint, LogStorageNotice, fork};
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_process::volume::VolumeSpace;
use raftlog_replicate_log::proposal::Proposer;
use raftlog_replicate_log::{
    ConsumersControl, FromReplicator, OperationPosition, ReplicatorProgress, ToReplicator,
};
use raftlog_storage::{DiskCompletion, DiskIoOp, DiskOpId, quarantine};
use raftlog_telemetry::rate_limited_log::RateLimitedLogger;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::config::ReplicatorConfig;
use super::consumers;
use super::grpc::wire;
use super::handle::{
    FetchResult, InboundNodeMessage, OutboundNodeChannels, ReplicatorCoreRequest, ReplicatorInbox,
};
use super::telemetry::metrics::ReplicatorMetrics;
use super::telemetry::trace_lines::{CommitLine, ReplicateLogLine};
use crate::core::{
    self, OperationFetchId, ReadIndexError, ReadIndexId, ReplicatorCore, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorNotice, ReplicatorStreamId,
};
use age_clock::{RetentionAgeClock, next_tick};
pub(super) use background::ChunkBackgroundTasks;

/// Maximum number of rounds that take further events before effects are carried out.
const BATCH_EVENTS: usize = 64;
/// Maximum time that a shutdown waits for the executor and the disk.
const STOP_MAX: Duration = Duration::from_secs(5);

/// Rate-limited log lines.
pub(super) struct ReplicatorProgressLoggers {
    pub(super) replicate_log: RateLimitedLogger<ReplicateLogLine>,
    pub(super) commit: RateLimitedLogger<CommitLine>,
}

/// The channels between the driver and the disk thread. The thread ends when they are dropped.
pub(super) struct DiskChannels {
    pub(super) operations: SyncSender<(DiskOpId, DiskIoOp)>,
    pub(super) completions: mpsc::Receiver<DiskCompletion>,
    /// The latest measurement of the volume.
    pub(super) space: watch::Receiver<VolumeSpace>,
}

/// The core, and everything that its effects act on.
pub(super) struct ReplicatorDriver {
    core: ReplicatorCore,
    inbox: ReplicatorInbox,
    disk: DiskChannels,

    executor: ExecutorRuntime,
    consumers: consumers::ConsumerControlForwarder,
    /// The task that sends a snapshot to the node.
    snapshot_task: Option<AbortHandle>,
    background: ChunkBackgroundTasks,
    trace_logs: ReplicatorProgressLoggers,
    metrics: ReplicatorMetrics,
    node: u32,
    data_dir: PathBuf,
    streams: BTreeMap<ReplicatorStreamId, OutboundNodeChannels>,
    /// The latest progress, until it is sent.
    progress: Option<(ReplicatorStreamId, ReplicatorProgress)>,
    fetches: BTreeMap<OperationFetchId, oneshot::Sender<FetchResult>>,
    read_indexes: BTreeMap<ReadIndexId, oneshot::Sender<Result<OperationIndex, ReadIndexError>>>,
    /// The calls that wait for a listing of the chunks.
    listings: Vec<oneshot::Sender<()>>,
    last_id: u64,
    wake: Pin<Box<Sleep>>,
    wake_set: bool,
    /// Ticks for the age of operations, if there is a limit for it.
    ticks: Option<RetentionAgeClock>,
    /// Only the promise to the node makes the replicator keep every operation.
    is_bound_by_promise: bool,
    end: Option<anyhow::Result<()>>,
}

impl ReplicatorDriver {
    #[expect(clippy::too_many_arguments, reason = "they are the parts of the process")]
    pub(super) fn new(
        config: &ReplicatorConfig,
        core: ReplicatorCore,
        inbox: ReplicatorInbox,
        disk: DiskChannels,
        executor: ExecutorRuntime,
        consumers: consumers::ConsumerControlForwarder,
        background: ChunkBackgroundTasks,
        trace_logs: ReplicatorProgressLoggers,
        metrics: ReplicatorMetrics,
    ) -> Self {
        Self {
            is_bound_by_promise: config.cap.is_some() && core.status().retain_all,
            core,
            inbox,
            disk,
            executor,
            consumers,
            snapshot_task: None,
            background,
            trace_logs,
            metrics,
            node: config.node,
            data_dir: config.data_dir.clone(),
            streams: BTreeMap::new(),
            progress: None,
            fetches: BTreeMap::new(),
            read_indexes: BTreeMap::new(),
            listings: Vec::new(),
            last_id: 0,
            wake: Box::pin(sleep_until(Instant::now())),
            wake_set: false,
            ticks: config
                .cap
                .and_then(raftlog_history::age_tick_interval)
                .map(RetentionAgeClock::ticking),
            end: None,
        }
    }

    /// Runs until `stop` is cancelled and everything is written, or until a fatal error.
    pub(super) async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let stop_deadline = sleep_until(Instant::now());
        tokio::pin!(stop_deadline);
        let mut stopping = false;
        loop {
            self.run_effects();
            self.warn_when_promise_ends();
            if let Some(end) = self.end.take() {
                self.trace_logs.replicate_log.flush();
                self.trace_logs.commit.flush();
                return end;
            }
            tokio::select! {
                completion = self.disk.completions.recv() => match completion {
                    Some((id, outcome)) => self.core.handle(ReplicatorCoreEvent::Disk(id, outcome)),
                    None => return Err(anyhow!("the disk thread ended")),
                },
                Some(event) = self.background.next() => self.core.handle(event?),
                Ok(()) = self.disk.space.changed() => {
                    let bytes = self.disk.space.borrow_and_update().free_bytes;
                    self.core.handle(ReplicatorCoreEvent::FreeSpace { bytes });
                }
                () = self.executor.forward_next(&mut self.core, stopping) => {}
                Some(request) = self.inbox.requests.recv() => self.handle_request(request),
                Some(message) = self.inbox.feed.recv(), if self.core.accepts_feed() => self.handle_node_message(message),
                () = &mut self.wake, if self.wake_set => {
                    self.wake_set = false;
                    self.core.handle(ReplicatorCoreEvent::Wake);
                }
                unix_millis = next_tick(&mut self.ticks) => self.core.handle(ReplicatorCoreEvent::Tick { unix_millis }),
                () = stop.cancelled(), if !stopping => {
                    stopping = true;
                    stop_deadline.as_mut().reset(Instant::now() + STOP_MAX);
                    self.core.handle(ReplicatorCoreEvent::Stop);
                }
                () = &mut stop_deadline, if stopping => {
                    warn!("Node {}: stopping without waiting any longer for the executor or the disk", self.node);
                    self.end = Some(Ok(()));
                }
            }
            self.drain_queued_events();
        }
    }

    fn warn_when_promise_ends(&mut self) {
        if self.is_bound_by_promise && !self.core.status().retain_all {
            self.is_bound_by_promise = false;
            warn!(
                "Node {}: its replicator no longer keeps every operation, because it has a cap: it drops old operations from now on",
                self.node
            );
        }
    }

    /// Takes further events that are already queued, so that the core handles many at a time.
    fn drain_queued_events(&mut self) {
        self.executor.take_queued(&mut self.core);
        for _ in 0..BATCH_EVENTS {
            let mut has_taken = false;
            if let Ok((id, outcome)) = self.disk.completions.try_recv() {
                self.core.handle(ReplicatorCoreEvent::Disk(id, outcome));
                has_taken = true;
            }
            if let Ok(request) = self.inbox.requests.try_recv() {
                self.handle_request(request);
                has_taken = true;
            }
            if self.core.accepts_feed()
                && let Ok(message) = self.inbox.feed.try_recv()
            {
                self.handle_node_message(message);
                has_taken = true;
            }
            if !has_taken {
                return;
            }
        }
    }

    fn send_executor_status(&mut self) {
        let status = self.executor.status(&self.core);
        for to_node in self.streams.values() {
            to_node.executor.send_replace(Some(status.clone()));
        }
    }

    /// Sends the progress unless it may wait for the next, because each message wakes the node.
    fn send_progress(&mut self) {
        if let Some((stream, progress)) = self.progress
            && let Some(to_node) = self.streams.get(&stream)
            && !self.core.may_delay(progress, *to_node.progress.borrow())
        {
            to_node.progress.send_replace(progress);
            self.progress = None;
        }
    }

    /// Sends nodes the results that they wait for, as far as the operations are executed.
    fn send_results(&mut self) {
        let wanted = self
            .streams
            .iter_mut()
            .map(|(stream, to_node)| (*stream, &mut to_node.wanted_results));
        for (stream, results) in self.executor.responses(wanted, &self.core) {
            let message = FromReplicator::Results(results).encode();
            if let Some(to_node) = self.streams.get(&stream)
                && to_node.results.try_send(Ok(message)).is_err()
            {
                self.reject(stream, "the node does not read its results");
            }
        }
    }

    fn reject(&mut self, stream: ReplicatorStreamId, why: &str) {
        self.core.handle(ReplicatorCoreEvent::NodeClosed { stream });
        self.end_stream(stream, wire::invalid(why));
    }

    fn handle_request(&mut self, request: ReplicatorCoreRequest) {
        self.last_id += 1;
        match request {
            ReplicatorCoreRequest::Open {
                stream,
                hello,
                to_node,
            } => {
                self.core
                    .handle(ReplicatorCoreEvent::NodeOpened { stream, hello });
                if self.core.stream() == Some(stream) {
                    publish(&self.inbox.node_rejects_erasure, to_node.rejects_erasure);
                }
                self.streams.insert(stream, to_node);
            }
            ReplicatorCoreRequest::OtherVersion(mismatch) => {
                self.core
                    .handle(ReplicatorCoreEvent::NodeOfOtherVersion(mismatch));
            }
            ReplicatorCoreRequest::Close { stream } => {
                self.streams.remove(&stream);
                self.core.handle(ReplicatorCoreEvent::NodeClosed { stream });
            }
            ReplicatorCoreRequest::Fetch {
                from,
                to,
                bytes_max,
                response,
            } => {
                let id = OperationFetchId(self.last_id);
                self.fetches.insert(id, response);
                self.core.handle(ReplicatorCoreEvent::Fetch {
                    id,
                    from,
                    to,
                    bytes_max,
                });
            }
            ReplicatorCoreRequest::ReadIndex { response } => {
                self.forget_abandoned_reads();
                let id = ReadIndexId(self.last_id);
                self.read_indexes.insert(id, response);
                self.core.handle(ReplicatorCoreEvent::ReadIndex { id });
            }
            ReplicatorCoreRequest::EraseNow(erasure) => {
                self.core.handle(ReplicatorCoreEvent::EraseNow(erasure));
            }
            ReplicatorCoreRequest::Scrub { response } => {
                self.core.handle(ReplicatorCoreEvent::Scrub);
                let _ = response.send(self.core.status().scrubs);
            }
            ReplicatorCoreRequest::ListChunks { done } => {
                self.listings.retain(|call| !call.is_closed());
                self.listings.push(done);
                self.core.handle(ReplicatorCoreEvent::ListChunks);
            }
            ReplicatorCoreRequest::ListParked {
                selection,
                after,
                limit,
                response,
            } => {
                // The caller may have disconnected.
                let _ = response.send(self.core.parking().page(
                    &selection,
                    after,
                    limit,
                    self.core.executed(),
                ));
            }
            ReplicatorCoreRequest::Command { command, response } => {
                self.executor.command(command, response, &mut self.core);
            }
            ReplicatorCoreRequest::RetentionUsed { operations, response } => {
                let used = |(index, age)| self.core.retention_used(index, age);
                let _ = response.send(operations.into_iter().map(used).collect());
            }
        }
    }

    /// Removes reads whose clients no longer wait.
    fn forget_abandoned_reads(&mut self) {
        let core = &mut self.core;
        self.read_indexes.retain(|id, response| {
            if response.is_closed() {
                core.handle(ReplicatorCoreEvent::ReadIndexAbandoned { id: *id });
            }
            !response.is_closed()
        });
    }

    fn handle_node_message(&mut self, InboundNodeMessage { stream, message }: InboundNodeMessage) {
        match &message {
            ToReplicator::Feed(operations) => self.inbox.look_for_subjects(operations),
            ToReplicator::Copied(copied)
                if self
                    .inbox
                    .first_subject
                    .borrow()
                    .is_none_or(|first| copied.first < first) =>
            {
                // The core rejects an invalid copy.
                self.inbox.look_for_subjects(&copied.unpack().unwrap_or_default());
            }
            _ => {}
        }
        match (message, self.streams.get_mut(&stream)) {
            (ToReplicator::ResultsWanted { mut indexes }, Some(to_node)) => {
                let outdated = indexes.extract_if(.., |index| self.core.parking().may_be_outdated(*index));
                to_node.wanted_results.postpone(outdated);
                if !to_node.wanted_results.add(indexes) {
                    self.reject(stream, "the node waits for too many results");
                }
            }
            (message @ ToReplicator::Leading(_), Some(to_node)) => {
                to_node.wanted_results.resume_postponed();
                self.core
                    .handle(ReplicatorCoreEvent::Received { stream, message });
            }
            (ToReplicator::Consumers(mut control), _) => {
                if let ConsumersControl::ReviewExpiry(request) = &mut control {
                    self.core.add_parked_to(Arc::make_mut(request));
                }
                self.forward_to_consumers(stream, consumers::EpochMessage::Control(control));
            }
            (ToReplicator::Answer(answer), _)
                if matches!(answer.id.proposer, Proposer::Consumers | Proposer::Schedules) =>
            {
                self.forward_to_consumers(stream, consumers::EpochMessage::Answer(answer));
            }
            (message, _) => self
                .core
                .handle(ReplicatorCoreEvent::Received { stream, message }),
        }
    }

    fn forward_to_consumers(&mut self, stream: ReplicatorStreamId, message: consumers::EpochMessage) {
        self.update_consumer_stream();
        if !self.consumers.forward(stream, message) {
            self.reject(stream, "too many messages about consumers are pending");
        }
    }

    fn update_consumer_stream(&mut self) {
        let current = self.core.stream();
        self.consumers
            .set_stream(current.and_then(|stream| Some((stream, self.streams.get(&stream)?))));
    }

    /// Carries out effects until there are none.
    fn run_effects(&mut self) {
        // The watches of archivers have to learn of a raise before they can read an operation that follows it.
        publish(&self.inbox.feature_level, self.core.feature_level());
        // Caches have to learn of an erasure or a cutoff before anybody learns of its commit.
        self.inbox.chunks.update(self.core.readable_chunks());
        let erasure = self.core.erasure();
        publish(&self.inbox.last_erasure, erasure.last);
        publish(&self.inbox.cutoffs, Arc::clone(self.core.cutoffs()));
        publish(
            &self.inbox.durable_cutoffs,
            Arc::clone(self.core.durable_cutoffs()),
        );
        self.background.watch_erasures(erasure);
        loop {
            let effects = self.core.effects();
            self.executor.note_counted(&mut self.core);
            if self.executor.has_new_status(&self.core) {
                self.send_executor_status();
            }
            if effects.is_empty() {
                break;
            }
            // The executor reads the cluster when it reconnects or gets its first operations.
            publish(&self.inbox.cluster, self.core.cluster());
            for effect in effects {
                self.run_effect(effect);
            }
        }
        self.send_progress();
        self.send_results();
        self.update_consumer_stream();
        self.publish();
        if !self.listings.is_empty() && !self.core.is_listing_chunks() {
            for call in self.listings.drain(..) {
                let _ = call.send(());
            }
        }
    }

    fn run_effect(&mut self, effect: ReplicatorCoreEffect) {
        match effect {
            ReplicatorCoreEffect::Disk(id, op) => {
                // The driver need not wait: the queue holds as many operations as the core allows.
                if let Err(error) = self.disk.operations.try_send((id, op)) {
                    self.end = Some(Err(anyhow!("the disk's thread takes no operations: {error}")));
                }
            }
            ReplicatorCoreEffect::Compress(work) => self.background.compress(work),
            // Most reads need one block, which takes less time than a switch to another thread and back.
            ReplicatorCoreEffect::Decompress(job) => {
                self.core.handle(ReplicatorCoreEvent::Decompressed(job.run()));
            }
            ReplicatorCoreEffect::Search(search) => self.background.search(search),
            ReplicatorCoreEffect::Position(stream, position) => {
                self.send_to_node(stream, FromReplicator::Position(position));
                self.send_executor_status();
            }
            ReplicatorCoreEffect::Progress(stream, progress) => {
                self.progress = Some((stream, progress));
                self.send_progress();
            }
            ReplicatorCoreEffect::Snapshot(stream, snapshot) => {
                self.consumers.snapshot_taken(snapshot.position.index);
                if let Some(to_node) = self.streams.get(&stream) {
                    // Only the latest snapshot matters.
                    self.snapshot_task.take().inspect(AbortHandle::abort);
                    self.snapshot_task = snapshot_chunks::send(
                        snapshot,
                        self.executor.take_spool(),
                        &self.data_dir,
                        to_node.chunks.clone(),
                    );
                    self.metrics.snapshots_taken.inc();
                }
            }
            ReplicatorCoreEffect::Propose(stream, proposal) => {
                if let Some(to_node) = self.streams.get(&stream) {
                    to_node.proposals.send(proposal);
                }
            }
            ReplicatorCoreEffect::Executor(order) => {
                if let Err(error) = self.executor.handle_request(order, &self.core) {
                    self.end = Some(Err(error));
                }
            }
            ReplicatorCoreEffect::RequestReadIndex(stream, id) => {
                if !self.send_to_node(stream, FromReplicator::ReadIndex { id: id.0 }) {
                    // The request was not sent, so the read fails as it would if the node knew no leader.
                    let message = ToReplicator::ReadIndexResponse {
                        id: id.0,
                        index: None,
                    };
                    self.core
                        .handle(ReplicatorCoreEvent::Received { stream, message });
                }
            }
            ReplicatorCoreEffect::Query {
                stream,
                id,
                executed,
                query,
            } => self.query_executor(stream, id, executed, query),
            ReplicatorCoreEffect::Close(stream, rejection) => {
                self.end_stream(stream, wire::rejected(&rejection));
            }

            ReplicatorCoreEffect::Trace(core::ReplicatorProgressMessage::Replicated { from }) => {
                self.trace_logs.replicate_log.log(ReplicateLogLine {
                    node: self.node,
                    from,
                });
            }
            ReplicatorCoreEffect::Trace(core::ReplicatorProgressMessage::Committed(commit)) => {
                self.trace_logs.commit.log(CommitLine {
                    node: self.node,
                    commit,
                });
            }
            ReplicatorCoreEffect::Fetched { id, result, commit } => {
                if let Some(response) = self.fetches.remove(&id) {
                    // The client may have disconnected.
                    let _ = response.send(result.map(|operations| (operations, commit)));
                }
            }
            ReplicatorCoreEffect::ReadIndexReady(id, result) => {
                if let Some(response) = self.read_indexes.remove(&id) {
                    let _ = response.send(result);
                }
            }
            ReplicatorCoreEffect::WakeIn(delay) => {
                self.wake.as_mut().reset(Instant::now() + delay);
                self.wake_set = true;
            }
            ReplicatorCoreEffect::Notice(notice) => self.log_notice(&notice),
            ReplicatorCoreEffect::Fatal(why) => self.end = Some(Err(anyhow!(why))),
            ReplicatorCoreEffect::Quarantine { cluster, why, fork } => {
                self.end = Some(Err(self.begin_quarantine(cluster, fork, why)));
            }
            ReplicatorCoreEffect::Stopped => self.end = Some(Ok(())),
        }
    }

    /// Marks the data directory for quarantine at the next start, since its files are still open. Returns the
    /// error.
    fn begin_quarantine(
        &self,
        cluster: ClusterId,
        fork: Option<HistoryForkPoint>,
        why: String,
    ) -> anyhow::Error {
        let marked = match fork {
            Some(fork) => fork::record(&self.data_dir, cluster, fork),
            None => quarantine::begin(&self.data_dir, &cluster).map(drop),
        };
        match marked {
            Ok(()) => anyhow!(why),
            Err(error) => anyhow!(
                "{why}; its data in {} could not be marked for that: {error}; they may be the only copy of some operations, so delete \
                 nothing, and move the data away by hand",
                self.data_dir.display()
            ),
        }
    }

    /// Passes a query to the executor, if there is room for the response.
    fn query_executor(
        &mut self,
        stream: ReplicatorStreamId,
        id: u64,
        executed: OperationPosition,
        text: Bytes,
    ) {
        let Some(to_node) = self.streams.get(&stream) else {
            return;
        };
        let Ok(slot) = to_node.query_responses.clone().try_reserve_owned() else {
            return self.reject(stream, "too many queries are pending");
        };
        self.executor.query(PendingExecutorQuery {
            id,
            executed,
            text,
            slot,
        });
    }

    fn end_stream(&mut self, stream: ReplicatorStreamId, why: tonic::Status) {
        if let Some(to_node) = self.streams.remove(&stream) {
            // The queue is only full if the node does not read.
            let _ = to_node.messages.try_send(Err(why));
            to_node.done.cancel();
        }
    }

    fn log_notice(&self, notice: &ReplicatorNotice) {
        if let ReplicatorNotice::Log(LogStorageNotice::Restored { .. }) = notice {
            self.metrics.snapshots_restored.inc();
        }
        if let ReplicatorNotice::Log(LogStorageNotice::UnfinishedExpired { unfinished, time, .. }) = notice
            && raftlog_process::clock::wall() <= *time + notices::LOSS_COUNTED_FOR
        {
            self.metrics.expired_unfinished.inc_by(unfinished.operations);
        }
        notices::log(notice);
    }

    /// Sends a message to a node. Returns whether there was room for it.
    fn send_to_node(&self, stream: ReplicatorStreamId, message: FromReplicator) -> bool {
        self.streams
            .get(&stream)
            .is_some_and(|to_node| to_node.messages.try_send(Ok(message.encode())).is_ok())
    }

    /// Publishes the status of the core.
    fn publish(&mut self) {
        self.inbox.chunks.update(self.core.readable_chunks());
        let status = self.core.status();
        let commit = status.commit.index;
        let ready = status.readiness.ready;
        let dropped = status.before_first;
        let is_away = status.connected.is_none();
        *self.inbox.status.lock().unwrap_or_else(PoisonError::into_inner) = status;
        publish(&self.inbox.commit, commit);
        publish(&self.inbox.dropped, dropped);
        self.inbox.disconnected.send_if_modified(|since| {
            let has_changed = since.is_some() != is_away;
            if has_changed {
                *since = is_away.then(std::time::Instant::now);
            }
            has_changed
        });
        publish(&self.inbox.ready, ready);
    }
}

/// Wakes the receivers only if the value has changed.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|published| std::mem::replace(published, value) != *published);
}
