//! Parses the command line and runs the command.

use std::{ffi::OsString, process::ExitCode};

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, parser::ValueSource};
use raftlog_client::Options;

use crate::{
    binary,
    commands::{
        Arguments, Command, archive, bench, cert, client, completions, consumer, context, deliver, demo, dev,
        erase, executor, explain, feature_level, get, health, history, import,
        leader::{self, LeaderCommand},
        member, parked, query,
        snapshot::{self, SnapshotCommand},
        state_machine, status, subjects, submit, ui, verify, version, watch,
    },
    common::{Common, Origin},
    failure::Failure,
    listening::{self, Wait},
    saved_clusters, usage,
};

/// The properties of the port-forwards that `kubectl raft` gives as `--endpoints`.
#[derive(Clone, Copy)]
pub(crate) struct Forwarded {
    /// As in [`Common`].
    pub(crate) lacks_read: bool,
}

/// Runs raftctl.
pub(crate) fn main(arguments: impl Iterator<Item = OsString>, forwarded: Option<Forwarded>) -> ExitCode {
    let parsed = Arguments::command()
        .try_get_matches_from(arguments)
        .and_then(|matches| {
            let arguments = Arguments::from_arg_matches(&matches)?;
            let is_chosen = |flag: &str| is_on_command_line(&matches, flag);
            let chosen = saved_clusters::Chosen {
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
        Command::Completions { shell } => completions::print(shell, Arguments::command()),
        Command::Version => version::print(common.output),
        Command::Demo(_) | Command::Dev(_) | Command::StateMachine(_) => {
            Common::on_localhost(common.output).and_then(|common| run_with_threads(&common, command))
        }
        command => saved_clusters::resolve(common, chosen).and_then(|mut common| {
            if let Some(Forwarded { lacks_read }) = forwarded {
                common.origin = Origin::Forwarded;
                common.lacks_read = lacks_read;
            }
            run_with_threads(&common, command)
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
    let wait = wait(common, &command);
    // On this thread, because the kernel kills the processes of a demo when the thread that started them ends.
    let result = runtime.block_on(listening::report(wait, run(common, command)));
    // Does not wait for a thread that is blocked on standard input.
    runtime.shutdown_background();
    result
}

async fn run(common: &Common, command: Command) -> Result<(), Failure> {
    match command {
        Command::Demo(demo) => demo::run(&demo).await,
        Command::Dev(dev) => dev::run(&dev).await,
        Command::Client(client) => client::run(common, &client).await,
        Command::Submit(submit) => submit::run(common, &submit).await,
        Command::Import(import) => import::run(common, &import).await,
        Command::Query(query) => query::run(common, &query).await,
        Command::Status(status) => status::run(common, &status).await,
        Command::Explain(explain) => explain::run(common, &explain).await,
        Command::Ui(ui) => ui::run(common, &ui).await,
        Command::Health(health) => health::run(common, &health).await,
        Command::Watch(watch) => watch::run(common, &watch).await,
        Command::Get(get) => get::run(common, &get).await,
        Command::Subjects(subjects) => subjects::run(common, &subjects).await,
        Command::Verify(verify) => verify::run(common, &verify).await,
        Command::Leader(LeaderCommand::Transfer { node, timeout }) => {
            leader::transfer(common, node, timeout).await
        }
        Command::Parked(parked) => parked::run(common, &parked).await,
        Command::Executor(executor) => executor::run(common, &executor).await,
        Command::Member(command) => member::run(common, command).await,
        Command::Consumer(consumer) => consumer::run(common, &consumer).await,
        Command::Deliver(deliver) => deliver::run(common, &deliver).await,
        Command::FeatureLevel(level) => feature_level::run(common, &level).await,
        Command::Erase(erase) => erase::run(common, &erase).await,
        Command::History(command) => history::run(common, &command).await,
        Command::Snapshot(command) => snapshot::run(common, command).await,
        Command::Archive(archive) => archive::run(common, *archive).await,
        Command::StateMachine(command) => state_machine::run(common.output, &command).await,
        Command::Bench(bench) => bench::run(common, &bench).await,
        Command::Context(_) | Command::Cert(_) | Command::Completions { .. } | Command::Version => Ok(()),
    }
}

/// The endpoints that a command waits for, and for how long; `None` if it uses no cluster, or fails soon without one.
fn wait(common: &Common, command: &Command) -> Option<Wait> {
    let nodes = &common.endpoints;
    let replicators = common.replicators.as_ref().unwrap_or(nodes);
    let (endpoints, limit) = match command {
        // The nodes of a demo start at the same time as its client.
        Command::Client(_) if binary::is_part_of_demo() => return None,
        Command::Client(_) | Command::Deliver(_) => return Wait::new(nodes, None),
        Command::Submit(submit) => (nodes, submit.timeout),
        Command::Import(import) => (nodes, import.timeout),
        Command::Query(query) => (nodes, query.timeout),
        Command::Health(health) => (nodes, health.wait_limit()?),
        Command::Watch(watch) => (replicators, watch.timeout),
        Command::Get(get) => (replicators, get.timeout),
        Command::Subjects(subjects) => (replicators, subjects.timeout),
        Command::Leader(LeaderCommand::Transfer { timeout, .. })
        | Command::Snapshot(SnapshotCommand::Save { timeout, .. }) => (nodes, *timeout),
        Command::Member(command) => (nodes, command.timeout()),
        Command::Consumer(consumer) => (nodes, consumer.timeout),
        Command::Erase(erase) => (nodes, erase.call_timeout()),
        Command::Bench(_) => (nodes, Options::default().timeout),
        Command::Demo(_)
        | Command::Dev(_)
        | Command::Status(_)
        | Command::Explain(_)
        | Command::Ui(_)
        | Command::Verify(_)
        | Command::Parked(_)
        | Command::Executor(_)
        | Command::FeatureLevel(_)
        | Command::History(_)
        | Command::Snapshot(_)
        | Command::Archive(_)
        | Command::StateMachine(_)
        | Command::Context(_)
        | Command::Cert(_)
        | Command::Completions { .. }
        | Command::Version => return None,
    };
    Wait::new(endpoints, Some(limit))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn commands_that_try_for_long_report_their_endpoints() {
        let wait_of = |line: &str| {
            let Arguments { common, command } = Arguments::try_parse_from(line.split(' ')).unwrap();
            let common = Common {
                replicators: common.replicators,
                ..Common::on_localhost(common.output).unwrap()
            };
            wait(&common, &command)
        };
        for (line, expected) in [
            ("raftctl submit x", Some("127.0.0.1:5005 yet: trying for 15 s;")),
            ("raftctl watch", Some("127.0.0.1:5005 yet: trying for 15 s;")),
            (
                "raftctl watch --replicators a",
                Some("a:6001 yet: trying for 15 s"),
            ),
            ("raftctl health --wait", Some("trying for 60 s;")),
            ("raftctl member promote 6", Some("trying for 60 s;")),
            ("raftctl client", Some("127.0.0.1:5005 yet: trying;")),
            ("raftctl submit --timeout 1s x", None),
            ("raftctl health", None),
            ("raftctl status", None),
        ] {
            let description = wait_of(line).map(|wait| wait.describe());
            assert_eq!(description.is_some(), expected.is_some(), "{line}");
            let description = description.unwrap_or_default();
            assert!(
                description.contains(expected.unwrap_or_default()),
                "{line}: {description}"
            );
        }
    }
}
