//! The responses that readers, conditions and consumers get where operations have expired.

mod commands;
mod grpc;
mod http;
mod sdks;

use processes::address::ServiceAddress;
use processes::api;
use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::drivers::BuiltSdkTestDriver;
use processes::released::ReleasedBinaries;
use processes::wait::eventually;
use raftlog_proto::v1::{LoggedOperation, WatchRequest, WatchResponse};
use raftlog_proto::{OPERATION_BYTES_MAX, error::reason_of, reason};
use serde_json::json;
use tonic::{Status, Streaming};

use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::TestHttpClient;

const ORIGIN: &str = "http://shop.example";
/// These large operations exceed the window of a stream that is not read.
const BACKLOG_OPERATIONS: usize = 16;

/// A log with an order, three expired jobs, another order, and a job that a consumer has not finished.
struct ExpiredJobsFixture {
    cluster: TestCluster,
    http: TestHttpClient,
    orders: [u64; 2],
    /// The second expired job, as a watch has returned it before.
    inside: LoggedOperation,
    cutoff: u64,
    held: u64,
}

/// The pass rewrites only chunks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExpiredJobStorage {
    Segment,
    Chunk,
}

impl ExpiredJobsFixture {
    async fn start(storage: ExpiredJobStorage) -> Self {
        let cluster =
            start_with_expiry(&["--expire=metrics/=1s", "--allow-erasure", "--cors-origin", ORIGIN]).await;
        let http = TestHttpClient::at(cluster.address(1));
        http.events("subject=$expire", None).await.operation().await;
        let settings = json!({"start": "first", "order": "log", "prefixes": ["jobs/"]});
        let worker = ConsumerHttpClient::new(&http, "worker").create(settings).await;
        let placed = http.append("orders/1", "placed").await;
        for subject in ["jobs/a", "jobs/a", "jobs/b"] {
            http.append(subject, "gone").await;
        }
        let paid = http.append("orders/1", "paid").await;
        if storage == ExpiredJobStorage::Chunk {
            // An erasure has the replicator seal its log.
            http.append("scrap", "x").await;
            cluster
                .raftctl(&["erase", "--subject=scrap", "--yes"])
                .await
                .expect(0, &[]);
            cluster
                .raftctl(&["erase", "status", "--wait"])
                .await
                .expect(0, &[]);
        }
        let held = http.append("jobs/held", "waiting").await;
        let request = WatchRequest {
            from_index: placed + 2,
            ..Default::default()
        };
        let inside = grpc::watch(&cluster, request).await.unwrap().operations.remove(0);
        for _ in 0..3 {
            assert!(worker.end(&worker.lease("max=1").await, json!({})).await);
        }
        let cutoff = paid - 1;
        wait_until_expired(&http, cutoff).await;
        Self {
            cluster,
            http,
            orders: [placed, paid],
            inside,
            cutoff,
            held,
        }
    }

    async fn wait_for_hole(&self) {
        eventually("a token whose hash cannot be checked", async || {
            let resumed = grpc::watch(&self.cluster, self.orders_after_wrong_hash()).await;
            resumed.map_err(|status| status.to_string())
        })
        .await;
    }

    fn orders_after_wrong_hash(&self) -> WatchRequest {
        let hash = format!("{:016x}", self.inside.running_hash);
        WatchRequest {
            resume_token: self.inside.resume_token.replace(&hash, &"0".repeat(16)),
            subjects: vec!["orders/1".to_owned()],
            ..Default::default()
        }
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.cluster.port(1))
    }
}

async fn start_with_expiry(node_flags: &[&str]) -> TestCluster {
    let flags = [&["--expire=jobs/=1s", "--expire-grace=0s"][..], node_flags].concat();
    let options = TestClusterConfig::quick().of(1).with_node_flags(&flags);
    TestCluster::start(options).await
}

pub(crate) async fn wait_until_expired(http: &TestHttpClient, index: u64) {
    eventually("an operation to expire", async || {
        let response = http.get(&format!("/v1/operations/{index}")).await;
        (response.status == 410)
            .then_some(())
            .ok_or(format!("{response:?}"))
    })
    .await;
}

