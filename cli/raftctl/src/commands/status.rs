//! `status`: prints the status of each node.

use std::time::Duration;

use clap::Args;
use indicatif::BinaryBytes;
use raftlog_client::Endpoint;
use raftlog_health::{
    ClusterHealth, HealthFindingKind, LivenessEvidence, NodeObservation, member, status_json::role, words,
};
use raftlog_proto::v1::NodeStatus;
use serde::Serialize;

use crate::{
    cluster::{cluster_status, status_collector::ClusterStatusCollector},
    diagnosis::{
        executor_status::remark,
        status_json::{HistoryCopiesJson, NodeObservationJson},
    },
    settings::{common::CommandContext, flags::duration},
    terminal::{
        failure::CliError,
        output::{BufferedStdout, fitting_table, table, terminal_width},
        text,
    },
};

#[derive(Clone, Debug, Args)]
pub(crate) struct StatusArgs {
    /// Time limit for the answer of each node
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    timeout: Duration,
}

#[derive(Serialize)]
struct ClusterStatusView {
    nodes: Vec<NodeObservationJson>,
    /// About the feature level, the history and the clocks of the cluster; one line each.
    notes: Vec<String>,
    history: Option<HistoryCopiesJson>,
}

/// Prints the status of each node. Fails only if no node responds.
pub(crate) async fn run(common: &CommandContext, arguments: &StatusArgs) -> Result<(), CliError> {
    let nodes = ClusterStatusCollector::new(common, arguments.timeout)?
        .endpoints()
        .await;
    let has_answer = nodes.iter().any(|node| node.status.is_some());
    let status = ClusterStatusView {
        nodes: nodes.iter().map(Into::into).collect(),
        notes: notes(&nodes),
        history: HistoryCopiesJson::of(&ClusterHealth::new(&nodes)),
    };
    BufferedStdout::stdout().result(
        common.output,
        &status,
        || match terminal_width() {
            Some(width) => [&[render_for_terminal(&nodes, width)], &status.notes[..]]
                .concat()
                .join("\n"),
            None => render(&nodes),
        },
        || raw(&nodes),
    )?;
    if has_answer {
        Ok(())
    } else if let Some(refusal) = cluster_status::refusal(&nodes) {
        Err(CliError::failed(refusal))
    } else {
        let endpoints: Vec<&str> = common.endpoints.iter().map(Endpoint::as_str).collect();
        Err(CliError::failed(format!(
            "no node answered at {}: check --endpoints and that the nodes are running{}",
            endpoints.join(", "),
            crate::terminal::advice::when_unreachable(&nodes)
        )))
    }
}

fn notes(nodes: &[NodeObservation]) -> Vec<String> {
    let health = ClusterHealth::new(nodes);
    let findings =
        raftlog_health::feature_findings(&health, crate::terminal::advice::IN_FINDINGS).into_iter();
    let sentences = findings
        .map(|finding| match finding.problem {
            HealthFindingKind::HistoryLost => format!("{}: {}", finding.cause, finding.next),
            _ => finding.cause,
        })
        .chain(raftlog_health::notes(&health));
    sentences.map(|sentence| words::uncapitalize(&sentence)).collect()
}

/// The columns for a terminal. The columns that may be left out are listed in [`OPTIONAL_COLUMNS`].
const TERMINAL_TITLES: [&str; 17] = [
    "NODE",
    "ENDPOINT",
    "ROLE",
    "TERM",
    "LEADER",
    "FIRST",
    "COMMIT",
    "LAST",
    "PERSISTED",
    "EXECUTED",
    "SNAPSHOTS",
    "DISK",
    "TLS",
    "LEVEL",
    "SUPPORTS",
    "VERSION",
    "READY",
];

const OPTIONAL_COLUMNS: [&str; 9] = [
    "SUPPORTS",
    "TLS",
    "LEVEL",
    "PERSISTED",
    "LAST",
    "LEADER",
    "SNAPSHOTS",
    "TERM",
    "ENDPOINT",
];

