//! Versions of a state machine that do not fit the other members, the snapshots or the log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::{QueryRequest, TakeSnapshotRequest};
use serde::{Deserialize, Serialize};
use state_machine::{AppliedOperation, InMemory, QueryError, State, Timers};
use tempfile::TempDir;

use crate::diverged::InProcessStateMachine;
use crate::outputs;

/// The versions of [`VersionedAccountStateMachine`].
const FIRST: u8 = 0;
const DOUBLES: u8 = 1;
const AUDITS: u8 = 2;

/// Longer than a node waits for a state machine that lags.
const SLOW_QUERY: Duration = Duration::from_secs(3);
static SLOW_QUERIES: AtomicUsize = AtomicUsize::new(0);

/// Each operation deposits its length, and emits a mail.
#[derive(Default, Serialize, Deserialize)]
struct VersionedAccountStateMachine<const VERSION: u8> {
    balance: usize,
}

impl<const VERSION: u8> State for VersionedAccountStateMachine<VERSION> {
    fn apply(&mut self, operation: &AppliedOperation, timers: &mut Timers) -> Vec<u8> {
        self.balance += operation.data.len() * if VERSION == DOUBLES { 2 } else { 1 };
        if VERSION == AUDITS {
            timers.emit("audit", operation.data.clone(), &[]).unwrap();
        }
        timers.emit("mail", operation.data.clone(), &[]).unwrap();
        self.balance.to_string().into()
    }

    fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError> {
        if query == b"slow" {
            SLOW_QUERIES.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(SLOW_QUERY);
        }
        Ok(self.balance.to_string().into())
    }
}

/// A version that has renamed the field.
#[derive(Default, Serialize, Deserialize)]
struct RenamedFieldStateMachine<const ACCEPTS: bool> {
    #[serde(default)]
    funds: usize,
}

impl<const ACCEPTS: bool> State for RenamedFieldStateMachine<ACCEPTS> {
    const ACCEPT_DROPPED: &[&str] = if ACCEPTS { &["balance"] } else { &[] };

    fn apply(&mut self, _: &AppliedOperation, _: &mut Timers) -> Vec<u8> {
        Vec::new()
    }

    fn query(&self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Ok(self.funds.to_string().into())
    }
}

struct StateMachineUpgradeFixture {
    cluster: TestCluster,
    machines: BTreeMap<u32, InProcessStateMachine>,
    directory: TempDir,
}

impl StateMachineUpgradeFixture {
    /// Without state machines.
    async fn prepare(mut options: TestClusterConfig) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("--state-machine=unix://{}/{{node}}", directory.path().display());
        options
            .replicator_flags
            .extend(["--executor=state-machine".to_owned(), url]);
        Self {
            cluster: TestCluster::prepare(options).await,
            machines: BTreeMap::new(),
            directory,
        }
    }

    /// With a balance of 3, and two mails.
    async fn start(nodes: u32) -> Self {
        Self::start_with(TestClusterConfig::quick().of(nodes)).await
    }

    async fn start_with(options: TestClusterConfig) -> Self {
        let mut members = Self::prepare(options).await;
        for node in members.cluster.numbers() {
            members.run::<VersionedAccountStateMachine<FIRST>>(node);
        }
        members.cluster.start_all();
        members.cluster.wait_until_ready().await;
        for (data, index) in [("a", 2), ("bb", 4)] {
            members.cluster.raftctl(&["submit", data]).await.expect(0, &[]);
            members.cluster.wait_until_executed(index).await;
            members.snapshot().await;
        }
        members
    }

    fn run<S: State>(&mut self, node: u32) {
        self.machines.remove(&node);
        let socket = self.directory.path().join(node.to_string());
        self.machines.insert(
            node,
            InProcessStateMachine::start(&socket, InMemory::<S>::default()),
        );
    }

    async fn snapshot(&self) {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("snapshot");
        self.cluster
            .raftctl(&["snapshot", "save", "--state-only", file.to_str().unwrap()])
            .await
            .expect(0, &[]);
    }

    /// Adds node 2, and waits until its own state machine has applied the log.
    async fn add_member<S: State>(&mut self) {
        self.run::<S>(2);
        let node = self.cluster.start_new_node().await;
        let address = self.cluster.address(node).to_string();
        self.cluster
            .raftctl(&["member", "add", &address])
            .await
            .expect(0, &[]);
        self.cluster.wait_until_executed(4).await;
    }

    /// The responses of one node to a linearizable and to a stale query, without a retry.
    async fn responses(&self, node: u32) -> Vec<String> {
        let mut client = api::operations(self.cluster.address(node));
        let mut responses = Vec::new();
        for allow_stale in [false, true] {
            let request = QueryRequest {
                query: "balance".into(),
                allow_stale,
            };
            responses.push(match api::call(client.query(request)).await {
                Ok(response) => String::from_utf8_lossy(&response.result).into_owned(),
                Err(status) => status.to_string(),
            });
        }
        responses
    }

    async fn wait_for_response(&self, node: u32, expected: &str) {
        eventually(&format!("node {node} to answer {expected}"), async || {
            let responses = self.responses(node).await;
            (responses == [expected; 2])
                .then_some(())
                .ok_or(format!("{responses:?}"))
        })
        .await;
    }

    async fn wait_for_health(&self, words: &str) {
        eventually(&format!("raftctl health to say {words}"), async || {
            let text = self.cluster.raftctl(&["health", "-o", "json"]).await.text();
            text.contains(words).then_some(()).ok_or(text)
        })
        .await;
    }

    fn has_warned_of_history(&mut self) -> bool {
        self.logged("emits outputs for the history") > 0
    }

    /// The number of lines of node 1 with these words.
    fn logged(&mut self, words: &str) -> usize {
        let process = self.cluster.node(1).process();
        let lines = [process.stdout(), process.stderr()].concat();
        lines.iter().filter(|line| line.contains(words)).count()
    }
}

