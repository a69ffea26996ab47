//! Snapshot files: saved from a running cluster, and restored after the loss of all nodes.

use std::fs;
use std::path::Path;

use processes::api;
use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::history::ObservedReplicatorOperation;
use processes::process::{self, FinishedProcess};
use processes::volume::TestVolume;
use processes::wait::eventually;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::running_hash;
use serde_json::Value;

/// Part of the reason on `/readyz` while a node waits to be added.
const NOT_LISTED: &[&str] = &["does not list member"];

async fn snapshot(cluster: &TestCluster, command: &str, file: &Path, more: &[&str]) -> FinishedProcess {
    let file = file.display().to_string();
    let mut arguments = [&["snapshot", command, &file], more].concat();
    if command == "save" {
        arguments.push("--state-only");
    }
    cluster.raftctl(&arguments).await
}

/// Saves a snapshot, and returns the output of raftctl.
async fn save(cluster: &TestCluster, file: &Path) -> Value {
    let saved = snapshot(cluster, "save", file, &["-o", "json"]).await;
    serde_json::from_str(&saved.expect(0, &[]).text()).expect("it is JSON")
}

fn number(of: &Value, field: &str) -> u64 {
    of[field].as_u64().unwrap_or_else(|| panic!("{field} of {of}"))
}

/// Restores the data directory of a node from a file, and returns the output of raftctl.
async fn restore(cluster: &mut TestCluster, file: &Path, node: u32, more: &[&str]) -> FinishedProcess {
    let directory = cluster.node(node).directory().display().to_string();
    let id = node.to_string();
    let flags = ["--data-dir", &directory, "--id", &id];
    snapshot(cluster, "restore", file, &[&flags[..], more].concat()).await
}

/// Starts a node with an empty directory, and adds it to the cluster.
async fn add(cluster: &mut TestCluster, node: u32) {
    cluster.node(node).start();
    cluster.wait_until_unready(node, NOT_LISTED).await;
    let address = format!("127.0.0.1:{}", cluster.port(node));
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
}

fn hash_of(log: &[ObservedReplicatorOperation]) -> String {
    let hash = log.iter().fold(0, |before, logged| {
        running_hash(
            before,
            OperationIndex(logged.index),
            Term(logged.term),
            &logged.data,
        )
    });
    format!("{hash:016x}")
}

/// Three nodes lose their disks. The cluster continues from a snapshot that was saved under load, first with one voter
/// and then with three. Replicators that lost their directories, too, start from the snapshot. Replicators that have
/// executed later operations discard them.
#[test_support::test]
async fn a_cluster_that_lost_all_nodes_is_restored_from_a_snapshot() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let in_session = |port| api::submit_in_session(port, "a session", 1, "in a session");
    let first = in_session(cluster.port(1)).await.expect("a leader").index;
    let load = cluster.load("before", 8, 6);
    load.wait_for_acknowledgements(200).await;
    let file = cluster.directory().join("backup");
    let saved = save(&cluster, &file).await;
    let index = number(&saved, "index");
    load.wait_for_acknowledgements(200).await;
    load.stop().await;
    let before = cluster
        .settled_logs(&cluster.numbers())
        .await
        .remove(&1)
        .expect("its log");
    let kept = usize::try_from(index).expect("an index");
    assert_eq!(saved["running_hash"], hash_of(&before[..kept]));
    assert_eq!(saved["members"].as_array().map(Vec::len), Some(3));
    assert!(number(&saved, "sessions") >= 8 && saved["crc_valid"] == true);

    cluster.kill_all().await;
    for node in cluster.numbers() {
        cluster.node(node).delete_directory();
    }
    for node in [1, 2] {
        cluster.replicator(node).delete_directory();
    }
    let described = restore(&mut cluster, &file, 1, &["--dry-run"]).await;
    let text = described.expect(0, &[]).text();
    assert!(
        text.contains("Lost: ") && text.contains("Nothing was changed"),
        "{text}"
    );
    let undone = restore(&mut cluster, &file, 1, &[]).await;
    undone.expect(2, &["was not created", "--yes"]);
    assert!(undone.text().contains("Lost: every operation after index"));
    assert!(
        !cluster.node(1).directory().exists(),
        "without --yes, no directory is created"
    );
    let done = restore(&mut cluster, &file, 1, &["--yes"]).await;
    let told = done.expect(0, &[]).text();
    for words in ["Lost", "Forgotten", "Left behind", "To be done"] {
        assert!(told.contains(words), "{words}: {told}");
    }
    let again = restore(&mut cluster, &file, 1, &["--yes"]).await;
    again.expect(1, &["is not empty"]);

    cluster.node(1).start();
    cluster.replicator(1).start();
    cluster.wait_until_nodes_are_ready(&[1]).await;
    let status = cluster.status(1).await.expect("it runs");
    assert_eq!(status.commit_index, index);
    assert_eq!(format!("{:016x}", status.running_hash), saved["running_hash"]);
    let next = cluster.submit(1, "after the disaster").await;
    assert_eq!(next.expect("a majority of one").index, index + 1);
    let again = in_session(cluster.port(1)).await.expect("a majority of one");
    assert!(
        first <= index && again.index == index + 2,
        "sessions are forgotten"
    );

    for node in 2..=3 {
        cluster.replicator(node).start();
        add(&mut cluster, node).await;
        if node == 3 {
            let replicator = cluster.replicator(node).process();
            let ended = replicator.wait().await;
            let why = replicator.stderr().join(" ");
            assert!(
                !ended.success() && why.contains("is lost to the cluster"),
                "{why}"
            );
            cluster.replicator(node).start();
        }
        cluster.wait_until_nodes_are_ready(&[node]).await;
        cluster.promote(node).await;
    }
    cluster.wait_until_ready().await;
    let load = cluster.load("after", 8, 7);
    load.wait_for_acknowledgements(200).await;
    let after = load.stop().await;
    let leader = cluster.leader().await;
    let end = cluster.status(leader).await.expect("it runs").commit_index;
    for node in cluster.numbers() {
        let at = cluster.replicator_address(node);
        eventually("a replicator to have the later operations", async || {
            let held = api::read_from(&mut api::operation_log(at), index + 1).await;
            let held = held.map_err(|status| status.to_string())?;
            if held.last().map(|last| last.index) != Some(end) {
                return Err(format!("{} operations", held.len()));
            }
            assert!(held.iter().map(|logged| logged.index).eq(index + 1..=end));
            assert_eq!(held[0].data, "after the disaster".as_bytes());
            for told in &after {
                let at = usize::try_from(told.index - index - 1).expect("an index");
                assert_eq!(held[at].data, told.data, "index {}", told.index);
            }
            Ok(())
        })
        .await;
    }
    cluster.raftctl(&["verify"]).await.expect(0, &[]);
}

