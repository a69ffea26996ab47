//! The workers that are reserved for the last attempts of [suspects](crate::consumer::handlers::suspects).

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_time::MonotonicTime;

use super::pulls::WaitingPulls;
use super::queue::ActiveDeliveryQueueState;
use super::queues::{ActiveDeliveryQueueTable, DeliveryQueueSchedulingClass};
use super::workers::WorkerRegistry;

/// A worker that gets no new leases, so that it becomes idle for a last attempt.
#[derive(Debug)]
pub(crate) struct LastAttemptWorkerReservation {
    pub(crate) worker: WorkerName,
    /// From this time on, the attempt no longer waits for an idle worker.
    pub(crate) until: MonotonicTime,
}

/// At most one reservation for each suspect that is ready.
#[derive(Debug, Default)]
pub(crate) struct LastAttemptWorkerReservations {
    by_subject: BTreeMap<Arc<str>, LastAttemptWorkerReservation>,
}

impl LastAttemptWorkerReservations {
    pub(crate) fn len(&self) -> usize {
        self.by_subject.len()
    }

    pub(crate) fn get(&self, subject: &str) -> Option<&LastAttemptWorkerReservation> {
        self.by_subject.get(subject)
    }

    pub(crate) fn insert(&mut self, subject: Arc<str>, reservation: LastAttemptWorkerReservation) {
        self.by_subject.insert(subject, reservation);
    }

    pub(crate) fn remove(&mut self, subject: &str) {
        self.by_subject.remove(subject);
    }

    /// Ends the reservations for queues that no longer wait for a last attempt, for example after a retry or a late acknowledgement.
    pub(crate) fn end_needless(&mut self, queues: &ActiveDeliveryQueueTable) {
        self.by_subject.retain(|subject, _| {
            let queue = queues.get(subject);
            queue.is_some_and(|queue| {
                queue.is_suspect() && matches!(queue.state, ActiveDeliveryQueueState::Ready { .. })
            })
        });
    }

    /// Whether the rules for suspects may keep a worker from leases that others could get.
    pub(crate) fn is_restricted(&self, worker: &WorkerName, queues: &ActiveDeliveryQueueTable) -> bool {
        let mut reservations = self.by_subject.values();
        queues.load_of(worker).suspects > 0 || reservations.any(|it| it.worker == *worker)
    }

    /// The times at which a waiting pull may be admitted again.
    pub(crate) fn admission_times(
        &self,
        queues: &ActiveDeliveryQueueTable,
        pulls: &WaitingPulls,
        workers: &WorkerRegistry,
    ) -> impl Iterator<Item = MonotonicTime> {
        let has_retries = !queues.list(DeliveryQueueSchedulingClass::LeasedRetry).is_empty();
        let pulls = pulls.iter().filter(move |_| has_retries);
        let alone = pulls.filter_map(move |pull| Some(workers.get(&pull.worker)?.alone_until));
        alone.chain(self.by_subject.values().map(|reservation| reservation.until))
    }
}
