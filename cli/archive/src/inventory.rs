//! The content of an archive, as far as names and heads tell it.

use crate::{
    error::ArchiveError,
    scan::{ArchiveDefect, ArchiveScanResult},
    snapshot::ParentClusterView,
    store::ArchiveStore,
};

/// The archive of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedClusterView {
    /// The ID of the cluster, in 16 hexadecimal digits.
    pub cluster: String,
    /// The cluster that it was recovered from.
    pub parent: Option<ParentClusterView>,
    /// Length of all objects.
    pub bytes: u64,
    /// In the order of their operations.
    pub chains: Vec<ContiguousArchiveRangeView>,
    /// One line for each object that is missing, or whose head or length is wrong.
    pub problems: Vec<String>,
}

/// Operations without gaps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContiguousArchiveRangeView {
    /// The first archived operation.
    pub first: u64,
    /// The last archived operation.
    pub last: u64,
    /// The first operation that a cluster can be restored to; `None` if there is none.
    pub restorable_from: Option<u64>,
    /// The last operations of its snapshots.
    pub snapshots: Vec<u64>,
    /// When its first operations were received, in milliseconds since 1970.
    pub received_from: i64,
    /// When its last operations were received.
    pub received_to: i64,
    /// The end of its last segment with holes, for operations that had expired before they were archived.
    pub holes_through: Option<u64>,
}

/// Describes the archive of a cluster. Fails only if the store does.
pub async fn view(store: &ArchiveStore, cluster: u64) -> Result<ArchivedClusterView, ArchiveError> {
    let survey = ArchiveScanResult::of(store, cluster).await?;
    let snapshots = &survey.contents.snapshots;
    let with_holes = survey.heads.iter().filter(|head| head.has_holes);
    let ends_with_holes = with_holes.map(|head| head.after.index);
    let chains = survey
        .chains()
        .into_iter()
        .map(|chain| ContiguousArchiveRangeView {
            first: chain.first,
            last: chain.last,
            restorable_from: chain.restorable_from(snapshots),
            snapshots: chain.snapshots(snapshots).map(|name| name.index).collect(),
            received_from: chain.times.earliest,
            received_to: chain.times.latest,
            holes_through: ends_with_holes
                .clone()
                .rfind(|end| (chain.first..=chain.last).contains(end)),
        });
    let newest = survey.snapshots.values().next_back();
    Ok(ArchivedClusterView {
        cluster: format!("{cluster:016x}"),
        parent: newest.and_then(|(_, manifest)| manifest.parent.clone()),
        bytes: survey.contents.bytes,
        chains: chains.collect(),
        problems: survey.defects.iter().map(ArchiveDefect::describe).collect(),
    })
}
