//! Measures the CPU time of each thread while the leader has a core of its own, and derives the limit for more cores: neither all
//! threads together nor the busiest thread can use more time than there is.

use std::{collections::BTreeMap, fmt::Write as _, io};

use rustix::process::{Pid, getpid};
use serde::Serialize;

use super::{Resources, publish};
use crate::{
    arguments::FullLoad,
    failure::Failure,
    measure::measure,
    plan::{Load, Point},
    system::{
        Cluster as _, Kind,
        raftlog::{Raftlog, node_name, replicator_name},
    },
    threads,
};

const CORES: [u32; 4] = [2, 4, 8, 16];
const LEADER: &str = "leader";
/// Clients can use any number of threads.
const GENERATOR: &str = "load generator";

/// The threads with the same name in processes with the same role, in microseconds per operation.
#[derive(Debug, Default, Serialize)]
struct Cost {
    all: f64,
    busiest: f64,
}

#[derive(Debug, Serialize, PartialEq)]
struct Limit {
    cores: u32,
    operations_per_second: f64,
    set_by: String,
}

#[derive(Debug, Serialize)]
struct Found {
    system: Kind,
    operations_per_second: f64,
    microseconds: BTreeMap<String, Cost>,
    limits: Vec<Limit>,
}

/// Runs the measurement for the client library and for bare calls.
pub(crate) async fn run(load: &FullLoad) -> Result<(), Failure> {
    let mut found = Vec::new();
    for kind in [Kind::Raftlog, Kind::RaftlogUnary] {
        eprintln!("measuring {}", kind.name());
        found.push(measure_threads(load, kind).await?);
    }
    let tables: Vec<String> = found.iter().map(table).collect();
    publish(
        "cores",
        &load.settings.directories,
        &tables.join("\n"),
        &found,
        &[],
    )
}

async fn measure_threads(load: &FullLoad, system: Kind) -> Result<Found, Failure> {
    let failed = |error| {
        Failure::new(format!(
            "cannot pin or observe threads: {error}; check that /proc is mounted"
        ))
    };
    let cores = threads::cores().map_err(failed)?;
    let Some((own, others @ [_, ..])) = cores.split_at_checked(1) else {
        return Err(Failure::new(
            "the leader cannot get a core of its own: run with at least two cores",
        ));
    };
    let resources = Resources::new(&load.settings.directories, load.members)?;
    let raftlog = Raftlog::find(
        system,
        load.own.programs.as_deref(),
        load.settings.executor_output,
    );
    let mut running = raftlog.map_err(Failure::new)?.run(&resources.place()).await?;
    let leader = running.leader().await.map_err(Failure::new)?.member;
    let mut processes = vec![(GENERATOR, getpid())];
    for member in 1..=load.members {
        let role = if member == leader { LEADER } else { "followers" };
        for (role, name) in [
            (role, node_name(member)),
            ("replicators", replicator_name(member)),
        ] {
            processes.extend(running.servers().group(&name).map(|process| (role, process)));
        }
    }
    for &(role, process) in &processes {
        threads::pin(process, if role == LEADER { own } else { others }).map_err(failed)?;
    }
    let point = Point {
        load: Load::Clients(load.clients),
        payload: load.payload,
        ..Point::default()
    };
    let before = times(&processes).map_err(failed)?;
    let sample = measure(&mut running, point, &load.settings).await?;
    let after = times(&processes).map_err(failed)?;
    threads::pin(getpid(), &cores).map_err(failed)?;
    #[expect(
        clippy::cast_precision_loss,
        reason = "53 bits are precise enough for a printed mean"
    )]
    let operations = running.committed().await? as f64;
    drop(running);
    resources.release(&load.settings.directories);
    let mut microseconds: BTreeMap<String, Cost> = BTreeMap::new();
    for (thread, time) in after {
        let each = (time - before.get(&thread).unwrap_or(&0.0)) / operations;
        let cost = microseconds.entry(thread.0).or_default();
        (cost.all, cost.busiest) = (cost.all + each, cost.busiest.max(each));
    }
    Ok(Found {
        system,
        operations_per_second: sample.operations_per_second,
        limits: CORES.map(|cores| limit(&microseconds, cores)).into(),
        microseconds,
    })
}

/// The CPU time of each thread so far in microseconds, by its description and its ID.
fn times(processes: &[(&str, Pid)]) -> io::Result<BTreeMap<(String, i32), f64>> {
    let mut times = BTreeMap::new();
    for &(role, process) in processes {
        for thread in threads::of(process)? {
            let name = if role == GENERATOR {
                role.to_owned()
            } else {
                format!("{role}: {}", thread.name)
            };
            times.insert((name, thread.id.as_raw_pid()), thread.cpu.as_secs_f64() * 1e6);
        }
    }
    Ok(times)
}

fn limit(costs: &BTreeMap<String, Cost>, cores: u32) -> Limit {
    let shared = costs.values().map(|cost| cost.all).sum::<f64>() / f64::from(cores);
    let servers = costs.iter().filter(|(name, _)| *name != GENERATOR);
    let (set_by, microseconds) = servers.fold(("all cores", shared), |slowest, (name, cost)| {
        if cost.busiest > slowest.1 {
            (name, cost.busiest)
        } else {
            slowest
        }
    });
    Limit {
        cores,
        operations_per_second: 1e6 / microseconds,
        set_by: set_by.to_owned(),
    }
}

fn table(found: &Found) -> String {
    let mut text = format!(
        "{}: {:.0} operations/s with a core for the leader\n\n| threads | CPU us/op | busiest thread |\n| --- | --- | --- |\n",
        found.system.name(),
        found.operations_per_second
    );
    // Writing to a String cannot fail.
    for (name, Cost { all, busiest }) in &found.microseconds {
        let _ = writeln!(text, "| {name} | {all:.2} | {busiest:.2} |");
    }
    text.push_str("\n| cores | operations/s at most, if disks keep up | limit |\n| --- | --- | --- |\n");
    for limit in &found.limits {
        let _ = writeln!(
            text,
            "| {} | {:.0} | {} |",
            limit.cores, limit.operations_per_second, limit.set_by
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busiest_thread_of_a_server_is_the_limit_once_there_are_enough_cores() {
        let costs = [(LEADER, 4.0, 4.0), ("followers", 8.0, 2.0), (GENERATOR, 8.0, 8.0)];
        let costs = costs
            .map(|(name, all, busiest)| (name.to_owned(), Cost { all, busiest }))
            .into();
        for (cores, operations_per_second, set_by) in [(4, 200_000.0, "all cores"), (8, 250_000.0, LEADER)] {
            let set_by = set_by.to_owned();
            assert_eq!(
                limit(&costs, cores),
                Limit {
                    cores,
                    operations_per_second,
                    set_by
                }
            );
        }
    }
}
