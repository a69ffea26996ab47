//! Measures how reads by subject, memory and restarts depend on the length of a log that is kept whole. Each length gets a new cluster
//! of one member. The page cache stays warm.

use std::{fmt::Write as _, time::Instant};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use raftlog_client::{APPEND_OPERATIONS_MAX, Append, Client, NewOperation, Selection};
use serde::Serialize;

use super::{Resources, publish, verdict};
use crate::{
    arguments::{ExecutorOutput, HistoryArgs},
    failure::Failure,
    run::sync_disks,
    statistics::{Quantiles, Spread},
    system::{
        Cluster as _, Kind,
        raftlog::{Raftlog, Running},
    },
};

/// Number of subjects that are read, once each.
const PROBES: u64 = 100;
/// Number of operations of each of them. Every other operation has a subject of its own.
const PROBE_OPERATIONS: u64 = 10;
pub(crate) const LENGTH_MIN: u64 = PROBES * PROBE_OPERATIONS;
/// Number of concurrent submissions that fill a log.
const SUBMISSIONS: usize = 8;
/// Number of restarts of a cluster, whose median counts.
const RESTARTS: u64 = 3;
/// A restarted node waits for an election timeout. The default, a random time of up to 3 s, would hide the time of its recovery.
const RESTART_FLAGS: [&str; 2] = ["--election-timeout=50ms..51ms", "--heartbeat-interval=10ms"];

const READ_RATIO_MAX: f64 = 2.0;
const RESTART_RATIO_MAX: f64 = 2.0;
const MORE_MEBIBYTES_MAX: f64 = 128.0;

/// The results of a round: for each target, its base and the long log with subjects.
#[derive(Debug, Serialize)]
struct Round {
    read_milliseconds: [f64; 2],
    peak_mebibytes: [f64; 2],
    restart_milliseconds: [f64; 2],
}

#[derive(Debug, Serialize)]
struct Row {
    what: String,
    base: Spread,
    long: Spread,
    /// The ratio or the difference within each round.
    compared: Spread,
    /// The limit for its median.
    limit: f64,
}

#[derive(Debug, Serialize)]
struct Found {
    operations: u64,
    payload: usize,
    rows: Vec<Row>,
    rounds: Vec<Round>,
}

pub(crate) async fn run(arguments: &HistoryArgs) -> Result<(), Failure> {
    let find = || {
        let found = Raftlog::find(
            Kind::Raftlog,
            arguments.own.programs.as_deref(),
            ExecutorOutput::Null,
        );
        let raftlog = found
            .map_err(Failure::new)?
            .with_node_flags(["--retain-all".into()]);
        Ok::<_, Failure>(raftlog.with_replicator_flags(vec![vec!["--retain-all".into()]]))
    };
    let (raftlog, restarted) = (find()?, find()?.with_node_flags(RESTART_FLAGS.map(Into::into)));
    let mut rounds = Vec::new();
    for number in 1..=arguments.rounds {
        let round = measure_round(&raftlog, &restarted, arguments).await?;
        eprintln!("round {number} of {}: {round:.2?}", arguments.rounds);
        rounds.push(round);
    }
    let found = Found {
        operations: arguments.operations,
        payload: arguments.payload,
        rows: rows(&rounds, arguments),
        rounds,
    };
    publish("history", &arguments.directories, &table(&found), &found, &[])?;
    let missed = found.rows.iter().filter(|row| row.compared.median > row.limit);
    verdict(missed.map(|row| row.what.as_str()))
}

async fn measure_round(
    raftlog: &Raftlog,
    restarted: &Raftlog,
    arguments: &HistoryArgs,
) -> Result<Round, Failure> {
    let filled = async |length, has_subjects| Filled::new(raftlog, arguments, length, has_subjects).await;

    let log = filled(arguments.read_base, true).await?;
    let short_read = log.read_milliseconds().await?;
    log.release(arguments);

    let mut log = filled(arguments.restart_base, true).await?;
    let short_restart = log.restart_milliseconds(restarted).await?;
    log.release(arguments);

    let mut log = filled(arguments.operations, false).await?;
    let plain_peak = log.peak_mebibytes()?;
    log.release(arguments);

    let mut log = filled(arguments.operations, true).await?;
    let round = Round {
        read_milliseconds: [short_read, log.read_milliseconds().await?],
        peak_mebibytes: [plain_peak, log.peak_mebibytes()?],
        restart_milliseconds: [short_restart, log.restart_milliseconds(restarted).await?],
    };
    log.release(arguments);
    Ok(round)
}

/// A cluster that has executed all its operations.
struct Filled {
    running: Running,
    resources: Resources,
}

