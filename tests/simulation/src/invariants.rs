//! The invariants of every run, named as in the Raft paper where possible.
//!
//! [`InvariantChecker`] receives the observed changes of a cluster and checks each of them against earlier observations. The cost of a check
//! depends on the change, not on the size of the cluster's state. The checks do not use the algorithms of the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_model::submission::Submission;
use raftlog_model::table::{ReplicatedKvTable, ReplicatedKvTableDelta};
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::LogPosition;
use raftlog_replicate_log::LogOperation;
use raftlog_time::UnixMicros;

use crate::erasures::ErasureChecker;
use crate::expiry::{self, ExpiryChecker};
use crate::leader_execution::{LeaderExecutionChecker, ObservedExecutionProgress};
use crate::machine::{RegisterMachineState, TICK, output, register_of};
use crate::schedules::{ScheduleChecker, is_firing_or_cursor};
use crate::submissions::{SubmissionChecker, is_tick};
use crate::violation::{InvariantResult, check_invariant};

/// An observed response of a state machine.
#[derive(Debug, Clone, Copy)]
pub struct ObservedRegisterRead {
    /// The register that was read.
    pub register: u8,
    /// The operation that wrote it last.
    pub value: OperationIndex,
}

/// An observed log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedLogEntry {
    /// Log index.
    pub index: LogIndex,
    /// Term of the entry.
    pub term: Term,
    /// Term of the entry before it; 0 before the first.
    pub previous_term: Term,
    /// Operation index, or that of the last operation before the entry.
    pub operation_index: OperationIndex,
    /// Running hash up to the entry.
    pub running_hash: u64,
    /// The operations in the entry.
    pub operations: Vec<ObservedOperation>,
    /// The entry's content from feature level 3 on.
    pub submission: Option<Submission>,
    /// The last executed operation, if the entry is a mark of execution progress.
    pub executed_through: Option<OperationIndex>,
    /// The changes of the table, if the entry is a checkpoint of consumers.
    pub checkpoint: Option<Arc<ReplicatedKvTableDelta>>,
}

/// An observed operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedOperation {
    /// Data of the operation, which are unique in the simulation.
    pub data: Bytes,
    /// Client ID and sequence, for the first operation of a submission.
    pub session: Option<(Arc<str>, u64)>,
}

/// The observed log of a member.
#[derive(Debug, Default)]
struct ObservedRaftLog {
    terms: Vec<Term>,
    persisted: LogIndex,
    commit: LogIndex,
    leads: Option<Term>,
    /// The last observed configuration.
    configuration: Option<MembershipConfig>,
    /// The last entry of the last observed replicated state.
    applied_through: Option<(LogIndex, Term)>,
    /// The highest feature level that any version of this member has supported.
    supports: Option<FeatureLevel>,
    /// The last entry that a snapshot replaces.
    base: LogIndex,
    /// Terms of the entries that were on disk before it became corrupt, until as many entries are on disk again. They still count as
    /// acknowledged, because the member does not vote for a candidate that lacks them.
    corrupt: Vec<Term>,
}

impl ObservedRaftLog {
    fn last(&self) -> LogIndex {
        LogIndex(self.terms.len() as u64)
    }

    /// The position that elections compare (Raft 5.4.1).
    fn position(&self, index: LogIndex) -> (Term, LogIndex) {
        (self.term_at(index).unwrap_or(Term(0)), index)
    }

    fn term_at(&self, index: LogIndex) -> Option<Term> {
        term_at(&self.terms, index)
    }

    /// The last entry that the member has acknowledged.
    fn acknowledged(&self) -> (Term, LogIndex) {
        let lost = LogIndex(self.corrupt.len() as u64);
        self.position(self.persisted)
            .max((term_at(&self.corrupt, lost).unwrap_or(Term(0)), lost))
    }

    /// Whether the member has acknowledged an entry.
    fn has_acknowledged(&self, index: LogIndex, term: Term) -> bool {
        let is_persisted = self.persisted >= index && self.term_at(index) == Some(term);
        is_persisted || term_at(&self.corrupt, index) == Some(term)
    }
}

fn term_at(terms: &[Term], index: LogIndex) -> Option<Term> {
    let at = usize::try_from(index.0.checked_sub(1)?).ok()?;
    terms.get(at).copied()
}

/// The observed replicated state after a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedReplicatedState {
    /// The feature level in force.
    pub feature_level: FeatureLevel,
    /// The first operation with attributes, and the hash over all attributes.
    pub attributes: (OperationIndex, u64),
    /// Time of the last operation.
    pub time: UnixMicros,
    /// Number of idempotency keys, and the time of the oldest.
    pub keys: (usize, Option<UnixMicros>),
    /// Number of operations.
    pub operation_index: OperationIndex,
    /// Running hash over the operations.
    pub running_hash: u64,
    /// Version of the configuration in force.
    pub configuration: LogIndex,
    /// Number of sessions.
    pub sessions: usize,
    /// The last mark of execution progress.
    pub executed_through: OperationIndex,
    /// The consumers, and the number of checkpoints.
    pub table: (ReplicatedKvTable, u64),
    /// Number of outputs.
    pub outputs: u64,
}

/// The observed base of a log: the last entry that a snapshot replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObservedSnapshotBoundary {
    /// Log index of the entry.
    pub index: LogIndex,
    /// Term of the entry.
    pub term: Term,
    /// Number of operations up to the entry.
    pub operation_index: OperationIndex,
    /// Running hash over these operations.
    pub running_hash: u64,
}

/// A committed entry. `in_term` is the term of the member that committed it first.
#[derive(Debug)]
struct ObservedCommit {
    term: Term,
    in_term: Term,
}

/// The observed executions of a replicator.
#[derive(Debug, Default)]
struct ObservedExecutions {
    incarnation: u64,
    last: OperationIndex,
    /// Indexes of the snapshots that the replicator was offered. It may have restored any of them.
    offered: BTreeSet<OperationIndex>,
    /// As a new member, it may have counted the operations up to here as executed.
    skippable_through: OperationIndex,
    /// The highest operation index that its node has persisted, or has copied from another member.
    persisted: OperationIndex,
}

/// The observations of a cluster that later checks need.
#[derive(Debug, Default)]
pub struct InvariantChecker {
    leaders: BTreeMap<Term, MemberId>,
    entries: BTreeMap<(LogIndex, Term), ObservedLogEntry>,
    replicated_states: BTreeMap<(LogIndex, Term), ObservedReplicatedState>,
    logs: BTreeMap<MemberId, ObservedRaftLog>,
    committed: Vec<ObservedCommit>,
    operations: Vec<ObservedOperation>,
    by_data: BTreeMap<Bytes, OperationIndex>,
    by_session: BTreeMap<(Arc<str>, u64), OperationIndex>,
    executions: BTreeMap<NodeNumber, ObservedExecutions>,
    /// For runs in which only the leader's replicator executes.
    leader_execution: LeaderExecutionChecker,
    /// Expected state of the state machines after each operation, starting with the empty state.
    states: Vec<RegisterMachineState>,
    pub(crate) submissions: SubmissionChecker,
    pub(crate) erasures: ErasureChecker,
    /// Only runs with expiry have one.
    pub(crate) expiry: Option<ExpiryChecker>,
    /// Only runs with schedules have one.
    pub(crate) schedules: Option<ScheduleChecker>,
    /// Number of committed outputs.
    pub(crate) outputs: u64,
    /// Committed checkpoints of consumers that are not checked yet.
    pub(crate) checkpoints: Vec<Arc<ReplicatedKvTableDelta>>,
}

impl InvariantChecker {
    /// For a cluster that keeps this many idempotency keys.
    pub fn new(keys_max: usize) -> Self {
        Self {
            submissions: SubmissionChecker::new(keys_max),
            ..Self::default()
        }
    }

    /// The configuration in force is in the log, and is rewound when the log is truncated (Raft 6). `is_configuration` is `None` if its
    /// entry is only on disk.
    pub fn configuration_of_log(
        &self,
        member: MemberId,
        version: LogIndex,
        is_configuration: Option<bool>,
    ) -> InvariantResult {
        let last = self.known(member).0;
        let is_in_log = version <= last && is_configuration != Some(false);
        check_invariant(is_in_log, "the configuration in force is in the log", || {
            format!("{member} uses configuration {version}, which is not in its log; the log ends at {last}")
        })
    }

