//! The operations at the executor.

use std::collections::VecDeque;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationPosition};

/// The operations that the executor was given and has not executed. In every state,
/// `executed ≤ given ≤ commit`.
#[derive(Debug)]
pub(super) struct OutstandingOperations {
    /// Everything up to here is executed. It goes back only by [`OutstandingOperations::continue_after`].
    executed: OperationPosition,
    /// Consecutive operations and holes directly after `executed`, each with its weight.
    handed_out: VecDeque<(OperationPosition, usize)>,
    /// The sum of those weights.
    bytes: usize,
    next_run: ExecutorBatchReadState,
    /// Whether the last given operation ends its submission; `None` if only its position is known.
    given_ends_submission: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExecutorBatchReadState {
    NotRequested,
    /// It is being read from disk, and begins directly after the given operations.
    Reading,
    /// A run is being read that is no longer next.
    Outdated,
}

impl OutstandingOperations {
    pub(super) fn new(executed: OperationPosition) -> Self {
        Self {
            executed,
            handed_out: VecDeque::new(),
            bytes: 0,
            next_run: ExecutorBatchReadState::NotRequested,
            given_ends_submission: None,
        }
    }

    pub(super) fn assert_invariants(&self, commit: OperationIndex) {
        let executed = self.executed.index;
        let given = self.given().index;
        assert!(
            executed <= given && given <= commit,
            "executed {executed} <= given {given} <= commit {commit}"
        );
        assert!(
            given - executed >= self.operations() as u64,
            "each outstanding operation or hole covers an index"
        );
        assert_eq!(self.bytes == 0, self.is_idle(), "only operations have weight");
    }

    pub(super) fn executed(&self) -> OperationPosition {
        self.executed
    }

    /// The last operation that the executor was given.
    pub(super) fn given(&self) -> OperationPosition {
        self.handed_out
            .back()
            .map_or(self.executed, |(position, _)| *position)
    }

    pub(super) fn given_ends_submission(&self) -> Option<bool> {
        self.given_ends_submission
    }

    pub(super) fn is_idle(&self) -> bool {
        self.handed_out.is_empty()
    }

    pub(super) fn is_reading(&self) -> bool {
        self.next_run != ExecutorBatchReadState::NotRequested
    }

    pub(super) fn operations(&self) -> usize {
        self.handed_out.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn begin_read(&mut self) {
        self.next_run = ExecutorBatchReadState::Reading;
    }

    /// Returns whether the run that was read is still next.
    pub(super) fn end_read(&mut self) -> bool {
        std::mem::replace(&mut self.next_run, ExecutorBatchReadState::NotRequested)
            != ExecutorBatchReadState::Outdated
    }

    pub(super) fn hand_out(&mut self, run: &[LogOperation]) {
        let found = run.first().map(LogOperation::first_index);
        assert_eq!(
            found,
            Some(self.given().index + 1),
            "the log returns the requested operations"
        );
        self.given_ends_submission = run.last().map(LogOperation::ends_submission);
        for operation in run {
            self.handed_out
                .push_back((operation.position(), operation.weight()));
            self.bytes += operation.weight();
        }
    }

    pub(super) fn done(&mut self, through: OperationIndex) {
        while let Some((position, weight)) = self
            .handed_out
            .pop_front_if(|(position, _)| position.index <= through)
        {
            self.executed = position;
            self.bytes -= weight;
        }
    }

    /// Forgets the operations that the executor was given and has not reported as executed.
    pub(super) fn revoke(&mut self) {
        self.handed_out.clear();
        self.bytes = 0;
        self.given_ends_submission = None;
        if self.is_reading() {
            self.next_run = ExecutorBatchReadState::Outdated;
        }
    }

    /// Continues after this operation. It is before the executed position if the executor has lost state, or if a
    /// new leader's replicator goes back to the mark.
    pub(super) fn continue_after(&mut self, position: OperationPosition) {
        self.revoke();
        self.executed = position;
    }
}
