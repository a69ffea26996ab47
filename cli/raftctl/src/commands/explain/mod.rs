//! `explain`: prints the diagnosis of a cluster, and where an operation or a subject is.

mod subject;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use raftlog_client::{Endpoint, Error, LoggedOperation, OperationLog, Options};
use raftlog_health::{
    ClusterHealth, HealthFinding, NodeObservation, ObservedConsumerList, findings, member, notes,
};
use raftlog_proto::v1::GetLogStatusResponse;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::{
    cluster::{parking, replicators, retained::is_expired, status_collector::ClusterStatusCollector},
    diagnosis::{
        consumers,
        location::{OperationProgressReport, dead_letters, locate},
    },
    operation::attributes::OperationMetadataJson,
    settings::{
        common::CommandContext,
        flags::{self, duration},
    },
    terminal::{advice, failure::CliError, output::BufferedStdout},
};

#[derive(Clone, Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Index of an operation to find
    #[arg(value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    index: Option<u64>,
    /// Show the last operation of this subject, its pending schedules, and how far each consumer is with it
    #[arg(long, value_name = "SUBJECT", conflicts_with_all = ["index", "dead_letters"], value_parser = flags::subject)]
    subject: Option<String>,
    /// Data directory of a replicator on this host, to look for the operation among those that it gave up
    #[arg(long, value_name = "DIRECTORY", requires = "index")]
    dead_letters: Option<PathBuf>,
    /// Time limit for the answer of each node and replicator
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    timeout: Duration,
}

#[derive(Debug, Serialize)]
struct ExplainClusterReport {
    /// The good state, if nothing is wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<String>,
    /// The operation that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<OperationProgressReport>,
    findings: Vec<HealthFinding>,
    /// Lines that say what holds the feature level back, and where the history begins.
    notes: Vec<String>,
    #[serde(serialize_with = "consumers::serialize")]
    consumers: ObservedConsumerList,
}

/// Follows the state of an operation, which readers could take for its delivery.
const NOT_ABOUT_CONSUMERS: &str =
    "That does not say whether a consumer has finished it: see `raftctl explain --subject SUBJECT`.";

/// Prints what is wrong, and where the operation is if an index is given. Fails if anything is wrong.
pub(crate) async fn run(common: &CommandContext, arguments: &ExplainArgs) -> Result<(), CliError> {
    let nodes = ClusterStatusCollector::new(common, arguments.timeout)?
        .nodes()
        .await;
    if let Some(subject) = &arguments.subject {
        return Box::pin(subject::run(common, &nodes, subject, arguments.timeout)).await;
    }
    let health = ClusterHealth::new(&nodes);
    let consumers = consumers::check(
        common,
        &nodes,
        consumers::ConsumerSelection::All,
        arguments.timeout,
    )
    .await;
    let operation = match arguments.index {
        None => None,
        Some(index) => {
            let (logs, operation) = read(common, &nodes, index, arguments.timeout).await?;
            // Read after the statuses: an operation that they show as skipped has its dead letter by now.
            let letters = match &arguments.dead_letters {
                Some(directory) => dead_letters::find(directory, index)?,
                None => None,
            };
            let mut location = locate(index, &health, &logs, letters);
            match operation {
                Some(Ok(operation)) => location.attributes = Some(OperationMetadataJson::of(&operation)),
                Some(Err(error)) if is_expired(&error) => {
                    location.kept = Some(false);
                    location
                        .text
                        .push_str(" It has expired: see `raftctl expiry status`.");
                }
                Some(Err(_)) | None => {}
            }
            // Without a response of a replicator, the user may lack the permission.
            if !logs.is_empty() && location.is_in_doubt(&health) {
                let listing = parking::find(common, &health, vec![index], arguments.timeout).await;
                location.add_listing(&listing, &health);
            }
            if consumers.checked().is_some_and(|all| !all.is_empty()) && location.state.is_committed() {
                location.text = format!("{} {NOT_ABOUT_CONSUMERS}", location.text);
            }
            Some(location)
        }
    };
    let findings = [findings(&health, advice::IN_FINDINGS), consumers.findings()].concat();
    let summary = findings.is_empty().then(|| health.summary());
    let explanation = ExplainClusterReport {
        summary,
        operation,
        findings,
        notes: notes(&health).into_iter().chain(consumers.note()).collect(),
        consumers,
    };
    BufferedStdout::stdout().result(
        common.output,
        &explanation,
        || render(&explanation),
        || raw(&explanation),
    )?;
    match problem(&explanation) {
        None => Ok(()),
        Some(problem) => Err(CliError::failed(problem)),
    }
}

