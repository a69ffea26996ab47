//! Clients that watch or read: their number, their addresses, and how far each watch lags behind.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_model::ids::OperationIndex;
use raftlog_net::streams::{StreamLimitError, StreamLimiter, StreamSlot, StreamSlotKind, progress_interval};
use raftlog_proto::error::{reason_of, status};
use raftlog_proto::reason;
use serde::Serialize;
use tonic::{Code, Status};

use super::archivers::ArchiverRegistry;

/// Maximum number of watches in `/status`. Those that lag furthest behind come first.
const LISTED_MAX: usize = 20;
/// Stored in place of the next operation while a watch waits for a match. No operation has this index, and an atomic cannot hold an `Option`.
const IDLE: u64 = 0;
/// Quantiles of the lag in the metrics, as per cent and as the label.
const QUANTILES: [(usize, &str); 3] = [(50, "0.5"), (90, "0.9"), (100, "1")];

/// The slots, open watches and metrics of clients that watch or read. Clones share them.
#[derive(Debug, Clone)]
pub(in crate::runtime) struct WatcherRegistry {
    max: u32,
    /// The common slots are those of `--watchers-max`.
    slots: Arc<StreamLimiter>,
    watches: Arc<Mutex<ActiveWatchTable>>,
    pub(super) archivers: ArchiverRegistry,
    metrics: WatcherMetrics,
}

raftlog_metrics::declare! {
    struct WatcherMetrics {
        /// Clients that watch or read operations
        connected: Gauge = "raft_replicator_watchers",
        /// Maximum number of watches, without the places that are reserved for archivers and finite reads
        limit: Gauge = "raftlog_replicator_watchers_limit",
        /// Watches and reads that were refused because there were too many
        refused: Counter = "raft_replicator_watchers_refused",
        /// Watches and reads that ended because their next operation was compacted
        overtaken: Counter = "raft_replicator_watchers_overtaken",
        /// Watches that ended because the replicator had lost contact with the leader, so that they continue at another replicator
        without_contact: Counter = "raftlog_replicator_watchers_without_contact",
        /// Calls of `ReadMany`, including those in which the node has combined reads of its clients
        read_many_calls: Counter = "raftlog_replicator_read_many_calls",
        /// Loads of subjects in calls of `ReadMany`
        read_many_loads: Counter = "raftlog_replicator_read_many_loads",
        /// Committed operations that are not sent to a watch yet, as quantiles over all watches; 1 is the slowest watch. Operations that wait unread in the buffers of a client count as sent
        lags: Family<QuantileLabel, Gauge> = "raft_replicator_watch_lag_operations",
    }
}

#[derive(Debug, Default)]
struct ActiveWatchTable {
    last_id: u64,
    by_id: BTreeMap<u64, WatchProgress>,
}

/// The progress of a watch.
#[derive(Debug)]
struct WatchProgress {
    peer: Option<SocketAddr>,
    next: Arc<AtomicU64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QuantileLabel {
    quantile: &'static str,
}

/// An open watch, until this is dropped.
#[derive(Debug)]
pub(in crate::runtime) struct WatchRegistration {
    id: u64,
    next: Arc<AtomicU64>,
    watches: Arc<Mutex<ActiveWatchTable>>,
}

/// A watch in `/status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(in crate::runtime) struct WatchStatus {
    /// Address of the client; `null` if it is unknown.
    peer: Option<String>,
    /// The first operation that the connection has not taken.
    next_index: OperationIndex,
    /// Number of committed operations from `next_index` on. The client may not have read earlier ones either.
    lag: u64,
}

impl WatcherRegistry {
    /// Allows `max` watches, on at most half of the connections of a port.
    pub(in crate::runtime) fn new(max: u32, port_connections_max: usize) -> Self {
        let metrics = WatcherMetrics::default();
        metrics.limit.set(max.into());
        Self {
            max,
            slots: StreamLimiter::new(max, port_connections_max, &metrics.connected, &metrics.refused),
            watches: Arc::default(),
            archivers: ArchiverRegistry::default(),
            metrics,
        }
    }

