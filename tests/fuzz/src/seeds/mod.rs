//! The seeds of the fuzzers: valid inputs, made from the binaries' own messages. `tests/fuzz/run seeds` writes them
//! to `tests/fuzz/corpus`.

mod level_3;
mod level_4;
mod level_5;

use std::path::Path;

use prost::Message as _;
use raftlog_application::entry::{LogEntry, Payload};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_history::OperationRecord;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex, Term};
use raftlog_model::member::RaftMember;
use raftlog_proto::v1;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_raft::durability::HardState;
use raftlog_raft::membership::{MembershipConfig, OldVoter};
use raftlog_replicate_log::{PackedOperations, ToReplicator};
use raftlog_replicator::core::LogOperation;
use raftlog_storage::WalRecord;
use raftlog_storage::identity::{DataDirectoryIdentity, ServerBinaryKind};

use crate::{FuzzInputChunk, input, node, replicator, schedule, wal};

/// The environment variable that gives a directory: a target that is started with it writes its seeds there, and
/// exits.
const DIRECTORY: &str = "RAFT_FUZZ_SEEDS";

/// Writes the seeds of a target, and exits, if the environment asks for it.
///
/// # Panics
/// If a seed cannot be written.
pub fn write_if_requested(target: &str) {
    let Some(directory) = std::env::var_os(DIRECTORY) else {
        return;
    };
    for (_, name, input) in seeds().into_iter().filter(|(of, ..)| *of == target) {
        let file = Path::new(&directory).join(name);
        std::fs::write(&file, input)
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", file.display()));
    }
    std::process::exit(0);
}

/// The seeds of every target: target, name, input.
fn seeds() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    let mut seeds = vec![
        ("identity", "node", identity()),
        ("checkpoint", "unchanged", vec![0; 160]),
        ("wal", "records", wal_payloads()),
        ("wal", "segments", wal_segments()),
        ("replicator", "story", replicator_seed()),
        ("replicator", "restored", replicator_restored()),
        ("replicator", "on-leader", replicator_on_leader()),
        ("node", "follower", node_follower()),
        ("node", "leader", node_leader()),
        ("node", "alone", node_alone()),
        ("node", "unformed", node_unformed()),
        ("node", "invited", node_invited()),
        ("node", "members", node_members()),
        ("node", "snapshots", node_snapshots()),
        ("node", "installing", node_installing()),
        ("snapshots", "whole", snapshot_files()),
        ("stream", "story", stream_seed()),
    ];
    seeds.extend(entries());
    seeds.extend(level_3::seeds());
    seeds.extend(level_4::seeds());
    seeds.extend(level_5::seeds());
    seeds.extend(schedule::SEEDS.map(|(name, text)| ("schedule", name, text.as_bytes().to_vec())));
    seeds
}

fn id(node: u64) -> MemberId {
    MemberId::new(node + 100).expect("it is not 0")
}

fn member(node: u32) -> RaftMember {
    RaftMember {
        id: id(node.into()),
        node,
        peer_address: format!("node{node}:5001"),
        client_address: format!("node{node}:5001"),
        voter: true,
    }
}

fn identity() -> Vec<u8> {
    let identity = DataDirectoryIdentity {
        cluster: ClusterId::new(9),
        formed: true,
        bootstrap: vec![member(1), member(2)],
        paired: MemberId::new(3),
        ..DataDirectoryIdentity::new(ServerBinaryKind::Node, 1, id(1))
    };
    let text = identity.to_string();
    let (covered, _) = text.rsplit_once("crc = ").unwrap_or((&text, ""));
    covered.as_bytes().to_vec()
}

/// An entry of each kind, as a leader of term 1 appends them.
fn log() -> Vec<LogEntry> {
    log_and_replicated_state().0
}

fn log_and_replicated_state() -> (Vec<LogEntry>, ReplicatedState) {
    let mut replicated_state = ReplicatedState::new(MembershipConfig::new(LogIndex(0), vec![member(1)]));
    let operation = raftlog_application::entry::PlainOperation {
        data: "operation-1".into(),
        session: Some(raftlog_model::submission::ClientSessionSequence {
            client_id: "client".into(),
            sequence: 1,
            acknowledged_through: 0,
        }),
    };
    let payloads = [
        Payload::Noop,
        Payload::Operation(operation),
        Payload::SessionOpened,
        Payload::ExecutionProgress {
            executed_through: OperationIndex(1),
        },
        Payload::Configuration(MembershipConfig::new(LogIndex(1), vec![member(1), member(2)])),
        Payload::Configuration(joint()),
    ];
    let mut entries = Vec::new();
    for (log_index, payload) in (1..).zip(payloads) {
        let entry = replicated_state.next_entry(LogIndex(log_index), Term(1), payload);
        replicated_state.apply(&entry);
        entries.push(entry);
    }
    (entries, replicated_state)
}

