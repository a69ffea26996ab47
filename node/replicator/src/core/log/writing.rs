//! Delayed writing: operations are written to disk after a delay, in a few large writes, so that the disk is
//! left to the node.

use std::collections::VecDeque;

use raftlog_raft::ids::OperationIndex;
use raftlog_raft::planted::Bug;
use raftlog_storage::{Append, Ticket};
use replicate_log::{Operation, OperationPosition};

use crate::core::effect::Effect;
use crate::core::log::durable_state::DurableState;
use crate::core::log::record::OperationRecord;
use crate::core::log::tail::LogTail;
use crate::core::replicator::{Phase, Replicator};

/// Operations and states that were passed to the log on disk, and those that it has written.
#[derive(Debug)]
pub(in crate::core) struct Writing {
    /// The last operation that was passed to the log.
    appended: OperationIndex,
    /// The log on disk has different operations from here on. The next write truncates them.
    truncate_from: Option<OperationIndex>,
    /// The last state that was passed to the log.
    state_written: DurableState,
    /// Pending writes.
    under_way: VecDeque<Written>,
    /// The last operation on disk.
    pub(in crate::core) persisted: OperationIndex,
    /// The executed place on disk.
    pub(in crate::core) durable_executed: OperationPosition,
    /// The base in the state on disk.
    pub(in crate::core) durable_base: OperationPosition,
    /// Size of operations that were not passed to the log.
    unwritten_bytes: usize,
    /// Size of operations that are not on disk.
    pub(in crate::core) unpersisted_bytes: usize,
    pub(in crate::core) full: bool,
    /// A wake-up is pending.
    wake: bool,
}

#[derive(Debug)]
struct Written {
    ticket: Ticket,
    through: OperationIndex,
    /// The state in this write, if any.
    state: Option<DurableState>,
}

impl Writing {
    pub(in crate::core) fn new(last: OperationIndex, state: DurableState) -> Self {
        Self {
            appended: last,
            truncate_from: None,
            under_way: VecDeque::new(),
            persisted: last,
            durable_executed: state.executed,
            durable_base: state.base,
            state_written: state,
            unwritten_bytes: 0,
            unpersisted_bytes: 0,
            full: false,
            wake: false,
        }
    }

    /// Whether no write is pending.
    pub(in crate::core) fn is_idle(&self) -> bool {
        self.under_way.is_empty()
    }

    pub(in crate::core) fn took(&mut self, operation: &Operation) {
        self.unwritten_bytes += operation.weight();
        self.unpersisted_bytes += operation.weight();
    }

    /// The log was truncated from `from` on. `dropped` are the operations among them that were in memory.
    pub(in crate::core) fn truncated(&mut self, from: OperationIndex, dropped: &[Operation]) {
        let weight_above = |index| -> usize {
            dropped
                .iter()
                .filter(|operation| operation.index > index)
                .map(Operation::weight)
                .sum()
        };
        self.unwritten_bytes -= weight_above(self.appended);
        self.unpersisted_bytes -= weight_above(self.persisted);
        if from <= self.appended {
            // An earlier truncation starts above the appended operations, and so above this index.
            self.truncate_from = Some(from);
            self.appended = from - 1;
        }
        self.persisted = self.persisted.min(from - 1);
        for written in &mut self.under_way {
            written.through = written.through.min(from - 1);
        }
    }

    /// A snapshot on disk has replaced the log.
    pub(in crate::core) fn restored(&mut self, state: DurableState) {
        let (full, wake) = (self.full, self.wake);
        *self = Self {
            full,
            wake,
            ..Self::new(state.base.index, state)
        };
    }

    /// The truncation that the next write has to include.
    pub(in crate::core) fn take_truncation(&mut self) -> Option<OperationIndex> {
        self.truncate_from.take()
    }

    fn handed_to_log(&mut self, ticket: Ticket, through: OperationIndex, state: Option<DurableState>) {
        self.appended = through;
        self.unwritten_bytes = 0;
        if let Some(state) = &state {
            self.state_written.clone_from(state);
        }
        self.under_way.push_back(Written {
            ticket,
            through,
            state,
        });
    }

    pub(in crate::core) fn persisted(&mut self, ticket: Ticket, tail: &LogTail) {
        while let Some(written) = self.under_way.front().filter(|written| written.ticket <= ticket) {
            if written.through > self.persisted {
                let operations = tail.range(self.persisted + 1, written.through);
                let operations = operations.expect("operations that are not on disk are in memory");
                self.unpersisted_bytes -= operations.map(Operation::weight).sum::<usize>();
                self.persisted = written.through;
            }
            if let Some(state) = &written.state {
                (self.durable_executed, self.durable_base) = (state.executed, state.base);
            }
            self.under_way.pop_front();
        }
    }
}

impl Replicator {
    pub(in crate::core) fn durable_state(&self) -> DurableState {
        DurableState {
            cluster: self.cluster,
            member: self.member,
            base: self.base,
            commit: self.commit,
            ages: self.compaction.ages.times(),
            executed: if self.config.planted.has(Bug::ExecutedRecordedEarly) {
                self.execution.given()
            } else {
                self.execution.executed()
            },
            mark: self.mark(),
        }
    }

    pub(in crate::core) fn has_to_write(&self) -> bool {
        let writing = &self.writing;
        let unwritten = writing.appended < self.tail.last().index || writing.truncate_from.is_some();
        // While a snapshot that replaces the log is being written, nothing else is.
        self.installing.is_none() && (unwritten || writing.state_written != self.durable_state())
    }

    pub(in crate::core) fn write_when_due(&mut self) {
        let now = self.phase == Phase::Stopping || self.writing.unwritten_bytes >= self.config.write_bytes;
        if now && self.has_to_write() {
            self.write();
        }
        let delay = if self.writing.full {
            self.config.full_disk_delay
        } else if self.has_to_write() {
            self.config.write_delay
        } else {
            return;
        };
        if !self.writing.wake {
            self.writing.wake = true;
            self.effects.push(Effect::WakeIn(delay));
        }
    }

    pub(in crate::core) fn woken(&mut self) {
        self.writing.wake = false;
        if self.writing.full
            && let Some(event) = self.wal.retry()
        {
            self.wal_event(event);
        }
        if self.has_to_write() {
            self.write();
        }
    }

    /// Writes all operations, and the state after them, so that the state on disk never refers to missing
    /// operations.
    fn write(&mut self) {
        let (last, state) = (self.tail.last().index, self.durable_state());
        let truncate_from = self.writing.take_truncation();
        let first = self.writing.appended + 1;
        if truncate_from.is_some() || first <= last {
            let records = match self.tail.range(first, last) {
                Some(unwritten) => unwritten.cloned().map(OperationRecord).collect(),
                None if first > last => Vec::new(),
                None => panic!("operations {first} to {last} are not on disk and not in memory"),
            };
            let ticket = self.wal.append(Append {
                truncate_from,
                records,
                state: None,
            });
            self.writing.handed_to_log(ticket, last, None);
        }
        let ticket = self.wal.append(Append {
            state: Some(state.encode()),
            ..Append::default()
        });
        self.writing.handed_to_log(ticket, last, Some(state));
    }
}
