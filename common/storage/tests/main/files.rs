//! Logs in real files.

use std::fs::{self, OpenOptions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftlog_storage::{
    DiskBackend, DiskErrorKind, DiskIoOp, FileSystemDiskBackend, StorageOpenError, Wal, WalAppend, WalEvent,
    WalOptions, WalRecoveryReport, WalReplayItem,
};
use tempfile::TempDir;

use crate::file_disk::FILE;
use crate::numbered::NumberedTestRecord;

fn options() -> WalOptions {
    WalOptions {
        segment_bytes: Some(0),
        fill_ahead_bytes: 64 << 10,
        ..WalOptions::new(7)
    }
}

fn entry(index: u64) -> NumberedTestRecord {
    let data = Bytes::from(format!("operation-{index}").repeat(100));
    NumberedTestRecord { index, data }
}

type OpenedFileWal = (
    FileSystemDiskBackend,
    Wal<NumberedTestRecord>,
    WalRecoveryReport,
    Vec<WalReplayItem<NumberedTestRecord>>,
);

fn open(directory: &Path) -> Result<OpenedFileWal, StorageOpenError> {
    let mut disk = FileSystemDiskBackend::open(directory)?;
    let mut visits = Vec::new();
    let (wal, recovery) = Wal::open(&mut disk, options(), &mut |visit| {
        visits.push(visit);
        Ok(())
    })?;
    Ok((disk, wal, recovery, visits))
}

fn drive(
    wal: &mut Wal<NumberedTestRecord>,
    disk: &mut FileSystemDiskBackend,
) -> Vec<WalEvent<NumberedTestRecord>> {
    let mut events = Vec::new();
    while let Some((id, op)) = wal.next_op() {
        let result = disk.execute(&op);
        events.extend(wal.complete(id, result).expect("nothing fails"));
    }
    events
}

/// A directory with a log of this many entries, each in its own batch.
fn with_log(entries: u64) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (mut disk, mut wal, ..) = open(directory.path()).expect("it opens");
    for index in 1..=entries {
        let ticket = wal.append(WalAppend {
            records: vec![entry(index)],
            ..WalAppend::default()
        });
        assert!(drive(&mut wal, &mut disk).contains(&WalEvent::Persisted(ticket)));
    }
    directory
}

fn segment(directory: &Path, sequence: u64) -> PathBuf {
    directory.join(format!("log-{sequence:016x}"))
}

fn overwrite(file: &Path, offset: u64, data: &[u8]) {
    let file = OpenOptions::new().write(true).open(file).expect("it is there");
    file.write_all_at(data, offset).expect("it is writable");
}

/// The error of opening the log, which must be a single line.
fn open_error(directory: &Path) -> String {
    let line = open(directory).expect_err("it is refused").to_string();
    assert!(
        !line.contains('\n') && line.contains(&directory.display().to_string()),
        "{line}"
    );
    line
}

fn records(visits: &[WalReplayItem<NumberedTestRecord>]) -> Vec<u64> {
    let index = |visit: &WalReplayItem<NumberedTestRecord>| match visit {
        WalReplayItem::Record(entry) => entry.index,
        other => panic!("{other:?} was never appended"),
    };
    visits.iter().map(index).collect()
}

#[test_support::test]
fn log_survives_restarts_and_spans_segments() {
    let directory = tempfile::tempdir().unwrap();
    let mut expected = Vec::new();
    for start in 0..3 {
        let (mut disk, mut wal, recovery, visits) = open(directory.path()).unwrap();
        assert_eq!(
            (recovery.last_index, &records(&visits)),
            (start * 1500, &expected)
        );
        for index in start * 1500 + 1..=(start + 1) * 1500 {
            expected.push(index);
            wal.append(WalAppend {
                records: vec![entry(index)],
                ..WalAppend::default()
            });
            if index % 50 == 0 {
                drive(&mut wal, &mut disk);
            }
        }
    }
    let (mut disk, mut wal, recovery, _) = open(directory.path()).unwrap();
    assert!(recovery.segments >= 3, "{recovery:?}");
    assert_eq!(wal.read(1, 1400, 1600, usize::MAX), None);
    let events = drive(&mut wal, &mut disk);
    let read = WalEvent::Read {
        id: 1,
        records: (1400..=1600).map(entry).collect(),
    };
    assert!(events.contains(&read));
}

