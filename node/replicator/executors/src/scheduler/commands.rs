//! Commands of administrators, and skipping.

use raftlog_delivery::DeliveryFailure;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;

use super::backlog::{DeliveryQueueKey, ParkedQueueHeadState};
use super::deliveries::DeliveryPhase;
use super::{
    DeliveryScheduler, DeliverySchedulerEffect, DeliverySchedulerNotice, ExecutorAdminCommand,
    ExecutorCommandId, ExecutorCommandRejection, OperationDeliveryFailure, ParkedOperationSelection,
    ParkedRetryStatus, ParkedState, SchedulerParkingChange,
};

/// A dead letter that is not on disk yet.
#[derive(Debug)]
pub(super) struct PendingDeadLetter {
    operation: LogOperation,
    failure: OperationDeliveryFailure,
    /// The command that gets its response once the dead letter is written.
    command: Option<ExecutorCommandId>,
    /// Present while execution has stopped because the letter could not be written.
    pub(super) unrecorded: Option<OperationDeliveryFailure>,
}

impl PendingDeadLetter {
    fn record(&mut self) -> DeliverySchedulerEffect {
        self.unrecorded = None;
        DeliverySchedulerEffect::RecordDeadLetter {
            operation: self.operation.clone(),
            failure: self.failure.clone(),
        }
    }
}

/// The effects of a command that wait until the command is durable.
#[derive(Debug, Default)]
pub(super) struct UnpersistedAdminCommand {
    /// The queues that it has paused, once for each operation that it has changed.
    queues: Vec<DeliveryQueueKey>,
    /// The operations that it has skipped. All subjects wait for these, since by default they share one order.
    skipped: Vec<OperationDeliveryFailure>,
}

impl UnpersistedAdminCommand {
    pub(super) fn skips(&self) -> bool {
        !self.skipped.is_empty()
    }
}

impl DeliveryScheduler {
    pub(super) fn command(&mut self, id: ExecutorCommandId, command: ExecutorAdminCommand) {
        let response = match command {
            ExecutorAdminCommand::Retry(selection) => {
                self.select(selection).map(|held| self.retry_held(id, &held))
            }
            ExecutorAdminCommand::Drop(selection) => {
                self.select(selection).map(|held| self.drop_parked(id, held))
            }
            ExecutorAdminCommand::Resume => self.resume(id),
            ExecutorAdminCommand::Skip(index) => self.skip_failing(id, index).map(|()| 1),
        };
        if !self.awaits_dead_letter(id) {
            self.report.responses.push((id, response));
        }
    }

    fn awaits_dead_letter(&self, id: ExecutorCommandId) -> bool {
        self.dead_letters
            .values()
            .any(|letter| letter.command == Some(id))
    }

    pub(super) fn confirmed(&mut self, id: ExecutorCommandId) {
        let UnpersistedAdminCommand { queues, skipped } = self.unconfirmed.remove(&id).unwrap_or_default();
        for key in &queues {
            self.backlog.unpause(key);
        }
        self.effects.extend(
            skipped
                .into_iter()
                .map(DeliverySchedulerNotice::Skipped)
                .map(DeliverySchedulerEffect::Notice),
        );
    }

    /// Pauses the queue with this operation until the command is confirmed.
    fn pause(&mut self, id: ExecutorCommandId, index: OperationIndex) {
        let key = self.backlog.pause(index);
        self.unconfirmed.entry(id).or_default().queues.push(key);
    }

    /// Operations of held queues, in log order.
    fn select(
        &self,
        selection: ParkedOperationSelection,
    ) -> Result<Vec<OperationIndex>, ExecutorCommandRejection> {
        match selection {
            ParkedOperationSelection::All => Ok(self.backlog.held(None)),
            ParkedOperationSelection::Subject(subject) => Ok(self.backlog.held(Some(&subject))),
            ParkedOperationSelection::Indexes(mut indexes) => {
                indexes.sort_unstable();
                indexes.dedup();
                let unknown = indexes
                    .iter()
                    .copied()
                    .find(|index| !self.backlog.is_parked(*index));
                unknown.map_or(Ok(indexes), |index| {
                    Err(ExecutorCommandRejection::NotParked(index))
                })
            }
        }
    }

    /// An operation is retried after the earlier operations of its subject, so these are retried as well.
    fn retry_held(&mut self, id: ExecutorCommandId, held: &[OperationIndex]) -> u64 {
        for &index in held {
            if let Some((first, hold)) = self.backlog.hold_of(index)
                && hold.status.state != ParkedState::Waiting
            {
                let status = ParkedRetryStatus {
                    state: ParkedState::Waiting,
                    ..hold.status.clone()
                };
                let hold = ParkedQueueHeadState {
                    status,
                    ..ParkedQueueHeadState::default()
                };
                self.backlog.hold(first, hold, &mut self.report.changes);
                self.pause(id, first);
            }
        }
        held.iter()
            .filter(|index| self.backlog.is_parked(**index))
            .count() as u64
    }

