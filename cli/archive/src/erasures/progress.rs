//! Finds out whether an archive still has the data of erasures.

use std::collections::BTreeSet;

use raftlog_model::attributes::Tags;
use raftlog_proto::v1::ErasurePredecessor;
use raftlog_replicate_log::erasure::ErasureSelection;

use super::{ErasuresByIndex, read};
use crate::{
    contents::{ArchiveContents, ArchivedErasureRuleListing, covering},
    descendants::recorded_fork,
    error::ArchiveError,
    names, operations,
    store::ArchiveStore,
};

/// The state of an erasure, and of all earlier ones, in an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArchiveErasureProgress {
    /// No archiver has stored its rule.
    NotStored,
    /// Objects still have the data. The last pending rule was stored at this time, in milliseconds since 1970.
    Stored(i64),
    /// The archive also has the cluster with this ID, from which this one was restored or recovered. No archiver changes its objects.
    Predecessor(u64),
    /// An archiver of an earlier version wrote the object with this name without subjects, so no rule finds the operations in it.
    WithoutSubjects(String),
    /// The cluster was restored or recovered to before the erasure with this index in its predecessor, and has not obeyed it.
    Forgotten(u64),
    /// No current object has the data, but the bucket keeps those that were replaced.
    InOldVersions,
    /// No object has the data.
    Applied,
}

/// Looks for the data of the erasures up to the one with this index. States that need manual action take precedence over those that resolve
/// with time.
pub async fn progress(
    store: &ArchiveStore,
    cluster: u64,
    index: u64,
) -> Result<ArchiveErasureProgress, ArchiveError> {
    let contents = ArchiveContents::unmerged(cluster, &store.names(cluster).await?);
    let rules = &contents.rules;
    let stored: Vec<_> = rules.stored.range(..=index).map(|(_, name)| *name).collect();
    let indexes: Vec<_> = stored.iter().map(|name| name.index).chain([index]).collect();
    if let Some(predecessor) = predecessor(store, &contents, &indexes).await? {
        return Ok(ArchiveErasureProgress::Predecessor(predecessor));
    }
    let erasures = read(store, cluster, stored.into_iter()).await?;
    if let Some(name) = without_subjects(store, &contents, &erasures).await? {
        return Ok(ArchiveErasureProgress::WithoutSubjects(name));
    }
    match of_rules(rules, index) {
        ArchiveErasureProgress::Applied => after_pass(store, cluster, index).await,
        unfinished => Ok(unfinished),
    }
}

/// Looks for erasures that a restored or recovered cluster lacks in its log. `last` is the last erasure that `successor` has, or 0.
pub async fn progress_of_predecessor(
    store: &ArchiveStore,
    successor: u64,
    predecessor: ErasurePredecessor,
    last: u64,
) -> Result<ArchiveErasureProgress, ArchiveError> {
    let cluster = predecessor.cluster_id;
    let all = store.clusters().await?;
    if predecessor.restore_may_have_erased && !all.contains(&cluster) && !all.contains(&successor) {
        return Ok(ArchiveErasureProgress::NotStored);
    }
    let contents = store.contents(cluster).await?;
    let rules = &contents.rules;
    if !predecessor.restore_may_have_erased {
        let own = store.rule_names(successor).await?;
        let repeats = read(store, successor, own.stored.range(..=last).map(|(_, name)| *name)).await?;
        let later = rules
            .stored
            .values()
            .filter(|name| name.index > predecessor.index);
        let later = read(store, cluster, later.copied()).await?;
        if let Some((index, _)) = later
            .iter()
            .find(|(_, erasure)| is_forgotten(erasure, predecessor.index, &repeats))
        {
            // An erasure that the archive lacks may be the repeat.
            return Ok(if last > predecessor.index && !own.stored.contains_key(&last) {
                ArchiveErasureProgress::NotStored
            } else {
                ArchiveErasureProgress::Forgotten(*index)
            });
        }
    }
    if rules.pending().next().is_some() || has_other_data(store, &contents, predecessor).await? {
        return Ok(ArchiveErasureProgress::Predecessor(cluster));
    }
    match rules.applied.last() {
        Some(index) => after_pass(store, cluster, *index).await,
        None => Ok(ArchiveErasureProgress::Applied),
    }
}

