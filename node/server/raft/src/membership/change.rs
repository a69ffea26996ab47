//! Membership changes, and the configurations that they lead to.

use std::collections::BTreeSet;

use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, RequestId};
use raftlog_model::member::RaftMember;
use thiserror::Error;

use super::{LeaderInfo, MembershipConfig, OldVoter};

/// Limit on the members of a configuration, leaving members included.
pub const MEMBERS_MAX: usize = 64;

/// One change of a member; a request contains several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChangeStep {
    /// Adds a learner, which receives the log and has no vote; [`RaftMember::voter`] is ignored.
    AddLearner(RaftMember),
    /// Makes a learner a voter.
    Promote(MemberId),
    /// Makes a voter a learner.
    Demote(MemberId),
    /// Removes a voter or a learner.
    Remove(MemberId),
}

/// A request to change the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipChange {
    /// Number of the request.
    pub id: RequestId,
    /// The version of the configuration that the client has seen.
    pub expected_version: LogIndex,
    /// The changes, in order.
    pub changes: Vec<MemberChangeStep>,
    /// Skips the checks that new voters have caught up and that a quorum of the new configuration responds. Even then,
    /// a learner that does not hold the current configuration is not promoted: it may not know that it is a member.
    pub force: bool,
    /// Only checks the change, and returns the configuration that it would produce.
    pub dry_run: bool,
}

/// The reason why a change failed. Only with `LeadershipLost` may it have been appended: the client can repeat the
/// request to find out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipChangeRejection {
    /// This member does not lead.
    NotLeader {
        /// The leader, if known.
        leader: Option<LeaderInfo>,
    },
    /// The change is not possible now, but may be later.
    TemporarilyUnavailable(&'static str),
    /// The current configuration has this version, not the expected version.
    VersionMismatch(LogIndex),
    /// The change is invalid, for that reason.
    Invalid(InvalidMembershipChange),
    /// That learner has not caught up with the log; if forced, it does not hold the current configuration.
    NotCaughtUp(MemberId),
    /// No quorum of the new voters responds to the leader, so that nothing could be committed; not checked if forced.
    WouldLoseQuorum {
        /// New voters that responded within the maximum election timeout.
        responsive: usize,
        /// All new voters.
        voters: usize,
    },
    /// The change was appended, and this member lost leadership before it was committed.
    LeadershipLost,
}

/// Why changes do not lead to a configuration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidMembershipChange {
    /// A new learner has the ID of this member.
    #[error("member {} is Node {} at {} already", .0.id, .0.node, .0.peer_address)]
    Listed(RaftMember),
    /// Only members can be promoted or demoted.
    #[error("{0} is not a member: add it as a learner first")]
    Unknown(MemberId),
    /// A cluster needs a voter.
    #[error("no voter would be left")]
    NoVoter,
    /// The voters or the learners would have a node number twice.
    #[error("two {0} would be Node {1}: remove either member in the same call")]
    SameNode(&'static str, NodeNumber),
    /// Leaving voters remain members of the joint configuration, so half of [`MEMBERS_MAX`] is allowed.
    #[error("a cluster has at most {} members", MEMBERS_MAX / 2)]
    TooMany,
}

impl MembershipConfig {
    /// The configuration after these changes, with the same version. Changes that are already in effect are no error,
    /// so that a request can be repeated; if all are, the result equals [`MembershipConfig::leave_joint`].
    pub fn with_changes(&self, changes: &[MemberChangeStep]) -> Result<Self, InvalidMembershipChange> {
        let mut members = self.leave_joint(self.version).members;
        for change in changes {
            match change {
                MemberChangeStep::AddLearner(member) => add_learner(&mut members, member)?,
                MemberChangeStep::Promote(id) => find_member(&mut members, *id)?.voter = true,
                MemberChangeStep::Demote(id) => find_member(&mut members, *id)?.voter = false,
                MemberChangeStep::Remove(id) => members.retain(|member| member.id != *id),
            }
        }
        check(&members)?;
        Ok(Self::new(self.version, members))
    }

    /// The configuration after a member has moved to other addresses, with the same version; `None` if it lists the
    /// member at these addresses, or does not list it.
    pub fn with_addresses(&self, id: MemberId, peer_address: &str, client_address: &str) -> Option<Self> {
        let mut moved = self.clone();
        let member = moved.members.iter_mut().find(|member| member.id == id)?;
        if (&*member.peer_address, &*member.client_address) == (peer_address, client_address) {
            return None;
        }
        peer_address.clone_into(&mut member.peer_address);
        client_address.clone_into(&mut member.client_address);
        Some(moved)
    }

