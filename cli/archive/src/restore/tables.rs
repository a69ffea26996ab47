//! Chooses the consumers of a restore. They may repeat operations, and skip none that were pending at the target.
//!
//! They are those of the last table before the target. The next table may have changes from both sides of the target, unless its sighting
//! shows that all are later. So its progress never counts. If it has a consumer that is new or was reset, that may have happened before the
//! target, and the consumer goes back to its start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raftlog_application::table::GROUPS_MAX;
use raftlog_consumers::stored::Stored;
use raftlog_proto::v1::consumer_start::At;
use raftlog_raft::ids::OperationIndex;

use super::target::{Choice, MICROS_PER_MILLISECOND, Target};
use crate::{
    consumers::{self, Exported, StoredConsumers},
    contents::Contents,
    error::Error,
    store::Store,
};

/// The search for the consumers at a target.
pub(super) struct Search<'a> {
    pub(super) store: &'a Store,
    pub(super) contents: &'a Contents,
    pub(super) choice: &'a Choice<'a>,
    pub(super) target: Target,
    /// The last operation that is restored.
    pub(super) index: u64,
}

/// The result of a [`Search`].
#[derive(Debug, Default)]
pub(super) struct Chosen {
    /// `None` if the archive shows no table.
    pub(super) consumers: Option<StoredConsumers>,
    /// See [`Doubts::lacks_tables`].
    lacks_tables: bool,
    /// See [`Doubts::other_filters`].
    other_filters: BTreeSet<Arc<str>>,
    /// The positions to which consumers go back, because the archive does not show their progress.
    rewinds: BTreeMap<Arc<str>, u64>,
    /// The revision of the last table that was taken into account.
    revision: u64,
    /// The cluster still had that revision at this operation.
    unchanged_through: u64,
}

/// The ways in which restored consumers may differ from those at the target, apart from a few repeats.
#[derive(Debug, Default)]
pub struct Doubts {
    /// The consumers that go back to their start, because the archive does not show their progress.
    pub rewound: Vec<Arc<str>>,
    /// The consumers whose filter has changed around the target. They have the earlier filter.
    pub other_filters: BTreeSet<Arc<str>>,
    /// Tables from around the target were deleted, or are corrupt.
    pub lacks_tables: bool,
}

