//! A new cluster gets the highest feature level that its founders support, without a command.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::released::ReleasedBinaries;
use processes::{binaries, process};

use super::{LATEST_LEVEL, RELEASED_LEVEL, expect_wait};

#[test_support::test]
async fn a_late_founder_completes_the_level_although_the_others_have_restarted() {
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(3)).await;
    for member in [1, 2] {
        cluster.replicator(member).start();
        cluster.node(member).start();
    }
    for member in [1, 2] {
        cluster.wait_until_unready(member, &[]).await;
        cluster.node(member).kill().await;
        cluster.node(member).start();
        cluster.wait_until_unready(member, &[]).await;
    }
    cluster.start_all();
    expect_latest_level(&mut cluster).await;
}

/// The founders have a leader, which waits for the replicators.
#[test_support::test]
async fn late_replicators_do_not_hold_the_level_back_although_the_nodes_have_restarted() {
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(3)).await;
    for member in cluster.numbers() {
        cluster.node(member).start();
    }
    cluster.leader().await;
    for member in cluster.numbers() {
        cluster.node(member).kill().await;
    }
    cluster.start_all();
    expect_latest_level(&mut cluster).await;
}

async fn expect_latest_level(cluster: &mut TestCluster) {
    cluster.wait_until_ready().await;
    for member in cluster.numbers() {
        assert_eq!(cluster.status(member).await.unwrap().feature_level, LATEST_LEVEL);
    }
}

#[test_support::test]
async fn a_founder_of_the_last_release_keeps_the_cluster_at_its_level() {
    let release = ReleasedBinaries::unpack();
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(3)).await;
    release.install(&mut cluster, 3);
    cluster.start_all();
    cluster.wait_until_ready().await;
    for leader in [3, 1] {
        cluster.make_leader(leader).await;
        let submit = ["submit", "--subject=orders/1", "--wait-for=executed", "placed"];
        cluster.raftctl(&submit).await.expect(0, &[]);
    }
    // Both versions continue with the tokens of the other.
    let file = format!("--resume-file={}", cluster.directory().join("cursor").display());
    for (member, expected) in [(1, "placed\nplaced\n"), (3, ""), (1, "")] {
        let at = format!("--replicators={}", cluster.replicator_address(member));
        let watch = [&at, "watch", "--prefix=orders/", "-o=raw", &file];
        let printed = process::run(binaries::path("raftctl"), &watch, b"").await;
        assert_eq!(printed.expect(0, &[]).text(), expected);
    }
    expect_wait(&cluster, "old-node", RELEASED_LEVEL).await;
    let rejected = cluster.raftctl(&["feature-level", "raise"]).await;
    rejected.expect(3, &["Node 3"]);
    cluster.wait_until_ready().await;
}
