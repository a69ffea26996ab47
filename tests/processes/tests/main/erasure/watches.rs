//! A member without a leader cannot know whether it has missed an erasure.

use processes::api;
use processes::cluster::TestCluster;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::WatchRequest;

use super::{DATA, append_secret, erasable};
use crate::http_api::client::TestHttpClient;

#[test_support::test]
async fn a_watch_needs_a_leader_unless_it_is_stale_or_nobody_can_erase() {
    let mut cluster = TestCluster::start(erasable(2)).await;
    let index = append_secret(&cluster).await;
    let leader = cluster.leader().await;
    let lagging = 3 - leader;
    cluster
        .wait_for(lagging, "chunks", |status| {
            status.history.is_some_and(|it| it.kept.is_some())
        })
        .await;
    cluster.node(leader).kill().await;

    let mut log = api::operation_log(cluster.replicator_address(lagging));
    let rejected = log.watch(WatchRequest::default()).await.unwrap_err();
    assert_eq!(reason_of(&rejected).as_deref(), Some(reason::NO_LEADER));
    let at_end = WatchRequest {
        from_index: index + 1,
        keep_alive: true,
        ..WatchRequest::default()
    };
    let mut waiting = log.watch(at_end).await.unwrap().into_inner();
    assert!(waiting.message().await.unwrap().unwrap().awaits_leader);

    let http = TestHttpClient::at(cluster.address(lagging));
    let follow = "/v1/operations?follow=true&limit=1";
    http.get(follow).await.problem(503, reason::NO_LEADER);
    assert_eq!(
        http.get(&format!("{follow}&stale=true")).await.lines()[0]["data"],
        DATA
    );
    let watch = ["watch", "--follow", "--limit=1", "--stale"];
    cluster.raftctl(&watch).await.expect(0, &[DATA]);

    cluster.node(lagging).kill().await;
    cluster
        .node(lagging)
        .change_arguments(|flag| flag.replace("--allow-erasure", "--allow-erasure=false"));
    cluster.node(lagging).start();
    cluster
        .raftctl(&["watch", "--follow", "--limit=1"])
        .await
        .expect(0, &[DATA]);
}
