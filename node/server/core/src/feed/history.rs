//! The feed's part in a history that moves to the replicator: it asks for the replicator's promise, and decides when to copy.

use raftlog_application::replicated_state::RecoverySourceCluster;
use raftlog_planted::plant;
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::OperationIndex;
use raftlog_raft::log::RaftLogState as _;
use raftlog_raft::membership::RaftMember;
use raftlog_replicate_log::{CopiedOperations, RetainedHistory};
use raftlog_time::MonotonicTime;

use super::copying::HistoryBackfillState;
use super::{NodeToReplicatorSender, ReplicatorSenderContext, ReplicatorSenderEffect, ReplicatorSenderPhase};
use crate::api::{
    HistoryOffer, HistoryState, OperationPosition, ReplicatorPosition, ReplicatorStartAction, ToReplicator,
};

/// The facts about the member's history that the feed needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplicatorSenderHistoryContext<'a> {
    /// The node keeps all operations.
    pub(crate) retain_all: bool,
    /// The history begins after this operation, if it has moved.
    pub(crate) moved_after: Option<OperationPosition>,
    /// The file with `moved_after` is being changed, so no copy begins yet.
    pub(crate) is_changing: bool,
    /// The last operation of a leader's snapshot that waits for a copy.
    pub(crate) awaited: Option<OperationIndex>,
    /// The offer that came with that snapshot.
    pub(crate) offer: Option<&'a HistoryOffer>,
}

impl ReplicatorSenderHistoryContext<'static> {
    /// The facts about a member that drops old operations.
    pub(crate) const NONE: Self = Self {
        retain_all: false,
        moved_after: None,
        is_changing: false,
        awaited: None,
        offer: None,
    };
}

impl ReplicatorSenderContext<'_> {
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

impl NodeToReplicatorSender {
    /// The history that the replicator on this stream has promised to keep, if it has all operations after `after`.
    pub(crate) fn kept_after(&self, after: OperationIndex) -> Option<RetainedHistory> {
        self.progress
            .history
            .filter(|_| self.replicator_level().is_some() && !self.begins_later_than(after))
    }

    /// Whether the last replicator lacks the operation after `after`, and continues with later ones.
    pub(crate) fn begins_later_than(&self, after: OperationIndex) -> bool {
        self.progress.first_index.saturating_sub(1) > after
    }

    /// Whether the replicator on this stream drops old operations.
    pub(crate) fn drops_history(&self) -> bool {
        self.has_permitted_sealing && self.replicator_level().is_some() && !self.retain_all
    }

    /// The progress of a copy.
    pub(crate) fn copying(&self) -> Option<HistoryState> {
        match &self.state {
            ReplicatorSenderPhase::Copying(copying) => Some(copying.state()),
            _ => None,
        }
    }

    pub(crate) fn deadline(&self) -> MonotonicTime {
        match &self.state {
            ReplicatorSenderPhase::Copying(copying) => copying.paused_until.unwrap_or(MonotonicTime::NEVER),
            _ => MonotonicTime::NEVER,
        }
    }

    pub(crate) fn copied(&mut self, id: u64, operations: CopiedOperations) {
        if let ReplicatorSenderPhase::Copying(copying) = &mut self.state {
            copying.handle_response(id, operations);
        }
    }

    /// Tells the replicator, once on each stream, that the cluster has the feature level for chunks.
    pub(super) fn permit_sealing(
        &mut self,
        view: ReplicatorSenderContext<'_>,
        steps: &mut Vec<ReplicatorSenderEffect>,
    ) {
        if self.has_permitted_sealing || self.replicator_level() < Some(FeatureLevel::CHUNKS) {
            return;
        }
        if let ReplicatorSenderPhase::Comparing { position, .. } = &self.state
            && !self.is_own_cluster(position, view)
        {
            return;
        }
        let ReplicatorSenderHistoryContext {
            retain_all,
            moved_after,
            offer,
            ..
        } = *view.history;
        let level = view.log.state().committed_feature_level();
        if level >= FeatureLevel::CHUNKS || moved_after.is_some() || offer.is_some() {
            self.has_permitted_sealing = true;
            if self.retain_all || self.has_promised {
                // Without `retain_all`, the node still relies on a replicator that has it, and needs a new promise if that replicator was
                // emptied.
                let retain_all = retain_all || moved_after.is_some() && self.retain_all;
                steps.push(ReplicatorSenderEffect::Send(ToReplicator::SealHistory {
                    retain_all,
                }));
            }
        }
    }

