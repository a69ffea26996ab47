//! Hands committed operations to the executor, in order and in runs of limited size. It reads the log, and
//! never changes it.
//!
//! A **run** is the consecutive operations of one request to the executor. An operation is **outstanding** from that request until the
//! executor reports it as executed. `leadership` explains **marks**.

mod attachment;
mod copying;
mod leadership;
mod outputs;
mod outstanding;
mod submission_end;

use std::ops::Range;

use anyhow::bail;
use raftlog_history::{DiskReadPurpose, ReplicatorLogReader};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, OperationIndex, Term};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_planted::plant;
use raftlog_replicate_log::{LeadershipUpdate, LogOperation, OperationPosition};
use raftlog_time::UnixMicros;

use super::config::ExecutionConfig;
use super::effect::{ExecutorSnapshotState, ExecutorStateLostError};
use crate::effect::{ExecutionEffectSink, ExecutorOperationBatch, ExecutorRequest};
use crate::server_operations::{becomes_tick, replace_by_tick};
use crate::snapshot_header::{ExecutorKind, STATE_HEADER_BYTES};
use attachment::ExecutorLogSyncTracker;
use copying::ExecutorSnapshotCapturePhase;
use leadership::ExecutionLeadership;
use outputs::StateMachineOutputFetchState;
use outstanding::OutstandingOperations;
use submission_end::AppendBatchBoundaryFinder;

/// Everything that the core knows about the executor.
#[derive(Debug)]
pub struct ExecutionCore {
    config: ExecutionConfig,
    outstanding: OutstandingOperations,
    attachment: ExecutorLogSyncTracker,
    leadership: ExecutionLeadership,
    copying: ExecutorSnapshotCapturePhase,
    submission_end: AppendBatchBoundaryFinder,
    /// The last operation in the state of a state machine, and its earliest deadline then.
    deadline: Option<(OperationIndex, UnixMicros)>,
    outputs: StateMachineOutputFetchState,
    /// If every replicator executes: the last operation that was executed before the cluster was restored. It is
    /// above the commit index until the node has sent those operations.
    executed_by_parent: OperationIndex,
    /// The durable executed position does not pass this position, because changes of the parked set after it are not on disk.
    held: Option<OperationPosition>,
    /// The node's snapshots cover the operations up to here.
    covered: OperationIndex,
    /// See [`ExecutionCore::take_counted`].
    counted: Option<Range<OperationIndex>>,
    /// See [`ExecutionCore::needed_expired_operation`].
    needed_expired_operation: Option<OperationIndex>,
    /// The cluster's feature level, if it is known to cover all committed operations.
    feature_level: Option<FeatureLevel>,
    /// The next operation is one of the server, and `feature_level` has yet to say what a state machine gets for it.
    awaits_feature_level: bool,
}

impl ExecutionCore {
    /// Continues after the executed position and the mark that are on disk.
    pub fn new(
        config: ExecutionConfig,
        executed: OperationPosition,
        mark: Option<OperationPosition>,
    ) -> Self {
        Self {
            outstanding: OutstandingOperations::new(executed),
            attachment: ExecutorLogSyncTracker::new(config.executor),
            // Without a mark, every replicator has executed these operations.
            leadership: ExecutionLeadership::new(mark.unwrap_or(executed)),
            copying: ExecutorSnapshotCapturePhase::default(),
            submission_end: AppendBatchBoundaryFinder::default(),
            deadline: None,
            outputs: StateMachineOutputFetchState::default(),
            executed_by_parent: OperationIndex(0),
            held: None,
            covered: OperationIndex(0),
            counted: None,
            needed_expired_operation: None,
            feature_level: None,
            awaits_feature_level: false,
            config,
        }
    }

    /// Asserts the invariants that are documented at the fields of its parts. It takes constant time.
    pub fn assert_invariants(&self, commit: OperationIndex) {
        self.outstanding.assert_invariants(commit);
        self.leadership
            .assert_invariants(self.config.execute_on, commit, &self.outstanding);
        assert!(
            self.outstanding.is_idle() || self.attachment.is_in_sync(),
            "an executor has operations only while its state agrees: {:?}",
            self.attachment
        );
    }

