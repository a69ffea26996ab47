//! Clients that are slow, endless or many stay within the memory that docs/reference/http-api.md states, and displace nobody.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::join_all;
use processes::address::ServiceAddress;
use processes::api;
use processes::cluster::{LinuxNamespaceHost, TestCluster};
use processes::permit::TestClusterPermit;
use processes::wait::eventually;
use raftlog_net::listener::raise_descriptor_limit;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use test_support::requirements;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::client::{StreamingHttpResponse, TestHttpClient, metric, position, raw, read_until_closed};
use super::stable;

const STREAMS: u64 = 4_096;
/// Number of streams with a connection of their own. The others share one.
const CONNECTIONS: u64 = 1_024;
/// The node dies if it allocates more.
const CAP_BYTES: u64 = 640 << 20;
const POST: &str = "POST /v1/operations HTTP/1.1\r\nHost: localhost\r\n";

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn slow_and_endless_clients_and_4096_streams_take_bounded_memory_and_displace_nobody() {
    if raise_descriptor_limit() < 16 * CONNECTIONS {
        requirements::skip("the limit of open files is below 16,384");
    }
    // Beside other clusters, the leader can get too little CPU time to keep its term.
    let _room = TestClusterPermit::for_heavy_load().await;
    let mut cluster = TestCluster::start(stable(3)).await;
    let leader = cluster.leader().await;
    let at = cluster.address(leader);
    let term = cluster.status(leader).await.unwrap().term;
    let follower = TestHttpClient::at(cluster.address(cluster.others(&[leader])[0]));
    let node = cluster.node(leader).process();
    let id = node.id();
    let before = node.resident_bytes();
    let cap = Rlimit {
        current: Some(CAP_BYTES),
        maximum: Some(CAP_BYTES),
    };
    prlimit(Pid::from_raw(id.try_into().unwrap()), Resource::Data, cap).unwrap();
    let assert_growth = |what: &str, max: u64| {
        let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
        let peak = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .unwrap();
        let growth = ((peak.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10) - before) >> 20;
        println!("with {what}, the node has grown by {growth} MiB");
        assert!(growth <= max, "{what}: {growth} MiB");
    };
    let slow_headers = raw(at, POST.as_bytes()).await;

    let http1 = TestHttpClient::at(at);
    let http2 = TestHttpClient::at(at).with_http2().await;
    let mut streams: Vec<StreamingHttpResponse> = Vec::new();
    for round in 0..STREAMS / 64 {
        let open = async |_| {
            let http = if round < CONNECTIONS / 64 { &http1 } else { &http2 };
            let mut stream = http.events("", None).await;
            assert_eq!(stream.message().await, position("0"));
            stream
        };
        streams.extend(join_all((0..64).map(open)).await);
    }
    assert_eq!(metric(&cluster, leader, "raftlog_node_watchers").await, STREAMS);
    assert!(
        http1
            .events("", None)
            .await
            .last_message()
            .await
            .contains("BACKPRESSURE")
    );
    http1
        .get("/v1/operations?follow=true")
        .await
        .problem(429, "BACKPRESSURE");
    assert_growth("idle streams", 120);

    // Together, these bodies are three times their budget.
    let unfinished = format!("{POST}Content-Length: 1048576\r\n\r\n{}", ".".repeat(1_048_575));
    let slow_bodies = join_all((0..192).map(|_| raw(at, unfinished.as_bytes()))).await;
    malformed_and_endless_requests(at).await;
    assert_eq!(http1.append("a", "by HTTP").await, 1);
    assert_eq!(follower.append("a", "forwarded").await, 2);
    eventually("gRPC", async || {
        api::status(at).await.map_err(|status| status.to_string())
    })
    .await;
    for stream in &mut streams {
        assert_eq!((stream.operation().await.1, stream.operation().await.1), (1, 2));
    }
    assert!(metric(&cluster, leader, "raftlog_node_http_buffer_bytes").await <= 128 << 20);
    assert_growth("slow senders", 220);

    // No stream reads this, and its JSON has 6 MiB.
    streams.drain(..usize::try_from(CONNECTIONS).unwrap());
    let mut stalled = Vec::new();
    assert_eq!(http1.append("", vec![0; 1 << 20]).await, 3);
    for _ in 0..9 {
        stalled.push(http2.open("GET /v1/operations?from=3", &[], "").await);
    }
    let long = http1.get_despite_full_buffers("/v1/operations/3", || ()).await;
    assert_eq!(long.body.len(), 1 << 20);
    assert!(metric(&cluster, leader, "raftlog_node_http_evictions_total").await > 0);
    // The responses get their memory in any order, so any of them may have been aborted.
    let mut unread = stalled.iter_mut();
    loop {
        let response = unread.next().expect("a stalled response has made room");
        if response.until("\n").await.is_err() {
            break;
        }
    }
    assert_growth("stalled readers", 340);

    assert_eq!(read_until_closed(slow_headers).await.unwrap(), "");
    drop((streams, stalled, slow_bodies));
    let status = cluster.status(leader).await.unwrap();
    assert_eq!((status.term, status.last_index), (term, 3));
}

