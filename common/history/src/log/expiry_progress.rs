//! The durable part of expiry: the member's cutoffs, and how far its chunks obey them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::encode_varint;
use raftlog_chunk::record::{get_bytes, get_number, put_bytes};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_storage::STATE_BYTES_MAX;

/// The part of a state that the cutoffs may take. The 256 longest prefixes of a leader need 72 KiB.
const ENCODED_BYTES_MAX: usize = STATE_BYTES_MAX - (8 << 10);
/// Maximum length of the four varints of a prefix.
const NUMBERS_BYTES_MAX: usize = 32;

/// The cutoffs of a member, and the progress of its pass.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExpiryProgress {
    cutoffs: Arc<ExpiryCutoffs>,
    /// See [`ExpiryProgress::removed_through`].
    pub(super) removed: ExpiryCutoffs,
    /// No value is 0.
    freed_bytes: BTreeMap<String, u64>,
}

impl ExpiryProgress {
    /// The maximum of the cutoffs in all committed `$expire` operations, and of those that came with holes.
    pub fn cutoffs(&self) -> &Arc<ExpiryCutoffs> {
        &self.cutoffs
    }

    /// The pass has finished the chunks up to this operation for that prefix.
    pub fn removed_through(&self, prefix: &str) -> OperationIndex {
        self.removed.get(prefix)
    }

    /// The bytes by which the expiry of this prefix has shrunk the chunks.
    pub fn freed_bytes(&self, prefix: &str) -> u64 {
        self.freed_bytes.get(prefix).copied().unwrap_or(0)
    }

    /// The bytes by which expiry has shrunk the chunks.
    pub fn total_freed_bytes(&self) -> u64 {
        self.freed_bytes.values().copied().fold(0, u64::saturating_add)
    }

    /// Takes the maximum for each prefix. A new prefix that does not fit into the state gets no cutoff.
    pub(super) fn raise(&mut self, cutoffs: &ExpiryCutoffs) {
        let own = Arc::make_mut(&mut self.cutoffs);
        let mut bytes: usize = own
            .iter()
            .map(|(prefix, _)| prefix.len() + NUMBERS_BYTES_MAX)
            .sum();
        for (prefix, cutoff) in cutoffs.iter() {
            let is_new = own.get(prefix) == OperationIndex(0);
            if is_new {
                bytes += prefix.len() + NUMBERS_BYTES_MAX;
            }
            if !is_new || bytes <= ENCODED_BYTES_MAX {
                own.raise(prefix, cutoff);
            }
        }
    }

    pub(super) fn add_freed_bytes(&mut self, prefix: &str, bytes: u64) {
        if bytes > 0 {
            let total = self.freed_bytes(prefix).saturating_add(bytes);
            self.freed_bytes.insert(prefix.to_owned(), total);
        }
    }

    /// The number of prefixes. Then for each: its length and text, its cutoff, the end of its pass, and its freed bytes. All are varints.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        encode_varint(self.cutoffs.len() as u64, out);
        for (prefix, cutoff) in self.cutoffs.iter() {
            put_bytes(prefix.as_bytes(), out);
            encode_varint(cutoff.0, out);
            encode_varint(self.removed_through(prefix).0, out);
            encode_varint(self.freed_bytes(prefix), out);
        }
    }

    pub(super) fn decode(from: &mut Bytes) -> Option<Self> {
        let mut progress = Self::default();
        let mut cutoffs = ExpiryCutoffs::new();
        for _ in 0..get_number(from).ok()? {
            let prefix = get_bytes(from).ok()?;
            let prefix = str::from_utf8(&prefix).ok()?;
            cutoffs.raise(prefix, OperationIndex(get_number(from).ok()?));
            progress
                .removed
                .raise(prefix, OperationIndex(get_number(from).ok()?));
            progress.add_freed_bytes(prefix, get_number(from).ok()?);
        }
        progress.raise(&cutoffs);
        Some(progress)
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::attributes::SUBJECT_BYTES_MAX;
    use raftlog_replicate_log::expiry::CUTOFFS_MAX;

    use super::*;

    #[test]
    fn the_longest_cutoffs_of_a_leader_fit_into_a_state_and_no_others_overflow_it() {
        let longest = |number| (format!("{number:0SUBJECT_BYTES_MAX$}"), OperationIndex::MAX);
        let mut progress = ExpiryProgress::default();
        progress.raise(&(0..1_000).map(longest).collect());
        assert!(progress.cutoffs.len() > CUTOFFS_MAX);
        for (prefix, cutoff) in Arc::clone(&progress.cutoffs).iter() {
            progress.removed.raise(prefix, cutoff);
            progress.add_freed_bytes(prefix, u64::MAX);
        }
        let mut bytes = Vec::new();
        progress.encode(&mut bytes);
        assert!(bytes.len() <= ENCODED_BYTES_MAX);
        assert_eq!(ExpiryProgress::decode(&mut bytes.into()), Some(progress));
    }
}
