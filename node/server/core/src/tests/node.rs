//! A node with its disk. The test plays everything else.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use raftlog_application::entry::PlainOperation;
use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{MemberId, NodeNumber, OperationIndex, Term};
use raftlog_model::member::RaftMember;
use raftlog_replicate_log::proposal::{ProposalAnswer, ProposedChange, ReplicatorProposal};
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend as _, StorageOpenError};
use raftlog_time::MonotonicTime;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use crate::open::own_member;
use crate::{
    CommittedProposal, CompletedSnapshot, FromReplicator, LeaderTransferError, LeaderTransferResponse,
    NodeConfig, NodeCore, NodeCoreStatus, NodeInput, NodeLimits, NodeOutput, OperationPosition, Proposal,
    ProposalBatch, ProposalRejection, ReplicatorPosition, ReplicatorProgress, ReplicatorStreamCloseReason,
    ReplicatorStreamEvent, RequestId, SnapshotPolicy, StateMachineQueryError, StateMachineQueryResult,
    TakeSnapshotError, ToReplicator,
};

pub(super) struct TestNode {
    pub(super) node: NodeCore,
    pub(super) disk: MemoryDisk,
    pub(super) now: MonotonicTime,
    pub(super) to_replicator: Vec<ToReplicator>,
    /// How the node ended streams to its replicator.
    pub(super) stream_ends: Vec<ReplicatorStreamCloseReason>,
    pub(super) responses: BTreeMap<RequestId, Result<CommittedProposal, ProposalRejection>>,
    pub(super) snapshots: BTreeMap<RequestId, Result<CompletedSnapshot, TakeSnapshotError>>,
    pub(super) snapshot_data: BTreeMap<RequestId, Option<Bytes>>,
    pub(super) query_results: BTreeMap<RequestId, Result<StateMachineQueryResult, StateMachineQueryError>>,
    pub(super) commit_indexes: Vec<Option<OperationIndex>>,
    pub(super) transfers: Vec<Result<LeaderTransferResponse, LeaderTransferError>>,
    pub(super) notices: Vec<String>,
    pub(super) stopped: Option<String>,
    /// Messages for other members.
    pub(super) sent: Vec<(MemberId, NodeInput)>,
    /// Requests for the operations of other members.
    pub(super) copies: Vec<crate::HistoryCopyRequest>,
}

/// The settings of a node that forms a cluster by itself.
pub(super) fn config(node: NodeNumber) -> NodeConfig {
    let address = format!("node{node}:5001");
    NodeConfig {
        node,
        peer_address: address.clone(),
        client_address: address.clone(),
        initial_peers: BTreeMap::from([(node, address)]),
        was_removed: false,
        formation_wait: Duration::ZERO,
        election_timeout_min: Duration::from_millis(1_500),
        election_timeout_max: Duration::from_secs(3),
        heartbeat_interval: Duration::from_secs(1),
        snapshots: SnapshotPolicy::default(),
        lease_reads: true,
        supports: FeatureLevelRange::default(),
        limits: NodeLimits::default(),
        bootstrap_wait: Duration::ZERO,
        expiry: crate::ExpiryPolicy::default(),
        retain_all: false,
    }
}

/// The settings of a node that waits to be bootstrapped or invited.
pub(super) fn waiting_config(node: NodeNumber) -> NodeConfig {
    NodeConfig {
        initial_peers: BTreeMap::new(),
        ..config(node)
    }
}

pub(super) fn empty_disk() -> MemoryDisk {
    MemoryDisk::new(1 << 30)
}

impl TestNode {
    pub(super) fn open(config: NodeConfig, disk: MemoryDisk) -> Result<Self, StorageOpenError> {
        Self::open_at(config, disk, MonotonicTime(1_000_000))
    }

    pub(super) fn open_at(
        config: NodeConfig,
        mut disk: MemoryDisk,
        now: MonotonicTime,
    ) -> Result<Self, StorageOpenError> {
        let random = ChaCha8Rng::seed_from_u64(config.node.into());
        let node = NodeCore::open(config, &mut disk, now, random)?;
        Ok(Self {
            node,
            disk,
            now,
            to_replicator: Vec::new(),
            stream_ends: Vec::new(),
            responses: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            snapshot_data: BTreeMap::new(),
            query_results: BTreeMap::new(),
            commit_indexes: Vec::new(),
            transfers: Vec::new(),
            notices: Vec::new(),
            stopped: None,
            sent: Vec::new(),
            copies: Vec::new(),
        })
    }

    /// Starts Node 1, the only voter of its cluster.
    pub(super) fn single_voter(disk: MemoryDisk) -> Self {
        Self::open(config(1), disk).unwrap()
    }

    /// Starts Node 1 without initial peers.
    pub(super) fn waiting(disk: MemoryDisk) -> Self {
        Self::open(waiting_config(1), disk).unwrap()
    }

    pub(super) fn id(&self) -> MemberId {
        self.node.member_id()
    }

    /// This node as a voter.
    pub(super) fn member(&self) -> RaftMember {
        own_member(&self.node.config, self.id())
    }

    pub(super) fn status(&self) -> NodeCoreStatus {
        self.node.status(self.now)
    }

    pub(super) fn handle(&mut self, input: NodeInput) {
        self.node.handle(self.now, input);
    }

    /// Lets time pass, while the disk completes operations at once.
    pub(super) fn run(&mut self, span: Duration) {
        let end = self.now + span;
        loop {
            let outputs = self.node.outputs(self.now);
            if outputs.is_empty() {
                // A node that has stopped ignores ticks, so its deadline would stay.
                if self.stopped.is_some() || self.node.deadline() > end {
                    break;
                }
                self.now = self.now.max(self.node.deadline());
                self.handle(NodeInput::Tick);
            }
            for output in outputs {
                self.handle_output(output);
            }
        }
        self.now = end;
    }

