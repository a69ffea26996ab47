//! Clients of the service `OperationLog`.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::{
    ReadManyRequest, ReadManyResponse, ReadRequest, ReadResponse, WatchRequest, WatchResponse,
};
use raftlog_replicate_log::relayed::{MEMBER, READ_INDEX};
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_prost::ProstCodec;

use crate::history::start;
use crate::mock_node::{MockNode, MockNodeLog, NODE_1};
use crate::program::{TestReplicatorProcess, WAIT_TIMEOUT, command};

async fn read_all(mut stream: Streaming<ReadResponse>) -> Result<Vec<(u64, Vec<u8>)>, Status> {
    let mut all = Vec::new();
    while let Some(message) = timeout(WAIT_TIMEOUT, stream.message())
        .await
        .expect("the replicator answers")?
    {
        all.extend(
            message
                .operations
                .into_iter()
                .map(|operation| (operation.index, operation.data.to_vec())),
        );
    }
    Ok(all)
}

/// Returns the indexes up to `last`, or to the end of the stream.
async fn watch_until(stream: &mut Streaming<WatchResponse>, last: u64) -> Vec<u64> {
    let mut all = Vec::new();
    while all.last().is_none_or(|index| *index < last) {
        let Some(message) = timeout(WAIT_TIMEOUT, stream.message())
            .await
            .expect("the replicator answers")
            .unwrap()
        else {
            break;
        };
        assert!(
            message
                .operations
                .iter()
                .all(|operation| operation.index <= message.commit_index)
        );
        all.extend(message.operations.iter().map(|operation| operation.index));
    }
    all
}

fn stale(from_index: u64, to_index: u64) -> ReadRequest {
    ReadRequest {
        from_index,
        to_index,
        allow_stale: true,
        ..Default::default()
    }
}

#[test_support::test]
async fn operations_are_read_byte_for_byte_also_after_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    // Small operations, all byte values, 1 MiB, and more operations than are kept in memory.
    let mut data: Vec<Vec<u8>> = vec![vec![0], (0..=255).collect(), vec![b'\n'; 3], vec![7; 1 << 20]];
    data.extend((0..200_u32).map(|index| index.to_le_bytes().repeat(20_000)));
    let log = MockNodeLog::of(data.clone());
    let end = data.len() as u64;
    for life in 0..2 {
        let program = TestReplicatorProcess::start(directory.path());
        let (mut node, _) = MockNode::start(program.clients, end).await;
        if life == 0 {
            for operation in &log.0 {
                node.feed(std::slice::from_ref(operation)).await;
            }
        }
        node.progress(|progress| progress.durable_executed_index == end)
            .await;
        let mut client = program.operation_log().await;
        let all = read_all(client.read(stale(0, 0)).await.unwrap().into_inner())
            .await
            .unwrap();
        assert!(all.iter().map(|(index, _)| *index).eq(1..=end));
        assert!(all.into_iter().map(|(_, bytes)| bytes).eq(data.clone()));
        let part = read_all(client.read(stale(3, 5)).await.unwrap().into_inner())
            .await
            .unwrap();
        assert_eq!(
            part.iter().map(|(index, _)| *index).collect::<Vec<_>>(),
            [3, 4, 5]
        );
        let request = WatchRequest {
            from_index: end - 9,
            until_current: true,
            allow_stale: true,
            ..WatchRequest::default()
        };
        let mut watch = client.watch(request).await.unwrap().into_inner();
        assert_eq!(
            watch_until(&mut watch, u64::MAX).await,
            (end - 9..=end).collect::<Vec<_>>()
        );
        program.kill();
    }
}

#[test_support::test]
async fn a_watch_returns_committed_operations_as_they_arrive() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let mut client = program.operation_log().await;
    let mut early = client.watch(WatchRequest::default()).await.unwrap().into_inner();
    let later = WatchRequest {
        from_index: 3,
        ..WatchRequest::default()
    };
    let mut later = client.watch(later).await.unwrap().into_inner();
    let now = WatchRequest {
        until_current: true,
        allow_stale: true,
        ..WatchRequest::default()
    };
    let mut now = client.watch(now).await.unwrap().into_inner();
    assert_eq!(watch_until(&mut now, 1).await, [] as [u64; 0]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    let log = MockNodeLog::numbered(5);
    node.feed(&log.0[..2]).await;
    assert_eq!(watch_until(&mut early, 2).await, [1, 2]);
    node.feed(&log.0[2..4]).await;
    assert_eq!(watch_until(&mut early, 4).await, [3, 4]);
    assert_eq!(watch_until(&mut later, 4).await, [3, 4]);
}

