//! The operations that were read from the log, and that no line of the input has claimed yet. Each stands for one line at most. Pure.

use std::{collections::BTreeMap, ops::RangeInclusive};

use raftlog_client::LoggedOperation;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    fingerprint::{FIRST_ID_ORIGIN, IMPORT_ID, ImportFingerprint},
    operation::{ImportDedupHeaderState, ImportOperation},
};
use crate::operation::original_time::ORIGINAL_TIME;

/// This many take about 500 MiB. An input in the order of the log needs only one page of each scan.
pub(super) const CANDIDATES_MAX: usize = 4_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ImportDedupCandidateKind {
    /// It has a header that an import adds.
    Copy,
    /// An original, or a copy that had no room for that header.
    Unmarked,
    #[default]
    Tombstone,
}

/// An operation of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ImportDedupCandidate {
    pub(super) index: u64,
    pub(super) time_micros: u64,
    pub(super) submitter_hash: u64,
    pub(super) kind: ImportDedupCandidateKind,
}

/// A fingerprint and an index.
type CandidatePoolKey = (ImportFingerprint, u64);

#[derive(Default)]
pub(super) struct ImportDedupCandidatePool {
    unclaimed: BTreeMap<CandidatePoolKey, ImportDedupCandidate>,
    /// The origins of the lines whose candidates may have been evicted.
    evicted: Option<RangeInclusive<u64>>,
}

impl ImportDedupCandidatePool {
    pub(super) fn add(&mut self, logged: &LoggedOperation) {
        let mut fingerprint =
            ImportFingerprint::new(&logged.subject, &logged.headers, &logged.data, logged.time_micros);
        let kind = if logged.erased {
            fingerprint = fingerprint.tombstone();
            ImportDedupCandidateKind::Tombstone
        } else if logged.headers.contains_key(ORIGINAL_TIME) || logged.headers.contains_key(IMPORT_ID) {
            ImportDedupCandidateKind::Copy
        } else {
            ImportDedupCandidateKind::Unmarked
        };
        let candidate = ImportDedupCandidate {
            index: logged.index,
            time_micros: logged.time_micros,
            submitter_hash: xxh3_64(logged.submitter.as_bytes()),
            kind,
        };
        self.unclaimed.insert((fingerprint, logged.index), candidate);
    }

    /// Claims the original of an operation, or a copy of it.
    pub(super) fn claim_equal(&mut self, wanted: &ImportOperation) -> Option<ImportDedupCandidate> {
        let fingerprint = wanted.fingerprint;
        let may_lack_mark = wanted.mark == ImportDedupHeaderState::NoRoom || wanted.excess_mark().is_some();
        let mut found = self.between(fingerprint, fingerprint).next();
        if found.is_none() && (wanted.has_id || may_lack_mark) {
            let mut equal = self.between(fingerprint.at(0), fingerprint.at(u64::MAX));
            found = equal
                .find(|(_, candidate)| wanted.has_id || candidate.kind == ImportDedupCandidateKind::Unmarked);
        }
        self.unclaimed.remove(&found?.0)
    }

    /// Claims the tombstone of the operation that a line was exported from. A tombstone keeps subject and time.
    pub(super) fn claim_erased_original(&mut self, wanted: &ImportOperation) -> Option<ImportDedupCandidate> {
        let times = wanted.time_micros.into_iter().chain([wanted.fingerprint.origin]);
        let mut tombstones = times.map(|time| wanted.fingerprint.tombstone().at(time));
        let (key, _) = tombstones.find_map(|tombstone| self.between(tombstone, tombstone).next())?;
        self.unclaimed.remove(&key)
    }

    /// The tombstones with an operation's subject, in the order of the log.
    pub(super) fn tombstones_after(
        &self,
        wanted: &ImportOperation,
        after: ImportDedupCandidate,
    ) -> impl Iterator<Item = ImportDedupCandidate> {
        let tombstone = wanted.fingerprint.tombstone();
        let keys = (tombstone.at(after.time_micros), after.index)..=(tombstone.at(u64::MAX), u64::MAX);
        self.unclaimed.range(keys).map(|(_, candidate)| *candidate)
    }

    pub(super) fn first_tombstone(&self, wanted: &ImportOperation) -> Option<ImportDedupCandidate> {
        self.tombstones_after(wanted, ImportDedupCandidate::default())
            .next()
    }

