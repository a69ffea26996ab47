//! The seeds with submissions and attributes.

use prost::Message as _;
use raftlog_application::entry::{LogEntry, Payload};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_archive::object::{ArchiveObjectFormat, ArchivePosition};
use raftlog_archive::snapshot::NodeSnapshotMetadata;
use raftlog_archive::{names, segment};
use raftlog_history::OperationRecord;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, Term};
use raftlog_model::submission::{
    ClientSessionSequence, IdempotencyDigest, IdempotencyKeyFingerprint, Submission, SubmissionOperations,
};
use raftlog_proto::v1;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_raft::membership::MembershipConfig;
use raftlog_reads::subjects::fuzzing::subject_file_seed;
use raftlog_replicator::core::LogOperation;
use raftlog_storage::WalRecord;
use raftlog_time::UnixMicros;

use super::{
    capped_follower, encode_replicate_request, encoded, feed, member, node_hello, start, submit, wal_batch,
};
use crate::archive::CLUSTER;
use crate::{FuzzInputChunk, input, node, replicator};

/// Target, name, input.
pub(super) fn seeds() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    let (entries, replicated_state) = log();
    let mut state = Vec::new();
    let mut record = Vec::new();
    replicated_state.encode(&mut state);
    OperationRecord(operations().swap_remove(1)).encode(&mut record);
    let mut seeds = vec![
        ("entry", "feature-level", encoded(&entries[0])),
        ("entry", "plain-submission", encoded(&entries[1])),
        ("entry", "submission", encoded(&entries[2])),
        ("entry", "replicated-state-with-keys", state),
        ("entry", "replicated-with-attributes", record),
        (
            "wal",
            "submissions",
            input(&[FuzzInputChunk::new(4, wal_batch(&entries))]),
        ),
        ("node", "appending", node_appending()),
        ("node", "submissions", node_submissions()),
        ("replicator", "submissions", replicator_submissions()),
        ("replicator", "packed", replicator_packed()),
        ("subjects", "leaf", subject_file_seed(12)),
        ("subjects", "tree", subject_file_seed(1_500)),
    ];
    seeds.extend(archive().map(|(name, input)| ("archive", name, input)));
    seeds
}

