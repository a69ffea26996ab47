//! A cluster of one node with a simulated replicator.

use std::time::Duration;

use raftlog_application::entry::PlainOperation;
use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::{ClientSessionSequence, running_hash};
use raftlog_replicate_log::{CopiedOperations, LogOperation, RetainedHistory, RetentionCap};
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DataFileName, StorageOpenError};

use super::epoch_message::EpochMessage;
use super::node::{TestNode, config, empty_disk, executed_through};
use crate::{
    CommittedProposal, ExecutorSnapshotDescriptor, FromReplicator, HistoryCopyRequest, NodeConfig,
    NodeCoreStatus, NodeInput, OperationPosition, Proposal, ProposalBatch, ProposalRejection,
    ReplicatorPosition, ReplicatorStartAction, ReplicatorStreamCloseReason, ReplicatorStreamEvent, RequestId,
    SnapshotChunk, SnapshotPolicy, ToReplicator,
};

/// A replicator that follows the protocol. Tests can make it misbehave.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct MockReplicator {
    pub(super) last: OperationPosition,
    pub(super) executed: OperationPosition,
    /// Operations that are received and not executed.
    waiting: Vec<OperationPosition>,
    /// Executes nothing.
    pub(super) is_stuck: bool,
    /// It has no cap.
    pub(super) keeps_history: bool,
    /// It reports a promise if it keeps its history, so the node moves the history to it.
    pub(super) promises: bool,
    is_sealing: bool,
    /// The last operation before its log.
    pub(super) base: OperationPosition,
    /// The operations after `base`.
    operations: Vec<LogOperation>,
    /// The last value of `new_member_after` that was not 0.
    pub(super) new_member_after: u64,
    pub(super) needs_state: bool,
    /// It has a new state machine, and executes nothing until the node says that no snapshot follows.
    pub(super) awaits_snapshot: bool,
    /// The state machine cannot get this operation from the log.
    pub(super) expired_operation: Option<OperationIndex>,
    pub(super) state_bytes: usize,
    /// Does not respond to requests for a snapshot.
    pub(super) ignores_snapshot_requests: bool,
    /// The ID of the pending request for a snapshot.
    pub(super) snapshot_request: Option<u64>,
    /// The state that is being restored.
    restoring: Option<(ExecutorSnapshotDescriptor, Vec<u8>)>,
    /// Number of states that were restored.
    pub(super) restored: u32,
    /// The last operation that the node will not need again.
    pub(super) kept: u64,
    /// Why the node has closed streams.
    pub(super) closed: Vec<String>,
    /// The messages about consumers that the node has sent.
    pub(super) consumers: Vec<EpochMessage>,
}

impl MockReplicator {
    pub(super) fn with_state_bytes(state_bytes: usize) -> Self {
        Self {
            state_bytes,
            ..Self::default()
        }
    }

    /// Holds and has executed the operations up to this position.
    pub(super) fn at(position: OperationPosition) -> Self {
        Self {
            last: position,
            executed: position,
            ..Self::default()
        }
    }

    pub(super) fn position(&self) -> ReplicatorPosition {
        ReplicatorPosition {
            base: self.base,
            directory_level: FeatureLevel::FIRST,
            cluster_id: None,
            member_id: None,
            first_index: if self.keeps_history {
                self.base.index + 1
            } else {
                OperationIndex(0)
            },
            commit: self.last,
            executed: self.executed,
            needs_state: self.needs_state,
            on_leader: false,
            client_port: 0,
            executes_all: false,
            awaits_snapshot: self.awaits_snapshot,
            lacking_operation: self
                .expired_operation
                .filter(|expired| *expired > self.executed.index),
            cap: (!self.keeps_history).then(RetentionCap::default),
        }
    }

