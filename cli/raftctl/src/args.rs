//! The command line: flags, environment variables, defaults.

use std::{ffi::OsString, net::SocketAddr, ops::Deref, path::PathBuf, time::Duration};

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use raftlog_client::{Client, Credentials, Endpoint, OperationLog, Options};
use raftlog_net::address;
use raftlog_proto::OPERATION_BYTES_MAX;
use raftlog_telemetry::logging::LogFormat;
use raftlog_tls::ca::Purpose;
use raftlog_trace::OtlpEndpoint;

use crate::{
    archive::ArchiveArgs,
    cert::{self, Directory},
    credentials::CredentialFlags,
    failure::Failure,
    member::MemberSelector,
    output::Format,
};

/// Command line client for clusters of the Raft Log Replicator.
///
/// Exit codes: 0 success; 1 failed, unhealthy, or replicas differ; 2 invalid usage; 3 refused with nothing appended, or no
/// leader within the timeout; 4 outcome unknown.
#[derive(Debug, Parser)]
#[command(name = "raftctl", version = raftlog_version::WITH_COMMIT, max_term_width = 110)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) common: CommonFlags,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Flags that all commands accept.
#[derive(Clone, Debug, Args)]
pub(crate) struct CommonFlags {
    /// Client addresses of nodes, with ranges of ports; every node forwards requests to the leader. The port is 5001 where none is
    /// given [default: those of the saved cluster in use, otherwise 127.0.0.1:5001..5005]
    #[arg(long, global = true, env = "RAFTCTL_ENDPOINTS", value_name = "HOST:PORT,...")]
    #[arg(value_parser = Endpoints::parse::<5001>)]
    pub(crate) endpoints: Option<Endpoints>,
    /// Addresses of the replicators, with ranges of ports, for commands that read the log. The port is 6001 where none is given
    /// [default: the nodes name them, otherwise 127.0.0.1:6001..6005]
    #[arg(
        long,
        global = true,
        env = "RAFTCTL_REPLICATORS",
        value_name = "HOST:PORT,..."
    )]
    #[arg(value_parser = Endpoints::parse::<6001>)]
    pub(crate) replicators: Option<Endpoints>,
    /// Name of a saved cluster, see `raftctl context`; it replaces `RAFTCTL_ENDPOINTS` and `RAFTCTL_REPLICATORS` [default: the cluster in use]
    #[arg(long, global = true, env = "RAFTCTL_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Output format
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    pub(crate) output: Format,
    #[command(flatten)]
    pub(crate) credentials: CredentialFlags,
}

/// The origin of the endpoints of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The user has chosen them.
    Chosen,
    /// The default ports of this machine. Some may be unused, and several may belong to the same node.
    Default,
    /// Port-forwards to all pods. The addresses that nodes name cannot be reached from here.
    Forwarded,
}

/// The cluster of a command, and the format of its output.
#[derive(Clone, Debug)]
pub(crate) struct Common {
    pub(crate) endpoints: Endpoints,
    pub(crate) origin: Origin,
    /// `None` if the nodes have to name them.
    pub(crate) replicators: Option<Endpoints>,
    pub(crate) credentials: Credentials,
    pub(crate) output: Format,
}

impl Common {
    /// A client of the cluster.
    pub(crate) fn client(&self, options: Options) -> Result<Client, Failure> {
        self.client_of(self.endpoints.to_vec(), options)
    }

    /// A client of these nodes.
    pub(crate) fn client_of(&self, nodes: Vec<Endpoint>, options: Options) -> Result<Client, Failure> {
        let options = Options {
            follow_leader: options.follow_leader && self.origin != Origin::Forwarded,
            ..options
        };
        Ok(Client::with_credentials(
            nodes,
            options,
            self.for_all_connections(),
        )?)
    }

    /// A reader of these replicators.
    pub(crate) fn log_of(
        &self,
        replicators: Vec<Endpoint>,
        options: Options,
    ) -> Result<OperationLog, Failure> {
        let credentials = self.for_all_connections();
        Ok(OperationLog::with_credentials(replicators, options, credentials)?)
    }

