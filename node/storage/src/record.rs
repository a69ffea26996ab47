//! The records of a log.

use bytes::Bytes;
use raftlog_raft::entry::Entry;

/// A record with a consecutive index and an encoding for the disk.
pub trait Record: Clone {
    /// Its index: the index of the previous record plus 1.
    fn index(&self) -> u64;
    /// Appends its encoding, which has at most [`crate::RECORD_BYTES_MAX`] bytes.
    fn encode(&self, out: &mut Vec<u8>);
    /// An estimate of the length of its encoding, for which space is reserved.
    fn bytes_hint(&self) -> usize {
        0
    }
    /// Decodes the output of [`Record::encode`], and may share the buffer. An error is a phrase such as `unknown entry
    /// kind 9`.
    fn decode(from: Bytes) -> Result<Self, String>;
}

impl Record for Entry {
    fn index(&self) -> u64 {
        self.log_index
    }

    fn encode(&self, out: &mut Vec<u8>) {
        Entry::encode(self, out);
    }

    fn bytes_hint(&self) -> usize {
        self.weight()
    }

    fn decode(from: Bytes) -> Result<Self, String> {
        Entry::decode(from).map_err(|error| error.to_string())
    }
}
