//! The reserve for a full disk.

use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskErrorKind, DiskIoOp, Wal, WalAppend, WalEvent, WalOptions};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::{VOLUME_BYTES, append_large, drive, options};
use crate::numbered::NumberedTestRecord;

const RESERVED_BYTES: usize = 2 << 20;

fn open(disk: &mut MemoryDisk) -> Wal<NumberedTestRecord> {
    let options = WalOptions {
        reserved_bytes_max: RESERVED_BYTES as u64,
        ..options()
    };
    let (wal, recovery) = Wal::open(disk, options, &mut |_| Ok(())).expect("it opens");
    assert!(!recovery.suspect_tail);
    wal
}

/// A log with this many records of 20,000 bytes, on a disk that has just become full.
fn log_without_free_space(records: u64) -> (Wal<NumberedTestRecord>, MemoryDisk) {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let mut wal = open(&mut disk);
    for _ in 0..records {
        append_large(&mut wal, 20_000, 1);
        drive(&mut wal, &mut disk);
    }
    disk.limit_to(disk.used_bytes());
    (wal, disk)
}

#[test_support::test]
fn reserve_takes_the_accepted_records_and_many_elections() {
    // In the middle of a segment, and at its end, where the next segment is prepared.
    for (before, bytes) in [(1, 1 << 20), (1, 3_000), (101, 1 << 20), (101, 3_000)] {
        let (mut wal, mut disk) = log_without_free_space(before);
        assert_eq!(wal.segments(), if before == 1 { 1 } else { 2 });
        for _ in 0..=RESERVED_BYTES / bytes {
            append_large(&mut wal, bytes, 1);
        }
        assert!(drive(&mut wal, &mut disk).contains(&WalEvent::Full(true)));
        let last = wal.last_index();
        for write in 0..1_000 {
            assert!(!wal.is_pending(), "{before} {bytes}: write {write}");
            if write % 250 == 0 {
                wal = open(&mut disk);
            }
            wal.append(WalAppend {
                state: Some("vote".into()),
                ..WalAppend::default()
            });
            drive(&mut wal, &mut disk);
            assert!(wal.is_full_disk());
        }
        assert_eq!(open(&mut disk).last_index(), last);
    }
}

#[test_support::test]
fn disk_is_full_until_the_reserve_is_restored() {
    let (mut wal, mut disk) = log_without_free_space(1);
    append_large(&mut wal, 1 << 20, 1);
    drive(&mut wal, &mut disk);
    for (free, events) in [(1 << 20, vec![]), (8 << 20, vec![WalEvent::Full(false)])] {
        disk.limit_to(disk.used_bytes() + free);
        assert_eq!(wal.retry(), None);
        assert_eq!(drive(&mut wal, &mut disk), events);
    }
}

#[test_support::test]
fn dropped_segments_restore_the_reserve() {
    let (mut wal, mut disk) = log_without_free_space(250);
    append_large(&mut wal, 1 << 20, 1);
    drive(&mut wal, &mut disk);
    // A simulated disk reserves no space for `log-start`.
    disk.limit_to(disk.used_bytes() + 4096);
    wal.compact(250);
    for _ in 0..3 {
        drive(&mut wal, &mut disk);
        wal.retry();
    }
    assert!(!wal.is_full_disk());
}

#[test_support::test]
fn reserve_that_cannot_be_renamed_is_used_after_a_retry() {
    let (mut wal, mut disk) = log_without_free_space(1);
    append_large(&mut wal, 1 << 20, 1);
    while let Some((id, op)) = wal.next_op() {
        if matches!(op, DiskIoOp::Rename { .. }) {
            disk.fail_next(DiskErrorKind::Full);
        }
        wal.complete(id, disk.execute(&op)).expect("nothing failed");
    }
    assert!(wal.is_pending());
    wal.retry();
    drive(&mut wal, &mut disk);
    assert!(!wal.is_pending() && wal.is_full_disk());
}

#[test_support::test]
fn power_failure_while_the_reserve_is_used_loses_no_record() {
    for before in [1, 101] {
        let (_, full) = log_without_free_space(before);
        for seed in 0..16 {
            let mut disk = full.clone();
            let mut wal = open(&mut disk);
            append_large(&mut wal, 200_000, 1);
            let mut ops_left = seed % 4;
            while let Some((id, op)) = wal.next_op() {
                if ops_left == 0 {
                    disk.power_failure(&[op], &mut ChaCha8Rng::seed_from_u64(seed));
                    break;
                }
                ops_left -= 1;
                wal.complete(id, disk.execute(&op)).expect("nothing failed");
            }
            let persisted = before + u64::from(!wal.is_pending());
            let mut wal = open(&mut disk);
            assert!(wal.last_index() >= persisted, "{before} {seed}");
            append_large(&mut wal, 1_000, 1);
            drive(&mut wal, &mut disk);
            assert!(!wal.is_pending(), "{before} {seed}");
        }
    }
}

#[test_support::test]
fn log_without_a_reserve_frees_that_of_an_earlier_start() {
    let (_, mut disk) = log_without_free_space(1);
    let used = disk.used_bytes();
    super::open(&mut disk);
    assert!(disk.used_bytes() + (RESERVED_BYTES as u64) < used);
}
