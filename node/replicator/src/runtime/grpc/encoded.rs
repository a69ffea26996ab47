//! Encoded operations for watches and reads, within a budget of bytes.
//!
//! The budget has a share for each [`Lane`], so that calls in one lane never wait for those in another. A call whose client is slow
//! gives its operations up when others wait for room, and reads them again later. Watches at the end of the log share one reader
//! and one encoding.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use prost::Message as _;
use raftlog_proto::OPERATION_BYTES_MAX;
use raftlog_proto::v1::ReadResponse;
use raftlog_raft::attributes::{ENVELOPE_BYTES_MAX, SUBMITTER_BYTES_MAX};
use raftlog_raft::ids::{ClusterId, OperationIndex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::Status;

use crate::core::{FetchError, Operation, OperationPosition};
use crate::runtime::grpc::operation_log::{busy_status, dropped_status};
use crate::runtime::grpc::wire;
use crate::runtime::handle::{Handle, Stopping};

/// Maximum size of the operations in a message, in bytes. A single larger operation is sent alone.
const MESSAGE_BYTES: usize = 256 << 10;
/// The room that is taken before operations are read, as their size is not known yet.
const ENCODED_BYTES_MAX: usize = OPERATION_BYTES_MAX + ENVELOPE_BYTES_MAX + SUBMITTER_BYTES_MAX + 256;
/// The share of each lane.
const LANE_BYTES: usize = 8 << 20;
/// The part of the share of [`Lane::Live`] in which the latest messages stay for other watches.
const RECENT_BYTES: usize = LANE_BYTES / 2;
/// Maximum number of these messages.
const RECENT_MAX: usize = 1_024;
/// The budget for copies that connections have not written yet, beyond the small piece that every call may have.
const PIECES_BYTES: usize = 8 << 20;

/// The calls that share a part of the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Watches at the end of the log.
    Live,
    /// Calls in reserved places.
    Reserved,
    /// All others.
    Behind,
}

/// The budget. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Buffers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    live: Share,
    reserved: Share,
    behind: Share,
    pieces: Arc<Semaphore>,
    recent: Mutex<Recent>,
    /// Held by the watch that reads the end of the log for all.
    reading: tokio::sync::Mutex<()>,
    metrics: Metrics,
}

raftlog_metrics::declare! {
    struct Metrics {
        /// Memory for the messages of watches and reads, of a budget of 32 MiB
        bytes: Gauge = "raftlog_replicator_watch_buffer_bytes",
        /// Messages that were read from the log and encoded for watches and reads; watches at the end of the log share them
        encoded: Counter = "raftlog_replicator_watch_messages_encoded",
        /// Messages that were read again, because their client was slow and others needed the memory
        read_again: Counter = "raftlog_replicator_watch_messages_read_again",
    }
}

#[derive(Debug)]
struct Share {
    room: Arc<Semaphore>,
    /// Number of calls that wait for room.
    waiting: watch::Sender<usize>,
}

/// The latest messages of [`Lane::Live`], by their first index.
#[derive(Debug, Default)]
struct Recent {
    cluster: Option<ClusterId>,
    by_first: BTreeMap<OperationIndex, Arc<Encoded>>,
    bytes: usize,
}

/// Consecutive operations, encoded as the field `operations`, which has the same number in `WatchResponse` and `ReadResponse`.
#[derive(Debug)]
pub(super) struct Encoded {
    pub(super) bytes: Vec<u8>,
    pub(super) span: Span,
    _room: Room,
}

/// Identifies encoded operations, so that they can be read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: OperationIndex,
    pub(super) last: OperationPosition,
    pub(super) bytes: usize,
}

/// A part of the budget, until this is dropped.
#[derive(Debug)]
pub(super) struct Room {
    permit: OwnedSemaphorePermit,
    used: Gauge,
}

impl Default for Shared {
    fn default() -> Self {
        let share = || Share {
            room: Arc::new(Semaphore::new(LANE_BYTES)),
            waiting: watch::Sender::new(0),
        };
        Self {
            live: share(),
            reserved: share(),
            behind: share(),
            pieces: Arc::new(Semaphore::new(PIECES_BYTES)),
            recent: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
            metrics: Metrics::default(),
        }
    }
}

impl Buffers {
    pub(super) fn register(&self, registry: &mut Registry) {
        self.0.metrics.register(registry);
    }

    /// The operations for a message that begins with the committed operation `first`, and ends at `to` or before. [`Lane::Live`] is only
    /// for watches without an end.
    pub(super) async fn read(
        &self,
        handle: &Handle,
        lane: Lane,
        first: OperationIndex,
        to: OperationIndex,
    ) -> Result<Arc<Encoded>, Status> {
        if lane != Lane::Live {
            return self.encode(lane, fetch(handle, first, to)).await;
        }
        let cluster = *handle.cluster().borrow();
        if let Some(encoded) = self.recent().get(cluster, first) {
            return Ok(encoded);
        }
        let _reading = self.0.reading.lock().await;
        if let Some(encoded) = self.recent().get(cluster, first) {
            return Ok(encoded);
        }
        let encoded = self.encode(lane, fetch(handle, first, to)).await?;
        self.recent().add(cluster, Arc::clone(&encoded));
        Ok(encoded)
    }

