//! `health`: the verdict that follows from the findings of `explain`.

use std::time::{Duration, Instant};

use clap::Args;
use raftlog_health::{
    ClusterHealth, HealthFinding, HealthFindingImpact, HealthFindingKind, NodeObservation,
    ObservedConsumerList, member, words,
};
use raftlog_net::address::is_loopback;
use raftlog_proto::v1::NodeStatus;
use serde::Serialize;

use crate::{
    cluster::status_collector::ClusterStatusCollector,
    diagnosis::consumers,
    settings::{
        common::{CommandContext, EndpointOrigin},
        flags::duration,
    },
    terminal::{advice, failure::CliError, output::BufferedStdout},
};

/// Time limit for the response of each node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Default time limit for `--wait`.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Interval between the checks of `--wait`.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// `--wait` gives a healthy cluster at most this time to finish raising its feature level.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Args)]
pub(crate) struct HealthArgs {
    /// Wait until the cluster is healthy
    #[arg(long)]
    wait: bool,
    /// Accept a degraded cluster that accepts submissions and has a majority of ready voters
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

#[derive(Debug, Serialize)]
struct ClusterHealthReport {
    /// There are no `problems`.
    healthy: bool,
    /// The leader accepts submissions, and a majority of the voters is ready.
    available: bool,
    leader: Option<u32>,
    term: u64,
    ready: usize,
    asked: usize,
    /// The number of asked nodes that cannot be reached from here, so that it is unknown whether they are ready.
    unchecked: usize,
    /// One line each.
    problems: Vec<String>,
    /// Findings that do not make the result unhealthy; one line each.
    remarks: Vec<String>,
    /// Lines that say what holds the feature level back, and where the history begins.
    notes: Vec<String>,
    /// Members that ready nodes fail to reach, one line each. Nodes that are not ready list them in their reason. A member may be
    /// none of the endpoints, so this does not affect the health.
    unreachable_members: Vec<String>,
    /// The problems and remarks, as `explain` reports them.
    findings: Vec<HealthFinding>,
    #[serde(serialize_with = "consumers::serialize")]
    consumers: ObservedConsumerList,
}

impl ClusterHealthReport {
    /// Adds the consumers. They belong to the teams that run their workers, so they never change the verdict.
    fn add_consumers(&mut self, consumers: ObservedConsumerList) {
        let findings = consumers.findings();
        self.remarks
            .extend(findings.iter().map(|finding| words::uncapitalize(&finding.cause)));
        self.findings.extend(findings);
        self.notes
            .extend(consumers.note().as_deref().map(words::uncapitalize));
        self.consumers = consumers;
    }
}

/// Prints the health of the cluster, and fails unless it is sufficient.
pub(crate) async fn run(common: &CommandContext, arguments: &HealthArgs) -> Result<(), CliError> {
    let wait = arguments.wait_limit().unwrap_or_default();
    let response_timeout = if arguments.wait {
        RESPONSE_TIMEOUT
    } else {
        arguments.timeout.unwrap_or(RESPONSE_TIMEOUT)
    };
    let survey = ClusterStatusCollector::new(common, response_timeout)?;
    let deadline = Instant::now() + wait;
    let mut raise_deadline = None;
    let (mut health, nodes, is_local) = loop {
        let nodes = survey.nodes().await;
        let is_local = common.origin == EndpointOrigin::Chosen && is_local_check(&nodes);
        let health = if is_local {
            evaluate_locally(&nodes)
        } else {
            evaluate(&nodes)
        };
        let now = Instant::now();
        let awaits_raise =
            is_about_to_gain_features(&nodes) && now < *raise_deadline.get_or_insert(now + RAISE_TIMEOUT);
        if (is_sufficient(&health, arguments) && !awaits_raise) || now + CHECK_INTERVAL > deadline {
            break (health, nodes, is_local);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    };
    // A container repeats its check for ever, and each rejected call would be a line in the audit log.
    let has_rules = nodes
        .iter()
        .filter_map(|node| node.status.as_ref())
        .any(|view| view.access_rules);
    let common = &CommandContext {
        lacks_read: common.lacks_read || (is_local && has_rules),
        ..common.clone()
    };
    health.add_consumers(
        consumers::check(
            common,
            &nodes,
            consumers::ConsumerSelection::All,
            response_timeout,
        )
        .await,
    );
    let state = state(&health);
    BufferedStdout::stdout().result(common.output, &health, || render(&health), || state.to_owned())?;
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
    Err(CliError::failed(format!(
        "the cluster is {state}: {first}{others}; see raftctl explain"
    )))
}

fn is_sufficient(health: &ClusterHealthReport, arguments: &HealthArgs) -> bool {
    health.healthy || (arguments.available && health.available)
}

/// Whether all members work, and the feature level is rising. A new cluster is ready a moment before it has its highest level, and a
/// script that has waited for it expects all features.
fn is_about_to_gain_features(nodes: &[NodeObservation]) -> bool {
    ClusterHealth::new(nodes).is_feature_level_rising() && evaluate(nodes).healthy
}

fn state(health: &ClusterHealthReport) -> &'static str {
    match (health.healthy, health.available) {
        (true, _) => "healthy",
        (false, true) => "degraded",
        (false, false) => "unavailable",
    }
}

fn render(health: &ClusterHealthReport) -> String {
    let leader = health.leader.map_or_else(
        || "no leader".to_owned(),
        |node| format!("node {node} leads term {}", health.term),
    );
    let unchecked = match health.unchecked {
        0 => String::new(),
        nodes => format!(", {nodes} not checked"),
    };
    let mut lines = vec![format!(
        "{}: {leader}, {} of {} nodes ready{unchecked}",
        state(health),
        health.ready,
        health.asked
    )];
    let details = health
        .problems
        .iter()
        .chain(&health.remarks)
        .chain(&health.notes)
        .chain(&health.unreachable_members);
    lines.extend(details.map(|detail| format!("  {detail}")));
    let consumers = consumers::lines(&health.consumers);
    lines.extend(
        consumers
            .iter()
            .map(|line| format!("  {}", words::uncapitalize(line))),
    );
    lines.join("\n")
}

/// Whether the endpoints are addresses of this host for nodes that have other addresses, as in the health check of a container.
fn is_local_check(nodes: &[NodeObservation]) -> bool {
    let mut given = nodes.iter().filter(|node| !node.is_discovered);
    given.all(|node| {
        let has_other_address = |view: &NodeStatus| !is_loopback(&view.client_address);
        is_loopback(&node.endpoint) && node.status.as_ref().is_none_or(has_other_address)
    })
}

/// Judges only the nodes at the endpoints: a node must not be restarted because another member is down, or an executor fails.
fn evaluate_locally(nodes: &[NodeObservation]) -> ClusterHealthReport {
    let given = nodes.iter().filter(|node| !node.is_discovered);
    let own: Vec<u32> = given.filter_map(NodeObservation::number).collect();
    evaluate_with(nodes, |finding| match finding.impact {
        HealthFindingImpact::Unavailable => true,
        // This must not get the node restarted, because it would then use the certificate that it has rejected.
        _ if finding.problem == HealthFindingKind::SecurityFiles => false,
        // A restart brings back no history.
        _ if matches!(
            finding.problem,
            HealthFindingKind::ChunkDamaged | HealthFindingKind::HistoryLost
        ) =>
        {
            false
        }
        HealthFindingImpact::Degraded => {
            finding.nodes.is_empty() || finding.nodes.iter().any(|node| own.contains(node))
        }
        HealthFindingImpact::Execution | HealthFindingImpact::Notice => false,
    })
}

/// Evaluates the responses of all members.
fn evaluate(nodes: &[NodeObservation]) -> ClusterHealthReport {
    evaluate_with(nodes, |finding| finding.impact != HealthFindingImpact::Notice)
}

fn evaluate_with(
    nodes: &[NodeObservation],
    is_problem: impl Fn(&HealthFinding) -> bool,
) -> ClusterHealthReport {
    let ready = nodes
        .iter()
        .filter_map(|node| node.status.as_ref())
        .filter(|view| view.ready);
    let situation = ClusterHealth::new(nodes);
    let findings = raftlog_health::findings(&situation, advice::IN_FINDINGS);
    let mut problems = Vec::new();
    let mut remarks = Vec::new();
    for finding in &findings {
        let line = words::uncapitalize(&finding.cause);
        if is_problem(finding) {
            problems.push(line);
        } else {
            remarks.push(line);
        }
    }
    ClusterHealthReport {
        healthy: problems.is_empty(),
        available: situation.is_available(),
        leader: situation.leader,
        term: situation.term,
        ready: ready.clone().count(),
        asked: nodes.len(),
        unchecked: nodes
            .iter()
            .filter(|node| node.liveness_evidence.is_some())
            .count(),
        problems,
        remarks,
        notes: raftlog_health::notes(&situation)
            .iter()
            .map(|note| words::uncapitalize(note))
            .collect(),
        unreachable_members: ready.flat_map(member::failed_connections).collect(),
        findings,
        consumers: ObservedConsumerList::Unchecked("the verdict comes first".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_health::{LivenessEvidence, UnreachableReason};
    use raftlog_proto::v1::{Leader, NotReadyKind, Role, UnreachableMember};

    use super::*;
    use crate::fixture::{
        changed, contact, executor, failure, found, healthy, leaderless, not_ready, out_of_reach,
        unreachable, with,
    };

    fn recovering(node: u32) -> NodeObservation {
        not_ready(node, NotReadyKind::Recovering, "waits for a snapshot")
    }

    #[test]
    fn health_agrees_with_what_a_client_would_get() {
        let full = |node| changed(node, |view| view.disk_full = true);
        let stalled = |node| changed(node, |view| view.disk_stalled = true);
        let deposed = changed(2, |view| {
            view.role = Role::Leader.into();
            view.term = 2;
            view.leader = Some(Leader {
                node: 2,
                ..Leader::default()
            });
        });
        let foreign = changed(5, |view| view.cluster_id = 0x0d);
        let failing = executor(5, |view| view.failure = Some(failure(7)));
        let removed = not_ready(5, NotReadyKind::Removed, "was removed");
        let led = Some(1);
        let none = None;
        for (case, nodes, expected, leader) in [
            ("all healthy", with([]), "healthy", led),
            ("one down", with([unreachable(5)]), "degraded", led),
            ("two down", with([4, 5].map(unreachable)), "degraded", led),
            (
                "three just killed",
                with([3, 4, 5].map(unreachable)),
                "unavailable",
                led,
            ),
            (
                "the leader just killed",
                with([unreachable(1)]),
                "unavailable",
                none,
            ),
            ("two not ready", with([4, 5].map(recovering)), "degraded", led),
            (
                "three not ready",
                with([3, 4, 5].map(recovering)),
                "unavailable",
                led,
            ),
            ("no leader", with((1..=5).map(leaderless)), "unavailable", none),
            (
                "the word of a removed node",
                with((1..=4).map(leaderless).chain([removed])),
                "unavailable",
                none,
            ),
            (
                "all down",
                (1..=5).map(unreachable).collect(),
                "unavailable",
                none,
            ),
            ("no endpoints", vec![], "unavailable", none),
            ("a deposed leader", with([deposed]), "degraded", led),
            ("another cluster", with([foreign]), "degraded", led),
            ("a stalled disk", with([stalled(5)]), "degraded", led),
            ("stalled disks", with([3, 4, 5].map(stalled)), "unavailable", led),
            ("a full disk", with([full(5)]), "degraded", led),
            ("the leader's disk is full", with([full(1)]), "unavailable", led),
            ("all disks are full", with((1..=5).map(full)), "unavailable", led),
            (
                "the leader refuses",
                with([changed(1, |view| view.lacks_room = true)]),
                "unavailable",
                led,
            ),
            (
                "a full log",
                with([changed(5, |view| view.log_full = true)]),
                "degraded",
                led,
            ),
            ("a failing executor", with([failing]), "degraded", led),
            (
                "a dead letter",
                with([executor(5, |view| view.skipped_operations = 1)]),
                "healthy",
                led,
            ),
        ] {
            let health = evaluate(&nodes);
            assert_eq!(
                (state(&health), health.leader),
                (expected, leader),
                "{case}: {health:?}"
            );
            let says_so =
                |finding: &HealthFinding| finding.render().to_lowercase().contains("writes continue");
            assert!(
                health.available || !health.findings.iter().any(says_so),
                "{case}: {health:?}"
            );
        }
    }

    #[test]
    fn leader_reports_of_members_that_cannot_be_reached_from_here() {
        let hidden = |node| found(node, UnreachableReason::Failed, "its name cannot be resolved");
        let led = |contacts: [u64; 4], failing: &[u32]| {
            let leader = changed(1, |view| {
                view.progress = (2..)
                    .zip(contacts)
                    .map(|(node, time)| contact(node, time))
                    .collect();
                view.unreachable = failing.iter().copied().map(out_of_reach).collect();
            });
            [leader].into_iter().chain((2..=5).map(hidden)).collect()
        };
        let killed = found(1, UnreachableReason::ConnectionRefused, "refused");
        let behind_a_follower = |follower, leader| {
            let others = (3..=5).map(|node| (node, LivenessEvidence::Unknown));
            let others = [(1, leader)]
                .into_iter()
                .chain(others)
                .map(|(node, known)| NodeObservation {
                    liveness_evidence: Some(known),
                    ..hidden(node)
                });
            others.chain([follower]).collect()
        };
        let full = changed(2, |view| view.disk_full = true);
        for (nodes, expected) in [
            (led([10, 5_000, 20, 30], &[]), (true, true, Some(1))),
            (led([10, 61_000, 5_001, 30], &[]), (false, true, Some(1))),
            (led([10, 10, 10, 10], &[2, 3, 4]), (false, false, Some(1))),
            (
                behind_a_follower(healthy(2), LivenessEvidence::Leads),
                (true, true, Some(1)),
            ),
            (
                behind_a_follower(full, LivenessEvidence::Leads),
                (false, false, Some(1)),
            ),
            (
                behind_a_follower(healthy(2), LivenessEvidence::Unknown),
                (false, false, None),
            ),
            (vec![healthy(2), hidden(1), hidden(3)], (false, false, None)),
            (vec![healthy(2), killed, hidden(3)], (false, false, None)),
        ] {
            let health = evaluate(&nodes);
            assert_eq!(
                (health.healthy, health.available, health.leader),
                expected,
                "{health:?}"
            );
        }
    }

    #[test]
    fn check_within_a_container_judges_its_own_node() {
        let mut nodes = with([executor(1, |view| view.failure = Some(failure(7))), recovering(2)]);
        for node in nodes.iter_mut().skip(1) {
            node.is_discovered = true;
        }
        assert!(!is_local_check(&nodes));
        assert!(!evaluate(&nodes).healthy);
        nodes[0].status.as_mut().unwrap().client_address = "node1:5001".to_owned();
        assert!(is_local_check(&nodes));
        let health = evaluate_locally(&nodes);
        assert_eq!((health.healthy, health.remarks.len()), (true, 2), "{health:?}");
        nodes[0] = recovering(1);
        assert!(!evaluate_locally(&nodes).healthy);
    }

    #[test]
    fn a_refused_certificate_degrades_the_cluster_and_restarts_no_container() {
        let nodes = with([changed(1, |view| {
            view.security_problem = "it has expired".to_owned();
        })]);
        assert!(!evaluate(&nodes).healthy && evaluate_locally(&nodes).healthy);
    }

    #[test]
    fn wait_lasts_until_the_level_has_risen_only_if_all_members_work() {
        let behind = || changed(2, |view| view.feature_level = 6);
        assert!(is_about_to_gain_features(&with([behind()])));
        assert!(!is_about_to_gain_features(&with([behind(), unreachable(5)])));
        assert!(!is_about_to_gain_features(&with([])));
    }

    #[test]
    fn learners_do_not_count_for_the_majority() {
        let learner = |node| changed(node, |view| view.set_role(Role::Learner));
        let nodes = [healthy(1), healthy(2), unreachable(3), learner(6), learner(7)];
        assert!(!evaluate(&nodes).available, "two of five voters");
    }

    #[test]
    fn nodes_of_another_cluster_do_not_count_for_the_majority() {
        let foreign = |node| changed(node, |view| view.cluster_id = 0x0d);
        let nodes = [healthy(1), healthy(2), foreign(3), foreign(4), unreachable(5)];
        assert!(!evaluate(&nodes).available, "two of five voters");
    }

    #[test]
    fn members_that_cannot_be_reached_are_named_and_do_not_affect_the_health() {
        let nodes = with(vec![changed(1, |view| {
            view.unreachable = vec![UnreachableMember {
                node: 6,
                member_id: 6,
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
            render(&evaluate(&with([]))),
            "healthy: node 1 leads term 3, 5 of 5 nodes ready"
        );
        assert_eq!(
            render(&evaluate(&with([recovering(5)]))),
            "degraded: node 1 leads term 3, 4 of 5 nodes ready\n  node 5 is not ready: waits for a snapshot"
        );
    }
}
