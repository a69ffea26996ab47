//! The handle of the core task: every other part of the node sends commands and reads the status through it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftlog_application::consensus::ReplicaMessage;
use raftlog_consumer_model::pool::affordable_pool_size;
use raftlog_core::{
    CommittedConsumerTable, CommittedProposal, CompletedSnapshot, LeaderTransferError,
    LeaderTransferResponse, MembershipChange, MembershipChangeRejection, NodeCoreStatus, NodeInput,
    NodeOutput, ProposalBatch, ProposalRejection, ReplicatorStreamCloseReason, RequestId, SnapshotChunk,
    SnapshotId, StateMachineQuery, StateMachineQueryError, StateMachineQueryResult, TakeSnapshotError,
    ToReplicator,
};
use raftlog_model::ids::{MemberId, NodeNumber, OperationIndex};
use raftlog_process::memory;
use raftlog_process::volume::{VolumeMonitor, VolumeSpace};
use raftlog_proto::v1;
use raftlog_raft::membership::MembershipConfig;
use raftlog_time::UnixMicros;
use raftlog_trace::TraceContext;
use smallvec::SmallVec;
use tokio::sync::{mpsc, oneshot, watch};

use crate::driver::leader_commit::SharedCommitIndex;
use crate::forecast::forecaster::VolumeForecaster;
use crate::grpc::limits::{MemoryReservation, OVERHEAD_BYTES};
use crate::pool_capacity::QueuePoolCapacity;
use crate::telemetry::timings::NodeLatencyStats;

/// Maximum number of commands queued for the core.
pub(crate) const COMMANDS_MAX: usize = 4_096;

/// Stands in for the ID of a request until the core task assigns the real one.
pub(crate) const PLACEHOLDER_ID: RequestId = 0;

/// The sending end of a stream of responses to a leader. It is weak: the stream itself keeps the channel open.
pub(crate) type RaftResponseSender<T> = mpsc::WeakSender<Result<T, tonic::Status>>;

/// The responses to the proposals of a request, in their order.
pub(crate) type ProposalResults = SmallVec<Result<CommittedProposal, ProposalRejection>, 1>;

/// The results of consecutive operations of a stream.
#[derive(Debug)]
pub(crate) struct AppendStreamResults {
    /// Position of the first operation in the stream, from 0.
    pub(crate) position: u64,
    pub(crate) results: ProposalResults,
}

/// The call or stream that waits for [`ProposalResults`].
pub(crate) enum ProposalResultSender {
    Call(oneshot::Sender<ProposalResults>),
    Stream {
        position: u64,
        /// Must have space for the results of all commands in progress.
        reply_to: mpsc::Sender<AppendStreamResults>,
    },
}

/// A client's request on its way to the log. Only an [`AppendPermit`](crate::grpc::submit::AppendPermit) makes one.
pub(crate) struct NodeCoreAppendCommand {
    /// The request has at least one proposal. The core task assigns their IDs.
    pub(crate) request: ProposalBatch,
    /// Kept until the response, also if the caller cancels: the request may wait in the core.
    pub(crate) reservation: MemoryReservation,
    pub(crate) recipient: ProposalResultSender,
    pub(crate) trace: Option<Box<TraceContext>>,
}

/// A command to the core task. The result goes to `reply_to`.
pub(crate) enum NodeCoreCommand {
    /// Passes an input to the node.
    Input(NodeInput),
    Submit(NodeCoreAppendCommand),
    /// A request whose response is a single output.
    Request {
        /// Builds the input from the ID that the core task assigns to the request.
        input: Box<dyn FnOnce(RequestId) -> NodeInput + Send>,
        reply_to: oneshot::Sender<NodeOutput>,
    },
    RequestVote {
        message: ReplicaMessage,
        reply_to: oneshot::Sender<v1::RequestVoteResponse>,
    },
    CompareHash {
        message: ReplicaMessage,
        reply_to: oneshot::Sender<v1::CompareHashResponse>,
    },
    /// A leader has opened an AppendEntries stream, which takes the responses to that member from now on.
    AppendStreamOpened {
        member: MemberId,
        responses: RaftResponseSender<v1::AppendEntriesResponse>,
    },
    /// A leader has opened an InstallSnapshot stream, which takes the responses to that member from now on.
    SnapshotStreamOpened {
        member: MemberId,
        responses: RaftResponseSender<v1::InstallSnapshotResponse>,
    },
    /// A stream to the replicator is open, and the hello is sent.
    ReplicatorOpened(mpsc::Sender<Result<ToReplicator, ReplicatorStreamCloseReason>>),
    /// A chunk of the replicator's snapshot has arrived. The sender waits for `taken` before it passes on the next chunk.
    ReplicatorSnapshot {
        chunk: SnapshotChunk,
        taken: oneshot::Sender<()>,
    },
    Status(oneshot::Sender<Arc<NodeCoreStatus>>),
    /// Asks for the committed table of consumers. The response is `None` while the node belongs to no cluster.
    ConsumerTable(oneshot::Sender<Option<CommittedConsumerTable>>),
    LastSnapshotBefore(UnixMicros, oneshot::Sender<OperationIndex>),
    Date(oneshot::Sender<Option<UnixMicros>>),
}

