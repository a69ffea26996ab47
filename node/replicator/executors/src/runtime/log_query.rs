//! Queries of the executors `log` and `none`, whose state is the list of the operations that they have executed:
//!
//! | query | result |
//! | --- | --- |
//! | `last` | the last executed operation, whose index comes with every response; empty before the first |
//! | an index in decimal digits | the operation with that index |
//!
//! An index after the last executed operation, or before the first operation held, is out of range.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_history::OperationFetchError;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_replicate_log::{ExecutorQueryRejection, LogOperation, QueryRejectionKind};
use tokio::sync::mpsc;

use super::link::ExecutorLogSource;
use super::query::rejection;
use crate::runtime::query::PendingExecutorQuery;
use crate::snapshot_header::ExecutorKind;

/// Serves queries, one after the other, until the channel closes. A delayed execution does not delay them.
pub(super) async fn run(
    kind: ExecutorKind,
    source: Arc<dyn ExecutorLogSource>,
    mut queries: mpsc::Receiver<PendingExecutorQuery>,
) {
    while let Some(query) = queries.recv().await {
        let result = match requested_index(kind, &query.text, query.executed.index) {
            Err(rejected) => Err(rejected),
            Ok(OperationIndex(0)) => Ok(Bytes::new()),
            Ok(index) => match source.read(index, index, 1).await {
                Some(fetched) => operation(index, fetched.map(|found| source.mask_expired(found))),
                // The process is stopping.
                None => return,
            },
        };
        query.respond(result);
    }
}

/// The index of the requested operation; 0 for `last` before the first execution.
fn requested_index(
    kind: ExecutorKind,
    text: &[u8],
    executed: OperationIndex,
) -> Result<OperationIndex, ExecutorQueryRejection> {
    if text == b"last" {
        return Ok(executed);
    }
    let digits = std::str::from_utf8(text)
        .ok()
        .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    match digits.and_then(|digits| digits.parse().ok()) {
        None | Some(0) => Err(rejection(
            QueryRejectionKind::Invalid,
            format!("unknown query: the executor {kind} answers 'last' and operation indexes from 1 on"),
        )),
        Some(index) if index > executed.0 => Err(rejection(
            QueryRejectionKind::OutOfRange,
            format!(
                "operation {index} is not executed yet: the last executed operation has index {executed}"
            ),
        )),
        Some(index) => Ok(OperationIndex(index)),
    }
}

/// The operation at `index` from the log's response.
fn operation(
    index: OperationIndex,
    fetched: Result<Vec<LogOperation>, OperationFetchError>,
) -> Result<Bytes, ExecutorQueryRejection> {
    let operations = match fetched {
        Ok(operations) => operations,
        Err(OperationFetchError::Busy(busy)) => {
            return Err(rejection(QueryRejectionKind::Busy, busy.to_string()));
        }
        Err(OperationFetchError::Damaged(damaged)) => {
            return Err(rejection(QueryRejectionKind::Busy, damaged.to_string()));
        }
        Err(OperationFetchError::Compacted { first }) => {
            return Err(rejection(
                QueryRejectionKind::OutOfRange,
                format!("operation {index} is no longer held: the first operation held has index {first}"),
            ));
        }
    };
    let found = operations
        .into_iter()
        .next()
        .filter(|found| found.first_index() == index)
        .expect("a committed operation is either held or compacted");
    if found.is_hole() {
        return Err(rejection(
            QueryRejectionKind::OutOfRange,
            format!("operation {index} has expired: only an archive may still have it"),
        ));
    }
    match found.data.len() {
        0..=RESULT_BYTES_MAX => Ok(found.data),
        bytes => Err(rejection(
            QueryRejectionKind::TooLong,
            format!(
                "operation {index} has {bytes} bytes, but a result may have at most {RESULT_BYTES_MAX}: read it from a replicator's log"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_history::TooManyPendingError;
    use raftlog_model::ids::Term;

    use super::*;

    #[test]
    fn a_query_is_last_or_an_executed_index() {
        for (text, executed, expected) in [
            (&b"last"[..], 7, Ok(7)),
            (b"last", 0, Ok(0)),
            (b"7", 7, Ok(7)),
            (b"007", 7, Ok(7)),
            (b"8", 7, Err("out of range")),
            (b"1", 0, Err("out of range")),
            (b"18446744073709551615", 7, Err("out of range")),
            (b"18446744073709551616", 7, Err("invalid")),
            (b"0", 7, Err("invalid")),
            (b"", 7, Err("invalid")),
            (b"LAST", 7, Err("invalid")),
            (b"last\n", 7, Err("invalid")),
            (b"+7", 7, Err("invalid")),
            (b"-7", 7, Err("invalid")),
            (b" 7", 7, Err("invalid")),
            (b"\xff", 7, Err("invalid")),
        ] {
            let found = requested_index(ExecutorKind::Log, text, OperationIndex(executed));
            let found = found.map_err(|rejected| match rejected {
                ExecutorQueryRejection {
                    why: QueryRejectionKind::Invalid,
                    message: why,
                } => {
                    assert!(why.contains("'last'") && why.contains("indexes"), "{why}");
                    "invalid"
                }
                ExecutorQueryRejection {
                    why: QueryRejectionKind::OutOfRange,
                    ..
                } => "out of range",
                other => panic!("{other:?}"),
            });
            assert_eq!(found.map(u64::from), expected, "{text:?} {executed}");
        }
    }

    #[test]
    fn responses_of_the_log_become_results() {
        let held = |bytes: usize| {
            let operation = LogOperation {
                index: OperationIndex(3),
                term: Term(1),
                running_hash: 0,
                data: vec![b'x'; bytes].into(),
                attributes: None,
                is_erased: false,
                expired_operations: 0,
            };
            Ok(vec![operation])
        };
        assert_eq!(
            operation(OperationIndex(3), held(RESULT_BYTES_MAX)).map(|data| data.len()),
            Ok(RESULT_BYTES_MAX)
        );
        assert!(matches!(
            operation(OperationIndex(3), held(RESULT_BYTES_MAX + 1)),
            Err(ExecutorQueryRejection { why: QueryRejectionKind::TooLong, message: why }) if why.contains("65537")
        ));
        assert!(matches!(
            operation(OperationIndex(3), Err(OperationFetchError::Compacted { first: OperationIndex(5) })),
            Err(ExecutorQueryRejection { why: QueryRejectionKind::OutOfRange, message: why }) if why.contains("index 5")
        ));
        assert!(matches!(
            operation(
                OperationIndex(3),
                Err(OperationFetchError::Busy(TooManyPendingError(9)))
            ),
            Err(ExecutorQueryRejection {
                why: QueryRejectionKind::Busy,
                ..
            })
        ));
    }
}