    /// Records the feature levels that the version of a member supports.
    pub fn runs_version(&mut self, member: MemberId, supports: FeatureLevelRange) {
        let log = self.logs.entry(member).or_default();
        log.supports = log.supports.max(Some(supports.max()));
    }

    /// A leader goes beyond the lowest level that serves only after every member, including learners and leaving voters, has run a version
    /// that supports the new level.
    pub fn raised(
        &self,
        leader: MemberId,
        level: FeatureLevel,
        configuration: &MembershipConfig,
    ) -> InvariantResult {
        let supports = |member| self.logs.get(&member).and_then(|log| log.supports);
        let mut members = configuration.members().iter().map(|member| member.id);
        let unsupporting = members.find(|&member| supports(member) < Some(level));
        check_invariant(
            unsupporting.is_none() || level == FeatureLevel::SERVED_MIN,
            "all members support the feature level",
            || {
                format!(
                    "{leader} raises the feature level to {level}, which {unsupporting:?} has never supported"
                )
            },
        )
    }

    /// Equal logs give equal replicated states, regardless of the versions of the members. And no member uses a feature level that its
    /// version does not support.
    pub fn replicated_state(
        &mut self,
        member: MemberId,
        last: LogPosition,
        supports: FeatureLevelRange,
        replicated_state: impl FnOnce() -> ObservedReplicatedState,
    ) -> InvariantResult {
        let LogPosition { index, term } = last;
        let log = self.logs.entry(member).or_default();
        if log.applied_through.replace((index, term)) == Some((index, term)) {
            return Ok(());
        }
        let replicated_state = replicated_state();
        let level = replicated_state.feature_level;
        check_invariant(
            level <= supports.max(),
            "the version supports the feature level",
            || format!("{member} is at feature level {level} and supports {supports}"),
        )?;
        let first = self
            .replicated_states
            .entry((index, term))
            .or_insert_with(|| replicated_state.clone());
        check_invariant(*first == replicated_state, "equal logs give equal states", || {
            format!(
                "after entry {index} of term {term}, {member} has {replicated_state:?}, but another member {first:?}"
            )
        })
    }

    /// The number of checkpoints of consumers in the last observed replicated state of a member.
    pub fn known_checkpoints(&self, member: MemberId) -> Option<u64> {
        let position = self.logs.get(&member)?.applied_through?;
        Some(self.replicated_states.get(&position)?.table.1)
    }

    /// The feature level in the last observed replicated state of a member.
    pub fn known_level(&self, member: MemberId) -> Option<FeatureLevel> {
        let position = self.logs.get(&member)?.applied_through?;
        self.replicated_states
            .get(&position)
            .map(|replicated_state| replicated_state.feature_level)
    }

    /// Records the configuration in force on a member.
    pub fn configured(&mut self, member: MemberId, configuration: &MembershipConfig) {
        let known = &mut self.logs.entry(member).or_default().configuration;
        if known.as_ref() != Some(configuration) {
            *known = Some(configuration.clone());
        }
    }

    /// Records the configuration in force on a member if none is known.
    pub fn configured_initially(&mut self, member: MemberId, configuration: &MembershipConfig) {
        let known = &mut self.logs.entry(member).or_default().configuration;
        known.get_or_insert_with(|| configuration.clone());
    }

    /// The last observed configuration of a member.
    pub fn configuration(&self, member: MemberId) -> Option<&MembershipConfig> {
        self.logs.get(&member)?.configuration.as_ref()
    }

    /// The index and term of the last observed entry of a member.
    pub fn known(&self, member: MemberId) -> (LogIndex, Term) {
        let log = self.logs.get(&member);
        log.map_or((LogIndex(0), Term(0)), |log| {
            (log.last(), log.terms.last().copied().unwrap_or(Term(0)))
        })
    }

    /// The observed term of an entry of a member.
    pub fn known_term(&self, member: MemberId, index: LogIndex) -> Option<Term> {
        self.logs.get(&member)?.term_at(index)
    }

    /// Number of committed operations.
    pub fn operations(&self) -> OperationIndex {
        OperationIndex(self.operations.len() as u64)
    }

    /// A committed operation.
    pub fn operation(&self, index: OperationIndex) -> Option<&ObservedOperation> {
        self.operations
            .get(usize::try_from(index.0.checked_sub(1)?).ok()?)
    }

    /// Election safety: at most one leader can be elected in a given term (Raft 5.2). Leader completeness: a committed entry is present in
    /// the logs of the leaders of all higher terms (Raft 5.4).
    pub fn leads(&mut self, member: MemberId, term: Term) -> InvariantResult {
        let log = self.logs.entry(member).or_default();
        if log.leads == Some(term) {
            return Ok(());
        }
        log.leads = Some(term);
        self.election_safety(member, term)?;
        self.leader_completeness(member, term)
    }

    /// Records that a member does not lead.
    pub fn not_leading(&mut self, member: MemberId) {
        self.logs.entry(member).or_default().leads = None;
    }

    fn election_safety(&mut self, member: MemberId, term: Term) -> InvariantResult {
        let first = *self.leaders.entry(term).or_insert(member);
        check_invariant(first == member, "election safety", || {
            format!("{first} and {member} both lead in term {term}")
        })
    }

    fn leader_completeness(&self, member: MemberId, term: Term) -> InvariantResult {
        let earlier = self.committed.partition_point(|entry| entry.in_term < term);
        let (Some(last), Some(log)) = (
            earlier.checked_sub(1).and_then(|at| self.committed.get(at)),
            self.logs.get(&member),
        ) else {
            return Ok(());
        };
        // By log matching, a log with the last committed entry contains all of them.
        let holds = log.term_at(LogIndex(earlier as u64)) == Some(last.term);
        check_invariant(holds, "leader completeness", || {
            format!(
                "{member} leads in term {term} without entry {earlier} of term {}, which was committed in term {}",
                last.term, last.in_term
            )
        })
    }

    /// Log matching: if two logs contain an entry with the same index and term, they are identical up to that entry (Raft 5.3).
    pub fn appended(&mut self, member: MemberId, entry: &ObservedLogEntry) -> InvariantResult {
        let log = self.logs.entry(member).or_default();
        let index = entry.index;
        let term = entry.term;
        let last = log.last();
        let previous = log.terms.last().copied().unwrap_or(Term(0));
        log.terms.push(term);
        let follows = index == last + 1 && entry.previous_term == previous && term >= previous;
        check_invariant(follows, "log matching", || {
            format!("{member} appends entry {index} of term {term} after entry {last} of term {previous}")
        })?;
        let first = self.entries.entry((index, term)).or_insert_with(|| entry.clone());
        check_invariant(first == entry, "log matching", || {
            format!("{member} holds {entry:?}, but another member {first:?}")
        })
    }

    /// Leader append-only: a leader never overwrites or deletes entries in its log (Raft 5.3). And no member truncates entries that it
    /// knows to be committed.
    pub fn truncated(&mut self, member: MemberId, from: LogIndex) -> InvariantResult {
        let log = self.logs.entry(member).or_default();
        log.terms
            .truncate(usize::try_from(from.0.saturating_sub(1)).unwrap_or(usize::MAX));
        log.persisted = log.persisted.min(from.saturating_sub(1));
        check_invariant(log.leads.is_none(), "leader append-only", || {
            format!(
                "{member} truncates its log at entry {from} while it leads in term {:?}",
                log.leads
            )
        })?;
        check_invariant(from > log.commit, "state machine safety", || {
            format!(
                "{member} truncates its log at entry {from}, but has committed entry {}",
                log.commit
            )
        })
    }

