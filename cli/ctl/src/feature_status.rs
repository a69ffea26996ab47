//! The part of a node's status that concerns feature levels, history and clocks.

use raftlog_proto::v1::{FeatureLevelWait, FeatureLevelWaitKind, MemberProgress, NodeStatus};
use serde::Serialize;

/// What a node reports about feature level 3 and its history. Old versions report nothing.
#[derive(Clone, Debug, Default, Serialize, PartialEq, Eq)]
pub(crate) struct Features {
    /// On a leader: why it does not raise the feature level.
    pub(crate) feature_level_wait: Option<LevelWait>,
    /// The highest level that its replicator supports.
    pub(crate) replicator_feature_level: Option<u32>,
    /// The first operation of feature level 3.
    pub(crate) attributes_from: Option<u64>,
    /// Its replicator has all operations from this index on.
    pub(crate) history_from: Option<u64>,
    pub(crate) retain_all: bool,
    /// `None` while the replicator is not connected.
    pub(crate) replicator_retain_all: Option<bool>,
    /// On a leader: the other members that have answered it.
    pub(crate) followers: Vec<Follower>,
    /// On a leader: how far the time of the log is ahead of the members' wall clocks.
    pub(crate) log_time_offset_micros: Option<i64>,
}

/// Why a leader does not raise the feature level.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct LevelWait {
    pub(crate) kind: &'static str,
    /// The member that holds the level back.
    pub(crate) node: Option<u32>,
    pub(crate) remaining_milliseconds: u64,
    pub(crate) message: String,
}

/// What a leader knows about another member.
#[derive(Clone, Debug, Default, Serialize, PartialEq, Eq)]
pub(crate) struct Follower {
    pub(crate) node: u32,
    pub(crate) feature_level_min: u32,
    pub(crate) feature_level_max: u32,
    pub(crate) replicator_feature_level: Option<u32>,
    pub(crate) retain_all: bool,
    /// How far its wall clock is ahead of the leader's.
    pub(crate) clock_offset_micros: Option<i64>,
}

impl Features {
    pub(crate) fn of(status: &NodeStatus) -> Self {
        let replicator = status.replicator.as_ref();
        let connected = replicator.filter(|replicator| replicator.connected);
        let members = || {
            status
                .configuration
                .iter()
                .flat_map(|configuration| &configuration.members)
        };
        let follower = |progress: &MemberProgress| {
            let member = members().find(|member| member.member_id == progress.member_id)?;
            (progress.feature_level_max != 0 && member.member_id != status.member_id).then(|| Follower {
                node: member.node,
                feature_level_min: progress.feature_level_min,
                feature_level_max: progress.feature_level_max,
                replicator_feature_level: known(progress.replicator_feature_level),
                retain_all: progress.retain_all,
                clock_offset_micros: progress.clock_offset_micros,
            })
        };
        Self {
            feature_level_wait: status.feature_level_wait.as_ref().map(LevelWait::of),
            replicator_feature_level: replicator.and_then(|replicator| known(replicator.feature_level_max)),
            attributes_from: known(status.attributes_from),
            history_from: connected.and_then(|replicator| known(replicator.first_index)),
            retain_all: status.retain_all,
            // An old node does not pass the setting on.
            replicator_retain_all: connected
                .filter(|replicator| replicator.feature_level_max != 0)
                .map(|replicator| replicator.retain_all),
            followers: status.progress.iter().filter_map(follower).collect(),
            log_time_offset_micros: status.log_time_offset_micros,
        }
    }
}

/// 0 stands for an unknown number.
fn known<T: Default + PartialEq>(number: T) -> Option<T> {
    (number != T::default()).then_some(number)
}

impl LevelWait {
    fn of(wait: &FeatureLevelWait) -> Self {
        Self {
            kind: match wait.kind() {
                FeatureLevelWaitKind::Unspecified => "unknown",
                FeatureLevelWaitKind::NoAnswer => "no-answer",
                FeatureLevelWaitKind::OldNode => "old-node",
                FeatureLevelWaitKind::NoReplicator => "no-replicator",
                FeatureLevelWaitKind::OldReplicator => "old-replicator",
                FeatureLevelWaitKind::Delay => "delay",
                FeatureLevelWaitKind::Raising => "raising",
            },
            node: known(wait.node),
            remaining_milliseconds: wait.remaining_milliseconds,
            message: wait.message.clone(),
        }
    }
}
