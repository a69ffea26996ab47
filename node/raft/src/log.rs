//! The log as the core sees it: terms and operation indexes of all entries after the base, the latest entries
//! themselves, and the replicated state at the end of the log. Older entries are read from disk; a snapshot covers
//! everything up to the base.

use std::collections::VecDeque;
use std::sync::Arc;

use raftlog_time::{Time, UnixMicros};

use crate::entry::{Entry, SessionStamp};
use crate::feature::FeatureLevel;
use crate::ids::{LogIndex, OperationIndex, Term};
use crate::keys::{Digest, KeyUse};
use crate::membership::Configuration;
use crate::message::LogPosition;
use crate::parked::ParkedSet;
use crate::planted::{Bug, Planted};
use crate::replicated_state::{Mismatch, ReplicatedState, Undo};
use crate::session::{self, OlderAnswers, Verdict};
use crate::spared_keys::SparedKeys;

/// Consecutive entries of one term. All but the first have the same number of operations, so that operation indexes follow from the
/// position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Span {
    first: LogIndex,
    term: Term,
    /// Operation index of the first entry.
    operation_index: OperationIndex,
    /// Operations in each later entry; at least 1.
    width: u64,
}

/// The last entry that a snapshot covers; the log begins after it. The default is the position before the first entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Base {
    /// Index and term of the entry.
    pub position: LogPosition,
    /// Index of the last operation through the entry.
    pub operation_index: OperationIndex,
    /// [`crate::replicated_state::running_hash`] over all operations through the entry.
    pub running_hash: u64,
}

impl Base {
    /// The base of a log that begins after this entry.
    pub fn after(entry: &Entry) -> Self {
        Self {
            position: LogPosition {
                index: entry.log_index,
                term: entry.term,
            },
            operation_index: entry.operation_index,
            running_hash: entry.running_hash,
        }
    }

    /// The base at `position`, with the replicated state there.
    pub fn new(position: LogPosition, replicated_state: &ReplicatedState) -> Self {
        Self {
            position,
            operation_index: replicated_state.operation_index,
            running_hash: replicated_state.running_hash,
        }
    }
}

/// The in-memory part of the Raft log.
#[derive(Debug)]
pub struct Log {
    /// Only committed entries are compacted, so `base <= committed`.
    base: Base,
    /// Spans of the entries after the base, so empty exactly if `base == last`. Their terms never go back.
    spans: Vec<Span>,
    /// The last entry, or the base if there is none. `committed <= last`.
    last: LogPosition,
    /// Cached entries, which end at `last`: all uncommitted entries, because a truncation needs them, and as many committed entries as
    /// fit.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    recent_bytes_max: usize,
    /// The state after `last`. Its operation index is the one that the last span gives for `last`.
    replicated_state: ReplicatedState,
    /// Undo records, one for each uncommitted entry: `undo.len() == last - committed`.
    undo: VecDeque<Undo>,
    older_answers: OlderAnswers,
    spared_keys: SparedKeys,
    /// Number of sessions that entries have evicted.
    sessions_evicted: u64,
    /// Number of times that a session has forgotten answers for lack of memory.
    session_answers_forgotten: u64,
    /// The commit index: entries up to here are never truncated. It never goes back.
    committed: LogIndex,
    /// The part of `recent_bytes` that is after `committed`.
    uncommitted_bytes: usize,
    planted: Planted,
}

impl Log {
    /// An empty log of a new cluster, which caches about `recent_bytes_max` bytes of committed entries.
    pub fn new(replicated_state: ReplicatedState, recent_bytes_max: usize) -> Self {
        Self::after_snapshot(LogPosition::default(), replicated_state, recent_bytes_max)
    }

    /// An empty log after a snapshot at `position`, with the replicated state there.
    pub fn after_snapshot(
        position: LogPosition,
        replicated_state: ReplicatedState,
        recent_bytes_max: usize,
    ) -> Self {
        Self {
            base: Base::new(position, &replicated_state),
            spans: Vec::new(),
            last: position,
            recent: VecDeque::new(),
            recent_bytes: 0,
            recent_bytes_max,
            replicated_state,
            undo: VecDeque::new(),
            older_answers: OlderAnswers::default(),
            spared_keys: SparedKeys::default(),
            sessions_evicted: 0,
            session_answers_forgotten: 0,
            committed: position.index,
            uncommitted_bytes: 0,
            planted: Planted::default(),
        }
    }

