//! The connection of the executor, and the state that it reports.
//!
//! An executor with its own state (`state-machine`) connects and disconnects, and reports its last applied
//! operation each time. It continues after that operation, regardless of the index that this replicator
//! has recorded, so that each operation is applied to its state exactly once. An executor without its own
//! state is always connected, and continues after the recorded executed index.

use raftlog_raft::ids::{ClusterId, OperationIndex};
use raftlog_raft::planted::Bug;
use replicate_log::{Operation, OperationPosition};

use crate::core::effect::{Effect, Notice, Refusal};
use crate::core::replicator::Replicator;

/// ID of log reads for the place that the executor continues after.
pub(in crate::core) const ADOPTION_READ: u64 = u64::MAX - 1;

/// The executor's state in relation to this replicator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::core) enum Attachment {
    /// The executor is disconnected.
    Away,
    /// The executor is connected. Its state cannot be checked before a node has connected.
    Unchecked(ReportedState),
    /// The executor continues after this operation, once that is committed here and its place is known.
    Adopting(OperationIndex),
    /// The executor's state agrees with the executed index here.
    Agreed,
    /// The log begins after the operations that the executor needs, of which this is the predecessor. It
    /// needs a snapshot.
    NeedsState(OperationIndex),
}

/// The state that an executor has reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::core) struct ReportedState {
    pub(in crate::core) applied: OperationIndex,
    /// The cluster of the state; absent if the state is empty.
    pub(in crate::core) cluster: Option<ClusterId>,
}

impl Attachment {
    /// Whether the executor has applied more than is committed here.
    pub(in crate::core) fn is_ahead_of(self, commit: OperationIndex) -> bool {
        matches!(self, Self::Adopting(applied) if applied > commit)
    }

    pub(in crate::core) fn may_execute(self) -> bool {
        self == Self::Agreed
    }

    pub(in crate::core) fn needs_state(self) -> bool {
        matches!(self, Self::NeedsState(_))
    }
}

impl Replicator {
    /// The executor has connected and reported its state.
    pub(in crate::core) fn executor_attached(&mut self, reported: ReportedState) {
        self.execution.revoke();
        self.attachment = Attachment::Unchecked(reported);
        self.check_reported_state();
    }

    /// The executor has disconnected. It reports its last applied operation when it comes back.
    pub(in crate::core) fn executor_detached(&mut self) {
        let needed_state = self.attachment.needs_state();
        self.executor_away();
        // The node may prepare a snapshot for the executor's previous state. It learns the next state only
        // on a new stream.
        let restores = self
            .stream
            .as_ref()
            .is_some_and(|stream| stream.incoming.is_some());
        if needed_state && !restores {
            self.end_restore("the executor disconnected before the restore began".to_owned());
        }
    }

    /// The executor gets nothing more until it connects again.
    pub(in crate::core) fn executor_away(&mut self) {
        self.execution.revoke();
        self.attachment = Attachment::Away;
        self.copying.executor_gone();
    }

    /// Checks whether the executor's state belongs to this cluster, as soon as that is known.
    pub(in crate::core) fn check_reported_state(&mut self) {
        let Attachment::Unchecked(reported) = self.attachment else {
            return;
        };
        let Some(ours) = self.cluster else { return };
        if let Some(theirs) = reported.cluster.filter(|theirs| *theirs != ours) {
            // Only a node knows which cluster this cluster was recovered from.
            if self.stream.is_none() {
                return;
            }
            let is_parent = |parent: &crate::core::Parent| {
                parent.cluster == theirs && reported.applied <= parent.operation_index
            };
            if !self.parent.as_ref().is_some_and(is_parent) {
                let why = format!(
                    "its state belongs to cluster {theirs}, up to index {}, and this replicator to cluster {ours}: start it \
                     with the data of this cluster, or without data",
                    reported.applied
                );
                self.attachment = Attachment::Away;
                self.effects.push(Effect::RefuseExecutor(why));
                return;
            }
        }
        self.attachment = Attachment::Adopting(reported.applied);
        self.adopt_when_known();
    }

    /// Continues after the executor's last applied operation, once its place is known.
    pub(in crate::core) fn adopt_when_known(&mut self) {
        let Attachment::Adopting(applied) = self.attachment else {
            return;
        };
        if applied > self.commit.index || self.is_restoring() {
            return;
        }
        if applied < self.base.index {
            return self.needs_state(applied);
        }
        if let Some(place) = self.known_place(applied) {
            self.adopt(place);
        } else if !self.adopting {
            self.adopting = true;
            if let Some(records) = self.read_log(ADOPTION_READ, applied, applied, 1) {
                self.adoption_read_back(&records);
            }
        }
    }

    /// The place of an operation, if it is known without a read from disk.
    pub(in crate::core) fn known_place(&self, index: OperationIndex) -> Option<OperationPosition> {
        let known = [OperationPosition::default(), self.base, self.execution.executed()];
        let known = known.into_iter().find(|place| place.index == index);
        let in_memory = || self.tail.range(index, index)?.next().map(Operation::place);
        known.or_else(|| self.tail.place(index)).or_else(in_memory)
    }

    pub(in crate::core) fn adoption_read_back(&mut self, records: &[Operation]) {
        self.adopting = false;
        let Attachment::Adopting(applied) = self.attachment else {
            return;
        };
        match records.first().filter(|found| found.index == applied) {
            Some(found) if applied >= self.base.index => self.adopt(found.place()),
            // The read was for another operation, or the log was compacted meanwhile.
            _ => self.adopt_when_known(),
        }
    }

    fn adopt(&mut self, place: OperationPosition) {
        let before = self.execution.executed().index;
        if place.index != before {
            self.notice(Notice::ExecutorGoesOn {
                node: self.config.node,
                after: place.index,
                before,
            });
        }
        if !self.config.planted.has(Bug::AppliedIndexIgnored) {
            self.execution.continue_after(place);
        }
        self.attachment = Attachment::Agreed;
    }

    /// Closes the stream: the node learns from the position on the next stream that the executor needs a
    /// snapshot.
    fn needs_state(&mut self, applied: OperationIndex) {
        self.attachment = Attachment::NeedsState(applied);
        let Some(stream) = self.take_stream() else { return };
        let refusal = Refusal::NeedsState {
            applied,
            first: self.base.index.saturating_add(1),
        };
        self.notice(Notice::Refused(refusal.clone()));
        self.effects.push(Effect::Close(stream.id, refusal));
    }
}
