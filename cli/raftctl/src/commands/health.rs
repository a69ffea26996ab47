//! `health`: a pure evaluation of the status of all nodes.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    time::{Duration, Instant},
};

use clap::Args;
use raftlog_client::Options;
use serde::Serialize;

use crate::{
    cluster_status::{self, NodeView, View},
    common::{Common, Origin},
    failure::Failure,
    flags::duration,
    output::Output,
};

/// Time limit for the answer of each node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Default time limit for `--wait`.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// A member that has answered the leader within this time responds, even if it cannot be reached from here.
const CONTACT_MAX: Duration = Duration::from_secs(5);

/// Interval between the checks of `--wait`.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, Args)]
pub(crate) struct HealthArgs {
    /// Wait until the cluster is healthy
    #[arg(long)]
    wait: bool,
    /// Accept a degraded cluster that has a leader and a majority of ready voters
    #[arg(long)]
    available: bool,
    /// Time limit for --wait [default: 1m]; without --wait, for the answer of each node [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
}

impl HealthArgs {
    /// The time limit of `--wait`; `None` without that flag.
    pub(crate) fn wait_limit(&self) -> Option<Duration> {
        self.wait.then(|| self.timeout.unwrap_or(WAIT_TIMEOUT))
    }
}

#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
struct Health {
    /// All members that could be asked are ready and follow the same leader.
    healthy: bool,
    /// There is a leader, and a majority of the voters is ready.
    available: bool,
    leader: Option<u32>,
    term: u64,
    ready: usize,
    asked: usize,
    /// One line each.
    problems: Vec<String>,
    /// Remarks on other members, which do not make the result unhealthy; one line each.
    remarks: Vec<String>,
    /// Members that ready nodes fail to reach, one line each. Nodes that are not ready list them in their reason. A member may be
    /// none of the endpoints, so this does not affect the health.
    unreachable_members: Vec<String>,
}

/// Prints the health of the cluster, and fails unless it is sufficient.
pub(crate) async fn run(common: &Common, arguments: &HealthArgs) -> Result<(), Failure> {
    let client = common.client(Options::default())?;
    let wait = arguments.wait_limit().unwrap_or_default();
    let answer_timeout = if arguments.wait {
        ANSWER_TIMEOUT
    } else {
        arguments.timeout.unwrap_or(ANSWER_TIMEOUT)
    };
    let deadline = Instant::now() + wait;
    let health = loop {
        let nodes = cluster_status::fetch(&client, answer_timeout, common.origin).await;
        let health = if common.origin == Origin::Chosen && is_local_check(&nodes) {
            evaluate_locally(&nodes)
        } else {
            evaluate(&nodes)
        };
        if is_sufficient(&health, arguments) || Instant::now() + CHECK_INTERVAL > deadline {
            break health;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    };
    let state = state(&health);
    Output::stdout().result(common.output, &health, || render(&health), || state.to_owned())?;
    if is_sufficient(&health, arguments) {
        return Ok(());
    }
    let first = health
        .problems
        .first()
        .map_or("there are no endpoints", String::as_str);
    let others = match health.problems.len() {
        0 | 1 => String::new(),
        problems => format!(" (and {} more)", problems - 1),
    };
    Err(Failure::failed(format!(
        "the cluster is {state}: {first}{others}; see raftctl status"
    )))
}

fn is_sufficient(health: &Health, arguments: &HealthArgs) -> bool {
    health.healthy || (arguments.available && health.available)
}

fn state(health: &Health) -> &'static str {
    match (health.healthy, health.available) {
        (true, _) => "healthy",
        (false, true) => "degraded",
        (false, false) => "unavailable",
    }
}

fn render(health: &Health) -> String {
    let leader = health.leader.map_or_else(
        || "no leader".to_owned(),
        |node| format!("node {node} leads term {}", health.term),
    );
    let mut lines = vec![format!(
        "{}: {leader}, {} of {} nodes ready",
        state(health),
        health.ready,
        health.asked
    )];
    let details = health
        .problems
        .iter()
        .chain(&health.remarks)
        .chain(&health.unreachable_members);
    lines.extend(details.map(|detail| format!("  {detail}")));
    lines.join("\n")
}

