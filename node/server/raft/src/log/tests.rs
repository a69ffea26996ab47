//! The log, with a state that only counts operations.

use proptest::prelude::*;
use raftlog_model::feature::FeatureLevel;

use super::*;

type CountingLog = super::RaftLog<TestCountingLogState>;

/// A number of operations.
struct TestCountingPayload(u64);

impl TestCountingPayload {
    fn of(kind: u8) -> Self {
        Self((kind > 1).into())
    }
}

impl From<ControlPayload> for TestCountingPayload {
    fn from(_: ControlPayload) -> Self {
        Self(0)
    }
}

#[derive(Debug, Clone, PartialEq)]
struct TestCountingEntry(LastCompactedEntryInfo, u64);

impl RaftEntry for TestCountingEntry {
    type Payload = TestCountingPayload;

    fn end(&self) -> LastCompactedEntryInfo {
        self.0
    }

    fn operation_count(&self) -> u64 {
        self.1
    }

    fn weight(&self) -> usize {
        98
    }

    fn raised_level(&self) -> Option<FeatureLevel> {
        None
    }

    fn is_intact(&self, _: &LastCompactedEntryInfo, _: Option<&Self>) -> bool {
        true
    }
}

/// The end of the last committed entry, and that of each later entry.
#[derive(Debug)]
struct TestCountingLogState(Vec<LastCompactedEntryInfo>, MembershipConfig);

impl RaftLogState for TestCountingLogState {
    type Entry = TestCountingEntry;
    type Replicated = LastCompactedEntryInfo;
    type Mismatch = std::convert::Infallible;

    fn new(replicated: LastCompactedEntryInfo) -> Self {
        Self(vec![replicated], MembershipConfig::default())
    }

    fn successor(&self, replicated: LastCompactedEntryInfo) -> Self {
        Self::new(replicated)
    }

    fn start(&mut self) {}

    fn next_entry(
        &self,
        index: LogIndex,
        term: Term,
        TestCountingPayload(count): TestCountingPayload,
    ) -> TestCountingEntry {
        let before = self.replicated();
        let end = LastCompactedEntryInfo {
            position: LogPosition { index, term },
            operation_index: before.operation_index + count,
            running_hash: before.running_hash + count * term.0,
        };
        TestCountingEntry(end, count)
    }

    fn check(&self, _: &TestCountingEntry) -> Result<(), Self::Mismatch> {
        Ok(())
    }

    fn apply(&mut self, entry: &TestCountingEntry) {
        self.0.push(entry.0);
    }

    fn undo(&mut self) {
        self.0.pop();
    }

    fn commit(&mut self, count: usize, _: LogIndex) {
        self.0.drain(..count);
    }

    fn assert_invariants(&self, _: LogIndex, _: LogIndex) {}

    fn replicated(&self) -> &LastCompactedEntryInfo {
        self.0.last().unwrap()
    }

    fn base(replicated: &LastCompactedEntryInfo, position: LogPosition) -> LastCompactedEntryInfo {
        LastCompactedEntryInfo {
            position,
            ..*replicated
        }
    }

    fn configuration(&self) -> &MembershipConfig {
        &self.1
    }

    fn committed_configuration(&self, _: LogIndex) -> &MembershipConfig {
        &self.1
    }

    fn feature_level(&self) -> FeatureLevel {
        FeatureLevel::FIRST
    }

    fn committed_feature_level(&self) -> FeatureLevel {
        FeatureLevel::FIRST
    }
}

fn log_of(kinds: &[(Term, u8)]) -> CountingLog {
    let mut log = CountingLog::new(LastCompactedEntryInfo::default(), 1 << 20);
    for &(term, kind) in kinds {
        log.push(
            log.state()
                .next_entry(log.last().index + 1, term, TestCountingPayload::of(kind)),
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
fn compacted(kinds: &[(Term, u8)], at: LogIndex) -> (CountingLog, CountingLog) {
    let mut whole = log_of(kinds);
    let mut log = log_of(kinds);
    let index = at.min(log.last().index);
    whole.commit_to(index);
    log.commit_to(index);
    let hash = whole.entry(index).map_or(0, |entry| entry.0.running_hash);
    let position = LogPosition {
        index,
        term: whole.term_at(index).unwrap(),
    };
    log.compact_to(LastCompactedEntryInfo {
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
                let next = log.state().next_entry(log.last().index + 1, term + step.0, TestCountingPayload::of(kind));
                log.push(next);
            }
        }
        prop_assert_eq!((log.last(), log.replicated_state()), (whole.last(), whole.replicated_state()));
        prop_assert_eq!(log.recent_bytes(), log.recent.iter().map(RaftEntry::weight).sum::<usize>());
        for index in 0..(whole.last().index + 2).0 {
            let inside = index >= base.position.index.0;
            prop_assert_eq!(log.term_at(LogIndex(index)), whole.term_at(LogIndex(index)).filter(|_| inside), "{}", index);
            prop_assert_eq!(log.entry(LogIndex(index)), whole.entry(LogIndex(index)).filter(|_| index > base.position.index.0));
            if inside && index <= whole.last().index.0 {
                prop_assert_eq!(log.operation_index_at(LogIndex(index)), whole.operation_index_at(LogIndex(index)));
            }
            for term in 0..(whole.last().term + 2).0 {
                let hint = log.agreement_hint(LogIndex(index), Term(term));
                let best = whole.agreement_hint(LogIndex(index), Term(term));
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
        let mut replicated_state = LastCompactedEntryInfo::default();
        for index in 1..=base.position.index.0 {
            replicated_state = whole.entry(LogIndex(index)).unwrap().end();
        }
        let mut log = CountingLog::after_snapshot(base.position, replicated_state, 1 << 20);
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
    let mut log = CountingLog::new(LastCompactedEntryInfo::default(), 300);
    for _ in 0..10 {
        log.push(
            log.state()
                .next_entry(log.last().index + 1, Term(1), TestCountingPayload::of(2)),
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
    log.compact_to(TestCountingLogState::base(log.replicated_state(), position));
}
