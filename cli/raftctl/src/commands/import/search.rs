//! Reads the subjects of the input from the log, as far as is needed to find its operations. It reads no other subject, so a client may be
//! limited to prefixes.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::RangeInclusive,
};

use raftlog_client::{Error, OperationLog, Selection};
use raftlog_proto::FILTERS_MAX;

use super::{
    candidates::{CANDIDATES_MAX, ImportDedupCandidatePool},
    operation::{ImportDedupCandidate, ImportOperation},
};
use crate::cluster::retained::read_retained;

const PAGE_OPERATIONS_MIN: usize = 16;
const PAGE_OPERATIONS_MAX: usize = 2_048;
/// The scans share this many operations for their pages. It leaves room for the larger pages that were read when there were fewer scans.
const READ_AHEAD: usize = CANDIDATES_MAX / 16;
/// Beyond this many, the subjects that have nothing more to find are forgotten. They are read again if the input returns to them.
const SUBJECTS_MAX: usize = 200_000;

/// The read of a group of subjects.
struct ImportDedupSubjectScan {
    /// Empty for the operations without a subject.
    subjects: Vec<String>,
    next_index: u64,
}

pub(super) struct ImportDuplicateSearch {
    log: OperationLog,
    pub(super) pool: ImportDedupCandidatePool,
    /// All scans end at this index, so that they show the same moment. `None` if the next search has to ask for it.
    end: Option<u64>,
    /// The last operation that the log is known to have dropped.
    pub(super) dropped_through: u64,
    /// The highest cutoff that the subjects of the input are known to have.
    pub(super) expired_through: u64,
    /// The indexes among which this run has appended: one range for each time that another run has come between.
    own: Vec<RangeInclusive<u64>>,
    /// The scans, each under the hash of its first subject.
    scans: HashMap<u64, ImportDedupSubjectScan>,
    /// The key in `scans` for the hash of each subject.
    scan_of: HashMap<u64, u64>,
    /// The number of subjects that were left after the last pruning.
    subjects_kept: usize,
}

impl ImportDuplicateSearch {
    pub(super) fn new(log: OperationLog) -> Self {
        Self {
            log,
            pool: ImportDedupCandidatePool::default(),
            end: None,
            dropped_through: 0,
            expired_through: 0,
            own: Vec::new(),
            scans: HashMap::new(),
            scan_of: HashMap::new(),
            subjects_kept: 0,
        }
    }

    /// The last index that was searched, or appended by this run.
    pub(super) fn known_through(&self) -> u64 {
        let own = self.own.last().map(|range| *range.end());
        self.end.max(own).unwrap_or(0)
    }

    /// Copies of the input up to this index may have been dropped, or may have expired.
    pub(super) fn missing_through(&self) -> u64 {
        self.dropped_through.max(self.expired_through)
    }

    pub(super) fn appended_through(&mut self, index: u64) {
        let first = self.end.unwrap_or(0).saturating_add(1);
        self.own.pop_if(|range| *range.start() == first);
        self.own.push(first..=index);
    }

    /// The next search also covers what others have appended meanwhile.
    pub(super) fn refresh(&mut self) {
        self.end = None;
    }

    /// Sets `found` of those operations whose original or exact copy the log has.
    pub(super) async fn find_all(&mut self, operations: &mut [ImportOperation]) -> Result<(), Error> {
        while let Some(first) = operations.first() {
            let end = self.end(&first.subject).await?;
            if end == 0 {
                break;
            }
            self.prune();
            self.add_scans(operations);
            for operation in operations
                .iter_mut()
                .filter(|operation| operation.found.is_none())
            {
                operation.found = self.find(operation, end).await?;
            }
            if self.end.is_some() {
                break;
            }
        }
        Ok(())
    }

    async fn end(&mut self, subject: &str) -> Result<u64, Error> {
        if let Some(end) = self.end {
            return Ok(end);
        }
        let mut selection = Selection::new().last(1).skip_expired(true);
        if !subject.is_empty() {
            selection = selection.subject(subject);
        }
        let read = |from| {
            self.log
                .read_selected(selection.clone().from_index(from))
                .collect()
        };
        let (history, _) = read_retained(1, read).await?;
        Ok(*self.end.insert(history.searched_through))
    }

