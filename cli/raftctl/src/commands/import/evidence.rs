//! Judges whether a stub is an erased copy or another writer's operation, by its submitter and its submission. Pure.

use serde::Serialize;

use super::{
    candidates::{Candidate, CandidateKind, CandidatePool},
    operation::Operation,
};
use crate::text;

const NAMED_LINES_MAX: usize = 20;

/// The operations that were passed over for a stub whose submission has no exact copy.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Unproven {
    count: usize,
    /// The lines of the first of them.
    lines: Vec<u64>,
}

impl Unproven {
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
pub(super) struct Evidence {
    pub(super) unproven: Unproven,
    /// The operation that stands for the previous line, unless that was missing.
    previous: Option<Candidate>,
    /// The submitter of the last exact copy.
    submitter_hash: Option<u64>,
    submission_has_copy: bool,
    unproven_before_submission: usize,
}

impl Evidence {
    /// Passes over the next operations for as long as the log has them, or stubs that count as their copies. Returns their number.
    pub(super) fn pass_found(&mut self, operations: &mut [Operation], pool: &mut CandidatePool) -> usize {
        let mut count = 0;
        let mut rest = operations;
        while let Some((operation, later)) = rest.split_first_mut() {
            let Some(found) = operation
                .found
                .or_else(|| self.claim_likely_stub(operation, later, pool))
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

    /// The number of operations from a missing one up to the next whose stub has to be judged.
    pub(super) fn submission_length(operations: &[Operation], pool: &CandidatePool) -> usize {
        let has_found = operations.iter().any(|operation| operation.found.is_some());
        let is_doubtful = |operation: &Operation| {
            has_found && operation.found.is_none() && pool.first_stub(operation).is_some()
        };
        let Some(before) = operations.iter().skip(1).position(is_doubtful) else {
            return operations.len();
        };
        // The copies just before it are evidence, so they are left for `pass_found`.
        let last_missing = operations
            .iter()
            .take(before + 1)
            .rposition(|operation| operation.found.is_none());
        last_missing.unwrap_or(0) + 1
    }

    /// After a missing line, the next copies may be those of another run, with another identity.
    pub(super) fn forget_previous(&mut self) {
        self.previous = None;
        self.submitter_hash = None;
    }

    /// Claims a stub for an operation that is known to have been imported.
    pub(super) fn claim_any_stub(
        &mut self,
        wanted: &Operation,
        pool: &mut CandidatePool,
    ) -> Option<Candidate> {
        let next = pool.stubs_after(wanted, self.previous.unwrap_or_default()).next();
        let stub = next.or_else(|| pool.first_stub(wanted))?;
        self.submitter_hash = None;
        pool.claim_stub(wanted, stub);
        Some(stub)
    }

    fn claim_likely_stub(
        &mut self,
        wanted: &Operation,
        later: &[Operation],
        pool: &mut CandidatePool,
    ) -> Option<Candidate> {
        let first = pool.first_stub(wanted)?;
        let is_of_importer =
            |stub: &Candidate| self.submitter_hash.is_none_or(|hash| hash == stub.submitter_hash);
        // A trial may have imported the subject ahead of the rest, but not before the line's own time.
        let earliest = Candidate {
            time_micros: wanted.fingerprint.origin,
            ..Candidate::default()
        };
        let mut starts = self
            .previous
            .into_iter()
            .flat_map(|previous| [previous, earliest]);
        if let Some(stub) = starts.find_map(|start| pool.stubs_after(wanted, start).find(is_of_importer)) {
            pool.claim_stub(wanted, stub);
            return Some(stub);
        }
        let mut later_copies = later.iter().filter_map(|operation| operation.found);
        let was_imported = later_copies.any(|copy| copy.index > first.index);
        was_imported.then(|| self.claim_any_stub(wanted, pool))?
    }

    /// Notes the copy or stub that stands for an operation in this line.
    fn add(&mut self, line: u64, copy: Candidate) {
        // A read by subject does not show where a submission begins, but its operations share these two.
        let submission = |it: Candidate| (it.time_micros, it.submitter_hash);
        let previous = self
            .previous
            .replace(copy)
            .filter(|previous| previous.index <= copy.index);
        if previous.map(submission) != Some(submission(copy)) {
            self.submission_has_copy = false;
            self.unproven_before_submission = self.unproven.count;
        }
        if self.submission_has_copy {
            return;
        }
        if copy.kind == CandidateKind::Stub {
            self.unproven.count += 1;
            if self.unproven.lines.len() < NAMED_LINES_MAX {
                self.unproven.lines.push(line);
            }
        } else {
            self.submission_has_copy = true;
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
        let mut evidence = Evidence::default();
        let stub = Candidate {
            time_micros: 1,
            ..Candidate::default()
        };
        evidence.add(1, Candidate::default());
        evidence.add(2, stub);
        evidence.add(
            3,
            Candidate {
                kind: CandidateKind::Copy,
                ..stub
            },
        );
        evidence.add(4, stub);
        assert_eq!(evidence.unproven.lines, [1]);
    }

    #[test]
    fn a_stub_counts_if_the_importer_has_appended_it_since_the_time_of_the_line() {
        for (index, submitter, passed) in [(11, "", 2), (11, "bob", 1), (9, "", 2), (6, "", 1)] {
            let mut lines = [operation(0, 0, 1), operation(0, 0, 2)];
            let mut pool = CandidatePool::default();
            pool.add(&logged(&lines[0], 10));
            pool.add(&LoggedOperation {
                index,
                time_micros: index,
                erased: true,
                submitter: submitter.to_owned(),
                ..LoggedOperation::default()
            });
            lines[0].found = pool.claim_equal(&lines[0]);
            assert_eq!(Evidence::default().pass_found(&mut lines, &mut pool), passed);
        }
    }

    #[test]
    fn the_warning_is_bounded() {
        let mut evidence = Evidence::default();
        for line in 1..=100 {
            evidence.add(line, Candidate::default());
        }
        let warning = evidence.unproven.warning().unwrap();
        assert!(
            warning.contains("100 operations") && warning.contains("line 20, and more)"),
            "{warning}"
        );
    }
}
