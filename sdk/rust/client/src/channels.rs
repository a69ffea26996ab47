//! Caches connections to endpoints. A failed connection is dropped, so that the host name is resolved again.
//!
//! A caller waits only briefly for a connection, and then tries another endpoint. The attempt continues, so that an endpoint that is only
//! slow is ready for a later call.
//!
//! If a name cannot be resolved, its last address is used, provided that the same cluster responds there.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, Once, PoisonError, atomic::AtomicUsize},
    time::{Duration, Instant},
};

use raftlog_net::dns::{DnsCache, name_in};
use raftlog_text::{one_line, root_cause};
use tokio::task::JoinHandle;
use tonic::transport::Error;

use crate::{
    cause::Cause,
    connection::GrpcConnection,
    dial::EndpointDialer,
    endpoint::Endpoint,
    error::MESSAGE_CHARS_MAX,
    options::Options,
    security::{CallCredentials, CredentialProvider},
};

/// Maximum number of cached connections.
const CHANNELS_MAX: usize = 64;
/// An attempt to connect continues for at most this time after its caller has left.
const BACKGROUND_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which the names of the endpoints are looked up again.
const LOOK_UP_INTERVAL: Duration = Duration::from_mins(1);

/// Requests the ID of the cluster that a server belongs to; `None` if it does not report it.
pub(crate) type ClusterIdLookup = Arc<dyn Fn(GrpcConnection) -> ClusterIdFuture + Send + Sync>;
type ClusterIdFuture = Pin<Box<dyn Future<Output = Option<u64>> + Send>>;

/// The connections of one client.
pub(crate) struct ConnectionPool {
    open: Arc<ConnectionCache>,
    /// The attempts to connect that continue without a caller, at most one for each endpoint.
    background_connects: Mutex<BTreeMap<Endpoint, JoinHandle<()>>>,
    /// See [`EndpointDialer::dead_server_count`].
    dead_server_count: Arc<AtomicUsize>,
    security: CredentialProvider,
    dns_fallback: Arc<DnsFallback>,
}

/// The cached connections.
#[derive(Default)]
struct ConnectionCache(Mutex<BTreeMap<Endpoint, GrpcConnection>>);

impl ConnectionCache {
    fn get(&self, endpoint: &Endpoint, identity: &CallCredentials) -> Option<GrpcConnection> {
        self.lock().get(endpoint)?.with_identity(identity)
    }

