//! Client sessions for exactly-once appends (Raft thesis 6.3): the operation index of each (client, sequence).
//!
//! Sessions are part of the replicated state and depend on the log alone, so that every member decides alike. Every
//! change can be undone, for truncated entries. Only the responses of idle sessions may differ: a member forgets them when
//! the sessions take too much memory, see `session/memory.rs`.
//!
//! A *response* is the operation index of one sequence. A session remembers few responses. In addition to the replicated state, each member
//! records the outcome of the sequences below them, as far as its log reaches: see
//! [`ReplicaLogState::sequence_status`](crate::log_state::ReplicaLogState::sequence_status).

mod by_id;
mod encoding;
mod memory;
mod older;
pub mod owner;
mod responses;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use encoding::SessionResponseFormat;
pub(crate) use older::OlderSessionResponses;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_model::submission::ClientSessionSequence;

use by_id::SessionsById;
use responses::SessionResponses;

/// Limit on the responses that one session remembers.
pub const RESPONSES_PER_SESSION_MAX: usize = 1_024;
/// Limit on sessions; the least recently used session is evicted first, in log order.
pub const SESSIONS_MAX: usize = 100_000;

/// Approximate memory of a session apart from its responses and the characters of its ID: its slot in both maps, and the
/// allocator's overhead.
const SESSION_BYTES: usize = 256;

/// Prefix of client IDs that [`opened_id`] creates.
const OPENED_PREFIX: char = '~';

/// The `client_id` of the session that the entry at that term and log index opens.
pub fn opened_id(term: Term, log_index: LogIndex) -> String {
    format!("{OPENED_PREFIX}{:x}.{:x}", term.0, log_index.0)
}

/// The term in which the session was opened; `None` if the client chose the ID itself.
pub fn opened_in(client_id: &str) -> Option<Term> {
    let (term, _) = client_id.strip_prefix(OPENED_PREFIX)?.split_once('.')?;
    u64::from_str_radix(term, 16).ok().map(Term)
}

/// The result of looking up an operation before it is appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionSequenceStatus {
    /// The operation is new: append it.
    New,
    /// A duplicate: the session has appended an operation under this sequence, at that operation index.
    Duplicate(OperationIndex),
    /// The sequence is below those that the session remembers, or acknowledged: never append it, unless it is known that
    /// it was never appended.
    Forgotten,
    /// The session was opened by [`opened_id`] and evicted, or never existed: never append the operation.
    Expired,
}

/// All sessions of a cluster.
#[derive(Debug, Clone)]
pub struct SessionTable {
    /// At most `limit` sessions. Every member evicts the same session at the same entry, so all decide alike about a sequence.
    by_id: SessionsById,
    /// The same sessions by the log index of their last use. An entry uses at most one session, so that index is unique, and it is at
    /// most the index of the last entry that was applied.
    by_use: BTreeMap<LogIndex, Arc<str>>,
    limit: usize,
    /// The approximate memory of all sessions, so 0 exactly if there is none.
    bytes: usize,
    bytes_max: usize,
    /// The sessions last used up to here have few responses left, see [`SessionTable::forget_responses`].
    trimmed_through: LogIndex,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ClientSession {
    last_use: LogIndex,
    /// Shared with equal sessions, see [`SessionTable::share_responses`].
    responses: Arc<SessionResponses>,
    /// Sequences below this sequence are forgotten. All others that have no response were never appended.
    remembers_from: u64,
}

/// The undo record of one change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionUndo {
    client_id: Arc<str>,
    /// The session's `last_use` and `remembers_from` before the change; `None` if the session was new.
    before: Option<(LogIndex, u64)>,
    /// The session's `remembers_from` after the change.
    remembers_from: u64,
    /// Sequences below this sequence are acknowledged by the change.
    unacknowledged_from: u64,
    /// The sequence whose response the change has added, if any.
    inserted: Option<u64>,
    /// The responses that the change has made the session forget. They may include the response for `inserted`.
    dropped: Vec<(u64, OperationIndex)>,
    /// The least recently used session, if it had to make space for this new session.
    evicted: Option<(Arc<str>, ClientSession)>,
}

/// The fields that only account for memory are not compared.
impl PartialEq for SessionTable {
    fn eq(&self, other: &Self) -> bool {
        (self.limit, &self.by_use, &self.by_id) == (other.limit, &other.by_use, &other.by_id)
    }
}

impl Eq for SessionTable {}

impl Default for SessionTable {
    fn default() -> Self {
        Self::with_limit(SESSIONS_MAX)
    }
}

