//! The state at the end of a member's log: the [`ReplicatedState`], an undo record for each uncommitted entry, and what this member
//! remembers although the replicated state has forgotten it.

use std::collections::VecDeque;
use std::sync::Arc;

use raftlog_model::attributes::{ERASE_SUBJECT, EncodedSubjectAndHeaders};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_model::parked::ParkedOperationSet;
use raftlog_model::submission::{ClientSessionSequence, IdempotencyDigest};
use raftlog_model::table::ReplicatedKvTable;
use raftlog_planted::plant;
use raftlog_raft::log::{LastCompactedEntryInfo, RaftLogState};
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::LogPosition;
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::entry::{LogEntry, Payload};
use crate::feature_gate::FeatureGateState;
use crate::keys::IdempotencyKeyRecord;
use crate::recent_expiry::RecentExpiryRecords;
use crate::replicated_state::{EntryValidationError, ReplicatedState, ReplicatedStateUndo};
use crate::retained_keys::RetainedIdempotencyKeys;
use crate::session::{self, OlderSessionResponses, SessionSequenceStatus};

/// The state after the last entry, committed or not.
#[derive(Debug, Default)]
pub struct ReplicaLogState {
    replicated: ReplicatedState,
    /// One undo record for each uncommitted entry, oldest first.
    undo: VecDeque<ReplicatedStateUndo>,
    older_responses: OlderSessionResponses,
    retained_keys: RetainedIdempotencyKeys,
    expiry_records: RecentExpiryRecords,
    last_possible_erasure: OperationIndex,
    /// Number of sessions that entries have evicted.
    sessions_evicted: u64,
    /// Number of times that a session has forgotten responses for lack of memory.
    session_responses_forgotten: u64,
}

impl RaftLogState for ReplicaLogState {
    type Entry = LogEntry;
    type Replicated = ReplicatedState;
    type Mismatch = EntryValidationError;

    fn new(replicated: ReplicatedState) -> Self {
        Self {
            expiry_records: RecentExpiryRecords::after(replicated.operation_index),
            last_possible_erasure: replicated.operation_index,
            replicated,
            ..Self::default()
        }
    }

    fn successor(&self, mut replicated: ReplicatedState) -> Self {
        plant! { SessionsNotTakenOver, replicated.sessions.clone_from(&self.replicated.sessions) }
        Self {
            sessions_evicted: self.sessions_evicted,
            session_responses_forgotten: self.session_responses_forgotten,
            ..Self::new(replicated)
        }
    }

    /// Resets the counters, so that they leave out the entries that were read from disk.
    fn start(&mut self) {
        self.sessions_evicted = 0;
        self.session_responses_forgotten = 0;
    }

    fn next_entry(&self, index: LogIndex, term: Term, payload: Payload) -> LogEntry {
        self.replicated.next_entry(index, term, payload)
    }

    fn check(&self, entry: &LogEntry) -> Result<(), EntryValidationError> {
        let checked = self.replicated.check(entry);
        plant!(TimeGoesBack if matches!(checked, Err(EntryValidationError::Time(_))), return Ok(()));
        checked
    }

    fn apply(&mut self, entry: &LogEntry) {
        let undo = self.replicated.apply(entry);
        if let Some(change) = &undo.session {
            self.older_responses.applied(entry.log_index, change);
            self.sessions_evicted += u64::from(change.has_evicted());
        }
        if let Some(change) = &undo.keys {
            let state = &self.replicated;
            self.retained_keys
                .applied(change.forgotten(), &state.keys, state.keys_max());
        }
        if undo.recovered.is_some() {
            self.older_responses.clear();
        }
        if self.replicated.feature_gate == FeatureGateState::Used {
            self.expiry_records.apply(entry, self.replicated.time);
        }
        if has_erasure(entry) {
            self.last_possible_erasure = self.last_possible_erasure.max(entry.operation_index);
        }
        self.undo.push_back(undo);
    }

    fn undo(&mut self) {
        let mut undo = self
            .undo
            .pop_back()
            .expect("every uncommitted entry has an undo record");
        plant!(SessionsNotRewound, undo.session = None);
        plant!(KeysNotRewound, undo.keys = None);
        plant!(TableNotRewound, undo.table = None);
        plant!(ConfigurationNotRewound, undo.configuration = None);
        plant!(OutputsNotRewound, undo.outputs = self.replicated.outputs);
        plant! { LevelNotRewound, undo.feature_level = self.replicated.feature_level }
        if let Some(change) = &undo.session {
            self.older_responses.reverted(change);
        }
        self.replicated.revert(undo);
        self.expiry_records
            .truncate_after(self.replicated.operation_index);
        self.retained_keys
            .reverted(self.replicated.operation_index, &self.replicated.keys);
    }