/// Member 2 replaces member 1.
fn joint() -> MembershipConfig {
    let old = OldVoter {
        id: id(1),
        leaves: true,
    };
    let leaving = RaftMember {
        voter: false,
        ..member(1)
    };
    MembershipConfig::joint(LogIndex(6), vec![leaving, member(2)], vec![old])
        .expect("a leaving voter is a member without a vote")
}

fn encoded(entry: &LogEntry) -> Vec<u8> {
    let mut bytes = Vec::new();
    entry.encode(&mut bytes);
    bytes
}

fn entries() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    let names = [
        "noop",
        "operation",
        "session",
        "progress",
        "configuration",
        "joint",
    ];
    let mut seeds: Vec<_> = names
        .into_iter()
        .zip(log())
        .map(|(name, entry)| ("entry", name, encoded(&entry)))
        .collect();
    seeds.push(("entry", "hard-state", hard_state()));
    let mut replicated_state = Vec::new();
    log_and_replicated_state().1.encode(&mut replicated_state);
    seeds.push(("entry", "replicated-state", replicated_state));
    let mut operation = Vec::new();
    OperationRecord(first_operation()).encode(&mut operation);
    seeds.push(("entry", "replicated", operation));
    seeds
}

fn hard_state() -> Vec<u8> {
    let state = HardState {
        term: Term(3),
        voted_for: Some(id(2)),
        commit: LogIndex(1),
        ..HardState::default()
    };
    let mut bytes = Vec::new();
    state.encode(&mut bytes);
    bytes
}

fn first_operation() -> LogOperation {
    LogOperation {
        index: OperationIndex(1),
        term: Term(1),
        running_hash: raftlog_model::submission::running_hash(0, OperationIndex(1), Term(1), b"operation-1"),
        data: "operation-1".into(),
        attributes: None,
        is_erased: false,
        expired_operations: 0,
    }
}

/// A batch of the log, in the format that the documentation of the log describes.
fn wal_batch(entries: &[LogEntry]) -> Vec<u8> {
    let item = |kind: u8, numbers: &[u64], bytes: &[u8]| {
        let mut item = vec![kind];
        numbers
            .iter()
            .for_each(|number| item.extend_from_slice(&number.to_le_bytes()));
        item.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or_default().to_le_bytes());
        item.extend_from_slice(bytes);
        item
    };
    let mut batch = item(1, &[], &hard_state());
    for entry in entries {
        batch.extend(item(3, &[entry.log_index.0], &encoded(entry)));
    }
    batch
}

fn wal_payloads() -> Vec<u8> {
    let mut truncation = vec![2];
    truncation.extend_from_slice(&4_u64.to_le_bytes());
    input(&[
        FuzzInputChunk::new(4, wal_batch(&log())),
        FuzzInputChunk::new(4, truncation),
    ])
}

fn wal_segments() -> Vec<u8> {
    let segment = raftlog_storage::fuzzing::segment(wal::OWNER, &[wal_batch(&log()).into()]);
    input(&[FuzzInputChunk::new(0, segment)])
}

fn encode_replicate_request(message: v1::replicate_log_request::Message) -> Vec<u8> {
    let message = Some(message);
    v1::ReplicateLogRequest { message }.encode_to_vec()
}

/// The start of an input for a follower whose replicator has a cap. Without one, it would copy the history before it installs a snapshot.
fn capped_follower() -> Vec<u8> {
    let position = v1::ReplicateLogResponse {
        message: Some(v1::replicate_log_response::Message::Position(v1::Position {
            cap: Some(v1::RetentionCap::default()),
            ..Default::default()
        })),
    };
    let mut data = vec![2];
    data.extend(input(&[
        FuzzInputChunk::new(node::kind::REPLICATOR_STREAM, ""),
        FuzzInputChunk::new(node::kind::REPLICATOR, position.encode_to_vec()),
        FuzzInputChunk::new(node::kind::REPLICATOR_STREAM, "closed"),
    ]));
    data
}

