//! An operation in a block. Numbers are varints of Protocol Buffers, and bytes follow their length.
//!
//! | field | present |
//! | --- | --- |
//! | kind: (1) it has attributes; (2) it is a tombstone; (4) it is a hole | always |
//! | the number of its operations | in a hole |
//! | the difference of its term to the previous term | always |
//! | the difference of its time to the previous time in the block, or to 0 | with attributes |
//! | flags: (1) the submission continues; (2) a submitter follows; (4) an envelope follows | with attributes |
//! | the submitter, which is otherwise the previous one in the block, or anonymous | by flag |
//! | the [`EncodedSubjectAndHeaders`] with subject and headers | by flag |
//! | the data | unless it is a tombstone or a hole |
//! | the running hash and the attributes hash, as little-endian u64 | in a tombstone or a hole |
//!
//! A *tombstone* stands for an erased operation. Its data are [`TOMBSTONE_DATA`]. It keeps the hashes of the original, from which those of
//! the next operation continue. So does a [hole](raftlog_replicate_log::hole), which leaves the previous submitter as it is.
//!
//! The uncompressed segments of archives have the same fields in another frame, so the functions for single fields are public.

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::encoding::{decode_varint, encode_varint};
use raftlog_model::attributes::{
    ENVELOPE_BYTES_MAX, EncodedSubjectAndHeaders, OperationAttributes, SUBMITTER_BYTES_MAX,
    SubmitterIdentity, attributes_hash,
};
use raftlog_model::ids::Term;
use raftlog_model::submission::{OPERATION_BYTES_MAX, running_hash};
use raftlog_replicate_log::erasure::TOMBSTONE_DATA;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_time::UnixMicros;
use thiserror::Error;

/// A tombstone is at most this much longer than the record that it replaces: it has two hashes and a header. A hole grows less.
pub(crate) const TOMBSTONE_GROWTH_MAX: usize = 40;
/// A record has seven varints of at most ten bytes.
const NUMBERS_BYTES_MAX: usize = 7 * 10;
pub(crate) const RECORD_BYTES_MAX: usize =
    NUMBERS_BYTES_MAX + SUBMITTER_BYTES_MAX + ENVELOPE_BYTES_MAX + OPERATION_BYTES_MAX;

/// The usual length of the numbers and hashes in a record.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// Bits of the kind.
const HAS_ATTRIBUTES: u64 = 1;
const IS_TOMBSTONE: u64 = 2;
const IS_HOLE: u64 = 4;

/// Flags of attributes.
const CONTINUES: u64 = 1;
const HAS_SUBMITTER: u64 = 2;
const HAS_ENVELOPE: u64 = 4;

/// Why an operation cannot be decoded. Its text continues "operation N".
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the texts describe the variants")]
pub enum ChunkRecordError {
    #[error("is cut short")]
    Truncated,
    #[error("has unknown flags")]
    Flags,
    #[error("has an invalid submitter")]
    Submitter,
    #[error("has an invalid subject or header")]
    Envelope,
    #[error("begins an invalid hole")]
    Hole,
}

/// The values that the next record of a block is relative to.
#[derive(Debug)]
pub(crate) struct ChunkDeltaEncodingBase {
    pub(crate) position: OperationPosition,
    /// Only the time and the submitter are set.
    attributes: OperationAttributes,
}

impl ChunkDeltaEncodingBase {
    pub(crate) fn before_block(position: OperationPosition) -> Self {
        Self {
            position,
            attributes: OperationAttributes::default(),
        }
    }

    pub(crate) fn put(&mut self, operation: &LogOperation, out: &mut Vec<u8>) {
        if operation.is_hole() {
            return self.put_hole(operation, out);
        }
        let kind =
            bit(HAS_ATTRIBUTES, operation.attributes.is_some()) | bit(IS_TOMBSTONE, operation.is_erased);
        encode_varint(kind, out);
        encode_varint(operation.term.0.wrapping_sub(self.position.term.0), out);
        if let Some(attributes) = &operation.attributes {
            put_attributes(attributes, &self.attributes, out);
        }
        if operation.is_erased {
            out.put_u64_le(operation.running_hash);
            out.put_u64_le(operation.position().attributes_hash);
        } else {
            put_bytes(&operation.data, out);
        }
        self.advance(operation);
    }

