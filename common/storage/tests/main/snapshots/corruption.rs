//! Corrupt snapshots.

use raftlog_model::ids::LogIndex;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{
    CHUNK_BYTES, DATA_BYTES_MAX, SnapshotChecksum, SnapshotLengthMode, SnapshotStoreEvent,
    SnapshotStoreRejection, StoredSnapshotManifest,
};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::{INCOMING, data_of, drive, generate_snapshot, open, save};
use crate::log::VOLUME_BYTES;

#[test_support::test]
fn corruption_is_reported_with_file_and_offset() {
    let mut random = ChaCha8Rng::seed_from_u64(4);
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut snapshots, _) = open(&mut disk).unwrap();
    let old = generate_snapshot(5, 1_000, SnapshotLengthMode::Unknown, &mut random);
    let new = generate_snapshot(9, 3 * CHUNK_BYTES, SnapshotLengthMode::Unknown, &mut random);
    save(&mut snapshots, &mut disk, &old);
    save(&mut snapshots, &mut disk, &new);
    let file = *disk.names().last().unwrap();
    let start = 512 + new.manifest.metadata.len().next_multiple_of(512);
    let second = start + (256 << 10);
    // Corruption in the middle is found by a read.
    let mut rotten = disk.clone();
    assert!(rotten.corrupt_byte(file, second + 1_000));
    let (mut snapshots, corruptions) = open(&mut rotten).unwrap();
    assert_eq!(corruptions, Vec::new());
    snapshots.read(1, LogIndex(9), 0).unwrap();
    snapshots.read(2, LogIndex(9), CHUNK_BYTES as u64 + 5).unwrap();
    snapshots.read(3, LogIndex(9), 0).unwrap();
    let events = drive(&mut snapshots, &mut rotten);
    assert_eq!(events.len(), 3);
    assert!(
        events.contains(&SnapshotStoreEvent::Gone { id: 3 }),
        "the snapshot is no longer used: {events:?}"
    );
    let Some(SnapshotStoreEvent::Corrupt { id: 2, corruption }) = events.get(1) else {
        panic!("{events:?}");
    };
    let line = corruption.to_string();
    assert!(
        line.contains(&format!(
            "snapshot-0000000000000009 is corrupt at offset {second}: chunk 1"
        )),
        "{line}"
    );
    assert_eq!(snapshots.newest(), Some(&old.manifest));
    // Corruption at the beginning or the end is found by a start, which uses the previous snapshot.
    for (offset, problem) in [
        (20, "offset 0: its head does not match its CRC"),
        (512, "offset 512: its metadata do not match their CRC"),
        (second + (256 << 10) + 50, "the last chunk does not match its CRC"),
    ] {
        let mut rotten = disk.clone();
        assert!(rotten.corrupt_byte(file, offset));
        for _ in 0..2 {
            let (snapshots, corruptions) = open(&mut rotten).unwrap();
            assert!(
                corruptions.len() == 1 && corruptions[0].to_string().contains(problem),
                "{corruptions:?}"
            );
            assert_eq!(snapshots.newest(), Some(&old.manifest));
        }
        // A newer snapshot replaces the corrupt snapshot.
        let (mut snapshots, _) = open(&mut rotten).unwrap();
        save(
            &mut snapshots,
            &mut rotten,
            &generate_snapshot(11, 10, SnapshotLengthMode::Unknown, &mut random),
        );
        let (snapshots, corruptions) = open(&mut rotten).unwrap();
        assert_eq!((corruptions, snapshots.manifests().count()), (Vec::new(), 2));
        assert_eq!(rotten.names().len(), 2);
    }
    let mut cut = disk.clone();
    cut.truncate(file, second);
    let (_, corruptions) = open(&mut cut).unwrap();
    assert!(
        corruptions[0]
            .to_string()
            .contains(&format!("offset {second}: the file is cut short"))
    );
    let mut version = disk.clone();
    version.overwrite(file, 8, &9_u32.to_le_bytes());
    let rejected = open(&mut version).expect_err("it is refused");
    assert!(rejected.contains("has format version 9"), "{rejected}");
}

#[test_support::test]
fn length_beyond_the_file_is_corruption() {
    let mut random = ChaCha8Rng::seed_from_u64(10);
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut snapshots, _) = open(&mut disk).unwrap();
    let mut huge = generate_snapshot(9, 1_000, SnapshotLengthMode::Announced, &mut random);
    huge.manifest.checksum.bytes = DATA_BYTES_MAX;
    assert_eq!(
        snapshots.begin(huge.manifest.clone(), SnapshotLengthMode::Announced),
        Ok(0)
    );
    drive(&mut snapshots, &mut disk);
    let head = disk.content(INCOMING).unwrap().to_vec();
    // The incomplete snapshot is begun again, because none of its data are on disk. A complete file with this header is
    // corrupt.
    let (mut snapshots, _) = open(&mut disk).unwrap();
    assert_eq!(
        snapshots.begin(huge.manifest.clone(), SnapshotLengthMode::Announced),
        Ok(0)
    );
    let over = StoredSnapshotManifest {
        checksum: SnapshotChecksum {
            bytes: DATA_BYTES_MAX + 1,
            crc: 0,
        },
        ..huge.manifest.clone()
    };
    assert_eq!(
        snapshots.begin(over, SnapshotLengthMode::Announced),
        Err(SnapshotStoreRejection::TooLong)
    );
    snapshots.abandon();
    save(
        &mut snapshots,
        &mut disk,
        &generate_snapshot(9, 10, SnapshotLengthMode::Unknown, &mut random),
    );
    disk.overwrite(disk.names()[0], 0, &head);
    let (snapshots, corruptions) = open(&mut disk).unwrap();
    assert!(
        corruptions[0].problem.contains("the file is cut short"),
        "{corruptions:?}"
    );
    assert_eq!(snapshots.newest(), None);
}

#[test_support::test]
fn corrupt_snapshot_can_be_received_again() {
    let mut random = ChaCha8Rng::seed_from_u64(5);
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut snapshots, _) = open(&mut disk).unwrap();
    let made = generate_snapshot(9, 1_000, SnapshotLengthMode::Announced, &mut random);
    save(&mut snapshots, &mut disk, &made);
    assert!(disk.corrupt_byte(disk.names()[0], 30));
    let (mut snapshots, corruptions) = open(&mut disk).unwrap();
    assert_eq!((corruptions.len(), snapshots.newest()), (1, None));
    save(&mut snapshots, &mut disk, &made);
    let (snapshots, corruptions) = open(&mut disk).unwrap();
    assert_eq!(
        (corruptions.len(), data_of(&snapshots, &mut disk, 9)),
        (0, made.data)
    );
}
