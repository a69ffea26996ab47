//! Polls the archiver of a cluster for its status. This happens in the background: no reconciliation waits for it.

use std::time::{Duration, Instant};

use serde::Deserialize;
use tokio::task::JoinSet;

use super::status_page;
use crate::resources::names::ARCHIVE_PORT;

/// Pause between two requests.
const INTERVAL: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time without updates, the archiver counts as new.
const UPDATE_GAP_MAX: Duration = Duration::from_mins(1);

/// The status that an archiver reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct ArchiverStatus {
    /// The last archived operation; none until the archiver has looked at the archive.
    pub index: Option<u64>,
    /// Length of all objects of the cluster.
    pub bytes: Option<u64>,
    /// The last operation of the newest snapshot that this process has archived.
    pub snapshot_index: Option<u64>,
    /// The last operation of the latest gap that this process has met.
    pub gap_index: Option<u64>,
    /// Why the snapshot that is due is not archived.
    pub snapshot_problem: Option<String>,
    /// Why old objects are not deleted.
    pub retention_problem: Option<String>,
    /// Why nothing is archived.
    pub problem: Option<String>,
}

/// The archive of a cluster, as far as the operator knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedArchiveState {
    /// The latest status; none before the first response.
    pub status: Option<ArchiverStatus>,
    /// The time for which the archiver has not responded.
    pub unresponsive_for: Duration,
    /// The time for which the archiver has reported a problem without interruption, while the cluster had a leader.
    pub failing_for: Duration,
    /// The time for which a committed operation has been waiting to be archived.
    pub lag: Duration,
}

/// Polls the archiver of one cluster.
#[derive(Debug, Default)]
pub struct ArchiverPoller {
    /// At most one request. It is aborted when this is dropped.
    running: JoinSet<Option<ArchiverStatus>>,
    queried_at: Option<Instant>,
    responded: Option<Instant>,
    updated: Option<Instant>,
    failing_since: Option<Instant>,
    latest: Option<ArchiverStatus>,
    lag_tracker: ArchiveLagTracker,
}

impl ArchiverPoller {
    /// Starts a request if it is due; returns the present view. `committed` is the last committed operation.
    pub fn update(&mut self, host: &str, committed: Option<u64>, now: Instant) -> ObservedArchiveState {
        while let Some(ended) = self.running.try_join_next() {
            if let Ok(Some(mut status)) = ended {
                self.responded = Some(now);
                let known = self.latest.as_ref().and_then(|latest| latest.index);
                status.index = status.index.or(known);
                self.latest = Some(status);
            }
        }
        // After a time without updates, the archiver may be unresponsive because it is new.
        let elapsed = |since: Instant| now.saturating_duration_since(since);
        if self
            .updated
            .is_none_or(|updated| elapsed(updated) > UPDATE_GAP_MAX)
        {
            self.responded = None;
        }
        self.updated = Some(now);
        // The archiver starts before the nodes and cannot read anything then, so its problems count only while the cluster has a leader.
        let has_problem = self
            .latest
            .as_ref()
            .is_some_and(|status| status.problem.is_some() || status.snapshot_problem.is_some());
        let fails = has_problem && committed.is_some();
        self.failing_since = fails.then(|| self.failing_since.unwrap_or(now));
        let is_due = self
            .queried_at
            .is_none_or(|asked| now.saturating_duration_since(asked) >= INTERVAL);
        if is_due && self.running.is_empty() {
            self.queried_at = Some(now);
            self.running.spawn(status_page::read(
                format!("{host}:{ARCHIVE_PORT}"),
                RESPONSE_TIMEOUT,
            ));
        }
        let since = *self.responded.get_or_insert(now);
        let archived = self.latest.as_ref().and_then(|status| status.index).unwrap_or(0);
        ObservedArchiveState {
            lag: self.lag_tracker.update(archived, committed, now),
            unresponsive_for: elapsed(since),
            failing_for: self.failing_since.map_or(Duration::ZERO, elapsed),
            status: self.latest.clone(),
        }
    }
}

/// Measures the archive's lag by one awaited operation: its index, and when the wait began. Once it is archived, the last committed
/// operation is awaited next.
#[derive(Debug, Default)]
struct ArchiveLagTracker(Option<(u64, Instant)>);

impl ArchiveLagTracker {
    /// Takes the last archived and the last committed operation, and returns the time for which the awaited operation has been waiting.
    fn update(&mut self, archived: u64, committed: Option<u64>, now: Instant) -> Duration {
        if self.0.is_none_or(|(index, _)| index <= archived) {
            let later = committed.filter(|committed| *committed > archived);
            self.0 = later.map(|committed| (committed, now));
        }
        self.0
            .map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_archive_is_late_from_the_first_operation_that_it_lacks() {
        let start = Instant::now();
        let mut awaited = ArchiveLagTracker::default();
        // Seconds, archived and committed operations, and how long the archive has been late.
        for (seconds, archived, committed, late) in [
            (0, 0, None, 0),
            (1, 10, Some(10), 0),
            (10, 10, Some(12), 0),
            (30, 10, Some(99), 20),
            (31, 11, Some(99), 21),
            (40, 12, Some(99), 0),
            (50, 12, None, 10),
            (60, 99, Some(99), 0),
        ] {
            let now = start + Duration::from_secs(seconds);
            let found = awaited.update(archived, committed, now);
            assert_eq!(found.as_secs(), late, "after {seconds} s");
        }
    }
}