    /// Everything up to here is executed.
    pub fn executed(&self) -> OperationPosition {
        self.outstanding.executed()
    }

    /// The executed position for the next write. It stays behind `executed` while changes of the parked set are not on disk.
    pub fn executed_to_record(&self) -> OperationPosition {
        plant!(ExecutedRecordedEarly, return self.outstanding.given());
        self.executed_unless_held()
    }

    fn executed_unless_held(&self) -> OperationPosition {
        self.held
            .filter(|held| held.index < self.executed().index)
            .unwrap_or(self.executed())
    }

    pub(crate) fn held(&self) -> Option<OperationPosition> {
        self.held
    }

    pub(crate) fn hold_at(&mut self, position: Option<OperationPosition>) {
        self.held = position;
    }

    /// The executor may call its endpoint without any outstanding operation, until it is revoked.
    pub(crate) fn retries_parked(&mut self) {
        self.leadership.retries_parked();
    }

    /// Moves the executed position back to the mark, so that later operations are executed again. The executor must have no operations.
    pub(crate) fn go_back_to_mark(&mut self) {
        self.leadership.continue_after_mark(&mut self.outstanding);
    }

    /// The executed position that would survive a crash. An executor with its own state may have less than the
    /// disk records.
    pub fn durable_executed(&self, on_disk: OperationPosition) -> OperationPosition {
        std::cmp::min_by_key(on_disk, self.executed_unless_held(), |position| position.index)
    }

    /// The last operation that no replicator will execute again, even after crashes and changes of the
    /// leader.
    pub fn final_executed(&self, on_disk: OperationPosition) -> OperationPosition {
        let executed = self.durable_executed(on_disk);
        self.mark()
            .filter(|mark| mark.index < executed.index)
            .unwrap_or(executed)
    }

    /// The last operation in the executor's own state, if execution can continue after it.
    pub fn applied(&self) -> Option<OperationIndex> {
        self.attachment.applied(self.executed().index)
    }

    /// Whether the executor is connected, with a state that belongs to this cluster.
    pub fn is_checked(&self) -> bool {
        self.attachment.is_checked()
    }

    /// Whether the log begins after the operations that the executor needs.
    pub fn needs_state(&self) -> bool {
        self.attachment.needs_state()
    }

    /// Whether only the leader's replicator executes.
    pub fn is_on_leader(&self) -> bool {
        self.config.is_on_leader()
    }

    /// The mark, if only the leader's replicator executes.
    pub fn mark(&self) -> Option<OperationPosition> {
        self.is_on_leader().then(|| self.leadership.mark())
    }

    /// The term in which the node leads and this replicator executes on behalf of the cluster.
    pub fn leader_term(&self) -> Option<Term> {
        self.leadership.term()
    }

    /// Number of operations at the executor.
    pub fn operations(&self) -> usize {
        self.outstanding.operations()
    }

    /// The executor has no operations, and none are being read for it.
    pub fn is_idle(&self) -> bool {
        self.outstanding.is_idle() && !self.outstanding.is_reading()
    }

    /// Whether the executor lags, and can catch up while the node's messages are held back.
    ///
    /// With marks it cannot: the messages about leadership and marks would be stuck behind operations that wait
    /// for those very messages. The nodes' logs are the limit then. And an executor that is ahead needs the very
    /// operations that would be held back.
    pub fn can_catch_up(&self, commit: OperationIndex) -> bool {
        !self.is_on_leader()
            && !self.attachment.is_ahead_of(commit)
            && !self.waits_for_node()
            && self.executed().index < commit
    }

    fn waits_for_node(&self) -> bool {
        self.awaits_feature_level || self.needed_expired_operation.is_some()
    }

