//! Counts the instructions that nodes and replicators need for an operation without subject, under callgrind, and compares two builds.
//!
//! Valgrind changes all timings, and with them the batches that concurrent clients would form. So a single client sends one request at
//! a time. The counters are reset after a warm-up, which leaves out the start.

use std::{fmt::Write as _, path::Path};

use bytes::Bytes;
use futures::future::try_join_all;
use processes::api;
use raftlog_proto::v1::{SubmitClientRequestRequest, SubmitManyRequest, operations_client::OperationsClient};
use serde::Serialize;
use tokio::process::Command;
use tonic::transport::Channel;

use super::{Resources, publish, verdict};
use crate::{
    arguments::{ExecutorOutput, InstructionsArgs},
    failure::Failure,
    statistics::Spread,
    system::{
        Cluster as _, Kind, flag, program,
        raftlog::{Raftlog, Running, node_name, replicator_name},
    },
};

const RATIO_MAX: f64 = 1.03;
const PAYLOAD: usize = 256;
/// Valgrind stops a process while it translates code.
const ELECTION_TIMEOUT: &str = "4s..6s";
const WARM_UP_REQUESTS: u32 = 10;
/// The operations in a request: as many as 256 callers of the client library share, and a single one.
const LOADS: [(&str, u32); 2] = [("SubmitMany of 256", 256), ("SubmitClientRequest", 1)];
const ROLES: [&str; 3] = ["leader", "followers", "replicators"];

/// Instructions per operation of all processes with each of the [`ROLES`].
type Counts = [f64; 3];

/// The results for a directory of binaries.
#[derive(Debug, Serialize)]
struct Build {
    feature_level: u32,
    /// For each of the [`LOADS`], the counts of each round.
    counts: Vec<Vec<Counts>>,
}

#[derive(Debug, Serialize)]
struct Row {
    load: &'static str,
    /// `None` for all processes.
    role: Option<&'static str>,
    baseline: Spread,
    current: Spread,
    /// Of the medians.
    ratio: f64,
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    baseline: Build,
    current: Build,
    rows: Vec<Row>,
}

pub(crate) async fn run(arguments: &InstructionsArgs) -> Result<(), Failure> {
    let baseline = count_build(arguments, Some(&arguments.baseline)).await?;
    let current = count_build(arguments, arguments.own.programs.as_deref()).await?;
    let found = Found {
        members: arguments.members,
        rows: rows(&baseline, &current),
        baseline,
        current,
    };
    publish(
        "instructions",
        &arguments.directories,
        &table(&found),
        &found,
        &[],
    )?;
    let totals = found.rows.iter().filter(|row| row.role.is_none());
    verdict(totals.filter(|row| row.ratio > RATIO_MAX).map(|row| row.load))
}

async fn count_build(arguments: &InstructionsArgs, programs: Option<&Path>) -> Result<Build, Failure> {
    let resources = Resources::new(&arguments.directories, arguments.members)?;
    let directory = resources.directory.path();
    let valgrind = program(&arguments.valgrind, "--valgrind").map_err(Failure::new)?;
    let vgdb = valgrind.with_file_name("vgdb");
    let options = vec![
        flag("tool", "callgrind"),
        flag("callgrind-out-file", directory.join("callgrind.%p").display()),
        flag("vgdb-prefix", directory.join("vgdb").display()),
    ];
    let raftlog = Raftlog::find(Kind::Raftlog, programs, ExecutorOutput::Null)
        .map_err(Failure::new)?
        .with_node_flags([flag("election-timeout", ELECTION_TIMEOUT)])
        .with_launcher(valgrind, options);
    let mut running = raftlog.run(&resources.place()).await?;
    let feature_level = running.raise_feature_level().await?;
    let leader = running.leader().await.map_err(Failure::new)?;
    let mut processes = Vec::new();
    for member in resources.place().numbers() {
        let role = usize::from(member != leader.member);
        for (role, name) in [(role, node_name(member)), (2, replicator_name(member))] {
            let id = running.servers().group(&name);
            processes.extend(id.map(|id| (role, id.as_raw_pid())));
        }
    }
    let mut counters = Counters {
        vgdb: &vgdb,
        directory,
        processes,
        dumps: 0,
    };
    let mut writer = Writer::new(&running, leader.member).await?;
    let mut counts = Vec::new();
    for (load, size) in LOADS {
        writer.write(&mut running, WARM_UP_REQUESTS, size).await?;
        let mut rounds = Vec::new();
        for round in 1..=arguments.rounds {
            counters.tell("zero").await?;
            writer.write(&mut running, arguments.requests, size).await?;
            let operations = f64::from(arguments.requests) * f64::from(size);
            let each = counters.dump().await?.map(|count| count / operations);
            let all: f64 = each.iter().sum();
            eprintln!("level {feature_level}, {load}, round {round}: {all:.0} instructions per operation");
            rounds.push(each);
        }
        counts.push(rounds);
    }
    if running.leader().await != Ok(leader) {
        return Err(Failure::new(
            "the leader changed: repeat the measurement on an idle host",
        ));
    }
    drop(running);
    resources.release(&arguments.directories);
    Ok(Build {
        feature_level,
        counts,
    })
}

