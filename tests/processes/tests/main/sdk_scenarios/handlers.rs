//! How a worker must behave in a deployment, and with handlers that hang or block.

use std::collections::BTreeSet;
use std::time::Duration;

use processes::cluster::TestCluster;
use processes::drivers::BuiltSdkTestDriver;
use processes::wait::{eventually, holds_for};
use raftlog_client::consumer::{ConsumerSettings, DeclareConsumerRequest, QueueState};
use serde_json::json;

use super::workers::{SHORT_LEASE, SdkConsumerWorkerFixture, assert_warned};
use super::{batches, jobs, links, steering};

/// Also runs the scenarios of [`links`], [`steering`], [`jobs`] and [`batches`].
pub(super) async fn run_scenarios(built: BuiltSdkTestDriver) {
    let mut cluster = links::start_cluster().await;
    let stage = SdkConsumerWorkerFixture::new(built, &cluster);
    rolling_deployment(&stage.only("deploy"), &mut cluster).await;
    // These handlers would block the workers of the other scenarios.
    blocking_handlers(&stage.only("block")).await;
    // These workers have to extend short leases in time, so their process has no other work meanwhile.
    tokio::join!(
        Box::pin(drain(stage.only("drain"))),
        Box::pin(hung_handler(stage.only("hung"))),
        Box::pin(cancelled_handlers(stage.only("late"))),
    );
    tokio::join!(
        Box::pin(steering::run_scenarios(&stage)),
        Box::pin(jobs::run_scenarios(&stage)),
        Box::pin(batches::run_scenarios(&stage)),
        Box::pin(batches::progress_belongs_to_its_filter(&stage)),
        Box::pin(links::run_on_cluster(&stage, &cluster)),
    );
}

async fn rolling_deployment(stage: &SdkConsumerWorkerFixture, cluster: &mut TestCluster) {
    let newer = json!({"prefixes": ["deploy/a", "deploy/b"], "update": true});
    let new = stage.start_with("deploy", "new", &newer);
    stage.wait_for_pulls("deploy", 1).await;
    let old = stage.start_with(
        "deploy",
        "old",
        &json!({"prefixes": ["deploy/a"], "update": true}),
    );
    stage.wait_for_pulls("deploy", 2).await;
    stage.stop("new", new).await;
    // Only its pulls can tell the next leader what the old worker has declared.
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    let (first, _) = stage.append("deploy", "ba").await;
    assert_eq!(stage.expect(first + 1, 1).await["worker"], "old");
    let new = stage.start_with("deploy", "again", &newer);
    stage.expect(first, 1).await;

    let queues = stage.queues("deploy").await;
    let names: BTreeSet<_> = queues.iter().map(|queue| queue.worker.as_str()).collect();
    assert!(names.len() == 2 && !names.contains(""), "{queues:?}");
    stage.stop("again", new).await;
    stage.stop("old", old).await;
}

/// Each handler blocks for a tenth of the lease, so together they take longer than it.
async fn blocking_handlers(stage: &SdkConsumerWorkerFixture) {
    let subjects = "abcdefghijkl";
    stage.append_data("block", subjects, "block").await;
    let running = stage.start("block", "block", 16, SHORT_LEASE);
    eventually("all handlers to end", async || {
        let queues = stage.queues_once_declared("block").await?;
        assert!(queues.iter().all(|queue| queue.attempts == 0), "{queues:?}");
        match stage.pending("block").await {
            0 => Ok(()),
            pending => Err(format!("{pending} are pending")),
        }
    })
    .await;
    stage.stop("block", running).await;
    let mut indexes = BTreeSet::new();
    for _ in subjects.chars() {
        let delivery = stage.delivery().await;
        assert!(
            indexes.insert(delivery["index"].as_u64()),
            "{delivery} came twice"
        );
    }
}

