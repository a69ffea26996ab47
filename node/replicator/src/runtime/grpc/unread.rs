//! Limits the memory of large responses that clients have not read yet.
//!
//! A connection takes a whole message at once, however little of it the client reads. So a call needs a slot
//! among the clients that read, and its response is passed on in pieces. The slot is free again when the last
//! piece has been passed on.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;

use crate::runtime::grpc::watchers::{Kind, Reader, Watchers};

/// Maximum size of a piece.
const PIECE_BYTES: usize = 16 << 10;

/// A service whose responses are large.
#[derive(Clone)]
pub(in crate::runtime) struct LargeResponses<S> {
    service: S,
    watchers: Watchers,
}

impl<S> LargeResponses<S> {
    pub(in crate::runtime) fn new(service: S, watchers: Watchers) -> Self {
        Self { service, watchers }
    }
}

impl<S: NamedService> NamedService for LargeResponses<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for LargeResponses<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let reader = match self.watchers.reader(Kind::Results, None) {
            Ok(reader) => reader,
            Err(refused) => return Box::pin(async move { Ok(refused.into_http()) }),
        };
        let response = self.service.call(request);
        Box::pin(async move { Ok(response.await?.map(|body| Body::new(Pieces::new(body, reader)))) })
    }
}

/// A response in pieces.
struct Pieces {
    body: Body,
    /// Was taken from `body`, and is not passed on yet.
    rest: Bytes,
    _reader: Reader,
}

impl Pieces {
    fn new(body: Body, reader: Reader) -> Self {
        Self {
            body,
            rest: Bytes::new(),
            _reader: reader,
        }
    }
}

impl http_body::Body for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.rest = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let length = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use http_body::Body as _;

    use super::*;

    #[tokio::test]
    async fn a_response_keeps_its_slot_until_its_last_piece_is_taken() {
        let watchers = Watchers::new(1, 2);
        let reader = || watchers.reader(Kind::Results, None);
        let mut others: Vec<_> = std::iter::from_fn(|| reader().ok()).collect();
        let text = "0123456789".repeat(5_000);
        let mut pieces = Pieces::new(Body::new(text.clone()), others.pop().unwrap());
        let mut taken = Vec::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut pieces).poll_frame(context)).await {
            let data = frame.unwrap().into_data().unwrap();
            assert!(data.len() <= PIECE_BYTES, "{} bytes", data.len());
            taken.extend_from_slice(&data);
            assert!(reader().is_err());
        }
        assert_eq!(taken, text.as_bytes());
        drop(pieces);
        assert!(reader().is_ok());
        drop(others);
    }
}
