//! The check for an *event store*: a cluster whose members all keep every operation, and have no executor. Erasure, expiry and the
//! setting of schedules need one.

use raftlog_raft::ids::NodeNumber;

use super::{MemberProgress, ObservedReplicatorStatus};

/// Why a leader cannot rely on its cluster being an event store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventStoreObstacle {
    /// This member's node or replicator lacks `--retain-all`.
    DropsOperations(NodeNumber),
    /// This member's replicator has another executor than `none`.
    HasExecutor(NodeNumber),
    /// This member has not reported its settings yet.
    NotReported(NodeNumber),
}

impl EventStoreObstacle {
    /// Checks the leader's replicator and the followers. A member that has never responded to this leader is no obstacle. It applies
    /// erasures and cutoffs when it returns.
    pub(crate) fn find(
        leader: NodeNumber,
        replicator: &ObservedReplicatorStatus,
        followers: &[MemberProgress],
    ) -> Option<Self> {
        let follower_with = |has_problem: fn(&MemberProgress) -> bool| {
            let found = followers
                .iter()
                .find(|member| member.supports.is_some() && has_problem(member));
            found.map(|member| member.node)
        };
        let drops = replicator.connected && !replicator.retain_all;
        if let Some(node) = drops
            .then_some(leader)
            .or(follower_with(|member| !member.retain_all))
        {
            return Some(Self::DropsOperations(node));
        }
        let executes = replicator
            .executor
            .as_ref()
            .is_some_and(|executor| executor.kind != "none");
        if let Some(node) = executes
            .then_some(leader)
            .or(follower_with(|member| member.has_executor))
        {
            return Some(Self::HasExecutor(node));
        }
        let has_reported =
            replicator.connected && replicator.executor.is_some() && replicator.progress.history.is_some();
        (!has_reported).then_some(Self::NotReported(leader))
    }

    /// One line that says why a feature, such as "erasure", is not available, and what to do.
    pub fn message(self, feature: &str) -> String {
        match self {
            Self::DropsOperations(node) => format!(
                "{feature} needs --retain-all, which member {node} lacks: give it to every node and replicator, or set \
                 spec.replicator.retention.all on Kubernetes. It also needs the executor none"
            ),
            Self::HasExecutor(node) => format!(
                "the replicator of node {node} has an executor, which may keep data outside the log and so rules out {feature}: start \
                 every replicator with --executor none (spec.replicator.executor on Kubernetes), and use consumers instead"
            ),
            Self::NotReported(node) => format!(
                "the replicator of node {node} is not ready for {feature}: try again, or see 'raftctl explain'"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_obstacle_names_both_settings() {
        let message = EventStoreObstacle::DropsOperations(1).message("scheduling");
        assert!(message.contains("--retain-all"), "{message}");
        assert!(message.contains("executor none"), "{message}");
    }
}
