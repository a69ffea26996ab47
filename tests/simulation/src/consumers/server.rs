//! The core of one replicator, with the checks of all that it answers and stores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raftlog_application::table::ReplicatedTable;
use raftlog_consumers::stored::StoredConsumer;
use raftlog_consumers::{
    CHECKPOINT_INTERVAL, ConsumerApiCall, ConsumerCallId, ConsumerCore, ConsumerEffect, ConsumerLimits,
    ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, ConsumerRejection, Request, Response,
    start_of, weight,
};
use raftlog_planted::Planted;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerCaller};
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::{ConsumersControl, EpochCheckpoint};
use raftlog_time::{MonotonicTime, UnixMicros};
use rand::RngExt as _;

use super::clients::Errand;
use super::model::Model;
use super::redelivery::Redelivery;
use super::schedule::Schedule;
use super::sight::Sight;
use super::{Moment, World, decode, erasure};
use crate::coverage::Seen;
use crate::invariants::bounded;
use crate::verdict::{Verdict, Violation, demand};

/// After this time, the core answers with a status that may count operations as scheduled although they have become due.
const STATUS_WAIT: Duration = Duration::from_millis(500);

/// A call that is not answered yet.
#[derive(Debug)]
struct Asked {
    errand: Errand,
    arrived: Moment,
    commit: OperationIndex,
    /// The number of finished operations at its arrival, unless the consumer has had a redelivery, or another start, filter or
    /// schedule since.
    finished: Option<u64>,
    /// If it asks for a status: the numbers of operations that parked queues have held up since its arrival.
    parked: BTreeSet<u64>,
    /// If it asks about a subject: the truth at each moment since its arrival.
    sights: Vec<Sight>,
    redelivery: Option<Redelivery>,
    /// It has changed what is stored.
    is_command: bool,
    /// It needs a higher feature level.
    is_unavailable: bool,
    /// The first checkpoint since then that has its consumer.
    checkpoint: Option<u64>,
}

/// How far an epoch is with a handover that passes its leases on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Handover {
    #[default]
    NotBegun,
    /// No lease expires any more.
    Begun,
    /// The last checkpoint was sent.
    Sent,
}

#[derive(Debug, Default)]
struct Epoch {
    /// With all checkpoints that were sent.
    table: ReplicatedTable,
    models: BTreeMap<Arc<str>, Model>,
    is_full: bool,
    /// The highest first index that a read has reported.
    first_kept: OperationIndex,
    /// The last operation of the latest snapshot.
    snapshot: OperationIndex,
    /// The position of each consumer in `table`.
    positions: BTreeMap<Arc<str>, OperationIndex>,
    awaits_commit: bool,
    handover: Handover,
}

#[derive(Debug)]
pub(crate) struct Server {
    core: ConsumerCore,
    limits: ConsumerLimits,
    loaded: ReplicatedTable,
    epoch: Epoch,
    /// The node's latest report of the time of the log, and when it came. `None` below feature level 5.
    log_time: Option<(UnixMicros, MonotonicTime)>,
    calls: BTreeMap<ConsumerCallId, Asked>,
    last_call: u64,
    /// Reads that have not begun.
    reads: Vec<ConsumerReadRequest>,
    weight_max: usize,
}

