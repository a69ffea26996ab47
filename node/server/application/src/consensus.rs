//! The types of consensus, for the entries and attachments of this application.

use std::sync::Arc;

use raftlog_raft::{effect, log, message};
use raftlog_time::UnixMicros;

use crate::clock_corrections::ClockJumpHistory;
use crate::entry::LogEntry;
use crate::log_state::ReplicaLogState;
use crate::proposal::ProposalEffect;

/// The log of a member.
pub type ReplicaLog = log::RaftLog<ReplicaLogState>;
/// A message between members. Its attachment is the sender's wall clock when it sent the message.
pub type ReplicaMessage = message::RaftMessage<LogEntry, WallClock>;
/// The request or response in a [`ReplicaMessage`].
pub type ReplicaMessageBody = message::RaftMessageBody<LogEntry>;
/// A leader's request to append entries.
pub type ReplicaAppendEntries = message::AppendEntries<LogEntry>;
/// An action for the runtime.
pub type ReplicaEffect = effect::RaftEffect<LogEntry, WallClock, ProposalEffect>;
/// A write to disk.
pub type ReplicaPersistRequest = effect::PersistRequest<LogEntry>;

/// The time of day according to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WallClock {
    /// By the clock of its host.
    pub own: UnixMicros,
    /// By the clock of the cluster, without the jumps that have not lasted. `None` until a leader has set it.
    pub trusted: Option<UnixMicros>,
    /// The errors of the log time, if there are any. They count only in a leader's request to append entries.
    pub jumps: Option<Arc<ClockJumpHistory>>,
}
