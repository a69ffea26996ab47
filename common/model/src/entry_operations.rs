//! The operations of one entry of the Raft log. A replicator knows nothing else about entries, so a new kind of entry does not concern it.

use std::borrow::Cow;

use bytes::{BufMut as _, Bytes};

use crate::codec::{LogDecodeError, get_flag, get_u64};
use crate::ids::{OperationIndex, Term};
use crate::submission::{OPERATION_BYTES_MAX, Submission};

/// The approximate size in memory of an entry without its content, in bytes.
pub const ENTRY_WEIGHT: usize = 96;

/// The operations of an entry, and their place in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryOperations<'a> {
    /// Term of the leader that appended them.
    pub term: Term,
    /// The index of the last operation; without operations, that of the last operation before the entry.
    pub last: OperationIndex,
    /// The [running hash](crate::submission::running_hash) at that operation.
    pub running_hash: u64,
    /// The operations.
    pub content: EntryContent<'a>,
}

/// The forms in which an entry has operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryContent<'a> {
    /// It has none, like a configuration.
    None,
    /// The data of one operation without attributes, below feature level 3.
    Plain(Bytes),
    /// Operations with attributes.
    Submission(Cow<'a, Submission>),
}

impl EntryOperations<'_> {
    /// The size of the encoding without its content.
    pub const HEAD_BYTES: usize = 3 * size_of::<u64>() + 1;

    /// The number of operations.
    pub fn count(&self) -> u64 {
        match &self.content {
            EntryContent::None => 0,
            EntryContent::Plain(_) => 1,
            EntryContent::Submission(submission) => submission.operations.count(),
        }
    }

    /// Approximate size in memory, in bytes. It is at most the weight of the entry.
    pub fn weight(&self) -> usize {
        ENTRY_WEIGHT
            + match &self.content {
                EntryContent::None => 0,
                EntryContent::Plain(data) => data.len(),
                EntryContent::Submission(submission) => submission.weight(),
            }
    }

    /// Appends the encoding: little-endian, `term u64, last u64, running_hash u64, is_submission u8`, and the submission or the data.
    /// It leaves out session and key, which a replicator would keep in memory with the operations, without counting them.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.last.0);
        out.put_u64_le(self.running_hash);
        out.put_u8(matches!(self.content, EntryContent::Submission(_)).into());
        match &self.content {
            EntryContent::None => {}
            EntryContent::Plain(data) => out.put_slice(data),
            EntryContent::Submission(submission) => submission.without_stamps().encode(out),
        }
    }

    /// Reads the output of [`Self::encode`], whose buffer the operations share.
    pub fn decode(mut from: Bytes) -> Result<Self, LogDecodeError> {
        let term = Term(get_u64(&mut from)?);
        let last = OperationIndex(get_u64(&mut from)?);
        let running_hash = get_u64(&mut from)?;
        let content = if get_flag(&mut from, "kind of content")? {
            EntryContent::Submission(Cow::Owned(Submission::decode(&mut from, None)?))
        } else {
            match from.len() {
                0 => EntryContent::None,
                1..=OPERATION_BYTES_MAX => EntryContent::Plain(from),
                _ => return Err(LogDecodeError::Field("operation length")),
            }
        };
        let operations = Self {
            term,
            last,
            running_hash,
            content,
        };
        if last.0 < operations.count() {
            return Err(LogDecodeError::Field("operation index"));
        }
        Ok(operations)
    }
}
