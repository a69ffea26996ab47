//! Replicas of a history that has moved to the replicators.

use raftlog_proto::v1::HistoryState::{
    self, CopyStalled, Copying, Damaged, InLog, InReplicator, Lacking, Unknown,
};
use raftlog_proto::v1::{HistoryStatus, KeptHistory, NodeStatus};

use super::fixture::{ADVICE, changed, replicator};
use crate::{
    ClusterHealth, DeploymentAdvice, HealthFindingKind, HistoryLossRejection, NodeObservation, findings,
    history, notes,
};

/// Three members whose nodes have discarded the operations before 8. Those without a state do not respond.
fn cluster(states: &[HistoryState]) -> Vec<NodeObservation> {
    let member = |(node, &state): (u32, &HistoryState)| {
        changed(node, |status| {
            let kept = KeptHistory {
                kept_through: 10,
                sealed_through: 6,
                chunk_bytes: 30 << 20,
                damaged_first: (state == Damaged).into(),
                damaged_last: 6,
                ..KeptHistory::default()
            };
            status.configuration.as_mut().unwrap().members.truncate(3);
            status.retain_all = true;
            status.history = Some(HistoryStatus {
                state: state.into(),
                kept: Some(kept),
                node_first_index: 8,
                node_log_bytes: 2 << 20,
                ..HistoryStatus::default()
            });
            replicator(status).first_index = 1;
            replicator(status).retain_all = true;
            replicator(status).connected = !history::is_copying(status);
        })
    };
    (1..).zip(states).map(member).collect()
}

fn status(nodes: &mut [NodeObservation], node: usize) -> &mut NodeStatus {
    nodes[node - 1].status.as_mut().unwrap()
}

#[test]
fn a_whole_copy_has_to_remain() {
    for (states, leaving, is_allowed) in [
        (&[InReplicator, InReplicator, Copying][..], &[1][..], true),
        (&[InReplicator, InReplicator, Copying], &[1, 2], false),
        (&[InReplicator, Unknown, Damaged], &[1], false),
        (&[InReplicator, Lacking], &[1], false),
        (&[InReplicator, Unknown, Damaged], &[3], true),
        (&[InLog, Lacking], &[3], true),
        (&[CopyStalled, CopyStalled], &[3], false),
        (&[Damaged, CopyStalled, CopyStalled], &[1], false),
        (&[Damaged, CopyStalled, CopyStalled], &[2], false),
        (&[InLog], &[1], true),
    ] {
        let nodes = cluster(states);
        let copies = ClusterHealth::new(&nodes).history_replicas();
        assert_eq!(
            copies.can_remove(leaving),
            is_allowed,
            "{leaving:?} of {states:?}"
        );
    }
}

#[test]
fn a_member_can_leave_if_one_that_stays_begins_no_later() {
    let mut nodes = cluster(&[Unknown, InReplicator, InReplicator]);
    status(&mut nodes, 2).first_index = 3;
    status(&mut nodes, 3).first_index = 5;
    let copies = ClusterHealth::new(&nodes).history_replicas();
    assert!(copies.can_remove(&[3]));
    assert!(!copies.can_remove(&[2]));
    assert!(!copies.can_remove(&[2, 3]));
}

#[test]
fn the_only_upgraded_member_can_leave_if_a_replicator_that_stays_has_its_events() {
    let mut nodes = cluster(&[InReplicator, InReplicator]);
    let can_remove =
        |nodes: &[NodeObservation]| ClusterHealth::new(nodes).history_replicas().can_remove(&[1]);
    status(&mut nodes, 2).history = None;
    assert!(can_remove(&nodes));
    replicator(status(&mut nodes, 2)).first_index = 2;
    assert!(!can_remove(&nodes));
    replicator(status(&mut nodes, 2)).first_index = 1;
    replicator(status(&mut nodes, 2)).cap = Some(raftlog_proto::v1::RetentionCap::default());
    assert!(!can_remove(&nodes));
}

#[test]
fn a_voter_that_has_copied_nothing_can_leave_without_a_whole_copy() {
    let mut nodes = cluster(&[Damaged, CopyStalled, CopyStalled]);
    status(&mut nodes, 2).history.as_mut().unwrap().kept = Some(KeptHistory::default());
    assert!(ClusterHealth::new(&nodes).history_replicas().can_remove(&[2]));
}

#[test]
fn an_empty_member_is_no_copy_of_a_history_that_is_still_in_the_logs() {
    let mut nodes = cluster(&[InLog, InLog]);
    for node in [1, 2] {
        status(&mut nodes, node).history = Some(HistoryStatus {
            state: InLog.into(),
            node_first_index: 1,
            ..HistoryStatus::default()
        });
    }
    let empty = |status: &mut NodeStatus| {
        status.commit_index = 0;
        status.last_index = 0;
    };
    empty(status(&mut nodes, 2));
    assert_eq!(ClusterHealth::new(&nodes).history_replicas().whole(), [1]);
    empty(status(&mut nodes, 1));
    assert_eq!(ClusterHealth::new(&nodes).history_replicas().whole(), [1, 2]);
}

