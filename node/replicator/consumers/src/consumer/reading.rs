//! Brings operations from the log into memory, and moves the position.
//!
//! A **scan** reads the matches after the position. The position **passes** a match by handing it to its queue, which caches it if the
//! [budget](super::budget) allows. A queue gets the operations that it has not cached later, by a read that is called a **refill**. So a
//! long or failing queue costs no memory.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use raftlog_planted::plant;
use raftlog_proto::v1::LoggedOperation;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::Consumer;
use super::budget::{
    ONE_QUEUE_DIVISOR, PASSED_DIVISOR, READ_BYTES_MAX, REFILL_ALL_DIVISOR, RETRIES_DIVISOR, SCAN_DIVISOR,
    SCHEDULED_BYTES,
};
use super::queue::{CachedOperation, OpenQueue, OpenQueueState};
use super::queues::QueueListKind;
use crate::effect::ConsumerEffect;
use crate::read::{ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, weight};
use crate::settings::DeliveryOrder;
use crate::{AT_ONCE, ConsumerContext};

/// An inactive consumer waits this long after a scan that has found matches. Any consumer waits this long before it looks again for
/// operations that are gone.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The wait after a read has failed.
const FAILURE_WAIT: Duration = Duration::from_millis(100);
/// The size of a scan of an inactive consumer.
const IDLE_SCAN_BYTES: usize = 16 << 10;
/// Maximum number of refills of single queues at a time.
const REFILLS_MAX: usize = 8;
/// After a refill of all queues that has brought little, this many queues are refilled singly before the next.
const SINGLE_REFILLS: usize = 64;
/// A refill of all queues has brought little unless queues have taken more than an eighth of its operations.
const USEFUL_REFILL_DIVISOR: usize = 8;
/// A scan that waits for a match is replaced if the size that is wanted now differs from its own by more than this factor.
const SCAN_RESIZE_FACTOR: usize = 2;
/// A read ends once it has its size, so a read of this size returns one operation.
pub(super) const ONE_OPERATION_BYTES: usize = 1;

/// Where a match is kept when the position passes it.
#[derive(Debug, Clone, Copy)]
pub(super) enum MatchPlacement {
    /// Its queue caches it, unless the queue lacks earlier operations.
    InCache,
    /// A refill has to read it again.
    OnlyInLog,
}

/// How the position treats a match that its queue would cache if the caches were not full.
#[derive(Debug, Clone, Copy)]
pub(super) enum CacheFullPolicy {
    /// The position waits for room, which saves reading the match again.
    Wait,
    /// The position passes the match without caching it, because a pull needs a queue that comes after it.
    Pass,
}

/// Operations after the position that no member keeps.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetentionGap {
    /// The members keep the operations from this index on.
    pub(super) first_retained: OperationIndex,
    /// The next scan looks for the missing operations at this time.
    retry_at: MonotonicTime,
}

/// The reads in progress, and when the next may begin.
#[derive(Debug, Default)]
pub(super) struct ConsumerReadState {
    scan: Option<ConsumerReadRequest>,
    /// A pull, a status or a checkpoint needs to know the matches up to and including this committed index. A scan whose first index is
    /// above it has no end, and waits for a match.
    pub(super) wanted_through: OperationIndex,
    /// An inactive consumer does not scan before this time.
    pub(super) idle_until: MonotonicTime,
    /// After a failed read, no scan or refill begins before this time.
    failed_until: MonotonicTime,
    /// Set if the last scan found that its operations are gone.
    pub(super) gap: Option<RetentionGap>,
    /// The first index of the last read that has met a damaged chunk, and when that was.
    damage: Option<(OperationIndex, MonotonicTime)>,
    /// The number of refills of single queues that are in progress.
    refills: usize,
    is_refilling_all: bool,
    pub(super) is_reading_erasures: bool,
    /// This many queues have to be refilled singly before the next refill of all.
    single_refills_left: usize,
    /// The budget at the last poll.
    pub(super) budget: usize,
}

impl ConsumerReadState {
    /// Forgets the reads in progress, whose generation has ended.
    pub(super) fn abandon(&mut self) {
        *self = Self {
            wanted_through: self.wanted_through,
            budget: self.budget,
            ..Self::default()
        };
    }

