//! Clients on slow links, and the frames that arrive after a call has ended.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::drivers::SdkLanguage;
use processes::events;
use raftlog_client::{Client, Endpoint};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const LONG: Duration = Duration::from_mins(1);
const MEGABYTE: usize = 1_000_000;
/// h2 closes a connection after 1,024 late frames, unless it is told otherwise.
const LATE_CALLS: u32 = 2_000;

/// The latency and bandwidth limit that a relay applies to each direction of each connection.
#[derive(Clone, Copy, Default)]
pub(crate) struct NetworkThrottleSettings {
    delay: Duration,
    time_per_byte: Duration,
}

impl NetworkThrottleSettings {
    pub(crate) fn delayed(delay: Duration) -> Self {
        Self {
            delay,
            ..Self::default()
        }
    }

    /// Starts a relay, and returns its address and the number of its connections. It takes all bytes at once, like a proxy, so a sender
    /// cannot see how far they have got.
    pub(crate) async fn to(self, target: impl Into<SocketAddr>) -> (String, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = target.into();
        let address = listener.local_addr().unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(target).await else {
                    continue;
                };
                counted.fetch_add(1, Ordering::Relaxed);
                let near = near.into_split();
                let far = far.into_split();
                tokio::spawn(self.forward(near.0, far.1));
                tokio::spawn(self.forward(far.0, near.1));
            }
        });
        (address.to_string(), connections)
    }

    async fn forward(self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (chunks, mut queue) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
        tokio::spawn(async move {
            while let Some((due, chunk)) = queue.recv().await {
                sleep_until(due).await;
                let _ = to.write_all(&chunk).await;
            }
        });
        let mut buffer = vec![0; 8 << 10];
        let mut sent_at = Instant::now();
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            sent_at = sent_at.max(Instant::now()) + self.time_per_byte * u32::try_from(length).unwrap();
            let _ = chunks.send((sent_at + self.delay, buffer[..length].to_vec()));
        }
    }
}

fn long_append() -> Value {
    json!({"call": "append", "operations": [{"data": "x".repeat(MEGABYTE)}]})
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn the_rust_sdk_tells_a_slow_link_from_a_node_that_hangs() {
    Box::pin(distinguish_slow_from_hanging(SdkLanguage::Rust)).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn the_go_sdk_tells_a_slow_link_from_a_node_that_hangs() {
    Box::pin(distinguish_slow_from_hanging(SdkLanguage::Go)).await;
}

async fn distinguish_slow_from_hanging(sdk: SdkLanguage) {
    let [appender, reader, watcher, mover] = [(); 4].map(|()| sdk.build());
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("2s..3s", "100ms").of(3)).await;
    let leader = cluster.leader().await;
    let megabit = NetworkThrottleSettings {
        time_per_byte: Duration::from_micros(8),
        ..NetworkThrottleSettings::default()
    };
    let slow = [megabit.to(cluster.address(leader)).await.0];
    let long = events::submission(&[("long", &"x".repeat(MEGABYTE))], &[]);
    events::append(cluster.address(leader), events::request([long]))
        .await
        .unwrap();
    let appender = appender.start(&slow);
    let reader = reader.start(&slow);
    let watcher = watcher.start(&slow);
    let (appended, read, watched) = tokio::join!(
        appender.call(long_append(), LONG),
        reader.call(json!({"call": "read", "subjects": ["long"]}), LONG),
        watcher.call(json!({"call": "watch", "subjects": ["long"], "count": 1}), LONG),
    );
    assert!(appended["error"].is_null(), "{appended}");
    for response in [read, watched] {
        let length = response["operations"][0]["data"].as_str().map(str::len);
        assert_eq!(length, Some(MEGABYTE), "{}", response["message"]);
    }

    // The first append widens the windows, so the next ones are written. A slow link would get more than their timeout for them.
    let nodes = [leader, cluster.others(&[leader])[0]];
    let mover = mover.start(&nodes.map(|node| cluster.address(node).to_string()));
    let append = || mover.call(long_append(), LONG / 2);
    let first = append().await;
    cluster.node(leader).process().signal(Signal::STOP);
    for response in join_all([(); 3].map(|()| append())).await.iter().chain([&first]) {
        assert!(response["error"].is_null(), "{response}");
    }
}

#[test_support::test]
async fn a_client_keeps_its_connection_after_many_late_answers() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let delay = Duration::from_millis(300);
    let (address, connections) = NetworkThrottleSettings::delayed(delay)
        .to(cluster.address(1))
        .await;
    let endpoint = Endpoint::parse(&address).unwrap();
    let options = raftlog_client::Options {
        keep_alive: LONG,
        ..Default::default()
    };
    let client = Client::new(vec![endpoint.clone()], options).unwrap();
    client.status_of(&endpoint, LONG).await.unwrap();
    for _ in 0..4 {
        // The node responds before it learns that the call was abandoned.
        let calls = (0..LATE_CALLS / 4).map(|_| client.status_of(&endpoint, delay * 3 / 2));
        assert!(join_all(calls).await.iter().all(Result::is_err));
    }
    client.status_of(&endpoint, LONG).await.unwrap();
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[test_support::test]
async fn servers_keep_a_connection_whose_refused_calls_send_their_bodies_late() {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const END_STREAM: u8 = 1;
    const END_HEADERS: u8 = 4;
    /// In HPACK: POST, http, an unknown path, an authority, and the content type.
    const REJECTED: &[u8] = b"\x83\x86\x04\x04/a/b\x01\x09localhost\x0f\x10\x10application/grpc";
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        let head = [0, 0, u8::try_from(payload.len()).unwrap(), kind, flags];
        [&head[..], &stream.to_be_bytes(), payload].concat()
    };
    let skip_to = async |socket: &mut TcpStream, kind: u8| loop {
        let mut head = [0; 9];
        socket
            .read_exact(&mut head)
            .await
            .expect("the connection is open");
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        socket.read_exact(&mut payload).await.unwrap();
        if head[3] == kind {
            break;
        }
    };
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    for address in [cluster.address(1), cluster.replicator_address(1)] {
        let mut socket = TcpStream::connect(SocketAddr::from(address)).await.unwrap();
        let preface = [
            &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
            &frame(SETTINGS, 0, 0, &[]),
        ]
        .concat();
        socket.write_all(&preface).await.unwrap();
        let streams = || (0..LATE_CALLS).map(|call| 2 * call + 1);
        let heads: Vec<u8> = streams()
            .flat_map(|id| frame(HEADERS, END_HEADERS, id, REJECTED))
            .collect();
        socket.write_all(&heads).await.unwrap();
        for _ in streams() {
            skip_to(&mut socket, RESET).await;
        }
        let bodies = streams().flat_map(|id| frame(DATA, END_STREAM, id, &[0; 5]));
        let rest: Vec<u8> = bodies.chain(frame(PING, 0, 0, &[0; 8])).collect();
        socket.write_all(&rest).await.unwrap();
        skip_to(&mut socket, PING).await;
    }
}
