//! Drives the [`CircuitBreaker`] with the clock, and applies its concurrency limit to the worker.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use raftlog_client::consumer::Concurrency;
use tokio::sync::Notify;
use tokio::time::sleep_until;

use crate::PushWorkerMonitor;
use crate::circuit_breaker::CircuitBreaker;

pub(crate) struct CircuitBreakerGate {
    breaker: Mutex<CircuitBreaker>,
    concurrency: Concurrency,
    /// Wakes `run_timer` when the limit falls to 0, so that it sets its timer for the end of the pause.
    paused: Notify,
    monitor: Arc<PushWorkerMonitor>,
}

impl CircuitBreakerGate {
    pub(crate) fn new(probing: CircuitBreaker, monitor: Arc<PushWorkerMonitor>) -> Self {
        monitor.set_endpoint_state(probing.endpoint());
        Self {
            concurrency: Concurrency::new(probing.limit(Instant::now())),
            breaker: Mutex::new(probing),
            paused: Notify::new(),
            monitor,
        }
    }

    pub(crate) fn concurrency(&self) -> Concurrency {
        self.concurrency.clone()
    }

    /// Calls `call` with the current time, and then gives the resulting limit to the worker and the state of the endpoint to the monitor.
    /// The limit changes under the same lock, so an older one never replaces a newer one.
    pub(crate) fn with_breaker<T>(&self, call: impl FnOnce(&mut CircuitBreaker, Instant) -> T) -> T {
        let mut probing = self.breaker.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let before = probing.endpoint();
        let result = call(&mut probing, now);
        let limit = probing.limit(now);
        if limit != self.concurrency.get() {
            self.concurrency.set(limit);
            if limit == 0 {
                self.paused.notify_one();
            }
        }
        if probing.endpoint() != before {
            self.monitor.set_endpoint_state(probing.endpoint());
        }
        result
    }

    /// Ends each pause when its time is up.
    pub(crate) async fn run_timer(&self) -> Infallible {
        loop {
            match self.with_breaker(|probing, now| probing.next_limit_increase(now)) {
                // A later outage may have a shorter pause.
                Some(due) => tokio::select! {
                    () = sleep_until(due.into()) => {}
                    () = self.paused.notified() => {}
                },
                None => self.paused.notified().await,
            }
        }
    }
}