    /// Snapshots contain exactly the committed entries (Raft 7): a log that starts from a snapshot continues after committed entries. And
    /// the log of a leader never starts from a snapshot.
    pub fn starts_from_snapshot(&mut self, member: MemberId, index: LogIndex, term: Term) -> InvariantResult {
        let until = usize::try_from(index.0).unwrap_or(usize::MAX);
        let committed = self.committed.get(..until).unwrap_or_default();
        let last = committed.last().map(|entry| entry.term);
        check_invariant(last == Some(term), "snapshots contain committed entries", || {
            format!(
                "{member} starts from a snapshot up to entry {index} of term {term}, but the committed term is {last:?}"
            )
        })?;
        let log = self.logs.entry(member).or_default();
        log.terms = committed.iter().map(|entry| entry.term).collect();
        check_invariant(log.leads.is_none(), "leader append-only", || {
            format!("{member} starts from a snapshot while it leads")
        })
    }

    /// The base of a compacted log is a committed entry, with the operation index and the running hash of all operations up to it.
    pub fn compacted(&mut self, member: MemberId, base: &ObservedSnapshotBoundary) -> InvariantResult {
        let committed = base
            .index
            .checked_sub(1)
            .and_then(|at| self.committed.get(usize::try_from(at.0).ok()?));
        let entry = committed.and_then(|committed| self.entries.get(&(base.index, committed.term)));
        let expected = entry.map(|entry| ObservedSnapshotBoundary {
            index: entry.index,
            term: entry.term,
            operation_index: entry.operation_index,
            running_hash: entry.running_hash,
        });
        // The base is 0 if the snapshot was corrupt and the log is still complete.
        check_invariant(
            base.index == LogIndex(0) || expected == Some(*base),
            "snapshots contain committed entries",
            || format!("the log of {member} starts after {base:?}, but the committed entry is {expected:?}"),
        )?;
        self.logs.entry(member).or_default().base = base.index;
        Ok(())
    }

    /// The last entry that a snapshot replaces in the observed log of a member.
    pub fn base(&self, member: MemberId) -> LogIndex {
        self.logs.get(&member).map_or(LogIndex(0), |log| log.base)
    }

    /// A session expires only after more than `sessions_max` other sessions were used, each with at least an entry. Uncommitted entries
    /// count as well.
    pub fn expired(&self, sessions_max: usize) -> InvariantResult {
        let longest = self
            .logs
            .values()
            .map(ObservedRaftLog::last)
            .max()
            .unwrap_or(LogIndex(0));
        check_invariant(
            longest > LogIndex(sessions_max as u64),
            "sessions are kept",
            || {
                format!(
                    "a session expired, although {sessions_max} are kept and no log has more than {longest} entries"
                )
            },
        )
    }

    /// A leader whose disk lags behind a majority steps down: it leads for at most `timeout`, its maximum election timeout, without the
    /// committed entries on disk.
    pub fn leads_with_stalled_disk(node: NodeNumber, behind: Duration, timeout: Duration) -> InvariantResult {
        check_invariant(
            behind < timeout,
            "a leader with a stalled disk steps down",
            || {
                format!(
                    "node {node} still leads {behind:?} after the commit of entries that its disk has not completed"
                )
            },
        )
    }

    /// A replicator restores only snapshots of committed operations.
    pub fn restores(&mut self, node: NodeNumber, index: OperationIndex) -> InvariantResult {
        let committed = self.operations();
        self.executions.entry(node).or_default().offered.insert(index);
        check_invariant(index <= committed, "snapshots contain committed entries", || {
            format!(
                "replicator {node} restores a snapshot up to index {index}, but only {committed} operations are committed"
            )
        })
    }

    /// Records that the executor of a new member need not get the operations up to `index`, which a snapshot covers.
    pub fn may_skip(&mut self, node: NodeNumber, index: OperationIndex) -> InvariantResult {
        let seen = self.executions.entry(node).or_default();
        seen.skippable_through = seen.skippable_through.max(index);
        self.restores(node, index)
    }

    /// A node copies only committed operations. Its replicator may execute them, although they are not on the node's disk.
    pub fn copied(&mut self, node: NodeNumber, copy: &LogOperation) -> InvariantResult {
        let index = copy.index;
        let seen = self.executions.entry(node).or_default();
        seen.persisted = seen.persisted.max(index);
        // An executor that would begin inside a hole begins after it.
        if (copy.first_index()..index).contains(&seen.skippable_through) {
            seen.skippable_through = index;
        }
        let is_committed = self
            .operation(index)
            .is_some_and(|operation| copy.is_erased || copy.is_hole() || operation.data == copy.data);
        check_invariant(is_committed, "only committed operations are copied", || {
            format!("node {node} copies an operation at index {index} that is not committed there")
        })?;
        self.kept(copy)
    }

    /// Records the last entry and operation that a member has persisted.
    pub fn persisted(
        &mut self,
        member: MemberId,
        node: NodeNumber,
        through: LogIndex,
        operations: OperationIndex,
    ) {
        let log = self.logs.entry(member).or_default();
        log.persisted = through;
        if through >= LogIndex(log.corrupt.len() as u64) {
            log.corrupt.clear();
        }
        let seen = self.executions.entry(node).or_default();
        seen.persisted = seen.persisted.max(operations);
    }

    /// The last committed operation that a member has persisted, whether or not it knows of the commit.
    pub fn acknowledged_by(&self, member: MemberId) -> OperationIndex {
        let Some(log) = self.logs.get(&member) else {
            return OperationIndex(0);
        };
        let entries = LogIndex(1).through(log.persisted).zip(&self.committed);
        let last = entries
            .take_while(|(index, committed)| log.term_at(*index) == Some(committed.term))
            .last();
        last.and_then(|(index, committed)| self.entries.get(&(index, committed.term)))
            .map_or(OperationIndex(0), |entry| entry.operation_index)
    }

    /// Durability: after a restart a member still has its persisted entries. `kept` is the last unchanged entry. After corruption of the
    /// disk, entries may be missing, or replaced entries may reappear, but only if the member `is_aware` of it and does not vote based on
    /// its log.
    pub fn restarted(&mut self, member: MemberId, kept: LogIndex, is_aware: bool) -> InvariantResult {
        let log = self.logs.entry(member).or_default();
        log.leads = None;
        log.applied_through = None;
        let persisted = log.persisted;
        // It no longer knows about committed entries that were not on its disk.
        log.commit = log.commit.min(persisted).min(kept);
        if kept < persisted && log.corrupt.len() < log.terms.len() {
            log.corrupt.clone_from(&log.terms);
            log.corrupt
                .truncate(usize::try_from(persisted.0).unwrap_or(usize::MAX));
        }
        log.terms.truncate(usize::try_from(kept.0).unwrap_or(usize::MAX));
        log.persisted = persisted.min(kept);
        check_invariant(is_aware || kept >= persisted, "durability", || {
            format!("{member} had {persisted} entries on disk, but only {kept} after a restart")
        })
    }

    /// The running hash up to an entry of any log.
    pub fn running_hash(&self, at: LogPosition) -> Option<u64> {
        let entry = self.entries.get(&(at.index, at.term))?;
        Some(entry.running_hash)
    }

    /// Integrity: a member reads the same entries from its disk that it has written.
    pub fn recovered(&self, member: MemberId, entry: &ObservedLogEntry) -> InvariantResult {
        let written = self.entries.get(&(entry.index, entry.term));
        check_invariant(written == Some(entry), "integrity", || {
            format!("{member} reads {entry:?} after a restart, but has written {written:?}")
        })
    }

    /// State machine safety: no two members commit different entries at the same index (Raft 5.4.3). And a committed entry is on the disks
    /// of a majority.
    pub fn committed(&mut self, member: MemberId, term: Term, through: LogIndex) -> InvariantResult {
        let Some(log) = self.logs.get_mut(&member) else {
            return Ok(());
        };
        if through <= log.commit {
            return Ok(());
        }
        let from = std::mem::replace(&mut log.commit, through) + 1;
        let known = LogIndex(self.committed.len() as u64);
        for index in from.through(through) {
            self.state_machine_safety(member, term, index)?;
        }
        if through > known {
            self.no_election_without(member, through)?;
        }
        Ok(())
    }

