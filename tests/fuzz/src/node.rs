//! A node that gets arbitrary messages from other members, its replicator and clients. The headers of
//! messages are valid, as a message with an invalid header never reaches the node.
//!
//! The lower five bits of a chunk's kind select the event, and the next bit selects the other member that
//! sends it. 0x40 delays the work of the disk. The first byte of the input selects the number of voters, 1 to
//! 3; with 0x40 the node has `--retain-all`, and with 0x80 it belongs to no cluster.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use raftlog_application::RaftReplica;
use raftlog_application::entry::LogEntry;
use raftlog_archive::object::ArchivePosition;
use raftlog_archive::snapshot::NodeSnapshotMetadata;
use raftlog_core::{
    FilterLookupResult, InstallSnapshot, NodeConfig, NodeCore, NodeInput, NodeLimits, NodeOutput,
    PeerBootstrapState, Proposal, ProposalBatch, ReplicatorStreamEvent, SnapshotId, SnapshotPart,
    SnapshotPolicy, StateMachineQuery, SubjectLookupId, SubjectLookupResponse, ToReplicator,
};
use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex, Term};
use raftlog_model::member::RaftMember;
use raftlog_model::submission::running_hash;
use raftlog_proto::v1;
use raftlog_raft::RaftRole;
use raftlog_replicator::core::LogOperation;
use raftlog_server::fuzzing::{self, PeerMessageKind};
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend, DiskIoOp, DiskOpId};
use raftlog_time::{MonotonicTime, UnixMicros};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use crate::{FuzzInputChunk, chunks};

/// The kinds of chunks, by their lower five bits.
pub mod kind {
    /// `RequestVoteRequest`.
    pub const REQUEST_VOTE: u8 = 0;
    /// `RequestVoteResponse`.
    pub const VOTE: u8 = 1;
    /// `AppendEntriesRequest`.
    pub const APPEND_ENTRIES: u8 = 2;
    /// `AppendEntriesResponse`.
    pub const APPEND_ENTRIES_RESPONSE: u8 = 3;
    /// `TimeoutNowRequest`.
    pub const TIMEOUT_NOW: u8 = 4;
    /// `SubmitClientRequestRequest`.
    pub const SUBMIT: u8 = 5;
    /// `ReplicateLogResponse`.
    pub const REPLICATOR: u8 = 6;
    /// The replicator's stream opens, or with data closes.
    pub const REPLICATOR_STREAM: u8 = 7;
    /// `BootstrapRequest`.
    pub const BOOTSTRAP: u8 = 8;
    /// `NodeStatus` of a peer.
    pub const PEER_REPORT: u8 = 9;
    /// OpenSession, or with data a transfer of leadership to the member with this number.
    pub const SESSION_OR_TRANSFER: u8 = 10;
    /// A client queries the executor.
    pub const QUERY: u8 = 11;
    /// A stream to another member broke.
    pub const STREAM_BROKEN: u8 = 12;
    /// Time passes until the deadline.
    pub const DEADLINE: u8 = 13;
    /// `InstallSnapshotRequest`.
    pub const INSTALL_SNAPSHOT: u8 = 14;
    /// `InstallSnapshotResponse`. Without 0x80 it refers to the snapshot that was offered last, whose CRC a
    /// fuzzer cannot guess.
    pub const INSTALL_SNAPSHOT_RESPONSE: u8 = 15;
    /// A complete snapshot after the end of the log, with valid CRCs. The first byte is its distance from the
    /// end, and the rest is the replicator's state. With 0x80 the rest is all of its data, without the
    /// replicated state.
    pub const SNAPSHOT: u8 = 16;
    /// An `LogEntry` from the leader, whose position is changed to follow the log. All entries before it are
    /// committed. With 0x80 it has the encoding of the disk, and is sent in `packed_entries`.
    pub const NEXT_ENTRY: u8 = 17;
    /// `ChangeMembershipRequest`.
    pub const CHANGE_MEMBERSHIP: u8 = 18;
    /// `AppendEntriesRequest` to a node that belongs to no cluster.
    pub const INVITATION: u8 = 19;
    /// A voter reports that its configuration, with the version in these bytes (little-endian), does not list
    /// this node.
    pub const REMOVED: u8 = 20;
    /// The replicator has executed all committed operations, and sends a snapshot with this data if the node
    /// has requested it.
    pub const REPLICATOR_SNAPSHOT: u8 = 21;
    /// The stream that sends a snapshot to another member breaks.
    pub const SNAPSHOT_STREAM_BROKEN: u8 = 22;
    /// The stream of a client ends.
    pub const STREAM_CLOSED: u8 = 23;
    /// The process is killed and started again.
    pub const RESTART: u8 = 24;
    /// `CompareHashRequest`.
    pub const COMPARE_HASH: u8 = 25;
    /// `CompareHashResponse`.
    pub const COMPARED: u8 = 26;
    /// An operator requests a snapshot, within as many milliseconds as the first byte says.
    pub const TAKE_SNAPSHOT: u8 = 27;
    /// `DownloadSnapshotRequest`.
    pub const DOWNLOAD_SNAPSHOT: u8 = 28;
    /// `AnnounceAddressesRequest`.
    pub const ANNOUNCE_ADDRESSES: u8 = 29;
    /// `AppendRequest`, or with 0x80 the `LookUpSubjectsResponse` to the last lookup.
    pub const APPEND: u8 = 30;
    /// As many milliseconds pass as the first byte says. With 0x80 the wall clock is set instead, to these bytes
    /// (little-endian).
    pub const TIME: u8 = 31;
}

