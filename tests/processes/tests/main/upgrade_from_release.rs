//! Upgrades and rollbacks under load, with the released binaries.

use std::fs;
use std::path::Path;
use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::events::{self, append, request, submission};
use processes::history::ObservedReplicatorOperation;
use processes::key_value::{self, KeyValueWriteGenerator, RecordedKeyValueWrites};
use processes::load::{WorkloadOutcomes, WriteWorkload};
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::process::{self, TestProcess};
use processes::released::{ReleasedBinaries, ReleasedVersion, upgrade_at_once};
use processes::wait::{WAIT_TIMEOUT, eventually};
use processes::{api, binaries, history};
use raftlog_client::{Append, AppendError, NewOperation, Options};
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::{RaiseFeatureLevelRequest, RaiseFeatureLevelResponse, TakeSnapshotRequest};
use serde_json::json;
use tonic::Status;

use crate::consumers::{ConsumerHttpClient, append_all};

/// Starts three members of a release, with its key-value store.
async fn start(release: &ReleasedBinaries) -> (TestCluster, StateMachineProcesses) {
    start_with(release, |_| {}).await
}

async fn start_with(
    release: &ReleasedBinaries,
    configure: fn(&mut TestClusterConfig),
) -> (TestCluster, StateMachineProcesses) {
    // The leader has to stay unless it is stopped.
    let mut options = TestClusterConfig::with_timings("2s..3s", "100ms").of(3);
    configure(&mut options);
    let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
    let mut cluster = TestCluster::prepare(options).await;
    for node in cluster.numbers() {
        cluster.node(node).install_from(&release.path("raft-node"));
        cluster
            .replicator(node)
            .install_from(&release.path("raft-replicator"));
        machines.of(node).install_from(&release.path("key-value"));
    }
    machines.start_all();
    cluster.start_all();
    cluster.wait_until_ready().await;
    (cluster, machines)
}

async fn start_load(cluster: &TestCluster) -> WriteWorkload {
    let pause = Duration::from_millis(100);
    let load = WriteWorkload::start_with_commands(
        "upgrade",
        &cluster.addresses(),
        2,
        1,
        pause,
        KeyValueWriteGenerator::default,
    );
    load.wait_for_acknowledgements(20).await;
    load
}

/// Checks the outcomes of the workload against all members, and returns their log.
async fn check(cluster: &TestCluster, told: WorkloadOutcomes) -> Vec<ObservedReplicatorOperation> {
    let mut logs = cluster.settled_logs(&[1, 2, 3]).await;
    assert_eq!(history::check(&told.acknowledged, &logs), Ok(()));
    let submitted = RecordedKeyValueWrites {
        acknowledged: told.acknowledged,
        indeterminate: told.indeterminate,
    };
    assert_eq!(key_value::check(&logs[&1], &submitted, &[]), Ok(()));
    logs.remove(&1).unwrap()
}

/// Restarts a member with these binaries of node and replicator.
async fn install(
    cluster: &mut TestCluster,
    load: &WriteWorkload,
    member: u32,
    [node, replicator]: [&Path; 2],
) {
    cluster.node(member).terminate().await;
    cluster.replicator(member).terminate().await;
    cluster.node(member).install_from(node);
    cluster.replicator(member).install_from(replicator);
    cluster.start_all();
    cluster.wait_until_ready().await;
    load.wait_for_acknowledgements(20).await;
}

async fn raise(cluster: &TestCluster, node: u32) -> Result<RaiseFeatureLevelResponse, Status> {
    let mut client = ClusterClient::new(api::channel(cluster.address(node)));
    Ok(client
        .raise_feature_level(RaiseFeatureLevelRequest {})
        .await?
        .into_inner())
}

