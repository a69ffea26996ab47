//! Read access to the log, for the parts of the core that must not change it.

use raftlog_raft::ids::OperationIndex;
use replicate_log::{Operation, OperationPosition};

use super::Log;
use super::record::OperationRecord;

/// The purpose of a read from disk, which tells where its result goes. Each purpose has at most one read pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The next run for the executor.
    Execution,
    /// A client's request. These count from 1.
    Fetch(u64),
    /// The position of an execution mark.
    Mark,
    /// The position that the executor continues after.
    Adoption,
    /// The position that the log will begin after.
    Compaction,
    /// The end of a submission, for a snapshot.
    SubmissionEnd,
    /// Parked operations, which are copied out of the log.
    Copy,
}

impl Purpose {
    fn id(self) -> u64 {
        match self {
            Self::Execution => 0,
            Self::Fetch(number) => number,
            Self::Copy => u64::MAX - 4,
            Self::SubmissionEnd => u64::MAX - 3,
            Self::Mark => u64::MAX - 2,
            Self::Adoption => u64::MAX - 1,
            Self::Compaction => u64::MAX,
        }
    }

    /// The purpose of the read with this ID.
    pub fn of(id: u64) -> Self {
        [
            Self::Execution,
            Self::Mark,
            Self::Adoption,
            Self::Compaction,
            Self::SubmissionEnd,
            Self::Copy,
        ]
        .into_iter()
        .find(|purpose| purpose.id() == id)
        .unwrap_or(Self::Fetch(id))
    }
}

/// A view of the log. Only committed operations are read from disk, so they are still valid when they arrive;
/// but the log may have been compacted meanwhile.
pub struct Reader<'a>(pub(super) &'a mut Log);

impl Reader<'_> {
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
        self.0.commit.index
    }

    /// The last index, committed or not.
    pub fn last(&self) -> OperationIndex {
        self.0.tail.last().index
    }

    /// See [`LogConfig::write_bytes`](crate::LogConfig::write_bytes).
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
        let known = [OperationPosition::default(), self.0.base, executed];
        let known = known.into_iter().find(|position| position.index == index);
        let in_memory = || self.0.tail.range(index, index)?.next().map(Operation::position);
        known.or_else(|| self.0.tail.position(index)).or_else(in_memory)
    }

    /// The operations from `first` on that fit into `bytes_max`, at least one. `None` unless all up to `last`
    /// are in memory.
    pub fn cached(
        &self,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Option<Vec<Operation>> {
        let operations = self.0.tail.range(first, last)?;
        let mut total = 0;
        let fitting = operations.clone().take_while(|operation| {
            total += operation.weight();
            total <= bytes_max
        });
        Some(operations.take(fitting.count().max(1)).cloned().collect())
    }

    /// Reads operations that are not [cached](Self::cached), and stops before the first that is. The result is empty if `first`
    /// is cached or was dropped. `None` if the operations come later, from disk.
    pub fn read(
        &mut self,
        purpose: Purpose,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Option<Vec<Operation>> {
        let last = last.min(self.0.tail.recent_from() - 1);
        self.0
            .wal
            .read(purpose.id(), first, last, bytes_max)
            .map(operations)
    }

    /// Reads one operation, or none if it is compacted. `None` if the answer comes later, from disk.
    pub fn read_one(&mut self, purpose: Purpose, index: OperationIndex) -> Option<Vec<Operation>> {
        self.0.wal.read(purpose.id(), index, index, 1).map(operations)
    }
}

/// The operations in records that were read from disk.
pub fn operations(records: Vec<OperationRecord>) -> Vec<Operation> {
    records
        .into_iter()
        .map(|OperationRecord(operation)| operation)
        .collect()
}
