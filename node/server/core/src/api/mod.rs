//! The inputs and outputs of a [`super::NodeCore`], its settings and its status.

mod config;
pub(crate) mod feature_obstacle;
mod history;
mod install_snapshot;
mod response;
mod status;

use std::time::Duration;

use bytes::Bytes;
use raftlog_application::consensus::ReplicaMessage;
use raftlog_model::archiver::ArchiverCall;
use raftlog_model::expiry::{ExpiryCutoffs, ExpiryRules};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, NodeNumber, OperationIndex};
use raftlog_model::member::RaftMember;
use raftlog_raft::membership::MembershipConfig;
use raftlog_storage::{DiskError, DiskIoOp, DiskOpId, DiskOpOutcome};
use raftlog_time::{MonotonicTime, UnixMicros};

use super::notice::NodeDiagnosticNotice;

pub use raftlog_raft::membership::change::{MemberChangeStep, MembershipChange, MembershipChangeRejection};

pub use raftlog_application::proposal::{
    AppendCondition, CommittedProposal, FilterCondition, FilterLookup, FilterLookupResult, Proposal,
    ProposalBatch, ProposalRejection, ProposalStreamId, SubjectLookupId, SubjectLookupResponse,
};
pub use raftlog_model::ids::RequestId;
pub use raftlog_model::lineage::RecoverySourceCluster;
pub use raftlog_raft::ReadIndexCounts;
pub use raftlog_raft::effect::ElectionCause;
pub use raftlog_raft::membership::LeaderInfo;
pub use raftlog_replicate_log::{
    ExecutorQueryRejection, ExecutorSnapshotDescriptor, FromReplicator, LeadershipUpdate, OperationPosition,
    QueryRejectionKind, ReplicatorPosition, ReplicatorProgress, ReplicatorStartAction, SnapshotChunk,
};

pub use config::{ExpiryPolicy, NodeConfig, NodeLimits, SnapshotPolicy};
pub use feature_obstacle::FeatureObstacle;
pub use history::{HistoryCopyRequest, HistoryOffer, HistoryState};
pub use install_snapshot::{
    InstallSnapshot, InstallSnapshotResponse, InstallSnapshotStatus, SnapshotId, SnapshotPart,
};
pub use response::{
    BootstrapRejection, CommittedConsumerTable, CompletedSnapshot, LeaderTransferError,
    LeaderTransferResponse, StateMachineQueryError, StateMachineQueryResult, TakeSnapshotError,
};
pub use status::{
    AppendConditionStats, ConsumerCheckpointCounts, ConsumerTableStats, DiskProblems, IdempotencyKeyStats,
    LogRetentionStatus, MemberProgress, NodeCoreStatus, NodeRole, NodeSoftState, NodeStatusSummary,
    ObservedReplicatorStatus, ScheduleFiringCounts, SessionStats, SnapshotFailure, StateMachineHealth,
    UnreachablePeer,
};

/// A message to the replicator.
pub type ToReplicator = raftlog_replicate_log::ToReplicator<raftlog_replicate_log::PackedOperations>;

