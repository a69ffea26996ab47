//! Messages of a node and their effects.

use raftlog_executors::ExecutorRequest;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;

use super::rig::{NODE, ReplicatorFixture, cluster, fatal, follows, log, member};
use crate::core::{
    LogOperation, NodeStreamRejection, OperationPosition, RecoverySourceCluster, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorNotice, ReplicatorPosition, ReplicatorProgressMessage,
    ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

/// The replicator's reaction.
#[derive(Debug, PartialEq, Eq)]
enum NodeMessageOutcome {
    /// The last index of the log.
    Holds(u64),
    Rejected,
    Fatal,
}

fn message_outcome(fixture: &mut ReplicatorFixture) -> NodeMessageOutcome {
    let effects = fixture.take_other_effects();
    if fatal(&effects).is_some() {
        return NodeMessageOutcome::Fatal;
    }
    if effects.iter().any(|effect| {
        matches!(
            effect,
            ReplicatorCoreEffect::Close(_, NodeStreamRejection::Protocol { .. })
        )
    }) {
        return NodeMessageOutcome::Rejected;
    }
    NodeMessageOutcome::Holds(fixture.core.status().commit.index.0)
}

#[test]
fn start_actions() {
    use ReplicatorStartAction::{ResumeFrom, WaitUntil};
    for (action, expected) in [
        (ResumeFrom(OperationIndex(4)), NodeMessageOutcome::Holds(3)),
        (ResumeFrom(OperationIndex(5)), NodeMessageOutcome::Rejected),
        (ResumeFrom(OperationIndex(3)), NodeMessageOutcome::Rejected),
        (ResumeFrom(OperationIndex(0)), NodeMessageOutcome::Rejected),
        (ResumeFrom(OperationIndex::MAX), NodeMessageOutcome::Rejected),
        (WaitUntil(OperationIndex(3)), NodeMessageOutcome::Holds(3)),
    ] {
        for commit in [1, 99] {
            let (mut fixture, _) = ReplicatorFixture::holding(&log(&[1, 1, 1]));
            fixture.started(action, commit);
            assert_eq!(
                message_outcome(&mut fixture),
                expected,
                "{action:?}, commit {commit}"
            );
        }
    }
}

#[test]
fn fed_operations_enter_the_log_together_or_not_at_all() {
    use NodeMessageOutcome::{Fatal, Holds, Rejected};
    let ours = log(&[1, 1, 1]);
    let next = |data: Vec<u8>| follows(ours[2].position(), 1, data);
    let after = next(vec![1]);
    let bad_hash = LogOperation {
        running_hash: 1,
        ..after.clone()
    };
    for (name, operations, expected) in [
        ("nothing", vec![], Holds(3)),
        ("the next operation", vec![after.clone()], Holds(4)),
        ("a gap", vec![follows(after.position(), 1, "y")], Rejected),
        ("a step back within", vec![after.clone(), after], Rejected),
        ("an empty operation", vec![next(Vec::new())], Rejected),
        (
            "an operation that is too long",
            vec![next(vec![0; (1 << 20) + 1])],
            Rejected,
        ),
        ("a wrong hash", vec![bad_hash], Fatal),
        (
            "an operation of another log",
            log(&[1, 1, 2, 2]).split_off(3),
            Fatal,
        ),
        (
            "another last operation",
            vec![follows(ours[1].position(), 7, "x")],
            Fatal,
        ),
        ("the last operation once more", ours[2..].to_vec(), Fatal),
    ] {
        let (mut fixture, stream) = ReplicatorFixture::holding(&ours);
        fixture.feed(stream, &operations);
        assert_eq!(message_outcome(&mut fixture), expected, "{name}");
        assert!(
            expected == Holds(4) || fixture.core.position().commit == ours[2].position(),
            "{name}"
        );
    }
}

#[test]
fn fatal_errors_name_the_index() {
    let ours = log(&[1, 1, 1]);
    let (mut fixture, stream) = ReplicatorFixture::holding(&ours);
    fixture.feed(
        stream,
        &[LogOperation {
            running_hash: 0,
            ..follows(ours[2].position(), 1, "x")
        }],
    );
    let effects = fixture.take_other_effects();
    let why = fatal(&effects).unwrap();
    assert!(
        why.contains("operation 4 of node 1") && !why.contains('\n'),
        "{why}"
    );
    let (mut fixture, stream) = ReplicatorFixture::holding(&ours);
    fixture.feed(stream, &ours[1..]);
    let effects = fixture.take_other_effects();
    let why = fatal(&effects).unwrap();
    assert!(
        why.contains("index 2, which is committed") && why.contains("commit index 3"),
        "{why}"
    );
    // The replicator handles no further events.
    fixture.handle(ReplicatorCoreEvent::Wake);
    assert!(fixture.take_other_effects().is_empty());
}

#[test]
fn position_is_the_first_message() {
    let ours = log(&[1, 1, 2]);
    let (mut fixture, _) = ReplicatorFixture::holding(&ours);
    let stream = fixture.opened();
    let empty = ReplicatorPosition {
        directory_level: FeatureLevel::ATTRIBUTES,
        ..ReplicatorPosition::default()
    };
    let expected = ReplicatorPosition {
        cluster_id: Some(cluster(1)),
        member_id: Some(member(11)),
        first_index: OperationIndex(1),
        commit: ours[2].position(),
        executed: ours[2].position(),
        ..empty
    };
    let effects = fixture.take_other_effects();
    assert!(
        matches!(effects[..], [ReplicatorCoreEffect::Close(ReplicatorStreamId(1), NodeStreamRejection::Replaced { node: NODE }),
            ReplicatorCoreEffect::Position(s, position)] if s == stream && position == expected),
        "{effects:?}"
    );
    assert_eq!(ReplicatorFixture::new().core.position(), empty);
}

#[test]
fn other_clusters_and_nodes_are_refused() {
    let ours = log(&[1, 1]);
    let (mut fixture, old) = ReplicatorFixture::holding(&ours);
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream: old });
    assert!(
        fixture.core.readiness().ready,
        "its node being away does not matter"
    );
    let wrong = fixture.opened_by(cluster(2), member(11), NODE);
    let effects = fixture.take_other_effects();
    let [
        ReplicatorCoreEffect::Notice(ReplicatorNotice::Rejected(_)),
        ReplicatorCoreEffect::Close(stream, rejection @ NodeStreamRejection::WrongCluster { .. }),
    ] = &effects[..]
    else {
        panic!("{effects:?}")
    };
    assert_eq!(*stream, wrong);
    for id in [cluster(1), cluster(2)] {
        assert!(rejection.to_string().contains(&id.to_string()), "{rejection}");
    }
    assert!(!fixture.core.readiness().ready);
    assert_eq!(fixture.core.readiness().reason, rejection.to_string());
    fixture.opened_by(cluster(1), member(11), 3);
    assert!(matches!(
        fixture.take_other_effects()[..],
        [
            _,
            ReplicatorCoreEffect::Close(_, NodeStreamRejection::WrongNode { node: 3, ours: NODE })
        ]
    ));
    // The replicator accepts its own node, and a stray node does not disturb that.
    fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 2);
    fixture.opened_by(cluster(2), member(11), NODE);
    assert!(fixture.core.readiness().ready);
    assert_eq!(fixture.core.status().connected, Some(NODE));
}

