//! The leases of a worker, their handlers, and the acknowledgements that are due.
//!
//! A lease takes a slot until its acknowledgement is in a request. So a worker that cannot acknowledge stops pulling. A request has at
//! most one entry for each lease.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use raftlog_proto::v1::{AcknowledgeResponse, Acknowledgement, LeaseAction};
use raftlog_text::one_line;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};

use super::dual_clock::DualClockInstant;
use super::lease::{Lease, Outcome, SharedConsumerLeaseState};
use super::log_limit::WarningRateLimiter;
use super::pull_sizing::{ConsumerLeaseBatchSizer, HandlerGranularity};
use super::pulls::TimedPullResponse;
use crate::error::MESSAGE_CHARS_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConsumerLeaseValidity {
    /// The lease may have expired on its way. Its handler waits for an extension.
    Unconfirmed,
    Valid,
    /// It is not extended any more.
    Lost,
}

/// The worker's local state of a lease.
#[derive(Debug)]
struct WorkerHeldLease {
    token: String,
    /// It names the queue. It is empty for operations without a subject, and if the whole log is one queue.
    subject: String,
    /// The indexes of its operations.
    indexes: Vec<u64>,
    progress: Arc<SharedConsumerLeaseState>,
    validity: ConsumerLeaseValidity,
    /// When the request in flight was made, if that extends the lease.
    extension_sent: Option<DualClockInstant>,
    /// Its handler, and when that began.
    handler: Option<(AbortHandle, Instant)>,
}

impl WorkerHeldLease {
    fn cancel(&self) {
        if let Some((handler, _)) = &self.handler {
            self.progress.is_cancelled.store(true, Relaxed);
            handler.abort();
        }
    }

