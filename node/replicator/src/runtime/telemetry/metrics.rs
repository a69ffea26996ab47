//! The metrics of the replicator. Names include the unit, and all indexes are operation indexes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use raftlog_executors::{ExecutorKind, ExecutorPlacement};
use raftlog_history::ErasureAuditStatus;
use raftlog_model::ids::OperationIndex;
use raftlog_process::volume::VolumeSpace;

use crate::core::ReplicatorCoreStatus;

/// The settings that all replicators of a cluster should share.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ExecutorSettingsLabels {
    executor: &'static str,
    execute_on: &'static str,
}

raftlog_metrics::declare! {
    pub(in crate::runtime) struct ReplicatorMetrics {
        /// First operation index in the log; 0 if the log is empty
        first: Gauge = "raft_replicator_first_index",
        /// The node has snapshots up to this operation index, and needs no earlier operation
        snapshot_kept: Gauge = "raft_replicator_snapshot_kept_index",
        /// Last operation index in the log
        last: Gauge = "raft_replicator_last_index",
        /// Last operation index known to be committed
        commit: Gauge = "raft_replicator_commit_index",
        /// Last executed operation index
        executed: Gauge = "raft_replicator_executed_index",
        /// Executed index that would survive a crash
        durable_executed: Gauge = "raft_replicator_durable_executed_index",
        /// Execution mark: the last operation index that leaders' replicators have executed, as recorded in the log; 0 if every
        /// replicator executes
        progress_mark: Gauge = "raft_replicator_progress_mark_index",
        /// 1 while the node leads and this replicator executes on behalf of all
        executes_for_all: Gauge = "raft_replicator_executes_for_all",
        /// Last operation index on this replicator's disk
        persisted: Gauge = "raft_replicator_persisted_index",
        /// 1, with the values of `--executor` and `--execute-on` as labels
        settings: Family<ExecutorSettingsLabels, Gauge> = "raftlog_replicator_executor_info",
        /// Operations at the executor
        executing: Gauge = "raft_replicator_executing_operations",
        /// Parked operations that the replicator holds. With `--execute-on leader`, all replicators hold the same
        parked: Gauge = "raft_replicator_parked_operations",
        /// Parked operations that wait for `raftctl parked retry` or `drop`
        parked_given_up: Gauge = "raft_replicator_parked_given_up_operations",
        /// Size of the parked operations, as it counts towards `--parked-max`
        parked_bytes: Gauge = "raft_replicator_parked_bytes",
        /// 1 while the replicator takes nothing from the node, because too many operations wait for the executor
        waits_for_executor: Gauge = "raft_replicator_waits_for_executor",
        /// Size of operations that are not on disk yet
        unpersisted_bytes: Gauge = "raft_replicator_feed_buffered_bytes",
        /// Size of operations in memory
        cached_bytes: Gauge = "raft_replicator_cached_bytes",
        /// Size of the log on disk
        wal_bytes: Gauge = "raft_replicator_wal_bytes",
        /// Segments of the log on disk
        wal_segments: Gauge = "raft_replicator_wal_segments",
        /// 1 while the disk is full
        disk_full: Gauge = "raft_replicator_disk_full",
        /// Maximum size of the log that is kept for clients that watch, even if the limits allow more
        history_room_bytes: Gauge = "raft_replicator_history_room_bytes",
        /// 1 while the log is shorter than the limits allow, because the disk has no room for more
        history_cut_short: Gauge = "raft_replicator_history_cut_short",
        /// 1 if the replicator drops nothing, 0 with a cap
        retain_all: Gauge = "raftlog_replicator_retain_all",
        /// Bytes of chunks and segments that the running scrub has yet to check
        unverified_bytes: Gauge = "raftlog_replicator_log_unverified_bytes",
        /// Unix time at which the last scrub has finished; 0 until the first after a start
        scrubbed_at: Gauge = "raftlog_replicator_scrub_timestamp_seconds",
        /// 1 while chunks may have data that were erased before, as after a file was put back from a backup
        erasure_audit: Gauge = "raftlog_replicator_erasure_audit_pending",
        /// Bytes by which expiry has shrunk the chunks of this data directory
        expiry_freed_bytes: Counter = "raftlog_replicator_expiry_freed_bytes",
        /// Operations that the second age of `--expire` has taken before a consumer had finished them, once for each such consumer. Every
        /// member counts them
        pub(in crate::runtime) expired_unfinished: Counter = "raftlog_replicator_expired_unfinished_operations",
        /// Chunks that a cutoff has passed, and that wait to be rewritten
        expiry_pending_chunks: Gauge = "raftlog_replicator_expiry_pending_chunks",
        /// Size of the chunks, which hold the sealed history
        chunk_bytes: Gauge = "raftlog_replicator_chunk_bytes",
        /// Last operation index in a chunk
        sealed: Gauge = "raftlog_replicator_sealed_index",
        /// Without a cap: 1 while a chunk is known to be damaged or missing
        chunk_damaged: Gauge = "raftlog_replicator_chunk_damaged",
        /// Size of the volume with the data directory
        disk_bytes: Gauge = "raft_replicator_disk_bytes",
        /// Bytes on the volume with the data directory that processes can still use
        disk_free_bytes: Gauge = "raft_replicator_disk_free_bytes",
        /// 1 while the node is connected
        node_connected: Gauge = "raft_replicator_node_connected",
        /// Time since the replicator lost its node; 0 while they are connected. Meanwhile it receives no operations
        node_disconnected: Gauge<f64, AtomicU64> = "raftlog_replicator_node_disconnected_seconds",
        /// 1 while the replicator is ready
        ready: Gauge = "raft_replicator_ready",
        /// Snapshots that this process sent to the node
        pub(in crate::runtime) snapshots_taken: Counter = "raft_replicator_snapshots_taken",
        /// Snapshots of the node that replaced this replicator's log
        pub(in crate::runtime) snapshots_restored: Counter = "raft_replicator_snapshots_restored",
    }
}

