//! The progress of a consumer in [applying erasures](crate::consumer::handlers::erasure).

use std::collections::BTreeSet;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::erasure::ErasureSelection;

use crate::ConsumerContext;

/// The erasures of one read, which wait for the tombstones of those with tags or indexes.
#[derive(Debug)]
pub(crate) struct UnresolvedErasures {
    /// The erasure whose tombstones are read.
    pub(crate) current: Arc<ErasureSelection>,
    /// The next read begins here, which is within the range of that erasure.
    pub(crate) next: OperationIndex,
    /// The erasures whose tombstones are read afterwards.
    pub(crate) to_resolve: Vec<ErasureSelection>,
    /// The erasures without tags, which are applied last.
    pub(crate) others: Vec<ErasureSelection>,
    /// The end of the read that has found these erasures.
    pub(crate) through: OperationIndex,
}

#[derive(Debug)]
pub(crate) struct ConsumerErasureState {
    /// The consumer has applied the erasures up to this index.
    applied_through: OperationIndex,
    /// The queues whose worker may still have erased data. Its errors are dropped, and its failure does not count.
    leased: BTreeSet<Arc<str>>,
    pub(crate) unresolved: Option<UnresolvedErasures>,
}

impl ConsumerErasureState {
    pub(crate) fn new(applied_through: OperationIndex) -> Self {
        Self {
            applied_through,
            leased: BTreeSet::new(),
            unresolved: None,
        }
    }

    pub(crate) fn applied_through(&self) -> OperationIndex {
        self.applied_through
    }

    pub(crate) fn mark_applied(&mut self, through: OperationIndex) {
        self.applied_through = through;
    }

    pub(crate) fn has_applied_all(&self, context: &ConsumerContext) -> bool {
        self.applied_through >= context.last_erasure
    }

    /// Notes that the worker of this queue may have erased data.
    pub(crate) fn note_erased_lease(&mut self, subject: Arc<str>) {
        self.leased.insert(subject);
    }

    pub(crate) fn take_erased_leases(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.leased)
    }
}