/// Waits until `Append` is rejected at these nodes with these words. It must never succeed or be unimplemented.
async fn is_unavailable(cluster: &TestCluster, nodes: &[u32], words: &str) {
    for &node in nodes {
        eventually(words, async || {
            let status = append(
                cluster.address(node),
                request([submission(&[("s", "early")], &[])]),
            )
            .await
            .unwrap_err();
            match reason_of(&status).as_deref() {
                Some(reason::FEATURE_UNAVAILABLE) if status.message().contains(words) => Ok(()),
                Some(reason::FEATURE_UNAVAILABLE | reason::NO_LEADER) => Err(status.to_string()),
                _ => panic!("{status:?}"),
            }
        })
        .await;
    }
}

async fn cannot_be_raised(cluster: &TestCluster, node: u32, words: &str) {
    let status = raise(cluster, node).await.unwrap_err();
    assert_eq!(
        reason_of(&status).as_deref(),
        Some(reason::FEATURE_UNAVAILABLE),
        "{status:?}"
    );
    assert!(status.message().contains(words), "{status:?}");
}

#[test_support::test]
async fn upgrade_from_0_2_and_rollback_lose_nothing() {
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_2);
    let (mut cluster, _machines) = start(&release).await;
    upgrade_and_roll_back(&mut cluster, &release).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn event_store_of_0_3_can_go_back_until_a_command_raises_its_level() {
    let changes = ["history moves", "back up both", "no rollback"];
    goes_back_until_the_raise(ReleasedVersion::V0_3, 4, &changes).await;
}

#[test_support::test]
async fn event_store_of_0_4_can_go_back_until_a_command_raises_its_level() {
    goes_back_until_the_raise(ReleasedVersion::V0_4, 5, &[]).await;
}

/// The delay is over at once, so a rollback stays possible only because no command has raised the feature level.
async fn goes_back_until_the_raise(version: ReleasedVersion, level: u32, changes: &[&str]) {
    let release = ReleasedBinaries::unpack(version);
    let (mut cluster, _machines) = start_with(&release, |options| {
        options
            .node_flags
            .extend(["--retain-all", "--feature-level-delay=0"].map(str::to_owned));
        options.replicator_flags.push("--retain-all".to_owned());
    })
    .await;
    upgrade_and_roll_back(&mut cluster, &release).await;

    upgrade_at_once(&mut cluster).await;
    eventually("the wait for a command", async || {
        let shown = cluster.raftctl(&["feature-level", "-o", "json"]).await.text();
        shown.contains(r#""kind":"command""#).then_some(()).ok_or(shown)
    })
    .await;
    cluster.raftctl(&["health", "--wait"]).await.expect(0, &[]);
    let planned = cluster.raftctl(&["feature-level", "raise", "--dry-run"]).await;
    planned.expect(0, changes);
    let raised = cluster.raftctl(&["feature-level", "raise"]).await;
    assert_eq!(
        raised.expect(0, changes).text(),
        format!("Raised the feature level from {level} to 6\n")
    );

    let leader = cluster.leader().await;
    let mut node = ClusterClient::new(api::channel(cluster.address(leader)));
    api::call(node.take_snapshot(TakeSnapshotRequest::default()))
        .await
        .unwrap();
    cluster.node(leader).terminate().await;
    cluster.node(leader).install_from(&release.path("raft-node"));
    cluster.node(leader).start();
    assert_eq!(cluster.node(leader).process().wait().await.code(), Some(1));
    let said = cluster.node(leader).process().stderr().join("\n");
    assert!(
        said.contains("feature level 6") && !said.contains("corrupt"),
        "{said}"
    );
    cluster.node(leader).install("raft-node");
    cluster.start_all();
    cluster.wait_until_ready().await;
}

#[test_support::test]
async fn raise_is_refused_while_the_leader_has_version_0_3() {
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_3);
    // The leader has to stay unless it is stopped.
    let options = TestClusterConfig::with_timings("2s..3s", "100ms").of(3);
    let mut cluster = release.start_upgraded(options).await;
    cluster.node(1).terminate().await;
    cluster.node(1).install_from(&release.path("raft-node"));
    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster.make_leader(1).await;

    let rejected = cluster.raftctl(&["feature-level", "raise"]).await;
    rejected.expect(3, &["the leader supports only level 4"]);
}

