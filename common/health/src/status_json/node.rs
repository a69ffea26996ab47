//! The node itself, and what it knows of the other members.

use raftlog_proto::v1::{
    FeatureLevelWait, FeatureLevelWaitKind, MemberProgress, NodeStatus, Role, SnapshotFailure,
    UnreachableMember,
};
use serde::Serialize;

use super::executor::ExecutorJson;
use super::known;
use super::storage::{HistoryStatusJson, RetentionCapJson, VolumeForecastJson};
use crate::{member, volume, words};

/// A [`NodeStatus`] as scripts get it. `status.proto` describes the fields.
#[derive(Debug, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct NodeStatusJson {
    node: u32,
    cluster_id: String,
    member_id: String,
    role: &'static str,
    term: u64,
    leader: Option<u32>,
    commit_index: u64,
    last_index: u64,
    persisted_index: u64,
    executed_index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    executor: Option<ExecutorJson>,
    voters: usize,
    ready: bool,
    reason: String,
    unreachable_members: Vec<UnreachableMemberJson>,
    disk_full: bool,
    lacks_room: bool,
    committed_batches: u64,
    commit_microseconds: u64,
    first_index: u64,
    snapshot_index: u64,
    snapshot_bytes: u64,
    log_full: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_failure: Option<SnapshotFailureJson>,
    disk_stalled: bool,
    tls_peers: String,
    tls_clients: String,
    certificate_expires: i64,
    access_rules: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    security_problem: String,
    feature_level: u32,
    feature_level_min: u32,
    feature_level_max: u32,
    feature_level_wait: Option<FeatureLevelWaitJson>,
    replicator_feature_level: Option<u32>,
    attributes_from: Option<u64>,
    history_from: Option<u64>,
    retain_all: bool,
    replicator_retain_all: Option<bool>,
    followers: Vec<FollowerJson>,
    log_time_offset_micros: Option<i64>,
    client_address: String,
    peer_address: String,
    replicator_address: String,
    version: String,
    git_commit: String,
    disk_bytes: u64,
    disk_free_bytes: u64,
    history: Option<HistoryStatusJson>,
    volume: Option<VolumeForecastJson>,
    replicator_volume: Option<VolumeForecastJson>,
    replicator_cap: Option<RetentionCapJson>,
}

impl From<&NodeStatus> for NodeStatusJson {
    fn from(status: &NodeStatus) -> Self {
        let voters = member::configuration(status).iter().filter(|member| member.voter);
        let cap = status.replicator.as_ref().and_then(|replicator| replicator.cap);
        Self {
            node: status.node,
            cluster_id: words::id(status.cluster_id),
            member_id: words::id(status.member_id),
            role: role(status),
            term: status.term,
            leader: member::leader(status),
            commit_index: status.commit_index,
            last_index: status.last_index,
            persisted_index: status.persisted_index,
            executed_index: member::executed_index(status),
            executor: member::executor(status).map(Into::into),
            voters: voters.count(),
            ready: status.ready,
            reason: status.reason.clone(),
            unreachable_members: status.unreachable.iter().map(Into::into).collect(),
            disk_full: status.disk_full,
            lacks_room: status.lacks_room,
            committed_batches: status.committed_batches,
            commit_microseconds: status.commit_microseconds,
            first_index: status.first_index,
            snapshot_index: status.snapshot_index,
            snapshot_bytes: status.snapshot_bytes,
            log_full: status.log_full,
            snapshot_failure: status.snapshot_failure.as_ref().map(Into::into),
            disk_stalled: status.disk_stalled,
            tls_peers: status.tls_peers.clone(),
            tls_clients: status.tls_clients.clone(),
            certificate_expires: status.certificate_expires,
            access_rules: status.access_rules,
            security_problem: status.security_problem.clone(),
            feature_level: status.feature_level,
            feature_level_min: status.feature_level_min,
            feature_level_max: status.feature_level_max,
            feature_level_wait: status.feature_level_wait.as_ref().map(Into::into),
            replicator_feature_level: member::replicator_feature_level(status),
            attributes_from: known(status.attributes_from),
            history_from: member::history_from(status),
            retain_all: status.retain_all,
            replicator_retain_all: member::replicator_keeps_history(status),
            followers: member::followers(status).map(Into::into).collect(),
            log_time_offset_micros: status.log_time_offset_micros,
            client_address: status.client_address.clone(),
            peer_address: status.peer_address.clone(),
            replicator_address: member::replicator_address(status).to_owned(),
            version: status.version.clone(),
            git_commit: status.git_commit.clone(),
            disk_bytes: status.disk_bytes,
            disk_free_bytes: status.disk_free_bytes,
            history: status.history.map(Into::into),
            volume: status.volume.map(Into::into),
            replicator_volume: volume::of_replicator(status).copied().map(Into::into),
            replicator_cap: cap.map(Into::into),
        }
    }
}

/// The name of a node's role, in tables too.
pub fn role(status: &NodeStatus) -> &'static str {
    match status.role() {
        Role::Unspecified => "unknown",
        Role::Unformed => "unformed",
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
        Role::Learner => "learner",
    }
}

#[derive(Debug, Serialize)]
struct UnreachableMemberJson {
    node: u32,
    member_id: String,
    peer_address: String,
    message: String,
}

impl From<&UnreachableMember> for UnreachableMemberJson {
    fn from(member: &UnreachableMember) -> Self {
        Self {
            node: member.node,
            member_id: words::id(member.member_id),
            peer_address: member.peer_address.clone(),
            message: member.message.clone(),
        }
    }
}

#[derive(Debug, Serialize)]
struct SnapshotFailureJson {
    message: String,
    attempts: u64,
}

impl From<&SnapshotFailure> for SnapshotFailureJson {
    fn from(failure: &SnapshotFailure) -> Self {
        Self {
            message: failure.message.clone(),
            attempts: failure.attempts,
        }
    }
}

#[derive(Debug, Serialize)]
struct FollowerJson {
    node: u32,
    feature_level_min: u32,
    feature_level_max: u32,
    replicator_feature_level: Option<u32>,
    retain_all: bool,
    clock_offset_micros: Option<i64>,
}

impl From<&MemberProgress> for FollowerJson {
    fn from(follower: &MemberProgress) -> Self {
        Self {
            node: follower.node,
            feature_level_min: follower.feature_level_min,
            feature_level_max: follower.feature_level_max,
            replicator_feature_level: known(follower.replicator_feature_level),
            retain_all: follower.retain_all,
            clock_offset_micros: follower.clock_offset_micros,
        }
    }
}

/// Why a leader does not raise the feature level.
#[derive(Debug, Serialize)]
pub struct FeatureLevelWaitJson {
    kind: &'static str,
    node: Option<u32>,
    remaining_milliseconds: u64,
    message: String,
}

impl From<&FeatureLevelWait> for FeatureLevelWaitJson {
    fn from(wait: &FeatureLevelWait) -> Self {
        Self {
            kind: match wait.kind() {
                FeatureLevelWaitKind::Unspecified => "unknown",
                FeatureLevelWaitKind::NoAnswer => "no-answer",
                FeatureLevelWaitKind::OldNode => "old-node",
                FeatureLevelWaitKind::NoReplicator => "no-replicator",
                FeatureLevelWaitKind::OldReplicator => "old-replicator",
                FeatureLevelWaitKind::Delay => "delay",
                FeatureLevelWaitKind::Command => "command",
                FeatureLevelWaitKind::Raising => "raising",
            },
            node: known(wait.node),
            remaining_milliseconds: wait.remaining_milliseconds,
            message: wait.message.clone(),
        }
    }
}
