//! `parked`: lists, retries and drops parked operations.

use std::{io::Write as _, time::Duration};

use clap::{ArgGroup, Args, Subcommand};
use raftlog_client::Options;
use raftlog_proto::v1::{ParkedSelection, control_execution_request::Command};

use crate::{
    cluster::{
        cluster_status,
        parking::{ParkedOperationListing, ParkedOperationView, ReplicatorTargetFlags, TargetReplicators},
    },
    diagnosis::consumers,
    settings::common::CommandContext,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, RecordPrinter},
        text::{count, printable},
    },
};

/// Longer subjects do not widen their column.
const SUBJECT_WIDTH_MAX: usize = 40;
/// Time limit for each response that only the notes about consumers need.
const NOTES_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Args)]
pub(crate) struct ParkedOperationsArgs {
    #[command(subcommand)]
    command: ParkedOperationsCommand,
    #[command(flatten)]
    target: ReplicatorTargetFlags,
}

#[derive(Clone, Debug, Subcommand)]
enum ParkedOperationsCommand {
    /// List parked operations, by default all
    ///
    /// An operation is `retrying` with backoff, `given-up` until you retry or drop it, or `waiting` for an earlier one of its subject.
    List(ParkedSelectionFlags),
    /// Try parked operations again now, in order within each subject
    ///
    /// Returns when the request is durable, and does not wait for the attempts. They have the original idempotency keys.
    #[command(mut_group("selection", |group| group.required(true)))]
    Retry(ParkedSelectionFlags),
    /// Remove parked operations without executing them
    ///
    /// Later operations of their subjects then continue. This cannot be undone.
    #[command(mut_group("selection", |group| group.required(true)))]
    Drop(ParkedSelectionFlags),
}

#[derive(Clone, Debug, Args)]
#[group(skip)]
#[command(group = ArgGroup::new("selection").args(["indexes", "subject", "all"]))]
struct ParkedSelectionFlags {
    /// Indexes of parked operations
    #[arg(value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    indexes: Vec<u64>,
    /// The parked operations with this subject; '' for those without one
    #[arg(long, value_name = "SUBJECT")]
    subject: Option<String>,
    /// All parked operations
    #[arg(long)]
    all: bool,
}

impl ParkedSelectionFlags {
    fn message(&self) -> ParkedSelection {
        let mut indexes = self.indexes.clone();
        indexes.sort_unstable();
        indexes.dedup();
        ParkedSelection {
            all: indexes.is_empty() && self.subject.is_none(),
            indexes,
            subject: self.subject.clone(),
        }
    }
}

pub(crate) async fn run(common: &CommandContext, arguments: &ParkedOperationsArgs) -> Result<(), CliError> {
    let targets = TargetReplicators::find(common, &arguments.target).await?;
    let (verb, command) = match &arguments.command {
        ParkedOperationsCommand::List(selection) => {
            return list(common, &targets, &selection.message()).await;
        }
        ParkedOperationsCommand::Retry(selection) => ("Retrying", Command::Retry(selection.message())),
        ParkedOperationsCommand::Drop(selection) => ("Dropped", Command::Drop(selection.message())),
    };
    let describe = |operations| format!("{verb} {}", count(operations, "parked operation"));
    targets.control(common, command, describe).await
}

async fn list(
    common: &CommandContext,
    targets: &TargetReplicators,
    selection: &ParkedSelection,
) -> Result<(), CliError> {
    let ((ParkedOperationListing { parked, .. }, verdict), notes) =
        tokio::join!(targets.list(selection), consumer_notes(common));
    print(common.output, &parked)?;
    verdict?;
    let mut notes = notes?;
    if parked.is_empty() && common.output == OutputFormat::Table {
        let which = if selection.all { "" } else { " such" };
        notes.push(if notes.is_empty() {
            format!("No{which} operation is parked")
        } else {
            format!("The executor has parked no{which} operation")
        });
    }
    for note in notes {
        // A closed stderr does not matter.
        let _ = writeln!(std::io::stderr(), "{note}");
    }
    Ok(())
}

/// A line for each consumer with parked queues. These are not part of the list, whose indexes scripts pass to `retry` and `drop`.
async fn consumer_notes(common: &CommandContext) -> Result<Vec<String>, CliError> {
    let client = common.client(Options::default())?;
    let nodes = cluster_status::fetch_distinct(&client, NOTES_TIMEOUT, common.origin).await;
    let consumers = consumers::check(common, &nodes, consumers::ConsumerSelection::All, NOTES_TIMEOUT).await;
    let checked = consumers.checked().unwrap_or_default().iter();
    let notes = checked
        .filter(|observed| observed.status().parked > 0)
        .map(|observed| {
            let name = &observed.consumer.name;
            let queues = count(observed.status().parked.into(), "parked queue");
            format!("Consumer {name} has {queues}: see `raftctl consumer queues {name} --state parked`")
        });
    Ok(notes.chain(consumers.note()).collect())
}

fn print(format: OutputFormat, all: &[ParkedOperationView]) -> Result<(), CliError> {
    let subject = |parked: &ParkedOperationView| match parked.subject.as_str() {
        "" => "-".to_owned(),
        subject => printable(subject.as_bytes()),
    };
    let widths = all.iter().map(|parked| subject(parked).chars().count());
    let width = widths.fold("SUBJECT".len(), usize::max).min(SUBJECT_WIDTH_MAX);
    let mut output = BufferedStdout::stdout();
    let mut records = RecordPrinter::new(format);
    for parked in all {
        let index = parked.index.to_string();
        let cells = [
            ("INDEX", 8, index.clone()),
            ("NODE", 4, parked.node.to_string()),
            ("SUBJECT", width, subject(parked)),
            ("STATE", 8, parked.state.to_owned()),
            ("ATTEMPTS", 8, parked.attempts.to_string()),
            ("ERROR", 0, printable(parked.error_or_hint().as_bytes())),
        ];
        records.record(&mut output, parked, &cells, index.as_bytes())?;
    }
    output.flush()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use raftlog_proto::v1::{ParkedOperation, ParkedState};

    use crate::{cluster::parking::ParkedOperationView, commands::RaftctlArgs};

    #[test]
    fn an_error_that_a_later_leader_lacks_is_pointed_to() {
        for (state, error, has_hint) in [
            (ParkedState::GivenUp, "", true),
            (ParkedState::GivenUp, "422", false),
            (ParkedState::Waiting, "", false),
        ] {
            let operation = ParkedOperation {
                state: state.into(),
                error: error.to_owned(),
                ..ParkedOperation::default()
            };
            let parked = ParkedOperationView::of(operation, 1);
            assert_eq!(parked.error_or_hint().contains("previous leader"), has_hint);
        }
    }

    #[test]
    fn retry_and_drop_need_exactly_one_selection() {
        for (line, is_valid) in [
            ("list", true),
            ("list 1 2 --node 3", true),
            ("list --subject a --all", false),
            ("retry --all", true),
            ("retry", false),
            ("drop --subject=", true),
            ("drop", false),
            ("drop 0", false),
            ("drop 1 --all", false),
            ("drop 1 --subject a", false),
        ] {
            let parsed =
                RaftctlArgs::try_parse_from(["raftctl", "parked"].into_iter().chain(line.split(' ')));
            assert_eq!(parsed.is_ok(), is_valid, "{line}");
        }
    }
}
