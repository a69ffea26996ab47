//! SubmitStream and sessions: operations are appended in order and exactly once, also after a stream breaks.

use bytes::Bytes;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::{WAIT_TIMEOUT, eventually};
use raftlog_proto::error::reason_of;
use raftlog_proto::v1::{
    IndexRun, OpenSessionRequest, SubmitClientRequestRequest, SubmitStreamHeader, SubmitStreamRequest,
    WaitFor,
};
use raftlog_proto::{MESSAGE_BYTES_MAX, OPERATION_BYTES_MAX, reason};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

const OPERATIONS: u64 = 5_000;
const BATCH: usize = 50;

fn operation(sequence: u64) -> Bytes {
    Bytes::from(format!("streamed {sequence}"))
}

/// Streams the operations from `first` on to a node, with a pause after each batch. Returns the acknowledged indexes
/// and the outcome of the stream.
async fn stream(port: u16, client_id: &str, first: u64, pause: Duration) -> (Vec<u64>, Result<(), Status>) {
    let (sender, requests) = mpsc::channel(4);
    let mut header = Some(SubmitStreamHeader {
        client_id: client_id.to_owned(),
        first_sequence: first,
        ..Default::default()
    });
    tokio::spawn(async move {
        let sequences: Vec<u64> = (first..=OPERATIONS).collect();
        for batch in sequences.chunks(BATCH) {
            let operations = batch.iter().copied().map(operation).collect();
            let request = SubmitStreamRequest {
                header: header.take(),
                operations,
                ..Default::default()
            };
            // The node closed the stream. Its responses say how many operations it accepted.
            if sender.send(request).await.is_err() {
                return;
            }
            tokio::time::sleep(pause).await;
        }
    });
    let mut indexes = Vec::new();
    let outcome = async {
        let mut client = processes::api::operations(port);
        let mut responses = client
            .submit_stream(ReceiverStream::new(requests))
            .await?
            .into_inner();
        while let Some(response) = responses.message().await? {
            for run in response.runs {
                indexes.extend(run.first_index..run.first_index + run.count);
            }
        }
        Ok(())
    };
    let outcome = outcome.await;
    (indexes, outcome)
}

/// The reason why a node rejects a stream.
async fn rejection(port: u16, requests: [SubmitStreamRequest; 2]) -> String {
    let mut client = processes::api::operations(port);
    let outcome = async {
        let responses = client.submit_stream(tokio_stream::iter(requests)).await;
        let mut responses = responses?.into_inner();
        while responses.message().await?.is_some() {}
        Ok::<(), Status>(())
    };
    let rejected = outcome.await.expect_err("the stream is invalid");
    reason_of(&rejected).unwrap_or_else(|| panic!("{rejected:?}"))
}

#[test_support::test]
async fn a_stream_is_appended_in_order() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let (indexes, outcome) = stream(cluster.port(follower), "", 1, Duration::ZERO).await;
    outcome.expect("nothing happens to this stream");
    assert_eq!(indexes, (1..=OPERATIONS).collect::<Vec<_>>());
    let with_header = |sequence| SubmitStreamRequest {
        header: Some(SubmitStreamHeader::default()),
        operations: vec![operation(sequence)],
        ..Default::default()
    };
    let requests = [with_header(OPERATIONS + 1), with_header(OPERATIONS + 2)];
    let rejected = rejection(cluster.port(follower), requests).await;
    assert_eq!(rejected, reason::INVALID_REQUEST, "a stream has one header");
    let log = cluster.check_history(&[]).await;
    assert_eq!(log.len() as u64, OPERATIONS + 1);
    assert!(
        log.iter().all(|logged| logged.data == operation(logged.index)),
        "the log is in the stream's order"
    );
}

/// Leaders are killed repeatedly. The client starts each new stream after the last response.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_broken_stream_is_resumed_without_repeats_or_gaps() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let ports = cluster.ports(&cluster.numbers());
    let client = tokio::spawn(async move {
        let mut answered = Vec::new();
        let mut breaks = 0;
        let pause = Duration::from_millis(50);
        let began = Instant::now();
        for port in ports.into_iter().cycle() {
            let (indexes, outcome) = stream(port, "stream", answered.len() as u64 + 1, pause).await;
            answered.extend(indexes);
            let Err(status) = outcome else { break };
            breaks += 1;
            assert!(
                began.elapsed() < WAIT_TIMEOUT,
                "{} answers after {breaks} streams: {status:?}",
                answered.len()
            );
            // Without a leader, a stream is rejected immediately.
            tokio::time::sleep(pause).await;
        }
        (answered, breaks)
    });
    while !client.is_finished() {
        let leader = cluster.leader().await;
        cluster.node(leader).kill().await;
        cluster.leader_among(&cluster.others(&[leader])).await;
        cluster.node(leader).start();
        cluster.wait_until_ready().await;
    }
    let (answered, breaks) = client.await.expect("the client completes all operations");
    assert!(breaks > 0, "leaders were killed, but no stream broke");
    let log = cluster.check_history(&[]).await;
    assert_eq!(log.len() as u64, OPERATIONS);
    assert_eq!(
        answered,
        (1..=OPERATIONS).collect::<Vec<_>>(),
        "each sequence was answered with its own index"
    );
    assert!(
        log.iter().all(|logged| logged.data == operation(logged.index)),
        "the log is in the stream's order"
    );
}

