//! Members that keep their whole log.

use std::time::Duration;

use raftlog_model::ids::{MemberId, NodeNumber, OperationIndex};
use raftlog_model::member::RaftMember;
use raftlog_replicate_log::RetainedHistory;
use raftlog_storage::simulated::MemoryDisk;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::history_cluster::{HistoryRetentionTestCluster, STEP};
use super::node::{TestNode, config, corrupt_end_of_log, empty_disk, executed_through, waiting_config};
use super::pair::raft;
use super::pod::{MockReplicator, NodeReplicatorFixture};
use crate::{
    FromReplicator, HistoryState, MemberChangeStep, NodeConfig, NodeInput, NodeLimits, OfflineMember,
    ProposalRejection, ReplicatorProgress, SnapshotPolicy,
};

/// The operations that a node or replicator keeps: all with `--retain-all`, and otherwise those since a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TestRetentionMode {
    All,
    Recent,
}

fn replicator(keeps: TestRetentionMode) -> MockReplicator {
    let mut replicator = MockReplicator::with_state_bytes(100);
    replicator.keeps_history = keeps == TestRetentionMode::All;
    replicator
}

/// A node with a snapshot every 10 entries, and with messages of a few entries. Node 1 forms the cluster.
fn pod(node: NodeNumber, keeps: TestRetentionMode) -> NodeReplicatorFixture {
    let config = NodeConfig {
        retain_all: keeps == TestRetentionMode::All,
        snapshots: SnapshotPolicy {
            every_operations: 10,
            every_bytes: None,
        },
        limits: NodeLimits {
            recent_bytes_max: 1_000,
            append_bytes_max: 500,
            ..NodeLimits::default()
        },
        ..if node == 1 {
            config(1)
        } else {
            waiting_config(node)
        }
    };
    NodeReplicatorFixture::start(config, empty_disk(), replicator(keeps)).unwrap()
}

fn restart(mut pod: NodeReplicatorFixture, keeps: TestRetentionMode) -> NodeReplicatorFixture {
    let retain_all = keeps == TestRetentionMode::All;
    if !pod.replicator.keeps_history {
        pod.replicator.drop_through(pod.replicator.kept);
    }
    pod.config.retain_all = retain_all;
    pod.replicator.keeps_history = retain_all;
    pod.restart().unwrap()
}

/// The first operation of the node's log on disk, and of its log in memory.
fn first_indexes(pod: &NodeReplicatorFixture) -> (u64, u64) {
    let base = raft(&pod.node).log().base().operation_index;
    (pod.status().retention.first_index.0, base.0 + 1)
}

#[test]
fn new_member_gets_every_entry() {
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::All));
    cluster.submit(100, 100);
    let (on_disk, in_memory) = first_indexes(cluster.pod(1));
    assert!(on_disk == 1 && in_memory > 70, "{on_disk}, {in_memory}");
    cluster.add_voter(pod(2, TestRetentionMode::All));
    cluster.assert_history(2, 1);
    assert!(
        cluster.pod(2).status().retention.snapshot_index.0 > 0,
        "it takes its own snapshots"
    );
    cluster.add_learner(pod(3, TestRetentionMode::Recent));
    assert!(
        first_indexes(cluster.pod(3)).0 > 70,
        "a member without the setting starts from a snapshot"
    );
    let progress = cluster.leader().status().progress;
    assert!(
        progress
            .iter()
            .all(|member| member.retain_all == (member.node == 2))
    );
}

#[test]
fn new_state_machine_starts_from_the_leaders_newest_snapshot_and_gets_every_entry() {
    // The leader has no snapshot, a single one, and a log that is compacted in memory.
    for operations in [3, 15, 55] {
        let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::All));
        cluster.submit(operations, 100);
        let has_snapshot = cluster.pod(1).status().retention.snapshot_index.0 > 0;
        assert_eq!(has_snapshot, operations > 3);
        let mut new = pod(2, TestRetentionMode::All);
        new.replicator.awaits_snapshot = true;
        cluster.add_learner(new);
        cluster.assert_history(2, 1);
        let replicator = &cluster.pod(2).replicator;
        assert_eq!(
            (replicator.restored, replicator.awaits_snapshot),
            (u32::from(has_snapshot), false),
            "after {operations} operations"
        );
    }
}

