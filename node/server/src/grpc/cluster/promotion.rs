//! Keeps a learner that is not ready from becoming a voter. Consensus knows only that it has the log. Without a working replicator, it
//! would execute nothing and serve no read.

use std::time::Duration;

use raftlog_core::MembershipChange;
use raftlog_health::member;
use raftlog_proto::{error, reason};
use raftlog_raft::membership::RaftMember;
use raftlog_raft::membership::change::MemberChangeStep;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::ClusterService;
use super::history::{RETRY_DELAY, STATUS_TIMEOUT};
use crate::grpc::rejection;

/// A promotion waits this long, because a node connects to its replicator only once it has joined.
const READY_WITHIN: Duration = Duration::from_secs(5);
/// The wait takes at most half of the caller's time, so that the caller gets the reason instead of a timeout.
const TIMEOUT_DIVISOR: u32 = 2;

impl ClusterService {
    /// Rejects a change without `force` that promotes a learner which is not ready.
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
            while let Some(why) = self.promotion_blocker(learner, STATUS_TIMEOUT.min(wait)).await {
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

    async fn promotion_blocker(&self, learner: &RaftMember, limit: Duration) -> Option<String> {
        match self.members.fetch(learner, limit).await {
            Ok(status) => member::promotion_obstacle(&status?),
            Err(failure) => Some(format!(
                "node {} may not be ready: {}",
                learner.node,
                failure.message()
            )),
        }
    }
}