/// An event that a node handles.
#[derive(Debug)]
pub enum NodeInput {
    /// The node's deadline has passed.
    Tick,
    /// A message from another member. The cluster ID and both member IDs are checked.
    Message(ReplicaMessage),
    /// Messages to this member may be lost: the stream broke, or a message was dropped.
    PeerStreamBroken(MemberId),
    /// A part of a leader's snapshot. The IDs are checked.
    InstallSnapshot(InstallSnapshot),
    /// A follower's response to a part of this leader's snapshot.
    InstallSnapshotResponse(InstallSnapshotResponse),
    /// Parts of a snapshot that were sent to this member may be lost.
    SnapshotStreamBroken(MemberId),
    /// A request of a client. Each of its proposals gets a [`NodeOutput::ProposalResponse`].
    Submit(ProposalBatch),
    /// The wall clock of this host. It is needed before the first message, and again whenever it may have been set.
    WallClock(UnixMicros),
    /// The last measurement of the volume with the data directory.
    VolumeMeasured {
        /// Its size.
        bytes: u64,
        /// The part that can still be used.
        free_bytes: u64,
    },
    /// Asks a leader to raise the feature level. The status shows the result.
    RaiseFeatureLevel,
    /// An archiver has called this node or its replicator.
    ArchiverCalled(ArchiverCall),
    /// The response to [`NodeOutput::LookUpSubjects`].
    SubjectsFound {
        /// The ID of that output.
        id: SubjectLookupId,
        /// `None` if the replicator has not responded in time.
        found: Option<SubjectLookupResponse>,
    },
    /// This stream will send no more proposals: the node can forget it.
    StreamClosed(ProposalStreamId),
    /// A client waits for the execution of an operation: for a while, the replicator learns of commits without delay.
    ExecutionAwaited,
    /// A request for the commit index of this leader, which its replicator then learns without delay. The node first makes sure that it
    /// still leads, as for a linearizable read. The response is [`NodeOutput::CommitIndex`].
    RequestCommitIndex {
        /// The request's ID.
        id: RequestId,
    },
    /// The same at any member that feeds its replicator: a follower asks its leader.
    RequestReadIndex {
        /// The request's ID.
        id: RequestId,
    },
    /// The process is about to end. If the feature level stores leases, the node begins no further epoch of consumers, and
    /// [`NodeInput::TransferLeadership`] stores the leases even if there is no successor.
    Stopping,
    /// A request to transfer leadership. The response is [`NodeOutput::Transferred`].
    TransferLeadership {
        /// The request's ID.
        id: RequestId,
        /// The node that is to lead; `None` for the voter with the most complete log.
        target: Option<NodeNumber>,
    },
    /// A request to change the members of the cluster. The response is [`NodeOutput::MembershipChanged`].
    ChangeMembership(MembershipChange),
    /// A member has moved to these addresses. The leader changes the configuration unless another change is in progress.
    AddressesChanged {
        /// The member.
        member: MemberId,
        /// `HOST:PORT` for nodes.
        peer_address: String,
        /// `HOST:PORT` for clients.
        client_address: String,
    },
    /// A leader reports that this node is a member of its cluster.
    Invited {
        /// The cluster's ID.
        cluster_id: ClusterId,
        /// The cluster's initial members.
        bootstrap: Vec<RaftMember>,
        /// The cluster's feature level.
        level: FeatureLevel,
    },
    /// A leader or candidate has sent this node a message for another member, so its cluster expects other data at this address.
    CalledAsAnotherMember {
        /// The caller's cluster.
        cluster_id: ClusterId,
        /// That cluster's initial members, which only a leader sends.
        bootstrap: Vec<RaftMember>,
    },
    /// A voter reports that its committed configuration does not list this member.
    Removed {
        /// The version of that configuration, which is the index of its entry.
        version: LogIndex,
    },
    /// A request for a snapshot of everything that is executed now. The response is [`NodeOutput::SnapshotTaken`].
    TakeSnapshot {
        /// The request's ID.
        id: RequestId,
        /// The request times out after this.
        within: Duration,
    },
    /// A request for data of a snapshot. The response is [`NodeOutput::SnapshotRead`].
    ReadSnapshot {
        /// The request's ID.
        id: RequestId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// Offset of the first byte.
        offset: u64,
    },
    /// A query to the executor of this node's replicator. The response is [`NodeOutput::QueryResponse`].
    Query(StateMachineQuery),
    /// The result of a [`NodeOutput::Disk`]. Results arrive in the order of the outputs.
    Disk(DiskOpId, Result<DiskOpOutcome, DiskError>),
    /// A request to form a cluster. The response is [`NodeOutput::Bootstrapped`].
    Bootstrap {
        /// The request's ID.
        id: RequestId,
        /// The new cluster's ID.
        cluster_id: ClusterId,
        /// The member that the request is for.
        to_member: MemberId,
        /// The initial members.
        members: Vec<RaftMember>,
    },
    /// The response to [`NodeOutput::ProbePeer`].
    PeerReport {
        /// The peer's number.
        node: NodeNumber,
        /// The peer's state.
        report: PeerBootstrapState,
    },
    /// An event of the stream to this node's replicator.
    Replicator(ReplicatorStreamEvent),
    /// The response to [`NodeOutput::CopyHistory`].
    HistoryCopied {
        /// The ID of the request.
        id: u64,
        /// Empty if the member does not have the first operation, or has not responded.
        operations: raftlog_replicate_log::CopiedOperations,
    },
    /// An administrator accepts the loss of the operations that the replicator lacks: the member's history then begins with the node's log.
    /// It has no effect unless the state is [`HistoryState::Lacking`], or a stalled [`HistoryState::Copying`].
    AcceptHistoryLoss,
    /// The present rules of `--expire-file`, or why it cannot be used. No rule acts then, because any may have been withdrawn. A node that
    /// belongs to no cluster ignores this.
    ExpiryRules(Result<ExpiryRules, String>),
    /// The response to [`NodeOutput::HashOperation`].
    OperationHashed {
        /// The ID of that output.
        id: RequestId,
        /// `None` if the replicator does not have the operation, or does not respond.
        hash: Option<u64>,
    },
}

