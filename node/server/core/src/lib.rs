//! The pure core of a node: it connects consensus, log, formation and the feed of the replicator. It has no I/O, clock or threads. The
//! runtime drives it in production, the simulator in tests.
//! In this crate, *consensus* is the node's [`RaftReplica`]. The *replicator* is the process next to the node that executes committed
//! operations, and the *feed* is the stream of operations to it.
//!
//! [`NodeCore::handle`] takes an event, [`NodeCore::outputs`] returns the actions for the caller, and [`NodeCore::deadline`] is when the
//! next [`NodeInput::Tick`] is due.

mod api;
mod clock_file;
mod cluster_member;
mod divergence;
mod feed;
mod force_new_cluster;
mod founder_guard;
mod headroom;
mod history_file;
mod join;
mod joining;
mod log_budget;
mod log_size;
mod metadata_file;
mod notice;
mod open;
mod recovery;
mod saved_snapshot;
mod snapshot;
mod status;
mod store;
#[cfg(test)]
mod tests;

use raftlog_application::RaftReplica;
use raftlog_application::entry::LogEntry;
use raftlog_model::archiver::LatestArchiverCalls;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex};
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::snapshots::SnapshotStoreEvent;
use raftlog_storage::{DiskError, DiskErrorKind, DiskOpId, DiskOpOutcome, WalEvent};
use raftlog_time::{MonotonicTime, UnixMicros};
use rand_chacha::ChaCha8Rng;

pub use api::{
    AppendCondition, AppendConditionStats, BootstrapRejection, CommittedConsumerTable, CommittedProposal,
    CompletedSnapshot, ConsumerCheckpointCounts, ConsumerTableStats, DiskProblems, ElectionCause,
    ExecutorQueryRejection, ExecutorSnapshotDescriptor, ExpiryPolicy, FeatureObstacle, FilterCondition,
    FilterLookup, FilterLookupResult, FromReplicator, HistoryCopyRequest, HistoryOffer, HistoryState,
    IdempotencyKeyStats, InstallSnapshot, InstallSnapshotResponse, InstallSnapshotStatus, LeaderInfo,
    LeaderTransferError, LeaderTransferResponse, LeadershipUpdate, LogRetentionStatus, MemberChangeStep,
    MemberProgress, MembershipChange, MembershipChangeRejection, NodeConfig, NodeCoreStatus, NodeInput,
    NodeLimits, NodeOutput, NodeRole, NodeSoftState, NodeStatusSummary, ObservedReplicatorStatus,
    OperationPosition, PeerBootstrapState, Proposal, ProposalBatch, ProposalRejection, ProposalStreamId,
    QueryRejectionKind, ReadIndexCounts, RecoverySourceCluster, ReplicatorPosition, ReplicatorProgress,
    ReplicatorStartAction, ReplicatorStreamCloseReason, ReplicatorStreamEvent, RequestId,
    ScheduleFiringCounts, SessionStats, SnapshotChunk, SnapshotFailure, SnapshotId, SnapshotPart,
    SnapshotPolicy, StateMachineDivergenceVerdict, StateMachineHealth, StateMachineQuery,
    StateMachineQueryError, StateMachineQueryResult, SubjectLookupId, SubjectLookupResponse,
    TakeSnapshotError, ToReplicator, UnreachablePeer,
};
pub use cluster_member::HANDOVER_WAIT_MAX;
pub use divergence::StateMachineDivergenceDetector;
pub use force_new_cluster::{MemberIdentity, OfflineMember};
pub use headroom::headroom_bytes;
pub use history_file::RetainedHistoryStart;
pub use notice::NodeDiagnosticNotice;
pub use saved_snapshot::{SnapshotBackupError, VerifiedSnapshotBackup};

use cluster_member::{JoinedNodeCore, NOT_REMOVED};
use joining::ClusterJoinState;
use log_budget::LogSizeBudget;
use store::{NodeStorage, NodeStorageEvent};

/// The ID of the operation that writes the identity file. The IDs of the log's operations count from 1.
const STORE_IDENTITY: DiskOpId = DiskOpId(u64::MAX);
/// The ID of the operation that records a call for another member.
const STORE_CALLER: DiskOpId = DiskOpId(u64::MAX - 5);

