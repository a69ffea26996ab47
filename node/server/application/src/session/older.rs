//! A member's own records of the sequences that sessions have forgotten.
//!
//! Many requests of a session may be in progress at the same time, through several nodes. So a sequence may arrive after
//! more than [`RESPONSES_PER_SESSION_MAX`](super::RESPONSES_PER_SESSION_MAX) higher sequences were appended. These records
//! tell whether it was appended too. If it was not, the leader appends it: every member then forgets it at once, by the
//! same rule as any other, so that members without records still agree.
//!
//! The records are no part of the replicated state. Each member keeps its own, from the beginning of its log on, within
//! a limit. A sequence without a record remains forgotten.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_model::ids::LogIndex;
use raftlog_model::submission::ClientSessionSequence;

use super::responses::SessionResponses;
use super::{SESSION_BYTES, SessionSequenceStatus, SessionUndo};

/// Limit on the approximate memory of all records, in bytes: enough for millions of operations.
const BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
pub(crate) struct OlderSessionResponses {
    by_id: BTreeMap<Arc<str>, SessionHistory>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct SessionHistory {
    last_use: LogIndex,
    /// Of the forgotten sequences from this sequence on, exactly those in `responses` were appended.
    complete_from: u64,
    responses: SessionResponses,
}

impl Default for OlderSessionResponses {
    fn default() -> Self {
        Self::with_limit(BYTES_MAX)
    }
}

impl OlderSessionResponses {
    /// No records, with that limit.
    pub(crate) fn with_limit(bytes_max: usize) -> Self {
        Self {
            by_id: BTreeMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Approximate memory that the records take, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether to append an operation whose session has forgotten its sequence.
    pub(crate) fn sequence_status(&self, stamp: &ClientSessionSequence) -> SessionSequenceStatus {
        match self.by_id.get(&stamp.client_id) {
            Some(older) if stamp.sequence >= older.complete_from => {
                let index = older.responses.get(stamp.sequence);
                index.map_or(SessionSequenceStatus::New, SessionSequenceStatus::Duplicate)
            }
            _ => SessionSequenceStatus::Forgotten,
        }
    }

    /// Records the change of a session by the entry at log index `at`.
    pub(crate) fn applied(&mut self, at: LogIndex, change: &SessionUndo) {
        if let Some((evicted, _)) = &change.evicted {
            self.remove(evicted);
        }
        let forgotten_before = change.before.map_or(0, |(_, remembers_from)| remembers_from);
        let acknowledged = change.unacknowledged_from;
        if change.remembers_from <= acknowledged {
            // The client needs none of the forgotten responses.
            self.remove(&change.client_id);
            return;
        }
        if !self.by_id.contains_key(&change.client_id) {
            if change.remembers_from == forgotten_before {
                return;
            }
            let older = SessionHistory {
                last_use: at,
                complete_from: forgotten_before,
                responses: SessionResponses::default(),
            };
            self.bytes += older.bytes(&change.client_id);
            self.by_id.insert(Arc::clone(&change.client_id), older);
        }
        if let Some(older) = self.by_id.get_mut(&change.client_id) {
            self.bytes -= older.responses.bytes();
            older.last_use = at;
            older.complete_from = older.complete_from.max(acknowledged);
            older.responses.drop_below(older.complete_from);
            for &(sequence, index) in &change.dropped {
                if sequence >= older.complete_from {
                    older.responses.insert(sequence, index);
                }
            }
            self.bytes += older.responses.bytes();
        }
        self.free_space();
    }

    /// Undoes the latest change that has not been undone.
    pub(crate) fn reverted(&mut self, change: &SessionUndo) {
        if change.before.is_none() {
            self.remove(&change.client_id);
        } else if let Some(older) = self.by_id.get_mut(&change.client_id) {
            self.bytes -= older.responses.bytes();
            for &(sequence, _) in &change.dropped {
                older.responses.remove(sequence);
            }
            self.bytes += older.responses.bytes();
        }
    }

    /// All sessions were dropped.
    pub(crate) fn clear(&mut self) {
        *self = Self::with_limit(self.bytes_max);
    }

    /// Drops the record of a session, which remains forgotten.
    pub(crate) fn remove(&mut self, client_id: &str) {
        if let Some(older) = self.by_id.remove(client_id) {
            self.bytes -= older.bytes(client_id);
        }
    }

    /// Drops the records of the sessions that were used least recently, or the lower half of the only record. It drops
    /// much at once, so that this is rare.
    fn free_space(&mut self) {
        while self.bytes > self.bytes_max {
            let mut uses: Vec<LogIndex> = self.by_id.values().map(|older| older.last_use).collect();
            let middle = uses.len() / 2;
            if middle == 0 {
                for older in self.by_id.values_mut() {
                    older.complete_from = older.responses.drop_half().unwrap_or(u64::MAX);
                }
                self.by_id.retain(|_, older| older.responses.len() > 0);
            } else {
                let kept_from = *uses.select_nth_unstable(middle).1;
                self.by_id.retain(|_, older| older.last_use >= kept_from);
            }
            self.bytes = self.by_id.iter().map(|(id, older)| older.bytes(id)).sum();
        }
    }
}

impl SessionHistory {
    /// Approximate memory of the record for the session with that ID, in bytes.
    fn bytes(&self, id: &str) -> usize {
        SESSION_BYTES + id.len() + self.responses.bytes()
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::{OperationIndex, Term};
    use raftlog_raft::message::LogPosition;
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::consensus::ReplicaLog;
    use crate::entry::{Payload, PlainOperation};
    use crate::replicated_state::ReplicatedState;

    fn stamp(client: u64, sequence: u64, acknowledged_through: u64) -> ClientSessionSequence {
        ClientSessionSequence {
            client_id: format!("client-{client}").into(),
            sequence,
            acknowledged_through,
        }
    }

    /// Appends an operation, and returns the index of its entry.
    fn append(log: &mut ReplicaLog, stamp: ClientSessionSequence) -> LogIndex {
        let operation = PlainOperation {
            data: "op".into(),
            session: Some(stamp),
        };
        let at = log.last().index + 1;
        let entry = log
            .replicated_state()
            .next_entry(at, Term(1), Payload::Operation(operation));
        log.push(entry);
        at
    }

    /// The operation index of every sequence that was appended, by client.
    type AppendedSequences = BTreeMap<(u64, u64), (LogIndex, OperationIndex)>;

    /// Clients submit sequences in any order, each many times, while the end of the log is truncated now and then.
    fn run(
        seed: u64,
        log: &mut ReplicaLog,
        mut check: impl FnMut(SessionSequenceStatus, Option<OperationIndex>),
    ) -> AppendedSequences {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut appended = AppendedSequences::new();
        for _ in 0..20_000 {
            let client = random.random_range(0..2);
            let sequence = random.random_range(0..3_000);
            let stamp = stamp(client, sequence, 0);
            let known = appended.get(&(client, sequence)).map(|&(_, index)| index);
            let verdict = log.state().sequence_status(&stamp);
            check(verdict, known);
            if verdict == SessionSequenceStatus::New {
                let at = append(log, stamp);
                let index = log.replicated_state().operation_index;
                appended.insert((client, sequence), (at, index));
            }
            if random.random_ratio(1, 500) {
                log.commit_to(LogIndex(
                    random.random_range(log.committed().0..=log.last().index.0),
                ));
                if log.committed() < log.last().index {
                    let from = LogIndex(random.random_range(log.committed().0 + 1..=log.last().index.0));
                    log.truncate(from);
                    appended.retain(|_, (at, _)| *at < from);
                }
            }
        }
        appended
    }

    #[test]
    fn late_sequences_are_appended_exactly_once() {
        for seed in 0..4 {
            let mut log = ReplicaLog::new(ReplicatedState::default(), 1 << 20);
            let appended = run(seed, &mut log, |verdict, known| {
                assert_eq!(
                    verdict,
                    known.map_or(SessionSequenceStatus::New, SessionSequenceStatus::Duplicate),
                    "seed {seed}"
                );
            });
            assert!(appended.len() > 4_000, "{}", appended.len());
        }
    }

    /// A member that has not seen the whole log, or lacks memory, knows less, and then neither appends nor responds with an index.
    #[test]
    fn sequences_without_a_record_stay_forgotten() {
        let mut log = ReplicaLog::new(ReplicatedState::default(), 1 << 20);
        log.state_mut().limit_older_responses(2_000);
        let mut forgotten = 0;
        let mut answered = 0;
        let appended = run(1, &mut log, |verdict, known| match verdict {
            SessionSequenceStatus::Forgotten => forgotten += 1,
            verdict => {
                answered += 1;
                assert_eq!(
                    verdict,
                    known.map_or(SessionSequenceStatus::New, SessionSequenceStatus::Duplicate)
                );
            }
        });
        assert!(forgotten > 1_000 && answered > 1_000, "{forgotten} {answered}");
        assert!(log.state().older_responses_bytes() <= 2_000);

        let position = LogPosition {
            index: log.last().index,
            term: Term(1),
        };
        let restored = ReplicaLog::after_snapshot(position, log.replicated_state().clone(), 0);
        for (&(client, sequence), &(_, index)) in &appended {
            let verdict = restored.state().sequence_status(&stamp(client, sequence, 0));
            assert!(
                [
                    SessionSequenceStatus::Forgotten,
                    SessionSequenceStatus::Duplicate(index)
                ]
                .contains(&verdict),
                "{verdict:?}"
            );
        }
    }

    #[test]
    fn acknowledged_sequences_stay_forgotten() {
        let mut log = ReplicaLog::new(ReplicatedState::default(), 1 << 20);
        for sequence in (1..=4_000).filter(|sequence| sequence % 2 == 0) {
            append(&mut log, stamp(0, sequence, 0));
        }
        let verdict = |log: &ReplicaLog, sequence| log.state().sequence_status(&stamp(0, sequence, 0));
        assert_eq!(
            [100, 101, 901].map(|at| verdict(&log, at)),
            [
                SessionSequenceStatus::Duplicate(OperationIndex(50)),
                SessionSequenceStatus::New,
                SessionSequenceStatus::New
            ]
        );
        // Clients look for their last sequence with operations that acknowledge themselves.
        assert_eq!(
            log.state().sequence_status(&stamp(0, 100, 100)),
            SessionSequenceStatus::Forgotten
        );
        append(&mut log, stamp(0, 4_001, 900));
        assert_eq!(
            [100, 101, 900, 901, 902].map(|at| verdict(&log, at)),
            [
                SessionSequenceStatus::Forgotten,
                SessionSequenceStatus::Forgotten,
                SessionSequenceStatus::Forgotten,
                SessionSequenceStatus::New,
                SessionSequenceStatus::Duplicate(OperationIndex(451))
            ]
        );
        append(&mut log, stamp(0, 4_002, 4_001));
        assert_eq!(verdict(&log, 901), SessionSequenceStatus::Forgotten);
        assert_eq!(log.state().older_responses_bytes(), 0);
    }

    /// A client ID of the client's own choice is new again after the eviction of its session.
    #[test]
    fn evicted_session_leaves_no_record() {
        let replicated_state = ReplicatedState {
            sessions: crate::session::SessionTable::with_limit(1),
            ..ReplicatedState::default()
        };
        let mut log = ReplicaLog::new(replicated_state, 1 << 20);
        for sequence in 0..2_000 {
            append(&mut log, stamp(0, sequence, 0));
        }
        assert_eq!(
            log.state().sequence_status(&stamp(0, 5, 0)),
            SessionSequenceStatus::Duplicate(OperationIndex(6))
        );
        append(&mut log, stamp(1, 0, 0));
        assert_eq!(
            (
                log.state().sessions_evicted(),
                log.state().older_responses_bytes()
            ),
            (1, 0)
        );
        assert_eq!(
            log.state().sequence_status(&stamp(0, 5, 0)),
            SessionSequenceStatus::New
        );
    }
}
