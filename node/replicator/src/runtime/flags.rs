//! The command line of `raft-replicator`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Parser};
use raftlog_executors::{ExecutorFlags, ExecutorPlacement};
use raftlog_process::hostname::NodeNumberFlags;
use raftlog_process::quantity;
use raftlog_telemetry::logging::LogFormat;
use raftlog_trace::OtlpEndpoint;

use super::listen::ListenAddress;
use super::security_flags::ReplicatorSecurityFlags;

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

    /// Address to serve clients on (service `OperationLog`)
    #[arg(
        long,
        env = "REPLICATOR_LISTEN",
        value_name = "ADDR",
        default_value = "[::]:6001"
    )]
    pub(super) listen: SocketAddr,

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

    /// Which replicators execute operations
    #[arg(
        long,
        env = "REPLICATOR_EXECUTE_ON",
        value_name = "WHERE",
        default_value = "every-node"
    )]
    pub(super) execute_on: ExecutorPlacement,

    /// Drop no operation, and never skip to a snapshot. Set it on all nodes and replicators, and no other --retain flag. The data
    /// directory remembers it until --retain-all=false or another --retain flag
    #[arg(long, env = "REPLICATOR_RETAIN_ALL", value_name = "true|false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    pub(super) retain_all: Option<bool>,

    /// With --retain-all: a new state machine applies every operation from the first, instead of starting from the newest snapshot
    #[arg(long, env = "REPLICATOR_REPLAY", value_parser = clap::builder::BoolishValueParser::new())]
    pub(super) replay: bool,

    /// With --retain-all: pause between two scrubs, which check every byte of the history's chunks at 32 MiB/s; 0: only at a start and on request
    #[arg(long, env = "REPLICATOR_SCRUB_INTERVAL", value_name = "DURATION", default_value = "24h", value_parser = quantity::duration)]
    pub(super) scrub_interval: Duration,

    /// Keep at most this many committed operations for clients that watch
    #[arg(
        long,
        env = "REPLICATOR_RETAIN_OPERATIONS",
        value_name = "N",
        long_help = "Keep at most this many committed operations for clients that watch. Of several --retain flags, the limit that is \
                     reached first applies. Whole segments of the log are dropped, of 64 MiB or a 16th of the volume, so up to a \
                     segment more is kept; in all at most a quarter of the volume [default: without any --retain flag, a quarter of \
                     the volume, at most 4 GiB]"
    )]
    pub(super) retain_operations: Option<u64>,

    /// Keep operations for at most this long after their commit, such as 36h or 7days; see --retain-operations
    #[arg(long, env = "REPLICATOR_RETAIN_AGE", value_name = "DURATION", value_parser = quantity::duration)]
    pub(super) retain_age: Option<Duration>,

    /// Keep operations while the log on disk has at most this size, such as 512MiB; see --retain-operations
    #[arg(long, env = "REPLICATOR_RETAIN_BYTES", value_name = "BYTES", value_parser = quantity::bytes)]
    pub(super) retain_bytes: Option<u64>,

    /// Memory for the operations that reads of subjects have returned recently; 0: no cache [default: 64 MiB, but at most a 16th of the
    /// container's memory limit]
    #[arg(long, env = "REPLICATOR_READ_CACHE_BYTES", value_name = "BYTES", value_parser = quantity::bytes)]
    pub(super) read_cache_bytes: Option<u64>,

    /// Size of the pool of open queues, on which all consumers draw beyond their own shares; one may take four fifths. Needs feature level 6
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
