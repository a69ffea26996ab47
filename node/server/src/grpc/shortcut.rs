//! A shortcut for the most frequent calls: a short `SubmitClientRequest` or `Append` whose message arrives in a single frame. Router,
//! interceptor and codec take a quarter of the leader's time for such a call. All other requests, including every malformed request, pass
//! through them.

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{BufMut as _, Bytes};
use http_body::Frame;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use prost::Message;
use tokio_stream::StreamExt as _;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tower::{Layer, Service, ServiceExt as _};

use crate::grpc::callers;
use crate::grpc::operations::{COPIED_BYTES_MAX, OperationsService};

const SUBMIT: &str = "/raftlog.v1.Operations/SubmitClientRequest";
const APPEND: &str = "/raftlog.v1.Operations/Append";
/// A message begins with a byte that is 0 unless it is compressed, and with its length.
const PREFIX_BYTES: usize = 5;

/// Puts the shortcut before the router of a port.
#[derive(Clone)]
pub(crate) struct ShortcutLayer(pub(crate) Arc<OperationsService>);

impl<S> Layer<S> for ShortcutLayer {
    type Service = Shortcut<S>;

    fn layer(&self, router: S) -> Shortcut<S> {
        let operations = Arc::clone(&self.0);
        Shortcut { operations, router }
    }
}

/// A router with the shortcut.
#[derive(Clone)]
pub(crate) struct Shortcut<S> {
    operations: Arc<OperationsService>,
    router: S,
}

impl<S> Service<Request<Body>> for Shortcut<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<Response<Body>, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.router.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let is_append = request.uri().path() == APPEND;
        if !is_append && request.uri().path() != SUBMIT
            || request.headers().contains_key("grpc-encoding")
            || raftlog_trace::is_on()
        {
            return Box::pin(self.router.call(request));
        }
        // A client that holds back its message is admitted or refused all the same.
        if let Err(status) = callers::check(request.extensions(), request.headers()) {
            return Box::pin(std::future::ready(Ok(status.into_http())));
        }
        let Self { operations, router } = self.clone();
        // Separate futures, so that neither call allocates the size of both.
        if is_append {
            return Box::pin(async move {
                let Some(message) = take_message(request.body_mut()).await else {
                    return Box::pin(router.oneshot(request)).await;
                };
                let request = tonic::Request::from_http(request.map(|_| message));
                Ok(answer(operations.append_unary(request).await))
            });
        }
        Box::pin(async move {
            let Some(message) = take_message(request.body_mut()).await else {
                return Box::pin(router.oneshot(request)).await;
            };
            let request = tonic::Request::from_http(request.map(|_| message));
            Ok(answer(operations.submit_unary(request).await))
        })
    }
}

/// The message, if the first frame contains it and nothing follows. Otherwise, `body` yields the same data and errors as before.
async fn take_message<M: Message + Default>(body: &mut Body) -> Option<M> {
    let first = body.frame().await?;
    let message = first
        .as_ref()
        .ok()
        .and_then(Frame::data_ref)
        .and_then(short_message);
    let mut second = None;
    if let Some(message) = message {
        // Clients may end their request with an empty frame.
        let is_empty = |frame: &Frame<Bytes>| frame.data_ref().is_some_and(Bytes::is_empty);
        second = body.frame().await;
        if matches!(&second, Some(Ok(frame)) if is_empty(frame)) {
            second = body.frame().await;
        }
        // Only now, so that a client that holds back the end of its request does not hold the larger, decoded message.
        if second.is_none()
            && let Ok(message) = M::decode(message)
        {
            return Some(message);
        }
    }
    let taken = tokio_stream::iter([first].into_iter().chain(second));
    let rest = BodyStream::new(std::mem::take(body));
    *body = Body::new(StreamBody::new(taken.chain(rest)));
    None
}

/// A long operation would share the buffer of the connection, and keep it for as long as the log has the operation in memory.
/// A short `AppendRequest` has too few bytes for the numbers of operations, conditions and headers that the codec refuses.
fn short_message(frame: &Bytes) -> Option<Bytes> {
    let (&[compressed, length @ ..], message) = frame.split_first_chunk::<PREFIX_BYTES>()?;
    let is_whole = u32::try_from(message.len()) == Ok(u32::from_be_bytes(length));
    if compressed != 0 || !is_whole || message.len() > COPIED_BYTES_MAX {
        return None;
    }
    Some(frame.slice(PREFIX_BYTES..))
}

fn answer(result: Result<tonic::Response<impl Message>, Status>) -> Response<Body> {
    result.map_or_else(Status::into_http, |answer| response(answer.get_ref()))
}

fn response(answer: &impl Message) -> Response<Body> {
    let length = answer.encoded_len();
    let mut data = Vec::with_capacity(PREFIX_BYTES + length);
    data.put_u8(0);
    data.put_u32(length.try_into().expect("a result fits into a message"));
    answer.encode(&mut data).expect("a vector grows");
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
    use raftlog_proto::v1::SubmitClientRequestRequest;

    use super::*;

    fn request(operation_bytes: usize) -> SubmitClientRequestRequest {
        SubmitClientRequestRequest {
            operation: vec![b'x'; operation_bytes].into(),
            ..Default::default()
        }
    }

    async fn encoded(operation_bytes: usize) -> Bytes {
        let body = response(&request(operation_bytes)).into_body();
        body.collect().await.unwrap().to_bytes()
    }

    fn body(frames: impl IntoIterator<Item = Result<Bytes, Status>>) -> Body {
        let frames: Vec<_> = frames.into_iter().map(|frame| frame.map(Frame::data)).collect();
        Body::new(StreamBody::new(tokio_stream::iter(frames)))
    }

    #[tokio::test]
    async fn short_message_in_a_single_frame_takes_the_shortcut() {
        let whole = encoded(3).await;
        assert_eq!(whole, &b"\0\0\0\0\x05\x0a\x03xxx"[..]);
        for frames in [vec![whole.clone()], vec![whole, Bytes::new()]] {
            let mut body = body(frames.into_iter().map(Ok));
            assert_eq!(take_message(&mut body).await, Some(request(3)));
        }
    }

    #[tokio::test]
    async fn other_requests_reach_the_router_unchanged() {
        let whole = encoded(3).await;
        let changed = |at: usize, byte: u8| {
            let mut data = whole.to_vec();
            data[at] = byte;
            vec![Bytes::from(data)]
        };
        for (case, frames) in [
            ("no message", vec![]),
            ("a short prefix", vec![whole.slice(..4)]),
            ("two parts", vec![whole.slice(..7), whole.slice(7..)]),
            ("compressed", changed(0, 1)),
            ("a wrong length", changed(4, 4)),
            ("invalid protobuf", changed(6, 9)),
            ("two messages", vec![whole.clone(), Bytes::new(), whole.clone()]),
            ("a long operation", vec![encoded(COPIED_BYTES_MAX).await]),
        ] {
            let mut body = body(frames.iter().cloned().map(Ok));
            assert_eq!(
                take_message::<SubmitClientRequestRequest>(&mut body).await,
                None,
                "{case}"
            );
            assert_eq!(
                body.collect().await.unwrap().to_bytes(),
                frames.concat(),
                "{case}"
            );
        }
    }

    #[tokio::test]
    async fn request_that_breaks_after_its_message_reaches_the_router_with_its_error() {
        let mut body = body([Ok(encoded(3).await), Err(Status::cancelled("reset"))]);
        assert_eq!(take_message::<SubmitClientRequestRequest>(&mut body).await, None);
        assert_eq!(body.collect().await.unwrap_err().code(), tonic::Code::Cancelled);
    }
}
