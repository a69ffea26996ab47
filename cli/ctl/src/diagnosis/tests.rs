use raftlog_proto::v1::{
    ExecutionBacklog, ExecutionOutcome, ExecutionOutcomes, ExecutionPace, ExecutorFailureKind,
    GetLogStatusResponse, Member, NotReadyKind, NotReadyReason, OutcomeRun,
};

use super::{dead_letters::Letter, finding::Impact, *};
use crate::{
    cluster_status::{
        NoStatus, NodeView, Silence, SnapshotFailureView, UnreachableMember, View,
        tests::{healthy, unreachable},
    },
    executor_status::{ExecutorView, FailureView, RestoreView},
};

pub(crate) fn changed(node: u32, change: impl FnOnce(&mut View)) -> NodeView {
    let mut view = healthy(node);
    change(view.status.as_mut().unwrap());
    view
}

/// A healthy cluster of five nodes, except for these.
pub(crate) fn with(changed: impl IntoIterator<Item = NodeView>) -> Vec<NodeView> {
    let mut nodes: Vec<NodeView> = (1..=5).map(healthy).collect();
    for view in changed {
        let place = nodes.iter().position(|node| node.endpoint == view.endpoint);
        nodes[place.unwrap()] = view;
    }
    nodes
}

fn failed(node: u32, kind: Silence, error: &str) -> NodeView {
    NodeView {
        unreachable: Some(NoStatus::new(kind, error)),
        ..unreachable(node)
    }
}

fn set_reason(view: &mut View, kind: NotReadyKind, message: &str) {
    view.ready = false;
    view.not_ready_reasons = vec![NotReadyReason {
        kind: kind.into(),
        message: message.to_owned(),
    }];
}

pub(crate) fn not_ready(node: u32, kind: NotReadyKind, message: &str) -> NodeView {
    changed(node, |view| set_reason(view, kind, message))
}

pub(crate) fn leaderless(node: u32) -> NodeView {
    changed(node, |view| {
        (view.leader, view.role) = (None, "pre-candidate");
        set_reason(view, NotReadyKind::NoLeader, "in any words");
    })
}

fn leaderless_with(node: u32, change: impl FnOnce(&mut View)) -> NodeView {
    let mut view = leaderless(node);
    change(view.status.as_mut().unwrap());
    view
}

fn unformed(node: u32, reason: &str) -> NodeView {
    changed(node, |view| {
        (view.cluster_id, view.role, view.leader) = (String::new(), "unformed", None);
        set_reason(view, NotReadyKind::Unformed, reason);
    })
}

pub(crate) fn executor(node: u32, change: impl FnOnce(&mut ExecutorView)) -> NodeView {
    let mut executor = ExecutorView {
        kind: "http".to_owned(),
        connected: true,
        stopped: false,
        skipped_operations: 0,
        on_leader: false,
        failure: None,
        restore: None,
        parked: None,
        outcomes: Some(ExecutionOutcomes::default()),
    };
    change(&mut executor);
    changed(node, |view| view.executor = Some(executor))
}

pub(crate) fn failure(index: u64) -> FailureView {
    FailureView {
        index,
        message: "status 503".to_owned(),
        attempts: 4,
        kind: ExecutorFailureKind::Failed,
    }
}

pub(crate) fn out_of_reach(node: u32) -> UnreachableMember {
    UnreachableMember {
        node,
        member_id: format!("{node:016x}"),
        peer_address: format!("old{node}:5001"),
        message: "timed out".to_owned(),
    }
}

/// A member that another member lists, and that does not answer here.
pub(crate) fn found(node: u32, kind: Silence, error: &str) -> NodeView {
    let member = Member {
        member_id: node.into(),
        node,
        voter: true,
        ..Member::default()
    };
    NodeView {
        unreachable_node: Some(node),
        unreachable_member: Some(member),
        is_found: true,
        ..failed(node, kind, error)
    }
}

type Case = (
    &'static str,
    Vec<NodeView>,
    &'static [&'static str],
    &'static [&'static str],
);