#[test_support::test]
async fn readers_get_nothing_expired_before_the_pass() {
    let log = ExpiredJobsFixture::start(ExpiredJobStorage::Segment).await;
    assert!(
        grpc::watch(&log.cluster, log.orders_after_wrong_hash())
            .await
            .is_err()
    );
    Box::pin(grpc::check(&log)).await;
    Box::pin(http::check(&log)).await;
    Box::pin(http::check_lower_cutoff(&log)).await;
}

#[test_support::test]
async fn readers_get_the_same_from_a_hole() {
    let log = ExpiredJobsFixture::start(ExpiredJobStorage::Chunk).await;
    log.wait_for_hole().await;
    Box::pin(grpc::check(&log)).await;
    Box::pin(http::check(&log)).await;
    Box::pin(commands::check(&log, binaries::path("raftctl"))).await;
}

#[test_support::test]
async fn only_a_watch_of_expiring_subjects_needs_a_leader() {
    let mut cluster = start_with_expiry(&[]).await;
    let http = TestHttpClient::at(cluster.address(1));
    wait_until_expired(&http, http.append("jobs/a", "gone").await).await;
    for _ in 0..BACKLOG_OPERATIONS {
        http.append("orders/1", vec![b'x'; OPERATION_BYTES_MAX / 2]).await;
    }
    let at = cluster.replicator_address(1);
    let unread = watch(at, &["jobs/", "orders/"]).await.unwrap();
    let idle = watch(at, &["jobs/"]).await.unwrap();
    // The start of a further watch is a contact with the leader. Without any, the others would take much longer to end.
    watch(at, &["jobs/"]).await.unwrap();
    cluster.node(1).kill().await;
    for (prefix, begins) in [("orders/", true), ("jobs/", false)] {
        assert_eq!(watch(at, &[prefix]).await.is_ok(), begins, "{prefix}");
    }
    assert_eq!(count_until_contact_is_lost(idle).await, 0);
    assert!(count_until_contact_is_lost(unread).await < BACKLOG_OPERATIONS);
}

async fn watch(at: ServiceAddress, prefixes: &[&str]) -> Result<Streaming<WatchResponse>, Status> {
    let request = WatchRequest {
        subject_prefixes: prefixes.iter().map(ToString::to_string).collect(),
        ..Default::default()
    };
    api::call(api::operation_log(at).watch(request)).await
}

async fn count_until_contact_is_lost(mut watch: Streaming<WatchResponse>) -> usize {
    let mut count = 0;
    loop {
        match watch.message().await {
            Ok(message) => count += message.unwrap().operations.len(),
            Err(status) => {
                assert_eq!(reason_of(&status).unwrap(), reason::NO_LEADER);
                return count;
            }
        }
    }
}

#[test_support::test]
async fn the_released_raftctl_misses_nothing_that_is_kept() {
    let released = ReleasedBinaries::unpack();
    let log = ExpiredJobsFixture::start(ExpiredJobStorage::Chunk).await;
    log.wait_for_hole().await;
    Box::pin(commands::check(&log, &released.path("raftctl"))).await;
}

#[test_support::test]
async fn current_and_released_clients_miss_nothing_that_is_kept() {
    let sources = tempfile::tempdir().unwrap();
    let mut drivers = BuiltSdkTestDriver::of_last_release(sources.path());
    drivers.extend(BuiltSdkTestDriver::of_all_sdks());
    let log = ExpiredJobsFixture::start(ExpiredJobStorage::Chunk).await;
    log.wait_for_hole().await;
    for (number, driver) in drivers.into_iter().enumerate() {
        eprintln!("{driver:?}");
        Box::pin(sdks::check(&log, &driver.start(&[log.address()]), number)).await;
    }
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn the_java_client_misses_nothing_that_is_kept() {
    let driver = BuiltSdkTestDriver::java();
    let log = ExpiredJobsFixture::start(ExpiredJobStorage::Chunk).await;
    log.wait_for_hole().await;
    Box::pin(sdks::check(&log, &driver.start(&[log.address()]), 0)).await;
}
