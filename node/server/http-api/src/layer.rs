//! Divides the requests of HTTP/2 between the API and gRPC, whose server has these connections.

use std::task::{Context, Poll};

use axum::http::header::CONTENT_TYPE;
use axum::http::{Request, Response};
use tokio_util::either::Either;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tower::{Layer, Service};

use crate::api::HttpApi;
use crate::http2;

/// The outermost layer of a gRPC server. Without an API, it passes everything on.
#[derive(Clone)]
pub struct HttpApiLayer(pub Option<HttpApi>);

impl<S> Layer<S> for HttpApiLayer {
    type Service = HttpGrpcDispatcher<S>;

    fn layer(&self, grpc: S) -> HttpGrpcDispatcher<S> {
        let api = self.0.clone();
        HttpGrpcDispatcher { api, grpc }
    }
}

/// Dispatches each request to the HTTP API or to the gRPC services.
#[derive(Clone)]
pub struct HttpGrpcDispatcher<S> {
    api: Option<HttpApi>,
    grpc: S,
}

impl<S> Service<Request<Body>> for HttpGrpcDispatcher<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.grpc.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // The API also rejects the gRPC calls of web pages that are not listed.
        let is_for =
            |api: &&HttpApi| !is_grpc(&request) || api.settings().check_origin(request.headers()).is_err();
        let Some(api) = self.api.as_ref().filter(is_for).cloned() else {
            return Either::Left(self.grpc.call(request));
        };
        Either::Right(Box::pin(async move {
            Ok(http2::handle(api, request).await.map(Body::new))
        }))
    }
}

/// Whether a request is for the gRPC server. The path decides wherever it can, because the gRPC server checks the content type itself, and
/// the API accepts any content type.
fn is_grpc(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let has_type = || {
        let content_type = request.headers().get(CONTENT_TYPE);
        content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
    };
    path.starts_with("/raftlog.") || path.starts_with("/grpc.") || !path.starts_with("/v1/") && has_type()
}
