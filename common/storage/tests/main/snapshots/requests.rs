//! Requests to begin, receive and read snapshots.

use raftlog_model::ids::LogIndex;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{
    CHUNK_BYTES, METADATA_BYTES_MAX, PENDING_BYTES_MAX, SnapshotLengthMode, SnapshotStoreEvent,
    SnapshotStoreRejection, StoredSnapshotManifest,
};
use raftlog_storage::{DiskBackend, DiskErrorKind, DiskIoOp, FileSystemDiskBackend};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::{INCOMING, drive, generate_snapshot, open, save};
use crate::log::VOLUME_BYTES;

#[test_support::test]
fn old_snapshot_is_removed_after_a_newer_snapshot_is_durable() {
    let mut random = ChaCha8Rng::seed_from_u64(2);
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut snapshots, _) = open(&mut disk).unwrap();
    for index in [3, 6, 9] {
        save(
            &mut snapshots,
            &mut disk,
            &generate_snapshot(index, 5_000, SnapshotLengthMode::Unknown, &mut random),
        );
    }
    let kept: Vec<u64> = snapshots.manifests().map(|manifest| manifest.index.0).collect();
    assert_eq!((kept, disk.names().len()), (vec![6, 9], 2));
    for index in [6, 9] {
        let rejected = snapshots.begin(
            generate_snapshot(index, 10, SnapshotLengthMode::Announced, &mut random).manifest,
            SnapshotLengthMode::Announced,
        );
        assert_eq!(
            rejected,
            Err(SnapshotStoreRejection::Outdated { newest: LogIndex(9) })
        );
    }
    let twelve = generate_snapshot(12, 5_000, SnapshotLengthMode::Unknown, &mut random);
    snapshots
        .begin(twelve.manifest, SnapshotLengthMode::Unknown)
        .unwrap();
    snapshots.receive(0, &twelve.data).unwrap();
    snapshots.finish().unwrap();
    let mut ops = Vec::new();
    while let Some((id, op)) = snapshots.next_op() {
        let result = disk.execute(&op);
        snapshots.complete(id, result).unwrap();
        ops.push(op);
    }
    let kinds: Vec<&str> = ops
        .iter()
        .map(|op| match op {
            DiskIoOp::Create { .. } => "create",
            DiskIoOp::Write { .. } => "write",
            DiskIoOp::Rename { .. } => "rename",
            DiskIoOp::Remove { .. } => "remove",
            _ => "other",
        })
        .collect();
    assert_eq!(kinds, ["create", "write", "rename", "remove"]);
}

#[test_support::test]
fn invalid_requests_are_refused() {
    let mut random = ChaCha8Rng::seed_from_u64(3);
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut snapshots, _) = open(&mut disk).unwrap();
    assert_eq!(snapshots.receive(0, b"x"), Err(SnapshotStoreRejection::NotBegun));
    assert_eq!(snapshots.finish(), Err(SnapshotStoreRejection::NotBegun));
    assert_eq!(
        snapshots.read(1, LogIndex(7), 0),
        Err(SnapshotStoreRejection::Missing)
    );
    let made = generate_snapshot(7, 3_000, SnapshotLengthMode::Announced, &mut random);
    let long = StoredSnapshotManifest {
        metadata: vec![0; METADATA_BYTES_MAX + 1].into(),
        ..made.manifest.clone()
    };
    assert_eq!(
        snapshots.begin(long, SnapshotLengthMode::Unknown),
        Err(SnapshotStoreRejection::TooLong)
    );
    snapshots
        .begin(made.manifest.clone(), SnapshotLengthMode::Announced)
        .unwrap();
    assert_eq!(
        snapshots.receive(1, b"x"),
        Err(SnapshotStoreRejection::OutOfOrder { expected: 0 })
    );
    assert_eq!(
        snapshots.finish(),
        Err(SnapshotStoreRejection::OutOfOrder { expected: 0 }),
        "data are missing"
    );
    assert_eq!(
        snapshots.receive(0, &[0; 3_001]),
        Err(SnapshotStoreRejection::TooLong)
    );
    snapshots.receive(0, &[0; 3_000]).unwrap();
    drive(&mut snapshots, &mut disk);
    assert_eq!(snapshots.finish(), Err(SnapshotStoreRejection::Mismatch));
    drive(&mut snapshots, &mut disk);
    assert_eq!(
        (snapshots.incoming(), disk.names().len()),
        (None, 0),
        "the received data are removed"
    );
    // If the length is not announced, the amount of data waiting for the disk is limited.
    snapshots
        .begin(made.manifest, SnapshotLengthMode::Unknown)
        .unwrap();
    let mut offset = 0;
    let piece = vec![1; 100_000];
    while snapshots.receive(offset, &piece) == Ok(()) {
        offset += 100_000;
    }
    assert_eq!(
        snapshots.receive(offset, &piece),
        Err(SnapshotStoreRejection::Busy)
    );
    assert!(offset <= PENDING_BYTES_MAX as u64);
    drive(&mut snapshots, &mut disk);
    assert_eq!(snapshots.receive(offset, &piece), Ok(()));
}

