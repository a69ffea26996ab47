//! The last layer before the router. It sees only gRPC calls that have passed access control, so the fast path skips no check of that
//! layer.
//!
//! For the service Operations, it rejects a client if all clients together have too many connections to the port, and lets `intake` read
//! the messages. The most frequent calls then take the *fast path*: a short `SubmitClientRequest` or `Append` is decoded here and passed
//! straight to the service, because tonic's router and codec take a quarter of the leader's time for such a call. All other requests,
//! including every malformed one, go on to the router. A message is [*short*](GrpcMessageReader::peek_short) if it is the only one of its
//! request, has at most 32 KiB, is not compressed, and has arrived in one frame.
//!
//! Calls of the service Consumers go straight to its server, which needs neither router nor codec.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use raftlog_proto::v1;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tower::{Layer, Service, ServiceExt as _};

use crate::grpc::callers;
use crate::grpc::consumers::{self, ConsumersServer};
use crate::grpc::intake::{GrpcMessageReader, GrpcMessageSizePeek, put_message};
use crate::grpc::operations::OperationsService;
use crate::grpc::traced::TracedGrpcService;

const SERVICE: &str = "/raftlog.v1.Operations/";

/// The messages of a `SubmitStream`, in the extensions of a request that has no body any more.
#[derive(Clone)]
pub(crate) struct AppendStreamRequestBody(Arc<Mutex<Option<GrpcMessageReader>>>);

impl AppendStreamRequestBody {
    pub(crate) fn take(&self) -> Option<GrpcMessageReader> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Puts the fast path before the router of a port.
#[derive(Clone)]
pub(crate) struct GrpcFastPathLayer {
    pub(crate) operations: Arc<OperationsService>,
    pub(crate) consumers: TracedGrpcService<ConsumersServer>,
}

impl<S> Layer<S> for GrpcFastPathLayer {
    type Service = GrpcFastPath<S>;

    fn layer(&self, router: S) -> GrpcFastPath<S> {
        let Self {
            operations,
            consumers,
        } = self.clone();
        GrpcFastPath {
            operations,
            consumers,
            router,
        }
    }
}

/// A router with the fast path.
#[derive(Clone)]
pub(crate) struct GrpcFastPath<S> {
    operations: Arc<OperationsService>,
    consumers: TracedGrpcService<ConsumersServer>,
    router: S,
}

impl<S> Service<Request<Body>> for GrpcFastPath<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<Response<Body>, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.router.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let is_plain = !request.headers().contains_key("grpc-encoding") && !raftlog_trace::is_on();
        let Some(method) = request.uri().path().strip_prefix(SERVICE) else {
            if request.uri().path().starts_with(consumers::SERVICE) {
                return self.consumers.call(request);
            }
            return Box::pin(self.router.call(request));
        };
        // The limit of connections is checked before the message is read, so a client cannot avoid it by holding the message back.
        if let Err(status) = callers::admit_connection(request.extensions(), request.headers()) {
            return Box::pin(std::future::ready(Ok(status.into_http())));
        }
        match method {
            "SubmitStream" => {
                let messages = Mutex::new(Some(GrpcMessageReader::of(&mut request)));
                request
                    .extensions_mut()
                    .insert(AppendStreamRequestBody(Arc::new(messages)));
                Box::pin(self.router.call(request))
            }
            // Each method has its own future, so that a call allocates only the size of its own.
            "SubmitClientRequest" if is_plain => {
                Box::pin(self.clone().unary(request, |service, request| async move {
                    encode_result(service.unary::<v1::SubmitClientRequestRequest>(request).await)
                }))
            }
            "Append" if is_plain => Box::pin(self.clone().unary(request, |service, request| async move {
                encode_result(service.unary::<v1::AppendRequest>(request).await)
            })),
            _ => {
                let messages = GrpcMessageReader::of(&mut request);
                Box::pin(
                    self.clone()
                        .route(request, messages, GrpcMessageSizePeek::NotMade),
                )
            }
        }
    }
}

impl<S: Service<Request<Body>, Response = Response<Body>>> GrpcFastPath<S> {
    /// Decodes a short message and passes it to `call`. Any other request goes to the router.
    ///
    /// A long message must not take the fast path: its operation would keep the buffer of the connection for as long as the log has it in
    /// memory. The limits that the codec checks need no check here, because a short `AppendRequest` is too small to exceed them.
    async fn unary<M: Message + Default, F: Future<Output = Response<Body>>>(
        self,
        mut request: Request<Body>,
        call: impl FnOnce(Arc<OperationsService>, tonic::Request<M>) -> F,
    ) -> Result<Response<Body>, S::Error> {
        let mut messages = GrpcMessageReader::of(&mut request);
        let short = match messages.peek_short().await {
            Ok(short) => short,
            Err(status) => return Ok(status.into_http()),
        };
        let check = if short.is_some() {
            GrpcMessageSizePeek::Short
        } else {
            GrpcMessageSizePeek::NotShort
        };
        let Some(message) = short.and_then(|short| M::decode(short).ok()) else {
            return Box::pin(self.route(request, messages, check)).await;
        };
        drop(messages);
        Ok(call(
            self.operations,
            tonic::Request::from_http(request.map(|_| message)),
        )
        .await)
    }

    async fn route(
        self,
        request: Request<Body>,
        messages: GrpcMessageReader,
        check: GrpcMessageSizePeek,
    ) -> Result<Response<Body>, S::Error> {
        match messages
            .into_body(&self.operations.limits.arriving_call_bytes, check)
            .await
        {
            Ok(body) => self.router.oneshot(request.map(|_| body)).await,
            Err(status) => {
                self.operations.metrics.rejected(&status);
                Ok(status.into_http())
            }
        }
    }
}

fn encode_result(result: Result<tonic::Response<impl Message>, Status>) -> Response<Body> {
    result.map_or_else(Status::into_http, |answer| encode_response(answer.get_ref()))
}

fn encode_response(answer: &impl Message) -> Response<Body> {
    let mut data = Vec::new();
    put_message(answer, &mut data);
    with_message(data)
}

/// The successful response with this message, which has its prefix.
pub(super) fn with_message(data: Vec<u8>) -> Response<Body> {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(data)), Frame::trailers(trailers)];
    let frames = tokio_stream::iter(frames.map(Ok::<_, Status>));
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use raftlog_proto::v1::SubmitClientRequestRequest;

    use super::*;

    #[tokio::test]
    async fn response_has_its_message_and_a_status() {
        let message = SubmitClientRequestRequest {
            operation: "xxx".into(),
            ..Default::default()
        };
        let body = encode_response(&message).into_body().collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
        assert_eq!(body.to_bytes(), &b"\0\0\0\0\x05\x0a\x03xxx"[..]);
    }
}
