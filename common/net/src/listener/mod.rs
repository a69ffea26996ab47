//! Listening ports with a limited number of connections. Each port gets a part of the process's file descriptors, so that a flood of
//! connections to one port leaves enough for the other ports and for files. On a port that clients share with other nodes, a part of the
//! connections is reserved for the nodes.

mod coalescing;
mod connection;
mod frames;
mod handshakes;
mod idle;
mod secured;
mod slots;
mod sockets;
mod transport;

use std::convert::Infallible;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_tls::{PortAudience, TlsReloader};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};
use tokio_stream::Stream;

use raftlog_process::clock;
use raftlog_time::bucket::TokenBucket;

pub use coalescing::CoalescingSocket;
pub use connection::{CallerConnection, InboundConnection, mark_internal, mark_management};
use handshakes::HandshakeFailureLog;
pub use idle::{Http1HeaderReadTimer, Http1ObservedService};
pub use secured::ConnectionSecurity;
use secured::PortSecurity;
use slots::{ConnectionAcceptOutcome, ConnectionSlotTable, InboundConnectionId};
pub use sockets::PortSockets;

/// Each port may use a quarter of the file descriptors. A process has at most three ports, which leaves a quarter for its own connections
/// and files.
const PORT_DIVISOR: u64 = 4;
/// Maximum number of connections of a port, even if the system allows more: connections take memory as well.
pub(crate) const CONNECTIONS_MAX: usize = 8_192;
/// An eighth of a port's connections is reserved for the cluster itself.
const RESERVE_DIVISOR: usize = 8;
/// Pause after an error that the next attempt would meet as well, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of connections that are accepted or refused before other tasks may run.
const ACCEPTS_MAX: usize = 64;

/// Raises the limit of open files for this process as far as the system allows, and returns the new limit. If that fails, the limit
/// remains unchanged.
pub fn raise_descriptor_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    let now = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    };
    now.unwrap_or(u64::MAX)
}

/// Maximum number of connections of a port, for this number of file descriptors.
pub fn connections_max(descriptors: u64) -> usize {
    usize::try_from(descriptors / PORT_DIVISOR)
        .unwrap_or(CONNECTIONS_MAX)
        .clamp(1, CONNECTIONS_MAX)
}

/// Label `port`: the purpose of a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PortMetricLabel {
    port: &'static str,
}

type GaugesByPort = Family<PortMetricLabel, Gauge<u64, AtomicU64>>;

/// The limit on the connections of each port of a process, and their metrics.
#[derive(Debug, Clone)]
pub struct ConnectionLimiter {
    max: usize,
    metrics: ConnectionMetrics,
}

raftlog_metrics::declare! {
    struct ConnectionMetrics {
        /// Open connections, by port
        open: GaugesByPort = "connections_open",
        /// Open connections of the cluster itself, such as those between nodes, by port
        internal: GaugesByPort = "raftlog_connections_internal",
        /// Maximum number of open connections, by port
        limit: GaugesByPort = "raftlog_connections_limit",
        /// Connections within the limit that only the cluster itself can use, by port
        reserved: GaugesByPort = "raftlog_connections_reserved",
        /// Connections closed because the port had too many, by port
        refused: Family<PortMetricLabel, Counter> = "connections_refused",
        /// Idle connections of HTTP/1 that were closed because a new connection needed their slot, by port
        displaced: Family<PortMetricLabel, Counter> = "raftlog_connections_displaced",
        /// TLS handshakes of clients and members that failed, by port; the log has the reasons
        handshakes: Family<PortMetricLabel, Counter> = "raftlog_tls_handshake_failures",
    }
}

impl ConnectionLimiter {
    /// Allows `max` connections on each port.
    pub fn new(max: usize) -> Self {
        Self {
            max,
            metrics: ConnectionMetrics::default(),
        }
    }

    /// The limit of each port.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Adds the numbers of connections by port, their limits, and `connections_refused_total` to the registry.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Limits the connections of `listener`. `port` is its name in metrics and log lines.
    pub fn bound(&self, port: &'static str, listener: impl Into<PortSockets>) -> BoundedListener {
        self.bound_with(0, port, listener.into())
    }

