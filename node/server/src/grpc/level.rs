//! Finds out why the cluster lacks the feature level that a call needs. This node's own level is not enough to reject the call, because a
//! follower learns of a higher level later than the leader.

use raftlog_proto::v1::{FeatureLevelWait, FeatureLevelWaitKind};
use raftlog_raft::feature::{FeatureLevel, FeatureLevelBlocker};
use raftlog_raft::ids::OperationIndex;
use tonic::Status;

use crate::grpc::operations::{LocalOrLeaderRoute, OperationsService};
use crate::wire::blocker_to_wire;

/// Why the cluster lacks a feature level.
pub(crate) struct MissingFeatureLevel {
    /// The leader's human-readable reason.
    pub(crate) why: String,
    /// The cluster has the first level, as a new one does, and no member is known to need an upgrade.
    pub(crate) is_forming: bool,
}

impl MissingFeatureLevel {
    fn new(wait: FeatureLevelWait, level: Option<FeatureLevel>, last_index: OperationIndex) -> Self {
        let is_starting = match wait.kind() {
            FeatureLevelWaitKind::NoAnswer | FeatureLevelWaitKind::NoReplicator => true,
            // A leader that has restarted before all members were there mistakes the formation of the cluster for an upgrade.
            FeatureLevelWaitKind::Delay => last_index == OperationIndex(0),
            _ => false,
        };
        Self {
            why: wait.message,
            is_forming: is_starting && level <= Some(FeatureLevel::FIRST),
        }
    }
}

impl OperationsService {
    /// The leader's reason why the level is below `needed`. Returns `None` if the call may go on: the leader has the level already, or is
    /// about to raise it.
    pub(crate) async fn missing_level(
        &self,
        needed: FeatureLevel,
        route: &LocalOrLeaderRoute,
    ) -> Result<Option<MissingFeatureLevel>, Status> {
        let own = self.core.status().await;
        let wait = match route {
            LocalOrLeaderRoute::ThisNode => own
                .feature_level_blocker
                .filter(|&blocker| {
                    own.feature_level < Some(needed) && blocker != FeatureLevelBlocker::Raising
                })
                .map(blocker_to_wire),
            LocalOrLeaderRoute::Leader(leader) => {
                let status = self.forwarder.status_of(leader).await?;
                let needed = u32::from(needed.get());
                if status.feature_level_max < needed {
                    return Ok(Some(MissingFeatureLevel {
                        why: FeatureLevelBlocker::OldNode(leader.node).to_string(),
                        is_forming: false,
                    }));
                }
                status.feature_level_wait.filter(|wait| {
                    status.feature_level < needed && wait.kind() != FeatureLevelWaitKind::Raising
                })
            }
        };
        // The leader of a new cluster does not reject such a call, but lets it wait for the level.
        let wait = wait.filter(|_| !own.is_bootstrapping);
        Ok(wait.map(|wait| MissingFeatureLevel::new(wait, own.feature_level, own.last_index)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_cluster_that_is_being_upgraded_is_not_forming() {
        let delay = FeatureLevelBlocker::Delay(Duration::from_secs(1));
        for (blocker, level, last_index, is_forming) in [
            (FeatureLevelBlocker::Unresponsive(3), FeatureLevel::FIRST, 0, true),
            (FeatureLevelBlocker::NoReplicator(3), FeatureLevel::FIRST, 7, true),
            (delay, FeatureLevel::FIRST, 0, true),
            (delay, FeatureLevel::FIRST, 7, false),
            (FeatureLevelBlocker::OldNode(3), FeatureLevel::FIRST, 0, false),
            (
                FeatureLevelBlocker::Unresponsive(3),
                FeatureLevel::CONSUMERS,
                0,
                false,
            ),
        ] {
            let missing =
                MissingFeatureLevel::new(blocker_to_wire(blocker), Some(level), OperationIndex(last_index));
            assert_eq!(missing.is_forming, is_forming, "{blocker:?} at level {level}");
        }
    }
}
