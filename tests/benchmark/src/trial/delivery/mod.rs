//! Measures the executors `http` and `exec` with `--parallel`, `--batch` and parking. Each result is a ratio to a base from the same
//! round, and each measurement gets a new cluster.

pub(crate) mod endpoint;
mod jetstream;

use std::{ffi::OsString, fmt::Write as _, time::Duration};

use bytes::Bytes;
use clap::ValueEnum;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use raftlog_client::{APPEND_OPERATIONS_MAX, Append, NewOperation};
use serde::Serialize;

use super::{Resources, publish, sinks::Sinks};
use crate::{
    arguments::DeliveryArgs,
    failure::Failure,
    measure::measure,
    plan::{Load, Point},
    run::sync_disks,
    statistics::Spread,
    system::{
        Cluster as _, Kind, flag,
        raftlog::{Raftlog, Running},
    },
};
use endpoint::{Behaviour, Endpoint};

const SUBJECTS: u64 = 1_000;
const PARALLEL: usize = 64;
const BATCH: usize = 100;
/// For receivers that take no time.
const LARGE_BATCH: usize = 1_000;
const SLOW: Behaviour = Behaviour {
    latency: Duration::from_millis(10),
    failing: None,
};
const TRIVIAL: Behaviour = Behaviour {
    latency: Duration::ZERO,
    failing: None,
};
/// Size of the operations of a backlog whose memory is measured, so that millions of them fit on a disk.
const BACKLOG_PAYLOAD: usize = 16;
/// Number of concurrent submissions that build a backlog.
const SUBMISSIONS: usize = 8;

/// A comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Case {
    /// An endpoint of 10 ms with --parallel 64 and 1,000 subjects, against 64 calls per 10 ms
    Parallel,
    /// The same with a subject that always fails, against the same without
    Failing,
    /// An endpoint of 10 ms with --batch 100 and one subject, against 100 operations per 10 ms
    Batch,
    /// A trivial endpoint with --batch under full load, against the commit rate with the executor log
    Trivial,
    /// The same for exec with lines
    Lines,
    /// As parallel, against a JetStream pull consumer
    Jetstream,
    /// The same with a trivial endpoint
    JetstreamTrivial,
    /// The memory of a replicator with --backlog, against that with --backlog-base; only in the first round
    Memory,
    /// The same for its node
    NodeMemory,
}

impl Case {
    /// What is measured, and its base.
    fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Parallel => ("operations/s: 10 ms, --parallel 64", "64 per 10 ms"),
            Self::Failing => ("operations/s: the same, one subject fails", "no subject fails"),
            Self::Batch => ("operations/s: 10 ms, --batch 100, one subject", "100 per 10 ms"),
            Self::Trivial => ("operations/s: trivial endpoint, --batch 1000", "commit rate"),
            Self::Lines => ("operations/s: exec lines, --batch 1000", "commit rate"),
            Self::Jetstream => ("operations/s: 10 ms, --parallel 64", "JetStream"),
            Self::JetstreamTrivial => ("operations/s: trivial endpoint, --parallel 64", "JetStream"),
            Self::Memory => ("MiB of the replicator: long backlog", "short backlog"),
            Self::NodeMemory => ("MiB of the node: long backlog", "short backlog"),
        }
    }

    fn target(self) -> Target {
        match self {
            Self::Parallel | Self::Batch => Target::AtLeast(0.8),
            Self::Failing => Target::AtLeast(0.9),
            Self::Trivial | Self::Lines => Target::AtLeast(0.5),
            Self::Jetstream | Self::JetstreamTrivial => Target::AtLeast(1.0),
            Self::Memory | Self::NodeMemory => Target::AtMost(1.0),
        }
    }
}

/// The limit for the median of a ratio.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Target {
    AtLeast(f64),
    AtMost(f64),
}

#[derive(Debug, Serialize)]
struct Row {
    case: Case,
    measured: Spread,
    base: Spread,
    /// Within each round.
    ratio: Spread,
    target: Target,
}

