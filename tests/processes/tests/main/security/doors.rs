//! A stranger on another host tries every door of a cluster, and of the programs around it.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use processes::links::pod_address;
use processes::network::{self, LinuxNamespaceNetwork};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::stranger::{Door, Stranger};
use processes::wait::eventually;
use processes::{binaries, http};
use serde_json::{Value, json};
use tempfile::TempDir;

const DATA: &str = "card4111111111111111";
const SUBJECT: &str = "customerAnnLee";
const HEADER: &str = "tenantAcmeCorp";
const SCHEDULED: &str = "reminderOfDebt";
/// What the commands of the executor and the worker add to their errors.
const ERROR: &str = "passwordOfTheDatabase";
const CONSUMER: &str = "mail";
const FINDINGS_SHOWN_MAX: usize = 40;

/// Gives up an event with the word `poison`, and quotes it, as parsers do.
const HANDLER: &str =
    r#"data=$(cat); case $data in *poison*) echo "$0 cannot parse $data" >&2; exit 65;; esac"#;

const NODE_STATUS: u16 = 8001;
const REPLICATOR_STATUS: u16 = 9001;
const MEMBER_PORTS: [(&str, u16); 4] = [
    ("node", 5001),
    ("replicator", 6001),
    ("status of node", NODE_STATUS),
    ("status of replicator", REPLICATOR_STATUS),
];
/// The last member serves its peers on a port of its own.
const PEER_PORT: u16 = 5002;
const ARCHIVER_PORT: u16 = 7001;
const DELIVER_PORT: u16 = 7002;
const UI_PORT: u16 = 7003;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClusterAccess {
    /// By `raftctl cert init` and `--tls-dir`.
    Closed,
    /// By `--insecure`.
    Open,
}

/// Members on hosts of their own. The first host also runs the archiver, a worker and the web UI.
struct MarkedCluster {
    processes: Vec<TestProcess>,
    network: LinuxNamespaceNetwork,
    directory: TempDir,
    access: ClusterAccess,
    members: Vec<u32>,
}

