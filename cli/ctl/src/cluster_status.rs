//! The status of all members of a cluster: of the given endpoints, and of the members that they list.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use raftlog_client::{
    Client, Endpoint,
    probe::{Cause, ProbeError},
};
use raftlog_proto::v1::{
    ExecutionBacklog, ExecutionOutcome, Member, NodeStatus, NotReadyKind, NotReadyReason, Role,
};
use serde::Serialize;

use crate::common::Origin;
use crate::executor_status::ExecutorView;
use crate::feature_status::Features;
use crate::{released, text};

/// The feature level with subjects and `Append`. Nodes that support it also serve the logs of their replicators.
pub(crate) const EVENT_STORE_LEVEL: u32 = 3;

/// Why an address gives no status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// Nothing listens there.
    Refused,
    /// The connection or the answer takes too long.
    TimedOut,
    /// Another member answers there.
    OtherNode,
    /// No port-forward leads to it.
    Pod,
    /// The server and raftctl disagree about TLS or credentials.
    Untrusted,
    Failed,
}

/// The error of an endpoint. JSON has only the message.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
#[serde(transparent)]
pub(crate) struct NoStatus {
    #[serde(skip)]
    pub(crate) kind: Silence,
    message: String,
}

impl NoStatus {
    pub(crate) fn new(kind: Silence, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
        }
    }
}

impl From<ProbeError> for NoStatus {
    fn from(error: ProbeError) -> Self {
        let kind = match error.cause {
            Cause::Refused => Silence::Refused,
            Cause::TimedOut => Silence::TimedOut,
            Cause::Untrusted => Silence::Untrusted,
            _ => Silence::Failed,
        };
        Self::new(kind, error.message)
    }
}

/// What is known of a member that gives no status here, and that nothing shows to be down.
#[derive(Clone, Copy, Debug, Serialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Hidden {
    /// It has completed a call as leader, through a follower.
    Leads,
    /// A follower still hears from it as leader, after it should have noticed its end.
    HeardByFollower,
    AnswersLeader,
    Unknown,
}

impl Hidden {
    pub(crate) const ALL: [Self; 4] = [
        Self::Leads,
        Self::HeardByFollower,
        Self::AnswersLeader,
        Self::Unknown,
    ];

    pub(crate) fn leads(self) -> bool {
        matches!(self, Self::Leads | Self::HeardByFollower)
    }

    /// What was checked, as a clause that fits any number of members.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Leads => "only its leadership was confirmed, through a follower",
            Self::HeardByFollower => {
                "only a follower's contact with it was checked; confirming the leader needs the permission submit or read"
            }
            Self::AnswersLeader => "only contact with the leader was checked",
            Self::Unknown => "nothing else was checked",
        }
    }
}

/// The response of an endpoint.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct NodeView {
    pub(crate) endpoint: String,
    /// The error, if there is no status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unreachable: Option<NoStatus>,
    /// The node number of a member that another member lists, if it cannot be reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unreachable_node: Option<u32>,
    /// That member.
    #[serde(skip)]
    pub(crate) unreachable_member: Option<Member>,
    /// Another member lists it, and it is not among the endpoints.
    #[serde(skip)]
    pub(crate) is_found: bool,
    /// The endpoint that has passed on the status, if `endpoint` cannot be reached from here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) through: Option<String>,
    /// Present if the member is out of sight, and not down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hidden: Option<Hidden>,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    pub(crate) status: Option<View>,
}

impl NodeView {
    /// Replaces the error with the status that another endpoint has passed on.
    pub(crate) fn receive(&mut self, status: NodeStatus, through: &Endpoint) {
        (self.unreachable, self.unreachable_node, self.unreachable_member) = (None, None, None);
        (self.status, self.through) = (Some(view(status)), Some(through.to_string()));
    }

    /// Why there is no status, in one line.
    pub(crate) fn error(&self) -> &str {
        self.unreachable
            .as_ref()
            .map_or("no answer", |error| &error.message)
    }
}

