//! Decodes messages into inputs of the [`raftlog_core`] as the services do, for fuzz targets and benchmarks outside of this crate. A
//! function returns `None` if the services would reject the message.

use bytes::Bytes;
use prost::Message as _;
use raftlog_application::consensus::ReplicaAppendEntries;
use raftlog_application::entry::PlainOperation;
use raftlog_core::{
    CommittedProposal, FromReplicator, MembershipChange, NodeInput, PeerBootstrapState, Proposal,
    ProposalBatch, ReplicatorStreamEvent, RequestId, SnapshotId,
};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex, Term};
use raftlog_model::member::RaftMember;
use raftlog_proto::v1;
use raftlog_time::UnixMicros;

use crate::grpc::operation;
use crate::grpc::submit::append::checks::{self, SubmissionValidator};
use crate::grpc::submit::stream::AppendStreamParser;
use crate::grpc::submit::stream::runs::AppendResultReorderBuffer;
use crate::handle::AppendStreamResults;
use crate::peers::header;
use crate::wire;

/// The kinds of messages between members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerMessageKind {
    /// `RequestVoteRequest`.
    RequestVote,
    /// `RequestVoteResponse`.
    Vote,
    /// `AppendEntriesRequest`.
    AppendEntries,
    /// `AppendEntriesResponse`.
    AppendEntriesResponse,
    /// `TimeoutNowRequest`.
    TimeoutNow,
    /// `CompareHashRequest`.
    CompareHash,
    /// `CompareHashResponse`.
    Compared,
    /// `InstallSnapshotRequest`.
    InstallSnapshot,
    /// `InstallSnapshotResponse`.
    InstallSnapshotResponse,
    /// `AnnounceAddressesRequest`.
    AnnounceAddresses,
}

/// A message from the member `from` to the member `to`.
pub fn peer_message(kind: PeerMessageKind, from: MemberId, to: MemberId, bytes: Bytes) -> Option<NodeInput> {
    let message = match kind {
        PeerMessageKind::RequestVote => {
            let request = v1::RequestVoteRequest::decode(bytes).ok()?;
            wire::request_vote_from_wire(from, to, &request).ok()?
        }
        PeerMessageKind::Vote => {
            let response = v1::RequestVoteResponse::decode(bytes).ok()?;
            wire::vote_from_wire(from, to, &response).ok()?
        }
        PeerMessageKind::AppendEntries => {
            let request = v1::AppendEntriesRequest::decode(bytes).ok()?;
            wire::append_entries_from_wire(from, to, request).ok()?
        }
        PeerMessageKind::AppendEntriesResponse => {
            let response = v1::AppendEntriesResponse::decode(bytes).ok()?;
            wire::append_response_from_wire(from, to, response).ok()?
        }
        PeerMessageKind::TimeoutNow => {
            let request = v1::TimeoutNowRequest::decode(bytes).ok()?;
            wire::timeout_now_from_wire(from, to, &request).ok()?
        }
        PeerMessageKind::CompareHash => {
            let request = v1::CompareHashRequest::decode(bytes).ok()?;
            wire::compare_hash_from_wire(from, to, &request).ok()?
        }
        PeerMessageKind::Compared => {
            let response = v1::CompareHashResponse::decode(bytes).ok()?;
            wire::compared_from_wire(from, to, &response).ok()?
        }
        PeerMessageKind::InstallSnapshot => {
            let request = v1::InstallSnapshotRequest::decode(bytes).ok()?;
            let message = wire::install_snapshot_from_wire(from, to, request).ok()?;
            return Some(NodeInput::InstallSnapshot(message));
        }
        PeerMessageKind::InstallSnapshotResponse => {
            let response = v1::InstallSnapshotResponse::decode(bytes).ok()?;
            let message = wire::snapshot_response_from_wire(from, to, response).ok()?;
            return Some(NodeInput::InstallSnapshotResponse(message));
        }
        PeerMessageKind::AnnounceAddresses => {
            let request = v1::AnnounceAddressesRequest::decode(bytes).ok()?;
            let announced = wire::addresses_from_wire(request).ok()?;
            return Some(NodeInput::AddressesChanged {
                member: from,
                peer_address: announced.peer_address,
                client_address: announced.client_address,
            });
        }
    };
    Some(NodeInput::Message(message))
}

/// An encoded `AppendEntriesRequest` from the first member to the second.
pub fn append_entries_bytes(
    cluster: ClusterId,
    (from, to): (MemberId, MemberId),
    term: Term,
    level: FeatureLevel,
    append: ReplicaAppendEntries,
) -> Vec<u8> {
    let envelope = wire::RaftMessageEnvelope {
        cluster,
        from,
        to,
        term,
        level,
        wall_clock: None,
    };
    wire::append_entries_to_wire(envelope, append, &mut wire::CachingEntryEncoder::default()).encode_to_vec()
}