#[test_support::test]
async fn idle_connections_give_their_slots_to_new_clients() {
    /// The slots of clients, with 128 file descriptors.
    const SLOTS: u64 = 28;
    let prlimit = requirements::binary("prlimit");
    let mut options = stable(1);
    let host = LinuxNamespaceHost {
        address: Ipv4Addr::LOCALHOST,
        peer_address: Ipv4Addr::LOCALHOST,
        launcher: vec![prlimit.display().to_string(), "--nofile=128:128".to_owned()],
    };
    options.hosts.insert(1, host);
    let cluster = TestCluster::start(options).await;
    let at = cluster.address(1);
    let mut events = TestHttpClient::at(at).events("", None).await;
    let mut idle = Vec::new();
    for _ in 0..2 * SLOTS {
        let admitted = eventually("a slot", async || {
            let mut stream = raw(at, b"GET / HTTP/1.1\r\n\r\n").await;
            let mut status = [0; 12];
            stream
                .read_exact(&mut status)
                .await
                .map_err(|error| error.to_string())?;
            (status == *b"HTTP/1.1 200")
                .then_some(stream)
                .ok_or_else(String::new)
        });
        idle.push(admitted.await);
    }
    assert!(
        metric(
            &cluster,
            1,
            "raftlog_connections_displaced_total{port=\"clients\"}"
        )
        .await
            >= SLOTS
    );
    let mut last = idle.pop().unwrap();
    last.write_all(format!("{POST}Content-Length: 1\r\n\r\nx").as_bytes())
        .await
        .unwrap();
    assert_eq!(events.operation().await.1, 1, "a stream is not idle");
}

async fn malformed_and_endless_requests(at: ServiceAddress) {
    let chunk = format!("4000\r\n{}\r\n", ".".repeat(0x4000));
    for (start, repeated, status) in [
        ("Content-Length: 1\r\nContent-Length: 2\r\n\r\nxx", "", "400"),
        ("Content-Length: 99999999999\r\n\r\n", &*chunk, "413"),
        ("Transfer-Encoding: chunked\r\n\r\n", &chunk, "413"),
        (
            "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\nno length\r\n",
            "",
            "400",
        ),
        // The chunks count, and nothing after them is taken for a request.
        (
            "Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET / HTTP/1.1\r\n\r\n",
            "",
            "400",
        ),
        ("Name: ", &".".repeat(1_000), "431"),
        ("", &"Name: value\r\n".repeat(100), "431"),
    ] {
        let answer = eventually("room for the request", async || {
            let mut stream = raw(at, format!("{POST}{start}").as_bytes()).await;
            // More than every limit, from a client that reads only afterwards.
            let more = repeated.repeat(200);
            let sent = tokio::time::timeout(Duration::from_secs(30), stream.write_all(more.as_bytes())).await;
            sent.unwrap().map_err(|error| error.to_string())?;
            let answer = read_until_closed(stream)
                .await
                .map_err(|error| error.to_string())?;
            if answer.starts_with("HTTP/1.1 429") {
                Err(answer)
            } else {
                Ok(answer)
            }
        })
        .await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")),
            "{start}: {answer}"
        );
        assert_eq!(answer.matches("HTTP/1.1 ").count(), 1, "{start}: {answer}");
    }
}
