//! Operations are copied to a local directory, and clusters are restored from it.

mod changes;
mod consumers;
mod delivery;
mod erasure;
mod expiring_state_machine;
mod flags;
mod level_3;
mod level_5;
mod many_headers;
mod queue_pool;
mod repairs;
mod rewinds;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::process::FinishedProcess;
use processes::wait::eventually;
use raftlog_client::{Options as ClientOptions, WaitFor};
use serde_json::Value;

/// The URL of the archive in the directory of a cluster.
fn url(cluster: &TestCluster) -> String {
    format!("file://{}/archive", cluster.directory().display())
}

async fn archive(cluster: &TestCluster, more: &[&str]) -> FinishedProcess {
    let url = url(cluster);
    cluster
        .raftctl(&[&["archive", "--to", &url], more].concat())
        .await
}

fn json(of: &FinishedProcess) -> Value {
    serde_json::from_str(&of.expect(0, &[]).text()).expect("it is JSON")
}

async fn submit(cluster: &TestCluster, numbers: std::ops::RangeInclusive<u64>) {
    let lines: Vec<String> = numbers.map(|number| format!("operation-{number}")).collect();
    let submitted = cluster
        .raftctl_with(&["submit", "--stdin"], lines.join("\n").as_bytes())
        .await;
    submitted.expect(0, &[]);
}

/// Replaces all data of a cluster by a restored node 1, and starts it with its replicator, without waiting for them.
async fn restore(cluster: &mut TestCluster, at: &str) -> Value {
    restore_with(cluster, &["--at", at]).await
}

async fn restore_with(cluster: &mut TestCluster, more: &[&str]) -> Value {
    let directory = lose_all_data(cluster).await;
    let flags = [
        "restore",
        "--data-dir",
        &directory,
        "--id",
        "1",
        "--yes",
        "-o",
        "json",
    ];
    let restored = archive(cluster, &[&flags[..], more].concat()).await;
    cluster.node(1).start();
    cluster.replicator(1).start();
    json(&restored)
}

/// Returns the data directory of node 1.
async fn lose_all_data(cluster: &mut TestCluster) -> String {
    cluster.kill_all().await;
    for node in cluster.numbers() {
        cluster.node(node).delete_directory();
        cluster.replicator(node).delete_directory();
    }
    cluster.node(1).directory().display().to_string()
}

/// Archivers are killed under load, two at a time. The archive has all operations once, and a cluster that is restored from it continues
/// after the target without executing anything again.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn archive_is_complete_after_kills_and_restores_a_cluster() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let url = url(&cluster);
    let load = cluster.load("load", 4, 3);
    for round in 1..=4 {
        let flags = ["archive", "--to", &url, "--flush-interval", "20ms"];
        let mut archivers = ["a", "b"].map(|name| cluster.start_raftctl(name, &flags));
        for archiver in &mut archivers {
            let archived = |line: &str| line.starts_with("archived the operations");
            archiver
                .wait_for_line_after(0, "operations to be archived", archived)
                .await;
        }
        load.wait_for_acknowledgements(round * 50).await;
        for mut archiver in archivers {
            archiver.kill().await;
        }
    }
    load.stop().await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let logs = cluster.settled_logs(&cluster.numbers()).await;
    let original = &logs[&1];
    let last = original.len() as u64;
    let verified = json(&archive(&cluster, &["verify", "-o", "json"]).await);
    assert_eq!(verified["operations"], last, "{verified}");
    let listed = json(&archive(&cluster, &["list", "-o", "json"]).await);
    assert_eq!(
        (&listed["first"], &listed["last"]),
        (&1.into(), &last.into()),
        "{listed}"
    );

    let target = last / 2;
    let restored = restore(&mut cluster, &target.to_string()).await;
    assert_eq!(restored["index"], target);
    cluster.wait_until_nodes_are_ready(&[1]).await;
    let status = cluster.status(1).await.expect("it runs");
    assert_eq!(status.commit_index, target);
    assert_eq!(restored["running_hash"], format!("{:016x}", status.running_hash));
    let next = cluster.submit(1, "the next").await.expect("a majority of one");
    assert_eq!(next.index, target + 1);
    let line = format!("Node 1 executes op=the next at index={}", target + 1);
    cluster.replicator(1).process().wait_for_line(&line).await;
    let lines = cluster.replicator(1).process().stdout();
    let executed = lines.iter().filter(|line| line.contains(" executes ")).count();
    assert_eq!(executed, 1, "restored operations count as executed: {lines:?}");
    let mut readable = cluster.settled_logs(&[1]).await.remove(&1).expect("node 1");
    readable.pop();
    assert_eq!(readable, original[..original.len() / 2]);

    // The new cluster has a directory of its own, which refers to its parent.
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let listed = archive(&cluster, &["list", "-o", "json"]).await;
    let listed = listed.expect(0, &[]).text();
    let views: Vec<Value> = listed
        .lines()
        .map(|line| serde_json::from_str(line).expect("it is JSON"))
        .collect();
    let child = views
        .iter()
        .find(|view| view["cluster"] == restored["cluster_id"])
        .expect("the new cluster");
    assert_eq!(child["parent_index"], target, "{listed}");
    archive(&cluster, &["verify"]).await.expect(0, &["intact"]);
}

