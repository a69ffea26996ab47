//! The leader and the majority, according to the status of all members.

use std::{collections::BTreeMap, time::Duration};

use raftlog_proto::v1::NotReadyKind;

use crate::{
    cluster_status::{NodeView, View},
    diagnosis::words,
    text,
};

/// A member that has answered the leader within this time works, even if it cannot be reached from here.
const CONTACT_MAX: Duration = Duration::from_secs(5);

/// The gathered status of a cluster.
pub(crate) struct Situation<'a> {
    pub(crate) nodes: &'a [NodeView],
    /// The members that answer.
    pub(crate) members: Vec<&'a View>,
    /// Nodes that answer and belong to no cluster.
    pub(crate) unformed: Vec<&'a View>,
    /// The IDs of all clusters that were found, that with most members first.
    pub(crate) clusters: Vec<&'a str>,
    /// Number of the leader that the members hear from.
    pub(crate) leader: Option<u32>,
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
        // A deposed leader that has not heard of its successor has an older term.
        let latest = members
            .iter()
            .max_by_key(|view| (view.term, view.role == "leader"));
        let hearing = members.iter().filter(|view| hears_leader(view));
        let hearing = hearing.max_by_key(|view| (view.term, view.role == "leader"));
        Self {
            nodes,
            unformed,
            clusters,
            leader: hearing.and_then(|view| view.leader),
            term: latest.map_or(0, |view| view.term),
            voters: hearing.or(latest).map_or(0, |view| view.voters),
            members,
        }
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// The number of voters that a leader needs.
    pub(crate) fn majority(&self) -> usize {
        self.voters / 2 + 1
    }

    /// The number of voters that answer, here or to the leader, without those that are cut off from an existing leader.
    pub(crate) fn working_voters(&self) -> usize {
        let here = self.members.iter().filter(|view| view.role != "learner");
        let here = here.filter(|view| self.leader.is_none() || hears_leader(view));
        let elsewhere = self.nodes.iter().filter(|node| {
            let member = node.unreachable_member.as_ref();
            member.is_some_and(|member| member.voter) && self.answers_leader(node)
        });
        here.count() + elsewhere.count()
    }

    /// Whether a member that cannot be reached from here has answered the leader.
    pub(crate) fn answers_leader(&self, node: &NodeView) -> bool {
        let leader = self.members.iter().find(|view| view.role == "leader");
        let contact = leader.zip(node.unreachable_member.as_ref());
        let contact = contact.and_then(|(leader, member)| leader.last_contacts.get(&member.member_id));
        contact.is_some_and(|&milliseconds| Duration::from_millis(milliseconds) <= CONTACT_MAX)
    }

    /// Whether a node without a cluster answers at the address of a member, with another member ID.
    pub(crate) fn has_lost_data(&self, node: u32) -> bool {
        self.unformed.iter().filter(|view| view.node == node).any(|view| {
            let mut known = self.members.iter().flat_map(|member| &member.members);
            known.any(|member| {
                member.peer_address == view.peer_address && text::id(member.member_id) != view.member_id
            })
        })
    }

    /// Whether writes continue although some voters fail, as a sentence.
    pub(crate) fn reserve(&self) -> String {
        let (working, majority) = (self.working_voters(), self.majority());
        if self.leader.is_none() {
            return "There is no leader, so writes and linearizable reads wait".to_owned();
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