/// Renders a table that fits the terminal. Reasons follow below it, for full disks first, then for nodes that are not ready or have a
/// remark.
fn render_for_terminal(nodes: &[NodeObservation], width: usize) -> String {
    let mut rows = Vec::new();
    let mut full_disks = Vec::new();
    let mut notes = Vec::new();
    for node in nodes {
        let Some(view) = &node.status else {
            if node.liveness_evidence.is_none() {
                notes.push(format!("{}: {}", node.endpoint, node.error()));
            }
            let mut row = vec!["-".to_owned(); TERMINAL_TITLES.len()];
            row.splice(
                0..3,
                [
                    number(node.unreachable_node.map(u64::from)),
                    node.endpoint.clone(),
                    unreachable_role(node).to_owned(),
                ],
            );
            rows.push(row);
            continue;
        };
        let remark = remark(view);
        // The reason lists these problems.
        let is_reported = !view.ready || view.log_full || view.snapshot_failure.is_some();
        let note = format!("node {}: {}{remark}", view.node, view.reason);
        if view.disk_full {
            full_disks.push(note);
        } else if is_reported || !remark.is_empty() {
            notes.push(note);
        }
        if !view.security_problem.is_empty() {
            notes.push(format!("node {}: {}", view.node, view.security_problem));
        }
        rows.push(vec![
            view.node.to_string(),
            node.endpoint.clone(),
            role(view).to_owned(),
            view.term.to_string(),
            number(member::leader(view).map(u64::from)),
            view.first_index.to_string(),
            view.commit_index.to_string(),
            view.last_index.to_string(),
            view.persisted_index.to_string(),
            number(member::executed_index(view)),
            BinaryBytes(view.snapshot_bytes).to_string(),
            member::disk_percent(view).map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")),
            tls(view),
            number(Some(view.feature_level.into()).filter(|&level| level > 0)),
            text::levels(view.feature_level_min, view.feature_level_max),
            text::version(&view.version, &view.git_commit),
            yes_or_no(view.ready),
        ]);
    }
    let table = fitting_table(width, &TERMINAL_TITLES, &rows, &OPTIONAL_COLUMNS);
    std::iter::once(table)
        .chain(full_disks)
        .chain(notes)
        .collect::<Vec<_>>()
        .join("\n")
}

/// Renders the table for scripts, whose columns and lines never change. The notes follow the reason of the first node that responds.
fn render(nodes: &[NodeObservation]) -> String {
    let mut notes = notes(nodes);
    let rows = nodes.iter().map(|node| match &node.status {
        Some(view) => row(node, view, &std::mem::take(&mut notes)),
        None => unreachable_row(node),
    });
    let titles = [
        "NODE",
        "ENDPOINT",
        "ROLE",
        "TERM",
        "LEADER",
        "COMMIT",
        "LAST",
        "PERSISTED",
        "EXECUTED",
        "LEVEL",
        "SUPPORTS",
        "READY",
        "REASON",
    ];
    table(&titles, rows.collect())
}

fn row(node: &NodeObservation, view: &NodeStatus, notes: &[String]) -> Vec<String> {
    vec![
        view.node.to_string(),
        node.endpoint.clone(),
        role(view).to_owned(),
        view.term.to_string(),
        number(member::leader(view).map(u64::from)),
        view.commit_index.to_string(),
        view.last_index.to_string(),
        view.persisted_index.to_string(),
        number(member::executed_index(view)),
        number(Some(view.feature_level.into()).filter(|&level| level > 0)),
        text::levels(view.feature_level_min, view.feature_level_max),
        yes_or_no(view.ready),
        [&[format!("{}{}", view.reason, remark(view))], notes]
            .concat()
            .join("; "),
    ]
}

