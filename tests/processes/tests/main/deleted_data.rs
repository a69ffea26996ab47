//! Data that is deleted under running processes.

use std::fs;

use processes::cluster::{TestCluster, TestClusterConfig};

#[test_support::test]
async fn node_acknowledges_nothing_after_its_directory_is_deleted() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster.submit(1, "first").await.expect("the cluster works");
    fs::remove_dir_all(cluster.node(1).directory()).expect("it can be deleted");
    cluster
        .submit(1, "precious")
        .await
        .expect_err("it would be gone after a restart");
    let process = cluster.node(1).process();
    assert_eq!(process.wait().await.code(), Some(1));
    assert!(
        process.stderr().concat().contains("was deleted"),
        "{:?}",
        process.stderr()
    );
}

#[test_support::test]
async fn idle_processes_notice_that_their_directories_are_gone() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let follower = cluster.others(&[cluster.leader().await])[0];
    let aside = cluster.directory().join("aside");
    fs::remove_dir_all(cluster.replicator(follower).directory()).expect("it can be deleted");
    fs::rename(cluster.node(follower).directory(), aside).expect("it can be moved");
    for is_node in [true, false] {
        let program = if is_node {
            cluster.node(follower)
        } else {
            cluster.replicator(follower)
        };
        let directory = program.directory().display().to_string();
        let process = program.process();
        assert_eq!(process.wait().await.code(), Some(1));
        let error = process.stderr().concat();
        assert!(error.contains(&format!("{directory} has lost")), "{error}");
    }
    cluster
        .raftctl(&["submit", "the others continue"])
        .await
        .expect(0, &[]);
}