/// A recovered cluster has its parent's operations up to a certain position. A replicator continues if its own
/// log ends there or before.
#[test]
fn recovered_cluster_accepts_only_the_log_of_its_parent() {
    let ours = log(&[1, 1, 2]);
    let parent = |index: usize, cluster| RecoverySourceCluster {
        cluster,
        operation_index: ours[index - 1].index,
        running_hash: ours[index - 1].running_hash,
    };
    for (name, committed, parent, welcome) in [
        ("all of it", 2, parent(2, cluster(1)), true),
        ("less than it", 1, parent(3, cluster(1)), true),
        (
            "another history",
            2,
            RecoverySourceCluster {
                running_hash: 7,
                ..parent(2, cluster(1))
            },
            false,
        ),
        ("another parent", 2, parent(2, cluster(3)), false),
    ] {
        let (mut fixture, old) = ReplicatorFixture::holding(&ours[..usize::try_from(committed).unwrap()]);
        fixture.handle(ReplicatorCoreEvent::NodeClosed { stream: old });
        fixture.take_other_effects();
        let stream = fixture.opened_with(cluster(2), member(12), NODE, Some(parent));
        let effects = fixture.take_other_effects();
        let greeted = matches!(effects[..], [ReplicatorCoreEffect::Position(..)]);
        assert_eq!(greeted, welcome, "{name}: {effects:?}");
        if !welcome {
            continue;
        }
        // A node that is behind does not change the replicator's cluster.
        for (action, cluster) in [
            (
                ReplicatorStartAction::WaitUntil(OperationIndex(committed)),
                cluster(1),
            ),
            (
                ReplicatorStartAction::ResumeFrom(OperationIndex(committed) + 1),
                cluster(2),
            ),
        ] {
            fixture.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::Start {
                    action,
                    commit: OperationIndex(committed),
                    attributes_from: OperationIndex(0),
                    snapshot_follows: false,
                    new_member_after: OperationIndex(0),
                },
            });
            assert_eq!(fixture.core.position().cluster_id, Some(cluster), "{name}");
        }
        let effects = fixture.take_other_effects();
        let adopted = |effect: &ReplicatorCoreEffect| {
            matches!(
                effect,
                ReplicatorCoreEffect::Notice(ReplicatorNotice::Adopted { .. })
            )
        };
        assert!(effects.iter().any(adopted), "{name}: {effects:?}");
        fixture.settle();
        fixture.restart_after_power_failure();
        assert_eq!(fixture.core.position().cluster_id, Some(cluster(2)), "{name}");
    }
}

