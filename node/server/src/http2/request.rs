//! The body of a request, and the demand of a connection's bodies for flow control windows.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use h2::{Reason, RecvStream};
use http_body::{Frame, SizeHint};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::codegen::http::header::CONTENT_LENGTH;

use super::NARROW_BYTES;

/// The state by which the request bodies of a connection tell the connection's task which windows they need. A request has it in its
/// extensions. A *period* is the time between two reviews of the windows.
#[derive(Debug)]
pub(crate) struct Http2WindowDemand {
    connection: Waker,
    /// True if a narrow window would have slowed the client down in this period.
    pub(super) wants_wider: AtomicBool,
    /// Bytes that were read in this period.
    pub(super) read: AtomicUsize,
    /// The number of bodies that wait before they are read.
    pub(super) waiting: AtomicUsize,
    /// The maximum of `waiting` in this period.
    pub(super) waiting_max: AtomicUsize,
    /// Is notified when the client has acknowledged narrower windows.
    pub(super) narrowed: Arc<Notify>,
}

/// A body that has this many unread bytes, half of a narrow window, is close to being slowed down by that window.
const WANTS_WIDER_BYTES: usize = NARROW_BYTES as usize / 2;

/// Counts a body as waiting until it is dropped.
pub(crate) struct Http2BlockedStreamGuard<'a>(&'a Http2WindowDemand);

impl Http2WindowDemand {
    pub(super) fn new(connection: Waker) -> Self {
        Self {
            connection,
            wants_wider: false.into(),
            read: 0.into(),
            waiting: 0.into(),
            waiting_max: 0.into(),
            narrowed: Arc::default(),
        }
    }

    pub(super) fn request_wider_windows(&self) {
        if !self.wants_wider.swap(true, Relaxed) {
            self.connection.wake_by_ref();
        }
    }

    /// Reports that a body is not read until the result is dropped. The connection then makes sure that the unread bytes do not keep other
    /// bodies from arriving.
    pub(crate) fn wait(&self) -> Http2BlockedStreamGuard<'_> {
        let waiting = self.waiting.fetch_add(1, Relaxed) + 1;
        if self.waiting_max.fetch_max(waiting, Relaxed) < waiting {
            self.connection.wake_by_ref();
        }
        Http2BlockedStreamGuard(self)
    }
}

impl Drop for Http2BlockedStreamGuard<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}

pub(super) fn with_body(request: Request<RecvStream>, demand: &Arc<Http2WindowDemand>) -> Request<Body> {
    let (mut head, stream) = request.into_parts();
    let length = head.headers.get(CONTENT_LENGTH);
    let body = Http2RequestBody {
        stream,
        demand: Arc::clone(demand),
        left: length.and_then(|length| length.to_str().ok()?.parse().ok()),
        unreleased: 0,
        narrowed: None,
    };
    head.extensions.insert(Arc::clone(demand));
    Request::from_parts(head, Body::new(body))
}

/// A body that fails unless the client has ended it. Its trailers are dropped.
struct Http2RequestBody {
    stream: RecvStream,
    demand: Arc<Http2WindowDemand>,
    /// The rest of `Content-Length`, which h2 enforces.
    left: Option<u64>,
    /// The last frame counts against the windows until its reader asks for the next.
    unreleased: usize,
    narrowed: Option<Pin<Box<OwnedNotified>>>,
}

impl Http2RequestBody {
    /// Works around h2, which announces released bytes once they are half of the window, and does not check again when the window shrinks.
    /// The client would wait for that announcement forever. Releasing 0 bytes makes h2 check again.
    fn announce_when_narrowed(&mut self, context: &mut Context<'_>) {
        let notify = &self.demand.narrowed;
        let next = || Box::pin(Arc::clone(notify).notified_owned());
        while self
            .narrowed
            .get_or_insert_with(next)
            .as_mut()
            .poll(context)
            .is_ready()
        {
            self.narrowed = None;
        }
        self.release(0);
    }

    fn release(&mut self, bytes: usize) {
        // This fails only for more bytes than were received.
        let _ = self.stream.flow_control().release_capacity(bytes);
    }
}

impl http_body::Body for Http2RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let bytes @ 1.. = std::mem::take(&mut self.unreleased) {
            self.release(bytes);
        }
        let Poll::Ready(data) = self.stream.poll_data(context) else {
            self.announce_when_narrowed(context);
            return Poll::Pending;
        };
        let Some(data) = data.transpose().map_err(stream_error)? else {
            ready!(self.stream.poll_trailers(context)).map_err(stream_error)?;
            return Poll::Ready(None);
        };
        if self.stream.flow_control().used_capacity() >= WANTS_WIDER_BYTES {
            self.demand.request_wider_windows();
        }
        self.demand.read.fetch_add(data.len(), Relaxed);
        self.unreleased = data.len();
        self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_default(SizeHint::with_exact)
    }
}

impl Drop for Http2RequestBody {
    /// Releases the last frame. Otherwise h2 would count it against the windows until the response has ended.
    fn drop(&mut self) {
        if self.unreleased > 0 {
            self.release(self.unreleased);
        }
    }
}

fn stream_error(error: h2::Error) -> Status {
    match error.reason() {
        Some(Reason::NO_ERROR) => Status::cancelled("the stream was reset"),
        _ => error.into(),
    }
}