#[test_support::test]
fn files_of_other_binaries_remain() {
    let directory = with_log(3);
    fs::create_dir(directory.path().join("lost+found")).unwrap();
    fs::create_dir(directory.path().join("log-0000000000000009")).unwrap();
    for name in [
        "log-1",
        "log-00000000000000zz",
        "LOG-0000000000000002",
        "identity.new",
        ".hidden",
    ] {
        fs::write(directory.path().join(name), "garbage").unwrap();
    }
    fs::write(
        directory.path().join(std::ffi::OsStr::from_bytes(b"log-\xff")),
        "garbage",
    )
    .unwrap();
    let (_, _, recovery, visits) = open(directory.path()).unwrap();
    assert_eq!((recovery.last_index, records(&visits)), (3, vec![1, 2, 3]));
    assert!(directory.path().join("log-1").exists() && directory.path().join("lost+found").exists());
}

#[test_support::test]
fn corruption_in_the_middle_is_reported_with_file_and_offset() {
    let directory = with_log(10);
    // A batch with a single entry takes 3 sectors. The third batch follows the header and two batches.
    overwrite(
        &segment(directory.path(), 1),
        512 + 2 * 3 * 512 + 100,
        b"corruption",
    );
    let line = open_error(directory.path());
    assert!(
        line.contains("log-0000000000000001 is corrupt at offset 3584"),
        "{line}"
    );
}

#[test_support::test]
fn corruption_at_the_end_is_remembered() {
    let directory = with_log(3);
    overwrite(
        &segment(directory.path(), 1),
        512 + 2 * 3 * 512 + 100,
        b"corruption",
    );
    for _ in 0..2 {
        let (_, _, recovery, visits) = open(directory.path()).unwrap();
        assert!(recovery.suspect_tail);
        assert_eq!(records(&visits), [1, 2]);
    }
    let marker = fs::read_to_string(directory.path().join("suspect-tail")).unwrap();
    assert!(
        marker.starts_with("batch 3 at offset 3584 of log-0000000000000001"),
        "{marker}"
    );
}

#[test_support::test]
fn truncated_segment_is_refused() {
    // In the middle of the last batch, and between two batches.
    for length in [512 + 3 * 3 * 512 - 700, 512 + 2 * 3 * 512] {
        let directory = with_log(3);
        let file = OpenOptions::new()
            .write(true)
            .open(segment(directory.path(), 1))
            .unwrap();
        file.set_len(length).unwrap();
        let line = open_error(directory.path());
        assert!(
            line.contains(&format!(
                "log-0000000000000001 is corrupt at offset {length}: it ends here"
            )),
            "{line}"
        );
    }

    let directory = with_log(2000);
    let file = OpenOptions::new()
        .write(true)
        .open(segment(directory.path(), 1))
        .unwrap();
    file.set_len(100 * 512).unwrap();
    assert!(open_error(directory.path()).contains("log-0000000000000001 is corrupt at offset"));
    fs::remove_file(segment(directory.path(), 1)).unwrap();
    assert!(
        open_error(directory.path()).contains("log-0000000000000001 is corrupt at offset 0: it is missing")
    );
}

#[test_support::test]
fn other_versions_and_owners_are_refused() {
    let directory = with_log(1);
    let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    let other = WalOptions {
        owner: 8,
        ..options()
    };
    let line = Wal::<NumberedTestRecord>::open(&mut disk, other, &mut |_| Ok(()))
        .unwrap_err()
        .to_string();
    assert!(
        line.contains("belongs to member 0000000000000007, not to 0000000000000008"),
        "{line}"
    );
    drop(disk);
    let other = raftlog_storage::FORMAT_VERSION + 1;
    overwrite(&segment(directory.path(), 1), 8, &other.to_le_bytes());
    let line = open_error(directory.path());
    assert!(
        line.contains(&format!("has format version {other}, this binary reads version")),
        "{line}"
    );
    assert!(
        segment(directory.path(), 1).exists(),
        "refused files remain unchanged"
    );
}

#[test_support::test]
fn error_of_the_visitor_is_reported_with_the_position() {
    let directory = with_log(3);
    let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    let rejected = Wal::<NumberedTestRecord>::open(&mut disk, options(), &mut |visit| match visit {
        WalReplayItem::Record(entry) if entry.index == 2 => Err("its hash is wrong".into()),
        _ => Ok(()),
    });
    let line = rejected.unwrap_err().to_string();
    assert!(
        line.contains("log-0000000000000001 is corrupt at offset 2048: its hash is wrong"),
        "{line}"
    );
}

