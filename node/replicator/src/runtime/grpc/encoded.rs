//! Encoded operations for watches and reads, within a budget of bytes.
//!
//! The budget has a share for each [`Lane`], so that calls in one lane never wait for those in another. A call whose client is slow
//! gives its operations up when others wait for room, and reads them again later. Watches at the end of the log share one reader
//! and one encoding.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_proto::OPERATION_BYTES_MAX;
use raftlog_raft::attributes::{ENVELOPE_BYTES_MAX, SUBMITTER_BYTES_MAX};
use raftlog_raft::ids::{ClusterId, OperationIndex};
use raftlog_replicator_log::FetchError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::Status;

use crate::core::{Operation, OperationPosition};
use crate::runtime::grpc::operation_log::{busy_status, dropped_status};
use crate::runtime::grpc::resume_token::Token;
use crate::runtime::grpc::watchers::Reader;
use crate::runtime::grpc::wire;
use crate::runtime::handle::{Handle, Stopping};
use crate::runtime::subjects::Filter;

/// A watch counts as being at the end of the log for this long after it was last there.
pub(super) const LIVE_MAX: Duration = Duration::from_secs(1);
/// The number of the field `operations`, in both `WatchResponse` and `ReadResponse`.
const OPERATIONS_FIELD: u32 = 1;
/// Maximum size of the operations in a message, in bytes. A single larger operation is sent alone.
const MESSAGE_BYTES: usize = 256 << 10;
/// The room that is taken before operations are read, as their size is not known yet. The last bytes are for numbers and the resume token.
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

impl Lane {
    /// The lane of a call, unless it is at the end of the log.
    pub(super) fn of(reader: &Reader) -> Self {
        if reader.is_reserved() {
            Self::Reserved
        } else {
            Self::Behind
        }
    }
}

/// The cluster in the resume tokens of operations. Those of a read have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tokens(Option<ClusterId>);

impl Tokens {
    pub(super) const NONE: Self = Self(None);

