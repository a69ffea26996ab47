//! Judges whether a tombstone is an erased copy or another writer's operation, by its submitter and its submission. Pure.

use serde::Serialize;

use super::{
    candidates::ImportDedupCandidatePool,
    operation::{ImportDedupCandidate, ImportDedupCandidateKind, ImportOperation},
};
use crate::terminal::text;

const NAMED_LINES_MAX: usize = 20;

/// The operations that were skipped for a tombstone whose submission has no exact copy.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct UnverifiedImportDuplicates {
    count: usize,
    /// The lines of the first of them.
    lines: Vec<u64>,
}

impl UnverifiedImportDuplicates {
    pub(super) fn warning(&self) -> Option<String> {
        if self.count == 0 {
            return None;
        }
        let mut lines: Vec<String> = self.lines.iter().map(|line| format!("line {line}")).collect();
        if self.count > lines.len() {
            lines.push("and more".to_owned());
        }
        Some(format!(
            "passed over {} without proof ({}): each has a stub with its subject, which may be another writer's; if one was \
             never imported, submit it yourself",
            text::count(self.count as u64, "operation"),
            lines.join(", ")
        ))
    }
}

#[derive(Default)]
pub(super) struct ImportTombstoneMatchTracker {
    pub(super) unproven: UnverifiedImportDuplicates,
    /// The operation that stands for the previous line, unless that was missing.
    previous: Option<ImportDedupCandidate>,
    /// The submitter of the last exact copy.
    submitter_hash: Option<u64>,
    submission_has_copy: bool,
    unproven_before_submission: usize,
    /// The first line that was skipped without proof, unless a later copy shows that an import has passed it.
    pub(super) doubtful_line: Option<u64>,
    doubtful_before_submission: Option<u64>,
    /// The log lacks an earlier line, so no import of this input has come here.
    has_missed: bool,
}

impl ImportTombstoneMatchTracker {
    /// Skips the next operations for as long as the log has them, or tombstones that count as their copies. Returns their number.
    pub(super) fn skip_found(
        &mut self,
        operations: &mut [ImportOperation],
        pool: &mut ImportDedupCandidatePool,
    ) -> usize {
        let mut count = 0;
        let mut rest = operations;
        while let Some((operation, later)) = rest.split_first_mut() {
            let Some(found) = operation
                .found
                .or_else(|| self.claim_likely_tombstone(operation, later, pool))
            else {
                break;
            };
            operation.found = Some(found);
            // The very operation that the line was exported from needs no proof, and says nothing about an importer.
            if Some(found.time_micros) != operation.time_micros {
                self.add(operation.line, found);
            }
            count += 1;
            rest = later;
        }
        count
    }

    /// The number of operations from a missing one up to the next whose tombstone has to be judged.
    pub(super) fn submission_length(
        operations: &[ImportOperation],
        pool: &ImportDedupCandidatePool,
    ) -> usize {
        let has_found = operations.iter().any(|operation| operation.found.is_some());
        let is_doubtful = |operation: &ImportOperation| {
            has_found && operation.found.is_none() && pool.first_tombstone(operation).is_some()
        };
        let Some(before) = operations.iter().skip(1).position(is_doubtful) else {
            return operations.len();
        };
        // The copies just before it are evidence, so they are left for `skip_found`.
        let last_missing = operations
            .iter()
            .take(before + 1)
            .rposition(|operation| operation.found.is_none());
        last_missing.unwrap_or(0) + 1
    }

    /// After a missing line, the next copies may be those of another run, with another identity.
    pub(super) fn forget_previous(&mut self) {
        self.has_missed = true;
        self.previous = None;
        self.submitter_hash = None;
    }

    /// Claims a tombstone for an operation that is known to have been imported.
    pub(super) fn claim_any_tombstone(
        &mut self,
        wanted: &ImportOperation,
        pool: &mut ImportDedupCandidatePool,
    ) -> Option<ImportDedupCandidate> {
        let next = pool
            .tombstones_after(wanted, self.previous.unwrap_or_default())
            .next();
        let tombstone = next.or_else(|| pool.first_tombstone(wanted))?;
        self.submitter_hash = None;
        pool.claim_tombstone(wanted, tombstone);
        Some(tombstone)
    }

