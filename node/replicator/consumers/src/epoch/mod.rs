//! All consumers during one epoch, and their checkpoints.
//!
//! Commands are numbered within the epoch. A command is committed when the checkpoint that has its change is. A response that may show the
//! effect of a command is held until then, so no client learns of a state that a change of leader could undo.

mod calls;
mod expiry;
mod subject;
mod views;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use raftlog_consumer_model::calls::{ConsumerRejection, Response};
use raftlog_consumer_model::stored;
use raftlog_consumer_model::stored::CHECKPOINT_INTERVAL;
use raftlog_expiry_planner::ExpiryPlanner;
use raftlog_model::codec::LogDecodeError;
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::{
    CHANGES_BYTES_MAX, KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta, TableGroup,
};
use raftlog_planted::plant;
use raftlog_replicate_log::ConsumerCheckpoint;
use raftlog_replicate_log::proposal::{
    ProposalAnswer, ProposalId, ProposalOutcome, ProposedChange, ReplicatorProposal,
};
use raftlog_time::MonotonicTime;

use crate::api::ConsumerCallId;
use crate::consumer::Consumer;
use crate::consumer::handlers::checkpoint::ConsumerCheckpointHandler;
use crate::consumer::handlers::deployment::ConsumerWorkerRolloutHandler;
use crate::consumer::handlers::erasure::ConsumerErasureHandler;
use crate::consumer::handlers::pool::QueuePoolHandler;
use crate::consumer::handlers::pulls::PullHandler;
use crate::consumer::handlers::settings::ConsumerSettingsHandler;
use crate::effect::ConsumerEffect;
use crate::read::{ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult};
use crate::{AT_ONCE, ConsumerContext, POSITION_INTERVAL};
use views::PendingConsumerInfoRequest;

/// This many consumers get a whole [`ConsumerLimits::cache_bytes`](crate::ConsumerLimits::cache_bytes) each.
const FULL_CACHES: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EpochPhase {
    Serving,
    /// Calls are rejected, and the last checkpoints are being sent, because leadership is about to move or this process to stop.
    HandingOver,
    /// The last checkpoint was sent.
    HandedOver,
}

/// The memory for the operations of one active consumer.
#[derive(Debug, Clone, Copy)]
struct ConsumerCacheBudgets {
    usual: usize,
    /// For a consumer that prefetches the operations of many subjects.
    prefetch: usize,
}

/// Tells how a waiting call fails if the epoch ends.
#[derive(Debug, Clone, Copy)]
enum PendingConsumerCallKind {
    /// The call has changed a consumer. Its checkpoint may still be committed, so its outcome is unknown.
    Command,
    /// The call has changed nothing.
    Other,
}

/// A response that waits for the commit of a command.
#[derive(Debug)]
struct ConsumerReplyAwaitingCommit {
    command: u64,
    id: ConsumerCallId,
    kind: PendingConsumerCallKind,
    response: Result<Response, ConsumerRejection>,
}

#[derive(Debug)]
pub(crate) struct ConsumerEpoch {
    number: u64,
    phase: EpochPhase,
    consumers: BTreeMap<Arc<str>, Consumer>,
    /// Consumers that the next checkpoint removes. None of them is in `consumers`.
    deleted: BTreeSet<Arc<str>>,
    /// The number of the last command that was applied in memory.
    last_command: u64,
    /// The commands up to this number are committed.
    committed_command: u64,
    /// The number of the last command of each consumer, while that is uncommitted.
    uncommitted_commands: BTreeMap<String, u64>,
    /// The numbers of the uncommitted commands that are bulk changes.
    bulk_retries: Vec<u64>,
    last_proposal: u64,
    /// The proposal that has no answer yet. Its commit makes the commands up to this number committed.
    in_flight: Option<(ProposalId, u64)>,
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
    expiry: ExpiryPlanner,
    view_requests: Vec<PendingConsumerInfoRequest>,
    /// In ascending order of their commands.
    deferred_responses: VecDeque<ConsumerReplyAwaitingCommit>,
}

