//! The core with a log in memory, and a node that commits at once. Time passes only from deadline to deadline, so a missing one shows.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use itertools::Itertools as _;
use raftlog_consumer_model::calls::{ConsumerRejection, Request, Response};
use raftlog_consumer_model::grouping::group_of;
use raftlog_consumer_model::stored::{self, StoredConsumer};
use raftlog_consumers::{
    ConsumerApiCall, ConsumerCallId, ConsumerCore, ConsumerEffect, ConsumerLimits, ConsumerReadPurpose,
    ConsumerReadRequest, ConsumerReadResult, SubjectSelection, SurveyedGroup, weight,
};
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerCaller, ConsumerSettings, LeaseAction, LoggedOperation};
use raftlog_replicate_log::erasure::{ERASE_SUBJECT, ErasureSelection};
use raftlog_replicate_log::proposal::{
    LogEnd, ProposalAnswer, ProposalOutcome, ProposedChange, ReplicatorProposal,
};
use raftlog_replicate_log::{ConsumerCheckpoint, ConsumersControl};
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::expiry::ExpiryFixtureState;

pub(crate) type CallResult = Result<Response, ConsumerRejection>;

pub(crate) type CommandFactory = fn(&ConsumerFixture) -> Request;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct ReadCostStats {
    pub(crate) reads: usize,
    pub(crate) surveys: usize,
    /// The weight of the operations that were read.
    pub(crate) bytes: usize,
    pub(crate) cached_bytes_max: usize,
}

pub(crate) struct ConsumerFixture {
    pub(crate) core: ConsumerCore,
    pub(crate) now: MonotonicTime,
    pub(crate) caller: ConsumerCaller,
    /// The consumer that calls are about.
    pub(crate) name: String,
    /// The worker that declares and pulls.
    pub(crate) worker: String,
    /// The filter in its pulls.
    pub(crate) filter: Option<v1::ConsumerFilter>,
    /// The delay in its pulls, in milliseconds.
    pub(crate) delay: Option<u64>,
    /// How far the log time is ahead of `now`.
    pub(crate) log_time_offset: Duration,
    /// The number of queues that each narrower filter has discarded.
    pub(crate) discarded_queues: Vec<usize>,
    /// The data of the next operations.
    pub(crate) data: Bytes,
    pub(crate) log: Vec<LoggedOperation>,
    by_subject: BTreeMap<String, Vec<u64>>,
    erasures: Vec<ErasureSelection>,
    /// The oldest operation that is kept.
    pub(crate) first: u64,
    /// Reads that begin at this operation meet a damaged chunk.
    pub(crate) damaged: Option<u64>,
    /// Every scan that may be a survey is one.
    pub(crate) surveys: bool,
    /// All results that are ready reach the core before its next poll.
    pub(crate) batches_results: bool,
    table: ReplicatedKvTable,
    /// Whether the node commits checkpoints.
    pub(crate) commits: bool,
    pub(crate) uncommitted: Option<ReplicatorProposal>,
    pub(crate) checkpoints: Vec<ConsumerCheckpoint>,
    pub(crate) proposed_cutoffs: usize,
    reads: VecDeque<ConsumerReadRequest>,
    last_call: u64,
    pub(crate) responses: BTreeMap<ConsumerCallId, CallResult>,
    pub(crate) cost: ReadCostStats,
    pub(crate) expiry: ExpiryFixtureState,
}

pub(crate) fn starting(at: At) -> ConsumerSettings {
    ConsumerSettings {
        start: Some(v1::ConsumerStart { at: Some(at) }),
        ..Default::default()
    }
}

/// The default settings, from the first operation on.
pub(crate) fn defaults() -> ConsumerSettings {
    starting(At::First(true))
}

pub(crate) fn delayed(hours: u64) -> ConsumerSettings {
    ConsumerSettings {
        delay_milliseconds: Some(hours * 3_600_000),
        ..defaults()
    }
}

pub(crate) fn filtered(subjects: &[&str], prefixes: &[&str]) -> ConsumerSettings {
    let owned = |texts: &[&str]| texts.iter().map(ToString::to_string).collect();
    let subjects = owned(subjects);
    let prefixes = owned(prefixes);
    ConsumerSettings {
        filter: Some(v1::ConsumerFilter { subjects, prefixes }),
        ..defaults()
    }
}

