//! A **bar** keeps a queue from a worker whose handler may hang. It begins when `attempt_timeout` or a forced command ends the worker's
//! lease, and ends when the worker answers that lease's token. Without it, the next operation would wait behind the hung handler, and be
//! blamed. A bar outlasts its queue, because the next operation may be appended later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::worker_name::WorkerName;

/// Maximum number of bars. The oldest makes room for a new one.
const BARS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Bars {
    /// The subject and the worker of each bar, by the number of its lease.
    by_lease: BTreeMap<u64, (Arc<str>, WorkerName)>,
    by_subject: BTreeMap<Arc<str>, BTreeSet<WorkerName>>,
}

impl Bars {
    pub(super) fn is_empty(&self) -> bool {
        self.by_lease.is_empty()
    }

    /// Does nothing for a worker without a name, which cannot be told from others.
    pub(super) fn add(&mut self, lease: u64, subject: &Arc<str>, worker: &WorkerName) {
        if !worker.is_named() || self.holds(subject, worker) {
            return;
        }
        if self.by_lease.len() >= BARS_MAX
            && let Some((&oldest, _)) = self.by_lease.first_key_value()
        {
            self.lift(oldest);
        }
        self.by_lease.insert(lease, (Arc::clone(subject), worker.clone()));
        let workers = self.by_subject.entry(Arc::clone(subject)).or_default();
        workers.insert(worker.clone());
    }

    /// Ends the bar that began with this lease, if there is one.
    pub(super) fn lift(&mut self, lease: u64) {
        let Some((subject, worker)) = self.by_lease.remove(&lease) else {
            return;
        };
        if let Some(workers) = self.by_subject.get_mut(&subject) {
            workers.remove(&worker);
            if workers.is_empty() {
                self.by_subject.remove(&subject);
            }
        }
    }

    /// Ends the bars of the workers that have gone.
    pub(super) fn lift_for(&mut self, has_gone: impl Fn(&WorkerName) -> bool) {
        let of_gone = self.by_lease.iter().filter(|(_, (_, worker))| has_gone(worker));
        let leases: Vec<u64> = of_gone.map(|(lease, _)| *lease).collect();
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
