//! The state of an archiver, for health, status and metrics over HTTP.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicI64, AtomicU64},
};

use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use raftlog_archive::ArchiverEvent;
use raftlog_telemetry::http::{HealthProbe, ProbeResult};
use serde::Serialize;
use serde_json::{Value, json};

use crate::terminal::text;

#[derive(Debug, Default, Serialize)]
struct ArchiverState {
    cluster_id: Option<String>,
    /// The last archived operation; `None` until the archiver has looked at the archive.
    index: Option<u64>,
    /// The last operation of the newest snapshot since the start.
    snapshot_index: Option<u64>,
    /// Length of all objects of the cluster.
    bytes: Option<u64>,
    /// The last operation of the latest gap since the start.
    gap_index: Option<u64>,
    /// The number of operations that were stored as holes since the start.
    expired_operations: u64,
    /// Why the snapshot that is due is not archived, in one line.
    snapshot_problem: Option<String>,
    /// Why the table of consumers or the executor's progress is not archived, in one line.
    consumers_problem: Option<String>,
    /// Why old objects are not deleted, in one line.
    retention_problem: Option<String>,
    /// Why the data of an erasure that is due are not removed, in one line.
    erasure_problem: Option<String>,
    /// Whether the last archived operation can be restored; `None` until that was checked.
    restorable: Option<bool>,
    /// Why nothing is archived, in one line.
    #[serde(skip)]
    failure: Option<String>,
    /// Why the last archived operation cannot be restored, in one line.
    #[serde(skip)]
    damage: Option<String>,
    /// Why the archiver is not healthy: the failure, or else the damage.
    problem: Option<String>,
}

/// The state of an archiver.
#[derive(Debug)]
pub(super) struct ArchiverMonitor {
    state: Mutex<ArchiverState>,
    registry: Registry,
    metrics: ArchiverMetrics,
}

raftlog_metrics::declare! {
    struct ArchiverMetrics {
        /// Last archived operation
        index: Gauge<u64, AtomicU64> = "raftlog_archive_index",
        /// Length of all archived objects of the cluster
        bytes: Gauge<u64, AtomicU64> = "raftlog_archive_size_bytes",
        /// 1 while nothing can be archived, or the last archived operation cannot be restored
        failing: Gauge<i64, AtomicI64> = "raftlog_archive_failing",
        /// 1 if the latest check has found all objects that a restore of the last archived operation needs
        restorable: Gauge<i64, AtomicI64> = "raftlog_archive_restorable",
        /// Operations that had disappeared from the archive, and were archived again
        repaired: Counter = "raftlog_archive_repaired_operations",
        /// Operations that replicators dropped before they were archived
        missed: Counter = "raftlog_archive_missed_operations",
        /// Operations that had expired before they were archived, and that this process has stored as holes
        expired: Gauge<u64, AtomicU64> = "raftlog_archive_expired_operations",
        /// Failed attempts to archive a snapshot
        failed_snapshots: Counter = "raftlog_archive_snapshot_failures",
        /// 1 while the table of consumers cannot be archived
        consumers_failing: Gauge<i64, AtomicI64> = "raftlog_archive_consumers_failing",
        /// 1 while the data of an erasure cannot be removed, or a trial shows that before it is due
        erasure_failing: Gauge<i64, AtomicI64> = "raftlog_archive_erasure_failing",
        /// Failed attempts to delete old objects
        failed_deletions: Counter = "raftlog_archive_retention_failures",
    }
}

impl ArchiverMonitor {
    pub(super) fn new() -> Self {
        let metrics = ArchiverMetrics::default();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        Self {
            state: Mutex::default(),
            registry,
            metrics,
        }
    }

    pub(super) fn record(&self, event: &ArchiverEvent) {
        let mut state = self.state();
        match event {
            ArchiverEvent::Begun(cluster, end) => {
                if state.cluster_id.replace(text::id(*cluster)) != Some(text::id(*cluster)) {
                    state.restorable = None;
                    state.damage = None;
                }
                state.snapshot_problem = None;
                state.consumers_problem = None;
                state.erasure_problem = None;
                self.archived(&mut state, end.index);
            }
            ArchiverEvent::Archived(end) => self.archived(&mut state, end.index),
            // The archive of a cluster that is older than it, or was restored, begins with a gap. That does not count as missed operations.
            ArchiverEvent::Missed(1, last) => self.archived(&mut state, *last),
            ArchiverEvent::Missed(first, last) => {
                state.gap_index = Some(*last);
                self.metrics
                    .missed
                    .inc_by(last.saturating_sub(*first).saturating_add(1));
                self.archived(&mut state, *last);
            }
            ArchiverEvent::Expired { operations, .. } => {
                state.expired_operations = state.expired_operations.saturating_add(*operations);
                self.metrics.expired.set(state.expired_operations);
            }
            // `archive verify` and `erase status` find these in the archive. A failed trial is a problem only once there is an erasure.
            ArchiverEvent::WithoutAttributes(..)
            | ArchiverEvent::CannotErase(_)
            | ArchiverEvent::ErasureStored(_)
            | ArchiverEvent::ErasureApplied(_) => {}
            ArchiverEvent::ErasureProblem(error) => {
                state.erasure_problem = error.as_ref().map(ToString::to_string);
            }
            ArchiverEvent::Size(bytes) => {
                state.bytes = Some(*bytes);
                self.metrics.bytes.set(*bytes);
            }
            ArchiverEvent::Snapshot(position) => {
                state.snapshot_index = Some(position.index);
                state.snapshot_problem = None;
            }
            ArchiverEvent::NoSnapshot(error) => {
                state.snapshot_problem = Some(error.to_string());
                self.metrics.failed_snapshots.inc();
            }
            ArchiverEvent::ConsumersProblem(error) => {
                state.consumers_problem = error.as_ref().map(ToString::to_string);
            }
            ArchiverEvent::NotDeleted(error) => {
                state.retention_problem = Some(error.to_string());
                self.metrics.failed_deletions.inc();
            }
            ArchiverEvent::Restorable => (state.restorable, state.damage) = (Some(true), None),
            ArchiverEvent::Unrestorable(error) => {
                state.restorable = Some(false);
                state.damage = Some(error.to_string());
            }
            ArchiverEvent::Repaired(first, last) => {
                self.metrics
                    .repaired
                    .inc_by(last.saturating_sub(*first).saturating_add(1));
            }
            ArchiverEvent::Failing(error) => state.failure = Some(error.to_string()),
            ArchiverEvent::Deleted(_) => state.retention_problem = None,
        }
        self.update_health(&mut state);
    }