/// Whether the endpoints are addresses of this host for nodes that have other addresses, as in the health check of a container.
fn is_local_check(nodes: &[NodeView]) -> bool {
    let mut given = nodes.iter().filter(|node| !node.is_found);
    given.all(|node| {
        let has_other_address = |view: &View| !is_loopback(&view.client_address);
        is_loopback(&node.endpoint) && node.status.as_ref().is_none_or(has_other_address)
    })
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || bare.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Judges only the nodes at the endpoints: a healthy node must not be restarted because another member is down.
fn evaluate_locally(nodes: &[NodeView]) -> Health {
    let given: Vec<NodeView> = nodes.iter().filter(|node| !node.is_found).cloned().collect();
    let (own, all) = (evaluate(&given), evaluate(nodes));
    let others = all
        .problems
        .into_iter()
        .filter(|problem| !own.problems.contains(problem));
    Health {
        healthy: own.healthy,
        remarks: others.chain(all.remarks).collect(),
        problems: own.problems,
        ..all
    }
}

/// Evaluates the responses of all members.
fn evaluate(nodes: &[NodeView]) -> Health {
    let views: Vec<&View> = nodes.iter().filter_map(|node| node.status.as_ref()).collect();
    // A deposed leader that does not know about its successor yet has an older term.
    let leader = views
        .iter()
        .filter(|view| view.role == "leader")
        .max_by_key(|view| view.term);
    // If the leader is not among the endpoints, a follower reports it.
    let follower = views
        .iter()
        .filter(|view| view.leader.is_some())
        .max_by_key(|view| view.term);
    let (leader_node, term, voters, cluster) = match leader.or(follower) {
        Some(view) => (view.leader, view.term, view.voters, view.cluster_id.as_str()),
        None => (None, 0, 0, ""),
    };
    let ready = views.iter().filter(|view| view.ready).count();
    let mut problems = problems(nodes, &views, leader_node, term);
    let (mut remarks, mut responding_voters) = (Vec::new(), 0);
    for node in nodes {
        let Some(member) = &node.unreachable_member else {
            continue;
        };
        let name = format!("node {} at {}", member.node, node.endpoint);
        match leader.map(|leader| leader.last_contacts.get(&member.member_id)) {
            Some(Some(&milliseconds)) if Duration::from_millis(milliseconds) <= CONTACT_MAX => {
                responding_voters += usize::from(member.voter);
            }
            Some(Some(milliseconds)) => {
                problems.push(format!(
                    "{name}: has not answered the leader for {} s",
                    milliseconds / 1000
                ));
            }
            // The leader knows a later configuration.
            Some(None) => {}
            None => {
                let error = node.error();
                remarks.push(format!("{name}: cannot be reached from here: {error}"));
            }
        }
    }
    // Learners and nodes of other clusters may be ready too, but do not vote in this cluster.
    let ready_voters = views
        .iter()
        .filter(|view| view.ready && view.role != "learner" && view.cluster_id == cluster);
    let available = leader_node.is_some() && ready_voters.count() + responding_voters > voters / 2;
    Health {
        healthy: problems.is_empty(),
        available,
        leader: leader_node,
        term,
        ready,
        asked: nodes.len(),
        problems,
        remarks,
        unreachable_members: unreachable_members(&views),
    }
}

fn unreachable_members(views: &[&View]) -> Vec<String> {
    let ready = views.iter().filter(|view| view.ready);
    let lines = ready.flat_map(|view| {
        let members = view.unreachable_members.iter();
        members.map(|member| {
            format!(
                "node {} cannot reach node {} at {}: {}",
                view.node, member.node, member.peer_address, member.message
            )
        })
    });
    lines.collect()
}

fn problems(nodes: &[NodeView], views: &[&View], leader: Option<u32>, term: u64) -> Vec<String> {
    let mut problems = Vec::new();
    if leader.is_none() {
        problems.push("no node knows a leader".to_owned());
    }
    let clusters: BTreeSet<&str> = views
        .iter()
        .map(|view| view.cluster_id.as_str())
        .filter(|id| !id.is_empty())
        .collect();
    if clusters.len() > 1 {
        let clusters: Vec<&str> = clusters.into_iter().collect();
        problems.push(format!(
            "the endpoints belong to different clusters: {}",
            clusters.join(", ")
        ));
    }
    for node in nodes {
        match &node.status {
            None if node.unreachable_member.is_some() => {}
            None => {
                let error = node.error();
                problems.push(format!("{}: unreachable: {error}", node.endpoint));
            }
            Some(view) if !view.ready => {
                // The reason starts with "not ready".
                problems.push(format!(
                    "node {} at {}: {}",
                    view.node, node.endpoint, view.reason
                ));
            }
            Some(view) if view.disk_full => problems.push(format!(
                "node {} at {}: its disk is full",
                view.node, node.endpoint
            )),
            Some(view) if view.disk_stalled => problems.push(format!(
                "node {} at {}: its disk completes nothing",
                view.node, node.endpoint
            )),
            Some(view) if view.log_full => problems.push(format!(
                "node {} at {}: its log is full{}",
                view.node,
                node.endpoint,
                snapshot_problem(view)
            )),
            Some(view) if (view.leader, view.term) != (leader, term) => {
                problems.push(format!(
                    "node {} at {}: does not follow the leader of term {term} yet",
                    view.node, node.endpoint
                ));
            }
            Some(_) => {}
        }
    }
    problems
}

/// The end of the line for a full log.
fn snapshot_problem(view: &View) -> String {
    view.snapshot_failure.as_ref().map_or_else(
        || ", as its replicator does not execute".to_owned(),
        |failure| format!(", as its snapshots fail: {}", failure.message),
    )
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::Member;

    use super::*;
    use crate::cluster_status::tests::{healthy, unreachable};
    use crate::cluster_status::{SnapshotFailureView, UnreachableMember};

    fn changed(node: u32, change: impl FnOnce(&mut View)) -> NodeView {
        let mut view = healthy(node);
        change(view.status.as_mut().unwrap());
        view
    }

    fn with(changed: Vec<NodeView>) -> Vec<NodeView> {
        let mut nodes: Vec<NodeView> = (1..=5).map(healthy).collect();
        for view in changed {
            let place = nodes
                .iter()
                .position(|node| node.endpoint == view.endpoint)
                .unwrap();
            nodes[place] = view;
        }
        nodes
    }

    #[test]
    fn health_depends_on_leader_and_ready_voters() {
        let not_ready = |node| changed(node, |view| view.ready = false);
        let leaderless = |node| {
            changed(node, |view| {
                view.leader = None;
                view.role = "follower";
                view.ready = false;
            })
        };
        for (case, nodes, expected_state, leader, problems) in [
            ("all healthy", with(vec![]), "healthy", Some(1), 0),
            ("one down", with(vec![unreachable(5)]), "degraded", Some(1), 1),
            (
                "two down",
                with(vec![unreachable(4), unreachable(5)]),
                "degraded",
                Some(1),
                2,
            ),
            (
                "two not ready",
                with(vec![not_ready(4), not_ready(5)]),
                "degraded",
                Some(1),
                2,
            ),
            (
                "three not ready",
                with(vec![not_ready(3), not_ready(4), not_ready(5)]),
                "unavailable",
                Some(1),
                3,
            ),
            (
                "no leader",
                with((1..=5).map(leaderless).collect()),
                "unavailable",
                None,
                6,
            ),
            (
                "all down",
                (1..=5).map(unreachable).collect(),
                "unavailable",
                None,
                6,
            ),
            ("no endpoints", vec![], "unavailable", None, 1),
            (
                "a deposed leader",
                with(vec![changed(2, |view| {
                    (view.role, view.leader, view.term) = ("leader", Some(2), 2);
                })]),
                "degraded",
                Some(1),
                1,
            ),
            (
                "another cluster",
                with(vec![changed(5, |view| view.cluster_id = "0d".to_owned())]),
                "degraded",
                Some(1),
                1,
            ),
            (
                "a stalled disk",
                with(vec![changed(5, |view| view.disk_stalled = true)]),
                "degraded",
                Some(1),
                1,
            ),
            (
                "a full disk",
                with(vec![changed(5, |view| view.disk_full = true)]),
                "degraded",
                Some(1),
                1,
            ),
            (
                "a full log",
                with(vec![changed(5, |view| view.log_full = true)]),
                "degraded",
                Some(1),
                1,
            ),
        ] {
            let health = evaluate(&nodes);
            assert_eq!(
                (state(&health), health.leader, health.problems.len()),
                (expected_state, leader, problems),
                "{case}: {health:?}"
            );
        }
    }

    #[test]
    fn one_endpoint_names_the_leader_but_does_not_prove_a_ready_majority() {
        let health = evaluate(&[healthy(2)]);
        assert_eq!(
            (health.healthy, health.available, health.leader),
            (true, false, Some(1))
        );
    }

    #[test]
    fn leader_reports_of_members_that_cannot_be_reached_from_here() {
        let found = |node: u32| {
            let member = Member {
                member_id: node.into(),
                node,
                voter: true,
                ..Member::default()
            };
            NodeView {
                unreachable_node: Some(node),
                unreachable_member: Some(member),
                is_found: true,
                ..unreachable(node)
            }
        };
        let leader = |contacts: &[(u64, u64)]| {
            changed(1, |view| view.last_contacts = contacts.iter().copied().collect())
        };
        let all_respond = leader(&[(2, 10), (3, 5_000), (4, 20), (5, 30)]);
        let silent = leader(&[(2, 10), (3, 61_000), (4, 5_001), (5, 30)]);
        for (nodes, expected, problems, unknown) in [
            (
                vec![all_respond, found(2), found(3), found(4), found(5)],
                (true, true),
                0,
                0,
            ),
            (
                vec![silent, found(2), found(3), found(4), found(5)],
                (false, true),
                2,
                0,
            ),
            (vec![healthy(2), found(1), found(3)], (true, false), 0, 2),
        ] {
            let health = evaluate(&nodes);
            assert_eq!((health.healthy, health.available), expected, "{health:?}");
            assert_eq!(
                (health.problems.len(), health.remarks.len()),
                (problems, unknown),
                "{health:?}"
            );
        }
    }

    #[test]
    fn check_within_a_container_judges_its_own_node() {
        let at = |node, address: &str, is_found| NodeView {
            is_found,
            ..changed(node, |view| view.client_address = address.to_owned())
        };
        let mut dead = at(2, "node2:5001", true);
        dead.status.as_mut().unwrap().ready = false;
        let nodes = [at(1, "node1:5001", false), dead.clone()];
        assert!(is_local_check(&nodes));
        let health = evaluate_locally(&nodes);
        assert_eq!((health.healthy, health.remarks.len()), (true, 1), "{health:?}");
        let nodes = [at(1, "127.0.0.1:5001", false), dead];
        assert!(!is_local_check(&nodes));
        assert!(!evaluate(&nodes).healthy);
    }

    #[test]
    fn learners_do_not_count_for_the_majority() {
        let learner = |node| changed(node, |view| view.role = "learner");
        let nodes = [healthy(1), healthy(2), unreachable(3), learner(4), learner(5)];
        assert!(!evaluate(&nodes).available, "two of five voters");
    }

    #[test]
    fn nodes_of_another_cluster_do_not_count_for_the_majority() {
        let foreign = |node| changed(node, |view| view.cluster_id = "0d".to_owned());
        let nodes = [healthy(1), healthy(2), foreign(3), foreign(4), unreachable(5)];
        assert!(!evaluate(&nodes).available, "two of five voters");
    }

    #[test]
    fn reason_of_an_unready_node_is_reported_verbatim() {
        let reason = "not ready: has no leader";
        let health = evaluate(&with(vec![changed(5, |view| {
            (view.ready, view.reason) = (false, reason.to_owned());
        })]));
        assert_eq!(health.problems, [format!("node 5 at 127.0.0.1:5005: {reason}")]);
    }

    #[test]
    fn members_that_cannot_be_reached_are_named_and_do_not_affect_the_health() {
        let nodes = with(vec![changed(1, |view| {
            view.unreachable_members = vec![UnreachableMember {
                node: 6,
                member_id: "6".to_owned(),
                peer_address: "old:5001".to_owned(),
                message: "connection refused".to_owned(),
            }];
        })]);
        let health = evaluate(&nodes);
        assert!(health.healthy);
        let line = "\n  node 1 cannot reach node 6 at old:5001: connection refused";
        assert!(render(&health).ends_with(line), "{}", render(&health));
    }

    #[test]
    fn report_lists_problems() {
        assert_eq!(
            render(&evaluate(&with(vec![]))),
            "healthy: node 1 leads term 3, 5 of 5 nodes ready"
        );
        for (view, problem) in [
            (
                changed(5, |view| view.disk_stalled = true),
                "its disk completes nothing",
            ),
            (
                changed(5, |view| view.leader = Some(2)),
                "does not follow the leader of term 3 yet",
            ),
            (
                changed(5, |view| view.log_full = true),
                "its log is full, as its replicator does not execute",
            ),
            (
                changed(5, |view| {
                    view.log_full = true;
                    view.snapshot_failure = Some(SnapshotFailureView {
                        message: "not implemented".to_owned(),
                        attempts: 3,
                    });
                }),
                "its log is full, as its snapshots fail: not implemented",
            ),
        ] {
            assert_eq!(
                evaluate(&with(vec![view])).problems,
                [format!("node 5 at 127.0.0.1:5005: {problem}")]
            );
        }
        let text = render(&evaluate(&with(vec![unreachable(5)])));
        assert_eq!(
            text,
            "degraded: node 1 leads term 3, 4 of 5 nodes ready\n  127.0.0.1:5005: unreachable: cannot connect: Connection refused (os error 111)"
        );
    }
}
