//! The operations that were read from the log, and that no line of the input has claimed yet. Each stands for one line at most. Pure.

use std::{
    collections::{BTreeMap, HashSet},
    ops::RangeInclusive,
};

use raftlog_client::LoggedOperation;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    fingerprint::{FIRST_ID_ORIGIN, IMPORT_ID, ImportFingerprint},
    operation::{ImportDedupCandidate, ImportDedupCandidateKind, ImportOperation, earliest_copy_micros},
};
use crate::operation::original_time::{self, ORIGINAL_TIME};

/// This many take about 500 MiB. An input in the order of the log needs only one page of each scan.
pub(super) const CANDIDATES_MAX: usize = 4_000_000;
/// Of the equal operations with a time, only the oldest are searched for a copy. Other writers may have appended millions.
const TIMED_LOOKALIKES_MAX: usize = 1_024;

/// A fingerprint and an index.
type CandidatePoolKey = (ImportFingerprint, u64);

#[derive(Default)]
pub(super) struct ImportDedupCandidatePool {
    unclaimed: BTreeMap<CandidatePoolKey, ImportDedupCandidate>,
    /// The IDs of the CloudEvents among them.
    cloud_events: HashSet<u64>,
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
        let cloud_event_id = fingerprint.cloud_event_id(&logged.headers);
        self.cloud_events.extend(cloud_event_id);
        let candidate = ImportDedupCandidate {
            index: logged.index,
            time_micros: logged.time_micros,
            submitter_hash: xxh3_64(logged.submitter.as_bytes()),
            kind,
            cloud_event_id: cloud_event_id.unwrap_or(0),
            rounding_nanos: original_time::rounding_nanos(&logged.headers),
        };
        self.unclaimed.insert((fingerprint, logged.index), candidate);
    }

    /// Claims the original of an operation, or a copy of it.
    pub(super) fn claim_equal(&mut self, wanted: &ImportOperation) -> Option<ImportDedupCandidate> {
        let fingerprint = wanted.fingerprint;
        let mut found = self
            .between(fingerprint, fingerprint)
            .find(|(_, candidate)| candidate.rounding_nanos == wanted.rounding_nanos);
        if found.is_none() && (wanted.has_id || wanted.may_lack_mark()) {
            let mut equal = self.between(fingerprint.at(0), fingerprint.at(u64::MAX));
            found = equal
                .find(|(_, candidate)| wanted.has_id || candidate.kind == ImportDedupCandidateKind::Unmarked);
        }
        let (key, candidate) = found?;
        self.cloud_events.remove(&candidate.cloud_event_id);
        self.unclaimed.remove(&key)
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

    /// The index of a copy that equals the line, and that only a time could tell from it, which one of the two lacks.
    pub(super) fn lookalike(&self, wanted: &ImportOperation) -> Option<u64> {
        let fingerprint = wanted.fingerprint;
        let untimed = self.between(fingerprint.at(FIRST_ID_ORIGIN), fingerprint.at(u64::MAX));
        let timed = self.between(fingerprint.at(0), fingerprint.at(FIRST_ID_ORIGIN - 1));
        let timed_max = if wanted.time_micros.is_none() {
            TIMED_LOOKALIKES_MAX
        } else {
            0
        };
        let mut equal = untimed.chain(timed.take(timed_max));
        let (_, copy) = equal.find(|(_, candidate)| candidate.kind == ImportDedupCandidateKind::Copy)?;
        Some(copy.index)
    }

    /// Whether the log has another CloudEvent with the line's source and ID.
    pub(super) fn has_same_id(&self, wanted: &ImportOperation) -> bool {
        wanted
            .cloud_event_id
            .is_some_and(|id| self.cloud_events.contains(&id))
    }

    /// Whether a tombstone of the line's subject is young enough to be its copy.
    pub(super) fn has_possible_tombstone(&self, wanted: &ImportOperation) -> bool {
        let earliest = || ImportDedupCandidate {
            time_micros: earliest_copy_micros(wanted.fingerprint.origin),
            ..ImportDedupCandidate::default()
        };
        self.first_tombstone(wanted).is_some() && self.tombstones_after(wanted, earliest()).next().is_some()
    }

    /// The operations with a line's subject, and their origins.
    pub(super) fn of_subject(
        &self,
        wanted: &ImportOperation,
    ) -> impl Iterator<Item = (u64, ImportDedupCandidate)> {
        let first = wanted.fingerprint.tombstone().at(0);
        let last = ImportFingerprint {
            content: u64::MAX,
            ..first.at(u64::MAX)
        };
        self.between(first, last)
            .map(|((fingerprint, _), candidate)| (fingerprint.origin, candidate))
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
        self.evicted.as_ref().is_some_and(|origins| {
            wanted.time_micros.is_none() || origins.contains(&wanted.fingerprint.origin)
        })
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
                self.cloud_events.remove(&candidate.cloud_event_id);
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
    use raftlog_model::attributes::LEGACY_HEADERS_MAX;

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
        let mut copy = logged(&operation(LEGACY_HEADERS_MAX, 1, 1), 8);
        copy.headers.remove(ORIGINAL_TIME);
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
