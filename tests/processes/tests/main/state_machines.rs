//! A key-value store behind each replicator applies operations exactly once and returns results, while processes are
//! killed.

use processes::cluster::{RestartableProcess, TestCluster, TestClusterConfig};
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::seed;
use processes::volume::TestVolume;
use processes::wait::eventually;
use raftlog_client::{Client, Options as ClientOptions, WaitFor};
use rand::RngExt as _;

const NODES: u32 = 3;

/// Three nodes, replicators and stores.
struct KeyValueClusterFixture {
    cluster: TestCluster,
    machines: StateMachineProcesses,
}

impl KeyValueClusterFixture {
    async fn start(node_flags: &[&str]) -> Self {
        let mut options = TestClusterConfig::quick().of(NODES).with_node_flags(node_flags);
        let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
        let cluster = TestCluster::start(options).await;
        machines.start_all();
        Self { cluster, machines }
    }

    fn client(&self) -> Client {
        self.cluster.client(ClientOptions::default())
    }

    fn store(&mut self, node: u32) -> &mut RestartableProcess {
        self.machines.of(node)
    }

    /// Queries the store of a node, without waiting for the latest operations.
    async fn stale_query(&self, node: u32, query: &str) -> Result<String, String> {
        let response = processes::machines::query_locally(&self.cluster, node, query).await?;
        Ok(String::from_utf8_lossy(&response.result).into_owned())
    }

    async fn wait_until_all_return(&self, query: &str, expected: &str) {
        for node in 1..=NODES {
            eventually(&format!("store {node} to answer {expected}"), async || {
                let found = self.stale_query(node, query).await?;
                (found == expected).then_some(()).ok_or(found)
            })
            .await;
        }
    }
}

/// Each step compares the value with that of the previous step. So the next step fails if a step is lost, repeated or
/// out of order.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_counter_applies_each_operation_once_while_processes_are_killed() {
    const STEPS: u64 = 300;
    let (_, mut random) =
        seed::announce("state_machines::a_counter_applies_each_operation_once_while_processes_are_killed");
    let mut stores = KeyValueClusterFixture::start(&["--snapshot-every-operations", "60"]).await;
    let session = stores.client().session("counter", 1).expect("a session");
    let put = session.submit_and_wait("put n 0", WaitFor::Executed).await;
    assert_eq!(put.expect("it is committed").result.as_deref(), Some(&b"ok"[..]));
    let mut unknown = 0;
    for step in 1..=STEPS {
        if step % 12 == 0 {
            let node = random.random_range(1..=NODES);
            let program = match random.random_range(0..3) {
                0 => stores.cluster.node(node),
                1 => stores.cluster.replicator(node),
                _ => stores.store(node),
            };
            program.kill().await;
            program.start();
        }
        let operation = format!("cas n {} {step}", step - 1);
        let done = session.submit_and_wait(operation, WaitFor::Executed).await;
        match done.unwrap_or_else(|error| panic!("step {step}: {error}")).result {
            Some(result) => assert_eq!(result, "ok", "step {step}"),
            // The replicator was killed after the execution. Operations are not executed again for their results.
            None => unknown += 1,
        }
    }
    assert!(
        unknown <= STEPS / 10,
        "{unknown} results were lost with their replicators"
    );
    let query = stores.client().query("get n", false).await.expect("an answer");
    assert_eq!(query.result, format!("value {STEPS}"));
    stores
        .wait_until_all_return("get n", &format!("value {STEPS}"))
        .await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_pod_without_data_is_restored_from_a_snapshot() {
    let mut stores = KeyValueClusterFixture::start(&["--snapshot-every-operations", "100"]).await;
    let session = stores.client().session("writer", 1).expect("a session");
    for number in 1..=350 {
        let put = session
            .submit_and_wait(format!("put key-{number} {number}"), WaitFor::Committed)
            .await;
        put.expect("it is committed");
    }
    stores.wait_until_all_return("count", "350").await;
    stores
        .cluster
        .wait_for(1, "node 1 to drop its first operations", |status| {
            processes::api::node_first_index(status) > 1
        })
        .await;
    // The store alone, then the store with its replicator.
    for with_replicator in [false, true] {
        stores.store(1).kill().await;
        stores.store(1).delete_directory();
        if with_replicator {
            stores.cluster.replicator(1).kill().await;
            stores.cluster.replicator(1).delete_directory();
            stores.cluster.replicator(1).start();
        }
        stores.store(1).start();
        stores.wait_until_all_return("count", "350").await;
        stores.wait_until_all_return("get key-7", "value 7").await;
    }
    let put = session.submit_and_wait("put more 1", WaitFor::Executed).await;
    assert_eq!(put.expect("it is committed").result.as_deref(), Some(&b"ok"[..]));
    stores.wait_until_all_return("count", "351").await;
}

