//! Parked operations hold expiry back: the leader's cutoff of their prefix, and the holes of each member.

use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use super::ParkedOperationsCore;

/// The first parked operation that has expired, and the inputs from which it was found.
#[derive(Debug)]
pub(super) struct FirstExpiredParked {
    revision: u64,
    cutoffs: Arc<ExpiryCutoffs>,
    index: Option<OperationIndex>,
}

impl ParkedOperationsCore {
    /// The first parked operation whose subject begins with this prefix.
    pub fn first_with_prefix(&self, prefix: &str) -> Option<OperationIndex> {
        self.first_parked(|_, subject| subject.starts_with(prefix))
    }

    /// The last operation that may become a hole, as far as parked operations are concerned.
    pub fn holes_through(&mut self, cutoffs: &Arc<ExpiryCutoffs>) -> OperationIndex {
        if self.is_searching_copies() {
            return OperationIndex(0);
        }
        let known = self.first_expired.as_ref();
        let known =
            known.filter(|known| known.revision == self.revision && Arc::ptr_eq(&known.cutoffs, cutoffs));
        let index = if let Some(known) = known {
            known.index
        } else {
            let index = self.first_parked(|index, subject| cutoffs.has_expired(index, subject));
            self.first_expired = Some(FirstExpiredParked {
                revision: self.revision,
                cutoffs: Arc::clone(cutoffs),
                index,
            });
            index
        };
        index.map_or(OperationIndex::MAX, |first| first.saturating_sub(1))
    }

    fn first_parked(&self, is_selected: impl Fn(OperationIndex, &str) -> bool) -> Option<OperationIndex> {
        let mut parked = self
            .latest()
            .parked_from(OperationIndex(0))
            .map(|(index, _)| index);
        parked.find(|index| {
            let details = self.store.details.get(index);
            details.is_some_and(|details| is_selected(*index, &details.subject))
        })
    }
}
