//! The operations of one response, and the check that they continue a read.

use raftlog_proto::v1::LoggedOperation;

/// Committed operations.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// The operations in order. Without a filter there are no gaps after [`Watch::expired_through`](crate::Watch::expired_through), also between batches of the same
    /// [`Watch`](crate::Watch).
    ///
    /// In a watch, each has a `resume_token` that continues exactly after it.
    pub operations: Vec<LoggedOperation>,
    /// Commit index of the replicator when it sent the batch.
    pub commit_index: u64,
    /// Token for [`OperationLog::resume`](crate::OperationLog::resume), which continues after this batch at any replicator of the cluster. `None` in a read.
    pub resume_token: Option<String>,
}

/// The index after a batch that starts at `expected` and has no gaps after `expired_through`. The error is the first unexpected index.
pub(super) fn next_after(expected: u64, expired_through: u64, batch: &Batch) -> Result<u64, u64> {
    batch.operations.iter().try_fold(expected, |next, operation| {
        // A hole has the index of its last operation, and may begin before `next`.
        let previous = operation
            .index
            .saturating_sub(operation.expired_operations.max(1));
        if operation.index >= next && (previous < next || previous <= expired_through) {
            operation.index.checked_add(1).ok_or(operation.index)
        } else {
            Err(operation.index)
        }
    })
}

/// Like [`next_after`], for indexes that only have to ascend.
pub(super) fn next_after_gaps(lowest: u64, batch: &Batch) -> Result<u64, u64> {
    batch.operations.iter().try_fold(lowest, |next, operation| {
        let index = operation.index;
        index.checked_add(1).filter(|_| index >= next).ok_or(index)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expired_operations_may_be_missing() {
        for (expired_through, index, expired_operations, next) in [
            (8, 9, 0, Ok(10)),
            (7, 9, 0, Err(9)),
            (8, 4, 0, Err(4)),
            (0, 9, 5, Ok(10)),
            (0, 9, 7, Ok(10)),
            (0, 9, 4, Err(9)),
        ] {
            let operation = LoggedOperation {
                index,
                expired_operations,
                ..LoggedOperation::default()
            };
            let batch = Batch {
                operations: vec![operation],
                commit_index: 0,
                resume_token: None,
            };
            assert_eq!(next_after(5, expired_through, &batch), next, "{batch:?}");
        }
    }

    #[test]
    fn gap_in_a_batch_is_detected() {
        for (expected, indexes, next) in [
            (1, vec![1, 2, 3], Ok(4)),
            (4, vec![4], Ok(5)),
            (4, vec![], Ok(4)),
            (1, vec![2], Err(2)),
            (1, vec![1, 3], Err(3)),
            (3, vec![2, 3], Err(2)),
            (1, vec![1, 1], Err(1)),
            (u64::MAX, vec![u64::MAX], Err(u64::MAX)),
        ] {
            let operations = indexes
                .iter()
                .map(|&index| LoggedOperation {
                    index,
                    ..LoggedOperation::default()
                })
                .collect();
            assert_eq!(
                next_after(
                    expected,
                    0,
                    &Batch {
                        operations,
                        commit_index: 0,
                        resume_token: None,
                    }
                ),
                next,
                "{expected} {indexes:?}"
            );
        }
    }
}