    fn note_damage(&mut self, now: MonotonicTime, read: &ConsumerReadRequest, found: &ConsumerReadResult) {
        match (&read.purpose, found) {
            // A count blocks no operation, and queues are refilled singly after a refill of all has failed.
            (
                ConsumerReadPurpose::Count(_)
                | ConsumerReadPurpose::CountDue(..)
                | ConsumerReadPurpose::RefillAll,
                _,
            ) => {}
            (_, ConsumerReadResult::Damaged) => self.damage = Some((read.from, now)),
            (_, ConsumerReadResult::Operations { .. }) => {
                _ = self.damage.take_if(|(from, _)| *from == read.from);
            }
            _ => {}
        }
    }

    /// Whether the consumer waits at a damaged chunk. A read that is still needed is repeated well within [`IDLE_INTERVAL`].
    pub(super) fn is_blocked_by_damage(&self, now: MonotonicTime) -> bool {
        self.damage.is_some_and(|(_, met)| now < met + IDLE_INTERVAL)
    }

    /// The times at which a read may become possible.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = MonotonicTime> {
        [self.idle_until, self.failed_until]
            .into_iter()
            .chain(self.gap.map(|gap| gap.retry_at))
    }

    /// Whether a scan is in progress that ends without waiting for a match.
    pub(super) fn is_scanning(&self) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.to.is_some())
    }
}

impl Consumer {
    /// Moves the position past the next matches for as long as their queues are open.
    pub(super) fn pass_open_queues(&mut self, budget: usize, when_full: CacheFullPolicy) {
        while let Some(queue) = self
            .read_ahead
            .first()
            .and_then(|first| self.queues.all().get(&first.queue))
        {
            let would_cache = queue.is_complete() && queue.is_healthy() && budget > 0;
            let is_long = queue.cached_bytes >= budget / ONE_QUEUE_DIVISOR;
            let is_full = self.queues.cached_bytes() >= budget / PASSED_DIVISOR;
            let waits = match self.settings.order {
                DeliveryOrder::Subject => is_full && !is_long && matches!(when_full, CacheFullPolicy::Wait),
                // There is no other queue to find after the match.
                DeliveryOrder::Log => is_long,
            };
            if would_cache && waits {
                return;
            }
            let caches = would_cache && !is_long && !is_full;
            self.pass(if caches {
                MatchPlacement::InCache
            } else {
                MatchPlacement::OnlyInLog
            });
        }
    }

    /// Moves the position past one match of an open queue, even if the caches are full. Each lease does that, because refills can keep the
    /// caches full for long, and the subjects after that match would starve.
    pub(super) fn pass_one(&mut self, budget: usize) {
        let first = self
            .read_ahead
            .first()
            .filter(|_| self.settings.order == DeliveryOrder::Subject);
        if let Some(queue) = first.and_then(|first| self.queues.all().get(&first.queue)) {
            let has_room =
                queue.cached_bytes < budget / ONE_QUEUE_DIVISOR && self.queues.cached_bytes() < budget;
            let caches = queue.is_healthy() && has_room;
            self.pass(if caches {
                MatchPlacement::InCache
            } else {
                MatchPlacement::OnlyInLog
            });
        }
    }

    /// Moves the position past the next match, and opens its queue if necessary.
    pub(super) fn pass(&mut self, keep: MatchPlacement) {
        let Some(first) = self.read_ahead.pop() else {
            return;
        };
        let subject = Arc::clone(&first.queue);
        let index = first.index();
        if !self.queues.all().contains_key(&subject) {
            let mut queue = OpenQueue::new(
                self.queues.next_turn(),
                index,
                UnixMicros(first.operation.time_micros),
                index - 1,
            );
            queue.is_unserved = self.is_unserved(&subject);
            self.queues.open(&subject, queue);
        }
        self.dirty.has_passed_match = true;
        self.queues.edit(&subject, |queue| {
            if queue.is_complete() {
                match keep {
                    MatchPlacement::InCache if !queue.is_unserved => queue.push(first),
                    MatchPlacement::InCache | MatchPlacement::OnlyInLog => {
                        // The queue has no unread operation before this one, so its refill can begin here.
                        queue.read_through = index - 1;
                        queue.find_next();
                    }
                }
            }
            queue.last = index;
            queue.depth.count += 1;
        });
    }

    /// Whether a ready queue waits for a refill of its next operation, which need not have begun. Queues whose next operation is gone do
    /// not count.
    pub(super) fn is_refilling(&self) -> bool {
        self.queues.count(&[
            QueueListKind::Unread,
            QueueListKind::UnreadRetry,
            QueueListKind::Reading,
        ]) > 0
    }

