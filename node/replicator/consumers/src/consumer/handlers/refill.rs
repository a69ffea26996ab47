//! A **refill** reads operations of open queues again, because they were not cached when the position passed them, or their lease has failed.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use crate::ConsumerContext;
use crate::consumer::Consumer;
use crate::consumer::budget::{ONE_OPERATION_BYTES, ONE_QUEUE_DIVISOR, REFILL_ALL_DIVISOR, RETRIES_DIVISOR};
use crate::consumer::parts::backlog::DeliveryBacklog;
use crate::consumer::parts::exclusions::WorkerSubjectExclusions;
use crate::consumer::parts::pulls::WaitingPulls;
use crate::consumer::parts::queue::{ActiveDeliveryQueueState, CachedOperation, OpenQueue};
use crate::consumer::parts::queues::DeliveryQueueSchedulingClass;
use crate::consumer::parts::reads::{ConsumerReadState, IDLE_INTERVAL};
use crate::consumer::parts::refill_slots::REFILLS_MAX;
use crate::consumer::parts::reservations::LastAttemptWorkerReservations;
use crate::effect::ConsumerEffect;
use crate::read::{ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult};

/// When a large table recovers, and more than this many retries lack their operations, one read for all of them is tried first.
const BULK_RETRIES_MIN: usize = 128;

pub(crate) struct ConsumerQueueRefillHandler<'a> {
    gives_leases: bool,
    /// Reads omit operations whose erasure has yet to reach their queues.
    is_erasing: bool,
    settings: &'a ValidatedConsumerSettings,
    pulls: &'a WaitingPulls,
    exclusions: &'a WorkerSubjectExclusions,
    reservations: &'a LastAttemptWorkerReservations,
    backlog: &'a mut DeliveryBacklog,
    reads: &'a mut ConsumerReadState,
}

impl<'a> ConsumerQueueRefillHandler<'a> {
    pub(crate) fn of(consumer: &'a mut Consumer) -> Self {
        Self {
            gives_leases: consumer.gives_leases(),
            is_erasing: consumer.bulk.has_erasures() || consumer.erasures.unresolved.is_some(),
            settings: &consumer.settings,
            pulls: &consumer.pulls,
            exclusions: &consumer.exclusions,
            reservations: &consumer.reservations,
            backlog: &mut consumer.backlog,
            reads: &mut consumer.reads,
        }
    }

    /// Begins the refills that are needed.
    pub(crate) fn begin_reads(&mut self, budget: usize, context: &mut ConsumerContext) {
        while let Some(read) = self.next_refill(budget) {
            context.effects.push(ConsumerEffect::Read(read));
        }
    }

    /// Returns the next refill, if one may begin, and counts it as in progress. If many queues lack operations, they usually lack them in
    /// the same part of the log, so one read for all of them is tried first.
    fn next_refill(&mut self, budget: usize) -> Option<ConsumerReadRequest> {
        if !self.reads.of_queues.may_refill() {
            return None;
        }
        if let Some(queue) = self.backlog.queue_to_check().filter(|queue| !queue.is_reading) {
            let range = queue.next..=queue.last;
            return Some(self.refill(Arc::default(), range, ONE_OPERATION_BYTES));
        }
        let queues = &self.backlog.queues;
        let cached = self.backlog.queues.cached_bytes();
        // Returns the first queue of the list `unread`. If more than `share` is cached, it does so only if no queue of the lists `leasable`
        // is left, besides those that may have a worker exclusion.
        let first = |unread, leasable: &[DeliveryQueueSchedulingClass], share| {
            let has_room = cached < share || queues.count(leasable) <= self.exclusions.len();
            queues.list(unread).first().filter(|_| has_room)
        };
        let candidates = [
            first(
                DeliveryQueueSchedulingClass::Unread,
                &[DeliveryQueueSchedulingClass::FirstAttempt],
                budget,
            ),
            first(
                DeliveryQueueSchedulingClass::UnreadRetry,
                &[
                    DeliveryQueueSchedulingClass::Retry,
                    DeliveryQueueSchedulingClass::Suspect,
                ],
                budget / RETRIES_DIVISOR,
            ),
            // A search for operations that are gone may take long, so it begins only while no other refill is in progress.
            first(
                DeliveryQueueSchedulingClass::Gone,
                &[DeliveryQueueSchedulingClass::FirstAttempt],
                budget,
            )
            .filter(|_| !self.reads.of_queues.has_refills()),
        ];
        let subject = match candidates.into_iter().flatten().min() {
            Some((_, subject)) => Arc::clone(subject),
            // One such read at a time keeps the memory bounded, because the pull takes its result at once.
            None if !self.reads.of_queues.has_refills()
                && queues.count(&[
                    DeliveryQueueSchedulingClass::Unread,
                    DeliveryQueueSchedulingClass::UnreadRetry,
                ]) > 0 =>
            {
                self.awaited_queue()?
            }
            None => return None,
        };
        let queue = queues.get(&subject)?;
        let from = queue.read_through + 1;
        let last = queue.last;
        let reads_ahead = queue.is_healthy() && queue.retained_from.is_none() && cached < budget;
        // The queues that are about to need the cache share the budget equally.
        let sharing = queues.count(&[
            DeliveryQueueSchedulingClass::FirstAttempt,
            DeliveryQueueSchedulingClass::Unread,
            DeliveryQueueSchedulingClass::Reading,
            DeliveryQueueSchedulingClass::LeasedFirstAttempt,
        ]);
        let has_many = if queue.is_retry() {
            queue.retained_from.is_none() && cached < budget && self.refills_retries_in_bulk()
        } else {
            reads_ahead && queues.list(DeliveryQueueSchedulingClass::Unread).len() > REFILLS_MAX
        };
        if has_many && self.reads.of_queues.may_refill_all() {
            self.reads.of_queues.begin_refill_all();
            let to = Some(self.backlog.position());
            return Some(self.reads.request(
                ConsumerReadPurpose::RefillAll,
                self.settings.selection(),
                from,
                to,
                budget / REFILL_ALL_DIVISOR,
            ));
        }
        self.reads.of_queues.skip_refill_all();
        let bytes = if reads_ahead {
            budget / sharing.max(ONE_QUEUE_DIVISOR)
        } else {
            ONE_OPERATION_BYTES
        };
        Some(self.refill(subject, from..=last, bytes))
    }

