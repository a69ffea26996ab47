//! Snapshots for the node and from it, and the compaction of the log.

use raftlog_proto::error::{first_index_of, reason_of};
use raftlog_proto::reason;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::{Place, ReadRequest, Snapshot, SnapshotChunk, SnapshotKept, WatchRequest};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::mock_node::{MockNode, MockNodeLog, NODE_1};
use crate::program::{TestReplicatorProcess, WAIT_TIMEOUT, command, executed};

/// Returns the snapshot of a replicator that has executed this log.
async fn snapshot_of(log: &MockNodeLog) -> SnapshotChunk {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let end = log.0.len() as u64;
    node.feed(&log.0).await;
    node.progress(|progress| progress.durable_executed_index == end)
        .await;
    let chunk = node.take_snapshot(7).await;
    let last = log.0.last().unwrap();
    let expected = Place {
        index: end,
        term: last.term,
        running_hash: last.running_hash,
        attributes_hash: 0,
    };
    let snapshot = chunk.snapshot.unwrap();
    assert_eq!((chunk.id, chunk.offset, snapshot.place), (7, 0, Some(expected)));
    assert_eq!(snapshot.size, chunk.data.len() as u64);
    let (_, metrics) = program.get("/metrics");
    assert!(
        metrics.contains("raft_replicator_snapshots_taken_total 1\n"),
        "{metrics}"
    );
    chunk
}

fn stale(from_index: u64) -> ReadRequest {
    ReadRequest {
        from_index,
        to_index: 0,
        allow_stale: true,
        ..Default::default()
    }
}

/// Checks the error for a dropped operation, which contains the first index that is held.
fn assert_dropped(status: &Status, first: u64) {
    assert_eq!(status.code(), Code::OutOfRange, "{status:?}");
    assert_eq!(reason_of(status).as_deref(), Some(reason::OUT_OF_RANGE));
    assert_eq!(first_index_of(status), Some(first));
    assert!(
        status.message().contains(&format!("--from {first}")),
        "{status:?}"
    );
}

#[test_support::test]
async fn a_replicator_starts_from_the_snapshot_of_another_also_after_kills() {
    let log = MockNodeLog::numbered(110);
    let chunk = snapshot_of(&MockNodeLog(log.0[..100].to_vec())).await;
    let snapshot = chunk.snapshot.unwrap();
    let state = chunk.data;
    let directory = tempfile::tempdir().unwrap();
    // The replicator has some of the operations. A snapshot without its last byte is ignored.
    let with_cap = || crate::history::start(directory.path(), &["--retain-all=false"]);
    let program = with_cap();
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.feed(&log.0[..10]).await;
    node.progress(|progress| progress.durable_executed_index == 10)
        .await;
    let mut node = MockNode::open(program.clients, NODE_1).await;
    node.position().await;
    node.restore(snapshot, &state, state.len() - 1).await;
    assert_eq!(executed(&program.kill()), (1..=10).collect::<Vec<_>>());
    // After a kill, the replicator has either its previous log or the snapshot.
    for life in 0.. {
        let program = with_cap();
        let mut node = MockNode::open(program.clients, NODE_1).await;
        let position = node.position().await;
        let last = position.commit.unwrap();
        let executed = position.executed.unwrap();
        if last.index == 100 {
            let place = snapshot.place.unwrap();
            assert_eq!((last, executed, position.first_index), (place, place, 0));
            break;
        }
        assert_eq!((last.index, executed.index), (10, 10));
        node.restore(snapshot, &state, state.len()).await;
        // The first run is killed at once.
        if life > 0 {
            node.progress(|progress| progress.durable_executed_index == 100)
                .await;
        }
        program.kill();
    }
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 100).await;
    node.feed(&log.0[100..]).await;
    node.progress(|progress| progress.durable_executed_index == 110)
        .await;
    let lines = program.lines.wait("the last executes line", |lines| {
        executed(lines).last() == Some(&110)
    });
    assert_eq!(executed(&lines), (101..=110).collect::<Vec<_>>());
    assert_eq!(program.get("/readyz").0, 200);
    let mut client = program.operation_log().await;
    for early in [0, 1, 100] {
        assert_dropped(&client.read(stale(early)).await.unwrap_err(), 101);
        let watch = WatchRequest {
            from_index: early,
            ..WatchRequest::default()
        };
        assert_dropped(&client.watch(watch).await.unwrap_err(), 101);
    }
    let mut read = client.read(stale(101)).await.unwrap().into_inner();
    let message = timeout(WAIT_TIMEOUT, read.message())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert_eq!(message.operations.len(), 10);
    let status: serde_json::Value = serde_json::from_str(&program.get("/status").1).unwrap();
    assert_eq!(status["first_index"], 101);
}