#[test]
fn state_machine_at_a_hole_waits_until_the_leader_has_a_snapshot_that_covers_it() {
    // Without a snapshot, the state machine was added later, and the replicator learns that none follows.
    for (operations, waits) in [(3, false), (55, true)] {
        let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::All));
        cluster.submit(operations, 100);
        let mut new = pod(2, TestRetentionMode::All);
        new.replicator.awaits_snapshot = true;
        new.replicator.expired_operation = Some(OperationIndex(operations + 1));
        cluster.add_learner(new);
        cluster.run(Duration::from_secs(5));
        let replicator = &cluster.pod(2).replicator;
        assert_eq!((replicator.restored, replicator.awaits_snapshot), (0, waits));
        cluster.submit(15, 100);
        cluster.run(Duration::from_secs(5));
        let replicator = &cluster.pod(2).replicator;
        assert_eq!(
            (replicator.restored, replicator.awaits_snapshot),
            (u32::from(waits), false)
        );
        assert_eq!(replicator.executed.index.0, operations + 15);
    }
}

#[test]
fn member_that_was_away_gets_the_entries_that_it_lacks() {
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::All));
    cluster.add_learner(pod(2, TestRetentionMode::All));
    cluster.submit(25, 100);
    let away = cluster.0.remove(&2).unwrap();
    cluster.submit(25, 100);
    let leader = cluster.0.remove(&1).unwrap();
    cluster.0.insert(1, restart(leader, TestRetentionMode::All));
    cluster.submit(50, 100);
    cluster.run(Duration::from_secs(40));
    assert!(first_indexes(cluster.pod(1)).1 > 70);
    cluster.0.insert(2, restart(away, TestRetentionMode::All));
    cluster.run(Duration::from_secs(10));
    cluster.assert_history(2, 1);
}

#[test]
fn replicator_continues_anywhere_in_the_history() {
    let mut pod = pod(1, TestRetentionMode::All);
    let mut positions = vec![pod.replicator.last];
    for _ in 0..60 {
        pod.submit_many(1);
        // Entries without operations.
        pod.open_session().unwrap();
        pod.open_session().unwrap();
        pod.node.run(STEP);
        pod.settle();
        positions.push(pod.replicator.last);
    }
    for position in positions {
        pod.replicator = MockReplicator::at(position);
        pod.replicator.keeps_history = true;
        pod.connect();
        pod.node.run(STEP);
        pod.settle();
        let replicator = &pod.replicator;
        assert_eq!(
            (
                replicator.executed.index.0,
                replicator.restored,
                replicator.closed.len()
            ),
            (60, 0, 0),
            "from {position:?}"
        );
    }
}

#[test]
fn member_with_a_stuck_executor_catches_up_and_skips_nothing() {
    let small = |node| {
        let mut pod = pod(node, TestRetentionMode::All);
        pod.config.snapshots.every_bytes = Some(20_000);
        pod.restart().unwrap()
    };
    let mut cluster = HistoryRetentionTestCluster::of(small(1));
    cluster.submit(100, 1_000);
    let mut stuck = small(2);
    stuck.replicator.is_stuck = true;
    cluster.add_voter(stuck);
    cluster.submit(100, 1_000);
    cluster.run(Duration::from_secs(5));
    let (on_disk, in_memory) = first_indexes(cluster.pod(2));
    assert!(on_disk == 1 && in_memory > 100, "{on_disk}, {in_memory}");
    let stuck = cluster.pod(2);
    stuck.replicator = replicator(TestRetentionMode::All);
    stuck.connect();
    cluster.run(Duration::from_secs(1));
    cluster.assert_history(2, 1);
}

#[test]
fn leader_without_the_history_hands_over() {
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::Recent));
    cluster.add_voter(pod(2, TestRetentionMode::All));
    cluster.add_voter(pod(3, TestRetentionMode::Recent));
    cluster.submit(50, 100);
    let holder = cluster.0.remove(&2).unwrap();
    cluster.add_learner(pod(4, TestRetentionMode::All));
    let progress = cluster.pod(1).status().progress;
    let waiting = progress.iter().find(|member| member.node == 4).unwrap();
    assert_eq!(waiting.waits_for_history_of, Some(2));
    assert_eq!(cluster.pod(4).status().last_index, OperationIndex(0));
    cluster.0.insert(2, holder);
    cluster.run(Duration::from_secs(10));
    assert_eq!(cluster.leader().status().node, 2);
    cluster.assert_history(4, 1);
}

#[test]
fn voter_that_the_quorum_needs_does_not_wait_for_history() {
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::Recent));
    cluster.add_voter(pod(2, TestRetentionMode::All));
    cluster.add_voter(pod(3, TestRetentionMode::Recent));
    let away = cluster.0.remove(&3).unwrap();
    cluster.submit(50, 100);
    cluster.run(Duration::from_secs(40));
    cluster.0.remove(&2);
    let id = away.node.id();
    cluster.0.insert(3, restart(away, TestRetentionMode::All));
    cluster.pod(1).node.handle(NodeInput::PeerStreamBroken(id));
    cluster.run(Duration::from_secs(20));
    cluster.submit(1, 100);
    assert_eq!(cluster.leader().status().commit_index, OperationIndex(51));
    assert!(first_indexes(cluster.pod(3)).0 > 1);
}

