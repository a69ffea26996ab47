//! Caches connections to endpoints. A failed connection is dropped, so that the host name is resolved again.
//!
//! If a name cannot be resolved, its last address is used, provided that the same cluster answers there.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use raftlog_net::names::{Names, name_in};
use raftlog_text::{one_line, root_cause};
use tonic::transport::{Endpoint as Settings, Error};

use crate::{
    connection::Connection,
    endpoint::Endpoint,
    error::MESSAGE_CHARS_MAX,
    options::Options,
    probe::Cause,
    security::{Identity, Security},
};

/// Maximum number of cached connections.
const CHANNELS_MAX: usize = 64;
/// Time after which the names of the endpoints are looked up again.
const LOOK_UP_INTERVAL: Duration = Duration::from_mins(1);

/// Requests the ID of the cluster that a server belongs to; `None` if it does not tell.
pub(crate) type ClusterOf = Arc<dyn Fn(Connection) -> Answer + Send + Sync>;
type Answer = Pin<Box<dyn Future<Output = Option<u64>> + Send>>;

/// The connections of one client.
pub(crate) struct Channels {
    open: Mutex<BTreeMap<Endpoint, Connection>>,
    security: Security,
    outage: Arc<Outage>,
}

/// Why there is no connection to an endpoint.
#[derive(Debug)]
pub(crate) struct NoConnection {
    pub(crate) cause: Cause,
    /// One line that does not name the endpoint.
    pub(crate) message: String,
    /// The client and the server do not agree on TLS or certificates, which does not change by itself.
    pub(crate) is_untrusted: bool,
}

impl NoConnection {
    fn new(cause: Cause, message: String) -> Self {
        Self {
            cause,
            message,
            is_untrusted: cause == Cause::Untrusted,
        }
    }
}

impl From<Error> for NoConnection {
    fn from(error: Error) -> Self {
        Self::new(
            Cause::of(&error),
            one_line(&root_cause(&error), MESSAGE_CHARS_MAX),
        )
    }
}

/// The state of a client for times in which names cannot be resolved.
struct Outage {
    names: Names,
    /// The host names of the endpoints.
    hosts: BTreeSet<String>,
    cluster_of: ClusterOf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    cluster: Option<u64>,
    looked_up_at: Option<Instant>,
}

impl Channels {
    /// `endpoints` are those that the client was created with.
    pub(crate) fn new(
        endpoints: &[Endpoint],
        security: Security,
        names: Names,
        cluster_of: ClusterOf,
    ) -> Self {
        let hosts = endpoints.iter().filter_map(|endpoint| name_in(endpoint.as_str()));
        Self {
            open: Mutex::default(),
            security,
            outage: Arc::new(Outage {
                names,
                hosts: hosts.map(str::to_owned).collect(),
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
    ) -> Result<Connection, NoConnection> {
        let identity = self.security.identity();
        let cached = self.lock().get(endpoint).cloned();
        let cached = cached.and_then(|connection| connection.with_identity(&identity));
        let connection = if let Some(connection) = cached {
            connection
        } else {
            let connecting = self.outage.connect(endpoint, identity.clone(), options, timeout);
            let connection = connecting.await.map_err(|failed| NoConnection {
                is_untrusted: failed.is_untrusted && !self.security.has_replaced(&identity),
                ..failed
            })?;
            let mut open = self.lock();
            if open.len() >= CHANNELS_MAX {
                open.pop_first();
            }
            open.insert(endpoint.clone(), connection.clone());
            connection
        };
        if self.outage.is_due() {
            let (outage, connection) = (Arc::clone(&self.outage), connection.clone());
            tokio::spawn(async move { outage.prepare(connection).await });
        }
        Ok(connection)
    }

    /// The certificates and the token of the next call.
    pub(crate) fn identity(&self) -> Identity {
        self.security.identity()
    }

    /// Whether a call that was denied can succeed now, because the files contain another identity.
    pub(crate) fn has_replaced(&self, used: &Identity) -> bool {
        self.security.has_replaced(used)
    }

    /// Drops the connection to `endpoint` from the cache; pending calls on it continue.
    pub(crate) fn forget(&self, endpoint: &Endpoint) {
        self.lock().remove(endpoint);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<Endpoint, Connection>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Channels {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Channels").finish_non_exhaustive()
    }
}

impl Outage {
    async fn connect(
        &self,
        endpoint: &Endpoint,
        identity: Identity,
        options: &Options,
        timeout: Duration,
    ) -> Result<Connection, NoConnection> {
        let keep_alive = options.keep_alive;
        let settings = |settings: Settings| {
            settings
                .http2_keep_alive_interval(keep_alive)
                .keep_alive_timeout(keep_alive)
                .initial_connection_window_size(8 << 20)
                .initial_stream_window_size(4 << 20)
        };
        let uri = endpoint.uri();
        let connecting = async {
            let certificates = identity
                .certificates()
                .map(|certificates| (**certificates).clone());
            let opened = self.names.connect(&uri, certificates, timeout, settings).await?;
            let connection = Connection::new(opened.channel, identity);
            if opened.is_remembered && !self.is_same_cluster(connection.clone()).await {
                return Err(NoConnection::new(
                    Cause::Other,
                    "its name cannot be resolved, and its last address is not known to be of this cluster"
                        .to_owned(),
                ));
            }
            Ok(connection)
        };
        match tokio::time::timeout(timeout, connecting).await {
            Ok(connected) => connected,
            Err(_) => Err(NoConnection::new(
                Cause::TimedOut,
                format!("no connection within {} ms", timeout.as_millis()),
            )),
        }
    }

    async fn is_same_cluster(&self, connection: Connection) -> bool {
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
    async fn prepare(&self, connection: Connection) {
        if self.state().cluster.is_none() {
            let cluster = (self.cluster_of)(connection).await;
            self.state().cluster = cluster;
        }
        for host in &self.hosts {
            // The names remember the answer.
            let _ = self.names.resolve(host, LOOK_UP_INTERVAL).await;
        }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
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

    use tokio::net::TcpListener;

    use super::*;
    use crate::credentials::Credentials;

    #[tokio::test]
    async fn endpoints_are_found_without_dns_unless_another_cluster_is_there() {
        let (works, cluster) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicU64::new(5)));
        let (dns, answers) = (Arc::clone(&works), Arc::clone(&cluster));
        let names = Names::new(Arc::new(move |_| {
            let answer = if dns.load(Ordering::Relaxed) {
                Ok(vec![SocketAddr::from(([127, 0, 0, 1], 0))])
            } else {
                Err(io::Error::other("Name or service not known"))
            };
            Box::pin(async { answer })
        }));
        let cluster_of: ClusterOf = Arc::new(move |_| {
            let cluster = answers.load(Ordering::Relaxed);
            Box::pin(async move { Some(cluster) })
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let endpoints = Endpoint::parse_list(&format!("node1:{port},node2:{port}")).unwrap();
        let security = Security::new(Credentials::default(), &endpoints).unwrap();
        let channels = Channels::new(&endpoints, security, names, cluster_of);
        let (options, timeout) = (Options::default(), Duration::from_secs(20));
        let channel = channels.get(&endpoints[0], &options, timeout).await.unwrap();
        channels.outage.prepare(channel).await;
        works.store(false, Ordering::Relaxed);
        cluster.store(6, Ordering::Relaxed);
        let other = channels.get(&endpoints[1], &options, timeout).await;
        assert!(other.unwrap_err().message.contains("cannot be resolved"));
        cluster.store(5, Ordering::Relaxed);
        channels.get(&endpoints[1], &options, timeout).await.unwrap();
    }
}
