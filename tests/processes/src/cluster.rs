//! A cluster of nodes and replicators on localhost.

use crate::address::ServiceAddress;
use crate::api;
use crate::binaries;
use crate::executed_lines;
use crate::history::{self, AckedOperation, ObservedReplicatorOperation};
use crate::http::{self, HttpProbeResponse};
use crate::linearizability::{self, LinearizabilityHistory};
use crate::load::WriteWorkload;
use crate::permit::TestClusterPermit;
use crate::ports::{BLOCK, ReservedPorts};
use crate::process::{self, FinishedProcess, TestProcess};
use crate::wait::eventually;
use bytes::Bytes;
use raftlog_client::{Client, Options as ClientOptions};
use raftlog_proto::v1::{NodeStatus, Role, SubmitClientRequestResponse};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use tempfile::TempDir;
use tonic::Status;

/// Settings of a cluster.
#[derive(Debug, Clone)]
pub struct TestClusterConfig {
    /// Number of nodes, 1 to 9, each with a replicator.
    pub nodes: u32,
    /// Additional flags for every node.
    pub node_flags: Vec<String>,
    /// Additional flags for every replicator. `{node}` is replaced by the node number.
    pub replicator_flags: Vec<String>,
    /// Directories for the data of a node and its replicator, by node number, if they are not in the cluster's directory.
    pub volumes: BTreeMap<u32, PathBuf>,
    /// Hosts of nodes and their replicators, by node number.
    pub hosts: BTreeMap<u32, LinuxNamespaceHost>,
}

/// A host, which is a set of namespaces of this kernel.
#[derive(Debug, Clone)]
pub struct LinuxNamespaceHost {
    /// Address for clients.
    pub address: Ipv4Addr,
    /// Address for its peers.
    pub peer_address: Ipv4Addr,
    /// The command that runs a process on the host.
    pub launcher: Vec<String>,
}

impl TestClusterConfig {
    /// Default timings.
    pub fn with_default_timings() -> Self {
        Self {
            nodes: 5,
            node_flags: vec![],
            replicator_flags: vec![],
            volumes: BTreeMap::new(),
            hosts: BTreeMap::new(),
        }
    }

    /// Short election timeouts, for tests that do not measure them.
    pub fn quick() -> Self {
        Self::with_timings("300ms..600ms", "100ms")
    }

    /// Sets the number of nodes.
    #[must_use]
    pub fn of(self, nodes: u32) -> Self {
        Self { nodes, ..self }
    }

    /// Adds flags for every node.
    #[must_use]
    pub fn with_node_flags(mut self, flags: &[&str]) -> Self {
        self.node_flags.extend(flags.iter().map(|&flag| flag.to_owned()));
        self
    }

    /// Adds flags for every replicator.
    #[must_use]
    pub fn with_replicator_flags(mut self, flags: &[&str]) -> Self {
        self.replicator_flags
            .extend(flags.iter().map(|&flag| flag.to_owned()));
        self
    }

    /// Gives every node and replicator `--retain-all`, without which those of the last release drop events.
    #[must_use]
    pub fn with_retain_all(self) -> Self {
        self.with_node_flags(&["--retain-all"])
            .with_replicator_flags(&["--retain-all"])
    }

    /// Gives every replicator a cap of the default size. A member that lacks events then starts from a snapshot, and does not copy them.
    #[must_use]
    pub fn with_cap(self) -> Self {
        self.with_replicator_flags(&["--retain-all=false"])
    }

    /// Sets the election timeout and the heartbeat interval.
    pub fn with_timings(election_timeout: &str, heartbeat_interval: &str) -> Self {
        let flags = [
            "--election-timeout",
            election_timeout,
            "--heartbeat-interval",
            heartbeat_interval,
        ];
        Self {
            node_flags: flags.map(str::to_owned).to_vec(),
            ..Self::with_default_timings()
        }
    }
}

/// A process that can be started again with the same flags, ports and data.
#[derive(Debug)]
pub struct RestartableProcess {
    name: String,
    binary: PathBuf,
    launcher: Vec<String>,
    arguments: Vec<String>,
    directory: PathBuf,
    runs: Vec<TestProcess>,
    /// The first run since its data directory was empty.
    first_run: usize,
}

