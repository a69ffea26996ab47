//! Logs whose files were truncated or removed.

use raftlog_storage::{DiskBackend, DiskIoOp};

use super::{
    append_large, assert_rejected, drive, log_with_a_prepared_segment, open, segments, used_bytes_of,
};

/// The file of the last batch may be truncated anywhere, and any files after the first segment may be removed: the
/// log does not pass as a log with a clean end.
#[test_support::test]
fn truncated_log_is_refused() {
    let disk = log_with_a_prepared_segment();
    // The log as it was left, after another start, and after another append.
    let mut restarted = disk.clone();
    let (mut wal, ..) = open(&mut restarted);
    let mut written = restarted.clone();
    append_large(&mut wal, 5000, 1);
    drive(&mut wal, &mut written);
    for disk in [disk, restarted, written] {
        let names = segments(&disk);
        // The current segment, and the prepared segment after it.
        let current = names[names.len() - 2];
        let next = names[names.len() - 1];
        let end = used_bytes_of(&disk, current);
        assert_eq!(used_bytes_of(&disk, next), 512, "it is empty");
        for length in [0, 511, 512, 1024, end - 5000, end - 512, end - 1, end, end + 512] {
            let mut cut = disk.clone();
            cut.truncate(current, length);
            assert_rejected(
                &mut cut,
                &format!("{current} is corrupt at offset {length}: it ends here"),
            );
        }
        for removed in 1..names.len() {
            let mut less = disk.clone();
            for &file in &names[removed..] {
                less.execute(&DiskIoOp::Remove { file }).unwrap();
            }
            assert_rejected(
                &mut less,
                &format!("{} is corrupt at offset 0: it is missing", names[removed]),
            );
        }
        let mut emptied = disk.clone();
        emptied.truncate(next, 0);
        assert_rejected(
            &mut emptied,
            &format!("{next} is corrupt at offset 0: it ends here"),
        );
    }
}
