//! Corruption in compacted logs, whose segments are reused.

use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DataFileName, DiskBackend, DiskIoOp};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{LOG_START, OpenedTestWal, append, four_segments, open};
use crate::log::{VOLUME_BYTES, drive};

#[test_support::test]
fn log_start_that_does_not_match_the_log_is_refused() {
    let (mut disk, mut wal) = four_segments();
    let last = wal.last_index();
    let before = disk.clone();
    wal.compact(last - 1);
    drive(&mut wal, &mut disk);
    let assert_rejected = |disk: &MemoryDisk, because: &str| {
        let rejected = open(&mut disk.clone()).err().expect("it is refused");
        assert!(
            rejected.contains(because) && !rejected.contains('\n'),
            "{rejected}"
        );
    };
    // The file `log-start` is corrupt or missing.
    let mut corrupt = disk.clone();
    assert!(corrupt.corrupt_byte(LOG_START, 20));
    assert_rejected(
        &corrupt,
        "log-start is corrupt at offset 0: it does not match its CRC",
    );
    let mut gone = disk.clone();
    gone.execute(&DiskIoOp::Remove { file: LOG_START }).unwrap();
    assert_rejected(&gone, "it is missing");
    // The last batch to which `log-start` refers is corrupt, or all segments are missing.
    let newest = disk.names().into_iter().rfind(|name| {
        let content = disk.content(*name).unwrap();
        *name != LOG_START && content[512..].iter().any(|&byte| byte != 0)
    });
    let mut corrupt = disk.clone();
    assert!(corrupt.corrupt_byte(newest.unwrap(), 1000));
    assert_rejected(&corrupt, "was on disk when the segments before");
    let mut gone = disk.clone();
    for name in disk.names().into_iter().filter(|name| *name != LOG_START) {
        gone.execute(&DiskIoOp::Remove { file: name }).unwrap();
    }
    assert_rejected(&gone, "was on disk when the segments before");
    // The segments were reset to a state before the start of the log.
    let mut old = disk.clone();
    for name in disk.names().into_iter().filter(|name| *name != LOG_START) {
        old.execute(&DiskIoOp::Remove { file: name }).unwrap();
    }
    for name in before.names().into_iter().take(1) {
        old.overwrite(name, 0, before.content(name).unwrap());
    }
    assert_rejected(&old, "was on disk when the segments before");
}

/// Wherever a log in reused segments is corrupt, the old content of the segments is never read as new data.
#[test_support::test]
fn corruption_in_reused_segments_is_never_read_as_data() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let mut wal = open(&mut disk).unwrap().wal;
    let mut renamed = 0;
    for index in 1..=700 {
        append(&mut wal, 20_000);
        wal.compact(index - index % 200);
        while let Some((id, op)) = wal.next_op() {
            renamed += usize::from(matches!(op, DiskIoOp::Rename { .. }));
            wal.complete(id, disk.execute(&op)).unwrap();
        }
    }
    assert!(renamed > 2);
    let whole = open(&mut disk.clone()).unwrap();
    assert!(whole.recovery.dropped_tail || whole.recovery.last_index == 700);
    let mut random = ChaCha8Rng::seed_from_u64(9);
    let mut rejected = 0;
    for _ in 0..40 {
        let mut corrupt = disk.clone();
        let names: Vec<DataFileName> = corrupt
            .names()
            .into_iter()
            .filter(|name| *name != LOG_START)
            .collect();
        let name = names[random.random_range(0..names.len())];
        let offset = random.random_range(0..corrupt.content(name).unwrap().len());
        if random.random_bool(0.5) {
            assert!(corrupt.corrupt_byte(name, offset));
        } else {
            corrupt.overwrite(name, offset / 4096 * 4096, &[0; 4096]);
        }
        match open(&mut corrupt) {
            Ok(opened) => {
                let lost = whole.recovery.batches - opened.recovery.batches;
                let told = opened.recovery.suspect_tail || opened.recovery.dropped_tail;
                assert!(
                    lost == 0 || (lost == 1 && told),
                    "{lost} batches lost by {name} at {offset}"
                );
                let kept = opened.recovery.last_index;
                assert!(
                    opened
                        .content
                        .records
                        .iter()
                        .eq(whole.content.records.range(..=kept))
                );
            }
            Err(line) => {
                rejected += 1;
                assert!(
                    line.contains("is corrupt at offset") && !line.contains('\n'),
                    "{line}"
                );
            }
        }
    }
    assert!(rejected > 5, "{rejected}");
}

/// Regression: see `corrupt_stamp_makes_the_last_batch_suspect`. Here a corrupt stamp may look like a stamp from before
/// the segment was reused. But in the first sector, which contains the header, the corruption is always detected. A small
/// batch has no other sector.
#[test_support::test]
fn corrupt_stamp_in_a_reused_segment_makes_the_last_batch_suspect() {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let mut wal = open(&mut disk).unwrap().wal;
    let mut renamed = Vec::new();
    // Appends until a reused segment contains two batches of five sectors.
    let (file, last) = loop {
        append(&mut wal, 2000);
        let index = wal.last_index();
        wal.compact(index - index % 200);
        let mut written = None;
        while let Some((id, op)) = wal.next_op() {
            match &op {
                DiskIoOp::Rename { to, .. } => renamed.push(*to),
                DiskIoOp::Write { file, offset, data } if *offset > 512 && data.concat().len() == 5 * 512 => {
                    written = Some((*file, usize::try_from(*offset).unwrap()));
                }
                _ => {}
            }
            wal.complete(id, disk.execute(&op)).unwrap();
        }
        if let Some(written) = written.filter(|(file, _)| renamed.contains(file)) {
            break written;
        }
    };
    let stamp = |disk: &MemoryDisk, offset: usize| {
        let bytes = disk.content(file).unwrap()[offset..][..8].try_into().unwrap();
        u64::from_le_bytes(bytes) & !(1 << 63)
    };
    let first = stamp(&disk, 512);
    let sequence = stamp(&disk, last);
    let whole = open(&mut disk.clone()).unwrap().recovery;
    assert!(!whole.suspect_tail && !whole.dropped_tail);
    let mut excused = 0;
    for (sector, bit) in (0..5).flat_map(|sector| (0..64).map(move |bit| (sector, bit))) {
        let mut corrupt = disk.clone();
        let offset = last + sector * 512;
        let flipped = corrupt.content(file).unwrap()[offset + bit / 8] ^ 1 << (bit % 8);
        corrupt.overwrite(file, offset + bit / 8, &[flipped]);
        let seems = stamp(&corrupt, offset);
        let OpenedTestWal {
            mut wal, recovery, ..
        } = open(&mut corrupt).unwrap();
        assert_eq!(recovery.batches, sequence - 1);
        let looks_older = sector > 0 && (1..first).contains(&seems);
        assert_eq!(
            recovery.suspect_tail, !looks_older,
            "sector {sector}, bit {bit}: {seems}"
        );
        excused += usize::from(looks_older);
        wal.repaired();
        drive(&mut wal, &mut corrupt);
        assert!(
            !open(&mut corrupt).unwrap().recovery.suspect_tail,
            "no sector of the dropped batch is left"
        );
    }
    assert!(excused > 0 && excused < 60, "{excused}");
}
