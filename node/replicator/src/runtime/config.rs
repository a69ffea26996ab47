//! The checked settings of the process.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use raftlog_access::{ServerAddress, ServerAddresses, ServerSecurity};
use raftlog_executors::{ExecutorConfig, ExecutorPlacement};
use raftlog_model::ids::NodeNumber;
use raftlog_net::address;
use raftlog_reads::chunks::OPEN_CHUNK_BYTES;
use raftlog_replicate_log::RetentionCap;
use raftlog_telemetry::logging::LogFormat;
use raftlog_trace::OtlpEndpoint;

use super::flags::ReplicatorFlags;
use super::listen::ListenAddress;

/// The port of the default of `--listen`.
const PORT: u16 = 6001;
/// The default size of the read cache: about 120,000 events of 300 bytes.
const READ_CACHE_BYTES: u64 = 64 << 20;
/// By default, the read cache takes at most one of this many parts of a memory limit, which may leave little room.
const READ_CACHE_PARTS: u64 = 16;
/// Open chunks take at most one of this many file descriptors, which is a quarter of those that the ports leave.
const DESCRIPTORS_PER_OPEN_CHUNK: u64 = 16;
/// Even without a cache, so many readers of different chunks do not displace each other.
const OPEN_CHUNKS_MIN: usize = 16;

/// The settings of this replicator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReplicatorConfig {
    pub(super) node: NodeNumber,
    pub(super) name: String,
    pub(super) listen: SocketAddr,
    /// Absent if one port serves both the node and clients.
    pub(super) replicate_listen: Option<ListenAddress>,
    pub(super) data_dir: PathBuf,
    pub(super) executor: ExecutorConfig,
    pub(super) execute_on: ExecutorPlacement,
    /// `None`: the replicator keeps its history.
    pub(super) cap: Option<RetentionCap>,
    /// `None`: as the data directory remembers it. A cap counts as `Some(false)`.
    pub(super) retain_all: Option<bool>,
    pub(super) replay: bool,
    pub(super) scrub_interval: Duration,
    read_cache_bytes: Option<u64>,
    pub(super) open_queues_max: Option<u32>,
    pub(super) watchers_max: u32,
    pub(super) http_listen: SocketAddr,
    pub(super) log_format: LogFormat,
    pub(super) otlp_endpoint: Option<OtlpEndpoint>,
    pub(super) security: ServerSecurity,
}

impl ReplicatorConfig {
    /// Checks the flags. The error is one line that says how to correct them.
    pub(super) fn from_flags(flags: ReplicatorFlags, hostname: &str) -> anyhow::Result<Self> {
        let Some(node) = flags.number.resolve(hostname)? else {
            bail!("the node number is missing: give --id N, or --id-from-hostname");
        };
        let executor = ExecutorConfig::from_flags(flags.executor)?;
        let limits = [
            ("--retain-operations", flags.retain_operations.is_some()),
            ("--retain-age", flags.retain_age.is_some()),
            ("--retain-bytes", flags.retain_bytes.is_some()),
        ];
        let limit = limits.iter().find(|(_, is_given)| *is_given);
        if let (Some((limit, _)), Some(true)) = (limit, flags.retain_all) {
            bail!("--retain-all cannot be combined with {limit}, which drops operations: omit one of them");
        }
        let default_listen = SocketAddr::new(flags.security.protection().default_address(), PORT);
        let listen = flags.listen.unwrap_or(default_listen);
        let exposed = exposed(listen, flags.listen.is_some(), flags.replicate_listen.as_ref());
        let mut security = flags.security.resolve(&exposed)?;
        let host = Some(listen.ip()).filter(|address| !address.is_unspecified());
        security.files.client_hosts = Vec::from_iter(host.map(|address| address.to_string()));
        let retain_all = flags.retain_all.or(limit.map(|_| false));
        Ok(Self {
            node,
            name: flags.name.unwrap_or_else(|| format!("q4node{node}")),
            listen,
            replicate_listen: flags.replicate_listen.filter(|own| match own {
                ListenAddress::Tcp(own) => !address::includes(listen, *own),
                ListenAddress::Unix(_) => true,
            }),
            data_dir: flags
                .data_dir
                .unwrap_or_else(|| PathBuf::from(format!("./data/q4node{node}"))),
            execute_on: executor.placement(flags.execute_on)?,
            executor,
            cap: (retain_all == Some(false)).then_some(RetentionCap {
                operations: flags.retain_operations,
                age: flags.retain_age,
                bytes: flags.retain_bytes,
            }),
            retain_all,
            replay: flags.replay,
            scrub_interval: flags.scrub_interval,
            read_cache_bytes: flags.read_cache_bytes,
            open_queues_max: flags.open_queues_max,
            watchers_max: flags.watchers_max,
            http_listen: flags.http_listen,
            log_format: flags.log_format,
            otlp_endpoint: flags.otlp_endpoint,
            security,
        })
    }

