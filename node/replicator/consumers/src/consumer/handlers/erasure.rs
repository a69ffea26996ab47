//! Applies erasures to a consumer. Reads omit tombstones, so those count as done, like operations that do not match. That leaves the
//! operations in memory, queues that have failed at an erased operation, and errors of workers, which may quote the data.
//!
//! A consumer reads the `$erase` operations itself, and stores the index of the last that it has applied. So the next leader continues
//! there, and each node can tell when its table has no such errors any more.
//!
//! An error may also quote an operation that its queue has finished. A queue knows neither the indexes of those, nor the tags of any
//! operation. So for an erasure by tags or indexes, the consumer reads the tombstones, whose subjects name the queues. Where it
//! cannot, it clears the errors of all its queues.
//!
//! Reads omit expired operations too, so a cutoff that has passed unfinished operations is applied in the same way.

use std::sync::Arc;

use itertools::Itertools as _;
use raftlog_consumer_model::filter;
use raftlog_consumer_model::grouping::{ConsumerGrouping, SHALLOW_GROUP};
use raftlog_consumer_model::settings::{DeliveryOrder, ValidatedConsumerSettings};
use raftlog_model::attributes::Tags;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::schedule::{SCHEDULE_PREFIX, owning_subject};
use raftlog_time::MonotonicTime;

use crate::ConsumerContext;
use crate::consumer::Consumer;
use crate::consumer::parts::backlog::DeliveryBacklog;
use crate::consumer::parts::bulk::{BulkQueueChange, PendingBulkChanges};
use crate::consumer::parts::checkpoints::ConsumerCheckpointTracker;
use crate::consumer::parts::erasures::{ConsumerErasureState, UnresolvedErasures};
use crate::consumer::parts::pending_count::ConsumerBacklogCounter;
use crate::consumer::parts::queue::{ActiveDeliveryQueueState, OpenQueue};
use crate::consumer::parts::reads::ConsumerReadState;
use crate::consumer::parts::schedule::ConsumerWakeupSchedule;
use crate::read::{ConsumerReadPurpose, ConsumerReadResult};

/// The tombstone of each index takes a read. If the erasures of one result have more indexes than this, all errors are cleared instead.
const RESOLVED_INDEXES_MAX: usize = 256;

pub(crate) struct ConsumerErasureHandler<'a> {
    settings: &'a ValidatedConsumerSettings,
    backlog: &'a mut DeliveryBacklog,
    reads: &'a mut ConsumerReadState,
    pending: &'a mut ConsumerBacklogCounter,
    erasures: &'a mut ConsumerErasureState,
    bulk: &'a mut PendingBulkChanges,
    checkpoints: &'a mut ConsumerCheckpointTracker,
    schedule: &'a mut ConsumerWakeupSchedule,
}

impl<'a> ConsumerErasureHandler<'a> {
    pub(crate) fn of(consumer: &'a mut Consumer) -> Self {
        Self {
            settings: &consumer.settings,
            backlog: &mut consumer.backlog,
            reads: &mut consumer.reads,
            pending: &mut consumer.pending,
            erasures: &mut consumer.erasures,
            bulk: &mut consumer.bulk,
            checkpoints: &mut consumer.checkpoints,
            schedule: &mut consumer.schedule,
        }
    }

    /// Drops the operations in memory, and the reads in progress.
    pub(crate) fn forget_operations(&mut self, context: &mut ConsumerContext) {
        self.reads.abandon(context);
        self.pending.invalidate();
        self.backlog.forget_scans();
        for subject in self.backlog.queues.select(|_, queue| queue.is_reading) {
            self.backlog
                .queues
                .edit(&subject, |queue| queue.is_reading = false);
        }
        self.backlog
            .queues
            .groups
            .edit_backlogs(|_, backlog| backlog.restart());
        self.backlog.empty_caches();
        self.schedule.wake();
    }