impl Row {
    fn of(case: Case, all: &[(Case, [f64; 2])]) -> Option<Self> {
        let pairs = || all.iter().filter(|(of, _)| *of == case).map(|(_, pair)| *pair);
        Some(Self {
            case,
            measured: Spread::of(pairs().map(|[measured, _]| measured))?,
            base: Spread::of(pairs().map(|[_, base]| base))?,
            ratio: Spread::of(pairs().map(|[measured, base]| measured / base))?,
            target: case.target(),
        })
    }

    fn meets_target(&self) -> bool {
        match self.target {
            Target::AtLeast(limit) => self.ratio.median >= limit,
            Target::AtMost(limit) => self.ratio.median <= limit,
        }
    }
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    payload: usize,
    backlogs: [u64; 2],
    rows: Vec<Row>,
}

pub(crate) async fn run(arguments: &DeliveryArgs) -> Result<(), Failure> {
    let cases = match arguments.cases.as_slice() {
        [] => Case::value_variants(),
        chosen => chosen,
    };
    let mut all = Vec::new();
    for number in 1..=arguments.rounds {
        let mut round = Round {
            arguments,
            parallel: None,
            commit_rate: None,
            memory: None,
        };
        for &case in cases {
            if number > 1 && matches!(case, Case::Memory | Case::NodeMemory) {
                continue;
            }
            let pair @ [measured, base] = Box::pin(round.measure(case)).await?;
            let (what, against) = case.describe();
            let rounds = arguments.rounds;
            eprintln!("round {number} of {rounds}: {measured:.0} {what}; {base:.0} {against}");
            all.push((case, pair));
        }
    }
    let found = Found {
        members: arguments.load.members,
        payload: arguments.load.payload,
        backlogs: [arguments.backlog, arguments.backlog_base],
        rows: cases.iter().filter_map(|&case| Row::of(case, &all)).collect(),
    };
    let directories = &arguments.load.settings.directories;
    publish("delivery", directories, &table(&found), &found, &[])?;
    match found.rows.iter().filter(|row| !row.meets_target()).count() {
        0 => Ok(()),
        missed => Err(Failure::new(format!("targets missed: {missed}; see the table"))),
    }
}

/// The measurements that several cases share.
struct Round<'a> {
    arguments: &'a DeliveryArgs,
    parallel: Option<f64>,
    commit_rate: Option<f64>,
    /// Of replicator and node, each with the long and the short backlog.
    memory: Option<[[f64; 2]; 2]>,
}

