//! Finds the clusters that have continued an archived cluster. A restore of that cluster lacks the operations that they have added.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use raftlog_model::ids::ClusterId;
use raftlog_model::lineage::is_after_erasure;

use crate::{
    contents::ArchiveContents,
    error::{ArchiveError, unless_temporary},
    names,
    restore::{ArchiveRestore, RestoreTarget},
    snapshot,
    store::ArchiveStore,
};

/// Archived operations that a restore lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForkedClusterOperations {
    url: String,
    cluster: u64,
    /// The last operation that this cluster shares with the archive of the restored cluster.
    after: u64,
    last: u64,
}

impl fmt::Display for ForkedClusterOperations {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            url,
            cluster,
            after,
            last,
        } = self;
        write!(
            formatter,
            "this restore would lose the newer operations {} to {last} ({} in all), which {url} has under the cluster ID {cluster:016x}",
            after + 1,
            last - after
        )
    }
}

/// The cluster that another was restored or recovered from, and their last common operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClusterForkPoint {
    pub(crate) parent: u64,
    pub(crate) index: u64,
}

/// The end of a cluster's archive.
#[derive(Debug, Clone, Copy)]
struct ArchiveEnd {
    index: u64,
    /// In milliseconds since 1970.
    received: i64,
}

/// The clusters in one archive, in their relation to a restore.
#[derive(Debug)]
pub struct ArchivedClusterForks<'a> {
    store: &'a ArchiveStore,
    restore: &'a ArchiveRestore<'a>,
    forks: BTreeMap<u64, ClusterForkPoint>,
    ends: BTreeMap<u64, ArchiveEnd>,
}

impl<'a> ArchivedClusterForks<'a> {
    /// Looks in `store`. The restore reads from `origin`, which may have the generations in between.
    pub async fn find(
        store: &'a ArchiveStore,
        origin: &ArchiveStore,
        restore: &'a ArchiveRestore<'a>,
    ) -> Result<Self, ArchiveError> {
        let mut found = Self {
            store,
            restore,
            forks: BTreeMap::new(),
            ends: BTreeMap::new(),
        };
        let is_origin = store.is_same_as(origin);
        let clusters = store.clusters().await?;
        if clusters.is_empty() || (is_origin && clusters == [restore.cluster]) {
            return Ok(found);
        }
        if !is_origin {
            for cluster in origin.clusters().await? {
                let fork = recorded_fork(origin, &origin.contents(cluster).await?).await?;
                found.forks.extend(fork.map(|fork| (cluster, fork)));
            }
        }
        let mut related = Vec::new();
        for cluster in clusters {
            let contents = store.contents(cluster).await?;
            let fork = recorded_fork(store, &contents).await?;
            found.forks.extend(fork.map(|fork| (cluster, fork)));
            // The restored cluster may still run, and add to the archive that the restore has just read.
            if is_origin && cluster == restore.cluster {
                continue;
            }
            let end = end(store, &contents).await?;
            found.ends.insert(cluster, end);
            if fork.is_none()
                && end.index > restore.target.index
                && has_target(store, &contents, restore).await?
            {
                related.push(cluster);
            }
        }
        // Only a snapshot after the fork names the parent. A cluster that has the target and is no ancestor has no such snapshot yet.
        related.retain(|cluster| last_shared(&found.forks, restore.cluster, *cluster).is_none());
        for cluster in related {
            let fork = found.fork_at_target();
            found.forks.entry(cluster).or_insert(fork);
        }
        Ok(found)
    }

    fn fork_at_target(&self) -> ClusterForkPoint {
        ClusterForkPoint {
            parent: self.restore.cluster,
            index: self.restore.target.index,
        }
    }

    /// The added operations of the descendant that was archived last, among those that have added any.
    pub fn newest(&self) -> Option<ForkedClusterOperations> {
        let newer = self.ends.iter().filter_map(|(cluster, end)| {
            let after = last_shared(&self.forks, *cluster, self.restore.cluster)?.min(self.restore.last);
            (end.index > after).then_some((*cluster, after, end))
        });
        let (cluster, after, end) = newer.max_by_key(|(.., end)| end.received)?;
        Some(ForkedClusterOperations {
            url: self.store.url().to_owned(),
            cluster,
            after,
            last: end.index,
        })
    }

