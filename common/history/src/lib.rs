//! The log of a replicator: its committed operations in memory and on disk, and how many are kept.
//!
//! The module `log` is pure: no I/O, no clock, no threads. It returns [`ReplicatorLogEffect`]s, and knows nothing of nodes' streams or of executors.
//! [`open`] recovers a [`ReplicatorLog`] from a data directory, and a [`ReplicatorLogReader`] is the view for those who must not change it.
//!
//! `raft-node recover` and the restore of an archive use the same code on the directory of a replicator that does not run.

mod config;
mod effect;
pub mod fork;
mod log;

pub use config::ReplicatorLogConfig;
pub use effect::{
    LogStorageNotice, OperationFetchError, ReplicatorLogDiskEvent, ReplicatorLogEffect,
    ReplicatorLogEffectSink, TooManyPendingError,
};
pub use log::ages::CommitTimeIndex;
pub use log::chain::TimedPosition;
pub use log::chunks::{
    ChunkDecompressionJob, ChunkDecompressionResult, DamagedChunk, ScrubSchedule, StoredChunk, file_of,
};
pub use log::compaction::LogCompactionState;
pub use log::compression::{ChunkCompressionJob, ChunkCompressionResult};
pub use log::durable_state::{ReplicatorDurableState, SealedHistoryState};
pub use log::erasure::audit::ErasureAuditStatus;
pub use log::erasure::search::ErasureChunkSearch;
pub use log::expiry_progress::ExpiryProgress;
pub use log::identity::{NodePairing, STORE_IDENTITY};
pub use log::offline::{
    HistoryDirectoryWriter, HistoryForkPoint, OfflineReplicatorLog, OfflineReplicatorLogError,
    RecoveryReexecutionPolicy, TruncateAtForkOutcome, keep_shared,
};
pub use log::readable::ReadableChunks;
pub use log::reader::ReplicatorLogReader;
pub use log::record::OperationRecord;
pub use log::recovery::open;
pub use log::request::DiskReadPurpose;
pub use log::retention::age_tick_interval;
pub use log::writing::WalWriteState;
pub use log::{CHUNK_CHECK_INTERVAL, ReplicatorLog};
