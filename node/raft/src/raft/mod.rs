//! The state machine of one member. Messages, proposals, time and completed writes go in; effects come out.

mod append;
mod clock;
mod conditions;
mod divergence;
mod election;
mod execution_mark;
mod feature_level;
mod follower;
mod history;
mod leader;
mod lease;
mod members;
mod progress;
mod proposals;
mod reads;
mod refusals;
mod repeats;
mod replication;
mod reserves;
mod snapshot;
#[cfg(test)]
mod tests;
mod ticks;
mod transfer;
mod watchdog;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::config::{Config, ELECTION_TIMEOUT_MAX};
use crate::durability::{Durability, Ticket};
use crate::effect::{Effect, ElectedBy, LookupId, Notice, Persist, Refusal, RequestId, StreamId};
use crate::entry::{Entry, HardState};
use crate::feature::FeatureLevel;
use crate::ids::{LogIndex, MemberId, NodeNumber, Term};
use crate::load::Load;
use crate::log::Log;
use crate::membership::Configuration;
use crate::message::{Body, Full, Message};
use crate::planted::Bug;
use raftlog_time::Time;

use clock::Clocks;
use divergence::DivergenceCheck;
use election::Votes;
use feature_level::Founding;
use follower::FollowerState;
use history::History;
use leader::LeaderState;
pub use progress::Progress;
pub use reads::ReadCounts;
use repeats::Repeats;
pub use snapshot::Installed;
use ticks::Ticks;
pub use ticks::{TICK_SUBJECT, Wake};
use transfer::Transfer;

/// Limit on terms in messages. Elections never reach it; a message with a higher term is invalid, and accepting it
/// would leave no term to campaign in.
const TERM_MAX: Term = Term(u64::MAX / 2);

/// The Raft state machine of one member.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Raft {
    config: Config,
    random: ChaCha8Rng,
    /// The highest term that this member has seen, so at least the term of every entry in `log`.
    term: Term,
    voted_for: Option<MemberId>,
    /// The largest minimum election timeout that a leader has stated.
    leader_timeout_min: Duration,
    /// The write that persists `leader_timeout_min`.
    leader_timeout_write: Ticket,
    log: Log,
    /// Equals the commit index of `log`. It may be ahead of the own disk, because other members can form the quorum.
    commit: LogIndex,
    history: History,
    /// Never counts an entry as persisted that `log` does not have.
    durability: Durability,
    role: Role,
    /// The leader of this term, once known.
    leader: Option<MemberId>,
    /// When this member last heard a leader. After a restart this is the start time, as it may have heard a leader
    /// just before; a member that has never been in any term has heard none.
    leader_heard_at: Option<Time>,
    election_deadline: Time,
    /// An outdated candidate has shortened the election timeout. Doing that repeatedly would split votes.
    is_timeout_halved: bool,
    full: Full,
    /// A snapshot that ends after this entry would make room in the log.
    wants_snapshot: Option<LogIndex>,
    /// Since when the own replicator cannot execute operations.
    execution_fails_since: Option<Time>,
    /// Since when the disk has completed no write, once that exceeds the minimum election timeout.
    stalled_since: Option<Time>,
    /// Acknowledged entries may be missing. Until the leader has sent them again, this member does not campaign, and
    /// its votes count only if all voters grant theirs.
    suspect: bool,
    /// Why the leader's entries were rejected. Cleared once entries are accepted again or no committed entry is
    /// missing.
    rejection: Option<String>,
    /// The running comparison of hashes, which finds out whether this member or another is corrupt.
    divergence_check: Option<DivergenceCheck>,
    /// Set once this member is known to be corrupt.
    corrupt: Option<String>,
    /// A feature level in use by others that this member does not support.
    unsupported_feature_level: Option<FeatureLevel>,
    /// The highest feature level that the own replicator supports, while it is connected.
    replicator_level: Option<FeatureLevel>,
    /// Clients watch the own replicator.
    is_watched: bool,
    load: Load,
    /// Set while this member belongs to a new cluster whose feature level needs no delay.
    founding: Option<Founding>,
    clocks: Clocks,
    ticks: Ticks,
    /// The last lookup of subjects, in any term.
    last_lookup: LookupId,
    /// Streams of proposals: the term in which each began, or `None` once one of its proposals was rejected.
    streams: BTreeMap<StreamId, Option<Term>>,
    repeats: Repeats,
    /// This member's pending ReadIndex requests to the leader.
    reads: BTreeMap<RequestId, Time>,
    read_counts: ReadCounts,
    transfer: Option<Transfer>,

    // Collected for the next flush.
    truncate_from: Option<LogIndex>,
    entries: Vec<Entry>,
    hard_state_changed: bool,
    /// The commit index in the last write: at most `commit`.
    persisted_commit: LogIndex,
    /// Messages that wait for a write, in order.
    deferred_messages: VecDeque<(Ticket, Message)>,
    effects: Vec<Effect>,
}

