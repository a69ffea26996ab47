//! The history of a member that keeps all operations, and the messages by which it copies them from other members.

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_model::member::RaftMember;
use raftlog_raft::membership::MembershipConfig;

use crate::history_file::RetainedHistoryStart;

/// Accompanies the offer of a snapshot, if the leader has moved its history. A follower copies the operations before it installs the
/// snapshot, so its own log does not tell it these facts yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryOffer {
    /// The start of the leader's history.
    pub start: RetainedHistoryStart,
    /// The members to copy from.
    pub configuration: MembershipConfig,
    /// The cluster that this cluster was recovered from. The follower's replicator may still belong to it.
    pub parent: Option<RecoverySourceCluster>,
    /// The operations up to here were executed before the cluster was restored.
    pub executed_by_parent: OperationIndex,
    /// The cluster's committed feature level; the first level if the leader does not state it.
    pub feature_level: FeatureLevel,
}

/// A request for committed operations from the replicator of another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryCopyRequest {
    /// Returned with the response.
    pub id: u64,
    /// The member to ask.
    pub source: RaftMember,
    /// The first operation.
    pub first: OperationIndex,
    /// The last operation. The response may end earlier.
    pub last: OperationIndex,
}

/// Whether a member has every operation from the start of its history on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HistoryState {
    /// The member drops old operations.
    #[default]
    NotKept,
    /// The node's own log has all operations.
    InLog,
    /// The replicator has the operations that the node has discarded.
    InReplicator,
    /// The node relies on its replicator, which does not report now.
    Unknown,
    /// The replicator lacks operations, and gets them from other members.
    Copying {
        /// The last operation that it has.
        reached: OperationIndex,
        /// The last operation to copy.
        target: OperationIndex,
        /// The next operation was requested from every member without success.
        is_stalled: bool,
    },
    /// The replicator lacks operations that a copy cannot add, or does not keep all operations.
    Lacking,
    /// A chunk of the replicator is damaged.
    Damaged,
}
