//! The state machine of one member. Messages, proposals, time and completed writes go in; effects come out.

mod divergence;
mod election;
mod feature_level;
mod follower;
mod health;
mod history;
mod leader;
mod lease;
mod members;
mod planned_raise;
mod progress;
mod proposals;
mod reads;
mod replication;
mod reserves;
mod snapshot;
mod timer;
mod transfer;
mod watchdog;

use std::borrow::Cow;
use std::collections::VecDeque;

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, Term};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;
use rand_chacha::ChaCha8Rng;

use crate::application::{RaftApplication, RaftEffectOf, RaftMessageOf};
use crate::config::RaftConfig;
use crate::durability::{DurabilityTracker, HardState, PersistTicket};
use crate::effect::{ElectionCause, PersistRequest, RaftEffect, RaftNotice};
use crate::load::WriteLoadMeter;
use crate::log::{RaftLog, RaftLogState as _};
use crate::membership::{LeaderInfo, MembershipConfig};
use crate::message::{RaftMessage, RaftMessageBody, ReportedExecutor, RunningHashAtEntry};
use divergence::{LogHashComparer, LogIntegrityState};
use election::VoteTracker;
use follower::FollowerState;
pub use health::ExhaustedStorageKind;
use health::LocalMemberHealth;
use history::HistoryRetentionState;
use leader::{LeaderState, ReadOnlyLeaderState};
pub use progress::{
    AcknowledgedHeartbeatRound, FollowerExecutionHealth, FollowerProgress, FollowerReportedStatus,
};
pub use proposals::ProposalCapacity;
use reads::LocalReadIndexState;
pub use reads::ReadIndexCounts;
pub use snapshot::{SnapshotConflict, SnapshotInstallOutcome};
use timer::ElectionTimer;
use transfer::LeadershipTransfer;

/// Limit on terms in messages. Elections never reach it; a message with a higher term is invalid, and accepting it
/// would leave no term to campaign in.
const TERM_MAX: Term = Term(u64::MAX / 2);

/// The Raft state machine of one member.
#[derive(Debug)]
pub struct Raft<A: RaftApplication> {
    config: RaftConfig,
    /// The highest term that this member has seen, so at least the term of every entry in `log`.
    term: Term,
    voted_for: Option<MemberId>,
    role: RoleState,
    /// The leader of this term, once known.
    leader: Option<MemberId>,
    timer: ElectionTimer,
    /// The log's commit index may be ahead of the local disk, because other members can form the quorum.
    log: RaftLog<A::State>,
    history: HistoryRetentionState,
    /// The writes in progress. No entry counts as persisted that `log` does not have.
    durability: DurabilityTracker,
    unwritten: UnpersistedRaftChanges<A>,
    health: LocalMemberHealth,
    integrity: LogIntegrityState,
    /// A feature level in use by others that this member does not support.
    unsupported_level: Option<FeatureLevel>,
    /// The highest committed level that another member has stated in a message.
    heard_level: FeatureLevel,
    load: WriteLoadMeter,
    reads: LocalReadIndexState,
    transfer: Option<LeadershipTransfer>,
    application: A,
    /// The effects that the next flush returns.
    effects: Vec<RaftEffectOf<A>>,
}

/// The changes that the next flush writes, and the messages that wait for a write.
#[derive(Debug)]
struct UnpersistedRaftChanges<A: RaftApplication> {
    truncate_from: Option<LogIndex>,
    entries: Vec<A::Entry>,
    hard_state_changed: bool,
    /// The commit index in the last write that was issued, which may not be on disk yet. It is at most that of the log.
    persisted_commit: LogIndex,
    /// Messages that wait for a write, in order.
    messages: VecDeque<(PersistTicket, RaftMessageOf<A>)>,
}

impl<A: RaftApplication> UnpersistedRaftChanges<A> {
    fn is_empty(&self) -> bool {
        self.truncate_from.is_none() && self.entries.is_empty() && !self.hard_state_changed
    }
}

/// The role of a member, with the state that belongs to it.
#[derive(Debug)]
enum RoleState {
    Follower(FollowerState),
    PreCandidate(VoteTracker),
    Candidate(VoteTracker),
    Leader(Box<LeaderState>),
}

