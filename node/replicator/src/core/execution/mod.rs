//! Hands committed operations to the executor, in order and in runs of limited size.

pub(super) mod attachment;
pub(super) mod executor_state;
pub(super) mod leadership;

use std::collections::VecDeque;

use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_raft::planted::Bug;
use replicate_log::{Operation, OperationPosition};

use super::effect::Effect;
use super::replicator::{Phase, Replicator, fitting};

/// ID of log reads for execution.
pub(super) const EXECUTION_READ: u64 = 0;

/// Operations for the executor, which executes them in order and one at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// Never empty.
    pub operations: Vec<Operation>,
    /// The term that the node leads, if only the leader's replicator executes. It is sent with every call, so
    /// that an endpoint can reject calls of an outdated leader.
    pub leader_term: Option<Term>,
}

/// The operations at the executor, and the last executed operation.
#[derive(Debug)]
pub(super) struct Execution {
    executed: OperationPosition,
    /// Operations at the executor, in order, each with its weight.
    handed_out: VecDeque<(OperationPosition, usize)>,
    handed_out_bytes: usize,
    /// The next run is being read from disk.
    reading: bool,
    /// The run that is being read is no longer next, and will be discarded.
    discards_read: bool,
}

impl Execution {
    pub(super) fn new(executed: OperationPosition) -> Self {
        Self {
            executed,
            handed_out: VecDeque::new(),
            handed_out_bytes: 0,
            reading: false,
            discards_read: false,
        }
    }

    pub(super) fn executed(&self) -> OperationPosition {
        self.executed
    }

    /// The last operation that the executor was given.
    pub(super) fn given(&self) -> OperationPosition {
        self.handed_out.back().map_or(self.executed, |(place, _)| *place)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.handed_out.is_empty()
    }

    /// The executor has no operations, and none are being read for it.
    pub(super) fn is_quiet(&self) -> bool {
        self.is_idle() && !self.reading
    }

    /// Number of operations at the executor.
    pub(super) fn operations(&self) -> usize {
        self.handed_out.len()
    }

    pub(super) fn done(&mut self, through: OperationIndex) {
        while let Some((place, weight)) = self
            .handed_out
            .front()
            .copied()
            .filter(|(p, _)| p.index <= through)
        {
            self.executed = place;
            self.handed_out_bytes -= weight;
            self.handed_out.pop_front();
        }
    }

    /// Forgets the operations that the executor was given and has not reported as executed.
    pub(super) fn revoke(&mut self) {
        self.handed_out.clear();
        self.handed_out_bytes = 0;
        self.discards_read = self.reading;
    }

    /// Continues after this operation. It may be before the current operation, if the executor has lost
    /// state.
    pub(super) fn continue_after(&mut self, place: OperationPosition) {
        self.revoke();
        self.executed = place;
    }

    fn next(&self) -> OperationIndex {
        self.given().index + 1
    }

    fn hand_out(&mut self, run: &[Operation]) {
        for operation in run {
            self.handed_out.push_back((operation.place(), operation.weight()));
            self.handed_out_bytes += operation.weight();
        }
    }
}

impl Replicator {
    /// Whether too many operations wait for the executor, so that the log would grow without limit.
    /// Uncommitted operations do not count: the node can only report their commit if the replicator reads its
    /// messages. Nor does anything count before the node has sent `Start`.
    pub(super) fn waits_for_executor(&self) -> bool {
        let is_heard = self.stream.as_ref().is_some_and(|stream| stream.agreed.is_some());
        // An executor that is ahead needs the very operations that would be held back.
        if !is_heard || self.is_bounded_by_marks() || self.attachment.is_ahead_of(self.commit.index) {
            return false;
        }
        let executed = self.execution.executed().index;
        let segment = self.wal.segment_bytes();
        let bytes_max = self.config.unexecuted_bytes_max.unwrap_or(3 * segment);
        executed < self.commit.index && self.wal.bytes_beyond(executed) >= bytes_max.saturating_add(segment)
    }

    /// Lowers the index at which the replicator is ready if operations are held back for the executor:
    /// execution does not affect readiness.
    pub(super) fn lower_ready_target(&mut self) {
        if self.waits_for_executor() {
            let commit = self.commit.index;
            self.ready_at = self.ready_at.map(|target| target.min(commit));
        }
    }

    /// Hands out committed operations while the executor has room.
    pub(super) fn execute_more(&mut self) {
        while self.can_execute() {
            let last = if self.config.planted.has(Bug::ExecutedUncommitted) {
                self.tail.last().index
            } else {
                self.commit.index
            };
            let first = self.execution.next();
            // Hands out up to half of the limit at a time: a run costs less than single operations.
            let bytes = self.config.executing_bytes_max / 2;
            let count = self.config.executing_operations_max / 2;
            let busy = self.execution.handed_out_bytes > bytes || self.execution.operations() > count;
            if first > last || busy {
                return;
            }
            let last = last.min(first.saturating_add(count as u64));
            let in_memory = self.tail.range(first, last);
            if let Some(run) = in_memory.map(|operations| fitting(operations, bytes)) {
                self.hand_out(run);
            } else {
                self.execution.reading = true;
                let last = last.min(self.tail.recent_from() - 1);
                if let Some(run) = self.read_log(EXECUTION_READ, first, last, bytes) {
                    self.read_back(EXECUTION_READ, run);
                }
            }
        }
    }

    /// Whether the executor may get operations now.
    fn can_execute(&self) -> bool {
        let waits = self.phase != Phase::Running || self.execution.reading || self.is_restoring();
        !waits && self.attachment.may_execute() && self.may_execute_now()
    }

    fn hand_out(&mut self, operations: Vec<Operation>) {
        self.execution.hand_out(&operations);
        let leader_term = self.leadership.term();
        self.effects.push(Effect::Execute(Run {
            operations,
            leader_term,
        }));
    }

    /// Takes the next run from disk.
    pub(super) fn execute_read_back(&mut self, run: Vec<Operation>) {
        self.execution.reading = false;
        let is_discarded = std::mem::take(&mut self.execution.discards_read);
        if is_discarded || !self.can_execute() {
            return;
        }
        let expected = self.execution.next();
        let found = run.first().map_or(0, |first| first.index);
        assert_eq!(found, expected, "the log returns the requested operations");
        self.hand_out(run);
    }
}
