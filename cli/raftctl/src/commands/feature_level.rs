//! `feature-level`: shows the feature level and what holds it back, and raises it.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use clap::{Args, Subcommand};
use raftlog_client::Options;
use raftlog_health::{
    ClusterHealth, NodeObservation,
    history::CHUNKS_LEVEL,
    member,
    status_json::{FeatureLevelWaitJson, known},
};
use serde::Serialize;

use crate::{
    cluster::{cluster_status, status_collector::ClusterStatusCollector},
    settings::{common::CommandContext, flags::duration},
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, table},
        text,
    },
};

/// Time limit for the status of each node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The effects of [`CHUNKS_LEVEL`] on a cluster that keeps all operations. Only version 0.5.0 leads one below that level.
const HISTORY_MOVES: [&str; 3] = [
    "at level 5, the history moves to the replicators' data directories as compressed chunks, and the nodes drop their copies; \
     `raftctl status` shows the progress",
    "a replicator's directory is then its member's only copy: keep it on a persistent disk, never empty it, and back up both directories",
    "there is no rollback afterwards: a version without level 5 cannot read these directories",
];

#[derive(Clone, Debug, Args)]
pub(crate) struct FeatureLevelArgs {
    #[command(subcommand)]
    command: Option<FeatureLevelCommand>,
}

#[derive(Clone, Debug, Subcommand)]
enum FeatureLevelCommand {
    /// Raise the level to the highest that all members support
    ///
    /// Afterwards the upgrade cannot be undone, and an archiver that lacks the level is rejected. The command names such an archiver if it
    /// has called lately, and raises the level nevertheless. Exits with 3 if a member does not support a higher level, or does not answer.
    Raise {
        /// Change nothing, and print the levels and what a raise changes for the history and for archivers
        #[arg(long)]
        dry_run: bool,
        /// Time limit
        #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
        timeout: Duration,
    },
}

#[derive(Default, Serialize)]
struct FeatureLevelsView {
    feature_level: u32,
    /// Why the level is below what a member supports, in one line.
    held_back: Option<String>,
    /// The same from the leader, for scripts.
    feature_level_wait: Option<FeatureLevelWaitJson>,
    members: Vec<MemberFeatureLevels>,
    /// Effects on the history if the feature level were raised now; one line each.
    changes: &'static [&'static str],
    /// The archivers that lack the highest level of the members.
    outdated_archivers: Vec<String>,
}

impl FeatureLevelsView {
    /// The highest level that a member supports.
    fn level_max(&self) -> u32 {
        let levels = self.members.iter().map(|member| member.feature_level_max);
        levels.max().unwrap_or(self.feature_level)
    }

    /// One line for each outdated archiver.
    fn archiver_warnings(&self) -> Vec<String> {
        let level = self.level_max();
        let warning = |name| {
            format!(
                "An archiver ({name}) lacks feature level {level}, and is rejected at that level: run `raftctl archive --to URL` of \
                 the nodes' version with the same URL, which continues the archive"
            )
        };
        self.outdated_archivers.iter().map(warning).collect()
    }
}

#[derive(Serialize)]
struct MemberFeatureLevels {
    node: u32,
    /// 0 if it is unknown.
    feature_level_min: u32,
    feature_level_max: u32,
    replicator_feature_level: Option<u32>,
}

#[derive(Serialize)]
struct FeatureLevelRaiseReport {
    previous_level: u32,
    feature_level: u32,
    /// Effects of the raised feature level on the history; one line each.
    changes: &'static [&'static str],
    /// The archivers that lacked the highest level of the members when they last called.
    outdated_archivers: Vec<String>,
}

pub(crate) async fn run(common: &CommandContext, arguments: &FeatureLevelArgs) -> Result<(), CliError> {
    match arguments.command {
        None | Some(FeatureLevelCommand::Raise { dry_run: true, .. }) => {
            crate::cluster::listening::wait_for_names(&common.endpoints, Options::default().timeout).await;
            let nodes = ClusterStatusCollector::new(common, RESPONSE_TIMEOUT)?
                .nodes()
                .await;
            let levels =
                levels_of(&nodes).ok_or_else(|| CliError::failed(cluster_status::no_member(&nodes)))?;
            if arguments.command.is_some() {
                announce(levels.changes);
            }
            BufferedStdout::stdout().result(
                common.output,
                &levels,
                || render(&levels),
                || levels.feature_level.to_string(),
            )
        }
        Some(FeatureLevelCommand::Raise { timeout, .. }) => raise(common, timeout).await,
    }
}

