//! Finds the last end of a submission at or before a position. The executed index and marks may lie inside a submission, and snapshots may
//! not.

use raftlog_history::{DiskReadPurpose, ReplicatorLogReader};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::OPERATION_BYTES_MAX;
use raftlog_replicate_log::{LogOperation, OperationPosition};

/// The log can only be read forwards, so the search goes back by this many operations at a time.
const STEP: u64 = 32;

/// A search backwards through the log, which ends after at most one submission.
#[derive(Debug, Default)]
pub(super) struct AppendBatchBoundaryFinder {
    search: Option<AppendBatchBoundarySearch>,
    /// Operations are being read from disk. Meanwhile no other search begins.
    reading: bool,
    /// `search` has waited for the disk, and its result was not returned yet.
    has_waited: bool,
}

#[derive(Debug)]
struct AppendBatchBoundarySearch {
    /// Where the search began.
    target: OperationIndex,
    /// The current step covers the operations from `first` to `last`, and none above it up to `target` ends a submission.
    first: OperationIndex,
    last: OperationIndex,
    /// The next operation to read; `last + 1` when the step is complete.
    next: OperationIndex,
    /// The last end from `first` up to `next`.
    found: Option<OperationPosition>,
}

impl AppendBatchBoundaryFinder {
    /// The last end of a submission at or before a committed `position`. `None` while the disk is read, and if that end was compacted.
    ///
    /// A search that waits for the disk continues even if `position` advances, so that it ends under any load. Its result is then an
    /// earlier end.
    pub(super) fn at_or_before(
        &mut self,
        position: OperationPosition,
        log: &mut ReplicatorLogReader<'_>,
    ) -> Option<OperationPosition> {
        if self.reading {
            return None;
        }
        // An operation without attributes is a submission of its own.
        if position.attributes_hash == 0 {
            return Some(position);
        }
        let base = log.base();
        let search = self.search.take();
        let has_waited = std::mem::take(&mut self.has_waited);
        let search = search.filter(|search| {
            (search.target == position.index || has_waited && search.target < position.index)
                && search.first > base
        });
        let mut search = search.unwrap_or_else(|| AppendBatchBoundarySearch::at(position.index));
        loop {
            if search.next > search.last && search.found.is_none() && search.last > base {
                search.step_back(base);
            }
            if search.next > search.last || search.last <= base {
                let base = log
                    .base_if_it_ends_submission()
                    .filter(|_| base <= position.index);
                let found = search.found.or(base);
                // The caller may ask again and again, and must not cause a read each time.
                self.search = Some(search).filter(|search| search.target == position.index);
                return found;
            }
            let next = search.next;
            let last = search.last;
            let cached = log.cached(next, last, OPERATION_BYTES_MAX);
            let read =
                cached.or_else(|| log.read(DiskReadPurpose::SubmissionEnd, next, last, OPERATION_BYTES_MAX));
            let Some(operations) = read else {
                self.search = Some(search);
                self.reading = true;
                return None;
            };
            assert!(
                !operations.is_empty(),
                "the log has the operations after its base"
            );
            search.take(&operations);
        }
    }

    /// Forgets the search of a request that is gone, so that a later request does not get its result.
    pub(super) fn abandon(&mut self) {
        self.search = None;
    }

    pub(super) fn read_back(&mut self, operations: &[LogOperation]) {
        self.reading = false;
        self.has_waited = true;
        if let Some(search) = &mut self.search {
            search.take(operations);
        }
    }
}

impl AppendBatchBoundarySearch {
    /// Most operations end their submission, so the first step has only one.
    fn at(target: OperationIndex) -> Self {
        Self {
            target,
            first: target,
            last: target,
            next: target,
            found: None,
        }
    }

    fn step_back(&mut self, base: OperationIndex) {
        self.last = self.first - 1;
        self.first = self.first.saturating_sub(STEP).max(base + 1);
        self.next = self.first;
    }

    fn take(&mut self, operations: &[LogOperation]) {
        let end = operations
            .iter()
            .rfind(|operation| operation.ends_submission() && operation.index <= self.last);
        self.found = end.map(LogOperation::position).or(self.found);
        self.next = operations.last().map_or(self.next, |last| last.index + 1);
    }
}