/// The only snapshot in the archive is from before the raise, and no operation needs level 5.
#[test_support::test]
async fn restored_cluster_has_the_level_that_its_source_had_at_the_target() {
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_3);
    let mut cluster = release.start_upgraded(TestClusterConfig::quick().of(1)).await;
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let archive = ["archive", "--to", &url, "--once"];
    for command in [
        &["submit", "before"][..],
        &archive,
        &["feature-level", "raise"],
        &archive,
        &["submit", "after"],
        &archive,
    ] {
        cluster.raftctl(command).await.expect(0, &[]);
    }
    let verify = ["archive", "verify", "--from", &url].map(str::to_owned);
    process::run(&release.path("raftctl"), &verify, b"")
        .await
        .expect(0, &[]);

    for (target, level) in [("1", 4), ("2", 6)] {
        cluster.kill_all().await;
        cluster.node(1).delete_directory();
        cluster.replicator(1).delete_directory();
        let data = cluster.node(1).directory().display().to_string();
        let restore = [
            "archive",
            "restore",
            "--from",
            &url,
            "--at",
            target,
            "--data-dir",
            &data,
            "--id",
            "1",
            "--yes",
        ];
        cluster.raftctl(&restore).await.expect(0, &[]);
        cluster.start_all();
        cluster.wait_until_ready().await;
        assert_eq!(cluster.status(1).await.unwrap().feature_level, level);
    }
}

/// Each submission also has an operation for `steps`, which must be absent after the rollback.
async fn schedules_are_rejected(cluster: &TestCluster) {
    let client = cluster.client(Options {
        timeout: WAIT_TIMEOUT,
        ..Options::default()
    });
    let step = || NewOperation::new("put step early").subject("steps");
    for submission in [
        Append::new([step()]).set_schedule("next", Duration::ZERO, step()),
        Append::new([step()]).cancel_schedule("steps", "next"),
    ] {
        let error = client.append(submission).await.unwrap_err();
        assert!(
            matches!(&error, AppendError::FeatureUnavailable(why) if why.contains("feature level 6")),
            "{error:?}"
        );
    }
}

/// The cluster stays at its feature level, so each version has to read everything that the other writes, snapshots included.
async fn upgrade_and_roll_back(cluster: &mut TestCluster, release: &ReleasedBinaries) {
    let names = ["raft-node", "raft-replicator"];
    let old = names.map(|name| release.path(name));
    let load = start_load(cluster).await;

    let mut steps = String::new();
    let new = names.map(binaries::path);
    for version in [new, [&*old[0], &*old[1]]] {
        for member in cluster.numbers() {
            cluster.make_leader(member).await;
            let step = format!("put step {}", steps.lines().count());
            let submit = ["submit", "--subject", "steps", "--wait-for", "executed", &step];
            cluster.raftctl(&submit).await.expect(0, &[]);
            steps += &format!("{step}\n");
            let mut node = ClusterClient::new(api::channel(cluster.address(member)));
            api::call(node.take_snapshot(TakeSnapshotRequest::default()))
                .await
                .unwrap();
            install(cluster, &load, member, version).await;
        }
        if version == new {
            Box::pin(schedules_are_rejected(cluster)).await;
        }
    }

    check(cluster, load.finish().await).await;
    let read = cluster
        .raftctl(&["watch", "--subject", "steps", "-o", "raw"])
        .await;
    assert_eq!(read.expect(0, &[]).text().trim_end(), steps.trim_end());
}