fn check(cases: Vec<Case>) {
    for (case, nodes, problems, words) in cases {
        let findings = findings(&Situation::new(&nodes));
        let found: Vec<&str> = findings.iter().map(|finding| finding.problem).collect();
        assert_eq!(found, problems, "{case}: {findings:#?}");
        let text: Vec<String> = findings.iter().map(Finding::render).collect();
        let text = text.join("\n");
        for word in words {
            assert!(text.contains(word), "{case} should say {word}: {text}");
        }
        for finding in &findings {
            for sentence in [&finding.cause, &finding.consequence, &finding.next] {
                assert!(
                    !sentence.is_empty() && !sentence.ends_with('.'),
                    "{case}: {sentence}"
                );
            }
        }
    }
}

#[test]
fn reasons_for_no_leader_are_found() {
    let three_down = |node| {
        if node > 2 {
            unreachable(node)
        } else {
            leaderless(node)
        }
    };
    let stalled = |node| leaderless_with(node, |view| view.disk_stalled = node > 2);
    let isolated = |node| {
        leaderless_with(node, |view| {
            view.unreachable_members = (1..=5).filter(|other| *other != node).map(out_of_reach).collect();
        })
    };
    let lost_majority = not_ready(1, NotReadyKind::NoLeader, "has no majority");
    check(vec![
        ("nothing is wrong", with([]), &[], &[]),
        (
            "all down",
            (1..=5).map(unreachable).collect(),
            &["no-answer"],
            &["127.0.0.1:5005", "refused", "raftctl demo"],
        ),
        (
            "a name that does not exist",
            vec![failed(1, Silence::Failed, "its name cannot be resolved")],
            &["no-answer"],
            &["cannot be resolved", "--endpoints"],
        ),
        (
            "a server that is not trusted",
            vec![failed(1, Silence::Untrusted, "in any words"), unreachable(2)],
            &["tls"],
            &["in any words", "--cacert"],
        ),
        (
            "no cluster yet",
            vec![unformed(1, "waits; missing: Node 3 at n3:5001"), unreachable(3)],
            &["not-formed"],
            &["missing: Node 3", "--peer"],
        ),
        (
            "three of five down",
            with((1..=5).map(three_down)),
            &["no-majority", "not-running"],
            &[
                "only 2 of 5 voters answer",
                "needs 3",
                "start 1 or more",
                "raft-node recover",
                "127.0.0.1:5004",
            ],
        ),
        (
            "a leader that has just lost its majority",
            with([
                lost_majority,
                unreachable(2),
                unreachable(3),
                unreachable(4),
                leaderless(5),
            ]),
            &["no-majority", "not-running"],
            &["only 2 of 5"],
        ),
        (
            "a leader that was just killed",
            with([unreachable(1)]),
            &["leader-silent", "not-running"],
            &["node 1, which was elected in term 3", "Without a leader"],
        ),
        (
            "followers that were just killed",
            with([3, 4, 5].map(unreachable)),
            &["no-majority", "not-running"],
            &["The leader cannot commit", "Without a majority"],
        ),
        (
            "an election",
            with((1..=5).map(leaderless)),
            &["election"],
            &["term 3", "5 of 5", "raftctl health --wait"],
        ),
        (
            "stalled disks",
            with((1..=5).map(stalled)),
            &["no-leader-disks-stalled"],
            &["nodes 3, 4 and 5", "dmesg"],
        ),
        (
            "nodes that cannot reach each other",
            with((1..=5).map(isolated)),
            &["no-leader-disconnected"],
            &["node 1 cannot reach node 2 at old2:5001: timed out"],
        ),
    ]);
}

