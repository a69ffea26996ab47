//! The erasures that every read has to apply. An `$erase` is sealed only after it was applied to all earlier operations, so these are the
//! `$erase` operations in the segments, and a start finds them there.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::erasure::{ErasureMask, ErasureSelection};

#[derive(Debug, Default)]
pub(in crate::log) struct PendingErasures {
    by_index: BTreeMap<OperationIndex, Arc<ErasureSelection>>,
    /// The mask of `by_index`. A pass shares it with another thread.
    mask: Arc<ErasureMask>,
}

impl PendingErasures {
    pub(super) fn add(&mut self, index: OperationIndex, erasure: ErasureSelection) {
        Arc::make_mut(&mut self.mask).add(&erasure);
        self.by_index.insert(index, Arc::new(erasure));
    }

    /// Forgets the erasures up to this index. Returns whether there were any.
    pub(super) fn forget_through(&mut self, index: OperationIndex) -> bool {
        let has_any = self.by_index.extract_if(..=index, |_, _| true).count() > 0;
        if has_any {
            self.mask = Arc::new(self.by_index.values().map(Arc::as_ref).collect());
        }
        has_any
    }

    /// The first erasure after this index.
    pub(in crate::log) fn first_after(&self, index: OperationIndex) -> Option<OperationIndex> {
        self.by_index.range(index + 1..).next().map(|(index, _)| *index)
    }

    /// The erasures up to this index.
    pub(in crate::log) fn through(
        &self,
        index: OperationIndex,
    ) -> impl Iterator<Item = &Arc<ErasureSelection>> {
        self.by_index.range(..=index).map(|(_, erasure)| erasure)
    }

    pub(super) fn count(&self) -> u64 {
        self.by_index.len() as u64
    }

    pub(in crate::log) fn mask(&self) -> &Arc<ErasureMask> {
        &self.mask
    }
}