    fn commit(&mut self, count: usize, through: LogIndex) {
        self.undo.drain(..count);
        self.expiry_records.commit(through);
        while let Some(client_id) = self.replicated.sessions.forget_responses(through) {
            self.older_responses.remove(&client_id);
            self.session_responses_forgotten += 1;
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

    fn base(replicated: &ReplicatedState, position: LogPosition) -> LastCompactedEntryInfo {
        replicated.base(position)
    }

    fn configuration(&self) -> &MembershipConfig {
        &self.replicated.configuration
    }

    fn committed_configuration(&self, committed: LogIndex) -> &MembershipConfig {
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

/// An `$erase` is a submission of its own.
fn has_erasure(entry: &LogEntry) -> bool {
    let first = entry
        .payload
        .submission()
        .and_then(|it| it.operations.parts().next());
    first.is_some_and(|(envelope, _)| {
        EncodedSubjectAndHeaders::subject_of(envelope) == ERASE_SUBJECT.as_bytes()
    })
}

impl ReplicaLogState {
    /// Whether to append an operation with that stamp. The result takes the whole log into account, as far as this member knows it: an
    /// operation may arrive so late that its session has forgotten whether it was appended.
    pub fn sequence_status(&self, stamp: &ClientSessionSequence) -> SessionSequenceStatus {
        match self.replicated.sessions.sequence_status(stamp) {
            SessionSequenceStatus::Forgotten if !session::acknowledges_own_sequence(stamp) => {
                self.older_responses.sequence_status(stamp)
            }
            verdict => verdict,
        }
    }

    /// The use of a key that a submission at `time` would repeat. The log time may have jumped ahead. So a key that has expired at `time`
    /// still counts if it is alive both at `slowest`, the time by the slowest clock, and by the monotonic clock.
    pub(crate) fn key_use(
        &self,
        key: IdempotencyDigest,
        time: UnixMicros,
        slowest: Option<UnixMicros>,
    ) -> Option<IdempotencyKeyRecord> {
        let in_table = self.replicated.keys.get(key);
        let used = in_table.or_else(|| self.retained_keys.get(key))?;
        let is_young =
            self.retained_keys.is_young(used) && slowest.is_some_and(|slowest| used.is_alive(slowest));
        (is_young || used.is_alive(time)).then_some(*used)
    }

    /// Number of keys that this member keeps although the replicated state has forgotten them.
    pub fn retained_keys(&self) -> usize {
        self.retained_keys.len()
    }

    /// Approximate memory that sessions take, in bytes.
    pub fn session_bytes(&self) -> usize {
        self.replicated.sessions.bytes() + self.older_responses.bytes()
    }

    /// Number of sessions that were evicted.
    pub fn sessions_evicted(&self) -> u64 {
        self.sessions_evicted
    }

    /// How often a session has forgotten responses because all sessions together took too much memory.
    pub fn session_responses_forgotten(&self) -> u64 {
        self.session_responses_forgotten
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

    /// The last operation before the committed feature level, if that level records it.
    pub fn committed_feature_level_after(&self) -> Option<OperationIndex> {
        let first = self.undo.front();
        let after = first.map_or(self.replicated.feature_level_after, |undo| {
            undo.feature_level_after
        });
        (self.committed_feature_level() >= FeatureLevel::DATED_RAISE).then_some(after)
    }

    /// Whether a committed entry has used a feature of level 6, which schedules are.
    pub fn may_have_schedules(&self) -> bool {
        let first = self.undo.front();
        first.map_or(self.replicated.feature_gate, |undo| undo.feature_gate) == FeatureGateState::Used
    }

    /// The log has no `$erase` after this operation. Snapshots do not record erasures, so it is at least the operation with which this
    /// state began. A truncation does not lower it.
    pub fn last_possible_erasure(&self) -> OperationIndex {
        self.last_possible_erasure
    }

    /// The latest `$expire` operations.
    pub fn expiry_records(&self) -> &RecentExpiryRecords {
        &self.expiry_records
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
    pub fn committed_parked(&self) -> Arc<ParkedOperationSet> {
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

    /// The committed table. It visits all uncommitted entries, and copies only the pages that they change.
    pub fn committed_table(&self) -> ReplicatedKvTable {
        let mut table = self.replicated.table.clone();
        for changes in self.undo.iter().rev().filter_map(|undo| undo.table.as_deref()) {
            table.undo(changes);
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
        self.retained_keys.age(now, commit);
    }
}

/// Other limits on memory, for tests.
#[cfg(test)]
impl ReplicaLogState {
    /// Lets sessions take any amount of memory, like versions without a limit.
    pub(crate) fn remember_all_responses(&mut self) {
        self.replicated.sessions.set_bytes_max(usize::MAX);
    }

    /// Limits the memory for the responses that sessions have forgotten.
    pub(crate) fn limit_older_responses(&mut self, bytes: usize) {
        self.older_responses = OlderSessionResponses::with_limit(bytes);
    }

    /// Memory for the responses that sessions have forgotten.
    pub(crate) fn older_responses_bytes(&self) -> usize {
        self.older_responses.bytes()
    }
}
