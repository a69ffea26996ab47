//! The rules of delivery, checked from outside the scheduler.

use std::collections::{BTreeMap, BTreeSet};

use raftlog_delivery::{DeliveryAttemptOutcomes, DeliveryFailureKind};
use raftlog_executors::scheduler::{
    DeliveryAttemptId, DeliveryProgressReport, DeliverySchedulerNotice, ExecutorAdminCommand, OnFailure,
    ParkedState, SchedulerParkingChange,
};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;

use super::scenario::{BATCH_LIMIT, DeliverySimScenario, PoisonMessageKind};
use super::store::{SimParkingState, SimParkingStore};
use crate::violation::{InvariantResult, check_invariant};

#[derive(Debug)]
pub(super) struct DeliveryChecker<'a> {
    scenario: &'a DeliverySimScenario,
    /// For each operation that the endpoint has executed: the number of its last execution.
    executions: BTreeMap<OperationIndex, u64>,
    execution_count: u64,
    /// Operations that a scheduler has reported as executed, dropped or skipped.
    done: BTreeSet<OperationIndex>,
    incarnation: ObservedDeliveryScheduler<'a>,
}

/// The observed state of the current scheduler.
#[derive(Debug, Default)]
struct ObservedDeliveryScheduler<'a> {
    running: BTreeMap<DeliveryAttemptId, Vec<OperationIndex>>,
    /// The last operation of each subject that it has reported as executed.
    last_executed: BTreeMap<&'a str, OperationIndex>,
    not_before: BTreeMap<OperationIndex, MonotonicTime>,
    /// Operations beyond the window that it has seen.
    looked_at: BTreeSet<OperationIndex>,
    /// Operations without a subject that it has set aside.
    alone: BTreeSet<OperationIndex>,
    is_stopped: bool,
    evidence: EndpointOutageDetectionModel,
}

/// Distinguishes the failures of an operation from an outage. Attempts are numbered in the order in which they begin.
#[derive(Debug, Default)]
struct EndpointOutageDetectionModel {
    attempts: u64,
    /// The latest attempt that has executed something.
    succeeded: u64,
    /// The number of each running attempt, and `succeeded` at its beginning.
    running: BTreeMap<DeliveryAttemptId, (u64, u64)>,
    /// `attempts` at the last failure of each operation.
    failed: BTreeMap<OperationIndex, u64>,
    /// Operations between whose last two failed attempts another attempt has begun and succeeded.
    fail_alone: BTreeSet<OperationIndex>,
}

impl EndpointOutageDetectionModel {
    fn attempt(&mut self, id: DeliveryAttemptId) {
        self.attempts += 1;
        self.running.insert(id, (self.attempts, self.succeeded));
    }

    fn on_response(
        &mut self,
        id: DeliveryAttemptId,
        indexes: &[OperationIndex],
        response: &DeliveryAttemptOutcomes,
    ) {
        let (number, succeeded_before) = self.running.remove(&id).expect("the attempt runs");
        for (position, &index) in indexes.iter().enumerate() {
            self.fail_alone.remove(&index);
            match response.of(position) {
                Some(Ok(_)) => self.succeeded = self.succeeded.max(number),
                Some(Err(_)) => {
                    let before = self.failed.insert(index, self.attempts);
                    if before.is_some_and(|before| before < succeeded_before) {
                        self.fail_alone.insert(index);
                    }
                }
                None => {}
            }
        }
    }
}

impl<'a> DeliveryChecker<'a> {
    pub(super) fn new(scenario: &'a DeliverySimScenario) -> Self {
        Self {
            scenario,
            executions: BTreeMap::new(),
            execution_count: 0,
            done: BTreeSet::new(),
            incarnation: ObservedDeliveryScheduler::default(),
        }
    }

    pub(super) fn crashed(&mut self, state: &SimParkingState) {
        self.incarnation = ObservedDeliveryScheduler::default();
        let alone = state.parked.values().filter(|entry| entry.subject.is_empty());
        self.incarnation.alone.extend(alone.map(|entry| entry.index));
    }

    pub(super) fn looked_at(&mut self, operations: &[LogOperation]) {
        self.incarnation
            .looked_at
            .extend(operations.iter().map(|operation| operation.index));
    }

    pub(super) fn commanded(&mut self, command: &ExecutorAdminCommand) {
        self.incarnation.not_before.clear();
        self.incarnation.is_stopped &= !matches!(
            command,
            ExecutorAdminCommand::Resume | ExecutorAdminCommand::Skip(_)
        );
    }

