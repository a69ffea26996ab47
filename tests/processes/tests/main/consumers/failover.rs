//! Consumers while leaders transfer leadership, fail, or lose their replicators.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use raftlog_proto::v1::{TransferLeadershipRequest, cluster_client::ClusterClient};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{ConsumerHttpClient, append_all, indexes};

#[test_support::test]
async fn consumers_survive_handovers_and_failures() {
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("2s..3s", "100ms").of(3)).await;
    let first = cluster.leader().await;
    let [second, third] = cluster.others(&[first]).try_into().unwrap();
    let [at_first, at_second, consumer] =
        [first, second, third].map(|node| ConsumerHttpClient::at(&cluster, node, "work"));
    let consumer = consumer
        .create(json!({"start": "first", "lease_timeout": "1h"}))
        .await;
    append_all(&consumer.http, ["bad", "slow"]).await;
    let bad = consumer.lease("").await;
    let slow = consumer.lease("").await;
    assert!(
        consumer
            .end(&bad, json!({"action": "park", "error": "no such user"}))
            .await
    );
    let parked = json!([{
        "subject": "bad", "index": 1, "state": "parked", "attempts": 1, "error": "no such user", "worker": null, "leased_since": null,
        "waits_for": null, "suspect": false, "postponed": false, "postponements": 0, "next_attempt_time": null,
    }]);

    // A handover stores the acknowledgements that are not in a checkpoint yet, and the running lease.
    let idle = ConsumerHttpClient::at(&cluster, third, "idle")
        .create(json!({"start": "new", "subjects": ["none"]}))
        .await;
    let pull = idle.waiting_pull().await;
    append_all(&consumer.http, (0..20).map(|number| format!("s/{}", number % 4))).await;
    assert_eq!(consumer.consume(20).await.len(), 20);
    transfer(&cluster, first, second).await;
    pull.await.unwrap().problem(503, "NO_LEADER");
    consumer.wait_for(json!({"pending": 2, "leased": 1})).await;
    assert!(consumer.end(&slow, json!({})).await);
    assert_eq!(consumer.queues("").await, parked);

    // The leader's replicator dies, so another member takes over.
    let pull = idle.waiting_pull().await;
    consumer.flush_acks(1).await;
    cluster.replicator(second).kill().await;
    assert_eq!(pull.await.unwrap().status, 503);
    consumer.wait_for(json!({"pending": 1, "parked": 1})).await;
    let index = consumer.http.append("s/0", "meanwhile").await;
    assert_eq!(consumer.consume(1).await, [index]);
    consumer.flush_acks(2).await;
    cluster.start_all();
    cluster.wait_until_ready().await;

    // A leader without a majority gives no status, and commits no command.
    cluster.make_leader(second).await;
    at_second.wait_for(json!({"pending": 1})).await;
    let index = consumer.http.append("s/1", "leased").await;
    let lease = at_second.lease("").await;
    for node in [first, third] {
        cluster.node(node).process().signal(Signal::STOP);
    }
    let command = at_second
        .request("PUT ?timeout=500ms", json!({"backoff_max": "2m"}))
        .await;
    assert!([503, 504].contains(&command.status), "{command:?}");
    eventually("the leader to give no status", async || {
        let response = at_second.request("GET", Value::Null).await;
        (response.status == 503)
            .then_some(())
            .ok_or(format!("{response:?}"))
    })
    .await;

    // It fails, and its open lease comes again.
    cluster.node(second).kill().await;
    for node in [first, third] {
        cluster.node(node).process().signal(Signal::CONT);
    }
    let leader = cluster.leader_among(&[first, third]).await.node;
    at_first.wait_for(json!({"pending": 2, "leased": 0})).await;
    assert!(!at_first.end(&lease, json!({})).await);
    assert_eq!(indexes(&at_first.lease("").await), [index]);
    assert_eq!(at_first.queues("state=parked").await, parked);

    // A node that stops ends the pulls that it forwards.
    let follower = first + third - leader;
    let pull = ConsumerHttpClient::at(&cluster, follower, "idle")
        .waiting_pull()
        .await;
    assert!(cluster.node(follower).terminate().await.success());
    let problem = pull.await.unwrap().problem(503, "NO_LEADER");
    assert!(
        problem["detail"].as_str().unwrap().contains("stopping"),
        "{problem}"
    );
}

#[test_support::test]
async fn consumers_of_a_single_member_wait_for_its_replicator() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "work")
        .create(json!({"start": "first"}))
        .await;
    cluster.replicator(1).kill().await;
    let index = consumer.http.append("s", "meanwhile").await;
    eventually("the node to miss its replicator", async || {
        let problem = consumer.request("GET", Value::Null).await.json(503);
        (problem["reason"] == "NO_REPLICATOR")
            .then_some(())
            .ok_or(problem.to_string())
    })
    .await;
    cluster.start_all();
    consumer.wait_for(json!({"pending": 1})).await;
    assert_eq!(consumer.consume(1).await, [index]);
}

/// Requests the transfer directly at the leader, which is quicker than the next checkpoint.
async fn transfer(cluster: &TestCluster, from: u32, node: u32) {
    let mut client = ClusterClient::new(api::channel(cluster.address(from)));
    client
        .transfer_leadership(TransferLeadershipRequest { node })
        .await
        .unwrap();
}
