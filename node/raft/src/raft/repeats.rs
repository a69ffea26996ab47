//! Operations that repeat a sequence whose first copy is only on disk, or only in the log of the replicator. They wait until
//! it has been read, because a client may have reused the sequence for another operation. Meanwhile, the later proposals of
//! their streams wait as well.

use std::collections::{BTreeMap, VecDeque};

use super::Raft;
use crate::effect::{Effect, Proposal, Refusal, RequestId, StreamId};
use crate::entry::{Entry, Operations};
use crate::ids::{OperationIndex, Term};
use raftlog_time::Time;

/// Maximum number of operations that wait for their first copy. Clients retry further operations.
const REPEATS_MAX: usize = 64;
/// Likewise for those that wait for the replicator. They keep only a hash.
const COMPACTED_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// Those that wait for the disk, with their data.
    by_request: BTreeMap<RequestId, (Repeat, Operations)>,
    /// Those that wait for the replicator, with the hash of their data.
    compacted: BTreeMap<RequestId, (Repeat, u64)>,
    /// The later proposals of each stream with such an operation, in order.
    held_back: BTreeMap<StreamId, VecDeque<Proposal>>,
}

#[derive(Debug)]
struct Repeat {
    /// The leader's term: in a later term, another operation may have replaced the first copy.
    term: Term,
    stream: Option<StreamId>,
    /// The operation that the session has appended under the sequence.
    first: OperationIndex,
}

impl Repeats {
    pub(super) fn is_full(&self) -> bool {
        self.by_request.len() >= REPEATS_MAX
    }

    pub(super) fn is_full_of_compacted(&self) -> bool {
        self.compacted.len() >= COMPACTED_MAX
    }

    /// Returns the proposal, unless it has to wait for an earlier proposal of its stream.
    pub(super) fn hold_back(&mut self, proposal: Proposal) -> Option<Proposal> {
        let stream = proposal.stream.and_then(|stream| self.held_back.get_mut(&stream));
        match stream {
            None => Some(proposal),
            Some(held_back) => {
                held_back.push_back(proposal);
                None
            }
        }
    }

    /// An operation waits for its first copy.
    pub(super) fn begin(
        &mut self,
        term: Term,
        id: RequestId,
        stream: Option<StreamId>,
        first: OperationIndex,
        operations: Operations,
    ) {
        self.by_request
            .insert(id, (Repeat { term, stream, first }, operations));
        self.held_back
            .extend(stream.map(|stream| (stream, VecDeque::new())));
    }

    /// An operation waits for the hash of its first copy.
    pub(super) fn begin_compacted(
        &mut self,
        term: Term,
        id: RequestId,
        stream: Option<StreamId>,
        first: OperationIndex,
        operations: &Operations,
    ) {
        self.compacted
            .insert(id, (Repeat { term, stream, first }, operations.content_hash()));
        self.held_back
            .extend(stream.map(|stream| (stream, VecDeque::new())));
    }

    /// The proposals of a stream that had to wait; `None` if there was no reason to wait.
    pub(super) fn release(&mut self, stream: StreamId) -> Option<VecDeque<Proposal>> {
        self.held_back.remove(&stream)
    }
}

impl Raft {
    /// Takes the entry that was read from disk for [`crate::effect::Effect::ReadFirstCopy`]; `None` if the log has been
    /// compacted meanwhile.
    pub fn first_copy_read(&mut self, now: Time, id: RequestId, entry: Option<&Entry>) {
        self.expire(now);
        let Some((repeat, operations)) = self.repeats.by_request.remove(&id) else {
            return;
        };
        if entry.is_none() && self.is_leader() && self.term() == repeat.term {
            let first = repeat.first;
            self.repeats
                .compacted
                .insert(id, (repeat, operations.content_hash()));
            self.effects.push(Effect::HashFirstCopy { id, first });
        } else {
            self.answer_repeat(
                now,
                id,
                &repeat,
                entry.map(|entry| entry.has_operations(&operations)),
            );
        }
    }

    /// Takes the replicator's answer to [`Effect::HashFirstCopy`]; `None` if it does not have the operation, or does not answer.
    pub fn first_copy_hashed(&mut self, now: Time, id: RequestId, hash: Option<u64>) {
        self.expire(now);
        if let Some((repeat, own)) = self.repeats.compacted.remove(&id) {
            self.answer_repeat(now, id, &repeat, hash.map(|hash| hash == own));
        }
    }

    /// `is_same` is `None` if the first copy, which is then committed, cannot be read any more.
    fn answer_repeat(&mut self, now: Time, id: RequestId, repeat: &Repeat, is_same: Option<bool>) {
        let Repeat { term, stream, first } = *repeat;
        let held_back = stream.and_then(|stream| self.repeats.release(stream));
        if !self.is_leader() || self.term() != term {
            self.refuse(
                id,
                stream.filter(|_| held_back.is_some()),
                Refusal::LeadershipLost,
            );
        } else if is_same.is_none() {
            self.answer_not_compared(first, id);
        } else if is_same == Some(true) {
            self.answer_duplicate(first, id);
        } else {
            // A stream that has ended meanwhile is already forgotten.
            let stream = stream.filter(|_| held_back.is_some());
            let refusal = match self.log.log_index_of(first) {
                Some(at) => self.sequence_reused(first, at),
                None => Refusal::SequenceReused(first),
            };
            self.refuse(id, stream, refusal);
        }
        let mut rest = held_back.unwrap_or_default();
        while let Some(proposal) = rest.pop_front() {
            self.propose(now, proposal);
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
