//! The header and the table of a chunk, which lead from an index to its block.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::OperationPosition;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use crate::block::{ChunkBlock, ChunkFormat, check_part};
use crate::corruption::ChunkCorruption;

/// Maximum size of a new chunk, so that replacing one takes little time and space.
pub const CHUNK_BYTES_MAX: usize = 8 << 20;
/// A new chunk leaves room for tombstones, but nothing guarantees how well its blocks compress after an erasure. This limit always holds.
pub const REWRITTEN_BYTES_MAX: usize =
    header_and_table_bytes(BLOCKS_MAX) + UNCOMPRESSED_BYTES_MAX + CUTOFFS_BYTES_MAX;
/// Maximum length of the cutoffs, which is several times that of 256 long prefixes.
pub(crate) const CUTOFFS_BYTES_MAX: usize = 512 << 10;
/// Maximum uncompressed size of a chunk.
pub(crate) const UNCOMPRESSED_BYTES_MAX: usize = 64 << 20;
pub(crate) const BLOCKS_MAX: usize = 1_024;
/// A read of this many bytes gets the whole header.
pub const HEADER_BYTES_MAX: usize = header_bytes(BLOCKS_MAX);

const MAGIC: u64 = u64::from_le_bytes(*b"rlchunk1");
const MAGIC_WITH_HOLES: u64 = u64::from_le_bytes(*b"rlchunk2");
const BLOCKS_PER_PAGE: usize = 32;

const POSITION_BYTES: usize = 32;
const HEADER_FIXED_BYTES: usize = 8 + 8 + 2 * POSITION_BYTES + 4 + 2 + 4;
const HEADER_BYTES_PER_PAGE: usize = 8 + 4;
const PAGE_FIXED_BYTES: usize = POSITION_BYTES + 4;
const PAGE_BYTES_PER_BLOCK: usize = 4 + 4 + 4 + POSITION_BYTES;

const fn header_bytes(blocks: usize) -> usize {
    HEADER_FIXED_BYTES + blocks.div_ceil(BLOCKS_PER_PAGE) * HEADER_BYTES_PER_PAGE
}

/// The length of header and table for this many blocks.
pub(crate) const fn header_and_table_bytes(blocks: usize) -> usize {
    header_bytes(blocks) + blocks.div_ceil(BLOCKS_PER_PAGE) * PAGE_FIXED_BYTES + blocks * PAGE_BYTES_PER_BLOCK
}

/// The beginning of a chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkHeader {
    /// The ID of the data directory or the cluster that the chunk was written for.
    pub owner: u64,
    /// The position before the first operation.
    pub before: OperationPosition,
    /// The position of the last operation.
    pub last: OperationPosition,
    /// The length of the whole chunk.
    pub bytes: usize,
    /// The CRC of the header. It depends on every byte of the operations, through the CRCs of pages and blocks.
    pub crc: u32,
    /// The cutoffs that its holes obey. Only [`verify`] reads them; [`ChunkHeader::decode`] leaves them empty.
    pub cutoffs: ExpiryCutoffs,
    format: ChunkFormat,
    pages: Vec<ChunkBlockIndexPage>,
}

/// A page of the table, as the header describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkBlockIndexPage {
    first: OperationIndex,
    offset: usize,
    blocks: usize,
    crc: u32,
    format: ChunkFormat,
}