#[test]
fn reasons_for_members_that_are_not_ready_are_found() {
    check(vec![
        (
            "a node down",
            with([unreachable(5)]),
            &["not-running"],
            &["4 of 5 voters, and 1 more may fail"],
        ),
        (
            "two nodes down",
            with([unreachable(4), unreachable(5)]),
            &["not-running"],
            &["5004 and the node at", "no other voter may fail"],
        ),
        (
            "a paused node",
            with([failed(5, Silence::TimedOut, "no answer within 2000 ms")]),
            &["not-responding"],
            &["paused", "kill -CONT"],
        ),
        (
            "an address without a node",
            vec![
                healthy(1),
                healthy(2),
                healthy(3),
                healthy(4),
                healthy(5),
                unreachable(6),
            ],
            &["wrong-endpoint"],
            &["All 5 voters answer", "--endpoints"],
        ),
        (
            "an advertised address of another node",
            vec![
                healthy(1),
                healthy(2),
                healthy(3),
                healthy(4),
                found(5, Silence::OtherNode, "another node answers at this address"),
            ],
            &["wrong-address"],
            &["Node 5 at", "--advertise"],
        ),
        (
            "a member that only the leader reaches",
            vec![
                changed(1, |view| view.last_contacts = [(5, 20)].into()),
                healthy(2),
                healthy(3),
                healthy(4),
                found(5, Silence::TimedOut, "no connection within 2000 ms"),
            ],
            &[],
            &[],
        ),
        (
            "two clusters",
            with([changed(5, |view| view.cluster_id = "0d".to_owned())]),
            &["different-clusters"],
            &["0d"],
        ),
        (
            "a new node",
            [with([]), vec![unformed(6, "belongs to no cluster and waits")]].concat(),
            &["not-added"],
            &["raftctl member add 127.0.0.1:5006"],
        ),
        (
            "a removed node",
            with([not_ready(
                5,
                NotReadyKind::Removed,
                "was removed from the cluster with configuration 9",
            )]),
            &["removed"],
            &["configuration 9", "stop node 5"],
        ),
        (
            "a corrupt log",
            with([not_ready(
                5,
                NotReadyKind::Recovering,
                "the end of its log was corrupt",
            )]),
            &["not-ready"],
            &["was corrupt"],
        ),
        (
            "a node behind a broken link",
            with([
                changed(1, |view| view.unreachable_members = vec![out_of_reach(5)]),
                leaderless(5),
            ]),
            &["without-leader", "disconnected"],
            &[
                "Node 5 does not hear from node 1",
                "The leader cannot reach node 5 at old5:5001",
            ],
        ),
    ]);
}

#[test]
fn full_disks_come_first_and_are_not_called_stalled() {
    let exhausted = |view: &mut View| (view.disk_full, view.disk_stalled) = (true, true);
    let not_executing = |view: &mut View| {
        exhausted(view);
        view.backlog = Some(ExecutionBacklog {
            pace: ExecutionPace::Stalled.into(),
            ..ExecutionBacklog::default()
        });
    };
    check(vec![
        (
            "no leader",
            with((1..=5).map(|node| leaderless_with(node, not_executing))),
            &["disk-full"],
            &["The disks of nodes 1, 2, 3, 4 and 5 are full", "no leader"],
        ),
        (
            "an election",
            with((1..=5).map(|node| leaderless_with(node, |view| view.disk_full = true))),
            &["disk-full", "election"],
            &[],
        ),
        (
            "one full voter is needed",
            with([
                leaderless_with(1, exhausted),
                leaderless(2),
                leaderless(3),
                unreachable(4),
                unreachable(5),
            ]),
            &["disk-full", "not-running"],
            &[],
        ),
        (
            "a leader",
            with([changed(4, not_executing), unreachable(5)]),
            &["disk-full", "not-running"],
            &[],
        ),
        (
            "another disk stalls",
            with([changed(4, exhausted), changed(5, |view| view.disk_stalled = true)]),
            &["disk-full", "disk-stalled"],
            &[],
        ),
    ]);
}

