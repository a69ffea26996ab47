//! A member reports an erasure as done only when none of its files has the data.

use std::fs;
use std::time::Duration;

use processes::cluster::TestCluster;
use processes::load::WriteWorkload;
use processes::secrets::files_with;
use processes::volume::{self, TestVolume};
use processes::wait::{WAIT_TIMEOUT, eventually, poll};
use processes::{api, events, seed};
use raftlog_proto::reason;
use raftlog_proto::v1::{WatchRequest, WatchResponse};
use serde_json::json;

use super::{
    DATA, ERROR, HEADER, OTHER, SUBJECT, append, append_other, append_secret, assert_fails, assert_no_secret,
    directories, erasable, erase, history, park, secret_request, wait_until_done, wait_until_stored,
    with_tombstones,
};
use crate::http_api::client::TestHttpClient;
use crate::recover::recover;
use crate::sealed_history::{chunks, fill};

/// The first message of a watch from this token on.
async fn resume(cluster: &TestCluster, node: u32, token: &str) -> WatchResponse {
    let request = WatchRequest {
        subject_prefixes: vec!["customers/".to_owned()],
        resume_token: token.to_owned(),
        ..WatchRequest::default()
    };
    let mut log = api::operation_log(cluster.replicator_address(node));
    let mut watch = log.watch(request).await.unwrap().into_inner();
    watch.message().await.unwrap().unwrap()
}

/// Puts the secret into the chunks and both logs of each member. Returns its last index.
async fn spread_secret(cluster: &mut TestCluster) -> u64 {
    for node in cluster.numbers() {
        eventually("two chunks", async || {
            if chunks(cluster, node).len() >= 2 {
                return Ok(());
            }
            append_secret(cluster).await;
            fill(cluster, 1).await;
            Err(format!("replicator {node} has fewer"))
        })
        .await;
    }
    let last = append_secret(cluster).await;
    for node in cluster.numbers() {
        let [of_node, of_replicator] = directories(cluster, node);
        wait_until_stored(&of_node, HEADER, "/log-").await;
        wait_until_stored(&of_replicator, HEADER, "/log-").await;
        wait_until_stored(&of_replicator, HEADER, "chunk-").await;
    }
    last
}

async fn kill_member(cluster: &mut TestCluster, node: u32) {
    cluster.replicator(node).kill().await;
    cluster.node(node).kill().await;
}

/// Starts a member that has missed the erasure, and kills it as soon as it has replaced its first chunk.
async fn interrupt_pass(cluster: &mut TestCluster, node: u32) {
    let chunk = chunks(cluster, node).remove(0);
    assert!(files_with(cluster.replicator(node).directory(), DATA.as_bytes()).contains(&chunk));
    let modified = || fs::metadata(&chunk).and_then(|it| it.modified()).ok();
    let before = modified();
    cluster.start_all();
    let _hurrying = cluster.start_raftctl("status", &["erase", "status", "--wait"]);
    let is_replaced = async || (modified() != before).then_some(()).ok_or_else(String::new);
    poll(WAIT_TIMEOUT, Duration::from_millis(1), is_replaced)
        .await
        .expect("the chunk is replaced");
    kill_member(cluster, node).await;
}

