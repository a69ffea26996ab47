//! Sends the response to a request, as fast as the client reads it.

use std::convert::Infallible;
use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::codegen::http::header::CONTENT_LENGTH;
use tonic::{Status, TimeoutExpired};

use crate::grpc::deadline::until;

/// Drops `call` if the client cancels it, or if no response has begun within `timeout`.
pub(super) async fn send(
    call: impl Future<Output = Result<Response<Body>, Infallible>>,
    timeout: Option<Duration>,
    mut respond: SendResponse<Bytes>,
) {
    let deadline = timeout.map(|timeout| tokio::time::Instant::now() + timeout);
    let response = tokio::select! {
        biased;
        response = until(deadline, call) => response,
        _ = poll_fn(|context| respond.poll_reset(context)) => return,
    };
    let Ok(response) =
        response.unwrap_or_else(|| Ok(Status::cancelled(TimeoutExpired(()).to_string()).into_http()));
    let (mut head, body) = response.into_parts();
    let is_empty = body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| !is_empty) {
        head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
    }
    match respond.send_response(Response::from_parts(head, ()), is_empty) {
        Ok(mut stream) => {
            // A response that has failed must not look complete.
            if !is_empty && send_body(body, &mut stream).await.is_none() {
                stream.send_reset(Reason::INTERNAL_ERROR);
            }
        }
        Err(_) => respond.send_reset(Reason::INTERNAL_ERROR),
    }
}

/// Sends the body and its trailers. Returns `None` if the body has failed, or the client has gone.
async fn send_body(mut body: Body, stream: &mut SendStream<Bytes>) -> Option<()> {
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            _ = poll_fn(|context| stream.poll_reset(context)) => return None,
        };
        let data = match frame.transpose().ok()?.map(http_body::Frame::into_data) {
            None => {
                let end_of_stream = true;
                return stream.send_data(Bytes::new(), end_of_stream).ok();
            }
            Some(Err(trailers)) => return stream.send_trailers(trailers.into_trailers().ok()?).ok(),
            Some(Ok(data)) => data,
        };
        // h2 buffers any amount, so a frame waits until the earlier frames are on their way.
        if !data.is_empty() {
            stream.reserve_capacity(1);
            while stream.capacity() == 0 {
                poll_fn(|context| stream.poll_capacity(context)).await?.ok()?;
            }
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last).ok()?;
        if is_last {
            return Some(());
        }
    }
}
