//! The consumer core of one replicator, with the checks of all its responses and checkpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raftlog_consumer_model::calls::{ConsumerRejection, Request, Response, start_of};
use raftlog_consumer_model::stored::{CHECKPOINT_INTERVAL, StoredConsumer};
use raftlog_consumers::{
    ConsumerApiCall, ConsumerCallId, ConsumerCore, ConsumerEffect, ConsumerLimits, ConsumerReadPurpose,
    ConsumerReadRequest, ConsumerReadResult, weight,
};
use raftlog_model::clock::ClockCorrections;
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::ReplicatedKvTable;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerCaller};
use raftlog_replicate_log::proposal::{ProposalAnswer, ProposedChange, ReplicatorProposal};
use raftlog_replicate_log::{ConsumerCheckpoint, ConsumersControl};
use raftlog_time::{MonotonicTime, UnixMicros};
use rand::RngExt as _;

use super::clients::SimConsumerCall;
use super::model::ConsumerModel;
use super::redelivery::ObservedRedelivery;
use super::rounds::{self, CheckpointRoundModel};
use super::schedule::DeliveryScheduleModel;
use super::subject_state::ExpectedSubjectDeliveryState;
use super::{ConsumerSimWorld, SimClockReading, decode, erasure, groups};
use crate::coverage::CoveragePoint;
use crate::invariants::bounded;
use crate::violation::{InvariantResult, InvariantViolation, check_invariant};

/// After this time, the core responds with a status that may count operations as scheduled although they have become due.
const STATUS_WAIT: Duration = Duration::from_millis(500);

/// A call that has no response yet.
#[derive(Debug)]
struct PendingConsumerCallModel {
    client_call: SimConsumerCall,
    arrived: SimClockReading,
    commit: OperationIndex,
    /// The number of finished operations at its arrival, unless the consumer has had a redelivery, or another start, filter or
    /// schedule since.
    finished: Option<u64>,
    /// For a status request: the numbers of operations that parked queues have blocked since its arrival.
    parked: BTreeSet<u64>,
    /// For a query about a subject: the expected state at each moment since its arrival.
    subject_states: Vec<ExpectedSubjectDeliveryState>,
    redelivery: Option<ObservedRedelivery>,
    /// It has changed what is stored.
    is_command: bool,
    /// The last checkpoint of the first round since then that has its consumer.
    checkpoint: Option<u64>,
}

/// How far an epoch is with a handover that passes its leases on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum ConsumerHandoverModelPhase {
    #[default]
    NotBegun,
    /// No lease expires any more.
    Begun,
    /// The last checkpoint was sent.
    Sent,
}

#[derive(Debug, Default)]
struct ConsumerEpochModel {
    /// The table after all checkpoints that were sent.
    table: ReplicatedKvTable,
    models: BTreeMap<Arc<str>, ConsumerModel>,
    is_full: bool,
    /// The highest first index that a read has reported.
    first_kept: OperationIndex,
    /// The last operation of the latest snapshot.
    snapshot: OperationIndex,
    /// The position of each consumer in `table`.
    positions: BTreeMap<Arc<str>, OperationIndex>,
    /// The rounds whose last checkpoint was not sent yet.
    rounds: BTreeMap<Arc<str>, CheckpointRoundModel>,
    has_round_in_handover: bool,
    awaits_commit: bool,
    handover: ConsumerHandoverModelPhase,
}

#[derive(Debug)]
pub(crate) struct ConsumerCoreWithOracle {
    core: ConsumerCore,
    limits: ConsumerLimits,
    loaded: ReplicatedKvTable,
    epoch: ConsumerEpochModel,
    /// The node's latest report of the log time, and when it came. `None` between epochs.
    log_time: Option<(UnixMicros, MonotonicTime)>,
    corrections: ClockCorrections,
    calls: BTreeMap<ConsumerCallId, PendingConsumerCallModel>,
    last_call: u64,
    /// Reads that have not begun.
    reads: Vec<ConsumerReadRequest>,
    weight_max: usize,
}

/// These runs have no expiry, so the core proposes nothing else.
pub(super) fn checkpoint_of(proposal: &ReplicatorProposal) -> &ConsumerCheckpoint {
    match &proposal.change {
        ProposedChange::Checkpoint(checkpoint) => checkpoint,
        other => panic!("consumers propose {other:?}"),
    }
}

impl ConsumerCoreWithOracle {
    pub(crate) fn new(limits: ConsumerLimits, world: &mut ConsumerSimWorld) -> Self {
        Self {
            core: ConsumerCore::new(limits, world.clients.random.random()),
            limits,
            loaded: ReplicatedKvTable::default(),
            epoch: ConsumerEpochModel::default(),
            log_time: None,
            corrections: ClockCorrections::default(),
            calls: BTreeMap::new(),
            last_call: 0,
            reads: Vec::new(),
            weight_max: 0,
        }
    }

