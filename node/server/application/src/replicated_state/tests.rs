//! Tests of the replicated state and its encoding.

use bytes::Bytes;
use proptest::prelude::*;
use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_model::member::RaftMember;
use raftlog_model::submission::ClientSessionSequence;
use raftlog_raft::membership::OldVoter;

use super::*;
use crate::entry::PlainOperation;
use crate::session::RESPONSES_PER_SESSION_MAX;

fn payload() -> impl Strategy<Value = Payload> {
    let stamp =
        (0..3u8, 0..2_000u64, prop_oneof![Just(0), 0..2_000u64]).prop_map(|(client, sequence, ack)| {
            ClientSessionSequence {
                client_id: format!("c{client}").into(),
                sequence,
                acknowledged_through: ack,
            }
        });
    prop_oneof![
        Just(Payload::Noop),
        Just(Payload::SessionOpened),
        (0..100u64).prop_map(|executed_through| Payload::ExecutionProgress {
            executed_through: OperationIndex(executed_through)
        }),
        (1..9u64).prop_map(|parent| Payload::Recovered {
            parent: ClusterId::new(parent).unwrap(),
            configuration: configuration(),
        }),
        proptest::option::of(stamp).prop_map(|session| Payload::Operation(PlainOperation {
            data: Bytes::from_static(b"op"),
            session
        })),
    ]
}

/// Adjusts a payload to its position: a configuration's version is its log index, and a progress mark is at most
/// the last operation.
fn at_position(payload: Payload, replicated_state: &ReplicatedState, at: LogIndex) -> Payload {
    match payload {
        Payload::ExecutionProgress { executed_through } => Payload::ExecutionProgress {
            executed_through: executed_through.min(replicated_state.operation_index),
        },
        Payload::Recovered { parent, .. } => Payload::Recovered {
            parent,
            configuration: MembershipConfig::new(at, configuration().members().to_vec()),
        },
        other => other,
    }
}

/// The state after these entries, and the log index of the last entry.
fn state_after(payloads: Vec<Payload>) -> (ReplicatedState, LogIndex) {
    let mut replicated_state = ReplicatedState {
        sessions: SessionTable::with_limit(2),
        ..ReplicatedState::new(configuration())
    };
    let mut at = LogIndex(0);
    for payload in payloads {
        at += 1;
        let entry = replicated_state.next_entry(at, Term(1), at_position(payload, &replicated_state, at));
        replicated_state.apply(&entry);
    }
    (replicated_state, at)
}

#[test]
fn encoding_in_pieces_equals_the_whole() {
    let stamp = |client: usize| ClientSessionSequence {
        client_id: format!("c{client}").into(),
        sequence: 1,
        acknowledged_through: 0,
    };
    let operation = |client| {
        Payload::Operation(PlainOperation {
            data: Bytes::from_static(b"op"),
            session: Some(stamp(client)),
        })
    };
    let mut replicated_state = ReplicatedState::new(configuration());
    for at in 1..=20 {
        let entry =
            replicated_state.next_entry(LogIndex(at), Term(1), operation(usize::try_from(at).unwrap()));
        replicated_state.apply(&entry);
    }
    let whole = encoded(&replicated_state);
    for bytes in [1, 100, usize::MAX] {
        let mut pieces = Vec::new();
        let mut progress = ReplicatedStateEncodeProgress::default();
        let mut count = 0;
        while !progress.is_complete() {
            replicated_state.encode_piece(&mut progress, bytes, &mut pieces);
            count += 1;
        }
        assert_eq!(pieces, whole);
        assert!(bytes > 1 || count >= 20, "{count} pieces");
    }
    for length in [1, 7, 100, whole.len()] {
        let mut decoder = ReplicatedStateDecoder::new(LogIndex(20));
        for piece in whole.chunks(length) {
            decoder.push(Bytes::copy_from_slice(piece));
        }
        assert_eq!(
            decoder.finish().as_ref(),
            Ok(&replicated_state),
            "{length} bytes each"
        );
    }
}

fn configuration() -> MembershipConfig {
    let member = RaftMember {
        id: MemberId::new(7).unwrap(),
        node: 1,
        peer_address: "node1:5001".into(),
        client_address: "node1:5001".into(),
        voter: true,
    };
    MembershipConfig::new(LogIndex(0), vec![member])
}

