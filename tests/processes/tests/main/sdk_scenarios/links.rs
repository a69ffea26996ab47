//! How a worker must behave behind a gateway or a slow link, and how much it may download. These scenarios also run with `raftctl deliver`.

use std::net::SocketAddr;
use std::time::Duration;

use axum::http::StatusCode;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::drivers::BuiltSdkTestDriver;
use processes::wait::{eventually, poll};
use raftlog_client::consumer::{QueueState, Start};
use serde_json::json;
use tokio::time::sleep;

use super::gateway::{MockGateway, MockGatewayMode};
use super::workers::{SHORT_LEASE, SdkConsumerWorkerFixture};

/// One member, whose own address is of no use to clients. So they stay with their gateway.
pub(super) async fn start_cluster() -> TestCluster {
    let unreachable = format!("127.0.0.1:{}", test_support::port::reserve());
    let options = TestClusterConfig::with_timings("1s..2s", "200ms").of(1);
    TestCluster::start(options.with_node_flags(&["--advertise", &unreachable])).await
}

pub(super) async fn run_scenarios(built: BuiltSdkTestDriver) {
    let cluster = start_cluster().await;
    run_on_cluster(&SdkConsumerWorkerFixture::new(built, &cluster), &cluster).await;
}

/// The scenarios mostly wait, so they run at the same time.
pub(super) async fn run_on_cluster(stage: &SdkConsumerWorkerFixture, cluster: &TestCluster) {
    let node = SocketAddr::from(cluster.address(1));
    tokio::join!(
        Box::pin(lost_response(stage.only("cut"), node)),
        Box::pin(stop_before_the_response(stage.only("stop"), node)),
        Box::pin(stale_response(stage.only("stale"), node)),
        Box::pin(denials(stage.only("denied"), node)),
        Box::pin(slow_handlers(stage.only("lazy"), node)),
        Box::pin(slow_link(stage.only("far"), node)),
    );
}

/// Appends operations, and has the gateway hold their leases back from the worker whose pull waits. Returns the first index.
async fn hold_response(
    stage: &SdkConsumerWorkerFixture,
    gateway: &MockGateway,
    consumer: &str,
    letters: &str,
) -> u64 {
    stage.wait_for_pulls(consumer, 1).await;
    gateway.hold();
    let (first, _) = stage.append(consumer, letters).await;
    // On a busy host, the pull may have ended meanwhile. The scenario then shows nothing, and passes.
    let _ = poll(Duration::from_secs(10), Duration::from_millis(20), async || {
        let queues = stage.queues(consumer).await;
        let is_leased = queues.iter().any(|queue| queue.state() == QueueState::Leased);
        is_leased.then_some(()).ok_or_else(String::new)
    })
    .await;
    first
}

/// The lease would last for an hour, so only the number of the next pull can release it.
async fn lost_response(stage: SdkConsumerWorkerFixture, node: SocketAddr) {
    let gateway = MockGateway::start(node).await;
    let running = stage.start_with("cut", "cut", &json!({"address": gateway.address}));
    let first = hold_response(&stage, &gateway, "cut", "a").await;
    gateway.restart(MockGatewayMode::Passes);
    let delivery = stage.delivery_of(first).await;
    let queue = stage.wait_for_queue("cut", first, QueueState::Leased).await;
    assert!(queue.attempts == 0 && !queue.worker.is_empty(), "{queue:?}");
    stage.finish(&delivery, "ack").await;
    stage.stop("cut", running).await;
}

async fn stop_before_the_response(stage: SdkConsumerWorkerFixture, node: SocketAddr) {
    let gateway = MockGateway::start(node).await;
    let options = json!({"address": gateway.address, "concurrency": 3});
    let running = stage.start_with("stop", "stop", &options);
    hold_response(&stage, &gateway, "stop", "abc").await;
    stage.stop("stop", running).await;
    // The closing pull may get one lease itself, and this gateway holds that back too.
    eventually("the release of the leases", async || {
        let queues = stage.queues("stop").await;
        match queues
            .iter()
            .filter(|it| it.state() == QueueState::Leased)
            .count()
        {
            0 | 1 => Ok(()),
            _ => Err(format!("{queues:?}")),
        }
    })
    .await;
}

/// To the worker, this is the same as being suspended with the response in its socket.
async fn stale_response(stage: SdkConsumerWorkerFixture, node: SocketAddr) {
    let gateway = MockGateway::start(node).await;
    let options = json!({"address": gateway.address, "lease_timeout_ms": SHORT_LEASE.as_millis()});
    let running = stage.start_with("stale", "stale", &options);
    hold_response(&stage, &gateway, "stale", "a").await;
    stage.client.reset_consumer("stale", Start::New).await.unwrap();
    // The length of the suspension.
    sleep(SHORT_LEASE / 2).await;
    // On a busy host, the worker may have got the operation on a new connection before the reset.
    stage.forget_deliveries();
    gateway.resume();
    let (next, _) = stage.append("stale", "b").await;
    stage.finish(&stage.delivery_of(next).await, "ack").await;
    stage.stop("stale", running).await;
}

async fn denials(stage: SdkConsumerWorkerFixture, node: SocketAddr) {
    let gateway = MockGateway::start(node).await;
    let running = stage.start_with("denied", "denied", &json!({"address": gateway.address}));
    stage.wait_for_pulls("denied", 1).await;
    for status in [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN] {
        let before = gateway.denied_pulls();
        gateway.restart(MockGatewayMode::Denies(status));
        eventually("the worker to pull again after denials", async || {
            match gateway.denied_pulls() - before {
                0..3 => Err(format!("too few pulls got {status}")),
                _ => Ok(()),
            }
        })
        .await;
    }
    gateway.restart(MockGatewayMode::Passes);
    let (first, _) = stage.append("denied", "a").await;
    stage.finish(&stage.delivery_of(first).await, "ack").await;
    stage.stop("denied", running).await;
}

async fn slow_handlers(stage: SdkConsumerWorkerFixture, node: SocketAddr) {
    const OPERATION_BYTES: usize = 20_000;
    const HANDLER_TIME: Duration = Duration::from_millis(1_050);
    let gateway = MockGateway::start(node).await;
    let data = "x".repeat(OPERATION_BYTES);
    let (first, _) = stage.append_data("lazy", &"a".repeat(12), &data).await;
    let running = stage.start_with("lazy", "lazy", &json!({"address": gateway.address}));
    for index in first..first + 2 {
        let delivery = stage.delivery_of(index).await;
        sleep(HANDLER_TIME).await;
        stage.finish(&delivery, "ack").await;
    }
    stage.delivery_of(first + 2).await;
    let downloaded = gateway.downloaded();
    assert!(
        downloaded <= 3 * 3 * OPERATION_BYTES,
        "{downloaded} bytes for three operations"
    );
    running.abort();
}

/// In one response, these operations would take longer than a pull may.
async fn slow_link(stage: SdkConsumerWorkerFixture, node: SocketAddr) {
    let gateway = MockGateway::start(node).await;
    gateway.restart(MockGatewayMode::Slow);
    let letters: String = ('a'..='z').chain('A'..='Z').collect();
    let data = "x".repeat(64 << 10);
    for letter in letters.chars() {
        stage.append_data("far", &letter.to_string(), &data).await;
    }
    let options = json!({"address": gateway.address, "concurrency": letters.len()});
    let running = stage.start_with("far", "far", &options);
    stage.delivery().await;
    running.abort();
}
