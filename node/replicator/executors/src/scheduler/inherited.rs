//! Operations above the executed index that an earlier process or leader is known to have dealt with.

use std::collections::{BTreeMap, BTreeSet};

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::LogOperation;

use super::parking::SchedulerTakeover;

#[derive(Debug, Default)]
pub(super) struct InheritedParkedOperations {
    /// The operations that were parked, dropped or skipped.
    indexes: BTreeSet<OperationIndex>,
    /// The last parked operation of each subject. The earlier operations of the subject that are not parked are done, because it could not
    /// have been parked otherwise. Repeating them would break the order.
    last_parked: BTreeMap<String, OperationIndex>,
}

impl InheritedParkedOperations {
    pub(super) fn new(takeover: &SchedulerTakeover) -> Self {
        let mut inherited = Self::default();
        inherited.indexes.extend(&takeover.settled);
        plant!(DroppedDelivered, inherited.indexes.clear());
        for entry in &takeover.parked {
            inherited.indexes.insert(entry.index);
            if !entry.subject.is_empty() {
                inherited.last_parked.insert(entry.subject.clone(), entry.index);
            }
        }
        inherited
    }

    /// Whether the operation must not be added to the backlog.
    pub(super) fn covers(&self, operation: &LogOperation) -> bool {
        if self.indexes.is_empty() {
            return false;
        }
        let last_parked = self.last_parked.get(operation.subject());
        self.indexes.contains(&operation.index) || last_parked.is_some_and(|last| operation.index < *last)
    }

    /// Notes that the window has reached this index. Once it is beyond all inherited operations, they are forgotten.
    pub(super) fn passed(&mut self, index: OperationIndex) {
        if self.indexes.last().is_some_and(|last| *last <= index) {
            *self = Self::default();
        }
    }
}
