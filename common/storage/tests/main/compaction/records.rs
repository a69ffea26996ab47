//! The records that remain after a compaction.

use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskIoOp, WalAppend, WalEvent};

use super::{append, four_segments, numbered, open};
use crate::log::{VOLUME_BYTES, drive};

#[test_support::test]
fn log_can_start_at_any_index_after_a_snapshot() {
    // An empty log, and a log with records.
    for records in [0, 60] {
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let mut wal = open(&mut disk).unwrap().wal;
        for _ in 0..records {
            append(&mut wal, 50_000);
        }
        drive(&mut wal, &mut disk);
        wal.compact(1000);
        assert_eq!((wal.first_index(), wal.last_index()), (0, 1000));
        append(&mut wal, 100);
        let before = disk.clone();
        drive(&mut wal, &mut disk);
        let recovery = open(&mut disk).unwrap().recovery;
        assert_eq!(
            (
                recovery.compacted_through,
                recovery.first_index,
                recovery.last_index
            ),
            (1000, 1001, 1001)
        );
        let recovery = open(&mut before.clone()).unwrap().recovery;
        assert_eq!((recovery.compacted_through, recovery.last_index), (0, records));
    }
}

#[test_support::test]
fn read_in_progress_ends_before_dropped_records() {
    let (mut disk, mut wal) = four_segments();
    let last = wal.last_index();
    assert_eq!(wal.read(1, 1, last, usize::MAX), None);
    assert_eq!(wal.read(2, last, last, usize::MAX), None);
    let mut reads = Vec::new();
    let mut events = Vec::new();
    while let Some((id, op)) = wal.next_op() {
        if matches!(op, DiskIoOp::Read { .. }) {
            reads.push((id, op));
        } else {
            events.extend(wal.complete(id, disk.execute(&op)).unwrap());
        }
    }
    wal.compact(last - 1);
    events.extend(drive(&mut wal, &mut disk));
    for (id, op) in reads {
        events.extend(wal.complete(id, disk.execute(&op)).unwrap());
    }
    events.extend(drive(&mut wal, &mut disk));
    assert!(events.contains(&WalEvent::Read {
        id: 1,
        records: Vec::new()
    }));
    assert!(events.contains(&WalEvent::Read {
        id: 2,
        records: vec![numbered(last, 50_000)]
    }));
    assert_eq!(wal.read(3, last - 1, last, 1), Some(Vec::new()));
}

#[test_support::test]
fn truncation_of_compacted_records_panics() {
    let panic = std::panic::catch_unwind(|| {
        let (_, mut wal) = four_segments();
        wal.compact(10);
        wal.append(WalAppend {
            truncate_from: Some(10),
            ..WalAppend::default()
        });
    });
    let message = panic.unwrap_err().downcast::<String>().unwrap();
    assert!(
        message.contains("were compacted: the log cannot be truncated"),
        "{message}"
    );
}
