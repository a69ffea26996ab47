//! The state at the end of a member's log: the [`ReplicatedState`], an undo record for each uncommitted entry, and what this member
//! remembers although the replicated state has forgotten it.

use std::collections::VecDeque;
use std::sync::Arc;

use raftlog_planted::{Planted, plant};
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::{LogIndex, OperationIndex, Term};
use raftlog_raft::log::{Base, State};
use raftlog_raft::membership::Configuration;
use raftlog_raft::message::LogPosition;
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::entry::{Entry, Payload, SessionStamp};
use crate::keys::{Digest, KeyUse};
use crate::parked::ParkedSet;
use crate::replicated_state::{Mismatch, ReplicatedState, Undo};
use crate::session::{self, OlderAnswers, Verdict};
use crate::spared_keys::SparedKeys;
use crate::table::Table;

/// The state after the last entry, committed or not.
#[derive(Debug, Default)]
pub struct LogState {
    replicated: ReplicatedState,
    /// One undo record for each uncommitted entry, oldest first.
    undo: VecDeque<Undo>,
    older_answers: OlderAnswers,
    spared_keys: SparedKeys,
    /// Number of sessions that entries have evicted.
    sessions_evicted: u64,
    /// Number of times that a session has forgotten answers for lack of memory.
    session_answers_forgotten: u64,
    pub(crate) planted: Planted,
}

impl State for LogState {
    type Entry = Entry;
    type Replicated = ReplicatedState;
    type Mismatch = Mismatch;

    fn new(replicated: ReplicatedState) -> Self {
        Self {
            replicated,
            ..Self::default()
        }
    }

    fn successor(&self, mut replicated: ReplicatedState) -> Self {
        plant!(
            self.planted,
            SessionsNotTakenOver,
            replicated.sessions.clone_from(&self.replicated.sessions)
        );
        Self {
            sessions_evicted: self.sessions_evicted,
            session_answers_forgotten: self.session_answers_forgotten,
            planted: self.planted,
            ..Self::new(replicated)
        }
    }

    /// Resets the counters, so that they leave out the entries that were read from disk.
    fn start(&mut self, planted: Planted) {
        self.planted = planted;
        self.sessions_evicted = 0;
        self.session_answers_forgotten = 0;
    }

    fn next_entry(&self, index: LogIndex, term: Term, payload: Payload) -> Entry {
        self.replicated.next_entry(index, term, payload)
    }

    fn check(&self, entry: &Entry) -> Result<(), Mismatch> {
        let checked = self.replicated.check(entry);
        plant!(self.planted, TimeGoesBack, {
            if matches!(checked, Err(Mismatch::Time(_))) {
                return Ok(());
            }
        });
        checked
    }

    fn apply(&mut self, entry: &Entry) {
        let undo = self.replicated.apply(entry);
        if let Some(change) = &undo.session {
            self.older_answers.applied(entry.log_index, change);
            self.sessions_evicted += u64::from(change.has_evicted());
        }
        if let Some(change) = &undo.keys {
            let state = &self.replicated;
            self.spared_keys
                .applied(change.forgotten(), &state.keys, state.keys_max());
        }
        if undo.recovered.is_some() {
            self.older_answers.clear();
        }
        self.undo.push_back(undo);
    }

    fn undo(&mut self) {
        let mut undo = self
            .undo
            .pop_back()
            .expect("every uncommitted entry has an undo record");
        plant!(self.planted, SessionsNotRewound, undo.session = None);
        plant!(self.planted, KeysNotRewound, undo.keys = None);
        plant!(self.planted, TableNotRewound, undo.table = None);
        plant!(self.planted, ConfigurationNotRewound, undo.configuration = None);
        plant!(
            self.planted,
            OutputsNotRewound,
            undo.outputs = self.replicated.outputs
        );
        plant!(
            self.planted,
            LevelNotRewound,
            undo.feature_level = self.replicated.feature_level
        );
        if let Some(change) = &undo.session {
            self.older_answers.reverted(change);
        }
        self.replicated.revert(undo);
        self.spared_keys
            .reverted(self.replicated.operation_index, &self.replicated.keys);
    }

    fn commit(&mut self, count: usize, through: LogIndex) {
        self.undo.drain(..count);
        while let Some(client_id) = self.replicated.sessions.forget_answers(through) {
            self.older_answers.remove(&client_id);
            self.session_answers_forgotten += 1;
        }
    }

    fn assert_invariants(&self, committed: LogIndex, last: LogIndex) {
        assert_eq!(
            self.undo.len() as u64,
            last - committed,
            "each uncommitted entry can be undone"
        );
        self.replicated.sessions.assert_invariants(last);
    }

    fn replicated(&self) -> &ReplicatedState {
        &self.replicated
    }

    fn base(replicated: &ReplicatedState, position: LogPosition) -> Base {
        replicated.base(position)
    }

    fn configuration(&self) -> &Configuration {
        &self.replicated.configuration
    }

    fn committed_configuration(&self, committed: LogIndex) -> &Configuration {
        let mut configuration = &self.replicated.configuration;
        while configuration.version > committed {
            let at = usize::try_from(configuration.version - committed - 1).ok();
            configuration = at
                .and_then(|at| self.undo.get(at)?.configuration.as_ref())
                .expect("the entry of an uncommitted configuration has an undo record");
        }
        configuration
    }

    fn feature_level(&self) -> FeatureLevel {
        self.replicated.feature_level
    }

