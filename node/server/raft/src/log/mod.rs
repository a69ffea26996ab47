//! The log as consensus sees it: terms and operation indexes of all entries after the base, the latest entries
//! themselves, and the [`RaftLogState`] at the end of the log. Older entries are read from disk; a snapshot covers
//! everything up to the base.

mod state;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use raftlog_model::ids::{LogIndex, OperationIndex, Term};

use crate::membership::MembershipConfig;
use crate::message::LogPosition;
pub use state::{ControlPayload, RaftEntry, RaftLogState};

/// After a compaction, the list of spans keeps memory for this multiple of its length, so that it need not grow again at once.
const SPANS_CAPACITY_FACTOR: usize = 2;

/// Consecutive entries of one term. All but the first have the same number of operations, so that operation indexes follow from the
/// position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SameTermEntryRange {
    first: LogIndex,
    term: Term,
    /// The index of the last operation through the entry `first`. If that entry has no operations, this is the last operation before it.
    operation_index: OperationIndex,
    /// Operations in each later entry; at least 1.
    operations_per_entry: u64,
}

/// The last entry that a snapshot covers; the log begins after it. The default is the position before the first entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LastCompactedEntryInfo {
    /// Index and term of the entry.
    pub position: LogPosition,
    /// Index of the last operation through the entry.
    pub operation_index: OperationIndex,
    /// The hash over all operations through the entry.
    pub running_hash: u64,
}

/// The in-memory part of the Raft log.
#[derive(Debug)]
pub struct RaftLog<S: RaftLogState> {
    /// Only committed entries are compacted, so `base <= committed`.
    base: LastCompactedEntryInfo,
    /// Spans of the entries after the base, so empty exactly if `base == last`. Their terms never go back.
    spans: Vec<SameTermEntryRange>,
    /// The last entry, or the base if there is none. `committed <= last`.
    last: LogPosition,
    /// Cached entries, which end at `last`: all uncommitted entries, because a truncation needs them, and as many committed entries as
    /// fit.
    recent: VecDeque<S::Entry>,
    recent_bytes: usize,
    recent_bytes_max: usize,
    /// The state after `last`. Its operation index is the one that the last span gives for `last`.
    state: S,
    /// The commit index: entries up to here are never truncated. It never goes back.
    committed: LogIndex,
    /// The part of `recent_bytes` that is after `committed`.
    uncommitted_bytes: usize,
}

impl<S: RaftLogState> RaftLog<S> {
    /// An empty log of a new cluster, which caches about `recent_bytes_max` bytes of committed entries.
    pub fn new(replicated: S::Replicated, recent_bytes_max: usize) -> Self {
        Self::after_snapshot(LogPosition::default(), replicated, recent_bytes_max)
    }

    /// An empty log after a snapshot at `position`, with the replicated state there.
    pub fn after_snapshot(position: LogPosition, replicated: S::Replicated, recent_bytes_max: usize) -> Self {
        Self::empty(position, S::new(replicated), recent_bytes_max)
    }

    /// Drops all entries, and continues after a snapshot.
    pub(crate) fn replace(&mut self, position: LogPosition, replicated: S::Replicated) {
        *self = Self::empty(position, self.state.successor(replicated), self.recent_bytes_max);
    }

    fn empty(position: LogPosition, state: S, recent_bytes_max: usize) -> Self {
        Self {
            base: S::base(state.replicated(), position),
            spans: Vec::new(),
            last: position,
            recent: VecDeque::new(),
            recent_bytes: 0,
            recent_bytes_max,
            state,
            committed: position.index,
            uncommitted_bytes: 0,
        }
    }

