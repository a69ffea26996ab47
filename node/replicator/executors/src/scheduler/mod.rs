//! The pure core of the executors `http` and `exec`: it decides which operations are attempted when, and what becomes of those that fail. No
//! I/O, no clock, no threads.
//!
//! A runtime passes events to [`DeliveryScheduler::handle`]. After any number of them, and at [`DeliveryScheduler::wake_at`], it carries out
//! [`DeliveryScheduler::effects`] and passes on [`DeliveryScheduler::report`]. A scheduler lasts as long as its replicator executes without interruption.
//!
//! | term | meaning |
//! | --- | --- |
//! | attempt | one call of the endpoint or the command, with one operation or a batch |
//! | delivery | an operation or a batch, through all its attempts |
//! | window | the operations after the executed index that may be attempted |
//! | backlog | the operations that are not done, in a queue for each subject |
//! | slot | one of the `parallel` places for a delivery |
//! | suspect | a failing delivery that has left its slot to other subjects, to find out whether those succeed |
//! | letter | a dead letter: the record on disk of an operation that is skipped |
//!
//! Invariants:
//!
//! - The operations of a subject are attempted in log order, and never in two attempts at a time. Operations without a subject count as one
//!   subject, until they are parked.
//! - At most `parallel` attempts run at a time. With the default settings, operations are attempted in log order.
//! - Every operation up to the executed index is executed, parked, dropped or skipped. Tombstones, holes and the server's own operations
//!   count as executed without an attempt.
//! - Attempts stay within the window after the executed index, apart from the few operations of `lookahead`.
//! - An operation is parked only if it has failed permanently, if it follows a parked operation of its subject, or if it has failed before
//!   and after the success of another subject.
//! - No attempt depends on a retry, a drop or a skip before that command is [confirmed](DeliverySchedulerEvent::Confirmed). A later scheduler may not know of
//!   it, and would then deliver an operation after later ones.
//!
//! The work for an operation is logarithmic in the size of the backlog. Commands take linear time.

mod attempts;
mod backlog;
mod commands;
mod config;
mod deliveries;
mod inherited;
mod lookahead;
mod messages;
mod outcomes;
mod parking;
mod policy;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use crate::server_operations::is_passed_over;
use attempts::DeliveryAttemptHistory;
use backlog::SchedulerBacklog;
use commands::{PendingDeadLetter, UnpersistedAdminCommand};
pub use config::{DeliveryBatchByteLimit, DeliverySchedulerConfig};
use deliveries::DeliveryTable;
use inherited::InheritedParkedOperations;
use lookahead::DeliverySchedulerReadAhead;
pub use messages::{
    DeliveryAttemptId, DeliverySchedulerEffect, DeliverySchedulerEvent, DeliverySchedulerNotice,
    DeliverySchedulerStatus, OperationDeliveryFailure,
};
pub use parking::{
    DeliveryProgressReport, ExecutorAdminCommand, ExecutorCommandId, ExecutorCommandRejection, PARKED_MAX,
    ParkedOperationMetadata, ParkedOperationSelection, ParkedRetryStatus, ParkedState,
    SchedulerParkingChange, SchedulerTakeover,
};
pub use policy::{ExecutorRetryPolicy, OnFailure};
use window::ExecutionWindow;

/// Failed attempts after which the status shows a failure although other operations succeed.
const SHOWN_AFTER: u64 = 3;

/// See the [module](self).
#[derive(Debug)]
pub struct DeliveryScheduler {
    config: DeliverySchedulerConfig,
    batch_limit: DeliveryBatchByteLimit,
    window: ExecutionWindow,
    inherited: InheritedParkedOperations,
    backlog: SchedulerBacklog,
    deliveries: DeliveryTable,
    history: DeliveryAttemptHistory,
    lookahead: DeliverySchedulerReadAhead,
    /// Skipped operations whose dead letters are not on disk yet. They have left the backlog.
    dead_letters: BTreeMap<OperationIndex, PendingDeadLetter>,
    /// Commands whose changes are not durable yet. The replicator's core limits their number.
    unconfirmed: BTreeMap<ExecutorCommandId, UnpersistedAdminCommand>,
    may_park: bool,
    is_stopping: bool,
    effects: Vec<DeliverySchedulerEffect>,
    report: DeliveryProgressReport,
}

impl DeliveryScheduler {
    /// The first operation of [`DeliverySchedulerEvent::Committed`] follows the executed index.
    pub fn new(
        config: DeliverySchedulerConfig,
        batch_limit: DeliveryBatchByteLimit,
        takeover: SchedulerTakeover,
    ) -> Self {
        Self {
            config,
            batch_limit,
            window: ExecutionWindow::default(),
            inherited: InheritedParkedOperations::new(&takeover),
            backlog: SchedulerBacklog::new(takeover.parked),
            deliveries: DeliveryTable::default(),
            history: DeliveryAttemptHistory::default(),
            lookahead: DeliverySchedulerReadAhead::default(),
            dead_letters: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
            may_park: takeover.may_park,
            is_stopping: false,
            effects: Vec::new(),
            report: DeliveryProgressReport::default(),
        }
    }

