//! Observes the changes of a node after each event, and passes them to the invariants.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_application::RaftReplica;
use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::{LogEntry, Payload};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_core::NodeLimits;
use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, Term};
use raftlog_raft::RaftRole;
use raftlog_time::UnixMicros;

use super::SimCluster;
use crate::coverage::CoveragePoint;
use crate::fault::SimFault;
use crate::invariants::{
    InvariantChecker, ObservedLogEntry, ObservedOperation, ObservedReplicatedState, ObservedSnapshotBoundary,
    bounded,
};
use crate::options::SimRetentionMode;
use crate::violation::InvariantResult;

/// Tolerance for the size of the log in memory: a few operations.
const MEMORY_TOLERANCE_BYTES: usize = 4 << 20;
/// Maximum overhead of an entry on disk: a separate batch, in whole sectors.
const ENTRY_OVERHEAD_BYTES: usize = 3 * 512;
/// Additional segments of a log: the current segment, the prepared segment, two for recycling, and those that the next snapshot will
/// release.
const SPARE_SEGMENTS: u64 = 6;
/// Maximum size of a log, in multiples of the size between two snapshots.
const LOG_PER_SNAPSHOT: u64 = 3;
/// Minimum size of an entry. It determines how many entries may be in transit when the log is full.
const ENTRY_BYTES_MIN: u64 = 96;
/// Size that each term adds to a log: a vote, the first entry of the leader, and its commit.
const TERM_BYTES: u64 = 4 * 512;
/// Maximum number of pending disk operations of a process.
const PENDING_DISK_OPERATIONS_MAX: u64 = 64;

impl SimCluster {
    /// Observes a node after an event.
    pub(super) fn observe(&mut self, number: NodeNumber) {
        if self.observe_forged(number) {
            return;
        }
        let Some(process) = self.pods.get(&number).and_then(|pod| pod.node.as_ref()) else {
            return;
        };
        let (member, Some(raft)) = (process.node.member_id(), process.node.raft()) else {
            return;
        };
        let base = raft.log().base().position;
        let level_before = self.invariants.known_level(member);
        let level = raft.feature_level();
        let checkpoints = raft.log().replicated_state().table_revision;
        let has_lost_checkpoint =
            self.consumers.is_some() && Some(checkpoints) < self.invariants.known_checkpoints(member);
        if base.index > LogIndex(0) && self.invariants.known_term(member, base.index) != Some(base.term) {
            self.coverage.count(CoveragePoint::StartedFromSnapshot);
            self.to_inspect.insert(number);
            if checkpoints > 0 {
                self.coverage.count(CoveragePoint::TableFromSnapshot);
            }
            if level_before < Some(level) && level == raft.committed_feature_level() {
                self.coverage.count(CoveragePoint::LevelFromSnapshot);
            }
        } else if base.index > self.invariants.base(member) {
            self.coverage.count(CoveragePoint::Compacted);
        }
        let before = self.invariants.known(member).0;
        let configuration = self.invariants.configuration(member);
        let version = raft.configuration().version;
        let joined = raft.configuration().is_joint();
        let (earlier, was_joint) = configuration.map_or((LogIndex(0), false), |c| (c.version, c.is_joint()));
        let times = self.wall_clocks.plausible(self.now);
        let verdict = observe_changes(&mut self.invariants, member, number, raft, &times);
        let is_truncated = match &verdict {
            Ok(kept) => *kept < before,
            Err(_) => false,
        };
        if let Ok(kept) = verdict {
            self.observe_ticks(number, kept);
        }
        self.record_check(verdict.map(|_| ()));
        self.observe_consumers();
        if is_truncated && has_lost_checkpoint {
            self.count(CoveragePoint::CheckpointTruncated);
        }
        self.pod(number).has_formed = true;
        if joined && !was_joint {
            self.count(CoveragePoint::Joint);
        }
        if version < earlier {
            self.count(CoveragePoint::ConfigurationRewound);
        }
        if is_truncated {
            self.count(CoveragePoint::LogTruncated);
        }
        if Some(level) < level_before {
            self.count(CoveragePoint::LevelRewound);
        }
        self.count_reads(number);
        self.count_forgotten_responses(number);
        self.count_evictions(number);
        self.count_waiting_comparisons(number);
    }

    /// Only conditions make the deadline of a replica earlier than that of its consensus.
    fn count_waiting_comparisons(&mut self, number: NodeNumber) {
        let raft = self.pods[&number]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        if raft.is_some_and(|raft| raft.deadline() < (**raft).deadline()) {
            self.count(CoveragePoint::ComparisonsContinued);
        }
    }

