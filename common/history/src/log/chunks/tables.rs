//! The steps of a read from a chunk: its head, a page of its table, and blocks. Recent heads and pages stay in memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use raftlog_chunk::{ChunkBlock, ChunkBlockIndexPage, ChunkCorruption, ChunkHeader, HEADER_BYTES_MAX};
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_replicate_log::ChunkRange;

use super::damaged::{ChunkFileError, check_head};
use super::manifest::ErasureManifest;
use crate::log::request::DiskReadRequest;

/// This many heads stay in memory, and as many pages. Together they take at most 4 MiB.
const CACHED_MAX: usize = 1_024;

/// The section of a chunk that a read needs next.
#[derive(Debug)]
pub(super) enum ChunkSection {
    Head,
    Page(ChunkBlockIndexPage),
    /// At least one block. They adjoin.
    Blocks(Vec<ChunkBlock>),
}

/// The result of a step.
pub(super) enum ChunkReadStep {
    Next(ChunkSection),
    /// These blocks have to be expanded from their bytes.
    Decompress(Vec<ChunkBlock>, Bytes),
}

impl ChunkSection {
    pub(super) fn extent(&self) -> Range<usize> {
        match self {
            Self::Head => 0..HEADER_BYTES_MAX,
            Self::Page(page) => page.extent(),
            Self::Blocks(blocks) => blocks[0].extent().start..blocks[blocks.len() - 1].extent().end,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ChunkBlockIndexCache {
    heads: FifoCache<ChunkHeader>,
    pages: FifoCache<Vec<ChunkBlock>>,
}

impl ChunkBlockIndexCache {
    /// The first section for this read that is not in memory.
    pub(super) fn first_section(&self, read: DiskReadRequest) -> ChunkSection {
        let blocks = self
            .pages
            .at_or_before(read.first)
            .and_then(|page| blocks_for(read, page));
        let head = self
            .heads
            .at_or_before(read.first)
            .filter(|head| read.first <= head.last.index);
        let page = head.and_then(|head| head.page_of(read.first).ok());
        blocks
            .or(page.map(ChunkSection::Page))
            .unwrap_or(ChunkSection::Head)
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
                let page = head.page_of(read.first)?;
                self.heads.insert(chunk.first, head);
                Ok(ChunkReadStep::Next(ChunkSection::Page(page)))
            }
            ChunkSection::Page(page) => {
                let blocks = page.decode(&bytes)?;
                let next = blocks_for(read, &blocks).ok_or(ChunkCorruption::Table)?;
                self.pages.insert(blocks[0].before.index + 1, blocks);
                Ok(ChunkReadStep::Next(next))
            }
            ChunkSection::Blocks(blocks) => Ok(ChunkReadStep::Decompress(blocks, bytes)),
        }
    }
}

/// The blocks that a read needs of a page that begins at or before it; `None` if the page ends before it.
fn blocks_for(read: DiskReadRequest, page: &[ChunkBlock]) -> Option<ChunkSection> {
    let mut needed = Vec::new();
    let mut bytes = 0;
    for block in page.iter().filter(|block| block.last.index >= read.first) {
        needed.push(*block);
        bytes += block.uncompressed_bytes();
        if bytes >= read.bytes_max || block.last.index >= read.last {
            break;
        }
    }
    (!needed.is_empty()).then_some(ChunkSection::Blocks(needed))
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