    /// As [`Self::bound`], for a port that the cluster itself uses, and maybe clients as well. A part of the connections is reserved for
    /// the cluster. The services of the port tell by [`CallerConnection`] whose connection a call arrived on.
    pub fn bound_with_reserve(
        &self,
        port: &'static str,
        listener: impl Into<PortSockets>,
    ) -> BoundedListener {
        self.bound_with(self.max / RESERVE_DIVISOR, port, listener.into())
    }

    fn bound_with(&self, reserved: usize, name: &'static str, listener: PortSockets) -> BoundedListener {
        let label = PortMetricLabel { port: name };
        self.metrics.limit.get_or_create(&label).set(number(self.max));
        self.metrics.reserved.get_or_create(&label).set(number(reserved));
        let port = ListenerState {
            slots: Mutex::new(ConnectionSlotTable::new(self.max, reserved)),
            open: self.metrics.open.get_or_create_owned(&label),
            internal: self.metrics.internal.get_or_create_owned(&label),
            rejected: self.metrics.refused.get_or_create_owned(&label),
            displaced: self.metrics.displaced.get_or_create_owned(&label),
            handshakes: HandshakeFailureLog::new(name, self.metrics.handshakes.get_or_create_owned(&label)),
        };
        BoundedListener {
            listener,
            name,
            clients_max: self.max - reserved,
            port: Arc::new(port),
            lines: TokenBucket::new(1, 1),
            pause: None,
            security: None,
            serves_http1: false,
        }
    }
}

/// The end of a trial or of an offer, which a connection notices because the sender is dropped.
type ConnectionSlotSignal = oneshot::Sender<Infallible>;

/// The slots of a port, which its listener, its connections and their calls share, with their metrics.
#[derive(Debug)]
struct ListenerState {
    slots: Mutex<ConnectionSlotTable<ConnectionSlotSignal>>,
    open: Gauge<u64, AtomicU64>,
    internal: Gauge<u64, AtomicU64>,
    rejected: Counter,
    displaced: Counter,
    handshakes: HandshakeFailureLog,
}

impl ListenerState {
    fn with<R>(&self, change: impl FnOnce(&mut ConnectionSlotTable<ConnectionSlotSignal>) -> R) -> R {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        let displaced = slots.displaced();
        let result = change(&mut slots);
        self.open.set(number(slots.open()));
        self.internal.set(number(slots.internal()));
        self.displaced.inc_by(slots.displaced() - displaced);
        result
    }

    fn mark_internal(&self, id: InboundConnectionId) {
        self.with(|slots| slots.mark_internal(id));
    }

    fn mark_management(&self, id: InboundConnectionId) {
        self.with(|slots| slots.mark_management(id));
    }

    fn admit(&self, id: InboundConnectionId) -> bool {
        self.with(|slots| slots.admit(id))
    }

    fn holds(&self, id: InboundConnectionId) -> bool {
        self.with(|slots| slots.holds(id))
    }

    /// The connection has made no call in time. It stays if clients have a free slot; otherwise it loses its slot.
    fn end_trial(&self, id: InboundConnectionId) -> bool {
        let stays = self.admit(id);
        if !stays && self.release(id) {
            self.rejected.inc();
        }
        stays
    }

    fn release(&self, id: InboundConnectionId) -> bool {
        self.with(|slots| slots.release(id))
    }
}

/// A listening port with a limited number of connections. Connections beyond the limit are accepted and closed at once, so that their
/// clients notice it and try another node.
#[derive(Debug)]
pub struct BoundedListener {
    listener: PortSockets,
    name: &'static str,
    clients_max: usize,
    port: Arc<ListenerState>,
    /// Limits the rate of warnings in the log.
    lines: TokenBucket,
    pause: Option<Pin<Box<Sleep>>>,
    security: Option<PortSecurity>,
    serves_http1: bool,
}

impl BoundedListener {
    /// Accepts TLS as well, or instead of plaintext, as the settings say. The first byte of a connection tells them apart. Calls without
    /// TLS arrive even if the settings require TLS, so that they can be rejected with a message: see [`CallerConnection::channel`].
    #[must_use]
    pub fn secured(self, security: TlsReloader, audience: PortAudience) -> Self {
        Self {
            security: Some(PortSecurity {
                security,
                audience,
                offers_http1: false,
            }),
            ..self
        }
    }

