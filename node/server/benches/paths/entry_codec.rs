//! Encoding of entries on disk.

use std::hint::black_box;

use bytes::Bytes;
use raftlog_application::entry::LogEntry;

use super::HotPathBench;
use super::entries::EntryGenerator;

fn operation() -> LogEntry {
    EntryGenerator::submissions().next()
}

/// Encodes an entry into a buffer with enough capacity.
pub(super) struct EntryEncodeBench {
    entry: LogEntry,
    buffer: Vec<u8>,
    prepared: usize,
}

impl EntryEncodeBench {
    pub(super) fn new() -> Self {
        Self {
            entry: operation(),
            buffer: Vec::with_capacity(1 << 10),
            prepared: 0,
        }
    }
}

impl HotPathBench for EntryEncodeBench {
    fn prepare(&mut self, times: usize) {
        self.prepared = times;
    }

    fn run(&mut self) {
        for _ in 0..self.prepared {
            self.buffer.clear();
            black_box(&self.entry).encode(&mut self.buffer);
            black_box(&self.buffer);
        }
    }
}

/// Decodes an entry that shares the buffer.
pub(super) struct EntryDecodeBench {
    bytes: Bytes,
    prepared: usize,
}

impl EntryDecodeBench {
    pub(super) fn new() -> Self {
        let mut bytes = Vec::new();
        operation().encode(&mut bytes);
        Self {
            bytes: bytes.into(),
            prepared: 0,
        }
    }
}

impl HotPathBench for EntryDecodeBench {
    fn prepare(&mut self, times: usize) {
        self.prepared = times;
    }

    fn run(&mut self) {
        for _ in 0..self.prepared {
            let entry = LogEntry::decode(black_box(self.bytes.clone()));
            black_box(entry).expect("an encoded entry decodes");
        }
    }
}