fn node_hello() -> Vec<u8> {
    encode_replicate_request(Message::Hello(v1::NodeHello {
        cluster_id: 9,
        member_id: 101,
        node: 1,
        log_start: None,
        parent: Some(v1::Parent {
            cluster_id: 8,
            index: 1,
            running_hash: 0,
        }),
    }))
}

fn start(action: v1::start::Action, commit_index: u64) -> Vec<u8> {
    let action = Some(action);
    encode_replicate_request(Message::Start(v1::Start {
        action,
        commit_index,
        attributes_from: 0,
        snapshot_follows: false,
        new_member_after: 0,
    }))
}

/// A request with the operations of these entries, from the index `first` on.
fn feed(entries: &[LogEntry], first: u64) -> FuzzInputChunk {
    let feed = ToReplicator::Feed(PackedOperations::new(
        entries.iter().map(LogEntry::operations),
        OperationIndex(first),
    ));
    FuzzInputChunk::new(replicator::kind::REQUEST, feed.encode().encode_to_vec())
}

fn replicator_seed() -> Vec<u8> {
    use replicator::kind;
    let operation = raftlog_application::entry::PlainOperation {
        data: first_operation().data,
        session: None,
    };
    let entry = ReplicatedState::default().next_entry(LogIndex(1), Term(1), Payload::Operation(operation));
    let read_index = encode_replicate_request(Message::ReadIndex(v1::ReadIndexAnswer {
        id: 5,
        index: 2,
        refused: false,
    }));
    input(&[
        FuzzInputChunk::new(kind::OPENED, node_hello()),
        FuzzInputChunk::new(kind::REQUEST, start(v1::start::Action::ResumeFrom(1), 0)),
        feed(&[entry], 1),
        FuzzInputChunk::new(kind::NEXT_OPERATION, "operation-2"),
        FuzzInputChunk::new(kind::READ_INDEX, ""),
        FuzzInputChunk::new(kind::REQUEST, read_index),
        FuzzInputChunk::new(kind::FETCH, vec![1, 2, 255]),
        FuzzInputChunk::new(kind::WAKE, ""),
        FuzzInputChunk::new(kind::REOPEN, ""),
        FuzzInputChunk::new(kind::OPENED, node_hello()),
        FuzzInputChunk::new(kind::REQUEST, start(v1::start::Action::ResumeFrom(3), 2)),
        FuzzInputChunk::new(kind::CLOSED, ""),
    ])
}

/// The node leads, marks executed operations, loses leadership, and leads again.
fn replicator_on_leader() -> Vec<u8> {
    use replicator::kind;
    let leading = |leads, term, execute_after| {
        encode_replicate_request(Message::Leading(v1::Leading {
            leads,
            term,
            execute_after,
        }))
    };
    input(&[
        FuzzInputChunk::new(kind::REOPEN_ON_LEADER, ""),
        FuzzInputChunk::new(kind::OPENED, node_hello()),
        FuzzInputChunk::new(kind::REQUEST, start(v1::start::Action::ResumeFrom(1), 0)),
        FuzzInputChunk::new(kind::NEXT_OPERATION, "operation-1"),
        FuzzInputChunk::new(kind::NEXT_OPERATION, "operation-2"),
        FuzzInputChunk::new(kind::REQUEST, leading(true, 3, 0)),
        FuzzInputChunk::new(kind::NEXT_OPERATION, "operation-3"),
        FuzzInputChunk::new(kind::WAKE, ""),
        FuzzInputChunk::new(kind::REQUEST, leading(true, 3, 2)),
        FuzzInputChunk::new(kind::NEXT_OPERATION | 0x40, "operation-4"),
        FuzzInputChunk::new(kind::REQUEST, leading(false, 0, 2)),
        FuzzInputChunk::new(kind::REQUEST, leading(true, 5, 2)),
        FuzzInputChunk::new(kind::WAKE, ""),
        FuzzInputChunk::new(kind::REOPEN_ON_LEADER, ""),
        FuzzInputChunk::new(kind::OPENED, node_hello()),
        FuzzInputChunk::new(kind::REQUEST, leading(true, 7, 3)),
    ])
}