#[test_support::test]
async fn consumers_work_once_the_level_is_raised_from_3_under_load() {
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_2);
    let names = ["raft-node", "raft-replicator"];
    let old = names.map(|name| release.path(name));
    let new = names.map(binaries::path);
    let (mut cluster, _machines) = start(&release).await;
    let load = start_load(&cluster).await;
    let leader = cluster.leader().await;
    let [first, second] = cluster.others(&[leader]).try_into().unwrap();

    install(&mut cluster, &load, first, new).await;
    has_no_consumers(&cluster, first, &format!("Node {leader} runs a version")).await;
    cluster.make_leader(first).await;
    for member in [second, leader] {
        install(&mut cluster, &load, member, new).await;
    }
    for node in [first, second] {
        has_no_consumers(&cluster, node, "raises the level in").await;
    }
    // The rejected calls have left nothing that prevents a rollback of their leader.
    install(&mut cluster, &load, first, [&old[0], &old[1]]).await;
    has_no_consumers(&cluster, second, &format!("Node {first} runs a version")).await;
    install(&mut cluster, &load, first, new).await;

    has_no_consumers(&cluster, second, "raises the level in").await;
    let raised = raise(&cluster, second).await.unwrap();
    assert_eq!((raised.previous_level, raised.level), (3, 6));
    let consumer = ConsumerHttpClient::at(&cluster, first, "all")
        .create(json!({"start": "first"}))
        .await;
    let mut delivered = consumer.consume(100).await;
    load.wait_for_acknowledgements(20).await;
    let log = check(&cluster, load.finish().await).await;
    delivered.extend(consumer.consume(log.len() - delivered.len()).await);
    assert_eq!(delivered, log.iter().map(|it| it.index).collect::<Vec<_>>());
}

/// The worker has no name, and knows nothing of leases that outlast their leader.
#[test_support::test]
async fn worker_of_0_3_repeats_nothing_when_a_new_leader_hands_over() {
    const SCRIPT: &str = r#"cd "$0"; echo "$RAFTLOG_SUBJECT" >> began; until [ -e go ]; do sleep 0.05; done"#;
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_3);
    let cluster = TestCluster::start(TestClusterConfig::with_timings("3s..4s", "100ms").of(3)).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "old")
        .create(json!({"start": "first", "lease_timeout": "1h"}))
        .await;
    append_all(&consumer.http, ["a", "a"]).await;
    let directory = cluster.directory().to_str().unwrap();
    let deliver = cluster.with_addresses(&[
        "deliver",
        "old",
        "--attempt-timeout=10m",
        "--",
        "sh",
        "-c",
        SCRIPT,
        directory,
    ]);
    let _worker = TestProcess::spawn("deliver", &release.path("raftctl"), &deliver);
    let began = || fs::read_to_string(cluster.directory().join("began")).map_err(|error| error.to_string());
    eventually("the first attempt", async || began()).await;

    let followers = cluster.others(&[cluster.leader().await]);
    cluster.make_leader(followers[0]).await;
    consumer.wait_for(json!({"pending": 2, "leased": 1})).await;
    fs::write(cluster.directory().join("go"), "").unwrap();
    consumer.wait_for(json!({"pending": 0})).await;
    assert_eq!(began().unwrap(), "a\na\n");
}

/// Waits until a declaration is rejected at this node with these words. It must never succeed.
async fn has_no_consumers(cluster: &TestCluster, node: u32, words: &str) {
    let consumer = ConsumerHttpClient::at(cluster, node, "early");
    eventually(words, async || {
        let problem = consumer.request("PUT", json!({"start": "new"})).await.json(503);
        let detail = problem["detail"].as_str().unwrap();
        let is_it = problem["reason"] == reason::FEATURE_UNAVAILABLE
            && detail.contains("feature level 4")
            && detail.contains(words);
        is_it.then_some(()).ok_or(problem.to_string())
    })
    .await;
}

