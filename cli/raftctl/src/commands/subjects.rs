//! `subjects`: lists subjects, each with its latest operation.

use std::time::Duration;

use clap::Args;
use raftlog_client::{ListedSubject, Options, SubjectQuery};
use serde::Serialize;

use crate::{
    cluster::replicators,
    operation::{
        attributes,
        logged_operation::{self, LoggedOperationView},
    },
    settings::{
        common::CommandContext,
        flags::{duration, subject},
    },
    terminal::{
        failure::CliError,
        output::{BufferedStdout, RecordPrinter},
        text, wildcards,
    },
};

#[derive(Clone, Debug, Args)]
pub(crate) struct SubjectsArgs {
    /// List only subjects that begin with PREFIX
    #[arg(long, value_name = "PREFIX", value_parser = subject)]
    prefix: Option<String>,
    /// List only subjects that come after SUBJECT in byte order
    #[arg(long, value_name = "SUBJECT", value_parser = subject)]
    after: Option<String>,
    /// Stop after N subjects
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Count only operations from this index on [default: 1, so that the command fails instead of leaving out subjects whose operations
    /// were dropped]
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// Count only operations up to this index
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    to: Option<u64>,
    /// Also print the latest operation of each subject
    #[arg(long)]
    data: bool,
    /// Time limit for each page of the list, including retries
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Serialize)]
struct SubjectListRow<'a> {
    subject: &'a str,
    index: u64,
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<LoggedOperationView>,
}

pub(crate) async fn run(common: &CommandContext, arguments: &SubjectsArgs) -> Result<(), CliError> {
    let options = Options {
        timeout: arguments.timeout,
        ..Options::default()
    };
    let log = common.log_of(replicators::find_any(common, arguments.timeout).await?, options)?;
    let first = SubjectQuery::new()
        .prefix(arguments.prefix.clone().unwrap_or_default())
        .after(arguments.after.clone().unwrap_or_default())
        .from_index(arguments.from.unwrap_or(0))
        .to_index(arguments.to.unwrap_or(0))
        .with_operations(arguments.data);
    let mut output = BufferedStdout::stdout();
    let mut records = RecordPrinter::new(common.output);
    let mut next = Some(first);
    let mut count = 0;
    let limit = arguments.limit.unwrap_or(u64::MAX);
    while let Some(query) = next.filter(|_| count < limit) {
        let remaining = u32::try_from(limit - count).unwrap_or(u32::MAX);
        let page = log.subjects(query.limit(remaining)).await?;
        for listed in &page.subjects {
            print(listed, &mut output, &mut records)?;
        }
        count += page.subjects.len() as u64;
        next = page.next;
    }
    if count == 0 {
        wildcards::warn(&arguments.prefix);
    }
    output.flush()
}

fn print(
    listed: &ListedSubject,
    output: &mut BufferedStdout,
    records: &mut RecordPrinter,
) -> Result<(), CliError> {
    let operation = listed.operation.as_ref();
    let view = SubjectListRow {
        subject: &listed.subject,
        index: listed.index,
        time: attributes::time(listed.time_micros),
        operation: operation.map(|operation| logged_operation::view(operation, None)),
    };
    let mut cells = vec![
        ("SUBJECT", 24, text::printable(listed.subject.as_bytes())),
        ("INDEX", 8, listed.index.to_string()),
        ("TIME", 27, view.time.clone().unwrap_or_else(|| "-".to_owned())),
    ];
    cells.extend(operation.and_then(logged_operation::type_cell));
    cells.extend(operation.map(|operation| ("OPERATION", 0, logged_operation::content(operation))));
    records.record(output, &view, &cells, listed.subject.as_bytes())
}