#[test]
fn last_operation_before_a_raise_is_in_snapshots_and_is_rewound() {
    let operation = Payload::Operation(PlainOperation {
        data: Bytes::from_static(b"op"),
        session: None,
    });
    let mut state = ReplicatedState::new(configuration());
    state.apply(&state.next_entry(LogIndex(1), Term(1), operation));
    let served = Payload::FeatureLevel(FeatureLevel::SERVED_MIN);
    state.apply(&state.next_entry(LogIndex(2), Term(1), served));
    let before = state.clone();
    let raise = Payload::FeatureLevel(FeatureLevel::DATED_RAISE);
    let undo = state.apply(&state.next_entry(LogIndex(3), Term(1), raise));
    let decoded = ReplicatedState::decode(encoded(&state).into(), LogIndex(3)).unwrap();
    assert_eq!(decoded.feature_level_after, OperationIndex(1));
    state.revert(undo);
    assert_eq!(state, before);
}

fn encoded(replicated_state: &ReplicatedState) -> Vec<u8> {
    let mut bytes = Vec::new();
    replicated_state.encode(&mut bytes);
    bytes
}

proptest! {
    #[test]
    fn decoded_state_equals_the_original_and_applies_entries_alike(
        payloads in proptest::collection::vec(payload(), 0..80),
        more in proptest::collection::vec(payload(), 0..20),
    ) {
        let (mut replicated_state, mut at) = state_after(payloads);
        let mut restored = ReplicatedState::decode(encoded(&replicated_state).into(), at).unwrap();
        prop_assert_eq!(&restored, &replicated_state);
        for payload in more {
            at += 1;
            let entry = replicated_state.next_entry(at, Term(2), at_position(payload, &replicated_state, at));
            prop_assert_eq!(restored.check(&entry), Ok(()));
            replicated_state.apply(&entry);
            restored.apply(&entry);
        }
        prop_assert_eq!(restored, replicated_state);
    }

    #[test]
    fn decoder_rejects_invalid_states(
        payloads in proptest::collection::vec(payload(), 0..30),
        cut in any::<proptest::sample::Index>(),
        changed in any::<proptest::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let (replicated_state, at) = state_after(payloads);
        let bytes = encoded(&replicated_state);
        prop_assert!(ReplicatedState::decode(Bytes::copy_from_slice(&bytes[..cut.index(bytes.len())]), at).is_err());
        let mut long = bytes.clone();
        long.push(byte);
        prop_assert!(ReplicatedState::decode(long.into(), at).is_err());
        // A changed byte may give another valid state, which then encodes to the changed bytes.
        let mut other = bytes.clone();
        let position = changed.index(other.len());
        other[position] = byte;
        if let Ok(replicated_state) = ReplicatedState::decode(other.clone().into(), at) {
            prop_assert_eq!(encoded(&replicated_state), other);
        }
    }

    #[test]
    fn rewound_state_is_that_of_the_shorter_log(
        payloads in proptest::collection::vec(payload(), 1..60),
        cut in 0..60usize,
    ) {
        let mut replicated_state = ReplicatedState { sessions: SessionTable::with_limit(2), ..ReplicatedState::default() };
        let mut states = vec![replicated_state.clone()];
        let mut undos = Vec::new();
        for (at, payload) in (1..).zip(payloads) {
            let entry = replicated_state.next_entry(LogIndex(at), Term(1), at_position(payload, &replicated_state, LogIndex(at)));
            prop_assert_eq!(replicated_state.check(&entry), Ok(()));
            undos.push(replicated_state.apply(&entry));
            states.push(replicated_state.clone());
        }
        while undos.len() > cut {
            replicated_state.revert(undos.pop().unwrap());
            prop_assert_eq!(&replicated_state, &states[undos.len()]);
            prop_assert_eq!(replicated_state.sessions.bytes(), replicated_state.sessions.counted_bytes());
        }
    }
}

#[test]
fn joint_configuration_decodes_to_itself() {
    let old = RaftMember {
        id: MemberId::new(9).unwrap(),
        voter: false,
        ..configuration().members()[0].clone()
    };
    let leaving = OldVoter {
        id: old.id,
        leaves: true,
    };
    let members = [configuration().members(), &[old]].concat();
    let replicated_state =
        ReplicatedState::new(MembershipConfig::joint(LogIndex(3), members, vec![leaving]).unwrap());
    assert_eq!(
        ReplicatedState::decode(encoded(&replicated_state).into(), LogIndex(3)),
        Ok(replicated_state)
    );
}

#[test]
fn full_session_decodes_to_itself() {
    let most = RESPONSES_PER_SESSION_MAX as u64 + 10;
    let operation = |sequence| {
        let stamp = ClientSessionSequence {
            client_id: "c".into(),
            sequence,
            acknowledged_through: 0,
        };
        Payload::Operation(PlainOperation {
            data: Bytes::from_static(b"x"),
            session: Some(stamp),
        })
    };
    let (replicated_state, at) = state_after((1..=most).map(operation).collect());
    assert_eq!(
        ReplicatedState::decode(encoded(&replicated_state).into(), at),
        Ok(replicated_state)
    );
}