    /// Takes the cluster's feature level; `None` if it may not cover all committed operations.
    pub fn set_feature_level(&mut self, level: Option<FeatureLevel>) {
        self.feature_level = level;
        self.awaits_feature_level &= level.is_none();
    }

    /// An operation that a state machine needs, and in whose place the log has a hole. Execution waits for a state that includes it.
    pub fn needed_expired_operation(&self) -> Option<OperationIndex> {
        self.needed_expired_operation
    }

    fn may_execute(&self, commit: OperationIndex) -> bool {
        let is_responsible =
            !self.is_on_leader() || self.leadership.may_execute(self.executed().index, commit);
        !self.outstanding.is_reading()
            && self.attachment.is_in_sync()
            && is_responsible
            && !self.waits_for_node()
    }

    /// Whether another run of the maximum size would exceed the executor's limits. The executor may still have room for a smaller run.
    fn is_full(&self) -> bool {
        let (count, bytes) = self.config.run_max();
        self.outstanding.bytes() + bytes > self.config.executing_bytes_max
            || self.outstanding.operations() + count > self.config.executing_operations_max
    }

    /// Hands out committed operations while the executor has room.
    pub fn execute_more(&mut self, log: &mut ReplicatorLogReader<'_>, effects: &mut dyn ExecutionEffectSink) {
        if self.config.executor == ExecutorKind::None {
            return self.count_as_executed(log);
        }
        let last = log.commit();
        let (count, bytes) = self.config.run_max();
        while self.may_execute(last) {
            let first = self.outstanding.given().index + 1;
            // A state machine may acknowledge only whole submissions, so it always gets the rest of one.
            let needs_rest =
                self.config.executor.has_state() && self.outstanding.given_ends_submission() == Some(false);
            if first > last || self.is_full() && !needs_rest {
                return;
            }
            let last = last.min(first.saturating_add(count as u64));
            let cached = log.cached(first, last, bytes);
            match cached.or_else(|| log.read(DiskReadPurpose::Execution, first, last, bytes)) {
                Some(run) => self.hand_out(run, effects),
                None => self.outstanding.begin_read(),
            }
        }
    }

    /// Does the work of the executor `none`: it moves the executed index to the commit index. No operation is read, so it takes constant time.
    fn count_as_executed(&mut self, log: &ReplicatorLogReader<'_>) {
        let before = self.executed();
        let commit = log.commit();
        if before.index < commit && self.may_execute(commit) {
            let position = log.known_position(commit, before);
            self.outstanding
                .continue_after(position.expect("there is always the commit position"));
            let continued = self.counted.take().filter(|counted| counted.end == before.index);
            self.counted = Some(continued.map_or(before.index, |counted| counted.start)..commit);
        }
    }

    /// The operations that the executor `none` has counted as executed since the last call. Unlike in other ranges, `start` is excluded and
    /// `end` is included: they are the executed index before and after. If a mark or a snapshot has moved that index in between, the range
    /// has only the part after that.
    pub fn take_counted(&mut self) -> Option<Range<OperationIndex>> {
        self.counted.take()
    }

    /// Takes the next run from disk. If execution `is_paused`, the run is read again later.
    pub fn run_read_back(
        &mut self,
        run: Vec<LogOperation>,
        commit: OperationIndex,
        is_paused: bool,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        if self.outstanding.end_read() && !is_paused && self.may_execute(commit) {
            self.hand_out(run, effects);
        }
    }

    fn hand_out(&mut self, mut operations: Vec<LogOperation>, effects: &mut dyn ExecutionEffectSink) {
        if self.config.executor.has_state() {
            self.prepare_for_state_machine(&mut operations);
            if operations.is_empty() {
                return;
            }
        }
        let stops_at_end = self.copying == ExecutorSnapshotCapturePhase::Draining || self.is_full();
        let submission_end = if stops_at_end {
            operations.iter().position(LogOperation::ends_submission)
        } else {
            None
        };
        if let Some(end) = submission_end {
            // The later operations are handed out after the request for the copy, or when there is room.
            operations.truncate(end + 1);
        }
        self.outstanding.hand_out(&operations);
        let leader_term = self.leader_term();
        effects.request(ExecutorRequest::Execute(ExecutorOperationBatch {
            operations,
            leader_term,
        }));
        if submission_end.is_some() {
            self.copying.drained(effects);
        }
    }

