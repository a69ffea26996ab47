//! The limit on the memory of all sessions.
//!
//! Every member keeps the same sessions, because that follows from the log. They need not remember the same responses: a member that has
//! forgotten a response rejects the repeated operation, so it can never be appended twice. So each member applies this limit for itself,
//! and may run next to a version without it.
//!
//! In detail, let a member have forgotten more than the log demands. It then knows exactly the responses from its
//! `remembers_from` on, and this holds after every further entry. So a sequence that is new to it was never appended.

use std::sync::Arc;

use raftlog_model::ids::LogIndex;

use super::{ClientSession, RESPONSES_PER_SESSION_MAX, SessionTable};

/// Limit on the approximate memory of all sessions, in bytes for each session that may be kept.
pub(super) const BYTES_PER_SESSION: usize = 1_024;
/// A session keeps the responses to this many of its highest sequences in any case: clients repeat their last requests.
const RESPONSES_KEPT: usize = 16;
/// A session keeps all its responses if they take at most this many bytes. [`RESPONSES_KEPT`] scattered responses may take as much, so
/// forgetting would gain nothing.
const RESPONSE_BYTES_KEPT: usize = 400;

const _: () = assert!(RESPONSES_KEPT < RESPONSES_PER_SESSION_MAX);

impl SessionTable {
    /// Limit on [`SessionTable::bytes`]. Only sessions that uncommitted entries have used may exceed it.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    #[cfg(test)]
    pub(crate) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// If the sessions take too much memory, forgets responses of the least recently used session that has many, and returns its ID. Call
    /// it until it returns `None`.
    ///
    /// `committed` is the commit index. No later change of these sessions can be undone any more.
    pub(crate) fn forget_responses(&mut self, committed: LogIndex) -> Option<Arc<str>> {
        while self.bytes > self.bytes_max {
            let mut later = self.by_use.range(self.trimmed_through + 1..);
            let (&used, id) = later.next().filter(|&(&used, _)| used <= committed)?;
            self.trimmed_through = used;
            let session = self.by_id.get_mut(id).expect("every used session exists");
            let before = session.responses.bytes();
            if before > RESPONSE_BYTES_KEPT && session.keep_highest(RESPONSES_KEPT) {
                self.bytes = self.bytes + session.responses.bytes() - before;
                return Some(Arc::clone(id));
            }
        }
        None
    }
}

impl ClientSession {
    /// Forgets all but the responses to the `kept` highest sequences. Returns false if there are no others.
    fn keep_highest(&mut self, kept: usize) -> bool {
        let excess = self.responses.len().saturating_sub(kept);
        let mut responses = self.responses.iter().skip(excess.saturating_sub(1));
        let Some((highest_forgotten, _)) = responses.next().filter(|_| excess > 0) else {
            return false;
        };
        let responses = Arc::new(responses.collect());
        self.responses = responses;
        // A higher sequence is kept, so this is no overflow.
        self.remembers_from = highest_forgotten + 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::{OperationIndex, Term};
    use raftlog_model::submission::{CLIENT_ID_BYTES_MAX, ClientSessionSequence};
    use raftlog_raft::message::LogPosition;
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::consensus::ReplicaLog;
    use crate::entry::{LogEntry, Payload, PlainOperation};
    use crate::replicated_state::ReplicatedState;
    use crate::session::{SESSIONS_MAX, SessionSequenceStatus};

    fn stamp(client_id: &str, sequence: u64) -> ClientSessionSequence {
        ClientSessionSequence {
            client_id: client_id.into(),
            sequence,
            acknowledged_through: 0,
        }
    }

    fn operation(stamp: ClientSessionSequence) -> Payload {
        Payload::Operation(PlainOperation {
            data: "op".into(),
            session: Some(stamp),
        })
    }

    fn log_that_keeps(sessions: usize) -> ReplicaLog {
        let replicated_state = ReplicatedState {
            sessions: SessionTable::with_limit(sessions),
            ..ReplicatedState::default()
        };
        ReplicaLog::new(replicated_state, 1 << 20)
    }

    fn append(log: &mut ReplicaLog, stamp: ClientSessionSequence) -> LogEntry {
        let at = log.last().index + 1;
        let entry = log.replicated_state().next_entry(at, Term(1), operation(stamp));
        log.push(entry.clone());
        entry
    }

    /// The worst clients: long IDs, and sequences and indexes that take the most memory.
    #[test]
    fn sessions_take_at_most_the_limit() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut sessions = SessionTable::with_limit(100);
        let mut at = LogIndex(0);
        for client in 0..300 {
            let id = format!("{client:0>CLIENT_ID_BYTES_MAX$}");
            for _ in 0..200 {
                at += 1;
                sessions.append(&stamp(&id, random.random()), at, OperationIndex(random.random()));
                while sessions.forget_responses(at).is_some() {}
                assert!(
                    sessions.bytes() <= sessions.bytes_max(),
                    "{} bytes",
                    sessions.bytes()
                );
            }
        }
        assert_eq!(
            sessions.len(),
            100,
            "the number of sessions depends on the log alone"
        );
        assert_eq!(sessions.bytes(), sessions.counted_bytes());
        assert_eq!(SessionTable::default().bytes_max(), SESSIONS_MAX * 1_024);
    }

