//! Lists parked operations, and sends commands to the replicators that execute.

use std::time::Duration;

use clap::Args;
use raftlog_client::{Client, Error, Options};
use raftlog_health::{ClusterHealth, member, words};
use raftlog_proto::{
    reason,
    v1::{
        ControlExecutionRequest, ExecutionOutcome, ListParkedRequest, ParkedOperation, ParkedSelection,
        ParkedState, control_execution_request::Command,
    },
};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::{
    cluster::cluster_status,
    operation::attributes,
    settings::{common::CommandContext, flags::duration},
    terminal::{
        failure::{CliError, REJECTED},
        output::BufferedStdout,
        text,
    },
};

/// Time limit for the status of each node, and for the errors that its replicator knows.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Stands for the leader in a request, where only its replicator executes.
const LEADER: u32 = 0;

/// Flags of all commands for parked operations and executors.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReplicatorTargetFlags {
    /// Only the replicator of this node [default: that of the leader with --execute-on leader, otherwise all]
    #[arg(long, global = true, value_name = "NODE", value_parser = clap::value_parser!(u32).range(1..))]
    node: Option<u32>,
    /// Time limit for each replicator
    #[arg(long, global = true, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    timeout: Duration,
}

/// A parked operation, without its data.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct ParkedOperationView {
    pub(crate) index: u64,
    pub(crate) subject: String,
    /// `waiting`, `retrying` or `given-up`.
    pub(crate) state: &'static str,
    pub(crate) attempts: u64,
    pub(crate) error: String,
    pub(crate) time: Option<String>,
    pub(crate) bytes: u64,
    /// The node whose replicator holds it.
    pub(crate) node: u32,
    #[serde(skip)]
    pub(crate) kind: ParkedState,
    /// The leader's term at the time of the error; 0 if that is unknown.
    #[serde(skip)]
    error_term: u64,
}

/// The responses of replicators to a request for parked operations.
#[derive(Debug, Default)]
pub(crate) struct ParkedOperationListing {
    /// By index.
    pub(crate) parked: Vec<ParkedOperationView>,
    /// The outcomes of the operations that were selected by index: each index, the node that knows, and the outcome.
    pub(crate) outcomes: Vec<(u64, u32, ExecutionOutcome)>,
    /// Only the leader's replicator executes, so one response holds for the whole cluster.
    pub(crate) on_leader: bool,
}

impl ParkedOperationView {
    /// The error, or where it is: errors are not replicated, so only the replicator that made the attempt has them.
    pub(crate) fn error_or_hint(&self) -> &str {
        match self.kind {
            ParkedState::GivenUp | ParkedState::Retrying if self.error.is_empty() => {
                "only the replicator of a previous leader has the error, and it does not answer or was replaced"
            }
            _ => &self.error,
        }
    }

    pub(crate) fn of(operation: ParkedOperation, node: u32) -> Self {
        let kind = operation.state();
        Self {
            index: operation.index,
            subject: operation.subject,
            state: match kind {
                ParkedState::Waiting => "waiting",
                ParkedState::Retrying => "retrying",
                ParkedState::GivenUp => "given-up",
                ParkedState::Unspecified => "unknown",
            },
            attempts: operation.attempts,
            error: operation.error,
            time: attributes::time(operation.time_micros),
            bytes: operation.bytes,
            node,
            kind,
            error_term: operation.error_term,
        }
    }

    /// Whether it has failed, perhaps under another leader than that of `term`.
    fn may_lack_error(&self, term: u64) -> bool {
        self.kind != ParkedState::Waiting && (self.error.is_empty() || self.error_term < term)
    }

    /// Takes the failure that another member knows of the same operation, if it is later.
    fn take_later_error(&mut self, other: Self) {
        let age = |it: &Self| (!it.error.is_empty(), it.error_term);
        if self.kind != ParkedState::Waiting && age(&other) > age(self) {
            self.attempts = other.attempts;
            self.error = other.error;
            self.error_term = other.error_term;
        }
    }
}

/// The replicators that a command is for.
pub(crate) struct TargetReplicators {
    client: Client,
    /// Never empty.
    nodes: Vec<u32>,
    /// All members. The node that is called passes a request on, so one address is enough.
    members: Vec<u32>,
    /// The latest term that a member reports.
    term: u64,
}

impl TargetReplicators {
    pub(crate) async fn find(
        common: &CommandContext,
        arguments: &ReplicatorTargetFlags,
    ) -> Result<Self, CliError> {
        let client = client(common, arguments.timeout)?;
        crate::cluster::listening::wait_for_names(&common.endpoints, arguments.timeout).await;
        let limit = RESPONSE_TIMEOUT.min(arguments.timeout);
        let views = cluster_status::fetch_distinct(&client, limit, common.origin).await;
        let health = ClusterHealth::new(&views);
        if !health.has_members() {
            return Err(CliError::Exit {
                code: REJECTED,
                message: cluster_status::no_member(&views),
            });
        }
        let mut targets = Self::executing(client, &health);
        if let Some(node) = arguments.node {
            targets.nodes = vec![node];
        } else if health.members.iter().all(|view| member::executor(view).is_none())
            && targets.executes_on_leader().await
        {
            targets.nodes = vec![LEADER];
        }
        Ok(targets)
    }

