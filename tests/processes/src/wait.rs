//! Waits for conditions, with a time limit.

use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time limit for conditions. It is generous, because only failing tests reach it.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls `condition` until it returns `Ok`, and returns the value.
///
/// # Panics
/// After [`WAIT_TIMEOUT`], with `what` and the last error.
pub async fn eventually<T>(what: &str, condition: impl AsyncFnMut() -> Result<T, String>) -> T {
    eventually_within(WAIT_TIMEOUT, what, condition).await
}

/// Like [`eventually`], with another time limit, for conditions that must be met in time.
pub async fn eventually_within<T>(
    limit: Duration,
    what: &str,
    condition: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    poll(limit, POLL_INTERVAL, condition)
        .await
        .unwrap_or_else(|why| panic!("waited {limit:?} for {what}: {why}"))
}

/// Polls `condition` every `interval` until it returns `Ok`, and returns the value.
///
/// # Errors
/// After `limit`, with the last error of `condition`.
pub async fn poll<T>(
    limit: Duration,
    interval: Duration,
    mut condition: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let deadline = Instant::now() + limit;
    loop {
        match condition().await {
            Ok(value) => return Ok(value),
            Err(why) if Instant::now() >= deadline => return Err(why),
            Err(_) => {}
        }
        sleep(interval).await;
    }
}

/// Checks that `condition` returns `Ok` every time during `span`. This is how tests check that an event does not
/// happen.
///
/// # Panics
/// At the first error.
pub async fn holds_for(span: Duration, what: &str, mut condition: impl AsyncFnMut() -> Result<(), String>) {
    let end = Instant::now() + span;
    while Instant::now() < end {
        if let Err(why) = condition().await {
            panic!("{what} did not hold: {why}");
        }
        sleep(POLL_INTERVAL).await;
    }
}
