//! The commands of an owner. A command changes the consumer in memory at once, so that the next checkpoint has the change, and no later
//! checkpoint can undo it. The consumer or the queues that it has changed are **held**: they get no lease until the command is committed.
//! If it never is, the epoch ends, and the change is discarded with the rest of the memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftlog_planted::plant;
use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::MonotonicTime;

use super::Consumer;
use super::queue::{OpenQueue, OpenQueueState};
use super::queues::QueueListKind;
use super::read_ahead::ReadAheadBuffer;
use super::reading::ConsumerReadState;
use crate::api::{ConsumerRejection, require};
use crate::effect::ConsumerEffect;
use crate::settings::{DeliveryOrder, ValidatedConsumerSettings};
use crate::{AT_ONCE, ConsumerContext, filter};

/// Maximum number of subjects or indexes in a command.
const SELECTED_MAX: usize = 10_000;

impl Consumer {
    /// Holds the whole consumer until this command is committed.
    pub(crate) fn hold(&mut self, command: u64) {
        self.held_by = Some(command);
        self.dirty.has_command = true;
        self.deadline = AT_ONCE;
    }

    /// Ends the holds of the commands up to this number, which are committed.
    pub(crate) fn commands_committed(&mut self, committed: u64) {
        if self.held_by.take_if(|command| *command <= committed).is_some() {
            self.deadline = AT_ONCE;
        }
        while let Some(subject) = self.queues.due(QueueListKind::Held, committed) {
            let ready = self.queues.next_turn();
            self.queues.edit(&subject, |queue| queue.state = ready);
            self.deadline = AT_ONCE;
        }
    }

    /// Applies new settings, which have the same order. If the filter differs, it applies to the operations after the position. With the
    /// order `subject`, open queues that it no longer selects are discarded. With the order `log`, the open queue is read again. Running
    /// leases continue, so that no second worker gets their queues.
    pub(crate) fn configure(
        &mut self,
        now: MonotonicTime,
        settings: ValidatedConsumerSettings,
        context: &mut ConsumerContext,
    ) {
        let before = std::mem::replace(&mut self.settings, settings);
        let delay = self.settings.delay;
        if delay != before.delay {
            self.delay_reduction
                .take_if(|it| delay > before.delay || delay <= it.delay);
            self.settings.remember_delay_of(&before);
            self.read_ahead.clear();
            self.pending_count = None;
        }
        if before.filter == self.settings.filter {
            return;
        }
        context.effects.push(ConsumerEffect::CancelReads(self.generation));
        self.generation = context.next_generation();
        self.reads = ConsumerReadState::default();
        self.pending_count = None;
        self.is_review_due = true;
        self.update
            .take_if(|update| update.filter == self.settings.filter);
        self.read_ahead = ReadAheadBuffer::after(self.read_ahead.position());
        let mut given_up = 0;
        match self.settings.order {
            DeliveryOrder::Subject => given_up = self.discard_queues_outside_filter(),
            DeliveryOrder::Log => self.reread_single_queue(now),
        }
        if !filter::covers(&self.settings.filter, &before.filter) {
            context.effects.push(ConsumerEffect::FilterNarrowed {
                consumer: Arc::clone(&self.name),
                queues: given_up,
            });
        }
    }

    /// Returns the number of discarded queues.
    fn discard_queues_outside_filter(&mut self) -> usize {
        let mut given_up = 0;
        let position = self.read_ahead.position();
        for subject in self.queues.select(|_, _| true) {
            let is_outside = !filter::matches(&self.settings.filter, &subject);
            let closes = self.queues.edit(&subject, |queue| {
                // The result of a refill that is in progress will be ignored, because it is of the old generation.
                queue.is_reading = false;
                if !is_outside {
                    if queue.next > queue.last {
                        // The queue may have been outside an earlier filter, while the position passed operations of its subject.
                        queue.last = position;
                        queue.read_through = position;
                        queue.find_next();
                    }
                    return false;
                }
                given_up += usize::from(queue.next <= queue.last);
                plant!(UpdateEndsLease, return true);
                queue.empty_lease();
                queue.skip_through(queue.last);
                !queue.is_leased()
            });
            if closes == Some(true) {
                self.queues.close(&subject);
            }
        }
        given_up
    }

    /// With the order `log`, a new filter selects other operations for the only queue. If that has failed, a read has to tell whether the
    /// operation at fault still matches.
    fn reread_single_queue(&mut self, now: MonotonicTime) {
        let position = self.read_ahead.position();
        let has_failed = self.queues.edit(&Arc::default(), |queue| {
            if !queue.is_leased() {
                queue.lease = None;
            }
            queue.rewind();
            if queue.next > queue.last {
                queue.read_through = position;
                queue.find_next();
            }
            queue.last = position;
            queue.retained_from = None;
            queue.is_reading = false;
            queue.is_unchecked = true;
            queue.has_failed()
        });
        if has_failed == Some(true) {
            // Only an active consumer reads for its queues.
            self.activate(now);
        }
    }

    /// Forgets all queues and leases, and begins again after `position`. The pulls that wait go on waiting.
    pub(crate) fn reset(
        &mut self,
        now: MonotonicTime,
        settings: ValidatedConsumerSettings,
        position: OperationIndex,
        context: &mut ConsumerContext,
    ) {
        context.effects.push(ConsumerEffect::CancelReads(self.generation));
        *self = Self {
            pulls: std::mem::take(&mut self.pulls),
            workers: std::mem::take(&mut self.workers),
            is_review_due: true,
            update: self.update.take(),
            delay_reduction: self.delay_reduction.take(),
            last_pull: self.last_pull,
            served_since: self.served_since,
            ..Self::new(now, self.name.clone(), settings, position, context)
        };
    }