    /// Notes that the archiver ended with an error. It will be started again.
    pub(super) fn failed(&self, why: String) {
        let mut state = self.state();
        state.failure = Some(why);
        self.update_health(&mut state);
    }

    fn archived(&self, state: &mut ArchiverState, index: u64) {
        state.index = Some(index);
        state.failure = None;
        self.metrics.index.set(index);
    }

    fn update_health(&self, state: &mut ArchiverState) {
        state.problem = state.failure.as_ref().or(state.damage.as_ref()).cloned();
        self.metrics
            .consumers_failing
            .set(state.consumers_problem.is_some().into());
        self.metrics
            .erasure_failing
            .set(state.erasure_problem.is_some().into());
        self.metrics.failing.set(state.problem.is_some().into());
        self.metrics
            .restorable
            .set((state.restorable == Some(true)).into());
    }

    fn state(&self) -> MutexGuard<'_, ArchiverState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl HealthProbe for ArchiverMonitor {
    fn ready(&self) -> ProbeResult {
        let problem = self.state().problem.clone();
        ProbeResult {
            is_ok: problem.is_none(),
            why: problem.unwrap_or_else(|| "ok".to_owned()),
        }
    }

    fn status(&self) -> Value {
        json!(*self.state())
    }

    fn registry(&self) -> &Registry {
        &self.registry
    }
}

#[cfg(test)]
mod tests {
    use raftlog_archive::{ArchiveError, object::ArchivePosition};

    use super::*;

    #[test]
    fn successful_writes_do_not_make_an_unrestorable_archive_healthy() {
        let monitor = ArchiverMonitor::new();
        let end = ArchivePosition::default();
        monitor.record(&ArchiverEvent::Begun(7, end));
        assert_eq!(monitor.status()["restorable"], Value::Null);
        monitor.record(&ArchiverEvent::Unrestorable(ArchiveError::temporary("a hole")));
        for event in [ArchiverEvent::Archived(end), ArchiverEvent::Begun(7, end)] {
            monitor.record(&event);
            assert_eq!(monitor.status()["problem"], "a hole");
            assert!(!monitor.ready().is_ok && monitor.metrics.failing.get() == 1);
        }
        monitor.record(&ArchiverEvent::Restorable);
        assert!(monitor.ready().is_ok && monitor.metrics.restorable.get() == 1);
    }

    #[test]
    fn status_has_the_last_operation_and_the_present_problem() {
        let monitor = ArchiverMonitor::new();
        let position = ArchivePosition::at;
        monitor.record(&ArchiverEvent::Begun(7, position(3)));
        monitor.record(&ArchiverEvent::Size(1_000));
        monitor.record(&ArchiverEvent::Failing(ArchiveError::temporary(
            "no route to the store",
        )));
        let status = monitor.status();
        assert_eq!((&status["index"], &status["bytes"]), (&json!(3), &json!(1_000)));
        assert_eq!(status["problem"], "no route to the store");
        assert!(!monitor.ready().is_ok);
        monitor.record(&ArchiverEvent::Archived(position(9)));
        assert_eq!(monitor.status()["index"], 9);
        assert!(monitor.ready().is_ok);
        monitor.record(&ArchiverEvent::Missed(10, 20));
        monitor.record(&ArchiverEvent::NoSnapshot(ArchiveError::temporary("no room")));
        assert_eq!(monitor.status()["gap_index"], 20);
        assert_eq!(monitor.status()["snapshot_problem"], "no room");
        monitor.record(&ArchiverEvent::Snapshot(position(20)));
        assert_eq!(monitor.status()["snapshot_problem"], Value::Null);
        monitor.record(&ArchiverEvent::NotDeleted(ArchiveError::temporary(
            "access is denied",
        )));
        assert_eq!(monitor.status()["retention_problem"], "access is denied");
        monitor.record(&ArchiverEvent::Deleted(0));
        assert_eq!(monitor.status()["retention_problem"], Value::Null);
    }
}
