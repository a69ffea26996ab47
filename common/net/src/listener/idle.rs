//! Connections of HTTP/1 on which no request has begun. They stay for longer than the pools of clients keep them, because a request that
//! crosses the closing has an unknown outcome. But they give their slot to a new connection if the port is full.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::service::Service;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep};

use super::ListenerState;
use super::slots::InboundConnectionId;

/// An idle connection is closed after this time. Common pools and load balancers keep theirs for 60 to 90 s.
pub(super) const IDLE_MAX: Duration = Duration::from_mins(2);
/// After a response, a connection keeps its slot for at least this long. So busy connections never take the lock of the port.
pub(super) const IDLE_MIN: Duration = Duration::from_secs(1);

/// The state of a connection that waits for the first byte of a request.
pub(super) struct IdleConnectionState {
    ends: Instant,
    /// Runs until the next attempt to offer the slot, and after the offer until `ends`.
    timer: Pin<Box<Sleep>>,
    /// Ends when another connection has taken the slot.
    offer: Option<oneshot::Receiver<Infallible>>,
}

impl IdleConnectionState {
    /// The connection offers its slot after `keeps_slot`.
    pub(super) fn new(keeps_slot: Duration) -> Self {
        let timer = Box::pin(sleep(keeps_slot));
        Self {
            ends: timer.deadline() + IDLE_MAX.saturating_sub(keeps_slot),
            timer,
            offer: None,
        }
    }

    /// Ready when the connection has to close. While it `is_writing` the rest of a response, it offers nothing.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        port: &ListenerState,
        id: InboundConnectionId,
        is_writing: bool,
    ) -> Poll<()> {
        loop {
            if let Some(offer) = &mut self.offer
                && Pin::new(offer).poll(context).is_ready()
            {
                return Poll::Ready(());
            }
            ready!(self.timer.as_mut().poll(context));
            let now = Instant::now();
            if now >= self.ends {
                return Poll::Ready(());
            }
            let (signal, offer) = oneshot::channel();
            self.offer = (!is_writing && port.with(|slots| slots.offer(id, signal))).then_some(offer);
            let next = if self.offer.is_some() {
                self.ends
            } else {
                now + IDLE_MIN
            };
            self.timer.as_mut().reset(next);
        }
    }

    /// A request begins. Returns whether the connection still has its slot.
    pub(super) fn end(self, port: &ListenerState, id: InboundConnectionId) -> bool {
        self.offer.is_none() || port.with(|slots| slots.withdraw(id))
    }
}

/// The timer for hyper's server of HTTP/1. It never expires, because hyper would count idle time towards its limit for headers. It only
/// tells the connection when the server waits for headers: from hyper's request for a sleep until its call of the [service](Self::observe).
#[derive(Debug, Clone, Default)]
pub struct Http1HeaderReadTimer {
    /// Counts each beginning and each end of a wait, so it is odd during one.
    changes: Arc<AtomicU64>,
}

impl Http1HeaderReadTimer {
    /// The server that has this timer needs its service in this form.
    pub fn observe<S>(self, service: S) -> Http1ObservedService<S> {
        Http1ObservedService { timer: self, service }
    }
}

/// A service whose calls end the wait of an [`Http1HeaderReadTimer`].
pub struct Http1ObservedService<S> {
    timer: Http1HeaderReadTimer,
    service: S,
}

impl<R, S: Service<R>> Service<R> for Http1ObservedService<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn call(&self, request: R) -> S::Future {
        let end_wait = |changes: u64| changes.next_multiple_of(2);
        self.timer
            .changes
            .update(Ordering::Relaxed, Ordering::Relaxed, end_wait);
        self.service.call(request)
    }
}

struct EndlessSleep;

impl hyper::rt::Timer for Http1HeaderReadTimer {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.changes.fetch_or(1, Ordering::Relaxed);
        Box::pin(EndlessSleep)
    }

    fn sleep_until(&self, _: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(Duration::MAX)
    }
}

impl hyper::rt::Sleep for EndlessSleep {}

impl Future for EndlessSleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}

/// The current activity of an HTTP/1 server on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Http1ServerActivity {
    AwaitsRequest,
    Responds,
}

/// A connection's view of its [`Http1HeaderReadTimer`].
pub(super) struct Http1ServerObserver {
    pub(super) timer: Http1HeaderReadTimer,
    seen: u64,
}

impl Http1ServerObserver {
    /// The wait for the first request is no change: it began when the connection was accepted.
    pub(super) fn new() -> Self {
        let timer = Http1HeaderReadTimer::default();
        Self { timer, seen: 1 }
    }

    /// The activity that the server has begun since the last call, if any.
    pub(super) fn change(&mut self) -> Option<Http1ServerActivity> {
        let changes = self.timer.changes.load(Ordering::Relaxed);
        if changes <= self.seen {
            return None;
        }
        self.seen = changes;
        Some(if changes.is_multiple_of(2) {
            Http1ServerActivity::Responds
        } else {
            Http1ServerActivity::AwaitsRequest
        })
    }
}
