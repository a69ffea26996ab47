//! The command line of `raft-replicator`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Parser};
use raftlog_access::ReplicatorSecurityFlags;
use raftlog_executors::{ExecutorFlags, ExecutorPlacement};
use raftlog_process::hostname::NodeNumberFlags;
use raftlog_process::quantity;
use raftlog_replicate_log::expiry::slips;
use raftlog_telemetry::logging::LogFormat;
use raftlog_trace::OtlpEndpoint;

use super::listen::ListenAddress;

/// The companion of a raft-node: receives operations from the node, executes committed operations in order,
/// and serves them to clients.
#[derive(Debug, Clone, Parser)]
#[command(name = "raft-replicator", version = raftlog_version::WITH_COMMIT, mut_args = with_replicator_help)]
pub(super) struct ReplicatorFlags {
    #[command(flatten)]
    pub(super) number: NodeNumberFlags,

    /// Name in log lines and status [default: q4nodeN for --id N]
    #[arg(long, env = "RAFT_REPLICATOR_NAME", value_name = "NAME")]
    pub(super) name: Option<String>,

    #[arg(
        long,
        env = "REPLICATOR_LISTEN",
        value_name = "ADDR",
        help = "Address to serve clients on (service OperationLog) [default: [::]:6001 with certificates or --insecure, otherwise port 6001 of loopback]"
    )]
    pub(super) listen: Option<SocketAddr>,

    /// Address to serve its node on (service Replicator)
    #[arg(
        long,
        env = "REPLICATE_LISTEN",
        value_name = "ADDR",
        help = "Address to serve its node on (service Replicator): IP:PORT or unix:///PATH [default: as --listen]"
    )]
    pub(super) replicate_listen: Option<ListenAddress>,

    /// Directory for all data that must survive a restart [default: ./data/q4nodeN for --id N]
    #[arg(long, env = "REPLICATOR_DATA_DIR", value_name = "DIRECTORY")]
    pub(super) data_dir: Option<PathBuf>,

    /// Settings of the executor
    #[command(flatten)]
    pub(super) executor: ExecutorFlags,

    /// Which replicators execute operations. --executor http needs it, unless the URL is on loopback [default: every-node]
    #[arg(long, env = "REPLICATOR_EXECUTE_ON", value_name = "WHERE")]
    pub(super) execute_on: Option<ExecutorPlacement>,

    /// Without a --retain flag, nothing is dropped. With this one, the executor of a new member also executes the whole history; the data
    /// directory remembers it until another --retain flag. --retain-all=false is a cap of a quarter of the volume, at most 4 GiB
    #[arg(long, env = "REPLICATOR_RETAIN_ALL", value_name = "true|false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    pub(super) retain_all: Option<bool>,

    /// Without a cap: a new state machine applies every operation from the first, instead of starting from the newest snapshot
    #[arg(long, env = "REPLICATOR_REPLAY", value_parser = clap::builder::BoolishValueParser::new())]
    pub(super) replay: bool,

    /// Pause between two scrubs, which check every byte of the history's chunks at 32 MiB/s; 0: only at a start and on request
    #[arg(long, env = "REPLICATOR_SCRUB_INTERVAL", value_name = "DURATION", default_value = "24h", value_parser = quantity::duration)]
    pub(super) scrub_interval: Duration,

    /// Cap the history at this many committed operations
    #[arg(
        long,
        env = "REPLICATOR_RETAIN_OPERATIONS",
        value_name = "N",
        long_help = "Cap the history at this many committed operations. Of several --retain flags, the limit that is reached first \
                     applies. Whole chunks are dropped, and the newest operations are in no chunk yet, so up to about 32 MiB more is \
                     kept; in all at most a quarter of the volume. A cap excludes schedules, expiry and erasure [default: no cap]"
    )]
    pub(super) retain_operations: Option<u64>,

    /// Cap the history at this age, such as 90min, 36h or 7days; see --retain-operations
    #[arg(long, env = "REPLICATOR_RETAIN_AGE", value_name = "DURATION", value_parser = slips::parse_age)]
    pub(super) retain_age: Option<Duration>,

    /// Cap the history at this size on disk, where it is compressed, such as 512MiB; see --retain-operations
    #[arg(long, env = "REPLICATOR_RETAIN_BYTES", value_name = "BYTES", value_parser = quantity::bytes)]
    pub(super) retain_bytes: Option<u64>,

    /// Memory for the operations that reads of subjects have returned recently; 0: no cache. Open chunks may take half as much again,
    /// and the index of subjects a quarter [default: 64 MiB, but at most a 16th of the container's memory limit]
    #[arg(long, env = "REPLICATOR_READ_CACHE_BYTES", value_name = "BYTES", value_parser = quantity::bytes)]
    pub(super) read_cache_bytes: Option<u64>,

    /// Size of the pool of open queues, on which all consumers draw beyond their own shares; one may take four fifths
    /// [default: 250000, but at most one for each KiB of the members' lowest memory limit, and for each 2 KiB of their smallest volume]
    #[arg(long, env = "REPLICATOR_OPEN_QUEUES_MAX", value_name = "N", value_parser = clap::value_parser!(u32).range(..=4_000_000))]
    pub(super) open_queues_max: Option<u32>,

    /// Maximum number of watches at a time. Archivers and reads that end by themselves have further places
    #[arg(long, env = "REPLICATOR_WATCHERS_MAX", value_name = "N", default_value = "4096",
          value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(super) watchers_max: u32,

    /// Address to serve /livez, /readyz, /metrics and /status on
    #[arg(
        long,
        env = "REPLICATOR_HTTP_LISTEN",
        value_name = "ADDR",
        default_value = "[::]:9001"
    )]
    pub(super) http_listen: SocketAddr,

    /// Format of log lines
    #[arg(long, env = "LOG_FORMAT", value_name = "FORMAT", default_value = "plain")]
    pub(super) log_format: LogFormat,

    /// Export traces to this OpenTelemetry collector [default: `OTEL_EXPORTER_OTLP_ENDPOINT`, otherwise no tracing]
    #[arg(long, value_name = "URL")]
    pub(super) otlp_endpoint: Option<OtlpEndpoint>,

    /// Settings of TLS and access
    #[command(flatten)]
    pub(super) security: ReplicatorSecurityFlags,
}

/// Replaces the help of [`NodeNumberFlags`], which is written for a node.
fn with_replicator_help(flag: Arg) -> Arg {
    match flag.get_long() {
        Some("id") => flag.help("Number of its node: 1, 2, 3, ..."),
        Some("id-from-hostname") => {
            flag.help("Take the number from the host name: a `StatefulSet`'s ordinal, plus 1")
        }
        _ => flag,
    }
}