const VOLUME_BYTES: u64 = 16 << 20;
const MEMBER_ME: u32 = 1;
const CLIENT_STREAM: u64 = 1;

/// A node, its disk, and the disk's pending work.
struct NodeFuzzHarness {
    node: NodeCore,
    disk: MemoryDisk,
    disk_queue: VecDeque<(DiskOpId, DiskIoOp)>,
    now: MonotonicTime,
    next_id: u64,
    /// The snapshot that the node requested last from its replicator.
    snapshot_request: Option<u64>,
    /// The snapshot that the node offered last to another member.
    offered: Option<SnapshotId>,
    /// The last lookup of subjects.
    lookup: SubjectLookupId,
    retain_all: bool,
    /// The node has stopped because of a fatal error.
    stopped: bool,
}

/// The entry point of this fuzz target.
pub fn node(data: &[u8]) {
    run(data);
}

/// Returns the node after a last restart.
pub(crate) fn run(data: &[u8]) -> Option<NodeCore> {
    let (first, rest) = data.split_first()?;
    let mut fixture = NodeFuzzHarness::start(u32::from(first % 3) + 1, first & 0x80 == 0, first & 0x40 != 0)?;
    for chunk in chunks(rest) {
        fixture.handle(&chunk);
        fixture.handle_outputs(chunk.kind & 0x40 == 0);
    }
    fixture.handle_outputs(true);
    fixture.restart();
    Some(fixture.node)
}

/// The field `packed_entries`.
pub(crate) fn packed(entries: &[LogEntry]) -> Bytes {
    let mut packed = Vec::new();
    for entry in entries {
        let mut encoded = Vec::new();
        entry.encode(&mut encoded);
        packed.extend(
            u32::try_from(encoded.len())
                .expect("an entry is bounded")
                .to_le_bytes(),
        );
        packed.extend(encoded);
    }
    packed.into()
}

fn id(node: u32) -> MemberId {
    MemberId::new(u64::from(node) + 100).expect("it is not 0")
}

/// The node's own member ID, which is the same in every run because of the fixed seed.
pub fn own_id() -> u64 {
    NodeFuzzHarness::start(1, false, false).map_or(0, |fixture| fixture.node.member_id().get())
}

fn address(node: u32) -> String {
    format!("node{node}:5001")
}

fn config(retain_all: bool) -> NodeConfig {
    NodeConfig {
        node: MEMBER_ME,
        peer_address: address(MEMBER_ME),
        client_address: address(MEMBER_ME),
        initial_peers: BTreeMap::new(),
        formation_wait: Duration::ZERO,
        was_removed: false,
        election_timeout_min: Duration::from_millis(1_500),
        election_timeout_max: Duration::from_secs(3),
        heartbeat_interval: Duration::from_secs(1),
        snapshots: SnapshotPolicy {
            every_operations: 2,
            every_bytes: None,
        },
        lease_reads: true,
        supports: FeatureLevelRange::default(),
        bootstrap_wait: Duration::ZERO,
        expiry: raftlog_core::ExpiryPolicy::default(),
        retain_all,
        limits: NodeLimits {
            subjects_max: 2,
            comparisons_max: 2,
            ..NodeLimits::default()
        },
    }
}

