//! The end of an epoch of consumers: transfers, stops, and a disconnected replicator.

use std::sync::Arc;
use std::time::Duration;

use raftlog_application::consensus::ReplicaMessageBody;
use raftlog_model::table::{ReplicatedKvTable, ReplicatedKvTableDelta};

use super::consumers::{assert_controls, checkpoint, groups, last_checkpoint, received, replace_group};
use super::epoch_message::EpochMessage::{self, Begin, Committed, End, Handover, Load, LogTime};
use super::node::{TestExecutionMode, config};
use super::pair::{LeaderLearnerFixture, compact, pair_config, raft, take_snapshot};
use super::pod::{MockReplicator, NodeReplicatorFixture};
use crate::{
    FromReplicator, HANDOVER_WAIT_MAX, MemberChangeStep, MembershipChange, NodeConfig, NodeInput, NodeRole,
    ReplicatorStreamEvent,
};

const SECOND: Duration = Duration::from_secs(1);
/// Enough for a few commits.
const MOMENT: Duration = Duration::from_millis(25);

impl LeaderLearnerFixture {
    /// The messages about consumers that the leader has sent since the last call, once this time has passed. Times are left out.
    fn sent_controls(&mut self, span: Duration) -> Vec<EpochMessage> {
        self.run(span);
        let controls = self
            .leader
            .to_replicator
            .drain(..)
            .filter_map(EpochMessage::of)
            .filter(|message| !matches!(message, LogTime(..)));
        controls.collect()
    }

    /// Like [`Self::sent_controls`], up to the end of the epoch. A successor without a replicator transfers leadership back, which begins
    /// another.
    fn sent_controls_in_epoch(&mut self, span: Duration) -> Vec<EpochMessage> {
        let told = self.sent_controls(span);
        let mut epochs = told.split_inclusive(|control| *control == End);
        epochs.next().unwrap_or_default().to_vec()
    }

    /// A leader in its first epoch with these groups, and another voter that has started from its snapshot.
    fn with_groups(config: NodeConfig, names: &[&str]) -> Self {
        let mut pair = Self::led_by(config, 1);
        pair.leader.connect_replicator(TestExecutionMode::EveryNode);
        for name in names {
            pair.leader
                .replicator_message(checkpoint(1, replace_group(name, 1)));
        }
        take_snapshot(&mut pair.leader, 1);
        compact(&mut pair.leader);
        pair.add_learner();
        pair.run_until(5 * SECOND, Self::is_caught_up);
        pair.run(2 * SECOND);
        pair.force_change(MemberChangeStep::Promote(pair.learner.id()));
        pair.sent_controls(2 * SECOND);
        assert_eq!(pair.learner.status().role, NodeRole::Follower);
        assert_eq!(groups(&pair.learner), names);
        pair
    }

    fn force_change(&mut self, change: MemberChangeStep) {
        self.leader.handle(NodeInput::ChangeMembership(MembershipChange {
            id: 1_001,
            expected_version: raft(&self.leader).configuration().version,
            changes: vec![change],
            force: true,
            dry_run: false,
        }));
    }

    fn connect_other_replicator(&mut self) {
        let position = MockReplicator::default().position();
        self.learner
            .handle(NodeInput::Replicator(ReplicatorStreamEvent::Opened));
        self.learner.handle(received(FromReplicator::Position(position)));
        self.sent_controls(2 * SECOND);
    }

    fn transfer(&mut self, target: u32) -> Vec<EpochMessage> {
        let target = Some(target);
        self.leader
            .handle(NodeInput::TransferLeadership { id: 2_000, target });
        self.sent_controls(Duration::ZERO)
    }

    /// Lets time pass, in which the target of a transfer is never asked to campaign.
    fn lose_timeout_now(&mut self, span: Duration) {
        let is_lost = |input: &NodeInput| matches!(input, NodeInput::Message(it) if it.body == ReplicaMessageBody::TimeoutNow);
        let end = self.leader.now + span;
        while self.step(end) {
            self.network.retain(|(_, input)| !is_lost(input));
        }
    }

    fn has_moved(&self) -> bool {
        self.learner.status().role == NodeRole::Leader
    }
}

impl NodeReplicatorFixture {
    /// Does what the runtime does at a signal.
    fn prepare_shutdown(&mut self) -> Vec<EpochMessage> {
        self.node.handle(NodeInput::Stopping);
        self.node.handle(NodeInput::TransferLeadership {
            id: 2_000,
            target: None,
        });
        self.node.run(SECOND);
        self.sent_controls()
    }
}

/// The message that loads the groups `a` and `b`.
fn load_of_both() -> EpochMessage {
    let mut table = ReplicatedKvTable::default();
    table.apply(&replace_group("a", 1));
    table.apply(&replace_group("b", 1));
    Load(Arc::new(ReplicatedKvTableDelta(table.to_changes().collect())))
}

#[test]
fn transfer_waits_for_the_last_checkpoint() {
    let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), &["a"]);
    let term = pair.leader.status().term;
    for no_target in [1, 7] {
        assert_controls(&pair.transfer(no_target), &[]);
    }
    assert_controls(&pair.transfer(2), &[Handover]);
    pair.leader.handle(received(checkpoint(1, replace_group("b", 1))));
    assert_controls(&pair.sent_controls(SECOND), &[Committed]);
    pair.leader
        .handle(received(last_checkpoint(1, replace_group("c", 1))));
    assert_controls(&pair.sent_controls_in_epoch(MOMENT), &[Committed, End]);
    assert!(pair.learner.status().term > term);
    assert_eq!(groups(&pair.learner), ["a", "b", "c"]);
}

