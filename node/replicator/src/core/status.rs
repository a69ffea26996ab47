//! The status of the replicator, for readiness, `/status` and metrics.

use raftlog_raft::ids::{ClusterId, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_raft::replicated_state::Parent;
use replicate_log::OperationPosition;

use super::replicator::Replicator;

/// The status of a replicator. All indexes are operation indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The number of the replicator's node.
    pub node: NodeNumber,
    /// The replicator's cluster; absent until it has met a node.
    pub cluster: Option<ClusterId>,
    /// The cluster that this cluster was recovered from, if any. Unknown until the node has connected to this
    /// process.
    pub parent: Option<Parent>,
    /// The member ID of the last paired node.
    pub member: Option<MemberId>,
    /// The connected node.
    pub connected: Option<NodeNumber>,
    /// The log was compacted up to this index; 0 if it never was.
    pub compacted_through: OperationIndex,
    /// The place of the last compacted operation.
    pub before_first: OperationPosition,
    /// Maximum size of the log on disk that is kept for clients that watch, in bytes.
    pub history_room_bytes: u64,
    /// The log is shorter than the retention limits allow, because the disk has no room for more.
    pub history_cut_short: bool,
    /// First index in the log; 0 if it is empty.
    pub first_index: OperationIndex,
    /// Last operation in the log.
    pub last: OperationPosition,
    /// Last operation known to be committed.
    pub commit: OperationPosition,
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
    /// The replicator takes nothing from the node, because too many operations wait for the executor.
    pub waits_for_executor: bool,
    /// Size of operations that are not on disk yet, in bytes.
    pub unpersisted_bytes: usize,
    /// Size of operations in memory, in bytes.
    pub cached_bytes: usize,
    /// Size of the log on disk, in bytes.
    pub wal_bytes: u64,
    /// Number of segments on disk.
    pub wal_segments: usize,
    /// The disk is full. New operations stay in memory, up to a limit.
    pub disk_full: bool,
    /// Whether clients should be sent here.
    pub readiness: Readiness,
}

/// Whether the replicator is ready, and the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readiness {
    /// It has every operation that was committed when this process met its node.
    pub ready: bool,
    /// One line.
    pub reason: String,
}

impl Replicator {
    /// The current status.
    pub fn status(&self) -> Status {
        let position = self.position();
        Status {
            node: self.config.node,
            cluster: position.cluster_id,
            parent: self.parent,
            member: position.member_id,
            connected: self.stream.as_ref().map(|stream| stream.node),
            compacted_through: self.wal.compacted_through(),
            before_first: self.writing.durable_base,
            history_room_bytes: self.compaction.room_bytes,
            history_cut_short: self.compaction.cut_short,
            first_index: position.first_index,
            last: position.last,
            commit: position.commit,
            executed: position.executed,
            durable_executed: self.durable_executed().index,
            mark: self.mark().map(|mark| mark.index),
            executes_in: self.leadership.term(),
            snapshot_kept: self.compaction.kept,
            persisted: self.writing.persisted,
            executing_operations: self.execution.operations(),
            waits_for_executor: self.waits_for_executor(),
            unpersisted_bytes: self.writing.unpersisted_bytes,
            cached_bytes: self.tail.recent_bytes(),
            wal_bytes: self.wal.disk_bytes(),
            wal_segments: self.wal.segments(),
            disk_full: self.writing.full,
            readiness: self.readiness(),
        }
    }

    /// The replicator is ready once it has every operation that was committed when it met its node, or as
    /// many as its executor lets it take. It stays ready while the node is disconnected, but not if a node of
    /// another cluster connects instead. Execution does not affect readiness.
    pub fn readiness(&self) -> Readiness {
        let node = self.config.node;
        let commit = self.commit.index;
        let not = |reason: String| Readiness { ready: false, reason };
        if let (None, Some(refusal)) = (&self.stream, &self.refused) {
            return not(refusal.to_string());
        }
        match (self.ready_at, &self.stream) {
            (None, None) => not(format!("waiting for node {node} to connect")),
            (None, Some(_)) => not(format!("waiting for node {node} to say where to start")),
            (Some(target), _) if target > commit && !self.snapshot_waits_for_executor() => not(format!(
                "catching up: holds {commit} of {target} committed operations"
            )),
            (Some(_), _) => {
                let full = if self.writing.full { "; disk is full" } else { "" };
                let behind = if self.snapshot_waits_for_executor() {
                    "; a snapshot waits for the executor"
                } else if self.waits_for_executor() {
                    "; takes no more until the executor catches up"
                } else {
                    ""
                };
                let executed = self.execution.executed().index;
                let reason = format!("commit index {commit}, executed index {executed}{full}{behind}");
                Readiness { ready: true, reason }
            }
        }
    }
}
