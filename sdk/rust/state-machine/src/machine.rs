//! The trait that users implement.

use std::io::{Read, Write};

use crate::{Batch, Failed, Output, Position, QueryError};

/// Writes the copy of the state that [`StateMachine::snapshot`] has taken.
///
/// It runs on a separate thread. Writing blocks while the replicator is slow to read, and fails once the
/// replicator has disconnected. If this function fails or panics, the replicator discards the snapshot, and
/// requests another later.
pub type Snapshot = Box<dyn FnOnce(&mut dyn Write) -> Result<(), Failed> + Send>;

/// A state that every replica builds from the same operations.
///
/// All methods are called on the same thread, one after the other.
pub trait StateMachine: Send + 'static {
    /// Returns the position of the state as it would be after a crash: [`Position::default`] for an empty
    /// state.
    ///
    /// Called at the start, whenever a replicator connects, and after a restore.
    fn position(&mut self) -> Result<Position, Failed>;

    /// Applies operations in order, and stores [`Batch::position`] with their effects in the same transaction.
    ///
    /// Returns a result for each operation, or no results at all. The replicator keeps results of up to
    /// 64 KiB, and drops longer results. Members whose results differ have diverged, and are reported, unless
    /// [`StateMachine::results_may_differ`].
    ///
    /// The effects must depend on the state and the operations alone: not on clocks, random numbers, the order
    /// of a hash map or anything outside the application. [`Batch::applied_operations`] has a time that is the same
    /// on every member.
    ///
    /// # Errors
    /// Return an error only if this replica cannot apply the batch, for example because its disk is full, and
    /// leave the state as it was: the replicator sends the operations again later. Reject an invalid operation
    /// by its result instead. If the state cannot be left as it was, panic: this ends the process, and after a
    /// restart it continues from the stored state.
    fn apply(&mut self, batch: &Batch) -> Result<Vec<Vec<u8>>, Failed>;

    /// Reads the state. The response may have up to 64 KiB.
    fn query(&mut self, query: &[u8]) -> Result<Vec<u8>, QueryError>;

    /// Takes a copy of the state, and returns a function that writes it out.
    ///
    /// More operations are applied as soon as this returns, and must not change the copy. A read transaction of
    /// a database serves as a copy.
    fn snapshot(&mut self) -> Result<Snapshot, Failed>;

    /// Replaces the whole state with a snapshot, and its position with `position`, durably if the state is
    /// stored.
    ///
    /// Reading from `snapshot` fails if it does not arrive completely. Then both the state and its position
    /// must stay as they were, or become empty. So do not replace the state before `snapshot` has ended.
    fn restore(&mut self, position: Position, snapshot: &mut dyn Read) -> Result<(), Failed>;

    /// Whether members may give different results for the same operation although their states are equal, for
    /// example because a result contains the member.
    ///
    /// Then `raftctl verify` does not report different results as a failure, and cannot find states that have
    /// diverged. Called whenever a replicator connects.
    fn results_may_differ(&self) -> bool {
        false
    }

    /// The earliest deadline of the state, as Unix time in microseconds. Called whenever a replicator connects, and
    /// after every batch.
    ///
    /// If no operation has come by then, the leader appends a [tick](crate::AppliedOperation::is_tick). Keep the
    /// deadlines in the state, snapshots included. Before [`StateMachine::apply`] applies an operation, it has to
    /// fire the deadlines that are at or before the operation's time. Nothing else may fire them.
    fn wake_at_micros(&self) -> Option<u64> {
        None
    }

    /// The number of the newest [`Output`] of the state, also if that has left the queue; `Some(0)` before the first.
    /// `None` means that this state machine does not know outputs, and is never given one. Called whenever a replicator
    /// connects, and after every batch.
    ///
    /// Keep the outputs in a queue in the state, snapshots included, and number them from 1. For an operation that
    /// [is an output](crate::AppliedOperation::is_output), [`StateMachine::apply`] fires the deadlines that are due,
    /// removes the head of the queue, and does nothing else. If the queue is empty, that uses up the next number.
    fn last_output(&self) -> Option<u64> {
        None
    }

    /// The first operation that is an output, and was not the head of the queue. That happens after a change of the
    /// outputs for existing operations, and the cluster reports it. Called together with [`StateMachine::last_output`].
    fn differing_output_index(&self) -> Option<u64> {
        None
    }

    /// Up to 16 fields whose stored values the state has lost in a restore. The cluster reports them, and the operator
    /// pauses the rollout. Leave out those in the variable `STATE_MACHINE_ACCEPT_DROPPED`. Called whenever a replicator
    /// connects.
    fn dropped_fields(&self) -> Vec<String> {
        Vec::new()
    }

    /// The output with this number, if it is in the queue.
    fn queued_output(&mut self, number: u64) -> Result<Option<Output>, Failed> {
        let _ = number;
        Ok(None)
    }

    /// What has caused the queued output with this number, such as [`AppliedOperation::id`](crate::AppliedOperation::id) or
    /// the key and deadline of a timer, and a count. No other output with the same content may have this cause. With it, the
    /// output keeps its ID if a restored cluster appends it again.
    fn output_cause(&mut self, number: u64) -> Result<Option<String>, Failed> {
        let _ = number;
        Ok(None)
    }
}
