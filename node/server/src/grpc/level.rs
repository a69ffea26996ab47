//! Finds out why the cluster lacks the feature level that a call needs. This node's own level is not enough to refuse the call, because a
//! follower learns of a higher level later than the leader.

use raftlog_proto::v1::FeatureLevelWaitKind;
use raftlog_raft::feature::{FeatureLevel, Holdback};
use tonic::Status;

use crate::grpc::operations::{OperationsService, Route};

impl OperationsService {
    /// The leader's reason why the level is below `needed`. Returns `None` if the call may go on: the leader has the level already, or is
    /// about to raise it.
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
        // The leader of a new cluster does not refuse such a call, but lets it wait for the level.
        Ok(why.filter(|_| !own.is_founding))
    }
}
