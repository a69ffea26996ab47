//! NATS JetStream, with a stream that has a replica on every member, and the official client.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use async_nats::{
    Client, ConnectOptions,
    jetstream::{
        self, Context, ErrorCode,
        context::{ContextBuilder, PublishError},
        message::PublishMessage,
        stream::StorageType,
    },
};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, LocalBoxFuture, try_join_all};
use raftlog_load::Connection;

use super::{
    Clients, Cluster, ClusterSetup, Description, Kind, System,
    conditional::{self, Conditional},
    connect_each, connection_count, program, version,
};
use crate::{
    failure::Failure,
    server::{Program, Servers, Stdout},
    wait,
};

const CLIENTS: u16 = 0;
const ROUTES: u16 = 1;

const STREAM: &str = "benchmark";
const SUBJECT: &str = "benchmark.operations";
/// Time limit for an acknowledgement.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Nats {
    program: PathBuf,
    description: Description,
}

impl Nats {
    pub(super) fn find(kind: Kind, name: &Path) -> Result<Self, String> {
        let program = program(name, "--nats-server")?;
        let durability = match kind {
            Kind::NatsDefaultSync => {
                "memory of a majority; synced every 2 minutes, so a power failure loses acknowledged operations"
            }
            _ => "sync at a majority (sync_interval: always)",
        };
        let operation = match kind {
            Kind::NatsConditional => {
                "JetStream publish with the expected last sequence of a subject per client, with async-nats"
            }
            _ => "JetStream publish, a single subject, with async-nats",
        };
        Ok(Self {
            description: Description {
                system: kind,
                version: version(&program, "--version", "nats-server:")?,
                operation: operation.to_owned(),
                durability,
                executor: "none: the stream stores messages in files".to_owned(),
            },
            program,
        })
    }

    fn member(&self, place: &ClusterSetup<'_>, member: u16) -> Result<Program<'_>, Failure> {
        let name = format!("nats{member}");
        let path = place.directory.join(format!("{name}.conf"));
        let syncs_always = self.description.system != Kind::NatsDefaultSync;
        let written = fs::write(&path, configuration(place, member, &name, syncs_always));
        written.map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))?;
        let arguments = ["--config".into(), path.into_os_string()];
        Ok(Program::new(name, &self.program, arguments, Stdout::Log))
    }
}

fn configuration(place: &ClusterSetup<'_>, member: u16, name: &str, syncs_always: bool) -> String {
    let sync = if syncs_always { "sync_interval: always" } else { "" };
    let (clients, data) = (place.address(CLIENTS, member), place.directory.join(name));
    let server = format!(
        "server_name: {name}\nlisten: \"{clients}\"\njetstream {{\n  store_dir: \"{}\"\n  {sync}\n}}\n",
        data.display()
    );
    if place.members == 1 {
        return server;
    }
    let routes: Vec<String> = place
        .numbers()
        .map(|peer| format!("\"nats://{}\"", place.address(ROUTES, peer)))
        .collect();
    let (own, routes) = (place.address(ROUTES, member), routes.join(", "));
    format!("{server}cluster {{\n  name: {STREAM}\n  listen: \"{own}\"\n  routes: [{routes}]\n}}\n")
}

impl System for Nats {
    fn describe(&self) -> &Description {
        &self.description
    }

    fn start<'a>(&'a self, place: ClusterSetup<'a>) -> LocalBoxFuture<'a, Result<Box<dyn Cluster>, Failure>> {
        async move {
            let programs: Vec<Program<'_>> = place
                .numbers()
                .map(|member| self.member(&place, member))
                .collect::<Result<_, _>>()?;
            let mut servers = Servers::start(&programs, place.directory)?;
            let first = place.address(CLIENTS, 1);
            let client = wait::until("NATS to answer", &mut servers, async || connect(&first).await).await?;
            let context = jetstream::new(client);
            wait::until("JetStream to create a stream", &mut servers, async || {
                create_stream(&context, self.description.system, place.members).await
            })
            .await?;
            let leader = wait::until("all replicas of the stream", &mut servers, async || {
                leader(&context, place.members).await
            })
            .await?;
            let targets = place
                .targets(leader)
                .into_iter()
                .map(|member| place.address(CLIENTS, member))
                .collect();
            let running = Running {
                kind: self.description.system,
                targets,
                servers,
            };
            Ok(Box::new(running) as Box<dyn Cluster>)
        }
        .boxed_local()
    }
}

/// Starts a cluster with the default interval of fsyncs, and returns it with a client.
pub(crate) async fn with_client(
    program: &Path,
    place: ClusterSetup<'_>,
) -> Result<(Box<dyn Cluster>, Context), Failure> {
    let nats = Nats::find(Kind::NatsDefaultSync, program).map_err(Failure::new)?;
    let cluster = nats.start(place).await?;
    let client = Publishes::connect(&place.address(CLIENTS, 1)).await;
    Ok((cluster, client.map_err(Failure::new)?.0))
}

