//! The parts of a file that stay in memory: pages of its filter, and inner nodes. With them, a search for a subject reads only a leaf.
//!
//! Every search asks every file, at a random place. So nothing is evicted, because no part is more useful than another: a file takes what
//! it reads while the budget has room, and frees it all when a merge has replaced it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use prometheus_client::metrics::gauge::Gauge;
use raftlog_metrics::gauge_value;

use super::node::BTreeInnerNode;

/// The memory for a part without its contents.
const PART_BYTES: usize = 128;

/// The memory for the resident parts of all files.
#[derive(Debug)]
pub(in crate::subjects) struct ResidentBudget {
    bytes_max: usize,
    used: AtomicUsize,
    gauge: Gauge,
}

impl ResidentBudget {
    pub(in crate::subjects) fn new(bytes_max: usize, gauge: Gauge) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            used: AtomicUsize::new(0),
            gauge,
        })
    }
}

/// The resident parts of one kind, by their offset.
#[derive(Debug)]
pub(super) struct PartsByOffset<T>(RwLock<BTreeMap<u64, Arc<T>>>);

impl<T> Default for PartsByOffset<T> {
    fn default() -> Self {
        Self(RwLock::default())
    }
}

impl<T> PartsByOffset<T> {
    pub(super) fn get(&self, offset: u64) -> Option<Arc<T>> {
        let parts = self.0.read().unwrap_or_else(PoisonError::into_inner);
        parts.get(&offset).cloned()
    }
}

/// The resident parts of one file.
#[derive(Debug, Default)]
pub(super) struct ResidentParts {
    pub(super) filter_pages: PartsByOffset<Vec<u8>>,
    pub(super) nodes: PartsByOffset<BTreeInnerNode>,
    /// Without a budget, no part stays.
    pub(super) budget: OnceLock<Arc<ResidentBudget>>,
    bytes: AtomicUsize,
}

impl ResidentParts {
    /// Whether a further part of this size may stay. A file takes at most half of the budget, which leaves room for later files.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.budget.get().is_some_and(|budget| {
            let with = |used: &AtomicUsize| used.load(Ordering::Relaxed) + bytes + PART_BYTES;
            with(&self.bytes) <= budget.bytes_max / 2 && with(&budget.used) <= budget.bytes_max
        })
    }

    /// Keeps a part of this size, if there is room. Searches that race may exceed the budget by one part each.
    pub(super) fn offer<T>(&self, parts: &PartsByOffset<T>, offset: u64, part: &Arc<T>, bytes: usize) {
        let Some(budget) = self.budget.get().filter(|_| self.has_room(bytes)) else {
            return;
        };
        let mut parts = parts.0.write().unwrap_or_else(PoisonError::into_inner);
        if parts.insert(offset, Arc::clone(part)).is_none() {
            self.bytes.fetch_add(bytes + PART_BYTES, Ordering::Relaxed);
            budget.used.fetch_add(bytes + PART_BYTES, Ordering::Relaxed);
            budget.gauge.inc_by(gauge_value(bytes + PART_BYTES));
        }
    }
}

impl Drop for ResidentParts {
    fn drop(&mut self) {
        if let Some(budget) = self.budget.get() {
            let bytes = *self.bytes.get_mut();
            budget.used.fetch_sub(bytes, Ordering::Relaxed);
            budget.gauge.dec_by(gauge_value(bytes));
        }
    }
}
