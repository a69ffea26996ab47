//! Writes the restored operations into the chunks of a replicator.
//!
//! Compression would take most of the time of a restore. So a block of the archive is copied as it is, if the restored log has the same
//! hashes before and after it. A block with the data of an erasure does not get here, and one with expired operations is not copied.

use raftlog_application::entry::LogEntry;
use raftlog_history::{HistoryDirectoryWriter, OfflineReplicatorLogError};
use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_storage::DiskBackend;

use crate::{
    error::ArchiveError,
    segment::{ArchiveSegment, compressed::CompressedSegmentBlock},
};

/// Shorter blocks, which the archive of a quiet cluster has, take less space if they are compressed again together.
const COPIED_BYTES_MIN: usize = 16 << 10;

/// The directory of a replicator that is being written.
pub(super) struct RestoredChunkWriter<'a> {
    disk: &'a mut dyn DiskBackend,
    writer: HistoryDirectoryWriter,
    cutoffs: ExpiryCutoffs,
    /// No later operation becomes a hole.
    holes_through: OperationIndex,
}

impl<'a> RestoredChunkWriter<'a> {
    /// For an empty directory with the ID `owner`, whose history begins after `base`.
    pub(super) fn new(disk: &'a mut dyn DiskBackend, owner: MemberId, base: OperationPosition) -> Self {
        let writer = HistoryDirectoryWriter::new(owner, base);
        Self {
            disk,
            writer,
            cutoffs: ExpiryCutoffs::new(),
            holes_through: OperationIndex(0),
        }
    }

    /// Gives the directory these cutoffs, and turns the operations below them into holes, up to the snapshot. A state machine has to
    /// apply the later ones, which the replicator removes afterwards.
    pub(super) fn apply_cutoffs(&mut self, cutoffs: &ExpiryCutoffs, snapshot: OperationIndex) {
        self.holes_through = snapshot;
        self.writer.carry_cutoffs(cutoffs);
        self.cutoffs.merge(cutoffs);
    }

    fn has_expired(&self, operation: &LogOperation) -> bool {
        operation.index <= self.holes_through
            && self.cutoffs.has_expired(operation.index, operation.subject())
    }

    /// The position of the last operation.
    pub(super) fn last(&self) -> OperationPosition {
        self.writer.last()
    }

    /// Adds the operations of the next entries, which were made of this segment.
    pub(super) fn add_entries(
        &mut self,
        entries: &[LogEntry],
        segment: &ArchiveSegment,
    ) -> Result<(), ArchiveError> {
        let mut operations = Vec::with_capacity(segment.operations.len());
        for entry in entries {
            LogOperation::extend_from(&mut operations, &entry.operations());
        }
        for (operation, archived) in operations.iter_mut().zip(&segment.operations) {
            operation.is_erased = archived.is_erased;
        }
        self.add(&operations, &segment.blocks)
    }

    /// Adds the operations of a segment as they are.
    pub(super) fn add_segment(&mut self, segment: ArchiveSegment) -> Result<(), ArchiveError> {
        let operations: Vec<_> = segment.operations.into_iter().map(LogOperation::from).collect();
        self.add(&operations, &segment.blocks)
    }

    fn add(
        &mut self,
        mut rest: &[LogOperation],
        blocks: &[CompressedSegmentBlock],
    ) -> Result<(), ArchiveError> {
        for CompressedSegmentBlock { block, stored } in blocks {
            let count = rest.partition_point(|operation| operation.index <= block.last.index);
            let (own, later) = rest.split_at(count);
            rest = later;
            let is_unchanged = self.last() == block.before
                && own.last().map(LogOperation::position) == Some(block.last)
                && !own.iter().any(|it| self.has_expired(it));
            if is_unchanged && block.uncompressed_bytes() >= COPIED_BYTES_MIN {
                self.writer.push_block(self.disk, own, *block, stored)?;
            } else {
                self.compress(own)?;
            }
        }
        self.compress(rest)
    }

    fn compress(&mut self, operations: &[LogOperation]) -> Result<(), ArchiveError> {
        for mut operation in operations.iter().cloned() {
            if self.has_expired(&operation) {
                operation.expire();
            }
            self.writer.push(self.disk, operation)?;
        }
        Ok(())
    }

    /// Keeps the replicator from executing the operations so far, which it would do before its node connects.
    pub(super) fn count_as_executed(&mut self) {
        self.writer.count_as_executed();
    }

    /// Completes the directory for the replicator of that node.
    pub(super) fn finish(self, node: NodeNumber, cluster: ClusterId) -> Result<(), ArchiveError> {
        Ok(self.writer.finish(self.disk, node, cluster)?)
    }
}

impl From<OfflineReplicatorLogError> for ArchiveError {
    fn from(error: OfflineReplicatorLogError) -> Self {
        Self::permanent(error.to_string())
    }
}
