//! Writers: clients of `Append`. They send several submissions in a request, with subjects, headers and conditions, and repeat them under
//! a session or an idempotency key.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raftlog_core::{AppendCondition, CommittedProposal, Proposal, ProposalRejection, RequestId};
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_model::submission::{
    ClientSessionSequence, IdempotencyDigest, IdempotencyKeyFingerprint, SubmissionOperations,
};
use raftlog_time::MonotonicTime;
use rand::RngExt;

use super::SimCluster;
use crate::client::{SimAppendAttempt, SimClientRequest, submitter};
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};
use crate::secrets;
use crate::submissions::SubmissionNumber;

/// Maximum number of pending submissions of a writer.
const PENDING_MAX: usize = 4;
/// A writer repeats one of this many last submissions. That is more than the lowest limit on keys.
const REMEMBERED_MAX: usize = 16;

/// How a writer keeps a repeated submission from being appended twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SimDeduplicationMode {
    Session,
    /// A session that acknowledges no responses, so that it can repeat any sequence.
    LongSession,
    Keys,
    /// It sends each submission once.
    None,
}

#[derive(Debug)]
pub(super) struct SimAppendClient {
    deduplication: SimDeduplicationMode,
    last_sequence: u64,
    /// By the sequence that a new submission in a session gets: each submission, and when to send it again.
    pending: BTreeMap<u64, (SubmissionNumber, MonotonicTime)>,
    /// Its last acknowledged submissions, if it may repeat them.
    remembered: VecDeque<SubmissionNumber>,
}

impl SimCluster {
    pub(super) fn begin_writers(&mut self) {
        for writer in 0..self.options.writers {
            // A session with a name would start again after an eviction.
            let deduplication = match self.random.random_range(0..5) {
                0 => SimDeduplicationMode::None,
                1 if !self.options.expires_sessions() => SimDeduplicationMode::Session,
                2 if !self.options.expires_sessions() => SimDeduplicationMode::LongSession,
                // With a wrong wall clock, keys expire, and writers would append erased secrets again.
                _ if self.options.schedules => SimDeduplicationMode::Session,
                _ => SimDeduplicationMode::Keys,
            };
            self.writers.push(SimAppendClient {
                deduplication,
                last_sequence: 0,
                pending: BTreeMap::new(),
                remembered: VecDeque::new(),
            });
            let at = self.soon(Duration::from_secs(1));
            self.event_queue
                .add(at, SimEventTarget::Global, SimEvent::WriterTurn(writer));
        }
    }

    fn writer(&mut self, writer: u32) -> &mut SimAppendClient {
        &mut self.writers[writer as usize]
    }

