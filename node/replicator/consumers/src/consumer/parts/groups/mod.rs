//! The groups of a consumer, and the lists that find the next one to lease or to read without a search.
//!
//! With groups, the position does not wait for leases. It hands each match to the [backlog](GroupBacklog) of its group, and so finds a new
//! group behind any number of operations. A group opens queues from its backlog when it has its turn.

mod cache;
mod group;
mod rows;
mod sweep;

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use raftlog_consumer_model::grouping::ConsumerGrouping;
use raftlog_consumer_model::stored::StoredGroupRow;
use raftlog_model::ids::OperationIndex;
use raftlog_time::MonotonicTime;
use slab::Slab;

use super::queues::DeliveryQueueSchedulingClass;
use crate::pool::QueueFootprint;
use cache::GroupCacheShare;
pub(crate) use group::{GroupBacklog, SubjectGroup};
pub(crate) use rows::OutdatedGroupRows;

/// The place of a group in its table. Another group may get it once this one has neither queues nor a backlog.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupSlot(usize);

/// The place of a group in the order of leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupTurn {
    priority: Reverse<i32>,
    number: u64,
    pub(crate) slot: GroupSlot,
}

/// The lists of backlogs that lack operations.
#[derive(Debug, Clone, Copy)]
pub(crate) enum GroupBacklogList {
    /// Those outside the [sweep], by their first unread index.
    Unswept,
    /// Those of `Unswept` that need a refill soon, and for which none is in progress.
    UnsweptLow,
    /// Those in the sweep, by their last index.
    Swept,
    /// Like `UnsweptLow`, for those of `Swept`. All have the same key.
    SweptLow,
    /// Those whose unread operations are gone, by the time of the next search, which is never while one is in progress. This variant has to be
    /// the last, because it determines the number of lists.
    Gone,
}

const LIST_COUNT: usize = GroupBacklogList::Gone as usize + 1;

/// The facts about a group that [`SubjectGroupTable`] keeps in its lists and totals.
#[derive(Debug, Clone, Copy, Default)]
struct GroupIndexEntry {
    /// Set if it has work, and its limit permits a lease.
    turn: Option<GroupTurn>,
    /// It has work, and its limit permits no lease.
    is_limited: bool,
    /// It has a turn, and a read may bring its next lease.
    is_unread: bool,
    /// Its key in each [`GroupBacklogList`] that has it.
    keys: [Option<u64>; LIST_COUNT],
    cached_bytes: usize,
    row: Option<StoredGroupRow>,
}

/// A group changes only through [`SubjectGroupTable::edit_after_sweep`], which updates the lists and totals. The table stays empty if the
/// consumer has no groups.
#[derive(Debug, Default)]
pub(crate) struct SubjectGroupTable {
    grouping: Option<ConsumerGrouping>,
    groups: Slab<(SubjectGroup, GroupIndexEntry)>,
    /// Nothing iterates over it, so its order has no effect.
    by_name: HashMap<Arc<str>, GroupSlot>,
    turns: BTreeSet<GroupTurn>,
    last_turn: u64,
    lists: [BTreeSet<(u64, GroupSlot)>; LIST_COUNT],
    /// The end of the [sweep].
    swept: OperationIndex,
    limited_count: usize,
    unread_count: usize,
    /// The rows of the backlogs.
    footprint: QueueFootprint,
    cached_bytes: usize,
    cache_share: GroupCacheShare,
    outdated: OutdatedGroupRows,
}

impl SubjectGroupTable {
    pub(crate) fn grouping(&self) -> Option<&ConsumerGrouping> {
        self.grouping.as_ref()
    }

    /// Takes the consumer's settings. The depth of a table that has groups never changes.
    pub(super) fn configure(&mut self, grouping: &ConsumerGrouping) {
        self.grouping = Some(grouping.clone());
        self.edit_all(|group| group.priority = grouping.priority_of(&group.name));
    }

    /// All groups, in no particular order.
    pub(crate) fn all(&self) -> impl Iterator<Item = &SubjectGroup> {
        self.groups.iter().map(|(_, (group, _))| group)
    }

    /// The names and backlogs of the groups that have one, in no particular order.
    pub(crate) fn backlogs(&self) -> impl Iterator<Item = (&Arc<str>, &GroupBacklog)> {
        self.all()
            .filter_map(|group| Some((&group.name, group.backlog.as_deref()?)))
    }

    pub(crate) fn get(&self, slot: GroupSlot) -> Option<&SubjectGroup> {
        self.groups.get(slot.0).map(|(group, _)| group)
    }

    pub(crate) fn backlog(&self, slot: GroupSlot) -> Option<&GroupBacklog> {
        self.get(slot)?.backlog.as_deref()
    }

    pub(crate) fn slot_of(&self, name: &str) -> Option<GroupSlot> {
        self.by_name.get(name).copied()
    }

    fn slot_of_subject(&self, subject: &str) -> Option<GroupSlot> {
        self.slot_of(self.grouping()?.group_of(subject))
    }

