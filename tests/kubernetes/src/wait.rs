//! Waits for conditions, with a time limit.

use std::time::Duration;

use test_support::wait::poll;

/// Time limit for conditions. It is generous, because only failing tests reach it.
pub const WAIT_TIMEOUT: Duration = Duration::from_mins(3);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Polls `condition` until it returns `Ok`, and returns the value.
///
/// # Panics
/// After [`WAIT_TIMEOUT`], with `what` and the last error.
pub fn eventually<T>(what: &str, condition: impl FnMut() -> Result<T, String>) -> T {
    poll(WAIT_TIMEOUT, POLL_INTERVAL, what, condition)
}
