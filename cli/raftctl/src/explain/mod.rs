//! `explain`: says what is wrong with a cluster, what follows from it, and what to do.
//!
//! [`Situation`] judges the status of all members, [`findings`] and [`operation::locate`] are pure functions of it.

mod dead_letters;
mod execution;
mod finding;
mod leadership;
mod members;
mod operation;
mod security;
mod situation;
mod space;
#[cfg(test)]
mod tests;
mod words;

use std::time::Duration;

use raftlog_client::{Endpoint, Options};
use raftlog_proto::v1::GetLogStatusResponse;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::{
    args::{Common, ExplainArgs},
    cluster_status::{self, NodeView},
    failure::Failure,
    output::Output,
};
use finding::Finding;
use operation::Location;
pub(crate) use operation::locate;
pub(crate) use situation::Situation;

#[derive(Debug, Serialize)]
struct Explanation {
    /// The good state, if nothing is wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<String>,
    /// The operation that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<Location>,
    findings: Vec<Finding>,
}

/// Prints what is wrong, and where the operation is if an index is given. Fails if anything is wrong.
pub(crate) async fn run(common: &Common, arguments: &ExplainArgs) -> Result<(), Failure> {
    let client = common.client(Options::default())?;
    let nodes = cluster_status::fetch_distinct(&client, arguments.timeout, common.origin).await;
    let situation = Situation::new(&nodes);
    let operation = match arguments.index {
        None => None,
        Some(index) => {
            let logs = logs(common, &nodes, arguments.timeout).await?;
            // After the statuses: an operation that they show as skipped has its letter by now.
            let letters = match &arguments.dead_letters {
                Some(directory) => dead_letters::find(directory, index)?,
                None => None,
            };
            Some(locate(index, &situation, &logs, letters))
        }
    };
    let findings = findings(&situation);
    let summary = findings.is_empty().then(|| situation.summary());
    let explanation = Explanation {
        summary,
        operation,
        findings,
    };
    Output::stdout().result(
        common.output,
        &explanation,
        || render(&explanation),
        || raw(&explanation),
    )?;
    match problem(&explanation) {
        None => Ok(()),
        Some(problem) => Err(Failure::failed(problem)),
    }
}

/// All that is wrong, the most important first.
pub(crate) fn findings(situation: &Situation<'_>) -> Vec<Finding> {
    let mut findings = leadership::findings(situation);
    // Without a cluster, the states of its members say nothing more.
    if situation.has_members() {
        findings.extend(members::findings(situation));
        findings.extend(space::findings(situation));
        findings.extend(execution::findings(situation));
        findings.extend(security::findings(situation));
    }
    findings
}

/// The logs of the replicators that answer.
async fn logs(
    common: &Common,
    nodes: &[NodeView],
    timeout: Duration,
) -> Result<Vec<GetLogStatusResponse>, Failure> {
    let named = nodes.iter().filter_map(|node| {
        let address = &node.status.as_ref()?.replicator_address;
        Endpoint::parse(address).ok()
    });
    let replicators = match &common.replicators {
        Some(given) => given.to_vec(),
        None => named.collect(),
    };
    if replicators.is_empty() {
        return Ok(Vec::new());
    }
    let log = common.log_of(replicators.clone(), Options::default())?;
    let mut requests = JoinSet::new();
    for replicator in replicators {
        let log = log.clone();
        requests.spawn(async move { log.status_of(&replicator, timeout).await });
    }
    Ok(requests.join_all().await.into_iter().flatten().collect())
}

fn render(explanation: &Explanation) -> String {
    let operation = explanation.operation.iter().map(|location| location.text.clone());
    let findings = explanation.findings.iter().map(Finding::render);
    let paragraphs: Vec<String> = operation
        .chain(findings)
        .chain(explanation.summary.clone())
        .collect();
    paragraphs.join("\n\n")
}

/// The names of the problems, or the state of the operation.
fn raw(explanation: &Explanation) -> String {
    let operation = explanation.operation.iter().map(|location| location.state.name());
    let problems = explanation.findings.iter().map(|finding| finding.problem);
    operation.chain(problems).collect::<Vec<_>>().join("\n")
}

/// The error of the command, if anything is wrong.
fn problem(explanation: &Explanation) -> Option<String> {
    let Some(first) = explanation.findings.first() else {
        let location = explanation.operation.as_ref()?;
        return location.state.is_wrong().then(|| location.text.clone());
    };
    let others = match explanation.findings.len() {
        0 | 1 => String::new(),
        findings => format!(" (and {} more)", findings - 1),
    };
    Some(format!("{}{others}; {}", first.cause, first.next))
}
