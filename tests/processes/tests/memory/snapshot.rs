//! A large state is restored in pieces. Three replicators have key-value stores of 1 GiB. A pod loses the data of its node, replicator
//! and store, is replaced, and gets a snapshot, while a client commits operations.

use bytes::Bytes;
use processes::cluster::{RestartableProcess, TestCluster, TestClusterConfig};
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::wait::eventually_within;
use raftlog_client::{Client, Options as ClientOptions, WaitFor};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

const MEBIBYTE: u64 = 1 << 20;
const NODES: u32 = 3;
/// The pod that loses its data.
const LOST: u32 = 3;
/// Clients that fill the stores.
const WRITERS: u64 = 8;
/// Time limit of a step, on a slow disk and without optimization.
const STEP_TIMEOUT: Duration = Duration::from_mins(30);
/// Memory limit of a process, for data in transit, the cache of a store, and the allocator.
const MEMORY_MAX: u64 = 320 * MEBIBYTE;
/// The size of the values in each store.
const STORE_KIBIBYTES: u64 = 1 << 20;
/// A power of two would need twice the space, because each value is stored with additional data.
const VALUE_KIBIBYTES: u64 = 250;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The peak memory of each process, in bytes.
type PeakMemoryByProcess = BTreeMap<String, u64>;

/// The measurements during the restore.
#[derive(Debug, Default)]
struct RestoreMeasurements {
    memory: PeakMemoryByProcess,
    /// Reported progress in percent.
    progress: BTreeSet<String>,
}

struct LargeSnapshotFixture {
    cluster: TestCluster,
    machines: StateMachineProcesses,
}

#[test_support::test]
async fn a_large_state_is_restored_in_little_memory_and_with_progress() {
    let mut options = TestClusterConfig::quick()
        .of(NODES)
        .with_node_flags(&["--snapshot-every-bytes", "256MiB"]);
    let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
    machines.start_all();
    let mut pods = LargeSnapshotFixture {
        cluster: TestCluster::start(options).await,
        machines,
    };
    let values = fill(&pods.cluster).await;
    pods.wait_until_all_hold(values).await;
    take_snapshot(&pods.cluster).await;
    pods.lose().await;
    let meanwhile = pods
        .watch(async |cluster| {
            replace(cluster).await;
            wait_until_it_holds(cluster, LOST, values).await;
        })
        .await;
    for (name, most) in meanwhile.memory {
        assert!(most <= MEMORY_MAX, "{name} took {} MiB", most / MEBIBYTE);
    }
    assert!(
        !meanwhile.progress.is_empty(),
        "raftctl status reported no progress"
    );
}

fn client(cluster: &TestCluster) -> Client {
    cluster.client(ClientOptions {
        timeout: STEP_TIMEOUT,
        ..ClientOptions::default()
    })
}

/// Writes all values, and returns their number.
async fn fill(cluster: &TestCluster) -> u64 {
    let values = STORE_KIBIBYTES / VALUE_KIBIBYTES;
    let value = vec![b'.'; usize::try_from(VALUE_KIBIBYTES * 1024).expect("it fits an operation")];
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let session = client(cluster).open_session().await.expect("a session");
        let value = value.clone();
        writers.spawn(async move {
            for number in (writer..values).step_by(usize::try_from(WRITERS).expect("they are few")) {
                let mut operation = format!("put key-{number} ").into_bytes();
                operation.extend_from_slice(&value);
                // Waits for the execution, so that no backlog builds up.
                let done = session
                    .submit_and_wait(Bytes::from(operation), WaitFor::Executed)
                    .await;
                done.expect("it is executed");
            }
        });
    }
    while let Some(written) = writers.join_next().await {
        written.expect("a writer failed");
    }
    values
}

