//! The header and the table of a chunk, which lead from an index to its block.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use prost::encoding::{decode_varint, encode_varint};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicate_log::OperationPosition;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use crate::block::{ChunkBlock, ChunkFormat, SHORT_BLOCK_BYTES_MIN, check_part};
use crate::compression::{ChunkDictionary, DICTIONARY_BYTES_MAX};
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
/// With a dictionary, a chunk may have this many.
const SHORT_BLOCKS_MAX: usize = UNCOMPRESSED_BYTES_MAX / SHORT_BLOCK_BYTES_MIN;
/// A read of this many bytes gets the whole header.
pub const HEADER_BYTES_MAX: usize =
    TableFormat::Compact.header_bytes(SHORT_BLOCKS_MAX) + DICTIONARY_BYTES_MAX;
/// The usual bytes of header and table for each block, with [`TableFormat::Compact`].
pub(crate) const SHORT_ENTRY_BYTES: usize = 28;

const MAGICS: [(&[u8; 8], TableFormat, ChunkFormat); 4] = [
    (b"rlchunk1", TableFormat::Fixed, ChunkFormat::Dense),
    (b"rlchunk2", TableFormat::Fixed, ChunkFormat::WithHoles),
    (b"rlchunk3", TableFormat::Compact, ChunkFormat::Dense),
    (b"rlchunk4", TableFormat::Compact, ChunkFormat::WithHoles),
];

const BLOCKS_PER_PAGE: usize = 32;
const POSITION_BYTES: usize = 32;
const PAGE_FIXED_BYTES: usize = POSITION_BYTES + 4;
const PAGE_BYTES_PER_BLOCK: usize = 4 + 4 + 4 + POSITION_BYTES;

/// The two ways in which a table describes blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TableFormat {
    /// For a chunk without a dictionary.
    Fixed,
    /// For a chunk with a dictionary, which has many more blocks.
    Compact,
}

impl TableFormat {
    /// The length of the header without a dictionary.
    const fn header_bytes(self, blocks: usize) -> usize {
        let (counts, per_page) = match self {
            Self::Fixed => (2, 8 + 4),
            Self::Compact => (4 + 4, 8 + 4 + 2),
        };
        8 + 8 + 2 * POSITION_BYTES + 4 + counts + blocks.div_ceil(BLOCKS_PER_PAGE) * per_page + 4
    }
}

/// The length of header and table for this many blocks without a dictionary.
pub(crate) const fn header_and_table_bytes(blocks: usize) -> usize {
    let pages = blocks.div_ceil(BLOCKS_PER_PAGE);
    TableFormat::Fixed.header_bytes(blocks) + pages * PAGE_FIXED_BYTES + blocks * PAGE_BYTES_PER_BLOCK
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
    /// Its blocks need this.
    pub dictionary: ChunkDictionary,
    format: ChunkFormat,
    pages: Vec<ChunkBlockIndexPage>,
    /// The first index of each page. A search among them touches far less memory.
    page_starts: Vec<OperationIndex>,
}

/// A page of the table, as the header describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkBlockIndexPage {
    first: OperationIndex,
    offset: usize,
    bytes: usize,
    blocks: usize,
    crc: u32,
    table: TableFormat,
    format: ChunkFormat,
}