    pub(crate) fn get(&mut self, from: &mut Bytes) -> Result<LogOperation, ChunkRecordError> {
        let kind = get_number(from)?;
        if kind == HAS_ATTRIBUTES | IS_HOLE {
            return self.get_hole(from);
        }
        if kind & !(HAS_ATTRIBUTES | IS_TOMBSTONE) != 0 {
            return Err(ChunkRecordError::Flags);
        }
        let mut operation = LogOperation {
            index: self.position.index + 1,
            term: Term(self.position.term.0.wrapping_add(get_number(from)?)),
            running_hash: 0,
            data: Bytes::from_static(TOMBSTONE_DATA),
            attributes: None,
            is_erased: kind & IS_TOMBSTONE != 0,
            expired_operations: 0,
        };
        if kind & HAS_ATTRIBUTES != 0 {
            operation.attributes = Some(get_attributes(from, &self.attributes)?);
        }
        let mut stored_hash = None;
        if kind & IS_TOMBSTONE == 0 {
            operation.data = get_bytes(from)?;
            operation.running_hash = operation.expected_hash(self.position);
        } else {
            operation.running_hash = get_hash(from)?;
            stored_hash = Some(get_hash(from)?);
        }
        if let Some(attributes) = &mut operation.attributes {
            attributes.hash =
                stored_hash.unwrap_or_else(|| attributes.expected_hash(self.position.attributes_hash));
        }
        self.advance(&operation);
        Ok(operation)
    }

    /// Passes a record without building its operation, and returns its length. Only the hashes are computed, which later records continue.
    ///
    /// Returns `None` and changes nothing unless the record is of the common kind: it has data, a subject, and the previous submitter.
    pub(crate) fn skip(&mut self, records: &[u8]) -> Option<usize> {
        let mut rest = records;
        if decode_varint(&mut rest).ok()? != HAS_ATTRIBUTES {
            return None;
        }
        let term = Term(self.position.term.0.wrapping_add(decode_varint(&mut rest).ok()?));
        let time = UnixMicros(
            self.attributes
                .time
                .0
                .wrapping_add(decode_varint(&mut rest).ok()?),
        );
        let flags = decode_varint(&mut rest).ok()?;
        if flags & !CONTINUES != HAS_ENVELOPE {
            return None;
        }
        let envelope = borrow_bytes(&mut rest)?;
        let data = borrow_bytes(&mut rest)?;
        let continues = flags & CONTINUES != 0;
        let previous = self.position;
        let index = previous.index + 1;
        let submitter = &self.attributes.submitter;
        self.position = OperationPosition {
            index,
            term,
            running_hash: running_hash(previous.running_hash, index, term, data),
            attributes_hash: attributes_hash(previous.attributes_hash, time, continues, submitter, envelope),
        };
        self.attributes.time = time;
        Some(records.len() - rest.len())
    }

    fn put_hole(&mut self, hole: &LogOperation, out: &mut Vec<u8>) {
        let time = hole.attributes.as_ref().map_or(UnixMicros(0), |it| it.time);
        encode_varint(HAS_ATTRIBUTES | IS_HOLE, out);
        encode_varint(hole.expired_operations, out);
        encode_varint(hole.term.0.wrapping_sub(self.position.term.0), out);
        encode_varint(time.0.wrapping_sub(self.attributes.time.0), out);
        encode_varint(bit(CONTINUES, !hole.ends_submission()), out);
        out.put_u64_le(hole.running_hash);
        out.put_u64_le(hole.position().attributes_hash);
        self.advance(hole);
    }

