//! Disk use of compacted logs, and compaction on a full disk.

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{
    DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome, Wal, WalAppend, WalEvent,
};

use super::{append, four_segments, open};
use crate::log::{VOLUME_BYTES, drive, options};
use crate::numbered::NumberedTestRecord;

#[test_support::test]
fn disk_use_is_limited_during_continuous_appends() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let mut wal = open(&mut disk).unwrap().wal;
    let mut highest = 0;
    let mut renamed = 0;
    let mut created = 0;
    for round in 0..4_000_u64 {
        append(&mut wal, 10_000);
        // Every 200 records, which fill a segment, all but the last 100 are compacted.
        if round % 200 == 0 {
            wal.compact(round.saturating_sub(100));
        }
        while let Some((id, op)) = wal.next_op() {
            renamed += usize::from(matches!(op, DiskIoOp::Rename { .. }));
            created += usize::from(
                matches!(op, DiskIoOp::Create { file, .. } if file.to_string().starts_with("log-")),
            );
            wal.complete(id, disk.execute(&op)).unwrap();
        }
        highest = highest.max(disk.used_bytes());
    }
    assert!(highest <= 6 * (2 << 20), "{highest} bytes");
    assert!(renamed > 10 && created < 6, "{renamed} reused, {created} created");
    let opened = open(&mut disk).unwrap();
    assert_eq!(opened.recovery.last_index, 4_000);
    assert!(opened.recovery.first_index > 3_500);
}

/// Each short record takes a sector if it is appended alone. A long record takes little more than its length.
#[test_support::test]
fn record_size_includes_the_overhead_of_batches() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, _) = Wal::open(&mut disk, options(), &mut |_| Ok(())).unwrap();
    assert_eq!(wal.bytes_per_record_from(1), 0);
    let short = 100_u32;
    for _ in 0..short {
        append(&mut wal, 8);
        drive(&mut wal, &mut disk);
    }
    let besides = wal.overhead_bytes();
    assert!((400 * 100..512 * 100).contains(&besides), "{besides}");
    append(&mut wal, 50_000);
    drive(&mut wal, &mut disk);
    assert!(
        wal.overhead_bytes() - besides < 2_000,
        "the record itself is not counted"
    );
    let (wal, _) = Wal::<NumberedTestRecord>::open(&mut disk, options(), &mut |_| Ok(())).unwrap();
    assert_eq!(wal.overhead_bytes(), 0, "counts since the log was opened");
    assert_eq!(wal.bytes_per_record_from(1), (100 * 512 + 51_200) / 101);
    let last = wal.bytes_per_record_from(wal.last_index());
    assert!((512..=51_200).contains(&last), "{last}");
}

/// Regression: the write that needed space was completed by another call of `compact` before the next retry. Then there
/// was nothing to retry, and the disk counted as full forever: a leader with a full disk rejects submissions, and so
/// wrote nothing that would have ended this state (seed 3010 of the simulator).
#[test_support::test]
fn disk_is_not_full_once_nothing_waits_for_space() {
    let (mut disk, mut wal) = four_segments();
    let last = wal.last_index();
    drive(&mut wal, &mut disk);
    disk.fail_next(DiskErrorKind::Full);
    wal.compact(last - 1);
    assert_eq!(drive(&mut wal, &mut disk), vec![WalEvent::Full(true)]);
    wal.compact(last);
    let mut events = drive(&mut wal, &mut disk);
    events.extend(wal.retry());
    events.extend(drive(&mut wal, &mut disk));
    assert_eq!(events, vec![WalEvent::Full(false)]);
    assert_eq!(wal.retry(), None);
}

/// A disk without any space: only existing files can be overwritten.
struct MockFullDisk<'a>(&'a mut MemoryDisk);

impl DiskBackend for MockFullDisk<'_> {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        if matches!(op, DiskIoOp::Create { .. } | DiskIoOp::Replace { .. }) {
            return Err(DiskError {
                kind: DiskErrorKind::Full,
                message: format!("no space for {op:?}"),
            });
        }
        self.0.limit_to(0);
        self.0.execute(op)
    }
}

#[test_support::test]
fn compacted_log_can_be_opened_and_written_to_on_a_full_disk() {
    let (mut disk, mut wal) = four_segments();
    let last = wal.last_index();
    wal.compact(last - 1);
    drive(&mut wal, &mut disk);
    let mut full = MockFullDisk(&mut disk);
    let mut wal = open(&mut full).unwrap().wal;
    let ticket = wal.append(WalAppend {
        state: Some(Bytes::from_static(b"a vote")),
        ..WalAppend::default()
    });
    let mut events = Vec::new();
    while let Some((id, op)) = wal.next_op() {
        events.extend(wal.complete(id, full.execute(&op)).unwrap());
    }
    assert!(events.contains(&WalEvent::Persisted(ticket)), "{events:?}");
}

#[test_support::test]
fn log_on_a_full_disk_can_be_compacted() {
    let (mut disk, mut wal) = four_segments();
    let last = wal.last_index();
    disk.limit_to(disk.used_bytes() + 500);
    for _ in 0..3 {
        append(&mut wal, 1 << 20);
    }
    assert!(drive(&mut wal, &mut disk).contains(&WalEvent::Full(true)));
    wal.compact(last);
    drive(&mut wal, &mut disk);
    assert_eq!(wal.retry(), None);
    let events = drive(&mut wal, &mut disk);
    assert!(events.contains(&WalEvent::Full(false)), "{events:?}");
    assert!(!wal.is_pending());
    assert_eq!(open(&mut disk).unwrap().recovery.first_index, last + 1);
}
