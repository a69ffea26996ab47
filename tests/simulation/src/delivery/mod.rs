//! Runs the scheduler of the executors `http` and `exec` against a faulty endpoint. A crash and a failover are the same to it: a new scheduler
//! takes over what is durable.
//!
//! A run has three phases. In the first, everything fails. In the second, only certain operations do, and with parking all other subjects have
//! to be delivered. In the third, the endpoint is repaired, an administrator retries and resumes, and everything has to be done.

mod endpoint;
mod rules;
mod scenario;
mod store;

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_executors::scheduler::{
    DeliveryScheduler, ExecutorAdminCommand, ExecutorCommandId, ParkedOperationSelection, SchedulerEffect,
    SchedulerEvent, SchedulerTakeover,
};
use raftlog_planted::Planted;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::verdict::{Verdict, Violation, demand};
use endpoint::Endpoint;
use rules::Rules;
use scenario::{BATCH_LIMIT, FAULTS_END, Scenario};
use store::Store;

/// A run costs little compared to that of a cluster.
const RUNS_PER_SEED: u64 = 4;
const REPAIR: MonotonicTime = MonotonicTime(240_000_000);
const END: MonotonicTime = MonotonicTime(300_000_000);

/// Runs the scenarios of a seed, and prints the events of one that fails if `prints_story`.
pub fn run_delivery(seed: u64, planted: Planted, prints_story: bool) -> Verdict {
    let run = |stream, prints_story| {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(stream);
        let scenario = Scenario::draw(&mut random, planted);
        let mut run = Run::new(&scenario, random, prints_story);
        run.run().map_err(|Violation { invariant, what }| {
            let what = format!(
                "{what}, at {:?} with {:?}",
                run.now - MonotonicTime(0),
                scenario.config
            );
            Violation { invariant, what }
        })
    };
    let failing = (0..RUNS_PER_SEED).find(|stream| run(*stream, false).is_err());
    failing.map_or(Ok(()), |stream| run(stream, prints_story))
}

#[derive(Debug)]
enum Happening {
    /// For the scheduler of this tenure.
    Event(u64, SchedulerEvent),
    /// The scheduler of this tenure gets the parked operations that it has asked for.
    Load(u64, Vec<OperationIndex>),
    /// The changes of a command become durable, and the scheduler of this tenure hears of it.
    Confirm(u64, ExecutorCommandId),
    Commit(OperationIndex),
    Sync,
    Crash,
    AnyCommand,
    /// A dead letter that cannot be written stops all subjects, until an administrator makes room on the disk and resumes.
    MakeRoom,
    Repair,
    Resume,
}

struct Run<'a> {
    scenario: &'a Scenario,
    random: ChaCha8Rng,
    now: MonotonicTime,
    /// By time and number.
    agenda: BTreeMap<(MonotonicTime, u64), Happening>,
    planned: u64,
    scheduler: DeliveryScheduler,
    tenure: u64,
    commands: u64,
    commit: OperationIndex,
    /// The last operation that the scheduler has got.
    given: OperationIndex,
    store: Store,
    rules: Rules<'a>,
    prints_story: bool,
}

impl<'a> Run<'a> {
    fn new(scenario: &'a Scenario, random: ChaCha8Rng, prints_story: bool) -> Self {
        let takeover = SchedulerTakeover {
            may_park: true,
            ..SchedulerTakeover::default()
        };
        let mut run = Self {
            scenario,
            random,
            now: MonotonicTime(0),
            agenda: BTreeMap::new(),
            planned: 0,
            scheduler: DeliveryScheduler::new(scenario.config, BATCH_LIMIT, takeover),
            tenure: 0,
            commands: 0,
            commit: OperationIndex(0),
            given: OperationIndex(0),
            store: Store::default(),
            rules: Rules::new(scenario),
            prints_story,
        };
        let step = if run.random.random() { 5 } else { 70 };
        let commits = (0..scenario.last().0).step_by(step).chain([scenario.last().0]);
        let faults = (0..scenario.crashes).map(|_| Happening::Crash);
        let faults = faults.chain((0..scenario.commands).map(|_| Happening::AnyCommand));
        for index in commits {
            let time = MonotonicTime(FAULTS_END.0 * index / scenario.last().0 / 4 * 3);
            run.plan(time, Happening::Commit(OperationIndex(index)));
        }
        for happening in faults.chain((0..15).map(|_| Happening::Sync)) {
            let time = MonotonicTime(run.random.random_range(0..FAULTS_END.0));
            run.plan(time, happening);
        }
        run.plan(REPAIR, Happening::Repair);
        run
    }

