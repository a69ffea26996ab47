//! How a new node joins or forms a cluster. It probes all initial peers for their state. If a peer belongs to a cluster that lists this
//! member, the node joins it. If all peers respond and none belongs to a cluster, the node with the lowest number forms a cluster.
//!
//! The first start deliberately needs all initial peers: a node that has lost its disk is a new member, and must not help to form a second
//! cluster next to its old cluster. That cluster may have grown beyond the initial peers, so the node first listens for its calls too.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_model::ids::{ClusterId, MemberId, NodeNumber};
use raftlog_model::member::RaftMember;
use raftlog_time::{ExponentialBackoff, MonotonicTime};

use crate::api::PeerBootstrapState;
use crate::founder_guard::CALLER_FILE;

/// The interval between two rounds of requests to all peers begins at this minimum, and doubles up to the maximum.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(200);
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct ClusterFormationState {
    own: RaftMember,
    peers: BTreeMap<NodeNumber, String>,
    /// The node has initial peers. Without them it waits to be bootstrapped or added.
    has_peers: bool,
    /// A member with this data directory was removed from a cluster, so this node does not form another cluster.
    was_removed: bool,
    calls: EarlierClusterCalls,
    /// The reports of the current round.
    reports: BTreeMap<NodeNumber, PeerBootstrapState>,
    /// The reports of the round before, for [`ClusterFormationState::waiting_for`].
    last_reports: BTreeMap<NodeNumber, PeerBootstrapState>,
    due: MonotonicTime,
    round_intervals: ExponentialBackoff,
}

/// The calls of a cluster that expects another member at this node's address.
#[derive(Debug, Default)]
struct EarlierClusterCalls {
    /// Such a cluster calls at least once within this time.
    wait: Duration,
    /// When that time ends. It begins with the first round, and again with each call.
    quiet_at: Option<MonotonicTime>,
    /// The current round began after that.
    is_quiet: bool,
    caller: Option<ClusterId>,
    /// The last cluster that an initial peer has belonged to.
    of_peers: Option<ClusterId>,
}

impl EarlierClusterCalls {
    /// The cluster that rules out a new one, even if it calls no more. That of the initial peers does not: it is gone once all are empty.
    fn lasting_caller(&self) -> Option<ClusterId> {
        self.caller.filter(|caller| Some(*caller) != self.of_peers)
    }
}

/// The result of a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClusterFormationDecision {
    Wait,
    /// Form a cluster of these members, under a new cluster ID.
    Form(Vec<RaftMember>),
    /// Join this cluster, which lists this member and was formed with these.
    Join(ClusterId, Vec<RaftMember>),
}

impl ClusterFormationState {
    /// `peers` are the initial voters, including this node. Without any, the node waits to be bootstrapped or added.
    pub(crate) fn new(
        own: RaftMember,
        mut peers: BTreeMap<NodeNumber, String>,
        wait: Duration,
        now: MonotonicTime,
    ) -> Self {
        let has_peers = !peers.is_empty();
        peers.remove(&own.node);
        Self {
            own,
            peers,
            has_peers,
            was_removed: false,
            calls: EarlierClusterCalls {
                wait,
                ..EarlierClusterCalls::default()
            },
            reports: BTreeMap::new(),
            last_reports: BTreeMap::new(),
            due: now,
            round_intervals: ExponentialBackoff::new(ROUND_INTERVAL_MIN, ROUND_INTERVAL_MAX),
        }
    }

    /// A member with this data directory was removed from a cluster: this node must not form another cluster.
    pub(crate) fn forbid_forming(&mut self) {
        self.was_removed = true;
    }

    /// A member of this cluster has called the node as another member. Returns whether that is the first call.
    pub(crate) fn called(&mut self, now: MonotonicTime, caller: ClusterId) -> bool {
        self.calls.quiet_at = Some(now + self.calls.wait);
        self.calls.is_quiet = false;
        self.calls.caller.replace(caller).is_none()
    }

    /// When [`ClusterFormationState::begin_round`] is due.
    pub(crate) fn due(&self) -> MonotonicTime {
        if self.has_peers {
            self.due
        } else {
            MonotonicTime::NEVER
        }
    }

