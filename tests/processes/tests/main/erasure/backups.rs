//! A chunk is corrupted, and is repaired with a file from before an erasure.

use std::fs;

use processes::cluster::TestCluster;
use processes::released::{ReleasedBinaries, install_current};
use processes::secrets::files_with;
use serde_json::json;

use super::{
    SECRET, SUBJECT, append_other, append_secret, assert_fails, assert_no_secret, erasable, erase, history,
    printed, wait_until_done, wait_until_stored,
};
use crate::consumers::ConsumerHttpClient;

/// Returns the path and the content of a chunk that has the secret.
async fn seal_secret(cluster: &mut TestCluster) -> (std::path::PathBuf, Vec<u8>) {
    append_secret(cluster).await;
    append_other(cluster).await;
    // A pass seals all that precedes it.
    cluster
        .raftctl(&["erase", "--index=2", "--yes", "--wait"])
        .await
        .expect(0, &[]);
    let [file] = files_with(cluster.replicator(1).directory(), SECRET.as_bytes())
        .try_into()
        .unwrap();
    let content = fs::read(&file).unwrap();
    (file, content)
}

#[test_support::test]
async fn rot_is_reported_until_a_backup_is_put_back_and_erased_again() {
    let mut cluster = TestCluster::start(erasable(1)).await;
    let (file, backup) = seal_secret(&mut cluster).await;
    let directory = cluster.replicator(1).directory().to_owned();
    append_secret(&cluster).await;
    wait_until_stored(&directory, SECRET, "/log-").await;
    let segment = files_with(&directory, SECRET.as_bytes())
        .into_iter()
        .find(|path| *path != file)
        .unwrap();
    let segment_backup = fs::read(&segment).unwrap();
    erase(&cluster, &[]).await;
    wait_until_done(&cluster).await;
    let erased = history(&cluster, 1).await;
    cluster
        .raftctl(&["verify"])
        .await
        .expect(0, &["chunks of node 1 are intact"]);
    cluster
        .raftctl(&["status"])
        .await
        .expect(0, &["last scrubbed at 2"]);

    let mut rotten = fs::read(&file).unwrap();
    *rotten.last_mut().unwrap() ^= 1;
    fs::write(&file, rotten).unwrap();
    assert_fails(
        &cluster.raftctl(&["verify"]).await,
        file.file_name().unwrap().to_str().unwrap(),
    );
    assert_eq!(cluster.raftctl(&["erase", "status"]).await.code, 1);
    let consumer = ConsumerHttpClient::at(&cluster, 1, "mailer")
        .create(json!({"start": "first", "subjects": [SUBJECT]}))
        .await;
    consumer.wait_for(json!({"stalled": "CHUNK_DAMAGED"})).await;

    fs::write(&segment, &segment_backup).unwrap();
    fs::write(&file, backup).unwrap();
    consumer.wait_for(json!({"stalled": null})).await;
    wait_until_done(&cluster).await;
    assert_no_secret(cluster.replicator(1).directory());
    assert_eq!(history(&cluster, 1).await, erased);
    assert_eq!(
        printed(&cluster.raftctl(&["verify", "--output=json"]).await, 0)["chunks"][0]["scrubbed"],
        true
    );

    cluster.replicator(1).terminate().await;
    fs::write(&segment, segment_backup).unwrap();
    cluster.start_all();
    cluster.wait_until_ready().await;
    wait_until_done(&cluster).await;
    assert_no_secret(&directory);
}

#[test_support::test]
async fn a_chunk_that_the_last_release_has_replaced_after_a_rollback_is_erased_again() {
    let release = ReleasedBinaries::unpack();
    let options = erasable(1)
        .with_retain_all()
        .with_replicator_flags(&["--executor=none"]);
    let mut cluster = release.start_upgraded(options).await;
    let (file, backup) = seal_secret(&mut cluster).await;
    release.roll_back_at_once(&mut cluster).await;
    erase(&cluster, &[]).await;
    wait_until_done(&cluster).await;
    let erased = history(&cluster, 1).await;

    cluster.replicator(1).terminate().await;
    cluster.node(1).terminate().await;
    fs::write(&file, backup).unwrap();
    install_current(&mut cluster, 1);
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_eq!(history(&cluster, 1).await, erased);
    wait_until_done(&cluster).await;
    assert_no_secret(cluster.replicator(1).directory());
}
