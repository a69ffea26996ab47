//! The tables of consumers in an archive, and their retention.
//!
//! A table is a format version, 1, followed by each consumer as [`ReplicatedKvTableDelta`] of an empty table. It has no errors of workers, and no
//! leases, waits or updates. It is stored in parts of [`PART_BYTES`], of which the last is shorter. The first part is written last, so it
//! shows that the table is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raftlog_consumer_model::stored::{self, StoredConsumer};
use raftlog_model::codec::LogDecodeError;
use raftlog_model::table::{CHANGES_BYTES_MAX, ReplicatedKvTable, ReplicatedKvTableDelta, TABLE_BYTES_MAX};
use raftlog_proto::v1::ExportConsumersResponse;

use crate::{
    contents::ArchiveContents,
    error::{ArchiveError, unless_temporary},
    names::{self, ConsumerTableChangeWindow, ConsumerTableObjectName, ParsedObjectName},
    snapshot::PART_BYTES,
    store::ArchiveStore,
};

const VERSION: u8 = 1;
const PARTS_MAX: usize = TABLE_BYTES_MAX / PART_BYTES + 2;
/// Maximum number of pages in an export.
pub(crate) const PAGES_MAX: usize = TABLE_BYTES_MAX / CHANGES_BYTES_MAX;
/// The content of each [`ConsumerTableChangeWindow`].
const TIME_RECORD_TEXT: &str = "The name of this object says when the cluster got a table of consumers.\n";
const DAY_MILLISECONDS: i64 = 24 * 60 * 60 * 1000;

/// Consumers by name.
pub type StoredConsumers = BTreeMap<Arc<str>, StoredConsumer>;

/// The table of a cluster at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportedConsumerTable {
    /// The last committed operation.
    pub index: u64,
    /// It rises with each change of the table.
    pub revision: u64,
    /// Its consumers.
    pub consumers: StoredConsumers,
}

/// The pages of an export so far.
#[derive(Debug, Default)]
pub(crate) struct ConsumerTablePages {
    table: ReplicatedKvTable,
    pub(crate) revision: Option<u64>,
    pub(crate) next_key: Bytes,
}

impl ConsumerTablePages {
    pub(crate) fn last_name(&self) -> String {
        self.table
            .groups()
            .last()
            .map_or_default(|(name, _)| name.to_string())
    }

    pub(crate) fn add(&mut self, page: &ExportConsumersResponse) -> Result<(), LogDecodeError> {
        // A node that lacks the revision of the earlier pages begins again.
        if self.revision != Some(page.revision) {
            self.table = ReplicatedKvTable::default();
        }
        for encoded in &page.consumers {
            let changes = ReplicatedKvTableDelta::decode(&mut encoded.clone())?;
            self.table.apply(&changes);
        }
        self.revision = Some(page.revision);
        self.next_key = page.next_key.clone();
        Ok(())
    }

    pub(crate) fn decode(&self) -> Result<StoredConsumers, LogDecodeError> {
        stored::decode(&self.table)
    }
}

/// Decodes consecutive [`ReplicatedKvTableDelta`] of an empty table.
pub(crate) fn decode(mut encoded: Bytes) -> Result<StoredConsumers, LogDecodeError> {
    let mut table = ReplicatedKvTable::default();
    while !encoded.is_empty() {
        table.apply(&ReplicatedKvTableDelta::decode(&mut encoded)?);
    }
    stored::decode(&table)
}

/// The replicated table with these consumers.
pub(crate) fn table(consumers: &StoredConsumers) -> ReplicatedKvTable {
    let mut table = ReplicatedKvTable::default();
    for (name, consumer) in consumers {
        for change in consumer.to_changes(name) {
            table.apply(&ReplicatedKvTableDelta(vec![change]));
        }
    }
    table
}

/// Removes the errors of workers, because an error may quote the data of an operation or a secret of a worker.
pub(crate) fn clear_errors(consumers: &mut StoredConsumers) {
    for row in consumers
        .values_mut()
        .flat_map(|consumer| consumer.rows.values_mut())
    {
        row.error.clear();
    }
}

/// Writes a table and its time record. Returns their length.
pub(crate) async fn write(
    store: &ArchiveStore,
    cluster: u64,
    mut table: ExportedConsumerTable,
    sighting: ConsumerTableChangeWindow,
) -> Result<u64, ArchiveError> {
    clear_errors(&mut table.consumers);
    table
        .consumers
        .values_mut()
        .for_each(StoredConsumer::forget_workers);
    let mut encoded = vec![VERSION];
    for (name, consumer) in std::mem::take(&mut table.consumers) {
        for change in consumer.to_changes(&name) {
            ReplicatedKvTableDelta(vec![change]).encode(&mut encoded);
        }
    }
    let name = ConsumerTableObjectName {
        index: table.index,
        revision: table.revision,
        crc: crc32fast::hash(&encoded),
    };
    store
        .create(&sighting.path(cluster, name), TIME_RECORD_TEXT.into())
        .await?;
    let encoded = Bytes::from(encoded);
    for part in (0..=encoded.len() / PART_BYTES).rev() {
        let range = part * PART_BYTES..encoded.len().min((part + 1) * PART_BYTES);
        store
            .create(&name.path(cluster, part), encoded.slice(range))
            .await?;
    }
    Ok((encoded.len() + TIME_RECORD_TEXT.len()) as u64)
}

