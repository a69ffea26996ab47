//! From feature level 5 on, a member that keeps its history *moves* it: the replicator has the only copy of old operations.
//!
//! No member has a gap. The node discards or skips an operation only once its own replicator has fsynced it, and has promised to keep
//! everything. So whatever a member has acknowledged is on its disks, and the argument of Raft covers the history too. The two gates are
//! [`JoinedNodeCore::may_discard`] for compaction, and [`SnapshotInstallPrecondition`] for the snapshots of a leader.

use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_model::member::RaftMember;
use raftlog_planted::plant;
use raftlog_raft::log::RaftLogState as _;
use raftlog_raft::message::LogPosition;
use raftlog_replicate_log::{CopiedOperations, OperationPosition};
use raftlog_storage::snapshots::StoredSnapshotManifest;

use super::JoinedNodeCore;
use crate::api::{HistoryOffer, HistoryState, NodeOutput};
use crate::snapshot::contents::{self, SnapshotContentsInfo};
use crate::snapshot::gate::SnapshotInstallPrecondition;
use crate::store::NodeStorage;

/// A leader's snapshot that would skip operations. It outlasts the transfer, so that a copy goes on without a leader.
#[derive(Debug)]
pub(super) struct DeferredSnapshotInstall {
    pub(super) entry: LogPosition,
    pub(super) position: OperationPosition,
    pub(super) offer: Option<Box<HistoryOffer>>,
    /// The commit index at the time of the offer. Once it moves, the snapshot is installed, or another leader sends entries.
    pub(super) commit: LogIndex,
}

impl JoinedNodeCore {
    pub(super) fn offer(&self) -> Option<&HistoryOffer> {
        self.transfers.deferred_install.as_ref()?.offer.as_deref()
    }

    /// The cluster that this cluster was recovered from.
    pub(super) fn parent(&self) -> Option<RecoverySourceCluster> {
        self.offer()
            .map_or(self.raft.log().replicated_state().parent, |offer| offer.parent)
    }

    /// The facts that this leader sends with the offer of a snapshot.
    pub(super) fn history_offer(&self, store: &NodeStorage) -> Option<Box<HistoryOffer>> {
        let state = self.raft.log().replicated_state();
        Some(Box::new(HistoryOffer {
            start: store.history.stored()?,
            configuration: state.configuration.clone(),
            parent: state.parent,
            executed_by_parent: state.executed_by_parent(),
            feature_level: self.raft.log().state().committed_feature_level(),
        }))
    }

    /// Notes the snapshot that the receiver has accepted last.
    pub(super) fn snapshot_accepted(
        &mut self,
        manifest: &StoredSnapshotManifest,
        offer: Option<Box<HistoryOffer>>,
    ) {
        let entry = contents::position(manifest);
        let skipping = SnapshotContentsInfo::of(manifest)
            .ok()
            .filter(|_| !self.raft.holds(entry));
        self.transfers.deferred_install = skipping.map(|contents| DeferredSnapshotInstall {
            entry,
            position: contents.position,
            offer,
            commit: self.raft.commit(),
        });
    }

    /// The gate for a snapshot that comes with this offer, or else for the snapshot whose installation is deferred.
    pub(super) fn gate(
        &self,
        offer: Option<&HistoryOffer>,
        store: &NodeStorage,
    ) -> SnapshotInstallPrecondition {
        let offer = offer.or(self.offer());
        if !self.copies_before_snapshot(offer)
            && store.history.stored().is_none()
            && !store.history.is_changing()
        {
            return SnapshotInstallPrecondition::Log;
        }
        // Other members may have older operations than the leader.
        let binding = offer.filter(|_| !self.may_begin_later(offer));
        SnapshotInstallPrecondition::Replicator {
            kept_through: self.kept_through(store),
            offered_after: binding.map_or(OperationIndex(0), |offer| offer.start.position.index),
        }
    }

