//! Measures the outputs of a state machine in memory: their delay in an idle cluster, and the rate of callers with and without them.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Error, Result, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use raftlog_client::{Append, Client, Endpoint, NewOperation, Options, Selection};
use raftlog_load::{LoadTestConnection, closed};
use serde::{Deserialize, Serialize};
use state_machine::{AppliedOperation, QueryError, State, Timers};
use tokio::time::{sleep, timeout};

use super::speed::{AwaitExecutionLoadConnection, start_state_machines};
use crate::{
    cluster::BenchCluster,
    flags::{BenchSizeFlags, CommonBenchFlags, LoadDurationFlags, operation, value_name},
    generator::on_one_thread,
    results::{BenchSample, RATE},
    rounds::{self, Benchmark},
    server::{BenchServers, PortPurpose, TIMEOUT},
    statistics::SampleQuantiles,
};

const SUBJECT: &str = "outputs";
/// An operation that consists of this byte causes an output.
const EMIT: u8 = b'e';
/// The pause between two operations in an idle cluster.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub(crate) struct StateMachineOutputBenchArgs {
    /// What to measure
    #[arg(
        long,
        value_name = "CASE,...",
        value_delimiter = ',',
        value_enum,
        default_value = "idle,silent,emitting"
    )]
    cases: Vec<StateMachineOutputBenchCase>,
    /// Number of callers, each with one operation at a time
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u16).range(1..=4096))]
    clients: u16,
    #[command(flatten)]
    sizes: BenchSizeFlags,
    #[command(flatten)]
    times: LoadDurationFlags,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StateMachineOutputBenchCase {
    /// The time from the submission of a single operation until a watch at the leader has its output
    Idle,
    /// Callers that wait for a state machine which emits nothing; only this case has a baseline
    Silent,
    /// The same with an output for each operation, of its size
    Emitting,
}

/// Emits the data of the operations that ask for it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct EmittingStateMachine;

impl State for EmittingStateMachine {
    fn apply(&mut self, operation: &AppliedOperation, timers: &mut Timers) -> Vec<u8> {
        if operation.data.first() == Some(&EMIT) {
            let emitted = timers.emit(SUBJECT, operation.data.clone(), &[]);
            emitted.expect("the payload leaves room for the subject, and the leader keeps up");
        }
        b"done".to_vec()
    }

    fn query(&self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Ok(Vec::new())
    }
}

pub(crate) async fn run(flags: &StateMachineOutputBenchArgs) -> Result<()> {
    rounds::run(flags, &flags.cases, &flags.common).await.map(drop)
}

impl Benchmark for StateMachineOutputBenchArgs {
    type Case = StateMachineOutputBenchCase;

    fn name(&self, case: StateMachineOutputBenchCase) -> String {
        value_name(&case)
    }

    fn is_peer(&self, case: StateMachineOutputBenchCase) -> bool {
        case != StateMachineOutputBenchCase::Silent
    }

    fn comparisons(&self) -> Vec<(StateMachineOutputBenchCase, StateMachineOutputBenchCase)> {
        vec![(
            StateMachineOutputBenchCase::Emitting,
            StateMachineOutputBenchCase::Silent,
        )]
    }

    async fn measure(&self, case: StateMachineOutputBenchCase, programs: &Path) -> Result<BenchSample> {
        let mut servers = BenchServers::new(&self.common, self.sizes.members).await?;
        // The path of a unix socket has to be short.
        let sockets = tempfile::tempdir()?;
        let flags = start_state_machines(&mut servers, sockets.path(), "serve-emitter")?;
        let mut cluster = BenchCluster::start(servers, programs, flags).await?;
        let emitting = Bytes::from(vec![EMIT; self.sizes.payload]);
        match case {
            StateMachineOutputBenchCase::Idle => {
                Box::pin(on_one_thread(self.delay(&cluster, emitting))).await
            }
            StateMachineOutputBenchCase::Silent => {
                self.rate(&mut cluster, operation(self.sizes.payload)).await
            }
            StateMachineOutputBenchCase::Emitting => {
                let mut sample = self.rate(&mut cluster, emitting).await?;
                sample.push(("ms until the last output is appended", drain(&mut cluster).await?));
                Ok(sample)
            }
        }
    }
}

