//! The command line of `raft-node`, before [`config`](crate::config) checks it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Parser, Subcommand};
use raftlog_core::SnapshotPolicy;
use raftlog_process::hostname::NodeNumberFlags;
use raftlog_process::quantity;
use raftlog_telemetry::logging::LogFormat;
use raftlog_tls::{TlsMode, TlsVersion};
use raftlog_trace::OtlpEndpoint;

/// The default of `--replicator`.
pub(crate) const DEFAULT_REPLICATOR_URL: &str = "http://127.0.0.1:6001";
/// The port in [`DEFAULT_REPLICATOR_URL`].
pub(crate) const REPLICATOR_PORT: u16 = 6001;

/// One Raft server: replicates operations to its peers and passes committed operations to its replicator.
#[derive(Debug, Clone, Parser)]
#[command(name = "raft-node", version = raftlog_version::WITH_COMMIT)]
pub(crate) struct NodeFlags {
    #[command(flatten)]
    pub(crate) number: NodeNumberFlags,

    /// Address to serve clients on
    #[arg(long, env = "RAFT_LISTEN", value_name = "ADDR", default_value = "[::]:5001")]
    pub(crate) listen: SocketAddr,

    /// The initial voters, including this node; repeated or comma-separated. Without this flag the node waits until it is
    /// bootstrapped or added to a cluster. Later, these are the addresses at which the nodes may be found if they have moved
    #[arg(
        long = "peer",
        env = "RAFT_PEERS",
        value_name = "N=HOST:PORT",
        value_delimiter = ','
    )]
    pub(crate) peers: Vec<String>,

    /// Address at which clients reach this node [default: its own --peer entry]
    #[arg(long, env = "RAFT_ADVERTISE", value_name = "HOST:PORT")]
    pub(crate) advertise: Option<String>,

    /// Address to serve other nodes on (services Raft and Cluster) [default: same as --listen]
    #[arg(long, env = "RAFT_PEER_LISTEN", value_name = "ADDR")]
    pub(crate) peer_listen: Option<SocketAddr>,

    /// This node's replicator
    #[arg(
        long,
        env = "RAFT_REPLICATOR",
        value_name = "URL",
        default_value = DEFAULT_REPLICATOR_URL,
        help = "This node's replicator: http://HOST:PORT, https://HOST:PORT or unix:///PATH"
    )]
    pub(crate) replicator: String,

    /// Name of the replicator in log lines [default: q4nodeN for --id N]
    #[arg(long, env = "RAFT_REPLICATOR_NAME", value_name = "NAME")]
    pub(crate) replicator_name: Option<String>,

    /// Directory for everything that must survive a restart [default: ./data/nodeN for --id N]
    #[arg(long, env = "RAFT_DATA_DIR", value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Election timeout: a node that hears from no leader for a random time in this range starts an election
    #[arg(
        long,
        env = "RAFT_ELECTION_TIMEOUT",
        value_name = "MIN..MAX",
        default_value = "1500ms..3000ms"
    )]
    pub(crate) election_timeout: String,

    /// Interval between heartbeats of a leader; at least 10ms, and shorter than MIN of the election timeout
    #[arg(long, env = "RAFT_HEARTBEAT_INTERVAL", value_name = "DURATION", default_value = "1s",
          value_parser = quantity::duration)]
    pub(crate) heartbeat_interval: Duration,

    /// Take a snapshot after this many committed entries or operations, and drop the entries before the previous snapshot unless
    /// --retain-all is set; 0: take no snapshots. With the default value, also wait until they take four times the last snapshot's size
    #[arg(
        long,
        env = "RAFT_SNAPSHOT_EVERY_OPERATIONS",
        value_name = "N",
        default_value_t = SnapshotPolicy::DEFAULT_OPERATIONS
    )]
    pub(crate) snapshot_every_operations: u64,

    /// Take a snapshot earlier if the entries reach this size, such as 256MiB. The log is full at three times this size, and accepts
    /// no operations until the replicator has executed more [default: a 16th of the volume, at most 1GiB]
    #[arg(long, env = "RAFT_SNAPSHOT_EVERY_BYTES", value_name = "BYTES", value_parser = parse_snapshot_bytes)]
    pub(crate) snapshot_every_bytes: Option<u64>,

    /// Keep every entry on disk, and give new members the whole history instead of a snapshot. Set it on all nodes and replicators. The
    /// data directory remembers it until --retain-all=false
    #[arg(long, env = "RAFT_RETAIN_ALL", value_name = "true|false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    pub(crate) retain_all: Option<bool>,

    /// Let clients erase operations with 'raftctl erase'. Set it on all nodes. It needs --retain-all and the executor none, and with access
    /// rules the permission erase
    #[arg(long, env = "RAFT_ALLOW_ERASURE", value_name = "true|false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    pub(crate) allow_erasure: Option<bool>,

    /// Remove the operations of a prefix at this age, unless a consumer has yet to handle them, as in jobs/=7d. With a second age, as in
    /// metrics/=1d..2d, wait for consumers no longer than that. Repeat it for up to 64 prefixes; the variable has a rule on each line. Set it
    /// on all nodes, because the leader's rules apply. It needs --retain-all and the executor none
    #[arg(
        long,
        env = "RAFT_EXPIRE",
        value_name = "PREFIX=AGE[..AGE]",
        value_delimiter = '\n'
    )]
    pub(crate) expire: Vec<String>,

    /// Let nothing expire for this long after a rule is new or shorter, after this node has started, and after the time of the log has
    /// jumped. The leader's value counts
    #[arg(long, env = "RAFT_EXPIRE_GRACE", value_name = "DURATION", default_value = "1h", value_parser = quantity::duration)]
    pub(crate) expire_grace: Duration,

    /// As leader, answer reads by its lease while it holds a lease. Set this to false where the rates of clocks may differ by more
    /// than 10 %, or where clocks stop while a host is paused
    #[arg(long, env = "RAFT_LEASE_READS", value_name = "true|false", default_value_t = true,
          action = clap::ArgAction::Set)]
    pub(crate) lease_reads: bool,

    /// After an upgrade, raise the feature level once all members and their replicators have supported the higher level for this long.
    /// Until then, the upgrade can be undone. The leader's value counts
    #[arg(long, env = "RAFT_FEATURE_LEVEL_DELAY", value_name = "DURATION", default_value = "10m",
          value_parser = quantity::duration)]
    pub(crate) feature_level_delay: Duration,

    /// Address to serve /livez, /readyz, /metrics and /status on
    #[arg(
        long,
        env = "RAFT_HTTP_LISTEN",
        value_name = "ADDR",
        default_value = "[::]:8001"
    )]
    pub(crate) http_listen: SocketAddr,

    /// Serve the HTTP API on --listen, next to gRPC
    #[arg(long, env = "RAFT_HTTP_API", value_name = "true|false", default_value_t = true,
          action = clap::ArgAction::Set)]
    pub(crate) http_api: bool,

    #[arg(
        long = "cors-origin",
        env = "RAFT_CORS_ORIGINS",
        value_name = "ORIGIN",
        value_delimiter = ',',
        help = "Let web pages of this origin use the HTTP API, such as https://app.example.com; repeated or comma-separated"
    )]
    pub(crate) cors_origins: Vec<String>,

    /// Also accept this host name in HTTP requests without TLS; repeated or comma-separated. Always accepted are IP addresses, names
    /// without a dot, names that end in .svc, .local or .localhost, and this node's own addresses
    #[arg(
        long = "http-api-host",
        env = "RAFT_HTTP_API_HOSTS",
        value_name = "NAME",
        value_delimiter = ','
    )]
    pub(crate) http_api_hosts: Vec<String>,

    /// Format of log lines
    #[arg(long, env = "LOG_FORMAT", value_name = "FORMAT", default_value = "plain")]
    pub(crate) log_format: LogFormat,

    /// Export traces to this OpenTelemetry collector [default: `OTEL_EXPORTER_OTLP_ENDPOINT`, otherwise no tracing]
    #[arg(long, value_name = "URL")]
    pub(crate) otlp_endpoint: Option<OtlpEndpoint>,

    /// Certificate of this node for other nodes, with its chain (PEM)
    #[arg(long, env = "RAFT_TLS_CERT", value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,

    /// Key of --tls-cert (PEM)
    #[arg(long, env = "RAFT_TLS_KEY", hide_env_values = true, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,

    /// Peer CA: the CA that signs only the certificates of this cluster's nodes and of its operator (PEM)
    #[arg(long, env = "RAFT_TLS_CA", value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,

    /// Certificate for clients; repeated or comma-separated. Clients get the first that can be used, or that of a CA which they name
    /// [default: that of --tls-cert]
    #[arg(long, env = "RAFT_SERVING_CERT", value_name = "FILE", value_delimiter = ',')]
    pub(crate) serving_cert: Vec<PathBuf>,

    /// Key of each --serving-cert
    #[arg(
        long,
        env = "RAFT_SERVING_KEY",
        hide_env_values = true,
        value_name = "FILE",
        value_delimiter = ','
    )]
    pub(crate) serving_key: Vec<PathBuf>,

    /// CA of the certificates by which clients show their identity
    #[arg(long, env = "RAFT_CLIENT_CA", value_name = "FILE")]
    pub(crate) client_ca: Option<PathBuf>,

    /// TLS between nodes
    #[arg(long, env = "RAFT_TLS_PEERS", value_name = "MODE", default_value_t)]
    pub(crate) tls_peers: TlsMode,

    /// TLS for clients
    #[arg(long, env = "RAFT_TLS_CLIENTS", value_name = "MODE", default_value_t)]
    pub(crate) tls_clients: TlsMode,

    /// Oldest version of TLS that clients may use; 1.2 is for proxies such as Envoy. Members always use 1.3
    #[arg(
        long,
        env = "RAFT_TLS_MIN_VERSION",
        value_name = "VERSION",
        default_value = "1.3"
    )]
    pub(crate) tls_min_version: TlsVersion,

    /// Access rules (YAML); without them every client may do everything
    #[arg(long, env = "RAFT_ACCESS", value_name = "FILE")]
    pub(crate) access: Option<PathBuf>,

    #[command(subcommand)]
    pub(crate) command: Option<NodeSubcommand>,
}

