//! The feed from a node to its own replicator. First it decides where the replicator continues. Then it sends operations.
//!
//! Invariant: an operation of this node's log is sent only once it is committed and on this node's disk. So the replicator never takes an
//! operation back, and executes none that this node could still lose.
//!
//! A replicator that lacks operations which are only in a snapshot gets the state of the newest snapshot, chunk by chunk. The next chunk is
//! read from disk once the stream has taken the previous chunk. If newer snapshots replace that snapshot meanwhile, the stream starts over.
//!
//! If the member keeps its history, the replicator gets the operations before the base of the log from disk instead. A new state
//! machine gets the newest snapshot nevertheless, once the replicator's log has reached it.
//!
//! Once the history has moved to the replicator, the node copies the operations that both lack from other members. These are committed,
//! but not on this node's disk.
//!
//! A replicator that executes only on the leader also learns whether this node leads, the execution mark, and the parked set.

mod copying;
mod feature_level;
mod feeding;
mod history;
mod leading;
mod parking;
mod read_back;
mod restoring;
mod start;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::LogEntry;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, OperationIndex, Term};
use raftlog_proto::v1::ExecutorStatus;
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_replicate_log::version::VersionMismatch;
use raftlog_replicate_log::{OperationPosition, RetentionCap};

use super::api::{
    HistoryCopyRequest, LeadershipUpdate, ObservedReplicatorStatus, ReplicatorPosition, ReplicatorProgress,
    ReplicatorStreamCloseReason, ToReplicator,
};
use super::snapshot::SnapshotContentsInfo;
use copying::HistoryCopy;
pub(crate) use copying::HistoryCopyFailure;
use feeding::FeedWindow;
pub(crate) use history::HistoryView;
use parking::ParkingFeed;
use read_back::ReadBack;
use restoring::SnapshotRestore;

/// Maximum size of the operations in one message, in bytes of [`LogEntry::weight`]. A single larger operation is sent alone.
const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct ReplicatorFeed {
    cluster: ClusterId,
    state: FeedPhase,
    /// The replicator's last report. It outlasts the stream, so it may be outdated while the replicator is not fed.
    progress: ReplicatorProgress,
    executor: Option<Arc<ExecutorStatus>>,
    client_port: u16,
    /// Present if the last attempt to open a stream has met a replicator of another version.
    version_mismatch: Option<VersionMismatch>,
    /// The last [`ToReplicator::FeatureLevel`] of this stream.
    level_sent: Option<FeatureLevel>,
    /// The replicator that connected last belongs to this cluster, and drops no operation.
    keeps_history: bool,
    /// The last stream has ended before the replicator sent its position, or the replicator belongs to another cluster.
    is_unusable: bool,
    /// The cap in the flags of the replicator that connected last.
    cap: Option<RetentionCap>,
    /// The last operation before the log of the replicator that connected last, unless it has dropped more since.
    base: OperationPosition,
    /// See [`ReplicatorPosition::directory_level`]; `None` until a replicator has connected.
    directory_level: Option<FeatureLevel>,
    /// The replicator on this stream was sent [`ToReplicator::SealHistory`].
    has_permitted_sealing: bool,
    last_copy_id: u64,
    /// Selects the member that the next copy asks first.
    copy_source_cursor: usize,
    /// Whether the replicator that connected last must not skip operations; `None` until one has connected.
    executes_all: Option<bool>,
    /// The executor needs a snapshot. Once the replicator's commit index has reached this operation, the stream starts over, and the next
    /// stream can restore the snapshot. 0 means that there is no snapshot to wait for, which the replicator also learns on a new stream.
    restores_at: Option<OperationIndex>,
    /// False on a member that has joined, until the leader has sent its newest snapshot or has none.
    has_newest_snapshot: bool,
    /// The replicator that connected last executes nothing until `has_newest_snapshot` is set.
    awaits_leaders_snapshot: bool,
    /// See [`ReplicatorPosition::lacking_operation`]; from the last position that was compared.
    lacking_operation: Option<OperationIndex>,
    /// The last [`ToReplicator::StateSnapshot`] of this stream.
    state_snapshot_sent: OperationIndex,
    /// Why the replicator that connected last, which keeps all operations, cannot be fed.
    gap: Option<String>,
    /// The last [`ToReplicator::Leading`] of this stream; `None` if the replicator executes whether or not its node leads.
    leading: Option<LeadershipUpdate>,
    parking: ParkingFeed,
    /// The replicator on this stream knows that the parent cluster has executed the operations up to this index.
    executed_by_parent: OperationIndex,
    read_back: ReadBack,
}

