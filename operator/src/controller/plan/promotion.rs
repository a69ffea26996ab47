//! Decides how learners are promoted whose executor or cap differs from those of the voters, as during a rollout. The leader accepts them
//! only by force. A rollout tries the new settings on the data of a voter, which may refuse them, so it goes first if it can.

use raftlog_health::{LearnerSettingsObstacle, RaftStatusView, learner_settings_obstacle, member};
use raftlog_proto::v1::{ExecutorStatus, Member};

use super::DesiredRaftCluster;
use crate::controller::view::ObservedRaftCluster;

/// How learners that are ready and have caught up become voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LearnerPromotion {
    /// The leader checks their settings, and its rejection is reported.
    Checked,
    /// The rollout needs their votes.
    Forced,
    /// The rollout gives a voter their settings first.
    AfterRollout,
}

pub(super) fn choose(
    learners: &[&Member],
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> LearnerPromotion {
    let voters = || raft.voters().filter_map(|voter| observed.status_of(voter));
    let mut statuses = learners.iter().filter_map(|learner| observed.status_of(learner));
    let differs = statuses.any(|status| match learner_settings_obstacle(status, voters()) {
        Some(LearnerSettingsObstacle::Differs(_)) => true,
        // No voter's replicator runs, and the rollout may be their repair.
        Some(LearnerSettingsObstacle::NotReported(_)) => member::executor(status).is_some(),
        // No rollout lengthens a history, so the leader's rejection has to be reported.
        Some(LearnerSettingsObstacle::ShortHistory(_)) | None => false,
    });
    if !differs {
        return LearnerPromotion::Checked;
    }
    let wanted = observed
        .stateful_set
        .as_ref()
        .and_then(|set| set.revision.as_ref());
    let is_outdated = |member: &Member| {
        let pod = observed.pods.get(&member.node);
        pod.is_some_and(|pod| pod.revision.as_ref() != wanted)
    };
    let blocks_rollout =
        |voter: &Member| observed.has_lost_volume(voter) || observed.is_terminating(voter.node);
    if !raft.voters().any(blocks_rollout) {
        return if raft.voters().any(is_outdated) {
            LearnerPromotion::AfterRollout
        } else {
            LearnerPromotion::Checked
        };
    }
    // A spec without an executor may have lost it by mistake, and a new voter would then count undelivered events as executed.
    let delivers_nothing =
        voters().all(|status| member::executor(status).is_some_and(ExecutorStatus::delivers_nothing));
    let is_meant = desired.cluster.spec.replicator.executor.is_some() || delivers_nothing;
    if is_meant && !learners.iter().copied().any(is_outdated) {
        LearnerPromotion::Forced
    } else {
        LearnerPromotion::Checked
    }
}
