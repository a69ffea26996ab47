//! Tests the plans for clusters with a state machine.

use raftlog_client::{ResultComparison, ResultDifference};
use raftlog_proto::v1::ExecutorFailure;

use super::*;
use crate::controller::view::restarts::{FirstDivergenceCheckState, PodRestartProgress};
use crate::controller::view::results::DivergenceCheckReport;
use crate::controller::view::state_machine::ObservedStateMachineContainer;
use crate::resources::tests::cluster;

const MACHINE: &str = "replicas: 3\nreplicator: {executor: {stateMachine: {image: kv}}}";

/// A formed cluster with running state machines.
fn with_state_machines(replicas: u32) -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(replicas);
    world.cluster = cluster(&MACHINE.replace("replicas: 3", &format!("replicas: {replicas}")));
    world.observed.record.good_template = Some(world.template());
    world.add_stateful_set(replicas);
    let revision = world.revision();
    for node in 1..=replicas {
        world.pod(node).revision = Some(revision.clone());
        world.pod(node).state_machine = Some(ObservedStateMachineContainer {
            ready: true,
            others_ready: true,
            runs_seconds: Some(100),
            ..ObservedStateMachineContainer::default()
        });
        world.execute(node, 50);
    }
    world.observed.record = world.record();
    world
}

/// The pod of node 3 has restarted with a new version when 50 operations were committed.
fn rolling() -> RaftClusterFixture {
    let mut world = with_state_machines(3);
    roll_out(&mut world, "'kv:2'");
    assert_eq!(world.next_step(), "evict demo-2");
    world.pod(3).revision = Some(world.revision());
    restarted(&mut world, FirstDivergenceCheckState::Done);
    world
}

fn roll_out(world: &mut RaftClusterFixture, image: &str) {
    world.set_spec(&MACHINE.replace("kv", image));
    world.add_stateful_set(3);
    world.observed.record = world.record();
}

fn restarted(world: &mut RaftClusterFixture, comparison: FirstDivergenceCheckState) {
    let restart = PodRestartProgress {
        uid: "uid-3".into(),
        commit_index: 50,
        comparison,
    };
    world.observed.restarts.insert(3, restart);
}

/// The container of the node's state machine runs, and does not listen.
fn stop_listening(world: &mut RaftClusterFixture, node: u32, attempts: u64) {
    let executor = world.execute(node, 50);
    executor.connected = false;
    executor.failure = Some(ExecutorFailure {
        attempts,
        ..ExecutorFailure::default()
    });
}

fn assert_waits(world: &RaftClusterFixture, words: &str) {
    let step = world.next_step();
    assert!(step.starts_with("waits") && step.contains(words), "{step}");
}

#[test]
fn the_next_pod_restarts_once_the_updated_one_has_caught_up_and_is_compared() {
    let mut world = rolling();
    stop_listening(&mut world, 3, 100);
    assert_waits(&world, "demo-2 is connected");
    world.execute(3, 49);
    assert_waits(&world, "has executed what was committed");
    world.execute(3, 50);
    restarted(&mut world, FirstDivergenceCheckState::Running);
    assert_waits(&world, "are compared");
    restarted(&mut world, FirstDivergenceCheckState::Done);
    assert_eq!(world.next_step(), "evict demo-1");

    let new = world.revision();
    for node in 1..=2 {
        world.pod(node).revision = Some(new.clone());
    }
    let is_good = |world: &RaftClusterFixture| world.record().good_template == Some(world.template());
    assert!(is_good(&world));
    stop_listening(&mut world, 3, 1);
    assert!(!is_good(&world));
}

#[test]
fn only_state_machines_that_keep_failing_restart_while_another_fails() {
    let mut world = rolling();
    stop_listening(&mut world, 3, 100);
    stop_listening(&mut world, 2, 1);
    assert_waits(&world, "demo-2 is connected");
    stop_listening(&mut world, 2, 100);
    assert_eq!(world.next_step(), "evict demo-1");
    world.pod(2).revision = Some(world.revision());
    assert_waits(&world, "restart of demo-0");

    // The pod that still works is the last to get the repair.
    world.pod(3).revision = Some("working".into());
    world.execute(3, 50);
    roll_out(&mut world, "'kv:3'");
    assert_eq!(world.next_step(), "evict demo-1");
}