#[derive(Debug)]
enum FeedPhase {
    /// No stream is open, or the node has ended it.
    Closed,
    /// A stream is open, and the replicator has not sent its position.
    Opened,
    /// The replicator's log is compared with this node's.
    Comparing {
        position: ReplicatorPosition,
        was_told_to_wait: bool,
    },
    Restoring(SnapshotRestore),
    Copying(HistoryCopy),
    Feeding(FeedWindow),
}

/// The next action for the feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FeedStep {
    /// Send this to the replicator.
    Send(ToReplicator),
    /// Ask another member for operations, then call [`ReplicatorFeed::copied`].
    Copy(Box<HistoryCopyRequest>),
    /// End the stream.
    End(ReplicatorStreamCloseReason),
    /// Read these entries, as many as fit into `bytes_max`, then call [`ReplicatorFeed::entries_read`].
    Read {
        first: LogIndex,
        last: LogIndex,
        bytes_max: usize,
    },
    /// Read the snapshot that ends with the entry `last`, from `offset` on, then call [`ReplicatorFeed::state_read`].
    ReadState { last: LogIndex, offset: u64 },
}

/// The part of the node that the feed may show to the replicator.
#[derive(Debug, Clone, Copy)]
pub(super) struct FeedView<'a> {
    pub(super) log: &'a ReplicaLog,
    pub(super) commit: LogIndex,
    pub(super) persisted: LogIndex,
    /// The newest snapshot: the last entry that it covers, and its contents.
    pub(super) snapshot: Option<(LogIndex, SnapshotContentsInfo)>,
    /// The log on disk begins after this entry, which is at or before the base.
    pub(super) start: LastCompactedEntryInfo,
    /// The snapshot that ends there, if the node keeps its whole log.
    pub(super) first_snapshot: Option<(LogIndex, SnapshotContentsInfo)>,
    /// Operations may wait for later operations and share a message with them.
    pub(super) may_delay: bool,
    /// The term that this node leads, once its replicator may execute on behalf of all.
    pub(super) executes_in: Option<Term>,
    /// The committed execution mark.
    pub(super) mark: OperationIndex,
    pub(super) history: &'a HistoryView<'a>,
}

impl FeedView<'_> {
    /// The last operation on this node's disk.
    fn last_persisted(&self) -> OperationIndex {
        self.log.operation_index_at(self.persisted)
    }

    /// The last operation that may be executed.
    pub(super) fn committed(&self) -> OperationIndex {
        self.log.operation_index_at(self.commit.min(self.persisted))
    }
}

impl ReplicatorFeed {
    pub(super) fn new(cluster: ClusterId) -> Self {
        Self {
            cluster,
            state: FeedPhase::Closed,
            progress: ReplicatorProgress::default(),
            executor: None,
            client_port: 0,
            version_mismatch: None,
            level_sent: None,
            keeps_history: false,
            is_unusable: false,
            cap: None,
            base: OperationPosition::default(),
            directory_level: None,
            has_permitted_sealing: false,
            last_copy_id: 0,
            copy_source_cursor: 0,
            executes_all: None,
            restores_at: None,
            has_newest_snapshot: true,
            awaits_leaders_snapshot: false,
            lacking_operation: None,
            state_snapshot_sent: OperationIndex(0),
            gap: None,
            leading: None,
            parking: ParkingFeed::default(),
            executed_by_parent: OperationIndex(0),
            read_back: ReadBack::default(),
        }
    }