/// The only client of a cluster.
struct Writer {
    client: OperationsClient<Channel>,
    client_id: String,
    /// Number of operations so far, which also serves as their sequence.
    written: u64,
}

impl Writer {
    async fn new(running: &Running, leader: u16) -> Result<Self, Failure> {
        let port = running.node_port(leader).expect("the leader is a member");
        let session = running.client(0)?.open_session().await.map_err(Failure::new)?;
        Ok(Self {
            client: api::operations(port),
            client_id: session.client_id().to_owned(),
            written: 0,
        })
    }

    /// Sends requests of `size` operations, and waits until all replicators have executed them.
    async fn write(&mut self, running: &mut Running, requests: u32, size: u32) -> Result<(), Failure> {
        let operation = Bytes::from(vec![b'x'; PAYLOAD]);
        for _ in 0..requests {
            let sequences = self.written + 1..=self.written + u64::from(size);
            if size == 1 {
                let request = SubmitClientRequestRequest {
                    operation: operation.clone(),
                    ..Default::default()
                };
                self.client
                    .submit_client_request(request)
                    .await
                    .map_err(Failure::new)?;
            } else {
                let request = SubmitManyRequest {
                    client_id: self.client_id.clone(),
                    acknowledged_through: self.written,
                    operations: sequences.clone().map(|_| operation.clone()).collect(),
                    sequences: sequences.collect(),
                };
                let response = self.client.submit_many(request).await.map_err(Failure::new)?;
                if let Some(refused) = response.get_ref().refused.first() {
                    return Err(Failure::new(format!(
                        "an operation was refused: {}",
                        refused.message
                    )));
                }
            }
            self.written += u64::from(size);
        }
        running.wait_until_executed(self.written).await
    }
}

/// The counters of callgrind in all processes.
struct Counters<'a> {
    vgdb: &'a Path,
    directory: &'a Path,
    /// The place in [`ROLES`], and the process ID.
    processes: Vec<(usize, i32)>,
    dumps: u32,
}

impl Counters<'_> {
    /// Runs a command of callgrind in all processes.
    async fn tell(&self, command: &str) -> Result<(), Failure> {
        let tell = async |&(_, id): &(usize, i32)| {
            let mut vgdb = Command::new(self.vgdb);
            vgdb.args([
                flag("vgdb-prefix", self.directory.join("vgdb").display()),
                flag("pid", id),
            ]);
            let why = match vgdb.arg(command).kill_on_drop(true).output().await {
                Ok(output) if output.status.success() => return Ok(()),
                Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
                Err(error) => error.to_string(),
            };
            Err(Failure::new(format!(
                "{} failed: {why}; see --valgrind",
                self.vgdb.display()
            )))
        };
        try_join_all(self.processes.iter().map(tell)).await.map(drop)
    }

    /// Writes the profiles, and returns the instructions since the counters were reset.
    async fn dump(&mut self) -> Result<Counts, Failure> {
        self.tell("dump").await?;
        self.dumps += 1;
        let mut counts = Counts::default();
        for &(role, id) in &self.processes {
            let path = self.directory.join(format!("callgrind.{id}.{}", self.dumps));
            let profile = std::fs::read_to_string(&path).unwrap_or_default();
            let total = profile.lines().find_map(|line| line.strip_prefix("totals:"));
            let total = total.and_then(|total| total.trim().parse::<f64>().ok());
            counts[role] += total.filter(|&total| total > 0.0).ok_or_else(|| {
                Failure::new(format!(
                    "callgrind wrote no total to {}; see --valgrind",
                    path.display()
                ))
            })?;
        }
        Ok(counts)
    }
}

fn rows(baseline: &Build, current: &Build) -> Vec<Row> {
    let mut rows = Vec::new();
    for (((load, _), baseline), current) in LOADS.into_iter().zip(&baseline.counts).zip(&current.counts) {
        for role in (0..ROLES.len()).map(Some).chain([None]) {
            let of = |counts: &Counts| role.map_or_else(|| counts.iter().sum(), |role| counts[role]);
            let spread = |rounds: &[Counts]| Spread::of(rounds.iter().map(of)).filter(|it| it.median > 0.0);
            rows.extend(
                spread(baseline)
                    .zip(spread(current))
                    .map(|(baseline, current)| Row {
                        load,
                        role: role.map(|role| ROLES[role]),
                        baseline,
                        current,
                        ratio: current.median / baseline.median,
                    }),
            );
        }
    }
    rows
}

fn table(found: &Found) -> String {
    let mut text = format!(
        "Instructions per operation; members: {}, bytes: {PAYLOAD}; median (min..max) of the rounds\n\n\
         | request | processes | baseline, level {} | current, level {} | ratio, at most {RATIO_MAX} for all |\n\
         | --- | --- | --- | --- | --- |\n",
        found.members, found.baseline.feature_level, found.current.feature_level
    );
    for row in &found.rows {
        let role = row.role.unwrap_or("all");
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {} | {role} | {:.0} | {:.0} | {:.3} |",
            row.load, row.baseline, row.current, row.ratio
        );
    }
    text
}