    /// Leader completeness before any election (Raft 5.4.2): after the commit of an entry, no majority would vote for a member that lacks
    /// it.
    fn no_election_without(&self, member: MemberId, index: LogIndex) -> InvariantResult {
        let (Some(configuration), Some(log)) = (self.configuration(member), self.logs.get(&member)) else {
            return Ok(());
        };
        let committed = log.term_at(index);
        let votes_for = |last: (Term, LogIndex), voter| {
            let voter = self.logs.get(&voter);
            voter.is_none_or(|voter| voter.acknowledged() <= last)
        };
        let wins = |log: &ObservedRaftLog| {
            configuration.is_quorum(|voter| votes_for(log.position(log.last()), voter))
        };
        let lacks = |log: &ObservedRaftLog| log.term_at(index) != committed;
        let mut voters = self.logs.iter().filter(|(id, _)| configuration.is_voter(**id));
        match voters.find(|(_, log)| lacks(log) && wins(log)) {
            None => Ok(()),
            Some((winner, _)) => check_invariant(false, "leader completeness", || {
                format!("{member} has committed entry {index}, but {winner} could be elected without it")
            }),
        }
    }

    fn state_machine_safety(&mut self, member: MemberId, term: Term, index: LogIndex) -> InvariantResult {
        let found = self.logs.get(&member).and_then(|log| log.term_at(index));
        check_invariant(found.is_some(), "state machine safety", || {
            format!("{member} commits entry {index}, which it does not hold")
        })?;
        let found = found.unwrap_or(Term(0));
        let at = usize::try_from(index.0 - 1).unwrap_or(usize::MAX);
        if let Some(first) = self.committed.get(at) {
            return check_invariant(first.term == found, "state machine safety", || {
                format!(
                    "{member} commits entry {index} of term {found}, but another member has committed it with term {}",
                    first.term
                )
            });
        }
        self.on_a_majority(member, index, found)?;
        self.committed.push(ObservedCommit {
            term: found,
            in_term: term,
        });
        match self.entries.get(&(index, found)).cloned() {
            Some(entry) => self.dense_operation_indexes(&entry),
            None => Ok(()),
        }
    }

    /// A committed entry is on the disks of a majority (Raft 5.3), and of both majorities of a joint configuration (Raft 6).
    fn on_a_majority(&self, member: MemberId, index: LogIndex, term: Term) -> InvariantResult {
        let has = |member| {
            let log = self.logs.get(&member);
            log.is_some_and(|log| log.has_acknowledged(index, term))
        };
        let configuration = self.configuration(member);
        let is_quorum = configuration.is_some_and(|configuration| configuration.is_quorum(has));
        check_invariant(is_quorum, "committed on a majority of disks", || {
            let holders: Vec<String> = self
                .logs
                .keys()
                .filter(|&&member| has(member))
                .map(MemberId::to_string)
                .collect();
            let holders = holders.join(", ");
            format!(
                "entry {index} of term {term} is committed, but only on the disks of {holders}: {configuration:?}"
            )
        })
    }

    /// Operation indexes are 1, 2, 3, ..., regardless of other entries in the log.
    fn dense_operation_indexes(&mut self, entry: &ObservedLogEntry) -> InvariantResult {
        let operations = self.operations.len() as u64;
        let expected = OperationIndex(operations + entry.operations.len() as u64);
        check_invariant(
            entry.operation_index == expected,
            "dense operation indexes",
            || {
                format!(
                    "entry {} has operation index {} instead of {expected}",
                    entry.index, entry.operation_index
                )
            },
        )?;
        if let Some(through) = entry.executed_through {
            self.leader_execution.committed(entry.term, through);
        }
        self.checkpoints.extend(entry.checkpoint.clone());
        let first = self.operations() + 1;
        self.operations.extend_from_slice(&entry.operations);
        if let Some(submission) = &entry.submission {
            self.submissions.commit(first, submission)?;
        }
        for (index, operation) in first.through(entry.operation_index).zip(&entry.operations) {
            self.erasures
                .commit(index, entry.term, &operation.data, &self.submissions);
            self.check_schedules(index)?;
        }
        if let Some(expiry) = &mut self.expiry {
            if let Some(changes) = self.checkpoints.pop() {
                return expiry.commit_checkpoint(&changes, &self.submissions, &self.erasures);
            }
            if let Some(record) = self.submissions.expiry_records.get(&first) {
                return expiry.commit_record(first, record, &self.submissions, &self.erasures);
            }
        }
        if let Some(submission) = &entry.submission {
            if is_tick(submission) {
                return self.tick_is_needed(first);
            }
            if submission.submitter.is_state_machine() {
                return self.outputs_are_next(first, submission);
            }
            // A cursor may repeat, and firings have a checker of their own.
            if is_firing_or_cursor(submission) {
                return Ok(());
            }
            // It may be appended again once its key is forgotten.
            if submission.key.is_some() {
                return Ok(());
            }
        }
        entry
            .operations
            .first()
            .map_or(Ok(()), |operation| self.exactly_once(operation, first))
    }

    /// The log has each output exactly once and in order, after the operation that has emitted it.
    fn outputs_are_next(&mut self, first: OperationIndex, submission: &Submission) -> InvariantResult {
        let before = self.states.iter().rev().find(|state| state.applied < first);
        let emitted = before.map_or(0, |state| state.last_output);
        for (envelope, data) in submission.operations.iter() {
            self.outputs += 1;
            let number = self.outputs;
            let expected = output(self.outputs);
            let is_expected = if expected.subject.starts_with('$') {
                envelope.subject() == "$invalid-output"
                    && data.starts_with(format!("output {number} ").as_bytes())
            } else {
                envelope.subject() == expected.subject && data == expected.data
            };
            check_invariant(
                is_expected && number <= emitted,
                "outputs exactly once and in order",
                || {
                    format!(
                        "the submission at index {first} has {data:?} as output {number}, of {emitted} that were emitted"
                    )
                },
            )?;
        }
        Ok(())
    }

    /// A tick reaches a deadline that no earlier operation has reached, or one that remains after all of them.
    fn tick_is_needed(&self, index: OperationIndex) -> InvariantResult {
        let before = self.submissions.time_of(index - 1);
        let time = self.submissions.time_of(index);
        let needs_it = |state: &RegisterMachineState| {
            let is_due = |at| at <= time && (before < at || state.applied + 1 == index);
            state.applied < index && state.wake_at().is_some_and(is_due)
        };
        check_invariant(self.states.iter().rev().any(needs_it), "ticks are needed", || {
            format!(
                "operation {index} is a tick of {time:?} after {before:?}, and no state has a deadline for it"
            )
        })
    }

    /// Exactly once: an operation is appended once in its session, however often it is submitted.
    fn exactly_once(&mut self, operation: &ObservedOperation, index: OperationIndex) -> InvariantResult {
        let mut first = *self.by_data.entry(operation.data.clone()).or_insert(index);
        if let Some(session) = &operation.session {
            first = first.min(*self.by_session.entry(session.clone()).or_insert(index));
        }
        check_invariant(first == index, "exactly once per session", || {
            format!("{operation:?} is at index {first} and at {index}")
        })
    }

    /// No acknowledged operation is lost: it is committed at the index in the response.
    pub fn acknowledged(&self, data: &[u8], index: OperationIndex) -> InvariantResult {
        let found = self.operation(index).map(|operation| &*operation.data);
        check_invariant(found == Some(data), "no acknowledged operation lost", || {
            format!(
                "{} was acknowledged at index {index}, but the committed operation there is {}",
                String::from_utf8_lossy(data),
                found.map_or("nothing".into(), String::from_utf8_lossy)
            )
        })
    }

    /// An operation that a member keeps is the committed one, or its tombstone.
    pub(crate) fn kept(&self, operation: &LogOperation) -> InvariantResult {
        if operation.is_hole() {
            return self.check_hole(operation);
        }
        if operation.is_erased {
            return self.erasures.check_tombstone(operation, &self.submissions);
        }
        self.acknowledged(&operation.data, operation.index)?;
        self.submissions
            .has_attributes(operation.index, operation.attributes.as_ref())
    }

    fn check_schedules(&mut self, index: OperationIndex) -> InvariantResult {
        let operation = self.schedules.as_ref().and_then(|_| self.original(index));
        let (Some(schedules), Some(operation)) = (&mut self.schedules, operation) else {
            return Ok(());
        };
        schedules.erase(self.erasures.erased());
        schedules.commit(operation)
    }

