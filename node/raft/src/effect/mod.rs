//! Effects: the actions and responses that the core returns to the runtime.

mod append;
mod notice;

use crate::attributes::Submitter;
use crate::durability::Ticket;
use crate::entry::{Entry, HardState, Operation};
use crate::feature::Holdback;
use crate::ids::{LogIndex, MemberId, OperationIndex, Term};
use crate::membership::Configuration;
use crate::membership::change::ChangeRefusal;
use crate::message::{Comparison, Message};
pub use append::{Append, CONDITIONS_MAX, Condition, Found, LookupId};
pub use notice::{ElectedBy, Notice, Roster};
use raftlog_time::UnixMicros;

/// Number of a request from the runtime; its response carries the same number.
pub type RequestId = u64;
/// Number of a stream of proposals that must be appended in order.
pub type StreamId = u64;

/// Memory for proposals, by their weight.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    /// What uncommitted entries leave.
    pub left: usize,
    /// Without uncommitted entries.
    pub max: usize,
}

impl Room {
    /// No proposal has to wait.
    pub const UNLIMITED: Self = Self {
        left: usize::MAX,
        max: usize::MAX,
    };
}

/// A client's proposal for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// Number of the request.
    pub id: RequestId,
    /// The stream, if any. Once a proposal of a stream is rejected, so are all its later proposals.
    pub stream: Option<StreamId>,
    /// The proposed entry.
    pub proposed: Proposed,
    /// The client, which an operation records from feature level 3 on.
    pub submitter: Submitter,
}

/// The kinds of proposals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proposed {
    /// Append an operation, unless its session has already appended it.
    Operation(Operation),
    /// Open a session.
    OpenSession,
}

/// A proposal was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Index of the first operation; for a new session, that of the last operation before it.
    pub operation_index: OperationIndex,
    /// Log index of the entry, or the beginning of the log if only a snapshot still holds the entry.
    pub log_index: LogIndex,
    /// Term of the entry at that log index.
    pub term: Term,
    /// The proposal repeats the sequence of that operation, and their data were not compared.
    pub not_compared: bool,
    /// Time of the operations; 0 below feature level 3, and for a duplicate in a session whose entry has left memory.
    pub time: UnixMicros,
}

/// The reason why a proposal was not committed. Only with `LeadershipLost` may it have been appended; with
/// `SequenceForgotten`, an earlier copy may have been committed long ago.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// This member does not lead.
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// The proposal was not appended, for that reason.
    NotAppended(&'static str),
    /// Too many bytes are uncommitted or unwritten.
    Backpressure,
    /// The disk is full.
    DiskFull,
    /// The log has reached its limit and cannot be compacted yet.
    LogFull,
    /// The length of the operation or of the client ID is out of bounds.
    InvalidOperation(&'static str),
    /// The session was evicted or never opened.
    SessionExpired,
    /// The sequence is below those that the session remembers.
    SequenceForgotten,
    /// The session has appended another operation under this sequence, at that index.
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
    /// The proposal was appended, and this member lost leadership before it was committed.
    LeadershipLost,
}

/// The reason why a leadership transfer failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransferRefusal {
    /// This member does not lead.
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// There is no other voter, or none with that node number.
    NoTarget,
    /// Another transfer is in progress.
    Busy,
    /// The target did not become leader in time.
    TimedOut,
}

/// An action for the runtime. Effects of one flush may be carried out in any order, as long as effects of one kind keep
/// theirs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Write to disk and fsync; then report the ticket to [`crate::Raft::persisted`].
    Persist(Persist),
    /// Send a message; it may get lost.
    Send(Message),
    /// Respond to a proposal.
    Answer(RequestId, Result<Committed, Refusal>),
    /// Respond to a leadership transfer with the new leader.
    Transferred(RequestId, Result<MemberId, TransferRefusal>),
    /// Respond to a membership change with the final configuration, which is committed; to a dry run, with the
    /// configuration that the change would produce.
    MembershipChanged(RequestId, Result<Configuration, ChangeRefusal>),
    /// Respond to a ReadIndex request: a read is linearizable once this member has committed that operation index.
    /// `None`: there is no leader to ask.
    ReadReady(RequestId, Option<OperationIndex>),
    /// Read entries from disk, at least one; then pass them to [`crate::Raft::entries_read`].
    ReadEntries {
        /// The follower that needs them.
        member: MemberId,
        /// First log index.
        first: LogIndex,
        /// Last log index, at most.
        last: LogIndex,
        /// Approximate limit on their size.
        bytes_max: usize,
    },
    /// Read the entry at that position from disk; then pass its running hash to [`crate::Raft::hash_read`].
    ReadHash {
        /// The member that asked for the comparison.
        member: MemberId,
        /// Its own running hash at that position.
        theirs: Comparison,
    },
    /// Read the entry at that log index from disk; then pass it to [`crate::Raft::first_copy_read`].
    ReadFirstCopy {
        /// The proposal that repeats the entry's sequence.
        id: RequestId,
        /// Log index of the entry.
        at: LogIndex,
    },
    /// Ask the replicator for the [`crate::entry::ContentHash`] of a submission that the log no longer has; then pass it to
    /// [`crate::Raft::first_copy_hashed`].
    HashFirstCopy {
        /// The proposal that repeats the operation's sequence.
        id: RequestId,
        /// Index of the operation.
        first: OperationIndex,
    },
    /// Ask the replicator for the last operations of subjects; then pass its answer, or that there is none in time, to
    /// [`crate::Raft::subjects_found`].
    LookUpSubjects {
        /// Number of the lookup.
        id: LookupId,
        /// The search has to reach this operation, which is committed.
        through: OperationIndex,
        /// One for each subject. Operations that are not above `unchanged_since` do not matter.
        conditions: Vec<Condition>,
    },
    /// Send that follower the newest snapshot, unless it is already being sent: entries that the follower lacks have
    /// been compacted. Repeated after every heartbeat for as long as the follower lacks them.
    SendSnapshot {
        /// The follower.
        member: MemberId,
    },
    /// Log a notice.
    Notice(Notice),
}

/// A write to disk, which must be atomic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Persist {
    /// Number of the write.
    pub ticket: Ticket,
    /// Truncate the log from that index on, before appending.
    pub truncate_from: Option<LogIndex>,
    /// Entries to append.
    pub entries: Vec<Entry>,
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
}
