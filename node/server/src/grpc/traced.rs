//! The spans of calls that submit operations or change consumers. A call runs in the context of its span, where the forwarder and the
//! handle of the core find it.

use std::task::{Context, Poll};

use http_body_util::BodyExt as _;
use raftlog_proto::{error, reason};
use raftlog_trace::{Kind, Span, TraceContext};
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::Service;

const METHODS: [&str; 14] = [
    "Append",
    "SubmitClientRequest",
    "SubmitMany",
    "SubmitStream",
    "DeclareConsumer",
    "DeleteConsumer",
    "Pull",
    "Acknowledge",
    "RetryQueues",
    "DropOperations",
    "ResetConsumer",
    "PauseConsumer",
    "ResumeConsumer",
    "Redeliver",
];

/// A service whose [`METHODS`] are traced.
#[derive(Clone)]
pub(crate) struct TracedGrpcService<S>(pub(crate) S);

impl<S: NamedService> NamedService for TracedGrpcService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, E: 'static> Service<Request<Body>> for TracedGrpcService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = E, Future = BoxFuture<Response<Body>, E>>,
{
    type Response = Response<Body>;
    type Error = E;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), E>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> S::Future {
        let Some(span) = start(&request) else {
            return self.0.call(request);
        };
        let call = raftlog_trace::scope(Some(span.context().clone()), self.0.call(request));
        Box::pin(async move { Ok(end_with_response(span, call.await?)) })
    }
}

fn start(request: &Request<Body>) -> Option<Span> {
    if !raftlog_trace::is_on() {
        return None;
    }
    let name = request.uri().path().trim_start_matches('/');
    let (service, method) = name
        .split_once('/')
        .filter(|(_, method)| METHODS.contains(method))?;
    let mut span = Span::start(
        name,
        Kind::Server,
        TraceContext::from_headers(request.headers()).as_ref(),
    )?;
    span.text("rpc.system", "grpc");
    span.text("rpc.service", service);
    span.text("rpc.method", method);
    Some(span)
}

/// Ends the span with the status of the call, which is in the headers after an early error, and otherwise in the trailers.
fn end_with_response(span: Span, response: Response<Body>) -> Response<Body> {
    let mut span = Some(span);
    end(&mut span, response.headers());
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            if let Some(trailers) = frame.trailers_ref() {
                end(&mut span, trailers);
            }
            frame
        }))
    })
}

fn end(span: &mut Option<Span>, headers: &HeaderMap) {
    if let Some(status) = Status::from_header_map(headers)
        && let Some(mut span) = span.take()
    {
        span.number("rpc.grpc.status_code", status.code() as u64);
        match status.code() {
            Code::Ok => span.succeed(),
            _ => fail(span, &status),
        }
    }
}

/// Ends the span of a call that has failed. A collector gets no message that may contain the error of an executor.
pub(crate) fn fail(span: Span, status: &Status) {
    match error::reason_of(status).as_deref() {
        Some(quoting @ (reason::NOT_EXECUTED | reason::BACKPRESSURE)) => span.fail(quoting),
        _ => span.fail(status.message()),
    }
}
