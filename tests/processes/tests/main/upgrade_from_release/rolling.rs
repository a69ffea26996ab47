//! A cluster of the last release is upgraded member by member, and goes back in the same way.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::key_value::{self, KeyValueWriteGenerator, RecordedKeyValueWrites};
use processes::load::WriteWorkload;
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::process::TestProcess;
use processes::released::{ReleasedBinaries, install_current};
use processes::wait::eventually;
use processes::{api, history, volume};
use raftlog_proto::v1::TakeSnapshotRequest;
use raftlog_proto::v1::cluster_client::ClusterClient;
use serde_json::json;

use super::{LATEST_LEVEL, RELEASED_LEVEL, expect_wait, raise_by_command, steady};
use crate::consumers::{ConsumerHttpClient, append_all};

/// Three members with clients. The state machines, the worker and the watcher remain those of the release.
struct RollingUpgradeFixture {
    load: WriteWorkload,
    watcher: TestProcess,
    _worker: TestProcess,
    cluster: TestCluster,
    _machines: StateMachineProcesses,
    /// The operations with the subject `steps`, one on each line.
    steps: Vec<String>,
}

impl RollingUpgradeFixture {
    async fn start(release: &ReleasedBinaries, options: TestClusterConfig) -> Self {
        // The flag must not make this version raise the level.
        let mut options = options.with_node_flags(&["--feature-level-delay=0"]);
        let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
        for member in 1..=options.nodes {
            machines.of(member).install_from(&release.path("key-value"));
        }
        machines.start_all();
        let cluster = release.start(options).await;
        let spawn = |arguments: &[&str]| {
            let raftctl = release.path("raftctl");
            TestProcess::spawn(arguments[0], &raftctl, &cluster.with_addresses(arguments))
        };
        let record = format!(
            "echo $RAFTLOG_INDEX >> {}/delivered",
            cluster.directory().display()
        );
        let worker = spawn(&[
            "deliver",
            "all",
            "--start=first",
            "--order=log",
            "--",
            "sh",
            "-c",
            &record,
        ]);
        let watcher = spawn(&["watch", "--follow", "--from=1", "-o", "raw"]);
        let pause = Duration::from_millis(200);
        let commands = KeyValueWriteGenerator::default;
        let load = WriteWorkload::start_with_commands("upgrade", &cluster.addresses(), 2, 1, pause, commands);
        load.wait_for_acknowledgements(10).await;
        Self {
            load,
            watcher,
            _worker: worker,
            cluster,
            _machines: machines,
            steps: Vec::new(),
        }
    }

    /// Each member leads and writes a snapshot before it is stopped, so each version has to read everything that the other writes.
    async fn restart_each(&mut self, install: impl Fn(&mut TestCluster, u32)) {
        for member in self.cluster.numbers() {
            self.cluster.make_leader(member).await;
            self.append_step_and_read().await;
            take_snapshot(&self.cluster, member).await;
            assert!(self.cluster.node(member).terminate().await.success());
            assert!(self.cluster.replicator(member).terminate().await.success());
            install(&mut self.cluster, member);
            self.cluster.start_all();
            self.cluster.wait_until_ready().await;
            self.load.wait_for_acknowledgements(10).await;
            let status = self.cluster.status(member).await.unwrap();
            assert_eq!(status.feature_level, RELEASED_LEVEL);
        }
    }

    async fn append_step_and_read(&mut self) {
        let step = format!("put step {}", self.steps.len());
        let submit = ["submit", "--subject=steps", "--wait-for=executed", &step];
        self.cluster.raftctl(&submit).await.expect(0, &[]);
        self.steps.push(step);
        let read = self
            .cluster
            .raftctl(&["watch", "--subject=steps", "-o", "raw"])
            .await;
        assert_eq!(read.expect(0, &[]).text().lines().collect::<Vec<_>>(), self.steps);
    }

    /// Checks that all members, the watcher and the worker have each operation once.
    async fn check(self) {
        let told = self.load.finish().await;
        let logs = self.cluster.settled_logs(&self.cluster.numbers()).await;
        assert_eq!(history::check(&told.acknowledged, &logs), Ok(()));
        let log = &logs[&1];
        let submitted = RecordedKeyValueWrites {
            acknowledged: told.acknowledged,
            indeterminate: told.indeterminate,
        };
        assert_eq!(key_value::check(log, &submitted, &[]), Ok(()));

        let watched = wait_for_lines(log.len(), || self.watcher.stdout()).await;
        assert!(watched.iter().eq(log.iter().map(|it| &it.data)), "{watched:?}");
        let delivered = wait_for_lines(log.len(), || {
            let text = fs::read_to_string(self.cluster.directory().join("delivered"));
            text.unwrap_or_default().lines().map(str::to_owned).collect()
        })
        .await;
        let indexes: Vec<_> = log.iter().map(|it| it.index.to_string()).collect();
        assert_eq!(delivered, indexes);
    }
}

