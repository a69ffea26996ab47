//! Serves HTTP/2 connections with h2 instead of tonic's server. That server gives every connection the same fixed flow control windows, so
//! the memory of unread requests would grow with the number of clients. Here a connection starts with *narrow* windows, and `windows`
//! widens them for the clients that need it.

mod request;
mod response;
mod windows;

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::{Ping, PingPong};
use raftlog_net::listener::{CoalescingSocket, InboundConnection};
use raftlog_proto::http2::{CANCELLED_CALLS_MAX, PING_ANSWER_MAX, REMEMBERED_RESETS_MAX, STRAY_FRAMES_MAX};
use raftlog_replicate_log::relayed::PULLS_MAX;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_stream::{Stream, StreamExt as _};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::server::Connected as _;
use tower::Service;

use crate::grpc::deadline;
use crate::relay;
pub(crate) use request::Http2WindowDemand;
use windows::Http2WindowController;
pub(crate) use windows::Http2WindowPool;

/// Maximum number of concurrent calls on a connection. Watches, reads and pulls leave space for others.
const STREAMS_MAX: u32 = relay::CALLS_MAX + PULLS_MAX + 128;
/// h2 charges each unread frame for the bytes that it lacks to 256, and closes a connection whose charges exceed this limit. The default is
/// half of the connection's window, which a few hundred short messages would exceed in a narrow window.
const SHORT_FRAMES_BYTES_MAX: usize = 4 << 20;
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// The window of a stream whose connection has no grant of wider windows.
const NARROW_BYTES: u32 = 16 << 10;
/// A connection reconsiders its windows at this interval.
const PERIOD: Duration = Duration::from_secs(10);
/// A client gets a ping after this many periods without a request.
const IDLE_PERIODS_MAX: u32 = 2;
/// If this many requests arrive at once, they take much of a narrow window, and the connection asks for wider windows.
const BURST: usize = 64;

/// Serves until `drain` is cancelled, and then until every call has ended. `service` has to be ready at any time.
pub(crate) async fn serve<S>(
    mut connections: impl Stream<Item = InboundConnection> + Unpin,
    service: S,
    pool: &Http2WindowPool,
    drain: &CancellationToken,
) where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    let (open, mut closed) = mpsc::channel::<Infallible>(1);
    while let Some(Some(connection)) = drain.run_until_cancelled(connections.next()).await {
        // Each connection gets its own child of `drain`, so that connections share no lock.
        let service = service.clone();
        let pool = pool.clone();
        let drain = drain.child_token();
        let open = open.clone();
        tokio::spawn(async move {
            serve_connection(connection, service, pool, drain).await;
            drop(open);
        });
    }
    drop((connections, open));
    closed.recv().await;
}

async fn serve_connection<S>(
    socket: InboundConnection,
    mut service: S,
    pool: Http2WindowPool,
    drain: CancellationToken,
) where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    let caller = socket.connect_info();
    let handshake = h2::server::Builder::new()
        .max_frame_size(raftlog_proto::FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
        .max_concurrent_reset_streams(REMEMBERED_RESETS_MAX)
        .max_local_error_reset_streams(Some(STRAY_FRAMES_MAX))
        .data_frame_budget(SHORT_FRAMES_BYTES_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .initial_window_size(NARROW_BYTES)
        .initial_connection_window_size(windows::BASE_BYTES)
        .handshake::<_, Bytes>(CoalescingSocket::new(socket));
    // Boxed, because the task would keep the memory of the handshake.
    let Some(Ok(mut connection)) = Box::pin(drain.run_until_cancelled(handshake)).await else {
        return;
    };
    let demand =
        Arc::new(poll_fn(|context| Poll::Ready(Http2WindowDemand::new(context.waker().clone()))).await);
    let mut windows = Http2WindowController::new(pool, Arc::clone(&demand));
    let mut pings = KeepalivePinger {
        frames: connection.ping_pong().expect("this is the first call"),
        idle_periods: 0,
        unanswered_for: None,
    };
    let mut periods = interval_at(Instant::now() + PERIOD, PERIOD);
    periods.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut drained = pin!(caller.wait_for_drain(&drain));
    let mut is_draining = false;
    let mut accepted = 0;
    poll_fn(|context| {
        loop {
            match connection.poll_accept(context) {
                Poll::Ready(Some(Ok((request, respond)))) => {
                    let mut request = request::with_body(request, &demand);
                    request.extensions_mut().insert(caller.clone());
                    let timeout = deadline::client_timeout(request.headers());
                    tokio::spawn(response::send(service.call(request), timeout, respond));
                    accepted += 1;
                    pings.idle_periods = 0;
                    continue;
                }
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => {}
            }
            if std::mem::take(&mut accepted) >= BURST {
                demand.request_wider_windows();
            }
            if !is_draining && drained.as_mut().poll(context).is_ready() {
                is_draining = true;
                connection.graceful_shutdown();
            } else if periods.poll_tick(context).is_ready() {
                let has_read = windows.end_period() > 0;
                let is_client_there = pings.end_period(has_read, context);
                if !is_client_there {
                    return Poll::Ready(());
                }
            } else if !windows.adjust(&mut connection, caller.is_internal()) {
                return Poll::Pending;
            }
        }
    })
    .await;
}

/// Detects dead clients with HTTP/2 pings.
struct KeepalivePinger {
    frames: PingPong,
    idle_periods: u32,
    unanswered_for: Option<Duration>,
}

impl KeepalivePinger {
    /// Returns whether the client is still there.
    fn end_period(&mut self, has_read: bool, context: &mut Context<'_>) -> bool {
        if let Some(waited) = self.unanswered_for.take() {
            if let Poll::Ready(pong) = self.frames.poll_pong(context) {
                return pong.is_ok();
            }
            self.unanswered_for = Some(waited + PERIOD);
            return waited + PERIOD < PING_ANSWER_MAX;
        }
        self.idle_periods = if has_read { 0 } else { self.idle_periods + 1 };
        if self.idle_periods < IDLE_PERIODS_MAX {
            return true;
        }
        self.idle_periods = 0;
        self.unanswered_for = Some(Duration::ZERO);
        self.frames.send_ping(Ping::opaque()).is_ok()
    }
}
