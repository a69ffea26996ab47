//! Consumers, as the leader's replicator serves them: events in, effects out. No I/O, no clock, no threads.
//!
//! A consumer has a **position** and a table of **open queues**. One invariant says everything:
//!
//! > A matching operation is done if and only if its index is at most the position, and its queue is not open with a next index at or
//! > below it.
//!
//! A group with a backlog has a position of its own, which then takes the place of the consumer's for its operations.
//!
//! It holds in memory after every event. A round of checkpoints copies position and queues as they were at one moment, so it holds in the
//! [stored] table too, which only lacks the latest acknowledgements.
//!
//! A driver passes the node's messages, the [`ConsumerApiCall`]s of clients and the results of [`ConsumerReadRequest`]s to [`ConsumerCore`]. After each, and at the
//! [deadline](ConsumerCore::deadline), it calls [`ConsumerCore::poll`] and carries out the [`ConsumerEffect`]s.
//!
//! | term | meaning |
//! | --- | --- |
//! | match | a committed operation that the consumer's filter selects, unless it is erased or has expired |
//! | queue | the matches of one subject, or all matches if the order is `log` |
//! | open queue | a queue with a match that the position has passed, and that is not done |
//! | group | the subjects with the same first segments, if the consumer has a `group_depth`; groups take turns |
//! | backlog of a group | its matches that the consumer's position has passed, and that no queue has yet |
//! | scheduled | a match is scheduled until the consumer's delay has passed, and then **due** |
//! | worker | a client that pulls leases, and acknowledges them |
//! | lease | the next operations of one queue, which one worker has for a limited time |
//! | command | a call that changes a consumer: declare, delete, retry, drop, reset, pause, resume or redeliver |
//! | checkpoint | an entry of the node's log with the changes of the stored table |
//! | round | the checkpoints that store one state of a consumer; within its share, that is a single one |
//! | share | the open queues that each consumer may have; beyond it, consumers draw on one **pool** |
//! | dormant queue | an open queue in a compact form, which a consumer uses beyond its share; the others are **active** |
//! | handover | the end of an epoch before a planned stop, which stores the running leases for the next |
//! | epoch | a period in which this replicator serves consumers; it begins from the committed table |

mod access;
mod api;
mod consumer;
mod effect;
mod epoch;
mod log_clock;
mod owner;
mod pool;
mod read;

use std::sync::Arc;
use std::time::Duration;

use raftlog_consumer_model::calls::{ConsumerRejection, Response};
use raftlog_consumer_model::stored;
use raftlog_expiry_planner::{ExpiryContext, ExpiryQueryId, ExpiryQueryResult};
use raftlog_model::clock::ClockCorrections;
use raftlog_model::codec::LogDecodeError;
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::ReplicatedKvTable;
use raftlog_planted::plant;
use raftlog_replicate_log::ConsumersControl;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::proposal::ProposalAnswer;
use raftlog_time::MonotonicTime;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

pub use api::{ConsumerApiCall, ConsumerCallAdmission, ConsumerCallId, ConsumerStartSearch};
use consumer::views::stored::StoredConsumerView;
pub use effect::ConsumerEffect;
use epoch::ConsumerEpoch;
use log_clock::LogClock;
pub use read::{
    ConsumerGeneration, ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, OperationSelection,
    SubjectSelection, SurveyedGroup, weight,
};

/// At this interval, positions move past the operations that do not match, and consumers review their workers. All do so at the same time,
/// so that one checkpoint stores the changes.
const POSITION_INTERVAL: Duration = Duration::from_secs(5);

/// A deadline that has always passed, so that the next poll does the work.
const AT_ONCE: MonotonicTime = MonotonicTime(0);

