//! All consumers during one epoch, and their checkpoints.
//!
//! Commands are numbered within the epoch. A command is committed when the checkpoint that has its change is. An answer that may show the
//! effect of a command is held until then, so no client learns of a state that a change of leader could undo.

mod calls;
mod subject;
mod views;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use raftlog_application::codec::DecodeError;
use raftlog_application::table::{CHANGES_BYTES_MAX, Change, Changes, Group, Table};
use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::EpochCheckpoint;
use raftlog_time::MonotonicTime;

use crate::api::{CallId, Refusal, Response};
use crate::consumer::Consumer;
use crate::effect::Effect;
use crate::read::{Found, Purpose, Read};
use crate::{AT_ONCE, CHECKPOINT_INTERVAL, Context, POSITION_INTERVAL, stored};
use views::Viewer;

/// This many consumers get a whole [`Limits::cache_bytes`](crate::Limits::cache_bytes) each.
const FULL_CACHES: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// Calls are refused, and the last checkpoints are being sent, because leadership is about to move or this process to stop.
    HandingOver,
    /// The last checkpoint was sent.
    HandedOver,
}

/// The memory for the operations of one active consumer.
#[derive(Debug, Clone, Copy)]
struct Budgets {
    usual: usize,
    /// For a consumer that gathers the operations of many subjects.
    gathering: usize,
}

/// Tells how a waiting call fails if the epoch ends.
#[derive(Debug, Clone, Copy)]
enum CallKind {
    /// The call has changed a consumer. Its checkpoint may still be committed, so its outcome is unknown.
    Command,
    /// The call has changed nothing.
    Other,
}

/// An answer that waits for the commit of a command.
#[derive(Debug)]
struct HeldAnswer {
    command: u64,
    id: CallId,
    kind: CallKind,
    answer: Result<Response, Refusal>,
}

#[derive(Debug)]
pub(crate) struct Epoch {
    number: u64,
    phase: Phase,
    consumers: BTreeMap<Arc<str>, Consumer>,
    /// Consumers that the next checkpoint removes. None of them is in `consumers`.
    deleted: BTreeSet<Arc<str>>,
    /// The number of the last command that was applied in memory.
    last_command: u64,
    /// The commands up to this number are committed.
    committed_command: u64,
    /// The number of the last command of each consumer, while that is uncommitted.
    uncommitted_commands: BTreeMap<String, u64>,
    /// Set while a checkpoint is uncommitted. Its commit makes the commands up to this number committed.
    in_flight: Option<u64>,
    /// The earliest time for the next checkpoint.
    next_checkpoint: MonotonicTime,
    /// A consumer may have changed since the last checkpoint.
    wants_checkpoint: bool,
    /// Positions have to be stored up to this committed operation, unless a match holds them back.
    store_through: OperationIndex,
    /// When the positions next follow the commit index.
    next_positions: MonotonicTime,
    /// The log or a disk is too full for checkpoints.
    is_full: bool,
    viewers: Vec<Viewer>,
    /// In ascending order of their commands.
    held_answers: VecDeque<HeldAnswer>,
}

impl Epoch {
    pub(crate) fn begin(
        now: MonotonicTime,
        number: u64,
        table: &Table,
        context: &mut Context,
    ) -> Result<Self, DecodeError> {
        let consumers = stored::decode(table)?.into_iter();
        let consumers =
            consumers.map(|(name, stored)| (Arc::clone(&name), Consumer::load(now, name, stored, context)));
        Ok(Self {
            number,
            phase: Phase::Serving,
            consumers: consumers.collect(),
            deleted: BTreeSet::new(),
            last_command: 0,
            committed_command: 0,
            uncommitted_commands: BTreeMap::new(),
            in_flight: None,
            next_checkpoint: now,
            wants_checkpoint: false,
            store_through: OperationIndex(0),
            next_positions: now,
            is_full: false,
            viewers: Vec::new(),
            held_answers: VecDeque::new(),
        })
    }

    /// Fails all calls that wait.
    pub(crate) fn end(self, context: &mut Context) {
        let mut calls: Vec<_> = self
            .held_answers
            .iter()
            .map(|held| (held.id, held.kind))
            .collect();
        calls.extend(self.viewers.iter().map(|viewer| (viewer.id, viewer.kind)));
        for consumer in self.consumers.into_values() {
            calls.extend(consumer.end(context).map(|id| (id, CallKind::Other)));
        }
        for (id, kind) in calls {
            let refusal = match kind {
                CallKind::Command => Refusal::LeadershipLost,
                CallKind::Other => Refusal::NotLeading,
            };
            context.answer(id, Err(refusal));
        }
    }

