//! Checks the responses of the clients against the final log.

use super::{ACCOUNT, COUNTER, RecordedAppend, RecordedAppendOutcome, RecordedFilterRead, value};
use bytes::Bytes;
use raftlog_proto::TAGS_HEADER;
use raftlog_proto::v1::{Condition, LoggedOperation};
use std::collections::{BTreeMap, HashMap};

/// A violation of the guarantees of `Append`. Numbers are operation indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AppendViolation {
    /// A submission was acknowledged at this index, and is not there.
    Lost(u64),
    /// The operation repeats an earlier operation.
    Duplicated(u64),
    /// The submission that begins here is incomplete or interrupted, or its end is marked wrongly.
    Torn(u64),
    /// The submission that begins here was rejected.
    RejectedButAppended(u64),
    /// A submission was rejected because of this operation, which contradicts none of its conditions.
    FalseConflict(u64),
    /// A submission was appended although another had changed the state on which it rests.
    TwoWinners {
        /// The operation that one of its conditions selects.
        earlier: u64,
        /// The beginning of the submission.
        later: u64,
    },
    /// The operation has other tags than its client has given it.
    WrongTags(u64),
    /// A read that has searched through this index has other operations than its filter selects in the log up to there.
    WrongRead(u64),
    /// The value of a counter is not the number of its increments.
    WrongCount(u64),
    /// The accounts do not add up to 0 after the submission that ends here.
    WrongSum(u64),
    /// The operation has an earlier time than the operation before it.
    TimeWentBack(u64),
}

/// Checks all submissions against the whole log, which may have operations of other clients as well.
///
/// # Errors
/// The first violation.
pub fn check(attempts: &[RecordedAppend], log: &[LoggedOperation]) -> Result<(), AppendViolation> {
    let mut positions = AppendCheckLookupTables {
        log,
        ..AppendCheckLookupTables::default()
    };
    for operation in log
        .iter()
        .filter(|it| !it.subject.is_empty() || !it.tags.is_empty())
    {
        if positions.by_data.insert(&operation.data, operation).is_some() {
            return Err(AppendViolation::Duplicated(operation.index));
        }
    }
    attempts.iter().try_for_each(|attempt| positions.check(attempt))?;
    check_values(log)
}

/// Whether a condition or a filter selects an operation, whatever its index.
fn selects(condition: &Condition, operation: &LoggedOperation) -> bool {
    let LoggedOperation { subject, tags, .. } = operation;
    if !condition.subject.is_empty() {
        return condition.subject == *subject;
    }
    let has_prefix = |prefix: &String| subject.starts_with(prefix);
    let has_all = |wanted: &String| wanted.split(',').all(|tag| tags.iter().any(|own| own == tag));
    (condition.prefixes.is_empty() || condition.prefixes.iter().any(has_prefix))
        && (condition.tags.is_empty() || !tags.is_empty() && condition.tags.iter().any(has_all))
}

#[derive(Default)]
struct AppendCheckLookupTables<'a> {
    log: &'a [LoggedOperation],
    by_data: BTreeMap<&'a Bytes, &'a LoggedOperation>,
    /// The operations that each condition selects if its `unchanged_since` is 0.
    by_condition: HashMap<Condition, Vec<&'a LoggedOperation>>,
}

impl<'a> AppendCheckLookupTables<'a> {
    /// The operations that contradict a condition, in order.
    fn changes(&mut self, condition: &Condition) -> &[&'a LoggedOperation] {
        let key = Condition {
            unchanged_since: 0,
            ..condition.clone()
        };
        let selected = self
            .by_condition
            .entry(key)
            .or_insert_with(|| self.log.iter().filter(|it| selects(condition, it)).collect());
        &selected[selected.partition_point(|it| it.index <= condition.unchanged_since)..]
    }

    /// The operations and `searched_through` are from one moment of the log.
    fn check_read(&mut self, read: &RecordedFilterRead) -> Result<(), AppendViolation> {
        let selected = self.changes(&read.filter).iter().copied();
        let searched = selected.take_while(|it| it.index <= read.searched_through);
        if searched.eq(&read.operations) {
            Ok(())
        } else {
            Err(AppendViolation::WrongRead(read.searched_through))
        }
    }

