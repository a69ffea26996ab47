//! Checks the execution lines of a replicator in all its runs against the log.

use crate::history::ObservedReplicatorOperation;

/// A violation in the output of a replicator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicatorStdoutViolation {
    /// The indexes within a run have a gap or a repeat.
    NotContiguous {
        /// The number of the run, from 0.
        run: usize,
        /// The expected index.
        expected: u64,
        /// The line with another index.
        line: String,
    },
    /// A run does not start between the first index of the previous run and the index after its last.
    BadStart {
        /// The number of the run, from 0.
        run: usize,
        /// The first index of the run.
        found: u64,
        /// The lowest allowed index.
        lowest: u64,
        /// The highest allowed index.
        highest: u64,
    },
    /// A line differs from the operation in the log, or its index is beyond the log.
    WrongOperation(String),
    /// The last lines are missing.
    Unfinished {
        /// The last index that was executed.
        last: u64,
        /// Operations in the log.
        expected: u64,
    },
}

/// Checks the lines of a node's replicator. Within a run, there is a line for each operation, in order and as in the
/// log. A run starts after the last operation that the previous run recorded as executed. So it repeats at most the
/// last lines of that run, and never starts before it. In the end, all operations are executed.
///
/// The log's operations must print as they are (no control characters, backslashes or invalid UTF-8; at most 256 bytes).
///
/// # Errors
/// The first violation.
pub fn check(
    node: u32,
    runs: &[Vec<String>],
    log: &[ObservedReplicatorOperation],
) -> Result<(), ReplicatorStdoutViolation> {
    let mut lowest = 1;
    let mut highest = 1;
    for (run, lines) in runs.iter().enumerate() {
        let mut expected = None;
        for line in lines {
            let Some(index) = executed_index(node, line) else {
                continue;
            };
            if expected.is_none() {
                if !(lowest..=highest).contains(&index) {
                    return Err(ReplicatorStdoutViolation::BadStart {
                        run,
                        found: index,
                        lowest,
                        highest,
                    });
                }
                lowest = index;
            }
            let due = *expected.get_or_insert(index);
            if index != due {
                return Err(ReplicatorStdoutViolation::NotContiguous {
                    run,
                    expected: due,
                    line: line.clone(),
                });
            }
            check_operation(node, index, line, log)?;
            expected = Some(index + 1);
        }
        highest = expected.unwrap_or(highest);
    }
    let last = highest - 1;
    let expected = log.len() as u64;
    if last == expected {
        Ok(())
    } else {
        Err(ReplicatorStdoutViolation::Unfinished { last, expected })
    }
}

/// The index of `Node 2 executes op=operation-1 at index=1`; `None` for other lines.
fn executed_index(node: u32, line: &str) -> Option<u64> {
    let rest = line.strip_prefix(&format!("Node {node} executes op="))?;
    rest.rsplit_once(" at index=")?.1.parse().ok()
}

fn check_operation(
    node: u32,
    index: u64,
    line: &str,
    log: &[ObservedReplicatorOperation],
) -> Result<(), ReplicatorStdoutViolation> {
    let position = usize::try_from(index).ok().and_then(|index| index.checked_sub(1));
    let logged = position.and_then(|position| log.get(position));
    let told = logged.map(|logged| {
        format!(
            "Node {node} executes op={} at index={index}",
            String::from_utf8_lossy(&logged.data)
        )
    });
    if told.as_deref() == Some(line) {
        Ok(())
    } else {
        Err(ReplicatorStdoutViolation::WrongOperation(line.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn log(length: u64) -> Vec<ObservedReplicatorOperation> {
        (1..=length)
            .map(|index| ObservedReplicatorOperation {
                index,
                term: 1,
                data: Bytes::from(format!("op-{index}")),
            })
            .collect()
    }

    fn run(indexes: &[u64]) -> Vec<String> {
        let executes = |index| format!("Node 2 executes op=op-{index} at index={index}");
        let mut lines = vec!["Node 2: commitIndex=9, total entries=9".to_owned()];
        lines.extend(indexes.iter().map(executes));
        lines
    }

    fn check_runs(runs: &[&[u64]], length: u64) -> Result<(), ReplicatorStdoutViolation> {
        let runs: Vec<Vec<String>> = runs.iter().map(|indexes| run(indexes)).collect();
        check(2, &runs, &log(length))
    }

    #[test]
    fn complete_outputs_pass() {
        let outputs: [(&[&[u64]], u64); 7] = [
            (&[&[1, 2, 3]], 3),
            (&[&[]], 0),
            (&[&[1, 2], &[3]], 3),
            (&[&[1, 2, 3], &[2, 3, 4]], 4),
            (&[&[1, 2, 3], &[1, 2], &[2, 3]], 3),
            (&[&[1, 2], &[], &[3]], 3),
            (&[&[1, 2, 3], &[]], 3),
        ];
        for (runs, length) in outputs {
            assert_eq!(check_runs(runs, length), Ok(()), "{runs:?}");
        }
    }

    #[test]
    fn gaps_and_repeats_within_a_run_are_found() {
        for bad in [[1, 3], [1, 1]] {
            let found = check_runs(&[&bad], 3);
            let line = format!("Node 2 executes op=op-{0} at index={0}", bad[1]);
            assert_eq!(
                found,
                Err(ReplicatorStdoutViolation::NotContiguous {
                    run: 0,
                    expected: 2,
                    line
                })
            );
        }
    }

    #[test]
    fn a_run_with_a_wrong_first_index_is_found() {
        let bad = |run, found, lowest, highest| {
            Err(ReplicatorStdoutViolation::BadStart {
                run,
                found,
                lowest,
                highest,
            })
        };
        assert_eq!(check_runs(&[&[2, 3]], 3), bad(0, 2, 1, 1));
        assert_eq!(check_runs(&[&[1, 2], &[4]], 4), bad(1, 4, 1, 3));
        assert_eq!(check_runs(&[&[1, 2, 3], &[3, 4], &[2, 3, 4]], 4), bad(2, 2, 3, 5));
        // The second run ended at 2, so the next run must not skip 3.
        assert_eq!(check_runs(&[&[1, 2, 3], &[2], &[4]], 4), bad(2, 4, 2, 3));
    }

    #[test]
    fn a_line_that_differs_from_the_log_is_found() {
        let line = "Node 2 executes op=other at index=1".to_owned();
        let found = check(2, &[vec![line.clone()]], &log(1));
        assert_eq!(found, Err(ReplicatorStdoutViolation::WrongOperation(line)));
        let beyond = check_runs(&[&[1, 2]], 1);
        assert_eq!(
            beyond,
            Err(ReplicatorStdoutViolation::WrongOperation(
                "Node 2 executes op=op-2 at index=2".into()
            ))
        );
    }

    #[test]
    fn missing_last_lines_are_found() {
        assert_eq!(
            check_runs(&[&[1, 2]], 3),
            Err(ReplicatorStdoutViolation::Unfinished { last: 2, expected: 3 })
        );
    }

    #[test]
    fn lines_of_another_node_are_ignored() {
        let lines = vec!["Node 1 executes op=op-1 at index=1".to_owned()];
        assert_eq!(
            check(2, &[lines], &log(1)),
            Err(ReplicatorStdoutViolation::Unfinished { last: 0, expected: 1 })
        );
    }
}