/// A state machine gets a snapshot and the operations after it, up to the target.
#[test_support::test]
async fn state_machine_is_restored_to_any_operation() {
    let mut options = TestClusterConfig::quick().of(1);
    let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
    let mut cluster = TestCluster::start(options).await;
    machines.start_all();
    let session = cluster
        .client(ClientOptions::default())
        .session("writer", 1)
        .expect("a session");
    for number in 1..=60 {
        let put = session
            .submit_and_wait(format!("put n {number}"), WaitFor::Executed)
            .await;
        put.expect("it is executed");
        if number == 30 {
            archive(&cluster, &["--once"]).await.expect(0, &[]);
        }
    }
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let directory = cluster.directory().join("erased");
    let flags = [
        "restore",
        "--erase-index=7",
        "--id=1",
        "--yes",
        &format!("--data-dir={}", directory.display()),
    ];
    archive(&cluster, &flags)
        .await
        .expect(1, &["cannot erase", "state machine"]);
    assert!(!directory.exists());
    for target in [47, 12, 30] {
        machines.of(1).kill().await;
        machines.of(1).delete_directory();
        restore(&mut cluster, &target.to_string()).await;
        machines.start_all();
        cluster.wait_until_nodes_are_ready(&[1]).await;
        let client = cluster.client(ClientOptions::default());
        eventually("the state machine to answer", async || {
            let response = client
                .query("get n", false)
                .await
                .map_err(|error| error.to_string())?;
            let expected = format!("value {target}");
            (response.result == expected)
                .then_some(())
                .ok_or(format!("{response:?}"))
        })
        .await;
    }
}

