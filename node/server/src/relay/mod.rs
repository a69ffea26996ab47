//! Serves `OperationLog` on the node's port for clients, by relaying its calls to the node's own replicator.
//!
//! The replicator trusts its node, so callers of [`LogReadRelay`] must have checked the request, which gives them its [`AuthorizedReadScope`]. The
//! replicator's slots and budgets apply to relayed calls as to its own. The node has slots too, because the replicator frees its slot when
//! it has sent everything, and does not see the connections of the node's clients. `pump` bounds the memory of each call, `upstream` has
//! the connections, `loads` carries short reads of subjects, and `service` is the gRPC side.

mod loads;
mod pump;
mod service;
mod upstream;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use prost::Message;
use raftlog_access::{AccessGuard, AuthorizedReadScope};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_net::budget::{ClientFairnessKey, MemoryBudget};
use raftlog_net::streams::grpc::prefix;
use raftlog_net::streams::{
    BackpressuredHttpBodyWriter, StreamLimitError, StreamLimiter, StreamSlot, StreamSlotKind,
};
use raftlog_proto::v1::{GetLogStatusRequest, GetLogStatusResponse, ReadRequest};
use raftlog_proto::{error, reason};
use raftlog_replicate_log::relayed::{CLIENT, LIMITED, LIMITED_READ_ONE, MEMBER, READ_INDEX, UNCHECKED};
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue};
use tonic::{Code, Status};

use crate::handle::NodeCoreHandle;
use crate::lifecycle::ShutdownTokens;
use loads::RelayedReadBatcher;
use pump::ReadRelayResponseForwarder;
pub(crate) use service::ReadRelayServer;
pub(crate) use upstream::ReplicatorHttp2Client;
use upstream::{ReadRelayWindowClass, ReplicatorHttp2ResponseBody};

/// Slots for calls of any kind.
const COMMON_SLOTS: u32 = 4_096;
/// The number of all slots.
pub(crate) const CALLS_MAX: u32 = COMMON_SLOTS + StreamLimiter::RESERVED;
/// This many calls at a time use [`ReadRelayWindowClass::Wide`].
const WIDE_MAX: usize = 64;
/// The budget only measures the buffered bytes. It is larger than the flow control windows of all calls together, which are the real limit.
const BUDGET_BYTES: usize = 256 << 20;
/// This many calls at a time ask the core for a read index, so that reads do not fill its queue. The replicator asks for the others.
const READ_INDEX_REQUESTS_MAX: usize = 32;
/// A leader without a lease needs a round to a majority. After this time, which suffices between continents, the call goes on without a read
/// index.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(500);

raftlog_metrics::declare! {
    struct ReadRelayMetrics {
        /// Clients that watch or read operations through this node
        connected: Gauge = "raftlog_node_watchers",
        /// Watches and reads that this node refused because it had too many; its replicator counts its own refusals
        refused: Counter = "raftlog_node_watchers_refused",
        /// Bytes of watches and reads that this node has received from its replicator, and not yet written to their clients
        buffered: Gauge = "raftlog_node_watch_buffer_bytes",
    }
}

/// Relays the reads and watches of clients to this node's replicator. Clones share its state.
#[derive(Clone)]
pub(crate) struct LogReadRelay {
    upstream: ReplicatorHttp2Client,
    slots: Arc<StreamLimiter>,
    wide: Arc<Semaphore>,
    budget: Arc<MemoryBudget>,
    loads: Arc<RelayedReadBatcher>,
    read_index_requests: Arc<Semaphore>,
    metrics: ReadRelayMetrics,
    core: NodeCoreHandle,
    guard: AccessGuard,
    lifecycle: ShutdownTokens,
}