    /// Begins a round and returns the peers to probe. Only reports of one round count together, because older reports may be outdated.
    pub(crate) fn begin_round(&mut self, now: MonotonicTime) -> Vec<(NodeNumber, String)> {
        self.due = now + self.round_intervals.fail();
        let quiet_at = *self.calls.quiet_at.get_or_insert(now + self.calls.wait);
        self.calls.is_quiet = now >= quiet_at;
        if !self.calls.is_quiet {
            self.due = self.due.min(quiet_at);
        }
        if !self.reports.is_empty() {
            self.last_reports = std::mem::take(&mut self.reports);
        }
        self.peers
            .iter()
            .map(|(&node, address)| (node, address.clone()))
            .collect()
    }

    /// Takes a peer's response.
    pub(crate) fn report(&mut self, node: NodeNumber, report: PeerBootstrapState) {
        if self.peers.contains_key(&node) {
            if let PeerBootstrapState::Formed { cluster_id, .. } = &report {
                self.calls.of_peers = Some(*cluster_id);
            }
            self.reports.insert(node, report);
        }
    }

    /// Decides by the reports of this round.
    pub(crate) fn decide(&self) -> ClusterFormationDecision {
        for report in self.reports.values() {
            // The cluster lists this member if it missed the Bootstrap request, or was added since.
            if let PeerBootstrapState::Formed {
                cluster_id,
                member_ids,
                bootstrap,
            } = report
                && member_ids.contains(&self.own.id)
                && !bootstrap.is_empty()
            {
                return ClusterFormationDecision::Join(*cluster_id, bootstrap.clone());
            }
        }
        let mut members = vec![self.own.clone()];
        for &node in self.peers.keys() {
            match self.reports.get(&node) {
                Some(PeerBootstrapState::Unformed {
                    member_id,
                    peer_address,
                    client_address,
                }) if members.iter().all(|member| member.id != *member_id) => {
                    members.push(RaftMember {
                        id: *member_id,
                        node,
                        peer_address: peer_address.clone(),
                        client_address: client_address.clone(),
                        voter: true,
                    });
                }
                _ => return ClusterFormationDecision::Wait,
            }
        }
        let lowest = self.peers.keys().all(|&node| self.own.node < node);
        let is_alone = self.calls.is_quiet && self.calls.lasting_caller().is_none();
        if lowest && self.has_peers && !self.was_removed && is_alone {
            ClusterFormationDecision::Form(members)
        } else {
            ClusterFormationDecision::Wait
        }
    }

    /// A human-readable reason why the node waits.
    pub(crate) fn waiting_for(&self) -> String {
        if !self.has_peers {
            return "belongs to no cluster and has no --peer; it waits to be bootstrapped or added"
                .to_owned();
        }
        let reports = if self.reports.len() < self.peers.len() {
            &self.last_reports
        } else {
            &self.reports
        };
        let mut missing = Vec::new();
        let mut duplicates = Vec::new();
        let mut removed = Vec::new();
        let mut seen: Vec<(NodeNumber, MemberId)> = vec![(self.own.node, self.own.id)];
        for (&node, address) in &self.peers {
            match reports.get(&node) {
                Some(PeerBootstrapState::Formed {
                    cluster_id,
                    member_ids,
                    ..
                }) => {
                    return self.not_listed(*cluster_id, node, member_ids);
                }
                Some(PeerBootstrapState::Unformed { member_id, .. }) => {
                    if let Some((other, _)) = seen.iter().find(|(_, id)| id == member_id) {
                        duplicates.push(format!("nodes {other} and {node} are both member {member_id}"));
                    }
                    seen.push((node, *member_id));
                }
                Some(PeerBootstrapState::WasRemoved) => removed.push(format!("Node {node}")),
                _ => missing.push(format!("Node {node} at {address}")),
            }
        }
        if self.was_removed {
            return "belongs to no cluster: it was removed from its cluster (the directory removed-... next to its data holds the old \
                data), so it does not form a new cluster with its peers; it waits to be added as a new member"
                .to_owned();
        }
        if let Some(caller) = self.calls.lasting_caller() {
            return self.called_by(caller);
        }
        if !removed.is_empty() {
            return format!(
                "belongs to no cluster, and does not form a new cluster with nodes that were removed from a cluster: {}; it \
                 waits to be added as a new member",
                removed.join(", ")
            );
        }
        if !duplicates.is_empty() {
            return format!(
                "has found that {}: one of the data directories is a copy, and has no operations to lose: empty it",
                duplicates.join(", ")
            );
        }
        if !missing.is_empty() {
            return format!(
                "belongs to no cluster yet; the first start needs all initial peers; missing: {}",
                missing.join(", ")
            );
        }
        if !self.calls.is_quiet {
            return "belongs to no cluster yet; it listens for the members of an earlier cluster for some seconds".to_owned();
        }
        let lowest = self
            .peers
            .keys()
            .min()
            .map_or(self.own.node, |&node| node.min(self.own.node));
        format!(
            "belongs to no cluster yet; all initial peers have answered, and Node {lowest} forms the cluster"
        )
    }

