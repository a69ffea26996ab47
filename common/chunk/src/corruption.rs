//! The errors of decoding a chunk.

use raftlog_model::ids::OperationIndex;
use thiserror::Error;

use crate::record::ChunkRecordError;

/// Why a chunk cannot be read. Its text is a phrase about the chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ChunkCorruption {
    /// The first bytes are not those of this format.
    #[error("it is no chunk, or a chunk of a newer version")]
    Format,
    /// Bytes are missing at the end.
    #[error("it is cut short")]
    Truncated,
    /// The header, page or block at this offset has changed.
    #[error("its part at offset {0} does not match its CRC")]
    Crc(usize),
    /// The table contradicts itself, or exceeds a limit.
    #[error("its table is invalid")]
    Table,
    /// The block at this offset has other contents than the table says.
    #[error("its block at offset {0} does not match its table")]
    Block(usize),
    /// An operation cannot be decoded.
    #[error("operation {0} {1}")]
    Record(OperationIndex, ChunkRecordError),
    /// A new chunk does not return an operation as it was given, for example because its hashes are wrong.
    #[error("it would not return operation {0} unchanged")]
    RoundTripMismatch(OperationIndex),
    /// The cutoffs cannot be decoded, are too long, or end before a hole does.
    #[error("it lacks valid cutoffs for its holes")]
    Cutoffs,
}

impl From<bytes::TryGetError> for ChunkCorruption {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Truncated
    }
}