impl ChunkHeader {
    /// Reads the header with which `bytes` begin.
    pub fn decode(bytes: &[u8]) -> Result<Self, ChunkCorruption> {
        let mut from = bytes;
        let format = match from.try_get_u64_le()? {
            MAGIC => ChunkFormat::Dense,
            MAGIC_WITH_HOLES => ChunkFormat::WithHoles,
            _ => return Err(ChunkCorruption::Format),
        };
        let mut head = Self {
            owner: from.try_get_u64_le()?,
            before: OperationPosition::decode(&mut from)?,
            last: OperationPosition::decode(&mut from)?,
            bytes: get_length(&mut from)?,
            crc: 0,
            cutoffs: ExpiryCutoffs::new(),
            format,
            pages: Vec::new(),
        };
        let blocks = usize::from(from.try_get_u16_le()?);
        if !(1..=BLOCKS_MAX).contains(&blocks) || head.bytes > REWRITTEN_BYTES_MAX {
            return Err(ChunkCorruption::Table);
        }
        let mut offset = header_bytes(blocks);
        for earlier_blocks in (0..blocks).step_by(BLOCKS_PER_PAGE) {
            let page = ChunkBlockIndexPage {
                first: OperationIndex(from.try_get_u64_le()?),
                offset,
                blocks: BLOCKS_PER_PAGE.min(blocks - earlier_blocks),
                crc: from.try_get_u32_le()?,
                format,
            };
            offset = page.extent().end;
            head.pages.push(page);
        }
        let fields = 0..bytes.len() - from.len();
        head.crc = from.try_get_u32_le()?;
        check_part(part(bytes, fields.clone())?, fields, head.crc)?;
        Ok(head)
    }

    /// The page with the block of an operation of this chunk.
    pub fn page_of(&self, index: OperationIndex) -> Result<ChunkBlockIndexPage, ChunkCorruption> {
        let page = self.pages.iter().rfind(|page| page.first <= index);
        page.copied().ok_or(ChunkCorruption::Table)
    }
}

impl ChunkBlockIndexPage {
    /// Its byte range in the chunk.
    pub fn extent(&self) -> Range<usize> {
        self.offset..self.offset + PAGE_FIXED_BYTES + self.blocks * PAGE_BYTES_PER_BLOCK
    }

    /// Reads the bytes at [`ChunkBlockIndexPage::extent`]. The blocks adjoin, both in the chunk and in the log.
    pub fn decode(&self, mut from: &[u8]) -> Result<Vec<ChunkBlock>, ChunkCorruption> {
        check_part(from, self.extent(), self.crc)?;
        let mut before = OperationPosition::decode(&mut from)?;
        let mut offset = get_length(&mut from)?;
        if before.index.checked_add(1) != Some(self.first) || offset > REWRITTEN_BYTES_MAX {
            return Err(ChunkCorruption::Table);
        }
        let mut blocks = Vec::with_capacity(self.blocks);
        for _ in 0..self.blocks {
            let block = ChunkBlock {
                offset,
                stored_bytes: get_length(&mut from)?,
                uncompressed_bytes: get_length(&mut from)?,
                crc: from.try_get_u32_le()?,
                format: self.format,
                before,
                last: OperationPosition::decode(&mut from)?,
            };
            if !block.is_within_limits() {
                return Err(ChunkCorruption::Table);
            }
            before = block.last;
            offset = block.extent().end;
            blocks.push(block);
        }
        Ok(blocks)
    }
}

/// Checks every byte of the chunk with which `bytes` begin, and decompresses nothing.
pub fn verify(bytes: &[u8]) -> Result<(ChunkHeader, Vec<ChunkBlock>), ChunkCorruption> {
    let mut head = ChunkHeader::decode(bytes)?;
    let mut blocks = Vec::new();
    for page in &head.pages {
        blocks.extend(page.decode(part(bytes, page.extent())?)?);
    }
    let mut position = head.before;
    let mut offset = header_and_table_bytes(blocks.len());
    for block in &blocks {
        if block.before != position || block.offset != offset {
            return Err(ChunkCorruption::Table);
        }
        block.check(part(bytes, block.extent())?)?;
        position = block.last;
        offset = block.extent().end;
    }
    if head.format == ChunkFormat::WithHoles {
        head.cutoffs = decode_cutoffs(bytes, offset, &head)?;
        offset = head.bytes;
    }
    let expanded_bytes: usize = blocks.iter().map(ChunkBlock::uncompressed_bytes).sum();
    if position != head.last || offset != head.bytes || expanded_bytes > UNCOMPRESSED_BYTES_MAX {
        return Err(ChunkCorruption::Table);
    }
    Ok((head, blocks))
}

