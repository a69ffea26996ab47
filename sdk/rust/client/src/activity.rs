//! Counts the calls and the bytes of a connection. [`crate::liveness`] decides from these counts whether an unresponsive server is dead.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::Response;
use http_body::{Body as _, Frame};
use raftlog_proto::http2::ABANDONED_CALLS_MAX;
use tonic::{
    Status,
    body::Body,
    transport::{Error, channel::ResponseFuture},
};

/// The counters of a connection.
#[derive(Debug, Default)]
pub(crate) struct ConnectionActivity {
    receive_count: AtomicUsize,
    calls: AtomicUsize,
    outstanding_bytes: AtomicUsize,
    /// The bytes that were written since the last moment without outstanding bytes.
    written_bytes: AtomicUsize,
    abandoned_calls: AtomicUsize,
}

impl ConnectionActivity {
    /// Changes whenever bytes arrive, or a call takes some that arrived earlier. hyper sends no ping in either case.
    pub(crate) fn receive_count(&self) -> usize {
        self.receive_count.load(Relaxed)
    }

    pub(crate) fn count_receive(&self) {
        self.receive_count.fetch_add(1, Relaxed);
    }

    pub(crate) fn has_calls(&self) -> bool {
        self.calls.load(Relaxed) > 0
    }

    pub(crate) fn add_written(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes, Relaxed);
    }

    /// The bytes of all [`InFlightRequestBytesGuard`]s that may be on their way. They are few if the server was dead before it could widen its window.
    pub(crate) fn bytes_in_transit(&self) -> usize {
        self.outstanding_bytes
            .load(Relaxed)
            .min(self.written_bytes.load(Relaxed))
    }

    /// Whether further calls need another connection.
    pub(crate) fn needs_replacement(&self) -> bool {
        self.abandoned_calls.load(Relaxed) >= ABANDONED_CALLS_MAX
    }
}

/// Bytes of requests that may still be on their way to the server, until this is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct InFlightRequestBytesGuard {
    activity: Arc<ConnectionActivity>,
    bytes: usize,
}

impl InFlightRequestBytesGuard {
    pub(crate) fn new(activity: Arc<ConnectionActivity>, bytes: usize) -> Self {
        if activity.outstanding_bytes.fetch_add(bytes, Relaxed) == 0 {
            activity.written_bytes.store(0, Relaxed);
        }
        Self { activity, bytes }
    }
}

impl Drop for InFlightRequestBytesGuard {
    fn drop(&mut self) {
        self.activity.outstanding_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

/// Counts a call as in progress until it is dropped.
struct ActiveCallGuard {
    activity: Arc<ConnectionActivity>,
    has_ended: bool,
}

impl Drop for ActiveCallGuard {
    fn drop(&mut self) {
        self.activity.calls.fetch_sub(1, Relaxed);
        if !self.has_ended {
            self.activity.abandoned_calls.fetch_add(1, Relaxed);
        }
    }
}

/// A call until its response begins.
pub(crate) struct ActivityTrackedResponseFuture {
    response: ResponseFuture,
    call: Option<ActiveCallGuard>,
}

impl ActivityTrackedResponseFuture {
    pub(crate) fn new(activity: Arc<ConnectionActivity>, response: ResponseFuture) -> Self {
        activity.calls.fetch_add(1, Relaxed);
        let has_ended = false;
        Self {
            response,
            call: Some(ActiveCallGuard { activity, has_ended }),
        }
    }
}

impl Future for ActivityTrackedResponseFuture {
    type Output = Result<Response<ActivityTrackedResponseBody>, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(Pin::new(&mut self.response).poll(context))?;
        let mut call = self.call.take().expect("a future is not polled after its end");
        call.has_ended = response.body().is_end_stream();
        Poll::Ready(Ok(response.map(|body| ActivityTrackedResponseBody { body, call })))
    }
}

/// The body of a response. Its call counts as in progress until this is dropped.
pub(crate) struct ActivityTrackedResponseBody {
    body: Body,
    call: ActiveCallGuard,
}

impl http_body::Body for ActivityTrackedResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.call.activity.count_receive();
        self.call.has_ended = !matches!(&frame, Some(Ok(frame)) if frame.is_data());
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
