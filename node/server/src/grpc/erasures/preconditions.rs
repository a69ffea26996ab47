//! The conditions that a cluster has to meet before it erases. Each rejection says how to get there.

use raftlog_core::NodeCoreStatus;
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

/// A member that has never responded to this leader does not block an erasure. It applies the erasure when it returns.
pub(super) fn check_cluster(leader: &NodeCoreStatus) -> Result<(), tonic::Status> {
    let followers = || leader.progress.iter().filter(|member| member.supports.is_some());
    let replicator = &leader.replicator;
    let drops = !leader.retention.retain_all || replicator.connected && !replicator.retain_all;
    let dropping = followers()
        .find(|member| !member.retain_all)
        .map(|member| member.node);
    if let Some(node) = drops.then_some(leader.node).or(dropping) {
        return Err(not_applicable(format!(
            "erasure needs --retain-all, which member {node} lacks: give it to every node and replicator, or set \
             spec.replicator.retention.all on Kubernetes"
        )));
    }
    let executes = replicator
        .executor
        .as_ref()
        .is_some_and(|executor| executor.kind != "none");
    let executing = followers()
        .find(|member| member.has_executor)
        .map(|member| member.node);
    if let Some(node) = executes.then_some(leader.node).or(executing) {
        return Err(not_applicable(format!(
            "the replicator of node {node} has an executor, which may keep data that no erasure reaches: start every replicator with \
             --executor none, and use consumers instead; or erase by a restore, as docs/operating/erasure.md says"
        )));
    }
    check_level(leader)?;
    let Some(kept) = replicator
        .progress
        .history
        .filter(|_| replicator.connected && replicator.executor.is_some())
    else {
        let message = format!(
            "the replicator of the leader, node {}, is not ready: try again",
            leader.node
        );
        return Err(error::status(Code::Unavailable, reason::NO_REPLICATOR, message));
    };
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
