//! Operations that repeat a sequence whose first copy is only on disk. They wait until it has been read, because a client
//! may have reused the sequence for another operation. Meanwhile, the later proposals of their streams wait as well.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Raft;
use crate::effect::{Proposal, Proposed, Refusal, RequestId, StreamId};
use crate::entry::Entry;
use crate::ids::{OperationIndex, Term};
use raftlog_time::Time;

/// Maximum number of operations that wait for their first copy. Clients retry further operations.
const REPEATS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Repeats {
    by_request: BTreeMap<RequestId, Repeat>,
    /// The later proposals of each stream with such an operation, in order.
    held_back: BTreeMap<StreamId, Vec<Proposal>>,
}

#[derive(Debug)]
struct Repeat {
    /// The leader's term: in a later term, another operation may have replaced the first copy.
    term: Term,
    stream: Option<StreamId>,
    /// The operation that the session has appended under the sequence.
    first: OperationIndex,
    data: Bytes,
}

impl Repeats {
    pub(super) fn is_full(&self) -> bool {
        self.by_request.len() >= REPEATS_MAX
    }

    /// Returns the proposal, unless it has to wait for an earlier proposal of its stream.
    pub(super) fn hold_back(&mut self, proposal: Proposal) -> Option<Proposal> {
        let stream = proposal.stream.and_then(|stream| self.held_back.get_mut(&stream));
        match stream {
            None => Some(proposal),
            Some(held_back) => {
                held_back.push(proposal);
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
        proposed: Proposed,
    ) {
        if let Proposed::Operation(operation) = proposed {
            let data = operation.data;
            let repeat = Repeat {
                term,
                stream,
                first,
                data,
            };
            self.by_request.insert(id, repeat);
            self.held_back.extend(stream.map(|stream| (stream, Vec::new())));
        }
    }

    /// The proposals of a stream that had to wait; `None` if there was no reason to wait.
    pub(super) fn release(&mut self, stream: StreamId) -> Option<Vec<Proposal>> {
        self.held_back.remove(&stream)
    }
}

impl Raft {
    /// Takes the entry that was read from disk for [`crate::effect::Effect::ReadFirstCopy`]; `None` if the log has been
    /// compacted meanwhile.
    pub fn first_copy_read(&mut self, now: Time, id: RequestId, entry: Option<&Entry>) {
        self.expire(now);
        let Some(repeat) = self.repeats.by_request.remove(&id) else {
            return;
        };
        let Repeat {
            term,
            stream,
            first,
            data,
        } = repeat;
        let held_back = stream.and_then(|stream| self.repeats.release(stream));
        if !self.is_leader() || self.term() != term {
            self.refuse(
                id,
                stream.filter(|_| held_back.is_some()),
                Refusal::LeadershipLost,
            );
        } else if entry.is_none_or(|entry| entry.has_data(&data)) {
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
        for proposal in held_back.unwrap_or_default() {
            self.propose(now, proposal);
        }
    }
}