    pub(crate) fn begin_read(&mut self, context: &mut ConsumerContext) {
        if let Some(UnresolvedErasures { current, next, .. }) = &self.erasures.unresolved {
            let purpose = ConsumerReadPurpose::Tombstones(Arc::clone(current));
            self.reads
                .begin_erasures(purpose, *next..=OperationIndex(current.through), context);
        } else if !self.erasures.has_applied_all(context) && !self.bulk.has_erasures() {
            let range = self.erasures.applied_through() + 1..=context.last_erasure;
            self.reads
                .begin_erasures(ConsumerReadPurpose::Erasures, range, context);
        }
    }

    pub(crate) fn read_completed(
        &mut self,
        now: MonotonicTime,
        found: ConsumerReadResult,
        context: &ConsumerContext,
    ) {
        self.reads.end_erasures();
        match found {
            ConsumerReadResult::Operations { operations, through } => {
                let erasures: Vec<_> = operations
                    .iter()
                    .filter_map(|it| ErasureSelection::decode(OperationIndex(it.index), &it.data))
                    .collect();
                self.review_backlogs(now, |grouping, name| {
                    erasures
                        .iter()
                        .any(|erasure| may_concern_group(erasure, grouping, name))
                });
                let (mut to_resolve, others): (Vec<_>, Vec<_>) =
                    erasures.into_iter().partition(|it| it.tags.is_some());
                if others.iter().map(|it| it.indexes.len()).sum::<usize>() > RESOLVED_INDEXES_MAX {
                    self.clear_all_errors();
                } else {
                    to_resolve.extend(others.iter().filter_map(only_indexes));
                }
                to_resolve.retain(|it| it.may_select_in(OperationIndex(1), OperationIndex::MAX));
                self.apply_all(now, to_resolve, others, through, context);
            }
            ConsumerReadResult::Gone { first } => self.mark_applied(first - 1),
            ConsumerReadResult::Count(_)
            | ConsumerReadResult::Due { .. }
            | ConsumerReadResult::Survey { .. }
            | ConsumerReadResult::Damaged
            | ConsumerReadResult::Failed => {}
        }
    }

    /// Applies the erasures up to an index, or begins with the next whose tombstones have to be read.
    fn apply_all(
        &mut self,
        now: MonotonicTime,
        mut to_resolve: Vec<ErasureSelection>,
        erasures: Vec<ErasureSelection>,
        through: OperationIndex,
        context: &ConsumerContext,
    ) {
        let has_queues = self.backlog.queues.cohorts().next().is_some();
        if has_queues && let Some(current) = to_resolve.pop() {
            self.erasures.unresolved = Some(UnresolvedErasures {
                next: OperationIndex(current.from.max(1)),
                current: Arc::new(current),
                to_resolve,
                others: erasures,
                through,
            });
            return;
        }
        let is_large = self.backlog.queues.dormant.len() > context.limits.step_rows;
        if is_large && !erasures.iter().all(has_only_subjects) {
            self.bulk
                .push(BulkQueueChange::Erasures(through, erasures.into()));
            return;
        }
        for erasure in &erasures {
            let candidates = self.candidates(erasure);
            self.apply(now, erasure, &candidates);
        }
        self.mark_applied(through);
    }

    /// Applies the next tombstones of an erasure by tags or indexes.
    pub(crate) fn tombstones_read(
        &mut self,
        now: MonotonicTime,
        found: ConsumerReadResult,
        context: &ConsumerContext,
    ) {
        self.reads.end_erasures();
        let through = match found {
            ConsumerReadResult::Operations { operations, through } => {
                self.apply_tombstones(now, &operations);
                through
            }
            // A damaged chunk whose operations the consumer has finished must not stop it.
            ConsumerReadResult::Damaged if let Some(finished) = self.finished_range_end() => {
                self.clear_all_errors();
                finished
            }
            _ => return,
        };
        let Some(mut unresolved) = self.erasures.unresolved.take() else {
            return;
        };
        if through.0 < unresolved.current.through {
            unresolved.next = through + 1;
            self.erasures.unresolved = Some(unresolved);
        } else {
            self.apply_all(
                now,
                unresolved.to_resolve,
                unresolved.others,
                unresolved.through,
                context,
            );
        }
    }