impl ChunkHeader {
    /// Reads the header with which `bytes` begin.
    pub fn decode(bytes: &[u8]) -> Result<Self, ChunkCorruption> {
        let mut from = bytes;
        let magic = from.try_get_u64_le()?.to_le_bytes();
        let known = MAGICS.into_iter().find(|(known, ..)| **known == magic);
        let (_, table, format) = known.ok_or(ChunkCorruption::Format)?;
        let mut head = Self {
            owner: from.try_get_u64_le()?,
            before: OperationPosition::decode(&mut from)?,
            last: OperationPosition::decode(&mut from)?,
            bytes: get_length(&mut from)?,
            crc: 0,
            cutoffs: ExpiryCutoffs::new(),
            dictionary: ChunkDictionary::default(),
            format,
            pages: Vec::new(),
            page_starts: Vec::new(),
        };
        let (blocks, blocks_max, dictionary_bytes) = match table {
            TableFormat::Fixed => (usize::from(from.try_get_u16_le()?), BLOCKS_MAX, 0),
            TableFormat::Compact => (get_length(&mut from)?, SHORT_BLOCKS_MAX, get_length(&mut from)?),
        };
        if !(1..=blocks_max).contains(&blocks)
            || head.bytes > REWRITTEN_BYTES_MAX
            || dictionary_bytes > DICTIONARY_BYTES_MAX
        {
            return Err(ChunkCorruption::Table);
        }
        let mut offset = table.header_bytes(blocks) + dictionary_bytes;
        head.pages.reserve_exact(blocks.div_ceil(BLOCKS_PER_PAGE));
        for earlier_blocks in (0..blocks).step_by(BLOCKS_PER_PAGE) {
            let blocks = BLOCKS_PER_PAGE.min(blocks - earlier_blocks);
            let page = ChunkBlockIndexPage {
                first: OperationIndex(from.try_get_u64_le()?),
                crc: from.try_get_u32_le()?,
                bytes: match table {
                    TableFormat::Fixed => PAGE_FIXED_BYTES + blocks * PAGE_BYTES_PER_BLOCK,
                    TableFormat::Compact => usize::from(from.try_get_u16_le()?),
                },
                offset,
                blocks,
                table,
                format,
            };
            offset = page.extent().end;
            head.pages.push(page);
        }
        head.page_starts = head.pages.iter().map(|page| page.first).collect();
        let dictionary = from
            .split_off(..dictionary_bytes)
            .ok_or(ChunkCorruption::Truncated)?;
        let fields = 0..bytes.len() - from.len();
        head.crc = from.try_get_u32_le()?;
        check_part(part(bytes, fields.clone())?, fields, head.crc)?;
        if table == TableFormat::Compact {
            head.dictionary = ChunkDictionary::decode(dictionary).ok_or(ChunkCorruption::Table)?;
        }
        Ok(head)
    }

    /// Whether it has a dictionary.
    pub fn has_short_blocks(&self) -> bool {
        self.dictionary.exists()
    }

    /// The page with the block of an operation of this chunk.
    pub fn page_of(&self, index: OperationIndex) -> Result<ChunkBlockIndexPage, ChunkCorruption> {
        let begun = self.page_starts.partition_point(|first| *first <= index);
        self.pages[..begun].last().copied().ok_or(ChunkCorruption::Table)
    }
}

impl ChunkBlockIndexPage {
    /// Its byte range in the chunk.
    pub fn extent(&self) -> Range<usize> {
        self.offset..self.offset + self.bytes
    }

    /// Reads the bytes at [`ChunkBlockIndexPage::extent`]. The blocks adjoin, both in the chunk and in the log.
    pub fn decode(
        self,
        mut from: &[u8],
    ) -> Result<impl Iterator<Item = Result<ChunkBlock, ChunkCorruption>>, ChunkCorruption> {
        check_part(from, self.extent(), self.crc)?;
        let mut before = OperationPosition::decode(&mut from)?;
        let mut offset = get_length(&mut from)?;
        if before.index.checked_add(1) != Some(self.first) || offset > REWRITTEN_BYTES_MAX {
            return Err(ChunkCorruption::Table);
        }
        Ok((0..self.blocks).map(move |_| {
            let block = self.get_block(&mut from, before, offset);
            let block = block
                .filter(ChunkBlock::is_within_limits)
                .ok_or(ChunkCorruption::Table)?;
            before = block.last;
            offset = block.extent().end;
            Ok(block)
        }))
    }

    fn get_block(&self, from: &mut &[u8], before: OperationPosition, offset: usize) -> Option<ChunkBlock> {
        let mut length = || match self.table {
            TableFormat::Fixed => get_length(from).ok(),
            TableFormat::Compact => usize::try_from(decode_varint(from).ok()?).ok(),
        };
        Some(ChunkBlock {
            offset,
            stored_bytes: length()?,
            uncompressed_bytes: length()?,
            crc: from.try_get_u32_le().ok()?,
            format: self.format,
            before,
            last: match self.table {
                TableFormat::Fixed => OperationPosition::decode(from).ok()?,
                TableFormat::Compact => OperationPosition {
                    index: before.index.checked_add(decode_varint(from).ok()?)?,
                    term: Term(before.term.0.wrapping_add(decode_varint(from).ok()?)),
                    running_hash: from.try_get_u64_le().ok()?,
                    attributes_hash: from.try_get_u64_le().ok()?,
                },
            },
        })
    }
}