#[test]
fn members_that_are_empty_or_begin_later_are_no_copies() {
    let mut nodes = cluster(&[InReplicator, InReplicator, InLog]);
    status(&mut nodes, 1).first_index = 3;
    status(&mut nodes, 2).first_index = 5;
    status(&mut nodes, 3).commit_index = 0;
    status(&mut nodes, 3).history = None;
    let copies = ClusterHealth::new(&nodes).history_replicas();
    assert_eq!(copies.first_index(), Some(3));
    assert_eq!(copies.whole(), [1]);
}

#[test]
fn a_loss_is_accepted_only_if_no_member_may_have_the_history() {
    let check = |nodes: &[NodeObservation], lost: &[u64]| {
        let health = ClusterHealth::new(nodes);
        health.history_replicas().check_loss(health.members[0], lost)
    };
    for (states, lost, expected) in [
        (&[CopyStalled, Lacking, CopyStalled][..], &[][..], Ok(())),
        (
            &[Copying, Lacking, Lacking],
            &[],
            Err(HistoryLossRejection::NotLacking),
        ),
        (
            &[Lacking, Lacking, InLog],
            &[3],
            Err(HistoryLossRejection::HeldBy(vec![3])),
        ),
        (
            &[Lacking, Unknown],
            &[],
            Err(HistoryLossRejection::MaybeHeldBy(vec![2, 3])),
        ),
        (
            &[Lacking, Damaged, Copying],
            &[],
            Err(HistoryLossRejection::MaybeHeldBy(vec![2, 3])),
        ),
        (&[Lacking, Lacking], &[3], Ok(())),
    ] {
        assert_eq!(check(&cluster(states), lost), expected, "{states:?}");
    }
    let mut interrupted = cluster(&[CopyStalled, InLog, CopyStalled]);
    status(&mut interrupted, 2).first_index = 8;
    assert_eq!(check(&interrupted, &[]), Ok(()));
}

#[test]
fn each_member_gets_one_finding_and_advice_for_its_platform() {
    let nodes = cluster(&[InReplicator, Damaged, Copying]);
    let health = ClusterHealth::new(&nodes);
    let found = findings(&health, ADVICE);
    let problems: Vec<_> = found.iter().map(|finding| finding.problem).collect();
    assert_eq!(
        problems,
        [HealthFindingKind::ChunkDamaged, HealthFindingKind::HistoryCopying]
    );
    assert!(found[0].next.contains("a new replicator"));
    let in_pods = DeploymentAdvice {
        when_operator_managed: |_| Some(String::new()),
        ..ADVICE
    };
    assert!(findings(&health, in_pods)[0].next.contains("delete the PVC"));
    assert_eq!(
        notes(&health),
        [
            "History is complete from index 1 on node 1; nothing is dropped",
            "1 of 3 members has the whole history",
            "History takes up to 32 MiB on a member: node 3 has sealed the operations up to 6 of 10 into 30 MiB of chunks, and the rest \
             is in logs"
        ]
    );
}

#[test]
fn no_replacement_is_advised_without_a_whole_copy() {
    let nodes = cluster(&[Damaged, CopyStalled]);
    let found = findings(&ClusterHealth::new(&nodes), ADVICE);
    assert_eq!(found[0].problem, HealthFindingKind::HistoryLost);
    for step in ["node 3, which may have it", "archive restore", "accept-loss"] {
        assert!(found[0].next.contains(step), "{found:?}");
    }
    assert!(found.iter().all(|finding| !finding.next.contains("replace")));
}

#[test]
fn a_new_member_is_advised_if_several_have_damaged_chunks() {
    let nodes = cluster(&[Damaged, Damaged, Damaged]);
    let found = findings(&ClusterHealth::new(&nodes), ADVICE);
    assert!(found[0].next.contains("add a member"), "{found:?}");
}

#[test]
fn a_damaged_chunk_that_blocks_an_erasure_says_so() {
    let mut nodes = cluster(&[Damaged, InReplicator, InReplicator]);
    let history = status(&mut nodes, 1).history.as_mut().unwrap();
    let kept = history.kept.as_mut().unwrap();
    kept.last_erasure = 9;
    kept.erasure_blocked = true;
    let health = ClusterHealth::new(&nodes);
    let found = findings(&health, ADVICE);
    assert!(
        found[0].consequence.contains("an erasure cannot finish"),
        "{found:?}"
    );
    assert!(
        notes(&health)
            .concat()
            .contains("index 9, and node 1 has erased only through index 0")
    );
}