    fn drop_parked(&mut self, id: ExecutorCommandId, mut held: Vec<OperationIndex>) -> u64 {
        held.retain(|index| self.backlog.is_parked(*index));
        for &index in &held {
            self.pause(id, index);
            self.backlog.remove(index);
            self.report.changes.push(SchedulerParkingChange::Dropped(index));
        }
        held.len() as u64
    }

    /// A stop is not durable: the next scheduler tries the operation again anyway. So these attempts need not wait for a confirmation.
    fn resume(&mut self, command: ExecutorCommandId) -> Result<u64, ExecutorCommandRejection> {
        let mut resumed = 0;
        while let Some(id) = self.deliveries.first_stopped() {
            let mut delivery = self.deliveries.remove(id);
            delivery.phase = DeliveryPhase::Due(MonotonicTime::default());
            delivery.first = None;
            delivery.failing = None;
            self.deliveries.insert(delivery);
            resumed += 1;
        }
        for letter in self
            .dead_letters
            .values_mut()
            .filter(|letter| letter.unrecorded.is_some())
        {
            letter.command = Some(command);
            self.effects.push(letter.record());
            resumed += 1;
        }
        if resumed == 0 {
            Err(ExecutorCommandRejection::NotStopped)
        } else {
            Ok(resumed)
        }
    }

    fn skip_failing(
        &mut self,
        command: ExecutorCommandId,
        index: OperationIndex,
    ) -> Result<(), ExecutorCommandRejection> {
        if let Some(letter) = self
            .dead_letters
            .get_mut(&index)
            .filter(|letter| letter.unrecorded.is_some())
        {
            letter.command = Some(command);
            self.effects.push(letter.record());
            return Ok(());
        }
        if !self.backlog.is_open(index) {
            return Err(ExecutorCommandRejection::NotFailing(index));
        }
        let failure = self
            .take_failure(index)
            .or_else(|| self.failure_without_room(index));
        self.skip(
            failure.ok_or(ExecutorCommandRejection::NotFailing(index))?,
            Some(command),
        );
        Ok(())
    }

    /// Ends the failing delivery that begins with this operation. An attempt that runs is left to its end.
    fn take_failure(&mut self, index: OperationIndex) -> Option<OperationDeliveryFailure> {
        let begins_with_it = |id: &_| self.deliveries.get(*id).claims[0].operation.index == index;
        let id = self.deliveries.failing().map(|(_, id)| id).find(begins_with_it)?;
        let delivery = self.deliveries.get(id);
        let failure = delivery.failing.as_ref()?.last.clone();
        if delivery.phase != DeliveryPhase::Running {
            let delivery = self.deliveries.remove(id);
            self.requeue(delivery);
        }
        Some(failure)
    }

    /// The failure of an operation that waits for room to be parked.
    fn failure_without_room(&self, index: OperationIndex) -> Option<OperationDeliveryFailure> {
        let (_, hold) = self.backlog.hold_of(index).filter(|(first, _)| *first == index)?;
        Some(OperationDeliveryFailure {
            index,
            term: self.backlog.operation(index)?.term,
            attempts: hold.status.attempts,
            failed: DeliveryFailure::permanent(&hold.status.error).summarized("there is no room to park it"),
        })
    }

    /// Replaces an operation that is not parked by a dead letter.
    pub(super) fn skip(&mut self, failure: OperationDeliveryFailure, command: Option<ExecutorCommandId>) {
        let index = failure.index;
        let mut letter = PendingDeadLetter {
            operation: *self.backlog.remove(index).expect("the operation is not parked"),
            failure,
            command,
            unrecorded: None,
        };
        self.effects.push(letter.record());
        self.dead_letters.insert(index, letter);
    }

    pub(super) fn recorded(&mut self, index: OperationIndex, result: anyhow::Result<()>) {
        let mut letter = self
            .dead_letters
            .remove(&index)
            .expect("the letter was to be written");
        let command = letter.command.take();
        let error =
            match result {
                Ok(()) => {
                    self.report.changes.push(SchedulerParkingChange::Skipped(index));
                    match command {
                        Some(id) => self
                            .unconfirmed
                            .entry(id)
                            .or_default()
                            .skipped
                            .push(letter.failure),
                        None => self.effects.push(DeliverySchedulerEffect::Notice(
                            DeliverySchedulerNotice::Skipped(letter.failure),
                        )),
                    }
                    String::new()
                }
                Err(error) => {
                    let mut failure = letter.failure.clone();
                    failure
                        .failed
                        .append(&format!("; and it cannot be recorded as a dead letter: {error}"));
                    letter.unrecorded = Some(failure.clone());
                    self.dead_letters.insert(index, letter);
                    self.effects
                        .push(DeliverySchedulerEffect::Notice(DeliverySchedulerNotice::Stopped(
                            failure,
                        )));
                    error.to_string()
                }
            };
        if let Some(id) = command.filter(|id| !self.awaits_dead_letter(*id)) {
            // If the command has skipped any operation, it succeeds. Only a command that succeeds is confirmed later.
            let skipped = self.unconfirmed.get(&id).map(|it| it.skipped.len() as u64);
            let response = skipped.ok_or(ExecutorCommandRejection::NotRecorded(index, error));
            self.report.responses.push((id, response));
        }
    }
}
