//! Divides the requests of HTTP/2 between the API and gRPC, whose server has these connections.

use std::task::{Context, Poll};

use axum::http::header::CONTENT_TYPE;
use axum::http::{Request, Response};
use tokio_util::either::Either;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tower::{Layer, Service};

use crate::api::Api;
use crate::http2;

/// The outermost layer of a gRPC server. Without an API, it passes everything on.
#[derive(Clone)]
pub struct ApiLayer(pub Option<Api>);

impl<S> Layer<S> for ApiLayer {
    type Service = Dispatch<S>;

    fn layer(&self, grpc: S) -> Dispatch<S> {
        let api = self.0.clone();
        Dispatch { api, grpc }
    }
}

/// The API next to gRPC services.
#[derive(Clone)]
pub struct Dispatch<S> {
    api: Option<Api>,
    grpc: S,
}

impl<S> Service<Request<Body>> for Dispatch<S>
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
        // The API also refuses the gRPC calls of web pages that are not listed.
        let is_for =
            |api: &&Api| !is_grpc(&request) || api.settings().check_origin(request.headers()).is_err();
        let Some(api) = self.api.as_ref().filter(is_for).cloned() else {
            return Either::Left(self.grpc.call(request));
        };
        Either::Right(Box::pin(async move {
            Ok(http2::answer(api, request).await.map(Body::new))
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
