//! Deletes what no restore within the retention period needs.
//!
//! The newest snapshot that is older than the period is its **base**: any later operation can be restored from it and the objects after it.
//! The object with the last operation of the base stays too, because it has the time at which that operation was received. Everything before
//! is deleted, the oldest first: so at any moment, the rest can be restored from its first snapshot on.
//!
//! If a consumer needs an operation up to the base, an earlier snapshot becomes the base.
//!
//! Of a cluster that keeps its history, no operations are deleted. The first snapshot after each gap stays, as the history begins again there.

use std::collections::BTreeSet;

use crate::{
    consumers,
    contents::ArchiveContents,
    error::ArchiveError,
    names::{self, ArchiveLogObjectName, ParsedObjectName, SnapshotObjectName},
    object::ArchiveObjectFormat,
    segment::has_position,
    snapshot::{self, ArchivedSnapshotManifest},
    store::ArchiveStore,
};

/// Deletes everything before the newest snapshot that was complete at `time`, in milliseconds since 1970. Returns the number of objects.
pub async fn apply(store: &ArchiveStore, cluster: u64, time: i64) -> Result<u64, ArchiveError> {
    let names = store.names(cluster).await?;
    let contents = store.contents_of(cluster, &names).await?;
    let Some(newest) = base(store, &contents, time, u64::MAX).await? else {
        return Ok(0);
    };
    let mut records = consumers::outdated(&names, &contents, newest.0.index, time);
    records.extend(outdated_progress(&names, &contents));
    let needed = consumers::first_needed(store, &contents, newest.0.index, time).await?;
    let base = if needed <= newest.0.index && !contents.keeps_history {
        base(store, &contents, time, needed).await?
    } else {
        Some(newest)
    };
    let deletable = base
        .as_ref()
        .map_or_else(Vec::new, |(base, _)| deletable(&names, &contents, *base));
    if let Some((base, manifest)) = base.filter(|_| !deletable.is_empty()) {
        // Without an intact base, the older objects are the only way to the operations after it.
        snapshot::check(store, cluster, base, &manifest, &mut |_| {})
            .await
            .map_err(|error| error.with_advice(snapshot::REMEDY))?;
    }
    for name in records.iter().chain(&deletable) {
        store.delete(name).await?;
    }
    Ok((records.len() + deletable.len()) as u64)
}

/// The newest snapshot before the operation `needed` that existed at `time`, and whose last operation was in the archive then.
async fn base(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    time: i64,
    needed: u64,
) -> Result<Option<(SnapshotObjectName, ArchivedSnapshotManifest)>, ArchiveError> {
    let cluster = contents.cluster;
    let mut old = Vec::new();
    let mut unavailable = None;
    // Earlier runs have deleted most older snapshots, so few manifests have to be read. The search ends at the first snapshot that is too
    // young, because an old time after it can only come from a clock that was set back.
    for name in contents.snapshots.iter().take_while(|name| name.index < needed) {
        match intact(
            snapshot::read_manifest(store, cluster, *name).await,
            &mut unavailable,
        )? {
            Some((head, _)) if head.times.latest > time => break,
            Some((head, manifest)) => old.push((*name, head.after, manifest)),
            None => {}
        }
    }
    for (name, position, manifest) in old.into_iter().rev() {
        if let Some(listed) = contents.containing(name.index)
            && let Some((head, operations)) =
                intact(store.read_segment(cluster, listed).await, &mut unavailable)?
            && head.times.latest <= time
            && has_position(&head, &operations, position)
        {
            return Ok(Some((name, manifest)));
        }
    }
    unavailable.map_or(Ok(None), Err)
}

/// `None` for a corrupt or unavailable object, which must not stop retention for ever. The latter is noted, in case there is no other base.
/// An object of a newer format does stop it, since only a newer binary knows what that needs.
/// An object is unavailable if it is in cold storage, or if its encryption key is disabled.
fn intact<T>(
    read: Result<T, ArchiveError>,
    unavailable: &mut Option<ArchiveError>,
) -> Result<Option<T>, ArchiveError> {
    match read {
        Err(error) if error.is_temporary() || error.is_newer_format() => Err(error),
        Err(error) if error.is_unavailable() => {
            *unavailable = Some(error);
            Ok(None)
        }
        read => Ok(read.ok()),
    }
}