/// An `AppendEntriesRequest` to the member `own`, which belongs to no cluster yet.
pub fn invitation(own: MemberId, bytes: Bytes) -> Option<NodeInput> {
    let request = v1::AppendEntriesRequest::decode(bytes).ok()?;
    let cluster_id = header::inviting_cluster(request.header.as_ref(), own)?;
    let level = wire::level_from_wire(request.header.as_ref()).ok()?;
    let bootstrap = wire::members_from_wire(request.bootstrap).ok()?;
    Some(NodeInput::Invited {
        cluster_id,
        bootstrap,
        level,
    })
}

/// A `DownloadSnapshotRequest`: the snapshot and the first offset.
pub fn download_snapshot(bytes: Bytes) -> Option<(SnapshotId, u64)> {
    wire::download_from_wire(&v1::DownloadSnapshotRequest::decode(bytes).ok()?).ok()
}

/// A `ChangeMembershipRequest`.
pub fn change_membership(id: RequestId, bytes: Bytes) -> Option<MembershipChange> {
    let request = v1::ChangeMembershipRequest::decode(bytes).ok()?;
    wire::membership_change_from_wire(id, request).ok()
}

/// A `SubmitClientRequestRequest`.
pub fn operation(bytes: Bytes) -> Option<PlainOperation> {
    let request = v1::SubmitClientRequestRequest::decode(bytes).ok()?;
    operation::checked(
        request.operation,
        &request.client_id.as_str().into(),
        request.sequence,
        request.acknowledged_through,
    )
    .ok()
}

/// An `AppendRequest` of an anonymous client: its valid submissions, with IDs from `first_id` on.
pub fn append(first_id: RequestId, bytes: Bytes) -> Option<ProposalBatch> {
    let request = v1::AppendRequest::decode(bytes).ok()?;
    checks::request(&request).ok()?;
    let mut sender = SubmissionValidator::new(&request, None);
    let valid = request
        .submissions
        .into_iter()
        .filter_map(|submission| sender.checked(submission).ok());
    let proposals = valid
        .zip(first_id..)
        .map(|(proposal, id)| Proposal { id, ..proposal });
    Some(ProposalBatch {
        ..ProposalBatch::of(proposals)
    })
}

/// A `ReplicateLogResponse`.
pub fn from_replicator(bytes: Bytes) -> Option<NodeInput> {
    let message = FromReplicator::decode(v1::ReplicateLogResponse::decode(bytes).ok()?).ok()?;
    Some(NodeInput::Replicator(ReplicatorStreamEvent::Received(message)))
}

/// A `BootstrapRequest`.
pub fn bootstrap(bytes: Bytes) -> Option<(ClusterId, MemberId, Vec<RaftMember>)> {
    let request = v1::BootstrapRequest::decode(bytes).ok()?;
    let cluster = ClusterId::new(request.cluster_id)?;
    let to_member = MemberId::new(request.to_member)?;
    Some((cluster, to_member, wire::members_from_wire(request.members).ok()?))
}

/// A `NodeStatus`, as peers report it while the cluster forms.
pub fn peer_report(bytes: Bytes) -> Option<PeerBootstrapState> {
    wire::peer_report(v1::NodeStatus::decode(bytes).ok()?).ok()
}

/// The requests and responses of a `SubmitStream`, without the core between them.
#[derive(Debug)]
pub struct AppendStreamFuzzHarness {
    requests: AppendStreamParser,
    reorder: AppendResultReorderBuffer,
}

impl AppendStreamFuzzHarness {
    /// Starts with the first `SubmitStreamRequest`.
    pub fn begin(bytes: Bytes) -> Option<(Self, Vec<(u64, PlainOperation)>)> {
        let mut first = v1::SubmitStreamRequest::decode(bytes).ok()?;
        let mut stream = Self {
            requests: AppendStreamParser::begin(first.header.take()).ok()?,
            reorder: AppendResultReorderBuffer::default(),
        };
        let taken = stream.take(first);
        Some((stream, taken))
    }

    /// Takes a later request: its operations with their positions in the stream, up to the first invalid operation.
    pub fn request(&mut self, bytes: Bytes) -> Option<Vec<(u64, PlainOperation)>> {
        Some(self.take(v1::SubmitStreamRequest::decode(bytes).ok()?))
    }

    fn take(&mut self, request: v1::SubmitStreamRequest) -> Vec<(u64, PlainOperation)> {
        // Operations before an invalid operation remain valid.
        let first = self.requests.taken();
        let operations = self.requests.take(request).into_iter().flatten();
        (first..).zip(operations.map_while(Result::ok)).collect()
    }

    /// The operation at `position` is committed at this index. Returns the runs that the client receives now: first index and count.
    pub fn committed(&mut self, position: u64, operation_index: u64) -> Vec<(u64, u64)> {
        let result = Ok(CommittedProposal {
            operation_index: OperationIndex(operation_index),
            log_index: LogIndex(operation_index),
            term: Term(1),
            not_compared: false,
            time: UnixMicros(0),
        });
        let results = [result].into();
        self.reorder.insert(AppendStreamResults { position, results });
        let runs = self.reorder.take_ready().runs.into_iter();
        runs.map(|run| (run.first_index, run.count)).collect()
    }
}
