//! The feed's part in a history that moves to the replicator: it asks for the replicator's promise, and decides when to copy.

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_model::member::RaftMember;
use raftlog_planted::plant;
use raftlog_raft::log::RaftLogState as _;
use raftlog_replicate_log::{CopiedOperations, RetainedHistory};
use raftlog_time::MonotonicTime;

use super::copying::{HistoryCopy, HistoryCopyFailure};
use super::{FeedPhase, FeedStep, FeedView, ReplicatorFeed};
use crate::api::{
    HistoryOffer, HistoryState, OperationPosition, ReplicatorPosition, ReplicatorStartAction, ToReplicator,
};

/// The facts about the member's history that the feed needs.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct HistoryView<'a> {
    /// The node has `--retain-all`.
    pub(crate) retain_all: bool,
    /// The replicator may have to drop the operations before the start of the history.
    pub(crate) may_begin_later: bool,
    /// The member was added to the cluster, and has not formed it.
    pub(crate) has_joined: bool,
    /// The history begins after this operation, if it has moved.
    pub(crate) moved_after: Option<OperationPosition>,
    /// The file with `moved_after` is being changed, so no copy begins yet.
    pub(crate) is_changing: bool,
    /// The last operation of a leader's snapshot that waits for a copy.
    pub(crate) awaited: Option<OperationIndex>,
    /// The offer that came with that snapshot.
    pub(crate) offer: Option<&'a HistoryOffer>,
}

impl HistoryView<'static> {
    /// The facts about a member that drops old operations.
    pub(crate) const NONE: Self = Self {
        retain_all: false,
        may_begin_later: false,
        has_joined: false,
        moved_after: None,
        is_changing: false,
        awaited: None,
        offer: None,
    };
}

impl FeedView<'_> {
    /// The cluster that this cluster was recovered from.
    pub(super) fn parent(&self) -> Option<RecoverySourceCluster> {
        self.history
            .offer
            .map_or(self.log.replicated_state().parent, |offer| offer.parent)
    }

    /// How far a replicator with the operations up to `reached` has to copy; `None` if the node's own log continues them, or will.
    fn copy_target(&self, reached: OperationIndex) -> Option<OperationIndex> {
        self.history.moved_after?;
        if reached < self.start.operation_index {
            plant!(EmptiedReplicatorRestored, return None);
            return Some(self.start.operation_index);
        }
        self.history
            .awaited
            .filter(|&awaited| (self.committed()..awaited).contains(&reached))
    }
}

impl ReplicatorFeed {
    /// The history that the replicator on this stream has promised to keep, if it has all operations after `after`.
    pub(crate) fn kept_after(&self, after: OperationIndex) -> Option<RetainedHistory> {
        self.progress
            .history
            .filter(|_| self.has_position() && !self.begins_later_than(after))
    }

    /// Whether the last replicator lacks the operation after `after`, and continues with later ones.
    pub(crate) fn begins_later_than(&self, after: OperationIndex) -> bool {
        self.progress.first_index.saturating_sub(1) > after
    }

    /// The last operation before the log of the replicator on this stream, if that keeps its history.
    pub(crate) fn base(&self) -> Option<OperationPosition> {
        let is_known = self.has_position() && !self.begins_later_than(self.base.index);
        (self.keeps_history && is_known).then_some(self.base)
    }

    /// Whether the last replicator has no committed operation.
    pub(crate) fn is_empty(&self) -> bool {
        self.progress.commit_index < self.progress.first_index
    }

