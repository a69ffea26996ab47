//! A sorted index of dormant queues.

use std::collections::BTreeSet;

/// The place of a dormant queue in its table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DormantQueueSlot(u32);

impl DormantQueueSlot {
    pub(super) fn new(at: usize) -> Self {
        Self(u32::try_from(at).expect("the table is bounded"))
    }

    pub(super) fn get(self) -> usize {
        self.0 as usize
    }
}

/// It takes 12 bytes, where a tuple would take 16.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
struct KeyedQueueSlot {
    key: u64,
    slot: DormantQueueSlot,
}

/// Queues in the order of an operation index or a time.
#[derive(Debug, Default)]
pub(super) struct DormantQueueIndex(BTreeSet<KeyedQueueSlot>);

impl DormantQueueIndex {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn insert(&mut self, key: u64, slot: DormantQueueSlot) {
        self.0.insert(KeyedQueueSlot { key, slot });
    }

    pub(super) fn remove(&mut self, key: u64, slot: DormantQueueSlot) {
        self.0.remove(&KeyedQueueSlot { key, slot });
    }

    pub(super) fn first(&self) -> Option<(u64, DormantQueueSlot)> {
        self.0.first().map(|first| (first.key, first.slot))
    }

    /// The queues whose keys are at least `key`.
    pub(super) fn slots_from(&self, key: u64) -> impl DoubleEndedIterator<Item = DormantQueueSlot> {
        let slot = DormantQueueSlot::default();
        self.0
            .range(KeyedQueueSlot { key, slot }..)
            .map(|entry| entry.slot)
    }
}
