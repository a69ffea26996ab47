//! The second keys under which the index lists tags: `fe`, the tag, `00`, the index of an operation (u64, big-endian), and its subject.
//!
//! UTF-8 lacks the first byte, so these keys follow all subjects in a file. The operations of a tag ascend, so a search goes straight to any
//! place in the log, however frequent the tag is. The subject tells without a read of the log whether an operation has expired, and whether it
//! matches the rest of a filter.

use raftlog_model::attributes::{SUBJECT_BYTES_MAX, TAG_BYTES_MAX};
use raftlog_model::ids::OperationIndex;

pub(super) const FIRST_BYTE: u8 = 0xfe;
/// No tag has this byte, or a lower one.
const END_OF_TAG: u8 = 0;
const INDEX_BYTES: usize = size_of::<u64>();
pub(super) const KEY_BYTES_MAX: usize = 2 + TAG_BYTES_MAX + INDEX_BYTES + SUBJECT_BYTES_MAX;

/// The content of a key.
#[derive(Debug, Clone, Copy)]
pub(super) struct IndexedTag<'a> {
    pub(super) tag: &'a [u8],
    pub(super) index: OperationIndex,
    pub(super) subject: &'a [u8],
}

impl<'a> IndexedTag<'a> {
    /// Replaces the content of `key`.
    pub(super) fn encode(self, key: &mut Vec<u8>) {
        key.clear();
        key.reserve(2 + self.tag.len() + INDEX_BYTES + self.subject.len());
        key.push(FIRST_BYTE);
        key.extend_from_slice(self.tag);
        key.push(END_OF_TAG);
        key.extend_from_slice(&self.index.0.to_be_bytes());
        key.extend_from_slice(self.subject);
    }

    /// `None` for any other key.
    pub(super) fn decode(key: &'a [u8]) -> Option<Self> {
        let rest = key.strip_prefix(&[FIRST_BYTE])?;
        let (tag, rest) = rest.split_at(rest.iter().position(|byte| *byte == END_OF_TAG)?);
        let (index, subject) = rest.get(1..)?.split_first_chunk()?;
        Some(Self {
            tag,
            index: OperationIndex(u64::from_be_bytes(*index)),
            subject,
        })
    }
}

/// The keys of one tag, from or up to an operation.
pub(super) struct TagKeyBound(Vec<u8>);

impl TagKeyBound {
    pub(super) fn new(tag: &[u8], index: OperationIndex) -> Self {
        let mut key = Vec::new();
        let subject = &[];
        IndexedTag { tag, index, subject }.encode(&mut key);
        Self(key)
    }

    /// The keys of earlier operations are below this, and no others of the tag.
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The beginning of all keys of the tag.
    pub(super) fn prefix(&self) -> &[u8] {
        &self.0[..self.0.len() - INDEX_BYTES]
    }

    /// The subject in a key of the tag; `None` for any other key.
    pub(super) fn subject_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        key.strip_prefix(self.prefix())?.get(INDEX_BYTES..)
    }
}

/// The text that stands for a key in the Bloom filter of a file: a subject itself, and the [beginning](TagKeyBound::prefix) of a tag's keys.
/// The second keys of schedules have none.
pub(super) fn filtered_text(key: &[u8]) -> Option<&[u8]> {
    match key.first() {
        Some(&FIRST_BYTE) => key.get(..=key.iter().position(|byte| *byte == END_OF_TAG)?),
        Some(first) if *first > FIRST_BYTE => None,
        _ => Some(key),
    }
}
