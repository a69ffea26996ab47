//! `verify`: checks that all replicators and nodes hold the same operations, that no chunk is damaged, and that state machines
//! gave the same results.

mod compare;
mod report;
mod results;
mod scrub;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use raftlog_client::{Client, Endpoint, OperationLog, Options, ResultComparison};
use raftlog_proto::v1::{GetLogStatusResponse, GetResultHashesResponse, NodeStatus};

use crate::{
    cluster::{
        cluster_status,
        replicators::{self, DiscoveredReplicators},
        retained::is_expired,
    },
    settings::{common::CommandContext, flags::duration},
    terminal::{failure::CliError, output::BufferedStdout, text},
};
use compare::{
    LogComparisonOutcome, LogDivergence, ReplicaIndex, ReplicaLogRange, RunningHashLookup, compare, has_hash,
};
use report::{
    AgreeingReplicatorGroupView, ComparedOperationView, LogDivergenceView, RunningLogHashes,
    VerifiedNodeView, VerifiedReplicatorView, VerifyReport,
};
use results::VerifyApplyResultsSection;
use scrub::ChunkScrubView;

/// The time that the replicators get to receive the operations that the nodes have committed.
const LAG_MAX: Duration = Duration::from_secs(2);
/// Interval between status requests while they do.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between requests for results, which are larger, while the replicators execute operations.
const RESULTS_INTERVAL: Duration = Duration::from_millis(200);
/// By default, a scrub gets this long. Scripts expect the command to end soon, however long the history is.
const SCRUB_WAIT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Time limit for the answer of each node and replicator
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    timeout: Duration,
    /// Fail unless each replicator has scrubbed all its chunks, at 32 MiB/s, within this time [default: wait 30s, and say what is left]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    scrub_timeout: Option<Duration>,
    /// Ask for no scrub, and report only the damage that the replicators know of
    #[arg(long, conflicts_with = "scrub_timeout")]
    no_scrub: bool,
}

/// Compares all replicas and prints a report. Fails unless all of them responded and agree.
pub(crate) async fn run(common: &CommandContext, arguments: &VerifyArgs) -> Result<(), CliError> {
    let bar = progress_bar();
    let report = verify(common, arguments, &bar).await;
    bar.finish_and_clear();
    let report = report?;
    BufferedStdout::stdout().result(
        common.output,
        &report,
        || report.render(),
        || report.equal_up_to.to_string(),
    )?;
    let unfinished = arguments
        .scrub_timeout
        .and_then(|_| report.chunks.iter().find_map(ChunkScrubView::unchecked));
    match report.problem().or(unfinished) {
        None => Ok(()),
        Some(problem) => Err(CliError::failed(problem)),
    }
}

