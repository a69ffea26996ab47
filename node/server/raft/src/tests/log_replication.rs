//! Log replication (Raft 5.3).

use raftlog_model::ids::OperationIndex;

use super::*;

#[test]
fn s5_3_entry_on_a_majority_of_disks_is_committed_everywhere_at_once() {
    let mut cluster = RaftTestCluster::new(5);
    let leader = cluster.elect();
    for request in 1..=3 {
        cluster.submit(leader, request);
        assert_eq!(cluster.index_of(request), request);
    }
    let commit = cluster.members[&leader].commit();
    assert_eq!(commit, LogIndex(4), "a no-op and three operations");
    assert!(
        cluster.members.values().all(|raft| raft.commit() == commit),
        "with no heartbeat in between"
    );
}

#[test]
fn s5_3_commit_index_update_needs_no_response() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.sent.clear();
    cluster.submit(leader, 1);
    let responses = cluster
        .sent
        .iter()
        .filter(|message| matches!(message.body, ToyMessageBody::AppendEntriesResponse(_)));
    assert_eq!(
        responses.count(),
        2,
        "one answer for the entry from each follower"
    );
    assert!(cluster.members.values().all(|raft| raft.commit() == LogIndex(2)));
}

#[test]
fn s5_3_minority_commits_nothing() {
    let mut cluster = RaftTestCluster::new(5);
    let leader = cluster.elect();
    cluster.isolated.extend(&cluster.followers(leader)[..3]);
    cluster.submit(leader, 1);
    assert!(!cluster.responses.contains_key(&1));
}

#[test]
fn s5_3_leaders_disk_counts_like_any_other() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.stall(leader);
    cluster.submit(leader, 1);
    assert_eq!(cluster.index_of(1), 1, "the two followers are a majority");
    let followers = cluster.followers(leader);
    cluster.stall(followers[0]);
    cluster.submit(leader, 2);
    assert!(
        !cluster.responses.contains_key(&2),
        "only one of three disks works"
    );
    cluster.resume_disk(leader);
    assert_eq!(cluster.index_of(2), 2);
}

#[test]
fn s5_3_leader_replaces_conflicting_entries() {
    let mut cluster = RaftTestCluster::new(3);
    let old = cluster.elect();
    cluster.submit(old, 1);
    // The old leader appends entries alone, which are lost.
    cluster.isolated.insert(old);
    for request in 2..=30 {
        cluster.submit(old, request);
    }
    let new = cluster.elect();
    for request in 31..=40 {
        cluster.submit(new, request);
    }
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(3));
    assert_eq!(
        cluster.members[&old].log().last(),
        cluster.members[&new].log().last()
    );
    assert_eq!(
        cluster.members[&old].log().replicated_state(),
        cluster.members[&new].log().replicated_state()
    );
    assert_eq!(cluster.disks[&old].entries, cluster.disks[&new].entries);
    assert_eq!(cluster.responses[&2], Err(ProposalRejection::LeadershipLost));
    assert_eq!(cluster.index_of(40), 11);
}

#[test]
fn s5_3_entries_in_flight_to_a_stalled_follower_are_bounded() {
    let mut cluster = RaftTestCluster::with(3, |config| config.in_flight_bytes_max = 1_000);
    let leader = cluster.elect();
    let slow = cluster.followers(leader)[0];
    cluster.stall(slow);
    for request in 1..=100 {
        cluster.submit(leader, request);
    }
    let progress = cluster.members[&leader]
        .progress()
        .find(|(member, _)| *member == id(slow))
        .unwrap()
        .1;
    assert!(
        (1..=1_200).contains(&progress.in_flight_bytes()),
        "{}",
        progress.in_flight_bytes()
    );
    assert_eq!(cluster.index_of(100), 100);
    cluster.run(Duration::from_secs(5));
    assert_eq!(cluster.leader(), Some(leader));
    cluster.resume_disk(slow);
    cluster.run(Duration::from_secs(2));
    assert_eq!(cluster.disks[&slow].entries, cluster.disks[&leader].entries);
}

#[test]
fn s5_3_lagging_follower_receives_old_entries_from_the_leaders_disk() {
    let mut cluster = RaftTestCluster::with(3, |config| config.recent_bytes_max = 1_000);
    let leader = cluster.elect();
    let away = cluster.followers(leader)[0];
    cluster.isolated.insert(away);
    for request in 1..=200 {
        cluster.submit(leader, request);
    }
    assert!(cluster.members[&leader].log().recent_bytes() <= 1_000);
    cluster.raft(leader).peer_stream_broken(id(away));
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.disks[&away].entries, cluster.disks[&leader].entries);
}

