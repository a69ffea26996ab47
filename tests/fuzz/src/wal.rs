//! Recovers a log from arbitrary bytes, with the records of nodes and of replicators. A recovered log must
//! accept another record, and must have the same contents when it is opened again.
//!
//! Chunks of kind 0 to 3 are whole segments, from segment 1 on. Chunks of other kinds are the payloads of a
//! first segment with valid CRCs, which replaces a chunk of kind 0.

use bytes::Bytes;
use raftlog_application::entry::{LogEntry, Payload};
use raftlog_history::OperationRecord;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_replicator::core::LogOperation;
use raftlog_storage::fuzzing::{segment, segment_name};
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, Wal, WalAppend, WalEvent, WalOptions, WalRecord, WalReplayItem};

use crate::chunks;

/// The owner of the log.
pub const OWNER: u64 = 7;
const VOLUME_BYTES: u64 = 16 << 20;
/// The record of an operation has 63 bits for its index.
const OPERATION_INDEX_MAX: u64 = u64::MAX >> 1;

/// The entry point of this fuzz target.
pub fn wal(data: &[u8]) {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let mut payloads = Vec::new();
    for chunk in chunks(data) {
        if chunk.kind < 4 {
            disk.overwrite(segment_name(u64::from(chunk.kind) + 1), 0, &chunk.bytes);
        } else {
            payloads.push(chunk.bytes);
        }
    }
    if !payloads.is_empty() {
        disk.overwrite(segment_name(1), 0, &segment(OWNER, &payloads));
    }
    check_recovery(disk.clone(), u64::MAX, |log_index| LogEntry {
        log_index: LogIndex(log_index),
        term: Term(1),
        operation_index: OperationIndex(0),
        running_hash: 0,
        payload: Payload::Noop,
    });
    check_recovery(disk, OPERATION_INDEX_MAX, |index| {
        OperationRecord(LogOperation {
            index: OperationIndex(index),
            term: Term(1),
            running_hash: 0,
            data: Bytes::from_static(b"one more"),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        })
    });
}

fn check_recovery<R: WalRecord + PartialEq + std::fmt::Debug>(
    mut disk: MemoryDisk,
    index_max: u64,
    record: impl Fn(u64) -> R,
) {
    let Some((mut wal, before)) = open::<R>(&mut disk) else {
        return;
    };
    let last: u64 = wal.last_index().into();
    if last == index_max {
        return;
    }
    let more = record(last + 1);
    let ticket = wal.append(WalAppend {
        records: vec![more.clone()],
        ..WalAppend::default()
    });
    let mut persisted = false;
    while let Some((id, op)) = wal.next_op() {
        let result = disk.execute(&op);
        let Ok(events) = wal.complete(id, result) else {
            return;
        };
        persisted |= events.contains(&WalEvent::Persisted(ticket));
        if wal.is_full_disk() {
            return;
        }
    }
    assert!(persisted, "the disk had room, and no write failed");
    let (_, after) = open::<R>(&mut disk).expect("a recovered log can be opened again");
    let mut expected = before;
    expected.push(WalReplayItem::Record(more));
    assert_eq!(after, expected);
}

fn open<R: WalRecord>(disk: &mut MemoryDisk) -> Option<(Wal<R>, Vec<WalReplayItem<R>>)> {
    let mut visits = Vec::new();
    let opened = Wal::open(disk, WalOptions::new(OWNER), &mut |visit| {
        visits.push(visit);
        Ok(())
    });
    let (wal, _) = opened.ok()?;
    Some((wal, visits))
}