#[test]
fn a_rollout_stops_at_diverged_state_until_the_template_changes() {
    let differ = |world: &mut RaftClusterFixture| {
        let difference = ResultDifference {
            index: 7,
            sides: vec![vec![1, 2], vec![3]],
            has_majority: true,
        };
        world.observed.results = Some(DivergenceCheckReport {
            comparison: ResultComparison {
                differences: vec![difference],
                ..ResultComparison::default()
            },
            ..DivergenceCheckReport::default()
        });
    };
    for (has_changed_result, next_image) in [(false, "kv"), (false, "'kv:3'"), (true, "kv")] {
        let mut world = rolling();
        if has_changed_result {
            world.execute(3, 50).changed_result_index = 7;
        } else {
            differ(&mut world);
        }
        world.observed.record = world.record();
        let plan = world.plan();
        assert_eq!(plan.step, None);
        assert_eq!(plan.problem.unwrap().reason, "RolloutStopped");
        roll_out(&mut world, next_image);
        assert_eq!(world.next_step(), "evict demo-2", "{next_image}");
        assert_eq!(world.plan().problem, None);
    }

    let mut world = with_state_machines(3);
    differ(&mut world);
    world.observed.record = world.record();
    roll_out(&mut world, "'kv:2'");
    world.pod(3).revision = Some(world.revision());
    assert_eq!(world.next_step(), "evict demo-1", "the state had diverged before");
}

#[test]
fn a_rollout_pauses_at_dropped_values_until_a_template_reports_none() {
    let mut world = rolling();
    world.execute(3, 50).dropped_fields = vec!["Balance".into()];
    for image in ["'kv:2'", "'kv:3'"] {
        roll_out(&mut world, image);
        world.pod(3).revision = Some(world.revision());
        let plan = world.plan();
        assert_eq!(plan.step, None);
        let message = plan.problem.unwrap().message;
        assert!(message.contains("replace this member"), "{message}");
        assert!(
            message.ends_with("raftlog.io/accept-dropped=Balance"),
            "{message}"
        );
    }
    world.cluster.metadata.annotations =
        Some([("raftlog.io/accept-dropped".into(), "Balance".into())].into());
    world.add_stateful_set(3);
    assert_eq!(world.next_step(), "evict demo-2");
    world.pod(3).revision = Some(world.revision());
    world.execute(3, 50);
    assert_eq!(world.next_step(), "evict demo-1");
}

#[test]
fn a_rollout_stops_at_differing_outputs() {
    let mut world = rolling();
    world.execute(3, 50).differing_output_index = 7;
    assert_eq!(world.plan().step, None);
    assert_eq!(world.plan().problem.unwrap().reason, "RolloutStopped");
}

/// The state machine of the node crashes again and again.
fn crashes(world: &mut RaftClusterFixture, node: u32) {
    let pod = world.pod(node);
    pod.ready = false;
    pod.unready_seconds = 40;
    pod.state_machine = Some(ObservedStateMachineContainer {
        ready: false,
        others_ready: true,
        restarts: 4,
        ended_seconds: Some(40),
        problem: Some(PodProblem {
            reason: "CrashLoopBackOff".into(),
            message: "container state-machine: ended with exit code 3".into(),
            of_container: true,
        }),
        runs_seconds: None,
    });
}

#[test]
fn a_state_machine_is_part_of_the_template() {
    let world = with_state_machines(3);
    let before = world.revision();
    for spec in [
        "replicator: {executor: {stateMachine: {image: 'kv:2'}}}",
        "replicator: {executor: {stateMachine: {image: kv, resources: {limits: {memory: 1Gi}}}}}",
        "replicator: {executor: {log: {}}}",
    ] {
        let mut other = with_state_machines(3);
        other.set_spec(spec);
        assert_ne!(other.revision(), before, "{spec}");
    }
}

/// All state machines crash at the same operation.
#[test]
fn a_new_spec_repairs_crashing_state_machines() {
    let mut world = with_state_machines(3);
    for node in 1..=3 {
        crashes(&mut world, node);
    }
    assert_eq!(world.plan().step, None);
    assert_eq!(world.plan().problem, None, "nodes serve");
    world.set_spec(&MACHINE.replace("kv", "'kv:2'"));
    world.add_stateful_set(3);
    assert_eq!(world.next_step(), "delete demo-2");
    let revision = world.revision();
    let pod = world.pod(3);
    pod.ready = true;
    pod.unready_seconds = 0;
    pod.revision = Some(revision);
    pod.state_machine = Some(ObservedStateMachineContainer {
        ready: true,
        others_ready: true,
        runs_seconds: Some(1),
        ..ObservedStateMachineContainer::default()
    });
    assert_eq!(
        world.next_step(),
        "delete demo-1",
        "a crashed state machine needs no delay"
    );
}