    /// A committed operation as it was before any erasure or expiry.
    pub(crate) fn original(&self, index: OperationIndex) -> Option<LogOperation> {
        let (term, running_hash) = self.erasures.position_of(index)?;
        Some(LogOperation {
            index,
            term,
            running_hash,
            data: self.operation(index)?.data.clone(),
            attributes: self.submissions.attributes_of(index).cloned(),
            is_erased: false,
            expired_operations: 0,
        })
    }

    /// A hole has only expired operations, and the position and the time of the last.
    fn check_hole(&self, hole: &LogOperation) -> InvariantResult {
        expiry::check_hole(
            hole,
            self.submissions.cutoffs_at(OperationIndex::MAX),
            &self.submissions,
            expiry::NOTHING_LOST,
        )?;
        let mut expected = self
            .original(hole.index)
            .expect("an expired operation is committed");
        expected.expired_operations = hole.expired_operations;
        expected.expire();
        check_invariant(*hole == expected, "a hole keeps the hashes", || {
            format!("{hole:?} instead of {expected:?}")
        })
    }

    /// A replicator executes only operations that are committed and on the disk of its node, and executes them in order. After a crash it
    /// may repeat operations, starting at any earlier operation.
    pub fn executed(
        &mut self,
        node: NodeNumber,
        life: u64,
        index: OperationIndex,
        data: &[u8],
    ) -> InvariantResult {
        self.may_execute(
            node,
            index,
            self.operation(index)
                .is_some_and(|operation| operation.data == data),
        )?;
        let seen = self.executions.entry(node).or_default();
        let again = life > seen.incarnation && index >= OperationIndex(1) && index <= seen.last;
        let restored = index.checked_sub(1).is_some_and(|at| seen.offered.contains(&at));
        let skipped = seen.last < index && index <= seen.skippable_through + 1;
        let is_next = index == seen.last + 1 || restored || again || skipped;
        seen.offered.retain(|&at| at >= index);
        let last = std::mem::replace(&mut seen.last, index);
        seen.incarnation = life;
        check_invariant(is_next, "executed in order", || {
            format!("replicator {node} executes index {index} after {last}")
        })
    }

    fn may_execute(&self, node: NodeNumber, index: OperationIndex, is_committed: bool) -> InvariantResult {
        check_invariant(is_committed, "only committed operations are executed", || {
            format!("replicator {node} executes an operation at index {index} that is not committed there")
        })?;
        let persisted = self
            .executions
            .get(&node)
            .map_or(OperationIndex(0), |seen| seen.persisted);
        check_invariant(
            index <= persisted,
            "only persisted operations are executed",
            || format!("replicator {node} executes index {index}, but its node has only {persisted} on disk"),
        )
    }

    /// Whether a state machine gets a tick in the place of a committed operation, because the server has appended that for itself.
    pub(crate) fn becomes_tick(&self, index: OperationIndex) -> bool {
        let subject = self.submissions.subject_of(index);
        subject.starts_with('$') && !matches!(subject, "$tick" | "$invalid-output")
    }

    /// The data that a state machine gets for a committed operation.
    fn data_to_apply(&self, index: OperationIndex) -> Option<&[u8]> {
        let data = &self.operation(index)?.data;
        Some(if self.becomes_tick(index) { TICK } else { data })
    }

    /// Exactly once: a state machine applies the next operation to a state that contains the operations up to `before`.
    pub fn applied(
        &self,
        node: NodeNumber,
        before: OperationIndex,
        index: OperationIndex,
        data: &[u8],
    ) -> InvariantResult {
        self.may_execute(node, index, self.data_to_apply(index) == Some(data))?;
        check_invariant(index == before + 1, "applied exactly once", || {
            format!("state machine {node} applies index {index} to its state at index {before}")
        })
    }

    /// Equal states: the state of a state machine is the result of the committed operations up to its index.
    pub(crate) fn has_state(&mut self, node: NodeNumber, state: &RegisterMachineState) -> InvariantResult {
        let committed = self.operations();
        check_invariant(state.applied <= committed, "equal states", || {
            format!(
                "state machine {node} has applied index {}, but only {committed} operations are committed",
                state.applied
            )
        })?;
        while self.states.len() as u64 <= state.applied.0 {
            let mut next = self.states.last().cloned().unwrap_or_default();
            if let Some(data) = (!self.states.is_empty())
                .then(|| self.data_to_apply(next.applied + 1))
                .flatten()
            {
                let index = next.applied + 1;
                let time = self.submissions.time_of(index);
                let is_output = self.submissions.is_output(index);
                next.apply(index, data, time, is_output);
            }
            self.states.push(next);
        }
        let expected = usize::try_from(state.applied.0)
            .ok()
            .and_then(|at| self.states.get(at));
        check_invariant(expected == Some(state), "equal states", || {
            format!("state machine {node} has {state:?} instead of {expected:?}")
        })
    }

    /// Linearizable reads of a state machine: a read reflects all operations that were executed before the query, and returns the last
    /// write.
    pub fn queried_machine(
        &self,
        node: NodeNumber,
        executed: OperationIndex,
        applied: OperationIndex,
        read: ObservedRegisterRead,
    ) -> InvariantResult {
        let ObservedRegisterRead { register, value } = read;
        check_invariant(executed <= applied, "queries reflect executed operations", || {
            format!(
                "state machine {node} answers a query at index {executed}, but has applied only {applied}"
            )
        })?;
        let written = OperationIndex(1)
            .through(applied)
            .rev()
            .find(|&index| {
                self.data_to_apply(index)
                    .is_some_and(|data| register_of(data) == register)
            })
            .unwrap_or_default();
        check_invariant(written == value, "linearizable reads", || {
            format!(
                "state machine {node} reads {value} from register {register} at index {applied}, but the last write is {written}"
            )
        })
    }

    /// The last operation that a replicator has executed.
    pub fn executed_through(&self, node: NodeNumber) -> OperationIndex {
        self.executions
            .get(&node)
            .map_or(OperationIndex(0), |seen| seen.last)
    }

    /// Checks an execution in runs in which only the leader's replicator executes. [`InvariantChecker::dispatched`] checks the order.
    pub fn executed_on_leader(
        &mut self,
        node: NodeNumber,
        term: Term,
        index: OperationIndex,
        data: &[u8],
    ) -> InvariantResult {
        let committed = self
            .operation(index)
            .is_some_and(|operation| operation.data == data);
        check_invariant(committed, "only committed operations are executed", || {
            format!("replicator {node} executes an operation at index {index} that is not committed there")
        })?;
        let seen = self.executions.entry(node).or_default();
        seen.last = index.max(seen.last);
        let persisted = seen.persisted;
        self.leader_execution.executed(node, term, index)?;
        check_invariant(
            index <= persisted,
            "only persisted operations are executed",
            || format!("replicator {node} executes index {index}, but its node has only {persisted} on disk"),
        )
    }

    /// A replicator learns whether its node leads, and the last mark of execution progress.
    pub fn learns_leadership(
        &mut self,
        node: NodeNumber,
        life: u64,
        leads: Option<Term>,
        execute_after: OperationIndex,
    ) -> InvariantResult {
        self.leader_execution
            .learns_leadership(node, life, leads, execute_after)
    }

    /// Records that the node of a replicator no longer leads, or is disconnected.
    pub fn leadership_ended(&mut self, node: NodeNumber) {
        self.leader_execution.leadership_ended(node);
    }

    /// A replicator passes operations to its executor, in the given term of its node.
    pub fn dispatched(
        &mut self,
        node: NodeNumber,
        term: Option<Term>,
        first: OperationIndex,
        last: OperationIndex,
    ) -> InvariantResult {
        self.leader_execution.dispatched(node, term, first, last)
    }

    /// A replicator reports its progress, in runs in which only the leader's replicator executes.
    pub(crate) fn progressed(
        &mut self,
        node: NodeNumber,
        progress: ObservedExecutionProgress,
    ) -> InvariantResult {
        let own = self.executed_through(node);
        let offered = self
            .executions
            .get(&node)
            .and_then(|seen| seen.offered.last().copied());
        let through = own.max(offered.unwrap_or(OperationIndex(0)));
        self.leader_execution.progressed(node, progress, through)
    }

    /// A leader appends a mark of execution progress.
    pub fn marks(&self, leader: MemberId, term: Term, through: OperationIndex) -> InvariantResult {
        self.leader_execution.marks(leader, term, through)
    }

