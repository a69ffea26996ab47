//! Commands of administrators, and skipping.

use raftlog_delivery::DeliveryFailure;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;

use super::backlog::{Hold, Key};
use super::deliveries::Phase;
use super::{
    Change, Command, CommandId, Effect, Failure, Notice, ParkedState, ParkedStatus, Refused, Scheduler,
    Selection,
};

/// A dead letter that is not on disk yet.
#[derive(Debug)]
pub(super) struct Letter {
    operation: LogOperation,
    failure: Failure,
    /// The command that is answered once the letter is written.
    command: Option<CommandId>,
    /// Present while execution has stopped because the letter could not be written.
    pub(super) unrecorded: Option<Failure>,
}

impl Letter {
    fn record(&mut self) -> Effect {
        self.unrecorded = None;
        Effect::Record {
            operation: self.operation.clone(),
            failure: self.failure.clone(),
        }
    }
}

/// The effects of a command that wait until the command is durable.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    /// The queues that it has paused, once for each operation that it has changed.
    queues: Vec<Key>,
    /// The operations that it has skipped. All subjects wait for these, since by default they share one order.
    skipped: Vec<Failure>,
}

impl Unconfirmed {
    pub(super) fn skips(&self) -> bool {
        !self.skipped.is_empty()
    }
}

impl Scheduler {
    pub(super) fn command(&mut self, id: CommandId, command: Command) {
        let answer = match command {
            Command::Retry(selection) => self.select(selection).map(|held| self.retry_held(id, &held)),
            Command::Drop(selection) => self.select(selection).map(|held| self.drop_parked(id, held)),
            Command::Resume => self.resume(id),
            Command::Skip(index) => self.skip_failing(id, index).map(|()| 1),
        };
        if !self.awaits_letter(id) {
            self.report.answers.push((id, answer));
        }
    }

    fn awaits_letter(&self, id: CommandId) -> bool {
        self.letters.values().any(|letter| letter.command == Some(id))
    }

    pub(super) fn confirmed(&mut self, id: CommandId) {
        let Unconfirmed { queues, skipped } = self.unconfirmed.remove(&id).unwrap_or_default();
        for key in &queues {
            self.backlog.unpause(key);
        }
        self.effects
            .extend(skipped.into_iter().map(Notice::Skipped).map(Effect::Notice));
    }

    /// Pauses the queue with this operation until the command is confirmed.
    fn pause(&mut self, id: CommandId, index: OperationIndex) {
        let key = self.backlog.pause(index);
        self.unconfirmed.entry(id).or_default().queues.push(key);
    }

    /// Operations of held queues, in log order.
    fn select(&self, selection: Selection) -> Result<Vec<OperationIndex>, Refused> {
        match selection {
            Selection::All => Ok(self.backlog.held(None)),
            Selection::Subject(subject) => Ok(self.backlog.held(Some(&subject))),
            Selection::Indexes(mut indexes) => {
                indexes.sort_unstable();
                indexes.dedup();
                let unknown = indexes
                    .iter()
                    .copied()
                    .find(|index| !self.backlog.is_parked(*index));
                unknown.map_or(Ok(indexes), |index| Err(Refused::NotParked(index)))
            }
        }
    }

    /// An operation is retried after the earlier operations of its subject, so these are retried as well.
    fn retry_held(&mut self, id: CommandId, held: &[OperationIndex]) -> u64 {
        for &index in held {
            if let Some((first, hold)) = self.backlog.hold_of(index)
                && hold.status.state != ParkedState::Waiting
            {
                let status = ParkedStatus {
                    state: ParkedState::Waiting,
                    ..hold.status.clone()
                };
                let hold = Hold {
                    status,
                    ..Hold::default()
                };
                self.backlog.hold(first, hold, &mut self.report.changes);
                self.pause(id, first);
            }
        }
        held.iter()
            .filter(|index| self.backlog.is_parked(**index))
            .count() as u64
    }

    fn drop_parked(&mut self, id: CommandId, mut held: Vec<OperationIndex>) -> u64 {
        held.retain(|index| self.backlog.is_parked(*index));
        for &index in &held {
            self.pause(id, index);
            self.backlog.remove(index);
            self.report.changes.push(Change::Dropped(index));
        }
        held.len() as u64
    }