/// Replicators whose last operation is that of the snapshot keep their logs, and continue after it.
#[test_support::test]
async fn replicators_at_the_index_of_the_snapshot_keep_their_logs() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    for number in 1..=20 {
        cluster.submit(1, format!("{number}")).await.expect("a leader");
    }
    let before = cluster
        .settled_logs(&[1, 2, 3])
        .await
        .remove(&1)
        .expect("its log");
    let file = cluster.directory().join("backup");
    let saved = save(&cluster, &file).await;
    assert_eq!(number(&saved, "index"), 20);
    let again = save(&cluster, &file).await;
    assert_eq!(again["crc"], saved["crc"], "nothing was executed since");
    cluster.kill_all().await;
    for node in [1, 2, 3] {
        cluster.node(node).delete_directory();
    }
    restore(&mut cluster, &file, 2, &["--yes"]).await.expect(0, &[]);
    cluster.node(2).start();
    cluster.replicator(2).start();
    cluster.wait_until_nodes_are_ready(&[2]).await;
    for node in [1, 3] {
        cluster.replicator(node).start();
        add(&mut cluster, node).await;
        cluster.wait_until_nodes_are_ready(&[node]).await;
        cluster.promote(node).await;
    }
    cluster.submit(3, "the next").await.expect("a leader");
    for (node, log) in cluster.settled_logs(&[1, 2, 3]).await {
        assert_eq!(log[..20], before[..], "replicator {node}");
        assert_eq!((log.len(), log[20].index), (21, 21));
    }
}

