//! Keeps the made-up operations of a benchmark out of a cluster that is in use. Nothing could remove them from its log.

use std::time::Duration;

use raftlog_client::{Options, Selection};
use raftlog_proto::{ReportedExecutorKind, v1::LoggedOperation};

use crate::{
    cluster::{replicators, status_collector::ClusterStatusCollector},
    settings::common::CommandContext,
    terminal::failure::CliError,
};

/// The data of a made-up operation consist of this byte.
pub(super) const FILLER: u8 = b'x';

/// Time limit for the status of each node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const ADVICE: &str = "bench appends made-up operations for good, so use a new trial cluster, or give --force if you mean this one";

/// Fails unless nothing but benchmarks has used the cluster.
pub(super) async fn check_unused(common: &CommandContext) -> Result<(), CliError> {
    match find_use(common).await {
        Ok(None) => Ok(()),
        Ok(Some(sign)) => Err(CliError::rejected(format!(
            "the cluster is in use, as {sign}: {ADVICE}"
        ))),
        Err(failure) => {
            Err(failure
                .with_note("bench has to check that the cluster is not in use, unless you give --force"))
        }
    }
}

/// A phrase about the first sign of use.
async fn find_use(common: &CommandContext) -> Result<Option<String>, CliError> {
    let client = common.client(Options::default())?;
    if let Some(consumer) = client.list_consumers().await?.first() {
        return Ok(Some(format!("it has the consumer {}", consumer.name)));
    }
    let nodes = ClusterStatusCollector::new(common, RESPONSE_TIMEOUT)?
        .nodes()
        .await;
    let mut executors = nodes
        .iter()
        .filter_map(|node| node.status.as_ref()?.replicator.as_ref()?.executor.as_ref());
    let delivers = |kind: ReportedExecutorKind| !kind.delivers_nothing();
    if let Some(executor) = executors.find(|it| it.known_kind().is_some_and(delivers)) {
        return Ok(Some(format!("it has the executor {}", executor.kind)));
    }
    let replicators = replicators::find_any(common, client.options().timeout).await?;
    let log = common.log_of(replicators, Options::default())?;
    let mut read = log.read_selected(Selection::new());
    while let Some(batch) = read.next().await? {
        if let Some(operation) = batch.operations.iter().find(|it| !is_made_up(it)) {
            return Ok(Some(format!(
                "operation {} is not from a benchmark",
                operation.index
            )));
        }
    }
    Ok(None)
}

fn is_made_up(operation: &LoggedOperation) -> bool {
    operation.subject.is_empty() && operation.data.iter().all(|byte| *byte == FILLER)
}