/// The bounds of consumers. Apart from the size of the pool, only tests change them, to reach them with little data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerLimits {
    /// Maximum number of open queues in the share of a consumer. The backlogs of its groups have another share of this size.
    pub queues_max: usize,
    /// The number of places in the pool of open queues.
    pub pool_size: usize,
    /// A round continues in another checkpoint after this many bytes.
    pub round_part_bytes: usize,
    /// A retry of all queues, or an erasure, visits this many dormant queues in one step.
    pub step_rows: usize,
    /// The memory, by [`weight`], for the operations that a consumer has read and not leased yet. Up to eight consumers with workers get
    /// this much each. If there are more, they share eight times this much. If there are fewer, a backlog of many
    /// subjects may use the rest.
    pub cache_bytes: usize,
}

impl Default for ConsumerLimits {
    fn default() -> Self {
        Self {
            queues_max: 10_000,
            pool_size: 0,
            round_part_bytes: 512 << 10,
            step_rows: 16_384,
            cache_bytes: 8 << 20,
        }
    }
}

/// The state that all consumers of a replicator share.
#[derive(Debug)]
struct ConsumerContext {
    limits: ConsumerLimits,
    random: ChaCha8Rng,
    last_generation: u64,
    /// The places in the pool that all consumers have taken.
    pool_used: usize,
    /// The last committed `$erase` operation, or 0.
    last_erasure: OperationIndex,
    expiry: ExpiryContext,
    /// The node reports the log time before each epoch.
    log_clock: LogClock,
    clock_corrections: ClockCorrections,
    /// When the latest call arrived.
    called_at: MonotonicTime,
    /// The effects that the next poll returns.
    effects: Vec<ConsumerEffect>,
}

impl ConsumerContext {
    fn next_generation(&mut self) -> ConsumerGeneration {
        self.last_generation += 1;
        ConsumerGeneration(self.last_generation)
    }

    fn token_prefix(&mut self) -> u64 {
        let prefix = self.random.random();
        plant!(TokensRepeat, let prefix = 0);
        prefix
    }

    fn respond(&mut self, id: ConsumerCallId, response: Result<Response, ConsumerRejection>) {
        self.effects.push(ConsumerEffect::Respond(id, response));
    }
}

/// All consumers of a replicator. It serves them only during an epoch, which its node begins when it leads.
#[derive(Debug)]
pub struct ConsumerCore {
    context: ConsumerContext,
    /// The parts of the table that the node has sent so far. The next epoch begins from them.
    loaded: ReplicatedKvTable,
    epoch: Option<ConsumerEpoch>,
    /// The process is about to end, so no further epoch begins.
    is_stopping: bool,
}

impl ConsumerCore {
    /// `seed` has to differ between processes, because tokens derive from it.
    pub fn new(limits: ConsumerLimits, seed: u64) -> Self {
        let context = ConsumerContext {
            limits,
            random: ChaCha8Rng::seed_from_u64(seed),
            last_generation: 0,
            pool_used: 0,
            last_erasure: OperationIndex(0),
            expiry: ExpiryContext::default(),
            log_clock: LogClock::default(),
            clock_corrections: ClockCorrections::default(),
            called_at: MonotonicTime::default(),
            effects: Vec::new(),
        };
        Self {
            context,
            loaded: ReplicatedKvTable::default(),
            epoch: None,
            is_stopping: false,
        }
    }

