//! `history accept-loss`: lets the members go on without history that none of them has.

use std::time::Duration;

use clap::{Args, Subcommand};
use raftlog_client::Client;
use raftlog_health::{ClusterHealth, history};
use raftlog_proto::v1::{AcceptHistoryLossRequest, NodeStatus};
use serde::Serialize;

use crate::{
    cluster::{cluster_status, status_collector::ClusterStatusCollector},
    settings::{common::CommandContext, flags::duration},
    terminal::{
        confirmation,
        failure::CliError,
        output::{BufferedStdout, OutputFormat},
    },
};

/// Time limit for the status of each node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum HistoryCommand {
    /// Let the history begin later, if no member has all of it
    ///
    /// Each member that lacks history gives up the operations before its node's log, which cannot be undone. Prefer a restore from the
    /// archive. Exits with 3 while a member has the history or may have it. Needs the permission admin.
    AcceptLoss(AcceptHistoryLossArgs),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AcceptHistoryLossArgs {
    /// Number of a node whose history is lost for good, so that it need not answer; may be repeated
    #[arg(long, value_name = "NODE")]
    lost: Vec<u32>,
    /// Change nothing, and print what each member would give up
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Time limit for each member
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    timeout: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AcceptHistoryLossPhase {
    Check,
    Accept,
}

#[derive(Serialize)]
struct HistoryLossReport {
    dry_run: bool,
    members: Vec<MemberHistoryLoss>,
}

#[derive(Serialize)]
struct MemberHistoryLoss {
    node: u32,
    previous_first_index: u64,
    first_index: u64,
    /// The replicator has early operations, which the later history does not continue.
    needs_empty_replicator: bool,
}

pub(crate) async fn run(common: &CommandContext, command: &HistoryCommand) -> Result<(), CliError> {
    let HistoryCommand::AcceptLoss(arguments) = command;
    let client = common.client_with_timeout(arguments.timeout)?;
    let nodes = ClusterStatusCollector::new(common, RESPONSE_TIMEOUT)?
        .nodes()
        .await;
    let health = ClusterHealth::new(&nodes);
    if !health.has_members() {
        return Err(CliError::failed(cluster_status::no_member(&nodes)));
    }
    let lacking = lacking_members(&health)?;
    let lost = lost_members(&health, &arguments.lost)?;
    let plan = call_each(&client, &lacking, &lost, AcceptHistoryLossPhase::Check).await?;
    if arguments.dry_run {
        return plan.print(common.output);
    }
    if !arguments.yes {
        confirmation::prompt(common.output, "nothing was changed", || plan.print(common.output))?;
    }
    let accepted = call_each(&client, &lacking, &lost, AcceptHistoryLossPhase::Accept).await;
    let note = "other members may have accepted the loss: run the command again to complete it";
    accepted
        .map_err(|failure| failure.with_note(note))?
        .print(common.output)
}

fn lacking_members<'a>(health: &ClusterHealth<'a>) -> Result<Vec<&'a NodeStatus>, CliError> {
    let mut lacking = health.members.clone();
    lacking.retain(|status| history::can_begin_later(status));
    if lacking.is_empty() {
        return Err(CliError::rejected(
            "no member that answers waits for lost history, so nothing was changed: see `raftctl explain`, and for damaged chunks \
             docs/operating/history.md"
                .to_owned(),
        ));
    }
    Ok(lacking)
}

/// The IDs of the members with these node numbers.
fn lost_members(health: &ClusterHealth<'_>, nodes: &[u32]) -> Result<Vec<u64>, CliError> {
    let members = health.configuration;
    if let Some(node) = nodes
        .iter()
        .find(|node| members.iter().all(|member| member.node != **node))
    {
        return Err(CliError::failed(format!(
            "node {node} of --lost is not a member of the cluster: see `raftctl member list`"
        )));
    }
    let lost = members.iter().filter(|member| nodes.contains(&member.node));
    Ok(lost.map(|member| member.member_id).collect())
}

async fn call_each(
    client: &Client,
    lacking: &[&NodeStatus],
    lost: &[u64],
    stage: AcceptHistoryLossPhase,
) -> Result<HistoryLossReport, CliError> {
    let dry_run = stage == AcceptHistoryLossPhase::Check;
    let mut members = Vec::new();
    for status in lacking {
        let request = AcceptHistoryLossRequest {
            member_id: status.member_id,
            lost_members: lost.to_vec(),
            dry_run,
        };
        let response = client.accept_history_loss(request).await?;
        let copied_through = status.history.map_or(0, |history| history.copied_through);
        let before_gap = response.previous_first_index..response.first_index.saturating_sub(1);
        members.push(MemberHistoryLoss {
            node: status.node,
            previous_first_index: response.previous_first_index,
            first_index: response.first_index,
            needs_empty_replicator: before_gap.contains(&copied_through),
        });
    }
    Ok(HistoryLossReport { dry_run, members })
}

impl HistoryLossReport {
    fn print(&self, format: OutputFormat) -> Result<(), CliError> {
        let raw = || {
            let lines = self
                .members
                .iter()
                .map(|member| format!("{} {}", member.node, member.first_index));
            lines.collect::<Vec<_>>().join("\n")
        };
        BufferedStdout::stdout().result(format, self, || self.text(), raw)
    }

    fn text(&self) -> String {
        let verb = if self.dry_run {
            "would give up"
        } else {
            "has given up"
        };
        let mut lines = Vec::new();
        for member in &self.members {
            lines.push(format!(
                "Node {} {verb} the operations {} to {}.",
                member.node,
                member.previous_first_index,
                member.first_index.saturating_sub(1)
            ));
            if member.needs_empty_replicator {
                lines.push(
                    "  Its replicator has the first of them, and cannot continue after a gap: start it with an empty directory afterwards, \
                     and keep the old one."
                        .to_owned(),
                );
            }
        }
        if self.dry_run {
            lines.push("This cannot be undone. If an archive has these operations, restore the cluster from it instead.".to_owned());
        }
        lines.join("\n")
    }
}
