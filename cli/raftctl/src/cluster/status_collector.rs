//! The status of all members, also of those that cannot be reached from here, as behind a load balancer or a port-forward.
//!
//! A member is not down because raftctl cannot reach it, and a leader is not alive because a follower names it. So a node that responds is
//! asked for the status of the others. If it is too busy, or a proxy drops the metadata of that request, a call confirms the leader.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use raftlog_client::{
    Client, Endpoint, Options,
    probe::{Cause, Confirmation, LeaderCall},
};
use raftlog_health::{
    ClusterHealth, LivenessEvidence, NodeObservation, StatusFetchError, UnreachableReason, member,
};
use raftlog_proto::v1::{Member, NodeStatus};
use tokio::task::JoinSet;

use crate::{
    cluster::cluster_status,
    settings::common::{CommandContext, EndpointOrigin},
    terminal::failure::CliError,
};

/// A message that a follower gets later than this after its first status was not on its way at that time.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(1);
/// The time between two looks at a follower's contact with its leader.
const CONTACT_INTERVAL: Duration = Duration::from_millis(600);
/// A leader that no follower has heard from within this time is not confirmed.
const CONTACT_WAIT_MAX: Duration = Duration::from_secs(10);
/// A follower of version 0.5.0 does not report its contact. With the default election timeout, it has noticed after this time that its
/// leader is gone.
const NOTICED_WITHIN: Duration = Duration::from_millis(3_100);

/// Collects the status of a cluster, once or repeatedly.
pub(crate) struct ClusterStatusCollector {
    client: Client,
    origin: EndpointOrigin,
    /// Time limit for each response.
    timeout: Duration,
    /// Each call, and whether it was denied. It is not repeated then, as each denial is a line in the audit log.
    calls: [(LeaderCall, AtomicBool); 2],
}

/// The statuses and errors that are known so far.
struct CollectedNodeStatuses {
    nodes: Vec<NodeObservation>,
    /// No member responds at the address that it advertises, so the errors at those addresses say nothing about members.
    is_outside: bool,
    /// Numbers of the nodes that another member has just failed to reach for raftctl.
    down: BTreeSet<u32>,
}

impl ClusterStatusCollector {
    pub(crate) fn new(common: &CommandContext, timeout: Duration) -> Result<Self, CliError> {
        Ok(Self {
            client: common.client(Options::default())?,
            origin: common.origin,
            timeout,
            calls: [LeaderCall::EmptyStream, LeaderCall::Query].map(|call| (call, AtomicBool::new(false))),
        })
    }

    /// A view of each endpoint, and of each other member.
    pub(crate) async fn endpoints(&self) -> Vec<NodeObservation> {
        let mut gathered = self.collect().await;
        if let Some((leader, follower)) = gathered.unconfirmed_leader() {
            match self.confirm_leader(&follower).await {
                Confirmation::Confirmed => gathered.hide_leader(leader, LivenessEvidence::Leads),
                Confirmation::Failed(why) => gathered.mark_down(leader, format!("through {follower}, {why}")),
                _ if self.origin != EndpointOrigin::Forwarded && gathered.may_lead(leader) => {
                    gathered = self.collect_after_contact().await;
                }
                _ => {}
            }
        }
        gathered.hide_others();
        gathered.apply_peer_reports();
        gathered.nodes
    }

    /// Like [`ClusterStatusCollector::endpoints`], for commands that count nodes: a node appears once.
    pub(crate) async fn nodes(&self) -> Vec<NodeObservation> {
        cluster_status::distinct(self.endpoints().await)
    }

