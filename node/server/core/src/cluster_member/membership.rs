//! The cluster that a member belongs to, and whether the member was removed from it.

use std::sync::Arc;

use raftlog_application::RaftReplica;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, NodeNumber};
use raftlog_raft::membership::MembershipConfig;
use raftlog_time::MonotonicTime;

use super::removal::{MemberRemovalState, MembershipVersionsInLog};

#[derive(Debug)]
pub(super) struct MembershipState {
    pub(super) cluster: ClusterId,
    /// The configuration that formed the cluster.
    pub(super) bootstrap: Arc<MembershipConfig>,
    /// The configuration in force after the last flush, shared with the statuses that the node returns.
    pub(super) configuration: Arc<MembershipConfig>,
    /// Some configuration has listed this member. If the committed configuration does not, the member was
    /// removed.
    was_listed: bool,
    pub(super) removal: MemberRemovalState,
}

impl MembershipState {
    pub(super) fn new(
        raft: &RaftReplica,
        cluster: ClusterId,
        bootstrap: MembershipConfig,
        was_listed: bool,
        removal: MemberRemovalState,
    ) -> Self {
        let configuration = raft.configuration();
        Self {
            cluster,
            bootstrap: Arc::new(bootstrap),
            configuration: Arc::new(configuration.clone()),
            was_listed: was_listed || configuration.member(raft.id()).is_some(),
            removal,
        }
    }

    /// Takes over the configuration in force.
    pub(super) fn update(&mut self, raft: &RaftReplica) {
        if raft.configuration() != &*self.configuration {
            self.configuration = Arc::new(raft.configuration().clone());
            self.was_listed |= self.configuration.member(raft.id()).is_some();
        }
    }

    /// The number of a member's node; 0 if the configuration does not list it.
    pub(super) fn node_of(&self, id: MemberId) -> NodeNumber {
        self.configuration.member(id).map_or(0, |member| member.node)
    }

    /// The version to record in the identity file, if it has to change. [`NOT_REMOVED`](super::NOT_REMOVED) clears it.
    pub(super) fn removal_to_store(&mut self, now: MonotonicTime, raft: &RaftReplica) -> Option<LogIndex> {
        if self.removal.is_empty() {
            return None;
        }
        let committed = raft.committed_configuration();
        let is_listed = committed.member(raft.id()).is_some();
        let is_member_for_good = is_listed && committed.version <= raft.persisted_index();
        let logged = MembershipVersionsInLog {
            latest: raft.configuration().version,
            member_since: if is_member_for_good {
                committed.version
            } else {
                LogIndex(0)
            },
        };
        self.removal.next(now, logged)
    }

    /// The version of the configuration that removed this member, if any. `None` while the end of the log is in doubt: the member may have
    /// been added again, and count in a majority.
    pub(super) fn removed_by(&self, raft: &RaftReplica) -> Option<LogIndex> {
        let reported = self.removal.version(raft.configuration().version);
        let removed_by = reported
            .filter(|_| self.was_listed)
            .or_else(|| self.removed_by_log(raft));
        removed_by.filter(|_| !raft.is_suspect())
    }

    /// The version of the configuration that removed this member, if its own log has that as the latest and committed configuration.
    fn removed_by_log(&self, raft: &RaftReplica) -> Option<LogIndex> {
        let configuration = raft.configuration();
        let committed = raft.committed_configuration();
        let is_removed =
            self.was_listed && committed.member(raft.id()).is_none() && configuration == committed;
        is_removed.then_some(committed.version)
    }
}
