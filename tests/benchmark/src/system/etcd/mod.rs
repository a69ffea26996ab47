//! etcd, written to with `Put` or `Txn` of its gRPC API.

mod wire;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, LocalBoxFuture, try_join_all};
use raftlog_load::Connection;
use tonic::transport::Channel;

use self::wire::{
    Compare, PutRequest, PutResponse, RequestOp, StatusRequest, StatusResponse, TxnRequest, TxnResponse,
};
use super::{
    Clients, Cluster, ClusterSetup, Description, Kind, System,
    conditional::{self, Conditional},
    connect_each, connection_count, flag, program, version,
};
use crate::{
    failure::Failure,
    server::{Program, Servers, Stdout},
    wait,
};

const CLIENTS: u16 = 0;
const PEERS: u16 = 1;

/// Large operations exceed the default of 2 GiB.
const QUOTA_BYTES: u64 = 64 << 30;

pub(crate) struct Etcd {
    program: PathBuf,
    description: Description,
}

impl Etcd {
    pub(crate) fn find(kind: Kind, name: &Path) -> Result<Self, String> {
        let program = program(name, "--etcd")?;
        let operation = match kind {
            Kind::EtcdConditional => "Txn that compares mod_revision and puts, a key per client, with tonic",
            _ => "Put, a key per connection, with tonic",
        };
        Ok(Self {
            description: Description {
                system: kind,
                version: version(&program, "--version", "etcd Version:")?,
                operation: operation.to_owned(),
                durability: "fdatasync at a majority",
                executor: "its key-value store, on every member".to_owned(),
            },
            program,
        })
    }

    /// Starts a cluster and waits until it has a leader.
    pub(crate) async fn run(&self, place: &ClusterSetup<'_>) -> Result<Running, Failure> {
        let cluster: Vec<String> = place
            .numbers()
            .map(|member| format!("etcd{member}={}", url(place, PEERS, member)))
            .collect();
        let cluster = cluster.join(",");
        let programs: Vec<Program<'_>> = place
            .numbers()
            .map(|member| self.member(place, member, &cluster))
            .collect();
        let mut servers = Servers::start(&programs, place.directory)?;
        let all: Vec<String> = place
            .numbers()
            .map(|member| url(place, CLIENTS, member))
            .collect();
        let leader = wait::until("etcd to have a leader", &mut servers, async || leader(&all).await).await?;
        let targets = place
            .targets(leader)
            .into_iter()
            .map(|member| url(place, CLIENTS, member))
            .collect();
        Ok(Running {
            kind: self.description.system,
            targets,
            servers,
        })
    }

    fn member(&self, place: &ClusterSetup<'_>, member: u16, cluster: &str) -> Program<'_> {
        let name = format!("etcd{member}");
        let (clients, peers) = (url(place, CLIENTS, member), url(place, PEERS, member));
        let arguments = [
            flag("name", &name),
            flag("data-dir", place.directory.join(&name).display()),
            flag("listen-client-urls", &clients),
            flag("advertise-client-urls", &clients),
            flag("listen-peer-urls", &peers),
            flag("initial-advertise-peer-urls", &peers),
            flag("initial-cluster", cluster),
            flag("initial-cluster-state", "new"),
            flag("quota-backend-bytes", QUOTA_BYTES),
            flag("log-level", "warn"),
        ];
        Program::new(name, &self.program, arguments, Stdout::Log)
    }
}

fn url(place: &ClusterSetup<'_>, purpose: u16, member: u16) -> String {
    format!("http://{}", place.address(purpose, member))
}

impl System for Etcd {
    fn describe(&self) -> &Description {
        &self.description
    }

    fn start<'a>(&'a self, place: ClusterSetup<'a>) -> LocalBoxFuture<'a, Result<Box<dyn Cluster>, Failure>> {
        async move { Ok(Box::new(self.run(&place).await?) as Box<dyn Cluster>) }.boxed_local()
    }
}

/// The number of the leader, once all members know it.
async fn leader(all: &[String]) -> Result<u16, String> {
    let mut found = None;
    for (member, url) in (1..).zip(all) {
        let status: StatusResponse = wire::call(&connect(url).await?, wire::STATUS, StatusRequest {}).await?;
        let own = status.header.map_or(0, |header| header.member_id);
        if status.leader == 0 {
            return Err(format!("{url} knows no leader"));
        }
        if status.leader == own {
            found = Some(member);
        }
    }
    found.ok_or_else(|| "no member leads".to_owned())
}

async fn connect(url: &str) -> Result<Channel, String> {
    let endpoint = Channel::from_shared(url.to_owned()).map_err(|error| error.to_string())?;
    let connected = endpoint.tcp_nodelay(true).connect().await;
    connected.map_err(|error| format!("{url}: {error}"))
}

pub(crate) struct Running {
    kind: Kind,
    /// The URLs of the members that clients connect to.
    pub(crate) targets: Vec<String>,
    servers: Servers,
}

impl Cluster for Running {
    fn servers(&mut self) -> &mut Servers {
        &mut self.servers
    }

    fn address(&self) -> Option<String> {
        Some(self.targets.first()?.trim_start_matches("http://").to_owned())
    }

    fn connect(&self, connections: u16, clients: u16) -> LocalBoxFuture<'_, Result<Clients, Failure>> {
        if self.kind == Kind::EtcdConditional {
            let targets = self
                .targets
                .iter()
                .cycle()
                .take(connection_count(connections, clients));
            let channels = try_join_all(targets.map(|url| connect(url)));
            return async move { conditional::callers(channels.await.map_err(Failure::new)?, clients).await }
                .boxed_local();
        }
        let connect = async |number, url: &String| {
            let channel = connect(url).await?;
            let key = Bytes::from(format!("benchmark/{number}"));
            Ok(Puts { channel, key })
        };
        connect_each(&self.targets, connection_count(connections, clients), connect).boxed_local()
    }
}

impl Conditional for Channel {
    async fn write_after(&self, subject: &str, last: Option<u64>, operation: Bytes) -> Result<u64, String> {
        let key = Bytes::copy_from_slice(subject.as_bytes());
        let request = TxnRequest {
            compare: last.map(|mod_revision| Compare {
                target: wire::MOD_REVISION,
                key: key.clone(),
                mod_revision,
            }),
            success: Some(RequestOp {
                request_put: Some(PutRequest {
                    key,
                    value: operation,
                }),
            }),
        };
        let answer: TxnResponse = wire::call(self, wire::TXN, request).await?;
        let header = answer.header.filter(|_| answer.succeeded);
        header
            .map(|header| header.revision)
            .ok_or_else(|| format!("the key {subject} has changed"))
    }
}

/// A connection that writes to a single key.
struct Puts {
    channel: Channel,
    key: Bytes,
}

impl Connection for Puts {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let request = PutRequest {
                key: self.key.clone(),
                value: operation,
            };
            let answer: Result<PutResponse, String> = wire::call(&self.channel, wire::PUT, request).await;
            answer.map(drop)
        }
        .boxed()
    }
}
