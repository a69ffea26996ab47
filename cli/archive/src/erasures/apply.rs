//! Removes the data of erasures from the objects. Each step is safe to repeat, also by two archivers at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt as _;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_consumer_model::stored;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::ReportedExecutorKind;

use super::{ArchiveErasureRules, ErasuresByIndex};
use crate::{
    backend::ReplaceObjectOutcome,
    contents::{ArchiveContents, ListedArchiveLogObject, covering},
    error::{ArchiveError, unless_temporary},
    names::{self, ArchiveLogObjectName, ParsedObjectName, SnapshotObjectName},
    object::ArchiveObjectHeader,
    read_ahead, retention,
    segment::{self, ArchiveSegment},
    snapshot,
    store::{ArchiveStore, REWRITE_REMEDY},
};

/// An object that other archivers change this often in a row is tried again later.
const ATTEMPTS_MAX: usize = 3;

/// Replaces the segments that have data of these erasures. An unreadable segment does not stop the others from being replaced.
pub(crate) async fn to_log(
    store: &ArchiveStore,
    cluster: u64,
    erasures: &ErasuresByIndex,
) -> Result<(), ArchiveError> {
    let contents = ArchiveContents::unmerged(cluster, &store.names(cluster).await?);
    let mut affected = affected(&contents.with_attributes, erasures);
    for index in erasures.values().flat_map(|erasure| &erasure.indexes) {
        affected.extend(
            covering(&contents.log, &(*index..=*index))
                .iter()
                .map(|listed| listed.name),
        );
    }
    let rules = Arc::new(ArchiveErasureRules::new(erasures.clone(), BTreeSet::new()));
    let replacements = affected.into_iter().map(|name| {
        let store = store.clone();
        let rules = Arc::clone(&rules);
        async move { unless_temporary(to_segment(&store, cluster, name, &rules).await) }
    });
    let mut results = read_ahead::read(read_ahead::CONCURRENT_OBJECTS, replacements);
    let mut outcome = Ok(());
    while let Some(result) = results.try_next().await? {
        outcome = outcome.and(result);
    }
    outcome.map_err(|error| error.with_advice(REWRITE_REMEDY))
}

/// The objects in which one of the erasures may select an operation.
fn affected(log: &[ListedArchiveLogObject], erasures: &ErasuresByIndex) -> BTreeSet<ArchiveLogObjectName> {
    let lasts = log.iter().skip(1).map(|next| next.first - 1).chain([u64::MAX]);
    let selected = log.iter().zip(lasts).filter(|(listed, last)| {
        erasures
            .values()
            .any(|it| it.may_select_in(OperationIndex(listed.first), OperationIndex(*last)))
    });
    selected.map(|(listed, _)| listed.name).collect()
}

async fn to_segment(
    store: &ArchiveStore,
    cluster: u64,
    name: ArchiveLogObjectName,
    rules: &ArchiveErasureRules,
) -> Result<(), ArchiveError> {
    let path = name.path(cluster);
    let undecodable = |error| store.undecodable(&path, &error);
    for _ in 0..ATTEMPTS_MAX {
        let old = store.read_existing(&path).await?;
        let (head, body) = ArchiveObjectHeader::split(&old).map_err(undecodable)?;
        let mut segment = ArchiveSegment::decode(&head, body).map_err(undecodable)?;
        if !rules.mask(&mut segment) {
            return Ok(());
        }
        let new =
            segment::encode_with_cutoffs(head.cluster, head.before, &segment.operations, &segment.cutoffs);
        let new = new.ok_or_else(|| store.corrupt(&path, "its operations do not fit into a segment"))?;
        drop(segment);
        if store.replace(&path, old, new.into()).await? == ReplaceObjectOutcome::Replaced {
            return Ok(());
        }
    }
    Err(never_replaced(store, &path))
}

/// Checks that the store lets this archiver replace an object, without changing the content of any.
pub(crate) async fn check_store(store: &ArchiveStore) -> Result<(), ArchiveError> {
    // A lifecycle rule may have deleted the object, or moved it to cold storage. A failed read says nothing about replacements.
    let Ok(Some(object)) = store.read(names::CREATE_ONLY_CHECK).await else {
        return Ok(());
    };
    for _ in 0..ATTEMPTS_MAX {
        if store
            .replace(names::CREATE_ONLY_CHECK, object.clone(), object.clone())
            .await?
            == ReplaceObjectOutcome::Replaced
        {
            return Ok(());
        }
    }
    Err(never_replaced(store, names::CREATE_ONLY_CHECK))
}