    /// The next configuration on the way to `target`: a joint configuration if voters change, otherwise
    /// `target` itself.
    #[must_use]
    pub fn next_toward(&self, target: &Self, version: LogIndex) -> Self {
        assert!(
            !self.is_joint(),
            "a joint configuration completes before the next change"
        );
        let voters = |of: &Self| -> BTreeSet<MemberId> { of.voters().map(|member| member.id).collect() };
        if voters(self) == voters(target) {
            return Self::new(version, target.members.clone());
        }
        let old_voters = self.voters().map(|member| OldVoter {
            id: member.id,
            leaves: target.member(member.id).is_none(),
        });
        let leaving = self
            .voters()
            .filter(|member| target.member(member.id).is_none())
            .map(|member| RaftMember {
                voter: false,
                ..member.clone()
            });
        let members = target.members.iter().cloned().chain(leaving).collect();
        Self::joint(version, members, old_voters.collect()).expect("the old voters are among the members")
    }
}

fn add_learner(members: &mut Vec<RaftMember>, new: &RaftMember) -> Result<(), InvalidMembershipChange> {
    match members.iter().find(|member| member.id == new.id) {
        None => {
            members.push(RaftMember {
                voter: false,
                ..new.clone()
            });
            Ok(())
        }
        Some(known) => {
            let same = RaftMember {
                voter: known.voter,
                ..new.clone()
            };
            if same == *known {
                Ok(())
            } else {
                Err(InvalidMembershipChange::Listed(known.clone()))
            }
        }
    }
}

fn find_member(members: &mut [RaftMember], id: MemberId) -> Result<&mut RaftMember, InvalidMembershipChange> {
    let member = members.iter_mut().find(|member| member.id == id);
    member.ok_or(InvalidMembershipChange::Unknown(id))
}