    /// The leader may have a newer snapshot than this member, which a new state machine has to wait for.
    pub(super) fn expect_leaders_snapshot(&mut self) {
        self.has_newest_snapshot = false;
    }

    /// Whether a new state machine waits for [`ReplicatorFeed::newest_snapshot_known`].
    pub(super) fn awaits_leaders_snapshot(&self) -> bool {
        self.awaits_leaders_snapshot
    }

    /// An expired operation that the state machine needs, so that it can only go on from a snapshot that covers it.
    pub(super) fn expired_operation(&self) -> Option<OperationIndex> {
        self.lacking_operation.filter(|_| !self.executes_only_on_leader())
    }

    /// The message that names the snapshot from which the state machine could restart, unless the replicator knows it.
    pub(super) fn announce_state_snapshot(&mut self, index: OperationIndex) -> Option<ToReplicator> {
        let has_started = self.is_fed() || self.copying().is_some();
        (has_started && std::mem::replace(&mut self.state_snapshot_sent, index) != index)
            .then_some(ToReplicator::StateSnapshot(index))
    }

    /// The leader has no snapshot after this operation; 0 if there is none at all. The replicator learns that on a new stream.
    pub(super) fn newest_snapshot_known(&mut self, index: OperationIndex) {
        self.has_newest_snapshot = true;
        self.awaits_leaders_snapshot = false;
        self.restores_at = Some(index);
    }

    pub(super) fn opened(&mut self) {
        self.read_back.clear();
        self.executed_by_parent = OperationIndex(0);
        self.has_permitted_sealing = false;
        self.version_mismatch = None;
        self.level_sent = None;
        self.state_snapshot_sent = OperationIndex(0);
        self.state = FeedPhase::Opened;
    }

    pub(super) fn closed(&mut self) {
        self.is_unusable |= matches!(self.state, FeedPhase::Opened);
        if let FeedPhase::Copying(copying) = &self.state {
            // The replicator may have rejected the operations of that member, and would reject them again.
            self.copy_source_cursor = copying.source_cursor + 1;
        }
        self.version_mismatch = None;
        self.state = FeedPhase::Closed;
    }

    /// No stream has opened, because the replicator has another version.
    pub(super) fn met_other_version(&mut self, mismatch: VersionMismatch) {
        self.version_mismatch = Some(mismatch);
    }

    /// The two versions, while they keep the replicator from being fed.
    pub(super) fn version_mismatch(&self) -> Option<&VersionMismatch> {
        self.version_mismatch.as_ref()
    }

    /// Takes the replicator's position. It sends another position after a restore if its log continues after the
    /// snapshot.
    pub(super) fn position(&mut self, position: ReplicatorPosition, keeps_history: bool) {
        if matches!(self.state, FeedPhase::Opened | FeedPhase::Restoring(_)) {
            self.progress = ReplicatorProgress {
                last_index: position.commit.index,
                commit_index: position.commit.index,
                executed_index: position.executed.index,
                durable_executed_index: position.executed.index,
                leading_term: None,
                first_index: position.log_begins_after().saturating_add(1),
                disk_full: false,
                wake_at: None,
                parking_proposal: 0,
                last_output: 0,
                history: None,
                wanted_snapshot: OperationIndex(0),
            };
            self.client_port = position.client_port;
            self.keeps_history = keeps_history;
            self.is_unusable = false;
            self.cap = position.cap;
            self.base = position.base;
            self.directory_level = Some(position.directory_level);
            self.leading = position.on_leader.then(LeadershipUpdate::default);
            self.executes_all = Some(position.executes_all);
            self.parking = ParkingFeed::default();
            self.state = FeedPhase::Comparing {
                position,
                was_told_to_wait: false,
            };
        }
    }

