//! The runtime around the [core of consumers](raftlog_consumers).
//!
//! `task` owns the core. `calls` passes the calls of clients to it, and the driver passes the node's messages by a [`Link`]. Neither the
//! driver nor retention ever waits for consumers. `history` carries out the core's reads, each a `question`, from this log or by asking
//! other `members`.

mod calls;
mod history;
mod members;
mod metrics;
mod question;
mod task;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use prometheus_client::registry::Registry;
use raftlog_proto::v1::ReplicateLogResponse;
use raftlog_raft::ids::{NodeNumber, OperationIndex};
use raftlog_replicator_log::reader::OperationReader;
use replicate_log::{Checkpoint, ConsumersControl, Progress, StreamId};
use tokio::sync::{Semaphore, mpsc, watch};

use super::handle::{Handle, ToNode};
use history::History;
use metrics::Metrics;
use task::{Event, Task};

/// Maximum number of the node's messages that wait for the task. A table has fewer parts.
const CONTROLS_MAX: usize = 512;
/// Maximum number of calls that the core has not taken yet. It bounds those that it has.
const ARRIVING_CALLS_MAX: usize = 8_192;

/// The consumers of this replicator, for gRPC and HTTP.
#[derive(Debug)]
pub(super) struct ConsumerRuntime {
    handle: Handle,
    history: Arc<History>,
    /// Bounded by [`CONTROLS_MAX`], and by the calls in progress, each of which adds at most two events.
    events: mpsc::UnboundedSender<Event>,
    /// An epoch has begun and not ended, though it may be handing over.
    has_epoch: watch::Sender<bool>,
    is_awaited: AtomicBool,
    arriving: Arc<Semaphore>,
    last_call: AtomicU64,
    metrics: Metrics,
}

/// Passes the messages of the node's current stream to the task.
#[derive(Debug)]
pub(super) struct Link {
    events: mpsc::UnboundedSender<Event>,
    controls: Arc<Semaphore>,
    stream: Option<StreamId>,
    /// The last operation of the latest snapshot.
    snapshot: watch::Sender<OperationIndex>,
}

/// The parts of the node's stream that consumers need.
#[derive(Debug)]
struct NodeStream {
    messages: mpsc::Sender<Result<ReplicateLogResponse, tonic::Status>>,
    checkpoint: watch::Sender<Option<Checkpoint>>,
    progress: watch::Sender<Progress>,
}

impl ConsumerRuntime {
    /// Also returns the driver's end, and the task, which never ends.
    pub(super) fn new(
        node: NodeNumber,
        handle: Handle,
        reader: Arc<OperationReader>,
    ) -> (Arc<Self>, Link, impl Future<Output = ()>) {
        let (events, queue) = mpsc::unbounded_channel();
        let metrics = Metrics::default();
        let (snapshot, snapshots) = watch::channel(OperationIndex(0));
        let link = Link {
            events: events.clone(),
            controls: Arc::new(Semaphore::new(CONTROLS_MAX)),
            stream: None,
            snapshot,
        };
        let consumers = Arc::new(Self {
            handle,
            history: Arc::new(History::new(reader, metrics.all.member_reads.clone())),
            events,
            has_epoch: watch::Sender::new(false),
            is_awaited: AtomicBool::new(false),
            arriving: Arc::new(Semaphore::new(ARRIVING_CALLS_MAX)),
            last_call: AtomicU64::new(0),
            metrics,
        });
        let task = Task::new(node, Arc::clone(&consumers));
        (consumers, link, task.run(queue, snapshots))
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Whether workers or clients wait for new operations.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Acquire)
    }

    pub(super) fn history(&self) -> &History {
        &self.history
    }
}

impl Link {
    /// Takes the current stream. Every change ends the epoch.
    pub(super) fn follow(&mut self, current: Option<(StreamId, &ToNode)>) {
        let stream = current.map(|(stream, _)| stream);
        if std::mem::replace(&mut self.stream, stream) != stream {
            let node = current.map(|(_, to_node)| NodeStream {
                messages: to_node.messages.clone(),
                checkpoint: to_node.checkpoint.clone(),
                progress: to_node.progress.clone(),
            });
            // The process ends with the task.
            let _ = self.events.send(Event::Stream(node));
        }
    }

    pub(super) fn snapshot_taken(&self, index: OperationIndex) {
        self.snapshot.send_replace(index);
    }

    /// Passes on a message, unless it is of another stream. Returns false if too many wait; the stream has to end then.
    pub(super) fn pass(&self, stream: StreamId, control: ConsumersControl) -> bool {
        if self.stream != Some(stream) {
            return true;
        }
        let slot = Arc::clone(&self.controls).try_acquire_owned();
        slot.is_ok_and(|slot| self.events.send(Event::Control(control, slot)).is_ok())
    }
}