/// The replicator restores a snapshot, continues after it, and takes another snapshot, which the node keeps.
fn replicator_restored() -> Vec<u8> {
    use replicator::kind;
    // The state of the executor `log`.
    let state = vec![1, 1];
    let snapshot = v1::Snapshot {
        place: Some(v1::Place {
            index: 40,
            term: 2,
            running_hash: 7,
            attributes_hash: 0,
        }),
        size: 2,
    };
    let piece = encode_replicate_request(Message::Restore(v1::SnapshotChunk {
        data: state.into(),
        ..Default::default()
    }));
    input(&[
        FuzzInputChunk::new(kind::OPENED, node_hello()),
        FuzzInputChunk::new(kind::REQUEST, start(v1::start::Action::Restore(snapshot), 40)),
        FuzzInputChunk::new(kind::REQUEST, piece),
        FuzzInputChunk::new(kind::NEXT_OPERATION, "operation-41"),
        FuzzInputChunk::new(kind::WAKE, ""),
        FuzzInputChunk::new(
            kind::REQUEST,
            encode_replicate_request(Message::TakeSnapshot(v1::TakeSnapshot { id: 1 })),
        ),
        FuzzInputChunk::new(
            kind::REQUEST,
            encode_replicate_request(Message::SnapshotKept(v1::SnapshotKept { index: 41 })),
        ),
        FuzzInputChunk::new(kind::WAKE, ""),
        FuzzInputChunk::new(kind::REOPEN, ""),
        FuzzInputChunk::new(kind::OPENED, node_hello()),
        FuzzInputChunk::new(kind::FETCH, vec![40, 41, 255]),
    ])
}

/// The kind of a chunk from another member, number 0 or 1.
fn from(kind: u8, other: u8) -> u8 {
    kind | (other << 5)
}

fn wire_entry(entry: LogEntry) -> v1::Entry {
    use v1::entry::Kind;
    let kind = match entry.payload {
        Payload::Noop => Kind::Noop(v1::Noop {}),
        Payload::Operation(operation) => {
            let stamp = operation
                .session
                .unwrap_or(raftlog_model::submission::ClientSessionSequence {
                    client_id: "".into(),
                    sequence: 0,
                    acknowledged_through: 0,
                });
            Kind::Operation(v1::Operation {
                data: operation.data,
                client_id: stamp.client_id.as_ref().to_owned(),
                sequence: stamp.sequence,
                acknowledged_through: stamp.acknowledged_through,
            })
        }
        Payload::Submission(_)
        | Payload::Parking { .. }
        | Payload::ConsumerCheckpoint(_)
        | Payload::ArchiverCall(_) => {
            unreachable!("these are sent in packed_entries")
        }
        Payload::SessionOpened => Kind::SessionOpened(v1::SessionOpened {}),
        Payload::ExecutionProgress { executed_through } => Kind::ExecutionProgress(v1::ExecutionProgress {
            executed_through: executed_through.0,
        }),
        Payload::Configuration(configuration) if configuration.is_joint() => {
            Kind::JointConfiguration(wire_configuration(&configuration))
        }
        Payload::Configuration(configuration) => Kind::Configuration(wire_configuration(&configuration)),
        Payload::Recovered {
            parent,
            configuration,
        } => Kind::Recovered(v1::Recovered {
            parent_cluster_id: parent.get(),
            configuration: Some(wire_configuration(&configuration)),
        }),
        Payload::FeatureLevel(level) => Kind::FeatureLevel(v1::FeatureLevel {
            level: level.get().into(),
        }),
    };
    v1::Entry {
        log_index: entry.log_index.0,
        term: entry.term.0,
        operation_index: entry.operation_index.0,
        running_hash: entry.running_hash,
        kind: Some(kind),
    }
}

fn wire_member(member: &RaftMember) -> v1::Member {
    v1::Member {
        member_id: member.id.get(),
        node: member.node,
        peer_address: member.peer_address.clone(),
        client_address: member.client_address.clone(),
        voter: member.voter,
    }
}

fn wire_configuration(configuration: &MembershipConfig) -> v1::Configuration {
    let old_voters = configuration.old_voters().iter().map(|old| v1::OldVoter {
        member_id: old.id.get(),
        leaves: old.leaves,
    });
    v1::Configuration {
        version: configuration.version.0,
        members: configuration.members().iter().map(wire_member).collect(),
        old_voters: old_voters.collect(),
    }
}

