//! The wall clock of this host.

use std::time::SystemTime;

use raftlog_time::UnixMicros;

/// The current time; 0 if the clock is set to a time before 1970.
pub(crate) fn now() -> UnixMicros {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    UnixMicros(since.as_micros().try_into().unwrap_or(u64::MAX))
}