/// The status that a node reports, with the field names of the gRPC API.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a separate field in JSON")]
pub(crate) struct View {
    pub(crate) node: u32,
    pub(crate) cluster_id: String,
    pub(crate) member_id: String,
    pub(crate) role: &'static str,
    pub(crate) term: u64,
    /// Node number; `None` if the node knows no leader.
    pub(crate) leader: Option<u32>,
    pub(crate) commit_index: u64,
    pub(crate) last_index: u64,
    pub(crate) persisted_index: u64,
    /// The last operation that its replicator has executed; `None` while the replicator is not connected.
    pub(crate) executed_index: Option<u64>,
    /// `None` while the replicator is not connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) executor: Option<ExecutorView>,
    /// `None` while no operation waits for its replicator, and for old versions.
    #[serde(skip)]
    pub(crate) backlog: Option<ExecutionBacklog>,
    /// Voters in its configuration.
    pub(crate) voters: usize,
    /// All members in its configuration.
    #[serde(skip)]
    pub(crate) members: Vec<Member>,
    pub(crate) ready: bool,
    pub(crate) reason: String,
    #[serde(skip)]
    pub(crate) not_ready_reasons: Vec<NotReadyReason>,
    /// Members that the node fails to reach.
    pub(crate) unreachable_members: Vec<UnreachableMember>,
    pub(crate) disk_full: bool,
    /// It leads, and refuses submissions because disks or logs are full.
    pub(crate) lacks_room: bool,
    /// The batches that it has committed as leader, and the sum of their times from append to commit.
    pub(crate) committed_batches: u64,
    pub(crate) commit_microseconds: u64,
    /// First operation index in the log; a snapshot covers the operations before it.
    pub(crate) first_index: u64,
    /// Last operation index in the newest snapshot; 0 without a snapshot.
    pub(crate) snapshot_index: u64,
    /// Size of the snapshots on disk.
    pub(crate) snapshot_bytes: u64,
    pub(crate) log_full: bool,
    /// Why the node gets no new snapshots; `None` while they succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot_failure: Option<SnapshotFailureView>,
    pub(crate) disk_stalled: bool,
    /// The use of TLS, for connections of members and of clients: off, allow, prefer or require.
    pub(crate) tls_peers: String,
    pub(crate) tls_clients: String,
    /// When the first certificate expires, in seconds since 1970; 0 without certificates.
    pub(crate) certificate_expires: i64,
    /// Whether access rules are in force. Without them, every client may do everything.
    pub(crate) access_rules: bool,
    /// Why changed certificates or rules are not in force.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) security_problem: String,
    /// Of the cluster; 0 while the node belongs to none.
    pub(crate) feature_level: u32,
    /// The range that the node supports.
    pub(crate) feature_level_min: u32,
    pub(crate) feature_level_max: u32,
    #[serde(flatten)]
    pub(crate) features: Features,
    pub(crate) client_address: String,
    pub(crate) peer_address: String,
    /// HOST:PORT of its replicator for clients; empty if the node does not know it.
    pub(crate) replicator_address: String,
    pub(crate) version: String,
    /// Empty for nodes of version 0.1.0.
    pub(crate) git_commit: String,
    /// Size and free bytes of the volume with the node's data; 0 if they are unknown.
    pub(crate) disk_bytes: u64,
    pub(crate) disk_free_bytes: u64,
    /// On a leader, the milliseconds since each other member has answered, by member ID.
    #[serde(skip)]
    pub(crate) last_contacts: BTreeMap<u64, u64>,
}

impl View {
    pub(crate) fn has_reason(&self, kind: NotReadyKind) -> bool {
        self.not_ready_reasons.iter().any(|reason| reason.kind() == kind)
    }

