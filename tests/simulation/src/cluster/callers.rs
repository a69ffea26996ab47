//! Concurrent callers of the client library. They share messages through the library's queue and sequences, and each has its own deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftlog_application::entry::PlainOperation;
use raftlog_client::pure::{Queue, Sequences, Ticket};
use raftlog_core::{CommittedProposal, ProposalRejection};
use raftlog_model::ids::NodeNumber;
use raftlog_model::submission::ClientSessionSequence;
use raftlog_planted::Bug;
use raftlog_time::MonotonicTime;

use super::SimCluster;
use crate::client::SimClientRequest;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};

/// Maximum number of calls in progress.
const CALLS_MAX: usize = 4;

/// The client that the callers share.
#[derive(Debug)]
pub(super) struct SimBatchingClient {
    queue: Queue<Bytes>,
    sequences: Sequences,
    /// The calls in progress, by the data of their operations, which are unique.
    calls: BTreeMap<Bytes, SimBatchingClientCall>,
    begun: u64,
}

#[derive(Debug, Clone, Copy)]
struct SimBatchingClientCall {
    ticket: Ticket,
    deadline: MonotonicTime,
    /// The sequence, once a message has taken the operation.
    sequence: Option<u64>,
}

impl SimBatchingClient {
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
            SimBatchingClientCall {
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

impl SimCluster {
    /// Calls time out, repeat their operations, and begin.
    pub(super) fn callers_turn(&mut self) {
        if self.has_healed() {
            return;
        }
        let at = self.soon(self.options.election_timeout.max(self.options.rest_max));
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::CallersTurn);
        for (data, call) in self.callers.calls.clone() {
            if call.deadline <= self.now {
                self.abandon_call(&data, call);
            } else if let Some(sequence) = call.sequence {
                self.retry_call(data, sequence, call.deadline);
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

    fn abandon_call(&mut self, data: &Bytes, call: SimBatchingClientCall) {
        let may_be_sent = self.callers.queue.may_be_sent(call.ticket);
        self.count(if may_be_sent {
            CoveragePoint::GaveUpSent
        } else {
            CoveragePoint::GaveUpUnsent
        });
        let verdict = self.calls.ended(data, may_be_sent);
        self.record_check(verdict);
        if call.sequence.is_some() && Bug::ResentAfterGivingUp.is_planted() {
            self.callers.calls.insert(
                data.clone(),
                SimBatchingClientCall {
                    deadline: MonotonicTime::NEVER,
                    ..call
                },
            );
        } else {
            self.callers.end(data);
        }
    }

    fn retry_call(&mut self, data: Bytes, sequence: u64, deadline: MonotonicTime) {
        if Bug::RepeatedUnderNewSequence.is_planted() {
            self.callers.end(&data);
            self.callers.enqueue(data, deadline);
            return self.send_shared_message();
        }
        let to = self.any_victim();
        self.send_call(data, sequence, to);
    }

    fn send_shared_message(&mut self) {
        let checks_callers = !Bug::SentAfterGivingUp.is_planted();
        let SimBatchingClient {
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

    /// The operations of a message travel separately here, so that any of them may be lost or rejected.
    fn send_call(&mut self, data: Bytes, sequence: u64, to: NodeNumber) {
        let verdict = self.calls.sent(&data);
        self.record_check(verdict);
        let session = Some(ClientSessionSequence {
            client_id: "shared".into(),
            sequence,
            acknowledged_through: self.callers.sequences.acknowledged_through(),
        });
        self.last_request += 1;
        let id = self.last_request;
        self.requests
            .insert(id, SimClientRequest::Shared(PlainOperation { data, session }));
        self.deliver(
            Duration::ZERO,
            SimEventTarget::Node(to, None),
            SimEvent::Submit(id),
        );
    }

    /// A rejected operation is repeated at the next turn.
    pub(super) fn on_call_response(
        &mut self,
        data: &Bytes,
        result: &Result<CommittedProposal, ProposalRejection>,
    ) {
        if let Ok(committed) = result
            && self.callers.end(data)
        {
            self.count(CoveragePoint::SharedAcknowledged);
            self.known = self.known.max(committed.operation_index);
            let verdict = self.calls.ended(data, true);
            self.record_check(verdict);
        }
    }
}
