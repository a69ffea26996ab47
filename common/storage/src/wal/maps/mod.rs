//! Maps of segments, by which a record is read and checked with only a few KiB around it.
//!
//! The map of the current segment grows in memory. It is written to a file when the segment is sealed: when the next segment gets its
//! first batch. Of these files, only a cache of limited size is in memory. A map only saves time: the log itself has everything that it
//! says, and the verification builds a map that is missing or corrupt.

mod cache;
mod file;
mod parts;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::format::{WalBatchChainId, WalSegmentId};
use super::{DiskOpId, DiskSpaceState, Wal, WalDiskOpPurpose};
use crate::disk::{DataFileName, DiskIoOp, SECTOR_BYTES};
use crate::record::WalRecord;
use cache::SegmentOffsetIndexCache;
pub(crate) use file::SegmentOffsetIndexBlock;
use file::{SealedSegmentId, SegmentOffsetIndexRoot};
pub(crate) use parts::{
    LONG_BATCH_BYTES, SegmentOffsetIndex, SegmentRecordRange, SegmentRecordRangeKind, WalSegmentReadRange,
};

/// The memory for roots, which is enough for about 100 GiB of the log.
const ROOTS_BYTES_MAX: usize = 1 << 20;
/// The memory for pages, which is enough for about 1 GiB of the log.
const PAGES_BYTES_MAX: usize = 4 << 20;
/// The memory of a cached root, and of a cached page without its parts.
const ROOT_BYTES: usize = 640;
const PAGE_BYTES: usize = 128;
/// Maximum number of maps that wait for the disk. Others are built again later.
const UNSTORED_MAX: usize = 4;

/// The map of the segment with the last batch.
#[derive(Debug, Default)]
pub(crate) struct ActiveSegmentOffsetIndex {
    /// 0 before the first segment.
    pub(crate) segment: u64,
    /// The offset of its first batch, and the batch before that, if earlier batches of the segment are not in it.
    pub(crate) begins: Option<(u64, WalBatchChainId)>,
    pub(crate) map: SegmentOffsetIndex,
}

impl ActiveSegmentOffsetIndex {
    /// An empty map, whose first batch will be at this offset and follow `link`.
    pub(crate) fn at(segment: u64, offset: u64, link: WalBatchChainId) -> Self {
        Self {
            segment,
            begins: (offset > SECTOR_BYTES).then_some((offset, link)),
            map: SegmentOffsetIndex::default(),
        }
    }
}

/// The result of looking for a record in the maps.
#[derive(Debug)]
pub(crate) enum SegmentOffsetIndexLookup<'a> {
    /// The record is in one of these parts, unless it is not mapped.
    Among(&'a [SegmentRecordRange]),
    /// This block has to be read first.
    Needs(SegmentOffsetIndexBlock),
}

/// The maps of all segments. A sealed segment has a file unless it is in `unstored`, `missing` or `postponed`.
#[derive(Debug)]
pub(crate) struct SegmentOffsetIndexStore {
    /// The first segment of the log.
    first: u64,
    current: ActiveSegmentOffsetIndex,
    unstored: BTreeMap<u64, SegmentOffsetIndex>,
    /// Segments whose map has to be built or completed.
    missing: BTreeSet<u64>,
    /// Segments whose map was discarded, because the disk was full or too slow. They become `missing`, and so are built again, once another
    /// map has been stored.
    postponed: BTreeSet<u64>,
    /// Dropped segments whose files may still exist.
    removals: VecDeque<u64>,
    /// A file is being written or removed. Only one is at a time, so that a removal follows the write.
    is_changing: bool,
    roots: SegmentOffsetIndexCache<SegmentOffsetIndexRoot>,
    /// Pages of the files. For a segment without a file: the parts of long batches that were read.
    pages: SegmentOffsetIndexCache<Vec<SegmentRecordRange>>,
}

