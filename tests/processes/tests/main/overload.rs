//! Clients that offer far more than a leader can take are slowed down, and its memory stays bounded.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::permit::TestClusterPermit;
use processes::process::TestProcess;
use processes::wait::eventually;
use raftlog_net::listener::raise_descriptor_limit;
use raftlog_proto::v1::{Role, SubmitClientRequestRequest, SubmitStreamHeader, SubmitStreamRequest};
use rustix::process::Signal;
use test_support::requirements;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use crate::http_api::client::metric;

const WAIT_TIMEOUT: Duration = Duration::from_mins(3);

/// A cluster of one, and the memory of its node.
async fn start() -> (TestCluster, u64) {
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("2s..3s", "100ms").of(1)).await;
    cluster.leader().await;
    let resident = cluster.node(1).process().resident_bytes();
    (cluster, resident)
}

fn assert_growth(node: &TestProcess, before: u64, mebibytes_max: u64) {
    let growth = (node.peak_resident_bytes() - before) >> 20;
    println!("the node has grown by {growth} MiB");
    assert!(growth <= mebibytes_max, "{growth} MiB");
}

#[test_support::test]
async fn streams_wait_for_their_turn_and_propose_each_operation_once() {
    const STREAMS: u64 = 800;
    const EACH: u64 = 4;
    let (mut cluster, before) = start().await;
    let connections = [(); 2].map(|()| api::operations(cluster.address(1)));
    let operation = Bytes::from(vec![b'x'; 100 << 10]);
    let stream = async |number: u64| {
        let messages = [Some(SubmitStreamHeader::default()), None].map(|header| SubmitStreamRequest {
            header,
            operations: vec![operation.clone(); 2],
            ..Default::default()
        });
        let mut client = connections[usize::from(number.is_multiple_of(2))].clone();
        let mut responses = client
            .submit_stream(tokio_stream::iter(messages))
            .await
            .unwrap()
            .into_inner();
        let mut answered = 0;
        while let Some(response) = responses.message().await.unwrap() {
            answered += response.runs.iter().map(|run| run.count).sum::<u64>();
        }
        assert_eq!(answered, EACH);
    };
    timeout(WAIT_TIMEOUT, join_all((0..STREAMS).map(stream)))
        .await
        .unwrap();
    assert_eq!(
        metric(&cluster, 1, "raftlog_node_proposals_total").await,
        STREAMS * EACH
    );
    // The clients offer 312 MiB.
    assert_growth(cluster.node(1).process(), before, 200);
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn streams_that_wait_for_a_slow_commit_do_not_block_their_connection() {
    // All messages have to arrive within one election timeout.
    let _room = TestClusterPermit::for_heavy_load().await;
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("10s..12s", "100ms").of(2)).await;
    let leader = cluster.leader().await;
    cluster.node(3 - leader).process().signal(Signal::STOP);
    let mut client = api::operations(cluster.address(leader));
    let operation = Bytes::from(vec![b'x'; 512 << 10]);
    // So few streams all get credit, and wait only for the commit.
    let mut streams = Vec::new();
    for _ in 0..16 {
        let message = |number| SubmitStreamRequest {
            header: (number == 0).then(SubmitStreamHeader::default),
            operations: vec![operation.clone()],
            ..Default::default()
        };
        let messages: Vec<_> = (0..16).map(message).collect();
        streams.push(client.submit_stream(tokio_stream::iter(messages)).await.unwrap());
    }
    eventually("the streams to reach their limit", async || {
        let bytes = metric(&cluster, leader, "raftlog_node_requests_in_flight_bytes").await;
        (bytes >= 7 << 20).then_some(()).ok_or(format!("{bytes} bytes"))
    })
    .await;
    let too_long = SubmitClientRequestRequest {
        operation: vec![b'x'; 3 << 20].into(),
        ..Default::default()
    };
    let rejection = client.submit_client_request(too_long).await.unwrap_err();
    assert_eq!(rejection.code(), Code::InvalidArgument, "{rejection}");
    // The streams end only when the leader steps down.
    assert_eq!(cluster.status(leader).await.unwrap().role(), Role::Leader);
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn follower_leaves_the_messages_that_the_leader_does_not_read_with_their_clients() {
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("2s..3s", "100ms").of(2)).await;
    let leader = cluster.leader().await;
    let follower = 3 - leader;
    let client = api::operations(cluster.address(follower));
    let message = |header, operations| SubmitStreamRequest {
        header,
        operations,
        ..Default::default()
    };
    let open = async |_| {
        let (messages, queue) = mpsc::channel(4);
        let first = message(Some(SubmitStreamHeader::default()), vec!["x".into()]);
        messages.send(first).await.unwrap();
        let responses = client.clone().submit_stream(ReceiverStream::new(queue)).await;
        let mut responses = responses.unwrap().into_inner();
        responses.message().await.unwrap().unwrap();
        (messages, responses)
    };
    let streams = join_all((0..100).map(open)).await;
    let before = cluster.node(follower).process().resident_bytes();
    cluster.node(leader).process().signal(Signal::STOP);
    let long = message(None, vec![Bytes::from(vec![b'x'; 1 << 20]); 2]);
    for (messages, _) in &streams {
        messages.send(long.clone()).await.unwrap();
        messages.send(long.clone()).await.unwrap();
    }
    for (_messages, mut responses) in streams {
        let broken = timeout(WAIT_TIMEOUT, responses.message())
            .await
            .unwrap()
            .unwrap_err();
        assert_eq!(broken.code(), Code::Aborted, "{broken}");
    }
    // The clients offer 400 MiB.
    assert_growth(cluster.node(follower).process(), before, 100);
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn long_calls_on_many_connections_are_committed_or_refused() {
    // A port gets a quarter of the file descriptors, and clients cannot use an eighth of that share.
    if raise_descriptor_limit() < 4_096 {
        requirements::skip("the limit of open files is below 4,096");
    }
    let (mut cluster, before) = start().await;
    let operation = Bytes::from(vec![b'x'; 1 << 20]);
    let call = async |_| {
        let request = SubmitClientRequestRequest {
            operation: operation.clone(),
            ..Default::default()
        };
        let response = api::operations(cluster.address(1))
            .submit_client_request(request)
            .await;
        response.map(drop)
    };
    let responses = timeout(WAIT_TIMEOUT, join_all((0..600).map(call))).await.unwrap();
    for rejection in responses.iter().filter_map(|response| response.as_ref().err()) {
        assert_eq!(rejection.code(), Code::ResourceExhausted, "{rejection:?}");
    }
    let committed = responses.iter().filter(|response| response.is_ok()).count() as u64;
    assert!(
        committed >= 63,
        "{committed} fit into the limit on requests in progress"
    );
    assert_eq!(cluster.status(1).await.unwrap().commit_index, committed);
    // Half of what is offered. Windows, arriving messages, requests in progress and the log have 184 MiB, without their copies.
    assert_growth(cluster.node(1).process(), before, 300);
}

#[test_support::test]
async fn burst_of_short_frames_does_not_close_the_connection() {
    const MESSAGES: u64 = 500;
    let (mut cluster, _) = start().await;
    let mut client = api::operations(cluster.address(1));
    let (messages, queue) = mpsc::channel(1);
    let message = |header| SubmitStreamRequest {
        header,
        operations: vec!["x".into()],
        ..Default::default()
    };
    messages
        .send(message(Some(SubmitStreamHeader::default())))
        .await
        .unwrap();
    let mut responses = client
        .submit_stream(ReceiverStream::new(queue))
        .await
        .unwrap()
        .into_inner();
    responses.message().await.unwrap();
    cluster.node(1).process().signal(Signal::STOP);
    for _ in 0..MESSAGES {
        // The queue has room for one, so each message leaves in a frame of its own.
        messages.send(message(None)).await.unwrap();
        tokio::task::yield_now().await;
    }
    drop(messages);
    cluster.node(1).process().signal(Signal::CONT);
    let mut answered = 0;
    while let Some(response) = timeout(WAIT_TIMEOUT, responses.message()).await.unwrap().unwrap() {
        answered += response.runs.iter().map(|run| run.count).sum::<u64>();
    }
    assert_eq!(answered, MESSAGES);
}
