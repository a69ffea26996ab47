//! Snapshots that a node builds from the state of its replicator.

use std::time::Duration;

use bytes::Bytes;
use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{ExecutorFailure, ExecutorStatus};
use raftlog_storage::snapshots::{CHUNK_BYTES, PENDING_BYTES_MAX};
use raftlog_storage::{DiskBackend as _, DiskIoOp};

use super::node::TestNode;
use super::pod::{NodeReplicatorFixture, stamp};
use crate::{FromReplicator, NodeInput, ReplicatorStreamEvent, SnapshotChunk, SnapshotPolicy};

#[test]
fn snapshots_are_taken_and_the_log_is_compacted_to_the_older_snapshot() {
    for state_bytes in [0, 10, 3 * CHUNK_BYTES + 5] {
        let mut pod = NodeReplicatorFixture::new(10, state_bytes);
        let first = pod.submit(b"first".to_vec(), Some(stamp(1))).unwrap();
        pod.submit_many(50);
        let status = pod.status();
        let kept = status.retention;
        assert_eq!(status.last_index, OperationIndex(51));
        assert!((40..=51).contains(&kept.snapshot_index.0), "{kept:?}");
        assert!((30..=41).contains(&kept.first_index.0), "{kept:?}");
        assert_eq!(pod.replicator.kept + 1, kept.first_index.0);
        assert_eq!(pod.snapshot_files().len(), 2);
        let again = pod.submit(b"first".to_vec(), Some(stamp(1))).unwrap();
        assert_eq!(
            again.operation_index, first.operation_index,
            "the replicated state has the session"
        );
        let mut pod = pod.restart().unwrap();
        let after = pod.status();
        assert_eq!(
            (
                after.last_index,
                after.running_hash,
                after.retention.first_index,
                after.retention.snapshot_index
            ),
            (
                OperationIndex(51),
                status.running_hash,
                kept.first_index,
                kept.snapshot_index
            )
        );
        let again = pod.submit(b"first".to_vec(), Some(stamp(1))).unwrap();
        assert_eq!(again.operation_index, first.operation_index);
        pod.submit_many(30);
        assert!(pod.status().retention.first_index > kept.first_index);
        assert_eq!(pod.replicator.restored, 0);
        assert_eq!(pod.replicator.closed, Vec::<String>::new());
    }
}

/// A pod with a state of 24 MiB, whose replicator has a request and leaves the response to the test.
fn pod_with_snapshot_request() -> (NodeReplicatorFixture, u64) {
    let mut pod = NodeReplicatorFixture::new(10, 24 << 20);
    pod.replicator.ignores_snapshot_requests = true;
    pod.submit_many(20);
    let order = pod.replicator.snapshot_request.expect("a snapshot is due");
    (pod, order)
}

#[test]
fn snapshot_that_fills_the_disk_is_given_up_and_retried() {
    for space in [8 << 20, (24 << 20) - (1 << 19)] {
        let (mut pod, order) = pod_with_snapshot_request();
        let used = pod.node.disk.used_bytes();
        pod.node.disk.limit_to(used + space);
        for chunk in pod.replicator.snapshot(order) {
            pod.node
                .handle(NodeInput::Replicator(ReplicatorStreamEvent::Received(chunk)));
            if !pod.node.node.is_ready_for_chunk() {
                pod.node.run(Duration::from_secs(1));
                assert!(
                    pod.node.node.is_ready_for_chunk(),
                    "a held chunk is written or given up"
                );
            }
        }
        pod.node.run(Duration::from_secs(1));
        assert!(pod.node.disk.used_bytes() <= used, "the room is released");
        let failure = pod.status().snapshot_failure;
        assert_eq!(
            failure.map(|failure| failure.message).as_deref(),
            Some("the disk is full")
        );
        pod.node.disk.limit_to(1 << 30);
        pod.replicator.ignores_snapshot_requests = false;
        pod.node.run(Duration::from_mins(1));
        pod.settle();
        assert_eq!(pod.replicator.closed, [""; 0]);
        assert_eq!(
            pod.status().retention.snapshot_index,
            pod.replicator.executed.index
        );
        assert_eq!(pod.status().snapshot_failure, None);
    }
}

