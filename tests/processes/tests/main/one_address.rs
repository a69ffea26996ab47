//! Nodes serve `OperationLog` from their own replicator.

use std::time::Duration;

use futures::future::join_all;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::{WAIT_TIMEOUT, eventually};
use processes::{api, events, http};
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::{GetLogStatusRequest, ReadManyRequest, ReadRequest, WatchRequest, WatchResponse};
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::Endpoint;
use tonic::{Code, Status, Streaming};

async fn watch(port: u16) -> Streaming<WatchResponse> {
    eventually("a watch", async || {
        let watch = api::call(api::operation_log(port).watch(WatchRequest::default())).await;
        watch.map_err(|status| status.to_string())
    })
    .await
}

async fn next(watch: &mut Streaming<WatchResponse>) -> Result<WatchResponse, Status> {
    let message = tokio::time::timeout(Duration::from_secs(30), watch.message()).await;
    Ok(message
        .expect("the watch goes on")?
        .expect("a watch ends with an error"))
}

fn assert_is(status: &Status, code: Code, reason: &str) {
    assert_eq!(
        (status.code(), reason_of(status).as_deref()),
        (code, Some(reason)),
        "{status:?}"
    );
}

async fn gauge(cluster: &TestCluster, name: &str) -> u64 {
    let metrics = http::get(cluster.http_port(1), "/metrics")
        .await
        .expect("HTTP is served");
    let value = metrics
        .body
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.expect("the metric exists")
}

#[test_support::test]
async fn a_node_answers_as_its_replicator_and_says_when_either_goes_away() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let port = cluster.port(1);
    let direct = cluster.replicator_port(1);
    let mut live = watch(port).await;
    for (index, data) in (1..).zip([vec![b'a'; 1], vec![b'b'; 1 << 20]]) {
        api::submit(port, data.clone()).await.expect("the cluster works");
        let message = next(&mut live).await.expect("an operation");
        assert_eq!(
            (message.operations[0].index, &message.operations[0].data[..]),
            (index, &data[..])
        );
    }
    let through_node = api::read_log(port).await.expect("the node reads");
    assert!(
        through_node.len() == 2 && through_node == api::read_log(direct).await.expect("the replicator reads")
    );

    let mut log = api::operation_log(port).send_compressed(Gzip);
    let status = api::call(log.get_log_status(GetLogStatusRequest::default())).await;
    let status = status.expect("the node has a status of the log");
    assert_eq!((status.node, status.commit_index), (1, 2));
    let beyond = ReadRequest {
        from_index: 9,
        ..ReadRequest::default()
    };
    let relayed = api::call(log.read(beyond.clone()))
        .await
        .expect_err("it is not committed");
    let original = api::call(api::operation_log(direct).read(beyond))
        .await
        .expect_err("it is not committed");
    assert_is(&relayed, Code::OutOfRange, reason::OUT_OF_RANGE);
    assert_eq!(
        (relayed.message(), relayed.details()),
        (original.message(), original.details())
    );
    let mut as_member = tonic::Request::new(WatchRequest::default());
    as_member.metadata_mut().insert("raftlog-forwarded-by", 1.into());
    let rejected = api::call(log.watch(as_member))
        .await
        .expect_err("it would get a reserved connection");
    assert_is(&rejected, Code::InvalidArgument, reason::INVALID_REQUEST);

    cluster.replicator(1).kill().await;
    let ended = next(&mut live).await.expect_err("the replicator is away");
    assert_is(&ended, Code::Unavailable, reason::NO_REPLICATOR);
    let rejected = api::call(log.watch(WatchRequest::default())).await;
    assert_is(
        &rejected.expect_err("the replicator is away"),
        Code::Unavailable,
        reason::NO_REPLICATOR,
    );

    cluster.replicator(1).start();
    let mut again = watch(port).await;
    while next(&mut again).await.expect("an operation").operations[0].index < 2 {}
    let (exit, ended) = tokio::join!(cluster.node(1).terminate(), next(&mut again));
    assert!(exit.success());
    assert_is(
        &ended.expect_err("the node stops"),
        Code::Unavailable,
        reason::STOPPING,
    );
}

fn load(subject: &str) -> ReadRequest {
    ReadRequest {
        subjects: vec![subject.to_owned()],
        ..ReadRequest::default()
    }
}

/// The same read with prefixes, which a cursor serves.
fn as_stream(mut read: ReadRequest) -> ReadRequest {
    std::mem::swap(&mut read.subjects, &mut read.subject_prefixes);
    read
}