impl NodeFuzzHarness {
    /// Starts a node; with `formed`, in a cluster with this many voters.
    fn start(voters: u32, formed: bool, retain_all: bool) -> Option<Self> {
        let now = MonotonicTime(1_000_000);
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let node = NodeCore::open(config(retain_all), &mut disk, now, ChaCha8Rng::seed_from_u64(1)).ok()?;
        let mut fixture = Self {
            node,
            disk,
            disk_queue: VecDeque::new(),
            now,
            next_id: 0,
            snapshot_request: None,
            offered: None,
            lookup: 0,
            retain_all,
            stopped: false,
        };
        if formed {
            let me = fixture.node.member_id();
            let member = |node| RaftMember {
                id: if node == MEMBER_ME { me } else { id(node) },
                node,
                peer_address: address(node),
                client_address: address(node),
                voter: true,
            };
            let bootstrap = NodeInput::Bootstrap {
                id: 0,
                cluster_id: ClusterId::new(9)?,
                to_member: me,
                members: (1..=voters).map(member).collect(),
            };
            fixture.node.handle(now, bootstrap);
            fixture.handle_outputs(true);
        }
        Some(fixture)
    }

    fn handle(&mut self, chunk: &FuzzInputChunk) {
        match chunk.kind & 0x1f {
            kind::DEADLINE => {
                self.now = self
                    .now
                    .max(self.node.deadline().min(self.now + Duration::from_secs(60)));
                self.node.handle(self.now, NodeInput::Tick);
            }
            kind::SNAPSHOT => self.receive_snapshot(chunk),
            kind::REPLICATOR_SNAPSHOT => self.replicator_snapshot(&chunk.bytes),
            kind::RESTART => self.restart(),
            kind::TIME if chunk.kind & 0x80 == 0 => {
                self.now = self.now + Duration::from_millis(u64::from(first_byte(chunk)));
                self.node.handle(self.now, NodeInput::Tick);
            }
            _ => {
                if let Some(input) = self.input(chunk) {
                    self.node.handle(self.now, input);
                }
            }
        }
    }