async fn drain(stage: SdkConsumerWorkerFixture) {
    let (first, _) = stage.append("drain", "aa").await;
    let patient =
        json!({"concurrency": 2, "lease_timeout_ms": SHORT_LEASE.as_millis(), "drain_ms": 3_600_000});
    let running = stage.start_with("drain", "patient", &patient);
    let delivery = stage.expect(first, 1).await;
    stage.wait_for_pulls("drain", 1).await;
    stage.call(json!({"call": "stop", "worker": "patient"})).await;
    stage.wait_for_pulls("drain", 0).await;
    stage.append("drain", "b").await;
    holds_for(SHORT_LEASE.mul_f64(1.2), "the lease", async || {
        let queues = stage.queues("drain").await;
        match queues.first().map(|it| (it.index, it.state(), it.attempts)) {
            Some((index, QueueState::Leased, 0)) if index == first => Ok(()),
            _ => Err(format!("{queues:?}")),
        }
    })
    .await;
    stage.finish(&delivery, "ack").await;
    // If another handler had begun, this would not end.
    stage.stop("patient", running).await;
    assert_eq!(stage.pending("drain").await, 2);

    let running = stage.start_with("drain", "hasty", &json!({"drain_ms": 200}));
    let delivery = stage.delivery().await;
    assert_warned(&stage.stop("hasty", running).await, "the stop cancels handlers");
    stage.cancelled(&delivery).await;
    assert_eq!(stage.pending("drain").await, 2);
}

/// A handler that ends after its cancellation has succeeded only if it says so. By default, a stop does not cancel it at once.
async fn cancelled_handlers(stage: SdkConsumerWorkerFixture) {
    let (first, _) = stage.append("late", "ab").await;
    let running = stage.start_with("late", "stubborn", &json!({"concurrency": 3, "stubborn": true}));
    let deliveries = [stage.delivery().await, stage.delivery().await];
    stop_and_keep_leases(&stage, "stubborn").await;
    for delivery in &deliveries {
        let outcome = if delivery["index"] == first { "ack" } else { "done" };
        stage.finish(delivery, outcome).await;
    }
    stage.stop("stubborn", running).await;
    assert_eq!(stage.pending("late").await, 1);

    let running = stage.start_with(
        "late",
        "default",
        &json!({"concurrency": 2, "default_drain": true}),
    );
    let again = stage.expect(first, 1).await;
    stop_and_keep_leases(&stage, "default").await;
    stage.finish(&again, "ack").await;
    stage.stop("default", running).await;
    assert_eq!(stage.pending("late").await, 0);

    let (marked, _) = stage.append_data("late", "c", "marked").await;
    let running = stage.start_with("late", "obedient", &json!({}));
    stage.expect(marked, 1).await;
    stage.stop("obedient", running).await;
    assert_eq!(stage.pending("late").await, 0);
}

/// Returns when a worker without a drain has long cancelled its handlers.
async fn stop_and_keep_leases(stage: &SdkConsumerWorkerFixture, worker: &str) {
    stage.wait_for_pulls("late", 1).await;
    stage.call(json!({"call": "stop", "worker": worker})).await;
    stage.wait_for_pulls("late", 0).await;
    holds_for(Duration::from_secs(1), "the leases", async || {
        let queues = stage.queues("late").await;
        if !queues.is_empty() && queues.iter().all(|it| it.state() == QueueState::Leased) {
            Ok(())
        } else {
            Err(format!("{queues:?}"))
        }
    })
    .await;
}

async fn hung_handler(stage: SdkConsumerWorkerFixture) {
    let (first, _) = stage.append("hung", "a").await;
    // The first extension is due after two seconds.
    let options =
        json!({"concurrency": 2, "lease_timeout_ms": 6_000, "attempt_timeout_ms": 1_500, "stubborn": true});
    let running = stage.start_with("hung", "hung", &options);
    let hung = stage.expect(first, 1).await;
    eventually("the attempt to time out", async || waits_for_worker(&stage).await).await;
    holds_for(Duration::from_secs(1), "the wait for the handler", async || {
        waits_for_worker(&stage).await
    })
    .await;
    // On a busy host, the next attempt might time out too.
    remove_attempt_timeout(&stage).await;
    // The handler is cancelled, so its return is no success.
    stage.finish(&hung, "ack").await;
    // This worker is excluded from the queue until it has reported an outcome for the lost token.
    stage.finish(&stage.delivery_of(first).await, "ack").await;
    stage.wait_until_done("hung").await;
    assert_warned(&stage.stop("hung", running).await, "is lost");
}

async fn remove_attempt_timeout(stage: &SdkConsumerWorkerFixture) {
    let request = DeclareConsumerRequest {
        name: "hung".to_owned(),
        settings: Some(ConsumerSettings {
            attempt_timeout_milliseconds: Some(0),
            ..Default::default()
        }),
        ..Default::default()
    };
    stage.client.declare_consumer(request).await.unwrap();
}

async fn waits_for_worker(stage: &SdkConsumerWorkerFixture) -> Result<(), String> {
    match &stage.queues("hung").await[..] {
        [queue] if !queue.waits_for.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    }
}
