//! The command line of `raft-node`, before [`config`](crate::config) checks it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Parser, Subcommand};
use raftlog_access::NodeSecurityFlags;
use raftlog_core::SnapshotPolicy;
use raftlog_process::hostname::NodeNumberFlags;
use raftlog_process::quantity;
use raftlog_telemetry::logging::LogFormat;
use raftlog_trace::OtlpEndpoint;

/// One Raft server: replicates operations to its peers and passes committed operations to its replicator.
#[derive(Debug, Clone, Parser)]
#[command(name = "raft-node", version = raftlog_version::WITH_COMMIT)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct NodeFlags {
    #[command(flatten)]
    pub(crate) number: NodeNumberFlags,

    #[arg(
        long,
        env = "RAFT_LISTEN",
        value_name = "ADDR",
        help = "Address to serve clients on [default: [::]:5001 with certificates or --insecure, otherwise port 5001 of loopback]"
    )]
    pub(crate) listen: Option<SocketAddr>,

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
        help = "This node's replicator: http://HOST:PORT, https://HOST:PORT or unix:///PATH [default: http://127.0.0.1:6001, and https:// with --tls-dir]"
    )]
    pub(crate) replicator: Option<String>,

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

    /// Take a snapshot after this many committed entries or operations, and compact the log up to the previous snapshot;
    /// 0: take no snapshots. With the default value, also wait until they take four times the last snapshot's size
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

    /// Keep every operation even if the replicator has a cap, and never give up operations that no other member sends. Without it, the
    /// node follows its replicator, which keeps everything by default. The data directory remembers it until --retain-all=false
    #[arg(long, env = "RAFT_RETAIN_ALL", value_name = "true|false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    pub(crate) retain_all: Option<bool>,

    /// Let clients erase operations with 'raftctl erase'. Set it on all nodes. No replicator may have a cap, or the executor http,
    /// exec or state-machine. With access rules, it needs the permission erase
    #[arg(long, env = "RAFT_ALLOW_ERASURE", value_name = "true|false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    pub(crate) allow_erasure: Option<bool>,

    /// Remove the operations of a prefix at this age, unless a consumer has yet to handle them, as in jobs/=7d. With a second age, as in
    /// metrics/=1d..2d, wait for consumers no longer than that. Repeat it for up to 64 prefixes; the variable has a rule on each line. Set it
    /// on all nodes, because the leader's rules apply. No replicator may have a cap
    #[arg(
        long,
        env = "RAFT_EXPIRE",
        value_name = "PREFIX=AGE[..AGE]",
        value_delimiter = '\n'
    )]
    pub(crate) expire: Vec<String>,

    /// Take the rules of --expire from this file, one on each line. A change applies within a second, without a restart. While the file
    /// is missing or invalid, nothing expires
    #[arg(
        long,
        env = "RAFT_EXPIRE_FILE",
        value_name = "FILE",
        conflicts_with = "expire"
    )]
    pub(crate) expire_file: Option<PathBuf>,

    /// Accept rules of expiry that are probably slips: a prefix that ends inside a name, or an age with the unit m
    #[arg(long, env = "RAFT_FORCE_EXPIRE", value_parser = clap::builder::BoolishValueParser::new())]
    pub(crate) force_expire: bool,

    /// Let nothing expire for this long after a rule is new or shorter, after this node has started, and after the time of the log has
    /// jumped. The leader's value counts
    #[arg(long, env = "RAFT_EXPIRE_GRACE", value_name = "DURATION", default_value = "1h", value_parser = quantity::duration)]
    pub(crate) expire_grace: Duration,

    /// As leader, answer reads without a round trip to a majority while it holds a lease. A read can then be stale if the rates of clocks
    /// differ by more than 10 %, or if a clock stops while its host is paused
    #[arg(long, env = "RAFT_LEASE_READS", value_name = "true|false", default_value_t = false,
          action = clap::ArgAction::Set)]
    pub(crate) lease_reads: bool,

    /// Has no effect, because the feature level rises only on command. Command lines for version 0.5.0 may have it
    #[arg(long = "feature-level-delay", value_name = "DURATION", hide = true, value_parser = quantity::duration)]
    _feature_level_delay: Option<Duration>,

    /// For demos and tests only: form a cluster at once, and ignore the calls of an earlier cluster
    #[arg(long, env = "RAFT_THROWAWAY_CLUSTER", hide = true, value_name = "true|false", default_value_t = false,
          action = clap::ArgAction::Set)]
    pub(crate) throwaway_cluster: bool,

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

    /// Settings of TLS and access
    #[command(flatten)]
    pub(crate) security: NodeSecurityFlags,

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
