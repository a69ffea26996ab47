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

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use http_body::Frame;
    use http_body_util::StreamBody;
    use raftlog_net::listener::CoalescingSocket;
    use tokio_stream::StreamExt as _;
    use tokio_util::io::InspectWriter;
    use tonic::codegen::http::{HeaderMap, Request};

    use super::*;

    /// Sends a response with these frames through a pipe of this capacity. Returns its body at the client, and the server's last write.
    async fn exchange(frames: Vec<Frame<Bytes>>, capacity: usize) -> (h2::RecvStream, Arc<Mutex<Vec<u8>>>) {
        let (near, far) = tokio::io::duplex(capacity);
        let last_write = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&last_write);
        let far = InspectWriter::new(far, move |bytes: &[u8]| {
            *recorded.lock().unwrap() = bytes.to_vec();
        });
        let frames = tokio_stream::iter(frames).chain(tokio_stream::pending());
        let response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Status>))));
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(CoalescingSocket::new(far)).await.unwrap();
            let (_, respond) = connection.accept().await.unwrap().unwrap();
            tokio::spawn(send(std::future::ready(Ok(response)), None, respond));
            connection.accept().await;
        });
        let (mut client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let request = Request::get("http://node/").body(()).unwrap();
        let ends_stream = true;
        let (response, _) = client.send_request(request, ends_stream).unwrap();
        (response.await.unwrap().into_body(), last_write)
    }

    #[tokio::test]
    async fn short_response_leaves_in_one_write_with_its_trailers() {
        let data = Bytes::from(vec![7; 2_000]);
        let frames = vec![Frame::data(data.clone()), Frame::trailers(HeaderMap::new())];
        let (mut body, last_write) = exchange(frames, 1 << 20).await;
        assert_eq!(body.data().await.unwrap().unwrap(), data);
        assert!(body.trailers().await.unwrap().is_some());
        assert!(last_write.lock().unwrap().len() > data.len());
    }

    /// Fails if a later version of h2 no longer flushes as `CoalescingSocket` expects.
    #[tokio::test]
    async fn frames_of_an_open_stream_leave_in_order_also_through_a_full_socket() {
        let pieces = [(1, 9_000), (2, 9_000), (3, 10), (4, 16 << 10), (5, 2_000)];
        let pieces = pieces.map(|(byte, length)| Bytes::from(vec![byte; length]));
        for capacity in [100, 1 << 20] {
            let receiving = async {
                let (mut body, _) = exchange(pieces.clone().map(Frame::data).into(), capacity).await;
                for piece in &pieces {
                    assert_eq!(body.data().await.unwrap().unwrap(), *piece);
                }
            };
            tokio::time::timeout(Duration::from_secs(30), receiving)
                .await
                .unwrap();
        }
    }
}
