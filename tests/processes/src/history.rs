//! Checks the acknowledgements of clients against the logs of replicators.

use crate::real_time::{self, LinearizabilityEventInterval};
use bytes::Bytes;
use std::collections::BTreeMap;

/// An acknowledged operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AckedOperation {
    /// Session.
    pub client: String,
    /// Sequence within the session.
    pub sequence: u64,
    /// The data of the operation.
    pub data: Bytes,
    /// The operation index in the acknowledgement.
    pub index: u64,
    /// When it was submitted for the first time, in microseconds since the load began.
    pub submitted_micros: u64,
    /// When it was acknowledged, in microseconds since the load began.
    pub acknowledged_micros: u64,
    /// The result, if the client waited for it and it is known.
    pub result: Option<Bytes>,
}

/// An operation whose client stopped without a response. It may be in the log or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndeterminateOperation {
    /// The data of the operation.
    pub data: Bytes,
    /// When it was submitted for the first time, in microseconds since the load began.
    pub submitted_micros: u64,
}

/// An operation in a replicator's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedReplicatorOperation {
    /// Operation index.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// The data of the operation.
    pub data: Bytes,
}

/// A violation of the guarantees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogSafetyViolation {
    /// A log skips or repeats an index.
    NotContiguous {
        /// Node number of the replicator.
        replicator: u32,
        /// The expected index.
        expected: u64,
        /// The actual index.
        found: u64,
    },
    /// The term decreases within a log.
    TermWentBack {
        /// Node number of the replicator.
        replicator: u32,
        /// The index of the operation with the lower term.
        index: u64,
    },
    /// The logs of two replicators differ, or have different lengths.
    Diverged {
        /// Node number of the first replicator.
        one: u32,
        /// Node number of the other replicator.
        other: u32,
        /// The first index at which they differ.
        index: u64,
    },
    /// The same operation is at two indexes.
    AppendedTwice {
        /// The first index.
        first: u64,
        /// The second.
        second: u64,
    },
    /// An acknowledged operation is not at its index.
    Lost(Box<AckedOperation>),
    /// A sequence was acknowledged with two indexes.
    AckedAtTwoIndexes(Box<[AckedOperation; 2]>),
    /// An operation that was submitted after the acknowledgement of another is ahead of it in the log.
    OutOfRealTimeOrder {
        /// The operation that was acknowledged first.
        earlier: Box<AckedOperation>,
        /// The operation that was submitted after that.
        later: Box<AckedOperation>,
    },
}

/// Checks a run: each log has all indexes from 1 on and terms that never decrease, all logs are equal, no operation
/// occurs twice (all operations of a run must have unique data), every acknowledged operation is at its index, and
/// indexes are in real-time order.
///
/// # Errors
/// The first violation.
///
/// # Panics
/// Without a log to check.
pub fn check(
    acknowledged: &[AckedOperation],
    logs: &BTreeMap<u32, Vec<ObservedReplicatorOperation>>,
) -> Result<(), LogSafetyViolation> {
    logs.iter()
        .try_for_each(|(&replicator, log)| check_contiguous(replicator, log))?;
    check_equal(logs)?;
    let log = logs
        .values()
        .next()
        .expect("a history is checked against at least one replicator");
    check_no_operation_twice(log)?;
    check_acknowledged(acknowledged, log)?;
    check_acked_at_one_index(acknowledged)?;
    check_real_time_order(acknowledged)
}

fn check_contiguous(replicator: u32, log: &[ObservedReplicatorOperation]) -> Result<(), LogSafetyViolation> {
    let mut term = 0;
    for (expected, logged) in (1..).zip(log) {
        if logged.index != expected {
            return Err(LogSafetyViolation::NotContiguous {
                replicator,
                expected,
                found: logged.index,
            });
        }
        if logged.term < term {
            return Err(LogSafetyViolation::TermWentBack {
                replicator,
                index: logged.index,
            });
        }
        term = logged.term;
    }
    Ok(())
}

fn check_equal(logs: &BTreeMap<u32, Vec<ObservedReplicatorOperation>>) -> Result<(), LogSafetyViolation> {
    let mut logs = logs.iter();
    let Some((&one, reference)) = logs.next() else {
        return Ok(());
    };
    for (&other, log) in logs {
        let longer = reference.len().max(log.len());
        if let Some(position) = (0..longer).find(|&position| reference.get(position) != log.get(position)) {
            return Err(LogSafetyViolation::Diverged {
                one,
                other,
                index: position as u64 + 1,
            });
        }
    }
    Ok(())
}