/// Checks every byte of the chunk with which `bytes` begin, and decompresses nothing.
pub fn verify(bytes: &[u8]) -> Result<(ChunkHeader, Vec<ChunkBlock>), ChunkCorruption> {
    let mut head = ChunkHeader::decode(bytes)?;
    let mut blocks = Vec::new();
    for page in &head.pages {
        for block in page.decode(part(bytes, page.extent())?)? {
            blocks.push(block?);
        }
    }
    let mut position = head.before;
    let mut offset = head.pages.last().map_or(0, |page| page.extent().end);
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
pub(crate) fn encode(
    owner: u64,
    blocks: &[ChunkBlock],
    stored: &[u8],
    dictionary: &[u8],
    cutoffs: &ExpiryCutoffs,
) -> Vec<u8> {
    let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else {
        panic!("a chunk has an operation");
    };
    let table_format = if dictionary.is_empty() {
        TableFormat::Fixed
    } else {
        TableFormat::Compact
    };
    let pages = blocks.chunks(BLOCKS_PER_PAGE);
    let table_bytes: usize = pages
        .clone()
        .map(|blocks| encode_page(table_format, blocks, 0).len())
        .sum();
    let front = table_format.header_bytes(blocks.len()) + dictionary.len() + table_bytes;
    let mut out = Vec::new();
    let cutoffs = cutoffs.encode();
    let (format, cutoffs_bytes) = match cutoffs.len() {
        0 => (ChunkFormat::Dense, 0),
        length => (ChunkFormat::WithHoles, length + size_of::<u32>()),
    };
    let magic = MAGICS
        .into_iter()
        .find(|it| (it.1, it.2) == (table_format, format));
    out.extend(magic.expect("each pair of formats has a magic").0);
    out.put_u64_le(owner);
    first.before.encode(&mut out);
    last.last.encode(&mut out);
    put_length(front + last.extent().end + cutoffs_bytes, &mut out);
    match table_format {
        TableFormat::Fixed => put_short(blocks.len(), &mut out),
        TableFormat::Compact => {
            put_length(blocks.len(), &mut out);
            put_length(dictionary.len(), &mut out);
        }
    }
    let mut table = Vec::with_capacity(table_bytes);
    for blocks in pages {
        let page = encode_page(table_format, blocks, front);
        out.put_u64_le(blocks[0].before.index.0 + 1);
        out.put_u32_le(crc32fast::hash(&page));
        if table_format == TableFormat::Compact {
            put_short(page.len(), &mut out);
        }
        table.extend(page);
    }
    out.extend_from_slice(dictionary);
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

fn encode_page(table: TableFormat, blocks: &[ChunkBlock], front: usize) -> Vec<u8> {
    let mut out = Vec::new();
    blocks[0].before.encode(&mut out);
    put_length(front + blocks[0].offset, &mut out);
    for block in blocks {
        let ChunkBlock { before, last, .. } = block;
        match table {
            TableFormat::Fixed => {
                put_length(block.stored_bytes, &mut out);
                put_length(block.uncompressed_bytes, &mut out);
                out.put_u32_le(block.crc);
                last.encode(&mut out);
            }
            TableFormat::Compact => {
                encode_varint(block.stored_bytes as u64, &mut out);
                encode_varint(block.uncompressed_bytes as u64, &mut out);
                out.put_u32_le(block.crc);
                encode_varint(last.index.since(before.index), &mut out);
                encode_varint(last.term.0.wrapping_sub(before.term.0), &mut out);
                out.put_u64_le(last.running_hash);
                out.put_u64_le(last.attributes_hash);
            }
        }
    }
    out
}

fn part(bytes: &[u8], extent: Range<usize>) -> Result<&[u8], ChunkCorruption> {
    bytes.get(extent).ok_or(ChunkCorruption::Truncated)
}

fn put_length(length: usize, out: &mut Vec<u8>) {
    out.put_u32_le(u32::try_from(length).expect("the length of a chunk is bounded"));
}

fn put_short(number: usize, out: &mut Vec<u8>) {
    out.put_u16_le(u16::try_from(number).expect("the limits of a chunk bound it"));
}

fn get_length(from: &mut &[u8]) -> Result<usize, ChunkCorruption> {
    Ok(from.try_get_u32_le()? as usize)
}