impl SessionTable {
    /// No sessions, with that limit.
    pub fn with_limit(limit: usize) -> Self {
        assert!(limit > 0, "at least one session is kept");
        Self {
            by_id: SessionsById::default(),
            by_use: BTreeMap::new(),
            limit,
            bytes: 0,
            bytes_max: limit.saturating_mul(memory::BYTES_PER_SESSION),
            trimmed_through: LogIndex(0),
        }
    }

    /// Checks what the comments of the fields state, for the state after the entry `last`.
    pub(crate) fn assert_invariants(&self, last: LogIndex) {
        assert_eq!(
            self.by_id.len(),
            self.by_use.len(),
            "each session has a last use of its own"
        );
        assert!(self.len() <= self.limit, "sessions beyond the limit are evicted");
        assert_eq!(
            self.bytes == 0,
            self.is_empty(),
            "the bytes of a session come and go with it"
        );
        let latest = self.by_use.last_key_value();
        assert!(
            latest.is_none_or(|(&used, _)| used <= last),
            "no session was used after the last entry, {last}"
        );
    }

    /// The limit on their number.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Number of sessions.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Approximate memory that they take, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// An empty set with the same limit.
    #[must_use]
    pub fn cleared(&self) -> Self {
        Self::with_limit(self.limit)
    }

    /// Whether there is no session.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The lowest sequence for which a session has a response. Lower sequences need not be forgotten: they may never have been appended.
    pub(crate) fn lowest_sequence(&self, client_id: &str) -> Option<u64> {
        self.by_id.get(client_id)?.responses.first()
    }

    /// Whether to append an operation with that stamp.
    pub fn sequence_status(&self, stamp: &ClientSessionSequence) -> SessionSequenceStatus {
        let Some(session) = self.by_id.get(&stamp.client_id) else {
            return if stamp.client_id.starts_with(OPENED_PREFIX) {
                SessionSequenceStatus::Expired
            } else if acknowledges_own_sequence(stamp) {
                SessionSequenceStatus::Forgotten
            } else {
                SessionSequenceStatus::New
            };
        };
        if let Some(index) = session.responses.get(stamp.sequence) {
            return SessionSequenceStatus::Duplicate(index);
        }
        if session.has_forgotten(stamp.sequence) || acknowledges_own_sequence(stamp) {
            return SessionSequenceStatus::Forgotten;
        }
        SessionSequenceStatus::New
    }

    /// Applies an entry that opens a session.
    pub fn open(&mut self, client_id: Arc<str>, at: LogIndex) -> SessionUndo {
        self.record(client_id, at, None, 0)
    }

    /// Applies the entry at log index `at` with that stamp. `index` is the first operation of the entry, and becomes the response for the
    /// sequence.
    pub fn append(
        &mut self,
        stamp: &ClientSessionSequence,
        at: LogIndex,
        index: OperationIndex,
    ) -> SessionUndo {
        self.record(
            Arc::clone(&stamp.client_id),
            at,
            Some((stamp.sequence, index)),
            stamp.acknowledged_through,
        )
    }

    fn record(
        &mut self,
        client_id: Arc<str>,
        at: LogIndex,
        response: Option<(u64, OperationIndex)>,
        acknowledged_through: u64,
    ) -> SessionUndo {
        let mut undo = SessionUndo {
            client_id,
            before: None,
            remembers_from: 0,
            unacknowledged_from: match acknowledged_through {
                0 => 0,
                through => through.saturating_add(1),
            },
            inserted: None,
            dropped: Vec::new(),
            evicted: None,
        };
        let session = if let Some(session) = self.by_id.get_mut(&undo.client_id) {
            undo.before = Some((session.last_use, session.remembers_from));
            // One copy of the ID is enough for both maps.
            let id = self
                .by_use
                .remove(&session.last_use)
                .expect("every session was used");
            self.bytes -= session.bytes(&id);
            self.by_use.insert(at, id);
            session
        } else {
            if self.by_id.len() >= self.limit {
                undo.evicted = self.evict_oldest();
            }
            self.by_use.insert(at, Arc::clone(&undo.client_id));
            self.by_id
                .insert(Arc::clone(&undo.client_id), ClientSession::default())
        };
        session.last_use = at;
        if let Some((sequence, index)) = response
            && Arc::make_mut(&mut session.responses).insert(sequence, index)
        {
            undo.inserted = Some(sequence);
        }
        session.forget(undo.unacknowledged_from, &mut undo.dropped);
        undo.remembers_from = session.remembers_from;
        self.bytes += session.bytes(&undo.client_id);
        undo
    }