    fn refills_retries_in_bulk(&self) -> bool {
        let queues = &self.backlog.queues;
        !queues.dormant.is_empty()
            && queues.list(DeliveryQueueSchedulingClass::UnreadRetry).len() > BULK_RETRIES_MIN
    }

    /// Returns the refill of a single queue, and counts it as in progress.
    fn refill(
        &mut self,
        subject: Arc<str>,
        range: RangeInclusive<OperationIndex>,
        bytes: usize,
    ) -> ConsumerReadRequest {
        self.reads.of_queues.begin_refill();
        self.backlog
            .queues
            .edit(&subject, |queue| queue.is_reading = true);
        let selection = self.settings.selection_of(&subject);
        let (from, to) = range.into_inner();
        self.reads.request(
            ConsumerReadPurpose::Refill(subject),
            selection,
            from,
            Some(to),
            bytes,
        )
    }

    pub(crate) fn refilled(
        &mut self,
        now: MonotonicTime,
        subject: &Arc<str>,
        from: OperationIndex,
        found: ConsumerReadResult,
    ) {
        self.reads.of_queues.end_refill();
        let ready = self.backlog.queues.next_turn();
        self.backlog.queues.edit(subject, |queue| {
            queue.is_reading = false;
            if queue.is_unchecked && queue.next == from && !queue.is_leased() {
                check_next_operation(queue, &found, ready);
            }
            // The result is of no use if the queue has moved on meanwhile.
            if !matches!(queue.state, ActiveDeliveryQueueState::Ready { .. })
                || queue.read_through + 1 != from
            {
                return;
            }
            match found {
                ConsumerReadResult::Operations { operations, through } => {
                    queue.retained_from = None;
                    if self.is_erasing {
                        let first = operations.first().map(|it| OperationIndex(it.index));
                        clear_failures_before(queue, first.unwrap_or(through + 1));
                    }
                    for operation in operations {
                        queue.push(CachedOperation::new(operation, Arc::clone(subject)));
                    }
                    queue.read_through = through;
                    queue.find_next();
                }
                ConsumerReadResult::Gone { first } if queue.cached.is_empty() => {
                    queue.retained_from = Some(first);
                    queue.state = ActiveDeliveryQueueState::Waiting {
                        until: now + IDLE_INTERVAL,
                    };
                }
                ConsumerReadResult::Gone { .. }
                | ConsumerReadResult::Count(_)
                | ConsumerReadResult::Due { .. }
                | ConsumerReadResult::Survey { .. }
                | ConsumerReadResult::Damaged
                | ConsumerReadResult::Failed => {}
            }
        });
    }