    /// Replaces the server's own operations by ticks, and removes the operations that a state machine cannot get yet.
    fn prepare_for_state_machine(&mut self, operations: &mut Vec<LogOperation>) {
        if let Some(hole) = operations.iter().find(|operation| operation.is_hole()) {
            self.needed_expired_operation = Some(hole.first_index());
            return operations.clear();
        }
        match self.feature_level {
            Some(level) if level >= FeatureLevel::ANY_EXECUTOR => {
                let replaced = operations.iter_mut().filter(|operation| becomes_tick(operation));
                replaced.for_each(replace_by_tick);
            }
            // Other members may run a version that passes them on, and all states have to agree.
            Some(_) => {}
            None => {
                if let Some(first) = operations.iter().position(becomes_tick) {
                    self.awaits_feature_level = true;
                    operations.truncate(first);
                }
            }
        }
    }

    /// The executor reports that it has executed everything up to `through`.
    pub fn done(&mut self, through: OperationIndex) {
        self.outstanding.done(through);
    }

    /// The executor has connected and reported its state.
    pub fn attached(&mut self, applied: OperationIndex, cluster: Option<ClusterId>) {
        self.outstanding.revoke();
        self.attachment.attached(applied, cluster);
        self.needed_expired_operation.take_if(|needed| *needed <= applied);
        self.outputs.connection_changed();
    }

    /// A state machine reports its earliest deadline after an operation.
    pub fn deadline_reported(&mut self, after: OperationIndex, wake_at: Option<UnixMicros>) {
        self.deadline = wake_at.map(|wake_at| (after, wake_at));
    }

    /// The earliest deadline of the state machine. A deadline that it has reported for another index than the executed one does not count.
    pub fn wake_at(&self) -> Option<UnixMicros> {
        let (after, wake_at) = self.deadline?;
        (after == self.executed().index).then_some(wake_at)
    }

    /// The executor gets nothing more until it connects again.
    pub fn detach(&mut self) {
        self.outstanding.revoke();
        self.attachment.detached();
        self.outputs.connection_changed();
        self.copying.executor_gone();
    }

    /// Checks whether a newly reported state belongs to the cluster `ours`, or to its `parent`. Returns whether this call has accepted it.
    pub fn check_state(
        &mut self,
        ours: ClusterId,
        parent: Option<RecoverySourceCluster>,
        is_node_connected: bool,
        effects: &mut dyn ExecutionEffectSink,
    ) -> bool {
        self.attachment.check(ours, parent, is_node_connected, effects)
    }

    /// Continues after the executor's last applied operation, once its position is known.
    pub fn adopt_when_known(
        &mut self,
        log: &mut ReplicatorLogReader<'_>,
        effects: &mut dyn ExecutionEffectSink,
    ) -> Result<(), ExecutorStateLostError> {
        if self.needed_expired_operation.is_some() {
            return Ok(());
        }
        self.attachment
            .adopt_when_known(&self.config, &mut self.outstanding, log, effects)
    }

    /// Takes the result of a read for [`DiskReadPurpose::Adoption`]. The log begins after `base` now.
    pub fn adoption_read_back(
        &mut self,
        operations: &[LogOperation],
        base: OperationIndex,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        // The state ends inside a hole. The executor may have reported another state since the read began.
        if let Some(hole) = operations
            .first()
            .filter(|found| found.first_index() < found.index)
            && self.applied() == Some(hole.first_index())
        {
            self.needed_expired_operation = Some(hole.first_index() + 1);
        }
        self.attachment
            .read_back(operations, base, &self.config, &mut self.outstanding, effects);
    }

