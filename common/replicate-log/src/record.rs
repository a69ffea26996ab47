//! An operation in a replicator's log on disk, and in a copy for another replicator.

use bytes::{Buf as _, BufMut as _, Bytes};
use raftlog_model::attributes::OperationAttributes;
use raftlog_model::codec::LogDecodeError;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::OPERATION_BYTES_MAX;
use thiserror::Error;

use crate::LogOperation;
use crate::erasure::TOMBSTONE_DATA;

/// Set in the index of a record with attributes.
const HAS_ATTRIBUTES: u64 = 1 << 63;
/// Set in the index of a tombstone.
const IS_TOMBSTONE: u64 = 1 << 62;
/// Set in the index of a hole.
const IS_HOLE: u64 = 1 << 61;

/// Why bytes cannot be decoded as an operation.
#[derive(Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the texts describe the variants")]
pub enum OperationDecodeError {
    #[error("an operation is cut short")]
    Truncated,
    #[error("operation {0} is invalid: {1}")]
    Attributes(OperationIndex, LogDecodeError),
    #[error("operation {0} has attributes without their hash")]
    NoHash(OperationIndex),
    #[error("operation {0} has {1} bytes")]
    Length(OperationIndex, usize),
    #[error("operation {0} is a stub with data")]
    Tombstone(OperationIndex),
    #[error("the hole that ends with operation {0} is invalid")]
    Hole(OperationIndex),
}

impl LogOperation {
    /// Appends little-endian `index u64, term u64, running_hash u64`, then the [attributes](OperationAttributes::encode) if there are any, then the
    /// data. In place of data, a hole has the number of its operations as a u64.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let attributes = self.attributes.as_ref().map_or(0, |_| HAS_ATTRIBUTES);
        let tombstone = if self.is_erased { IS_TOMBSTONE } else { 0 };
        let hole = if self.is_hole() { IS_HOLE } else { 0 };
        out.put_u64_le(self.index.0 | attributes | tombstone | hole);
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.running_hash);
        if let Some(attributes) = &self.attributes {
            attributes.encode(out);
        }
        if self.is_hole() {
            out.put_u64_le(self.expired_operations);
        }
        out.put_slice(&self.data);
    }

    /// Takes the output of [`LogOperation::encode`], and checks no hash.
    pub fn decode(mut from: Bytes) -> Result<Self, OperationDecodeError> {
        let mut next = || from.try_get_u64_le().map_err(|_| OperationDecodeError::Truncated);
        let flagged = next()?;
        let term = Term(next()?);
        let running_hash = next()?;
        let index = OperationIndex(flagged & !(HAS_ATTRIBUTES | IS_TOMBSTONE | IS_HOLE));
        let attributes = (flagged & HAS_ATTRIBUTES != 0)
            .then(|| OperationAttributes::decode(&mut from))
            .transpose();
        let attributes = attributes.map_err(|error| OperationDecodeError::Attributes(index, error))?;
        if attributes.as_ref().is_some_and(|attributes| attributes.hash == 0) {
            return Err(OperationDecodeError::NoHash(index));
        }
        if from.is_empty() || from.len() > OPERATION_BYTES_MAX {
            return Err(OperationDecodeError::Length(index, from.len()));
        }
        let is_erased = flagged & IS_TOMBSTONE != 0;
        if is_erased && from != TOMBSTONE_DATA {
            return Err(OperationDecodeError::Tombstone(index));
        }
        let mut operation = Self {
            index,
            term,
            running_hash,
            data: from,
            attributes,
            is_erased,
            expired_operations: 0,
        };
        if flagged & IS_HOLE != 0 {
            operation.expired_operations = operation.data.try_get_u64_le().unwrap_or(0);
            if !operation.is_valid_hole() {
                return Err(OperationDecodeError::Hole(index));
            }
        }
        Ok(operation)
    }
}
