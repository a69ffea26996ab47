//! Routes events to the parts of the replicator, and coordinates those parts.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use raftlog_executors::{
    ExecutionCore, ExecutionCoreAccess, ExecutorEvent, ExecutorKind, ExecutorRequest, PARKING_FILES,
    ParkedOperationsCore,
};
use raftlog_history::{
    DiskReadPurpose, LogStorageNotice, ReplicatorDurableState, ReplicatorLog, ReplicatorLogDiskEvent,
    ReplicatorNodeBinding, STORE_IDENTITY,
};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_planted::plant;
use raftlog_replicate_log::expiry::{ExpiryCutoffs, ExpiryReviewRequest};
use raftlog_replicate_log::{
    CopiedOperations, ErasureProgress, LogOperation, NodeHandshake, OperationPosition, ReplicatorPosition,
    ReplicatorProgress, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};
use raftlog_storage::{DiskBackend, StorageOpenError};

use super::config::ReplicatorCoreConfig;
use super::effect::{NodeStreamRejection, ReplicatorCoreEffect, ReplicatorNotice};
use super::event::{ReadIndexId, ReplicatorCoreEvent};
use super::node_stream::NodeConnectionState;
use super::node_stream::admission::NodeAdmissionCheck;
use super::node_stream::deferred::DeferredNodeMessages;
use super::node_stream::feed::FeedRejection;
use super::node_stream::incoming::IncomingSnapshot;
use super::requests::{PendingOperationFetches, ReadIndexWaiters};
use super::status::{ReplicatorCoreStatus, ReplicatorReadiness};

/// A state machine that is further behind its node's snapshot restores that, so that its restart does not take longer as the history grows.
const REPLAYED_OPERATIONS_MAX: u64 = 1_000_000;

/// The replicator: its log, the execution of that log, the stream of its node, and requests of clients.
#[derive(Debug)]
pub struct ReplicatorCore {
    config: ReplicatorCoreConfig,
    pairing: ReplicatorNodeBinding,
    log: ReplicatorLog,
    execution: ExecutionCore,
    parking: ParkedOperationsCore,
    link: NodeConnectionState,
    deferred: DeferredNodeMessages,
    fetches: PendingOperationFetches,
    read_indexes: ReadIndexWaiters,
    phase: ReplicatorPhase,
    /// Nothing is executed until the node has restored its newest snapshot, or says that none follows. The rules of a state machine may
    /// have changed since the operations before that snapshot, so applying them again could give another state than other members have.
    awaits_snapshot: bool,
    /// The [lacking operation](Self::lacking_operation) that the position on the node's stream names.
    announced_lacking: Option<OperationIndex>,
    /// The last [`ToReplicator::StateSnapshot`] on the node's stream.
    state_snapshot: OperationIndex,
    /// From the last [`ToReplicator::Start`]; 0 with an explicit `--retain-all`, whose executor gets every operation.
    new_member_after: OperationIndex,
    effects: Vec<ReplicatorCoreEffect>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReplicatorPhase {
    Running,
    Stopping,
    Ended,
}

impl ReplicatorCore {
    /// Opens the data directory behind `disk`, or initializes it if it is empty. `random` provides the identity
    /// of a new directory.
    ///
    /// # Errors
    /// The directory belongs to another node or binary, the log is corrupt, the disk fails, or parked operations would be lost with
    /// these settings. Each error is one line.
    pub fn open(
        config: ReplicatorCoreConfig,
        disk: &mut dyn DiskBackend,
        random: &mut dyn rand::Rng,
    ) -> Result<Self, StorageOpenError> {
        let (pairing, mut log, state) = raftlog_history::open(&config.log, disk, random)?;
        let mut effects = Vec::new();
        if log.commit().index > OperationIndex(0) {
            log.finish_commit(&mut effects);
        }
        // With a cap, a snapshot may replace the log, and no start message follows that would end the wait.
        let awaits_snapshot = config.starts_from_snapshot
            && config.log.cap.is_none()
            && config.execution.executor.has_state()
            && state.executed.index <= log.base().index;
        Ok(Self {
            awaits_snapshot,
            announced_lacking: None,
            state_snapshot: OperationIndex(0),
            new_member_after: OperationIndex(0),
            pairing,
            log,
            execution: ExecutionCore::new(config.execution.clone(), state.executed, state.mark),
            parking: ParkedOperationsCore::open(&config.execution, disk, &state)?,
            link: NodeConnectionState::default(),
            deferred: DeferredNodeMessages::default(),
            fetches: PendingOperationFetches::new(&config),
            read_indexes: ReadIndexWaiters::new(&config),
            phase: ReplicatorPhase::Running,
            effects,
            config,
        })
    }

    /// Sets the port for clients, which the node reports. With `--listen` at port 0, it is known only after the log is opened.
    pub fn set_client_port(&mut self, client_port: u16) {
        self.config.client_port = client_port;
    }