/// Whether an erasure selects operations up to the index `fork` that none of `repeats` selects. Their `from` does not count, because
/// whatever matches before it was erased earlier.
fn is_forgotten(erasure: &ErasureSelection, fork: u64, repeats: &ErasuresByIndex) -> bool {
    let through = erasure.through.min(fork);
    if erasure.from > through {
        return false;
    }
    let as_wide = repeats.values().filter(|it| {
        it.through >= through && it.before.unwrap_or(u64::MAX) >= erasure.before.unwrap_or(u64::MAX)
    });
    // Whether the repeats select what the erasure does among the operations with at least these tags.
    let has_tags = |tags: Tags<'_>| {
        let as_wide = as_wide.clone().filter(|it| it.admits_tags(tags));
        let has_subject = |subject: &String| as_wide.clone().any(|it| it.matches_subject(subject));
        let has_prefix = |prefix: &String| {
            let mut prefixes = as_wide.clone().flat_map(|it| &it.prefixes);
            prefixes.any(|it| prefix.starts_with(it))
        };
        as_wide.clone().any(ErasureSelection::has_only_tags)
            || !erasure.has_only_tags()
                && erasure.subjects.iter().all(has_subject)
                && erasure.prefixes.iter().all(has_prefix)
    };
    let has_filter = match &erasure.tags {
        Some(tags) => tags.alternatives().all(has_tags),
        None => has_tags(Tags::default()),
    };
    let has_index = |index: &u64| {
        repeats
            .values()
            .any(|it| *index <= it.through && it.indexes.contains(index))
    };
    !(has_filter && erasure.indexes.range(erasure.from..=through).all(has_index))
}

/// Whether the restore has erased data that these contents have. That changes the running hash.
async fn has_other_data(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    predecessor: ErasurePredecessor,
) -> Result<bool, ArchiveError> {
    if !predecessor.restore_may_have_erased || contents.bytes == 0 {
        return Ok(false);
    }
    let operations = operations::of_object(store, contents, predecessor.index).await?;
    let mut positions = operations.iter().map(|it| it.position);
    Ok(!positions.any(|it| it.index == predecessor.index && it.running_hash == predecessor.running_hash))
}

/// The state once the erasure with this index is applied. Its record is written last, so it has a version if a replacement has left one.
async fn after_pass(
    store: &ArchiveStore,
    cluster: u64,
    index: u64,
) -> Result<ArchiveErasureProgress, ArchiveError> {
    Ok(if store.is_versioned(&names::applied(cluster, index)).await? {
        ArchiveErasureProgress::InOldVersions
    } else {
        ArchiveErasureProgress::Applied
    })
}

/// Like [`progress`], by the names of the rules alone. That is cheap, but finds no state that needs manual action.
pub async fn progress_of_rules(
    store: &ArchiveStore,
    cluster: u64,
    index: u64,
) -> Result<ArchiveErasureProgress, ArchiveError> {
    Ok(of_rules(&store.rule_names(cluster).await?, index))
}

fn of_rules(rules: &ArchivedErasureRuleListing, index: u64) -> ArchiveErasureProgress {
    if !rules.stored.contains_key(&index) {
        return ArchiveErasureProgress::NotStored;
    }
    let pending = rules.pending().filter(|name| name.index <= index);
    let latest = pending.map(|name| name.time).max();
    latest.map_or(ArchiveErasureProgress::Applied, ArchiveErasureProgress::Stored)
}

/// The nearest ancestor in the archive to which not all erasures with these indexes were applied.
async fn predecessor(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    erasures: &[u64],
) -> Result<Option<u64>, ArchiveError> {
    let mut others = BTreeSet::from_iter(store.clusters().await?);
    others.remove(&contents.cluster);
    let mut next = recorded_fork(store, contents).await?;
    while let Some(fork) = next.filter(|fork| others.remove(&fork.parent)) {
        let parent = store.contents(fork.parent).await?;
        let obeys = erasures
            .iter()
            .all(|index| *index <= fork.index && parent.rules.applied.contains(index));
        if parent.bytes > 0 && !obeys {
            return Ok(Some(fork.parent));
        }
        next = recorded_fork(store, &parent).await?;
    }
    // A person may have deleted a generation, whose manifests named the earlier ones. Relatives begin with the same operation.
    if others.is_empty() || next.is_none() {
        return Ok(None);
    }
    let own = store.contents(contents.cluster).await?;
    for other in others {
        let theirs = store.contents(other).await?;
        if has_beginning_of(store, &own, &theirs).await? || has_beginning_of(store, &theirs, &own).await? {
            return Ok(Some(other));
        }
    }
    Ok(None)
}

/// Whether `other` has the position of the first operation of `own`, or of the end of its first hole.
async fn has_beginning_of(
    store: &ArchiveStore,
    own: &ArchiveContents,
    other: &ArchiveContents,
) -> Result<bool, ArchiveError> {
    let Some(first) = operations::of_object(store, own, 1).await?.into_iter().next() else {
        return Ok(false);
    };
    let candidates = operations::of_object(store, other, first.position.index).await?;
    Ok(candidates.iter().any(|it| it.position == first.position))
}

/// A plain segment in the range of an erasure by subjects or tags.
async fn without_subjects(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    erasures: &ErasuresByIndex,
) -> Result<Option<String>, ArchiveError> {
    let attributes_from = contents.with_attributes.first().map_or(1, |listed| listed.first);
    for erasure in erasures.values().filter(|erasure| erasure.has_filter()) {
        let range = erasure.from.max(attributes_from)..=erasure.through;
        for &listed in covering(&contents.log, &range)
            .iter()
            .filter(|listed| !listed.is_gap())
        {
            if store.end_of(contents.cluster, listed).await?.index >= *range.start() {
                return Ok(Some(listed.name.path(contents.cluster)));
            }
        }
    }
    Ok(None)
}
