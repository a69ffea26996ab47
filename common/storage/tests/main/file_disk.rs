//! Real files and directories without a log.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use raftlog_model::ids::MemberId;
use raftlog_storage::identity::{DataDirectoryIdentity, ServerBinaryKind};
use raftlog_storage::{
    BackgroundDiskReader, DataFileName, DiskBackend, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome,
    FileSystemDiskBackend, StorageOpenError,
};

pub(crate) const FILE: DataFileName = DataFileName::named("some-file");

#[test_support::test]
fn error_names_the_process_that_uses_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let first = FileSystemDiskBackend::open(directory.path()).unwrap();
    let line = FileSystemDiskBackend::open(directory.path())
        .unwrap_err()
        .to_string();
    assert!(
        line.contains(&format!("in use by process {}", std::process::id())),
        "{line}"
    );
    drop(first);
    FileSystemDiskBackend::open(directory.path()).unwrap();
}

/// Regression: a pod that was deleted by force runs next to its successor for a while, and the successor failed again
/// and again.
#[test_support::test]
fn open_waits_for_a_directory_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let first = FileSystemDiskBackend::open(directory.path()).unwrap();
    let (told, heard) = mpsc::channel();
    let path = directory.path().to_owned();
    let second = thread::spawn(move || {
        let waits = |error: &StorageOpenError| told.send(error.to_string()).unwrap();
        FileSystemDiskBackend::open_within(&path, Duration::from_mins(5), waits).map(drop)
    });
    let line = heard.recv().unwrap();
    assert!(line.contains("in use by process"), "{line}");
    drop(first);
    second.join().unwrap().unwrap();
}

#[test_support::test]
fn unusable_directory_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    for path in [file.clone(), file.join("below")] {
        let line = FileSystemDiskBackend::open(&path).unwrap_err().to_string();
        assert!(
            line.starts_with(&format!("cannot use data directory {}: ", path.display())),
            "{line}"
        );
    }
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o555)).unwrap();
    let open_without_privileges = || {
        // Root may write anywhere. On Linux, each thread has a user of its own.
        if test_support::requirements::is_root() {
            rustix::thread::set_thread_uid(rustix::thread::Uid::from_raw(65_534)).unwrap();
        }
        FileSystemDiskBackend::open(directory.path())
            .unwrap_err()
            .to_string()
    };
    let line = std::thread::scope(|scope| scope.spawn(open_without_privileges).join().unwrap());
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o700)).unwrap();
    assert!(line.contains("ermission denied"), "{line}");
}

#[test_support::test]
fn files_are_written_filled_read_replaced_and_removed() {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = FileSystemDiskBackend::open(&directory.path().join("new/directory")).unwrap();
    let head = Bytes::from_static(b"head");
    let mut done = |op: DiskIoOp| disk.execute(&op).unwrap();
    done(DiskIoOp::Create {
        file: FILE,
        head,
        length: 1_000_000,
    });
    done(DiskIoOp::Fill {
        file: FILE,
        from: 1_000_000,
        to: 1_500_000,
    });
    let pieces: Vec<Bytes> = (0..3000_u32)
        .map(|n| Bytes::copy_from_slice(&n.to_le_bytes()))
        .collect();
    done(DiskIoOp::Write {
        file: FILE,
        offset: 999_999,
        data: pieces.clone(),
    });
    let read = done(DiskIoOp::Read {
        file: FILE,
        offset: 999_999,
        length: 12_000,
    });
    assert_eq!(
        read,
        DiskOpOutcome::Data(pieces.concat().into()),
        "more pieces than a single call takes"
    );
    let DiskOpOutcome::Data(end) = done(DiskIoOp::Read {
        file: FILE,
        offset: 1_499_000,
        length: 5000,
    }) else {
        panic!("expected data");
    };
    assert_eq!(end, Bytes::from(vec![0; 1000]), "not beyond the end of the file");
    done(DiskIoOp::Replace {
        file: FILE,
        data: Bytes::from_static(b"small"),
    });
    let read = done(DiskIoOp::Read {
        file: FILE,
        offset: 0,
        length: 100,
    });
    assert_eq!(read, DiskOpOutcome::Data(Bytes::from_static(b"small")));
    done(DiskIoOp::Remove { file: FILE });
    done(DiskIoOp::Remove { file: FILE });
    let missing = disk
        .execute(&DiskIoOp::Read {
            file: FILE,
            offset: 0,
            length: 1,
        })
        .unwrap_err();
    assert_eq!(missing.kind, DiskErrorKind::Missing);
    assert!(matches!(
        disk.execute(&DiskIoOp::Volume),
        Ok(DiskOpOutcome::Volume(1..))
    ));
}

