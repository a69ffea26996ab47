//! For each executor, two archivers write through a slow connection that loses responses, while all kinds of processes
//! are killed. Clusters are then restored to random operations; `RAFT_TEST_RESTORES` says how many.

use std::fs;
use std::io::Write as _;
use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::history::ObservedReplicatorOperation;
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::s3::TestS3Server;
use processes::seed;
use processes::wait::{WAIT_TIMEOUT, eventually};
use raftlog_client::{Options as ClientOptions, WaitFor};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::running_hash;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tempfile::NamedTempFile;
use test_support::variables;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{URL, json, servers, wait_for};

const NODES: u32 = 3;
const KILLS: u32 = 8;
const RESTORES: u32 = 2;

#[test_support::test(ObjectStore)]
async fn log_prints_nothing_again() {
    check("log_prints_nothing_again", "log").await;
}

#[test_support::test(ObjectStore)]
async fn http_posts_nothing_again() {
    check("http_posts_nothing_again", "http").await;
}

#[test_support::test(ObjectStore)]
async fn exec_runs_nothing_again() {
    check("exec_runs_nothing_again", "exec").await;
}

#[test_support::test(ObjectStore)]
async fn state_machine_has_its_original_state() {
    check("state_machine_has_its_original_state", "state-machine").await;
}

async fn check(test: &str, executor: &str) {
    let (_, mut random) = seed::announce(&format!("archive_in_s3::restores::{test}"));
    let mut fixture = S3RestoreFixture::start(executor).await;
    let log = fixture.archive_with_faults(&mut random).await;
    let mut restored = &log[..];
    for _ in 0..variables::number("RAFT_TEST_RESTORES").unwrap_or(RESTORES) {
        restored = &log[..random.random_range(1..=log.len())];
        fixture.restore(restored).await;
    }
    fixture.add_member(restored.len() as u64).await;
}

fn long_timeout_options() -> ClientOptions {
    ClientOptions {
        timeout: WAIT_TIMEOUT,
        ..ClientOptions::default()
    }
}

struct S3RestoreFixture {
    s3: TestS3Server,
    cluster: TestCluster,
    machines: Option<StateMachineProcesses>,
    /// A line with the index for each operation that `http` or `exec` executes. `log` has none.
    effects: Option<NamedTempFile>,
}