#[test]
fn reasons_for_waiting_writes_are_found() {
    let full = |node| changed(node, |view| view.disk_full = true);
    let log_full = |node, message: &str| {
        let snapshot_failure = SnapshotFailureView {
            message: message.to_owned(),
            attempts: 2,
        };
        changed(node, |view| {
            (view.log_full, view.snapshot_failure) = (true, Some(snapshot_failure));
        })
    };
    check(vec![
        (
            "a full disk",
            with([full(5)]),
            &["disk-full"],
            &["The disk of node 5 is full", "writes continue", "df -h"],
        ),
        (
            "full disks",
            with([full(1), full(2), full(3)]),
            &["disk-full"],
            &["The disks of nodes 1, 2 and 3 are full", "refused with DISK_FULL"],
        ),
        (
            "a full disk without reserve",
            with([full(1), unreachable(4), unreachable(5)]),
            &["disk-full", "not-running"],
            &["refused with DISK_FULL"],
        ),
        (
            "a stalled disk",
            with([changed(5, |view| view.disk_stalled = true)]),
            &["disk-stalled"],
            &["dmesg"],
        ),
        (
            "full logs",
            with([
                log_full(1, "no room"),
                log_full(2, "no room"),
                log_full(3, "no room"),
            ]),
            &["log-full", "log-full", "log-full"],
            &["snapshots fail: no room", "BACKPRESSURE"],
        ),
        (
            "a log that grows",
            with([changed(5, |view| {
                let message = "not implemented".to_owned();
                view.snapshot_failure = Some(SnapshotFailureView { message, attempts: 2 });
            })]),
            &["snapshots-fail"],
            &["not implemented"],
        ),
    ]);
}

#[test]
fn reasons_for_missing_execution_are_found() {
    let restore = RestoreView {
        index: 7,
        received_bytes: 1,
        total_bytes: 4,
    };
    let mut disconnected = not_ready(5, NotReadyKind::ReplicatorDisconnected, "in any words");
    disconnected.status.as_mut().unwrap().executed_index = None;
    check(vec![
        (
            "a replicator down",
            with([disconnected]),
            &["replicator-disconnected"],
            &[
                "The replicator of node 5 at 127.0.0.1:6005 is not connected to its node",
                "raft-replicator",
                "kill -CONT",
            ],
        ),
        (
            "a stuck operation",
            with([4, 5].map(|node| executor(node, |view| view.failure = Some(failure(7))))),
            &["executor-fails"],
            &[
                "executors of nodes 4 and 5 fail at operation 7 after 4 attempts: status 503",
                "raftctl get 7",
            ],
        ),
        (
            "a stopped executor",
            with([executor(5, |view| {
                (view.failure, view.stopped) = (Some(failure(7)), true);
            })]),
            &["executor-stopped"],
            &[
                "has stopped at operation 7",
                "restart `raft-replicator` of node 5",
            ],
        ),
        (
            "an executor that cannot be reached",
            with([executor(5, |view| view.failure = Some(failure(0)))]),
            &["executor-fails"],
            &["No operation is executed there"],
        ),
        (
            "skipped operations",
            with([executor(5, |view| view.skipped_operations = 2)]),
            &["skipped"],
            &["skipped 2 operations", "dead-letters.jsonl"],
        ),
        (
            "a restore",
            with([executor(5, |view| view.restore = Some(restore))]),
            &["restoring"],
            &["up to operation 7: 1 of 4 bytes"],
        ),
        (
            "no state machine",
            with([executor(5, |view| {
                (view.kind, view.connected) = ("state-machine".to_owned(), false);
            })]),
            &["executor-away"],
            &["state machine of node 5 is not connected"],
        ),
        (
            "a state machine that cannot be reached",
            with([executor(5, |view| {
                (view.kind, view.connected) = ("state-machine".to_owned(), false);
                view.failure = Some(FailureView {
                    kind: ExecutorFailureKind::Unreachable,
                    ..failure(0)
                });
            })]),
            &["executor-away"],
            &["is not connected to its replicator: status 503"],
        ),
        (
            "a slow executor",
            with([changed(5, |view| view.commit_index = 200_000)]),
            &["execution-lags"],
            &["199991 operations wait"],
        ),
    ]);
}

