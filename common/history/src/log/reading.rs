//! Routes each read from disk to the chunks or to the segments, and applies the pending erasures to its result.

use std::collections::BTreeMap;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;

use super::ReplicatorLog;
use super::chunks::CompletedChunkRead;
use super::record::OperationRecord;
use super::request::{DiskReadPurpose, DiskReadRequest};
use crate::effect::ReplicatorLogDiskEvent;

/// Reads in progress. There is at most one for each [`DiskReadPurpose`].
#[derive(Debug, Default)]
pub(super) struct PendingDiskReads {
    /// The reads from segments, by their IDs.
    of_segments: BTreeMap<u64, DiskReadRequest>,
    last_id: u64,
    /// Reads of the core that have met a damaged chunk. They are repeated, because an executor must not pass over operations.
    pub(super) stalled: Vec<DiskReadRequest>,
}

impl ReplicatorLog {
    /// Returns the operations, or `None` if they come later. There are none if the first was dropped.
    pub(super) fn read(&mut self, read: DiskReadRequest) -> Option<Vec<LogOperation>> {
        if read.first <= self.dropped() {
            return Some(Vec::new());
        }
        if read.first <= read.last
            && let Some(chunk) = self.chunks.catalog().find(read.first)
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
        records.map(|records| self.masked(read.first, operations(records)))
    }

    /// Every operation passes here before it leaves the log, in a read that begins at `first`.
    pub(super) fn masked(
        &self,
        first: OperationIndex,
        mut operations: Vec<LogOperation>,
    ) -> Vec<LogOperation> {
        if let Some(operation) = operations.first_mut() {
            operation.trim_hole_before(first);
        }
        self.erasures.pending.mask().apply(&mut operations);
        if let Some(audit) = &self.erasures.audit {
            audit.mask().apply(&mut operations);
        }
        operations
    }

    pub(super) fn segment_read(
        &mut self,
        id: u64,
        records: Vec<OperationRecord>,
    ) -> Option<ReplicatorLogDiskEvent> {
        let read = self
            .reading
            .of_segments
            .remove(&id)
            .expect("the read is in progress");
        if (records.is_empty() || read.first < self.erasures.last)
            && let Some(chunk) = self.chunks.catalog().find(read.first)
        {
            // The operations were sealed meanwhile, and with them perhaps an erasure that is not applied to these records.
            self.chunks.read(read, chunk.range);
            return None;
        }
        self.finish_read((read, Ok(operations(records))))
    }

    pub(super) fn finish_read(
        &mut self,
        (read, result): CompletedChunkRead,
    ) -> Option<ReplicatorLogDiskEvent> {
        // The erasures that apply to dropped operations may be forgotten.
        let result = if read.first <= self.dropped() {
            Ok(Vec::new())
        } else {
            result
        };
        match (
            read.purpose,
            result.map(|operations| self.masked(read.first, operations)),
        ) {
            (None, result) => self.seal_backlog(result.expect("unsealed operations are in no chunk")),
            (Some(purpose), Ok(operations)) => {
                return Some(ReplicatorLogDiskEvent::Read(purpose, operations));
            }
            (Some(DiskReadPurpose::Fetch(fetch)), Err(damaged)) => {
                return Some(ReplicatorLogDiskEvent::FetchFailed(fetch, damaged));
            }
            // The next compaction ends with another chunk.
            (Some(DiskReadPurpose::Compaction), Err(_)) => self.compaction.read_back(),
            (Some(_), Err(_)) => self.reading.stalled.push(read),
        }
        None
    }

    pub(super) fn repeat_stalled_reads(&mut self, events: &mut Vec<ReplicatorLogDiskEvent>) {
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