    /// Notes that the node has committed the checkpoint in flight. The next poll sends the answers that have waited for it.
    pub(crate) fn checkpoint_committed(&mut self) {
        if let Some(command) = self.in_flight.take() {
            self.committed_command = command;
        }
        self.uncommitted_commands
            .retain(|_, command| *command > self.committed_command);
        for consumer in self.consumers.values_mut() {
            consumer.commands_committed(self.committed_command);
        }
    }

    /// Notes whether the log or a disk is too full for checkpoints. While it is, commands are refused, and acknowledgements are still
    /// applied in memory.
    pub(crate) fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    pub(crate) fn hand_over(&mut self, context: &Context) {
        if !self.is_serving() {
            return;
        }
        self.phase = Phase::HandingOver;
        if context.has_level_5() {
            self.consumers.values_mut().for_each(Consumer::hand_over_leases);
        }
    }

    /// Hands over without a request of the node, if there is anything to store and space for it.
    pub(crate) fn stop(&mut self, context: &Context) {
        if !self.consumers.is_empty() && !self.is_full {
            self.hand_over(context);
        }
    }

    /// Whether a handover has begun, and its last checkpoint may still be committed.
    pub(crate) fn is_storing_last_state(&self) -> bool {
        match self.phase {
            Phase::Serving => false,
            Phase::HandingOver => !self.is_full,
            Phase::HandedOver => !self.is_full && self.in_flight.is_some(),
        }
    }

    pub(crate) fn store_positions_through(&mut self, index: OperationIndex) {
        self.store_through = self.store_through.max(index);
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.phase == Phase::Serving
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.consumers.values().any(Consumer::is_active) || !self.viewers.is_empty()
    }

    pub(crate) fn cached_bytes(&self) -> usize {
        self.consumers.values().map(Consumer::cached_bytes).sum()
    }

    pub(crate) fn consumer(&self, name: &str) -> Option<&Consumer> {
        self.consumers.get(name)
    }

    pub(crate) fn forget_operations(&mut self, context: &mut Context) {
        for consumer in self.consumers.values_mut() {
            consumer.forget_operations(context);
        }
        self.prepare_views_again();
    }

    pub(crate) fn time_reported(&mut self, context: &Context) {
        for consumer in self.consumers.values_mut() {
            consumer.time_reported(context);
        }
    }

    pub(crate) fn cancel(&mut self, id: CallId) {
        for consumer in self.consumers.values_mut() {
            consumer.cancel(id);
        }
    }

    pub(crate) fn found(&mut self, now: MonotonicTime, read: &Read, found: Found, context: &Context) {
        if let Purpose::Subject(call) = read.purpose {
            self.found_for_viewer(call, read, found);
        } else if let Some(consumer) = self.consumers.get_mut(&read.consumer) {
            consumer.found(now, read, found, context);
        }
    }

    pub(crate) fn poll(&mut self, now: MonotonicTime, commit: OperationIndex, context: &mut Context) {
        if self.phase == Phase::HandingOver {
            self.store_positions_through(commit);
        }
        if now >= self.next_positions {
            self.next_positions = now + POSITION_INTERVAL;
            for consumer in self.consumers.values_mut() {
                consumer.follow_commit(now, commit);
                consumer.review_workers(now);
            }
            if self.is_serving() && !self.is_full {
                self.complete_updates(now, context);
            }
        }
        let budgets = self.budgets(context);
        for consumer in self.consumers.values_mut() {
            if self.phase != Phase::Serving {
                consumer.refuse_pulls(&Refusal::NotLeading, context);
            }
            consumer.store_position_through(self.store_through);
            if now >= consumer.deadline {
                let budget = if consumer.is_gathering() {
                    budgets.gathering
                } else {
                    budgets.usual
                };
                consumer.poll(now, budget, context);
                self.wants_checkpoint |= consumer.may_have_changed();
            }
        }
        self.answer_viewers(now, context);
        if now >= self.checkpoint_deadline() {
            self.checkpoint(now, context);
        }
        let answer_through = self.committed_command;
        plant!(context.planted, CommandAnsweredEarly, let answer_through = u64::MAX);
        while let Some(held) = self
            .held_answers
            .pop_front_if(|held| held.command <= answer_through)
        {
            context.answer(held.id, held.answer);
        }
    }

