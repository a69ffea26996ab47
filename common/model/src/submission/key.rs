//! The stored form of an idempotency key.

use bytes::{BufMut as _, Bytes};

use crate::codec::{LogDecodeError, get_u64};

/// 128 bits of a cryptographic hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdempotencyDigest(pub [u64; 2]);

/// The idempotency key of a submission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdempotencyKeyFingerprint {
    /// Hash of the key and of the client's identity.
    pub key: IdempotencyDigest,
    /// Hash of the data, subjects and headers. Entries from feature level 5 on have the hash without trace contexts.
    pub content: IdempotencyDigest,
}

impl IdempotencyKeyFingerprint {
    /// Appends both hashes, as four little-endian u64.
    pub fn encode(&self, out: &mut Vec<u8>) {
        for half in [self.key.0, self.content.0].as_flattened() {
            out.put_u64_le(*half);
        }
    }

    /// Reads the output of [`Self::encode`].
    pub fn decode(from: &mut Bytes) -> Result<Self, LogDecodeError> {
        Ok(Self {
            key: IdempotencyDigest([get_u64(from)?, get_u64(from)?]),
            content: IdempotencyDigest([get_u64(from)?, get_u64(from)?]),
        })
    }
}