    fn progress(&self) -> FromReplicator {
        let mut progress = executed_through(self.executed.index.0, None);
        progress.last_index = self.last.index;
        progress.commit_index = self.position().commit.index;
        if self.keeps_history {
            progress.first_index = self.base.index + 1;
        }
        if self.promises && self.is_sealing && self.keeps_history {
            progress.history = Some(RetainedHistory {
                kept_through: progress.commit_index,
                ..RetainedHistory::default()
            });
        }
        FromReplicator::Progress(progress)
    }

    /// Drops the operations up to this index, as a cap does.
    pub(super) fn drop_through(&mut self, index: u64) {
        while self.base.index.0 < index {
            self.base = self.operations.remove(0).position();
        }
    }

    /// The response to another member.
    pub(super) fn copy(&self, request: &HistoryCopyRequest) -> CopiedOperations {
        if request.first <= self.base.index || request.first > self.last.index {
            return CopiedOperations::refused(self.keeps_history.then_some(self.base));
        }
        let mut operations = self.operations.clone();
        operations.retain(|operation| (request.first..=request.last).contains(&operation.index));
        CopiedOperations::new(&operations, self.last.index)
    }

    fn begin_after(&mut self, position: OperationPosition) {
        (self.base, self.last, self.executed) = (position, position, position);
        self.operations.clear();
    }

    /// The state after executing this many operations.
    fn state(&self, index: u64) -> Vec<u8> {
        let seed = index.to_le_bytes();
        let counter = 0..=250_u8;
        let period = seed.len() * counter.len();
        let pairs = seed.into_iter().cycle().zip(counter.cycle());
        let pattern: Vec<u8> = pairs.map(|(seed, byte)| seed ^ byte).take(period).collect();
        // Byte by byte, a debug build would need seconds for a large state.
        let mut state = pattern.repeat(self.state_bytes.div_ceil(period));
        state.truncate(self.state_bytes);
        state
    }

    /// Takes a message of the node and returns the responses.
    fn handle(&mut self, message: ToReplicator) -> Vec<FromReplicator> {
        match message {
            ToReplicator::Copied(copied) => {
                assert!(self.keeps_history, "a replicator with a cap gets no copy");
                for operation in copied.unpack().unwrap() {
                    self.append(&operation);
                }
                self.execute()
            }
            ToReplicator::Start {
                action,
                snapshot_follows,
                new_member_after,
                ..
            } => {
                self.new_member_after = self.new_member_after.max(new_member_after.0);
                if let ReplicatorStartAction::BeginAfter(position) = action
                    && self.promises
                {
                    self.begin_after(position);
                }
                let has_waited = self.awaits_snapshot;
                self.awaits_snapshot &= snapshot_follows;
                if let ReplicatorStartAction::Restore(state) = action {
                    self.restoring = Some((state, Vec::new()));
                } else if has_waited || self.promises {
                    return self.execute();
                }
                Vec::new()
            }
            ToReplicator::Feed(operations) => {
                for operation in operations.unpack() {
                    self.append(&operation);
                }
                self.execute()
            }
            ToReplicator::TakeSnapshot { id } => {
                self.snapshot_request = Some(id);
                self.execute()
            }
            ToReplicator::Restore { offset, data } => self.restore(offset, &data),
            ToReplicator::SnapshotKept { index } => {
                assert!(index >= OperationIndex(self.kept));
                self.kept = index.0;
                Vec::new()
            }
            ToReplicator::Consumers(_) | ToReplicator::Answer(_) => {
                self.consumers.extend(EpochMessage::of(message));
                Vec::new()
            }
            ToReplicator::SealHistory { .. } => {
                self.is_sealing = true;
                Vec::from_iter(self.promises.then(|| self.progress()))
            }
            ToReplicator::FeatureLevel(_)
            | ToReplicator::StateSnapshot(_)
            | ToReplicator::Cutoffs(_)
            | ToReplicator::ReadIndexResponse { .. }
            | ToReplicator::Query { .. }
            | ToReplicator::ResultsWanted { .. }
            | ToReplicator::OutputsWanted { .. }
            | ToReplicator::Parking(_)
            | ToReplicator::Leading(_) => Vec::new(),
        }
    }

