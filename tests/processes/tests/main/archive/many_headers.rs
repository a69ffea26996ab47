//! Operations with more than 16 headers, which need feature level 5.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process;
use processes::released::{ReleasedBinaries, ReleasedVersion};
use raftlog_proto::v1::{self, operations_client::OperationsClient};
use serde_json::{Map, Value, json};

use super::{archive, restore, url};
use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::{TestHttpClient, TestHttpResponse};

/// Each header has a name of two bytes, and an empty value.
fn headers(count: usize) -> impl Iterator<Item = (String, String)> {
    (0..count).map(|number| (format!("{number:02}"), String::new()))
}

/// Appends a submission whose operations have 1 KiB each, with their headers.
async fn append(http: &TestHttpClient, operations: usize, header_count: usize) -> TestHttpResponse {
    let headers: Map<_, _> = headers(header_count)
        .map(|(name, value)| (name, Value::from(value)))
        .collect();
    let operation = json!({"data": "x".repeat(1_024 - 2 * header_count), "headers": headers});
    let submission = json!({"operations": vec![operation; operations]});
    http.request("POST /v1/submissions", &[], submission.to_string())
        .await
}

#[test_support::test]
async fn largest_submission_is_stored_leased_archived_and_restored() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    append(&http, 1_024, 32).await.json(200);
    let original = http.get("/v1/operations").await.lines();
    assert_eq!(original[1_023]["headers"].as_object().unwrap().len(), 32);
    let consumer = ConsumerHttpClient::new(&http, "c")
        .create(json!({"start": "first"}))
        .await;
    assert_eq!(
        consumer.lease("").await["operations"][0]["headers"],
        original[0]["headers"]
    );
    cluster.wait_until_executed(1_024).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);

    restore(&mut cluster, "1024").await;
    cluster.wait_until_ready().await;
    assert_eq!(http.get("/v1/operations").await.lines(), original);
    cluster.wait_for_level(1, 6).await;
}

/// Only the submission with many headers is rejected, also if it shares its request with another.
async fn reject_below_level_5(cluster: &TestCluster) {
    let rejection = append(&TestHttpClient::at(cluster.address(1)), 1, 17).await;
    assert_eq!(rejection.problem(503, "FEATURE_UNAVAILABLE")["appended"], "no");
    let submissions = [17, 16].map(|count| v1::AppendSubmission {
        operations: vec![v1::NewOperation {
            data: "x".into(),
            subject: String::new(),
            headers: headers(count).collect(),
        }],
        ..Default::default()
    });
    let request = v1::AppendRequest {
        submissions: submissions.into(),
        ..Default::default()
    };
    let mut client = OperationsClient::connect(format!("http://{}", cluster.address(1)))
        .await
        .unwrap();
    let outcomes = client.append(request).await.unwrap().into_inner().outcomes;
    assert_eq!(outcomes[0].error_reason, "FEATURE_UNAVAILABLE");
    assert_eq!(outcomes[1].first_index, 1);
}

#[test_support::test]
async fn many_headers_wait_for_level_5_and_stop_a_released_archiver_without_damage() {
    let release = ReleasedBinaries::unpack(ReleasedVersion::V0_3);
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    cluster.node(1).install_from(&release.path("raft-node"));
    cluster.start_all();
    cluster.wait_for_level(1, 4).await;
    cluster.kill_all().await;
    cluster.node(1).install("raft-node");
    cluster.start_all();
    cluster.wait_until_ready().await;
    reject_below_level_5(&cluster).await;

    let released = async |arguments: &[&str]| {
        process::run(&release.path("raftctl"), &cluster.with_addresses(arguments), b"").await
    };
    let url = url(&cluster);
    let once = ["archive", "--to", &url, "--once"];
    released(&once).await.expect(0, &[]);
    cluster.raftctl(&["feature-level", "raise"]).await.expect(0, &[]);
    append(&TestHttpClient::at(cluster.address(1)), 1, 32)
        .await
        .json(200);
    cluster.wait_until_executed(2).await;

    released(&["watch", "--from=2", "-o", "json"])
        .await
        .expect(0, &[r#""31":"""#]);
    released(&once)
        .await
        .expect(1, &["use the raftctl of its version"]);
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    released(&once).await.expect(1, &["use a newer binary"]);
    archive(&cluster, &["verify"])
        .await
        .expect(0, &["2 operations", "intact"]);
}
