//! The maps of segments, by which reads cost little.

use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DataFileName, DiskBackend, DiskErrorKind, DiskIoOp, Wal, WalAppend, WalOptions};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::checkpoints::{resume, verify};
use super::single_reads::{read, read_at_most};
use super::{VOLUME_BYTES, drive, open, options};
use crate::numbered::NumberedTestRecord;
use crate::seeds::{FailedSeedReporter, seeds};

/// Maximum number of bytes that are read from the disk for a small record.
const READ_BYTES_MAX: usize = 48 << 10;
const RECORDS: u64 = 24_000;

fn record(index: u64) -> NumberedTestRecord {
    let data = vec![index.to_le_bytes()[0]; 256].into();
    NumberedTestRecord { index, data }
}

/// Appends records up to `last`, this many in a batch.
fn fill(wal: &mut Wal<NumberedTestRecord>, disk: &mut MemoryDisk, last: u64, per_batch: u64) {
    while wal.last_index() < last {
        let first = wal.last_index() + 1;
        wal.checkpoint(first - 1);
        wal.append(WalAppend {
            records: (first..=last.min(first + per_batch - 1)).map(record).collect(),
            state: Some("state".into()),
            ..WalAppend::default()
        });
        drive(wal, disk);
    }
}

/// A log of several segments, whose sparse index is as coarse as that of a very long log.
fn log(per_batch: u64) -> (Wal<NumberedTestRecord>, MemoryDisk) {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let options = WalOptions {
        index_stride_bytes: 1 << 30,
        skip_through: Some(u64::MAX),
        ..options()
    };
    let (mut wal, _) = Wal::open(&mut disk, options, &mut |_| Ok(())).unwrap();
    fill(&mut wal, &mut disk, RECORDS, per_batch);
    (wal, disk)
}

fn maps(disk: &MemoryDisk) -> Vec<DataFileName> {
    let names = disk.names().into_iter();
    names
        .filter(|name| name.to_string().starts_with("map-"))
        .collect()
}

/// The most bytes that one of some single records costs.
fn highest_cost(wal: &mut Wal<NumberedTestRecord>, disk: &mut MemoryDisk) -> usize {
    let indexes = (wal.first_index()..=wal.last_index()).rev().step_by(331);
    let costs = indexes.map(|index| {
        let (found, bytes) = read(wal, disk, index..=index).unwrap();
        assert_eq!(found, [record(index)]);
        bytes
    });
    costs.max().unwrap()
}

#[test_support::test]
fn a_record_costs_little_however_it_was_written_and_after_a_restart() {
    for per_batch in [2, 50, 110, 3_000] {
        let (mut wal, mut disk) = log(per_batch);
        assert!(highest_cost(&mut wal, &mut disk) < READ_BYTES_MAX, "{per_batch}");
        (wal, ..) = open(&mut disk);
        assert!(highest_cost(&mut wal, &mut disk) < READ_BYTES_MAX, "{per_batch}");
        // The first scans map the skipped part of the current segment.
        (wal, ..) = resume(&mut disk, u64::MAX).unwrap();
        wal.verify_in_background();
        for _ in 0..9 {
            let (id, op) = wal.next_op().unwrap();
            wal.complete(id, disk.execute(&op)).unwrap();
        }
        assert!(highest_cost(&mut wal, &mut disk) < READ_BYTES_MAX, "{per_batch}");
        assert!(wal.unverified_bytes() > 0);
    }
}

#[test_support::test]
fn a_small_record_is_read_without_its_large_neighbours() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    let large = |index| NumberedTestRecord {
        index,
        data: vec![1; 500_000].into(),
    };
    wal.append(WalAppend {
        records: vec![large(1), record(2), large(3)],
        ..WalAppend::default()
    });
    drive(&mut wal, &mut disk);
    for last in [2, 3] {
        let (found, bytes) = read_at_most(&mut wal, &mut disk, 2..=last, 100_000).unwrap();
        assert!(found == [record(2)] && bytes < 1024, "{bytes} bytes");
    }
}

#[test_support::test]
fn a_reader_that_catches_up_reads_the_log_about_once() {
    for (per_batch, has_maps, percent_max) in [(2, true, 110), (3_000, true, 110), (3_000, false, 400)] {
        let (_, mut disk) = log(per_batch);
        for map in maps(&disk).into_iter().filter(|_| !has_maps) {
            disk.remove(map);
        }
        let (mut wal, ..) = open(&mut disk);
        let mut found = Vec::new();
        let mut bytes = 0;
        while (found.len() as u64) < RECORDS {
            let next = found.len() as u64 + 1;
            let (part, read) = read_at_most(&mut wal, &mut disk, next..=RECORDS, 128 << 10).unwrap();
            found.extend(part);
            bytes += read as u64;
        }
        assert!(found.into_iter().eq((1..=RECORDS).map(record)));
        let percent = 100 * bytes / wal.used_bytes();
        assert!(percent < percent_max, "{percent}% for {per_batch}, {has_maps}");
    }
}

