//! The workloads `loads` and `commands` of `go/load/commands.go`, with the Rust SDK of this build.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Error, Result, ensure};
use clap::{Args, ValueEnum};
use raftlog_client::{Append, Client, Endpoint, History, NewOperation, Options, Selection};
use raftlog_load::LoadTestTimeSpan;
use ring::digest::{SHA256, digest};
use tokio::task::JoinSet;

use crate::generator::on_one_thread;

const FILLED_EVENTS: usize = 3;
const NAME_BYTES: usize = 18;

#[derive(Clone, Debug, Args)]
pub(crate) struct RustGeneratorArgs {
    #[arg(long)]
    addresses: String,
    #[arg(long, value_enum)]
    workload: Workload,
    #[arg(long)]
    subjects: usize,
    #[arg(long)]
    callers: usize,
    #[arg(long)]
    event_bytes: usize,
    #[arg(long, value_parser = humantime::parse_duration)]
    warm_up: Duration,
    #[arg(long, value_parser = humantime::parse_duration)]
    duration: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    Loads,
    Commands,
}

/// It belongs to one caller.
struct Subject {
    name: String,
    version: usize,
}

impl Subject {
    fn new(number: usize) -> Self {
        let hash = digest(&SHA256, number.to_string().as_bytes());
        Self {
            name: format!("orders/{}", hex::encode(&hash.as_ref()[..NAME_BYTES])),
            version: FILLED_EVENTS,
        }
    }

    fn event_start(&self, version: usize) -> String {
        format!(r#"{{"subject":"{}","version":{version},"id":""#, self.name)
    }

    fn last_event(&self, bytes: usize) -> NewOperation {
        let start = self.event_start(self.version) + &hex::encode(rand::random::<[u8; 32]>());
        let padding = " ".repeat(bytes - 2 - start.len());
        NewOperation::new(start + &padding + r#""}"#).subject(&self.name)
    }

    async fn load(&self, client: &Client, event_bytes: usize) -> Result<History> {
        let Self { name, version } = self;
        let selection = Selection::new().subject(name);
        let history = client.log().read_selected(selection).collect().await?;
        let count = history.operations.len();
        ensure!(
            count >= *version,
            "a load of {name} ended at event {count} of {version}"
        );
        for (operation, version) in history.operations.iter().zip(1..) {
            let data = &operation.data;
            ensure!(
                data.len() == event_bytes && data.starts_with(self.event_start(version).as_bytes()),
                "a load returned {data:?} as event {version} of {name}"
            );
        }
        Ok(history)
    }
}

pub(crate) async fn run(flags: RustGeneratorArgs) -> Result<()> {
    ensure!(
        flags.subjects >= flags.callers,
        "each caller needs a subject of its own: raise --subjects"
    );
    let rate = on_one_thread(calls_per_second(Arc::new(flags))).await?;
    println!("{}", serde_json::json!({ "operations_per_second": rate }));
    Ok(())
}

async fn calls_per_second(flags: Arc<RustGeneratorArgs>) -> Result<f64> {
    let leader = Endpoint::parse(&flags.addresses).map_err(Error::msg)?;
    let client = Client::new(vec![leader], Options::default())?;
    let subjects_of = |caller| (caller..flags.subjects).step_by(flags.callers).map(Subject::new);
    let owned: Vec<Vec<_>> = (0..flags.callers)
        .map(|caller| subjects_of(caller).collect())
        .collect();
    let span = LoadTestTimeSpan::from_now(flags.warm_up, flags.duration);
    let mut callers = JoinSet::new();
    for subjects in owned {
        callers.spawn(count_calls(client.clone(), Arc::clone(&flags), span, subjects));
    }
    let count: u32 = callers.join_all().await.into_iter().sum::<Result<_>>()?;
    Ok(f64::from(count) / span.measured().as_secs_f64())
}

async fn count_calls(
    client: Client,
    flags: Arc<RustGeneratorArgs>,
    span: LoadTestTimeSpan,
    mut subjects: Vec<Subject>,
) -> Result<u32> {
    let mut count = 0;
    while Instant::now() < span.until {
        let chosen = rand::random_range(..subjects.len());
        let subject = &mut subjects[chosen];
        let history = subject.load(&client, flags.event_bytes).await?;
        if flags.workload == Workload::Commands {
            subject.version = history.operations.len() + 1;
            let append = Append::new([subject.last_event(flags.event_bytes)]);
            let append = append.unchanged_since(&subject.name, history.searched_through);
            client.append(append).await?;
        }
        count += u32::from(span.measures(Instant::now()));
    }
    Ok(count)
}
