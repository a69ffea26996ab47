//! The metrics of the replicator. Names include the unit, and all indexes are operation indexes.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_process::volume::VolumeSpace;

use crate::core::Status;

/// Clones share their values.
#[derive(Debug, Clone, Default)]
pub(in crate::runtime) struct Metrics {
    gauges: Arc<Gauges>,
    executed: Counter,
    queries: Counter,
    snapshots_taken: Counter,
    snapshots_restored: Counter,
    results_waiting: Gauge,
}

#[derive(Debug, Default)]
struct Gauges {
    first: Gauge,
    snapshot_kept: Gauge,
    last: Gauge,
    commit: Gauge,
    executed: Gauge,
    durable_executed: Gauge,
    progress_mark: Gauge,
    executes_for_all: Gauge,
    persisted: Gauge,
    executing: Gauge,
    waits_for_executor: Gauge,
    unpersisted_bytes: Gauge,
    cached_bytes: Gauge,
    wal_bytes: Gauge,
    wal_segments: Gauge,
    disk_full: Gauge,
    history_room_bytes: Gauge,
    history_cut_short: Gauge,
    disk_bytes: Gauge,
    disk_free_bytes: Gauge,
    node_connected: Gauge,
    node_disconnected: Gauge<f64, AtomicU64>,
    ready: Gauge,
}

impl Metrics {
    pub(in crate::runtime) fn register(&self, registry: &mut Registry) {
        let gauges = &self.gauges;
        for (name, help, gauge) in [
            (
                "first_index",
                "First operation index in the log; 0 if the log is empty",
                &gauges.first,
            ),
            ("last_index", "Last operation index in the log", &gauges.last),
            (
                "snapshot_kept_index",
                "The node has snapshots up to this operation index, and needs no earlier operation",
                &gauges.snapshot_kept,
            ),
            (
                "commit_index",
                "Last operation index known to be committed",
                &gauges.commit,
            ),
            (
                "executed_index",
                "Last executed operation index",
                &gauges.executed,
            ),
            (
                "durable_executed_index",
                "Executed index that would survive a crash",
                &gauges.durable_executed,
            ),
            (
                "progress_mark_index",
                "Execution mark: the last operation index that leaders' replicators have executed, as recorded in the log; 0 if every replicator executes",
                &gauges.progress_mark,
            ),
            (
                "executes_for_all",
                "1 while the node leads and this replicator executes on behalf of all",
                &gauges.executes_for_all,
            ),
            (
                "persisted_index",
                "Last operation index on this replicator's disk",
                &gauges.persisted,
            ),
            (
                "executing_operations",
                "Operations at the executor",
                &gauges.executing,
            ),
            (
                "waits_for_executor",
                "1 while the replicator takes nothing from the node, because too many operations wait for the executor",
                &gauges.waits_for_executor,
            ),
            (
                "feed_buffered_bytes",
                "Size of operations that are not on disk yet",
                &gauges.unpersisted_bytes,
            ),
            (
                "cached_bytes",
                "Size of operations in memory",
                &gauges.cached_bytes,
            ),
            ("wal_bytes", "Size of the log on disk", &gauges.wal_bytes),
            (
                "wal_segments",
                "Segments of the log on disk",
                &gauges.wal_segments,
            ),
            ("disk_full", "1 while the disk is full", &gauges.disk_full),
            (
                "disk_bytes",
                "Size of the volume with the data directory",
                &gauges.disk_bytes,
            ),
            (
                "disk_free_bytes",
                "Bytes on the volume with the data directory that programs can still use",
                &gauges.disk_free_bytes,
            ),
            (
                "node_connected",
                "1 while the node is connected",
                &gauges.node_connected,
            ),
            ("ready", "1 while the replicator is ready", &gauges.ready),
            (
                "history_room_bytes",
                "Maximum size of the log that is kept for clients that watch, even if the limits allow more",
                &gauges.history_room_bytes,
            ),
            (
                "history_cut_short",
                "1 while the log is shorter than the limits allow, because the disk has no room for more",
                &gauges.history_cut_short,
            ),
            (
                "results_waiting",
                "Results that the node waits for, of operations that are not executed yet",
                &self.results_waiting,
            ),
        ] {
            registry.register(format!("raft_replicator_{name}"), help, gauge.clone());
        }
        let help = "Time since the replicator lost its node; 0 while they are connected. Meanwhile it receives no operations";
        registry.register(
            "raftlog_replicator_node_disconnected_seconds",
            help,
            gauges.node_disconnected.clone(),
        );
        let help = "Operations executed by this process";
        registry.register("raft_replicator_operations_executed", help, self.executed.clone());
        let help = "Queries of the node to the executor";
        registry.register("raft_replicator_queries", help, self.queries.clone());
        let help = "Snapshots that this process sent to the node";
        registry.register(
            "raft_replicator_snapshots_taken",
            help,
            self.snapshots_taken.clone(),
        );
        let help = "Snapshots of the node that replaced this replicator's log";
        registry.register(
            "raft_replicator_snapshots_restored",
            help,
            self.snapshots_restored.clone(),
        );
    }

    /// Counts executed operations.
    pub(in crate::runtime) fn executed(&self, operations: u64) {
        self.executed.inc_by(operations);
    }

    /// Counts a query.
    pub(in crate::runtime) fn queried(&self) {
        self.queries.inc();
    }

    /// Counts a snapshot for the node.
    pub(in crate::runtime) fn snapshot_taken(&self) {
        self.snapshots_taken.inc();
    }

    /// Counts a snapshot from the node.
    pub(in crate::runtime) fn snapshot_restored(&self) {
        self.snapshots_restored.inc();
    }

    /// Sets the number of results that nodes wait for.
    pub(in crate::runtime) fn results_waiting(&self, results: usize) {
        self.results_waiting
            .set(i64::try_from(results).unwrap_or(i64::MAX));
    }

    /// Updates the gauges.
    pub(in crate::runtime) fn refresh(&self, status: &Status, disconnected: Duration, space: VolumeSpace) {
        let gauges = &self.gauges;
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let size = |value: usize| i64::try_from(value).unwrap_or(i64::MAX);
        gauges.first.set(number(status.first_index));
        gauges.snapshot_kept.set(number(status.snapshot_kept));
        gauges.last.set(number(status.last.index));
        gauges.commit.set(number(status.commit.index));
        gauges.executed.set(number(status.executed.index));
        gauges.durable_executed.set(number(status.durable_executed));
        gauges.progress_mark.set(number(status.mark.unwrap_or(0)));
        gauges
            .executes_for_all
            .set(i64::from(status.executes_in.is_some()));
        gauges.persisted.set(number(status.persisted));
        gauges.executing.set(size(status.executing_operations));
        gauges
            .waits_for_executor
            .set(i64::from(status.waits_for_executor));
        gauges.unpersisted_bytes.set(size(status.unpersisted_bytes));
        gauges.cached_bytes.set(size(status.cached_bytes));
        gauges.wal_bytes.set(number(status.wal_bytes));
        gauges.wal_segments.set(size(status.wal_segments));
        gauges.disk_full.set(i64::from(status.disk_full));
        gauges.history_room_bytes.set(number(status.history_room_bytes));
        gauges.history_cut_short.set(i64::from(status.history_cut_short));
        gauges.node_connected.set(i64::from(status.connected.is_some()));
        gauges.node_disconnected.set(disconnected.as_secs_f64());
        gauges.disk_bytes.set(number(space.bytes));
        gauges.disk_free_bytes.set(number(space.free_bytes));
        gauges.ready.set(i64::from(status.readiness.ready));
    }
}
