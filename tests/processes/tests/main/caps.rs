//! A node and its replicator agree on whether their member drops events.

use std::collections::BTreeMap;

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::volume::{self, TestVolume};
use processes::wait::eventually;
use raftlog_client::{Append, NewOperation, Options};

const MEBIBYTE: u64 = 1 << 20;
const CAP: &str = "--retain-bytes=4MiB";
const CAP_MEBIBYTES: u64 = 4;

/// One member with a cap. Its small volume gives it short segments and small chunks.
async fn prepare() -> (TestCluster, BTreeMap<u32, TestVolume>) {
    let volumes = TestVolume::mount_each(1, 128);
    let mut options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--snapshot-every-operations=16"])
        .with_replicator_flags(&[CAP]);
    options.volumes = volume::directories(&volumes);
    (TestCluster::prepare(options).await, volumes)
}

/// Appends events that cannot be compressed, and waits for their execution.
async fn append_mebibytes(cluster: &TestCluster, mebibytes: u64) {
    let noise = |_| {
        let mut data = vec![0_u8; 64 << 10];
        rand::fill(data.as_mut_slice());
        NewOperation::new(data).subject("noise")
    };
    let client = cluster.client(Options::default());
    for _ in 0..2 * mebibytes {
        let appended = client.append(Append::new((0..8).map(noise))).await.unwrap();
        cluster.wait_until_executed(appended.first_index + 7).await;
    }
}

/// Waits until node and replicator both report that they drop nothing, or both that they may drop.
async fn wait_until_keeps_history(cluster: &TestCluster, keeps_history: bool) {
    cluster
        .wait_for(1, "node and replicator to agree", |status| {
            let replicator = status.replicator.as_ref();
            status.retain_all == keeps_history && replicator.is_some_and(|it| it.retain_all == keeps_history)
        })
        .await;
}

async fn first_index(cluster: &TestCluster) -> u64 {
    eventually("the log of the replicator", async || {
        let log = api::read_retained(cluster.replicator_address(1)).await;
        let log = log.map_err(|status| status.to_string())?;
        Ok(log.first().ok_or("it is empty")?.index)
    })
    .await
}

async fn append_until_dropped(cluster: &TestCluster) {
    eventually("the cap to drop events", async || {
        append_mebibytes(cluster, CAP_MEBIBYTES).await;
        (first_index(cluster).await > 1)
            .then_some(())
            .ok_or("it has all".to_owned())
    })
    .await;
}

#[test_support::test]
async fn a_node_follows_the_cap_of_its_replicator_and_remembers_it() {
    let (mut cluster, _volumes) = prepare().await;
    cluster.start_all();
    wait_until_keeps_history(&cluster, false).await;
    append_until_dropped(&cluster).await;
    assert!(!cluster.node(1).directory().join("retain-all").exists());

    cluster.kill_all().await;
    cluster.node(1).start();
    let alone = cluster.wait_for(1, "the node to start", |_| true).await;
    assert!(!alone.retain_all, "{alone:?}");

    cluster.replicator(1).remove_argument(CAP);
    cluster.replicator(1).start();
    wait_until_keeps_history(&cluster, true).await;
    cluster.wait_until_ready().await;
    let first = first_index(&cluster).await;
    append_mebibytes(&cluster, 6 * CAP_MEBIBYTES).await;
    assert_eq!(first_index(&cluster).await, first);
    assert_eq!(cluster.status(1).await.unwrap().first_index, first);

    cluster.kill_all().await;
    cluster.node(1).start();
    let alone = cluster.wait_for(1, "the node to start", |_| true).await;
    assert!(alone.retain_all, "{alone:?}");
    assert!(!cluster.node(1).directory().join("retain-all").exists());
}

#[test_support::test]
async fn a_node_with_the_file_retain_all_keeps_its_replicator_from_dropping() {
    let (mut cluster, _volumes) = prepare().await;
    cluster.node(1).add_argument("--retain-all");
    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster.kill_all().await;
    cluster.node(1).remove_argument("--retain-all");
    cluster.start_all();
    wait_until_keeps_history(&cluster, true).await;
    append_mebibytes(&cluster, 6 * CAP_MEBIBYTES).await;
    assert_eq!(first_index(&cluster).await, 1);

    cluster.node(1).kill().await;
    cluster.node(1).add_argument("--retain-all=false");
    cluster.node(1).start();
    wait_until_keeps_history(&cluster, false).await;
    append_until_dropped(&cluster).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn the_disk_stays_flat_over_ten_times_the_cap() {
    let (mut cluster, volumes) = prepare().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    let peak_over_ten_caps = async || {
        let mut peak = 0;
        for _ in 0..10 {
            append_mebibytes(&cluster, CAP_MEBIBYTES).await;
            let of = |name| volume::used(&volumes[&1].path().join(name));
            peak = peak.max(of("node1") + of("q4node1"));
        }
        peak
    };
    // The logs reach their full number of segments in the first round.
    let before = peak_over_ten_caps().await;
    let after = peak_over_ten_caps().await;
    assert!(
        after <= before + 2 * CAP_MEBIBYTES * MEBIBYTE,
        "{before} bytes, and then {after}"
    );
}
