//! The commands of an owner. A command changes the consumer in memory at once, so that the next checkpoint has the change, and no later
//! checkpoint can undo it. The consumer or the queues that it has changed are **held**: they get no lease until the command is committed.
//! If it never is, the epoch ends, and the change is discarded with the rest of the memory.

use std::collections::BTreeSet;

use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::Time;

use super::Consumer;
use super::ahead::Ahead;
use super::queue::{Queue, State};
use super::queues::List;
use super::reading::Reads;
use crate::api::{Effect, Refusal, require};
use crate::settings::{Order, Settings};
use crate::{AT_ONCE, Context};

/// Maximum number of subjects or indexes in a command.
const SELECTED_MAX: usize = 10_000;

impl Consumer {
    /// Holds the whole consumer until this command is committed.
    pub(crate) fn hold(&mut self, command: u64) {
        self.held_by = Some(command);
        self.has_command = true;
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
    /// order `subject`, open queues that it no longer selects are closed. With the order `log`, the open queue is read again.
    pub(crate) fn configure(&mut self, settings: Settings, context: &mut Context) {
        let before = std::mem::replace(&mut self.settings, settings);
        if before.filter == self.settings.filter {
            return;
        }
        context.effects.push(Effect::Forget(self.generation));
        self.generation = context.next_generation();
        self.reads = Reads::default();
        self.tally = None;
        let position = self.ahead.position();
        let selection = self.settings.selection();
        self.ahead = Ahead::after(position);
        for subject in self.queues.select(|_, _| true) {
            if self.settings.order == Order::Log {
                // The new filter selects other operations for the only queue, so it is read again. If it is parked, it stays so.
                let ready = self.queues.next_turn();
                self.queues.edit(&subject, |queue| {
                    let next = if queue.next <= queue.last {
                        queue.next
                    } else {
                        position + 1
                    };
                    let old = std::mem::replace(queue, Queue::new(ready, next, queue.time, position));
                    if old.state == State::Parked {
                        queue.state = old.state;
                        queue.failures = old.failures;
                        queue.error = old.error;
                    }
                });
            } else if selection.matches(&subject) {
                // The result of a refill that is in progress will be ignored, because it is of the old generation.
                self.queues.edit(&subject, |queue| queue.is_reading = false);
            } else {
                self.queues.close(&subject);
            }
        }
    }

    /// Forgets all queues and leases, and begins again after `position`. The pulls that wait go on waiting.
    pub(crate) fn reset(
        &mut self,
        now: Time,
        settings: Settings,
        position: OperationIndex,
        context: &mut Context,
    ) {
        context.effects.push(Effect::Forget(self.generation));
        *self = Self {
            pulls: std::mem::take(&mut self.pulls),
            last_pull: self.last_pull,
            served_since: self.served_since,
            ..Self::new(now, self.name.clone(), settings, position, context)
        };
    }

    /// Makes the selected queues that have failed ready again, and clears their failures. Returns their number.
    pub(crate) fn retry(
        &mut self,
        now: Time,
        command: u64,
        request: &v1::RetryQueuesRequest,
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
                State::Ready { .. } => queue.failures > 0,
                State::Leased { .. } | State::Held { .. } => false,
            };
            has_failed && (request.all || subjects.contains(subject))
        };
        Ok(self.apply_command(now, command, waits, Queue::clear_failures))
    }

    /// Counts the next operation of a failing queue as done if it has one of these indexes. If the members no longer keep that operation,
    /// all operations of the queue that are gone are dropped with it. Returns the number of queues that have changed.
    pub(crate) fn drop_operations(
        &mut self,
        now: Time,
        command: u64,
        indexes: &[u64],
    ) -> Result<u32, Refusal> {
        require(
            (1..=SELECTED_MAX).contains(&indexes.len()),
            "give 1 to 10,000 indexes",
        )?;
        let indexes: BTreeSet<_> = indexes.iter().copied().map(OperationIndex).collect();
        let fails = |_: &str, queue: &Queue| {
            (queue.failures > 0 || queue.state == State::Parked || queue.gone.is_some())
                && indexes.contains(&queue.next)
        };
        let mut dropped = 0;
        let mut is_countable = true;
        let is_one_queue = self.settings.order == Order::Log;
        let count = self.apply_command(now, command, fails, |queue| {
            dropped += 1;
            is_countable &= queue.gone.is_none() && !is_one_queue;
            let last = queue.gone.map_or(queue.next, |first| queue.last.min(first - 1));
            queue.lease = None;
            queue.skip_through(last);
        });
        self.done += dropped;
        if !is_countable {
            // The pending operations have to be counted again. Nobody knows how many were gone. And with the order `log`, the queue may
            // have been parked at an operation that a later filter no longer selects, and that was not counted.
            self.tally = None;
        }
        Ok(count)
    }

    /// Changes the queues that a command `applies` to, and holds them until it is committed. Returns their number.
    fn apply_command(
        &mut self,
        now: Time,
        command: u64,
        applies: impl Fn(&str, &Queue) -> bool,
        mut change: impl FnMut(&mut Queue),
    ) -> u32 {
        let mut count = 0;
        for subject in self.queues.select(applies) {
            self.queues.edit(&subject, |queue| {
                queue.rewind();
                queue.state = State::Held { command };
                change(queue);
            });
            count += 1;
        }
        self.has_command |= count > 0;
        // Only an active consumer refills its queues, and they have to find their next operations even if there is no worker.
        self.activate(now);
        count
    }
}
