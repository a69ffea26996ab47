//! An accepted connection, and the information about it that calls carry.

use std::convert::Infallible;
use std::fmt;
use std::future::Future as _;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use raftlog_process::clock;
use raftlog_time::UnixMicros;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;
use tonic::{Extensions, Request, Status};

use super::ListenerState;
use super::frames::{GREETING, Http2FrameTracker, PREFACE};
use super::idle::{
    Http1HeaderReadTimer, Http1ServerActivity, Http1ServerObserver, IDLE_MIN, IdleConnectionState,
};
use super::secured::{ConnectionSecurity, ConnectionTlsState, PortSecurity, TlsChangeFuture};
use super::slots::InboundConnectionId;
use super::transport::{HANDSHAKE, InboundTransport};

/// A connection is closed if its client has not sent the first [`GREETING`] bytes within this time: in every protocol here, the client
/// speaks first. On a port that serves HTTP/1, a connection that owes no TLS handshake is idle instead, and only offers its slot after
/// this time. The headers of each request have the same time, once they have begun.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// TCP probes an idle connection after this time, and then at this interval.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);
/// A connection on trial is closed if it makes no call within this time.
pub(super) const TRIAL_MAX: Duration = Duration::from_secs(3);

/// An accepted connection, which has a slot at its port until it is dropped.
pub struct InboundConnection {
    transport: InboundTransport,
    /// Resolves when the connection has to be verified again. A port without TLS has none.
    replaced: Option<TlsChangeFuture>,
    /// The timeout for the greeting or for headers, while they are unfinished.
    header_timer: Option<Pin<Box<Sleep>>>,
    /// Replaces `header_timer` while no request has begun.
    idle: Option<IdleConnectionState>,
    /// The port serves HTTP/1, so the connection is idle after its TLS handshake.
    serves_http1: bool,
    /// The server of HTTP/1 that has the connection. Without one, `frames` knows whether headers are unfinished.
    server: Option<Http1ServerObserver>,
    frames: Http2FrameTracker,
    /// The last write had to wait for the client.
    is_writing: bool,
    /// Bytes that [`Self::is_http1`] has looked at, and that are read next.
    peeked: Vec<u8>,
    /// Whether a failure of the TLS handshake was reported.
    is_reported: bool,
    admission: ConnectionAdmission,
    caller: CallerConnection,
}

/// Whether a connection may stay.
#[derive(Debug)]
enum ConnectionAdmission {
    Admitted,
    /// The connection is in the reserve until it is known whose connection it is.
    OnTrial {
        /// Ends when the port has decided about the connection.
        decision: oneshot::Receiver<Infallible>,
        until: Pin<Box<Sleep>>,
    },
    /// Another connection needed its slot.
    Closed,
}

/// The connection on which a call arrived. Servers find it in the call's extensions.
#[derive(Debug, Clone)]
pub struct CallerConnection {
    address: Option<SocketAddr>,
    slot: Arc<ConnectionSlot>,
}

#[derive(Debug)]
struct ConnectionSlot {
    port: Arc<ListenerState>,
    id: InboundConnectionId,
    /// Set once [`CallerConnection::admit`] has succeeded, which spares later calls the lock.
    is_admitted: AtomicBool,
    /// Set once [`CallerConnection::mark_internal`] has been called, which spares later calls the lock.
    is_internal: AtomicBool,
    /// On a port that may use TLS.
    secured: Option<ConnectionTlsState>,
}

