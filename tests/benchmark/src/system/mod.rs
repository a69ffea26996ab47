//! The compared systems. Only starting, connecting and writing depend on the system.

mod conditional;
pub(crate) mod echo;
pub(crate) mod etcd;
pub(crate) mod nats;
pub(crate) mod raftlog;
mod zookeeper;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use clap::ValueEnum;
use futures::future::LocalBoxFuture;
use processes::ports::Ports;
use raftlog_client::Session;
use raftlog_load::Connection;
use serde::Serialize;
use test_support::requirements;

use crate::{
    arguments::{Arguments, Target},
    disturbance::Disturbance,
    failure::Failure,
    plan::{Follower, Load},
    server::Servers,
};

/// A system to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// A server that answers immediately, as the upper limit
    Echo,
    /// This system with its client library, whose concurrent calls share messages
    Raftlog,
    /// This system, with a bare gRPC call per operation
    RaftlogUnary,
    /// This system, with `SubmitStream`
    RaftlogStream,
    /// This system with its client library, a subject for each client, and a condition on it
    RaftlogConditional,
    /// etcd
    Etcd,
    /// etcd, with a key for each client and compare-and-put transactions
    EtcdConditional,
    /// NATS JetStream, with an fsync before each acknowledgement
    Nats,
    /// The same, with a subject for each client and its expected last sequence
    NatsConditional,
    /// NATS JetStream with its default, an fsync every two minutes
    NatsDefaultSync,
    /// ZooKeeper
    Zookeeper,
}

impl Kind {
    /// The name on the command line and in results.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Echo => "echo",
            Self::Raftlog => "raftlog",
            Self::RaftlogUnary => "raftlog-unary",
            Self::RaftlogStream => "raftlog-stream",
            Self::RaftlogConditional => "raftlog-conditional",
            Self::Etcd => "etcd",
            Self::EtcdConditional => "etcd-conditional",
            Self::NatsConditional => "nats-conditional",
            Self::Nats => "nats",
            Self::NatsDefaultSync => "nats-default-sync",
            Self::Zookeeper => "zookeeper",
        }
    }

    /// Whether it supports a minimum log length, a slow follower and snapshots.
    pub(crate) fn is_own(self) -> bool {
        matches!(
            self,
            Self::Raftlog | Self::RaftlogUnary | Self::RaftlogStream | Self::RaftlogConditional | Self::Echo
        )
    }

    pub(crate) fn supports(self, load: Load) -> bool {
        let needs_clients = matches!(
            self,
            Self::RaftlogStream | Self::RaftlogConditional | Self::EtcdConditional | Self::NatsConditional
        );
        !needs_clients || matches!(load, Load::Clients(_))
    }

    /// The variant of this system that the report compares it with.
    pub(crate) fn compared_with(self) -> Self {
        match self {
            Self::EtcdConditional | Self::NatsConditional => Self::RaftlogConditional,
            _ => Self::Raftlog,
        }
    }
}

/// Describes a system in the report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Description {
    pub(crate) system: Kind,
    pub(crate) version: String,
    /// The request per operation, and the client library.
    pub(crate) operation: String,
    /// The place of an operation at its acknowledgement: disk or memory.
    pub(crate) durability: &'static str,
    /// The executor of the operations, and its output.
    pub(crate) executor: String,
}

/// A system whose binaries are available.
pub(crate) trait System {
    fn describe(&self) -> &Description;

    /// Starts a cluster and waits until it accepts operations.
    fn start<'a>(&'a self, place: ClusterSetup<'a>) -> LocalBoxFuture<'a, Result<Box<dyn Cluster>, Failure>>;
}

/// The resources and parameters of a cluster.
#[derive(Clone, Copy)]
pub(crate) struct ClusterSetup<'a> {
    /// An empty directory.
    pub(crate) directory: &'a Path,
    pub(crate) ports: &'a Ports,
    pub(crate) members: u16,
    pub(crate) target: Target,
    /// Number of operations between snapshots; `None` for the default.
    pub(crate) snapshot_every: Option<u64>,
}

impl ClusterSetup<'_> {
    /// The numbers of the members: 1, 2, ...
    pub(crate) fn numbers(&self) -> std::ops::RangeInclusive<u16> {
        1..=self.members
    }

    /// The port of a member for a purpose. Each system numbers the purposes of its ports.
    pub(crate) fn port(&self, purpose: u16, member: u16) -> u16 {
        self.ports.at(purpose * 10 + member)
    }

    /// The address of a member for a purpose, as `127.0.0.1:PORT`.
    pub(crate) fn address(&self, purpose: u16, member: u16) -> String {
        format!("127.0.0.1:{}", self.port(purpose, member))
    }

    /// The members that clients connect to.
    pub(crate) fn targets(&self, leader: u16) -> Vec<u16> {
        match self.target {
            Target::Leader => vec![leader],
            Target::All => self.numbers().collect(),
        }
    }
}

/// The connections of a load.
pub(crate) enum Clients {
    /// Shared by all clients.
    Shared(Vec<Arc<dyn Connection>>),
    /// One for each client. A failed write fails the measurement.
    Conditional(Vec<Arc<dyn Connection>>),
    /// A stream for each client.
    Streams(Vec<Session>),
}

/// A running cluster. It is stopped when dropped.
pub(crate) trait Cluster {
    fn servers(&mut self) -> &mut Servers;

    /// `HOST:PORT` for a client in another process.
    fn address(&self) -> Option<String> {
        None
    }

