//! State machines, which run next to each replicator and apply its operations.

use crate::cluster::{self, RestartableProcess, TestCluster, TestClusterConfig};
use crate::ledger::PythonInterpreter;
use crate::{api, binaries, http};
use raftlog_proto::v1::QueryResponse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use tempfile::TempDir;

/// The binary of the state machines.
#[derive(Debug)]
pub enum ExampleStateMachine {
    /// The key-value store in Rust.
    KeyValue,
    /// The ledger in Python.
    Ledger(PythonInterpreter),
}

/// The state machines of a cluster, one for each node.
#[derive(Debug)]
pub struct StateMachineProcesses {
    programs: BTreeMap<u32, RestartableProcess>,
    // Files that the processes need while they run.
    _kind: ExampleStateMachine,
    _directory: TempDir,
}

impl StateMachineProcesses {
    /// Prepares state machines for a cluster that has not started yet, and configures its replicators to use them.
    /// Their data are on the volumes of their nodes, if there are any.
    ///
    /// # Panics
    /// When no directory can be created.
    pub fn beside(options: &mut TestClusterConfig, kind: ExampleStateMachine) -> Self {
        let directory = tempfile::tempdir().expect("cannot make a temporary directory");
        let url = format!("unix://{}/{{node}}", directory.path().display());
        let flags = ["--executor", "state-machine", "--state-machine", &url];
        options.replicator_flags.extend(flags.map(str::to_owned));
        let program = |node: u32| {
            let location = options
                .volumes
                .get(&node)
                .map_or(directory.path(), PathBuf::as_path);
            let data = location.join(format!("machine{node}"));
            let host = options.hosts.get(&node);
            let mut launcher = host.map_or_default(|host| host.launcher.clone());
            let listen = url.replace("{node}", &node.to_string());
            launcher.extend([
                "env".to_owned(),
                format!("STATE_MACHINE_LISTEN={listen}"),
                format!("STATE_MACHINE_DATA_DIR={}", data.display()),
            ]);
            let binary = match &kind {
                ExampleStateMachine::KeyValue => binaries::path("key-value").to_owned(),
                ExampleStateMachine::Ledger(python) => {
                    launcher.extend(python.launcher());
                    crate::ledger::file("ledger.py")
                }
            };
            (
                node,
                RestartableProcess::launched(format!("machine{node}"), launcher, binary, data),
            )
        };
        Self {
            programs: (1..=options.nodes).map(program).collect(),
            _kind: kind,
            _directory: directory,
        }
    }

    /// Starts all state machines that do not run.
    pub fn start_all(&mut self) {
        for program in self.programs.values_mut() {
            if !program.is_running() {
                program.start();
            }
        }
    }

    /// The state machine of a node.
    ///
    /// # Panics
    /// Without such a node.
    pub fn of(&mut self, node: u32) -> &mut RestartableProcess {
        self.programs
            .get_mut(&node)
            .expect("a node number of this cluster")
    }

    /// The state machines of several nodes.
    pub fn of_all(&mut self, nodes: &BTreeSet<u32>) -> Vec<&mut RestartableProcess> {
        cluster::select(&mut self.programs, nodes)
    }
}

/// The response of a node's own state machine to a stale query.
///
/// # Errors
/// There is no response, or another member may have given it.
pub async fn query_locally(cluster: &TestCluster, node: u32, query: &str) -> Result<QueryResponse, String> {
    let before = forwarded_queries(cluster, node).await?;
    let response = api::query(&mut api::operations(cluster.address(node)), query, true).await;
    if forwarded_queries(cluster, node).await? != before {
        return Err(format!("node {node} forwards queries"));
    }
    response.map_err(|status| format!("node {node}: {status}"))
}

async fn forwarded_queries(cluster: &TestCluster, node: u32) -> Result<Option<String>, String> {
    let metrics = http::get(cluster.http_port(node), "/metrics").await?.body;
    let line = metrics
        .lines()
        .find(|line| line.starts_with("raftlog_node_queries_forwarded_total"));
    Ok(line.map(str::to_owned))
}