impl Full {
    /// The reason to reject proposals, if a resource is full.
    fn refusal(self) -> Option<Refusal> {
        match self {
            Self { disk: true, .. } => Some(Refusal::DiskFull),
            Self { log: true, .. } => Some(Refusal::LogFull),
            _ => None,
        }
    }
}

/// The role of a member, with the state that belongs to it.
#[derive(Debug)]
enum Role {
    Follower(FollowerState),
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(Box<LeaderState>),
}

/// The role of a member, for status reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleName {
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

impl Raft {
    /// Starts a member from its disk, which holds everything in `log` and `hard_state`.
    pub fn new(config: Config, hard_state: HardState, mut log: Log, random: ChaCha8Rng, now: Time) -> Self {
        log.plant(config.planted);
        log.commit_to(hard_state.commit.min(log.last().index).max(log.committed()));
        log.begin_counts();
        // Everything that a snapshot covers is committed, even if the hard state has an older commit index.
        let commit = log.committed();
        let durability = Durability::new(log.last().index);
        // Entries may be on disk while the hard state of their term is not. A vote counts only for the hard state's own
        // term.
        let term = hard_state.term.max(log.last().term);
        let mut raft = Self {
            random,
            term,
            voted_for: hard_state.voted_for.filter(|_| hard_state.term == term),
            leader_timeout_min: hard_state.leader_timeout_min.min(ELECTION_TIMEOUT_MAX),
            leader_timeout_write: 0,
            commit,
            durability,
            history: History::new(*log.base()),
            role: Role::Follower(FollowerState::new(commit)),
            leader: None,
            leader_heard_at: (term > Term(0) && !config.planted.has(Bug::VoteAfterRestart)).then_some(now),
            election_deadline: now,
            is_timeout_halved: false,
            full: Full::default(),
            wants_snapshot: None,
            execution_fails_since: None,
            stalled_since: None,
            suspect: false,
            rejection: None,
            divergence_check: None,
            corrupt: None,
            unsupported_feature_level: None,
            replicator_level: None,
            is_watched: false,
            load: Load::default(),
            founding: Founding::of(&config, &log, now),
            clocks: Clocks::default(),
            ticks: Ticks::default(),
            last_lookup: 0,
            streams: BTreeMap::new(),
            repeats: Repeats::default(),
            reads: BTreeMap::new(),
            read_counts: ReadCounts::default(),
            transfer: None,
            truncate_from: None,
            entries: Vec::new(),
            hard_state_changed: false,
            persisted_commit: commit,
            deferred_messages: VecDeque::new(),
            effects: Vec::new(),
            log,
            config,
        };
        raft.reset_election_timer(now);
        raft
    }

    /// This member's ID.
    pub fn id(&self) -> MemberId {
        self.config.id
    }

    /// Its settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Its term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Its log.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Its commit index.
    pub fn commit(&self) -> LogIndex {
        self.commit
    }

    /// The last log index that is on its disk.
    pub fn persisted_index(&self) -> LogIndex {
        self.durability.persisted()
    }

    /// The leader of this term, once known.
    pub fn leader(&self) -> Option<MemberId> {
        self.leader
    }

    /// The latest committed configuration.
    pub fn committed_configuration(&self) -> &Configuration {
        self.log.committed_configuration()
    }

    /// The latest configuration in the log, which is in force even if uncommitted.
    pub fn configuration(&self) -> &Configuration {
        &self.log.replicated_state().configuration
    }

    /// Counts of the reads that this member has answered as leader.
    pub fn read_counts(&self) -> ReadCounts {
        self.read_counts
    }

    /// Whether the disk is full.
    pub fn disk_full(&self) -> bool {
        self.full.disk
    }