impl InboundConnection {
    /// `decision` is given for a connection on trial, and `security` on a port that may use TLS.
    pub(super) fn new(
        stream: TcpStream,
        port: Arc<ListenerState>,
        id: InboundConnectionId,
        decision: Option<oneshot::Receiver<Infallible>>,
        security: Option<PortSecurity>,
        serves_http1: bool,
    ) -> Self {
        // Small messages are sent without delay. The connection also works if this fails.
        let _ = stream.set_nodelay(true);
        let address = stream.peer_addr().ok();
        let secured = security.map(ConnectionTlsState::new);
        let config = secured.as_ref().and_then(ConnectionTlsState::server);
        let replaced = secured.as_ref().map(ConnectionTlsState::replaced);
        let is_idle = serves_http1 && config.is_none();
        let slot = ConnectionSlot {
            port,
            id,
            is_admitted: decision.is_none().into(),
            is_internal: false.into(),
            secured,
        };
        Self {
            transport: InboundTransport::new(stream, config),
            replaced,
            header_timer: (!is_idle).then(|| Box::pin(sleep(HEADER_TIMEOUT))),
            idle: is_idle.then(|| IdleConnectionState::new(HEADER_TIMEOUT)),
            serves_http1,
            server: None,
            frames: Http2FrameTracker::default(),
            is_writing: false,
            peeked: Vec::new(),
            is_reported: false,
            admission: decision.map_or(ConnectionAdmission::Admitted, |decision| {
                ConnectionAdmission::OnTrial {
                    decision,
                    until: Box::pin(sleep(TRIAL_MAX)),
                }
            }),
            caller: CallerConnection {
                // A port for both versions of IP shows the addresses of version 4 as ::ffff:10.0.0.1.
                address: address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())),
                slot: Arc::new(slot),
            },
        }
    }

    /// Waits for the first bytes, and tells whether they begin a request of HTTP/1. They can still be read afterwards.
    pub async fn is_http1(&mut self) -> io::Result<bool> {
        let mut first = Vec::with_capacity(GREETING);
        while first.len() < GREETING && PREFACE.starts_with(&first) {
            if self.read_buf(&mut first).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let is_http1 = !first.starts_with(PREFACE) && first.first().is_some_and(u8::is_ascii_uppercase);
        self.peeked = first;
        Ok(is_http1)
    }

    /// The timer for the server of HTTP/1 that gets this connection. The connection then limits its idle time, and the time for the
    /// headers of each request.
    pub fn request_timer(&mut self) -> Http1HeaderReadTimer {
        if self.idle.is_none() {
            self.header_timer
                .get_or_insert_with(|| Box::pin(sleep(HEADER_TIMEOUT)));
        }
        self.server.insert(Http1ServerObserver::new()).timer.clone()
    }

    /// Lets TCP notice a client that has vanished, for protocols without pings. The connection also works if this fails.
    pub fn probe_when_idle(&self) {
        if let Some(socket) = self.transport.socket() {
            let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL);
            let _ = SockRef::from(socket).set_tcp_keepalive(&probes.with_interval(PROBE_INTERVAL));
        }
    }

    /// Closes the connection so that the client gets an error, and not the end of the bytes.
    pub fn reset(self) {
        if let Some(socket) = self.transport.socket() {
            // This fails if the client has gone.
            let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
        }
    }

    /// Whether the TLS settings in force do not allow the connection any more.
    fn is_revoked(&mut self, context: &mut Context<'_>) -> bool {
        let (Some(replaced), Some(secured)) = (&mut self.replaced, &self.caller.slot.secured) else {
            return false;
        };
        while replaced.as_mut().poll(context).is_ready() {
            if !secured.may_stay() {
                return true;
            }
            *replaced = secured.replaced();
        }
        false
    }

    /// Fails if the connection has to free its slot for others, or is not allowed any more.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.is_revoked(context) {
            self.replaced = None;
            self.admission = ConnectionAdmission::Closed;
        }
        if let ConnectionAdmission::OnTrial { decision, until } = &mut self.admission {
            let ConnectionSlot { port, id, .. } = &*self.caller.slot;
            let stays = if Pin::new(decision).poll(context).is_ready() {
                port.holds(*id)
            } else if until.as_mut().poll(context).is_ready() {
                port.end_trial(*id)
            } else {
                return Ok(());
            };
            self.admission = if stays {
                ConnectionAdmission::Admitted
            } else {
                ConnectionAdmission::Closed
            };
        }
        match self.admission {
            ConnectionAdmission::Closed => Err(io::ErrorKind::ConnectionAborted.into()),
            _ => Ok(()),
        }
    }

    /// Starts the timeout for the rest of what an idle client has begun to send. Fails if another connection has taken the slot meanwhile.
    fn end_idle(&mut self) -> io::Result<()> {
        let Some(idle) = self.idle.take() else {
            return Ok(());
        };
        if !idle.end(&self.caller.slot.port, self.caller.slot.id) {
            self.admission = ConnectionAdmission::Closed;
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        self.header_timer = Some(Box::pin(sleep(HEADER_TIMEOUT)));
        Ok(())
    }

    /// Fails if the greeting or headers have not arrived in time, or the connection may not be idle any longer.
    fn poll_timeouts<T>(&mut self, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if let Some(idle) = &mut self.idle {
            let ConnectionSlot { port, id, .. } = &*self.caller.slot;
            ready!(idle.poll(context, port, *id, self.is_writing));
            self.idle = None;
            self.admission = ConnectionAdmission::Closed;
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        match &mut self.header_timer {
            Some(silence) => silence
                .as_mut()
                .poll(context)
                .map(|()| Err(io::ErrorKind::TimedOut.into())),
            None => Poll::Pending,
        }
    }

    /// Waits for the end of the TLS handshake, if any.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(context)?;
        let Some(secured) = &self.caller.slot.secured else {
            return Poll::Ready(Ok(()));
        };
        let is_known = secured.client_chain.get().is_some();
        let ready = match self.transport.poll_ready(context, &secured.client_chain) {
            Poll::Ready(Ok(())) => {
                let has_shaken_hands = !is_known && secured.client_chain.get().is_some();
                if has_shaken_hands && secured.is_member() {
                    // A member keeps its slot, although its first call may take a while to arrive.
                    self.caller.mark_internal();
                }
                if has_shaken_hands && secured.certificate_expiry().is_some() {
                    self.replaced = Some(secured.replaced());
                    // Its timer starts when it is polled.
                    context.waker().wake_by_ref();
                }
                if has_shaken_hands && self.serves_http1 {
                    self.header_timer = None;
                    self.idle = Some(IdleConnectionState::new(HEADER_TIMEOUT));
                }
                return Poll::Ready(Ok(()));
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            // An HTTP/2 server writes first, and so may wait here without reading.
            Poll::Pending => self.poll_timeouts(context),
        };
        if let Poll::Ready(Err(error)) = &ready
            && self.transport.is_in_handshake()
        {
            self.report_handshake(error);
        }
        ready
    }

    fn write_with<T>(&mut self, write: impl FnOnce(Pin<&mut InboundTransport>) -> Poll<T>) -> Poll<T> {
        let written = write(Pin::new(&mut self.transport));
        self.is_writing = written.is_pending();
        written
    }

    fn report_handshake(&mut self, error: &io::Error) {
        if !self.is_reported {
            self.is_reported = true;
            self.caller
                .slot
                .port
                .handshakes
                .failed(self.caller.address, error);
        }
    }
}

impl fmt::Debug for InboundConnection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Connection")
            .field("caller", &self.caller)
            .finish_non_exhaustive()
    }
}

