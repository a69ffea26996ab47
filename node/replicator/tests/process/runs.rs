//! Checks the calls of executors that execute operations in order and at least once.

/// A run of a replicator, and the indexes of its calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplicatorLifetimeDeliveries {
    /// The durable executed index that the previous run reported last.
    pub(crate) recorded_before: u64,
    /// The executed index when the node connected. The replicator may have executed some operations of its log by then.
    pub(crate) executed_before: u64,
    pub(crate) indexes: Vec<u64>,
}

/// Checks that each run continues after the recorded index, without gaps, that only the latest operation is repeated
/// within a run, and that no recorded index is higher than the executed index.
pub(crate) fn check(runs: &[ReplicatorLifetimeDeliveries]) -> Result<(), String> {
    let mut done = 0;
    for (at, run) in runs.iter().enumerate() {
        let first = run.indexes.first().copied().unwrap_or(u64::MAX);
        let start = run.executed_before.min(first.saturating_sub(1));
        if start > done {
            return Err(format!(
                "run {at} continues after {start}, but the executed index is {done}"
            ));
        }
        if start < run.recorded_before {
            return Err(format!(
                "run {at} repeats {first}, but {} was recorded",
                run.recorded_before
            ));
        }
        let mut last = start;
        for &index in &run.indexes {
            let is_repeat = index == last && last > start;
            if index != last + 1 && !is_repeat {
                return Err(format!("run {at} has {index} after {last}"));
            }
            last = index;
        }
        done = done.max(last);
    }
    Ok(())
}

#[test_support::test]
fn lost_repeated_and_reordered_operations_are_found() {
    let run = |executed_before, indexes: &[u64]| ReplicatorLifetimeDeliveries {
        recorded_before: executed_before,
        executed_before,
        indexes: indexes.to_vec(),
    };
    for (runs, is_right) in [
        (&[run(0, &[1, 2, 3])][..], true),
        (&[run(0, &[1, 2, 2, 2, 3])], true),
        (&[run(0, &[1, 2, 3]), run(1, &[2, 3, 4])], true),
        (&[run(0, &[1, 2, 3]), run(3, &[4])], true),
        (&[run(0, &[]), run(0, &[1])], true),
        (&[run(0, &[2])], false),
        (&[run(0, &[1, 3])], false),
        (&[run(0, &[1, 2, 1])], false),
        (&[run(0, &[1, 2, 3]), run(1, &[3])], false),
        (&[run(0, &[1, 2, 3]), run(2, &[2, 3])], false),
        (&[run(0, &[1]), run(2, &[3])], false),
        (
            &[
                run(0, &[1, 2]),
                ReplicatorLifetimeDeliveries {
                    executed_before: 2,
                    ..run(1, &[2, 3])
                },
            ],
            true,
        ),
    ] {
        assert_eq!(check(runs).is_ok(), is_right, "{runs:?}");
    }
}
