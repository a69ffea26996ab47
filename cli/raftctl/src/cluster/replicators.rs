//! Finds the replicators of a cluster for commands that read the log.

use std::time::{Duration, Instant};

use raftlog_client::{Endpoint, Options};
use raftlog_health::{NodeObservation, UnreachableReason, member};
use raftlog_proto::v1::{GetLogStatusResponse, NodeStatus};
use tokio::task::JoinSet;

use crate::{
    cluster::cluster_status,
    settings::common::{CommandContext, EndpointList, EndpointOrigin},
    terminal::{failure::CliError, text},
};

/// Time limit for the response of each node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The same while no node has responded.
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// Interval between requests while no node responds.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Port of the first replicator on this host, for the case that no node names one that responds.
const FIRST_PORT: u16 = 6001;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DiscoveredReplicators {
    pub(crate) endpoints: Vec<Endpoint>,
    /// The nodes whose replicators are not known, and the reasons; one line each.
    pub(crate) missing: Vec<String>,
}

impl From<Vec<Endpoint>> for DiscoveredReplicators {
    fn from(endpoints: Vec<Endpoint>) -> Self {
        let missing = Vec::new();
        Self { endpoints, missing }
    }
}

/// Returns the addresses in `--replicators`, or else those that the nodes report. So a command never reads the log of another cluster than
/// that of `--endpoints`. Waits up to `limit` for a node that responds.
pub(crate) async fn find(
    common: &CommandContext,
    limit: Duration,
) -> Result<DiscoveredReplicators, CliError> {
    search(common, limit, ReplicatorSearchMode::OnlyReplicators).await
}

/// Like [`find`], for commands that read from any replicator. If none can be reached from here, the nodes pass their logs on.
pub(crate) async fn find_any(common: &CommandContext, limit: Duration) -> Result<Vec<Endpoint>, CliError> {
    Ok(search(common, limit, ReplicatorSearchMode::NodesToo)
        .await?
        .endpoints)
}

/// The addresses of the nodes that respond, and serve the logs of their replicators.
pub(crate) fn serving_nodes(nodes: &[NodeObservation]) -> Vec<Endpoint> {
    let serves = |view: &NodeStatus| view.cluster_id != 0;
    let serving = nodes
        .iter()
        .filter(|node| node.relayed_by.is_none() && node.status.as_ref().is_some_and(serves));
    serving
        .filter_map(|node| Endpoint::parse(&node.endpoint).ok())
        .collect()
}

/// The servers whose addresses a search may return.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplicatorSearchMode {
    OnlyReplicators,
    /// If no replicator responds, the search returns the nodes that pass on the logs of their replicators.
    NodesToo,
}

