//! Runs the scheduler of the executors `http` and `exec` against a faulty endpoint. A crash and a failover are the same to it: a new scheduler
//! takes over what is durable.
//!
//! A run has three phases. In the first, everything fails. In the second, only certain operations do, and with parking all other subjects have
//! to be delivered. In the third, the endpoint is repaired, an administrator retries and resumes, and everything has to be done.

mod checker;
mod endpoint;
mod scenario;
mod store;

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_executors::scheduler::{
    DeliveryScheduler, DeliverySchedulerEffect, DeliverySchedulerEvent, ExecutorAdminCommand,
    ExecutorCommandId, ParkedOperationSelection, SchedulerTakeover,
};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::violation::{InvariantResult, InvariantViolation, check_invariant};
use checker::DeliveryChecker;
use endpoint::SimDeliveryEndpoint;
use scenario::{BATCH_LIMIT, DeliverySimScenario, FAULTS_END};
use store::SimParkingStore;

/// A run costs little compared to that of a cluster.
const RUNS_PER_SEED: u64 = 4;
const REPAIR: MonotonicTime = MonotonicTime(240_000_000);
const END: MonotonicTime = MonotonicTime(300_000_000);

/// Runs the scenarios of a seed, and prints the events of one that fails if `prints_trace`.
pub fn run_delivery(seed: u64, prints_story: bool) -> InvariantResult {
    let run = |stream, prints_story| {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(stream);
        let scenario = DeliverySimScenario::draw(&mut random);
        let mut run = DeliverySimRun::new(&scenario, random, prints_story);
        run.run().map_err(|InvariantViolation { invariant, what }| {
            let what = format!(
                "{what}, at {:?} with {:?}",
                run.now - MonotonicTime(0),
                scenario.config
            );
            InvariantViolation { invariant, what }
        })
    };
    let failing = (0..RUNS_PER_SEED).find(|stream| run(*stream, false).is_err());
    failing.map_or(Ok(()), |stream| run(stream, prints_story))
}

#[derive(Debug)]
enum DeliverySimEvent {
    /// An event for this incarnation of the scheduler.
    Event(u64, DeliverySchedulerEvent),
    /// This incarnation of the scheduler gets the parked operations that it has requested.
    Load(u64, Vec<OperationIndex>),
    /// The changes of a command become durable, and this incarnation of the scheduler is notified.
    Confirm(u64, ExecutorCommandId),
    Commit(OperationIndex),
    Sync,
    Crash,
    AnyCommand,
    /// A dead letter that cannot be written stops all subjects, until an administrator makes room on the disk and resumes.
    FreeDiskSpace,
    Repair,
    Resume,
}

struct DeliverySimRun<'a> {
    scenario: &'a DeliverySimScenario,
    random: ChaCha8Rng,
    now: MonotonicTime,
    /// The scheduled events, by time and then in the order of scheduling.
    event_queue: BTreeMap<(MonotonicTime, u64), DeliverySimEvent>,
    scheduled: u64,
    scheduler: DeliveryScheduler,
    incarnation: u64,
    commands: u64,
    commit: OperationIndex,
    /// The last operation that the scheduler has got.
    last_dispatched: OperationIndex,
    store: SimParkingStore,
    checker: DeliveryChecker<'a>,
    prints_trace: bool,
}

impl<'a> DeliverySimRun<'a> {
    fn new(scenario: &'a DeliverySimScenario, random: ChaCha8Rng, prints_story: bool) -> Self {
        let takeover = SchedulerTakeover {
            may_park: true,
            ..SchedulerTakeover::default()
        };
        let mut run = Self {
            scenario,
            random,
            now: MonotonicTime(0),
            event_queue: BTreeMap::new(),
            scheduled: 0,
            scheduler: DeliveryScheduler::new(scenario.config, BATCH_LIMIT, takeover),
            incarnation: 0,
            commands: 0,
            commit: OperationIndex(0),
            last_dispatched: OperationIndex(0),
            store: SimParkingStore::default(),
            checker: DeliveryChecker::new(scenario),
            prints_trace: prints_story,
        };
        let step = if run.random.random() { 5 } else { 70 };
        let commits = (0..scenario.last().0).step_by(step).chain([scenario.last().0]);
        let faults = (0..scenario.crashes).map(|_| DeliverySimEvent::Crash);
        let faults = faults.chain((0..scenario.commands).map(|_| DeliverySimEvent::AnyCommand));
        for index in commits {
            let time = MonotonicTime(FAULTS_END.0 * index / scenario.last().0 / 4 * 3);
            run.schedule(time, DeliverySimEvent::Commit(OperationIndex(index)));
        }
        for happening in faults.chain((0..15).map(|_| DeliverySimEvent::Sync)) {
            let time = MonotonicTime(run.random.random_range(0..FAULTS_END.0));
            run.schedule(time, happening);
        }
        run.schedule(REPAIR, DeliverySimEvent::Repair);
        run
    }