const HEALTHY: &str = r#""healthy":true"#;

#[test_support::test]
async fn member_that_is_absent_or_in_the_minority_forwards_queries_and_hands_over() {
    let mut members = StateMachineUpgradeFixture::start(3).await;
    let broken = members.cluster.leader().await;
    members.machines.remove(&broken);
    assert_eq!(members.responses(broken).await, ["3"; 2]);

    // A new replicator does not know the earlier results, so only the other members can tell.
    members.cluster.replicator(broken).terminate().await;
    members.run::<VersionedAccountStateMachine<DOUBLES>>(broken);
    members.cluster.replicator(broken).start();
    members.wait_for_health("results-differ").await;
    eventually("another node to lead", async || {
        let leader = members.cluster.leader().await;
        (leader != broken).then_some(()).ok_or_else(String::new)
    })
    .await;
    assert_eq!(members.responses(broken).await, ["3"; 2]);

    // The wrong state outlives all hashes of its results.
    members.cluster.node(broken).kill().await;
    members.cluster.replicator(broken).kill().await;
    members.cluster.start_all();
    members.wait_for_health("results-differ").await;
    members.wait_for_response(broken, "3").await;

    // Members that the node cannot reach may be consistent.
    let others = members.cluster.others(&[broken]);
    for &node in &others {
        members.cluster.node(node).kill().await;
    }
    for response in members.responses(broken).await {
        assert!(response.contains("which it cannot reach"), "{response}");
    }
    for node in others {
        members.cluster.node(node).start();
    }

    // Without a consistent member, the node responds itself.
    members.machines.retain(|node, _| *node == broken);
    members.wait_for_response(broken, "6").await;
    members.cluster.replicator(broken).terminate().await;
    for node in 1..=3 {
        members.run::<VersionedAccountStateMachine<FIRST>>(node);
    }
    members.cluster.replicator(broken).start();
    members.wait_for_health(HEALTHY).await;
}

#[test_support::test]
async fn dropped_value_is_reported_and_not_served_until_the_program_accepts_it() {
    // Without a cap, the second program would replay the history instead of reading the snapshot.
    let options = TestClusterConfig::quick().of(1).with_cap();
    let mut members = StateMachineUpgradeFixture::start_with(options).await;
    members.add_member::<RenamedFieldStateMachine<false>>().await;
    members.wait_for_health("dropped stored values of balance").await;
    members
        .cluster
        .raftctl(&["verify"])
        .await
        .expect(1, &["node 2 has dropped"]);
    assert_eq!(members.responses(2).await, ["3"; 2]);

    // A backup comes from the consistent member.
    let endpoints = [2, 1].map(|node| members.cluster.address(node));
    let rejected =
        api::call(ClusterClient::new(api::channel(endpoints[0])).take_snapshot(TakeSnapshotRequest {})).await;
    assert!(
        rejected
            .unwrap_err()
            .message()
            .contains("another member is sound")
    );
    let file = members.directory.path().join("backup");
    let endpoints = format!("--endpoints={},{}", endpoints[0], endpoints[1]);
    let arguments = [
        &endpoints,
        "snapshot",
        "save",
        "--state-only",
        file.to_str().unwrap(),
    ];
    processes::process::run(processes::binaries::path("raftctl"), &arguments, &[])
        .await
        .expect(0, &[]);

    members.run::<RenamedFieldStateMachine<true>>(2);
    members.wait_for_response(2, "0").await;
    members.wait_for_health(HEALTHY).await;
}