impl NodeCoreCommand {
    /// About the memory that a command would add to the log; `None` unless it submits something.
    pub(crate) fn submitted_bytes(&self) -> Option<usize> {
        match self {
            Self::Submit(submit) => Some(submit.reservation.bytes().max(OVERHEAD_BYTES)),
            _ => None,
        }
    }
}

/// Sends commands to the core task and reads the status that it publishes. Clones share the queue.
#[derive(Clone)]
pub(crate) struct NodeCoreHandle {
    commands: mpsc::Sender<NodeCoreCommand>,
    published: watch::Receiver<Arc<NodeCoreStatus>>,
    leader_commit: SharedCommitIndex,
    volume: VolumeMonitor,
    forecaster: VolumeForecaster,
    timings: NodeLatencyStats,
    pool_capacity: QueuePoolCapacity,
}

impl NodeCoreHandle {
    pub(crate) fn new(
        commands: mpsc::Sender<NodeCoreCommand>,
        published: watch::Receiver<Arc<NodeCoreStatus>>,
        volume: VolumeMonitor,
    ) -> Self {
        let pool_size = affordable_pool_size(memory::limit(), volume.space().bytes);
        Self {
            commands,
            published,
            leader_commit: SharedCommitIndex::default(),
            volume,
            forecaster: VolumeForecaster::default(),
            timings: NodeLatencyStats::default(),
            pool_capacity: QueuePoolCapacity::new(pool_size),
        }
    }

    pub(crate) fn pool_capacity(&self) -> &QueuePoolCapacity {
        &self.pool_capacity
    }

    pub(crate) fn forecaster(&self) -> &VolumeForecaster {
        &self.forecaster
    }

    pub(crate) fn timings(&self) -> &NodeLatencyStats {
        &self.timings
    }

    pub(crate) fn leader_commit(&self) -> &SharedCommitIndex {
        &self.leader_commit
    }

    /// The space of the volume with the data directory.
    pub(crate) fn space(&self) -> VolumeSpace {
        self.volume.space()
    }

    /// The last published status. Indexes may be 20 milliseconds old; everything else is current.
    pub(crate) fn published(&self) -> Arc<NodeCoreStatus> {
        Arc::clone(&self.published.borrow())
    }