/// Connects to a single server, and ignores others that it announces.
async fn connect(address: &str) -> Result<Client, String> {
    let options = ConnectOptions::new().ignore_discovered_servers();
    let connected = options.connect(format!("nats://{address}")).await;
    connected.map_err(|error| format!("{address}: {error}"))
}

async fn create_stream(context: &Context, kind: Kind, members: u16) -> Result<(), String> {
    let subjects = if kind == Kind::NatsConditional {
        conditional::SUBJECTS
    } else {
        SUBJECT
    };
    let configuration = jetstream::stream::Config {
        name: STREAM.to_owned(),
        subjects: vec![subjects.to_owned()],
        storage: StorageType::File,
        num_replicas: members.into(),
        ..Default::default()
    };
    let created = context.get_or_create_stream(configuration).await;
    created.map(drop).map_err(|error| error.to_string())
}

/// The number of the member that leads the stream, once all replicas are current.
async fn leader(context: &Context, members: u16) -> Result<u16, String> {
    let stream = context
        .get_stream(STREAM)
        .await
        .map_err(|error| error.to_string())?;
    let Some(cluster) = stream.cached_info().cluster.as_ref().filter(|_| members > 1) else {
        return if members == 1 {
            Ok(1)
        } else {
            Err("the stream has no cluster".to_owned())
        };
    };
    let current = cluster.replicas.iter().filter(|replica| replica.current).count();
    if current + 1 < usize::from(members) {
        return Err(format!("{current} of {} replicas are current", members - 1));
    }
    let leader = cluster.leader.as_deref().ok_or("the stream has no leader")?;
    let number = leader.strip_prefix("nats").and_then(|number| number.parse().ok());
    number.ok_or_else(|| format!("unknown leader {leader}"))
}

struct Running {
    kind: Kind,
    targets: Vec<String>,
    servers: Servers,
}

impl Cluster for Running {
    fn servers(&mut self) -> &mut Servers {
        &mut self.servers
    }

    fn address(&self) -> Option<String> {
        self.targets.first().cloned()
    }

    fn connect(&self, connections: u16, clients: u16) -> LocalBoxFuture<'_, Result<Clients, Failure>> {
        let count = connection_count(connections, clients);
        if self.kind == Kind::NatsConditional {
            let targets = self.targets.iter().cycle().take(count);
            let connected = try_join_all(targets.map(|address| Publishes::connect(address)));
            return async move { conditional::callers(connected.await.map_err(Failure::new)?, clients).await }.boxed_local();
        }
        let connect = async |_, address: &String| Publishes::connect(address).await;
        connect_each(&self.targets, count, connect).boxed_local()
    }
}

struct Publishes(Context);

impl Publishes {
    async fn connect(address: &str) -> Result<Self, String> {
        let client = connect(address).await?;
        Ok(Self(ContextBuilder::new().timeout(TIMEOUT).build(client)))
    }
}

impl Conditional for Publishes {
    async fn write_after(&self, subject: &str, last: Option<u64>, operation: Bytes) -> Result<u64, String> {
        let mut message = PublishMessage::build().payload(operation);
        if let Some(last) = last {
            message = message.expected_last_subject_sequence(last);
        }
        let mut attempts = 0;
        loop {
            attempts += 1;
            let sent = self.0.send_publish(subject.to_owned(), message.clone()).await;
            match sent.map_err(|error| error.to_string())?.await {
                Ok(acknowledged) => return Ok(acknowledged.sequence),
                Err(error) if is_subject_busy(&error) && attempts < ATTEMPTS_MAX => {}
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}

/// Attempts of a conditional write whose subject is busy.
const ATTEMPTS_MAX: u32 = 1_000;

/// JetStream refuses a condition while it still has the subject's previous write in progress, which can outlast the acknowledgement. A
/// real conflict has another code.
fn is_subject_busy(error: &PublishError) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<jetstream::Error>());
    cause.is_some_and(|cause| cause.error_code() == ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT)
}

impl Connection for Publishes {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let sent = self.0.publish(SUBJECT, operation).await;
            let acknowledgement = sent.map_err(|error| error.to_string())?;
            acknowledgement.await.map(drop).map_err(|error| error.to_string())
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use processes::ports::Ports;

    use super::*;
    use crate::arguments::Target;

    #[test]
    fn configuration_contains_the_sync_interval_and_all_routes() {
        let (ports, directory) = (Ports::claim(), Path::new("/data"));
        let place = |members| ClusterSetup {
            directory,
            ports: &ports,
            members,
            target: Target::Leader,
            snapshot_every: None,
        };
        let five = configuration(&place(5), 2, "nats2", true);
        assert!(five.contains("  sync_interval: always\n"), "{five}");
        assert!(five.contains("store_dir: \"/data/nats2\""), "{five}");
        assert_eq!(five.matches("nats://").count(), 5, "{five}");
        let one = configuration(&place(1), 1, "nats1", false);
        assert!(
            !one.contains("sync_interval") && !one.contains("cluster"),
            "{one}"
        );
    }
}
