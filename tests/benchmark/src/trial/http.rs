//! Compares the rate of the HTTP API, with one POST for each operation, with that of unary gRPC calls and of etcd's JSON gateway.
//!
//! wrk has a connection for each client. The gRPC clients get the fastest of their set-ups. Each measurement has a new cluster.

use std::{fmt::Write as _, path::Path, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use super::{Resources, publish};
use crate::{
    arguments::HttpArgs,
    failure::Failure,
    measure::measure_best,
    plan::{Load, Point},
    statistics::{Spread, ratio},
    system::{Kind, etcd::Etcd, program, raftlog::Raftlog},
};

/// Reads the body from the file in its argument, and prints a [`Summary`] as the last line.
const SCRIPT: &str = r#"
function init(arguments)
  wrk.method = "POST"
  wrk.body = io.open(arguments[1], "rb"):read("*a")
end
function done(summary, latency)
  local errors = summary.errors
  print(string.format('{"requests":%d,"microseconds":%d,"errors":%d,"p50":%d,"p99":%d}',
    summary.requests, summary.duration, errors.connect + errors.read + errors.write + errors.status + errors.timeout,
    latency:percentile(50), latency:percentile(99)))
end
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Api {
    Http,
    UnaryGrpc,
    EtcdGateway,
}

impl Api {
    const ALL: [Self; 3] = [Self::Http, Self::UnaryGrpc, Self::EtcdGateway];

    fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTP API",
            Self::UnaryGrpc => "unary gRPC",
            Self::EtcdGateway => "JSON gateway of etcd",
        }
    }

    /// The least rate of the HTTP API, as a multiple of this rate.
    fn target(self) -> f64 {
        match self {
            Self::Http | Self::UnaryGrpc => 1.0,
            Self::EtcdGateway => 3.0,
        }
    }
}

/// The output of [`SCRIPT`].
#[derive(Debug, Deserialize)]
struct Summary {
    requests: u32,
    microseconds: f64,
    errors: u64,
    p50: f64,
    p99: f64,
}

#[derive(Clone, Copy, Debug)]
struct Measured {
    api: Api,
    operations_per_second: f64,
    p50_microseconds: f64,
    p99_microseconds: f64,
}

#[derive(Debug, Serialize)]
struct Row {
    api: Api,
    operations_per_second: Spread,
    p50_microseconds: Spread,
    p99_microseconds: Spread,
    /// The rate of the HTTP API, divided by this rate in the same round.
    ratio: Spread,
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    clients: u16,
    payload: usize,
    rows: Vec<Row>,
}

pub(crate) async fn run(arguments: &HttpArgs) -> Result<(), Failure> {
    let load = &arguments.load;
    let wrk = program(&arguments.wrk, "--wrk").map_err(Failure::new)?;
    let etcd = Etcd::find(Kind::Etcd, &arguments.etcd).map_err(Failure::new)?;
    let programs = load.own.programs.as_deref();
    let raftlog =
        Raftlog::find(Kind::RaftlogUnary, programs, load.settings.executor_output).map_err(Failure::new)?;
    let (mut all, mut order) = (Vec::new(), Api::ALL);
    for round in 1..=arguments.rounds {
        for api in order {
            let resources = Resources::new(&load.settings.directories, load.members)?;
            crate::run::sync_disks().await;
            let trial = Trial {
                arguments,
                wrk: &wrk,
                resources: &resources,
            };
            let measured = match api {
                Api::Http => trial.http(&raftlog).await?,
                Api::UnaryGrpc => trial.unary_grpc(&raftlog).await?,
                Api::EtcdGateway => trial.etcd_gateway(&etcd).await?,
            };
            resources.release(&load.settings.directories);
            let rate = measured.operations_per_second;
            eprintln!(
                "round {round} of {}: {}: {rate:.0}/s",
                arguments.rounds,
                api.name()
            );
            all.push(measured);
        }
        // No API always comes first.
        order.rotate_left(1);
    }
    let found = Found {
        members: load.members,
        clients: load.clients,
        payload: load.payload,
        rows: rows(&all),
    };
    publish("http", &load.settings.directories, &table(&found), &found, &[])?;
    match found.rows.iter().find(|row| row.ratio.median < row.api.target()) {
        Some(row) => Err(Failure::new(format!(
            "below the target for the {}",
            row.api.name()
        ))),
        None => Ok(()),
    }
}

/// A single measurement.
struct Trial<'a> {
    arguments: &'a HttpArgs,
    wrk: &'a Path,
    resources: &'a Resources,
}

