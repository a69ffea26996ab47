//! Feature level 5: compressed segments, and restores that give the history to the replicator.

use raftlog_application::replicated_state::ReplicatedStateDecoder;
use raftlog_core::RetainedHistoryStart;
use raftlog_history::ReplicatorLogConfig;
use raftlog_storage::{
    DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome, snapshots::SnapshotStore,
};
use rand::{SeedableRng as _, rngs::StdRng};

use super::{attributes::prepare, *};
use crate::{object::SegmentEncoding, restore::RestoreErasureSelection};

/// A cluster that keeps its history. Each has 4 KiB, so a block has eight.
fn cluster(operations: u64, executor: &'static str) -> MockArchiveSource {
    MockArchiveSource {
        log: segment::tests::with_data(operations, |index| format!("{index:04}").repeat(1_024).into()),
        keeps_history: Mutex::new(Some(true)),
        level: Some(FeatureLevel::CHUNKS),
        ..MockArchiveSource::new(0, 1, executor)
    }
}

/// Segments and snapshots end with these operations. One segment is too short for its block to be copied.
async fn archived(executor: &'static str) -> (Arc<InMemoryObjectStore>, ArchiveStore) {
    let (objects, store) = store();
    for index in [22, 50, 52, 90] {
        archive(&cluster(index, executor), &store).await;
        store_snapshot(&cluster(index, executor), &store).await;
    }
    (objects, store)
}

pub(super) fn empty_disk() -> (tempfile::TempDir, FileSystemDiskBackend) {
    let directory = tempfile::tempdir().unwrap();
    let disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    (directory, disk)
}

/// The operations in the log of a node, and its final state.
pub(super) fn read_node(
    disk: &mut FileSystemDiskBackend,
) -> (Vec<raftlog_replicate_log::LogOperation>, ReplicatedState) {
    let owner = DataDirectoryIdentity::load(disk).unwrap().unwrap().member.get();
    let compacted = Wal::<LogEntry>::compacted_through_of(disk, owner).unwrap();
    let (snapshots, _) = SnapshotStore::open(disk).unwrap();
    let mut state = ReplicatedState::new(MembershipConfig::new(LogIndex(0), vec![member()]));
    if let Some(base) = snapshots.manifests().find(|it| it.index == compacted) {
        let offset = NodeSnapshotMetadata::decode(&base.metadata).unwrap().state_bytes;
        let mut decoder = ReplicatedStateDecoder::new(compacted);
        decoder.push(snapshots.read_now(disk, compacted, offset).unwrap());
        state = decoder.finish().unwrap();
    }
    let mut operations = Vec::new();
    let mut visit = |visit: WalReplayItem<LogEntry>| {
        if let WalReplayItem::Record(entry) = visit {
            state.check(&entry).unwrap();
            state.apply(&entry);
            let fed = raftlog_replicate_log::PackedOperations::new(
                [entry.operations()].into_iter(),
                OperationIndex(1),
            );
            operations.extend(fed.restored_through(state.executed_by_parent()).unpack());
        }
        Ok(())
    };
    Wal::open(disk, WalOptions::new(owner), &mut visit).unwrap();
    (operations, state)
}

/// Restores in both ways, and compares the results. Returns the number of operations that stay in the node's log.
async fn compare(restore: &ArchiveRestore<'_>) -> usize {
    let (_directory, mut alone) = empty_disk();
    let (_directory, mut node) = empty_disk();
    let (_directory, mut replicator) = empty_disk();
    let random = || StdRng::seed_from_u64(1);
    restore
        .write(&mut alone, member(), &mut random(), &mut |_| {})
        .await
        .unwrap();
    restore
        .write_moved(&mut node, &mut replicator, member(), &mut random(), &mut |_| {})
        .await
        .unwrap();
    let (expected, expected_state) = read_node(&mut alone);
    let (in_node, state) = read_node(&mut node);
    // The only session says what counts as executed, and names an entry, of which the two logs have different numbers.
    assert_eq!(state.executed_by_parent(), expected_state.executed_by_parent());
    assert_eq!(
        state,
        ReplicatedState {
            sessions: state.sessions.clone(),
            ..expected_state
        }
    );

    let config = ReplicatorLogConfig::new(1);
    let (_, mut log, durable) = raftlog_history::open(&config, &mut replicator, &mut random()).unwrap();
    let history = log
        .read_blocking(&mut replicator, durable.base.index + 1)
        .unwrap();
    assert!(
        history == expected,
        "{} of {} operations",
        history.len(),
        expected.len()
    );
    assert_eq!(
        RetainedHistoryStart::load(&mut node).unwrap().unwrap().position,
        durable.base
    );
    assert_eq!(durable.commit_time, state.time);
    let executed = if restore.is_replayed() {
        durable.base
    } else {
        durable.commit
    };
    assert_eq!(durable.executed, executed);
    in_node.len()
}

