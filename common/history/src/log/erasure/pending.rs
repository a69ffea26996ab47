//! The erasures that every read has to apply. An `$erase` is sealed only after it was applied to all earlier operations, so these are the
//! `$erase` operations in the segments, and a start finds them there.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::erasure::{ErasureMask, ErasureSelection};

#[derive(Debug, Default)]
pub(in crate::log) struct PendingErasures {
    uncommitted: BTreeMap<OperationIndex, ErasureSelection>,
    committed: BTreeMap<OperationIndex, Arc<ErasureSelection>>,
    /// The mask of `committed`. A pass shares it with another thread.
    mask: Arc<ErasureMask>,
}

impl PendingErasures {
    /// Takes the next operation of the log.
    #[inline]
    pub(in crate::log) fn note(&mut self, operation: &LogOperation) {
        if let Some(erasure) = ErasureSelection::of(operation) {
            self.uncommitted.insert(operation.index, erasure);
        }
    }

    pub(in crate::log) fn truncate(&mut self, from: OperationIndex) {
        self.uncommitted.split_off(&from);
    }

    /// Puts the next erasure up to the commit index into effect, and returns its index.
    pub(super) fn commit_next(&mut self, commit: OperationIndex) -> Option<OperationIndex> {
        let next = self
            .uncommitted
            .first_entry()
            .filter(|next| *next.key() <= commit)?;
        let (index, erasure) = next.remove_entry();
        Arc::make_mut(&mut self.mask).add(&erasure);
        self.committed.insert(index, Arc::new(erasure));
        Some(index)
    }

    /// Forgets the committed erasures up to this index. Returns whether there were any.
    pub(super) fn forget_through(&mut self, index: OperationIndex) -> bool {
        let has_any = self.committed.extract_if(..=index, |_, _| true).count() > 0;
        if has_any {
            self.mask = Arc::new(self.committed.values().map(Arc::as_ref).collect());
        }
        has_any
    }

    /// The first committed erasure after this index.
    pub(in crate::log) fn first_after(&self, index: OperationIndex) -> Option<OperationIndex> {
        self.committed.range(index + 1..).next().map(|(index, _)| *index)
    }

    /// The committed erasures up to this index.
    pub(in crate::log) fn through(
        &self,
        index: OperationIndex,
    ) -> impl Iterator<Item = &Arc<ErasureSelection>> {
        self.committed.range(..=index).map(|(_, erasure)| erasure)
    }

    pub(super) fn count(&self) -> u64 {
        (self.committed.len() + self.uncommitted.len()) as u64
    }

    pub(in crate::log) fn mask(&self) -> &Arc<ErasureMask> {
        &self.mask
    }
}
