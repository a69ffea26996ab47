//! Snapshots that are requested, downloaded into a file, and restored as a data directory.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_model::member::RaftMember;
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{CHUNK_BYTES, SnapshotFileWriter};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::force_new_cluster::FailingDisk;
use super::node::{TestNode, config, empty_disk, executed_through, waiting_config};
use super::pod::{MockReplicator, NodeReplicatorFixture, stamp};
use crate::{
    CompletedSnapshot, FromReplicator, NodeInput, NodeRole, ProposalBatch, ReplicatorProgress,
    ReplicatorStreamEvent, RequestId, SnapshotId, TakeSnapshotError, VerifiedSnapshotBackup,
};

const REQUEST: RequestId = 1 << 40;

impl NodeReplicatorFixture {
    /// Requests a snapshot; `None` while it is not taken or rejected.
    fn request(&mut self, within: Duration) -> Option<Result<CompletedSnapshot, TakeSnapshotError>> {
        self.node.handle(NodeInput::TakeSnapshot { id: REQUEST, within });
        self.node.run(Duration::ZERO);
        self.settle();
        self.response()
    }

    fn response(&mut self) -> Option<Result<CompletedSnapshot, TakeSnapshotError>> {
        self.node.snapshots.remove(&REQUEST)
    }

    fn take(&mut self) -> CompletedSnapshot {
        self.request(Duration::from_secs(10)).unwrap().unwrap()
    }

    fn read(&mut self, snapshot: SnapshotId, offset: u64) -> Option<Bytes> {
        self.node.handle(NodeInput::ReadSnapshot {
            id: REQUEST,
            snapshot,
            offset,
        });
        self.node.run(Duration::ZERO);
        self.node
            .snapshot_data
            .remove(&REQUEST)
            .expect("the node responds")
    }

    pub(super) fn save(&mut self, path: &Path) -> CompletedSnapshot {
        let taken = self.take();
        let (mut saving, mut offset) = SnapshotFileWriter::begin(path, &taken.manifest).unwrap();
        loop {
            let data = self.read(SnapshotId::of(&taken.manifest), offset).unwrap();
            if data.is_empty() {
                break;
            }
            saving.receive(offset, &data).unwrap();
            offset += data.len() as u64;
        }
        saving.finish().unwrap();
        taken
    }
}

#[test]
fn request_takes_a_snapshot_unless_the_newest_snapshot_is_current() {
    let mut pod = NodeReplicatorFixture::new(0, 10);
    assert_eq!(
        pod.request(Duration::from_secs(1)),
        Some(Err(TakeSnapshotError::NothingExecuted))
    );
    pod.submit_many(5);
    let first = pod.take();
    assert_eq!(first.position.index, OperationIndex(5));
    assert_eq!(pod.status().retention.snapshot_index, OperationIndex(5));
    assert_eq!(pod.take(), first, "no operation was executed since");
    for count in 6..=8 {
        pod.submit_many(1);
        assert_eq!(pod.take().position.index, OperationIndex(count));
    }
    assert_eq!(
        pod.status().retention.first_index,
        OperationIndex(1),
        "without a snapshot policy the whole log is kept"
    );
    assert_eq!(
        pod.read(SnapshotId::of(&first.manifest), 0),
        None,
        "newer snapshots have replaced it"
    );
}

#[test]
fn snapshot_contains_operations_that_were_executed_but_not_durable_at_the_request() {
    let mut pod = NodeReplicatorFixture::new(0, 10);
    pod.submit_many(5);
    pod.send(FromReplicator::Progress(ReplicatorProgress {
        durable_executed_index: OperationIndex(2),
        ..executed_through(5, None)
    }));
    assert_eq!(pod.request(Duration::from_secs(10)), None);
    pod.send(FromReplicator::Progress(executed_through(5, None)));
    pod.settle();
    let taken = pod.response().unwrap().unwrap();
    assert_eq!(taken.position.index, OperationIndex(5));
}

#[test]
fn snapshot_contains_operations_whose_report_to_the_replicator_was_delayed() {
    let mut pod = NodeReplicatorFixture::new(0, 10);
    for id in 1..=2 {
        pod.node
            .handle(NodeInput::Submit(ProposalBatch::of([super::node::proposal(
                id, "op",
            )])));
        pod.node.run(Duration::from_millis(1));
        pod.settle();
    }
    assert_eq!(pod.replicator.executed.index, OperationIndex(1));
    assert_eq!(pod.request(Duration::from_secs(10)), None);
    pod.node.run(Duration::from_millis(10));
    pod.settle();
    assert_eq!(pod.response().unwrap().unwrap().position.index, OperationIndex(2));
}

#[test]
fn request_is_refused_with_the_reason() {
    let mut pod = NodeReplicatorFixture::new(0, 10);
    pod.submit_many(1);
    pod.replicator.ignores_snapshot_requests = true;
    assert_eq!(pod.request(Duration::from_secs(1)), None);
    pod.node.run(Duration::from_secs(2));
    assert_eq!(pod.response(), Some(Err(TakeSnapshotError::TimedOut)));
    assert_eq!(pod.request(Duration::from_secs(1)), None);
    pod.event(ReplicatorStreamEvent::Closed);
    assert!(matches!(pod.response(), Some(Err(TakeSnapshotError::Failed(_)))));
    assert_eq!(
        pod.request(Duration::from_secs(1)),
        Some(Err(TakeSnapshotError::NoReplicator))
    );
    pod.replicator.ignores_snapshot_requests = false;
    pod.connect();
    assert_eq!(pod.take().position.index, OperationIndex(1));
    pod.replicator.ignores_snapshot_requests = true;
    pod.submit_many(1);
    let rejected = (0..100).find_map(|_| pod.request(Duration::from_hours(1)));
    assert_eq!(
        rejected,
        Some(Err(TakeSnapshotError::Busy)),
        "the number of requests is limited"
    );
}

