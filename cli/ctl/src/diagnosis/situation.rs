//! The leader and the majority, according to the status of all members.

use std::{collections::BTreeMap, time::Duration};

use raftlog_proto::v1::{Member, NotReadyKind};

use crate::{
    cluster_status::{Hidden, NodeView, View},
    diagnosis::words,
    text,
};

/// A member that has answered the leader within this time works, even if it cannot be reached from here.
const CONTACT_MAX: Duration = Duration::from_secs(5);

/// What becomes of a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writes {
    Continue,
    /// The leader answers a member, and gives no status here.
    Unknown,
    NoLeader,
    /// The leader has not noticed yet that it has lost its majority.
    NoMajority,
    /// Too many disks or logs are full.
    NoRoom,
    /// Too many disks complete nothing.
    Stalled,
}

/// The gathered status of a cluster.
pub(crate) struct Situation<'a> {
    pub(crate) nodes: &'a [NodeView],
    /// The members that answer.
    pub(crate) members: Vec<&'a View>,
    /// Nodes that answer and belong to no cluster.
    pub(crate) unformed: Vec<&'a View>,
    /// The IDs of all clusters that were found, that with most members first.
    pub(crate) clusters: Vec<&'a str>,
    /// Number of the leader. The word of followers is not enough while it is silent: they notice its end only after an election timeout.
    pub(crate) leader: Option<u32>,
    /// Number of a node that followers still take for the leader, and that does not answer.
    pub(crate) silent_leader: Option<u32>,
    pub(crate) term: u64,
    /// Number of voters in the configuration.
    pub(crate) voters: usize,
}

impl<'a> Situation<'a> {
    pub(crate) fn new(nodes: &'a [NodeView]) -> Self {
        let views = || nodes.iter().filter_map(|node| node.status.as_ref());
        let (unformed, formed): (Vec<&View>, Vec<&View>) =
            views().partition(|view| view.cluster_id.is_empty());
        let mut sizes = BTreeMap::new();
        for view in &formed {
            *sizes.entry(view.cluster_id.as_str()).or_insert(0_usize) += 1;
        }
        let mut clusters: Vec<&str> = sizes.keys().copied().collect();
        clusters.sort_by_key(|cluster| std::cmp::Reverse(sizes.get(cluster)));
        let mut members: Vec<&View> = formed
            .into_iter()
            .filter(|view| {
                clusters
                    .first()
                    .is_some_and(|cluster| *cluster == view.cluster_id)
            })
            .collect();
        members.sort_by_key(|view| view.node);
        // A removed node remembers its last leader and configuration for ever.
        let current = || {
            members
                .iter()
                .copied()
                .filter(|view| !view.has_reason(NotReadyKind::Removed))
        };
        // A deposed leader that has not heard of its successor has an older term.
        let recency = |view: &&View| (view.term, view.role == "leader");
        let latest = current().max_by_key(recency).or(members.first().copied());
        let hearing = current().filter(|view| hears_leader(view)).max_by_key(recency);
        let leads_out_of_sight = |leader: Option<u32>| {
            let mut hidden = nodes.iter().filter(|node| node.hidden.is_some_and(Hidden::leads));
            hidden.any(|node| node.unreachable_node == leader)
        };
        let is_confirmed = |view: &&View| view.role == "leader" || leads_out_of_sight(view.leader);
        let is_absent = |leader: &u32| !members.iter().any(|view| view.node == *leader);
        Self {
            nodes,
            unformed,
            clusters,
            leader: hearing.filter(is_confirmed).and_then(|view| view.leader),
            silent_leader: hearing
                .filter(|view| !is_confirmed(view))
                .and_then(|view| view.leader)
                .filter(is_absent),
            term: latest.map_or(0, |view| view.term),
            voters: hearing.or(latest).map_or(0, |view| view.voters),
            members,
        }
    }

