//! The status of a node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::archiver::LatestArchiverCalls;
use raftlog_model::feature::{FeatureLevel, FeatureLevelBlocker, FeatureLevelRange};
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_proto::v1::{ExecutorStatus, ExpiryStatus, ScheduleStatus};
use raftlog_raft::ReadIndexCounts;
use raftlog_raft::effect::ElectionCause;
use raftlog_raft::membership::MembershipConfig;
use raftlog_replicate_log::version::VersionMismatch;

use super::{FeatureObstacle, HistoryState, LeaderInfo, OperationPosition, ReplicatorProgress};

/// The role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeRole {
    /// Belongs to no cluster yet.
    #[default]
    Unformed,
    /// Follows a leader, or waits for one (Raft 5.2).
    Follower,
    /// Asks whether it would be elected (thesis 9.6).
    PreCandidate,
    /// Asks for votes (Raft 5.2).
    Candidate,
    /// Has won the election of its term (Raft 5.2).
    Leader,
    /// Is no voter of the configuration, or not listed in it.
    Learner,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unformed => "unformed",
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Learner => "learner",
        })
    }
}

/// The parts of a [`NodeCoreStatus`] whose changes must be published at once. The fields mean the same as there.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
#[expect(missing_docs, reason = "see Status")]
pub struct NodeSoftState {
    pub cluster_id: Option<ClusterId>,
    pub role: NodeRole,
    pub term: Term,
    pub leader: Option<MemberId>,
    pub leader_is_live: bool,
    pub elected_by: Option<ElectionCause>,
    pub feature_level: Option<FeatureLevel>,
    pub cluster_feature_level: FeatureLevel,
    pub lacks_served_level: bool,
    pub configuration: Arc<MembershipConfig>,
    pub is_member: bool,
    pub replicator_connected: bool,
    pub version_mismatch: Option<VersionMismatch>,
    pub machine_health: StateMachineHealth,
    pub disks: DiskProblems,
    pub log_full: bool,
    pub waiting_for: Option<String>,
}

/// The part of a [`NodeCoreStatus`] that the runtime needs after every batch of inputs. So it must be cheap to create.
#[derive(Debug, Clone, Default)]
pub struct NodeStatusSummary {
    /// The fields that change rarely.
    pub soft_state: NodeSoftState,
    /// Index of the last committed operation.
    pub commit_index: OperationIndex,
    /// Index of the last committed entry.
    pub commit_log_index: LogIndex,
    /// Index of the last operation in the log.
    pub last_index: OperationIndex,
    /// The executed index that the replicator has last reported.
    pub executed_index: OperationIndex,
}

/// Whether a member's state machine should serve clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StateMachineHealth {
    /// The executor is no state machine, or is not known yet.
    #[default]
    NoStateMachine,
    /// The state machine works, and nothing indicates that its state is wrong.
    Healthy,
    /// It reports dropped values or differing outputs, but no other member is healthy either, so it still serves.
    Degraded,
    /// It is not connected, fails, or restores a snapshot.
    Unavailable,
    /// It is in the minority, or reports dropped values or differing outputs.
    Diverged,
}

impl StateMachineHealth {
    /// Whether the member has a state machine that serves queries itself.
    pub fn serves_queries(self) -> bool {
        matches!(self, Self::Healthy | Self::Degraded)
    }
}

