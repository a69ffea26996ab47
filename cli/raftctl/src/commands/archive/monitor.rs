//! The state of an archiver, for health, status and metrics over HTTP.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicI64, AtomicU64},
};

use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use raftlog_archive::Event;
use raftlog_telemetry::http::{Answer, Probe};
use serde::Serialize;
use serde_json::{Value, json};

use crate::text;

#[derive(Debug, Default, Serialize)]
struct State {
    cluster_id: Option<String>,
    /// The last archived operation; `None` until the archiver has looked at the archive.
    index: Option<u64>,
    /// The last operation of the newest snapshot since the start.
    snapshot_index: Option<u64>,
    /// Length of all objects of the cluster.
    bytes: Option<u64>,
    /// The last operation of the latest gap since the start.
    gap_index: Option<u64>,
    /// Why the snapshot that is due is not archived, in one line.
    snapshot_problem: Option<String>,
    /// Why old objects are not deleted, in one line.
    retention_problem: Option<String>,
    /// Why nothing is archived, in one line.
    problem: Option<String>,
}

/// The state of an archiver.
#[derive(Debug)]
pub(super) struct Monitor {
    state: Mutex<State>,
    registry: Registry,
    metrics: Metrics,
}

raftlog_metrics::declare! {
    struct Metrics {
        /// Last archived operation
        index: Gauge<u64, AtomicU64> = "raftlog_archive_index",
        /// Length of all archived objects of the cluster
        bytes: Gauge<u64, AtomicU64> = "raftlog_archive_size_bytes",
        /// 1 while nothing can be archived
        failing: Gauge<i64, AtomicI64> = "raftlog_archive_failing",
        /// Operations that replicators dropped before they were archived
        missed: Counter = "raftlog_archive_missed_operations",
        /// Failed attempts to archive a snapshot
        failed_snapshots: Counter = "raftlog_archive_snapshot_failures",
        /// Failed attempts to delete old objects
        failed_deletions: Counter = "raftlog_archive_retention_failures",
    }
}

impl Monitor {
    pub(super) fn new() -> Self {
        let metrics = Metrics::default();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        Self {
            state: Mutex::default(),
            registry,
            metrics,
        }
    }

    pub(super) fn note(&self, event: &Event) {
        let mut state = self.state();
        match event {
            Event::Begun(cluster, end) => {
                state.cluster_id = Some(text::id(*cluster));
                state.snapshot_problem = None;
                self.archived(&mut state, end.index);
            }
            Event::Archived(end) => self.archived(&mut state, end.index),
            // The archive of a cluster that is older, or was restored, begins with a gap.
            Event::Missed(1, last) => self.archived(&mut state, *last),
            Event::Missed(first, last) => {
                state.gap_index = Some(*last);
                self.metrics
                    .missed
                    .inc_by(last.saturating_sub(*first).saturating_add(1));
                self.archived(&mut state, *last);
            }
            Event::Size(bytes) => {
                state.bytes = Some(*bytes);
                self.metrics.bytes.set(*bytes);
            }
            Event::Snapshot(place) => {
                state.snapshot_index = Some(place.index);
                state.snapshot_problem = None;
            }
            Event::NoSnapshot(error) => {
                state.snapshot_problem = Some(error.to_string());
                self.metrics.failed_snapshots.inc();
            }
            Event::NotDeleted(error) => {
                state.retention_problem = Some(error.to_string());
                self.metrics.failed_deletions.inc();
            }
            Event::Failing(error) => self.fail(&mut state, error.to_string()),
            Event::Deleted(_) => state.retention_problem = None,
        }
    }

    /// Notes that the archiver ended with an error. It will be started again.
    pub(super) fn failed(&self, why: String) {
        self.fail(&mut self.state(), why);
    }

    fn archived(&self, state: &mut State, index: u64) {
        state.index = Some(index);
        state.problem = None;
        self.metrics.index.set(index);
        self.metrics.failing.set(0);
    }

    fn fail(&self, state: &mut State, why: String) {
        state.problem = Some(why);
        self.metrics.failing.set(1);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Probe for Monitor {
    fn ready(&self) -> Answer {
        let problem = self.state().problem.clone();
        Answer {
            yes: problem.is_none(),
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
    use raftlog_archive::{Error, object::ArchivePosition};

    use super::*;

    #[test]
    fn status_has_the_last_operation_and_the_present_problem() {
        let monitor = Monitor::new();
        let place = |index| ArchivePosition {
            index,
            running_hash: 0,
        };
        monitor.note(&Event::Begun(7, place(3)));
        monitor.note(&Event::Size(1_000));
        monitor.note(&Event::Failing(Error::temporary("no route to the store")));
        let status = monitor.status();
        assert_eq!((&status["index"], &status["bytes"]), (&json!(3), &json!(1_000)));
        assert_eq!(status["problem"], "no route to the store");
        assert!(!monitor.ready().yes);
        monitor.note(&Event::Archived(place(9)));
        assert_eq!(monitor.status()["index"], 9);
        assert!(monitor.ready().yes);
        monitor.note(&Event::Missed(10, 20));
        monitor.note(&Event::NoSnapshot(Error::temporary("no room")));
        assert_eq!(monitor.status()["gap_index"], 20);
        assert_eq!(monitor.status()["snapshot_problem"], "no room");
        monitor.note(&Event::Snapshot(place(20)));
        assert_eq!(monitor.status()["snapshot_problem"], Value::Null);
        monitor.note(&Event::NotDeleted(Error::temporary("access is denied")));
        assert_eq!(monitor.status()["retention_problem"], "access is denied");
        monitor.note(&Event::Deleted(0));
        assert_eq!(monitor.status()["retention_problem"], Value::Null);
    }
}
