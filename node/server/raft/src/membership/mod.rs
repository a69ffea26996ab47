//! The members of a cluster, and quorums among them.

pub mod change;

use std::cmp::Reverse;

use raftlog_model::ids::{LogIndex, MemberId, NodeNumber};
use raftlog_model::member::RaftMember;
use smallvec::SmallVec;

/// The leader, and where clients reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderInfo {
    /// Its member ID.
    pub member_id: MemberId,
    /// Its node number.
    pub node: NodeNumber,
    /// `HOST:PORT`.
    pub client_address: String,
}

/// A voter of the old configuration in a joint configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OldVoter {
    /// Its ID.
    pub id: MemberId,
    /// Whether it leaves the cluster with the change.
    pub leaves: bool,
}

/// A configuration, which takes effect when it is appended (Raft 6).
///
/// A change of voters goes through joint consensus: in a joint configuration, elections and commits need a majority of
/// the old voters and a majority of the new voters. So quorums of successive configurations always overlap, however
/// many voters change at once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MembershipConfig {
    /// Log index of its entry; 0 for the configuration of bootstrap.
    pub version: LogIndex,
    /// In ascending order of ID. A joint configuration also lists leaving members, and [`RaftMember::voter`] states the
    /// role after the change.
    members: Vec<RaftMember>,
    /// In ascending order of ID; empty unless the configuration is joint.
    old_voters: Vec<OldVoter>,
}

impl MembershipConfig {
    /// A simple configuration. Members may be in any order; of members with the same ID, the first is kept.
    pub fn new(version: LogIndex, mut members: Vec<RaftMember>) -> Self {
        members.sort_by_key(|member| member.id);
        members.dedup_by_key(|member| member.id);
        Self {
            version,
            members,
            old_voters: Vec::new(),
        }
    }

    /// A joint configuration (Raft 6). `None` if there are no old voters, if one of them is not listed as a member, or
    /// if a leaving member is a voter after the change.
    pub fn joint(version: LogIndex, members: Vec<RaftMember>, mut old_voters: Vec<OldVoter>) -> Option<Self> {
        old_voters.sort_by_key(|voter| voter.id);
        old_voters.dedup_by_key(|voter| voter.id);
        let mut joint = Self::new(version, members);
        let fits = |voter: &OldVoter| {
            joint
                .member(voter.id)
                .is_some_and(|member| !(voter.leaves && member.voter))
        };
        if old_voters.is_empty() || !old_voters.iter().all(fits) {
            return None;
        }
        joint.old_voters = old_voters;
        Some(joint)
    }

    /// Whether old and new voters decide together (joint consensus).
    pub fn is_joint(&self) -> bool {
        !self.old_voters.is_empty()
    }

    /// The voters of the old configuration in ascending order of ID; empty unless the configuration is joint.
    pub fn old_voters(&self) -> &[OldVoter] {
        &self.old_voters
    }

    /// The simple configuration that follows a joint configuration, with that version; the same members if this
    /// configuration is not joint.
    #[must_use]
    pub fn leave_joint(&self, version: LogIndex) -> Self {
        Self::new(version, self.remaining_members().cloned().collect())
    }

    /// All members in ascending order of ID, including those that leave with a joint configuration.
    pub fn members(&self) -> &[RaftMember] {
        &self.members
    }

    /// The members that remain after a joint configuration.
    pub fn remaining_members(&self) -> impl Iterator<Item = &RaftMember> {
        self.members.iter().filter(|member| !self.is_leaving(member.id))
    }

    /// The voters; in a joint configuration, old and new voters.
    pub fn voters(&self) -> impl Iterator<Item = &RaftMember> {
        self.members
            .iter()
            .filter(|member| member.voter || self.old_voter(member.id).is_some())
    }

    /// The member with that ID.
    pub fn member(&self, id: MemberId) -> Option<&RaftMember> {
        self.members
            .binary_search_by_key(&id, |member| member.id)
            .ok()
            .and_then(|at| self.members.get(at))
    }

    /// Where clients reach that member, which leads.
    pub fn leader(&self, member_id: MemberId) -> Option<LeaderInfo> {
        self.member(member_id).map(|member| LeaderInfo {
            member_id,
            node: member.node,
            client_address: member.client_address.clone(),
        })
    }

    /// The remaining voter with that node number, or else the learner: a node that lost its disk has two members while
    /// it is replaced.
    pub fn node(&self, node: NodeNumber) -> Option<&RaftMember> {
        self.remaining_members()
            .filter(|member| member.node == node)
            .max_by_key(|member| member.voter)
    }

    /// Whether that member is an old or new voter.
    pub fn is_voter(&self, id: MemberId) -> bool {
        self.member(id).is_some_and(|member| member.voter) || self.old_voter(id).is_some()
    }

    /// Whether the voters for which `yes` holds are a quorum: a majority, or in a joint configuration both majorities.
    pub fn is_quorum(&self, mut yes: impl FnMut(MemberId) -> bool) -> bool {
        self.quorum_value(|member| u64::from(yes(member.id))) == 1
    }

    /// The highest value that a quorum has reached, such as the commit index from match indexes; 0 without voters.
    pub fn quorum_value<T: Ord + Copy + Default>(&self, mut value: impl FnMut(&RaftMember) -> T) -> T {
        let new = majority_value(self.members.iter().filter(|member| member.voter).map(&mut value));
        if !self.is_joint() {
            return new;
        }
        let old = self.old_voters.iter().filter_map(|voter| self.member(voter.id));
        new.min(majority_value(old.map(value)))
    }