    /// Opens the connections for `clients` clients: at most `connections`, and at most one per client.
    fn connect(&self, connections: u16, clients: u16) -> LocalBoxFuture<'_, Result<Clients, Failure>>;

    /// Writes operations until the log contains this number.
    fn fill(&mut self, operations: u64, bytes: usize) -> LocalBoxFuture<'_, Result<(), Failure>> {
        let _ = (operations, bytes);
        Box::pin(async { Ok(()) })
    }

    /// Returns the disturbance of a follower, if there is any.
    fn disturb(&self, follower: Follower) -> LocalBoxFuture<'_, Result<Option<Disturbance>, Failure>> {
        let _ = follower;
        Box::pin(async { Ok(None) })
    }

    /// Returns the counters for snapshots.
    fn snapshots(&self) -> LocalBoxFuture<'_, Result<Snapshots, Failure>> {
        Box::pin(async { Ok(Snapshots::default()) })
    }
}

/// Counters for snapshots, added up over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Snapshots {
    pub(crate) taken: u64,
    /// Size of the snapshots that followers received.
    pub(crate) installed_bytes: u64,
}

pub(crate) fn find(kind: Kind, arguments: &Arguments) -> Result<Box<dyn System>, String> {
    let programs = &arguments.programs;
    Ok(match kind {
        Kind::Echo => Box::new(echo::Echo::find()?),
        Kind::Raftlog | Kind::RaftlogUnary | Kind::RaftlogStream | Kind::RaftlogConditional => {
            let executor_output = arguments.settings.executor_output;
            let directory = programs.own.programs.as_deref();
            Box::new(raftlog::Raftlog::find(kind, directory, executor_output)?)
        }
        Kind::Etcd | Kind::EtcdConditional => Box::new(etcd::Etcd::find(kind, &programs.etcd)?),
        Kind::Nats | Kind::NatsConditional | Kind::NatsDefaultSync => {
            Box::new(nats::Nats::find(kind, &programs.nats_server)?)
        }
        Kind::Zookeeper => Box::new(zookeeper::Zookeeper::find(programs)?),
    })
}

/// etcd and JetStream, both with an fsync before each acknowledgement.
pub(crate) fn peers(etcd: &Path, nats_server: &Path) -> Result<[Box<dyn System>; 2], String> {
    Ok([
        Box::new(etcd::Etcd::find(Kind::Etcd, etcd)?),
        Box::new(nats::Nats::find(Kind::Nats, nats_server)?),
    ])
}

/// Finds a binary: at its path if `name` contains a directory, otherwise on PATH.
pub(crate) fn program(name: &Path, flag: &str) -> Result<PathBuf, String> {
    let found = if name.components().count() > 1 {
        Some(name.to_owned()).filter(|path| path.is_file())
    } else {
        name.to_str().and_then(requirements::find_on_path)
    };
    found.ok_or_else(|| {
        format!(
            "the binary {} was not found; install it, or give its path with {flag}",
            name.display()
        )
    })
}

/// Returns the first line of the version output of a binary, without `prefix`.
fn version(program: &Path, flag: &str, prefix: &str) -> Result<String, String> {
    version_of(Command::new(program).arg(flag), prefix)
}

fn version_of(command: &mut Command, prefix: &str) -> Result<String, String> {
    let description = format!("{command:?}");
    let output = command.output();
    let output = output.map_err(|error| format!("cannot run {description}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next().unwrap_or_default().trim();
    if line.is_empty() {
        return Err(format!(
            "{description} printed nothing: check that it is the right binary"
        ));
    }
    Ok(line.strip_prefix(prefix).unwrap_or(line).trim().to_owned())
}

/// Formats as `--flag=value`.
pub(crate) fn flag(name: &str, value: impl std::fmt::Display) -> OsString {
    format!("--{name}={value}").into()
}

/// The number of connections that the clients share.
fn connection_count(connections: u16, clients: u16) -> usize {
    usize::from(connections.min(clients).max(1))
}

/// Opens `count` connections to the targets in turn. `connect` receives the number of the connection.
async fn connect_each<'a, T, C: Connection + 'static>(
    targets: &'a [T],
    count: usize,
    connect: impl AsyncFn(usize, &'a T) -> Result<C, String>,
) -> Result<Clients, Failure> {
    let mut connections: Vec<Arc<dyn Connection>> = Vec::new();
    for (number, target) in targets.iter().cycle().take(count).enumerate() {
        connections.push(Arc::new(connect(number, target).await.map_err(Failure::new)?));
    }
    Ok(Clients::Shared(connections))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_the_command_line() {
        for kind in Kind::value_variants() {
            let value = kind.to_possible_value().unwrap();
            assert_eq!(value.get_name(), kind.name());
        }
    }

    #[test]
    fn programs_are_found_on_path_or_by_their_path() {
        assert!(program(Path::new("sh"), "--sh").unwrap().is_absolute());
        assert_eq!(
            program(Path::new("/bin/sh"), "--sh").unwrap(),
            Path::new("/bin/sh")
        );
        for missing in ["no-such-program", "/bin/no-such-program"] {
            let why = program(Path::new(missing), "--flag").unwrap_err();
            assert!(why.contains(missing) && why.contains("--flag"), "{why}");
        }
    }

    #[test]
    fn there_are_at_most_as_many_connections_as_clients() {
        assert_eq!(
            [
                connection_count(8, 1),
                connection_count(8, 8),
                connection_count(8, 256),
                connection_count(8, 0)
            ],
            [1, 8, 8, 1]
        );
    }
}