    pub(crate) fn core(&self) -> &ConsumerCore {
        &self.core
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    fn moment(&self, now: MonotonicTime) -> SimClockReading {
        let log_time = self.log_time.map(|(reported, at)| reported + (now - at));
        let reported = self.log_time.map(|(reported, _)| reported);
        SimClockReading {
            now,
            log_time,
            reported,
            corrections: self.corrections,
        }
    }

    fn begin_handover(&mut self) {
        if self.core.is_serving() {
            self.epoch.handover = ConsumerHandoverModelPhase::Begun;
        }
    }

    /// Begins a clean stop of the process.
    pub(super) fn stop(&mut self, now: MonotonicTime, world: &ConsumerSimWorld) {
        world.trace_line(now, || "the process is asked to stop".into());
        if !self.epoch.is_full && !self.epoch.models.is_empty() {
            self.begin_handover();
        }
        self.core.stop();
    }

    /// Checks a core that says that its process may end.
    pub(super) fn check_stop(&self, world: &mut ConsumerSimWorld) -> InvariantResult {
        let is_stored = self.epoch.handover == ConsumerHandoverModelPhase::Sent && !self.epoch.awaits_commit;
        if is_stored {
            world.coverage.count(CoveragePoint::StoppedCleanly);
        }
        check_invariant(
            is_stored || self.epoch.is_full || self.epoch.handover == ConsumerHandoverModelPhase::NotBegun,
            "a clean stop waits for its last checkpoint",
            || format!("{:?}", self.epoch),
        )
    }

    pub(crate) fn control(
        &mut self,
        now: MonotonicTime,
        control: ConsumersControl,
        world: &mut ConsumerSimWorld,
    ) -> InvariantResult {
        world.trace_line(now, || format!("{control:?}"));
        if control == ConsumersControl::End && !self.epoch.rounds.is_empty() {
            world.coverage.count(CoveragePoint::RoundInterrupted);
        }
        match &control {
            ConsumersControl::Load(part) => _ = self.loaded.apply(part),
            ConsumersControl::Begin(_) => {
                let table = std::mem::take(&mut self.loaded);
                let mut consumers = decode(&table)?;
                consumers.values_mut().for_each(rounds::forget_leftover_leases);
                if consumers
                    .values()
                    .flat_map(|stored| stored.rows.values())
                    .any(|row| row.extent.is_some())
                {
                    world.coverage.count(CoveragePoint::DormantQueuesLoaded);
                }
                if consumers.values().any(|stored| !stored.groups.is_empty()) {
                    world.coverage.count(CoveragePoint::BacklogsLoaded);
                }
                check_invariant(
                    world.tables.iter().rev().any(|committed| *committed == table),
                    "an epoch begins from a committed table",
                    || format!("{consumers:?}"),
                )?;
                let has_queues = consumers.values().any(|stored| !stored.rows.is_empty());
                world.coverage.count(if has_queues {
                    CoveragePoint::EpochWithQueues
                } else {
                    CoveragePoint::EpochBegun
                });
                let positions = positions_of(&consumers);
                let moment = self.moment(now);
                let models = consumers
                    .into_iter()
                    .map(|(name, stored)| (name, ConsumerModel::of(moment, &stored, world)));
                self.epoch = ConsumerEpochModel {
                    table,
                    models: models.collect(),
                    positions,
                    ..ConsumerEpochModel::default()
                };
            }
            ConsumersControl::End => {
                (self.loaded, self.epoch, self.log_time, self.corrections) = Default::default();
            }
            ConsumersControl::ClockCorrections(corrections) => self.corrections = **corrections,
            ConsumersControl::LogTime(time) => self.log_time = Some((*time, now)),
            ConsumersControl::Full(is_full) => {
                if *is_full {
                    world.coverage.count(CoveragePoint::CheckpointsPaused);
                }
                self.epoch.is_full = *is_full;
            }
            ConsumersControl::ReviewExpiry(_) => {}
            ConsumersControl::Handover => self.begin_handover(),
        }
        let result = self.core.control(now, control);
        check_invariant(result.is_ok(), "the table of consumers is valid", || {
            format!("{result:?}")
        })
    }

    pub(crate) fn answered(&mut self, now: MonotonicTime, answer: &ProposalAnswer, world: &ConsumerSimWorld) {
        world.trace_line(now, || format!("{:?}", answer.outcome));
        self.epoch.awaits_commit = false;
        self.core.answered(answer);
    }

    /// Passes a call to the core, which has to be polled before anything else happens. `first` is the oldest operation that is kept.
    pub(crate) fn call(
        &mut self,
        now: MonotonicTime,
        mut client_call: SimConsumerCall,
        [first, commit]: [OperationIndex; 2],
        world: &mut ConsumerSimWorld,
    ) -> InvariantResult {
        if world.clients.has_groups {
            groups::declare_groups(&mut client_call.request, &mut world.clients);
        }
        // The client of an earlier pull goes away.
        if world.clients.goes_wrong(20) {
            let pull = self.calls.extract_if(.., |_, asked| {
                matches!(asked.client_call.request, Request::Pull(_))
            });
            pull.take(1).for_each(|(id, _)| self.core.cancel(id));
        }
        self.last_call += 1;
        let id = ConsumerCallId(self.last_call);
        world.trace_line(now, || format!("{id:?} at {commit}: {:?}", client_call.request));
        let is_of_owner = !matches!(
            client_call.request,
            Request::Pull(_) | Request::Acknowledge(_) | Request::Get(_)
        );
        // No response waits for the commit of the latest update, unless that has changed the settings.
        let peek = |core: &ConsumerCore| {
            let stored = is_of_owner.then(|| core.uncommitted(client_call.name)).flatten();
            stored.map(|stored| StoredConsumer {
                update: None,
                delay_reduction: None,
                ..stored
            })
        };
        let call = ConsumerApiCall {
            caller: ConsumerCaller {
                admin: true,
                ..Default::default()
            },
            request: client_call.request.clone(),
            commit,
            time: UnixMicros(now.0),
            start: Some(Ok(match &client_call.request {
                Request::Redeliver(request) => OperationIndex(request.from_index),
                _ => first,
            })),
        };
        let before = peek(&self.core);
        self.core.call(now, id, call);
        let after = peek(&self.core);
        if is_of_owner && self.core.is_serving() {
            let start = match start_of(&client_call.request) {
                Some(At::Index(index)) => index,
                Some(At::First(_)) => first.min(commit + 1).0,
                _ => commit.0 + 1,
            };
            self.command(
                now,
                &client_call,
                start - 1,
                [before.as_ref(), after.as_ref()],
                world,
            )?;
        }
        let redelivery = match (
            &client_call.request,
            &after,
            self.epoch.models.get(client_call.name),
        ) {
            (Request::Redeliver(request), Some(after), Some(model)) => Some(ObservedRedelivery::of(
                request,
                after,
                &model.progress,
                &world.log,
            )),
            _ => None,
        };
        let arrived = self.moment(now);
        let mut model = self.epoch.models.get_mut(client_call.name);
        if let (Request::Pull(pull), Some(model)) = (&client_call.request, &mut model)
            && self.core.is_serving()
        {
            model.pull(pull, &mut world.coverage);
        }
        let asked = PendingConsumerCallModel {
            arrived,
            commit,
            finished: model.map(|model| model.progress.finished),
            parked: BTreeSet::new(),
            subject_states: Vec::new(),
            redelivery,
            is_command: before != after,
            checkpoint: None,
            client_call,
        };
        self.calls.insert(id, asked);
        Ok(())
    }

    /// Applies a call of the owner or a declaration to the model, and checks the consumer before and after it.
    fn command(
        &mut self,
        now: MonotonicTime,
        client_call: &SimConsumerCall,
        position: u64,
        states: [Option<&StoredConsumer>; 2],
        world: &mut ConsumerSimWorld,
    ) -> InvariantResult {
        let name = client_call.name;
        self.check(name, states[0], world)?;
        let is_full = self.epoch.is_full;
        let models = &mut self.epoch.models;
        let outdates_views = match (&client_call.request, models.get_mut(name), states) {
            (Request::Declare(request), Some(model), [Some(before), _]) => {
                let given = request.settings.clone().unwrap_or_default();
                let is_rejected = is_full && model.is_changed_by(&request.worker, &given);
                !is_rejected && model.declare(&request.worker, &given, before, world)
            }
            _ if is_full => false,
            (Request::Declare(request), ..) => {
                let given = request.settings.clone().unwrap_or_default();
                models.insert(name.into(), ConsumerModel::new(now, &given, position, &world.log));
                true
            }
            (Request::Reset(_), Some(model), _) => {
                if self.epoch.rounds.remove(name).is_some() {
                    world.coverage.count(CoveragePoint::RoundAbandoned);
                }
                model.reset(position, &world.log);
                true
            }
            (Request::Pause(_) | Request::Resume(_), Some(model), _) => {
                model.schedule.is_paused = matches!(client_call.request, Request::Pause(_));
                true
            }
            (Request::Redeliver(request), Some(model), [Some(before), Some(after)]) => {
                model.redeliver(request, [before, after], world)
            }
            (Request::Delete(_), ..) => models.remove(name).is_some(),
            (Request::Retry(request), Some(model), [Some(before), _]) => {
                model.retry(request, before, &mut world.coverage);
                false
            }
            (Request::Drop(request), Some(model), [Some(before), Some(after)]) => {
                model.drop_operations(request, [before, after], self.epoch.first_kept.0, world)?;
                false
            }
            _ => false,
        };
        if outdates_views {
            self.forget_counts(name);
        }
        self.check(name, states[1], world)
    }

    /// Stops checking the statuses and subjects that were requested before a command changed the work of the consumer.
    fn forget_counts(&mut self, name: &str) {
        for asked in self
            .calls
            .values_mut()
            .filter(|asked| asked.client_call.name == name)
        {
            asked.finished = None;
        }
    }

    fn check(
        &self,
        name: &str,
        stored: Option<&StoredConsumer>,
        world: &ConsumerSimWorld,
    ) -> InvariantResult {
        match (self.epoch.models.get(name), stored) {
            (Some(model), Some(stored)) => model.check(stored, &world.log),
            (model, _) => check_invariant(
                model.is_none() && stored.is_none(),
                "a consumer exists until it is deleted",
                || format!("{name} is {stored:?}"),
            ),
        }
    }

    pub(crate) fn erasure_committed(&mut self, index: OperationIndex) {
        self.core.erasure_committed(index);
    }

    pub(crate) fn snapshot_taken(&mut self, index: OperationIndex) {
        self.epoch.snapshot = index;
        self.core.snapshot_taken(index);
    }

    /// Checks that the next leader will not have to search operations that this one has passed, and that members may drop.
    fn check_position(
        &self,
        now: MonotonicTime,
        name: &str,
        position: OperationIndex,
        sent: Option<&ReplicatorProposal>,
    ) -> InvariantResult {
        let Some(&stored) = self.epoch.positions.get(name) else {
            return Ok(());
        };
        let describe = || format!("{name} is at {position}, and stored at {stored}");
        if sent.is_some_and(|proposal| checkpoint_of(proposal).is_last) {
            // A round stores the position at its beginning. The operations that were passed since are not done, or do not match.
            return check_invariant(
                stored == position || self.epoch.has_round_in_handover,
                "a handover stores every position",
                describe,
            );
        }
        let can_store = self.core.is_serving() && !self.epoch.is_full && !self.epoch.awaits_commit;
        let is_due = can_store && stored < position.min(self.epoch.snapshot);
        check_invariant(
            !is_due || self.core.deadline() <= now + CHECKPOINT_INTERVAL,
            "a position that a snapshot covers is stored without delay",
            describe,
        )
    }

    /// The reads that a replicator with this commit index can begin.
    pub(crate) fn take_reads(
        &mut self,
        commit: OperationIndex,
        world: &ConsumerSimWorld,
    ) -> Vec<ConsumerReadRequest> {
        self.reads
            .extract_if(.., |read| !world.log.is_awaited(read, commit))
            .collect()
    }

    pub(crate) fn found(
        &mut self,
        now: MonotonicTime,
        read: &ConsumerReadRequest,
        found: ConsumerReadResult,
        world: &mut ConsumerSimWorld,
    ) {
        world.trace_line(now, || match &found {
            ConsumerReadResult::Operations { operations, through } => {
                let indexes: Vec<_> = operations.iter().map(|operation| operation.index).collect();
                format!("{read:?} finds {indexes:?} through {through}")
            }
            other => format!("{read:?} finds {other:?}"),
        });
        match (&found, &read.purpose) {
            (ConsumerReadResult::Gone { first }, _) => {
                world.coverage.count(CoveragePoint::OutOfRange);
                self.epoch.first_kept = self.epoch.first_kept.max(*first);
            }
            (ConsumerReadResult::Operations { operations, .. }, purpose) => {
                self.weight_max = operations.iter().map(weight).fold(self.weight_max, Ord::max);
                world.coverage.count(match purpose {
                    ConsumerReadPurpose::Refill(_) => CoveragePoint::QueueRefilled,
                    ConsumerReadPurpose::RefillAll => CoveragePoint::QueuesRefilled,
                    ConsumerReadPurpose::RefillBacklog(_) => CoveragePoint::BacklogRefilled,
                    ConsumerReadPurpose::RefillAllBacklogs(_) => CoveragePoint::BacklogsRefilled,
                    ConsumerReadPurpose::Scan
                    | ConsumerReadPurpose::Count(_)
                    | ConsumerReadPurpose::CountShallow(_)
                    | ConsumerReadPurpose::CountDue(..)
                    | ConsumerReadPurpose::Subject(_)
                    | ConsumerReadPurpose::Tombstones(_)
                    | ConsumerReadPurpose::Erasures => CoveragePoint::Scanned,
                });
                if *purpose == ConsumerReadPurpose::Erasures
                    && let Some(model) = self.epoch.models.get_mut(&read.consumer)
                {
                    model.apply_erasures(operations, &world.log);
                }
            }
            (ConsumerReadResult::Due { .. }, _) => world.coverage.count(CoveragePoint::DueCounted),
            (ConsumerReadResult::Survey { groups: Some(_), .. }, _) => {
                world.coverage.count(CoveragePoint::GroupsSurveyed);
            }
            (
                ConsumerReadResult::Survey { groups: None, .. }
                | ConsumerReadResult::Count(_)
                | ConsumerReadResult::Damaged
                | ConsumerReadResult::Failed,
                _,
            ) => {}
        }
        self.core.read_completed(now, read, found);
    }

    /// Carries out the effects, and checks each consumer. Returns the checkpoint for the node, if there is one.
    pub(crate) fn poll(
        &mut self,
        now: MonotonicTime,
        commit: OperationIndex,
        world: &mut ConsumerSimWorld,
    ) -> Result<Option<ReplicatorProposal>, InvariantViolation> {
        // The core has taken acknowledgements and removed entries before it has let leases expire, and has done the rest afterwards.
        let (early, late): (Vec<_>, Vec<_>) = self.core.poll(now, commit).into_iter().partition(|effect| {
            matches!(
                effect,
                ConsumerEffect::Respond(_, Ok(Response::Acknowledge(_)))
                    | ConsumerEffect::FilterNarrowed { .. }
            )
        });
        erasure::check_leases(&late, commit, world)?;
        self.handle_effects(now, early, world)?;
        if self.epoch.handover == ConsumerHandoverModelPhase::NotBegun {
            for model in self.epoch.models.values_mut() {
                model.leases.expire(now);
                if self.limits.pool_size > 0 {
                    model.leases.allow_dormant_queues();
                }
            }
        }
        let names = world.clients.names();
        let states: Vec<_> = names.map(|name| (name, self.core.uncommitted(name))).collect();
        for (name, current) in &states {
            self.follow_delay(now, name, current.as_ref(), world)?;
            self.check(name, current.as_ref(), world)?;
            self.note_parked(name, current.as_ref(), world);
            if let Some(current) = current {
                erasure::check_errors(current, world)?;
            }
        }
        let sent = self.handle_effects(now, late, world)?;
        for (name, current) in states {
            if let (Some(current), Some(model)) = (current, self.epoch.models.get_mut(name)) {
                model.note_busy_workers(now, &pulling(&self.calls, name));
                self.check_position(now, name, current.position, sent.as_ref())?;
                self.note_subject_states(now, name, &current, world);
            }
        }
        let deadline = self.core.deadline();
        check_invariant(deadline > now, "a poll does all that is due", || {
            format!("{deadline:?} at {now:?}")
        })?;
        // Beyond its cache, a consumer has the scan of one without workers, and each read may end with a large operation.
        let idle_scan = if world.clients.has_groups {
            256 << 10
        } else {
            16 << 10
        };
        let each = 2 * self.limits.cache_bytes + idle_scan + 24 * self.weight_max;
        let all = each * world.clients.names().count();
        bounded(
            "bytes in the caches of consumers",
            self.core.cached_bytes() as u64,
            all as u64,
        )?;
        Ok(sent)
    }

    /// Returns the checkpoint among the effects, if there is one.
    fn handle_effects(
        &mut self,
        now: MonotonicTime,
        effects: Vec<ConsumerEffect>,
        world: &mut ConsumerSimWorld,
    ) -> Result<Option<ReplicatorProposal>, InvariantViolation> {
        let mut sent = None;
        for effect in effects {
            match effect {
                ConsumerEffect::Respond(id, answer) => self.handle_response(now, id, &answer, world)?,
                ConsumerEffect::Read(read) => {
                    let is_scan = |it: &ConsumerReadRequest| {
                        it.generation == read.generation && it.purpose == ConsumerReadPurpose::Scan
                    };
                    self.reads.retain(|earlier| !(is_scan(earlier) && is_scan(&read)));
                    self.reads.push(read);
                }
                // These runs have no rules.
                ConsumerEffect::Expiry(_) => {}
                ConsumerEffect::CancelReads(generation) => {
                    self.reads.retain(|read| read.generation != generation);
                }
                ConsumerEffect::Propose(proposal) => {
                    world.trace_line(now, || format!("{proposal:?}"));
                    self.checkpoint(checkpoint_of(&proposal), world)?;
                    sent = Some(proposal);
                }
                ConsumerEffect::FilterNarrowed { consumer, queues } => {
                    world.trace_line(now, || {
                        format!("{consumer} is narrowed, and gives up {queues} queues")
                    });
                    self.narrowed(now, &consumer, world)?;
                }
            }
        }
        Ok(sent)
    }

    /// Records that a filter has lost entries, by a declaration or because their time is up.
    fn narrowed(&mut self, now: MonotonicTime, name: &str, world: &mut ConsumerSimWorld) -> InvariantResult {
        self.forget_counts(name);
        match (self.epoch.models.get_mut(name), self.core.uncommitted(name)) {
            (Some(model), Some(stored)) => {
                model.remove_entries(now, &stored, &pulling(&self.calls, name), world)
            }
            _ => Ok(()),
        }
    }

    /// Records the delay that a poll has shortened, if it has.
    fn follow_delay(
        &mut self,
        now: MonotonicTime,
        name: &str,
        current: Option<&StoredConsumer>,
        world: &mut ConsumerSimWorld,
    ) -> InvariantResult {
        if let (Some(model), Some(current)) = (self.epoch.models.get_mut(name), current)
            && DeliveryScheduleModel::of(current).delay != model.schedule.delay
        {
            world.coverage.count(CoveragePoint::DelayShortened);
            model.shorten_delay(now, current)?;
            self.forget_counts(name);
        }
        Ok(())
    }

    /// Notes the expected states of subjects, for the responses that may show this moment.
    fn note_subject_states(
        &mut self,
        now: MonotonicTime,
        name: &str,
        current: &StoredConsumer,
        world: &ConsumerSimWorld,
    ) {
        let moment = self.moment(now);
        for asked in self
            .calls
            .values_mut()
            .filter(|asked| asked.client_call.name == name)
        {
            if let (Some(subject), Some(model)) = (
                subject_of(&asked.client_call.request),
                self.epoch.models.get(name),
            ) {
                asked.subject_states.push(ExpectedSubjectDeliveryState::of(
                    moment, subject, model, current, &world.log,
                ));
                asked.subject_states.dedup();
            }
        }
    }

    /// Checks the response to a query about a subject, for the consumer whose owner has sent it.
    fn check_subject(
        &self,
        moment: SimClockReading,
        response: &v1::ListConsumersResponse,
        asked: &PendingConsumerCallModel,
        world: &mut ConsumerSimWorld,
    ) -> InvariantResult {
        let name = asked.client_call.name;
        let model = self.epoch.models.get(name).filter(|_| asked.finished.is_some());
        let (Some(subject), Some(model), Some(current)) = (
            subject_of(&asked.client_call.request),
            model,
            self.core.uncommitted(name),
        ) else {
            return Ok(());
        };
        let shown = response.consumers.iter().find(|consumer| consumer.name == name);
        let queue = shown.and_then(|consumer| consumer.queue.as_ref());
        check_invariant(
            queue.is_some() == model.progress.matches(subject),
            "a question about a subject shows the consumers that have it",
            || format!("'{subject}' of {name} is {queue:?}"),
        )?;
        let Some(queue) = queue else { return Ok(()) };
        world.coverage.count(CoveragePoint::SubjectStateChecked);
        let latest = ExpectedSubjectDeliveryState::of(moment, subject, model, &current, &world.log);
        let mut sights = asked.subject_states.iter().chain([&latest]);
        check_invariant(
            sights.any(|visibility| visibility.fits(queue, asked.commit)),
            "the state of a subject was true at a moment of the call",
            || format!("{queue:?} despite {latest:?} and {asked:?}"),
        )
    }

    /// Notes how many operations are parked, for the statuses that may show this moment.
    fn note_parked(&mut self, name: &str, current: Option<&StoredConsumer>, world: &ConsumerSimWorld) {
        let (Some(model), Some(current)) = (self.epoch.models.get(name), current) else {
            return;
        };
        for asked in self.calls.values_mut() {
            if asked.client_call.name == name && matches!(asked.client_call.request, Request::Get(_)) {
                // An open queue may count erased operations until it has passed them.
                let erasure = world.log.last_erasure();
                let nexts = current.rows.values().map(|row| row.next);
                let mut nexts = nexts.chain(current.groups.values().map(|row| row.next));
                if asked.commit < erasure || nexts.any(|next| next < erasure) {
                    asked.finished = None;
                }
                asked
                    .parked
                    .insert(model.progress.count_parked(current, &world.log));
            }
        }
    }

    fn checkpoint(
        &mut self,
        checkpoint: &ConsumerCheckpoint,
        world: &mut ConsumerSimWorld,
    ) -> InvariantResult {
        let number = world.send(self.epoch.table.clone(), Arc::clone(&checkpoint.changes));
        let before = self.epoch.table.clone();
        self.epoch.table.apply(&checkpoint.changes);
        let consumers = decode(&self.epoch.table)?;
        self.epoch.positions = positions_of(&consumers);
        self.epoch.awaits_commit = true;
        for change in &checkpoint.changes.0 {
            let stored = consumers.get(&change.name);
            let mut round = self.epoch.rounds.remove(&change.name);
            if change.clears && round.take().is_some() {
                world.coverage.count(CoveragePoint::RoundAbandoned);
            }
            if let Some(stored) = stored {
                rounds::check_extents(stored, &world.log)?;
                if self.core.is_within_round(&change.name) {
                    world.coverage.count(CoveragePoint::RoundContinued);
                    let round = round.map_or_else(|| self.begin_round(&change.name, &before), Ok)?;
                    round.check_part(stored, &world.log)?;
                    self.epoch.rounds.insert(Arc::clone(&change.name), round);
                    continue;
                }
            }
            let last_call = round.as_ref().map_or(self.last_call, |round| round.last_call);
            for (_, asked) in self.calls.range_mut(..=ConsumerCallId(last_call)) {
                if *asked.client_call.name == *change.name {
                    asked.checkpoint.get_or_insert(number);
                }
            }
            if let Some(round) = round {
                self.epoch.has_round_in_handover |=
                    self.epoch.handover != ConsumerHandoverModelPhase::NotBegun;
                round.check_end(stored)?;
                continue;
            }
            self.check(&change.name, stored, world)?;
            check_invariant(
                self.epoch.handover != ConsumerHandoverModelPhase::NotBegun
                    || stored.is_none_or(|stored| stored.leases.is_empty()),
                "only a handover leaves leases in the table",
                || format!("{stored:?}"),
            )?;
        }
        if self.epoch.handover != ConsumerHandoverModelPhase::NotBegun {
            let leases = self.epoch.models.values().flat_map(|model| model.leases.all());
            world
                .handed_over
                .extend(leases.map(|lease| (lease.token.clone(), lease.number)));
        }
        if checkpoint.is_last {
            world.coverage.count(CoveragePoint::LastCheckpoint);
            self.last_checkpoint(&consumers, world)?;
        }
        Ok(())
    }

    fn begin_round(
        &self,
        name: &str,
        before: &ReplicatedKvTable,
    ) -> Result<CheckpointRoundModel, InvariantViolation> {
        let states = decode(before)?.remove(name).zip(self.core.uncommitted(name));
        let (before, target) = states.ok_or_else(|| InvariantViolation {
            invariant: "a new consumer is stored in one checkpoint",
            what: name.to_owned(),
        })?;
        Ok(CheckpointRoundModel {
            before,
            target,
            last_call: self.last_call,
        })
    }

    /// Checks that the next leader will repeat nothing, if it begins from these consumers.
    fn last_checkpoint(
        &mut self,
        consumers: &BTreeMap<Arc<str>, StoredConsumer>,
        world: &ConsumerSimWorld,
    ) -> InvariantResult {
        for name in world.clients.names() {
            self.check(name, consumers.get(name), world)?;
        }
        if self.epoch.handover == ConsumerHandoverModelPhase::NotBegun {
            return Ok(());
        }
        self.epoch.handover = ConsumerHandoverModelPhase::Sent;
        for (name, stored) in consumers {
            self.epoch.models[name].check_handover(stored)?;
        }
        Ok(())
    }

    fn handle_response(
        &mut self,
        now: MonotonicTime,
        id: ConsumerCallId,
        answer: &Result<Response, ConsumerRejection>,
        world: &mut ConsumerSimWorld,
    ) -> InvariantResult {
        world.trace_line(now, || format!("{id:?}: {}", describe(answer)));
        let Some(asked) = self.calls.remove(&id) else {
            return check_invariant(
                answer.is_err(),
                "a pull whose client has gone gets no lease",
                || describe(answer),
            );
        };
        let name = asked.client_call.name;
        let numbers = world.deliver(now, &asked.client_call, answer);
        if asked.is_command && answer.is_ok() {
            world.coverage.count(CoveragePoint::CommandCommitted);
            let is_committed = asked
                .checkpoint
                .is_some_and(|number| world.committed.contains(&number));
            check_invariant(is_committed, "a command is answered when it is committed", || {
                format!("{asked:?}")
            })?;
        }
        let moment = self.moment(now);
        match (
            answer,
            &asked.client_call.request,
            self.epoch.models.get_mut(name),
        ) {
            (Ok(Response::Pull(response)), Request::Pull(pull), Some(model)) => {
                model.lease(moment, pull, response, &numbers, world)?;
            }
            (Ok(Response::Acknowledge(response)), Request::Acknowledge(request), Some(model)) => {
                let ConsumerModel { leases, progress, .. } = model;
                for (number, ack) in asked.client_call.leases.iter().zip(&request.acks) {
                    let is_lost = response.lost.contains(&ack.token);
                    leases.acknowledge(moment, (*number, ack), is_lost, progress, world)?;
                }
            }
            (Ok(Response::Get(response)), _, Some(model)) => {
                let status = response.consumer.as_ref().and_then(|consumer| consumer.status);
                let status = status.unwrap_or_default();
                if status.too_many_groups {
                    world.coverage.count(CoveragePoint::TooManyGroups);
                }
                check_status(&status, &asked, model, world)?;
                check_scheduled(moment, &status, &asked, model, world)?;
            }
            (Ok(Response::List(response)), ..) => self.check_subject(moment, response, &asked, world)?,
            (Err(ConsumerRejection::Busy(_)), Request::List(_), _) => {
                world.coverage.count(CoveragePoint::SubjectUnread);
            }
            (Ok(Response::Pause(_)), ..) => world.coverage.count(CoveragePoint::ConsumerPaused),
            (
                Ok(_) | Err(ConsumerRejection::Invalid(_) | ConsumerRejection::TooManyQueues(_)),
                Request::Redeliver(_),
                _,
            ) => {
                check_invariant(
                    asked
                        .redelivery
                        .is_some_and(|redelivery| redelivery.permits(answer)),
                    "the answer to a redelivery tells its effect",
                    || format!("{answer:?}: {asked:?}"),
                )?;
            }
            (Ok(Response::Drop(v1::DropOperationsResponse { queues: 1.., .. })), ..) => {
                world.coverage.count(CoveragePoint::OperationDropped);
            }
            (Err(ConsumerRejection::OutOfRange { from, first }), ..) => {
                check_invariant(first > from, "the advised start is after the gap", || {
                    describe(answer)
                })?;
                check_invariant(
                    *from < self.epoch.first_kept,
                    "only what is gone is out of range",
                    || describe(answer),
                )?;
            }
            (Err(ConsumerRejection::Busy(_)), ..) if self.epoch.is_full => {
                world.coverage.count(CoveragePoint::CommandRejectedFull);
            }
            (Err(ConsumerRejection::LeadershipLost), ..) => {
                world.coverage.count(CoveragePoint::CommandInterrupted);
            }
            (Err(ConsumerRejection::NotLeading | ConsumerRejection::NoSuchConsumer(_)) | Ok(_), ..) => {}
            (Err(rejection), ..) => check_invariant(false, "a valid call is served", || {
                format!("{rejection}: {asked:?}")
            })?,
        }
        Ok(())
    }
}

/// The workers whose pulls wait at a consumer.
fn pulling<'a>(calls: &'a BTreeMap<ConsumerCallId, PendingConsumerCallModel>, name: &str) -> Vec<&'a str> {
    let workers = calls
        .values()
        .filter_map(|asked| match &asked.client_call.request {
            Request::Pull(pull) if pull.name == name => Some(pull.worker.as_str()),
            _ => None,
        });
    workers.collect()
}