/// Nodes, their replicators, and their data.
#[derive(Debug)]
pub struct TestCluster {
    nodes: BTreeMap<u32, RestartableProcess>,
    replicators: BTreeMap<u32, RestartableProcess>,
    ports: ReservedPorts,
    /// Still reserved, because the processes may look for each other there.
    earlier_ports: Vec<ReservedPorts>,
    options: TestClusterConfig,
    // Dropped after the processes that write into it.
    directory: TempDir,
    _permit: TestClusterPermit,
}

impl RestartableProcess {
    /// Prepares a process, which gets its data directory with `--data-dir`.
    pub fn new(name: String, binary: &'static str, directory: PathBuf, mut arguments: Vec<String>) -> Self {
        arguments.extend(["--data-dir".into(), directory.display().to_string()]);
        Self {
            name,
            binary: binaries::path(binary).to_owned(),
            launcher: vec![],
            arguments,
            directory,
            runs: vec![],
            first_run: 0,
        }
    }

    /// Prepares a process of any binary: `launcher` runs `binary`, and passes the data directory to it.
    pub fn launched(name: String, launcher: Vec<String>, binary: PathBuf, directory: PathBuf) -> Self {
        Self {
            name,
            binary,
            launcher,
            arguments: vec![],
            directory,
            runs: vec![],
            first_run: 0,
        }
    }

    /// Replaces the binary from the next start on. The flags stay the same.
    pub fn install(&mut self, binary: &'static str) {
        self.install_from(binaries::path(binary));
    }