#[test_support::test]
async fn an_invalid_snapshot_file_is_refused_in_one_line() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let file = cluster.directory().join("backup");
    snapshot(&cluster, "save", &file, &["--timeout", "1s"])
        .await
        .expect(1, &["executed no operation"]);
    cluster.submit(1, "one").await.expect("a leader");
    cluster.settled_logs(&[1]).await;
    save(&cluster, &file).await;
    // Snapshots in a data directory have the same format.
    let own = fs::read_dir(cluster.node(1).directory()).expect("a directory");
    let own = own
        .map(|entry| entry.expect("an entry").path())
        .find(|path| path.display().to_string().contains("snapshot-"))
        .expect("it took a snapshot");
    let inspected = snapshot(&cluster, "inspect", &own, &["-o", "json"]).await;
    assert!(inspected.expect(0, &[]).text().contains("\"index\":1,"));

    let whole = fs::read(&file).expect("it was saved");
    let bad = cluster.directory().join("bad");
    let flipped = |at: usize| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        bytes
    };
    for (content, words) in [
        (whole[..whole.len() - 1].to_vec(), "cut short"),
        (whole[..300].to_vec(), "corrupt at offset"),
        (flipped(20), "corrupt at offset"),
        (flipped(whole.len() - 1), "corrupt at offset"),
        (b"a list of things to do".to_vec(), "is not a snapshot"),
        (Vec::new(), "is not a snapshot"),
    ] {
        fs::write(&bad, &content).expect("it can be written");
        let inspected = snapshot(&cluster, "inspect", &bad, &[]).await;
        assert_eq!(inspected.expect(1, &[words, "bad"]).stderr.len(), 1);
        let directory = cluster.directory().join("restored").display().to_string();
        let flags = ["--data-dir", &directory, "--id", "1", "--yes"];
        let restored = snapshot(&cluster, "restore", &bad, &flags).await;
        assert_eq!(restored.expect(1, &[words, "bad"]).stderr.len(), 1);
        assert!(!Path::new(&directory).exists());
    }
    let directory = cluster.directory().join("restored").display().to_string();
    let flags = ["--data-dir", &directory, "--id", "7", "--yes"];
    let unknown = snapshot(&cluster, "restore", &file, &flags).await;
    unknown.expect(2, &["has no address of node 7", "--peer-address"]);
    cluster.kill_all().await;
    snapshot(&cluster, "save", &file, &["--timeout", "1s"])
        .await
        .expect(3, &["no node answered"]);
    assert_eq!(fs::read(&file).expect("it stands"), whole);
}

#[test_support::test]
async fn a_full_disk_leaves_the_previous_snapshot_file() {
    let volume = TestVolume::mount(4);
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    // A hundred sessions make the snapshot larger than the remaining space.
    for session in 0..100 {
        let client = format!("session-{session}-{}", "x".repeat(200));
        let submitted = api::submit_in_session(cluster.port(1), &client, 1, "op").await;
        submitted.expect("a leader");
    }
    cluster.settled_logs(&[1]).await;
    let file = volume.path().join("backup");
    fs::write(&file, "the previous file").expect("there is room");
    for spare in [16 << 10, 0] {
        volume.fill(spare);
        snapshot(&cluster, "save", &file, &[])
            .await
            .expect(1, &["cannot save", "No space left", "nothing was saved"]);
        let names: Vec<_> = fs::read_dir(volume.path())
            .expect("it is a directory")
            .map(|entry| entry.expect("an entry").file_name())
            .collect();
        assert_eq!(names.len(), 2, "the previous file and the ballast: {names:?}");
        assert_eq!(fs::read(&file).expect("it stands"), b"the previous file");
    }
    volume.free_space();
    assert_eq!(number(&save(&cluster, &file).await, "index"), 100);
}

/// A device was once replaced by a file of the same name.
#[test_support::test]
async fn a_backup_replaces_only_regular_files() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster.submit(1, "one").await.expect("a leader");
    cluster.settled_logs(&[1]).await;
    let link = cluster.directory().join("link");
    std::os::unix::fs::symlink("elsewhere", &link).expect("nothing has the name");
    for there in [link.as_path(), cluster.directory()] {
        let saved = snapshot(&cluster, "save", there, &[]).await;
        saved.expect(1, &["is not a regular file"]);
    }
    assert!(link.is_symlink());
}

#[test_support::test]
async fn save_and_inspect_print_the_same_in_every_format() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster.submit(1, "one").await.expect("a leader");
    cluster.settled_logs(&[1]).await;
    let file = cluster.directory().join("backup").display().to_string();
    for (format, words) in [
        ("table", "operations      1 to 1, the last of term"),
        ("table", "content         no operations, and no state"),
        ("yaml", "crc_valid: true"),
        ("raw", "1"),
    ] {
        let saved = cluster
            .raftctl(&["-o", format, "snapshot", "save", "--state-only", &file])
            .await;
        assert!(saved.expect(0, &[]).text().contains(words), "{}", saved.text());
        let inspect = ["-o", format, "snapshot", "inspect", &file];
        let inspected = process::run(binaries::path("raftctl"), &inspect, b"").await;
        assert_eq!(inspected.expect(0, &[]).text(), saved.text());
    }

    let printed = cluster.raftctl(&["snapshot", "save", "--state-only", "-"]).await;
    fs::write(&file, &printed.expect(0, &[]).stdout).expect("the directory can be written");
    let inspected = cluster
        .raftctl(&["-o", "raw", "snapshot", "inspect", &file])
        .await;
    assert_eq!(inspected.expect(0, &[]).text(), "1\n");
    let full = cluster
        .raftctl_to_a_full_disk(&["snapshot", "save", "--state-only", "-"])
        .await;
    full.expect(1, &["No space left", "delete the incomplete output"]);
}