    /// The status of the leader, if it answers here.
    pub(crate) fn leading(&self) -> Option<&'a View> {
        let leads = |view: &&View| view.role == "leader" && Some(view.node) == self.leader;
        self.members.iter().copied().find(leads)
    }

    /// The highest feature level that a member uses; `None` if none answers. Versions without levels are at 1.
    pub(crate) fn feature_level(&self) -> Option<u32> {
        self.members.iter().map(|view| view.feature_level.max(1)).max()
    }

    pub(crate) fn writes(&self) -> Writes {
        let Some(leader) = self.leading() else {
            return if self.leader.is_some() {
                Writes::Unknown
            } else {
                Writes::NoLeader
            };
        };
        let lacks_room = |view: &View| view.disk_full || view.log_full;
        let is_too_many = |fails: &dyn Fn(&View) -> bool| {
            let failing = self.voters_here().filter(|view| fails(view));
            self.working_voters() - failing.count() < self.majority()
        };
        if self.working_voters() < self.majority() {
            Writes::NoMajority
        } else if leader.lacks_room || lacks_room(leader) || is_too_many(&lacks_room) {
            Writes::NoRoom
        } else if is_too_many(&|view| view.disk_stalled || lacks_room(view)) {
            Writes::Stalled
        } else {
            Writes::Continue
        }
    }

    /// Whether writes continue, and a majority of the voters is ready for clients.
    pub(crate) fn is_available(&self) -> bool {
        let unready = self.voters_here().filter(|view| !view.ready);
        let is_impaired = |view: &&View| view.disk_full || view.log_full || view.disk_stalled;
        let is_writable = match self.writes() {
            // Disks and logs tend to fill up on all members at once.
            Writes::Unknown => !self.members.iter().any(is_impaired),
            writes => writes == Writes::Continue,
        };
        is_writable && self.working_voters() - unready.count() >= self.majority()
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// The number of voters that a leader needs.
    pub(crate) fn majority(&self) -> usize {
        self.voters / 2 + 1
    }

    /// The number of voters that answer, here or to the leader, or are out of sight, without those that are cut off from an existing leader.
    pub(crate) fn working_voters(&self) -> usize {
        let elsewhere = self.nodes.iter().filter(|node| {
            let member = node.unreachable_member.as_ref();
            member.is_some_and(|member| member.voter) && (node.hidden.is_some() || self.answers_leader(node))
                || node.hidden.is_some_and(Hidden::leads)
        });
        self.voters_here().count() + elsewhere.count()
    }

    /// The working voters that answer here.
    pub(super) fn voters_here(&self) -> impl Iterator<Item = &'a View> {
        let voters = self.members.iter().copied();
        let voters = voters.filter(|view| view.role != "learner" && !view.has_reason(NotReadyKind::Removed));
        voters.filter(|view| self.leader.is_none() || hears_leader(view))
    }

    /// Whether a member that cannot be reached from here answers the leader.
    pub(crate) fn answers_leader(&self, node: &NodeView) -> bool {
        let member = node.unreachable_member.as_ref();
        member.is_some_and(|member| self.has_contact(member))
    }

    fn has_contact(&self, member: &Member) -> bool {
        self.leading().is_some_and(|leader| {
            let contact = leader.last_contacts.get(&member.member_id);
            contact.is_some_and(|&milliseconds| Duration::from_millis(milliseconds) <= CONTACT_MAX)
                && !fails_to_reach(leader, member)
        })
    }

    /// The member whose number a node without a cluster has.
    fn namesake(&self, unformed: &View) -> Option<&'a Member> {
        let latest = self.leading().or(self.members.first().copied())?;
        let mut members = latest.members.iter();
        members
            .find(|member| member.node == unformed.node && text::id(member.member_id) != unformed.member_id)
    }

    /// The working member whose number a node without a cluster has.
    pub(crate) fn working_namesake(&self, unformed: &View) -> Option<&'a Member> {
        self.namesake(unformed).filter(|member| {
            let answers_here = self
                .members
                .iter()
                .any(|view| view.member_id == text::id(member.member_id));
            let is_displaced = self
                .nodes
                .iter()
                .any(|node| node.endpoint == member.client_address && node.status.as_ref() == Some(unformed));
            answers_here || (!is_displaced && self.has_contact(member))
        })
    }

    /// Whether a node without a cluster has the number and the address of a member that is gone.
    pub(crate) fn has_lost_data(&self, node: u32) -> bool {
        self.unformed.iter().filter(|view| view.node == node).any(|view| {
            let has_address = |member: &Member| member.peer_address == view.peer_address;
            self.namesake(view).is_some_and(has_address) && self.working_namesake(view).is_none()
        })
    }

    /// Whether writes continue although some voters fail, as a sentence.
    pub(crate) fn reserve(&self) -> String {
        let (working, majority) = (self.working_voters(), self.majority());
        let obstacle = match self.writes() {
            Writes::Continue => None,
            Writes::Unknown => {
                Some("It is unknown from here whether writes succeed, but a member hears from the leader")
            }
            Writes::NoLeader => Some("Without a leader, writes and linearizable reads wait"),
            Writes::NoMajority => Some("Without a majority, writes and linearizable reads wait"),
            Writes::NoRoom => Some("Too few of the other voters have room, so submissions are refused"),
            Writes::Stalled => Some("Too few of the other voters have a working disk, so writes wait"),
        };
        if let Some(obstacle) = obstacle {
            return obstacle.to_owned();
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
    pub(crate) fn summary(&self) -> String {
        let leader = self.leader.map_or_else(String::new, |leader| {
            format!("node {leader} leads term {}, and ", self.term)
        });
        let members: Vec<u32> = self.members.iter().map(|view| view.node).collect();
        let verb = words::either(members.len(), "is", "are");
        format!(
            "Nothing is wrong: {leader}{} {verb} ready.",
            words::nodes(&members)
        )
    }
}

/// Whether a node says that it cannot reach a member.
pub(crate) fn fails_to_reach(view: &View, member: &Member) -> bool {
    let id = text::id(member.member_id);
    view.unreachable_members.iter().any(|other| other.member_id == id)
}

/// Whether a node leads with a majority, or hears from the leader. Only the reason tells, as a node that has just lost its leader still
/// reports it.
pub(crate) fn hears_leader(view: &View) -> bool {
    view.leader.is_some() && !view.has_reason(NotReadyKind::NoLeader)
}

/// Why a node is not ready, in one line, without the reasons of these kinds.
pub(crate) fn reasons_except(view: &View, kinds: &[NotReadyKind]) -> String {
    let reasons = view
        .not_ready_reasons
        .iter()
        .filter(|reason| !kinds.contains(&reason.kind()));
    let messages: Vec<&str> = reasons.map(|reason| reason.message.as_str()).collect();
    messages.join("; ")
}
