//! The smallest application that can exercise all of consensus. An operation is a string that means nothing, and the state is a count
//! and a hash of the operations. It is also an example of the three traits that an application implements.

use std::collections::VecDeque;

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, MemberId, OperationIndex, RequestId, Term};
use raftlog_time::MonotonicTime;
use thiserror::Error;

use crate::log::{self, ControlPayload, LastCompactedEntryInfo};
use crate::membership::{LeaderInfo, MembershipConfig};
use crate::message::LogPosition;
use crate::{ExhaustedStorageKind, Raft, RaftApplication, RaftEffectOf, RaftMessageOf};

/// The weight of an entry without its operation.
const ENTRY_WEIGHT: usize = 96;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TestRaftPayload {
    Noop,
    Configuration(MembershipConfig),
    FeatureLevel(FeatureLevel),
    Operation(&'static str),
}

impl From<ControlPayload> for TestRaftPayload {
    fn from(control: ControlPayload) -> Self {
        match control {
            ControlPayload::Noop => Self::Noop,
            ControlPayload::Configuration(configuration) => Self::Configuration(configuration),
            ControlPayload::FeatureLevel(level) => Self::FeatureLevel(level),
        }
    }
}

impl TestRaftPayload {
    /// The operation index and the running hash after this payload, given those before it.
    fn index_and_hash_after(&self, index: OperationIndex, hash: u64) -> (OperationIndex, u64) {
        /// The multiplier of the FNV hash.
        const PRIME: u64 = 0x0100_0000_01b3;
        let Self::Operation(data) = self else {
            return (index, hash);
        };
        let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME);
        (index + 1, data.bytes().fold(hash, mix))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LogEntry {
    pub(super) log_index: LogIndex,
    pub(super) term: Term,
    pub(super) operation_index: OperationIndex,
    pub(super) running_hash: u64,
    pub(super) payload: TestRaftPayload,
}

impl LogEntry {
    fn follows(&self, index: OperationIndex, hash: u64) -> bool {
        self.payload.index_and_hash_after(index, hash) == (self.operation_index, self.running_hash)
    }
}

impl log::RaftEntry for LogEntry {
    type Payload = TestRaftPayload;

    fn end(&self) -> LastCompactedEntryInfo {
        LastCompactedEntryInfo {
            position: LogPosition {
                index: self.log_index,
                term: self.term,
            },
            operation_index: self.operation_index,
            running_hash: self.running_hash,
        }
    }

    fn operation_count(&self) -> u64 {
        matches!(self.payload, TestRaftPayload::Operation(_)).into()
    }

    fn weight(&self) -> usize {
        match self.payload {
            TestRaftPayload::Operation(data) => ENTRY_WEIGHT + data.len(),
            _ => ENTRY_WEIGHT,
        }
    }

    fn raised_level(&self) -> Option<FeatureLevel> {
        match self.payload {
            TestRaftPayload::FeatureLevel(level) => Some(level),
            _ => None,
        }
    }

    fn is_intact(&self, before: &LastCompactedEntryInfo, _: Option<&Self>) -> bool {
        self.follows(before.operation_index, before.running_hash)
    }
}

/// The state after an entry. A snapshot is a copy of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReplicatedState {
    pub(super) operation_index: OperationIndex,
    pub(super) running_hash: u64,
    configuration: MembershipConfig,
    pub(super) feature_level: FeatureLevel,
}

impl ReplicatedState {
    pub(super) fn new(configuration: MembershipConfig) -> Self {
        Self {
            operation_index: OperationIndex(0),
            running_hash: 0,
            configuration,
            feature_level: FeatureLevel::FIRST,
        }
    }

    pub(super) fn next_entry(&self, log_index: LogIndex, term: Term, payload: TestRaftPayload) -> LogEntry {
        let (operation_index, running_hash) =
            payload.index_and_hash_after(self.operation_index, self.running_hash);
        LogEntry {
            log_index,
            term,
            operation_index,
            running_hash,
            payload,
        }
    }

    pub(super) fn apply(&mut self, entry: &LogEntry) {
        self.operation_index = entry.operation_index;
        self.running_hash = entry.running_hash;
        match &entry.payload {
            TestRaftPayload::Configuration(configuration) => self.configuration = configuration.clone(),
            TestRaftPayload::FeatureLevel(level) => self.feature_level = *level,
            TestRaftPayload::Noop | TestRaftPayload::Operation(_) => {}
        }
    }

    pub(super) fn base(&self, position: LogPosition) -> LastCompactedEntryInfo {
        LastCompactedEntryInfo {
            position,
            operation_index: self.operation_index,
            running_hash: self.running_hash,
        }
    }
}

#[derive(Debug, Error)]
#[error("{0:?} does not continue the operations of the log")]
pub(super) struct TestRaftEntryMismatch(LogEntry);

/// The state at the end of a log.
#[derive(Debug)]
pub(super) struct TestRaftLogState {
    latest: ReplicatedState,
    /// The state before each uncommitted entry, oldest first.
    earlier: VecDeque<ReplicatedState>,
}

impl TestRaftLogState {
    /// Flips a bit in the running hash, as damaged memory would.
    pub(super) fn flip_hash(&mut self) {
        self.latest.running_hash ^= 1 << 17;
    }

    fn committed(&self) -> &ReplicatedState {
        self.earlier.front().unwrap_or(&self.latest)
    }
}

impl log::RaftLogState for TestRaftLogState {
    type Entry = LogEntry;
    type Replicated = ReplicatedState;
    type Mismatch = TestRaftEntryMismatch;

    fn new(latest: ReplicatedState) -> Self {
        Self {
            latest,
            earlier: VecDeque::new(),
        }
    }

    fn successor(&self, replicated: ReplicatedState) -> Self {
        Self::new(replicated)
    }

    fn start(&mut self) {}

    fn next_entry(&self, index: LogIndex, term: Term, payload: TestRaftPayload) -> LogEntry {
        self.latest.next_entry(index, term, payload)
    }

    fn check(&self, entry: &LogEntry) -> Result<(), TestRaftEntryMismatch> {
        if entry.follows(self.latest.operation_index, self.latest.running_hash) {
            Ok(())
        } else {
            Err(TestRaftEntryMismatch(entry.clone()))
        }
    }

    fn apply(&mut self, entry: &LogEntry) {
        self.earlier.push_back(self.latest.clone());
        self.latest.apply(entry);
    }

    fn undo(&mut self) {
        self.latest = self
            .earlier
            .pop_back()
            .expect("only uncommitted entries are undone");
    }

    fn commit(&mut self, count: usize, _: LogIndex) {
        self.earlier.drain(..count);
    }

    fn assert_invariants(&self, committed: LogIndex, last: LogIndex) {
        assert_eq!(
            self.earlier.len() as u64,
            last - committed,
            "each uncommitted entry can be undone"
        );
    }

    fn replicated(&self) -> &ReplicatedState {
        &self.latest
    }

    fn base(replicated: &ReplicatedState, position: LogPosition) -> LastCompactedEntryInfo {
        replicated.base(position)
    }

    fn configuration(&self) -> &MembershipConfig {
        &self.latest.configuration
    }

    fn committed_configuration(&self, _: LogIndex) -> &MembershipConfig {
        &self.committed().configuration
    }

    fn feature_level(&self) -> FeatureLevel {
        self.latest.feature_level
    }

    fn committed_feature_level(&self) -> FeatureLevel {
        self.committed().feature_level
    }
}

/// An operation was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CommittedProposal {
    pub(super) operation_index: OperationIndex,
}