#[test]
fn operation_is_found() {
    let kept_from = |first_index| GetLogStatusResponse {
        cluster_id: 0xc1,
        first_index,
        commit_index: 10,
        ..GetLogStatusResponse::default()
    };
    let appended = |node| changed(node, |view| (view.last_index, view.persisted_index) = (11, 11));
    let stuck = || {
        with([executor(5, |view| view.failure = Some(failure(9)))])
            .into_iter()
            .map(|mut node| {
                let view = node.status.as_mut().unwrap();
                view.executed_index = Some(if view.node == 5 { 8 } else { 10 });
                node
            })
            .collect::<Vec<_>>()
    };
    let letter = Letter {
        index: 3,
        attempts: 2,
        error: "no such account".to_owned(),
    };
    for (index, nodes, first_index, letter, state, words) in [
        (
            3,
            with([]),
            1,
            None,
            State::Executed,
            &["executed on nodes 1, 2, 3, 4 and 5"][..],
        ),
        (3, with([]), 4, None, State::Executed, &["--retain"]),
        (
            3,
            with([]),
            1,
            Some(letter),
            State::Skipped,
            &["dead letters: no such account", "2 attempts"],
        ),
        (
            10,
            with([]),
            1,
            None,
            State::Committed,
            &["no replicator has executed it", "has not finished it"],
        ),
        (
            9,
            stuck(),
            1,
            None,
            State::PartlyExecuted,
            &["Node 5 waits: executor fails at index 9", "status 503"],
        ),
        (
            11,
            with([appended(1), appended(2)]),
            1,
            None,
            State::Appended,
            &["2 of 5 voters hold it", "needs 3"],
        ),
        (
            12,
            with([]),
            1,
            None,
            State::NotAppended,
            &["last operation of the cluster has index 10"],
        ),
        (3, vec![], 0, None, State::Unknown, &["Nothing is known"]),
    ] {
        let logs = if nodes.is_empty() {
            vec![]
        } else {
            vec![kept_from(first_index)]
        };
        let location = operation::locate(index, &Situation::new(&nodes), &logs, letter);
        assert_eq!(location.state, state, "{location:?}");
        assert_eq!(
            serde_json::to_value(location.state).unwrap(),
            location.state.name()
        );
        for word in words {
            assert!(location.text.contains(word), "{}", location.text);
        }
    }
}

#[test]
fn healthy_cluster_is_summarized() {
    let nodes = with([]);
    assert_eq!(
        Situation::new(&nodes).summary(),
        "Nothing is wrong: node 1 leads term 3, and nodes 1, 2, 3, 4 and 5 are ready."
    );
}

#[test]
fn slow_stalled_and_differing_executors_are_found() {
    let paced = |node, pace: ExecutionPace| {
        changed(node, |view| {
            view.commit_index = 509;
            view.backlog = Some(ExecutionBacklog {
                pace: pace.into(),
                waited_milliseconds: 200_000,
                stalled_milliseconds: 12_000,
                remaining_milliseconds: 3 * 3_600_000,
            });
        })
    };
    let on_leader = |node| executor(node, |view| view.on_leader = true);
    check(vec![
        (
            "a moment behind",
            with([paced(5, ExecutionPace::KeepsUp)]),
            &[],
            &[],
        ),
        (
            "hours behind",
            with([4, 5].map(|node| paced(node, ExecutionPace::Behind))),
            &["execution-lags"],
            &[
                "nodes 4 and 5",
                "500 operations wait, the oldest for 3 minutes",
                "about 3 hours",
            ],
        ),
        (
            "a call that hangs",
            with([paced(5, ExecutionPace::Stalled)]),
            &["execution-stalled"],
            &["nothing for 12 seconds", "raftctl get 10"],
        ),
        ("the same settings", with((1..=5).map(on_leader)), &[], &[]),
        (
            "a replicator without --execute-on leader",
            with((1..=4).map(on_leader).chain([executor(5, |_| {})])),
            &["executors-differ"],
            &["--execute-on every-node on node 5", "twice"],
        ),
        (
            "another executor",
            with([
                executor(4, |_| {}),
                executor(5, |view| view.kind = "log".to_owned()),
            ]),
            &["executors-differ"],
            &["--executor log"],
        ),
    ]);
}