    pub(super) fn claim_tombstone(&mut self, wanted: &ImportOperation, tombstone: ImportDedupCandidate) {
        self.unclaimed.remove(&(
            wanted.fingerprint.tombstone().at(tombstone.time_micros),
            tombstone.index,
        ));
    }

    pub(super) fn has_subject(&self, subject: u64) -> bool {
        let first = ImportFingerprint {
            subject,
            ..ImportFingerprint::default()
        };
        let next = self.unclaimed.range((first, 0)..).next();
        next.is_some_and(|((fingerprint, _), _)| fingerprint.subject == subject)
    }

    /// Whether a line without a time equals one that another input has had.
    pub(super) fn has_lookalike(&self, wanted: &ImportOperation) -> bool {
        let fingerprint = wanted.fingerprint;
        let mut equal = self.between(fingerprint.at(FIRST_ID_ORIGIN), fingerprint.at(u64::MAX));
        wanted.time_micros.is_none() && equal.next().is_some()
    }

    /// Frees at least half of a full pool. An export ascends in time, so what is older than the wanted operation goes first.
    pub(super) fn make_room(&mut self, wanted: &ImportOperation, capacity: usize) {
        if self.unclaimed.len() >= capacity {
            self.evict_before(wanted.fingerprint.origin);
            if self.unclaimed.len() > capacity / 2 {
                self.evict_before(u64::MAX);
            }
        }
    }

    pub(super) fn may_have_evicted(&self, wanted: &ImportOperation) -> bool {
        self.evicted
            .as_ref()
            .is_some_and(|origins| origins.contains(&wanted.fingerprint.origin))
    }

    fn evict_before(&mut self, end: u64) {
        self.unclaimed
            .retain(|(ImportFingerprint { origin, .. }, _), candidate| {
                if *origin >= end {
                    return true;
                }
                // A tombstone may be the copy of any earlier operation.
                let first = if candidate.kind == ImportDedupCandidateKind::Tombstone {
                    0
                } else {
                    *origin
                };
                let known = self.evicted.take().unwrap_or(first..=*origin);
                self.evicted = Some(first.min(*known.start())..=*origin.max(known.end()));
                false
            });
    }

    fn between(
        &self,
        first: ImportFingerprint,
        last: ImportFingerprint,
    ) -> impl Iterator<Item = (CandidatePoolKey, ImportDedupCandidate)> {
        let found = self.unclaimed.range((first, 0)..=(last, u64::MAX));
        found.map(|(key, candidate)| (*key, *candidate))
    }
}

#[cfg(test)]
mod tests {
    use raftlog_application::attributes::LEGACY_HEADERS_MAX;

    use super::super::operation::tests::{logged, operation};
    use super::*;

    #[test]
    fn original_and_copy_count_once_each_and_an_equal_operation_of_another_time_does_not() {
        let line = operation(1, 1, 1);
        let mut pool = ImportDedupCandidatePool::default();
        for index in [6, 7] {
            let mut unmarked = logged(&line, index);
            unmarked.headers.remove(ORIGINAL_TIME);
            pool.add(&unmarked);
        }
        pool.add(&logged(&line, 8));
        let claimed = std::iter::from_fn(|| pool.claim_equal(&line));
        assert_eq!(claimed.map(|it| it.index).collect::<Vec<_>>(), [7, 8]);
    }

    #[test]
    fn copy_without_room_below_level_5_is_recognized() {
        let mut sent = operation(LEGACY_HEADERS_MAX, 1, 1);
        sent.remove_excess_mark();
        let copy = logged(&sent, 8);
        assert_eq!(copy.headers.len(), LEGACY_HEADERS_MAX);
        let mut pool = ImportDedupCandidatePool::default();
        pool.add(&copy);
        assert!(pool.claim_equal(&operation(LEGACY_HEADERS_MAX, 1, 1)).is_some());
    }

    #[test]
    fn full_pool_knows_which_lines_it_cannot_judge() {
        let old = operation(1, 1, 1);
        let mut new = operation(1, 1, 1);
        new.fingerprint.origin += 1;
        let mut pool = ImportDedupCandidatePool::default();
        pool.add(&logged(&old, 8));
        pool.make_room(&new, 1);
        assert_eq!(pool.claim_equal(&old), None);
        assert!(pool.may_have_evicted(&old));
        assert!(!pool.may_have_evicted(&new));
    }
}
