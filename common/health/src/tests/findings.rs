use raftlog_proto::v1::{
    ExecutionBacklog, ExecutionPace, ExecutorFailure, ExecutorFailureKind, NodeStatus, NotReadyKind,
    RestoreProgress, SnapshotFailure, VolumeForecast,
};

use super::fixture::*;
use crate::{
    ClusterHealth, HealthFinding, HealthFindingImpact, NodeObservation, UnreachableReason, findings, member,
};

type FindingTestCase = (
    &'static str,
    Vec<NodeObservation>,
    &'static [&'static str],
    &'static [&'static str],
);

fn check(cases: Vec<FindingTestCase>) {
    for (case, nodes, problems, words) in cases {
        let findings = findings(&ClusterHealth::new(&nodes), ADVICE);
        let found: Vec<String> = findings
            .iter()
            .map(|finding| finding.problem.to_string())
            .collect();
        assert_eq!(found, problems, "{case}: {findings:#?}");
        let text: Vec<String> = findings.iter().map(HealthFinding::render).collect();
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
            view.unreachable = (1..=5).filter(|other| *other != node).map(out_of_reach).collect();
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
            vec![failed(
                1,
                UnreachableReason::Failed,
                "its name cannot be resolved",
            )],
            &["no-answer"],
            &["cannot be resolved", "--endpoints"],
        ),
        (
            "a server that is not trusted",
            vec![
                failed(1, UnreachableReason::Untrusted, "in any words"),
                unreachable(2),
            ],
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
            with([failed(5, UnreachableReason::TimedOut, "no answer within 2000 ms")]),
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
                found(
                    5,
                    UnreachableReason::OtherNode,
                    "another node answers at this address",
                ),
            ],
            &["wrong-address"],
            &["Node 5 at", "--advertise"],
        ),
        (
            "a member that only the leader reaches",
            vec![
                changed(1, |view| view.progress = vec![contact(5, 20)]),
                healthy(2),
                healthy(3),
                healthy(4),
                found(5, UnreachableReason::TimedOut, "no connection within 2000 ms"),
            ],
            &[],
            &[],
        ),
        (
            "two clusters",
            with([changed(5, |view| view.cluster_id = 0x0d)]),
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
                changed(1, |view| view.unreachable = vec![out_of_reach(5)]),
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
    let exhausted = |view: &mut NodeStatus| (view.disk_full, view.disk_stalled) = (true, true);
    let not_executing = |view: &mut NodeStatus| {
        exhausted(view);
        replicator(view).backlog = Some(ExecutionBacklog {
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
fn filling_disks_are_a_notice_with_the_time_that_is_left_and_the_remedies() {
    let volume = |seconds_left, filling| {
        Some(VolumeForecast {
            usable_bytes: 20 << 30,
            seconds_left,
            filling,
            ..VolumeForecast::default()
        })
    };
    let of_node = |node, seconds| changed(node, |view| view.volume = volume(seconds, true));
    let of_replicator = |node, seconds| changed(node, |view| replicator(view).volume = volume(seconds, true));
    let nodes = with([
        of_node(2, None),
        of_replicator(3, Some(3 * 86_400)),
        of_replicator(4, Some(u64::MAX)),
    ]);
    let found = findings(&ClusterHealth::new(&nodes), ADVICE);
    assert_eq!(found[0].impact, HealthFindingImpact::Notice);
    assert_eq!(found[0].nodes, [2, 3, 4]);
    let full = changed(2, |view| {
        view.volume = volume(None, true);
        view.disk_full = true;
    });
    check(vec![
        (
            "several",
            nodes,
            &["disk-filling"],
            &[
                "the replicator of node 3 will be full in about 3 days at the present rate, with 20 GiB left",
                "those of nodes 2 and 4",
                "grow the volumes",
                "--expire",
                "--retain-bytes",
            ],
        ),
        (
            "no rate",
            with([of_node(2, None)]),
            &["disk-filling"],
            &["The disk of node 2 is nearly full"],
        ),
        (
            "far away",
            with([changed(2, |view| view.volume = volume(Some(1 << 22), false))]),
            &[],
            &[],
        ),
        ("full", with([full]), &["disk-full"], &["--expire"]),
    ]);
}

#[test]
fn reasons_for_waiting_writes_are_found() {
    let full = |node| changed(node, |view| view.disk_full = true);
    let log_full = |node, message: &str| {
        let snapshot_failure = SnapshotFailure {
            message: message.to_owned(),
            attempts: 2,
        };
        changed(node, |view| {
            view.log_full = true;
            view.snapshot_failure = Some(snapshot_failure);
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
                view.snapshot_failure = Some(SnapshotFailure { message, attempts: 2 });
            })]),
            &["snapshots-fail"],
            &["not implemented"],
        ),
    ]);
}

