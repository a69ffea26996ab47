//! The rules that need the statuses of all members: the leader, the majority, and write availability.
//!
//! Only the cluster with the most reachable members is evaluated. A voter is counted once: by its status, or by indirect evidence that it
//! is alive.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use raftlog_proto::v1::{FeatureLevelWait, FeatureLevelWaitKind, Member, NodeStatus, ParkingStatus};

use crate::{
    history_replicas::MemberLogHistoryStatuses,
    member::{self, MemberSpaceShortage},
    observation::{LivenessEvidence, NodeObservation},
    raft_status_view::{newest_configuration, progress},
    rollback::VersionRollbackFeasibility,
    words,
};

/// A member that has responded to the leader within this time works, even if it cannot be reached from here.
const CONTACT_MAX: Duration = Duration::from_secs(5);

/// Members that support a higher feature level than this serve no clients below it. Version 0.5.0 supports none, and serves at any level.
pub const SERVED_LEVEL_MIN: u32 = 6;

/// Whether submissions succeed, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAvailability {
    /// Submissions are committed.
    Available,
    /// The leader responds to a member, but gives no status here.
    Unknown,
    /// Submissions wait for a leader.
    NoLeader,
    /// The leader has not noticed yet that it has lost its majority.
    NoMajority,
    /// Too many disks or logs are full; `None` if only the leader knows which.
    NoSpace(Option<MemberSpaceShortage>),
    /// Too many disks complete nothing.
    Stalled,
}

/// Why the feature level is below what a member supports.
#[derive(Clone, Debug, PartialEq)]
pub enum FeatureLevelLagReason<'a> {
    /// Only the leader knows, and it does not respond.
    NoLeader,
    /// The leader, with this node number, does not know that there is a higher level.
    OldLeader(u32),
    /// The leader says why.
    Wait(&'a FeatureLevelWait, VersionRollbackFeasibility),
}

impl std::fmt::Display for FeatureLevelLagReason<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NoLeader => {
                formatter.write_str("only the leader knows what it waits for, and no leader answers here")
            }
            Self::OldLeader(node) => write!(formatter, "node {node}, the leader, supports no higher level"),
            // The leader does not know the directories of the other members.
            Self::Wait(wait, rollback) => match wait.kind() {
                FeatureLevelWaitKind::Delay => write!(
                    formatter,
                    "the leader raises the level in {} s, and {rollback}: wait, or run 'raftctl feature-level raise'",
                    wait.remaining_milliseconds.div_ceil(1_000)
                ),
                FeatureLevelWaitKind::Command => write!(
                    formatter,
                    "the level rises only on command, and {rollback}: upgrade the archiver, and run 'raftctl feature-level raise'"
                ),
                _ => formatter.write_str(&wait.message),
            },
        }
    }
}

/// The health of a cluster, derived from the observations of all its nodes.
#[derive(Debug)]
pub struct ClusterHealth<'a> {
    pub(crate) nodes: &'a [NodeObservation],
    /// The members that respond, by node number.
    pub members: Vec<&'a NodeStatus>,
    /// Nodes that respond and belong to no cluster.
    pub(crate) unformed: Vec<&'a NodeStatus>,
    /// The IDs of all clusters that were found, that with most members first.
    pub clusters: Vec<u64>,
    /// Number of the leader. The reports of followers are not enough while it is unreachable: they notice its failure only after an
    /// election timeout.
    pub leader: Option<u32>,
    /// Number of a node that followers still consider the leader, and that does not respond.
    pub unreachable_leader: Option<u32>,
    /// The latest term.
    pub term: u64,
    /// The members in the leader's configuration, or else in the newest.
    pub configuration: &'a [Member],
    /// Number of voters among them.
    pub voters: usize,
}

