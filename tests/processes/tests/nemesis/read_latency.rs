//! Measures how much time leases save. Two clusters run on the same hosts, with some milliseconds between nodes. One
//! cluster reads with leases, and the other asks a majority for every read. Queries alternate between them.

use processes::api;
use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::links::between;
use processes::network::{self, LinuxNamespaceNetwork};
use raftlog_proto::v1::operations_client::OperationsClient;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tonic::transport::Channel;

const NODES: u32 = 3;
const DISK_MEBIBYTES: u32 = 200;
/// One-way delay between nodes.
const DELAY: Duration = Duration::from_millis(5);
const QUERIES: usize = 300;

async fn prepare(network: &LinuxNamespaceNetwork, lease_reads: &str) -> TestCluster {
    let flags = ["--lease-reads", lease_reads];
    let mut options = TestClusterConfig {
        hosts: network.hosts(),
        volumes: network.disks(),
        // With short timeouts, a stall of a busy host ends a lease or a term, and fails the query in progress.
        ..TestClusterConfig::with_timings("2s..3s", "100ms")
            .of(NODES)
            .with_node_flags(&flags)
    };
    for location in options.volumes.values_mut() {
        location.push(format!("lease-reads-{lease_reads}"));
    }
    TestCluster::prepare(options).await
}

/// Starts the cluster, and connects to its leader and to a follower.
async fn begin(cluster: &mut TestCluster) -> [OperationsClient<Channel>; 2] {
    cluster.start_all();
    cluster.wait_until_ready().await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    cluster
        .submit(leader, "to be read")
        .await
        .expect("the cluster works");
    let mut nodes = [leader, follower].map(|node| api::operations(cluster.address(node)));
    for node in &mut nodes {
        api::query(node, "last", false).await.expect("the cluster works");
    }
    nodes
}

/// Latencies of queries.
#[derive(Default)]
struct QueryLatencies(Vec<Duration>);

impl QueryLatencies {
    async fn take(&mut self, node: &mut OperationsClient<Channel>) {
        let since = Instant::now();
        let response = api::query(node, "last", false).await.expect("the cluster works");
        self.0.push(since.elapsed());
        assert_eq!(response.result, "to be read");
    }

    fn percentile(&mut self, percent: usize) -> Duration {
        self.0.sort_unstable();
        *self.0.get(self.0.len() * percent / 100).expect("there are many")
    }
}

#[test_support::test]
fn a_lease_saves_a_round_trip() {
    let _turn = crate::run_exclusively();
    // Builds the binaries before this thread leaves the host's network.
    binaries::path("raft-node");
    let network = LinuxNamespaceNetwork::make(NODES, DISK_MEBIBYTES);
    network::runtime().block_on(measure(network));
}

async fn measure(mut network: LinuxNamespaceNetwork) {
    let mut lease = prepare(&network, "true").await;
    let mut round = prepare(&network, "false").await;
    let mut ports = Vec::new();
    for node in 1..=NODES {
        ports.extend([&lease, &round].map(|cluster| (node, cluster.port(node))));
    }
    network.relay(&ports).await;
    let all: BTreeSet<u32> = (1..=NODES).collect();
    for link in between(&all, &all) {
        network.delays().set(link, DELAY);
    }
    let lease_nodes = begin(&mut lease).await;
    let round_nodes = begin(&mut round).await;
    let nodes = lease_nodes.into_iter().zip(round_nodes);
    for (at, (mut lease, mut round)) in ["leader", "follower"].into_iter().zip(nodes) {
        let mut by_lease = QueryLatencies::default();
        let mut by_round = QueryLatencies::default();
        for _ in 0..QUERIES {
            by_lease.take(&mut lease).await;
            by_round.take(&mut round).await;
        }
        println!("{QUERIES} queries through a {at}, nodes {DELAY:?} from each other");
        for percent in [50, 99] {
            let lease = by_lease.percentile(percent);
            let round = by_round.percentile(percent);
            let ratio = round.as_secs_f64() / lease.as_secs_f64();
            println!(
                "  p{percent}: {lease:.1?} by lease, {round:.1?} by round, which is {ratio:.1} times as long"
            );
        }
        let lease = by_lease.percentile(50);
        let round = by_round.percentile(50);
        // Without a lease, a query waits for a round trip between nodes, which is twice the delay. Half of it is a
        // tolerance for other load.
        assert!(round > lease + DELAY, "{round:?} by round, {lease:?} by lease");
    }
}
