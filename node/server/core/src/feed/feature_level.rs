//! Tells the replicator the cluster's feature level, so that it sends no operation to an archiver that lacks the level of that operation.

use raftlog_model::feature::FeatureLevel;
use raftlog_raft::log::RaftLogState as _;

use super::{FeedStep, FeedView, ReplicatorFeed};
use crate::api::ToReplicator;

impl ReplicatorFeed {
    /// Sends the level if it is known and new. This has to precede each message with operations.
    pub(super) fn send_feature_level(&mut self, view: FeedView<'_>, steps: &mut Vec<FeedStep>) {
        if let Some(level) = self.level_of_committed_operations(view)
            && self.level_sent.replace(level) != Some(level)
        {
            steps.push(FeedStep::Send(ToReplicator::FeatureLevel(level)));
        }
    }

    /// The level that covers all operations that the node or its replicator knows to be committed, if the node can tell.
    fn level_of_committed_operations(&self, view: FeedView<'_>) -> Option<FeatureLevel> {
        let at_end = view.log.replicated_state().feature_level;
        // Only a replicator that is fed has no committed operation beyond this log. No cluster serves below the lowest served level.
        if !self.is_fed() || at_end < FeatureLevel::SERVED_MIN {
            return None;
        }
        let level = view
            .log
            .state()
            .committed_feature_level()
            .max(FeatureLevel::SERVED_MIN);
        // After a restart, the node may not know yet of a committed raise that the replicator has passed.
        let may_be_raised = at_end > level && self.progress.commit_index > view.committed();
        (!may_be_raised).then_some(level)
    }
}
