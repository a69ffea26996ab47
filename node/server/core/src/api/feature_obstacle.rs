//! What schedules, expiry and erasure need from the members, and why a leader refuses them.
//!
//! | feature | cap | executor |
//! | --- | --- | --- |
//! | schedules, expiry | none on a voter | any, but only `none` below [`FeatureLevel::ANY_EXECUTOR`] |
//! | erasure | none on any member | known to be `log` or `none` |
//!
//! A learner's cap does not stop schedules and expiry. Only a leader carries them out, and such a learner is promoted only by force. An
//! erasure has to be carried out by every member.
//!
//! A member that has never responded to this leader is no obstacle. It applies erasures and cutoffs when it returns.

use raftlog_model::feature::{FeatureLevel, FeatureLevelBlocker};
use raftlog_model::ids::NodeNumber;
use raftlog_raft::message::ReportedExecutor;

/// Why a leader refuses schedules, expiry or erasure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeatureObstacle {
    /// This member has a cap.
    HasCap(NodeNumber),
    /// This member runs an earlier version, which drops old operations unless it has `--retain-all`.
    EarlierVersionDrops(NodeNumber),
    /// This member has another executor than `none`, and the feature level is too low for that.
    LevelTooLow {
        /// The member with the executor.
        node: NodeNumber,
        /// Why the level has not risen.
        blocker: Option<FeatureLevelBlocker>,
    },
    /// This member's executor may keep data outside the log.
    ExecutorKeepsData(NodeNumber),
    /// This member runs an earlier version, which erases only with the executor `none`.
    EarlierVersionHasExecutor(NodeNumber),
    /// This member has not reported its settings yet.
    NotReported(NodeNumber),
}

impl FeatureObstacle {
    /// One line that says why a feature, such as "erasure", is not available, and what to do.
    pub fn message(self, feature: &str) -> String {
        match self {
            Self::HasCap(node) => format!(
                "{feature} needs members that keep their history, and node {node} has a cap: start its replicator without \
                 --retain-operations, --retain-age, --retain-bytes and --retain-all=false (spec.replicator.retention on Kubernetes), or \
                 remove the member"
            ),
            Self::EarlierVersionDrops(node) => format!(
                "{feature} needs members that keep their history, and node {node} runs an earlier version that drops old events: upgrade \
                 it, and give its replicator no cap"
            ),
            Self::LevelTooLow { node, blocker } => {
                let level = FeatureLevel::ANY_EXECUTOR;
                let first = blocker
                    .filter(|blocker| blocker.node().is_some())
                    .map_or_default(|blocker| format!(" ({blocker})"));
                format!(
                    "{feature} needs feature level {level}, because node {node} has another executor than none: run 'raftctl \
                     feature-level raise' once all members support that level{first}"
                )
            }
            Self::ExecutorKeepsData(node) => format!(
                "the executor of node {node} may keep data outside the log, and so rules out {feature}: only the default executor, none \
                 and log allow it (spec.replicator.executor on Kubernetes), so use consumers instead"
            ),
            Self::EarlierVersionHasExecutor(node) => format!(
                "node {node} runs an earlier version, in which any executor but none rules out {feature}: upgrade it"
            ),
            Self::NotReported(node) => format!(
                "the replicator of node {node} is not ready for {feature}: try again, or see 'raftctl explain'"
            ),
        }
    }
}

/// The settings of a member that has responded, as its leader knows them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReportedMemberSettings {
    pub(crate) node: NodeNumber,
    pub(crate) is_voter: bool,
    /// It does not support [`FeatureLevel::ANY_EXECUTOR`].
    pub(crate) is_earlier_version: bool,
    /// A node that has not heard from its replicator goes by the last one that it remembers, and otherwise keeps its history.
    pub(crate) keeps_history: bool,
    pub(crate) executor: ReportedExecutor,
}

impl ReportedMemberSettings {
    fn retention_obstacle(self) -> Option<FeatureObstacle> {
        if self.keeps_history {
            None
        } else if self.is_earlier_version {
            Some(FeatureObstacle::EarlierVersionDrops(self.node))
        } else {
            Some(FeatureObstacle::HasCap(self.node))
        }
    }

    fn erasure_obstacle(self) -> Option<FeatureObstacle> {
        match self.executor {
            ReportedExecutor::Other if self.is_earlier_version => {
                Some(FeatureObstacle::EarlierVersionHasExecutor(self.node))
            }
            ReportedExecutor::Other => Some(FeatureObstacle::ExecutorKeepsData(self.node)),
            ReportedExecutor::Unknown | ReportedExecutor::None | ReportedExecutor::Log => None,
        }
    }
}