    /// Makes the selected queues that have failed ready again, and clears their failures. With `force`, it also ends the running leases
    /// of the selected queues. Returns the number of queues that have changed.
    pub(crate) fn retry(
        &mut self,
        now: MonotonicTime,
        command: u64,
        request: &v1::RetryQueuesRequest,
        context: &ConsumerContext,
    ) -> Result<u32, ConsumerRejection> {
        require(
            request.all == request.subjects.is_empty(),
            "give either subjects or all",
        )?;
        require(
            request.subjects.len() <= SELECTED_MAX,
            "give at most 10,000 subjects, or all",
        )?;
        let subjects: BTreeSet<_> = request.subjects.iter().map(String::as_str).collect();
        let waits = |subject: &str, queue: &OpenQueue| {
            let has_failed = match queue.state {
                OpenQueueState::Parked | OpenQueueState::Waiting { .. } => true,
                OpenQueueState::Ready { .. } | OpenQueueState::Scheduled { .. } => queue.failures > 0,
                OpenQueueState::Leased { .. } => request.force,
                OpenQueueState::Held { .. } => false,
            };
            has_failed && (request.all || subjects.contains(subject))
        };
        let selected = self.queues.select(waits);
        self.account_retries(now, context);
        for subject in &selected {
            self.hold_queue(command, subject);
            self.queues.edit(subject, OpenQueue::clear_failures);
        }
        Ok(self.record_queue_command(now, &selected))
    }

    /// Counts the next operation of a failing queue as done if it has one of these indexes. If the members no longer keep that operation,
    /// all operations of the queue that are gone are dropped with it. A running lease goes on without its operations. With `force`, it ends
    /// instead, and its queue need not have failed.
    pub(crate) fn drop_operations(
        &mut self,
        now: MonotonicTime,
        command: u64,
        request: &v1::DropOperationsRequest,
        context: &ConsumerContext,
    ) -> Result<v1::DropOperationsResponse, ConsumerRejection> {
        require(
            (1..=SELECTED_MAX).contains(&request.indexes.len()),
            "give 1 to 10,000 indexes",
        )?;
        let indexes: BTreeSet<_> = request.indexes.iter().copied().map(OperationIndex).collect();
        let has_operation = |queue: &OpenQueue| {
            let is_forced = request.force && queue.is_leased() && queue.has_leased_operations();
            (queue.has_failed() || queue.retained_from.is_some() || is_forced)
                && indexes.contains(&queue.next)
        };
        // An earlier drop has taken the operation, and has left the lease running.
        let has_emptied_lease = |queue: &OpenQueue| {
            let emptied_at = queue.running_lease().and_then(|lease| lease.emptied_at);
            request.force && emptied_at.is_some_and(|index| indexes.contains(&index))
        };
        let selected = self
            .queues
            .select(|_, queue| has_operation(queue) || has_emptied_lease(queue));
        let mut dropped = Vec::new();
        self.account_retries(now, context);
        for subject in &selected {
            let queue = self.queues.all().get(subject);
            let drops = queue.is_some_and(has_operation);
            dropped.extend(queue.map(|queue| {
                if drops {
                    queue.next.0
                } else {
                    queue.reported_index().0
                }
            }));
            let keeps_lease = queue.is_some_and(OpenQueue::is_leased) && !request.force;
            plant!(DropEndsLease, let keeps_lease = false);
            if keeps_lease {
                // The lease may end before the command is committed, and its queue cannot be both leased and held.
                self.hold(command);
            } else {
                self.hold_queue(command, subject);
            }
            if drops {
                self.drop_next_operation(subject);
            }
        }
        dropped.sort_unstable();
        Ok(v1::DropOperationsResponse {
            queues: self.record_queue_command(now, &selected),
            indexes: dropped,
        })
    }

    fn drop_next_operation(&mut self, subject: &Arc<str>) {
        let was_gone = self.queues.edit(subject, |queue| {
            let gone = queue.retained_from;
            let last = gone.map_or(queue.next, |first| queue.last.min(first - 1));
            queue.empty_lease();
            queue.skip_through(last);
            queue.depth.count -= 1;
            gone.is_some()
        });
        self.done += 1;
        if was_gone == Some(true) || self.settings.order == DeliveryOrder::Log {
            // The pending operations have to be counted again. Nobody knows how many were gone. And with the order `log`, the queue may
            // have failed at an operation that a later filter no longer selects, and that was not counted.
            self.pending_count = None;
        }
    }

    /// Holds a queue until the command is committed. A running lease ends, and its worker is [excluded](super::exclusions) from the queue.
    fn hold_queue(&mut self, command: u64, subject: &Arc<str>) {
        self.queues.edit(subject, |queue| {
            let is_leased = queue.is_leased();
            let ended = queue.lease.take_if(|_| is_leased);
            plant!(HungWorkerNotBarred, let ended = None);
            if let Some(lease) = ended {
                self.exclusions.add(subject, &lease.grant);
            }
            queue.rewind();
            queue.state = OpenQueueState::Held { command };
        });
    }

    /// Notes that a command has changed these queues. Returns their number.
    pub(super) fn record_queue_command(&mut self, now: MonotonicTime, subjects: &[Arc<str>]) -> u32 {
        self.dirty.has_command |= !subjects.is_empty();
        // Only an active consumer refills its queues, and they have to find their next operations even if there is no worker.
        self.activate(now);
        u32::try_from(subjects.len()).unwrap_or(u32::MAX)
    }
}