    fn input(&mut self, chunk: &FuzzInputChunk) -> Option<NodeInput> {
        let from = sender(chunk);
        let bytes = chunk.bytes.clone();
        // Each submission of a request has an ID.
        self.next_id += raftlog_proto::SUBMISSIONS_MAX as u64;
        let id = self.next_id;
        Some(match chunk.kind & 0x1f {
            kind::REQUEST_VOTE => self.message(PeerMessageKind::RequestVote, from, bytes)?,
            kind::VOTE => self.message(PeerMessageKind::Vote, from, bytes)?,
            kind::APPEND_ENTRIES => self.message(PeerMessageKind::AppendEntries, from, bytes)?,
            kind::APPEND_ENTRIES_RESPONSE => {
                self.message(PeerMessageKind::AppendEntriesResponse, from, bytes)?
            }
            kind::TIMEOUT_NOW => self.message(PeerMessageKind::TimeoutNow, from, bytes)?,
            kind::SUBMIT => {
                let proposal = Proposal::plain(id, fuzzing::operation(bytes)?);
                let stream = (chunk.kind & 0x80 != 0).then_some(CLIENT_STREAM);
                NodeInput::Submit(ProposalBatch {
                    stream,
                    ..ProposalBatch::of([proposal])
                })
            }
            kind::APPEND if chunk.kind & 0x80 == 0 => NodeInput::Submit(fuzzing::append(id, bytes)?),
            kind::APPEND => NodeInput::SubjectsFound {
                id: self.lookup,
                found: v1::LookUpSubjectsResponse::decode(bytes)
                    .ok()
                    .map(|response| SubjectLookupResponse {
                        last_indexes: response.last_indexes.into_iter().map(OperationIndex).collect(),
                        first_index: OperationIndex(response.first_index),
                        searched_through: OperationIndex(response.searched_through),
                        expired_through: response.expired_through.into_iter().map(OperationIndex).collect(),
                        filters: response.filters.into_iter().map(filter_result).collect(),
                    }),
            },
            kind::TIME => NodeInput::WallClock(UnixMicros(number(&bytes))),
            kind::REPLICATOR => fuzzing::from_replicator(bytes)?,
            kind::REPLICATOR_STREAM if bytes.is_empty() => {
                NodeInput::Replicator(ReplicatorStreamEvent::Opened)
            }
            kind::REPLICATOR_STREAM => NodeInput::Replicator(ReplicatorStreamEvent::Closed),
            kind::BOOTSTRAP => {
                let (cluster_id, to_member, members) = fuzzing::bootstrap(bytes)?;
                NodeInput::Bootstrap {
                    id,
                    cluster_id,
                    to_member,
                    members,
                }
            }
            kind::PEER_REPORT => {
                let report = fuzzing::peer_report(bytes).unwrap_or(PeerBootstrapState::Unreachable);
                NodeInput::PeerReport { node: 2, report }
            }
            kind::SESSION_OR_TRANSFER if bytes.is_empty() => {
                NodeInput::Submit(ProposalBatch::of([Proposal::open_session(id)]))
            }
            kind::SESSION_OR_TRANSFER => {
                let target = Some(u32::from(first_byte(chunk))).filter(|&target| target > 0);
                NodeInput::TransferLeadership { id, target }
            }
            kind::QUERY => NodeInput::Query(StateMachineQuery {
                id,
                query: bytes,
                allow_stale: chunk.kind & 0x80 != 0,
                until: self.now + Duration::from_secs(1),
            }),
            kind::STREAM_BROKEN => NodeInput::PeerStreamBroken(from),
            kind::COMPARE_HASH => self.message(PeerMessageKind::CompareHash, from, bytes)?,
            kind::COMPARED => self.message(PeerMessageKind::Compared, from, bytes)?,
            kind::ANNOUNCE_ADDRESSES => self.message(PeerMessageKind::AnnounceAddresses, from, bytes)?,
            kind::TAKE_SNAPSHOT => {
                let within = Duration::from_millis(u64::from(first_byte(chunk)));
                NodeInput::TakeSnapshot { id, within }
            }
            kind::DOWNLOAD_SNAPSHOT => {
                let (snapshot, offset) = fuzzing::download_snapshot(bytes)?;
                NodeInput::ReadSnapshot { id, snapshot, offset }
            }
            kind::INSTALL_SNAPSHOT => self.message(PeerMessageKind::InstallSnapshot, from, bytes)?,
            kind::INSTALL_SNAPSHOT_RESPONSE => self.message(
                PeerMessageKind::InstallSnapshotResponse,
                from,
                self.about_offered(chunk)?,
            )?,
            kind::NEXT_ENTRY if chunk.kind & 0x80 != 0 => self.message(
                PeerMessageKind::AppendEntries,
                from,
                self.next_packed_entry_request(bytes)?,
            )?,
            kind::NEXT_ENTRY => self.message(
                PeerMessageKind::AppendEntries,
                from,
                self.next_entry_request(bytes)?,
            )?,
            kind::CHANGE_MEMBERSHIP => NodeInput::ChangeMembership(fuzzing::change_membership(id, bytes)?),
            kind::INVITATION => fuzzing::invitation(self.node.member_id(), bytes)?,
            kind::REMOVED => NodeInput::Removed {
                version: LogIndex(number(&bytes)),
            },
            kind::SNAPSHOT_STREAM_BROKEN => NodeInput::SnapshotStreamBroken(from),
            kind::STREAM_CLOSED => NodeInput::StreamClosed(CLIENT_STREAM),
            _ => return None,
        })
    }

    fn message(&self, kind: PeerMessageKind, from: MemberId, bytes: Bytes) -> Option<NodeInput> {
        // A node that belongs to no cluster rejects every header.
        self.node.cluster_id()?;
        fuzzing::peer_message(kind, from, self.node.member_id(), bytes)
    }

    fn about_offered(&self, chunk: &FuzzInputChunk) -> Option<Bytes> {
        let mut response = v1::InstallSnapshotResponse::decode(chunk.bytes.clone()).ok()?;
        if let Some(offered) = self.offered.filter(|_| chunk.kind & 0x80 == 0) {
            response.last_log_index = offered.index.0;
            response.crc = offered.crc;
        }
        Some(response.encode_to_vec().into())
    }

    /// A term that another member may lead.
    fn leaders_term(&self, raft: &RaftReplica) -> u64 {
        let more = u64::from(raft.role() == RaftRole::Leader);
        raft.term().saturating_add(more).max(Term(1)).0
    }