#[test]
fn nobody_waits_for_a_voter_that_is_being_replaced() {
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::Recent));
    cluster.add_voter(pod(2, TestRetentionMode::All));
    cluster.add_voter(pod(3, TestRetentionMode::Recent));
    cluster.submit(50, 100);
    let dead = cluster.0.remove(&2).unwrap();
    cluster.add_learner(pod(4, TestRetentionMode::All));
    assert_eq!(cluster.pod(4).status().last_index, OperationIndex(0));
    cluster.change(MemberChangeStep::AddLearner(RaftMember {
        id: MemberId::new(77).unwrap(),
        voter: false,
        ..dead.node.member()
    }));
    assert_eq!(cluster.leader().status().configuration.members().len(), 5);
    assert_eq!(cluster.pod(4).status().last_index, OperationIndex(50));
}

#[test]
fn member_refuses_a_snapshot_that_would_leave_a_gap() {
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::Recent));
    cluster.add_learner(pod(2, TestRetentionMode::All));
    cluster.submit(5, 100);
    let away = cluster.0.remove(&2).unwrap();
    cluster.submit(50, 100);
    cluster.run(Duration::from_secs(40));
    cluster.0.insert(2, away);
    cluster.run(Duration::from_secs(10));
    let status = cluster.pod(2).status();
    assert_eq!((status.retention.first_index.0, status.last_index.0), (1, 5));
    let why = status.waiting_for.unwrap();
    assert!(
        why.contains("has those up to index 5, but its leader offers a snapshot")
            && why.contains("with --retain-all=false"),
        "{why}"
    );
}

#[test]
fn history_that_began_later_survives_restarts_recovery_and_replacement() {
    let mut first = pod(1, TestRetentionMode::Recent);
    first.submit_many(50);
    let mut first = restart(first, TestRetentionMode::All);
    let (begins, _) = first_indexes(&first);
    assert!(begins > 20, "{begins}");
    first.submit_many(50);
    let mut first = restart(first, TestRetentionMode::All);
    let member = OfflineMember::open(&mut first.node.disk).unwrap();
    let random = &mut ChaCha8Rng::seed_from_u64(5);
    member.force_new_cluster(&mut first.node.disk, random).unwrap();
    let mut cluster = HistoryRetentionTestCluster::of(restart(first, TestRetentionMode::All));
    assert_eq!(cluster.pod(1).snapshot_files().len(), 3);
    for node in [2, 3] {
        cluster.add_voter(pod(node, TestRetentionMode::All));
        cluster.submit(40, 100);
        let old = cluster.pod(node - 1).node.id();
        cluster.change(MemberChangeStep::Remove(old));
        cluster.0.remove(&(node - 1));
        cluster.assert_history(node, begins);
    }
    let last = restart(cluster.0.remove(&3).unwrap(), TestRetentionMode::Recent);
    assert_eq!(last.snapshot_files().len(), 2);
}

#[test]
fn node_says_which_history_a_corrupt_first_snapshot_costs() {
    let mut pod = pod(1, TestRetentionMode::Recent);
    pod.submit_many(50);
    let mut pod = restart(pod, TestRetentionMode::All);
    pod.submit_many(50);
    let (begins, _) = first_indexes(&pod);
    pod.corrupt_end(pod.snapshot_files()[0]);
    let pod = restart(pod, TestRetentionMode::All);
    let lost = first_indexes(&pod).0 - 1;
    let expected = format!("no longer passes on the operations up to index {lost},");
    let notices = &pod.node.notices;
    assert!(
        lost >= begins && notices.iter().any(|line| line.contains(&expected)),
        "{expected} {notices:?}"
    );
}

#[test]
fn replicator_gets_no_snapshot_that_would_leave_a_gap() {
    let mut pod = pod(1, TestRetentionMode::Recent);
    pod.submit_many(5);
    pod.node.run(STEP);
    pod.settle();
    let early = pod.replicator.executed;
    pod.submit_many(50);
    pod.replicator = MockReplicator::at(early);
    pod.replicator.keeps_history = true;
    pod.connect();
    pod.node.run(Duration::from_secs(10));
    let why = pod.status().waiting_for.unwrap();
    assert!(why.contains("lacks the history after operation 5"), "{why}");
    // Even an accepted loss does not cost the operations that the replicator has.
    pod.node.handle(NodeInput::AcceptHistoryLoss);
    pod.node.run(STEP);
    pod.connect();
    assert_eq!((pod.replicator.last, pod.replicator.restored), (early, 0));
    let why = pod.status().waiting_for.unwrap();
    assert!(
        why.contains("has those up to index 5, but this node's log begins"),
        "{why}"
    );
}