fn check_no_operation_twice(log: &[ObservedReplicatorOperation]) -> Result<(), LogSafetyViolation> {
    let mut seen = BTreeMap::new();
    for logged in log {
        if let Some(first) = seen.insert(&logged.data, logged.index) {
            return Err(LogSafetyViolation::AppendedTwice {
                first,
                second: logged.index,
            });
        }
    }
    Ok(())
}

fn check_acknowledged(
    acknowledged: &[AckedOperation],
    log: &[ObservedReplicatorOperation],
) -> Result<(), LogSafetyViolation> {
    let by_index: BTreeMap<u64, &Bytes> = log.iter().map(|logged| (logged.index, &logged.data)).collect();
    let lost = acknowledged
        .iter()
        .find(|response| by_index.get(&response.index) != Some(&&response.data));
    lost.map_or(Ok(()), |response| {
        Err(LogSafetyViolation::Lost(Box::new(response.clone())))
    })
}

fn check_acked_at_one_index(acknowledged: &[AckedOperation]) -> Result<(), LogSafetyViolation> {
    let mut seen: BTreeMap<(&str, u64), &AckedOperation> = BTreeMap::new();
    for response in acknowledged {
        match seen.insert((&response.client, response.sequence), response) {
            Some(first) if first.index != response.index => {
                return Err(LogSafetyViolation::AckedAtTwoIndexes(Box::new([
                    first.clone(),
                    response.clone(),
                ])));
            }
            _ => {}
        }
    }
    Ok(())
}

fn check_real_time_order(acknowledged: &[AckedOperation]) -> Result<(), LogSafetyViolation> {
    let spans: Vec<LinearizabilityEventInterval<&AckedOperation>> =
        acknowledged.iter().map(appended).collect();
    real_time::check(&spans).map_err(|(earlier, later)| LogSafetyViolation::OutOfRealTimeOrder {
        earlier: Box::new((*earlier).clone()),
        later: Box::new((*later).clone()),
    })
}

