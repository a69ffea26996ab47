//! The worker of `raftctl deliver`: it joins the leases of the Rust SDK to the transports of the executors.
//!
//! [`run`] declares a consumer and works for it. A [`PushWorkerMonitor`] has its status, its metrics and its log lines.

mod circuit_breaker;
mod gate;
mod leases;
mod metrics;
mod monitor;
mod restoration;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftlog_client::consumer::{Consumer, DeclareConsumerRequest, Worker};
use raftlog_client::{Client, Error};
use raftlog_delivery::DeliveryEndpoint;
use raftlog_health::DeliverProblemKind;
use tokio::time::sleep;

use circuit_breaker::{CircuitBreaker, QueueBackoffRange};
use gate::CircuitBreakerGate;
use leases::PushLeaseHandler;
pub use monitor::PushWorkerMonitor;
use restoration::DeclaredSettingsGuard;

/// The wait between two requests for the status of the consumer, and between two declarations that get no response.
const INTERVAL: Duration = Duration::from_secs(1);

/// The settings of a delivery: its consumer, and the way its operations are sent.
#[derive(Clone, Debug)]
pub struct PushWorkerConfig {
    /// The consumer.
    pub declaration: DeclareConsumerRequest,
    /// Whether the declaration is repeated after another client has changed one of its settings.
    pub restores_settings: bool,
    /// Maximum number of concurrent attempts.
    pub parallel: usize,
    /// The most operations in a request; `None` without batches.
    pub batch: Option<usize>,
    /// Timeout of an attempt.
    pub timeout: Duration,
    /// The time that running attempts get after the stop.
    pub drain: Duration,
}

/// Delivers until `stop` is ready, or the cluster rejects the worker. It outlasts outages, also at the start.
pub async fn run(
    client: &Client,
    endpoint: impl DeliveryEndpoint,
    settings: &PushWorkerConfig,
    monitor: &Arc<PushWorkerMonitor>,
    stop: impl Future,
) -> Result<(), Error> {
    let client = &client.outlasting_proxy_denials();
    let mut stop = pin!(stop);
    let consumer = tokio::select! {
        declared = declare(client, settings, monitor) => declared?,
        _ = &mut stop => return Ok(()),
    };
    let probing = CircuitBreaker::new(settings.parallel, backoff_of(&consumer));
    let guard = settings.restores_settings.then(|| {
        let given = settings.declaration.settings.clone().unwrap_or_default();
        DeclaredSettingsGuard::new(given, consumer.settings.clone().unwrap_or_default())
    });
    monitor.declared(consumer, &endpoint);
    let gate = CircuitBreakerGate::new(probing, Arc::clone(monitor));
    let mut worker = Worker::with_declaration(settings.declaration.clone())
        .concurrency(gate.concurrency())
        .stop_timeout(settings.drain);
    if let Some(batch) = settings.batch {
        worker = worker.lease_operations(batch);
    }
    let leases = Arc::new(PushLeaseHandler::new(
        endpoint,
        settings.clone(),
        gate,
        Arc::clone(monitor),
    ));
    let shared = Arc::clone(&leases);
    let stop = async {
        stop.await;
        leases.stop();
    };
    tokio::select! {
        ended = client.consume_leases(worker, stop, move |lease| Arc::clone(&shared).deliver(lease)) => ended,
        never = leases.gate.run_timer() => match never {},
        never = observe(client, settings, monitor, &leases.gate, guard) => match never {},
    }
}

/// Whether an error is transient, so that [`run`] should be called again.
pub fn is_temporary(error: &Error) -> bool {
    monitor::reason_of(error) == DeliverProblemKind::Unreachable
}

/// Declares the consumer, and tries again for as long as the cluster is unreachable. This declaration names no worker, so its update
/// replaces the filter at once. The SDK's worker then declares the same again, which changes nothing. That alone would only add to the
/// filter, tell nobody about an outage, and end if no endpoint is a node yet, as behind a proxy.
async fn declare(
    client: &Client,
    settings: &PushWorkerConfig,
    monitor: &PushWorkerMonitor,
) -> Result<Consumer, Error> {
    loop {
        match client.declare_consumer(settings.declaration.clone()).await {
            Ok(declared) => return Ok(declared.consumer.unwrap_or_default()),
            Err(error) if is_temporary(&error) => monitor.failed(&error),
            Err(error) => return Err(error),
        }
        sleep(INTERVAL).await;
    }
}

fn backoff_of(consumer: &Consumer) -> QueueBackoffRange {
    let settings = consumer.settings.clone().unwrap_or_default();
    QueueBackoffRange {
        first: Duration::from_millis(settings.backoff_min_milliseconds()),
        longest: Duration::from_millis(settings.backoff_max_milliseconds()),
    }
}

async fn observe(
    client: &Client,
    settings: &PushWorkerConfig,
    monitor: &PushWorkerMonitor,
    gate: &CircuitBreakerGate,
    mut guard: Option<DeclaredSettingsGuard>,
) -> Infallible {
    loop {
        sleep(INTERVAL).await;
        match client.get_consumer(&settings.declaration.name).await {
            Ok(consumer) => {
                let looks_fine = consumer
                    .causes
                    .as_ref()
                    .is_some_and(|it| it.oldest_failing.is_none());
                gate.with_breaker(|probing, now| {
                    probing.backoff = backoff_of(&consumer);
                    if looks_fine {
                        probing.report_again(now);
                    }
                });
                let present = consumer.settings.clone().unwrap_or_default();
                monitor.observed(consumer);
                if let Some(guard) = &mut guard {
                    if guard.observe(&present, Instant::now()) && restore(client, settings).await.is_err() {
                        guard.failed(Instant::now());
                    }
                    monitor.set_changed_settings(guard.report());
                }
            }
            Err(error) => monitor.failed(&error),
        }
    }
}

/// Repeats the declaration. Without its start, it cannot undo a deletion of the consumer.
async fn restore(client: &Client, settings: &PushWorkerConfig) -> Result<(), Error> {
    let mut declaration = settings.declaration.clone();
    declaration.settings.get_or_insert_default().start = None;
    client.declare_consumer(declaration).await.map(drop)
}
