//! The operations that a client appends together, from feature level 3 on. A submission is a single entry of the Raft log, which makes it atomic.

mod key;
mod operations;

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use raftlog_time::UnixMicros;
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::attributes::{SubmitterIdentity, attributes_hash};
use crate::codec::{LogDecodeError, get_bytes, get_u8, get_u16, get_u64, put_bytes, put_text};
use crate::ids::{OperationIndex, Term};
pub use key::{IdempotencyDigest, IdempotencyKeyFingerprint};
pub use operations::{
    InvalidSubmissionOperations, OPERATION_BYTES_MAX, OPERATIONS_MAX, SubmissionContentHash,
    SubmissionOperations,
};

/// The longest `client_id`, in bytes.
pub const CLIENT_ID_BYTES_MAX: usize = 256;

const HAS_SESSION: u8 = 1;
const HAS_KEY: u8 = 2;
const HAS_SUBMITTER: u8 = 4;
const IS_PACKED: u8 = 8;

/// Up to this length, a copy of the input costs less than the state of an incremental hash.
const COPIED_BYTES_MAX: usize = 512;

/// The running hash after one more operation: XXH3-64 over `index u64, term u64` (little-endian) and the data, seeded
/// with the previous hash; 0 before the first operation.
pub fn running_hash(previous: u64, index: OperationIndex, term: Term, data: &[u8]) -> u64 {
    let prefix = [index.0.to_le_bytes(), term.0.to_le_bytes()];
    let prefix = prefix.as_flattened();
    if let Some(input) = [0; COPIED_BYTES_MAX].get_mut(..prefix.len() + data.len()) {
        let (start, rest) = input.split_at_mut(prefix.len());
        start.copy_from_slice(prefix);
        rest.copy_from_slice(data);
        return xxh3_64_with_seed(input, previous);
    }
    let mut hash = Xxh3::with_seed(previous);
    hash.update(prefix);
    hash.update(data);
    hash.digest()
}

/// Both chained hashes at an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ChainedHashes {
    /// See [`running_hash`].
    pub running: u64,
    /// See [`attributes_hash`].
    pub attributes: u64,
}

/// An operation's position in its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientSessionSequence {
    /// 1 to [`CLIENT_ID_BYTES_MAX`] bytes.
    pub client_id: Arc<str>,
    /// The client's number for the operation.
    pub sequence: u64,
    /// The client no longer needs the responses up to and including this sequence. The value 0 acknowledges nothing, not even the sequence
    /// 0.
    pub acknowledged_through: u64,
}

impl ClientSessionSequence {
    /// Approximate size in memory, in bytes: the client ID and the two sequences.
    #[inline]
    pub fn weight(&self) -> usize {
        self.client_id.len() + 2 * size_of::<u64>()
    }
}

/// Operations with consecutive indexes, which share time and submitter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submission {
    /// Their data, subjects and headers.
    pub operations: SubmissionOperations,
    /// The session remembers the index of the first operation.
    pub session: Option<ClientSessionSequence>,
    /// The idempotency key.
    pub key: Option<Box<IdempotencyKeyFingerprint>>,
    /// The client that submitted the operations.
    pub submitter: SubmitterIdentity,
    /// Never below the time of the previous submission.
    pub time: UnixMicros,
    /// The attributes hash at the last operation.
    pub attributes_hash: u64,
    /// With several operations, the hashes before the first, so that the entry alone gives those of each. Otherwise the default.
    pub before: ChainedHashes,
}

impl Submission {
    /// A submission without session and key. Its hashes are set when it is appended.
    pub fn new(operations: SubmissionOperations, submitter: SubmitterIdentity, time: UnixMicros) -> Self {
        Self {
            operations,
            session: None,
            key: None,
            submitter,
            time,
            attributes_hash: 0,
            before: ChainedHashes::default(),
        }
    }

    /// Approximate size in memory, in bytes.
    #[inline]
    pub fn weight(&self) -> usize {
        // Each further operation takes memory once it is fed to the replicator.
        const PER_OPERATION: usize = 64;
        let further = usize::from(self.operations.packed.saturating_sub(1));
        let submitter = self.submitter.as_bytes().len();
        self.operations.body.len()
            + self.session.as_ref().map_or(0, ClientSessionSequence::weight)
            + self
                .key
                .as_ref()
                .map_or(0, |_| size_of::<IdempotencyKeyFingerprint>())
            + submitter
            + further * (PER_OPERATION + submitter)
    }

    /// The same submission without its session and its idempotency key.
    #[must_use]
    pub fn without_stamps(&self) -> Self {
        Self {
            operations: self.operations.clone(),
            session: None,
            key: None,
            submitter: self.submitter.clone(),
            ..*self
        }
    }

    /// The hashes at each operation, if they follow the operation `after` with the hashes `before`.
    pub fn hashes(
        &self,
        after: OperationIndex,
        term: Term,
        mut before: ChainedHashes,
    ) -> impl Iterator<Item = ChainedHashes> {
        let count = self.operations.count();
        self.operations
            .parts()
            .zip(1..)
            .map(move |((envelope, data), number)| {
                before = ChainedHashes {
                    running: running_hash(before.running, after.saturating_add(number), term, data),
                    attributes: attributes_hash(
                        before.attributes,
                        self.time,
                        number < count,
                        &self.submitter,
                        envelope,
                    ),
                };
                before
            })
    }