#[test_support::test]
async fn only_the_paired_node_can_attach_a_read_index() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let log = MockNodeLog::numbered(3);
    node.feed(&log.0[..1]).await;
    node.progress(|progress| progress.executed_index == 1).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", program.clients));
    let channel = endpoint.unwrap().connect().await.unwrap();
    // Returns how far a linearizable and a stale load have searched.
    let call = async |service: &str, member: u64, index: u64| {
        let reads = [false, true].map(|allow_stale| ReadRequest {
            subjects: vec!["a".to_owned()],
            allow_stale,
            ..ReadRequest::default()
        });
        let mut request = Request::new(ReadManyRequest { reads: reads.into() });
        request.metadata_mut().insert(MEMBER, member.into());
        request.metadata_mut().insert(READ_INDEX, index.into());
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.unwrap();
        let path = format!("/raftlog.v1.{service}/ReadMany").parse().unwrap();
        let codec = ProstCodec::<ReadManyRequest, ReadManyResponse>::default();
        let outcomes = grpc.unary(request, path, codec).await?.into_inner().outcomes;
        let searched = outcomes.into_iter().map(|it| it.response?.searched_through);
        Ok::<Vec<_>, Status>(searched.collect())
    };
    let paired = NODE_1.member_id;
    let rejected = call("Replicator", paired + 1, 1).await.unwrap_err();
    assert_eq!(reason_of(&rejected).as_deref(), Some(reason::NO_REPLICATOR));
    let (of_client, ()) = tokio::join!(call("OperationLog", paired, 1), node.serve_read_index(None));
    assert_eq!(of_client.unwrap(), [None, Some(1)]);
    // The node serves no further request for a read index. The call with index 3 waits while a later call ends.
    let (waited, ()) = tokio::join!(call("Replicator", paired, 3), async {
        assert_eq!(call("Replicator", paired, 1).await.unwrap(), [Some(1); 2]);
        node.feed(&log.0[1..]).await;
    });
    assert_eq!(waited.unwrap(), [Some(3); 2]);
}

#[test_support::test]
async fn a_read_waits_for_the_commit_index_of_the_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let mut client = program.operation_log().await;
    let all = ReadRequest::default();
    let status = client.read(all.clone()).await.unwrap_err();
    assert_eq!(
        (status.code(), reason_of(&status).as_deref()),
        (Code::Unavailable, Some(reason::NO_LEADER))
    );
    assert_eq!(
        read_all(client.read(stale(0, 0)).await.unwrap().into_inner())
            .await
            .unwrap(),
        []
    );

    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let log = MockNodeLog::numbered(3);
    node.feed(&log.0[..1]).await;
    node.progress(|progress| progress.executed_index == 1).await;
    let mut other = client.clone();
    let request = all.clone();
    let read = tokio::spawn(async move { read_all(other.read(request).await?.into_inner()).await });
    node.serve_read_index(None).await;
    let rejected = read.await.unwrap().unwrap_err();
    assert_eq!(reason_of(&rejected).as_deref(), Some(reason::NO_LEADER));

    let mut other = client.clone();
    let request = all.clone();
    let read = tokio::spawn(async move { read_all(other.read(request).await?.into_inner()).await });
    // The leader has committed 3, and this replicator learns that later.
    node.serve_read_index(Some(3)).await;
    node.feed(&log.0[1..]).await;
    assert_eq!(read.await.unwrap().unwrap().len(), 3);

    for (from, to, expected) in [
        (4, 0, Ok(0)),
        (4, 9, Ok(0)),
        (2, 9, Ok(2)),
        (5, 0, Err((Code::OutOfRange, reason::OUT_OF_RANGE))),
        (3, 2, Err((Code::InvalidArgument, reason::INVALID_REQUEST))),
    ] {
        let response = match client.read(stale(from, to)).await {
            Ok(stream) => Ok(read_all(stream.into_inner()).await.unwrap().len()),
            Err(status) => Err((status.code(), reason_of(&status).unwrap())),
        };
        assert_eq!(
            response,
            expected.map_err(|(code, reason)| (code, reason.to_owned())),
            "{from}..={to}"
        );
    }
}

#[test_support::test]
async fn a_watch_until_current_waits_for_the_commit_index_of_the_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let mut client = program.operation_log().await;
    let now = WatchRequest {
        until_current: true,
        ..WatchRequest::default()
    };
    let status = client.watch(now.clone()).await.unwrap_err();
    assert_eq!(
        (status.code(), reason_of(&status).as_deref()),
        (Code::Unavailable, Some(reason::NO_LEADER))
    );

    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let log = MockNodeLog::numbered(3);
    node.feed(&log.0[..1]).await;
    node.progress(|progress| progress.executed_index == 1).await;
    let mut other = client.clone();
    let watch = tokio::spawn(async move {
        let mut stream = other.watch(now).await.unwrap().into_inner();
        watch_until(&mut stream, u64::MAX).await
    });
    // The leader has committed 3, and this replicator learns that later.
    node.serve_read_index(Some(3)).await;
    node.feed(&log.0[1..2]).await;
    node.feed(&log.0[2..]).await;
    assert_eq!(watch.await.unwrap(), [1, 2, 3]);
}

