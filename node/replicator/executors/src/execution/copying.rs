//! Copies of the executor's state for snapshots. The executor reports when a copy begins, before it gets more
//! operations. The copy then takes some time, and waits at the driver until it can be sent to the node.

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::OperationPosition;

use crate::effect::{ExecutionEffectSink, ExecutorRequest};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ExecutorSnapshotCapturePhase {
    #[default]
    Idle,
    /// A copy is wanted. It is requested once the operations that the executor was given end with a whole submission.
    Draining,
    Requested,
    /// A copy of the state at this position has begun.
    Begun(OperationPosition),
    /// The copy is complete and has this size.
    Copied(OperationPosition, u64),
}

impl ExecutorSnapshotCapturePhase {
    /// An unfinished copy is lost, a finished copy remains.
    pub(super) fn executor_gone(&mut self) {
        if !matches!(self, Self::Copied(..)) {
            *self = Self::Idle;
        }
    }

    /// The operations that the executor was given end with a whole submission.
    pub(super) fn drained(&mut self, effects: &mut dyn ExecutionEffectSink) {
        if *self == Self::Draining {
            *self = Self::Requested;
            effects.request(ExecutorRequest::CopyState);
        }
    }

    pub(super) fn begun(&mut self, executed: OperationPosition) {
        if *self == Self::Requested {
            *self = Self::Begun(executed);
        }
    }

    /// The copy is complete, or has failed.
    pub(super) fn ended(&mut self, bytes: Option<u64>) {
        *self = match (*self, bytes) {
            (Self::Begun(position), Some(bytes)) => Self::Copied(position, bytes),
            _ => Self::Idle,
        };
    }

    /// Returns the position and size of the finished copy, or begins to drain the executor if it `can_copy`. A copy is
    /// returned only once its position is `durable`, so that a crash cannot undo it.
    pub(super) fn take_or_drain(
        &mut self,
        durable: OperationIndex,
        kept: OperationIndex,
        can_copy: bool,
    ) -> Option<(OperationPosition, u64)> {
        match *self {
            // The node already has a newer snapshot.
            Self::Copied(position, _) if position.index < kept => *self = Self::Idle,
            // The position may be that of the node's latest snapshot. Entries without operations fill the node's
            // log, too, and the same state lets the node drop them.
            Self::Copied(position, bytes) if position.index <= durable => {
                *self = Self::Idle;
                return Some((position, bytes));
            }
            Self::Idle if can_copy => *self = Self::Draining,
            _ => {}
        }
        None
    }
}
