//! The records of a log.

use std::fmt::Debug;

use bytes::Bytes;

use crate::error::{WalContentRejection, WalCorruptionKind};

/// A record with a consecutive index and an encoding for the disk.
pub trait WalRecord: Clone {
    /// The type of its index. A node's log counts entries and a replicator's log counts operations, so the two cannot be mixed up.
    type Index: Copy + Debug + Ord + From<u64> + Into<u64>;
    /// Why bytes are not such a record: a phrase such as `unknown entry kind 9`.
    type Error: Debug + Into<WalContentRejection>;

    /// Its index.
    fn index(&self) -> Self::Index;
    /// The index of the previous record plus 1. A record may span the indexes from here to its own. A read of any of them returns it, and
    /// the log must not be truncated or compacted between them.
    fn first_index(&self) -> Self::Index {
        self.index()
    }
    /// Appends its encoding, which has at most [`crate::RECORD_BYTES_MAX`] bytes.
    fn encode(&self, out: &mut Vec<u8>);
    /// An estimate of the length of its encoding, for which space is reserved.
    fn bytes_hint(&self) -> usize {
        0
    }
    /// Decodes the output of [`WalRecord::encode`], and may share the buffer.
    fn decode(from: Bytes) -> Result<Self, Self::Error>;
}

/// Decodes a record that was read from the disk under this index. The log counts by that index and its caller by the record's own, so
/// they must agree.
pub(crate) fn decode_stored<R: WalRecord>(index: u64, body: Bytes) -> Result<R, WalCorruptionKind> {
    let record = R::decode(body).map_err(|error| WalCorruptionKind::Undecodable(index, error.into()))?;
    match record.index().into() {
        own if own == index => Ok(record),
        own => Err(WalCorruptionKind::IndexMismatch { index, own }),
    }
}