    /// Whether its replicator leaves execution to that of the leader.
    pub(crate) fn leaves_execution(&self) -> bool {
        self.role != "leader" && self.executor.as_ref().is_some_and(|executor| executor.on_leader)
    }

    /// What its replicator has done with an operation; `None` until the executed index has reached it.
    pub(crate) fn outcome(&self, index: u64) -> Option<ExecutionOutcome> {
        self.executed_index.filter(|executed| *executed >= index)?;
        let executor = self.executor.as_ref();
        Some(match executor.and_then(|executor| executor.outcomes.as_ref()) {
            Some(outcomes) => outcomes.of(index),
            None if self.may_skip() || executor.is_some_and(|executor| executor.on_leader) => {
                ExecutionOutcome::Unspecified
            }
            None => ExecutionOutcome::Executed,
        })
    }

    /// Whether its replicator may have skipped or parked operations. Old versions do not tell, but only two executors can.
    pub(crate) fn may_skip(&self) -> bool {
        self.executor
            .as_ref()
            .is_some_and(|executor| match &executor.outcomes {
                Some(outcomes) => outcomes.may_skip || outcomes.may_park,
                None => ["http", "exec"].contains(&executor.kind.as_str()),
            })
    }
}

/// Failed attempts at a snapshot since the last success.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct SnapshotFailureView {
    pub(crate) message: String,
    pub(crate) attempts: u64,
}

/// A member that a node fails to reach.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct UnreachableMember {
    pub(crate) node: u32,
    pub(crate) member_id: String,
    pub(crate) peer_address: String,
    pub(crate) message: String,
}

type Answer = (Endpoint, Result<NodeStatus, NoStatus>);

/// Requests the status of all endpoints, and then of the members that they list. Unless the user chose the endpoints, those without a
/// node are left out as soon as a cluster is found.
pub(crate) async fn fetch(client: &Client, timeout: Duration, origin: Origin) -> Vec<NodeView> {
    let mut answers = request(client, client.endpoints(), timeout).await;
    let others = other_members(&answers);
    if origin != Origin::Chosen && has_cluster(&answers) {
        let is_member = |endpoint: &Endpoint| {
            others
                .iter()
                .any(|member| member.client_address == endpoint.as_str())
        };
        answers.retain(|(endpoint, status)| status.is_ok() || is_member(endpoint));
    }
    // An endpoint that leads to a member with another number, as a port-forward may, says nothing about the member that advertises it.
    let is_asked = |address: &Endpoint, member: &Member| {
        let is_another = |status: &NodeStatus| status.cluster_id != 0 && status.node != member.node;
        let mut answers = answers.iter();
        answers.any(|(endpoint, status)| endpoint == address && !status.as_ref().is_ok_and(is_another))
    };
    let mut members: Vec<(Endpoint, Member)> = Vec::new();
    for member in &others {
        if let Ok(address) = Endpoint::parse(&member.client_address)
            && !is_asked(&address, member)
        {
            members.push((address, member.clone()));
        }
    }
    let endpoints = members.iter().map(|(address, _)| address.clone());
    let found = if origin == Origin::Forwarded {
        let silent = |endpoint| {
            (
                endpoint,
                Err(NoStatus::new(Silence::Pod, "its pod does not answer")),
            )
        };
        endpoints.map(silent).collect()
    } else {
        request(client, endpoints.collect(), timeout).await
    };
    let given = answers.into_iter().map(|answer| given_view(answer, &others));
    let found = found.into_iter().zip(members);
    let views = given.chain(found.map(|(answer, (_, member))| found_view(answer, &member)));
    match origin {
        Origin::Chosen => views.collect(),
        Origin::Default | Origin::Forwarded => distinct(views.collect()),
    }
}

/// Like [`fetch`], for commands that count nodes: a node appears once, even if the user gives several of its addresses.
pub(crate) async fn fetch_distinct(client: &Client, timeout: Duration, origin: Origin) -> Vec<NodeView> {
    distinct(fetch(client, timeout, origin).await)
}

