//! The **dormant** queues of a consumer. Once it has outgrown its share, the queues that cannot be leased soon are kept here in a compact
//! form. Indexes and totals spare the status and checkpoints a visit of each.

mod index;
mod row;
mod walk;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;
use itertools::Itertools as _;
use raftlog_consumer_model::stored::StoredQueueRow;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;
use slab::Slab;

use super::queue::{ActiveDeliveryQueueState, OpenQueue};
use index::{DormantQueueIndex, DormantQueueSlot};
use row::SharedQueueErrors;
pub(crate) use row::{DormantQueue, DormantQueueClass, DormantQueueLane};
use walk::DormantQueueWalk;

/// One poll ends at most this many waits.
const ENDED_WAITS_MAX: usize = 4_096;

/// The stored rows of queues that are no longer dormant, or have moved on: the stored `next` by subject.
pub(crate) type OutdatedDormantRows = BTreeMap<Box<str>, OperationIndex>;

/// The queues of one class.
#[derive(Debug, Default)]
pub(crate) struct DormantClassMembers {
    by_next: DormantQueueIndex,
    /// The sum of their depths.
    pub(crate) depth: i64,
}

impl DormantClassMembers {
    pub(crate) fn count(&self) -> usize {
        self.by_next.len()
    }
}

#[derive(Debug, Default)]
pub(crate) struct DormantQueueTable {
    rows: Slab<DormantQueue>,
    /// Nothing iterates over it, so the random hasher does not affect the core's effects.
    by_subject: HashTable<DormantQueueSlot>,
    hasher: RandomState,
    /// No class is empty.
    classes: BTreeMap<DormantQueueClass, DormantClassMembers>,
    /// The waiting queues by the ends of their waits.
    waits: DormantQueueIndex,
    /// The queues whose postponements have ended, by the log times of those ends.
    overdue: DormantQueueIndex,
    /// For each prefix with a rule of expiry, its queues by their next operations.
    by_prefix: BTreeMap<Box<str>, DormantQueueIndex>,
    /// The queues whose depths are not tracked.
    untracked: BTreeSet<DormantQueueSlot>,
    errors: SharedQueueErrors,
    /// The queues that differ from their rows after the latest round.
    changed: BTreeSet<DormantQueueSlot>,
    outdated: OutdatedDormantRows,
    walk: DormantQueueWalk,
}

