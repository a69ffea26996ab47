//! The workers that have used one consumer under this leader, and the rules by which its filter and its delay shrink.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_consumer_model::stored::StoredConsumer;
use raftlog_proto::v1::{self, ConsumerFilter};
use raftlog_time::MonotonicTime;

use super::filters::{covers, samples, selects};
use crate::violation::{InvariantResult, check_invariant};

/// An entry stays this long after the last worker that has it has held a pull or a lease.
pub(super) const ENTRY_STAYS_FOR: Duration = Duration::from_mins(10);

#[derive(Debug, Default)]
struct ConsumerWorkerModel {
    /// The filter of its latest pull. Without one, it has every entry.
    filter: Option<ConsumerFilter>,
    /// The delay of its latest pull. Without one, it relies on that of the consumer.
    delay: Option<Duration>,
    /// When it last held a pull or a lease.
    busy_at: Option<MonotonicTime>,
    /// The highest number of its pulls since its declaration.
    last_pull: u64,
}

/// A declaration with `update` and a filter.
#[derive(Debug, PartialEq, Eq)]
struct ConsumerFilterUpdateModel {
    worker: String,
    filter: ConsumerFilter,
}

#[derive(Debug)]
pub(super) struct WorkerRegistryModel {
    /// This leader has served the consumer since this time.
    since: MonotonicTime,
    by_name: BTreeMap<String, ConsumerWorkerModel>,
    latest_update: Option<ConsumerFilterUpdateModel>,
    /// The delay of the latest update that has had one.
    updated_delay: Option<Duration>,
}

fn update_of(stored: &StoredConsumer) -> Option<ConsumerFilterUpdateModel> {
    stored.update.as_ref().map(|update| ConsumerFilterUpdateModel {
        worker: update.worker.as_str().to_owned(),
        filter: (*update.filter).clone(),
    })
}

impl WorkerRegistryModel {
    pub(super) fn new(now: MonotonicTime) -> Self {
        Self {
            since: now,
            by_name: BTreeMap::new(),
            latest_update: None,
            updated_delay: None,
        }
    }

    /// The state that a new leader knows from a table that was checked.
    pub(super) fn of(now: MonotonicTime, stored: &StoredConsumer) -> Self {
        Self {
            latest_update: update_of(stored),
            updated_delay: stored.delay_reduction.as_ref().map(|shortening| shortening.delay),
            ..Self::new(now)
        }
    }

    /// Records a declaration with `update`.
    pub(super) fn declare(&mut self, name: &str, given: &v1::ConsumerSettings) {
        if let Some(worker) = self.by_name.get_mut(name) {
            worker.last_pull = 0;
        }
        if let Some(delay) = given.delay_milliseconds {
            self.updated_delay = Some(Duration::from_millis(delay));
        }
        if let Some(filter) = &given.filter {
            self.latest_update = Some(ConsumerFilterUpdateModel {
                worker: name.to_owned(),
                filter: filter.clone(),
            });
        }
    }

    /// Records a pull. Returns false if a later pull of its worker has overtaken it, so that it has no effect.
    pub(super) fn pull(&mut self, pull: &v1::PullRequest) -> bool {
        let worker = self.by_name.entry(pull.worker.clone()).or_default();
        if pull.number < worker.last_pull {
            return false;
        }
        worker.last_pull = pull.number;
        worker.filter.clone_from(&pull.filter);
        worker.delay = pull.delay_milliseconds.map(Duration::from_millis);
        true
    }

    /// Notes that a worker holds a pull or a lease. Does nothing if it has not pulled under this leader.
    pub(super) fn note_busy(&mut self, now: MonotonicTime, name: &str) {
        if let Some(worker) = self.by_name.get_mut(name) {
            worker.busy_at = Some(now);
        }
    }

    /// Checks a change of the filter without a declaration. `is_busy` tells whether a worker holds a pull or a lease now.
    pub(super) fn check_removal(
        &self,
        now: MonotonicTime,
        [before, after]: [&ConsumerFilter; 2],
        is_busy: impl Fn(&str) -> bool,
    ) -> InvariantResult {
        let describe = || format!("{before:?} becomes {after:?} with {self:?}");
        let permits = |update: &ConsumerFilterUpdateModel| {
            let has_filter = |worker: &ConsumerWorkerModel| worker.filter.as_ref() == Some(&update.filter);
            let mut siblings = self.by_name.iter().filter(|(_, worker)| has_filter(worker));
            let is_wanted = is_busy(&update.worker) || siblings.any(|(name, _)| is_busy(name));
            covers(after, &update.filter) && is_wanted
        };
        check_invariant(
            covers(before, after) && self.latest_update.as_ref().is_some_and(permits),
            "an entry is removed only if the latest update lacks it, and a worker with its filter still pulls",
            describe,
        )?;
        let loses_subjects = |worker: &ConsumerWorkerModel| {
            let own = worker.filter.as_ref().unwrap_or(before);
            let mut subjects = samples(own).chain(samples(before));
            subjects.any(|subject| {
                selects(own, &subject) && selects(before, &subject) && !selects(after, &subject)
            })
        };
        let losers = self.by_name.values().filter(|worker| loses_subjects(worker));
        let last_needed = losers
            .filter_map(|worker| worker.busy_at)
            .fold(self.since, Ord::max);
        check_invariant(
            now >= last_needed + ENTRY_STAYS_FOR,
            "an entry is removed only after ten minutes without a worker under this leader",
            describe,
        )
    }

    /// Checks a change of the delay without a declaration.
    pub(super) fn check_shortening(
        &self,
        now: MonotonicTime,
        [before, after]: [Duration; 2],
    ) -> InvariantResult {
        let describe = || format!("{before:?} becomes {after:?} with {self:?}");
        check_invariant(
            after < before && self.updated_delay.is_some_and(|updated| updated <= after),
            "a delay shrinks only as far as the latest update asks",
            describe,
        )?;
        let losers = self
            .by_name
            .values()
            .filter(|worker| worker.delay.is_none_or(|own| own > after));
        let last_needed = losers
            .filter_map(|worker| worker.busy_at)
            .fold(self.since, Ord::max);
        check_invariant(
            now >= last_needed + ENTRY_STAYS_FOR,
            "a delay shrinks only after ten minutes without a worker that has a longer one",
            describe,
        )
    }

    /// Checks that a handover has stored the latest update, unless the consumer has just its filter.
    pub(super) fn check_handover(&self, stored: &StoredConsumer, filter: &ConsumerFilter) -> InvariantResult {
        let expected = self
            .latest_update
            .as_ref()
            .filter(|update| update.filter != *filter);
        check_invariant(
            update_of(stored).as_ref() == expected,
            "a handover stores the latest update",
            || format!("{:?} instead of {expected:?}", stored.update),
        )
    }
}