    /// The replicators that execute, as far as the members tell.
    fn executing(client: Client, health: &ClusterHealth<'_>) -> Self {
        let members = health.configuration.iter();
        let mut members: Vec<u32> = members.map(|member| member.node).collect();
        members.sort_unstable();
        members.dedup();
        let nodes = if members.is_empty() || is_on_leader(health) {
            vec![LEADER]
        } else {
            members.clone()
        };
        let terms = health.members.iter().map(|view| view.term);
        Self {
            client,
            nodes,
            members,
            term: terms.max().unwrap_or(0),
        }
    }

    /// Asks a replicator whether only the leader executes, for the case that no status says so.
    async fn executes_on_leader(&self) -> bool {
        let request = ListParkedRequest {
            limit: 1,
            ..ListParkedRequest::default()
        };
        self.client
            .list_parked(request)
            .await
            .is_ok_and(|page| page.on_leader)
    }

    /// The selected operations of all replicators that respond, and the failure of the others.
    pub(crate) async fn list(
        &self,
        selection: &ParkedSelection,
    ) -> (ParkedOperationListing, Result<(), CliError>) {
        let responses = self
            .call_each(&self.nodes, |client, node| {
                list_all_pages(client, node, selection.clone())
            })
            .await;
        let mut all = ParkedOperationListing::default();
        let mut errors = Vec::new();
        for (node, response) in responses {
            match response {
                Ok(listing) => {
                    all.parked.extend(listing.parked);
                    all.outcomes.extend(listing.outcomes);
                    all.on_leader = listing.on_leader && self.nodes.len() == 1;
                }
                Err(error) => errors.push((node, error)),
            }
        }
        all.parked.sort_by_key(|parked| (parked.index, parked.node));
        if all.on_leader {
            self.add_errors(&mut all.parked, selection).await;
        }
        (all, exit_result(errors, self.nodes.len()))
    }

    /// Adds the errors that earlier leaders have seen to the list of one replicator. Members that do not respond in time are left out.
    async fn add_errors(&self, parked: &mut [ParkedOperationView], selection: &ParkedSelection) {
        let Some(lacking) = parked.iter().find(|parked| parked.may_lack_error(self.term)) else {
            return;
        };
        let mut others = self.members.clone();
        others.retain(|node| *node != lacking.node);
        let responses = self.copies_at(&others, selection).await.into_iter();
        for other in responses.flat_map(|listing| listing.parked) {
            if let Ok(at) = parked.binary_search_by_key(&other.index, |parked| parked.index) {
                parked[at].take_later_error(other);
            }
        }
    }

    /// The outcomes that any member knows. They stand in for those of a leader's replicator that is catching up.
    async fn outcomes_at_members(&self, selection: &ParkedSelection) -> ParkedOperationListing {
        let copies = self.copies_at(&self.members, selection).await;
        ParkedOperationListing {
            parked: Vec::new(),
            outcomes: copies.into_iter().flat_map(|listing| listing.outcomes).collect(),
            on_leader: true,
        }
    }

    /// The lists of the replicators of these nodes, as far as they respond in time.
    async fn copies_at(&self, nodes: &[u32], selection: &ParkedSelection) -> Vec<ParkedOperationListing> {
        let limit = RESPONSE_TIMEOUT.min(self.client.options().timeout);
        let ask = |client, node| tokio::time::timeout(limit, list_all_pages(client, node, selection.clone()));
        let responses = self.call_each(nodes, ask).await.into_iter();
        responses
            .filter_map(|(_, response)| response.ok()?.ok())
            .collect()
    }

    /// Sends a command to all replicators, and prints what it did. `describe` makes a sentence for a number of operations.
    pub(crate) async fn control(
        &self,
        common: &CommandContext,
        command: Command,
        describe: impl Fn(u64) -> String,
    ) -> Result<(), CliError> {
        let send = |client: Client, node| {
            let command = Some(command.clone());
            async move {
                client
                    .control_execution(ControlExecutionRequest { node, command })
                    .await
            }
        };
        let mut effects = Vec::new();
        let mut errors = Vec::new();
        for (node, response) in self.call_each(&self.nodes, send).await {
            match response {
                Ok(response) => effects.push(ReplicatorCommandResult {
                    node: response.node,
                    operations: response.operations,
                    on_leader: response.on_leader,
                }),
                Err(error) => errors.push((node, error)),
            }
        }
        // An operation may fail at only some of the replicators.
        if !effects.is_empty() || !errors.iter().all(|(_, error)| is_not_applicable(error)) {
            errors.retain(|(_, error)| !is_not_applicable(error));
        }
        if effects.is_empty() {
            let failed = errors.len();
            return exit_result(errors, failed);
        }
        let operations = effects.iter().map(|effect| effect.operations).max().unwrap_or(0);
        let done = ExecutorCommandReport {
            operations,
            replicators: &effects,
        };
        let lines = effects.iter().map(|effect| match describe(effect.operations) {
            sentence if effect.on_leader => sentence,
            sentence => format!("Node {}: {}", effect.node, words::uncapitalize(&sentence)),
        });
        let lines: Vec<String> = lines.collect();
        BufferedStdout::stdout().result(
            common.output,
            &done,
            || lines.join("\n"),
            || operations.to_string(),
        )?;
        exit_result(errors, self.nodes.len())
    }