    pub(super) fn writer_turn(&mut self, writer: u32) {
        let at = self.soon((self.options.rest_max * 2).max(Duration::from_millis(500)));
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::WriterTurn(writer));
        self.write(writer, !self.has_healed() && !self.are_clients_quiet());
    }

    /// Sends the pending submissions that are due in one request, and new submissions if it `begins` any.
    pub(super) fn write(&mut self, writer: u32, begins: bool) {
        let new = if begins && self.one_in(4) {
            3
        } else {
            usize::from(begins)
        };
        for _ in 0..new.min(PENDING_MAX - self.writer(writer).pending.len()) {
            self.writer(writer).last_sequence += 1;
            let sequence = self.writer(writer).last_sequence;
            self.begin_submission(writer, sequence);
        }
        let now = self.now;
        let pending = self.writer(writer).pending.clone();
        let acknowledged_through = pending
            .keys()
            .next()
            .filter(|_| self.writer(writer).deduplication == SimDeduplicationMode::Session)
            .map_or(0, |lowest| lowest - 1);
        let again = now + self.any_timeout();
        let mut ids = Vec::new();
        for (sequence, (number, _)) in pending.into_iter().filter(|(_, (_, due))| *due <= now) {
            if self.writer(writer).deduplication == SimDeduplicationMode::None {
                self.writer(writer).pending.remove(&sequence);
            } else {
                self.writer(writer).pending.insert(sequence, (number, again));
            }
            ids.push(self.begin_attempt(writer, sequence, number, acknowledged_through));
        }
        if ids.len() > 1 {
            self.count(CoveragePoint::SeveralSubmissions);
        }
        if !ids.is_empty() {
            let to = self.any_leader();
            self.deliver(
                Duration::ZERO,
                SimEventTarget::Node(to, None),
                SimEvent::Append(ids),
            );
        }
    }

    fn begin_attempt(
        &mut self,
        writer: u32,
        sequence: u64,
        number: SubmissionNumber,
        acknowledged_through: u64,
    ) -> RequestId {
        self.invariants.submissions.attempt(number);
        let attempt = SimAppendAttempt {
            writer,
            sequence,
            number,
            acknowledged_through,
            committed: self.invariants.operations(),
            is_repeat: self.invariants.submissions.is_committed(number),
        };
        self.last_request += 1;
        self.requests
            .insert(self.last_request, SimClientRequest::Append(attempt));
        self.last_request
    }

    /// Lets a submission arrive at a node at that time. Its response is checked, but no writer waits for it, as none has the sequence 0.
    pub(super) fn append_once(&mut self, at: MonotonicTime, to: NodeNumber, proposal: Proposal) {
        let number = self.invariants.submissions.begin(proposal);
        let id = self.begin_attempt(0, 0, number, 0);
        self.event_queue
            .add(at, SimEventTarget::Node(to, None), SimEvent::Append(vec![id]));
    }

    /// Makes a submission pending. It may repeat an earlier submission, or reuse its key or its sequence.
    fn begin_submission(&mut self, writer: u32, sequence: u64) {
        let deduplication = self.writer(writer).deduplication;
        let remembered = self.writer(writer).remembered.len();
        let earlier = (remembered > 0 && self.one_in(3)).then(|| {
            let at = self.random.random_range(0..remembered);
            self.writer(writer).remembered[at]
        });
        let number = earlier.filter(|_| !self.one_in(3)).unwrap_or_else(|| {
            let number = self.invariants.submissions.next_number() as u64;
            let reused = earlier.map(|earlier| self.invariants.submissions.get(earlier));
            let key = reused
                .and_then(|it| it.key)
                .map_or(IdempotencyDigest([number, 0]), |stamp| stamp.key);
            let sequence = reused
                .and_then(|it| it.session.as_ref())
                .map_or(sequence, |stamp| stamp.sequence);
            let (operations, conditions) = self.any_content(number);
            let mut proposal = Proposal {
                id: 0,
                operations: Some(operations),
                conditions,
                session: matches!(
                    deduplication,
                    SimDeduplicationMode::Session | SimDeduplicationMode::LongSession
                )
                .then(|| ClientSessionSequence {
                    client_id: format!("writer-{writer}").into(),
                    sequence,
                    acknowledged_through: 0,
                }),
                key: (deduplication == SimDeduplicationMode::Keys).then_some(IdempotencyKeyFingerprint {
                    key,
                    content: IdempotencyDigest([number, 1]),
                }),
                submitter: submitter(writer),
                ..Proposal::default()
            };
            self.add_any_schedule(&mut proposal, number);
            self.add_any_filter_conditions(&mut proposal, number);
            self.invariants.submissions.begin(proposal)
        });
        let now = self.now;
        self.writer(writer).pending.insert(sequence, (number, now));
    }

    fn any_content(&mut self, number: u64) -> (SubmissionOperations, Vec<AppendCondition>) {
        let most = if self.one_in(16) {
            self.options.operations_max
        } else {
            3
        };
        let subjects = [self.any_subject(number), self.any_subject(number)];

        let operations: Vec<(EncodedSubjectAndHeaders, Bytes)> = (0..self.random.random_range(1..=most))
            .map(|at| {
                let subject = if self.one_in(8) { "" } else { &subjects[at % 2] };
                let mut data = format!("w{number}-{at}");
                let mut headers = [("trace-id", "ü 1"), ("type", "")];
                if self.options.erases {
                    data = secrets::named(&data);
                    headers[0].1 = &data;
                }
                let headers = &headers[self.random.random_range(0..=headers.len())..];
                let envelope = EncodedSubjectAndHeaders::tagged(
                    subject,
                    self.any_tags().tags(),
                    headers.iter().copied(),
                )
                .expect("the texts are valid");
                (envelope, data.into())
            })
            .collect();
        let conditions = (0..[0, 1, 1, 2][self.random.random_range(0..4)])
            .map(|at| self.any_condition(subjects[at].clone()))
            .collect();
        (
            SubmissionOperations::new(&operations).expect("they are small"),
            conditions,
        )
    }

    pub(super) fn any_subject(&mut self, number: u64) -> String {
        if self.one_in(8) {
            format!("new/{number}")
        } else {
            format!("orders/{}", self.random.random_range(0..self.options.subjects))
        }
    }

    pub(super) fn any_condition(&mut self, subject: String) -> AppendCondition {
        let last = self.invariants.submissions.last_of(&subject, self.known);
        AppendCondition {
            subject,
            unchanged_since: self.any_unchanged_since(last),
        }
    }

    /// An index for a condition whose last known match is `last`.
    pub(super) fn any_unchanged_since(&mut self, last: OperationIndex) -> OperationIndex {
        let read = self.known;
        match self.random.random_range(0..16) {
            0 => read + self.random.random_range(1..20),
            1 | 2 => OperationIndex(0),
            3 | 4 => OperationIndex(self.random.random_range(0..=read.0)),
            5..10 => read,
            _ => last,
        }
    }

    /// The submissions of a request that arrives at a node.
    pub(super) fn appends(&self, ids: &[RequestId]) -> Vec<Proposal> {
        let append = |&id: &RequestId| {
            let Some(SimClientRequest::Append(attempt)) = self.requests.get(&id) else {
                unreachable!("a request is kept until it is answered");
            };
            let mut append = self.invariants.submissions.get(attempt.number).clone();
            if let Some(stamp) = &mut append.session {
                stamp.acknowledged_through = attempt.acknowledged_through;
            }
            Proposal { id, ..append }
        };
        ids.iter().map(append).collect()
    }

    /// Checks a response when the node sends it.
    pub(super) fn check_attempt(
        &mut self,
        attempt: SimAppendAttempt,
        result: &Result<CommittedProposal, ProposalRejection>,
    ) {
        let latest = *self.wall_clocks.plausible(self.now).end();
        let submissions = &mut self.invariants.submissions;
        let verdict = match result {
            Ok(committed) => submissions.acknowledged(attempt.number, committed),
            Err(rejection) => submissions.rejected(attempt.number, rejection, attempt.committed, latest),
        };
        self.record_check(verdict);
        self.count_filter_conditions(attempt, result);
        let Ok(committed) = result else { return };
        let submissions = &self.invariants.submissions;
        let first = committed.operation_index;
        let append = submissions.get(attempt.number);
        let is_new = first > attempt.committed;
        let has_key = append.key.is_some();
        let count = append.operations.as_ref().map_or(0, SubmissionOperations::count);
        for (seen, occurs) in [
            (CoveragePoint::SubmissionAcknowledged, true),
            (CoveragePoint::LargeSubmission, is_new && count > 16),
            (
                CoveragePoint::ConditionHeld,
                is_new && !append.conditions.is_empty(),
            ),
            (CoveragePoint::SequenceRepeated, !is_new && !has_key),
            (CoveragePoint::KeyRepeated, !is_new && has_key),
            (
                CoveragePoint::KeyEvicted,
                is_new && submissions.has_evicted(first),
            ),
            (CoveragePoint::KeyForgotten, is_new && attempt.is_repeat),
        ] {
            if occurs {
                self.count(seen);
            }
        }
    }

    pub(super) fn on_attempt_response(
        &mut self,
        attempt: SimAppendAttempt,
        result: &Result<CommittedProposal, ProposalRejection>,
    ) {
        let SimAppendAttempt {
            writer,
            sequence,
            number,
            ..
        } = attempt;
        if let Ok(committed) = result
            && !committed.not_compared
        {
            let count = self
                .invariants
                .submissions
                .get(number)
                .operations
                .as_ref()
                .map_or(0, SubmissionOperations::count);
            self.known = self.known.max(committed.operation_index + (count - 1));
        }
        let now = self.now;
        let gives_up = self.one_in(2);
        let has_healed = self.has_healed();
        let own = self.writer(writer);
        if own
            .pending
            .get(&sequence)
            .is_none_or(|(pending, _)| *pending != number)
        {
            return;
        }
        own.pending.remove(&sequence);
        match result {
            Ok(committed)
                if own.deduplication != SimDeduplicationMode::Session && !committed.not_compared =>
            {
                own.remembered.push_front(number);
                own.remembered.truncate(REMEMBERED_MAX);
            }
            // It reads again, and decides anew. The sequence is still free.
            Err(ProposalRejection::ConditionFailed { .. }) if !gives_up && !has_healed => {
                self.begin_submission(writer, sequence);
            }
            // This may last for the rest of the run.
            Err(ProposalRejection::KeysFull) if gives_up => {}
            Ok(_)
            | Err(
                ProposalRejection::ConditionFailed { .. }
                | ProposalRejection::ConditionTooOld { .. }
                | ProposalRejection::ConditionExpired(_)
                | ProposalRejection::InvalidOperation(_)
                | ProposalRejection::TagsUnavailable
                | ProposalRejection::KeyReused(_)
                | ProposalRejection::SequenceReused(_),
            ) => {}
            Err(_) => {
                own.pending.insert(sequence, (number, now));
            }
        }
    }

    /// Whether a writer has a pending submission with a filter condition.
    pub(super) fn awaits_filter_condition(&self) -> bool {
        let mut pending = self.writers.iter().flat_map(|writer| writer.pending.values());
        pending.any(|(number, _)| {
            !self
                .invariants
                .submissions
                .get(*number)
                .filter_conditions
                .is_empty()
        })
    }

    /// The number of pending submissions of each writer.
    pub(super) fn pending_of_writers(&self) -> impl Iterator<Item = usize> {
        self.writers.iter().map(|writer| writer.pending.len())
    }
}