    fn schedule(&mut self, time: MonotonicTime, happening: DeliverySimEvent) {
        self.scheduled += 1;
        self.event_queue.insert((time, self.scheduled), happening);
    }

    fn soon(&mut self, happening: DeliverySimEvent) {
        let delay = Duration::from_millis(self.random.random_range(0..20));
        self.schedule(self.now + delay, happening);
    }

    fn run(&mut self) -> InvariantResult {
        while self.now < END && !self.is_complete() {
            let wake_at = self.scheduler.wake_at(self.now).unwrap_or(END);
            if let Some(next) = self
                .event_queue
                .first_entry()
                .filter(|next| next.key().0 <= wake_at)
            {
                let ((time, _), happening) = next.remove_entry();
                self.now = time;
                self.trace_line(|| describe(&happening));
                self.handle_event(happening)?;
            } else {
                self.now = wake_at;
            }
            self.handle_effects()?;
        }
        check_invariant(self.is_complete(), "everything is delivered in the end", || {
            let state = &self.store.current;
            format!("executed {}, parked {:?}", state.executed, state.parked.keys())
        })
    }

    fn is_complete(&self) -> bool {
        let state = &self.store.current;
        self.now >= FAULTS_END && state.executed == self.scenario.last() && state.parked.is_empty()
    }

    fn trace_line(&self, what: impl FnOnce() -> String) {
        if self.prints_trace {
            println!("{:>10.3?} {}", self.now - MonotonicTime(0), what());
        }
    }

    fn handle_event(&mut self, happening: DeliverySimEvent) -> InvariantResult {
        match happening {
            DeliverySimEvent::Event(tenure, _)
            | DeliverySimEvent::Load(tenure, _)
            | DeliverySimEvent::Confirm(tenure, _)
                if tenure != self.incarnation => {}
            DeliverySimEvent::Event(_, event) => {
                if let DeliverySchedulerEvent::AttemptFinished { id, outcomes, .. } = &event {
                    self.checker.on_response(self.now, *id, outcomes);
                }
                self.scheduler.handle(self.now, event);
            }
            DeliverySimEvent::Load(_, mut indexes) => {
                indexes.retain(|index| self.store.current.parked.contains_key(index));
                let operations = indexes
                    .iter()
                    .map(|index| self.scenario.operation(*index).clone());
                self.scheduler
                    .handle(self.now, DeliverySchedulerEvent::Loaded(operations.collect()));
            }
            DeliverySimEvent::Confirm(_, id) => {
                self.store.sync(self.store.unsynced());
                self.scheduler
                    .handle(self.now, DeliverySchedulerEvent::Confirmed(id));
            }
            DeliverySimEvent::Commit(commit) => self.commit = commit,
            DeliverySimEvent::Sync => self.store.sync(self.store.unsynced()),
            DeliverySimEvent::Crash => {
                self.store
                    .sync(self.random.random_range(0..=self.store.unsynced()));
                self.scheduler =
                    DeliveryScheduler::new(self.scenario.config, BATCH_LIMIT, self.store.crash());
                self.checker.crashed(&self.store.current);
                self.incarnation += 1;
                self.last_dispatched = self.store.current.executed;
            }
            DeliverySimEvent::AnyCommand => {
                let command = self.any_command();
                self.command(command);
            }
            DeliverySimEvent::FreeDiskSpace => self.command(ExecutorAdminCommand::Resume),
            DeliverySimEvent::Repair => {
                self.check_other_subjects()?;
                self.soon(DeliverySimEvent::Resume);
            }
            DeliverySimEvent::Resume => {
                self.command(ExecutorAdminCommand::Retry(ParkedOperationSelection::All));
                self.command(ExecutorAdminCommand::Resume);
                self.schedule(self.now + Duration::from_secs(5), DeliverySimEvent::Resume);
            }
        }
        Ok(())
    }

    fn any_command(&mut self) -> ExecutorAdminCommand {
        let any = OperationIndex(self.random.random_range(1..=self.scenario.last().0));
        let parked = self
            .store
            .current
            .parked
            .range(any..)
            .next()
            .map_or(any, |(index, _)| *index);
        let selection = match self.random.random_range(0..4) {
            0 => ParkedOperationSelection::All,
            1 => ParkedOperationSelection::Subject(self.scenario.operation(parked).subject().to_owned()),
            _ => ParkedOperationSelection::Indexes(vec![parked]),
        };
        match self.random.random_range(0..4) {
            0 => ExecutorAdminCommand::Retry(selection),
            1 => ExecutorAdminCommand::Drop(selection),
            2 => ExecutorAdminCommand::Resume,
            _ => ExecutorAdminCommand::Skip(
                self.scheduler
                    .status()
                    .failure
                    .map_or(any, |failure| failure.index),
            ),
        }
    }

    fn command(&mut self, command: ExecutorAdminCommand) {
        self.trace_line(|| format!("{command:?}"));
        self.checker.commanded(&command);
        self.commands += 1;
        self.scheduler.handle(
            self.now,
            DeliverySchedulerEvent::Command(ExecutorCommandId(self.commands), command),
        );
    }

