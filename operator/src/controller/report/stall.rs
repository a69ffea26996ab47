//! Detects that writes wait for stalled disks. A single slow fsync also counts as a stall, so it has to last.

use std::time::Instant;

use raftlog_health::{ClusterHealth, WriteAvailability};

use super::debounce::StateDebouncer;

/// Since when writes have waited.
#[derive(Debug, Clone, Default)]
pub struct DiskStallTracker {
    debounce: StateDebouncer<()>,
}

impl DiskStallTracker {
    /// Whether writes have waited for a while.
    pub fn update(&mut self, health: &ClusterHealth<'_>, now: Instant) -> bool {
        let writes_wait = health.writes() == WriteAvailability::Stalled;
        self.debounce.update(writes_wait.then_some(()), now).is_some()
    }
}