/// Why these members, at this committed level, can neither set schedules nor let operations expire.
pub(crate) fn of_schedules_and_expiry(
    members: &[ReportedMemberSettings],
    level: FeatureLevel,
    blocker: Option<FeatureLevelBlocker>,
) -> Option<FeatureObstacle> {
    let mut voters = members.iter().copied().filter(|member| member.is_voter);
    if let Some(obstacle) = voters.find_map(ReportedMemberSettings::retention_obstacle) {
        return Some(obstacle);
    }
    if level >= FeatureLevel::ANY_EXECUTOR {
        return None;
    }
    let node = members.iter().find(|member| member.executor.executes())?.node;
    Some(match blocker {
        Some(FeatureLevelBlocker::Raising) => FeatureObstacle::NotReported(node),
        blocker => FeatureObstacle::LevelTooLow { node, blocker },
    })
}

/// Why these members cannot erase. An executor that is not known may be a state machine.
pub(crate) fn of_erasure(members: &[ReportedMemberSettings]) -> Option<FeatureObstacle> {
    let first = |check: fn(ReportedMemberSettings) -> Option<FeatureObstacle>| {
        members.iter().copied().find_map(check)
    };
    first(ReportedMemberSettings::retention_obstacle)
        .or_else(|| first(ReportedMemberSettings::erasure_obstacle))
        .or_else(|| {
            first(|member| {
                (member.executor == ReportedExecutor::Unknown)
                    .then_some(FeatureObstacle::NotReported(member.node))
            })
        })
}

#[cfg(test)]
mod tests {
    use FeatureObstacle::{
        EarlierVersionDrops, EarlierVersionHasExecutor, ExecutorKeepsData, HasCap, LevelTooLow, NotReported,
    };

    use super::*;

    const LEADER: ReportedMemberSettings = ReportedMemberSettings {
        node: 1,
        is_voter: true,
        is_earlier_version: false,
        keeps_history: true,
        executor: ReportedExecutor::None,
    };

    fn follower(executor: ReportedExecutor) -> ReportedMemberSettings {
        ReportedMemberSettings {
            node: 2,
            executor,
            ..LEADER
        }
    }

    fn dropping(executor: ReportedExecutor) -> ReportedMemberSettings {
        ReportedMemberSettings {
            keeps_history: false,
            ..follower(executor)
        }
    }

    /// The obstacles to schedules before and after the raise of the level, and that to erasure.
    fn obstacles(follower: ReportedMemberSettings) -> [Option<FeatureObstacle>; 3] {
        let members = [LEADER, follower];
        [
            of_schedules_and_expiry(&members, FeatureLevel::SERVED_MIN, None),
            of_schedules_and_expiry(&members, FeatureLevel::ANY_EXECUTOR, None),
            of_erasure(&members),
        ]
    }

    const TOO_LOW: Option<FeatureObstacle> = Some(LevelTooLow {
        node: 2,
        blocker: None,
    });

    #[test]
    fn each_feature_has_its_own_rule_for_executors() {
        assert_eq!(obstacles(follower(ReportedExecutor::None)), [None; 3]);
        assert_eq!(obstacles(follower(ReportedExecutor::Log)), [TOO_LOW, None, None]);
        assert_eq!(
            obstacles(follower(ReportedExecutor::Other)),
            [TOO_LOW, None, Some(ExecutorKeepsData(2))]
        );
    }

    #[test]
    fn member_that_has_not_heard_from_its_replicator_delays_only_erasure() {
        assert_eq!(
            obstacles(follower(ReportedExecutor::Unknown)),
            [None, None, Some(NotReported(2))]
        );
    }

    #[test]
    fn cap_of_a_voter_excludes_all_features_and_that_of_a_learner_only_erasure() {
        let voter = dropping(ReportedExecutor::None);
        assert_eq!(obstacles(voter), [Some(HasCap(2)); 3]);
        let learner = ReportedMemberSettings {
            is_voter: false,
            ..voter
        };
        assert_eq!(obstacles(learner), [None, None, Some(HasCap(2))]);
    }

    #[test]
    fn member_of_an_earlier_version_is_told_to_upgrade() {
        let earlier = |member| ReportedMemberSettings {
            is_earlier_version: true,
            ..member
        };
        assert_eq!(
            obstacles(earlier(dropping(ReportedExecutor::Unknown))),
            [Some(EarlierVersionDrops(2)); 3]
        );
        let [.., erasure] = obstacles(earlier(follower(ReportedExecutor::Other)));
        assert_eq!(erasure, Some(EarlierVersionHasExecutor(2)));
        assert_eq!(obstacles(earlier(follower(ReportedExecutor::None))), [None; 3]);
    }

    #[test]
    fn refusal_for_the_level_names_the_command_unless_the_level_is_rising() {
        let members = [follower(ReportedExecutor::Log)];
        let with =
            |blocker| of_schedules_and_expiry(&members, FeatureLevel::SERVED_MIN, Some(blocker)).unwrap();
        let message = with(FeatureLevelBlocker::OldNode(3)).message("expiry");
        assert!(message.contains("'raftctl feature-level raise'"), "{message}");
        assert!(message.contains("Node 3"), "{message}");
        assert_eq!(with(FeatureLevelBlocker::Raising), NotReported(2));
    }
}