/// The role of a member, for status reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftRole {
    /// A voter that follows a leader or waits for a leader.
    Follower,
    /// A voter that asks whether it would win an election (pre-vote).
    PreCandidate,
    /// A voter that asks for votes.
    Candidate,
    /// The leader.
    Leader,
    /// A member that receives the log and has no vote.
    Learner,
}

impl<A: RaftApplication> Raft<A> {
    /// Starts a member from its disk, which holds everything in `log` and `hard_state`.
    pub fn new(
        config: RaftConfig,
        application: A,
        hard_state: HardState,
        mut log: RaftLog<A::State>,
        random: ChaCha8Rng,
        now: MonotonicTime,
    ) -> Self {
        // Everything that a snapshot covers is committed, even if the hard state has an older commit index.
        log.commit_to(hard_state.commit.min(log.last().index).max(log.committed()));
        log.state_mut().start();
        // Entries may be on disk while the hard state of their term is not. A vote counts only for the hard state's own
        // term.
        let term = hard_state.term.max(log.last().term);
        let leader_heard_at = (term > Term(0)).then_some(now);
        plant!(VoteAfterRestart, let leader_heard_at = None);
        let mut timer = ElectionTimer::new(random, leader_heard_at, hard_state.leader_timeout_min);
        timer.reset(now, &config);
        // A member that is alone has no leader to wait for. One that has followed a leader still waits, as a lease may rely on that.
        let is_alone = matches!(log.configuration().members(), [only] if only.id == config.id);
        if is_alone && hard_state.leader_timeout_min.is_zero() {
            timer.deadline = now;
        }
        Self {
            term,
            voted_for: hard_state.voted_for.filter(|_| hard_state.term == term),
            role: RoleState::Follower(FollowerState::new(log.committed())),
            leader: None,
            timer,
            history: HistoryRetentionState::new(*log.base()),
            durability: DurabilityTracker::new(log.last().index),
            unwritten: UnpersistedRaftChanges {
                truncate_from: None,
                entries: Vec::new(),
                hard_state_changed: false,
                persisted_commit: log.committed(),
                messages: VecDeque::new(),
            },
            health: LocalMemberHealth::default(),
            integrity: LogIntegrityState::default(),
            unsupported_level: None,
            heard_level: FeatureLevel::FIRST,
            load: WriteLoadMeter::default(),
            reads: LocalReadIndexState::default(),
            transfer: None,
            application,
            effects: Vec::new(),
            log,
            config,
        }
    }

    /// This member's ID.
    pub fn id(&self) -> MemberId {
        self.config.id
    }

    /// Its settings.
    pub fn config(&self) -> &RaftConfig {
        &self.config
    }

    /// Its term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Its log.
    pub fn log(&self) -> &RaftLog<A::State> {
        &self.log
    }

    /// For tests that simulate corruption or eviction.
    #[cfg(test)]
    pub(crate) fn log_mut(&mut self) -> &mut RaftLog<A::State> {
        &mut self.log
    }

    /// Its commit index.
    pub fn commit(&self) -> LogIndex {
        self.log.committed()
    }

    /// The last log index that is on its disk.
    pub fn persisted_index(&self) -> LogIndex {
        self.durability.persisted()
    }

    /// The leader of this term, once known.
    pub fn leader(&self) -> Option<MemberId> {
        self.leader
    }

    /// The leader with its address, if the configuration lists it.
    pub fn known_leader(&self) -> Option<LeaderInfo> {
        self.configuration().leader(self.leader?)
    }

    /// When this member last heard a leader, or started.
    pub fn leader_heard_at(&self) -> Option<MonotonicTime> {
        self.timer.leader_heard_at
    }

    /// The latest committed configuration.
    pub fn committed_configuration(&self) -> &MembershipConfig {
        self.log.committed_configuration()
    }

    /// The latest configuration in the log, which is in force even if uncommitted.
    pub fn configuration(&self) -> &MembershipConfig {
        self.log.configuration()
    }

    /// Counts of the reads that this member has served as leader.
    pub fn read_counts(&self) -> ReadIndexCounts {
        self.reads.counts
    }

    /// Whether the disk is full.
    pub fn disk_full(&self) -> bool {
        self.health.full.disk
    }