    fn add_scans(&mut self, operations: &[ImportOperation]) {
        let mut new = BTreeMap::new();
        for operation in operations {
            let hash = operation.fingerprint.subject;
            if !self.scan_of.contains_key(&hash) {
                new.insert(operation.subject.as_str(), hash);
            }
        }
        let unfiltered = Vec::from_iter(new.remove_entry(""));
        let filtered = Vec::from_iter(new);
        for group in filtered.chunks(FILTERS_MAX).chain([&unfiltered[..]]) {
            let Some(&(_, key)) = group.first() else { continue };
            self.scan_of.extend(group.iter().map(|(_, hash)| (*hash, key)));
            let subjects = group.iter().map(|(subject, _)| (*subject).to_owned());
            let scan = ImportDedupSubjectScan {
                subjects: subjects.filter(|subject| !subject.is_empty()).collect(),
                next_index: self.dropped_through + 1,
            };
            self.scans.insert(key, scan);
        }
    }

    /// Forgets the scans that have ended, and whose operations are all claimed.
    fn prune(&mut self) {
        if self.scan_of.len() < self.subjects_kept + SUBJECTS_MAX {
            return;
        }
        let unclaimed = self
            .scan_of
            .iter()
            .filter(|(subject, _)| self.pool.has_subject(**subject));
        let needed: HashSet<u64> = unclaimed.map(|(_, key)| *key).collect();
        self.scans
            .retain(|key, scan| needed.contains(key) || Some(scan.next_index) <= self.end);
        self.scan_of.retain(|_, key| self.scans.contains_key(key));
        self.subjects_kept = self.scan_of.len();
    }

    async fn find(
        &mut self,
        wanted: &ImportOperation,
        end: u64,
    ) -> Result<Option<ImportDedupCandidate>, Error> {
        let key = self.scan_of[&wanted.fingerprint.subject];
        loop {
            if let Some(found) = self.pool.claim_equal(wanted) {
                return Ok(Some(found));
            }
            if self.scans[&key].next_index > end {
                break;
            }
            self.pool.make_room(wanted, CANDIDATES_MAX);
            Box::pin(self.read_page(key, end)).await?;
        }
        if self.pool.may_have_evicted(wanted) {
            return Err(Error::Failed(format!(
                "cannot tell whether the log has line {}, because the input's subjects have more than {CANDIDATES_MAX} other \
                 operations there: import fewer subjects at a time",
                wanted.line
            )));
        }
        Ok(self.pool.claim_erased_original(wanted))
    }

    async fn read_page(&mut self, key: u64, end: u64) -> Result<(), Error> {
        let limit = (READ_AHEAD / self.scans.len()).clamp(PAGE_OPERATIONS_MIN, PAGE_OPERATIONS_MAX) as u64;
        let scan = self.scans.get_mut(&key).expect("each subject has a scan");
        let page = Selection::new()
            .from_index(scan.next_index)
            .to_index(end)
            .limit(limit)
            .skip_expired(true);
        let mut read = self
            .log
            .read_selected(scan.subjects.iter().fold(page, Selection::subject));
        let mut count = 0;
        loop {
            let batch = match read.next().await {
                Ok(Some(batch)) => batch,
                Ok(None) => break,
                Err(Error::NoLongerHeld { first_index, .. }) if first_index > scan.next_index => {
                    self.dropped_through = self.dropped_through.max(first_index - 1);
                    scan.next_index = first_index;
                    return Ok(());
                }
                Err(error) => return Err(error),
            };
            for logged in &batch.operations {
                count += 1;
                scan.next_index = logged.index.saturating_add(1);
                let is_own = self.own.iter().any(|range| range.contains(&logged.index));
                if !is_own && logged.subject.is_empty() == scan.subjects.is_empty() {
                    self.pool.add(logged);
                }
                // The name of a submission deduplicates only its beginning, so the search must not end within a submission.
                if logged.index == end && logged.submission_continues {
                    self.end = None;
                }
            }
        }
        // Operations without a subject never expire.
        if !scan.subjects.is_empty() {
            self.expired_through = self.expired_through.max(read.expired_through());
        }
        if count < limit {
            scan.next_index = end.saturating_add(1);
        }
        Ok(())
    }
}