    /// Asks the endpoints, then the members that they list, and then a member for those that are unreachable.
    async fn collect(&self) -> CollectedNodeStatuses {
        let nodes = cluster_status::fetch(&self.client, self.timeout, self.origin).await;
        let mut gathered = CollectedNodeStatuses {
            is_outside: self.origin != EndpointOrigin::Forwarded && !nodes.iter().any(is_at_own_address),
            nodes,
            down: BTreeSet::new(),
        };
        let Some((through, silent)) = gathered.unreachable_members() else {
            return gathered;
        };
        let mut requests = JoinSet::new();
        for member in silent.clone() {
            let client = self.client.clone();
            let through = through.clone();
            let timeout = self.timeout;
            requests.spawn(async move {
                let response = client.probe_member(&through, member.member_id, timeout).await;
                (member.node, response)
            });
        }
        for (node, response) in requests.join_all().await {
            match response {
                // Without the metadata, a node responds with its own status. Behind a load balancer, it may be any unreachable member.
                Ok(status) => {
                    let member = silent.iter().find(|member| member.member_id == status.member_id);
                    let mut nodes = gathered.nodes.iter_mut();
                    if let Some(node) =
                        member.and_then(|member| nodes.find(|node| lacks_status(node, member)))
                    {
                        *node = NodeObservation {
                            is_discovered: node.is_discovered,
                            relayed_by: Some(through.to_string()),
                            ..NodeObservation::responded(node.endpoint.clone(), status)
                        };
                    }
                }
                Err(error) if error.cause == Cause::MemberSilent => gathered.mark_down(node, error.message),
                Err(_) => {}
            }
        }
        gathered
    }

    /// Collects until a follower has heard from its leader again, or there is other evidence. That a follower still names a leader
    /// proves nothing, because its election timeout may be of any length.
    async fn collect_after_contact(&self) -> CollectedNodeStatuses {
        let start = Instant::now();
        loop {
            tokio::time::sleep(CONTACT_INTERVAL).await;
            let waited = start.elapsed();
            let mut gathered = self.collect().await;
            let leader = gathered.unconfirmed_leader().map(|(leader, _)| leader);
            let Some(leader) = leader.filter(|leader| gathered.may_lead(*leader)) else {
                return gathered;
            };
            if gathered.has_heard_again(leader, waited) {
                gathered.hide_leader(leader, LivenessEvidence::HeardByFollower);
                return gathered;
            }
            if waited >= CONTACT_WAIT_MAX {
                return gathered;
            }
        }
    }

    /// Makes a call at a follower that only a leader can complete.
    async fn confirm_leader(&self, follower: &Endpoint) -> Confirmation {
        for (call, is_denied) in &self.calls {
            if is_denied.load(Ordering::Relaxed) {
                continue;
            }
            match self.client.confirm_leader(follower, *call, self.timeout).await {
                Confirmation::Denied => is_denied.store(true, Ordering::Relaxed),
                Confirmation::Unknown => {}
                known => return known,
            }
        }
        Confirmation::Unknown
    }
}

impl CollectedNodeStatuses {
    /// The endpoint of a member that responds, and the members to ask it for.
    fn unreachable_members(&self) -> Option<(Endpoint, Vec<Member>)> {
        let health = ClusterHealth::new(&self.nodes);
        let mut current = health.members.iter().copied();
        let asked = health
            .leader_status()
            .or_else(|| current.find(|view| !member::is_removed(view)))?;
        // If members can be reached at their advertised addresses, an address that leads to another node is a mistake to report.
        let is_misplaced = |node: &NodeObservation| {
            !self.is_outside && node.unreachable_reason() == Some(UnreachableReason::OtherNode)
        };
        let is_silent = |member: &&Member| {
            let mut nodes = self.nodes.iter();
            nodes.any(|node| lacks_status(node, member) && !is_misplaced(node))
        };
        let silent = member::configuration(asked)
            .iter()
            .filter(is_silent)
            .cloned()
            .collect();
        Some((self.endpoint_of(asked)?, silent))
    }

    /// The number of a leader that only a follower reports, and an endpoint of that follower.
    fn unconfirmed_leader(&self) -> Option<(u32, Endpoint)> {
        let health = ClusterHealth::new(&self.nodes);
        let leader = health
            .unreachable_leader
            .filter(|node| !self.down.contains(node))?;
        let follower = health
            .members
            .iter()
            .find(|view| member::leader(view) == Some(leader))?;
        Some((leader, self.endpoint_of(follower)?))
    }

    /// Whether the only evidence against that leader is that it is unreachable from here, like all members that are no endpoints.
    fn may_lead(&self, leader: u32) -> bool {
        let found = || self.nodes.iter().filter(|node| node.is_discovered);
        found().all(|node| node.status.is_none() || node.relayed_by.is_some())
            && found().any(|node| node.unreachable_node == Some(leader) && !self.is_reported(node))
    }

