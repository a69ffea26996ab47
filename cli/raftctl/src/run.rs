//! Parses the command line and runs the command.

use std::{ffi::OsString, process::ExitCode};

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, parser::ValueSource};

use crate::{
    archive,
    args::{Arguments, Command, Common, LeaderCommand, Origin, StatusCommand},
    bench, cert, completions, context, demo, explain,
    failure::Failure,
    health, leader, listening, member, query, snapshot, status, submit, test_client, ui, usage, verify,
    version, watch,
};

/// Runs raftctl. `origin` is that of `--endpoints`, if the user has not chosen them.
pub(crate) fn main(arguments: impl Iterator<Item = OsString>, origin: Option<Origin>) -> ExitCode {
    let parsed = Arguments::command()
        .try_get_matches_from(arguments)
        .and_then(|matches| {
            let arguments = Arguments::from_arg_matches(&matches)?;
            let is_chosen = |flag: &str| is_on_command_line(&matches, flag);
            let chosen = context::Chosen {
                context: is_chosen("context"),
                endpoints: is_chosen("endpoints"),
                replicators: is_chosen("replicators"),
                credentials: arguments.common.credentials.clone().only(is_chosen),
            };
            Ok((arguments, chosen))
        });
    let (Arguments { common, command }, chosen) = match parsed {
        Ok(parsed) => parsed,
        Err(error) if error.use_stderr() => return usage::report(&error),
        Err(help) => {
            // `--help` and `--version`; a closed stdout is not an error.
            let _ = help.print();
            return ExitCode::SUCCESS;
        }
    };
    // These use no cluster, and work even if the saved clusters cannot be read.
    let result = match command {
        Command::Context(command) => context::run(&common, command),
        Command::Cert(command) => cert::run(common.output, &command),
        Command::Completions { shell } => completions::print(shell),
        Command::Version => version::print(common.output),
        Command::Demo(_) => {
            context::this_machine(common.output).and_then(|common| run_with_threads(&common, command))
        }
        command => context::resolve(common, chosen).and_then(|common| {
            let origin = origin.unwrap_or(common.origin);
            run_with_threads(&Common { origin, ..common }, command)
        }),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Whether a flag of all commands is given before or after the command, and not by its variable.
fn is_on_command_line(matches: &ArgMatches, flag: &str) -> bool {
    let is_given = matches.value_source(flag) == Some(ValueSource::CommandLine);
    is_given
        || matches
            .subcommand()
            .is_some_and(|(_, matches)| is_on_command_line(matches, flag))
}

fn run_with_threads(common: &Common, command: Command) -> Result<(), Failure> {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return Err(Failure::failed(format!(
                "cannot start threads: {error}; see ulimit -u"
            )));
        }
    };
    let wait = listening::Wait::of(common, &command);
    // On this thread, because the kernel kills the processes of a demo when the thread that started them ends.
    let result = runtime.block_on(listening::report(wait, run(common, command)));
    // Does not wait for a thread that is blocked on standard input.
    runtime.shutdown_background();
    result
}

async fn run(common: &Common, command: Command) -> Result<(), Failure> {
    match command {
        Command::Demo(demo) => demo::run(&demo).await,
        Command::Client(client) => test_client::run(common, &client).await,
        Command::Submit(submit) => submit::run(common, &submit).await,
        Command::Query(query) => query::run(common, &query).await,
        Command::Status(StatusCommand::Status(status)) => status::run(common, &status).await,
        Command::Status(StatusCommand::Explain(explain)) => explain::run(common, &explain).await,
        Command::Status(StatusCommand::Ui(ui)) => ui::run(common, &ui).await,
        Command::Health(health) => health::run(common, &health).await,
        Command::Watch(watch) => watch::run(common, &watch).await,
        Command::Get(get) => watch::get(common, &get).await,
        Command::Verify(verify) => verify::run(common, &verify).await,
        Command::Leader(LeaderCommand::Transfer { node, timeout }) => {
            leader::transfer(common, node, timeout).await
        }
        Command::Member(command) => member::run(common, command).await,
        Command::Snapshot(command) => snapshot::run(common, command).await,
        Command::Archive(archive) => archive::run(common, archive).await,
        Command::Bench(bench) => bench::run(common, &bench).await,
        Command::Context(_) | Command::Cert(_) | Command::Completions { .. } | Command::Version => Ok(()),
    }
}