/// Reads the cutoffs at `offset`. Their CRC continues that of the header, so those of another chunk do not pass.
fn decode_cutoffs(bytes: &[u8], offset: usize, head: &ChunkHeader) -> Result<ExpiryCutoffs, ChunkCorruption> {
    let (encoded, crc) = part(bytes, offset..head.bytes)?
        .split_last_chunk()
        .ok_or(ChunkCorruption::Table)?;
    if cutoffs_crc(head.crc, encoded) != u32::from_le_bytes(*crc) {
        return Err(ChunkCorruption::Crc(offset));
    }
    let cutoffs = Some(encoded)
        .filter(|encoded| encoded.len() < CUTOFFS_BYTES_MAX)
        .and_then(ExpiryCutoffs::decode);
    cutoffs
        .filter(|cutoffs| !cutoffs.is_empty() && cutoffs.highest() <= head.last.index)
        .ok_or(ChunkCorruption::Cutoffs)
}

fn cutoffs_crc(header_crc: u32, encoded: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(header_crc);
    hasher.update(encoded);
    hasher.finalize()
}

/// A chunk with at least one block. The offsets in `blocks` are those in `stored`. Without cutoffs, it is [`ChunkFormat::Dense`].
pub(crate) fn encode(owner: u64, blocks: &[ChunkBlock], stored: &[u8], cutoffs: &ExpiryCutoffs) -> Vec<u8> {
    let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else {
        panic!("a chunk has an operation");
    };
    let front = header_and_table_bytes(blocks.len());
    let mut out = Vec::new();
    let cutoffs = cutoffs.encode();
    let (magic, cutoffs_bytes) = match cutoffs.len() {
        0 => (MAGIC, 0),
        length => (MAGIC_WITH_HOLES, length + size_of::<u32>()),
    };
    out.put_u64_le(magic);
    out.put_u64_le(owner);
    first.before.encode(&mut out);
    last.last.encode(&mut out);
    put_length(front + last.extent().end + cutoffs_bytes, &mut out);
    out.put_u16_le(u16::try_from(blocks.len()).expect("the number of blocks is bounded"));
    let mut table = Vec::new();
    for blocks in blocks.chunks(BLOCKS_PER_PAGE) {
        let page = encode_page(blocks, front);
        out.put_u64_le(blocks[0].before.index.0 + 1);
        out.put_u32_le(crc32fast::hash(&page));
        table.extend(page);
    }
    let header_crc = crc32fast::hash(&out);
    out.put_u32_le(header_crc);
    out.extend(table);
    out.reserve_exact(stored.len() + cutoffs_bytes);
    out.extend_from_slice(stored);
    if !cutoffs.is_empty() {
        out.extend_from_slice(&cutoffs);
        out.put_u32_le(cutoffs_crc(header_crc, &cutoffs));
    }
    out
}

fn encode_page(blocks: &[ChunkBlock], front: usize) -> Vec<u8> {
    let mut out = Vec::new();
    blocks[0].before.encode(&mut out);
    put_length(front + blocks[0].offset, &mut out);
    for block in blocks {
        put_length(block.stored_bytes, &mut out);
        put_length(block.uncompressed_bytes, &mut out);
        out.put_u32_le(block.crc);
        block.last.encode(&mut out);
    }
    out
}

fn part(bytes: &[u8], extent: Range<usize>) -> Result<&[u8], ChunkCorruption> {
    bytes.get(extent).ok_or(ChunkCorruption::Truncated)
}

fn put_length(length: usize, out: &mut Vec<u8>) {
    out.put_u32_le(u32::try_from(length).expect("the length of a chunk is bounded"));
}

fn get_length(from: &mut &[u8]) -> Result<usize, ChunkCorruption> {
    Ok(from.try_get_u32_le()? as usize)
}
