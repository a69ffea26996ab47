//! Rejects an overlap that would damage the log: one that reorders a subject, leaves a gap in it, or may double its events. Pure.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use raftlog_client::Error;

use super::{
    ImportArgs,
    candidates::ImportDedupCandidatePool,
    fingerprint::FIRST_ID_ORIGIN,
    formats::{EarlierStreamEvents, ImportStreamStart},
    operation::{ImportDedupCandidateKind, ImportOperation},
};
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
                    check_later_copy(operation, pool)?;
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

/// Fails if an earlier import has given the subject an event that is later than this missing line.
fn check_later_copy(missing: &ImportOperation, pool: &ImportDedupCandidatePool) -> Result<(), Error> {
    let time = (missing.fingerprint.origin, Reverse(missing.rounding_nanos));
    let mut copies = pool
        .of_subject(missing)
        .filter(|(_, candidate)| candidate.kind == ImportDedupCandidateKind::Copy);
    match copies
        .find(|(origin, copy)| *origin < FIRST_ID_ORIGIN && (*origin, Reverse(copy.rounding_nanos)) > time)
    {
        Some((_, copy)) => Err(reordered(
            missing,
            &format!("a later event at index {}", copy.index),
        )),
        None => Ok(()),
    }
}

fn reordered(missing: &ImportOperation, later: &str) -> Error {
    Error::Failed(format!(
        "the log lacks line {}, but has {later}, so {} would be out of order: import it under another subject or into a new cluster, \
         or give --allow-reordering",
        missing.line,
        text::quote(missing.subject.as_bytes())
    ))
}

/// Fails unless a missing line that begins its stream in the input continues the log's subject. Positions are not stored, so this counts
/// the subject's operations.
pub(super) fn check_stream_start(
    missing: &ImportOperation,
    pool: &ImportDedupCandidatePool,
    arguments: &ImportArgs,
) -> Result<(), Error> {
    let Some(ImportStreamStart { number, earlier }) = missing.stream_start else {
        return Ok(());
    };
    let kinds = || pool.of_subject(missing).map(|(_, candidate)| candidate.kind);
    let copies = kinds()
        .filter(|kind| *kind == ImportDedupCandidateKind::Copy)
        .count() as u64;
    if number < copies && !arguments.allow_reordering {
        let later = format!(
            "{} imported where this is number {number}",
            text::count(copies, "event")
        );
        return Err(reordered(missing, &later));
    }
    let held = kinds().count() as u64;
    let has_gap = match earlier {
        EarlierStreamEvents::Deleted => false,
        EarlierStreamEvents::Unknown => held > 0 && held < number,
        EarlierStreamEvents::OnOtherPage => held < number,
    };
    if !has_gap || arguments.allow_gaps {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "line {} begins {} at number {number}, but the log has {} of it, so earlier ones are missing: export from the oldest event on, or \
         give --allow-gaps",
        missing.line,
        text::quote(missing.subject.as_bytes()),
        text::count(held, "event")
    )))
}

/// Fails if the log has an operation that may be this missing line, or that has its ID.
pub(super) fn check_lookalikes(
    missing: &ImportOperation,
    pool: &ImportDedupCandidatePool,
    arguments: &ImportArgs,
) -> Result<(), Error> {
    let line = missing.line;
    if pool.has_same_id(missing) {
        return Err(Error::Failed(format!(
            "the log has a CloudEvent with the `source` and `id` of line {line}, but with other data or attributes: remove the line, or give \
             it another `id`"
        )));
    }
    match pool.lookalike(missing).filter(|_| !arguments.allow_repeats) {
        Some(index) => Err(Error::Failed(format!(
            "line {line} equals the imported operation {index}, and without a `time` in both, an overlap cannot be told from a new event: \
             remove the lines that were imported before, and give --allow-repeats if the others are new"
        ))),
        None => Ok(()),
    }
}

/// Fails if the first operations of an input overlap the log only by equal events that have the time of the first. An earlier input may have
/// ended with their twins, which are other events of the same batch.
pub(super) fn check_twins(operations: &[ImportOperation]) -> Result<(), Error> {
    let mut found = operations
        .iter()
        .filter_map(|operation| Some((operation, operation.found?)))
        .peekable();
    let (Some(first), Some(&(doubtful, copy))) = (operations.first(), found.peek()) else {
        return Ok(());
    };
    let origin = doubtful.fingerprint.origin;
    let is_doubtful = origin == first.fingerprint.origin
        && origin < FIRST_ID_ORIGIN
        && found.all(|(operation, candidate)| {
            let is_original = Some(candidate.time_micros) == operation.time_micros;
            operation.may_have_twin && !is_original && operation.fingerprint == doubtful.fingerprint
        });
    if !is_doubtful {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "cannot tell whether line {} is the imported operation {}, or an equal event of the same time: begin the input with the lines that \
         were imported before it, or give --allow-gaps to pass over it",
        doubtful.line, copy.index
    )))
}