    /// Its role.
    pub fn role(&self) -> RaftRole {
        match &self.role {
            RoleState::Follower(_) if self.is_voter() => RaftRole::Follower,
            RoleState::Follower(_) => RaftRole::Learner,
            RoleState::PreCandidate(_) => RaftRole::PreCandidate,
            RoleState::Candidate(_) => RaftRole::Candidate,
            RoleState::Leader(_) => RaftRole::Leader,
        }
    }

    /// How this leader was elected; `None` if the member does not lead.
    pub fn elected_by(&self) -> Option<ElectionCause> {
        self.leader_state().map(|leader_state| leader_state.elected_by)
    }

    /// The leader's progress records of the other members, in ascending order of ID; empty if this member does not
    /// lead.
    pub fn progress(&self) -> impl Iterator<Item = (MemberId, &FollowerProgress)> {
        self.leader_state()
            .into_iter()
            .flat_map(|leader_state| leader_state.peers.iter().map(|(&id, progress)| (id, progress)))
            .filter(|(id, _)| self.configuration().member(*id).is_some())
    }

    /// Whether there is a live leader: this member leads with a recent quorum, or has heard the leader within the
    /// maximum election timeout. Readiness depends on it.
    pub fn has_live_leader(&self, now: MonotonicTime) -> bool {
        if self.is_leader() {
            return self.term_has_commit() && now < self.quorum_deadline();
        }
        let heard = self
            .timer
            .leader_heard_at
            .is_some_and(|at| now <= at + self.config.election_timeout_max);
        self.leader.is_some() && heard
    }

    /// Whether this member leads and holds a lease at `now`, so that no other member can have been elected yet.
    pub fn has_lease(&self, now: MonotonicTime) -> bool {
        let end = self.leader_view().and_then(|leading| leading.lease_end());
        end.is_some_and(|end| now < end)
    }

    /// Whether that member holds this leader's log, except for the latest entries.
    pub fn is_caught_up(&self, now: MonotonicTime, id: MemberId) -> bool {
        self.leader_view()
            .is_some_and(|leading| leading.is_caught_up(now, id))
    }

    /// Whether that member has reported to this leader that its log is full.
    pub fn has_full_log(&self, id: MemberId) -> bool {
        self.leader_view().is_some_and(|leading| leading.full(id).log)
    }

    /// Whether this leader or every quorum has a full disk, so that new entries use up the space for elections.
    pub fn writes_into_reserves(&self) -> bool {
        self.leader_view()
            .is_some_and(|leading| leading.writes_into_reserves())
    }

    /// When [`Raft::tick`] is due.
    pub fn deadline(&self) -> MonotonicTime {
        let by_role = match &self.role {
            RoleState::Leader(leader_state) => leader_state
                .heartbeat_due
                .min(leader_state.commit_notice_due(self.log.committed()))
                .min(self.quorum_deadline())
                .min(self.disk_behind_deadline()),
            _ if self.may_campaign() => self.timer.deadline,
            _ => MonotonicTime::NEVER,
        };
        let transfer = self
            .transfer
            .as_ref()
            .map_or(MonotonicTime::NEVER, |transfer| transfer.deadline);
        let read = self
            .reads
            .pending
            .values()
            .copied()
            .min()
            .map_or(MonotonicTime::NEVER, |since| {
                since + self.config.election_timeout_max
            });
        by_role.min(transfer).min(read).min(self.stall_deadline())
    }

    /// Handles all timeouts that are due.
    pub fn tick(&mut self, now: MonotonicTime) {
        self.expire(now);
        let heartbeat_interval = self.config.heartbeat_interval;
        match &mut self.role {
            RoleState::Leader(leader_state) => {
                if now >= leader_state.heartbeat_due {
                    leader_state.heartbeat_due = now + heartbeat_interval;
                    leader_state.request_heartbeats();
                    self.drop_removed_members(now);
                    self.find_smallest_reserve();
                    self.transfer_leadership_if_impaired(now);
                    self.raise_feature_level(now);
                }
            }
            _ => {
                if now >= self.timer.deadline && self.may_campaign() {
                    self.start_pre_vote(now);
                }
            }
        }
    }

