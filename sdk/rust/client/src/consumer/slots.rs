//! The leases of a worker, their handlers, and the acknowledgements that are due.
//!
//! A lease takes a slot until its acknowledgement is in a request. So a worker that cannot acknowledge stops pulling. A request has at
//! most one entry for each lease.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use raftlog_proto::v1::{self, Acknowledgement, LeaseAction};
use tokio::sync::Mutex;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};

use super::lease::{Lease, Outcome, Progress};

/// A running handler's lease is extended this many times within its timeout, so that one lost extension does not end it.
const EXTENSIONS_PER_TIMEOUT: u32 = 3;
/// A handler is cancelled once this part of the timeout has passed without an extension. The rest is its time to stop, before the cluster
/// may give its operations to another worker.
const CANCEL_AT_PART_OF_TIMEOUT: f64 = 0.9;

#[derive(Debug)]
struct Running {
    token: String,
    subject: String,
    progress: Arc<Progress>,
    handler: AbortHandle,
    /// When the timeout of the lease last began; `None` once the handler is cancelled.
    renewed: Option<Instant>,
}

impl Running {
    fn cancel(&mut self) {
        self.handler.abort();
        self.renewed = None;
    }

    fn has_run_for(&self, time: Duration, now: Instant) -> bool {
        self.renewed.is_some_and(|renewed| now - renewed >= time)
    }

    /// Fills in the lease's token, and the progress that the handler has reported. The lease does not end by that.
    fn complete(&self, ack: Acknowledgement) -> Acknowledgement {
        Acknowledgement {
            token: self.token.clone(),
            done_through: ack.done_through.max(self.progress.done_through.load(Relaxed)),
            ..ack
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Slots {
    handlers: JoinSet<Outcome>,
    running: HashMap<Id, Running>,
    /// The task of the newest lease of each subject, and the lock that the handlers of that subject hold. A cancelled handler runs on until
    /// its next `await`, so the lock keeps the next handler from overlapping with it.
    subjects: HashMap<String, (Id, Arc<Mutex<()>>)>,
    /// The acknowledgements of leases that have ended, until they are in a request. Each still takes a slot.
    ended: Vec<Acknowledgement>,
    /// The leases that the request in flight extends, and when it was made.
    extending: Vec<(Id, Instant)>,
    lease_timeout: Duration,
}

impl Slots {
    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    pub(super) fn taken(&self) -> usize {
        self.running.len() + self.ended.len()
    }

    /// Starts handlers until `limit` run, and releases the other leases.
    pub(super) fn start<H, F>(&mut self, pulled: v1::PullResponse, limit: usize, handler: &Arc<H>)
    where
        H: Fn(Lease) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send,
    {
        self.lease_timeout = Duration::from_millis(pulled.lease_timeout_milliseconds);
        for leased in pulled.leases {
            let token = leased.token;
            // It names the queue. It is empty for operations without a subject, and if the whole log is one queue.
            let subject = leased.subject;
            // A queue has one lease at a time, so an earlier one is lost.
            let earlier = self.subjects.get(&subject);
            if let Some(lost) = earlier.and_then(|(id, _)| self.running.get_mut(id)) {
                lost.cancel();
            }
            if self.running.len() >= limit {
                let release = Outcome::release().0;
                self.ended.push(Acknowledgement { token, ..release });
                continue;
            }
            let lock = earlier.map_or_else(Arc::default, |(_, lock)| Arc::clone(lock));
            let progress = Arc::<Progress>::default();
            let lease = Lease {
                subject: subject.clone(),
                attempt: leased.attempt,
                operations: leased.operations,
                progress: Arc::clone(&progress),
            };
            let handle = Arc::clone(handler);
            let held = Arc::clone(&lock);
            let handler = self.handlers.spawn(async move {
                let _held = held.lock().await;
                handle(lease).await
            });
            self.subjects.insert(subject.clone(), (handler.id(), lock));
            let running = Running {
                token,
                subject,
                progress,
                handler,
                renewed: Some(Instant::now()),
            };
            self.running.insert(running.handler.id(), running);
        }
    }

    /// Waits until a handler ends, and collects all that have. It is safe to cancel.
    pub(super) async fn collect(&mut self) {
        let mut next = self.handlers.join_next_with_id().await;
        while let Some(joined) = next {
            let (id, outcome) = joined.unwrap_or_else(|error| (error.id(), outcome_of(&error)));
            let running = self.running.remove(&id).expect("each handler has a lease");
            if matches!(self.subjects.get(&running.subject), Some((newest, _)) if *newest == id) {
                self.subjects.remove(&running.subject);
            }
            self.ended.push(running.complete(outcome.0));
            next = self.handlers.try_join_next_with_id();
        }
    }

    /// The entries for the next request. If there are any, and the request succeeds, call [`Slots::answered`].
    pub(super) fn take_acks(&mut self, now: Instant) -> Vec<Acknowledgement> {
        let mut acks = std::mem::take(&mut self.ended);
        self.extending.clear();
        for (id, running) in &self.running {
            if running.has_run_for(self.lease_timeout / EXTENSIONS_PER_TIMEOUT, now) {
                self.extending.push((*id, now));
                acks.push(running.complete(Acknowledgement {
                    action: LeaseAction::Extend.into(),
                    ..Default::default()
                }));
            }
        }
        acks
    }

    /// Takes the tokens that the answer reports as `lost`. Of the leases that the request has extended, the lost ones are cancelled. The
    /// timeout of the others counts from when the request was made, because the cluster cannot have extended them earlier.
    pub(super) fn answered(&mut self, lost: Vec<String>) {
        let lost: HashSet<String> = lost.into_iter().collect();
        for (id, sent) in self.extending.drain(..) {
            match self.running.get_mut(&id) {
                Some(running) if lost.contains(&running.token) => running.cancel(),
                Some(running) => running.renewed = running.renewed.and(Some(sent)),
                None => {}
            }
        }
    }

    /// Cancels the handlers whose leases are about to expire, since another worker may get their operations then.
    pub(super) fn expire(&mut self, now: Instant) {
        let limit = self.lease_timeout.mul_f64(CANCEL_AT_PART_OF_TIMEOUT);
        let expiring = self.running.values_mut().filter(|it| it.has_run_for(limit, now));
        expiring.for_each(Running::cancel);
    }

    pub(super) fn announce_stop(&self) {
        for running in self.running.values() {
            running.progress.is_stopping.store(true, Relaxed);
        }
    }

    pub(super) fn cancel_all(&mut self) {
        self.running.values_mut().for_each(Running::cancel);
    }
}

fn outcome_of(error: &JoinError) -> Outcome {
    if error.is_panic() {
        Outcome::nack(error)
    } else {
        Outcome::release()
    }
}
