//! Runs the core of consumers without a cluster, so that a run is cheap, and reads can be far worse than those of a replicator.
//!
//! A run has three phases. In the first, everything fails. In the second, everything has to be delivered. In the third, nobody calls, and
//! the core has to become idle. In most runs, a [service](super::service) works for one of the consumers. Some of those runs have slow
//! deployments between the first two phases, in which little happens for long enough that entries are removed from the filter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_consumer_model::calls::Request;
use raftlog_consumers::{
    ConsumerLimits, ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, weight,
};
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::ReplicatedKvTableDelta;
use raftlog_proto::v1::{ConsumerTags, LoggedOperation};
use raftlog_replicate_log::ConsumersControl;
use raftlog_replicate_log::proposal::{
    LogEnd, ProposalAnswer, ProposalId, ProposalOutcome, ReplicatorProposal,
};
use raftlog_time::{MonotonicTime, UnixMicros};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::clients::SimConsumerCall;
use super::management::{self, ConsumerSimScenario};
use super::server::checkpoint_of;
use super::service::{SimWorkerDeployment, SimWorkerDeploymentRevision};
use super::subjects::{DECLARED_TAGS, MATCHING_TAGS, OTHER_TAGS};
use super::workers::ENTRY_STAYS_FOR;
use super::{ConsumerCoreWithOracle, ConsumerSimWorld, decode, filters, groups, limits};
use crate::coverage::SimCoverage;
use crate::violation::{InvariantResult, InvariantViolation, check_invariant};

const FAULTS_END: MonotonicTime = MonotonicTime(30_000_000);
/// The last faults and commands take effect within this time.
const SETTLING: Duration = Duration::from_secs(2);
/// After the faults, everything has to be delivered within this time.
const DELIVERY_MAX: Duration = Duration::from_secs(270);
/// Longer than a slow pull of a pod that has ended, its leases, and a few reviews of the workers.
const REMOVAL_MARGIN: Duration = Duration::from_secs(90);
/// The log time at the beginning. It is far from the replicators' wall clocks, which must not end a wait.
const LOG_BEGINS: UnixMicros = UnixMicros(1 << 50);
/// In managed runs, the clocks of leaders differ by up to this much.
const SKEW_MILLISECONDS_MAX: u64 = 3_000;
/// Longer than any timer of the core.
const IDLE_PERIOD: Duration = Duration::from_secs(70);

/// How often clients call.
#[derive(Debug, Clone, Copy)]
struct SimConsumerCallRate {
    turn_milliseconds_max: u64,
    /// How long the pulls of the service wait after the faults.
    wait_milliseconds: u64,
}

impl SimConsumerCallRate {
    const FAST: Self = Self {
        turn_milliseconds_max: 150,
        wait_milliseconds: 300,
    };
    const SLOW: Self = Self {
        turn_milliseconds_max: 60_000,
        wait_milliseconds: 40_000,
    };
}

/// Runs the scenario of a seed. If it fails, prints its events if `prints_trace`.
pub fn run_consumers(seed: u64, prints_story: bool) -> Result<SimCoverage, InvariantViolation> {
    run_scenario(seed, ConsumerSimScenario::Plain, prints_story)
}

/// Like [`run_consumers`], with delays, pauses, redeliveries and queries about subjects.
pub fn run_managed_consumers(seed: u64, prints_story: bool) -> Result<SimCoverage, InvariantViolation> {
    run_scenario(seed, ConsumerSimScenario::Managed, prints_story)
}

/// Like [`run_consumers`], with `max_leases`, `max_rate` and postponements.
pub fn run_limited_consumers(seed: u64, prints_story: bool) -> Result<SimCoverage, InvariantViolation> {
    run_scenario(seed, ConsumerSimScenario::Limited, prints_story)
}

/// One of those scenarios with tiny shares and checkpoints, so that queues become dormant, and rounds are interrupted.
pub fn run_pooled_consumers(seed: u64, prints_story: bool) -> Result<SimCoverage, InvariantViolation> {
    complete_run(
        || ConsumerSimRun::new(seed, any_scenario(seed)).with_pool(),
        prints_story,
    )
}

/// One of those scenarios, with or without the pool, in which all consumers have tags that half of the operations match.
pub fn run_tagged_consumers(seed: u64, prints_story: bool) -> Result<SimCoverage, InvariantViolation> {
    let begin = || {
        let mut run = ConsumerSimRun::new(seed, any_scenario(seed));
        run.has_tags = true;
        if seed.is_multiple_of(2) {
            run
        } else {
            run.with_pool()
        }
    };
    complete_run(begin, prints_story)
}

