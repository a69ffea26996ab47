//! The core of one replicator, with the checks of all that it answers and stores.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_application::table::Table;
use raftlog_consumers::stored::Stored;
use raftlog_consumers::{
    CHECKPOINT_INTERVAL, Call, CallId, ConsumerCore, Effect, Found, Limits, Purpose, Read, Refusal, Request,
    Response, start_of, weight,
};
use raftlog_planted::Planted;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerCaller};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{Time, UnixMicros};
use rand::RngExt as _;
use replicate_log::{Checkpoint, ConsumersControl};

use super::clients::Errand;
use super::model::Model;
use super::{World, decode};
use crate::coverage::Seen;
use crate::invariants::bounded;
use crate::verdict::{Verdict, Violation, demand};

/// A call that is not answered yet.
#[derive(Debug)]
struct Asked {
    errand: Errand,
    commit: OperationIndex,
    /// [`Model::finished`] at its arrival, unless the consumer has had another start or filter since.
    finished: Option<u64>,
    /// It has changed what is stored.
    is_command: bool,
    /// The first checkpoint since then that has its consumer.
    checkpoint: Option<u64>,
}

#[derive(Debug, Default)]
struct Epoch {
    /// With all checkpoints that were sent.
    table: Table,
    models: BTreeMap<Arc<str>, Model>,
    is_full: bool,
    /// The highest first index that a read has reported.
    first_kept: OperationIndex,
    /// The last operation of the latest snapshot.
    snapshot: OperationIndex,
    /// The position of each consumer in `table`.
    positions: BTreeMap<Arc<str>, OperationIndex>,
    awaits_commit: bool,
}

#[derive(Debug)]
pub(crate) struct Server {
    core: ConsumerCore,
    limits: Limits,
    loaded: Table,
    epoch: Epoch,
    calls: BTreeMap<CallId, Asked>,
    last_call: u64,
    /// Reads that have not begun.
    reads: Vec<Read>,
    weight_max: usize,
}

impl Server {
    pub(crate) fn new(limits: Limits, planted: Planted, world: &mut World) -> Self {
        Self {
            core: ConsumerCore::new(limits, planted, world.clients.random.random()),
            limits,
            loaded: Table::default(),
            epoch: Epoch::default(),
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

    pub(crate) fn control(&mut self, now: Time, control: ConsumersControl, world: &mut World) -> Verdict {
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
                let models = consumers
                    .into_iter()
                    .map(|(name, stored)| (name, Model::of(&stored, &world.log)));
                self.epoch = Epoch {
                    table,
                    models: models.collect(),
                    positions,
                    ..Epoch::default()
                };
            }
            ConsumersControl::End => (self.loaded, self.epoch) = Default::default(),
            ConsumersControl::Full(is_full) => {
                if *is_full {
                    world.coverage.count(Seen::CheckpointsPaused);
                }
                self.epoch.is_full = *is_full;
            }
            ConsumersControl::Committed => self.epoch.awaits_commit = false,
            ConsumersControl::Handover => {}
        }
        let result = self.core.control(now, control);
        demand(result.is_ok(), "the table of consumers is valid", || {
            format!("{result:?}")
        })
    }

