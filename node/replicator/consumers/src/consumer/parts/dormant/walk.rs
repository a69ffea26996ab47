//! A **walk** visits the dormant queues in steps, while the table goes on changing.

use std::ops::Range;
use std::sync::Arc;

use super::DormantQueueTable;
use super::index::DormantQueueSlot;

#[derive(Debug, Default)]
pub(super) struct DormantQueueWalk {
    /// The slots that it has yet to visit.
    slots: Range<usize>,
    /// The queues that have left those slots since the last step. They may be active now, or in a slot that was visited.
    moved: Vec<Arc<str>>,
}

impl DormantQueueWalk {
    pub(super) fn note_removal(&mut self, slot: DormantQueueSlot, subject: &str) {
        if self.slots.contains(&slot.get()) {
            self.moved.push(subject.into());
        }
    }
}

impl DormantQueueTable {
    pub(crate) fn is_walking(&self) -> bool {
        !self.walk.slots.is_empty()
    }

    pub(crate) fn begin_walk(&mut self) {
        let end = self.rows.iter().next_back().map_or(0, |(last, _)| last + 1);
        self.walk.slots = 0..end;
    }

    /// Returns the subjects of a step over `count` slots. Each queue that was dormant when the walk began is in at least one step.
    pub(crate) fn continue_walk(&mut self, count: usize) -> Vec<Arc<str>> {
        let mut subjects = std::mem::take(&mut self.walk.moved);
        for at in self.walk.slots.by_ref().take(count) {
            if let Some(row) = self.rows.get(at) {
                subjects.push(row.subject().into());
            }
        }
        subjects
    }
}