    /// Shares the responses of a session with `later`, if that is the state of a longer log which has not used the session
    /// since. So a member that keeps two states has one copy of the responses of finished clients.
    pub(crate) fn share_responses(&mut self, client_id: &str, later: &Self) {
        if let Some(same) = later.by_id.get(client_id)
            && let Some(session) = self.by_id.get_mut(client_id)
            && session.last_use == same.last_use
        {
            self.bytes -= session.responses.bytes();
            session.responses = Arc::clone(&same.responses);
            session.remembers_from = same.remembers_from;
            self.bytes += session.responses.bytes();
        }
    }

    /// Whether the responses of all sessions are shared.
    #[cfg(test)]
    pub(crate) fn shares_responses(&self, other: &Self) -> bool {
        let mut pairs = self.by_id.iter().zip(other.by_id.iter());
        pairs.all(|((_, session), (_, same))| Arc::ptr_eq(&session.responses, &same.responses))
    }

    /// [`SessionTable::bytes`], counted again.
    #[cfg(test)]
    pub(crate) fn counted_bytes(&self) -> usize {
        self.by_id.iter().map(|(id, session)| session.bytes(id)).sum()
    }

    fn evict_oldest(&mut self) -> Option<(Arc<str>, ClientSession)> {
        let (_, id) = self.by_use.pop_first()?;
        let session = self.by_id.remove(&id)?;
        self.bytes -= session.bytes(&id);
        Some((id, session))
    }

    /// Undoes the latest change that has not been undone.
    pub fn revert(&mut self, undo: SessionUndo) {
        let session = self
            .by_id
            .get_mut(&undo.client_id)
            .expect("an undone change has a session");
        self.by_use.remove(&session.last_use);
        self.bytes -= session.bytes(&undo.client_id);
        match undo.before {
            None => {
                self.by_id.remove(&undo.client_id);
            }
            Some((last_use, remembers_from)) => {
                let responses = Arc::make_mut(&mut session.responses);
                if let Some(sequence) = undo.inserted {
                    responses.remove(sequence);
                }
                for (sequence, index) in undo.dropped {
                    if Some(sequence) != undo.inserted {
                        responses.insert(sequence, index);
                    }
                }
                session.last_use = last_use;
                session.remembers_from = remembers_from;
                self.bytes += session.bytes(&undo.client_id);
                self.trimmed_through = self.trimmed_through.min(last_use.saturating_sub(1));
                self.by_use.insert(last_use, undo.client_id);
            }
        }
        if let Some((id, session)) = undo.evicted {
            self.bytes += session.bytes(&id);
            self.trimmed_through = self.trimmed_through.min(session.last_use.saturating_sub(1));
            self.by_use.insert(session.last_use, Arc::clone(&id));
            self.by_id.insert(id, session);
        }
    }
}

impl SessionUndo {
    /// Whether the change evicted another session.
    pub(crate) fn has_evicted(&self) -> bool {
        self.evicted.is_some()
    }
}

impl ClientSession {
    /// Approximate memory of the session with that ID, in bytes.
    fn bytes(&self, id: &str) -> usize {
        SESSION_BYTES + id.len() + self.responses.bytes()
    }

    fn has_forgotten(&self, sequence: u64) -> bool {
        sequence < self.remembers_from
    }

    /// Drops the responses below `unacknowledged_from`, and the lowest responses beyond the limit.
    fn forget(&mut self, unacknowledged_from: u64, dropped: &mut Vec<(u64, OperationIndex)>) {
        self.remembers_from = self.remembers_from.max(unacknowledged_from);
        while let Some(lowest) = self.responses.first() {
            if lowest >= self.remembers_from && self.responses.len() <= RESPONSES_PER_SESSION_MAX {
                break;
            }
            self.remembers_from = self.remembers_from.max(lowest.saturating_add(1));
            Arc::make_mut(&mut self.responses).take_below(self.remembers_from, dropped);
        }
    }
}