    /// Takes a message of the node. The driver passes [`ConsumersControl::End`] when the stream ends. Fails if the table is invalid.
    pub fn control(&mut self, now: MonotonicTime, control: ConsumersControl) -> Result<(), LogDecodeError> {
        match (control, &mut self.epoch) {
            (ConsumersControl::Load(part), _) => {
                self.loaded.apply(&part);
                stored::check_size(&self.loaded)
                    .inspect_err(|_| self.loaded = ReplicatedKvTable::default())?;
            }
            (ConsumersControl::Begin(number), _) => {
                let table = self.end_epoch();
                if !self.is_stopping {
                    let mut epoch = ConsumerEpoch::begin(now, number, &table, &mut self.context)?;
                    epoch.apply_cutoffs(now, &ExpiryCutoffs::new(), &mut self.context);
                    self.epoch = Some(epoch);
                }
            }
            (ConsumersControl::LogTime(reported), epoch) => {
                self.context.log_clock = LogClock {
                    reported,
                    reported_at: now,
                };
                if let Some(epoch) = epoch {
                    epoch.log_time_reported(&self.context);
                }
            }
            (ConsumersControl::ClockCorrections(corrections), _) => {
                self.context.clock_corrections = *corrections;
            }
            (ConsumersControl::End, _) => {
                self.end_epoch();
                self.context.clock_corrections = ClockCorrections::default();
                self.context.expiry.request = None;
            }
            (ConsumersControl::ReviewExpiry(request), _) => self.context.expiry.request = Some(request),
            (ConsumersControl::Full(is_full), Some(epoch)) => epoch.set_full(is_full),
            (ConsumersControl::Handover, Some(epoch)) => epoch.hand_over(),
            (ConsumersControl::Full(_) | ConsumersControl::Handover, None) => {}
        }
        Ok(())
    }

    /// Takes an answer of the node, and ignores it unless it is for the last [`ConsumerEffect::Propose`].
    pub fn answered(&mut self, answer: &ProposalAnswer) {
        if let Some(epoch) = &mut self.epoch {
            epoch.answered(answer, &mut self.context);
        }
    }

    /// Ends the current epoch, if any. Returns the table that was loaded for the next.
    fn end_epoch(&mut self) -> ReplicatedKvTable {
        if let Some(epoch) = self.epoch.take() {
            epoch.end(&mut self.context);
        }
        std::mem::take(&mut self.loaded)
    }

    /// Prepares a clean stop of this process. The epoch stores progress and leases as for a handover, although the node has not asked for
    /// that. The driver goes on until [`Self::has_stopped`].
    pub fn stop(&mut self) {
        self.is_stopping = true;
        if let Some(epoch) = &mut self.epoch {
            epoch.stop();
        }
    }

    /// Whether [`Self::stop`] was called, and waiting would store nothing more.
    pub fn has_stopped(&self) -> bool {
        self.is_stopping
            && !self
                .epoch
                .as_ref()
                .is_some_and(ConsumerEpoch::is_storing_last_state)
    }

    /// Changes [`ConsumerLimits::pool_size`]. The queues beyond a lower size stay open.
    pub fn resize_pool(&mut self, size: usize) {
        self.context.limits.pool_size = size;
    }

    /// Whether calls are served now.
    pub fn is_serving(&self) -> bool {
        self.epoch.as_ref().is_some_and(ConsumerEpoch::is_serving)
    }

    /// Whether workers or clients wait for new operations, so that the node should report commits without delay.
    pub fn has_waiting_clients(&self) -> bool {
        self.epoch
            .as_ref()
            .is_some_and(ConsumerEpoch::has_waiting_clients)
    }

    /// The number of retries of all queues that run in steps, and are not committed yet.
    pub fn bulk_retry_count(&self) -> usize {
        self.epoch.as_ref().map_or(0, ConsumerEpoch::bulk_retry_count)
    }

    /// The weight of all operations in memory.
    pub fn cached_bytes(&self) -> usize {
        self.epoch.as_ref().map_or(0, ConsumerEpoch::cached_bytes)
    }

    /// Returns a consumer as a checkpoint would store it now, including uncommitted commands. The simulator checks the invariant with it.
    pub fn uncommitted(&self, name: &str) -> Option<stored::StoredConsumer> {
        let consumer = self.epoch.as_ref()?.consumer(name)?;
        Some(StoredConsumerView::of(consumer).with_all_rows())
    }

    /// Whether a consumer has sent a part of a round of checkpoints, and not the last. The simulator checks rounds with it.
    pub fn is_within_round(&self, name: &str) -> bool {
        let consumer = self.epoch.as_ref().and_then(|epoch| epoch.consumer(name));
        consumer.is_some_and(|consumer| consumer.checkpoints().is_within_round())
    }

