//! Members whose running hashes differ: only the member that contradicts a quorum stops.

use std::sync::Arc;

use super::*;
use crate::message::RunningHashAtEntry;

/// The same log with one operation changed, and all hashes after it.
fn altered(entries: &[LogEntry], changed: u64) -> Vec<LogEntry> {
    let mut replicated_state = ReplicatedState::new(configuration(0));
    let mut altered = Vec::new();
    for entry in entries {
        let mut payload = entry.payload.clone();
        if entry.log_index == LogIndex(changed)
            && let TestRaftPayload::Operation(operation) = &mut payload
        {
            *operation = "another";
        }
        let entry = replicated_state.next_entry(entry.log_index, entry.term, payload);
        replicated_state.apply(&entry);
        altered.push(entry);
    }
    altered
}

impl RaftTestCluster {
    /// A cluster with a leader and ten operations.
    fn with_ten_operations(voters: u64) -> (Self, u64) {
        let mut cluster = Self::new(voters);
        let leader = cluster.elect();
        for request in 1..=10 {
            cluster.submit(leader, request);
        }
        cluster.run(SECOND);
        (cluster, leader)
    }

    /// Restarts a member with a log that differs from entry `changed` on and is consistent in itself.
    fn alter_log(&mut self, n: u64, changed: u64) {
        let disk = self.disks.get_mut(&n).unwrap();
        disk.entries = altered(&disk.entries, changed);
        self.restart(n);
    }

    /// Flips a bit in the running hash in a member's memory.
    fn flip_hash(&mut self, n: u64) {
        let raft = self.members.get_mut(&n).unwrap();
        raft.state_mut().flip_hash();
    }

    fn stopped(&self) -> Vec<u64> {
        self.stopped.keys().copied().collect()
    }

    fn assert_makes_progress(&mut self, request: RequestId) {
        self.run(20 * SECOND);
        let leader = self.elect();
        self.submit(leader, request);
        self.run(SECOND);
        assert!(self.index_of(request) > 0);
    }
}

#[test]
fn corrupt_follower_stops_and_reports_the_difference() {
    for changed in [2, 5, 11] {
        let (mut cluster, leader) = RaftTestCluster::with_ten_operations(5);
        let corrupt = cluster.followers(leader)[1];
        cluster.alter_log(corrupt, changed);
        cluster.run(2 * SECOND);
        assert_eq!(cluster.stopped(), [corrupt], "{changed}: {:?}", cluster.stopped);
        let why = &cluster.stopped[&corrupt];
        let last = cluster.disks[&corrupt].entries.last().unwrap();
        let other = cluster.members[&leader].log().replicated_state().running_hash;
        for part in [
            format!("{:016x}", last.running_hash),
            format!("{other:016x}"),
            "up to index 10 (log entry 11".to_owned(),
            format!("raftctl member replace {corrupt}"),
        ] {
            assert!(why.contains(&part), "{why} should contain {part}");
        }
        assert!(!why.contains('\n'));
        cluster.assert_makes_progress(11);
    }
}

#[test]
fn corrupt_member_stops_though_other_logs_are_longer() {
    let (mut cluster, leader) = RaftTestCluster::with_ten_operations(3);
    let corrupt = cluster.followers(leader)[0];
    cluster.isolated.insert(corrupt);
    for request in 11..=20 {
        cluster.submit(leader, request);
    }
    // The other members have its entries on disk only.
    let others: Vec<u64> = (1..=3).filter(|&n| n != corrupt).collect();
    for &n in &others {
        cluster.raft(n).log_mut().evict_committed();
    }
    cluster.isolated.clear();
    cluster.alter_log(corrupt, 4);
    cluster.run(5 * SECOND);
    assert_eq!(cluster.stopped(), [corrupt], "{:?}", cluster.stopped);
    cluster.assert_makes_progress(21);
}

#[test]
fn corrupt_leader_stops_alone() {
    let (mut cluster, leader) = RaftTestCluster::with_ten_operations(5);
    cluster.flip_hash(leader);
    cluster.submit(leader, 11);
    cluster.run(2 * SECOND);
    assert_eq!(cluster.stopped(), [leader], "{:?}", cluster.stopped);
    cluster.assert_makes_progress(12);
    assert_eq!(cluster.stopped(), [leader]);
}

#[test]
fn corrupt_leader_stops_without_new_proposals() {
    let (mut cluster, leader) = RaftTestCluster::with_ten_operations(3);
    cluster.flip_hash(leader);
    cluster.run(2 * SECOND);
    assert_eq!(cluster.stopped(), [leader], "{:?}", cluster.stopped);
    cluster.assert_makes_progress(11);
}