#[test_support::test]
fn failed_write_is_fatal_and_names_the_file() {
    let mut random = ChaCha8Rng::seed_from_u64(6);
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut snapshots, _) = open(&mut disk).unwrap();
    snapshots
        .begin(
            generate_snapshot(1, 10, SnapshotLengthMode::Unknown, &mut random).manifest,
            SnapshotLengthMode::Unknown,
        )
        .unwrap();
    let (id, op) = snapshots.next_op().unwrap();
    disk.fail_next(DiskErrorKind::Failed);
    let fatal = snapshots.complete(id, disk.execute(&op)).unwrap_err().to_string();
    assert!(fatal.contains("cannot create snapshot-incoming"), "{fatal}");
}

#[test_support::test]
fn incomplete_snapshot_that_cannot_continue_is_removed() {
    let mut random = ChaCha8Rng::seed_from_u64(7);
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    for length in [SnapshotLengthMode::Unknown, SnapshotLengthMode::Announced] {
        let (mut snapshots, _) = open(&mut disk).unwrap();
        let made = generate_snapshot(4, CHUNK_BYTES + 9, length, &mut random);
        snapshots.begin(made.manifest, length).unwrap();
        snapshots.receive(0, &made.data).unwrap();
        drive(&mut snapshots, &mut disk);
        assert!(disk.content(INCOMING).is_some());
        if length == SnapshotLengthMode::Announced {
            assert!(disk.corrupt_byte(INCOMING, 10));
        }
        let (snapshots, _) = open(&mut disk).unwrap();
        assert_eq!((snapshots.incoming(), disk.content(INCOMING)), (None, None));
    }
}

#[test_support::test]
fn snapshots_are_stored_in_real_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut random = ChaCha8Rng::seed_from_u64(8);
    let made = generate_snapshot(
        0xabc,
        3 * CHUNK_BYTES + 5,
        SnapshotLengthMode::Announced,
        &mut random,
    );
    let part = 2 * CHUNK_BYTES + 3;
    {
        let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
        let (mut snapshots, _) = open(&mut disk).unwrap();
        snapshots
            .begin(made.manifest.clone(), SnapshotLengthMode::Announced)
            .unwrap();
        snapshots.receive(0, &made.data[..part]).unwrap();
        let fsynced = [1, 2].map(|chunks| SnapshotStoreEvent::Fsynced(chunks * CHUNK_BYTES as u64));
        assert_eq!(drive(&mut snapshots, &mut disk), fsynced);
    }
    let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    let (mut snapshots, _) = open(&mut disk).unwrap();
    assert_eq!(
        snapshots.begin(made.manifest.clone(), SnapshotLengthMode::Announced),
        Ok(CHUNK_BYTES as u64)
    );
    snapshots
        .receive(CHUNK_BYTES as u64, &made.data[CHUNK_BYTES..])
        .unwrap();
    snapshots.finish().unwrap();
    assert!(drive(&mut snapshots, &mut disk).contains(&SnapshotStoreEvent::Saved(LogIndex(0xabc))));
    assert!(directory.path().join("snapshot-0000000000000abc").exists());
    assert!(!directory.path().join("snapshot-incoming").exists());
    let (snapshots, corruptions) = open(&mut disk).unwrap();
    assert_eq!(
        (snapshots.newest(), corruptions),
        (Some(&made.manifest), Vec::new())
    );
    let tail = snapshots
        .read_now(&mut disk, LogIndex(0xabc), made.data.len() as u64 - 2)
        .unwrap();
    assert_eq!(tail, made.data.slice(made.data.len() - 2..));
}