    /// Handles an event. [`ReplicatorCore::effects`] returns the results.
    pub fn handle(&mut self, event: ReplicatorCoreEvent) {
        if self.phase == ReplicatorPhase::Ended {
            return;
        }
        match event {
            ReplicatorCoreEvent::NodeOpened { stream, hello } => self.node_opened(stream, &hello),
            ReplicatorCoreEvent::NodeOfOtherVersion(mismatch) => {
                if self.link.met_other_version(&mismatch) {
                    self.notice(ReplicatorNotice::Rejected(NodeStreamRejection::OtherVersion(
                        mismatch,
                    )));
                }
            }
            // The stream has ended or was replaced.
            ReplicatorCoreEvent::Received { stream, .. } | ReplicatorCoreEvent::NodeClosed { stream }
                if self.link.stream() != Some(stream) => {}
            ReplicatorCoreEvent::Received { message, .. } if self.has_to_defer(&message) => {
                self.deferred.push(message);
            }
            ReplicatorCoreEvent::Received { stream, message } => self.apply_message(stream, message),
            ReplicatorCoreEvent::NodeClosed { .. } => _ = self.take_stream(),
            ReplicatorCoreEvent::Disk(STORE_IDENTITY, outcome) => {
                if let Err(error) = self.pairing.stored(outcome) {
                    self.end(ReplicatorCoreEffect::Fatal(error.to_string()));
                }
            }
            ReplicatorCoreEvent::Disk(PARKING_FILES, outcome) => {
                if let Err(why) = self.parking.disk_done(outcome) {
                    self.end(ReplicatorCoreEffect::Fatal(why.to_string()));
                }
            }
            ReplicatorCoreEvent::Disk(id, outcome) => match self.log.disk_done(id, outcome) {
                Ok(events) => {
                    for event in events {
                        self.log_event(event);
                    }
                    self.apply_deferred();
                }
                Err(error) => self.end(ReplicatorCoreEffect::Fatal(error.to_string())),
            },
            ReplicatorCoreEvent::Compressed(compressed) => {
                if let Err(damage) = self.log.compressed(compressed) {
                    self.end(ReplicatorCoreEffect::Fatal(format!("cannot seal the next chunk, because {damage}: nothing was dropped; check memory and disk, and start again")));
                }
            }
            ReplicatorCoreEvent::Searched(chunks) => self.log.searched(chunks),
            ReplicatorCoreEvent::EraseNow(erasure) => self.log.erase_now(erasure),
            ReplicatorCoreEvent::CheckChunks(now) => self.log.check_chunks(now),
            ReplicatorCoreEvent::ListChunks => self.log.list_chunks(),
            ReplicatorCoreEvent::Scrub => self.log.request_scrub(),
            ReplicatorCoreEvent::Executor(event) => self.executor_event(event),
            ReplicatorCoreEvent::Fetch {
                id,
                from,
                to,
                bytes_max,
            } => {
                self.fetches
                    .fetch(id, from, to, bytes_max, &mut self.log.reader(), &mut self.effects);
            }
            ReplicatorCoreEvent::ReadIndex { id } => {
                self.read_indexes
                    .request(id, self.link.started(), &mut self.effects);
            }
            ReplicatorCoreEvent::ReadIndexAbandoned { id } => self.read_indexes.abandon(id),
            ReplicatorCoreEvent::Tick { unix_millis } => self.log.tick(unix_millis),
            ReplicatorCoreEvent::FreeSpace { bytes } => self.log.free_space_changed(bytes),
            ReplicatorCoreEvent::Wake => {
                for event in self.log.woken() {
                    self.log_event(event);
                }
                self.log.write(&self.durable_state());
                self.parking.woken(&mut self.effects);
                self.apply_deferred();
            }
            ReplicatorCoreEvent::Stop => {
                self.phase = ReplicatorPhase::Stopping;
                if let Some(stream) = self.take_stream() {
                    self.effects
                        .push(ReplicatorCoreEffect::Close(stream, NodeStreamRejection::Stopping));
                }
            }
        }
        self.assert_invariants();
    }

    /// Returns the actions for the driver, in order. Call this after every [`ReplicatorCore::handle`], or after a
    /// batch of them.
    pub fn effects(&mut self) -> Vec<ReplicatorCoreEffect> {
        if self.phase != ReplicatorPhase::Ended {
            self.advance();
            self.assert_invariants();
        }
        std::mem::take(&mut self.effects)
    }

    /// Whether the core takes more messages from the node. It does not while too much waits for the disk or
    /// the executor, or while a complete snapshot waits. Until then, messages stay in the stream, whose flow
    /// control stops the node. A replicator that keeps its history takes them on a full disk nevertheless, and defers the operations.
    pub fn accepts_feed(&self) -> bool {
        if self.is_deferring() {
            self.deferred.bytes() < self.config.deferred_bytes_max
        } else {
            self.can_apply_messages()
        }
    }

    fn is_deferring(&self) -> bool {
        let lacks_space = self.log.is_disk_full() && !self.log.has_room();
        let takes_snapshot = self.log.is_installing() || self.link.incoming().is_some();
        !self.deferred.is_empty() || (lacks_space && self.log.keeps_history() && !takes_snapshot)
    }

    fn can_apply_messages(&self) -> bool {
        let is_checked = self.execution.is_checked();
        let takes_chunk = self
            .link
            .incoming()
            .is_none_or(|snapshot| snapshot.takes_chunk(is_checked));
        let has_room = self.log.has_room() && self.link.later_beginning().is_none();
        has_room && takes_chunk && self.parking.takes_chunk() && !self.waits_for_executor()
    }

    /// The cluster of this replicator; absent until it has met a node.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.pairing.cluster()
    }

    /// The stream of the node whose messages count now.
    pub fn stream(&self) -> Option<ReplicatorStreamId> {
        self.link.stream()
    }

    /// The cluster's feature level, if it is known to cover all committed operations. The directory does not record it, so it is unknown
    /// until the node has told it to this process, and again once operations are copied from other members.
    pub fn feature_level(&self) -> Option<FeatureLevel> {
        self.link.feature_level
    }

    /// How far the erasures are applied to the files.
    pub fn erasure(&self) -> ErasureProgress {
        self.log.erasure_progress()
    }

    /// The cutoffs of this member.
    pub fn cutoffs(&self) -> &Arc<ExpiryCutoffs> {
        self.log.expiry().cutoffs()
    }

    /// See [`ReplicatorLog::durable_cutoffs`].
    pub fn durable_cutoffs(&self) -> &Arc<ExpiryCutoffs> {
        self.log.durable_cutoffs()
    }

    /// See [`ReplicatorLog::is_listing_chunks`].
    pub fn is_listing_chunks(&self) -> bool {
        self.log.is_listing_chunks()
    }

    /// See [`ReplicatorLog::retention_used`].
    pub fn retention_used(&self, index: OperationIndex, age: Duration) -> f64 {
        self.log.retention_used(index, age)
    }

    /// The operations that the executor has passed without executing them.
    pub fn parking(&self) -> &ParkedOperationsCore {
        &self.parking
    }

