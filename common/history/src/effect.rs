//! The effects that the log asks its caller to carry out, and the reasons why a read can fail.

use std::fmt;
use std::time::Duration;

use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::UnfinishedExpiry;
use raftlog_storage::{DataFileName, DiskIoOp, DiskOpId, WalAppendTicket};
use raftlog_time::UnixMicros;
use thiserror::Error;

use crate::log::chunks::{ChunkDecompressionJob, DamagedChunk};
use crate::log::compression::ChunkCompressionJob;
use crate::log::erasure::search::ErasureChunkSearch;
use crate::log::request::DiskReadPurpose;

/// An action for the caller of the log.
#[derive(Debug)]
pub enum ReplicatorLogEffect {
    /// Execute this operation on the disk, after the earlier ones.
    Disk(DiskOpId, DiskIoOp),
    /// Run this, and pass the result to [`ReplicatorLog::compressed`](crate::ReplicatorLog::compressed). At most two are pending at a time.
    Compress(ChunkCompressionJob),
    /// Run this, and pass the result to [`ReplicatorLog::decompressed`](crate::ReplicatorLog::decompressed). Each read has one at most.
    Decompress(ChunkDecompressionJob),
    /// Carry this out, and pass the result to [`ReplicatorLog::searched`](crate::ReplicatorLog::searched). Only one is pending at a time.
    Search(ErasureChunkSearch),
    /// Call [`ReplicatorLog::woken`](crate::ReplicatorLog::woken) after this delay. Only one delay is pending at a time.
    WakeIn(Duration),
    /// The commit index has moved to this operation.
    Committed(OperationIndex),
    /// Print this line.
    Notice(LogStorageNotice),
}

/// A result of the disk that the caller of the log has to act on.
#[derive(Debug)]
pub enum ReplicatorLogDiskEvent {
    /// Pass this to [`ReplicatorLog::persisted`](crate::ReplicatorLog::persisted).
    Persisted(WalAppendTicket),
    /// The response to a read. It is empty if the first operation was dropped meanwhile.
    Read(DiskReadPurpose, Vec<LogOperation>),
    /// The read for this [`DiskReadPurpose::Fetch`] needs a damaged chunk.
    FetchFailed(u64, DamagedChunk),
    /// Pass this to [`ReplicatorLog::disk_full_changed`](crate::ReplicatorLog::disk_full_changed).
    DiskFull(bool),
}

/// Takes effects in the order in which they arise, among those of the caller.
pub trait ReplicatorLogEffectSink {
    /// Adds an effect.
    fn push(&mut self, effect: ReplicatorLogEffect);
}

impl<E: From<ReplicatorLogEffect>> ReplicatorLogEffectSink for Vec<E> {
    fn push(&mut self, effect: ReplicatorLogEffect) {
        Vec::push(self, effect.into());
    }
}

/// Why a request for operations failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OperationFetchError {
    /// The operations are in a damaged chunk.
    #[error(transparent)]
    Damaged(DamagedChunk),
    /// Too many requests are pending.
    #[error(transparent)]
    Busy(TooManyPendingError),
    /// The log was compacted beyond the requested index.
    #[error("earlier operations are only in snapshots: the log begins with {first}")]
    Compacted {
        /// The first index in the log, or the next if the log is empty.
        first: OperationIndex,
    },
}

/// A request was rejected because this many are pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("too many requests: {0} are pending; try again later")]
pub struct TooManyPendingError(pub usize);

/// Events of the log that are printed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogStorageNotice {
    /// A snapshot has replaced the log.
    Restored {
        /// The replicator's node.
        node: NodeNumber,
        /// The last operation in the snapshot.
        index: OperationIndex,
    },
    /// The log was compacted.
    Compacted {
        /// The replicator's node.
        node: NodeNumber,
        /// The first operation in the log, or the next if the log is empty.
        first: OperationIndex,
    },
    /// A pass has removed erased data from the files.
    Erased {
        /// The replicator's node.
        node: NodeNumber,
        /// It has carried out the erasures up to this index.
        through: OperationIndex,
    },
    /// A chunk has data that an earlier pass had removed.
    ReapplyingErasure {
        /// The replicator's node.
        node: NodeNumber,
        /// The file of the chunk.
        file: DataFileName,
    },
    /// A chunk was found to be damaged.
    Damaged {
        /// The replicator's node.
        node: NodeNumber,
        /// The chunk and its problem.
        damaged: DamagedChunk,
    },
    /// The replicator keeps all operations despite its cap, because its node has `--retain-all`.
    CapOverruled {
        /// The replicator's node.
        node: NodeNumber,
    },
    /// A pending schedule keeps the cap from dropping operations.
    ScheduleHeld {
        /// The replicator's node.
        node: NodeNumber,
        /// The index of its setting.
        setting: OperationIndex,
    },
    /// The second age of a rule has taken operations that a consumer had not finished.
    UnfinishedExpired {
        /// The replicator's node.
        node: NodeNumber,
        /// The operations.
        unfinished: UnfinishedExpiry,
        /// The cutoff that has passed them.
        through: OperationIndex,
        /// When it did.
        time: UnixMicros,
    },
    /// The disk is full, or has room again.
    DiskFull {
        /// The replicator's node.
        node: NodeNumber,
        /// Whether the disk is full.
        full: bool,
    },
}

impl fmt::Display for LogStorageNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restored { node, index } => {
                write!(
                    f,
                    "Node {node} restored its replicator from a snapshot at index {index}"
                )
            }
            Self::Compacted { node, first } => write!(
                f,
                "Node {node}: its replicator holds operations from index {first} on, earlier ones are in snapshots"
            ),
            Self::Erased { node, through } => write!(
                f,
                "Node {node}: its replicator has carried out the erasures up to index {through}"
            ),
            Self::ReapplyingErasure { node, file } => write!(
                f,
                "Node {node}: the replicator's file {file} has erased data, which it erases again"
            ),
            Self::Damaged { node, damaged } => write!(f, "Node {node}: {damaged}"),
            Self::CapOverruled { node } => write!(
                f,
                "Node {node}: its replicator keeps every operation despite its flags, because the node has --retain-all: remove the cap, \
                 or give the node --retain-all=false to drop old operations"
            ),
            Self::ScheduleHeld { node, setting } => write!(
                f,
                "Node {node}: despite its cap, its replicator drops and compresses nothing from index {setting} on, as long as the \
                 schedule there is pending: remove the cap, or cancel the schedules in 'raftctl schedule list'"
            ),
            Self::UnfinishedExpired {
                node,
                unfinished,
                through,
                ..
            } => {
                let (whose, advice) = match &unfinished.consumer {
                    Some(name) => (
                        format!("consumer {name}"),
                        format!("raftctl consumer show {name}"),
                    ),
                    None => ("further consumers".to_owned(), "raftctl consumer list".to_owned()),
                };
                write!(
                    f,
                    "Node {node}: the second age of the prefix {:?} expires {} unfinished operations of {whose}, through index {through}; \
                     see '{advice}' for the cause of the backlog",
                    unfinished.prefix, unfinished.operations
                )
            }
            Self::DiskFull { node, full: true } => {
                write!(
                    f,
                    "Node {node}: the replicator's disk is full, its log stays in memory up to a limit: make room"
                )
            }
            Self::DiskFull { node, full: false } => {
                write!(f, "Node {node}: the replicator's disk has room again")
            }
        }
    }
}