fn progress_bar() -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    bar.enable_steady_tick(Duration::from_millis(100));
    match ProgressStyle::with_template("{spinner} {msg}, {elapsed}") {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

async fn verify(
    common: &CommandContext,
    arguments: &VerifyArgs,
    bar: &ProgressBar,
) -> Result<VerifyReport, CliError> {
    let timeout = arguments.timeout;
    bar.set_message("requesting the status of nodes and replicators");
    let options = Options {
        timeout,
        ..Options::default()
    };
    let DiscoveredReplicators {
        endpoints: replicators,
        missing,
    } = replicators::find(common, timeout).await?;
    // A majority counts all of them.
    let members = replicators.len() + missing.len();
    let client = common.client_of(nodes(common, options, timeout).await?, options)?;
    let nodes = fetch_node_statuses(&client, timeout).await;
    let committed = nodes.values().flatten().map(|status| status.commit_index).max();
    let mut lookup = ReplicatorHashFetcher {
        replicators: &replicators,
        log: common.log_of(replicators.clone(), options)?,
        timeout,
        bar,
    };
    let statuses = lookup.statuses(committed.unwrap_or(0)).await;
    let lacks_hash = |status: &GetLogStatusResponse| status.commit_index > 0 && status.commit_hash == 0;
    if statuses.values().flatten().any(lacks_hash) {
        return Err(CliError::failed(
            "nothing was compared, as this client gets no hashes: use a client with the permission read without prefixes",
        ));
    }
    let node_clusters = client.endpoints().into_iter().zip(nodes.values());
    let node_clusters = node_clusters.filter_map(|(endpoint, status)| {
        Some((format!("node at {endpoint}"), status.as_ref().ok()?.cluster_id))
    });
    let replicator_clusters = replicators.iter().zip(statuses.values());
    let replicator_clusters = replicator_clusters.filter_map(|(endpoint, status)| {
        Some((
            format!("replicator at {endpoint}"),
            status.as_ref().ok()?.cluster_id,
        ))
    });
    check_clusters(node_clusters.chain(replicator_clusters))?;
    let mut held = BTreeMap::new();
    for (&replica, status) in &statuses {
        if let Ok(status) = status {
            held.insert(
                replica,
                ReplicaLogRange {
                    first: status.first_index,
                    commit: status.commit_index,
                    hash: commit_hashes(status).combined(),
                },
            );
        }
    }
    let outcome = compare(&held, members, &mut lookup).await;
    let node_views = compare_nodes(&client.endpoints(), &nodes, &statuses, &outcome, &lookup).await;
    let mut differences = Vec::new();
    for difference in &outcome.differences {
        differences.push(view(difference, &held, &statuses, &mut lookup).await);
    }
    // After different operations, results differ as well.
    held.retain(|replica, _| outcome.agree.contains(replica));
    let results = lookup.results(&held).await;
    let clusters = results.iter().map(|results| results.cluster_id);
    let cluster = clusters.max().unwrap_or(0);
    let results = ResultComparison::new(cluster, members, &results);
    let views = replicators.iter().zip(0..).map(|(endpoint, replica)| {
        let status = statuses.get(&replica);
        let answered = status.and_then(|status| status.as_ref().ok());
        let unreachable = status
            .and_then(|status| status.as_ref().err())
            .map(|why| format!("{why:#}"));
        VerifiedReplicatorView {
            endpoint: endpoint.to_string(),
            node: answered.map_or(0, |status| status.node),
            first_index: answered.map_or(0, |status| status.first_index),
            commit_index: answered.map_or(0, |status| status.commit_index),
            agrees: outcome.agree.contains(&replica),
            problem: unreachable.or_else(|| outcome.excluded.get(&replica).cloned()),
        }
    });
    let missing = missing.into_iter().map(|problem| VerifiedReplicatorView {
        problem: Some(problem),
        ..VerifiedReplicatorView::default()
    });
    let report = VerifyReport::new(
        views.chain(missing).collect(),
        node_views,
        differences,
        VerifyApplyResultsSection(results),
    );
    let wait = (!arguments.no_scrub).then_some(arguments.scrub_timeout.unwrap_or(SCRUB_WAIT));
    Ok(report.with_chunks(lookup.chunks(&statuses, &nodes, wait).await))
}

/// The addresses of all nodes to compare. If the user gives the replicators too, a member that is known only from other members counts only
/// if it responds, because it may be out of reach from here.
async fn nodes(
    common: &CommandContext,
    options: Options,
    timeout: Duration,
) -> Result<Vec<Endpoint>, CliError> {
    let client = common.client(options)?;
    let nodes = cluster_status::fetch_distinct(&client, timeout, common.origin).await;
    let is_compared = |node: &&raftlog_health::NodeObservation| {
        node.unreachable_member.is_none() || common.replicators.is_none()
    };
    let endpoints = nodes
        .iter()
        .filter(is_compared)
        .map(|node| Endpoint::parse(&node.endpoint));
    endpoints.collect::<Result<_, _>>().map_err(CliError::failed)
}

/// Fails if the replicas, each with its cluster ID or 0, belong to different clusters. Their logs differ although each is intact.
fn check_clusters(replicas: impl Iterator<Item = (String, u64)>) -> Result<(), CliError> {
    let mut members = replicas.filter(|(_, cluster)| *cluster != 0);
    let Some((first, expected)) = members.next() else {
        return Ok(());
    };
    match members.find(|(_, cluster)| *cluster != expected) {
        None => Ok(()),
        Some((other, cluster)) => Err(CliError::failed(format!(
            "nothing was compared: the {first} belongs to cluster {}, and the {other} to cluster {}; give --endpoints and --replicators \
             of the same cluster",
            text::id(expected),
            text::id(cluster)
        ))),
    }
}

type StatusResponses<T> = BTreeMap<usize, anyhow::Result<T>>;

async fn fetch_node_statuses(client: &Client, timeout: Duration) -> StatusResponses<NodeStatus> {
    let requests = client.endpoints().into_iter().map(|endpoint| {
        let client = client.clone();
        tokio::spawn(async move {
            let status = client.status_of(&endpoint, timeout).await?;
            if status.access_rules && status.commit_hash.is_none() {
                return Ok(client
                    .status_with_token(&endpoint, timeout)
                    .await
                    .unwrap_or(status));
            }
            Ok(status)
        })
    });
    join_all(requests.collect()).await
}

/// Waits for all responses and returns them by the position of their request.
async fn join_all<T>(
    requests: Vec<tokio::task::JoinHandle<Result<T, raftlog_client::Error>>>,
) -> StatusResponses<T> {
    let mut responses = BTreeMap::new();
    for (number, task) in requests.into_iter().enumerate() {
        let response = match task.await {
            Ok(response) => response.map_err(anyhow::Error::msg),
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        };
        responses.insert(number, response);
    }
    responses
}

/// Sends requests to the replicators.
struct ReplicatorHashFetcher<'a> {
    replicators: &'a [Endpoint],
    log: OperationLog,
    timeout: Duration,
    bar: &'a ProgressBar,
}