    /// For a port that serves HTTP/1: a new connection may be idle before its first request, and the TLS handshakes of a
    /// [secured](Self::secured) port also offer HTTP/1.1. See [`InboundConnection::is_http1`] and [`InboundConnection::request_timer`].
    #[must_use]
    pub fn with_http1(mut self) -> Self {
        self.serves_http1 = true;
        if let Some(security) = &mut self.security {
            security.offers_http1 = true;
        }
        self
    }

    /// Accepts the next connection within the limit.
    pub async fn accept(&mut self) -> InboundConnection {
        poll_fn(|context| self.poll_accept(context)).await
    }

    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<InboundConnection> {
        for _ in 0..ACCEPTS_MAX {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(context));
                self.pause = None;
            }
            match ready!(self.listener.poll_accept(context)) {
                Ok((stream, _)) => {
                    if let Some(connection) = self.take(stream) {
                        return Poll::Ready(connection);
                    }
                }
                Err(error) if concerns_one_connection(&error) => {}
                Err(error) => {
                    self.warn(format_args!(
                        "cannot accept connections: {error}; trying again, close some or raise the limit of open files"
                    ));
                    self.pause = Some(Box::pin(sleep(ACCEPT_PAUSE)));
                }
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// The connection, if there is a slot for it. Otherwise it is closed.
    fn take(&mut self, stream: TcpStream) -> Option<InboundConnection> {
        let (signal, decision) = oneshot::channel();
        let accepted = self.port.with(|slots| slots.accept(clock::now(), signal));
        let (id, decision) = match accepted {
            Some(ConnectionAcceptOutcome::Client(id)) => (id, None),
            Some(ConnectionAcceptOutcome::OnTrial { id, replaced }) => {
                if replaced {
                    self.port.rejected.inc();
                }
                self.warn_of_full_port();
                (id, Some(decision))
            }
            None => {
                self.port.rejected.inc();
                self.warn_of_full_port();
                return None;
            }
        };
        let security = self.security.clone();
        Some(InboundConnection::new(
            stream,
            Arc::clone(&self.port),
            id,
            decision,
            security,
            self.serves_http1,
        ))
    }

    /// Logs that clients have as many connections as they may have.
    fn warn_of_full_port(&mut self) {
        let max = self.clients_max;
        self.warn(format_args!(
            "is full with {max} connections and closes new connections; close some or raise the limit of open files"
        ));
    }

    /// Logs a problem of the port, at most once a second.
    fn warn(&mut self, problem: fmt::Arguments<'_>) {
        if self.lines.take(clock::now()) {
            tracing::warn!(port = self.name, "The port for {} {problem}", self.name);
        }
    }
}

/// The stream of connections for gRPC servers. It never ends.
impl Stream for BoundedListener {
    type Item = io::Result<InboundConnection>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_accept(context).map(|connection| Some(Ok(connection)))
    }
}

fn number(connections: usize) -> u64 {
    u64::try_from(connections).unwrap_or(u64::MAX)
}