/// A query to the executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateMachineQuery {
    /// The request's ID.
    pub id: RequestId,
    /// At most [`raftlog_proto::QUERY_BYTES_MAX`]. Only the executor interprets it.
    pub query: Bytes,
    /// The response may lack committed operations that this node's replicator has not executed.
    pub allow_stale: bool,
    /// The query times out at this time.
    pub until: MonotonicTime,
}

/// The state of a peer, for a node that forms or joins a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerBootstrapState {
    /// The peer belongs to no cluster.
    Unformed {
        /// Its member ID.
        member_id: MemberId,
        /// The address that it advertises to peers.
        peer_address: String,
        /// The address that it advertises to clients.
        client_address: String,
    },
    /// The peer belongs to no cluster because it was removed from its cluster. No cluster is formed with it.
    WasRemoved,
    /// The peer belongs to a cluster.
    Formed {
        /// The cluster's ID.
        cluster_id: ClusterId,
        /// The members of its current configuration.
        member_ids: Vec<MemberId>,
        /// The configuration that formed the cluster, for a listed member that missed it. Empty if the peer does not report it.
        bootstrap: Vec<RaftMember>,
    },
    /// The peer did not respond.
    Unreachable,
}

/// An event of the stream to this node's replicator. One stream is open at a time: first `Opened`, then messages, of which the first is the
/// replicator's position, then `Closed`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicatorStreamEvent {
    /// A stream is open and the node's hello is sent.
    Opened,
    /// No stream has opened, because the replicator has another version. That holds until the next `Opened` or `Closed`.
    OtherVersion(raftlog_replicate_log::version::VersionMismatch),
    /// The replicator sent a message. A chunk of its snapshot may only follow another while `NodeCore::is_ready_for_chunk` allows it.
    Received(FromReplicator),
    /// The stream has taken a [`ToReplicator::Restore`], and has space for the next.
    RestoreTaken,
    /// The stream has taken a [`raftlog_replicate_log::ConsumersControl::Load`], and has space for the next.
    LoadTaken,
    /// Whether clients watch the replicator. On a new stream, none do.
    Watched(bool),
    /// The runtime has compared the state machine with those of the other members.
    Compared(StateMachineDivergenceVerdict),
    /// The runtime has fetched the cutoffs of a replicator of this cluster.
    MemberCutoffs(ExpiryCutoffs),
    /// Either side has ended the stream.
    Closed,
}

/// How this member's state machine compares with those of the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateMachineDivergenceVerdict {
    /// An operation for which a majority agrees on another result.
    pub minority_at: Option<OperationIndex>,
    /// When this member last reached a quorum, no other state machine was [`StateMachineHealth::Healthy`], and none has been since.
    pub no_other_is_healthy: bool,
}

/// How a node ends the stream to its replicator. The runtime prints the reason in the node's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicatorStreamCloseReason {
    /// The current transfer cannot continue. The runtime opens another stream at once.
    Restart {
        /// The reason.
        why: String,
    },
    /// Node and replicator do not belong together, or the replicator violated the protocol. The runtime tries again later.
    Close {
        /// The reason.
        why: String,
    },
}

