//! Health, status and metrics over HTTP.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use raftlog_access::AccessGuard;
use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_process::volume::VolumeMonitor;
use raftlog_proto::v1::ExecutorStatus;
use raftlog_telemetry::http::{HealthProbe, ProbeResult};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::watch;

use crate::core::{OperationPosition, ReplicatorReadiness};
use crate::runtime::consumers::ConsumerRuntime;
use crate::runtime::executor_status::{self, ExecutorStatusJson};
use crate::runtime::grpc::watchers::{WatchStatus, WatcherRegistry};
use crate::runtime::handle::ReplicatorCoreHandle;
use crate::runtime::telemetry::metrics::ReplicatorMetrics;

/// The JSON of `/status`. Identities are 16 hex digits, `null` until the replicator has met a node; indexes are operation indexes, 0 before
/// the first operation.
#[derive(Debug, Serialize)]
struct ReplicatorStatusJson {
    /// The number of the replicator's node.
    node: NodeNumber,
    /// `--name`.
    name: String,
    /// The version of this binary.
    version: &'static str,
    git_commit: &'static str,
    cluster_id: Option<String>,
    /// The member ID of the last paired node.
    member_id: Option<String>,
    /// Whether the node is connected.
    node_connected: bool,
    /// Time since the replicator lost its node; 0 while they are connected.
    node_disconnected_milliseconds: u64,
    ready: bool,
    /// Why it is ready or not, in one line.
    reason: String,
    /// First operation in the log; 0 if it is empty. Earlier operations were compacted, and are in snapshots.
    first_index: OperationIndex,
    /// Last operation in the log.
    last_index: OperationIndex,
    /// Running hash there, 16 hex digits.
    last_hash: String,
    /// Last operation known to be committed.
    commit_index: OperationIndex,
    /// Running hash there, 16 hex digits.
    commit_hash: String,
    /// Last operation executed.
    executed_index: OperationIndex,
    /// Executed index that would survive a crash.
    durable_executed_index: OperationIndex,
    /// With --execute-on leader, the execution mark; otherwise `null`.
    progress_mark_index: Option<OperationIndex>,
    /// The term that the node leads while this replicator executes on behalf of all; otherwise `null`.
    executes_in_term: Option<Term>,
    /// Last operation on this replicator's disk.
    persisted_index: OperationIndex,
    /// The node has snapshots up to here, and needs no earlier operation; 0 until it has reported an index.
    snapshot_kept_index: OperationIndex,
    /// Number of operations at the executor.
    executing_operations: usize,
    /// Size of operations that are not on disk yet, in bytes.
    feed_buffered_bytes: usize,
    /// Size of the log on disk, in bytes.
    wal_bytes: u64,
    disk_full: bool,
    /// Size of the volume with the data directory.
    disk_bytes: u64,
    /// Bytes on that volume that processes can still use.
    disk_free_bytes: u64,
    executor: ExecutorStatusJson,
    /// The part of the log that is kept for clients that watch.
    history: HistoryRetentionStatusJson,
    /// Number of open watches.
    watches: usize,
    /// The watches that lag furthest behind.
    slowest_watches: Vec<WatchStatus>,
    /// See [`AccessGuard::to_json`].
    security: Value,
}

#[derive(Debug, Serialize)]
struct HistoryRetentionStatusJson {
    /// Maximum size of the log that is kept for clients that watch.
    room_bytes: u64,
    /// The log is shorter than the retention limits allow, because the disk has no room for more.
    cut_short: bool,
    /// Nothing is dropped.
    retain_all: bool,
    /// The part of the log that the start has skipped, and that is not checked yet.
    unverified_bytes: u64,
    /// The size of the chunks.
    chunk_bytes: u64,
    /// The node may discard the operations up to here; `null` unless the replicator has promised to keep all operations.
    kept_through: Option<OperationIndex>,
    /// The operations up to here are in chunks; `null` without that promise.
    sealed_through: Option<OperationIndex>,
    /// The first operation of the oldest damaged or missing chunk; `null` if none is known.
    damaged_first: Option<OperationIndex>,
    /// The last operation of that chunk.
    damaged_last: Option<OperationIndex>,
}