async fn assert_loads_equal_streams(port: u16) {
    let mut log = api::operation_log(port);
    let mut reads = vec![load("b"), load("unused"), load("")];
    for (from_index, to_index, limit, last) in [
        (0, 0, 0, 0),
        (2, 3, 0, 0),
        (0, 0, 2, 0),
        (0, 0, 3, 0),
        (0, 0, 0, 2),
        (0, 0, 1, 1),
        (8, 0, 0, 0),
        (9, 0, 0, 0),
        (3, 2, 0, 0),
    ] {
        reads.push(ReadRequest {
            from_index,
            to_index,
            limit,
            last,
            ..load("a")
        });
    }
    let streamed = [load("long"), as_stream(load("a")), ReadRequest::default()];
    let request = ReadManyRequest {
        reads: [&streamed[..], &reads[..]].concat(),
    };
    let mut outcomes = api::call(log.read_many(request)).await.unwrap().outcomes;
    assert!(outcomes.drain(..streamed.len()).all(|it| it.needs_stream));
    assert_eq!(outcomes.len(), reads.len());
    assert_eq!(events::read(&mut log, load("long")).await.unwrap().0.len(), 3);

    let first_message = async |read: ReadRequest| match log.clone().read(read).await {
        Ok(stream) => Ok(stream.into_inner().message().await.unwrap().unwrap()),
        Err(status) => Err((
            status.code(),
            status.message().to_owned(),
            status.details().to_vec(),
        )),
    };
    let mut expected = Vec::new();
    for (read, outcome) in reads.iter().zip(outcomes) {
        let error = (
            Code::from(outcome.code),
            outcome.message,
            outcome.details.to_vec(),
        );
        let of_stream = first_message(as_stream(read.clone())).await;
        assert_eq!(outcome.response.ok_or(error), of_stream, "{read:?}");
        expected.push(of_stream);
    }
    // This burst exceeds one call of `ReadMany`, and the replicator's queue of messages to its node.
    let burst: Vec<_> = reads.into_iter().cycle().take(600).map(&first_message).collect();
    let burst = tokio::time::timeout(WAIT_TIMEOUT, join_all(burst)).await;
    for (at, found) in burst.expect("the burst ends").into_iter().enumerate() {
        assert_eq!(found, expected[at % expected.len()]);
    }

    for (count, code) in [
        (0, Code::InvalidArgument),
        (257, Code::InvalidArgument),
        (30_000, Code::OutOfRange),
    ] {
        let reads = vec![load("a"); count];
        let rejected = api::call(log.clone().read_many(ReadManyRequest { reads })).await;
        assert_eq!(rejected.unwrap_err().code(), code, "{count} reads");
    }
}

#[test_support::test]
async fn loads_equal_streams_in_one_call_and_in_a_burst() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let long = "x".repeat(700 << 10);
    let submissions = ["a", "b", "a", "a", "long", "long", "long"].map(|subject| {
        let data = if subject == "long" { long.as_str() } else { "short" };
        events::submission(&[(subject, data)], &[])
    });
    events::append(cluster.port(1), events::request(submissions))
        .await
        .unwrap();
    cluster.wait_until_executed(7).await;
    let mut log = api::operation_log(cluster.port(1));
    for port in [cluster.port(1), cluster.replicator_port(1)] {
        assert_loads_equal_streams(port).await;
    }
    // The node delays its reports of commits that follow each other closely.
    for count in 1..=20 {
        let request = events::request([events::submission(&[("c", "short")], &[])]);
        events::append(cluster.port(1), request).await.unwrap();
        assert_eq!(events::read(&mut log, load("c")).await.unwrap().0.len(), count);
    }
}

#[test_support::test]
async fn stalled_watches_take_bounded_memory_and_hold_up_nobody() {
    const WATCHES: u64 = 4_096;
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let port = cluster.port(1);
    let mut live = watch(port).await;
    let before = cluster.node(1).process().resident_bytes();
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.address(1))).expect("a URL");
    let endpoint = endpoint
        .initial_stream_window_size(1 << 10)
        .initial_connection_window_size(64 << 20);
    let log = OperationLogClient::new(endpoint.connect().await.expect("the node listens"));
    let open = async |_| api::call(log.clone().watch(WatchRequest::default())).await;
    let mut stalled = Vec::new();
    // With the live watch, they take all slots.
    for _ in 0..63 {
        stalled.extend(
            join_all((0..65).map(open))
                .await
                .into_iter()
                .map(|watch| watch.expect("a slot")),
        );
    }
    assert_eq!(gauge(&cluster, "raftlog_node_watchers").await, WATCHES);
    assert_is(
        &open(0).await.expect_err("no slot is left"),
        Code::ResourceExhausted,
        reason::BACKPRESSURE,
    );

    for index in 1..=3 {
        api::submit(port, vec![b'.'; 200 << 10])
            .await
            .expect("the cluster works");
        assert_eq!(
            next(&mut live).await.expect("an operation").operations[0].index,
            index
        );
    }
    cluster.wait_until_executed(3).await;
    assert_eq!(api::read_log(port).await.expect("reads have slots").len(), 3);
    eventually("all windows to be full", async || {
        let held = gauge(&cluster, "raftlog_node_watch_buffer_bytes").await;
        assert!(held <= 80 << 20, "{held}");
        (held >= WATCHES * (16 << 10))
            .then_some(())
            .ok_or(held.to_string())
    })
    .await;
    let growth = cluster.node(1).process().resident_bytes().saturating_sub(before);
    println!("the node has grown by {} MiB", growth >> 20);
    assert!(growth < 200 << 20, "{growth}");

    let mut last = stalled.pop().expect("a watch");
    assert_eq!(
        next(&mut last).await.expect("it continues").operations[0].index,
        1
    );
    drop(stalled);
    eventually("the slots to be free", async || {
        let watchers = gauge(&cluster, "raftlog_node_watchers").await;
        (watchers == 2).then_some(()).ok_or(watchers.to_string())
    })
    .await;
    for index in 2..=3 {
        assert_eq!(
            next(&mut last).await.expect("it outlasts the others").operations[0].index,
            index
        );
    }
}