/// A member keeps a second state for snapshots.
#[test]
fn state_that_follows_another_shares_its_sessions() {
    let operation = |client: usize, sequence| {
        let stamp = ClientSessionSequence {
            client_id: format!("c{client}").into(),
            sequence,
            acknowledged_through: 0,
        };
        Payload::Operation(PlainOperation {
            data: Bytes::from_static(b"x"),
            session: Some(stamp),
        })
    };
    let mut leading = ReplicatedState::default();
    let mut entries = Vec::new();
    for (at, client) in (1..).zip([0, 1, 0, 2, 1, 2]) {
        let entry = leading.next_entry(LogIndex(at), Term(1), operation(client, at));
        leading.apply(&entry);
        entries.push(entry);
    }
    let mut following = ReplicatedState::default();
    for (count, entry) in (1..).zip(&entries) {
        following.apply_permanently(entry, &leading);
        let expected = entries[..count]
            .iter()
            .fold(ReplicatedState::default(), |mut state, entry| {
                state.apply(entry);
                state
            });
        assert_eq!(following, expected, "after {count} entries");
        assert_eq!(following.sessions.bytes(), expected.sessions.bytes());
    }
    assert!(following.sessions.shares_responses(&leading.sessions));
    let entry = leading.next_entry(LogIndex(7), Term(1), operation(0, 9));
    let before = following.clone();
    leading.apply(&entry);
    assert_eq!(following, before, "a change affects one of the two");
    assert!(!following.sessions.shares_responses(&leading.sessions));
}

/// No memory is reserved for encoded lengths, and each limit is checked.
#[test]
fn decoder_rejects_inconsistent_fields() {
    let (replicated_state, at) = state_after(vec![Payload::SessionOpened, Payload::Noop]);
    let bytes = encoded(&replicated_state);
    let sessions = bytes.len() - (4 + 4 + 2 + "~1.1".len() + 8 + 8 + 2);
    let with = |position: usize, value: &[u8]| {
        let mut bytes = bytes.clone();
        bytes[position..position + value.len()].copy_from_slice(value);
        ReplicatedState::decode(bytes.into(), at).unwrap_err().to_string()
    };
    let last_use = sessions + 4 + 4 + 2 + "~1.1".len();
    for (position, value, why) in [
        (0, &[0][..], "bad feature level"),
        (0, &[9], "of feature level 9, which this version does not know"),
        (1, &[9], "bad operation index"),
        (17, &[1], "bad execution progress"),
        (sessions, &[0, 0, 0, 0], "bad limit of sessions"),
        (sessions, &[255; 4], "bad limit of sessions"),
        (sessions + 4, &[255; 4], "bad number of sessions"),
        (sessions + 4, &[2], "cut short"),
        (last_use, &[0], "bad last use of a session"),
        (last_use, &[9], "bad last use of a session"),
        (last_use + 16, &[255; 2], "bad number of answers"),
        (last_use + 16, &[1], "cut short"),
    ] {
        assert_eq!(with(position, value), why, "at {position}");
    }
    assert!(
        ReplicatedState::decode(bytes.into(), LogIndex(0)).is_err(),
        "the state is of a longer log"
    );
}

#[test]
fn recovered_cluster_keeps_operations_and_drops_sessions() {
    let operation = || {
        Payload::Operation(PlainOperation {
            data: Bytes::from_static(b"x"),
            session: None,
        })
    };
    let (mut replicated_state, at) = state_after(vec![Payload::SessionOpened, operation(), operation()]);
    let before = replicated_state.clone();
    let parent = ClusterId::new(5).unwrap();
    let recovered = Payload::Recovered {
        parent,
        configuration: configuration(),
    };
    let entry =
        replicated_state.next_entry(at + 1, Term(2), at_position(recovered, &replicated_state, at + 1));
    assert_eq!(replicated_state.check(&entry), Ok(()));
    let undo = replicated_state.apply(&entry);
    assert_eq!(
        (replicated_state.operation_index, replicated_state.running_hash),
        (OperationIndex(2), before.running_hash)
    );
    assert!(replicated_state.sessions.is_empty() && replicated_state.configuration.version == at + 1);
    let common = RecoverySourceCluster {
        cluster: parent,
        operation_index: OperationIndex(2),
        running_hash: before.running_hash,
    };
    assert_eq!(replicated_state.parent, Some(common));
    assert_eq!(
        ReplicatedState::decode(encoded(&replicated_state).into(), at + 1),
        Ok(replicated_state.clone())
    );
    replicated_state.revert(undo);
    assert_eq!(replicated_state, before);
}

