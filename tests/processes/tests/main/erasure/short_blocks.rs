//! Loads read chunks through open files and dictionaries, which must not outlast an erasure.

use std::fs;
use std::ops::Range;

use processes::cluster::TestCluster;
use processes::secrets::files_with;
use processes::wait::eventually;
use processes::{api, events, http};
use raftlog_proto::v1::ReadRequest;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{SECRET, SUBJECT, append, append_secret, assert_no_secret, erasable, erase, wait_until_done};
use crate::sealed_history::chunks;

/// With less randomness, short blocks would take too much more space than long ones.
fn order(number: u64, note: &str) -> String {
    let [id, customer, item]: [u128; 3] = StdRng::seed_from_u64(number).random();
    format!(r#"{{"id":"{id:x}","customer":"{customer:x}","note":"{note}","item":"{item:>900x}"}}"#)
}

fn kept_order(number: u64) -> (String, String) {
    (format!("orders/{number}"), order(number, "kept"))
}

async fn append_events(cluster: &TestCluster, numbers: Range<u64>, event: fn(u64) -> (String, String)) {
    let events: Vec<_> = numbers.map(event).collect();
    for batch in events.chunks(200) {
        let batch: Vec<_> = batch
            .iter()
            .map(|(subject, data)| (&**subject, &**data))
            .collect();
        append(cluster, events::request([events::submission(&batch, &[])])).await;
    }
}

async fn load(cluster: &TestCluster, subject: &str) -> Vec<String> {
    let request = ReadRequest {
        subjects: vec![subject.to_owned()],
        ..ReadRequest::default()
    };
    let loaded = events::read(&mut api::operation_log(cluster.address(1)), request).await;
    let data = loaded.unwrap().0.into_iter().map(|it| it.data.to_vec());
    data.map(|data| String::from_utf8(data).unwrap()).collect()
}

/// The chunks that the replicator has open, as the kernel names them.
fn open_chunks(cluster: &mut TestCluster) -> Vec<String> {
    let descriptors = fs::read_dir(format!("/proc/{}/fd", cluster.replicator(1).process().id()));
    let targets = descriptors
        .unwrap()
        .filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let names = targets.map(|target| target.display().to_string());
    names.filter(|name| name.contains("/chunk-")).collect()
}

#[test_support::test]
async fn neither_a_dictionary_nor_an_open_file_keeps_erased_data() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    // Every fifth event has the secret, so the dictionary learns it.
    append_events(&cluster, 0..1_600, |number| match number % 5 {
        0 if number < 1_000 => ("customers/8".to_owned(), order(number, SECRET)),
        _ => kept_order(number),
    })
    .await;
    // The pass of an erasure seals all events before it.
    append_secret(&cluster).await;
    erase(&cluster, &[]).await;
    wait_until_done(&cluster).await;
    let directory = cluster.replicator(1).directory().to_owned();
    let first = chunks(&mut cluster, 1).remove(0);
    assert!(fs::read(&first).unwrap().starts_with(b"rlchunk3"));
    assert!(files_with(&directory, order(995, SECRET).as_bytes()).contains(&first));

    assert_eq!(load(&cluster, SUBJECT).await, ["erased"]);
    assert_eq!(load(&cluster, "customers/8").await[199], order(995, SECRET));
    assert!(!open_chunks(&mut cluster).is_empty());

    let erased = cluster
        .raftctl(&["erase", "--subject", "customers/8", "--yes"])
        .await;
    erased.expect(0, &[]);
    assert_eq!(load(&cluster, "customers/8").await, ["erased"; 200]);
    wait_until_done(&cluster).await;
    let open = open_chunks(&mut cluster);
    assert!(open.iter().all(|name| !name.ends_with("(deleted)")), "{open:?}");
    assert_no_secret(&directory);
    assert!(fs::read(&first).unwrap().starts_with(b"rlchunk3"));
    assert_eq!(load(&cluster, "customers/8").await, ["erased"; 200]);
    assert_eq!(load(&cluster, "orders/996").await, [order(996, "kept")]);

    // A restore may lower the level of the cluster, and `raftctl health` then needs that of the directory.
    cluster.replicator(1).kill().await;
    cluster.replicator(1).start();
    eventually("the level of the directory", async || {
        let status = cluster.leader_among(&[1]).await.replicator.unwrap_or_default();
        (status.directory_feature_level == 7)
            .then_some(())
            .ok_or(format!("{status:?}"))
    })
    .await;
    cluster.wait_until_ready().await;
    assert_eq!(load(&cluster, "orders/996").await, [order(996, "kept")]);
}

#[test_support::test]
async fn the_first_chunk_after_a_restart_has_short_blocks() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    append_events(&cluster, 0..200, kept_order).await;
    assert_eq!(load(&cluster, "orders/199").await, [order(199, "kept")]);
    // The replicator begins a chunk before its node tells it the feature level.
    assert!(cluster.node(1).terminate().await.success());
    assert!(cluster.replicator(1).terminate().await.success());
    cluster.replicator(1).start();
    let port = cluster.replicator_http_port(1);
    eventually("the replicator", async || http::get(port, "/readyz").await).await;
    cluster.node(1).start();
    cluster.wait_until_ready().await;

    // The chunk ends with the first segment, which has at most 16 MiB.
    append_events(&cluster, 200..20_000, kept_order).await;
    let first = eventually("a chunk", async || {
        let bytes = chunks(&mut cluster, 1)
            .first()
            .and_then(|file| fs::read(file).ok());
        bytes.filter(|bytes| !bytes.is_empty()).ok_or("none".to_owned())
    })
    .await;
    assert!(first.starts_with(b"rlchunk3"));
}
