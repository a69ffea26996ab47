//! Finds out why the cluster lacks the feature level that a call needs. This node's own level is not enough to refuse the call, because a
//! follower learns of a higher level later than the leader.

use raftlog_proto::v1::{FeatureLevelWait, FeatureLevelWaitKind};
use raftlog_raft::feature::{FeatureLevel, Holdback};
use raftlog_raft::ids::OperationIndex;
use tonic::Status;

use crate::grpc::operations::{OperationsService, Route};
use crate::wire::holdback_to_wire;

/// Why the cluster lacks a feature level.
pub(crate) struct MissingLevel {
    /// The leader's reason, for people.
    pub(crate) why: String,
    /// The cluster has the first level, as a new one does, and no member is known to need an upgrade.
    pub(crate) is_forming: bool,
}

impl MissingLevel {
    fn new(wait: FeatureLevelWait, level: Option<FeatureLevel>, last_index: OperationIndex) -> Self {
        let is_starting = match wait.kind() {
            FeatureLevelWaitKind::NoAnswer | FeatureLevelWaitKind::NoReplicator => true,
            // A leader that has restarted before all members were there takes the founding for an upgrade.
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
    pub(crate) async fn why_below(
        &self,
        needed: FeatureLevel,
        route: &Route,
    ) -> Result<Option<MissingLevel>, Status> {
        let own = self.core.status().await;
        let wait = match route {
            Route::ThisNode => own
                .feature_level_holdback
                .filter(|&holdback| own.feature_level < Some(needed) && holdback != Holdback::Raising)
                .map(holdback_to_wire),
            Route::Leader(leader) => {
                let status = self.forwarder.status_of(leader).await?;
                let needed = u32::from(needed.get());
                if status.feature_level_max < needed {
                    return Ok(Some(MissingLevel {
                        why: Holdback::OldNode(leader.node).to_string(),
                        is_forming: false,
                    }));
                }
                status.feature_level_wait.filter(|wait| {
                    status.feature_level < needed && wait.kind() != FeatureLevelWaitKind::Raising
                })
            }
        };
        // The leader of a new cluster does not refuse such a call, but lets it wait for the level.
        let wait = wait.filter(|_| !own.is_founding);
        Ok(wait.map(|wait| MissingLevel::new(wait, own.feature_level, own.last_index)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_cluster_that_is_being_upgraded_is_not_forming() {
        let delay = Holdback::Delay(Duration::from_secs(1));
        for (holdback, level, last_index, is_forming) in [
            (Holdback::NoAnswer(3), FeatureLevel::FIRST, 0, true),
            (Holdback::NoReplicator(3), FeatureLevel::FIRST, 7, true),
            (delay, FeatureLevel::FIRST, 0, true),
            (delay, FeatureLevel::FIRST, 7, false),
            (Holdback::OldNode(3), FeatureLevel::FIRST, 0, false),
            (Holdback::NoAnswer(3), FeatureLevel::CONSUMERS, 0, false),
        ] {
            let missing = MissingLevel::new(
                holdback_to_wire(holdback),
                Some(level),
                OperationIndex(last_index),
            );
            assert_eq!(missing.is_forming, is_forming, "{holdback:?} at level {level}");
        }
    }
}