pub(super) fn member(node: u32) -> RaftMember {
    RaftMember {
        id: MemberId::new(1).unwrap(),
        node,
        peer_address: "elsewhere:5001".into(),
        client_address: "elsewhere:5002".into(),
        voter: true,
    }
}

pub(super) fn random() -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(7)
}

pub(super) fn start_restored(disk: MemoryDisk, state_bytes: usize) -> NodeReplicatorFixture {
    let empty = MockReplicator::with_state_bytes(state_bytes);
    NodeReplicatorFixture::start(config(1), disk, empty).unwrap()
}

#[test]
fn restored_node_leads_a_new_cluster_with_the_operations_of_the_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup");
    for state_bytes in [0, 10, 2 * CHUNK_BYTES + 5] {
        let mut pod = NodeReplicatorFixture::new(0, state_bytes);
        pod.submit(b"first".to_vec(), Some(stamp(1))).unwrap();
        pod.submit_many(6);
        let taken = pod.save(&path);
        let before = pod.status();
        let hash = taken.position.running_hash;
        pod.submit_many(3);
        let mut seen = 0;
        let saved = VerifiedSnapshotBackup::open(&path, &mut |bytes| seen = bytes).unwrap();
        assert_eq!((seen, saved.bytes), (taken.manifest.checksum.bytes, seen));
        assert_eq!(
            (Some(saved.cluster), saved.member, saved.parent),
            (before.cluster_id, before.member_id, None)
        );
        assert_eq!((saved.position, saved.sessions), (taken.position, 1));
        assert_eq!(saved.configuration, *before.configuration);
        assert_eq!(saved.state_bytes, state_bytes as u64);

        let mut disk = empty_disk();
        let voter = saved.restore(&mut disk, member(1), &mut random()).unwrap();
        let mut restored = start_restored(disk, state_bytes);
        let status = restored.status();
        assert_eq!(
            (status.cluster_id, status.member_id, status.role),
            (Some(voter.cluster), voter.member, NodeRole::Leader)
        );
        assert_eq!(
            (status.last_index, status.running_hash),
            (OperationIndex(7), hash)
        );
        let parent = status.parent.unwrap();
        assert_eq!(
            (parent.cluster, parent.operation_index, parent.running_hash),
            (saved.cluster, OperationIndex(7), hash)
        );
        assert_eq!(
            &*status.configuration.members()[0].client_address,
            "elsewhere:5002"
        );
        assert_eq!(
            (restored.replicator.restored, restored.replicator.executed.index),
            (1, OperationIndex(7))
        );
        let again = restored.submit(b"first".to_vec(), Some(stamp(1))).unwrap();
        assert_eq!(
            again.operation_index,
            OperationIndex(8),
            "the old session is forgotten"
        );
        let own = restored.save(&path);
        let saved = VerifiedSnapshotBackup::open(&path, &mut |_| {}).unwrap();
        assert_eq!((saved.cluster, saved.position), (voter.cluster, own.position));
        assert_eq!(saved.parent, Some(parent));
        assert!(restored.restart().is_ok());
    }
}

/// The snapshot that the node was restored from belongs to the old cluster, so a request takes another snapshot at the same
/// operation.
#[test]
fn first_snapshot_after_a_restore_belongs_to_the_new_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup");
    let mut pod = NodeReplicatorFixture::new(0, 10);
    pod.submit_many(3);
    pod.save(&path);
    let mut disk = empty_disk();
    let saved = VerifiedSnapshotBackup::open(&path, &mut |_| {}).unwrap();
    let voter = saved.restore(&mut disk, member(1), &mut random()).unwrap();
    let mut restored = start_restored(disk, 10);
    restored.save(&path);
    let saved = VerifiedSnapshotBackup::open(&path, &mut |_| {}).unwrap();
    assert_eq!(
        (saved.cluster, saved.position.index),
        (voter.cluster, OperationIndex(3))
    );
    assert_eq!(saved.configuration.members()[0].id, voter.member);
}

#[test]
fn interrupted_restore_leaves_an_unusable_or_a_complete_directory() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup");
    let mut pod = NodeReplicatorFixture::new(0, CHUNK_BYTES);
    pod.submit_many(3);
    pod.save(&path);
    let saved = VerifiedSnapshotBackup::open(&path, &mut |_| {}).unwrap();
    let mut seen = [0, 0];
    for left in 0.. {
        let mut disk = FailingDisk {
            disk: empty_disk(),
            left,
        };
        let is_complete = saved.restore(&mut disk, member(1), &mut random()).is_ok();
        let mut disk = disk.disk;
        let is_restored = DataDirectoryIdentity::load(&mut disk).unwrap().is_some();
        seen[usize::from(is_restored)] += 1;
        assert!(is_restored || !is_complete);
        let has_snapshot = disk
            .names()
            .iter()
            .any(|name| name.to_string().starts_with("snapshot"));
        match TestNode::open(waiting_config(1), disk) {
            Ok(mut node) if is_restored => {
                node.run(Duration::from_secs(10));
                let status = node.status();
                assert_eq!(
                    (status.role, status.last_index),
                    (NodeRole::Leader, OperationIndex(3)),
                    "after {left} steps"
                );
            }
            Ok(node) => {
                assert!(!has_snapshot, "after {left} steps");
                assert_eq!(node.node.cluster_id(), None);
            }
            Err(error) => assert!(!is_restored, "after {left} steps: {error}"),
        }
        if is_complete {
            break;
        }
    }
    assert!(seen.iter().all(|count| *count > 1), "both: {seen:?}");
}