    /// Begins a copy if the replicator needs one, or rejects a replicator that cannot take it. Returns whether the usual comparison is
    /// left out. A copy comes first, because the node may wait for it.
    pub(super) fn begin_copy(
        &mut self,
        position: &ReplicatorPosition,
        view: ReplicatorSenderContext<'_>,
        steps: &mut Vec<ReplicatorSenderEffect>,
    ) -> bool {
        let commit = position.commit.index;
        let (Some(after), Some(target)) = (view.history.moved_after, view.copy_target(commit)) else {
            return false;
        };
        plant!(WaitsInsteadOfCopying if commit > view.last_persisted(), return false);
        if view.history.is_changing || !self.retain_all && !view.history.retain_all {
            return true;
        }
        if !self.retain_all || !self.has_permitted_sealing {
            let why = "its replicator lacks history that this node has given up, and would not keep a copy: start a replicator of this \
                       version with --retain-all, or, if you can lose the history, this node with --retain-all=false";
            self.gap = Some(why.to_owned());
            self.close(why.to_owned(), steps);
            return true;
        }
        let is_empty = commit == position.log_begins_after();
        let (action, reached) = if is_empty && commit < after.index {
            (ReplicatorStartAction::BeginAfter(after), after.index)
        } else {
            (ReplicatorStartAction::TruncateTo(commit), commit)
        };
        self.gap = None;
        // The replicator drops its uncommitted operations, so they confirm no part of the copy.
        self.progress.last_index = commit;
        self.state = ReplicatorSenderPhase::Copying(HistoryBackfillState::new(
            reached,
            target,
            self.copy_source_cursor,
        ));
        steps.push(ReplicatorSenderEffect::Send(ToReplicator::Start {
            action,
            commit: target.max(view.committed()),
            attributes_from: view.log.state().committed_attributes_from(),
            snapshot_follows: position.awaits_snapshot,
        }));
        true
    }

    /// Starts the stream over if the replicator has got all that this node's log has, and has to copy the rest.
    pub(super) fn switch_to_copy(
        &mut self,
        view: ReplicatorSenderContext<'_>,
        steps: &mut Vec<ReplicatorSenderEffect>,
    ) {
        if self.is_fed()
            && self.retain_all
            && view.history.awaited.is_some()
            && view.copy_target(self.progress.commit_index).is_some()
        {
            self.restart_stream(
                "it continues with operations that are copied from other members",
                steps,
            );
        }
    }

    /// Starts the stream over if the replicator has operations that this log has truncated. Usually the next operations replace them, but an
    /// erasure cannot wait for those.
    pub(super) fn truncate_for_erasure(
        &mut self,
        view: ReplicatorSenderContext<'_>,
        steps: &mut Vec<ReplicatorSenderEffect>,
    ) {
        let is_erasing = self
            .progress
            .history
            .is_some_and(|kept| kept.erasure.erased_through < kept.erasure.last);
        if is_erasing
            && self.is_fed()
            && self.progress.last_index > view.log.replicated_state().operation_index
        {
            self.restart_stream("it has uncommitted operations that were replaced", steps);
        }
    }

    /// Continues a copy from these members, or ends it.
    pub(crate) fn poll_copy(
        &mut self,
        now: MonotonicTime,
        view: ReplicatorSenderContext<'_>,
        sources: &[RaftMember],
        steps: &mut Vec<ReplicatorSenderEffect>,
    ) {
        let ReplicatorSenderPhase::Copying(copying) = &mut self.state else {
            return;
        };
        // The commit index waits for the end of a submission, which may take many responses.
        let confirmed = self.progress.last_index;
        let is_empty = self.progress.commit_index < self.progress.first_index;
        let begins_later = view
            .history
            .moved_after
            .is_some_and(|after| copying.sent < after.index);
        if is_empty && begins_later && confirmed == copying.sent {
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
