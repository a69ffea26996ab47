//! The times of the operations of a leaf, so that a list of subjects need not read the log. Any of them may be unknown.
//!
//! They are a block directly before the leaf, whose checksum is followed by the length of its content (u16, little-endian). No node refers
//! to it. A file of version 0.2.0 has no times: there, no such block passes its checksum.
//!
//! The block has a varint for each entry of the leaf: 0 if the time is unknown, and otherwise 1 plus the zigzag encoding of the difference
//! to the previous known time, or to 0.

use prost::encoding::{decode_varint, encode_varint};
use raftlog_time::UnixMicros;

/// The size of the length after the block.
pub(super) const LENGTH_BYTES: usize = 2;

/// The content of a block, which is either being written or being read. Without content, all times are unknown.
#[derive(Debug, Default)]
pub(super) struct BTreeLeafTimestamps {
    pub(super) bytes: Vec<u8>,
    /// The number of bytes that were read.
    consumed: usize,
    /// The last known time that was written or read.
    previous: u64,
}

impl BTreeLeafTimestamps {
    pub(super) fn new(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, time: Option<UnixMicros>) {
        let number = time.and_then(|UnixMicros(time)| {
            let difference = time.wrapping_sub(self.previous).cast_signed();
            let number = ((difference << 1) ^ (difference >> 63))
                .cast_unsigned()
                .checked_add(1)?;
            self.previous = time;
            Some(number)
        });
        encode_varint(number.unwrap_or(0), &mut self.bytes);
    }

    /// The time of the next entry.
    pub(super) fn take(&mut self) -> Option<UnixMicros> {
        let mut rest = self.bytes.get(self.consumed..).filter(|rest| !rest.is_empty())?;
        let number = decode_varint(&mut rest).ok()?;
        self.consumed = self.bytes.len() - rest.len();
        let zigzag = number.checked_sub(1)?;
        self.previous = self
            .previous
            .wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
        Some(UnixMicros(self.previous))
    }
}
