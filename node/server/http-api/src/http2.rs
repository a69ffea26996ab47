//! Handles HTTP/2 requests, and reads the rest of a request's body before a rejection is sent. A response that precedes the end of the body
//! is followed by `RST_STREAM(NO_ERROR)`, for which curl 7 drops the response.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use axum::http::Request;
use axum::http::header::DATE;
use axum::response::Response;
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;

use crate::api::{GRPC_TIMEOUT, HttpApi};

/// A rejection waits at most this long for the end of the body, which is discarded.
const DISCARD_MAX: Duration = Duration::from_secs(2);

/// A body that can be read to its end after the API has dropped it.
struct DrainableRequestBody {
    body: Body,
    /// Gets the body if it is dropped before its end.
    unread: Option<oneshot::Sender<Body>>,
}

impl http_body::Body for DrainableRequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for DrainableRequestBody {
    fn drop(&mut self) {
        if let Some(unread) = self.unread.take().filter(|_| !self.body.is_end_stream()) {
            // This fails if the request was cancelled.
            let _ = unread.send(std::mem::replace(&mut self.body, Body::empty()));
        }
    }
}

pub(crate) async fn handle(api: HttpApi, request: Request<Body>) -> Response {
    let (sender, mut receiver) = oneshot::channel();
    // A request with this header is rejected at once. If the rejection waited beyond that timeout, the gRPC server would replace it.
    let unread = (!request.headers().contains_key(&GRPC_TIMEOUT)).then_some(sender);
    let request = request.map(|body| axum::body::Body::new(DrainableRequestBody { body, unread }));
    let mut response = api.handle(request).await;
    if let Ok(mut body) = receiver.try_recv() {
        let discarding = async { while let Some(Ok(_)) = body.frame().await {} };
        let _ = tokio::time::timeout(DISCARD_MAX, discarding).await;
    }
    let date = httpdate::fmt_http_date(SystemTime::now());
    response
        .headers_mut()
        .insert(DATE, date.try_into().expect("a date is ASCII"));
    response
}