    pub(crate) fn of_subject(&self, subject: &str) -> Option<&SubjectGroup> {
        self.get(self.slot_of_subject(subject)?)
    }

    pub(crate) fn backlog_of_subject(&self, subject: &str) -> Option<&GroupBacklog> {
        self.of_subject(subject)?.backlog.as_deref()
    }

    /// The rows of the backlogs.
    pub(crate) fn footprint(&self) -> QueueFootprint {
        self.footprint
    }

    pub(crate) fn has_backlogs(&self) -> bool {
        self.footprint.count() > 0
    }

    pub(crate) fn list(&self, list: GroupBacklogList) -> &BTreeSet<(u64, GroupSlot)> {
        &self.lists[list as usize]
    }

    /// The turns of the groups that may get a lease, from the first on, or from the one after `after`.
    pub(crate) fn turns_after(&self, after: Option<GroupTurn>) -> impl Iterator<Item = GroupTurn> {
        let first = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.turns.range((first, Bound::Unbounded)).copied()
    }

    pub(crate) fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Whether a read may bring a lease.
    pub(crate) fn has_unread(&self) -> bool {
        self.unread_count > 0
    }

    /// Whether groups have work, and all of those have reached `max_leases_per_group`.
    pub(crate) fn are_all_limited(&self) -> bool {
        self.limited_count > 0 && !self.has_turns()
    }

    /// Whether `max_leases_per_group` permits a further lease for this subject.
    pub(crate) fn has_free_slot(&self, subject: &str) -> bool {
        !self.has_limit()
            || self
                .of_subject(subject)
                .is_none_or(|group| !self.is_at_limit(group))
    }

    pub(crate) fn has_limit(&self) -> bool {
        self.grouping().is_some_and(|it| it.max_leases.is_some())
    }

    fn is_at_limit(&self, group: &SubjectGroup) -> bool {
        let limit = self.grouping().and_then(|it| it.max_leases);
        limit.is_some_and(|limit| group.leased >= limit.get())
    }

    /// Lets the other groups of its priority go before this one.
    pub(crate) fn end_turn(&mut self, slot: GroupSlot) {
        self.last_turn += 1;
        let turn = self.last_turn;
        self.edit(slot, |group| group.turn = turn);
    }

    /// See [`SubjectGroup::opens_next`]. No list depends on it.
    pub(crate) fn set_opens_next(&mut self, slot: GroupSlot, opens_next: bool) {
        if let Some((group, _)) = self.groups.get_mut(slot.0) {
            group.opens_next = opens_next;
        }
    }

    pub(super) fn queue_opened(&mut self, subject: &str) {
        self.edit_group_of(subject, |group| group.footprint = group.footprint.with(subject));
    }

    pub(super) fn queue_closed(&mut self, subject: &str) {
        self.edit_group_of(subject, |group| {
            group.footprint = group.footprint.without(subject);
        });
    }

    /// Notes that a queue has left one list, and entered another. Each has the key of the queue.
    pub(super) fn queue_moved(
        &mut self,
        subject: &Arc<str>,
        left: Option<(DeliveryQueueSchedulingClass, u64)>,
        entered: Option<(DeliveryQueueSchedulingClass, u64)>,
    ) {
        use DeliveryQueueSchedulingClass::{FirstAttempt, LeasedFirstAttempt, LeasedRetry, Reading, Unread};
        self.edit_group_of(subject, |group| {
            match left {
                Some((FirstAttempt, turn)) => _ = group.ready.remove(&(turn, Arc::clone(subject))),
                Some((Unread | Reading, _)) => group.unread_queues -= 1,
                Some((LeasedFirstAttempt | LeasedRetry, _)) => group.leased -= 1,
                _ => {}
            }
            match entered {
                Some((FirstAttempt, turn)) => _ = group.ready.insert((turn, Arc::clone(subject))),
                Some((Unread | Reading, _)) => group.unread_queues += 1,
                Some((LeasedFirstAttempt | LeasedRetry, _)) => group.leased += 1,
                _ => {}
            }
        });
    }

    /// Changes the group of a subject, and adds it first if necessary. It does nothing if the consumer has no groups.
    fn edit_group_of(&mut self, subject: &str, change: impl FnOnce(&mut SubjectGroup)) {
        let Some(grouping) = &self.grouping else { return };
        let name = grouping.group_of(subject);
        let slot = self.slot_of(name).unwrap_or_else(|| {
            self.last_turn += 1;
            let group = SubjectGroup::new(name.into(), grouping.priority_of(name), self.last_turn);
            let name = Arc::clone(&group.name);
            let slot = GroupSlot(self.groups.insert((group, GroupIndexEntry::default())));
            self.by_name.insert(name, slot);
            slot
        });
        self.edit(slot, change);
    }

    /// Changes a backlog. Returns `None` without calling `change` if the group has none.
    pub(crate) fn edit_backlog<T>(
        &mut self,
        slot: GroupSlot,
        change: impl FnOnce(&mut GroupBacklog) -> T,
    ) -> Option<T> {
        self.edit(slot, |group| group.backlog.as_deref_mut().map(change))?
    }