/// The status of a node, and of its cluster as far as the node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct NodeCoreStatus {
    /// The cluster's ID; `None` while the node belongs to no cluster.
    pub cluster_id: Option<ClusterId>,
    /// The node's member ID.
    pub member_id: MemberId,
    /// The node's number.
    pub node: NodeNumber,
    /// The node's role.
    pub role: NodeRole,
    /// The current term.
    pub term: Term,
    /// The leader of the current term, which may be this node.
    pub leader: Option<LeaderInfo>,
    /// The node leads and a majority has responded within the maximum election timeout, or it has heard from its leader within that time.
    pub leader_is_live: bool,
    /// Index of the last committed operation.
    pub commit_index: OperationIndex,
    /// The execution mark: how far the replicators of leaders have executed according to the log. 0 if every replicator executes.
    pub execution_mark: OperationIndex,
    /// Index of the last operation in the log.
    pub last_index: OperationIndex,
    /// Index of the last operation on this node's disk.
    pub persisted_index: OperationIndex,
    /// Index of the last committed entry.
    pub commit_log_index: LogIndex,
    /// Index of the last entry in the log.
    pub last_log_index: LogIndex,
    /// The running hash at `last_index`.
    pub running_hash: u64,
    /// The running hash at `commit_index`, if that entry is in memory.
    pub commit_hash: Option<u64>,
    /// The cluster's feature level, as far as the node knows it to be committed; `None` while it belongs to no cluster.
    pub feature_level: Option<FeatureLevel>,
    /// The feature levels that this version supports.
    pub supports: FeatureLevelRange,
    /// Why this leader has not raised the feature level to the highest of its version.
    pub feature_level_blocker: Option<FeatureLevelBlocker>,
    /// The latest calls of archivers to this node and its replicator.
    pub archiver_calls: LatestArchiverCalls,
    /// The committed log may have schedules, also if no new ones can be set now.
    pub may_have_schedules: bool,
    /// The log has no `$erase` after this operation.
    pub last_possible_erasure: OperationIndex,
    /// The cluster's level as far as this member has heard, which is above its own until it has received the raise.
    pub cluster_feature_level: FeatureLevel,
    /// The committed feature level is below those at which a cluster serves, as that of a new cluster is for a moment.
    pub lacks_served_level: bool,
    /// The versions of the node and its replicator, while they differ.
    pub version_mismatch: Option<VersionMismatch>,
    /// The last operation before the committed feature level, if that level records it.
    pub feature_level_after: Option<OperationIndex>,
    /// The first operation with attributes, which may be still to come; 0 until feature level 3 is committed.
    pub attributes_from: OperationIndex,
    /// The attributes hash at `last_index`.
    pub attributes_hash: u64,
    /// The idempotency keys.
    pub keys: IdempotencyKeyStats,
    /// The subjects and lookups that this leader keeps to decide conditions.
    pub conditions: AppendConditionStats,
    /// The table of consumers, and its checkpoints.
    pub consumers: ConsumerTableStats,
    /// Ticks that this node has appended since its start.
    pub ticks: u64,
    /// Outputs of the state machine in the log, uncommitted ones included.
    pub outputs: u64,
    /// How far the time of this leader's next operation is ahead of the members' wall clocks, in microseconds.
    pub log_time_offset_micros: Option<i64>,
    /// Why no schedule can be set. Only a leader knows about other members.
    pub schedule_obstacle: Option<FeatureObstacle>,
    /// Likewise, why nothing can be erased.
    pub erasure_obstacle: Option<FeatureObstacle>,
    /// The rules of expiry, and on a leader their state; `None` without rules and cutoffs.
    pub expiry: Option<Box<ExpiryStatus>>,
    /// How late schedules are; `None` unless this node leads, and its replicator has found a schedule.
    pub schedules: Option<ScheduleStatus>,
    /// The schedules that this node has fired.
    pub firings: ScheduleFiringCounts,
    /// The configuration in force; empty while the node belongs to no cluster.
    pub configuration: Arc<MembershipConfig>,
    /// The cluster that this cluster was recovered from, if any.
    pub parent: Option<RecoverySourceCluster>,
    /// See [`NodeHandshake::log_start`](raftlog_replicate_log::NodeHandshake::log_start).
    pub log_start: Option<OperationPosition>,
    /// The configuration that formed the cluster.
    pub bootstrap: Option<Arc<MembershipConfig>>,
    /// Whether the committed configuration lists this member.
    pub is_member: bool,
    /// The progress of the other members, if this node leads.
    pub progress: Vec<MemberProgress>,
    /// Members that this node fails to reach. The runtime adds them.
    pub unreachable: Arc<[UnreachablePeer]>,
    /// This node's replicator.
    pub replicator: ObservedReplicatorStatus,
    /// Whether this member's state machine should serve clients.
    pub machine_health: StateMachineHealth,
    /// How this node became leader; `None` if it does not lead.
    pub elected_by: Option<ElectionCause>,
    /// Problems with disks.
    pub disks: DiskProblems,
    /// The beginning of the log, and the snapshots.
    pub retention: LogRetentionStatus,
    /// Why the node gets no new snapshots; `None` while they succeed.
    pub snapshot_failure: Option<SnapshotFailure>,
    /// Why the node cannot take part in full, for people: for example, which nodes are missing to form the cluster.
    pub waiting_for: Option<String>,
    /// The node was removed from its cluster and will start as a new member; or it has done so, and does not form another cluster.
    pub was_removed: bool,
    /// Reads that the node has served as leader.
    pub reads: ReadIndexCounts,
    /// The client sessions.
    pub sessions: SessionStats,
    /// Bytes of the log's entries in memory.
    pub memory_bytes: u64,
    /// Bytes of the log on disk.
    pub disk_bytes: u64,
    /// Segments of the log on disk.
    pub disk_segments: u64,
    /// Bytes that were appended to the log and are not on disk yet.
    pub pending_bytes: u64,
}