    /// The last committed mark of execution progress.
    pub fn mark(&self) -> OperationIndex {
        self.leader_execution.mark()
    }

    /// The index in the response to a query is not above the operations that the replicator has executed or restored from a snapshot.
    pub fn queried(&self, node: NodeNumber, index: OperationIndex) -> InvariantResult {
        let seen = self.executions.get(&node);
        let through = seen.map_or(OperationIndex(0), |seen| {
            seen.last
                .max(seen.offered.last().copied().unwrap_or(OperationIndex(0)))
        });
        let through = through.max(self.leader_execution.mark());
        check_invariant(index <= through, "queries reflect executed operations", || {
            format!("replicator {node} answers a query at index {index}, but has executed only {through}")
        })
    }

    /// Leases end before the election of a leader in a later term (Raft thesis 6.4.1). `holders` are the leaders with a valid lease when
    /// `elected` becomes leader. An election in an earlier term may still complete when late votes arrive; it does no harm, because the
    /// voters of the lease holder reject that leader.
    pub fn elected_beside_leases(
        elected: (NodeNumber, Term),
        holders: &[(NodeNumber, Term)],
    ) -> InvariantResult {
        let (node, term) = elected;
        let violating: Vec<_> = holders.iter().filter(|(_, led)| *led < term).collect();
        check_invariant(violating.is_empty(), "leases end before elections", || {
            format!(
                "node {node} becomes leader of term {term} while there are leases of (node, term) {violating:?}"
            )
        })
    }

    /// Linearizable reads: a read reflects everything that was acknowledged or read before it started (`floor`), and only committed
    /// operations.
    pub fn read(&self, floor: OperationIndex, index: OperationIndex) -> InvariantResult {
        let committed = self.operations();
        check_invariant(floor <= index && index <= committed, "linearizable reads", || {
            format!(
                "a read reflects index {index}; {floor} was known before it, and {committed} operations are committed"
            )
        })
    }
}

/// Without a cap, a log lacks no operation after `may_lack`.
pub fn history_is_complete(
    process: &str,
    number: NodeNumber,
    begins_after: OperationIndex,
    may_lack: OperationIndex,
) -> InvariantResult {
    check_invariant(begins_after <= may_lack, "history is complete", || {
        format!(
            "{process} {number} lacks the operations through {begins_after}, and may lack only {may_lack}"
        )
    })
}

/// Bounded memory and disk: the value named `what` stays within its limit.
pub fn bounded(what: &str, found: u64, limit: u64) -> InvariantResult {
    check_invariant(found <= limit, "bounded memory and disk", || {
        format!("{what}: {found} exceeds the limit {limit}")
    })
}

#[cfg(test)]
mod tests {
    use raftlog_model::member::RaftMember;

    use super::*;

    fn member(id: u64) -> MemberId {
        MemberId::new(id).unwrap()
    }

    fn operation(data: &'static str, session: Option<u64>) -> ObservedOperation {
        ObservedOperation {
            data: data.into(),
            session: session.map(|sequence| ("client".into(), sequence)),
        }
    }

    /// An entry of a log with these terms. All entries except for the first contain an operation.
    fn entry(terms: &[Term], index: LogIndex) -> ObservedLogEntry {
        let at = usize::try_from(index.0).unwrap() - 1;
        let data = ["", "a", "b", "c", "d", "e"][at];
        ObservedLogEntry {
            index,
            term: terms[at],
            previous_term: if at == 0 { Term(0) } else { terms[at - 1] },
            operation_index: OperationIndex(index.0 - 1),
            running_hash: terms[..=at].iter().fold(7, |hash, term| hash * 31 + term.0),
            operations: Vec::from_iter((at > 0).then(|| operation(data, Some(index.0)))),
            submission: None,
            executed_through: None,
            checkpoint: None,
        }
    }

    fn configuration() -> MembershipConfig {
        let voter = |id| RaftMember {
            id: member(id),
            node: u32::try_from(id).unwrap(),
            peer_address: String::new(),
            client_address: String::new(),
            voter: true,
        };
        MembershipConfig::new(LogIndex(0), (1..=3).map(voter).collect())
    }

    /// Three voters with the same persisted log. Member 1 leads in its last term and has committed some of the entries.
    fn cluster(terms: &[Term], committed: LogIndex) -> InvariantChecker {
        let mut seen = InvariantChecker::default();
        for id in 1..=3 {
            seen.configured(member(id), &configuration());
            for index in 1..=terms.len() as u64 {
                seen.appended(member(id), &entry(terms, LogIndex(index))).unwrap();
            }
            seen.persisted(
                member(id),
                u32::try_from(id).unwrap(),
                LogIndex(terms.len() as u64),
                OperationIndex(terms.len() as u64 - 1),
            );
        }
        let term = *terms.last().unwrap();
        seen.leads(member(1), term).unwrap();
        seen.committed(member(1), term, committed).unwrap();
        seen
    }

