//! Operations that repeat a sequence whose first copy is only on disk, or only in the log of the replicator. They wait until
//! it has been read, because a client may have reused the sequence for another operation. Meanwhile, the later proposals of
//! their streams wait as well.
//!
//! A repeated idempotency key takes the same way if its stored hash may differ only because of a trace context.

use std::collections::{BTreeMap, VecDeque};

use raftlog_raft::ids::{LogIndex, OperationIndex, RequestId, Term};
use raftlog_time::MonotonicTime;

use super::Replica;
use super::waiting::FinalRefusal;
use crate::entry::{Entry, Operations, SessionStamp};
use crate::keys::KeyUse;
use crate::proposal::{ClientEffect, Proposal, Refusal, Request, StreamId};
use crate::session;

/// Maximum number of operations that wait for the disk. Clients retry further operations.
const REPEATS_MAX: usize = 64;
/// Maximum number of operations that wait for the replicator. It is higher, because they keep only a hash.
const COMPACTED_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// The operations that wait for the disk, with their data.
    on_disk: BTreeMap<RequestId, (Repeat, Operations)>,
    /// The operations that wait for the replicator, with their hashes with and without trace contexts. A replicator of 0.3.0 answers
    /// with the first kind.
    compacted: BTreeMap<RequestId, (Repeat, [u64; 2])>,
    /// The later proposals of each stream with such an operation, in order. A stream waits exactly while it has a queue here, even an empty
    /// one.
    pub(super) held_back: BTreeMap<StreamId, VecDeque<Proposal>>,
}

#[derive(Debug)]
struct Repeat {
    /// The leader's term: in a later term, another operation may have replaced the first copy.
    term: Term,
    stream: Option<StreamId>,
    /// The operation that was appended under the sequence or the key.
    first: OperationIndex,
    /// The use of the key; `None` in a session.
    key: Option<KeyUse>,
}

/// How the operation that a session has appended under a sequence compares with a repetition.
#[derive(Clone, Copy)]
pub(super) enum FirstCopy {
    Equal,
    /// The client only asks for the index of the committed operation, whatever its data are.
    NotCompared,
    /// Its entry has to be read from disk.
    OnDisk(LogIndex),
    /// Only the replicator may still have it.
    Compacted,
}

impl Replica {
    /// Compares an operation with that which its session has appended under the same sequence.
    pub(super) fn compare_with_first(
        &self,
        first: OperationIndex,
        stamp: &SessionStamp,
        operations: &Operations,
    ) -> Result<FirstCopy, Refusal> {
        // Clients look for their last sequence with requests that are never appended, whatever their operation is.
        let only_asks = session::acknowledges_own_sequence(stamp);
        // A snapshot does not contain the operations that it covers.
        let Some(at) = self.log().log_index_of(first) else {
            return if only_asks {
                Ok(FirstCopy::NotCompared)
            } else if self.repeats.compacted.len() >= COMPACTED_MAX {
                Err(Refusal::Backpressure)
            } else {
                Ok(FirstCopy::Compacted)
            };
        };
        match self.log().entry(at) {
            Some(entry) if entry.has_operations(operations) => Ok(FirstCopy::Equal),
            _ if only_asks && at <= self.commit() => Ok(FirstCopy::NotCompared),
            _ if only_asks => Err(Refusal::NotAppended(
                "the operation with its sequence is not committed yet",
            )),
            Some(_) => Err(self.sequence_reused(first, at)),
            None if self.repeats.on_disk.len() >= REPEATS_MAX => Err(Refusal::Backpressure),
            None => Ok(FirstCopy::OnDisk(at)),
        }
    }

    /// Another leader may still replace an uncommitted operation, after which the sequence is free again.
    fn sequence_reused(&self, first: OperationIndex, at: LogIndex) -> Refusal {
        if at <= self.commit() {
            Refusal::SequenceReused(first)
        } else {
            Refusal::NotAppended("another operation with its sequence is not committed yet")
        }
    }

    /// Answers a proposal whose sequence its session has used, or begins to compare it with the first copy.
    pub(super) fn take_repeat(
        &mut self,
        proposal: Proposal,
        stream: Option<StreamId>,
        first: OperationIndex,
        copy: FirstCopy,
    ) {
        let id = proposal.id;
        let term = self.term();
        let operations = proposal.operations.expect("only operations have a sequence");
        let repeat = Repeat {
            term,
            stream,
            first,
            key: None,
        };
        match copy {
            FirstCopy::Equal => return self.answer_duplicate(id, first, |_| {}),
            FirstCopy::NotCompared => return self.answer_not_compared(id, first),
            FirstCopy::OnDisk(at) => self.ask_for_entry(id, repeat, operations, at),
            FirstCopy::Compacted => self.ask_for_hash(id, repeat, &operations),
        }
        self.repeats
            .held_back
            .extend(stream.map(|stream| (stream, VecDeque::new())));
    }