#[test]
fn a_new_spec_repairs_the_state_machine_of_a_single_replica() {
    let mut world = with_state_machines(1);
    crashes(&mut world, 1);
    world.set_spec(
        &MACHINE
            .replace("kv", "'kv:2'")
            .replace("replicas: 3", "replicas: 1"),
    );
    world.add_stateful_set(1);
    assert_eq!(world.next_step(), "delete demo-0");
    world.pod(1).unready_seconds = 1;
    assert!(
        world.next_step().contains("for demo-0 to become ready"),
        "{}",
        world.next_step()
    );
}

/// Without a probe, Kubernetes considers it ready as soon as it runs.
#[test]
fn a_rollout_waits_until_the_new_state_machine_has_run_for_a_while() {
    let mut world = with_state_machines(3);
    let good = world.revision();
    world.set_spec(&MACHINE.replace("kv", "'kv:2'"));
    world.add_stateful_set(3);
    let new = world.revision();
    assert_eq!(world.next_step(), "evict demo-2");
    world.pod(3).revision = Some(new.clone());
    world.pod(3).state_machine.as_mut().unwrap().runs_seconds = Some(3);
    assert!(
        world
            .next_step()
            .contains("until the state machine of demo-2 has run for a while"),
        "{}",
        world.next_step()
    );
    world.pod(3).state_machine.as_mut().unwrap().runs_seconds = Some(10);
    assert_eq!(world.next_step(), "evict demo-1");
    // It crashes later: the rollout stops.
    crashes(&mut world, 3);
    let trouble = world.plan().problem.unwrap();
    assert!(
        trouble.reason == "RolloutStopped" && trouble.message.contains("exit code 3"),
        "{trouble:?}"
    );
    assert_eq!(world.revision(), good);

    let mut world = with_state_machines(3);
    world.observed.record.good_template = None;
    assert!(world.record().good_template.is_some());
    world.pod(2).state_machine.as_mut().unwrap().runs_seconds = Some(3);
    assert!(world.record().good_template.is_none(), "it may crash soon");
}

#[test]
fn services_publish_pods_whose_state_machine_is_down() {
    // demo-peers, demo and demo-leader.
    const READY: [bool; 3] = [true, false, false];
    const ALL: [bool; 3] = [true, true, true];
    let published = |world: &RaftClusterFixture| -> Vec<bool> {
        let plan = world.plan();
        let services = plan
            .objects
            .iter()
            .filter(|object| object.kind == KubeObjectKind::Service);
        services
            .filter_map(|service| service.body.as_ref())
            .map(|body| body["spec"]["publishNotReadyAddresses"] == true)
            .collect()
    };
    let mut world = with_state_machines(3);
    assert_eq!(published(&world), READY);
    crashes(&mut world, 2);
    assert_eq!(published(&world), ALL);
    world.pod(2).deleting = true;
    assert_eq!(published(&world), READY, "its pod is being deleted");
    world.pod(2).deleting = false;
    // It runs, but may crash again.
    let runs = |world: &mut RaftClusterFixture, restarts, ended_seconds| {
        world.pod(2).ready = true;
        let machine = world.pod(2).state_machine.as_mut().unwrap();
        machine.ready = true;
        machine.restarts = restarts;
        machine.ended_seconds = Some(ended_seconds);
    };
    for (restarts, ended_seconds, expected) in [(1, 5, READY), (2, 5, ALL), (2, 599, ALL), (9, 600, READY)] {
        runs(&mut world, restarts, ended_seconds);
        assert_eq!(
            published(&world),
            expected,
            "{restarts} restarts, {ended_seconds} s"
        );
    }
    // Another container of the pod is unready, too.
    crashes(&mut world, 2);
    let machine = world.pod(2).state_machine.as_mut().unwrap();
    machine.others_ready = false;
    machine.restarts = 1;
    assert_eq!(published(&world), READY);
}