#[test]
fn reasons_for_missing_execution_are_found() {
    let restore = RestoreProgress {
        index: 7,
        received_bytes: 1,
        total_bytes: 4,
    };
    let mut disconnected = not_ready(5, NotReadyKind::ReplicatorDisconnected, "in any words");
    replicator(disconnected.status.as_mut().unwrap()).connected = false;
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
            "changed results",
            with([executor(5, |view| view.changed_result_index = 2)]),
            &["results-changed"],
            &[
                "state machine of node 5 applied operations again",
                "raftctl get 2",
            ],
        ),
        (
            "a stopped executor",
            with([executor(5, |view| {
                view.failure = Some(failure(7));
                view.stopped = true;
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
                view.kind = "state-machine".to_owned();
                view.connected = false;
            })]),
            &["executor-away"],
            &["state machine of node 5 is not connected"],
        ),
        (
            "a state machine that cannot be reached",
            with([executor(5, |view| {
                view.kind = "state-machine".to_owned();
                view.connected = false;
                view.failure = Some(ExecutorFailure {
                    kind: ExecutorFailureKind::Unreachable.into(),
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
fn healthy_cluster_is_summarized() {
    let nodes = with([]);
    assert_eq!(
        ClusterHealth::new(&nodes).summary(),
        "Nothing is wrong: node 1 leads term 3, and nodes 1, 2, 3, 4 and 5 are ready."
    );
}

#[test]
fn slow_stalled_and_differing_executors_are_found() {
    let paced = |node, pace: ExecutionPace| {
        changed(node, |view| {
            view.commit_index = 509;
            replicator(view).backlog = Some(ExecutionBacklog {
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
        (
            "executors that differ only in what they print",
            with([
                executor(4, |view| view.kind = "none".to_owned()),
                executor(5, |view| view.kind = "log".to_owned()),
            ]),
            &[],
            &[],
        ),
    ]);
}

#[test]
fn data_is_lost_only_if_the_member_is_gone() {
    let leader = changed(1, |view| {
        view.configuration.as_mut().unwrap().members[4].voter = false;
        view.progress = vec![contact(5, 20)];
    });
    let mut empty = unformed(5, "waits");
    empty.status.as_mut().unwrap().member_id = 0x0e;
    let second = NodeObservation {
        endpoint: "127.0.0.1:5006".to_owned(),
        ..empty.clone()
    };
    check(vec![
        (
            "an empty node at its address",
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
fn without_a_majority_no_replacement_and_no_safety_is_promised() {
    let empty = |node| {
        let mut empty = unformed(node, "waits");
        empty.status.as_mut().unwrap().member_id += 100;
        empty
    };
    let in_pods = crate::DeploymentAdvice {
        when_operator_managed: |_| Some(String::new()),
        ..ADVICE
    };
    for (third, consequence) in [
        (empty(3), "are lost with them"),
        (unreachable(3), "may be only on the disks"),
    ] {
        let nodes = with([leaderless(1), leaderless(2), third, empty(4), empty(5)]);
        for (advice, recovery) in [(ADVICE, "raft-node recover"), (in_pods, "'Lost majority'")] {
            let text: String = findings(&ClusterHealth::new(&nodes), advice)
                .iter()
                .map(HealthFinding::render)
                .collect();
            assert!(text.contains(consequence) && text.contains(recovery), "{text}");
            assert!(
                !text.contains("safe") && !text.contains("member replace"),
                "{text}"
            );
        }
    }
}

#[test]
fn a_single_long_call_does_not_fail_a_health_check() {
    let impact = |node: NodeObservation| {
        let nodes = with([node]);
        let found = findings(&ClusterHealth::new(&nodes), ADVICE);
        found.iter().map(|finding| finding.impact).collect::<Vec<_>>()
    };
    for (waiting, seconds, expected) in [
        (1, 15, HealthFindingImpact::Notice),
        (1, 30, HealthFindingImpact::Execution),
        (2, 15, HealthFindingImpact::Execution),
    ] {
        let mut node = executor(5, |view| view.kind = "http".to_owned());
        let view = node.status.as_mut().unwrap();
        view.commit_index = member::executed_index(view).unwrap() + waiting;
        replicator(view).backlog = Some(ExecutionBacklog {
            pace: ExecutionPace::Stalled.into(),
            stalled_milliseconds: seconds * 1_000,
            ..ExecutionBacklog::default()
        });
        assert_eq!(impact(node), [expected], "{waiting} {seconds}");
    }
}
