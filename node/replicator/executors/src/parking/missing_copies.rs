//! If only the leader's replicator executes, a member copies each parked operation from its own log. A new member's log may begin after
//! such an operation, or have a hole in its place. The member then takes the copies from its node's newest snapshot, before it executes
//! for all, and before it takes a snapshot of its own.

use raftlog_model::ids::OperationIndex;

use super::ParkedOperationsCore;

/// How far the search for missing copies has come. It runs once, because the snapshot may lack them too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingCopySearch {
    NotBegun,
    /// This is the last parked operation without a copy.
    AwaitsSnapshot(OperationIndex),
    /// The set is that of the snapshot, until the node sends the committed set again.
    AwaitsSet,
    Ended,
}

impl ParkedOperationsCore {
    /// Begins the search if the set that was just saved has an operation without a copy.
    pub(super) fn look_for_missing_copies(&mut self) {
        if self.missing_copies != MissingCopySearch::NotBegun
            || !self.config.is_on_leader()
            || self.epoch.is_some()
        {
            return;
        }
        let parked = self.store.set().parked_from(OperationIndex(0));
        if let Some((last, _)) = parked.filter(|(index, _)| !self.store.has_copy(*index)).last() {
            self.missing_copies = MissingCopySearch::AwaitsSnapshot(last);
        }
    }

    /// The operation that a snapshot has to cover, in order to have the missing copies.
    pub fn needed_snapshot(&self) -> Option<OperationIndex> {
        match self.missing_copies {
            MissingCopySearch::AwaitsSnapshot(last) => Some(last),
            _ => None,
        }
    }

    /// Whether the set or its copies are incomplete, and about to be completed.
    pub fn is_searching_copies(&self) -> bool {
        matches!(
            self.missing_copies,
            MissingCopySearch::AwaitsSnapshot(_) | MissingCopySearch::AwaitsSet
        )
    }

    /// The node has no snapshot with the missing copies.
    pub fn give_up_missing_copies(&mut self) {
        self.missing_copies = MissingCopySearch::Ended;
    }

    /// The log begins later now, so further copies may be missing.
    pub fn log_begins_later(&mut self) {
        self.missing_copies = MissingCopySearch::NotBegun;
    }
}
