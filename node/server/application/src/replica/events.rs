//! The events of consensus that a [`RaftReplica`] passes on unchanged. [`Raft`](raftlog_raft::Raft) documents each under the same name.
//!
//! The methods by which an application appends entries or changes its state are left out on purpose: outside this crate, the only ways
//! into the log are those of [`RaftReplica`], which check what they append.

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, RequestId, Term};
use raftlog_raft::durability::PersistTicket;
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_raft::membership::change::MembershipChange;
use raftlog_raft::message::{LogPosition, ReportedExecutor, RunningHashAtEntry};
use raftlog_raft::{SnapshotConflict, SnapshotInstallOutcome};
use raftlog_time::MonotonicTime;

use super::RaftReplica;
use crate::consensus::ReplicaMessage;
use crate::entry::LogEntry;
use crate::replicated_state::ReplicatedState;

/// Time, messages and the disk.
impl RaftReplica {
    /// Handles all timeouts that are due.
    pub fn tick(&mut self, now: MonotonicTime) {
        self.raft.tick(now);
    }

    /// Handles a message from another member.
    pub fn message(&mut self, now: MonotonicTime, message: ReplicaMessage) {
        self.raft.message(now, message);
    }

    /// Reports that messages to that member may be lost.
    pub fn peer_stream_broken(&mut self, member: MemberId) {
        self.raft.peer_stream_broken(member);
    }

    /// Takes a term that came with something other than a message.
    pub fn observe_peer_term(&mut self, now: MonotonicTime, term: Term) {
        self.raft.observe_peer_term(now, term);
    }

    /// Reports that all writes through that ticket are on disk.
    pub fn persisted(&mut self, now: MonotonicTime, ticket: PersistTicket) {
        self.raft.persisted(now, ticket);
    }

    /// Takes entries that were read from disk for a follower.
    pub fn entries_read(&mut self, now: MonotonicTime, member: MemberId, entries: Vec<LogEntry>) {
        self.raft.entries_read(now, member, entries);
    }

    /// Takes a running hash that was read from disk for a comparison.
    pub fn hash_read(&mut self, now: MonotonicTime, member: MemberId, theirs: RunningHashAtEntry, own: u64) {
        self.raft.hash_read(now, member, theirs, own);
    }
}

/// Requests of clients and administrators, other than proposals.
impl RaftReplica {
    /// Requests the read index for a linearizable read.
    pub fn read_index(&mut self, now: MonotonicTime, id: RequestId) {
        self.raft.read_index(now, id);
    }

    /// Transfers leadership to that node, or to the best voter.
    pub fn transfer_leadership(&mut self, now: MonotonicTime, id: RequestId, node: Option<NodeNumber>) {
        self.raft.transfer_leadership(now, id, node);
    }

    /// Begins the transfer that this leader has planned, if any.
    pub fn begin_planned_transfer(&mut self, now: MonotonicTime) {
        self.raft.begin_planned_transfer(now);
    }

    /// Starts a membership change.
    pub fn change_membership(&mut self, now: MonotonicTime, change: &MembershipChange) {
        self.raft.change_membership(now, change);
    }

    /// Lists a member at the addresses to which it has moved.
    pub fn change_addresses(
        &mut self,
        now: MonotonicTime,
        id: MemberId,
        peer_address: &str,
        client_address: &str,
    ) {
        self.raft.change_addresses(now, id, peer_address, client_address);
    }

    /// Raises the feature level as soon as all members support a higher level.
    pub fn request_feature_level_raise(&mut self, now: MonotonicTime) {
        self.raft.request_feature_level_raise(now);
    }
}

/// Snapshots.
impl RaftReplica {
    /// Compacts the log, which a snapshot on disk covers up to `base`.
    pub fn compact_to(&mut self, base: LastCompactedEntryInfo) {
        self.raft.compact_to(base);
    }

    /// Reports after which entry a whole log begins on disk.
    pub fn set_history_start(&mut self, start: LastCompactedEntryInfo) {
        self.raft.set_history_start(start);
    }

    /// Requests a snapshot from the leader, or withdraws the request.
    pub fn request_snapshot(&mut self, after: Option<LogIndex>) {
        self.raft.request_snapshot(after);
    }

    /// Truncates the entries that contradict a received snapshot, before that is saved.
    pub fn prepare_snapshot(&mut self, now: MonotonicTime, position: LogPosition) -> Option<PersistTicket> {
        self.raft.prepare_snapshot(now, position)
    }

    /// Continues from a leader's snapshot that is on disk.
    pub fn snapshot_installed(
        &mut self,
        now: MonotonicTime,
        position: LogPosition,
        replicated_state: ReplicatedState,
    ) -> Result<SnapshotInstallOutcome, SnapshotConflict> {
        self.raft.snapshot_installed(now, position, replicated_state)
    }
}

/// Reports about this member's disk, log and replicator.
impl RaftReplica {
    /// Reports that acknowledged entries may be missing at the end of the log.
    pub fn set_suspect(&mut self) {
        self.raft.set_suspect();
    }

    /// Reports whether the disk is full.
    pub fn set_disk_full(&mut self, now: MonotonicTime, full: bool) {
        self.raft.set_disk_full(now, full);
    }

    /// Reports whether the log has reached its limit and cannot be compacted.
    pub fn set_log_full(&mut self, now: MonotonicTime, full: bool) {
        self.raft.set_log_full(now, full);
    }

    /// Reports the highest feature level that the replicator supports.
    pub fn set_replicator_level(&mut self, now: MonotonicTime, level: Option<FeatureLevel>) {
        self.raft.set_replicator_level(now, level);
    }

    /// Reports whether the replicator must execute every operation.
    pub fn set_executes_all(&mut self, executes_all: bool) {
        self.raft.set_executes_all(executes_all);
    }

    /// Reports the executor of the replicator.
    pub fn set_executor(&mut self, executor: ReportedExecutor) {
        self.raft.set_executor(executor);
    }

    /// Reports since when the replicator cannot execute operations.
    pub fn set_execution_failure(&mut self, since: Option<MonotonicTime>) {
        self.raft.set_execution_failure(since);
    }

    /// Reports whether the failure of execution is known to be this member's own.
    pub fn set_unfit_to_lead(&mut self, now: MonotonicTime, is_unfit: bool) {
        self.raft.set_unfit_to_lead(now, is_unfit);
    }

    /// Reports that clients need the leader's replicator, and that this member's replicator will not serve them soon.
    pub fn transfer_leadership_for_replicator(&mut self, now: MonotonicTime) {
        self.raft.transfer_leadership_for_replicator(now);
    }

    /// Reports whether the runtime has entries to append before leadership moves.
    pub fn set_prepares_transfers(&mut self, prepares: bool) {
        self.raft.set_prepares_transfers(prepares);
    }

    /// Reports after which entry the history begins that has moved to the replicator.
    pub fn set_history_moved(&mut self, after: Option<LogIndex>) {
        self.raft.set_history_moved(after);
    }

    /// Reports whether this member keeps its whole log from now on.
    pub fn set_keeps_history(&mut self, keeps_history: bool) {
        self.raft.set_keeps_history(keeps_history);
    }

    /// Reports whether followers of this leader wait for a voter with older entries.
    pub fn set_awaits_history_holders(&mut self, awaits_holders: bool) {
        self.raft.set_awaits_history_holders(awaits_holders);
    }

    /// Reports whether clients watch the replicator.
    pub fn set_watched(&mut self, is_watched: bool) {
        self.raft.set_watched(is_watched);
    }
}
