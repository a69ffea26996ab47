//! The parts of the index: which operations each describes, where the gaps are, and which parts are to be written or merged next.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::OperationPosition;

use super::files::SubjectIndexFile;
use super::table::SubjectMemtable;

/// A merge takes at least this many files, and at most that many.
const FILES_PER_MERGE: std::ops::RangeInclusive<usize> = 4..=32;
/// The result of a merge is at least this many times as large as each of its files. So an entry is merged only a few times.
const GROWTH_MIN: u64 = 3;
/// Smaller files count as this large.
const FILE_BYTES_MIN: u64 = 16 << 10;

/// An immutable part of the index, which describes consecutive operations.
#[derive(Debug, Clone)]
pub(super) enum SubjectIndexSegment {
    /// A table in memory that waits to be written.
    Table(Arc<SubjectMemtable>),
    File(Arc<SubjectIndexFile>),
}

impl SubjectIndexSegment {
    pub(super) fn first(&self) -> OperationIndex {
        match self {
            Self::Table(table) => table.first,
            Self::File(file) => file.reader.coverage().first,
        }
    }

    pub(super) fn last(&self) -> OperationIndex {
        match self {
            Self::Table(table) => table.last.index,
            Self::File(file) => file.reader.coverage().last.index,
        }
    }

    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Table(one), Self::Table(other)) => Arc::ptr_eq(one, other),
            (Self::File(one), Self::File(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

/// The part of the index that describes an operation.
pub(super) enum SubjectIndexSegmentLocation<'a> {
    Head(&'a SubjectMemtable),
    Sealed(SubjectIndexSegment),
    /// Nothing describes the operations from the first index to the second.
    Gap(OperationIndex, OperationIndex),
}

/// No two parts describe the same operation. There may be gaps between them.
#[derive(Debug)]
pub(super) struct SubjectIndexSegments {
    /// By their first index, all before `head`.
    sealed: BTreeMap<OperationIndex, SubjectIndexSegment>,
    /// Takes the operations as they are committed.
    pub(super) head: SubjectMemtable,
}

impl SubjectIndexSegments {
    pub(super) fn after(commit: OperationPosition) -> Self {
        Self {
            sealed: BTreeMap::new(),
            head: SubjectMemtable::after(commit),
        }
    }

    pub(super) fn locate(&self, index: OperationIndex) -> SubjectIndexSegmentLocation<'_> {
        if index > self.head.last.index {
            return SubjectIndexSegmentLocation::Gap(self.head.last.index + 1, OperationIndex::MAX);
        }
        if index >= self.head.first {
            return SubjectIndexSegmentLocation::Head(&self.head);
        }
        let before = self.sealed.range(..=index).next_back().map(|(_, part)| part);
        if let Some(part) = before.filter(|part| part.last() >= index) {
            return SubjectIndexSegmentLocation::Sealed(part.clone());
        }
        let after = self.sealed.range(index..).next();
        SubjectIndexSegmentLocation::Gap(
            before.map_or(OperationIndex(0), |part| part.last() + 1),
            after.map_or(self.head.first, |(first, _)| *first) - 1,
        )
    }

    /// Adds a part in a gap.
    pub(super) fn insert(&mut self, part: SubjectIndexSegment) {
        assert!(
            matches!(self.locate(part.first()), SubjectIndexSegmentLocation::Gap(_, last) if part.last() <= last)
                && part.last() < self.head.first,
            "the operations {} to {} are described once",
            part.first(),
            part.last()
        );
        self.sealed.insert(part.first(), part);
    }

    /// Removes these parts, if all are still there.
    pub(super) fn remove(&mut self, parts: &[SubjectIndexSegment]) -> bool {
        let has =
            |part: &SubjectIndexSegment| self.sealed.get(&part.first()).is_some_and(|held| held.is(part));
        let has_all = parts.iter().all(has);
        if has_all {
            for part in parts {
                self.sealed.remove(&part.first());
            }
        }
        has_all
    }

    /// The parts that describe only dropped operations. `dropped` is the last operation that the log no longer has.
    pub(super) fn through(&self, dropped: OperationIndex) -> Vec<SubjectIndexSegment> {
        let sealed = self.sealed.values();
        sealed
            .take_while(|part| part.last() <= dropped)
            .cloned()
            .collect()
    }

    /// The first and last operation of each gap after `dropped` and before the head.
    pub(super) fn gaps(
        &self,
        dropped: OperationIndex,
    ) -> impl Iterator<Item = (OperationIndex, OperationIndex)> {
        let ends = std::iter::once(dropped).chain(self.sealed.values().map(SubjectIndexSegment::last));
        let starts = self.sealed.keys().copied().chain([self.head.first]);
        ends.zip(starts)
            .map(move |(end, start)| (end.max(dropped) + 1, start - 1))
            .filter(|(first, last)| first <= last)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &Arc<SubjectIndexFile>> {
        self.sealed.values().filter_map(|part| match part {
            SubjectIndexSegment::File(file) => Some(file),
            SubjectIndexSegment::Table(_) => None,
        })
    }

    /// The number of sealed tables that take memory.
    pub(super) fn unwritten(&self) -> usize {
        self.tables().filter(|table| table.has_subjects()).count()
    }

    /// The table to write next. Nothing is written until an operation has a subject.
    pub(super) fn to_write(&self) -> Option<Arc<SubjectMemtable>> {
        let is_used = self.head.has_subjects() || self.unwritten() > 0 || self.files().next().is_some();
        self.tables().next().filter(|_| is_used).cloned()
    }

    /// The consecutive files to merge next, the cheapest first. A file is rewritten alone once most of its operations are dropped.
    pub(super) fn to_merge(&self, dropped: OperationIndex) -> Option<Vec<Arc<SubjectIndexFile>>> {
        let files = self
            .files()
            .filter(|file| file.reader.coverage().last.index > dropped);
        let files: Vec<_> = files.cloned().collect();
        let is_next = |one: &Arc<SubjectIndexFile>, other: &Arc<SubjectIndexFile>| {
            one.reader.coverage().last.index + 1 == other.reader.coverage().first
        };
        let cost = |files: &[Arc<SubjectIndexFile>]| {
            let sizes = files.iter().map(|file| file.reader.bytes().max(FILE_BYTES_MIN));
            let largest = sizes.clone().max()?;
            let all = sizes.sum::<u64>();
            (all / GROWTH_MIN >= largest).then_some(all)
        };
        let cheapest = files
            .chunk_by(is_next)
            .flat_map(|row| FILES_PER_MERGE.flat_map(|count| row.windows(count)))
            .filter_map(|files| Some((cost(files)?, files)))
            .min_by_key(|(cost, _)| *cost);
        let mostly_dropped = files.get(..1).filter(|files| {
            let coverage = files[0].reader.coverage();
            dropped.since(coverage.first) > coverage.last.index - dropped
        });
        cheapest
            .map(|(_, files)| files)
            .or(mostly_dropped)
            .map(<[_]>::to_vec)
    }

    fn tables(&self) -> impl Iterator<Item = &Arc<SubjectMemtable>> {
        self.sealed.values().filter_map(|part| match part {
            SubjectIndexSegment::Table(table) => Some(table),
            SubjectIndexSegment::File(_) => None,
        })
    }
}
