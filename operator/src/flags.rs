//! The command line of `raft-operator`.

use std::net::SocketAddr;

use clap::{Parser, Subcommand};
use raftlog_telemetry::logging::LogFormat;

/// Kubernetes operator of the Raft Log Replicator: creates, repairs, scales and upgrades RaftClusters.
#[derive(Debug, Clone, Parser)]
#[command(name = "raft-operator", version = raftlog_version::WITH_COMMIT)]
pub(crate) struct OperatorFlags {
    /// Namespaces to manage; repeated or comma-separated [default: all]
    #[arg(
        long,
        env = "WATCH_NAMESPACES",
        value_name = "NAMESPACE",
        value_delimiter = ','
    )]
    pub(crate) watch_namespaces: Vec<String>,

    /// Address for /livez, /readyz, /metrics and /status
    #[arg(
        long,
        env = "OPERATOR_HTTP_LISTEN",
        value_name = "ADDR",
        default_value = "[::]:8080"
    )]
    pub(crate) http_listen: SocketAddr,

    /// Act only while holding the Lease raft-operator, for several replicas of the operator
    #[arg(long, env = "LEADER_ELECT")]
    pub(crate) leader_elect: bool,

    /// Namespace of the Lease [default: that of the pod]
    #[arg(long, env = "LEASE_NAMESPACE", value_name = "NAMESPACE")]
    pub(crate) lease_namespace: Option<String>,

    /// Namespace of the operator, from which NetworkPolicies of RaftClusters allow its connections [default: that of the service account]
    #[arg(long, env = "POD_NAMESPACE", value_name = "NAMESPACE")]
    pub(crate) pod_namespace: Option<String>,

    /// Image with raft-node and raftctl for RaftClusters that name none, and for all RaftConsumers
    #[arg(long, env = "DEFAULT_NODE_IMAGE", value_name = "IMAGE",
          default_value = concat!("raft-node:", env!("CARGO_PKG_VERSION")))]
    pub(crate) default_node_image: String,

    /// Image with raft-replicator for RaftClusters that name none
    #[arg(long, env = "DEFAULT_REPLICATOR_IMAGE", value_name = "IMAGE",
          default_value = concat!("raft-replicator:", env!("CARGO_PKG_VERSION")))]
    pub(crate) default_replicator_image: String,

    /// Create certificates for all new RaftClusters, and for others when their pods restart, so that nodes use TLS between them. Needs
    /// RBAC permission to create Secrets. Without it, only RaftClusters with spec.tls or rules in spec.access have certificates
    #[arg(long, env = "CERTIFICATES", value_name = "true|false", default_value_t = true, action = clap::ArgAction::Set)]
    pub(crate) certificates: bool,

    /// Format of log lines
    #[arg(long, env = "LOG_FORMAT", value_name = "FORMAT", default_value = "plain")]
    pub(crate) log_format: LogFormat,

    #[command(subcommand)]
    pub(crate) command: Option<OperatorSubcommand>,
}

/// Subcommands.
#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum OperatorSubcommand {
    /// Print the definitions of RaftCluster and RaftConsumer, for kubectl apply
    Crd,
}
