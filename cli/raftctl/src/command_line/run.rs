//! Parses the command line and runs the command.

use std::{ffi::OsString, process::ExitCode};

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, parser::ValueSource};
use raftlog_client::Options;

use crate::{
    cluster::listening::{self, EndpointConnectWait},
    command_line::usage,
    commands::{
        RaftctlArgs, RaftctlCommand, archive, bench, cert, client, completions, consumer, context, deliver,
        demo, dev, erase, executor, expiry, explain, feature_level, get, health, history, import,
        leader::{self, LeaderCommand},
        member, parked, query, schedule,
        snapshot::{self, SnapshotCommand},
        state_machine, status, subjects, submit, ui, verify, version, watch,
    },
    process::binary,
    settings::{
        common::{CommandContext, EndpointOrigin},
        saved_clusters,
    },
    terminal::failure::{CliError, ErrorDestination},
};

/// The properties of the port-forwards that `kubectl raft` gives as `--endpoints`.
#[derive(Clone, Copy)]
pub(crate) struct PortForwardOptions {
    /// As in [`CommandContext`].
    pub(crate) lacks_read: bool,
}

/// Runs raftctl.
pub(crate) fn main(
    arguments: impl Iterator<Item = OsString>,
    forwarded: Option<PortForwardOptions>,
) -> ExitCode {
    let arguments: Vec<OsString> = arguments.collect();
    let destination = ErrorDestination::of(arguments.get(1));
    let parsed = RaftctlArgs::command()
        .try_get_matches_from(arguments)
        .and_then(|matches| {
            let arguments = RaftctlArgs::from_arg_matches(&matches)?;
            let is_chosen = |flag: &str| is_on_command_line(&matches, flag);
            let chosen = saved_clusters::ExplicitFlags {
                context: is_chosen("context"),
                endpoints: is_chosen("endpoints"),
                replicators: is_chosen("replicators"),
                credentials: arguments.common.credentials.clone().only(is_chosen),
            };
            Ok((arguments, chosen))
        });
    let (RaftctlArgs { common, command }, chosen) = match parsed {
        Ok(parsed) => parsed,
        Err(error) if error.use_stderr() => return usage::report(&error, destination),
        Err(help) => {
            // `--help` and `--version`; a closed stdout is not an error.
            let _ = help.print();
            return ExitCode::SUCCESS;
        }
    };
    // These use no cluster, and work even if the saved clusters cannot be read.
    let result = match command {
        RaftctlCommand::Context(command) => context::run(&common, command),
        RaftctlCommand::Cert(command) => {
            let context = common.context.as_deref().filter(|_| chosen.context);
            cert::run(common.output, context, &command)
        }
        RaftctlCommand::Completions { shell } => completions::print(shell, RaftctlArgs::command()),
        RaftctlCommand::Version => version::print(common.output),
        RaftctlCommand::Demo(_) | RaftctlCommand::Dev(_) | RaftctlCommand::StateMachine(_) => {
            CommandContext::on_localhost(common.output).and_then(|common| run_with_threads(&common, command))
        }
        command => saved_clusters::resolve(common, chosen).and_then(|mut common| {
            if forwarded.is_some() || binary::is_part_of_demo() {
                // Their addresses and certificates are not the user's choice, and the volume of a pod may be for another cluster.
                common.credentials = common.credentials.without_volume();
            }
            if let Some(PortForwardOptions { lacks_read }) = forwarded {
                common.origin = EndpointOrigin::Forwarded;
                common.lacks_read = lacks_read;
            }
            run_with_threads(&common, command)
        }),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(destination),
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

fn run_with_threads(common: &CommandContext, command: RaftctlCommand) -> Result<(), CliError> {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return Err(CliError::failed(format!(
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

async fn run(common: &CommandContext, command: RaftctlCommand) -> Result<(), CliError> {
    match command {
        RaftctlCommand::Demo(demo) => demo::run(&demo).await,
        RaftctlCommand::Dev(dev) => dev::run(&dev).await,
        RaftctlCommand::Client(client) => client::run(common, &client).await,
        RaftctlCommand::Submit(submit) => submit::run(common, &submit).await,
        RaftctlCommand::Schedule(schedule) => schedule::run(common, &schedule).await,
        RaftctlCommand::Import(import) => import::run(common, &import).await,
        RaftctlCommand::Query(query) => query::run(common, &query).await,
        RaftctlCommand::Status(status) => status::run(common, &status).await,
        RaftctlCommand::Explain(explain) => explain::run(common, &explain).await,
        RaftctlCommand::Ui(ui) => ui::run(common, &ui).await,
        RaftctlCommand::Health(health) => health::run(common, &health).await,
        RaftctlCommand::Watch(watch) => watch::run(common, &watch).await,
        RaftctlCommand::Get(get) => get::run(common, &get).await,
        RaftctlCommand::Subjects(subjects) => subjects::run(common, &subjects).await,
        RaftctlCommand::Verify(verify) => verify::run(common, &verify).await,
        RaftctlCommand::Leader(LeaderCommand::Transfer { node, timeout }) => {
            leader::transfer(common, node, timeout).await
        }
        RaftctlCommand::Parked(parked) => parked::run(common, &parked).await,
        RaftctlCommand::Executor(executor) => executor::run(common, &executor).await,
        RaftctlCommand::Member(command) => member::run(common, command).await,
        RaftctlCommand::Consumer(consumer) => consumer::run(common, &consumer).await,
        RaftctlCommand::Deliver(deliver) => deliver::run(common, &deliver).await,
        RaftctlCommand::FeatureLevel(level) => feature_level::run(common, &level).await,
        RaftctlCommand::Erase(erase) => erase::run(common, &erase).await,
        RaftctlCommand::Expiry(command) => expiry::run(common, &command).await,
        RaftctlCommand::History(command) => history::run(common, &command).await,
        RaftctlCommand::Snapshot(command) => snapshot::run(common, command).await,
        RaftctlCommand::Archive(archive) => archive::run(common, *archive).await,
        RaftctlCommand::StateMachine(command) => state_machine::run(common.output, &command).await,
        RaftctlCommand::Bench(bench) => bench::run(common, &bench).await,
        RaftctlCommand::Context(_)
        | RaftctlCommand::Cert(_)
        | RaftctlCommand::Completions { .. }
        | RaftctlCommand::Version => Ok(()),
    }
}

/// The endpoints that a command waits for, and for how long; `None` if it uses no cluster, or fails soon without one.
fn wait(common: &CommandContext, command: &RaftctlCommand) -> Option<EndpointConnectWait> {
    let nodes = &common.endpoints;
    let replicators = common.replicators.as_ref().unwrap_or(nodes);
    let (endpoints, limit) = match command {
        // The nodes of a demo start at the same time as its client.
        RaftctlCommand::Client(_) if binary::is_part_of_demo() => return None,
        RaftctlCommand::Client(_) | RaftctlCommand::Deliver(_) => {
            return EndpointConnectWait::new(nodes, None);
        }
        RaftctlCommand::Submit(submit) => (nodes, submit.timeout),
        RaftctlCommand::Schedule(schedule) if schedule.only_reads() => (replicators, schedule.timeout),
        RaftctlCommand::Schedule(schedule) => (nodes, schedule.timeout),
        RaftctlCommand::Import(import) => (nodes, import.timeout),
        RaftctlCommand::Query(query) => (nodes, query.timeout),
        RaftctlCommand::Health(health) => (nodes, health.wait_limit()?),
        RaftctlCommand::Watch(watch) => (replicators, watch.timeout),
        RaftctlCommand::Get(get) => (replicators, get.timeout),
        RaftctlCommand::Subjects(subjects) => (replicators, subjects.timeout),
        RaftctlCommand::Leader(LeaderCommand::Transfer { timeout, .. })
        | RaftctlCommand::Snapshot(SnapshotCommand::Save { timeout, .. }) => (nodes, *timeout),
        RaftctlCommand::Member(command) => (nodes, command.timeout()),
        RaftctlCommand::Consumer(consumer) => (nodes, consumer.timeout),
        RaftctlCommand::Erase(erase) => (nodes, erase.call_timeout()),
        RaftctlCommand::Bench(_) => (nodes, Options::default().timeout),
        RaftctlCommand::Demo(_)
        | RaftctlCommand::Dev(_)
        | RaftctlCommand::Status(_)
        | RaftctlCommand::Explain(_)
        | RaftctlCommand::Ui(_)
        | RaftctlCommand::Verify(_)
        | RaftctlCommand::Parked(_)
        | RaftctlCommand::Executor(_)
        | RaftctlCommand::FeatureLevel(_)
        | RaftctlCommand::Expiry(_)
        | RaftctlCommand::History(_)
        | RaftctlCommand::Snapshot(_)
        | RaftctlCommand::Archive(_)
        | RaftctlCommand::StateMachine(_)
        | RaftctlCommand::Context(_)
        | RaftctlCommand::Cert(_)
        | RaftctlCommand::Completions { .. }
        | RaftctlCommand::Version => return None,
    };
    EndpointConnectWait::new(endpoints, Some(limit))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn commands_that_try_for_long_report_their_endpoints() {
        let wait_of = |line: &str| {
            let RaftctlArgs { common, command } = RaftctlArgs::try_parse_from(line.split(' ')).unwrap();
            let common = CommandContext {
                replicators: common.replicators,
                ..CommandContext::on_localhost(common.output).unwrap()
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
            let description = wait_of(line).map(|wait| wait.describe(&[]));
            assert_eq!(description.is_some(), expected.is_some(), "{line}");
            let description = description.unwrap_or_default();
            assert!(
                description.contains(expected.unwrap_or_default()),
                "{line}: {description}"
            );
        }
    }
}
