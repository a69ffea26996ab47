//! The limits of consumers, and pulls whose clients go away.

use futures::future::join_all;
use processes::api;
use processes::cluster::TestCluster;
use processes::wait::eventually;
use raftlog_proto::error::reason_of;
use raftlog_proto::v1::consumers_client::ConsumersClient;
use raftlog_proto::{MESSAGE_BYTES_MAX, reason, v1};
use serde_json::{Value, json};
use tonic::codec::CompressionEncoding::Gzip;

use super::{ConsumerHttpClient, indexes};
use crate::http_api::client::{TestHttpClient, metric, raw};

pub(super) async fn check(cluster: &TestCluster, leader: u32, follower: u32) {
    let http = TestHttpClient::at(cluster.address(follower)).with_http2().await;
    let consumer = ConsumerHttpClient::new(&http, "limits");
    let consumer = consumer
        .create(json!({"start": "new", "prefixes": ["limits/"]}))
        .await;
    waiting_pulls(cluster, [leader, follower], &consumer).await;
    long_responses(cluster, follower, &consumer).await;

    let existing = http.get("/v1/consumers").await.json(200)["consumers"]
        .as_array()
        .unwrap()
        .len();
    let others: Vec<_> = (existing..=128)
        .map(|number| ConsumerHttpClient::new(&http, &format!("n{number}")))
        .collect();
    let settings = json!({"start": "new", "subjects": ["none"]});
    let responses = join_all(others.iter().map(|other| other.request("PUT", settings.clone()))).await;
    let rejected: Vec<_> = responses
        .iter()
        .filter(|response| response.status != 201)
        .collect();
    assert_eq!(rejected.len(), 1, "{rejected:?}");
    rejected[0].problem(409, "TOO_MANY_CONSUMERS");
    join_all(others.iter().map(|other| other.request("DELETE", Value::Null))).await;
}

async fn waiting_pulls(cluster: &TestCluster, nodes: [u32; 2], consumer: &ConsumerHttpClient) {
    let at = cluster.address(nodes[1]);
    let by_http1 = raw(
        at,
        b"POST /v1/consumers/limits/pull?wait=1m HTTP/1.1\r\nhost: localhost\r\n\r\n",
    )
    .await;
    let grpc = ConsumersClient::new(api::channel(at));
    let mut pulls = tokio::task::JoinSet::new();
    for number in 1..256 {
        let mut grpc = grpc.clone();
        let consumer = consumer.clone();
        pulls.spawn(async move {
            if number % 2 == 0 {
                drop(consumer.pull("wait=1m").await);
            } else {
                grpc.pull(pull(1, 60_000)).await.unwrap();
            }
        });
    }
    consumer.wait_for(json!({"waiting_pulls": 256})).await;
    consumer
        .request("POST /pull", Value::Null)
        .await
        .problem(429, "BACKPRESSURE");
    // On the connection that has half of the pulls.
    consumer.http.append("other", "a writer goes on").await;

    drop((by_http1, pulls));
    consumer.wait_for(json!({"waiting_pulls": 0})).await;
    for node in nodes {
        eventually("the slots of pulls to be free", async || {
            let pulls = metric(cluster, node, "raftlog_node_pulls").await;
            (pulls == 0).then_some(()).ok_or(format!("{pulls} pulls"))
        })
        .await;
    }
    let waiting = consumer.waiting_pull().await;
    let index = consumer.http.append("limits/a", "x").await;
    let lease = &waiting.await.unwrap().json(200)["leases"][0];
    assert_eq!((&lease["attempt"], indexes(lease)), (&json!(1), vec![index]));
    assert!(consumer.end(lease, json!({})).await);
}

fn pull(leases: u32, wait_milliseconds: u64) -> v1::PullRequest {
    v1::PullRequest {
        name: "limits".into(),
        leases,
        wait_milliseconds: Some(wait_milliseconds),
        ..Default::default()
    }
}

async fn long_responses(cluster: &TestCluster, node: u32, consumer: &ConsumerHttpClient) {
    // Each takes 1.8 MB in JSON.
    for subject in ["limits/a", "limits/b", "limits/c"] {
        consumer.http.append(subject, vec![1; 300_000]).await;
    }
    let response = consumer.request("POST /pull?leases=9", Value::Null).await;
    assert!(
        (1_800_000..=4 << 20).contains(&response.body.len()),
        "{}",
        response.body.len()
    );

    let grpc = ConsumersClient::new(api::channel(cluster.address(node)));
    let mut grpc = grpc
        .send_compressed(Gzip)
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    let lease = grpc
        .pull(pull(1, 60_000))
        .await
        .unwrap()
        .into_inner()
        .leases
        .remove(0);
    assert_eq!(lease.operations[0].data, vec![1; 300_000]);
    let acknowledge = |acks| v1::AcknowledgeRequest {
        name: "limits".into(),
        acks,
    };
    let flood = grpc
        .acknowledge(acknowledge(vec![v1::Acknowledgement::default(); 70_000]))
        .await;
    assert_eq!(
        reason_of(&flood.unwrap_err()).as_deref(),
        Some(reason::INVALID_REQUEST)
    );
    let park = v1::Acknowledgement {
        token: lease.token,
        action: v1::LeaseAction::Park.into(),
        error: "e".repeat(200_000),
        ..Default::default()
    };
    assert_eq!(
        grpc.acknowledge(acknowledge(vec![park]))
            .await
            .unwrap()
            .into_inner()
            .lost,
        [""; 0]
    );
    assert_eq!(
        consumer.queues("state=parked").await[0]["error"],
        "e".repeat(1_024)
    );
}