    pub(in crate::runtime) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// The number of all slots.
    pub(in crate::runtime) fn calls_max(&self) -> u32 {
        self.max + StreamLimiter::RESERVED + StreamSlotKind::Results.reserved()
    }

    /// Whether a client follows the log. Archivers do not count, as they have slots of their own.
    pub(super) fn is_watched(&self) -> bool {
        self.slots.is_watched()
    }

    /// See [`progress_interval`].
    pub(super) fn progress_interval(&self) -> Duration {
        progress_interval(self.metrics.connected.get())
    }

    /// Takes a slot for a call on the connection from `peer`, if any is free.
    pub(super) fn slot(
        &self,
        kind: StreamSlotKind,
        peer: Option<SocketAddr>,
    ) -> Result<Arc<StreamSlot>, Status> {
        self.slots.take(kind, peer).map_err(|full| {
            let limit = match full {
                StreamLimitError::Common(_) => ", the limit of --watchers-max",
                StreamLimitError::Results | StreamLimitError::Connections(_) => "",
            };
            let message = format!("{full}{limit}; try again later, or ask another replicator");
            status(Code::ResourceExhausted, reason::BACKPRESSURE, message)
        })
    }

    pub(in crate::runtime) fn watch(
        &self,
        peer: Option<SocketAddr>,
        next: OperationIndex,
    ) -> WatchRegistration {
        let mut watches = locked(&self.watches);
        watches.last_id += 1;
        let id = watches.last_id;
        let next = Arc::new(AtomicU64::new(next.0));
        let progress = WatchProgress {
            peer,
            next: Arc::clone(&next),
        };
        watches.by_id.insert(id, progress);
        WatchRegistration {
            id,
            next,
            watches: Arc::clone(&self.watches),
        }
    }

    pub(super) fn count_read_many(&self, loads: usize) {
        self.metrics.read_many_calls.inc();
        self.metrics.read_many_loads.inc_by(loads as u64);
    }

    /// Counts a watch or read that ended with this error.
    pub(in crate::runtime) fn ended(&self, error: &Status) {
        match reason_of(error).as_deref() {
            Some(reason::OUT_OF_RANGE) => self.metrics.overtaken.inc(),
            Some(reason::NO_LEADER) => self.metrics.without_contact.inc(),
            _ => return,
        };
    }

    /// All open watches, those that lag furthest behind first.
    fn all(&self, commit: OperationIndex) -> Vec<WatchStatus> {
        let watches = locked(&self.watches);
        let listed = |progress: &WatchProgress| {
            let next_index = match progress.next.load(Ordering::Relaxed) {
                IDLE => commit.saturating_add(1),
                next => OperationIndex(next),
            };
            WatchStatus {
                peer: progress.peer.as_ref().map(SocketAddr::to_string),
                next_index,
                lag: commit.saturating_add(1).since(next_index),
            }
        };
        let mut all: Vec<_> = watches.by_id.values().map(listed).collect();
        all.sort_by_key(|watch| watch.next_index);
        all
    }

    /// The number of watches, and those that lag furthest behind.
    pub(in crate::runtime) fn slowest(&self, commit: OperationIndex) -> (usize, Vec<WatchStatus>) {
        let mut all = self.all(commit);
        let count = all.len();
        all.truncate(LISTED_MAX);
        (count, all)
    }

    /// Updates the gauges.
    pub(in crate::runtime) fn refresh(&self, commit: OperationIndex) {
        let mut lags: Vec<_> = self.all(commit).iter().map(|watch| watch.lag).collect();
        lags.reverse();
        for (per_cent, quantile) in QUANTILES {
            let lag = i64::try_from(at_quantile(&lags, per_cent)).unwrap_or(i64::MAX);
            self.metrics
                .lags
                .get_or_create(&QuantileLabel { quantile })
                .set(lag);
        }
    }
}

