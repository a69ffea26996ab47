//! An endpoint that fails for some subjects or for all, while processes are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::process::TestProcess;
use processes::wait::eventually;
use raftlog_client::NewOperation;
use test_support::{port, requirements};

use super::{append, parked, script, wait_until_parked, with_flags};

/// The subjects that `endpoint.py` cannot take while it is broken.
const BAD: [&str; 2] = ["rejected", "hanging"];

/// Indexes by subject.
type IndexesBySubject = BTreeMap<String, Vec<u64>>;

/// The runs of `endpoint.py`.
struct FaultyEndpointProcess {
    port: u16,
    runs: Vec<TestProcess>,
}

impl FaultyEndpointProcess {
    fn new() -> Self {
        requirements::binary("python3");
        Self {
            port: port::reserve(),
            runs: Vec::new(),
        }
    }

    fn options(&self, flags: &str) -> TestClusterConfig {
        let url = format!("http://127.0.0.1:{}/", self.port);
        let flags = format!("--executor http --http-url {url} --execute-on leader --on-failure park {flags}");
        with_flags(TestClusterConfig::quick().of(3), &flags)
    }

    async fn kill(&mut self) {
        if let Some(run) = self.runs.last_mut() {
            run.kill().await;
        }
    }

    async fn start(&mut self, state: &str) {
        self.kill().await;
        let arguments = [script("endpoint.py"), self.port.to_string().into(), state.into()];
        self.runs.push(TestProcess::spawn(
            "endpoint",
            &requirements::binary("python3"),
            &arguments,
        ));
    }

    /// The first deliveries in the order of their arrival. Checks that every delivery has the key of its operation.
    fn delivered(&self, cluster: u64) -> IndexesBySubject {
        let mut seen = BTreeSet::new();
        let mut subjects = IndexesBySubject::new();
        for line in self.runs.iter().flat_map(TestProcess::stdout) {
            let [key, index, subject] = line.split(' ').collect::<Vec<_>>().try_into().unwrap();
            assert_eq!(key, format!("{cluster:016x}/{index}"));
            let index = index.parse().unwrap();
            if seen.insert(index) {
                subjects.entry(subject.to_owned()).or_default().push(index);
            }
        }
        subjects
    }

    /// Waits for this many different operations, and returns the first deliveries.
    async fn wait_for(&self, cluster: u64, operations: usize) -> IndexesBySubject {
        let what = format!("{operations} operations to arrive");
        let arrived = processes::wait::poll(
            processes::wait::WAIT_TIMEOUT,
            Duration::from_millis(50),
            async || {
                let delivered = self.delivered(cluster);
                match count(&delivered) {
                    found if found < operations => Err(format!("{found} have")),
                    _ => Ok(delivered),
                }
            },
        );
        arrived
            .await
            .unwrap_or_else(|why| panic!("waited for {what}: {why}"))
    }
}

fn count(subjects: &IndexesBySubject) -> usize {
    subjects.values().map(Vec::len).sum()
}

/// Appends an operation for each subject, and notes their indexes.
async fn append_to(cluster: &TestCluster, subjects: &[String], log: &mut IndexesBySubject) {
    let operations = subjects
        .iter()
        .map(|subject| NewOperation::new("event").subject(subject));
    let first = append(cluster, operations).await;
    for (subject, index) in subjects.iter().zip(first..) {
        log.entry(subject.clone()).or_default().push(index);
    }
}

