//! Snapshots from a leader (Raft 7).

use proptest::prelude::*;
use raftlog_model::ids::OperationIndex;

use super::*;
use crate::SnapshotInstallOutcome;

impl RaftTestCluster {
    fn needs_snapshot(&self, leader: u64) -> Vec<u64> {
        let progress = self.members[&leader].progress();
        let needs = progress.filter(|(_, progress)| progress.needs_snapshot());
        needs.map(|(id, _)| id.get()).collect()
    }
}

/// A cluster whose leader has compacted entries that a follower lacks: with the leader, the follower and the snapshot.
fn cluster_with_lagging_follower() -> (RaftTestCluster, u64, u64, TestRaftSnapshot) {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let lagging = cluster.followers(leader)[0];
    cluster.isolated.insert(lagging);
    for request in 1..=5 {
        cluster.submit(leader, request);
    }
    let snapshot = cluster.compact(leader);
    cluster.submit(leader, 6);
    cluster.isolated.clear();
    cluster.sent.clear();
    (cluster, leader, lagging, snapshot)
}

/// The follower gets heartbeats without entries, at a bounded rate, and requests for the snapshot.
#[test]
fn s7_follower_without_compacted_entries_is_sent_a_snapshot() {
    let (mut cluster, leader, lagging, (position, _)) = cluster_with_lagging_follower();
    cluster.run(Duration::from_secs(10));
    assert_eq!(cluster.leader(), Some(leader), "heartbeats reach it");
    assert!(cluster.sent.len() < 100, "{} messages", cluster.sent.len());
    assert_eq!(cluster.needs_snapshot(leader), [lagging]);
    assert!(cluster.members[&lagging].commit() < position.index);
    let requested = &cluster.snapshots_requested;
    assert!(requested.iter().all(|request| *request == (leader, lagging)));
    assert!((8..=10).contains(&requested.len()), "{requested:?}");
}

#[test]
fn s7_snapshot_is_requested_once_per_heartbeat_and_only_for_reachable_followers() {
    let (mut cluster, leader, lagging, _) = cluster_with_lagging_follower();
    cluster.isolated.insert(lagging);
    cluster.run(Duration::from_secs(10));
    assert_eq!(cluster.snapshots_requested, []);
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(1));
    // Every read sends a message to every follower.
    for request in 1..=50 {
        let now = cluster.now;
        cluster.raft(leader).read_index(now, request);
        cluster.flush(leader);
        cluster.deliver();
    }
    assert_eq!(cluster.snapshots_requested, [(leader, lagging)]);
}

#[test]
fn s7_follower_with_a_nearly_full_log_gets_a_snapshot() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let follower = cluster.followers(leader)[0];
    for request in 1..=5 {
        cluster.submit(leader, request);
    }
    cluster.run(Duration::from_secs(2));
    let wants = |cluster: &mut RaftTestCluster, lagging| {
        cluster.snapshots_requested.clear();
        cluster.raft(follower).request_snapshot(lagging);
        cluster.run(Duration::from_secs(1));
        for request in 1..=20 {
            let now = cluster.now;
            cluster.raft(leader).read_index(now, request + 1_000 * now.0);
            cluster.flush(leader);
            cluster.deliver();
        }
        cluster.snapshots_requested.clone()
    };
    assert_eq!(
        wants(&mut cluster, Some(LogIndex(0))),
        [],
        "the leader has no snapshot"
    );
    let snapshot = cluster.compact(leader);
    let (position, _) = snapshot;
    assert_eq!(
        wants(&mut cluster, Some(position.index)),
        [],
        "the snapshot would free nothing"
    );
    assert_eq!(
        wants(&mut cluster, Some(position.index - 1)),
        [(leader, follower)]
    );
    cluster.submit(leader, 6);
    assert_eq!(cluster.index_of(6), 6, "commits do not wait for the snapshot");
    let log = cluster.members[&follower].log().last();
    assert_eq!(
        cluster.install(follower, snapshot.clone()),
        Some(SnapshotInstallOutcome::Unchanged)
    );
    assert_eq!(cluster.members[&follower].log().last(), log, "the log stays");
    assert_eq!(wants(&mut cluster, None), []);
    assert_eq!(
        cluster.install(follower, snapshot),
        None,
        "the log has space again"
    );
}