/// Whether the client acknowledges the operation that it submits: its response could not be remembered.
pub(crate) fn acknowledges_own_sequence(stamp: &ClientSessionSequence) -> bool {
    stamp.acknowledged_through > 0 && stamp.sequence <= stamp.acknowledged_through
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(client: &str, sequence: u64, acknowledged_through: u64) -> ClientSessionSequence {
        ClientSessionSequence {
            client_id: client.into(),
            sequence,
            acknowledged_through,
        }
    }

    #[test]
    fn duplicate_sequence_returns_the_same_index() {
        let mut sessions = SessionTable::default();
        assert_eq!(
            sessions.sequence_status(&stamp("a", 7, 0)),
            SessionSequenceStatus::New
        );
        sessions.append(&stamp("a", 7, 0), LogIndex(10), OperationIndex(3));
        assert_eq!(
            sessions.sequence_status(&stamp("a", 7, 0)),
            SessionSequenceStatus::Duplicate(OperationIndex(3))
        );
        assert_eq!(
            sessions.sequence_status(&stamp("a", 5, 0)),
            SessionSequenceStatus::New,
            "gaps and any first sequence are allowed"
        );
        assert_eq!(
            sessions.sequence_status(&stamp("b", 7, 0)),
            SessionSequenceStatus::New
        );
    }

    #[test]
    fn acknowledged_responses_are_forgotten() {
        let mut sessions = SessionTable::default();
        for sequence in 1..=5 {
            sessions.append(
                &stamp("a", sequence, 0),
                LogIndex(sequence),
                OperationIndex(sequence),
            );
        }
        sessions.append(&stamp("a", 6, 4), LogIndex(6), OperationIndex(6));
        assert_eq!(
            sessions.sequence_status(&stamp("a", 4, 0)),
            SessionSequenceStatus::Forgotten
        );
        assert_eq!(
            sessions.sequence_status(&stamp("a", 5, 0)),
            SessionSequenceStatus::Duplicate(OperationIndex(5))
        );
        assert_eq!(
            sessions.sequence_status(&stamp("a", 8, 8)),
            SessionSequenceStatus::Forgotten,
            "it would not be remembered"
        );
        assert_eq!(
            sessions.sequence_status(&stamp("new", 8, 8)),
            SessionSequenceStatus::Forgotten
        );
    }

    #[test]
    fn session_remembers_its_highest_sequences() {
        let mut sessions = SessionTable::default();
        let most = RESPONSES_PER_SESSION_MAX as u64;
        for sequence in 10..10 + most {
            sessions.append(
                &stamp("a", sequence, 0),
                LogIndex(sequence),
                OperationIndex(sequence),
            );
        }
        assert_eq!(
            sessions.sequence_status(&stamp("a", 9, 0)),
            SessionSequenceStatus::New,
            "no sequence was dropped yet"
        );
        sessions.append(&stamp("a", 9, 0), LogIndex(10 + most), OperationIndex(10 + most));
        assert_eq!(
            sessions.sequence_status(&stamp("a", 9, 0)),
            SessionSequenceStatus::Forgotten,
            "the table is full of higher sequences"
        );
        sessions.append(
            &stamp("a", 10 + most, 0),
            LogIndex(11 + most),
            OperationIndex(11 + most),
        );
        assert_eq!(
            sessions.sequence_status(&stamp("a", 10, 0)),
            SessionSequenceStatus::Forgotten
        );
        assert_eq!(
            sessions.sequence_status(&stamp("a", 11, 0)),
            SessionSequenceStatus::Duplicate(OperationIndex(11))
        );
    }

    #[test]
    fn sequence_zero_is_valid() {
        let mut sessions = SessionTable::default();
        sessions.append(&stamp("a", 0, 0), LogIndex(1), OperationIndex(1));
        assert_eq!(
            sessions.sequence_status(&stamp("a", 0, 0)),
            SessionSequenceStatus::Duplicate(OperationIndex(1))
        );
        sessions.append(&stamp("a", 1, 0), LogIndex(2), OperationIndex(2));
        assert_eq!(
            sessions.sequence_status(&stamp("a", 0, 0)),
            SessionSequenceStatus::Duplicate(OperationIndex(1)),
            "0 acknowledges nothing"
        );
    }

    #[test]
    fn least_recently_used_session_is_evicted() {
        let mut sessions = SessionTable::with_limit(2);
        let opened: Arc<str> = opened_id(Term(3), LogIndex(1)).into();
        sessions.open(Arc::clone(&opened), LogIndex(1));
        sessions.append(&stamp("b", 1, 0), LogIndex(2), OperationIndex(1));
        sessions.append(&stamp(&opened, 1, 0), LogIndex(3), OperationIndex(2));
        sessions.append(&stamp("c", 1, 0), LogIndex(4), OperationIndex(3));
        assert_eq!(
            sessions.sequence_status(&stamp("b", 1, 0)),
            SessionSequenceStatus::New,
            "a client-chosen ID is new again after its eviction"
        );
        assert_eq!(
            sessions.sequence_status(&stamp(&opened, 1, 0)),
            SessionSequenceStatus::Duplicate(OperationIndex(2))
        );
        sessions.append(&stamp("d", 1, 0), LogIndex(5), OperationIndex(4));
        assert_eq!(
            sessions.sequence_status(&stamp(&opened, 1, 0)),
            SessionSequenceStatus::Expired
        );
    }

    #[test]
    fn unknown_opened_id_is_expired() {
        assert_eq!(
            SessionTable::default().sequence_status(&stamp("~1.1", 1, 0)),
            SessionSequenceStatus::Expired
        );
    }
}