    /// Tells a review of expiry which parked operations hold its rules back.
    pub fn add_parked_to(&self, request: &mut ExpiryReviewRequest) {
        for rule in request.rules.iter() {
            if let Some(first) = self.parking.first_with_prefix(rule.prefix()) {
                request.first_parked.insert(rule.prefix().to_owned(), first);
            }
        }
    }

    /// The position that a node receives when it connects.
    pub fn position(&self) -> ReplicatorPosition {
        let first = self.log.first_index();
        let last = self.log.last();
        ReplicatorPosition {
            cluster_id: self.pairing.cluster(),
            member_id: self.pairing.member(),
            first_index: if last.index < first {
                OperationIndex(0)
            } else {
                first
            },
            last,
            commit: self.log.commit(),
            executed: self.execution.executed(),
            needs_state: self.execution.needs_state(),
            on_leader: self.execution.is_on_leader(),
            client_port: self.config.client_port,
            executes_all: self.config.execution.parks && !self.execution.is_on_leader(),
            awaits_snapshot: self.wants_snapshot(),
            lacking_operation: self.lacking_operation(),
            directory_level: self.log.durable_state().feature_level(),
            cap: self.config.log.cap,
            base: self.log.base(),
        }
    }

    /// The indexes that the node is told whenever they change.
    pub fn progress(&self) -> ReplicatorProgress {
        let on_disk = self.log.writing().durable_executed();
        ReplicatorProgress {
            last_index: self.log.last().index,
            commit_index: self.log.commit().index,
            executed_index: self.execution.executed().index,
            durable_executed_index: self.execution.durable_executed(on_disk).index,
            leading_term: self.execution.leader_term(),
            first_index: self.log.first_index(),
            disk_full: self.log.is_disk_full(),
            wake_at: self.execution.wake_at(),
            parking_version: self.parking.version(),
            last_output: self.execution.last_output(),
            history: self.log.kept_history(),
            wanted_snapshot: if self.config.execution.executor.has_state() {
                self.log.expirable_through()
            } else {
                OperationIndex(0)
            },
        }
    }

    /// Whether this report of progress may wait for the next. It may if it differs from the one that the node was `told` only in the last
    /// index and the commit index, and the executor is about to report on those operations. If the executor takes long, the wait ends
    /// with the next write: after
    /// [`ReplicatorLogConfig::write_delay`](raftlog_history::ReplicatorLogConfig::write_delay), or well before the node has to stop sending.
    pub fn may_delay(&self, progress: ReplicatorProgress, told: ReplicatorProgress) -> bool {
        let confirmed = ReplicatorProgress {
            last_index: progress.last_index,
            commit_index: progress.commit_index,
            ..told
        };
        progress == confirmed && self.execution.operations() > 0 && self.log.writing().unwritten_bytes() > 0
    }

    /// The values for `/status` and metrics.
    pub fn status(&self) -> ReplicatorCoreStatus {
        let position = self.position();
        let wal = self.log.wal();
        let writing = self.log.writing();
        let compaction = self.log.compaction();
        ReplicatorCoreStatus {
            node: self.config.log.node,
            cluster: position.cluster_id,
            parent: self.link.parent(),
            member: position.member_id,
            connected: self.link.stream().map(|_| self.config.log.node),
            compacted_through: self.log.dropped(),
            before_first: self.log.before_first(),
            held_schedule: self.log.held_schedule(),
            history_room_bytes: compaction.room_bytes(),
            history_cut_short: compaction.is_cut_short(),
            retain_all: self.log.keeps_history(),
            first_index: position.first_index,
            last: position.last,
            commit: position.commit,
            attributes_from: self.log.committed_attributes_from(),
            executed: position.executed,
            durable_executed: self.progress().durable_executed_index,
            mark: self.execution.mark().map(|mark| mark.index),
            executes_in: self.execution.leader_term(),
            snapshot_kept: compaction.snapshot_kept(),
            persisted: writing.persisted(),
            executing_operations: self.execution.operations(),
            parked: self.parking.counts(),
            waits_for_executor: self.waits_for_executor(),
            unpersisted_bytes: writing.unpersisted_bytes() + self.deferred.bytes(),
            cached_bytes: self.log.cached_bytes(),
            wal_bytes: wal.disk_bytes(),
            chunk_bytes: self.log.chunk_bytes(),
            erasure: self.erasure(),
            audit: self.log.audit_status(),
            scrubs: self.log.scrubs(),
            chunks_to_erase: self.log.chunks_to_erase(),
            expiry: Arc::clone(self.log.expiry()),
            chunks_to_expire: self.log.chunks_to_expire(),
            history: self.log.kept_history(),
            wal_segments: wal.segments(),
            unverified_bytes: self.log.unverified_bytes(),
            disk_full: self.log.is_disk_full(),
            readiness: self.readiness(),
        }
    }

    /// The replicator is ready once it has every operation that was committed when it met its node, or as
    /// many as its executor lets it take. It stays ready while the node is disconnected, but not if a node of
    /// another cluster connects instead. Execution does not affect readiness.
    pub fn readiness(&self) -> ReplicatorReadiness {
        let node = self.config.log.node;
        let commit = self.log.commit().index;
        let is_full = self.log.is_disk_full();
        let not_ready = |reason: String| ReplicatorReadiness {
            ready: false,
            reason: if is_full {
                format!("disk is full; {reason}")
            } else {
                reason
            },
        };
        if let Some(rejection) = self.link.rejection() {
            return not_ready(rejection.to_string());
        }
        match (self.link.ready_at(), self.link.stream()) {
            (None, None) => not_ready(format!("waiting for node {node} to connect")),
            (None, Some(_)) => not_ready(format!("waiting for node {node} to say where to start")),
            (Some(target), _) if target > commit && !self.snapshot_waits_for_executor() => not_ready(
                format!("catching up: holds {commit} of {target} committed operations"),
            ),
            (Some(_), _) => {
                let full = if is_full { "; disk is full" } else { "" };
                let behind = if self.snapshot_waits_for_executor() {
                    "; a snapshot waits for the executor"
                } else if self.waits_for_executor() {
                    "; takes no more until the executor catches up"
                } else {
                    ""
                };
                let executed = self.execution.executed().index;
                let reason = format!("commit index {commit}, executed index {executed}{full}{behind}");
                ReplicatorReadiness { ready: true, reason }
            }
        }
    }

