//! Simulated events, in the order of virtual time.

use std::collections::BTreeMap;
use std::hash::{Hash as _, Hasher};
use std::time::Duration;

use raftlog_application::consensus::{ReplicaMessage, ReplicaMessageBody};
use raftlog_consumers::ConsumerReadRequest;
use raftlog_core::{
    AppendCondition, CommittedProposal, FilterLookup, HistoryCopyRequest, InstallSnapshot,
    InstallSnapshotResponse, NodeInput, PeerBootstrapState, ProposalRejection, RequestId, SnapshotPart,
    SubjectLookupId, SubjectLookupResponse,
};
use raftlog_history::{ChunkCompressionJob, ErasureChunkSearch};
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, NodeNumber, OperationIndex};
use raftlog_model::member::RaftMember;
use raftlog_replicate_log::CopiedOperations;
use raftlog_schedules::{ScheduleQueryId, ScheduleQueryResult};
use raftlog_time::MonotonicTime;

use crate::client::ClientNumber;
use crate::fault::SimFault;

/// A simulated event.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// The deadline of a node may have passed.
    Tick,
    /// A message arrives.
    Message {
        from: NodeNumber,
        epoch: u64,
        cluster: ClusterId,
        message: ReplicaMessage,
    },
    /// A snapshot message arrives.
    Snapshot {
        from: NodeNumber,
        epoch: u64,
        cluster: ClusterId,
        message: SimSnapshotTransferMessage,
    },
    /// A node notices that its connection to another node is broken.
    LinkBroken(NodeNumber),
    /// A disk completes its first operation.
    Disk,
    /// A peer requests the status of a node. `incarnation` is the number of starts of the peer.
    StatusRequest { by: NodeNumber, incarnation: u64 },
    /// A peer returns its status.
    StatusResponse(NodeNumber, PeerBootstrapState),
    /// A peer bootstraps a node.
    Bootstrap(ClusterId, MemberId, Vec<RaftMember>),
    /// A voter reports that the configuration with this version removed a member.
    Removed(MemberId, LogIndex),
    /// The next message arrives on the stream between node and replicator.
    StreamMessage,
    /// The executor has completed the operations up to this index.
    Executed(OperationIndex),
    /// A step between a driver and its state machine, on the connection with this number.
    Machine(u64, SimStateMachineEvent),
    /// The executor has stopped the execution that was revoked.
    ExecutionRevoked,
    /// The executor with this number retries or drops parked operations.
    ProcessParked(u64),
    /// The wake-up time of a replicator has passed.
    Wake,
    /// A node opens a stream to its replicator.
    Connect,
    /// A client submits an operation.
    Submit(RequestId),
    /// A writer's request arrives, with these submissions.
    Append(Vec<RequestId>),
    /// A node asks its replicator for subjects.
    LookUp(SimSubjectLookup),
    /// A node learns the result of a lookup.
    Found(SubjectLookupId, Option<SubjectLookupResponse>),
    /// A node is asked for operations of its replicator.
    CopyRequested(Box<SimHistoryCopyCall>),
    /// A node gets the response to the request with this ID, which is empty after a failure.
    Copied(u64, CopiedOperations),
    /// A replicator's compression ends.
    Compress(ChunkCompressionJob),
    /// A replicator's search for the chunks of erasures ends.
    Search(ErasureChunkSearch),
    /// A client reads.
    Read(RequestId),
    /// A process starts.
    Start,
    /// The power of a pod fails.
    PowerFails,
    /// A suspended pod continues.
    Resume,
    /// A full disk has free space again.
    FreeDiskSpace,
    /// Node and replicator restart with the later version.
    Upgrade,
    /// A node restarts with the earlier version.
    RollBack,
    /// A client starts its next action.
    ClientTurn(ClientNumber),
    /// A writer sends its next request.
    WriterTurn(u32),
    /// The concurrent callers of the client library act.
    CallersTurn,
    /// The administrator takes the next step of the admin scenario.
    AdministratorTurn,
    /// The eraser acts.
    EraserTurn,
    /// The workers and the owner of a consumer act.
    ConsumersTurn,
    /// The core of consumers gets the result of a read.
    ConsumersFound(Box<(ConsumerReadRequest, raftlog_consumers::ConsumerReadResult)>),
    /// The stream between a node and its replicator breaks.
    BreakStream(NodeNumber),
    /// A client receives a response.
    Response(RequestId, Result<CommittedProposal, ProposalRejection>),
    /// A request of a client times out.
    RequestTimeout(RequestId),
    /// A client receives the result of a read.
    ReadCompleted(OperationIndex),
    /// A fault occurs.
    Fault(SimFault),
    /// A fault affects a new leader.
    DisruptLeader(NodeNumber),
    /// A partition isolates a pod for up to this duration.
    Isolate(NodeNumber, Duration),
    /// The next stage of a stale leader fault starts.
    StaleLeader(StaleLeaderFaultPhase),
    /// An operator changes the members of the cluster.
    ChangeMembership,
    /// A partition ends.
    EndPartition(Vec<(NodeNumber, NodeNumber)>),
    /// The partition around a new leader ends, unless another partition has replaced it.
    EndLeaderPartition(Vec<(NodeNumber, NodeNumber)>),
    /// The phase with faults ends. The cluster must make progress from now on.
    EndFaults,
    /// The administrator and the consumers of a run with expiry act.
    ExpiryTurn,
    /// The core of consumers gets a result in such a run.
    ExpiryFound(Box<crate::cluster::SimExpiryReadResult>),
    /// The walkers of schedules are polled.
    SchedulesTurn,
    /// Racers compete for a tag, or unrelated operations are appended.
    TagsTurn,
    /// A walker gets the result of its query.
    SchedulesFound(ScheduleQueryId, Box<ScheduleQueryResult>),
}