/// The subcommands.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum NodeSubcommand {
    /// Last resort after the permanent loss of a majority: form a new cluster of this node alone, with the data in its directory
    Recover(NodeRecoverArgs),
}

/// The flags of `recover`.
#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct NodeRecoverArgs {
    /// Data directory of the node, which must be stopped
    #[arg(long, env = "RAFT_DATA_DIR", value_name = "DIRECTORY")]
    pub(crate) data_dir: PathBuf,

    /// Data directory of the replicator, which must be stopped. Checks that it has the history that the node has left to it
    #[arg(long, env = "RAFT_REPLICATOR_DATA_DIR", value_name = "DIRECTORY")]
    pub(crate) replicator_data_dir: Option<PathBuf>,

    /// Continue as this node, to combine the log with the history of that node's replicator
    #[arg(long, value_name = "N", requires = "replicator_data_dir")]
    pub(crate) id: Option<u32>,

    /// Recover although the history has a gap. It then begins with the node's log
    #[arg(long, requires = "replicator_data_dir")]
    pub(crate) accept_gap: bool,

    /// Make the node the only voter of a new cluster
    #[arg(long)]
    pub(crate) as_single_voter: bool,

    /// Change nothing, and only report the content of the directory and the possible losses
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,

    /// Also write the node's number, its last entry, its number of operations and the state of its history to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,

    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Minimum of `--snapshot-every-bytes`: the longest operation fits several times.
const SNAPSHOT_EVERY_BYTES_MIN: u64 = 4 << 20;

/// Parses the value of `--snapshot-every-bytes`.
fn parse_snapshot_bytes(text: &str) -> anyhow::Result<u64> {
    let bytes = quantity::bytes(text)?;
    if bytes < SNAPSHOT_EVERY_BYTES_MIN {
        bail!("give at least 4MiB");
    }
    Ok(bytes)
}