    pub(super) fn executor(&mut self, status: Arc<ExecutorStatus>) {
        self.executor = Some(status);
    }

    pub(super) fn progress(&mut self, progress: ReplicatorProgress) {
        self.progress = progress;
        match &mut self.state {
            FeedPhase::Feeding(feeding) => feeding.received(progress.last_index),
            FeedPhase::Restoring(restoring) => {
                if let Some(index) = restoring.restored_through(progress.executed_index) {
                    self.state = FeedPhase::Feeding(FeedWindow::after(index, restoring.last() + 1));
                }
            }
            _ => {}
        }
    }

    /// Whether the replicator is ready to get operations. Unlike `is_connected`, this is false while it is restored from a snapshot.
    pub(super) fn is_fed(&self) -> bool {
        matches!(self.state, FeedPhase::Feeding(_))
    }

    /// The stream has taken a chunk of the state.
    pub(super) fn restore_taken(&mut self) {
        if let FeedPhase::Restoring(restoring) = &mut self.state {
            restoring.chunk_taken();
        }
    }

    /// Takes data of the snapshot that is being restored; `None` if it was removed.
    pub(super) fn state_read(&mut self, data: Option<Bytes>) {
        if let FeedPhase::Restoring(restoring) = &mut self.state {
            restoring.chunk_read(data);
        }
    }

    /// A stream is open, and it is decided where the replicator continues.
    pub(super) fn is_connected(&self) -> bool {
        matches!(self.state, FeedPhase::Feeding(_) | FeedPhase::Restoring(_))
    }

    /// A stream is open, and the replicator has sent its position on it.
    pub(super) fn has_position(&self) -> bool {
        !matches!(self.state, FeedPhase::Closed | FeedPhase::Opened)
    }

    /// The highest feature level that the replicator supports, while a stream to it is open. It has the version of this node.
    pub(super) fn replicator_level(&self) -> Option<FeatureLevel> {
        self.has_position().then_some(FeatureLevel::LATEST)
    }

    /// Whether the replicator's disk is full, and it drops nothing to free space.
    pub(super) fn has_no_space_for_history(&self) -> bool {
        self.keeps_history && self.progress.disk_full && self.is_connected()
    }

    /// Whether the last replicator must not skip operations by restoring another member's snapshot; `None` until one has connected.
    pub(super) fn executes_all(&self) -> Option<bool> {
        self.executes_all
    }

    /// Whether the last stream has failed because node and replicator do not accept each other.
    pub(super) fn is_unusable(&self) -> bool {
        self.is_unusable
    }

    /// Why the last replicator cannot be fed without a gap.
    pub(super) fn gap(&self) -> Option<&str> {
        self.gap.as_deref()
    }

    /// The last progress that the replicator reported.
    pub(super) fn reported_progress(&self) -> ReplicatorProgress {
        self.progress
    }

    /// The last status that the replicator reported of its executor, if any.
    pub(super) fn executor_status(&self) -> Option<&ExecutorStatus> {
        self.executor.as_deref()
    }

    pub(super) fn replicator_status(&self) -> ObservedReplicatorStatus {
        ObservedReplicatorStatus {
            connected: self.is_connected(),
            progress: self.progress,
            executor: self.executor.clone(),
            client_port: self.client_port,
            feature_level: self.replicator_level(),
            directory_level: self.directory_level,
            retain_all: self.keeps_history,
            cap: self.cap,
        }
    }

    /// The replicator's commit index, if the replicator waits until this node's log reaches it.
    pub(super) fn waits_for(&self) -> Option<OperationIndex> {
        match &self.state {
            FeedPhase::Comparing {
                position,
                was_told_to_wait: true,
            } => Some(position.commit.index),
            _ => None,
        }
    }

    /// Whether the replicator waits for a newer snapshot than this node has.
    pub(super) fn waits_for_snapshot(&self) -> bool {
        matches!(&self.state, FeedPhase::Comparing { position, was_told_to_wait: true } if position.needs_state)
    }