    /// Asserts the invariants of all parts, in constant time. No message, file or full disk can violate them: such input is rejected before
    /// it changes any state.
    fn assert_invariants(&self) {
        // A fatal error may leave a message half applied. Planted bugs test the simulator's own checks.
        if self.phase == ReplicatorPhase::Ended || raftlog_planted::planted_bug().is_some() {
            return;
        }
        self.log.assert_invariants();
        self.execution.assert_invariants(self.log.commit().index);
        self.parking.assert_invariants(&self.execution);
        self.link.assert_invariants(&self.log);
    }

    /// Does everything that has become possible. This runs once for a batch of events.
    fn advance(&mut self) {
        self.adopt_when_known();
        self.follow_marks();
        self.advance_parking();
        self.execution
            .fetch_outputs(self.log.commit().index, &mut self.effects);
        self.execute_more();
        if let Some(index) = self.execution.needed_expired_operation()
            && !self.config.starts_from_snapshot
        {
            return self.end(ReplicatorCoreEffect::Fatal(format!(
                "the state machine needs operation {index}, which has expired, and --replay rules out a snapshot: start the replicator \
                 without --replay"
            )));
        }
        self.request_snapshot_when_needed();
        self.install_when_idle();
        // Execution does not affect readiness, even if operations are held back for the executor.
        if self.waits_for_executor() {
            self.link.lower_ready_at(self.log.commit().index);
        }
        if !self.is_restoring() {
            self.log.compact_when_due(self.final_executed());
        }
        if self.phase == ReplicatorPhase::Running {
            self.limit_holes();
            self.log.seal_when_due(&mut self.effects);
        }
        let state = self.durable_state();
        let is_stopping = self.phase == ReplicatorPhase::Stopping;
        self.log.write_when_due(&state, is_stopping, &mut self.effects);
        if !self.deferred.is_empty() && self.can_apply_messages() {
            // Only an event may commit operations, because the driver publishes their erasures and cutoffs before it takes the effects.
            self.log
                .wake_for_write(self.log.is_disk_full(), &mut self.effects);
        }
        self.log.evict();
        self.link.report(self.progress(), &mut self.effects);
        let on_disk = self.log.writing().durable_executed();
        let kept = self.log.compaction().snapshot_kept();
        self.link.serve_snapshot_request(&mut self.effects, |effects| {
            if self.parking.is_searching_copies() {
                return None;
            }
            let (position, state) =
                self.execution
                    .snapshot(on_disk, kept, &mut self.log.reader(), effects)?;
            Some((position, self.parking.snapshot().unwrap_or(state)))
        });
        self.log.start_disk_operations(&mut self.effects);
        if is_stopping
            && self.execution.operations() == 0
            && self.log.is_written(&state)
            && self.pairing.is_idle()
            && self.parking.is_saved()
        {
            self.end(ReplicatorCoreEffect::Stopped);
        }
    }

    /// Lets expiry make holes only of operations that the executor will not need again.
    fn limit_holes(&mut self) {
        if self.cutoffs().is_empty() {
            return;
        }
        let executed = if self.log.is_disk_full() {
            // The executed index may wait for the space that expiry frees. If a crash loses it, the executor passes over the holes.
            self.execution.final_executed(self.execution.executed()).index
        } else {
            self.final_executed()
        };
        plant!(HoleBeforeExecution, let executed = OperationIndex::MAX);
        let mut through = executed.min(self.parking.holes_through(self.log.expiry().cutoffs()));
        plant!(HoleBeforeSnapshot, return self.log.allow_holes_through(through));
        if self.config.execution.executor.has_state() {
            through = through.min(self.state_snapshot);
        }
        self.log.allow_holes_through(through);
    }

    /// An operation that the executor needs, and that only a snapshot can replace: a state machine has met a hole, or a parked operation
    /// has no copy. The log has to continue that snapshot.
    fn lacking_operation(&self) -> Option<OperationIndex> {
        let lacking = self
            .execution
            .needed_expired_operation()
            .or(self.parking.needed_snapshot())?;
        Some(lacking.max(self.log.base().index))
    }

    fn wants_snapshot(&self) -> bool {
        self.awaits_snapshot || self.lacking_operation().is_some()
    }

    /// Closes the stream if the executor has come to need a snapshot. The node learns that from the position on the next stream.
    fn request_snapshot_when_needed(&mut self) {
        if self.link.incoming().is_some() || self.log.is_installing() {
            return;
        }
        let lacking = self.lacking_operation();
        if std::mem::replace(&mut self.announced_lacking, lacking) != lacking
            && let Some(index) = lacking
        {
            return self.close_stream(NodeStreamRejection::NeedsSnapshot { index });
        }
        let index = self.state_snapshot;
        let is_far_behind = index.since(self.execution.executed().index) > REPLAYED_OPERATIONS_MAX
            && self.execution.applied() == Some(self.execution.executed().index);
        if is_far_behind
            && self.config.log.cap.is_none()
            && self.config.starts_from_snapshot
            && !self.config.retain_all
            && !self.wants_snapshot()
        {
            self.awaits_snapshot = true;
            self.close_stream(NodeStreamRejection::NeedsSnapshot { index });
        }
    }

    /// The node has no snapshot that replaces the [lacking operation](Self::lacking_operation), and expects none.
    fn no_snapshot_helps(&mut self) -> Result<(), FeedRejection> {
        if self.announced_lacking.is_none() || self.announced_lacking != self.lacking_operation() {
            return Ok(());
        }
        if let Some(index) = self.execution.needed_expired_operation() {
            return Err(FeedRejection::Fatal(format!(
                "the state machine needs operation {index}, which has expired, and no snapshot of a state machine covers it: a state \
                 machine cannot be added once operations have expired; start the replicator with its earlier executor, or with \
                 --executor none"
            )));
        }
        self.parking.give_up_missing_copies();
        Ok(())
    }