async fn search(
    common: &CommandContext,
    limit: Duration,
    accept: ReplicatorSearchMode,
) -> Result<DiscoveredReplicators, CliError> {
    if let Some(given) = &common.replicators {
        return Ok(given.to_vec().into());
    }
    let client = common.client(Options::default())?;
    let began = Instant::now();
    let deadline = began + limit;
    loop {
        // The round trip to the nodes may take longer than the first time limit.
        let timeout = RESPONSE_TIMEOUT
            .max(began.elapsed())
            .min(RESPONSE_TIMEOUT_MAX)
            .min(limit);
        let nodes = cluster_status::fetch(&client, timeout, common.origin).await;
        let mut named = reported_replicators(&nodes);
        let mut clusters = nodes.iter().filter_map(|node| node.status.as_ref());
        if let Some(view) = clusters.find(|view| view.cluster_id != 0) {
            let serving = Some(serving_nodes(&nodes))
                .filter(|serving| accept == ReplicatorSearchMode::NodesToo && !serving.is_empty());
            // Seen from here, the address of a replicator may belong to another cluster.
            let cluster = serving.as_ref().map(|_| view.cluster_id);
            if !named.endpoints.is_empty() && !reachable(common, &named.endpoints, cluster).await?.is_empty()
            {
                if serving.is_some() {
                    named.endpoints.extend(nodes.iter().filter_map(restarting_member));
                }
                return Ok(named);
            }
            if let Some(mut serving) = serving {
                // From here, the addresses that members advertise may never respond.
                let given = nodes
                    .iter()
                    .filter(|node| !node.is_discovered && node.status.is_none());
                serving.extend(given.filter_map(restarting_member));
                return Ok(serving.into());
            }
            // The host names may be unknown here, as those of containers and pods, while their ports are forwarded.
            let local = reachable(common, &default_replicators()?, Some(view.cluster_id)).await?;
            if !local.is_empty() {
                return Ok(local.into());
            }
            if !named.endpoints.is_empty() {
                return Ok(named);
            }
            return Err(CliError::failed(format!(
                "the nodes of cluster {} do not report the addresses of their replicators: give --replicators HOST:PORT,...",
                text::id(view.cluster_id)
            )));
        }
        // As long as no node responds, the replicators on this host may still serve the log.
        if common.origin == EndpointOrigin::Default {
            return Ok(default_replicators()?.into());
        }
        if let Some(refusal) = cluster_status::refusal(&nodes) {
            return Err(CliError::failed(refusal));
        }
        if Instant::now() + RETRY_INTERVAL > deadline {
            let endpoints: Vec<&str> = common.endpoints.iter().map(Endpoint::as_str).collect();
            return Err(CliError::failed(format!(
                "no node at {} reports the address of its replicator: start a node, or give --replicators HOST:PORT,...",
                endpoints.join(", ")
            )));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The node of a member that cannot name its replicator now. It may come back with operations that the others have dropped.
fn restarting_member(node: &NodeObservation) -> Option<Endpoint> {
    let may_return = match &node.status {
        Some(view) => {
            view.cluster_id != 0 && !member::is_removed(view) && member::replicator_address(view).is_empty()
        }
        None => {
            node.unreachable_node.is_some()
                && !matches!(
                    node.unreachable_reason(),
                    Some(UnreachableReason::OtherNode | UnreachableReason::NoPortForward)
                )
        }
    };
    Endpoint::parse(&node.endpoint).ok().filter(|_| may_return)
}

/// The replicators that the nodes report, without repetition.
fn reported_replicators(nodes: &[NodeObservation]) -> DiscoveredReplicators {
    let mut found = DiscoveredReplicators::default();
    for node in nodes {
        let Some(view) = &node.status else {
            let error = node.error();
            found.missing.push(format!(
                "the node at {} does not report it: {error}",
                node.endpoint
            ));
            continue;
        };
        match Endpoint::parse(member::replicator_address(view)) {
            Ok(replicator) if found.endpoints.contains(&replicator) => {}
            Ok(replicator) => found.endpoints.push(replicator),
            Err(_) => found.missing.push(format!(
                "node {} at {} does not report it: start it, or give --replicators HOST:PORT,...",
                view.node, node.endpoint
            )),
        }
    }
    found
}

fn default_replicators() -> Result<Vec<Endpoint>, CliError> {
    EndpointList::on_localhost(FIRST_PORT)
        .map(|endpoints| endpoints.0)
        .map_err(CliError::usage)
}

/// The replicators that respond and, if given, belong to the cluster.
async fn reachable(
    common: &CommandContext,
    replicators: &[Endpoint],
    cluster: Option<u64>,
) -> Result<Vec<Endpoint>, CliError> {
    let log = common.log_of(replicators.to_vec(), Options::default())?;
    let mut requests = JoinSet::new();
    for (position, replicator) in replicators.iter().cloned().enumerate() {
        let log = log.clone();
        requests.spawn(async move {
            let status = log.status_of(&replicator, RESPONSE_TIMEOUT).await;
            (position, replicator, status)
        });
    }
    let mut responses = requests.join_all().await;
    responses.sort_by_key(|(position, ..)| *position);
    let is_member = |status: GetLogStatusResponse| cluster.is_none_or(|cluster| status.cluster_id == cluster);
    let members = responses
        .into_iter()
        .filter_map(|(_, replicator, status)| status.is_ok_and(is_member).then_some(replicator));
    Ok(members.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{healthy, replicator, unreachable};

    #[test]
    fn nodes_name_their_replicators() {
        let mut nodes = [healthy(1), healthy(2), healthy(3), unreachable(4)];
        let addresses = ["r1:6001", "r1:6001", ""];
        for (node, address) in nodes.iter_mut().zip(addresses) {
            replicator(node.status.as_mut().unwrap()).client_address = address.to_owned();
        }
        let found = reported_replicators(&nodes);
        assert_eq!(found.endpoints, [Endpoint::parse("r1:6001").unwrap()]);
        assert_eq!(found.missing.len(), 2, "{found:?}");
        nodes[3].unreachable_node = Some(4);
        let awaited = nodes.map(|node| restarting_member(&node).is_some());
        assert_eq!(awaited, [false, false, true, true]);
    }
}
