//! Connections that do not complete a handshake, and more connections than a port allows.

use processes::certificates::TestCertificates;
use processes::cluster::{LinuxNamespaceHost, TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant, SystemTime};
use test_support::requirements;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{start_with, submit};

/// Number of connections that are opened at the same time.
const STALLED: usize = 1_000;
/// Time limit for a handshake, with some time for a busy host.
const CLOSED_WITHIN: Duration = Duration::from_secs(20);

/// The beginnings of connections that never complete a handshake: nothing, a part of a record, a record without a handshake, and a greeting
/// that is followed by garbage.
fn incomplete_handshakes() -> [Vec<u8>; 4] {
    let mut greeting = vec![22, 3, 1, 0, 47, 1, 0, 0, 43, 3, 3];
    greeting.extend([7; 32]);
    // No session, one cipher suite, no compression.
    greeting.extend([0, 0, 2, 0x13, 0x01, 1, 0]);
    greeting.extend([0xff; 64]);
    [vec![], vec![22, 3, 1], vec![22, 3, 1, 0, 4, 1, 2, 3, 4], greeting]
}

/// Opens connections to these nodes by turns. None of them completes a handshake.
async fn stall(cluster: &TestCluster, nodes: &[u32]) -> Vec<TcpStream> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    setrlimit(Resource::Nofile, raised).expect("the soft limit may be raised");
    let beginnings = incomplete_handshakes();
    let mut stalled = Vec::new();
    for number in 0..STALLED {
        let at = SocketAddr::from(cluster.address(nodes[number % nodes.len()]));
        let mut stream = TcpStream::connect(at)
            .await
            .expect("the port accepts connections");
        // A full port closes the connection at once.
        let _ = stream
            .write_all(&beginnings[number / nodes.len() % beginnings.len()])
            .await;
        stalled.push(stream);
    }
    stalled
}

/// Waits until the nodes have closed all these connections.
async fn wait_until_closed(stalled: Vec<TcpStream>) {
    let began = Instant::now();
    for (number, mut stream) in stalled.into_iter().enumerate() {
        let left = CLOSED_WITHIN.saturating_sub(began.elapsed());
        // An alert may precede the end.
        let closed = timeout(left, stream.read_to_end(&mut Vec::new())).await;
        assert!(
            closed.is_ok(),
            "connection {number} is open after {CLOSED_WITHIN:?}"
        );
    }
}

/// Stalled handshakes keep neither members nor clients out, and end.
#[test_support::test]
async fn a_thousand_stalled_handshakes_displace_no_member() {
    // On a busy host, accepting the connections takes longer than a short election timeout.
    let timings = TestClusterConfig::with_timings("1s..2s", "100ms");
    let (mut cluster, certificates, _directory) =
        start_with(timings, "{peers: require, clients: allow}").await;
    let load = cluster.load("steady", 2, 1);
    load.wait_for_acknowledgements(50).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    let stalled = stall(&cluster, &others).await;
    let client = certificates.client("shop", SystemTime::now());
    submit(cluster.address(others[0]), &client, "", 0)
        .await
        .expect("clients are served");
    cluster.node(leader).kill().await;
    cluster.leader_among(&others).await;
    load.wait_for_acknowledgements(50).await;
    wait_until_closed(stalled).await;
    let history = load.stop().await;
    cluster.node(leader).start();
    cluster.wait_until_ready().await;
    cluster.check_history(&history).await;
}

/// The same with ports that allow only 64 connections.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn stalled_handshakes_stay_within_the_limit_of_a_port() {
    let prlimit = requirements::binary("prlimit");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    let mut options = TestClusterConfig::quick().of(3);
    options.node_flags.extend(certificates.flags());
    let modes = ["--tls-peers", "require", "--tls-clients", "allow"];
    options.node_flags.extend(modes.map(str::to_owned));
    let host = LinuxNamespaceHost {
        address: Ipv4Addr::LOCALHOST,
        peer_address: Ipv4Addr::LOCALHOST,
        launcher: vec![prlimit.display().to_string(), "--nofile=256:256".to_owned()],
    };
    options.hosts = (1..=3).map(|node| (node, host.clone())).collect();
    let mut cluster = TestCluster::start(options).await;
    let load = cluster.load("steady", 2, 1);
    load.wait_for_acknowledgements(50).await;
    let before = cluster.leader_among(&cluster.numbers()).await;
    let follower = cluster.others(&[before.node])[0];

    let stalled = stall(&cluster, &cluster.numbers()).await;
    load.wait_for_acknowledgements(50).await;
    for node in cluster.numbers() {
        let metrics = http::get(cluster.http_port(node), "/metrics")
            .await
            .expect("metrics");
        let open = metrics.body.lines().find_map(|line| {
            let value = line.strip_prefix("connections_open{port=\"clients\"} ")?;
            value.parse::<u64>().ok()
        });
        assert!(open.is_some_and(|open| (1..=64).contains(&open)), "{open:?}");
    }
    // The leader has to connect to the follower again, whose port is full as soon as it is open.
    cluster.node(follower).kill().await;
    cluster.node(follower).start();
    let at = SocketAddr::from(cluster.address(follower));
    eventually("the follower listens", async || {
        let connecting = TcpStream::connect(at).await;
        connecting.map(drop).map_err(|error| error.to_string())
    })
    .await;
    let more = stall(&cluster, &[follower]).await;
    eventually("the follower has caught up", async || {
        let status = cluster.status(follower).await;
        let status = status.map_err(|status| status.to_string())?;
        let has_leader = status
            .leader
            .as_ref()
            .is_some_and(|leader| leader.node == before.node);
        (has_leader && status.commit_index > 0)
            .then_some(())
            .ok_or_else(|| format!("{status:?}"))
    })
    .await;
    wait_until_closed([stalled, more].into_iter().flatten().collect()).await;
    let after = cluster.leader_among(&cluster.numbers()).await;
    assert_eq!((after.node, after.term), (before.node, before.term));
    let history = load.stop().await;
    cluster.wait_until_ready().await;
    cluster.check_history(&history).await;
}
