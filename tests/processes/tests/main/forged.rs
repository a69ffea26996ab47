//! Changes the contents of logs, and keeps all checksums valid.

use bytes::Bytes;
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::{
    DiskBackend, FileSystemDiskBackend, Wal, WalAppend, WalOptions, WalRecord, WalReplayItem,
};
use std::fs;
use std::path::Path;

/// Replaces the records and the last state in the log of a stopped process.
pub(crate) fn rewrite<R: WalRecord>(directory: &Path, change: impl FnOnce(&mut Vec<R>, &mut Bytes)) {
    let mut disk = FileSystemDiskBackend::open(directory).expect("the directory is not in use");
    let identity = DataDirectoryIdentity::load(&mut disk)
        .expect("the identity can be read")
        .expect("there is an identity");
    let options = WalOptions::new(identity.log_owner().get());
    let mut records = Vec::<R>::new();
    let mut state = Bytes::new();
    let opened = Wal::open(&mut disk, options, &mut |visit| {
        match visit {
            WalReplayItem::Truncate(from) => records.retain(|record: &R| record.index() < from),
            WalReplayItem::Record(record) => records.push(record),
            WalReplayItem::State(last) => state = last,
        }
        Ok(())
    });
    opened.expect("the log is sound");
    change(&mut records, &mut state);
    // An open disk refuses to go on once its files have vanished.
    drop(disk);
    for file in fs::read_dir(directory).expect("the directory can be listed") {
        let file = file.expect("the directory can be listed");
        if file.file_name().to_string_lossy().starts_with("log-") {
            fs::remove_file(file.path()).expect("a segment can be removed");
        }
    }
    let mut disk = FileSystemDiskBackend::open(directory).expect("no process uses the directory");
    let (mut wal, _) = Wal::open(&mut disk, options, &mut |_| Ok(())).expect("an empty log can be opened");
    wal.append(WalAppend {
        truncate_from: None,
        records,
        state: Some(state),
    });
    while let Some((id, op)) = wal.next_op() {
        let done = disk.execute(&op);
        wal.complete(id, done).expect("the disk works");
    }
    assert!(!wal.is_pending());
}