#[test]
fn s5_3_lost_messages_are_sent_again() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let now = cluster.now;
    cluster.raft(leader).submit(now, 1, "op");
    cluster.flush(leader);
    cluster.queue.clear();
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.index_of(1), 1);
}

#[test]
fn s5_3_follower_rejects_entries_that_no_leader_can_have_sent() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    let follower = cluster.followers(leader)[0];
    let term = cluster.members[&leader].term();
    let held = cluster.disks[&leader].entries.clone();
    let log = cluster.members[&leader].log();
    let next = log
        .replicated_state()
        .next_entry(log.last().index + 1, term, TestRaftPayload::Operation("x"));
    let first = held[0].clone();
    let second = held[1].clone();
    let bad = [
        (
            "a gap",
            second.log_index,
            LogEntry {
                log_index: next.log_index + 1,
                ..next.clone()
            },
        ),
        (
            "another hash",
            second.log_index,
            LogEntry {
                running_hash: 1,
                ..next.clone()
            },
        ),
        (
            "another index",
            second.log_index,
            LogEntry {
                operation_index: OperationIndex(9),
                ..next.clone()
            },
        ),
        (
            "a later term",
            second.log_index,
            LogEntry {
                term: term + 1,
                ..next
            },
        ),
        (
            "a committed entry",
            first.log_index,
            LogEntry {
                term: term - 1,
                ..second
            },
        ),
    ];
    for (name, previous, entry) in bad {
        let notices = cluster.notices.len();
        let request = ToyAppendEntries {
            previous: LogPosition {
                index: previous,
                term,
            },
            entries: vec![entry].into(),
            commit: LogIndex(0),
            round: 1,
            heartbeat: false,
            minimum_election_timeout: Duration::ZERO,
            read_responses: Vec::new(),
            previous_hash: None,
        };
        let now = cluster.now;
        let message = ReplicaMessage {
            from: id(leader),
            to: id(follower),
            term,
            level: FeatureLevel::FIRST,
            body: ToyMessageBody::AppendEntries(request),
            attachment: None,
        };
        cluster.raft(follower).message(now, message);
        cluster.flush(follower);
        assert!(
            matches!(&cluster.notices[notices..], [RaftNotice::EntriesRejected { .. }]),
            "{name}"
        );
        assert!(cluster.members[&follower].rejection().is_some(), "{name}");
        assert_eq!(cluster.disks[&follower].entries, held, "{name}");
    }
    let heartbeat = |commit| {
        let request = ToyAppendEntries {
            previous: LogPosition {
                index: held[held.len() - 1].log_index,
                term,
            },
            entries: Vec::new().into(),
            commit,
            round: 2,
            heartbeat: true,
            minimum_election_timeout: Duration::ZERO,
            read_responses: Vec::new(),
            previous_hash: None,
        };
        ReplicaMessage {
            from: id(leader),
            to: id(follower),
            term,
            level: FeatureLevel::FIRST,
            body: ToyMessageBody::AppendEntries(request),
            attachment: None,
        }
    };
    let now = cluster.now;
    let last = held[held.len() - 1].log_index;
    cluster.raft(follower).message(now, heartbeat(last + 1));
    assert!(
        cluster.members[&follower].rejection().is_some(),
        "a committed entry is still missing"
    );
    cluster.raft(follower).message(now, heartbeat(last));
    assert_eq!(
        cluster.members[&follower].rejection(),
        None,
        "no committed entry is missing"
    );
}

#[test]
fn s5_3_new_leader_clears_the_rejection_of_an_earlier_leader() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let follower = cluster.followers(leader)[0];
    let term = cluster.members[&leader].term();
    let last = cluster.members[&leader].log().last();
    let bad = LogEntry {
        log_index: last.index + 1,
        term,
        operation_index: OperationIndex(9),
        running_hash: 0,
        payload: TestRaftPayload::Noop,
    };
    let request = ToyAppendEntries {
        previous: last,
        entries: vec![bad].into(),
        commit: LogIndex(0),
        round: 1,
        heartbeat: false,
        minimum_election_timeout: Duration::ZERO,
        read_responses: Vec::new(),
        previous_hash: None,
    };
    for body in [ToyMessageBody::AppendEntries(request), ToyMessageBody::TimeoutNow] {
        assert_eq!(
            cluster.members[&follower].rejection().is_some(),
            body == ToyMessageBody::TimeoutNow
        );
        let message = ReplicaMessage {
            from: id(leader),
            to: id(follower),
            term,
            level: FeatureLevel::FIRST,
            body,
            attachment: None,
        };
        let now = cluster.now;
        cluster.raft(follower).message(now, message);
        cluster.flush(follower);
    }
    cluster.deliver();
    assert_eq!(cluster.leader(), Some(follower));
    assert_eq!(cluster.members[&follower].rejection(), None);
}

