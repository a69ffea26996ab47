//! `get`: prints the committed operation with an index.

use std::time::Duration;

use clap::Args;
use raftlog_client::Options;

use crate::{
    cluster::replicators,
    operation::logged_operation,
    settings::{common::CommandContext, flags::duration},
    terminal::{
        failure::CliError,
        output::{BufferedStdout, RecordPrinter},
    },
};

#[derive(Clone, Debug, Args)]
pub(crate) struct GetArgs {
    /// Index of the operation
    #[arg(value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    index: u64,
    /// Accept an answer from a replicator that may lag behind the leader
    #[arg(long)]
    stale: bool,
    /// Time limit, including retries
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

pub(crate) async fn run(common: &CommandContext, arguments: &GetArgs) -> Result<(), CliError> {
    let GetArgs {
        index,
        stale,
        timeout,
    } = *arguments;
    let options = Options {
        timeout,
        ..Options::default()
    };
    let log = common.log_of(replicators::find_any(common, timeout).await?, options)?;
    let mut read = log.read(index, index, stale);
    let found = read.next().await;
    if read.expired().is_some() {
        return Err(CliError::failed(format!(
            "operation {index} has expired; if the cluster has an archive, look there with `raftctl archive read --from URL`"
        )));
    }
    let operations = found?.map_or_default(|batch| batch.operations);
    let operation = operations.first().ok_or_else(|| {
        CliError::failed(format!(
            "there is no operation {index} yet; see the last with `raftctl watch --last 1`"
        ))
    })?;
    let mut output = BufferedStdout::stdout();
    let mut records = RecordPrinter::new(common.output);
    logged_operation::print(operation, None, &mut output, &mut records)?;
    output.flush()
}