    fn handle_output(&mut self, output: NodeOutput) {
        match output {
            NodeOutput::Disk(id, op) => {
                let result = self.disk.execute(&op);
                self.handle(NodeInput::Disk(id, result));
            }
            NodeOutput::Replicator(message) => self.to_replicator.push(message),
            // These replicators keep no history.
            NodeOutput::HashOperation { id, .. } => {
                self.handle(NodeInput::OperationHashed { id, hash: None });
            }
            NodeOutput::EndReplicatorStream(end) => self.stream_ends.push(end),
            NodeOutput::ProposalResponse { id, result } => {
                self.responses.insert(id, result);
            }
            NodeOutput::SnapshotTaken { id, result } => {
                self.snapshots.insert(id, result);
            }
            NodeOutput::SnapshotRead { id, data } => {
                self.snapshot_data.insert(id, data);
            }
            NodeOutput::QueryResponse { id, result } => {
                self.query_results.insert(id, result);
            }
            NodeOutput::CommitIndex { index, .. } => self.commit_indexes.push(index),
            NodeOutput::Transferred { result, .. } => self.transfers.push(result),
            NodeOutput::Notice(notice) => self.notices.push(notice.to_string()),
            NodeOutput::CopyHistory(request) => self.copies.push(*request),
            NodeOutput::Stop(why) => self.stopped = Some(why),
            NodeOutput::Send(message) => self.sent.push((message.to, NodeInput::Message(message))),
            NodeOutput::InstallSnapshot(part) => self.sent.push((part.to, NodeInput::InstallSnapshot(part))),
            NodeOutput::InstallSnapshotResponse(response) => {
                self.sent
                    .push((response.to, NodeInput::InstallSnapshotResponse(response)));
            }
            _ => {}
        }
    }

    /// Submits an operation for each of these request IDs.
    pub(super) fn submit(&mut self, ids: RangeInclusive<RequestId>) {
        for id in ids {
            self.handle(NodeInput::Submit(ProposalBatch::of([proposal(id, "op")])));
        }
        self.run(Duration::from_millis(10));
    }

    /// The replicator sends a message.
    pub(super) fn replicator_message(&mut self, message: FromReplicator) {
        self.replicator_event(ReplicatorStreamEvent::Received(message));
    }

    pub(super) fn replicator_event(&mut self, event: ReplicatorStreamEvent) {
        self.handle(NodeInput::Replicator(event));
        self.run(Duration::from_millis(10));
    }

    /// An empty replicator connects. With `on_leader` it executes only while this node leads.
    pub(super) fn connect_replicator(&mut self, execute_on: TestExecutionMode) {
        let on_leader = execute_on == TestExecutionMode::Leader;
        self.replicator_event(ReplicatorStreamEvent::Opened);
        self.replicator_message(FromReplicator::Position(empty_position(on_leader)));
    }
}

/// The members whose replicators execute operations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TestExecutionMode {
    EveryNode,
    Leader,
}

pub(super) fn proposal(id: RequestId, data: impl Into<Bytes>) -> Proposal {
    let operation = PlainOperation {
        data: data.into(),
        session: None,
    };
    Proposal::plain(id, operation)
}

fn empty_position(on_leader: bool) -> ReplicatorPosition {
    ReplicatorPosition {
        base: OperationPosition::default(),
        directory_level: FeatureLevel::FIRST,
        cluster_id: None,
        member_id: None,
        first_index: OperationIndex(0),
        commit: OperationPosition::default(),
        executed: OperationPosition::default(),
        needs_state: false,
        on_leader,
        client_port: 0,
        executes_all: false,
        awaits_snapshot: false,
        lacking_operation: None,
        cap: Some(raftlog_replicate_log::RetentionCap::default()),
    }
}

/// The progress of a replicator that holds, and has durably executed, the operations up to this operation.
pub(super) fn executed_through(index: u64, leading_term: Option<u64>) -> ReplicatorProgress {
    ReplicatorProgress {
        history: None,
        last_index: OperationIndex(index),
        commit_index: OperationIndex(index),
        executed_index: OperationIndex(index),
        durable_executed_index: OperationIndex(index),
        leading_term: leading_term.map(Term),
        first_index: OperationIndex(0),
        disk_full: false,
        wake_at: None,
        parking_proposal: 0,
        last_output: 0,
        wanted_snapshot: OperationIndex(0),
    }
}

/// Corrupts the last batch of the log.
pub(super) fn corrupt_end_of_log(disk: &mut MemoryDisk) {
    let mut names = disk.names().into_iter();
    let log = names.find(|name| name.to_string().starts_with("log-")).unwrap();
    let content = disk.content(log).unwrap();
    let last = content.chunks(512).rposition(|sector| sector[0] != 0).unwrap();
    assert!(disk.corrupt_byte(log, last * 512 + 40));
}

/// The first proposal of an epoch. The node does not mind if later ones have the same number.
pub(super) fn proposed(epoch: u64, change: ProposedChange) -> FromReplicator {
    FromReplicator::Proposal(ReplicatorProposal {
        epoch,
        number: 1,
        change,
    })
}

/// The last answer that the node has sent to its replicator.
pub(super) fn last_answer(node: &TestNode) -> Option<ProposalAnswer> {
    node.to_replicator.iter().rev().find_map(|message| match message {
        ToReplicator::Answer(answer) => Some(**answer),
        _ => None,
    })
}