/// A scenario that the seed chooses, with or without the pool, in which consumers have groups.
pub fn run_grouped_consumers(seed: u64, prints_story: bool) -> Result<SimCoverage, InvariantViolation> {
    let begin = || {
        let mut run = ConsumerSimRun::new(seed, any_scenario(seed));
        run.world.clients.has_groups = true;
        run.subjects = 20;
        if seed.is_multiple_of(2) {
            run
        } else {
            run.with_pool()
        }
    };
    complete_run(begin, prints_story)
}

fn any_scenario(seed: u64) -> ConsumerSimScenario {
    match seed % 3 {
        0 => ConsumerSimScenario::Plain,
        1 => ConsumerSimScenario::Managed,
        _ => ConsumerSimScenario::Limited,
    }
}

fn run_scenario(
    seed: u64,
    scenario: ConsumerSimScenario,
    prints_story: bool,
) -> Result<SimCoverage, InvariantViolation> {
    complete_run(|| ConsumerSimRun::new(seed, scenario), prints_story)
}

fn complete_run(
    begin: impl Fn() -> ConsumerSimRun,
    prints_story: bool,
) -> Result<SimCoverage, InvariantViolation> {
    let run = |prints_story| {
        let mut run = begin();
        run.world.prints_trace = prints_story;
        run.run().map_err(|InvariantViolation { invariant, what }| {
            let what = format!(
                "{what}, at {:?} with {:?}",
                run.now - MonotonicTime(0),
                run.limits
            );
            InvariantViolation { invariant, what }
        })?;
        Ok(run.world.coverage)
    };
    run(false).or_else(|_: InvariantViolation| run(prints_story))
}

#[derive(Debug)]
enum ConsumerSimEvent {
    Turn,
    Append,
    /// The replicator learns the commit index.
    LearnCommit,
    /// The result of a read, for the core of the process with this number.
    Found(u64, ConsumerReadRequest, ConsumerReadResult),
    /// The checkpoint that the node has is committed.
    Commit(u64),
    /// A control message for the core in this epoch.
    Control(u64, ConsumersControl),
    Committed(ProposalId),
    Fault,
    /// A pod of the service is replaced.
    Deploy,
    Begin(u64),
}

struct ConsumerSimRun {
    world: ConsumerSimWorld,
    server: ConsumerCoreWithOracle,
    limits: ConsumerLimits,
    subjects: u32,
    read_milliseconds_max: u64,
    fault_milliseconds_max: u64,
    pace: SimConsumerCallRate,
    drops_history: bool,
    has_tags: bool,
    /// The probability that a scan is a survey if it may be. `None` in runs without surveys.
    survey_probability: Option<f64>,
    /// The process was asked to stop.
    is_stopping: bool,
    now: MonotonicTime,
    /// The leader's clock is ahead by this much.
    skew: Duration,
    /// The scheduled events, by time and then in the order of scheduling.
    event_queue: BTreeMap<(MonotonicTime, u64), ConsumerSimEvent>,
    scheduled: u64,
    /// The oldest operation that is kept.
    first: OperationIndex,
    /// The commit index that the replicator knows.
    commit: OperationIndex,
    process: u64,
    epoch: u64,
    uncommitted: Option<ReplicatorProposal>,
}

