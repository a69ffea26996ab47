//! A **bar** keeps a queue from a worker whose handler may hang. It begins when `attempt_timeout` or a forced command ends the worker's
//! lease, and ends when the worker answers that lease's token. Without it, the next operation would wait behind the hung handler, and be
//! blamed. A bar outlasts its queue, because the next operation may be appended later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::lease::Terms;
use crate::worker_name::WorkerName;

/// Maximum number of bars. The oldest makes room for a new one.
const BARS_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) struct Bar {
    subject: Arc<str>,
    pub(super) worker: WorkerName,
    /// The number of the pull that got the lease, or 0.
    pub(super) pull: u64,
}

#[derive(Debug, Default)]
pub(super) struct Bars {
    /// By the number of the lease that was ended.
    by_lease: BTreeMap<u64, Bar>,
    by_subject: BTreeMap<Arc<str>, BTreeSet<WorkerName>>,
}

impl Bars {
    pub(super) fn is_empty(&self) -> bool {
        self.by_lease.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.by_lease.len()
    }

    /// Bars the worker of a lease. Does nothing for a worker without a name, which cannot be told from others.
    pub(super) fn add(&mut self, subject: &Arc<str>, lease: &Terms) {
        let worker = &lease.worker;
        if !worker.is_named() || self.holds(subject, worker) {
            return;
        }
        if self.by_lease.len() >= BARS_MAX
            && let Some((&oldest, _)) = self.by_lease.first_key_value()
        {
            self.lift(oldest);
        }
        let bar = Bar {
            subject: Arc::clone(subject),
            worker: worker.clone(),
            pull: lease.pull,
        };
        self.by_lease.insert(lease.number, bar);
        let workers = self.by_subject.entry(Arc::clone(subject)).or_default();
        workers.insert(worker.clone());
    }

    /// Ends the bar that began with this lease, if there is one.
    pub(super) fn lift(&mut self, lease: u64) {
        let Some(Bar { subject, worker, .. }) = self.by_lease.remove(&lease) else {
            return;
        };
        if let Some(workers) = self.by_subject.get_mut(&subject) {
            workers.remove(&worker);
            if workers.is_empty() {
                self.by_subject.remove(&subject);
            }
        }
    }

    /// Ends the bars whose tokens will never be answered.
    pub(super) fn lift_if(&mut self, is_void: impl Fn(&Bar) -> bool) {
        let void = self.by_lease.iter().filter(|(_, bar)| is_void(bar));
        let leases: Vec<u64> = void.map(|(lease, _)| *lease).collect();
        for lease in leases {
            self.lift(lease);
        }
    }

    /// Whether the queue is kept from this worker.
    pub(super) fn holds(&self, subject: &str, worker: &WorkerName) -> bool {
        let workers = self.by_subject.get(subject);
        workers.is_some_and(|workers| workers.contains(worker))
    }

    /// One of the workers from which the queue is kept.
    pub(super) fn worker_of(&self, subject: &str) -> Option<&WorkerName> {
        self.by_subject.get(subject)?.first()
    }
}
