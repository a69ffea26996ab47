//! Measures this build next to another build, etcd, NATS and PostgreSQL in one run, and prints tables in Markdown. Each subcommand is a
//! module of `cases`, and `rounds` repeats its measurements.
//! Exit codes: 0 success, 1 a measurement failed or is below `--min-ratio`, 2 invalid usage.
//!
//! `cargo run --profile dist -p benchmark --features harness -- speed`

mod cases;
mod cluster;
mod files;
mod flags;
mod generator;
mod go;
mod host;
mod peers;
mod postgres;
mod results;
mod rounds;
mod server;
mod statistics;
mod tool;
mod typescript;
mod usage;

use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::Parser;
use processes::stateless::PositionOnlyStateMachine;
use raftlog_process::signals::ShutdownSignals;
use state_machine::InMemory;

use crate::cases::{
    commands, consumers, delivery, events, expiry, failover, history, import, mixed, outputs, schedules,
    speed, storage, stuck, subjects, tags, timeouts,
};

/// Measure this build next to another build, etcd, NATS and PostgreSQL.
#[derive(Debug, Parser)]
#[command(name = "benchmark")]
enum BenchCommand {
    /// Loads of subjects and conditional appends, next to PostgreSQL and JetStream
    Commands(commands::EventSourcingBenchArgs),
    /// Commands, reads and appends with tags, next to those without, PostgreSQL and umadb
    Tags(tags::TagBenchArgs),
    /// Commits per second, their latency, their disk space, and the CPU time of each role
    Speed(speed::ThroughputBenchArgs),
    /// How reads by subject, memory and restarts depend on the length of a log
    History(history::HistoryBenchArgs),
    /// The disk space of JSON orders, and the cost of writing, reading, copying and restoring them
    Storage(storage::StorageBenchArgs),
    /// Disk space, memory, commits and reads of a member whose jobs expire, next to one that keeps them
    Expiry(expiry::ExpiryBenchArgs),
    /// Whether memory stays flat for an hour of commands, jobs, schedules and watches, in a store of a steady size
    Mixed(mixed::MixedLoadBenchArgs),
    /// The cost of setting, keeping, firing and cancelling schedules, and of firing series
    Schedules(schedules::ScheduleBenchArgs),
    /// How a page of the list of subjects depends on the number of subjects and of their operations
    Subjects(subjects::SubjectListBenchArgs),
    /// The rate of raftctl import next to that of the Rust SDK, and its memory
    Import(import::ImportBenchArgs),
    /// The delay of many streams of server-sent events, and their effect on commits
    Events(events::EventStreamBenchArgs),
    /// How fast the executor http delivers a backlog
    Delivery(delivery::DeliveryBenchArgs),
    /// How raftctl deliver compares with the executor http, scales, and treats an endpoint that is down
    Push(delivery::push::PushDeliveryBenchArgs),
    /// How fast workers of consumers are, with groups and next to pg-boss, and what consumers cost others
    Consumers(consumers::ConsumerBenchArgs),
    /// What hundreds of thousands of parked or failing subjects cost healthy ones, writers, a failover and the memory
    Stuck(stuck::StuckSubjectsBenchArgs),
    /// The memory of timeouts that wait for the delay of a consumer, and how late they arrive
    Timeouts(timeouts::TimeoutBenchArgs),
    /// How soon the outputs of a state machine are committed, and what they cost callers
    Outputs(outputs::StateMachineOutputBenchArgs),
    /// The time without commits after the leader is killed
    Failover(failover::FailoverBenchArgs),
    /// Be the load generator of the subcommand commands for the Rust SDK
    #[command(hide = true)]
    GenerateCommands(commands::rust::RustGeneratorArgs),
    /// Serve a state machine that only answers, at `STATE_MACHINE_LISTEN`
    #[command(hide = true)]
    ServeStateMachine,
    /// Serve the state machine of the subcommand outputs there
    #[command(hide = true)]
    ServeEmitter,
}

fn main() -> ExitCode {
    let result = match BenchCommand::parse() {
        BenchCommand::Commands(flags) => until_interrupted(commands::run(&flags)),
        BenchCommand::Tags(flags) => until_interrupted(tags::run(&flags)),
        BenchCommand::Speed(flags) => until_interrupted(speed::run(&flags)),
        BenchCommand::History(flags) => until_interrupted(history::run(&flags)),
        BenchCommand::Storage(flags) => until_interrupted(storage::run(&flags)),
        BenchCommand::Expiry(flags) => until_interrupted(expiry::run(&flags)),
        BenchCommand::Mixed(flags) => until_interrupted(mixed::run(&flags)),
        BenchCommand::Schedules(flags) => until_interrupted(schedules::run(&flags)),
        BenchCommand::Subjects(flags) => until_interrupted(subjects::run(&flags)),
        BenchCommand::Import(flags) => until_interrupted(import::run(&flags)),
        BenchCommand::Events(flags) => until_interrupted(events::run(&flags)),
        BenchCommand::Delivery(flags) => until_interrupted(delivery::run(&flags)),
        BenchCommand::Push(flags) => until_interrupted(delivery::push::run(&flags)),
        BenchCommand::Consumers(flags) => until_interrupted(consumers::run(&flags)),
        BenchCommand::Stuck(flags) => until_interrupted(stuck::run(&flags)),
        BenchCommand::Timeouts(flags) => until_interrupted(timeouts::run(&flags)),
        BenchCommand::Outputs(flags) => until_interrupted(outputs::run(&flags)),
        BenchCommand::Failover(flags) => until_interrupted(failover::run(&flags)),
        BenchCommand::GenerateCommands(flags) => until_interrupted(commands::rust::run(flags)),
        BenchCommand::ServeStateMachine => return state_machine::run(PositionOnlyStateMachine::default()),
        BenchCommand::ServeEmitter => {
            return state_machine::run(InMemory::<outputs::EmittingStateMachine>::default());
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("benchmark: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs `work` until it completes or a signal arrives. Dropping it kills all processes and removes their directories.
fn until_interrupted(work: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start threads; see ulimit -u")?;
    let result = runtime.block_on(async {
        let mut signals = ShutdownSignals::listen().context("cannot listen for signals")?;
        tokio::select! {
            result = work => result,
            signal = signals.next() => bail!("stopped by {signal}"),
        }
    });
    // Does not wait for a thread that is in an fsync.
    runtime.shutdown_background();
    result
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn definition_of_the_command_line_is_valid() {
        BenchCommand::command().debug_assert();
    }

    #[test]
    fn invalid_usage_is_rejected() {
        for arguments in [
            "speed --clients 0",
            "speed --payload 0",
            "speed --payload 1048577",
            "speed --members 10",
            "speed --duration 0s",
            "speed --duration 2h",
            "speed --rounds 0",
            "speed --cases none",
            "speed --executor http",
            "speed --min-ratio 0.8",
            "commands --rows none",
            "commands --subjects 0",
            "commands --event-bytes 299",
            "tags --events 19",
            "failover --members 2",
            "consumers --operations 999",
            "history --operations 999",
            "--unknown",
        ] {
            let words = std::iter::once("benchmark").chain(arguments.split(' '));
            assert!(BenchCommand::try_parse_from(words).is_err(), "{arguments}");
        }
    }
}