    /// Whether an earlier restore had this target. Without a [`note_target`], each that ended at the same operation counts.
    pub async fn was_restored_to(&self, target: RestoreTarget) -> Result<bool, ArchiveError> {
        let children = self
            .forks
            .iter()
            .filter(|(_, fork)| fork.parent == self.restore.cluster);
        for (child, fork) in children {
            let had_target = if *fork == self.fork_at_target() {
                !self.store.has(&note_name(*child, RestoreTarget::Last)).await?
            } else {
                self.store.has(&note_name(*child, target)).await?
            };
            if had_target {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Records the target of the restore that has created a cluster. Its fork does not show whether a user had chosen that operation.
pub async fn note_target(
    store: &ArchiveStore,
    cluster: ClusterId,
    target: RestoreTarget,
) -> Result<(), ArchiveError> {
    let text = Bytes::from_static(b"The name of this object has the target of a restore.\n");
    store
        .create(&note_name(cluster.get(), target), text)
        .await
        .map(drop)
}

/// The name of the object that records a target. It is outside the cluster's prefix, because a name inside would make a cluster that never
/// starts look archived.
fn note_name(cluster: u64, target: RestoreTarget) -> String {
    let target = match target {
        RestoreTarget::Last => "end".to_owned(),
        RestoreTarget::Index(index) => format!("index-{index}"),
        RestoreTarget::Time(micros) => format!("time-{micros}"),
    };
    format!("restored-{cluster:016x}-to-{target}")
}

/// The last operation that a cluster shares with its ancestor, or `u64::MAX` with itself; `None` if that is no ancestor.
fn last_shared(forks: &BTreeMap<u64, ClusterForkPoint>, mut cluster: u64, ancestor: u64) -> Option<u64> {
    let mut shared = u64::MAX;
    // Wrong manifests could form a circle.
    for _ in 0..=forks.len() {
        if cluster == ancestor {
            return Some(shared);
        }
        let fork = forks.get(&cluster)?;
        shared = shared.min(fork.index);
        cluster = fork.parent;
    }
    None
}

/// The fork in the newest manifest that can be read.
pub(crate) async fn recorded_fork(
    store: &ArchiveStore,
    contents: &ArchiveContents,
) -> Result<Option<ClusterForkPoint>, ArchiveError> {
    for name in contents.snapshots.iter().rev() {
        let read = snapshot::read_manifest(store, contents.cluster, *name).await;
        if let Ok((_, manifest)) = unless_temporary(read)? {
            return Ok(manifest.parent.and_then(|parent| {
                Some(ClusterForkPoint {
                    parent: names::parse_cluster(&parent.cluster)?,
                    index: parent.index,
                })
            }));
        }
    }
    Ok(None)
}

/// If the last object cannot be read, names still show some of the operations.
async fn end(store: &ArchiveStore, contents: &ArchiveContents) -> Result<ArchiveEnd, ArchiveError> {
    let mut end = ArchiveEnd {
        index: contents.snapshots.last().map_or(0, |name| name.index),
        received: i64::MIN,
    };
    if let Some(listed) = contents.log.last() {
        end.index = end.index.max(listed.first);
        if let Ok(head) = unless_temporary(store.read_head(contents.cluster, *listed).await)? {
            end.index = end.index.max(head.after.index);
            end.received = head.times.latest;
        }
    }
    Ok(end)
}

/// Whether a cluster has the restored operations: it has their hashes, or else the ID that their erasure gives.
async fn has_target(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    restore: &ArchiveRestore<'_>,
) -> Result<bool, ArchiveError> {
    let ids = ClusterId::new(contents.cluster).zip(ClusterId::new(restore.cluster));
    if ids.is_some_and(|(cluster, parent)| is_after_erasure(cluster, parent)) {
        return Ok(true);
    }
    let Some(listed) = contents.containing(restore.target.index) else {
        return Ok(false);
    };
    let read = unless_temporary(store.read_segment(contents.cluster, listed).await)?;
    let operations = read.map_or_default(|(_, operations)| operations);
    Ok(operations
        .iter()
        .any(|operation| operation.position == restore.target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_descendant_shares_the_operations_up_to_the_earliest_fork() {
        let forks = [
            (2, 1, 10),
            (3, 2, 20),
            (4, 3, 5),
            (5, 1, 30),
            (8, 9, 1),
            (9, 8, 1),
        ];
        let forks = BTreeMap::from(
            forks.map(|(cluster, parent, index)| (cluster, ClusterForkPoint { parent, index })),
        );
        for (cluster, ancestor, expected) in [
            (3, 1, Some(10)),
            (4, 1, Some(5)),
            (3, 2, Some(20)),
            (5, 2, None),
            (1, 2, None),
            (8, 1, None),
        ] {
            assert_eq!(
                last_shared(&forks, cluster, ancestor),
                expected,
                "{cluster} of {ancestor}"
            );
        }
    }
}
