//! One member: consensus, and the rules by which its leader appends.
//!
//! `admission` decides every request of a client, with `conditions`, `filter_conditions` and `duplicates`. Responses then wait in `waiting`.
//! `own_entries` appends the leader's own entries, by the rules in `execution_mark`, `schedules` and `ticks`. `events` passes all other events on to
//! consensus.

mod admission;
mod clock_corrections;
mod conditions;
mod duplicates;
mod events;
mod execution_mark;
mod filter_conditions;
mod own_entries;
mod schedules;
mod ticks;
mod waiting;

use std::collections::BTreeMap;
use std::ops::Deref;

use raftlog_model::ids::{LogIndex, MemberId, Term};
use raftlog_planted::plant;
use raftlog_raft::durability::HardState;
use raftlog_raft::log::RaftLogState as _;
use raftlog_raft::{Raft, RaftApplication, RaftConfig};
use raftlog_time::{MonotonicTime, UnixMicros};
use rand_chacha::ChaCha8Rng;

use crate::clock::ClusterWallClockTracker;
use crate::consensus::{ReplicaEffect, ReplicaLog, ReplicaMessage, WallClock};
use crate::entry::LogEntry;
use crate::log_state::ReplicaLogState;
use crate::proposal::{ProposalEffect, ProposalStreamId, SubjectLookupId};
use crate::replicated_state::ReplicatedState;
use conditions::AppendConditionCheckState;
use duplicates::PendingDuplicateChecks;
pub(crate) use filter_conditions::FilterSearchProgress;
pub use own_entries::OwnEntry;
use ticks::StateMachineTimerState;
use waiting::PendingProposalResponses;

/// The default of [`RaftReplica::set_subjects_max`].
pub const SUBJECTS_MAX: usize = 200_000;
/// The default of [`RaftReplica::set_comparisons_max`]. They take about a millisecond.
pub const COMPARISONS_MAX: u64 = 32_768;

/// A member. It dereferences to [`Raft`] for reading only: every change goes through a method of its own.
#[derive(Debug)]
pub struct RaftReplica {
    raft: Raft<ConsensusCallbacks>,
    /// The open streams of proposals that have reached this member.
    pub(crate) streams: BTreeMap<ProposalStreamId, ProposalStreamState>,
    duplicates: PendingDuplicateChecks,
    ticks: StateMachineTimerState,
    /// The last lookup of subjects, in any term.
    last_lookup: SubjectLookupId,
    subjects_max: usize,
    comparisons_max: u64,
    /// The comparisons that conditions may still make in this turn.
    comparisons_left: u64,
}

/// The state of a stream of proposals. They have to be appended in order and without a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProposalStreamState {
    /// The stream's proposals are accepted only in this term, because a new leader may have truncated the earlier ones.
    BegunIn(Term),
    /// One of its proposals was rejected, and so are all later ones.
    Rejected,
}

/// The part of a [`RaftReplica`] that consensus calls back.
#[derive(Debug, Default)]
pub struct ConsensusCallbacks {
    clocks: ClusterWallClockTracker,
    /// This and `conditions` are empty unless this member leads.
    waiting: PendingProposalResponses,
    conditions: AppendConditionCheckState,
    /// The last `$expire` operation that this leader has appended in its term.
    last_expiry: LogIndex,
}

impl RaftApplication for ConsensusCallbacks {
    type Entry = LogEntry;
    type State = ReplicaLogState;
    type Attachment = WallClock;
    type Effect = ProposalEffect;

    fn committed(&mut self, log: &ReplicaLog, effects: &mut Vec<ReplicaEffect>) {
        self.waiting.respond_committed(log, effects);
    }

    fn confirmed(
        &mut self,
        log: &ReplicaLog,
        round: impl FnOnce() -> Option<u64>,
        effects: &mut Vec<ReplicaEffect>,
    ) {
        self.waiting.respond_confirmed(log, round, effects);
    }

    fn stepped_down(&mut self, effects: &mut Vec<ReplicaEffect>) {
        self.last_expiry = LogIndex(0);
        let undecided = std::mem::take(&mut self.conditions).into_waiting();
        std::mem::take(&mut self.waiting).abandon(undecided, effects);
    }

    fn received(
        &mut self,
        now: MonotonicTime,
        message: &ReplicaMessage,
        term: Term,
        leader: Option<MemberId>,
        state: &mut ReplicaLogState,
    ) {
        // Only the clocks of members are recorded, which limits their number.
        if state.configuration().member(message.from).is_some() {
            self.clocks.observe_message(now, message, term, leader);
        }
        plant!(LevelAtOnce, state.force_feature_level(message.level));
    }