    /// Whether a follower has heard from that leader since an earlier status, which it gave at least `waited` before these.
    fn has_heard_again(&self, leader: u32, waited: Duration) -> bool {
        let health = ClusterHealth::new(&self.nodes);
        let followers = health
            .members
            .iter()
            .filter(|view| member::leader(view) == Some(leader));
        let silence = followers
            .filter_map(|view| view.leader_contact_milliseconds)
            .min();
        match silence {
            Some(silence) => Duration::from_millis(silence).saturating_add(IN_FLIGHT_MAX) < waited,
            None => waited >= NOTICED_WITHIN,
        }
    }

    /// Whether a member says that it cannot reach this one.
    fn is_reported(&self, node: &NodeObservation) -> bool {
        node.unreachable_member.as_ref().is_some_and(|member| {
            let mut views = self.nodes.iter().filter_map(|node| node.status.as_ref());
            self.down.contains(&member.node)
                || views.any(|view| member::fails_to_reach(view, member.member_id))
        })
    }

    fn endpoint_of(&self, view: &NodeStatus) -> Option<Endpoint> {
        let node = self
            .nodes
            .iter()
            .find(|node| node.status.as_ref() == Some(view))?;
        Endpoint::parse(node.relayed_by.as_ref().unwrap_or(&node.endpoint)).ok()
    }

    fn unreachable_views(&mut self, number: u32) -> impl Iterator<Item = &mut NodeObservation> {
        let nodes = self.nodes.iter_mut();
        nodes.filter(move |node| node.unreachable_node == Some(number))
    }

    fn mark_down(&mut self, number: u32, why: String) {
        self.down.insert(number);
        if self.is_outside {
            let error = StatusFetchError::new(UnreachableReason::Failed, why);
            for node in self.unreachable_views(number) {
                node.unreachable = Some(error.clone());
            }
        }
    }

    /// Replaces the errors at addresses that cannot be reached from here with those of members that fail to reach the same nodes.
    fn apply_peer_reports(&mut self) {
        let views = self.nodes.iter().filter_map(|node| node.status.as_ref());
        let reports = views.flat_map(|view| {
            view.unreachable.iter().map(|it| {
                let why = format!("node {} fails at {}: {}", view.node, it.peer_address, it.message);
                (it.node, why)
            })
        });
        let reports: Vec<_> = reports.filter(|(node, _)| !self.down.contains(node)).collect();
        for (node, why) in reports {
            self.mark_down(node, why);
        }
    }

    fn hide_leader(&mut self, leader: u32, hidden: LivenessEvidence) {
        for node in self.unreachable_views(leader) {
            node.liveness_evidence = Some(hidden);
        }
    }

    /// Distinguishes the remaining members that are only unreachable from here from those that are down.
    fn hide_others(&mut self) {
        let health = ClusterHealth::new(&self.nodes);
        let is_outside = self.is_outside || self.nodes.iter().any(|node| node.liveness_evidence.is_some());
        let judge = |node: &NodeObservation| {
            if node.unreachable_member.is_none() || node.liveness_evidence.is_some() {
                node.liveness_evidence
            } else if health.leader_status().is_some() {
                let is_misplaced =
                    !is_outside && node.unreachable_reason() == Some(UnreachableReason::OtherNode);
                (health.responds_to_leader(node) && !is_misplaced).then_some(LivenessEvidence::AnswersLeader)
            } else {
                (is_outside && !self.is_reported(node)).then_some(LivenessEvidence::Unknown)
            }
        };
        let judged: Vec<_> = self.nodes.iter().map(judge).collect();
        for (node, hidden) in self.nodes.iter_mut().zip(judged) {
            node.liveness_evidence = hidden;
        }
    }
}

/// Whether the view stands for that member, and has no status.
fn lacks_status(node: &NodeObservation, member: &Member) -> bool {
    match &node.unreachable_member {
        Some(listed) => listed.member_id == member.member_id,
        None => node.unreachable_node == Some(member.node) && node.endpoint == member.client_address,
    }
}

/// Whether a node responds at the address that it advertises. That of a load balancer, which other members advertise too, does not count.
fn is_at_own_address(node: &NodeObservation) -> bool {
    node.status.as_ref().is_some_and(|view| {
        let shares_it =
            |member: &Member| member.client_address == view.client_address && member.node != view.node;
        node.endpoint == view.client_address && !member::configuration(view).iter().any(shares_it)
    })
}
