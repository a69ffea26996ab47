//! The limit on the size of the log.

use std::time::Duration;

use raftlog_model::ids::OperationIndex;

use super::pod::NodeReplicatorFixture;
use crate::{ProposalRejection, SnapshotPolicy};

fn every_bytes(bytes: u64) -> SnapshotPolicy {
    SnapshotPolicy {
        every_operations: u64::MAX,
        every_bytes: Some(bytes),
    }
}

#[test]
fn full_log_refuses_operations_until_the_replicator_executes() {
    let mut pod = NodeReplicatorFixture::with_policy(every_bytes(1 << 20), 10);
    pod.replicator.is_stuck = true;
    let rejected = (0..100)
        .map(|_| pod.submit(vec![0; 100 << 10], None))
        .find_map(Result::err);
    assert_eq!(rejected, Some(ProposalRejection::LogFull));
    let kept = pod.status().retention;
    assert!(kept.log_full);
    assert_eq!(
        kept.first_index,
        OperationIndex(1),
        "without a snapshot nothing is compacted"
    );
    let mut pod = pod.restart().unwrap();
    assert!(pod.status().retention.log_full, "also after a restart");
    pod.replicator.is_stuck = false;
    for message in pod.replicator.execute() {
        pod.send(message);
    }
    pod.settle();
    assert!(!pod.status().retention.log_full, "{:?}", pod.status());
    for _ in 0..200 {
        pod.submit(vec![0; 100 << 10], None).unwrap();
    }
    assert!(pod.status().retention.first_index > OperationIndex(150));
}

/// Each operation takes a whole sector.
#[test]
fn small_operations_count_with_their_size_on_disk() {
    let bytes = 1 << 20;
    let mut pod = NodeReplicatorFixture::with_policy(every_bytes(bytes), 10);
    let sector = 512;
    let fill = |pod: &mut NodeReplicatorFixture, bytes: u64| {
        for _ in 0..bytes / sector {
            pod.submit(vec![0], None).unwrap();
        }
    };
    fill(&mut pod, bytes);
    let first = pod.status().retention.snapshot_index;
    assert!(first > OperationIndex(0), "{:?}", pod.status().retention);
    // The size survives a restart.
    fill(&mut pod, bytes / 2);
    let mut pod = pod.restart().unwrap();
    fill(&mut pod, bytes / 2);
    let kept = pod.status().retention;
    assert!(kept.snapshot_index > first, "{kept:?}");
    fill(&mut pod, bytes);
    let kept = pod.status().retention;
    assert!(kept.first_index.0 > first.0 / 2, "{kept:?}");
}

/// A snapshot ends with an operation, so a log without operations cannot be compacted.
#[test]
fn log_full_of_sessions_accepts_the_first_operation() {
    let policy = SnapshotPolicy {
        every_operations: 1_000,
        every_bytes: Some(4_000),
    };
    let mut pod = NodeReplicatorFixture::with_policy(policy, 10);
    let rejected = (0..1_000).map(|_| pod.open_session()).find_map(Result::err);
    assert_eq!(rejected, Some(ProposalRejection::LogFull));
    assert!(!pod.status().retention.log_full);
    pod.submit_many(1);
    pod.node.run(Duration::from_secs(1));
    pod.settle();
    assert_eq!(pod.status().retention.snapshot_index, OperationIndex(1));
    for _ in 0..1_000 {
        pod.open_session().unwrap();
        pod.node.run(Duration::from_secs(11));
        pod.settle();
    }
}

#[test]
fn log_full_of_elections_accepts_the_first_session_and_operation() {
    let policy = SnapshotPolicy {
        every_operations: 1_000,
        every_bytes: Some(1_000),
    };
    let mut pod = NodeReplicatorFixture::with_policy(policy, 10);
    while pod.status().retention.log_bytes < 3_000 {
        pod = pod.restart().unwrap();
        pod.settle();
    }
    assert!(pod.open_session().is_ok());
    pod.submit_many(20);
    assert!(pod.status().retention.snapshot_index > OperationIndex(0));
}

#[test]
fn log_without_operations_after_its_base_is_compacted() {
    let mut pod = NodeReplicatorFixture::new(10, 10);
    pod.submit_many(40);
    let open_sessions = |pod: &mut NodeReplicatorFixture, count: u64| {
        for _ in 0..count {
            pod.open_session().unwrap();
            pod.node.run(Duration::from_secs(11));
            pod.settle();
        }
    };
    open_sessions(&mut pod, 40);
    assert_eq!(
        pod.status().retention.first_index,
        OperationIndex(41),
        "no operation is left in the log"
    );
    let base = |pod: &NodeReplicatorFixture| pod.node.node.raft().unwrap().log().base().position.index;
    let before = base(&pod);
    open_sessions(&mut pod, 40);
    assert!(base(&pod) > before + 20, "{before}, {}", base(&pod));
    assert_eq!(pod.replicator.closed, Vec::<String>::new());
}