    /// Its role.
    pub fn role(&self) -> RoleName {
        match &self.role {
            Role::Follower(_) if self.is_voter() => RoleName::Follower,
            Role::Follower(_) => RoleName::Learner,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }

    /// How this leader was elected; `None` if the member does not lead.
    pub fn elected_by(&self) -> Option<ElectedBy> {
        self.leader_state().map(|leader_state| leader_state.elected_by)
    }

    /// The leader's progress records of the other members, in ascending order of ID; empty if this member does not
    /// lead.
    pub fn progress(&self) -> impl Iterator<Item = (MemberId, &Progress)> {
        self.leader_state()
            .into_iter()
            .flat_map(|leader_state| leader_state.peers.iter().map(|(&id, progress)| (id, progress)))
            .filter(|(id, _)| self.configuration().member(*id).is_some())
    }

    /// Whether there is a live leader: this member leads with a recent quorum, or has heard the leader within the
    /// maximum election timeout. Readiness depends on it.
    pub fn has_live_leader(&self, now: Time) -> bool {
        if self.is_leader() {
            return self.term_has_commit() && now < self.quorum_deadline();
        }
        let heard = self
            .leader_heard_at
            .is_some_and(|at| now <= at + self.config.election_timeout_max);
        self.leader.is_some() && heard
    }

    /// When [`Raft::tick`] is due.
    pub fn deadline(&self) -> Time {
        let by_role = match &self.role {
            Role::Leader(leader_state) => leader_state
                .heartbeat_due
                .min(leader_state.commit_notice_due(self.commit))
                .min(self.quorum_deadline())
                .min(self.disk_behind_deadline()),
            _ if self.may_campaign() => self.election_deadline,
            _ => Time::NEVER,
        };
        let transfer = self
            .transfer
            .as_ref()
            .map_or(Time::NEVER, |transfer| transfer.deadline);
        let read = self
            .reads
            .values()
            .copied()
            .min()
            .map_or(Time::NEVER, |since| since + self.config.election_timeout_max);
        by_role.min(transfer).min(read).min(self.stall_deadline())
    }

    /// Handles all timeouts that are due.
    pub fn tick(&mut self, now: Time) {
        self.expire(now);
        let heartbeat_interval = self.config.heartbeat_interval;
        match &mut self.role {
            Role::Leader(leader_state) => {
                if now >= leader_state.heartbeat_due {
                    leader_state.heartbeat_due = now + heartbeat_interval;
                    leader_state.request_heartbeats();
                    self.drop_removed_members(now);
                    self.find_smallest_reserve();
                    self.hand_over_if_impaired(now);
                    self.raise_feature_level(now);
                }
            }
            _ => {
                if now >= self.election_deadline && self.may_campaign() {
                    self.start_pre_vote(now);
                }
            }
        }
    }

    /// Applies expired timeouts. Every event calls this first: after a suspension of the process, a leader must not act
    /// on leadership that has expired meanwhile.
    fn expire(&mut self, now: Time) {
        if now >= self.quorum_deadline() {
            self.step_down(now, "no majority answered within the maximum election timeout");
        }
        self.expire_transfer(now);
        self.expire_reads(now);
        self.watch_disk(now);
    }

    /// Handles a message. The runtime has rejected messages for other members and from other clusters.
    pub fn message(&mut self, now: Time, message: Message) {
        self.expire(now);
        assert_eq!(
            message.to, self.config.id,
            "the runtime rejects messages for other members"
        );
        let Message {
            from,
            term,
            level,
            wall_clock,
            body,
            ..
        } = message;
        if term > TERM_MAX || !self.supports_message(level, &body) {
            return;
        }
        if let Some(wall_clock) = wall_clock {
            self.clock_heard(now, from, term, wall_clock, &body);
        }
        if self.has(Bug::LevelAtOnce) {
            self.log.force_feature_level(level);
        }
        match body {
            Body::RequestVote(request) => self.handle_request_vote(now, from, term, request),
            Body::Vote { pre_vote, answer } => self.handle_vote(now, from, term, pre_vote, answer),
            Body::AppendEntries(request) => {
                // Versions that do not report their clock know nothing of whole logs either.
                self.history.leader_hands_over = wall_clock.is_some();
                self.handle_append_entries(now, from, term, request);
            }
            Body::AppendEntriesResponse(response) => {
                self.observe_term(now, term);
                if term == self.term || self.has(Bug::StaleResponseCounted) {
                    self.handle_append_entries_response(now, from, response);
                }
            }
            Body::TimeoutNow => self.handle_timeout_now(now, from, term),
            Body::Compare(theirs) => self.handle_compare(now, from, theirs),
            Body::Compared(theirs) => self.handle_compared(from, theirs),
        }
    }

    /// All writes through that ticket are on disk.
    pub fn persisted(&mut self, now: Time, ticket: Ticket) {
        self.durability.complete(ticket, now);
        self.end_disk_stall(now);
        self.expire(now);
        while let Some((_, message)) = self
            .deferred_messages
            .pop_front_if(|(ticket, _)| self.durability.is_done(*ticket))
        {
            self.effects.push(Effect::Send(message));
        }
        match &self.role {
            Role::Follower(_) => {
                self.acknowledge_persisted();
                self.clear_suspicion();
            }
            Role::Candidate(_) => self.own_vote_persisted(now),
            Role::Leader(_) => {
                self.advance_commit(now);
                self.count_claims_on_reserves(now);
            }
            Role::PreCandidate(_) => {}
        }
        self.log.evict(self.durability.persisted());
    }

    /// Reports whether the disk is full. A leader with a full disk hands over to a member with free space, and rejects
    /// proposals until then.
    pub fn set_disk_full(&mut self, now: Time, full: bool) {
        self.expire(now);
        self.full.disk = full;
        self.hand_over_if_impaired(now);
    }

    /// Reports whether the log has reached its limit and cannot be compacted. A leader with a full log hands over to a
    /// member with free space, and rejects proposals until then.
    pub fn set_log_full(&mut self, now: Time, full: bool) {
        self.expire(now);
        self.full.log = full;
        self.hand_over_if_impaired(now);
    }

    /// Reports whether the own replicator must execute every operation. While the log is full, a leader then rejects proposals.
    pub fn set_executes_all(&mut self, executes_all: bool) {
        self.full.executes_all = executes_all;
    }

    /// Reports since when the own replicator cannot execute operations; `None` while it can. After a while, a leader hands
    /// over to a member whose replicator can. A time in the future postpones that, and counts as a failure already.
    pub fn set_execution_failure(&mut self, since: Option<Time>) {
        self.execution_fails_since = since;
    }

    /// Whether the log has reached its limit.
    pub fn log_full(&self) -> bool {
        self.full.log
    }

    /// Reports that the end of the log was corrupt and dropped, so that acknowledged entries may be missing. Until a
    /// leader has sent all committed entries again, this member does not campaign, and its votes count only if all
    /// voters grant theirs.
    pub fn set_suspect(&mut self) {
        self.suspect = true;
    }

    /// Whether acknowledged entries may still be missing.
    pub fn is_suspect(&self) -> bool {
        self.suspect
    }

    /// Why this member rejects its leader's entries: one of the two is corrupt.
    pub fn rejection(&self) -> Option<&str> {
        self.rejection.as_deref()
    }

    /// Returns the effects of all events since the last flush. The more events, the larger the batches.
    pub fn flush(&mut self, now: Time) -> Vec<Effect> {
        let last = self.log.operation_index_at(self.log.last().index);
        self.load.observe(now, last);
        self.broadcast(now);
        self.persist(now);
        self.assert_invariants();
        self.clocks.observe_log(now, self.log.replicated_state().time);
        let wall_clock = self.clocks.report(now);
        for effect in &mut self.effects {
            if let Effect::Send(message) = effect {
                message.wall_clock = wall_clock;
            }
        }
        std::mem::take(&mut self.effects)
    }

    /// Runs before any effect leaves, in production too: a member that stops does less harm than one that sends or stores a wrong state.
    /// No message and no file can break these; handlers refuse input that would.
    fn assert_invariants(&self) {
        let last = self.log.last();
        self.log.assert_invariants();
        assert!(
            last.term <= self.term,
            "the log has no entry after term {}",
            self.term
        );
        assert_eq!(
            self.commit,
            self.log.committed(),
            "member and log have the same commit index"
        );
        assert!(
            self.persisted_commit <= self.commit,
            "the commit index never goes back"
        );
        assert!(
            self.persisted_index() <= last.index,
            "persisted entries are in the log"
        );
        if let Some(leader_state) = self.leader_state() {
            assert_eq!(self.leader, Some(self.id()), "a term has one leader");
            let waiting = leader_state.pending_proposals.back();
            assert!(
                waiting.is_none_or(|&(index, _)| index <= last.index),
                "proposals wait for entries of the log"
            );
            for progress in leader_state.peers.values() {
                progress.assert_invariants(&self.log, self.history_start().position.index);
            }
        }
    }

    fn persist(&mut self, now: Time) {
        if self.truncate_from.is_none() && self.entries.is_empty() && !self.hard_state_changed {
            return;
        }
        let ticket = self.durability.issue(self.log.last().index, now);
        let state_due = self.hard_state_changed || self.commit != self.persisted_commit;
        self.hard_state_changed = false;
        self.persisted_commit = self.commit;
        self.effects.push(Effect::Persist(Persist {
            ticket,
            truncate_from: self.truncate_from.take(),
            entries: std::mem::take(&mut self.entries),
            hard_state: state_due.then(|| self.hard_state()),
        }));
    }

    fn hard_state(&self) -> HardState {
        HardState {
            term: self.term,
            voted_for: self.voted_for,
            commit: self.commit,
            leader_timeout_min: self.leader_timeout_min,
        }
    }

    /// A member that sees a higher term becomes a follower in it (Raft 5.1).
    fn observe_term(&mut self, now: Time, term: Term) {
        if term <= self.term {
            return;
        }
        if self.is_leader() {
            self.step_down(now, "another member is in a higher term");
        }
        self.term = term;
        self.voted_for = None;
        self.hard_state_changed = true;
        self.become_follower(None);
    }

    fn become_follower(&mut self, leader: Option<MemberId>) {
        self.role = Role::Follower(FollowerState::new(self.commit));
        self.leader = leader;
    }

    fn reset_election_timer(&mut self, now: Time) {
        let (low, high) = (self.config.election_timeout_min, self.config.election_timeout_max);
        let spread = u64::try_from(high.saturating_sub(low).as_micros()).unwrap_or(u64::MAX - 1);
        self.is_timeout_halved = false;
        // A candidate votes for itself, so it must wait as long as any voter.
        self.election_deadline =
            now + self.vote_timeout() + Duration::from_micros(self.random.random_range(0..=spread));
    }

    fn notice(&mut self, notice: Notice) {
        self.effects.push(Effect::Notice(notice));
    }

    fn send(&mut self, to: MemberId, term: Term, body: Body) {
        let message = self.message_to(to, term, body);
        self.effects.push(Effect::Send(message));
    }

    /// Sends `body` to every other voter.
    fn send_to_voters(&mut self, term: Term, body: &Body) {
        let voters = self.configuration().voters().map(|member| member.id);
        let others: Vec<MemberId> = voters.filter(|&id| id != self.config.id).collect();
        for id in others {
            self.send(id, term, body.clone());
        }
    }

    /// Sends a message after the next write has reached the disk.
    fn send_persisted(&mut self, to: MemberId, body: Body) {
        let message = self.message_to(to, self.term, body);
        self.deferred_messages
            .push_back((self.durability.next(), message));
    }

    fn message_to(&self, to: MemberId, term: Term, body: Body) -> Message {
        Message {
            from: self.config.id,
            to,
            term,
            level: self.committed_feature_level(),
            wall_clock: None,
            body,
        }
    }

    /// The configuration whose quorums elect and commit.
    fn deciding_configuration(&self) -> Cow<'_, Configuration> {
        let configuration = self.configuration();
        if self.has(Bug::OldMajorityIgnored) {
            Cow::Owned(configuration.leave_joint(configuration.version))
        } else {
            Cow::Borrowed(configuration)
        }
    }

    /// Whether that bug is planted.
    fn has(&self, bug: Bug) -> bool {
        self.config.planted.has(bug)
    }

    fn is_voter(&self) -> bool {
        self.configuration().is_voter(self.config.id)
    }

    /// Whether this member may campaign: a voter, or a voter that is leaving, until its removal is committed. It may be
    /// the only member that holds the new configuration, and then no other member can be elected (thesis 4.2.2).
    fn may_campaign(&self) -> bool {
        let is_needed = self.is_voter() || self.committed_configuration().is_voter(self.config.id);
        is_needed && !self.suspect
    }

    fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    fn leader_state(&self) -> Option<&LeaderState> {
        match &self.role {
            Role::Leader(leader_state) => Some(leader_state),
            _ => None,
        }
    }

    /// Node number of another member, for notices; 0 if it is not in the configuration.
    fn node_of(&self, id: MemberId) -> NodeNumber {
        self.configuration().member(id).map_or(0, |member| member.node)
    }

    fn own_node(&self) -> NodeNumber {
        let listed = self.configuration().member(self.config.id);
        listed.map_or(self.config.node, |member| member.node)
    }
}