    /// An `AppendEntriesRequest` with an entry that follows the log.
    fn next_entry_request(&self, entry: Bytes) -> Option<Bytes> {
        use v1::entry::Kind;
        let raft = self.node.raft()?;
        let last = raft.log().last();
        let replicated_state = raft.log().replicated_state();
        let term = self.leaders_term(raft);
        let log_index = last.index.checked_add(1)?;
        let mut entry = v1::Entry {
            log_index: log_index.0,
            term,
            operation_index: replicated_state.operation_index.0,
            running_hash: replicated_state.running_hash,
            ..v1::Entry::decode(entry).ok()?
        };
        match entry.kind.as_mut()? {
            Kind::Operation(operation) => {
                entry.operation_index = replicated_state.operation_index.checked_add(1)?.0;
                let index = OperationIndex(entry.operation_index);
                entry.running_hash =
                    running_hash(replicated_state.running_hash, index, Term(term), &operation.data);
            }
            Kind::Configuration(configuration) | Kind::JointConfiguration(configuration) => {
                configuration.version = log_index.0;
            }
            Kind::Recovered(recovered) => recovered.configuration.as_mut()?.version = log_index.0,
            _ => {}
        }
        let request = v1::AppendEntriesRequest {
            entries: vec![entry],
            ..self.heartbeat(raft)
        };
        Some(request.encode_to_vec().into())
    }

    fn next_packed_entry_request(&self, entry: Bytes) -> Option<Bytes> {
        let raft = self.node.raft()?;
        let payload = LogEntry::decode(entry).ok()?.payload;
        let log_index = raft.log().last().index.checked_add(1)?;
        let term = Term(self.leaders_term(raft));
        let entry = raft.log().replicated_state().next_entry(log_index, term, payload);
        let request = v1::AppendEntriesRequest {
            packed_entries: packed(&[entry]),
            ..self.heartbeat(raft)
        };
        Some(request.encode_to_vec().into())
    }

    /// An `AppendEntriesRequest` without entries that commits the whole log.
    fn heartbeat(&self, raft: &RaftReplica) -> v1::AppendEntriesRequest {
        let last = raft.log().last();
        v1::AppendEntriesRequest {
            term: self.leaders_term(raft),
            previous_log_index: last.index.0,
            previous_log_term: last.term.0,
            commit_log_index: last.index.0,
            round: last.index.0.saturating_add(1),
            ..Default::default()
        }
    }

    /// Offers and sends a leader's snapshot to the node.
    fn receive_snapshot(&mut self, chunk: &FuzzInputChunk) {
        let from = sender(chunk);
        for request in self.snapshot(chunk).into_iter().flatten() {
            let bytes = request.encode_to_vec().into();
            if let Some(input) = self.message(PeerMessageKind::InstallSnapshot, from, bytes) {
                self.node.handle(self.now, input);
                self.handle_outputs(chunk.kind & 0x40 == 0);
            }
        }
    }

    fn snapshot(&self, chunk: &FuzzInputChunk) -> Option<[v1::InstallSnapshotRequest; 2]> {
        use v1::install_snapshot_request::Part;
        let raft = self.node.raft()?;
        let term = self.leaders_term(raft);
        let ahead = u64::from(first_byte(chunk));
        let state = chunk.bytes.slice(1.min(chunk.bytes.len())..);
        let index = raft.log().last().index.checked_add(ahead)?;
        let mut replicated_state = raft.log().replicated_state().clone();
        replicated_state.operation_index = replicated_state.operation_index.checked_add(ahead)?;
        let mut data = state.to_vec();
        if chunk.kind & 0x80 == 0 {
            replicated_state.encode(&mut data);
        }
        let state_bytes = if chunk.kind & 0x80 == 0 { state.len() } else { 0 };
        let state_bytes = u64::try_from(state_bytes).ok()?;
        let metadata = NodeSnapshotMetadata {
            position: ArchivePosition {
                index: replicated_state.operation_index.0,
                running_hash: replicated_state.running_hash,
                attributes_hash: replicated_state.attributes_hash,
            },
            term,
            state_bytes,
            cluster: self.node.cluster_id()?.get(),
            member: sender(chunk).get(),
        };
        let crc = crc32fast::hash(&data);
        let request = |part| v1::InstallSnapshotRequest {
            term,
            part: Some(part),
            ..Default::default()
        };
        let offer = request(Part::Offer(v1::SnapshotManifest {
            last_log_index: index.0,
            last_log_term: term,
            metadata: metadata.encode(),
            bytes: u64::try_from(data.len()).ok()?,
            crc,
        }));
        let piece = request(Part::Data(v1::SnapshotPart {
            last_log_index: index.0,
            crc,
            offset: 0,
            data: data.into(),
        }));
        Some([offer, piece])
    }

