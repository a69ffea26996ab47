//! Corruption in the last batch, which may have been acknowledged, and batches that were never fsynced.

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskIoOp, WalAppend, WalEvent};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::{VOLUME_BYTES, append_all, append_large, die_while_opening, drive, open};
use crate::numbered::NumberedTestRecord;

#[test_support::test]
fn suspect_tail_is_remembered_until_it_is_repaired() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    for index in 1..=3 {
        let data = Bytes::from(vec![1; 2000]);
        wal.append(WalAppend {
            records: vec![NumberedTestRecord { index, data }],
            ..WalAppend::default()
        });
        drive(&mut wal, &mut disk);
    }
    let name = disk.names()[0];
    // Each batch takes 5 sectors, and the first follows the segment's header.
    assert!(disk.corrupt_byte(name, 512 + 10 * 512 + 100));
    let corrupt = disk.clone();
    for start in 1..=2 {
        let (_, recovery, _) = open(&mut disk);
        assert!(recovery.suspect_tail, "start {start}");
        assert_eq!((recovery.last_index, recovery.dropped_tail), (2, false));
    }
    // The tail is remembered even if the process dies while it creates the marker or clears the batch.
    let mut random = ChaCha8Rng::seed_from_u64(5);
    for seed in 0..100 {
        let mut again = corrupt.clone();
        for changes in [seed % 4, seed / 4 % 4] {
            die_while_opening(&mut again, changes, seed % 2 == 0, &mut random);
        }
        assert!(open(&mut again).1.suspect_tail, "seed {seed}");
    }
    let (mut wal, ..) = open(&mut disk);
    wal.repaired();
    assert_eq!(drive(&mut wal, &mut disk).last(), Some(&WalEvent::Repaired));
    assert!(!open(&mut disk).1.suspect_tail);
}

/// Regression: a sector with a corrupt stamp passed as a sector that was never written, and so an acknowledged batch
/// passed as a batch that was never fsynced.
#[test_support::test]
fn corrupt_stamp_makes_the_last_batch_suspect() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    for _ in 1..=3 {
        append_large(&mut wal, 2000, 1);
        drive(&mut wal, &mut disk);
    }
    let name = disk.names()[0];
    // Each batch takes 5 sectors, and the first follows the segment's header.
    for (sector, bit) in (11..16).flat_map(|sector| (0..64).map(move |bit| (sector, bit))) {
        let mut corrupt = disk.clone();
        flip_stamp(&mut corrupt, name, sector, bit);
        let (mut wal, recovery, _) = open(&mut corrupt);
        assert_eq!(
            (recovery.last_index, recovery.suspect_tail, recovery.dropped_tail),
            (2, true, false),
            "sector {sector}, bit {bit}"
        );
        wal.repaired();
        drive(&mut wal, &mut corrupt);
        assert!(
            !open(&mut corrupt).1.suspect_tail,
            "no sector of the dropped batch is left"
        );
    }
}

fn flip_stamp(disk: &mut MemoryDisk, file: raftlog_storage::DataFileName, sector: usize, bit: usize) {
    let offset = sector * 512 + bit / 8;
    let flipped = disk.content(file).expect("it is there")[offset] ^ 1 << (bit % 8);
    disk.overwrite(file, offset, &[flipped]);
}

#[test_support::test]
fn suspect_tail_in_its_own_segment_is_repaired() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    // Appends until a batch is the first in the second segment.
    let second = loop {
        let record = NumberedTestRecord {
            index: wal.last_index() + 1,
            data: Bytes::from(vec![1; 100_000]),
        };
        wal.append(WalAppend {
            records: vec![record],
            ..WalAppend::default()
        });
        let mut written = None;
        while let Some((id, op)) = wal.next_op() {
            if let DiskIoOp::Write {
                file, offset: 512, ..
            } = &op
            {
                written = Some(*file);
            }
            wal.complete(id, disk.execute(&op)).unwrap();
        }
        if let Some(file) = written.filter(|_| wal.last_index() > 1) {
            break file;
        }
    };
    assert!(disk.corrupt_byte(second, 1000));
    let (mut wal, recovery, _) = open(&mut disk);
    assert!(recovery.suspect_tail && recovery.segments == 1);
    wal.repaired();
    while let Some((id, op)) = wal.next_op() {
        // Only the marker is removed. No new segment has replaced the corrupt segment yet.
        if matches!(op, DiskIoOp::Remove { .. }) {
            assert_eq!(
                wal.complete(id, disk.execute(&op)).unwrap(),
                vec![WalEvent::Repaired]
            );
        }
    }
    assert!(!open(&mut disk).1.suspect_tail);
}

#[test_support::test]
fn sectors_of_a_dropped_batch_do_not_complete_a_later_batch() {
    let record = |data: u8| {
        vec![NumberedTestRecord {
            index: 2,
            data: Bytes::from(vec![data; 2000]),
        }]
    };
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    append_all(&mut wal, None, 1..=1);
    drive(&mut wal, &mut disk);
    let name = disk.names()[0];
    wal.append(WalAppend {
        records: record(1),
        ..WalAppend::default()
    });
    drive(&mut wal, &mut disk);
    // The first attempt to write batch 2 wrote all sectors except the first; the second attempt wrote all except the
    // last.
    disk.overwrite(name, 1024, &[0; 512]);
    let (mut wal, recovery, _) = open(&mut disk);
    assert!(recovery.dropped_tail);
    let before = disk.content(name).unwrap().to_vec();
    wal.append(WalAppend {
        records: record(2),
        ..WalAppend::default()
    });
    drive(&mut wal, &mut disk);
    let last = 1024 + 4 * 512;
    disk.overwrite(name, last, &before[last..last + 512]);
    let (_, recovery, _) = open(&mut disk);
    assert_eq!(
        (recovery.last_index, recovery.dropped_tail, recovery.suspect_tail),
        (1, true, false)
    );
}

#[test_support::test]
fn incomplete_tail_is_dropped_without_suspicion() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    for index in 1..=2 {
        let data = Bytes::from(vec![1; 2000]);
        wal.append(WalAppend {
            records: vec![NumberedTestRecord { index, data }],
            ..WalAppend::default()
        });
        drive(&mut wal, &mut disk);
    }
    let name = disk.names()[0];
    for sector in 6..11 {
        let mut torn = disk.clone();
        torn.overwrite(name, sector * 512, &[0; 512]);
        let (_, recovery, _) = open(&mut torn);
        assert_eq!(
            (recovery.last_index, recovery.suspect_tail),
            (1, false),
            "sector {sector}"
        );
        assert!(recovery.dropped_tail);
    }
}