    fn called_by(&self, caller: ClusterId) -> String {
        let RaftMember { id, node, .. } = &self.own;
        let forget = if self.peers.is_empty() {
            format!(", delete the file {CALLER_FILE} in the data directory,")
        } else {
            String::new()
        };
        format!(
            "has been called by cluster {caller}, which does not list member {id}: this data directory is new or was emptied, so this node \
             waits to be added as a new member, with `raftctl member replace {node}`; to form a new cluster instead, stop the members of \
             that one{forget} and restart this node"
        )
    }

    fn not_listed(&self, cluster: ClusterId, node: NodeNumber, members: &[MemberId]) -> String {
        let own_id = self.own.id;
        if members.contains(&own_id) {
            return format!(
                "has found that Node {node} lists member {own_id} in cluster {cluster}; it waits to receive the log"
            );
        }
        format!(
            "has found that Node {node} belongs to cluster {cluster}, which does not list member {own_id}: this data directory is new or \
             was emptied, so this node is a new member; it waits to be added as a new member"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: NodeNumber) -> RaftMember {
        RaftMember {
            id: MemberId::new(u64::from(node) * 11).unwrap(),
            node,
            peer_address: format!("node{node}:5002"),
            client_address: format!("node{node}:5001"),
            voter: true,
        }
    }

    fn unformed(node: NodeNumber) -> PeerBootstrapState {
        let RaftMember {
            id,
            peer_address,
            client_address,
            ..
        } = member(node);
        PeerBootstrapState::Unformed {
            member_id: id,
            peer_address,
            client_address,
        }
    }

    fn cluster() -> ClusterId {
        ClusterId::new(99).unwrap()
    }

    fn formed(nodes: &[NodeNumber]) -> PeerBootstrapState {
        let bootstrap: Vec<RaftMember> = nodes.iter().map(|&node| member(node)).collect();
        let member_ids = bootstrap.iter().map(|member| member.id).collect();
        PeerBootstrapState::Formed {
            cluster_id: cluster(),
            member_ids,
            bootstrap,
        }
    }

    /// Node 1 was added to a cluster of nodes 2 and 3.
    fn added() -> PeerBootstrapState {
        PeerBootstrapState::Formed {
            cluster_id: cluster(),
            member_ids: (1..=3).map(|node| member(node).id).collect(),
            bootstrap: vec![member(2), member(3)],
        }
    }

    fn formed_without_bootstrap() -> PeerBootstrapState {
        PeerBootstrapState::Formed {
            cluster_id: cluster(),
            member_ids: vec![member(1).id],
            bootstrap: Vec::new(),
        }
    }

    fn formation(node: NodeNumber, reports: &[(NodeNumber, PeerBootstrapState)]) -> ClusterFormationState {
        let peers = (1..=3).map(|node| (node, format!("node{node}:5002"))).collect();
        let mut formation = ClusterFormationState::new(member(node), peers, Duration::ZERO, MonotonicTime(0));
        assert_eq!(
            formation.begin_round(MonotonicTime(0)).len(),
            2,
            "a node does not ask itself"
        );
        for (node, report) in reports {
            formation.report(*node, report.clone());
        }
        formation
    }

    #[test]
    fn lowest_node_forms_the_cluster_and_listed_members_join_it() {
        let all: Vec<RaftMember> = (1..=3).map(member).collect();
        let join = ClusterFormationDecision::Join(cluster(), all.clone());
        let cases = [
            (
                "all unformed, lowest node",
                1,
                vec![(2, unformed(2)), (3, unformed(3))],
                ClusterFormationDecision::Form(all),
            ),
            (
                "all unformed, other node",
                2,
                vec![(1, unformed(1)), (3, unformed(3))],
                ClusterFormationDecision::Wait,
            ),
            (
                "no answer yet",
                1,
                vec![(2, unformed(2))],
                ClusterFormationDecision::Wait,
            ),
            (
                "peer unreachable",
                1,
                vec![(2, unformed(2)), (3, PeerBootstrapState::Unreachable)],
                ClusterFormationDecision::Wait,
            ),
            (
                "initial member of a formed cluster",
                2,
                vec![(1, formed(&[1, 2, 3]))],
                join.clone(),
            ),
            (
                "added to a formed cluster",
                1,
                vec![(2, added()), (3, PeerBootstrapState::Unreachable)],
                ClusterFormationDecision::Join(cluster(), vec![member(2), member(3)]),
            ),
            (
                "formed, without its initial members",
                1,
                vec![(2, formed_without_bootstrap())],
                ClusterFormationDecision::Wait,
            ),
            (
                "formed, another peer unformed",
                1,
                vec![(2, unformed(2)), (3, formed(&[1, 2, 3]))],
                join,
            ),
            (
                "formed without this member",
                1,
                vec![(2, unformed(2)), (3, formed(&[2, 3]))],
                ClusterFormationDecision::Wait,
            ),
            (
                "two peers with the same member ID",
                1,
                vec![(2, unformed(2)), (3, unformed(2))],
                ClusterFormationDecision::Wait,
            ),
            (
                "peer with the own member ID",
                1,
                vec![(2, unformed(1)), (3, unformed(3))],
                ClusterFormationDecision::Wait,
            ),
        ];
        for (name, node, reports, decision) in cases {
            assert_eq!(formation(node, &reports).decide(), decision, "{name}");
        }
    }

    #[test]
    fn removed_members_form_no_cluster() {
        let others = [(2, unformed(2)), (3, unformed(3))];
        let mut lowest = formation(1, &others);
        assert!(matches!(lowest.decide(), ClusterFormationDecision::Form(_)));
        lowest.forbid_forming();
        assert_eq!(lowest.decide(), ClusterFormationDecision::Wait);
        let reason = lowest.waiting_for();
        assert!(
            reason.contains("removed-") && reason.contains("waits to be added"),
            "{reason}"
        );
        let peer = formation(1, &[(2, unformed(2)), (3, PeerBootstrapState::WasRemoved)]);
        assert_eq!(peer.decide(), ClusterFormationDecision::Wait);
        let reason = peer.waiting_for();
        assert!(reason.contains("removed from a cluster: Node 3"), "{reason}");
        // A cluster may list it again.
        let mut added_again = formation(1, &[(2, added()), (3, PeerBootstrapState::WasRemoved)]);
        added_again.forbid_forming();
        assert!(matches!(added_again.decide(), ClusterFormationDecision::Join(..)));
    }

    #[test]
    fn empty_peers_form_no_cluster_after_a_call_unless_it_came_from_their_own() {
        for (earlier_report, forms) in [(unformed(2), false), (formed(&[2, 3]), true)] {
            let mut formation = formation(1, &[(2, earlier_report)]);
            formation.called(MonotonicTime(0), cluster());
            formation.begin_round(formation.due());
            for node in [2, 3] {
                formation.report(node, unformed(node));
            }
            assert_eq!(formation.decide() != ClusterFormationDecision::Wait, forms);
            formation.called(formation.due(), cluster());
            assert_eq!(formation.decide(), ClusterFormationDecision::Wait);
        }
    }

    #[test]
    fn reports_of_an_earlier_round_do_not_count() {
        let mut formation = formation(1, &[(2, unformed(2))]);
        formation.begin_round(formation.due());
        formation.report(3, unformed(3));
        assert_eq!(
            formation.decide(),
            ClusterFormationDecision::Wait,
            "Node 2 may have changed since"
        );
    }

    #[test]
    fn waiting_for_names_the_reason() {
        let cases = [
            (
                vec![(2, unformed(2)), (3, PeerBootstrapState::Unreachable)],
                "missing: Node 3 at node3:5002",
            ),
            (
                vec![(2, unformed(2)), (3, unformed(3))],
                "Node 1 forms the cluster",
            ),
            (
                vec![(2, formed(&[2, 3])), (3, formed(&[2, 3]))],
                "waits to be added as a new member",
            ),
            (vec![(2, unformed(2)), (3, unformed(2))], "is a copy"),
        ];
        for (reports, text) in cases {
            let reason = formation(1, &reports).waiting_for();
            assert!(reason.contains(text), "{reason}");
            // Log lines and findings put a subject before the reason.
            assert!(
                reason.starts_with("belongs ") || reason.starts_with("has "),
                "{reason}"
            );
        }
    }

    #[test]
    fn interval_between_rounds_doubles_up_to_the_maximum() {
        let mut formation = formation(1, &[]);
        let mut intervals = Vec::new();
        for _ in 0..6 {
            let before = formation.due();
            formation.begin_round(before);
            intervals.push((formation.due() - before).as_millis());
        }
        assert_eq!(intervals, [400, 800, 1600, 2000, 2000, 2000]);
    }
}