    /// Changes each backlog, given the name of its group. It visits all groups, so it is only for rare events.
    pub(crate) fn edit_backlogs(&mut self, mut change: impl FnMut(&Arc<str>, &mut GroupBacklog)) {
        self.edit_all(|group| {
            if let Some(backlog) = &mut group.backlog {
                change(&group.name, backlog);
            }
        });
    }

    fn edit_all(&mut self, mut change: impl FnMut(&mut SubjectGroup)) {
        let slots: Vec<_> = self.groups.iter().map(|(at, _)| GroupSlot(at)).collect();
        for slot in slots {
            self.edit(slot, &mut change);
        }
    }

    /// Changes a group. It loses a backlog that has nothing left, and is removed if it has no open queue either.
    fn edit<T>(&mut self, slot: GroupSlot, change: impl FnOnce(&mut SubjectGroup) -> T) -> Option<T> {
        self.edit_after_sweep(slot, self.swept, change)
    }

    /// Like [`Self::edit`]. If the backlog is in the sweep, it has followed that up to `swept`.
    fn edit_after_sweep<T>(
        &mut self,
        slot: GroupSlot,
        swept: OperationIndex,
        change: impl FnOnce(&mut SubjectGroup) -> T,
    ) -> Option<T> {
        let is_swept = self.is_swept(slot);
        let (group, _) = self.groups.get_mut(slot.0)?;
        if is_swept && let Some(backlog) = &mut group.backlog {
            backlog.skip_through(swept);
        }
        let result = change(group);
        group.backlog.take_if(|backlog| backlog.is_finished());
        let is_empty = group.backlog.is_none() && group.footprint.count() == 0;
        self.update(slot);
        if is_empty {
            let (group, _) = self.groups.remove(slot.0);
            self.by_name.remove(&group.name);
            if self.groups.is_empty() {
                self.groups.shrink_to_fit();
                self.by_name.shrink_to_fit();
            }
        }
        Some(result)
    }

    fn index_entry(&self, slot: GroupSlot, group: &SubjectGroup) -> GroupIndexEntry {
        let has_work = group.has_work();
        let is_limited = has_work && self.is_at_limit(group);
        let turn = (has_work && !is_limited).then_some(GroupTurn {
            priority: Reverse(group.priority),
            number: group.turn,
            slot,
        });
        let backlog = group.backlog.as_deref();
        let incomplete = backlog.filter(|it| !it.is_complete());
        let swept = incomplete.filter(|it| it.matches.scanned() == self.swept && it.gap.is_none());
        let unswept = incomplete.filter(|_| swept.is_none());
        let is_low = |it: &&GroupBacklog| !it.is_reading && it.gap.is_none() && self.cache_share.is_low(it);
        let next_search = |backlog: &GroupBacklog| {
            backlog.gap.map(|gap| {
                if backlog.is_reading {
                    MonotonicTime::NEVER
                } else {
                    gap.retry_at
                }
            })
        };
        let first_unread = |backlog: &GroupBacklog| backlog.matches.scanned().0 + 1;
        GroupIndexEntry {
            turn,
            is_limited,
            is_unread: turn.is_some() && group.is_unread(),
            keys: [
                unswept.map(first_unread),
                unswept.filter(is_low).map(first_unread),
                swept.map(|it| it.last.0),
                swept.filter(is_low).map(|_| 0),
                incomplete.and_then(next_search).map(|time| time.0),
            ],
            cached_bytes: backlog.map_or(0, |it| it.matches.bytes()),
            row: backlog.map(GroupBacklog::to_stored),
        }
    }

    fn update(&mut self, slot: GroupSlot) {
        let after = self.index_entry(slot, &self.groups[slot.0].0);
        let (group, entry) = &mut self.groups[slot.0];
        let before = std::mem::replace(entry, after);
        if before.turn != after.turn {
            if let Some(turn) = before.turn {
                self.turns.remove(&turn);
            }
            self.turns.extend(after.turn);
        }
        for ((list, before), after) in self.lists.iter_mut().zip(before.keys).zip(after.keys) {
            if before != after {
                if let Some(key) = before {
                    list.remove(&(key, slot));
                }
                list.extend(after.map(|key| (key, slot)));
            }
        }
        self.limited_count =
            self.limited_count + usize::from(after.is_limited) - usize::from(before.is_limited);
        self.unread_count = self.unread_count + usize::from(after.is_unread) - usize::from(before.is_unread);
        self.cached_bytes = self.cached_bytes + after.cached_bytes - before.cached_bytes;
        if before.row != after.row {
            self.outdated.note_change(&group.name, before.row, after.row);
            match (before.row, after.row) {
                (None, _) => self.footprint = self.footprint.with(&group.name),
                (_, None) => self.footprint = self.footprint.without(&group.name),
                _ => {}
            }
        }
    }
}