    /// The subject within which the operation has to keep its order.
    fn subject(&self, index: OperationIndex) -> Option<&'a str> {
        (!self.incarnation.alone.contains(&index)).then(|| self.scenario.operation(index).subject())
    }

    /// The earlier operations that have to be done first.
    fn predecessors(&self, index: OperationIndex) -> impl Iterator<Item = OperationIndex> {
        let is_ordered = move |earlier: &_| self.subject(index).is_some() && self.subject(*earlier).is_some();
        self.scenario.predecessors(index).filter(is_ordered)
    }

    pub(super) fn attempt(
        &mut self,
        now: MonotonicTime,
        id: DeliveryAttemptId,
        operations: &[LogOperation],
        state: &SimParkingState,
    ) -> InvariantResult {
        let config = &self.scenario.config;
        let indexes: Vec<_> = operations.iter().map(|operation| operation.index).collect();
        let what = || format!("attempt at {indexes:?}");
        check_invariant(
            !self.incarnation.is_stopped,
            "nothing is attempted after a stop",
            what,
        )?;
        check_invariant(
            self.incarnation.running.len() < config.parallel,
            "at most --parallel attempts",
            what,
        )?;
        let bytes: usize = operations.iter().map(BATCH_LIMIT.bytes).sum();
        let fits = indexes.len() <= config.batch.unwrap_or(1) && bytes <= BATCH_LIMIT.bytes_max;
        check_invariant(
            fits && indexes.is_sorted(),
            "a batch is in log order, and within its limits",
            what,
        )?;
        let is_next = indexes == [state.executed + 1];
        check_invariant(
            is_next || !config.is_serial(),
            "the defaults keep the log order",
            what,
        )?;
        let is_early = self
            .incarnation
            .not_before
            .get(&indexes[0])
            .is_some_and(|time| now < *time);
        check_invariant(!is_early, "Retry-After is honoured", what)?;
        for &index in &indexes {
            let what = || format!("operation {index} in {indexes:?}");
            let subject = self.subject(index);
            let mut running = self.incarnation.running.values().flatten();
            let overlaps =
                running.any(|other| *other == index || subject.is_some() && self.subject(*other) == subject);
            check_invariant(!overlaps, "one attempt of a subject at a time", what)?;
            let is_done = |earlier| self.done.contains(&earlier) && !state.parked.contains_key(&earlier);
            let follows = self
                .predecessors(index)
                .all(|earlier| is_done(earlier) || indexes.contains(&earlier));
            let last = subject.and_then(|subject| self.incarnation.last_executed.get(subject));
            check_invariant(
                follows && last < Some(&index),
                "a subject is delivered in log order",
                what,
            )?;
            check_invariant(
                !state.settled.contains(&index),
                "nothing is delivered after a drop or skip",
                what,
            )?;
            let ahead =
                (state.executed.0 + 1..=index.0).map(|index| self.scenario.operation(OperationIndex(index)));
            let is_inside = ahead.clone().count() <= config.window
                && ahead.map(LogOperation::weight).sum::<usize>() <= config.window_bytes;
            let is_exempt = state.parked.contains_key(&index) || self.incarnation.looked_at.contains(&index);
            check_invariant(is_inside || is_exempt, "execution stays within the window", what)?;
        }
        self.incarnation.running.insert(id, indexes);
        self.incarnation.evidence.attempt(id);
        Ok(())
    }

    /// An attempt begins only once a crash can no longer undo the retry, drop or skip that has let it begin.
    pub(super) fn depends_on_durable(
        &self,
        operations: &[LogOperation],
        store: &SimParkingStore,
    ) -> InvariantResult {
        let config = &self.scenario.config;
        // Nothing waits for the skips of the policy.
        let is_commanded = config.policy.on_failure != OnFailure::Skip;
        let early = operations.iter().map(|operation| operation.index).find(|&index| {
            let parked = store.durable.parked.get(&index);
            let mut undecided = store.current.settled.difference(&store.durable.settled);
            let precedes = |earlier: &OperationIndex| {
                config.is_serial() || self.predecessors(index).any(|it| it == *earlier)
            };
            parked.is_some_and(|entry| entry.status.state == ParkedState::GivenUp)
                || is_commanded && undecided.any(precedes)
        });
        check_invariant(
            early.is_none(),
            "no command takes effect before it is durable",
            || format!("attempt at {early:?}"),
        )
    }

    pub(super) fn on_response(
        &mut self,
        now: MonotonicTime,
        id: DeliveryAttemptId,
        response: &DeliveryAttemptOutcomes,
    ) {
        let indexes = self.incarnation.running.remove(&id).expect("the attempt runs");
        self.incarnation.evidence.on_response(id, &indexes, response);
        for (position, index) in indexes.iter().enumerate() {
            if let Some(Ok(_)) = response.of(position) {
                self.execution_count += 1;
                self.executions.insert(*index, self.execution_count);
            }
        }
        if let Some(Err(failed)) = response.of(0)
            && let DeliveryFailureKind::Transient(wait) = failed.kind
        {
            self.incarnation.not_before.insert(indexes[0], now + wait);
        }
    }

    /// The scheduler has decided to skip the operation.
    pub(super) fn skips(&mut self, index: OperationIndex) {
        self.done.insert(index);
    }

    pub(super) fn notice(&mut self, notice: &DeliverySchedulerNotice) -> InvariantResult {
        let (DeliverySchedulerNotice::Stopped(failure)
        | DeliverySchedulerNotice::Skipped(failure)
        | DeliverySchedulerNotice::Parks(failure)) = notice
        else {
            return Ok(());
        };
        let what = || format!("{notice:?}");
        let is_rejected = self.scenario.poison(failure.index) == Some(PoisonMessageKind::Rejected);
        // Where failures are parked, only a user skips, and may also skip an operation for which there is no space.
        let parks = self.scenario.config.policy.on_failure == OnFailure::Park;
        let is_commanded = parks && matches!(notice, DeliverySchedulerNotice::Skipped(_));
        let is_innocent =
            failure.failed.kind == DeliveryFailureKind::Permanent && !is_rejected && !is_commanded;
        check_invariant(
            !is_innocent,
            "only the rejected operations of a batch are given up",
            what,
        )?;
        self.incarnation.is_stopped |= matches!(notice, DeliverySchedulerNotice::Stopped(_));
        if let DeliverySchedulerNotice::Parks(_) = notice {
            let attempts_max = self.scenario.config.policy.attempts_max;
            let is_given_up = failure.failed.kind == DeliveryFailureKind::Permanent
                || attempts_max.is_some_and(|attempts_max| failure.attempts >= attempts_max);
            // Otherwise an outage would have looked the same to the scheduler.
            let is_justified = is_given_up || self.incarnation.evidence.fail_alone.contains(&failure.index);
            check_invariant(
                is_justified && !self.scenario.has_only_outages(),
                "an outage parks nothing",
                what,
            )?;
            if self.subject(failure.index) == Some("") {
                self.incarnation.alone.insert(failure.index);
            }
        }
        Ok(())
    }

    /// `state` includes the report.
    pub(super) fn report(
        &mut self,
        report: &DeliveryProgressReport,
        state: &SimParkingState,
    ) -> InvariantResult {
        let mut executed: Vec<_> = report.results.iter().map(|(index, _)| *index).collect();
        for change in &report.changes {
            match change {
                SchedulerParkingChange::Executed(index) => executed.push(*index),
                SchedulerParkingChange::Dropped(index) => self.skips(*index),
                _ => {}
            }
        }
        executed.sort_unstable();
        for index in executed {
            let what = || format!("operation {index}");
            let execution = self.executions.get(&index);
            check_invariant(
                execution.is_some(),
                "only what the endpoint has executed is reported so",
                what,
            )?;
            let is_before = |earlier| self.done.contains(&earlier) && !state.parked.contains_key(&earlier);
            check_invariant(
                self.predecessors(index).all(is_before),
                "a subject is executed in log order",
                what,
            )?;
            if let Some(subject) = self.subject(index) {
                let last = self.incarnation.last_executed.insert(subject, index);
                let last_execution = last.and_then(|last| self.executions.get(&last));
                check_invariant(
                    last_execution < execution,
                    "a subject is executed in log order",
                    what,
                )?;
            }
            self.done.insert(index);
        }
        let config = &self.scenario.config;
        let bytes: usize = state.parked.values().map(|entry| entry.weight).sum();
        let fits = state.parked.len() <= config.parked_max && bytes <= config.parked_bytes_max;
        check_invariant(fits, "parked operations stay within their limits", || {
            format!("{bytes} bytes")
        })?;
        let lost = (1..=state.executed.0).map(OperationIndex).find(|index| {
            !self.is_executed(*index) && !state.parked.contains_key(index) && !state.settled.contains(index)
        });
        check_invariant(
            lost.is_none(),
            "the executed index passes only what is done",
            || format!("{lost:?}"),
        )
    }

    pub(super) fn is_executed(&self, index: OperationIndex) -> bool {
        self.executions.contains_key(&index)
    }
}
