//! Consumers whose operations the leader's replicator lacks.

use std::time::Duration;

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::{error, reason};
use serde_json::{Value, json};

use super::{ConsumerHttpClient, append_all, indexes};

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn missing_operations_are_read_from_another_member_and_never_skipped() {
    let options = TestClusterConfig::with_timings("2s..3s", "100ms")
        .of(3)
        .with_cap();
    let mut cluster =
        TestCluster::start(options.with_node_flags(&["--snapshot-every-operations", "10"])).await;
    let leader = cluster.leader().await;
    let [replaced, other] = cluster.others(&[leader]).try_into().unwrap();
    let settings = json!({"start": "first", "prefixes": ["old/"]});
    let declare = async |name| {
        ConsumerHttpClient::at(&cluster, other, name)
            .create(settings.clone())
            .await
    };
    let reader = declare("reader").await;
    let behind = declare("behind").await;
    let failing = declare("failing").await;
    append_all(&reader.http, ["old/a"; 20]).await;
    cluster.wait_until_executed(20).await;
    let lease = failing.lease("max=20").await;
    assert!(
        failing
            .end(&lease, json!({"action": "park", "done_through": 1}))
            .await
    );
    eventually("all nodes to compact these operations", async || {
        cluster
            .wait_until_executed(reader.http.append("filler", "x").await)
            .await;
        for node in cluster.numbers() {
            let first = cluster.status(node).await.unwrap().first_index;
            (first > 21)
                .then_some(())
                .ok_or(format!("node {node} begins at {first}"))?;
        }
        Ok(())
    })
    .await;

    // A command stores the position, which has passed the other subject.
    let last = reader.http.append("filler", "x").await;
    failing.wait_for(json!({"position": last})).await;
    failing.request("PUT", json!({"max_attempts": 9})).await.json(200);

    // The new member begins with a snapshot, and then leads.
    cluster.node(replaced).kill().await;
    cluster.node(replaced).delete_directory();
    lose_history(&mut cluster, replaced).await;
    cluster
        .wait_until_unready(replaced, &["does not list member"])
        .await;
    cluster
        .raftctl(&["member", "replace", &replaced.to_string()])
        .await
        .expect(0, &[]);
    cluster.wait_until_ready().await;
    cluster.make_leader(replaced).await;
    let own = ConsumerHttpClient::at(&cluster, replaced, "late");
    own.http
        .get("/v1/operations/1")
        .await
        .problem(410, "OUT_OF_RANGE");
    reader.wait_for(json!({"pending": 20, "stalled": null})).await;
    assert_eq!(reader.consume(20).await, (1..=20).collect::<Vec<_>>());
    let late = own.create(settings).await;
    assert_eq!(
        indexes(&late.lease("").await),
        [1],
        "first is the oldest operation of any member"
    );

    // No member has them any more, and a new leader has none in memory.
    for node in [leader, other] {
        lose_history(&mut cluster, node).await;
        cluster.wait_until_ready().await;
    }
    cluster.make_leader(other).await;
    let index = reader.http.append("old/a", "kept").await;
    behind
        .wait_for(json!({"stalled": "OUT_OF_RANGE", "position": 0}))
        .await;
    let gone = behind
        .request("POST /pull?wait=0s", Value::Null)
        .await
        .problem(410, "OUT_OF_RANGE");
    let first = gone["first_index"].as_u64().unwrap();
    assert!((21..=index).contains(&first), "{gone}");
    behind
        .request("POST /reset", json!({"start": "first"}))
        .await
        .json(200);
    assert_eq!(behind.consume(1).await, [index]);
    behind
        .request("POST /redeliver", json!({"subject": "old/a", "from": 1}))
        .await
        .problem(410, "OUT_OF_RANGE");
    behind.wait_for(json!({"stalled": null, "pending": 0})).await;

    assert_eq!(
        failing
            .request("POST /retry", json!({"all": true}))
            .await
            .json(200)["queues"],
        1
    );
    failing
        .wait_for(json!({"stalled": "OUT_OF_RANGE", "waiting": 1}))
        .await;
    let queue = &failing.queues("").await[0];
    assert_eq!(
        (&queue["index"], &queue["out_of_range"]),
        (&json!(2), &json!(true))
    );
    assert_eq!(
        failing
            .request("POST /drop", json!({"indexes": [2]}))
            .await
            .json(200)["queues"],
        1
    );
    assert_eq!(failing.consume(1).await, [index]);

    // An archiver must not take the table of a node that is cut off for the current one.
    for node in [leader, replaced] {
        cluster.node(node).kill().await;
    }
    let mut alone = ClusterClient::new(api::channel(cluster.address(other)));
    eventually("the export to be refused", async || {
        let exported = alone.export_consumers(api::export_request()).await;
        let reason = exported.err().and_then(|status| error::reason_of(&status));
        (reason.as_deref() == Some(reason::NO_LEADER))
            .then_some(())
            .ok_or(format!("{reason:?}"))
    })
    .await;
}

#[test_support::test]
async fn a_consumer_that_is_caught_up_survives_a_crash_that_loses_the_history() {
    let options = TestClusterConfig::quick()
        .of(1)
        .with_cap()
        .with_node_flags(&["--snapshot-every-operations", "10"]);
    let mut cluster = TestCluster::start(options).await;
    let quiet = ConsumerHttpClient::at(&cluster, 1, "quiet")
        .create(json!({"start": "new", "subjects": ["mail"]}))
        .await;
    let mut node = ClusterClient::new(api::channel(cluster.address(1)));
    let mut revision = async || {
        node.export_consumers(api::export_request())
            .await
            .unwrap()
            .into_inner()
            .revision
    };
    for _ in 0..3 {
        let before = revision().await;
        append_all(&quiet.http, ["other"; 10]).await;
        let stored = eventually("the position to be stored", async || {
            (revision().await > before)
                .then_some(())
                .ok_or(format!("revision {before}"))
        });
        tokio::time::timeout(Duration::from_secs(30), stored)
            .await
            .expect("a snapshot has the position stored");
    }
    lose_history(&mut cluster, 1).await;
    cluster.wait_until_ready().await;
    let index = quiet.http.append("mail", "x").await;
    assert_eq!(quiet.consume(1).await, [index]);
    quiet
        .http
        .get("/v1/operations/1")
        .await
        .problem(410, "OUT_OF_RANGE");
}

/// The replicator continues from a snapshot of its node.
async fn lose_history(cluster: &mut TestCluster, node: u32) {
    cluster.replicator(node).kill().await;
    cluster.replicator(node).delete_directory();
    cluster.start_all();
}