impl<'a> ClusterHealth<'a> {
    /// Finds the cluster and its leader.
    pub fn new(nodes: &'a [NodeObservation]) -> Self {
        let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
        let (unformed, mut members): (Vec<_>, Vec<_>) = statuses.partition(|status| status.cluster_id == 0);
        let mut sizes = BTreeMap::new();
        for status in &members {
            *sizes.entry(status.cluster_id).or_insert(0_usize) += 1;
        }
        let mut clusters: Vec<u64> = sizes.keys().copied().collect();
        clusters.sort_by_key(|cluster| Reverse(sizes.get(cluster)));
        members.retain(|status| Some(&status.cluster_id) == clusters.first());
        members.sort_by_key(|status| status.node);
        let current = || {
            members
                .iter()
                .copied()
                .filter(|status| !member::is_removed(status))
        };
        // A deposed leader that has not heard of its successor has an older term.
        let recency = |status: &&NodeStatus| (status.term, member::leads(status));
        let latest = current().max_by_key(recency).or(members.first().copied());
        let hearing = current()
            .filter(|status| member::hears_leader(status))
            .max_by_key(recency);
        let leading = hearing.filter(|status| member::leads(status));
        let named = hearing.and_then(member::leader);
        let leads_out_of_visibility = |node: &NodeObservation| {
            node.liveness_evidence.is_some_and(LivenessEvidence::leads) && node.unreachable_node == named
        };
        let is_confirmed = leading.is_some() || nodes.iter().any(leads_out_of_visibility);
        let is_absent = !members.iter().any(|status| Some(status.node) == named);
        let configuration = newest_configuration(leading.into_iter())
            .or_else(|| newest_configuration(current()))
            .or_else(|| newest_configuration(latest.into_iter()))
            .map_or(&[][..], |configuration| &configuration.members);
        Self {
            nodes,
            unformed,
            clusters,
            leader: named.filter(|_| is_confirmed),
            unreachable_leader: named.filter(|_| !is_confirmed && is_absent),
            term: latest.map_or(0, |status| status.term),
            configuration,
            voters: configuration.iter().filter(|member| member.voter).count(),
            members,
        }
    }

