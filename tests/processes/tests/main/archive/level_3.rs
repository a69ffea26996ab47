//! Subjects, headers, times, submissions and whole histories on their way through an archive.

use std::fs;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::FinishedProcess;
use raftlog_archive::object::ArchivePosition;
use raftlog_archive::{names, segment};
use serde_json::{Value, json as value};

use super::{archive, json, restore, submit};

/// The operations that a command has printed as JSON.
fn operations(printed: &FinishedProcess) -> Vec<Value> {
    let text = printed.expect(0, &[]).text();
    let parse = |line| {
        let mut operation: Value = serde_json::from_str(line).expect("it is JSON");
        operation
            .as_object_mut()
            .expect("an object")
            .remove("resume_token");
        operation
    };
    text.lines().map(parse).collect()
}

async fn watched(cluster: &TestCluster) -> Vec<Value> {
    operations(&cluster.raftctl(&["watch", "--from=1", "-o", "json"]).await)
}

async fn append(cluster: &TestCluster, flags: &[&str]) -> FinishedProcess {
    cluster.raftctl(&[&["submit"], flags].concat()).await
}

/// Operation 1, the submission of the operations 2 to 4, and operation 5.
async fn append_orders(cluster: &TestCluster) {
    for flags in [
        &["--subject=orders/1", "--header=type=placed", "placed"][..],
        &["--subject=orders/2", "--atomic", "a", "b", "c"],
        &["plain"],
    ] {
        append(cluster, flags).await.expect(0, &[]);
    }
    cluster.wait_until_executed(5).await;
}

async fn dry_run(cluster: &TestCluster, at: &str) -> FinishedProcess {
    let directory = format!("--data-dir={}/unused", cluster.directory().display());
    archive(
        cluster,
        &[
            "restore",
            "--at",
            at,
            &directory,
            "--id=1",
            "--dry-run",
            "-o",
            "json",
        ],
    )
    .await
}

#[test_support::test]
async fn attributes_survive_archive_and_restore_which_ends_with_a_submission() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    append_orders(&cluster).await;
    let original = watched(&cluster).await;
    assert_eq!(
        (&original[0]["subject"], &original[0]["headers"]),
        (&value!("orders/1"), &value!({"type": "placed"}))
    );
    let hash = cluster.status(1).await.expect("it runs").attributes_hash;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    archive(&cluster, &["verify"]).await.expect(0, &["5 operations"]);
    assert_eq!(
        operations(&archive(&cluster, &["read", "-o", "json"]).await),
        original
    );

    let rounded = dry_run(&cluster, "3").await;
    assert_eq!(
        json(rounded.expect(0, &["rounded down to operation 1"]))["index"],
        1
    );
    let time = original[1]["time"].as_str().expect("a time");
    let planned = json(&dry_run(&cluster, time).await);
    assert_eq!((&planned["index"], &planned["time"]), (&value!(4), &value!(time)));

    let file = cluster.directory().join("saved").display().to_string();
    let saved = json(
        &cluster
            .raftctl(&["snapshot", "save", "--state-only", &file, "-o", "json"])
            .await,
    );
    assert_eq!(
        (&saved["time"], &saved["attributes_hash"]),
        (&original[4]["time"], &value!(format!("{hash:016x}")))
    );

    restore(&mut cluster, "5").await;
    cluster.wait_until_ready().await;
    assert_eq!(watched(&cluster).await, original);
    assert_eq!(cluster.status(1).await.expect("it runs").attributes_hash, hash);
    append(&cluster, &["--subject=orders/2", "--unchanged-since=4", "d"])
        .await
        .expect(0, &[]);
}

#[test_support::test]
async fn cluster_that_retains_all_operations_gets_them_back_despite_keep() {
    let options = TestClusterConfig::quick().of(1);
    let mut cluster = TestCluster::start(options).await;
    append_orders(&cluster).await;
    let mut deleted = String::new();
    for round in 1..=3 {
        submit(&cluster, round * 10 - 4..=round * 10 + 5).await;
        cluster.wait_until_executed(round * 10 + 5).await;
        let archived = archive(&cluster, &["--once", "--keep=1ms", "--snapshot-every=1ms"]).await;
        deleted = archived.expect(0, &[]).text();
    }
    assert!(deleted.contains("deleted"), "{deleted}");
    let original = watched(&cluster).await;
    restore(&mut cluster, "35").await;
    cluster.wait_until_ready().await;
    assert_eq!(watched(&cluster).await, original);
    for (subject, since, code) in [("orders/2", "3", 5), ("orders/2", "4", 0), ("orders/3", "0", 0)] {
        let appended = append(
            &cluster,
            &["--subject", subject, "--unchanged-since", since, "next"],
        )
        .await;
        appended.expect(code, &[]);
    }
    cluster.wait_until_executed(37).await;
    cluster
        .replicator(1)
        .process()
        .wait_for_line("Node 1 executes op=<4 bytes> at index=37")
        .await;
    let lines = cluster.replicator(1).process().stdout();
    let executed = lines.iter().filter(|line| line.contains(" executes ")).count();
    assert_eq!(executed, 2, "restored operations count as executed: {lines:?}");
}

/// Writes the object that an archiver without feature level 3 writes for the operations after the first `archived`.
async fn archive_without_attributes(cluster: &TestCluster, archived: usize) {
    let id = cluster.status(1).await.expect("it runs").cluster_id;
    let mut positions = vec![ArchivePosition::default()];
    let mut log = Vec::new();
    for operation in watched(cluster).await {
        let term = operation["term"].as_u64().expect("a term");
        let data = operation["operation"].as_str().expect("text").to_owned();
        let position = segment::next_position(positions[log.len()], term, data.as_bytes());
        positions.push(position);
        log.push(segment::ArchivedOperation {
            position,
            term,
            received: 1,
            data: data.into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        });
    }
    let file = cluster
        .directory()
        .join("archive")
        .join(names::log(id, archived as u64 + 1));
    fs::create_dir_all(file.parent().expect("a directory")).expect("it can be created");
    let object = segment::encode(id, positions[archived], &log[archived..]).expect("there are operations");
    fs::write(file, object).expect("it can be written");
}

#[test_support::test]
async fn operations_of_an_earlier_archiver_are_archived_again_or_restored_with_a_warning() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    append_orders(&cluster).await;
    archive_without_attributes(&cluster, 0).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let original = watched(&cluster).await;
    assert_eq!(
        operations(&archive(&cluster, &["read", "-o", "json"]).await),
        original
    );
    assert_eq!(json(&dry_run(&cluster, "5").await)["warnings"], value!([]));

    append(&cluster, &["--subject=orders/3", "lost subject"])
        .await
        .expect(0, &[]);
    archive_without_attributes(&cluster, 5).await;
    dry_run(&cluster, "6")
        .await
        .expect(0, &["warning: operations from 6 to 6 lack their subject"]);
    restore(&mut cluster, "6").await;
    cluster.wait_until_ready().await;
    append(&cluster, &["--subject=orders/1", "--unchanged-since=1", "paid"])
        .await
        .expect(0, &[]);
    let restored = watched(&cluster).await;
    assert_eq!((&restored[..5], restored.len()), (&original[..], 7));
    assert_eq!(
        (&restored[5]["operation"], &restored[5]["subject"]),
        (&value!("lost subject"), &value!(""))
    );
}