    /// Appends the encoding: little-endian, `time u64, attributes_hash u64, flags u8`, and then by flag: (1) `client_id` after its length
    /// (u16), `sequence u64, acknowledged_through u64`; (2) the hashes of key and content, 16 bytes each; (4) the submitter after its
    /// length (u16); (8) `count u16`, and with a count above 1 the running hash and the attributes hash before the entry, u64 each. The
    /// rest is the data of a plain operation, or with flag 8 the encoding of [`SubmissionOperations`].
    pub fn encode(&self, out: &mut Vec<u8>) {
        let submitter = self.submitter.as_bytes();
        let packed = self.operations.packed;
        let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        out.put_u64_le(self.time.0);
        out.put_u64_le(self.attributes_hash);
        out.put_u8(
            flag(HAS_SESSION, self.session.is_some())
                | flag(HAS_KEY, self.key.is_some())
                | flag(HAS_SUBMITTER, !submitter.is_empty())
                | flag(IS_PACKED, packed > 0),
        );
        if let Some(stamp) = &self.session {
            put_text(&stamp.client_id, out);
            out.put_u64_le(stamp.sequence);
            out.put_u64_le(stamp.acknowledged_through);
        }
        if let Some(stamp) = &self.key {
            stamp.encode(out);
        }
        if !submitter.is_empty() {
            put_bytes(submitter, out);
        }
        if packed > 0 {
            out.put_u16_le(packed);
        }
        if packed > 1 {
            out.put_u64_le(self.before.running);
            out.put_u64_le(self.before.attributes);
        }
        out.put_slice(&self.operations.body);
    }

    /// Takes all of `from`. If the client ID equals `likely_id`, the two share their memory.
    pub fn decode(from: &mut Bytes, likely_id: Option<&Arc<str>>) -> Result<Self, LogDecodeError> {
        let time = UnixMicros(get_u64(from)?);
        let attributes_hash = get_u64(from)?;
        let flags = get_u8(from)?;
        let has = |flag: u8| flags & flag != 0;
        if has(!(HAS_SESSION | HAS_KEY | HAS_SUBMITTER | IS_PACKED)) {
            return Err(LogDecodeError::Field("flags of a submission"));
        }
        let session = has(HAS_SESSION)
            .then(|| decode_session(from, likely_id))
            .transpose()?;
        let key = has(HAS_KEY)
            .then(|| IdempotencyKeyFingerprint::decode(from).map(Box::new))
            .transpose()?;
        let submitter = if has(HAS_SUBMITTER) {
            SubmitterIdentity::new(get_bytes(from)?)?
        } else {
            SubmitterIdentity::default()
        };
        let packed = if has(IS_PACKED) { get_u16(from)? } else { 0 };
        if has(HAS_SUBMITTER) == submitter.as_bytes().is_empty() || has(IS_PACKED) == (packed == 0) {
            return Err(LogDecodeError::Field("flags of a submission"));
        }
        let mut before = ChainedHashes::default();
        if packed > 1 {
            before.running = get_u64(from)?;
            before.attributes = get_u64(from)?;
        }
        let operations = SubmissionOperations::decode(std::mem::take(from), packed)?;
        Ok(Self {
            operations,
            session,
            key,
            submitter,
            time,
            attributes_hash,
            before,
        })
    }
}

fn decode_session(
    from: &mut Bytes,
    likely_id: Option<&Arc<str>>,
) -> Result<ClientSessionSequence, LogDecodeError> {
    let length = usize::from(get_u16(from)?);
    let id = from.get(..length).ok_or(LogDecodeError::Truncated)?;
    let client_id = match likely_id {
        Some(likely) if likely.as_bytes() == id => Arc::clone(likely),
        _ => {
            let id = str::from_utf8(id)
                .ok()
                .filter(|id| (1..=CLIENT_ID_BYTES_MAX).contains(&id.len()));
            id.ok_or(LogDecodeError::Field("client ID"))?.into()
        }
    };
    bytes::Buf::advance(from, length);
    Ok(ClientSessionSequence {
        client_id,
        sequence: get_u64(from)?,
        acknowledged_through: get_u64(from)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_hash_of_any_length_equals_the_incremental_hash() {
        let data: Vec<u8> = (0..=u8::MAX).cycle().take(2 * COPIED_BYTES_MAX).collect();
        for previous in [0, 1, u64::MAX] {
            for length in 0..=data.len() {
                let mut expected = Xxh3::with_seed(previous);
                for part in [&7u64.to_le_bytes(), &3u64.to_le_bytes(), &data[..length]] {
                    expected.update(part);
                }
                let hash = running_hash(previous, OperationIndex(7), Term(3), &data[..length]);
                assert_eq!(hash, expected.digest(), "{length} bytes after {previous}");
            }
        }
    }
}