#[test_support::test]
async fn archive_commands_refuse_unusable_input() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    archive(&cluster, &["list"])
        .await
        .expect(1, &["no such directory"]);
    submit(&cluster, 1..=5).await;
    cluster.raftctl(&["archive"]).await.expect(2, &["--to file:///"]);
    let other = cluster.raftctl(&["archive", "--to", "relative/path"]).await;
    other.expect(2, &["file:///"]);
    let archived = archive(&cluster, &["--once"]).await;
    assert!(
        archived
            .expect(0, &[])
            .text()
            .contains("archived the operations up to 5\n")
    );
    let directory = cluster.directory().join("restored").display().to_string();
    let undone = archive(&cluster, &["restore", "--data-dir", &directory, "--id", "1"]).await;
    undone.expect(2, &["was not created", "--yes"]);
    let flags = ["--data-dir", &directory, "--id", "1", "--yes"];
    for (at, words) in [
        ("6", "cannot restore operation 6"),
        ("2001-01-01T00:00:00Z", "no operation"),
    ] {
        let restored = archive(&cluster, &[&["restore", "--at", at], &flags[..]].concat()).await;
        restored.expect(1, &[words, "archive list"]);
    }
    let clusters = std::fs::read_dir(cluster.directory().join("archive")).expect("it exists");
    let own = clusters
        .map(|entry| entry.expect("an entry").path())
        .find(|path| path.is_dir());
    let segment = own
        .expect("a directory of the cluster")
        .join("level3/log/00000000000000000001");
    let mut bytes = std::fs::read(&segment).expect("it was written");
    *bytes.last_mut().expect("it is not empty") ^= 1;
    std::fs::write(&segment, bytes).expect("it can be changed");
    let named = "log/00000000000000000001";
    archive(&cluster, &["verify"])
        .await
        .expect(1, &[named, "corrupt"]);
    let restored = archive(&cluster, &[&["restore"], &flags[..]].concat()).await;
    restored.expect(1, &[named, "corrupt"]);
    assert!(!std::path::Path::new(&directory).exists());
}

/// The archiver runs from before the first operation until after a restore to an earlier operation.
#[test_support::test]
async fn archiver_follows_a_cluster_from_its_start_through_a_restore() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let nowhere = format!("file://{}", cluster.directory().display());
    cluster
        .raftctl(&["archive", "verify", &nowhere])
        .await
        .expect(1, &["no archive"]);
    for command in ["--once", "list", "verify"] {
        archive(&cluster, &[command]).await.expect(0, &[]);
    }
    let mut archiver = cluster.start_raftctl(
        "archiver",
        &["archive", "--to", &url(&cluster), "--flush-interval=20ms"],
    );
    submit(&cluster, 1..=40).await;
    archiver.wait_for_line("archived the operations up to 40").await;
    archiver
        .wait_for_line_after(0, "a snapshot", |line| line.starts_with("archived a snapshot"))
        .await;
    let read = archive(&cluster, &["read", "--first=7", "--last=8", "-o", "raw"]).await;
    assert_eq!(read.expect(0, &[]).text(), "operation-7\noperation-8\n");
    archive(&cluster, &["read", "--first=41"])
        .await
        .expect(1, &["archive list"]);

    let restored = restore(&mut cluster, "7").await;
    cluster.wait_until_ready().await;
    let id = restored["cluster_id"].as_str().expect("an ID");
    let directory = format!("--data-dir={}/again", cluster.directory().display());
    let flags = [
        "restore",
        "--cluster",
        id,
        "--at=2999-01-01T00:00:00Z",
        &directory,
        "--id=1",
        "--dry-run",
        "-o",
        "json",
    ];
    eventually("the archive of the new cluster", async || {
        let planned = archive(&cluster, &flags).await;
        let is_complete = planned.code == 0 && json(&planned)["index"] == 7;
        is_complete.then_some(()).ok_or(planned.stderr.join(" "))
    })
    .await;
    archive(&cluster, &["verify"]).await.expect(0, &[]);
}

/// The operations up to a snapshot do not wait for the flush interval.
#[test_support::test]
async fn archive_is_restorable_after_a_kill_at_its_first_snapshot() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    submit(&cluster, 1..=5).await;
    cluster.wait_until_executed(5).await;
    let mut archiver = cluster.start_raftctl(
        "archiver",
        &["archive", "--to", &url(&cluster), "--flush-interval=1h"],
    );
    archiver
        .wait_for_line("archived a snapshot after operation 5")
        .await;
    cluster.kill_all().await;
    archiver.kill().await;
    let listed = json(&archive(&cluster, &["list", "-o", "json"]).await);
    assert_eq!(
        (&listed["restorable_from"], &listed["restorable_to"]),
        (&1.into(), &5.into())
    );

    let id = listed["cluster"].as_str().expect("an ID");
    let snapshots = cluster.directory().join("archive").join(id).join("snapshots");
    std::fs::remove_dir_all(snapshots).expect("it can be deleted");
    let verified = archive(&cluster, &["verify"]).await;
    verified.expect(1, &["cannot be restored", "no object is corrupt"]);
}

