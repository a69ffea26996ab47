//! A single operation that is encoded once, and copied into many responses.
//!
//! The fields of a Protocol Buffers message may come in any order. So the hashes are appended only for a client that may see them.

use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use raftlog_model::attributes::Tags;
use raftlog_proto::v1::LoggedOperation;
use raftlog_replicate_log::LogOperation;

use super::batch::{OPERATIONS_FIELD, to_logged_operation};
use super::token::LogHashVisibility;

/// A response has at most this many further bytes for each operation: a key, a length and both hashes.
const FRAME_BYTES_MAX: usize = 24;

#[derive(Debug)]
pub(super) struct PreencodedOperation {
    /// A `LoggedOperation` without hashes, which ends with the subject, and then the text of the tags. It is a copy, because a slice would
    /// keep its whole block in memory.
    bytes: Box<[u8]>,
    subject_start: u32,
    fields_end: u32,
    running_hash: u64,
    attributes_hash: u64,
}

impl PreencodedOperation {
    pub(super) fn new(operation: LogOperation) -> Self {
        let attributes = operation.attributes.as_ref();
        let tagged = attributes
            .map(|it| &it.envelope)
            .filter(|it| !it.tags().is_empty())
            .cloned();
        let tags = tagged.as_ref().map_or_default(|it| it.tags()).as_bytes();
        let mut logged = to_logged_operation(operation);
        let running_hash = std::mem::take(&mut logged.running_hash);
        let attributes_hash = std::mem::take(&mut logged.attributes_hash);
        let mut fields = Vec::with_capacity(logged.encoded_len() + tags.len());
        let only_subject = LoggedOperation {
            subject: std::mem::take(&mut logged.subject),
            ..LoggedOperation::default()
        };
        logged.encode(&mut fields).expect("a vector grows");
        only_subject.encode(&mut fields).expect("a vector grows");
        let offset = |offset: usize| u32::try_from(offset).expect("an operation is bounded");
        let fields_end = fields.len();
        fields.extend_from_slice(tags);
        Self {
            subject_start: offset(fields_end - only_subject.subject.len()),
            fields_end: offset(fields_end),
            bytes: fields.into(),
            running_hash,
            attributes_hash,
        }
    }

    pub(super) fn subject(&self) -> &[u8] {
        &self.fields()[self.subject_start as usize..]
    }

    pub(super) fn tags(&self) -> Tags<'_> {
        Tags::from_stored(&self.bytes[self.fields_end as usize..])
    }

    fn fields(&self) -> &[u8] {
        &self.bytes[..self.fields_end as usize]
    }

    /// The operation takes at most this many bytes of a response, and of the cache.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len() + FRAME_BYTES_MAX
    }

    /// Adds the operation to the field `operations` of a response.
    pub(super) fn append_to(&self, response: &mut Vec<u8>, hashes: LogHashVisibility) {
        let mut only_hashes = LoggedOperation {
            running_hash: self.running_hash,
            attributes_hash: self.attributes_hash,
            ..LoggedOperation::default()
        };
        hashes.apply(&mut only_hashes);
        let length = self.fields().len() + only_hashes.encoded_len();
        encode_key(OPERATIONS_FIELD, WireType::LengthDelimited, response);
        encode_varint(length as u64, response);
        response.extend_from_slice(self.fields());
        only_hashes.encode(response).expect("a vector grows");
    }
}