impl ReplicatorHashFetcher<'_> {
    /// Returns the status of all replicators once any of them holds the operations up to `committed`, or after [`LAG_MAX`].
    async fn statuses(&self, committed: u64) -> StatusResponses<GetLogStatusResponse> {
        let deadline = Instant::now() + LAG_MAX;
        loop {
            let requests = self.replicators.iter().cloned().map(|endpoint| {
                let log = self.log.clone();
                let timeout = self.timeout;
                tokio::spawn(async move { log.status_of(&endpoint, timeout).await })
            });
            let statuses = join_all(requests.collect()).await;
            let held = statuses
                .values()
                .flatten()
                .map(|status| status.commit_index)
                .max();
            if held.is_none_or(|held| held >= committed) || Instant::now() > deadline {
                return statuses;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the hashes of the results of these replicators, once they have executed the operations that they hold, or after [`LAG_MAX`].
    /// Replicators that do not or cannot respond are left out: their results are unknown.
    async fn results(&self, held: &BTreeMap<ReplicaIndex, ReplicaLogRange>) -> Vec<GetResultHashesResponse> {
        self.bar.set_message("comparing results");
        let deadline = Instant::now() + LAG_MAX;
        loop {
            let replicas = held
                .iter()
                .filter_map(|(&replica, held)| Some((self.replicators.get(replica)?.clone(), held.commit)));
            let (endpoints, commits): (Vec<_>, Vec<_>) = replicas.unzip();
            let requests = endpoints.into_iter().map(|endpoint| {
                let log = self.log.clone();
                let timeout = self.timeout;
                tokio::spawn(async move { log.result_hashes_of(&endpoint, 0, timeout).await })
            });
            let responses = join_all(requests.collect()).await.into_values().zip(commits);
            let responses = responses.filter_map(|(response, commit)| Some((response.ok()??, commit)));
            let responses: Vec<_> = responses.collect();
            let is_behind = |(results, commit): &(GetResultHashesResponse, u64)| {
                !results.results.is_empty() && results.executed_index < *commit
            };
            if !responses.iter().any(is_behind) || Instant::now() > deadline {
                return responses.into_iter().map(|(results, _)| results).collect();
            }
            tokio::time::sleep(RESULTS_INTERVAL).await;
        }
    }

    async fn operation(&self, replica: ReplicaIndex, index: u64) -> anyhow::Result<ComparedOperationView> {
        let endpoint = self.replicators.get(replica).context("no such replicator")?;
        self.bar.set_message(format!("comparing index {index}"));
        let operation = self.log.operation_of(endpoint, index, self.timeout).await;
        operation
            .map(|operation| ComparedOperationView::new(&operation))
            .map_err(anyhow::Error::msg)
    }
}

impl RunningHashLookup for ReplicatorHashFetcher<'_> {
    async fn hash(&mut self, replica: ReplicaIndex, index: u64) -> anyhow::Result<Option<u64>> {
        match self.operation(replica, index).await {
            Err(error) if error.downcast_ref().is_some_and(is_expired) => Ok(None),
            found => Ok(Some(found?.hashes.combined())),
        }
    }
}

/// Adds the operation that each group of replicators holds at the index of a difference.
async fn view(
    difference: &LogDivergence,
    held: &BTreeMap<ReplicaIndex, ReplicaLogRange>,
    statuses: &StatusResponses<GetLogStatusResponse>,
    lookup: &mut ReplicatorHashFetcher<'_>,
) -> LogDivergenceView {
    let mut sides = Vec::new();
    for side in &difference.sides {
        let mut at = None;
        for &replica in side {
            let has_operation = held
                .get(&replica)
                .is_some_and(|held| has_hash(*held, difference.index));
            if at.is_none() && has_operation {
                at = lookup.operation(replica, difference.index).await.ok();
            }
        }
        let numbers = side
            .iter()
            .filter_map(|replica| statuses.get(replica)?.as_ref().ok());
        let endpoints = side.iter().filter_map(|&replica| lookup.replicators.get(replica));
        sides.push(AgreeingReplicatorGroupView {
            nodes: numbers.map(|status| status.node).collect(),
            replicators: endpoints.map(Endpoint::to_string).collect(),
            at,
        });
    }
    LogDivergenceView {
        index: difference.index,
        at_the_latest: difference.at_the_latest,
        majority: difference.has_majority,
        sides,
    }
}

/// Compares the hashes of each node with the replicators that agree.
async fn compare_nodes(
    endpoints: &[Endpoint],
    nodes: &StatusResponses<NodeStatus>,
    statuses: &StatusResponses<GetLogStatusResponse>,
    outcome: &LogComparisonOutcome,
    lookup: &ReplicatorHashFetcher<'_>,
) -> Vec<VerifiedNodeView> {
    let agreeing = outcome
        .agree
        .iter()
        .filter_map(|replica| Some((*replica, statuses.get(replica)?.as_ref().ok()?)));
    let agreeing: Vec<_> = agreeing.collect();
    let mut views = Vec::new();
    for (endpoint, status) in endpoints.iter().zip(nodes.values()) {
        let known = status.as_ref().ok();
        let view = VerifiedNodeView {
            endpoint: endpoint.to_string(),
            changed_result_index: known.and_then(raftlog_health::member::changed_result),
            differing_output_index: known.and_then(raftlog_health::member::differing_output),
            dropped_fields: known
                .map_or_default(raftlog_health::member::dropped_fields)
                .to_vec(),
            ..VerifiedNodeView::default()
        };
        views.push(match status {
            Err(why) => VerifiedNodeView {
                problem: Some(format!("{why:#}")),
                ..view
            },
            Ok(status) => {
                let agrees = compare_node(status, &agreeing, lookup).await;
                VerifiedNodeView {
                    node: status.node,
                    commit_index: status.commit_index,
                    agrees: agrees
                        .as_ref()
                        .ok()
                        .map(|agreement| *agreement != NodeLogAgreement::Differs),
                    attributes_unchecked: matches!(agrees, Ok(NodeLogAgreement::DataOnly)),
                    problem: agrees.err().map(|why| format!("{why:#}")),
                    ..view
                }
            }
        });
    }
    views
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeLogAgreement {
    Full,
    /// The attributes could not be compared.
    DataOnly,
    Differs,
}

fn commit_hashes(status: &GetLogStatusResponse) -> RunningLogHashes {
    RunningLogHashes {
        running: status.commit_hash,
        attributes: status.commit_attributes_hash,
    }
}

/// Whether a node agrees with the replicators; an error if it cannot be compared.
async fn compare_node(
    status: &NodeStatus,
    agreeing: &[(ReplicaIndex, &GetLogStatusResponse)],
    lookup: &ReplicatorHashFetcher<'_>,
) -> anyhow::Result<NodeLogAgreement> {
    let index = status.commit_index;
    if index == 0 {
        return Ok(NodeLogAgreement::Full);
    }
    let hash = status
        .commit_hash
        .context("it does not report the running hash of its committed operations")?;
    let holds = |log: &GetLogStatusResponse| {
        has_hash(
            ReplicaLogRange {
                first: log.first_index,
                commit: log.commit_index,
                hash: 0,
            },
            index,
        )
    };
    let Some(&(replica, log)) = agreeing.iter().find(|(_, log)| holds(log)) else {
        return Err(anyhow!(
            "no replicator that agrees with the others holds index {index}, up to which it committed"
        ));
    };
    let hashes_at = async |index| {
        if index == log.commit_index {
            return Ok(commit_hashes(log));
        }
        lookup.operation(replica, index).await.map(|at| at.hashes)
    };
    let committed = hashes_at(index).await?;
    if committed.running != hash {
        return Ok(NodeLogAgreement::Differs);
    }
    // A node reports its attributes hash only for its last operation, which under load is committed a moment later.
    let deadline = Instant::now() + LAG_MAX;
    let last = loop {
        if status.last_index == index || committed.attributes == 0 {
            break committed;
        }
        match hashes_at(status.last_index).await {
            Ok(last) if last.running == status.running_hash => break last,
            Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            _ => return Ok(NodeLogAgreement::DataOnly),
        }
    };
    let is_equal = last.attributes == 0 || last.attributes == status.attributes_hash;
    Ok(if is_equal {
        NodeLogAgreement::Full
    } else {
        NodeLogAgreement::Differs
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_of_different_clusters_are_not_compared() {
        let check = |clusters: [u64; 3]| {
            let names = ["node at n:1", "replicator at r:1", "replicator at r:2"];
            check_clusters(names.map(str::to_owned).into_iter().zip(clusters))
        };
        for clusters in [[0, 0, 0], [7, 7, 7], [0, 7, 7], [7, 0, 7]] {
            assert_eq!(check(clusters), Ok(()), "{clusters:?}");
        }
        let Err(CliError::Exit { message, .. }) = check([7, 7, 8]) else {
            panic!("different clusters were compared")
        };
        let expected = "the node at n:1 belongs to cluster 0000000000000007, and the replicator at r:2 to cluster 0000000000000008;";
        assert!(message.contains(expected), "{message}");
    }
}