    fn plan(&mut self, time: MonotonicTime, happening: Happening) {
        self.planned += 1;
        self.agenda.insert((time, self.planned), happening);
    }

    fn soon(&mut self, happening: Happening) {
        let delay = Duration::from_millis(self.random.random_range(0..20));
        self.plan(self.now + delay, happening);
    }

    fn run(&mut self) -> Verdict {
        while self.now < END && !self.is_complete() {
            let wake_at = self.scheduler.wake_at(self.now).unwrap_or(END);
            if let Some(next) = self.agenda.first_entry().filter(|next| next.key().0 <= wake_at) {
                let ((time, _), happening) = next.remove_entry();
                self.now = time;
                self.tell(|| describe(&happening));
                self.happen(happening)?;
            } else {
                self.now = wake_at;
            }
            self.carry_out()?;
        }
        demand(self.is_complete(), "everything is delivered in the end", || {
            let state = &self.store.current;
            format!("executed {}, parked {:?}", state.executed, state.parked.keys())
        })
    }

    fn is_complete(&self) -> bool {
        let state = &self.store.current;
        self.now >= FAULTS_END && state.executed == self.scenario.last() && state.parked.is_empty()
    }

    fn tell(&self, what: impl FnOnce() -> String) {
        if self.prints_story {
            println!("{:>10.3?} {}", self.now - MonotonicTime(0), what());
        }
    }

    fn happen(&mut self, happening: Happening) -> Verdict {
        match happening {
            Happening::Event(tenure, _) | Happening::Load(tenure, _) | Happening::Confirm(tenure, _)
                if tenure != self.tenure => {}
            Happening::Event(_, event) => {
                if let SchedulerEvent::AttemptFinished { id, outcomes, .. } = &event {
                    self.rules.answered(self.now, *id, outcomes);
                }
                self.scheduler.handle(self.now, event);
            }
            Happening::Load(_, mut indexes) => {
                indexes.retain(|index| self.store.current.parked.contains_key(index));
                let operations = indexes
                    .iter()
                    .map(|index| self.scenario.operation(*index).clone());
                self.scheduler
                    .handle(self.now, SchedulerEvent::Loaded(operations.collect()));
            }
            Happening::Confirm(_, id) => {
                self.store.sync(self.store.unsynced());
                self.scheduler.handle(self.now, SchedulerEvent::Confirmed(id));
            }
            Happening::Commit(commit) => self.commit = commit,
            Happening::Sync => self.store.sync(self.store.unsynced()),
            Happening::Crash => {
                self.store
                    .sync(self.random.random_range(0..=self.store.unsynced()));
                self.scheduler =
                    DeliveryScheduler::new(self.scenario.config, BATCH_LIMIT, self.store.crash());
                self.rules.crashed(&self.store.current);
                self.tenure += 1;
                self.given = self.store.current.executed;
            }
            Happening::AnyCommand => {
                let command = self.any_command();
                self.command(command);
            }
            Happening::MakeRoom => self.command(ExecutorAdminCommand::Resume),
            Happening::Repair => {
                self.check_other_subjects()?;
                self.soon(Happening::Resume);
            }
            Happening::Resume => {
                self.command(ExecutorAdminCommand::Retry(ParkedOperationSelection::All));
                self.command(ExecutorAdminCommand::Resume);
                self.plan(self.now + Duration::from_secs(5), Happening::Resume);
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
        self.tell(|| format!("{command:?}"));
        self.rules.commanded(&command);
        self.commands += 1;
        self.scheduler.handle(
            self.now,
            SchedulerEvent::Command(ExecutorCommandId(self.commands), command),
        );
    }

    /// With room for parked operations, only a failing operation holds up its subject.
    fn check_other_subjects(&self) -> Verdict {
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
            let is_done = self.rules.is_executed(index) || self.store.current.settled.contains(&index);
            !is_poisoned(index) && !is_behind && !is_done
        });
        demand(stuck.is_none(), "a failing subject stops no other", || {
            format!("operation {:?}", stuck.map(|operation| operation.index))
        })
    }