/// The reason why an operation was not committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ProposalRejection {
    NotLeader {
        leader: Option<LeaderInfo>,
    },
    /// The leader [pauses](Raft::pause_reason), for that reason.
    NotAppended(&'static str),
    DiskFull,
    LogFull,
    /// The leader has no [memory left](Raft::memory_left) for entries.
    Backpressure,
    /// The operation was appended, and its leader stepped down before the commit.
    LeadershipLost,
}

/// The only effect of the toy: the response to a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TestRaftProposalResponse(
    pub(super) RequestId,
    pub(super) Result<CommittedProposal, ProposalRejection>,
);

/// The application. It responds to each request once its entry is committed.
#[derive(Debug, Default)]
pub(super) struct TestRaftApplication {
    /// The requests whose entries are uncommitted, in the order of the log.
    waiting: VecDeque<(LogIndex, RequestId)>,
}

type ToyLog = log::RaftLog<TestRaftLogState>;
type ToyEffect = RaftEffectOf<TestRaftApplication>;

impl RaftApplication for TestRaftApplication {
    type Entry = LogEntry;
    type State = TestRaftLogState;
    type Attachment = ();
    type Effect = TestRaftProposalResponse;

    fn committed(&mut self, log: &ToyLog, effects: &mut Vec<ToyEffect>) {
        while let Some((at, id)) = self.waiting.pop_front_if(|(at, _)| *at <= log.committed()) {
            let operation_index = log.operation_index_at(at);
            effects.push(ToyEffect::Application(TestRaftProposalResponse(
                id,
                Ok(CommittedProposal { operation_index }),
            )));
        }
    }

    fn confirmed(&mut self, _: &ToyLog, _: impl FnOnce() -> Option<u64>, _: &mut Vec<ToyEffect>) {}

    fn stepped_down(&mut self, effects: &mut Vec<ToyEffect>) {
        for (_, id) in self.waiting.drain(..) {
            effects.push(ToyEffect::Application(TestRaftProposalResponse(
                id,
                Err(ProposalRejection::LeadershipLost),
            )));
        }
    }

    fn received(
        &mut self,
        _: MonotonicTime,
        _: &RaftMessageOf<Self>,
        _: Term,
        _: Option<MemberId>,
        _: &mut TestRaftLogState,
    ) {
    }

    fn attachment(&mut self, _: MonotonicTime, _: &TestRaftLogState) -> Option<()> {
        None
    }
}

impl Raft<TestRaftApplication> {
    /// Takes a client's operation. It gets its response once its entry is committed, or it is rejected.
    pub(super) fn submit(&mut self, now: MonotonicTime, id: RequestId, data: &'static str) {
        self.expire(now);
        if let Some(rejection) = self.proposal_rejection(now) {
            return self.emit(TestRaftProposalResponse(id, Err(rejection)));
        }
        let at = self.append(TestRaftPayload::Operation(data));
        let (toy, _) = self.application_mut();
        toy.waiting.push_back((at, id));
    }

    /// Makes all checks that consensus requires of an application before it appends.
    fn proposal_rejection(&self, now: MonotonicTime) -> Option<ProposalRejection> {
        if !self.is_leader() {
            return Some(ProposalRejection::NotLeader {
                leader: self.known_leader(),
            });
        }
        if let Some(why) = self.pause_reason() {
            return Some(ProposalRejection::NotAppended(why));
        }
        match self.shortage(now) {
            Some(ExhaustedStorageKind::Disk) => Some(ProposalRejection::DiskFull),
            Some(ExhaustedStorageKind::Log) => Some(ProposalRejection::LogFull),
            None => (self.memory_left() == 0).then_some(ProposalRejection::Backpressure),
        }
    }
}