#[test]
fn only_the_own_node_of_a_recovered_cluster_causes_a_quarantine() {
    let ours = log(&[1, 1, 2]);
    let parent = RecoverySourceCluster {
        cluster: cluster(1),
        operation_index: OperationIndex(2),
        running_hash: ours[1].running_hash,
    };
    for (name, committed, node, parent, given_up) in [
        ("beyond", 3, NODE, Some(parent), true),
        ("up to there", 2, NODE, Some(parent), false),
        ("another node", 3, NODE + 1, Some(parent), false),
        ("no recovery", 3, NODE, None, false),
    ] {
        let (mut fixture, old) = ReplicatorFixture::holding(&ours[..usize::try_from(committed).unwrap()]);
        fixture.handle(ReplicatorCoreEvent::NodeClosed { stream: old });
        fixture.take_other_effects();
        fixture.opened_with(cluster(2), member(12), node, parent);
        let effects = fixture.take_other_effects();
        let of_ours = |effect: &ReplicatorCoreEffect| matches!(effect, ReplicatorCoreEffect::Quarantine { cluster: of, .. } if *of == cluster(1));
        assert_eq!(effects.iter().any(of_ours), given_up, "{name}: {effects:?}");
        assert!(
            !given_up || effects.len() == 1,
            "nothing comes after it: {effects:?}"
        );
    }
    let (mut fixture, _) = ReplicatorFixture::holding(&ours);
    fixture.take_other_effects();
    fixture.opened_with(cluster(2), member(12), NODE, Some(parent));
    let effects = fixture.take_other_effects();
    let rejected = |effect: &ReplicatorCoreEffect| {
        matches!(
            effect,
            ReplicatorCoreEffect::Close(_, NodeStreamRejection::DivergedHistory { .. })
        )
    };
    assert!(
        effects.iter().any(rejected),
        "its own node is connected: {effects:?}"
    );
}

