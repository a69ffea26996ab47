//! A single operation that is encoded once, and copied into many responses.
//!
//! The fields of a Protocol Buffers message may come in any order. So the hashes are appended only for a client that may see them.

use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use raftlog_proto::v1::LoggedOperation;
use raftlog_replicate_log::LogOperation;

use super::batch::{OPERATIONS_FIELD, to_logged_operation};
use super::token::LogHashVisibility;

/// A response has at most this many further bytes for each operation: a key, a length and both hashes.
const FRAME_BYTES_MAX: usize = 24;

#[derive(Debug)]
pub(super) struct PreencodedOperation {
    /// A `LoggedOperation` without hashes, which ends with the subject. It is a copy, because a slice would keep its whole block in memory.
    fields: Box<[u8]>,
    subject_start: usize,
    running_hash: u64,
    attributes_hash: u64,
}

impl PreencodedOperation {
    pub(super) fn new(operation: LogOperation) -> Self {
        let mut logged = to_logged_operation(operation);
        let running_hash = std::mem::take(&mut logged.running_hash);
        let attributes_hash = std::mem::take(&mut logged.attributes_hash);
        let mut fields = Vec::with_capacity(logged.encoded_len());
        let only_subject = LoggedOperation {
            subject: std::mem::take(&mut logged.subject),
            ..LoggedOperation::default()
        };
        logged.encode(&mut fields).expect("a vector grows");
        only_subject.encode(&mut fields).expect("a vector grows");
        Self {
            subject_start: fields.len() - only_subject.subject.len(),
            fields: fields.into(),
            running_hash,
            attributes_hash,
        }
    }

    pub(super) fn subject(&self) -> &[u8] {
        &self.fields[self.subject_start..]
    }

    /// The operation takes at most this many bytes of a response.
    pub(super) fn bytes(&self) -> usize {
        self.fields.len() + FRAME_BYTES_MAX
    }

    /// Adds the operation to the field `operations` of a response.
    pub(super) fn append_to(&self, response: &mut Vec<u8>, hashes: LogHashVisibility) {
        let mut only_hashes = LoggedOperation {
            running_hash: self.running_hash,
            attributes_hash: self.attributes_hash,
            ..LoggedOperation::default()
        };
        hashes.apply(&mut only_hashes);
        let length = self.fields.len() + only_hashes.encoded_len();
        encode_key(OPERATIONS_FIELD, WireType::LengthDelimited, response);
        encode_varint(length as u64, response);
        response.extend_from_slice(&self.fields);
        only_hashes.encode(response).expect("a vector grows");
    }
}