/// Operations after a rejected operation are not appended.
#[test_support::test]
async fn a_refused_operation_ends_its_stream() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let rejected = Bytes::from(vec![b'x'; OPERATION_BYTES_MAX + 1]);
    let operations = vec![operation(1), operation(2), rejected, operation(4)];
    let first = SubmitStreamRequest {
        header: Some(SubmitStreamHeader::default()),
        operations,
        ..Default::default()
    };
    let second = SubmitStreamRequest {
        operations: vec![operation(5)],
        ..Default::default()
    };
    let rejected = rejection(cluster.port(1), [first, second]).await;
    assert_eq!(rejected, reason::INVALID_OPERATION);
    cluster.submit(1, "after it").await.expect("the cluster works");
    let log = cluster.check_history(&[]).await;
    let held: Vec<&[u8]> = log.iter().map(|logged| logged.data.as_ref()).collect();
    let prefixes: [&[&[u8]]; 2] = [&[b"after it"], &[b"streamed 1", b"streamed 2", b"after it"]];
    assert!(
        prefixes.contains(&held.as_slice()),
        "operations of the stream are in the log, but not as a prefix: {log:?}"
    );
}

/// A message that is too long to be read changes nothing for the operations before it: they get their responses first.
#[test_support::test]
async fn operations_before_an_unreadable_message_are_answered() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let leader = cluster.leader().await;
    for node in [leader, cluster.others(&[leader])[0]] {
        let first = SubmitStreamRequest {
            header: Some(SubmitStreamHeader::default()),
            operations: vec![operation(1), operation(2)],
            ..Default::default()
        };
        let too_long = SubmitStreamRequest {
            operations: vec![Bytes::from(vec![b'x'; MESSAGE_BYTES_MAX + 1])],
            ..Default::default()
        };
        let mut client = processes::api::operations(cluster.port(node));
        let requests = tokio_stream::iter([first, too_long]);
        let responses = client.submit_stream(requests).await.expect("the stream begins");
        let mut responses = responses.into_inner();
        let mut answered = 0;
        let mut end = None;
        while end.is_none() {
            match responses.message().await {
                Ok(Some(response)) => answered += response.runs.iter().map(|run| run.count).sum::<u64>(),
                Ok(None) => end = Some(String::new()),
                Err(status) => end = reason_of(&status).or(Some(status.to_string())),
            }
        }
        assert_eq!(
            (answered, end.as_deref()),
            (2, Some(reason::INVALID_REQUEST)),
            "through node {node}"
        );
    }
}