pub(crate) fn tagged(alternatives: &[&str]) -> ConsumerSettings {
    let alternatives = alternatives.iter().map(ToString::to_string).collect();
    ConsumerSettings {
        tags: Some(v1::ConsumerTags { alternatives }),
        ..defaults()
    }
}

pub(crate) fn ack(lease: &v1::Lease, action: LeaseAction) -> v1::Acknowledgement {
    v1::Acknowledgement {
        token: lease.token.clone(),
        action: action.into(),
        ..Default::default()
    }
}

/// Leases as `a:1,3 b:2#2`: subject, indexes, and the attempt unless it is the first.
pub(crate) fn format_leases(leases: &[v1::Lease]) -> String {
    let show = |lease: &v1::Lease| {
        let indexes: Vec<_> = lease.operations.iter().map(|it| it.index.to_string()).collect();
        let attempt = (lease.attempt != 1).then(|| format!("#{}", lease.attempt));
        format!(
            "{}:{}{}",
            lease.subject,
            indexes.join(","),
            attempt.unwrap_or_default()
        )
    };
    leases.iter().map(show).collect::<Vec<_>>().join(" ")
}

/// A retry or a drop with `force`.
pub(crate) fn forced(mut request: Request) -> Request {
    match &mut request {
        Request::Retry(retry) => retry.force = true,
        Request::Drop(drop) => drop.force = true,
        other => panic!("{other:?}"),
    }
    request
}

pub(crate) fn leases_of(answer: CallResult) -> Vec<v1::Lease> {
    let Ok(Response::Pull(response)) = answer else {
        panic!("{answer:?}")
    };
    response.leases
}

/// The reason of a rejection, or `OK`.
pub(crate) fn outcome<T>(result: Result<T, ConsumerRejection>) -> &'static str {
    result.map_or_else(|rejection| rejection.reason(), |_| "OK")
}

impl ConsumerFixture {
    pub(crate) fn new(limits: ConsumerLimits) -> Self {
        let mut fixture = Self {
            core: ConsumerCore::new(limits, 1),
            now: MonotonicTime(1_000_000),
            caller: ConsumerCaller {
                name: "root".into(),
                admin: true,
                views_all: true,
                ..Default::default()
            },
            name: "c".into(),
            worker: String::new(),
            filter: None,
            delay: None,
            log_time_offset: Duration::ZERO,
            discarded_queues: Vec::new(),
            data: Bytes::from_static(b"data"),
            log: Vec::new(),
            by_subject: BTreeMap::new(),
            erasures: Vec::new(),
            first: 1,
            damaged: None,
            surveys: false,
            batches_results: false,
            table: ReplicatedKvTable::default(),
            commits: true,
            uncommitted: None,
            checkpoints: Vec::new(),
            proposed_cutoffs: 0,
            reads: VecDeque::new(),
            last_call: 0,
            responses: BTreeMap::new(),
            cost: ReadCostStats::default(),
            expiry: ExpiryFixtureState::default(),
        };
        fixture.fail_over();
        fixture
    }

    /// Operations with these subjects, and a consumer.
    pub(crate) fn with(subjects: &str, settings: ConsumerSettings) -> Self {
        let mut fixture = Self::new(ConsumerLimits::default());
        fixture.append(subjects);
        fixture.declare(settings).unwrap();
        fixture
    }

    /// Commits an operation for each word. `-` has no subject, and each `+` begins a tag. The time of an operation is 100 times its index.
    pub(crate) fn append(&mut self, subjects: &str) {
        for word in subjects.split_whitespace() {
            let index = self.log.len() as u64 + 1;
            let mut parts = word.trim_start_matches('-').split('+');
            let subject = parts.next().unwrap();
            self.by_subject.entry(subject.into()).or_default().push(index);
            self.log.push(LoggedOperation {
                index,
                subject: subject.into(),
                tags: parts.map(Into::into).collect(),
                data: self.data.clone(),
                time_micros: index * 100,
                ..Default::default()
            });
        }
        self.settle();
    }

