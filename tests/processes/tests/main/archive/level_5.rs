//! Feature level 5: compressed segments, and restores that give the history to the replicator.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::events;
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::orders::SampleOrderEvent;
use processes::process::{self, FinishedProcess};
use processes::released::{ReleasedBinaries, upgrade_at_once};
use processes::volume::{self, TestVolume};
use processes::wait::eventually;
use raftlog_client::{Append, Options as ClientOptions};
use raftlog_proto::v1::LoggedOperation;
use serde_json::{Value, json as value};

use super::{archive, json, lose_all_data, url};
use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::TestHttpClient;

/// Appends these events as one submission, and returns the length of their data.
async fn append_orders(cluster: &TestCluster, numbers: Range<u64>) -> u64 {
    let events: Vec<_> = numbers.clone().map(SampleOrderEvent::new).collect();
    let bytes = events.iter().map(|event| event.data.len() as u64).sum();
    let append = Append::new(events.into_iter().map(SampleOrderEvent::into_operation));
    cluster
        .client(ClientOptions::default())
        .append(append)
        .await
        .unwrap();
    cluster.wait_until_executed(numbers.end).await;
    bytes
}

/// The directory with the segments of the running cluster.
async fn segments(cluster: &TestCluster) -> PathBuf {
    let id = cluster.status(1).await.unwrap().cluster_id;
    cluster.directory().join(format!("archive/{id:016x}/level3/log"))
}

/// The operations from `first` on, without their resume tokens, which name the cluster.
async fn history(cluster: &TestCluster, node: u32, first: u64) -> Vec<LoggedOperation> {
    let request = raftlog_proto::v1::ReadRequest {
        from_index: first,
        ..Default::default()
    };
    let mut client = processes::api::operation_log(cluster.replicator_address(node));
    let (mut log, _) = eventually("the history", async || {
        events::read(&mut client, request.clone())
            .await
            .map_err(|status| status.to_string())
    })
    .await;
    for operation in &mut log {
        operation.resume_token.clear();
    }
    log
}

async fn restore_both(cluster: &mut TestCluster, more: &[&str]) -> FinishedProcess {
    let node = format!("--data-dir={}", cluster.node(1).directory().display());
    let replicator = format!(
        "--replicator-data-dir={}",
        cluster.replicator(1).directory().display()
    );
    let flags = ["restore", &node, &replicator, "--id=1", "--yes", "--output=json"];
    archive(cluster, &[&flags, more].concat()).await
}

async fn add_member(cluster: &mut TestCluster) -> u32 {
    let node = cluster.start_new_node().await;
    let address = cluster.address(node).to_string();
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    node
}

#[test_support::test]
async fn a_restored_replicator_serves_readers_consumers_and_new_members() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    let consumer = ConsumerHttpClient::new(&http, "c")
        .create(value!({"start": "first"}))
        .await;
    let payload = append_orders(&cluster, 0..500).await + append_orders(&cluster, 500..600).await;
    let original = history(&cluster, 1, 1).await;
    let watched = cluster.raftctl(&["watch", "--from=1", "--output=json"]).await;
    let seventh: Value = serde_json::from_str(watched.text().lines().nth(6).unwrap()).unwrap();
    let token = seventh["resume_token"].as_str().unwrap();
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let archived: u64 = volume::files(&segments(&cluster).await).values().sum();
    assert!(archived * 100 <= payload * 35, "{archived} for {payload}");

    cluster.kill_all().await;
    cluster.node(1).delete_directory();
    restore_both(&mut cluster, &[]).await.expect(1, &["is not empty"]);
    cluster.replicator(1).delete_directory();
    let restored = json(&restore_both(&mut cluster, &["--at=550"]).await);
    assert!(restored["replicator_data_dir"].is_string(), "{restored}");
    cluster.start_all();
    cluster.wait_until_ready().await;
    consumer.wait_for(value!({"pending": 500})).await;
    let resumed = cluster
        .raftctl(&["watch", "--resume", token, "--output=raw"])
        .await;
    assert_eq!(resumed.expect(0, &[]).text().lines().count(), 500 - 7);
    let conditional = [6, 7].map(|last| events::submission(&[("orders/6", "next")], &[("orders/6", last)]));
    let outcomes = events::append(cluster.address(1), events::request(conditional))
        .await
        .unwrap();
    assert_eq!([outcomes[0].first_index, outcomes[1].first_index], [0, 501]);

    let second = add_member(&mut cluster).await;
    for node in [1, second] {
        let replicator = cluster.replicator(node).process();
        replicator
            .wait_for_line(&format!("Node {node} executes op=<4 bytes> at index=501"))
            .await;
        let lines = replicator.stdout();
        assert_eq!(
            lines.iter().filter(|line| line.contains(" executes ")).count(),
            1,
            "node {node}"
        );
        assert!(
            history(&cluster, node, 1).await.starts_with(&original[..500]),
            "node {node}"
        );
    }
    archive(&cluster, &["--once"]).await.expect(0, &["up to 501"]);
    archive(&cluster, &["verify"])
        .await
        .expect(0, &["501 operations", "intact"]);
}