    /// With the order `log`: the only queue, if a read has to tell whether the operation at which it has failed still matches.
    pub(super) fn queue_to_check(&self) -> Option<&OpenQueue> {
        let queue = self.queues.all().get("")?;
        let has_operation = queue.next <= queue.last;
        (queue.is_unchecked && queue.has_failed() && !queue.is_leased() && has_operation).then_some(queue)
    }

    /// Begins the reads that are needed.
    pub(super) fn begin_reads(&mut self, now: MonotonicTime, budget: usize, context: &mut ConsumerContext) {
        self.reads.budget = budget;
        if now < self.reads.failed_until {
            return;
        }
        self.read_erasures(context);
        self.scan(now, budget, context);
        while self.is_active()
            && let Some(read) = self.next_refill(budget)
        {
            context.effects.push(ConsumerEffect::Read(read));
        }
    }

    /// Begins a scan if more matches are wanted, and no suitable scan is in progress.
    fn scan(&mut self, now: MonotonicTime, budget: usize, context: &mut ConsumerContext) {
        if self.read_ahead.first_scheduled().is_some() {
            return;
        }
        let is_active = self.is_active();
        let is_wanted = if is_active {
            self.read_ahead.bytes <= self.look_ahead(budget)
        } else {
            self.read_ahead.first().is_none() && now >= self.reads.idle_until
        };
        let bytes = if is_active {
            let bytes_max = if self.read_ahead.last_scan_hit_scheduled {
                SCHEDULED_BYTES
            } else {
                READ_BYTES_MAX
            };
            (budget / SCAN_DIVISOR).min(bytes_max)
        } else {
            IDLE_SCAN_BYTES
        };
        let from = self.read_ahead.scanned + 1;
        let to = Some(self.reads.wanted_through).filter(|wanted| *wanted >= from);
        // A scan with an end is never replaced. A scan that waits for a match is replaced if one with an end is needed, or one with
        // another start or size. The size changes when workers come or go.
        let scan = self.reads.scan.as_ref();
        let sizes = bytes / SCAN_RESIZE_FACTOR..=bytes * SCAN_RESIZE_FACTOR + 1;
        let is_new = scan.is_none_or(|scan| {
            scan.to.is_none() && (to.is_some() || scan.from != from || !sizes.contains(&scan.bytes_max))
        });
        if is_wanted && is_new && self.reads.gap.is_none_or(|gap| now >= gap.retry_at) {
            let read = self.read_of(
                ConsumerReadPurpose::Scan,
                self.settings.selection(),
                from,
                to,
                bytes,
            );
            self.reads.scan = Some(read.clone());
            context.effects.push(ConsumerEffect::Read(read));
        }
    }