    /// Like [`RestartableProcess::install`], for a binary that this workspace does not build.
    pub fn install_from(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Runs the process on a host.
    #[must_use]
    pub fn on(mut self, host: Option<&LinuxNamespaceHost>) -> Self {
        self.launcher = host.map_or_default(|host| host.launcher.clone());
        self
    }

    /// Runs the process under another command from the next start on, such as `env` with variables.
    pub fn launch_with(&mut self, launcher: Vec<String>) {
        self.launcher = launcher;
    }

    /// Starts the process.
    pub fn start(&mut self) {
        assert!(!self.is_running(), "{} runs already", self.name);
        self.spawn();
    }

    /// Sends SIGTERM, and starts the process again before it has ended. Returns the exit status of the first process.
    pub async fn restart_before_its_end(&mut self) -> ExitStatus {
        self.process().signal(Signal::TERM);
        self.spawn();
        let before = self.runs.iter_mut().rev().nth(1);
        before.expect("it was running").wait().await
    }

    fn spawn(&mut self) {
        let mut command = self.launcher.clone();
        command.push(self.binary.display().to_string());
        command.extend(self.arguments.iter().cloned());
        let (program, arguments) = command.split_first().expect("it has at least the binary");
        self.runs
            .push(TestProcess::spawn(&self.name, Path::new(program), arguments));
    }

    /// Starts the process with a stdout that is never read: `PROGRAM | sleep`.
    pub fn start_with_blocked_stdout(&mut self) {
        self.start_in_shell(r#""$@" | sleep 3600"#);
    }

    /// Starts the process without its stdout: `PROGRAM > /dev/null`.
    pub fn start_without_stdout(&mut self) {
        self.start_in_shell(r#"exec "$@" > /dev/null"#);
    }

    /// Starts the process with its stdout appended to a file: `PROGRAM >> FILE`.
    pub fn start_logging_to(&mut self, file: &Path) {
        self.start_in_shell(&format!(r#"exec "$@" >> {}"#, file.display()));
    }

    /// Starts the process in a shell script, which runs it as `"$@"`.
    fn start_in_shell(&mut self, script: &str) {
        assert!(!self.is_running(), "{} runs already", self.name);
        let mut arguments = vec!["-c".to_owned(), script.to_owned(), "sh".into()];
        arguments.push(self.binary.display().to_string());
        arguments.extend(self.arguments.iter().cloned());
        self.runs
            .push(TestProcess::spawn(&self.name, Path::new("/bin/sh"), &arguments));
    }

    /// The latest process.
    ///
    /// # Panics
    /// Before the first start.
    pub fn process(&mut self) -> &mut TestProcess {
        self.runs
            .last_mut()
            .unwrap_or_else(|| panic!("{} was never started", self.name))
    }

    /// Whether the process was started and has not ended.
    pub fn is_running(&mut self) -> bool {
        self.runs.last_mut().is_some_and(TestProcess::is_running)
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub async fn kill(&mut self) {
        self.process().kill().await;
    }

    /// Sends SIGTERM, waits until the process has ended, and returns its exit status.
    pub async fn terminate(&mut self) -> ExitStatus {
        self.process().signal(Signal::TERM);
        self.process().wait().await
    }

    /// The lines on stdout of each run since the data directory was empty.
    pub fn outputs(&self) -> Vec<Vec<String>> {
        self.runs
            .iter()
            .skip(self.first_run)
            .map(TestProcess::stdout)
            .collect()
    }

    /// The flags it is started with.
    pub fn arguments(&self) -> &[String] {
        &self.arguments
    }

    /// Changes each flag from the next start on.
    pub fn change_arguments(&mut self, change: impl Fn(&str) -> String) {
        for argument in &mut self.arguments {
            *argument = change(argument);
        }
    }

    /// Adds a flag from the next start on.
    pub fn add_argument(&mut self, argument: &str) {
        self.arguments.push(argument.to_owned());
    }

    /// Removes a flag from the next start on.
    pub fn remove_argument(&mut self, argument: &str) {
        self.arguments.retain(|other| other != argument);
    }

    /// The data directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Deletes the data directory.
    ///
    /// # Panics
    /// While it runs.
    pub fn delete_directory(&mut self) {
        let directory = self.directory.clone();
        self.delete_directory_at(&directory);
    }

    /// Deletes the data directory, given its path as this process sees it.
    ///
    /// # Panics
    /// While it runs.
    pub fn delete_directory_at(&mut self, directory: &Path) {
        assert!(
            !self.is_running(),
            "{} still writes into its directory",
            self.name
        );
        match fs::remove_dir_all(directory) {
            // The process was killed before it created the directory.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.expect("a data directory can be removed"),
        }
        self.first_run = self.runs.len();
    }
}

impl TestCluster {
    /// Starts a cluster and waits until all of it is ready.
    pub async fn start(options: TestClusterConfig) -> Self {
        let mut cluster = Self::prepare(options).await;
        cluster.start_all();
        cluster.wait_until_ready().await;
        cluster
    }

    /// Prepares a cluster without starting it. Waits while the clusters of this test process have too many members.
    pub async fn prepare(options: TestClusterConfig) -> Self {
        binaries::path("raft-node");
        let room = TestClusterPermit::for_members(options.nodes).await;
        let ports = ReservedPorts::claim();
        let directory = tempfile::tempdir().expect("cannot make a temporary directory");
        let peers: Vec<String> = (1..=options.nodes)
            .map(|node| {
                let address = reached_by_peers(options.hosts.get(&node), client_port(&ports, node));
                format!("{node}={address}")
            })
            .collect();
        let peers = peers.join(",");
        let mut nodes = BTreeMap::new();
        let mut replicators = BTreeMap::new();
        for node in 1..=options.nodes {
            let location = options
                .volumes
                .get(&node)
                .map_or(directory.path(), PathBuf::as_path);
            let host = options.hosts.get(&node);
            let program = node_program(
                &ports,
                node,
                ["--peer", &peers],
                location,
                host,
                &options.node_flags,
            );
            nodes.insert(node, program);
            let program = replicator_program(&ports, node, location, host, &options.replicator_flags);
            replicators.insert(node, program);
        }
        Self {
            nodes,
            replicators,
            ports,
            earlier_ports: vec![],
            options,
            directory,
            _permit: room,
        }
    }

    /// Starts a new node and its replicator, and waits until the node waits to be added to the cluster. Returns the node
    /// number.
    pub async fn start_new_node(&mut self) -> u32 {
        let node = self.launch_new_node();
        self.wait_until_unready(node, &["waits to be bootstrapped or added"])
            .await;
        node
    }

    /// Starts a new node and its replicator, which do not listen yet. Returns the node number.
    pub fn launch_new_node(&mut self) -> u32 {
        let node = self.prepare_new_node();
        self.start_all();
        node
    }

    /// Prepares a new node and its replicator, and starts no process. Returns the node number.
    pub fn prepare_new_node(&mut self) -> u32 {
        let node = self.nodes.keys().max().map_or(1, |last| last + 1);
        let location = self.directory.path();
        let options = &self.options;
        let host = options.hosts.get(&node);
        let address = reached_by_peers(host, self.port(node));
        let flags = ["--advertise", &address];
        let program = node_program(&self.ports, node, flags, location, host, &options.node_flags);
        let replicator = replicator_program(&self.ports, node, location, host, &options.replicator_flags);
        self.nodes.insert(node, program);
        self.replicators.insert(node, replicator);
        node
    }

    /// Starts all processes that do not run.
    pub fn start_all(&mut self) {
        for program in self.replicators.values_mut().chain(self.nodes.values_mut()) {
            if !program.is_running() {
                program.start();
            }
        }
    }

    /// Starts all processes without their stdout, which could need too much memory in the test.
    pub fn start_all_without_stdout(&mut self) {
        for program in self.replicators.values_mut().chain(self.nodes.values_mut()) {
            program.start_without_stdout();
        }
    }

    /// Changes all ports from the next start on, as if each process had moved to another host with its data.
    pub fn move_to_new_ports(&mut self) {
        let before = std::mem::replace(&mut self.ports, ReservedPorts::claim());
        let after = &self.ports;
        let moved = |argument: &str| {
            (0..BLOCK).fold(argument.to_owned(), |argument, offset| {
                argument.replace(
                    &format!(":{}", before.at(offset)),
                    &format!(":{}", after.at(offset)),
                )
            })
        };
        for program in self.replicators.values_mut().chain(self.nodes.values_mut()) {
            program.change_arguments(moved);
        }
        self.earlier_ports.push(before);
    }

    /// Kills all processes at the same time.
    pub async fn kill_all(&mut self) {
        let programs = self.nodes.values_mut().chain(self.replicators.values_mut());
        kill_together(programs.collect()).await;
    }

    /// Waits until every node and every replicator is ready.
    pub async fn wait_until_ready(&mut self) {
        let all = self.numbers();
        self.wait_until_nodes_are_ready(&all).await;
    }

    /// Waits until these nodes and their replicators are ready.
    pub async fn wait_until_nodes_are_ready(&mut self, nodes: &[u32]) {
        for &node in nodes {
            eventually(&format!("replicator {node} to be ready"), async || {
                self.assert_running(node);
                expect_ready(self.replicator_readiness(node).await)
            })
            .await;
            eventually(&format!("node {node} to be ready"), async || {
                self.assert_running(node);
                expect_ready(self.readiness(node).await)
            })
            .await;
        }
    }

    fn assert_running(&mut self, node: u32) {
        assert!(self.node(node).is_running(), "node {node} ended");
        assert!(self.replicator(node).is_running(), "replicator {node} ended");
    }

    /// All node numbers.
    pub fn numbers(&self) -> Vec<u32> {
        self.nodes.keys().copied().collect()
    }

    /// All other node numbers.
    pub fn others(&self, but: &[u32]) -> Vec<u32> {
        self.numbers()
            .into_iter()
            .filter(|node| !but.contains(node))
            .collect()
    }

    /// A node.
    pub fn node(&mut self, node: u32) -> &mut RestartableProcess {
        self.nodes.get_mut(&node).expect("a node number of this cluster")
    }

    /// A node's replicator.
    pub fn replicator(&mut self, node: u32) -> &mut RestartableProcess {
        self.replicators
            .get_mut(&node)
            .expect("a node number of this cluster")
    }

    /// Several nodes.
    pub fn nodes_of(&mut self, numbers: &BTreeSet<u32>) -> Vec<&mut RestartableProcess> {
        select(&mut self.nodes, numbers)
    }

    /// Several replicators.
    pub fn replicators_of(&mut self, numbers: &BTreeSet<u32>) -> Vec<&mut RestartableProcess> {
        select(&mut self.replicators, numbers)
    }

    /// The directory that contains all data directories.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The address of a node for clients.
    pub fn address(&self, node: u32) -> ServiceAddress {
        self.at(node, self.port(node))
    }

    /// The address of a replicator for clients.
    pub fn replicator_address(&self, node: u32) -> ServiceAddress {
        self.at(node, self.replicator_port(node))
    }

    fn at(&self, node: u32, port: u16) -> ServiceAddress {
        let host = self.options.hosts.get(&node);
        (host.map_or(Ipv4Addr::LOCALHOST, |host| host.address), port).into()
    }

    /// The port of a node for clients and peers.
    pub fn port(&self, node: u32) -> u16 {
        client_port(&self.ports, node)
    }

    /// The port of a replicator for clients and its node.
    pub fn replicator_port(&self, node: u32) -> u16 {
        replicator_port(&self.ports, node)
    }

    /// A node's HTTP port.
    pub fn http_port(&self, node: u32) -> u16 {
        http_port(&self.ports, node)
    }

    /// A replicator's HTTP port.
    pub fn replicator_http_port(&self, node: u32) -> u16 {
        replicator_http_port(&self.ports, node)
    }

    /// An unused port of the cluster's block, by number from 0 to 9.
    pub fn spare_port(&self, number: u16) -> u16 {
        assert!(number < 10, "there are ten spare ports");
        self.ports.at(40 + number)
    }

    /// The client ports of several nodes.
    pub fn ports(&self, nodes: &[u32]) -> Vec<u16> {
        nodes.iter().map(|&node| self.port(node)).collect()
    }

    /// Waits until all replicators have executed the operations up to an index.
    ///
    /// # Panics
    /// When it takes too long.
    pub async fn wait_until_executed(&self, index: u64) {
        let what = format!("the execution of operation {index}");
        self.wait_for_all(&what, |status| api::executed_index(status) >= index)
            .await;
    }

    /// Waits until the status of a node meets a condition, and returns that status.
    ///
    /// # Panics
    /// When it takes too long, with `what` and the last status.
    pub async fn wait_for(&self, node: u32, what: &str, holds: impl Fn(&NodeStatus) -> bool) -> NodeStatus {
        eventually(what, async || self.status_if(node, &holds).await).await
    }

    /// Like [`Self::wait_for`], until all nodes meet the condition in one round of calls.
    pub async fn wait_for_all(&self, what: &str, holds: impl Fn(&NodeStatus) -> bool) {
        eventually(what, async || {
            for node in self.numbers() {
                self.status_if(node, &holds).await?;
            }
            Ok(())
        })
        .await;
    }

    /// Waits until a node has this feature level.
    pub async fn wait_for_level(&self, node: u32, level: u32) {
        let what = format!("feature level {level}");
        self.wait_for(node, &what, |status| status.feature_level == level)
            .await;
    }

    async fn status_if(&self, node: u32, holds: impl Fn(&NodeStatus) -> bool) -> Result<NodeStatus, String> {
        match self.status(node).await {
            Ok(status) if holds(&status) => Ok(status),
            Ok(status) => Err(format!("node {node}: {status:?}")),
            Err(error) => Err(format!("node {node}: {error}")),
        }
    }

    /// `/readyz` of a node.
    ///
    /// # Errors
    /// When it does not respond.
    pub async fn readiness(&self, node: u32) -> Result<HttpProbeResponse, String> {
        http::get(self.at(node, self.http_port(node)), "/readyz").await
    }

    /// `/readyz` of a replicator.
    ///
    /// # Errors
    /// When it does not respond.
    pub async fn replicator_readiness(&self, node: u32) -> Result<HttpProbeResponse, String> {
        http::get(self.at(node, self.replicator_http_port(node)), "/readyz").await
    }

    /// Promotes a member to a voter with raftctl, once it has caught up.
    pub async fn promote(&self, node: u32) {
        let number = node.to_string();
        eventually(&format!("node {node} to be promoted"), async || {
            let promoted = self.raftctl(&["member", "promote", &number]).await;
            if promoted.code == 0 {
                Ok(())
            } else {
                Err(promoted.stderr.join(" "))
            }
        })
        .await;
    }

    /// Waits until `/readyz` of a node returns 503 with each of `words` in the reason. Returns the reason.
    pub async fn wait_until_unready(&self, node: u32, words: &[&str]) -> String {
        eventually(
            &format!("node {node} to be unready and name {words:?}"),
            async || {
                let response = self.readiness(node).await?;
                let told = response.status == 503 && words.iter().all(|word| response.body.contains(word));
                if told {
                    Ok(response.body)
                } else {
                    Err(format!("{response:?}"))
                }
            },
        )
        .await
    }

    /// The status of a node.
    ///
    /// # Errors
    /// When it does not respond.
    pub async fn status(&self, node: u32) -> Result<NodeStatus, Status> {
        api::status(self.address(node)).await
    }

    /// Waits until all of `nodes` agree on a leader among them, and returns the leader's status.
    pub async fn leader_among(&self, nodes: &[u32]) -> NodeStatus {
        eventually(&format!("nodes {nodes:?} to agree on a leader"), async || {
            let mut views = Vec::new();
            for &node in nodes {
                views.push(
                    self.status(node)
                        .await
                        .map_err(|error| format!("node {node}: {error}"))?,
                );
            }
            let leader = views
                .iter()
                .find(|view| view.role() == Role::Leader)
                .ok_or("there is no leader")?;
            let agreed = views.iter().all(|view| {
                view.term == leader.term
                    && view
                        .leader
                        .as_ref()
                        .is_some_and(|named| named.node == leader.node)
            });
            if agreed {
                Ok(leader.clone())
            } else {
                Err(format!("the nodes disagree: {}", summarize_statuses(&views)))
            }
        })
        .await
    }

    /// Waits until all nodes agree on a leader, and returns its node number.
    pub async fn leader(&self) -> u32 {
        self.leader_among(&self.numbers()).await.node
    }

    /// Makes a node the leader. On a busy host a transfer may take longer than it is allowed to, and is repeated.
    pub async fn make_leader(&self, node: u32) {
        eventually(&format!("node {node} to lead"), async || {
            if self.leader().await == node {
                return Ok(());
            }
            let transfer = self.raftctl(&["leader", "transfer", &node.to_string()]).await;
            Err(format!("{:?}", transfer.stderr))
        })
        .await;
    }

    /// Submits an operation to a node, without a session and without retries.
    ///
    /// # Errors
    /// The node's error.
    pub async fn submit(
        &self,
        node: u32,
        operation: impl Into<Bytes>,
    ) -> Result<SubmitClientRequestResponse, Status> {
        api::submit(self.address(node), operation).await
    }

    /// The addresses of all nodes for clients.
    pub fn addresses(&self) -> Vec<ServiceAddress> {
        self.nodes.keys().map(|&node| self.address(node)).collect()
    }

    /// Returns a client of all nodes.
    ///
    /// # Panics
    /// When the options are invalid.
    pub fn client(&self, options: ClientOptions) -> Client {
        let endpoints = self.addresses().into_iter().map(ServiceAddress::endpoint);
        Client::new(endpoints.collect(), options).expect("there are endpoints")
    }

    /// Starts clients that submit to all nodes, each in its own session.
    pub fn load(&self, name: &str, clients: u64, seed: u64) -> WriteWorkload {
        WriteWorkload::start(name, &self.addresses(), clients, seed)
    }

    /// Runs raftctl with the addresses of this cluster.
    pub async fn raftctl(&self, arguments: &[&str]) -> FinishedProcess {
        self.raftctl_with(arguments, &[]).await
    }

    /// Runs raftctl with the addresses of this cluster and with `stdin`.
    pub async fn raftctl_with(&self, arguments: &[&str], stdin: &[u8]) -> FinishedProcess {
        process::run(binaries::path("raftctl"), &self.with_addresses(arguments), stdin).await
    }

    /// Runs raftctl with a stdout on a full disk.
    pub async fn raftctl_to_a_full_disk(&self, arguments: &[&str]) -> FinishedProcess {
        let mut all = vec!["-c".to_owned(), r#"exec "$@" > /dev/full"#.into(), "sh".into()];
        all.push(binaries::path("raftctl").display().to_string());
        all.extend(self.with_addresses(arguments));
        process::run(Path::new("/bin/sh"), &all, &[]).await
    }

    /// Starts raftctl with the addresses of this cluster.
    pub fn start_raftctl(&self, name: &str, arguments: &[&str]) -> TestProcess {
        TestProcess::spawn(name, binaries::path("raftctl"), &self.with_addresses(arguments))
    }

    /// Starts raftctl with the addresses of this cluster, and with a file as its stdin.
    pub fn start_raftctl_reading(&self, name: &str, arguments: &[&str], file: &Path) -> TestProcess {
        let file = File::open(file).expect("the input can be read");
        TestProcess::spawn_with(
            name,
            binaries::path("raftctl"),
            &self.with_addresses(arguments),
            &[],
            file.into(),
        )
    }

    /// The arguments of raftctl, after flags with the addresses of this cluster.
    pub fn with_addresses(&self, arguments: &[&str]) -> Vec<String> {
        let addresses = |address: &dyn Fn(u32) -> ServiceAddress| {
            let all: Vec<String> = self.nodes.keys().map(|&node| address(node).to_string()).collect();
            all.join(",")
        };
        let mut all = vec!["--endpoints".into(), addresses(&|node| self.address(node))];
        all.extend([
            "--replicators".into(),
            addresses(&|node| self.replicator_address(node)),
        ]);
        all.extend(arguments.iter().map(|&argument| argument.to_owned()));
        all
    }

    /// Waits until these replicators have executed all committed operations, and returns their logs.
    pub async fn settled_logs(&self, nodes: &[u32]) -> BTreeMap<u32, Vec<ObservedReplicatorOperation>> {
        self.settled(nodes, api::read_log).await
    }

    /// Like [`TestCluster::settled_logs`] for all replicators, whose logs may begin after operation 1, as under a cap.
    pub async fn retained_logs(&self) -> BTreeMap<u32, Vec<ObservedReplicatorOperation>> {
        self.settled(&self.numbers(), api::read_retained).await
    }

    async fn settled<F: Future<Output = Result<Vec<ObservedReplicatorOperation>, Status>>>(
        &self,
        nodes: &[u32],
        read: impl Fn(ServiceAddress) -> F,
    ) -> BTreeMap<u32, Vec<ObservedReplicatorOperation>> {
        eventually(
            &format!("the replicators of nodes {nodes:?} to execute all committed operations"),
            async || {
                let leader = self.leader_among(nodes).await;
                let goal = leader.commit_index;
                if leader.last_index != goal {
                    return Err(format!(
                        "the leader's log goes to {}, committed is {goal}",
                        leader.last_index
                    ));
                }
                let mut logs = BTreeMap::new();
                for &node in nodes {
                    let status = self
                        .status(node)
                        .await
                        .map_err(|error| format!("node {node}: {error}"))?;
                    let executed = api::executed_index(&status);
                    let log = read(self.replicator_address(node)).await;
                    let log = log.map_err(|error| format!("replicator {node}: {error}"))?;
                    if executed != goal || log.last().map_or(0, |last| last.index) != goal {
                        let held = log.len();
                        return Err(format!(
                            "replicator {node} executed {executed} and holds {held} of {goal}"
                        ));
                    }
                    logs.insert(node, log);
                }
                Ok(logs)
            },
        )
        .await
    }

    /// Waits until all operations are executed, and checks the acknowledgements against the logs and the execution
    /// lines of all replicators. Returns the log.
    ///
    /// # Panics
    /// At a violation.
    pub async fn check_history(
        &mut self,
        acknowledged: &[AckedOperation],
    ) -> Vec<ObservedReplicatorOperation> {
        let logs = self.settled_logs(&self.numbers()).await;
        if let Err(violation) = history::check(acknowledged, &logs) {
            panic!("{violation:#?}");
        }
        self.check_outputs(logs).await
    }

    /// Like [`TestCluster::check_history`], for everything that clients observed.
    ///
    /// # Panics
    /// At a violation.
    pub async fn check_linearizability(
        &mut self,
        history: &LinearizabilityHistory,
    ) -> Vec<ObservedReplicatorOperation> {
        let logs = self.settled_logs(&self.numbers()).await;
        if let Err(violation) = linearizability::check(history, &logs) {
            panic!("{violation:#?}");
        }
        self.check_outputs(logs).await
    }

    async fn check_outputs(
        &self,
        logs: BTreeMap<u32, Vec<ObservedReplicatorOperation>>,
    ) -> Vec<ObservedReplicatorOperation> {
        for (node, log) in &logs {
            self.check_output(*node, log).await;
        }
        logs.into_values().next().expect("a cluster has a replicator")
    }

    /// Waits for the last lines, which may still be in the pipe. Every other violation fails immediately.
    async fn check_output(&self, node: u32, log: &[ObservedReplicatorOperation]) {
        let program = self
            .replicators
            .get(&node)
            .expect("a node number of this cluster");
        eventually(
            &format!("replicator {node} to print all executed operations"),
            async || match executed_lines::check(node, &program.outputs(), log) {
                Ok(()) => Ok(()),
                Err(unfinished @ executed_lines::ReplicatorStdoutViolation::Unfinished { .. }) => {
                    Err(format!("{unfinished:?}"))
                }
                Err(violation) => panic!("replicator {node}: {violation:?}"),
            },
        )
        .await;
    }
}

/// Kills several processes at the same time, and waits until all have ended.
pub async fn kill_together(mut programs: Vec<&mut RestartableProcess>) {
    for program in &mut programs {
        program.process().kill_group();
    }
    for program in programs {
        program.process().wait().await;
    }
}

/// The processes of several nodes.
pub(crate) fn select<'a>(
    programs: &'a mut BTreeMap<u32, RestartableProcess>,
    nodes: &BTreeSet<u32>,
) -> Vec<&'a mut RestartableProcess> {
    let chosen = programs.iter_mut().filter(|(node, _)| nodes.contains(node));
    chosen.map(|(_, program)| program).collect()
}

/// `membership` is the flag with the node's peers, or with its own address.
fn node_program(
    ports: &ReservedPorts,
    node: u32,
    membership: [&str; 2],
    location: &Path,
    host: Option<&LinuxNamespaceHost>,
    more: &[String],
) -> RestartableProcess {
    let mut flags = vec!["--id".into(), node.to_string()];
    flags.extend(["--listen".into(), listen(host, client_port(ports, node))]);
    flags.extend(["--http-listen".into(), listen(host, http_port(ports, node))]);
    flags.extend([
        "--replicator".into(),
        format!("http://{}", ServiceAddress::from(replicator_port(ports, node))),
    ]);
    flags.extend(membership.map(str::to_owned));
    flags.extend(insecure(host, more));
    flags.extend(more.iter().cloned());
    let name = format!("node{node}");
    let directory = location.join(format!("node{node}"));
    RestartableProcess::new(name, "raft-node", directory, flags).on(host)
}

fn replicator_program(
    ports: &ReservedPorts,
    node: u32,
    location: &Path,
    host: Option<&LinuxNamespaceHost>,
    more: &[String],
) -> RestartableProcess {
    let mut flags = vec![
        "--id".into(),
        node.to_string(),
        "--name".into(),
        format!("q4node{node}"),
    ];
    flags.extend(["--listen".into(), listen(host, replicator_port(ports, node))]);
    flags.extend([
        "--http-listen".into(),
        listen(host, replicator_http_port(ports, node)),
    ]);
    flags.extend(insecure(host, more));
    let number = node.to_string();
    flags.extend(more.iter().map(|flag| flag.replace("{node}", &number)));
    let name = format!("q4node{node}");
    let directory = location.join(format!("q4node{node}"));
    RestartableProcess::new(name, "raft-replicator", directory, flags).on(host)
}

/// On a separate host, a server is open to the test unless its flags have the directory of a closed cluster.
fn insecure(host: Option<&LinuxNamespaceHost>, flags: &[String]) -> Option<String> {
    let has_chosen = |flag: &String| flag.starts_with("--tls-dir") || flag.starts_with("--insecure");
    (host.is_some() && !flags.iter().any(has_chosen)).then(|| "--insecure".to_owned())
}

fn reached_by_peers(host: Option<&LinuxNamespaceHost>, port: u16) -> String {
    let address = host.map_or(Ipv4Addr::LOCALHOST, |host| host.peer_address);
    format!("{address}:{port}")
}

/// On a separate host, which only tests can reach, processes listen on all interfaces.
fn listen(host: Option<&LinuxNamespaceHost>, port: u16) -> String {
    let address = host.map_or(Ipv4Addr::LOCALHOST, |_| Ipv4Addr::UNSPECIFIED);
    format!("{address}:{port}")
}

fn client_port(ports: &ReservedPorts, node: u32) -> u16 {
    ports.at(offset(node))
}

fn replicator_port(ports: &ReservedPorts, node: u32) -> u16 {
    ports.at(10 + offset(node))
}

fn http_port(ports: &ReservedPorts, node: u32) -> u16 {
    ports.at(20 + offset(node))
}

fn replicator_http_port(ports: &ReservedPorts, node: u32) -> u16 {
    ports.at(30 + offset(node))
}

fn offset(node: u32) -> u16 {
    assert!((1..10).contains(&node), "node numbers go from 1 to 9, not {node}");
    u16::try_from(node).expect("at most 9")
}

fn expect_ready(response: Result<HttpProbeResponse, String>) -> Result<(), String> {
    let response = response?;
    if response.status == 200 {
        Ok(())
    } else {
        Err(format!("{} {}", response.status, response.body.trim()))
    }
}

fn summarize_statuses(views: &[NodeStatus]) -> String {
    let view = |view: &NodeStatus| {
        let leader = view.leader.as_ref().map_or(0, |leader| leader.node);
        format!(
            "node {} is {:?} in term {}, and its leader is {leader}",
            view.node,
            view.role(),
            view.term
        )
    };
    views.iter().map(view).collect::<Vec<_>>().join("; ")
}