    /// With room for parked operations, only a failing operation blocks its subject.
    fn check_other_subjects(&self) -> InvariantResult {
        let scenario = self.scenario;
        let config = &self.scenario.config;
        if !config.parks() || config.policy.attempts_max.is_some() || self.scheduler.status().is_parking_full
        {
            return Ok(());
        }
        let is_poisoned = |index| scenario.poison(index).is_some();
        let stuck = scenario.operations().find(|operation| {
            let index = operation.index;
            let is_behind = !operation.subject().is_empty() && scenario.predecessors(index).any(is_poisoned);
            let is_done = self.checker.is_executed(index) || self.store.current.settled.contains(&index);
            !is_poisoned(index) && !is_behind && !is_done
        });
        check_invariant(stuck.is_none(), "a failing subject stops no other", || {
            format!("operation {:?}", stuck.map(|operation| operation.index))
        })
    }

    fn committed(&self, from: OperationIndex, count: usize) -> Vec<LogOperation> {
        let indexes = (from.0..=self.commit.0).take(count);
        indexes
            .map(|index| self.scenario.operation(OperationIndex(index)).clone())
            .collect()
    }

    fn handle_effects(&mut self) -> InvariantResult {
        let run = self.committed(self.last_dispatched + 1, usize::MAX);
        if let Some(last) = run.last() {
            self.last_dispatched = last.index;
            self.scheduler
                .handle(self.now, DeliverySchedulerEvent::Committed(run));
        }
        let effects = self.scheduler.effects(self.now);
        for effect in &effects {
            match effect {
                DeliverySchedulerEffect::Notice(notice) => {
                    self.trace_line(|| format!("{notice:?}"));
                    self.checker.notice(notice)?;
                }
                DeliverySchedulerEffect::RecordDeadLetter { operation, .. } => {
                    self.checker.skips(operation.index);
                }
                _ => {}
            }
        }
        if let Some(report) = self.scheduler.report() {
            self.store.take(report.clone());
            let state = &self.store.current;
            self.trace_line(|| format!("executed {}, parked {:?}", state.executed, state.parked.keys()));
            self.checker.report(&report, state)?;
            for (id, _) in report.responses.iter().filter(|(_, outcomes)| outcomes.is_ok()) {
                self.soon(DeliverySimEvent::Confirm(self.incarnation, *id));
            }
        }
        effects
            .into_iter()
            .try_for_each(|effect| self.handle_effect(effect))
    }

    fn handle_effect(&mut self, effect: DeliverySchedulerEffect) -> InvariantResult {
        match effect {
            DeliverySchedulerEffect::Attempt { id, operations, .. } => {
                self.trace_line(|| {
                    let named = operations.iter().map(|it| (it.index.0, it.subject()));
                    format!("{id:?} begins: {:?}", named.collect::<Vec<_>>())
                });
                self.checker
                    .attempt(self.now, id, &operations, &self.store.current)?;
                self.checker.depends_on_durable(&operations, &self.store)?;
                let endpoint = SimDeliveryEndpoint {
                    scenario: self.scenario,
                    now: self.now,
                    is_repaired: self.now >= REPAIR,
                };
                let (outcomes, latency) = endpoint.call(&operations, &mut self.random);
                let random = self.random.random();
                let event = DeliverySchedulerEvent::AttemptFinished { id, outcomes, random };
                self.schedule(
                    self.now + latency,
                    DeliverySimEvent::Event(self.incarnation, event),
                );
            }
            DeliverySchedulerEffect::Load(indexes) => {
                self.soon(DeliverySimEvent::Load(self.incarnation, indexes));
            }
            DeliverySchedulerEffect::LookAhead(from) => {
                let operations = self.committed(from, 6);
                self.checker.looked_at(&operations);
                self.soon(DeliverySimEvent::Event(
                    self.incarnation,
                    DeliverySchedulerEvent::LookedAhead(operations),
                ));
            }
            DeliverySchedulerEffect::RecordDeadLetter { operation, .. } => {
                let is_full = self.now < FAULTS_END && self.random.random_bool(0.03);
                let result = if is_full {
                    self.schedule(
                        FAULTS_END + Duration::from_secs(1),
                        DeliverySimEvent::FreeDiskSpace,
                    );
                    Err(anyhow::anyhow!("the disk is full"))
                } else {
                    Ok(())
                };
                let index = operation.index;
                self.soon(DeliverySimEvent::Event(
                    self.incarnation,
                    DeliverySchedulerEvent::DeadLetterRecorded { index, result },
                ));
            }
            DeliverySchedulerEffect::Notice(_) => {}
        }
        Ok(())
    }
}

fn describe(happening: &DeliverySimEvent) -> String {
    match happening {
        DeliverySimEvent::Event(_, DeliverySchedulerEvent::LookedAhead(operations)) => {
            format!("LookedAhead {:?}", operations.first().map(|first| first.index))
        }
        other => format!("{other:?}"),
    }
}