    /// Checks what the comments of the fields state, in a time that does not grow with the number of entries.
    pub(crate) fn assert_invariants(&self) {
        let (base, committed, last) = (self.base.position.index, self.committed, self.last.index);
        assert!(
            base <= committed && committed <= last,
            "base {base}, commit index {committed} and last index {last} ascend"
        );
        assert_eq!(
            self.spans.is_empty(),
            base == last,
            "spans cover the entries after the base"
        );
        assert_eq!(
            self.term_at(last),
            Some(self.last.term),
            "the last span has the last term"
        );
        assert_eq!(
            self.operation_index_at(last),
            self.replicated_state.operation_index,
            "spans and state count the same operations"
        );
        assert_eq!(
            self.undo.len() as u64,
            last - committed,
            "each uncommitted entry can be undone"
        );
        assert!(
            self.recent.len() >= self.undo.len(),
            "uncommitted entries are in memory"
        );
        assert!(
            self.recent.back().is_none_or(|entry| entry.log_index == last),
            "the cache ends with the log"
        );
        assert!(
            self.uncommitted_bytes <= self.recent_bytes,
            "uncommitted bytes are cached bytes"
        );
        self.replicated_state.sessions.assert_invariants(last);
    }

    pub(crate) fn plant(&mut self, planted: Planted) {
        self.planted = planted;
    }

    /// The entry after which the log begins.
    pub fn base(&self) -> &Base {
        &self.base
    }

    /// Index and term of the last entry.
    pub fn last(&self) -> LogPosition {
        self.last
    }

    /// The replicated state at the end of the log, uncommitted entries included.
    pub fn replicated_state(&self) -> &ReplicatedState {
        &self.replicated_state
    }

    /// Whether to append an operation with that stamp. The answer takes the whole log into account, as far as this member
    /// knows it: an operation may arrive so late that its session has forgotten whether it was appended.
    pub fn verdict(&self, stamp: &SessionStamp) -> Verdict {
        match self.replicated_state.sessions.verdict(stamp) {
            Verdict::Forgotten if !session::acknowledges_own_sequence(stamp) => {
                self.older_answers.verdict(stamp)
            }
            verdict => verdict,
        }
    }

    /// The use of a key that a submission at `time` would repeat. A key that is too old by that time still counts if it is young by the
    /// time `slowest` and by the monotonic clock: the time of the log has jumped then.
    pub(crate) fn key_use(
        &self,
        key: Digest,
        time: UnixMicros,
        slowest: Option<UnixMicros>,
    ) -> Option<KeyUse> {
        let in_table = self.replicated_state.keys.get(key);
        let used = in_table.or_else(|| self.spared_keys.get(key))?;
        let is_young =
            self.spared_keys.is_young(used) && slowest.is_some_and(|slowest| used.is_alive(slowest));
        (is_young || used.is_alive(time)).then_some(*used)
    }

    /// Number of keys that this member keeps although the replicated state has forgotten them.
    pub fn spared_keys(&self) -> usize {
        self.spared_keys.len()
    }

    /// Lets the keys age by the monotonic clock.
    pub(crate) fn age_keys(&mut self, now: Time) {
        let commit = self.operation_index_at(self.committed);
        self.spared_keys.age(now, commit);
    }

    /// Approximate memory that sessions take, in bytes.
    pub fn session_bytes(&self) -> usize {
        self.replicated_state.sessions.bytes() + self.older_answers.bytes()
    }

    /// Number of sessions that were evicted.
    pub fn sessions_evicted(&self) -> u64 {
        self.sessions_evicted
    }

    /// How often a session has forgotten answers because all sessions together took too much memory.
    pub fn session_answers_forgotten(&self) -> u64 {
        self.session_answers_forgotten
    }