#[test]
fn data_is_lost_only_if_the_member_is_gone() {
    let member = Member {
        member_id: 5,
        node: 5,
        peer_address: "127.0.0.1:5005".to_owned(),
        client_address: "127.0.0.1:5005".to_owned(),
        voter: false,
    };
    let leader = changed(1, |view| {
        (view.members, view.last_contacts) = (vec![member], [(5, 20)].into());
    });
    let mut empty = unformed(5, "waits");
    empty.status.as_mut().unwrap().member_id = "0e".to_owned();
    let second = NodeView {
        endpoint: "127.0.0.1:5006".to_owned(),
        ..empty.clone()
    };
    check(vec![
        (
            "an empty node in its place",
            with([leader.clone(), empty]),
            &["data-lost"],
            &[],
        ),
        (
            "a second process",
            [with([leader]), vec![second]].concat(),
            &["duplicate-id"],
            &["--id 5", "member at 127.0.0.1:5005"],
        ),
    ]);
}

#[test]
fn operation_is_executed_only_where_a_replicator_says_so() {
    // A letter for each node: executed, skipped, elsewhere, unknown, or an old version.
    for (letters, on_leader, may_skip, state, skipped, words) in [
        (
            "x----",
            true,
            true,
            State::Executed,
            Some(false),
            "executed on node 1.",
        ),
        (
            "?x---",
            true,
            true,
            State::Executed,
            Some(false),
            "executed on node 2.",
        ),
        (
            "-s---",
            true,
            true,
            State::Skipped,
            Some(true),
            "skipped on node 2",
        ),
        (
            "?----",
            true,
            true,
            State::OutcomeUnknown,
            None,
            "unknown whether",
        ),
        (
            "?----",
            true,
            false,
            State::Executed,
            Some(false),
            "unknown by which",
        ),
        (
            "xxxxs",
            false,
            true,
            State::Skipped,
            Some(true),
            "only on nodes 1, 2, 3 and 4",
        ),
        (
            "xxxx?",
            false,
            true,
            State::Executed,
            None,
            "on node 5 is unknown",
        ),
        (
            "ooooo",
            false,
            false,
            State::OutcomeUnknown,
            None,
            "unknown whether",
        ),
    ] {
        let nodes = with((1..).zip(letters.chars()).map(|(node, letter)| {
            let outcome = match letter {
                'x' => ExecutionOutcome::Executed,
                's' => ExecutionOutcome::Skipped,
                '-' => ExecutionOutcome::Elsewhere,
                _ => ExecutionOutcome::Unspecified,
            };
            let runs = vec![OutcomeRun {
                first_index: 1,
                outcome: outcome.into(),
            }];
            let outcomes = (letter != 'o').then_some(ExecutionOutcomes {
                runs,
                may_skip,
                may_park: false,
            });
            executor(node, |view| {
                (view.on_leader, view.outcomes) = (on_leader, outcomes);
            })
        }));
        let location = locate(3, &Situation::new(&nodes), &[], None);
        assert_eq!(
            (location.state, location.skipped),
            (state, skipped),
            "{location:?}"
        );
        assert!(location.text.contains(words), "{location:?}");
    }
}

#[test]
fn a_single_long_call_does_not_fail_a_health_check() {
    let impact = |node: NodeView| {
        let nodes = with([node]);
        let found = findings(&Situation::new(&nodes));
        found.iter().map(|finding| finding.impact).collect::<Vec<_>>()
    };
    for (waiting, seconds, expected) in [
        (1, 15, Impact::Notice),
        (1, 30, Impact::Execution),
        (2, 15, Impact::Execution),
    ] {
        let mut node = executor(5, |view| view.kind = "http".to_owned());
        let view = node.status.as_mut().unwrap();
        view.commit_index = view.executed_index.unwrap() + waiting;
        view.backlog = Some(ExecutionBacklog {
            pace: ExecutionPace::Stalled.into(),
            stalled_milliseconds: seconds * 1_000,
            ..ExecutionBacklog::default()
        });
        assert_eq!(impact(node), [expected], "{waiting} {seconds}");
    }
}
