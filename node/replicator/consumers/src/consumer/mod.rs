//! One consumer. `reading` brings operations from the log and moves the position. `pulls` has the calls of workers wait, `choosing` leases
//! queues to them, and `acks` ends the leases. `commands` changes the consumer for its owner, and `deployment` for workers with other
//! filters. `delay` holds operations back. `status` and `subject` describe the consumer, `checkpoint` stores it, and `loading` restores it.
//!
//! An operation moves from the log into `ahead`, from there into the cache of its `queue` when the position passes it, and then into a lease.

mod acks;
mod ahead;
mod bars;
mod budget;
mod checkpoint;
mod choosing;
mod commands;
mod delay;
mod deployment;
mod erasure;
mod gathering;
mod lease;
mod loading;
mod pulls;
mod queue;
mod queues;
mod reading;
mod redelivery;
mod status;
mod subject;
mod suspects;
mod tally;
mod tokens;
mod workers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use raftlog_proto::v1::ConsumerFilter;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::api::{CallId, Refusal};
use crate::effect::Effect;
use crate::read::{Generation, Purpose, Read, Selection};
use crate::settings::Settings;
use crate::stored::{Shortening, Stored, Update};
use crate::{AT_ONCE, Context};
use ahead::Ahead;
use bars::Bars;
use budget::READ_BYTES_MAX;
use checkpoint::{Handover, Unstored};
use choosing::RetryShare;
use erasure::Erasures;
use gathering::Gathering;
use pulls::Pull;
use queue::Queue;
use queues::{List, Queues};
use reading::{Reads, WhenFull};
pub(crate) use status::check_listing;
pub(crate) use subject::Search;
use suspects::Reservation;
use tally::Tally;
use tokens::Tokens;
use workers::Workers;

/// A consumer is **active** for this long after the last call of a worker, or after a retry or a drop. Only an active consumer caches
/// operations.
const ACTIVE_FOR: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Consumer {
    name: Arc<str>,
    pub(crate) settings: Settings,
    generation: Generation,
    /// The matches after the position, which also determine the position.
    ahead: Ahead,
    queues: Queues,
    reads: Reads,
    /// The pulls that wait, in the order of their arrival.
    pulls: VecDeque<Pull>,
    tokens: Tokens,
    workers: Workers,
    /// The filters of the present workers at the last review. Empty if there is no worker, or one that takes everything.
    served: Vec<Arc<ConsumerFilter>>,
    /// The next poll has to review the workers.
    is_review_due: bool,
    /// The latest update, if it lacks entries that the filter still has.
    update: Option<Update>,
    /// The latest update or rollback, if it has a shorter delay than the settings.
    shortening: Option<Shortening>,
    bars: Bars,
    erasures: Erasures,
    /// By the subject of the suspect.
    reservations: BTreeMap<Arc<str>, Reservation>,
    /// It is the turn of a queue that is not open yet to get the next lease.
    opens_next: bool,
    retry_share: RetryShare,
    /// The number of the latest leases that were all [thin](gathering).
    thin_leases: usize,
    gathering: Gathering,
    /// The number of operations that were done since the consumer was created, loaded or reset. A new filter does not restart it. A drop
    /// counts as one operation for each queue, even if it skips several that are gone.
    done: u64,
    /// The count of pending operations, once a client has asked for the status.
    tally: Option<Tally>,
    /// The number of the latest tally.
    last_tally: u64,
    /// The consumer gives no lease until the command with this number is committed.
    held_by: Option<u64>,
    pub(crate) unstored: Unstored,
    handover: Handover,
    /// While the stored position is before this operation, each move of the position is stored.
    store_through: OperationIndex,
    /// The state after the checkpoints so far, including one that is not committed yet. If it is `None`, the next checkpoint replaces the
    /// whole consumer.
    stored: Option<Stored>,
    /// When a checkpoint last took a change of this consumer. Before the first, it is the time when the consumer was created, loaded or
    /// reset.
    pub(crate) stored_at: MonotonicTime,
    served_since: MonotonicTime,
    /// When the latest pull arrived, or 0 if none has in this epoch. Only the status uses it.
    last_pull: UnixMicros,
    /// `None` if the consumer is not active.
    active_until: Option<MonotonicTime>,
    /// When the consumer has to be polled. Every event sets it to [`AT_ONCE`].
    pub(crate) deadline: MonotonicTime,
}