    /// Counts from now on, without the entries that were read from disk.
    pub(crate) fn begin_counts(&mut self) {
        self.sessions_evicted = 0;
        self.session_answers_forgotten = 0;
    }

    /// Continues the counts of another log.
    pub(crate) fn continue_counts(&mut self, other: &Self) {
        self.sessions_evicted = other.sessions_evicted;
        self.session_answers_forgotten = other.session_answers_forgotten;
    }

    /// The latest committed configuration.
    pub fn committed_configuration(&self) -> &Configuration {
        let mut configuration = &self.replicated_state.configuration;
        while configuration.version > self.committed {
            let at = usize::try_from(configuration.version - self.committed - 1).ok();
            let undo = at.and_then(|at| self.undo.get(at));
            configuration = undo
                .and_then(Undo::configuration)
                .expect("the entry of an uncommitted configuration has an undo record");
        }
        configuration
    }

    /// The committed feature level.
    pub fn committed_feature_level(&self) -> FeatureLevel {
        let first = self.undo.front();
        first.map_or(self.replicated_state.feature_level, Undo::feature_level)
    }

    /// The first operation with attributes, which may be still to come; 0 until their feature level is committed.
    pub fn committed_attributes_from(&self) -> OperationIndex {
        let is_committed = self.committed_feature_level() >= FeatureLevel::ATTRIBUTES;
        if is_committed {
            self.replicated_state.attributes_from
        } else {
            OperationIndex(0)
        }
    }

    /// The committed execution progress mark.
    pub fn committed_executed_through(&self) -> OperationIndex {
        let first = self.undo.front();
        first.map_or(self.replicated_state.executed_through, Undo::executed_through)
    }

    /// Whether an uncommitted entry moves the progress mark or changes the parked set.
    pub fn has_uncommitted_mark(&self) -> bool {
        self.replicated_state.executed_through > self.committed_executed_through()
            || self.replicated_state.parked_revision != self.committed_parked_revision()
    }

    /// The revision of [`Log::committed_parked`].
    pub fn committed_parked_revision(&self) -> u64 {
        let first = self.undo.front();
        first.map_or(self.replicated_state.parked_revision, Undo::parked_revision)
    }

    /// The committed parked set, once feature level 3 is committed. It visits all uncommitted entries.
    pub fn committed_parked(&self) -> Arc<ParkedSet> {
        let mut parked = Arc::clone(&self.replicated_state.parked);
        for changes in self.undo.iter().rev().filter_map(Undo::parked) {
            Arc::make_mut(&mut parked).apply(changes);
        }
        parked
    }

    /// Raises the feature level without an entry: a planted bug.
    pub(crate) fn force_feature_level(&mut self, level: FeatureLevel) {
        self.replicated_state.feature_level = self.replicated_state.feature_level.max(level);
    }

    /// The commit index.
    pub fn committed(&self) -> LogIndex {
        self.committed
    }

    /// Weight of the uncommitted entries.
    pub fn uncommitted_bytes(&self) -> usize {
        self.uncommitted_bytes
    }

    /// Weight of the cached entries.
    pub fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    /// Appends an entry from another member or from disk, after checking it.
    pub fn append(&mut self, entry: Entry) -> Result<(), Mismatch> {
        match self.replicated_state.check(&entry) {
            Err(Mismatch::Time(_)) if self.planted.has(Bug::TimeGoesBack) => {}
            checked => checked?,
        }
        self.push(entry);
        Ok(())
    }