impl Trial<'_> {
    async fn http(&self, raftlog: &Raftlog) -> Result<Measured, Failure> {
        let mut running = raftlog.run(&self.resources.place()).await?;
        running.raise_feature_level().await?;
        let leader = running.leader().await.map_err(Failure::new)?.member;
        let port = running.node_port(leader).expect("the leader is a member");
        let url = format!("http://127.0.0.1:{port}/v1/operations");
        let (measured, answers) = self.post(Api::Http, &url, &self.operation()).await?;
        let committed = running.committed().await?;
        if committed < answers {
            return Err(Failure::new(format!(
                "wrk got {answers} answers for {committed} commits"
            )));
        }
        Ok(measured)
    }

    async fn unary_grpc(&self, raftlog: &Raftlog) -> Result<Measured, Failure> {
        let load = &self.arguments.load;
        let mut running = raftlog.run(&self.resources.place()).await?;
        let point = Point {
            load: Load::Clients(load.clients),
            payload: load.payload,
            ..Point::default()
        };
        let sample = measure_best(&mut running, point, &load.settings, 1, |_| {}).await?;
        if let Some(error) = sample.first_error {
            return Err(Failure::new(format!("a gRPC call failed: {error}")));
        }
        Ok(Measured {
            api: Api::UnaryGrpc,
            operations_per_second: sample.operations_per_second,
            p50_microseconds: sample.latency_microseconds.p50,
            p99_microseconds: sample.latency_microseconds.p99,
        })
    }

    async fn etcd_gateway(&self, etcd: &Etcd) -> Result<Measured, Failure> {
        let running = etcd.run(&self.resources.place()).await?;
        let leader = running.targets.first().expect("the leader is the target");
        let [key, value] = ["benchmark", &self.operation()].map(|text| BASE64_STANDARD.encode(text));
        let body = serde_json::json!({"key": key, "value": value}).to_string();
        let (measured, _) = self
            .post(Api::EtcdGateway, &format!("{leader}/v3/kv/put"), &body)
            .await?;
        Ok(measured)
    }

    fn operation(&self) -> String {
        "x".repeat(self.arguments.load.payload)
    }

    /// Warms up and measures. Also returns the number of answers during both.
    async fn post(&self, api: Api, url: &str, body: &str) -> Result<(Measured, u64), Failure> {
        let directory = self.resources.directory.path();
        crate::report::write(&directory.join("post.lua"), SCRIPT)?;
        crate::report::write(&directory.join("body"), body)?;
        let settings = &self.arguments.load.settings;
        let warm_up = self.run_wrk(url, settings.warm_up).await?;
        let summary = self.run_wrk(url, settings.duration).await?;
        let measured = Measured {
            api,
            operations_per_second: f64::from(summary.requests) / summary.microseconds * 1e6,
            p50_microseconds: summary.p50,
            p99_microseconds: summary.p99,
        };
        Ok((
            measured,
            u64::from(warm_up.requests) + u64::from(summary.requests),
        ))
    }

    /// wrk runs for whole seconds.
    async fn run_wrk(&self, url: &str, duration: Duration) -> Result<Summary, Failure> {
        let directory = self.resources.directory.path();
        let mut wrk = Command::new(self.wrk);
        wrk.args(["--threads", "1", "--timeout", "30s"])
            .args(["--connections", &self.arguments.load.clients.to_string()])
            .args(["--duration", &duration.as_millis().div_ceil(1000).to_string()])
            .arg("--script")
            .arg(directory.join("post.lua"))
            .args([url, "--"])
            .arg(directory.join("body"));
        let output = wrk.kill_on_drop(true).output().await;
        let output = output.map_err(|error| Failure::new(format!("cannot run wrk: {error}; see --wrk")))?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        let summary = serde_json::from_str::<Summary>(stdout.lines().last().unwrap_or_default()).ok();
        summary
            .filter(|summary| summary.errors == 0 && summary.requests > 0)
            .ok_or_else(|| Failure::new(format!("requests to {url} failed: {stdout} {stderr}")))
    }
}

fn rows(all: &[Measured]) -> Vec<Row> {
    let of = |api: Api, value: fn(&Measured) -> f64| all.iter().filter(move |it| it.api == api).map(value);
    let rate: fn(&Measured) -> f64 = |it| it.operations_per_second;
    let row = |api| {
        let rates = of(Api::Http, rate).zip(of(api, rate));
        Some(Row {
            api,
            operations_per_second: Spread::of(of(api, rate))?,
            p50_microseconds: Spread::of(of(api, |it| it.p50_microseconds))?,
            p99_microseconds: Spread::of(of(api, |it| it.p99_microseconds))?,
            ratio: Spread::of(rates.filter_map(|(http, this)| ratio(http, this)))?,
        })
    };
    Api::ALL.into_iter().filter_map(row).collect()
}

fn table(found: &Found) -> String {
    let mut text = format!(
        "{} clients, {} members, {} bytes; median (min..max) of the rounds\n\n\
         | API | commits/s | p50 ms | p99 ms | HTTP API / this | at least |\n\
         | --- | --- | --- | --- | --- | --- |\n",
        found.clients, found.members, found.payload
    );
    for row in &found.rows {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {} | {:.0} | {:.1} | {:.1} | {:.2} | {} |",
            row.api.name(),
            row.operations_per_second,
            row.p50_microseconds.median / 1e3,
            row.p99_microseconds.median / 1e3,
            row.ratio,
            row.api.target()
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_compared_within_a_round() {
        let rates = [
            (Api::Http, 1_200.0),
            (Api::UnaryGrpc, 1_000.0),
            (Api::EtcdGateway, 300.0),
            (Api::UnaryGrpc, 500.0),
            (Api::EtcdGateway, 150.0),
            (Api::Http, 600.0),
        ];
        let all = rates.map(|(api, operations_per_second)| Measured {
            api,
            operations_per_second,
            p50_microseconds: 1.0,
            p99_microseconds: 2.0,
        });
        let ratios: Vec<String> = rows(&all).iter().map(|row| format!("{:.1}", row.ratio)).collect();
        assert_eq!(ratios, ["1.0 (1.0..1.0)", "1.2 (1.2..1.2)", "4.0 (4.0..4.0)"]);
    }
}