async fn replace(cluster: &mut TestCluster, node: u32) {
    cluster.node(node).kill().await;
    cluster.replicator(node).kill().await;
    cluster.node(node).delete_directory();
    cluster.replicator(node).delete_directory();
    cluster.start_all();
    cluster.wait_until_unready(node, &["does not list member"]).await;
    let replaced = cluster.raftctl(&["member", "replace", &node.to_string()]).await;
    replaced.expect(0, &[]);
    cluster.wait_until_ready().await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn two_bad_subjects_of_a_thousand_are_parked_and_survive_kills_and_replacements() {
    let mut endpoint = FaultyEndpointProcess::new();
    let options = endpoint.options("--parallel 16 --attempt-timeout 500ms --park-after 2");
    let options = options.with_node_flags(&["--snapshot-every-operations", "500"]);
    let mut cluster = TestCluster::start(options).await;
    let id = cluster.status(1).await.unwrap().cluster_id;
    endpoint.start("broken").await;
    let mut subjects: Vec<String> = (0..998).map(|number| format!("orders/{number}")).collect();
    subjects.splice(300..300, BAD.map(str::to_owned));
    let mut log = IndexesBySubject::new();
    for round in 0..4 {
        append_to(&cluster, &subjects, &mut log).await;
        endpoint.wait_for(id, round * 998 + 400).await;
        let leader = cluster.leader().await;
        match round {
            0 => cluster.node(leader).kill().await,
            1 => cluster.replicator(leader).kill().await,
            2 => endpoint.start("broken").await,
            _ => {
                cluster.node(leader).kill().await;
                cluster.replicator(leader).kill().await;
                cluster.leader_among(&cluster.others(&[leader])).await;
            }
        }
        cluster.start_all();
    }
    let mut bad: Vec<u64> = BAD.iter().flat_map(|subject| log[*subject].clone()).collect();
    bad.sort_unstable();
    // Only the success of another subject shows that the endpoint is not down.
    eventually("the two subjects to be parked", async || {
        append_to(&cluster, &["other".to_owned()], &mut log).await;
        let parked = parked(&cluster).await?;
        let is_parked = |index: &u64| parked.iter().any(|it| it["index"] == *index);
        bad.iter()
            .all(is_parked)
            .then_some(())
            .ok_or(format!("{parked:?}"))
    })
    .await;
    let mut good = log.clone();
    good.retain(|subject, _| !BAD.contains(&subject.as_str()));
    assert!(endpoint.wait_for(id, count(&good)).await == good, "not in order");
    wait_until_parked(&cluster, &bad).await;

    // New members then get the first parked operations from a snapshot only.
    cluster.wait_until_ready().await;
    cluster
        .wait_for_all("snapshots after the parked operations", |status| {
            status.snapshot_index >= bad[3]
        })
        .await;
    for node in cluster.numbers() {
        replace(&mut cluster, node).await;
    }
    let listed = wait_until_parked(&cluster, &bad).await;
    let states: Vec<_> = listed.iter().map(|it| it["state"].as_str().unwrap()).collect();
    assert_eq!(
        states[..4],
        ["given-up", "retrying", "waiting", "waiting"],
        "{listed:?}"
    );
    assert!(endpoint.delivered(id) == good, "a parked operation has arrived");

    endpoint.start("repaired").await;
    cluster
        .raftctl(&["parked", "retry", "--all"])
        .await
        .expect(0, &["Retrying"]);
    assert!(endpoint.wait_for(id, count(&log)).await == log, "not in order");
    wait_until_parked(&cluster, &[]).await;
}

/// The sum of a metric over all replicators.
async fn total(cluster: &TestCluster, metric: &str) -> u64 {
    let mut sum = 0;
    for node in cluster.numbers() {
        let metrics = http::get(cluster.replicator_http_port(node), "/metrics")
            .await
            .unwrap()
            .body;
        let mut values = metrics
            .lines()
            .filter_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
        sum += values.next().expect(metric).parse::<u64>().unwrap();
    }
    sum
}

#[test_support::test]
async fn an_outage_parks_nothing_and_delivery_resumes_by_itself() {
    let mut endpoint = FaultyEndpointProcess::new();
    let cluster = TestCluster::start(endpoint.options("--parallel 4")).await;
    let id = cluster.status(1).await.unwrap().cluster_id;
    let subjects: Vec<String> = (0..40).map(|number| format!("orders/{}", number % 10)).collect();
    let mut log = IndexesBySubject::new();
    endpoint.start("repaired").await;
    append_to(&cluster, &subjects, &mut log).await;
    endpoint.wait_for(id, 40).await;
    endpoint.kill().await;
    append_to(&cluster, &subjects, &mut log).await;
    eventually("more failures than --park-after for each subject", async || {
        let failed = total(&cluster, "raft_replicator_attempts_failed_total").await;
        (failed > 80).then_some(()).ok_or(format!("{failed} failures"))
    })
    .await;
    endpoint.start("repaired").await;
    assert_eq!(endpoint.wait_for(id, 80).await, log);
    cluster.wait_until_executed(80).await;
    assert_eq!(
        total(&cluster, "raft_replicator_operations_parked_total").await,
        0
    );
    assert_eq!(parked(&cluster).await, Ok(Vec::new()));
}
