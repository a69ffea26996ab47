//! One consumer. `reading` brings operations from the log and moves the position. `pulls` queues the calls of workers, `dispatch` leases
//! queues to them, and `acks` ends the leases. `commands` changes the consumer for its owner, and `deployment` for workers with other
//! filters. `delay` holds operations back. `status` and `subject` describe the consumer, `checkpoint` stores it, and `loading` restores it.
//!
//! An operation moves from the log into `read_ahead`, from there into the cache of its `queue` when the position passes it, and then into a
//! lease.

mod acks;
mod budget;
mod checkpoint;
mod commands;
mod delay;
mod deployment;
mod dispatch;
mod erasure;
mod exclusions;
mod lease;
mod loading;
mod pending_count;
mod prefetch;
mod pulls;
mod queue;
mod queues;
mod read_ahead;
mod reading;
mod redelivery;
mod status;
mod subject;
mod suspects;
mod tokens;
mod workers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use raftlog_proto::v1::ConsumerFilter;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::api::{ConsumerCallId, ConsumerRejection};
use crate::effect::ConsumerEffect;
use crate::read::{ConsumerGeneration, ConsumerReadPurpose, ConsumerReadRequest, SubjectSelection};
use crate::settings::ValidatedConsumerSettings;
use crate::stored::{PendingDelayReduction, PendingFilterUpdate, StoredConsumer};
use crate::{AT_ONCE, ConsumerContext};
use budget::READ_BYTES_MAX;
use checkpoint::{ConsumerDirtyFlags, LeaseHandoverState};
use dispatch::RetryTimeBudget;
use erasure::ConsumerErasureState;
use exclusions::WorkerExclusions;
use pending_count::PendingCount;
use prefetch::PrefetchState;
use pulls::WaitingPull;
use queue::OpenQueue;
use queues::{OpenQueueTable, QueueListKind};
use read_ahead::ReadAheadBuffer;
use reading::{CacheFullPolicy, ConsumerReadState};
pub(crate) use status::check_listing;
pub(crate) use subject::SubjectProgressStep;
use suspects::WorkerReservation;
use tokens::LeaseTokenIssuer;
use workers::WorkerRegistry;

