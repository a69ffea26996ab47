//! Collects the settings of the members, from which a leader [decides](crate::api::feature_obstacle) on schedules, expiry and erasure.

use raftlog_model::feature::FeatureLevel;
use raftlog_proto::ReportedExecutorKind;
use raftlog_proto::v1::ExecutorStatus;
use raftlog_raft::message::ReportedExecutor;
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use crate::api::FeatureObstacle;
use crate::api::feature_obstacle::{self, ReportedMemberSettings};

/// What a member tells its leader about this executor.
pub(super) fn reported_executor(executor: &ExecutorStatus) -> ReportedExecutor {
    match executor.known_kind() {
        Some(ReportedExecutorKind::None) => ReportedExecutor::None,
        Some(ReportedExecutorKind::Log) => ReportedExecutor::Log,
        _ => ReportedExecutor::Other,
    }
}

impl JoinedNodeCore {
    /// Why this leader sets no schedule, and lets nothing expire.
    pub(super) fn schedule_and_expiry_obstacle(&self, now: MonotonicTime) -> Option<FeatureObstacle> {
        let level = self.raft.committed_feature_level();
        let blocker = self.raft.feature_level_blocker(now);
        feature_obstacle::of_schedules_and_expiry(&self.member_settings(), level, blocker)
            .or_else(|| self.own_replicator_to_await())
    }

    /// Why this leader appends no erasure.
    pub(super) fn erasure_obstacle(&self, now: MonotonicTime) -> Option<FeatureObstacle> {
        feature_obstacle::of_erasure(&self.member_settings())
            .or_else(|| self.own_replicator_to_await())
            .or_else(|| self.first_response_to_await(now))
    }

    /// The settings of this member, and of the followers that have responded.
    fn member_settings(&self) -> Vec<ReportedMemberSettings> {
        let executor = self.replicator.feed.executor_status();
        let own = ReportedMemberSettings {
            node: self.raft.config().node,
            is_voter: true,
            is_earlier_version: false,
            keeps_history: self.raft.keeps_history(),
            executor: executor.map_or(ReportedExecutor::Unknown, reported_executor),
        };
        let followers = self.raft.progress().filter_map(|(member, progress)| {
            let reported = &progress.reported;
            Some(ReportedMemberSettings {
                node: self.membership.node_of(member),
                is_voter: self.membership.configuration.is_voter(member),
                is_earlier_version: reported.supports?.max() < FeatureLevel::ANY_EXECUTOR,
                keeps_history: reported.history_after.is_some(),
                executor: reported.executor,
            })
        });
        std::iter::once(own).chain(followers).collect()
    }

    /// The leader's replicator carries the features out, and has to have promised to keep its history.
    fn own_replicator_to_await(&self) -> Option<FeatureObstacle> {
        let replicator = self.replicator.feed.replicator_status();
        let is_ready =
            replicator.connected && replicator.executor.is_some() && replicator.progress.history.is_some();
        (!is_ready).then_some(FeatureObstacle::NotReported(self.raft.config().node))
    }

    /// A member gets an election timeout for its first response. A new leader would otherwise act on the word of the first quorum.
    fn first_response_to_await(&self, now: MonotonicTime) -> Option<FeatureObstacle> {
        let wait = self.raft.config().election_timeout_max;
        let (member, _) = self.raft.progress().find(|(_, progress)| {
            progress.reported.supports.is_none() && now < progress.acknowledged.at + wait
        })?;
        Some(FeatureObstacle::NotReported(self.membership.node_of(member)))
    }
}