impl ConsumerSimRun {
    fn new(seed: u64, scenario: ConsumerSimScenario) -> Self {
        let mut world = ConsumerSimWorld::new(ChaCha8Rng::seed_from_u64(seed), ["s0", "s2", "s1"]);
        world.clients.scenario = scenario;
        let limits = ConsumerLimits {
            queues_max: world.clients.one_of(&[2, 12, 10_000, 10_000]),
            cache_bytes: world.clients.one_of(&[0, 3_000, 30_000, 30_000, 8 << 20]),
            ..ConsumerLimits::default()
        };
        let has_service = !world.clients.goes_wrong(4);
        world.service = has_service.then(|| SimWorkerDeployment::new(&mut world.clients));
        let mut run = Self {
            server: ConsumerCoreWithOracle::new(limits, &mut world),
            limits,
            subjects: world.clients.one_of(&[1, 4, 20, 20]),
            read_milliseconds_max: world.clients.one_of(&[0, 20, 20, 1_500]),
            // A queue becomes a suspect only if a leader stays for several timeouts of leases.
            fault_milliseconds_max: world.clients.one_of(&[3_000, 3_000, 15_000]),
            pace: SimConsumerCallRate::FAST,
            drops_history: world.clients.goes_wrong(3),
            has_tags: false,
            survey_probability: (seed % 4 >= 2).then_some(0.5),
            is_stopping: false,
            world,
            now: MonotonicTime(0),
            skew: Duration::ZERO,
            event_queue: BTreeMap::new(),
            scheduled: 0,
            first: OperationIndex(1),
            commit: OperationIndex(0),
            process: 0,
            epoch: 0,
            uncommitted: None,
        };
        for event in [
            ConsumerSimEvent::Begin(0),
            ConsumerSimEvent::Turn,
            ConsumerSimEvent::Append,
            ConsumerSimEvent::Fault,
            ConsumerSimEvent::Deploy,
        ] {
            run.schedule(0, event);
        }
        run
    }

    fn with_pool(mut self) -> Self {
        let clients = &mut self.world.clients;
        clients.has_queue_pool = true;
        self.limits.queues_max = clients.one_of(&[2, 3, 4, 8]);
        self.limits.pool_size = clients.one_of(&[5, 100, 100]);
        self.limits.round_part_bytes = clients.one_of(&[1, 1, 100]);
        self.subjects = 20;
        self.server = ConsumerCoreWithOracle::new(self.limits, &mut self.world);
        self
    }

    fn is_managed(&self) -> bool {
        self.world.clients.scenario == ConsumerSimScenario::Managed
    }

    fn is_limited(&self) -> bool {
        self.world.clients.scenario == ConsumerSimScenario::Limited
    }

    fn schedule(&mut self, milliseconds_max: u64, event: ConsumerSimEvent) {
        self.scheduled += 1;
        let time = self.now + self.world.clients.span(milliseconds_max);
        self.event_queue.insert((time, self.scheduled), event);
    }

    fn run(&mut self) -> InvariantResult {
        self.run_until(FAULTS_END)?;
        self.world.clients.is_fault_free = true;
        self.read_milliseconds_max = self.read_milliseconds_max.min(20);
        self.run_until(self.now + SETTLING)?;
        self.schedule(
            0,
            ConsumerSimEvent::Control(self.epoch, ConsumersControl::Full(false)),
        );
        if self.world.service.is_some() {
            self.deploy_last_version()?;
        }
        let end = self.now + DELIVERY_MAX;
        while self.now < end && self.world.is_delivered().is_err() {
            self.run_until(self.now + Duration::from_secs(1))?;
        }
        self.world.is_delivered()?;
        if self.drops_history {
            // The position may still be before a gap without matches, which the owner has yet to hear of.
            self.run_until(self.now + SETTLING + SETTLING)?;
        }
        self.cancel_turn();
        self.world.service = None;
        self.run_until(self.now + IDLE_PERIOD)?;
        let planned = self.scheduled;
        self.run_until(self.now + IDLE_PERIOD)?;
        check_invariant(
            self.scheduled == planned && !self.server.has_calls(),
            "without clients, consumers neither read nor write",
            || format!("{} events: {:?}", self.scheduled - planned, self.server),
        )
    }

    /// Leaves the service with new pods that take everything that its consumer has.
    fn deploy_last_version(&mut self) -> InvariantResult {
        let mut version = SimWorkerDeploymentRevision::TAKING_ALL;
        if self.world.clients.random.random_ratio(1, 3) {
            version = SimWorkerDeploymentRevision::any(&mut self.world.clients);
            self.deploy_slowly(version)?;
        }
        self.roll_out(version);
        self.run_until(self.now + SETTLING)
    }

    /// Changes versions and leaders a few times, minutes apart. Then the filter and the delay have to follow the last version.
    fn deploy_slowly(&mut self, last: SimWorkerDeploymentRevision) -> InvariantResult {
        self.set_pace(SimConsumerCallRate::SLOW);
        for _ in 0..2 {
            self.append();
            match self.world.clients.random.random_range(0..5) {
                0 => self.fail_over()?,
                1 => self.control(ConsumersControl::Handover)?,
                2 => self.stop(),
                _ => {}
            }
            self.poll()?;
            self.roll_one();
            let pause = self.world.clients.span(800_000);
            self.run_until(self.now + SETTLING + pause)?;
        }
        self.append();
        self.roll_out(last);
        self.run_until(self.now + ENTRY_STAYS_FOR + REMOVAL_MARGIN)?;
        self.set_pace(SimConsumerCallRate::FAST);
        self.check_filter(last)?;
        self.check_delay(last)
    }

