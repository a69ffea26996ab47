//! A leader that compacts its log while a member catches up.

use std::time::Duration;

use raftlog_model::ids::LogIndex;

use super::node::proposal;
use super::pair::{LeaderLearnerFixture, pair_config, raft, take_snapshot};
use crate::{NodeConfig, NodeInput, ProposalBatch, SnapshotPolicy};

/// Bytes between two snapshots of the leader. Its log is nearly full at two and a half times that.
const EVERY_BYTES: u64 = 1 << 20;

/// The learner has started from a snapshot of the leader, and receives nothing from then on. Returns the last entry in that snapshot.
fn pair_with_unreachable_learner() -> (LeaderLearnerFixture, LogIndex) {
    let config = NodeConfig {
        snapshots: SnapshotPolicy {
            every_operations: u64::MAX,
            every_bytes: Some(EVERY_BYTES),
        },
        ..pair_config(1)
    };
    let mut pair = LeaderLearnerFixture::led_by(config, 1);
    take_snapshot(&mut pair.leader, 1);
    pair.submit(3);
    let sent = take_snapshot(&mut pair.leader, 2).index;
    pair.submit(3);
    assert!(base(&pair) > LogIndex(0));
    pair.add_learner();
    pair.run_until(Duration::from_secs(5), |pair| {
        raft(&pair.learner).log().base().position.index == sent
    });
    pair.network.clear();
    (pair, sent)
}

/// The first index of the leader's log.
fn base(pair: &LeaderLearnerFixture) -> LogIndex {
    raft(&pair.leader).log().base().position.index
}

/// The leader commits operations and takes two snapshots, which displace the earlier snapshots. Returns the last entry in the older of
/// them.
fn take_two_snapshots(pair: &mut LeaderLearnerFixture) -> LogIndex {
    let [older, _] = [3, 4].map(|byte| {
        for id in 0..3 {
            let id = 10_000 * u64::from(byte) + id;
            let operation = proposal(id, vec![0; 100 << 10]);
            pair.leader
                .handle(NodeInput::Submit(ProposalBatch::of([operation])));
        }
        pair.leader.run(Duration::ZERO);
        take_snapshot(&mut pair.leader, byte).index
    });
    older
}

#[test]
fn leader_keeps_the_log_that_a_new_member_still_needs() {
    let (mut pair, sent) = pair_with_unreachable_learner();
    let older = take_two_snapshots(&mut pair);
    assert_eq!(
        base(&pair),
        sent,
        "the log continues after the snapshot that was sent"
    );
    let status = pair.leader.status();
    assert!(status.progress[0].log_kept_entries > 0, "{:?}", status.progress);
    let bytes = pair.sent;
    pair.run_until(Duration::from_secs(20), LeaderLearnerFixture::is_caught_up);
    assert_eq!(pair.sent, bytes, "no other snapshot was sent");
    pair.run(Duration::from_secs(5));
    assert_eq!(base(&pair), older, "nothing is kept any more");
    assert_eq!(pair.leader.status().progress[0].log_kept_entries, 0);
}

#[test]
fn absent_member_does_not_hold_the_log_for_ever() {
    let (mut pair, sent) = pair_with_unreachable_learner();
    let older = take_two_snapshots(&mut pair);
    pair.leader.run(Duration::from_secs(20));
    assert_eq!(base(&pair), sent);
    pair.leader.run(Duration::from_secs(20));
    assert_eq!(base(&pair), older);
    pair.run_until(Duration::from_secs(20), LeaderLearnerFixture::is_caught_up);
}

#[test]
fn log_is_kept_for_a_member_only_within_its_budget() {
    let (mut pair, sent) = pair_with_unreachable_learner();
    take_two_snapshots(&mut pair);
    let mut id = 100_000;
    while base(&pair) == sent {
        let bytes = pair.leader.status().retention.log_bytes;
        assert!(bytes < 3 * EVERY_BYTES, "{bytes}");
        id += 1;
        let operation = proposal(id, vec![0; 100 << 10]);
        pair.leader
            .handle(NodeInput::Submit(ProposalBatch::of([operation])));
        pair.leader.run(Duration::ZERO);
        assert!(
            pair.leader.responses[&id].is_ok(),
            "no submission is refused for a member"
        );
    }
    let notices = &pair.leader.notices;
    let told = notices
        .iter()
        .filter(|line| line.contains("although Node 2 still needs a part"));
    assert_eq!(told.count(), 1, "{notices:?}");
    let bytes = pair.sent;
    pair.run_until(Duration::from_secs(20), LeaderLearnerFixture::is_caught_up);
    assert!(pair.sent > bytes, "the member gets a newer snapshot");
}

/// The restarted leader does not know yet how far the learner has come.
#[test]
fn new_leader_keeps_its_log_until_the_members_have_answered() {
    let (mut pair, _) = pair_with_unreachable_learner();
    pair.run_until(Duration::from_secs(20), LeaderLearnerFixture::is_caught_up);
    pair.restart_leader();
    let before = base(&pair);
    let older = take_two_snapshots(&mut pair);
    assert_eq!(base(&pair), before);
    let bytes = pair.sent;
    pair.run_until(Duration::from_secs(20), LeaderLearnerFixture::is_caught_up);
    assert_eq!(pair.sent, bytes, "it needs no snapshot");
    pair.run(Duration::from_secs(5));
    assert_eq!(base(&pair), older);
}