/// The client sessions of a node's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SessionStats {
    /// Number of sessions.
    pub count: u64,
    /// Approximate memory that they take on this node, in bytes.
    pub bytes: u64,
    /// Sessions that were evicted since the process started.
    pub evicted: u64,
    /// How often a session has forgotten cached responses since the process started, because all of them took too much memory.
    pub responses_forgotten: u64,
}

/// The idempotency keys of a node's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IdempotencyKeyStats {
    /// Number of keys.
    pub count: u64,
    /// Number of further keys that have expired by log time, which this node keeps in case log time has jumped.
    pub retained: u64,
    /// How much older the oldest key is than the last operation.
    pub oldest_age: Duration,
    /// The time of the submission that has used the oldest key.
    pub oldest_time: Option<raftlog_time::UnixMicros>,
}

/// The subjects and lookups that a leader keeps to decide conditions. Both numbers are 0 on other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AppendConditionStats {
    /// Approximate number of subjects in its table.
    pub subjects: u64,
    /// Requests that wait for its replicator's index.
    pub lookups: u64,
}

/// The table of consumers at the end of a node's log, and its checkpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConsumerTableStats {
    /// Number of consumers.
    pub count: u64,
    /// Their size in a snapshot, approximately.
    pub bytes: u64,
    /// The checkpoints that this node has appended since the process started.
    pub checkpoints: ConsumerCheckpointCounts,
    /// This leader appends no checkpoints, because a log or disk is nearly full.
    pub is_full: bool,
}

/// The work of a node for schedules since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScheduleFiringCounts {
    /// Schedules whose operation it has appended.
    pub fired: u64,
    /// Schedules that got only a marker with a reason.
    pub failed: u64,
    /// Batches whose rest the replicator had to read again.
    pub retried_batches: u64,
}

/// The checkpoints of consumers that a node has appended as leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConsumerCheckpointCounts {
    /// Their number.
    pub appended: u64,
    /// The size of their changes.
    pub bytes: u64,
}

/// The part of the history that a node keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRetentionStatus {
    /// Whether the member has every operation from `first_index` on.
    pub history: HistoryState,
    /// The node drops no entry.
    pub retain_all: bool,
    /// The first operation of the member's history. It is before `log_first_index` if the history has moved to the replicator.
    pub first_index: OperationIndex,
    /// The first operation in the log. Earlier operations are in a snapshot.
    pub log_first_index: OperationIndex,
    /// All erasures up to this index are applied to the node's own files.
    pub erased_through: OperationIndex,
    /// The last operation in the newest snapshot; 0 without a snapshot.
    pub snapshot_index: OperationIndex,
    /// Bytes of snapshots on disk.
    pub snapshot_bytes: u64,
    /// Approximate size of the log on disk, without preallocated space and entries that a snapshot replaces or could replace.
    pub log_bytes: u64,
    /// Submissions are rejected: the log has reached its limit, and the replicator has to execute more before it can be compacted.
    pub log_full: bool,
    /// The part of the log that the start has skipped, and that is not checked yet.
    pub unverified_bytes: u64,
}