    /// The credentials for all connections. The addresses that nodes name have no scheme, and are used with TLS if any other is.
    fn for_all_connections(&self) -> Credentials {
        let replicators = self.replicators.iter().flat_map(|replicators| replicators.iter());
        let credentials = self.credentials.clone();
        if self.endpoints.iter().chain(replicators).any(Endpoint::is_tls) {
            credentials.with_tls()
        } else {
            credentials
        }
    }
}

/// A list of endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoints(pub(crate) Vec<Endpoint>);

impl Endpoints {
    /// Parses a comma-separated list; `PORT` is the default port.
    fn parse<const PORT: u16>(text: &str) -> Result<Self, String> {
        let items: Vec<String> = text.split(',').map(|item| with_port(item, PORT)).collect();
        Endpoint::parse_list(&items.join(",")).map(Self)
    }

    /// The nodes or replicators of a cluster on this machine, as `raftctl demo` starts them: five ports from `first` on.
    pub(crate) fn on_this_machine(first: u16) -> Result<Self, String> {
        let address = SocketAddr::new(address::loopback(), first);
        Endpoint::parse_list(&format!("{address}..{}", first.saturating_add(4))).map(Self)
    }
}

/// Parses the client address of a node.
fn node_address(text: &str) -> Result<Endpoint, String> {
    Endpoint::parse(&with_port(text, 5001))
}

/// Appends the port to a host that has no port. A lone number is a port without a host, and stays invalid.
fn with_port(address: &str, port: u16) -> String {
    let bare = address.trim().trim_end_matches('/');
    let host = bare.split_once("://").map_or(bare, |(_, host)| host);
    let has_port = host.contains(':') && !host.ends_with(']');
    if has_port || host.bytes().all(|byte| byte.is_ascii_digit()) {
        address.to_owned()
    } else {
        format!("{bare}:{port}")
    }
}

impl Deref for Endpoints {
    type Target = [Endpoint];