    /// Distributes the result of a refill of all queues among the healthy queues whose cached operations it continues.
    pub(crate) fn refilled_all(&mut self, from: OperationIndex, found: ConsumerReadResult) {
        let ConsumerReadResult::Operations { operations, through } = found else {
            self.reads.of_queues.end_refill_all(0, 0);
            return;
        };
        let budget = self.reads.budget();
        let count = operations.len();
        let mut used = 0;
        let takes_retries = self.refills_retries_in_bulk();
        let continues = |_: &str, queue: &OpenQueue| {
            let is_ready =
                matches!(queue.state, ActiveDeliveryQueueState::Ready { .. }) && !queue.is_unserved;
            (queue.is_healthy() || (takes_retries && is_ready))
                && queue.retained_from.is_none()
                && !queue.is_complete()
                && queue.read_through + 1 >= from
        };
        let mut takers: BTreeSet<_> = self.backlog.queues.select(continues).into_iter().collect();
        for operation in operations {
            let Some(subject) = takers.get(self.settings.queue_of(&operation.subject)).cloned() else {
                continue;
            };
            self.backlog.queues.edit(&subject, |queue| {
                // Operations after the last may be in the backlog of the queue's group.
                let is_later = operation.index > queue.last.0;
                plant!(RefillTakesFromGroup, let is_later = false);
                if operation.index <= queue.read_through.0 || is_later {
                    return;
                }
                if queue.cached_bytes > budget / ONE_QUEUE_DIVISOR {
                    takers.remove(&subject);
                } else {
                    if self.is_erasing {
                        clear_failures_before(queue, OperationIndex(operation.index));
                    }
                    queue.push(CachedOperation::new(operation, Arc::clone(&subject)));
                    used += 1;
                }
            });
        }
        // The remaining queues have taken all their operations up to `through`.
        for subject in &takers {
            self.backlog.queues.edit(subject, |queue| {
                if self.is_erasing {
                    clear_failures_before(queue, through + 1);
                }
                queue.read_through = queue.read_through.max(through.min(queue.last));
                queue.find_next();
            });
        }
        self.reads.of_queues.end_refill_all(used, count);
    }

    /// A queue that a waiting pull could take if its next operation were read. The caches may be full of operations for other workers.
    fn awaited_queue(&self) -> Option<Arc<str>> {
        let unread = || {
            let lists = [
                DeliveryQueueSchedulingClass::Unread,
                DeliveryQueueSchedulingClass::UnreadRetry,
            ]
            .into_iter();
            lists
                .flat_map(|list| self.backlog.queues.list(list))
                .map(|(_, subject)| subject)
        };
        let is_suspect = |subject: &str| {
            self.backlog
                .queues
                .get(subject)
                .is_some_and(OpenQueue::is_suspect)
        };
        let mut pulls = self.pulls.iter().filter(|pull| {
            !self
                .reservations
                .is_restricted(&pull.worker, &self.backlog.queues)
                && !pull.has_own_delay(self.settings)
        });
        let awaited = pulls.find_map(|pull| {
            unread().find(|subject| {
                pull.may_take_subject(subject, self.exclusions)
                    && !is_suspect(subject)
                    && self.backlog.queues.groups.has_free_slot(subject)
            })
        });
        awaited.filter(|_| self.gives_leases).cloned()
    }
}

/// Takes the result of a read that began at the next operation of an unchecked queue. If that operation no longer matches, the queue
/// forgets its failures.
fn check_next_operation(queue: &mut OpenQueue, found: &ConsumerReadResult, ready: ActiveDeliveryQueueState) {
    let still_matches = match found {
        ConsumerReadResult::Operations { operations, .. } => {
            operations.first().is_some_and(|it| it.index == queue.next.0)
        }
        ConsumerReadResult::Gone { .. } => true,
        ConsumerReadResult::Count(_)
        | ConsumerReadResult::Due { .. }
        | ConsumerReadResult::Survey { .. }
        | ConsumerReadResult::Damaged
        | ConsumerReadResult::Failed => return,
    };
    queue.is_unchecked = false;
    // An expired lease may have other operations that no longer match.
    queue.lease = None;
    if !still_matches {
        queue.clear_failures();
        if matches!(
            queue.state,
            ActiveDeliveryQueueState::Parked | ActiveDeliveryQueueState::Waiting { .. }
        ) {
            queue.state = ready;
        }
    }
}

/// Clears the failures of a queue if a refill omits the failed operation, and continues at `first`. The step of the erasure would no longer
/// find that operation in the queue, and would keep an error that may quote it.
fn clear_failures_before(queue: &mut OpenQueue, first: OperationIndex) {
    let omits_next = queue.read_through < queue.next && queue.next < first;
    if omits_next && queue.is_retry() {
        queue.lease = None;
        queue.clear_failures();
    }
}