/// The error for a line whose copy the log may have had. `fate` continues "operations of its subject".
pub(super) fn maybe_gone(line: u64, subject: &str, fate: &str) -> Error {
    Error::Failed(format!(
        "line {line} may have been imported before, because operations of {} {fate}, and it has no `time` that is later than theirs: \
         remove the lines that were imported before, and give --allow-repeats",
        text::quote(subject.as_bytes())
    ))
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
    use super::super::{
        operation::{
            ImportDedupCandidate,
            tests::{logged, operation},
        },
        reader::tests::operations,
    };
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

    /// A log with the copies of an input.
    fn pool_of(imported: &str) -> ImportDedupCandidatePool {
        let mut pool = ImportDedupCandidatePool::default();
        for (line, index) in operations(imported, &ImportArgs::default())
            .unwrap()
            .iter()
            .zip(1..)
        {
            pool.add(&logged(line, index));
        }
        pool
    }

    /// The first line of an input, and a log with the copies of another.
    fn after(imported: &str, input: &str) -> (ImportOperation, ImportDedupCandidatePool) {
        let mut pool = pool_of(imported);
        let line = operations(input, &ImportArgs::default()).unwrap().remove(0);
        assert_eq!(pool.claim_equal(&line), None);
        (line, pool)
    }

    #[test]
    fn line_that_only_a_time_could_tell_from_a_copy_is_refused() {
        let untimed = r#"{"data":"a"}"#;
        let timed = r#"{"data":"a","time":"2020-01-01T00:00:00Z"}"#;
        let event = r#"{"specversion":"1.0","id":"e","source":"/","type":"T","data":1}"#;
        for (imported, input, is_refused) in [
            (r#"{"data":"b"}{"data":"a"}"#, untimed, true),
            (timed, untimed, true),
            (untimed, timed, true),
            (timed, &timed.replace("2020", "2021"), false),
            (r#"{"data":"b"}"#, untimed, false),
            (event, &event.replace(":1", ":2"), true),
            (event, &event.replace('/', "/other"), false),
        ] {
            let (line, pool) = after(imported, input);
            let checked = check_lookalikes(&line, &pool, &ImportArgs::default());
            assert_eq!(checked.is_err(), is_refused, "{input} after {imported}");
        }
    }

    #[test]
    fn line_that_is_older_than_a_copy_of_its_subject_is_refused() {
        let line = |year: u16| format!(r#"{{"subject":"s","data":"a","time":"{year}-01-01T00:00:00Z"}}"#);
        for (year, is_refused) in [(2019, true), (2021, false)] {
            let (line, pool) = after(&line(2020), &line(year));
            let checked = ImportLogOverlapChecker::default().order(&[line], &pool, 1);
            assert_eq!(checked.is_err(), is_refused, "{year}");
        }
    }

    #[test]
    fn overlap_needs_more_than_equal_events_of_the_first_time() {
        let line = |index: u8, data: &str, year: u16| {
            format!(
                r#"{{"index":{index},"subject":"{data}","data":"{data}","time":"{year}-01-01T00:00:00Z"}}"#
            )
        };
        let message =
            |seq: u8| format!(r#"{{"seq":{seq},"subject":"a","data":"YQ==","time":"2021-01-01T00:00:00Z"}}"#);
        let imported = line(1, "x", 2020) + &line(2, "a", 2021) + &line(3, "b", 2021);
        for (input, is_refused) in [
            (line(4, "a", 2021), true),
            (message(4), true),
            (line(4, "a", 2021) + &line(5, "y", 2022), true),
            (line(4, "y", 2021) + &line(5, "a", 2021), true),
            (line(4, "a", 2022), false),
            (line(1, "y", 2020) + &line(2, "a", 2021), false),
            (line(2, "a", 2021) + &line(3, "b", 2021), false),
            (line(2, "a", 2021).replace(r#""index":2,"#, ""), false),
        ] {
            let mut pool = pool_of(&imported);
            let mut lines = operations(&input, &ImportArgs::default()).unwrap();
            for line in &mut lines {
                line.found = pool.claim_equal(line);
            }
            assert_eq!(check_twins(&lines).is_err(), is_refused, "{input}");
        }
    }

    #[test]
    fn stream_has_to_continue_its_subject() {
        let event = |number: u8| {
            format!(r#"{{"streamId":"s","eventType":"T","eventNumber":{number},"data":"{number}"}}"#)
        };
        let page = |links: &str| format!(r#"{{"streamId":"s","links":[{links}],"entries":[{}]}}"#, event(2));
        let two = event(0) + &event(1);
        for (imported, input, is_refused) in [
            (two.as_str(), event(2), false),
            (&two, event(4), true),
            (&event(2), event(0), true),
            ("", event(2), false),
            ("", page(r#"{"relation":"next"}"#), true),
            ("", page(""), true),
            ("", page(r#"{"relation":"self"}"#), false),
            (&two, page(r#"{"relation":"next"}"#), false),
        ] {
            let (line, pool) = after(imported, &input);
            let checked = check_stream_start(&line, &pool, &ImportArgs::default());
            assert_eq!(checked.is_err(), is_refused, "{input} after {imported}");
        }
    }

    #[test]
    fn the_advice_leaves_no_imported_line_in_the_input() {
        assert!(dropped(1).to_string().contains("including that one"));
    }
}
