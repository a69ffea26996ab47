//! The pause after a large table of consumers. A restore only repeats the progress that it lacks, so progress may wait. A new consumer,
//! other settings or a step back end the pause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_model::ids::OperationIndex;
use tokio::time::Instant;

use crate::consumers::StoredConsumers;

/// With this pause for each dormant queue, large tables take about 50 KB a second.
const PAUSE_PER_DORMANT_QUEUE: Duration = Duration::from_micros(1_500);
/// The table is fetched this many times during a pause.
const CHECKS: u32 = 10;

pub(crate) struct ConsumerTablePause {
    until: Instant,
    check_interval: Duration,
    next_check: Instant,
    /// The settings of each archived consumer, and the first operation that it needs.
    archived: BTreeMap<Arc<str>, (ValidatedConsumerSettings, OperationIndex)>,
}

impl ConsumerTablePause {
    pub(crate) fn after(now: Instant, consumers: &StoredConsumers) -> Self {
        let rows = consumers.values().flat_map(|consumer| consumer.rows.values());
        let dormant: u32 = rows.map(|row| u32::from(row.extent.is_some())).sum();
        let pause = PAUSE_PER_DORMANT_QUEUE * dormant;
        let archived = consumers
            .iter()
            .map(|(name, it)| (Arc::clone(name), (it.settings.clone(), it.first_needed())));
        Self {
            until: now + pause,
            check_interval: pause / CHECKS,
            next_check: now + pause / CHECKS,
            archived: archived.collect(),
        }
    }

    pub(crate) fn is_check_due(&self, now: Instant) -> bool {
        now >= self.next_check
    }

    /// Whether this later table may wait. It then schedules the next check.
    pub(crate) fn defers(&mut self, now: Instant, consumers: &StoredConsumers) -> bool {
        let has_only_progress = consumers.len() == self.archived.len()
            && consumers.iter().all(|(name, it)| {
                self.archived
                    .get(name)
                    .is_some_and(|(settings, first)| *settings == it.settings && *first <= it.first_needed())
            });
        let defers = now < self.until && has_only_progress;
        if defers {
            self.next_check = self.until.min(now + self.check_interval);
        }
        defers
    }
}