impl Drop for InboundConnection {
    fn drop(&mut self) {
        self.caller.slot.port.release(self.caller.slot.id);
    }
}

impl CallerConnection {
    /// The connection of a call, unless the call arrived on another kind of port, such as a unix socket.
    pub fn of(extensions: &Extensions) -> Option<&Self> {
        extensions.get()
    }

    /// The address from which the connection was made.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// How the call has reached this server, and the certificate of its client.
    pub fn channel(&self) -> ConnectionSecurity {
        self.slot
            .secured
            .as_ref()
            .map_or(ConnectionSecurity::Plaintext, ConnectionTlsState::channel)
    }

    /// When the accepted certificate of a client expires. The connection is closed a few seconds later. Members have no such limit, so
    /// that a missed renewal does not stop a running cluster.
    pub fn certificate_expiry(&self) -> Option<UnixMicros> {
        self.slot.secured.as_ref()?.certificate_expiry()
    }

    /// Waits until the connection should take no new calls: the server drains, or the client's certificate has expired, and only a new
    /// handshake can show a renewed one. Call this after the handshake.
    pub async fn wait_for_drain(&self, drain: &CancellationToken) {
        drain
            .run_until_cancelled(clock::wait_for_wall(self.certificate_expiry()))
            .await;
    }

    /// Closes the connection. Only a port that may use TLS supports this.
    pub fn close(&self) {
        if let Some(secured) = &self.slot.secured {
            secured.close();
        }
    }