    fn count_evictions(&mut self, number: NodeNumber) {
        let Some(process) = &mut self.pod(number).node else {
            return;
        };
        let subjects = process.node.raft().map_or(0, |raft| raft.condition_counts().0);
        if std::mem::replace(&mut process.subjects, subjects) > subjects && self.leads(number) {
            self.count(CoveragePoint::SubjectsEvicted);
        }
    }

    fn count_forgotten_responses(&mut self, number: NodeNumber) {
        let Some(process) = self.pods.get_mut(&number).and_then(|pod| pod.node.as_mut()) else {
            return;
        };
        let forgotten = process
            .node
            .raft()
            .map(|raft| raft.log().state().session_responses_forgotten());
        if forgotten.is_some_and(|forgotten| forgotten > process.responses_forgotten) {
            process.responses_forgotten = forgotten.unwrap_or_default();
            self.count(CoveragePoint::AnswersForgotten);
        }
    }

    fn count_reads(&mut self, number: NodeNumber) {
        let Some(process) = self.pods.get_mut(&number).and_then(|pod| pod.node.as_mut()) else {
            return;
        };
        let Some(now) = process.node.raft().map(|raft| raft.read_counts()) else {
            return;
        };
        let before = std::mem::replace(&mut process.reads, now);
        for _ in before.by_lease..now.by_lease {
            self.count(CoveragePoint::ReadByLease);
        }
        for _ in before.by_round..now.by_round {
            self.count(CoveragePoint::ReadByRound);
        }
    }

    /// Checks that a leader notices a stalled disk.
    pub(super) fn observe_disk(&mut self, number: NodeNumber) {
        let raft = self.pods[&number]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        let leader = raft.filter(|raft| raft.role() == RaftRole::Leader);
        if let Some((raft, since)) = leader.and_then(|raft| Some((raft, raft.disk_behind_since()?))) {
            let behind = self.pod_time(number) - since;
            let timeout = raft.config().election_timeout_max;
            self.record_check(InvariantChecker::leads_with_stalled_disk(number, behind, timeout));
        }
    }

    /// Checks the limits for memory and disk. This is expensive, so it does not follow every event.
    pub(super) fn observe_bounds(&mut self, number: NodeNumber) {
        let Some(pod) = self.pods.get(&number) else { return };
        let pending = pod.node_disk.pending().max(pod.replicator_disk.pending()) as u64;
        let used = pod.node_disk.content.used_bytes();
        let memory = pod
            .node
            .as_ref()
            .and_then(|process| process.node.raft())
            .map_or(0, |raft| raft.log().recent_bytes() as u64);
        let sessions = pod
            .node
            .as_ref()
            .and_then(|process| process.node.raft())
            .map_or(0, |raft| raft.log().replicated_state().sessions.len() as u64);
        let volume = self.options.volume_bytes;
        self.record_check(bounded(
            "pending disk operations",
            pending,
            PENDING_DISK_OPERATIONS_MAX,
        ));
        let NodeLimits {
            recent_bytes_max,
            uncommitted_bytes_max,
            sessions_max,
            ..
        } = self.options.bounds;
        self.record_check(bounded("sessions", sessions, sessions_max as u64));
        let memory_max = (recent_bytes_max + uncommitted_bytes_max + MEMORY_TOLERANCE_BYTES) as u64;
        self.record_check(bounded("bytes of the log in memory", memory, memory_max));
        self.record_check(bounded("bytes on a volume", used, volume));
        self.observe_log_files(number);
        self.observe_log_bytes(number);
        self.observe_kept_log(number);
    }

    /// Checks the size of a log that cannot be compacted. Elections and membership changes add to the limit.
    fn observe_log_bytes(&mut self, number: NodeNumber) {
        let every = self.options.snapshot_bytes;
        let process = self.pods.get(&number).and_then(|pod| pod.node.as_ref());
        let Some((process, raft)) = process.and_then(|process| Some((process, process.node.raft()?))) else {
            return;
        };
        let is_limited =
            every > 0 && self.options.snapshot_every > 0 && self.options.history != SimRetentionMode::All;
        if !is_limited || self.options.faults.contains_key(&SimFault::Membership) {
            return;
        }
        let found = process.node.status(self.pod_time(number)).retention.log_bytes;
        let operation = (self.options.entry_bytes_max() + ENTRY_OVERHEAD_BYTES) as u64;
        let in_transit = (every / ENTRY_BYTES_MIN + 2) * operation;
        let limit = every * LOG_PER_SNAPSHOT + in_transit + raft.term().0 * TERM_BYTES;
        self.record_check(bounded("bytes of the log", found, limit));
    }

