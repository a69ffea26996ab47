//! Concurrent callers of the client library. They share messages through the library's queue and sequences, and each gives up at a
//! deadline of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftlog_application::entry::{PlainOperation, SessionStamp};
use raftlog_client::pure::{Queue, Sequences, Ticket};
use raftlog_core::{CommittedProposal, ProposalRejection};
use raftlog_planted::Bug;
use raftlog_raft::ids::NodeNumber;
use raftlog_time::MonotonicTime;

use super::Cluster;
use crate::client::Request;
use crate::coverage::Seen;
use crate::happening::{Happening, Target};

/// Maximum number of calls in progress.
const CALLS_MAX: usize = 4;

/// The client that the callers share.
#[derive(Debug)]
pub(super) struct Callers {
    queue: Queue<Bytes>,
    sequences: Sequences,
    /// By their operations, which are unique.
    calls: BTreeMap<Bytes, Call>,
    begun: u64,
}

#[derive(Debug, Clone, Copy)]
struct Call {
    ticket: Ticket,
    deadline: MonotonicTime,
    /// The sequence, once a message has taken the operation.
    sequence: Option<u64>,
}

impl Callers {
    pub(super) fn new() -> Self {
        Self {
            queue: Queue::default(),
            sequences: Sequences::new(1),
            calls: BTreeMap::new(),
            begun: 0,
        }
    }

    fn enqueue(&mut self, data: Bytes, deadline: MonotonicTime) {
        let has_given_up = |data: &Bytes| !self.calls.contains_key(data);
        let ticket = self.queue.push(data.clone(), data.clone(), has_given_up);
        self.calls.insert(
            data,
            Call {
                ticket,
                deadline,
                sequence: None,
            },
        );
    }

    /// Ends a call; whether it was in progress.
    fn end(&mut self, data: &Bytes) -> bool {
        let call = self.calls.remove(data);
        if let Some(sequence) = call.and_then(|call| call.sequence) {
            self.sequences.end(sequence);
        }
        call.is_some()
    }
}

impl Cluster {
    /// Calls time out, repeat their operations, and begin.
    pub(super) fn callers_turn(&mut self) {
        if self.has_healed() {
            return;
        }
        let at = self.soon(self.options.election_timeout.max(self.options.rest_max));
        self.agenda.add(at, Target::World, Happening::CallersTurn);
        for (data, call) in self.callers.calls.clone() {
            if call.deadline <= self.now {
                self.give_up(&data, call);
            } else if let Some(sequence) = call.sequence {
                self.repeat(data, sequence, call.deadline);
            }
        }
        while self.callers.calls.len() < CALLS_MAX && !self.are_clients_quiet() && !self.one_in(3) {
            self.callers.begun += 1;
            let deadline = self.soon(self.options.election_timeout * 4);
            self.callers
                .enqueue(format!("shared-{}", self.callers.begun).into(), deadline);
        }
        // Otherwise too many messages are in progress.
        if self.one_in(2) {
            self.send_shared_message();
        }
    }

    fn give_up(&mut self, data: &Bytes, call: Call) {
        let may_be_sent = self.callers.queue.may_be_sent(call.ticket);
        self.count(if may_be_sent {
            Seen::GaveUpSent
        } else {
            Seen::GaveUpUnsent
        });
        let verdict = self.calls.ended(data, may_be_sent);
        self.judge(verdict);
        if call.sequence.is_some() && self.options.planted.has(Bug::ResentAfterGivingUp) {
            self.callers.calls.insert(
                data.clone(),
                Call {
                    deadline: MonotonicTime::NEVER,
                    ..call
                },
            );
        } else {
            self.callers.end(data);
        }
    }

    fn repeat(&mut self, data: Bytes, sequence: u64, deadline: MonotonicTime) {
        if self.options.planted.has(Bug::RepeatedUnderNewSequence) {
            self.callers.end(&data);
            self.callers.enqueue(data, deadline);
            return self.send_shared_message();
        }
        let to = self.any_victim();
        self.send_call(data, sequence, to);
    }

    fn send_shared_message(&mut self) {
        let checks_callers = !self.options.planted.has(Bug::SentAfterGivingUp);
        let Callers {
            queue,
            sequences,
            calls,
            ..
        } = &mut self.callers;
        let message = queue.take(sequences, |data| checks_callers && !calls.contains_key(data));
        let to = self.any_victim();
        for taken in message {
            if let Some(call) = self.callers.calls.get_mut(&taken.caller) {
                call.sequence = Some(taken.sequence);
            }
            self.send_call(taken.operation, taken.sequence, to);
        }
    }

    /// The operations of a message travel separately here, so that any of them may be lost or refused.
    fn send_call(&mut self, data: Bytes, sequence: u64, to: NodeNumber) {
        let verdict = self.calls.sent(&data);
        self.judge(verdict);
        let session = Some(SessionStamp {
            client_id: "shared".into(),
            sequence,
            acknowledged_through: self.callers.sequences.acknowledged_through(),
        });
        self.last_request += 1;
        let id = self.last_request;
        self.requests
            .insert(id, Request::Shared(PlainOperation { data, session }));
        self.deliver(Duration::ZERO, Target::Node(to, None), Happening::Submit(id));
    }

    /// A refused operation is repeated at the next turn.
    pub(super) fn call_answered(
        &mut self,
        data: &Bytes,
        result: &Result<CommittedProposal, ProposalRejection>,
    ) {
        if let Ok(committed) = result
            && self.callers.end(data)
        {
            self.count(Seen::SharedAcknowledged);
            self.known = self.known.max(committed.operation_index);
            let verdict = self.calls.ended(data, true);
            self.judge(verdict);
        }
    }
}