    /// Appends an entry that [`ReplicatedState::next_entry`] has created.
    pub fn push(&mut self, entry: Entry) {
        assert_eq!(
            entry.log_index,
            self.last.index + 1,
            "entries are appended one after the other"
        );
        assert!(entry.term >= self.last.term, "terms never go back along a log");
        let count = entry.operation_count();
        if self
            .spans
            .last()
            .is_none_or(|span| span.term != entry.term || span.width != count)
        {
            self.spans.push(Span {
                first: entry.log_index,
                term: entry.term,
                operation_index: entry.operation_index,
                width: count.max(1),
            });
        }
        let undo = self.replicated_state.apply(&entry);
        if let Some(change) = undo.session() {
            self.older_answers.applied(entry.log_index, change);
            self.sessions_evicted += u64::from(change.has_evicted());
        }
        if let Some(change) = undo.keys() {
            let state = &self.replicated_state;
            self.spared_keys
                .applied(change.forgotten(), &state.keys, state.keys_max());
        }
        if undo.has_dropped_sessions() {
            self.older_answers.clear();
        }
        self.undo.push_back(undo);
        self.last = LogPosition {
            index: entry.log_index,
            term: entry.term,
        };
        self.uncommitted_bytes += entry.weight();
        self.recent_bytes += entry.weight();
        self.recent.push_back(entry);
    }

    /// Truncates the log from that index on, and rewinds the replicated state.
    pub fn truncate(&mut self, from: LogIndex) {
        assert!(
            from > self.committed,
            "committed entries are never truncated: {from} is at or below {}",
            self.committed
        );
        while self.last.index >= from {
            let entry = self.recent.pop_back().expect("uncommitted entries are in memory");
            let mut undo = self
                .undo
                .pop_back()
                .expect("every uncommitted entry has an undo record");
            if self.planted.has(Bug::SessionsNotRewound) {
                undo.forget_session();
            }
            if self.planted.has(Bug::KeysNotRewound) {
                undo.forget_key();
            }
            if self.planted.has(Bug::ConfigurationNotRewound) {
                undo.forget_configuration();
            }
            if self.planted.has(Bug::LevelNotRewound) {
                undo.keep_feature_level(&self.replicated_state);
            }
            if let Some(change) = undo.session() {
                self.older_answers.reverted(change);
            }
            self.replicated_state.revert(undo);
            let state = &self.replicated_state;
            self.spared_keys.reverted(state.operation_index, &state.keys);
            self.recent_bytes -= entry.weight();
            self.uncommitted_bytes -= entry.weight();
            if self
                .spans
                .last()
                .is_some_and(|span| span.first == entry.log_index)
            {
                self.spans.pop();
            }
            let index = entry.log_index - 1;
            self.last = LogPosition {
                index,
                term: self
                    .spans
                    .last()
                    .map_or(self.base.position.term, |span| span.term),
            };
        }
    }

    /// Advances the commit index.
    pub fn commit_to(&mut self, through: LogIndex) {
        assert!(through <= self.last.index, "the commit index is within the log");
        let mut count = 0;
        while self.committed < through {
            count += 1;
            let weight = self.recent_at(self.committed + 1).map_or(0, Entry::weight);
            self.uncommitted_bytes -= weight;
            self.committed += 1;
        }
        self.undo.drain(..count);
        while let Some(client_id) = self.replicated_state.sessions.forget_answers(through) {
            self.older_answers.remove(&client_id);
            self.session_answers_forgotten += 1;
        }
    }

    /// Evicts the oldest cached entries beyond the memory limit; entries after `through` and uncommitted entries
    /// stay.
    pub fn evict(&mut self, through: LogIndex) {
        let through = through.min(self.committed);
        while self.recent_bytes > self.recent_bytes_max {
            let Some(entry) = self.recent.pop_front_if(|entry| entry.log_index <= through) else {
                break;
            };
            self.recent_bytes -= entry.weight();
        }
    }

    /// Compacts the log: a snapshot covers everything up to `base`. Does nothing at or below the current base.
    pub fn compact_to(&mut self, base: Base) {
        let index = base.position.index;
        if index <= self.base.position.index {
            return;
        }
        assert!(
            index <= self.committed,
            "only committed entries are compacted: {index} is beyond {}",
            self.committed
        );
        let held = (self.term_at(index), self.operation_index_at(index));
        assert_eq!(
            held,
            (Some(base.position.term), base.operation_index),
            "a snapshot's last entry equals that of the log"
        );
        self.drop_spans_through(index);
        while let Some(entry) = self.recent.pop_front_if(|entry| entry.log_index <= index) {
            self.recent_bytes -= entry.weight();
        }
        self.base = base;
    }