impl SegmentOffsetIndexStore {
    /// For a log that begins with the segment `first`, in a directory with files for the segments `stored`.
    pub(crate) fn new(first: u64, current: ActiveSegmentOffsetIndex, stored: &BTreeSet<u64>) -> Self {
        let sealed = (first..current.segment).filter(|segment| !stored.contains(segment));
        Self {
            first,
            missing: sealed.chain(current.begins.map(|_| current.segment)).collect(),
            current,
            unstored: BTreeMap::new(),
            postponed: BTreeSet::new(),
            removals: stored.range(..first).copied().collect(),
            is_changing: false,
            roots: SegmentOffsetIndexCache::new(ROOTS_BYTES_MAX),
            pages: SegmentOffsetIndexCache::new(PAGES_BYTES_MAX),
        }
    }

    pub(crate) fn current(&self) -> &ActiveSegmentOffsetIndex {
        &self.current
    }

    /// The map for a new batch in this segment.
    pub(crate) fn writing_to(&mut self, segment: u64) -> &mut SegmentOffsetIndex {
        if segment != self.current.segment {
            let next = ActiveSegmentOffsetIndex::at(segment, SECTOR_BYTES, WalBatchChainId::default());
            let sealed = std::mem::replace(&mut self.current, next);
            if sealed.segment >= self.first && sealed.begins.is_none() {
                self.store(sealed.segment, sealed.map);
            }
        }
        &mut self.current.map
    }

    fn store(&mut self, segment: u64, map: SegmentOffsetIndex) {
        self.forget_cached(|cached| cached == segment);
        if self.unstored.len() < UNSTORED_MAX {
            self.unstored.insert(segment, map);
        } else {
            self.postponed.insert(segment);
        }
    }

    fn forget_cached(&mut self, is_gone: impl Fn(u64) -> bool) {
        self.roots.forget(&is_gone);
        self.pages.forget(&is_gone);
    }

    /// The newest segment whose map has to be built.
    pub(crate) fn last_missing(&self) -> Option<u64> {
        self.missing.last().copied()
    }

    pub(crate) fn is_missing(&self, segment: u64) -> bool {
        self.missing.contains(&segment)
    }

    /// Takes the missing map of a whole sealed segment, or of the batches before the current map.
    pub(crate) fn built(&mut self, segment: u64, mut map: SegmentOffsetIndex) {
        self.missing.remove(&segment);
        if segment == self.current.segment {
            map.append(std::mem::take(&mut self.current.map));
            self.current.map = map;
            self.current.begins = None;
        } else {
            self.store(segment, map);
        }
    }

    fn has_file(&self, segment: u64) -> bool {
        (self.first..self.current.segment).contains(&segment)
            && !self.unstored.contains_key(&segment)
            && !self.missing.contains(&segment)
            && !self.postponed.contains(&segment)
    }

