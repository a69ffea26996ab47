//! Reads of records that are on disk.

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, WalAppend, WalEvent};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::{VOLUME_BYTES, append_all, drive, long_log, open, small};
use crate::numbered::NumberedTestRecord;

#[test_support::test]
fn corruption_found_by_a_read_is_fatal() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let (mut disk, _) = long_log(&mut random);
    let (mut wal, ..) = open(&mut disk);
    let name = disk.names()[0];
    assert!(disk.corrupt_byte(name, 600));
    assert_eq!(wal.read(1, 1, 1, 1), None);
    let fatal = loop {
        let (id, op) = wal.next_op().expect("the read goes on");
        if let Err(fatal) = wal.complete(id, disk.execute(&op)) {
            break fatal.to_string();
        }
    };
    assert!(
        fatal.contains(&format!("{name} is corrupt at offset 512")),
        "{fatal}"
    );
}

/// Regression: an index entry may refer to the middle of a batch, after a truncation. The read skipped this batch.
#[test_support::test]
fn records_after_a_truncation_in_the_same_batch_can_be_read() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    append_all(&mut wal, None, 1..=3);
    drive(&mut wal, &mut disk);
    append_all(&mut wal, None, 4..=6);
    append_all(&mut wal, Some(5), 5..=8);
    drive(&mut wal, &mut disk);
    assert_eq!(wal.read(1, 2, 8, usize::MAX), None);
    let read: Vec<NumberedTestRecord> = (2..=8).map(small).collect();
    assert_eq!(
        drive(&mut wal, &mut disk),
        vec![WalEvent::Read { id: 1, records: read }]
    );
}

/// Regression: the index does not contain records that are queued after a truncation. The read continued with the
/// records that they replace.
#[test_support::test]
fn records_replaced_by_a_queued_truncation_are_not_read() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    append_all(&mut wal, None, 1..=6);
    drive(&mut wal, &mut disk);
    let replaced = NumberedTestRecord {
        index: 4,
        data: Bytes::from_static(b"new"),
    };
    wal.append(WalAppend {
        truncate_from: Some(4),
        records: vec![replaced.clone()],
        ..WalAppend::default()
    });
    assert_eq!(wal.read(1, 2, 6, usize::MAX), None);
    let events = drive(&mut wal, &mut disk);
    let Some(WalEvent::Read { records, .. }) =
        events.iter().find(|event| matches!(event, WalEvent::Read { .. }))
    else {
        panic!("no answer in {events:?}");
    };
    assert!(
        records.starts_with(&[small(2), small(3)]) && !records.contains(&small(4)),
        "{records:?}"
    );
    assert_eq!(wal.read(2, 4, 4, usize::MAX), None);
    assert_eq!(
        drive(&mut wal, &mut disk),
        vec![WalEvent::Read {
            id: 2,
            records: vec![replaced]
        }]
    );
}