    fn committed(&self, from: OperationIndex, count: usize) -> Vec<LogOperation> {
        let indexes = (from.0..=self.commit.0).take(count);
        indexes
            .map(|index| self.scenario.operation(OperationIndex(index)).clone())
            .collect()
    }

    fn carry_out(&mut self) -> Verdict {
        let run = self.committed(self.given + 1, usize::MAX);
        if let Some(last) = run.last() {
            self.given = last.index;
            self.scheduler.handle(self.now, SchedulerEvent::Committed(run));
        }
        let effects = self.scheduler.effects(self.now);
        for effect in &effects {
            match effect {
                SchedulerEffect::Notice(notice) => {
                    self.tell(|| format!("{notice:?}"));
                    self.rules.notice(notice)?;
                }
                SchedulerEffect::RecordDeadLetter { operation, .. } => self.rules.skips(operation.index),
                _ => {}
            }
        }
        if let Some(report) = self.scheduler.report() {
            self.store.take(report.clone());
            let state = &self.store.current;
            self.tell(|| format!("executed {}, parked {:?}", state.executed, state.parked.keys()));
            self.rules.report(&report, state)?;
            for (id, _) in report.responses.iter().filter(|(_, outcomes)| outcomes.is_ok()) {
                self.soon(Happening::Confirm(self.tenure, *id));
            }
        }
        effects.into_iter().try_for_each(|effect| self.act(effect))
    }

    fn act(&mut self, effect: SchedulerEffect) -> Verdict {
        match effect {
            SchedulerEffect::Attempt { id, operations, .. } => {
                self.tell(|| {
                    let named = operations.iter().map(|it| (it.index.0, it.subject()));
                    format!("{id:?} begins: {:?}", named.collect::<Vec<_>>())
                });
                self.rules
                    .attempt(self.now, id, &operations, &self.store.current)?;
                self.rules.depends_on_durable(&operations, &self.store)?;
                let endpoint = Endpoint {
                    scenario: self.scenario,
                    now: self.now,
                    is_repaired: self.now >= REPAIR,
                };
                let (outcomes, latency) = endpoint.call(&operations, &mut self.random);
                let random = self.random.random();
                let event = SchedulerEvent::AttemptFinished { id, outcomes, random };
                self.plan(self.now + latency, Happening::Event(self.tenure, event));
            }
            SchedulerEffect::Load(indexes) => self.soon(Happening::Load(self.tenure, indexes)),
            SchedulerEffect::LookAhead(from) => {
                let operations = self.committed(from, 6);
                self.rules.looked_at(&operations);
                self.soon(Happening::Event(
                    self.tenure,
                    SchedulerEvent::LookedAhead(operations),
                ));
            }
            SchedulerEffect::RecordDeadLetter { operation, .. } => {
                let is_full = self.now < FAULTS_END && self.random.random_bool(0.03);
                let result = if is_full {
                    self.plan(FAULTS_END + Duration::from_secs(1), Happening::MakeRoom);
                    Err(anyhow::anyhow!("the disk is full"))
                } else {
                    Ok(())
                };
                let index = operation.index;
                self.soon(Happening::Event(
                    self.tenure,
                    SchedulerEvent::DeadLetterRecorded { index, result },
                ));
            }
            SchedulerEffect::Notice(_) => {}
        }
        Ok(())
    }
}

fn describe(happening: &Happening) -> String {
    match happening {
        Happening::Event(_, SchedulerEvent::LookedAhead(operations)) => {
            format!("LookedAhead {:?}", operations.first().map(|first| first.index))
        }
        other => format!("{other:?}"),
    }
}