impl Consumer {
    /// A consumer without queues.
    pub(crate) fn new(
        now: MonotonicTime,
        name: Arc<str>,
        settings: Settings,
        position: OperationIndex,
        context: &mut Context,
    ) -> Self {
        Self {
            name,
            settings,
            generation: context.next_generation(),
            ahead: Ahead::after(position),
            queues: Queues::default(),
            reads: Reads::default(),
            pulls: VecDeque::new(),
            tokens: Tokens::new(context.token_prefix()),
            workers: Workers::default(),
            served: Vec::new(),
            is_review_due: false,
            update: None,
            shortening: None,
            bars: Bars::default(),
            erasures: Erasures {
                obeyed: context.last_erasure,
                ..Erasures::default()
            },
            reservations: BTreeMap::new(),
            opens_next: true,
            retry_share: RetryShare::default(),
            thin_leases: 0,
            gathering: Gathering::Off,
            done: 0,
            tally: None,
            last_tally: 0,
            held_by: None,
            unstored: Unstored::default(),
            handover: Handover::NotBegun,
            store_through: OperationIndex(0),
            stored: None,
            stored_at: now,
            served_since: now,
            last_pull: UnixMicros::default(),
            active_until: None,
            deadline: AT_ONCE,
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active_until.is_some()
    }

    pub(crate) fn has_pulls(&self) -> bool {
        !self.pulls.is_empty()
    }

    fn gives_leases(&self) -> bool {
        self.held_by.is_none() && !self.settings.is_paused
    }

    pub(crate) fn cached_bytes(&self) -> usize {
        self.ahead.bytes + self.ahead.scheduled_bytes + self.queues.cached_bytes()
    }

    /// Discards the matches that an inactive consumer has scanned. The log may have dropped them since, and only a new scan can tell.
    fn forget_idle_scan(&mut self) {
        if !self.is_active() {
            self.ahead.clear();
        }
    }

    fn empty_caches_of_queues(&mut self) {
        if self.queues.cached_bytes() > 0 {
            for subject in self.queues.select(|_, queue| !queue.cached.is_empty()) {
                self.queues.edit(&subject, Queue::rewind);
            }
        }
    }

    fn activate(&mut self, now: MonotonicTime) {
        self.forget_idle_scan();
        self.active_until = Some(now + ACTIVE_FOR);
        self.deadline = AT_ONCE;
    }

    pub(crate) fn cancel(&mut self, id: CallId) {
        self.pulls.retain(|pull| pull.id != id);
    }

    /// Abandons the consumer's reads. Returns the pulls that wait, which the caller has to answer.
    pub(crate) fn end(self, context: &mut Context) -> impl Iterator<Item = CallId> + use<> {
        context.effects.push(Effect::Forget(self.generation));
        self.pulls.into_iter().map(|pull| pull.id)
    }

    /// Refuses the pulls that wait.
    pub(crate) fn refuse_pulls(&mut self, refusal: &Refusal, context: &mut Context) {
        let answers = self
            .pulls
            .drain(..)
            .map(|pull| Effect::Answer(pull.id, Err(refusal.clone())));
        context.effects.extend(answers);
    }

    /// Does everything that is due. If the consumer is active, it may cache operations with a weight of `budget`.
    pub(crate) fn poll(&mut self, now: MonotonicTime, budget: usize, context: &mut Context) {
        if self.has_pulls() {
            self.activate(now);
        } else if self.active_until.take_if(|until| *until <= now).is_some() {
            self.ahead.clear();
        }
        let budget = if self.is_active() { budget } else { 0 };
        if !self.is_active() {
            self.empty_caches_of_queues();
        } else if budget < self.reads.budget && self.cached_bytes() / 2 > budget {
            // Other consumers need the memory that this one has borrowed.
            self.ahead.clear();
            self.empty_caches_of_queues();
        }
        self.release_due(context);
        self.review_gathering(context);
        if self.is_review_due {
            self.review_workers(now);
        }
        self.account_retries(now, context);
        // During a handover, workers cannot extend their leases.
        if self.handover == Handover::NotBegun {
            self.expire(now, context);
        }
        self.disregard_erased_leases();
        self.pass_open_queues(budget, WhenFull::Wait);
        self.gather(budget, context);
        self.end_needless_reservations();
        self.serve_pulls(now, budget, context);
        self.begin_reads(now, budget, context);
        self.continue_tally(context);
        let timers = [List::LeasedFirst, List::LeasedRetry, List::Waiting].into_iter();
        let timers = timers.filter_map(|list| Some(MonotonicTime(self.queues.list(list).first()?.0)));
        let times = timers.chain(self.pulls.iter().flat_map(Pull::times));
        let times = times.chain(self.reads.times()).chain(self.active_until);
        let times = times.chain(self.admission_times());
        self.deadline = times
            .filter(|time| *time > now)
            .min()
            .unwrap_or(MonotonicTime::NEVER);
    }

    fn read_of(
        &self,
        purpose: Purpose,
        selection: Selection,
        from: OperationIndex,
        to: Option<OperationIndex>,
        bytes_max: usize,
    ) -> Read {
        assert!(to.is_none_or(|to| from <= to), "a read has a range");
        Read {
            consumer: Arc::clone(&self.name),
            generation: self.generation,
            purpose,
            selection,
            from,
            to,
            bytes_max: bytes_max.clamp(1, READ_BYTES_MAX),
        }
    }
}
