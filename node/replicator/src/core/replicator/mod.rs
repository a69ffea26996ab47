//! Routes events to the parts of the replicator, and coordinates those parts.

mod execution;
mod node_messages;
mod reports;
mod snapshots;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use raftlog_executors::{
    ExecutionCore, ExecutionCoreAccess, ExecutorEvent, PARKING_FILES, ParkedOperationsCore,
};
use raftlog_history::{
    DiskReadPurpose, NodePairing, ReplicatorDurableState, ReplicatorLog, ReplicatorLogDiskEvent,
    STORE_IDENTITY,
};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_replicate_log::expiry::{ExpiryCutoffs, ExpiryReviewRequest};
use raftlog_replicate_log::{ErasureProgress, LogOperation, ReplicatorStreamId};
use raftlog_storage::{DiskBackend, StorageOpenError};

use super::config::ReplicatorCoreConfig;
use super::effect::{NodeStreamRejection, ReplicatorCoreEffect, ReplicatorNotice, ReplicatorProgressMessage};
use super::event::ReplicatorCoreEvent;
use super::node_stream::NodeLink;
use super::node_stream::deferred::DeferredNodeMessages;
use super::requests::{PendingOperationFetches, ReadIndexWaiters};

/// The replicator: its log, the execution of that log, the stream of its node, and requests of clients.
#[derive(Debug)]
pub struct ReplicatorCore {
    config: ReplicatorCoreConfig,
    pairing: NodePairing,
    log: ReplicatorLog,
    execution: ExecutionCore,
    parking: ParkedOperationsCore,
    link: NodeLink,
    deferred: DeferredNodeMessages,
    fetches: PendingOperationFetches,
    read_indexes: ReadIndexWaiters,
    phase: ReplicatorPhase,
    /// Nothing is executed until the node has restored its newest snapshot, or says that none follows. The rules of a state machine may
    /// have changed since the operations before that snapshot, so applying them again could give another state than other members have.
    awaits_snapshot: bool,
    /// The [lacking operation](Self::lacking_operation) that the position on the node's stream names.
    announced_lacking: Option<OperationIndex>,
    /// The last [`StateSnapshot`](crate::core::ToReplicator::StateSnapshot) on the node's stream.
    state_snapshot: OperationIndex,
    /// From the last [`Start`](crate::core::ToReplicator::Start); 0 with an explicit `--retain-all`, whose executor gets every operation.
    new_member_after: OperationIndex,
    /// From the last [`OutputsWanted`](crate::core::ToReplicator::OutputsWanted).
    outputs_epoch: u64,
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
        let (pairing, log, state) = raftlog_history::open(&config.log, disk, random)?;
        let mut effects = Vec::new();
        if log.commit().index > OperationIndex(0) {
            effects.push(ReplicatorCoreEffect::Trace(ReplicatorProgressMessage::Committed(
                log.commit().index,
            )));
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
            outputs_epoch: 0,
            pairing,
            log,
            execution: ExecutionCore::new(config.execution.clone(), state.executed, state.mark),
            parking: ParkedOperationsCore::open(&config.execution, disk, &state)?,
            link: NodeLink::default(),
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
            ReplicatorCoreEvent::Decompressed(result) => {
                if let Some(event) = self.log.decompressed(result) {
                    self.log_event(event);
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

    /// See [`ReplicatorLog::readable_chunks`].
    pub fn readable_chunks(&self) -> Option<raftlog_history::ReadableChunks> {
        self.log.readable_chunks()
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
