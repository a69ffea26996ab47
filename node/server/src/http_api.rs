//! The services of this node for the HTTP API.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftlog_access::{AuthorizedReadScope, CallerIdentity};
use raftlog_http_api::{HttpApiBackend, HttpCaller, ReplicatorReadBackend};
use raftlog_net::budget::MemoryBudgetReservation;
use raftlog_net::streams::{self, StreamSlot};
use raftlog_proto::v1::{consumer_answer, consumer_call};
use raftlog_proto::{error, reason, v1};
use raftlog_raft::feature::FeatureLevel;
use raftlog_trace::{Kind, Span, TraceContext};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Request, Status};

use crate::grpc::consumers::ConsumerRouter;
use crate::grpc::erasures::ErasureService;
use crate::grpc::operations::OperationsService;
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::submit::append::fail;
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
        submission: v1::AppendSubmission,
        wait_for: v1::WaitFor,
        timeout: Duration,
    ) -> Result<v1::SubmissionOutcome, Status> {
        let span = span(client);
        let context = span.as_ref().map(|span| span.context().clone());
        let submitting = pin!(self.submit(client, submission, wait_for, timeout));
        let appended = raftlog_trace::scope(context, submitting).await;
        match (span, &appended) {
            (None, _) => {}
            (Some(span), Ok(outcome)) if outcome.error_reason.is_empty() => span.succeed(),
            (Some(span), Ok(outcome)) => span.fail(&outcome.error_reason),
            (Some(span), Err(status)) => span.fail(status.message()),
        }
        appended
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
            (Some(span), Err(status)) => span.fail(status.message()),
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

    async fn submit(
        &self,
        client: HttpCaller<'_>,
        submission: v1::AppendSubmission,
        wait_for: v1::WaitFor,
        timeout: Duration,
    ) -> Result<v1::SubmissionOutcome, Status> {
        let service = &self.operations;
        service.log("Append");
        let origin = self.origin(client, timeout)?;
        let lacks_level = service.core.published().feature_level < Some(FeatureLevel::ATTRIBUTES);
        let fallback = plain(&submission).filter(|_| lacks_level);
        let fallback = fallback.map(|data| (data.clone(), Instant::now() + timeout));
        let append = v1::AppendRequest {
            submissions: vec![submission],
            wait_for: wait_for.into(),
            ..Default::default()
        };
        let status = match service.submit(append, &origin).await {
            Ok(mut response) => return response.outcomes.pop().ok_or_else(no_outcome),
            Err(status) => status,
        };
        if let Some((data, deadline)) = fallback
            && error::reason_of(&status).as_deref() == Some(reason::FEATURE_UNAVAILABLE)
        {
            return Box::pin(self.submit_plain(client, data, wait_for, deadline)).await;
        }
        service.metrics.rejected(&status);
        Err(status)
    }

    /// Submits an operation in the form that every feature level supports.
    async fn submit_plain(
        &self,
        client: HttpCaller<'_>,
        operation: Bytes,
        wait_for: v1::WaitFor,
        deadline: Instant,
    ) -> Result<v1::SubmissionOutcome, Status> {
        let message = v1::SubmitClientRequestRequest {
            operation,
            wait_for: wait_for.into(),
            ..Default::default()
        };
        let mut request = request(message, client);
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        let mut outcome = v1::SubmissionOutcome::default();
        match self.operations.unary(request).await {
            Ok(response) => {
                let response = response.into_inner();
                outcome.first_index = response.index;
                outcome.results.push(v1::ExecutionResult {
                    result: response.result,
                    result_available: response.result_available,
                    skipped: response.skipped,
                });
            }
            Err(status) => {
                let Some(index) = error::committed_index_of(&status) else {
                    return Err(status);
                };
                outcome.first_index = index;
                fail(&mut outcome, &status);
            }
        }
        Ok(outcome)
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

/// The data of a submission that needs nothing of feature level 3.
fn plain(submission: &v1::AppendSubmission) -> Option<&Bytes> {
    let [operation] = &submission.operations[..] else {
        return None;
    };
    let is_plain = operation.subject.is_empty()
        && operation.headers.is_empty()
        && submission.conditions.is_empty()
        && submission.idempotency_key.is_empty();
    is_plain.then_some(&operation.data)
}

fn no_outcome() -> Status {
    let message = "the leader has answered without an outcome, so that is unknown";
    error::status(tonic::Code::Aborted, reason::FORWARD_BROKEN, message)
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