    /// Drops spans through `index`; of a span that continues after it, the rest stays.
    fn drop_spans_through(&mut self, index: LogIndex) {
        let begun = self.spans.partition_point(|span| span.first <= index);
        let ends = self
            .spans
            .get(begun)
            .map_or(self.last.index, |next| next.first - 1);
        let mut dropped = begun;
        if let Some(span) = begun.checked_sub(1).and_then(|at| self.spans.get_mut(at))
            && ends > index
        {
            span.operation_index += (index + 1 - span.first) * span.width;
            span.first = index + 1;
            dropped -= 1;
        }
        self.spans.drain(..dropped);
        // Many terms or sessions make many spans: release the memory after compaction.
        self.spans.shrink_to(self.spans.len().saturating_mul(2));
    }

    fn span_of(&self, index: LogIndex) -> Option<&Span> {
        let after = self.spans.partition_point(|span| span.first <= index);
        if index > self.last.index {
            None
        } else {
            self.spans.get(after.checked_sub(1)?)
        }
    }

    /// The term of the entry at that index, the base included (0 at index 0); `None` below the base and beyond the end.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base.position.index {
            Some(self.base.position.term)
        } else {
            self.span_of(index).map(|span| span.term)
        }
    }

    /// Index of the last operation through that log index, which must be between the base and the end of the log.
    pub fn operation_index_at(&self, index: LogIndex) -> OperationIndex {
        assert!(
            (self.base.position.index..=self.last.index).contains(&index),
            "index {index} is outside the log, which spans {} to {}",
            self.base.position.index,
            self.last.index
        );
        self.span_of(index).map_or(self.base.operation_index, |span| {
            span.operation_index + (index - span.first) * span.width
        })
    }

    /// The running hash at that index, if it is in memory.
    pub fn running_hash_at(&self, index: LogIndex) -> Option<u64> {
        if index == self.base.position.index {
            return Some(self.base.running_hash);
        }
        if index == self.last.index {
            return Some(self.replicated_state.running_hash);
        }
        self.entry(index).map(|entry| entry.running_hash)
    }

    /// The log index of the entry with that operation; `None` at or below the base and beyond the end.
    pub fn log_index_of(&self, operation: OperationIndex) -> Option<LogIndex> {
        if operation <= self.base.operation_index || operation > self.replicated_state.operation_index {
            return None;
        }
        let next = self
            .spans
            .partition_point(|span| span.operation_index < operation);
        let in_previous = next
            .checked_sub(1)
            .and_then(|at| self.spans.get(at))
            .map(|span| span.first + (operation - span.operation_index).div_ceil(span.width));
        match (in_previous, self.spans.get(next)) {
            (Some(index), Some(span)) if index >= span.first => Some(span.first),
            (Some(index), _) => Some(index),
            (None, Some(span)) => Some(span.first),
            (None, None) => None,
        }
    }

    /// Whether a log that ends at `other` is at least as up to date as this log (Raft 5.4.1).
    pub fn is_up_to_date(&self, other: LogPosition) -> bool {
        (other.term, other.index) >= (self.last.term, self.last.index)
    }

    /// The highest position up to `index` with a term of at most `term`: the last entry that two logs can have in
    /// common (Raft 5.3). Below the base, where terms are unknown, the result is an index below the base with term 0.
    pub fn agreement_hint(&self, index: LogIndex, term: Term) -> LogPosition {
        let index = index.min(self.last.index);
        let base = self.base.position;
        if index < base.index || term < base.term {
            let index = index.min(base.index.saturating_sub(1));
            return LogPosition { index, term: Term(0) };
        }
        let spans = self
            .spans
            .partition_point(|span| span.first <= index && span.term <= term);
        let end = self
            .spans
            .get(spans)
            .map_or(index, |next| index.min(next.first - 1));
        LogPosition {
            index: end,
            term: self.term_at(end).unwrap_or(Term(0)),
        }
    }

    fn recent_at(&self, index: LogIndex) -> Option<&Entry> {
        let first = self.recent.front()?.log_index;
        self.recent
            .get(usize::try_from(index.checked_since(first)?).ok()?)
    }

    /// The entries in memory, which end with the log.
    pub(crate) fn recent(&self) -> impl Iterator<Item = &Entry> {
        self.recent.iter()
    }

    /// Whether that operation is the last of its entry. The base always is; operations outside the log are not.
    pub fn ends_entry(&self, operation: OperationIndex) -> bool {
        let at = self.log_index_of(operation);
        at.map_or(self.base.operation_index, |at| self.operation_index_at(at)) == operation
    }

    /// The entry at that index, if it is in memory.
    pub fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.recent_at(index)
    }

    /// Entries from `first` through `last`: at least one, then as many as weigh at most `bytes_max`. `None` if the
    /// first is no longer in memory.
    pub fn entries(&self, first: LogIndex, last: LogIndex, bytes_max: usize) -> Option<Vec<Entry>> {
        Some(self.cached(first, last, bytes_max)?.cloned().collect())
    }

    /// Like [`Log::entries`], without copies.
    pub fn cached(
        &self,
        first: LogIndex,
        last: LogIndex,
        bytes_max: usize,
    ) -> Option<impl ExactSizeIterator<Item = &Entry>> {
        let from = usize::try_from(first.checked_since(self.recent.front()?.log_index)?).ok()?;
        let mut bytes = 0;
        let fitting = self
            .recent
            .range(from.min(self.recent.len())..)
            .take_while(|entry| {
                bytes += entry.weight();
                entry.log_index <= last && (bytes <= bytes_max || entry.log_index == first)
            });
        let count = fitting.count();
        (count > 0).then(|| self.recent.range(from..from + count))
    }
}

