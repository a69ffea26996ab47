//! Connections to a cluster's nodes and replicators.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::anyhow;
use raftlog_net::dns::DnsCache;
use raftlog_tls::TlsClient;
use tonic::transport::Channel;

use crate::resources::names::PEER_PORT;

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval and timeout of keep-alive pings.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// The protocols that the operator tries when it connects.
#[derive(Debug, Clone, Default)]
pub enum PodDialTlsMode {
    /// By plaintext.
    #[default]
    Plaintext,
    /// By TLS, and by plaintext if that fails: the mode in force may be changing, or unknown.
    TlsOrPlaintext(TlsClient),
    /// By TLS only.
    Tls(TlsClient),
}

/// Connects to the nodes of one cluster. Clones share their [`PodDialTlsMode`].
#[derive(Debug, Clone, Default)]
pub struct PodDialer(Arc<Mutex<PodDialTlsMode>>);

impl PodDialer {
    /// Connects in this way from now on. Open connections stay.
    pub fn set(&self, dial: PodDialTlsMode) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = dial;
    }

    /// Connects to the node in the pod with that address.
    pub async fn connect(&self, ip: &str) -> anyhow::Result<Channel> {
        let address: IpAddr = ip
            .parse()
            .map_err(|error| anyhow!("'{ip}' is not an IP address: {error}"))?;
        self.connect_to(SocketAddr::new(address, PEER_PORT)).await
    }

    /// Connects to that address.
    pub async fn connect_to(&self, address: SocketAddr) -> anyhow::Result<Channel> {
        let dial = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match dial {
            PodDialTlsMode::Plaintext => connect(address, None).await,
            PodDialTlsMode::Tls(client) => connect(address, Some(client)).await,
            PodDialTlsMode::TlsOrPlaintext(client) => match connect(address, Some(client)).await {
                Ok(channel) => Ok(channel),
                Err(_) => connect(address, None).await,
            },
        }
    }
}

async fn connect(address: SocketAddr, tls: Option<TlsClient>) -> anyhow::Result<Channel> {
    let url = format!("http://{address}");
    let connecting = DnsCache::of_process().connect(&url, tls, CONNECT_TIMEOUT, |endpoint| {
        endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .keep_alive_while_idle(true)
    });
    let connection = connecting
        .await
        .map_err(|error| anyhow!("{address} cannot be reached: {error}"))?;
    Ok(connection.channel)
}
