//! What expiry has to know of a consumer.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::history_requests::SubjectFilteredLogRange;

pub(crate) type ConsumersByName<C> = BTreeMap<Arc<str>, C>;

/// The operations within a prefix that a consumer has not finished, which expiry has to keep.
pub trait ConsumerProgress {
    /// How far it has finished the prefix.
    fn bounds(&self, prefix: &str) -> FinishedBounds;

    /// Ranges that together have the unfinished operations of the prefix after `after`, up to `through`.
    fn unfinished(
        &self,
        prefix: &str,
        after: OperationIndex,
        through: OperationIndex,
    ) -> impl Iterator<Item = SubjectFilteredLogRange>;
}

/// The indexes up to which a consumer needs no operation of a prefix. They are the maximum if its filter does not overlap the prefix.
#[derive(Debug, Clone, Copy)]
pub struct FinishedBounds {
    /// By its state in memory.
    pub present: OperationIndex,
    /// By its state after the checkpoints so far, from which the next leader would begin.
    pub stored: OperationIndex,
}

impl FinishedBounds {
    pub(crate) fn lower(self) -> OperationIndex {
        plant!(CutoffPassesStoredState, return self.present);
        self.present.min(self.stored)
    }
}