    /// A stop is not durable: the next scheduler tries the operation again anyway. So these attempts need not wait for a confirmation.
    fn resume(&mut self, command: CommandId) -> Result<u64, Refused> {
        let mut resumed = 0;
        while let Some(id) = self.deliveries.first_given_up() {
            let mut delivery = self.deliveries.remove(id);
            delivery.phase = Phase::Due(MonotonicTime::default());
            delivery.first = None;
            delivery.failing = None;
            self.deliveries.insert(delivery);
            resumed += 1;
        }
        for letter in self
            .letters
            .values_mut()
            .filter(|letter| letter.unrecorded.is_some())
        {
            letter.command = Some(command);
            self.effects.push(letter.record());
            resumed += 1;
        }
        if resumed == 0 {
            Err(Refused::NotStopped)
        } else {
            Ok(resumed)
        }
    }

    fn skip_failing(&mut self, command: CommandId, index: OperationIndex) -> Result<(), Refused> {
        if let Some(letter) = self
            .letters
            .get_mut(&index)
            .filter(|letter| letter.unrecorded.is_some())
        {
            letter.command = Some(command);
            self.effects.push(letter.record());
            return Ok(());
        }
        if !self.backlog.is_open(index) {
            return Err(Refused::NotFailing(index));
        }
        let failure = self
            .take_failure(index)
            .or_else(|| self.failure_without_room(index));
        self.skip(failure.ok_or(Refused::NotFailing(index))?, Some(command));
        Ok(())
    }

    /// Ends the failing delivery that begins with this operation. An attempt that runs is left to its end.
    fn take_failure(&mut self, index: OperationIndex) -> Option<Failure> {
        let begins_with_it = |id: &_| self.deliveries.get(*id).claims[0].operation.index == index;
        let id = self.deliveries.failing().map(|(_, id)| id).find(begins_with_it)?;
        let delivery = self.deliveries.get(id);
        let failure = delivery.failing.as_ref()?.last.clone();
        if delivery.phase != Phase::Running {
            let delivery = self.deliveries.remove(id);
            self.dissolve(delivery);
        }
        Some(failure)
    }

    /// The failure of an operation that waits for room to be parked.
    fn failure_without_room(&self, index: OperationIndex) -> Option<Failure> {
        let (_, hold) = self.backlog.hold_of(index).filter(|(first, _)| *first == index)?;
        Some(Failure {
            index,
            term: self.backlog.operation(index)?.term,
            attempts: hold.status.attempts,
            failed: DeliveryFailure::permanent(&hold.status.error).summarized("there is no room to park it"),
        })
    }

    /// Replaces an operation that is not parked by a dead letter.
    pub(super) fn skip(&mut self, failure: Failure, command: Option<CommandId>) {
        let index = failure.index;
        let mut letter = Letter {
            operation: *self.backlog.remove(index).expect("the operation is not parked"),
            failure,
            command,
            unrecorded: None,
        };
        self.effects.push(letter.record());
        self.letters.insert(index, letter);
    }

    pub(super) fn recorded(&mut self, index: OperationIndex, result: anyhow::Result<()>) {
        let mut letter = self.letters.remove(&index).expect("the letter was to be written");
        let command = letter.command.take();
        let error = match result {
            Ok(()) => {
                self.report.changes.push(Change::Skipped(index));
                match command {
                    Some(id) => self
                        .unconfirmed
                        .entry(id)
                        .or_default()
                        .skipped
                        .push(letter.failure),
                    None => self.effects.push(Effect::Notice(Notice::Skipped(letter.failure))),
                }
                String::new()
            }
            Err(error) => {
                let mut failure = letter.failure.clone();
                failure
                    .failed
                    .append(&format!("; and it cannot be recorded as a dead letter: {error}"));
                letter.unrecorded = Some(failure.clone());
                self.letters.insert(index, letter);
                self.effects.push(Effect::Notice(Notice::Stopped(failure)));
                error.to_string()
            }
        };
        if let Some(id) = command.filter(|id| !self.awaits_letter(*id)) {
            // If the command has skipped any operation, it succeeds. Only a command that succeeds is confirmed later.
            let skipped = self.unconfirmed.get(&id).map(|it| it.skipped.len() as u64);
            let answer = skipped.ok_or(Refused::NotRecorded(index, error));
            self.report.answers.push((id, answer));
        }
    }
}