impl Round<'_> {
    /// The result and its base.
    async fn measure(&mut self, case: Case) -> Result<[f64; 2], Failure> {
        let ideal = |operations: usize| per_second(operations as u64, SLOW.latency);
        Ok(match case {
            Case::Parallel => [self.parallel().await?, ideal(PARALLEL)],
            Case::Failing => {
                let failing = Some("orders.0");
                let rate = self.drain(Behaviour { failing, ..SLOW }, SUBJECTS, parallel());
                [rate.await?, self.parallel().await?]
            }
            Case::Batch => [self.drain(SLOW, 1, flag("batch", BATCH)).await?, ideal(BATCH)],
            Case::Trivial => {
                let mut sinks = Sinks::default();
                let mut flags = sinks.endpoint().await?;
                flags.push(flag("batch", LARGE_BATCH));
                [self.under_load(flags).await?, self.commit_rate().await?]
            }
            Case::Lines => {
                let own = std::env::current_exe().map_err(Failure::new)?;
                let flags = vec![
                    flag("executor", "exec"),
                    flag("exec-mode", "lines"),
                    flag("execute-on", "leader"),
                    flag("batch", LARGE_BATCH),
                    "--".into(),
                    own.into(),
                    "answer-lines".into(),
                ];
                [self.under_load(flags).await?, self.commit_rate().await?]
            }
            Case::Jetstream => [self.parallel().await?, self.jetstream(SLOW).await?],
            Case::JetstreamTrivial => [
                self.drain(TRIVIAL, SUBJECTS, parallel()).await?,
                self.jetstream(TRIVIAL).await?,
            ],
            Case::Memory => self.memory().await?[0],
            Case::NodeMemory => self.memory().await?[1],
        })
    }

    async fn parallel(&mut self) -> Result<f64, Failure> {
        if let Some(rate) = self.parallel {
            return Ok(rate);
        }
        let rate = self.drain(SLOW, SUBJECTS, parallel()).await?;
        Ok(*self.parallel.insert(rate))
    }

    async fn commit_rate(&mut self) -> Result<f64, Failure> {
        if let Some(rate) = self.commit_rate {
            return Ok(rate);
        }
        let (rate, _) = self.full_load(Vec::new()).await?;
        Ok(*self.commit_rate.insert(rate))
    }

    async fn memory(&mut self) -> Result<[[f64; 2]; 2], Failure> {
        if let Some(memory) = self.memory {
            return Ok(memory);
        }
        let short = self.mebibytes(self.arguments.backlog_base).await?;
        let long = self.mebibytes(self.arguments.backlog).await?;
        Ok(*self.memory.insert([[long[0], short[0]], [long[1], short[1]]]))
    }

    async fn start(&self, members: u16, flags: Vec<OsString>) -> Result<(Running, Resources), Failure> {
        let load = &self.arguments.load;
        let programs = load.own.programs.as_deref();
        let raftlog = Raftlog::find(Kind::Raftlog, programs, load.settings.executor_output);
        let raftlog = raftlog.map_err(Failure::new)?;
        let raftlog = raftlog.with_replicator_flags(vec![flags; members.into()]);
        let resources = Resources::new(&load.settings.directories, members)?;
        sync_disks().await;
        let mut running = raftlog.run(&resources.place()).await?;
        running.raise_feature_level().await?;
        Ok((running, resources))
    }

    fn release(&self, running: Running, resources: Resources) {
        drop(running);
        resources.release(&self.arguments.load.settings.directories);
    }

    /// Operations per second that reach an endpoint from a backlog.
    async fn drain(&self, behaviour: Behaviour, subjects: u64, flag: OsString) -> Result<f64, Failure> {
        let (load, operations) = (&self.arguments.load, self.arguments.operations);
        let endpoint = Endpoint::start(behaviour).await?;
        let (running, resources) = self.start(load.members, posting(&endpoint, flag)).await?;
        fill(&running, operations, subjects, load.payload).await?;
        let failing = behaviour.failing.map_or(0, |_| operations.div_ceil(subjects));
        let time = endpoint.time_for(operations - failing).await?;
        self.release(running, resources);
        Ok(per_second(operations - failing, time))
    }

    async fn jetstream(&self, behaviour: Behaviour) -> Result<f64, Failure> {
        let time = jetstream::time(self.arguments, &Endpoint::start(behaviour).await?).await?;
        Ok(per_second(self.arguments.operations, time))
    }

    /// Operations per second that are executed while clients submit as fast as they can.
    async fn under_load(&self, flags: Vec<OsString>) -> Result<f64, Failure> {
        let (commit_rate, executed_share) = self.full_load(flags).await?;
        Ok(commit_rate * executed_share)
    }

    /// The commit rate, and the share of the operations that were executed when the load ended.
    async fn full_load(&self, flags: Vec<OsString>) -> Result<(f64, f64), Failure> {
        let load = &self.arguments.load;
        let (mut running, resources) = self.start(load.members, flags).await?;
        let point = Point {
            load: Load::Clients(load.clients),
            payload: load.payload,
            ..Point::default()
        };
        let sample = measure(&mut running, point, &load.settings).await?;
        let share = real(running.executed().await?) / real(running.committed().await?);
        self.release(running, resources);
        Ok((sample.operations_per_second, share))
    }

    /// The peak memory of the replicator and the node of a single member, while they begin to deliver a backlog.
    async fn mebibytes(&self, backlog: u64) -> Result<[f64; 2], Failure> {
        let endpoint = Endpoint::start(SLOW).await?;
        let (mut running, resources) = self.start(1, posting(&endpoint, parallel())).await?;
        fill(&running, backlog, SUBJECTS, BACKLOG_PAYLOAD).await?;
        running.servers().reset_peaks();
        let delivered = self.arguments.operations.min(self.arguments.backlog_base);
        endpoint.time_for(delivered.min(backlog)).await?;
        let each = running.servers().usage_of_each()?.into_iter();
        let each: Vec<f64> = each
            .map(|(_, usage)| real(usage.peak_bytes_all) / real(1 << 20))
            .collect();
        self.release(running, resources);
        each.try_into()
            .map_err(|_| Failure::new("a member has to have a replicator and a node"))
    }
}

