//! Being idle is never a failure, also behind a proxy that ends streams.

use std::time::Duration;

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::WAIT_TIMEOUT;
use raftlog_client::{Client, Endpoint, OperationLog};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

/// The time limit of the clients.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The proxy ends each connection after this time.
const LIFETIME: Duration = Duration::from_millis(700);

fn options() -> raftlog_client::Options {
    raftlog_client::Options {
        timeout: TIMEOUT,
        follow_leader: false,
        ..Default::default()
    }
}

/// Starts a proxy for a port. Returns its address, and the number of connections that it has ended.
async fn proxy(port: u16) -> (Vec<Endpoint>, watch::Receiver<u32>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoints = Endpoint::parse_list(&listener.local_addr().unwrap().to_string()).unwrap();
    let (count, ended) = watch::channel(0);
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let count = count.clone();
            tokio::spawn(async move {
                let mut far = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                if timeout(LIFETIME, copy_bidirectional(&mut near, &mut far))
                    .await
                    .is_err()
                {
                    count.send_modify(|count| *count += 1);
                }
            });
        }
    });
    (endpoints, ended)
}

#[test_support::test]
async fn streams_and_watches_outlast_a_pause_that_is_longer_than_their_timeout() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let (proxied_node, _) = proxy(cluster.port(1)).await;
    let mut streams = Vec::new();
    for client in [
        cluster.client(options()),
        Client::new(proxied_node, options()).unwrap(),
    ] {
        let (sender, mut responses) = client.open_session().await.unwrap().into_stream();
        assert!(sender.send("before").await.unwrap());
        responses.next().await.unwrap().unwrap();
        streams.push((sender, responses));
    }
    let (replicator, mut ended) = proxy(cluster.replicator_port(1)).await;
    let mut watch = OperationLog::new(replicator, options())
        .unwrap()
        .watch(3, false, false);
    let next = watch.next();
    tokio::pin!(next);
    tokio::select! {
        early = &mut next => panic!("{early:?}"),
        ended = ended.wait_for(|&count| count * LIFETIME > 2 * TIMEOUT) => drop(ended.unwrap()),
    }
    for (index, (sender, mut responses)) in (3..).zip(streams) {
        assert!(sender.send("after").await.unwrap());
        assert_eq!(responses.next().await.unwrap().unwrap().first_index, index);
        drop(sender);
        assert_eq!(timeout(WAIT_TIMEOUT, responses.next()).await, Ok(None));
    }
    let batch = timeout(WAIT_TIMEOUT, next).await.unwrap().unwrap().unwrap();
    assert_eq!(batch.operations[0].index, 3);
    assert_eq!(api::read_log(cluster.replicator_port(1)).await.unwrap().len(), 4);
}