    fn check(
        &mut self,
        RecordedAppend {
            submission,
            read,
            outcome,
            ..
        }: &RecordedAppend,
    ) -> Result<(), AppendViolation> {
        read.iter().try_for_each(|read| self.check_read(read))?;
        let operations = submission.operations.iter();
        let logged: Vec<_> = operations
            .filter_map(|operation| self.by_data.get(&operation.data).copied())
            .collect();
        let first = logged.first().map(|first| first.index);
        match (outcome, first) {
            (RecordedAppendOutcome::Committed(index), _) if first != Some(*index) => {
                return Err(AppendViolation::Lost(*index));
            }
            (RecordedAppendOutcome::Conflict(..) | RecordedAppendOutcome::NotAppended, Some(first)) => {
                return Err(AppendViolation::RejectedButAppended(first));
            }
            (RecordedAppendOutcome::Conflict(index, subject), None) => {
                let mut conditions = submission.conditions.iter();
                let is_true = conditions.any(|condition| {
                    let changes = self.changes(condition);
                    let at = changes.binary_search_by_key(index, |it| it.index);
                    // A new leader may know nothing of its last operation but the index.
                    at.is_ok_and(|at| changes[at].subject == *subject || condition.all && subject.is_empty())
                });
                if !is_true {
                    return Err(AppendViolation::FalseConflict(*index));
                }
            }
            _ => {}
        }
        let Some(first) = first else { return Ok(()) };
        let end = first + submission.operations.len() as u64;
        let positions = logged
            .iter()
            .map(|operation| (operation.index, operation.submission_continues));
        if !positions.eq((first..end).map(|index| (index, index + 1 < end))) {
            return Err(AppendViolation::Torn(first));
        }
        for (sent, found) in submission.operations.iter().zip(logged) {
            if sent.headers.get(TAGS_HEADER).map_or("", String::as_str) != found.tags.join(",") {
                return Err(AppendViolation::WrongTags(found.index));
            }
        }
        for condition in &submission.conditions {
            let next = self.changes(condition).first().map(|next| next.index);
            if let Some(earlier) = next.filter(|&next| next < first) {
                return Err(AppendViolation::TwoWinners {
                    earlier,
                    later: first,
                });
            }
        }
        Ok(())
    }
}