    fn deref(&self) -> &[Endpoint] {
        &self.0
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a cluster on this machine
    ///
    /// Starts the nodes, a replicator for each, and a test client as separate processes, and prints their log lines.
    Demo(DemoArgs),
    /// Run the test client, which submits operation-1, operation-2, ...
    ///
    /// Sends each operation to the next endpoint in turn. After a restart it continues with the next number of its session.
    Client(ClientArgs),
    /// Submit operations and wait until they are committed
    ///
    /// Each operation is appended exactly once, even if it is retried. An operation has 1 byte to 1 MiB.
    Submit(SubmitArgs),
    /// Send a query to the executor of a replicator
    ///
    /// The answer reflects every operation that was acknowledged before the query, unless --stale is given.
    Query(QueryArgs),
    #[command(flatten)]
    Status(StatusCommand),
    /// Check the health of the cluster
    ///
    /// The cluster is healthy if all members are ready and follow the same leader. The endpoints name the members. Exits with 0 if
    /// it is healthy, otherwise with 1.
    Health(HealthArgs),
    /// Print committed operations
    ///
    /// Reads them from a replicator, up to the last operation that is committed, and with --follow also later
    /// operations. Replicators drop old operations: by default, each keeps up to a quarter of its volume, at most 4 GiB;
    /// its --retain flags change that.
    Watch(WatchArgs),
    /// Print the committed operation with an index
    Get(GetArgs),
    /// Check that all replicas hold the same operations and state machines agree
    ///
    /// Exits with 0 if all nodes and replicators agree. Exits with 1 if a replica differs, and prints the first operation
    /// that does, or if a replica cannot be compared. The results of state machines are compared as far as they are known.
    Verify(VerifyArgs),
    /// Manage leadership
    #[command(subcommand)]
    Leader(LeaderCommand),
    /// List and change the members of the cluster
    #[command(subcommand)]
    Member(MemberCommand),
    /// Save, inspect and restore backups of the cluster
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Copy committed operations to an archive, and restore clusters from it
    ///
    /// Runs until it is stopped. Everyone who can read the archive can read all operations.
    Archive(ArchiveArgs),
    /// Measure throughput and latency
    ///
    /// Also prints the floor: the lowest latency that this machine allows, which is the sum of two gRPC round trips and of
    /// the disk syncs of a majority of five nodes.
    Bench(BenchArgs),
    /// Save the addresses of clusters under names
    ///
    /// The cluster in use is the default of all commands. `RAFTCTL_ENDPOINTS` and --endpoints take precedence over it.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Create certificates for a cluster that is run by hand
    ///
    /// The CA `peer-ca` signs the certificates of members and servers, and `client-ca` those of clients. On Kubernetes, the operator
    /// creates the certificates of members and servers.
    #[command(subcommand)]
    Cert(CertCommand),
    /// Print a shell completion script
    Completions {
        /// Shell to complete for
        shell: Shell,
    },
    /// Print the version of raftctl; `status` shows those of the nodes
    Version,
}

/// Commands that show the state of a cluster.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum StatusCommand {
    /// Show the status of each node
    Status(StatusArgs),
    /// Explain what is wrong with the cluster, and what to do
    ///
    /// Says why there is no leader, why a write waits or why a node is not ready, from the status of all members that answer. With
    /// INDEX, also says where that operation is. Exits with 0 if nothing is wrong, otherwise with 1.
    Explain(ExplainArgs),
    /// Serve a web page that shows the cluster
    ///
    /// The page is read-only, and without --listen only this machine can open it. It shows the leader, the log of each member, the latest
    /// operations, and what is wrong and why.
    Ui(UiArgs),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct DemoArgs {
    /// Number of nodes, each with a replicator
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) nodes: u16,
    /// Exit once all replicators have executed this many operations [default: run until Ctrl-C]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) operations: Option<u64>,
    /// Interval between operations of the test client
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) interval: Duration,
    /// Directory for the data of all processes [default: a temporary directory, removed at the end]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Client port of the first node; other nodes use the next ports. Replicators listen 1000 above, HTTP servers of nodes
    /// 3000 above and of replicators 4000 above. The page that shows the cluster has port 2999 above, or any free port
    #[arg(long, value_name = "PORT", default_value_t = 5001, value_parser = clap::value_parser!(u16).range(1..=61_000))]
    pub(crate) base_port: u16,
    /// Hide heartbeats
    #[arg(long)]
    pub(crate) no_heartbeats: bool,
    /// Require TLS and certificates on all connections
    #[arg(long)]
    pub(crate) tls: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ClientArgs {
    /// Interval between operations
    #[arg(long, env = "RAFTCTL_INTERVAL", value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) interval: Duration,
    /// Session to submit under; a client with the same ID continues its count
    #[arg(long, env = "RAFTCTL_CLIENT_ID", value_name = "ID", default_value = "raftctl-client", value_parser = client_id)]
    pub(crate) client_id: String,
    /// Exit after this many operations [default: run until stopped]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// Format of log lines
    #[arg(long, env = "LOG_FORMAT", value_enum, default_value_t = LogFormat::Plain)]
    pub(crate) log_format: LogFormat,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SubmitArgs {
    /// Operations to submit, in this order; a single `-` stands for --stdin
    #[arg(
        value_name = "OPERATION",
        required_unless_present_any = ["stdin", "file"],
        conflicts_with_all = ["stdin", "file"]
    )]
    pub(crate) operations: Vec<OsString>,
    /// Read operations from standard input, one per line; empty lines are skipped
    #[arg(long)]
    pub(crate) stdin: bool,
    /// Submit the whole content of FILE as one operation, with its line ends; `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "stdin")]
    pub(crate) file: Option<PathBuf>,
    /// Accept all bytes in --stdin and --file, also those that are not text. Otherwise a byte-order mark is removed, CRLF ends a
    /// line if it ends every line, and UTF-16 and NUL bytes are rejected
    #[arg(long)]
    pub(crate) raw: bool,
    /// State to wait for; `executed` also prints the result of the operation
    #[arg(
        long,
        value_name = "STATE",
        default_value = "committed",
        conflicts_with = "stdin"
    )]
    pub(crate) wait_for: WaitFor,
    /// Time limit for each operation, including retries; with --stdin, for the time without progress
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
    /// Export traces to this OpenTelemetry collector [default: `OTEL_EXPORTER_OTLP_ENDPOINT`, otherwise no tracing]
    #[arg(long, value_name = "URL")]
    pub(crate) otlp_endpoint: Option<OtlpEndpoint>,
}