    /// Checks that the committed delay is that of the only version of the service.
    fn check_delay(&self, version: SimWorkerDeploymentRevision) -> InvariantResult {
        let (Some(service), Some(declared)) = (&self.world.service, version.delay_milliseconds) else {
            return Ok(());
        };
        let consumers = decode(self.world.table())?;
        let stored = consumers.get(service.consumer);
        check_invariant(
            stored.is_some_and(|stored| stored.settings.to_wire().delay_milliseconds() == declared),
            "the delay of the only version applies in the end",
            || format!("{stored:?} instead of {declared} ms"),
        )
    }

    /// Checks that the committed filter selects just what the only version of the service has declared.
    fn check_filter(&self, version: SimWorkerDeploymentRevision) -> InvariantResult {
        let (Some(service), Some(declared)) = (&self.world.service, version.filter()) else {
            return Ok(());
        };
        let consumers = decode(self.world.table())?;
        let stored = consumers.get(service.consumer);
        let filter = stored.and_then(|stored| stored.settings.to_wire().filter);
        check_invariant(
            filter.is_some_and(|filter| {
                filters::covers(&filter, &declared) && filters::covers(&declared, &filter)
            }),
            "the entries that no worker has are removed in the end",
            || format!("{stored:?} instead of {declared:?}"),
        )
    }

    fn roll_out(&mut self, version: SimWorkerDeploymentRevision) {
        if let Some(service) = &mut self.world.service {
            service.roll_out(self.now, version, &mut self.world.clients);
        }
    }

    fn roll_one(&mut self) {
        if let Some(service) = &mut self.world.service {
            service.roll_one(self.now, &mut self.world.clients);
        }
    }

    fn set_pace(&mut self, pace: SimConsumerCallRate) {
        self.pace = pace;
        self.cancel_turn();
        self.schedule(0, ConsumerSimEvent::Turn);
    }

    fn cancel_turn(&mut self) {
        self.event_queue
            .retain(|_, event| !matches!(event, ConsumerSimEvent::Turn));
    }

    fn run_until(&mut self, end: MonotonicTime) -> InvariantResult {
        while self.now < end {
            let of_service = self
                .world
                .service
                .as_ref()
                .map_or(MonotonicTime::NEVER, SimWorkerDeployment::deadline);
            let deadline = self.server.core().deadline().min(of_service).min(end);
            if let Some(next) = self
                .event_queue
                .first_entry()
                .filter(|next| next.key().0 <= deadline)
            {
                let ((time, _), event) = next.remove_entry();
                self.now = time;
                self.handle_event(event)?;
                self.poll()?;
            } else if deadline == of_service {
                self.now = deadline;
                self.run_service()?;
            } else {
                self.now = deadline;
                self.poll()?;
            }
        }
        Ok(())
    }

    fn run_service(&mut self) -> InvariantResult {
        let ConsumerSimWorld {
            service: Some(service),
            clients,
            coverage,
            ..
        } = &mut self.world
        else {
            return Ok(());
        };
        let errands = service.act(self.now, self.pace.wait_milliseconds, clients, coverage);
        self.call(errands)
    }

    fn call(&mut self, errands: Vec<SimConsumerCall>) -> InvariantResult {
        let range = [self.first, self.world.log.last()];
        for mut errand in errands {
            if self.is_limited() {
                limits::postpone_some(&mut errand.request, &mut self.world.clients);
            }
            if let Request::Declare(declaration) = &mut errand.request
                && self.has_tags
            {
                let alternatives = DECLARED_TAGS.map(str::to_owned).into();
                declaration.settings.get_or_insert_default().tags = Some(ConsumerTags { alternatives });
            }
            self.server.call(self.now, errand, range, &mut self.world)?;
            self.poll()?;
        }
        Ok(())
    }

