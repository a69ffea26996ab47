//! Keeps the log within its budget: compacts it up to a snapshot that members which catch up can do without, requests the leader's snapshot
//! if the replicator does not execute, and rejects submissions when nothing more can be compacted. Compacted entries may stay on
//! disk until the replicator keeps their operations, and no longer count.

use std::time::Duration;

use raftlog_application::consensus::ReplicaLog;
use raftlog_model::ids::{LogIndex, MemberId, OperationIndex};
use raftlog_planted::plant;
use raftlog_raft::message::{ANY_SNAPSHOT, NO_SNAPSHOT_HELPS};
use raftlog_storage::snapshots::{SnapshotStore, StoredSnapshotManifest};
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use super::snapshot_check::SnapshotConsistencyCheck;
use super::wal_io::{WalReadPurpose, WalReadRange};
use crate::api::{NodeOutput, ToReplicator};
use crate::log_budget::LogSizeBudget;
use crate::log_size::LogSizeEstimator;
use crate::snapshot::contents;
use crate::store::NodeStorage;

/// How long a node that starts with operations waits for its replicator to say whether it may skip them.
const REPLICATOR_GRACE: Duration = Duration::from_secs(30);
/// Checkpoints of consumers stop when less than one part in this many of the volume is free, which leaves that space to operations. It is
/// at least one segment of the log.
const SPARE_PER_VOLUME: u64 = 16;
/// On a large volume, checkpoints stop only when fewer than this many bytes are free.
const SPARE_BYTES_MAX: u64 = 128 << 20;
/// The log is nearly full when no more than one part in this many of its budget is left. That is half of the bytes between two snapshots.
const NEARLY_FULL_PARTS: u64 = 6;

#[derive(Debug)]
pub(super) struct LogRetention {
    pub(super) budget: LogSizeBudget,
    pub(super) size: LogSizeEstimator,
    pub(super) snapshot_check: SnapshotConsistencyCheck,
    /// The end of [`REPLICATOR_GRACE`]; `None` until the log is first looked at.
    grace_ends: Option<MonotonicTime>,
    is_volume_nearly_full: bool,
}

impl LogRetention {
    pub(super) fn new(budget: LogSizeBudget, size: LogSizeEstimator) -> Self {
        Self {
            budget,
            size,
            snapshot_check: SnapshotConsistencyCheck::default(),
            grace_ends: None,
            is_volume_nearly_full: false,
        }
    }

    /// Whether too little of the budget is left for the entries between two snapshots.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.size.total() >= self.budget.log_bytes_max() / NEARLY_FULL_PARTS * (NEARLY_FULL_PARTS - 1)
    }

    /// Checkpoints of consumers can wait, so they leave the rest of log and volume to operations.
    pub(super) fn has_space_for_checkpoints(&self) -> bool {
        !self.is_nearly_full() && !self.is_volume_nearly_full
    }

    /// Whether the log has reached its limit. The last checkpoint does not count: with a small budget, it may take more than is left of a
    /// log that is not nearly full.
    fn is_full(&self) -> bool {
        self.size
            .total()
            .saturating_sub(self.size.last_checkpoint().bytes)
            >= self.budget.log_bytes_max()
    }

    /// The snapshot to compact the log up to: the older of two, so that the log still follows a snapshot if the newer snapshot turns out
    /// to be corrupt. When the log is nearly full, the newest. The same holds at the headroom, where no append leads to a later snapshot.
    fn compaction_target<'a>(&self, store: &'a NodeStorage) -> Option<&'a StoredSnapshotManifest> {
        if self.budget.is_unlimited() {
            // The node keeps its whole log, even if snapshots were requested.
            return None;
        }
        let needs_space = self.is_nearly_full() || store.is_at_headroom();
        let mut stored = store.snapshots.manifests();
        match (stored.next(), stored.next()) {
            (Some(_), Some(newest)) if needs_space => Some(newest),
            (Some(older), Some(_)) => Some(older),
            (Some(only), None) if needs_space => Some(only),
            _ => None,
        }
    }

    /// The snapshot to compact the log up to instead of `target`, so that the entries after `needed` stay: an earlier snapshot, or none.
    /// When the log is nearly full and no earlier snapshot would free space, it is still `target`.
    fn target_within<'a>(
        &self,
        snapshots: &'a SnapshotStore,
        target: &'a StoredSnapshotManifest,
        needed: LogIndex,
        base: LogIndex,
    ) -> Option<&'a StoredSnapshotManifest> {
        if target.index <= needed {
            return Some(target);
        }
        let mut stored = snapshots.manifests().rev();
        let earlier = stored.find(|manifest| manifest.index <= needed && manifest.index > base);
        earlier.or(self.is_nearly_full().then_some(target))
    }
}