impl LogReadRelay {
    /// `connections_max` is the limit of the port.
    pub(crate) fn new(
        upstream: ReplicatorHttp2Client,
        core: NodeCoreHandle,
        guard: AccessGuard,
        lifecycle: ShutdownTokens,
        connections_max: usize,
    ) -> Self {
        let metrics = ReadRelayMetrics::default();
        Self {
            upstream,
            slots: StreamLimiter::new(
                COMMON_SLOTS,
                connections_max,
                &metrics.connected,
                &metrics.refused,
            ),
            wide: Arc::new(Semaphore::new(WIDE_MAX)),
            budget: MemoryBudget::new(BUDGET_BYTES, &metrics.buffered, &Counter::default()),
            loads: Arc::new(RelayedReadBatcher::new(&metrics.buffered)),
            read_index_requests: Arc::new(Semaphore::new(READ_INDEX_REQUESTS_MAX)),
            metrics,
            core,
            guard,
            lifecycle,
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Takes a slot for a response on the connection from `address`.
    pub(crate) fn slot(
        &self,
        kind: StreamSlotKind,
        address: Option<SocketAddr>,
        client: ClientFairnessKey,
    ) -> Result<Arc<StreamSlot>, Status> {
        self.slots.take_for(kind, address, client).map_err(|full| {
            let here = match full {
                StreamLimitError::Common(_) => " through this node",
                StreamLimitError::Results | StreamLimitError::Connections(_) => "",
            };
            let message = format!("{full}{here}; try again later, or ask another node or a replicator");
            error::status(Code::ResourceExhausted, reason::BACKPRESSURE, message)
        })
    }

    async fn log_status(
        &self,
        visibility: AuthorizedReadScope,
        request: GetLogStatusRequest,
        timeout: Option<&HeaderValue>,
    ) -> Result<GetLogStatusResponse, Status> {
        let response = self
            .call(
                "GetLogStatus",
                visibility,
                ClientFairnessKey::default(),
                ReadRelayWindowClass::Wide,
                &request,
                metadata_with(timeout),
            )
            .await?;
        response.into_message(&mut self.budget.share()).await
    }

    /// The body of the response to `Read`.
    pub(crate) async fn read_body(
        &self,
        visibility: AuthorizedReadScope,
        slot: &Arc<StreamSlot>,
        request: &ReadRequest,
        timeout: Option<&HeaderValue>,
    ) -> Result<Body, Status> {
        if let Some(body) = self.try_load(visibility, slot, request).await? {
            return Ok(body);
        }
        let mut metadata = metadata_with(timeout);
        if !request.allow_stale
            && let Some(index) = self.read_index().await
        {
            metadata.insert(READ_INDEX, index.0.into());
        }
        self.stream_with("Read", visibility, slot, request, metadata)
            .await
    }

    /// An index that spares the replicator its request for a read index. All reads of the call must have arrived by now.
    async fn read_index(&self) -> Option<OperationIndex> {
        let index = self.within_request_limits(self.core.read_index()).await;
        index.filter(|_| self.replicator_is_connected())
    }

    /// Runs a request to the core within the limits on the number and the duration of such requests.
    async fn within_request_limits(
        &self,
        request: impl Future<Output = Option<OperationIndex>>,
    ) -> Option<OperationIndex> {
        let _permit = self.read_index_requests.try_acquire().ok()?;
        tokio::time::timeout(READ_INDEX_TIMEOUT, request).await.ok()?
    }

    /// On a leader, its term and what [`Self::read_index`] is likely to return. No read may get a result before [`Self::confirm_leader`].
    fn unconfirmed_read_index(&self) -> Option<(Term, OperationIndex)> {
        self.core
            .leader_commit()
            .with_term()
            .filter(|_| self.replicator_is_connected())
    }

    /// A replicator whose log the node has not accepted yet must serve no linearizable read.
    fn replicator_is_connected(&self) -> bool {
        self.core.published().replicator.connected
    }

    /// Whether this node still led in that term after this call began. The core then reports its commit index to the replicator without
    /// the usual delay.
    async fn confirm_leader(&self, term: Term) -> bool {
        let confirmed = self
            .within_request_limits(self.core.confirmed_commit_index())
            .await;
        let current = self.core.leader_commit().with_term();
        confirmed.is_some() && current.is_some_and(|(current, _)| current == term)
    }

    /// The body of the response to `Watch` or `ListSubjects`, as the replicator has encoded it.
    pub(crate) async fn stream(
        &self,
        method: &str,
        visibility: AuthorizedReadScope,
        slot: &Arc<StreamSlot>,
        request: &impl Message,
        timeout: Option<&HeaderValue>,
    ) -> Result<Body, Status> {
        self.stream_with(method, visibility, slot, request, metadata_with(timeout))
            .await
    }

    async fn stream_with(
        &self,
        method: &str,
        visibility: AuthorizedReadScope,
        slot: &Arc<StreamSlot>,
        request: &impl Message,
        metadata: HeaderMap,
    ) -> Result<Body, Status> {
        let wide = Arc::clone(&self.wide).try_acquire_owned().ok();
        let lane = if wide.is_some() {
            ReadRelayWindowClass::Wide
        } else {
            ReadRelayWindowClass::Narrow
        };
        let response = self
            .call(method, visibility, slot.client(), lane, request, metadata)
            .await?;
        let (writer, body) = BackpressuredHttpBodyWriter::open(Some(Arc::clone(slot)));
        let drain = self.lifecycle.drain.clone();
        slot.spawn(
            ReadRelayResponseForwarder::new(writer, &self.budget, wide).run(response, async move {
                drain.cancelled().await;
                stopping()
            }),
        );
        Ok(Body::new(body))
    }

    async fn call(
        &self,
        method: &str,
        visibility: AuthorizedReadScope,
        client: ClientFairnessKey,
        lane: ReadRelayWindowClass,
        request: &impl Message,
        mut metadata: HeaderMap,
    ) -> Result<ReplicatorHttp2ResponseBody, Status> {
        let method = match visibility {
            AuthorizedReadScope::Full => method,
            AuthorizedReadScope::Limited => &format!("{LIMITED}{method}"),
            AuthorizedReadScope::LimitedToOne => LIMITED_READ_ONE,
        };
        metadata.insert(MEMBER, self.core.published().member_id.get().into());
        metadata.insert(CLIENT, client.0.into());
        if !self.guard.has_rules() {
            metadata.insert(UNCHECKED, HeaderValue::from_static("1"));
        }
        let encoded = request.encode_to_vec();
        let message = [&prefix(encoded.len())[..], &encoded].concat();
        tokio::select! {
            response = self.upstream.call(lane, method, metadata, message.into()) => response,
            () = self.lifecycle.drain.cancelled() => Err(stopping()),
        }
    }
}

/// Metadata with the client's `grpc-timeout`. No other metadata of a client reach the replicator.
fn metadata_with(timeout: Option<&HeaderValue>) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    if let Some(timeout) = timeout {
        metadata.insert("grpc-timeout", timeout.clone());
    }
    metadata
}

fn stopping() -> Status {
    error::status(
        Code::Unavailable,
        reason::STOPPING,
        "this node is stopping; continue at another node",
    )
}