/// See [`HealthProbe`].
pub(in crate::runtime) struct ReplicatorProbe {
    pub(in crate::runtime) node: NodeNumber,
    pub(in crate::runtime) name: String,
    pub(in crate::runtime) handle: ReplicatorCoreHandle,
    pub(in crate::runtime) executor: watch::Receiver<ExecutorStatus>,
    pub(in crate::runtime) metrics: ReplicatorMetrics,
    pub(in crate::runtime) watchers: WatcherRegistry,
    pub(in crate::runtime) consumers: Arc<ConsumerRuntime>,
    pub(in crate::runtime) volume: VolumeMonitor,
    pub(in crate::runtime) registry: Registry,
    pub(in crate::runtime) guard: AccessGuard,
}

impl ReplicatorProbe {
    /// The status of the executor, as far as everyone may see it.
    fn executor(&self) -> ExecutorStatus {
        let mut status = self.executor.borrow().clone();
        let redaction = self.guard.redaction_for_status_port();
        redaction.apply_to_executor(&mut status);
        status
    }
}

impl HealthProbe for ReplicatorProbe {
    fn ready(&self) -> ProbeResult {
        let readiness = self.handle.status().readiness;
        let executor = executor_status::readiness_suffix(&self.executor());
        ProbeResult {
            is_ok: readiness.ready,
            why: reason(&readiness, self.handle.disconnected()) + &executor,
        }
    }

    fn status(&self) -> Value {
        let status = self.handle.status();
        let (watches, slowest_watches) = self.watchers.slowest(status.commit.index);
        let disconnected = self.handle.disconnected();
        let space = self.volume.space();
        let hash = |position: OperationPosition| format!("{:016x}", position.running_hash);
        let damaged = status.history.and_then(|kept| kept.damaged);
        let body = ReplicatorStatusJson {
            node: self.node,
            name: self.name.clone(),
            version: raftlog_version::VERSION,
            git_commit: raftlog_version::COMMIT,
            cluster_id: status.cluster.as_ref().map(ClusterId::to_string),
            member_id: status.member.as_ref().map(MemberId::to_string),
            node_connected: status.connected.is_some(),
            node_disconnected_milliseconds: u64::try_from(disconnected.as_millis()).unwrap_or(u64::MAX),
            ready: status.readiness.ready,
            reason: reason(&status.readiness, disconnected),
            first_index: status.first_index,
            last_index: status.commit.index,
            last_hash: hash(status.commit),
            commit_index: status.commit.index,
            commit_hash: hash(status.commit),
            executed_index: status.executed.index,
            durable_executed_index: status.durable_executed,
            progress_mark_index: status.mark,
            executes_in_term: status.executes_in,
            persisted_index: status.persisted,
            snapshot_kept_index: status.snapshot_kept,
            executing_operations: status.executing_operations,
            feed_buffered_bytes: status.unpersisted_bytes,
            wal_bytes: status.wal_bytes,
            disk_full: status.disk_full,
            disk_bytes: space.bytes,
            disk_free_bytes: space.free_bytes,
            history: HistoryRetentionStatusJson {
                room_bytes: status.history_room_bytes,
                cut_short: status.history_cut_short,
                retain_all: status.retain_all,
                unverified_bytes: status.unverified_bytes,
                chunk_bytes: status.chunk_bytes,
                kept_through: status.history.map(|kept| kept.kept_through),
                sealed_through: status.history.map(|kept| kept.sealed_through),
                damaged_first: damaged.map(|chunk| chunk.first),
                damaged_last: damaged.map(|chunk| chunk.last),
            },
            watches,
            slowest_watches,
            executor: self.executor().into(),
            security: self.guard.to_json(),
        };
        let mut status = serde_json::to_value(body).unwrap_or(Value::Null);
        let redaction = self.guard.redaction_for_status_port();
        redaction.apply_to_hashes(&mut status);
        status
    }

    fn registry(&self) -> &Registry {
        &self.registry
    }

    fn gather_metrics(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.consumers.gather_metrics())
    }

    fn refresh_metrics(&self) {
        let status = self.handle.status();
        self.watchers.refresh(status.commit.index);
        self.metrics
            .refresh(&status, self.handle.disconnected(), self.volume.space());
    }
}

/// The reason of a readiness, with the time since the replicator lost its node.
fn reason(readiness: &ReplicatorReadiness, disconnected: Duration) -> String {
    let reason = readiness.reason.clone();
    if readiness.ready && disconnected > Duration::ZERO {
        reason + &format!("; node is not connected (for {} s)", disconnected.as_secs())
    } else {
        reason
    }
}