    /// The state of a copy for which every member has been asked in vain.
    pub(crate) fn copy_failure(&self, now: MonotonicTime) -> Option<HistoryCopyFailure<'_>> {
        match &self.state {
            FeedPhase::Copying(copying) => copying.failure(now),
            _ => None,
        }
    }

    /// The progress of a copy.
    pub(crate) fn copying(&self) -> Option<HistoryState> {
        match &self.state {
            FeedPhase::Copying(copying) => Some(copying.state()),
            _ => None,
        }
    }

    pub(crate) fn deadline(&self) -> MonotonicTime {
        match &self.state {
            FeedPhase::Copying(copying) => copying.paused_until.unwrap_or(MonotonicTime::NEVER),
            _ => MonotonicTime::NEVER,
        }
    }

    pub(crate) fn copied(&mut self, id: u64, operations: CopiedOperations) {
        if let FeedPhase::Copying(copying) = &mut self.state {
            copying.handle_response(id, operations);
        }
    }

    /// Tells the replicator, once on each stream, that the cluster has the feature level for chunks.
    pub(super) fn permit_sealing(&mut self, view: FeedView<'_>, steps: &mut Vec<FeedStep>) {
        if self.has_permitted_sealing || !self.has_position() {
            return;
        }
        if let FeedPhase::Comparing { position, .. } = &self.state
            && !self.is_own_cluster(position, view.parent())
        {
            return;
        }
        let HistoryView {
            retain_all,
            moved_after,
            awaited,
            ..
        } = *view.history;
        // The promise ends only once the node has recorded that it does not rely on it.
        let still_relies = !self.keeps_history && (moved_after.is_some() || view.history.is_changing);
        // A new member learns the level only from the snapshot that waits for the promise.
        let level = view.log.state().committed_feature_level();
        if !still_relies && (level >= FeatureLevel::CHUNKS || moved_after.is_some() || awaited.is_some()) {
            self.has_permitted_sealing = true;
            steps.push(FeedStep::Send(ToReplicator::SealHistory { retain_all }));
        }
    }

    /// Begins a copy if the replicator needs one. Returns whether the usual comparison is left out. A copy comes first, because the node
    /// may wait for it.
    pub(super) fn begin_copy(
        &mut self,
        position: &ReplicatorPosition,
        view: FeedView<'_>,
        steps: &mut Vec<FeedStep>,
    ) -> bool {
        let commit = position.commit.index;
        let lacks_discarded = commit < view.start.operation_index;
        if lacks_discarded && view.history.is_changing {
            return true;
        }
        let (Some(after), Some(target)) = (view.history.moved_after, view.copy_target(commit)) else {
            return false;
        };
        plant!(WaitsInsteadOfCopying if commit > view.last_persisted(), return false);
        if view.history.is_changing || !self.keeps_history {
            return true;
        }
        let is_empty = commit == position.log_begins_after();
        let (action, reached) = if commit >= after.index {
            (ReplicatorStartAction::ResumeFrom(commit + 1), commit)
        } else if is_empty || view.history.may_begin_later {
            self.base = after;
            (ReplicatorStartAction::BeginAfter(after), after.index)
        } else if lacks_discarded {
            return false;
        } else {
            (ReplicatorStartAction::ResumeFrom(commit + 1), commit)
        };
        let new_member_after = if lacks_discarded {
            view.start.operation_index
        } else if view.history.has_joined && view.committed() == OperationIndex(0) {
            target
        } else {
            OperationIndex(0)
        };
        plant!(LaggingExecutorSkips, let new_member_after = target);
        plant!(NewExecutorRepeatsHistory, let new_member_after = OperationIndex(0));
        self.gap = None;
        self.state = FeedPhase::Copying(HistoryCopy::new(
            after.index,
            reached,
            target,
            self.copy_source_cursor,
        ));
        steps.push(FeedStep::Send(ToReplicator::Start {
            action,
            commit: target.max(view.committed()),
            attributes_from: view.log.state().committed_attributes_from(),
            snapshot_follows: position.awaits_snapshot,
            new_member_after,
        }));
        true
    }

    /// Starts the stream over if the replicator has got all that this node's log has, and has to copy the rest.
    pub(super) fn switch_to_copy(&mut self, view: FeedView<'_>, steps: &mut Vec<FeedStep>) {
        if self.is_fed()
            && self.keeps_history
            && view.history.awaited.is_some()
            && view.copy_target(self.progress.commit_index).is_some()
        {
            self.restart_stream(
                "it continues with operations that are copied from other members",
                steps,
            );
        }
    }

    /// Continues a copy from these members, or ends it.
    pub(crate) fn poll_copy(
        &mut self,
        now: MonotonicTime,
        view: FeedView<'_>,
        sources: &[RaftMember],
        steps: &mut Vec<FeedStep>,
    ) {
        let FeedPhase::Copying(copying) = &mut self.state else {
            return;
        };
        // The commit index waits for the end of a submission, which may take many responses.
        let confirmed = self.progress.last_index;
        let begins_later = view
            .history
            .moved_after
            .is_some_and(|after| copying.sent.max(copying.history_after) < after.index);
        if begins_later && confirmed == copying.sent {
            return self.restart_stream("the history begins later than its copy", steps);
        }
        copying.feed(now, confirmed, steps);
        if let Some(target) = view.copy_target(copying.sent) {
            copying.target = target;
            plant!(SilentSourceGivenUp, let sources = if copying.is_stalled { &[] } else { sources });
            copying.request(now, sources, &mut self.last_copy_id, steps);
        } else if confirmed >= copying.sent {
            self.restart_stream("its copy of the history has ended", steps);
        } else {
            copying.paused_until = None;
        }
    }
}
