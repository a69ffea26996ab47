//! The content of an archive, as far as names and heads tell it.

use std::ops::RangeInclusive;

use serde::Serialize;

use crate::{
    error::Error,
    names::SnapshotName,
    object::{Head, Kind, Times},
    snapshot::ParentView,
    store::Store,
    survey::{Flaw, Survey},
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
    /// One line for each object that is missing, or whose head or length is wrong.
    pub problems: Vec<String>,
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
    /// The earliest time of its first object, and the latest of its last.
    times: Times,
}

impl Chain {
    /// The chain without operations at the end of a gap, or at a snapshot.
    fn after(head: &Head) -> Self {
        Self {
            first: head.after.index + 1,
            last: head.after.index,
            times: head.times,
        }
    }

    /// The operations that a cluster can be restored to.
    pub fn restorable(&self, snapshots: &[SnapshotName]) -> Option<RangeInclusive<u64>> {
        self.restorable_from(snapshots).map(|from| from..=self.last)
    }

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
            // Any snapshot records the members and the executor.
            1 if !snapshots.is_empty() => Some(1),
            _ => self.snapshots(snapshots).next().map(|name| name.index),
        }
    }
}

/// The chains of these heads of the log. A gap ends a chain, and so does an object that is not among them.
fn chains(heads: &[Head]) -> Vec<Chain> {
    let mut chains: Vec<Chain> = Vec::new();
    for head in heads {
        match chains.last_mut() {
            _ if head.kind == Kind::Gap => chains.push(Chain::after(head)),
            Some(open) if open.last == head.before.index => {
                if open.last < open.first {
                    open.times = head.times;
                }
                (open.last, open.times.latest) = (head.after.index, head.times.latest);
            }
            _ => chains.push(Chain {
                first: head.first(),
                last: head.after.index,
                times: head.times,
            }),
        }
    }
    chains
}

/// The chains of a cluster's archive. A snapshot between or after the chains of the log is a chain of its own. Those before the log are
/// not, because retention deletes them next.
pub(crate) fn chains_of(survey: &Survey) -> Vec<Chain> {
    let mut chains = chains(&survey.heads);
    let start = survey.contents.log.first().map_or(0, |listed| listed.first);
    for (name, (head, _)) in &survey.snapshots {
        let at = chains.partition_point(|chain| chain.last < name.index);
        if name.index >= start
            && chains
                .get(at)
                .is_none_or(|chain| chain.first > head.after.index + 1)
        {
            chains.insert(at, Chain::after(head));
        }
    }
    chains
}

/// Describes the archive of a cluster. Fails only if the store does.
pub async fn view(store: &Store, cluster: u64) -> Result<ClusterView, Error> {
    let survey = Survey::of(store, cluster).await?;
    let snapshots = &survey.contents.snapshots;
    let chains = chains_of(&survey).into_iter().map(|chain| ChainView {
        first: chain.first,
        last: chain.last,
        restorable_from: chain.restorable_from(snapshots),
        snapshots: chain.snapshots(snapshots).map(|name| name.index).collect(),
        received_from: chain.times.earliest,
        received_to: chain.times.latest,
    });
    let newest = survey.snapshots.values().next_back();
    Ok(ClusterView {
        cluster: format!("{cluster:016x}"),
        parent: newest.and_then(|(_, manifest)| manifest.parent.clone()),
        bytes: survey.contents.bytes,
        chains: chains.collect(),
        problems: survey.flaws.iter().map(Flaw::describe).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ArchivePosition;

    #[test]
    fn gaps_and_missing_objects_separate_chains() {
        let head = |kind, first: u64, last| {
            let place = ArchivePosition::at;
            Head::new(kind, 1, (place(first - 1), place(last)), Times::default(), &[])
        };
        let segment = |first, last| head(Kind::Segment, first, last);
        let gap = |first, last| head(Kind::Gap, first, last);
        for (name, heads, expected) in [
            ("empty", &[][..], &[][..]),
            ("whole", &[segment(1, 4), segment(5, 9)], &[(1, 9)]),
            ("after retention", &[segment(5, 6), segment(7, 9)], &[(5, 9)]),
            (
                "missing object",
                &[segment(1, 3), segment(7, 9)],
                &[(1, 3), (7, 9)],
            ),
            (
                "gap in the middle",
                &[segment(1, 3), gap(4, 6), segment(7, 9)],
                &[(1, 3), (7, 9)],
            ),
            ("gap at the start", &[gap(1, 5), segment(6, 9)], &[(6, 9)]),
            ("gap at the end", &[segment(1, 3), gap(4, 9)], &[(1, 3), (10, 9)]),
            (
                "two gaps",
                &[gap(4, 5), gap(6, 7), segment(8, 9)],
                &[(6, 5), (8, 9)],
            ),
        ] {
            let found: Vec<_> = chains(heads)
                .iter()
                .map(|chain| (chain.first, chain.last))
                .collect();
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
                times: Times::default(),
            };
            assert_eq!(chain.restorable_from(&snapshots), from, "{first} to {last}");
        }
    }
}
