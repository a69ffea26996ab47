//! Calls at a node that does not know of the feature level that they need.

use raftlog_proto::v1::FeatureLevelWaitKind;
use raftlog_raft::feature::{FeatureLevel, Holdback};
use tonic::Status;

use crate::grpc::operations::{OperationsService, Route};

impl OperationsService {
    /// The leader's reason for a level below `needed`. There is none if the leader has the level after all, which a follower learns later,
    /// or is about to have it.
    pub(crate) async fn why_below(
        &self,
        needed: FeatureLevel,
        route: &Route,
    ) -> Result<Option<String>, Status> {
        let own = self.core.status().await;
        let why = match route {
            Route::ThisNode => own
                .feature_level_holdback
                .filter(|&holdback| own.feature_level < Some(needed) && holdback != Holdback::Raising)
                .map(|holdback| holdback.to_string()),
            Route::Leader(leader) => {
                let status = self.forwarder.status_of(leader).await?;
                let needed = u32::from(needed.get());
                if status.feature_level_max < needed {
                    return Ok(Some(Holdback::OldNode(leader.node).to_string()));
                }
                status
                    .feature_level_wait
                    .filter(|wait| {
                        status.feature_level < needed && wait.kind() != FeatureLevelWaitKind::Raising
                    })
                    .map(|wait| wait.message)
            }
        };
        // The leader of a new cluster lets clients wait.
        Ok(why.filter(|_| !own.is_founding))
    }
}