    /// Applies expired timeouts. Every event calls this first: after a suspension of the process, a leader must not act
    /// on leadership that has expired meanwhile.
    pub fn expire(&mut self, now: MonotonicTime) {
        if now >= self.quorum_deadline() {
            self.step_down(now, "no majority answered within the maximum election timeout");
        }
        self.expire_transfer(now);
        self.expire_reads(now);
        self.watch_disk(now);
    }

    /// Handles a message. The runtime has rejected messages for other members and from other clusters.
    pub fn message(&mut self, now: MonotonicTime, message: RaftMessageOf<A>) {
        self.expire(now);
        assert_eq!(
            message.to, self.config.id,
            "the runtime rejects messages for other members"
        );
        if message.term > TERM_MAX || !self.supports_message(message.level, &message.body) {
            return;
        }
        self.heard_level = self.heard_level.max(message.level);
        self.application
            .received(now, &message, self.term, self.leader, self.log.state_mut());
        let from = message.from;
        let term = message.term;
        match message.body {
            RaftMessageBody::RequestVote(request) => self.handle_request_vote(now, from, term, request),
            RaftMessageBody::Vote {
                pre_vote,
                response: answer,
            } => self.handle_vote(now, from, term, pre_vote, answer),
            RaftMessageBody::AppendEntries(request) => self.handle_append_entries(now, from, term, request),
            RaftMessageBody::AppendEntriesResponse(response) => {
                self.observe_term(now, term);
                let of_this_term = term == self.term;
                plant!(StaleResponseCounted, let of_this_term = true);
                if of_this_term {
                    self.handle_append_entries_response(now, from, response);
                }
            }
            RaftMessageBody::TimeoutNow => self.handle_timeout_now(now, from, term),
            RaftMessageBody::CompareHash(theirs) => self.comparer().handle_compare_hash(now, from, theirs),
            RaftMessageBody::CompareHashResponse(theirs) => {
                self.comparer().handle_compare_hash_response(from, theirs);
            }
        }
    }

    /// All writes through that ticket are on disk.
    pub fn persisted(&mut self, now: MonotonicTime, ticket: PersistTicket) {
        self.durability.complete(ticket, now);
        self.end_disk_stall(now);
        self.expire(now);
        while let Some((_, message)) = self
            .unwritten
            .messages
            .pop_front_if(|(ticket, _)| self.durability.is_done(*ticket))
        {
            self.effects.push(RaftEffect::Send(message));
        }
        match &self.role {
            RoleState::Follower(_) => {
                self.acknowledge_persisted();
                self.clear_suspicion();
            }
            RoleState::Candidate(_) => self.own_vote_persisted(now),
            RoleState::Leader(_) => {
                self.advance_commit(now);
                self.count_claims_on_reserves(now);
            }
            RoleState::PreCandidate(_) => {}
        }
        self.log.evict(self.durability.persisted());
    }

    /// Reports whether the disk is full. A leader with a full disk transfers leadership to a member with free space, and rejects proposals
    /// until then.
    pub fn set_disk_full(&mut self, now: MonotonicTime, full: bool) {
        self.expire(now);
        self.health.full.disk = full;
        self.transfer_leadership_if_impaired(now);
    }

    /// Reports whether the log has reached its limit and cannot be compacted. A leader with a full log transfers leadership to a member
    /// with free space, and rejects proposals until then.
    pub fn set_log_full(&mut self, now: MonotonicTime, full: bool) {
        self.expire(now);
        self.health.full.log = full;
        self.transfer_leadership_if_impaired(now);
    }

    /// Reports whether the local replicator must execute every operation. While this member responds with a full log, its leader then
    /// rejects proposals instead of leaving the member behind, even if a quorum has space.
    pub fn set_executes_all(&mut self, executes_all: bool) {
        self.health.full.executes_all = executes_all;
    }

    /// Reports the executor of the local replicator. Consensus only passes that on to the leader.
    pub fn set_executor(&mut self, executor: ReportedExecutor) {
        self.health.executor = executor;
    }

    /// Reports since when the local replicator cannot execute operations; `None` while it can. After a while, a leader transfers leadership
    /// to a member whose replicator can. A time in the future postpones that, and counts as a failure already.
    pub fn set_execution_failure(&mut self, since: Option<MonotonicTime>) {
        self.health.execution_fails_since = since;
    }