/// Whether a snapshot could replace entries of the log. Every snapshot ends with an operation. So a log without operations, which
/// elections alone may have filled, has to accept the first operation.
fn can_be_compacted(log: &ReplicaLog) -> bool {
    log.replicated_state().operation_index > OperationIndex(0) && log.last().index > log.base().position.index
}

impl JoinedNodeCore {
    pub(crate) fn volume_measured(&mut self, bytes: u64, free_bytes: u64, store: &mut NodeStorage) {
        store.headroom = self.headroom(bytes, free_bytes, store);
        self.log_retention.is_volume_nearly_full = free_bytes < SPARE_BYTES_MAX.min(bytes / SPARE_PER_VOLUME);
    }

    /// Compacts the log if it can, and keeps the limit on its size.
    pub(super) fn retain_log(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        self.log_retention.size.set_overhead(store.wal.overhead_bytes());
        if let Some(base) = self
            .log_retention
            .snapshot_check
            .begin(&self.raft, &store.snapshots)
        {
            let range = WalReadRange::one(base.position.index);
            self.read(now, WalReadPurpose::CheckSnapshot(base), range, store);
        }
        self.catching_up
            .check(now, &self.raft, &mut self.transfers.sender);
        self.compact(now, store, outputs);
        self.request_leaders_snapshot(now, store);
        self.limit_log(now, outputs);
    }

    fn compact(&mut self, now: MonotonicTime, store: &mut NodeStorage, outputs: &mut Vec<NodeOutput>) {
        self.catching_up.hold_back(None);
        let base = self.raft.log().base().position.index;
        let to_erase = self.entry_to_erase(store).filter(|entry| base < *entry);
        let for_erasure = to_erase.and_then(|entry| {
            store
                .snapshots
                .manifests()
                .find(|manifest| entry <= manifest.index)
        });
        let target = for_erasure.or_else(|| self.log_retention.compaction_target(store));
        let Some(target) = target.filter(|target| target.index > base) else {
            return;
        };
        let target = match self.needed_by_members(now, target.index) {
            Some(needed) => {
                self.catching_up.hold_back(Some(target.index));
                self.log_retention
                    .target_within(&store.snapshots, target, needed, base)
            }
            None => Some(target),
        };
        let Some(target) = target else { return };
        let index = target.index;
        let held = self.raft.commit().min(self.raft.persisted_index());
        let index_max = held
            .min(self.snapshot_builder.applied_through())
            .min(self.log_retention.snapshot_check.checked_through());
        if index > index_max {
            return;
        }
        let Ok(base) = contents::base(target) else { return };
        let left_behind = self.catching_up.members_before(index);
        if !left_behind.is_empty() {
            outputs.push(self.lagging_members_notice(&left_behind));
        }

        self.raft.compact_to(base);
        plant!(CompactedBeyondSnapshot, store.wal.compact(held));
        self.log_retention.size.compact(index);
        if self.replicator.feed.executed().is_some() {
            self.report_compacted(outputs);
        }
    }

    /// Returns the entry after which the members that catch up need the log; `None` if nothing is kept for them. Their progress is checked
    /// anew, unless they are already known to need an entry at or before `target`, up to which the log is to be compacted. Nothing is kept
    /// for them while the log of any member is full: that member needs a snapshot, and gets one only of entries that this leader has
    /// compacted.
    fn needed_by_members(&mut self, now: MonotonicTime, target: LogIndex) -> Option<LogIndex> {
        if self
            .catching_up
            .needed_after()
            .is_none_or(|after| target <= after)
        {
            self.catching_up
                .check_now(now, &self.raft, &self.transfers.sender);
        }
        let is_full = self.raft.progress().any(|(id, _)| self.raft.has_full_log(id));
        self.catching_up.needed_after().filter(|_| !is_full)
    }

