//! A **worker exclusion** withholds a queue from a worker whose handler may hang. It begins when `attempt_timeout` or a forced command ends
//! the worker's lease, and ends when the worker responds with that lease's token. Without it, the next operation would wait behind the hung
//! handler, and be blamed. An exclusion outlasts its queue, because the next operation may be appended later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raftlog_consumer_model::worker_name::WorkerName;

use super::lease::QueueLeaseGrant;

/// Maximum number of exclusions. The oldest is evicted for a new one.
const EXCLUSIONS_MAX: usize = 4_096;

#[derive(Debug)]
pub(crate) struct WorkerSubjectExclusion {
    subject: Arc<str>,
    pub(crate) worker: WorkerName,
    /// The number of the pull that got the lease, or 0.
    pub(crate) pull: u64,
}

#[derive(Debug, Default)]
pub(crate) struct WorkerSubjectExclusions {
    /// By the number of the lease that was ended.
    by_lease: BTreeMap<u64, WorkerSubjectExclusion>,
    by_subject: BTreeMap<Arc<str>, BTreeSet<WorkerName>>,
}

impl WorkerSubjectExclusions {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_lease.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_lease.len()
    }

    /// Excludes the worker of a lease from its queue. Does nothing for an unnamed worker, which cannot be distinguished from others.
    pub(crate) fn add(&mut self, subject: &Arc<str>, lease: &QueueLeaseGrant) {
        let worker = &lease.worker;
        if !worker.is_named() || self.excludes(subject, worker) {
            return;
        }
        if self.by_lease.len() >= EXCLUSIONS_MAX
            && let Some((&oldest, _)) = self.by_lease.first_key_value()
        {
            self.remove(oldest);
        }
        let exclusion = WorkerSubjectExclusion {
            subject: Arc::clone(subject),
            worker: worker.clone(),
            pull: lease.pull,
        };
        self.by_lease.insert(lease.number, exclusion);
        let workers = self.by_subject.entry(Arc::clone(subject)).or_default();
        workers.insert(worker.clone());
    }

    /// Removes the exclusion that began with this lease, if there is one.
    pub(crate) fn remove(&mut self, lease: u64) {
        let Some(WorkerSubjectExclusion { subject, worker, .. }) = self.by_lease.remove(&lease) else {
            return;
        };
        if let Some(workers) = self.by_subject.get_mut(&subject) {
            workers.remove(&worker);
            if workers.is_empty() {
                self.by_subject.remove(&subject);
            }
        }
    }

    /// Removes the exclusions whose workers will never respond with their tokens.
    pub(crate) fn remove_if(&mut self, is_void: impl Fn(&WorkerSubjectExclusion) -> bool) {
        let void = self.by_lease.iter().filter(|(_, exclusion)| is_void(exclusion));
        let leases: Vec<u64> = void.map(|(lease, _)| *lease).collect();
        for lease in leases {
            self.remove(lease);
        }
    }

    /// Whether this worker is excluded from the queue.
    pub(crate) fn excludes(&self, subject: &str, worker: &WorkerName) -> bool {
        let workers = self.by_subject.get(subject);
        workers.is_some_and(|workers| workers.contains(worker))
    }

    /// One of the workers that are excluded from the queue.
    pub(crate) fn worker_of(&self, subject: &str) -> Option<&WorkerName> {
        self.by_subject.get(subject)?.first()
    }
}