    fn claim_likely_tombstone(
        &mut self,
        wanted: &ImportOperation,
        later: &[ImportOperation],
        pool: &mut ImportDedupCandidatePool,
    ) -> Option<ImportDedupCandidate> {
        let first = pool.first_tombstone(wanted)?;
        let is_of_importer = |tombstone: &ImportDedupCandidate| {
            self.submitter_hash
                .is_none_or(|hash| hash == tombstone.submitter_hash)
        };
        // A trial may have imported the subject ahead of the rest, but not before the line's own time.
        let earliest = ImportDedupCandidate {
            time_micros: wanted.fingerprint.origin,
            ..ImportDedupCandidate::default()
        };
        let mut starts = self
            .previous
            .into_iter()
            .flat_map(|previous| [previous, earliest]);
        if let Some(tombstone) =
            starts.find_map(|start| pool.tombstones_after(wanted, start).find(is_of_importer))
        {
            pool.claim_tombstone(wanted, tombstone);
            return Some(tombstone);
        }
        let mut later_copies = later.iter().filter_map(|operation| operation.found);
        let was_imported = later_copies.any(|copy| copy.index > first.index);
        was_imported.then(|| self.claim_any_tombstone(wanted, pool))?
    }

    /// Notes the copy or tombstone that stands for an operation in this line.
    fn add(&mut self, line: u64, copy: ImportDedupCandidate) {
        // A read by subject does not show where a submission begins, but its operations share these two.
        let submission = |it: ImportDedupCandidate| (it.time_micros, it.submitter_hash);
        let previous = self
            .previous
            .replace(copy)
            .filter(|previous| previous.index <= copy.index);
        if previous.map(submission) != Some(submission(copy)) {
            self.submission_has_copy = false;
            self.unproven_before_submission = self.unproven.count;
            self.doubtful_before_submission = self.doubtful_line;
        }
        if self.submission_has_copy {
            return;
        }
        if copy.kind == ImportDedupCandidateKind::Tombstone {
            self.unproven.count += 1;
            self.doubtful_line.get_or_insert(line);
            if self.unproven.lines.len() < NAMED_LINES_MAX {
                self.unproven.lines.push(line);
            }
        } else {
            self.submission_has_copy = true;
            self.doubtful_line = self.doubtful_before_submission.filter(|_| self.has_missed);
            self.submitter_hash = Some(copy.submitter_hash);
            self.unproven.count = self.unproven_before_submission;
            self.unproven.lines.truncate(self.unproven.count);
        }
    }
}

#[cfg(test)]
mod tests {
    use raftlog_client::LoggedOperation;

    use super::super::operation::tests::{logged, operation};
    use super::*;

    #[test]
    fn an_exact_copy_proves_its_submission() {
        let mut evidence = ImportTombstoneMatchTracker::default();
        let tombstone = ImportDedupCandidate {
            time_micros: 1,
            ..ImportDedupCandidate::default()
        };
        evidence.add(1, ImportDedupCandidate::default());
        evidence.add(2, tombstone);
        evidence.add(
            3,
            ImportDedupCandidate {
                kind: ImportDedupCandidateKind::Copy,
                ..tombstone
            },
        );
        evidence.add(4, tombstone);
        assert_eq!(evidence.unproven.lines, [1]);
    }

    #[test]
    fn a_stub_counts_if_the_importer_has_appended_it_since_the_time_of_the_line() {
        for (index, submitter, passed) in [(11, "", 2), (11, "bob", 1), (9, "", 2), (6, "", 1)] {
            let mut lines = [operation(0, 0, 1), operation(0, 0, 2)];
            let mut pool = ImportDedupCandidatePool::default();
            pool.add(&logged(&lines[0], 10));
            pool.add(&LoggedOperation {
                index,
                time_micros: index,
                erased: true,
                submitter: submitter.to_owned(),
                ..LoggedOperation::default()
            });
            lines[0].found = pool.claim_equal(&lines[0]);
            assert_eq!(
                ImportTombstoneMatchTracker::default().skip_found(&mut lines, &mut pool),
                passed
            );
        }
    }

    #[test]
    fn later_copy_removes_the_doubt_only_if_no_line_was_missing() {
        let copy = ImportDedupCandidate {
            time_micros: 1,
            kind: ImportDedupCandidateKind::Copy,
            ..ImportDedupCandidate::default()
        };
        for (has_missed, expected) in [(false, None), (true, Some(2))] {
            let mut evidence = ImportTombstoneMatchTracker::default();
            if has_missed {
                evidence.forget_previous();
            }
            evidence.add(2, ImportDedupCandidate::default());
            assert_eq!(evidence.doubtful_line, Some(2));
            evidence.add(3, copy);
            assert_eq!(evidence.doubtful_line, expected);
        }
    }

    #[test]
    fn the_warning_is_bounded() {
        let mut evidence = ImportTombstoneMatchTracker::default();
        for line in 1..=100 {
            evidence.add(line, ImportDedupCandidate::default());
        }
        let warning = evidence.unproven.warning().unwrap();
        assert!(
            warning.contains("100 operations") && warning.contains("line 20, and more)"),
            "{warning}"
        );
    }
}
