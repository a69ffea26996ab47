//! The pure core of a node: it connects consensus, log, formation and the feed of the replicator. It has no I/O, clock or threads. The
//! runtime drives it in production, the simulator in tests.
//! In this crate, *consensus* is the node's [`Replica`]. The *replicator* is the process next to the node that executes committed
//! operations, and the *feed* is the stream of operations to it.
//!
//! [`Node::handle`] takes an event, [`Node::outputs`] returns the actions for the caller, and [`Node::deadline`] is when the
//! next [`Input::Tick`] is due.

mod api;
mod cluster_member;
mod feed;
mod force_new_cluster;
mod headroom;
mod history_file;
mod join;
mod joining;
mod log_budget;
mod log_size;
mod notice;
mod open;
mod recovery;
mod result_comparison;
mod saved_snapshot;
mod small_file;
mod snapshot;
mod status;
mod store;
#[cfg(test)]
mod tests;

use raftlog_application::RaftReplica;
use raftlog_application::entry::LogEntry;
use raftlog_raft::ids::{ClusterId, LogIndex, MemberId, OperationIndex};
use raftlog_storage::identity::Identity;
use raftlog_storage::snapshots::SnapshotEvent;
use raftlog_storage::{DiskError, DiskErrorKind, OpId, Outcome, WalEvent};
use raftlog_time::{MonotonicTime, UnixMicros};
use rand_chacha::ChaCha8Rng;

pub use api::{
    AppendCondition, BootstrapRefusal, Bounds, Change, ChangeRefusal, CheckpointCounts, CommittedProposal,
    CommittedTable, Compared, ConditionUse, ConsumerUse, CopyRequest, Disks, ElectedBy,
    ExecutorQueryRejection, FromReplicator, HistoryOffer, HistoryState, Input, InstallSnapshot,
    InstallSnapshotResponse, KeyUse, Leader, LeadershipUpdate, MemberProgress, MembershipChange, NodeConfig,
    OperationPosition, Outline, Output, ParentCluster, PeerReport, Proposal, ProposalBatch,
    ProposalRejection, ProposalStreamId, Query, QueryRefusal, QueryRejectionKind, QueryResult, ReadCounts,
    ReplicatorEvent, ReplicatorPosition, ReplicatorProgress, ReplicatorStartAction, ReplicatorView,
    RequestId, RetainedLog, Role, SessionUse, SnapshotAnswer, SnapshotChunk, SnapshotFailure, SnapshotId,
    SnapshotPart, SnapshotPolicy, SnapshotRefusal, Soundness, Standing, StateSnapshot, Status, StreamEnd,
    SubjectLookupId, SubjectLookupResponse, TakenSnapshot, ToReplicator, TransferRefusal, Transferred,
    Unreachable,
};
pub use cluster_member::HANDOVER_WAIT_MAX;
pub use force_new_cluster::{MemberIdentity, OfflineMember};
pub use history_file::HistoryStart;
pub use notice::Notice;
pub use result_comparison::ResultComparison;
pub use saved_snapshot::{SavedSnapshot, SavedSnapshotError};

use cluster_member::{ClusterMember, NOT_REMOVED};
use joining::Joining;
use log_budget::LogBudget;
use store::{Store, StoreEvent};

/// The ID of the operation that writes the identity file. The IDs of the log's operations count from 1.
const STORE_IDENTITY: OpId = OpId(u64::MAX);

/// One node.
#[derive(Debug)]
pub struct Node {
    config: NodeConfig,
    identity: Identity,
    store: Store,
    log_budget: LogBudget,
    random: ChaCha8Rng,
    state: State,
    outputs: Vec<Output>,
    /// Inputs of clients that wait for the feature level, or for the first responses to a new leader, in order. The runtime bounds the
    /// requests in progress.
    deferred: Vec<Input>,
    /// The time at which the deferred inputs stop waiting; [`Time::NEVER`] if they wait for an event, such as the commit of the level.
    deferred_until: MonotonicTime,
    stopped: bool,
}

#[derive(Debug)]
enum State {
    Joining(Box<Joining>),
    Member(Box<ClusterMember>),
}

impl Node {
    /// This node's member ID.
    pub fn member_id(&self) -> MemberId {
        self.identity.member
    }