    fn get_hole(&mut self, from: &mut Bytes) -> Result<LogOperation, ChunkRecordError> {
        let expired_operations = get_number(from)?;
        let index = self.position.index.checked_add(expired_operations);
        let term = Term(self.position.term.0.wrapping_add(get_number(from)?));
        let previous = OperationAttributes {
            time: self.attributes.time,
            ..OperationAttributes::default()
        };
        let mut attributes = get_attributes(from, &previous)?;
        let running_hash = get_hash(from)?;
        attributes.hash = get_hash(from)?;
        let hole = LogOperation {
            index: index.ok_or(ChunkRecordError::Hole)?,
            term,
            running_hash,
            data: Bytes::new(),
            attributes: Some(attributes),
            is_erased: false,
            expired_operations,
        };
        if !hole.is_valid_hole() {
            return Err(ChunkRecordError::Hole);
        }
        self.advance(&hole);
        Ok(hole)
    }

    fn advance(&mut self, operation: &LogOperation) {
        self.position = operation.position();
        if let Some(attributes) = &operation.attributes {
            self.attributes.time = attributes.time;
            if !operation.is_hole() {
                self.attributes.submitter = attributes.submitter.clone();
            }
        }
    }
}

/// The approximate length of its record.
pub(crate) fn record_bytes(operation: &LogOperation) -> usize {
    let attributes = operation.attributes.as_ref();
    let envelope = attributes.map_or(0, |it| it.envelope.as_bytes().len());
    RECORD_OVERHEAD_BYTES + envelope + operation.data.len()
}

fn bit(bit: u64, is_set: bool) -> u64 {
    if is_set { bit } else { 0 }
}

/// Appends the fields from the time to the envelope.
pub fn put_attributes(attributes: &OperationAttributes, previous: &OperationAttributes, out: &mut Vec<u8>) {
    let has_submitter = attributes.submitter != previous.submitter;
    let has_envelope = !attributes.envelope.is_empty();
    let flags = bit(CONTINUES, attributes.continues)
        | bit(HAS_SUBMITTER, has_submitter)
        | bit(HAS_ENVELOPE, has_envelope);
    encode_varint(attributes.time.0.wrapping_sub(previous.time.0), out);
    encode_varint(flags, out);
    if has_submitter {
        put_bytes(attributes.submitter.as_bytes(), out);
    }
    if has_envelope {
        put_bytes(attributes.envelope.as_bytes(), out);
    }
}

/// Takes the output of [`put_attributes`], and leaves the hash at 0.
pub fn get_attributes(
    from: &mut Bytes,
    previous: &OperationAttributes,
) -> Result<OperationAttributes, ChunkRecordError> {
    let time = UnixMicros(previous.time.0.wrapping_add(get_number(from)?));
    let flags = get_number(from)?;
    if flags & !(CONTINUES | HAS_SUBMITTER | HAS_ENVELOPE) != 0 {
        return Err(ChunkRecordError::Flags);
    }
    let submitter = match flags & HAS_SUBMITTER {
        0 => previous.submitter.clone(),
        _ => SubmitterIdentity::new(get_bytes(from)?).map_err(|_| ChunkRecordError::Submitter)?,
    };
    let envelope = match flags & HAS_ENVELOPE {
        0 => EncodedSubjectAndHeaders::default(),
        _ => EncodedSubjectAndHeaders::decode(get_bytes(from)?).map_err(|_| ChunkRecordError::Envelope)?,
    };
    Ok(OperationAttributes {
        envelope,
        time,
        submitter,
        continues: flags & CONTINUES != 0,
        hash: 0,
    })
}

/// Appends bytes after their length.
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Takes the output of [`put_bytes`], without a copy.
pub fn get_bytes(from: &mut Bytes) -> Result<Bytes, ChunkRecordError> {
    let length = usize::try_from(get_number(from)?).unwrap_or(usize::MAX);
    if length > OPERATION_BYTES_MAX || length > from.remaining() {
        return Err(ChunkRecordError::Truncated);
    }
    Ok(from.split_to(length))
}

fn borrow_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(from).ok()?).ok()?;
    from.split_off(..length)
}

/// Takes a varint.
pub fn get_number(from: &mut Bytes) -> Result<u64, ChunkRecordError> {
    decode_varint(from).map_err(|_| ChunkRecordError::Truncated)
}

fn get_hash(from: &mut Bytes) -> Result<u64, ChunkRecordError> {
    from.try_get_u64_le().map_err(|_| ChunkRecordError::Truncated)
}