#[test_support::test]
async fn a_history_that_begins_later_is_restored_with_an_erasure_and_copied() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    for numbers in [0..10, 10..20, 20..200] {
        append_orders(&cluster, numbers).await;
        archive(&cluster, &["--once"]).await.expect(0, &[]);
    }
    fs::remove_file(segments(&cluster).await.join("00000000000000000001")).unwrap();
    let mut expected: Vec<_> = history(&cluster, 1, 21)
        .await
        .into_iter()
        .map(|it| it.data)
        .collect();
    expected[100 - 21] = "erased".into();
    lose_all_data(&mut cluster).await;
    restore_both(&mut cluster, &["--erase-index=100"])
        .await
        .expect(0, &[]);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let second = add_member(&mut cluster).await;
    cluster.wait_until_ready().await;
    for node in [1, second] {
        assert!(
            history(&cluster, node, 21)
                .await
                .iter()
                .map(|it| &it.data)
                .eq(&expected),
            "node {node}"
        );
        assert_eq!(cluster.status(node).await.unwrap().first_index, 21);
    }
}

#[test_support::test]
async fn a_state_machine_starts_from_the_newest_snapshot_of_a_moved_history() {
    let mut options = TestClusterConfig::quick().of(1);
    let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
    machines.start_all();
    let mut cluster = TestCluster::start(options).await;
    for number in 1..=20 {
        cluster.submit(1, format!("put {number} x")).await.unwrap();
        if number % 10 == 0 {
            cluster.wait_until_executed(number).await;
            archive(&cluster, &["--once"]).await.expect(0, &[]);
        }
    }
    let original = history(&cluster, 1, 1).await;
    for (target, is_moved) in [(17, true), (10, true), (7, false)] {
        machines.of(1).kill().await;
        machines.of(1).delete_directory();
        lose_all_data(&mut cluster).await;
        let restored = json(&restore_both(&mut cluster, &[&format!("--at={target}")]).await);
        assert_eq!(restored["replicator_data_dir"].is_string(), is_moved);
        machines.start_all();
        cluster.start_all();
        cluster.wait_until_ready().await;
        let count = cluster
            .client(ClientOptions::default())
            .query("count", false)
            .await;
        assert_eq!(count.unwrap().result, target.to_string());
        assert_eq!(history(&cluster, 1, 1).await, original[..target]);
        if is_moved {
            let line = "Node 1 restored its replicator from a snapshot at index 10";
            cluster.replicator(1).process().wait_for_line(line).await;
        }
    }
}

#[test_support::test]
async fn a_restore_fits_a_volume_that_is_smaller_than_the_history() {
    let volumes = TestVolume::mount_each(1, 32);
    let mut options = TestClusterConfig::quick().of(1);
    let large = TestCluster::start(options.clone()).await;
    for number in 1..=40 {
        large
            .submit(1, SampleOrderEvent::new(number).data.repeat(2_800))
            .await
            .unwrap();
        // The only snapshot is that of the first operation.
        if number == 1 || number == 40 {
            large.wait_until_executed(number).await;
            archive(&large, &["--once"]).await.expect(0, &[]);
        }
    }
    options.volumes = volume::directories(&volumes);
    let mut small = TestCluster::prepare(options).await;
    fs::rename(
        large.directory().join("archive"),
        small.directory().join("archive"),
    )
    .unwrap();
    let original = history(&large, 1, 1).await;
    drop(large);

    volumes[&1].fill(16 << 10);
    restore_both(&mut small, &[])
        .await
        .expect(1, &["are incomplete: empty both"]);
    volumes[&1].free_space();
    small.node(1).delete_directory();
    small.replicator(1).delete_directory();
    restore_both(&mut small, &[]).await.expect(0, &[]);
    small.start_all();
    small.wait_until_ready().await;
    assert!(history(&small, 1, 1).await == original);
    assert_eq!(small.submit(1, "next").await.unwrap().index, 41);
}

#[test_support::test]
async fn an_archive_of_level_4_is_continued_and_only_then_restored_into_a_replicator() {
    let release = ReleasedBinaries::unpack();
    let mut cluster = release.start_at_level_4(TestClusterConfig::quick().of(1)).await;
    let node = format!("--data-dir={}/new", cluster.directory().display());
    let same = node.replace("--data-dir", "--replicator-data-dir");
    let plan = ["restore", &node, &same, "--id=1", "--dry-run", "--output=json"];
    append_orders(&cluster, 0..100).await;
    let once = cluster.with_addresses(&["archive", "--to", &url(&cluster), "--once"]);
    process::run(&release.path("raftctl"), &once, b"")
        .await
        .expect(0, &[]);
    assert_eq!(
        json(&archive(&cluster, &plan).await)["replicator_data_dir"],
        Value::Null
    );

    upgrade_at_once(&mut cluster).await;
    append_orders(&cluster, 100..200).await;
    let original = history(&cluster, 1, 1).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    archive(&cluster, &plan)
        .await
        .expect(2, &["give two directories"]);
    archive(&cluster, &["verify"])
        .await
        .expect(0, &["200 operations", "intact"]);
    lose_all_data(&mut cluster).await;
    restore_both(&mut cluster, &[]).await.expect(0, &[]);
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_eq!(history(&cluster, 1, 1).await, original);
}
