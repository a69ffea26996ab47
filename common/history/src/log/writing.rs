//! Delayed writing: operations are written to disk after a delay, in a few large writes, so that the disk is
//! left to the node.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_storage::{Wal, WalAppend, WalAppendTicket};

use super::durable_state::ReplicatorDurableState;
use super::record::OperationRecord;
use super::tail::LogTail;
use crate::effect::{ReplicatorLogEffect, ReplicatorLogEffectSink};

/// Operations and states that were passed to the WAL, and those that it has written. In every state,
/// `durable_executed ≤ persisted ≤ appended ≤` the last operation. All sizes are sums of `LogOperation::weight`, which
/// estimates memory and not bytes on disk.
#[derive(Debug)]
pub struct WalWriteState {
    /// The last operation that was passed to the WAL.
    appended: OperationIndex,
    /// The last state that was passed to the WAL.
    state_written: ReplicatorDurableState,
    /// Pending writes, in the order of their tickets. None goes beyond `appended`.
    in_flight: VecDeque<InFlightWalWrite>,
    /// The last operation on disk. All later operations are in memory.
    persisted: OperationIndex,
    /// The state on disk. Its executed position is ahead of the executor after that has lost state, or has gone back to
    /// the execution mark.
    durable: ReplicatorDurableState,
    /// Size of the operations above `appended`; at most `unpersisted_bytes`.
    unwritten_bytes: usize,
    /// Size of the operations above `persisted`; at most that of the operations in memory.
    unpersisted_bytes: usize,
    /// The disk is full, so `persisted` stands still. No invariant depends on it.
    full: bool,
    /// A wake-up is pending.
    awaits_wake: bool,
}

#[derive(Debug)]
struct InFlightWalWrite {
    ticket: WalAppendTicket,
    through: OperationIndex,
    /// The state in this write, if any.
    state: Option<ReplicatorDurableState>,
}

impl WalWriteState {
    pub(super) fn new(state: ReplicatorDurableState) -> Self {
        let last = state.commit.index;
        Self {
            appended: last,
            in_flight: VecDeque::new(),
            persisted: last,
            durable: state.clone(),
            state_written: state,
            unwritten_bytes: 0,
            unpersisted_bytes: 0,
            full: false,
            awaits_wake: false,
        }
    }

    pub(super) fn assert_invariants(&self, tail: &LogTail) {
        let executed = self.durable.executed.index;
        let last = tail.last().index;
        let persisted = self.persisted;
        let appended = self.appended;
        assert!(
            [executed, persisted, appended, last].is_sorted(),
            "durable executed {executed} <= persisted {persisted} <= appended {appended} <= last {last}"
        );
        let bytes = [self.unwritten_bytes, self.unpersisted_bytes, tail.recent_bytes()];
        assert!(
            bytes.is_sorted(),
            "unwritten <= unpersisted <= cached bytes: {bytes:?}"
        );
        assert_eq!(
            (self.unwritten_bytes == 0, self.unpersisted_bytes == 0),
            (appended == last, persisted == last),
            "only operations that are not written or persisted count as such"
        );
    }

    /// The last operation on disk.
    pub fn persisted(&self) -> OperationIndex {
        self.persisted
    }

    /// The executed position on disk.
    pub fn durable_executed(&self) -> OperationPosition {
        self.durable.executed
    }

    /// The base on disk.
    pub fn durable_base(&self) -> OperationPosition {
        self.durable.base
    }

    pub(super) fn durable_commit(&self) -> OperationIndex {
        self.durable.commit.index
    }

    pub(super) fn durable(&self) -> &ReplicatorDurableState {
        &self.durable
    }

    /// Size of the operations that are not on disk.
    pub fn unpersisted_bytes(&self) -> usize {
        self.unpersisted_bytes
    }

    /// Whether writes wait for free space.
    pub fn is_disk_full(&self) -> bool {
        self.full
    }

    pub(super) fn set_disk_full(&mut self, full: bool) {
        self.full = full;
    }

    /// Size of the operations that wait for the next write.
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes
    }

    /// Whether the WAL has yet to get operations up to `last`, or `state`.
    pub(super) fn is_behind(&self, last: OperationIndex, state: &ReplicatorDurableState) -> bool {
        self.appended < last || self.state_written != *state
    }

    /// Asks for a wake-up, unless one is pending.
    pub(super) fn wake_in(&mut self, delay: Duration, effects: &mut dyn ReplicatorLogEffectSink) {
        if !self.awaits_wake {
            self.awaits_wake = true;
            effects.push(ReplicatorLogEffect::WakeIn(delay));
        }
    }

    pub(super) fn woken(&mut self) {
        self.awaits_wake = false;
    }

    /// Whether no write is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) fn operation_added(&mut self, operation: &LogOperation) {
        self.unwritten_bytes += operation.weight();
        self.unpersisted_bytes += operation.weight();
    }

    /// A snapshot on disk has replaced the log.
    pub(super) fn restored(&mut self, state: ReplicatorDurableState) {
        *self = Self {
            full: self.full,
            awaits_wake: self.awaits_wake,
            ..Self::new(state)
        };
    }

    /// Writes all operations, and the state after them, so that the state on disk never refers to missing
    /// operations.
    pub(super) fn write(
        &mut self,
        wal: &mut Wal<OperationRecord>,
        tail: &LogTail,
        state: ReplicatorDurableState,
    ) {
        let first = self.appended + 1;
        let last = tail.last().index;
        if state.attributes_from != self.state_written.attributes_from {
            self.write_attributes_from(wal, state.attributes_from);
        }
        if first <= last {
            let unwritten = tail
                .range(first, last)
                .expect("operations that are not on disk are in memory");
            let ticket = wal.append(WalAppend {
                records: unwritten.cloned().map(OperationRecord).collect(),
                ..WalAppend::default()
            });
            self.track_write(ticket, last, None);
        }
        let ticket = write_state(wal, &state);
        self.track_write(ticket, last, Some(state));
    }

    /// Records where attributes begin, before any operation has them. So no crash loses that index.
    fn write_attributes_from(&self, wal: &mut Wal<OperationRecord>, attributes_from: OperationIndex) {
        let state = ReplicatorDurableState {
            attributes_from,
            ..self.state_written.clone()
        };
        write_state(wal, &state);
    }

    fn track_write(
        &mut self,
        ticket: WalAppendTicket,
        through: OperationIndex,
        state: Option<ReplicatorDurableState>,
    ) {
        self.appended = through;
        self.unwritten_bytes = 0;
        if let Some(state) = &state {
            self.state_written.clone_from(state);
        }
        self.in_flight.push_back(InFlightWalWrite {
            ticket,
            through,
            state,
        });
    }

    /// Everything up to `ticket` is on disk.
    pub(super) fn written(&mut self, ticket: WalAppendTicket, tail: &LogTail) {
        while let Some(written) = self.in_flight.front().filter(|written| written.ticket <= ticket) {
            if written.through > self.persisted {
                let operations = tail.range(self.persisted + 1, written.through);
                let operations = operations.expect("operations that are not on disk are in memory");
                self.unpersisted_bytes -= operations.map(LogOperation::weight).sum::<usize>();
                self.persisted = written.through;
            }
            if let Some(state) = &written.state {
                self.durable.clone_from(state);
            }
            self.in_flight.pop_front();
        }
    }
}

/// A single write is either complete after a crash, or missing.
pub(super) fn write_state(wal: &mut Wal<OperationRecord>, state: &ReplicatorDurableState) -> WalAppendTicket {
    wal.append(WalAppend {
        state: Some(state.encode()),
        ..WalAppend::default()
    })
}