    /// Marks the connection as internal to the cluster, such as that of another node. It keeps its slot, and takes none from clients.
    pub fn mark_internal(&self) {
        if !self.slot.is_internal.swap(true, Ordering::Relaxed) {
            self.slot.port.mark_internal(self.slot.id);
        }
    }

    /// Whether [`CallerConnection::mark_internal`] was called.
    pub fn is_internal(&self) -> bool {
        self.slot.is_internal.load(Ordering::Relaxed)
    }

    /// Marks the connection as used to manage the cluster. It may stay in a part of the slots that are reserved for nodes.
    pub fn mark_management(&self) {
        if !self.is_internal() {
            self.slot.port.mark_management(self.slot.id);
        }
    }

    /// Whether a client's call on this connection may be served: false if clients have more connections than the port allows them.
    pub fn admit(&self) -> bool {
        let is_admitted = &self.slot.is_admitted;
        if !is_admitted.load(Ordering::Relaxed) && self.slot.port.admit(self.slot.id) {
            is_admitted.store(true, Ordering::Relaxed);
        }
        is_admitted.load(Ordering::Relaxed)
    }
}

/// An interceptor for services that only the cluster itself calls: their callers' connections belong to it.
pub fn mark_internal(request: Request<()>) -> Result<Request<()>, Status> {
    if let Some(caller) = CallerConnection::of(request.extensions()) {
        caller.mark_internal();
    }
    Ok(request)
}

/// An interceptor for services that nodes and people call to manage the cluster.
pub fn mark_management(request: Request<()>) -> Result<Request<()>, Status> {
    if let Some(caller) = CallerConnection::of(request.extensions()) {
        caller.mark_management();
    }
    Ok(request)
}

impl Connected for InboundConnection {
    type ConnectInfo = CallerConnection;

    fn connect_info(&self) -> CallerConnection {
        self.caller.clone()
    }
}

impl AsyncRead for InboundConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(activity) = self.server.as_mut().and_then(Http1ServerObserver::change) {
            self.end_idle()?;
            self.header_timer = None;
            self.idle =
                (activity == Http1ServerActivity::AwaitsRequest).then(|| IdleConnectionState::new(IDLE_MIN));
        }
        if !self.peeked.is_empty() {
            let count = self.peeked.len().min(buffer.remaining());
            buffer.put_slice(self.peeked.drain(..count).as_slice());
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let read = match self.poll_ready(context)? {
            Poll::Ready(()) => Pin::new(&mut self.transport).poll_read(context, buffer),
            Poll::Pending => Poll::Pending,
        };
        let is_first = self.frames.is_at_start() && matches!(self.transport, InboundTransport::Plain(_));
        if is_first && buffer.filled().get(before) == Some(&HANDSHAKE) {
            let why = "TLS is off on this port: connect without TLS, or give this server --tls-dir; see also --tls-clients and --tls-peers";
            self.report_handshake(&io::Error::other(why));
        }
        let bytes = buffer.filled().get(before..).unwrap_or_default();
        if !bytes.is_empty() {
            self.end_idle()?;
            let completes = self.frames.take(bytes);
            if self.server.is_none() {
                if completes {
                    self.header_timer = None;
                }
                if self.frames.is_unfinished() {
                    self.header_timer
                        .get_or_insert_with(|| Box::pin(sleep(HEADER_TIMEOUT)));
                }
            }
        }
        if read.is_pending() {
            return self.poll_timeouts(context);
        }
        read
    }
}

impl AsyncWrite for InboundConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_ready(context))?;
        self.write_with(|transport| transport.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_ready(context))?;
        self.write_with(|transport| transport.poll_write_vectored(context, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_with(|transport| transport.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(context)
    }
}