    fn advance_parking(&mut self) {
        self.parking.advance(
            self.phase == ReplicatorPhase::Stopping,
            self.snapshot_to_install(),
            &mut self.execution,
            &mut self.log.reader(),
            &mut self.effects,
        );
        // The mark or the epoch may have waited for a save.
        self.follow_marks();
        if self.parking.needs_wake() {
            self.log
                .wake_for_write(self.parking.is_disk_full(), &mut self.effects);
        }
    }

    fn executor_event(&mut self, event: ExecutorEvent) {
        match event {
            ExecutorEvent::Executed { through } => self.execution.done(through),
            ExecutorEvent::Report(report) => {
                self.parking.take(report, &mut self.execution, &mut self.effects);
            }
            ExecutorEvent::LoadParked(indexes) => self.parking.load(indexes),
            ExecutorEvent::Command(id, command) => self.parking.command(id, command, &mut self.effects),
            ExecutorEvent::Released => {
                self.execution.released();
                self.follow_marks();
            }
            ExecutorEvent::ExecutorAttached { applied, cluster } => {
                self.execution.attached(applied, cluster);
                self.check_executor_state();
            }
            ExecutorEvent::Deadline { after, wake_at } => self.execution.deadline_reported(after, wake_at),
            ExecutorEvent::Emitted(last) => self.execution.emitted(last),
            ExecutorEvent::Outputs(outputs) => {
                if self.execution.outputs_fetched(outputs.after)
                    && let Some(stream) = self.link.stream()
                {
                    self.effects.push(ReplicatorCoreEffect::Outputs(stream, outputs));
                }
            }
            ExecutorEvent::ExecutorDetached => self.executor_detached(),
            ExecutorEvent::CopyBegun => self.execution.copy_begun(),
            ExecutorEvent::Copied { bytes } => self.execution.copied(bytes),
            ExecutorEvent::RestoreTaken { restore, bytes } => self.link.restore_taken(restore, bytes),
            ExecutorEvent::Restored { restore, result } => {
                if let Err(rejection) = self.link.restored(restore, result) {
                    self.close_stream(rejection);
                }
            }
        }
    }

    fn node_opened(&mut self, stream: ReplicatorStreamId, hello: &NodeHandshake) {
        let admission = NodeAdmissionCheck {
            node: self.config.log.node,
            cluster: self.pairing.cluster(),
            connected: self.link.peer().map(|(cluster, _)| cluster),
            commit: self.log.commit(),
            has_cutoffs: !self.cutoffs().is_empty(),
            seals_history: self.log.durable_state().sealed.is_some(),
        };
        if let Some(quarantine) = admission.quarantine(hello) {
            return self.end(quarantine);
        }
        if self.phase == ReplicatorPhase::Stopping {
            return self
                .effects
                .push(ReplicatorCoreEffect::Close(stream, NodeStreamRejection::Stopping));
        }
        if let Some(rejection) = admission.rejection(hello) {
            self.link.refused(rejection.clone());
            return self.reject(stream, rejection);
        }
        if let Some(old) = self.take_stream() {
            // The node was restarted, and its old connection is still open.
            let node = hello.node;
            self.effects.push(ReplicatorCoreEffect::Close(
                old,
                NodeStreamRejection::Replaced { node },
            ));
        }
        self.link.open(stream, hello);
        self.check_executor_state();
        // While a snapshot is being installed, the position is about to change. It is sent afterwards.
        if !self.log.is_installing() {
            self.effects
                .push(ReplicatorCoreEffect::Position(stream, self.position()));
        }
    }

    fn has_to_defer(&self, message: &ToReplicator) -> bool {
        match message {
            ToReplicator::Feed { .. } | ToReplicator::Copied(_) => self.is_deferring(),
            // These depend on no earlier operation, and neither do the messages that the driver handles itself.
            ToReplicator::Cutoffs(_)
            | ToReplicator::ReadIndexResponse { .. }
            | ToReplicator::TakeSnapshot { .. }
            | ToReplicator::StateSnapshot(_) => false,
            _ => !self.deferred.is_empty(),
        }
    }

    fn apply_deferred(&mut self) {
        while self.phase == ReplicatorPhase::Running
            && self.can_apply_messages()
            && let Some(stream) = self.link.stream()
            && let Some(message) = self.deferred.pop()
        {
            self.apply_message(stream, message);
        }
    }

    fn apply_message(&mut self, stream: ReplicatorStreamId, message: ToReplicator) {
        match self.received(stream, message) {
            Ok(()) => {}
            Err(FeedRejection::Protocol(what)) => {
                let node = self.config.log.node;
                let rejection = NodeStreamRejection::Protocol {
                    node,
                    what: what.to_string(),
                };
                self.close_stream(rejection.clone());
                self.link.refused(rejection);
            }
            Err(FeedRejection::Fatal(why)) => self.end(ReplicatorCoreEffect::Fatal(why)),
        }
    }

