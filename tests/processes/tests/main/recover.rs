//! Recovery after the permanent loss of a majority.

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::seed;
use raftlog_proto::v1::Role;
use rand::RngExt as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

pub(crate) async fn recover(directory: &Path, more: &[&str]) -> FinishedProcess {
    let directory = directory.display().to_string();
    let arguments = [&["recover", "--data-dir", &directory][..], more].concat();
    process::run(binaries::path("raft-node"), &arguments, b"").await
}

/// Returns the term and the index of a directory's last entry, as `recover` prints them.
async fn last_entry(directory: &Path) -> (u64, u64) {
    let told = recover(directory, &["--as-single-voter"]).await;
    let text = told.expect(2, &["left as it is", "--yes"]).text();
    let position = text
        .split("the last entry is ")
        .nth(1)
        .expect("it prints the last entry");
    let numbers: Vec<u64> = position
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|number| number.parse().ok())
        .collect();
    (numbers[1], numbers[0])
}

/// Three of five nodes lose their disks. The survivor with the longer log continues alone, and serves clients at once.
/// The other four nodes start empty and are added. Operation indexes continue without a gap, and all replicators have
/// the same log.
#[test_support::test]
async fn a_survivor_recovers_the_cluster_after_the_loss_of_a_majority() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick()).await;
    let load = cluster.load("before", 8, 3);
    load.wait_for_acknowledgements(200).await;
    let before = load.stop().await;
    let leader = cluster.leader().await;
    let left = [leader, cluster.others(&[leader])[0]];
    let lost = cluster.others(&left);
    for &node in &lost {
        cluster.node(node).kill().await;
    }
    let running = recover(cluster.node(left[0]).directory(), &["--as-single-voter", "--yes"]).await;
    running.expect(1, &["is in use by process"]);
    for node in left {
        cluster.node(node).kill().await;
    }
    let positions = [
        last_entry(cluster.node(left[0]).directory()).await,
        last_entry(cluster.node(left[1]).directory()).await,
    ];
    let survivor = if positions[0] >= positions[1] {
        left[0]
    } else {
        left[1]
    };
    let directory = cluster.node(survivor).directory().to_owned();
    recover(&directory, &[]).await.expect(2, &["--as-single-voter"]);
    let file = cluster.directory().join("report.json");
    let report = format!("--report={}", file.display());
    let reported = recover(&directory, &["--as-single-voter", "--dry-run", &report]).await;
    let text = reported.expect(0, &[]).text();
    let report: serde_json::Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    let last = format!(
        "the last entry is {} of term {}.",
        report["last_log_index"], report["last_term"]
    );
    assert!(
        text.contains(&last) && report["node"] == survivor,
        "{report}: {text}"
    );
    assert!(
        text.contains("May be lost") && text.contains("Nothing was changed"),
        "{text}"
    );
    let done = recover(&directory, &["--as-single-voter", "--yes"]).await;
    let text = done.expect(0, &[]).text();
    for words in [
        "May be lost",
        "Forgotten",
        "Left behind",
        "is the only voter of cluster",
        "member add",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
    cluster.node(survivor).start();
    cluster.wait_until_nodes_are_ready(&[survivor]).await;
    let status = cluster.status(survivor).await.expect("it runs");
    let first = cluster
        .submit(survivor, "after the disaster")
        .await
        .expect("a majority of one");
    assert_eq!(first.index, status.commit_index + 1, "operation indexes continue");

    for node in cluster.others(&[survivor]) {
        cluster.node(node).delete_directory();
        cluster.node(node).start();
        cluster.wait_until_unready(node, &["does not list member"]).await;
        let address = format!("127.0.0.1:{}", cluster.port(node));
        cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
        cluster.wait_until_nodes_are_ready(&[node]).await;
        cluster.promote(node).await;
    }
    cluster.wait_until_ready().await;
    for node in cluster.numbers() {
        let outputs = cluster.replicator(node).outputs().concat();
        let adopted = |line: &String| line.contains("which was recovered from cluster");
        assert_eq!(
            outputs.iter().filter(|line| adopted(line)).count(),
            1,
            "replicator {node}"
        );
    }
    let load = cluster.load("after", 8, 4);
    load.wait_for_acknowledgements(200).await;
    let after = load.stop().await;
    let logs = cluster.settled_logs(&cluster.numbers()).await;
    assert_eq!(processes::history::check(&after, &logs), Ok(()));
    // The last leader was a survivor, so all acknowledged operations are in the log.
    assert_eq!(processes::history::check(&before, &logs), Ok(()));
    // The new voters count.
    cluster.node(survivor).kill().await;
    let rest = cluster.others(&[survivor]);
    cluster.leader_among(&rest).await;
    cluster
        .submit(rest[0], "without the survivor")
        .await
        .expect("four of five");
}

/// Replaces `to` by a copy of the files in `from`.
pub(crate) fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir_all(to).expect("a directory can be made");
    for entry in fs::read_dir(from).expect("a directory can be read") {
        let entry = entry.expect("an entry");
        fs::copy(entry.path(), to.join(entry.file_name())).expect("a file can be copied");
    }
}

/// After a kill at any moment, `recover` has left either the directory of the old member or that of the new member, and
/// another `recover` completes it.
#[test_support::test]
async fn a_killed_recover_can_be_repeated() {
    let (_, mut random) = seed::announce("recover::a_killed_recover_can_be_repeated");
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    for number in 1..=20 {
        cluster.submit(1, format!("{number}")).await.expect("a leader");
    }
    let before = cluster.status(1).await.expect("it runs").cluster_id;
    cluster.settled_logs(&[1, 2, 3]).await;
    cluster.kill_all().await;
    let directory = cluster.node(1).directory().to_owned();
    let pristine = cluster.directory().join("pristine");
    copy(&directory, &pristine);
    let data_dir = directory.display().to_string();
    let arguments = ["recover", "--data-dir", &data_dir, "--as-single-voter", "--yes"];
    let mut seen = [0, 0];
    for round in 0..12 {
        copy(&pristine, &directory);
        let mut killed = TestProcess::spawn("recover", binaries::path("raft-node"), &arguments);
        tokio::time::sleep(Duration::from_micros(random.random_range(0..60_000))).await;
        killed.kill().await;
        let identity = fs::read_to_string(directory.join("identity")).expect("it has an identity");
        let is_recovered = identity.contains("recovered = ");
        seen[usize::from(is_recovered)] += 1;
        // In every other round, `recover` runs again, which completes it. Otherwise the node starts with the directory as
        // it is.
        if round % 2 == 0 {
            let again = recover(&directory, &["--as-single-voter", "--yes"]).await;
            let text = again.expect(0, &[]).text();
            assert_eq!(text.contains("was recovered already"), is_recovered, "{text}");
        }
        let alone = is_recovered || round % 2 == 0;
        cluster.node(1).start();
        let status = cluster
            .wait_for(1, "the status of the node", |status| {
                !alone || status.role() == Role::Leader
            })
            .await;
        assert_eq!(status.last_index, 20, "round {round}");
        assert_eq!(status.cluster_id == before, !alone, "round {round}");
        cluster.node(1).kill().await;
    }
    println!(
        "killed before it was recovered: {}, and after: {}",
        seen[0], seen[1]
    );
}