/// A request of a member that copies history.
#[derive(Debug)]
pub(crate) struct SimHistoryCopyCall {
    pub(crate) by: NodeNumber,
    /// The number of starts of that node.
    pub(crate) incarnation: u64,
    pub(crate) request: HistoryCopyRequest,
}

/// A lookup of subjects.
#[derive(Debug)]
pub(crate) struct SimSubjectLookup {
    pub(crate) id: SubjectLookupId,
    pub(crate) through: OperationIndex,
    pub(crate) conditions: Vec<AppendCondition>,
    pub(crate) filters: Vec<FilterLookup>,
    /// The lookup times out at this true time.
    pub(crate) until: MonotonicTime,
}

/// A step between a driver and its state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SimStateMachineEvent {
    /// The driver connects.
    Attach,
    /// The state machine applies the operations up to this index.
    Apply(OperationIndex),
    /// A copy starts if all earlier operations are applied.
    BeginCopy,
    /// The copy is complete.
    EndCopy,
    /// The next piece of a snapshot arrives.
    TakePiece,
    /// The snapshot is stored.
    EndRestore,
    /// The state machine responds to a fetch of the outputs after this number.
    Outputs(u64),
}

/// The stages of a stale leader fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum StaleLeaderFaultPhase {
    /// Some followers stop receiving messages from the leader, or their messages arrive late.
    PartialIsolation,
    /// No follower receives messages from the leader.
    FullIsolation,
    /// The partitions end.
    End,
}

/// A message of a snapshot transfer.
#[derive(Debug, Clone)]
pub(crate) enum SimSnapshotTransferMessage {
    Piece(InstallSnapshot),
    Response(InstallSnapshotResponse),
}

impl SimSnapshotTransferMessage {
    pub(crate) fn to(&self) -> MemberId {
        match self {
            Self::Piece(piece) => piece.to,
            Self::Response(answer) => answer.to,
        }
    }

    pub(crate) fn input(self) -> NodeInput {
        match self {
            Self::Piece(piece) => NodeInput::InstallSnapshot(piece),
            Self::Response(answer) => NodeInput::InstallSnapshotResponse(answer),
        }
    }

    fn hash(&self, trace: &mut impl Hasher) {
        match self {
            Self::Piece(piece) => match &piece.part {
                SnapshotPart::Offer(manifest) => manifest.index.hash(trace),
                SnapshotPart::Data { id, offset, data } => (id.index, offset, data.len()).hash(trace),
            },
            Self::Response(answer) => (answer.id.index, answer.id.crc).hash(trace),
        }
    }
}

/// The target of an event. The number of starts of a process is its incarnation: events for an earlier incarnation are lost. It is `None`
/// if any incarnation may receive the event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SimEventTarget {
    Node(NodeNumber, Option<u64>),
    Replicator(NodeNumber, Option<u64>),
    Pod(NodeNumber),
    Global,
}

/// A scheduled event.
#[derive(Debug)]
pub(crate) struct ScheduledSimEvent {
    pub(crate) target: SimEventTarget,
    pub(crate) event: SimEvent,
}

/// The scheduled events, ordered by time and then by the order of scheduling.
#[derive(Debug, Default)]
pub(crate) struct SimEventQueue {
    entries: BTreeMap<(MonotonicTime, u64), ScheduledSimEvent>,
    scheduled: u64,
}

impl SimEventQueue {
    pub(crate) fn add(&mut self, at: MonotonicTime, target: SimEventTarget, event: SimEvent) {
        self.scheduled += 1;
        self.entries
            .insert((at, self.scheduled), ScheduledSimEvent { target, event });
    }

