//! Lets workers with different filters share a consumer, as two versions of a service do in a rolling deployment.
//!
//! The update of a named worker only adds entries to the consumer's filter. The entries that it lacks are removed here, once no worker has
//! had them for a while. So an old pod that restarts takes nothing away. Meanwhile, a queue that no present worker has in its filter is
//! **unserved**: it stays open, but caches nothing, and no pull looks at it.
//!
//! A shorter delay waits like a removal, because the old pods must get nothing early. A longer delay needs no `update`, so the return
//! from it needs none either. Otherwise a deployment would lock out the version before it.

use std::sync::Arc;
use std::time::Duration;

use raftlog_planted::plant;
use raftlog_proto::v1::{ConsumerFilter, DeclareConsumerRequest};
use raftlog_time::MonotonicTime;

use super::Consumer;
use super::workers::KnownWorker;
use crate::api::ConsumerRejection;
use crate::settings::{DeliveryOrder, ValidatedConsumerSettings};
use crate::stored::{PendingDelayReduction, PendingFilterUpdate};
use crate::worker_name::WorkerName;
use crate::{AT_ONCE, POSITION_INTERVAL, filter};

/// A worker is **present** for this long after it was last seen. Workers that hold a pull or a lease are seen at each review, so this has
/// to be longer than the time between two reviews.
const PRESENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// An entry stays for ten minutes after the last worker that has it. That worker may have gone as late as the review after it was seen.
const ENTRY_GRACE_PERIOD: Duration = Duration::from_mins(10).saturating_add(POSITION_INTERVAL);

/// The time that lies this long before `now`, or the earliest time.
fn before(now: MonotonicTime, span: Duration) -> MonotonicTime {
    MonotonicTime(now.0.saturating_sub((MonotonicTime(0) + span).0))
}

impl Consumer {
    /// Whether a declaration without `update` may have this filter. The filter of the latest update is accepted while the consumer still
    /// has more.
    pub(crate) fn accepts_filter(&self, declared: &ConsumerFilter) -> bool {
        let updated = self.update.as_ref().map(|update| &*update.filter);
        *self.settings.filter == *declared || updated == Some(declared)
    }

    /// The consumer's filter after an update by this worker.
    pub(crate) fn filter_after_update(
        &self,
        worker: &WorkerName,
        declared: &Arc<ConsumerFilter>,
    ) -> Arc<ConsumerFilter> {
        // With the order `log`, an operation that no worker takes would block all later ones.
        let only_adds = worker.is_named() && self.settings.order == DeliveryOrder::Subject;
        plant!(UpdateReplacesFilter, let only_adds = false);
        if !only_adds {
            return Arc::clone(declared);
        }
        let union = filter::union(&self.settings.filter, declared);
        union.map_or_else(|| Arc::clone(declared), Arc::new)
    }

    /// Notes the latest update, after the consumer has taken its settings.
    pub(crate) fn note_update(&mut self, worker: WorkerName, filter: Arc<ConsumerFilter>) {
        let lacks_entries = filter != self.settings.filter;
        self.update = lacks_entries.then_some(PendingFilterUpdate { worker, filter });
        self.dirty.has_worker_changes = true;
        self.deadline = AT_ONCE;
    }

    /// The consumer's delay after a declaration that has this one.
    pub(crate) fn delay_after(
        &self,
        request: &DeclareConsumerRequest,
        worker: &WorkerName,
        declared: Duration,
    ) -> Result<Duration, ConsumerRejection> {
        let current = self.settings.delay;
        let is_requested = self
            .delay_reduction
            .as_ref()
            .is_some_and(|it| it.delay == declared);
        if declared >= current || (request.update && !worker.is_named()) {
            Ok(declared)
        } else if request.update || is_requested || self.settings.permits_rollback_to(declared) {
            Ok(current)
        } else {
            Err(ConsumerRejection::LongerDelay(request.name.clone()))
        }
    }

    /// Records the delay of a declaration, after its settings were applied. Only an update cancels a pending delay reduction.
    pub(crate) fn note_delay(
        &mut self,
        request: &DeclareConsumerRequest,
        worker: WorkerName,
        delay: Duration,
    ) {
        let awaited = self
            .delay_reduction
            .as_ref()
            .map_or(self.settings.delay, |it| it.delay);
        if request.update || delay < awaited {
            self.delay_reduction =
                (delay < self.settings.delay).then_some(PendingDelayReduction { worker, delay });
            self.dirty.has_worker_changes = true;
            self.deadline = AT_ONCE;
        }
    }

    /// Notes that a worker has declared the consumer, with the filter and the delay that it has given.
    pub(crate) fn note_declaration(
        &mut self,
        now: MonotonicTime,
        name: &WorkerName,
        filter: Option<Arc<ConsumerFilter>>,
        delay: Option<Duration>,
    ) {
        // A declaration without a name may come from an administrator, which is no worker.
        if name.is_named() {
            self.note_worker(now, name, filter);
            self.workers.mark_seen(now, name).delay = delay;
            // A worker that starts again under the same name numbers its pulls from 1, and has no hung handlers.
            self.workers.mark_seen(now, name).last_pull = 0;
            self.exclusions.remove_if(|exclusion| exclusion.worker == *name);
            self.deadline = AT_ONCE;
        }
    }

