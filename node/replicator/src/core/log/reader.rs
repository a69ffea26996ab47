//! Read access to the log, for the parts of the core that must not change it.

use raftlog_raft::ids::OperationIndex;
use raftlog_storage::Wal;
use replicate_log::{Operation, OperationPosition};

use super::record::OperationRecord;
use super::tail::LogTail;

/// Who waits for a read from disk. Each has at most one read pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::core) enum Purpose {
    /// The next run for the executor.
    Execution,
    /// A client's request. These count from 1.
    Fetch(u64),
    /// The place of an execution mark.
    Mark,
    /// The place that the executor continues after.
    Adoption,
    /// The place that the log will begin after.
    Compaction,
    /// The end of a submission, for a snapshot.
    SubmissionEnd,
    /// Parked operations that have no copy yet.
    Parking,
}

impl Purpose {
    fn id(self) -> u64 {
        match self {
            Self::Execution => 0,
            Self::Fetch(number) => number,
            Self::Parking => u64::MAX - 4,
            Self::SubmissionEnd => u64::MAX - 3,
            Self::Mark => u64::MAX - 2,
            Self::Adoption => u64::MAX - 1,
            Self::Compaction => u64::MAX,
        }
    }

    pub(in crate::core) fn of(id: u64) -> Self {
        [
            Self::Execution,
            Self::Mark,
            Self::Adoption,
            Self::Compaction,
            Self::SubmissionEnd,
            Self::Parking,
        ]
        .into_iter()
        .find(|purpose| purpose.id() == id)
        .unwrap_or(Self::Fetch(id))
    }
}

/// A view of the log. Only committed operations are read from disk, so they are still valid when they arrive;
/// but the log may have been compacted meanwhile.
pub(in crate::core) struct Reader<'a> {
    wal: &'a mut Wal<OperationRecord>,
    tail: &'a LogTail,
    base: OperationPosition,
    base_continues: bool,
    commit: OperationIndex,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        wal: &'a mut Wal<OperationRecord>,
        tail: &'a LogTail,
        (base, base_continues): (OperationPosition, bool),
        commit: OperationIndex,
    ) -> Self {
        Self {
            wal,
            tail,
            base,
            base_continues,
            commit,
        }
    }

    pub(in crate::core) fn base(&self) -> OperationIndex {
        self.base.index
    }

    pub(in crate::core) fn base_if_it_ends_submission(&self) -> Option<OperationPosition> {
        (!self.base_continues).then_some(self.base)
    }

    pub(in crate::core) fn commit(&self) -> OperationIndex {
        self.commit
    }

    pub(in crate::core) fn last(&self) -> OperationIndex {
        self.tail.last().index
    }

    /// First index in the log, or the next if the log is empty.
    pub(in crate::core) fn first_index(&self) -> OperationIndex {
        self.wal.compacted_through().saturating_add(1)
    }

    /// The place of an operation, if it is known without a read from disk, or is `executed`.
    pub(in crate::core) fn known_place(
        &self,
        index: OperationIndex,
        executed: OperationPosition,
    ) -> Option<OperationPosition> {
        let known = [OperationPosition::default(), self.base, executed];
        let known = known.into_iter().find(|place| place.index == index);
        let in_memory = || self.tail.range(index, index)?.next().map(Operation::place);
        known.or_else(|| self.tail.place(index)).or_else(in_memory)
    }

    /// The operations from `first` on that fit into `bytes_max`, at least one. `None` unless all up to `last`
    /// are in memory.
    pub(in crate::core) fn cached(
        &self,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Option<Vec<Operation>> {
        let operations = self.tail.range(first, last)?;
        let mut total = 0;
        let fitting = operations.clone().take_while(|operation| {
            total += operation.weight();
            total <= bytes_max
        });
        Some(operations.take(fitting.count().max(1)).cloned().collect())
    }

    /// Reads operations that are not [cached](Self::cached), up to the first that is. `None` if they come
    /// later, from disk.
    pub(in crate::core) fn read(
        &mut self,
        purpose: Purpose,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Option<Vec<Operation>> {
        let last = last.min(self.tail.recent_from() - 1);
        self.wal
            .read(purpose.id(), first, last, bytes_max)
            .map(operations)
    }

    /// Reads one operation, or none if it is compacted. `None` if the answer comes later, from disk.
    pub(in crate::core) fn read_one(
        &mut self,
        purpose: Purpose,
        index: OperationIndex,
    ) -> Option<Vec<Operation>> {
        self.wal.read(purpose.id(), index, index, 1).map(operations)
    }
}

pub(in crate::core) fn operations(records: Vec<OperationRecord>) -> Vec<Operation> {
    records
        .into_iter()
        .map(|OperationRecord(operation)| operation)
        .collect()
}