    pub(crate) fn next(&mut self) -> Option<(MonotonicTime, ScheduledSimEvent)> {
        let ((at, _), entry) = self.entries.pop_first()?;
        Some((at, entry))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }
}

impl ScheduledSimEvent {
    /// Adds the event to the trace.
    pub(crate) fn hash(&self, trace: &mut impl Hasher) {
        self.target.hash(trace);
        std::mem::discriminant(&self.event).hash(trace);
        match &self.event {
            SimEvent::Message { from, message, .. } => {
                from.hash(trace);
                message.term.hash(trace);
                hash_body(&message.body, trace);
            }
            SimEvent::Snapshot { from, message, .. } => {
                from.hash(trace);
                message.hash(trace);
            }
            SimEvent::LinkBroken(other)
            | SimEvent::DisruptLeader(other)
            | SimEvent::BreakStream(other)
            | SimEvent::Isolate(other, _)
            | SimEvent::StatusRequest { by: other, .. }
            | SimEvent::StatusResponse(other, _) => {
                other.hash(trace);
            }
            SimEvent::Bootstrap(cluster, member, _) => (cluster, member).hash(trace),
            SimEvent::Removed(member, version) => (member, version).hash(trace),
            SimEvent::Executed(index) | SimEvent::ReadCompleted(index) => index.hash(trace),
            SimEvent::CopyRequested(call) => (call.by, call.request.first).hash(trace),
            SimEvent::Copied(id, operations) => (id, operations.count()).hash(trace),
            SimEvent::Append(ids) => ids.hash(trace),
            SimEvent::LookUp(SimSubjectLookup { id, .. })
            | SimEvent::Found(id, _)
            | SimEvent::Submit(id)
            | SimEvent::ProcessParked(id)
            | SimEvent::Read(id)
            | SimEvent::RequestTimeout(id) => id.hash(trace),
            SimEvent::Response(id, result) => {
                id.hash(trace);
                result
                    .as_ref()
                    .map(|committed| committed.log_index)
                    .ok()
                    .hash(trace);
            }
            SimEvent::ConsumersFound(result) => (result.0.generation, result.0.from).hash(trace),
            SimEvent::StaleLeader(stage) => stage.hash(trace),
            SimEvent::Machine(epoch, step) => (epoch, step).hash(trace),
            SimEvent::Fault(fault) => fault.name().hash(trace),
            SimEvent::EndPartition(directions) | SimEvent::EndLeaderPartition(directions) => {
                directions.hash(trace);
            }
            SimEvent::ClientTurn(client) | SimEvent::WriterTurn(client) => client.hash(trace),
            SimEvent::Tick
            | SimEvent::CallersTurn
            | SimEvent::ConsumersTurn
            | SimEvent::Disk
            | SimEvent::StreamMessage
            | SimEvent::ExecutionRevoked
            | SimEvent::Compress(_)
            | SimEvent::Search(_)
            | SimEvent::EraserTurn
            | SimEvent::ExpiryTurn
            | SimEvent::ExpiryFound(_)
            | SimEvent::SchedulesTurn
            | SimEvent::TagsTurn
            | SimEvent::SchedulesFound(..)
            | SimEvent::AdministratorTurn
            | SimEvent::Wake
            | SimEvent::Connect
            | SimEvent::Start
            | SimEvent::PowerFails
            | SimEvent::Resume
            | SimEvent::FreeDiskSpace
            | SimEvent::Upgrade
            | SimEvent::RollBack
            | SimEvent::ChangeMembership
            | SimEvent::EndFaults => {}
        }
    }
}

fn hash_body(body: &ReplicaMessageBody, trace: &mut impl Hasher) {
    std::mem::discriminant(body).hash(trace);
    match body {
        ReplicaMessageBody::RequestVote(request) => {
            (request.pre_vote, request.last.index, request.last.term).hash(trace);
        }
        ReplicaMessageBody::Vote {
            pre_vote,
            response: answer,
        } => (pre_vote, answer).hash(trace),
        ReplicaMessageBody::AppendEntries(request) => {
            (
                request.previous.index,
                request.commit,
                request.round,
                request.entries.len(),
            )
                .hash(trace);
        }
        ReplicaMessageBody::AppendEntriesResponse(response) => {
            (response.round, response.match_index, response.received).hash(trace);
        }
        ReplicaMessageBody::TimeoutNow => {}
        ReplicaMessageBody::CompareHash(comparison) | ReplicaMessageBody::CompareHashResponse(comparison) => {
            (comparison.position.index, comparison.running_hash).hash(trace);
        }
    }
}
