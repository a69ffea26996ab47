//! The content of an archive, as far as names and heads tell it.

use serde::Serialize;

use crate::{
    error::Error,
    names::SnapshotName,
    object::{Kind, Times},
    snapshot::{self, ParentView},
    store::{Contents, Listed, Store},
};

/// The archive of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterView {
    /// The ID of the cluster, in 16 hexadecimal digits.
    pub cluster: String,
    /// The cluster that it was recovered from.
    pub parent: Option<ParentView>,
    /// Length of all objects.
    pub bytes: u64,
    /// In the order of their operations.
    pub chains: Vec<ChainView>,
}

/// Operations without gaps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ChainView {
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
}

/// Operations without gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chain {
    /// The first archived operation.
    pub first: u64,
    /// The last archived operation. A chain that consists of a snapshot only ends before its first operation.
    pub last: u64,
    /// Its last segment; `None` if it consists of a snapshot only.
    last_segment: Option<u64>,
}

impl Chain {
    /// Its snapshots.
    pub fn snapshots<'a>(
        &self,
        all: &'a [SnapshotName],
    ) -> impl DoubleEndedIterator<Item = &'a SnapshotName> {
        let range = self.first.saturating_sub(1)..=self.last;
        all.iter().filter(move |name| range.contains(&name.index))
    }

    /// The first operation that a cluster can be restored to.
    pub fn restorable_from(&self, snapshots: &[SnapshotName]) -> Option<u64> {
        match self.first {
            // Any snapshot names the members and the executor.
            1 if !snapshots.is_empty() => Some(1),
            _ => self.snapshots(snapshots).next().map(|name| name.index),
        }
    }
}

/// The chains of an archive that ends with the operation `end`. `gaps` contains the name and the last operation of each gap.
fn chains(log: &[Listed], gaps: &[(u64, u64)], end: u64) -> Vec<Chain> {
    let mut chains = Vec::new();
    let mut open: Option<Chain> = None;
    for (listed, next) in log.iter().zip(log.iter().skip(1).map(Some).chain([None])) {
        let last = next.map_or(end, |next| next.first.saturating_sub(1));
        if let Some((_, missed)) = gaps.iter().find(|(first, _)| *first == listed.first) {
            chains.extend(open.take());
            open = Some(Chain {
                first: missed + 1,
                last: *missed,
                last_segment: None,
            });
        } else {
            let first = open.map_or(listed.first, |chain| chain.first);
            open = Some(Chain {
                first,
                last,
                last_segment: Some(listed.first),
            });
        }
    }
    chains.extend(open);
    chains
}

/// The chains of a cluster's archive.
pub async fn chains_of(store: &Store, cluster: u64, contents: &Contents) -> Result<Vec<Chain>, Error> {
    let mut gaps = Vec::new();
    for gap in contents.log.iter().filter(|listed| listed.is_gap()) {
        let head = store.read_head(cluster, gap.first).await?;
        // A truncated segment may have the length of a gap.
        if head.kind == Kind::Gap {
            gaps.push((gap.first, head.after.index));
        }
    }
    let end = store.end(cluster, contents).await?.index;
    Ok(chains(&contents.log, &gaps, end))
}

/// Describes the archive of a cluster.
pub async fn view(store: &Store, cluster: u64) -> Result<ClusterView, Error> {
    let contents = store.contents(cluster).await?;
    let mut views = Vec::new();
    for chain in chains_of(store, cluster, &contents).await? {
        let (mut from, mut to) = (Times::default(), Times::default());
        if let Some(last) = chain.last_segment {
            from = store.read_head(cluster, chain.first).await?.times;
            to = store.read_head(cluster, last).await?.times;
        } else if let Some(gap) = contents.containing(chain.last) {
            from = store.read_head(cluster, gap.first).await?.times;
            to = from;
        }
        views.push(ChainView {
            first: chain.first,
            last: chain.last,
            restorable_from: chain.restorable_from(&contents.snapshots),
            snapshots: chain
                .snapshots(&contents.snapshots)
                .map(|name| name.index)
                .collect(),
            received_from: from.earliest,
            received_to: to.latest,
        });
    }
    let parent = match contents.snapshots.last() {
        Some(newest) => snapshot::read_manifest(store, cluster, *newest).await?.1.parent,
        None => None,
    };
    Ok(ClusterView {
        cluster: format!("{cluster:016x}"),
        parent,
        bytes: contents.bytes,
        chains: views,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_separate_chains() {
        let listed = |first| Listed { first, bytes: 0 };
        for (name, log, gaps, expected) in [
            ("empty", &[][..], &[][..], &[][..]),
            ("whole", &[1, 5], &[], &[(1, 9)]),
            ("after retention", &[5, 7], &[], &[(5, 9)]),
            ("gap in the middle", &[1, 4, 7], &[(4, 6)], &[(1, 3), (7, 9)]),
            ("gap at the start", &[1, 6], &[(1, 5)], &[(6, 9)]),
            ("gap at the end", &[1, 4], &[(4, 9)], &[(1, 3), (10, 9)]),
            (
                "two gaps",
                &[1, 4, 6, 8],
                &[(4, 5), (6, 7)],
                &[(1, 3), (6, 5), (8, 9)],
            ),
        ] {
            let log: Vec<_> = log.iter().copied().map(listed).collect();
            let chains = chains(&log, gaps, 9);
            let found: Vec<_> = chains.iter().map(|chain| (chain.first, chain.last)).collect();
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn restorable_operations_begin_with_the_first_or_with_a_snapshot() {
        let snapshots: Vec<_> = [4, 8].map(|index| SnapshotName { index, crc: 0 }).into();
        for (first, last, from) in [
            (1, 9, Some(1)),
            (5, 9, Some(4)),
            (6, 9, Some(8)),
            (5, 4, Some(4)),
            (9, 12, Some(8)),
            (10, 12, None),
        ] {
            let chain = Chain {
                first,
                last,
                last_segment: None,
            };
            assert_eq!(chain.restorable_from(&snapshots), from, "{first} to {last}");
        }
    }
}