#[tokio::test]
async fn segments_are_compressed_only_once_a_node_has_reported_level_5() {
    let (_, store) = store();
    for (last, level, is_compressed) in [
        (10, None, false),
        (20, Some(FeatureLevel::CONSUMERS), false),
        (30, Some(FeatureLevel::CHUNKS), true),
        (40, None, true),
    ] {
        archive(
            &MockArchiveSource {
                level,
                ..cluster(last, "log")
            },
            &store,
        )
        .await;
        let head = head_at(&store, last).await;
        assert_eq!(head.encoding != SegmentEncoding::Basic, is_compressed, "{last}");
        assert_eq!(
            prepare(&store, RestoreTarget::Last).await.can_move_history(),
            is_compressed
        );
    }
    assert_eq!(verified(&store).await, (40, 1, Vec::new()));
    assert_eq!(compare(&prepare(&store, RestoreTarget::Last).await).await, 0);
}

#[tokio::test]
async fn a_moved_history_equals_the_log_of_a_node_that_is_restored_alone() {
    for (executor, in_node) in [("log", 0), ("state-machine", 77 - 52)] {
        let (objects, store) = archived(executor).await;
        for is_whole in [true, false] {
            let restore = prepare(&store, RestoreTarget::Index(77)).await;
            assert_eq!(restore.whole_history_after() == Some(0), is_whole);
            assert_eq!(compare(&restore).await, in_node);
            assert_eq!(compare(&prepare(&store, RestoreTarget::Last).await).await, 0);
            objects
                .objects()
                .retain(|name, _| !name.ends_with("log/00000000000000000001"));
        }
    }
}

#[tokio::test]
async fn no_block_with_an_erased_operation_is_copied() {
    let (_, store) = archived("log").await;
    for index in [1, 8, 34] {
        let mut restore = prepare(&store, RestoreTarget::Last).await;
        let erasure = RestoreErasureSelection {
            indexes: [index].into(),
            ..RestoreErasureSelection::default()
        };
        restore.erase(erasure).await.unwrap();
        compare(&restore).await;
    }
}

/// A disk on a volume of 8 MiB, which fails once it has used up the operations that it shares with another.
struct FailingRestoreDisk<'a> {
    disk: &'a mut FileSystemDiskBackend,
    left: &'a AtomicU64,
}

impl DiskBackend for FailingRestoreDisk<'_> {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        if self.left.load(Ordering::Relaxed) == 0 {
            let read = DiskIoOp::Read {
                file: DataFileName::named("missing"),
                offset: 0,
                length: 1,
            };
            let mut error = self.disk.execute(&read).unwrap_err();
            error.kind = DiskErrorKind::Full;
            return Err(error);
        }
        self.left.fetch_sub(1, Ordering::Relaxed);
        match op {
            DiskIoOp::Volume => Ok(DiskOpOutcome::Volume(8 << 20)),
            _ => self.disk.execute(op),
        }
    }

    fn directory(&self) -> String {
        self.disk.directory()
    }

    fn is_overwritten_in_place(&mut self, file: DataFileName) -> bool {
        self.disk.is_overwritten_in_place(file)
    }
}

#[tokio::test]
async fn an_interrupted_restore_leaves_no_node_and_can_be_recognized() {
    let (_, store) = archived("log").await;
    let restore = prepare(&store, RestoreTarget::Index(10)).await;
    for steps in 0..100 {
        let left = &AtomicU64::new(steps);
        let (_directory, mut node) = empty_disk();
        let (directory, mut replicator) = empty_disk();
        let [mut first, mut second] =
            [&mut node, &mut replicator].map(|disk| FailingRestoreDisk { disk, left });
        let written = restore
            .write_moved(&mut first, &mut second, member(), &mut rand::rng(), &mut |_| {})
            .await;
        assert_eq!(
            DataDirectoryIdentity::load(&mut node).unwrap().is_some(),
            written.is_ok()
        );
        let has_only_its_lock = directory.path().read_dir().unwrap().count() == 1;
        assert!(has_only_its_lock || RetainedHistoryStart::load(&mut node).unwrap().is_some());
        if written.is_ok() {
            return assert!(DataDirectoryIdentity::load(&mut replicator).unwrap().is_some());
        }
    }
    panic!("no restore has succeeded");
}

#[tokio::test]
async fn the_latest_operations_have_to_fit_a_volume_without_compression() {
    let (objects, store) = archived("log").await;
    objects.objects().remove(&names::retain_all(CLUSTER));
    let restore = prepare(&store, RestoreTarget::Last).await;
    assert!(!restore.can_move_history());
    let (_directory, mut disk) = empty_disk();
    let mut small = FailingRestoreDisk {
        disk: &mut disk,
        left: &AtomicU64::new(u64::MAX),
    };
    restore
        .write(&mut small, member(), &mut rand::rng(), &mut |_| {})
        .await
        .unwrap();
    assert_eq!(read_node(&mut disk).0[0].index, OperationIndex(52));
}
