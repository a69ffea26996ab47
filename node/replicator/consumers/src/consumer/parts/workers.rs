//! The workers that this leader has seen, with the filters that they have declared.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use raftlog_consumer_model::filter;
use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_proto::v1::ConsumerFilter;
use raftlog_time::MonotonicTime;

use crate::POSITION_INTERVAL;

/// Maximum number of workers that are remembered.
const WORKERS_MAX: usize = 1_024;
/// Maximum size of their filters in all.
const FILTERS_BYTES_MAX: usize = 1 << 20;
/// A worker is **present** for this long after it was last seen. Workers that hold a pull or a lease are seen at each review, so this has
/// to be longer than the time between two reviews.
const PRESENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// An entry stays for ten minutes after the last worker that has it. That worker may have gone as late as the review after it was seen.
pub(crate) const ENTRY_GRACE_PERIOD: Duration = Duration::from_mins(10).saturating_add(POSITION_INTERVAL);

#[derive(Debug, Default)]
pub(crate) struct KnownWorker {
    /// `None` if it has declared no filter, or has no name. It then takes whatever the consumer has.
    pub(crate) filter: Option<Arc<ConsumerFilter>>,
    /// `None` if it has declared no delay, or has no name. It then relies on the delay that the consumer has.
    pub(crate) delay: Option<Duration>,
    /// When it last declared, or was known to hold a pull or a lease.
    pub(crate) last_seen: MonotonicTime,
    /// The highest number of its pulls.
    pub(crate) last_pull: u64,
    /// While it holds a suspect, it gets no other lease before this time.
    pub(crate) alone_until: MonotonicTime,
}

#[derive(Debug, Default)]
pub(crate) struct WorkerRegistry {
    by_name: BTreeMap<WorkerName, KnownWorker>,
    filters_bytes: usize,
    /// A worker has come or a filter has changed since the last review.
    is_review_due: bool,
}

fn bytes_of(filter: Option<&ConsumerFilter>) -> usize {
    filter.map_or(0, ConsumerFilter::encoded_len)
}

/// The time that lies this long before `now`, or the earliest time.
fn before(now: MonotonicTime, span: Duration) -> MonotonicTime {
    MonotonicTime(now.0.saturating_sub((MonotonicTime(0) + span).0))
}

impl WorkerRegistry {
    pub(crate) fn get(&self, name: &WorkerName) -> Option<&KnownWorker> {
        self.by_name.get(name)
    }

    /// The workers that were seen at this time or later.
    fn seen_since(&self, time: MonotonicTime) -> impl Iterator<Item = &KnownWorker> {
        self.by_name
            .values()
            .filter(move |worker| worker.last_seen >= time)
    }

    /// The workers whose filter entries and delays have to stay.
    pub(crate) fn in_grace_period(&self, now: MonotonicTime) -> impl Iterator<Item = &KnownWorker> {
        self.seen_since(before(now, ENTRY_GRACE_PERIOD))
    }

    /// Returns the distinct filters of the present workers. Returns none if one of those workers takes everything that the consumer has.
    pub(crate) fn filters_of_present_workers(
        &self,
        now: MonotonicTime,
        settings: &ValidatedConsumerSettings,
    ) -> Vec<Arc<ConsumerFilter>> {
        let mut filters = Vec::new();
        for worker in self.seen_since(before(now, PRESENCE_TIMEOUT)) {
            match &worker.filter {
                Some(own) if !filter::covers(own, &settings.filter) => filters.push(Arc::clone(own)),
                _ => return Vec::new(),
            }
        }
        filters.sort_by(|a, b| (&a.subjects, &a.prefixes).cmp(&(&b.subjects, &b.prefixes)));
        filters.dedup();
        filters
    }

    /// Notes that a worker has declared or pulled with this filter.
    pub(crate) fn note_worker(
        &mut self,
        now: MonotonicTime,
        name: &WorkerName,
        filter: Option<Arc<ConsumerFilter>>,
    ) {
        // The workers without a name count as one, which takes everything.
        let filter = filter.filter(|_| name.is_named());
        let known = self.get(name);
        if known.is_some_and(|known| known.filter == filter && now <= known.last_seen + PRESENCE_TIMEOUT) {
            self.mark_seen(now, name);
        } else {
            self.set_filter(now, name, filter);
            self.is_review_due = true;
        }
    }

    pub(crate) fn is_review_due(&self) -> bool {
        self.is_review_due
    }

    pub(crate) fn request_review(&mut self) {
        self.is_review_due = true;
    }

    /// Marks the workers that hold a pull or a lease as seen, and forgets those whose grace period has ended.
    pub(crate) fn review<'a>(&mut self, now: MonotonicTime, working: impl Iterator<Item = &'a WorkerName>) {
        self.is_review_due = false;
        for name in working {
            self.mark_seen(now, name);
        }
        self.forget_before(before(now, ENTRY_GRACE_PERIOD));
    }

    /// The names of the workers that meet a condition.
    pub(crate) fn names_of(
        &self,
        condition: impl Fn(&KnownWorker) -> bool,
    ) -> impl Iterator<Item = &WorkerName> {
        let workers = self.by_name.iter();
        workers.filter_map(move |(name, worker)| condition(worker).then_some(name))
    }

    /// Notes that a worker is there, and returns it.
    pub(crate) fn mark_seen(&mut self, now: MonotonicTime, name: &WorkerName) -> &mut KnownWorker {
        if !self.by_name.contains_key(name) {
            self.make_room();
        }
        let worker = self.by_name.entry(name.clone()).or_default();
        worker.last_seen = now;
        worker
    }

    /// Notes that a worker is there, and has this filter.
    fn set_filter(&mut self, now: MonotonicTime, name: &WorkerName, filter: Option<Arc<ConsumerFilter>>) {
        let bytes = bytes_of(filter.as_deref());
        let before = std::mem::replace(&mut self.mark_seen(now, name).filter, filter);
        self.filters_bytes = self.filters_bytes + bytes - bytes_of(before.as_deref());
        self.make_room();
    }

    /// Forgets the workers that were last seen before this time.
    fn forget_before(&mut self, time: MonotonicTime) {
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
