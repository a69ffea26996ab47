//! Lists parked operations, and sends commands to the replicators that execute.

use std::time::Duration;

use clap::Args;
use raftlog_client::{Client, Error, Options};
use raftlog_proto::{
    reason,
    v1::{
        ControlExecutionRequest, ListParkedRequest, ParkedOperation, ParkedSelection, ParkedState,
        control_execution_request::Command,
    },
};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::{
    attributes,
    cluster_status::{self, EVENT_STORE_LEVEL},
    common::Common,
    diagnosis::Situation,
    failure::{Failure, REFUSED},
    flags::duration,
    output::Output,
    text,
};

/// Time limit for the status of each node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Stands for the leader in a request, where only its replicator executes.
const LEADER: u32 = 0;

/// Flags of all commands for parked operations and executors.
#[derive(Clone, Debug, Args)]
pub(crate) struct TargetArgs {
    /// Only the replicator of this node [default: that of the leader with --execute-on leader, otherwise all]
    #[arg(long, global = true, value_name = "NODE", value_parser = clap::value_parser!(u32).range(1..))]
    node: Option<u32>,
    /// Time limit for each replicator
    #[arg(long, global = true, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    timeout: Duration,
}

/// A parked operation, without its data.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct Parked {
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
}

impl Parked {
    /// The error, or where it is: errors are not replicated, so a later leader lacks them.
    pub(crate) fn error_or_hint(&self) -> &str {
        match self.kind {
            ParkedState::GivenUp | ParkedState::Retrying if self.error.is_empty() => {
                "the error is in the log of the previous leader's replicator"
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
        }
    }
}

/// The replicators that a command is for.
pub(crate) struct Targets {
    client: Client,
    /// Never empty.
    nodes: Vec<u32>,
}

impl Targets {
    pub(crate) async fn find(common: &Common, arguments: &TargetArgs) -> Result<Self, Failure> {
        let client = common.client(Options {
            timeout: arguments.timeout,
            ..Options::default()
        })?;
        let limit = ANSWER_TIMEOUT.min(arguments.timeout);
        let views = cluster_status::fetch_distinct(&client, limit, common.origin).await;
        let situation = Situation::new(&views);
        if !situation.has_members() {
            return Err(Failure::Exit {
                code: REFUSED,
                message: "no member of a cluster answered: check --endpoints, and see `raftctl status`"
                    .to_owned(),
            });
        }
        if situation
            .members
            .iter()
            .all(|view| view.feature_level_max < EVENT_STORE_LEVEL)
        {
            return Err(Failure::Exit {
                code: REFUSED,
                message: "the nodes are of a version without this command: upgrade them and their replicators first".to_owned(),
            });
        }
        let nodes = arguments
            .node
            .map_or_else(|| executing(&situation), |node| vec![node]);
        Ok(Self { client, nodes })
    }

    /// The selected operations of all replicators that answer, by index, and the failure of the others.
    pub(crate) async fn list(
        &self,
        selection: Option<ParkedSelection>,
    ) -> (Vec<Parked>, Result<(), Failure>) {
        let answers = self
            .each(|client, node| pages(client, node, selection.clone()))
            .await;
        let (mut all, mut errors) = (Vec::new(), Vec::new());
        for (node, answer) in answers {
            match answer {
                Ok(parked) => all.extend(parked),
                Err(error) => errors.push((node, error)),
            }
        }
        all.sort_by_key(|parked| (parked.index, parked.node));
        (all, verdict(errors, self.nodes.len()))
    }

