//! Many erasures at once. The cost for an operation does not grow with the erasures that name other subjects.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use raftlog_raft::ids::OperationIndex;

use super::{ErasureSelection, RESERVED_PREFIX};
use crate::LogOperation;

/// For each subject or prefix, the ranges in which it is erased.
type ErasedRanges = BTreeMap<String, Vec<RangeInclusive<OperationIndex>>>;

/// The union of several erasures: selects every operation that any of them selects.
#[derive(Debug, Clone, Default)]
pub struct ErasureMask {
    subjects: ErasedRanges,
    prefixes: ErasedRanges,
    prefix_lengths: BTreeSet<usize>,
    indexes: BTreeSet<OperationIndex>,
    /// No later operation is selected.
    through: OperationIndex,
}

impl ErasureMask {
    /// Adds an erasure.
    pub fn add(&mut self, erasure: &ErasureSelection) {
        let range = erasure.range();
        for subject in &erasure.subjects {
            self.subjects
                .entry(subject.clone())
                .or_default()
                .push(range.clone());
        }
        for prefix in &erasure.prefixes {
            self.prefixes
                .entry(prefix.clone())
                .or_default()
                .push(range.clone());
            self.prefix_lengths.insert(prefix.len());
        }
        let indexes = erasure.indexes.iter().copied().map(OperationIndex);
        self.indexes.extend(indexes.filter(|index| range.contains(index)));
        self.through = self.through.max(*range.end());
    }

    /// No later operation is selected.
    pub fn through(&self) -> OperationIndex {
        self.through
    }

    /// See [`ErasureSelection::selects`].
    pub fn selects(&self, index: OperationIndex, subject: &str) -> bool {
        let beginnings = self
            .prefix_lengths
            .iter()
            .filter_map(|length| subject.get(..*length));
        let of_prefixes = beginnings.filter_map(|prefix| self.prefixes.get(prefix));
        let mut ranges = of_prefixes.chain(self.subjects.get(subject)).flatten();
        !subject.starts_with(RESERVED_PREFIX)
            && (self.indexes.contains(&index) || ranges.any(|range| range.contains(&index)))
    }

    /// Turns the selected ones of these ascending operations into tombstones. Returns whether any has changed.
    #[inline]
    pub fn apply(&self, operations: &mut [LogOperation]) -> bool {
        let mut has_changed = false;
        for operation in operations.iter_mut().take_while(|it| it.index <= self.through) {
            let has_data = !operation.is_erased && !operation.is_hole();
            if has_data && self.selects(operation.index, operation.subject()) {
                operation.erase();
                has_changed = true;
            }
        }
        has_changed
    }
}

impl<'a> FromIterator<&'a ErasureSelection> for ErasureMask {
    fn from_iter<I: IntoIterator<Item = &'a ErasureSelection>>(erasures: I) -> Self {
        let mut mask = Self::default();
        for erasure in erasures {
            mask.add(erasure);
        }
        mask
    }
}
