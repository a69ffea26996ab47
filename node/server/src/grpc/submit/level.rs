//! `Append` at a node that knows of no feature level 3.

use raftlog_proto::v1::FeatureLevelWaitKind;
use raftlog_raft::feature::{FeatureLevel, Holdback};
use tonic::Status;

use crate::grpc::operations::{OperationsService, Route};
use crate::grpc::refusal;

impl OperationsService {
    /// Refuses the call with the leader's reason. It goes on to the leader's core if the leader has the level after all, which a follower
    /// learns later, or is about to have it.
    pub(super) async fn check_level(&self, route: &Route) -> Result<(), Status> {
        let own = self.core.status().await;
        let why = match route {
            Route::ThisNode => own
                .feature_level_holdback
                .filter(|&holdback| {
                    own.feature_level < Some(FeatureLevel::ATTRIBUTES) && holdback != Holdback::Raising
                })
                .map(|holdback| holdback.to_string()),
            Route::Leader(leader) => {
                let (status, needed) = (
                    self.forwarder.status_of(leader).await?,
                    u32::from(FeatureLevel::ATTRIBUTES.get()),
                );
                if status.feature_level_max < needed {
                    return Err(refusal::feature_unavailable(Holdback::OldNode(leader.node)));
                }
                status
                    .feature_level_wait
                    .filter(|wait| {
                        status.feature_level < needed && wait.kind() != FeatureLevelWaitKind::Raising
                    })
                    .map(|wait| wait.message)
            }
        };
        match why {
            // The leader of a new cluster lets clients wait.
            Some(why) if !own.is_founding => Err(refusal::feature_unavailable(why)),
            _ => Ok(()),
        }
    }
}
