//! The stored rows of the backlogs. The table tracks their changes, so that a checkpoint need not visit each group.

use std::sync::Arc;

use indexmap::IndexMap;
use itertools::Itertools as _;
use raftlog_consumer_model::stored::{StoredConsumer, StoredGroupRow};
use raftlog_model::ids::OperationIndex;

use super::{GroupBacklog, SubjectGroupTable};

/// The groups that differ from their rows after the latest round.
#[derive(Debug, Default)]
pub(crate) struct OutdatedGroupRows(IndexMap<Arc<str>, OutdatedGroupRow>);

#[derive(Debug)]
struct OutdatedGroupRow {
    /// The `next` of the stored row, if there is one.
    stored: Option<OperationIndex>,
    current: Option<StoredGroupRow>,
}

impl OutdatedGroupRows {
    pub(super) fn note_change(
        &mut self,
        name: &Arc<str>,
        before: Option<StoredGroupRow>,
        after: Option<StoredGroupRow>,
    ) {
        let row = self.0.entry(Arc::clone(name)).or_insert(OutdatedGroupRow {
            stored: before.map(|row| row.next),
            current: None,
        });
        row.current = after;
        if row.stored.is_none() && after.is_none() {
            self.0.swap_remove(name);
        }
    }

    /// The name and the `next` of each stored row.
    pub(crate) fn stored(&self) -> impl Iterator<Item = (&str, OperationIndex)> {
        self.0
            .iter()
            .filter_map(|(name, row)| Some((&**name, row.stored?)))
    }
}

impl SubjectGroupTable {
    /// Restores the backlogs of a consumer. The oldest gets the first turn. The next round removes the rows that are left over.
    pub(crate) fn load(&mut self, stored: &StoredConsumer) {
        for (name, row) in stored.groups.iter().sorted_by_key(|(_, row)| row.next) {
            if stored.has_backlog(name, *row) {
                let backlog = Box::new(GroupBacklog::new(*row, stored.position));
                // The name of a group is a subject of that group.
                self.edit_group_of(name, |group| group.backlog = Some(backlog));
                self.outdated.0.swap_remove(name);
            } else {
                self.outdated.note_change(name, Some(*row), None);
            }
        }
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.outdated.0.is_empty()
    }

    /// The rows that the next round has to remove or to store.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&str, Option<StoredGroupRow>)> {
        self.outdated.0.iter().map(|(name, row)| (&**name, row.current))
    }

    pub(crate) fn outdated(&self) -> &OutdatedGroupRows {
        &self.outdated
    }

    /// Notes that a round has taken the changes. Returns the rows that stay in the table until it has ended.
    pub(crate) fn mark_stored(&mut self) -> OutdatedGroupRows {
        std::mem::take(&mut self.outdated)
    }
}