impl S3RestoreFixture {
    async fn start(executor: &str) -> Self {
        let mut options = TestClusterConfig::quick().of(NODES);
        let effects = NamedTempFile::new().expect("a file");
        let path = effects.path().display().to_string();
        let flag = match executor {
            "exec" => Some(format!(
                "--exec-command={}",
                serde_json::json!(["sh", "-c", "echo $RAFTLOG_INDEX >> $0", path])
            )),
            "http" => {
                let receive = move |head: &str| {
                    let line = format!("{}\n", servers::header(head, "raftlog-index").expect("an index"));
                    let mut file = fs::File::options().append(true).open(&path).expect("it exists");
                    file.write_all(line.as_bytes()).expect("it can be written");
                    (200, String::new())
                };
                Some(format!("--http-url={}", servers::http(receive).await))
            }
            _ => None,
        };
        let effects = flag.is_some().then_some(effects);
        if let Some(flag) = flag {
            options
                .replicator_flags
                .extend([format!("--executor={executor}"), flag]);
        }
        let mut machines = (executor == "state-machine")
            .then(|| StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue));
        machines.iter_mut().for_each(StateMachineProcesses::start_all);
        let cluster = TestCluster::start(options).await;
        let s3 = TestS3Server::start(&cluster, &cluster.directory().join("s3"), &[]).await;
        Self {
            s3,
            cluster,
            machines,
            effects,
        }
    }

    /// Returns the log, in which operation N is `put key-N N`.
    async fn archive_with_faults(&mut self, random: &mut ChaCha8Rng) -> Vec<ObservedReplicatorOperation> {
        let Self { cluster, s3, .. } = self;
        let session = cluster
            .client(long_timeout_options())
            .session("writer", 1)
            .expect("a session");
        let (stop, writing) = oneshot::channel::<()>();
        // A member that is killed may miss two of the frequent snapshots, and then lacks the beginning of the log. The writer knows all of it.
        let writer = tokio::spawn(async move {
            let mut log = Vec::new();
            for number in (1_u64..).take_while(|_| !stop.is_closed()) {
                let data = format!("put key-{number} {number}");
                let committed = session.submit(data.clone()).await.expect("it is committed");
                assert_eq!(committed.index, number);
                log.push(ObservedReplicatorOperation {
                    index: committed.index,
                    term: committed.term,
                    data: data.into(),
                });
                sleep(Duration::from_millis(5)).await;
            }
            log
        });
        let proxy = servers::unreliable_proxy(s3.port()).await;
        let flags = [
            "--to",
            URL,
            "--endpoint",
            &proxy,
            "--flush-interval=20ms",
            "--snapshot-every=500ms",
        ];
        let mut archivers = ["a", "b"].map(|name| s3.start_archive(name, cluster, &flags));
        for kill in 0..KILLS {
            for archiver in &mut archivers {
                let mark = archiver.mark();
                wait_for(archiver, mark, "archived the operations").await;
            }
            // The moment of the kill.
            sleep(Duration::from_millis(random.random_range(0..200))).await;
            let node = random.random_range(1..=NODES);
            match kill % 4 {
                0 => {
                    archivers[0].kill().await;
                    archivers[0] = s3.start_archive("a", cluster, &flags);
                }
                1 => {
                    s3.kill().await;
                    s3.restart().await;
                }
                2 => cluster.node(node).kill().await,
                _ if kill + 1 == KILLS => cluster.kill_all().await,
                _ => cluster.replicator(node).kill().await,
            }
            cluster.start_all();
        }
        cluster.wait_until_ready().await;
        drop(writing);
        let log = writer.await.expect("the writer succeeds");
        eventually("the archivers to have all operations", async || {
            let listed = json(&s3.archive(cluster, &["list", URL, "-o", "json"]).await);
            let is_whole = listed["restorable_from"] == 1 && listed["restorable_to"] == log.len();
            is_whole.then_some(()).ok_or(listed.to_string())
        })
        .await;
        for mut archiver in archivers {
            archiver.kill().await;
        }
        let verified = json(&s3.archive(cluster, &["verify", URL, "-o", "json"]).await);
        assert_eq!(verified["operations"], log.len(), "{verified}");
        log
    }

    async fn lose_all_data(&mut self) {
        self.cluster.kill_all().await;
        for node in 1..=NODES {
            self.cluster.node(node).delete_directory();
            self.cluster.replicator(node).delete_directory();
            if let Some(machines) = &mut self.machines {
                machines.of(node).kill().await;
                machines.of(node).delete_directory();
            }
        }
        if let Some(effects) = &self.effects {
            fs::write(effects, "").expect("it can be emptied");
        }
    }

    fn start_member(&mut self, node: u32) {
        if let Some(machines) = &mut self.machines {
            machines.of(node).start();
        }
        self.cluster.replicator(node).start();
        self.cluster.node(node).start();
    }

    /// Restores node 1 with these operations, and submits another.
    async fn restore(&mut self, log: &[ObservedReplicatorOperation]) {
        self.lose_all_data().await;
        let target = log.len() as u64;
        let at = target.to_string();
        let directory = self.cluster.node(1).directory().display().to_string();
        let flags = [
            "restore",
            URL,
            "--at",
            &at,
            "--data-dir",
            &directory,
            "--id=1",
            "--yes",
        ];
        self.s3.archive(&self.cluster, &flags).await.expect(0, &[]);
        self.start_member(1);
        self.cluster.wait_until_nodes_are_ready(&[1]).await;
        let hash = log.iter().fold(0, |hash, operation| {
            running_hash(
                hash,
                OperationIndex(operation.index),
                Term(operation.term),
                &operation.data,
            )
        });
        let status = self.cluster.status(1).await.expect("it runs");
        assert_eq!((status.commit_index, status.running_hash), (target, hash));
        // The session is forgotten: its first number is new again.
        let session = self
            .cluster
            .client(long_timeout_options())
            .session("writer", 1)
            .expect("a session");
        let next = session.submit_and_wait("put next 0", WaitFor::Executed).await;
        assert_eq!(next.expect("it is executed").index, target + 1);
        self.check_executed(1, target).await;
    }

    async fn add_member(&mut self, target: u64) {
        self.start_member(2);
        let address = self.cluster.address(2).to_string();
        eventually("node 2 to be added", async || {
            let added = self.cluster.raftctl(&["member", "add", &address]).await;
            (added.code == 0).then_some(()).ok_or(added.stderr.join(" "))
        })
        .await;
        self.cluster.promote(2).await;
        self.check_executed(2, target).await;
    }

    /// The members up to `node` have executed only the operation after the target, or their state has all operations.
    async fn check_executed(&mut self, node: u32, target: u64) {
        let next = (target + 1).to_string();
        if self.machines.is_some() {
            for (query, expected) in [
                ("get next".to_owned(), "value 0"),
                ("count".to_owned(), &next),
                (format!("get key-{target}"), &format!("value {target}")),
            ] {
                eventually(&query, async || {
                    let response = processes::machines::query_locally(&self.cluster, node, &query).await?;
                    (response.result == expected)
                        .then_some(())
                        .ok_or(format!("{response:?}"))
                })
                .await;
            }
            return;
        }
        let expected: Vec<_> = (0..node).map(|_| next.clone()).collect();
        let executed = eventually("the next operation to be executed", async || {
            let executed = self.executed(node);
            (executed.len() >= expected.len())
                .then_some(executed)
                .ok_or_else(|| "not yet".to_owned())
        })
        .await;
        assert_eq!(executed, expected);
    }

    /// The indexes that the members up to `last` have executed since the restore.
    fn executed(&mut self, last: u32) -> Vec<String> {
        if let Some(effects) = &self.effects {
            return fs::read_to_string(effects)
                .expect("it exists")
                .lines()
                .map(str::to_owned)
                .collect();
        }
        let lines = (1..=last).flat_map(|node| self.cluster.replicator(node).process().stdout());
        lines
            .filter(|line| line.contains(" executes op="))
            .filter_map(|line| Some(line.rsplit_once('=')?.1.to_owned()))
            .collect()
    }
}