    /// Handles a message on the open stream.
    fn received(&mut self, stream: ReplicatorStreamId, message: ToReplicator) -> Result<(), FeedRejection> {
        let has_started = self.link.started().is_some();
        let committed = self.log.commit().index;
        let effects = &mut self.effects;
        match message {
            ToReplicator::Start {
                action,
                commit,
                attributes_from,
                snapshot_follows,
                new_member_after,
            } => {
                self.awaits_snapshot &= snapshot_follows;
                if !snapshot_follows
                    && matches!(
                        action,
                        ReplicatorStartAction::ResumeFrom(_) | ReplicatorStartAction::TruncateTo(_)
                    )
                {
                    self.no_snapshot_helps()?;
                }
                if !self.config.retain_all {
                    self.new_member_after = new_member_after;
                }
                self.start(action, commit)?;
                self.log.attributes_announced(attributes_from);
            }
            ToReplicator::Feed { operations, commit } => {
                if !operations.is_empty() {
                    self.log.note_source(OperationIndex(0));
                }
                let agreed = self.link.feed(operations, &self.config, &mut self.log, effects)?;
                self.commit_to(commit.min(agreed));
            }
            ToReplicator::Leading(leading) => {
                self.execution
                    .check_leading(leading, has_started, committed)
                    .map_err(FeedRejection::Protocol)?;
                if self.execution.is_on_leader() {
                    self.parking.announced(stream, leading);
                }
                self.follow_marks();
            }
            ToReplicator::Parking(_) if !self.execution.is_on_leader() => {
                let what = "it sent parked operations to a replicator with --execute-on every-node";
                return Err(FeedRejection::Protocol(anyhow!(what)));
            }
            ToReplicator::Parking(parking) => self
                .parking
                .committed(stream, parking, committed)
                .map_err(FeedRejection::Protocol)?,
            ToReplicator::ReadIndexResponse { id, index } => {
                self.read_indexes
                    .response_received(ReadIndexId(id), index, committed, effects);
            }
            ToReplicator::Query { .. } if !has_started => {
                return Err(FeedRejection::Protocol(anyhow!(
                    "it sent a query before the start message"
                )));
            }
            // The node sends a query only after this replicator has executed enough, so it does not wait.
            ToReplicator::Query { id, query } => effects.push(ReplicatorCoreEffect::Query {
                stream,
                id,
                executed: self.execution.executed(),
                query,
            }),
            ToReplicator::Cutoffs(cutoffs) => {
                // Unless both logs agree, the same indexes may stand for other operations.
                if has_started && self.pairing.cluster() == self.link.peer().map(|(cluster, _)| cluster) {
                    self.log.raise_cutoffs(&cutoffs);
                }
            }
            // The driver handles these itself.
            ToReplicator::ResultsWanted { .. } | ToReplicator::Consumers(_) => {}
            ToReplicator::FeatureLevel(level) => self.set_feature_level(Some(level)),
            ToReplicator::StateSnapshot(index) => self.state_snapshot = index,
            ToReplicator::SealHistory { retain_all } => self.log.permit_sealing(retain_all, effects),
            ToReplicator::Copied(copied) => self.append_copied(&copied)?,
            ToReplicator::OutputsWanted { after } => self.execution.outputs_wanted(Some(after)),
            ToReplicator::TakeSnapshot { id } => self.link.snapshot_requested(id),
            ToReplicator::Restore { offset, data } => self.restore_chunk(offset, &data)?,
            ToReplicator::SnapshotKept { index } => {
                self.log.snapshot_kept(index);
                self.execution
                    .covered_by_snapshots(index, self.log.knows_attributes());
            }
        }
        Ok(())
    }

    fn set_feature_level(&mut self, level: Option<FeatureLevel>) {
        self.link.feature_level = level;
        self.execution.set_feature_level(level);
    }

    fn append_copied(&mut self, copied: &CopiedOperations) -> Result<(), FeedRejection> {
        // They may follow a raise that the node's own log does not have yet.
        self.set_feature_level(None);
        let committed = self.log.commit().index;
        let mut operations = copied
            .unpack()
            .map_err(|why| FeedRejection::Protocol(why.into()))?;
        if copied.first <= committed && committed <= self.cutoffs().highest() {
            // The previous response has ended with a hole that reaches into this one.
            operations.retain(|operation| operation.index > committed);
            if let Some(first) = operations.first_mut() {
                first.trim_hole_before(committed + 1);
            }
        }
        // Readers see what is committed, so the start of a submission waits for its rest. A hole does not wait, because it has to reach
        // the disk together with its cutoffs.
        let last_whole = operations
            .iter()
            .rfind(|it| it.ends_submission() || it.is_hole() || !copied.more_follow);
        let commit = last_whole.map_or(committed, |operation| operation.index);
        self.log.note_source(copied.erasures_applied_through());
        let agreed = self
            .link
            .feed(operations, &self.config, &mut self.log, &mut self.effects);
        if agreed.is_err() && copied.has_holes() {
            self.log.truncate(committed + 1, &mut self.effects);
        }
        self.commit_to(commit.min(agreed?));
        plant!(CopyWithoutCutoffs, return Ok(()));
        self.log.raise_cutoffs(&copied.cutoffs);
        Ok(())
    }

    fn restore_chunk(&mut self, offset: u64, data: &Bytes) -> Result<(), FeedRejection> {
        if offset == 0 && self.config.execution.executor.has_state() && ExecutorKind::is_stateless(data) {
            self.no_snapshot_helps()?;
        }
        let applied = self.execution.applied();
        let cluster = self.pairing.cluster();
        let commit = self.log.commit().index;
        let begins_restore =
            self.link
                .restore_chunk(offset, data.clone(), applied, commit, cluster, &mut self.effects)?;
        if begins_restore {
            // The operations that the executor was given no longer matter.
            self.execution.detach();
        }
        let Some(snapshot) = self.link.incoming() else {
            return Ok(());
        };
        let taken = self
            .parking
            .take_chunk(snapshot.position().index, offset, snapshot.is_complete(), data);
        taken.map_err(|why| FeedRejection::Protocol(snapshot.problem(&why)))
    }

    fn start(&mut self, action: ReplicatorStartAction, commit: OperationIndex) -> Result<(), FeedRejection> {
        if self.is_restoring() {
            let what = "it sent a start message while a snapshot is being restored";
            return Err(FeedRejection::Protocol(anyhow!(what)));
        }
        self.parking.abandon_snapshot();
        let needs_state = self.execution.needs_state() || self.wants_snapshot();
        self.link.start(
            action,
            commit,
            needs_state,
            &self.config,
            &mut self.log,
            &mut self.effects,
        )?;
        self.pair(matches!(action, ReplicatorStartAction::WaitUntil(_)));
        if let ReplicatorStartAction::WaitUntil(until) = action {
            let node = self.config.log.node;
            self.notice(ReplicatorNotice::Waiting { node, until });
        }
        // The agreed index belongs to the stream, so it is read before `check_executor_state`, which may close the stream.
        let agreed = self.link.agreed();
        self.check_executor_state();
        if let Some(agreed) = agreed {
            self.commit_to(commit.min(agreed));
        }
        Ok(())
    }