    /// Checks what the comments of the fields state, in a time that does not grow with the number of entries.
    pub(crate) fn assert_invariants(&self) {
        let base = self.base.position.index;
        let committed = self.committed;
        let last = self.last.index;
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
            self.end().operation_index,
            "spans and state count the same operations"
        );
        assert!(
            self.recent.len() as u64 >= last - committed,
            "uncommitted entries are in memory"
        );
        assert!(
            self.recent
                .back()
                .is_none_or(|entry| entry.position().index == last),
            "the cache ends with the log"
        );
        assert!(
            self.uncommitted_bytes <= self.recent_bytes,
            "uncommitted bytes are cached bytes"
        );
        self.state.assert_invariants(committed, last);
    }

    /// The entry after which the log begins.
    pub fn base(&self) -> &LastCompactedEntryInfo {
        &self.base
    }

    /// Index and term of the last entry.
    pub fn last(&self) -> LogPosition {
        self.last
    }

    /// The replicated state at the end of the log, uncommitted entries included.
    pub fn replicated_state(&self) -> &S::Replicated {
        self.state.replicated()
    }

    /// The whole state at the end of the log.
    pub fn state(&self) -> &S {
        &self.state
    }

    /// The state, for changes to its part that is not replicated.
    pub fn state_mut(&mut self) -> &mut S {
        &mut self.state
    }

    /// The base of a log that begins after this log.
    fn end(&self) -> LastCompactedEntryInfo {
        S::base(self.state.replicated(), self.last)
    }

    /// The latest configuration, which is in force even if uncommitted.
    pub fn configuration(&self) -> &MembershipConfig {
        self.state.configuration()
    }

    /// The latest committed configuration.
    pub fn committed_configuration(&self) -> &MembershipConfig {
        self.state.committed_configuration(self.committed)
    }

    /// Whether the last committed entry is of that term. Its leader has then committed all earlier entries (Raft 5.4.2).
    pub(crate) fn has_commit_in(&self, term: Term) -> bool {
        self.term_at(self.committed) == Some(term)
    }

    /// Index of the last committed operation.
    pub fn committed_operations(&self) -> OperationIndex {
        self.operation_index_at(self.committed)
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
    pub fn append(&mut self, entry: S::Entry) -> Result<(), S::Mismatch> {
        self.state.check(&entry)?;
        self.push(entry);
        Ok(())
    }

    /// Appends an entry that [`RaftLogState::next_entry`] has created.
    pub fn push(&mut self, entry: S::Entry) {
        let LastCompactedEntryInfo {
            position,
            operation_index,
            ..
        } = entry.end();
        assert_eq!(
            position.index,
            self.last.index + 1,
            "entries are appended one after the other"
        );
        assert!(position.term >= self.last.term, "terms never go back along a log");
        let count = entry.operation_count();
        let weight = entry.weight();
        if self
            .spans
            .last()
            .is_none_or(|span| span.term != position.term || span.operations_per_entry != count)
        {
            self.spans.push(SameTermEntryRange {
                first: position.index,
                term: position.term,
                operation_index,
                operations_per_entry: count.max(1),
            });
        }
        self.state.apply(&entry);
        self.last = position;
        self.uncommitted_bytes += weight;
        self.recent_bytes += weight;
        self.recent.push_back(entry);
    }

    /// Drops the entry at `from` and all later entries, and rewinds the replicated state. None of them may be committed.
    pub fn truncate(&mut self, from: LogIndex) {
        assert!(
            from > self.committed,
            "committed entries are never truncated: {from} is at or below {}",
            self.committed
        );
        while self.last.index >= from {
            let entry = self.recent.pop_back().expect("uncommitted entries are in memory");
            self.state.undo();
            self.recent_bytes -= entry.weight();
            self.uncommitted_bytes -= entry.weight();
            if self
                .spans
                .last()
                .is_some_and(|span| span.first == entry.position().index)
            {
                self.spans.pop();
            }
            let index = entry.position().index - 1;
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
            let weight = self.recent_at(self.committed + 1).map_or(0, RaftEntry::weight);
            self.uncommitted_bytes -= weight;
            self.committed += 1;
        }
        self.state.commit(count, through);
    }

    /// Evicts the oldest cached entries while the cache exceeds its limit. Only committed entries up to and including `through` are
    /// evicted. The caller passes the last index on disk, because an evicted entry has to be read from there.
    pub fn evict(&mut self, through: LogIndex) {
        let through = through.min(self.committed);
        while self.recent_bytes > self.recent_bytes_max {
            let Some(entry) = self
                .recent
                .pop_front_if(|entry| entry.position().index <= through)
            else {
                break;
            };
            self.recent_bytes -= entry.weight();
        }
    }

    /// Compacts the log: a snapshot covers everything up to `base`. Does nothing at or below the current base.
    pub fn compact_to(&mut self, base: LastCompactedEntryInfo) {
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
        while let Some(entry) = self.recent.pop_front_if(|entry| entry.position().index <= index) {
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
            span.operation_index += (index + 1 - span.first) * span.operations_per_entry;
            span.first = index + 1;
            dropped -= 1;
        }
        self.spans.drain(..dropped);
        // Many terms, or entries without operations, make many spans: release the memory after compaction.
        self.spans
            .shrink_to(self.spans.len().saturating_mul(SPANS_CAPACITY_FACTOR));
    }

    fn span_of(&self, index: LogIndex) -> Option<&SameTermEntryRange> {
        if index > self.last.index {
            return None;
        }
        match self.spans.last() {
            // Most lookups are for the latest entries.
            Some(last) if last.first <= index => Some(last),
            _ => {
                let after = self.spans.partition_point(|span| span.first <= index);
                self.spans.get(after.checked_sub(1)?)
            }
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
            span.operation_index + (index - span.first) * span.operations_per_entry
        })
    }

    /// The running hash at that index, if it is in memory.
    pub fn running_hash_at(&self, index: LogIndex) -> Option<u64> {
        if index == self.base.position.index {
            return Some(self.base.running_hash);
        }
        if index == self.last.index {
            return Some(self.end().running_hash);
        }
        self.entry(index).map(|entry| entry.end().running_hash)
    }

    /// The log index of the entry with that operation; `None` at or below the base and beyond the end.
    pub fn log_index_of(&self, operation: OperationIndex) -> Option<LogIndex> {
        if operation <= self.base.operation_index || operation > self.end().operation_index {
            return None;
        }
        let next = self
            .spans
            .partition_point(|span| span.operation_index < operation);
        let in_previous = next
            .checked_sub(1)
            .and_then(|at| self.spans.get(at))
            .map(|span| span.first + (operation - span.operation_index).div_ceil(span.operations_per_entry));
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

    fn recent_at(&self, index: LogIndex) -> Option<&S::Entry> {
        let first = self.recent.front()?.position().index;
        self.recent
            .get(usize::try_from(index.checked_since(first)?).ok()?)
    }

    /// The entries in memory, which end with the log.
    pub fn recent(&self) -> impl Iterator<Item = &S::Entry> {
        self.recent.iter()
    }

    /// Whether that operation is the last of its entry. The base always is; operations outside the log are not.
    pub fn ends_entry(&self, operation: OperationIndex) -> bool {
        let at = self.log_index_of(operation);
        at.map_or(self.base.operation_index, |at| self.operation_index_at(at)) == operation
    }

    /// The entry at that index, if it is in memory.
    pub fn entry(&self, index: LogIndex) -> Option<&S::Entry> {
        self.recent_at(index)
    }

    /// Entries from `first` through `last`: at least one, then as many as weigh at most `bytes_max`. `None` if the
    /// first is no longer in memory.
    pub fn entries(&self, first: LogIndex, last: LogIndex, bytes_max: usize) -> Option<Vec<S::Entry>> {
        Some(self.cached(first, last, bytes_max)?.cloned().collect())
    }

    /// Like [`RaftLog::entries`], without copies.
    pub fn cached(
        &self,
        first: LogIndex,
        last: LogIndex,
        bytes_max: usize,
    ) -> Option<impl ExactSizeIterator<Item = &S::Entry> + Clone> {
        let from = usize::try_from(first.checked_since(self.recent.front()?.position().index)?).ok()?;
        let mut bytes = 0;
        let fitting = self
            .recent
            .range(from.min(self.recent.len())..)
            .take_while(|entry| {
                bytes += entry.weight();
                entry.position().index <= last && (bytes <= bytes_max || entry.position().index == first)
            });
        let count = fitting.count();
        (count > 0).then(|| self.recent.range(from..from + count))
    }

    /// For tests: corrupts the last entry in memory.
    #[cfg(test)]
    pub(crate) fn overwrite_last(&mut self, entry: S::Entry) {
        self.recent.pop_back();
        self.recent.push_back(entry);
    }

    /// For tests: evicts all committed entries from now on, so that they are on disk only.
    #[cfg(test)]
    pub(crate) fn evict_committed(&mut self) {
        self.recent_bytes_max = 0;
        self.evict(self.committed);
    }
}
