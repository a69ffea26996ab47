//! The types that the callers of [`Wal`](super::Wal) use.

use bytes::Bytes;

use crate::WalRecord;

/// The number of an append since the log was opened: 1, 2, 3, ...
pub type WalAppendTicket = u64;

/// The number of a disk operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskOpId(pub u64);

/// Changes that become durable together, in this order: the truncation, the records, the state. So the state may refer
/// to the records, for example with a commit index, and never refers to records that do not exist. An append longer
/// than [`crate::BATCH_BYTES_MAX`] may become durable piece by piece, in the same order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalAppend<R: WalRecord> {
    /// Removes all records from this index on.
    pub truncate_from: Option<R::Index>,
    /// Consecutive records. The first follows the last remaining record, or the compacted index if none remains. An empty log
    /// that was never compacted may begin at any index above 0.
    pub records: Vec<R>,
    /// Replaces the previous state. For Raft, it contains the term and the vote.
    pub state: Option<Bytes>,
}

impl<R: WalRecord> Default for WalAppend<R> {
    fn default() -> Self {
        Self {
            truncate_from: None,
            records: Vec::new(),
            state: None,
        }
    }
}

/// An item of the log, passed in log order while the log is opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WalReplayItem<R: WalRecord> {
    /// All records from this index on are removed.
    Truncate(R::Index),
    /// A record.
    Record(R),
    /// A state, which replaces the previous state.
    State(Bytes),
}

/// The result of opening a log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WalRecoveryReport {
    /// The index of the first record; 0 if there is none.
    pub first_index: u64,
    /// The index of the last record, dropped or not; 0 if there never was a record.
    pub last_index: u64,
    /// The index up to which [`Wal::compact`](super::Wal::compact) dropped records; 0 if none were dropped.
    pub compacted_through: u64,
    /// Records up to this index were not passed on, because they were compacted or precede a checkpoint.
    pub skipped_through: u64,
    /// The last state.
    pub state: Option<Bytes>,
    /// The number of batches in the log. 0: nothing was ever made durable.
    pub batches: u64,
    /// The number of segments in the log.
    pub segments: usize,
    /// The total size of batches and headers.
    pub bytes: u64,
    /// The final batch was not written completely, and so was never fsynced. It was dropped, and nothing was lost.
    pub dropped_tail: bool,
    /// At this or an earlier start, a corrupt final batch was dropped that may have been written completely, and so may
    /// have been acknowledged. A file in the directory remembers this until [`Wal::repaired`](super::Wal::repaired).
    pub suspect_tail: bool,
}

/// An event that the caller must handle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WalEvent<R> {
    /// This append and all earlier appends survive a power failure.
    Persisted(WalAppendTicket),
    /// The response to [`Wal::read`](super::Wal::read). It has fewer records than requested if `max_bytes` was reached,
    /// or if the other records were truncated or compacted in the meantime or were not on disk. It has no records only
    /// if all were truncated or the first was compacted.
    Read {
        /// The ID from the request.
        id: u64,
        /// Consecutive records, starting with the first that was requested.
        records: Vec<R>,
    },
    /// With `true`, the disk has become full. The log uses the preallocated space and its reserve, and then appends wait until
    /// [`Wal::retry`](super::Wal::retry) leads to `Full(false)`, which says that the disk has space again.
    Full(bool),
    /// The change of [`Wal::repaired`](super::Wal::repaired) is on disk.
    Repaired,
}