fn never_replaced(store: &ArchiveStore, path: &str) -> ArchiveError {
    ArchiveError::temporary(format!(
        "{} reports a conflict whenever {path} is replaced: check that the store supports If-Match",
        store.url()
    ))
}

/// The snapshots of a cluster, classified by whether they may have the data of some erasures.
pub(crate) struct SnapshotErasurePlan {
    /// The objects that may have erased data, the manifests first.
    pub(crate) outdated: Vec<String>,
    /// One of the newest snapshots stays.
    pub(crate) is_renewed: bool,
}

impl SnapshotErasurePlan {
    /// Reads the snapshots from the first erased operation on.
    pub(crate) async fn examine(
        store: &ArchiveStore,
        cluster: u64,
        erasures: &ErasuresByIndex,
    ) -> Result<Self, ArchiveError> {
        let all = store.names(cluster).await?;
        let contents = store.contents_of(cluster, &all).await?;
        let complete = &contents.snapshots;
        let first = erasures
            .values()
            .map(|erasure| erasure.from)
            .min()
            .unwrap_or(u64::MAX);
        let last = erasures.keys().last().copied().unwrap_or(0);
        let mut doubtful = BTreeSet::new();
        for &name in complete.iter().filter(|name| name.index >= first) {
            match is_free_of_erased_data(store, cluster, name, last).await {
                Ok(true) => {}
                Err(error) if error.is_temporary() || error.is_unavailable() || error.is_newer_format() => {
                    return Err(error);
                }
                Ok(false) | Err(_) => _ = doubtful.insert(name),
            }
        }
        if let Some(name) = retention::snapshots_after_gaps(&contents)
            .intersection(&doubtful)
            .next()
        {
            return Err(ArchiveError::permanent(format!(
                "{} in {} is of the first snapshot after a gap, which may have erased data: delete its directory if you can lose the \
                 restores up to the next snapshot",
                names::manifest(cluster, *name),
                store.url()
            )));
        }
        // Later data without a manifest may belong to a snapshot that another archiver is writing.
        let is_abandoned = |name: SnapshotObjectName| {
            (first..last).contains(&name.index) && complete.binary_search(&name).is_err()
        };
        let parts = all
            .into_iter()
            .map(|(path, _)| path)
            .filter(|path| match names::parse(cluster, path) {
                Some(ParsedObjectName::Data(name)) => doubtful.contains(&name) || is_abandoned(name),
                _ => false,
            });
        // An idle cluster takes several snapshots at one operation.
        let end = complete.last().map(|name| name.index);
        let mut newest = complete.iter().filter(|name| Some(name.index) == end);

        let manifests = doubtful.iter().map(|name| names::manifest(cluster, *name));
        Ok(Self {
            outdated: manifests.chain(parts).collect(),
            is_renewed: newest.any(|name| !doubtful.contains(name)),
        })
    }
}

/// Whether a snapshot is free of the data of the erasures up to `last`. The state of an executor and the errors of workers can have any.
async fn is_free_of_erased_data(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
    last: u64,
) -> Result<bool, ArchiveError> {
    let (manifest, metadata) = snapshot::read_metadata(store, cluster, name).await?;
    let executor = ReportedExecutorKind::from_name(&manifest.executor);
    if !executor.is_some_and(ReportedExecutorKind::delivers_nothing) && name.index < last {
        return Ok(false);
    }
    let state = snapshot::read_replicated_state(store, cluster, name, &manifest, metadata).await?;
    Ok(state.table.has_applied_erasures(OperationIndex(last)) || has_no_errors(&state))
}

fn has_no_errors(state: &ReplicatedState) -> bool {
    stored::decode(&state.table).is_ok_and(|all| {
        let mut rows = all.values().flat_map(|consumer| consumer.rows.values());
        rows.all(|row| row.error.is_empty())
    })
}
