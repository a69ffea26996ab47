//! Rejects an overlap that would damage the log: one that reorders a subject, or whose copies may have been dropped. Pure.

use std::collections::{HashMap, HashSet};

use raftlog_client::Error;

use super::{candidates::ImportDedupCandidatePool, operation::ImportOperation};
use crate::terminal::text;

/// The first line of a subject that the log lacks.
struct FirstUnimportedLine {
    line: u64,
    /// Its copy comes after this index.
    log_end: u64,
}

#[derive(Default)]
pub(super) struct ImportLogOverlapChecker {
    /// By the hash of the subject, and only for subjects with candidates.
    missing: HashMap<u64, FirstUnimportedLine>,
    /// The first missing line, if no line before it was found.
    missing_beginning: Option<FirstUnimportedLine>,
    /// The index that was found for the previous line.
    previous_index: Option<u64>,
}

impl ImportLogOverlapChecker {
    /// Fails if the log has an operation, but lacks an earlier one of its subject.
    pub(super) fn order(
        &mut self,
        operations: &[ImportOperation],
        pool: &ImportDedupCandidatePool,
        log_end: u64,
    ) -> Result<(), Error> {
        let found = operations.iter().filter(|operation| operation.found.is_some());
        let found_subjects: HashSet<u64> = found.map(|operation| operation.fingerprint.subject).collect();
        for operation in operations
            .iter()
            .filter(|operation| !operation.subject.is_empty())
        {
            let subject = operation.fingerprint.subject;
            let line = operation.line;
            match (operation.found, self.missing.get(&subject)) {
                (Some(found), Some(missing)) if found.index <= missing.log_end => {
                    return Err(Error::Failed(format!(
                        "the log has line {line} at index {}, but lacks the earlier line {} of {}, so this subject would be out of \
                         order: import it under another subject or into a new cluster, or give --allow-reordering",
                        found.index,
                        missing.line,
                        text::quote(operation.subject.as_bytes())
                    )));
                }
                // The cluster may yet show, by the name of a submission, that the tombstone is its copy.
                (None, None) if pool.first_tombstone(operation).is_some() => {}
                (None, None) if found_subjects.contains(&subject) || pool.has_subject(subject) => {
                    self.missing
                        .insert(subject, FirstUnimportedLine { line, log_end });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Fails if a line is missing next to one that was found, and its place in the log is among the dropped operations.
    pub(super) fn retention(
        &mut self,
        operations: &[ImportOperation],
        dropped_through: u64,
        log_end: u64,
    ) -> Result<(), Error> {
        for operation in operations {
            let line = operation.line;
            match (operation.found, &self.missing_beginning) {
                (Some(found), Some(missing)) if dropped_through > 0 && found.index <= missing.log_end => {
                    return Err(dropped(missing.line));
                }
                (None, _) if self.previous_index.is_some_and(|index| index < dropped_through) => {
                    return Err(dropped(line));
                }
                (None, _) if operation.is_first => {
                    self.missing_beginning = Some(FirstUnimportedLine { line, log_end });
                }
                _ => {}
            }
            self.previous_index = operation.found.map(|found| found.index);
        }
        Ok(())
    }
}

/// The error of a run that knows of an earlier one, but cannot read how far that has come.
///
/// The last imported line has to go too: without a time it gets another ID in a shorter input, and would be appended again.
pub(super) fn dropped(line: u64) -> Error {
    Error::Failed(format!(
        "lines of this input were imported before, and the cluster has dropped the operations that show which from line {line} on: find the \
         last imported operation with `raftctl watch --last 10`, and remove the imported lines, including that one, from the input"
    ))
}

#[cfg(test)]
mod tests {
    use super::super::{candidates::ImportDedupCandidate, operation::tests::operation};
    use super::*;

    #[test]
    fn line_whose_copy_may_have_been_dropped_is_refused() {
        for (indexes, dropped_through, is_rejected) in [
            ([None, Some(5)], 4, true),
            ([None, Some(5)], 0, false),
            ([Some(3), None], 4, true),
            ([Some(5), None], 4, false),
            ([None, None], 4, false),
        ] {
            let lines = indexes.map(|index| {
                let mut line = operation(0, 0, 1);
                line.found = index.map(|index| ImportDedupCandidate {
                    index,
                    ..ImportDedupCandidate::default()
                });
                line
            });
            let checked = ImportLogOverlapChecker::default().retention(&lines, dropped_through, 9);
            assert_eq!(checked.is_err(), is_rejected, "{indexes:?}");
        }
    }

    #[test]
    fn the_advice_leaves_no_imported_line_in_the_input() {
        assert!(dropped(1).to_string().contains("including that one"));
    }
}
