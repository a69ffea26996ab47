//! Effects: the actions and responses that consensus returns to the runtime.

mod notice;

use raftlog_model::ids::{LogIndex, MemberId, OperationIndex, RequestId};

use crate::durability::{HardState, PersistTicket};
use crate::membership::change::MembershipChangeRejection;
use crate::membership::{LeaderInfo, MembershipConfig};
use crate::message::{RaftMessage, RunningHashAtEntry};
pub use notice::{ElectionCause, MembershipSummary, RaftNotice};

/// The reason why a leadership transfer failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeadershipTransferRejection {
    /// This member does not lead.
    NotLeader {
        /// The leader, if known.
        leader: Option<LeaderInfo>,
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
pub enum RaftEffect<E, T, X> {
    /// Write to disk and fsync; then report the ticket to [`crate::Raft::persisted`].
    Persist(PersistRequest<E>),
    /// Send a message; it may get lost.
    Send(RaftMessage<E, T>),
    /// An effect of the application.
    Application(X),
    /// Respond to a leadership transfer with the new leader.
    Transferred(RequestId, Result<MemberId, LeadershipTransferRejection>),
    /// Respond to a membership change with the final configuration, which is committed; to a dry run, with the
    /// configuration that the change would produce.
    MembershipChanged(RequestId, Result<MembershipConfig, MembershipChangeRejection>),
    /// Respond to a ReadIndex request: a read is linearizable once this member has committed that operation index. `None` rejects the read:
    /// no leader is known, the leader has changed or has not responded in time, or too many reads are pending.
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
        theirs: RunningHashAtEntry,
    },
    /// Send that follower the newest snapshot, unless it is already being sent: entries that the follower lacks have
    /// been compacted. Repeated after every heartbeat for as long as the follower lacks them.
    SendSnapshot {
        /// The follower.
        member: MemberId,
    },
    /// Log a notice.
    Notice(RaftNotice),
}

/// A write to disk, which must be atomic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PersistRequest<E> {
    /// Number of the write.
    pub ticket: PersistTicket,
    /// Truncate the log from that index on, before appending.
    pub truncate_from: Option<LogIndex>,
    /// Entries to append.
    pub entries: Vec<E>,
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
}
