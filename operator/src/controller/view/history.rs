//! Finds the first operation in the history of each member, and the volumes with operations that no other volume has.

use raftlog_health::{MemberLogHistoryStatuses, RaftStatusView, history, member::history_from};
use raftlog_proto::v1::{Member, NodeStatus};

use super::ObservedRaftCluster;
use super::raft::hex;

impl ObservedRaftCluster {
    /// The first operation of a member's history: as it reports it, or else as the last status has it.
    pub fn first_index(&self, member: &Member) -> Option<u64> {
        self.status_of(member).and_then(history_from).or_else(|| {
            let id = hex(member.member_id);
            let mut last = self.last_status.members.iter();
            u64::try_from(last.find(|last| last.member_id == id)?.first_index?).ok()
        })
    }

    /// The copies of the history among the leader's members.
    pub fn copies<'a>(&'a self, raft: &RaftStatusView<'a>) -> MemberLogHistoryStatuses<'a> {
        MemberLogHistoryStatuses::new(raft.members(), self.statuses())
    }

    /// Whether a member's history counts as a copy. Once history has moved, the last status proves nothing: a replicator may have lost it.
    fn counts_as_copy(&self, member: &Member) -> bool {
        match self.status_of(member) {
            Some(status) => !history::is_in_doubt(status),
            None => !self.statuses().any(history::has_moved),
        }
    }

    fn status_at(&self, member: &Member) -> Option<&NodeStatus> {
        self.pods.get(&member.node)?.node.as_ref()
    }

    /// Whether the member's pod holds another member, as its volume was replaced.
    pub fn has_lost_volume(&self, member: &Member) -> bool {
        self.status_at(member)
            .is_some_and(|status| status.member_id != member.member_id)
    }

    /// The first operation for whose sake a member is worth keeping. That is 1 for a complete history. Otherwise it is the first operation
    /// of the history that its node reports, because earlier operations in its replicator can reach no other member. A voter that has never
    /// reported its history may have all of it.
    fn valuable_from(&self, member: &Member) -> Option<u64> {
        match self.first_index(member).or(member.voter.then_some(1))? {
            1 => Some(1),
            first => Some(first.max(self.status_at(member)?.first_index)),
        }
    }

    /// The first such operation that the cluster would lose with the volumes of these nodes: no other voter that is up to date has it.
    pub fn history_only_on(&self, raft: &RaftStatusView<'_>, leaves: impl Fn(u32) -> bool) -> Option<u64> {
        let members = raft.members().iter();
        let members = members.filter(|member| !self.has_lost_volume(member));
        let leaving = members.clone().filter(|member| leaves(member.node));
        let first = leaving.filter_map(|member| self.valuable_from(member)).min()?;
        let mut staying = members
            .filter(|member| !leaves(member.node) && member.voter && raft.is_caught_up(member.member_id))
            .filter(|member| self.counts_as_copy(member));
        let is_kept = staying.any(|member| {
            let of_node = self.status_at(member).map(|status| status.first_index);
            let mut firsts = self
                .first_index(member)
                .into_iter()
                .chain(of_node.filter(|_| first > 1));
            firsts.any(|other| (1..=first).contains(&other))
        });
        (!is_kept).then_some(first)
    }
}