/// Replays the log. This does not rely on conditions and indexes, so it also finds reads that have missed an operation.
fn check_values(log: &[LoggedOperation]) -> Result<(), AppendViolation> {
    let mut counters = BTreeMap::new();
    let mut accounts = BTreeMap::new();
    let mut time = 0;
    for operation in log {
        if operation.time_micros < std::mem::replace(&mut time, operation.time_micros) {
            return Err(AppendViolation::TimeWentBack(operation.index));
        }
        if operation.subject.starts_with(COUNTER) {
            let count = counters.entry(&operation.subject).or_insert(0);
            *count += 1;
            if value(&operation.data) != *count {
                return Err(AppendViolation::WrongCount(operation.index));
            }
        } else if operation.subject.starts_with(ACCOUNT) {
            accounts.insert(&operation.subject, value(&operation.data));
        }
        if !operation.submission_continues && accounts.values().sum::<i64>() != 0 {
            return Err(AppendViolation::WrongSum(operation.index));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::submission;

    struct AppendCheckFixture {
        attempts: Vec<RecordedAppend>,
        log: Vec<LoggedOperation>,
    }

    impl AppendCheckFixture {
        /// Two increments at 1 and 4, a transfer at 2 and 3, and an increment that has lost against the first.
        fn correct() -> Self {
            let mut run = Self {
                attempts: Vec::new(),
                log: Vec::new(),
            };
            run.commit(&[("counter/1", "a 1")], 0);
            run.commit(&[("account/1", "b -5"), ("account/2", "c 5")], 1);
            run.commit(&[("counter/1", "d 2")], 1);
            run.attempts.push(RecordedAppend {
                submission: submission(&[("counter/1", "e 1")], &[("counter/1", 0)]),
                read: None,
                sdk: None,
                submitted_micros: 0,
                outcome: RecordedAppendOutcome::Conflict(1, "counter/1".to_owned()),
            });
            run
        }

        fn commit(&mut self, operations: &[(&str, &str)], since: u64) {
            let conditions: Vec<_> = operations.iter().map(|&(subject, _)| (subject, since)).collect();
            let submission = submission(operations, &conditions);
            let first = self.log.len() as u64 + 1;
            let logged = submission
                .operations
                .iter()
                .zip(first..)
                .map(|(operation, index)| LoggedOperation {
                    index,
                    data: operation.data.clone(),
                    subject: operation.subject.clone(),
                    time_micros: first,
                    submission_continues: index + 1 < first + operations.len() as u64,
                    ..LoggedOperation::default()
                });
            self.log.extend(logged);
            self.attempts.push(RecordedAppend {
                submission,
                read: None,
                sdk: None,
                submitted_micros: 0,
                outcome: RecordedAppendOutcome::Committed(first),
            });
        }

        /// Commits an event with these tags, after a read of the tags `a` and `b` that has found nothing.
        fn enrol(&mut self, subject: &str, tags: &str, searched_through: u64) {
            self.commit(&[(subject, tags)], 0);
            self.log.last_mut().unwrap().tags = tags.split(',').map(str::to_owned).collect();
            let filter = Condition {
                tags: vec!["a,b".to_owned()],
                ..Condition::default()
            };
            let attempt = self.attempts.last_mut().unwrap();
            attempt.submission.operations[0].headers = [(TAGS_HEADER.to_owned(), tags.to_owned())].into();
            attempt.submission.conditions = vec![Condition {
                unchanged_since: searched_through,
                ..filter.clone()
            }];
            attempt.read = Some(RecordedFilterRead {
                filter,
                operations: Vec::new(),
                searched_through,
            });
        }
    }

    fn checked(change: impl FnOnce(&mut AppendCheckFixture)) -> Option<AppendViolation> {
        let mut run = AppendCheckFixture::correct();
        change(&mut run);
        check(&run.attempts, &run.log).err()
    }

    #[test]
    fn correct_run_passes_also_with_unknown_outcomes() {
        assert_eq!(checked(|_| {}), None);
        let unknown = |run: &mut AppendCheckFixture| {
            run.attempts
                .iter_mut()
                .for_each(|attempt| attempt.outcome = RecordedAppendOutcome::Unknown);
        };
        assert_eq!(checked(unknown), None);
    }

    #[test]
    fn lost_and_doubled_increments_are_found() {
        assert_eq!(checked(|run| run.log.truncate(3)), Some(AppendViolation::Lost(4)));
        assert_eq!(
            checked(|run| run.commit(&[("counter/1", "d 2")], 1)),
            Some(AppendViolation::Duplicated(5))
        );
        // Its read has missed the last increment, and claims to have searched that far.
        assert_eq!(
            checked(|run| run.commit(&[("counter/1", "f 2")], 4)),
            Some(AppendViolation::WrongCount(5))
        );
    }

    #[test]
    fn two_winners_against_one_state_are_found() {
        let violation = checked(|run| run.commit(&[("counter/1", "f 2")], 3));
        assert_eq!(
            violation,
            Some(AppendViolation::TwoWinners { earlier: 4, later: 5 })
        );
    }

    #[test]
    fn wrong_winners_reads_and_refusals_with_tags_are_found() {
        let race = |tags, searched_through| {
            checked(|run| {
                run.enrol("", tags, 4);
                run.enrol("other", "a,b,c", searched_through);
            })
        };
        assert_eq!(race("a,c", 4), None);
        assert_eq!(
            race("a,b", 4),
            Some(AppendViolation::TwoWinners { earlier: 5, later: 6 })
        );
        assert_eq!(race("a,b", 5), Some(AppendViolation::WrongRead(5)));
        let after_enrolment = |change: fn(&mut AppendCheckFixture)| {
            checked(|run| {
                run.enrol("one", "a,b", 4);
                change(run);
            })
        };
        assert_eq!(
            after_enrolment(|run| run.log[4].tags.clear()),
            Some(AppendViolation::WrongTags(5))
        );
        assert_eq!(
            after_enrolment(
                |run| run.attempts[4].read.as_mut().unwrap().operations = run.log.split_at(4).1.to_vec()
            ),
            Some(AppendViolation::WrongRead(4))
        );
        assert_eq!(
            after_enrolment(
                |run| run.attempts[3].submission.conditions = run.attempts[4].submission.conditions.clone()
            ),
            Some(AppendViolation::FalseConflict(1))
        );
    }

    #[test]
    fn wrong_sums_and_half_transfers_are_found() {
        let stale =
            |run: &mut AppendCheckFixture| run.commit(&[("account/1", "f -7"), ("account/3", "g 7")], 4);
        assert_eq!(checked(stale), Some(AppendViolation::WrongSum(6)));
        assert_eq!(
            checked(|run| drop(run.log.remove(2))),
            Some(AppendViolation::Torn(2))
        );
        assert_eq!(
            checked(|run| run.log[1].submission_continues = false),
            Some(AppendViolation::Torn(2))
        );
    }

    #[test]
    fn wrong_refusals_and_times_are_found() {
        let conflict = |index| RecordedAppendOutcome::Conflict(index, "counter/1".to_owned());
        assert_eq!(
            checked(|run| run.attempts[2].outcome = conflict(4)),
            Some(AppendViolation::RejectedButAppended(4))
        );
        assert_eq!(
            checked(|run| run.attempts[3].outcome = conflict(2)),
            Some(AppendViolation::FalseConflict(2))
        );
        assert_eq!(
            checked(|run| run.log[3].time_micros = 1),
            Some(AppendViolation::TimeWentBack(4))
        );
    }
}