/// The logs of the replicators that respond, and the outcome of reading the operation if one of them covers its index.
async fn read(
    common: &CommandContext,
    nodes: &[NodeObservation],
    index: u64,
    timeout: Duration,
) -> Result<(Vec<GetLogStatusResponse>, Option<Result<LoggedOperation, Error>>), CliError> {
    let named = nodes.iter().filter_map(|node| {
        let address = member::replicator_address(node.status.as_ref()?);
        Endpoint::parse(address).ok()
    });
    let replicators = match &common.replicators {
        Some(given) => given.to_vec(),
        // `kubectl raft` passes the replicators if the user may read from them.
        None if common.origin == crate::settings::common::EndpointOrigin::Forwarded => Vec::new(),
        None => named.collect(),
    };
    if replicators.is_empty() {
        return Ok((Vec::new(), None));
    }
    let log = common.log_of(replicators.clone(), Options::default())?;
    let mut logs = statuses(&log, replicators, timeout).await;
    if logs.is_empty() && common.replicators.is_none() {
        logs = statuses(&log, replicators::serving_nodes(nodes), timeout).await;
    }
    let cluster = ClusterHealth::new(nodes).clusters.first().copied();
    let holder = logs.iter().find(|(_, status)| {
        (status.first_index..=status.commit_index).contains(&index)
            && cluster.is_none_or(|cluster| cluster == status.cluster_id)
    });
    let operation = match holder {
        Some((replicator, _)) => Some(log.operation_of(replicator, index, timeout).await),
        None => None,
    };
    let logs = logs.into_iter().map(|(_, status)| status).collect();
    Ok((logs, operation))
}

async fn statuses(
    log: &OperationLog,
    replicators: Vec<Endpoint>,
    timeout: Duration,
) -> Vec<(Endpoint, GetLogStatusResponse)> {
    let mut requests = JoinSet::new();
    for replicator in replicators {
        let log = log.clone();
        requests.spawn(async move {
            let status = log.status_of(&replicator, timeout).await.ok()?;
            Some((replicator, status))
        });
    }
    requests.join_all().await.into_iter().flatten().collect()
}

fn render(explanation: &ExplainClusterReport) -> String {
    let operation = explanation.operation.iter().map(|location| {
        match location
            .attributes
            .as_ref()
            .and_then(OperationMetadataJson::describe)
        {
            Some(attributes) => format!("{}\n  It has {attributes}.", location.text),
            None => location.text.clone(),
        }
    });
    let findings = explanation.findings.iter().map(HealthFinding::render);
    let paragraphs: Vec<String> = operation
        .chain(findings)
        .chain(explanation.summary.clone())
        .chain(Some(consumers::lines(&explanation.consumers).join("\n")).filter(|lines| !lines.is_empty()))
        .chain(explanation.notes.iter().map(|note| format!("{note}.")))
        .collect();
    paragraphs.join("\n\n")
}

/// The names of the problems, or the state of the operation.
fn raw(explanation: &ExplainClusterReport) -> String {
    let operation = explanation
        .operation
        .iter()
        .map(|location| location.state.name().to_owned());
    let problems = explanation
        .findings
        .iter()
        .map(|finding| finding.problem.to_string());
    operation.chain(problems).collect::<Vec<_>>().join("\n")
}

/// The error of the command, if anything is wrong.
fn problem(explanation: &ExplainClusterReport) -> Option<String> {
    let Some(first) = explanation.findings.first() else {
        let location = explanation.operation.as_ref()?;
        return location.state.is_problem().then(|| location.text.clone());
    };
    let others = match explanation.findings.len() {
        0 | 1 => String::new(),
        findings => format!(" (and {} more)", findings - 1),
    };
    Some(format!("{}{others}; {}", first.cause, first.next))
}
