//! Serves `OperationLog` on the node's port for clients, by relaying its calls to the node's own replicator.
//!
//! The replicator trusts its node, so callers of [`Relay`] must have checked the permission `read`, as the guard of the port does. The
//! replicator's places and budgets apply to relayed calls as to its own. In addition, `places` bounds the calls in this process, and
//! `pump` the memory of each. `upstream` has the connections, `service` is the gRPC side, and `http` that of the HTTP API.

mod http;
mod places;
mod pump;
mod service;
mod upstream;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BufMut as _;
use prometheus_client::registry::Registry;
use prost::Message;
use raftlog_access::Guard;
use raftlog_proto::v1::{GetLogStatusResponse, ReadRequest, WatchRequest};
use raftlog_proto::{error, reason};
use replicate_log::relayed::{MEMBER, UNCHECKED};
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue};
use tonic::{Code, Status};

use crate::handle::Handle;
use crate::lifecycle::Lifecycle;
pub(crate) use places::CALLS_MAX;
use places::{Kind, Place, Places};
pub(crate) use service::RelayServer;
pub(crate) use upstream::Upstream;
use upstream::{Answer, Lane};

/// Length of the prefix of a gRPC message: a flag for compression, and the length of the message.
const PREFIX_BYTES: usize = 5;

/// The relay. Clones share it.
#[derive(Clone)]
pub(crate) struct Relay {
    upstream: Upstream,
    places: Arc<Places>,
    core: Handle,
    guard: Guard,
    lifecycle: Lifecycle,
}

/// What the relay needs to know about the caller.
#[derive(Debug, Clone, Default)]
pub(crate) struct Client {
    /// Identifies its connection.
    pub(crate) address: Option<SocketAddr>,
    /// Its `grpc-timeout`. No other metadata of a client reach the replicator.
    pub(crate) timeout: Option<HeaderValue>,
}

impl Relay {
    /// `connections_max` is the limit of the port.
    pub(crate) fn new(
        upstream: Upstream,
        core: Handle,
        guard: Guard,
        lifecycle: Lifecycle,
        connections_max: usize,
    ) -> Self {
        Self {
            upstream,
            places: Arc::new(Places::new(connections_max)),
            core,
            guard,
            lifecycle,
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        self.places.register(registry);
    }

    /// The body of the gRPC response, as the replicator has encoded it. [`tonic::Streaming`] can decode it.
    pub(crate) async fn watch(&self, client: Client, request: &WatchRequest) -> Result<Body, Status> {
        let kind = match (request.archiver, request.until_current) {
            (true, _) => Kind::Archiver,
            (false, true) => Kind::Finite,
            (false, false) => Kind::Following,
        };
        self.stream("Watch", kind, client, request).await
    }

    /// Like [`Relay::watch`].
    pub(crate) async fn read(&self, client: Client, request: &ReadRequest) -> Result<Body, Status> {
        let kind = if request.to_index == request.from_index.max(1) {
            Kind::Single
        } else {
            Kind::Finite
        };
        self.stream("Read", kind, client, request).await
    }

    pub(crate) async fn log_status(&self, client: Client) -> Result<GetLogStatusResponse, Status> {
        let mut answer = self.call("GetLogStatus", Lane::Wide, client, &()).await?;
        // It is far smaller than the window, which is not reopened and so bounds it.
        let mut bytes = Vec::new();
        while let Some(data) = answer.data().await? {
            bytes.extend_from_slice(&data);
        }
        let trailers = answer.trailers().await?;
        if let Some(status) = Status::from_header_map(&trailers).filter(|status| status.code() != Code::Ok) {
            return Err(status);
        }
        let message = bytes.get(PREFIX_BYTES..).unwrap_or_default();
        GetLogStatusResponse::decode(message).map_err(|error| upstream::no_replicator(&error.to_string()))
    }

    async fn stream(
        &self,
        method: &str,
        kind: Kind,
        client: Client,
        request: &impl Message,
    ) -> Result<Body, Status> {
        let place = self.places.take(kind, client.address)?;
        self.stream_at(Arc::new(place), method, client, request).await
    }

    async fn stream_at(
        &self,
        place: Arc<Place>,
        method: &str,
        client: Client,
        request: &impl Message,
    ) -> Result<Body, Status> {
        let answer = self.call(method, place.lane(), client, request).await?;
        Ok(pump::start(answer, place, self.lifecycle.drain.clone()))
    }

    async fn call(
        &self,
        method: &str,
        lane: Lane,
        client: Client,
        request: &impl Message,
    ) -> Result<Answer, Status> {
        let mut metadata = HeaderMap::new();
        metadata.insert(MEMBER, self.core.published().member_id.get().into());
        if !self.guard.has_rules() {
            metadata.insert(UNCHECKED, HeaderValue::from_static("1"));
        }
        if let Some(timeout) = client.timeout {
            metadata.insert("grpc-timeout", timeout);
        }
        let encoded = request.encode_to_vec();
        let mut message = Vec::with_capacity(PREFIX_BYTES + encoded.len());
        message.put_u8(0);
        message.put_u32(u32::try_from(encoded.len()).expect("the size of requests is limited"));
        message.extend(encoded);
        tokio::select! {
            answer = self.upstream.call(lane, method, metadata, message.into()) => answer,
            () = self.lifecycle.drain.cancelled() => Err(stopping()),
        }
    }
}

fn stopping() -> Status {
    error::status(
        Code::Unavailable,
        reason::STOPPING,
        "this node is stopping; continue at another node",
    )
}