    fn append(&mut self, operation: &LogOperation) {
        let index = operation.index;
        let term = operation.term;
        assert_eq!(index, self.last.index + 1, "operations are consecutive");
        let hash = running_hash(self.last.running_hash, index, term, &operation.data);
        assert_eq!(hash, operation.running_hash);
        self.last = operation.position();
        self.waiting.push(self.last);
        self.operations.push(operation.clone());
    }

    pub(super) fn execute(&mut self) -> Vec<FromReplicator> {
        if self.is_stuck || self.awaits_snapshot {
            return vec![self.progress()];
        }
        self.executed = self.waiting.drain(..).next_back().unwrap_or(self.executed);
        let mut messages = vec![self.progress()];
        if let Some(id) = self.snapshot_request.take_if(|_| !self.ignores_snapshot_requests) {
            messages.extend(self.snapshot(id));
        }
        messages
    }

    /// The state, as the chunks of the response to this request.
    pub(super) fn snapshot(&self, id: u64) -> Vec<FromReplicator> {
        let state = self.state(self.executed.index.0);
        let snapshot = ExecutorSnapshotDescriptor {
            position: self.executed,
            size: state.len() as u64,
        };
        let chunks: Vec<&[u8]> = if state.is_empty() {
            vec![&[]]
        } else {
            state.chunks(100_000).collect()
        };
        let mut offset = 0;
        let mut messages = Vec::new();
        for chunk in chunks {
            messages.push(FromReplicator::Snapshot(SnapshotChunk {
                id,
                snapshot: (offset == 0).then_some(snapshot),
                offset,
                data: chunk.to_vec().into(),
            }));
            offset += chunk.len() as u64;
        }
        messages
    }

    fn restore(&mut self, offset: u64, data: &[u8]) -> Vec<FromReplicator> {
        let (snapshot, state) = self.restoring.as_mut().expect("the node has announced a state");
        assert_eq!(offset, state.len() as u64, "chunks come in order");
        state.extend_from_slice(data);
        let mut messages = Vec::new();
        if state.len() as u64 == snapshot.size {
            let position = snapshot.position;
            let state = std::mem::take(state);
            assert!(
                state == self.state(position.index.0),
                "wrong state for operation {}",
                position.index
            );
            if self.awaits_snapshot && position.index <= self.last.index {
                // Its log stays.
                self.waiting.retain(|later| later.index > position.index);
                self.executed = position;
                self.restoring = None;
                self.restored += 1;
                return vec![FromReplicator::Position(self.position())];
            }
            self.last = position;
            self.executed = position;
            if !std::mem::take(&mut self.needs_state) {
                self.begin_after(position);
            }
            self.restoring = None;
            self.restored += 1;
            messages.push(self.progress());
        }
        messages
    }
}

/// The node and its replicator.
pub(super) struct NodeReplicatorFixture {
    pub(super) node: TestNode,
    pub(super) replicator: MockReplicator,
    pub(super) last_request: RequestId,
    pub(super) config: NodeConfig,
}

impl NodeReplicatorFixture {
    /// Takes a snapshot after this many entries, or only on request if 0.
    pub(super) fn new(every_operations: u64, state_bytes: usize) -> Self {
        let policy = SnapshotPolicy {
            every_operations,
            every_bytes: None,
        };
        Self::with_policy(policy, state_bytes)
    }

    pub(super) fn with_policy(snapshots: SnapshotPolicy, state_bytes: usize) -> Self {
        let config = NodeConfig {
            snapshots,
            ..config(1)
        };
        let replicator = MockReplicator::with_state_bytes(state_bytes);
        Self::start(config, empty_disk(), replicator).unwrap()
    }

    pub(super) fn start(
        config: NodeConfig,
        disk: MemoryDisk,
        replicator: MockReplicator,
    ) -> Result<Self, StorageOpenError> {
        let mut pod = Self {
            node: TestNode::open(config.clone(), disk)?,
            replicator,
            last_request: 0,
            config,
        };
        pod.node.run(Duration::from_secs(10));
        pod.connect();
        Ok(pod)
    }

