//! Checks that a key-value store is linearizable.
//!
//! The log gives the order of all writes, and each result of a write must follow from it. Each query must have a position
//! between two writes: after all requests that ended before the query began, other queries included, before all
//! requests that began after its end, and where the key has the value in the response.

use crate::history::{AckedOperation, IndeterminateOperation, ObservedReplicatorOperation};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Bound;

/// Operations of all clients.
#[derive(Debug, Clone, Default)]
pub struct RecordedKeyValueWrites {
    /// Operations that were executed and acknowledged.
    pub acknowledged: Vec<AckedOperation>,
    /// Operations without a response.
    pub indeterminate: Vec<IndeterminateOperation>,
}

/// A query for the value of a key, and its response. Times are in microseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedKeyValueQuery {
    /// The node.
    pub node: u32,
    /// The key.
    pub key: String,
    /// The value in the response; `None` if the key has none.
    pub value: Option<String>,
    /// The index in the response. The value is of the state at this index or later.
    pub index: u64,
    /// When the query began.
    pub began_micros: u64,
    /// When the response arrived.
    pub ended_micros: u64,
}

/// A violation of linearizability.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyValueViolation {
    /// A result does not follow from the log.
    Result {
        /// The acknowledged operation.
        response: Box<AckedOperation>,
        /// The expected result.
        expected: String,
    },
    /// A query has no position between the writes.
    Query {
        /// The query.
        query: Box<RecordedKeyValueQuery>,
        /// The operation after which its position has to be.
        after: u64,
        /// The operation before which its position has to be.
        before: Option<u64>,
    },
}

/// The values of a key, by the index of the write.
type KeyVersions = BTreeMap<u64, Option<String>>;

/// Checks all results and queries against the log, which must be complete.
///
/// # Errors
/// The first violation.
pub fn check(
    log: &[ObservedReplicatorOperation],
    written: &RecordedKeyValueWrites,
    queries: &[RecordedKeyValueQuery],
) -> Result<(), KeyValueViolation> {
    let (results, histories) = replay(log);
    for response in &written.acknowledged {
        let expected = results.get(&response.index).map_or_default(String::as_str);
        if response.result.as_ref().is_some_and(|result| result != expected) {
            return Err(KeyValueViolation::Result {
                response: Box::new(response.clone()),
                expected: expected.to_owned(),
            });
        }
    }
    check_queries(log, written, queries, &histories)
}

/// Returns the last value of every key.
pub fn values(log: &[ObservedReplicatorOperation]) -> BTreeMap<String, Option<String>> {
    let (_, histories) = replay(log);
    let last = |values: KeyVersions| values.into_values().next_back().flatten();
    histories
        .into_iter()
        .map(|(key, values)| (key, last(values)))
        .collect()
}

fn replay(log: &[ObservedReplicatorOperation]) -> (BTreeMap<u64, String>, BTreeMap<String, KeyVersions>) {
    let mut results = BTreeMap::new();
    let mut histories = BTreeMap::<String, KeyVersions>::new();
    for logged in log {
        let text = String::from_utf8_lossy(&logged.data);
        let words: Vec<&str> = text.split(' ').collect();
        let mut now = |key: &str| {
            let values = histories.entry(key.to_owned()).or_default();
            values.values().next_back().cloned().flatten()
        };
        let (result, change) = match words.as_slice() {
            ["put", key, value] => ("ok".to_owned(), Some((key, value))),
            ["cas", key, expected, value] => match now(key) {
                Some(found) if found == *expected => ("ok".to_owned(), Some((key, value))),
                Some(found) => (format!("value {found}"), None),
                None => ("none".to_owned(), None),
            },
            // These clients submit no other commands.
            _ => ("invalid".to_owned(), None),
        };
        if let Some((key, value)) = change {
            let values = histories.entry((*key).to_owned()).or_default();
            values.insert(logged.index, Some((*value).to_owned()));
        }
        results.insert(logged.index, result);
    }
    (results, histories)
}

