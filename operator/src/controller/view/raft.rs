//! The cluster as its leader reports it: configuration, live members and their progress.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_proto::v1::{Configuration, Member, MemberProgress, NodeStatus, Role};

use super::pod::PodView;

/// An ID as 16 hex digits, the form that messages and API objects use.
pub fn hex(id: u64) -> String {
    format!("{id:016x}")
}

/// The view of one moment.
#[derive(Debug, Clone, Copy)]
pub struct Raft<'a> {
    /// The leader's node number and status.
    pub leader: Option<(u32, &'a NodeStatus)>,
    /// The leader's term; without a leader, the highest term that a node reports.
    pub term: u64,
    patience: Duration,
}

impl<'a> Raft<'a> {
    /// The view of all node statuses. A leader is accepted only if no node of its cluster reports a later term, and if no other
    /// cluster has a leader. A member is live if it responded to the leader within `patience`.
    pub fn new(pods: &'a BTreeMap<u32, PodView>, patience: Duration) -> Self {
        let statuses = || {
            pods.iter()
                .filter_map(|(node, pod)| Some((*node, pod.node.as_ref()?)))
        };
        let term_of = |cluster: u64| {
            let nodes = statuses().filter(|(_, status)| status.cluster_id == cluster);
            nodes.map(|(_, status)| status.term).max().unwrap_or_default()
        };
        let mut leaders = statuses()
            .filter(|(_, status)| status.role() == Role::Leader && status.term == term_of(status.cluster_id));
        let leader = leaders.next().filter(|_| leaders.next().is_none());
        let highest = statuses()
            .map(|(_, status)| status.term)
            .max()
            .unwrap_or_default();
        Self {
            leader,
            term: leader.map_or(highest, |(_, status)| status.term),
            patience,
        }
    }

    /// The leader's configuration.
    pub fn configuration(&self) -> Option<&'a Configuration> {
        self.leader.and_then(|(_, status)| status.configuration.as_ref())
    }

    /// All members, including those that leave a joint configuration.
    pub fn members(&self) -> &'a [Member] {
        self.configuration()
            .map_or(&[], |configuration| &configuration.members)
    }

    /// The member with that ID.
    pub fn member(&self, member_id: u64) -> Option<&'a Member> {
        self.members().iter().find(|member| member.member_id == member_id)
    }

    /// Whether a change of the configuration is in progress: it is in force from its append on, and complete once it is committed.
    pub fn is_changing(&self) -> bool {
        let committed = self.leader.map_or(0, |(_, status)| status.commit_log_index);
        self.configuration().is_some_and(|configuration| {
            !configuration.old_voters.is_empty() || configuration.version > committed
        })
    }

    /// Members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &'a Member> + Clone + use<'a> {
        self.members().iter().filter(|member| member.voter)
    }

    /// The voter with that node number.
    pub fn voter_of(&self, node: u32) -> Option<&'a Member> {
        self.voters().find(|voter| voter.node == node)
    }

    fn leads(&self, member_id: u64) -> bool {
        self.leader
            .is_some_and(|(_, status)| status.member_id == member_id)
    }

    fn progress(&self, member_id: u64) -> Option<&'a MemberProgress> {
        let (_, status) = self.leader?;
        status
            .progress
            .iter()
            .find(|progress| progress.member_id == member_id)
    }

    /// Whether the member is the leader, or holds entries and has responded to the leader recently.
    pub fn is_live(&self, member_id: u64) -> bool {
        let answered = |progress: &MemberProgress| {
            Duration::from_millis(progress.last_contact_milliseconds) <= self.patience
                && progress.match_log_index > 0
        };
        self.leads(member_id) || self.progress(member_id).is_some_and(answered)
    }

    /// Whether the member is live and holds the leader's log.
    pub fn is_caught_up(&self, member_id: u64) -> bool {
        self.leads(member_id)
            || (self.is_live(member_id)
                && self
                    .progress(member_id)
                    .is_some_and(|progress| progress.caught_up))
    }

    /// The highest log index known to be on the member's disk. The leader's own log is on its disk within moments.
    pub fn match_log_index(&self, member_id: u64) -> u64 {
        match self.leader {
            Some((_, status)) if status.member_id == member_id => status.last_log_index,
            _ => self
                .progress(member_id)
                .map_or(0, |progress| progress.match_log_index),
        }
    }

    /// Whether a majority of voters holds the leader's log without that member. Otherwise its volume may have the last copy of an operation.
    pub fn keeps_log_without(&self, member_id: u64) -> bool {
        let caught_up = self
            .voters()
            .filter(|voter| voter.member_id != member_id && self.is_caught_up(voter.member_id));
        caught_up.count() > self.voters().count() / 2
    }

    /// Whether a majority of voters is live without that member.
    pub fn keeps_quorum_without(&self, member_id: u64) -> bool {
        let live = self
            .voters()
            .filter(|voter| voter.member_id != member_id && self.is_live(voter.member_id));
        live.count() > self.voters().count() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixture::{World, member};

    const PATIENCE: Duration = Duration::from_secs(3);

    #[test]
    fn only_a_leader_of_the_latest_term_is_accepted() {
        let mut world = World::formed(3);
        world.status(3, |status| status.term = 9);
        let raft = Raft::new(&world.observed.pods, PATIENCE);
        assert_eq!(
            (raft.leader.is_none(), raft.term),
            (true, 9),
            "the leader has an earlier term"
        );
        world.status(3, |status| status.set_role(Role::Leader));
        let raft = Raft::new(&world.observed.pods, PATIENCE);
        assert_eq!(raft.leader.map(|(node, _)| node), Some(3));
    }

    #[test]
    fn terms_are_compared_within_a_cluster_and_two_leaders_are_ambiguous() {
        let mut world = World::formed(3);
        world.status(3, |status| (status.cluster_id, status.term) = (9, 40));
        let leader = |world: &World| {
            let raft = Raft::new(&world.observed.pods, PATIENCE);
            raft.leader.map(|(node, status)| (node, status.term, raft.term))
        };
        assert_eq!(
            leader(&world),
            Some((1, 2, 2)),
            "the term of another cluster is irrelevant"
        );
        world.status(3, |status| status.set_role(Role::Leader));
        assert_eq!(leader(&world), None);
    }

    #[test]
    fn an_uncommitted_configuration_is_a_change_under_way() {
        let mut world = World::formed(3);
        assert!(!Raft::new(&world.observed.pods, PATIENCE).is_changing());
        world.status(1, |status| status.commit_log_index = 6);
        assert!(Raft::new(&world.observed.pods, PATIENCE).is_changing());
    }

    #[test]
    fn quorum_needs_a_live_majority_of_the_other_voters() {
        let mut world = World::formed(3);
        let raft = Raft::new(&world.observed.pods, PATIENCE);
        assert!(raft.keeps_quorum_without(member(2)));
        world.disconnect(3);
        let raft = Raft::new(&world.observed.pods, PATIENCE);
        assert!(!raft.keeps_quorum_without(member(2)), "node 3 does not respond");
        assert!(
            raft.keeps_quorum_without(member(3)),
            "node 3 does not count anyway"
        );
    }
}
