//! Sequences that are used again after the leader has compacted their first operation.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use raftlog_client::Submission;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::{SubmitManyRequest, SubmitManyResponse};

const OPERATIONS: u64 = 200;

/// Submits `NAME 1`, `NAME 2`, ... in one session, which is always the same.
async fn submit_all(port: u16, name: &str) -> SubmitManyResponse {
    let request = SubmitManyRequest {
        client_id: "till".to_owned(),
        operations: (1..=OPERATIONS)
            .map(|number| format!("{name} {number}").into())
            .collect(),
        sequences: (1..=OPERATIONS).collect(),
        ..SubmitManyRequest::default()
    };
    api::operations(port)
        .submit_many(request)
        .await
        .unwrap()
        .into_inner()
}

#[test_support::test]
async fn compacted_operations_are_compared_as_far_as_the_replicator_has_them() {
    let flags = ["--snapshot-every-operations", "10"];
    let options = TestClusterConfig::quick().of(1).with_node_flags(&flags);
    let mut cluster = TestCluster::start(options.with_cap()).await;
    let port = cluster.port(1);
    let first = submit_all(port, "sale").await;
    eventually("the node to compact the operations", async || {
        api::submit(port, "filler")
            .await
            .map_err(|error| error.to_string())?;
        let first = cluster
            .status(1)
            .await
            .map_err(|error| error.to_string())?
            .first_index;
        (first > OPERATIONS)
            .then_some(())
            .ok_or(format!("it holds {first}"))
    })
    .await;

    let retried = submit_all(port, "sale").await;
    assert_eq!(
        (&retried.indexes, &retried.not_compared),
        (&first.indexes, &vec![])
    );
    assert_eq!(submit_all(port, "refund").await.refused.len() as u64, OPERATIONS);
    let rejected = api::submit_in_session(port, "till", 1, "refund")
        .await
        .unwrap_err();
    assert_eq!(reason_of(&rejected).as_deref(), Some(reason::SEQUENCE_REUSED));
    let client = cluster.client(raftlog_client::Options::default());
    let (sender, mut responses) = client.session("till", OPERATIONS).unwrap().into_stream();
    for operation in ["refund", "a new sequence"] {
        sender.send(operation).await.unwrap();
    }
    let error = responses.next().await.unwrap().unwrap_err();
    assert!(error.to_string().contains(reason::SEQUENCE_REUSED), "{error}");
    let log = api::read_log(cluster.replicator_port(1)).await.unwrap();
    assert!(log.iter().all(|logged| logged.data != "a new sequence"));

    // Without the history, the response says so.
    cluster.replicator(1).kill().await;
    assert_eq!(submit_all(port, "refund").await.not_compared, first.indexes);
    let refund = Submission {
        client_id: "till".to_owned(),
        sequence: 1,
        ..Submission::new("refund")
    };
    let receipt = client.submit_with_receipt(refund).await.unwrap();
    assert_eq!((receipt.committed.index, receipt.not_compared), (1, true));
    let (sender, mut responses) = client.session("till", 2).unwrap().into_stream();
    sender.send("refund").await.unwrap();
    assert_eq!(responses.next().await.unwrap().unwrap().first_index, 2);
    assert_eq!(responses.not_compared(), 1);
}