impl WatchRegistration {
    /// Records the first operation that the connection has not taken.
    pub(in crate::runtime) fn set_next(&self, next: OperationIndex) {
        self.next.store(next.0, Ordering::Relaxed);
    }

    /// Records that the client lacks nothing until [`WatchRegistration::set_next`], however many operations are committed that its filter leaves out.
    pub(in crate::runtime) fn set_idle(&self) {
        self.next.store(IDLE, Ordering::Relaxed);
    }
}

impl Drop for WatchRegistration {
    fn drop(&mut self) {
        locked(&self.watches).by_id.remove(&self.id);
    }
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The value that `per_cent` of `ascending` do not exceed; 0 if it is empty.
fn at_quantile(ascending: &[u64], per_cent: usize) -> u64 {
    let rank = (ascending.len() * per_cent).div_ceil(100);
    rank.checked_sub(1)
        .and_then(|at| ascending.get(at))
        .copied()
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_of_lags() {
        for (lags, expected) in [
            (&[][..], [0, 0, 0]),
            (&[7], [7, 7, 7]),
            (&[1, 2], [1, 2, 2]),
            (&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10], [5, 9, 10]),
            (&[0, 0, 0, 99], [0, 99, 99]),
        ] {
            let found = QUANTILES.map(|(per_cent, _)| at_quantile(lags, per_cent));
            assert_eq!(found, expected, "{lags:?}");
        }
    }

    #[test]
    fn slowest_watches_are_listed_up_to_a_limit() {
        let watchers = WatcherRegistry::new(100, 2);
        let peer = "127.0.0.1:7".parse().ok();
        let mut open: Vec<_> = (1..=100)
            .map(|next| watchers.watch(peer, OperationIndex(next)))
            .collect();
        open[99].set_next(OperationIndex(1_000));
        let (count, listed) = watchers.slowest(OperationIndex(50));
        assert_eq!((count, listed.len()), (100, LISTED_MAX));
        assert_eq!((listed[0].next_index, listed[0].lag), (OperationIndex(1), 50));
        assert_eq!(listed[0].peer.as_deref(), Some("127.0.0.1:7"));
        // The next operation is not committed yet, so there is no lag.
        open.drain(..99);
        let (_, listed) = watchers.slowest(OperationIndex(50));
        assert_eq!(
            listed
                .iter()
                .map(|watch| (watch.next_index.0, watch.lag))
                .collect::<Vec<_>>(),
            [(1_000, 0)]
        );
        drop(open);
        assert_eq!(watchers.slowest(OperationIndex(50)), (0, Vec::new()));
    }

    #[test]
    fn each_kind_of_call_has_slots_when_the_others_have_taken_all_they_can() {
        let watchers = WatcherRegistry::new(3, 2);
        let all = |kind| std::iter::from_fn(|| watchers.slot(kind, None).ok()).collect::<Vec<_>>();
        let mut readers = all(StreamSlotKind::Following);
        let rejected = watchers.slot(StreamSlotKind::Following, None).unwrap_err();
        assert_eq!(rejected.code(), Code::ResourceExhausted);
        assert!(rejected.message().contains("--watchers-max"), "{rejected:?}");
        assert_eq!(
            (watchers.metrics.connected.get(), watchers.metrics.refused.get()),
            (3, 2)
        );
        let others = [
            StreamSlotKind::Finite,
            StreamSlotKind::Single,
            StreamSlotKind::Archiver,
            StreamSlotKind::Results,
        ]
        .map(all);
        assert_eq!(others.each_ref().map(Vec::len), [128, 32, 16, 32]);
        readers.pop();
        assert!(watchers.slot(StreamSlotKind::Results, None).is_err());
        assert!(watchers.slot(StreamSlotKind::Finite, None).is_ok());
    }
}