    /// The log line about members whose next entries are compacted.
    fn lagging_members_notice(&self, members: &[MemberId]) -> NodeOutput {
        let nodes = members
            .iter()
            .map(|&member| self.membership.node_of(member).to_string());
        self.notice(format!(
            "has {} bytes of log and compacts it, although Node {} still needs a part to catch up, and gets a newer snapshot instead",
            self.log_retention.size.total(),
            nodes.collect::<Vec<_>>().join(" and Node ")
        ))
    }

    /// Tells the replicator which operations this node will not need from it again.
    pub(super) fn report_compacted(&self, outputs: &mut Vec<NodeOutput>) {
        let index = self.raft.log().base().operation_index;
        if index > OperationIndex(0) {
            outputs.push(NodeOutput::Replicator(ToReplicator::SnapshotKept { index }));
        }
    }

    /// If the log is nearly full because the replicator does not execute, a snapshot of the leader replaces entries, and the replicator is
    /// restored from it later. The same helps a replicator that waits for a newer snapshot than this node has.
    ///
    /// A replicator that must execute every operation would skip some. Its log fills up instead, and the leader then rejects submissions.
    fn request_leaders_snapshot(&mut self, now: MonotonicTime, store: &NodeStorage) {
        let newest = store
            .snapshots
            .newest()
            .map_or(LogIndex(0), |newest| newest.index);
        let has_operations = self.raft.log().replicated_state().operation_index > OperationIndex(0);
        let grace = if has_operations {
            REPLICATOR_GRACE
        } else {
            Duration::ZERO
        };
        let grace_ends = *self.log_retention.grace_ends.get_or_insert(now + grace);
        let is_in_grace = now < grace_ends;
        let executes_all = self.replicator.feed.executes_all();
        let keeps_history = self.policy.keeps_history();
        self.raft
            .set_executes_all(executes_all == Some(true) && !keeps_history);
        let takes_snapshot = !executes_all.unwrap_or(is_in_grace) || keeps_history;
        let is_nearly_full = self.log_retention.is_nearly_full();
        let is_needed = is_nearly_full && takes_snapshot || self.replicator.feed.waits_for_snapshot();
        // Without a request, the leader still has to learn that it should stop appending checkpoints.
        let report = is_nearly_full.then_some(NO_SNAPSHOT_HELPS);
        self.raft.request_snapshot(is_needed.then_some(newest).or(report));
        if self.replicator.feed.awaits_leaders_snapshot() && self.requests_newest_snapshot(now, store) {
            self.raft.request_snapshot(Some(ANY_SNAPSHOT));
        }
    }

    /// Rejects submissions while the log has reached its limit and the replicator has to execute more before it can be compacted.
    fn limit_log(&mut self, now: MonotonicTime, outputs: &mut Vec<NodeOutput>) {
        let is_full = self.log_retention.is_full() && can_be_compacted(self.raft.log());
        if is_full == self.raft.log_full() {
            return;
        }
        self.raft.set_log_full(now, is_full);
        let bytes = self.log_retention.size.total();
        let line = if is_full && let Some(failure) = self.snapshot_failure() {
            format!(
                "has {bytes} bytes of log, as much as it keeps, and no snapshot can take their place, as all attempts fail: {}: it \
                 hands leadership over, or refuses submissions until one succeeds",
                failure.message
            )
        } else if is_full {
            format!(
                "has {bytes} bytes of log, as much as it keeps, and its replicator has to execute more before a snapshot can take \
                 their place: it hands leadership over, or refuses submissions until then"
            )
        } else {
            "has let go of log that is in a snapshot, and has room for more".to_owned()
        };
        outputs.push(if is_full {
            self.warning(line)
        } else {
            self.notice(line)
        });
    }
}