    /// Notes that a worker has declared or pulled with this filter.
    pub(super) fn note_worker(
        &mut self,
        now: MonotonicTime,
        name: &WorkerName,
        filter: Option<Arc<ConsumerFilter>>,
    ) {
        // The workers without a name count as one, which takes everything.
        let filter = filter.filter(|_| name.is_named());
        let known = self.workers.get(name);
        if known.is_some_and(|known| known.filter == filter && now <= known.last_seen + PRESENCE_TIMEOUT) {
            self.workers.mark_seen(now, name);
        } else {
            self.workers.set_filter(now, name, filter);
            self.is_review_due = true;
            self.deadline = AT_ONCE;
        }
    }

    /// Finds out which workers are present, and which queues they serve. The epoch calls this at its [`POSITION_INTERVAL`], and a poll
    /// does after a worker has come or a filter has changed.
    pub(crate) fn review_workers(&mut self, now: MonotonicTime) {
        self.is_review_due = false;
        let pulling = self.pulls.iter().map(|pull| &pull.worker);
        for name in pulling.chain(self.queues.workers()) {
            self.workers.mark_seen(now, name);
        }
        self.workers.forget_before(before(now, ENTRY_GRACE_PERIOD));
        self.exclusions
            .remove_if(|exclusion| self.workers.get(&exclusion.worker).is_none());
        let served = self.filters_of_present_workers(now);
        if served == self.served_filters {
            return;
        }
        self.served_filters = served;
        self.deadline = AT_ONCE;
        for subject in self.queues.select(|_, _| true) {
            let is_unserved = self.is_unserved(&subject);
            self.queues.edit(&subject, |queue| {
                if is_unserved && !queue.is_leased() {
                    queue.rewind();
                }
                queue.is_unserved = is_unserved;
            });
        }
    }

    /// Returns the distinct filters of the present workers. Returns none if one of those workers takes everything that the consumer has.
    fn filters_of_present_workers(&self, now: MonotonicTime) -> Vec<Arc<ConsumerFilter>> {
        let mut filters = Vec::new();
        for worker in self.workers.seen_since(before(now, PRESENCE_TIMEOUT)) {
            match &worker.filter {
                Some(own) if !filter::covers(own, &self.settings.filter) => filters.push(Arc::clone(own)),
                _ => return Vec::new(),
            }
        }
        filters.sort_by(|a, b| (&a.subjects, &a.prefixes).cmp(&(&b.subjects, &b.prefixes)));
        filters.dedup();
        filters
    }

    /// Whether workers are present, and none of them has the queue with this subject.
    pub(super) fn is_unserved(&self, subject: &str) -> bool {
        self.settings.order == DeliveryOrder::Subject
            && !self.served_filters.is_empty()
            && !self
                .served_filters
                .iter()
                .any(|own| filter::matches(own, subject))
    }

    /// The entries of the filter of which no present worker has any subject.
    pub(super) fn unserved_entries(&self) -> Option<ConsumerFilter> {
        if self.served_filters.is_empty() {
            return None;
        }
        filter::select_entries(&self.settings.filter, |entry| {
            let mut shared = self
                .served_filters
                .iter()
                .map(|own| filter::intersection(own, entry));
            shared.all(|shared| shared.is_none())
        })
    }

    /// Returns new settings if the grace period of filter entries or of a longer delay has ended. Call it after a review of the workers.
    pub(crate) fn settings_without_old_workers(
        &self,
        now: MonotonicTime,
    ) -> Option<ValidatedConsumerSettings> {
        // A new leader does not know which workers the leader before it has seen.
        let knows_workers = now >= self.served_since + ENTRY_GRACE_PERIOD;
        plant!(NewLeaderRemovesEntries, let knows_workers = true);
        if !knows_workers {
            return None;
        }
        let mut settings = self.settings.clone();
        if let Some(filter) = self.narrower_filter(now) {
            settings.filter = filter;
        }
        if let Some(delay) = self.shorter_delay(now) {
            settings.delay = delay;
        }
        (settings != self.settings).then_some(settings)
    }

    /// The pod that has declared last is often the first that an autoscaler removes, so its siblings count in its place.
    fn is_updater_working(&self, updater: &WorkerName, is_sibling: impl Fn(&KnownWorker) -> bool) -> bool {
        self.is_working(updater)
            || self
                .workers
                .names_of(is_sibling)
                .any(|name| self.is_working(name))
    }

    fn shorter_delay(&self, now: MonotonicTime) -> Option<Duration> {
        let shortening = self.delay_reduction.as_ref()?;
        if !self.is_updater_working(&shortening.worker, |worker| {
            worker.delay == Some(shortening.delay)
        }) {
            return None;
        }
        let mut kept = shortening.delay;
        for worker in self.workers.seen_since(before(now, ENTRY_GRACE_PERIOD)) {
            kept = kept.max(worker.delay?);
        }
        (kept < self.settings.delay).then_some(kept)
    }

    fn narrower_filter(&self, now: MonotonicTime) -> Option<Arc<ConsumerFilter>> {
        let update = self.update.as_ref()?;
        if !self.is_updater_working(&update.worker, |worker| {
            worker.filter.as_ref() == Some(&update.filter)
        }) {
            return None;
        }
        let current = &self.settings.filter;
        let mut kept = (*update.filter).clone();
        for worker in self.workers.seen_since(before(now, ENTRY_GRACE_PERIOD)) {
            if let Some(used) = filter::intersection(worker.filter.as_ref()?, current) {
                kept = filter::union(&kept, &used)?;
            }
        }
        if filter::covers(&kept, current) {
            return None;
        }
        filter::normalized(&kept).ok()
    }

    /// Whether the worker holds a pull or a lease.
    pub(super) fn is_working(&self, name: &WorkerName) -> bool {
        self.queues.load_of(name).leases > 0 || self.pulls.iter().any(|pull| pull.worker == *name)
    }
}