fn levels_of(nodes: &[NodeObservation]) -> Option<FeatureLevelsView> {
    let health = ClusterHealth::new(nodes);
    let leader = health.leader_status();
    // Later sources are more reliable, and override earlier ones.
    let silent = nodes
        .iter()
        .filter_map(|node| Some((node.unreachable_node?, (0, 0, None))));
    let followers = leader.into_iter().flat_map(member::followers).map(|it| {
        (
            it.node,
            (
                it.feature_level_min,
                it.feature_level_max,
                known(it.replicator_feature_level),
            ),
        )
    });
    let answering = health.members.iter().map(|it| {
        (
            it.node,
            (
                it.feature_level_min,
                it.feature_level_max,
                member::replicator_feature_level(it),
            ),
        )
    });
    let members: BTreeMap<_, _> = silent.chain(followers).chain(answering).collect();
    let members = members
        .into_iter()
        .map(|(node, (min, max, replicator))| MemberFeatureLevels {
            node,
            feature_level_min: min,
            feature_level_max: max,
            replicator_feature_level: replicator,
        });
    let feature_level = health.feature_level()?;
    let members: Vec<MemberFeatureLevels> = members.collect();
    let supports_chunks = |member: &MemberFeatureLevels| member.feature_level_max >= CHUNKS_LEVEL;
    let moves_history = feature_level < CHUNKS_LEVEL
        && members.iter().all(supports_chunks)
        && health.members.iter().any(|status| status.retain_all);
    Some(FeatureLevelsView {
        feature_level,
        held_back: health
            .feature_level_lag_reason(feature_level)
            .map(|blocker| blocker.to_string()),
        feature_level_wait: leader.and_then(|leader| leader.feature_level_wait.as_ref().map(Into::into)),
        members,
        changes: if moves_history { &HISTORY_MOVES } else { &[] },
        outdated_archivers: health
            .outdated_archivers()
            .into_iter()
            .map(str::to_owned)
            .collect(),
    })
}

/// Prints to stderr, because scripts read stdout.
fn announce(lines: &[impl Display]) {
    for line in lines {
        eprintln!("raftctl: {line}");
    }
}

fn render(levels: &FeatureLevelsView) -> String {
    let rows = levels.members.iter().map(|member| {
        let replicator = member
            .replicator_feature_level
            .map_or_else(|| "-".to_owned(), |level| level.to_string());
        vec![
            member.node.to_string(),
            text::levels(member.feature_level_min, member.feature_level_max),
            replicator,
        ]
    });
    let table = table(&["NODE", "SUPPORTS", "REPLICATOR"], rows.collect());
    let level = levels.feature_level;
    let heading = match &levels.held_back {
        Some(reason) => format!("Feature level {level}, held back: {reason}"),
        None => format!("Feature level {level}"),
    };
    [vec![heading, table], levels.archiver_warnings()]
        .concat()
        .join("\n")
}

async fn raise(common: &CommandContext, timeout: Duration) -> Result<(), CliError> {
    let client = common.client_with_timeout(timeout)?;
    let nodes = ClusterStatusCollector::new(common, RESPONSE_TIMEOUT)?
        .nodes()
        .await;
    let levels = levels_of(&nodes).unwrap_or_default();
    let response = client.raise_feature_level().await?;
    // A leader takes its own highest level for the goal, and so reports success although a follower is newer.
    if response.level == response.previous_level && levels.level_max() > response.level {
        return Err(CliError::rejected(format!(
            "cannot raise the feature level: the leader supports only level {}; upgrade all nodes and replicators first",
            response.level
        )));
    }
    let warnings = levels.archiver_warnings();
    let raised = FeatureLevelRaiseReport {
        previous_level: response.previous_level,
        feature_level: response.level,
        changes: levels.changes,
        outdated_archivers: levels.outdated_archivers,
    };
    announce(raised.changes);
    if common.output == OutputFormat::Raw {
        announce(&warnings);
    }
    let sentence = match (raised.previous_level, raised.feature_level) {
        (previous, level) if previous == level => format!("The feature level is already {level}"),
        (previous, level) => format!("Raised the feature level from {previous} to {level}"),
    };
    let lines = [vec![sentence], warnings].concat();
    BufferedStdout::stdout().result(
        common.output,
        &raised,
        || lines.join("\n"),
        || raised.feature_level.to_string(),
    )
}