    /// Compares a proposal with the submission that has used its key. Its stream does not wait, because neither outcome ends a stream.
    pub(super) fn compare_with_key_use(
        &mut self,
        now: MonotonicTime,
        proposal: Proposal,
        stream: Option<StreamId>,
        used: KeyUse,
    ) {
        let id = proposal.id;
        let operations = proposal.operations.expect("only operations have a key");
        let repeat = Repeat {
            term: self.term(),
            stream: None,
            first: used.first,
            key: Some(used),
        };
        let at = self.log().log_index_of(used.first);
        if let Some(entry) = at.and_then(|at| self.log().entry(at)) {
            let is_same = entry.has_operations(&operations);
            return self.answer_repeat(now, id, &repeat, Some(is_same));
        }
        match at {
            Some(at) if self.repeats.on_disk.len() < REPEATS_MAX => {
                self.ask_for_entry(id, repeat, operations, at);
            }
            None if self.repeats.compacted.len() < COMPACTED_MAX => {
                self.ask_for_hash(id, repeat, &operations);
            }
            _ => self.refuse(id, stream, Refusal::Backpressure),
        }
    }

    fn ask_for_entry(&mut self, id: RequestId, repeat: Repeat, operations: Operations, at: LogIndex) {
        self.repeats.on_disk.insert(id, (repeat, operations));
        self.raft.emit(ClientEffect::ReadFirstCopy { id, at });
    }

    fn ask_for_hash(&mut self, id: RequestId, repeat: Repeat, operations: &Operations) {
        self.raft.emit(ClientEffect::HashFirstCopy {
            id,
            first: repeat.first,
        });
        let whole = operations.content_hash();
        let untraced = operations.untraced().map_or(whole, |rest| rest.content_hash());
        self.repeats.compacted.insert(id, (repeat, [whole, untraced]));
    }

    /// Takes the entry that was read from disk for [`ClientEffect::ReadFirstCopy`]; `None` if the log has been
    /// compacted meanwhile.
    pub fn first_copy_read(&mut self, now: MonotonicTime, id: RequestId, entry: Option<&Entry>) {
        self.raft.expire(now);
        let Some((repeat, operations)) = self.repeats.on_disk.remove(&id) else {
            return;
        };
        if entry.is_none() && self.is_leader() && self.term() == repeat.term {
            self.ask_for_hash(id, repeat, &operations);
        } else {
            self.answer_repeat(
                now,
                id,
                &repeat,
                entry.map(|entry| entry.has_operations(&operations)),
            );
        }
    }

    /// Takes the replicator's answer to [`ClientEffect::HashFirstCopy`]; `None` if it does not have the operation, or does not answer.
    pub fn first_copy_hashed(&mut self, now: MonotonicTime, id: RequestId, hash: Option<u64>) {
        self.raft.expire(now);
        if let Some((repeat, own)) = self.repeats.compacted.remove(&id) {
            self.answer_repeat(now, id, &repeat, hash.map(|hash| own.contains(&hash)));
        }
    }

    /// Answers a repetition after the comparison, and continues its stream. `is_same` is `None` if the first copy, which is then committed,
    /// cannot be read any more.
    fn answer_repeat(&mut self, now: MonotonicTime, id: RequestId, repeat: &Repeat, is_same: Option<bool>) {
        let Repeat {
            term,
            stream,
            first,
            key,
        } = *repeat;
        let held_back = stream.and_then(|stream| self.repeats.held_back.remove(&stream));
        // A stream that has ended meanwhile is already forgotten.
        let stream = stream.filter(|_| held_back.is_some());
        match (key, is_same) {
            _ if !self.is_leader() || self.term() != term => self.refuse(id, stream, Refusal::LeadershipLost),
            (Some(used), Some(true)) => {
                self.answer_duplicate(id, first, |committed| committed.time = used.time);
            }
            // Without the first copy, the different hashes of the content decide.
            (Some(_), _) => {
                self.refuse_for_good(now, id, FinalRefusal::key_reused(first));
                self.raft.report_confirmation();
            }
            (None, None) => self.answer_not_compared(id, first),
            (None, Some(true)) => self.answer_duplicate(id, first, |_| {}),
            (None, Some(false)) => {
                let refusal = match self.log().log_index_of(first) {
                    Some(at) => self.sequence_reused(first, at),
                    None => Refusal::SequenceReused(first),
                };
                self.refuse(id, stream, refusal);
            }
        }
        let mut rest = held_back.unwrap_or_default();
        while let Some(proposal) = rest.pop_front() {
            self.submit(
                now,
                Request {
                    stream,
                    ..Request::of([proposal])
                },
            );
            // A stream that repeats its window waits again at each operation. The rest goes back as a whole.
            if let Some(waiting) = stream.and_then(|stream| self.repeats.held_back.get_mut(&stream)) {
                assert!(
                    waiting.is_empty(),
                    "a stream that has just begun to wait holds nothing back"
                );
                *waiting = rest;
                return;
            }
        }
    }
}