/// Assigns the first possible position to each query, in order of their beginnings. That leaves the most room for later
/// queries.
fn check_queries(
    log: &[ObservedReplicatorOperation],
    written: &RecordedKeyValueWrites,
    queries: &[RecordedKeyValueQuery],
    histories: &BTreeMap<String, KeyVersions>,
) -> Result<(), KeyValueViolation> {
    let mut queries: Vec<&RecordedKeyValueQuery> = queries.iter().collect();
    queries.sort_by_key(|query| query.began_micros);
    let mut ended: BinaryHeap<Reverse<(u64, u64)>> = written
        .acknowledged
        .iter()
        .map(|response| Reverse((response.acknowledged_micros, response.index)))
        .collect();
    let begun = beginnings(log, written);
    let mut after = 0;
    for query in queries {
        while let Some(Reverse((at, position))) = ended.peek().copied()
            && at < query.began_micros
        {
            after = position.max(after);
            ended.pop();
        }
        let from = after.max(query.index);
        let before = begun
            .range((Bound::Excluded(query.ended_micros), Bound::Unbounded))
            .next()
            .map(|(_, first)| *first);
        let position = position_of(query, from, histories.get(&query.key));
        let Some(position) = position.filter(|position| before.is_none_or(|before| *position < before))
        else {
            return Err(KeyValueViolation::Query {
                query: Box::new(query.clone()),
                after: from,
                before,
            });
        };
        ended.push(Reverse((query.ended_micros, position)));
    }
    Ok(())
}

/// Returns the first operation, from `from` on, after which the key has the value in the response.
fn position_of(query: &RecordedKeyValueQuery, from: u64, values: Option<&KeyVersions>) -> Option<u64> {
    let empty = KeyVersions::new();
    let values = values.unwrap_or(&empty);
    let at_first = values
        .range(..=from)
        .next_back()
        .and_then(|(_, value)| value.as_ref());
    if at_first == query.value.as_ref() {
        return Some(from);
    }
    let mut later = values.range((Bound::Excluded(from), Bound::Unbounded));
    later
        .find(|(_, value)| **value == query.value)
        .map(|(index, _)| *index)
}