impl Server {
    pub(crate) fn new(limits: ConsumerLimits, planted: Planted, world: &mut World) -> Self {
        Self {
            core: ConsumerCore::new(limits, planted, world.clients.random.random()),
            limits,
            loaded: ReplicatedTable::default(),
            epoch: Epoch::default(),
            log_time: None,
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

    fn moment(&self, now: MonotonicTime) -> Moment {
        let log_time = self.log_time.map(|(reported, at)| reported + (now - at));
        let reported = self.log_time.map(|(reported, _)| reported);
        Moment {
            now,
            log_time,
            reported,
        }
    }

    fn begin_handover(&mut self) {
        if self.core.is_serving() && self.log_time.is_some() {
            self.epoch.handover = Handover::Begun;
        }
    }

    /// Begins a clean stop of the process.
    pub(super) fn stop(&mut self, now: MonotonicTime, world: &World) {
        world.tell(now, || "the process is asked to stop".into());
        if !self.epoch.is_full && !self.epoch.models.is_empty() {
            self.begin_handover();
        }
        self.core.stop();
    }

    /// Checks a core that says that its process may end.
    pub(super) fn check_stop(&self, world: &mut World) -> Verdict {
        let is_stored = self.epoch.handover == Handover::Sent && !self.epoch.awaits_commit;
        if is_stored {
            world.coverage.count(Seen::StoppedCleanly);
        }
        demand(
            is_stored || self.epoch.is_full || self.epoch.handover == Handover::NotBegun,
            "a clean stop waits for its last checkpoint",
            || format!("{:?}", self.epoch),
        )
    }

    pub(crate) fn control(
        &mut self,
        now: MonotonicTime,
        control: ConsumersControl,
        world: &mut World,
    ) -> Verdict {
        world.tell(now, || format!("{control:?}"));
        match &control {
            ConsumersControl::Load(part) => _ = self.loaded.apply(part),
            ConsumersControl::Begin(_) => {
                let table = std::mem::take(&mut self.loaded);
                let consumers = decode(&table)?;
                demand(
                    world.tables.iter().rev().any(|committed| *committed == table),
                    "an epoch begins from a committed table",
                    || format!("{consumers:?}"),
                )?;
                let has_queues = consumers.values().any(|stored| !stored.rows.is_empty());
                world.coverage.count(if has_queues {
                    Seen::EpochWithQueues
                } else {
                    Seen::EpochBegun
                });
                let positions = positions_of(&consumers);
                let moment = self.moment(now);
                let models = consumers
                    .into_iter()
                    .map(|(name, stored)| (name, Model::of(moment, &stored, world)));
                self.epoch = Epoch {
                    table,
                    models: models.collect(),
                    positions,
                    ..Epoch::default()
                };
            }
            ConsumersControl::End => (self.loaded, self.epoch, self.log_time) = Default::default(),
            ConsumersControl::LogTime(time) => self.log_time = Some((*time, now)),
            ConsumersControl::Full(is_full) => {
                if *is_full {
                    world.coverage.count(Seen::CheckpointsPaused);
                }
                self.epoch.is_full = *is_full;
            }
            ConsumersControl::Committed => self.epoch.awaits_commit = false,
            ConsumersControl::Handover => self.begin_handover(),
        }
        let result = self.core.control(now, control);
        demand(result.is_ok(), "the table of consumers is valid", || {
            format!("{result:?}")
        })
    }

    /// Passes a call to the core, which has to be polled before anything else happens. `first` is the oldest operation that is kept.
    pub(crate) fn call(
        &mut self,
        now: MonotonicTime,
        errand: Errand,
        [first, commit]: [OperationIndex; 2],
        world: &mut World,
    ) -> Verdict {
        // The client of an earlier pull goes away.
        if world.clients.goes_wrong(20) {
            let pull = self
                .calls
                .extract_if(.., |_, asked| matches!(asked.errand.request, Request::Pull(_)));
            pull.take(1).for_each(|(id, _)| self.core.cancel(id));
        }
        self.last_call += 1;
        let id = ConsumerCallId(self.last_call);
        world.tell(now, || format!("{id:?} at {commit}: {:?}", errand.request));
        let is_of_owner = !matches!(
            errand.request,
            Request::Pull(_) | Request::Acknowledge(_) | Request::Get(_)
        );
        // No answer waits for the commit of the latest update, unless that has changed the settings.
        let peek = |core: &ConsumerCore| {
            let stored = is_of_owner.then(|| core.uncommitted(errand.name)).flatten();
            stored.map(|stored| StoredConsumer {
                update: None,
                delay_reduction: None,
                ..stored
            })
        };
        let is_unavailable = self.log_time.is_none() && needs_level_5(&errand.request);
        let call = ConsumerApiCall {
            caller: ConsumerCaller {
                admin: true,
                ..Default::default()
            },
            request: errand.request.clone(),
            commit,
            time: UnixMicros(now.0),
            start: Some(Ok(first)),
        };
        let before = peek(&self.core);
        self.core.call(now, id, call);
        let after = peek(&self.core);
        if is_of_owner && self.core.is_serving() && !is_unavailable {
            let start = match start_of(&errand.request) {
                Some(At::Index(index)) => index,
                Some(At::First(_)) => first.min(commit + 1).0,
                _ => commit.0 + 1,
            };
            self.command(now, &errand, start - 1, [before.as_ref(), after.as_ref()], world)?;
        }
        let redelivery = match (&errand.request, &after, self.epoch.models.get(errand.name)) {
            (Request::Redeliver(request), Some(after), Some(model)) => {
                Some(Redelivery::of(request, after, &model.progress, &world.log))
            }
            _ => None,
        };
        let arrived = self.moment(now);
        let mut model = self.epoch.models.get_mut(errand.name);
        if let (Request::Pull(pull), Some(model)) = (&errand.request, &mut model)
            && self.core.is_serving()
        {
            model.pull(pull, &mut world.coverage);
        }
        let asked = Asked {
            arrived,
            commit,
            finished: model.map(|model| model.progress.finished),
            parked: BTreeSet::new(),
            sights: Vec::new(),
            redelivery,
            is_command: before != after,
            is_unavailable,
            checkpoint: None,
            errand,
        };
        self.calls.insert(id, asked);
        Ok(())
    }

    /// Applies a call of the owner or a declaration to the model, and checks the consumer before and after it.
    fn command(
        &mut self,
        now: MonotonicTime,
        errand: &Errand,
        position: u64,
        states: [Option<&StoredConsumer>; 2],
        world: &mut World,
    ) -> Verdict {
        let name = errand.name;
        self.check(name, states[0], world)?;
        let is_full = self.epoch.is_full;
        let models = &mut self.epoch.models;
        let outdates_views = match (&errand.request, models.get_mut(name), states) {
            (Request::Declare(request), Some(model), [Some(before), _]) => {
                let given = request.settings.clone().unwrap_or_default();
                let is_refused = is_full && model.is_changed_by(&request.worker, &given);
                !is_refused && model.declare(&request.worker, &given, before, world)
            }
            _ if is_full => false,
            (Request::Declare(request), ..) => {
                let given = request.settings.clone().unwrap_or_default();
                models.insert(name.into(), Model::new(now, &given, position, &world.log));
                true
            }
            (Request::Reset(_), Some(model), _) => {
                model.reset(position, &world.log);
                true
            }
            (Request::Pause(_) | Request::Resume(_), Some(model), _) => {
                model.schedule.is_paused = matches!(errand.request, Request::Pause(_));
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

    /// Gives up checking the statuses and subjects that were asked for before a command changed the work of the consumer.
    fn forget_counts(&mut self, name: &str) {
        for asked in self.calls.values_mut().filter(|asked| asked.errand.name == name) {
            asked.finished = None;
        }
    }

    fn check(&self, name: &str, stored: Option<&StoredConsumer>, world: &World) -> Verdict {
        match (self.epoch.models.get(name), stored) {
            (Some(model), Some(stored)) => model.check(stored, &world.log),
            (model, _) => demand(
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
        sent: Option<&EpochCheckpoint>,
    ) -> Verdict {
        let Some(&stored) = self.epoch.positions.get(name) else {
            return Ok(());
        };
        let describe = || format!("{name} is at {position}, and stored at {stored}");
        if sent.is_some_and(|checkpoint| checkpoint.is_last) {
            return demand(stored == position, "a handover stores every position", describe);
        }
        let can_store = self.core.is_serving() && !self.epoch.is_full && !self.epoch.awaits_commit;
        let is_due = can_store && stored < position.min(self.epoch.snapshot);
        demand(
            !is_due || self.core.deadline() <= now + CHECKPOINT_INTERVAL,
            "a position that a snapshot covers is stored without delay",
            describe,
        )
    }

    /// The reads that a replicator with this commit index can begin.
    pub(crate) fn take_reads(&mut self, commit: OperationIndex, world: &World) -> Vec<ConsumerReadRequest> {
        self.reads
            .extract_if(.., |read| !world.log.is_awaited(read, commit))
            .collect()
    }

    pub(crate) fn found(
        &mut self,
        now: MonotonicTime,
        read: &ConsumerReadRequest,
        found: ConsumerReadResult,
        world: &mut World,
    ) {
        world.tell(now, || match &found {
            ConsumerReadResult::Operations { operations, through } => {
                let indexes: Vec<_> = operations.iter().map(|operation| operation.index).collect();
                format!("{read:?} finds {indexes:?} through {through}")
            }
            other => format!("{read:?} finds {other:?}"),
        });
        match (&found, &read.purpose) {
            (ConsumerReadResult::Gone { first }, _) => {
                world.coverage.count(Seen::OutOfRange);
                self.epoch.first_kept = self.epoch.first_kept.max(*first);
            }
            (ConsumerReadResult::Operations { operations, .. }, purpose) => {
                self.weight_max = operations.iter().map(weight).fold(self.weight_max, Ord::max);
                world.coverage.count(match purpose {
                    ConsumerReadPurpose::Refill(_) => Seen::QueueRefilled,
                    ConsumerReadPurpose::RefillAll => Seen::QueuesRefilled,
                    ConsumerReadPurpose::Scan
                    | ConsumerReadPurpose::Count(_)
                    | ConsumerReadPurpose::CountDue(..)
                    | ConsumerReadPurpose::Subject(_)
                    | ConsumerReadPurpose::Erasures => Seen::Scanned,
                });
                if *purpose == ConsumerReadPurpose::Erasures
                    && let Some(model) = self.epoch.models.get_mut(&read.consumer)
                {
                    model.meet_erasures(operations, &world.log);
                }
            }
            (ConsumerReadResult::Due { .. }, _) => world.coverage.count(Seen::DueCounted),
            (ConsumerReadResult::Count(_) | ConsumerReadResult::Damaged | ConsumerReadResult::Failed, _) => {}
        }
        self.core.read_completed(now, read, found);
    }

    /// Carries out the effects, and checks each consumer. Returns the checkpoint for the node, if there is one.
    pub(crate) fn poll(
        &mut self,
        now: MonotonicTime,
        commit: OperationIndex,
        world: &mut World,
    ) -> Result<Option<EpochCheckpoint>, Violation> {
        // The core has taken acknowledgements and removed entries before it has let leases expire, and has done the rest afterwards.
        let (early, late): (Vec<_>, Vec<_>) = self.core.poll(now, commit).into_iter().partition(|effect| {
            matches!(
                effect,
                ConsumerEffect::Respond(_, Ok(Response::Acknowledge(_)))
                    | ConsumerEffect::FilterNarrowed { .. }
            )
        });
        erasure::check_leases(&late, commit, world)?;
        self.carry_out(now, early, world)?;
        if self.epoch.handover == Handover::NotBegun {
            for model in self.epoch.models.values_mut() {
                model.leases.expire(now);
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
        let sent = self.carry_out(now, late, world)?;
        for (name, current) in states {
            if let (Some(current), Some(model)) = (current, self.epoch.models.get_mut(name)) {
                model.note_busy_workers(now, &pulling(&self.calls, name));
                self.check_position(now, name, current.position, sent.as_ref())?;
                self.note_sights(now, name, &current, world);
            }
        }
        let deadline = self.core.deadline();
        demand(deadline > now, "a poll does all that is due", || {
            format!("{deadline:?} at {now:?}")
        })?;
        // Beyond its cache, a consumer has the scan of one without workers, and each read may end with a large operation.
        let each = 2 * self.limits.cache_bytes + (16 << 10) + 24 * self.weight_max;
        let all = each * world.clients.names().count();
        bounded(
            "bytes in the caches of consumers",
            self.core.cached_bytes() as u64,
            all as u64,
        )?;
        Ok(sent)
    }

    /// Returns the checkpoint among the effects, if there is one.
    fn carry_out(
        &mut self,
        now: MonotonicTime,
        effects: Vec<ConsumerEffect>,
        world: &mut World,
    ) -> Result<Option<EpochCheckpoint>, Violation> {
        let mut sent = None;
        for effect in effects {
            match effect {
                ConsumerEffect::Respond(id, answer) => self.answer(now, id, &answer, world)?,
                ConsumerEffect::Read(read) => {
                    let is_scan = |it: &ConsumerReadRequest| {
                        it.generation == read.generation && it.purpose == ConsumerReadPurpose::Scan
                    };
                    self.reads.retain(|earlier| !(is_scan(earlier) && is_scan(&read)));
                    self.reads.push(read);
                }
                ConsumerEffect::CancelReads(generation) => {
                    self.reads.retain(|read| read.generation != generation)
                }
                ConsumerEffect::Checkpoint(checkpoint) => {
                    world.tell(now, || format!("{checkpoint:?}"));
                    self.checkpoint(&checkpoint, world)?;
                    sent = Some(checkpoint);
                }
                ConsumerEffect::FilterNarrowed { consumer, queues } => {
                    world.tell(now, || {
                        format!("{consumer} is narrowed, and gives up {queues} queues")
                    });
                    self.narrowed(now, &consumer, world)?;
                }
            }
        }
        Ok(sent)
    }

    /// Takes the news that a filter has lost entries, by a declaration or because their time is up.
    fn narrowed(&mut self, now: MonotonicTime, name: &str, world: &mut World) -> Verdict {
        self.forget_counts(name);
        match (self.epoch.models.get_mut(name), self.core.uncommitted(name)) {
            (Some(model), Some(stored)) => {
                model.remove_entries(now, &stored, &pulling(&self.calls, name), world)
            }
            _ => Ok(()),
        }
    }

    /// Takes the delay that a poll has shortened, if it has.
    fn follow_delay(
        &mut self,
        now: MonotonicTime,
        name: &str,
        current: Option<&StoredConsumer>,
        world: &mut World,
    ) -> Verdict {
        if let (Some(model), Some(current)) = (self.epoch.models.get_mut(name), current)
            && Schedule::of(current).delay != model.schedule.delay
        {
            world.coverage.count(Seen::DelayShortened);
            model.shorten(now, current)?;
            self.forget_counts(name);
        }
        Ok(())
    }

    /// Notes the truth about subjects, for the answers that may show this moment.
    fn note_sights(&mut self, now: MonotonicTime, name: &str, current: &StoredConsumer, world: &World) {
        let moment = self.moment(now);
        for asked in self.calls.values_mut().filter(|asked| asked.errand.name == name) {
            if let (Some(subject), Some(model)) =
                (subject_of(&asked.errand.request), self.epoch.models.get(name))
            {
                asked
                    .sights
                    .push(Sight::of(moment, subject, model, current, &world.log));
                asked.sights.dedup();
            }
        }
    }

    /// Checks the answer to a question about a subject, for the consumer whose owner has asked.
    fn check_subject(
        &self,
        moment: Moment,
        response: &v1::ListConsumersResponse,
        asked: &Asked,
        world: &mut World,
    ) -> Verdict {
        let name = asked.errand.name;
        let model = self.epoch.models.get(name).filter(|_| asked.finished.is_some());
        let (Some(subject), Some(model), Some(current)) = (
            subject_of(&asked.errand.request),
            model,
            self.core.uncommitted(name),
        ) else {
            return Ok(());
        };
        let shown = response.consumers.iter().find(|consumer| consumer.name == name);
        let queue = shown.and_then(|consumer| consumer.queue.as_ref());
        demand(
            queue.is_some() == model.progress.matches(subject),
            "a question about a subject shows the consumers that have it",
            || format!("'{subject}' of {name} is {queue:?}"),
        )?;
        let Some(queue) = queue else { return Ok(()) };
        world.coverage.count(Seen::SubjectStateChecked);
        let latest = Sight::of(moment, subject, model, &current, &world.log);
        let mut sights = asked.sights.iter().chain([&latest]);
        demand(
            sights.any(|sight| sight.fits(queue, asked.commit)),
            "the state of a subject was true at a moment of the call",
            || format!("{queue:?} despite {latest:?} and {asked:?}"),
        )
    }

    /// Notes how many operations are parked, for the statuses that may show this moment.
    fn note_parked(&mut self, name: &str, current: Option<&StoredConsumer>, world: &World) {
        let (Some(model), Some(current)) = (self.epoch.models.get(name), current) else {
            return;
        };
        for asked in self.calls.values_mut() {
            if asked.errand.name == name && matches!(asked.errand.request, Request::Get(_)) {
                // An open queue may count erased operations until it has passed them.
                let erasure = world.log.last_erasure();
                if asked.commit < erasure || current.rows.values().any(|row| row.next < erasure) {
                    asked.finished = None;
                }
                asked
                    .parked
                    .insert(model.progress.count_parked(current, &world.log));
            }
        }
    }

    fn checkpoint(&mut self, checkpoint: &EpochCheckpoint, world: &mut World) -> Verdict {
        let number = world.send(self.epoch.table.clone(), Arc::clone(&checkpoint.changes));
        self.epoch.table.apply(&checkpoint.changes);
        let consumers = decode(&self.epoch.table)?;
        self.epoch.positions = positions_of(&consumers);
        self.epoch.awaits_commit = true;
        for change in &checkpoint.changes.0 {
            for asked in self
                .calls
                .values_mut()
                .filter(|asked| *asked.errand.name == *change.name)
            {
                asked.checkpoint.get_or_insert(number);
            }
            let stored = consumers.get(&change.name);
            self.check(&change.name, stored, world)?;
            demand(
                self.epoch.handover != Handover::NotBegun
                    || stored.is_none_or(|stored| stored.leases.is_empty()),
                "only a handover at feature level 5 leaves leases in the table",
                || format!("{stored:?}"),
            )?;
        }
        if self.epoch.handover != Handover::NotBegun {
            let leases = self.epoch.models.values().flat_map(|model| model.leases.all());
            world
                .handed_over
                .extend(leases.map(|lease| (lease.token.clone(), lease.number)));
        }
        if checkpoint.is_last {
            world.coverage.count(Seen::LastCheckpoint);
            self.last_checkpoint(&consumers, world)?;
        }
        Ok(())
    }

    /// Checks that the next leader will repeat nothing, if it begins from these consumers.
    fn last_checkpoint(&mut self, consumers: &BTreeMap<Arc<str>, StoredConsumer>, world: &World) -> Verdict {
        for name in world.clients.names() {
            self.check(name, consumers.get(name), world)?;
        }
        if self.epoch.handover == Handover::NotBegun {
            return Ok(());
        }
        self.epoch.handover = Handover::Sent;
        for (name, stored) in consumers {
            self.epoch.models[name].check_handover(stored)?;
        }
        Ok(())
    }

    fn answer(
        &mut self,
        now: MonotonicTime,
        id: ConsumerCallId,
        answer: &Result<Response, ConsumerRejection>,
        world: &mut World,
    ) -> Verdict {
        world.tell(now, || format!("{id:?}: {}", describe(answer)));
        let Some(asked) = self.calls.remove(&id) else {
            return demand(
                answer.is_err(),
                "a pull whose client has gone gets no lease",
                || describe(answer),
            );
        };
        let name = asked.errand.name;
        let numbers = world.deliver(now, &asked.errand, answer);
        if asked.is_command && answer.is_ok() {
            world.coverage.count(Seen::CommandCommitted);
            let is_committed = asked
                .checkpoint
                .is_some_and(|number| world.committed.contains(&number));
            demand(is_committed, "a command is answered when it is committed", || {
                format!("{asked:?}")
            })?;
        }
        let moment = self.moment(now);
        match (answer, &asked.errand.request, self.epoch.models.get_mut(name)) {
            (Ok(Response::Pull(response)), Request::Pull(pull), Some(model)) => {
                model.lease(moment, pull, response, &numbers, world)?;
            }
            (Ok(Response::Acknowledge(response)), Request::Acknowledge(request), Some(model)) => {
                let Model { leases, progress, .. } = model;
                for (number, ack) in asked.errand.leases.iter().zip(&request.acks) {
                    let is_lost = response.lost.contains(&ack.token);
                    leases.acknowledge(moment, (*number, ack), is_lost, progress, world)?;
                }
            }
            (Ok(Response::Get(response)), _, Some(model)) => {
                let status = response.consumer.as_ref().and_then(|consumer| consumer.status);
                let status = status.unwrap_or_default();
                check_status(&status, &asked, model, world)?;
                check_scheduled(moment, &status, &asked, model, world)?;
            }
            (Ok(Response::List(response)), ..) => self.check_subject(moment, response, &asked, world)?,
            (Err(ConsumerRejection::Busy(_)), Request::List(_), _) => {
                world.coverage.count(Seen::SubjectUnread)
            }
            (Ok(Response::Pause(_)), ..) => world.coverage.count(Seen::ConsumerPaused),
            (
                Ok(_) | Err(ConsumerRejection::Invalid(_) | ConsumerRejection::TooManyQueues(_)),
                Request::Redeliver(_),
                _,
            ) => {
                demand(
                    asked
                        .redelivery
                        .is_some_and(|redelivery| redelivery.permits(answer)),
                    "the answer to a redelivery tells its effect",
                    || format!("{answer:?}: {asked:?}"),
                )?;
            }
            (Ok(Response::Drop(v1::DropOperationsResponse { queues: 1.., .. })), ..) => {
                world.coverage.count(Seen::OperationDropped);
            }
            (Err(ConsumerRejection::OutOfRange { from, first }), ..) => {
                demand(first > from, "the advised start is after the gap", || {
                    describe(answer)
                })?;
                demand(
                    *from < self.epoch.first_kept,
                    "only what is gone is out of range",
                    || describe(answer),
                )?;
            }
            (Err(ConsumerRejection::Busy(_)), ..) if self.epoch.is_full => {
                world.coverage.count(Seen::CommandRefusedFull);
            }
            (Err(ConsumerRejection::FeatureUnavailable(_)), ..) if asked.is_unavailable => {
                world.coverage.count(Seen::SettingUnavailable);
            }
            (Err(ConsumerRejection::LeadershipLost), ..) => world.coverage.count(Seen::CommandInterrupted),
            (Err(ConsumerRejection::NotLeading | ConsumerRejection::NoSuchConsumer(_)) | Ok(_), ..) => {}
            (Err(refusal), ..) => demand(false, "a valid call is served", || {
                format!("{refusal}: {asked:?}")
            })?,
        }
        Ok(())
    }
}

/// The workers whose pulls wait at a consumer.
fn pulling<'a>(calls: &'a BTreeMap<ConsumerCallId, Asked>, name: &str) -> Vec<&'a str> {
    let workers = calls.values().filter_map(|asked| match &asked.errand.request {
        Request::Pull(pull) if pull.name == name => Some(pull.worker.as_str()),
        _ => None,
    });
    workers.collect()
}

fn needs_level_5(request: &Request) -> bool {
    let Request::Declare(declare) = request else {
        return matches!(request, Request::Pause(_));
    };
    let settings = declare.settings.as_ref();
    settings.is_some_and(|settings| {
        settings.attempt_timeout_milliseconds() > 0 || settings.delay_milliseconds() > 0
    })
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

/// A status shows one moment between its call and its answer.
fn check_status(status: &v1::ConsumerStatus, asked: &Asked, model: &Model, world: &mut World) -> Verdict {
    let (Some(pending), Some(finished)) = (status.pending, asked.finished) else {
        return Ok(());
    };
    let progress = &model.progress;
    let not_done = pending + status.scheduled();
    let count = |last| progress.count(&world.log, last);
    let truth = count(asked.commit.0)..=count(u64::MAX) + progress.finished - finished;
    world.coverage.count(Seen::PendingChecked);
    demand(
        truth.contains(&not_done),
        "a status counts the operations that are not done",
        || format!("{not_done} instead of {truth:?}"),
    )?;
    let unparked = status.pending_unparked;
    if model.schedule.is_paused {
        return demand(
            status.paused && unparked == Some(0),
            "a paused consumer asks for no workers",
            || format!("{status:?}"),
        );
    }
    let leaves_out = |parked: &u64| unparked == Some(pending.saturating_sub(*parked));
    demand(
        asked.parked.iter().any(leaves_out),
        "a status counts the pending operations that are not parked",
        || format!("{unparked:?} of {pending}, with one of {:?} parked", asked.parked),
    )
}

/// No due operation counts as scheduled. An operation that is not due counts as pending only if the position has passed it.
fn check_scheduled(
    moment: Moment,
    status: &v1::ConsumerStatus,
    asked: &Asked,
    model: &Model,
    world: &mut World,
) -> Verdict {
    let (Some(pending), Some(finished)) = (status.pending, asked.finished) else {
        return Ok(());
    };
    if model.schedule.delay.is_zero() {
        return demand(
            status.scheduled == Some(0),
            "nothing is scheduled without a delay",
            || format!("{status:?}"),
        );
    }
    if status.scheduled() > 0 {
        world.coverage.count(Seen::ScheduledChecked);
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
    demand(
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
