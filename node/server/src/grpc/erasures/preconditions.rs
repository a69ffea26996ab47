//! The conditions that a cluster has to meet before it erases. Each rejection says how to get there.

use std::time::Duration;

use raftlog_core::{FeatureObstacle, NodeCoreStatus};
use raftlog_model::feature::FeatureLevel;
use raftlog_proto::{error, reason};
use raftlog_replicate_log::erasure::{ErasureSelection, PENDING_MAX};
use tokio::time::timeout;
use tonic::Code;

use crate::config::NodeServerConfig;
use crate::handle::NodeCoreHandle;

/// A request waits this long for members that are about to report their settings, as after an election.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) fn check_node(config: &NodeServerConfig) -> Result<(), tonic::Status> {
    if config.allow_erasure {
        return Ok(());
    }
    Err(not_applicable(format!(
        "node {} does not allow erasure: start every node with --allow-erasure, or set spec.allowErasure on Kubernetes",
        config.node
    )))
}

/// A member of an earlier version would overlook the tags, and erase all operations of the subjects.
pub(super) async fn check_level(
    erasure: &ErasureSelection,
    core: &NodeCoreHandle,
) -> Result<(), tonic::Status> {
    let level = FeatureLevel::TAGS;
    if erasure.tags.is_none() || core.status().await.feature_level >= Some(level) {
        return Ok(());
    }
    let message = format!(
        "erasure by tags needs feature level {level}: run 'raftctl feature-level raise' once all members support that level"
    );
    Err(error::status(
        Code::FailedPrecondition,
        reason::FEATURE_UNAVAILABLE,
        message,
    ))
}

pub(super) async fn check_cluster(core: &NodeCoreHandle) -> Result<(), tonic::Status> {
    let mut published = core.watch();
    let reported = async { published.wait_for(|status| !expects_report(status)).await.is_ok() };
    // The status decides, however the wait ends.
    let _ = timeout(REPORT_WAIT_MAX, reported).await;
    let leader = core.status().await;
    if let Some(obstacle) = leader.erasure_obstacle {
        let message = obstacle.message("erasure");
        return Err(match obstacle {
            FeatureObstacle::HasCap(_)
            | FeatureObstacle::EarlierVersionDrops(_)
            | FeatureObstacle::LevelTooLow { .. } => not_applicable(message),
            FeatureObstacle::ExecutorKeepsData(_) | FeatureObstacle::EarlierVersionHasExecutor(_) => {
                not_applicable(format!(
                    "{message}; or erase by a restore, as docs/operating/erasure.md says"
                ))
            }
            FeatureObstacle::NotReported(_) => {
                error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
            }
        });
    }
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

fn expects_report(leader: &NodeCoreStatus) -> bool {
    matches!(leader.erasure_obstacle, Some(FeatureObstacle::NotReported(_))) && leader.replicator.connected
}

fn not_applicable(message: String) -> tonic::Status {
    error::status(Code::FailedPrecondition, reason::NOT_APPLICABLE, message)
}