#[test]
fn s5_3_leader_ignores_impossible_indexes_and_terms() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    let follower = cluster.followers(leader)[0];
    // A leader that is probing compares a conflict with its probe.
    cluster.raft(leader).peer_stream_broken(id(follower));
    let term = cluster.members[&leader].term();
    let conflict = LogConflict {
        previous: LogIndex::MAX,
        hint: LogPosition::default(),
    };
    let response = |conflict| {
        ToyMessageBody::AppendEntriesResponse(AppendEntriesResponse {
            round: 0,
            match_index: LogIndex(0),
            received: LogIndex(0),
            conflict,
            read_requests: Vec::new(),
            full: StorageFullStatus::default(),
            supports: FeatureLevelRange::default(),
            wants_snapshot_after: None,
            history_after: None,
            execution_fails: false,
            replicator_level: None,
            executor: crate::message::ReportedExecutor::None,
            is_watched: false,
            reserved_bytes: None,
        })
    };
    for (term, body) in [(term, response(Some(conflict))), (Term::MAX, response(None))] {
        let message = ReplicaMessage {
            from: id(follower),
            to: id(leader),
            term,
            level: FeatureLevel::FIRST,
            body,
            attachment: None,
        };
        let now = cluster.now;
        cluster.raft(leader).message(now, message);
        cluster.flush(leader);
    }
    cluster.run(Duration::from_secs(3));
    assert_eq!(
        (cluster.leader(), cluster.members[&leader].term()),
        (Some(leader), term)
    );
    cluster.isolated.insert(leader);
    assert_ne!(cluster.elect(), leader, "a later term is still possible");
}

/// A slow link may break before a large batch has passed, from memory or from disk.
#[test]
fn broken_streams_make_batches_smaller_until_entries_arrive() {
    for recent_bytes_max in [usize::MAX, 0] {
        let mut cluster = RaftTestCluster::with(3, |config| config.recent_bytes_max = recent_bytes_max);
        let leader = cluster.elect();
        let follower = cluster.followers(leader)[0];
        cluster.isolated.insert(follower);
        let data: &'static str = "x".repeat(1_000).leak();
        for request in 1..=600 {
            cluster.submit_data(leader, request, data);
        }
        for _ in 0..5 {
            cluster.raft(leader).peer_stream_broken(id(follower));
        }
        cluster.isolated.clear();
        cluster.sent.clear();
        cluster.run(Duration::from_secs(3));
        let last = |n| cluster.members[&n].log().last();
        assert_eq!(last(follower), last(leader));
        let batches = cluster.sent.iter().filter_map(|message| match &message.body {
            ToyMessageBody::AppendEntries(append) if message.to == id(follower) => Some(&append.entries),
            _ => None,
        });
        let bytes = batches.map(|entries| entries.iter().map(LogEntry::weight).sum::<usize>());
        let bytes: Vec<usize> = bytes.filter(|&bytes| bytes > 0).collect();
        assert!(bytes[0] <= 128 << 10, "{bytes:?}");
        assert!(bytes.iter().any(|&bytes| bytes > 200 << 10), "{bytes:?}");
        assert!(
            bytes.iter().sum::<usize>() < 1 << 20,
            "each entry is sent about once: {bytes:?}"
        );
    }
}

#[test]
fn commit_index_waits_for_the_next_entries_only_under_load() {
    let interval = Duration::from_millis(5);
    let mut cluster = RaftTestCluster::with(3, |config| config.commit_notice_interval = interval);
    let leader = cluster.elect();
    let follower = cluster.followers(leader)[0];
    let lag =
        |cluster: &RaftTestCluster| cluster.members[&leader].commit() - cluster.members[&follower].commit();
    cluster.run(interval * 20);
    for (request, expected) in [(1, 0), (2, 1), (3, 1)] {
        cluster.submit(leader, request);
        assert_eq!((cluster.index_of(request), lag(&cluster)), (request, expected));
    }
    cluster.run(interval);
    assert_eq!(lag(&cluster), 0);
}
