//! Reads of a few records in long batches.

use std::ops::RangeInclusive;

use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskIoOp, FatalStorageError, Wal, WalAppend, WalEvent};

use super::{VOLUME_BYTES, drive, open};
use crate::numbered::NumberedTestRecord;

fn records(indexes: RangeInclusive<u64>, version: u8) -> Vec<NumberedTestRecord> {
    let record = |index| NumberedTestRecord {
        index,
        data: vec![version; usize::try_from(index % 200).unwrap()].into(),
    };
    indexes.map(record).collect()
}

fn append(wal: &mut Wal<NumberedTestRecord>, truncate_from: Option<u64>, records: Vec<NumberedTestRecord>) {
    wal.append(WalAppend {
        truncate_from,
        records,
        state: Some("state".into()),
    });
}

/// Returns the records, and the number of bytes that were read from disk.
pub(super) fn read(
    wal: &mut Wal<NumberedTestRecord>,
    disk: &mut MemoryDisk,
    indexes: RangeInclusive<u64>,
) -> Result<(Vec<NumberedTestRecord>, usize), FatalStorageError> {
    read_at_most(wal, disk, indexes, usize::MAX)
}

pub(super) fn read_at_most(
    wal: &mut Wal<NumberedTestRecord>,
    disk: &mut MemoryDisk,
    indexes: RangeInclusive<u64>,
    bytes_max: usize,
) -> Result<(Vec<NumberedTestRecord>, usize), FatalStorageError> {
    assert_eq!(wal.read(1, *indexes.start(), *indexes.end(), bytes_max), None);
    let mut bytes = 0;
    loop {
        let (id, op) = wal.next_op().expect("the read goes on");
        if let DiskIoOp::Read { length, .. } = op {
            bytes += length;
        }
        if let Some(WalEvent::Read { records, .. }) = wal.complete(id, disk.execute(&op))?.pop() {
            return Ok((records, bytes));
        }
    }
}

#[test_support::test]
fn a_record_is_read_and_checked_without_the_rest_of_its_batch() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    append(&mut wal, None, records(1..=3_000, 1));
    drive(&mut wal, &mut disk);
    for is_reopened in [false, true] {
        if is_reopened {
            (wal, ..) = open(&mut disk);
        }
        for index in 1..=3_000 {
            let (found, bytes) = read(&mut wal, &mut disk, index..=index).unwrap();
            assert_eq!(found, records(index..=index, 1));
            assert!(bytes < 9 << 10, "{bytes} bytes for record {index}");
        }
        assert_eq!(
            read(&mut wal, &mut disk, 2..=2_999).unwrap().0,
            records(2..=2_999, 1)
        );
    }
    let name = disk
        .names()
        .into_iter()
        .find(|name| name.to_string().starts_with("log-0"));
    assert!(disk.corrupt_byte(name.unwrap(), 700));
    let fatal = read(&mut wal, &mut disk, 1..=1).unwrap_err().to_string();
    assert!(fatal.contains("is corrupt at offset 512"), "{fatal}");
}

#[test_support::test]
fn a_map_never_returns_a_record_that_was_replaced() {
    for is_truncated_first in [false, true] {
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let (mut wal, ..) = open(&mut disk);
        append(&mut wal, None, records(1..=1_000, 1));
        drive(&mut wal, &mut disk);
        if is_truncated_first {
            append(&mut wal, Some(500), Vec::new());
            drive(&mut wal, &mut disk);
        }
        append(
            &mut wal,
            (!is_truncated_first).then_some(500),
            records(500..=1_000, 2),
        );
        let expected = [records(498..=499, 1), records(500..=501, 2)].concat();
        let (while_pending, _) = read(&mut wal, &mut disk, 498..=501).unwrap();
        assert!(expected.starts_with(&while_pending), "{while_pending:?}");
        drive(&mut wal, &mut disk);
        for _ in 0..2 {
            assert_eq!(read(&mut wal, &mut disk, 498..=501).unwrap().0, expected);
            assert_eq!(
                read(&mut wal, &mut disk, 600..=600).unwrap().0,
                records(600..=600, 2)
            );
        }
    }
}