    /// The status of the leader, if it is reachable from here.
    pub fn leader_status(&self) -> Option<&'a NodeStatus> {
        let leads = |status: &&NodeStatus| member::leads(status) && Some(status.node) == self.leader;
        self.members.iter().copied().find(leads)
    }

    /// The replicas of the history.
    pub fn history_replicas(&self) -> MemberLogHistoryStatuses<'a> {
        MemberLogHistoryStatuses::new(self.configuration, self.members.iter().copied())
    }

    /// The numbers of the members for which this holds.
    pub fn nodes_with(&self, holds: impl Fn(&NodeStatus) -> bool) -> Vec<u32> {
        let members = self.members.iter().filter(|status| holds(status));
        members.map(|status| status.node).collect()
    }

    /// The highest feature level that a member uses; `None` if none responds.
    pub fn feature_level(&self) -> Option<u32> {
        self.members.iter().map(|status| status.feature_level).max()
    }

    /// The numbers of the members that serve no clients until a command raises the level to [`SERVED_LEVEL_MIN`]. There are none unless
    /// a member of version 0.5.0 leads: a later version raises the level as soon as it is elected.
    pub fn nodes_awaiting_served_level(&self) -> Vec<u32> {
        let needs_level = |status: &NodeStatus| status.feature_level_max > SERVED_LEVEL_MIN;
        let raises_level =
            |leader| needs_level(leader) || level_wait_kind(leader) == Some(FeatureLevelWaitKind::Raising);
        if self.feature_level() >= Some(SERVED_LEVEL_MIN)
            || self.leader.is_none()
            || self.leader_status().is_some_and(raises_level)
        {
            return Vec::new();
        }
        self.nodes_with(|status| needs_level(status) && !member::is_removed(status))
    }

    /// Whether the feature level is about to rise on a member, provided that all members and their replicators work.
    pub fn is_feature_level_rising(&self) -> bool {
        use FeatureLevelWaitKind::{NoAnswer, NoReplicator, Raising};
        let wait = self.leader_status().and_then(level_wait_kind);
        let level = self.feature_level();
        // A member that works reports its levels to the leader within moments.
        matches!(wait, Some(Raising | NoAnswer | NoReplicator))
            || self
                .members
                .iter()
                .any(|status| Some(status.feature_level) < level)
    }

    /// Why a cluster at `level` stays below what a member supports; `None` if it does not.
    pub fn feature_level_lag_reason(&self, level: u32) -> Option<FeatureLevelLagReason<'a>> {
        if self
            .members
            .iter()
            .all(|status| status.feature_level_max <= level)
        {
            return None;
        }
        let Some(leader) = self.leader_status() else {
            return Some(FeatureLevelLagReason::NoLeader);
        };
        let old =
            (leader.feature_level_max <= level).then_some(FeatureLevelLagReason::OldLeader(leader.node));
        let wait = leader.feature_level_wait.as_ref();
        let rollback = || VersionRollbackFeasibility::of(self.configuration, &self.members, level);
        wait.map(|wait| FeatureLevelLagReason::Wait(wait, rollback()))
            .or(old)
    }

    /// The parked operations by node number, without the copies that followers hold of what the leader has parked.
    pub fn parking(&self) -> Vec<(u32, &'a ParkingStatus)> {
        let has_leaders_word = self.leader_status().and_then(member::parking).is_some();
        let members = self.members.iter().copied();
        members
            .filter(|status| !(has_leaders_word && member::defers_execution_to_leader(status)))
            .filter_map(|status| Some((status.node, member::parking(status)?)))
            .collect()
    }

    /// Whether submissions succeed now.
    pub fn writes(&self) -> WriteAvailability {
        let Some(leader) = self.leader_status() else {
            return self
                .leader
                .map_or(WriteAvailability::NoLeader, |_| WriteAvailability::Unknown);
        };
        if !self.has_majority_without(|_| false) {
            WriteAvailability::NoMajority
        } else if self.lacks_space(leader) {
            let of_voters = || self.reachable_voters().filter_map(member::space_shortage).min();
            WriteAvailability::NoSpace(member::space_shortage(leader).or_else(of_voters))
        } else if self.has_majority_without(cannot_store) {
            WriteAvailability::Available
        } else {
            WriteAvailability::Stalled
        }
    }

    /// The leader rejects submissions unless it and a majority have space, and says so.
    fn lacks_space(&self, leader: &NodeStatus) -> bool {
        leader.lacks_room
            || member::space_shortage(leader).is_some()
            || !self.has_majority_without(|status| member::space_shortage(status).is_some())
    }

    /// Whether a majority of the voters works, but only together with voters whose disks are full. This needs no leader: such disks may
    /// store neither a vote nor the first entry of a term, so that no leader is elected or becomes ready.
    pub fn majority_needs_disk_space(&self) -> bool {
        self.has_majority_without(|_| false) && !self.has_majority_without(|status| status.disk_full)
    }

    /// Whether there is a leader, and a majority of the voters is ready for clients.
    pub fn has_ready_majority(&self) -> bool {
        let unready = self.reachable_voters().filter(|status| !status.ready).count();
        let failing = self
            .unreachable_working_voters()
            .filter(|node| node.fails_probe)
            .count();
        self.leader.is_some() && self.working_voters() - unready - failing >= self.majority()
    }

    /// Whether writes continue, and a majority of the voters is ready for clients.
    pub fn is_available(&self) -> bool {
        let is_writable = match self.writes() {
            // Disks and logs tend to fill up on all members at once.
            WriteAvailability::Unknown => !self.members.iter().copied().any(cannot_store),
            writes => writes == WriteAvailability::Available,
        };
        is_writable && self.has_ready_majority()
    }

    /// Whether any member of a cluster responds.
    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// The number of voters that a leader needs.
    pub fn majority(&self) -> usize {
        self.voters / 2 + 1
    }

    /// Whether the working voters are a majority without those that fail.
    pub(crate) fn has_majority_without(&self, fails: impl Fn(&NodeStatus) -> bool) -> bool {
        let failing = self.reachable_voters().filter(|status| fails(status));
        self.working_voters() - failing.count() >= self.majority()
    }

    /// The number of voters that respond, here or to the leader, or are presumed alive, without those that are cut off from an existing
    /// leader.
    pub fn working_voters(&self) -> usize {
        self.reachable_voters().count() + self.unreachable_working_voters().count()
    }

    /// The working voters that are reachable from here. A voter may not have heard yet of a leader that has just been elected.
    pub fn reachable_voters(&self) -> impl Iterator<Item = &'a NodeStatus> {
        self.members.iter().copied().filter(|status| {
            let mut listed = self.configuration.iter();
            listed.any(|member| member.voter && member.member_id == status.member_id)
                && !member::is_removed(status)
                && (self.leader.is_none()
                    || member::hears_leader(status)
                    || self.has_contact(status.member_id))
        })
    }

    /// The working voters that are unreachable from here.
    fn unreachable_working_voters(&self) -> impl Iterator<Item = &'a NodeObservation> {
        self.nodes.iter().filter(|node| {
            let member = node.unreachable_member.as_ref();
            member.is_some_and(|member| member.voter)
                && (node.liveness_evidence.is_some() || self.responds_to_leader(node))
                || node.liveness_evidence.is_some_and(LivenessEvidence::leads)
        })
    }

    /// Whether a member that cannot be reached from here responds to the leader.
    pub fn responds_to_leader(&self, node: &NodeObservation) -> bool {
        let member = node.unreachable_member.as_ref();
        member.is_some_and(|member| self.has_contact(member.member_id))
    }

    /// The time since a member last responded to the leader, in milliseconds.
    pub fn last_contact(&self, member_id: u64) -> Option<u64> {
        Some(progress(self.leader_status()?, member_id)?.last_contact_milliseconds)
    }

    fn has_contact(&self, member_id: u64) -> bool {
        let contact = self.last_contact(member_id).map(Duration::from_millis);
        contact.is_some_and(|contact| contact <= CONTACT_MAX)
            && self
                .leader_status()
                .is_some_and(|leader| !member::fails_to_reach(leader, member_id))
    }

    /// The member that has the same node number as this node without a cluster.
    fn member_with_same_number(&self, unformed: &NodeStatus) -> Option<&'a Member> {
        let mut members = self.configuration.iter();
        members.find(|member| member.node == unformed.node && member.member_id != unformed.member_id)
    }

    /// The working member that has the same node number as this node without a cluster.
    pub(crate) fn working_member_with_same_number(&self, unformed: &NodeStatus) -> Option<&'a Member> {
        self.member_with_same_number(unformed).filter(|member| {
            let answers_here = self.members.iter().any(|view| view.member_id == member.member_id);
            let is_displaced = self
                .nodes
                .iter()
                .any(|node| node.endpoint == member.client_address && node.status.as_ref() == Some(unformed));
            answers_here || (!is_displaced && self.has_contact(member.member_id))
        })
    }

    /// Whether a node without a cluster has the number and the address of a member that is gone.
    pub(crate) fn has_lost_data(&self, node: u32) -> bool {
        self.unformed.iter().filter(|view| view.node == node).any(|view| {
            let has_address = |member: &Member| member.peer_address == view.peer_address;
            self.member_with_same_number(view).is_some_and(has_address)
                && self.working_member_with_same_number(view).is_none()
        })
    }

    /// The numbers of the voters that have lost their data, if the others are no majority.
    pub(crate) fn lost_majority(&self) -> Option<Vec<u32>> {
        let voters = self.configuration.iter().filter(|member| member.voter);
        let lost: Vec<u32> = voters
            .map(|voter| voter.node)
            .filter(|node| self.has_lost_data(*node))
            .collect();
        (!lost.is_empty() && self.voters - lost.len() < self.majority()).then_some(lost)
    }

    /// Whether writes continue although some voters fail, as a sentence.
    pub(crate) fn effect_on_writes(&self) -> String {
        let working = self.working_voters();
        let majority = self.majority();
        let blocker = match self.writes() {
            WriteAvailability::Available => None,
            WriteAvailability::Unknown => {
                Some("It is unknown from here whether writes succeed, but a member hears from the leader")
            }
            WriteAvailability::NoLeader => Some("Without a leader, writes and linearizable reads wait"),
            WriteAvailability::NoMajority => Some("Without a majority, writes and linearizable reads wait"),
            WriteAvailability::NoSpace(_) => {
                Some("Too few of the other voters have room, so submissions are refused")
            }
            WriteAvailability::Stalled => {
                Some("Too few of the other voters have a working disk, so writes wait")
            }
        };
        if let Some(blocker) = blocker {
            return blocker.to_owned();
        }
        let spare = match working.saturating_sub(majority) {
            0 => "no other voter may fail".to_owned(),
            spare => format!("{spare} more may fail"),
        };
        format!(
            "Writes continue with {working} of {} voters, and {spare}",
            self.voters
        )
    }

    /// The sentence for a cluster without problems.
    pub fn summary(&self) -> String {
        let leader = self.leader.map_or_else(String::new, |leader| {
            format!("node {leader} leads term {}, and ", self.term)
        });
        let members = self.nodes_with(|_| true);
        let verb = words::pluralize(members.len(), "is", "are");
        format!(
            "Nothing is wrong: {leader}{} {verb} ready.",
            words::nodes(&members)
        )
    }
}

fn level_wait_kind(leader: &NodeStatus) -> Option<FeatureLevelWaitKind> {
    leader.feature_level_wait.as_ref().map(FeatureLevelWait::kind)
}

fn cannot_store(status: &NodeStatus) -> bool {
    status.disk_stalled || member::space_shortage(status).is_some()
}