    /// The operation before the oldest of any queue, if the next read of tombstones begins at or before it.
    fn finished_range_end(&self) -> Option<OperationIndex> {
        let oldest = self.backlog.queues.cohorts().map(|it| it.oldest.reported_index());
        let unfinished = oldest.min().unwrap_or(OperationIndex::MAX);
        (self.erasures.unresolved.as_ref()?.next < unfinished).then(|| unfinished - 1)
    }

    fn clear_all_errors(&mut self) {
        let queues = &mut self.backlog.queues;
        let active = queues.select(|_, queue| !queue.error.is_empty());
        let dormant = queues.select_dormant(|row| !row.error().is_empty());
        for subject in active.iter().chain(&dormant) {
            queues.edit(subject, |queue| queue.error.clear());
        }
    }

    fn apply_tombstones(&mut self, now: MonotonicTime, tombstones: &[LoggedOperation]) {
        if let Some(erasure) = ErasureSelection::of_indexes(tombstones.iter().map(|it| it.index)) {
            let queues = tombstones.iter().map(|it| self.settings.queue_of(&it.subject));
            let candidates: Vec<_> = queues.sorted().dedup().map(Arc::from).collect();
            self.apply(now, &erasure, &candidates);
            for tombstone in tombstones {
                let subject = self.settings.queue_of(&tombstone.subject);
                let queue = self.backlog.queues.find(subject);
                let may_quote = queue.is_some_and(|it| tombstone.index < it.next.0 && may_have_error(&it));
                if may_quote && filter::matches(&self.settings.filter, &tombstone.subject) {
                    self.clear_failures_of(now, &erasure, &Arc::from(subject));
                }
            }
        }
    }

    pub(crate) fn mark_applied(&mut self, through: OperationIndex) {
        self.erasures.mark_applied(through);
        self.checkpoints.note_worker_changes();
    }

    /// The subjects of the active queues, and of the dormant ones that an erasure may concern.
    fn candidates(&self, erasure: &ErasureSelection) -> Vec<Arc<str>> {
        let queues = &self.backlog.queues;
        let mut subjects = queues.select(|_, _| true);
        if has_only_subjects(erasure) {
            let rows = erasure.subjects.iter().filter_map(|it| queues.dormant.get(it));
            subjects.extend(rows.map(|row| Arc::from(row.subject())));
            for prefix in erasure.schedule_prefixes() {
                if filter::within(&self.settings.filter, &prefix).is_some() {
                    let rows = queues.dormant.with_prefix(&prefix, OperationIndex::MAX);
                    subjects.extend(rows.map(|row| Arc::from(row.subject())));
                }
            }
        } else {
            subjects
                .extend(queues.select_dormant(|row| may_concern(erasure, row.subject(), row.next, row.last)));
        }
        subjects
    }

    /// Applies erasures to the queues of one step.
    pub(crate) fn apply_among(
        &mut self,
        now: MonotonicTime,
        erasures: &[ErasureSelection],
        subjects: &[Arc<str>],
    ) {
        for erasure in erasures {
            let is_candidate = |subject: &&Arc<str>| {
                let row = self.backlog.queues.dormant.get(subject);
                row.is_none_or(|row| may_concern(erasure, subject, row.next, row.last))
            };
            let candidates: Vec<_> = subjects.iter().filter(is_candidate).cloned().collect();
            if !candidates.is_empty() {
                self.apply(now, erasure, &candidates);
            }
        }
    }

    /// The erasure has no tags.
    fn apply(&mut self, now: MonotonicTime, erasure: &ErasureSelection, candidates: &[Arc<str>]) {
        self.forget_depths(erasure, candidates);
        self.clear_failures(now, erasure, candidates);
        self.clear_errors_of_batches(erasure, candidates);
    }

    /// Has the backlogs of the groups that may have lost operations counted and read again.
    fn review_backlogs(
        &mut self,
        now: MonotonicTime,
        is_concerned: impl Fn(&ConsumerGrouping, &str) -> bool,
    ) {
        let Some(grouping) = &self.settings.grouping else {
            return;
        };
        let mut has_changed = false;
        self.backlog.queues.groups.edit_backlogs(|name, backlog| {
            if is_concerned(grouping, name) {
                backlog.depth.is_tracked = false;
                has_changed = true;
            }
        });
        if has_changed {
            self.pending.invalidate();
            // Only an active consumer reads for its backlogs, and so finds that they are empty.
            self.schedule.activate(now, self.backlog);
        }
    }

