//! Exactly-once sessions (thesis 6.3).

use super::*;

/// A deposed leader that does not know of its successor must not report the successor's new session as expired. But after a restore, the
/// sessions of later terms have expired, and their clients would otherwise retry for ever.
#[test]
fn t6_3_session_of_a_later_term_has_expired_once_a_quorum_confirms_the_leader() {
    let mut cluster = RaftTestCluster::with(3, |config| config.lease_reads = false);
    let leader = cluster.elect();
    let term = cluster.members[&leader].term();
    cluster.isolated.insert(leader);
    for (request, opened) in [(1, term), (2, term + 1)] {
        let session = ClientSessionSequence {
            client_id: crate::session::opened_id(opened, LogIndex(9)).into(),
            ..stamp(1)
        };
        cluster.submit_as(leader, request, "op", Some(session));
    }
    assert_eq!(cluster.responses[&1], Err(ProposalRejection::SessionExpired));
    assert_eq!(cluster.responses.get(&2), None);
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(1));
    assert_eq!(cluster.responses[&2], Err(ProposalRejection::SessionExpired));
}

fn stamp(sequence: u64) -> ClientSessionSequence {
    ClientSessionSequence {
        client_id: "client".into(),
        sequence,
        acknowledged_through: 0,
    }
}

#[test]
fn t6_3_sequence_is_appended_once_even_across_leaders() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.submit_as(leader, 1, "a", Some(stamp(1)));
    cluster.submit_as(leader, 2, "a", Some(stamp(1)));
    assert_eq!((cluster.index_of(1), cluster.index_of(2)), (1, 1));
    cluster.isolated.insert(leader);
    let next = cluster.elect();
    cluster.submit_as(next, 3, "a", Some(stamp(1)));
    cluster.submit_as(next, 4, "b", Some(stamp(2)));
    assert_eq!((cluster.index_of(3), cluster.index_of(4)), (1, 2));
}

/// Concurrent requests through several nodes may arrive after many higher sequences.
#[test]
fn t6_3_late_sequence_is_appended_once_even_across_leaders() {
    for recent_bytes_max in [usize::MAX, 0] {
        let mut cluster = RaftTestCluster::with(3, |config| config.recent_bytes_max = recent_bytes_max);
        let mut leader = cluster.elect();
        for sequence in (1..=1_100).filter(|&sequence| sequence != 7) {
            cluster.submit_as(leader, sequence, "op", Some(stamp(sequence)));
        }
        for request in [2_000, 3_000] {
            cluster.submit_as(leader, request, "late", Some(stamp(7)));
            cluster.submit_as(leader, request + 1, "op", Some(stamp(8)));
            cluster.submit_as(leader, request + 2, "other", Some(stamp(7)));
            assert_eq!(
                (cluster.index_of(request), cluster.index_of(request + 1)),
                (1_100, 7)
            );
            assert_eq!(
                cluster.responses[&(request + 2)],
                Err(ProposalRejection::SequenceReused(OperationIndex(1_100)))
            );
            cluster.isolated.insert(leader);
            leader = cluster.elect();
            cluster.isolated.clear();
        }
    }
}

#[test]
fn t6_3_duplicate_waits_for_the_first_copy() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    cluster.isolated.extend(&followers);
    cluster.submit_as(leader, 1, "a", Some(stamp(1)));
    cluster.submit_as(leader, 2, "a", Some(stamp(1)));
    assert!(cluster.responses.is_empty());
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(2));
    assert_eq!((cluster.index_of(1), cluster.index_of(2)), (1, 1));
}