    /// Checks the node's report of whether it leads, and of the mark. The error is its violation of the protocol. If every replicator
    /// executes, the report has no mark, and this call records its index as `executed_by_parent`.
    pub fn check_leading(
        &mut self,
        leading: LeadershipUpdate,
        has_started: bool,
        commit: OperationIndex,
    ) -> anyhow::Result<()> {
        let mark = leading.execute_after;
        if !self.is_on_leader() {
            if leading.leads.is_some() {
                bail!("it sent its leadership status to a replicator with --execute-on every-node");
            }
            self.executed_by_parent = mark;
            return Ok(());
        }
        if !has_started {
            bail!("it sent its leadership status before the start message");
        }
        if mark > commit {
            bail!("it reported index {mark} as executed, but this replicator's commit index is {commit}");
        }
        Ok(())
    }

    /// Follows a checked report of the node, if only the leader's replicator executes.
    pub fn leading(&mut self, leading: LeadershipUpdate, effects: &mut dyn ExecutionEffectSink) {
        if leading.leads.is_some() {
            self.leadership.announce(self.covered);
        }
        self.leadership.reported(leading, &mut self.outstanding, effects);
    }

    /// Without its node, a replicator does not execute on behalf of the cluster.
    pub fn node_disconnected(&mut self, effects: &mut dyn ExecutionEffectSink) {
        self.submission_end.abandon();
        self.outputs_wanted(None);
        self.leadership.stop_leading(&mut self.outstanding, effects);
    }

    /// The executor has released all revoked operations.
    pub fn released(&mut self) {
        self.leadership.released();
    }

    /// Moves the executed position to the mark, and begins to execute if the node leads.
    pub fn follow_marks(&mut self, log: &mut ReplicatorLogReader<'_>, effects: &mut dyn ExecutionEffectSink) {
        if self.is_on_leader() {
            self.leadership
                .follow_marks(&self.config, &mut self.outstanding, log, effects);
        }
    }

    /// Takes the result of a read for [`DiskReadPurpose::ExecutionMark`].
    pub fn mark_read_back(&mut self, operations: &[LogOperation]) {
        self.leadership.read_back(operations);
    }

    /// Takes the result of a read for [`DiskReadPurpose::SubmissionEnd`].
    pub fn submission_end_read_back(&mut self, operations: &[LogOperation]) {
        self.submission_end.read_back(operations);
    }

    /// Operations in the node's snapshots are executed. If they are beyond the mark, they were executed
    /// before there were marks, or the node does not have their mark yet. If that mark `may_park` some of them, they count only once
    /// the node leads, and so has all marks.
    pub fn covered_by_snapshots(&mut self, index: OperationIndex, may_park: bool) {
        self.covered = self.covered.max(index);
        if !may_park {
            self.leadership.announce(index);
        }
    }

    /// Counts operations as executed as soon as they are committed, so that the commit position and the executed position reach the disk
    /// together. `before` is the previous commit index. A state machine skips none, because it needs them for its state.
    ///
    /// These are the operations that were executed before the cluster was restored, and those up to `new_member_after`. The latter only
    /// count if no earlier operation waits, so that a member that lags skips nothing.
    pub fn skip_executed_elsewhere(
        &mut self,
        before: OperationIndex,
        new_member_after: OperationIndex,
        log: &ReplicatorLogReader<'_>,
    ) {
        let mut through = self.executed_by_parent;
        if !self.is_on_leader() && self.executed().index == before {
            through = through.max(new_member_after);
        }
        let index = through.min(log.commit());
        if index <= self.outstanding.given().index || self.config.executor.has_state() {
            return;
        }
        let end_of_hole = || Some(log.cached(index, index, 1)?.first()?.position());
        if let Some(position) = log.known_position(index, self.executed()).or_else(end_of_hole) {
            self.outstanding.continue_after(position);
        }
    }

    /// The executor has the state of a snapshot within the log, which it lacked.
    pub fn state_restored(&mut self, position: OperationPosition) {
        self.outstanding.continue_after(position);
        self.needed_expired_operation = None;
    }