#[test_support::test]
async fn version_that_drops_values_on_all_running_members_keeps_working() {
    let options = TestClusterConfig::quick()
        .of(3)
        .with_cap()
        .with_node_flags(&["--snapshot-every-operations=2"]);
    let mut members = StateMachineUpgradeFixture::start_with(options).await;
    members.cluster.node(3).kill().await;
    for node in [1, 2] {
        // An empty replicator restores the snapshot of its node.
        members.cluster.replicator(node).terminate().await;
        members.cluster.replicator(node).delete_directory();
        members.run::<RenamedFieldStateMachine<false>>(node);
        members.cluster.replicator(node).start();
    }
    members.wait_for_health("dropped stored values of balance").await;
    members.wait_for_response(1, "0").await;
    let before = members.logged("took a snapshot");
    eventually("a periodic snapshot", async || {
        members
            .cluster
            .raftctl(&["submit", &"x".repeat(1000)])
            .await
            .expect(0, &[]);
        (members.logged("took a snapshot") > before)
            .then_some(())
            .ok_or_else(String::new)
    })
    .await;
    members.snapshot().await;
}

#[test_support::test]
async fn slow_query_runs_on_one_member() {
    let mut members = StateMachineUpgradeFixture::start(1).await;
    members.add_member::<VersionedAccountStateMachine<FIRST>>().await;
    let mut request = tonic::Request::new(QueryRequest {
        query: "slow".into(),
        allow_stale: true,
    });
    request.set_timeout(Duration::from_secs(30));
    api::operations(members.cluster.address(1))
        .query(request)
        .await
        .unwrap();
    assert_eq!(SLOW_QUERIES.load(Ordering::SeqCst), 1);
}

#[test_support::test]
async fn added_output_is_reported_and_repeats_no_other() {
    let mut members = StateMachineUpgradeFixture::start(1).await;
    members.run::<VersionedAccountStateMachine<AUDITS>>(1);
    members.wait_for_health("outputs-differ").await;
    members.cluster.raftctl(&["submit", "c"]).await.expect(0, &[]);
    let expected = ["mail a", "mail bb", "audit a", "audit bb", "audit c", "mail c"];
    outputs::expect(&members.cluster, 1, 1, &expected).await;
    assert!(!members.has_warned_of_history());
}

#[test_support::test]
async fn state_machine_that_is_added_later_is_warned_of_and_works_on_new_members() {
    for retention in ["--retain-all", "--retain-all=false"] {
        let mut options = TestClusterConfig::quick().of(1).with_node_flags(&[retention]);
        options.replicator_flags.push(retention.to_owned());
        let mut members = StateMachineUpgradeFixture::prepare(options).await;
        let url = format!("--state-machine=unix://{}/1", members.directory.path().display());
        // `--log-format` is only a placeholder for the other flag.
        let flags = [
            ("--executor=state-machine", "--executor=none"),
            (&url, "--log-format=plain"),
        ];
        for (with, without) in flags {
            members
                .cluster
                .replicator(1)
                .change_arguments(|it| it.replace(with, without));
        }
        members.cluster.start_all();
        members.cluster.wait_until_ready().await;
        for data in ["a", "bb"] {
            members
                .cluster
                .raftctl(&["submit", "--wait-for", "executed", data])
                .await
                .expect(0, &[]);
            members.snapshot().await;
        }

        members.cluster.replicator(1).terminate().await;
        for (with, without) in flags {
            members
                .cluster
                .replicator(1)
                .change_arguments(|it| it.replace(without, with));
        }
        members.run::<VersionedAccountStateMachine<FIRST>>(1);
        members.cluster.start_all();
        outputs::expect(&members.cluster, 1, 1, &["mail a", "mail bb"]).await;
        members.add_member::<VersionedAccountStateMachine<FIRST>>().await;
        assert!(members.has_warned_of_history(), "{retention}");
        members.machines.remove(&1);
        members.wait_for_response(2, "3").await;
    }
}
