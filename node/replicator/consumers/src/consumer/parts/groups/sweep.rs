//! Hands the result of a refill of all to the backlogs that it continues.
//!
//! Such a read has operations for few of 10,000 backlogs, and tells the others only that it has none. So a backlog that has taken all its
//! operations up to the end of the **sweep** follows that index, and learns of it at its next edit. Apart from the backlogs that join or
//! leave the sweep, a read then visits only those that it has operations for.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use itertools::Itertools as _;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;

use super::{GroupBacklogList, GroupSlot, SubjectGroupTable};

impl SubjectGroupTable {
    /// Among the backlogs that need a refill soon, the one with the lowest unread index.
    pub(crate) fn first_low(&self) -> Option<GroupSlot> {
        let swept = self.list(GroupBacklogList::SweptLow).first();
        let swept = swept.map(|(_, slot)| (self.swept.0 + 1, *slot));
        let other = self.list(GroupBacklogList::UnsweptLow).first().copied();
        swept.into_iter().chain(other).min().map(|(_, slot)| slot)
    }

    /// Takes all matches in a range. Returns the number of those that a backlog has lacked, and had room for.
    pub(crate) fn sweep(
        &mut self,
        range: RangeInclusive<OperationIndex>,
        operations: Vec<LoggedOperation>,
    ) -> usize {
        let from = *range.start();
        let through = *range.end();
        let before = self.swept;
        let is_continued = range.contains(&(before + 1));
        let mut others: BTreeSet<_> = self
            .slots_in(GroupBacklogList::Unswept, from.0..=through.0)
            .collect();
        if is_continued {
            self.swept = through;
        } else if others.len() > self.list(GroupBacklogList::Swept).len() {
            // The sweep stays with the larger number of backlogs.
            self.swept = through;
            self.update_swept(before, u64::MAX);
        }

        let is_taker = |slot: &GroupSlot| others.contains(slot) || (is_continued && self.is_swept(*slot));
        let mut wanted: Vec<_> = operations
            .into_iter()
            .filter_map(|it| Some((self.slot_of_subject(&it.subject).filter(is_taker)?, it)))
            .collect();
        wanted.sort_by_key(|(slot, _)| *slot);
        let mut used = 0;
        for (slot, own) in &wanted.into_iter().chunk_by(|(slot, _)| *slot) {
            others.remove(&slot);
            used += self.refill(slot, before, own.map(|(_, operation)| operation), through);
        }
        for slot in others {
            self.refill(slot, before, [], through);
        }
        // A backlog is complete without a further operation if its last one was erased, or if it was loaded from the table.
        self.update_swept(self.swept, self.swept.0);
        used
    }

    /// Moves the positions of the empty backlogs to the end of the sweep, so that they hold back neither expiry nor a new leader.
    pub(crate) fn catch_up_with_sweep(&mut self) {
        for (_, slot) in self.list(GroupBacklogList::SweptLow).clone() {
            self.edit(slot, |_| {});
        }
    }

    fn refill(
        &mut self,
        slot: GroupSlot,
        swept: OperationIndex,
        operations: impl IntoIterator<Item = LoggedOperation>,
        through: OperationIndex,
    ) -> usize {
        let bytes_max = self.share_bytes();
        let used = self.edit_after_sweep(slot, swept, |group| {
            Some(group.backlog.as_mut()?.refill(operations, through, bytes_max))
        });
        used.flatten().unwrap_or(0)
    }

    /// Tells the backlogs in the sweep how far they have followed it, if their last index is at most `last_max`.
    fn update_swept(&mut self, swept: OperationIndex, last_max: u64) {
        for slot in self.slots_in(GroupBacklogList::Swept, 0..=last_max).collect_vec() {
            self.edit_after_sweep(slot, swept, |_| {});
        }
    }

    pub(super) fn is_swept(&self, slot: GroupSlot) -> bool {
        let entry = self.groups.get(slot.0).map(|(_, entry)| entry);
        entry.is_some_and(|entry| entry.keys[GroupBacklogList::Swept as usize].is_some())
    }

    fn slots_in(&self, list: GroupBacklogList, keys: RangeInclusive<u64>) -> impl Iterator<Item = GroupSlot> {
        let later = self.list(list).range((*keys.start(), GroupSlot::default())..);
        later
            .take_while(move |(key, _)| keys.contains(key))
            .map(|(_, slot)| *slot)
    }
}