    /// Looks for a record whose last version is in this segment.
    pub(crate) fn locate(&self, segment: u64, index: u64) -> SegmentOffsetIndexLookup<'_> {
        if segment == self.current.segment {
            return SegmentOffsetIndexLookup::Among(self.current.map.parts());
        }
        if let Some(map) = self.unstored.get(&segment) {
            return SegmentOffsetIndexLookup::Among(map.parts());
        }
        let page = self.pages.find(segment, index);
        let parts = page.map_or(&[][..], |(_, parts)| parts.as_slice());
        if parts::parts_from(parts, index).is_some() || !self.has_file(segment) {
            return SegmentOffsetIndexLookup::Among(parts);
        }
        let Some((_, root)) = self.roots.find(segment, 0) else {
            return SegmentOffsetIndexLookup::Needs(SegmentOffsetIndexBlock::Root);
        };
        match root.page_of(index) {
            Some((first, block)) if page.is_none_or(|(cached, _)| cached != first) => {
                SegmentOffsetIndexLookup::Needs(block)
            }
            _ => SegmentOffsetIndexLookup::Among(&[]),
        }
    }

    /// Whether it is worth caching the parts of a single batch in this segment: the segment is sealed, and has no map. Its records can then
    /// only be replaced in later segments.
    pub(crate) fn caches_batches_of(&self, segment: u64) -> bool {
        segment < self.current.segment && !self.has_file(segment) && !self.unstored.contains_key(&segment)
    }

    /// Caches consecutive parts, whose records are not replaced within their segment.
    pub(crate) fn cache(&mut self, segment: u64, mut parts: Vec<SegmentRecordRange>) {
        parts.shrink_to_fit();
        if let Some(&SegmentRecordRange { first, .. }) = parts.first() {
            let bytes = PAGE_BYTES + size_of_val(parts.as_slice());
            self.pages.add(segment, first, parts, bytes);
        }
    }

    /// Takes the bytes of a block. If they are not valid, the map is missing.
    fn block_read(&mut self, seal: SealedSegmentId, block: SegmentOffsetIndexBlock, data: &[u8]) {
        let segment = seal.segment_id.sequence;
        if !self.has_file(segment) {
            return;
        }
        let cached = match block {
            SegmentOffsetIndexBlock::Root => seal
                .root(data)
                .map(|root| self.roots.add(segment, 0, root, ROOT_BYTES)),
            SegmentOffsetIndexBlock::Page { .. } => {
                seal.page(block, data).map(|parts| self.cache(segment, parts))
            }
        };
        if cached.is_none() {
            self.forget_cached(|cached| cached == segment);
            self.missing.insert(segment);
        }
    }

    /// The file with the map of this segment is written.
    pub(crate) fn stored(&mut self, segment: u64) {
        self.is_changing = false;
        self.unstored.remove(&segment);
        self.missing.append(&mut self.postponed);
    }

    /// The disk had no space for the map of this segment.
    pub(crate) fn not_stored(&mut self, segment: u64) {
        self.is_changing = false;
        if self.unstored.remove(&segment).is_some() {
            self.postponed.insert(segment);
        }
    }

    pub(crate) fn removed(&mut self) {
        self.is_changing = false;
    }

    /// All segments before this segment are dropped.
    pub(crate) fn drop_before(&mut self, first: u64) {
        if first <= self.first {
            return;
        }
        self.removals.extend(self.first..first);
        self.first = first;
        self.unstored = self.unstored.split_off(&first);
        self.missing = self.missing.split_off(&first);
        self.postponed = self.postponed.split_off(&first);
        self.forget_cached(|segment| segment < first);
    }
}

impl<R: WalRecord> Wal<R> {
    /// `None` for a segment that is not sealed.
    fn sealed_segment_id(&self, sequence: u64) -> Option<SealedSegmentId> {
        let next = self.compaction.summaries.by_segment.get(&(sequence + 1))?;
        Some(SealedSegmentId {
            segment_id: WalSegmentId {
                owner: self.owner,
                sequence,
            },
            link: next.link,
        })
    }

    pub(super) fn next_map_change(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if self.maps.is_changing {
            return None;
        }
        if let Some(segment) = self.maps.removals.pop_front() {
            self.maps.is_changing = true;
            let file = DataFileName::map(segment);
            return Some(self.start_op(WalDiskOpPurpose::RemoveMap, DiskIoOp::Remove { file }));
        }
        // On a full disk, the log needs all space that becomes free.
        if self.maps.unstored.is_empty() || self.disk_space != DiskSpaceState::Available {
            return None;
        }
        let (&segment, map) = self.maps.unstored.first_key_value()?;
        let op = self.sealed_segment_id(segment)?.store(map.parts());
        self.maps.is_changing = true;
        Some(self.start_op(WalDiskOpPurpose::StoreMap(segment), op))
    }

    /// Takes the bytes of a block that a read needs; none if the file cannot be read.
    pub(super) fn map_read(&mut self, read: u64, segment: u64, block: SegmentOffsetIndexBlock, data: &[u8]) {
        self.reads.resume(read);
        if let Some(seal) = self.sealed_segment_id(segment) {
            self.maps.block_read(seal, block, data);
        }
    }
}