#[test_support::test]
fn maps_that_are_missing_corrupt_or_of_other_data_are_built_again() {
    let (_, other) = log(2_900);
    let (_, mut disk) = log(3_000);
    fill(&mut open(&mut disk).0, &mut disk, 2 * RECORDS, 3_000);
    let intact = disk.clone();
    let files = maps(&disk);
    disk.remove(files[0]);
    disk.remove(files[1]);
    disk.overwrite(files[1], 0, other.content(files[1]).unwrap());
    assert!(disk.corrupt_byte(files[2], 20) && disk.corrupt_byte(files[3], 2_000));
    disk.truncate(files[4], 3_000);
    let (mut wal, ..) = open(&mut disk);
    assert!(highest_cost(&mut wal, &mut disk) > READ_BYTES_MAX);
    verify(&mut wal, &mut disk).unwrap();
    assert!(highest_cost(&mut wal, &mut disk) < READ_BYTES_MAX);
    assert!(
        files
            .iter()
            .all(|&file| disk.content(file) == intact.content(file))
    );
}

#[test_support::test]
fn map_for_which_there_was_no_space_is_written_later() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    while wal.last_index() < 9_000 {
        let first = wal.last_index() + 1;
        wal.append(WalAppend {
            records: (first..first + 1_000).map(record).collect(),
            ..WalAppend::default()
        });
        while let Some((id, op)) = wal.next_op() {
            if matches!(op, DiskIoOp::Create { file, .. } if file.to_string().starts_with("map-")) {
                disk.fail_next(DiskErrorKind::Full);
            }
            wal.complete(id, disk.execute(&op)).unwrap();
        }
    }
    assert!(maps(&disk).is_empty() && !wal.is_full_disk());
    wal.verify_in_background();
    fill(&mut wal, &mut disk, 18_000, 1_000);
    assert_eq!(maps(&disk).len(), 2);
    assert!(highest_cost(&mut wal, &mut disk) < READ_BYTES_MAX);
}

#[test_support::test]
fn maps_are_removed_with_their_segments_even_if_another_version_dropped_these() {
    let (mut wal, mut disk) = log(1_000);
    let files = maps(&disk);
    wal.compact(RECORDS);
    drive(&mut wal, &mut disk);
    assert!(files.len() > 1 && maps(&disk).is_empty());
    disk.overwrite(files[0], 0, b"left over");
    drive(&mut open(&mut disk).0, &mut disk);
    assert_eq!(maps(&disk), []);
}

#[test_support::test]
fn reads_return_the_last_version_of_each_record() {
    for seed in seeds(8) {
        let _replay = FailedSeedReporter(seed);
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let (mut wal, ..) = resume(&mut disk, u64::MAX).unwrap();
        let mut records: Vec<NumberedTestRecord> = Vec::new();
        for _ in 0..200 {
            for _ in 0..random.random_range(1..3) {
                if random.random_ratio(1, 4) {
                    let lowest = records.len().saturating_sub(30);
                    records.truncate(random.random_range(lowest..=records.len()));
                }
                let kept = records.len();
                let bytes_max = [50, 2_000, 20_000][random.random_range(0..3)];
                for _ in 0..random.random_range(0..20) {
                    let data = vec![random.random(); random.random_range(0..bytes_max)].into();
                    let index = records.len() as u64 + 1;
                    records.push(NumberedTestRecord { index, data });
                }
                wal.append(WalAppend {
                    truncate_from: Some(kept as u64 + 1),
                    records: records[kept..].to_vec(),
                    state: random.random_ratio(1, 3).then(|| "state".into()),
                });
            }
            drive(&mut wal, &mut disk);
            if random.random_ratio(1, 20) {
                for map in maps(&disk).into_iter().filter(|_| random.random_ratio(1, 3)) {
                    disk.remove(map);
                }
                (wal, ..) = resume(&mut disk, u64::MAX).unwrap();
            }
            if random.random_ratio(1, 20) {
                wal.verify_in_background();
            }
            for _ in 0..records.len().min(4) {
                let first = random.random_range(0..records.len());
                let wanted = &records[first..records.len().min(first + random.random_range(1..400))];
                let mut bytes = 0;
                let bytes_max = random.random_range(1..500_000);
                let fitting = wanted.iter().take_while(|record| {
                    bytes += 8 + record.data.len();
                    bytes <= bytes_max
                });
                let indexes = wanted[0].index..=wanted[wanted.len() - 1].index;
                let (found, _) = read_at_most(&mut wal, &mut disk, indexes, bytes_max).unwrap();
                assert_eq!(found, wanted[..fitting.count().max(1)]);
            }
        }
    }
}