    fn handle_event(&mut self, event: ConsumerSimEvent) -> InvariantResult {
        match event {
            ConsumerSimEvent::Turn => {
                self.schedule(self.pace.turn_milliseconds_max, ConsumerSimEvent::Turn);
                let commit = self.world.log.last();
                let errands = self
                    .world
                    .clients
                    .turn(self.now, commit, &mut self.world.coverage);
                self.call(errands)?;
                if self.is_managed() || self.is_limited() {
                    self.send_management_calls()?;
                }
            }
            ConsumerSimEvent::Append | ConsumerSimEvent::Fault | ConsumerSimEvent::Deploy
                if self.world.clients.is_fault_free => {}
            ConsumerSimEvent::Deploy => {
                self.schedule(8_000, ConsumerSimEvent::Deploy);
                self.roll_one();
            }
            ConsumerSimEvent::Append => self.append(),
            ConsumerSimEvent::LearnCommit => self.commit = self.world.log.last(),
            ConsumerSimEvent::Found(process, read, found) if process == self.process => {
                self.server.found(self.now, &read, found, &mut self.world);
            }
            ConsumerSimEvent::Commit(epoch) if epoch == self.epoch => self.commit_checkpoint()?,
            ConsumerSimEvent::Control(epoch, control) if epoch == self.epoch => self.control(control)?,
            ConsumerSimEvent::Committed(id) if id.epoch == self.epoch => {
                let answer = ProposalAnswer {
                    id,
                    outcome: ProposalOutcome::Committed,
                    log_end: LogEnd::default(),
                };
                self.server.answered(self.now, &answer, &self.world);
            }
            ConsumerSimEvent::Begin(epoch) if epoch == self.epoch => {
                if self.is_managed() {
                    self.skew = self.world.clients.span(SKEW_MILLISECONDS_MAX);
                }
                let all = ReplicatedKvTableDelta(self.world.table().to_changes().collect());
                self.control(ConsumersControl::Load(Arc::new(all)))?;
                self.send_log_time()?;
                self.control(ConsumersControl::Begin(epoch))?;
            }
            ConsumerSimEvent::Fault => self.fault()?,
            ConsumerSimEvent::Found(..)
            | ConsumerSimEvent::Commit(_)
            | ConsumerSimEvent::Control(..)
            | ConsumerSimEvent::Committed(_)
            | ConsumerSimEvent::Begin(_) => {}
        }
        Ok(())
    }

    fn send_management_calls(&mut self) -> InvariantResult {
        self.send_log_time()?;
        self.poll()?;
        let errands = management::turn(self.server.core(), &mut self.world);
        self.call(errands)
    }

    /// The log time. It may be before the reports of an earlier leader, but never before an operation.
    fn log_time(&self) -> UnixMicros {
        let clock = LOG_BEGINS + self.skew + (self.now - MonotonicTime(0));
        clock.max(self.world.log.last_time())
    }

    fn append(&mut self) {
        let time = if self.is_managed() {
            self.log_time()
        } else {
            UnixMicros(0)
        };
        for _ in 0..self.world.clients.one_of(&[1, 1, 5, 80]) {
            let number = self.world.clients.random.random_range(0..self.subjects);
            let numbered = if self.world.clients.has_groups {
                groups::subject(number)
            } else {
                format!("s{number}")
            };
            let subject = self
                .world
                .clients
                .one_of(&["", "$x", "s0", &numbered, &numbered, &numbered, &numbered]);
            self.world.log.push_at(subject, time);
            if self.has_tags {
                let tags = self
                    .world
                    .clients
                    .one_of([MATCHING_TAGS, OTHER_TAGS].as_flattened());
                self.world.log.tag_last(tags);
            }
        }
        self.schedule(50, ConsumerSimEvent::LearnCommit);
        self.schedule(2_000, ConsumerSimEvent::Append);
    }

    fn fault(&mut self) -> InvariantResult {
        self.schedule(self.fault_milliseconds_max, ConsumerSimEvent::Fault);
        match self.world.clients.random.random_range(0..12) {
            0 | 1 => self.fail_over(),
            2 => self.control(ConsumersControl::Handover),
            3 => self.control(ConsumersControl::Full(true)),
            // Operations that were gone may appear again, with a member that has them.
            4..7 if self.drops_history => {
                self.server.snapshot_taken(self.commit);
                self.first = OperationIndex(self.world.clients.random.random_range(1..=self.commit.0 + 1));
                Ok(())
            }
            7 => {
                self.stop();
                Ok(())
            }
            8 => self.send_log_time(),
            _ => self.control(ConsumersControl::Full(false)),
        }
    }

