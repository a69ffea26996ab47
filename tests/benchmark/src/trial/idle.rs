//! Measures the CPU time of an idle demo, which submits an operation every ten seconds.

use std::time::{Duration, Instant};

use serde::Serialize;
use test_support::process::children;

use super::{demo_program, publish};
use crate::{
    arguments::IdleArgs,
    failure::Failure,
    run,
    server::{Program, Servers, Stdout},
    usage::Usage,
};

const DEMO: &str = "demo";

#[derive(Debug, Serialize)]
struct Found {
    processes: usize,
    seconds: f64,
    cpu_seconds: f64,
    /// Share of a core.
    share: f64,
}

pub(crate) async fn run(arguments: &IdleArgs) -> Result<(), Failure> {
    let raftctl = demo_program(arguments.own.programs.as_deref()).map_err(Failure::new)?;
    let directory = run::data_directory(&arguments.directories)?;
    let port = arguments.base_port.to_string();
    let flags = ["demo", "--base-port", &port, "--data-dir"].map(Into::into);
    let flags = flags
        .into_iter()
        .chain([directory.path().join("data").into_os_string()]);
    let program = Program::new(DEMO.to_owned(), &raftctl, flags, Stdout::Log);
    let mut servers = Servers::start(&[program], directory.path())?;
    tokio::time::sleep(arguments.warm_up).await;
    servers.check()?;
    let (start, before) = (Instant::now(), demo_usage(&servers)?);
    tokio::time::sleep(arguments.duration).await;
    servers.check()?;
    let (span, after) = (start.elapsed(), demo_usage(&servers)?);
    let cpu = after.cpu.saturating_sub(before.cpu);
    let found = Found {
        processes: after.processes,
        seconds: span.as_secs_f64(),
        cpu_seconds: cpu.as_secs_f64(),
        share: cpu.as_secs_f64() / span.as_secs_f64().max(f64::MIN_POSITIVE),
    };
    drop(servers);
    publish("idle", &arguments.directories, &table(&found), &found, &[])
}

fn table(found: &Found) -> String {
    format!(
        "{} processes of the demo: {:.2}% of a core, {:.2} s of {:.0} s\n",
        found.processes,
        100.0 * found.share,
        found.cpu_seconds,
        found.seconds
    )
}

struct DemoUsage {
    processes: usize,
    cpu: Duration,
}

/// The CPU time of the demo and its child processes.
fn demo_usage(servers: &Servers) -> Result<DemoUsage, Failure> {
    let demo = servers
        .group(DEMO)
        .ok_or_else(|| Failure::new("the demo has ended"))?;
    let mut processes = vec![demo.as_raw_nonzero().get().unsigned_abs()];
    let mut next = 0;
    while let Some(&id) = processes.get(next) {
        processes.extend(children(id).into_iter().map(|(child, _)| child));
        next += 1;
    }
    let each = processes.iter().map(|id| Usage::of_process(&id.to_string()));
    let each: Vec<Usage> = each.collect::<Result<_, _>>().map_err(Failure::new)?;
    Ok(DemoUsage {
        processes: each.len(),
        cpu: Usage::sum(each).cpu,
    })
}
