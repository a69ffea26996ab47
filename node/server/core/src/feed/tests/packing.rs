//! The entries of a node become the operations of its replicator.

use bytes::Bytes;
use raftlog_application::entry::{LogEntry, Payload, PlainOperation};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::attributes::Tags;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SUBMITTER_BYTES_MAX, SubmitterIdentity};
use raftlog_model::codec::put_frame;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_model::submission::{
    ClientSessionSequence, OPERATION_BYTES_MAX, OPERATIONS_MAX, Submission, SubmissionOperations,
};
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::{PackedFeed, ReplicateLogRequest};
use raftlog_replicate_log::erasure::{TOMBSTONE_DATA, tombstone_envelope};
use raftlog_replicate_log::{LogOperation, PackedOperations, ToReplicator};
use raftlog_time::UnixMicros;

const CLIENT_ID: &str = "a-session";

fn session(sequence: u64) -> ClientSessionSequence {
    ClientSessionSequence {
        client_id: CLIENT_ID.into(),
        sequence,
        acknowledged_through: 0,
    }
}

fn submission(count: usize, submitter: &str) -> Submission {
    let operations = vec![
        (
            EncodedSubjectAndHeaders::new("orders/42", [("a", "b")]).unwrap(),
            "data".into()
        );
        count
    ];
    let submitter = SubmitterIdentity::new(submitter.to_owned().into()).unwrap();
    Submission::new(
        SubmissionOperations::new(&operations).unwrap(),
        submitter,
        UnixMicros(5),
    )
}

fn log_of(payloads: impl IntoIterator<Item = Payload>) -> Vec<LogEntry> {
    let mut state = ReplicatedState::default();
    let append = |(at, payload)| {
        let entry = state.next_entry(LogIndex(at), Term(at), payload);
        state.apply(&entry);
        entry
    };
    (1..).zip(payloads).map(append).collect()
}

/// Operation 1 has no attributes, and operations 2 to 4 are one submission.
fn log() -> Vec<LogEntry> {
    log_of([
        Payload::Noop,
        Payload::Operation(PlainOperation {
            data: "first".into(),
            session: Some(session(1)),
        }),
        Payload::FeatureLevel(FeatureLevel::ATTRIBUTES),
        Payload::Submission(Submission {
            session: Some(session(2)),
            ..submission(3, "cn:billing")
        }),
        Payload::Submission(submission(1, "")),
        Payload::SessionOpened,
    ])
}

fn pack(log: &[LogEntry], first: u64) -> PackedOperations {
    PackedOperations::new(log.iter().map(LogEntry::operations), OperationIndex(first))
}

fn on_wire(operations: PackedOperations) -> PackedFeed {
    match ToReplicator::Feed(operations).encode().message {
        Some(Message::PackedFeed(feed)) => feed,
        other => panic!("{other:?}"),
    }
}

/// The number of operations that a replicator gets; `None` if it refuses the message.
fn count_received(entries: Bytes, first_index: u64) -> Option<usize> {
    let message = Some(Message::PackedFeed(PackedFeed {
        entries,
        first_index,
        ..PackedFeed::default()
    }));
    match ToReplicator::decode(ReplicateLogRequest { message }).ok()? {
        ToReplicator::Feed(operations) => Some(operations.len()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn replicator_gets_the_operations_from_any_index_on() {
    let log = log();
    let mut all = Vec::new();
    for entry in &log {
        LogOperation::extend_from(&mut all, &entry.operations());
    }
    assert_eq!(all.len(), 5);
    for (held, first) in (0..=5).zip(1..) {
        let expected = &all[held..];
        let operations = pack(&log, first);
        let ends = expected.first().zip(expected.last());
        let ends = ends.map(|(first, last)| [first, last].map(|end| (end.term, end.index)));
        assert_eq!(operations.ends(), ends);
        let received = Ok(ToReplicator::Feed(expected.to_vec()));
        let request = ToReplicator::Feed(operations).encode();
        assert_eq!(ToReplicator::decode(request), received);
    }
}

#[test]
fn only_restored_operations_are_tombstones_by_their_content() {
    let single = |envelope| {
        let operations = SubmissionOperations::new(&[(envelope, TOMBSTONE_DATA.into())]).unwrap();
        Payload::Submission(Submission::new(
            operations,
            SubmitterIdentity::default(),
            UnixMicros(5),
        ))
    };
    let log = log_of([
        Payload::FeatureLevel(FeatureLevel::ATTRIBUTES),
        single(EncodedSubjectAndHeaders::new("a", []).unwrap()),
        single(tombstone_envelope("a", Tags::default())),
        single(tombstone_envelope("a", Tags::default())),
    ]);
    let packed = pack(&log, 1).restored_through(OperationIndex(2));
    let are_erased: Vec<_> = packed.unpack().iter().map(|it| it.is_erased).collect();
    assert_eq!(are_erased, [false, true, false]);
}

#[test]
fn sessions_are_left_out() {
    let entries = on_wire(pack(&log(), 1)).entries;
    assert!(!String::from_utf8_lossy(&entries).contains(CLIENT_ID));
}

#[test]
fn entries_that_are_cut_short_or_have_nothing_to_feed_are_refused() {
    let log = log();
    let packed = |entry: &LogEntry| {
        let mut out = Vec::new();
        put_frame(&mut out, |out| entry.operations().encode(out));
        Bytes::from(out)
    };
    let whole = packed(&log[3]);
    assert_eq!(count_received(whole.clone(), 4), Some(1));
    for length in 1..whole.len() {
        assert_eq!(count_received(whole.slice(..length), 2), None);
    }
    assert_eq!(count_received(whole, 5), None);
    assert_eq!(count_received(packed(&log[2]), 1), None);
}

#[test]
fn heaviest_submission_fits_and_several_are_refused() {
    let data = Bytes::from(vec![7; OPERATION_BYTES_MAX / OPERATIONS_MAX]);
    let heaviest = Payload::Submission(Submission {
        operations: SubmissionOperations::new(&vec![
            (EncodedSubjectAndHeaders::default(), data);
            OPERATIONS_MAX
        ])
        .unwrap(),
        ..submission(1, &"c".repeat(SUBMITTER_BYTES_MAX))
    });
    let log = log_of([heaviest.clone(), heaviest]);
    let decoded = |count| count_received(on_wire(pack(&log[..count], 1)).entries, 1);
    assert_eq!(decoded(1), Some(OPERATIONS_MAX));
    assert_eq!(decoded(2), None);
}