/// Simulated corruption and eviction, for tests.
#[cfg(test)]
impl Log {
    /// Flips a bit in the running hash of the replicated state.
    pub(crate) fn flip_hash(&mut self) {
        self.replicated_state.running_hash ^= 1 << 17;
    }

    /// Flips a bit in the data of the last entry's operation.
    pub(crate) fn flip_data(&mut self) {
        use crate::entry::Payload;
        let entry = self.recent.back_mut().expect("the log caches an entry");
        let Payload::Operation(operation) = &mut entry.payload else {
            panic!("the last entry is not an operation");
        };
        let mut data = operation.data.to_vec();
        data[0] ^= 1;
        operation.data = data.into();
    }

    /// Lets sessions take any amount of memory, like versions without a limit.
    pub(crate) fn remember_all_answers(&mut self) {
        self.replicated_state.sessions.set_bytes_max(usize::MAX);
    }

    /// Limits the memory for the answers that sessions have forgotten.
    pub(crate) fn limit_older_answers(&mut self, bytes: usize) {
        self.older_answers = OlderAnswers::with_limit(bytes);
    }

    /// Memory for the answers that sessions have forgotten.
    pub(crate) fn older_answers_bytes(&self) -> usize {
        self.older_answers.bytes()
    }

    /// Evicts all committed entries, so that they are on disk only.
    pub(crate) fn evict_committed(&mut self) {
        self.recent_bytes_max = 0;
        self.evict(self.committed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::entry::{Operation, Payload};

    fn payload(kind: u8) -> Payload {
        match kind {
            0 => Payload::Noop,
            1 => Payload::SessionOpened,
            _ => Payload::Operation(Operation {
                data: "op".into(),
                session: None,
            }),
        }
    }

    fn log_of(kinds: &[(Term, u8)]) -> Log {
        let mut log = Log::new(ReplicatedState::default(), 1 << 20);
        for &(term, kind) in kinds {
            log.push(
                log.replicated_state()
                    .next_entry(log.last().index + 1, term, payload(kind)),
            );
        }
        log
    }

    fn kinds() -> impl Strategy<Value = Vec<(Term, u8)>> {
        proptest::collection::vec((0..2u64, 0..5u8), 0..40).prop_map(|steps| {
            let mut term = 1;
            steps
                .into_iter()
                .map(|(step, kind)| {
                    term += step;
                    (Term(term), kind)
                })
                .collect()
        })
    }

    /// A log, and a copy of it that is compacted at an index.
    fn compacted(kinds: &[(Term, u8)], at: LogIndex) -> (Log, Log) {
        let (mut whole, mut log) = (log_of(kinds), log_of(kinds));
        let index = at.min(log.last().index);
        whole.commit_to(index);
        log.commit_to(index);
        let hash = whole.entry(index).map_or(0, |entry| entry.running_hash);
        let position = LogPosition {
            index,
            term: whole.term_at(index).unwrap(),
        };
        log.compact_to(Base {
            position,
            operation_index: whole.operation_index_at(index),
            running_hash: hash,
        });
        (whole, log)
    }

    proptest! {
        #[test]
        fn terms_and_operation_indexes_match_the_entries(kinds in kinds(), cut in 1..40u64) {
            let mut log = log_of(&kinds);
            if cut <= log.last().index.0 {
                log.truncate(LogIndex(cut));
            }
            let kept = usize::try_from(log.last().index.0).unwrap();
            prop_assert_eq!(kept, kinds.len().min(usize::try_from(cut).unwrap() - 1));
            let mut operations = OperationIndex(0);
            for (at, &(term, kind)) in (1..).zip(&kinds[..kept]) {
                operations += u64::from(kind > 1);
                prop_assert_eq!(log.term_at(LogIndex(at)), Some(term));
                prop_assert_eq!(log.operation_index_at(LogIndex(at)), operations);
                if kind > 1 {
                    prop_assert_eq!(log.log_index_of(operations), Some(LogIndex(at)));
                }
            }
            prop_assert_eq!(log.log_index_of(operations + 1), None);
            prop_assert_eq!(log.replicated_state().operation_index, operations);
            prop_assert_eq!(log.term_at(log.last().index + 1), None);
        }

        #[test]
        fn compaction_changes_no_lookup_after_the_base(
            kinds in kinds(), at in 0..40u64, more in kinds(), cut in 1..40u64,
        ) {
            let (mut whole, mut log) = compacted(&kinds, LogIndex(at));
            let base = *log.base();
            if cut <= whole.last().index.0 && cut > whole.committed().0 {
                whole.truncate(LogIndex(cut));
                log.truncate(LogIndex(cut));
            }
            let term = whole.last().term;
            for (step, kind) in more {
                for log in [&mut whole, &mut log] {
                    let next = log.replicated_state().next_entry(log.last().index + 1, term + step.0, payload(kind));
                    log.push(next);
                }
            }
            prop_assert_eq!((log.last(), log.replicated_state()), (whole.last(), whole.replicated_state()));
            prop_assert_eq!(log.recent_bytes(), log.recent.iter().map(Entry::weight).sum::<usize>());
            for index in 0..(whole.last().index + 2).0 {
                let inside = index >= base.position.index.0;
                prop_assert_eq!(log.term_at(LogIndex(index)), whole.term_at(LogIndex(index)).filter(|_| inside), "{}", index);
                prop_assert_eq!(log.entry(LogIndex(index)), whole.entry(LogIndex(index)).filter(|_| index > base.position.index.0));
                if inside && index <= whole.last().index.0 {
                    prop_assert_eq!(log.operation_index_at(LogIndex(index)), whole.operation_index_at(LogIndex(index)));
                }
                for term in 0..(whole.last().term + 2).0 {
                    let (hint, best) = (log.agreement_hint(LogIndex(index), Term(term)), whole.agreement_hint(LogIndex(index), Term(term)));
                    if best.index >= base.position.index {
                        prop_assert_eq!(hint, best);
                    } else {
                        prop_assert!(hint.index >= best.index && hint.index < base.position.index && hint.term == Term(0));
                    }
                }
            }
            for operation in 0..(whole.replicated_state().operation_index + 2).0 {
                let beyond = operation > base.operation_index.0;
                prop_assert_eq!(log.log_index_of(OperationIndex(operation)), whole.log_index_of(OperationIndex(operation)).filter(|_| beyond));
            }
        }

        #[test]
        fn log_after_a_snapshot_equals_a_compacted_log(kinds in kinds(), at in 0..40u64) {
            let (whole, compacted) = compacted(&kinds, LogIndex(at));
            let base = *compacted.base();
            let mut replicated_state = ReplicatedState::default();
            for index in 1..=base.position.index.0 {
                replicated_state.apply(whole.entry(LogIndex(index)).unwrap());
            }
            let mut log = Log::after_snapshot(base.position, replicated_state, 1 << 20);
            prop_assert_eq!(*log.base(), base);
            for index in (base.position.index + 1).through(whole.last().index) {
                prop_assert_eq!(log.append(whole.entry(index).unwrap().clone()), Ok(()));
            }
            prop_assert_eq!((&log.spans, log.last(), log.committed()), (&compacted.spans, whole.last(), base.position.index));
            prop_assert_eq!(log.replicated_state(), whole.replicated_state());
            if log.last().index > base.position.index {
                log.truncate(base.position.index + 1);
                prop_assert_eq!(log.last(), base.position);
            }
        }

        #[test]
        fn agreement_hint_is_the_last_position_with_at_most_that_term(kinds in kinds(), index in 0..45u64, term in 0..20u64) {
            let log = log_of(&kinds);
            let hint = log.agreement_hint(LogIndex(index), Term(term));
            let best = LogIndex((0..=index.min(log.last().index.0)).rev().find(|&at| log.term_at(LogIndex(at)).unwrap() <= Term(term)).unwrap());
            prop_assert_eq!(hint, LogPosition { index: best, term: log.term_at(best).unwrap() });
        }
    }

    #[test]
    fn eviction_bounds_memory_and_keeps_uncommitted_entries() {
        let mut log = Log::new(ReplicatedState::default(), 300);
        for _ in 0..10 {
            log.push(
                log.replicated_state()
                    .next_entry(log.last().index + 1, Term(1), payload(2)),
            );
        }
        log.evict(LogIndex(10));
        assert!(
            log.entries(LogIndex(1), LogIndex(10), usize::MAX).is_some(),
            "no entry is committed"
        );
        log.commit_to(LogIndex(9));
        log.evict(LogIndex(8));
        assert!(log.recent_bytes() <= 300);
        assert!(log.entries(LogIndex(1), LogIndex(10), usize::MAX).is_none());
        assert_eq!(
            log.entries(LogIndex(9), LogIndex(10), usize::MAX).unwrap().len(),
            2
        );
        assert_eq!(
            log.entries(LogIndex(9), LogIndex(10), 1).unwrap().len(),
            1,
            "at least one"
        );
        assert_eq!(log.uncommitted_bytes(), log.entry(LogIndex(10)).unwrap().weight());
    }

    #[test]
    #[should_panic(expected = "committed entries are never truncated")]
    fn committed_entries_are_not_truncated() {
        let mut log = log_of(&[(Term(1), 2), (Term(1), 2)]);
        log.commit_to(LogIndex(2));
        log.truncate(LogIndex(2));
    }

    #[test]
    fn compaction_releases_the_memory_of_spans() {
        let kinds: Vec<(Term, u8)> = (1..=1_000).map(|term| (Term(term), 1)).collect();
        let (whole, log) = compacted(&kinds, LogIndex(990));
        assert_eq!((whole.spans.len(), log.spans.len()), (1_000, 10));
        assert!(log.spans.capacity() < 100);
        assert_eq!(
            log.entries(LogIndex(991), LogIndex(1_000), usize::MAX)
                .unwrap()
                .len(),
            10
        );
        assert_eq!(log.entries(LogIndex(990), LogIndex(1_000), usize::MAX), None);
    }

    #[test]
    #[should_panic(expected = "only committed entries are compacted")]
    fn uncommitted_entries_are_not_compacted() {
        let mut log = log_of(&[(Term(1), 2), (Term(1), 2)]);
        log.commit_to(LogIndex(1));
        let position = LogPosition {
            index: LogIndex(2),
            term: Term(1),
        };
        log.compact_to(Base::new(position, &log.replicated_state().clone()));
    }
}
