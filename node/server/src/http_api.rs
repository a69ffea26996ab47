//! The services of this node for the HTTP API.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use raftlog_access::{AuthorizedReadScope, CallerIdentity, ReadAuthorizer};
use raftlog_http_api::{HttpApiBackend, HttpCaller, ReplicatorReadBackend};
use raftlog_net::budget::MemoryBudgetReservation;
use raftlog_net::streams::{self, StreamSlot};
use raftlog_proto::v1;
use raftlog_proto::v1::{consumer_answer, consumer_call};
use raftlog_trace::{Kind, Span, TraceContext};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Request, Status};

use crate::grpc::consumers::ConsumerRouter;
use crate::grpc::erasures::ErasureService;
use crate::grpc::operations::OperationsService;
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::submit::AppendRpcRequest;
use crate::grpc::traced;
use crate::relay::LogReadRelay;
use crate::telemetry::probe::NodeMonitoringEndpoints;

pub(crate) struct NodeHttpBackend {
    pub(crate) operations: OperationsService,
    pub(crate) consumers: Arc<ConsumerRouter>,
    pub(crate) erasures: ErasureService,
    pub(crate) relay: LogReadRelay,
    pub(crate) probe: Arc<NodeMonitoringEndpoints>,
}

#[tonic::async_trait]
impl HttpApiBackend for NodeHttpBackend {
    async fn append(
        &self,
        client: HttpCaller<'_>,
        request: v1::AppendRequest,
        timeout: Duration,
    ) -> Result<Vec<v1::SubmissionOutcome>, Status> {
        let span = span(client);
        let context = span.as_ref().map(|span| span.context().clone());
        let submitting = pin!(self.submit(client, request, timeout));
        let appended = raftlog_trace::scope(context, submitting).await;
        match (span, &appended) {
            (None, _) => {}
            (Some(span), Ok(response)) => match &response.outcomes[..] {
                [only] if !only.error_reason.is_empty() => span.fail(&only.error_reason),
                _ => span.succeed(),
            },
            (Some(span), Err(status)) => traced::fail(span, status),
        }
        appended.map(|response| response.outcomes)
    }

    async fn open_session(
        &self,
        client: HttpCaller<'_>,
        timeout: Duration,
    ) -> Result<v1::OpenSessionResponse, Status> {
        self.submit(client, v1::OpenSessionRequest {}, timeout).await
    }

    async fn query(&self, request: v1::QueryRequest, timeout: Duration) -> Result<v1::QueryResponse, Status> {
        self.operations.log("Query");
        self.operations.timed_query(request, Some(timeout)).await
    }

    async fn consumers(
        &self,
        client: HttpCaller<'_>,
        request: consumer_call::Request,
        timeout: Duration,
    ) -> Result<(consumer_answer::Response, MemoryBudgetReservation), Status> {
        let origin = self.origin(client, timeout)?;
        let span = span(client);
        let context = span.as_ref().map(|span| span.context().clone());
        let answer = raftlog_trace::scope(context, pin!(self.consumers.call(request, &origin))).await;
        let answer = answer.and_then(|(answer, share)| Ok((answer.decode()?, share)));
        match (span, &answer) {
            (None, _) => {}
            (Some(span), Ok(_)) => span.succeed(),
            (Some(span), Err(status)) => traced::fail(span, status),
        }
        answer
    }

    async fn erase(
        &self,
        client: HttpCaller<'_>,
        request: v1::EraseRequest,
        timeout: Duration,
    ) -> Result<v1::EraseResponse, Status> {
        self.erasures.begin(request, &self.origin(client, timeout)?).await
    }

    async fn erasure(
        &self,
        client: HttpCaller<'_>,
        request: v1::GetErasureRequest,
        timeout: Duration,
    ) -> Result<v1::GetErasureResponse, Status> {
        self.erasures
            .progress(request, &self.origin(client, timeout)?)
            .await
    }

    fn status(&self, client: Option<&CallerIdentity>) -> serde_json::Value {
        self.probe.status_for(client)
    }

    fn replicator(&self) -> Arc<dyn ReplicatorReadBackend> {
        Arc::new(self.relay.clone())
    }
}

#[tonic::async_trait]
impl ReplicatorReadBackend for LogReadRelay {
    fn slot(
        &self,
        kind: streams::StreamSlotKind,
        address: Option<SocketAddr>,
        client: raftlog_net::budget::ClientFairnessKey,
    ) -> Result<Arc<StreamSlot>, Status> {
        LogReadRelay::slot(self, kind, address, client)
    }

    async fn read(
        &self,
        slot: &Arc<StreamSlot>,
        visibility: AuthorizedReadScope,
        request: &v1::ReadRequest,
    ) -> Result<Body, Status> {
        self.read_body(visibility, slot, request, None).await
    }

    async fn read_many(
        &self,
        slot: &Arc<StreamSlot>,
        client: &ReadAuthorizer,
        reads: Vec<v1::ReadRequest>,
    ) -> Result<Body, Status> {
        self.read_many_body(client, Arc::clone(slot), reads).await
    }

    async fn watch(
        &self,
        slot: &Arc<StreamSlot>,
        visibility: AuthorizedReadScope,
        request: &v1::WatchRequest,
    ) -> Result<Body, Status> {
        self.stream("Watch", visibility, slot, request, None).await
    }

    async fn list_subjects(
        &self,
        slot: &Arc<StreamSlot>,
        visibility: AuthorizedReadScope,
        request: &v1::ListSubjectsRequest,
    ) -> Result<Body, Status> {
        self.stream("ListSubjects", visibility, slot, request, None).await
    }
}

impl NodeHttpBackend {
    fn origin(&self, client: HttpCaller<'_>, timeout: Duration) -> Result<RequestCallerInfo, Status> {
        let mut origin =
            RequestCallerInfo::of(&request((), client), self.operations.core.published().member_id)?;
        origin.from = client.address;
        origin.time = Some((Instant::now(), timeout));
        Ok(origin)
    }

    async fn submit<C: AppendRpcRequest>(
        &self,
        client: HttpCaller<'_>,
        call: C,
        timeout: Duration,
    ) -> Result<C::Response, Status> {
        let service = &self.operations;
        service.log(C::METHOD);
        let origin = self.origin(client, timeout)?;
        let response = service.submit(call, &origin).await;
        response.inspect_err(|status| service.metrics.rejected(status))
    }
}

/// The request of a gRPC client with the same identity and limits. No header of the client becomes metadata.
fn request<T>(message: T, client: HttpCaller<'_>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(identity) = client.identity {
        request.extensions_mut().insert(identity.clone());
    }
    if let Some(limits) = client.limits {
        request.extensions_mut().insert(Arc::clone(limits));
    }
    request
}

/// The span of a request that may change something.
fn span(client: HttpCaller<'_>) -> Option<Span> {
    let method = &client.request.method;
    let route = client.route;
    if !raftlog_trace::is_on() || method.is_safe() {
        return None;
    }
    let parent = TraceContext::from_headers(&client.request.headers);
    let mut span = Span::start(&format!("{method} {route}"), Kind::Server, parent.as_ref())?;
    span.text("http.request.method", method.as_str());
    span.text("http.route", route);
    Some(span)
}
