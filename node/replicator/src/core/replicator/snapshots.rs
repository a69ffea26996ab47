//! Asks the node for a snapshot when the executor needs one, and restores it.

use bytes::Bytes;
use raftlog_executors::ExecutorKind;
use raftlog_history::LogStorageNotice;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::OperationPosition;

use super::{ReplicatorCore, ReplicatorPhase};
use crate::core::effect::{NodeStreamRejection, ReplicatorCoreEffect, ReplicatorNotice};
use crate::core::node_stream::feed::FeedRejection;
use crate::core::node_stream::incoming::IncomingSnapshot;

/// A state machine that is further behind its node's snapshot restores that, so that its restart does not take longer as the history grows.
const REPLAYED_OPERATIONS_MAX: u64 = 1_000_000;

impl ReplicatorCore {
    /// An operation that the executor needs, and that only a snapshot can replace: a state machine has met a hole, or a parked operation
    /// has no copy. The log has to continue that snapshot.
    pub(super) fn lacking_operation(&self) -> Option<OperationIndex> {
        let lacking = self
            .execution
            .needed_expired_operation()
            .or(self.parking.needed_snapshot())?;
        Some(lacking.max(self.log.base().index))
    }

    pub(super) fn wants_snapshot(&self) -> bool {
        self.awaits_snapshot || self.lacking_operation().is_some()
    }

    /// Closes the stream if the executor has come to need a snapshot. The node learns that from the position on the next stream.
    pub(super) fn request_snapshot_when_needed(&mut self) {
        if self.link.incoming().is_some() || self.log.is_installing() {
            return;
        }
        let lacking = self.lacking_operation();
        if std::mem::replace(&mut self.announced_lacking, lacking) != lacking
            && let Some(index) = lacking
        {
            return self.close_stream(NodeStreamRejection::NeedsSnapshot { index });
        }
        let index = self.state_snapshot;
        let is_far_behind = index.since(self.execution.executed().index) > REPLAYED_OPERATIONS_MAX
            && self.execution.applied() == Some(self.execution.executed().index);
        if is_far_behind
            && self.config.log.cap.is_none()
            && self.config.starts_from_snapshot
            && !self.config.retain_all
            && !self.wants_snapshot()
        {
            self.awaits_snapshot = true;
            self.close_stream(NodeStreamRejection::NeedsSnapshot { index });
        }
    }

    /// The node has no snapshot that replaces the [lacking operation](Self::lacking_operation), and expects none.
    pub(super) fn no_snapshot_helps(&mut self) -> Result<(), FeedRejection> {
        if self.announced_lacking.is_none() || self.announced_lacking != self.lacking_operation() {
            return Ok(());
        }
        if let Some(index) = self.execution.needed_expired_operation() {
            return Err(FeedRejection::Fatal(format!(
                "the state machine needs operation {index}, which has expired, and no snapshot of a state machine covers it: a state \
                 machine cannot be added once operations have expired; start the replicator with its earlier executor, or with \
                 --executor none"
            )));
        }
        self.parking.give_up_missing_copies();
        Ok(())
    }

    pub(super) fn restore_chunk(&mut self, offset: u64, data: &Bytes) -> Result<(), FeedRejection> {
        if offset == 0 && self.config.execution.executor.has_state() && ExecutorKind::is_stateless(data) {
            self.no_snapshot_helps()?;
        }
        let applied = self.execution.applied();
        let cluster = self.pairing.cluster();
        let commit = self.log.commit().index;
        let begins_restore =
            self.link
                .restore_chunk(offset, data.clone(), applied, commit, cluster, &mut self.effects)?;
        if begins_restore {
            // The operations that the executor was given no longer matter.
            self.execution.detach();
        }
        let Some(snapshot) = self.link.incoming() else {
            return Ok(());
        };
        let taken = self
            .parking
            .take_chunk(snapshot.position().index, offset, snapshot.is_complete(), data);
        taken.map_err(|why| FeedRejection::Protocol(snapshot.problem(&why)))
    }

    /// Whether a snapshot is being passed to the executor, or is complete and about to replace the log. Until
    /// that has happened, nothing else is executed or compacted.
    pub(super) fn is_restoring(&self) -> bool {
        let incoming = self.link.incoming();
        self.log.is_installing()
            || self.link.later_beginning().is_some()
            || incoming.is_some_and(|snapshot| snapshot.is_complete() || snapshot.restore().is_some())
    }

    /// Whether a complete snapshot waits until the executor has finished its operations.
    pub(super) fn snapshot_waits_for_executor(&self) -> bool {
        self.link.has_complete_snapshot() && !self.execution.is_idle()
    }

    /// The position of a complete snapshot or of a later beginning, once the executor has finished its operations.
    pub(super) fn snapshot_to_install(&self) -> Option<OperationIndex> {
        let snapshot = self.link.incoming().filter(|snapshot| snapshot.is_complete());
        let position = snapshot
            .map(IncomingSnapshot::position)
            .or(self.link.later_beginning())?;
        let is_quiet =
            self.phase == ReplicatorPhase::Running && !self.log.is_installing() && self.execution.is_idle();
        is_quiet.then_some(position.index)
    }

    /// Writes a complete snapshot to disk, once the executor has finished its operations and the parked operations are on disk.
    pub(super) fn install_when_idle(&mut self) {
        if self.snapshot_to_install().is_none() || !self.parking.is_ready_to_install() {
            return;
        }
        if let Some(position) = self.link.take_later_beginning() {
            self.log.install(position, &self.durable_state());
            self.parking.log_begins_later();
            // No state comes with the position. A state machine reports its own again, and then gets a snapshot.
            return self.reattach_state_machine();
        }
        let commit = self.log.commit().index;
        let (Some(stream), Some(snapshot)) = (self.link.stream(), self.link.take_complete(commit)) else {
            return;
        };
        let position = snapshot.position();
        if position.index > commit {
            return self.log.install(position, &self.durable_state());
        }
        // Only the executor lacked this state. The log goes further than the snapshot, and stays.
        if snapshot.restore().is_some() {
            self.execution.state_restored(position);
            let node = self.config.log.node;
            let index = position.index;
            self.notice(ReplicatorNotice::Log(LogStorageNotice::Restored { node, index }));
        } else {
            // The executor has no use for the snapshot. If the position still asked for one, the node would send it again and again.
            self.awaits_snapshot = false;
        }
        self.effects
            .push(ReplicatorCoreEffect::Position(stream, self.position()));
    }

    pub(super) fn installed(&mut self, position: OperationPosition) {
        self.execution.log_restored(position);
        self.read_indexes.committed(position.index, &mut self.effects);
        self.link.installed(self.position(), &mut self.effects);
    }
}
