//! Opens a valid log with an arbitrary file `checkpoint`, and reads and verifies the records that this skips.
//!
//! The input changes the log's own checkpoint by an exclusive or, and may make it longer. The file then gets a valid CRC.

use raftlog_history::OperationRecord;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicator::core::LogOperation;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DataFileName, DiskBackend, Wal, WalAppend, WalOptions};

use crate::changed;
use crate::wal::OWNER;

const VOLUME_BYTES: u64 = 16 << 20;
/// Enough records of this size for a checkpoint.
const RECORDS: u64 = 8;
const RECORD_BYTES: usize = 48 << 10;

thread_local! {
    static LOG: MemoryDisk = log().expect("a new log takes records");
}

/// The entry point of this fuzz target.
pub fn checkpoint(data: &[u8]) {
    skipped(data);
}

/// The last record that was skipped; `None` if the log was rejected.
fn skipped(change: &[u8]) -> Option<u64> {
    let mut disk = LOG.with(MemoryDisk::clone);
    let is_checkpoint = |file: &DataFileName| file.to_string() == "checkpoint";
    let file = disk
        .names()
        .into_iter()
        .find(is_checkpoint)
        .expect("the log has one");
    let (covered, _) = disk.content(file)?.split_last_chunk::<4>()?;
    let mut content = changed(covered, change);
    content.extend(crc32fast::hash(&content).to_le_bytes());
    disk.overwrite(file, 0, &content);
    let (mut wal, recovery) = Wal::open(&mut disk, options(), &mut |_| Ok(())).ok()?;
    wal.verify_in_background();
    for index in 1..=RECORDS {
        wal.read(index, OperationIndex(index), OperationIndex(index), 1);
        run_disk_ops(&mut wal, &mut disk)?;
    }
    Some(recovery.skipped_through)
}

fn options() -> WalOptions {
    WalOptions {
        skip_through: Some(RECORDS),
        fill_ahead_bytes: 0,
        ..WalOptions::new(OWNER)
    }
}

fn log() -> Option<MemoryDisk> {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    let (mut wal, _) = Wal::open(&mut disk, options(), &mut |_| Ok(())).ok()?;
    for index in (1..=RECORDS).map(OperationIndex) {
        let record = OperationRecord(LogOperation {
            index,
            term: Term(1),
            running_hash: 0,
            data: vec![1; RECORD_BYTES].into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        });
        wal.append(WalAppend {
            records: vec![record],
            state: Some("a state".into()),
            ..WalAppend::default()
        });
        run_disk_ops(&mut wal, &mut disk)?;
        wal.checkpoint(index);
    }
    Some(disk)
}

fn run_disk_ops(wal: &mut Wal<OperationRecord>, disk: &mut MemoryDisk) -> Option<()> {
    while let Some((id, op)) = wal.next_op() {
        wal.complete(id, disk.execute(&op)).ok()?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unchanged_checkpoint_skips_records() {
        assert!(skipped(&[0; 64]) > Some(0));
        assert_eq!(skipped(&[1]), Some(0));
    }
}
