//! Crashes of all processes.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::seed;
use rand::RngExt;

/// All ten processes are killed repeatedly under load. Acknowledged operations have to be on disk.
#[test_support::test]
async fn acknowledged_operations_survive_a_kill_of_all_processes() {
    let (seed, mut random) =
        seed::announce("outage::acknowledged_operations_survive_a_kill_of_all_processes");
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("outage", 64, seed);
    let outages = if crate::soak::is_full() { 4 } else { 2 };
    for _ in 0..outages {
        load.wait_for_acknowledgements(random.random_range(1..1_500))
            .await;
        cluster.kill_all().await;
        cluster.start_all();
        cluster.wait_until_ready().await;
    }
    load.wait_for_acknowledgements(100).await;
    let history = load.stop().await;
    cluster.check_history(&history).await;
}

/// After a clean stop of all processes, each operation has exactly one execution line.
#[test_support::test]
async fn a_clean_restart_repeats_no_operation() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("clean", 16, 4);
    load.wait_for_acknowledgements(500).await;
    let mut history = load.stop().await;
    cluster.settled_logs(&cluster.numbers()).await;
    for node in cluster.numbers() {
        assert!(cluster.node(node).terminate().await.success());
        assert!(cluster.replicator(node).terminate().await.success());
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    let load = cluster.load("again", 16, 5);
    load.wait_for_acknowledgements(500).await;
    history.extend(load.stop().await.into_iter().map(|mut response| {
        // Times of the second load are relative to its own start. Real-time order is checked within each load.
        response.submitted_micros += 1 << 40;
        response.acknowledged_micros += 1 << 40;
        response
    }));
    let log = cluster.check_history(&history).await;
    for node in cluster.numbers() {
        let outputs = cluster.replicator(node).outputs();
        let executes = outputs
            .iter()
            .flatten()
            .filter(|line| line.contains(" executes op="))
            .count();
        assert_eq!(executes, log.len(), "replicator {node}");
    }
}
