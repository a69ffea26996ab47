//! The flags for TLS and access.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use raftlog_tls::{TlsFiles, TlsMode, TlsModes, TlsVersion};

/// Certificates, keys and access rules. All files are read again when they change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(super) struct ReplicatorSecurityFlags {
    /// Certificate of this replicator for its node, with its chain (PEM)
    #[arg(long, env = "REPLICATOR_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,

    /// Key of --tls-cert (PEM)
    #[arg(long, env = "REPLICATOR_TLS_KEY", hide_env_values = true, value_name = "FILE")]
    tls_key: Option<PathBuf>,

    /// Peer CA of the cluster (PEM). The replicator then requires its node to present a certificate from this CA, except on a unix socket
    #[arg(long, env = "REPLICATOR_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// Certificate for clients; repeated or comma-separated. Clients get the first that can be used, or one from a CA that they request
    /// [default: that of --tls-cert]
    #[arg(
        long,
        env = "REPLICATOR_SERVING_CERT",
        value_name = "FILE",
        value_delimiter = ','
    )]
    serving_cert: Vec<PathBuf>,

    /// Key of each --serving-cert
    #[arg(
        long,
        env = "REPLICATOR_SERVING_KEY",
        hide_env_values = true,
        value_name = "FILE",
        value_delimiter = ','
    )]
    serving_key: Vec<PathBuf>,

    /// CA that issues client certificates, for mTLS
    #[arg(long, env = "REPLICATOR_CLIENT_CA", value_name = "FILE")]
    client_ca: Option<PathBuf>,

    /// TLS for its node [default: require with --tls-ca, otherwise off]
    #[arg(long, env = "REPLICATOR_TLS_PEERS", value_name = "MODE")]
    tls_peers: Option<TlsMode>,

    /// TLS for clients
    #[arg(long, env = "REPLICATOR_TLS_CLIENTS", value_name = "MODE", default_value_t)]
    tls_clients: TlsMode,

    /// Oldest version of TLS that clients may use; 1.2 is for proxies such as Envoy. Members always use 1.3
    #[arg(
        long,
        env = "REPLICATOR_TLS_MIN_VERSION",
        value_name = "VERSION",
        default_value = "1.3"
    )]
    tls_min_version: TlsVersion,

    /// Access rules (YAML); without them every client may do everything
    #[arg(long, env = "REPLICATOR_ACCESS", value_name = "FILE")]
    pub(super) access: Option<PathBuf>,
}

impl ReplicatorSecurityFlags {
    /// The modes, with their defaults.
    pub(super) fn modes(&self) -> TlsModes {
        let peers = if self.tls_ca.is_some() {
            TlsMode::Require
        } else {
            TlsMode::Off
        };
        TlsModes {
            peers: self.tls_peers.unwrap_or(peers),
            clients: self.tls_clients,
        }
    }

    /// The files with certificates and keys, for a replicator that listens on this address.
    pub(super) fn files(&self, address: IpAddr) -> TlsFiles {
        TlsFiles {
            peer_cert: self.tls_cert.clone(),
            peer_key: self.tls_key.clone(),
            peer_ca: self.tls_ca.clone(),
            serving_cert: self.serving_cert.clone(),
            serving_key: self.serving_key.clone(),
            client_ca: self.client_ca.clone(),
            client_hosts: Vec::from_iter((!address.is_unspecified()).then(|| address.to_string())),
            min_version: self.tls_min_version,
            ..TlsFiles::default()
        }
    }
}