    fn attachment(&mut self, now: MonotonicTime, state: &ReplicaLogState) -> Option<WallClock> {
        self.clocks.observe_log(now, state.replicated().time);
        self.clocks.report(now)
    }
}

impl RaftReplica {
    /// Starts a member from its disk, which holds everything in `log` and `hard_state`.
    pub fn new(
        config: RaftConfig,
        hard_state: HardState,
        log: ReplicaLog,
        random: ChaCha8Rng,
        now: MonotonicTime,
    ) -> Self {
        Self {
            raft: Raft::new(
                config,
                ConsensusCallbacks::default(),
                hard_state,
                log,
                random,
                now,
            ),
            streams: BTreeMap::new(),
            duplicates: PendingDuplicateChecks::default(),
            ticks: StateMachineTimerState::default(),
            last_lookup: 0,
            subjects_max: SUBJECTS_MAX,
            comparisons_max: COMPARISONS_MAX,
            comparisons_left: COMPARISONS_MAX,
        }
    }

    /// Sets the approximate limit on the subjects whose last operation a leader keeps in memory. It asks its replicator for others.
    pub fn set_subjects_max(&mut self, subjects_max: usize) {
        self.subjects_max = subjects_max;
    }

    /// Sets how often a leader compares an operation with the filter of a condition in one turn, which ends with a [flush](Self::flush).
    pub fn set_comparisons_max(&mut self, comparisons_max: u64) {
        self.comparisons_max = comparisons_max.max(1);
    }

    /// [`Raft::deadline`], or the time at which conditions need another turn.
    pub fn deadline(&self) -> MonotonicTime {
        self.raft.deadline().min(self.application().conditions.deadline())
    }

    /// [`Raft::flush`], after a turn for conditions, and a check of the proposals that wait.
    pub fn flush(&mut self, now: MonotonicTime) -> Vec<ReplicaEffect> {
        self.continue_comparisons(now);
        self.application().waiting.assert_invariants(self.log());
        self.raft.flush(now)
    }

    /// Reports this member's wall clock. The runtime repeats that often, as the clock may be set.
    pub fn set_wall_clock(&mut self, now: MonotonicTime, wall_clock: UnixMicros) {
        let id = self.id();
        let term = self.term();
        let is_leader = self.is_leader();
        let commit = self.log().committed_operations();
        self.raft.state_mut().age_keys(now, commit);
        let (hooks, log) = self.raft.application_mut();
        hooks.clocks.set_own(now, wall_clock);
        // An idle leader has to notice jumps too.
        if is_leader {
            hooks.clocks.estimate(now, id, term, log);
        }
        self.observe_log_time(now);
    }

    /// How far a member's wall clock was ahead of the local clock in this term, in microseconds.
    pub fn clock_offset(&self, member: MemberId) -> Option<i64> {
        self.application().clocks.offset_of(member, self.term())
    }

    /// How far the time of this leader's next operation is ahead of the wall clocks of its quorum, in microseconds. `None` on other
    /// members, and until it serves.
    pub fn log_time_offset(&self, now: MonotonicTime) -> Option<i64> {
        self.assigns_log_time()
            .then(|| self.application().clocks.offset_of_log(now, self.term()))?
    }

    fn assigns_log_time(&self) -> bool {
        self.is_leader() && self.has_served_level()
    }

    /// The time for the next submission; 0 unless this member leads and serves.
    pub fn next_time(&mut self, now: MonotonicTime) -> UnixMicros {
        if !self.assigns_log_time() {
            return UnixMicros::default();
        }
        let id = self.id();
        let term = self.term();
        let (hooks, log) = self.raft.application_mut();
        hooks.clocks.next_time(now, id, term, log)
    }

    /// The log time as far as this member knows it. Unless it leads, that is behind by the delay of messages.
    pub fn known_log_time(&mut self, now: MonotonicTime) -> UnixMicros {
        if self.assigns_log_time() {
            return self.next_time(now);
        }
        let trusted = self
            .application()
            .clocks
            .report(now)
            .and_then(|clocks| clocks.trusted);
        self.state().time.max(trusted.unwrap_or_default())
    }

    fn state(&self) -> &ReplicatedState {
        self.log().replicated_state()
    }
}

impl Deref for RaftReplica {
    type Target = Raft<ConsensusCallbacks>;

    fn deref(&self) -> &Raft<ConsensusCallbacks> {
        &self.raft
    }
}
