//! The body of a request, and what the bodies of a connection ask of its windows.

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

/// What the requests of a connection tell its task. A request with a body has it in its extensions.
#[derive(Debug)]
pub(crate) struct Demand {
    connection: Waker,
    /// The client would have used much of a narrow window in this period.
    pub(super) is_short: AtomicBool,
    /// Bytes that were read in this period.
    pub(super) read: AtomicUsize,
    /// The number of bodies that wait before they are read, and its maximum in this period.
    pub(super) waiting: AtomicUsize,
    pub(super) waiting_max: AtomicUsize,
    /// The client has acknowledged narrower windows.
    pub(super) narrowed: Arc<Notify>,
}

/// Counts a body as waiting until it is dropped.
pub(crate) struct Waiting<'a>(&'a Demand);

impl Demand {
    pub(super) fn new(connection: Waker) -> Self {
        Self {
            connection,
            is_short: false.into(),
            read: 0.into(),
            waiting: 0.into(),
            waiting_max: 0.into(),
            narrowed: Arc::default(),
        }
    }

    pub(super) fn fall_short(&self) {
        if !self.is_short.swap(true, Relaxed) {
            self.connection.wake_by_ref();
        }
    }

    /// A body is not read for a while. The connection makes sure that its bytes do not keep those of others from arriving.
    pub(crate) fn wait(&self) -> Waiting<'_> {
        let waiting = self.waiting.fetch_add(1, Relaxed) + 1;
        if self.waiting_max.fetch_max(waiting, Relaxed) < waiting {
            self.connection.wake_by_ref();
        }
        Waiting(self)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}

pub(super) fn with_body(request: Request<RecvStream>, demand: &Arc<Demand>) -> Request<Body> {
    let (mut head, stream) = request.into_parts();
    let length = head.headers.get(CONTENT_LENGTH);
    let body = Incoming {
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
struct Incoming {
    stream: RecvStream,
    demand: Arc<Demand>,
    /// The rest of `Content-Length`, which h2 enforces.
    left: Option<u64>,
    /// The last frame counts against the windows until its reader asks for the next.
    unreleased: usize,
    narrowed: Option<Pin<Box<OwnedNotified>>>,
}

impl Incoming {
    /// h2 announces released bytes once they are half of the window, and does not look again if the window shrinks. A client would
    /// wait for them forever, so this releases nothing, which makes h2 look.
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

impl http_body::Body for Incoming {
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
        let Some(data) = data.transpose().map_err(broken)? else {
            ready!(self.stream.poll_trailers(context)).map_err(broken)?;
            return Poll::Ready(None);
        };
        if self.stream.flow_control().used_capacity() >= NARROW_BYTES as usize / 2 {
            self.demand.fall_short();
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
        self.left.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for Incoming {
    /// h2 would keep these bytes until the response has ended.
    fn drop(&mut self) {
        if self.unreleased > 0 {
            self.release(self.unreleased);
        }
    }
}

fn broken(error: h2::Error) -> Status {
    match error.reason() {
        Some(Reason::NO_ERROR) => Status::cancelled("the stream was reset"),
        _ => error.into(),
    }
}
