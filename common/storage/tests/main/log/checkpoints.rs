//! Logs that are opened from a checkpoint.

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{
    DataFileName, DiskBackend, DiskIoOp, Wal, WalAppend, WalEvent, WalOptions, WalRecoveryReport,
    WalReplayItem,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{VOLUME_BYTES, append_large, drive, open, options, segments};
use crate::numbered::NumberedTestRecord;
use crate::seeds::{FailedSeedReporter, seeds};

const CHECKPOINT: DataFileName = DataFileName::named("checkpoint");
const SHORT_LOG_BYTES: u64 = 8 << 20;

/// Opens the log from its checkpoint, and returns the records that were passed on.
pub(super) fn resume(
    disk: &mut MemoryDisk,
    skip_through: u64,
) -> Result<
    (
        Wal<NumberedTestRecord>,
        WalRecoveryReport,
        Vec<NumberedTestRecord>,
    ),
    String,
> {
    let options = WalOptions {
        skip_through: Some(skip_through),
        short_log_bytes: SHORT_LOG_BYTES,
        ..options()
    };
    let mut visits = Vec::new();
    let opened = Wal::open(disk, options, &mut |visit| {
        visits.push(visit);
        Ok(())
    });
    let (wal, recovery) = opened.map_err(|error| error.to_string())?;
    Ok((wal, recovery, records_of(visits)))
}

fn records_of(visits: Vec<WalReplayItem<NumberedTestRecord>>) -> Vec<NumberedTestRecord> {
    let mut records: Vec<NumberedTestRecord> = Vec::new();
    for visit in visits {
        match visit {
            WalReplayItem::Record(record) => records.push(record),
            WalReplayItem::Truncate(from) => records.retain(|record| record.index < from),
            WalReplayItem::State(_) => {}
        }
    }
    records
}

pub(super) fn verify(wal: &mut Wal<NumberedTestRecord>, disk: &mut MemoryDisk) -> Result<(), String> {
    wal.verify_in_background();
    while let Some((id, op)) = wal.next_op() {
        wal.complete(id, disk.execute(&op))
            .map_err(|fatal| fatal.to_string())?;
    }
    assert_eq!(wal.unverified_bytes(), 0);
    Ok(())
}

/// A log of several segments with records of 50 kB, and with a checkpoint near its end.
fn log_with_checkpoint(records: u64) -> MemoryDisk {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = resume(&mut disk, u64::MAX).unwrap();
    for _ in 0..records {
        wal.checkpoint(wal.last_index());
        append_large(&mut wal, 50_000, 1);
        drive(&mut wal, &mut disk);
    }
    disk
}

#[test_support::test]
fn checkpoint_leads_to_the_same_log_as_reading_everything() {
    for seed in seeds(8) {
        let _replay = FailedSeedReporter(seed);
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let (mut wal, ..) = resume(&mut disk, u64::MAX).unwrap();
        let mut committed = 0;
        let mut skipped = 0;
        for _ in 0..8 {
            for _ in 0..random.random_range(1..60) {
                drive(&mut wal, &mut disk);
                if random.random_ratio(1, 3) {
                    committed = random.random_range(committed..=wal.last_index());
                }
                wal.checkpoint(committed);
                for _ in 0..random.random_range(1..3) {
                    let next = wal.last_index() + 1;
                    let from = random
                        .random_ratio(1, 5)
                        .then(|| random.random_range(committed + 1..=next));
                    let first = from.unwrap_or(next);
                    let records =
                        (first..first + random.random_range(0..4)).map(|index| NumberedTestRecord {
                            index,
                            data: vec![random.random(); random.random_range(1..30_000)].into(),
                        });
                    wal.append(WalAppend {
                        truncate_from: from,
                        records: records.collect(),
                        state: random.random_ratio(1, 9).then(|| Bytes::from(next.to_string())),
                    });
                }
            }
            let in_flight: Vec<DiskIoOp> = std::iter::from_fn(|| wal.next_op()).map(|(_, op)| op).collect();
            disk.power_failure(&in_flight, random);
            let (resumed, recovery, visited) = resume(&mut disk, u64::MAX).unwrap();
            let (_, whole, visits) = open(&mut disk);
            let records = records_of(visits);
            wal = resumed;
            skipped = recovery.skipped_through;
            let expected = WalRecoveryReport {
                skipped_through: skipped,
                dropped_tail: recovery.dropped_tail,
                ..whole
            };
            assert_eq!(recovery, expected);
            assert_eq!(visited, records[usize::try_from(skipped).unwrap()..]);
            for record in records.iter().rev().step_by(7) {
                assert_eq!(wal.read(1, record.index, record.index, 1), None);
                let records = vec![record.clone()];
                assert_eq!(drive(&mut wal, &mut disk), [WalEvent::Read { id: 1, records }]);
            }
            verify(&mut wal, &mut disk).unwrap();
        }
        assert!(skipped > 0);
    }
}

#[test_support::test]
fn opening_reads_no_more_of_a_longer_log() {
    for records in [50, 500] {
        let (wal, recovery, visited) = resume(&mut log_with_checkpoint(records), u64::MAX).unwrap();
        let read = recovery.bytes - wal.unverified_bytes();
        assert!(
            visited.len() < 10 && read < 500_000,
            "{} records, {read} bytes",
            visited.len()
        );
    }
}

#[test_support::test]
fn whole_log_is_read_if_the_checkpoint_does_not_fit() {
    let skipped = |disk: &mut MemoryDisk, through| resume(disk, through).unwrap().1.skipped_through;
    let mut disk = log_with_checkpoint(100);
    assert!(skipped(&mut disk, u64::MAX) > 90);
    assert_eq!(skipped(&mut disk, 90), 0, "the caller needs earlier records");
    assert!(disk.corrupt_byte(CHECKPOINT, 70));
    assert_eq!(skipped(&mut disk, u64::MAX), 0);

    let mut disk = log_with_checkpoint(100);
    let (mut wal, ..) = open(&mut disk);
    wal.compact(60);
    drive(&mut wal, &mut disk);
    assert_eq!(skipped(&mut disk, u64::MAX), 60, "the log was compacted since");
}

/// Opens the log, and verifies it until this many bytes are read. Returns the unverified bytes before and after, and the bytes read.
fn verify_a_part(disk: &mut MemoryDisk, bytes_max: u64) -> (u64, u64, u64) {
    let (mut wal, ..) = resume(disk, u64::MAX).unwrap();
    let before = wal.unverified_bytes();
    let mut bytes = 0;
    wal.verify_in_background();
    while bytes < bytes_max
        && let Some((id, op)) = wal.next_op()
    {
        assert!(
            !matches!(op, DiskIoOp::Read { .. }),
            "a write would wait for {op:?}"
        );
        if let DiskIoOp::Scan { length, .. } = op {
            bytes += length as u64;
        }
        wal.complete(id, disk.execute(&op)).unwrap();
    }
    (before, wal.unverified_bytes(), bytes)
}

#[test_support::test]
fn verification_of_a_long_log_continues_after_a_restart() {
    let mut disk = log_with_checkpoint(500);
    let (all, left, _) = verify_a_part(&mut disk, 15 << 20);
    let mut corrupt = disk.clone();
    let (resumed, none, read) = verify_a_part(&mut disk, u64::MAX);
    assert!(
        (left..left + (4 << 20)).contains(&resumed),
        "{resumed} after {left} of {all}"
    );
    assert_eq!((none, read), (0, resumed));
    assert_eq!(verify_a_part(&mut disk, 0).0, all, "the next round begins");
    assert!(corrupt.corrupt_byte(DataFileName::named("verified"), 16));
    assert_eq!(verify_a_part(&mut corrupt, 0).0, all);
}

#[test_support::test]
fn short_log_is_verified_completely_after_each_start() {
    let mut disk = log_with_checkpoint(160);
    let (all, left, _) = verify_a_part(&mut disk, 7 << 20);
    assert!(left < all / 4);
    assert_eq!(verify_a_part(&mut disk, u64::MAX), (all, 0, all));
}

#[test_support::test]
fn corruption_of_skipped_batches_is_found() {
    let mut disk = log_with_checkpoint(100);
    let files = segments(&disk);
    for (file, offset) in [
        (files[0], 3),
        (files[0], 530),
        (files[1], 1 << 20),
        (files[2], 2000),
    ] {
        assert!(disk.corrupt_byte(file, offset));
        let (mut wal, ..) = resume(&mut disk, u64::MAX).unwrap();
        let why = verify(&mut wal, &mut disk).unwrap_err();
        assert!(why.contains(&format!("{file} is corrupt at offset")), "{why}");
        assert!(why.contains("to replace this member"), "{why}");
        // This restores the byte.
        assert!(disk.corrupt_byte(file, offset));
    }
    disk.truncate(files[1], 1 << 20);
    let why = resume(&mut disk, u64::MAX).unwrap_err();
    assert!(
        why.contains(&format!("{} is corrupt at offset 1048576", files[1])),
        "{why}"
    );
    for file in files {
        disk.remove(file);
    }
    assert!(resume(&mut disk, u64::MAX).unwrap_err().contains("it is missing"));
}
