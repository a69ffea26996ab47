//! The types of consensus, for the entries and attachments of this application.

use raftlog_raft::{effect, log, message};
use raftlog_time::UnixMicros;

use crate::entry::Entry;
use crate::log_state::LogState;
use crate::proposal::ClientEffect;

/// The log of a member.
pub type Log = log::Log<LogState>;
/// A message between members. Its attachment is the sender's wall clock when it sent the message.
pub type Message = message::Message<Entry, WallClock>;
/// The request or response in a [`Message`].
pub type Body = message::Body<Entry>;
/// A leader's request to append entries.
pub type AppendEntries = message::AppendEntries<Entry>;
/// An action for the runtime.
pub type Effect = effect::Effect<Entry, WallClock, ClientEffect>;
/// A write to disk.
pub type Persist = effect::Persist<Entry>;

/// The time of day according to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WallClock {
    /// By the clock of its host.
    pub own: UnixMicros,
    /// By the clock of the cluster, without the jumps that have not lasted. `None` until a leader has set it, and from version 0.2.0.
    pub trusted: Option<UnixMicros>,
}