#[test]
fn operation_indexes_have_no_gaps() {
    let operation = || {
        Payload::Operation(PlainOperation {
            data: Bytes::from_static(b"x"),
            session: None,
        })
    };
    let mut replicated_state = ReplicatedState::default();
    let mut indexes = Vec::new();
    for (at, payload) in (1..).zip([
        Payload::Noop,
        operation(),
        Payload::SessionOpened,
        Payload::Noop,
        operation(),
        operation(),
    ]) {
        let entry = replicated_state.next_entry(LogIndex(at), Term(at), payload);
        replicated_state.apply(&entry);
        indexes.push(entry.operation_index);
    }
    assert_eq!(
        indexes,
        [
            OperationIndex(0),
            OperationIndex(1),
            OperationIndex(1),
            OperationIndex(1),
            OperationIndex(2),
            OperationIndex(3)
        ]
    );
}

#[test]
fn execution_progress_mark_goes_back_only_on_truncation() {
    let operation = || {
        Payload::Operation(PlainOperation {
            data: Bytes::from_static(b"x"),
            session: None,
        })
    };
    let mark = |executed_through| Payload::ExecutionProgress { executed_through };
    let mut replicated_state = ReplicatedState::default();
    let mut undos = Vec::new();
    for (at, (payload, marked)) in (1..).zip([
        (operation(), 0),
        (operation(), 0),
        (mark(OperationIndex(1)), 1),
        (mark(OperationIndex(2)), 2),
        (mark(OperationIndex(1)), 2),
        (operation(), 2),
    ]) {
        let entry = replicated_state.next_entry(LogIndex(at), Term(1), payload);
        assert_eq!(replicated_state.check(&entry), Ok(()));
        undos.push((replicated_state.executed_through, replicated_state.apply(&entry)));
        assert_eq!(
            replicated_state.executed_through,
            OperationIndex(marked),
            "entry {at}"
        );
    }
    while let Some((before, undo)) = undos.pop() {
        assert_eq!(undo.executed_through, before);
        replicated_state.revert(undo);
        assert_eq!(replicated_state.executed_through, before);
    }
}

#[test]
fn check_names_the_mismatch() {
    let replicated_state = ReplicatedState::default();
    let entry = replicated_state.next_entry(
        LogIndex(1),
        Term(1),
        Payload::Operation(PlainOperation {
            data: "x".into(),
            session: None,
        }),
    );
    let gap = LogEntry {
        operation_index: OperationIndex(2),
        ..entry.clone()
    };
    assert!(matches!(
        replicated_state.check(&gap),
        Err(EntryValidationError::OperationIndex {
            found: OperationIndex(2),
            expected: OperationIndex(1),
            ..
        })
    ));
    let other = LogEntry {
        running_hash: 1,
        ..entry
    };
    assert!(matches!(
        replicated_state.check(&other),
        Err(EntryValidationError::RunningHash { .. })
    ));
    let ahead = replicated_state.next_entry(
        LogIndex(1),
        Term(1),
        Payload::ExecutionProgress {
            executed_through: OperationIndex(1),
        },
    );
    assert!(matches!(
        replicated_state.check(&ahead),
        Err(EntryValidationError::ExecutionProgress {
            found: OperationIndex(1),
            last: OperationIndex(0),
            ..
        })
    ));
}

#[test]
fn outputs_are_counted_rewound_and_kept_in_snapshots() {
    use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
    use raftlog_model::submission::SubmissionOperations;

    let submission = |submitter: &'static str| {
        let operation = (EncodedSubjectAndHeaders::default(), Bytes::from_static(b"data"));
        let operations = SubmissionOperations::new(&[operation.clone(), operation]).unwrap();
        let submitter = SubmitterIdentity::new(submitter.into()).unwrap();
        Payload::Submission(Submission::new(operations, submitter, UnixMicros(1)))
    };
    let log = [
        (Payload::FeatureLevel(FeatureLevel::OUTPUTS), 0),
        (submission("cn:state-machine"), 0),
        (submission("state-machine"), 2),
        (submission(""), 2),
        (submission("state-machine"), 4),
    ];
    let mut state = ReplicatedState::new(configuration());
    let mut undos = Vec::new();
    for (at, (payload, outputs)) in (1..).map(LogIndex).zip(log) {
        let entry = state.next_entry(at, Term(1), payload);
        undos.push((state.clone(), state.apply(&entry)));
        assert_eq!(state.outputs, outputs);
        let decoded = ReplicatedState::decode(encoded(&state).into(), LogIndex(100));
        assert_eq!(decoded.as_ref(), Ok(&state));
    }
    while let Some((before, undo)) = undos.pop() {
        state.revert(undo);
        assert_eq!(state, before);
    }
}
