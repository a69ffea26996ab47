//! Divides the archived operations of a cluster at their gaps, and finds those that can be restored.

use std::ops::RangeInclusive;

use super::ArchiveScanResult;
use crate::{
    names::SnapshotObjectName,
    object::{ArchiveObjectHeader, ArchiveObjectKind, ReceivedTimeRange},
};

/// Operations without gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ContiguousArchiveRange {
    /// The first archived operation.
    pub(crate) first: u64,
    /// The last archived operation. A chain that consists of a snapshot only ends before its first operation.
    pub(crate) last: u64,
    /// The earliest time of its first object, and the latest of its last.
    pub(crate) times: ReceivedTimeRange,
}

impl ContiguousArchiveRange {
    /// The chain without operations at the end of a gap, or at a snapshot.
    fn after(head: &ArchiveObjectHeader) -> Self {
        Self {
            first: head.after.index + 1,
            last: head.after.index,
            times: head.times,
        }
    }

    /// The operations that a cluster can be restored to.
    pub(crate) fn restorable(&self, snapshots: &[SnapshotObjectName]) -> Option<RangeInclusive<u64>> {
        self.restorable_from(snapshots).map(|from| from..=self.last)
    }

    /// Its snapshots.
    pub(crate) fn snapshots<'a>(
        &self,
        all: &'a [SnapshotObjectName],
    ) -> impl DoubleEndedIterator<Item = &'a SnapshotObjectName> {
        let range = self.first.saturating_sub(1)..=self.last;
        all.iter().filter(move |name| range.contains(&name.index))
    }

    /// The first operation that a cluster can be restored to.
    pub(crate) fn restorable_from(&self, snapshots: &[SnapshotObjectName]) -> Option<u64> {
        match self.first {
            // A chain from operation 1 on needs a snapshot only for the members and the executor, and any snapshot records these.
            1 if !snapshots.is_empty() => Some(1),
            _ => self.snapshots(snapshots).next().map(|name| name.index),
        }
    }
}

/// The chains of these heads of the log. A gap ends a chain, and so does an object that is not among them.
fn chains(heads: &[ArchiveObjectHeader]) -> Vec<ContiguousArchiveRange> {
    let mut chains: Vec<ContiguousArchiveRange> = Vec::new();
    for head in heads {
        match chains.last_mut() {
            _ if head.kind == ArchiveObjectKind::Gap => chains.push(ContiguousArchiveRange::after(head)),
            Some(open) if open.last == head.before.index => {
                if open.last < open.first {
                    open.times = head.times;
                }
                open.last = head.after.index;
                open.times.latest = head.times.latest;
            }
            _ => chains.push(ContiguousArchiveRange {
                first: head.first(),
                last: head.after.index,
                times: head.times,
            }),
        }
    }
    chains
}

impl ArchiveScanResult {
    /// The chains of the archive. A snapshot between or after the chains of the log is a chain of its own. A snapshot before the log is
    /// not, because retention deletes such snapshots next.
    pub(crate) fn chains(&self) -> Vec<ContiguousArchiveRange> {
        let mut chains = chains(&self.heads);
        let start = self.contents.log.first().map_or(0, |listed| listed.first);
        for (name, (head, _manifest)) in &self.snapshots {
            let at = chains.partition_point(|chain| chain.last < name.index);
            if name.index >= start
                && chains
                    .get(at)
                    .is_none_or(|chain| chain.first > head.after.index + 1)
            {
                chains.insert(at, ContiguousArchiveRange::after(head));
            }
        }
        chains
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ArchivePosition;

    #[test]
    fn gaps_and_missing_objects_separate_chains() {
        let head = |kind, first: u64, last| {
            let position = ArchivePosition::at;
            ArchiveObjectHeader::new(
                kind,
                1,
                position(first - 1),
                position(last),
                ReceivedTimeRange::default(),
                &[],
            )
        };
        let segment = |first, last| head(ArchiveObjectKind::Segment, first, last);
        let gap = |first, last| head(ArchiveObjectKind::Gap, first, last);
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
        let snapshots: Vec<_> = [4, 8].map(|index| SnapshotObjectName { index, crc: 0 }).into();
        for (first, last, from) in [
            (1, 9, Some(1)),
            (5, 9, Some(4)),
            (6, 9, Some(8)),
            (5, 4, Some(4)),
            (9, 12, Some(8)),
            (10, 12, None),
        ] {
            let chain = ContiguousArchiveRange {
                first,
                last,
                times: ReceivedTimeRange::default(),
            };
            assert_eq!(chain.restorable_from(&snapshots), from, "{first} to {last}");
        }
    }
}