fn subject_of(request: &Request) -> Option<&str> {
    match request {
        Request::List(list) => list.subject.as_deref(),
        _ => None,
    }
}

fn positions_of(consumers: &BTreeMap<Arc<str>, StoredConsumer>) -> BTreeMap<Arc<str>, OperationIndex> {
    consumers
        .iter()
        .map(|(name, stored)| (Arc::clone(name), stored.position))
        .collect()
}

/// A status shows one moment between its call and its response.
fn check_status(
    status: &v1::ConsumerStatus,
    asked: &PendingConsumerCallModel,
    model: &ConsumerModel,
    world: &mut ConsumerSimWorld,
) -> InvariantResult {
    let (Some(pending), Some(finished)) = (status.pending, asked.finished) else {
        return Ok(());
    };
    let progress = &model.progress;
    let not_done = pending + status.scheduled();
    let count = |last| progress.count(&world.log, last);
    let truth = count(asked.commit.0)..=count(u64::MAX) + progress.finished - finished;
    world.coverage.count(CoveragePoint::PendingChecked);
    check_invariant(
        truth.contains(&not_done),
        "a status counts the operations that are not done",
        || format!("{not_done} instead of {truth:?}"),
    )?;
    let unparked = status.pending_unparked;
    if model.schedule.is_paused {
        return check_invariant(
            status.paused && unparked == Some(0),
            "a paused consumer asks for no workers",
            || format!("{status:?}"),
        );
    }
    let leaves_out = |parked: &u64| unparked == Some(pending.saturating_sub(*parked));
    check_invariant(
        asked.parked.iter().any(leaves_out),
        "a status counts the pending operations that are not parked",
        || format!("{unparked:?} of {pending}, with one of {:?} parked", asked.parked),
    )
}