pub(crate) fn distinct(mut nodes: Vec<NodeView>) -> Vec<NodeView> {
    let mut seen = BTreeSet::new();
    nodes.retain(|node| {
        let view = node.status.as_ref();
        view.is_none_or(|view| seen.insert((view.member_id.clone(), view.client_address.clone())))
    });
    nodes
}

/// Requests the status of all endpoints.
pub(crate) async fn fetch_given(client: &Client, timeout: Duration) -> Vec<NodeView> {
    let answers = request(client, client.endpoints(), timeout).await;
    answers.into_iter().map(node_view).collect()
}

/// Sends all requests at the same time.
async fn request(client: &Client, endpoints: Vec<Endpoint>, timeout: Duration) -> Vec<Answer> {
    let requests: Vec<_> = endpoints
        .into_iter()
        .map(|endpoint| {
            let client = client.clone();
            tokio::spawn(async move {
                let status = client.probe(&endpoint, timeout).await;
                (endpoint, status.map_err(NoStatus::from))
            })
        })
        .collect();
    let mut answers = Vec::new();
    for task in requests {
        match task.await {
            Ok(answer) => answers.push(answer),
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }
    answers
}

fn has_cluster(answers: &[Answer]) -> bool {
    let mut statuses = answers.iter().filter_map(|(_, status)| status.as_ref().ok());
    statuses.any(|status| status.cluster_id != 0)
}

/// The members that the latest configuration of each cluster lists, without those that have answered.
fn other_members(answers: &[Answer]) -> Vec<Member> {
    let statuses = || answers.iter().filter_map(|(_, status)| status.as_ref().ok());
    let mut latest = BTreeMap::new();
    for status in statuses() {
        if let Some(configuration) = &status.configuration {
            let known = latest.entry(status.cluster_id).or_insert(configuration);
            if configuration.version > known.version {
                *known = configuration;
            }
        }
    }
    let members = latest
        .into_values()
        .flat_map(|configuration| configuration.members.iter());
    let has_answered = |member: &&Member| statuses().any(|status| status.member_id == member.member_id);
    members.filter(|member| !has_answered(member)).cloned().collect()
}

/// The view of an endpoint. If it does not answer, the other members may know its node number.
fn given_view(answer: Answer, silent: &[Member]) -> NodeView {
    let (endpoint, status) = &answer;
    let member = silent
        .iter()
        .find(|member| status.is_err() && member.client_address == endpoint.as_str());
    NodeView {
        unreachable_node: member.map(|member| member.node),
        ..node_view(answer)
    }
}

/// The view of a member that another member lists. Seen from here, its address may lead to another process, or nowhere.
fn found_view((endpoint, status): Answer, member: &Member) -> NodeView {
    let status = status.and_then(|status| {
        if status.member_id == member.member_id {
            Ok(status)
        } else {
            Err(NoStatus::new(
                Silence::OtherNode,
                "another node answers at this address",
            ))
        }
    });
    let view = NodeView {
        is_found: true,
        ..node_view((endpoint, status))
    };
    if view.status.is_some() {
        return view;
    }
    NodeView {
        unreachable_node: Some(member.node),
        unreachable_member: Some(member.clone()),
        ..view
    }
}

fn node_view((endpoint, status): Answer) -> NodeView {
    let (unreachable, status) = match status {
        Ok(status) => (None, Some(view(status))),
        Err(error) => (Some(error), None),
    };
    NodeView {
        endpoint: endpoint.to_string(),
        unreachable,
        unreachable_node: None,
        unreachable_member: None,
        is_found: false,
        through: None,
        hidden: None,
        status,
    }
}

fn view(mut status: NodeStatus) -> View {
    released::add_typed_reasons(&mut status);
    let role = role_name(status.role());
    let features = Features::of(&status);
    let members = status.configuration.unwrap_or_default().members;
    let replicator_address = status
        .replicator
        .as_ref()
        .map(|replicator| replicator.client_address.clone());
    let replicator = status.replicator.filter(|replicator| replicator.connected);
    let progress = status.progress.iter();
    let last_contacts = progress.map(|member| (member.member_id, member.last_contact_milliseconds));
    let executed_index = replicator.as_ref().map(|replicator| replicator.executed_index);
    let backlog = replicator.as_ref().and_then(|replicator| replicator.backlog);
    let executor = replicator.and_then(|replicator| replicator.executor);
    let snapshot_failure = status.snapshot_failure.map(|failure| SnapshotFailureView {
        message: failure.message,
        attempts: failure.attempts,
    });
    let unreachable = status.unreachable.into_iter().map(|member| UnreachableMember {
        node: member.node,
        member_id: text::id(member.member_id),
        peer_address: member.peer_address,
        message: member.message,
    });
    View {
        node: status.node,
        cluster_id: text::id(status.cluster_id),
        member_id: text::id(status.member_id),
        role,
        term: status.term,
        leader: status.leader.map(|leader| leader.node),
        commit_index: status.commit_index,
        last_index: status.last_index,
        persisted_index: status.persisted_index,
        executed_index,
        executor: executor.map(ExecutorView::from),
        backlog,
        voters: members.iter().filter(|member| member.voter).count(),
        members,
        ready: status.ready,
        reason: status.reason,
        not_ready_reasons: status.not_ready_reasons,
        unreachable_members: unreachable.collect(),
        disk_full: status.disk_full,
        lacks_room: status.lacks_room,
        committed_batches: status.committed_batches,
        commit_microseconds: status.commit_microseconds,
        first_index: status.first_index,
        snapshot_index: status.snapshot_index,
        snapshot_bytes: status.snapshot_bytes,
        log_full: status.log_full,
        snapshot_failure,
        disk_stalled: status.disk_stalled,
        tls_peers: status.tls_peers,
        tls_clients: status.tls_clients,
        certificate_expires: status.certificate_expires,
        access_rules: status.access_rules,
        security_problem: status.security_problem,
        feature_level: status.feature_level,
        feature_level_min: status.feature_level_min,
        feature_level_max: status.feature_level_max,
        features,
        client_address: status.client_address,
        peer_address: status.peer_address,
        replicator_address: replicator_address.unwrap_or_default(),
        version: status.version,
        git_commit: status.git_commit,
        disk_bytes: status.disk_bytes,
        disk_free_bytes: status.disk_free_bytes,
        last_contacts: last_contacts.collect(),
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Unspecified => "unknown",
        Role::Unformed => "unformed",
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
        Role::Learner => "learner",
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use raftlog_proto::v1::Configuration;

    use super::*;

    /// The status of a node in a healthy cluster of five nodes that node 1 leads.
    pub(crate) fn healthy(node: u32) -> NodeView {
        let status = View {
            node,
            cluster_id: "00000000000000c1".to_owned(),
            member_id: format!("{node:016x}"),
            role: if node == 1 { "leader" } else { "follower" },
            term: 3,
            leader: Some(1),
            commit_index: 10,
            last_index: 10,
            persisted_index: 10,
            executed_index: Some(9),
            executor: None,
            backlog: None,
            voters: 5,
            members: Vec::new(),
            ready: true,
            reason: "follows node 1".to_owned(),
            not_ready_reasons: Vec::new(),
            unreachable_members: Vec::new(),
            disk_full: false,
            lacks_room: false,
            committed_batches: 0,
            commit_microseconds: 0,
            first_index: 1,
            snapshot_index: 0,
            snapshot_bytes: 0,
            log_full: false,
            snapshot_failure: None,
            disk_stalled: false,
            tls_peers: "off".to_owned(),
            tls_clients: "off".to_owned(),
            certificate_expires: 0,
            access_rules: false,
            security_problem: String::new(),
            feature_level: 1,
            feature_level_min: 1,
            feature_level_max: 2,
            features: Features::default(),
            client_address: format!("127.0.0.1:500{node}"),
            peer_address: format!("127.0.0.1:500{node}"),
            replicator_address: format!("127.0.0.1:600{node}"),
            version: "0.1.0".to_owned(),
            git_commit: String::new(),
            disk_bytes: 100 << 30,
            disk_free_bytes: 75 << 30,
            last_contacts: BTreeMap::new(),
        };
        NodeView {
            endpoint: format!("127.0.0.1:500{node}"),
            unreachable: None,
            unreachable_node: None,
            unreachable_member: None,
            is_found: false,
            through: None,
            hidden: None,
            status: Some(status),
        }
    }

    pub(crate) fn unreachable(node: u32) -> NodeView {
        NodeView {
            endpoint: format!("127.0.0.1:500{node}"),
            unreachable: Some(NoStatus::new(
                Silence::Refused,
                "cannot connect: Connection refused (os error 111)",
            )),
            unreachable_node: None,
            unreachable_member: None,
            is_found: false,
            through: None,
            hidden: None,
            status: None,
        }
    }

    #[test]
    fn members_without_an_answer_are_found_in_the_latest_configuration() {
        let member = |id: u64| Member {
            member_id: id,
            client_address: format!("n{id}:5001"),
            ..Member::default()
        };
        let status = |id, cluster_id, version, members: &[u64]| {
            let configuration = Configuration {
                version,
                members: members.iter().copied().map(member).collect(),
                old_voters: vec![],
            };
            let status = NodeStatus {
                member_id: id,
                cluster_id,
                configuration: Some(configuration),
                ..NodeStatus::default()
            };
            (Endpoint::parse("a:1").unwrap(), Ok(status))
        };
        let refused = || {
            (
                Endpoint::parse("b:1").unwrap(),
                Err(NoStatus::new(Silence::Failed, "no")),
            )
        };
        for (answers, expected) in [
            (vec![], vec![]),
            (vec![refused()], vec![]),
            (vec![status(1, 7, 4, &[1, 2, 3]), refused()], vec![2, 3]),
            (
                vec![status(1, 7, 4, &[1, 2, 3]), status(2, 7, 9, &[1, 2, 4])],
                vec![4],
            ),
            (
                vec![status(1, 7, 4, &[1, 2]), status(5, 8, 1, &[5, 6])],
                vec![2, 6],
            ),
        ] {
            let found: Vec<u64> = other_members(&answers)
                .iter()
                .map(|member| member.member_id)
                .collect();
            assert_eq!(found, expected);
        }
        let (endpoint, answer) = status(1, 7, 4, &[1, 2]);
        let view = found_view((endpoint, answer), &member(2));
        assert_eq!(
            (view.status, view.unreachable_member),
            (None, Some(member(2))),
            "another node"
        );
    }

    #[test]
    fn response_of_an_endpoint_is_converted() {
        let endpoint = Endpoint::parse("127.0.0.1:5001").unwrap();
        let status = NodeStatus {
            node: 1,
            cluster_id: 0xc1,
            role: Role::Leader.into(),
            ..NodeStatus::default()
        };
        let view = node_view((endpoint, Ok(status))).status.unwrap();
        assert_eq!(
            (view.role, view.cluster_id.as_str(), view.executed_index),
            ("leader", "00000000000000c1", None)
        );
    }

    #[test]
    fn json_has_no_nested_status() {
        let json = serde_json::to_value(healthy(1)).unwrap();
        assert_eq!(json["node"], 1);
        assert_eq!(json["leader"], 1);
        assert!(json.get("unreachable").is_none());
        let json = serde_json::to_value(unreachable(1)).unwrap();
        assert!(json.get("node").is_none());
        assert!(json["unreachable"].is_string());
    }
}