    fn insert(&self, endpoint: Endpoint, connection: GrpcConnection) {
        let mut open = self.lock();
        if open.len() >= CHANNELS_MAX {
            open.pop_first();
        }
        open.insert(endpoint, connection);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Endpoint, GrpcConnection>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why there is no connection to an endpoint.
#[derive(Debug)]
pub(crate) struct EndpointConnectError {
    pub(crate) cause: Cause,
    /// One line that does not name the endpoint.
    pub(crate) message: String,
    /// The client and the server do not agree on TLS or certificates, which does not change by itself.
    pub(crate) is_untrusted: bool,
}

impl EndpointConnectError {
    fn new(cause: Cause, message: String) -> Self {
        Self {
            cause,
            message,
            is_untrusted: cause == Cause::Untrusted,
        }
    }
}

impl From<Error> for EndpointConnectError {
    fn from(error: Error) -> Self {
        Self::new(
            Cause::of(&error),
            one_line(&root_cause(&error), MESSAGE_CHARS_MAX),
        )
    }
}

/// The state of a client for times in which names cannot be resolved.
struct DnsFallback {
    names: DnsCache,
    /// The host names of the endpoints.
    hosts: BTreeSet<String>,
    first_look_up: Once,
    cluster_of: ClusterIdLookup,
    state: Mutex<DnsFallbackState>,
}

#[derive(Debug, Default)]
struct DnsFallbackState {
    cluster: Option<u64>,
    looked_up_at: Option<Instant>,
}

impl ConnectionPool {
    /// `endpoints` are those that the client was created with.
    pub(crate) fn new(
        endpoints: &[Endpoint],
        security: CredentialProvider,
        names: DnsCache,
        cluster_of: ClusterIdLookup,
    ) -> Self {
        let hosts = endpoints.iter().filter_map(|endpoint| name_in(endpoint.as_str()));
        Self {
            open: Arc::default(),
            background_connects: Mutex::default(),
            dead_server_count: Arc::default(),
            security,
            dns_fallback: Arc::new(DnsFallback {
                names,
                hosts: hosts.map(str::to_owned).collect(),
                first_look_up: Once::new(),
                cluster_of,
                state: Mutex::default(),
            }),
        }
    }

    /// Returns the connection to `endpoint`, and connects if there is none with the present certificates.
    pub(crate) async fn get(
        &self,
        endpoint: &Endpoint,
        options: &Options,
        timeout: Duration,
    ) -> Result<GrpcConnection, EndpointConnectError> {
        let identity = self.security.identity();
        let connection = if let Some(connection) = self.open.get(endpoint, &identity) {
            connection
        } else {
            // Boxed, because few calls connect.
            let connecting = Box::pin(self.connect(endpoint, &identity, options, timeout));
            connecting.await.map_err(|mut failed| {
                if failed.is_untrusted {
                    failed.message.extend(self.security.volume_advice());
                    failed.is_untrusted = !self.security.has_replaced(&identity);
                }
                failed
            })?
        };
        if self.dns_fallback.is_due() {
            let outage = Arc::clone(&self.dns_fallback);
            let connection = connection.clone();
            tokio::spawn(async move { outage.prepare(connection).await });
        }
        Ok(connection)
    }

    /// The certificates and the token of the next call.
    pub(crate) fn identity(&self) -> CallCredentials {
        self.security.identity()
    }

    /// Whether a call that was denied can succeed now, because the files contain another identity.
    pub(crate) fn has_replaced(&self, used: &CallCredentials) -> bool {
        self.security.has_replaced(used)
    }

    /// Drops the connection to `endpoint` from the cache; pending calls on it continue.
    pub(crate) fn forget(&self, endpoint: &Endpoint) {
        self.open.lock().remove(endpoint);
    }

    /// Makes a connection, and caches it.
    async fn connect(
        &self,
        endpoint: &Endpoint,
        identity: &CallCredentials,
        options: &Options,
        timeout: Duration,
    ) -> Result<GrpcConnection, EndpointConnectError> {
        let dialer = EndpointDialer {
            names: self.dns_fallback.names.clone(),
            endpoint: endpoint.clone(),
            identity: identity.clone(),
            options: *options,
            dead_server_count: Arc::clone(&self.dead_server_count),
        };
        let outage = Arc::clone(&self.dns_fallback);
        let open = Arc::clone(&self.open);
        let key = endpoint.clone();
        let mut connecting = Box::pin(async move {
            let connected = outage.connect(dialer, timeout).await;
            connected.inspect(|connection| open.insert(key, connection.clone()))
        });
        if let Ok(connected) = tokio::time::timeout(timeout, &mut connecting).await {
            return connected;
        }
        if let Some(of_earlier_attempt) = self.open.get(endpoint, identity) {
            return Ok(of_earlier_attempt);
        }
        let mut late = self
            .background_connects
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        late.retain(|_, attempt| !attempt.is_finished());
        if late.len() < CHANNELS_MAX {
            // A later call reports its own failure.
            let continued =
                async { drop(tokio::time::timeout(BACKGROUND_CONNECT_TIMEOUT, connecting).await) };
            late.entry(endpoint.clone())
                .or_insert_with(|| tokio::spawn(continued));
        }
        Err(EndpointConnectError::new(
            Cause::TimedOut,
            format!("no connection within {} ms", timeout.as_millis()),
        ))
    }
}

impl fmt::Debug for ConnectionPool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Channels").finish_non_exhaustive()
    }
}

impl DnsFallback {
    /// `patience` limits only the wait for DNS, whose response is remembered in any case.
    async fn connect(
        self: Arc<Self>,
        dialer: EndpointDialer,
        patience: Duration,
    ) -> Result<GrpcConnection, EndpointConnectError> {
        // With slow DNS, each endpoint would otherwise wait for its own response in turn.
        self.first_look_up
            .call_once(|| self.hosts.iter().for_each(|host| self.names.prefetch(host)));
        let resolved = dialer.resolve(patience).await.map_err(|error| {
            EndpointConnectError::new(Cause::Other, one_line(&root_cause(&error), MESSAGE_CHARS_MAX))
        })?;
        let connection = dialer.open(resolved.addresses).await?;
        if resolved.failure.is_some() && !self.is_same_cluster(connection.clone()).await {
            return Err(EndpointConnectError::new(
                Cause::Other,
                "its name cannot be resolved, and its last address is not known to be of this cluster"
                    .to_owned(),
            ));
        }
        Ok(connection)
    }