    /// Commits an erasure. Reads omit its operations from then on.
    pub(crate) fn erase(&mut self, erasure: ErasureSelection) {
        let data = std::mem::replace(&mut self.data, erasure.encode().1);
        self.erasures.push(erasure);
        self.core.erasure_committed(self.commit() + 1);
        self.append(ERASE_SUBJECT);
        self.data = data;
    }

    fn is_erased(&self, operation: &LoggedOperation) -> bool {
        let index = OperationIndex(operation.index);
        let tags = raftlog_model::attributes::TagSet::new(&operation.tags).unwrap();
        self.erasures
            .iter()
            .any(|it| it.selects(index, &operation.subject, tags.tags()))
    }

    fn commit(&self) -> OperationIndex {
        OperationIndex(self.log.len() as u64)
    }

    pub(crate) fn control(&mut self, control: ConsumersControl) {
        self.core.control(self.now, control).unwrap();
        self.settle();
    }

    /// Begins an epoch from the committed table.
    pub(crate) fn fail_over(&mut self) {
        self.uncommitted = None;
        self.commits = true;
        self.control(ConsumersControl::End);
        self.control(ConsumersControl::LogTime(
            UnixMicros(self.now.0) + self.log_time_offset,
        ));
        let groups = self.table.groups();
        let parts: Vec<_> = groups
            .map(|(name, group)| KvTableGroupChange::replacing(name, group))
            .collect();
        for part in parts {
            self.control(ConsumersControl::Load(Arc::new(ReplicatedKvTableDelta(vec![
                part,
            ]))));
        }
        self.control(ConsumersControl::Begin(self.now.0));
    }

    /// Changes the leader as planned.
    pub(crate) fn hand_over(&mut self) {
        self.control(ConsumersControl::Handover);
        assert!(self.checkpoints.last().unwrap().is_last);
        self.fail_over();
    }

    /// Has the next calls come from this worker, which has these prefixes, or has declared no filter if there are none.
    pub(crate) fn as_worker(&mut self, worker: &str, prefixes: &[&str]) -> &mut Self {
        worker.clone_into(&mut self.worker);
        self.filter = filtered(&[], prefixes).filter.filter(|_| !prefixes.is_empty());
        self
    }

    pub(crate) fn stored(&self) -> Option<StoredConsumer> {
        stored::decode(&self.table).unwrap().remove(self.name.as_str())
    }

    pub(crate) fn answer_proposal(&mut self, proposal: &ReplicatorProposal, outcome: ProposalOutcome) {
        self.core.answered(&ProposalAnswer {
            id: proposal.id(),
            outcome,
            log_end: LogEnd::default(),
        });
    }

    /// Does everything that needs no time.
    pub(crate) fn settle(&mut self) {
        loop {
            for effect in self.core.poll(self.now, self.commit()) {
                match effect {
                    ConsumerEffect::Respond(id, answer) => {
                        assert!(self.responses.insert(id, answer).is_none());
                    }
                    ConsumerEffect::Read(new) => {
                        let replaces = |old: &ConsumerReadRequest| {
                            old.generation == new.generation && old.purpose == ConsumerReadPurpose::Scan
                        };
                        self.reads
                            .retain(|old| !(new.purpose == ConsumerReadPurpose::Scan && replaces(old)));
                        self.reads.push_back(new);
                        self.cost.reads += 1;
                    }
                    ConsumerEffect::CancelReads(generation) => {
                        self.reads.retain(|read| read.generation != generation);
                    }
                    ConsumerEffect::Expiry(effect) => self.expiry.take(effect),
                    ConsumerEffect::FilterNarrowed { queues, .. } => self.discarded_queues.push(queues),
                    ConsumerEffect::Propose(proposal) => {
                        match &proposal.change {
                            ProposedChange::Checkpoint(checkpoint) => {
                                self.checkpoints.push(checkpoint.clone());
                            }
                            _ => self.proposed_cutoffs += 1,
                        }
                        assert!(self.uncommitted.replace(proposal).is_none());
                    }
                }
            }
            assert!(self.core.deadline() > self.now, "a poll does all that is due");
            self.cost.cached_bytes_max = self.cost.cached_bytes_max.max(self.core.cached_bytes());
            if let Some(proposal) = self.uncommitted.take_if(|_| self.commits) {
                match &proposal.change {
                    ProposedChange::Checkpoint(checkpoint) => _ = self.table.apply(&checkpoint.changes),
                    ProposedChange::Cutoffs(record) => self.commit_expiry(record),
                    other => panic!("{other:?}"),
                }
                self.answer_proposal(&proposal, ProposalOutcome::Committed);
            } else if self.complete_read() {
                while self.batches_results && self.complete_read() {}
            } else {
                return;
            }
        }
    }

