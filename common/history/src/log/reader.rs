//! Read access to the log, for the parts of the core that must not change it.

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationPosition};

use super::ReplicatorLog;
use super::request::{DiskReadPurpose, DiskReadRequest};

/// A view of the log. It may be compacted while operations are read from disk.
pub struct ReplicatorLogReader<'a>(pub(super) &'a mut ReplicatorLog);

impl ReplicatorLogReader<'_> {
    /// The log may begin after this index.
    pub fn base(&self) -> OperationIndex {
        self.0.base.index
    }

    /// The base, unless the next operation belongs to the same submission.
    pub fn base_if_it_ends_submission(&self) -> Option<OperationPosition> {
        (!self.0.base_continues).then_some(self.0.base)
    }

    /// The commit index.
    pub fn commit(&self) -> OperationIndex {
        self.0.commit().index
    }

    /// See [`ReplicatorLogConfig::write_bytes`](crate::ReplicatorLogConfig::write_bytes).
    pub fn write_bytes(&self) -> usize {
        self.0.config.write_bytes
    }

    /// First index in the log, or the next if the log is empty.
    pub fn first_index(&self) -> OperationIndex {
        self.0.first_index()
    }

    /// The position of an operation, if it is known without a read from disk, or is `executed`.
    pub fn known_position(
        &self,
        index: OperationIndex,
        executed: OperationPosition,
    ) -> Option<OperationPosition> {
        let known = [
            OperationPosition::default(),
            self.0.base,
            executed,
            self.0.commit(),
        ];
        let known = known.into_iter().find(|position| position.index == index);
        let in_memory = || {
            self.0
                .tail
                .range(index, index)?
                .next()
                .map(LogOperation::position)
                .filter(|position| position.index == index)
        };
        known.or_else(in_memory)
    }

    /// The operations from `first` on that fit into `bytes_max`, at least one. `None` unless all up to `last`
    /// are in memory.
    pub fn cached(
        &self,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Option<Vec<LogOperation>> {
        let operations = self.0.tail.range(first, last)?;
        let mut total = 0;
        let fitting = operations.clone().take_while(|operation| {
            total += operation.weight();
            total <= bytes_max
        });
        let operations = operations.take(fitting.count().max(1)).cloned();
        Some(self.0.masked(first, operations.collect()))
    }

    /// Reads operations that are not [cached](Self::cached), and stops before the first that is. The result is empty if `first`
    /// is cached or was dropped. `None` if the operations come later, from disk.
    pub fn read(
        &mut self,
        purpose: DiskReadPurpose,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Option<Vec<LogOperation>> {
        let last = last.min(self.0.tail.recent_from() - 1);
        self.0.read(DiskReadRequest {
            purpose: Some(purpose),
            first,
            last,
            bytes_max,
        })
    }

    /// Reads one operation, or none if it is compacted. `None` if the response comes later, from disk.
    pub fn read_one(&mut self, purpose: DiskReadPurpose, index: OperationIndex) -> Option<Vec<LogOperation>> {
        self.0.read(DiskReadRequest {
            purpose: Some(purpose),
            first: index,
            last: index,
            bytes_max: 1,
        })
    }
}
