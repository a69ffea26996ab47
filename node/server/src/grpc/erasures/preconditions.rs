//! The conditions that a cluster has to meet before it erases. Each rejection says how to get there.

use raftlog_core::{EventStoreObstacle, NodeCoreStatus};
use raftlog_proto::{error, reason};
use raftlog_raft::feature::{FeatureLevel, FeatureLevelBlocker};
use raftlog_replicate_log::erasure::PENDING_MAX;
use tonic::Code;

use crate::config::NodeServerConfig;

pub(super) fn check_node(config: &NodeServerConfig) -> Result<(), tonic::Status> {
    if config.allow_erasure {
        return Ok(());
    }
    Err(not_applicable(format!(
        "node {} does not allow erasure: start every node with --allow-erasure, or set spec.allowErasure on Kubernetes",
        config.node
    )))
}

pub(super) fn check_level(leader: &NodeCoreStatus) -> Result<(), tonic::Status> {
    if leader.feature_level >= Some(FeatureLevel::CHUNKS) {
        return Ok(());
    }
    Err(feature_unavailable(
        leader
            .feature_level_blocker
            .unwrap_or(FeatureLevelBlocker::Raising),
    ))
}

pub(super) fn check_cluster(leader: &NodeCoreStatus) -> Result<(), tonic::Status> {
    if let Some(obstacle) = leader.event_store_obstacle {
        let message = obstacle.message("erasure");
        return Err(match obstacle {
            EventStoreObstacle::DropsOperations(_) => not_applicable(message),
            EventStoreObstacle::HasExecutor(_) => not_applicable(format!(
                "{message}; or erase by a restore, as docs/operating/erasure.md says"
            )),
            EventStoreObstacle::NotReported(_) => {
                check_level(leader)?;
                error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
            }
        });
    }
    check_level(leader)?;
    let kept = leader.replicator.progress.history.unwrap_or_default();
    if kept.erasure.pending >= PENDING_MAX {
        let message = format!(
            "{PENDING_MAX} erasures are not carried out yet: try again after 'raftctl erase status --wait'"
        );
        return Err(error::status(
            Code::ResourceExhausted,
            reason::BACKPRESSURE,
            message,
        ));
    }
    Ok(())
}

pub(super) fn feature_unavailable(why: FeatureLevelBlocker) -> tonic::Status {
    let level = FeatureLevel::CHUNKS;
    let message = format!("erasure needs feature level {level}, which the cluster does not have yet: {why}");
    error::status(Code::FailedPrecondition, reason::FEATURE_UNAVAILABLE, message)
}

fn not_applicable(message: String) -> tonic::Status {
    error::status(Code::FailedPrecondition, reason::NOT_APPLICABLE, message)
}