/// The names before `base`, in the order in which they are deleted: the plain log, so that it never stands in for operations with
/// attributes, then the rest of the log, manifests, and the data of snapshots. The plain log has only the data of operations: see
/// [`ArchiveObjectFormat::Plain`].
fn deletable(names: &[(String, u64)], contents: &ArchiveContents, base: SnapshotObjectName) -> Vec<String> {
    let first = contents.containing(base.index).map_or(0, |listed| listed.first);
    let complete: BTreeSet<_> = contents.snapshots.iter().copied().collect();
    let later = contents.covering(&(first..=u64::MAX));
    let needed: BTreeSet<_> = later.iter().map(|listed| listed.name).collect();
    // The log with attributes is kept from its last object that begins at or before `first`. That object may be a gap, which has no body
    // and marks missing operations.
    // A gap stays with the plain objects that stand in for it: the archiver may have to continue after it.
    let mut others = contents.with_attributes.iter();
    let first_other = others
        .rfind(|listed| listed.first <= first)
        .map_or(0, |listed| listed.first);
    let is_unneeded = |name: ArchiveLogObjectName| match name.format {
        _ if contents.keeps_history => false,
        ArchiveObjectFormat::Plain => name.first <= base.index && !needed.contains(&name),
        ArchiveObjectFormat::Attributes => name.first < first_other,
    };
    let kept = snapshots_after_gaps(contents);
    let mut deletable: Vec<_> = names
        .iter()
        .filter_map(|(name, _)| {
            let named = names::parse(contents.cluster, name)?;
            let (order, index) = match named {
                ParsedObjectName::Log(name) if is_unneeded(name) => (name.format as u8, name.first),
                ParsedObjectName::Manifest(snapshot) | ParsedObjectName::Data(snapshot)
                    if kept.contains(&snapshot) =>
                {
                    return None;
                }
                ParsedObjectName::Manifest(snapshot) if snapshot.index < base.index => {
                    (u8::MAX - 1, snapshot.index)
                }
                // Data without a manifest may belong to a snapshot that is being written.
                ParsedObjectName::Data(snapshot)
                    if snapshot.index < base.index
                        && (complete.contains(&snapshot) || snapshot.index + 1 < first) =>
                {
                    (u8::MAX, snapshot.index)
                }
                _ => return None,
            };
            Some((order, index, name.clone()))
        })
        .collect();
    deletable.sort_unstable();
    deletable.into_iter().map(|(_, _, name)| name).collect()
}

/// For a cluster that keeps its history, the first snapshot after each run of missing operations.
pub(crate) fn snapshots_after_gaps(contents: &ArchiveContents) -> BTreeSet<SnapshotObjectName> {
    if !contents.keeps_history {
        return BTreeSet::new();
    }
    let mut is_after_gap = true;
    let starts = contents
        .log
        .iter()
        .filter(|listed| std::mem::replace(&mut is_after_gap, listed.is_gap()) && listed.first > 1);
    let first_from = |first: u64| {
        contents
            .snapshots
            .iter()
            .find(|name| name.index >= first - 1)
            .copied()
    };
    starts.filter_map(|listed| first_from(listed.first)).collect()
}

/// The names of all records of the executor's progress but the newest.
fn outdated_progress(all: &[(String, u64)], contents: &ArchiveContents) -> Vec<String> {
    let is_outdated = |name: &&String| matches!(names::parse(contents.cluster, name), Some(ParsedObjectName::Progress(record)) if Some(record) != contents.progress);
    all.iter()
        .map(|(name, _)| name)
        .filter(is_outdated)
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: u64 = 7;

    #[test]
    fn only_objects_before_the_base_are_deleted_and_the_oldest_first() {
        let snapshot = |index| SnapshotObjectName { index, crc: 1 };
        let named = |name| (name, 500);
        let log = [21, 1, 11, 31].map(|first| named(names::log(CLUSTER, first)));
        let manifests = [5, 25, 28, 35].map(|index| named(names::manifest(CLUSTER, snapshot(index))));
        // The snapshots at 8 and 26 have no manifest.
        let data = [5, 8, 25, 26, 28, 35].map(|index| named(names::data(CLUSTER, snapshot(index), 0)));
        let all = [&log[..], &manifests, &data].concat();
        let contents = ArchiveContents::unmerged(CLUSTER, &all);
        let found = deletable(&all, &contents, snapshot(28));
        let expected = [
            names::log(CLUSTER, 1),
            names::log(CLUSTER, 11),
            names::manifest(CLUSTER, snapshot(5)),
            names::manifest(CLUSTER, snapshot(25)),
            names::data(CLUSTER, snapshot(5), 0),
            names::data(CLUSTER, snapshot(8), 0),
            names::data(CLUSTER, snapshot(25), 0),
        ];
        assert_eq!(found, expected);
    }
}