/// Whether an error concerns only a connection that its client has aborted, and not the next connection.
fn concerns_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::path::Path;
    use std::time::SystemTime;
    use tokio::net::TcpListener;

    use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};
    use raftlog_tls::{ClientCertIdentity, TlsFiles, TlsMode, TlsModes};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tonic::transport::server::Connected as _;

    use super::connection::{HEADER_TIMEOUT, TRIAL_MAX};
    use super::frames::GREETING;
    use super::*;

    #[test]
    fn port_gets_a_quarter_of_the_descriptors() {
        for (descriptors, expected) in [
            (0, 1),
            (256, 64),
            (1_024, 256),
            (1_048_576, 8_192),
            (u64::MAX, 8_192),
        ] {
            assert_eq!(connections_max(descriptors), expected, "{descriptors}");
        }
    }

    #[test]
    fn limit_is_raised_to_the_maximum() {
        let raised = raise_descriptor_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
        assert_eq!(raised, limit.maximum.unwrap_or(u64::MAX));
    }

    async fn listener(connections: &ConnectionLimiter) -> (BoundedListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (connections.bound("tests", listener), address)
    }

    /// A listener, and both ends of its only connection.
    async fn connected() -> (BoundedListener, TcpStream, InboundConnection) {
        let (mut bounded, address) = listener(&ConnectionLimiter::new(1)).await;
        let caller = TcpStream::connect(address).await.unwrap();
        let accepted = bounded.accept().await;
        (bounded, caller, accepted)
    }

    fn assert_metrics(connections: &ConnectionLimiter, lines: &[&str]) {
        let mut registry = Registry::default();
        connections.register(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in lines {
            assert!(text.contains(line), "{line}: {text}");
        }
    }

    #[tokio::test]
    async fn connections_beyond_the_limit_are_closed_until_another_connection_ends() {
        let connections = ConnectionLimiter::new(2);
        let (mut bounded, address) = listener(&connections).await;
        let mut callers = Vec::new();
        for _ in 0..3 {
            callers.push(TcpStream::connect(address).await.unwrap());
        }
        let first = bounded.accept().await;
        let _second = bounded.accept().await;
        let serving = tokio::spawn(async move { bounded.accept().await });
        let mut last = callers.pop().unwrap();
        assert_eq!(last.read(&mut [0]).await.unwrap(), 0, "closed at once");
        drop(first);
        let caller = TcpStream::connect(address).await.unwrap();
        let accepted = serving.await.unwrap();
        assert_eq!(
            accepted.connect_info().address(),
            Some(caller.local_addr().unwrap())
        );
        let lines = [
            "connections_open{port=\"tests\"} 2",
            "connections_refused_total{port=\"tests\"} 1",
            "connections_limit{port=\"tests\"} 2",
        ];
        assert_metrics(&connections, &lines);
    }

    /// Writes a certificate with its CA to a directory.
    fn files(directory: &Path) -> TlsFiles {
        let now = SystemTime::now();
        let authority = CertificateAuthority::create("peers", now).unwrap();
        let pair = authority
            .issue(
                "node1",
                &["127.0.0.1".to_owned()],
                CertificatePurpose::Member,
                now,
            )
            .unwrap();
        let write = |name: &str, text: &str| {
            let path = directory.join(name);
            std::fs::write(&path, text).unwrap();
            Some(path)
        };
        TlsFiles {
            peer_cert: write("peer.crt", &pair.certificate),
            peer_key: write("peer.key", &pair.key),
            peer_ca: write("peer-ca.crt", &authority.pair().certificate),
            ..TlsFiles::default()
        }
    }

    #[tokio::test]
    async fn port_tells_tls_from_plaintext_and_closes_connections_that_are_not_allowed_any_more() {
        let directory = tempfile::tempdir().unwrap();
        let modes = TlsModes {
            peers: TlsMode::Allow,
            clients: TlsMode::Allow,
        };
        let security = TlsReloader::new(files(directory.path()), modes);
        security.load(None, None).unwrap();
        let (bounded, address) = listener(&ConnectionLimiter::new(8)).await;
        let mut bounded = bounded.secured(security.clone(), PortAudience::Both);
        let serve = async |connection: &mut InboundConnection| {
            let mut greeting = [0; GREETING];
            connection.read_exact(&mut greeting).await.unwrap();
            connection.write_all(&greeting).await.unwrap();
            connection.flush().await.unwrap();
            connection.connect_info().channel()
        };
        let call = async |mut stream: raftlog_tls::MaybeTlsStream| {
            let mut sent = [7; GREETING];
            let mut response = [0; GREETING];
            stream.write_all(&sent).await.unwrap();
            stream.flush().await.unwrap();
            stream.read_exact(&mut response).await.unwrap();
            sent.swap_with_slice(&mut response);
            assert_eq!(sent, response);
            stream
        };
        let plain = TcpStream::connect(address).await.unwrap();
        let mut accepted = bounded.accept().await;
        let (mut plain, channel) = tokio::join!(
            call(raftlog_tls::MaybeTlsStream::Left(plain)),
            serve(&mut accepted)
        );
        assert_eq!(channel, ConnectionSecurity::Plaintext);

        let client = security.current().client().unwrap().clone();
        let connecting = async {
            let stream = TcpStream::connect(address).await.unwrap();
            let stream = client.connect("127.0.0.1", stream).await.unwrap();
            call(raftlog_tls::MaybeTlsStream::Right(Box::new(stream))).await
        };
        let serving = async {
            let mut connection = bounded.accept().await;
            let channel = serve(&mut connection).await;
            (connection, channel)
        };
        let (_tls, (mut encrypted, channel)) = tokio::join!(connecting, serving);
        assert_eq!(
            channel,
            ConnectionSecurity::Tls(Arc::new(ClientCertIdentity::Member))
        );

        let waiting = tokio::spawn(async move { accepted.read(&mut [0]).await });
        security
            .load(Some(TlsMode::Require), Some(TlsMode::Require))
            .unwrap();
        assert_eq!(
            waiting.await.unwrap().unwrap_err().kind(),
            io::ErrorKind::ConnectionAborted
        );
        assert_eq!(plain.read(&mut [0]).await.unwrap(), 0, "closed");
        let mut byte = [0];
        let silent = tokio::time::timeout(Duration::from_millis(50), encrypted.read(&mut byte));
        assert!(silent.await.is_err(), "it stays open");
    }

    #[tokio::test(start_paused = true)]
    async fn only_nodes_keep_a_connection_in_the_reserve() {
        let connections = ConnectionLimiter::new(16);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut bounded = connections.bound_with_reserve("tests", listener);
        let mut callers = Vec::new();
        let mut accepted = Vec::new();
        for _ in 0..16 {
            callers.push(TcpStream::connect(address).await.unwrap());
            accepted.push(bounded.accept().await);
        }
        let mut node = accepted.pop().unwrap();
        let mut client = accepted.pop().unwrap();
        assert!(
            accepted
                .iter()
                .all(|connection| connection.connect_info().admit())
        );
        assert!(!client.connect_info().admit());
        node.connect_info().mark_internal();
        assert!(node.connect_info().admit());
        let error = client.read(&mut [0]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        let mut byte = [0];
        let silent = tokio::time::timeout(TRIAL_MAX * 2, node.read(&mut byte));
        assert!(silent.await.is_err(), "the connection stays open");
        let lines = [
            "connections_open{port=\"tests\"} 15",
            "connections_internal{port=\"tests\"} 1",
            "connections_reserved{port=\"tests\"} 2",
            "connections_refused_total{port=\"tests\"} 1",
        ];
        assert_metrics(&connections, &lines);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_without_a_greeting_is_closed() {
        for sent in [0, 1, GREETING - 1] {
            let (_bounded, mut caller, mut accepted) = connected().await;
            let mut greeting = vec![0; sent];
            caller.write_all(&greeting).await.unwrap();
            accepted.read_exact(&mut greeting).await.unwrap();
            let error = accepted.read(&mut [0]).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{sent} bytes");
        }
    }

    #[tokio::test]
    async fn handshake_has_a_time_limit_although_the_server_writes_first() {
        let directory = tempfile::tempdir().unwrap();
        let modes = TlsModes {
            peers: TlsMode::Require,
            clients: TlsMode::Require,
        };
        let security = TlsReloader::new(files(directory.path()), modes);
        security.load(None, None).unwrap();
        tokio::time::pause();
        for sent in [&[][..], &[22, 3, 1]] {
            let (bounded, address) = listener(&ConnectionLimiter::new(1)).await;
            let mut bounded = bounded.secured(security.clone(), PortAudience::Both);
            let mut caller = TcpStream::connect(address).await.unwrap();
            let mut accepted = bounded.accept().await;
            caller.write_all(sent).await.unwrap();
            let written = tokio::time::timeout(HEADER_TIMEOUT * 2, accepted.write_all(&[0; GREETING])).await;
            assert_eq!(
                written.unwrap().unwrap_err().kind(),
                io::ErrorKind::TimedOut,
                "{sent:?}"
            );
        }
    }

    #[tokio::test]
    async fn port_for_http1_waits_long_for_a_request_but_not_for_a_handshake() {
        async fn seconds_until_closed(mut accepted: InboundConnection) -> u64 {
            // A paused clock would jump while bytes are on their way.
            let arriving = tokio::time::timeout(Duration::from_millis(50), accepted.is_http1()).await;
            assert!(arriving.is_err());
            tokio::time::pause();
            let start = tokio::time::Instant::now();
            let error = accepted.is_http1().await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            let seconds = start.elapsed().as_secs();
            tokio::time::resume();
            seconds
        }

        let directory = tempfile::tempdir().unwrap();
        let modes = TlsModes {
            peers: TlsMode::Allow,
            clients: TlsMode::Allow,
        };
        let security = TlsReloader::new(files(directory.path()), modes);
        security.load(None, None).unwrap();
        let (bounded, address) = listener(&ConnectionLimiter::new(1)).await;
        let mut bounded = bounded.secured(security.clone(), PortAudience::Both).with_http1();
        for sent in [&[][..], &[22, 3, 1], b"PRI"] {
            let mut caller = TcpStream::connect(address).await.unwrap();
            caller.write_all(sent).await.unwrap();
            let seconds = seconds_until_closed(bounded.accept().await).await;
            assert!(seconds <= 10, "{sent:?}: {seconds} s");
        }
        let client = security.current().client().unwrap().clone();
        let caller = TcpStream::connect(address).await.unwrap();
        let mut accepted = bounded.accept().await;
        let (tls, written) = tokio::join!(client.connect("127.0.0.1", caller), accepted.write(&[]));
        assert!(tls.is_ok() && written.is_ok());
        assert!(seconds_until_closed(accepted).await > 90);
    }

    #[tokio::test]
    async fn first_bytes_tell_the_protocol_and_are_still_read() {
        let (mut bounded, address) = listener(&ConnectionLimiter::new(1)).await;
        for (sent, is_http1) in [
            (&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nframes"[..], false),
            (b"POST / HTTP/1.1\r\nHost: a\r\n\r\n", true),
            (b"GET / HTTP/1.0\r\n\r\n", true),
            (b"\x16\x03\x01", false),
        ] {
            let mut caller = TcpStream::connect(address).await.unwrap();
            let mut accepted = bounded.accept().await;
            let sending = async {
                for byte in sent {
                    caller.write_all(&[*byte]).await.unwrap();
                    tokio::task::yield_now().await;
                }
                caller.shutdown().await.unwrap();
            };
            assert_eq!(tokio::join!(sending, accepted.is_http1()).1.unwrap(), is_http1);
            let mut read = Vec::new();
            accepted.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, sent);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connection_may_be_silent_after_the_greeting() {
        let (_bounded, mut caller, mut accepted) = connected().await;
        let mut greeting = [0; GREETING];
        caller.write_all(&greeting).await.unwrap();
        accepted.read_exact(&mut greeting).await.unwrap();
        let mut byte = [0];
        let silent = tokio::time::timeout(HEADER_TIMEOUT * 10, accepted.read(&mut byte));
        assert!(silent.await.is_err(), "the connection stays open");
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_of_http2_has_a_limited_time_for_its_headers() {
        use super::frames::{PREFACE, tests::frame};

        /// Sends bytes. Returns how long the connection stays open afterwards, up to `timeout`.
        async fn stays(
            (caller, accepted): &mut (TcpStream, InboundConnection),
            bytes: &[u8],
            timeout: u64,
        ) -> u64 {
            // A paused clock would jump while the bytes are on their way.
            tokio::time::resume();
            caller.write_all(bytes).await.unwrap();
            accepted.read_exact(&mut vec![0; bytes.len()]).await.unwrap();
            tokio::time::pause();
            let start = tokio::time::Instant::now();
            if let Ok(read) = tokio::time::timeout(Duration::from_secs(timeout), accepted.read_u8()).await {
                assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
            }
            (start.elapsed() + Duration::from_millis(900)).as_secs()
        }

        let (_bounded, caller, accepted) = connected().await;
        let ends = &mut (caller, accepted);
        let first = frame(1, 0, b"a");
        let more = frame(9, 0, b"b");
        let last = frame(9, 4, b"c");
        assert_eq!(stays(ends, &[&PREFACE[..], &first].concat(), 8).await, 8);
        assert_eq!(stays(ends, &last, 100).await, 100);
        assert_eq!(stays(ends, &first, 8).await, 8);
        assert_eq!(stays(ends, &[last, first].concat(), 6).await, 6);
        assert_eq!(stays(ends, &more, 100).await, 4);
    }
}