#[test]
fn failure_of_the_executors_copies_is_reported() {
    let mut pod = NodeReplicatorFixture::with_policy(
        SnapshotPolicy {
            every_operations: u64::MAX,
            every_bytes: Some(10_000),
        },
        10,
    );
    pod.replicator.ignores_snapshot_requests = true;
    let failure = ExecutorFailure {
        index: 7,
        message: "no copy".to_owned(),
        attempts: 3,
        ..ExecutorFailure::default()
    };
    let status = |snapshot_failure| {
        FromReplicator::Executor(Box::new(ExecutorStatus {
            connected: true,
            snapshot_failure,
            ..ExecutorStatus::default()
        }))
    };
    pod.send(status(Some(failure)));
    let reported = pod.status().snapshot_failure;
    assert_eq!(
        reported.map(|failure| (failure.message, failure.attempts)),
        Some(("no copy".to_owned(), 3))
    );
    while pod.submit(vec![0; 1_000], None).is_ok() {}
    let notices = &pod.node.notices;
    assert!(
        notices
            .iter()
            .any(|line| line.contains("all attempts fail: no copy")),
        "{notices:?}"
    );
    pod.send(status(None));
    assert_eq!(pod.status().snapshot_failure, None);
}

#[test]
fn replicator_waits_for_the_disk_while_it_sends_a_large_state() {
    let (mut pod, order) = pod_with_snapshot_request();
    let mut waits = 0;
    let mut in_a_row = 0;
    let mut most = 0;
    for chunk in pod.replicator.snapshot(order) {
        let FromReplicator::Snapshot(SnapshotChunk { data, .. }) = &chunk else {
            panic!("{chunk:?}")
        };
        in_a_row += data.len();
        most = most.max(in_a_row);
        // The disk completes nothing until the node lets the replicator wait.
        pod.node
            .handle(NodeInput::Replicator(ReplicatorStreamEvent::Received(chunk)));
        if !pod.node.node.is_ready_for_chunk() {
            pod.node.run(Duration::from_mins(5));
            assert!(pod.node.node.is_ready_for_chunk());
            waits += 1;
            in_a_row = 0;
        }
    }
    pod.node.run(Duration::from_secs(1));
    assert!(waits >= 3, "{waits}");
    assert!(most <= PENDING_BYTES_MAX + (1 << 20), "{most} bytes in memory");
    pod.settle();
    assert_eq!(pod.replicator.closed, [""; 0]);
    let kept = pod.status().retention;
    assert_eq!(kept.snapshot_index, pod.replicator.executed.index);
    assert!(kept.snapshot_bytes >= 24 << 20);
}

#[test]
fn snapshot_is_given_up_if_the_replicator_does_not_wait_for_the_disk() {
    let (mut pod, order) = pod_with_snapshot_request();
    for chunk in pod.replicator.snapshot(order) {
        pod.node
            .handle(NodeInput::Replicator(ReplicatorStreamEvent::Received(chunk)));
    }
    assert!(pod.node.node.is_ready_for_chunk(), "nothing is held in memory");
    pod.node.run(Duration::from_secs(1));
    assert_eq!(pod.status().retention.snapshot_index, OperationIndex(0));
}

#[test]
fn older_snapshot_is_used_if_the_newer_snapshot_is_corrupt() {
    let mut pod = NodeReplicatorFixture::new(10, 10);
    pod.submit_many(50);
    let newest = pod.snapshot_files().pop().unwrap();
    let first = pod.status().retention.first_index;
    let hash = pod.status().running_hash;
    pod.corrupt_end(newest);
    let mut pod = pod.restart().unwrap();
    assert_eq!(
        (pod.status().retention.first_index, pod.status().running_hash),
        (first, hash)
    );
    let notices = &pod.node.notices;
    assert!(
        notices.iter().any(|line| line.contains(&newest.to_string())),
        "{notices:?}"
    );
    pod.submit_many(30);
    assert!(pod.status().retention.first_index > first);
}

#[test]
fn node_refuses_a_compacted_log_without_a_usable_snapshot() {
    let mut pod = NodeReplicatorFixture::new(10, 10);
    pod.submit_many(50);
    let files = pod.snapshot_files();
    for &file in &files {
        pod.corrupt_end(file);
    }
    let corrupt = pod.restart().err().unwrap().to_string();
    assert!(
        files.iter().any(|file| corrupt.contains(&file.to_string())),
        "{corrupt}"
    );
    assert!(
        corrupt.contains("at offset") && corrupt.contains("raftctl member replace"),
        "{corrupt}"
    );

    let mut pod = NodeReplicatorFixture::new(10, 10);
    pod.submit_many(50);
    for file in pod.snapshot_files() {
        pod.node.disk.execute(&DiskIoOp::Remove { file }).unwrap();
    }
    let missing = pod.restart().err().unwrap().to_string();
    assert!(
        missing.contains("is missing") && missing.contains("raftctl member replace"),
        "{missing}"
    );
}

