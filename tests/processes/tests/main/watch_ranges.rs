//! Ranges of `raftctl watch` that turn out to be empty.

use processes::cluster::{TestCluster, TestClusterConfig};

#[test_support::test]
async fn last_operations_after_the_end_of_the_range_are_an_error() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let empty = cluster.raftctl(&["watch", "--last", "2", "-o", "raw"]).await;
    assert_eq!(empty.expect(0, &[]).text(), "");
    cluster
        .raftctl(&["submit", "a", "b", "c", "d"])
        .await
        .expect(0, &[]);
    let contradictory = cluster.raftctl(&["watch", "--last", "2", "--to", "2"]).await;
    contradictory.expect(1, &["index 3", "--to 2"]);
    for start in [["--last", "2"], ["--from", "3"]] {
        let one = cluster
            .raftctl(&["watch", start[0], start[1], "--to", "3", "-o", "raw"])
            .await;
        assert_eq!(one.expect(0, &[]).text(), "c\n");
    }
}
