//! Chooses the dormant queues that become active, so that they can be leased. Only a **window** of ready queues is active at a time.
//!
//! Queues are resumed in batches, and the classes take turns. So a queue that has failed once does not wait behind those that keep
//! failing. The batches of a class sweep the log, so that none starves, and one read refills many.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_time::MonotonicTime;

use super::dormant::{DormantQueueClass, DormantQueueLane};
use super::queue::ActiveDeliveryQueueState;
use super::queues::{ActiveDeliveryQueueTable, DeliveryQueueSchedulingClass};
use super::retry_limit::FailingRetryLimit;

/// The window of retries while they fail.
const RETRY_WINDOW_MIN: usize = 32;
/// Retries that no waiting pull has taken for this long make way for others.
const ROTATION_INTERVAL: Duration = Duration::from_secs(1);
const FIRST_ATTEMPT_LISTS: [DeliveryQueueSchedulingClass; 3] = [
    DeliveryQueueSchedulingClass::FirstAttempt,
    DeliveryQueueSchedulingClass::Unread,
    DeliveryQueueSchedulingClass::Gone,
];
const RETRY_LISTS: [DeliveryQueueSchedulingClass; 3] = [
    DeliveryQueueSchedulingClass::Retry,
    DeliveryQueueSchedulingClass::Suspect,
    DeliveryQueueSchedulingClass::UnreadRetry,
];
const RETRY_LANES: [DormantQueueLane; 2] = [DormantQueueLane::FirstRetry, DormantQueueLane::LaterRetry];

#[derive(Debug, Clone, Copy, Default)]
struct DormantClassSweep {
    /// The next batch begins at this operation.
    from: OperationIndex,
    /// The number of the class's last batch.
    last_batch: u64,
    /// The next batch has the newest queues instead. In an outage, a first retry would otherwise wait for those of the whole table.
    takes_newest: bool,
}

#[derive(Debug, Default)]
pub(crate) struct QueueResumptionPolicy {
    sweeps: BTreeMap<DormantQueueClass, DormantClassSweep>,
    last_batch: u64,
    /// The queues of the last batch of first attempts have earlier turns than this.
    batch_end_turn: u64,
    next_rotation: MonotonicTime,
}

impl QueueResumptionPolicy {
    /// Fills the windows that are half empty.
    pub(crate) fn fill_windows(
        &mut self,
        now: MonotonicTime,
        queues: &mut ActiveDeliveryQueueTable,
        limit: &FailingRetryLimit,
    ) {
        let window = retry_window(queues, limit);
        while queues.count(&RETRY_LISTS) <= window / 2
            && self.resume_batch(queues, &RETRY_LANES, window.div_ceil(2))
        {
            self.next_rotation = now + ROTATION_INTERVAL;
        }
        // A backlog of other subjects may keep the window full, so a batch also follows when the last has had its turn.
        let window = queues.quarter_share().max(1);
        let has_had_turn = FIRST_ATTEMPT_LISTS
            .iter()
            .all(|list| queues.due(*list, self.batch_end_turn).is_none());
        if (has_had_turn || queues.count(&FIRST_ATTEMPT_LISTS) <= window / 2)
            && queues.list(DeliveryQueueSchedulingClass::Held).is_empty()
            && self.resume_batch(queues, &[DormantQueueLane::FirstAttempt], window.div_ceil(2))
            && let ActiveDeliveryQueueState::Ready { turn } = queues.next_turn()
        {
            self.batch_end_turn = turn;
        }
    }

    /// When the window of retries is replaced, if pulls wait although retries are permitted.
    pub(crate) fn next_rotation(&self, queues: &ActiveDeliveryQueueTable) -> Option<MonotonicTime> {
        self.next_class(queues, &RETRY_LANES).map(|_| self.next_rotation)
    }

    fn next_class(
        &self,
        queues: &ActiveDeliveryQueueTable,
        lanes: &[DormantQueueLane],
    ) -> Option<DormantQueueClass> {
        let classes = queues.dormant.classes().keys().copied();
        classes
            .filter(|class| lanes.contains(&class.lane))
            .min_by_key(|class| self.sweeps.get(class).map(|sweep| sweep.last_batch))
    }

    /// Resumes up to `count` queues of the class whose turn it is. Returns whether there were any.
    fn resume_batch(
        &mut self,
        queues: &mut ActiveDeliveryQueueTable,
        lanes: &[DormantQueueLane],
        count: usize,
    ) -> bool {
        let Some(class) = self.next_class(queues, lanes) else {
            return false;
        };
        let sweep = self.sweeps.entry(class).or_default();
        let members_from = |first| queues.dormant.members_from(class, first);
        let first = if sweep.takes_newest {
            members_from(OperationIndex(0)).nth_back(count - 1)
        } else {
            members_from(sweep.from).next()
        };
        let mut from = first.map_or(OperationIndex(0), |row| row.next);
        let mut resumed = 0;
        while resumed < count {
            let next = queues.dormant.members_from(class, from).next();
            let Some(row) = next.filter(|row| queues.has_active_room_for(row.subject())) else {
                break;
            };
            let subject = Arc::from(row.subject());
            from = row.next;
            queues.resume(&subject);
            resumed += 1;
        }
        if resumed == 0 {
            return false;
        }
        self.last_batch += 1;
        sweep.last_batch = self.last_batch;
        if !sweep.takes_newest {
            sweep.from = from + 1;
        }
        sweep.takes_newest = !sweep.takes_newest && class.lane == DormantQueueLane::FirstRetry;
        true
    }
}

fn retry_window(queues: &ActiveDeliveryQueueTable, limit: &FailingRetryLimit) -> usize {
    limit
        .expected_retries()
        .max(RETRY_WINDOW_MIN)
        .min(queues.quarter_share().max(1))
}

/// Makes the ready retries dormant that are far beyond the window.
pub(crate) fn suspend_surplus_retries(queues: &mut ActiveDeliveryQueueTable, limit: &FailingRetryLimit) {
    let window = retry_window(queues, limit);
    if queues.count(&RETRY_LISTS) > window + window / 2 {
        suspend_retries(queues, &RETRY_LISTS, window);
    }
}

/// Makes the retries dormant that could be leased, because they are not for the workers that pull.
pub(crate) fn suspend_untaken_retries(queues: &mut ActiveDeliveryQueueTable) {
    suspend_retries(
        queues,
        &[
            DeliveryQueueSchedulingClass::Retry,
            DeliveryQueueSchedulingClass::Suspect,
        ],
        0,
    );
}

fn suspend_retries(
    queues: &mut ActiveDeliveryQueueTable,
    lists: &[DeliveryQueueSchedulingClass],
    kept: usize,
) {
    let mut retries: Vec<_> = lists
        .iter()
        .flat_map(|list| queues.list(*list))
        .cloned()
        .collect();
    retries.sort_unstable();
    for (_, subject) in retries.iter().skip(kept) {
        queues.suspend(subject);
    }
}