    /// Takes the call of a client.
    pub fn call(
        &mut self,
        now: MonotonicTime,
        id: ConsumerCallId,
        call: ConsumerApiCall,
    ) -> ConsumerCallAdmission {
        self.context.called_at = now;
        let Some(epoch) = self.epoch.as_mut().filter(|epoch| epoch.is_serving()) else {
            self.context.respond(id, Err(ConsumerRejection::NotLeading));
            return ConsumerCallAdmission::Accepted;
        };
        epoch.call(now, id, call, &mut self.context)
    }

    /// Forgets a waiting pull whose client has gone, so that it gets no lease.
    pub fn cancel(&mut self, id: ConsumerCallId) {
        if let Some(epoch) = &mut self.epoch {
            epoch.cancel(id);
        }
    }

    /// Takes the result of a read.
    pub fn read_completed(
        &mut self,
        now: MonotonicTime,
        read: &ConsumerReadRequest,
        found: ConsumerReadResult,
    ) {
        if let Some(epoch) = &mut self.epoch {
            epoch.read_completed(now, read, found, &mut self.context);
        }
    }

    /// Notes that the replicator has taken a snapshot at this operation, so members may soon drop the operations up to it. Positions are
    /// therefore moved and stored up to that index now. Otherwise, the next leader would have to search operations that are gone.
    pub fn snapshot_taken(&mut self, index: OperationIndex) {
        if let Some(epoch) = &mut self.epoch {
            epoch.store_positions_through(index);
        }
    }

    /// Takes the index of the last committed `$erase` operation. The driver calls this before a poll whose commit index includes it.
    pub fn erasure_committed(&mut self, index: OperationIndex) {
        if index > self.context.last_erasure {
            self.context.last_erasure = index;
            if let Some(epoch) = &mut self.epoch {
                epoch.forget_operations(&mut self.context);
            }
        }
    }

    /// Takes the cutoffs of the replicator. The driver calls this before a poll whose commit index includes their `$expire` operation.
    pub fn cutoffs_committed(&mut self, now: MonotonicTime, cutoffs: &Arc<ExpiryCutoffs>) {
        if !Arc::ptr_eq(cutoffs, &self.context.expiry.cutoffs) {
            let earlier = std::mem::replace(&mut self.context.expiry.cutoffs, Arc::clone(cutoffs));
            if let Some(epoch) = &mut self.epoch {
                epoch.apply_cutoffs(now, &earlier, &mut self.context);
            }
        }
    }

    /// Takes the result of an [`ExpiryEffect::Query`](raftlog_expiry_planner::ExpiryEffect::Query).
    pub fn expiry_query_completed(
        &mut self,
        now: MonotonicTime,
        id: ExpiryQueryId,
        result: ExpiryQueryResult,
    ) {
        if let Some(epoch) = &mut self.epoch {
            epoch.expiry_query_completed(now, id, result, &mut self.context);
        }
    }

    /// Does everything that is due. `commit` is the replicator's commit index.
    pub fn poll(&mut self, now: MonotonicTime, commit: OperationIndex) -> Vec<ConsumerEffect> {
        if let Some(epoch) = &mut self.epoch {
            epoch.poll(now, commit, &mut self.context);
        }
        let ConsumerContext { effects, expiry, .. } = &mut self.context;
        effects.extend(expiry.effects.drain(..).map(ConsumerEffect::Expiry));
        std::mem::take(effects)
    }

    /// When to poll again without an event. New commits need no poll, because a [`ConsumerReadPurpose::Scan`] waits for them.
    pub fn deadline(&self) -> MonotonicTime {
        self.epoch
            .as_ref()
            .map_or(MonotonicTime::NEVER, ConsumerEpoch::deadline)
    }
}