/// Takes a snapshot on all nodes, and waits until their logs are compacted.
async fn take_snapshot(cluster: &TestCluster) {
    eventually_within(STEP_TIMEOUT, "a snapshot of all nodes", async || {
        for node in 1..=NODES {
            let status = cluster.status(node).await.map_err(|error| error.to_string())?;
            let endpoint = cluster.address(node).endpoint();
            if status.snapshot_index < status.commit_index / 2
                || processes::api::node_first_index(&status) <= 1
            {
                let client = Client::new(vec![endpoint], ClientOptions::default()).expect("an endpoint");
                let taken = client.take_snapshot().await;
                return Err(format!("node {node}: {:?}", taken.map(|_| ())));
            }
        }
        Ok(())
    })
    .await;
}

/// Repeats `raftctl member replace` until it succeeds, as a user would.
async fn replace(cluster: &TestCluster) {
    let number = LOST.to_string();
    eventually_within(STEP_TIMEOUT, "the member to be replaced", async || {
        let replaced = cluster
            .raftctl(&["member", "replace", &number, "--timeout", "60s"])
            .await;
        (replaced.code == 0)
            .then_some(())
            .ok_or(replaced.stderr.join(" "))
    })
    .await;
}

async fn wait_until_it_holds(cluster: &TestCluster, node: u32, values: u64) {
    eventually_within(
        STEP_TIMEOUT,
        &format!("store {node} to hold {values} values"),
        async || {
            let response = processes::machines::query_locally(cluster, node, "count").await?;
            let found = String::from_utf8_lossy(&response.result).into_owned();
            // The store also contains the key of [`BackgroundSubmitter`].
            let count: u64 = found.parse().map_err(|_| found.clone())?;
            (count >= values).then_some(()).ok_or(found)
        },
    )
    .await;
}

impl LargeSnapshotFixture {
    async fn wait_until_all_hold(&self, values: u64) {
        for node in 1..=NODES {
            wait_until_it_holds(&self.cluster, node, values).await;
        }
    }

    async fn lose(&mut self) {
        lose(self.machines.of(LOST)).await;
        lose(self.cluster.replicator(LOST)).await;
        lose(self.cluster.node(LOST)).await;
    }

    /// Measures memory and progress during `meanwhile`.
    async fn watch(&mut self, meanwhile: impl AsyncFnOnce(&TestCluster)) -> RestoreMeasurements {
        let processes = self.processes();
        let submitting = BackgroundSubmitter::start(client(&self.cluster));
        let mut seen = RestoreMeasurements::default();
        {
            let cluster = &self.cluster;
            let mut ending = std::pin::pin!(meanwhile(cluster));
            loop {
                tokio::select! {
                    () = &mut ending => break,
                    () = sleep(SAMPLE_INTERVAL) => {}
                }
                for (name, id) in &processes {
                    let most = seen.memory.entry(name.clone()).or_default();
                    *most = anonymous_bytes(*id).max(*most);
                }
                let told = cluster.raftctl(&["status"]).await.text();
                let percents = told
                    .lines()
                    .filter_map(|line| line.split_once("executor restores index "));
                seen.progress
                    .extend(percents.map(|(_, rest)| rest.trim().to_owned()));
            }
        }
        submitting.finish().await;
        seen
    }

    fn processes(&mut self) -> Vec<(String, u32)> {
        let of =
            |program: &mut RestartableProcess| (program.process().name().to_owned(), program.process().id());
        let mut all = Vec::new();
        for node in 1..=NODES {
            all.push(of(self.cluster.node(node)));
            all.push(of(self.cluster.replicator(node)));
            all.push(of(self.machines.of(node)));
        }
        all
    }
}

async fn lose(program: &mut RestartableProcess) {
    program.kill().await;
    program.delete_directory();
    program.start();
}

/// Anonymous memory of a process; 0 if it does not run.
fn anonymous_bytes(process: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let anonymous = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kibibytes = anonymous.and_then(|text| text.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kibibytes.unwrap_or_default() << 10
}

/// A client that submits small operations in sequence.
struct BackgroundSubmitter {
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl BackgroundSubmitter {
    fn start(client: Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let session = client.open_session().await.expect("a session");
            while !stopped.load(Ordering::Relaxed) {
                let done = session.submit_and_wait("put small 1", WaitFor::Committed).await;
                done.expect("it is committed");
                sleep(Duration::from_millis(5)).await;
            }
        });
        Self { stop, task }
    }

    async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the client failed");
    }
}