async fn wait_for_lines(count: usize, read: impl Fn() -> Vec<String>) -> Vec<String> {
    eventually(&format!("{count} lines"), async || {
        let lines = read();
        if lines.len() >= count {
            Ok(lines)
        } else {
            Err(format!("there are {}", lines.len()))
        }
    })
    .await
}

async fn take_snapshot(cluster: &TestCluster, member: u32) {
    let mut node = ClusterClient::new(api::channel(cluster.address(member)));
    node.take_snapshot(TakeSnapshotRequest::default()).await.unwrap();
}

async fn go_up_back_and_up(options: TestClusterConfig) {
    let release = ReleasedBinaries::unpack();
    let mut stage = RollingUpgradeFixture::start(&release, options).await;
    stage.restart_each(install_current).await;
    expect_wait(&stage.cluster, "command", RELEASED_LEVEL).await;
    stage.cluster.raftctl(&["health", "--wait"]).await.expect(0, &[]);
    stage
        .restart_each(|cluster, member| release.install(cluster, member))
        .await;
    stage.restart_each(install_current).await;

    let planned = stage
        .cluster
        .raftctl(&["feature-level", "raise", "--dry-run"])
        .await;
    planned.expect(0, &[]);
    raise_by_command(&stage.cluster, RELEASED_LEVEL).await;
    stage.append_step_and_read().await;
    stage.load.wait_for_acknowledgements(10).await;
    stage.check().await;
}

#[test_support::test]
async fn a_cluster_with_retain_all_goes_up_back_and_up_under_load() {
    go_up_back_and_up(steady(3).with_retain_all()).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_cluster_without_retain_all_goes_up_back_and_up_under_load() {
    go_up_back_and_up(steady(3)).await;
}

/// The content of all files but the lock, which has the ID of a process.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = volume::files(directory).into_keys();
    files
        .filter(|file| !file.ends_with("LOCK"))
        .map(|file| (file.clone(), fs::read(file).unwrap()))
        .collect()
}

#[test_support::test]
async fn after_the_raise_the_last_release_refuses_a_directory_and_leaves_it_unchanged() {
    let release = ReleasedBinaries::unpack();
    let options = TestClusterConfig::quick().of(1).with_retain_all();
    let mut cluster = release.start_upgraded(options).await;
    raise_by_command(&cluster, RELEASED_LEVEL).await;
    // The level is first only in the log, and then also in a snapshot.
    for (index, has_snapshot) in [(1, false), (2, true)] {
        assert_eq!(
            cluster.submit(1, format!("event {index}")).await.unwrap().index,
            index
        );
        cluster.wait_until_executed(index).await;
        if has_snapshot {
            take_snapshot(&cluster, 1).await;
        }
        let node = cluster.node(1);
        node.terminate().await;
        let before = contents(node.directory());
        node.install_from(&release.path("raft-node"));
        node.start();
        assert_eq!(node.process().wait().await.code(), Some(1));
        let said = node.process().stderr().join("\n");
        let level = format!("feature level {LATEST_LEVEL}");
        assert!(said.contains(&level) && !said.contains("corrupt"), "{said}");
        assert!(contents(node.directory()) == before);
        node.install("raft-node");
        cluster.start_all();
        cluster.wait_until_ready().await;
    }
    assert_eq!(cluster.check_history(&[]).await.len(), 2);
}

#[test_support::test]
async fn a_mixed_cluster_refuses_the_raise_and_hands_leases_over() {
    let release = ReleasedBinaries::unpack();
    let mut cluster = release.start(steady(3)).await;
    cluster.node(2).terminate().await;
    cluster.replicator(2).terminate().await;
    install_current(&mut cluster, 2);
    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster.make_leader(1).await;
    let rejected = cluster.raftctl(&["feature-level", "raise"]).await;
    rejected.expect(3, &["the leader supports only level 6"]);

    let consumer = ConsumerHttpClient::at(&cluster, 3, "work")
        .create(json!({"start": "first", "lease_timeout": "1h"}))
        .await;
    append_all(&consumer.http, ["a", "a"]).await;
    let lease = consumer.lease("max=1").await;
    for leader in [2, 1] {
        cluster.make_leader(leader).await;
        consumer.wait_for(json!({"pending": 2, "leased": 1})).await;
    }
    assert!(consumer.end(&lease, json!({})).await);
    assert_eq!(consumer.consume(1).await, [2]);
}