    /// The responses of a streamed session are a run, which takes a few bytes: there is nothing to gain.
    #[test]
    fn sessions_with_runs_forget_nothing() {
        let mut log = log_that_keeps(4);
        for (client, step) in [("streamed", 1), ("b", 2), ("c", 2), ("d", 2)] {
            for sequence in 0..1_000 {
                append(&mut log, stamp(client, sequence * step));
            }
        }
        log.commit_to(log.last().index);
        assert!(log.state().session_responses_forgotten() > 0);
        assert_eq!(
            log.state().sequence_status(&stamp("streamed", 0)),
            SessionSequenceStatus::Duplicate(OperationIndex(1))
        );
    }

    #[test]
    fn least_recently_used_sessions_forget_first() {
        let mut log = log_that_keeps(4);
        for (client, sequences) in [("a", 0..1_000), ("b", 0..10), ("c", 0..1_000), ("d", 0..200)] {
            // Every second sequence, which prevents runs.
            for sequence in sequences {
                append(&mut log, stamp(client, sequence * 2));
            }
        }
        assert_eq!(
            log.state().session_responses_forgotten(),
            0,
            "nothing is committed"
        );
        log.commit_to(log.last().index);
        let verdict = |client, sequence| log.state().sequence_status(&stamp(client, sequence));
        assert_eq!(log.state().session_responses_forgotten(), 2, "a and c");
        assert_eq!(verdict("a", 0), SessionSequenceStatus::Forgotten);
        assert_eq!(verdict("a", 983 * 2), SessionSequenceStatus::Forgotten);
        assert_eq!(
            verdict("a", 984 * 2),
            SessionSequenceStatus::Duplicate(OperationIndex(985))
        );
        assert_eq!(verdict("a", 1_000 * 2), SessionSequenceStatus::New);
        assert_eq!(
            verdict("b", 0),
            SessionSequenceStatus::Duplicate(OperationIndex(1_001))
        );
        assert_eq!(verdict("c", 0), SessionSequenceStatus::Forgotten);
        assert_eq!(
            verdict("d", 0),
            SessionSequenceStatus::Duplicate(OperationIndex(2_011))
        );
    }

    /// The first member forgets, the second has a version that does not, and the third restores snapshots of the first.
    /// The members lead in turn. No operation is appended twice, and all keep the same sessions.
    #[test]
    fn members_that_remember_different_answers_agree() {
        let mut forgotten = 0;
        let mut duplicates = 0;
        let mut appended_late = 0;
        for seed in 0..8 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut members = [log_that_keeps(4), log_that_keeps(4), log_that_keeps(4)];
            members[1].state_mut().remember_all_responses();
            // The sequences of the clients, with the operation index of each.
            let mut appended = std::collections::BTreeMap::new();
            let mut highest = [0_u64; 4];
            for _ in 0..20_000 {
                let client = random.random_range(0..4_usize);
                let back = if random.random_ratio(1, 8) { 3_000 } else { 20 };
                let sequence = (highest[client] + 3).saturating_sub(random.random_range(0..back));
                let stamp = stamp(&format!("c{client}"), sequence);
                let leader = random.random_range(0..3_usize);
                let known = appended.get(&(client, sequence)).copied();
                match members[leader].state().sequence_status(&stamp) {
                    SessionSequenceStatus::New => {
                        assert_eq!(known, None, "seed {seed}: member {leader} appends again");
                        appended_late += u64::from(sequence + 20 < highest[client]);
                        highest[client] = highest[client].max(sequence);
                        let entry = append(&mut members[leader], stamp);
                        appended.insert((client, sequence), entry.operation_index);
                        for (_, log) in members.iter_mut().enumerate().filter(|&(at, _)| at != leader) {
                            log.append(entry.clone()).unwrap();
                        }
                    }
                    SessionSequenceStatus::Duplicate(index) => {
                        assert_eq!(known, Some(index), "seed {seed}");
                        duplicates += 1;
                    }
                    SessionSequenceStatus::Forgotten => forgotten += 1,
                    SessionSequenceStatus::Expired => unreachable!("the clients choose their IDs"),
                }
                let last = members[0].last().index;
                if random.random_ratio(1, 50) {
                    for log in &mut members {
                        log.commit_to(LogIndex(random.random_range(log.committed().0..=last.0)));
                    }
                }
                let committed = members.iter().map(ReplicaLog::committed).max().unwrap();
                if random.random_ratio(1, 200) && committed < last {
                    let from = LogIndex(random.random_range(committed.0 + 1..=last.0));
                    let operations = members[0].operation_index_at(from - 1);
                    for log in &mut members {
                        log.truncate(from);
                    }
                    appended.retain(|_, index| *index <= operations);
                }
                if random.random_ratio(1, 2_000) && members[0].committed() == members[0].last().index {
                    members[2] = restored(&members[0]);
                }
                let ids = |log: &ReplicaLog| log.replicated_state().sessions.by_use.clone();
                assert!(members.iter().all(|log| ids(log) == ids(&members[0])));
            }
            assert!(members[0].state().session_responses_forgotten() > 0);
        }
        assert!(
            forgotten > 100 && duplicates > 100 && appended_late > 100,
            "{forgotten} {duplicates} {appended_late}"
        );
    }

    fn restored(log: &ReplicaLog) -> ReplicaLog {
        let position = LogPosition {
            index: log.last().index,
            term: Term(1),
        };
        let mut snapshot = Vec::new();
        log.replicated_state().encode(&mut snapshot);
        let replicated_state = ReplicatedState::decode(snapshot.into(), position.index).unwrap();
        ReplicaLog::after_snapshot(position, replicated_state, 1 << 20)
    }
}