/// The use of TLS between members and for clients.
fn tls(view: &NodeStatus) -> String {
    if view.tls_peers == view.tls_clients {
        view.tls_peers.clone()
    } else {
        format!("{}/{}", view.tls_peers, view.tls_clients)
    }
}

fn number(number: Option<u64>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

fn yes_or_no(is_ready: bool) -> String {
    if is_ready { "yes" } else { "no" }.to_owned()
}

/// The role of a node without a status.
fn unreachable_role(node: &NodeObservation) -> &'static str {
    match node.liveness_evidence {
        None => "unreachable",
        Some(LivenessEvidence::Leads | LivenessEvidence::HeardByFollower) => "leader",
        Some(LivenessEvidence::AnswersLeader | LivenessEvidence::Unknown) => "unknown",
    }
}

fn unreachable_row(node: &NodeObservation) -> Vec<String> {
    let (ready, reason) = match node.liveness_evidence {
        None => ("no", node.error().to_owned()),
        Some(hidden) => ("-", format!("out of sight: {}", hidden.describe())),
    };
    let member = number(node.unreachable_node.map(u64::from));
    [
        &member,
        &node.endpoint,
        unreachable_role(node),
        "-",
        "-",
        "-",
        "-",
        "-",
        "-",
        "-",
        "-",
        ready,
        &reason,
    ]
    .map(str::to_owned)
    .to_vec()
}

/// The number and role of each node that responded.
fn raw(nodes: &[NodeObservation]) -> String {
    let lines: Vec<String> = nodes
        .iter()
        .filter_map(|node| node.status.as_ref())
        .map(|view| format!("{} {}", view.node, role(view)))
        .collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{healthy, unreachable};

    #[test]
    fn table_lists_all_endpoints() {
        let nodes = [healthy(1), healthy(2), unreachable(3)];
        let expected = "\
NODE  ENDPOINT        ROLE         TERM  LEADER  COMMIT  LAST  PERSISTED  EXECUTED  LEVEL  SUPPORTS  READY  REASON
1     127.0.0.1:5001  leader       3     1       10      10    10         9         7      1-7       yes    follows node 1
2     127.0.0.1:5002  follower     3     1       10      10    10         9         7      1-7       yes    follows node 1
-     127.0.0.1:5003  unreachable  -     -       -       -     -          -         -      -         no     cannot connect: Connection refused (os error 111)";
        assert_eq!(render(&nodes), expected);
        assert_eq!(raw(&nodes), "1 leader\n2 follower");
    }

    #[test]
    fn table_fits_a_terminal() {
        let nodes = [healthy(1), healthy(2), unreachable(3)];
        let expected = "\
NODE  ROLE         FIRST  COMMIT  EXECUTED  DISK  VERSION       READY
1     leader       1      10      9         25%   0.6.0+c0ffee  yes
2     follower     1      10      9         25%   0.6.0+c0ffee  yes
-     unreachable  -      -       -         -     -             -
(a wider terminal shows more, and -o yaml shows everything)
127.0.0.1:5003: cannot connect: Connection refused (os error 111)";
        assert_eq!(render_for_terminal(&nodes, 64), expected);
        let (healthy, _) = nodes.split_at(2);
        for line in render_for_terminal(healthy, 80).lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
        assert!(render_for_terminal(healthy, 200).contains("SNAPSHOTS"));
        let mut full = healthy.to_vec();
        if let Some(view) = &mut full[0].status {
            view.log_full = true;
            view.reason = "ready: its log is full".to_owned();
        }
        let shown = render_for_terminal(&full, 80);
        assert!(shown.ends_with("\nnode 1: ready: its log is full"), "{shown}");
        if let Some(view) = &mut full[1].status {
            view.disk_full = true;
            view.reason = "ready: its disk is full".to_owned();
        }
        let shown = render_for_terminal(&full, 80);
        assert!(
            shown.contains("\nnode 2: ready: its disk is full\nnode 1:"),
            "{shown}"
        );
    }
}