    /// The log was truncated, so entries that were read for a comparison may be outdated. The replicator has none of them.
    pub(super) fn truncated(&mut self) {
        self.read_back.clear();
    }

    pub(super) fn entries_read(&mut self, entries: Vec<LogEntry>) {
        let is_comparing = matches!(self.state, FeedPhase::Comparing { .. });
        // The search for a position needs the entries of all its reads.
        if !is_comparing {
            self.read_back.clear();
        }
        self.read_back.finish(entries);
    }

    /// Returns everything that can be sent or has to be read now.
    pub(super) fn poll(&mut self, mut view: FeedView<'_>) -> Vec<FeedStep> {
        if !self.keeps_history {
            view.start = *view.log.base();
            view.first_snapshot = None;
        }
        let mut steps = Vec::new();
        self.permit_sealing(view, &mut steps);
        self.switch_to_copy(view, &mut steps);
        self.send_executed_by_parent(view, &mut steps);
        if let FeedPhase::Comparing { .. } = self.state {
            self.compare(view, &mut steps);
        }
        if let FeedPhase::Restoring(_) = self.state {
            self.restore_next(&mut steps);
        }
        if self.is_fed()
            && self
                .restores_at
                .is_some_and(|at| at <= self.progress.commit_index)
        {
            let why = match self.restores_at {
                Some(OperationIndex(0)) => {
                    "there is no snapshot for its state machine, which applies every operation"
                }
                _ => "its log has reached the snapshot that its executor needs",
            };
            self.restart_stream(why, &mut steps);
        }
        if let FeedPhase::Feeding(_) = self.state {
            self.send_feature_level(view, &mut steps);
            while !view.may_delay && self.feed_next(view, &mut steps) {}
            self.send_leading(view, &mut steps);
        }
        steps
    }

    /// Whether more operations may be executed than the replicator knows.
    pub(super) fn has_unsent_commits(&self, view: FeedView<'_>) -> bool {
        self.commit_sent().is_some_and(|commit| commit < view.committed())
    }

    /// The last operation that the replicator has or was sent, while it is fed.
    pub(super) fn commit_sent(&self) -> Option<OperationIndex> {
        match &self.state {
            FeedPhase::Feeding(feeding) => Some(feeding.sent()),
            _ => None,
        }
    }

    fn restore_next(&mut self, steps: &mut Vec<FeedStep>) {
        let FeedPhase::Restoring(restoring) = &mut self.state else {
            return;
        };
        if restoring.is_snapshot_removed() {
            return self.restart_stream(
                "newer snapshots replaced the snapshot that was being restored",
                steps,
            );
        }
        steps.extend(restoring.next_step());
    }

    /// Feeds one message. Returns whether there may be another.
    fn feed_next(&mut self, view: FeedView<'_>, steps: &mut Vec<FeedStep>) -> bool {
        let FeedPhase::Feeding(feeding) = &mut self.state else {
            return false;
        };
        if let Ok(has_more) = feeding.feed_next(view, &mut self.read_back, steps) {
            return has_more;
        }
        self.restart_stream(
            "a snapshot replaced operations that the replicator has not received yet",
            steps,
        );
        false
    }

    /// Ends the stream. The runtime prints the reason in the node's log and tries again later.
    fn close(&mut self, why: String, steps: &mut Vec<FeedStep>) {
        self.state = FeedPhase::Closed;
        steps.push(FeedStep::End(ReplicatorStreamCloseReason::Close { why }));
    }

    /// Ends the stream so that another begins at once. The runtime prints the reason in the node's log.
    fn restart_stream(&mut self, why: &str, steps: &mut Vec<FeedStep>) {
        self.state = FeedPhase::Closed;
        let why = why.to_owned();
        steps.push(FeedStep::End(ReplicatorStreamCloseReason::Restart { why }));
    }
}