    fn observe_kept_log(&mut self, number: NodeNumber) {
        let process = self.pods.get(&number).and_then(|pod| pod.node.as_ref());
        let Some(status) = process.map(|process| process.node.status(self.pod_time(number))) else {
            return;
        };
        if status.progress.iter().any(|member| member.log_kept_entries > 0) {
            self.count(CoveragePoint::LogKeptForMember);
        }
    }

    /// Checks the size of the log files: segments without necessary entries must be recycled or deleted.
    fn observe_log_files(&mut self, number: NodeNumber) {
        let every = self.options.snapshot_every;
        let Some(pod) = self.pods.get(&number) else { return };
        let raft = pod.node.as_ref().and_then(|process| process.node.raft());
        let Some(log) = raft
            .map(|raft| raft.log())
            .filter(|log| log.base().position.index > LogIndex(0))
        else {
            return;
        };
        // A full disk, or a queue of operations, delays the release of segments. With all history, none is released.
        if pod.node_disk.pending() > 0
            || self.options.faults.contains_key(&SimFault::DiskFull)
            || self.options.history == SimRetentionMode::All
        {
            return;
        }
        let content = &pod.node_disk.content;
        let files = content
            .names()
            .into_iter()
            .filter(|file| file.to_string().starts_with("log-"));
        let found: usize = files
            .map(|file| content.content(file).map_or(0, <[u8]>::len))
            .sum();
        let entries = log.last().index - log.base().position.index + 2 * every;
        let entry = (self.options.entry_bytes_max() + ENTRY_OVERHEAD_BYTES) as u64;
        let limit = entries * entry + self.options.volume_bytes / 16 * SPARE_SEGMENTS;
        self.record_check(bounded("bytes of log files", found as u64, limit));
    }
}

/// Passes the changes of a node to the invariants. Returns the last entry of the known log that is unchanged.
fn observe_changes(
    seen: &mut InvariantChecker,
    member: MemberId,
    number: NodeNumber,
    raft: &RaftReplica,
    times: &RangeInclusive<UnixMicros>,
) -> Result<LogIndex, crate::violation::InvariantViolation> {
    let log = raft.log();
    let leads = raft.role() == RaftRole::Leader;
    if !leads {
        seen.not_leading(member);
    }
    let base = log.base().position;
    if base.index > LogIndex(0) && seen.known_term(member, base.index) != Some(base.term) {
        seen.starts_from_snapshot(member, base.index, base.term)?;
    }
    if base.index != seen.base(member) {
        seen.compacted(member, &observed_base(log))?;
    }
    let kept = unchanged_through(seen, member, log);
    if kept < seen.known(member).0 {
        seen.truncated(member, kept + 1)?;
    }
    for index in (kept + 1).through(log.last().index) {
        seen.appended(member, &observed_entry(log, index))?;
        let own = log
            .entry(index)
            .filter(|entry| leads && entry.term == raft.term());
        match own.map(|entry| &entry.payload) {
            Some(Payload::FeatureLevel(level)) => seen.raised(member, *level, raft.configuration())?,
            Some(Payload::ExecutionProgress { executed_through }) => {
                seen.marks(member, raft.term(), *executed_through)?;
            }
            Some(Payload::Parking { executed_through, .. }) if *executed_through > raft.execution_mark() => {
                seen.marks(member, raft.term(), *executed_through)?;
            }
            Some(Payload::Submission(submission)) => {
                seen.submissions.appended(submission, times)?;
                crate::filters::check_level(submission, raft.feature_level())?;
            }
            None
            | Some(
                Payload::Noop
                | Payload::Operation(_)
                | Payload::Configuration(_)
                | Payload::SessionOpened
                | Payload::Parking { .. }
                | Payload::ConsumerCheckpoint(_)
                | Payload::ArchiverCall(_)
                | Payload::Recovered { .. },
            ) => {}
        }
    }
    let last = log.last();
    let supports = raft.config().supported_levels;
    seen.replicated_state(member, last, supports, || {
        observed_replicated_state(log.replicated_state())
    })?;
    let version = raft.configuration().version;
    let is_configuration = |entry: &LogEntry| match entry.payload {
        Payload::Configuration(_) => true,
        Payload::Noop
        | Payload::Operation(_)
        | Payload::Submission(_)
        | Payload::SessionOpened
        | Payload::ExecutionProgress { .. }
        | Payload::Parking { .. }
        | Payload::ConsumerCheckpoint(_)
        | Payload::ArchiverCall(_)
        | Payload::Recovered { .. }
        | Payload::FeatureLevel(_) => false,
    };
    seen.configuration_of_log(member, version, log.entry(version).map(is_configuration))?;
    let persisted = raft.persisted_index().min(log.last().index);
    seen.persisted(member, number, persisted, log.operation_index_at(persisted));
    if leads {
        seen.leads(member, raft.term())?;
    }
    // The entries were committed under the previous configuration.
    seen.configured_initially(member, raft.configuration());
    seen.committed(member, raft.term(), raft.commit())?;
    seen.configured(member, raft.configuration());
    Ok(kept)
}

