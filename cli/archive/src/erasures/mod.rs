//! The erasures of a running cluster, in its archive.
//!
//! A **rule** is a copy of an `$erase` operation in an object of its own, so that a reader knows it without the rest of the log. Every read
//! enforces all rules. The objects keep the data until an archiver **applies** the rule, so a restore can ignore a mistaken erasure until
//! then.
//!
//! An archiver of version 0.3.0 stores no rules. It neither compresses segments nor archives snapshots of a cluster that can erase, and
//! later archivers store the missed rules before a snapshot. So only uncompressed segments after the newest snapshot can have missed ones.

pub(crate) mod apply;
mod progress;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::TryStreamExt as _;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::erasure::{ErasureMask, ErasureSelection};

use crate::{
    contents::ArchiveContents,
    error::{ArchiveError, unless_temporary},
    names::{self, ErasureRuleObjectName},
    object::{ArchiveObjectFormat, SegmentEncoding},
    read_ahead,
    segment::{ArchiveSegment, ArchivedOperation},
    store::ArchiveStore,
};
pub use progress::{ArchiveErasureProgress, progress, progress_of_predecessor, progress_of_rules};

/// Erasures by the index of their operation.
pub(crate) type ErasuresByIndex = BTreeMap<u64, ErasureSelection>;

/// The erasures that a read enforces.
#[derive(Debug)]
pub(crate) struct ArchiveErasureRules {
    pub(crate) enforced: ErasuresByIndex,
    /// The `$erase` operations that become tombstones themselves, because a restored cluster would carry them out again.
    pub(crate) ignored: BTreeSet<u64>,
    /// The pending settings of series that a restore continues, because later settings with the same data are not erased.
    pub(crate) spared: BTreeSet<u64>,
    mask: ErasureMask,
}

impl ArchiveErasureRules {
    pub(crate) fn new(enforced: ErasuresByIndex, ignored: BTreeSet<u64>) -> Self {
        let mask = enforced.values().collect();
        Self {
            enforced,
            ignored,
            spared: BTreeSet::new(),
            mask,
        }
    }

    /// Reads all rules. Applied ones count too, as a person may put back an old copy of an object.
    pub(crate) async fn read(store: &ArchiveStore, contents: &ArchiveContents) -> Result<Self, ArchiveError> {
        let mut all = read(store, contents.cluster, contents.rules.stored.values().copied()).await?;
        all.extend(missed(store, contents, 0).await?);
        Ok(Self::new(all, BTreeSet::new()))
    }

    pub(crate) fn selects(&self, operation: &ArchivedOperation) -> bool {
        let index = operation.position.index;
        self.ignored.contains(&index) || operation.is_selected_by(&self.mask) && !self.spared.contains(&index)
    }

    /// Turns the selected operations into tombstones, and drops the blocks that have their data. Returns whether there were any.
    pub(crate) fn mask(&self, segment: &mut ArchiveSegment) -> bool {
        let last = self
            .mask
            .through()
            .0
            .max(self.ignored.last().copied().unwrap_or(0));
        let mut changed = BTreeSet::new();
        for operation in segment
            .operations
            .iter_mut()
            .take_while(|it| it.position.index <= last)
        {
            if !operation.is_erased && self.selects(operation) {
                operation.erase();
                changed.insert(OperationIndex(operation.position.index));
            }
        }
        segment.blocks.retain(|it| {
            let next = changed.range(it.block.before.index + 1..).next();
            next.is_none_or(|index| *index > it.block.last.index)
        });
        !changed.is_empty()
    }
}

/// Stores the rule of the erasure with this index at the time `now`.
pub(crate) async fn write(
    store: &ArchiveStore,
    cluster: u64,
    index: u64,
    erasure: &ErasureSelection,
    now: i64,
) -> Result<(), ArchiveError> {
    let (_, data) = erasure.encode();
    let name = ErasureRuleObjectName {
        index,
        time: now.max(0),
        crc: crc32fast::hash(&data),
    };
    store.create(&name.path(cluster), data).await.map(drop)
}

/// Records that no object has the data of this erasure any more.
pub(crate) async fn note_applied(store: &ArchiveStore, cluster: u64, index: u64) -> Result<(), ArchiveError> {
    let text =
        Bytes::from_static(b"The name of this object has an erasure whose data are gone from the archive.\n");
    store
        .create(&names::applied(cluster, index), text)
        .await
        .map(drop)
}

/// Reads these rules, and checks them.
pub(crate) async fn read(
    store: &ArchiveStore,
    cluster: u64,
    names: impl Iterator<Item = ErasureRuleObjectName>,
) -> Result<ErasuresByIndex, ArchiveError> {
    let reads = names.map(|name| {
        let store = store.clone();
        async move { Ok((name.index, read_one(&store, cluster, name).await?)) }
    });
    read_ahead::read(read_ahead::CONCURRENT_HEADS, reads)
        .try_collect()
        .await
}

async fn read_one(
    store: &ArchiveStore,
    cluster: u64,
    name: ErasureRuleObjectName,
) -> Result<ErasureSelection, ArchiveError> {
    let path = name.path(cluster);
    let data = store.read_existing(&path).await?;
    let erasure = ErasureSelection::decode(OperationIndex(name.index), &data)
        .filter(|_| crc32fast::hash(&data) == name.crc);
    erasure.ok_or_else(|| {
        let remedy = format!("put back a copy of it, or the data of operation {}", name.index);
        store
            .corrupt(&path, "its checksum does not match")
            .with_advice(&remedy)
    })
}

/// The erasures in the log that have no rule. An object that cannot be read is no error here: the code that needs it reports it.
/// Objects that begin at or before the operation `searched` are left out.
pub(crate) async fn missed(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    searched: u64,
) -> Result<ErasuresByIndex, ArchiveError> {
    if !contents.keeps_history {
        return Ok(ErasuresByIndex::new());
    }
    let cluster = contents.cluster;
    let snapshot = contents.snapshots.last().map_or(0, |name| name.index);
    let recent = contents.covering(&(snapshot.saturating_add(1)..=u64::MAX)).iter();
    let reads = recent
        .filter(|listed| listed.first > searched && listed.name.format == ArchiveObjectFormat::Attributes)
        .map(|&listed| {
            let store = store.clone();
            let search = async move {
                if matches!(
                    store.read_head(cluster, listed).await?.encoding,
                    SegmentEncoding::Compressed { .. }
                ) {
                    return Ok(ErasuresByIndex::new());
                }
                let (_, operations) = store.read_segment(cluster, listed).await?;
                Ok(operations
                    .iter()
                    .filter_map(|it| Some((it.position.index, it.erasure()?)))
                    .collect())
            };
            async move { Ok(unless_temporary(search.await)?.unwrap_or_default()) }
        });
    let mut found = read_ahead::read(read_ahead::CONCURRENT_OBJECTS, reads)
        .try_concat()
        .await?;
    found.retain(|index, _| !contents.rules.stored.contains_key(index));
    Ok(found)
}