    /// Whether a member whose history has not moved yet copies the operations that a snapshot with this offer would skip.
    pub(super) fn copies_before_snapshot(&self, offer: Option<&HistoryOffer>) -> bool {
        // Without an offer, only the snapshot tells that a replicator belongs to the cluster that this one was recovered from.
        let tries_without_offer = self.may_begin_later(None) && !self.replicator.feed.is_unusable();
        self.policy.keeps_history() && (offer.or(self.offer()).is_some() || tries_without_offer)
    }

    /// The replicator has the member's history up to this operation on its disk.
    fn kept_through(&self, store: &NodeStorage) -> Option<OperationIndex> {
        let start = store.history.stored().filter(|_| !store.history.is_changing())?;
        Some(
            self.replicator
                .feed
                .kept_after(start.position.index)?
                .kept_through,
        )
    }

    /// Whether the log on disk may be compacted up to this operation.
    pub(super) fn may_discard(&self, operation: OperationIndex, store: &NodeStorage) -> bool {
        if store.history.stored().is_none() {
            return !self.policy.keeps_history();
        }
        plant!(CompactedBeforeKept, return true);
        let damaged = self
            .replicator
            .feed
            .reported_progress()
            .history
            .and_then(|kept| kept.damaged);
        let has_intact_copy =
            damaged.is_some_and(|chunk| chunk.last > self.raft.history_start().operation_index);
        Some(operation) <= self.kept_through(store) && !has_intact_copy
    }

    /// The members to copy from. The leader comes last, because it has the most other work.
    pub(super) fn copy_sources(&self) -> Vec<RaftMember> {
        let own = self.raft.configuration();
        let configuration = self.offer().map_or(own, |offer| &offer.configuration);
        plant!(CopiesFromOwnConfiguration, let configuration = own);
        let mut sources = configuration.members().to_vec();
        sources.retain(|member| member.id != self.raft.id());
        sources.sort_by_key(|member| Some(member.id) == self.raft.leader());
        sources
    }

    pub(crate) fn history_copied(&mut self, id: u64, operations: CopiedOperations, store: &NodeStorage) {
        // A member that lags would bring back data that this member has reported as erased.
        let obeys = operations.source_commit >= self.erasing.unwrap_or(store.erased_through());
        plant!(ErasedDataCopiedBack, let obeys = true);
        let operations = if obeys || operations.refusal.is_some() {
            operations
        } else {
            CopiedOperations::default()
        };
        self.replicator.feed.copied(id, operations);
    }

    /// Notes whether the member has its whole history, and logs the beginning of a copy.
    pub(super) fn observe_history(&mut self, store: &NodeStorage, outputs: &mut Vec<NodeOutput>) {
        let state = self.history_state(store);
        // The range is empty if an empty replicator only skips to the start of the history, as after an accepted loss.
        if let HistoryState::Copying { reached, target, .. } = state
            && reached < target
            && !matches!(self.history, HistoryState::Copying { .. })
        {
            outputs.push(self.notice(format!(
                "copies the operations after {reached} up to {target} from other members"
            )));
        }
        self.history = state;
    }

    fn history_state(&self, store: &NodeStorage) -> HistoryState {
        let feed = &self.replicator.feed;
        let Some(start) = store.history.stored() else {
            if !self.policy.keeps_history() {
                return HistoryState::NotKept;
            }
            let must_move = self.offer().and_then(|_| store.start_of_log());
            let cannot_move = must_move.is_some_and(|start| feed.begins_later_than(start.position.index));
            return if cannot_move && self.policy.retain_all {
                HistoryState::Lacking
            } else {
                HistoryState::InLog
            };
        };
        if let Some(copying) = feed.copying() {
            return copying;
        }
        if feed.gap().is_some() || feed.begins_later_than(start.position.index) {
            return HistoryState::Lacking;
        }
        match feed.kept_after(start.position.index) {
            Some(kept) if kept.damaged.is_some() => HistoryState::Damaged,
            Some(kept) if kept.kept_through >= self.raft.history_start().operation_index => {
                HistoryState::InReplicator
            }
            _ => HistoryState::Unknown,
        }
    }
}