    /// Returns the next refill, if one may begin, and counts it as in progress. If many queues lack operations, they usually lack them in
    /// the same part of the log, so one read for all of them is tried first.
    fn next_refill(&mut self, budget: usize) -> Option<ConsumerReadRequest> {
        if self.reads.is_refilling_all || self.reads.refills >= REFILLS_MAX {
            return None;
        }
        if let Some(queue) = self.queue_to_check().filter(|queue| !queue.is_reading) {
            let range = queue.next..=queue.last;
            return Some(self.refill(Arc::default(), range, ONE_OPERATION_BYTES));
        }
        let queues = &self.queues;
        let cached = self.queues.cached_bytes();
        // Returns the first queue of the list `unread`. If more than `share` is cached, it does so only if no queue of the lists `leasable`
        // is left, besides those that may have a worker exclusion.
        let first = |unread, leasable: &[QueueListKind], share| {
            let has_room = cached < share || queues.count(leasable) <= self.exclusions.len();
            queues.list(unread).first().filter(|_| has_room)
        };
        let candidates = [
            first(QueueListKind::Unread, &[QueueListKind::FirstAttempt], budget),
            first(
                QueueListKind::UnreadRetry,
                &[QueueListKind::Retry, QueueListKind::Suspect],
                budget / RETRIES_DIVISOR,
            ),
            // A search for operations that are gone may take long, so it begins only while no other refill is in progress.
            first(QueueListKind::Gone, &[QueueListKind::FirstAttempt], budget)
                .filter(|_| self.reads.refills == 0),
        ];
        let subject = match candidates.into_iter().flatten().min() {
            Some((_, subject)) => Arc::clone(subject),
            // One such read at a time keeps the memory bounded, because the pull takes its result at once.
            None if self.reads.refills == 0
                && queues.count(&[QueueListKind::Unread, QueueListKind::UnreadRetry]) > 0 =>
            {
                self.awaited_queue()?
            }
            None => return None,
        };
        let queue = queues.all().get(&subject)?;
        let from = queue.read_through + 1;
        let last = queue.last;
        let reads_ahead = queue.is_healthy() && queue.retained_from.is_none() && cached < budget;
        // The queues that are about to need the cache share the budget equally.
        let sharing = queues.count(&[
            QueueListKind::FirstAttempt,
            QueueListKind::Unread,
            QueueListKind::Reading,
            QueueListKind::LeasedFirstAttempt,
        ]);
        if reads_ahead
            && queues.list(QueueListKind::Unread).len() > REFILLS_MAX
            && self.reads.single_refills_left == 0
        {
            self.reads.is_refilling_all = true;
            let to = Some(self.read_ahead.position());
            return Some(self.read_of(
                ConsumerReadPurpose::RefillAll,
                self.settings.selection(),
                from,
                to,
                budget / REFILL_ALL_DIVISOR,
            ));
        }
        self.reads.single_refills_left = self.reads.single_refills_left.saturating_sub(1);
        let bytes = if reads_ahead {
            budget / sharing.max(ONE_QUEUE_DIVISOR)
        } else {
            ONE_OPERATION_BYTES
        };
        Some(self.refill(subject, from..=last, bytes))
    }

    /// Returns the refill of a single queue, and counts it as in progress.
    fn refill(
        &mut self,
        subject: Arc<str>,
        range: RangeInclusive<OperationIndex>,
        bytes: usize,
    ) -> ConsumerReadRequest {
        self.reads.refills += 1;
        self.queues.edit(&subject, |queue| queue.is_reading = true);
        let selection = self.settings.selection_of(&subject);
        let (from, to) = range.into_inner();
        self.read_of(
            ConsumerReadPurpose::Refill(subject),
            selection,
            from,
            Some(to),
            bytes,
        )
    }

    /// Takes the result of a read. The consumer may have changed since the read began, but the result is still true of its part of the log.
    pub(crate) fn read_completed(
        &mut self,
        now: MonotonicTime,
        read: &ConsumerReadRequest,
        found: ConsumerReadResult,
        context: &ConsumerContext,
    ) {
        if read.generation != self.generation {
            return;
        }
        self.deadline = AT_ONCE;
        self.reads.note_damage(now, read, &found);
        if matches!(found, ConsumerReadResult::Damaged | ConsumerReadResult::Failed) {
            self.reads.failed_until = now + FAILURE_WAIT;
        }
        if let ConsumerReadResult::Operations { through, .. } = found {
            assert!(
                read.from <= through && read.to.is_none_or(|to| through <= to),
                "a result is within its read"
            );
        }
        match &read.purpose {
            ConsumerReadPurpose::Scan => self.scanned(now, read, found, context),
            ConsumerReadPurpose::Refill(subject) => self.refilled(now, subject, read.from, found),
            ConsumerReadPurpose::RefillAll => self.refilled_all(read.from, found),
            ConsumerReadPurpose::Erasures => self.erasures_read(now, found),
            ConsumerReadPurpose::Count(number) | ConsumerReadPurpose::CountDue(number, _) => {
                self.counted(*number, read, &found);
            }
            ConsumerReadPurpose::Subject(_) => unreachable!("the epoch passes it to its viewer"),
        }
    }

    fn scanned(
        &mut self,
        now: MonotonicTime,
        read: &ConsumerReadRequest,
        found: ConsumerReadResult,
        context: &ConsumerContext,
    ) {
        // The result of a scan that was replaced is not needed.
        if self.reads.scan.take_if(|scan| scan == read).is_none() || read.from != self.read_ahead.scanned + 1
        {
            return;
        }
        let due_through = self.due_through(context);
        match found {
            ConsumerReadResult::Operations { operations, through } => {
                if !operations.is_empty() {
                    self.reads.idle_until = now + IDLE_INTERVAL;
                }
                self.reads.gap = None;
                self.read_ahead
                    .extend(operations, through, due_through, &self.settings);
            }
            ConsumerReadResult::Gone { first } => {
                plant!(GoneSkipped, return self.read_ahead.scanned = first - 1);
                self.reads.gap = Some(RetentionGap {
                    first_retained: first,
                    retry_at: now + IDLE_INTERVAL,
                });
            }
            ConsumerReadResult::Count(_)
            | ConsumerReadResult::Due { .. }
            | ConsumerReadResult::Damaged
            | ConsumerReadResult::Failed => {}
        }
    }

