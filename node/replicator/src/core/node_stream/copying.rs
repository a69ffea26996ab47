//! Copies of the executor's state for snapshots. The executor reports when a copy begins, before it gets more
//! operations. The copy then takes some time, and waits at the driver until it can be sent to the node.

use raftlog_raft::planted::Bug;
use replicate_log::OperationPosition;

use crate::core::effect::{Effect, Snapshot, SnapshotState};
use crate::core::execution::attachment::Attachment;
use crate::core::execution::executor_state::STATE_HEADER_BYTES;
use crate::core::replicator::Replicator;

/// The state of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::core) enum Copying {
    #[default]
    Idle,
    Requested,
    /// A copy of the state at this place has begun.
    Begun(OperationPosition),
    /// The copy is complete and has this size.
    Copied(OperationPosition, u64),
}

impl Copying {
    /// An unfinished copy is lost, a finished copy remains.
    pub(in crate::core) fn executor_gone(&mut self) {
        if !matches!(self, Self::Copied(..)) {
            *self = Self::Idle;
        }
    }
}

impl Replicator {
    /// The executor has begun to copy its current state.
    pub(in crate::core) fn copy_begun(&mut self) {
        if self.copying == Copying::Requested {
            self.copying = Copying::Begun(self.execution.executed());
        }
    }

    /// The copy is complete, or has failed.
    pub(in crate::core) fn copied(&mut self, bytes: Option<u64>) {
        self.copying = match (self.copying, bytes) {
            (Copying::Begun(_), Some(bytes)) if self.config.planted.has(Bug::CopyPlacedLate) => {
                Copying::Copied(self.execution.executed(), bytes)
            }
            (Copying::Begun(place), Some(bytes)) => Copying::Copied(place, bytes),
            _ => Copying::Idle,
        };
    }

    /// Requests a copy, or answers the node's order with the finished copy. The copy is sent only once its
    /// place is durable here, so that a crash cannot undo it.
    pub(in crate::core) fn answer_order_by_copy(&mut self) {
        let ordered = |stream: &&mut crate::core::replicator::NodeStream| {
            stream.agreed.is_some() && stream.order.is_some()
        };
        let durable = self.durable_executed().index;
        let Some(stream) = self.stream.as_mut().filter(ordered) else {
            return;
        };
        match self.copying {
            // The place may be that of the node's latest snapshot. Entries without operations fill the node's
            // log, too, and the same state lets the node drop them.
            Copying::Copied(place, bytes)
                if place.index <= durable && place.index >= self.compaction.kept =>
            {
                if let Some(id) = stream.order.take() {
                    let header = self.config.executor.header();
                    let bytes = bytes.saturating_add(STATE_HEADER_BYTES as u64);
                    let state = SnapshotState::Copied { header, bytes };
                    self.effects
                        .push(Effect::Snapshot(stream.id, Snapshot { id, place, state }));
                    self.copying = Copying::Idle;
                }
            }
            // The node already has a newer snapshot.
            Copying::Copied(place, _) if place.index < self.compaction.kept => self.copying = Copying::Idle,
            Copying::Idle if self.attachment == Attachment::Agreed && self.execution.executed().index > 0 => {
                self.copying = Copying::Requested;
                self.effects.push(Effect::CopyState);
            }
            _ => {}
        }
    }
}