#[test]
fn transfer_waits_for_a_limited_time_and_not_at_all_without_consumers() {
    let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), &["a"]);
    assert_controls(&pair.transfer(2), &[Handover]);
    assert_controls(&pair.sent_controls(HANDOVER_WAIT_MAX / 2), &[]);
    assert_controls(&pair.sent_controls_in_epoch(HANDOVER_WAIT_MAX / 2), &[End]);

    let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), &[]);
    assert_controls(&pair.transfer(2), &[End]);
    assert!(pair.has_moved());
}

#[test]
fn epoch_begins_again_after_a_failed_transfer() {
    let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), &["a"]);
    assert_controls(&pair.transfer(2), &[Handover]);
    pair.leader
        .handle(received(last_checkpoint(1, replace_group("b", 1))));
    pair.lose_timeout_now(4 * MOMENT);
    assert_controls(&pair.sent_controls(SECOND), &[Committed]);
    assert_controls(&pair.sent_controls(2 * SECOND), &[End, load_of_both(), Begin(2)]);
}

#[test]
fn checkpoint_that_is_too_late_for_a_failed_transfer_is_stored_after_it() {
    let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), &["a"]);
    assert_controls(&pair.transfer(2), &[Handover]);
    pair.lose_timeout_now(HANDOVER_WAIT_MAX + 6 * MOMENT);
    pair.leader
        .handle(received(last_checkpoint(1, replace_group("b", 1))));
    assert_controls(&pair.sent_controls(SECOND), &[]);
    let expected = [Committed, End, load_of_both(), Begin(2)];
    assert_controls(&pair.sent_controls(2 * SECOND), &expected);
}

#[test]
fn leader_that_loses_its_vote_stores_the_last_checkpoint_first() {
    let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), &["a"]);
    pair.force_change(MemberChangeStep::Demote(pair.leader.id()));
    assert_controls(&pair.sent_controls(SECOND), &[Handover]);
    pair.leader
        .handle(received(last_checkpoint(1, replace_group("b", 1))));
    assert_controls(&pair.sent_controls(MOMENT), &[Committed, End]);
    assert!(pair.has_moved());
    assert_eq!(groups(&pair.learner), ["a", "b"]);
}

#[test]
fn single_member_stores_the_last_checkpoint_and_leaves_it_to_its_next_start() {
    let mut pod = NodeReplicatorFixture::in_epoch(config(1));
    pod.checkpoint(1, "a", 1);
    assert_controls(&pod.prepare_shutdown(), &[Handover]);
    assert!(pod.node.transfers.is_empty());
    pod.send(last_checkpoint(1, replace_group("b", 1)));
    assert_eq!(pod.node.transfers.len(), 1);
    pod.node.run(10 * SECOND);
    assert_controls(&pod.sent_controls(), &[Committed]);
    pod.connect();
    assert_controls(&pod.sent_controls(), &[]);
    assert_controls(
        &pod.restart().unwrap().sent_controls(),
        &[load_of_both(), Begin(1)],
    );
}

#[test]
fn last_checkpoint_of_a_replicator_that_stops_is_kept_for_the_next() {
    let mut pod = NodeReplicatorFixture::in_epoch(config(1));
    pod.checkpoint(1, "a", 1);
    pod.send(last_checkpoint(1, replace_group("b", 1)));
    pod.node.run(10 * SECOND);
    assert_controls(&pod.sent_controls(), &[Committed]);
    pod.connect();
    assert_controls(&pod.sent_controls(), &[load_of_both(), Begin(2)]);
}

#[test]
fn leader_whose_replicator_stops_hands_over_at_once() {
    let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), &["a"]);
    pair.connect_other_replicator();
    pair.leader
        .handle(received(last_checkpoint(1, replace_group("b", 1))));
    assert_eq!(pair.sent_controls(MOMENT).first(), Some(&Committed));
    pair.leader
        .handle(NodeInput::Replicator(ReplicatorStreamEvent::Closed));
    pair.run(MOMENT);
    assert!(pair.has_moved());
    assert_eq!(groups(&pair.learner), ["a", "b"]);
}

#[test]
fn consumers_wait_only_seconds_for_a_dead_replicator() {
    for (names, moves) in [(&["a"][..], true), (&[], false)] {
        let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), names);
        pair.connect_other_replicator();
        pair.leader
            .handle(NodeInput::Replicator(ReplicatorStreamEvent::Closed));
        pair.run(2 * SECOND);
        assert!(!pair.has_moved(), "it may be restarting");
        pair.run(3 * SECOND);
        assert_eq!(pair.has_moved(), moves);
    }
}

#[test]
fn leader_stays_if_no_replicator_is_there() {
    let mut pair = LeaderLearnerFixture::with_groups(pair_config(1), &["a"]);
    let term = raft(&pair.leader).term();
    pair.leader
        .handle(NodeInput::Replicator(ReplicatorStreamEvent::Closed));
    pair.run(120 * SECOND);
    assert_eq!(raft(&pair.leader).term(), term);
}
