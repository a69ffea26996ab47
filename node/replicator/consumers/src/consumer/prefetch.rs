//! Prefetches operations, so that leases are fuller when a backlog has many subjects.
//!
//! A lease has only operations that are in memory. If thousands of subjects are interleaved, the usual budget holds one operation of each,
//! and every operation costs a lease. A consumer then **prefetches**: it borrows the memory that other consumers leave unused.

use super::Consumer;
use super::budget::{NEXT_SCAN_DIVISOR, PASSED_DIVISOR, PREFETCHED_DIVISOR, SCAN_DIVISOR};
use super::reading::{CacheFullPolicy, MatchPlacement};
use crate::ConsumerContext;

/// With fewer operations after the position, they are so large that a lease for each costs little.
const OPERATIONS_MIN: u64 = 256;
/// Prefetching begins after this many thin leases in a row. A lease is **thin** if its queue has one operation in memory, although the pull
/// asks for more.
const THIN_LEASES: usize = 256;

/// Whether a consumer borrows memory to prefetch operations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum PrefetchState {
    #[default]
    Off,
    On,
    /// The backlog has more subjects than queues can be open, so more memory would not help. This lasts as long as the backlog.
    Ineffective,
}

impl Consumer {
    pub(crate) fn is_prefetching(&self) -> bool {
        self.prefetch == PrefetchState::On
    }

    /// The next scan begins when the matches after the position have at most this weight. For prefetching, they have to include a whole
    /// round of the interleaved subjects.
    pub(super) fn look_ahead(&self, budget: usize) -> usize {
        let divisor = if self.is_prefetching() {
            SCAN_DIVISOR
        } else {
            NEXT_SCAN_DIVISOR
        };
        budget / divisor
    }

    /// Whether the borrowed memory is not filled yet. Pulls had better wait for scans then, or a quick worker would keep its leases thin.
    pub(super) fn has_memory_to_fill(&self, budget: usize) -> bool {
        self.is_prefetching() && self.read_ahead.bytes < budget / PREFETCHED_DIVISOR
    }

    /// Opens the queues of the next matches for as long as their subjects recur, so that the position does not wait for their leases.
    pub(super) fn prefetch(&mut self, budget: usize, context: &ConsumerContext) {
        while self.is_prefetching()
            && self.queues.cached_bytes() < budget / PASSED_DIVISOR
            && self.read_ahead.first_queue_recurs()
            && self.can_open(context)
        {
            self.pass(MatchPlacement::InCache);
            self.pass_open_queues(budget, CacheFullPolicy::Wait);
        }
    }

    /// Starts or stops prefetching.
    pub(super) fn review_prefetch(&mut self, context: &ConsumerContext) {
        let usual_budget = context.limits.cache_bytes;
        let has_backlog = self.read_ahead.lacks_due_through(self.reads.wanted_through);
        let is_drained = !has_backlog && self.cached_bytes() < usual_budget / SCAN_DIVISOR;
        self.prefetch = match self.prefetch {
            _ if is_drained || !self.is_active() => PrefetchState::Off,
            PrefetchState::Off if has_backlog && self.would_gain_by_prefetch() => PrefetchState::On,
            PrefetchState::On if self.has_too_many_subjects(context) => PrefetchState::Ineffective,
            unchanged => unchanged,
        };
    }

    /// Notes a lease with `count` operations, for which the pull has permitted `wanted`.
    pub(super) fn note_lease_size(&mut self, count: usize, wanted: usize) {
        self.thin_leases = if count == 1 && wanted > 1 {
            self.thin_leases.saturating_add(1)
        } else {
            0
        };
    }

    fn would_gain_by_prefetch(&self) -> bool {
        self.thin_leases >= THIN_LEASES
            && self.unopened_queue().is_some()
            && self.read_ahead.count() >= OPERATIONS_MIN
    }

    fn has_too_many_subjects(&self, context: &ConsumerContext) -> bool {
        self.read_ahead.queue_count() > context.limits.queues_max || self.is_table_full(context)
    }
}
