//! Opens a connection to an endpoint, at any address of its name.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use raftlog_net::dns::{self, AsyncSocket, DnsCache, ResolvedAddresses, SocketDialer};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::transport::Error;

use crate::{
    activity::ConnectionActivity, connection::GrpcConnection, endpoint::Endpoint, liveness, options::Options,
    security::CallCredentials,
};

/// The next address of a name is tried after this time, while the earlier attempts continue (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// hyper's limit for the response to a ping, which [`liveness`] replaces.
const NEVER: Duration = Duration::from_hours(24);
/// A host that takes no connection within this time is dead. The queue of a slow link can delay the handshake for seconds.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(6);
/// A server hangs if it does not begin its HTTP/2 preface within this time plus [`SERVER_PREFACE_ROUND_TRIPS`] round trips.
const SERVER_PREFACE_TIMEOUT: Duration = Duration::from_secs(2);
const SERVER_PREFACE_ROUND_TRIPS: u32 = 16;
/// The preface of a client of HTTP/2, and its empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Everything that is needed to connect to an endpoint.
#[derive(Clone)]
pub(crate) struct EndpointDialer {
    pub(crate) names: DnsCache,
    pub(crate) endpoint: Endpoint,
    pub(crate) identity: CallCredentials,
    pub(crate) options: Options,
    /// The number of servers that the client has found dead. It selects the first address, as a server that hangs still takes connections.
    pub(crate) dead_server_count: Arc<AtomicUsize>,
}

impl EndpointDialer {
    /// The addresses of the endpoint, in the order in which to try them.
    pub(crate) async fn resolve(&self, within: Duration) -> io::Result<ResolvedAddresses> {
        if let Ok(address) = self.endpoint.as_str().parse() {
            return Ok(ResolvedAddresses {
                addresses: vec![address],
                failure: None,
            });
        }
        let (host, port) = self.endpoint.host_and_port();
        let mut resolved = self.names.resolve(host, within).await?;
        for address in &mut resolved.addresses {
            address.set_port(port);
        }
        let first = self.dead_server_count.load(Relaxed) % resolved.addresses.len();
        resolved.addresses.rotate_left(first);
        Ok(resolved)
    }

    /// Connects to one of the addresses, without a time limit.
    pub(crate) async fn open(self, addresses: Vec<SocketAddr>) -> Result<GrpcConnection, Error> {
        let settings = dns::endpoint(&self.endpoint.uri(), self.identity.certificates().is_some())?
            .http2_keep_alive_interval(self.options.keep_alive)
            .keep_alive_timeout(NEVER)
            .initial_connection_window_size(8 << 20)
            .initial_stream_window_size(4 << 20);
        let identity = self.identity.clone();
        let activity = Arc::<ConnectionActivity>::default();
        let shared = Arc::clone(&activity);
        let mut first = Some(addresses);
        let dial: SocketDialer = Box::new(move || {
            let dialer = self.clone();
            let activity = Arc::clone(&shared);
            match first.take() {
                Some(addresses) => Box::pin(dialer.connect(addresses, activity)),
                None => Box::pin(dialer.reconnect(activity)),
            }
        });
        let channel = dns::open_over(settings, dial).await?;
        Ok(GrpcConnection::new(channel, activity, identity))
    }

    /// A call waits for this, so it has a time limit. It uses no remembered address, because nothing checks the cluster there.
    async fn reconnect(self, activity: Arc<ConnectionActivity>) -> io::Result<Box<dyn AsyncSocket>> {
        let limit = self.options.connect_timeout;
        let connecting = async {
            let ResolvedAddresses { addresses, failure } = self.resolve(limit).await?;
            match failure {
                None => self.connect(addresses, activity).await,
                Some(why) => Err(io::Error::other(why)),
            }
        };
        timeout(limit, connecting).await?
    }

    async fn connect(
        self,
        addresses: Vec<SocketAddr>,
        activity: Arc<ConnectionActivity>,
    ) -> io::Result<Box<dyn AsyncSocket>> {
        let (socket, address) = self.first_to_accept(addresses).await?;
        let (socket, watchdog) = liveness::watch(socket, activity, self.options.keep_alive);
        tokio::spawn(async move {
            if watchdog.finds_dead(|| self.responds_at(address)).await {
                self.dead_server_count.fetch_add(1, Relaxed);
            }
        });
        Ok(Box::new(socket))
    }

    /// Adds TLS if the client uses it.
    async fn secure(&self, stream: TcpStream) -> io::Result<Box<dyn AsyncSocket>> {
        stream.set_nodelay(true)?;
        Ok(match self.identity.certificates() {
            Some(tls) => Box::new(tls.connect(self.endpoint.host_and_port().0, stream).await?),
            None => Box::new(stream),
        })
    }

    /// Whether the server sends anything on a new connection.
    async fn responds_at(&self, address: SocketAddr) -> bool {
        let began = Instant::now();
        let Ok(Ok(stream)) = timeout(ACCEPT_TIMEOUT, TcpStream::connect(address)).await else {
            return false;
        };
        let greeting = async {
            let mut socket = self.secure(stream).await?;
            socket.write_all(PREFACE).await?;
            socket.flush().await?;
            socket.read_u8().await
        };
        let limit = SERVER_PREFACE_TIMEOUT + SERVER_PREFACE_ROUND_TRIPS * began.elapsed();
        matches!(timeout(limit, greeting).await, Ok(Ok(_)))
    }

    /// Fails once all addresses have failed, or with the first error of TLS. An attempt includes the handshake of TLS, because a server that
    /// hangs still takes connections.
    async fn first_to_accept(
        &self,
        addresses: Vec<SocketAddr>,
    ) -> io::Result<(Box<dyn AsyncSocket>, SocketAddr)> {
        let mut attempts = JoinSet::new();
        let mut untried = addresses.into_iter();
        let mut failure = io::Error::other("the name has no address");
        loop {
            if let Some(address) = untried.next() {
                let dialer = self.clone();
                attempts.spawn(async move {
                    let stream = TcpStream::connect(address).await?;
                    io::Result::Ok((dialer.secure(stream).await, address))
                });
            }
            tokio::select! {
                ended = attempts.join_next() => match ended.transpose()? {
                    Some(Ok((secured, address))) => return Ok((secured?, address)),
                    // A refused connection says more than the error for an address family that this host lacks.
                    Some(Err(_)) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
                    Some(Err(error)) => failure = error,
                    None => return Err(failure),
                },
                () = sleep(NEXT_ADDRESS_AFTER), if untried.len() > 0 => {}
            }
        }
    }
}