#[test]
fn s7_follower_continues_after_the_snapshot() {
    let (mut cluster, leader, lagging, snapshot) = cluster_with_lagging_follower();
    cluster.run(Duration::from_secs(1));
    assert_eq!(
        cluster.install(lagging, snapshot),
        Some(SnapshotInstallOutcome::LogReplaced)
    );
    let log = cluster.members[&lagging].log();
    let leaders = cluster.members[&leader].log();
    assert_eq!(
        (log.last(), log.replicated_state()),
        (leaders.last(), leaders.replicated_state())
    );
    assert_eq!(cluster.needs_snapshot(leader), [0; 0]);
    cluster.submit(leader, 7);
    assert_eq!(
        cluster.members[&lagging].commit(),
        cluster.members[&leader].commit()
    );
    cluster.restart(lagging);
    cluster.isolated.insert(leader);
    cluster.elect();
    let last = |n: &u64| cluster.members[n].log().last();
    assert_eq!(
        last(&lagging),
        last(&cluster.followers(leader)[1]),
        "the two remaining members elect a leader"
    );
}

/// The leader compacts more entries while the snapshot is being sent.
#[test]
fn s7_follower_that_still_lags_is_sent_a_newer_snapshot() {
    let (mut cluster, leader, lagging, snapshot) = cluster_with_lagging_follower();
    cluster.run(Duration::from_secs(1));
    let later = cluster.compact(leader);
    cluster.install(lagging, snapshot);
    cluster.run(Duration::from_secs(2));
    assert_eq!(cluster.needs_snapshot(leader), [lagging]);
    assert_eq!(
        cluster.install(lagging, later),
        Some(SnapshotInstallOutcome::LogReplaced)
    );
    assert_eq!(cluster.needs_snapshot(leader), [0; 0]);
}

#[test]
fn s7_leader_installs_no_snapshot() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let replicated_state = first_state(configuration(3), FeatureLevel::LATEST);
    let now = cluster.now;
    let position = LogPosition {
        index: LogIndex(9),
        term: Term(1),
    };
    assert_eq!(
        cluster.install(leader, (position, replicated_state.clone())),
        None
    );
    let last = cluster.members[&leader].log().last();
    let installed = cluster
        .raft(leader)
        .snapshot_installed(now, position, replicated_state);
    assert_eq!(installed, Ok(SnapshotInstallOutcome::Unchanged));
    assert_eq!(cluster.members[&leader].log().last(), last);
}

/// A joint configuration in the snapshot is in force.
#[test]
fn s7_snapshot_brings_its_configuration() {
    let mut raft = member(
        3,
        3,
        RaftConfig::new(id(3)),
        &TestRaftDisk::default(),
        MonotonicTime(0),
    );
    let joint = configuration(3).next_toward(&configuration(2), LogIndex(4));
    assert!(joint.is_joint());
    let replicated_state = ReplicatedState::new(joint.clone());
    let position = LogPosition {
        index: LogIndex(5),
        term: Term(2),
    };
    raft.observe_peer_term(MonotonicTime(1), Term(2));
    let installed = raft.snapshot_installed(MonotonicTime(1), position, replicated_state);
    assert_eq!(installed, Ok(SnapshotInstallOutcome::LogReplaced));
    assert_eq!(
        (raft.configuration(), raft.committed_configuration()),
        (&joint, &joint)
    );
}

/// Other members may have voted for its previous log: with fewer or other entries it must not be elected.
#[test]
fn s5_4_1_candidate_whose_log_is_replaced_becomes_a_follower() {
    for own in [vec![1, 1, 1], vec![1]] {
        let entries = entries_of(&own);
        let disk = TestRaftDisk::holding(HardState::default(), entries);
        let mut raft = member(1, 3, RaftConfig::new(id(1)), &disk, MonotonicTime(0));
        let now = raft.deadline();
        raft.tick(now);
        raft.observe_peer_term(now, Term(2));
        let now = raft.deadline();
        raft.tick(now);
        assert_eq!(raft.role(), RaftRole::PreCandidate);
        let (position, replicated_state) = snapshot_at(&[2, 2, 2], 2);
        raft.prepare_snapshot(now, position).unwrap();
        raft.snapshot_installed(now, position, replicated_state).unwrap();
        assert_eq!(raft.role(), RaftRole::Follower, "{own:?}");
    }
}

#[test]
fn s5_1_member_adopts_a_higher_term_from_other_streams() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let now = cluster.now;
    let term = cluster.members[&leader].term();
    for (heard, expected) in [
        (term, term),
        (Term::MAX, term),
        (term - 1, term),
        (term + 1, term + 1),
    ] {
        cluster.raft(leader).observe_peer_term(now, heard);
        assert_eq!(cluster.members[&leader].term(), expected);
    }
    assert_eq!(cluster.members[&leader].role(), RaftRole::Follower);
}

