//! The cluster as its undisputed leader reports it: configuration, live members and their progress.
//!
//! These facts decide whether a member may be restarted or removed, so they err on the safe side. [`ClusterHealth`](crate::ClusterHealth)
//! describes what clients get: it also accepts a leader that an isolated node with a later term disputes, and members that respond only to
//! the caller.

use std::time::Duration;

use raftlog_proto::v1::{Configuration, Member, MemberProgress, NodeStatus};

use crate::member;

/// The newest configuration that the formed nodes among these report.
pub fn newest_configuration<'a>(statuses: impl Iterator<Item = &'a NodeStatus>) -> Option<&'a Configuration> {
    let formed = statuses.filter(|status| status.cluster_id != 0);
    let configurations = formed.filter_map(|status| status.configuration.as_ref());
    configurations.max_by_key(|configuration| configuration.version)
}

/// The progress of another member, as the leader reports it.
pub(crate) fn progress(leader: &NodeStatus, member_id: u64) -> Option<&MemberProgress> {
    leader
        .progress
        .iter()
        .find(|progress| progress.member_id == member_id)
}

/// The state of consensus at one moment, as the statuses of the nodes show it.
#[derive(Debug, Clone, Copy)]
pub struct RaftStatusView<'a> {
    /// The leader's node number and status.
    pub leader: Option<(u32, &'a NodeStatus)>,
    /// The leader's term; without a leader, the highest term that a node reports.
    pub term: u64,
    patience: Duration,
}

impl<'a> RaftStatusView<'a> {
    /// The view of all statuses, each with its node number. A leader is accepted only if no node of its cluster reports a later term, and if no other
    /// cluster has a leader. A member is live if it responded to the leader within `patience`.
    pub fn new(statuses: &[(u32, &'a NodeStatus)], patience: Duration) -> Self {
        let statuses = || statuses.iter().copied();
        let term_of = |cluster: u64| {
            let nodes = statuses().filter(|(_, status)| status.cluster_id == cluster);
            nodes.map(|(_, status)| status.term).max().unwrap_or_default()
        };
        let mut leaders = statuses()
            .filter(|(_, status)| member::leads(status) && status.term == term_of(status.cluster_id));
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
        progress(self.leader?.1, member_id)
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
        self.is_majority(|voter| voter.member_id != member_id && self.is_caught_up(voter.member_id))
    }

    /// Whether a majority of voters is live without that member.
    pub fn keeps_quorum_without(&self, member_id: u64) -> bool {
        self.is_majority(|voter| voter.member_id != member_id && self.is_live(voter.member_id))
    }

    /// Whether the voters that count are a majority of all voters.
    pub fn is_majority(&self, counts: impl Fn(&Member) -> bool) -> bool {
        self.voters().filter(|voter| counts(voter)).count() > self.voters().count() / 2
    }
}