/// The state of an operation that `submit` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum WaitFor {
    /// A majority of the voters holds the operation on disk
    Committed,
    /// The leader's replicator has executed the operation
    Executed,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct QueryArgs {
    /// Query for the executor; the executor `log` answers "last" and operation indexes with an operation
    #[arg(value_name = "QUERY")]
    pub(crate) query: OsString,
    /// Answer from the state of any replicator, which may lag behind the leader
    #[arg(long)]
    pub(crate) stale: bool,
    /// Time limit, including retries
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct StatusArgs {
    /// Time limit for the answer of each node
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Index of an operation to find
    #[arg(value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) index: Option<u64>,
    /// Data directory of a replicator on this machine, to look for the operation among those that it gave up
    #[arg(long, value_name = "DIRECTORY", requires = "index")]
    pub(crate) dead_letters: Option<PathBuf>,
    /// Time limit for the answer of each node and replicator
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct UiArgs {
    /// Port on this machine; 0 chooses a free port
    #[arg(long, value_name = "PORT", default_value_t = 8080)]
    pub(crate) port: u16,
    /// Address to serve the page to other machines, such as [::]:8080. There is no login: all who can connect can read the page
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "RAFTCTL_UI_LISTEN",
        conflicts_with = "port"
    )]
    pub(crate) listen: Option<SocketAddr>,
    /// Host names by which browsers open the page, besides localhost; separated by commas
    #[arg(long, value_name = "NAME", env = "RAFTCTL_UI_HOSTS", value_delimiter = ',')]
    pub(crate) host: Vec<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct HealthArgs {
    /// Wait until the cluster is healthy
    #[arg(long)]
    pub(crate) wait: bool,
    /// Accept a degraded cluster that has a leader and a majority of ready voters
    #[arg(long)]
    pub(crate) available: bool,
    /// Time limit for --wait [default: 1m]; without --wait, for the answer of each node [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct WatchArgs {
    /// Index of the first operation to print [default: the first operation that the cluster still holds]
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) from: Option<u64>,
    /// Continue after the operation with this `resume_token` in the output of -o json
    #[arg(long, value_name = "TOKEN", conflicts_with = "from", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) resume: Option<String>,
    /// Store the position of the output in FILE, and continue from the position that it already holds; --from applies only
    /// if it holds none
    #[arg(long, value_name = "FILE", conflicts_with = "resume")]
    pub(crate) resume_file: Option<PathBuf>,
    /// Start with the last N committed operations
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "resume", "resume_file"])]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) last: Option<u64>,
    /// Stop after the operation with this index
    #[arg(long, value_name = "INDEX", conflicts_with = "resume_file", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) to: Option<u64>,
    /// Stop after N operations
    #[arg(long, value_name = "N", conflicts_with = "resume_file", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// Keep printing operations as they are committed
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Stop at the last operation that the replicator holds, which may lag behind the leader
    #[arg(long, conflicts_with = "follow")]
    pub(crate) stale: bool,
    /// Time limit for retries without progress
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct GetArgs {
    /// Index of the operation
    #[arg(value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) index: u64,
    /// Accept an answer from a replicator that may lag behind the leader
    #[arg(long)]
    pub(crate) stale: bool,
    /// Time limit, including retries
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Time limit for the answer of each node and replicator
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum LeaderCommand {
    /// Transfer leadership to another node
    Transfer {
        /// Number of the new leader [default: the most up-to-date voter]
        #[arg(value_name = "NODE", value_parser = clap::value_parser!(u32).range(1..))]
        node: Option<u32>,
        /// Time limit
        #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
        timeout: Duration,
    },
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List all members and their progress, as the leader sees them
    List {
        /// Time limit for finding the leader
        #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
        timeout: Duration,
    },
    /// Add a node as a learner
    ///
    /// A learner receives the log but does not vote. Use `promote` to make it a voter.
    Add {
        /// Client address of the new node, which must run with an empty data directory
        #[arg(value_name = "HOST:PORT", value_parser = node_address)]
        node: Endpoint,
        #[command(flatten)]
        change: MemberChange,
    },
    /// Promote a learner to a voter
    ///
    /// Waits until the learner has caught up, unless --force is given.
    Promote {
        /// Node number, or member ID of 16 hex digits
        #[arg(value_name = "MEMBER")]
        member: MemberSelector,
        #[command(flatten)]
        change: MemberChange,
    },
    /// Remove a member
    Remove {
        /// Node number, or member ID of 16 hex digits
        #[arg(value_name = "MEMBER")]
        member: MemberSelector,
        #[command(flatten)]
        change: MemberChange,
    },
    /// Replace a voter with a new node
    ///
    /// Adds the new node as a learner, waits until it has caught up, and then exchanges the two in one step.
    Replace {
        /// Node number or member ID of the voter to replace
        #[arg(value_name = "MEMBER")]
        member: MemberSelector,
        /// Client address of the new node [default: that of the replaced voter, for a node that lost its disk]
        #[arg(value_name = "HOST:PORT", value_parser = node_address)]
        with: Option<Endpoint>,
        #[command(flatten)]
        change: MemberChange,
    },
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Save --endpoints, --replicators and the flags for TLS under a name; the first cluster to be saved is in use
    Save {
        /// Name of letters, digits, dots, hyphens and underscores
        #[arg(value_name = "NAME", value_parser = file_name)]
        name: String,
    },
    /// Use a saved cluster by default
    Use {
        /// Name of the cluster; `-` stands for none
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// List the saved clusters
    List,
    /// Remove a saved cluster
    Remove {
        /// Name of the cluster
        #[arg(value_name = "NAME")]
        name: String,
    },
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Create the CAs
    Ca {
        /// Names of the CAs, and of their files NAME.crt and NAME.key
        #[arg(value_name = "NAME", default_values = [cert::PEERS, cert::CLIENTS], value_parser = file_name)]
        names: Vec<String>,
        #[command(flatten)]
        files: CertFiles,
    },
    /// Create a certificate
    Issue {
        /// Name in the certificate, which access rules call `commonName`, and of the files NAME.crt and NAME.key
        #[arg(value_name = "NAME", value_parser = file_name)]
        name: String,
        /// Further names in the certificate: host names, IP addresses or URIs. Those of members and servers also contain NAME and
        /// localhost
        #[arg(value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        purpose: CertPurpose,
        /// Name of the CA [default: client-ca for a client, otherwise peer-ca]
        #[arg(long, value_name = "NAME", value_parser = file_name)]
        ca: Option<String>,
        #[command(flatten)]
        files: CertFiles,
    },
}

/// The use of a certificate.
#[derive(Clone, Copy, Debug, Args)]
#[group(multiple = false)]
pub(crate) struct CertPurpose {
    /// For a node and its replicator, which may do everything in the cluster
    #[arg(long)]
    member: bool,
    /// For a server, if clients should not see the certificate of the member
    #[arg(long)]
    server: bool,
    /// For a client; the default
    #[arg(long)]
    client: bool,
}

impl CertPurpose {
    pub(crate) fn get(self) -> Purpose {
        match self {
            Self { member: true, .. } => Purpose::Member,
            Self { server: true, .. } => Purpose::Server,
            Self { .. } => Purpose::Client,
        }
    }
}

/// The place of certificates.
#[derive(Clone, Debug, Args)]
pub(crate) struct CertFiles {
    /// Directory of all files
    #[arg(long = "folder", value_name = "DIRECTORY", default_value = ".")]
    directory: PathBuf,
    /// Replace existing files
    #[arg(long)]
    force: bool,
}

impl CertFiles {
    pub(crate) fn directory(&self) -> Directory<'_> {
        Directory {
            path: &self.directory,
            replaces: self.force,
        }
    }
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the cluster to a file
    ///
    /// A node takes a snapshot after all operations that it has executed, which is then downloaded and checked. The file contains
    /// the state of the executor, not the operations. The executors log, http and exec have no state: then only the last index,
    /// members and sessions are saved. To copy operations, use `raftctl archive`.
    Save {
        /// Target file, replaced only after a complete download; `-` writes to standard output, and is complete if the exit code is 0
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Time limit for taking the snapshot, and for each pause of the download
        #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
        timeout: Duration,
    },
    /// Check a snapshot file and describe its content
    Inspect {
        /// Saved snapshot, or a snapshot file in the data directory of a node
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Create the data directory of a new cluster from a snapshot
    ///
    /// The last resort after the loss of all nodes: the directory belongs to the only voter of a new cluster, and all operations
    /// after the snapshot are lost. The command describes the loss and asks for confirmation.
    Restore(RestoreArgs),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Saved snapshot
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Data directory to create; an existing directory must be empty
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: PathBuf,
    /// Number of the node that will start with this directory
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) id: u32,
    /// Address of the node for its peers [default: as in the snapshot]
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::parse)]
    pub(crate) peer_address: Option<Endpoint>,
    /// Address of the node for clients [default: as in the snapshot]
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::parse)]
    pub(crate) client_address: Option<Endpoint>,
    /// Change nothing, and only describe the snapshot and the loss
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Flags of all commands that change the membership.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct MemberChange {
    /// Change nothing, and print the members and the quorum before and after the change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Change the membership even if a promoted learner has not caught up, or no majority of the new voters answers
    #[arg(long)]
    pub(crate) force: bool,
    /// Time limit
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct BenchArgs {
    /// Number of clients, each with its own connection and one operation (with --stream: one stream) at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=4096))]
    pub(crate) clients: u16,
    /// Size of an operation in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = operation_size)]
    pub(crate) size: usize,
    /// Duration of the measurement
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = measured_duration)]
    pub(crate) duration: Duration,
    /// Duration of the load before the measurement
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = measured_duration)]
    pub(crate) warm_up: Duration,
    /// Pipeline operations: each client sends a stream with up to 1024 operations in flight
    #[arg(long)]
    pub(crate) stream: bool,
    /// Directory on the disk to measure for the floor [default: the system's directory for temporary files]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<PathBuf>,
}