    /// Reports whether the failure of execution is known to be this member's own. A leader then transfers leadership at once, without the
    /// usual delays that keep leadership from going round in circles.
    pub fn set_unfit_to_lead(&mut self, now: MonotonicTime, is_unfit: bool) {
        self.health.next_unfit_transfer = is_unfit.then(|| self.health.next_unfit_transfer.unwrap_or(now));
    }

    /// Whether the log has reached its limit.
    pub fn log_full(&self) -> bool {
        self.health.full.log
    }

    /// Reports that the end of the log was corrupt and dropped, so that acknowledged entries may be missing. Until a
    /// leader has sent all committed entries again, this member does not campaign, and its votes count only if all
    /// voters grant theirs.
    pub fn set_suspect(&mut self) {
        self.integrity.is_suspect = true;
    }

    /// Whether acknowledged entries may still be missing.
    pub fn is_suspect(&self) -> bool {
        self.integrity.is_suspect
    }

    /// Why this member rejects its leader's entries: one of the two is corrupt.
    pub fn rejection(&self) -> Option<&str> {
        self.integrity.rejection.as_deref()
    }

    /// Why this member has to stop, once it is known to be corrupt.
    pub fn corrupt(&self) -> Option<&str> {
        self.integrity.corrupt.as_deref()
    }

    /// Takes the running hash that was read from disk for [`RaftEffect::ReadHash`]. `member` has asked for the comparison and sent `theirs`,
    /// and `own` is the hash that was read.
    pub fn hash_read(&mut self, now: MonotonicTime, member: MemberId, theirs: RunningHashAtEntry, own: u64) {
        self.expire(now);
        // The log may have been truncated meanwhile.
        if self.log.term_at(theirs.position.index) == Some(theirs.position.term) {
            self.comparer().compare(now, member, theirs, own);
        }
    }

    /// Returns the effects of all events since the last flush. The more events, the larger the batches.
    pub fn flush(&mut self, now: MonotonicTime) -> Vec<RaftEffectOf<A>> {
        let last = self.log.operation_index_at(self.log.last().index);
        self.load.observe(now, last);
        self.broadcast(now);
        self.persist(now);
        self.assert_invariants();
        let attachment = self.application.attachment(now, self.log.state());
        for effect in &mut self.effects {
            if let RaftEffect::Send(message) = effect {
                message.attachment.clone_from(&attachment);
            }
        }
        std::mem::take(&mut self.effects)
    }

    /// Checks the invariants before any effect leaves, in production too: a member that stops does less harm than one that sends or stores
    /// a wrong state. No message and no file can break these; handlers reject input that would.
    fn assert_invariants(&self) {
        let last = self.log.last();
        self.log.assert_invariants();
        assert!(
            last.term <= self.term,
            "the log has no entry after term {}",
            self.term
        );
        assert!(
            self.unwritten.persisted_commit <= self.log.committed(),
            "the commit index never goes back"
        );
        assert!(
            self.persisted_index() <= last.index,
            "persisted entries are in the log"
        );
        if let Some(leader_state) = self.leader_state() {
            assert_eq!(self.leader, Some(self.id()), "a term has one leader");
            for progress in leader_state.peers.values() {
                progress.assert_invariants(&self.log, self.history_start().position.index);
            }
        }
    }

    /// Turns everything that is unwritten into one write.
    fn persist(&mut self, now: MonotonicTime) {
        if self.unwritten.is_empty() {
            return;
        }
        let ticket = self.durability.issue(self.log.last().index, now);
        let state_due =
            self.unwritten.hard_state_changed || self.log.committed() != self.unwritten.persisted_commit;
        self.unwritten.hard_state_changed = false;
        self.unwritten.persisted_commit = self.log.committed();
        self.effects.push(RaftEffect::Persist(PersistRequest {
            ticket,
            truncate_from: self.unwritten.truncate_from.take(),
            entries: std::mem::take(&mut self.unwritten.entries),
            hard_state: state_due.then(|| self.hard_state()),
        }));
    }

    fn hard_state(&self) -> HardState {
        HardState {
            term: self.term,
            voted_for: self.voted_for,
            commit: self.log.committed(),
            leader_timeout_min: self.timer.leader_timeout_min,
        }
    }

