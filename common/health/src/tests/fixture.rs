//! A healthy cluster of five nodes that node 1 leads, which each test changes. The tests of raftctl use it, too.

use raftlog_health::{DeploymentAdvice, NodeObservation, StatusFetchError, UnreachableReason};
use raftlog_proto::v1::{
    ArchiverCall, Configuration, ExecutionOutcomes, ExecutorFailure, ExecutorFailureKind, ExecutorStatus,
    Leader, Member, MemberProgress, NodeStatus, NotReadyKind, NotReadyReason, ReplicatorStatus, Role,
    UnreachableMember,
};

pub(crate) const ADVICE: DeploymentAdvice = DeploymentAdvice {
    when_unreachable: |_| "; `raftctl demo` starts a cluster",
    when_operator_managed: |_| None,
};

fn address(node: u32) -> String {
    format!("127.0.0.1:500{node}")
}

fn voter(node: u32) -> Member {
    Member {
        member_id: node.into(),
        node,
        peer_address: address(node),
        client_address: address(node),
        voter: true,
    }
}

pub(crate) fn healthy(node: u32) -> NodeObservation {
    let status = NodeStatus {
        node,
        cluster_id: 0xc1,
        member_id: node.into(),
        role: if node == 1 { Role::Leader } else { Role::Follower }.into(),
        term: 3,
        leader: Some(Leader {
            node: 1,
            ..Leader::default()
        }),
        commit_index: 10,
        last_index: 10,
        persisted_index: 10,
        replicator: Some(ReplicatorStatus {
            connected: true,
            executed_index: 9,
            client_address: format!("127.0.0.1:600{node}"),
            ..ReplicatorStatus::default()
        }),
        configuration: Some(Configuration {
            members: (1..=5).map(voter).collect(),
            ..Configuration::default()
        }),
        ready: true,
        reason: "follows node 1".to_owned(),
        first_index: 1,
        tls_peers: "off".to_owned(),
        tls_clients: "off".to_owned(),
        feature_level: 7,
        feature_level_min: 1,
        feature_level_max: 7,
        client_address: address(node),
        peer_address: address(node),
        version: "0.6.0".to_owned(),
        git_commit: "c0ffee".to_owned(),
        disk_bytes: 100 << 30,
        disk_free_bytes: 75 << 30,
        ..NodeStatus::default()
    };
    NodeObservation::responded(address(node), status)
}

pub(crate) fn changed(node: u32, change: impl FnOnce(&mut NodeStatus)) -> NodeObservation {
    let mut view = healthy(node);
    change(view.status.as_mut().unwrap());
    view
}

/// The healthy cluster, except for these.
pub(crate) fn with(changed: impl IntoIterator<Item = NodeObservation>) -> Vec<NodeObservation> {
    let mut nodes: Vec<NodeObservation> = (1..=5).map(healthy).collect();
    for view in changed {
        let position = nodes.iter().position(|node| node.endpoint == view.endpoint);
        nodes[position.unwrap()] = view;
    }
    nodes
}

pub(crate) fn failed(node: u32, kind: UnreachableReason, error: &str) -> NodeObservation {
    NodeObservation {
        endpoint: address(node),
        unreachable: Some(StatusFetchError::new(kind, error)),
        ..NodeObservation::default()
    }
}

pub(crate) fn unreachable(node: u32) -> NodeObservation {
    failed(
        node,
        UnreachableReason::ConnectionRefused,
        "cannot connect: Connection refused (os error 111)",
    )
}

/// A member that another member lists, and that is unreachable from here.
pub(crate) fn found(node: u32, kind: UnreachableReason, error: &str) -> NodeObservation {
    NodeObservation {
        unreachable_node: Some(node),
        unreachable_member: Some(voter(node)),
        is_discovered: true,
        ..failed(node, kind, error)
    }
}

pub(crate) fn set_reason(view: &mut NodeStatus, kind: NotReadyKind, message: &str) {
    view.ready = false;
    view.not_ready_reasons = vec![NotReadyReason {
        kind: kind.into(),
        message: message.to_owned(),
    }];
}

pub(crate) fn not_ready(node: u32, kind: NotReadyKind, message: &str) -> NodeObservation {
    changed(node, |view| set_reason(view, kind, message))
}

pub(crate) fn leaderless(node: u32) -> NodeObservation {
    leaderless_with(node, |_| {})
}

pub(crate) fn leaderless_with(node: u32, change: impl FnOnce(&mut NodeStatus)) -> NodeObservation {
    changed(node, |view| {
        view.leader = None;
        view.role = Role::PreCandidate.into();
        set_reason(view, NotReadyKind::NoLeader, "in any words");
        change(view);
    })
}

pub(crate) fn unformed(node: u32, reason: &str) -> NodeObservation {
    changed(node, |view| {
        view.cluster_id = 0;
        view.role = Role::Unformed.into();
        view.leader = None;
        set_reason(view, NotReadyKind::Unformed, reason);
    })
}

pub(crate) fn replicator(view: &mut NodeStatus) -> &mut ReplicatorStatus {
    view.replicator.as_mut().unwrap()
}

pub(crate) fn executor(node: u32, change: impl FnOnce(&mut ExecutorStatus)) -> NodeObservation {
    let mut executor = ExecutorStatus {
        kind: "http".to_owned(),
        connected: true,
        outcomes: Some(ExecutionOutcomes::default()),
        ..ExecutorStatus::default()
    };
    change(&mut executor);
    changed(node, |view| replicator(view).executor = Some(executor))
}

pub(crate) fn failure(index: u64) -> ExecutorFailure {
    ExecutorFailure {
        index,
        message: "status 503".to_owned(),
        attempts: 4,
        kind: ExecutorFailureKind::Failed.into(),
    }
}

/// The leader's record of a member that last responded this many milliseconds ago, and does not keep up.
pub(crate) fn contact(node: u32, milliseconds: u64) -> MemberProgress {
    MemberProgress {
        member_id: node.into(),
        node,
        last_contact_milliseconds: milliseconds,
        ..MemberProgress::default()
    }
}

pub(crate) fn out_of_reach(node: u32) -> UnreachableMember {
    UnreachableMember {
        node,
        member_id: node.into(),
        peer_address: format!("old{node}:5001"),
        message: "timed out".to_owned(),
    }
}

/// A call of this many seconds ago.
pub(crate) fn archiver_call(name: &str, feature_level_max: u32, seconds: u64) -> ArchiverCall {
    ArchiverCall {
        name: name.to_owned(),
        age_milliseconds: seconds * 1_000,
        feature_level_max,
    }
}