/// The longest duration that a flag accepts.
const DURATION_MAX: Duration = Duration::from_hours(24);

fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration > DURATION_MAX => Err("must be at most 24h".to_owned()),
        Ok(duration) if duration.is_zero() => Err("must be more than 0".to_owned()),
        Ok(duration) => Ok(duration),
        Err(error) => Err(format!("{error}; for example 1500ms or 10s")),
    }
}

/// Bounds the duration of a benchmark, and with it the memory for its measurements.
fn measured_duration(text: &str) -> Result<Duration, String> {
    let duration = duration(text)?;
    if duration > Duration::from_hours(1) {
        Err("must be at most 1h".to_owned())
    } else {
        Ok(duration)
    }
}

fn client_id(text: &str) -> Result<String, String> {
    match text.len() {
        0 => Err("must not be empty".to_owned()),
        1..=raftlog_proto::CLIENT_ID_BYTES_MAX if text.starts_with('~') => {
            Err("IDs that start with ~ are reserved for the cluster: choose another".to_owned())
        }
        1..=raftlog_proto::CLIENT_ID_BYTES_MAX => Ok(text.to_owned()),
        _ => Err(format!(
            "must be at most {} bytes",
            raftlog_proto::CLIENT_ID_BYTES_MAX
        )),
    }
}

