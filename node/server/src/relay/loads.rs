//! Carries [loads](raftlog_net::streams::loads) to the replicator in calls of `ReadMany`: those of a client's own `ReadMany`, and concurrent
//! calls of `Read` by any clients that may see the same hashes.
//!
//! The node receives each response at once and as a whole, so a slow client holds neither a call nor the replicator's memory. No load joins
//! a call that has its read index. Deadlines stay at the node, whose server ends a call at its deadline.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prost::Message as _;
use raftlog_access::{AuthorizedReadScope, ReadAuthorizer};
use raftlog_model::ids::OperationIndex;
use raftlog_net::budget::{ClientFairnessKey, MemoryBudget, MemoryBudgetReservation};
use raftlog_net::streams::StreamSlot;
use raftlog_net::streams::loads::{EncodedReadOutcome, EncodedReadOutcomes, LOADS_MAX, is_load};
use raftlog_proto::READ_MANY_REQUEST_BYTES_MAX;
use raftlog_proto::v1::{ReadManyRequest, ReadRequest};
use raftlog_replicate_log::relayed::READ_INDEX;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::HeaderMap;

use super::upstream::{ReadRelayWindowClass, no_replicator};
use super::{LogReadRelay, stopping};

/// Maximum number of calls of `ReadMany` at the replicator. Each response has about 1 MiB at most.
const CALLS_MAX: usize = 32;
/// Loads that wait longer for one of these calls become streams, because a lagging replicator keeps each call for seconds.
const CALL_WAIT_MAX: Duration = Duration::from_millis(500);
/// The budget for long responses that wait for their clients.
const UNWRITTEN_BYTES_MAX: usize = 16 << 20;
/// The tag and the length of a read in a request.
const READ_FRAMING_BYTES: usize = 3;
/// A longer request of `Read` is not combined with others, so that every call stays within its limit.
const COMBINED_READ_BYTES_MAX: usize = READ_MANY_REQUEST_BYTES_MAX / LOADS_MAX - READ_FRAMING_BYTES;

/// The queues and limits of relayed loads.
pub(super) struct RelayedReadBatcher {
    calls: Semaphore,
    unwritten: Arc<MemoryBudget>,
    with_hashes: Mutex<Vec<QueuedRelayedRead>>,
    without_hashes: Mutex<Vec<QueuedRelayedRead>>,
}

/// A call of `Read` that waits for the next `ReadMany`. It keeps its slot, so the slots bound the queues.
struct QueuedRelayedRead {
    request: ReadRequest,
    slot: Arc<StreamSlot>,
    response: oneshot::Sender<Result<Option<Body>, Status>>,
}

impl RelayedReadBatcher {
    pub(super) fn new(buffered: &Gauge) -> Self {
        Self {
            calls: Semaphore::new(CALLS_MAX),
            unwritten: MemoryBudget::new(UNWRITTEN_BYTES_MAX, buffered, &Counter::default()),
            with_hashes: Mutex::default(),
            without_hashes: Mutex::default(),
        }
    }

    /// The permission for a call, unless all calls stay in use for too long.
    async fn call_permit(&self) -> Option<SemaphorePermit<'_>> {
        tokio::time::timeout(CALL_WAIT_MAX, self.calls.acquire())
            .await
            .ok()?
            .ok()
    }

    fn queue(&self, visibility: AuthorizedReadScope) -> MutexGuard<'_, Vec<QueuedRelayedRead>> {
        let queue = if visibility == AuthorizedReadScope::Full {
            &self.with_hashes
        } else {
            &self.without_hashes
        };
        queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the loads for one call, without those whose clients have gone.
    fn take_queued(&self, visibility: AuthorizedReadScope) -> Vec<QueuedRelayedRead> {
        let mut queue = self.queue(visibility);
        let count = queue.len().min(LOADS_MAX);
        queue
            .drain(..count)
            .filter(|load| !load.response.is_closed())
            .collect()
    }
}

impl LogReadRelay {
    /// The body of the response to a client's `ReadMany`. Only the loads that the client may make reach the replicator.
    pub(crate) async fn read_many_body(
        &self,
        client: &ReadAuthorizer,
        slot: Arc<StreamSlot>,
        reads: Vec<ReadRequest>,
    ) -> Result<Body, Status> {
        let (outcomes, reads) = client.check_many(reads)?;
        let permit = self.loads.call_permit().await;
        let mut share = self.budget.share();
        let loaded = self
            .call_read_many(permit.as_ref(), client.visibility(), reads, &mut share)
            .await?;
        Ok(outcomes.into_body(loaded, slot, &self.loads.unwritten).await)
    }