    /// Divides the memory among the active consumers. Those that gather share what the others leave.
    fn budgets(&self, context: &Context) -> Budgets {
        let count =
            |is_counted: fn(&Consumer) -> bool| self.consumers.values().filter(|it| is_counted(it)).count();
        let active = count(Consumer::is_active);
        let all = context.limits.cache_bytes * FULL_CACHES;
        let usual = all / active.max(FULL_CACHES);
        let unused = all - usual * active;
        let gathering = usual + unused / count(Consumer::is_gathering).max(1);
        Budgets { usual, gathering }
    }

    /// Removes the entries and delays that no worker has had for long. That is a command, like the update that has asked for it.
    fn complete_updates(&mut self, now: MonotonicTime, context: &mut Context) {
        for (name, consumer) in &mut self.consumers {
            if let Some(settings) = consumer.settings_without_old_workers(now, context) {
                self.last_command += 1;
                self.uncommitted_commands
                    .insert(name.to_string(), self.last_command);
                consumer.configure(now, settings, context);
                consumer.hold(self.last_command);
            }
        }
    }

    pub(crate) fn deadline(&self) -> MonotonicTime {
        let consumers = self.consumers.values().map(|consumer| consumer.deadline);
        let viewers = self.viewers.iter().map(|viewer| viewer.until);
        let positions = (!self.consumers.is_empty()).then_some(self.next_positions);
        consumers
            .chain(viewers)
            .chain(positions)
            .fold(self.checkpoint_deadline(), Ord::min)
    }

    fn checkpoint_deadline(&self) -> MonotonicTime {
        // No command is accepted while the log is full, but one that was accepted before has to reach the node.
        let is_wanted =
            self.committed_command < self.last_command || (self.wants_checkpoint && !self.is_full);
        match self.phase {
            Phase::HandingOver if self.in_flight.is_none() => AT_ONCE,
            Phase::Serving if self.in_flight.is_none() && is_wanted => self.next_checkpoint,
            _ => MonotonicTime::NEVER,
        }
    }

    /// Sends a checkpoint with the changes of as many consumers as fit. Consumers with commands come first, and then those that were stored
    /// longest ago. The change of one consumer is never split.
    fn checkpoint(&mut self, now: MonotonicTime, context: &mut Context) {
        let deleted = std::mem::take(&mut self.deleted);
        let mut changes = Changes(
            deleted
                .iter()
                .map(|name| Change::replacing(name, &Group::new()))
                .collect(),
        );
        let mut bytes = changes.bytes();
        let mut changed: Vec<_> = self
            .consumers
            .values_mut()
            .filter(|consumer| consumer.may_have_changed())
            .collect();
        changed.sort_by_key(|consumer| (!consumer.unstored.has_command, consumer.stored_at));
        for consumer in changed {
            let change = consumer.checkpoint(now, CHANGES_BYTES_MAX.saturating_sub(bytes), context);
            if consumer.may_have_changed() {
                // Its change does not fit.
                break;
            }
            bytes += change.as_ref().map_or(0, Change::bytes);
            changes.0.extend(change);
        }
        self.wants_checkpoint = self.consumers.values().any(Consumer::may_have_changed);
        self.next_checkpoint = now + CHECKPOINT_INTERVAL;
        let is_last =
            self.phase == Phase::HandingOver && !self.consumers.values().any(Consumer::is_handover_due);
        if changes.0.is_empty() && !is_last {
            return;
        }
        let has_all_commands = !self
            .consumers
            .values()
            .any(|consumer| consumer.unstored.has_command);
        self.in_flight = Some(if has_all_commands {
            self.last_command
        } else {
            self.committed_command
        });
        if is_last {
            self.phase = Phase::HandedOver;
        }
        context.effects.push(Effect::Checkpoint(EpochCheckpoint {
            epoch: self.number,
            changes: Arc::new(changes),
            is_last,
        }));
    }

    /// Answers a call once all commands so far are committed.
    fn answer_after_commit(&mut self, id: CallId, kind: CallKind, answer: Result<Response, Refusal>) {
        self.held_answers.push_back(HeldAnswer {
            command: self.last_command,
            id,
            kind,
            answer,
        });
    }
}