/// The entry that raised the level was compacted, so only the snapshots record it.
#[test]
fn snapshot_of_an_unsupported_feature_level_does_not_count_as_corrupt() {
    let mut pod = NodeReplicatorFixture::new(10, 10);
    pod.submit_many(5);
    let mut pod = pod.restart_with(FeatureLevelRange::REHEARSAL).unwrap();
    pod.node.handle(NodeInput::RaiseFeatureLevel);
    pod.submit_many(50);
    assert!(pod.status().retention.first_index > OperationIndex(30));
    let pod = pod.restart().unwrap();
    assert_eq!(pod.status().feature_level, Some(FeatureLevel::REHEARSED));
    let rejected = pod
        .restart_with(FeatureLevelRange::default())
        .err()
        .unwrap()
        .to_string();
    assert!(
        rejected.contains("the cluster is at feature level 8") && !rejected.contains("corrupt"),
        "{rejected}"
    );
}

#[test]
fn invalid_snapshot_of_the_replicator_closes_the_stream_and_is_not_stored() {
    type SnapshotChunkMutation = fn(&mut SnapshotChunk);
    let changes: [(&str, SnapshotChunkMutation, bool); 9] = [
        ("valid", |_| {}, false),
        ("other order", |chunk| chunk.id += 7, false),
        ("no description", |chunk| chunk.snapshot = None, true),
        (
            "beyond the last operation",
            |chunk| chunk.snapshot.as_mut().unwrap().position.index += 1,
            true,
        ),
        (
            "other term",
            |chunk| chunk.snapshot.as_mut().unwrap().position.term += 1,
            true,
        ),
        (
            "other hash",
            |chunk| chunk.snapshot.as_mut().unwrap().position.running_hash += 1,
            true,
        ),
        (
            "longer than announced",
            |chunk| chunk.snapshot.as_mut().unwrap().size -= 1,
            true,
        ),
        ("wrong offset", |chunk| chunk.offset = 1, true),
        ("empty chunk", |chunk| chunk.data = Bytes::new(), true),
    ];
    for (name, change, closes) in changes {
        let mut pod = NodeReplicatorFixture::new(10, 10);
        pod.replicator.ignores_snapshot_requests = true;
        pod.submit_many(20);
        let order = pod.replicator.snapshot_request.expect("a snapshot is due");
        let Some(FromReplicator::Snapshot(mut chunk)) = pod.replicator.snapshot(order).pop() else {
            panic!("a state of 10 bytes is one chunk")
        };
        change(&mut chunk);
        pod.send(FromReplicator::Snapshot(chunk));
        pod.settle();
        let closed = &pod.replicator.closed;
        assert_eq!(closed.len(), usize::from(closes), "{name}: {closed:?}");
        assert_eq!(
            pod.status().retention.snapshot_index > OperationIndex(0),
            name == "valid",
            "{name}"
        );
        assert_eq!(pod.status().snapshot_failure.is_some(), closes, "{name}");
        // The node requests another snapshot from the next stream.
        pod.replicator.ignores_snapshot_requests = false;
        pod.connect();
        pod.node.run(Duration::from_secs(20));
        pod.settle();
        assert!(
            pod.status().retention.snapshot_index > OperationIndex(0),
            "{name}"
        );
    }
}

/// After a restart, a node may know fewer operations to be committed than its replicator has executed.
#[test]
fn snapshot_beyond_the_known_commit_index_is_retried() {
    let mut pod = NodeReplicatorFixture::new(10, 10);
    pod.replicator.ignores_snapshot_requests = true;
    pod.submit_many(20);
    pod.replicator.ignores_snapshot_requests = false;
    let node = TestNode::open(pod.config.clone(), pod.node.disk).unwrap();
    let mut pod = NodeReplicatorFixture { node, ..pod };
    assert!(pod.status().commit_index < pod.replicator.executed.index);
    pod.connect();
    pod.node.run(Duration::from_secs(10));
    pod.settle();
    assert_eq!(pod.replicator.closed, Vec::<String>::new());
    assert_eq!(pod.status().retention.snapshot_index, OperationIndex(20));
}