#[test]
fn new_member_id_is_recorded() {
    let (mut fixture, _) = ReplicatorFixture::holding(&log(&[1, 1]));
    let stream = fixture.opened_by(cluster(1), member(12), NODE);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(3)),
            commit: OperationIndex(2),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    let before = Some(member(11));
    let told = fixture.take_other_effects().into_iter().any(|effect| {
        matches!(effect, ReplicatorCoreEffect::Notice(ReplicatorNotice::Paired { member: m, before: b, .. }) if m == member(12) && b == before)
    });
    assert!(told);
    fixture.settle();
    fixture.restart_after_power_failure();
    let position = fixture.core.position();
    assert_eq!(
        (position.cluster_id, position.member_id),
        (Some(cluster(1)), Some(member(12)))
    );
    assert_eq!(position.commit.index, OperationIndex(2));
}

#[test]
fn messages_on_a_replaced_stream_are_ignored() {
    let ours = log(&[1, 1, 1]);
    let (mut fixture, old) = ReplicatorFixture::holding(&ours[..2]);
    let new = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 2);
    fixture.feed(old, &ours[2..]);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream: old,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(1)),
            commit: OperationIndex(0),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream: old });
    assert_eq!(fixture.core.progress().last_index, OperationIndex(2));
    fixture.feed(new, &ours[2..]);
    assert_eq!(fixture.core.progress().commit_index, OperationIndex(3));
}

#[test]
fn node_that_catches_up_starts_the_stream_again() {
    let ours = log(&[1, 1, 1, 1]);
    let (mut fixture, _) = ReplicatorFixture::holding(&ours[..3]);
    let stream = fixture.started(ReplicatorStartAction::WaitUntil(OperationIndex(3)), 1);
    assert_eq!(fixture.core.progress().commit_index, OperationIndex(3));
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(4)),
            commit: OperationIndex(3),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    fixture.feed(stream, &ours[3..]);
    assert_eq!(fixture.core.progress().commit_index, OperationIndex(4));
}

#[test]
fn operations_before_the_start_are_refused() {
    let ours = log(&[1]);
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.opened();
    fixture.feed(stream, &ours);
    assert_eq!(message_outcome(&mut fixture), NodeMessageOutcome::Rejected);
    assert_eq!(fixture.core.position().commit, OperationPosition::default());
}

#[test]
fn replicator_is_ready_with_the_operations_committed_at_its_start() {
    let ours = log(&[1, 1, 1]);
    let mut fixture = ReplicatorFixture::new();
    let mut reasons = vec![fixture.core.readiness()];
    let stream = fixture.opened();
    reasons.push(fixture.core.readiness());
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(1)),
            commit: OperationIndex(2),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    reasons.push(fixture.core.readiness());
    fixture.feed(stream, &ours[..1]);
    reasons.push(fixture.core.readiness());
    assert!(reasons.iter().all(|readiness| !readiness.ready), "{reasons:?}");
    let texts: Vec<&str> = reasons
        .iter()
        .map(|readiness| readiness.reason.as_str())
        .collect();
    assert_eq!(
        texts,
        [
            "waiting for node 1 to connect",
            "waiting for node 1 to say where to start",
            "catching up: holds 0 of 2 committed operations",
            "catching up: holds 1 of 2 committed operations",
        ]
    );
    fixture.feed(stream, &ours[1..2]);
    assert!(fixture.core.readiness().ready, "execution does not count");
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream });
    assert!(fixture.core.readiness().ready);
}

#[test]
fn log_lines_are_in_order() {
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.take_other_effects();
    fixture.core.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Feed(log(&[1, 1])),
    });
    let story: Vec<String> = fixture
        .core
        .effects()
        .into_iter()
        .filter_map(|effect| match effect {
            ReplicatorCoreEffect::Trace(ReplicatorProgressMessage::Replicated { from }) => {
                Some(format!("replicated {from}"))
            }
            ReplicatorCoreEffect::Trace(ReplicatorProgressMessage::Committed(commit)) => {
                Some(format!("commit {commit}"))
            }
            ReplicatorCoreEffect::Executor(ExecutorRequest::Execute(run)) => {
                Some(format!("execute {}", run.operations[0].index))
            }
            _ => None,
        })
        .collect();
    assert_eq!(story, ["replicated 1", "commit 2", "execute 1"]);
}