    /// Pairs the replicator with the connected node. `is_node_behind` says that the node has told the replicator to wait, so the pairing
    /// does not move to another cluster yet.
    fn pair(&mut self, is_node_behind: bool) {
        let Some((cluster, member)) = self.link.peer() else {
            return;
        };
        let node = self.config.log.node;
        match self.pairing.cluster() {
            Some(ours) if ours == cluster && self.pairing.member() == Some(member) => return,
            // A node that is behind cannot tell yet whether both logs agree.
            Some(ours) if ours != cluster && is_node_behind => return,
            Some(before) if before != cluster => {
                let index = self.log.commit().index;
                self.notice(ReplicatorNotice::Adopted {
                    node,
                    before,
                    cluster,
                    index,
                });
                // The executor has to learn the new cluster of its state before it gets operations of that
                // cluster.
                self.reattach_state_machine();
            }
            _ => {}
        }
        let before = self.pairing.member().filter(|before| *before != member);
        self.notice(ReplicatorNotice::Paired {
            node,
            member,
            cluster,
            before,
        });
        self.pairing.pair(cluster, member);
    }

    fn reattach_state_machine(&mut self) {
        if self.config.execution.executor.has_state() {
            self.execution.detach();
            self.effects
                .push(ReplicatorCoreEffect::Executor(ExecutorRequest::Reattach));
        }
    }

    /// Advances the commit index to `index`, if that is higher.
    fn commit_to(&mut self, index: OperationIndex) {
        let before = self.log.commit().index;
        if index <= before {
            return;
        }
        self.log.commit_to(index, &mut self.effects);
        self.execution
            .skip_executed_elsewhere(before, self.new_member_after, &self.log.reader());
        self.adopt_when_known();
        self.log.finish_commit(&mut self.effects);
        self.execute_more();
        self.read_indexes.committed(index, &mut self.effects);
    }

    /// Drops the node's stream and everything that depends on it, and returns its ID. It does not notify the driver: unless the stream has
    /// already ended, the caller has to push `ReplicatorCoreEffect::Close`.
    fn take_stream(&mut self) -> Option<ReplicatorStreamId> {
        let stream = self.link.stream()?;
        self.read_indexes.node_disconnected(&mut self.effects);
        self.link.close(&mut self.effects);
        self.deferred = DeferredNodeMessages::default();
        self.state_snapshot = OperationIndex(0);
        self.execution.node_disconnected(&mut self.effects);
        self.parking.node_disconnected();
        self.parking.follow(&mut self.execution, &mut self.effects);
        Some(stream)
    }

    fn close_stream(&mut self, rejection: NodeStreamRejection) {
        if let Some(stream) = self.take_stream() {
            self.reject(stream, rejection);
        }
    }

    fn reject(&mut self, stream: ReplicatorStreamId, rejection: NodeStreamRejection) {
        self.notice(ReplicatorNotice::Rejected(rejection.clone()));
        self.effects.push(ReplicatorCoreEffect::Close(stream, rejection));
    }

    /// Whether too many operations wait for the executor, so that the log would grow without limit.
    /// Uncommitted operations do not count: the node can only report their commit if the replicator reads its
    /// messages. Nor does anything count before the node has sent `ConsumerStartJson`.
    fn waits_for_executor(&self) -> bool {
        self.link.started().is_some()
            && self.execution.can_catch_up(self.log.commit().index)
            && self.log.exceeds_unexecuted_limit(self.execution.executed().index)
    }

    /// Whether the executor must get no operations now. While the replicator takes nothing from its node,
    /// because its disk is slow or full, it would not learn that the node no longer leads. So it begins nothing
    /// on behalf of others then.
    fn is_execution_paused(&self) -> bool {
        self.phase != ReplicatorPhase::Running
            || self.is_restoring()
            || self.awaits_snapshot
            || (self.execution.is_on_leader() && (self.is_deferring() || !self.can_apply_messages()))
    }

    fn execute_more(&mut self) {
        if !self.is_execution_paused() {
            self.execution
                .execute_more(&mut self.log.reader(), &mut self.effects);
        }
    }

    fn follow_marks(&mut self) {
        if let Some(leading) = self.parking.take_leading() {
            self.execution.leading(leading, &mut self.effects);
        }
        // The epoch ends before the next begins, even in the same term.
        self.parking.follow(&mut self.execution, &mut self.effects);
        if !self.is_restoring() {
            self.execution
                .follow_marks(&mut self.log.reader(), &mut self.effects);
            self.parking.follow(&mut self.execution, &mut self.effects);
        }
    }

    fn check_executor_state(&mut self) {
        let parent = self.link.parent();
        let is_connected = self.link.stream().is_some();
        if let Some(cluster) = self.pairing.cluster()
            && self
                .execution
                .check_state(cluster, parent, is_connected, &mut self.effects)
        {
            self.adopt_when_known();
        }
    }

    /// Lets execution continue after the last operation in the state that the executor has reported, once the position of that operation is
    /// known. Closes the stream if the log no longer has the operations after it.
    fn adopt_when_known(&mut self) {
        if !self.is_restoring()
            && let Err(needs_state) = self
                .execution
                .adopt_when_known(&mut self.log.reader(), &mut self.effects)
        {
            // The node learns from the position on the next stream that the executor needs a snapshot.
            self.close_stream(NodeStreamRejection::NeedsState(needs_state));
        }
    }

    fn executor_detached(&mut self) {
        let needed_state = self.execution.needs_state();
        self.execution.detach();
        // The node may prepare a snapshot for the executor's previous state. It learns the next state only
        // on a new stream.
        if needed_state && self.link.incoming().is_none() {
            let why = "the executor disconnected before the restore began".to_owned();
            self.close_stream(NodeStreamRejection::NotRestored { why });
        }
    }