/// Rejects invalid member lists. A node that lost its disk is a new learner with the same node number, next to its old
/// voter.
fn check(members: &[RaftMember]) -> Result<(), InvalidMembershipChange> {
    if !members.iter().any(|member| member.voter) {
        return Err(InvalidMembershipChange::NoVoter);
    }
    let mut seen = BTreeSet::new();
    for member in members {
        if !seen.insert((member.node, member.voter)) {
            let role = if member.voter { "voters" } else { "learners" };
            return Err(InvalidMembershipChange::SameNode(role, member.node));
        }
    }
    if members.len() > MEMBERS_MAX / 2 {
        return Err(InvalidMembershipChange::TooMany);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id(n: u64) -> MemberId {
        MemberId::new(n).unwrap()
    }

    fn member(n: u64, voter: bool) -> RaftMember {
        let address = format!("node{n}:5001");
        RaftMember {
            id: id(n),
            node: u32::try_from(n).unwrap(),
            peer_address: address.clone(),
            client_address: address,
            voter,
        }
    }

    /// Voters 1, 2, 3 and learner 4.
    fn start() -> MembershipConfig {
        MembershipConfig::new(LogIndex(5), (1..=4).map(|n| member(n, n < 4)).collect())
    }

    fn text(of: &MembershipConfig) -> String {
        let role = |member: &RaftMember| if member.voter { "v" } else { "l" };
        let members: Vec<String> = of
            .members()
            .iter()
            .map(|m| format!("{}{}", m.id.get(), role(m)))
            .collect();
        members.join(" ")
    }

    #[test]
    fn changes_apply_in_order() {
        use MemberChangeStep::{AddLearner, Demote, Promote, Remove};
        for (changes, expected) in [
            (vec![], "1v 2v 3v 4l"),
            (vec![AddLearner(member(5, true))], "1v 2v 3v 4l 5l"),
            (vec![Promote(id(4))], "1v 2v 3v 4v"),
            (vec![Demote(id(1))], "1l 2v 3v 4l"),
            (vec![Remove(id(4))], "1v 2v 3v"),
            (vec![Remove(id(3)), Promote(id(4))], "1v 2v 4v"),
            (
                vec![AddLearner(member(5, false)), Promote(id(5))],
                "1v 2v 3v 4l 5v",
            ),
        ] {
            assert_eq!(
                text(&start().with_changes(&changes).unwrap()),
                expected,
                "{changes:?}"
            );
        }
    }

    #[test]
    fn repeated_changes_are_no_error() {
        use MemberChangeStep::{AddLearner, Demote, Promote, Remove};
        for change in [
            AddLearner(member(4, false)),
            AddLearner(member(1, false)),
            Promote(id(1)),
            Demote(id(4)),
            Remove(id(9)),
        ] {
            let name = format!("{change:?}");
            assert_eq!(start().with_changes(&[change]), Ok(start()), "{name}");
        }
    }

    #[test]
    fn invalid_changes_are_rejected() {
        use MemberChangeStep::{AddLearner, Demote, Promote, Remove};
        let moved = RaftMember {
            peer_address: "elsewhere:1".into(),
            ..member(4, false)
        };
        let third_again = |n| RaftMember {
            id: id(n),
            ..member(3, false)
        };
        let many = (10..60).map(|n| AddLearner(member(n, false))).collect();
        for (changes, part) in [
            (vec![Promote(id(9))], "is not a member"),
            (vec![Demote(id(9))], "is not a member"),
            (vec![AddLearner(moved)], "is Node 4 at node4:5001 already"),
            (
                vec![AddLearner(third_again(9)), Promote(id(9))],
                "two voters would be Node 3",
            ),
            (
                vec![AddLearner(third_again(9)), AddLearner(third_again(10))],
                "two learners would be Node 3",
            ),
            ((1..=3).map(|n| Remove(id(n))).collect(), "no voter"),
            ((1..=3).map(|n| Demote(id(n))).collect(), "no voter"),
            (many, "at most 32"),
        ] {
            let error = start().with_changes(&changes).unwrap_err().to_string();
            assert!(error.contains(part), "{error} should contain {part}");
        }
        let replaced = [AddLearner(third_again(9)), Remove(id(3)), Promote(id(9))];
        assert_eq!(text(&start().with_changes(&replaced).unwrap()), "1v 2v 4l 9v");
    }

    #[test]
    fn only_listed_members_move_to_other_addresses() {
        let moved = start().with_addresses(id(4), "new:1", "new:2").unwrap();
        assert_eq!((text(&moved), moved.version), (text(&start()), LogIndex(5)));
        let addresses = |of: &MembershipConfig, n| {
            let member = of.member(id(n)).unwrap();
            (member.peer_address.clone(), member.client_address.clone())
        };
        assert_eq!(addresses(&moved, 4), ("new:1".to_owned(), "new:2".to_owned()));
        assert_eq!(addresses(&moved, 3), addresses(&start(), 3));
        assert!(!start().next_toward(&moved, LogIndex(6)).is_joint());
        for (n, peer, client) in [(4, "new:1", "new:2"), (9, "new:1", "new:1")] {
            assert_eq!(moved.with_addresses(id(n), peer, client), None, "member {n}");
        }
    }

    #[test]
    fn only_a_change_of_voters_is_joint() {
        use MemberChangeStep::{AddLearner, Demote, Promote, Remove};
        for (change, joint) in [
            (AddLearner(member(5, false)), false),
            (Remove(id(4)), false),
            (Promote(id(4)), true),
            (Demote(id(3)), true),
            (Remove(id(3)), true),
        ] {
            let name = format!("{change:?}");
            let target = start().with_changes(&[change]).unwrap();
            let first = start().next_toward(&target, LogIndex(8));
            assert_eq!((first.version, first.is_joint()), (LogIndex(8), joint), "{name}");
            assert_eq!(
                first.leave_joint(LogIndex(9)).members(),
                target.members(),
                "{name}"
            );
        }
    }

    fn change() -> impl Strategy<Value = MemberChangeStep> {
        (0..4u8, 1..7u64).prop_map(|(kind, n)| match kind {
            0 => MemberChangeStep::AddLearner(member(n, false)),
            1 => MemberChangeStep::Promote(id(n)),
            2 => MemberChangeStep::Demote(id(n)),
            _ => MemberChangeStep::Remove(id(n)),
        })
    }

    /// Whether every quorum of `first` shares a member with every quorum of `second`.
    fn quorums_overlap(first: &MembershipConfig, second: &MembershipConfig) -> bool {
        (0..1u32 << 7).all(|set| {
            let within = |id: MemberId| set & (1 << id.get()) != 0;
            !(first.is_quorum(within) && second.is_quorum(|id| !within(id)))
        })
    }

    proptest! {
        #[test]
        fn quorums_of_successive_configurations_overlap(
            calls in proptest::collection::vec(proptest::collection::vec(change(), 1..5), 1..12),
        ) {
            let mut now = start();
            for (version, changes) in (6..).zip(calls) {
                let Ok(target) = now.with_changes(&changes) else { continue };
                let first = now.next_toward(&target, LogIndex(version));
                prop_assert!(quorums_overlap(&now, &first), "{now:?} and {first:?}");
                let last = first.leave_joint(LogIndex(version));
                prop_assert!(quorums_overlap(&first, &last), "{first:?} and {last:?}");
                prop_assert_eq!(last.members(), target.members());
                now = last;
            }
        }
    }

    #[test]
    fn quorums_may_be_disjoint_without_a_joint_configuration() {
        let target = start()
            .with_changes(&[
                MemberChangeStep::Remove(id(1)),
                MemberChangeStep::Remove(id(2)),
                MemberChangeStep::Promote(id(4)),
            ])
            .unwrap();
        assert!(
            !quorums_overlap(&start(), &target),
            "otherwise the test above could not fail"
        );
    }
}