impl Filled {
    async fn new(
        raftlog: &Raftlog,
        arguments: &HistoryArgs,
        length: u64,
        has_subjects: bool,
    ) -> Result<Self, Failure> {
        let resources = Resources::new(&arguments.directories, 1)?;
        let mut running = raftlog.run(&resources.place()).await?;
        let (client, data) = (running.client(0)?, Bytes::from(vec![b'x'; arguments.payload]));
        let operation = |number| {
            let operation = NewOperation::new(data.clone());
            if has_subjects {
                operation.subject(subject(number, length))
            } else {
                operation
            }
        };
        let began = Instant::now();
        stream::iter((0..length).step_by(APPEND_OPERATIONS_MAX))
            .map(|first| Append::new((first..length).take(APPEND_OPERATIONS_MAX).map(operation)))
            .map(|append| client.append(append))
            .buffer_unordered(SUBMISSIONS)
            .try_for_each(async |_| Ok(()))
            .await
            .map_err(|error| Failure::new(format!("cannot fill the log: {error}")))?;
        running.wait_until_executed(length).await?;
        let with = if has_subjects { "with" } else { "without" };
        eprintln!("{length} operations {with} subjects took {:.1?}", began.elapsed());
        sync_disks().await;
        Ok(Self { running, resources })
    }

    /// The median time to read a subject through the node's port.
    async fn read_milliseconds(&self) -> Result<f64, Failure> {
        let client = self.running.client(0)?;
        // Opens the connections.
        read(&client, "unused".to_owned(), 0).await?;
        let mut times = Vec::new();
        for number in 0..PROBES {
            let began = Instant::now();
            read(&client, probe(number), PROBE_OPERATIONS).await?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
        Ok(Quantiles::of(&times).p50)
    }

    /// The sum of the peaks of node and replicator since their start.
    fn peak_mebibytes(&mut self) -> Result<f64, Failure> {
        let kibibytes = self.running.servers().usage()?.peak_bytes_all >> 10;
        Ok(f64::from(u32::try_from(kibibytes).map_err(Failure::new)?) / 1024.0)
    }

    /// The median time from the start of node and replicator after SIGKILL until both are ready and a subject was read.
    async fn restart_milliseconds(&mut self, raftlog: &Raftlog) -> Result<f64, Failure> {
        let mut times = Vec::new();
        for number in 0..RESTARTS {
            self.running.kill_with_replicator(1);
            let (place, began) = (self.resources.place(), Instant::now());
            raftlog
                .restart_with_replicator(&mut self.running, &place, 1)
                .await?;
            read(&self.running.client(0)?, probe(number), PROBE_OPERATIONS).await?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
        Ok(Quantiles::of(&times).p50)
    }

    fn release(self, arguments: &HistoryArgs) {
        drop(self.running);
        self.resources.release(&arguments.directories);
    }
}

async fn read(client: &Client, subject: String, expected: u64) -> Result<(), Failure> {
    let reading = client.log().read_selected(Selection::new().subject(&subject));
    let history = reading.collect().await;
    let history = history.map_err(|error| Failure::new(format!("cannot read {subject}: {error}")))?;
    let count = history.operations.len();
    if count as u64 != expected || history.operations.iter().any(|it| it.subject != subject) {
        return Err(Failure::new(format!(
            "reading {subject} returned {count} operations instead of its {expected}; run with --keep and see the logs"
        )));
    }
    Ok(())
}

fn probe(number: u64) -> String {
    format!("probes/{number}")
}

/// The subject of an operation. The probes are spread evenly over the log, and the others are in no order.
fn subject(number: u64, length: u64) -> String {
    let distance = length / LENGTH_MIN;
    if number.is_multiple_of(distance) && number / distance < LENGTH_MIN {
        return probe(number / distance % PROBES);
    }
    // An odd factor maps different numbers to different numbers.
    format!("orders/{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn rows(rounds: &[Round], arguments: &HistoryArgs) -> Vec<Row> {
    let row = |what, of: fn(&Round) -> [f64; 2], compare: fn([f64; 2]) -> f64, limit| {
        let pairs = || rounds.iter().map(of);
        Some(Row {
            what,
            base: Spread::of(pairs().map(|[base, _]| base))?,
            long: Spread::of(pairs().map(|[_, long]| long))?,
            compared: Spread::of(pairs().map(compare))?,
            limit,
        })
    };
    let rows = [
        row(
            format!(
                "ms to read a subject, as a ratio to {} operations",
                arguments.read_base
            ),
            |round| round.read_milliseconds,
            |[base, long]| long / base,
            READ_RATIO_MAX,
        ),
        row(
            "peak MiB, as the difference to no subjects".to_owned(),
            |round| round.peak_mebibytes,
            |[base, long]| long - base,
            MORE_MEBIBYTES_MAX,
        ),
        row(
            format!(
                "ms to restart, as a ratio to {} operations",
                arguments.restart_base
            ),
            |round| round.restart_milliseconds,
            |[base, long]| long / base,
            RESTART_RATIO_MAX,
        ),
    ];
    rows.into_iter().flatten().collect()
}

fn table(found: &Found) -> String {
    let mut text = format!(
        "1 member with --retain-all, {} bytes; median (min..max) of the rounds\n\n\
         | | base | {} operations with subjects | compared | at most |\n| --- | --- | --- | --- | --- |\n",
        found.payload, found.operations
    );
    for row in &found.rows {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {} | {:.2} | {:.2} | {:.2} | {} |",
            row.what, row.base, row.long, row.compared, row.limit
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn probes_are_spread_over_the_log_and_other_subjects_are_distinct() {
        let mut places: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for number in 0..3_500 {
            places.entry(subject(number, 3_500)).or_default().push(number);
        }
        assert_eq!(places.len(), 2_500 + 100);
        assert_eq!(places[&probe(1)], (3..3_000).step_by(300).collect::<Vec<_>>());
    }
}