    pub(super) fn restart(self) -> Result<Self, StorageOpenError> {
        Self::start(self.config, self.node.disk, self.replicator)
    }

    pub(super) fn restart_with(mut self, supports: FeatureLevelRange) -> Result<Self, StorageOpenError> {
        self.config.supports = supports;
        self.restart()
    }

    /// The replicator sends a message.
    pub(super) fn send(&mut self, message: FromReplicator) {
        self.event(ReplicatorStreamEvent::Received(message));
    }

    pub(super) fn event(&mut self, event: ReplicatorStreamEvent) {
        self.node.handle(NodeInput::Replicator(event));
        self.node.run(Duration::ZERO);
    }

    /// The replicator opens a new stream.
    pub(super) fn connect(&mut self) {
        self.event(ReplicatorStreamEvent::Closed);
        self.node.to_replicator.clear();
        self.node.stream_ends.clear();
        self.replicator.snapshot_request = None;
        self.replicator.restoring = None;
        self.event(ReplicatorStreamEvent::Opened);
        self.send(FromReplicator::Position(self.replicator.position()));
        self.settle();
    }

    /// Delivers messages until neither side has more.
    pub(super) fn settle(&mut self) {
        while !self.node.to_replicator.is_empty() {
            for message in std::mem::take(&mut self.node.to_replicator) {
                if matches!(message, ToReplicator::Restore { .. }) {
                    self.event(ReplicatorStreamEvent::RestoreTaken);
                }
                for response in self.replicator.handle(message) {
                    self.send(response);
                }
            }
        }
        for end in std::mem::take(&mut self.node.stream_ends) {
            let (ReplicatorStreamCloseReason::Restart { why } | ReplicatorStreamCloseReason::Close { why }) =
                end;
            self.replicator.closed.push(why);
        }
    }

    pub(super) fn submit(
        &mut self,
        data: Vec<u8>,
        session: Option<ClientSessionSequence>,
    ) -> Result<CommittedProposal, ProposalRejection> {
        let data = data.into();
        self.propose(Proposal::plain(0, PlainOperation { data, session }))
    }

    pub(super) fn submit_many(&mut self, operations: u64) {
        for _ in 0..operations {
            self.submit(b"operation".to_vec(), None).unwrap();
        }
    }

    pub(super) fn open_session(&mut self) -> Result<CommittedProposal, ProposalRejection> {
        self.propose(Proposal::open_session(0))
    }

    pub(super) fn propose(&mut self, proposed: Proposal) -> Result<CommittedProposal, ProposalRejection> {
        self.last_request += 1;
        let proposal = Proposal {
            id: self.last_request,
            ..proposed
        };
        self.node.handle(NodeInput::ExecutionAwaited);
        self.node.handle(NodeInput::Submit(ProposalBatch::of([proposal])));
        self.node.run(Duration::from_millis(1));
        self.settle();
        let response = self.node.responses.remove(&self.last_request);
        response.expect("the proposal is committed or refused")
    }

    pub(super) fn status(&self) -> NodeCoreStatus {
        self.node.status()
    }

    pub(super) fn snapshot_files(&self) -> Vec<DataFileName> {
        let names = self.node.disk.names().into_iter();
        names
            .filter(|name| name.to_string().starts_with("snapshot-"))
            .collect()
    }

    /// Corrupts the last sector of a file that holds data.
    pub(super) fn corrupt_end(&mut self, file: DataFileName) {
        let content = self.node.disk.content(file).unwrap();
        let at = content.iter().rposition(|&byte| byte != 0).unwrap();
        assert!(self.node.disk.corrupt_byte(file, at));
    }
}

pub(super) fn stamp(sequence: u64) -> ClientSessionSequence {
    ClientSessionSequence {
        client_id: "c".into(),
        sequence,
        acknowledged_through: 0,
    }
}
