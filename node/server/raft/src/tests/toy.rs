//! The smallest application that can exercise all of consensus. An operation is a string that means nothing, and the state is a count
//! and a hash of the operations. It is also an example of the three traits that an application implements.

use std::collections::VecDeque;

use raftlog_planted::Planted;
use raftlog_time::MonotonicTime;
use thiserror::Error;

use crate::feature::FeatureLevel;
use crate::ids::{LogIndex, MemberId, OperationIndex, RequestId, Term};
use crate::log::{self, Base, Control};
use crate::membership::{Configuration, Leader};
use crate::message::LogPosition;
use crate::{Application, EffectOf, MessageOf, Raft, Shortage};

/// The weight of an entry without its operation.
const ENTRY_WEIGHT: usize = 96;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Payload {
    Noop,
    Configuration(Configuration),
    FeatureLevel(FeatureLevel),
    Operation(&'static str),
}

impl From<Control> for Payload {
    fn from(control: Control) -> Self {
        match control {
            Control::Noop => Self::Noop,
            Control::Configuration(configuration) => Self::Configuration(configuration),
            Control::FeatureLevel(level) => Self::FeatureLevel(level),
        }
    }
}

impl Payload {
    /// The operation index and the running hash after this payload, given those before it.
    fn continued(&self, index: OperationIndex, hash: u64) -> (OperationIndex, u64) {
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
pub(super) struct Entry {
    pub(super) log_index: LogIndex,
    pub(super) term: Term,
    pub(super) operation_index: OperationIndex,
    pub(super) running_hash: u64,
    pub(super) payload: Payload,
}

impl Entry {
    fn follows(&self, index: OperationIndex, hash: u64) -> bool {
        self.payload.continued(index, hash) == (self.operation_index, self.running_hash)
    }
}

impl log::Entry for Entry {
    type Payload = Payload;

    fn end(&self) -> Base {
        Base {
            position: LogPosition {
                index: self.log_index,
                term: self.term,
            },
            operation_index: self.operation_index,
            running_hash: self.running_hash,
        }
    }

    fn operation_count(&self) -> u64 {
        matches!(self.payload, Payload::Operation(_)).into()
    }

    fn weight(&self) -> usize {
        match self.payload {
            Payload::Operation(data) => ENTRY_WEIGHT + data.len(),
            _ => ENTRY_WEIGHT,
        }
    }

    fn raised_level(&self) -> Option<FeatureLevel> {
        match self.payload {
            Payload::FeatureLevel(level) => Some(level),
            _ => None,
        }
    }

    fn is_intact(&self, before: &Base, _: Option<&Self>) -> bool {
        self.follows(before.operation_index, before.running_hash)
    }
}

/// The state after an entry. A snapshot is a copy of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReplicatedState {
    pub(super) operation_index: OperationIndex,
    pub(super) running_hash: u64,
    configuration: Configuration,
    feature_level: FeatureLevel,
}

impl ReplicatedState {
    pub(super) fn new(configuration: Configuration) -> Self {
        Self {
            operation_index: OperationIndex(0),
            running_hash: 0,
            configuration,
            feature_level: FeatureLevel::FIRST,
        }
    }

    pub(super) fn next_entry(&self, log_index: LogIndex, term: Term, payload: Payload) -> Entry {
        let (operation_index, running_hash) = payload.continued(self.operation_index, self.running_hash);
        Entry {
            log_index,
            term,
            operation_index,
            running_hash,
            payload,
        }
    }

    pub(super) fn apply(&mut self, entry: &Entry) {
        self.operation_index = entry.operation_index;
        self.running_hash = entry.running_hash;
        match &entry.payload {
            Payload::Configuration(configuration) => self.configuration = configuration.clone(),
            Payload::FeatureLevel(level) => self.feature_level = *level,
            Payload::Noop | Payload::Operation(_) => {}
        }
    }

    pub(super) fn base(&self, position: LogPosition) -> Base {
        Base {
            position,
            operation_index: self.operation_index,
            running_hash: self.running_hash,
        }
    }
}

#[derive(Debug, Error)]
#[error("{0:?} does not continue the operations of the log")]
pub(super) struct Mismatch(Entry);

/// The state at the end of a log.
#[derive(Debug)]
pub(super) struct LogState {
    latest: ReplicatedState,
    /// The state before each uncommitted entry, oldest first.
    earlier: VecDeque<ReplicatedState>,
}

impl LogState {
    /// Flips a bit in the running hash, as damaged memory would.
    pub(super) fn flip_hash(&mut self) {
        self.latest.running_hash ^= 1 << 17;
    }

    fn committed(&self) -> &ReplicatedState {
        self.earlier.front().unwrap_or(&self.latest)
    }
}

impl log::State for LogState {
    type Entry = Entry;
    type Replicated = ReplicatedState;
    type Mismatch = Mismatch;

    fn new(latest: ReplicatedState) -> Self {
        Self {
            latest,
            earlier: VecDeque::new(),
        }
    }

    fn successor(&self, replicated: ReplicatedState) -> Self {
        Self::new(replicated)
    }

    fn start(&mut self, _: Planted) {}

    fn next_entry(&self, index: LogIndex, term: Term, payload: Payload) -> Entry {
        self.latest.next_entry(index, term, payload)
    }

    fn check(&self, entry: &Entry) -> Result<(), Mismatch> {
        if entry.follows(self.latest.operation_index, self.latest.running_hash) {
            Ok(())
        } else {
            Err(Mismatch(entry.clone()))
        }
    }

    fn apply(&mut self, entry: &Entry) {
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

    fn base(replicated: &ReplicatedState, position: LogPosition) -> Base {
        replicated.base(position)
    }

    fn configuration(&self) -> &Configuration {
        &self.latest.configuration
    }

    fn committed_configuration(&self, _: LogIndex) -> &Configuration {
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
pub(super) struct Committed {
    pub(super) operation_index: OperationIndex,
}

/// The reason why an operation was not committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Refusal {
    NotLeader {
        leader: Option<Leader>,
    },
    /// The leader [pauses](Raft::pause), for that reason.
    NotAppended(&'static str),
    DiskFull,
    LogFull,
    /// The leader has no [memory left](Raft::memory_left) for entries.
    Backpressure,
    /// The operation was appended, and its leader stepped down before the commit.
    LeadershipLost,
}

/// The only effect of the toy: the answer to a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer(pub(super) RequestId, pub(super) Result<Committed, Refusal>);

/// The application. It answers each request once its entry is committed.
#[derive(Debug, Default)]
pub(super) struct Toy {
    /// The requests whose entries are uncommitted, in the order of the log.
    waiting: VecDeque<(LogIndex, RequestId)>,
}

type Log = log::Log<LogState>;
type Effect = EffectOf<Toy>;

impl Application for Toy {
    type Entry = Entry;
    type State = LogState;
    type Attachment = ();
    type Effect = Answer;

    fn committed(&mut self, log: &Log, effects: &mut Vec<Effect>) {
        while let Some((at, id)) = self.waiting.pop_front_if(|(at, _)| *at <= log.committed()) {
            let operation_index = log.operation_index_at(at);
            effects.push(Effect::Application(Answer(id, Ok(Committed { operation_index }))));
        }
    }

    fn confirmed(&mut self, _: &Log, _: impl FnOnce() -> Option<u64>, _: &mut Vec<Effect>) {}

    fn stepped_down(&mut self, _: &'static str, _: &Log, effects: &mut Vec<Effect>) {
        for (_, id) in self.waiting.drain(..) {
            effects.push(Effect::Application(Answer(id, Err(Refusal::LeadershipLost))));
        }
    }

    fn received(
        &mut self,
        _: MonotonicTime,
        _: &MessageOf<Self>,
        _: Term,
        _: Option<MemberId>,
        _: &mut LogState,
    ) {
    }

    fn attachment(&mut self, _: MonotonicTime, _: &LogState) -> Option<()> {
        None
    }
}

impl Raft<Toy> {
    /// Takes a client's operation. It is answered once its entry is committed, or it is refused.
    pub(super) fn submit(&mut self, now: MonotonicTime, id: RequestId, data: &'static str) {
        self.expire(now);
        if let Some(refusal) = self.refusal(now) {
            return self.emit(Answer(id, Err(refusal)));
        }
        let at = self.append(Payload::Operation(data));
        let (toy, _) = self.application_mut();
        toy.waiting.push_back((at, id));
    }

    /// Asks consensus everything that an application has to ask before it appends.
    fn refusal(&self, now: MonotonicTime) -> Option<Refusal> {
        if !self.is_leader() {
            return Some(Refusal::NotLeader {
                leader: self.known_leader(),
            });
        }
        if let Some(why) = self.pause() {
            return Some(Refusal::NotAppended(why));
        }
        match self.shortage(now) {
            Some(Shortage::Disk) => Some(Refusal::DiskFull),
            Some(Shortage::Log) => Some(Refusal::LogFull),
            None => (self.memory_left() == 0).then_some(Refusal::Backpressure),
        }
    }
}
