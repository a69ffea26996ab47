//! Corruption anywhere in the log, and content that does not belong to it.

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskIoOp, Wal, WalAppend, WalOptions, WalRecord, WalReplayItem};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    VOLUME_BYTES, append_all, append_large, assert_rejected, drive, long_log, open, options, segments, small,
    used_bytes_of,
};
use crate::numbered::NumberedTestRecord;
use crate::seeds::{FailedSeedReporter, seeds};

#[test_support::test]
fn corruption_is_never_read_as_data() {
    for seed in seeds(30) {
        let _replay = FailedSeedReporter(seed);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (mut disk, visits) = long_log(&mut random);
        let (_, whole, _) = open(&mut disk);
        let names = segments(&disk);
        let name = names[random.random_range(0..names.len())];
        let length = disk.content(name).unwrap().len();
        let offset = random.random_range(0..length);
        assert!(disk.corrupt_byte(name, offset));
        let mut found = Vec::new();
        let opened = Wal::<NumberedTestRecord>::open(&mut disk, options(), &mut |visit| {
            found.push(visit);
            Ok(())
        });
        assert!(visits.starts_with(&found), "only appended data");
        match opened {
            // Only the last batch can pass as a batch that was never fsynced, or be reported as suspect.
            Ok((_, recovery)) => {
                let lost = whole.batches - recovery.batches;
                assert!(lost <= 1 && (lost == 0 || recovery.suspect_tail || recovery.dropped_tail));
                assert_eq!(found.len() as u64, recovery.last_index);
            }
            Err(error) => {
                let line = error.to_string();
                assert!(line.contains(&name.to_string()) && !line.contains('\n'), "{line}");
            }
        }
    }
}

#[test_support::test]
fn batch_with_another_predecessor_is_not_read_as_data() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    append_all(&mut wal, None, 1..=1);
    drive(&mut wal, &mut disk);
    let mut other = disk.clone();
    let (mut other_wal, ..) = open(&mut other);
    append_all(&mut wal, None, 2..=2);
    drive(&mut wal, &mut disk);
    let different = NumberedTestRecord {
        index: 2,
        data: Bytes::from_static(b"?"),
    };
    other_wal.append(WalAppend {
        records: vec![different],
        ..WalAppend::default()
    });
    drive(&mut other_wal, &mut other);
    append_all(&mut other_wal, None, 3..=3);
    drive(&mut other_wal, &mut other);
    let name = disk.names()[0];
    let third = other.content(name).unwrap()[3 * 512..4 * 512].to_vec();
    disk.overwrite(name, 3 * 512, &third);
    let (_, recovery, visits) = open(&mut disk);
    assert_eq!(
        visits,
        [WalReplayItem::Record(small(1)), WalReplayItem::Record(small(2))]
    );
    assert!(recovery.suspect_tail);
}

#[test_support::test]
fn content_of_another_segment_is_not_read_as_data() {
    let mut random = ChaCha8Rng::seed_from_u64(2);
    let (mut disk, visits) = long_log(&mut random);
    open(&mut disk);
    let names = segments(&disk);
    let old = disk.content(names[0]).unwrap().to_vec();
    let last = *names.last().unwrap();
    let used = usize::try_from(
        Wal::<NumberedTestRecord>::open(&mut disk, options(), &mut |_| Ok(()))
            .unwrap()
            .1
            .bytes,
    )
    .unwrap()
        - names[..names.len() - 1]
            .iter()
            .map(|&name| used_bytes_of(&disk, name))
            .sum::<usize>();
    for shift in [0, 512, 5 * 512] {
        let mut recycled = disk.clone();
        recycled.overwrite(last, used, old.get(512 + shift..).unwrap());
        let (_, recovery, found) = open(&mut recycled);
        assert_eq!(found, visits);
        // No segment was ever dropped here, so no file can have been reused: another cause has written this content.
        assert!(recovery.suspect_tail);
    }
}

/// Regression: if the header of the last batch was missing, the previous batch passed as a batch that was never
/// fsynced. Both were dropped, although they may have been acknowledged.
#[test_support::test]
fn lost_page_in_the_last_two_batches_is_refused() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, ..) = open(&mut disk);
    for _ in 1..=3 {
        append_large(&mut wal, 2000, 1);
        drive(&mut wal, &mut disk);
    }
    // Each batch takes 5 sectors, and the first follows the segment's header. This overwrites the last sector of the
    // second batch and the first sector of the third.
    disk.overwrite(disk.names()[0], 10 * 512, &[0; 1024]);
    assert_rejected(
        &mut disk,
        "offset 3072: batch 2 is corrupt or missing, but batch 3 follows at offset 6144",
    );
}

#[test_support::test]
fn corruption_before_later_batches_is_refused() {
    let mut random = ChaCha8Rng::seed_from_u64(3);
    let (mut disk, _) = long_log(&mut random);
    let names = segments(&disk);
    // A lost page in the middle, a lost segment header, and a missing segment.
    let first = names[0];
    let middle = disk.content(first).unwrap().len() / 2 / 4096 * 4096;
    let mut lost = disk.clone();
    lost.overwrite(first, middle, &[0; 4096]);
    assert_rejected(&mut lost, "is corrupt or missing, but batch");
    let mut headless = disk.clone();
    headless.overwrite(names[1], 0, &[0; 512]);
    assert_rejected(&mut headless, "the segment's header is corrupt");
    disk.execute(&DiskIoOp::Remove { file: first }).unwrap();
    assert_rejected(&mut disk, "it is missing");
}

/// A record that is stored under the index before its own.
#[derive(Debug, Clone)]
struct WrongIndexRecord(NumberedTestRecord);

impl WalRecord for WrongIndexRecord {
    type Index = u64;
    type Error = &'static str;

    fn index(&self) -> u64 {
        self.0.index - 1
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(from: Bytes) -> Result<Self, Self::Error> {
        let stored = NumberedTestRecord::decode(from)?;
        let index = stored.index + 1;
        Ok(Self(NumberedTestRecord { index, ..stored }))
    }
}

/// Regression: the log and its caller continued from different indexes.
#[test_support::test]
fn record_under_another_index_is_refused_by_a_start_and_by_a_read() {
    let mut misplaced = MemoryDisk::new(VOLUME_BYTES);
    let (mut writer, _) = Wal::open(&mut misplaced, options(), &mut |_| Ok(())).unwrap();
    writer.append(WalAppend {
        records: vec![WrongIndexRecord(small(2))],
        ..WalAppend::default()
    });
    drive(&mut writer, &mut misplaced);
    let problem = "is corrupt at offset 512: record 1 contains index 2";

    assert!(writer.read(1, 1, 1, 1).is_none());
    let (id, op) = writer.next_op().unwrap();
    let fatal = writer
        .complete(id, misplaced.execute(&op))
        .map(drop)
        .unwrap_err()
        .to_string();
    assert!(fatal.contains(problem), "{fatal}");

    assert_rejected(&mut misplaced, problem);
}

#[test_support::test]
fn log_of_another_owner_is_refused() {
    let mut random = ChaCha8Rng::seed_from_u64(4);
    let (mut disk, _) = long_log(&mut random);
    let other = WalOptions {
        owner: 1,
        ..options()
    };
    let rejected = Wal::<NumberedTestRecord>::open(&mut disk, other, &mut |_| Ok(()))
        .unwrap_err()
        .to_string();
    assert!(
        rejected.contains("belongs to member 000000000000abcd, not to 0000000000000001"),
        "{rejected}"
    );
}