/// State machines, a watcher and raftctl remain those of the release.
#[test_support::test]
async fn upgrade_rollback_and_raise_lose_nothing() {
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_1);
    let released = |name: &str| release.path(name);
    let old_node = released("raft-node");
    let old_replicator = released("raft-replicator");
    let old = [&*old_node, &*old_replicator];
    let new = ["raft-node", "raft-replicator"].map(binaries::path);
    let (mut cluster, _machines) = start(&release).await;
    let mut watcher = TestProcess::spawn(
        "watch",
        &released("raftctl"),
        &cluster.with_addresses(&["watch", "--follow", "--from", "1", "-o", "raw"]),
    );
    let load = start_load(&cluster).await;

    let last = cluster.leader().await;
    let [first, second] = cluster.others(&[last])[..] else {
        unreachable!()
    };
    install(&mut cluster, &load, first, new).await;
    let words = format!("Node {last} runs a version without a higher level");
    is_unavailable(&cluster, &[first], &words).await;
    cannot_be_raised(&cluster, first, &words).await;
    install(&mut cluster, &load, second, [new[0], old[1]]).await;
    install(&mut cluster, &load, last, new).await;
    let words = format!("the replicator of Node {second} runs a version");
    is_unavailable(&cluster, &[1, 2, 3], &words).await;
    cannot_be_raised(&cluster, last, &words).await;
    install(&mut cluster, &load, second, new).await;
    is_unavailable(&cluster, &[1, 2, 3], "raises the level in 59").await;

    // The member has led as the new version, and has written a snapshot.
    let leader = cluster.leader().await;
    let snapshot = ["snapshot", "save", &released("backup").display().to_string()].map(str::to_owned);
    let only_leader = ["--endpoints".to_owned(), cluster.address(leader).to_string()];
    process::run(&released("raftctl"), &[&only_leader[..], &snapshot].concat(), b"")
        .await
        .expect(0, &[]);
    install(&mut cluster, &load, leader, old).await;
    is_unavailable(
        &cluster,
        &cluster.others(&[leader]),
        &format!("Node {leader} runs a version"),
    )
    .await;
    install(&mut cluster, &load, leader, new).await;
    is_unavailable(&cluster, &[leader], "raises the level in 59").await;
    let raised = raise(&cluster, leader).await.unwrap();
    assert_eq!((raised.previous_level, raised.level), (1, 6));

    let pair = submission(&[("s", "put a 1"), ("t", "put b 2")], &[("s", 0)]);
    assert_eq!(
        append(cluster.address(leader), request([pair])).await.unwrap()[0].error_message,
        ""
    );
    load.wait_for_acknowledgements(20).await;
    let told = load.finish().await;
    let submit = cluster.with_addresses(&[
        "submit",
        "--wait-for",
        "executed",
        "-o",
        "raw",
        "cas b 2 released",
    ]);
    assert_eq!(
        process::run(&released("raftctl"), &submit, b"")
            .await
            .expect(0, &[])
            .text()
            .trim(),
        "ok"
    );
    let log = check(&cluster, told).await;
    watcher.wait_for_line("cas b 2 released").await;
    assert!(
        watcher
            .stdout()
            .iter()
            .take(log.len())
            .map(String::as_bytes)
            .eq(log.iter().map(|it| &it.data[..]))
    );
    let attributes_from = cluster.status(leader).await.unwrap().attributes_from;
    let log = events::log(cluster.replicator_address(leader)).await;
    assert!(
        attributes_from > 1
            && log
                .iter()
                .all(|it| (it.time_micros > 0) == (it.index >= attributes_from))
    );

    is_not_fed(&mut cluster, leader, &old_replicator).await;
}

/// At level 5, a released replicator gets no operations, and its node says so.
async fn is_not_fed(cluster: &mut TestCluster, node: u32, released: &Path) {
    cluster.replicator(node).kill().await;
    cluster.replicator(node).delete_directory();
    cluster.replicator(node).install_from(released);
    cluster.start_all();
    cluster
        .wait_until_unready(node, &["feature level 6", "upgrade the replicator"])
        .await;
    let status = api::call(
        api::operation_log(cluster.replicator_address(node))
            .get_log_status(raftlog_proto::v1::GetLogStatusRequest::default()),
    )
    .await;
    assert_eq!(status.unwrap().commit_index, 0);
}