    /// Has the queues that may have lost operations counted again.
    fn forget_depths(&mut self, erasure: &ErasureSelection, candidates: &[Arc<str>]) {
        for subject in self.backlog.queues.select_among(candidates, |subject, queue| {
            may_concern(erasure, subject, queue.next, queue.last)
        }) {
            self.backlog
                .queues
                .edit(&subject, |queue| queue.depth.is_tracked = false);
        }
        self.pending.tracked_depths_changed();
    }

    fn clear_failures(&mut self, now: MonotonicTime, erasure: &ErasureSelection, candidates: &[Arc<str>]) {
        let order = self.settings.order;
        let concerns_filter = self.may_match(erasure);
        let concerns = |subject: &str, queue: &OpenQueue| {
            let first = queue.reported_index();
            // An error may also quote operations that are done.
            let oldest = if may_have_error(queue) {
                OperationIndex(1)
            } else {
                first
            };
            let is_in_range = erasure.may_select_in(oldest, queue.last);
            let is_named = match order {
                DeliveryOrder::Subject => {
                    erasure.subjects.contains(owning_subject(subject))
                        || is_in_range && erasure.matches_subject(subject)
                }
                DeliveryOrder::Log => is_in_range && concerns_filter,
            };
            let leased = queue.lease.iter().flat_map(|lease| &lease.operations);
            let mut seen = leased.map(|(index, _)| *index).chain([first]);
            is_named || seen.any(|index| erasure.has_index_in(index, index))
        };
        for subject in self.backlog.queues.select_among(candidates, concerns) {
            self.clear_failures_of(now, erasure, &subject);
        }
    }

    /// Clears the error of a queue, and its failures if they belong to an erased operation.
    fn clear_failures_of(&mut self, now: MonotonicTime, erasure: &ErasureSelection, subject: &Arc<str>) {
        let order = self.settings.order;
        let ready = self.backlog.queues.next_turn();
        self.backlog.queues.edit(subject, |queue| {
            queue.error.clear();
            if queue.is_leased() {
                self.erasures.note_erased_lease(Arc::clone(subject));
            } else if erasure.selects(queue.next, subject, Tags::default()) {
                restart_queue(queue, ready);
            } else {
                // The worker of an expired lease could still report an error.
                queue.lease = None;
                queue.is_unchecked |= order == DeliveryOrder::Log;
            }
        });
        // Only an active consumer reads for its queues, and so finds that they are empty.
        self.schedule.activate(now, self.backlog);
    }

    /// Counts the operations of a prefix as done, up to its cutoff. Running leases go on.
    pub(crate) fn apply_cutoff(
        &mut self,
        now: MonotonicTime,
        prefix: &str,
        cutoff: OperationIndex,
        context: &mut ConsumerContext,
    ) {
        self.forget_operations(context);
        self.review_backlogs(now, |grouping, name| {
            grouping.shared_prefix(name, prefix).is_some()
        });
        let order = self.settings.order;
        let prefix = self.settings.queue_of(prefix);
        let queues = &self.backlog.queues;
        let dormant = queues
            .dormant
            .with_prefix(prefix, cutoff)
            .sorted_by_key(|row| (row.class(), row.next));
        let affected = queues.select_with(dormant, |subject, queue| {
            queue.next <= cutoff && subject.starts_with(prefix)
        });
        for subject in affected {
            let ready = self.backlog.queues.next_turn();
            self.backlog.queues.edit(&subject, |queue| {
                queue.depth.is_tracked = false;
                if order == DeliveryOrder::Log {
                    queue.is_unchecked = true;
                } else if queue.is_leased() {
                    self.erasures.note_erased_lease(Arc::clone(&subject));
                } else {
                    restart_queue(queue, ready);
                    queue.skip_through(cutoff.min(queue.last));
                }
            });
            self.schedule.activate(now, self.backlog);
        }
        self.pending.tracked_depths_changed();
    }