/// Needs a file system that can be filled: a small tmpfs, which only root may mount.
#[test_support::test]
fn appends_wait_for_a_full_disk_and_none_is_lost() {
    let directory = tempfile::tempdir().unwrap();
    let _mounted = TmpfsMount::mount(directory.path(), "size=4m");
    let hog = directory.path().join("hog");
    fs::write(&hog, vec![1; 3 << 20]).unwrap();
    let (mut disk, mut wal, ..) = open(directory.path()).unwrap();
    let mut full = false;
    for index in 1..=2000 {
        wal.append(WalAppend {
            records: vec![entry(index)],
            ..WalAppend::default()
        });
        full |= drive(&mut wal, &mut disk).contains(&WalEvent::Full(true));
    }
    assert!(full && wal.is_pending());
    let replace = disk.execute(&DiskIoOp::Replace {
        file: FILE,
        data: Bytes::from(vec![1; 2 << 20]),
    });
    assert_eq!(replace.unwrap_err().kind, DiskErrorKind::Full);
    assert!(
        !directory.path().join("some-file.new").exists(),
        "the temporary file is removed"
    );
    fs::remove_file(hog).unwrap();
    assert_eq!(wal.retry(), None);
    let events = drive(&mut wal, &mut disk);
    assert!(events.contains(&WalEvent::Full(false)), "{events:?}");
    assert!(wal.is_pending() || events.contains(&WalEvent::Persisted(2000)));
    drop(disk);
    let (.., visits) = open(directory.path()).unwrap();
    let records = records(&visits);
    assert!(records.len() > 500 && records.iter().copied().eq(1..=records.len() as u64));
}

/// A mounted file system, which is unmounted when this value is dropped.
struct TmpfsMount(PathBuf);

impl TmpfsMount {
    fn mount(directory: &Path, options: &str) -> Self {
        test_support::requirements::root("mount a file system");
        let mut command = std::process::Command::new("mount");
        command
            .args(["-t", "tmpfs", "-o", options, "tmpfs"])
            .arg(directory);
        if !command.status().is_ok_and(|status| status.success()) {
            test_support::requirements::skip("a tmpfs cannot be mounted");
        }
        Self(directory.to_owned())
    }
}

impl Drop for TmpfsMount {
    fn drop(&mut self) {
        let unmounted = std::process::Command::new("umount")
            .arg("-l")
            .arg(&self.0)
            .status();
        assert!(std::thread::panicking() || unmounted.is_ok_and(|status| status.success()));
    }
}

/// Dropped segments in real files are reused, also after restarts.
#[test_support::test]
fn size_of_a_compacted_log_in_real_files_is_limited() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut index = 0;
    for _ in 0..3 {
        let (mut disk, mut wal, recovery, visits) = open(directory.path()).expect("it opens");
        assert_eq!(recovery.last_index, index);
        assert_eq!(visits.len() as u64, index - recovery.compacted_through);
        for _ in 0..20 {
            let records: Vec<NumberedTestRecord> = (index + 1..=index + 200).map(entry).collect();
            index += 200;
            wal.append(WalAppend {
                records,
                ..WalAppend::default()
            });
            wal.compact(index - 200);
            drive(&mut wal, &mut disk);
        }
        assert_eq!(wal.first_index(), index - 199);
        wal.read(1, index - 199, index, usize::MAX);
        let read: Vec<NumberedTestRecord> = (index - 199..=index).map(entry).collect();
        assert_eq!(
            drive(&mut wal, &mut disk),
            [WalEvent::Read { id: 1, records: read }]
        );
    }
    let segments: Vec<String> = fs::read_dir(directory.path())
        .expect("a directory")
        .map(|file| file.expect("a file").file_name().into_string().expect("a name"))
        .filter(|name| name.starts_with("log-0"))
        .collect();
    assert!(segments.len() <= 5, "{segments:?}");
    assert!(
        segments.iter().all(|name| name.as_str() > "log-0000000000000003"),
        "{segments:?}"
    );
    assert!(directory.path().join("log-start").exists());
}