/// No due operation counts as scheduled. An operation that is not due counts as pending only if the position has passed it.
fn check_scheduled(
    moment: SimClockReading,
    status: &v1::ConsumerStatus,
    asked: &PendingConsumerCallModel,
    model: &ConsumerModel,
    world: &mut ConsumerSimWorld,
) -> InvariantResult {
    let (Some(pending), Some(finished)) = (status.pending, asked.finished) else {
        return Ok(());
    };
    if model.schedule.delay.is_zero() {
        return check_invariant(
            status.scheduled == Some(0),
            "nothing is scheduled without a delay",
            || format!("{status:?}"),
        );
    }
    if status.scheduled() > 0 {
        world.coverage.count(CoveragePoint::ScheduledChecked);
    }
    let count = |last| model.progress.count(&world.log, last);
    let last_due = |moment| model.schedule.last_due(moment, &world.log);
    let is_exact = moment.now < asked.arrived.now + STATUS_WAIT;
    let least = if is_exact {
        count(last_due(asked.arrived).min(asked.commit.0))
    } else {
        0
    };
    let most = count(last_due(moment).max(status.position)) + model.progress.finished - finished;
    check_invariant(
        (least..=most).contains(&pending),
        "a status tells pending operations from scheduled ones",
        || format!("{least} to {most} are pending: {status:?}"),
    )
}

fn describe(answer: &Result<Response, ConsumerRejection>) -> String {
    let Ok(Response::Pull(response)) = answer else {
        return format!("{answer:?}");
    };
    let leases = response.leases.iter().map(|lease| {
        let indexes: Vec<_> = lease.operations.iter().map(|operation| operation.index).collect();
        (&lease.token, &lease.subject, indexes)
    });
    format!("leases {:?}", leases.collect::<Vec<_>>())
}