#[test]
fn corrupt_member_that_becomes_leader_stops() {
    let (mut cluster, leader) = RaftTestCluster::with_ten_operations(3);
    let corrupt = cluster.followers(leader)[0];
    cluster.isolated.insert(leader);
    cluster.alter_log(corrupt, 3);
    let now = cluster.now;
    cluster.raft(corrupt).start_election(now, ElectionCause::Transfer);
    cluster.flush(corrupt);
    cluster.deliver();
    assert_eq!(cluster.members[&corrupt].role(), RaftRole::Leader);
    cluster.run(SECOND);
    assert_eq!(
        cluster.stopped(),
        [0; 0],
        "two of three members with different hashes are no quorum"
    );
    cluster.isolated.clear();
    cluster.run(10 * SECOND);
    assert_eq!(cluster.stopped(), [corrupt], "{:?}", cluster.stopped);
    cluster.assert_makes_progress(11);
}

#[test]
fn leader_with_an_entry_corrupt_in_memory_stops() {
    let (mut cluster, leader) = RaftTestCluster::with_ten_operations(3);
    let behind = cluster.followers(leader)[0];
    cluster.isolated.insert(behind);
    cluster.submit(leader, 11);
    let log = cluster.raft(leader).log_mut();
    let last = log.last().index;
    let mut entry = log.entry(last).unwrap().clone();
    let TestRaftPayload::Operation(operation) = &mut entry.payload else {
        panic!("the last entry is not an operation")
    };
    *operation = "oq";
    log.overwrite_last(entry);
    cluster.isolated.clear();
    cluster.run(5 * SECOND);
    assert_eq!(cluster.stopped(), [leader]);
    let why = &cluster.stopped[&leader];
    assert!(why.contains("index 11 (log entry 12) does not match"), "{why}");
    cluster.assert_makes_progress(12);
}

#[test]
fn no_member_stops_without_a_quorum_of_equal_hashes() {
    let (mut cluster, leader) = RaftTestCluster::with_ten_operations(2);
    let other = cluster.followers(leader)[0];
    cluster.alter_log(other, 3);
    cluster.run(30 * SECOND);
    assert_eq!(cluster.stopped(), [0; 0]);
    assert!(cluster.members.values().any(|raft| raft.rejection().is_some()));
}

#[test]
fn corrupt_learners_stop_and_have_no_vote() {
    let (mut cluster, leader) = RaftTestCluster::with_ten_operations(1);
    cluster.add_learner(leader, 2);
    cluster.add_learner(leader, 3);
    for n in [2, 3] {
        cluster.alter_log(n, 4);
    }
    cluster.run(2 * SECOND);
    assert_eq!(cluster.stopped(), [2, 3], "{:?}", cluster.stopped);
    cluster.submit(leader, 11);
    assert_eq!(cluster.index_of(11), 11);
}

#[test]
fn no_member_stops_because_of_the_leaders_hash_alone() {
    let lies: [fn(&mut ToyAppendEntries); 3] = [
        |append| append.previous_hash = append.previous_hash.map(|hash| hash ^ 1),
        |append| {
            for entry in Arc::make_mut(&mut append.entries) {
                entry.running_hash ^= 1 << 40;
            }
        },
        |append| {
            for entry in Arc::make_mut(&mut append.entries) {
                if let TestRaftPayload::Operation(operation) = &mut entry.payload {
                    *operation = "lie";
                }
            }
        },
    ];
    for (at, lie) in lies.iter().enumerate() {
        let (mut cluster, leader) = RaftTestCluster::with_ten_operations(5);
        let victims = cluster.followers(leader);
        for request in 11..=13 {
            let now = cluster.now;
            cluster.raft(leader).submit(now, request, "op");
            cluster.flush(leader);
            for message in &mut cluster.queue {
                if let ToyMessageBody::AppendEntries(append) = &mut message.body {
                    lie(append);
                }
            }
            cluster.deliver();
        }
        cluster.run(20 * SECOND);
        for victim in victims {
            assert!(
                !cluster.stopped.contains_key(&victim),
                "lie {at}: {:?}",
                cluster.stopped
            );
        }
        let accepting = cluster.members.values().filter(|raft| raft.rejection().is_none());
        assert!(accepting.count() >= 4, "lie {at}: followers still accept entries");
    }
}

#[test]
fn hashes_are_requested_once_per_heartbeat_interval() {
    let (mut cluster, leader) = RaftTestCluster::with_ten_operations(3);
    let other = cluster.followers(leader)[0];
    cluster.sent.clear();
    let position = cluster.members[&other].log().last();
    let lie = RunningHashAtEntry {
        position,
        running_hash: 1,
    };
    for _ in 0..100 {
        let now = cluster.now;
        cluster.raft(other).message(
            now,
            ReplicaMessage {
                from: id(leader),
                to: id(other),
                term: Term(0),
                level: FeatureLevel::FIRST,
                body: ToyMessageBody::CompareHash(lie),
                attachment: None,
            },
        );
        cluster.flush(other);
    }
    let asked = cluster
        .sent
        .iter()
        .filter(|message| matches!(message.body, ToyMessageBody::CompareHash(_)))
        .count();
    assert_eq!(asked, 2, "one request to each other member");
    cluster.deliver();
    assert_eq!(cluster.stopped(), [0; 0]);
}
