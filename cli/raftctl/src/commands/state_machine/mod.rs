//! `state-machine test`: plays the replicator for several instances of a state machine, and compares them with the first.

mod checks;
mod input;
mod instance;
mod kills;
mod outputs;
mod reference;
mod report;
mod restores;
mod upgrade;

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use self::{instance::StateMachineLauncher, report::ConformanceReport};
use crate::{
    settings::flags::duration,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat},
    },
};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum StateMachineCommand {
    /// Check that a state machine follows the rules, without a cluster
    ///
    /// Applies the lines of a file to several instances while it kills, snapshots and restores them, compares them, and names each
    /// broken rule. Exits with 1 if a rule is broken.
    Test(StateMachineTestArgs),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct StateMachineTestArgs {
    /// File with an operation on each line. Include operations whose results depend on the state, and invalid operations
    #[arg(long, env = "RAFTCTL_TEST_OPERATIONS", value_name = "FILE")]
    operations: PathBuf,
    /// Each line of --operations is JSON, as in the output of `raftctl watch -o json`, in reads over HTTP, and in dead letters
    #[arg(long, env = "RAFTCTL_TEST_JSON_LINES")]
    json_lines: bool,
    /// File with a query on each line, whose answers are compared as well
    #[arg(long, env = "RAFTCTL_TEST_QUERIES", value_name = "FILE")]
    queries: Option<PathBuf>,
    /// Do not compare the content of snapshots, because equal states may be written in different ways
    #[arg(long, env = "RAFTCTL_TEST_OPAQUE_SNAPSHOTS")]
    opaque_snapshots: bool,
    /// Also check an upgrade from the version that this shell command runs: the same results and outputs, also from its snapshots
    #[arg(long, env = "RAFTCTL_TEST_PREVIOUS", value_name = "COMMAND")]
    previous: Option<OsString>,
    /// How often a state machine that stores its state is killed during an operation
    #[arg(long, env = "RAFTCTL_TEST_KILLS", value_name = "N", default_value_t = 24)]
    kills: u16,
    /// Time limit for each start of COMMAND, and for each answer
    #[arg(long, env = "RAFTCTL_TEST_TIMEOUT", value_name = "DURATION", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    /// The state machine and its arguments. It gets `STATE_MACHINE_LISTEN` and `STATE_MACHINE_DATA_DIR`
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub(crate) async fn run(format: OutputFormat, command: &StateMachineCommand) -> Result<(), CliError> {
    let StateMachineCommand::Test(arguments) = command;
    let input = input::read(arguments)?;
    let listen =
        |kind| signal(kind).map_err(|error| CliError::failed(format!("cannot listen for signals: {error}")));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let instances = StateMachineLauncher::new(arguments.command.clone(), arguments.timeout)?;
    let by_shell = |command: OsString| {
        StateMachineLauncher::new(vec!["/bin/sh".into(), "-c".into(), command], arguments.timeout)
    };
    let previous = arguments.previous.clone().map(by_shell).transpose()?;
    let mut report = ConformanceReport::new();
    let interrupted = || CliError::failed("the test was interrupted; nothing is known about the rules");
    // Dropping the checks kills their processes.
    tokio::select! {
        () = Box::pin(checks::run(&instances, previous.as_ref(), &input, arguments, &mut report)) => {}
        _ = interrupt.recv() => return Err(interrupted()),
        _ = terminate.recv() => return Err(interrupted()),
    }
    let summary = report.finish();
    let printed = BufferedStdout::stdout().result(format, &summary, || summary.table(), || summary.raw());
    summary.failure().map_or(printed, Err)
}