pub(crate) fn file_name(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    match text.len() {
        1..=64 if text.bytes().all(is_allowed) && !text.starts_with('-') => Ok(text.to_owned()),
        _ => Err(
            "must be 1 to 64 letters, digits, dots, hyphens or underscores, and not begin with a hyphen"
                .to_owned(),
        ),
    }
}

fn operation_size(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(bytes @ 1..=OPERATION_BYTES_MAX) => Ok(bytes),
        _ => Err(format!("must be 1 to {OPERATION_BYTES_MAX}")),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::usage::describe;

    fn parse(arguments: &[&str]) -> Result<Arguments, String> {
        let all = std::iter::once(&"raftctl").chain(arguments);
        Arguments::try_parse_from(all).map_err(|error| describe(&error))
    }

    #[test]
    fn definition_of_the_command_line_is_valid() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn common_flags_are_accepted_before_and_after_the_command() {
        for arguments in [
            ["--endpoints", "a:1..2", "-o", "json", "status"],
            ["status", "-o", "json", "--endpoints", "a:1..2"],
        ] {
            let parsed = parse(&arguments).unwrap();
            assert_eq!(parsed.common.output, Format::Json);
            let endpoints = parsed.common.endpoints.unwrap();
            let endpoints: Vec<&str> = endpoints.iter().map(Endpoint::as_str).collect();
            assert_eq!(endpoints, ["a:1", "a:2"]);
        }
    }

    #[test]
    fn hosts_have_a_default_port() {
        for (text, expected) in [
            ("a", &["a:5001"][..]),
            ("a,b:7, http://c/", &["a:5001", "b:7", "c:5001"]),
            ("demo-0.demo-peers", &["demo-0.demo-peers:5001"]),
            ("127.0.0.1,[::1]", &["127.0.0.1:5001", "[::1]:5001"]),
            ("a:1..2,", &["a:1", "a:2"]),
            ("https://a,https://b:7/", &["a:5001", "b:7"]),
        ] {
            let parsed = Endpoints::parse::<5001>(text).unwrap();
            let parsed: Vec<&str> = parsed.iter().map(Endpoint::as_str).collect();
            assert_eq!(parsed, expected, "{text}");
        }
        for text in ["", "5001", "::1", "a:", "not an address"] {
            assert!(Endpoints::parse::<5001>(text).is_err(), "{text}");
        }
        let replicators = parse(&["--replicators", "a", "status"])
            .unwrap()
            .common
            .replicators
            .unwrap();
        assert_eq!(replicators.first().map(Endpoint::as_str), Some("a:6001"));
    }

    #[test]
    fn invalid_usage_is_reported_in_one_line() {
        for (arguments, part) in [
            (&["--unknown"][..], "--unknown"),
            (&["submit"], "<OPERATION>"),
            (&["submit", "--stdin", "x"], "cannot be used with"),
            (&["submit", "--file", "f", "x"], "cannot be used with"),
            (&["watch", "--last", "2", "--from", "1"], "cannot be used with"),
            (&["get", "0"], "0"),
            (&["status", "--endpoints", "no port:"], "no port"),
            (&["demo", "--nodes", "10"], "10"),
            (&["demo", "--operations", "0"], "0"),
            (&["demo", "--interval", "fast"], "fast"),
            (&["demo", "--base-port", "62000"], "62000"),
            (&["bench", "--size", "1048577"], "1048576"),
            (&["bench", "--duration", "2h"], "at most 1h"),
            (&["client", "--client-id", "~1"], "~"),
            (&["client", "--interval", "0s"], "more than 0"),
            (&["completions", "tcsh"], "tcsh"),
            (&["member", "remove", "x"], "16 hex digits"),
            (&["member", "add", "6"], "6"),
            (&["member", "promote"], "<MEMBER>"),
            (&["context", "save", "a b"], "letters"),
            (&["no-such-command"], "no-such-command"),
        ] {
            let message = parse(arguments).unwrap_err();
            assert!(
                message.contains(part) && !message.contains('\n') && message.ends_with("--help"),
                "{arguments:?}: {message}"
            );
        }
    }
}
