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
use super::ahead::Ahead;
use super::queue::{Queue, State};
use super::queues::List;
use super::reading::Reads;
use crate::api::{Refusal, require};
use crate::effect::Effect;
use crate::settings::{Order, Settings};
use crate::{AT_ONCE, Context, filter};

/// Maximum number of subjects or indexes in a command.
const SELECTED_MAX: usize = 10_000;

impl Consumer {
    /// Holds the whole consumer until this command is committed.
    pub(crate) fn hold(&mut self, command: u64) {
        self.held_by = Some(command);
        self.unstored.has_command = true;
        self.deadline = AT_ONCE;
    }

    /// Ends the holds of the commands up to this number, which are committed.
    pub(crate) fn commands_committed(&mut self, committed: u64) {
        if self.held_by.take_if(|command| *command <= committed).is_some() {
            self.deadline = AT_ONCE;
        }
        while let Some(subject) = self.queues.due(List::Held, committed) {
            let ready = self.queues.next_turn();
            self.queues.edit(&subject, |queue| queue.state = ready);
            self.deadline = AT_ONCE;
        }
    }

    /// Takes new settings, which have the same order. If the filter differs, it applies to the operations after the position. With the
    /// order `subject`, open queues that it no longer selects are given up. With the order `log`, the open queue is read again. Running
    /// leases go on, so that no second worker gets their queues.
    pub(crate) fn configure(&mut self, now: MonotonicTime, settings: Settings, context: &mut Context) {
        let before = std::mem::replace(&mut self.settings, settings);
        let delay = self.settings.delay;
        if delay != before.delay {
            self.shortening
                .take_if(|it| delay > before.delay || delay <= it.delay);
            self.settings.remember_delay_of(&before);
            self.ahead.clear();
            self.tally = None;
        }
        if before.filter == self.settings.filter {
            return;
        }
        context.effects.push(Effect::Forget(self.generation));
        self.generation = context.next_generation();
        self.reads = Reads::default();
        self.tally = None;
        self.is_review_due = true;
        self.update
            .take_if(|update| update.filter == self.settings.filter);
        self.ahead = Ahead::after(self.ahead.position());
        let mut given_up = 0;
        match self.settings.order {
            Order::Subject => given_up = self.give_up_queues_outside_filter(context),
            Order::Log => self.read_only_queue_again(now),
        }
        if !filter::covers(&self.settings.filter, &before.filter) {
            context.effects.push(Effect::Narrowed {
                consumer: Arc::clone(&self.name),
                queues: given_up,
            });
        }
    }