    /// A snapshot has replaced the log.
    pub fn log_restored(&mut self, position: OperationPosition) {
        self.state_restored(position);
        self.leadership.restored(position);
        self.held = self.held.map(|_| position);
    }

    /// The executor has begun to copy its state.
    pub fn copy_begun(&mut self) {
        self.copying.begun(self.outstanding.executed());
    }

    /// The copy of the executor's state is complete and has this size; `None` if it has failed.
    pub fn copied(&mut self, bytes: Option<u64>) {
        plant!(CopyPlacedLate if let ExecutorSnapshotCapturePhase::Begun(at) = &mut self.copying, *at = self.outstanding.executed());
        self.copying.ended(bytes);
    }

    /// Returns a snapshot for the node, as soon as there are durably executed operations. `on_disk` is the
    /// executed position on disk, and `kept` the index that the node's snapshots already cover.
    ///
    /// A snapshot pairs a state with the last operation in it. A replicator that has lost everything else can
    /// continue directly after it, for these reasons:
    ///
    /// - Its position is at or below the executed position on disk, which is written after the operations
    ///   themselves and only after the executor has executed them. So after a crash the replicator has never
    ///   executed less than the snapshot contains, although the node may have dropped those operations.
    /// - Position and state match. An executor without its own state has the same state everywhere. An executor
    ///   with its own state copies it between two operations, and the snapshot has the position of the first of
    ///   them, however long the copy takes and however many operations are executed meanwhile.
    /// - If only the leader's replicator executes, the position is at or below the execution mark: the next
    ///   leader's replicator continues there and needs all later operations.
    /// - The position is the end of a submission, since the node's log has one entry for all of it. Without a state, an
    ///   earlier position is as good. An executor with its own state gets the rest of the submission before it copies.
    /// - The position includes the term and the running hash of its operation, and a node accepts the snapshot
    ///   only if its own log has the same there.
    pub fn snapshot(
        &mut self,
        on_disk: OperationPosition,
        kept: OperationIndex,
        log: &mut ReplicatorLogReader<'_>,
        effects: &mut dyn ExecutionEffectSink,
    ) -> Option<(OperationPosition, ExecutorSnapshotState)> {
        let executor = self.config.executor;
        if !executor.has_state() {
            let position = self.submission_end(self.final_executed(on_disk), log)?;
            return (position.index > OperationIndex(0))
                .then(|| (position, ExecutorSnapshotState::Whole(executor.empty_state())));
        }
        let durable = self.durable_executed(on_disk).index;
        let can_copy = self.attachment.is_in_sync() && self.executed().index > OperationIndex(0);
        let copied = self.copying.take_or_drain(durable, kept, can_copy);
        if self.copying == ExecutorSnapshotCapturePhase::Draining && can_copy && self.is_drained(log) {
            self.copying.drained(effects);
        }
        let (position, bytes) = copied?;
        let state = ExecutorSnapshotState::Copied {
            header: executor.header(),
            bytes: bytes.saturating_add(STATE_HEADER_BYTES as u64),
        };
        Some((position, state))
    }

    /// Whether the operations that the executor was given are known to end with a whole submission.
    fn is_drained(&mut self, log: &mut ReplicatorLogReader<'_>) -> bool {
        let given = self.outstanding.given();
        match self.outstanding.given_ends_submission() {
            Some(ends) => {
                plant!(HalfSubmissionInSnapshot, return true);
                ends
            }
            None => self.submission_end(given, log) == Some(given),
        }
    }

    /// See [`AppendBatchBoundaryFinder::at_or_before`].
    fn submission_end(
        &mut self,
        position: OperationPosition,
        log: &mut ReplicatorLogReader<'_>,
    ) -> Option<OperationPosition> {
        plant!(HalfSubmissionInSnapshot, return Some(position));
        self.submission_end.at_or_before(position, log)
    }
}
