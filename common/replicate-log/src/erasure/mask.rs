//! Many erasures at once. The cost for an operation does not grow with the erasures that name other subjects or tags.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_model::attributes::{TagFilter, Tags};
use raftlog_model::ids::OperationIndex;
use raftlog_time::UnixMicros;

use super::{ErasureSelection, RESERVED_PREFIX};
use crate::LogOperation;
use crate::schedule::{due_time_of, owning_subject};

/// For each subject or prefix, the ranges in which it is erased.
type ErasedRanges = BTreeMap<String, Vec<ErasedRange>>;

/// The limits of one erasure.
#[derive(Debug, Clone)]
struct ErasedRange {
    indexes: RangeInclusive<OperationIndex>,
    before: UnixMicros,
}

/// The union of several erasures: selects every operation that any of them selects.
#[derive(Debug, Clone, Default)]
pub struct ErasureMask {
    subjects: ErasedRanges,
    prefixes: ErasedRanges,
    prefix_lengths: BTreeSet<usize>,
    /// The erasures with tags, each under one tag of each of its alternatives.
    tagged: BTreeMap<Box<[u8]>, Vec<Arc<ErasureSelection>>>,
    /// Each is erased if its operation is from before that time.
    indexes: BTreeMap<OperationIndex, UnixMicros>,
    /// No later operation is selected.
    through: OperationIndex,
}

impl ErasureMask {
    /// Adds an erasure.
    pub fn add(&mut self, erasure: &ErasureSelection) {
        self.through = self.through.max(*erasure.range().end());
        if erasure.tags.is_some() {
            return self.add_tagged(&Arc::new(erasure.clone()));
        }
        let range = ErasedRange {
            indexes: erasure.range(),
            before: time_limit_of(erasure),
        };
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
        for index in indexes.filter(|index| range.indexes.contains(index)) {
            let before = self.indexes.entry(index).or_default();
            *before = range.before.max(*before);
        }
    }

    /// Chooses the tags with the fewest erasures, because many may share one, such as that of a type.
    fn add_tagged(&mut self, erasure: &Arc<ErasureSelection>) {
        for alternative in erasure.tags.iter().flat_map(TagFilter::alternatives) {
            let rarest = alternative
                .keys()
                .min_by_key(|tag| self.tagged.get(*tag).map_or(0, Vec::len));
            let erasures = self.tagged.entry(rarest.unwrap_or_default().into()).or_default();
            erasures.push(Arc::clone(erasure));
        }
    }

    /// No later operation is selected.
    pub fn through(&self) -> OperationIndex {
        self.through
    }

    /// See [`ErasureSelection::selects`].
    pub fn selects(&self, index: OperationIndex, subject: &str, tags: Tags<'_>) -> bool {
        self.selects_at(index, subject, tags, UnixMicros(0))
    }

    /// Whether it selects the operation with these parts. The setting of a schedule has to be old enough by its due time too.
    pub fn selects_operation(
        &self,
        index: OperationIndex,
        subject: &str,
        tags: Tags<'_>,
        time: UnixMicros,
        data: &Bytes,
    ) -> bool {
        self.selects_at(index, subject, tags, time)
            && due_time_of(subject, time, data).is_none_or(|due| self.selects_at(index, subject, tags, due))
    }

    fn selects_at(&self, index: OperationIndex, subject: &str, tags: Tags<'_>, time: UnixMicros) -> bool {
        // An operation may have the highest time, and an erasure without a time still selects it.
        let time = time.min(UnixMicros(u64::MAX - 1));
        let mut tagged = tags.keys().filter_map(|tag| self.tagged.get(tag)).flatten();
        if tagged.any(|erasure| time < time_limit_of(erasure) && erasure.selects(index, subject, tags)) {
            return true;
        }
        let subject = owning_subject(subject);
        let beginnings = self
            .prefix_lengths
            .iter()
            .filter_map(|length| subject.get(..*length));
        let of_prefixes = beginnings.filter_map(|prefix| self.prefixes.get(prefix));
        let mut ranges = of_prefixes.chain(self.subjects.get(subject)).flatten();
        !subject.starts_with(RESERVED_PREFIX)
            && (self.indexes.get(&index).is_some_and(|before| time < *before)
                || ranges.any(|range| range.indexes.contains(&index) && time < range.before))
    }

    /// Turns the selected ones of these ascending operations into tombstones. Returns whether any has changed.
    #[inline]
    pub fn apply(&self, operations: &mut [LogOperation]) -> bool {
        let mut has_changed = false;
        for operation in operations.iter_mut().take_while(|it| it.index <= self.through) {
            let has_data = !operation.is_erased && !operation.is_hole();
            let time = operation.attributes.as_ref().map_or(UnixMicros(0), |it| it.time);
            if has_data
                && self.selects_operation(
                    operation.index,
                    operation.subject(),
                    operation.tags(),
                    time,
                    &operation.data,
                )
            {
                operation.erase();
                has_changed = true;
            }
        }
        has_changed
    }
}

fn time_limit_of(erasure: &ErasureSelection) -> UnixMicros {
    UnixMicros(erasure.before.unwrap_or(u64::MAX))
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