    fn lose(&mut self, log: &mut WorkerWarningLog) {
        if self.validity != ConsumerLeaseValidity::Lost {
            self.validity = ConsumerLeaseValidity::Lost;
            self.cancel();
            log.lost(&self.subject);
        }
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

/// The warnings about leases and handlers. A plain log has only their messages.
#[derive(Debug, Default)]
struct WorkerWarningLog {
    consumer: String,
    lost_leases: WarningRateLimiter,
    failed_handlers: WarningRateLimiter,
}

impl WorkerWarningLog {
    fn lost(&mut self, subject: &str) {
        if let Some(omitted) = self.lost_leases.admit(Instant::now()) {
            let consumer = &self.consumer;
            tracing::warn!(
                consumer,
                "a lease of consumer {consumer} is lost at {subject:?}, so its operations may come again{omitted}"
            );
        }
    }

    fn failed(&mut self, subject: &str, error: &str) {
        if let Some(omitted) = self.failed_handlers.admit(Instant::now()) {
            let consumer = &self.consumer;
            let error = one_line(error, MESSAGE_CHARS_MAX);
            tracing::warn!(
                consumer,
                "a handler of consumer {consumer} has failed at {subject:?}: {error}{omitted}"
            );
        }
    }
}

#[derive(Debug)]
pub(super) struct ConsumerHandlerPool {
    pub(super) lease_sizer: ConsumerLeaseBatchSizer,
    handlers: JoinSet<Outcome>,
    running: HashMap<Id, WorkerHeldLease>,
    /// The task of each subject whose handler runs.
    subjects: HashMap<String, Id>,
    /// The leases whose handlers have not begun. A cancelled handler runs on until its next `await`, and the next of its subject waits.
    waiting: Vec<(WorkerHeldLease, Lease)>,
    /// The acknowledgements of leases that have ended, until they are in a request. Each still takes a slot. A lost lease gets here only
    /// when its handler has returned: until the worker acknowledges its token, the cluster keeps the queue from this worker.
    ended: Vec<Acknowledgement>,
    /// The leases that have had a handler, among those of `ended`, and among those that the request in flight ends.
    handled: Vec<WorkerHeldLease>,
    reported: Vec<WorkerHeldLease>,
    is_stopping: bool,
    log: WorkerWarningLog,
}

impl ConsumerHandlerPool {
    pub(super) fn new(consumer: &str, lease_sizer: ConsumerLeaseBatchSizer) -> Self {
        Self {
            lease_sizer,
            handlers: JoinSet::new(),
            running: HashMap::new(),
            subjects: HashMap::new(),
            waiting: Vec::new(),
            ended: Vec::new(),
            handled: Vec::new(),
            reported: Vec::new(),
            is_stopping: false,
            log: WorkerWarningLog {
                consumer: consumer.to_owned(),
                ..WorkerWarningLog::default()
            },
        }
    }

    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    pub(super) fn taken(&self) -> usize {
        self.running.len() + self.waiting.len() + self.ended.len()
    }

    /// Lets new leases wait for [`ConsumerHandlerPool::start`].
    pub(super) fn admit(&mut self, pulled: TimedPullResponse) {
        let timeout = Duration::from_millis(pulled.response.lease_timeout_milliseconds);
        let now = DualClockInstant::now();
        let mut earlier = std::mem::take(&mut self.waiting);
        let mut new = Vec::new();
        for leased in pulled.response.leases {
            let subject = leased.subject;
            // A queue has one lease at a time, so an earlier one is lost.
            let task = self.subjects.get(&subject);
            if let Some(lost) = task.and_then(|task| self.running.get_mut(task)) {
                lost.lose(&mut self.log);
            }
            for (replaced, _) in earlier.extract_if(.., |(held, _)| held.subject == subject) {
                self.ended.push(replaced.complete(Outcome::release().0));
            }
            let progress = Arc::new(SharedConsumerLeaseState::new(timeout, pulled.sent));
            // The pull may only have waited. But the link may also be slow, or the process was suspended with the response in its socket.
            let validity = if progress.needs_extension(now) {
                ConsumerLeaseValidity::Unconfirmed
            } else {
                ConsumerLeaseValidity::Valid
            };
            let held = WorkerHeldLease {
                token: leased.token,
                subject: subject.clone(),
                indexes: leased.operations.iter().map(|it| it.index).collect(),
                progress: Arc::clone(&progress),
                validity,
                extension_sent: None,
                handler: None,
            };
            let lease = Lease {
                subject,
                attempt: leased.attempt,
                postponements: leased.postponements,
                operations: leased.operations,
                progress,
            };
            new.push((held, lease));
        }
        earlier.append(&mut new);
        self.waiting = earlier;
    }

    /// Starts handlers until `limit` run, and releases the other leases that wait for nothing else. After the stop, it releases all.
    pub(super) fn start<H, F>(&mut self, limit: usize, handler: &Arc<H>)
    where
        H: Fn(Lease) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send,
    {
        for (mut held, lease) in std::mem::take(&mut self.waiting) {
            let waits = held.validity == ConsumerLeaseValidity::Unconfirmed
                || self.subjects.contains_key(&held.subject);
            if waits && !self.is_stopping {
                self.waiting.push((held, lease));
                continue;
            }
            if self.is_stopping || held.validity == ConsumerLeaseValidity::Lost || self.running.len() >= limit
            {
                self.ended.push(held.complete(Outcome::release().0));
                continue;
            }
            let handle = Arc::clone(handler);
            let task = self.handlers.spawn(async move {
                if lease.progress.may_begin() {
                    handle(lease).await
                } else {
                    Outcome::release()
                }
            });
            let id = task.id();
            held.handler = Some((task, Instant::now()));
            self.subjects.insert(held.subject.clone(), id);
            self.running.insert(id, held);
        }
    }

    /// Waits until a handler ends, and collects all that have. It is safe to cancel.
    pub(super) async fn collect(&mut self) {
        let mut next = self.handlers.join_next_with_id().await;
        while let Some(joined) = next {
            // A handler of whole leases chooses its outcome, and logs what it likes.
            let logs_failure =
                joined.is_err() || self.lease_sizer.granularity == HandlerGranularity::Operation;
            let (id, outcome) = joined.unwrap_or_else(|error| (error.id(), outcome_of(&error)));
            let held = self.running.remove(&id).expect("each handler has a lease");
            self.subjects.remove(&held.subject);
            let mut ack = held.complete(outcome.0);
            if ack.action() == LeaseAction::Release {
                ack.done_through = ack.done_through.max(held.progress.marked_done.load(Relaxed));
            }
            match ack.action() {
                LeaseAction::Ack => self.measure(&held, u64::MAX),
                LeaseAction::Release => self.measure(&held, ack.done_through),
                _ if logs_failure && ack.postpone_milliseconds.is_none() => {
                    self.log.failed(&held.subject, &ack.error);
                }
                _ => {}
            }
            self.ended.push(ack);
            self.handled.push(held);
            next = self.handlers.try_join_next_with_id();
        }
    }

    fn measure(&mut self, held: &WorkerHeldLease, done_through: u64) {
        if let Some((_, began)) = &held.handler {
            let done = held.indexes.partition_point(|index| *index <= done_through);
            self.lease_sizer
                .on_lease_end(done, held.indexes.len() - done, began.elapsed());
        }
    }

    /// The entries for the next request. If there are any, and the request succeeds, call [`ConsumerHandlerPool::on_ack_response`].
    pub(super) fn take_acks(&mut self, now: DualClockInstant) -> Vec<Acknowledgement> {
        let mut acks = std::mem::take(&mut self.ended);
        self.reported = std::mem::take(&mut self.handled);
        for held in all(&mut self.running, &mut self.waiting) {
            let is_due = match held.validity {
                ConsumerLeaseValidity::Unconfirmed => true,
                ConsumerLeaseValidity::Valid => held.progress.needs_extension(now),
                ConsumerLeaseValidity::Lost => false,
            };
            held.extension_sent = is_due.then_some(now);
            if is_due {
                acks.push(held.complete(Acknowledgement {
                    action: LeaseAction::Extend.into(),
                    ..Default::default()
                }));
            }
        }
        acks
    }

    /// Takes the tokens that the response reports as `lost`. Of the leases that the request has extended, the lost ones are cancelled. The
    /// timeout of the others counts from when the request was made, because the cluster cannot have extended them earlier.
    pub(super) fn on_ack_response(&mut self, response: AcknowledgeResponse) {
        let lost: HashSet<String> = response.lost.into_iter().collect();
        for held in all(&mut self.running, &mut self.waiting).chain(&mut self.reported) {
            if let Some(sent) = held.extension_sent.take() {
                held.progress.renew(sent);
                if held.validity == ConsumerLeaseValidity::Unconfirmed {
                    held.validity = ConsumerLeaseValidity::Valid;
                }
            }
            if lost.contains(&held.token) {
                held.lose(&mut self.log);
            }
        }
    }

    /// Cancels the handlers whose leases are about to expire, since another worker may get their operations then.
    pub(super) fn expire(&mut self, now: Instant) {
        for held in all(&mut self.running, &mut self.waiting) {
            if held.validity == ConsumerLeaseValidity::Valid && held.progress.is_expiring(now) {
                held.lose(&mut self.log);
            }
        }
    }

    pub(super) fn announce_stop(&mut self) {
        self.is_stopping = true;
        for held in self.running.values() {
            held.progress.is_stopping.store(true, Relaxed);
        }
    }

    /// Cancels the handlers that have outlasted the time after the stop.
    pub(super) fn end_drain(&self) {
        let is_cancelled = |held: &WorkerHeldLease| held.progress.is_cancelled.load(Relaxed);
        // A handler of whole leases logs what it likes.
        if self.lease_sizer.granularity == HandlerGranularity::Operation
            && !self.running.values().all(is_cancelled)
        {
            let consumer = &self.log.consumer;
            tracing::warn!(
                consumer,
                "the stop cancels handlers of consumer {consumer}, so their operations may come again: raise stop_timeout to let them finish"
            );
        }
        self.cancel_all();
    }

    /// A lease is extended until its handler has returned.
    fn cancel_all(&self) {
        self.running.values().for_each(WorkerHeldLease::cancel);
    }

    /// Stops and cancels all handlers, and extends no lease any more, because the cluster rejects the worker.
    pub(super) fn abandon_all(&mut self) {
        self.announce_stop();
        self.cancel_all();
        for held in self.running.values_mut() {
            held.validity = ConsumerLeaseValidity::Lost;
        }
    }
}

fn all<'a>(
    running: &'a mut HashMap<Id, WorkerHeldLease>,
    waiting: &'a mut [(WorkerHeldLease, Lease)],
) -> impl Iterator<Item = &'a mut WorkerHeldLease> {
    let waiting = waiting.iter_mut().map(|(held, _)| held);
    running.values_mut().chain(waiting)
}

fn outcome_of(error: &JoinError) -> Outcome {
    if error.is_panic() {
        Outcome::nack(error)
    } else {
        Outcome::release()
    }
}