impl Search<'_> {
    /// `snapshot` is the table of the nearest snapshot. A table that cannot be read adds a line to `problems`, and its neighbour takes its
    /// place.
    pub(super) async fn run(
        &self,
        mut snapshot: Option<Exported>,
        problems: &mut Vec<String>,
    ) -> Result<Chosen, Error> {
        let Self { store, contents, .. } = *self;
        let (earlier, later) = match self.target {
            Target::Last => consumers::split(contents, self.index.saturating_add(1), None),
            Target::Index(_) | Target::Time(_) => consumers::split(contents, self.index, self.time()),
        };
        let mut chosen = Chosen::default();
        let last =
            consumers::first_intact(store, contents.cluster, &mut earlier.iter().rev(), problems).await?;
        if let Some((name, consumers)) = last {
            chosen.consumers = Some(consumers);
            chosen.revision = name.revision;
            chosen.unchanged_through = name.index;
        }
        let mut later = later.iter();
        while chosen.unchanged_through <= self.index
            && let Some((name, consumers)) =
                consumers::first_intact(store, contents.cluster, &mut later, problems).await?
        {
            if let Some(table) =
                snapshot.take_if(|table| table.index < name.index && !self.is_doubtful(table))
            {
                self.take(table, &mut chosen).await?;
            }
            let previous = contents.sightings.get(&name).map(|sighting| sighting.previous);
            let mut unchanged_until = 0;
            if let Some(previous) = previous.filter(|previous| previous.revision == chosen.revision) {
                chosen.unchanged_through = chosen.unchanged_through.max(previous.index);
                unchanged_until = previous.time;
            }
            let is_later = match self.target {
                // A restore to the last operation follows the loss of a cluster, and wants its newest consumers.
                Target::Last => false,
                Target::Index(_) => name.index > self.index,
                Target::Time(_) => {
                    Some(unchanged_until) > self.time() || chosen.unchanged_through > self.index
                }
            };
            if is_later && chosen.unchanged_through >= self.index {
                chosen.consumers.get_or_insert_default();
                return Ok(chosen);
            }
            let table = Exported {
                index: name.index,
                revision: name.revision,
                consumers,
            };
            chosen.lacks_tables |= self.is_doubtful(&table)
                && previous.is_some_and(|previous| previous.revision > chosen.revision);
            self.take(table, &mut chosen).await?;
        }
        if let Some(table) = snapshot.filter(|_| chosen.unchanged_through <= self.index) {
            self.take(table, &mut chosen).await?;
        }
        Ok(chosen)
    }

    /// The time of the target in milliseconds, if it is one.
    fn time(&self) -> Option<i64> {
        match self.target {
            Target::Time(micros) => Some(micros / MICROS_PER_MILLISECOND),
            Target::Last | Target::Index(_) => None,
        }
    }

    /// Whether the index of a table allows that it has changes from after the target.
    fn is_doubtful(&self, table: &Exported) -> bool {
        table.index > self.index || (table.index == self.index && self.time().is_some())
    }

    /// Takes the next table into account.
    async fn take(&self, table: Exported, chosen: &mut Chosen) -> Result<(), Error> {
        if chosen.consumers.is_some() && table.revision <= chosen.revision {
            chosen.unchanged_through = chosen.unchanged_through.max(table.index);
            return Ok(());
        }
        let Exported { index, revision, .. } = table;
        if self.is_doubtful(&table) {
            self.take_starts(table.consumers, chosen).await?;
        } else if index == self.index && self.target != Target::Last {
            chosen.take_all_but_resets(table.consumers);
        } else {
            chosen.consumers = Some(table.consumers);
        }
        chosen.revision = revision;
        chosen.unchanged_through = chosen.unchanged_through.max(index);
        Ok(())
    }

    /// Takes the consumers that are new or were reset, without their progress.
    async fn take_starts(&self, table: StoredConsumers, chosen: &mut Chosen) -> Result<(), Error> {
        let all = chosen.consumers.get_or_insert_default();
        for (name, later) in table {
            if all
                .get(&name)
                .is_some_and(|known| known.settings.selection() != later.settings.selection())
            {
                chosen.other_filters.insert(Arc::clone(&name));
            }
            let is_news = all
                .get(&name)
                .map_or(all.len() < GROUPS_MAX, |known| was_reset(known, &later));
            if !is_news {
                continue;
            }
            let before_start = match later.settings.start() {
                Some(At::New(_)) => chosen.unchanged_through,
                Some(At::Index(index)) => index.saturating_sub(1),
                Some(At::TimeMicros(time)) => self.choice.last_before(time).await?,
                Some(At::First(_)) | None => 0,
            };
            // The table has only the last start, which may have replaced an earlier one.
            let position = before_start
                .min(chosen.unchanged_through)
                .min(later.first_needed().0 - 1);
            let rewind = chosen.rewinds.entry(Arc::clone(&name)).or_insert(position);
            *rewind = position.min(*rewind);
            all.entry(name).or_insert(later);
        }
        Ok(())
    }
}

impl Chosen {
    /// Takes a table from between the target and the next operation. A reset skips nothing, because it may be the mistake that the restore
    /// is to undo.
    fn take_all_but_resets(&mut self, mut table: StoredConsumers) {
        for (name, mut known) in self.consumers.take().unwrap_or_default() {
            if let Some(later) = table
                .get_mut(&name)
                .filter(|later| later.settings.start() != known.settings.start())
            {
                known.truncate(later.first_needed() - 1);
                *later = known;
            }
        }
        self.consumers = Some(table);
    }

    /// The first operation that a consumer needs.
    pub(super) fn first_needed(&self) -> u64 {
        let stored = self
            .consumers
            .iter()
            .flatten()
            .map(|(_, consumer)| consumer.first_needed().0);
        let rewound = self.rewinds.values().map(|position| position + 1);
        stored.chain(rewound).min().unwrap_or(u64::MAX)
    }

    /// Fits the consumers to a restored log with the operations after `after` up to `last`.
    pub(super) fn fit(&mut self, after: u64, last: u64) -> Doubts {
        let mut rewound = Vec::new();
        for (name, consumer) in self.consumers.iter_mut().flatten() {
            // The table may be that of a snapshot, which is archived as the node has written it.
            consumer.forget_workers();
            consumer.truncate(OperationIndex(last));
            if let Some(&position) = self
                .rewinds
                .get(name)
                .filter(|position| **position < consumer.position.0)
            {
                // A consumer would stall at a position before the log.
                consumer.truncate(OperationIndex(position.max(after)));
                rewound.push(Arc::clone(name));
            }
        }
        Doubts {
            rewound,
            other_filters: self.other_filters.clone(),
            lacks_tables: self.lacks_tables,
        }
    }
}

/// Whether the later state of a consumer has another start, or needs an operation that the earlier state had done.
fn was_reset(earlier: &Stored, later: &Stored) -> bool {
    let next_of = |queue| {
        earlier
            .rows
            .get(queue)
            .map_or(earlier.position + 1, |row| row.next)
    };
    later.settings.start() != earlier.settings.start()
        || later.position < earlier.position
        || later.rows.iter().any(|(queue, row)| row.next < next_of(queue))
}
