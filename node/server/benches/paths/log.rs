//! The work of the write-ahead log for one entry, and for the recovery of a log.

use std::hint::black_box;

use raftlog_application::entry::LogEntry;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskOpOutcome, Wal, WalAppend, WalEvent, WalOptions};

use super::HotPathBench;
use super::entries::EntryGenerator;

const VOLUME_BYTES: u64 = 1 << 30;
const RECOVERED_ENTRIES: usize = 1_000;

fn open(disk: &mut MemoryDisk) -> (Wal<LogEntry>, u64) {
    let mut visited = 0;
    let (wal, _) = Wal::open(disk, WalOptions::new(1), &mut |visit| {
        visited += 1;
        black_box(visit);
        Ok(())
    })
    .expect("the log is valid");
    (wal, visited)
}

fn append(wal: &mut Wal<LogEntry>, entry: LogEntry) {
    wal.append(WalAppend {
        records: vec![entry],
        ..WalAppend::default()
    });
}

/// From an append to the batch that goes to the disk, which completes at once.
pub(super) struct WalAppendBench {
    wal: Wal<LogEntry>,
    entries: EntryGenerator,
    prepared: Vec<LogEntry>,
}

impl WalAppendBench {
    pub(super) fn new() -> Self {
        let (wal, _) = open(&mut MemoryDisk::new(VOLUME_BYTES));
        Self {
            wal,
            entries: EntryGenerator::new(),
            prepared: Vec::new(),
        }
    }

    /// Appends an entry. Returns whether it was persisted.
    fn append(&mut self, entry: LogEntry) -> bool {
        append(&mut self.wal, entry);
        let mut is_persisted = false;
        while let Some((id, op)) = self.wal.next_op() {
            black_box(op);
            let events = self.wal.complete(id, Ok(DiskOpOutcome::Done));
            let events = events.expect("the disk does not fail");
            is_persisted |= events.iter().any(|event| matches!(event, WalEvent::Persisted(_)));
        }
        is_persisted
    }
}

impl HotPathBench for WalAppendBench {
    fn prepare(&mut self, times: usize) {
        self.prepared = self.entries.take(times);
    }

    fn run(&mut self) {
        for entry in std::mem::take(&mut self.prepared) {
            assert!(self.append(entry), "every entry is written");
        }
    }
}

/// Opens a log whose entries were written one by one.
pub(super) struct WalRecoveryBench {
    disk: MemoryDisk,
    prepared: usize,
}

impl WalRecoveryBench {
    pub(super) fn new() -> Self {
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let (mut wal, _) = open(&mut disk);
        for entry in EntryGenerator::new().take(RECOVERED_ENTRIES) {
            append(&mut wal, entry);
            while let Some((id, op)) = wal.next_op() {
                let result = disk.execute(&op);
                wal.complete(id, result).expect("the disk has room");
            }
        }
        Self { disk, prepared: 0 }
    }
}

impl HotPathBench for WalRecoveryBench {
    fn prepare(&mut self, times: usize) {
        self.prepared = times;
    }

    fn run(&mut self) {
        for _ in 0..self.prepared {
            let (wal, visited) = open(&mut self.disk);
            assert_eq!(visited, RECOVERED_ENTRIES as u64, "all entries are found");
            black_box(wal);
        }
    }
}
