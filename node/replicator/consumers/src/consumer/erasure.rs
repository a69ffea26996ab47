//! Applies erasures to a consumer. Reads omit tombstones, so those count as done, like operations that do not match. That leaves the
//! operations in memory, queues that have failed at an erased operation, and errors of workers, which may quote the data.
//!
//! A consumer reads the `$erase` operations itself, and stores the index of the last that it has applied. So the next leader continues
//! there, and each node can tell when its table has no such errors any more.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::erasure::{ERASE_SUBJECT, ErasureSelection};
use raftlog_time::MonotonicTime;

use super::Consumer;
use super::budget::READ_BYTES_MAX;
use super::queue::{OpenQueue, OpenQueueState};
use super::read_ahead::ReadAheadBuffer;
use crate::effect::ConsumerEffect;
use crate::read::{ConsumerReadPurpose, ConsumerReadResult, SubjectSelection};
use crate::settings::DeliveryOrder;
use crate::{AT_ONCE, ConsumerContext, filter};

#[derive(Debug, Default)]
pub(super) struct ConsumerErasureState {
    /// The consumer has applied the erasures up to this index.
    pub(super) applied_through: OperationIndex,
    /// The queues whose worker may still have erased data. Its errors are dropped, and its failure does not count.
    pub(super) leased: BTreeSet<Arc<str>>,
}

impl Consumer {
    /// Drops the operations in memory, and the reads in progress.
    pub(crate) fn forget_operations(&mut self, context: &mut ConsumerContext) {
        context.effects.push(ConsumerEffect::CancelReads(self.generation));
        self.generation = context.next_generation();
        self.reads.abandon();
        self.pending_count = None;
        self.read_ahead = ReadAheadBuffer::after(self.read_ahead.position());
        for subject in self.queues.select(|_, queue| queue.is_reading) {
            self.queues.edit(&subject, |queue| queue.is_reading = false);
        }
        self.empty_caches_of_queues();
        self.deadline = AT_ONCE;
    }

    pub(crate) fn has_applied_erasures(&self, context: &ConsumerContext) -> bool {
        self.erasures.applied_through >= context.last_erasure
    }

    pub(super) fn read_erasures(&mut self, context: &mut ConsumerContext) {
        if !self.has_applied_erasures(context) && !self.reads.is_reading_erasures {
            self.reads.is_reading_erasures = true;
            let selection = SubjectSelection::Subject(ERASE_SUBJECT.into());
            let from = self.erasures.applied_through + 1;
            let read = self.read_of(
                ConsumerReadPurpose::Erasures,
                selection,
                from,
                Some(context.last_erasure),
                READ_BYTES_MAX,
            );
            context.effects.push(ConsumerEffect::Read(read));
        }
    }

    pub(super) fn erasures_read(&mut self, now: MonotonicTime, found: ConsumerReadResult) {
        self.reads.is_reading_erasures = false;
        match found {
            ConsumerReadResult::Operations { operations, through } => {
                for erasure in operations
                    .iter()
                    .filter_map(|it| ErasureSelection::decode(OperationIndex(it.index), &it.data))
                {
                    self.apply_erasure(now, &erasure);
                    self.clear_errors_of_batches(&erasure);
                }
                self.erasures.applied_through = through;
            }
            ConsumerReadResult::Gone { first } => self.erasures.applied_through = first - 1,
            ConsumerReadResult::Count(_)
            | ConsumerReadResult::Due { .. }
            | ConsumerReadResult::Damaged
            | ConsumerReadResult::Failed => return,
        }
        self.dirty.has_worker_changes = true;
    }

    fn apply_erasure(&mut self, now: MonotonicTime, erasure: &ErasureSelection) {
        let order = self.settings.order;
        let concerns_filter = self.may_match(erasure);
        let concerns = |subject: &str, queue: &OpenQueue| {
            let first = queue.reported_index();
            let is_in_range = erasure.may_select_in(first, queue.last);
            let is_named = match order {
                // An error may also quote operations of its subject that are done.
                DeliveryOrder::Subject => {
                    erasure.subjects.contains(subject) || is_in_range && erasure.matches_subject(subject)
                }
                DeliveryOrder::Log => is_in_range && concerns_filter,
            };
            let leased = queue.lease.iter().flat_map(|lease| &lease.operations);
            let mut seen = leased.map(|(index, _)| *index).chain([first]);
            is_named || seen.any(|index| erasure.has_index_in(index, index))
        };
        for subject in self.queues.select(concerns) {
            let ready = self.queues.next_turn();
            self.queues.edit(&subject, |queue| {
                queue.error.clear();
                if queue.is_leased() {
                    self.erasures.leased.insert(Arc::clone(&subject));
                } else if erasure.selects(queue.next, &subject) {
                    restart_queue(queue, ready);
                } else {
                    // The worker of an expired lease could still report an error.
                    queue.lease = None;
                    queue.is_unchecked |= order == DeliveryOrder::Log;
                }
            });
            // Only an active consumer reads for its queues, and so finds that they are empty.
            self.activate(now);
        }
    }

    /// An error may quote any operation of a lease that has ended, and not only the first. The queue keeps its failures.
    fn clear_errors_of_batches(&mut self, erasure: &ErasureSelection) {
        let may_quote = |_: &str, queue: &OpenQueue| {
            !queue.error.is_empty() && erasure.has_index_in(queue.next, queue.leased_through)
        };
        for subject in self.queues.select(may_quote) {
            self.queues.edit(&subject, |queue| queue.error.clear());
        }
    }

    /// Whether an operation can match both the filter and the subjects or prefixes of an erasure.
    fn may_match(&self, erasure: &ErasureSelection) -> bool {
        let own = &self.settings.filter;
        let mut own_texts = own.subjects.iter().chain(&own.prefixes);
        let mut texts = erasure.subjects.iter().chain(&erasure.prefixes);
        texts.any(|text| filter::matches(own, text)) || own_texts.any(|text| erasure.matches_subject(text))
    }

    /// Drops what the workers with erased data have reported since the last poll.
    pub(super) fn disregard_erased_leases(&mut self) {
        for subject in std::mem::take(&mut self.erasures.leased) {
            let queue = self.queues.all().get(&subject);
            if queue.is_some_and(OpenQueue::is_leased) {
                if queue.is_some_and(|queue| !queue.error.is_empty()) {
                    self.queues.edit(&subject, |queue| queue.error.clear());
                }
                self.erasures.leased.insert(subject);
            } else {
                let ready = self.queues.next_turn();
                self.queues.edit(&subject, |queue| restart_queue(queue, ready));
                // The pending count has left out tombstones that the worker has acknowledged, or has counted some that it has not.
                self.pending_count = None;
            }
        }
    }
}

/// Lets a queue without a running lease begin again with its next operation that is not erased.
fn restart_queue(queue: &mut OpenQueue, ready: OpenQueueState) {
    queue.lease = None;
    queue.clear_failures();
    queue.rewind();
    if matches!(
        queue.state,
        OpenQueueState::Parked | OpenQueueState::Waiting { .. } | OpenQueueState::Scheduled { .. }
    ) {
        queue.state = ready;
    }
}
