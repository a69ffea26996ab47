//! Prints configurations and the difference between two of them.

use raftlog_proto::v1::{Configuration, NodeStatus};
use serde::Serialize;

/// The configuration in force on the leader.
pub(super) fn configuration_of(status: &NodeStatus) -> Configuration {
    status.configuration.clone().unwrap_or_default()
}

/// The members of a configuration; of a joint configuration, those that remain after the change.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(super) struct RaftMembershipView {
    pub(super) version: u64,
    /// Node numbers, in ascending order.
    pub(super) voters: Vec<u32>,
    pub(super) learners: Vec<u32>,
    /// Number of voters that have to hold an operation before it is committed.
    pub(super) quorum: usize,
}

impl RaftMembershipView {
    pub(super) fn new(configuration: &Configuration) -> Self {
        let leaves = |id| {
            let mut old = configuration.old_voters.iter();
            old.any(|old| old.member_id == id && old.leaves)
        };
        let mut voters = Vec::new();
        let mut learners = Vec::new();
        for member in configuration
            .members
            .iter()
            .filter(|member| !leaves(member.member_id))
        {
            if member.voter {
                voters.push(member.node);
            } else {
                learners.push(member.node);
            }
        }
        voters.sort_unstable();
        learners.sort_unstable();
        Self {
            version: configuration.version,
            quorum: voters.len() / 2 + 1,
            voters,
            learners,
        }
    }

    fn text(&self) -> String {
        let list = |numbers: &[u32]| {
            let texts: Vec<String> = numbers.iter().map(ToString::to_string).collect();
            texts.join(", ")
        };
        let Self {
            voters,
            learners,
            quorum,
            ..
        } = self;
        let failures = voters.len().saturating_sub(*quorum);
        let mut text = format!(
            "voters {}; quorum {quorum} of {}, {failures} may fail",
            list(voters),
            voters.len()
        );
        if !learners.is_empty() {
            text = format!("{text}; learners {}", list(learners));
        }
        text
    }
}

/// The difference that a command makes, or would make without `--dry-run`.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(super) struct MembershipChangeView {
    pub(super) dry_run: bool,
    pub(super) before: RaftMembershipView,
    pub(super) after: RaftMembershipView,
}

impl MembershipChangeView {
    pub(super) fn new(before: &Configuration, after: &Configuration, dry_run: bool) -> Self {
        Self {
            dry_run,
            before: RaftMembershipView::new(before),
            after: RaftMembershipView::new(after),
        }
    }

    pub(super) fn text(&self) -> String {
        let before = self.before.text();
        let after = self.after.text();
        let heading = if self.dry_run {
            "after (not changed: dry run)"
        } else {
            "after"
        };
        format!("before: {before}\n{heading}: {after}")
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{Member, OldVoter};

    use super::*;

    fn configuration(version: u64, members: &[(u32, bool)]) -> Configuration {
        let members = members.iter().map(|&(node, voter)| Member {
            member_id: u64::from(node),
            node,
            voter,
            ..Member::default()
        });
        Configuration {
            version,
            members: members.collect(),
            old_voters: Vec::new(),
        }
    }

    #[test]
    fn change_prints_the_quorum_before_and_after() {
        let before = configuration(0, &[(3, true), (1, true), (2, true), (6, false)]);
        let after = configuration(9, &[(1, true), (2, true), (3, true), (6, true)]);
        assert_eq!(
            MembershipChangeView::new(&before, &after, true).text(),
            "before: voters 1, 2, 3; quorum 2 of 3, 1 may fail; learners 6\n\
             after (not changed: dry run): voters 1, 2, 3, 6; quorum 3 of 4, 1 may fail"
        );
    }

    #[test]
    fn leaving_voters_are_not_listed() {
        let joint = Configuration {
            old_voters: vec![
                OldVoter {
                    member_id: 1,
                    leaves: true,
                },
                OldVoter {
                    member_id: 2,
                    leaves: false,
                },
            ],
            ..configuration(5, &[(1, false), (2, true), (3, true)])
        };
        let view = RaftMembershipView::new(&joint);
        assert_eq!((view.voters, view.learners), (vec![2, 3], vec![]));
    }
}
