//! Checks the responses of the clients against the final log.

use super::{ACCOUNT, COUNTER, RecordedAppend, RecordedAppendOutcome, value};
use bytes::Bytes;
use raftlog_proto::v1::LoggedOperation;
use std::collections::BTreeMap;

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
        /// The operation that has changed the subject.
        earlier: u64,
        /// The beginning of the submission.
        later: u64,
    },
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
    let mut positions = AppendCheckLookupTables::default();
    for operation in log.iter().filter(|operation| !operation.subject.is_empty()) {
        if positions.by_data.insert(&operation.data, operation).is_some() {
            return Err(AppendViolation::Duplicated(operation.index));
        }
        positions
            .by_subject
            .entry(&operation.subject)
            .or_default()
            .push(operation.index);
    }
    attempts.iter().try_for_each(|attempt| positions.check(attempt))?;
    check_values(log)
}

#[derive(Default)]
struct AppendCheckLookupTables<'a> {
    by_data: BTreeMap<&'a Bytes, &'a LoggedOperation>,
    /// Ascending indexes.
    by_subject: BTreeMap<&'a str, Vec<u64>>,
}

impl AppendCheckLookupTables<'_> {
    fn of(&self, subject: &str) -> &[u64] {
        self.by_subject.get(subject).map_or(&[], Vec::as_slice)
    }

    fn check(
        &self,
        RecordedAppend {
            submission, outcome, ..
        }: &RecordedAppend,
    ) -> Result<(), AppendViolation> {
        let operations = submission.operations.iter();
        let logged: Vec<_> = operations
            .filter_map(|operation| self.by_data.get(&operation.data))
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
                let is_later = conditions
                    .any(|condition| condition.subject == *subject && condition.unchanged_since < *index);
                if !is_later || self.of(subject).binary_search(index).is_err() {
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
        for condition in &submission.conditions {
            let indexes = self.of(&condition.subject);
            let next = indexes.get(indexes.partition_point(|&index| index <= condition.unchanged_since));
            if let Some(&earlier) = next.filter(|&&next| next < first) {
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
                sdk: None,
                submitted_micros: 0,
                outcome: RecordedAppendOutcome::Committed(first),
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