#[test]
fn lost_state_is_restored_only_after_the_replicator_has_the_operations() {
    let mut pod = pod(1, TestRetentionMode::All);
    pod.submit_many(5);
    pod.node.run(STEP);
    pod.settle();
    let early = pod.replicator.executed;
    pod.submit_many(50);
    pod.replicator.last = early;
    pod.replicator.executed = early;
    pod.replicator.needs_state = true;
    pod.connect();
    pod.node.run(STEP);
    pod.settle();
    let replicator = &pod.replicator;
    assert_eq!((replicator.last.index.0, replicator.restored), (55, 0));
    assert!(replicator.closed[0].contains("has reached the snapshot"));
    pod.connect();
    assert_eq!(pod.replicator.restored, 1);
}

#[test]
fn full_disk_of_the_replicator_refuses_submissions() {
    for keeps in [TestRetentionMode::All, TestRetentionMode::Recent] {
        let mut pod = pod(1, keeps);
        for disk_full in [true, false] {
            pod.send(FromReplicator::Progress(ReplicatorProgress {
                disk_full,
                ..executed_through(pod.replicator.executed.index.0, None)
            }));
            let rejection = pod.submit(b"operation".to_vec(), None).err();
            assert_eq!(
                rejection,
                (keeps == TestRetentionMode::All && disk_full).then_some(ProposalRejection::DiskFull)
            );
        }
    }
}

#[test]
fn corrupt_end_of_the_log_does_not_cost_the_history() {
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, TestRetentionMode::All));
    cluster.add_voter(pod(2, TestRetentionMode::All));
    cluster.submit(25, 100);
    let follower = cluster.pod(2);
    let within = Duration::from_secs(10);
    follower.node.handle(NodeInput::TakeSnapshot { id: 1, within });
    cluster.run(Duration::from_secs(1));
    let mut follower = cluster.0.remove(&2).unwrap();
    assert_eq!(follower.status().retention.snapshot_index.0, 25);
    corrupt_end_of_log(&mut follower.node.disk);
    let follower = restart(follower, TestRetentionMode::All);
    assert_eq!(follower.status().last_index.0, 24);
    let id = follower.node.id();
    cluster.0.insert(2, follower);
    cluster.pod(1).node.handle(NodeInput::PeerStreamBroken(id));
    cluster.run(Duration::from_secs(10));
    cluster.assert_history(2, 1);
}

#[test]
fn start_skips_the_history_and_checks_it_later() {
    let start = |disk: MemoryDisk, config: &NodeConfig| TestNode::open(config.clone(), disk).unwrap();
    let mut pod = pod(1, TestRetentionMode::All);
    for _ in 0..120 {
        pod.submit(vec![7; 100_000], None).unwrap();
    }
    let mut node = start(pod.node.disk, &pod.config);
    assert!(node.status().retention.unverified_bytes > 8 << 20);
    node.run(STEP);
    assert_eq!(
        (node.status().retention.unverified_bytes, &node.stopped),
        (0, &None)
    );

    let mut names = node.disk.names().into_iter();
    let log = names.find(|name| name.to_string().starts_with("log-")).unwrap();
    assert!(node.disk.corrupt_byte(log, 1_000_000));
    let mut node = start(node.disk, &pod.config);
    node.run(STEP);
    let why = node.stopped.unwrap();
    assert!(
        why.contains(&format!("{log} is corrupt at offset")) && why.contains("to replace this member"),
        "{why}"
    );
}

/// An empty replicator has to skip to the start of the history, even if the node's log still has all operations from there on.
#[test]
fn copy_is_logged_only_if_it_has_operations() {
    for is_compacted in [false, true] {
        let mut pod = pod(1, TestRetentionMode::Recent);
        pod.submit_many(35);
        let mut pod = restart(pod, TestRetentionMode::All);
        let start = pod.status().retention.first_index - 1;
        pod.submit_many(65);
        let kept = RetainedHistory {
            kept_through: if is_compacted { OperationIndex(100) } else { start },
            ..RetainedHistory::default()
        };
        pod.send(FromReplicator::Progress(ReplicatorProgress {
            history: Some(kept),
            ..executed_through(100, None)
        }));
        pod.node.run(STEP);

        pod.replicator = replicator(TestRetentionMode::All);
        pod.connect();
        pod.node.run(Duration::from_secs(10));

        let state = pod.status().retention.history;
        let HistoryState::Copying { reached, target, .. } = state else {
            panic!("the history is {state:?}");
        };
        assert_eq!(reached, start);
        assert_eq!(target > start, is_compacted);
        let notices = &pod.node.notices;
        let copies = notices
            .iter()
            .filter(|line| line.contains("copies the operations"));
        assert_eq!(copies.count(), usize::from(is_compacted), "{notices:?}");
    }
}