impl MarkedCluster {
    /// Moves this thread to a host that has no member.
    fn prepare(members: u32, access: ClusterAccess) -> Self {
        // Builds the binaries before this thread leaves the host's network.
        binaries::path("raft-node");
        Self {
            processes: Vec::new(),
            network: LinuxNamespaceNetwork::make(members, 1),
            directory: tempfile::tempdir().expect("a temporary directory"),
            access,
            members: (1..=members).collect(),
        }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn peer_port(&self, member: u32) -> u16 {
        if self.members.last() == Some(&member) {
            PEER_PORT
        } else {
            5001
        }
    }

    /// The environment of raftctl for the client with this name.
    fn client(&self, name: &str) -> Vec<(&'static str, String)> {
        let hosts: Vec<_> = self
            .members
            .iter()
            .map(|it| pod_address(*it).to_string())
            .collect();
        let mut variables = vec![("HOME", self.path(name)), ("RAFTCTL_ENDPOINTS", hosts.join(","))];
        if self.access == ClusterAccess::Closed {
            variables.extend([
                ("RAFTCTL_CACERT", self.path("keys/peer-ca.crt")),
                ("RAFTCTL_CERT", self.path(&format!("keys/{name}.crt"))),
                ("RAFTCTL_KEY", self.path(&format!("keys/{name}.key"))),
            ]);
        }
        variables
    }

    async fn as_admin(&self, line: &str) -> FinishedProcess {
        raftctl(line, &self.client("admin")).await
    }

    /// Starts a program on a member's host. A line that ends with `--` gets the handler.
    fn spawn(&mut self, member: u32, program: &str, line: &str, variables: &[(&str, String)]) {
        let mut command = self.network.hosts()[&member].launcher.clone();
        command.push(binaries::path(program).display().to_string());
        command.extend(line.split(' ').map(str::to_owned));
        if line.ends_with(" --") {
            command.extend(["sh", "-c", HANDLER, ERROR].map(str::to_owned));
        }
        let variables: Vec<_> = variables
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
            .collect();
        let name = format!("{program} on host {member}");
        let launcher = Path::new(&command[0]);
        let process = TestProcess::spawn_with(&name, launcher, &command[1..], &variables, Stdio::null());
        self.processes.push(process);
    }

    async fn start_members(&mut self) {
        let hosts: Vec<_> = self
            .members
            .iter()
            .map(|it| pod_address(*it).to_string())
            .collect();
        if self.access == ClusterAccess::Closed {
            for command in [format!("init {}", hosts.join(" ")), "issue console".to_owned()] {
                let line = format!("cert {command} --folder {}", self.path("keys"));
                raftctl(&line, &[("HOME", self.path("home"))])
                    .await
                    .expect(0, &[]);
            }
        }
        let peer = |member: &u32| format!("{member}={}:{}", pod_address(*member), self.peer_port(*member));
        let peers = self.members.iter().map(peer).collect::<Vec<_>>().join(",");
        for (member, host) in (1..).zip(hosts) {
            let access = match self.access {
                ClusterAccess::Closed => format!("--tls-dir {}", self.path(&format!("keys/{host}"))),
                ClusterAccess::Open => "--insecure".to_owned(),
            };
            let flags = format!("--id {member} {access} --data-dir {}", self.path(&host));
            let mut node = format!("{flags}/node --peer {peers}");
            if self.peer_port(member) == PEER_PORT {
                node += &format!(" --peer-listen 0.0.0.0:{PEER_PORT} --advertise {host}:5001");
            }
            self.spawn(
                member,
                "raft-replicator",
                &format!("{flags}/replicator --executor exec --"),
                &[],
            );
            self.spawn(member, "raft-node", &node, &[]);
        }
        self.as_admin("health --wait").await.expect(0, &[]);
    }

    /// Starts everything, and leaves it at rest: the executors have stopped at an event, and the consumer has parked it.
    async fn start(&mut self) {
        self.start_members().await;
        let submit = format!("submit --subject {SUBJECT} --header tenant={HEADER}");
        let schedule = format!("schedule set --subject {SUBJECT} --name dun --after 30d {SCHEDULED}");
        self.as_admin(&schedule).await.expect(0, &[]);
        self.as_admin(&format!("{submit} --wait-for executed {DATA}"))
            .await
            .expect(0, &[]);

        let archive = format!(
            "archive --to file://{} --http-listen 0.0.0.0:{ARCHIVER_PORT}",
            self.path("archive")
        );
        self.spawn(1, "raftctl", &archive, &self.client("admin"));
        let deliver = format!(
            "deliver {CONSUMER} --start first --subject {SUBJECT} --http-listen 0.0.0.0:{DELIVER_PORT} --"
        );
        self.spawn(1, "raftctl", &deliver, &self.client("app"));
        // Like the console of a RaftCluster, it has an identity that no rule names.
        self.spawn(
            1,
            "raftctl",
            &format!("ui --listen 0.0.0.0:{UI_PORT}"),
            &self.client("console"),
        );
        wait_for(1, ARCHIVER_PORT, "/status", "/snapshot_index", Value::is_u64).await;

        self.as_admin(&format!("{submit} poison:{SUBJECT}:{DATA}"))
            .await
            .expect(0, &[]);
        for &member in &self.members {
            wait_for(member, REPLICATOR_STATUS, "/status", "/executor/stopped", |it| {
                it == true
            })
            .await;
        }
        wait_for(1, DELIVER_PORT, "/status", "/figures/parked", |it| it == 1).await;
        // The administrator sees the errors, so they are there to be found.
        for line in [
            "explain".to_owned(),
            format!("consumer queues {CONSUMER} -o json"),
        ] {
            eventually(&format!("the error in '{line}'"), async || {
                let said = self.as_admin(&line).await.text();
                let has_all = [ERROR, SUBJECT, DATA].iter().all(|it| said.contains(it));
                if has_all { Ok(()) } else { Err(said) }
            })
            .await;
        }
    }

    fn doors(&self) -> Vec<Door> {
        let door = |name: &str, member, port| Door::new(name, SocketAddr::from((pod_address(member), port)));
        let mut doors = vec![
            door("archiver", 1, ARCHIVER_PORT),
            door("worker", 1, DELIVER_PORT),
            door("web UI", 1, UI_PORT),
        ];
        for &member in &self.members {
            doors.extend(MEMBER_PORTS.map(|(name, port)| door(&format!("{name} {member}"), member, port)));
            if self.peer_port(member) == PEER_PORT {
                doors.push(door(&format!("peers of node {member}"), member, PEER_PORT));
            }
        }
        doors
    }

    /// A line from the middle of each private key.
    fn keys(&self) -> Vec<String> {
        let members = self
            .members
            .iter()
            .map(|it| format!("{}/member", pod_address(*it)));
        let others = ["peer-ca", "client-ca", "admin", "app", "console"].map(str::to_owned);
        let line = |name: String| {
            let key = fs::read_to_string(self.path(&format!("keys/{name}.key"))).expect("a key");
            key.lines().nth(2).expect("a key has several lines")[..16].to_owned()
        };
        members.chain(others).map(line).collect()
    }

    /// Everything that a call could change.
    async fn state(&self) -> Value {
        let mut members = Vec::new();
        for &member in &self.members {
            let node = status(member, NODE_STATUS).await;
            let replicator = status(member, REPLICATOR_STATUS).await;
            let of_node = "member_id role term last_index running_hash members configuration_version feature_level sessions snapshot_index";
            members.push([
                pick(&node, of_node),
                pick(&replicator, "last_index executed_index executor"),
            ]);
        }
        let consumer = self.as_admin(&format!("consumer show {CONSUMER} -o json")).await;
        let consumer = serde_json::from_slice(&consumer.stdout).unwrap_or_default();
        let consumers = self.as_admin("consumer list -o json").await.text();
        json!({
            "members": members,
            "consumer": pick(&consumer, "name owner filter order position parked paused"),
            "consumers": consumers.matches("\"owner\"").count(),
        })
    }
}

async fn raftctl(line: &str, variables: &[(&str, String)]) -> FinishedProcess {
    let variables: Vec<_> = variables
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    let arguments: Vec<_> = line.split(' ').collect();
    process::run_with(binaries::path("raftctl"), &arguments, &variables, b"").await
}

/// The fields with these names. A missing one is null.
fn pick(object: &Value, names: &str) -> Value {
    let fields = names
        .split(' ')
        .map(|name| (name.to_owned(), object[name].clone()));
    Value::Object(fields.collect())
}

async fn get(member: u32, port: u16, path: &str) -> Result<Value, String> {
    let response = http::get((pod_address(member), port), path).await?;
    serde_json::from_str(&response.body).map_err(|error| format!("{error}: {}", response.body))
}

async fn status(member: u32, port: u16) -> Value {
    eventually("a status", async || get(member, port, "/status").await).await
}

async fn wait_for(member: u32, port: u16, path: &str, pointer: &str, holds: impl Fn(&Value) -> bool) {
    eventually(
        &format!("{pointer} at port {port} of host {member}"),
        async || {
            let status = get(member, port, path).await?;
            let is_reached = status.pointer(pointer).is_some_and(&holds);
            if is_reached {
                Ok(())
            } else {
                Err(status.to_string())
            }
        },
    )
    .await;
}

#[test_support::test]
fn a_stranger_finds_nothing_and_changes_nothing_in_a_closed_cluster() {
    let mut cluster = MarkedCluster::prepare(3, ClusterAccess::Closed);
    network::runtime().block_on(async {
        cluster.start().await;
        let before = cluster.state().await;
        assert!(!before.to_string().contains(r#""parked":null"#), "{before:#}");
        let members = before["members"].as_array().unwrap().iter();
        let members = members.map(|member| member[0]["member_id"].as_str().unwrap().to_owned());
        let stranger = Stranger::new(CONSUMER).with_members(members.collect());

        let report = stranger.try_doors(&cluster.doors()).await;
        let keys = cluster.keys();
        let mut secrets = vec![DATA, SUBJECT, HEADER, SCHEDULED, ERROR];
        secrets.extend(keys.iter().map(String::as_str));
        let findings = report.findings(&secrets);
        let first = findings.iter().take(FINDINGS_SHOWN_MAX).collect::<Vec<_>>();
        assert!(findings.is_empty(), "{} findings: {first:#?}", findings.len());
        assert_eq!(cluster.state().await, before);
        assert!(cluster.processes.iter_mut().all(TestProcess::is_running));
    });
}

/// Shows that the test above can fail.
#[test_support::test]
fn a_stranger_reads_and_changes_an_open_cluster_but_not_at_its_status_ports() {
    let mut cluster = MarkedCluster::prepare(1, ClusterAccess::Open);
    network::runtime().block_on(async {
        cluster.start().await;
        let before = cluster.state().await;
        let stranger = Stranger::new(CONSUMER).limited_to(&[
            "OperationLog/Read",
            "GetStatus",
            "Operations/Append",
            "PauseConsumer",
            "RequestVote",
            "/v1/subjects",
            "/events/subjects",
            "/status",
            "/readyz",
            "/metrics",
        ]);

        let report = stranger.try_doors(&cluster.doors()).await;
        let findings = report.findings(&[DATA, SUBJECT, HEADER, SCHEDULED, ERROR]);
        let has = |door: &str, call: &str, what: &str| {
            let is_wanted = |it: &String| it.starts_with(door) && it.contains(call) && it.contains(what);
            findings.iter().any(is_wanted)
        };
        for (door, call, what) in [
            ("node 1", "OperationLog/Read", DATA),
            ("node 1", "GetStatus", ERROR),
            ("node 1", "GET /v1/", SUBJECT),
            ("node 1", "PauseConsumer", "is not refused"),
            ("peers of node 1", "Raft/RequestVote", "is not refused"),
            ("replicator 1", "OperationLog/", HEADER),
            ("replicator 1", "OperationLog/", SCHEDULED),
            ("web UI", "GET /events/", SUBJECT),
        ] {
            assert!(has(door, call, what), "{door} {call} {what}: {findings:#?}");
        }
        for door in ["status of", "archiver", "worker"] {
            assert!(!has(door, "", "reveals"), "{door}: {findings:#?}");
        }
        let after = cluster.state().await;
        assert_ne!(after["members"], before["members"]);
        assert_ne!(after["consumer"], before["consumer"]);
    });
}
