//! Logs on a simulated disk.

mod appends;
mod checkpoints;
mod corruption;
mod crashes;
mod maps;
mod reads;
mod reserve;
mod single_reads;
mod suspect_tail;
mod truncated_files;

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{
    DataFileName, DiskBackend, Wal, WalAppend, WalAppendTicket, WalEvent, WalOptions, WalRecord,
    WalRecoveryReport, WalReplayItem,
};
use rand::{Rng, RngExt};
use rand_chacha::ChaCha8Rng;

use crate::dying_disk::CrashingDisk;
use crate::numbered::NumberedTestRecord;

const OWNER: u64 = 0xabcd;

pub(crate) const VOLUME_BYTES: u64 = 1 << 30;

pub(crate) fn options() -> WalOptions {
    WalOptions {
        segment_bytes: Some(0),
        fill_ahead_bytes: 64 << 10,
        index_stride_bytes: 8 << 10,
        ..WalOptions::new(OWNER)
    }
}

/// Opens the log, and dies at the given change. Returns whether the process died.
fn die_while_opening(disk: &mut MemoryDisk, changes: usize, power: bool, random: &mut ChaCha8Rng) -> bool {
    let mut dying = CrashingDisk {
        disk,
        changes_left: changes,
        died_at: None,
    };
    let opened = Wal::<NumberedTestRecord>::open(&mut dying, options(), &mut |_| Ok(()));
    let Some(op) = dying.died_at else {
        opened.unwrap_or_else(|error| panic!("it opens: {error}"));
        return false;
    };
    if power {
        disk.power_failure(&[op], random);
    } else {
        disk.kill(&[op], random);
    }
    true
}

fn open(
    disk: &mut MemoryDisk,
) -> (
    Wal<NumberedTestRecord>,
    WalRecoveryReport,
    Vec<WalReplayItem<NumberedTestRecord>>,
) {
    let mut visits = Vec::new();
    let (wal, recovery) = Wal::open(disk, options(), &mut |visit| {
        visits.push(visit);
        Ok(())
    })
    .unwrap_or_else(|error| panic!("it opens: {error}"));
    (wal, recovery, visits)
}

/// An fsynced log of small records in several segments.
fn long_log(random: &mut ChaCha8Rng) -> (MemoryDisk, Vec<WalReplayItem<NumberedTestRecord>>) {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    let mut visits = Vec::new();
    while wal.segments() < 3 {
        let index = wal.last_index() + 1;
        let mut data = vec![7; random.random_range(1..100_000)];
        random.fill_bytes(data.get_mut(..1).expect("there is one"));
        let record = NumberedTestRecord {
            index,
            data: data.into(),
        };
        visits.push(WalReplayItem::Record(record.clone()));
        wal.append(WalAppend {
            records: vec![record],
            ..WalAppend::default()
        });
        drive(&mut wal, &mut disk);
    }
    (disk, visits)
}

pub(crate) fn drive<R: WalRecord>(wal: &mut Wal<R>, disk: &mut MemoryDisk) -> Vec<WalEvent<R>> {
    let mut events = Vec::new();
    while let Some((id, op)) = wal.next_op() {
        let result = disk.execute(&op);
        events.extend(wal.complete(id, result).expect("nothing failed"));
    }
    events
}

fn small(index: u64) -> NumberedTestRecord {
    NumberedTestRecord {
        index,
        data: Bytes::from(index.to_string()),
    }
}

fn append_all(
    wal: &mut Wal<NumberedTestRecord>,
    truncate_from: Option<u64>,
    indexes: std::ops::RangeInclusive<u64>,
) {
    wal.append(WalAppend {
        truncate_from,
        records: indexes.map(small).collect(),
        ..WalAppend::default()
    });
}

fn append_large(wal: &mut Wal<NumberedTestRecord>, bytes: usize, count: u64) -> WalAppendTicket {
    let first = wal.last_index() + 1;
    let record = |index| NumberedTestRecord {
        index,
        data: Bytes::from(vec![1; bytes]),
    };
    wal.append(WalAppend {
        records: (first..first + count).map(record).collect(),
        ..WalAppend::default()
    })
}

fn segments(disk: &MemoryDisk) -> Vec<DataFileName> {
    let names = disk.names().into_iter();
    names
        .filter(|name| name.to_string().starts_with("log-0"))
        .collect()
}

/// The length of a segment up to its last sector with data.
fn used_bytes_of(disk: &MemoryDisk, name: DataFileName) -> usize {
    let content = disk.content(name).expect("it is there");
    content
        .iter()
        .rposition(|&byte| byte != 0)
        .expect("a header")
        .next_multiple_of(512)
}

/// A log in two segments. Its last batches were written after the third segment was prepared.
fn log_with_a_prepared_segment() -> MemoryDisk {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    while wal.segments() < 3 {
        append_large(&mut wal, 20_000, 1);
        drive(&mut wal, &mut disk);
    }
    append_large(&mut wal, 5000, 1);
    drive(&mut wal, &mut disk);
    disk
}

fn assert_rejected(disk: &mut MemoryDisk, because: &str) {
    let rejected = Wal::<NumberedTestRecord>::open(disk, options(), &mut |_| Ok(()))
        .expect_err("corruption")
        .to_string();
    assert!(rejected.contains(because), "{rejected}");
}
