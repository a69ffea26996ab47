//! Replicators that are restored from the node's snapshot.

use raftlog_model::ids::OperationIndex;
use raftlog_storage::snapshots::CHUNK_BYTES;

use super::pod::{MockReplicator, NodeReplicatorFixture};
use crate::OperationPosition;

#[test]
fn empty_replicator_is_restored_from_the_snapshot_and_then_fed() {
    for state_bytes in [0, 10, 2 * CHUNK_BYTES, 3 * CHUNK_BYTES + 5] {
        let mut pod = NodeReplicatorFixture::new(10, state_bytes);
        pod.submit_many(50);
        let before = pod.replicator.executed;
        pod.replicator = MockReplicator::with_state_bytes(state_bytes);
        pod.connect();
        assert_eq!((pod.replicator.restored, pod.replicator.executed), (1, before));
        assert!(pod.status().replicator.connected);
        pod.submit_many(1);
        assert_eq!(pod.replicator.executed.index, OperationIndex(51));
    }
}

#[test]
fn replicator_at_the_base_of_the_log_is_compared_and_fed_without_a_restore() {
    let mut pod = NodeReplicatorFixture::new(10, 0);
    let mut positions = vec![OperationPosition::default()];
    for _ in 0..50 {
        pod.submit_many(1);
        positions.push(pod.replicator.executed);
    }
    let base = pod.status().retention.first_index - 1;
    let at = |index: u64| positions[usize::try_from(index).unwrap()];
    for (index, restored) in [(base, 0), (base + 1, 0), (base - 1, 1)] {
        pod.replicator = MockReplicator::at(at(index.0));
        pod.connect();
        assert_eq!(
            (pod.replicator.restored, pod.replicator.executed),
            (restored, at(50)),
            "{index}"
        );
    }
    pod.replicator = MockReplicator::at(OperationPosition {
        running_hash: 1,
        ..at(base.0)
    });
    pod.connect();
    assert_eq!(pod.replicator.closed.len(), 1, "it has executed other operations");
}

#[test]
fn restore_from_a_corrupt_snapshot_starts_over_with_the_older_snapshot() {
    let state_bytes = 4 * CHUNK_BYTES;
    let mut pod = NodeReplicatorFixture::new(10, state_bytes);
    pod.submit_many(50);
    let newest = pod.snapshot_files().pop().unwrap();
    let kept = pod.status().retention;
    assert!(pod.node.disk.corrupt_byte(newest, 2 * CHUNK_BYTES));
    pod.replicator = MockReplicator::with_state_bytes(state_bytes);
    pod.connect();
    assert_eq!(pod.replicator.closed.len(), 1, "{:?}", pod.replicator.closed);
    assert_eq!(pod.replicator.restored, 0);
    let notices = &pod.node.notices;
    assert!(notices.iter().any(|line| line.contains("corrupt at offset")));
    assert!(pod.status().retention.snapshot_index < kept.snapshot_index);
    pod.connect();
    assert_eq!(pod.replicator.restored, 1);
    assert!(pod.replicator.executed.index >= OperationIndex(50) && kept.first_index <= OperationIndex(50));
    assert_eq!(pod.node.stopped, None);
}