    /// Returns false if no read has a result.
    fn complete_read(&mut self) -> bool {
        let mut reads = self.reads.iter().enumerate();
        let Some((at, found)) = reads.find_map(|(at, read)| Some((at, self.read(read)?))) else {
            return false;
        };
        if let ConsumerReadResult::Operations { operations, .. } = &found {
            self.cost.bytes += operations.iter().map(weight).sum::<usize>();
        }
        self.cost.surveys += usize::from(matches!(found, ConsumerReadResult::Survey { .. }));
        self.core
            .read_completed(self.now, &self.reads.remove(at).unwrap(), found);
        true
    }

    fn read(&self, read: &ConsumerReadRequest) -> Option<ConsumerReadResult> {
        if read.from.0 < self.first {
            return Some(ConsumerReadResult::Gone {
                first: OperationIndex(self.first),
            });
        }
        if self.damaged == Some(read.from.0) {
            return Some(ConsumerReadResult::Damaged);
        }
        let to = read.to.unwrap_or(self.commit());
        let wants_tombstones = matches!(read.purpose, ConsumerReadPurpose::Tombstones(_));
        let indexes: Box<dyn Iterator<Item = u64>> = match &read.selection.subjects {
            SubjectSelection::Subject(subject) if !wants_tombstones => {
                let own = self.by_subject.get(&**subject).map_or(&[][..], Vec::as_slice);
                Box::new(
                    own[own.partition_point(|index| *index < read.from.0)..]
                        .iter()
                        .copied(),
                )
            }
            SubjectSelection::Subject(_) | SubjectSelection::Filter(_) => Box::new(read.from.0..),
        };
        let selected = indexes
            .take_while(|index| *index <= to.0)
            .map(|index| &self.log[usize::try_from(index).unwrap() - 1])
            .filter(|operation| self.expiry.keeps(operation) && self.is_erased(operation) == wants_tombstones)
            .filter(|operation| wants_tombstones || read.selection.matches_logged(operation));
        if let ConsumerReadPurpose::Count(_) = read.purpose {
            return Some(ConsumerReadResult::Count(selected.count() as u64));
        }
        if let ConsumerReadPurpose::CountDue(_, time) = read.purpose {
            let through = OperationIndex(time.0 / 100).clamp(read.from - 1, to);
            let count = selected.filter(|it| it.index <= through.0).count() as u64;
            return Some(ConsumerReadResult::Due { count, through });
        }
        if let Some(depth) = read.survey_depth.filter(|_| self.surveys) {
            let groups = selected.into_group_map_by(|it| group_of(&it.subject, depth));
            let groups = groups.into_iter().map(|(name, own)| SurveyedGroup {
                name: name.into(),
                first: OperationIndex(own[0].index),
                time: UnixMicros(own[0].time_micros),
                last: OperationIndex(own[own.len() - 1].index),
                count: own.len() as u64,
            });
            let groups = Some(groups.collect());
            return Some(ConsumerReadResult::Survey { groups, through: to });
        }
        let mut operations = Vec::new();
        let mut bytes = 0;
        let mut through = to;
        for operation in selected {
            operations.push(operation.clone());
            bytes += weight(operation);
            // Each tombstone gets a page of its own.
            if bytes >= read.bytes_max || wants_tombstones {
                through = OperationIndex(operation.index);
                break;
            }
        }
        (read.to.is_some() || !operations.is_empty())
            .then_some(ConsumerReadResult::Operations { operations, through })
    }

    pub(crate) fn wait(&mut self, span: Duration) {
        let end = self.now + span;
        while self.core.deadline() <= end {
            self.now = self.core.deadline();
            self.settle();
        }
        self.now = end;
    }