/// The raise of the level, a plain operation in a session, and two operations with a key.
fn log() -> (Vec<LogEntry>, ReplicatedState) {
    let submission = |operations: &[(EncodedSubjectAndHeaders, &'static str)], submitter: &'static str| {
        let operations: Vec<_> = operations
            .iter()
            .map(|(envelope, data)| (envelope.clone(), (*data).into()))
            .collect();
        Submission::new(
            SubmissionOperations::new(&operations).expect("they are small"),
            SubmitterIdentity::new(submitter.into()).expect("it is short"),
            UnixMicros(1_800_000_000_000_000),
        )
    };
    let envelope = |subject| EncodedSubjectAndHeaders::new(subject, [("type", "paid")]).expect("it is valid");
    let payloads = [
        Payload::FeatureLevel(FeatureLevel::ATTRIBUTES),
        Payload::Submission(Submission {
            session: Some(ClientSessionSequence {
                client_id: "client".into(),
                sequence: 1,
                acknowledged_through: 0,
            }),
            ..submission(&[(EncodedSubjectAndHeaders::default(), "plain")], "")
        }),
        Payload::Submission(Submission {
            key: Some(Box::new(IdempotencyKeyFingerprint {
                key: IdempotencyDigest([1, 2]),
                content: IdempotencyDigest([3, 4]),
            })),
            ..submission(
                &[(envelope("orders/1"), "one"), (envelope("orders/2"), "two")],
                "cn:billing",
            )
        }),
    ];
    let mut replicated_state = ReplicatedState::new(MembershipConfig::new(LogIndex(0), vec![member(1)]));
    let entries = (1..).zip(payloads).map(|(log_index, payload)| {
        let entry = replicated_state.next_entry(LogIndex(log_index), Term(1), payload);
        replicated_state.apply(&entry);
        entry
    });
    (entries.collect(), replicated_state)
}

fn operations() -> Vec<LogOperation> {
    let mut operations = Vec::new();
    for entry in log().0 {
        LogOperation::extend_from(&mut operations, &entry.operations());
    }
    operations
}

/// The only member raises the level and takes requests. Its table evicts a subject, which its replicator looks up.
fn node_appending() -> Vec<u8> {
    use node::kind;
    let position = v1::ReplicateLogResponse {
        message: Some(v1::replicate_log_response::Message::Position(
            v1::Position::default(),
        )),
    };
    let append = |subject: &str, sequence, key: &str| {
        let operation = v1::NewOperation {
            data: "data".into(),
            subject: subject.to_owned(),
            headers: [("type".to_owned(), "paid".to_owned())].into(),
        };
        let submission = v1::AppendSubmission {
            operations: vec![operation; 2],
            conditions: vec![v1::Condition {
                subject: subject.to_owned(),
                ..Default::default()
            }],
            sequence,
            idempotency_key: key.to_owned(),
        };
        let request = v1::AppendRequest {
            submissions: vec![submission; 2],
            client_id: if sequence > 0 { "writer" } else { "" }.to_owned(),
            ..Default::default()
        };
        FuzzInputChunk::new(kind::APPEND, request.encode_to_vec())
    };
    let found = v1::LookUpSubjectsResponse {
        last_indexes: vec![0],
        first_index: 1,
        searched_through: 4,
        ..Default::default()
    };
    let found_by_tags = v1::LookUpSubjectsResponse {
        filters: vec![v1::SearchedFilter {
            first_index: 1,
            match_subject: Some("a".to_owned()),
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut data = vec![0];
    data.extend(input(&[
        FuzzInputChunk::new(
            kind::TIME | 0x80,
            1_800_000_000_000_000_u64.to_le_bytes().to_vec(),
        ),
        FuzzInputChunk::new(kind::DEADLINE, ""),
        FuzzInputChunk::new(kind::REPLICATOR_STREAM, ""),
        FuzzInputChunk::new(kind::REPLICATOR, position.encode_to_vec()),
        append("a", 1, ""),
        append("b", 0, "key"),
        append("c", 0, ""),
        FuzzInputChunk::new(kind::APPEND | 0x80, found.encode_to_vec()),
        append("c", 0, "key"),
        FuzzInputChunk::new(kind::APPEND, guarded_by_tags().encode_to_vec()),
        FuzzInputChunk::new(kind::APPEND | 0x80, found_by_tags.encode_to_vec()),
        FuzzInputChunk::new(kind::SUBMIT, submit(1)),
        FuzzInputChunk::new(kind::REPLICATOR_SNAPSHOT, vec![1, 1]),
        FuzzInputChunk::new(kind::RESTART, ""),
    ]));
    data
}

/// A submission with tags. It is not appended, because its condition on all operations fails.
fn guarded_by_tags() -> v1::AppendRequest {
    let operation = v1::NewOperation {
        data: "data".into(),
        headers: [(raftlog_proto::TAGS_HEADER.to_owned(), "x,y".to_owned())].into(),
        ..Default::default()
    };
    let on_tags = v1::Condition {
        prefixes: vec!["a".to_owned()],
        tags: vec!["x,y".to_owned(), "z".to_owned()],
        ..Default::default()
    };
    let on_all = v1::Condition {
        all: true,
        ..Default::default()
    };
    v1::AppendRequest {
        submissions: vec![v1::AppendSubmission {
            operations: vec![operation],
            conditions: vec![on_tags, on_all],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// A follower gets submissions in `packed_entries`, and then a snapshot with attributes and a key.
fn node_submissions() -> Vec<u8> {
    use node::kind;
    let entries = log().0;
    let request = v1::AppendEntriesRequest {
        term: 1,
        packed_entries: node::packed(&entries[..2]),
        ..Default::default()
    };
    let mut data = capped_follower();
    data.extend(input(&[
        FuzzInputChunk::new(kind::APPEND_ENTRIES, request.encode_to_vec()),
        FuzzInputChunk::new(kind::NEXT_ENTRY | 0x80, encoded(&entries[2])),
        FuzzInputChunk::new(kind::SNAPSHOT, vec![20, 1, 1]),
        FuzzInputChunk::new(kind::RESTART, ""),
        FuzzInputChunk::new(kind::NEXT_ENTRY | 0x80, encoded(&entries[1])),
    ]));
    data
}

fn replicator_submissions() -> Vec<u8> {
    use replicator::kind;
    let mut follows = Vec::new();
    let operation = operations().swap_remove(2);
    operation.attributes.expect("it has some").encode(&mut follows);
    follows.extend(operation.data);
    input(&[
        FuzzInputChunk::new(kind::OPENED, node_hello()),
        FuzzInputChunk::new(kind::REQUEST, start(v1::start::Action::ResumeFrom(1), 0)),
        feed(&log().0, 1),
        FuzzInputChunk::new(kind::NEXT_WITH_ATTRIBUTES, follows),
        FuzzInputChunk::new(kind::WAKE, ""),
        FuzzInputChunk::new(
            kind::REQUEST,
            encode_replicate_request(Message::TakeSnapshot(v1::TakeSnapshot { id: 1 })),
        ),
        FuzzInputChunk::new(kind::WAKE, ""),
        FuzzInputChunk::new(kind::REOPEN, ""),
        FuzzInputChunk::new(kind::FETCH, vec![2, 4, 255]),
        FuzzInputChunk::new(kind::STATE, vec![0; 128]),
    ])
}

/// Two `PackedFeed`s: a plain operation, and a submission.
fn replicator_packed() -> Vec<u8> {
    use replicator::kind;
    let entries = log().0;
    input(&[
        FuzzInputChunk::new(kind::OPENED, node_hello()),
        FuzzInputChunk::new(kind::REQUEST, start(v1::start::Action::ResumeFrom(1), 0)),
        feed(&entries[..2], 1),
        feed(&entries, 2),
    ])
}

pub(super) fn archived(has_attributes: bool) -> Vec<segment::ArchivedOperation> {
    let archived = |operation: LogOperation| {
        let attributes = operation.attributes.filter(|_| has_attributes);
        segment::ArchivedOperation {
            position: ArchivePosition {
                index: operation.index.0,
                running_hash: operation.running_hash,
                attributes_hash: attributes.as_ref().map_or(0, |attributes| attributes.hash),
            },
            term: operation.term.0,
            received: 1_800_000_000_000,
            data: operation.data,
            attributes,
            is_erased: false,
            expired_operations: 0,
        }
    };
    operations().into_iter().map(archived).collect()
}

fn archive() -> [(&'static str, Vec<u8>); 6] {
    let object = |has_attributes| {
        segment::encode(CLUSTER, ArchivePosition::at(0), &archived(has_attributes))
            .expect("there are operations")
    };
    let last = archived(true).swap_remove(2);
    let metadata = NodeSnapshotMetadata {
        position: last.position,
        term: 1,
        state_bytes: 2,
        cluster: CLUSTER,
        member: 101,
    };
    let name = names::ArchiveLogObjectName {
        format: ArchiveObjectFormat::Attributes,
        first: 1,
    };
    [
        ("plain-segment", object(false)),
        ("segment", object(true)),
        (
            "body",
            object(true).split_off(ArchiveObjectFormat::Attributes.head_bytes()),
        ),
        ("metadata", metadata.encode().to_vec()),
        ("name", name.path(CLUSTER).into_bytes()),
        ("operation", v1::LoggedOperation::from(last).encode_to_vec()),
    ]
}

/// Checks that the seeds are valid. A rejected seed would not get the fuzzer past the decoder.
#[cfg(test)]
mod tests {
    use raftlog_model::ids::OperationIndex;
    use raftlog_reads::subjects::fuzzing::subject_file;

    use super::*;

    #[test]
    fn nodes_take_the_submissions() {
        for (seed, operations, keys) in [(node_appending(), 7, 1), (node_submissions(), 24, 1)] {
            let node = node::run(&seed).unwrap();
            let state = node.raft().unwrap().log().replicated_state();
            assert_eq!(
                (state.operation_index, state.keys.len()),
                (OperationIndex(operations), keys)
            );
        }
    }

    #[test]
    fn replicator_takes_the_attributes() {
        let commit = replicator::run(&replicator_submissions())
            .unwrap()
            .position()
            .commit;
        assert!(
            commit.index == OperationIndex(4) && commit.attributes_hash != 0,
            "{commit:?}"
        );
    }

    #[test]
    fn replicator_takes_the_packed_entries() {
        let replicator = replicator::run(&replicator_packed()).unwrap();
        assert_eq!(replicator.position().commit.index, OperationIndex(3));
    }

    #[test]
    fn files_and_objects_are_valid() {
        for (target, name, seed) in seeds() {
            match target {
                "subjects" => assert!(subject_file(&seed).is_some(), "{name}"),
                "archive" => assert!(crate::archive::decoded(&seed.into()) || name == "body", "{name}"),
                "entry" => assert!(crate::entry::decoded(seed.into()), "{name}"),
                _ => {}
            }
        }
    }
}
