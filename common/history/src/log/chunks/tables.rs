//! The steps of a read from a chunk: its head, a page of its table, and blocks. Recent heads and pages stay in memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use raftlog_chunk::{
    ChunkBlock, ChunkBlockIndexPage, ChunkDictionary, ChunkHeader, ChunkSelection, HEADER_BYTES_MAX,
    SelectedBlocks,
};
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_replicate_log::ChunkRange;

use super::damaged::{ChunkFileError, check_head};
use super::manifest::ErasureManifest;
use crate::log::request::DiskReadRequest;

/// This many heads stay in memory, and as many pages. With their dictionaries, they take at most 4 MiB. These reads are mostly sequential,
/// because clients read [beside the core](crate::ReadableChunks).
const CACHED_MAX: usize = 24;

/// The section of a chunk that a read needs next.
#[derive(Debug)]
pub(super) enum ChunkSection {
    Head,
    Page(ChunkBlockIndexPage, ChunkDictionary),
    Blocks(SelectedBlocks),
}

/// The result of a step.
pub(super) enum ChunkReadStep {
    Next(ChunkSection),
    /// These blocks have to be expanded from their bytes.
    Decompress(SelectedBlocks, Bytes),
}

impl ChunkSection {
    pub(super) fn extent(&self) -> Range<usize> {
        match self {
            Self::Head => 0..HEADER_BYTES_MAX,
            Self::Page(page, _) => page.extent(),
            Self::Blocks(blocks) => blocks.extent(),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ChunkBlockIndexCache {
    heads: FifoCache<ChunkHeader>,
    pages: FifoCache<(Vec<ChunkBlock>, ChunkDictionary)>,
}

impl ChunkBlockIndexCache {
    /// The first section for this read that is not in memory.
    pub(super) fn first_section(&self, read: DiskReadRequest) -> ChunkSection {
        let of_page = || {
            let (page, dictionary) = self.pages.at_or_before(read.first)?;
            let blocks = ChunkSelection::from(read).among(page.iter().copied().map(Ok), dictionary);
            blocks.ok().map(ChunkSection::Blocks)
        };
        let of_head = || {
            let head = self.heads.at_or_before(read.first);
            let head = head.filter(|head| read.first <= head.last.index)?;
            Some(ChunkSection::Page(
                head.page_of(read.first).ok()?,
                head.dictionary.clone(),
            ))
        };
        of_page().or_else(of_head).unwrap_or(ChunkSection::Head)
    }

    /// Takes the bytes of a section.
    pub(super) fn take(
        &mut self,
        read: DiskReadRequest,
        owner: MemberId,
        manifest: &ErasureManifest,
        chunk: ChunkRange,
        part: ChunkSection,
        bytes: Bytes,
    ) -> Result<ChunkReadStep, ChunkFileError> {
        match part {
            ChunkSection::Head => {
                let head = ChunkHeader::decode(&bytes)?;
                check_head(&head, owner, chunk)?;
                manifest.check(&head)?;
                let page = ChunkSection::Page(head.page_of(read.first)?, head.dictionary.clone());
                self.heads.insert(chunk.first, head);
                Ok(ChunkReadStep::Next(page))
            }
            ChunkSection::Page(page, dictionary) => {
                let blocks: Vec<_> = page.decode(&bytes)?.collect::<Result<_, _>>()?;
                let next = ChunkSelection::from(read).among(blocks.iter().copied().map(Ok), &dictionary)?;
                self.pages
                    .insert(blocks[0].before.index + 1, (blocks, dictionary));
                Ok(ChunkReadStep::Next(ChunkSection::Blocks(next)))
            }
            ChunkSection::Blocks(blocks) => Ok(ChunkReadStep::Decompress(blocks, bytes)),
        }
    }
}

/// Values by their first operation. The value that was inserted first leaves first.
#[derive(Debug)]
struct FifoCache<T> {
    values: BTreeMap<OperationIndex, T>,
    order: VecDeque<OperationIndex>,
}

impl<T> Default for FifoCache<T> {
    fn default() -> Self {
        Self {
            values: BTreeMap::new(),
            order: VecDeque::new(),
        }
    }
}

impl<T> FifoCache<T> {
    fn at_or_before(&self, index: OperationIndex) -> Option<&T> {
        self.values.range(..=index).next_back().map(|(_, value)| value)
    }

    fn insert(&mut self, first: OperationIndex, value: T) {
        if self.values.insert(first, value).is_none() {
            self.order.push_back(first);
        }
        if self.order.len() > CACHED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.values.remove(&oldest);
        }
    }
}
