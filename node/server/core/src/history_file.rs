//! The files in which a node records facts about its member's history. Numbers are little-endian.
//!
//! `history-start` exists once a node has *moved* its history: it relies on its replicator for operations that its own log no longer has.
//! The node compares each replicator that connects with it, and so notices one that was emptied.

use bytes::{Buf as _, BufMut as _};
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_replicate_log::OperationPosition;
use raftlog_storage::{DataFileName, DiskBackend, DiskIoOp, DiskOpId, StorageOpenError};

use crate::metadata_file::{self, MetadataFileValue};

/// The point after which a member has every operation. The default is the beginning of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetainedHistoryStart {
    /// The last entry before the history. Leaders compare members by it. A replicator knows no entries, so for a history that begins with
    /// a replicator's log, it is an estimate, which is 0 only for the beginning of the cluster.
    pub entry: LogIndex,
    /// The last operation before the history.
    pub position: OperationPosition,
}

impl RetainedHistoryStart {
    /// The start at which a replicator's log begins, with the entry of this start as the estimate.
    pub(crate) fn moved_to(self, position: OperationPosition) -> Self {
        if position.index == OperationIndex(0) {
            return Self::default();
        }
        Self {
            entry: self.entry.max(LogIndex(1)),
            position,
        }
    }

    /// Reads it from the directory of a node; `None` unless that has moved its history.
    pub fn load(disk: &mut dyn DiskBackend) -> Result<Option<Self>, StorageOpenError> {
        metadata_file::load(disk)
    }

    /// The operation that writes it into the directory of a node.
    pub fn store(&self) -> DiskIoOp {
        metadata_file::store(self)
    }
}

impl MetadataFileValue for RetainedHistoryStart {
    const FILE: DataFileName = DataFileName::named("history-start");
    const MAGIC: &[u8; 8] = b"raftlogh";
    const WRITE_OP_ID: DiskOpId = DiskOpId(u64::MAX - 1);

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.entry.0);
        self.position.encode(out);
    }

    fn decode(mut from: &[u8]) -> Option<Self> {
        Some(Self {
            entry: LogIndex(from.try_get_u64_le().ok()?),
            position: OperationPosition::decode(&mut from).ok()?,
        })
    }
}

/// The file `replicator-cap`: the replicator that connected last has a cap. So a node that starts while its replicator is down goes on
/// compacting its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReplicatorHasCap;

impl MetadataFileValue for ReplicatorHasCap {
    const FILE: DataFileName = DataFileName::named("replicator-cap");
    const MAGIC: &[u8; 8] = b"raftlogc";
    const WRITE_OP_ID: DiskOpId = DiskOpId(u64::MAX - 3);

    fn encode(&self, _: &mut Vec<u8>) {}

    fn decode(_: &[u8]) -> Option<Self> {
        Some(Self)
    }
}

/// The contents of the file `erased-through`: the erasures up to this index are applied to the node's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ErasureWatermark(pub(crate) OperationIndex);

impl MetadataFileValue for ErasureWatermark {
    const FILE: DataFileName = DataFileName::named("erased-through");
    const MAGIC: &[u8; 8] = b"raftloge";
    const WRITE_OP_ID: DiskOpId = DiskOpId(u64::MAX - 2);

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.0.0);
    }

    fn decode(mut from: &[u8]) -> Option<Self> {
        Some(Self(OperationIndex(from.try_get_u64_le().ok()?)))
    }
}