impl Default for LogRetentionStatus {
    /// The whole history.
    fn default() -> Self {
        Self {
            retain_all: false,
            history: HistoryState::NotKept,
            first_index: OperationIndex(1),
            log_first_index: OperationIndex(1),
            snapshot_index: OperationIndex(0),
            snapshot_bytes: 0,
            log_bytes: 0,
            log_full: false,
            unverified_bytes: 0,
            erased_through: OperationIndex(0),
        }
    }
}

/// Failed attempts at a snapshot since the last success. Without snapshots, the log grows until it is full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFailure {
    /// Why the last attempt failed, in one line.
    pub message: String,
    /// Number of consecutive failures.
    pub attempts: u64,
}

/// Problems with disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskProblems {
    /// This node's disk is full.
    pub full: bool,
    /// This node's disk has completed no operation for longer than the minimum election timeout.
    pub stalled: bool,
    /// This node leads, and rejects submissions until its own disk, or the disks of a majority, have space.
    pub lack_space: bool,
}

/// The progress of a follower, as its leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberProgress {
    /// The follower's member ID.
    pub member_id: MemberId,
    /// The follower's node number.
    pub node: NodeNumber,
    /// The last entry that is known to be on the follower's disk and equal to the leader's.
    pub match_log_index: LogIndex,
    /// Time since the leader sent the last message that the follower has responded to.
    pub last_contact: Duration,
    /// Bytes of entries that were sent and have no response yet.
    pub in_flight_bytes: u64,
    /// The follower responds, and lacks only the latest entries: it can be promoted.
    pub caught_up: bool,
    /// The feature levels that the follower supports, once it has reported them to this leader.
    pub supports: Option<FeatureLevelRange>,
    /// The follower's replicator cannot execute operations: it is disconnected, or its executor fails.
    pub execution_fails: bool,
    /// The highest feature level that the follower's replicator supports, while that is connected.
    pub replicator_level: Option<FeatureLevel>,
    /// How far the follower's wall clock is ahead of the leader's, in microseconds, once it has reported it.
    pub clock_offset_micros: Option<i64>,
    /// Number of entries that the leader would compact if the follower did not need them to catch up.
    pub log_kept_entries: u64,
    /// The follower drops no entry.
    pub retain_all: bool,
    /// The follower needs older entries than this leader has, and waits for this node, which has them or may have them.
    pub waits_for_history_of: Option<NodeNumber>,
}

/// A member that a node fails to reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreachablePeer {
    /// The member's ID.
    pub member_id: MemberId,
    /// The member's node number.
    pub node: NodeNumber,
    /// `HOST:PORT` at which the configuration lists the member.
    pub peer_address: String,
    /// The reason, as one human-readable line.
    pub why: String,
}

/// The state of a replicator, as its node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedReplicatorStatus {
    /// A stream is open, and it is decided where the replicator continues.
    pub connected: bool,
    /// The replicator's progress.
    pub progress: ReplicatorProgress,
    /// The last reported status of the executor, if any.
    pub executor: Option<Arc<ExecutorStatus>>,
    /// The TCP port at which the replicator serves clients; 0 if it has not reported it.
    pub client_port: u16,
    /// The highest feature level that the replicator supports; `None` while no stream is open.
    pub feature_level: Option<FeatureLevel>,
    /// The feature level that a version had to support to read the replicator's directory, when the replicator last connected.
    pub directory_level: Option<FeatureLevel>,
    /// The replicator drops no operation.
    pub retain_all: bool,
    /// The cap in its flags, which has no effect while `retain_all` is set.
    pub cap: Option<raftlog_replicate_log::RetentionCap>,
}

impl NodeCoreStatus {
    /// Node and replicator have carried out the erasures up to this index; 0 while the replicator does not report.
    pub fn erased_through(&self) -> OperationIndex {
        let kept = self
            .replicator
            .progress
            .history
            .filter(|_| self.replicator.feature_level.is_some());
        kept.unwrap_or_default()
            .erasure
            .erased_through
            .min(self.retention.erased_through)
    }
}
