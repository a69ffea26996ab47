//! The values of flags about attempts, for any endpoint.

use std::str::FromStr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use raftlog_process::quantity;

/// The default of `--attempt-timeout`.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// The value of `--retry-backoff`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryBackoffRange {
    /// The wait after the first failure.
    pub first: Duration,
    /// The wait doubles up to this.
    pub longest: Duration,
}

impl FromStr for RetryBackoffRange {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        const EXAMPLE: &str = "give a range such as 100ms..30s";
        let (first, longest) = text
            .split_once("..")
            .ok_or_else(|| anyhow!("not of the form MIN..MAX; {EXAMPLE}"))?;
        let first = quantity::duration(first)?;
        let longest = quantity::duration(longest)?;
        if first > longest {
            bail!("MIN is above MAX; {EXAMPLE}");
        }
        if first < Duration::from_millis(1) || longest > Duration::from_hours(1) {
            bail!("waits are limited to 1ms..1h; {EXAMPLE}");
        }
        Ok(Self { first, longest })
    }
}

/// Reads the value of `--attempt-timeout`.
pub fn attempt_timeout(text: &str) -> anyhow::Result<Duration> {
    let timeout = quantity::duration(text)?;
    if timeout < Duration::from_millis(1) || timeout > Duration::from_hours(24) {
        bail!("give a duration from 1ms to 24h");
    }
    Ok(timeout)
}