#[test]
fn s7_snapshot_that_contradicts_the_log_is_rejected() {
    // Another leader may have committed the last entry while the snapshot's state was read from disk.
    let cases = [
        ("other operations", 2, 1, 0),
        ("another term", 2, 3, 0),
        ("a future term", 9, 9, 0),
        ("other operations than the committed operations", 2, 1, 3),
        ("another term than the committed term", 2, 3, 3),
    ];
    for (name, index, term, commit) in cases {
        let position = LogPosition {
            index: LogIndex(index),
            term: Term(term),
        };
        let replicated_state = first_state(configuration(3), FeatureLevel::LATEST);
        let state = HardState {
            commit: LogIndex(commit),
            ..HardState::default()
        };
        let disk = TestRaftDisk::holding(state, entries_of(&[1, 1, 1]));
        let mut raft = member(1, 3, RaftConfig::new(id(1)), &disk, MonotonicTime(0));
        assert!(
            raft.snapshot_installed(MonotonicTime(1), position, replicated_state)
                .is_err(),
            "{name}"
        );
        assert_eq!(
            (raft.commit(), raft.log().last().index),
            (LogIndex(commit), LogIndex(3)),
            "{name}"
        );
    }
}

/// The entries of a log of three voters, with operations of these terms.
fn entries_of(terms: &[u64]) -> Vec<LogEntry> {
    let mut replicated_state = first_state(configuration(3), FeatureLevel::LATEST);
    let mut entries = Vec::new();
    for (at, &term) in (1..).zip(terms) {
        let payload = TestRaftPayload::Operation("op");
        let entry = replicated_state.next_entry(LogIndex(at), Term(term), payload);
        replicated_state.apply(&entry);
        entries.push(entry);
    }
    entries
}

fn snapshot_at(terms: &[u64], index: usize) -> TestRaftSnapshot {
    let mut replicated_state = first_state(configuration(3), FeatureLevel::LATEST);
    for entry in &entries_of(&terms[..index]) {
        replicated_state.apply(entry);
    }
    let position = LogPosition {
        index: LogIndex(index as u64),
        term: Term(terms[index - 1]),
    };
    (position, replicated_state)
}

/// Ascending terms of log entries, from `first` on.
fn terms(first: u64, lengths: std::ops::Range<usize>) -> impl Strategy<Value = Vec<u64>> {
    proptest::collection::vec(0..2_u64, lengths).prop_map(move |steps| {
        let mut term = first;
        let step = |step| {
            term += step;
            term
        };
        steps.into_iter().map(step).collect()
    })
}

/// A follower with a log of which `committed` entries are committed, and its disk.
fn follower(own: &[u64], committed: usize) -> (RaftReplica, TestRaftDisk) {
    let hard_state = HardState {
        term: Term(20),
        commit: LogIndex(committed as u64),
        ..HardState::default()
    };
    let disk = TestRaftDisk::holding(hard_state, entries_of(own));
    (
        member(1, 3, RaftConfig::new(id(1)), &disk, MonotonicTime(0)),
        disk,
    )
}

fn write(raft: &mut RaftReplica, disk: &mut TestRaftDisk) {
    let tickets: Vec<PersistTicket> = raft
        .flush(MonotonicTime(1))
        .iter()
        .filter_map(|effect| match effect {
            ReplicaEffect::Persist(persist) => {
                disk.write(persist);
                Some(persist.ticket)
            }
            _ => None,
        })
        .collect();
    for ticket in tickets {
        raft.persisted(MonotonicTime(1), ticket);
    }
}

