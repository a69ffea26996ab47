//! `executor`: continues an execution that has stopped.

use clap::{Args, Subcommand};
use raftlog_proto::v1::control_execution_request::Command;

use crate::{
    cluster::parking::{ReplicatorTargetFlags, TargetReplicators},
    settings::common::CommandContext,
    terminal::failure::CliError,
};

#[derive(Clone, Debug, Args)]
pub(crate) struct ExecutorArgs {
    #[command(subcommand)]
    command: ExecutorCommand,
    #[command(flatten)]
    target: ReplicatorTargetFlags,
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum ExecutorCommand {
    /// Try the operation again at which execution has stopped, and continue
    Resume,
    /// Continue without the operation that fails
    ///
    /// It is recorded as a dead letter, and never executed. This also applies to an operation that waits for room to be parked.
    Skip {
        /// Index of that operation, as `raftctl status` shows it
        #[arg(value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
        index: u64,
    },
}

pub(crate) async fn run(common: &CommandContext, arguments: &ExecutorArgs) -> Result<(), CliError> {
    let targets = TargetReplicators::find(common, &arguments.target).await?;
    let (command, sentence) = match arguments.command {
        ExecutorCommand::Resume => (Command::Resume(true), "Resumed execution".to_owned()),
        ExecutorCommand::Skip { index } => (Command::Skip(index), format!("Skipped operation {index}")),
    };
    targets.control(common, command, |_| sentence.clone()).await
}