/// The replicator keeps its directory, so the log of the recovered cluster continues at the same address.
#[test_support::test]
async fn recovered_cluster_is_archived_in_its_own_directory() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    submit(&cluster, 1..=5).await;
    cluster.wait_until_executed(5).await;
    let mut archiver = cluster.start_raftctl(
        "archiver",
        &["archive", "--to", &url(&cluster), "--flush-interval=20ms"],
    );
    archiver
        .wait_for_line("archived a snapshot after operation 5")
        .await;
    cluster.node(1).kill().await;
    let directory = format!("--data-dir={}", cluster.node(1).directory().display());
    let flags = ["recover", &directory, "--as-single-voter", "--yes"];
    processes::process::run(processes::binaries::path("raft-node"), &flags, &[])
        .await
        .expect(0, &[]);
    cluster.node(1).start();
    cluster.wait_until_ready().await;
    submit(&cluster, 6..=9).await;
    let views = eventually("both clusters to be restorable", async || {
        let listed = archive(&cluster, &["list", "-o", "json"]).await.text();
        let mut views: Vec<Value> = listed
            .lines()
            .map(|line| serde_json::from_str(line).expect("it is JSON"))
            .collect();
        views.sort_by_key(|view| view["last"].as_u64());
        let ends = views.iter().map(|view| view["restorable_to"].as_u64());
        ends.eq([Some(5), Some(9)]).then_some(views).ok_or(listed)
    })
    .await;
    assert_eq!(
        (&views[1]["parent_cluster"], &views[1]["parent_index"]),
        (&views[0]["cluster"], &5.into())
    );
    for view in views {
        let id = view["cluster"].as_str().expect("an ID");
        for at in [&view["restorable_from"], &view["restorable_to"]] {
            let flags = [
                "restore",
                "--cluster",
                id,
                &format!("--at={at}"),
                &format!("{directory}-{id}-{at}"),
                "--id=1",
                "--yes",
            ];
            archive(&cluster, &flags).await.expect(0, &[]);
        }
    }
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_restore_to_a_full_disk_leaves_no_identity() {
    let volume = processes::volume::TestVolume::mount(16);
    let (cluster, _machines) = archive_large_state().await;
    let directory = volume.path().join("node");
    let flags = [
        "restore",
        &format!("--data-dir={}", directory.display()),
        "--id=1",
        "--yes",
    ];
    archive(&cluster, &flags).await.expect(1, &["incomplete"]);
    assert!(!directory.join("identity").exists());
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn large_state_is_restored() {
    let (mut cluster, mut machines) = archive_large_state().await;
    machines.of(1).kill().await;
    machines.of(1).delete_directory();
    restore(&mut cluster, "39").await;
    machines.start_all();
    cluster.wait_until_executed(39).await;
    let count = cluster
        .client(ClientOptions::default())
        .query("count", false)
        .await;
    assert_eq!(count.expect("an answer").result, "39");
}

/// Snapshot and log each have several objects and many writes.
async fn archive_large_state() -> (TestCluster, StateMachineProcesses) {
    let mut options = TestClusterConfig::quick().of(1);
    let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
    machines.start_all();
    let cluster = TestCluster::start(options).await;
    for number in 1..=40 {
        cluster
            .submit(1, format!("put {number} {}", "x".repeat(1_000_000)))
            .await
            .expect("it is committed");
        if number % 20 == 0 {
            cluster.wait_until_executed(number).await;
            archive(&cluster, &["--once"]).await.expect(0, &[]);
        }
    }
    (cluster, machines)
}