/// Returns, for each submission time of an operation in the log, the lowest index of all operations that were submitted
/// then or later.
fn beginnings(log: &[ObservedReplicatorOperation], written: &RecordedKeyValueWrites) -> BTreeMap<u64, u64> {
    let at: BTreeMap<_, u64> = log.iter().map(|logged| (&logged.data, logged.index)).collect();
    let acknowledged = written
        .acknowledged
        .iter()
        .map(|response| (response.submitted_micros, response.index));
    let unanswered = written
        .indeterminate
        .iter()
        .filter_map(|unanswered| Some((unanswered.submitted_micros, *at.get(&unanswered.data)?)));
    let mut all: Vec<(u64, u64)> = acknowledged.chain(unanswered).collect();
    all.sort_unstable();
    let mut first = u64::MAX;
    let mut begun = BTreeMap::new();
    for (at, index) in all.into_iter().rev() {
        first = first.min(index);
        begun.insert(at, first);
    }
    begun
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn log() -> Vec<ObservedReplicatorOperation> {
        ["put a 1", "cas a 1 2", "put b 1", "cas a 1 3", "put a 4"]
            .into_iter()
            .zip(1..)
            .map(|(data, index)| ObservedReplicatorOperation {
                index,
                term: 1,
                data: Bytes::from_static(data.as_bytes()),
            })
            .collect()
    }

    /// Each operation lasts from 100 times its index until 50 later. "put b 1" has no response.
    fn written() -> RecordedKeyValueWrites {
        let results = [Some("ok"), Some("ok"), None, Some("value 2"), None];
        let response = |logged: &ObservedReplicatorOperation, result: Option<&'static str>| AckedOperation {
            client: "c".into(),
            sequence: logged.index,
            data: logged.data.clone(),
            index: logged.index,
            submitted_micros: 100 * logged.index,
            acknowledged_micros: 100 * logged.index + 50,
            result: result.map(|result| Bytes::from_static(result.as_bytes())),
        };
        let log = log();
        let mut acknowledged: Vec<_> = log
            .iter()
            .zip(results)
            .map(|(logged, result)| response(logged, result))
            .collect();
        let unanswered = acknowledged.remove(2);
        RecordedKeyValueWrites {
            acknowledged,
            indeterminate: vec![IndeterminateOperation {
                data: unanswered.data,
                submitted_micros: unanswered.submitted_micros,
            }],
        }
    }

    fn query(key: &str, value: Option<&str>, index: u64, times: (u64, u64)) -> RecordedKeyValueQuery {
        RecordedKeyValueQuery {
            node: 1,
            key: key.into(),
            value: value.map(str::to_owned),
            index,
            began_micros: times.0,
            ended_micros: times.1,
        }
    }

    #[test]
    fn linearizable_answers_pass() {
        for responses in [
            vec![],
            vec![query("a", None, 0, (0, 99)), query("a", None, 0, (120, 140))],
            vec![
                query("a", Some("1"), 0, (110, 120)),
                query("a", Some("1"), 1, (151, 205)),
            ],
            // Overlapping queries in both orders.
            vec![
                query("a", Some("4"), 4, (500, 520)),
                query("a", Some("2"), 2, (510, 530)),
            ],
            vec![
                query("b", None, 0, (260, 310)),
                query("b", Some("1"), 0, (260, 310)),
            ],
            // An operation without a response may be executed late.
            vec![
                query("b", None, 2, (310, 399)),
                query("b", Some("1"), 2, (351, 399)),
            ],
            vec![
                query("a", Some("4"), 5, (551, 600)),
                query("z", None, 5, (551, 600)),
            ],
            // The state is later than the index in the response.
            vec![query("a", Some("4"), 1, (551, 600))],
        ] {
            assert_eq!(check(&log(), &written(), &responses), Ok(()), "{responses:?}");
        }
        assert_eq!(
            values(&log()),
            BTreeMap::from([("a".into(), Some("4".into())), ("b".into(), Some("1".into()))])
        );
    }

    #[test]
    fn answers_that_are_not_linearizable_are_found() {
        for responses in [
            // Values of the past, of the future, and of no write.
            vec![query("a", Some("1"), 0, (251, 260))],
            vec![query("a", None, 0, (151, 160))],
            vec![query("a", Some("4"), 4, (451, 499))],
            vec![query("a", Some("3"), 4, (451, 499))],
            vec![query("z", Some("1"), 0, (0, 999))],
            // The state is earlier than the index in the response.
            vec![query("a", Some("1"), 2, (151, 205))],
            // A query must see everything that an earlier query saw.
            vec![
                query("a", Some("4"), 4, (500, 520)),
                query("a", Some("2"), 2, (521, 530)),
            ],
            vec![
                query("b", Some("1"), 2, (300, 310)),
                query("b", None, 2, (311, 320)),
            ],
            vec![
                query("a", Some("4"), 4, (500, 520)),
                query("b", None, 4, (521, 530)),
            ],
        ] {
            let found = check(&log(), &written(), &responses);
            assert!(
                matches!(found, Err(KeyValueViolation::Query { .. })),
                "{responses:?}: {found:?}"
            );
        }
    }

    #[test]
    fn a_wrong_result_is_found() {
        for (position, wrong) in [
            (0, "none"),
            (1, "value 1"),
            (2, "ok"),
            (2, "value 3"),
            (3, "none"),
        ] {
            let mut written = written();
            written.acknowledged[position].result = Some(Bytes::from_static(wrong.as_bytes()));
            let found = check(&log(), &written, &[]);
            assert!(
                matches!(found, Err(KeyValueViolation::Result { .. })),
                "{wrong}: {found:?}"
            );
        }
    }
}