    /// The size of the read cache in a process with this memory limit, in bytes.
    fn read_cache_size(&self, memory_limit: Option<u64>) -> usize {
        let affordable = memory_limit.map_or(u64::MAX, |limit| limit / READ_CACHE_PARTS);
        let bytes = self.read_cache_bytes.unwrap_or(READ_CACHE_BYTES.min(affordable));
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// The caches for reads, of a process that may open this many files.
    pub(super) fn read_caches(&self, memory_limit: Option<u64>, descriptors: u64) -> ReadCacheSizes {
        let bytes = self.read_cache_size(memory_limit);
        let files = usize::try_from(descriptors / DESCRIPTORS_PER_OPEN_CHUNK).unwrap_or(usize::MAX);
        ReadCacheSizes {
            operation_bytes: bytes,
            index_bytes: bytes / 4,
            open_chunks: NonZeroUsize::new(files.min((bytes / 2 / OPEN_CHUNK_BYTES).max(OPEN_CHUNKS_MIN)))
                .unwrap_or(NonZeroUsize::MIN),
        }
    }
}

/// The limits that follow from `--read-cache-bytes`.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadCacheSizes {
    pub(super) operation_bytes: usize,
    pub(super) index_bytes: usize,
    pub(super) open_chunks: NonZeroUsize,
}