    /// A member that sees a higher term becomes a follower in it (Raft 5.1).
    fn observe_term(&mut self, now: MonotonicTime, term: Term) {
        if term <= self.term {
            return;
        }
        if self.is_leader() {
            self.step_down(now, "another member is in a higher term");
        }
        self.term = term;
        self.voted_for = None;
        self.unwritten.hard_state_changed = true;
        self.become_follower(None);
    }

    fn become_follower(&mut self, leader: Option<MemberId>) {
        self.role = RoleState::Follower(FollowerState::new(self.log.committed()));
        self.leader = leader;
    }

    fn notice(&mut self, notice: RaftNotice) {
        self.effects.push(RaftEffect::Notice(notice));
    }

    fn send(&mut self, to: MemberId, term: Term, body: RaftMessageBody<A::Entry>) {
        let message = message_to::<A>(&self.config, &self.log, to, term, body);
        self.effects.push(RaftEffect::Send(message));
    }

    /// Sends a message after the next write has reached the disk.
    fn send_persisted(&mut self, to: MemberId, body: RaftMessageBody<A::Entry>) {
        let message = message_to::<A>(&self.config, &self.log, to, self.term, body);
        self.unwritten
            .messages
            .push_back((self.durability.next(), message));
    }

    /// The configuration whose quorums elect and commit.
    fn deciding_configuration(&self) -> Cow<'_, MembershipConfig> {
        let configuration = self.configuration();
        plant! { OldMajorityIgnored, return Cow::Owned(configuration.leave_joint(configuration.version)) }
        Cow::Borrowed(configuration)
    }

    fn is_voter(&self) -> bool {
        self.configuration().is_voter(self.config.id)
    }

    /// Whether this member may campaign: a voter, or a voter that is leaving, until its removal is committed. It may be
    /// the only member that holds the new configuration, and then no other member can be elected (thesis 4.2.2).
    fn may_campaign(&self) -> bool {
        let is_needed = self.is_voter() || self.committed_configuration().is_voter(self.config.id);
        is_needed && !self.integrity.is_suspect
    }

    /// Whether this member leads.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, RoleState::Leader(_))
    }

    fn leader_state(&self) -> Option<&LeaderState> {
        match &self.role {
            RoleState::Leader(leader_state) => Some(leader_state),
            _ => None,
        }
    }

    fn leader_view(&self) -> Option<ReadOnlyLeaderState<'_, A::State>> {
        Some(ReadOnlyLeaderState {
            state: self.leader_state()?,
            config: &self.config,
            log: &self.log,
            term: self.term,
            health: &self.health,
            successor: self.transfer.as_ref().map(|transfer| transfer.target),
        })
    }

    fn comparer(&mut self) -> LogHashComparer<'_, A> {
        LogHashComparer {
            integrity: &mut self.integrity,
            config: &self.config,
            log: &self.log,
            effects: &mut self.effects,
        }
    }

    /// Node number of another member, for notices; 0 if it is not in the configuration.
    fn node_of(&self, id: MemberId) -> NodeNumber {
        self.configuration().member(id).map_or(0, |member| member.node)
    }

    fn own_node(&self) -> NodeNumber {
        own_node(&self.config, self.configuration())
    }
}

fn own_node(config: &RaftConfig, configuration: &MembershipConfig) -> NodeNumber {
    configuration
        .member(config.id)
        .map_or(config.node, |member| member.node)
}

/// Creates a message of this member. The flush adds the attachment.
fn message_to<A: RaftApplication>(
    config: &RaftConfig,
    log: &RaftLog<A::State>,
    to: MemberId,
    term: Term,
    body: RaftMessageBody<A::Entry>,
) -> RaftMessageOf<A> {
    RaftMessage {
        from: config.id,
        to,
        term,
        level: log.state().committed_feature_level(),
        attachment: None,
        body,
    }
}

/// The effects that send `body` to every other voter.
fn to_voters<A: RaftApplication>(
    config: &RaftConfig,
    log: &RaftLog<A::State>,
    term: Term,
    body: RaftMessageBody<A::Entry>,
) -> impl Iterator<Item = RaftEffectOf<A>> {
    let others = log.configuration().voters().filter(|voter| voter.id != config.id);
    others.map(move |voter| RaftEffect::Send(message_to::<A>(config, log, voter.id, term, body.clone())))
}