fn parallel() -> OsString {
    flag("parallel", PARALLEL)
}

/// The flags of replicators that post to an endpoint.
fn posting(endpoint: &Endpoint, more: OsString) -> Vec<OsString> {
    vec![
        flag("executor", "http"),
        flag("http-url", &endpoint.url),
        flag("execute-on", "leader"),
        flag("on-failure", "park"),
        // The first requests wait until the backlog is complete.
        flag("attempt-timeout", "1h"),
        more,
    ]
}

fn subject(number: u64) -> String {
    format!("orders.{number}")
}

/// Appends operations whose subjects take turns.
async fn fill(running: &Running, operations: u64, subjects: u64, payload: usize) -> Result<(), Failure> {
    let (client, data) = (running.client(0)?, Bytes::from(vec![b'x'; payload]));
    let operation = |number| NewOperation::new(data.clone()).subject(subject(number % subjects));
    // A submission has at most 1 MiB.
    let together = ((512 << 10) / payload).clamp(1, APPEND_OPERATIONS_MAX);
    stream::iter((0..operations).step_by(together))
        .map(|first| client.append(Append::new((first..operations).take(together).map(operation))))
        .buffer_unordered(SUBMISSIONS)
        .try_for_each(async |_| Ok(()))
        .await
        .map_err(|error| Failure::new(format!("cannot build the backlog: {error}")))
}

#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits are precise enough for a printed ratio"
)]
fn real(number: u64) -> f64 {
    number as f64
}

fn per_second(operations: u64, time: Duration) -> f64 {
    real(operations) / time.as_secs_f64()
}

fn table(found: &Found) -> String {
    let Found {
        members,
        payload,
        backlogs: [long, short],
        rows,
    } = found;
    let mut text = format!(
        "{members} members, {payload} bytes, --execute-on leader; memory of 1 member with backlogs of {long} and {short} operations\n\n\
         | what | measured | against | base | ratio (min..max) | target | |\n| --- | --- | --- | --- | --- | --- | --- |\n"
    );
    for row in rows {
        let (what, against) = row.case.describe();
        let target = match row.target {
            Target::AtLeast(limit) => format!("at least {limit}"),
            Target::AtMost(limit) => format!("at most {limit}"),
        };
        let verdict = if row.meets_target() { "met" } else { "missed" };
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {what} | {:.0} | {against} | {:.0} | {:.2} | {target} | {verdict} |",
            row.measured.median, row.base.median, row.ratio
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_within_a_round_and_compared_with_the_target() {
        let all = [
            (Case::Failing, [950.0, 1000.0]),
            (Case::Memory, [60.0, 50.0]),
            (Case::Failing, [475.0, 500.0]),
        ];
        let rows = [Case::Failing, Case::Memory, Case::Batch].map(|case| Row::of(case, &all));
        let text = table(&Found {
            members: 3,
            payload: 256,
            backlogs: [2, 1],
            rows: rows.into_iter().flatten().collect(),
        });
        assert!(
            text.contains("| 0.95 (0.95..0.95) | at least 0.9 | met |"),
            "{text}"
        );
        assert!(
            text.ends_with("| 1.20 (1.20..1.20) | at most 1 | missed |\n"),
            "{text}"
        );
    }
}
