//! Tests that repeat or prolong a fault are brief, unless `RAFT_TEST_SOAK` is set.

use test_support::variables;

/// Whether such tests run in full, as with `RAFT_TEST_SOAK=1`.
pub(crate) fn is_full() -> bool {
    variables::number::<u64>("RAFT_TEST_SOAK").is_some_and(|value| value != 0)
}
