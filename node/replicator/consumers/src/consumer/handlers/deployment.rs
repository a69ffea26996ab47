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

use raftlog_consumer_model::calls::ConsumerRejection;
use raftlog_consumer_model::filter;
use raftlog_consumer_model::settings::{DeliveryOrder, ValidatedConsumerSettings};
use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_planted::plant;
use raftlog_proto::v1::{ConsumerFilter, DeclareConsumerRequest};
use raftlog_time::MonotonicTime;

use crate::consumer::Consumer;
use crate::consumer::parts::backlog::DeliveryBacklog;
use crate::consumer::parts::checkpoints::ConsumerCheckpointTracker;
use crate::consumer::parts::exclusions::WorkerSubjectExclusions;
use crate::consumer::parts::pulls::WaitingPulls;
use crate::consumer::parts::schedule::ConsumerWakeupSchedule;
use crate::consumer::parts::updates::PendingSettingsUpdates;
use crate::consumer::parts::workers::{ENTRY_GRACE_PERIOD, KnownWorker, WorkerRegistry};

pub(crate) struct ConsumerWorkerRolloutHandler<'a> {
    served_since: MonotonicTime,
    settings: &'a ValidatedConsumerSettings,
    pulls: &'a WaitingPulls,
    backlog: &'a mut DeliveryBacklog,
    workers: &'a mut WorkerRegistry,
    exclusions: &'a mut WorkerSubjectExclusions,
    updates: &'a mut PendingSettingsUpdates,
    checkpoints: &'a mut ConsumerCheckpointTracker,
    schedule: &'a mut ConsumerWakeupSchedule,
}

impl<'a> ConsumerWorkerRolloutHandler<'a> {
    pub(crate) fn of(consumer: &'a mut Consumer) -> Self {
        Self {
            served_since: consumer.served_since,
            settings: &consumer.settings,
            pulls: &consumer.pulls,
            backlog: &mut consumer.backlog,
            workers: &mut consumer.workers,
            exclusions: &mut consumer.exclusions,
            updates: &mut consumer.updates,
            checkpoints: &mut consumer.checkpoints,
            schedule: &mut consumer.schedule,
        }
    }

    /// Whether a declaration without `update` may have this filter. The filter of the latest update is accepted while the consumer still
    /// has more.
    pub(crate) fn accepts_filter(&self, declared: &ConsumerFilter) -> bool {
        let updated = self.updates.filter_update().map(|update| &*update.filter);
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
        self.updates.request_filter(worker, filter, self.settings);
        self.checkpoints.note_worker_changes();
        self.schedule.wake();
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
            .updates
            .delay_reduction()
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
            .updates
            .delay_reduction()
            .map_or(self.settings.delay, |it| it.delay);
        if request.update || delay < awaited {
            self.updates.request_delay(worker, delay, self.settings);
            self.checkpoints.note_worker_changes();
            self.schedule.wake();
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
            self.workers.note_worker(now, name, filter);
            self.workers.mark_seen(now, name).delay = delay;
            // A worker that starts again under the same name numbers its pulls from 1, and has no hung handlers.
            self.workers.mark_seen(now, name).last_pull = 0;
            self.exclusions.remove_if(|exclusion| exclusion.worker == *name);
            self.schedule.wake();
        }
    }

    /// Finds out which workers are present, and which queues they serve. The epoch calls this at its `POSITION_INTERVAL`, and a poll
    /// does after a worker has come or a filter has changed.
    pub(crate) fn review_workers(&mut self, now: MonotonicTime) {
        let pulling = self.pulls.iter().map(|pull| &pull.worker);
        self.workers
            .review(now, pulling.chain(self.backlog.queues.workers()));
        self.exclusions
            .remove_if(|exclusion| self.workers.get(&exclusion.worker).is_none());
        let served = self.workers.filters_of_present_workers(now, self.settings);
        let has_changed = self.backlog.set_served_filters(served);
        if has_changed {
            self.schedule.wake();
        }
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
        (settings != *self.settings).then_some(settings)
    }

    /// The pod that has declared last is often the first that an autoscaler removes, so its siblings count in its place.
    fn is_updater_working(&self, updater: &WorkerName, is_sibling: impl Fn(&KnownWorker) -> bool) -> bool {
        self.pulls.is_working(&self.backlog.queues, updater)
            || self
                .workers
                .names_of(is_sibling)
                .any(|name| self.pulls.is_working(&self.backlog.queues, name))
    }

    fn shorter_delay(&self, now: MonotonicTime) -> Option<Duration> {
        let shortening = self.updates.delay_reduction()?;
        if !self.is_updater_working(&shortening.worker, |worker| {
            worker.delay == Some(shortening.delay)
        }) {
            return None;
        }
        let mut kept = shortening.delay;
        for worker in self.workers.in_grace_period(now) {
            kept = kept.max(worker.delay?);
        }
        (kept < self.settings.delay).then_some(kept)
    }

    fn narrower_filter(&self, now: MonotonicTime) -> Option<Arc<ConsumerFilter>> {
        let update = self.updates.filter_update()?;
        if !self.is_updater_working(&update.worker, |worker| {
            worker.filter.as_ref() == Some(&update.filter)
        }) {
            return None;
        }
        let current = &self.settings.filter;
        let mut kept = (*update.filter).clone();
        for worker in self.workers.in_grace_period(now) {
            if let Some(used) = filter::intersection(worker.filter.as_ref()?, current) {
                kept = filter::union(&kept, &used)?;
            }
        }
        if filter::covers(&kept, current) {
            return None;
        }
        filter::normalized(&kept).ok()
    }
}
