//! The operations of a feed. A node packs those of each entry into a frame, and only its replicator splits them into operations.

use bytes::Bytes;
use raftlog_model::codec::{count_frames, get_frame, put_frame};
use raftlog_model::entry_operations::EntryOperations;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1;

use crate::{LogOperation, MalformedReplicationMessage};

/// Consecutive operations as a node sends them. The default has none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PackedOperations {
    /// Term and index of the first and of the last operation. Absent exactly if `entries` is empty.
    ends: Option<[(Term, OperationIndex); 2]>,
    entries: Bytes,
    restored_through: OperationIndex,
}

impl PackedOperations {
    /// Packs the operations of consecutive entries from `first` on, which may be inside a submission.
    pub fn new<'a>(
        entries: impl Iterator<Item = EntryOperations<'a>> + Clone,
        first: OperationIndex,
    ) -> Self {
        let entries = entries.filter(|entry| entry.count() > 0 && entry.last >= first);
        let mut out = Vec::with_capacity(entries.clone().map(|entry| entry.weight()).sum());
        let mut ends = None;
        for entry in entries {
            let own_first = entry.last - (entry.count() - 1);
            ends.get_or_insert([(entry.term, own_first.max(first)); 2])[1] = (entry.term, entry.last);
            put_frame(&mut out, |out| entry.encode(out));
        }
        Self {
            ends,
            entries: out.into(),
            restored_through: OperationIndex(0),
        }
    }

    /// Says that a restore has written the operations up to this index. Entries cannot mark tombstones, so there their content does.
    #[must_use]
    pub fn restored_through(self, restored_through: OperationIndex) -> Self {
        Self {
            restored_through,
            ..self
        }
    }

    /// Term and index of the first and of the last operation, if there are any.
    pub fn ends(&self) -> Option<[(Term, OperationIndex); 2]> {
        self.ends
    }

    /// The operations, as a replicator gets them.
    pub fn unpack(&self) -> Vec<LogOperation> {
        decode(self.entries.clone(), self.first(), self.restored_through)
            .expect("the entries of a log are valid")
    }

    fn first(&self) -> OperationIndex {
        self.ends.map_or(OperationIndex(0), |[(_, first), _]| first)
    }

    pub(crate) fn encode(self) -> v1::PackedFeed {
        v1::PackedFeed {
            first_index: self.first().0,
            entries: self.entries,
            traces: Vec::new(),
            restored_through: self.restored_through.0,
        }
    }
}

/// The operations of a `PackedFeed` from `first` on. They share its buffer. The first entry is packed whole, so its operations before
/// `first` are left out here.
pub(crate) fn decode(
    mut entries: Bytes,
    first: OperationIndex,
    restored_through: OperationIndex,
) -> Result<Vec<LogOperation>, MalformedReplicationMessage> {
    let mut operations = Vec::with_capacity(count_frames(&entries, EntryOperations::HEAD_BYTES));
    let mut weight = 0;
    while !entries.is_empty() {
        let entry = get_frame(&mut entries)
            .and_then(EntryOperations::decode)
            .map_err(|_| MalformedReplicationMessage("a packed entry is invalid"))?;
        if entry.count() == 0 || entry.last < first {
            return Err(MalformedReplicationMessage(
                "a packed entry has no operation to feed",
            ));
        }
        // Each operation of a submission repeats the submitter, so a short message could cost gigabytes.
        weight += entry.weight();
        if weight > MESSAGE_BYTES_MAX {
            return Err(MalformedReplicationMessage(
                "packed entries have too many operations",
            ));
        }
        LogOperation::extend_from(&mut operations, &entry);
    }
    let held = operations.iter().take_while(|operation| operation.index < first);
    operations.drain(..held.count());
    for restored in operations
        .iter_mut()
        .take_while(|it| it.index <= restored_through)
    {
        restored.is_erased = restored.resembles_tombstone();
    }
    Ok(operations)
}
