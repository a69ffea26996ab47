//! The services of a node, as the API needs them. The API has checked the client's permission before it calls them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use raftlog_access::{AuthorizedReadScope, CallerIdentity, PrefixAccessLimits, ReadAuthorizer};
use raftlog_net::budget::{self, MemoryBudgetReservation};
use raftlog_net::streams::{StreamSlot, StreamSlotKind};
use raftlog_proto::v1::{self, consumer_answer, consumer_call};
use tonic::Status;
use tonic::body::Body;

/// The services of a node. Their errors are those of gRPC.
#[tonic::async_trait]
pub trait HttpApiBackend: Send + Sync {
    /// Appends independent submissions, as `Append` does.
    async fn append(
        &self,
        client: HttpCaller<'_>,
        request: v1::AppendRequest,
        timeout: Duration,
    ) -> Result<Vec<v1::SubmissionOutcome>, Status>;

    /// Opens a session, as `OpenSession` does.
    async fn open_session(
        &self,
        client: HttpCaller<'_>,
        timeout: Duration,
    ) -> Result<v1::OpenSessionResponse, Status>;

    /// Queries the executor, as `Query` does.
    async fn query(&self, request: v1::QueryRequest, timeout: Duration) -> Result<v1::QueryResponse, Status>;

    /// Makes a call of the service `Consumers`. The share accounts for the memory of the response. The caller keeps it until a budget of the
    /// API has taken over.
    async fn consumers(
        &self,
        client: HttpCaller<'_>,
        request: consumer_call::Request,
        timeout: Duration,
    ) -> Result<(consumer_answer::Response, MemoryBudgetReservation), Status>;

    /// Erases operations, as `Erase` does.
    async fn erase(
        &self,
        client: HttpCaller<'_>,
        request: v1::EraseRequest,
        timeout: Duration,
    ) -> Result<v1::EraseResponse, Status>;

    /// The progress of an erasure, as `GetErasure` returns it.
    async fn erasure(
        &self,
        client: HttpCaller<'_>,
        request: v1::GetErasureRequest,
        timeout: Duration,
    ) -> Result<v1::GetErasureResponse, Status>;

    /// The node's status, as far as this client may see it.
    fn status(&self, client: Option<&CallerIdentity>) -> serde_json::Value;

    /// The node's replicator, from which operations are read.
    fn replicator(&self) -> Arc<dyn ReplicatorReadBackend>;
}

/// The client of a request.
#[derive(Debug, Clone, Copy)]
pub struct HttpCaller<'a> {
    /// `None` while every client may do everything.
    pub identity: Option<&'a CallerIdentity>,
    /// Present if the client may submit only some prefixes. The backend applies them.
    pub limits: Option<&'a Arc<PrefixAccessLimits>>,
    /// The address of its connection.
    pub address: Option<SocketAddr>,
    /// Its request, for the name and the parent of a span.
    pub request: &'a Parts,
    /// The path of the request, with a placeholder for each name.
    pub route: &'a str,
}

/// The node's replicator. A response takes one slot for all its calls, and their bodies keep it.
#[tonic::async_trait]
pub trait ReplicatorReadBackend: Send + Sync {
    /// Takes one of the node's slots for watches and reads, for the connection from `address`.
    fn slot(
        &self,
        kind: StreamSlotKind,
        address: Option<SocketAddr>,
        client: budget::ClientFairnessKey,
    ) -> Result<Arc<StreamSlot>, Status>;

    /// The body of the gRPC response to `Read`.
    async fn read(
        &self,
        slot: &Arc<StreamSlot>,
        visibility: AuthorizedReadScope,
        request: &v1::ReadRequest,
    ) -> Result<Body, Status>;

    /// The body of the gRPC response to `ReadMany`. It checks the client's permission for each read.
    async fn read_many(
        &self,
        slot: &Arc<StreamSlot>,
        client: &ReadAuthorizer,
        reads: Vec<v1::ReadRequest>,
    ) -> Result<Body, Status>;

    /// The body of the gRPC response to `Watch`.
    async fn watch(
        &self,
        slot: &Arc<StreamSlot>,
        visibility: AuthorizedReadScope,
        request: &v1::WatchRequest,
    ) -> Result<Body, Status>;

    /// The body of the gRPC response to `ListSubjects`.
    async fn list_subjects(
        &self,
        slot: &Arc<StreamSlot>,
        visibility: AuthorizedReadScope,
        request: &v1::ListSubjectsRequest,
    ) -> Result<Body, Status>;
}
