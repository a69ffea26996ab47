//! gRPC connections to other processes.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use raftlog_net::dns::{AsyncSocket, DialedChannel, DnsCache};
use raftlog_process::systemd::with_hidden_socket_hint;
use raftlog_text::root_cause;
use raftlog_time::ExponentialBackoff;
use raftlog_tls::{ActiveTlsSettings, TlsClient, TlsReloader};
use tonic::transport::{Channel, Endpoint};

/// Flow control window of a stream: an operation of 1 MiB fits without waiting for a window update.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Flow control window of a connection, for all its streams together.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Connects to other members of the cluster, with TLS if the settings say so.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerDialer {
    security: TlsReloader,
}

impl PeerDialer {
    pub(crate) fn new(security: TlsReloader) -> Self {
        Self { security }
    }

    /// The settings of new connections.
    pub(crate) fn settings(&self) -> Arc<ActiveTlsSettings> {
        self.security.current()
    }

    /// Whether new connections to members use TLS.
    pub(crate) fn uses_tls(&self) -> bool {
        self.settings().to_members().is_some()
    }

    /// Returns once a CA is not trusted any more that was trusted under `settings`. Connections from that time may lead to a server
    /// with a certificate of that CA, and have to be made again.
    pub(crate) async fn wait_for_ca_removal(&self, mut settings: Arc<ActiveTlsSettings>) {
        loop {
            settings.replaced().await;
            let current = self.settings();
            let is_trusted = |ca| current.peer_ca_fingerprints().contains(ca);
            if !settings.peer_ca_fingerprints().iter().all(is_trusted) {
                return;
            }
            settings = current;
        }
    }

    /// Connects to `HOST:PORT` or to a URL. A name is resolved at every connect; if that fails, its last address is used.
    pub(crate) async fn connect(&self, address: &str, timeout: Duration) -> anyhow::Result<Channel> {
        let connection = self.open(address, timeout).await;
        connection.map(|connection| connection.channel)
    }

    /// Like [`PeerDialer::connect`], and tells whether the name could not be resolved.
    pub(crate) async fn open(&self, address: &str, timeout: Duration) -> anyhow::Result<DialedChannel> {
        open(address, self.security.current().to_members().cloned(), timeout).await
    }

    /// The address in `url` if the connection to the replicator uses TLS, and otherwise `None`. It uses TLS if the URL begins with
    /// `https://`, if the replicator `requires` it, or if members use TLS and the replicator is on another host.
    pub(crate) fn tls_address<'a>(&self, url: &'a str, requires: bool) -> Option<&'a str> {
        url.strip_prefix("https://").or_else(|| {
            let address = url.strip_prefix("http://")?;
            let needs_tls = requires
                || self.uses_tls() && !raftlog_net::address::is_loopback(address.trim_end_matches('/'));
            needs_tls.then_some(address)
        })
    }

    /// Connects to the replicator at `url`, see [`PeerDialer::tls_address`].
    pub(crate) async fn open_replicator(
        &self,
        url: &str,
        requires: bool,
        timeout: Duration,
    ) -> anyhow::Result<DialedChannel> {
        let (address, tls) = self.to_replicator(url, requires)?;
        open(address, tls, timeout).await
    }

    /// Like [`PeerDialer::open_replicator`], without HTTP/2.
    pub(crate) async fn replicator_socket(
        &self,
        replicator: &str,
        requires: bool,
        timeout: Duration,
    ) -> anyhow::Result<Box<dyn AsyncSocket>> {
        let (address, tls) = self.to_replicator(replicator, requires)?;
        let socket = DnsCache::of_process()
            .connect_socket(&url(address), tls, timeout)
            .await;
        socket.map_err(|error| anyhow!(root_cause(&*error)))
    }

    fn to_replicator<'a>(
        &self,
        url: &'a str,
        requires: bool,
    ) -> anyhow::Result<(&'a str, Option<TlsClient>)> {
        let Some(address) = self.tls_address(url, requires) else {
            return Ok((url, None));
        };
        let settings = self.security.current();
        let client = settings.client().context("the replicator requires TLS, which needs a certificate and the peer CA: give --tls-cert, --tls-key and --tls-ca")?;
        Ok((address, Some(client.clone())))
    }
}

/// A connection to a member at `HOST:PORT` that opens on first use, and again whenever it broke.
pub(crate) fn connect_lazy(
    address: &str,
    tls: &ActiveTlsSettings,
    timeout: Duration,
) -> anyhow::Result<Channel> {
    let tls = tls.to_members().cloned();
    let channel = DnsCache::of_process().connect_lazy(&url(address), tls, timeout, settings(timeout));
    channel.map_err(|error| anyhow!(root_cause(&error)))
}

async fn open(address: &str, tls: Option<TlsClient>, timeout: Duration) -> anyhow::Result<DialedChannel> {
    let url = url(address);
    let connecting = DnsCache::of_process().connect(&url, tls, timeout, settings(timeout));
    match tokio::time::timeout(timeout, connecting).await {
        Ok(Ok(connection)) => Ok(connection),
        Ok(Err(error)) => Err(anyhow!(with_hidden_socket_hint(root_cause(&error), &url))),
        Err(_) => Err(anyhow!("no connection within {timeout:?}")),
    }
}

fn url(address: &str) -> String {
    if address.contains("://") {
        address.to_owned()
    } else {
        format!("http://{address}")
    }
}

/// The settings of every connection, which detects a dead server within about twice the timeout.
fn settings(timeout: Duration) -> impl FnOnce(Endpoint) -> Endpoint {
    move |endpoint| {
        endpoint
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(timeout)
            .keep_alive_timeout(timeout)
            // Also for the TLS handshake, and when the connection is made again by itself.
            .connect_timeout(timeout)
    }
}

const RECONNECT_WAIT_MAX: Duration = Duration::from_secs(1);
/// The waits before a link connects again.
pub(crate) const RECONNECT_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(50), RECONNECT_WAIT_MAX);

/// A cluster with these election timeouts calls a voter that has returned within this time. Followers without a leader campaign within the
/// longest timeout. A link may first have to give up a connection attempt, which takes the shortest, and then waits.
pub(crate) fn call_interval_max(election_timeout_min: Duration, election_timeout_max: Duration) -> Duration {
    const FOR_THE_CALL: Duration = Duration::from_millis(500);
    election_timeout_max.max(election_timeout_min + RECONNECT_WAIT_MAX) + FOR_THE_CALL
}

/// Why a call failed. The text of a status itself has a dump of its source.
pub(super) fn describe(status: &tonic::Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), root_cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_call_is_described_in_words() {
        let broken = tonic::Status::from_error(std::io::Error::other("broken pipe").into());
        assert_eq!(describe(&broken), "broken pipe");
        assert_eq!(describe(&tonic::Status::aborted("replaced")), "replaced");
    }
}
