//! The runtime around the [core of consumers](raftlog_consumers).
//!
//! `task` owns the core, and gets its input as `events`. `calls` sends it the calls of clients, and the replicator's driver sends it the
//! node's messages through a [`ConsumerControlForwarder`]. Neither the driver nor retention ever waits for consumers. `history` carries out the
//! core's reads. It turns each into a `query`, which this log serves, or else one of the other `members`.

mod calls;
mod events;
mod expiry;
mod history;
mod members;
mod metrics;
mod pool_size;
mod query;
mod schedules;
mod task;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::registry::Registry;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_reads::reader::OperationReader;
use raftlog_replicate_log::ReplicatorStreamId;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use super::handle::{OutboundNodeChannels, ReplicatorCoreHandle};
pub(super) use calls::NodeLogHints;
pub(super) use events::EpochMessage;
use events::{ConsumerEventSender, ConsumerTaskEvent, NodeStreamSenders};
use history::ConsumerHistoryReader;
use metrics::ConsumerMetrics;
pub(super) use pool_size::QueuePoolSize;
use task::ConsumerTask;

/// Maximum number of the node's messages that wait for the task. The largest table is loaded in fewer parts than this.
const CONTROLS_MAX: usize = 4_096;
/// Maximum number of calls that the core has not taken yet. The core has its own limits for the calls that it has taken.
const ARRIVING_CALLS_MAX: usize = 8_192;
/// Maximum time that a stop waits for the commit of the last checkpoint.
const STOP_MAX: Duration = Duration::from_secs(2);

/// Whether the core has an epoch, and whether a call should wait for one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConsumerEpochReadiness {
    Awaited,
    /// The epoch has begun. Its handover may be in progress.
    Begun,
    /// The node has ended the epoch at this time, usually because it no longer leads.
    Ended(Instant),
}

/// The interface to the consumers of this replicator, for its gRPC service and its metrics. The task shares it with them.
#[derive(Debug)]
pub(super) struct ConsumerRuntime {
    handle: ReplicatorCoreHandle,
    history: Arc<ConsumerHistoryReader>,
    /// The number of queued events is bounded by [`CONTROLS_MAX`], and by the calls in progress, each of which adds at most two.
    events: ConsumerEventSender,
    epoch: watch::Sender<ConsumerEpochReadiness>,
    /// The lowest commit index of the leader that a pull has brought in this epoch; `u64::MAX` before the first.
    first_pull_commit: AtomicU64,
    has_waiting_clients: AtomicBool,
    /// Has [`ARRIVING_CALLS_MAX`] permits.
    arriving: Arc<Semaphore>,
    last_call: AtomicU64,
    metrics: ConsumerMetrics,
    pub(super) pool_size: QueuePoolSize,
}

/// Passes the messages of the node's current stream to the task.
#[derive(Debug)]
pub(super) struct ConsumerControlForwarder {
    events: ConsumerEventSender,
    /// Has [`CONTROLS_MAX`] permits.
    controls: Arc<Semaphore>,
    stream: Option<ReplicatorStreamId>,
    /// The last operation of the latest snapshot.
    snapshot: watch::Sender<OperationIndex>,
}

impl ConsumerRuntime {
    /// Also returns the link for the driver, and the future of the task, which never ends.
    pub(super) fn new(
        node: NodeNumber,
        handle: ReplicatorCoreHandle,
        reader: Arc<OperationReader>,
        pool_size: QueuePoolSize,
    ) -> (Arc<Self>, ConsumerControlForwarder, impl Future<Output = ()>) {
        let (events, queue) = mpsc::unbounded_channel();
        let metrics = ConsumerMetrics::default();
        let (snapshot, snapshots) = watch::channel(OperationIndex(0));
        let link = ConsumerControlForwarder {
            events: events.clone(),
            controls: Arc::new(Semaphore::new(CONTROLS_MAX)),
            stream: None,
            snapshot,
        };
        let consumers = Arc::new(Self {
            handle: handle.clone(),
            history: Arc::new(ConsumerHistoryReader::new(
                handle,
                reader,
                metrics.totals.member_reads.clone(),
            )),
            events,
            epoch: watch::Sender::new(ConsumerEpochReadiness::Awaited),
            first_pull_commit: AtomicU64::new(u64::MAX),
            has_waiting_clients: AtomicBool::new(false),
            arriving: Arc::new(Semaphore::new(ARRIVING_CALLS_MAX)),
            last_call: AtomicU64::new(0),
            metrics,
            pool_size,
        });
        let task = ConsumerTask::new(node, Arc::clone(&consumers));
        (consumers, link, task.run(queue, snapshots))
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Whether workers or clients wait for new operations.
    pub(super) fn has_waiting_clients(&self) -> bool {
        self.has_waiting_clients.load(Ordering::Acquire)
    }

    pub(super) fn history(&self) -> &ConsumerHistoryReader {
        &self.history
    }

    /// Stores progress and leases before the process ends, if this replicator serves consumers. The node's stream has to stay open
    /// meanwhile.
    pub(super) async fn stop(&self) {
        let (stopped, until_stopped) = oneshot::channel();
        // If the task has ended, this drops the sender, which ends the wait.
        let _ = self.events.send(ConsumerTaskEvent::Stop(stopped));
        let _ = timeout(STOP_MAX, until_stopped).await;
    }

    fn has_epoch(&self) -> bool {
        *self.epoch.borrow() == ConsumerEpochReadiness::Begun
    }
}

impl ConsumerControlForwarder {
    /// Notes which stream of the node is the current one. Any change of the stream ends the epoch.
    pub(super) fn set_stream(&mut self, current: Option<(ReplicatorStreamId, &OutboundNodeChannels)>) {
        let stream = current.map(|(stream, _)| stream);
        if self.stream != stream {
            self.stream = stream;
            let node = current.map(|(_, to_node)| NodeStreamSenders {
                messages: to_node.messages.clone(),
                proposals: to_node.proposals.clone(),
                progress: to_node.progress.clone(),
            });
            // This fails only if the task has ended, and then the process ends too.
            let _ = self.events.send(ConsumerTaskEvent::Stream(node));
        }
    }

    pub(super) fn snapshot_taken(&self, index: OperationIndex) {
        self.snapshot.send_replace(index);
    }

    /// Passes on a message of the current stream, and ignores those of others. Returns false if too many messages wait. The caller then has
    /// to end the stream.
    pub(super) fn forward(&self, stream: ReplicatorStreamId, message: EpochMessage) -> bool {
        if self.stream != Some(stream) {
            return true;
        }
        let slot = Arc::clone(&self.controls).try_acquire_owned();
        slot.is_ok_and(|slot| self.events.send(ConsumerTaskEvent::Node(message, slot)).is_ok())
    }
}