    /// A receiver that waits for changes of the published status.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<NodeCoreStatus>> {
        self.published.clone()
    }

    /// The current status, or the last published status once the core has ended.
    pub(crate) async fn status(&self) -> Arc<NodeCoreStatus> {
        let (response, status) = oneshot::channel();
        self.command(NodeCoreCommand::Status(response)).await;
        status.await.unwrap_or_else(|_| self.published())
    }

    /// See [`raftlog_core::NodeCore::last_snapshot_before`].
    pub(crate) async fn last_snapshot_before(&self, time: UnixMicros) -> OperationIndex {
        let (response, index) = oneshot::channel();
        self.command(NodeCoreCommand::LastSnapshotBefore(time, response))
            .await;
        index.await.unwrap_or_default()
    }

    /// See [`raftlog_core::NodeCore::date`].
    pub(crate) async fn date(&self) -> Option<UnixMicros> {
        let (response, date) = oneshot::channel();
        self.command(NodeCoreCommand::Date(response)).await;
        date.await.unwrap_or_default()
    }

    /// Queues a command as soon as there is space. Once the core has ended, the command is dropped together with the sender of its
    /// response.
    pub(crate) async fn command(&self, command: NodeCoreCommand) {
        let _ = self.commands.send(command).await;
    }

    /// Queues an input for the node as soon as there is space.
    pub(crate) async fn input(&self, input: NodeInput) {
        self.command(NodeCoreCommand::Input(input)).await;
    }

    /// Queues a request, or rejects it at once if the queue is full.
    pub(crate) fn try_submit(&self, submit: NodeCoreAppendCommand) -> Result<(), ProposalRejection> {
        self.commands
            .try_send(NodeCoreCommand::Submit(submit))
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => ProposalRejection::Backpressure,
                mpsc::error::TrySendError::Closed(_) => {
                    ProposalRejection::NotAppended("the node is stopping")
                }
            })
    }

    /// Sends an input, and returns the output that is its response; `None` once the core has ended.
    pub(crate) async fn request(
        &self,
        input: impl FnOnce(RequestId) -> NodeInput + Send + 'static,
    ) -> Option<NodeOutput> {
        let (response, output) = oneshot::channel();
        let input = Box::new(input);
        self.command(NodeCoreCommand::Request {
            input,
            reply_to: response,
        })
        .await;
        output.await.ok()
    }

    /// Queries the executor of this node's replicator; `None` once the core has ended. Rejects at once if the queue is full.
    pub(crate) async fn query(
        &self,
        query: StateMachineQuery,
    ) -> Option<Result<StateMachineQueryResult, StateMachineQueryError>> {
        let (response, output) = oneshot::channel();
        let input = Box::new(move |id| NodeInput::Query(StateMachineQuery { id, ..query }));
        match self.commands.try_send(NodeCoreCommand::Request {
            input,
            reply_to: response,
        }) {
            Ok(()) => match output.await {
                Ok(NodeOutput::QueryResponse { result, .. }) => Some(result),
                _ => None,
            },
            Err(mpsc::error::TrySendError::Full(_)) => Some(Err(StateMachineQueryError::Backpressure)),
            Err(mpsc::error::TrySendError::Closed(_)) => None,
        }
    }

    /// The commit index of this leader, which its replicator then learns at once. Returns `None` unless the node can confirm that it leads.
    pub(crate) async fn confirmed_commit_index(&self) -> Option<OperationIndex> {
        self.request_index(|id| NodeInput::RequestCommitIndex { id })
            .await
    }

    /// The same at any member: a follower asks its leader.
    pub(crate) async fn read_index(&self) -> Option<OperationIndex> {
        self.request_index(|id| NodeInput::RequestReadIndex { id }).await
    }

    async fn request_index(&self, input: fn(RequestId) -> NodeInput) -> Option<OperationIndex> {
        match self.request(input).await {
            Some(NodeOutput::CommitIndex { index, .. }) => index,
            _ => None,
        }
    }

    /// A receiver of the leader that this node knows. Unlike [`Self::watch`], it does not wake its tasks while indexes change.
    pub(crate) fn watch_leader(&self) -> watch::Receiver<Option<MemberId>> {
        let (sender, leader) = watch::channel(None);
        let mut published = self.watch();
        tokio::spawn(async move {
            loop {
                let now = published
                    .borrow_and_update()
                    .leader
                    .as_ref()
                    .map(|leader| leader.member_id);
                sender.send_if_modified(|known| std::mem::replace(known, now) != now);
                if published.changed().await.is_err() {
                    return;
                }
            }
        });
        leader
    }

    pub(crate) async fn change_membership(
        &self,
        change: MembershipChange,
    ) -> Result<MembershipConfig, MembershipChangeRejection> {
        match self
            .request(move |id| NodeInput::ChangeMembership(MembershipChange { id, ..change }))
            .await
        {
            Some(NodeOutput::MembershipChanged { result, .. }) => result,
            _ => Err(MembershipChangeRejection::LeadershipLost),
        }
    }

    /// Takes a snapshot of everything that is executed when this is called. The request is rejected if that takes longer than `within`.
    pub(crate) async fn take_snapshot(
        &self,
        within: Duration,
    ) -> Result<CompletedSnapshot, TakeSnapshotError> {
        match self
            .request(move |id| NodeInput::TakeSnapshot { id, within })
            .await
        {
            Some(NodeOutput::SnapshotTaken { result, .. }) => result,
            _ => Err(TakeSnapshotError::Failed("the node stopped")),
        }
    }

    /// Reads a piece of a snapshot's data, from `offset` on; `None` if the snapshot no longer exists.
    pub(crate) async fn read_snapshot(&self, snapshot: SnapshotId, offset: u64) -> Option<Bytes> {
        match self
            .request(move |id| NodeInput::ReadSnapshot { id, snapshot, offset })
            .await
        {
            Some(NodeOutput::SnapshotRead { data, .. }) => data,
            _ => None,
        }
    }

    /// Transfers leadership to `target`, or to a voter that the leader chooses.
    pub(crate) async fn transfer(
        &self,
        target: Option<NodeNumber>,
    ) -> Result<LeaderTransferResponse, LeaderTransferError> {
        match self
            .request(move |id| NodeInput::TransferLeadership { id, target })
            .await
        {
            Some(NodeOutput::Transferred { result, .. }) => result,
            _ => Err(LeaderTransferError::Failed("the node stopped".into())),
        }
    }

    /// Prepares the end of the process: a leader stores the leases of consumers, and then transfers leadership if it can.
    pub(crate) async fn prepare_shutdown(&self) -> Result<LeaderTransferResponse, LeaderTransferError> {
        self.input(NodeInput::Stopping).await;
        self.transfer(None).await
    }
}