    /// The cluster that the node belongs to, once its membership is on disk.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        match &self.state {
            State::Joining(_) => None,
            State::Member(member) => Some(member.cluster()),
        }
    }

    /// The node's consensus; `None` while the node belongs to no cluster.
    pub fn raft(&self) -> Option<&RaftReplica> {
        match &self.state {
            State::Joining(_) => None,
            State::Member(member) => Some(member.raft()),
        }
    }

    /// The consumers that this node knows to be committed; `None` while it belongs to no cluster.
    pub fn committed_table(&self) -> Option<CommittedTable> {
        let cluster = self.cluster_id()?;
        let log = self.raft()?.log();
        Some(CommittedTable {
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
            State::Joining(_) => OperationIndex(0),
            State::Member(member) => member.last_snapshot_before(time),
        }
    }

    /// The version of the configuration that removed this member permanently, as its log or its identity file records it. The member ID
    /// cannot be used again.
    pub fn removed_by(&self) -> Option<LogIndex> {
        match &self.state {
            State::Joining(_) => None,
            State::Member(member) => member.removed_by(),
        }
    }

    /// When the next [`Input::Tick`] is due.
    pub fn deadline(&self) -> MonotonicTime {
        match &self.state {
            State::Joining(joining) => joining.deadline(),
            State::Member(member) => member.deadline().min(self.deferred_until),
        }
    }

    /// Whether the caller may pass the next [`FromReplicator::Snapshot`]: the disk has space in its queue.
    pub fn takes_snapshot(&self) -> bool {
        match &self.state {
            State::Joining(_) => true,
            State::Member(member) => member.is_ready_for_chunk(),
        }
    }

    /// Takes an event. After [`Output::Stop`] all events are ignored.
    pub fn handle(&mut self, now: MonotonicTime, input: Input) {
        if self.stopped {
            return;
        }
        match input {
            Input::Disk(STORE_IDENTITY, result) => self.identity_stored(now, result),
            Input::Disk(id, result) => self.disk_done(now, id, result),
            Input::Bootstrap {
                id,
                cluster_id,
                to_member,
                members,
            } => self.bootstrap(id, cluster_id, to_member, members),
            input => match &mut self.state {
                State::Joining(_) => self.handle_joining(now, input),
                State::Member(_) => self.handle_member(now, input),
            },
        }
    }

    fn handle_member(&mut self, now: MonotonicTime, input: Input) {
        let State::Member(member) = &mut self.state else {
            return;
        };
        let store = &mut self.store;
        let outputs = &mut self.outputs;
        let is_deferred = || !self.deferred.is_empty() || member.raft().proposals_wait_until(now).is_some();
        match input {
            Input::Submit(_) | Input::StreamClosed(_) if is_deferred() => {
                self.deferred.push(input);
            }
            Input::Submit(request) => member.raft_mut().submit(now, request),
            Input::WallClock(wall_clock) => member.raft_mut().set_wall_clock(now, wall_clock),
            Input::VolumeMeasured { bytes, free_bytes } => member.volume_measured(bytes, free_bytes, store),
            Input::HistoryCopied { id, operations } => member.history_copied(id, operations, store),
            Input::AcceptHistoryLoss => member.accept_history_loss(store, outputs),
            Input::RaiseFeatureLevel => member.raft_mut().end_feature_level_delay(now),
            Input::SubjectsFound { id, found } => member.raft_mut().subjects_found(now, id, found),
            Input::Tick => {
                if let Some(event) = member.tick(now, store, outputs) {
                    self.wal_event(now, event);
                }
            }
            Input::Message(message) => member.raft_mut().message(now, message),
            Input::PeerStreamBroken(id) => {
                member.raft_mut().peer_stream_broken(id);
                member.snapshot_stream_broken(id);
            }
            Input::InstallSnapshot(message) => {
                if let Err(why) = member.snapshot_message(now, message, store, outputs) {
                    self.stop(why);
                }
            }
            Input::InstallSnapshotResponse(response) => member.snapshot_response(now, response, outputs),
            Input::SnapshotStreamBroken(id) => member.snapshot_stream_broken(id),
            Input::StreamClosed(stream) => member.raft_mut().stream_closed(stream),
            Input::OperationHashed { id, hash } => member.raft_mut().first_copy_hashed(now, id, hash),
            Input::ExecutionAwaited => member.execution_awaited(now),
            Input::AskCommitIndex { id } => member.ask_commit_index(now, id, outputs),
            Input::Stopping => member.prepare_stop(),
            Input::TransferLeadership { id, target } => member.transfer_leadership(now, id, target, outputs),
            Input::ChangeMembership(change) => member.raft_mut().change_membership(now, &change),
            Input::AddressesChanged {
                member: id,
                peer_address,
                client_address,
            } => member
                .raft_mut()
                .change_addresses(now, id, &peer_address, &client_address),
            Input::Removed { version } => member.removal_reported(version),
            Input::TakeSnapshot { id, within } => member.take_snapshot(now, id, within),
            Input::ReadSnapshot { id, snapshot, offset } => {
                member.read_snapshot(id, snapshot, offset, store, outputs);
            }
            Input::Query(query) => member.query(now, query, outputs),
            Input::Replicator(event) => member.replicator_event(now, event, store, outputs),
            Input::PeerReport { .. } | Input::Disk(..) | Input::Bootstrap { .. } | Input::Invited { .. } => {}
        }
    }

    /// Returns the actions for the caller. The more events came since the last call, the larger the batches.
    pub fn outputs(&mut self, now: MonotonicTime) -> Vec<Output> {
        if !self.stopped {
            self.release_deferred(now);
            if let State::Member(member) = &mut self.state
                && let Err(why) = member.flush(now, &mut self.store, &mut self.outputs)
            {
                self.stop(why);
            }
            self.store_removal(now);
            while let Some((id, op)) = self.store.next_op() {
                match self.store.refusal(id, &op) {
                    Some(full) => self.disk_done(now, id, Err(full)),
                    None => self.outputs.push(Output::Disk(id, op)),
                }
            }
        }
        std::mem::take(&mut self.outputs)
    }

    /// Handles the deferred inputs, unless they still have to wait.
    fn release_deferred(&mut self, now: MonotonicTime) {
        let raft = self.raft().filter(|_| !self.deferred.is_empty());
        let until = raft.and_then(|raft| raft.proposals_wait_until(now));
        self.deferred_until = until.unwrap_or(MonotonicTime::NEVER);
        if until.is_none() {
            for input in std::mem::take(&mut self.deferred) {
                self.handle_member(now, input);
            }
        }
    }

    /// Records in the identity file that this member was removed, for the next start.
    fn store_removal(&mut self, now: MonotonicTime) {
        if let State::Member(member) = &mut self.state
            && let Some(removed_by) = member.removal_to_store(now)
        {
            self.identity.removed_by = Some(removed_by).filter(|&version| version != NOT_REMOVED);
            self.store_identity();
        }
    }

    fn store_identity(&mut self) {
        self.outputs
            .push(Output::Disk(STORE_IDENTITY, self.identity.store()));
    }

    fn identity_stored(&mut self, now: MonotonicTime, result: Result<Outcome, DiskError>) {
        let full = match result {
            Ok(_) => None,
            Err(error) if error.kind == DiskErrorKind::Full => Some(error),
            Err(error) => return self.stop(error),
        };
        match (&mut self.state, full) {
            (State::Member(member), None) => member.removal_stored(),
            (State::Member(member), Some(_)) => member.removal_not_stored(now),
            (State::Joining(_), None) => self.joined(now),
            (State::Joining(_), Some(error)) => self.identity_refused(now, &error.to_string()),
        }
    }

    fn disk_done(&mut self, now: MonotonicTime, id: OpId, result: Result<Outcome, DiskError>) {
        match self.store.complete(id, result) {
            Ok(events) => {
                for event in events {
                    match event {
                        StoreEvent::Wal(event) => self.wal_event(now, event),
                        StoreEvent::Snapshot(event) => self.snapshot_event(now, event),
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
            State::Member(member) => member.wal_event(now, event, &self.store),
            State::Joining(_) => self.joining_wal_event(now, &event),
        }
    }

    fn snapshot_event(&mut self, now: MonotonicTime, event: SnapshotEvent) {
        if let SnapshotEvent::Full(is_full) = event {
            if is_full {
                let line = "has no room on its disk for a snapshot: it is written once there is";
                self.warn(line.to_owned());
            } else {
                self.notice("has room on its disk for its snapshot".to_owned());
            }
        }
        if let State::Member(member) = &mut self.state {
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
        self.outputs
            .push(Output::Notice(Notice::Plain { node, what: line }));
    }

    /// Like [`Self::notice`], for a problem.
    fn warn(&mut self, line: String) {
        let node = self.config.node;
        self.outputs
            .push(Output::Notice(Notice::Warning { node, what: line }));
    }

    fn stop(&mut self, why: impl std::fmt::Display) {
        self.stopped = true;
        self.outputs.push(Output::Stop(why.to_string()));
    }
}