    /// Sends a command to all replicators, and prints what it did. `describe` makes a sentence for a number of operations.
    pub(crate) async fn control(
        &self,
        common: &Common,
        command: Command,
        describe: impl Fn(u64) -> String,
    ) -> Result<(), Failure> {
        let send = |client: Client, node| {
            let command = Some(command.clone());
            async move {
                client
                    .control_execution(ControlExecutionRequest { node, command })
                    .await
            }
        };
        let (mut effects, mut errors) = (Vec::new(), Vec::new());
        for (node, answer) in self.each(send).await {
            match answer {
                Ok(answer) => effects.push(Effect {
                    node: answer.node,
                    operations: answer.operations,
                    on_leader: answer.on_leader,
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
            return verdict(errors, failed);
        }
        let operations = effects.iter().map(|effect| effect.operations).max().unwrap_or(0);
        let done = Done {
            operations,
            replicators: &effects,
        };
        let lines = effects.iter().map(|effect| match describe(effect.operations) {
            sentence if effect.on_leader => sentence,
            sentence => format!("Node {}: {}", effect.node, crate::diagnosis::continued(&sentence)),
        });
        let lines: Vec<String> = lines.collect();
        Output::stdout().result(
            common.output,
            &done,
            || lines.join("\n"),
            || operations.to_string(),
        )?;
        verdict(errors, self.nodes.len())
    }

    /// Calls all replicators at the same time, and returns the answers by node.
    async fn each<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        call: impl Fn(Client, u32) -> F,
    ) -> Vec<(u32, T)> {
        let mut calls = JoinSet::new();
        for &node in &self.nodes {
            let call = call(self.client.clone(), node);
            calls.spawn(async move { (node, call.await) });
        }
        let mut answers = calls.join_all().await;
        answers.sort_by_key(|(node, _)| *node);
        answers
    }
}

#[derive(Serialize)]
struct Done<'a> {
    /// The most that the command has applied to at one replicator.
    operations: u64,
    replicators: &'a [Effect],
}

#[derive(Serialize)]
struct Effect {
    node: u32,
    operations: u64,
    /// It executes for the whole cluster.
    on_leader: bool,
}

/// What the replicators that answer in time know about an operation, if they have parked it.
pub(crate) async fn find(
    common: &Common,
    situation: &Situation<'_>,
    index: u64,
    timeout: Duration,
) -> Vec<Parked> {
    let may_hold = situation
        .members
        .iter()
        .filter_map(|view| view.executor.as_ref()?.parked.as_ref());
    let mut may_hold = may_hold.filter(|parked| parked.operations > 0 && parked.first_index <= index);
    let options = Options {
        timeout,
        ..Options::default()
    };
    let (Some(_), Ok(client)) = (may_hold.next(), common.client(options)) else {
        return Vec::new();
    };
    let nodes = executing(situation);
    let selection = ParkedSelection {
        indexes: vec![index],
        ..ParkedSelection::default()
    };
    Targets { client, nodes }.list(Some(selection)).await.0
}

/// The nodes whose replicators execute.
fn executing(situation: &Situation<'_>) -> Vec<u32> {
    let mut executors = situation
        .members
        .iter()
        .filter_map(|view| view.executor.as_ref())
        .peekable();
    if executors.peek().is_some() && executors.all(|executor| executor.on_leader) {
        return vec![LEADER];
    }
    let latest = situation.leading().or(situation.members.first().copied());
    let mut nodes: Vec<u32> = latest
        .iter()
        .flat_map(|view| &view.members)
        .map(|member| member.node)
        .collect();
    nodes.sort_unstable();
    nodes.dedup();
    if nodes.is_empty() { vec![LEADER] } else { nodes }
}

async fn pages(client: Client, node: u32, selection: Option<ParkedSelection>) -> Result<Vec<Parked>, Error> {
    let mut all: Vec<Parked> = Vec::new();
    loop {
        let after_index = all.last().map_or(0, |last| last.index);
        let request = ListParkedRequest {
            node,
            selection: selection.clone(),
            after_index,
            limit: 0,
        };
        let page = client.list_parked(request).await?;
        let later = page
            .operations
            .into_iter()
            .filter(|operation| operation.index > after_index);
        let before = all.len();
        all.extend(later.map(|operation| Parked::of(operation, page.node)));
        if !page.more || all.len() == before {
            return Ok(all);
        }
    }
}

fn is_not_applicable(error: &Error) -> bool {
    matches!(error, Error::Refused { reason, .. } if reason == reason::NOT_APPLICABLE)
}

/// Fails if any of `asked` replicators has failed. The exit code says that nothing was done only if that holds for all.
fn verdict(errors: Vec<(u32, Error)>, asked: usize) -> Result<(), Failure> {
    let nodes: Vec<u32> = errors.iter().map(|(node, _)| *node).collect();
    let errors = errors.into_iter().map(|(_, error)| error);
    let Some(error) = errors.min_by_key(|error| !matches!(error, Error::Unknown { .. })) else {
        return Ok(());
    };
    if nodes.len() == asked {
        return Err(error.into());
    }
    let nodes: Vec<String> = nodes.iter().map(u32::to_string).collect();
    Err(Failure::failed(format!(
        "{error}; this lacks {}: repeat it with --node {}",
        text::count(nodes.len() as u64, "replicator"),
        nodes.join(", and --node ")
    )))
}