    /// For the next message of a call.
    pub(super) fn of(handle: &Handle, is_watch: bool) -> Self {
        Self(handle.cluster().borrow().filter(|_| is_watch))
    }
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

/// Operations, encoded as the field `operations`. Those in [`Lane::Live`] are consecutive.
#[derive(Debug)]
pub(super) struct Encoded {
    bytes: Vec<u8>,
    pub(super) span: Span,
    subjects: Subjects,
    room: Room,
}

/// The operations of a message that have a subject, for watches with a filter. Empty except in [`Lane::Live`].
#[derive(Debug, Default)]
struct Subjects {
    texts: Vec<u8>,
    /// The index, the subject in `texts`, and the operation in the message.
    operations: Vec<(OperationIndex, Range<usize>, Range<usize>)>,
}

/// A message that has its room, and takes operations.
pub(super) struct Draft {
    bytes: Vec<u8>,
    bytes_max: usize,
    ends: Option<(OperationIndex, OperationPosition)>,
    subjects: Option<Subjects>,
    tokens: Tokens,
    permit: OwnedSemaphorePermit,
    buffers: Buffers,
}

/// The operations of a message that one call sends.
pub(super) struct Selection {
    encoded: Arc<Encoded>,
    ranges: Vec<Range<usize>>,
    /// With a filter, it stands for the matches between its ends.
    pub(super) span: Span,
}

/// Identifies encoded operations, so that they can be read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: OperationIndex,
    pub(super) last: OperationPosition,
    pub(super) bytes: usize,
    tokens: Tokens,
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
        tokens: Tokens,
    ) -> Result<Arc<Encoded>, Status> {
        if lane == Lane::Live {
            return self.read_shared(handle, first, |span| span.first == first).await;
        }
        self.encode(handle, lane, first, to, tokens).await
    }

    /// A message of [`Lane::Live`] that contains a committed operation.
    pub(super) async fn read_around(
        &self,
        handle: &Handle,
        index: OperationIndex,
    ) -> Result<Arc<Encoded>, Status> {
        self.read_shared(handle, index, |span| span.last.index >= index)
            .await
    }

    /// The same bytes as before, unless the operations were compacted meanwhile.
    pub(super) async fn read_again(
        &self,
        handle: &Handle,
        lane: Lane,
        span: Span,
    ) -> Result<Selection, Status> {
        let (mut draft, mut next) = (self.draft_again(lane, span).await?, span.first);
        // A read from disk may end earlier than the first read did.
        while next <= span.last.index {
            for operation in fetch(handle, next, span.last.index).await? {
                next = operation.index + 1;
                draft.push(operation);
            }
        }
        let selection = draft.finish().map(Selection::all);
        selection
            .filter(|again| again.span == span)
            .ok_or_else(wire::stopping)
    }

    /// Waits for room for a message. Its operations are read only then.
    pub(super) async fn draft(&self, lane: Lane, tokens: Tokens) -> Result<Draft, Status> {
        Ok(Draft {
            permit: self.share(lane).take().await?,
            bytes: Vec::new(),
            bytes_max: MESSAGE_BYTES,
            ends: None,
            subjects: (lane == Lane::Live).then(Subjects::default),
            tokens,
            buffers: self.clone(),
        })
    }

    /// Like [`Buffers::draft`], for the operations of a message that was given up. All of them fit.
    pub(super) async fn draft_again(&self, lane: Lane, span: Span) -> Result<Draft, Status> {
        self.0.metrics.read_again.inc();
        let mut draft = self.draft(lane, span.tokens).await?;
        draft.bytes_max = usize::MAX;
        Ok(draft)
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

    /// The last of the recent messages that begin at `first` or before, if it suits. Otherwise reads from `first` on, for all watches.
    async fn read_shared(
        &self,
        handle: &Handle,
        first: OperationIndex,
        suits: impl Fn(Span) -> bool,
    ) -> Result<Arc<Encoded>, Status> {
        let cluster = *handle.cluster().borrow();
        let recent = || {
            self.recent()
                .get(cluster, first)
                .filter(|encoded| suits(encoded.span))
        };
        if let Some(encoded) = recent() {
            return Ok(encoded);
        }
        let _reading = self.0.reading.lock().await;
        if let Some(encoded) = recent() {
            return Ok(encoded);
        }
        let encoded = self
            .encode(handle, Lane::Live, first, OperationIndex::MAX, Tokens(cluster))
            .await?;
        self.recent().add(cluster, Arc::clone(&encoded));
        Ok(encoded)
    }

    async fn encode(
        &self,
        handle: &Handle,
        lane: Lane,
        first: OperationIndex,
        to: OperationIndex,
        tokens: Tokens,
    ) -> Result<Arc<Encoded>, Status> {
        let mut draft = self.draft(lane, tokens).await?;
        let operations = fetch(handle, first, to).await?;
        draft
            .bytes
            .reserve(operations.iter().map(Operation::weight).sum());
        for operation in operations {
            draft.push(operation);
        }
        draft.finish().ok_or_else(wire::stopping)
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

impl Draft {
    pub(super) fn is_half_full(&self) -> bool {
        self.bytes.len() >= self.bytes_max / 2
    }

    pub(super) fn has_room_for(&self, operation: &Operation) -> bool {
        self.ends.is_none() || self.bytes.len() + operation.weight() <= self.bytes_max
    }

    pub(super) fn push(&mut self, operation: Operation) {
        let (index, position, start) = (operation.index, operation.place(), self.bytes.len());
        self.ends = Some((self.ends.map_or(index, |(first, _)| first), position));
        let mut logged = wire::logged(operation);
        if let Tokens(Some(cluster)) = self.tokens {
            logged.resume_token = Token::after(position, cluster).to_string();
        }
        prost::encoding::message::encode(OPERATIONS_FIELD, &logged, &mut self.bytes);
        if let Some(Subjects { texts, operations }) =
            self.subjects.as_mut().filter(|_| !logged.subject.is_empty())
        {
            let text = texts.len()..texts.len() + logged.subject.len();
            texts.extend_from_slice(logged.subject.as_bytes());
            operations.push((index, text, start..self.bytes.len()));
        }
    }

    /// Gives back the room that the message does not need. `None` if it has no operation.
    pub(super) fn finish(mut self) -> Option<Arc<Encoded>> {
        let (first, last) = self.ends?;
        self.bytes.shrink_to_fit();
        let (bytes, subjects) = (self.bytes.len(), self.subjects.unwrap_or_default());
        let needed = bytes + subjects.texts.len() + size_of_val(&*subjects.operations);
        drop(self.permit.split(ENCODED_BYTES_MAX.saturating_sub(needed)));
        self.buffers.0.metrics.encoded.inc();
        Some(Arc::new(Encoded {
            bytes: self.bytes,
            span: Span {
                first,
                last,
                bytes,
                tokens: self.tokens,
            },
            subjects,
            room: self.buffers.room(self.permit),
        }))
    }
}

impl Selection {
    pub(super) fn all(encoded: Arc<Encoded>) -> Self {
        Self {
            ranges: std::iter::once(0..encoded.span.bytes).collect(),
            span: encoded.span,
            encoded,
        }
    }

    /// The matches from `first` on in a message of [`Lane::Live`], if any.
    pub(super) fn matching(encoded: Arc<Encoded>, first: OperationIndex, filter: &Filter) -> Option<Self> {
        let Subjects { texts, operations } = &encoded.subjects;
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for (_, subject, range) in &operations[operations.partition_point(|(index, ..)| *index < first)..] {
            if filter.matches(&texts[subject.clone()]) {
                match ranges.last_mut() {
                    Some(last) if last.end == range.start => last.end = range.end,
                    _ => ranges.push(range.clone()),
                }
            }
        }
        let span = Span {
            first,
            bytes: ranges.iter().map(Range::len).sum(),
            ..encoded.span
        };
        (span.bytes > 0).then(|| Self {
            encoded,
            ranges,
            span,
        })
    }

    /// The encoded operations.
    pub(super) fn slices(&self) -> impl Iterator<Item = &[u8]> {
        self.ranges.iter().map(|range| &self.encoded.bytes[range.clone()])
    }
}

/// The operations for one message from the committed operation `first` on, at least one.
pub(super) async fn fetch(
    handle: &Handle,
    first: OperationIndex,
    to: OperationIndex,
) -> Result<Vec<Operation>, Status> {
    let fetched = handle.fetch(first, to, MESSAGE_BYTES).await;
    match fetched.map_err(|Stopping| wire::stopping())? {
        Ok((operations, _)) if operations.is_empty() => Err(wire::stopping()),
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
            .range(..=first)
            .next_back()
            .filter(|_| self.cluster == cluster)
            .map(|(_, encoded)| Arc::clone(encoded))
    }

    fn add(&mut self, cluster: Option<ClusterId>, encoded: Arc<Encoded>) {
        if self.cluster != cluster {
            *self = Self {
                cluster,
                ..Self::default()
            };
        }
        self.bytes += encoded.room.permit.num_permits();
        let replaced = self.by_first.insert(encoded.span.first, encoded);
        debug_assert!(replaced.is_none(), "only one watch reads at a time");
        while (self.bytes > RECENT_BYTES || self.by_first.len() > RECENT_MAX)
            && let Some((_, oldest)) = self.by_first.pop_first()
        {
            self.bytes -= oldest.room.permit.num_permits();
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