    /// An error may quote any operation of a lease that has ended, and not only the first. The queue keeps its failures.
    fn clear_errors_of_batches(&mut self, erasure: &ErasureSelection, candidates: &[Arc<str>]) {
        let may_quote = |_: &str, queue: &OpenQueue| {
            !queue.error.is_empty() && erasure.has_index_in(queue.next, queue.leased_through)
        };
        for subject in self.backlog.queues.select_among(candidates, may_quote) {
            self.backlog.queues.edit(&subject, |queue| queue.error.clear());
        }
    }

    /// Whether an operation can match both the filter and the subjects or prefixes of an erasure.
    fn may_match(&self, erasure: &ErasureSelection) -> bool {
        let own = &self.settings.filter;
        let mut own_texts = own.subjects.iter().chain(&own.prefixes);
        let mut texts = erasure.subjects.iter().chain(&erasure.prefixes);
        texts.any(|text| filter::matches(own, text))
            || own_texts.any(|text| erasure.matches_subject(text))
            || erasure
                .schedule_prefixes()
                .any(|prefix| filter::within(own, &prefix).is_some())
    }

    /// Drops what the workers with erased data have reported since the last poll.
    pub(crate) fn disregard_erased_leases(&mut self) {
        for subject in self.erasures.take_erased_leases() {
            let queue = self.backlog.queues.get(&subject);
            if queue.is_some_and(OpenQueue::is_leased) {
                if queue.is_some_and(|queue| !queue.error.is_empty()) {
                    self.backlog.queues.edit(&subject, |queue| queue.error.clear());
                }
                self.erasures.note_erased_lease(subject);
            } else {
                let ready = self.backlog.queues.next_turn();
                self.backlog
                    .queues
                    .edit(&subject, |queue| restart_queue(queue, ready));
                // The pending count has left out tombstones that the worker has acknowledged, or has counted some that it has not.
                self.pending.invalidate();
            }
        }
    }
}

/// Whether the queue has an error, or a worker that can still report one.
fn may_have_error(queue: &OpenQueue) -> bool {
    !queue.error.is_empty() || queue.lease.is_some()
}

/// The part of an erasure that selects by index, if any.
fn only_indexes(erasure: &ErasureSelection) -> Option<ErasureSelection> {
    let range = erasure.from..=erasure.through;
    ErasureSelection::of_indexes(
        erasure
            .indexes
            .iter()
            .copied()
            .filter(|index| range.contains(index)),
    )
}

fn has_only_subjects(erasure: &ErasureSelection) -> bool {
    erasure.prefixes.is_empty() && erasure.indexes.is_empty()
}

/// Whether an erasure may concern the queue of a subject that has operations from `next` to `last`.
fn may_concern(
    erasure: &ErasureSelection,
    subject: &str,
    next: OperationIndex,
    last: OperationIndex,
) -> bool {
    erasure.matches_subject(subject) || (next <= last && erasure.has_index_in(next, last))
}

/// Whether an erasure may select operations of the group with this name. It also selects the schedules of its subjects.
fn may_concern_group(erasure: &ErasureSelection, grouping: &ConsumerGrouping, name: &str) -> bool {
    let mut texts = erasure.subjects.iter().chain(&erasure.prefixes);
    !erasure.indexes.is_empty()
        || erasure.matches_subject(name)
        || name == SHALLOW_GROUP
        || name.starts_with(SCHEDULE_PREFIX)
        || texts.any(|text| grouping.shared_prefix(name, text).is_some())
}

/// Lets a queue without a running lease begin again with its next operation that is not erased.
fn restart_queue(queue: &mut OpenQueue, ready: ActiveDeliveryQueueState) {
    queue.lease = None;
    queue.clear_failures();
    queue.depth.is_tracked = false;
    queue.rewind();
    if matches!(
        queue.state,
        ActiveDeliveryQueueState::Parked
            | ActiveDeliveryQueueState::Waiting { .. }
            | ActiveDeliveryQueueState::Scheduled { .. }
    ) {
        queue.state = ready;
    }
}