    pub(crate) fn send(&mut self, request: Request) -> ConsumerCallId {
        let start = match (&request, raftlog_consumer_model::calls::start_of(&request)) {
            (Request::Redeliver(request), _) => Some(request.from_index),
            (_, Some(At::First(_))) => Some(self.first),
            (_, Some(At::TimeMicros(time))) => Some(time.div_ceil(100)),
            _ => None,
        };
        let call = ConsumerApiCall {
            caller: self.caller.clone(),
            request,
            commit: self.commit(),
            time: UnixMicros(self.now.0),
            start: start.map(|index| Ok(OperationIndex(index))),
        };
        self.last_call += 1;
        self.core.call(self.now, ConsumerCallId(self.last_call), call);
        self.settle();
        ConsumerCallId(self.last_call)
    }

    /// Lets time pass until the call has a response.
    pub(crate) fn await_response(&mut self, id: ConsumerCallId) -> CallResult {
        let end = self.now + 100 * SECOND;
        while !self.responses.contains_key(&id) {
            assert!(self.core.deadline() < end, "the call is never answered");
            self.wait(self.core.deadline() - self.now);
        }
        self.responses.remove(&id).unwrap()
    }

    pub(crate) fn call(&mut self, request: Request) -> CallResult {
        let id = self.send(request);
        self.await_response(id)
    }

    pub(crate) fn declare_request(&self, settings: ConsumerSettings) -> Request {
        Request::Declare(self.declaration(settings))
    }

    /// A declaration that may change the filter.
    pub(crate) fn update_request(&self, settings: ConsumerSettings) -> Request {
        Request::Declare(v1::DeclareConsumerRequest {
            update: true,
            ..self.declaration(settings)
        })
    }

    fn declaration(&self, settings: ConsumerSettings) -> v1::DeclareConsumerRequest {
        v1::DeclareConsumerRequest {
            name: self.name.clone(),
            settings: Some(settings),
            update: false,
            worker: self.worker.clone(),
            ..Default::default()
        }
    }

    pub(crate) fn declare(
        &mut self,
        settings: ConsumerSettings,
    ) -> Result<v1::DeclareConsumerResponse, ConsumerRejection> {
        let Response::Declare(response) = self.call(self.declare_request(settings))? else {
            panic!()
        };
        Ok(response)
    }

    pub(crate) fn pull_request(&self, leases: u32, max_operations: u32, wait_milliseconds: u64) -> Request {
        Request::Pull(v1::PullRequest {
            name: self.name.clone(),
            leases,
            max_operations,
            wait_milliseconds: Some(wait_milliseconds),
            worker: self.worker.clone(),
            filter: self.filter.clone(),
            delay_milliseconds: self.delay,
            ..Default::default()
        })
    }

    /// Pulls without waiting.
    pub(crate) fn pull(&mut self, leases: u32, max_operations: u32) -> Vec<v1::Lease> {
        leases_of(self.call(self.pull_request(leases, max_operations, 0)))
    }

    /// Pulls until it has this many leases, or a pull gets none.
    pub(crate) fn pull_all(&mut self, count: usize, max_operations: u32) -> Vec<v1::Lease> {
        let mut all = Vec::new();
        while all.len() < count {
            let leases = self.pull(
                u32::try_from(count - all.len()).unwrap().min(1_024),
                max_operations,
            );
            if leases.is_empty() {
                break;
            }
            all.extend(leases);
        }
        all
    }

    /// Pulls one lease, and compares its text from [`format_leases`] with `expected`.
    #[track_caller]
    pub(crate) fn lease(&mut self, max_operations: u32, expected: &str) -> v1::Lease {
        let mut leases = self.pull(1, max_operations);
        assert_eq!(format_leases(&leases), expected);
        leases.remove(0)
    }

    pub(crate) fn ack_request(&self, acks: Vec<v1::Acknowledgement>) -> Request {
        Request::Acknowledge(v1::AcknowledgeRequest {
            name: self.name.clone(),
            acks,
        })
    }

    /// Returns whether all tokens work.
    pub(crate) fn send_acks(&mut self, acks: Vec<v1::Acknowledgement>) -> bool {
        let id = self.send(self.ack_request(acks));
        let Some(Ok(Response::Acknowledge(response))) = self.responses.remove(&id) else {
            panic!()
        };
        response.lost.is_empty()
    }

