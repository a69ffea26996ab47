//! The workers that this leader has seen, with the filters that they have declared.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use raftlog_proto::v1::ConsumerFilter;
use raftlog_time::MonotonicTime;

use crate::worker_name::WorkerName;

/// Maximum number of workers that are remembered.
const WORKERS_MAX: usize = 1_024;
/// Maximum size of their filters in all.
const FILTERS_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct KnownWorker {
    /// `None` if it has declared no filter, or has no name. It then takes whatever the consumer has.
    pub(super) filter: Option<Arc<ConsumerFilter>>,
    /// `None` if it has declared no delay, or has no name. It then relies on the delay that the consumer has.
    pub(super) delay: Option<Duration>,
    /// When it last declared, or was known to hold a pull or a lease.
    pub(super) last_seen: MonotonicTime,
    /// The highest number of its pulls.
    pub(super) last_pull: u64,
    /// While it holds a suspect, it gets no other lease before this time.
    pub(super) alone_until: MonotonicTime,
}

#[derive(Debug, Default)]
pub(super) struct WorkerRegistry {
    by_name: BTreeMap<WorkerName, KnownWorker>,
    filters_bytes: usize,
}

fn bytes_of(filter: Option<&ConsumerFilter>) -> usize {
    filter.map_or(0, ConsumerFilter::encoded_len)
}

impl WorkerRegistry {
    pub(super) fn get(&self, name: &WorkerName) -> Option<&KnownWorker> {
        self.by_name.get(name)
    }

    /// The workers that were seen at this time or later.
    pub(super) fn seen_since(&self, time: MonotonicTime) -> impl Iterator<Item = &KnownWorker> {
        self.by_name
            .values()
            .filter(move |worker| worker.last_seen >= time)
    }

    /// The names of the workers that meet a condition.
    pub(super) fn names_of(
        &self,
        condition: impl Fn(&KnownWorker) -> bool,
    ) -> impl Iterator<Item = &WorkerName> {
        let workers = self.by_name.iter();
        workers.filter_map(move |(name, worker)| condition(worker).then_some(name))
    }

    /// Notes that a worker is there, and returns it.
    pub(super) fn mark_seen(&mut self, now: MonotonicTime, name: &WorkerName) -> &mut KnownWorker {
        if !self.by_name.contains_key(name) {
            self.make_room();
        }
        let worker = self.by_name.entry(name.clone()).or_default();
        worker.last_seen = now;
        worker
    }

    /// Notes that a worker is there, and has this filter.
    pub(super) fn set_filter(
        &mut self,
        now: MonotonicTime,
        name: &WorkerName,
        filter: Option<Arc<ConsumerFilter>>,
    ) {
        let bytes = bytes_of(filter.as_deref());
        let before = std::mem::replace(&mut self.mark_seen(now, name).filter, filter);
        self.filters_bytes = self.filters_bytes + bytes - bytes_of(before.as_deref());
        self.make_room();
    }

    /// Forgets the workers that were last seen before this time.
    pub(super) fn forget_before(&mut self, time: MonotonicTime) {
        for (_, worker) in self.by_name.extract_if(.., |_, worker| worker.last_seen < time) {
            self.filters_bytes -= bytes_of(worker.filter.as_deref());
        }
    }

    /// Merges the workers that were seen longest ago into the unnamed one. That has no filter, so no entry is removed too early.
    fn make_room(&mut self) {
        while self.by_name.len() >= WORKERS_MAX || self.filters_bytes > FILTERS_BYTES_MAX {
            let named = self.by_name.iter().filter(|(name, _)| name.is_named());
            let oldest = named.min_by_key(|(_, worker)| worker.last_seen);
            let oldest = oldest.map(|(name, _)| name.clone());
            let Some(worker) = oldest.and_then(|name| self.by_name.remove(&name)) else {
                return;
            };
            self.filters_bytes -= bytes_of(worker.filter.as_deref());
            let unnamed = self.by_name.entry(WorkerName::default()).or_default();
            unnamed.last_seen = unnamed.last_seen.max(worker.last_seen);
        }
    }
}
