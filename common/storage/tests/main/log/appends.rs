//! Appends and their batches, and full disks.

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskErrorKind, Wal, WalAppend, WalEvent, WalOptions, WalReplayItem};

use super::{
    VOLUME_BYTES, append_all, append_large, drive, log_with_a_prepared_segment, open, options, segments,
    small,
};
use crate::numbered::NumberedTestRecord;

/// Regression: the state came first, and its commit index covered records that the same append was to replace.
#[test_support::test]
fn state_follows_the_records_of_its_append() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    append_all(&mut wal, None, 1..=2);
    let state = Bytes::from_static(b"record 2 is committed");
    wal.append(WalAppend {
        truncate_from: Some(2),
        records: vec![small(2)],
        state: Some(state.clone()),
    });
    drive(&mut wal, &mut disk);
    let again = [
        WalReplayItem::Truncate(2),
        WalReplayItem::Record(small(2)),
        WalReplayItem::State(state),
    ];
    assert!(open(&mut disk).2.ends_with(&again));
}

#[test_support::test]
fn appends_during_a_write_share_a_batch() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    drive(&mut wal, &mut disk);
    let record = |index| NumberedTestRecord {
        index,
        data: Bytes::from_static(b"x"),
    };
    wal.append(WalAppend {
        records: vec![record(1)],
        ..WalAppend::default()
    });
    let (id, op) = wal.next_op().unwrap();
    for index in 2..=65 {
        wal.append(WalAppend {
            records: vec![record(index)],
            ..WalAppend::default()
        });
        assert_eq!(wal.next_op(), None);
    }
    assert_eq!(
        wal.complete(id, disk.execute(&op)).unwrap(),
        vec![WalEvent::Persisted(1)]
    );
    let syncs = disk.fsyncs();
    assert_eq!(drive(&mut wal, &mut disk), vec![WalEvent::Persisted(65)]);
    assert_eq!(disk.fsyncs(), syncs + 1);
}

/// A start keeps the prepared segment, and changes its size to the current size of segments.
#[test_support::test]
fn prepared_segment_is_kept_by_a_start() {
    let mut disk = log_with_a_prepared_segment();
    let names = segments(&disk);
    let larger = WalOptions {
        segment_bytes: Some(16 << 20),
        ..options()
    };
    let (mut wal, recovery) = Wal::<NumberedTestRecord>::open(&mut disk, larger, &mut |_| Ok(())).unwrap();
    assert_eq!(
        (segments(&disk), recovery.segments),
        (names.clone(), names.len() - 1)
    );
    // A single batch that only fits into a larger segment.
    let ticket = append_large(&mut wal, 1 << 20, 3);
    assert!(drive(&mut wal, &mut disk).contains(&WalEvent::Persisted(ticket)));
    assert!(disk.content(*names.last().unwrap()).unwrap().len() > 3 << 20);
    assert_eq!(open(&mut disk).1.last_index, wal.last_index());
}

#[test_support::test]
fn failed_write_is_fatal_and_names_the_file() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    drive(&mut wal, &mut disk);
    wal.append(WalAppend {
        state: Some(Bytes::from_static(b"s")),
        ..WalAppend::default()
    });
    let (id, op) = wal.next_op().unwrap();
    disk.fail_next(DiskErrorKind::Failed);
    let fatal = wal.complete(id, disk.execute(&op)).unwrap_err().to_string();
    assert!(
        fatal.contains("cannot write log-0000000000000001 at offset 512"),
        "{fatal}"
    );
}

#[test_support::test]
fn full_disk_is_reported_before_the_preallocated_space_is_used_up() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    drive(&mut wal, &mut disk);
    disk.limit_to(disk.used_bytes());
    let mut persisted_while_full = 0;
    let mut full = false;
    for index in 1..=200 {
        let record = NumberedTestRecord {
            index,
            data: Bytes::from(vec![2; 400]),
        };
        let ticket = wal.append(WalAppend {
            records: vec![record],
            ..WalAppend::default()
        });
        let events = drive(&mut wal, &mut disk);
        full |= events.contains(&WalEvent::Full(true));
        persisted_while_full += usize::from(full && events.contains(&WalEvent::Persisted(ticket)));
    }
    assert!(full && wal.is_full_disk());
    assert!(persisted_while_full > 20, "{persisted_while_full}");
    assert!(wal.is_pending());
    assert_eq!(wal.retry(), None);
    assert_eq!(drive(&mut wal, &mut disk), Vec::new(), "it is still full");
    disk.limit_to(VOLUME_BYTES);
    assert_eq!(wal.retry(), None);
    let events = drive(&mut wal, &mut disk);
    assert!(
        events.contains(&WalEvent::Full(false)) && events.contains(&WalEvent::Persisted(200)),
        "{events:?}"
    );
}

#[test_support::test]
fn write_that_fails_on_a_full_disk_is_repeated_at_the_same_offset() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    drive(&mut wal, &mut disk);
    wal.append(WalAppend {
        state: Some(Bytes::from_static(b"s")),
        ..WalAppend::default()
    });
    let (id, first) = wal.next_op().unwrap();
    disk.fail_next(DiskErrorKind::Full);
    assert_eq!(
        wal.complete(id, disk.execute(&first)).unwrap(),
        vec![WalEvent::Full(true)]
    );
    assert_eq!(wal.next_op(), None);
    assert_eq!(wal.retry(), None);
    let (id, again) = wal.next_op().unwrap();
    assert_eq!(first, again);
    let events = wal.complete(id, disk.execute(&again)).unwrap();
    assert_eq!(events, vec![WalEvent::Persisted(1), WalEvent::Full(false)]);
}
