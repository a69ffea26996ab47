//! Messages between members. The runtime adds the cluster ID to outgoing messages and checks it on incoming
//! messages.

use std::sync::Arc;
use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{LogIndex, MemberId, OperationIndex, Term};

/// A message from one member to another, with entries `E` and an attachment `T`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftMessage<E, T> {
    /// The sender.
    pub from: MemberId,
    /// The receiver.
    pub to: MemberId,
    /// The sender's term; in a pre-vote and its grant, the term that the candidate asks for.
    pub term: Term,
    /// The committed feature level of the sender, whose rules this message follows.
    pub level: FeatureLevel,
    /// For the receiver's application.
    pub attachment: Option<T>,
    /// The request or response.
    pub body: RaftMessageBody<E>,
}

/// The kinds of messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftMessageBody<E> {
    /// A candidate's request (Raft 5.2), or a pre-vote (thesis 9.6).
    RequestVote(RequestVote),
    /// The response to [`RaftMessageBody::RequestVote`].
    Vote {
        /// Whether this is the response to a pre-vote.
        pre_vote: bool,
        /// Whether the voter grants the vote.
        response: VoteResponse,
    },
    /// A leader's request to append entries, also its heartbeat (Raft 5.3).
    AppendEntries(AppendEntries<E>),
    /// The response to [`RaftMessageBody::AppendEntries`].
    AppendEntriesResponse(AppendEntriesResponse),
    /// Leadership transfer (thesis 3.10): the receiver campaigns at once.
    TimeoutNow,
    /// The sender has seen a running hash that differs from its own, and asks for the receiver's.
    CompareHash(RunningHashAtEntry),
    /// The response to [`RaftMessageBody::CompareHash`], sent only by members that hold the same entry.
    CompareHashResponse(RunningHashAtEntry),
}

/// The running hash of a member's log at one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningHashAtEntry {
    /// The entry, which the sender holds.
    pub position: LogPosition,
    /// The hash over all operations through that entry.
    pub running_hash: u64,
}

/// RequestVote: a candidate asks for a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestVote {
    /// Asks whether the voter would grant a vote, without a new term.
    pub pre_vote: bool,
    /// The leader asked the candidate to campaign: the voter grants the vote even if it has just heard that leader.
    pub transfer: bool,
    /// The candidate's last entry, for the up-to-date check.
    pub last: LogPosition,
}

/// A position in the log: an index and the term of its entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogPosition {
    /// 0 is the position before the first entry.
    pub index: LogIndex,
    /// 0 at index 0.
    pub term: Term,
}

/// AppendEntries: entries, the commit index, and a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendEntries<E> {
    /// The entry right before `entries`, for the consistency check.
    pub previous: LogPosition,
    /// The leader's running hash at `previous`, if it is in memory.
    pub previous_hash: Option<u64>,
    /// Consecutive entries; empty in a heartbeat. The messages to several followers share them, and a follower takes them without a copy.
    pub entries: Arc<Vec<E>>,
    /// The leader's commit index.
    pub commit: LogIndex,
    /// Number of this round, which the response echoes: the send time in microseconds, or the previous number plus one,
    /// so that it strictly increases within a term. [`NO_ROUND`] in a message that only advances the commit index, which needs no
    /// response unless it fails.
    pub round: u64,
    /// Whether this is the periodic heartbeat.
    pub heartbeat: bool,
    /// The leader's minimum election timeout.
    pub minimum_election_timeout: Duration,
    /// Responses to the follower's `read_requests`, at most [`READS_MAX`].
    pub read_responses: Vec<ReadIndexResponse>,
}

/// The round number of a message that needs no response, and of a response that acknowledges no round. Real rounds have higher numbers.
pub const NO_ROUND: u64 = 0;

/// Limit on ReadIndex requests or responses in one message.
pub const READS_MAX: usize = 4_096;

/// A leader's response to one ReadIndex request (thesis 6.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadIndexResponse {
    /// The request's number.
    pub id: u64,
    /// The operation index that the reader has to commit before it reads; `None` rejects the request.
    pub index: Option<OperationIndex>,
}

/// The value of [`AppendEntriesResponse::wants_snapshot_after`] by which a follower asks for the leader's newest snapshot, wherever that ends.
pub const ANY_SNAPSHOT: LogIndex = LogIndex(0);
/// The value of [`AppendEntriesResponse::wants_snapshot_after`] by which a follower only reports that its log is nearly full. It can use no
/// snapshot, because its replicator must execute every operation.
pub const NO_SNAPSHOT_HELPS: LogIndex = LogIndex::MAX;

/// The response to AppendEntries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendEntriesResponse {
    /// The round that it acknowledges; [`NO_ROUND`] if the follower reports progress on its own.
    pub round: u64,
    /// Match index: the follower's log equals the leader's up to here, and is on disk.
    pub match_index: LogIndex,
    /// The follower's log equals the leader's up to here, on disk or not.
    pub received: LogIndex,
    /// Set if the follower's log does not contain `previous`.
    pub conflict: Option<LogConflict>,
    /// ReadIndex requests, at most [`READS_MAX`]; the leader responds in `read_responses`.
    pub read_requests: Vec<u64>,
    /// Whether the follower's disk or log is full, so that it may soon accept no more entries.
    pub full: StorageFullStatus,
    /// The weight of the entries that the follower can still store after it has reported a full disk. `None` if it has no reserve.
    pub reserved_bytes: Option<usize>,
    /// Feature levels that the follower supports.
    pub supports: FeatureLevelRange,
    /// Set if the follower's log is nearly full because its replicator does not execute: a snapshot of the leader that
    /// ends after this entry would let it compact. See also [`ANY_SNAPSHOT`] and [`NO_SNAPSHOT_HELPS`].
    pub wants_snapshot_after: Option<LogIndex>,
    /// Set if the follower keeps its whole log, which begins after this entry.
    pub history_after: Option<LogIndex>,
    /// The follower's replicator cannot execute operations.
    pub execution_fails: bool,
    /// The highest feature level that the follower's replicator supports, while it is connected.
    pub replicator_level: Option<FeatureLevel>,
    /// The executor of the follower's replicator.
    pub executor: ReportedExecutor,
    /// Clients watch the follower's replicator.
    pub is_watched: bool,
}

/// The executor that a member's replicator has last reported. Consensus only passes it on to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReportedExecutor {
    /// The replicator has not reported since the start of the node.
    #[default]
    Unknown,
    /// The executor `none`.
    None,
    /// The default executor, or `log`.
    Log,
    /// An executor that may keep data outside the log.
    Other,
}

impl ReportedExecutor {
    /// Whether it is known to be another executor than `none`.
    pub fn executes(self) -> bool {
        matches!(self, Self::Log | Self::Other)
    }
}

/// A voter's response to a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum VoteResponse {
    /// The voter does not grant the vote.
    Rejected,
    /// The voter grants the vote.
    Granted,
    /// The vote counts only if all voters grant theirs: the end of this voter's log may lack entries that it has
    /// acknowledged.
    GrantedIfAll,
}

/// The resources of a member that are full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StorageFullStatus {
    /// The disk is full.
    pub disk: bool,
    /// The log has reached its limit and cannot be compacted yet.
    pub log: bool,
    /// The member's replicator must execute every operation, so the member is not left behind while its log is full.
    pub executes_all: bool,
}

/// A failed consistency check, with a hint where to look for the last common entry (Raft 5.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogConflict {
    /// The `previous.index` that failed the check.
    pub previous: LogIndex,
    /// The highest index at which the logs may agree, with the follower's term there.
    pub hint: LogPosition,
}
