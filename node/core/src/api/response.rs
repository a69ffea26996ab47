//! Results of requests, and the reasons why requests are refused.

use bytes::Bytes;
use raftlog_raft::feature::Holdback;
use raftlog_raft::ids::{ClusterId, LogIndex, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_raft::session::opened_id;
use raftlog_storage::snapshots::Manifest;
use raftlog_time::UnixMicros;

use super::{OperationPosition, QueryRefused};

/// The leader, and where clients reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// Its member ID.
    pub member_id: MemberId,
    /// Its node number.
    pub node: NodeNumber,
    /// `HOST:PORT`.
    pub client_address: String,
}

/// A proposal that is committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The index of the first operation. For a session, the index of the last operation before it.
    pub operation_index: OperationIndex,
    /// The entry's index.
    pub log_index: LogIndex,
    /// The entry's term.
    pub term: Term,
    /// The proposal repeats the sequence of that operation, and their data were not compared.
    pub not_compared: bool,
    /// Time of the operations; 0 below feature level 3, and possibly for a duplicate in a session.
    pub time: UnixMicros,
}

impl Committed {
    /// The ID of the session that the entry opened. Only for a proposal that opens a session.
    pub fn session_id(&self) -> String {
        opened_id(self.term, self.log_index)
    }
}

/// Why a proposal failed. No entry was appended, unless the reason says otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// This node does not lead.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<Leader>,
    },
    /// The leader cannot append it now, for this reason.
    NotAppended(&'static str),
    /// The leader has too many entries in memory that are not committed, or not on its own disk.
    Backpressure,
    /// The disk is full.
    DiskFull,
    /// The leader's log has reached its limit, and its replicator has to execute more before it can be compacted.
    LogFull,
    /// The operation is invalid, for this reason.
    InvalidOperation(String),
    /// The session was evicted, or never existed.
    SessionExpired,
    /// The result for this sequence number is no longer kept: the operation may have been appended long ago.
    SequenceForgotten,
    /// The session has appended another operation under this sequence number, at that index.
    SequenceReused(OperationIndex),
    /// The session belongs to another client.
    ForeignSession,
    /// The feature level is too low, for that reason.
    FeatureUnavailable(Holdback),
    /// An operation with the subject of a condition has a higher index than the condition allows.
    ConditionFailed {
        /// The subject.
        subject: String,
        /// Its last operation.
        index: OperationIndex,
    },
    /// The history does not reach back as far as a condition needs.
    ConditionTooOld {
        /// The first operation that is kept.
        first_index: OperationIndex,
    },
    /// The idempotency key was used for other operations, which begin at that index.
    KeyReused(OperationIndex),
    /// The limit on idempotency keys is reached, and none is old enough to be evicted.
    KeysFull,
    /// The entry was appended, and then the node lost leadership: the outcome is unknown.
    LeadershipLost,
}

/// A completed transfer of leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transferred {
    /// The new leader.
    pub leader: Leader,
    /// The new leader's term.
    pub term: Term,
}

/// Why leadership was not transferred.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferRefusal {
    /// This node does not lead.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<Leader>,
    },
    /// The target cannot lead, for this reason.
    BadTarget(String),
    /// The transfer timed out, or another node was elected. The text is for people.
    Failed(String),
}

/// Why a membership change failed. The configuration is unchanged, unless the reason says otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipRefusal {
    /// This node does not lead.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<Leader>,
    },
    /// The change cannot be made now, for this reason.
    NotNow(&'static str),
    /// The configuration in force has this version, not the expected version.
    OtherVersion(LogIndex),
    /// The change is invalid, for this reason.
    Invalid(String),
    /// This member does not hold enough of the log to be promoted.
    NotCaughtUp(MemberId),
    /// No majority of the new voters responds.
    WouldLoseQuorum {
        /// New voters that respond.
        responsive: usize,
        /// All new voters.
        voters: usize,
    },
    /// The change was started, and then the node lost leadership: the outcome is unknown.
    LeadershipLost,
}

/// A snapshot on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakenSnapshot {
    /// Its manifest.
    pub manifest: Manifest,
    /// The last operation in it.
    pub place: OperationPosition,
}

/// Why a request for a snapshot failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotRefusal {
    /// The node belongs to no cluster.
    Unformed,
    /// Too many requests are pending.
    Busy,
    /// The replicator, which has the state, is not connected.
    NoReplicator,
    /// No operation is executed, so there is no state.
    NothingExecuted,
    /// The attempt failed, for this reason.
    Failed(&'static str),
    /// The snapshot was not on disk in time. It may still be completed later.
    TimedOut,
}

/// The executor's answer to a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryResult {
    /// At most [`raftlog_proto::RESULT_BYTES_MAX`].
    pub result: Bytes,
    /// The last operation that the executor had executed.
    pub index: OperationIndex,
    /// The term of that operation.
    pub term: Term,
}

/// Why a query failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryRefusal {
    /// No leader has answered with the read index.
    NoLeader {
        /// The leader, if it is known.
        leader: Option<Leader>,
    },
    /// Too many queries are pending.
    Backpressure,
    /// This node's replicator is not connected, or has disconnected.
    NoReplicator,
    /// The leader did not answer with the read index in time.
    NotReadInTime,
    /// The replicator has not executed the operations up to the read index in time.
    NotExecutedInTime {
        /// The read index.
        index: OperationIndex,
        /// The last operation that the replicator has executed; `None` while it is not connected.
        executed: Option<OperationIndex>,
    },
    /// The replicator did not answer the query in time.
    NotAnsweredInTime,
    /// The executor refused the query.
    Executor(QueryRefused),
}

/// Why a bootstrap request was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapRefusal {
    /// The node already belongs to this cluster, which has another ID or other initial members than the request.
    AlreadyFormed(ClusterId),
    /// The request is for another member. This is the node's own ID.
    WrongMember(MemberId),
    /// The members are no valid configuration, or this node is not among them. The text is for people.
    Invalid(String),
}
