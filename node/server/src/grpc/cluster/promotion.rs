//! Keeps a learner that is not ready from becoming a voter. Consensus knows only that it has the log. Without a working replicator, it
//! would execute nothing and serve no read. Its executor and cap also have to be those of a voter.

use std::time::Duration;

use futures::future::join_all;
use raftlog_core::MembershipChange;
use raftlog_health::{LearnerSettingsObstacle, learner_settings_obstacle, member};
use raftlog_model::member::RaftMember;
use raftlog_proto::{error, reason, v1};
use raftlog_raft::membership::change::MemberChangeStep;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::ClusterService;
use super::history::{RETRY_DELAY, STATUS_TIMEOUT};
use crate::grpc::rejection;
use crate::wire;

/// A promotion waits this long, because a node connects to its replicator only once it has joined.
const READY_WITHIN: Duration = Duration::from_secs(5);
/// The wait takes at most half of the caller's time, so that the caller gets the reason instead of a timeout.
const TIMEOUT_DIVISOR: u32 = 2;

impl ClusterService {
    /// Rejects a change without `force` that promotes a learner which is not ready, or has other settings than the voters.
    pub(super) async fn check_promotions(
        &self,
        change: &MembershipChange,
        timeout: Option<Duration>,
    ) -> Result<(), Status> {
        let own = self.core.published();
        let is_promoted = |member: &&RaftMember| {
            !member.voter && change.changes.contains(&MemberChangeStep::Promote(member.id))
        };
        let learners: Vec<&RaftMember> = own.configuration.members().iter().filter(is_promoted).collect();
        if change.force || learners.is_empty() {
            return Ok(());
        }
        // The checks of consensus need no wait.
        let dry_run = MembershipChange {
            dry_run: true,
            ..change.clone()
        };
        self.core
            .change_membership(dry_run)
            .await
            .map_err(rejection::membership)?;
        let wait = timeout.map_or(READY_WITHIN, |timeout| {
            READY_WITHIN.min(timeout / TIMEOUT_DIVISOR)
        });
        let until = Instant::now() + wait;
        for learner in learners {
            while let Some(why) = self.promotion_blocker(learner, STATUS_TIMEOUT.min(wait)).await? {
                if Instant::now() >= until {
                    let message = format!("{why}; try again once it is ready, or use force");
                    return Err(error::status(
                        Code::FailedPrecondition,
                        reason::NOT_CAUGHT_UP,
                        message,
                    ));
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        Ok(())
    }

    /// Returns why the learner has to be waited for, and fails if waiting does not help.
    async fn promotion_blocker(
        &self,
        learner: &RaftMember,
        limit: Duration,
    ) -> Result<Option<String>, Status> {
        let status = match self.members.fetch(learner, limit).await {
            Ok(status) => status,
            Err(failure) => {
                return Ok(Some(format!(
                    "node {} may not be ready: {}",
                    learner.node,
                    failure.message()
                )));
            }
        };
        if let Some(why) = member::promotion_obstacle(&status) {
            return Ok(Some(why));
        }
        match self.compare_with_voters(&status, limit).await {
            None => Ok(None),
            Some(LearnerSettingsObstacle::NotReported(why)) => Ok(Some(why)),
            Some(LearnerSettingsObstacle::Differs(how)) => Err(rejection::invalid_change(format!(
                "{how}: restart the replicator of node {} with the flags of the voters, or promote it with --force if the difference is \
                 intended",
                learner.node
            ))),
            Some(LearnerSettingsObstacle::ShortHistory(how)) => Err(rejection::invalid_change(format!(
                "{how}: remove it, and add it again with empty directories for node and replicator, so that it copies them; or promote it \
                 with --force, although it would miss earlier schedules as the leader"
            ))),
        }
    }

    /// Asks the other voters only if the learner differs from this leader, because the one that it replaces may not respond.
    async fn compare_with_voters(
        &self,
        learner: &v1::NodeStatus,
        limit: Duration,
    ) -> Option<LearnerSettingsObstacle> {
        let leader = self.core.status().await;
        let is_stopping = self.lifecycle.is_stopping();
        let own = wire::status_to_wire(&leader, &self.core, &self.config, is_stopping, &self.guard);
        learner_settings_obstacle(learner, [&own])?;
        let members = leader.configuration.members().iter();
        let others = members.filter(|member| member.voter && member.id != leader.member_id);
        let others = join_all(others.map(|voter| self.members.fetch(voter, limit))).await;
        learner_settings_obstacle(learner, [&own].into_iter().chain(others.iter().flatten()))
    }
}