/// An action for the caller of a node. Outputs are carried out in order.
#[derive(Debug)]
pub enum NodeOutput {
    /// Execute this operation on the disk. [`NodeInput::Disk`] returns the result. Only a few operations are pending at a time.
    Disk(DiskOpId, DiskIoOp),
    /// Send this message to another member of the configuration.
    Send(ReplicaMessage),
    /// Send this part of a snapshot to a follower.
    InstallSnapshot(InstallSnapshot),
    /// Send this response to the leader whose snapshot is being installed.
    InstallSnapshotResponse(InstallSnapshotResponse),
    /// The response to a proposal.
    ProposalResponse {
        /// The proposal's ID.
        id: RequestId,
        /// Whether it was committed.
        result: Result<CommittedProposal, ProposalRejection>,
    },
    /// The response to [`NodeInput::RequestCommitIndex`] or [`NodeInput::RequestReadIndex`].
    CommitIndex {
        /// The request's ID.
        id: RequestId,
        /// The last committed operation; `None` if no leader has confirmed it, or if this node may not ask.
        index: Option<OperationIndex>,
    },
    /// The response to [`NodeInput::TransferLeadership`].
    Transferred {
        /// The request's ID.
        id: RequestId,
        /// Whether leadership was transferred.
        result: Result<LeaderTransferResponse, LeaderTransferError>,
    },
    /// The response to [`NodeInput::ChangeMembership`].
    MembershipChanged {
        /// The request's ID.
        id: RequestId,
        /// The configuration that resulted from the change, or would result from it if it is a dry run.
        result: Result<MembershipConfig, MembershipChangeRejection>,
    },
    /// The response to [`NodeInput::TakeSnapshot`].
    SnapshotTaken {
        /// The request's ID.
        id: RequestId,
        /// A snapshot on disk with all operations that were executed when the request arrived.
        result: Result<CompletedSnapshot, TakeSnapshotError>,
    },
    /// The response to [`NodeInput::ReadSnapshot`].
    SnapshotRead {
        /// The request's ID.
        id: RequestId,
        /// The data from the requested offset to the end of the chunk on disk; `None` if the snapshot was removed.
        data: Option<Bytes>,
    },
    /// The response to [`NodeInput::Query`].
    QueryResponse {
        /// The query's ID.
        id: RequestId,
        /// The executor's response, or why there is none.
        result: Result<StateMachineQueryResult, StateMachineQueryError>,
    },
    /// The response to [`NodeInput::Bootstrap`]. If it was accepted, the membership is on disk.
    Bootstrapped {
        /// The request's ID.
        id: RequestId,
        /// Whether it was accepted.
        result: Result<(), BootstrapRejection>,
    },
    /// Ask this peer for its state. [`NodeInput::PeerReport`] returns it, within about a second.
    ProbePeer {
        /// The peer's number.
        node: NodeNumber,
        /// The peer's address.
        address: String,
    },
    /// Send a bootstrap request to this peer. The result is not reported back: a peer that missed the request finds the cluster when it
    /// asks its own peers.
    SendBootstrap {
        /// The peer's number.
        node: NodeNumber,
        /// The peer's address.
        address: String,
        /// The new cluster's ID.
        cluster_id: ClusterId,
        /// The member that the request is for.
        to_member: MemberId,
        /// The initial members.
        members: Vec<RaftMember>,
    },
    /// Send this request. [`NodeInput::HistoryCopied`] has to follow, also after a failure.
    CopyHistory(Box<HistoryCopyRequest>),
    /// Send this message to this node's own replicator.
    Replicator(ToReplicator),
    /// Query the replicator for the [`raftlog_model::submission::SubmissionContentHash`] of a committed submission. A proposal waits for the
    /// response, [`NodeInput::OperationHashed`].
    HashOperation {
        /// The ID of the proposal.
        id: RequestId,
        /// The operation whose sequence it repeats.
        index: OperationIndex,
    },
    /// Query the replicator for the last operations of subjects. Submissions wait for the response, [`NodeInput::SubjectsFound`].
    LookUpSubjects {
        /// Number of the lookup.
        id: SubjectLookupId,
        /// The search has to reach this operation, which is committed.
        through: OperationIndex,
        /// One for each subject.
        conditions: Vec<AppendCondition>,
        /// The filters to search for.
        filters: Vec<FilterLookup>,
    },
    /// End the stream to this node's replicator after the messages that are already queued.
    EndReplicatorStream(ReplicatorStreamCloseReason),
    /// Print this line in the node's log.
    Notice(NodeDiagnosticNotice),
    /// Print this reason on stderr and exit with code 1: the node must not continue.
    Stop(String),
}
