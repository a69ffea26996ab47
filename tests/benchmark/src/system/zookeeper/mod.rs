//! ZooKeeper, written to with `setData` of its protocol.

mod client;
mod wire;

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use futures::future::{FutureExt as _, LocalBoxFuture};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{
    Clients, Cluster, ClusterSetup, Description, Kind, System, connect_each, connection_count, program,
    version_of,
};
use crate::{
    arguments::ProgramArgs,
    failure::Failure,
    server::{Program, Servers, Stdout},
    wait,
};

const CLIENTS: u16 = 0;
const QUORUM: u16 = 1;
const ELECTION: u16 = 2;

/// The default of 1 MiB minus a byte is too small for an operation of 1 MiB.
const MESSAGE_BYTES_MAX: &str = "-Djute.maxbuffer=4194304";

/// Log level of slf4j-simple, which is on the class path.
const LOGGING: &str = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn";

pub(super) struct Zookeeper {
    java: PathBuf,
    jars: PathBuf,
    heap: String,
    description: Description,
}

impl Zookeeper {
    pub(super) fn find(programs: &ProgramArgs) -> Result<Self, String> {
        let jars = &programs.zookeeper;
        let first = std::env::split_paths(jars).next().unwrap_or_default();
        if !first.is_file() {
            return Err(format!(
                "{} was not found; install ZooKeeper, or give its class path with --zookeeper",
                first.display()
            ));
        }
        let java = program(&programs.java, "--java")?;
        Ok(Self {
            jars: jars.clone(),
            heap: format!("-Xmx{}", programs.zookeeper_heap),
            description: Description {
                system: Kind::Zookeeper,
                version: version(&java, jars)?,
                operation: "setData, a tree node per connection, with a minimal client".to_owned(),
                durability: "fsync at a majority",
                executor: "its tree in memory, on every member".to_owned(),
            },
            java,
        })
    }

    fn member(&self, place: &ClusterSetup<'_>, member: u16) -> Result<Program<'_>, Failure> {
        let name = format!("zookeeper{member}");
        let data = place.directory.join(&name);
        let configuration = place.directory.join(format!("{name}.cfg"));
        let written = fs::create_dir(&data)
            .and_then(|()| fs::write(data.join("myid"), member.to_string()))
            .and_then(|()| fs::write(&configuration, settings(place, member, &data)));
        written
            .map_err(|error| Failure::new(format!("cannot configure {name}: {error}; see --directory")))?;
        let arguments = [
            self.heap.clone().into(),
            MESSAGE_BYTES_MAX.into(),
            LOGGING.into(),
            "-cp".into(),
            self.jars.clone().into_os_string(),
            "org.apache.zookeeper.server.quorum.QuorumPeerMain".into(),
            configuration.into_os_string(),
        ];
        Ok(Program::new(name, &self.java, arguments, Stdout::Log))
    }
}

fn version(java: &Path, jars: &Path) -> Result<String, String> {
    let mut command = Command::new(java);
    command
        .arg("-cp")
        .arg(jars)
        .arg("org.apache.zookeeper.version.VersionInfoMain");
    version_of(&mut command, "Apache ZooKeeper, version")
}

fn settings(place: &ClusterSetup<'_>, member: u16, data: &Path) -> String {
    let mut text = format!(
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\n\
         maxClientCnxns=0\nadmin.enableServer=false\n4lw.commands.whitelist=srvr\n",
        data.display(),
        place.port(CLIENTS, member)
    );
    for peer in place.numbers().filter(|_| place.members > 1) {
        let (quorum, election) = (place.port(QUORUM, peer), place.port(ELECTION, peer));
        // Writing to a String cannot fail.
        let _ = writeln!(text, "server.{peer}=127.0.0.1:{quorum}:{election}");
    }
    text
}

impl System for Zookeeper {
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
            let all: Vec<String> = place
                .numbers()
                .map(|member| place.address(CLIENTS, member))
                .collect();
            let leader = wait::until("all ZooKeeper servers to answer", &mut servers, async || {
                leader(&all).await
            })
            .await?;
            let targets = place
                .targets(leader)
                .into_iter()
                .map(|member| place.address(CLIENTS, member))
                .collect();
            let running = Running { targets, servers };
            Ok(Box::new(running) as Box<dyn Cluster>)
        }
        .boxed_local()
    }
}

/// The number of the leader, once all members serve requests.
async fn leader(all: &[String]) -> Result<u16, String> {
    let mut found = None;
    for (member, address) in (1..).zip(all) {
        let answer = send_srvr(address)
            .await
            .map_err(|error| format!("{address}: {error}"))?;
        match mode_in(&answer) {
            Some("leader" | "standalone") => found = Some(member),
            Some("follower") => {}
            _ => return Err(format!("{address} answers: {}", answer.trim())),
        }
    }
    found.ok_or_else(|| "no member leads".to_owned())
}

/// Sends the command `srvr` and reads the answer.
async fn send_srvr(address: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"srvr").await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

fn mode_in(answer: &str) -> Option<&str> {
    answer
        .lines()
        .find_map(|line| line.strip_prefix("Mode: "))
        .map(str::trim)
}

struct Running {
    targets: Vec<String>,
    servers: Servers,
}

impl Cluster for Running {
    fn servers(&mut self) -> &mut Servers {
        &mut self.servers
    }

    fn connect(&self, connections: u16, clients: u16) -> LocalBoxFuture<'_, Result<Clients, Failure>> {
        let connect = async |number, address: &String| {
            let writes = client::Writes::connect(address, format!("/benchmark-{number}")).await;
            writes.map_err(|error| format!("{address}: {error}"))
        };
        connect_each(&self.targets, connection_count(connections, clients), connect).boxed_local()
    }
}

#[cfg(test)]
mod tests {
    use processes::ports::Ports;

    use super::*;
    use crate::arguments::Target;

    #[test]
    fn mode_is_parsed() {
        let answer = "Zookeeper version: 3.8.0\nMode: follower\nNode count: 5\n";
        assert_eq!(mode_in(answer), Some("follower"));
        assert_eq!(
            mode_in("This ZooKeeper instance is not currently serving requests\n"),
            None
        );
    }

    #[test]
    fn single_member_has_no_peers() {
        let ports = Ports::claim();
        let settings_of = |members| {
            let place = ClusterSetup {
                directory: Path::new("/data"),
                ports: &ports,
                members,
                target: Target::Leader,
                snapshot_every: None,
            };
            settings(&place, 1, Path::new("/data/zookeeper1"))
        };
        assert_eq!(settings_of(1).matches("server.").count(), 0);
        assert_eq!(settings_of(3).matches("\nserver.").count(), 3);
    }
}