    fn replicator_snapshot(&mut self, state: &Bytes) {
        for message in self.snapshot_of_replicator(state).into_iter().flatten() {
            let message = Some(message);
            let bytes = v1::ReplicateLogResponse { message }.encode_to_vec();
            if let Some(input) = fuzzing::from_replicator(bytes.into()) {
                self.node.handle(self.now, input);
                self.handle_outputs(true);
            }
        }
    }

    /// The replicator's progress, and its snapshot if it was requested.
    fn snapshot_of_replicator(&self, state: &Bytes) -> Option<Vec<v1::replicate_log_response::Message>> {
        use v1::replicate_log_response::Message;
        let raft = self.node.raft()?;
        let log = raft.log();
        let index = log.operation_index_at(raft.commit().min(raft.persisted_index()));
        let mut messages = vec![Message::Progress(v1::Progress {
            last_index: index.0,
            commit_index: index.0,
            executed_index: index.0,
            durable_executed_index: index.0,
            leading_term: raft.executes_in().unwrap_or(Term(0)).0,
            ..Default::default()
        })];
        let at = log.log_index_of(index);
        if let (Some(id), Some(at)) = (self.snapshot_request, at) {
            let mut operations = Vec::new();
            LogOperation::extend_from(&mut operations, &log.entry(at)?.operations());
            let place = operations.last()?.position().into();
            messages.push(Message::Snapshot(v1::SnapshotChunk {
                id,
                snapshot: Some(v1::Snapshot {
                    place: Some(place),
                    size: u64::try_from(state.len()).ok()?,
                }),
                offset: 0,
                data: state.clone(),
            }));
        }
        Some(messages)
    }

    /// Carries out the outputs of the node; without `disk`, the disk does nothing.
    fn handle_outputs(&mut self, disk: bool) {
        loop {
            for output in self.node.outputs(self.now) {
                match output {
                    NodeOutput::Disk(id, op) => self.disk_queue.push_back((id, op)),
                    NodeOutput::Replicator(ToReplicator::TakeSnapshot { id }) => {
                        self.snapshot_request = Some(id)
                    }
                    NodeOutput::InstallSnapshot(InstallSnapshot {
                        part: SnapshotPart::Offer(manifest),
                        ..
                    }) => self.offered = Some(SnapshotId::of(&manifest)),
                    NodeOutput::LookUpSubjects { id, .. } => self.lookup = id,
                    NodeOutput::Stop(_) => self.stopped = true,
                    _ => {}
                }
            }
            let Some((id, op)) = (if disk { self.disk_queue.pop_front() } else { None }) else {
                break;
            };
            let result = self.disk.execute(&op);
            self.node.handle(self.now, NodeInput::Disk(id, result));
        }
        let _ = self.node.status(self.now);
    }

    /// Restarts the node. It must be able to read everything that it has written, unless it has stopped.
    fn restart(&mut self) {
        self.disk_queue.clear();
        match NodeCore::open(
            config(self.retain_all),
            &mut self.disk,
            self.now,
            ChaCha8Rng::seed_from_u64(2),
        ) {
            Ok(opened) => self.node = opened,
            Err(error) => assert!(self.stopped, "a node can open its own directory again: {error}"),
        }
    }
}

fn filter_result(searched: v1::SearchedFilter) -> FilterLookupResult {
    FilterLookupResult {
        first_index: OperationIndex(searched.first_index),
        searched_through: OperationIndex(searched.searched_through),
        match_subject: searched.match_subject,
        expired_through: OperationIndex(searched.expired_through),
    }
}

fn sender(chunk: &FuzzInputChunk) -> MemberId {
    id(2 + u32::from(chunk.kind >> 5 & 1))
}

fn number(bytes: &Bytes) -> u64 {
    let mut number = [0; 8];
    for (to, from) in number.iter_mut().zip(bytes) {
        *to = *from;
    }
    u64::from_le_bytes(number)
}

fn first_byte(chunk: &FuzzInputChunk) -> u8 {
    chunk.bytes.first().copied().unwrap_or_default()
}