/// A consumer is **active** for this long after the last call of a worker, or after a retry or a drop. Only an active consumer caches
/// operations.
const ACTIVE_FOR: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Consumer {
    name: Arc<str>,
    pub(crate) settings: ValidatedConsumerSettings,
    generation: ConsumerGeneration,
    /// The matches after the position, which also determine the position.
    read_ahead: ReadAheadBuffer,
    queues: OpenQueueTable,
    reads: ConsumerReadState,
    /// The pulls that wait, in the order of their arrival.
    pulls: VecDeque<WaitingPull>,
    tokens: LeaseTokenIssuer,
    workers: WorkerRegistry,
    /// The filters of the present workers at the last review. Empty if there is no worker, or one that takes everything.
    served_filters: Vec<Arc<ConsumerFilter>>,
    /// The next poll has to review the workers.
    is_review_due: bool,
    /// The latest update, if it lacks entries that the filter still has.
    update: Option<PendingFilterUpdate>,
    /// The latest update or rollback, if it has a shorter delay than the settings.
    delay_reduction: Option<PendingDelayReduction>,
    exclusions: WorkerExclusions,
    erasures: ConsumerErasureState,
    /// By the subject of the suspect.
    reservations: BTreeMap<Arc<str>, WorkerReservation>,
    /// It is the turn of a queue that is not open yet to get the next lease.
    opens_next: bool,
    retry_budget: RetryTimeBudget,
    /// The number of the latest leases that were all [thin](prefetch).
    thin_leases: usize,
    prefetch: PrefetchState,
    /// The number of operations that were done since the consumer was created, loaded or reset. A new filter does not restart it. A drop
    /// counts as one operation for each queue, even if it skips several that are gone.
    done: u64,
    /// The count of pending operations, once a client has asked for the status.
    pending_count: Option<PendingCount>,
    /// The sequence number of the latest pending count.
    last_pending_count_number: u64,
    /// The consumer gives no lease until the command with this number is committed.
    held_by: Option<u64>,
    pub(crate) dirty: ConsumerDirtyFlags,
    handover: LeaseHandoverState,
    /// While the stored position is before this operation, each move of the position is stored.
    store_through: OperationIndex,
    /// The state after the checkpoints so far, including one that is not committed yet. If it is `None`, the next checkpoint replaces the
    /// whole consumer.
    stored: Option<StoredConsumer>,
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
        settings: ValidatedConsumerSettings,
        position: OperationIndex,
        context: &mut ConsumerContext,
    ) -> Self {
        Self {
            name,
            settings,
            generation: context.next_generation(),
            read_ahead: ReadAheadBuffer::after(position),
            queues: OpenQueueTable::default(),
            reads: ConsumerReadState::default(),
            pulls: VecDeque::new(),
            tokens: LeaseTokenIssuer::new(context.token_prefix()),
            workers: WorkerRegistry::default(),
            served_filters: Vec::new(),
            is_review_due: false,
            update: None,
            delay_reduction: None,
            exclusions: WorkerExclusions::default(),
            erasures: ConsumerErasureState {
                applied_through: context.last_erasure,
                ..ConsumerErasureState::default()
            },
            reservations: BTreeMap::new(),
            opens_next: true,
            retry_budget: RetryTimeBudget::default(),
            thin_leases: 0,
            prefetch: PrefetchState::Off,
            done: 0,
            pending_count: None,
            last_pending_count_number: 0,
            held_by: None,
            dirty: ConsumerDirtyFlags::default(),
            handover: LeaseHandoverState::NotBegun,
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
        self.read_ahead.bytes + self.read_ahead.scheduled_bytes + self.queues.cached_bytes()
    }

    /// Discards the matches that an inactive consumer has scanned. The log may have dropped them since, and only a new scan can tell.
    fn forget_idle_scan(&mut self) {
        if !self.is_active() {
            self.read_ahead.clear();
        }
    }

    fn empty_caches_of_queues(&mut self) {
        if self.queues.cached_bytes() > 0 {
            for subject in self.queues.select(|_, queue| !queue.cached.is_empty()) {
                self.queues.edit(&subject, OpenQueue::rewind);
            }
        }
    }

    fn activate(&mut self, now: MonotonicTime) {
        self.forget_idle_scan();
        self.active_until = Some(now + ACTIVE_FOR);
        self.deadline = AT_ONCE;
    }

    pub(crate) fn cancel(&mut self, id: ConsumerCallId) {
        self.pulls.retain(|pull| pull.id != id);
    }

    /// Abandons the consumer's reads. Returns the waiting pulls, to which the caller has to respond.
    pub(crate) fn end(self, context: &mut ConsumerContext) -> impl Iterator<Item = ConsumerCallId> + use<> {
        context.effects.push(ConsumerEffect::CancelReads(self.generation));
        self.pulls.into_iter().map(|pull| pull.id)
    }

    /// Rejects the pulls that wait.
    pub(crate) fn reject_pulls(&mut self, rejection: &ConsumerRejection, context: &mut ConsumerContext) {
        let responses = self
            .pulls
            .drain(..)
            .map(|pull| ConsumerEffect::Respond(pull.id, Err(rejection.clone())));
        context.effects.extend(responses);
    }

    /// Does everything that is due. If the consumer is active, it may cache operations with a weight of `budget`.
    pub(crate) fn poll(&mut self, now: MonotonicTime, budget: usize, context: &mut ConsumerContext) {
        if self.has_pulls() {
            self.activate(now);
        } else if self.active_until.take_if(|until| *until <= now).is_some() {
            self.read_ahead.clear();
        }
        let budget = if self.is_active() { budget } else { 0 };
        if !self.is_active() {
            self.empty_caches_of_queues();
        } else if budget < self.reads.budget && self.cached_bytes() / 2 > budget {
            // Other consumers need the memory that this one has borrowed.
            self.read_ahead.clear();
            self.empty_caches_of_queues();
        }
        self.release_due(context);
        self.review_prefetch(context);
        if self.is_review_due {
            self.review_workers(now);
        }
        self.account_retries(now, context);
        // During a handover, workers cannot extend their leases.
        if self.handover == LeaseHandoverState::NotBegun {
            self.expire(now, context);
        }
        self.disregard_erased_leases();
        self.pass_open_queues(budget, CacheFullPolicy::Wait);
        self.prefetch(budget, context);
        self.end_needless_reservations();
        self.serve_pulls(now, budget, context);
        self.begin_reads(now, budget, context);
        self.continue_pending_count(context);
        let timers = [
            QueueListKind::LeasedFirstAttempt,
            QueueListKind::LeasedRetry,
            QueueListKind::Waiting,
        ]
        .into_iter();
        let timers = timers.filter_map(|list| Some(MonotonicTime(self.queues.list(list).first()?.0)));
        let times = timers.chain(self.pulls.iter().flat_map(WaitingPull::deadlines));
        let times = times.chain(self.reads.deadlines()).chain(self.active_until);
        let times = times.chain(self.admission_times());
        self.deadline = times
            .filter(|time| *time > now)
            .min()
            .unwrap_or(MonotonicTime::NEVER);
    }

    fn read_of(
        &self,
        purpose: ConsumerReadPurpose,
        selection: SubjectSelection,
        from: OperationIndex,
        to: Option<OperationIndex>,
        bytes_max: usize,
    ) -> ConsumerReadRequest {
        assert!(to.is_none_or(|to| from <= to), "a read has a range");
        ConsumerReadRequest {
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