/// A client that stops waiting for execution knows which of its operations are committed.
#[test_support::test]
async fn committed_operations_are_reported_while_they_are_not_executed() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let nodes = cluster.numbers();
    // All replicators, as the leader would otherwise transfer leadership to a node whose replicator works.
    for &node in &nodes {
        cluster.replicator(node).kill().await;
    }
    for &node in &nodes {
        cluster.wait_until_unready(node, &["replicator"]).await;
    }
    let leader = cluster.leader().await;
    let mut next = 1;
    for node in [leader, cluster.others(&[leader])[0]] {
        let first = SubmitStreamRequest {
            header: Some(SubmitStreamHeader {
                wait_for: WaitFor::Executed.into(),
                ..Default::default()
            }),
            operations: (next..next + 3).map(operation).collect(),
            ..Default::default()
        };
        let mut request = tonic::Request::new(tokio_stream::iter([first]));
        request.set_timeout(WAIT_TIMEOUT);
        let mut client = processes::api::operations(cluster.port(node));
        let responses = client.submit_stream(request).await.expect("the stream begins");
        let mut responses = responses.into_inner();
        let report = responses.message().await.expect("a report").expect("a report");
        assert!(report.runs.is_empty(), "nothing is executed: {report:?}");
        let committed = IndexRun {
            first_index: next,
            count: 3,
        };
        assert_eq!(report.committed, [committed], "through node {node}");
        let why = &report.not_executed_because;
        assert!(why.ends_with("is not connected"), "{why}");
        next += 3;
        if node != leader {
            cluster.start_all();
            let mut runs = Vec::new();
            while let Some(response) = responses.message().await.expect("the operations are executed") {
                runs.extend(response.runs);
            }
            assert_eq!(runs, [committed]);
        }
    }
    let log = cluster.check_history(&[]).await;
    assert_eq!(log.len(), 6);

    for &node in &nodes {
        cluster.replicator(node).kill().await;
    }
    let first = SubmitStreamRequest {
        header: Some(SubmitStreamHeader {
            wait_for: WaitFor::Executed.into(),
            ..Default::default()
        }),
        operations: vec![operation(7)],
        ..Default::default()
    };
    let mut request = tonic::Request::new(tokio_stream::iter([first]));
    request.set_timeout(std::time::Duration::from_secs(3));
    let mut client = processes::api::operations(cluster.port(cluster.leader().await));
    let responses = client.submit_stream(request).await.expect("the stream begins");
    let mut responses = responses.into_inner();
    let ended = loop {
        if let Err(status) = responses.message().await {
            break status;
        }
    };
    assert_eq!(
        raftlog_proto::error::committed_index_of(&ended),
        Some(7),
        "{ended:?}"
    );
}

/// Submits these sequences of a session, concurrently through all ports. Returns the index of each.
async fn submit_concurrently(ports: &[u16], sequences: &[u64]) -> BTreeMap<u64, u64> {
    let mut clients = JoinSet::new();
    for (part, &port) in sequences.chunks(50).zip(ports.iter().cycle()) {
        let part = part.to_vec();
        let mut client = processes::api::operations(port);
        clients.spawn(async move {
            let mut indexes = Vec::new();
            for sequence in part {
                let request = SubmitClientRequestRequest {
                    operation: operation(sequence),
                    client_id: "shared".to_owned(),
                    sequence,
                    ..Default::default()
                };
                let began = Instant::now();
                let response = loop {
                    match client.submit_client_request(request.clone()).await {
                        Ok(response) => break response.into_inner(),
                        Err(status) => assert!(began.elapsed() < WAIT_TIMEOUT, "{sequence}: {status:?}"),
                    }
                    // There may be no leader at the moment.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                };
                indexes.push((sequence, response.index));
            }
            indexes
        });
    }
    clients.join_all().await.into_iter().flatten().collect()
}

/// Requests that take different ways may overtake each other by more sequences than a session remembers.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn late_operations_of_a_session_are_appended_once() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let ports = cluster.ports(&cluster.numbers());
    let (late, early): (Vec<u64>, Vec<u64>) = (1..=2_000).partition(|sequence| sequence % 5 == 0);
    let mut indexes = submit_concurrently(&ports, &early).await;
    indexes.extend(submit_concurrently(&ports, &late).await);
    let all: Vec<u64> = (1..=2_000).rev().collect();
    assert_eq!(submit_concurrently(&ports, &all).await, indexes, "repeats");
    let log = cluster.check_history(&[]).await;
    assert_eq!(log.len(), all.len());
    for (sequence, index) in indexes {
        let logged = log.iter().find(|logged| logged.index == index);
        assert_eq!(logged.map(|logged| &logged.data), Some(&operation(sequence)));
    }
}

#[test_support::test]
async fn a_session_survives_a_restart_of_all_processes() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let mut client = processes::api::operations(cluster.port(2));
    let one = client
        .open_session(OpenSessionRequest {})
        .await
        .expect("the cluster works")
        .into_inner()
        .client_id;
    let other = client
        .open_session(OpenSessionRequest {})
        .await
        .expect("the cluster works")
        .into_inner()
        .client_id;
    assert!(one.starts_with('~') && one != other, "{one} and {other}");
    let request = SubmitClientRequestRequest {
        operation: "once".into(),
        client_id: one,
        sequence: 1,
        ..Default::default()
    };
    let first = client
        .submit_client_request(request.clone())
        .await
        .expect("the cluster works")
        .into_inner();
    assert_eq!(first.index, 1, "opening a session takes no operation index");
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    let again = eventually("the repeat to be answered", async || {
        let response = client.submit_client_request(request.clone()).await;
        response.map_err(|status| status.to_string())
    })
    .await;
    assert_eq!(again.into_inner().index, 1);
    cluster.check_history(&[]).await;
}
