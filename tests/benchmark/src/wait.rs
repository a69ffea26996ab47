//! Waits for conditions with a timeout.

use std::time::Duration;

use crate::{failure::Failure, server::Servers};

/// Time limit for servers, long enough for a host with few cores.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polls `condition` until it returns `Ok`. Fails after [`TIMEOUT`], or immediately if a server has ended. `what` completes "waited for"
/// in the error.
pub(crate) async fn until<T>(
    what: &str,
    servers: &mut Servers,
    condition: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Failure> {
    polling(POLL_INTERVAL, what, servers, condition).await
}

/// Like [`until`], with another interval between the checks.
pub(crate) async fn polling<T>(
    interval: Duration,
    what: &str,
    servers: &mut Servers,
    mut condition: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Failure> {
    let outcome = processes::wait::poll(TIMEOUT, interval, async || match servers.check() {
        Ok(()) => condition().await.map(Ok),
        // The outer `Ok` ends the polling.
        Err(failure) => Ok(Err(failure)),
    })
    .await;
    outcome.map_err(|why| {
        let (seconds, lines) = (TIMEOUT.as_secs(), servers.last_log_lines());
        Failure::new(format!(
            "waited {seconds} s for {what}: {why}; run with --keep and see the logs, which end with: {lines}"
        ))
    })?
}