    /// Whether a snapshot is being passed to the executor, or is complete and about to replace the log. Until
    /// that has happened, nothing else is executed or compacted.
    fn is_restoring(&self) -> bool {
        let incoming = self.link.incoming();
        self.log.is_installing()
            || self.link.later_beginning().is_some()
            || incoming.is_some_and(|snapshot| snapshot.is_complete() || snapshot.restore().is_some())
    }

    /// Whether a complete snapshot waits until the executor has finished its operations.
    fn snapshot_waits_for_executor(&self) -> bool {
        self.link.has_complete_snapshot() && !self.execution.is_idle()
    }

    /// The position of a complete snapshot or of a later beginning, once the executor has finished its operations.
    fn snapshot_to_install(&self) -> Option<OperationIndex> {
        let snapshot = self.link.incoming().filter(|snapshot| snapshot.is_complete());
        let position = snapshot
            .map(IncomingSnapshot::position)
            .or(self.link.later_beginning())?;
        let is_quiet =
            self.phase == ReplicatorPhase::Running && !self.log.is_installing() && self.execution.is_idle();
        is_quiet.then_some(position.index)
    }

    /// Writes a complete snapshot to disk, once the executor has finished its operations and the parked operations are on disk.
    fn install_when_idle(&mut self) {
        if self.snapshot_to_install().is_none() || !self.parking.is_ready_to_install() {
            return;
        }
        if let Some(position) = self.link.take_later_beginning() {
            self.log
                .install(position, &self.durable_state(), &mut self.effects);
            self.parking.log_begins_later();
            // No state comes with the position. A state machine reports its own again, and then gets a snapshot.
            return self.reattach_state_machine();
        }
        let commit = self.log.commit().index;
        let (Some(stream), Some(snapshot)) = (self.link.stream(), self.link.take_complete(commit)) else {
            return;
        };
        let position = snapshot.position();
        if position.index > commit {
            return self
                .log
                .install(position, &self.durable_state(), &mut self.effects);
        }
        // Only the executor lacked this state. The log goes further than the snapshot, and stays.
        if snapshot.restore().is_some() {
            self.execution.state_restored(position);
            let node = self.config.log.node;
            let index = position.index;
            self.notice(ReplicatorNotice::Log(LogStorageNotice::Restored { node, index }));
        } else {
            // The executor has no use for the snapshot. If the position still asked for one, the node would send it again and again.
            self.awaits_snapshot = false;
        }
        self.effects
            .push(ReplicatorCoreEffect::Position(stream, self.position()));
    }

    fn installed(&mut self, position: OperationPosition) {
        self.execution.log_restored(position);
        self.read_indexes.committed(position.index, &mut self.effects);
        self.link.installed(self.position(), &mut self.effects);
    }

    fn log_event(&mut self, event: ReplicatorLogDiskEvent) {
        match event {
            ReplicatorLogDiskEvent::Persisted(ticket) => {
                if let Some(snapshot) = self.log.persisted(ticket, &mut self.effects) {
                    self.installed(snapshot);
                }
                self.pairing.store(&mut self.effects);
            }
            ReplicatorLogDiskEvent::Read(purpose, operations) => self.read_back(purpose, operations),
            ReplicatorLogDiskEvent::FetchFailed(read, damaged) => {
                self.fetches
                    .read_back(read, Err(damaged), &self.log.reader(), &mut self.effects);
            }
            ReplicatorLogDiskEvent::DiskFull(full) => self.log.disk_full_changed(full, &mut self.effects),
        }
    }

    fn read_back(&mut self, purpose: DiskReadPurpose, operations: Vec<LogOperation>) {
        match purpose {
            DiskReadPurpose::Execution => {
                let commit = self.log.commit().index;
                let is_paused = self.is_execution_paused();
                self.execution
                    .run_read_back(operations, commit, is_paused, &mut self.effects);
            }
            DiskReadPurpose::Adoption => {
                self.execution
                    .adoption_read_back(&operations, self.log.base().index, &mut self.effects);
                // If that was not the right operation, this begins anew.
                self.adopt_when_known();
            }
            DiskReadPurpose::ExecutionMark => self.execution.mark_read_back(&operations),
            DiskReadPurpose::SubmissionEnd => self.execution.submission_end_read_back(&operations),
            DiskReadPurpose::ParkedCopy => self.parking.read_back(operations),
            DiskReadPurpose::Compaction => self.log.base_read_back(&operations, self.final_executed()),
            DiskReadPurpose::Fetch(read) => {
                self.fetches
                    .read_back(read, Ok(operations), &self.log.reader(), &mut self.effects);
            }
        }
    }

    /// The last operation that no replicator will execute again, even after a crash or a change of leader.
    fn final_executed(&self) -> OperationIndex {
        self.execution
            .final_executed(self.log.writing().durable_executed())
            .index
    }

    /// The state that belongs on disk.
    fn durable_state(&self) -> ReplicatorDurableState {
        ReplicatorDurableState {
            cluster: self.pairing.cluster(),
            member: self.pairing.member(),
            executed: self.execution.executed_to_record(),
            mark: self.execution.mark(),
            ..self.log.durable_state()
        }
    }

    fn notice(&mut self, notice: ReplicatorNotice) {
        self.effects.push(ReplicatorCoreEffect::Notice(notice));
    }

    /// Returns a last effect, and ignores all further events.
    fn end(&mut self, last: ReplicatorCoreEffect) {
        self.phase = ReplicatorPhase::Ended;
        self.effects.push(last);
    }
}

impl ExecutionCoreAccess for ReplicatorCore {
    fn report(&mut self, event: ExecutorEvent) {
        self.handle(ReplicatorCoreEvent::Executor(event));
    }

    fn executed(&self) -> OperationIndex {
        self.execution.executed().index
    }

    fn take_counted(&mut self) -> Option<Range<OperationIndex>> {
        self.execution.take_counted()
    }

    fn parking(&self) -> &ParkedOperationsCore {
        &self.parking
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.pairing.cluster()
    }
}