/// A service with a fixed client ID may restart its numbering. `recent_bytes_max` decides whether the first copy is in
/// memory or only on disk.
#[test]
fn sequence_of_another_operation_is_refused() {
    for recent_bytes_max in [usize::MAX, 0] {
        let mut cluster = RaftTestCluster::with(1, |config| config.recent_bytes_max = recent_bytes_max);
        let leader = cluster.elect();
        cluster.submit_as(leader, 1, "a", Some(stamp(0)));
        cluster.submit_as(leader, 2, "b", Some(stamp(1)));
        cluster.submit_as(leader, 3, "other", Some(stamp(0)));
        cluster.submit_as(leader, 4, "a", Some(stamp(0)));
        cluster.submit_as(leader, 5, "c", Some(stamp(2)));
        assert_eq!(
            cluster.responses[&3],
            Err(ProposalRejection::SequenceReused(OperationIndex(1)))
        );
        assert_eq!((cluster.index_of(4), cluster.index_of(5)), (1, 3));
        // This only asks for the index, as the operation is never appended.
        let asking = ClientSessionSequence {
            acknowledged_through: 1,
            ..stamp(1)
        };
        cluster.submit_as(leader, 6, "anything", Some(asking));
        assert_eq!(cluster.index_of(6), 2);
        assert!(cluster.responses[&6].as_ref().unwrap().not_compared);
    }
}

#[test]
fn stream_ends_at_a_sequence_of_another_operation() {
    for recent_bytes_max in [usize::MAX, 0] {
        let mut cluster = RaftTestCluster::with(1, |config| config.recent_bytes_max = recent_bytes_max);
        let leader = cluster.elect();
        for (request, data) in [(1, "a"), (2, "b"), (3, "c")] {
            cluster.submit_as(leader, request, data, Some(stamp(request)));
        }
        let now = cluster.now;
        for (stream, request, sequence, data) in [
            (1, 11, 1, "a"),
            (1, 12, 2, "b"),
            (1, 13, 4, "d"),
            (2, 21, 1, "a"),
            (2, 22, 3, "other"),
            (2, 23, 5, "e"),
        ] {
            let operation = PlainOperation {
                data: data.into(),
                session: Some(stamp(sequence)),
            };
            let proposal = plain(request, Some(stream), operation);
            cluster.raft(leader).submit(now, proposal);
        }
        cluster.flush(leader);
        assert_eq!(
            [11, 12, 13, 21].map(|request| cluster.index_of(request)),
            [1, 2, 4, 1]
        );
        assert_eq!(
            cluster.responses[&22],
            Err(ProposalRejection::SequenceReused(OperationIndex(3)))
        );
        assert!(matches!(
            cluster.responses[&23],
            Err(ProposalRejection::NotAppended(_))
        ));
    }
}

#[test]
fn proposals_of_a_closed_stream_are_answered() {
    let mut cluster = RaftTestCluster::with(1, |config| config.recent_bytes_max = 0);
    let leader = cluster.elect();
    cluster.submit_as(leader, 1, "a", Some(stamp(1)));
    let now = cluster.now;
    for (request, sequence) in [(11, 1), (12, 2)] {
        let operation = PlainOperation {
            data: "other".into(),
            session: Some(stamp(sequence)),
        };
        let proposal = plain(request, Some(1), operation);
        cluster.raft(leader).submit(now, proposal);
    }
    cluster.raft(leader).stream_closed(1);
    cluster.flush(leader);
    assert_eq!(
        cluster.responses[&11],
        Err(ProposalRejection::SequenceReused(OperationIndex(1)))
    );
    assert!(matches!(
        cluster.responses[&12],
        Err(ProposalRejection::NotAppended(_))
    ));
    assert!(cluster.members[&leader].streams.is_empty());
}

#[test]
fn leader_that_lost_its_leadership_answers_no_repeated_sequence() {
    let mut cluster = RaftTestCluster::with(3, |config| config.recent_bytes_max = 0);
    let leader = cluster.elect();
    cluster.submit_as(leader, 1, "a", Some(stamp(0)));
    let now = cluster.now;
    let operation = PlainOperation {
        data: "a".into(),
        session: Some(stamp(0)),
    };
    let raft = cluster.raft(leader);
    raft.submit(now, plain(2, None, operation));
    let effects = raft.flush(now);
    assert!(
        effects.iter().any(|effect| matches!(
            effect,
            ReplicaEffect::Application(ProposalEffect::ReadFirstCopy { id: 2, .. })
        )),
        "{effects:?}"
    );
    cluster.isolated.insert(leader);
    cluster.run(Duration::from_secs(10));
    assert_ne!(cluster.raft(leader).role(), RaftRole::Leader);
    let now = cluster.now;
    cluster.raft(leader).first_copy_read(now, 2, None);
    cluster.flush(leader);
    assert_eq!(cluster.responses[&2], Err(ProposalRejection::LeadershipLost));
}

