//! Inputs of the core.

use std::collections::BTreeSet;

use raftlog_executors::ExecutorEvent;
use raftlog_history::{ChunkCompressionResult, ChunkDecompressionResult};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::version::VersionMismatch;
use raftlog_replicate_log::{ChunkRange, NodeHandshake, ReplicatorStreamId, ToReplicator};
use raftlog_storage::{DiskError, DiskOpId, DiskOpOutcome};
use raftlog_time::UnixMicros;

/// Identifies a request for operations ([`ReplicatorCoreEvent::Fetch`]). The driver chooses it and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationFetchId(pub u64);

/// Identifies a request for a read index ([`ReplicatorCoreEvent::ReadIndex`]). The driver chooses it and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadIndexId(pub u64);

/// An event that the core handles.
#[derive(Debug)]
pub enum ReplicatorCoreEvent {
    /// A node opened a stream. It replaces the stream before it.
    NodeOpened {
        /// The new stream.
        stream: ReplicatorStreamId,
        /// The node's first message.
        hello: NodeHandshake,
    },
    /// The driver has rejected the call of a node, which has another version.
    NodeOfOtherVersion(VersionMismatch),
    /// The node sent another message. [`ToReplicator::ResultsWanted`] is for the driver: the core ignores it.
    Received {
        /// The stream that the message came on.
        stream: ReplicatorStreamId,
        /// The message.
        message: ToReplicator,
    },
    /// The stream ended or broke.
    NodeClosed {
        /// The stream.
        stream: ReplicatorStreamId,
    },
    /// The result of an [`ReplicatorCoreEffect::Disk`](super::ReplicatorCoreEffect::Disk).
    Disk(DiskOpId, Result<DiskOpOutcome, DiskError>),
    /// The result of an [`ReplicatorCoreEffect::Compress`](super::ReplicatorCoreEffect::Compress).
    Compressed(ChunkCompressionResult),
    /// The blocks of a read are expanded.
    Decompressed(ChunkDecompressionResult),
    /// The result of an [`ReplicatorCoreEffect::Search`](super::ReplicatorCoreEffect::Search).
    Searched(BTreeSet<ChunkRange>),
    /// The erasure with this index, and all earlier ones, have waited long enough for others that could share their pass.
    EraseNow(OperationIndex),
    /// The current time, every [`CHUNK_CHECK_INTERVAL`](raftlog_history::CHUNK_CHECK_INTERVAL).
    CheckChunks(UnixMicros),
    /// A client asks for a scrub.
    Scrub,
    /// A client asks whether any file has erased data, and one may just have been put back.
    ListChunks,
    /// The executor reports something, or an administrator has a command for it.
    Executor(ExecutorEvent),
    /// A client requests committed operations.
    Fetch {
        /// Returned with the response.
        id: OperationFetchId,
        /// First requested index, at least 1.
        from: OperationIndex,
        /// Last requested index.
        to: OperationIndex,
        /// The response has as many operations as fit into this, and at least one.
        bytes_max: usize,
    },
    /// A client needs a read index for a linearizable read.
    ReadIndex {
        /// Returned with the response.
        id: ReadIndexId,
    },
    /// The client no longer waits for the read index.
    ReadIndexAbandoned {
        /// The request.
        id: ReadIndexId,
    },
    /// The current time. [`raftlog_history::age_tick_interval`] is the interval at
    /// which the core needs it. It affects only the age of operations, and may differ after a restart.
    Tick {
        /// Milliseconds since 1970.
        unix_millis: u64,
    },
    /// The free space of the volume with the log has changed. The log that is kept for clients leaves some of it
    /// to others, such as the node.
    FreeSpace {
        /// In bytes.
        bytes: u64,
    },
    /// The delay of [`ReplicatorCoreEffect::WakeIn`](super::ReplicatorCoreEffect::WakeIn) has passed.
    Wake,
    /// Shut down: the core executes nothing more, writes its state, and then returns
    /// [`ReplicatorCoreEffect::Stopped`](super::ReplicatorCoreEffect::Stopped).
    Stop,
}