/// The deterministic core of one node.
#[derive(Debug)]
pub struct NodeCore {
    config: NodeConfig,
    identity: DataDirectoryIdentity,
    store: NodeStorage,
    log_budget: LogSizeBudget,
    random: ChaCha8Rng,
    state: NodeMembershipPhase,
    outputs: Vec<NodeOutput>,
    /// Inputs of clients that wait for the feature level, or for the first responses to a new leader, in order. The runtime bounds the
    /// requests in progress.
    deferred: Vec<NodeInput>,
    archiver_calls: LatestArchiverCalls,
    stopped: bool,
}

#[derive(Debug)]
enum NodeMembershipPhase {
    Joining(Box<ClusterJoinState>),
    Member(Box<JoinedNodeCore>),
}

impl NodeCore {
    /// This node's member ID.
    pub fn member_id(&self) -> MemberId {
        self.identity.member
    }

    /// The cluster that the node belongs to, once its membership is on disk.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        match &self.state {
            NodeMembershipPhase::Joining(_) => None,
            NodeMembershipPhase::Member(member) => Some(member.cluster()),
        }
    }

    /// The node's consensus; `None` while the node belongs to no cluster.
    pub fn raft(&self) -> Option<&RaftReplica> {
        match &self.state {
            NodeMembershipPhase::Joining(_) => None,
            NodeMembershipPhase::Member(member) => Some(member.raft()),
        }
    }

    /// The consumers that this node knows to be committed; `None` while it belongs to no cluster.
    pub fn committed_table(&self) -> Option<CommittedConsumerTable> {
        let cluster = self.cluster_id()?;
        let log = self.raft()?.log();
        Some(CommittedConsumerTable {
            cluster,
            table: log.state().committed_table(),
            revision: log.state().committed_table_revision(),
            commit_index: log.committed_operations(),
        })
    }

    /// The last operation of the latest snapshot from before this time; 0 if none is known. A replicator does not know the times of
    /// operations that it lacks.
    pub fn last_snapshot_before(&self, time: UnixMicros) -> OperationIndex {
        match &self.state {
            NodeMembershipPhase::Joining(_) => OperationIndex(0),
            NodeMembershipPhase::Member(member) => member.last_snapshot_before(time),
        }
    }

    /// The date by the members' clocks, which one wrong clock does not change; `None` unless this node leads and serves.
    pub fn date(&mut self, now: MonotonicTime) -> Option<UnixMicros> {
        let NodeMembershipPhase::Member(member) = &mut self.state else {
            return None;
        };
        let raft = member.raft_mut();
        let time = raft.next_time(now);
        (time > UnixMicros(0)).then(|| raft.clock_corrections(now).date_at(time))
    }

    /// The version of the configuration that removed this member permanently, as its log or its identity file records it. The member ID
    /// cannot be used again.
    pub fn removed_by(&self) -> Option<LogIndex> {
        match &self.state {
            NodeMembershipPhase::Joining(_) => None,
            NodeMembershipPhase::Member(member) => member.removed_by(),
        }
    }

    /// When the next [`NodeInput::Tick`] is due.
    pub fn deadline(&self) -> MonotonicTime {
        match &self.state {
            NodeMembershipPhase::Joining(joining) => joining.deadline(),
            NodeMembershipPhase::Member(member) => member.deadline(),
        }
    }

    /// Whether the caller may pass the next [`FromReplicator::Snapshot`]: the disk has space in its queue.
    pub fn is_ready_for_chunk(&self) -> bool {
        match &self.state {
            NodeMembershipPhase::Joining(_) => true,
            NodeMembershipPhase::Member(member) => member.is_ready_for_chunk(),
        }
    }

    /// Takes an event. After [`NodeOutput::Stop`] all events are ignored.
    pub fn handle(&mut self, now: MonotonicTime, input: NodeInput) {
        if self.stopped {
            return;
        }
        match input {
            NodeInput::Disk(STORE_IDENTITY, result) => self.identity_stored(now, result),
            // Without the file, the next start waits for the next call.
            NodeInput::Disk(STORE_CALLER, _) => {}
            NodeInput::Disk(id, result) => self.disk_done(now, id, result),
            NodeInput::CalledAsAnotherMember {
                cluster_id,
                bootstrap,
            } => self.called_as_another_member(now, cluster_id, &bootstrap),
            NodeInput::Bootstrap {
                id,
                cluster_id,
                to_member,
                members,
            } => self.bootstrap(id, cluster_id, to_member, members),
            input => match &mut self.state {
                NodeMembershipPhase::Joining(_) => self.handle_joining(now, input),
                NodeMembershipPhase::Member(_) => self.handle_member(now, input),
            },
        }
    }

    fn handle_member(&mut self, now: MonotonicTime, input: NodeInput) {
        let NodeMembershipPhase::Member(member) = &mut self.state else {
            return;
        };
        let store = &mut self.store;
        let outputs = &mut self.outputs;
        let is_deferred = || !self.deferred.is_empty() || member.raft().defers_proposals();
        match input {
            NodeInput::Submit(_) | NodeInput::StreamClosed(_) if is_deferred() => {
                self.deferred.push(input);
            }
            NodeInput::Submit(request) => member.raft_mut().submit(now, request),
            NodeInput::WallClock(wall_clock) => {
                member.raft_mut().set_wall_clock(now, wall_clock);
                store.store_clock_jumps(member.raft().clock_jumps());
            }
            NodeInput::VolumeMeasured { bytes, free_bytes } => {
                member.volume_measured(bytes, free_bytes, store);
            }
            NodeInput::HistoryCopied { id, operations } => member.history_copied(id, operations, store),
            NodeInput::AcceptHistoryLoss => member.accept_history_loss(store, outputs),
            NodeInput::ExpiryRules(rules) => member.set_expiry_rules(rules),
            NodeInput::ArchiverCalled(call) => self.archiver_calls.note(now, call),
            NodeInput::RaiseFeatureLevel => member.raft_mut().request_feature_level_raise(now),
            NodeInput::SubjectsFound { id, found } => member.raft_mut().subjects_found(now, id, found),
            NodeInput::Tick => {
                if let Some(event) = member.tick(now, store, outputs) {
                    self.wal_event(now, event);
                }
            }
            NodeInput::Message(message) => member.raft_mut().message(now, message),
            NodeInput::PeerStreamBroken(id) => {
                member.raft_mut().peer_stream_broken(id);
                member.snapshot_stream_broken(id);
            }
            NodeInput::InstallSnapshot(message) => {
                if let Err(why) = member.snapshot_message(now, message, store, outputs) {
                    self.stop(why);
                }
            }
            NodeInput::InstallSnapshotResponse(response) => member.snapshot_response(now, response, outputs),
            NodeInput::SnapshotStreamBroken(id) => member.snapshot_stream_broken(id),
            NodeInput::StreamClosed(stream) => member.raft_mut().stream_closed(stream),
            NodeInput::OperationHashed { id, hash } => member.raft_mut().first_copy_hashed(now, id, hash),
            NodeInput::ExecutionAwaited => member.execution_awaited(now),
            NodeInput::RequestCommitIndex { id } => member.request_commit_index(now, id, outputs),
            NodeInput::RequestReadIndex { id } => member.request_read_index(now, id, outputs),
            NodeInput::Stopping => member.prepare_stop(),
            NodeInput::TransferLeadership { id, target } => {
                member.transfer_leadership(now, id, target, outputs);
            }
            NodeInput::ChangeMembership(change) => member.raft_mut().change_membership(now, &change),
            NodeInput::AddressesChanged {
                member: id,
                peer_address,
                client_address,
            } => member
                .raft_mut()
                .change_addresses(now, id, &peer_address, &client_address),
            NodeInput::Removed { version } => member.removal_reported(version),
            NodeInput::TakeSnapshot { id, within } => member.take_snapshot(now, id, within),
            NodeInput::ReadSnapshot { id, snapshot, offset } => {
                member.read_snapshot(id, snapshot, offset, store, outputs);
            }
            NodeInput::Query(query) => member.query(now, query, outputs),
            NodeInput::Replicator(event) => member.replicator_event(now, event, store, outputs),
            NodeInput::PeerReport { .. }
            | NodeInput::Disk(..)
            | NodeInput::Bootstrap { .. }
            | NodeInput::CalledAsAnotherMember { .. }
            | NodeInput::Invited { .. } => {}
        }
    }

    /// Returns the actions for the caller. The more events came since the last call, the larger the batches.
    pub fn outputs(&mut self, now: MonotonicTime) -> Vec<NodeOutput> {
        if !self.stopped {
            self.release_deferred(now);
            if let NodeMembershipPhase::Member(member) = &mut self.state
                && let Err(why) = member.flush(now, &mut self.store, &mut self.outputs)
            {
                self.stop(why);
            }
            self.store_removal(now);
            while let Some((id, op)) = self.store.next_op() {
                match self.store.headroom_error(id, &op) {
                    Some(full) => self.disk_done(now, id, Err(full)),
                    None => self.outputs.push(NodeOutput::Disk(id, op)),
                }
            }
        }
        std::mem::take(&mut self.outputs)
    }

    /// Handles the deferred inputs, unless they still have to wait.
    fn release_deferred(&mut self, now: MonotonicTime) {
        let raft = self.raft().filter(|_| !self.deferred.is_empty());
        if !raft.is_some_and(|raft| raft.defers_proposals()) {
            for input in std::mem::take(&mut self.deferred) {
                self.handle_member(now, input);
            }
        }
    }

    /// Records in the identity file that this member was removed, for the next start.
    fn store_removal(&mut self, now: MonotonicTime) {
        if let NodeMembershipPhase::Member(member) = &mut self.state
            && let Some(removed_by) = member.removal_to_store(now)
        {
            self.identity.removed_by = Some(removed_by).filter(|&version| version != NOT_REMOVED);
            self.store_identity();
        }
    }

    fn store_identity(&mut self) {
        self.outputs
            .push(NodeOutput::Disk(STORE_IDENTITY, self.identity.store()));
    }

    fn identity_stored(&mut self, now: MonotonicTime, result: Result<DiskOpOutcome, DiskError>) {
        let full = match result {
            Ok(_) => None,
            Err(error) if error.kind == DiskErrorKind::Full => Some(error),
            Err(error) => return self.stop(error),
        };
        match (&mut self.state, full) {
            (NodeMembershipPhase::Member(member), None) => member.removal_stored(),
            (NodeMembershipPhase::Member(member), Some(_)) => member.removal_not_stored(now),
            (NodeMembershipPhase::Joining(_), None) => self.joined(now),
            (NodeMembershipPhase::Joining(_), Some(error)) => {
                self.identity_write_failed(now, &error.to_string());
            }
        }
    }

    fn disk_done(&mut self, now: MonotonicTime, id: DiskOpId, result: Result<DiskOpOutcome, DiskError>) {
        match self.store.complete(id, result) {
            Ok(events) => {
                for event in events {
                    match event {
                        NodeStorageEvent::Wal(event) => self.wal_event(now, event),
                        NodeStorageEvent::Snapshot(event) => self.snapshot_event(now, event),
                    }
                }
            }
            Err(fatal) => self.stop(fatal),
        }
    }

    fn wal_event(&mut self, now: MonotonicTime, event: WalEvent<LogEntry>) {
        if let WalEvent::Full(is_full) = event {
            if is_full {
                let line = "has a full disk: as Leader it hands over to a node with room, and refuses submissions until there is any";
                self.warn(line.to_owned());
            } else {
                self.notice("has room on its disk again".to_owned());
            }
        }
        match &mut self.state {
            NodeMembershipPhase::Member(member) => member.wal_event(now, event, &self.store),
            NodeMembershipPhase::Joining(_) => self.joining_wal_event(now, &event),
        }
    }

    fn snapshot_event(&mut self, now: MonotonicTime, event: SnapshotStoreEvent) {
        if let SnapshotStoreEvent::Full(is_full) = event {
            if is_full {
                let line = "has no room on its disk for a snapshot: it is written once there is";
                self.warn(line.to_owned());
            } else {
                self.notice("has room on its disk for its snapshot".to_owned());
            }
        }
        if let NodeMembershipPhase::Member(member) = &mut self.state {
            let transferred = member.transfer_event(now, &event, &mut self.store, &mut self.outputs);
            member.snapshot_event(now, event, &self.store, &mut self.outputs);
            if let Err(why) = transferred {
                self.stop(why);
            }
        }
    }

    /// A line of the node's log; `line` follows "Node N".
    fn notice(&mut self, line: String) {
        let node = self.config.node;
        self.outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::Info {
            node,
            what: line,
        }));
    }

    /// Like [`Self::notice`], for a problem.
    fn warn(&mut self, line: String) {
        let node = self.config.node;
        self.outputs
            .push(NodeOutput::Notice(NodeDiagnosticNotice::Warning {
                node,
                what: line,
            }));
    }

    fn stop(&mut self, why: impl std::fmt::Display) {
        self.stopped = true;
        self.outputs.push(NodeOutput::Stop(why.to_string()));
    }
}