    fn refilled(
        &mut self,
        now: MonotonicTime,
        subject: &Arc<str>,
        from: OperationIndex,
        found: ConsumerReadResult,
    ) {
        self.reads.refills -= 1;
        let ready = self.queues.next_turn();
        self.queues.edit(subject, |queue| {
            queue.is_reading = false;
            if queue.is_unchecked && queue.next == from && !queue.is_leased() {
                check_next_operation(queue, &found, ready);
            }
            // The result is of no use if the queue has moved on meanwhile.
            if !matches!(queue.state, OpenQueueState::Ready { .. }) || queue.read_through + 1 != from {
                return;
            }
            match found {
                ConsumerReadResult::Operations { operations, through } => {
                    queue.retained_from = None;
                    for operation in operations {
                        queue.push(cached(operation, subject));
                    }
                    queue.read_through = through;
                    queue.find_next();
                }
                ConsumerReadResult::Gone { first } if queue.cached.is_empty() => {
                    queue.retained_from = Some(first);
                    queue.state = OpenQueueState::Waiting {
                        until: now + IDLE_INTERVAL,
                    };
                }
                ConsumerReadResult::Gone { .. }
                | ConsumerReadResult::Count(_)
                | ConsumerReadResult::Due { .. }
                | ConsumerReadResult::Damaged
                | ConsumerReadResult::Failed => {}
            }
        });
    }

    /// Distributes the result of a refill of all queues among the healthy queues whose cached operations it continues.
    fn refilled_all(&mut self, from: OperationIndex, found: ConsumerReadResult) {
        self.reads.is_refilling_all = false;
        self.reads.single_refills_left = SINGLE_REFILLS;
        let ConsumerReadResult::Operations { operations, through } = found else {
            return;
        };
        let budget = self.reads.budget;
        let count = operations.len();
        let mut used = 0;
        let continues = |_: &str, queue: &OpenQueue| {
            queue.is_healthy()
                && queue.retained_from.is_none()
                && !queue.is_complete()
                && queue.read_through + 1 >= from
        };
        let mut takers: BTreeSet<_> = self.queues.select(continues).into_iter().collect();
        for operation in operations {
            let Some(subject) = takers.get(self.settings.queue_of(&operation.subject)).cloned() else {
                continue;
            };
            self.queues.edit(&subject, |queue| {
                if operation.index <= queue.read_through.0 {
                    return;
                }
                if queue.cached_bytes > budget / ONE_QUEUE_DIVISOR {
                    takers.remove(&subject);
                } else {
                    queue.push(cached(operation, &subject));
                    used += 1;
                }
            });
        }
        // The remaining queues have taken all their operations up to `through`.
        for subject in &takers {
            self.queues.edit(subject, |queue| {
                queue.read_through = queue.read_through.max(through.min(queue.last));
                queue.find_next();
            });
        }
        if used > count / USEFUL_REFILL_DIVISOR {
            self.reads.single_refills_left = 0;
        }
    }
}

/// Takes the result of a read that began at the next operation of an unchecked queue. If that operation no longer matches, the queue
/// forgets its failures.
fn check_next_operation(queue: &mut OpenQueue, found: &ConsumerReadResult, ready: OpenQueueState) {
    let still_matches = match found {
        ConsumerReadResult::Operations { operations, .. } => {
            operations.first().is_some_and(|it| it.index == queue.next.0)
        }
        ConsumerReadResult::Gone { .. } => true,
        ConsumerReadResult::Count(_)
        | ConsumerReadResult::Due { .. }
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
            OpenQueueState::Parked | OpenQueueState::Waiting { .. }
        ) {
            queue.state = ready;
        }
    }
}

fn cached(operation: LoggedOperation, queue: &Arc<str>) -> CachedOperation {
    CachedOperation {
        weight: weight(&operation),
        operation,
        queue: Arc::clone(queue),
    }
}