impl StateMachineOutputBenchArgs {
    /// The measured delay includes the latency of the watch, so it is an upper bound for the commit of an output.
    async fn delay(&self, cluster: &BenchCluster, data: Bytes) -> Result<BenchSample> {
        let leader = cluster
            .servers
            .address(PortPurpose::Clients, cluster.leader().await?);
        let client = Client::new(
            vec![Endpoint::parse(&leader).map_err(Error::msg)?],
            Options::default(),
        )?;
        let mut watch = client
            .log()
            .watch_selected(Selection::new().subject(SUBJECT).from_index(1), false);
        let span = self.times.span();
        let mut commits = Vec::new();
        let mut outputs = Vec::new();
        while Instant::now() < span.until {
            let begin = Instant::now();
            client
                .append(Append::new([NewOperation::new(data.clone())]))
                .await?;
            let committed = begin.elapsed();
            let batch = timeout(TIMEOUT, watch.next())
                .await
                .context("no output has come")??;
            let count = batch.map_or(0, |batch| batch.operations.len());
            ensure!(count == 1, "an operation has caused {count} outputs");
            if span.measures(begin) {
                outputs.push(milliseconds(begin.elapsed()));
                commits.push(milliseconds(committed));
            }
            sleep(PAUSE).await;
        }
        ensure!(!commits.is_empty(), "no operation is measured: raise --duration");
        let commit = SampleQuantiles::of(&commits);
        let output = SampleQuantiles::of(&outputs);
        Ok(vec![
            ("p50 of a commit in ms", commit.p50),
            ("p50 from submission to output in ms", output.p50),
            ("p99 from submission to output in ms", output.p99),
            ("p50 of an output / p50 of a commit", output.p50 / commit.p50),
        ])
    }

    async fn rate(&self, cluster: &mut BenchCluster, data: Bytes) -> Result<BenchSample> {
        let load = async {
            let connection: Arc<dyn LoadTestConnection> =
                Arc::new(AwaitExecutionLoadConnection(cluster.client()?));
            let span = self.times.span();
            let outcome = closed::run(&[connection], self.clients.into(), &data, span, |_| {}).await;
            Ok((outcome, span))
        };
        let (outcome, span) = on_one_thread(load).await?;
        cluster.servers.check()?;
        if let Some(error) = outcome.first_error {
            return Err(error).context("an operation failed");
        }
        ensure!(
            outcome.acknowledged > 0,
            "no operation was answered: raise --duration"
        );
        Ok(vec![(RATE, outcome.per_second(&span))])
    }
}

/// Waits until half of the leader's log is outputs, and returns how long that took. A rate counts only if the outputs keep up with it.
async fn drain(cluster: &mut BenchCluster) -> Result<f64> {
    let begin = Instant::now();
    let port = cluster
        .servers
        .port(PortPurpose::NodeHttp, cluster.leader().await?);
    let has_all = async |_: &BenchServers| {
        let metrics = processes::http::get(port, "/metrics")
            .await
            .map_err(Error::msg)?
            .body;
        let value = |name: &str| {
            metrics
                .lines()
                .find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok())
        };
        let outputs = value("raftlog_node_outputs_appended ").context("the leader counts no outputs")?;
        let last = value("raftlog_node_last_index ").context("the leader has no last index")?;
        ensure!(last == 2 * outputs, "{outputs} of {last} operations are outputs");
        Ok(())
    };
    cluster
        .servers
        .wait_for("an output for each operation", has_all)
        .await?;
    Ok(milliseconds(begin.elapsed()))
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