/// Another leader may have committed the operation that the client retries.
#[test]
fn sequence_of_an_uncommitted_operation_is_not_reported_as_reused() {
    let mut cluster = RaftTestCluster::with(3, |_| {});
    let leader = cluster.elect();
    cluster.isolated.insert(leader);
    cluster.submit_as(leader, 1, "uncommitted", Some(stamp(0)));
    cluster.submit_as(leader, 2, "other", Some(stamp(0)));
    assert!(
        matches!(cluster.responses[&2], Err(ProposalRejection::NotAppended(_))),
        "{:?}",
        cluster.responses[&2]
    );
}

/// The stamp of a client with that identity, or of a member if there is none.
fn stamp_by(name: &str, owner: Option<&str>, sequence: u64) -> ClientSessionSequence {
    let client_id = owner.map_or_else(|| name.into(), |owner| crate::session::owner::claim(name, owner));
    ClientSessionSequence {
        client_id,
        ..stamp(sequence)
    }
}

#[test]
fn session_keeps_its_owner_and_earlier_answers_across_leaders() {
    let foreign = Err(ProposalRejection::ForeignSession);
    for name in ["shop".to_owned(), "x".repeat(256)] {
        let mut cluster = RaftTestCluster::new(3);
        let mut leader = cluster.elect();
        let steps = [
            (&*name, Some(""), 1, Ok(1)),
            (&name, Some("a"), 1, Ok(1)),
            (&name, Some("a"), 2, Ok(2)),
            // These IDs are sorted next to that of the owned session.
            ("shop\0", Some("b"), 1, Ok(3)),
            ("shop\0by", Some("b"), 1, Ok(4)),
            (&name, Some("b"), 2, foreign.clone()),
            (&name, Some("b"), 3, foreign.clone()),
            (&name, Some(""), 3, foreign.clone()),
            (&name, Some("a"), 1, Ok(1)),
            (&name, None, 2, Ok(2)),
            (&name, None, 3, Ok(5)),
            (&name, Some("a"), 3, Ok(5)),
            ("~1.99", Some("a"), 1, Err(ProposalRejection::SessionExpired)),
        ];
        for (request, (name, owner, sequence, expected)) in (1..).zip(steps) {
            cluster.submit_as(leader, request, "op", Some(stamp_by(name, owner, sequence)));
            let response = cluster.responses[&request]
                .clone()
                .map(|committed| committed.operation_index.0);
            assert_eq!(response, expected, "request {request}");
            cluster.isolated.insert(leader);
            leader = cluster.elect();
            cluster.isolated.clear();
        }
    }
}

#[test]
fn sequence_of_a_compacted_operation_is_compared_with_the_copy_of_the_replicator() {
    let reused = ProposalRejection::SequenceReused(OperationIndex(1));
    for (copy, expected) in [
        (Some("a"), Ok(false)),
        (Some("other"), Err(reused)),
        (None, Ok(true)),
    ] {
        let mut cluster = RaftTestCluster::new(1);
        let leader = cluster.elect();
        cluster.submit_as(leader, 1, "a", Some(stamp(1)));
        cluster.compact(leader);
        let now = cluster.now;
        for (id, sequence) in [(11, 1), (12, 2)] {
            let operation = PlainOperation {
                data: "a".into(),
                session: Some(stamp(sequence)),
            };
            let stream = Some(1);
            cluster.raft(leader).submit(now, plain(id, stream, operation));
        }
        cluster.run(Duration::from_secs(1));
        assert_eq!(cluster.replicator_requests.hashes, [(11, 1)]);
        assert_eq!(cluster.responses.len(), 1, "the stream waits");
        let now = cluster.now;
        let hash = copy.map(|copy| xxhash_rust::xxh3::xxh3_64(copy.as_bytes()));
        cluster.raft(leader).first_copy_hashed(now, 11, hash);
        cluster.flush(leader);
        cluster.run(Duration::from_secs(1));
        let response = cluster.responses[&11].clone();
        assert_eq!(
            response.map(|committed| committed.not_compared),
            expected,
            "{copy:?}"
        );
        assert_eq!(cluster.responses[&12].is_ok(), expected.is_ok(), "{copy:?}");
    }
}
