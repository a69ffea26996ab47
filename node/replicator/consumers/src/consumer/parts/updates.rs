//! The changes of settings that wait for the old workers of a [rolling deployment](crate::consumer::handlers::deployment) to go.

use std::sync::Arc;
use std::time::Duration;

use raftlog_consumer_model::filter;
use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_consumer_model::stored::{PendingDeliveryDelayReduction, PendingFilterUpdate, StoredConsumer};
use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_proto::v1::ConsumerFilter;

/// A pending filter is always narrower than that of the settings, and a pending delay shorter.
#[derive(Debug, Default)]
pub(crate) struct PendingSettingsUpdates {
    /// The latest update, if it lacks entries that the filter still has.
    filter_update: Option<PendingFilterUpdate>,
    /// The latest update or rollback, if it has a shorter delay than the settings.
    delay_reduction: Option<PendingDeliveryDelayReduction>,
}

impl PendingSettingsUpdates {
    pub(crate) fn load(stored: &StoredConsumer) -> Self {
        let update = stored.update.clone();
        Self {
            filter_update: update.filter(|update| filter::covers(&stored.settings.filter, &update.filter)),
            delay_reduction: stored.delay_reduction.clone(),
        }
    }

    pub(crate) fn filter_update(&self) -> Option<&PendingFilterUpdate> {
        self.filter_update.as_ref()
    }

    pub(crate) fn delay_reduction(&self) -> Option<&PendingDeliveryDelayReduction> {
        self.delay_reduction.as_ref()
    }

    /// Replaces the pending filter, after the settings have taken all entries of this one.
    pub(crate) fn request_filter(
        &mut self,
        worker: WorkerName,
        filter: Arc<ConsumerFilter>,
        settings: &ValidatedConsumerSettings,
    ) {
        let lacks_entries = filter != settings.filter;
        self.filter_update = lacks_entries.then_some(PendingFilterUpdate { worker, filter });
    }

    /// Replaces the pending delay.
    pub(crate) fn request_delay(
        &mut self,
        worker: WorkerName,
        delay: Duration,
        settings: &ValidatedConsumerSettings,
    ) {
        self.delay_reduction =
            (delay < settings.delay).then_some(PendingDeliveryDelayReduction { worker, delay });
    }

    /// Ends the filter update if the settings have reached it.
    pub(crate) fn filter_changed(&mut self, settings: &ValidatedConsumerSettings) {
        self.filter_update
            .take_if(|update| update.filter == settings.filter);
    }

    /// Ends the delay reduction if the settings have reached it, or their delay has grown.
    pub(crate) fn delay_changed(&mut self, before: Duration, delay: Duration) {
        self.delay_reduction
            .take_if(|it| delay > before || delay <= it.delay);
    }
}