    /// Returns the number of queues that it has given up.
    fn give_up_queues_outside_filter(&mut self, context: &Context) -> usize {
        let mut given_up = 0;
        let position = self.ahead.position();
        for subject in self.queues.select(|_, _| true) {
            let is_outside = !filter::matches(&self.settings.filter, &subject);
            let closes = self.queues.edit(&subject, |queue| {
                // The result of a refill that is in progress will be ignored, because it is of the old generation.
                queue.is_reading = false;
                if !is_outside {
                    if queue.next > queue.last {
                        // It may have been outside an earlier filter, while the position passed operations of its subject.
                        queue.last = position;
                        queue.read_through = position;
                        queue.find_next();
                    }
                    return false;
                }
                given_up += usize::from(queue.next <= queue.last);
                plant!(context.planted, UpdateEndsLease, return true);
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
    fn read_only_queue_again(&mut self, now: MonotonicTime) {
        let position = self.ahead.position();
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
            queue.gone = None;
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
        settings: Settings,
        position: OperationIndex,
        context: &mut Context,
    ) {
        context.effects.push(Effect::Forget(self.generation));
        *self = Self {
            pulls: std::mem::take(&mut self.pulls),
            workers: std::mem::take(&mut self.workers),
            is_review_due: true,
            update: self.update.take(),
            shortening: self.shortening.take(),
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
        context: &Context,
    ) -> Result<u32, Refusal> {
        require(
            request.all == request.subjects.is_empty(),
            "give either subjects or all",
        )?;
        require(
            request.subjects.len() <= SELECTED_MAX,
            "give at most 10,000 subjects, or all",
        )?;
        let subjects: BTreeSet<_> = request.subjects.iter().map(String::as_str).collect();
        let waits = |subject: &str, queue: &Queue| {
            let has_failed = match queue.state {
                State::Parked | State::Waiting { .. } => true,
                State::Ready { .. } | State::Scheduled { .. } => queue.failures > 0,
                State::Leased { .. } => request.force,
                State::Held { .. } => false,
            };
            has_failed && (request.all || subjects.contains(subject))
        };
        let selected = self.queues.select(waits);
        self.account_retries(now, context);
        for subject in &selected {
            self.hold_queue(command, subject, context);
            self.queues.edit(subject, Queue::clear_failures);
        }
        Ok(self.queues_commanded(now, &selected))
    }

    /// Counts the next operation of a failing queue as done if it has one of these indexes. If the members no longer keep that operation,
    /// all operations of the queue that are gone are dropped with it. A running lease goes on without its operations. With `force`, it ends
    /// instead, and its queue need not have failed.
    pub(crate) fn drop_operations(
        &mut self,
        now: MonotonicTime,
        command: u64,
        request: &v1::DropOperationsRequest,
        context: &Context,
    ) -> Result<v1::DropOperationsResponse, Refusal> {
        require(
            (1..=SELECTED_MAX).contains(&request.indexes.len()),
            "give 1 to 10,000 indexes",
        )?;
        let indexes: BTreeSet<_> = request.indexes.iter().copied().map(OperationIndex).collect();
        let has_operation = |queue: &Queue| {
            let is_forced = request.force && queue.is_leased() && queue.has_leased_operations();
            (queue.has_failed() || queue.gone.is_some() || is_forced) && indexes.contains(&queue.next)
        };
        // An earlier drop has taken the operation, and has left the lease running.
        let has_emptied_lease = |queue: &Queue| {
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
                    queue.shown_index().0
                }
            }));
            let keeps_lease = queue.is_some_and(Queue::is_leased) && !request.force;
            plant!(context.planted, DropEndsLease, let keeps_lease = false);
            if keeps_lease {
                // The lease may end before the command is committed, and its queue cannot be both leased and held.
                self.hold(command);
            } else {
                self.hold_queue(command, subject, context);
            }
            if drops {
                self.drop_next_operation(subject);
            }
        }
        dropped.sort_unstable();
        Ok(v1::DropOperationsResponse {
            queues: self.queues_commanded(now, &selected),
            indexes: dropped,
        })
    }

    fn drop_next_operation(&mut self, subject: &Arc<str>) {
        let was_gone = self.queues.edit(subject, |queue| {
            let gone = queue.gone;
            let last = gone.map_or(queue.next, |first| queue.last.min(first - 1));
            queue.empty_lease();
            queue.skip_through(last);
            queue.size.count -= 1;
            gone.is_some()
        });
        self.done += 1;
        if was_gone == Some(true) || self.settings.order == Order::Log {
            // The pending operations have to be counted again. Nobody knows how many were gone. And with the order `log`, the queue may
            // have failed at an operation that a later filter no longer selects, and that was not counted.
            self.tally = None;
        }
    }

    /// Holds a queue until the command is committed. A running lease ends, and its worker is [barred](super::bars) from the queue.
    fn hold_queue(&mut self, command: u64, subject: &Arc<str>, context: &Context) {
        self.queues.edit(subject, |queue| {
            let is_leased = queue.is_leased();
            let ended = queue.lease.take_if(|_| is_leased);
            plant!(context.planted, HungWorkerNotBarred, let ended = None);
            if let Some(lease) = ended {
                self.bars.add(subject, &lease.terms);
            }
            queue.rewind();
            queue.state = State::Held { command };
        });
    }

    /// Notes that a command has changed these queues. Returns their number.
    pub(super) fn queues_commanded(&mut self, now: MonotonicTime, subjects: &[Arc<str>]) -> u32 {
        self.unstored.has_command |= !subjects.is_empty();
        // Only an active consumer refills its queues, and they have to find their next operations even if there is no worker.
        self.activate(now);
        u32::try_from(subjects.len()).unwrap_or(u32::MAX)
    }
}