impl ConsumerEpoch {
    pub(crate) fn begin(
        now: MonotonicTime,
        number: u64,
        table: &ReplicatedKvTable,
        context: &mut ConsumerContext,
    ) -> Result<Self, LogDecodeError> {
        let mut consumers = BTreeMap::new();
        for (stored, (name, group)) in stored::decode_without_dormant_rows(table)?
            .into_values()
            .zip(table.groups())
        {
            consumers.insert(
                Arc::clone(name),
                Consumer::load(now, Arc::clone(name), stored, group, context)?,
            );
        }
        Ok(Self {
            number,
            phase: EpochPhase::Serving,
            consumers,
            deleted: BTreeSet::new(),
            last_command: 0,
            committed_command: 0,
            uncommitted_commands: BTreeMap::new(),
            bulk_retries: Vec::new(),
            last_proposal: 0,
            in_flight: None,
            next_checkpoint: now,
            wants_checkpoint: false,
            store_through: OperationIndex(0),
            next_positions: now,
            is_full: false,
            expiry: ExpiryPlanner::new(number, &context.expiry),
            view_requests: Vec::new(),
            deferred_responses: VecDeque::new(),
        })
    }

    /// Fails all calls that wait.
    pub(crate) fn end(self, context: &mut ConsumerContext) {
        let mut calls: Vec<_> = self
            .deferred_responses
            .iter()
            .map(|held| (held.id, held.kind))
            .collect();
        calls.extend(self.view_requests.iter().map(|viewer| (viewer.id, viewer.kind)));
        for consumer in self.consumers.into_values() {
            calls.extend(
                consumer
                    .end(context)
                    .map(|id| (id, PendingConsumerCallKind::Other)),
            );
        }
        for (id, kind) in calls {
            let rejection = match kind {
                PendingConsumerCallKind::Command => ConsumerRejection::LeadershipLost,
                PendingConsumerCallKind::Other => ConsumerRejection::NotLeading,
            };
            context.respond(id, Err(rejection));
        }
    }

    /// Sends the one proposal that may be open. Its commit makes the commands up to `last_command` committed.
    fn propose(&mut self, change: ProposedChange, last_command: u64, context: &mut ConsumerContext) {
        assert_eq!(self.in_flight, None, "each checkpoint builds on a committed one");
        self.last_proposal += 1;
        let proposal = ReplicatorProposal {
            epoch: self.number,
            number: self.last_proposal,
            change,
        };
        self.in_flight = Some((proposal.id(), last_command));
        context.effects.push(ConsumerEffect::Propose(proposal));
    }

    /// Takes an answer of the node, which rejects only cutoffs. The next poll sends the responses that have waited for it.
    pub(crate) fn answered(&mut self, answer: &ProposalAnswer, context: &mut ConsumerContext) {
        let Some((_, command)) = self.in_flight.take_if(|(id, _)| *id == answer.id) else {
            return;
        };
        self.expiry.answered(answer.outcome, &mut context.expiry);
        if answer.outcome != ProposalOutcome::Committed {
            return;
        }
        self.committed_command = command;
        self.uncommitted_commands
            .retain(|_, command| *command > self.committed_command);
        self.bulk_retries
            .retain(|command| *command > self.committed_command);
        for consumer in self.consumers.values_mut() {
            ConsumerCheckpointHandler::of(consumer).commands_committed(self.committed_command);
        }
    }