fn append(term: u64, previous: (u64, u64), entries: Vec<v1::Entry>, commit: u64) -> Vec<u8> {
    v1::AppendEntriesRequest {
        term,
        previous_log_index: previous.0,
        previous_log_term: previous.1,
        entries,
        commit_log_index: commit,
        round: commit + 1,
        heartbeat: true,
        minimum_election_timeout_micros: 1_500_000,
        ..Default::default()
    }
    .encode_to_vec()
}

fn node_follower() -> Vec<u8> {
    use node::kind;
    let entries: Vec<v1::Entry> = log().into_iter().take(4).map(wire_entry).collect();
    let vote = v1::RequestVoteRequest {
        term: 2,
        last_log_index: 9,
        last_log_term: 1,
        transfer: true,
        ..Default::default()
    };
    let mut data = vec![2];
    let follows = |entry: LogEntry| FuzzInputChunk::new(kind::NEXT_ENTRY, wire_entry(entry).encode_to_vec());
    let mut more: Vec<FuzzInputChunk> = log().into_iter().map(follows).collect();
    more.push(FuzzInputChunk::new(kind::RESTART, ""));
    more.extend(comparison());
    data.extend(input(&[
        FuzzInputChunk::new(
            from(kind::APPEND_ENTRIES, 0),
            append(1, (0, 0), entries.clone(), 0),
        ),
        FuzzInputChunk::new(from(kind::APPEND_ENTRIES, 0), append(1, (4, 1), vec![], 4)),
        FuzzInputChunk::new(from(kind::REQUEST_VOTE, 1), vote.encode_to_vec()),
        FuzzInputChunk::new(from(kind::APPEND_ENTRIES, 1), append(2, (9, 1), vec![], 4)),
        FuzzInputChunk::new(kind::QUERY, ""),
        FuzzInputChunk::new(
            from(kind::TIMEOUT_NOW, 1),
            v1::TimeoutNowRequest {
                term: 2,
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        FuzzInputChunk::new(kind::DEADLINE, ""),
    ]));
    data.extend(input(&more));
    data
}

/// The leader sends a different running hash for the second to last entry, and another member confirms it.
fn comparison() -> Vec<FuzzInputChunk> {
    use node::kind;
    let log_index = 5;
    let log_term = 3;
    let running_hash = 77;
    let append = v1::AppendEntriesRequest {
        term: 3,
        previous_log_index: log_index,
        previous_log_term: log_term,
        previous_running_hash: Some(running_hash),
        round: 20,
        ..Default::default()
    };
    let request = v1::CompareHashRequest {
        log_index,
        log_term,
        running_hash,
        ..Default::default()
    };
    let response = v1::CompareHashResponse {
        log_index,
        log_term,
        running_hash,
        ..Default::default()
    };
    vec![
        FuzzInputChunk::new(kind::COMPARE_HASH, request.encode_to_vec()),
        FuzzInputChunk::new(kind::APPEND_ENTRIES, append.encode_to_vec()),
        FuzzInputChunk::new(from(kind::COMPARED, 0), response.encode_to_vec()),
        FuzzInputChunk::new(from(kind::COMPARED, 1), response.encode_to_vec()),
    ]
}

fn submit(sequence: u64) -> Vec<u8> {
    v1::SubmitClientRequestRequest {
        operation: format!("operation-{sequence}").into(),
        client_id: "client".to_owned(),
        sequence,
        acknowledged_through: sequence.saturating_sub(1),
        ..Default::default()
    }
    .encode_to_vec()
}

fn node_leader() -> Vec<u8> {
    use node::kind;
    let vote = |pre_vote| {
        v1::RequestVoteResponse {
            term: 1,
            granted: true,
            pre_vote,
            ..Default::default()
        }
        .encode_to_vec()
    };
    let response = |round, matched| {
        v1::AppendEntriesResponse {
            term: 1,
            round,
            match_log_index: matched,
            received_log_index: matched,
            read_requests: vec![1],
            ..Default::default()
        }
        .encode_to_vec()
    };
    let conflict = v1::AppendEntriesResponse {
        term: 1,
        round: 1,
        conflict: Some(v1::Conflict {
            previous_log_index: 1,
            hint_log_index: 0,
            hint_term: 0,
        }),
        ..Default::default()
    };
    let mut data = vec![2];
    data.extend(input(&[
        FuzzInputChunk::new(kind::DEADLINE, ""),
        FuzzInputChunk::new(kind::DEADLINE, ""),
        FuzzInputChunk::new(from(kind::VOTE, 0), vote(true)),
        FuzzInputChunk::new(from(kind::VOTE, 0), vote(false)),
        FuzzInputChunk::new(kind::SUBMIT, submit(1)),
        FuzzInputChunk::new(from(kind::APPEND_ENTRIES_RESPONSE, 0), response(1, 1)),
        FuzzInputChunk::new(from(kind::APPEND_ENTRIES_RESPONSE, 1), conflict.encode_to_vec()),
        FuzzInputChunk::new(kind::QUERY, ""),
        FuzzInputChunk::new(from(kind::APPEND_ENTRIES_RESPONSE, 0), response(2, 2)),
        FuzzInputChunk::new(kind::SESSION_OR_TRANSFER, ""),
        FuzzInputChunk::new(from(kind::STREAM_BROKEN, 0), ""),
        FuzzInputChunk::new(kind::SESSION_OR_TRANSFER, vec![2]),
        FuzzInputChunk::new(kind::DEADLINE, ""),
    ]));
    data
}

fn node_alone() -> Vec<u8> {
    use node::kind;
    use v1::replicate_log_response::Message;
    let response = |message| {
        v1::ReplicateLogResponse {
            message: Some(message),
        }
        .encode_to_vec()
    };
    let position = response(Message::Position(v1::Position::default()));
    let progress = response(Message::Progress(v1::Progress {
        last_index: 2,
        commit_index: 2,
        executed_index: 1,
        durable_executed_index: 1,
        ..Default::default()
    }));
    let read = response(Message::ReadIndex(v1::ReadIndexRequest { id: 3 }));
    let mut data = vec![0];
    data.extend(input(&[
        FuzzInputChunk::new(kind::DEADLINE, ""),
        FuzzInputChunk::new(kind::REPLICATOR_STREAM, ""),
        FuzzInputChunk::new(kind::REPLICATOR, position),
        FuzzInputChunk::new(kind::SUBMIT, submit(1)),
        FuzzInputChunk::new(kind::SUBMIT | 0x80, submit(2)),
        FuzzInputChunk::new(kind::SUBMIT, submit(1)),
        FuzzInputChunk::new(kind::SESSION_OR_TRANSFER, ""),
        FuzzInputChunk::new(kind::REPLICATOR, progress),
        FuzzInputChunk::new(kind::REPLICATOR, read),
        FuzzInputChunk::new(kind::QUERY, ""),
        FuzzInputChunk::new(kind::REPLICATOR_STREAM, "x"),
    ]));
    data
}

fn node_unformed() -> Vec<u8> {
    use node::kind;
    let members = vec![v1::Member {
        member_id: 102,
        node: 2,
        peer_address: "node2:5001".to_owned(),
        client_address: "node2:5001".to_owned(),
        voter: true,
    }];
    let bootstrap = v1::BootstrapRequest {
        cluster_id: 9,
        to_member: 101,
        members: members.clone(),
    };
    let report = v1::NodeStatus {
        member_id: 102,
        node: 2,
        peer_address: "node2:5001".to_owned(),
        client_address: "node2:5001".to_owned(),
        role: v1::Role::Unformed.into(),
        ..Default::default()
    };
    let formed = v1::NodeStatus {
        cluster_id: 9,
        configuration: Some(v1::Configuration {
            version: 0,
            members,
            old_voters: Vec::new(),
        }),
        role: v1::Role::Leader.into(),
        ..report.clone()
    };
    let mut data = vec![0x80];
    data.extend(input(&[
        FuzzInputChunk::new(kind::DEADLINE, ""),
        FuzzInputChunk::new(kind::PEER_REPORT, report.encode_to_vec()),
        FuzzInputChunk::new(kind::PEER_REPORT, formed.encode_to_vec()),
        FuzzInputChunk::new(kind::BOOTSTRAP, bootstrap.encode_to_vec()),
        FuzzInputChunk::new(kind::SUBMIT, submit(1)),
    ]));
    data
}

/// A leader adds a node that belongs to no cluster.
fn node_invited() -> Vec<u8> {
    use node::kind;
    let request = v1::AppendEntriesRequest {
        header: Some(v1::Header {
            accepts_identities: true,
            cluster_id: 9,
            from_member: 102,
            to_member: node::own_id(),
            feature_level: 1,
            wall_clock_micros: 0,
            trusted_clock_micros: 0,
        }),
        term: 1,
        bootstrap: vec![wire_member(&member(2))],
        ..Default::default()
    };
    let entries = log().into_iter().map(wire_entry).take(1).collect();
    let mut data = vec![0x80];
    data.extend(input(&[
        FuzzInputChunk::new(kind::INVITATION, request.encode_to_vec()),
        FuzzInputChunk::new(kind::APPEND_ENTRIES, append(1, (0, 0), entries, 0)),
        FuzzInputChunk::new(kind::SNAPSHOT, vec![3, 1, 1]),
        FuzzInputChunk::new(kind::REMOVED, vec![9]),
        FuzzInputChunk::new(kind::RESTART, ""),
    ]));
    data
}

/// The only member adds a learner, which catches up, is promoted, and replaces the leader.
fn node_members() -> Vec<u8> {
    use node::kind;
    use v1::membership_change::Change;
    let change = |expected_version, change, force| {
        let request = v1::ChangeMembershipRequest {
            expected_version,
            changes: vec![v1::MembershipChange { change: Some(change) }],
            force,
            dry_run: false,
        };
        FuzzInputChunk::new(kind::CHANGE_MEMBERSHIP, request.encode_to_vec())
    };
    let responses = |matched| {
        let response = v1::AppendEntriesResponse {
            term: 1,
            round: matched,
            match_log_index: matched,
            received_log_index: matched,
            ..Default::default()
        };
        FuzzInputChunk::new(kind::APPEND_ENTRIES_RESPONSE, response.encode_to_vec())
    };
    let mut data = vec![0];
    data.extend(input(&[
        FuzzInputChunk::new(kind::DEADLINE, ""),
        change(0, Change::AddLearner(wire_member(&member(2))), false),
        responses(2),
        change(2, Change::Promote(102), true),
        responses(3),
        responses(4),
        change(4, Change::Remove(node::own_id()), true),
        responses(5),
        responses(6),
        FuzzInputChunk::new(kind::RESTART, ""),
        FuzzInputChunk::new(kind::REMOVED, vec![9]),
    ]));
    data
}

/// A leader takes snapshots, and sends one of them to a follower that needs compacted entries.
fn node_snapshots() -> Vec<u8> {
    use node::kind;
    use v1::install_snapshot_response::{Answer, Installed, Refused};
    use v1::membership_change::Change;
    use v1::replicate_log_response::Message;
    let position = v1::ReplicateLogResponse {
        message: Some(Message::Position(v1::Position::default())),
    };
    let mut chunks = vec![
        FuzzInputChunk::new(kind::DEADLINE, ""),
        FuzzInputChunk::new(kind::REPLICATOR_STREAM, ""),
        FuzzInputChunk::new(kind::REPLICATOR, position.encode_to_vec()),
    ];
    for sequence in 1..=8 {
        chunks.push(FuzzInputChunk::new(kind::SUBMIT | 0x80, submit(sequence)));
        chunks.push(FuzzInputChunk::new(kind::REPLICATOR_SNAPSHOT, vec![1, 1]));
        chunks.push(FuzzInputChunk::new(kind::DEADLINE, ""));
    }
    let add = v1::ChangeMembershipRequest {
        changes: vec![v1::MembershipChange {
            change: Some(Change::AddLearner(wire_member(&member(2)))),
        }],
        ..Default::default()
    };
    chunks.push(FuzzInputChunk::new(kind::CHANGE_MEMBERSHIP, add.encode_to_vec()));
    for previous_log_index in [9, 10] {
        let conflict = v1::AppendEntriesResponse {
            term: 1,
            round: 1,
            conflict: Some(v1::Conflict {
                previous_log_index,
                ..Default::default()
            }),
            ..Default::default()
        };
        chunks.push(FuzzInputChunk::new(
            kind::APPEND_ENTRIES_RESPONSE,
            conflict.encode_to_vec(),
        ));
    }
    chunks.push(FuzzInputChunk::new(kind::DEADLINE, ""));
    let answer = |answer| {
        let response = v1::InstallSnapshotResponse {
            term: 1,
            last_log_index: 9,
            crc: 0,
            answer: Some(answer),
            ..Default::default()
        };
        FuzzInputChunk::new(kind::INSTALL_SNAPSHOT_RESPONSE, response.encode_to_vec())
    };
    chunks.push(answer(Answer::GoOnAt(0)));
    chunks.push(answer(Answer::Received(4)));
    chunks.push(answer(Answer::Refused(Refused { why: "why".into() })));
    chunks.push(answer(Answer::Installed(Installed {})));
    let download = v1::DownloadSnapshotRequest {
        last_log_index: 9,
        ..Default::default()
    };
    chunks.push(FuzzInputChunk::new(kind::TAKE_SNAPSHOT, vec![200]));
    chunks.push(FuzzInputChunk::new(
        kind::DOWNLOAD_SNAPSHOT,
        download.encode_to_vec(),
    ));
    chunks.push(FuzzInputChunk::new(kind::SNAPSHOT_STREAM_BROKEN, ""));
    chunks.push(FuzzInputChunk::new(kind::STREAM_CLOSED, ""));
    chunks.push(FuzzInputChunk::new(kind::RESTART, ""));
    chunks.push(FuzzInputChunk::new(kind::DEADLINE, ""));
    let mut data = vec![0];
    data.extend(input(&chunks));
    data
}

/// A follower replaces its log with a leader's snapshot, and continues after it.
fn node_installing() -> Vec<u8> {
    use node::kind;
    let entry = |number: u64| {
        let operation = v1::Operation {
            data: format!("operation-{number}").into(),
            ..Default::default()
        };
        let entry = v1::Entry {
            kind: Some(v1::entry::Kind::Operation(operation)),
            ..Default::default()
        };
        FuzzInputChunk::new(kind::NEXT_ENTRY, entry.encode_to_vec())
    };
    let offer = v1::InstallSnapshotRequest {
        term: 1,
        part: Some(v1::install_snapshot_request::Part::Offer(v1::SnapshotManifest {
            last_log_index: 100,
            last_log_term: 1,
            metadata: vec![1; 49].into(),
            bytes: 2,
            crc: 1,
        })),
        ..Default::default()
    };
    let mut data = capped_follower();
    data.extend(input(&[
        entry(1),
        entry(2),
        FuzzInputChunk::new(kind::INSTALL_SNAPSHOT, offer.encode_to_vec()),
        FuzzInputChunk::new(kind::SNAPSHOT | 0x40, vec![20, 1, 1]),
        FuzzInputChunk::new(kind::SNAPSHOT, vec![20, 1, 1]),
        FuzzInputChunk::new(kind::RESTART, ""),
        entry(23),
        entry(24),
        FuzzInputChunk::new(kind::SNAPSHOT, vec![5, 1, 1]),
        entry(31),
        FuzzInputChunk::new(kind::QUERY, ""),
    ]));
    data
}

/// The snapshots at 1 and 2, and an incoming snapshot that is incomplete.
fn snapshot_files() -> Vec<u8> {
    let good = |index: u8, known: u8| {
        let mut bytes = vec![index, 1, 3, known, 9, 0, 0];
        bytes.extend_from_slice(b"abcthe data");
        bytes
    };
    input(&[
        FuzzInputChunk::new(4, good(1, 2)),
        FuzzInputChunk::new(5, good(2, 2)),
        FuzzInputChunk::new(6, good(3, 0)),
    ])
}

fn stream_seed() -> Vec<u8> {
    let request = |header, operations: &[&str]| {
        let operations = operations.iter().map(|data| (*data).to_owned().into());
        let request = v1::SubmitStreamRequest {
            header,
            operations: operations.collect(),
            acknowledged_through: 0,
        };
        FuzzInputChunk::new(0, request.encode_to_vec())
    };
    let header = v1::SubmitStreamHeader {
        client_id: "client".to_owned(),
        first_sequence: 7,
        wait_for: v1::WaitFor::Committed.into(),
    };
    input(&[
        request(Some(header), &["one", "two"]),
        FuzzInputChunk::new(1, vec![1]),
        FuzzInputChunk::new(1, vec![0]),
        request(None, &["three", "four", "five"]),
        FuzzInputChunk::new(1, vec![2, 4]),
        FuzzInputChunk::new(1, vec![0]),
    ])
}
