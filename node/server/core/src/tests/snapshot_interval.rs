//! How the size of a snapshot delays the next.

use std::time::Duration;

use bytes::Bytes;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::SubmissionOperations;

use super::node::{TestNode, config, proposal};
use super::pair::{LeaderLearnerFixture, STATE_BYTES, compact, disk_with_cap, pair_config, take_snapshot};
use super::pod::{MockReplicator, NodeReplicatorFixture};
use crate::snapshot::contents::SnapshotContentsInfo;
use crate::{NodeConfig, NodeInput, Proposal, ProposalBatch, SnapshotPolicy};

/// A state whose fourfold size is that of about 190,000 operations of [`thousand`].
const LARGE: usize = STATE_BYTES;

/// A submission of 1,000 operations, which count about 68 bytes each.
fn thousand() -> Proposal {
    let operations = vec![(EncodedSubjectAndHeaders::default(), Bytes::from_static(b"x")); 1_000];
    Proposal {
        operations: Some(SubmissionOperations::new(&operations).unwrap()),
        ..Proposal::default()
    }
}

impl NodeReplicatorFixture {
    fn submit_thousands(&mut self, thousands: u64) {
        for _ in 0..thousands {
            self.propose(thousand()).unwrap();
        }
    }

    /// Submits until there is a new snapshot, and returns the thousands of operations since the previous snapshot.
    fn next_interval(&mut self) -> u64 {
        let before = self.status().retention.snapshot_index;
        for _ in 0..400 {
            self.submit_thousands(1);
            let index = self.status().retention.snapshot_index;
            if index > before {
                return index.since(before) / 1_000;
            }
        }
        panic!("no snapshot after operation {before}");
    }

    /// A pod with a requested snapshot of a large state.
    fn after_large_snapshot(policy: SnapshotPolicy) -> Self {
        let mut pod = Self::with_policy(policy, LARGE);
        pod.submit_thousands(1);
        assert_eq!(pod.requested_snapshot(), OperationIndex(1_000));
        pod
    }

    fn requested_snapshot(&mut self) -> OperationIndex {
        self.node.handle(NodeInput::TakeSnapshot {
            id: u64::MAX,
            within: Duration::from_secs(1),
        });
        self.node.run(Duration::ZERO);
        self.settle();
        self.status().retention.snapshot_index
    }
}

fn every_99_000() -> SnapshotPolicy {
    SnapshotPolicy {
        every_operations: 99_000,
        every_bytes: None,
    }
}

fn every_bytes(bytes: u64) -> SnapshotPolicy {
    SnapshotPolicy {
        every_operations: SnapshotPolicy::DEFAULT_OPERATIONS,
        every_bytes: Some(bytes),
    }
}

#[test]
fn small_state_has_a_snapshot_every_100_000_operations() {
    let mut pod = NodeReplicatorFixture::with_policy(SnapshotPolicy::default(), 100_000);
    assert_eq!([pod.next_interval(), pod.next_interval()], [100, 100]);
}

#[test]
fn large_state_waits_for_four_times_its_size_also_after_a_restart() {
    let mut pod = NodeReplicatorFixture::after_large_snapshot(SnapshotPolicy::default());
    pod.submit_thousands(110);
    let mut pod = pod.restart().unwrap();
    let interval = pod.next_interval();
    assert!((175..=195).contains(&interval), "{interval}");
}

#[test]
fn large_state_delays_neither_a_given_interval_nor_a_request() {
    let mut pod = NodeReplicatorFixture::after_large_snapshot(every_99_000());
    assert_eq!(pod.next_interval(), 99);
    let mut pod = NodeReplicatorFixture::after_large_snapshot(every_bytes(4 << 20));
    let interval = pod.next_interval();
    assert!((55..=66).contains(&interval), "{interval}");
    let before = pod.status().retention.snapshot_index;
    pod.submit_thousands(1);
    assert_eq!(pod.requested_snapshot(), before + 1_000);
}

/// The executor is stuck below the limit in bytes, so only the limit on operations can free space.
#[test]
fn nearly_full_log_does_not_wait_for_the_size_of_the_snapshot() {
    let mut pod = NodeReplicatorFixture::after_large_snapshot(every_bytes(8 << 20));
    pod.submit_thousands(105);
    assert_eq!(pod.status().retention.snapshot_index, OperationIndex(1_000));
    pod.replicator.is_stuck = true;
    while pod.replicator.snapshot_request.is_none() {
        pod.submit(vec![0; 1 << 20], None).unwrap();
    }
    assert!(pod.status().retention.log_bytes >= 20 << 20);
}

/// A learner with that policy has installed the large snapshot of a leader with the default policy, which has then committed 101,000 small
/// operations. Returns whether the leader and the learner request a snapshot once their replicators have executed all they get.
fn requests_after_installation(learner: SnapshotPolicy) -> [bool; 2] {
    let mut pair = LeaderLearnerFixture::led_by(config(1), 1);
    let config = NodeConfig {
        snapshots: learner,
        ..pair_config(2)
    };
    pair.learner = TestNode::open_at(config, disk_with_cap(), pair.leader.now).unwrap();
    take_snapshot(&mut pair.leader, 1);
    compact(&mut pair.leader);
    pair.add_learner();
    pair.run_until(Duration::from_secs(5), LeaderLearnerFixture::is_caught_up);
    for thousand in 1..=101 {
        let proposals = (0..1_000).map(|id| proposal(thousand * 10_000 + id, "x"));
        pair.leader
            .handle(NodeInput::Submit(ProposalBatch::of(proposals)));
        pair.run(Duration::from_millis(10));
    }
    pair.run(Duration::from_secs(2));
    [pair.leader, pair.learner].map(|node| {
        let snapshot = SnapshotContentsInfo::of(node.node.store.snapshots.newest().unwrap()).unwrap();
        let mut pod = NodeReplicatorFixture {
            config: node.node.config.clone(),
            node,
            replicator: MockReplicator::at(snapshot.position),
            last_request: 0,
        };
        pod.replicator.ignores_snapshot_requests = true;
        pod.connect();
        pod.replicator.snapshot_request.is_some()
    })
}

#[test]
fn installed_snapshot_delays_the_next() {
    assert_eq!(
        requests_after_installation(SnapshotPolicy::default()),
        [false, false]
    );
    assert_eq!(requests_after_installation(every_99_000()), [false, true]);
}

#[test]
fn leader_does_not_wait_if_a_member_with_a_full_log_requests_a_snapshot() {
    let [leader, _] = requests_after_installation(every_bytes(1 << 20));
    assert!(leader);
}