/// Reads a table, and checks it.
pub(crate) async fn read(
    store: &ArchiveStore,
    cluster: u64,
    name: ConsumerTableObjectName,
) -> Result<StoredConsumers, ArchiveError> {
    let path = name.path(cluster, 0);
    let mut encoded = Vec::new();
    for number in 0..PARTS_MAX {
        let part = store.read_existing(&name.path(cluster, number)).await?;
        encoded.extend_from_slice(&part);
        if part.len() < PART_BYTES {
            break;
        }
    }
    if crc32fast::hash(&encoded) != name.crc {
        return Err(store.corrupt(&path, "its checksum does not match"));
    }
    if encoded.first() != Some(&VERSION) {
        return Err(ArchiveError::newer_format(format!(
            "{path} in {} has a newer format: use a newer binary",
            store.url()
        )));
    }
    decode(Bytes::from(encoded).slice(1..)).map_err(|why| store.corrupt(&path, &why.to_string()))
}

/// Reads the first intact one of these tables. Each table before it adds a line to `problems`.
pub(crate) async fn first_intact(
    store: &ArchiveStore,
    cluster: u64,
    names: &mut (dyn Iterator<Item = &ConsumerTableObjectName> + Send),
    problems: &mut Vec<String>,
) -> Result<Option<(ConsumerTableObjectName, StoredConsumers)>, ArchiveError> {
    for &name in names {
        match unless_temporary(read(store, cluster, name).await)? {
            Ok(consumers) => return Ok(Some((name, consumers))),
            Err(error) if error.is_newer_format() => return Err(error),
            Err(error) => problems.push(error.to_string()),
        }
    }
    Ok(None)
}

/// Splits the tables into earlier and later ones. A table is earlier if it is known to be from before the operation `index`, or from before
/// both the next operation and `time`.
pub(crate) fn split(
    contents: &ArchiveContents,
    index: u64,
    time: Option<i64>,
) -> (&[ConsumerTableObjectName], &[ConsumerTableObjectName]) {
    let is_earlier = |name: &ConsumerTableObjectName| {
        let is_in_time = contents
            .time_records
            .get(name)
            .is_some_and(|sighting| Some(sighting.time) <= time);
        name.index < index || (name.index == index && is_in_time)
    };
    let last = contents.tables.iter().rposition(is_earlier);
    contents.tables.split_at(last.map_or(0, |last| last + 1))
}

/// The first operation that a consumer needs and that the archive still has. Three tables count: the last before the operation `base` and
/// `time`, the first after them, and the newest.
pub(crate) async fn first_needed(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    base: u64,
    time: i64,
) -> Result<u64, ArchiveError> {
    let kept = contents.log.first().map_or(0, |listed| listed.first);
    let (earlier, later) = split(contents, base, Some(time));
    // `verify` reports a corrupt table, which must not stop retention for ever.
    let ignored = &mut Vec::new();
    // Only one table is in memory at a time.
    let first_of = |table: Option<(ConsumerTableObjectName, StoredConsumers)>| {
        let consumers = table
            .into_iter()
            .flat_map(|(_, consumers)| consumers.into_values());
        let firsts = consumers.map(|consumer| consumer.first_needed().0);
        firsts.filter(|first| *first >= kept).fold(u64::MAX, u64::min)
    };
    let before = first_of(first_intact(store, contents.cluster, &mut earlier.iter().rev(), ignored).await?);
    let after = first_of(first_intact(store, contents.cluster, &mut later.iter(), ignored).await?);
    let newest = first_of(first_intact(store, contents.cluster, &mut later.iter().rev(), ignored).await?);
    Ok(before.min(after).min(newest))
}

/// The objects of the tables that no restore from the operation `base` and `time` on needs. The first part of each comes first.
///
/// A whole history can be restored to any operation. So the first table of each day stays, and its consumers repeat about a day at most.
pub(crate) fn outdated(
    all: &[(String, u64)],
    contents: &ArchiveContents,
    base: u64,
    time: i64,
) -> Vec<String> {
    let (earlier, _) = split(contents, base, Some(time));
    let day_of = |name| Some(contents.time_records.get(name)?.time / DAY_MILLISECONDS);
    let mut days = BTreeSet::new();
    let daily: BTreeSet<_> = earlier
        .iter()
        .filter(|name| contents.keeps_history && days.insert(day_of(*name)))
        .collect();
    let is_outdated = |name: &&String| match names::parse(contents.cluster, name) {
        Some(ParsedObjectName::Table(table, _) | ParsedObjectName::TimeRecord(table, _)) => {
            Some(&table) < earlier.last() && !daily.contains(&table)
        }
        _ => false,
    };
    let mut outdated: Vec<_> = all
        .iter()
        .map(|(name, _)| name)
        .filter(is_outdated)
        .cloned()
        .collect();
    outdated.sort_unstable();
    outdated
}