    fn stop(&mut self) {
        self.is_stopping = true;
        self.server.stop(self.now, &self.world);
    }

    fn send_log_time(&mut self) -> InvariantResult {
        self.control(ConsumersControl::LogTime(self.log_time()))
    }

    fn control(&mut self, control: ConsumersControl) -> InvariantResult {
        self.server.control(self.now, control, &mut self.world)
    }

    fn commit_checkpoint(&mut self) -> InvariantResult {
        let Some(proposal) = self.uncommitted.take() else {
            return Ok(());
        };
        let checkpoint = checkpoint_of(&proposal);
        self.world.commit(&checkpoint.changes)?;
        if checkpoint.is_last && !self.is_stopping {
            return self.fail_over();
        }
        self.schedule(20, ConsumerSimEvent::Committed(proposal.id()));
        Ok(())
    }

    /// Ends the epoch, and sometimes the process. The next leader may still commit the last checkpoint.
    fn fail_over(&mut self) -> InvariantResult {
        if let Some(proposal) = self
            .uncommitted
            .take()
            .filter(|_| self.world.clients.goes_wrong(2))
        {
            self.world.commit(&checkpoint_of(&proposal).changes)?;
        }
        self.epoch += 1;
        self.schedule(300, ConsumerSimEvent::Begin(self.epoch));
        if self.is_stopping || self.world.clients.goes_wrong(2) {
            self.is_stopping = false;
            self.process += 1;
            self.server = ConsumerCoreWithOracle::new(self.limits, &mut self.world);
        }
        self.control(ConsumersControl::End)
    }

    fn poll(&mut self) -> InvariantResult {
        if let Some(checkpoint) = self.server.poll(self.now, self.commit, &mut self.world)? {
            let earlier = self.uncommitted.replace(checkpoint);
            check_invariant(
                earlier.is_none(),
                "one checkpoint is uncommitted at a time",
                || format!("{earlier:?}"),
            )?;
            let takes = if self.world.clients.goes_wrong(10) {
                1_000
            } else {
                50
            };
            self.schedule(takes, ConsumerSimEvent::Commit(self.epoch));
        }
        for read in self.server.take_reads(self.commit, &self.world) {
            let found = self.read(&read);
            self.schedule(
                self.read_milliseconds_max,
                ConsumerSimEvent::Found(self.process, read, found),
            );
        }
        if self.server.core().has_stopped() {
            self.server.check_stop(&mut self.world)?;
            self.fail_over()?;
        }
        Ok(())
    }

    fn read(&mut self, read: &ConsumerReadRequest) -> ConsumerReadResult {
        if self.world.clients.goes_wrong(40) {
            return ConsumerReadResult::Failed;
        } else if read.from < self.first {
            return ConsumerReadResult::Gone { first: self.first };
        } else if let ConsumerReadPurpose::Count(_) = read.purpose {
            return ConsumerReadResult::Count(self.world.log.count(read, self.commit));
        } else if let ConsumerReadPurpose::CountDue(_, due_through) = read.purpose {
            return self.world.log.count_due(read, due_through, self.commit);
        }
        let mut through = read.to.unwrap_or(self.commit);
        if self.world.clients.goes_wrong(5) {
            through = OperationIndex(self.world.clients.random.random_range(read.from.0..=through.0));
        }
        if let Some(depth) = read.survey_depth
            && let Some(probability) = self.survey_probability
            && self.world.clients.random.random_bool(probability)
        {
            let is_abandoned = self.world.clients.goes_wrong(8);
            let groups = (!is_abandoned).then(|| self.world.log.survey(read, depth, through));
            return ConsumerReadResult::Survey { groups, through };
        }
        let mut operations = Vec::new();
        let mut bytes = 0;
        for index in read.from.through(through) {
            let subject = self.world.log.of(index.0);
            if self.world.log.is_selected(read, index) {
                let operation = LoggedOperation {
                    index: index.0,
                    subject: subject.to_string(),
                    time_micros: self.world.log.time_of(index.0).0,
                    ..Default::default()
                };
                bytes += weight(&operation);
                operations.push(operation);
            }
            if bytes >= read.bytes_max {
                return ConsumerReadResult::Operations {
                    operations,
                    through: index,
                };
            }
        }
        ConsumerReadResult::Operations { operations, through }
    }
}
