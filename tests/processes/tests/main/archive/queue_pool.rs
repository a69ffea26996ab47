//! A consumer whose open queues exceed an entry and a page of an export, from before the raise of the feature level until a restore.

use std::collections::BTreeSet;

use processes::cluster::TestClusterConfig;
use processes::permit::TestClusterPermit;
use processes::released::{ReleasedBinaries, upgrade_at_once};
use serde_json::{Value, json};

use super::{archive, restore_with};
use crate::consumers::{ConsumerHttpClient, append_all, indexes};

const QUEUES: usize = 12_000;
/// This many of the subjects fit into a share.
const SHARE: usize = 1_852;

fn subject(number: usize) -> String {
    format!("{number:0256}")
}

/// Ends this many leases. Returns their operations.
async fn end_leases(consumer: &ConsumerHttpClient, count: usize, action: &str) -> BTreeSet<u64> {
    let mut ended = BTreeSet::new();
    while ended.len() < count {
        let leases = consumer.pull("leases=1000&wait=1m").await;
        assert!(!leases.is_empty(), "{}", consumer.status().await);
        let acks: Vec<Value> = leases
            .iter()
            .map(|lease| json!({"token": lease["token"], "action": action, "error": "no"}))
            .collect();
        consumer
            .request("POST /ack", json!({"acks": acks}))
            .await
            .json(200);
        ended.extend(leases.iter().flat_map(indexes));
    }
    ended
}

/// Checks that the queues are parked, and that they hold up no other subject.
async fn expect_parked(consumer: &ConsumerHttpClient, count: usize) {
    consumer
        .wait_for(
            json!({"parked": count, "pending": count, "pooled_queues": 4 * (count - SHARE), "stalled": null}),
        )
        .await;
    let index = consumer.http.append("healthy", "x").await;
    assert_eq!(consumer.consume(1).await, [index]);
    consumer.flush_acks(u32::try_from(index).unwrap()).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn pool_survives_a_rollback_changes_of_leader_a_snapshot_an_erasure_and_a_restore() {
    let config = TestClusterConfig::with_timings("2s..3s", "100ms")
        .of(3)
        .with_node_flags(&["--allow-erasure"]);
    let release = ReleasedBinaries::unpack();
    // An election would end the leases, and beside other clusters this load can cause one.
    let _room = TestClusterPermit::for_heavy_load().await;
    let mut cluster = release.start_at_level_4(config).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "jobs")
        .create(json!({"start": "first", "lease_timeout": "1h"}))
        .await;
    for first in (0..QUEUES).step_by(500) {
        append_all(&consumer.http, (first..first + 500).map(subject)).await;
    }
    end_leases(&consumer, SHARE, "park").await;
    consumer.flush_acks(1).await;
    consumer
        .wait_for(json!({"parked": SHARE, "stalled": "TOO_MANY_QUEUES"}))
        .await;

    upgrade_at_once(&mut cluster).await;
    end_leases(&consumer, QUEUES - SHARE, "park").await;
    consumer.flush_acks(2).await;
    release.roll_back_at_once(&mut cluster).await;
    expect_parked(&consumer, QUEUES).await;
    upgrade_at_once(&mut cluster).await;
    expect_parked(&consumer, QUEUES).await;
    consumer.http.append("running", "x").await;
    let running = consumer.lease("").await;
    let leader = cluster.others(&[1, cluster.leader().await])[0];
    cluster.make_leader(leader).await;
    consumer.wait_for(json!({"leased": 1})).await;
    assert!(consumer.end(&running, json!({})).await);
    expect_parked(&consumer, QUEUES).await;

    let file = cluster.directory().join("backup").display().to_string();
    cluster
        .raftctl(&["snapshot", "save", "--state-only", &file])
        .await
        .expect(0, &[]);
    cluster.node(leader).kill().await;
    cluster.leader_among(&cluster.others(&[leader])).await;
    expect_parked(&consumer, QUEUES).await;
    cluster.node(leader).start();
    cluster.wait_until_ready().await;

    // Every node takes a snapshot for an erasure, and then starts from it.
    cluster
        .raftctl(&["erase", "--yes", "--subject", &subject(9_000)])
        .await
        .expect(0, &[]);
    expect_parked(&consumer, QUEUES - 1).await;
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    expect_parked(&consumer, QUEUES - 1).await;

    archive(&cluster, &["--once"]).await.expect(0, &[]);
    restore_with(&mut cluster, &[]).await;
    cluster.wait_until_nodes_are_ready(&[1]).await;
    consumer.wait_for(json!({"parked": QUEUES - 1})).await;
    consumer
        .request("POST /retry", json!({"all": true}))
        .await
        .json(200);
    let delivered = end_leases(&consumer, QUEUES - 1, "ack").await;
    assert!(
        delivered
            .into_iter()
            .eq((1..=QUEUES as u64).filter(|index| *index != 9_001))
    );
    consumer.wait_for(json!({"pending": 0, "pool_used": 0})).await;
}