    /// Calls the replicators of these nodes at the same time, and returns the responses by node.
    async fn call_each<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        nodes: &[u32],
        call: impl Fn(Client, u32) -> F,
    ) -> Vec<(u32, T)> {
        let mut calls = JoinSet::new();
        for &node in nodes {
            let call = call(self.client.clone(), node);
            calls.spawn(async move { (node, call.await) });
        }
        let mut responses = calls.join_all().await;
        responses.sort_by_key(|(node, _)| *node);
        responses
    }
}

#[derive(Serialize)]
struct ExecutorCommandReport<'a> {
    /// The highest number of operations that the command has affected at one replicator.
    operations: u64,
    replicators: &'a [ReplicatorCommandResult],
}

#[derive(Serialize)]
struct ReplicatorCommandResult {
    node: u32,
    operations: u64,
    /// It executes for the whole cluster.
    on_leader: bool,
}

/// Queries the replicators about these operations, for more than their status shows. Only responses that arrive in time count.
pub(crate) async fn find(
    common: &CommandContext,
    health: &ClusterHealth<'_>,
    indexes: Vec<u64>,
    timeout: Duration,
) -> ParkedOperationListing {
    let Ok(client) = client(common, timeout) else {
        return ParkedOperationListing::default();
    };
    let selection = ParkedSelection {
        indexes,
        ..ParkedSelection::default()
    };
    let targets = TargetReplicators::executing(client, health);
    match targets.list(&selection).await {
        (_, Err(_)) if is_on_leader(health) => targets.outcomes_at_members(&selection).await,
        (listing, _) => listing,
    }
}

/// Whether the members say that only the leader's replicator executes.
pub(crate) fn is_on_leader(health: &ClusterHealth<'_>) -> bool {
    let members = health.members.iter();
    let mut executors = members.filter_map(|view| member::executor(view)).peekable();
    executors.peek().is_some() && executors.all(|executor| executor.on_leader)
}

fn client(common: &CommandContext, timeout: Duration) -> Result<Client, CliError> {
    common.client(Options {
        timeout,
        ..Options::default()
    })
}

async fn list_all_pages(
    client: Client,
    node: u32,
    selection: ParkedSelection,
) -> Result<ParkedOperationListing, Error> {
    let mut parked: Vec<ParkedOperationView> = Vec::new();
    loop {
        let after_index = parked.last().map_or(0, |last| last.index);
        let request = ListParkedRequest {
            node,
            selection: Some(selection.clone()),
            after_index,
            limit: 0,
        };
        let page = client.list_parked(request).await?;
        let later = page
            .operations
            .into_iter()
            .filter(|operation| operation.index > after_index);
        let before = parked.len();
        parked.extend(later.map(|operation| ParkedOperationView::of(operation, page.node)));
        if !page.more || parked.len() == before {
            let known = |(index, outcome): (u64, i32)| Some((index, page.node, outcome.try_into().ok()?));
            return Ok(ParkedOperationListing {
                parked,
                outcomes: page.outcomes.into_iter().filter_map(known).collect(),
                on_leader: page.on_leader,
            });
        }
    }
}

fn is_not_applicable(error: &Error) -> bool {
    matches!(error, Error::Refused { reason, .. } if reason == reason::NOT_APPLICABLE)
}

/// Fails if any of `asked` replicators has failed. The exit code says that nothing was done only if that holds for all.
fn exit_result(errors: Vec<(u32, Error)>, asked: usize) -> Result<(), CliError> {
    let nodes: Vec<u32> = errors.iter().map(|(node, _)| *node).collect();
    let errors = errors.into_iter().map(|(_, error)| error);
    let Some(error) = errors.min_by_key(|error| !matches!(error, Error::Unknown { .. })) else {
        return Ok(());
    };
    if nodes.len() == asked {
        return Err(error.into());
    }
    let nodes: Vec<String> = nodes.iter().map(u32::to_string).collect();
    Err(CliError::failed(format!(
        "{error}; this lacks {}: repeat it with --node {}",
        text::count(nodes.len() as u64, "replicator"),
        nodes.join(", and --node ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_the_latest_term_is_shown() {
        let parked = |(error, error_term): (&str, u64)| {
            let operation = ParkedOperation {
                state: ParkedState::GivenUp.into(),
                error: error.to_owned(),
                error_term,
                ..ParkedOperation::default()
            };
            ParkedOperationView::of(operation, 1)
        };
        for (own, other, expected) in [
            (("", 0), ("of no term", 0), "of no term"),
            (("own", 2), ("later", 3), "later"),
            (("own", 4), ("earlier", 3), "own"),
            (("own", 0), ("", 0), "own"),
        ] {
            let mut own = parked(own);
            own.take_later_error(parked(other));
            assert_eq!(own.error, expected);
        }
    }
}
