//! A client waits for its own operations, not for the executed index.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_client::NewOperation;
use raftlog_proto::v1::{IndexRun, SubmitStreamHeader, SubmitStreamRequest, WaitFor};

use super::{append, with_flags, with_script};

#[test_support::test]
async fn calls_and_streams_are_answered_while_another_subject_hangs() {
    let script = "case $(cat) in hang) exec sleep 3600;; bad) exit 65;; *) printf done;; esac";
    let options = with_script(TestClusterConfig::with_timings("2s..3s", "100ms").of(1), script);
    let flags = "--parallel 2 --on-failure skip --attempt-timeout 1h";
    let cluster = TestCluster::start(with_flags(options, flags)).await;
    append(&cluster, [NewOperation::new("hang").subject("slow")]).await;
    // Without a subject, raftctl calls SubmitClientRequest instead of Append.
    for option in ["--timeout=10m", "--subject=other"] {
        let submit = ["submit", "--wait-for", "executed", option, "good"];
        cluster.raftctl(&submit).await.expect(0, &["done"]);
    }

    let request = SubmitStreamRequest {
        header: Some(SubmitStreamHeader {
            wait_for: WaitFor::Executed.into(),
            ..SubmitStreamHeader::default()
        }),
        operations: ["good", "bad", "good"].map(Into::into).into(),
        acknowledged_through: 0,
    };
    let mut operations = api::operations(cluster.address(1));
    let responses = operations.submit_stream(tokio_stream::once(request)).await;
    let mut responses = responses.unwrap().into_inner();
    let indexes = |runs: Vec<IndexRun>| {
        runs.into_iter()
            .flat_map(|run| run.first_index..run.first_index + run.count)
    };
    let mut answered = Vec::new();
    let mut skipped = Vec::new();
    while let Some(response) = responses.message().await.unwrap() {
        assert_eq!(response.maybe_skipped, []);
        answered.extend(indexes(response.runs));
        skipped.extend(indexes(response.skipped));
    }
    assert_eq!((answered, skipped), (vec![4, 5, 6], vec![5]));
}