proptest! {
    /// For any common prefix of the two logs, and a crash at any step.
    #[test]
    fn s7_a_follower_holds_the_leaders_log_up_to_the_snapshot(
        common in terms(1, 0..6), own in terms(7, 0..6), leaders in terms(7, 0..6),
        differ in 0..2_u64, committed in 0..6_usize, at in 1..12_usize,
    ) {
        // The two branches have different terms; either may be the later branch.
        let odd = |terms: Vec<u64>, odd: u64| terms.into_iter().map(move |term| term * 2 + odd).collect::<Vec<_>>();
        let own: Vec<u64> = common.iter().copied().chain(odd(own, differ)).collect();
        let leaders: Vec<u64> = common.iter().copied().chain(odd(leaders, 1 - differ)).collect();
        let at = at.min(leaders.len());
        prop_assume!(at > 0);
        let committed = committed.min(common.len());
        let (position, replicated_state) = snapshot_at(&leaders, at);
        let (mut raft, mut disk) = follower(&own, committed);
        raft.observe_peer_term(MonotonicTime(1), Term(40));
        let restarted = |disk: &TestRaftDisk| member(1, 3, RaftConfig::new(id(1)), disk, MonotonicTime(0));

        let Some(ticket) = raft.prepare_snapshot(MonotonicTime(1), position) else {
            prop_assert!(at <= committed);
            return Ok(());
        };
        write(&mut raft, &mut disk);
        prop_assert!(raft.is_persisted(ticket));
        // A crash before the snapshot is saved loses no entry that may be committed.
        let crashed = restarted(&disk);
        let kept = own.len().min(if own.get(at - 1) == Some(&leaders[at - 1]) { usize::MAX } else { at - 1 });
        prop_assert_eq!(crashed.log().last().index.0, kept as u64);

        disk.snapshot = Some((position, replicated_state.clone()));
        // A crash after the snapshot is saved, and before it is installed.
        let crashed = restarted(&disk);
        prop_assert!(crashed.commit() >= position.index);

        let installed = raft.snapshot_installed(MonotonicTime(1), position, replicated_state.clone()).unwrap();
        let keeps_tail = kept >= at;
        prop_assert_eq!(installed, if keeps_tail { SnapshotInstallOutcome::CommitAdvanced } else { SnapshotInstallOutcome::LogReplaced });
        // Entries in a saved snapshot count as persisted without another write.
        prop_assert!(raft.persisted_index() >= raft.log().base().position.index);
        write(&mut raft, &mut disk);
        for raft in [&raft, &crashed, &restarted(&disk)] {
            prop_assert_eq!(raft.commit(), position.index);
            prop_assert_eq!(raft.log().term_at(position.index), Some(position.term));
            prop_assert_eq!(raft.log().operation_index_at(position.index), replicated_state.operation_index);
            prop_assert_eq!(raft.log().last().index.0, if keeps_tail { own.len() as u64 } else { position.index.0 });
            prop_assert_eq!(raft.persisted_index(), raft.log().last().index);
        }
        prop_assert_eq!(raft.log().replicated_state(), crashed.log().replicated_state());
    }
}

/// A member whose log begins after entry 7 of term 3.
fn after_a_snapshot() -> RaftReplica {
    let position = LogPosition {
        index: LogIndex(7),
        term: Term(3),
    };
    let log = ReplicaLog::after_snapshot(
        position,
        first_state(configuration(3), FeatureLevel::LATEST),
        1 << 20,
    );
    let random = ChaCha8Rng::seed_from_u64(1);
    new_replica(
        RaftConfig::new(id(1)),
        HardState::default(),
        log,
        random,
        MonotonicTime(0),
    )
}

#[test]
fn s7_entries_in_a_snapshot_are_committed() {
    let raft = after_a_snapshot();
    assert_eq!(
        (raft.commit(), raft.term(), raft.persisted_index()),
        (LogIndex(7), Term(3), LogIndex(7))
    );
}

/// A leader that does not know the follower's match index may send entries that the follower's snapshot covers.
#[test]
fn s7_follower_skips_entries_that_its_snapshot_covers() {
    let mut raft = after_a_snapshot();
    let entry = |log_index| LogEntry {
        log_index,
        term: Term(3),
        operation_index: OperationIndex(0),
        running_hash: 0,
        payload: TestRaftPayload::Noop,
    };
    let request = ToyAppendEntries {
        previous: LogPosition {
            index: LogIndex(4),
            term: Term(2),
        },
        entries: (5..=9).map(LogIndex).map(entry).collect::<Vec<_>>().into(),
        commit: LogIndex(8),
        round: 1,
        heartbeat: false,
        minimum_election_timeout: Duration::from_millis(1_500),
        read_responses: Vec::new(),
        previous_hash: None,
    };
    let message = ReplicaMessage {
        from: id(2),
        to: id(1),
        term: Term(3),
        level: FeatureLevel::FIRST,
        body: ToyMessageBody::AppendEntries(request),
        attachment: None,
    };
    raft.message(MonotonicTime(1), message);
    let effects = raft.flush(MonotonicTime(1));
    let rejection =
        |effect: &ReplicaEffect| matches!(effect, ReplicaEffect::Notice(RaftNotice::EntriesRejected { .. }));
    assert!(!effects.iter().any(rejection), "{effects:?}");
    assert_eq!(
        (raft.log().last().index, raft.commit()),
        (LogIndex(9), LogIndex(8))
    );
}