    fn violated(verdict: InvariantResult) -> &'static str {
        verdict.map_or_else(|violation| violation.invariant, |()| "nothing")
    }

    #[test]
    fn valid_history_violates_nothing() {
        let mut seen = cluster(&[Term(1), Term(1), Term(2)], LogIndex(2));
        seen.committed(member(2), Term(2), LogIndex(2)).unwrap();
        seen.executed(1, 1, OperationIndex(1), b"a").unwrap();
        seen.executed(1, 2, OperationIndex(1), b"a").unwrap();
        seen.acknowledged(b"a", OperationIndex(1)).unwrap();
        seen.read(OperationIndex(1), OperationIndex(1)).unwrap();
        seen.queried(1, OperationIndex(1)).unwrap();
        seen.queried(2, OperationIndex(0)).unwrap();
        seen.truncated(member(2), LogIndex(3)).unwrap();
        seen.leads(member(3), Term(3)).unwrap();
        seen.restarted(member(3), LogIndex(3), false).unwrap();
        bounded("memory", 5, 5).unwrap();
        assert_eq!(
            (seen.known(member(2)), seen.executed_through(1)),
            ((LogIndex(2), Term(1)), OperationIndex(1))
        );
    }

    #[test]
    fn two_leaders_in_a_term_are_detected() {
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(1));
        assert_eq!(violated(seen.leads(member(2), Term(1))), "election safety");
    }

    #[test]
    fn leader_that_truncates_its_log_is_detected() {
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(1));
        assert_eq!(
            violated(seen.truncated(member(1), LogIndex(2))),
            "leader append-only"
        );
    }

    #[test]
    fn query_ahead_of_the_execution_is_detected() {
        let mut seen = cluster(&[Term(1), Term(1), Term(2)], LogIndex(2));
        assert_eq!(
            violated(seen.queried(1, OperationIndex(1))),
            "queries reflect executed operations"
        );
        seen.restores(1, OperationIndex(1)).unwrap();
        seen.queried(1, OperationIndex(1)).unwrap();
        assert_eq!(
            violated(seen.queried(1, OperationIndex(2))),
            "queries reflect executed operations"
        );
    }

    #[test]
    fn logs_that_do_not_match_are_detected() {
        let terms = [1, 1, 2].map(Term);
        let other = ObservedLogEntry {
            running_hash: 1,
            ..entry(&terms, LogIndex(3))
        };
        let gap = ObservedLogEntry {
            index: LogIndex(4),
            ..entry(&terms, LogIndex(3))
        };
        let back = ObservedLogEntry {
            term: Term(0),
            ..entry(&terms, LogIndex(3))
        };
        for bad in [other, gap, back] {
            let mut seen = cluster(&terms, LogIndex(1));
            seen.truncated(member(2), LogIndex(3)).unwrap();
            assert_eq!(violated(seen.appended(member(2), &bad)), "log matching");
        }
    }

    #[test]
    fn leader_without_a_committed_entry_is_detected() {
        let mut seen = cluster(&[Term(1), Term(1), Term(2)], LogIndex(2));
        seen.truncated(member(3), LogIndex(2)).unwrap();
        assert_eq!(violated(seen.leads(member(3), Term(3))), "leader completeness");
        let mut seen = cluster(&[Term(1), Term(1), Term(2)], LogIndex(2));
        seen.truncated(member(3), LogIndex(2)).unwrap();
        assert_eq!(
            violated(seen.leads(member(3), Term(2))),
            "election safety",
            "leader completeness applies only to later terms"
        );
    }

    /// Figure 8 of the Raft paper: member 1 leads again and replicates its entry of term 2 to a majority, but member 3 has an entry of
    /// term 3.
    #[test]
    fn commit_of_an_entry_of_an_earlier_term_is_detected() {
        let mut seen = cluster(&[Term(1), Term(2)], LogIndex(1));
        seen.truncated(member(3), LogIndex(2)).unwrap();
        seen.appended(member(3), &entry(&[Term(1), Term(3)], LogIndex(2)))
            .unwrap();
        seen.leads(member(1), Term(4)).unwrap();
        let mut with_new_entry = cluster(&[Term(1), Term(2), Term(4)], LogIndex(1));
        with_new_entry.truncated(member(3), LogIndex(2)).unwrap();
        with_new_entry
            .appended(member(3), &entry(&[Term(1), Term(3)], LogIndex(2)))
            .unwrap();
        assert_eq!(with_new_entry.committed(member(1), Term(4), LogIndex(3)), Ok(()));
        assert_eq!(
            violated(seen.committed(member(1), Term(4), LogIndex(2))),
            "leader completeness"
        );
    }

    #[test]
    fn different_committed_entries_are_detected() {
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(2));
        seen.truncated(member(2), LogIndex(2)).unwrap();
        seen.appended(member(2), &entry(&[Term(1), Term(2)], LogIndex(2)))
            .unwrap();
        assert_eq!(
            violated(seen.committed(member(2), Term(2), LogIndex(2))),
            "state machine safety"
        );
        assert_eq!(
            violated(seen.committed(member(3), Term(2), LogIndex(9))),
            "state machine safety",
            "the entry is missing"
        );
    }

    #[test]
    fn truncation_of_a_committed_entry_is_detected() {
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(2));
        seen.committed(member(2), Term(1), LogIndex(2)).unwrap();
        assert_eq!(
            violated(seen.truncated(member(2), LogIndex(2))),
            "state machine safety"
        );
    }

    #[test]
    fn commit_without_a_majority_of_disks_is_detected() {
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(1));
        seen.persisted(member(2), 2, LogIndex(1), OperationIndex(0));
        seen.persisted(member(3), 3, LogIndex(1), OperationIndex(0));
        assert_eq!(
            violated(seen.committed(member(1), Term(1), LogIndex(2))),
            "committed on a majority of disks"
        );
    }

    /// A member that lost an acknowledged entry to a corrupt disk does not vote for a candidate that lacks it.
    #[test]
    fn entry_counts_as_acknowledged_after_corruption_to_the_disk() {
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(1));
        seen.persisted(member(3), 3, LogIndex(1), OperationIndex(0));
        seen.restarted(member(2), LogIndex(1), true).unwrap();
        assert_eq!(seen.committed(member(1), Term(1), LogIndex(2)), Ok(()));
    }

    #[test]
    fn configuration_without_an_entry_is_detected() {
        let seen = cluster(&[Term(1), Term(1)], LogIndex(2));
        assert_eq!(seen.configuration_of_log(member(1), LogIndex(0), None), Ok(()));
        assert_eq!(
            seen.configuration_of_log(member(1), LogIndex(2), Some(true)),
            Ok(())
        );
        for (version, entry) in [(2, Some(false)), (3, None)] {
            let verdict = seen.configuration_of_log(member(1), LogIndex(version), entry);
            assert_eq!(violated(verdict), "the configuration in force is in the log");
        }
    }

    #[test]
    fn loss_of_persisted_entries_is_detected() {
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(1));
        seen.restarted(member(2), LogIndex(1), true).unwrap();
        assert_eq!(
            violated(seen.restarted(member(3), LogIndex(1), false)),
            "durability"
        );
    }

    /// The last batch of a log replaced entries with committed entries of a later leader. After corruption of this batch, the replaced
    /// entries reappear. This is valid if the member is aware of the corruption.
    #[test]
    fn replaced_entries_may_reappear_after_corruption_to_the_disk() {
        let mut seen = cluster(&[Term(1), Term(2)], LogIndex(2));
        seen.committed(member(3), Term(2), LogIndex(2)).unwrap();
        seen.restarted(member(3), LogIndex(1), true).unwrap();
        assert_eq!(seen.known(member(3)), (LogIndex(1), Term(1)));
        seen.appended(member(3), &entry(&[Term(1), Term(1)], LogIndex(2)))
            .unwrap();
        seen.truncated(member(3), LogIndex(2)).unwrap();
    }

    #[test]
    fn changed_entries_on_disk_are_detected() {
        let seen = cluster(&[Term(1), Term(1)], LogIndex(1));
        assert_eq!(
            seen.recovered(member(2), &entry(&[Term(1), Term(1)], LogIndex(2))),
            Ok(())
        );
        let mut other = entry(&[Term(1), Term(1)], LogIndex(2));
        other.operations = vec![operation("b", Some(2))];
        assert_eq!(violated(seen.recovered(member(2), &other)), "integrity");
        assert_eq!(
            violated(seen.recovered(member(2), &entry(&[Term(1), Term(1), Term(1)], LogIndex(3)))),
            "integrity",
            "the entry was never written"
        );
    }

    #[test]
    fn gap_in_operation_indexes_is_detected() {
        let mut seen = cluster(&[Term(1)], LogIndex(1));
        let gap = ObservedLogEntry {
            operation_index: OperationIndex(2),
            ..entry(&[Term(1), Term(1)], LogIndex(2))
        };
        for id in 1..=3 {
            seen.appended(member(id), &gap.clone()).unwrap();
            seen.persisted(member(id), 1, LogIndex(2), OperationIndex(2));
        }
        assert_eq!(
            violated(seen.committed(member(1), Term(1), LogIndex(2))),
            "dense operation indexes"
        );
    }

    #[test]
    fn operation_appended_twice_is_detected() {
        for again in [operation("a", None), operation("other", Some(2))] {
            let mut seen = cluster(&[Term(1), Term(1)], LogIndex(2));
            let twice = ObservedLogEntry {
                operations: vec![again],
                ..entry(&[Term(1), Term(1), Term(1)], LogIndex(3))
            };
            for id in 1..=3 {
                seen.appended(member(id), &twice.clone()).unwrap();
                seen.persisted(member(id), 1, LogIndex(3), OperationIndex(2));
            }
            assert_eq!(
                violated(seen.committed(member(1), Term(1), LogIndex(3))),
                "exactly once per session"
            );
        }
    }

    #[test]
    fn loss_of_an_acknowledged_operation_is_detected() {
        let seen = cluster(&[Term(1), Term(1)], LogIndex(2));
        assert_eq!(
            violated(seen.acknowledged(b"a", OperationIndex(2))),
            "no acknowledged operation lost"
        );
        assert_eq!(
            violated(seen.acknowledged(b"b", OperationIndex(1))),
            "no acknowledged operation lost"
        );
    }

    #[test]
    fn invalid_executions_are_detected() {
        let cases: [(&str, u64, u64, &[u8]); 4] = [
            ("only committed operations are executed", 1, 3, b"c"),
            ("only committed operations are executed", 1, 1, b"b"),
            ("executed in order", 1, 2, b"b"),
            ("executed in order", 2, 2, b"b"),
        ];
        for (invariant, life, index, data) in cases {
            let mut seen = cluster(&[Term(1), Term(1), Term(1), Term(1)], LogIndex(3));
            assert_eq!(
                violated(seen.executed(1, life, OperationIndex(index), data)),
                invariant,
                "index {index}"
            );
        }
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(2));
        seen.executions.clear();
        assert_eq!(
            violated(seen.executed(1, 1, OperationIndex(1), b"a")),
            "only persisted operations are executed"
        );
    }

    #[test]
    fn repeated_execution_without_a_restart_is_detected() {
        let mut seen = cluster(&[Term(1), Term(1)], LogIndex(2));
        seen.executed(1, 1, OperationIndex(1), b"a").unwrap();
        assert_eq!(
            violated(seen.executed(1, 1, OperationIndex(1), b"a")),
            "executed in order"
        );
    }

    #[test]
    fn replicator_may_continue_after_any_offered_snapshot() {
        let mut seen = cluster(&[Term(1), Term(1), Term(1), Term(1)], LogIndex(4));
        seen.restores(1, OperationIndex(1)).unwrap();
        seen.restores(1, OperationIndex(2)).unwrap();
        seen.restores(1, OperationIndex(3)).unwrap();
        // It may not have restored the latest snapshot yet.
        seen.executed(1, 1, OperationIndex(3), b"c").unwrap();
        assert_eq!(
            violated(seen.executed(1, 1, OperationIndex(2), b"b")),
            "executed in order"
        );
        assert_eq!(
            violated(seen.restores(1, OperationIndex(4))),
            "snapshots contain committed entries"
        );
    }

    #[test]
    fn snapshot_of_uncommitted_entries_is_detected() {
        let mut seen = cluster(&[Term(1), Term(1), Term(2)], LogIndex(2));
        for (index, term) in [(2, 2), (3, 2)] {
            let verdict = seen.starts_from_snapshot(member(3), LogIndex(index), Term(term));
            assert_eq!(violated(verdict), "snapshots contain committed entries");
        }
        seen.starts_from_snapshot(member(3), LogIndex(2), Term(1))
            .unwrap();
        assert_eq!(seen.known(member(3)), (LogIndex(2), Term(1)));
        assert_eq!(
            violated(seen.starts_from_snapshot(member(1), LogIndex(2), Term(1))),
            "leader append-only"
        );
    }

    #[test]
    fn base_that_differs_from_the_committed_entry_is_detected() {
        let terms = [1, 1, 2].map(Term);
        let mut seen = cluster(&terms, LogIndex(2));
        let ObservedLogEntry {
            index,
            term,
            operation_index,
            running_hash,
            ..
        } = entry(&terms, LogIndex(2));
        let valid = ObservedSnapshotBoundary {
            index,
            term,
            operation_index,
            running_hash,
        };
        let invalid = [
            ObservedSnapshotBoundary {
                index: LogIndex(3),
                ..valid
            },
            ObservedSnapshotBoundary {
                term: Term(2),
                ..valid
            },
            ObservedSnapshotBoundary {
                operation_index: OperationIndex(2),
                ..valid
            },
            ObservedSnapshotBoundary {
                running_hash: 1,
                ..valid
            },
        ];
        for base in invalid {
            let verdict = seen.compacted(member(3), &base);
            assert_eq!(
                violated(verdict),
                "snapshots contain committed entries",
                "{base:?}"
            );
        }
        assert_eq!(seen.base(member(3)), LogIndex(0));
        seen.compacted(member(3), &valid).unwrap();
        assert_eq!(seen.base(member(3)), LogIndex(2));
    }

    #[test]
    fn early_expiry_of_a_session_is_detected() {
        let seen = cluster(&[Term(1), Term(1), Term(1)], LogIndex(3));
        assert_eq!(seen.expired(2), Ok(()));
        assert_eq!(violated(seen.expired(3)), "sessions are kept");
    }

    #[test]
    fn leader_with_a_stalled_disk_is_detected() {
        let timeout = Duration::from_secs(3);
        InvariantChecker::leads_with_stalled_disk(1, Duration::from_secs(2), timeout).unwrap();
        assert_eq!(
            violated(InvariantChecker::leads_with_stalled_disk(1, timeout, timeout)),
            "a leader with a stalled disk steps down"
        );
    }

    #[test]
    fn stale_and_uncommitted_reads_are_detected() {
        let seen = cluster(&[Term(1), Term(1), Term(1)], LogIndex(3));
        assert_eq!(
            violated(seen.read(OperationIndex(2), OperationIndex(1))),
            "linearizable reads"
        );
        assert_eq!(
            violated(seen.read(OperationIndex(2), OperationIndex(3))),
            "linearizable reads"
        );
    }

    #[test]
    fn early_raise_of_the_feature_level_is_detected() {
        let later = FeatureLevelRange::default();
        let mut seen = InvariantChecker::default();
        let mut run = |id, version| {
            seen.runs_version(member(id), version);
            violated(seen.raised(member(1), FeatureLevel::LATEST, &configuration()))
        };
        run(1, later);
        run(2, later);
        assert_eq!(
            run(3, FeatureLevelRange::PREVIOUS),
            "all members support the feature level"
        );
        assert_eq!(run(3, later), "nothing");
    }

    #[test]
    fn repeated_skipped_and_invented_outputs_are_detected() {
        use raftlog_model::attributes::SubmitterIdentity;

        let run = |numbers: &[u64]| {
            let mut state = RegisterMachineState::default();
            state.last_output = 8;
            let mut seen = InvariantChecker {
                states: vec![state],
                ..InvariantChecker::default()
            };
            let outputs = raftlog_replicate_log::StateMachineOutputBatch::new(
                0,
                numbers.iter().copied().map(output).collect(),
            );
            let submission = Submission::new(
                outputs.operations.unwrap(),
                SubmitterIdentity::state_machine(),
                UnixMicros(1),
            );
            seen.outputs_are_next(OperationIndex(1), &submission).is_ok()
        };
        assert!(run(&[1, 2, 3, 4, 5, 6, 7, 8]));
        for numbers in [&[1, 1][..], &[1, 3], &[2, 1], &[1, 2, 3, 4, 5, 6, 7, 8, 9]] {
            assert!(!run(numbers), "{numbers:?}");
        }
    }

    #[test]
    fn different_states_of_equal_logs_are_detected() {
        let replicated_state = |level, keys| {
            move || ObservedReplicatedState {
                feature_level: level,
                attributes: (OperationIndex(1), 3),
                time: UnixMicros(4),
                keys: (keys, None),
                operation_index: OperationIndex(1),
                running_hash: 2,
                configuration: LogIndex(0),
                sessions: 0,
                executed_through: OperationIndex(0),
                table: Default::default(),
                outputs: 0,
            }
        };
        let first = FeatureLevel::FIRST;
        let later = FeatureLevel::LATEST;
        let mut seen = InvariantChecker::default();
        seen.replicated_state(
            member(1),
            LogPosition {
                index: LogIndex(5),
                term: Term(1),
            },
            FeatureLevelRange::default(),
            replicated_state(later, 3),
        )
        .unwrap();
        seen.replicated_state(
            member(2),
            LogPosition {
                index: LogIndex(5),
                term: Term(1),
            },
            FeatureLevelRange::default(),
            replicated_state(later, 3),
        )
        .unwrap();
        seen.replicated_state(
            member(2),
            LogPosition {
                index: LogIndex(5),
                term: Term(2),
            },
            FeatureLevelRange::default(),
            replicated_state(first, 0),
        )
        .unwrap();
        assert_eq!(seen.known_level(member(2)), Some(first));
        for other in [replicated_state(later, 2), replicated_state(first, 0)] {
            let verdict = seen.replicated_state(
                member(3),
                LogPosition {
                    index: LogIndex(5),
                    term: Term(1),
                },
                FeatureLevelRange::default(),
                other,
            );
            assert_eq!(violated(verdict), "equal logs give equal states");
            seen.restarted(member(3), LogIndex(0), true).unwrap();
        }
        let unknown = seen.replicated_state(
            member(3),
            LogPosition {
                index: LogIndex(5),
                term: Term(1),
            },
            FeatureLevelRange::PREVIOUS,
            replicated_state(later, 3),
        );
        assert_eq!(violated(unknown), "the version supports the feature level");
    }

    #[test]
    fn election_during_a_lease_is_detected() {
        InvariantChecker::elected_beside_leases((1, Term(5)), &[]).unwrap();
        InvariantChecker::elected_beside_leases((1, Term(5)), &[(2, Term(6))]).unwrap();
        let verdict = InvariantChecker::elected_beside_leases((1, Term(5)), &[(2, Term(6)), (3, Term(4))]);
        assert_eq!(violated(verdict), "leases end before elections");
    }

    #[test]
    fn exceeded_limits_are_detected() {
        assert_eq!(violated(bounded("memory", 6, 5)), "bounded memory and disk");
    }
}