    fn old_voter(&self, id: MemberId) -> Option<OldVoter> {
        let at = self.old_voters.binary_search_by_key(&id, |voter| voter.id).ok()?;
        self.old_voters.get(at).copied()
    }

    fn is_leaving(&self, id: MemberId) -> bool {
        self.old_voter(id).is_some_and(|voter| voter.leaves)
    }
}

/// The highest value that a majority of `values` has reached; 0 if there are none.
fn majority_value<T: Ord + Copy + Default>(values: impl Iterator<Item = T>) -> T {
    // Every event asks for a quorum, so usual clusters need no allocation.
    let mut values: SmallVec<T, 8> = values.collect();
    values.sort_unstable_by_key(|&value| Reverse(value));
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(voters: u64, learners: u64) -> MembershipConfig {
        let member = |id: u64, voter| RaftMember {
            id: MemberId::new(id).unwrap(),
            node: NodeNumber::try_from(id).unwrap(),
            peer_address: format!("node{id}:5001"),
            client_address: format!("node{id}:5001"),
            voter,
        };
        let members = (1..=voters + learners)
            .rev()
            .map(|id| member(id, id <= voters))
            .collect();
        MembershipConfig::new(LogIndex(0), members)
    }

    fn id(n: u64) -> MemberId {
        MemberId::new(n).unwrap()
    }

    /// Voters 1, 2 and 3 become 3, 4 and 5: 1 leaves, and 2 becomes a learner.
    fn joint() -> MembershipConfig {
        let all = cluster(5, 0);
        let members = all.members().iter().map(|member| RaftMember {
            voter: member.id.get() >= 3,
            ..member.clone()
        });
        let old = (1..=3).map(|n| OldVoter {
            id: id(n),
            leaves: n == 1,
        });
        MembershipConfig::joint(LogIndex(7), members.collect(), old.collect()).unwrap()
    }

    #[test]
    fn a_majority_of_voters_is_a_quorum() {
        for (voters, quorum) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (9, 5)] {
            let c = cluster(voters, 2);
            assert!(c.is_quorum(|id| id.get() <= quorum));
            assert!(
                !c.is_quorum(|id| id.get() < quorum || id.get() > voters),
                "learners do not count"
            );
        }
        assert!(!cluster(0, 3).is_quorum(|_| true));
    }

    #[test]
    fn quorum_value_is_reached_by_a_majority() {
        assert_eq!(cluster(5, 1).quorum_value(|m| m.id.get() * 10), 30);
        assert_eq!(cluster(4, 0).quorum_value(|m| m.id.get() * 10), 20);
        assert_eq!(cluster(0, 1).quorum_value(|_| 7), 0);
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let quorum = |of: &[u64]| joint().is_quorum(|id| of.contains(&id.get()));
        for (of, expected) in [
            (&[1, 2][..], false),
            (&[4, 5], false),
            (&[3], false),
            (&[1, 3], false),
            (&[1, 3, 4], true),
            (&[1, 2, 4, 5], true),
            (&[1, 2, 4], false),
        ] {
            assert_eq!(quorum(of), expected, "{of:?}");
        }
        // A majority of 1, 2 and 3 has reached 2, and a majority of 3, 4 and 5 has reached 4.
        assert_eq!(joint().quorum_value(|m| m.id.get()), 2);
        assert!((1..=5).all(|n| joint().is_voter(id(n))));
        assert_eq!(joint().voters().count(), 5);
    }

    #[test]
    fn leaving_a_joint_configuration_completes_the_change() {
        let last = joint().leave_joint(LogIndex(9));
        assert!(!last.is_joint());
        assert_eq!(last.version, LogIndex(9));
        let members: Vec<(u64, bool)> = last.members().iter().map(|m| (m.id.get(), m.voter)).collect();
        assert_eq!(members, [(2, false), (3, true), (4, true), (5, true)]);
        assert_eq!(
            cluster(3, 1).leave_joint(LogIndex(9)).members(),
            cluster(3, 1).members()
        );
    }

    #[test]
    fn invalid_joint_configurations_are_rejected() {
        let old = |n, leaves| OldVoter { id: id(n), leaves };
        let members = || cluster(3, 1).members().to_vec();
        for (name, old_voters, good) in [
            ("a demotion", vec![old(1, false), old(4, false)], true),
            ("a removal", vec![old(1, false), old(4, true)], true),
            ("no old voter", vec![], false),
            ("an old voter that is not a member", vec![old(5, true)], false),
            ("a leaving voter that still votes", vec![old(1, true)], false),
        ] {
            let joint = MembershipConfig::joint(LogIndex(1), members(), old_voters);
            assert_eq!(joint.is_some(), good, "{name}");
        }
    }

    #[test]
    fn node_number_resolves_to_the_remaining_voter() {
        let twice = |voter, other| RaftMember {
            id: id(other),
            voter,
            ..cluster(3, 0).member(id(3)).unwrap().clone()
        };
        let mut members = cluster(3, 0).members().to_vec();
        members.push(twice(false, 9));
        let before = MembershipConfig::new(LogIndex(1), members);
        assert_eq!(before.node(3).unwrap().id, id(3), "9 is a learner");
        let members = before.members().iter().map(|member| RaftMember {
            voter: member.id != id(3),
            ..member.clone()
        });
        let old = (1..=3).map(|n| OldVoter {
            id: id(n),
            leaves: n == 3,
        });
        let during = MembershipConfig::joint(LogIndex(2), members.collect(), old.collect()).unwrap();
        assert_eq!(during.node(3).unwrap().id, id(9), "3 leaves");
    }
}