#[test_support::test]
async fn a_secret_leaves_every_volume_under_load_and_nothing_else_changes() {
    let (seed, _) = seed::announce("erasure::members");
    let volumes = TestVolume::mount_each(3, 64);
    let mut options = erasable(3);
    options.volumes = volume::directories(&volumes);
    let mut cluster = TestCluster::start(options).await;
    let first = append(&cluster, secret_request("key")).await;
    let token = resume(&cluster, 1, "").await.resume_token;
    let second = append_other(&cluster).await;
    let freed = park(&cluster, "freed", SUBJECT, ERROR).await;
    let unrelated = park(&cluster, "unrelated", OTHER, "no address").await;
    let last = spread_secret(&mut cluster).await;
    let expected = with_tombstones(history(&cluster, 1).await);

    let load =
        WriteWorkload::start_with_pauses("load", &cluster.addresses(), 2, seed, Duration::from_millis(20));
    let leader = cluster.leader().await;
    let absent = cluster.others(&[leader])[0];
    kill_member(&mut cluster, absent).await;
    load.wait_for_acknowledgements(10).await;
    let index = erase(&cluster, &[]).await;
    let http = TestHttpClient::at(cluster.address(leader));
    eventually("the running members to be done", async || {
        let status = http
            .get(&format!("/v1/erasures/{index}?hurry=true"))
            .await
            .json(200);
        assert_eq!(status["done"], false, "{status}");
        let members = status["members"].as_array().unwrap();
        let done = members.iter().filter(|it| it["state"] == "done").count();
        (done == 2).then_some(()).ok_or(status.to_string())
    })
    .await;
    for node in cluster.others(&[absent]) {
        assert_no_secret(volumes[&node].path());
    }
    assert_fails(
        &cluster.raftctl(&["erase", "status"]).await,
        &format!("node {absent}: unknown"),
    );

    interrupt_pass(&mut cluster, absent).await;
    cluster.start_all();
    wait_until_done(&cluster).await;
    assert_no_secret(volumes[&absent].path());
    load.wait_for_acknowledgements(10).await;
    let acknowledged = load.stop().await;

    let new = cluster.start_new_node().await;
    cluster
        .raftctl(&["member", "add", &cluster.address(new).to_string()])
        .await
        .expect(0, &[]);
    cluster.wait_until_ready().await;
    wait_until_done(&cluster).await;
    assert_eq!(append(&cluster, secret_request("key")).await, first);
    let conditional =
        [last - 1, last].map(|since| events::submission(&[(SUBJECT, "back again")], &[(SUBJECT, since)]));
    let outcomes = events::append(cluster.address(1), events::request(conditional))
        .await
        .unwrap();
    assert_eq!(outcomes[0].error_reason, reason::CONDITION_FAILED);
    assert!(outcomes[1].first_index > index, "{outcomes:?}");

    freed.wait_for(json!({"parked": 0})).await;
    assert_eq!(freed.consume(1).await, [outcomes[1].first_index]);
    let queue = unrelated.queues("state=parked").await[0].clone();
    assert!(
        queue["index"] == second && queue["error"] == "no address",
        "{queue}"
    );
    for node in cluster.numbers() {
        let log = history(&cluster, node).await;
        assert!(log.starts_with(&expected), "node {node}");
        for operation in &acknowledged {
            assert_eq!(
                log[usize::try_from(operation.index - 1).unwrap()].data,
                operation.data
            );
        }
        assert_eq!(resume(&cluster, node, &token).await.operations[0].index, second);
        for directory in directories(&mut cluster, node) {
            assert_no_secret(&directory);
        }
    }
    cluster
        .raftctl(&["verify"])
        .await
        .expect(0, &["4 of 4 nodes agree"]);
}

#[test_support::test]
async fn files_that_only_a_person_may_delete_mean_not_done() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    append_secret(&cluster).await;
    wait_until_stored(cluster.directory(), DATA, "").await;
    erase(&cluster, &["--wait"]).await;
    assert_no_secret(cluster.directory());

    for directory in directories(&mut cluster, 1) {
        let removed = directory.join("removed-1");
        fs::create_dir(&removed).unwrap();
        assert_fails(
            &cluster.raftctl(&["erase", "status", "--wait"]).await,
            "removed-*",
        );
        fs::remove_dir(removed).unwrap();
    }
    let letters = cluster.replicator(1).directory().join("dead-letters.jsonl");
    fs::write(&letters, DATA).unwrap();
    assert_fails(
        &cluster.raftctl(&["erase", "status", "--wait"]).await,
        "dead letters",
    );
    fs::remove_file(letters).unwrap();
    wait_until_done(&cluster).await;
}

#[test_support::test]
async fn a_recovered_cluster_finishes_a_pending_erasure() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    // This erasure moves the beginning of the history into a chunk.
    append_secret(&cluster).await;
    append_other(&cluster).await;
    cluster
        .raftctl(&["erase", "--index=2", "--yes", "--wait"])
        .await
        .expect(0, &["are done"]);
    append_secret(&cluster).await;
    append_other(&cluster).await;
    let expected = with_tombstones(history(&cluster, 1).await);
    erase(&cluster, &[]).await;
    cluster.node(1).terminate().await;
    cluster.replicator(1).terminate().await;
    let [node, replicator] = directories(&mut cluster, 1);
    wait_until_stored(&node, DATA, "").await;
    wait_until_stored(&replicator, DATA, "chunk-").await;

    let flag = format!("--replicator-data-dir={}", replicator.display());
    let recovered = recover(&node, &["--as-single-voter", &flag, "--yes"]).await;
    recovered.expect(0, &["repeat them with 'raftctl erase'"]);
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_eq!(history(&cluster, 1).await[..expected.len()], expected);
    wait_until_done(&cluster).await;
    assert_no_secret(cluster.directory());
}