#[test_support::test]
async fn a_restored_replicator_reports_it_and_continues_at_once() {
    let log = MockNodeLog::numbered(60);
    let chunk = snapshot_of(&MockNodeLog(log.0[..50].to_vec())).await;
    let snapshot = chunk.snapshot.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    // A watch from the beginning, whose next operations are dropped by the snapshot.
    let mut client = program.operation_log().await;
    let mut watch = client.watch(WatchRequest::default()).await.unwrap().into_inner();
    let mut node = MockNode::open(program.clients, NODE_1).await;
    node.position().await;
    node.restore(snapshot, &chunk.data, chunk.data.len()).await;
    // Operations that arrive before the snapshot is on disk wait in the stream.
    node.feed(&log.0[50..]).await;
    node.progress(|progress| progress.executed_index == 60).await;
    let lines = program.lines.wait("the last executes line", |lines| {
        executed(lines).last() == Some(&60)
    });
    assert_eq!(executed(&lines), (51..=60).collect::<Vec<_>>());
    let told = "Node 1 restored its replicator from a snapshot at index 50";
    assert!(lines.iter().any(|line| line == told), "{lines:#?}");
    assert_dropped(
        &timeout(WAIT_TIMEOUT, watch.message()).await.unwrap().unwrap_err(),
        51,
    );
    let (_, metrics) = program.get("/metrics");
    for expected in ["snapshots_restored_total 1", "first_index 51"] {
        let line = format!("raft_replicator_{expected}\n");
        assert!(metrics.contains(&line), "{metrics}");
    }
}

#[test_support::test]
async fn an_invalid_snapshot_ends_only_its_stream() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.feed(&MockNodeLog::numbered(3).0).await;
    node.progress(|progress| progress.durable_executed_index == 3)
        .await;
    let place = |index| Place {
        index,
        ..Place::default()
    };
    for (place, size, state) in [
        (Some(place(3)), 2, &b""[..]),
        (None, 2, b""),
        // Only the header says whether parked operations may follow it.
        (Some(place(9)), u64::MAX, b"\x01\x01"),
        (Some(place(9)), 65_537, b"\x01\x01"),
        (Some(place(9)), 2, b"xx"),
        (Some(place(9)), 1, b"\x01\x01"),
    ] {
        let mut node = MockNode::open(program.clients, NODE_1).await;
        node.position().await;
        let state = bytes::Bytes::from_static(state);
        node.restore(Snapshot { place, size }, &state, state.len()).await;
        let status = node.ended().await;
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    }
    let (_node, position) = MockNode::start(program.clients, 3).await;
    assert_eq!(position.executed.unwrap().index, 3);
}

#[test_support::test]
async fn early_operations_are_dropped_once_the_node_holds_snapshots() {
    let directory = tempfile::tempdir().unwrap();
    let mut little = command(directory.path());
    little.args(["--retain-bytes", "1"]);
    let program = TestReplicatorProcess::spawn(little);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let mut client = program.operation_log().await;
    let mut log = MockNodeLog::default();
    let mut dropped = None;
    // The size of segments depends on the volume, and so does the number of operations.
    while dropped.is_none() {
        log.push(vec![u8::try_from(log.0.len() % 251).unwrap(); 1 << 20]);
        let last = log.0.last().unwrap().clone();
        node.feed(std::slice::from_ref(&last)).await;
        if last.index % 10 == 0 {
            node.progress(|progress| progress.durable_executed_index == last.index)
                .await;
            let index = last.index;
            node.send(Message::SnapshotKept(SnapshotKept { index })).await;
            let early = client.read(stale(1)).await;
            dropped = early.err().and_then(|status| first_index_of(&status));
            assert!(last.index < 1_000, "nothing is dropped");
        }
    }
    let last = log.0.len() as u64;
    program.kill();
    let program = TestReplicatorProcess::start(directory.path());
    let (_node, position) = MockNode::start(program.clients, last).await;
    let first = position.first_index;
    assert!(dropped.is_some_and(|dropped| dropped <= first));
    assert_eq!(
        (position.commit.unwrap().index, position.executed.unwrap().index),
        (last, last)
    );
    let mut client = program.operation_log().await;
    assert_dropped(&client.read(stale(first - 1)).await.unwrap_err(), first);
    let mut read = client.read(stale(first)).await.unwrap().into_inner();
    let mut next = first;
    while let Some(message) = timeout(WAIT_TIMEOUT, read.message()).await.unwrap().unwrap() {
        for operation in message.operations {
            let at = usize::try_from(next).unwrap() - 1;
            assert!((operation.index, &operation.data) == (next, &log.0[at].data));
            next += 1;
        }
    }
    assert_eq!(next, last + 1);
}