#[test_support::test]
async fn watches_are_limited_and_a_stalled_watch_affects_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let program = start(directory.path(), &["--watchers-max", "128"]);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    let log = MockNodeLog::of((0..64).map(|_| vec![1; 256 << 10]));
    let end = log.0.len() as u64;
    // Calls on a connection share its flow control, so the client that reads has its own connection.
    let mut reads = program
        .operation_log()
        .await
        .watch(WatchRequest::default())
        .await
        .unwrap()
        .into_inner();
    let mut client = program.operation_log().await;
    let mut watches = Vec::new();
    let rejected = loop {
        match client.watch(WatchRequest::default()).await {
            Ok(stream) => watches.push(stream.into_inner()),
            Err(status) => break status,
        }
    };
    assert_eq!(reason_of(&rejected).as_deref(), Some(reason::BACKPRESSURE));
    let (_, metrics) = program.get("/metrics");
    assert!(
        metrics.contains(&format!("\nraft_replicator_watchers {}\n", watches.len() + 1)),
        "{metrics}"
    );
    for operation in &log.0 {
        node.feed(std::slice::from_ref(operation)).await;
    }
    node.progress(|progress| progress.executed_index == end).await;
    assert_eq!(watch_until(&mut reads, end).await, (1..=end).collect::<Vec<_>>());
    // Clients that leave make room for others.
    drop((reads, watches));
    let ended = timeout(WAIT_TIMEOUT, async {
        loop {
            if client.watch(WatchRequest::default()).await.is_ok() {
                return;
            }
        }
    });
    ended.await.expect("there is a free slot");
}

#[test_support::test]
async fn clients_cannot_take_all_connections_from_the_node() {
    let directory = tempfile::tempdir().unwrap();
    let unlimited = command(directory.path());
    let mut limited = Command::new("sh");
    limited
        .args(["-c", "ulimit -n 128 && exec \"$0\" \"$@\""])
        .arg(unlimited.get_program())
        .args(unlimited.get_args())
        .stdout(Stdio::piped());
    let program = TestReplicatorProcess::spawn(limited);
    // The port has a quarter of 128 connections, and reserves an eighth of them.
    let mut idle = Vec::new();
    for _ in 0..28 {
        let mut client = TcpStream::connect(program.clients).unwrap();
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        idle.push(client);
    }
    let mut client = program.operation_log().await;
    let rejected = client.read(stale(1, 0)).await.unwrap_err();
    assert_eq!(reason_of(&rejected).as_deref(), Some(reason::BACKPRESSURE));
    let (node, _) = MockNode::start(program.clients, 1).await;
    node.feed(&MockNodeLog::numbered(1).0).await;
    program.lines.wait("the execution", |lines| {
        lines.iter().any(|line| line.contains("executes op"))
    });
}

#[test_support::test]
async fn the_grpc_health_equals_the_readiness() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", program.clients))
        .unwrap()
        .connect()
        .await
        .unwrap();
    let mut health = HealthClient::new(channel);
    let request = |service: &str| HealthCheckRequest {
        service: service.to_owned(),
    };
    let service = "raftlog.v1.OperationLog";
    let mut watch = health.watch(request(service)).await.unwrap().into_inner();
    let mut seen = BTreeSet::new();
    let (node, _) = MockNode::start(program.clients, 1).await;
    seen.insert(watch.message().await.unwrap().unwrap().status());
    assert_eq!(program.get("/readyz").0, 503);
    node.feed(&MockNodeLog::numbered(1).0).await;
    let serving = timeout(WAIT_TIMEOUT, async {
        while watch.message().await.unwrap().unwrap().status() != ServingStatus::Serving {}
    });
    serving
        .await
        .expect("it serves once it has all committed operations");
    assert_eq!(seen, BTreeSet::from([ServingStatus::NotServing]));
    let check = health.check(request("")).await.unwrap().into_inner();
    assert_eq!(check.status(), ServingStatus::Serving);
    assert_eq!(program.get("/readyz").0, 200);
    let status: serde_json::Value = serde_json::from_str(&program.get("/status").1).unwrap();
    assert_eq!(
        (&status["commit_index"], &status["cluster_id"]),
        (&1.into(), &"00000000000000c1".into())
    );
}