    /// The same bytes as before, unless the operations were compacted meanwhile.
    pub(super) async fn read_again(
        &self,
        handle: &Handle,
        lane: Lane,
        span: Span,
    ) -> Result<Arc<Encoded>, Status> {
        self.0.metrics.read_again.inc();
        let operations = async {
            let (mut operations, mut next) = (Vec::new(), span.first);
            // A read from disk may end earlier than the first read did.
            while next <= span.last.index {
                operations.extend(fetch(handle, next, span.last.index).await?);
                next = operations.last().ok_or_else(wire::stopping)?.index + 1;
            }
            Ok(operations)
        };
        let encoded = self.encode(lane, operations).await?;
        if encoded.span == span {
            Ok(encoded)
        } else {
            Err(wire::stopping())
        }
    }

    /// Waits until a call waits for room in this lane.
    pub(super) async fn wanted(&self, lane: Lane) {
        let mut waiting = self.share(lane).waiting.subscribe();
        // The sender lives as long as `self`.
        let _ = waiting.wait_for(|calls| *calls > 0).await;
    }

    /// Room for a copy that is handed to a connection, if there is enough.
    pub(super) fn room_for_piece(&self, bytes: usize) -> Option<Room> {
        let permit = Arc::clone(&self.0.pieces).try_acquire_many_owned(u32::try_from(bytes).ok()?);
        Some(self.room(permit.ok()?))
    }

    /// Waits for room, and only then for the operations.
    async fn encode(
        &self,
        lane: Lane,
        operations: impl Future<Output = Result<Vec<Operation>, Status>>,
    ) -> Result<Arc<Encoded>, Status> {
        let mut permit = self.share(lane).take().await?;
        let operations = operations.await?;
        let (Some(first), Some(last)) = (operations.first(), operations.last()) else {
            return Err(wire::stopping());
        };
        let (first, last) = (first.index, last.place());
        let message = ReadResponse {
            operations: operations.into_iter().map(wire::logged).collect(),
            commit_index: 0,
            searched_through: None,
        };
        let bytes = message.encode_to_vec();
        drop(permit.split(ENCODED_BYTES_MAX.saturating_sub(bytes.len())));
        self.0.metrics.encoded.inc();
        Ok(Arc::new(Encoded {
            span: Span {
                first,
                last,
                bytes: bytes.len(),
            },
            bytes,
            _room: self.room(permit),
        }))
    }

    fn room(&self, permit: OwnedSemaphorePermit) -> Room {
        let room = Room {
            permit,
            used: self.0.metrics.bytes.clone(),
        };
        room.used.inc_by(room.bytes());
        room
    }

    fn share(&self, lane: Lane) -> &Share {
        match lane {
            Lane::Live => &self.0.live,
            Lane::Reserved => &self.0.reserved,
            Lane::Behind => &self.0.behind,
        }
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.0.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn fetch(handle: &Handle, first: OperationIndex, to: OperationIndex) -> Result<Vec<Operation>, Status> {
    let fetched = handle.fetch(first, to, MESSAGE_BYTES).await;
    match fetched.map_err(|Stopping| wire::stopping())? {
        Ok((operations, _)) => Ok(operations),
        Err(FetchError::Busy(busy)) => Err(busy_status(busy)),
        Err(FetchError::Compacted { first: held }) => Err(dropped_status(first, held)),
    }
}

impl Share {
    /// Waits for room for the largest message. Calls get it in the order of their arrival.
    async fn take(&self) -> Result<OwnedSemaphorePermit, Status> {
        let bytes = u32::try_from(ENCODED_BYTES_MAX).expect("a message is far smaller than 4 GiB");
        if let Ok(permit) = Arc::clone(&self.room).try_acquire_many_owned(bytes) {
            return Ok(permit);
        }
        let _waiting = Waiting::new(&self.waiting);
        Arc::clone(&self.room)
            .acquire_many_owned(bytes)
            .await
            .map_err(|_| wire::stopping())
    }
}

/// Counts a call that waits for room, until this is dropped.
struct Waiting<'a>(&'a watch::Sender<usize>);

impl<'a> Waiting<'a> {
    fn new(calls: &'a watch::Sender<usize>) -> Self {
        calls.send_modify(|calls| *calls += 1);
        Self(calls)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|calls| *calls -= 1);
    }
}

impl Recent {
    fn get(&self, cluster: Option<ClusterId>, first: OperationIndex) -> Option<Arc<Encoded>> {
        self.by_first
            .get(&first)
            .filter(|_| self.cluster == cluster)
            .cloned()
    }

    fn add(&mut self, cluster: Option<ClusterId>, encoded: Arc<Encoded>) {
        if self.cluster != cluster {
            *self = Self {
                cluster,
                ..Self::default()
            };
        }
        self.bytes += encoded.span.bytes;
        let replaced = self.by_first.insert(encoded.span.first, encoded);
        debug_assert!(replaced.is_none(), "only one watch reads at a time");
        while (self.bytes > RECENT_BYTES || self.by_first.len() > RECENT_MAX)
            && let Some((_, oldest)) = self.by_first.pop_first()
        {
            self.bytes -= oldest.span.bytes;
        }
    }
}

impl Room {
    fn bytes(&self) -> i64 {
        i64::try_from(self.permit.num_permits()).unwrap_or(i64::MAX)
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.used.dec_by(self.bytes());
    }
}