#[test_support::test]
fn identity_is_stored_as_text_and_corruption_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    assert_eq!(DataDirectoryIdentity::load(&mut disk).unwrap(), None);
    let identity = DataDirectoryIdentity::new(ServerBinaryKind::Node, 1, MemberId::new(7).unwrap());
    disk.execute(&identity.store()).unwrap();
    assert_eq!(DataDirectoryIdentity::load(&mut disk).unwrap(), Some(identity));
    let file = directory.path().join("identity");
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.contains("\nnode = 1\nmember = 0000000000000007\n"), "{text}");
    fs::write(&file, text.replace("node = 1", "node = 2")).unwrap();
    let line = DataDirectoryIdentity::load(&mut disk).unwrap_err().to_string();
    assert!(line.contains("identity is corrupt at offset"), "{line}");
}

#[test_support::test]
fn loss_of_a_segment_that_was_never_opened_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    let segment = directory.path().join("log-0000000000000001");
    fs::write(&segment, "old").unwrap();
    let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    disk.execute(&DiskIoOp::List).unwrap();
    fs::remove_file(&segment).unwrap();
    let create = DiskIoOp::Create {
        file: FILE,
        head: Bytes::new(),
        length: 512,
    };
    assert_eq!(disk.execute(&create).unwrap_err().kind, DiskErrorKind::Lost);
}

#[test_support::test]
fn write_fails_after_the_file_has_lost_its_name() {
    type FileLossFn = fn(&std::path::Path);
    let losses: [(&str, FileLossFn); 4] = [
        ("the directory is deleted", |directory| {
            fs::remove_dir_all(directory).unwrap();
        }),
        ("the directory is moved", |directory| {
            fs::rename(directory, directory.with_extension("old")).unwrap();
        }),
        ("the file is deleted", |directory| {
            fs::remove_file(directory.join("some-file")).unwrap();
        }),
        ("the file is replaced", |directory| {
            fs::copy(directory.join("some-file"), directory.join("copy")).unwrap();
            fs::rename(directory.join("copy"), directory.join("some-file")).unwrap();
        }),
    ];
    for (case, lose) in losses {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("data");
        let mut disk = FileSystemDiskBackend::open(&directory).unwrap();
        let create = DiskIoOp::Create {
            file: FILE,
            head: Bytes::new(),
            length: 512,
        };
        let write = DiskIoOp::Write {
            file: FILE,
            offset: 0,
            data: vec!["precious".into()],
        };
        disk.execute(&create).unwrap();
        disk.execute(&write).unwrap();
        lose(&directory);
        for op in [write, create] {
            assert_eq!(disk.execute(&op).unwrap_err().kind, DiskErrorKind::Lost, "{case}");
        }
    }
}

#[test_support::test]
fn scans_are_executed_by_another_thread() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FileSystemDiskBackend::open(directory.path()).unwrap();
    let (told, heard) = mpsc::channel();
    let done = move |id, result| told.send((id, result, thread::current().id())).unwrap();
    let scanner = BackgroundDiskReader::start(&disk, done).unwrap();
    let file = FILE;
    let offset = 2;
    let length = 100;
    assert!(!scanner.try_submit(DiskOpId(1), &DiskIoOp::Read { file, offset, length }));

    assert!(scanner.try_submit(DiskOpId(2), &DiskIoOp::Scan { file, offset, length }));
    assert_eq!(heard.recv().unwrap().1.unwrap_err().kind, DiskErrorKind::Lost);

    fs::write(directory.path().join("some-file"), "a history").unwrap();
    assert!(scanner.try_submit(DiskOpId(3), &DiskIoOp::Scan { file, offset, length }));
    let (id, result, thread) = heard.recv().unwrap();
    assert_eq!(
        (id, result),
        (DiskOpId(3), Ok(DiskOpOutcome::Data("history".into())))
    );
    assert_ne!(thread, thread::current().id());
}

#[test_support::test]
fn zeros_are_only_written_ahead_of_short_writes() {
    let written = || {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        let bytes = counters.lines().find_map(|line| line.strip_prefix("wchar: "));
        bytes.unwrap().parse::<u64>().unwrap()
    };
    // Whether a disk writes zeros after writes of this size.
    let writes_zeros = |adjust: fn(FileSystemDiskBackend) -> FileSystemDiskBackend, bytes: usize| {
        let directory = tempfile::tempdir().unwrap();
        let mut disk = adjust(FileSystemDiskBackend::open(directory.path()).unwrap());
        let file = FILE;
        let length = 1 << 20;
        let head = Bytes::new();
        disk.execute(&DiskIoOp::Create { file, head, length }).unwrap();
        for _ in 0..8 {
            let data = vec![vec![7; bytes].into()];
            disk.execute(&DiskIoOp::Write {
                file,
                offset: 0,
                data,
            })
            .unwrap();
        }
        let before = written();
        disk.execute(&DiskIoOp::Fill {
            file,
            from: length,
            to: 2 * length,
        })
        .unwrap();
        written() - before >= length
    };
    assert!(writes_zeros(|disk| disk, 4 << 10));
    // Some file systems need zeros in any case.
    assert_eq!(
        writes_zeros(|disk| disk, 512 << 10),
        writes_zeros(FileSystemDiskBackend::allocating, 4 << 10)
    );
}
