//! Gives [`Probing`] the time, and applies its limit to the worker.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use raftlog_client::consumer::Concurrency;
use tokio::sync::Notify;
use tokio::time::sleep_until;

use crate::Monitor;
use crate::probing::Probing;

pub(crate) struct Gate {
    probing: Mutex<Probing>,
    concurrency: Concurrency,
    /// Wakes `keep_time` when the limit falls to 0, so that it sets its timer for the end of the pause.
    paused: Notify,
    monitor: Arc<Monitor>,
}

impl Gate {
    pub(crate) fn new(probing: Probing, monitor: Arc<Monitor>) -> Self {
        monitor.endpoint_is(probing.endpoint());
        Self {
            concurrency: Concurrency::new(probing.limit(Instant::now())),
            probing: Mutex::new(probing),
            paused: Notify::new(),
            monitor,
        }
    }

    pub(crate) fn concurrency(&self) -> Concurrency {
        self.concurrency.clone()
    }

    /// Calls `call` with the current time, and then gives the resulting limit to the worker and the state of the endpoint to the monitor.
    /// The limit changes under the same lock, so an older one never replaces a newer one.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&mut Probing, Instant) -> T) -> T {
        let mut probing = self.probing.lock().unwrap_or_else(PoisonError::into_inner);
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
            self.monitor.endpoint_is(probing.endpoint());
        }
        result
    }

    /// Ends each pause when its time is up.
    pub(crate) async fn keep_time(&self) -> Infallible {
        loop {
            match self.with(|probing, now| probing.next_rise(now)) {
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