    /// Handles an event.
    pub fn handle(&mut self, now: MonotonicTime, event: DeliverySchedulerEvent) {
        match event {
            DeliverySchedulerEvent::Committed(operations) => self.window.extend(operations),
            DeliverySchedulerEvent::AttemptFinished { id, outcomes, random } => {
                self.attempt_finished(now, id, outcomes, random);
            }
            DeliverySchedulerEvent::Loaded(operations) => self.loaded(now, &operations),
            DeliverySchedulerEvent::LookedAhead(operations) => {
                let end = self.window.end();
                let found = self
                    .lookahead
                    .search(now, end, operations, &self.backlog, &self.inherited);
                if let Some(operation) = found {
                    self.backlog.push(operation);
                }
            }
            DeliverySchedulerEvent::DeadLetterRecorded { index, result } => self.recorded(index, result),
            DeliverySchedulerEvent::MayPark(may_park) => self.may_park = may_park,
            DeliverySchedulerEvent::Command(id, command) => self.command(id, command),
            DeliverySchedulerEvent::Confirmed(id) => self.confirmed(id),
            DeliverySchedulerEvent::Stop => self.is_stopping = true,
        }
    }

    /// Everything that is to be done now.
    pub fn effects(&mut self, now: MonotonicTime) -> Vec<DeliverySchedulerEffect> {
        self.move_window();
        while self.may_begin() && self.begin_next(now) {}
        if self.lookahead_due().is_some_and(|due| due <= now) {
            let from = self.lookahead.begin(self.window.end(), &self.backlog);
            self.effects.push(DeliverySchedulerEffect::LookAhead(from));
        }
        std::mem::take(&mut self.effects)
    }

    /// The progress up to the last call of [`DeliveryScheduler::effects`], if there is any.
    pub fn report(&mut self) -> Option<DeliveryProgressReport> {
        Some(std::mem::take(&mut self.report)).filter(|report| *report != DeliveryProgressReport::default())
    }

    /// When there may be further effects without an event, after those of `now`.
    pub fn wake_at(&self, now: MonotonicTime) -> Option<MonotonicTime> {
        let retry = self.backlog.first_retry().map(|(due, _)| due);
        let times = [
            self.deliveries.first_due().map(|(due, _)| due),
            self.deliveries.first_due_suspect().map(|(due, _)| due),
            retry,
            retry.map(|_| self.history.parked_retries_from),
            self.lookahead_due(),
        ];
        times.into_iter().flatten().filter(|due| *due > now).min()
    }

    /// The current state.
    pub fn status(&self) -> DeliverySchedulerStatus<'_> {
        let stop = self.stop();
        let is_parking_full = self.dead_letters.is_empty() && self.backlog.waits_for_room(self.window.end());
        DeliverySchedulerStatus {
            failure: stop.or_else(|| self.shown_failure()),
            is_stopped: stop.is_some(),
            is_parking_full,
            running: self.deliveries.running(),
        }
    }

    /// The failure at which execution has stopped.
    fn stop(&self) -> Option<&OperationDeliveryFailure> {
        let given_up = self.deliveries.first_stopped();
        let given_up = given_up.and_then(|id| self.deliveries.get(id).failing.as_ref());
        let unrecorded = || {
            self.dead_letters
                .values()
                .find_map(|letter| letter.unrecorded.as_ref())
        };
        given_up.map(|failing| &failing.last).or_else(unrecorded)
    }

    fn shown_failure(&self) -> Option<&OperationDeliveryFailure> {
        let (_, oldest) = self.deliveries.failing().next()?;
        let (newest, _) = self.deliveries.failing().next_back()?;
        let oldest = self.deliveries.get(oldest);
        let failure = &oldest.failing.as_ref()?.last;
        let nothing_succeeds =
            newest > self.history.succeeded && (failure.attempts > 1 || self.deliveries.all_fail());
        // While nothing else succeeds, the operation is never parked, so users have to learn of it.
        let is_left_alone = self.deliveries.all_fail()
            && oldest.failing.as_ref()?.next_sequence > self.history.succeeded
            && oldest.last.succeeded == self.history.succeeded;
        let lasts = failure.attempts >= SHOWN_AFTER && (!self.config.parks() || is_left_alone);
        (nothing_succeeds || lasts).then_some(failure)
    }

    fn may_begin(&self) -> bool {
        let is_stopped = self.deliveries.first_stopped().is_some();
        plant!(AttemptAfterStop, let is_stopped = false);
        let is_skipping =
            !self.dead_letters.is_empty() || self.unconfirmed.values().any(UnpersistedAdminCommand::skips);
        !self.is_stopping && !is_stopped && !is_skipping
    }

    /// Admits and parks operations, and moves the executed index, until none of these makes room for another.
    fn move_window(&mut self) {
        loop {
            while let Some(operation) = self.window.admit(&self.config) {
                let is_taken = self.lookahead.reached(operation.index);
                if !is_taken && !is_passed_over(&operation) && !self.inherited.covers(&operation) {
                    self.backlog.push(operation);
                }
            }
            self.inherited.passed(self.window.end());
            // A later scheduler takes a parked operation as proof that the earlier operations of its subject are done. So nothing is parked
            // until the dead letters of skipped operations are on disk.
            if self.may_park && self.dead_letters.is_empty() {
                self.backlog
                    .park_more(self.window.end(), &self.config, &mut self.report.changes);
            }
            let is_done = |index| {
                plant!(ExecutedPassesUnfinished if self.deliveries.failing().next().is_some(), return true);
                !self.backlog.is_open(index) && !self.dead_letters.contains_key(&index)
            };
            match self.window.advance(is_done) {
                Some(executed) => self.report.executed = Some(executed),
                None => return,
            }
        }
    }

    /// When to read beyond the window. That is needed if suspects wait for a success, and no operation in the window can be attempted.
    fn lookahead_due(&self) -> Option<MonotonicTime> {
        let is_needed = self.deliveries.first_awaiting_success().is_some()
            && self.window.is_full()
            && self.backlog.first_ready().is_none()
            && self.deliveries.slots() == self.deliveries.parked_retries()
            && self.may_begin();
        plant!(NoLookahead, let is_needed = false);
        self.lookahead.due().filter(|_| is_needed)
    }
}
