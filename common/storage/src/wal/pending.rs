//! The records that are not on disk yet, kept for reads. Such reads are rare, so records stay in the buffers of their appends.

use std::collections::VecDeque;

use bytes::Bytes;

use super::format::{self, WalBatchItem};

/// The records of an append that are neither on disk nor truncated; at least one.
#[derive(Debug)]
struct UnsyncedRecordRange {
    first_index: u64,
    /// The number of the first record.
    first_number: u64,
    count: u64,
    /// Encoded items, among which are these records.
    items: Bytes,
}

/// Records are numbered from 1 in the order of appends, regardless of truncations. A record counts once for each index that it spans.
#[derive(Debug, Default)]
pub(super) struct UnsyncedRecords {
    /// Ascending by both index and number.
    runs: VecDeque<UnsyncedRecordRange>,
    /// The number of the newest record.
    newest: u64,
}

impl UnsyncedRecordRange {
    /// The index after the last record.
    fn end(&self) -> u64 {
        self.first_index + self.count
    }
}

impl UnsyncedRecords {
    /// Adds the `count` records with which `items` begins.
    pub(super) fn push(&mut self, first_index: u64, count: u64, items: Bytes) {
        self.runs.push_back(UnsyncedRecordRange {
            first_index,
            first_number: self.newest + 1,
            count,
            items,
        });
        self.newest += count;
    }

    /// Removes the records from this index on.
    pub(super) fn truncate(&mut self, from: u64) {
        while self.runs.pop_back_if(|run| run.first_index >= from).is_some() {}
        if let Some(run) = self.runs.back_mut() {
            run.count = run.count.min(from - run.first_index);
        }
    }

    /// Removes the records up to this number.
    pub(super) fn persisted(&mut self, through: u64) {
        let written = |run: &UnsyncedRecordRange| (through + 1).saturating_sub(run.first_number);
        while self.runs.pop_front_if(|run| written(run) >= run.count).is_some() {}
        if let Some(run) = self.runs.front_mut() {
            let written = written(run);
            run.first_index += written;
            run.first_number += written;
            run.count -= written;
        }
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.runs.front().map(|run| run.first_index)
    }

    /// The encoded records from `first` to `last`.
    pub(super) fn bodies(&self, first: u64, last: u64) -> impl Iterator<Item = Bytes> {
        let start = self.runs.partition_point(|run| run.end() <= first);
        let runs = self.runs.range(start..);
        runs.take_while(move |run| run.first_index <= last)
            .flat_map(move |run| {
                let from = first.max(run.first_index);
                let through = last.min(run.end() - 1);
                let records = format::items(run.items.clone()).map_while(move |item| match item {
                    Ok(WalBatchItem::Record { first, index, body }) if first <= through => {
                        Some((index, body))
                    }
                    _ => None,
                });
                records.filter_map(move |(index, body)| (index >= from).then_some(body))
            })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn runs_behave_like_a_list_of_records(steps in prop::collection::vec((0..4, 1..6u64), 0..40)) {
            // Index and number of each record. The body is the number.
            let mut list: Vec<(u64, u64)> = Vec::new();
            let mut pending = UnsyncedRecords::default();
            let mut next = 1;
            let mut newest = 0;
            let mut through = 0;
            for (step, count) in steps {
                if step == 0 {
                    let mut items = Vec::new();
                    for index in next..next + count {
                        newest += 1;
                        list.push((index, newest));
                        format::put_record(index, &mut items, |out| out.extend(newest.to_le_bytes()));
                    }
                    format::put_state(b"state", &mut items);
                    pending.push(next, count, items.into());
                    next += count;
                } else if step == 1 {
                    next = next.saturating_sub(count).max(1);
                    list.retain(|&(index, _)| index < next);
                    pending.truncate(next);
                } else if step == 2 {
                    // A compaction beyond the last record leaves a gap.
                    next += count;
                } else {
                    through = newest.min(through + count);
                    list.retain(|&(_, number)| number > through);
                    pending.persisted(through);
                }
                prop_assert_eq!(pending.first_index(), list.first().map(|&(index, _)| index));
                for first in 1..=next {
                    let wanted = list.iter().filter(|(index, _)| (first..=first + count).contains(index));
                    let expected: Vec<_> = wanted.map(|(_, number)| number.to_le_bytes().to_vec()).collect();
                    prop_assert_eq!(pending.bodies(first, first + count).collect::<Vec<_>>(), expected);
                }
            }
        }
    }
}