impl ReplicatorMetrics {
    /// Publishes the settings of the executor.
    pub(in crate::runtime) fn configured(&self, executor: ExecutorKind, execute_on: ExecutorPlacement) {
        let settings = ExecutorSettingsLabels {
            executor: executor.name(),
            execute_on: match execute_on {
                ExecutorPlacement::EveryNode => "every-node",
                ExecutorPlacement::Leader => "leader",
            },
        };
        self.settings.get_or_create(&settings).set(1);
    }

    /// Updates the gauges.
    pub(in crate::runtime) fn refresh(
        &self,
        status: &ReplicatorCoreStatus,
        disconnected: Duration,
        space: VolumeSpace,
    ) {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let size = |value: usize| i64::try_from(value).unwrap_or(i64::MAX);
        self.first.set(number(status.first_index.0));
        self.snapshot_kept.set(number(status.snapshot_kept.0));
        self.last.set(number(status.commit.index.0));
        self.commit.set(number(status.commit.index.0));
        self.executed.set(number(status.executed.index.0));
        self.durable_executed.set(number(status.durable_executed.0));
        self.progress_mark
            .set(number(status.mark.unwrap_or(OperationIndex(0)).0));
        self.executes_for_all.set(i64::from(status.executes_in.is_some()));
        self.persisted.set(number(status.persisted.0));
        self.executing.set(size(status.executing_operations));
        self.parked.set(number(status.parked.operations));
        self.parked_given_up.set(number(status.parked.given_up));
        self.parked_bytes.set(number(status.parked.bytes));
        self.waits_for_executor.set(i64::from(status.waits_for_executor));
        self.unpersisted_bytes.set(size(status.unpersisted_bytes));
        self.cached_bytes.set(size(status.cached_bytes));
        self.wal_bytes.set(number(status.wal_bytes));
        self.wal_segments.set(size(status.wal_segments));
        self.disk_full.set(i64::from(status.disk_full));
        self.history_room_bytes.set(number(status.history_room_bytes));
        self.history_cut_short.set(i64::from(status.history_cut_short));
        self.retain_all.set(i64::from(status.retain_all));
        self.unverified_bytes.set(number(status.unverified_bytes));
        let history = status.history.unwrap_or_default();
        let scrubbed_at = history.scrubbed_at.unwrap_or_default();
        self.scrubbed_at.set(number(scrubbed_at.since_1970().as_secs()));
        self.erasure_audit
            .set(i64::from(status.audit != ErasureAuditStatus::Passed));
        self.expiry_freed_bytes
            .inner()
            .fetch_max(status.expiry.total_freed_bytes(), Ordering::Relaxed);
        self.expiry_pending_chunks.set(size(status.chunks_to_expire));
        self.chunk_bytes.set(number(status.chunk_bytes));
        self.sealed.set(number(history.sealed_through.0));
        self.chunk_damaged.set(i64::from(history.damaged.is_some()));
        self.node_connected.set(i64::from(status.connected.is_some()));
        self.node_disconnected.set(disconnected.as_secs_f64());
        self.disk_bytes.set(number(space.bytes));
        self.disk_free_bytes.set(number(space.free_bytes));
        self.ready.set(i64::from(status.readiness.ready));
    }
}