    /// Passes a call to the core, which has to be polled before anything else happens. `first` is the oldest operation that is kept.
    pub(crate) fn call(
        &mut self,
        now: Time,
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
        let id = CallId(self.last_call);
        world.tell(now, || format!("{id:?} at {commit}: {:?}", errand.request));
        let is_of_owner = !matches!(
            errand.request,
            Request::Pull(_) | Request::Acknowledge(_) | Request::Get(_)
        );
        let peek = |core: &ConsumerCore| is_of_owner.then(|| core.uncommitted(errand.name)).flatten();
        let call = Call {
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
        if is_of_owner && self.core.is_serving() && !self.epoch.is_full {
            let start = match start_of(&errand.request) {
                Some(At::Index(index)) => index,
                Some(At::First(_)) => first.min(commit + 1).0,
                _ => commit.0 + 1,
            };
            self.command(&errand, start - 1, [before.as_ref(), after.as_ref()], world)?;
        }
        let asked = Asked {
            commit,
            finished: self.epoch.models.get(errand.name).map(|model| model.finished),
            is_command: before != after,
            checkpoint: None,
            errand,
        };
        self.calls.insert(id, asked);
        Ok(())
    }

    /// Applies a call of the owner to the model, and checks the consumer before and after it.
    fn command(
        &mut self,
        errand: &Errand,
        position: u64,
        states: [Option<&Stored>; 2],
        world: &mut World,
    ) -> Verdict {
        let name = errand.name;
        let log = &world.log;
        self.check(name, states[0], world)?;
        let models = &mut self.epoch.models;
        let begins_anew = match (&errand.request, models.get_mut(name), states) {
            (Request::Declare(request), Some(model), [Some(before), _]) => {
                model.configure(request.settings.clone().unwrap_or_default(), before, log)
            }
            (Request::Declare(request), ..) => {
                let model = Model::new(request.settings.clone().unwrap_or_default(), position, log);
                models.insert(name.into(), model);
                true
            }
            (Request::Reset(_), Some(model), _) => {
                model.reset(position, log);
                true
            }
            (Request::Delete(_), ..) => models.remove(name).is_some(),
            (Request::Drop(request), Some(model), [Some(before), Some(after)]) => {
                model.drop_operations(&request.indexes, [before, after], self.epoch.first_kept.0, log)?;
                false
            }
            _ => false,
        };
        for asked in self
            .calls
            .values_mut()
            .filter(|asked| begins_anew && asked.errand.name == name)
        {
            asked.finished = None;
        }
        self.check(name, states[1], world)
    }

    fn check(&self, name: &str, stored: Option<&Stored>, world: &World) -> Verdict {
        match (self.epoch.models.get(name), stored) {
            (Some(model), Some(stored)) => model.check(stored, &world.log),
            (model, _) => demand(
                model.is_none() && stored.is_none(),
                "a consumer exists until it is deleted",
                || format!("{name} is {stored:?}"),
            ),
        }
    }

    pub(crate) fn snapshot_taken(&mut self, index: OperationIndex) {
        self.epoch.snapshot = index;
        self.core.snapshot_taken(index);
    }

    /// Checks that the next leader will not have to search operations that this one has passed, and that members may drop.
    fn check_position(
        &self,
        now: Time,
        name: &str,
        position: OperationIndex,
        sent: Option<&Checkpoint>,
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
    pub(crate) fn take_reads(&mut self, commit: OperationIndex, world: &World) -> Vec<Read> {
        self.reads
            .extract_if(.., |read| !world.log.is_awaited(read, commit))
            .collect()
    }

    pub(crate) fn found(&mut self, now: Time, read: &Read, found: Found, world: &mut World) {
        world.tell(now, || match &found {
            Found::Operations { operations, through } => {
                let indexes: Vec<_> = operations.iter().map(|operation| operation.index).collect();
                format!("{read:?} finds {indexes:?} through {through}")
            }
            other => format!("{read:?} finds {other:?}"),
        });
        match (&found, &read.purpose) {
            (Found::Gone { first }, _) => {
                world.coverage.count(Seen::OutOfRange);
                self.epoch.first_kept = self.epoch.first_kept.max(*first);
            }
            (Found::Operations { operations, .. }, purpose) => {
                self.weight_max = operations.iter().map(weight).fold(self.weight_max, Ord::max);
                world.coverage.count(match purpose {
                    Purpose::Refill(_) => Seen::QueueRefilled,
                    Purpose::RefillAll => Seen::QueuesRefilled,
                    Purpose::Scan | Purpose::Count(_) => Seen::Scanned,
                });
            }
            (Found::Count(_) | Found::Failed, _) => {}
        }
        self.core.found(now, read, found);
    }

    /// Carries out the effects, and checks each consumer. Returns the checkpoint for the node, if there is one.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        commit: OperationIndex,
        world: &mut World,
    ) -> Result<Option<Checkpoint>, Violation> {
        let mut sent = None;
        for effect in self.core.poll(now, commit) {
            match effect {
                Effect::Answer(id, answer) => self.answer(now, id, &answer, world)?,
                Effect::Read(read) => {
                    let is_scan = |it: &Read| it.generation == read.generation && it.purpose == Purpose::Scan;
                    self.reads.retain(|earlier| !(is_scan(earlier) && is_scan(&read)));
                    self.reads.push(read);
                }
                Effect::Forget(generation) => self.reads.retain(|read| read.generation != generation),
                Effect::Checkpoint(checkpoint) => {
                    world.tell(now, || format!("{checkpoint:?}"));
                    self.checkpoint(&checkpoint, world)?;
                    sent = Some(checkpoint);
                }
            }
        }
        for name in world.clients.names() {
            let current = self.core.uncommitted(name);
            self.check(name, current.as_ref(), world)?;
            if let Some(current) = current {
                self.check_position(now, name, current.position, sent.as_ref())?;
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

    fn checkpoint(&mut self, checkpoint: &Checkpoint, world: &mut World) -> Verdict {
        let number = world.send(self.epoch.table.clone(), Arc::clone(&checkpoint.changes));
        self.epoch.table.apply(&checkpoint.changes);
        let consumers = decode(&self.epoch.table)?;
        self.epoch.positions = positions_of(&consumers);
        self.epoch.awaits_commit = true;
        if checkpoint.is_last {
            world.coverage.count(Seen::LastCheckpoint);
        }
        checkpoint.changes.0.iter().try_for_each(|change| {
            for asked in self
                .calls
                .values_mut()
                .filter(|asked| *asked.errand.name == *change.name)
            {
                asked.checkpoint.get_or_insert(number);
            }
            self.check(&change.name, consumers.get(&change.name), world)
        })
    }

    fn answer(
        &mut self,
        now: Time,
        id: CallId,
        answer: &Result<Response, Refusal>,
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
        world.clients.answered(name, answer);
        if asked.is_command && answer.is_ok() {
            world.coverage.count(Seen::CommandCommitted);
            let is_committed = asked
                .checkpoint
                .is_some_and(|number| world.committed.contains(&number));
            demand(is_committed, "a command is answered when it is committed", || {
                format!("{asked:?}")
            })?;
        }
        match (answer, &asked.errand.request, self.epoch.models.get_mut(name)) {
            (Ok(Response::Pull(response)), _, Some(model)) => {
                for lease in &response.leases {
                    world.coverage.count(if lease.attempt > 1 {
                        Seen::LeasedAgain
                    } else {
                        Seen::Leased
                    });
                    let number = world.clients.lease(name, lease, &mut world.coverage);
                    model.lease(now, number, lease, &world.log)?;
                }
            }
            (Ok(Response::Acknowledge(response)), Request::Acknowledge(request), Some(model)) => {
                for (number, ack) in asked.errand.leases.iter().zip(&request.acks) {
                    let is_lost = response.lost.contains(&ack.token);
                    if model.acknowledge(now, (*number, ack), is_lost, &world.log)? {
                        world.coverage.count(Seen::LateTokenWorked);
                    } else if is_lost {
                        world.coverage.count(Seen::TokenLost);
                    }
                }
            }
            (Ok(Response::Get(response)), _, Some(model)) => {
                let status = response.consumer.as_ref().and_then(|consumer| consumer.status);
                check_status(&status.unwrap_or_default(), &asked, model, world)?;
            }
            (Ok(Response::Drop(v1::DropOperationsResponse { queues: 1.. })), ..) => {
                world.coverage.count(Seen::OperationDropped);
            }
            (Err(Refusal::OutOfRange { from, first }), ..) => {
                demand(first > from, "the advised start is after the gap", || {
                    describe(answer)
                })?;
                demand(
                    *from < self.epoch.first_kept,
                    "only what is gone is out of range",
                    || describe(answer),
                )?;
            }
            (Err(Refusal::Busy(_)), ..) if self.epoch.is_full => {
                world.coverage.count(Seen::CommandRefusedFull);
            }
            (Err(Refusal::LeadershipLost), ..) => world.coverage.count(Seen::CommandInterrupted),
            (Err(Refusal::NotLeading | Refusal::NoSuchConsumer(_)) | Ok(_), ..) => {}
            (Err(refusal), ..) => demand(false, "a valid call is served", || {
                format!("{refusal}: {asked:?}")
            })?,
        }
        Ok(())
    }
}

fn positions_of(consumers: &BTreeMap<Arc<str>, Stored>) -> BTreeMap<Arc<str>, OperationIndex> {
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
    let count = |last| model.count(&world.log, last);
    let truth = count(asked.commit.0)..=count(u64::MAX) + model.finished - finished;
    world.coverage.count(Seen::PendingChecked);
    demand(
        truth.contains(&pending),
        "a status counts the pending operations",
        || format!("{pending} instead of {truth:?}"),
    )
}

fn describe(answer: &Result<Response, Refusal>) -> String {
    let Ok(Response::Pull(response)) = answer else {
        return format!("{answer:?}");
    };
    let leases = response.leases.iter().map(|lease| {
        let indexes: Vec<_> = lease.operations.iter().map(|operation| operation.index).collect();
        (&lease.token, &lease.subject, indexes)
    });
    format!("leases {:?}", leases.collect::<Vec<_>>())
}