    /// The whole response to a `Read`, unless that needs a call of its own.
    pub(super) async fn try_load(
        &self,
        visibility: AuthorizedReadScope,
        slot: &Arc<StreamSlot>,
        request: &ReadRequest,
    ) -> Result<Option<Body>, Status> {
        // A stale read must not wait for the read index of others.
        let is_combinable =
            is_load(request) && !request.allow_stale && request.encoded_len() <= COMBINED_READ_BYTES_MAX;
        if !is_combinable {
            return Ok(None);
        }
        let (response, received) = oneshot::channel();
        let load = QueuedRelayedRead {
            request: request.clone(),
            slot: Arc::clone(slot),
            response,
        };
        self.enqueue(visibility, load);
        received.await.map_err(|_| stopping())?
    }

    /// Queues a load. The first load of each call starts the task that makes it.
    fn enqueue(&self, visibility: AuthorizedReadScope, load: QueuedRelayedRead) {
        let mut queue = self.loads.queue(visibility);
        if queue.len().is_multiple_of(LOADS_MAX) {
            tokio::spawn(self.clone().serve_queued(visibility));
        }
        queue.push(load);
    }

    async fn serve_queued(self, visibility: AuthorizedReadScope) {
        // The requests that have arrived on any connection join the queue meanwhile.
        tokio::task::yield_now().await;
        let permit = self.loads.call_permit().await;
        let mut queued = self.loads.take_queued(visibility);
        let reads = queued
            .iter_mut()
            .map(|load| std::mem::take(&mut load.request))
            .collect();
        let mut share = self.budget.share();
        let outcomes = match self
            .call_read_many(permit.as_ref(), visibility, reads, &mut share)
            .await
        {
            Ok(outcomes) => outcomes,
            Err(status) => vec![EncodedReadOutcome::failed(&status); queued.len()],
        };
        for (load, outcome) in queued.into_iter().zip(outcomes) {
            let body = outcome.into_body(load.slot, &self.loads.unwritten).await;
            // The client may have gone.
            let _ = load.response.send(body);
        }
    }

    /// Returns an outcome for each read. `share` measures their bytes.
    async fn call_read_many(
        &self,
        permit: Option<&SemaphorePermit<'_>>,
        visibility: AuthorizedReadScope,
        reads: Vec<ReadRequest>,
        share: &mut MemoryBudgetReservation,
    ) -> Result<Vec<EncodedReadOutcome>, Status> {
        if reads.is_empty() || permit.is_none() {
            return Ok(vec![EncodedReadOutcome::needs_stream(); reads.len()]);
        }
        let needs_index = reads.iter().any(|read| !read.allow_stale);
        let request = ReadManyRequest { reads };
        let mut read_index = None;
        if let Some((term, index)) = self.unconfirmed_read_index().filter(|_| needs_index) {
            // The replicator reads during the round to a majority. If that fails, its response is discarded.
            let confirmed = async { self.confirm_leader(term).await.then_some(()).ok_or(()) };
            let loaded = async { Ok(self.load(visibility, &request, Some(index), share).await) };
            if let Ok(((), outcomes)) = tokio::try_join!(confirmed, loaded) {
                return outcomes;
            }
        } else if needs_index {
            read_index = self.read_index().await;
        }
        self.load(visibility, &request, read_index, share).await
    }

    async fn load(
        &self,
        visibility: AuthorizedReadScope,
        request: &ReadManyRequest,
        read_index: Option<OperationIndex>,
        share: &mut MemoryBudgetReservation,
    ) -> Result<Vec<EncodedReadOutcome>, Status> {
        let mut metadata = HeaderMap::new();
        if let Some(index) = read_index {
            metadata.insert(READ_INDEX, index.0.into());
        }
        let client = ClientFairnessKey::default();
        let lane = ReadRelayWindowClass::Wide;
        let response = self
            .call("ReadMany", visibility, client, lane, request, metadata)
            .await?;
        let response: EncodedReadOutcomes = response.into_message(share).await?;
        if response.outcomes.len() != request.reads.len() {
            return Err(no_replicator(
                "its response does not have an outcome for each read",
            ));
        }
        Ok(response.outcomes)
    }
}