    fn committed_feature_level(&self) -> FeatureLevel {
        self.undo
            .front()
            .map_or(self.replicated.feature_level, |undo| undo.feature_level)
    }
}

impl LogState {
    /// Whether to append an operation with that stamp. The answer takes the whole log into account, as far as this member
    /// knows it: an operation may arrive so late that its session has forgotten whether it was appended.
    pub fn verdict(&self, stamp: &SessionStamp) -> Verdict {
        match self.replicated.sessions.verdict(stamp) {
            Verdict::Forgotten if !session::acknowledges_own_sequence(stamp) => {
                self.older_answers.verdict(stamp)
            }
            verdict => verdict,
        }
    }

    /// The use of a key that a submission at `time` would repeat. The time of the log may have jumped ahead. So a key that has expired at
    /// `time` still counts if it is alive both at `slowest`, the time by the slowest clock, and by the monotonic clock.
    pub(crate) fn key_use(
        &self,
        key: Digest,
        time: UnixMicros,
        slowest: Option<UnixMicros>,
    ) -> Option<KeyUse> {
        let in_table = self.replicated.keys.get(key);
        let used = in_table.or_else(|| self.spared_keys.get(key))?;
        let is_young =
            self.spared_keys.is_young(used) && slowest.is_some_and(|slowest| used.is_alive(slowest));
        (is_young || used.is_alive(time)).then_some(*used)
    }

    /// Number of keys that this member keeps although the replicated state has forgotten them.
    pub fn spared_keys(&self) -> usize {
        self.spared_keys.len()
    }

    /// Approximate memory that sessions take, in bytes.
    pub fn session_bytes(&self) -> usize {
        self.replicated.sessions.bytes() + self.older_answers.bytes()
    }

    /// Number of sessions that were evicted.
    pub fn sessions_evicted(&self) -> u64 {
        self.sessions_evicted
    }

    /// How often a session has forgotten answers because all sessions together took too much memory.
    pub fn session_answers_forgotten(&self) -> u64 {
        self.session_answers_forgotten
    }

    /// The first operation with attributes, which may be still to come; 0 until their feature level is committed.
    pub fn committed_attributes_from(&self) -> OperationIndex {
        let is_committed = self.committed_feature_level() >= FeatureLevel::ATTRIBUTES;
        if is_committed {
            self.replicated.attributes_from
        } else {
            OperationIndex(0)
        }
    }

    /// The committed execution progress mark.
    pub fn committed_executed_through(&self) -> OperationIndex {
        let first = self.undo.front();
        first.map_or(self.replicated.executed_through, |undo| undo.executed_through)
    }

    /// Whether an uncommitted entry moves the progress mark or changes the parked set.
    pub fn has_uncommitted_mark(&self) -> bool {
        self.replicated.executed_through > self.committed_executed_through()
            || self.replicated.parked_revision != self.committed_parked_revision()
    }

    /// The revision of [`Self::committed_parked`].
    pub fn committed_parked_revision(&self) -> u64 {
        let first = self.undo.front();
        first.map_or(self.replicated.parked_revision, |undo| undo.parked_revision)
    }

    /// The committed parked set, once feature level 3 is committed. It visits all uncommitted entries.
    pub fn committed_parked(&self) -> Arc<ParkedSet> {
        let mut parked = Arc::clone(&self.replicated.parked);
        for changes in self.undo.iter().rev().filter_map(|undo| undo.parked.as_deref()) {
            Arc::make_mut(&mut parked).apply(changes);
        }
        parked
    }

    /// Whether an uncommitted entry changes the table.
    pub fn has_uncommitted_checkpoint(&self) -> bool {
        self.replicated.table_revision != self.committed_table_revision()
    }

    /// The revision of [`Self::committed_table`].
    pub fn committed_table_revision(&self) -> u64 {
        let first = self.undo.front();
        first.map_or(self.replicated.table_revision, |undo| undo.table_revision)
    }

    /// The committed table. It visits all uncommitted entries, and copies only the groups that they change.
    pub fn committed_table(&self) -> Table {
        let mut table = self.replicated.table.clone();
        for changes in self.undo.iter().rev().filter_map(|undo| undo.table.as_deref()) {
            table.apply(changes);
        }
        table
    }

    /// The number of committed outputs, for a planted bug.
    pub(crate) fn committed_outputs(&self) -> u64 {
        let first = self.undo.front();
        first.map_or(self.replicated.outputs, |undo| undo.outputs)
    }

    /// Raises the feature level without an entry: a planted bug.
    pub(crate) fn force_feature_level(&mut self, level: FeatureLevel) {
        self.replicated.feature_level = self.replicated.feature_level.max(level);
    }

    /// Lets the keys age by the monotonic clock. The operations through `commit` are committed.
    pub(crate) fn age_keys(&mut self, now: MonotonicTime, commit: OperationIndex) {
        self.spared_keys.age(now, commit);
    }
}

/// Other limits on memory, for tests.
#[cfg(test)]
impl LogState {
    /// Lets sessions take any amount of memory, like versions without a limit.
    pub(crate) fn remember_all_answers(&mut self) {
        self.replicated.sessions.set_bytes_max(usize::MAX);
    }

    /// Limits the memory for the answers that sessions have forgotten.
    pub(crate) fn limit_older_answers(&mut self, bytes: usize) {
        self.older_answers = OlderAnswers::with_limit(bytes);
    }

    /// Memory for the answers that sessions have forgotten.
    pub(crate) fn older_answers_bytes(&self) -> usize {
        self.older_answers.bytes()
    }
}
