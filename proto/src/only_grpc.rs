//! Rejects requests that are not gRPC calls. The generated servers look only at the path, so they would carry out a `GET`, which proxies
//! repeat at will, or a request of the type `text/plain`, which any web page can send.

use std::pin::Pin;
use std::task::{Context, Poll};

use tonic::Code;
use tonic::body::Body;
use tonic::codegen::http::header::{ALLOW, CONTENT_TYPE};
use tonic::codegen::http::{HeaderValue, Method, Request, Response, StatusCode};
use tower::{Layer, Service};

use crate::{error, reason};

/// The outermost layer of every server.
#[derive(Debug, Clone, Copy)]
pub struct OnlyGrpcLayer;

impl<S> Layer<S> for OnlyGrpcLayer {
    type Service = OnlyGrpc<S>;

    fn layer(&self, services: S) -> OnlyGrpc<S> {
        OnlyGrpc(services)
    }
}

/// Services that get only gRPC calls.
#[derive(Debug, Clone)]
pub struct OnlyGrpc<S>(S);

impl<S> Service<Request<Body>> for OnlyGrpc<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Unpin,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let content_type = request.headers().get(CONTENT_TYPE);
        ResponseFuture(if request.method() != Method::POST {
            Err(StatusCode::METHOD_NOT_ALLOWED)
        } else if content_type.is_some_and(|value| is_grpc(value.as_bytes())) {
            Ok(self.0.call(request))
        } else {
            Err(StatusCode::UNSUPPORTED_MEDIA_TYPE)
        })
    }
}

/// The response of the services, or a rejection.
#[derive(Debug)]
pub struct ResponseFuture<F>(Result<F, StatusCode>);

impl<F: Future<Output = Result<Response<Body>, E>> + Unpin, E> Future for ResponseFuture<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        match &mut self.0 {
            Ok(call) => Pin::new(call).poll(context),
            Err(code) => Poll::Ready(Ok(refusal(*code))),
        }
    }
}

/// Whether a content type is `application/grpc`, possibly with a format such as `+proto`, or with parameters.
fn is_grpc(content_type: &[u8]) -> bool {
    let mut parts = content_type.split(|byte| b"+;".contains(byte));
    parts
        .next()
        .is_some_and(|name| name.trim_ascii().eq_ignore_ascii_case(b"application/grpc"))
}

/// The rejection of a request that is no gRPC call. It has an HTTP error status too, because other clients than those of gRPC would take 200
/// for success.
fn refusal(code: StatusCode) -> Response<Body> {
    let message =
        "this port serves only gRPC, which is POST with the content type application/grpc: use a gRPC client";
    let mut response = error::status(Code::InvalidArgument, reason::INVALID_REQUEST, message).into_http();
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static("POST"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_content_types_of_grpc_are_accepted() {
        for (content_type, expected) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("Application/GRPC ; charset=utf-8", true),
            ("application/grpc-web", false),
            ("application/grpc-web+proto", false),
            ("text/plain;application/grpc", false),
            ("", false),
        ] {
            assert_eq!(is_grpc(content_type.as_bytes()), expected, "{content_type}");
        }
    }
}
