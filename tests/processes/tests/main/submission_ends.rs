//! Snapshots end where submissions end.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::{AppendRequest, AppendSubmission, NewOperation, TakeSnapshotRequest};

#[test_support::test]
async fn a_snapshot_is_taken_while_the_executor_is_stuck_inside_a_submission() {
    let mut options = TestClusterConfig::quick().of(1);
    let flags = [
        "--executor",
        "exec",
        "--exec-command",
        r#"["grep", "-q", "good"]"#,
    ];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let cluster = TestCluster::start(options).await;
    let submission = |data: [&'static str; 2]| AppendSubmission {
        operations: Vec::from(data.map(|data| NewOperation {
            data: data.into(),
            ..NewOperation::default()
        })),
        ..AppendSubmission::default()
    };
    let request = AppendRequest {
        submissions: vec![submission(["good", "good"]), submission(["good", "bad"])],
        ..AppendRequest::default()
    };
    let appended = api::call(api::operations(cluster.port(1)).append(request)).await;
    assert_eq!(appended.expect("the cluster works").outcomes[1].first_index, 3);
    cluster.wait_until_executed(3).await;

    let mut client = ClusterClient::new(api::channel(cluster.port(1)));
    for _ in 0..2 {
        let taken = api::call(client.take_snapshot(TakeSnapshotRequest::default())).await;
        assert_eq!(taken.expect("the request is answered").index, 2);
    }
}
