//! Brings each read from disk to the chunks or to the segments, and applies the pending erasures to its result.

use std::collections::BTreeMap;

use raftlog_replicate_log::LogOperation;

use super::Log;
use super::chunks::Finished;
use super::record::OperationRecord;
use super::request::{Purpose, Read};
use crate::effect::LogEvent;

/// Reads in progress. There is at most one for each [`Purpose`].
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// The reads from segments, by their IDs.
    of_segments: BTreeMap<u64, Read>,
    last_id: u64,
    /// Reads of the core that have met a damaged chunk. They are repeated, because an executor must not pass over operations.
    pub(super) stalled: Vec<Read>,
}

impl Log {
    /// Returns the operations, or `None` if they come later. There are none if the first was dropped.
    pub(super) fn read(&mut self, read: Read) -> Option<Vec<LogOperation>> {
        if read.first <= read.last
            && let Some(chunk) = self.chunks.row().find(read.first)
        {
            self.chunks.read(read, chunk.range);
            return None;
        }
        self.reading.last_id += 1;
        let id = self.reading.last_id;
        let records = self.wal.read(id, read.first, read.last, read.bytes_max);
        if records.is_none() {
            self.reading.of_segments.insert(id, read);
        }
        records.map(|records| self.masked(operations(records)))
    }

    /// Every operation passes here before it leaves the log.
    pub(super) fn masked(&self, mut operations: Vec<LogOperation>) -> Vec<LogOperation> {
        self.erasures.pending.mask().apply(&mut operations);
        if let Some(audit) = &self.erasures.audit {
            audit.mask().apply(&mut operations);
        }
        operations
    }

    pub(super) fn segment_read(&mut self, id: u64, records: Vec<OperationRecord>) -> Option<LogEvent> {
        let read = self
            .reading
            .of_segments
            .remove(&id)
            .expect("the read is in progress");
        if (records.is_empty() || read.first < self.erasures.last)
            && let Some(chunk) = self.chunks.row().find(read.first)
        {
            // The operations were sealed meanwhile, and with them perhaps an erasure that the records do not obey.
            self.chunks.read(read, chunk.range);
            return None;
        }
        self.finish_read((read, Ok(operations(records))))
    }

    pub(super) fn finish_read(&mut self, (read, result): Finished) -> Option<LogEvent> {
        match (read.purpose, result.map(|operations| self.masked(operations))) {
            (None, result) => self.seal_backlog(result.expect("unsealed operations are in no chunk")),
            (Some(purpose), Ok(operations)) => return Some(LogEvent::Read(purpose, operations)),
            (Some(Purpose::Fetch(fetch)), Err(damaged)) => {
                return Some(LogEvent::FetchFailed(fetch, damaged));
            }
            // The next compaction ends with another chunk.
            (Some(Purpose::Compaction), Err(_)) => self.compaction.read_back(),
            (Some(_), Err(_)) => self.reading.stalled.push(read),
        }
        None
    }

    pub(super) fn repeat_stalled_reads(&mut self, events: &mut Vec<LogEvent>) {
        for read in std::mem::take(&mut self.reading.stalled) {
            if let Some(operations) = self.read(read) {
                events.extend(self.finish_read((read, Ok(operations))));
            }
        }
    }
}

fn operations(records: Vec<OperationRecord>) -> Vec<LogOperation> {
    records
        .into_iter()
        .map(|OperationRecord(operation)| operation)
        .collect()
}