/// The last entry of the known log that is unchanged. An equal term is sufficient, as log matching has been checked.
fn unchanged_through(seen: &InvariantChecker, member: MemberId, log: &ReplicaLog) -> LogIndex {
    let mut index = seen.known(member).0.min(log.last().index);
    while index > LogIndex(0) && log.term_at(index) != seen.known_term(member, index) {
        index = index - 1;
    }
    index
}

fn observed_replicated_state(replicated_state: &ReplicatedState) -> ObservedReplicatedState {
    ObservedReplicatedState {
        feature_level: replicated_state.feature_level,
        attributes: (replicated_state.attributes_from, replicated_state.attributes_hash),
        time: replicated_state.time,
        keys: (replicated_state.keys.len(), replicated_state.keys.oldest()),
        operation_index: replicated_state.operation_index,
        running_hash: replicated_state.running_hash,
        configuration: replicated_state.configuration.version,
        sessions: replicated_state.sessions.len(),
        executed_through: replicated_state.executed_through,
        table: (replicated_state.table.clone(), replicated_state.table_revision),
        outputs: replicated_state.outputs,
    }
}

fn observed_base(log: &ReplicaLog) -> ObservedSnapshotBoundary {
    let base = log.base();
    ObservedSnapshotBoundary {
        index: base.position.index,
        term: base.position.term,
        operation_index: base.operation_index,
        running_hash: base.running_hash,
    }
}

fn observed_entry(log: &ReplicaLog, index: LogIndex) -> ObservedLogEntry {
    let entry = log.entry(index).expect("new entries are in memory");
    let mut session = entry
        .session()
        .map(|stamp| (stamp.client_id.clone(), stamp.sequence));
    let mut seen = |data: Bytes| ObservedOperation {
        data,
        session: session.take(),
    };
    let mut operations = Vec::new();
    let mut checkpoint = None;
    let mut execution_mark = None;
    match &entry.payload {
        Payload::Operation(operation) => operations.push(seen(operation.data.clone())),
        Payload::Submission(submission) => {
            operations.extend(submission.operations.iter().map(|(_, data)| seen(data)));
        }
        Payload::ConsumerCheckpoint(changes) => checkpoint = Some(Arc::clone(changes)),
        Payload::ExecutionProgress { executed_through } | Payload::Parking { executed_through, .. } => {
            execution_mark = Some(*executed_through);
        }
        Payload::Noop
        | Payload::Configuration(_)
        | Payload::SessionOpened
        | Payload::Recovered { .. }
        | Payload::ArchiverCall(_)
        | Payload::FeatureLevel(_) => {}
    }
    ObservedLogEntry {
        index,
        term: entry.term,
        previous_term: log.term_at(index - 1).unwrap_or(Term(0)),
        operation_index: entry.operation_index,
        running_hash: entry.running_hash,
        operations,
        submission: entry.payload.submission().cloned(),
        checkpoint,
        executed_through: execution_mark,
    }
}

/// Passes the recovered log of a restarted node to the invariants.
pub(super) fn observe_restart(
    seen: &mut InvariantChecker,
    member: MemberId,
    raft: &RaftReplica,
    is_aware: bool,
) -> InvariantResult {
    let log = raft.log();
    // Entries in snapshots are checked with the next observation.
    let kept = unchanged_through(seen, member, log).max(log.base().position.index);
    seen.restarted(member, kept, is_aware)?;
    // From the last entry back to the first entry in memory.
    for index in LogIndex(1).through(log.last().index).rev() {
        if log.entry(index).is_none() {
            break;
        }
        seen.recovered(member, &observed_entry(log, index))?;
    }
    Ok(())
}