fn appended(response: &AckedOperation) -> LinearizabilityEventInterval<&AckedOperation> {
    LinearizabilityEventInterval {
        event: response,
        began: Some(response.submitted_micros),
        ended: Some(response.acknowledged_micros),
        position: real_time::append_position(response.index),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(index: u64, term: u64, data: &'static str) -> ObservedReplicatorOperation {
        ObservedReplicatorOperation {
            index,
            term,
            data: Bytes::from_static(data.as_bytes()),
        }
    }

    /// `times` are those of the submission and of the acknowledgement.
    fn acknowledged(sequence: u64, data: &'static str, index: u64, times: (u64, u64)) -> AckedOperation {
        AckedOperation {
            client: "c".into(),
            sequence,
            data: Bytes::from_static(data.as_bytes()),
            index,
            submitted_micros: times.0,
            acknowledged_micros: times.1,
            result: None,
        }
    }

    fn good_log() -> Vec<ObservedReplicatorOperation> {
        vec![logged(1, 1, "a"), logged(2, 1, "b"), logged(3, 4, "c")]
    }

    fn on_two(
        one: Vec<ObservedReplicatorOperation>,
        other: Vec<ObservedReplicatorOperation>,
    ) -> BTreeMap<u32, Vec<ObservedReplicatorOperation>> {
        BTreeMap::from([(1, one), (2, other)])
    }

    fn violation(acknowledged: &[AckedOperation], log: &[ObservedReplicatorOperation]) -> LogSafetyViolation {
        check(acknowledged, &on_two(log.to_vec(), log.to_vec())).expect_err("a bad history passed")
    }

    #[test]
    fn a_correct_history_passes() {
        // The client of "b" was killed before an acknowledgement, which is no violation.
        let responses = [
            acknowledged(1, "a", 1, (0, 10)),
            acknowledged(3, "c", 3, (11, 20)),
        ];
        assert_eq!(check(&responses, &on_two(good_log(), good_log())), Ok(()));
        assert_eq!(check(&[], &on_two(vec![], vec![])), Ok(()));
    }

    #[test]
    fn concurrent_operations_may_be_in_any_order() {
        let responses = [
            acknowledged(1, "b", 2, (0, 30)),
            acknowledged(2, "a", 1, (10, 20)),
            acknowledged(3, "c", 3, (20, 30)),
        ];
        assert_eq!(check(&responses, &on_two(good_log(), good_log())), Ok(()));
    }

    #[test]
    fn a_repeated_acknowledgement_passes() {
        let responses = [acknowledged(1, "a", 1, (0, 10)), acknowledged(1, "a", 1, (0, 50))];
        assert_eq!(check(&responses, &on_two(good_log(), good_log())), Ok(()));
    }

    #[test]
    fn gaps_repeats_and_a_wrong_first_index_are_found() {
        let gap = [logged(1, 1, "a"), logged(3, 1, "b")];
        assert_eq!(
            violation(&[], &gap),
            LogSafetyViolation::NotContiguous {
                replicator: 1,
                expected: 2,
                found: 3
            }
        );
        let repeat = [logged(1, 1, "a"), logged(1, 1, "a")];
        assert_eq!(
            violation(&[], &repeat),
            LogSafetyViolation::NotContiguous {
                replicator: 1,
                expected: 2,
                found: 1
            }
        );
        let late = [logged(2, 1, "b")];
        assert_eq!(
            violation(&[], &late),
            LogSafetyViolation::NotContiguous {
                replicator: 1,
                expected: 1,
                found: 2
            }
        );
    }

    #[test]
    fn a_decreasing_term_is_found() {
        let log = [logged(1, 3, "a"), logged(2, 2, "b")];
        assert_eq!(
            violation(&[], &log),
            LogSafetyViolation::TermWentBack {
                replicator: 1,
                index: 2
            }
        );
    }

    #[test]
    fn different_and_short_logs_are_found() {
        let mut other = good_log();
        other[1] = logged(2, 1, "x");
        let found = check(&[], &on_two(good_log(), other));
        assert_eq!(
            found,
            Err(LogSafetyViolation::Diverged {
                one: 1,
                other: 2,
                index: 2
            })
        );
        let short = good_log()[..2].to_vec();
        let expected = Err(LogSafetyViolation::Diverged {
            one: 1,
            other: 2,
            index: 3,
        });
        assert_eq!(check(&[], &on_two(good_log(), short.clone())), expected);
        assert_eq!(check(&[], &on_two(short, good_log())), expected);
        let mut another_term = good_log();
        another_term[2].term = 5;
        assert_eq!(check(&[], &on_two(good_log(), another_term)), expected);
    }

    #[test]
    fn an_operation_at_two_indexes_is_found() {
        let log = [logged(1, 1, "a"), logged(2, 1, "b"), logged(3, 1, "a")];
        assert_eq!(
            violation(&[], &log),
            LogSafetyViolation::AppendedTwice { first: 1, second: 3 }
        );
    }

    #[test]
    fn lost_operations_are_found() {
        for lost in [
            acknowledged(1, "a", 2, (0, 1)),
            acknowledged(1, "a", 4, (0, 1)),
            acknowledged(1, "z", 3, (0, 1)),
            acknowledged(1, "a", 0, (0, 1)),
        ] {
            assert_eq!(
                violation(std::slice::from_ref(&lost), &good_log()),
                LogSafetyViolation::Lost(Box::new(lost))
            );
        }
    }

    #[test]
    fn two_indexes_for_a_sequence_are_found() {
        let one = acknowledged(1, "a", 1, (0, 1));
        let other = acknowledged(1, "b", 2, (0, 1));
        let found = violation(&[one.clone(), other.clone()], &good_log());
        assert_eq!(
            found,
            LogSafetyViolation::AckedAtTwoIndexes(Box::new([one, other]))
        );
    }

    #[test]
    fn an_operation_ahead_of_an_earlier_acknowledgement_is_found() {
        let earlier = acknowledged(1, "b", 2, (0, 10));
        let later = acknowledged(2, "a", 1, (11, 20));
        let found = violation(&[later.clone(), earlier.clone()], &good_log());
        let earlier = Box::new(earlier);
        let later = Box::new(later);
        assert_eq!(found, LogSafetyViolation::OutOfRealTimeOrder { earlier, later });
    }
}