    /// Notes whether the log or a disk is too full for checkpoints. While it is, commands are rejected, and acknowledgements are still
    /// applied in memory.
    pub(crate) fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        self.expiry.is_full = is_full;
    }

    pub(crate) fn hand_over(&mut self) {
        if !self.is_serving() {
            return;
        }
        self.phase = EpochPhase::HandingOver;
        for consumer in self.consumers.values_mut() {
            ConsumerCheckpointHandler::of(consumer).hand_over_leases();
        }
    }

    /// Begins the handover of leases without a request of the node, if there is anything to store and space for it.
    pub(crate) fn stop(&mut self) {
        if !self.consumers.is_empty() && !self.is_full {
            self.hand_over();
        }
    }

    /// Whether a handover has begun, and its last checkpoint may still be committed.
    pub(crate) fn is_storing_last_state(&self) -> bool {
        match self.phase {
            EpochPhase::Serving => false,
            EpochPhase::HandingOver => !self.is_full,
            EpochPhase::HandedOver => !self.is_full && self.in_flight.is_some(),
        }
    }

    pub(crate) fn store_positions_through(&mut self, index: OperationIndex) {
        self.store_through = self.store_through.max(index);
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.phase == EpochPhase::Serving
    }

    pub(crate) fn has_waiting_clients(&self) -> bool {
        self.consumers.values().any(Consumer::is_active) || !self.view_requests.is_empty()
    }

    pub(crate) fn bulk_retry_count(&self) -> usize {
        self.bulk_retries.len()
    }

    pub(crate) fn cached_bytes(&self) -> usize {
        self.consumers.values().map(Consumer::cached_bytes).sum()
    }

    pub(crate) fn consumer(&self, name: &str) -> Option<&Consumer> {
        self.consumers.get(name)
    }

    pub(crate) fn forget_operations(&mut self, context: &mut ConsumerContext) {
        for consumer in self.consumers.values_mut() {
            ConsumerErasureHandler::of(consumer).forget_operations(context);
        }
        self.prepare_views_again();
    }

    pub(crate) fn log_time_reported(&mut self, context: &ConsumerContext) {
        for consumer in self.consumers.values_mut() {
            consumer.log_time_reported(context);
        }
    }

    pub(crate) fn cancel(&mut self, id: ConsumerCallId) {
        for consumer in self.consumers.values_mut() {
            PullHandler::of(consumer).cancel(id);
        }
    }

    pub(crate) fn read_completed(
        &mut self,
        now: MonotonicTime,
        read: &ConsumerReadRequest,
        found: ConsumerReadResult,
        context: &mut ConsumerContext,
    ) {
        // A survey takes places of the pool, which others may have taken since the last poll.
        let takes_places = matches!(found, ConsumerReadResult::Survey { .. });
        if takes_places {
            self.count_pool(context);
        }
        if let ConsumerReadPurpose::Subject(call) = read.purpose {
            self.view_read_completed(call, read, found);
        } else if let Some(consumer) = self.consumers.get_mut(&read.consumer) {
            if takes_places {
                QueuePoolHandler::of(consumer).update_allowance(context);
            }
            consumer.read_completed(now, read, found, context);
        }
    }

    pub(crate) fn poll(&mut self, now: MonotonicTime, commit: OperationIndex, context: &mut ConsumerContext) {
        if self.phase == EpochPhase::HandingOver {
            self.store_positions_through(commit);
        }
        if now >= self.next_positions {
            self.next_positions = now + POSITION_INTERVAL;
            for consumer in self.consumers.values_mut() {
                ConsumerCheckpointHandler::of(consumer).follow_commit(now, commit);
                ConsumerWorkerRolloutHandler::of(consumer).review_workers(now);
            }
            if self.is_serving() && !self.is_full {
                self.complete_updates(now, context);
            }
        }
        if context.expiry.request.is_some() {
            for consumer in self.consumers.values_mut() {
                QueuePoolHandler::of(consumer).index_expiring_prefixes(context);
            }
        }
        self.poll_expiry(now, commit, context);
        if self.is_serving() {
            self.continue_bulk_changes(now, context);
        }
        let budgets = self.budgets(context);
        self.count_pool(context);
        for consumer in self.consumers.values_mut() {
            if self.phase != EpochPhase::Serving {
                PullHandler::of(consumer).reject_all(ConsumerRejection::NotLeading, context);
            }
            ConsumerCheckpointHandler::of(consumer).store_position_through(self.store_through);
            QueuePoolHandler::of(consumer).update_allowance(context);
            if now >= consumer.deadline() {
                let budget = if consumer.is_prefetching() {
                    budgets.prefetch
                } else {
                    budgets.usual
                };
                context.pool_used -= consumer.pool_places();
                consumer.poll(now, budget, context);
                context.pool_used += consumer.pool_places();
                self.wants_checkpoint |= consumer.may_have_changed();
            }
        }
        self.respond_to_view_requests(now, context);
        if now >= self.checkpoint_deadline() {
            self.checkpoint(now, context);
        }
        let response_through = self.committed_command;
        plant!(CommandAnsweredEarly, let response_through = u64::MAX);
        while let Some(held) = self
            .deferred_responses
            .pop_front_if(|held| held.command <= response_through)
        {
            context.respond(held.id, held.response);
        }
    }

    fn continue_bulk_changes(&mut self, now: MonotonicTime, context: &ConsumerContext) {
        for consumer in self.consumers.values_mut() {
            // The response to a command is the first that waits for it.
            if let Some((command, queues)) = consumer.continue_bulk_change(now, context)
                && let Some(held) = self
                    .deferred_responses
                    .iter_mut()
                    .find(|held| held.command == command)
                && let Ok(Response::Retry(response)) = &mut held.response
            {
                response.queues += queues;
            }
        }
    }

    fn count_pool(&self, context: &mut ConsumerContext) {
        context.pool_used = self.consumers.values().map(Consumer::pool_places).sum();
    }

    /// Divides the memory among the active consumers. Those that prefetch share what the others leave.
    fn budgets(&self, context: &ConsumerContext) -> ConsumerCacheBudgets {
        let count =
            |is_counted: fn(&Consumer) -> bool| self.consumers.values().filter(|it| is_counted(it)).count();
        let active = count(Consumer::is_active);
        let all = context.limits.cache_bytes * FULL_CACHES;
        let usual = all / active.max(FULL_CACHES);
        let unused = all - usual * active;
        let prefetch = usual + unused / count(Consumer::is_prefetching).max(1);
        ConsumerCacheBudgets { usual, prefetch }
    }

    /// Removes the entries and delays that no worker has had for long. That is a command, like the update that has asked for it.
    fn complete_updates(&mut self, now: MonotonicTime, context: &mut ConsumerContext) {
        for (name, consumer) in &mut self.consumers {
            if let Some(settings) =
                ConsumerWorkerRolloutHandler::of(consumer).settings_without_old_workers(now)
            {
                self.last_command += 1;
                self.uncommitted_commands
                    .insert(name.to_string(), self.last_command);
                ConsumerSettingsHandler::of(consumer).configure(now, settings, context);
                ConsumerCheckpointHandler::of(consumer).hold(self.last_command);
            }
        }
    }

    pub(crate) fn deadline(&self) -> MonotonicTime {
        let consumers = self.consumers.values().map(Consumer::deadline);
        let viewers = self.view_requests.iter().map(|viewer| viewer.until);
        let positions = (!self.consumers.is_empty()).then_some(self.next_positions);
        consumers
            .chain(viewers)
            .chain(positions)
            .fold(self.checkpoint_deadline(), Ord::min)
    }

    fn checkpoint_deadline(&self) -> MonotonicTime {
        let has_space = !self.is_full || self.expiry.to_store.needs_checkpoint;
        // No command is accepted while the log is full, but one that was accepted before has to reach the node.
        let is_wanted = self.committed_command < self.last_command || (self.wants_checkpoint && has_space);
        match self.phase {
            EpochPhase::HandingOver if self.in_flight.is_none() => AT_ONCE,
            EpochPhase::Serving if self.in_flight.is_none() && is_wanted => self.next_checkpoint,
            _ => MonotonicTime::NEVER,
        }
    }

    /// Sends a checkpoint with the changes of as many consumers as fit. Consumers with commands come first, and then those that were stored
    /// longest ago. A round goes on as soon as its previous checkpoint is committed.
    fn checkpoint(&mut self, now: MonotonicTime, context: &mut ConsumerContext) {
        let deleted = std::mem::take(&mut self.deleted);
        let mut changes = ReplicatedKvTableDelta(
            deleted
                .iter()
                .map(|name| KvTableGroupChange::replacing(name, &TableGroup::new()))
                .collect(),
        );
        let mut bytes = changes.bytes();
        let mut changed: Vec<_> = self
            .consumers
            .values_mut()
            .filter(|consumer| consumer.may_have_changed())
            .collect();
        changed.sort_by_key(|consumer| {
            let checkpoints = consumer.checkpoints();
            (!checkpoints.has_command(), checkpoints.stored_at())
        });
        for consumer in changed {
            let change = consumer.checkpoint(now, CHANGES_BYTES_MAX.saturating_sub(bytes), context);
            if change.is_none() && consumer.may_have_changed() {
                // Its change does not fit.
                break;
            }
            bytes += change.as_ref().map_or(0, KvTableGroupChange::bytes);
            changes.0.extend(change);
        }
        self.wants_checkpoint = self.consumers.values().any(Consumer::may_have_changed);
        let has_round = self
            .consumers
            .values()
            .any(|consumer| consumer.checkpoints().is_within_round());
        self.expiry.to_store.needs_checkpoint &= has_round;
        self.next_checkpoint = if has_round { now } else { now + CHECKPOINT_INTERVAL };
        let is_handover_due = |consumer: &Consumer| consumer.checkpoints().is_handover_due();
        let is_last = self.phase == EpochPhase::HandingOver
            && !has_round
            && !self.consumers.values().any(is_handover_due);
        if changes.0.is_empty() && !is_last {
            return;
        }
        let has_all_commands = !self.consumers.values().any(Consumer::has_unstored_command);
        let last_command = if has_all_commands {
            self.last_command
        } else {
            self.committed_command
        };
        if is_last {
            self.phase = EpochPhase::HandedOver;
        }
        let changes = Arc::new(changes);
        self.propose(
            ProposedChange::Checkpoint(ConsumerCheckpoint { changes, is_last }),
            last_command,
            context,
        );
    }

    /// Responds to a call once all commands so far are committed.
    fn respond_after_commit(
        &mut self,
        id: ConsumerCallId,
        kind: PendingConsumerCallKind,
        response: Result<Response, ConsumerRejection>,
    ) {
        self.deferred_responses.push_back(ConsumerReplyAwaitingCommit {
            command: self.last_command,
            id,
            kind,
            response,
        });
    }
}