impl DormantQueueTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, subject: &str) -> Option<&DormantQueue> {
        self.rows.get(self.slot_of(subject)?.get())
    }

    /// All queues, in no particular order.
    pub(crate) fn all(&self) -> impl Iterator<Item = &DormantQueue> {
        self.rows.iter().map(|(_, row)| row)
    }

    pub(crate) fn classes(&self) -> &BTreeMap<DormantQueueClass, DormantClassMembers> {
        &self.classes
    }

    /// The queues of a class whose next operation is at or after `first`, in the order of those.
    pub(crate) fn members_from(
        &self,
        class: DormantQueueClass,
        first: OperationIndex,
    ) -> impl DoubleEndedIterator<Item = &DormantQueue> {
        let members = self.classes.get(&class).into_iter();
        members
            .flat_map(move |members| members.by_next.slots_from(first.0))
            .map(|slot| &self.rows[slot.get()])
    }

    /// The queues whose next operation is from `first` to `last`, in no particular order.
    pub(crate) fn between(
        &self,
        first: OperationIndex,
        last: OperationIndex,
    ) -> impl Iterator<Item = &DormantQueue> {
        self.classes.keys().flat_map(move |class| {
            self.members_from(*class, first)
                .take_while(move |row| row.next <= last)
        })
    }

    /// Keeps an index of the queues with this prefix from now on. Only the first call for a prefix visits the table.
    pub(crate) fn index_prefix(&mut self, prefix: &str) {
        if self.by_prefix.contains_key(prefix) {
            return;
        }
        let mut index = DormantQueueIndex::default();
        for (at, row) in &self.rows {
            if row.subject().starts_with(prefix) {
                index.insert(row.next.0, DormantQueueSlot::new(at));
            }
        }
        self.by_prefix.insert(prefix.into(), index);
    }

    /// The queues with this prefix whose next operation is at most `last`, in the order of those. Unless the prefix
    /// [has an index](Self::index_prefix), the search also visits the queues outside it.
    pub(crate) fn with_prefix(
        &self,
        prefix: &str,
        last: OperationIndex,
    ) -> impl Iterator<Item = &DormantQueue> {
        let indexes = match self.by_prefix.get(prefix) {
            Some(index) => vec![index],
            None => self.classes.values().map(|members| &members.by_next).collect(),
        };
        indexes
            .into_iter()
            .map(move |index| index.slots_from(0).map(move |slot| &self.rows[slot.get()]))
            .kmerge_by(|one, other| one.next < other.next)
            .take_while(move |row| row.next <= last)
            .filter(move |row| row.subject().starts_with(prefix))
    }

    /// The subjects of the queues whose depths are not tracked.
    pub(crate) fn untracked_subjects(&self) -> Vec<Arc<str>> {
        let rows = self.untracked.iter().map(|slot| &self.rows[slot.get()]);
        rows.map(|row| Arc::from(row.subject())).collect()
    }

    /// Among the queues whose postponements have ended, the one that has been due longest.
    pub(crate) fn longest_overdue(&self) -> Option<&DormantQueue> {
        self.overdue.first().map(|(_, slot)| &self.rows[slot.get()])
    }

    /// When the next wait ends.
    pub(crate) fn deadline(&self) -> Option<MonotonicTime> {
        self.waits.first().map(|(until, _)| MonotonicTime(until))
    }

    /// Adds a queue. `stored` is its dormant row in the table, if it has one.
    pub(super) fn insert(&mut self, subject: &str, queue: &OpenQueue, stored: Option<&StoredQueueRow>) {
        let row = DormantQueue::new(subject, queue, &mut self.errors);
        let is_changed = stored.is_none_or(|stored| *stored != row.to_stored());
        let slot = DormantQueueSlot::new(self.rows.insert(row));
        let hash_of = |slot: &DormantQueueSlot| self.hasher.hash_one(self.rows[slot.get()].subject());
        self.by_subject.insert_unique(hash_of(&slot), slot, hash_of);
        self.link(slot);
        if is_changed {
            self.changed.insert(slot);
        }
    }

    /// Takes the new state of a queue that stays dormant.
    pub(super) fn replace(&mut self, subject: &str, queue: &OpenQueue) {
        let Some(slot) = self.slot_of(subject) else { return };
        self.unlink(slot);
        let row = DormantQueue::new(subject, queue, &mut self.errors);
        let stored = row.to_stored();
        let earlier = std::mem::replace(&mut self.rows[slot.get()], row);
        self.link(slot);
        let is_changed = earlier.to_stored() != stored;
        plant!(DormantExtentNotStored, let is_changed = is_changed && earlier.last == queue.last);
        if is_changed {
            self.changed.insert(slot);
        }
        if earlier.next < queue.next {
            self.note_outdated(subject, earlier.next);
        }
        self.errors.release(earlier);
    }

    pub(super) fn remove(&mut self, subject: &str) -> Option<OpenQueue> {
        let slot = self.slot_of(subject)?;
        self.by_subject
            .find_entry(self.hasher.hash_one(subject), |other| *other == slot)
            .ok()?
            .remove();
        self.unlink(slot);
        self.changed.remove(&slot);
        self.walk.note_removal(slot, subject);
        let row = self.rows.remove(slot.get());
        let queue = row.to_open();
        self.note_outdated(subject, row.next);
        self.errors.release(row);
        if self.rows.is_empty() {
            self.rows = Slab::new();
            self.by_subject = HashTable::new();
        }
        Some(queue)
    }

    /// Makes queues ready whose waits have ended. They get their turns when they are resumed.
    pub(crate) fn end_waits(&mut self, now: MonotonicTime) {
        for _ in 0..ENDED_WAITS_MAX {
            let Some((_, slot)) = self.waits.first().filter(|(until, _)| *until <= now.0) else {
                return;
            };
            self.unlink(slot);
            self.rows[slot.get()].state = ActiveDeliveryQueueState::Ready { turn: 0 };
            self.link(slot);
        }
    }

    /// Has the next round remove or replace a stored row.
    pub(crate) fn note_outdated(&mut self, subject: &str, next: OperationIndex) {
        self.outdated.entry(subject.into()).or_insert(next);
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changed.is_empty() || !self.outdated.is_empty()
    }

    /// The rows that the next round has to remove or to store. Removals come first, so that the table does not grow beyond the pool.
    /// Both are in the order of their subjects, so that a checkpoint changes few pages of the table.
    pub(super) fn changes(&self) -> impl Iterator<Item = (&str, Option<StoredQueueRow>)> {
        let removed = self
            .outdated
            .keys()
            .filter(|subject| self.slot_of(subject).is_none());
        let changed = self.changed.iter().map(|slot| &self.rows[slot.get()]);
        let changed = changed.sorted_by_cached_key(|row| row.subject());
        removed
            .map(|subject| (&**subject, None))
            .chain(changed.map(|row| (row.subject(), Some(row.to_stored()))))
    }

    pub(super) fn outdated(&self) -> &OutdatedDormantRows {
        &self.outdated
    }

    /// Notes that a round has taken the changes. Returns the rows that stay in the table until it has ended.
    pub(super) fn mark_stored(&mut self) -> OutdatedDormantRows {
        self.changed.clear();
        std::mem::take(&mut self.outdated)
    }

    fn slot_of(&self, subject: &str) -> Option<DormantQueueSlot> {
        if self.is_empty() {
            return None;
        }
        let has_subject = |slot: &DormantQueueSlot| self.rows[slot.get()].subject() == subject;
        self.by_subject
            .find(self.hasher.hash_one(subject), has_subject)
            .copied()
    }

    /// Adds a queue to its class, and to the indexes.
    fn link(&mut self, slot: DormantQueueSlot) {
        let row = &self.rows[slot.get()];
        let members = self.classes.entry(row.class()).or_default();
        members.by_next.insert(row.next.0, slot);
        members.depth += row.depth;
        if let Some(since) = row.overdue_since() {
            self.overdue.insert(since, slot);
        }
        if !row.is_depth_tracked {
            self.untracked.insert(slot);
        }
        for (prefix, index) in &mut self.by_prefix {
            if row.subject().starts_with(&**prefix) {
                index.insert(row.next.0, slot);
            }
        }
        if let ActiveDeliveryQueueState::Waiting { until } = row.state {
            self.waits.insert(until.0, slot);
        }
    }

    fn unlink(&mut self, slot: DormantQueueSlot) {
        let row = &self.rows[slot.get()];
        let class = row.class();
        let members = self.classes.entry(class).or_default();
        members.by_next.remove(row.next.0, slot);
        members.depth -= row.depth;
        if members.count() == 0 {
            self.classes.remove(&class);
        }
        if let Some(since) = row.overdue_since() {
            self.overdue.remove(since, slot);
        }
        self.untracked.remove(&slot);
        for (prefix, index) in &mut self.by_prefix {
            if row.subject().starts_with(&**prefix) {
                index.remove(row.next.0, slot);
            }
        }
        if let ActiveDeliveryQueueState::Waiting { until } = row.state {
            self.waits.remove(until.0, slot);
        }
    }
}
