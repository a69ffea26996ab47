//! The status of the replicator, for readiness, `/status` and metrics.

use std::sync::Arc;

use raftlog_executors::ParkedOperationCounts;
use raftlog_history::{ErasureAuditStatus, ExpiryProgress, ScrubSchedule};
use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_replicate_log::{ErasureProgress, OperationPosition, RetainedHistory};

/// The status of a replicator. All indexes are operation indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct ReplicatorCoreStatus {
    /// The number of the replicator's node.
    pub node: NodeNumber,
    /// The replicator's cluster; absent until it has met a node.
    pub cluster: Option<ClusterId>,
    /// The cluster that this cluster was recovered from, if any. Unknown until the node has connected to this
    /// process.
    pub parent: Option<RecoverySourceCluster>,
    /// The member ID of the last paired node.
    pub member: Option<MemberId>,
    /// The connected node.
    pub connected: Option<NodeNumber>,
    /// The log was compacted up to this index; 0 if it never was.
    pub compacted_through: OperationIndex,
    /// The position of the last compacted operation.
    pub before_first: OperationPosition,
    /// The setting of a pending schedule, from which on nothing is sealed because of the cap.
    pub held_schedule: Option<OperationIndex>,
    /// Maximum size on disk of a history with a cap, in bytes.
    pub history_room_bytes: u64,
    /// The log is shorter than the retention limits allow, because the disk has no room for more.
    pub history_cut_short: bool,
    /// No operation is dropped.
    pub retain_all: bool,
    /// First index in the log; 0 if it is empty.
    pub first_index: OperationIndex,
    /// Last operation in the log.
    pub commit: OperationPosition,
    /// The first operation of feature level 3; 0 until it is committed.
    pub attributes_from: OperationIndex,
    /// Last operation executed.
    pub executed: OperationPosition,
    /// Executed index that would survive a crash.
    pub durable_executed: OperationIndex,
    /// The execution mark, if only the leader's replicator executes.
    pub mark: Option<OperationIndex>,
    /// The term that the node leads, while this replicator executes on behalf of all.
    pub executes_in: Option<Term>,
    /// The node has snapshots on disk, and needs no operation up to this index; 0 until it has reported an
    /// index.
    pub snapshot_kept: OperationIndex,
    /// Last operation on this replicator's disk.
    pub persisted: OperationIndex,
    /// Number of operations at the executor.
    pub executing_operations: usize,
    /// The parked operations that the replicator holds.
    pub parked: ParkedOperationCounts,
    /// The replicator takes nothing from the node, because too many operations wait for the executor.
    pub waits_for_executor: bool,
    /// Size of operations that are not on disk yet, in bytes.
    pub unpersisted_bytes: usize,
    /// Size of operations in memory, in bytes.
    pub cached_bytes: usize,
    /// Size of the log on disk, in bytes.
    pub wal_bytes: u64,
    /// Size of the chunks on disk, in bytes.
    pub chunk_bytes: u64,
    /// Present while the node relies on this replicator to keep all operations.
    pub history: Option<RetainedHistory>,
    /// How far the erasures are applied to the files.
    pub erasure: ErasureProgress,
    /// Whether the completed erasures are still applied in all files.
    pub audit: ErasureAuditStatus,
    /// The scrubs of the chunks.
    pub scrubs: ScrubSchedule,
    /// The number of chunks that the pass of an erasure has yet to look at.
    pub chunks_to_erase: usize,
    /// The cutoffs, and how far the chunks obey them.
    pub expiry: Arc<ExpiryProgress>,
    /// The number of chunks that wait for the pass of expiry.
    pub chunks_to_expire: usize,
    /// Number of segments on disk.
    pub wal_segments: usize,
    /// The part of the log that the start has skipped, and that is not checked yet, in bytes.
    pub unverified_bytes: u64,
    /// The disk is full. New operations stay in memory, up to a limit.
    pub disk_full: bool,
    /// Whether clients should be sent here.
    pub readiness: ReplicatorReadiness,
}

/// Whether the replicator is ready, and the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicatorReadiness {
    /// It has every operation that was committed when this process met its node.
    pub ready: bool,
    /// One line.
    pub reason: String,
}