/// The addresses that decide whether a replicator is in the network.
fn exposed(
    listen: SocketAddr,
    has_listen_flag: bool,
    replicate_listen: Option<&ListenAddress>,
) -> ServerAddresses {
    let listen = ServerAddress::new("--listen", &listen);
    let for_members = match replicate_listen {
        None => Some(listen.clone()),
        Some(ListenAddress::Tcp(address)) => Some(ServerAddress::new("--replicate-listen", address)),
        Some(ListenAddress::Unix(_)) => None,
    };
    ServerAddresses {
        all: [listen].into_iter().chain(for_members.clone()).collect(),
        for_members,
        has_listen_flag,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn config(args: &[&str]) -> Result<ReplicatorConfig, String> {
        let args = ["raft-replicator", "--insecure"].iter().chain(args);
        ReplicatorConfig::from_flags(
            ReplicatorFlags::try_parse_from(args).map_err(|e| e.to_string())?,
            "demo-2",
        )
        .map_err(|error| error.to_string())
    }

    #[test]
    fn only_the_default_read_cache_shrinks_with_the_memory_limit() {
        let default = config(&["--id", "1"]).unwrap();
        assert_eq!(default.read_cache_size(None), 64 << 20);
        assert_eq!(default.read_cache_size(Some(8 << 30)), 64 << 20);
        assert_eq!(default.read_cache_size(Some(128 << 20)), 8 << 20);
        for (flag, bytes) in [("0", 0), ("100MiB", 100 << 20)] {
            let given = config(&["--id", "1", "--read-cache-bytes", flag]).unwrap();
            assert_eq!(given.read_cache_size(Some(128 << 20)), bytes);
        }
    }

    #[test]
    fn defaults_depend_on_the_node_number() {
        for (args, node) in [(&["--id", "4"][..], 4), (&["--id-from-hostname"], 3)] {
            let config = config(args).unwrap();
            assert_eq!(config.node, node);
            assert_eq!(config.name, format!("q4node{node}"));
            assert_eq!(config.data_dir, PathBuf::from(format!("./data/q4node{node}")));
            assert_eq!(config.replicate_listen, None);
        }
    }

    #[test]
    fn retention_flags_are_read() {
        let none = config(&["--id", "1"]).unwrap();
        assert_eq!(none.cap, None);
        assert_eq!(config(&["--id", "1", "--retain-all"]).unwrap().cap, None);
        let unnamed = config(&["--id", "1", "--retain-all=false"]).unwrap();
        assert_eq!(unnamed.cap, Some(RetentionCap::default()));
        let args = "--id 1 --retain-operations 5 --retain-age 36h --retain-bytes 3MiB";
        let args: Vec<_> = args.split(' ').collect();
        let expected = RetentionCap {
            operations: Some(5),
            age: Some(std::time::Duration::from_hours(36)),
            bytes: Some(3 << 20),
        };
        assert_eq!(config(&args).unwrap().cap, Some(expected));
    }

    #[test]
    fn limits_end_retain_all_and_cannot_be_combined_with_it() {
        for (args, expected) in [
            (&["--id", "1"][..], None),
            (&["--id", "1", "--retain-all"], Some(true)),
            (&["--retain-all", "--id", "1"], Some(true)),
            (&["--id", "1", "--retain-all=true"], Some(true)),
            (&["--id", "1", "--retain-all=false"], Some(false)),
            (&["--id", "1", "--retain-age=36h"], Some(false)),
            (
                &["--id", "1", "--retain-all=false", "--retain-age=36h"],
                Some(false),
            ),
        ] {
            assert_eq!(config(args).unwrap().retain_all, expected, "{args:?}");
        }
        for limit in ["--retain-operations=5", "--retain-age=36h", "--retain-bytes=3MiB"] {
            let why = config(&["--id", "1", "--retain-all", limit]).unwrap_err();
            let (flag, _) = limit.split_once('=').unwrap();
            assert!(why.contains(&format!("cannot be combined with {flag},")), "{why}");
        }
    }

    #[test]
    fn one_port_for_both_is_one_server() {
        let same = config(&[
            "--id",
            "1",
            "--listen",
            "127.0.0.1:7",
            "--replicate-listen",
            "127.0.0.1:7",
        ]);
        assert_eq!(same.unwrap().replicate_listen, None);
        let included = config(&["--id", "1", "--replicate-listen", "0.0.0.0:6001"]);
        assert_eq!(included.unwrap().replicate_listen, None);
        let socket = config(&["--id", "1", "--replicate-listen", "unix:///run/r.sock"]).unwrap();
        assert_eq!(
            socket.replicate_listen,
            Some(ListenAddress::Unix("/run/r.sock".into()))
        );
    }

    #[test]
    fn wrong_usage_is_refused() {
        for args in [
            &[][..],
            &["--id", "0"],
            &["--id", "x"],
            &["--id", "1", "--id-from-hostname"],
            &["--id", "1", "--executor", "frob"],
            &["--id", "1", "--execute-on", "followers"],
            &[
                "--id",
                "1",
                "--execute-on",
                "leader",
                "--executor",
                "state-machine",
            ],
            &["--id", "1", "--state-machine", "127.0.0.1:7001"],
            &["--id", "1", "--state-machine", "http:///path"],
            &["--id", "1", "--state-machine", "unix://relative"],
            &["--id", "1", "--state-machine", "unix:///"],
            &["--id", "1", "--listen", "nowhere"],
            &["--id", "1", "--replicate-listen", "unix:relative"],
            &["--id", "1", "--retain-operations", "many"],
            &["--id", "1", "--retain-operations", "-1"],
            &["--id", "1", "--retain-age", "7"],
            &["--id", "1", "--retain-bytes", "1MB"],
            &["--id", "1", "--watchers-max", "0"],
            &["--id", "1", "--frobnicate"],
        ] {
            assert!(config(args).is_err(), "{args:?}");
        }
    }
}