#[test_support::test]
async fn raftctl_shows_results_and_failures_of_executors() {
    let mut stores = KeyValueClusterFixture::start(&[]).await;
    let raftctl = |arguments: &'static [&'static str]| {
        let cluster = &stores.cluster;
        async move { cluster.raftctl(arguments).await }
    };
    let submitted = raftctl(&["submit", "--wait-for", "executed", "put a 1", "get a"]).await;
    submitted.expect(0, &["RESULT", "ok", "value 1"]);
    let raw = raftctl(&["-o", "raw", "submit", "--wait-for", "executed", "get a"]).await;
    assert_eq!(raw.text(), "value 1\n");
    raftctl(&["query", "get a"]).await.expect(0, &["value 1"]);
    let json = raftctl(&["-o", "json", "status"]).await;
    json.expect(0, &["\"kind\":\"state-machine\"", "\"connected\":true"]);
    stores.store(2).kill().await;
    let cluster = &stores.cluster;
    eventually("raftctl to show the failure", async || {
        let told = cluster.raftctl(&["status"]).await.text();
        told.contains("executor fails after").then_some(()).ok_or(told)
    })
    .await;
    // Readiness does not depend on execution.
    let ready = cluster.readiness(2).await.expect("an answer");
    assert_eq!(ready.status, 200, "{ready:?}");
}

/// Clients wait for the results of the leader's state machine.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn leadership_moves_to_a_node_whose_state_machine_works() {
    let mut stores = KeyValueClusterFixture::start(&[]).await;
    let session = stores.client().session("writer", 1).expect("a session");
    let put = session.submit_and_wait("put a 1", WaitFor::Executed).await;
    assert_eq!(put.expect("it is committed").result.as_deref(), Some(&b"ok"[..]));
    let before = stores.cluster.leader().await;
    stores.store(before).kill().await;
    let after = eventually("another node to lead, and a result", async || {
        let leader = stores.cluster.leader_among(&stores.cluster.numbers()).await;
        let put = session.submit_and_wait("put b 2", WaitFor::Executed).await;
        let result = put.map_err(|error| error.to_string())?.result;
        let works = leader.node != before && result.as_deref() == Some(&b"ok"[..]);
        works
            .then_some(leader)
            .ok_or(format!("node {before} leads, or there is no result: {result:?}"))
    })
    .await;
    eventually("the new leader to know which executor fails", async || {
        let status = stores.cluster.status(after.node).await;
        let progress = status.map_err(|error| error.to_string())?.progress;
        let failing = progress.iter().filter(|member| member.execution_fails);
        let failing: Vec<u32> = failing.map(|member| member.node).collect();
        (failing == [before]).then_some(()).ok_or(format!("{failing:?}"))
    })
    .await;
}

/// After an error, a database has to be opened again. Without that, the store kept failing when its disk had space
/// again.
#[test_support::test]
async fn a_store_continues_once_its_full_disk_has_space() {
    let volume = TestVolume::mount(64);
    let mut options = TestClusterConfig::quick().of(NODES);
    options.volumes.insert(1, volume.path().to_owned());
    let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
    // Only the store is on the volume.
    options.volumes.clear();
    machines.start_all();
    let cluster = TestCluster::start(options).await;
    let stores = KeyValueClusterFixture { cluster, machines };
    let session = stores.client().session("writer", 1).expect("a session");
    let put = session.submit_and_wait("put first 1", WaitFor::Executed).await;
    put.expect("it is committed");
    stores.wait_until_all_return("count", "1").await;
    volume.fill(0);
    let mut count = 1;
    let told = eventually("the error of the store for its full disk", async || {
        let value = "x".repeat(100_000);
        let put = session
            .submit_and_wait(format!("put key-{count} {value}"), WaitFor::Committed)
            .await;
        put.map_err(|error| error.to_string())?;
        count += 1;
        let status = stores
            .cluster
            .status(1)
            .await
            .map_err(|error| error.to_string())?;
        let executor = status.replicator.and_then(|replicator| replicator.executor);
        let failure = executor.and_then(|executor| executor.failure);
        failure.ok_or(format!("it took {count}"))
    })
    .await;
    assert!(told.index > 1, "{told:?}");
    volume.free_space();
    stores.wait_until_all_return("count", &count.to_string()).await;
}