    pub(crate) fn end(&mut self, lease: &v1::Lease, action: LeaseAction) -> bool {
        self.send_acks(vec![ack(lease, action)])
    }

    pub(crate) fn end_all(&mut self, leases: &[v1::Lease], action: LeaseAction) {
        assert!(self.send_acks(leases.iter().map(|lease| ack(lease, action)).collect()));
    }

    pub(crate) fn get_request(&self) -> Request {
        Request::Get(v1::GetConsumerRequest {
            name: self.name.clone(),
        })
    }

    pub(crate) fn status(&mut self) -> v1::ConsumerStatus {
        let Ok(Response::Get(response)) = self.call(self.get_request()) else {
            panic!()
        };
        response.consumer.unwrap().status.unwrap()
    }

    pub(crate) fn causes(&mut self) -> v1::ConsumerCauses {
        let Ok(Response::Get(response)) = self.call(self.get_request()) else {
            panic!()
        };
        response.consumer.unwrap().causes.unwrap()
    }

    /// The position, and the number of pending operations.
    pub(crate) fn progress(&mut self) -> (u64, u64) {
        let status = self.status();
        (status.position, status.pending.unwrap())
    }

    pub(crate) fn list_request(&self) -> v1::ListQueuesRequest {
        v1::ListQueuesRequest {
            name: self.name.clone(),
            ..Default::default()
        }
    }

    pub(crate) fn list(&mut self, request: v1::ListQueuesRequest) -> v1::ListQueuesResponse {
        let Ok(Response::Queues(response)) = self.call(Request::Queues(request)) else {
            panic!()
        };
        response
    }

    /// The open queues as `a:1 Parked 2`: subject, index, state and attempts.
    pub(crate) fn queues(&mut self) -> String {
        let queues = self.list(self.list_request()).queues;
        let show = |it: &v1::Queue| format!("{}:{} {:?} {}", it.subject, it.index, it.state(), it.attempts);
        queues.iter().map(show).collect::<Vec<_>>().join(", ")
    }

    /// Retries these subjects, or all if there are none.
    pub(crate) fn retry_request(&self, subjects: &[&str]) -> Request {
        Request::Retry(v1::RetryQueuesRequest {
            name: self.name.clone(),
            subjects: subjects.iter().map(ToString::to_string).collect(),
            all: subjects.is_empty(),
            force: false,
        })
    }

    pub(crate) fn drop_request(&self, indexes: &[u64]) -> Request {
        Request::Drop(v1::DropOperationsRequest {
            name: self.name.clone(),
            indexes: indexes.to_vec(),
            force: false,
        })
    }

    pub(crate) fn reset_request(&self, at: At) -> Request {
        Request::Reset(v1::ResetConsumerRequest {
            name: self.name.clone(),
            start: starting(at).start,
        })
    }

    pub(crate) fn pause_request(&self) -> Request {
        Request::Pause(v1::PauseConsumerRequest {
            name: self.name.clone(),
        })
    }

    pub(crate) fn resume_request(&self) -> Request {
        Request::Resume(v1::ResumeConsumerRequest {
            name: self.name.clone(),
        })
    }

    pub(crate) fn redeliver_request(&self, subject: &str, from_index: u64) -> Request {
        Request::Redeliver(v1::RedeliverRequest {
            name: self.name.clone(),
            subject: subject.into(),
            from_index,
        })
    }

    /// Reports the log time at which the operation with this index becomes due after a delay of this many hours.
    pub(crate) fn make_due(&mut self, index: u64, hours: u64) {
        self.control(ConsumersControl::LogTime(
            UnixMicros(index * 100) + Duration::from_hours(hours),
        ));
    }

    pub(crate) fn delete_request(&self) -> Request {
        Request::Delete(v1::DeleteConsumerRequest {
            name: self.name.clone(),
        })
    }

    /// The number of queues that a retry, a drop or a redelivery applies to.
    pub(crate) fn affected(&mut self, request: Request) -> u32 {
        match self.call(request) {
            Ok(Response::Retry(response)) => response.queues,
            Ok(Response::Drop(response)) => response.queues,
            Ok(Response::Redeliver(response)) => response.queues,
            other => panic!("{other:?}"),
        }
    }
}