    async fn is_same_cluster(&self, connection: GrpcConnection) -> bool {
        let known = self.state().cluster;
        known.is_some() && (self.cluster_of)(connection).await == known
    }

    /// Whether it is time to look up names again, which counts as done then.
    fn is_due(&self) -> bool {
        if self.hosts.is_empty() {
            return false;
        }
        let mut state = self.state();
        let is_due = state
            .looked_up_at
            .is_none_or(|at| at.elapsed() >= LOOK_UP_INTERVAL);
        if is_due {
            state.looked_up_at = Some(Instant::now());
        }
        is_due
    }

    /// Learns the cluster, through a connection to it, and the addresses of all endpoints.
    async fn prepare(&self, connection: GrpcConnection) {
        if self.state().cluster.is_none() {
            let cluster = (self.cluster_of)(connection).await;
            self.state().cluster = cluster;
        }
        for host in &self.hosts {
            // The resolver caches the result.
            let _ = self.names.resolve(host, LOOK_UP_INTERVAL).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, DnsFallbackState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        net::SocketAddr,
        sync::atomic::{AtomicBool, AtomicU64, Ordering},
    };

    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;
    use crate::credentials::Credentials;

    #[tokio::test]
    async fn endpoints_are_found_without_dns_unless_another_cluster_is_there() {
        let works = Arc::new(AtomicBool::new(true));
        let cluster = Arc::new(AtomicU64::new(5));
        let dns = Arc::clone(&works);
        let responses = Arc::clone(&cluster);
        let names = DnsCache::new(Arc::new(move |_| {
            let response = if dns.load(Ordering::Relaxed) {
                Ok(vec![SocketAddr::from(([127, 0, 0, 1], 0))])
            } else {
                Err(io::Error::other("Name or service not known"))
            };
            Box::pin(async { response })
        }));
        let cluster_of: ClusterIdLookup = Arc::new(move |_| {
            let cluster = responses.load(Ordering::Relaxed);
            Box::pin(async move { Some(cluster) })
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let endpoints = Endpoint::parse_list(&format!("node1:{port},node2:{port}")).unwrap();
        let security = CredentialProvider::new(Credentials::default(), &endpoints).unwrap();
        let channels = ConnectionPool::new(&endpoints, security, names, cluster_of);
        let options = Options::default();
        let timeout = Duration::from_secs(20);
        let channel = channels.get(&endpoints[0], &options, timeout).await.unwrap();
        channels.dns_fallback.prepare(channel).await;
        works.store(false, Ordering::Relaxed);
        cluster.store(6, Ordering::Relaxed);
        let other = channels.get(&endpoints[1], &options, timeout).await;
        assert!(other.unwrap_err().message.contains("cannot be resolved"));
        cluster.store(5, Ordering::Relaxed);
        channels.get(&endpoints[1], &options, timeout).await.unwrap();
    }

    #[tokio::test]
    async fn short_waits_add_up_to_a_connection_behind_dead_addresses() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        // A listener whose queue is full does not respond.
        let dead = SocketAddr::from(([127, 0, 0, 2], port));
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(dead).unwrap();
        let _full = (socket.listen(0).unwrap(), TcpStream::connect(dead).await.unwrap());
        let addresses = vec![dead, dead, listener.local_addr().unwrap()];
        let names = DnsCache::new(Arc::new(move |_| {
            Box::pin(std::future::ready(Ok(addresses.clone())))
        }));
        let endpoints = Endpoint::parse_list(&format!("node:{port}")).unwrap();
        let security = CredentialProvider::new(Credentials::default(), &endpoints).unwrap();
        let channels = ConnectionPool::new(
            &endpoints,
            security,
            names,
            Arc::new(|_| Box::pin(async { None })),
        );
        let options = Options::default();
        let wait = Duration::from_millis(100);
        let attempts = async { while channels.get(&endpoints[0], &options, wait).await.is_err() {} };
        tokio::time::timeout(BACKGROUND_CONNECT_TIMEOUT, attempts)
            .await
            .unwrap();
    }
}
