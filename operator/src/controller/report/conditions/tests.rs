//! Tests the conditions of a cluster, with their reasons and messages.

use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use raftlog_client::{ResultComparison, ResultDifference};
use raftlog_proto::v1::{
    ExecutorFailure, ExecutorStatus, FeatureLevelWait, FeatureLevelWaitKind, ReplicatorStatus, Role,
    SnapshotFailure,
};

use super::*;
use crate::ca::NodeTlsReport;
use crate::controller::apply::failures::FailedReconcileStepAttempt;
use crate::controller::fixture::RaftClusterFixture;
use crate::controller::observe::access::AccessRulesRolloutState;
use crate::controller::observe::archiver::ObservedArchiveState;
use crate::controller::observe::missing_pods::PodCreationError;
use crate::controller::plan::step::ReconcileStep;
use crate::controller::report::condition::{
    ACCESS_APPLIED, ACCESS_UNRESTRICTED, CERTIFICATE_EXPIRING, RECONCILING, STALLED, with_transition_times,
};
use crate::controller::report::disks;
use crate::controller::report::executors::FailingExecutors;
use crate::controller::report::findings::HealthFindingTracker;
use crate::controller::report::missing_nodes::MissingNodeTracker;
use crate::controller::view::claim::{LostKubeNode, VolumeResizeStage};
use crate::controller::view::container::PodProblem;
use crate::controller::view::memory::OomKill;
use crate::controller::view::raft::{observations, raft_of};
use crate::controller::view::results::DivergenceCheckReport;
use crate::controller::view::state_machine::ObservedStateMachineContainer;
use crate::controller::view::tls::ClusterCertificates;
use crate::crd::RaftClusterStatus;

type ConditionFixtureEdit = fn(&mut RaftClusterFixture);

const CLASS: &str = "persistentvolumeclaims \"data-demo-0\" is forbidden: only dynamically provisioned pvc can be \
                     resized and the storageclass that provisions the pvc must support resize";

pub(super) fn states(
    world: &RaftClusterFixture,
    failures: &ReconcileFailureTracker,
    watch_failure: Option<&str>,
    lagging: Option<&str>,
) -> Vec<StatusConditionValue> {
    let desired = world.desired();
    let raft = raft_of(&world.observed.pods, desired.liveness_timeout());
    let mut absence = MissingNodeTracker::default();
    let start = Instant::now();
    let mut missing = |seconds| {
        let now = start + Duration::from_secs(seconds);
        absence.update(
            &desired,
            &world.observed,
            &raft,
            &RaftClusterStatus::default(),
            now,
        )
    };
    missing(0);
    let mut stall = crate::controller::report::stall::DiskStallTracker::default();
    let nodes = observations(&world.observed.pods, &raft);
    let health = ClusterHealth::new(&nodes);
    assert!(!stall.update(&health, start));
    let mut findings = HealthFindingTracker::default();
    let mut finding = |now| findings.update(&health, "demo", &RaftClusterStatus::default(), now);
    assert_eq!(finding(start), None);
    let mut executors = FailingExecutors::default();
    executors.update(
        &world.observed.pods,
        &RaftClusterStatus::default(),
        start,
        Timestamp::UNIX_EPOCH,
    );
    conditions(&ClusterStatusContext {
        now: Timestamp::UNIX_EPOCH,
        desired: &desired,
        observed: &world.observed,
        raft: &raft,
        health: &health,
        plan: &world.plan(),
        failures,
        watch_failure,
        lagging,
        is_stalled: stall.update(&health, start + Duration::from_mins(1)),
        finding: finding(start + Duration::from_mins(1)).as_ref(),
        missing: missing(60),
        disks: &disks::disks(&world.observed.pods, &RaftClusterStatus::default()),
        failing: executors.update(
            &world.observed.pods,
            &RaftClusterStatus::default(),
            start + Duration::from_mins(1),
            Timestamp::UNIX_EPOCH,
        ),
    })
}

fn find(world: &RaftClusterFixture, failures: &ReconcileFailureTracker, kind: &str) -> StatusConditionValue {
    let mut states = states(world, failures, None, None).into_iter();
    states.find(|state| state.kind == kind).unwrap()
}

/// All but those about access, which are true for these clusters and no problem, and those for kstatus, which sum up the others.
fn true_conditions(world: &RaftClusterFixture) -> Vec<&'static str> {
    const OTHERS: [&str; 4] = [ACCESS_UNRESTRICTED, ACCESS_APPLIED, RECONCILING, STALLED];
    let states = states(world, &ReconcileFailureTracker::default(), None, None).into_iter();
    states
        .filter(|state| state.is_true == Some(true) && !OTHERS.contains(&state.kind))
        .map(|state| state.kind)
        .collect()
}

fn ready_fixture(replicas: u32) -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(replicas);
    world.status(1, |status| status.ready = true);
    world
}

fn growth(reason: &'static str, message: &str) -> FailedReconcileStepAttempt {
    FailedReconcileStepAttempt {
        step: ReconcileStep::GROW,
        ..attempt(reason, message)
    }
}

fn attempt(reason: &'static str, message: &str) -> FailedReconcileStepAttempt {
    FailedReconcileStepAttempt {
        step: "apply",
        reason,
        message: message.into(),
        transient: false,
    }
}

#[test]
fn conditions_follow_pods_and_spec() {
    let world = ready_fixture(3);
    assert_eq!(true_conditions(&world), ["Ready", "Available"]);

    let mut world = ready_fixture(3);
    world.disconnect(3);
    assert_eq!(true_conditions(&world), ["Available", "QuorumAtRisk"]);

    let mut world = ready_fixture(5);
    world.disconnect(3);
    assert_eq!(true_conditions(&world), ["Available"]);

    let mut world = ready_fixture(3);
    world.set_spec("replicas: 3\npaused: true");
    assert_eq!(
        true_conditions(&world),
        ["Ready", "Available", "ReconciliationPaused"]
    );

    let mut world = ready_fixture(3);
    world.set_spec("replicas: 1");
    assert_eq!(true_conditions(&world), ["Available", "Progressing"]);

    let world = RaftClusterFixture::unformed(3);
    assert_eq!(true_conditions(&world), ["Progressing"]);
}

#[test]
fn a_missing_leader_is_a_risk_only_after_the_first_election() {
    let mut world = ready_fixture(3);
    world.status(1, |status| status.set_role(Role::Follower));
    world.observed.claims.get_mut(&1).unwrap().cluster_id = Some("c1".into());
    assert_eq!(true_conditions(&world), ["Progressing"]);
    world.status(2, |status| status.last_log_index = 9);
    assert_eq!(true_conditions(&world), ["Progressing", "QuorumAtRisk"]);
    for node in 1..=3 {
        world.disconnect(node);
    }
    assert_eq!(true_conditions(&world), ["Progressing", "QuorumAtRisk"]);
}

#[test]
fn degraded_names_the_most_urgent_cause() {
    let mut world = ready_fixture(3);
    world.disconnect(3);
    world.pod(3).problem = Some(PodProblem {
        reason: "Unschedulable".into(),
        message: "storageclass x not found".into(),
        of_container: false,
    });
    let reason = |world: &RaftClusterFixture, failures: &ReconcileFailureTracker| {
        find(world, failures, "Degraded").reason
    };
    assert_eq!(
        reason(&world, &ReconcileFailureTracker::default()),
        "Unschedulable"
    );
    world.observed.creation_error = Some(PodCreationError::Warning("exceeded quota".into()));
    assert_eq!(
        reason(&world, &ReconcileFailureTracker::default()),
        "PodsNotCreated"
    );
    let mut failures = ReconcileFailureTracker::default();
    failures.failed(
        "Service demo".into(),
        attempt("NameTaken", "exists already"),
        Instant::now(),
    );
    assert_eq!(reason(&world, &failures), "NameTaken");
}

/// The type and reason of those conditions for kstatus that are true.
fn for_kstatus(world: &RaftClusterFixture, failures: &ReconcileFailureTracker) -> String {
    let states = states(world, failures, None, None).into_iter();
    states
        .filter(|state| state.is_true == Some(true) && [RECONCILING, STALLED].contains(&state.kind))
        .map(|state| format!("{} {}", state.kind, state.reason))
        .collect()
}

#[test]
fn only_problems_that_need_help_stall() {
    fn problem(reason: &str, of_container: bool) -> PodProblem {
        PodProblem {
            reason: reason.into(),
            message: "message".into(),
            of_container,
        }
    }
    let cases: [(ConditionFixtureEdit, &str); 9] = [
        (|_| {}, ""),
        (
            |world| world.observed.creation_error = Some(PodCreationError::Unexplained),
            "",
        ),
        (|world| world.set_spec("replicas: 1"), "Reconciling Acting"),
        (
            |world| world.pod(3).problem = Some(problem("Unschedulable", false)),
            "",
        ),
        (
            |world| world.pod(3).problem = Some(problem("ImagePullBackOff", true)),
            "Stalled ImagePullBackOff",
        ),
        (
            |world| {
                world.pod(3).problem = Some(problem("ImagePullBackOff", true));
                world.pod(3).age_seconds = 1;
            },
            "",
        ),
        (
            |world| {
                world.pod(3).state_machine = Some(ObservedStateMachineContainer {
                    problem: Some(problem("CrashLoopBackOff", true)),
                    ..ObservedStateMachineContainer::default()
                });
            },
            "Stalled CrashLoopBackOff",
        ),
        (
            |world| {
                world.set_spec("replicas: 5");
                world.observed.creation_error = Some(PodCreationError::Warning("exceeded quota".into()));
            },
            "Stalled PodsNotCreated",
        ),
        (
            |world| (1..=3).for_each(|node| world.status(node, |status| status.disk_full = true)),
            "Stalled DiskFull",
        ),
    ];
    for (number, (change, expected)) in cases.into_iter().enumerate() {
        let mut world = ready_fixture(3);
        change(&mut world);
        assert_eq!(
            for_kstatus(&world, &ReconcileFailureTracker::default()),
            expected,
            "case {number}"
        );
    }
    for (reason, expected) in [("NameTaken", "Stalled NameTaken"), ("Postponed", "")] {
        let mut failures = ReconcileFailureTracker::default();
        failures.failed("Service demo".into(), attempt(reason, "message"), Instant::now());
        assert_eq!(for_kstatus(&ready_fixture(3), &failures), expected);
    }
}

/// Flux would otherwise report the correction as failed.
#[test]
fn the_pod_of_a_corrected_spec_does_not_stall() {
    let mut world = ready_fixture(3);
    world.pod(3).revision = Some("earlier".into());
    world.pod(3).problem = Some(PodProblem {
        of_container: true,
        ..PodProblem::default()
    });
    let conditions = for_kstatus(&world, &ReconcileFailureTracker::default());
    assert!(conditions.starts_with(RECONCILING), "{conditions}");
}

/// Kubernetes deletes the pods of a dead host only after five minutes.
#[test]
fn a_dead_machine_degrades_the_cluster() {
    let mut world = ready_fixture(5);
    world.pod(3).age_seconds = 1_000;
    world.pod(3).kube_node = Some("worker-2".into());
    world.disconnect(3);
    assert_eq!(true_conditions(&world), ["Available", "Degraded"]);
    let cases: [(ConditionFixtureEdit, &str); 4] = [
        (|_| {}, "does not know whether the volume can move"),
        (
            |world| world.observed.kube_nodes_error = Some("nodes is forbidden".into()),
            "nodes is forbidden",
        ),
        (
            |world| world.observed.claims.get_mut(&3).unwrap().responsive_kube_node = Some("worker-2".into()),
            "as the volume cannot move",
        ),
        (
            |world| world.observed.claims.get_mut(&3).unwrap().movable = true,
            "kubectl delete node worker-2, and the pod moves",
        ),
    ];
    for (change, part) in cases {
        let mut world = ready_fixture(5);
        world.pod(3).age_seconds = 1_000;
        world.pod(3).kube_node = Some("worker-2".into());
        world.disconnect(3);
        change(&mut world);
        let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
        assert_eq!(degraded.reason, "NodeMissing");
        assert!(degraded.message.contains(part), "{part}: {}", degraded.message);
        assert_eq!(
            degraded.message.contains("pod moves"),
            part.contains("pod moves"),
            "{part}"
        );
    }
}

#[test]
fn a_cluster_whose_disks_are_full_is_not_available() {
    let mut world = ready_fixture(3);
    world.status(3, |status| status.disk_full = true);
    assert_eq!(true_conditions(&world), ["Ready", "Available", "Degraded"]);
    let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
    assert_eq!(degraded.reason, "DiskFull");
    assert!(!degraded.message.contains("refused"), "{}", degraded.message);
    for (full, reason) in [((true, false), "DiskFull"), ((false, true), "LogFull")] {
        for node in 1..=3 {
            world.status(node, |status| (status.disk_full, status.log_full) = full);
        }
        assert_eq!(true_conditions(&world), ["Degraded"]);
        for kind in ["Available", "Degraded"] {
            let state = find(&world, &ReconcileFailureTracker::default(), kind);
            assert_eq!(state.reason, reason, "{kind}");
            let part = "submissions are refused, as the ";
            assert!(state.message.contains(part), "{}", state.message);
        }
    }
}

#[test]
fn a_filling_volume_is_mentioned_and_degrades_nothing() {
    let mut world = ready_fixture(3);
    world.status(2, |status| {
        status.disk_bytes = 100;
        status.disk_free_bytes = 15;
    });
    let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
    assert_eq!(
        (degraded.is_true, degraded.reason.as_str()),
        (Some(false), "DiskFilling")
    );
    assert!(
        degraded
            .message
            .contains("80 % of the volume is in use in demo-1:"),
        "{}",
        degraded.message
    );
}

#[test]
fn a_nearly_full_volume_is_a_condition_that_says_whether_it_grows() {
    const KIND: &str = "VolumeNearlyFull";
    const GROWS: &str = "storage: {maxSize: 8Gi}";
    let mut world = ready_fixture(1);
    assert_eq!(
        find(&world, &ReconcileFailureTracker::default(), KIND).is_true,
        None
    );
    for (storage, size, capacity, percent, reason) in [
        ("storage: {}", "1Gi", "1Gi", 79, "EnoughSpace"),
        ("storage: {}", "1Gi", "1Gi", 80, "NoMaxSize"),
        ("storage: {maxSize: 1Gi}", "1Gi", "1Gi", 80, "AtMaxSize"),
        (GROWS, "2Gi", "2Gi", 80, "NotGrowing"),
        (GROWS, "2Gi", "1Gi", 80, "Growing"),
        (GROWS, "1Gi", "1Gi", 80, "Growing"),
    ] {
        world.set_spec(&format!("replicas: 1\n{storage}"));
        world.size_claims(size, capacity);
        world.fill(1, 1_000, percent);
        let state = find(&world, &ReconcileFailureTracker::default(), KIND);
        assert_eq!(state.reason, reason);
        assert_eq!(state.is_true, Some(reason != "EnoughSpace"), "{reason}");
    }
    let mut failures = ReconcileFailureTracker::default();
    failures.failed("a".into(), growth("Forbidden", CLASS), Instant::now());
    assert_eq!(find(&world, &failures, KIND).reason, "CannotGrow");
    let advice = find(&world, &failures, "StorageResizeUnsupported").message;
    for part in ["maxSize to 1Gi", "new volumes one at a time"] {
        assert!(advice.contains(part), "{advice}");
    }
}

#[test]
fn a_forecast_is_reported_early_with_the_time_and_the_remedies() {
    let mut world = ready_fixture(3);
    world.forecast(2, 5 * 3_600);
    let find = |world: &RaftClusterFixture, kind| find(world, &ReconcileFailureTracker::default(), kind);
    for (kind, is_true) in [("VolumeNearlyFull", true), ("Degraded", false)] {
        let state = find(&world, kind);
        assert_eq!(state.is_true, Some(is_true), "{state:?}");
        for part in [
            "within 6 hours in demo-1",
            "spec.storage.size",
            "spec.expire",
            "spec.replicator.retention",
        ] {
            assert!(state.message.contains(part), "{state:?}");
        }
    }
    assert!(true_conditions(&world).contains(&"Ready"));
    world.set_spec("storage: {maxSize: 8Gi}");
    assert_eq!(find(&world, "VolumeNearlyFull").reason, "GrowsLater");
}

#[test]
fn snapshots_that_fail_repeatedly_are_reported_without_their_error() {
    let mut world = ready_fixture(3);
    for (attempts, reason) in [(2, "Fine"), (3, "SnapshotsFail")] {
        world.status(2, |status| {
            status.snapshot_failure = Some(SnapshotFailure {
                message: "the state machine answered UNIMPLEMENTED".into(),
                attempts,
            });
        });
        let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
        assert_eq!(degraded.reason, reason, "{attempts}");
        let names_log = degraded.message.contains("kubectl logs demo-1 --container node");
        assert_eq!(names_log, attempts == 3, "{}", degraded.message);
        assert!(
            !degraded.message.contains("UNIMPLEMENTED"),
            "{}",
            degraded.message
        );
    }
}

#[test]
fn a_lost_machine_is_reported_with_the_commands_that_replace_its_member() {
    const COMMANDS: &str = "run kubectl delete pvc data-demo-2 --wait=false and kubectl delete pod demo-2";
    let lost = |machine: Option<&str>, unresponsive_seconds| {
        let mut world = ready_fixture(3);
        world.disconnect(3);
        world.pod(3).age_seconds = 1_000;
        world.pod(3).kube_node = machine.map(str::to_owned);
        world.observed.claims.get_mut(&3).unwrap().lost_kube_node = Some(LostKubeNode {
            name: "worker-2".into(),
            unresponsive_seconds,
        });
        world
    };
    let unschedulable = || {
        let mut world = ready_fixture(3);
        world.disconnect(3);
        world.pod(3).problem = Some(PodProblem {
            reason: "Unschedulable".into(),
            message: "0/2 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity"
                .into(),
            of_container: false,
        });
        world
    };
    let check = |world: &RaftClusterFixture, reason: &str, parts: [&str; 2]| {
        let degraded = find(world, &ReconcileFailureTracker::default(), "Degraded");
        assert_eq!(degraded.reason, reason, "{}", degraded.message);
        for part in parts {
            assert!(degraded.message.contains(part), "{part}: {}", degraded.message);
        }
    };
    let mut world = lost(None, None);
    check(&world, "VolumeLost", ["worker-2, which is gone", COMMANDS]);
    world.set_spec("replicas: 3\nstorage: {replaceLostAfter: 1h}");
    check(&world, "VolumeLost", [COMMANDS, "The operator leaves it to you"]);
    world.observed.usable_kube_nodes = vec!["worker-9".into()];
    check(&world, "VolumeLost", [COMMANDS, "The operator does it after 1h"]);
    world.leader().unwrap().progress[0].caught_up = false;
    check(
        &world,
        "VolumeLost",
        ["first wait until a majority", "the only copy"],
    );
    let mut world = lost(Some("worker-2"), Some(60));
    check(&world, "NodeMissing", [COMMANDS, "demo-2 --force"]);
    world.pod(3).deleting = true;
    world.pod(3).overdue_seconds = 60;
    check(&world, "PodTerminating", [COMMANDS, "demo-2 --force"]);
    let mut world = unschedulable();
    check(&world, "Unschedulable", ["is permanently lost", COMMANDS]);
    world.set_spec("replicas: 3\nstorage: {replaceLostAfter: 1h}");
    let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
    assert!(!degraded.message.contains("The operator"), "{}", degraded.message);
    world.observed.kube_nodes_error = Some("nodes is forbidden".into());
    check(&world, "Unschedulable", [COMMANDS, "nodes is forbidden"]);
}

#[test]
fn a_kill_for_lack_of_memory_is_named_although_the_container_runs_again() {
    for (container, ended, seconds, is, part) in [
        (
            "node",
            "OOMKilled",
            599,
            true,
            "container node of pod demo-1 was killed",
        ),
        ("node", "OOMKilled", 0, true, "spec.resources.node"),
        ("archive", "OOMKilled", 600, false, "spec.resources.archive"),
        ("state-machine", "OOMKilled", 0, true, "stateMachine.resources"),
        ("client", "OOMKilled", 0, false, "spec.resources.testClient"),
        ("node", "Error", 0, false, "nothing is wrong"),
    ] {
        let pod = crate::resources::tests::from_yaml(&format!(
            "metadata: {{name: demo-1}}\nstatus: {{containerStatuses: [{{name: {container}, state: {{running: {{}}}}, \
             lastState: {{terminated: {{exitCode: 137, reason: {ended}, finishedAt: '1970-01-01T00:00:00Z'}}}}}}]}}"
        ));
        let mut world = ready_fixture(3);
        world.observed.oom_kills = OomKill::all_of(&pod, Timestamp::from_second(seconds).unwrap());
        let state = find(&world, &ReconcileFailureTracker::default(), "Degraded");
        assert!(
            state.is_true == Some(is) && state.message.contains(part),
            "{state:?}"
        );
    }
}

#[test]
fn a_drain_is_a_fault_only_if_it_lasts_or_stops_the_cluster() {
    let cases: [(i64, ConditionFixtureEdit, &str); 5] = [
        (30, |_| {}, "Draining"),
        (899, |_| {}, "Draining"),
        (900, |_| {}, "Unschedulable"),
        (30, |world| world.disconnect(2), "Unschedulable"),
        (
            30,
            |world| world.pod(3).revision = Some("untried".into()),
            "Unschedulable",
        ),
    ];
    for (age_seconds, change, reason) in cases {
        let mut world = ready_fixture(3);
        world.disconnect(3);
        world.pod(3).age_seconds = age_seconds;
        world.pod(3).is_blocked_by_cordon = true;
        world.pod(3).problem = Some(PodProblem {
            reason: "Unschedulable".into(),
            message: "2 node(s) didn't match PersistentVolume's node affinity".into(),
            of_container: false,
        });
        change(&mut world);
        let state = find(&world, &ReconcileFailureTracker::default(), "Degraded");
        assert_eq!(state.reason, reason, "{state:?}");
        assert_eq!(state.is_true, Some(reason != "Draining"));
        assert!(
            state.message.contains("uncordon") && !state.message.contains("delete"),
            "{state:?}"
        );
    }
}

/// Its volume is not lost.
#[test]
fn a_drained_machine_is_to_be_uncordoned() {
    let mut world = ready_fixture(3);
    world.set_spec("replicas: 3\nstorage: {replaceLostAfter: 1h}");
    world.disconnect(3);
    world.observed.claims.get_mut(&3).unwrap().responsive_kube_node = Some("worker-2".into());
    world.pod(3).problem = Some(PodProblem {
        reason: "Unschedulable".into(),
        message: "1 node(s) were unschedulable, 2 node(s) didn't match PersistentVolume's node affinity"
            .into(),
        of_container: false,
    });
    let message = find(&world, &ReconcileFailureTracker::default(), "Degraded").message;
    assert!(message.contains("run kubectl uncordon worker-2"), "{message}");
    assert!(
        !message.contains("kubectl delete") && !message.contains("The operator"),
        "{message}"
    );
}

#[test]
fn a_machine_with_a_majority_of_the_voters_is_named() {
    for (machines, reason) in [
        (["a", "a", "b", "b", "c"], "VotersLive"),
        (["a", "b", "b", "b", "c"], "MajorityOnOneMachine"),
    ] {
        let mut world = ready_fixture(5);
        for (node, machine) in (1..).zip(machines) {
            world.pod(node).kube_node = Some(machine.into());
        }
        let state = find(&world, &ReconcileFailureTracker::default(), "QuorumAtRisk");
        assert_eq!((state.is_true, state.reason.as_str()), (Some(false), reason));
        let is_named = state.message.contains("Kubernetes node b runs 3 of 5 voters");
        assert_eq!(is_named, reason == "MajorityOnOneMachine", "{}", state.message);
    }
}

#[test]
fn only_a_storage_class_that_refuses_makes_a_resize_unsupported() {
    const PERMISSION: &str = "persistentvolumeclaims \"data-demo-0\" is forbidden: User \"x\" cannot patch resource \
                              \"persistentvolumeclaims\"";
    for (reason, message, unsupported, degraded) in [
        ("Forbidden", CLASS, true, "StorageResizeUnsupported"),
        (
            "Refused",
            "ValidatingAdmissionPolicy denied request",
            false,
            "Refused",
        ),
        (
            "Forbidden",
            "maximum storage usage per PersistentVolumeClaim is 1Gi",
            false,
            "Forbidden",
        ),
        ("Forbidden", "exceeded quota: disks", false, "Forbidden"),
        ("Forbidden", PERMISSION, false, "Forbidden"),
        ("CallFailed", "not found", false, "CallFailed"),
        ("Unreachable", "no response", false, "Unreachable"),
    ] {
        let mut failures = ReconcileFailureTracker::default();
        failures.failed("a".into(), growth(reason, message), Instant::now());
        let world = ready_fixture(3);
        let resize = find(&world, &failures, "StorageResizeUnsupported");
        assert_eq!(resize.is_true, Some(unsupported), "{message}");
        assert_eq!(
            resize.message.contains("allowVolumeExpansion: true"),
            unsupported,
            "{resize:?}"
        );
        let is_rejected = ["Forbidden", "Refused"].contains(&reason);
        assert_eq!(
            resize.message.contains("return to spec.storage.size 1Gi"),
            is_rejected,
            "{resize:?}"
        );
        assert_eq!(find(&world, &failures, "Degraded").reason, degraded, "{message}");
    }
}

#[test]
fn a_resize_that_the_driver_has_given_up_is_not_called_growing() {
    for (size, request, resize, nearly_full) in [
        ("4Gi", "4Gi", "Infeasible", "CannotGrow"),
        ("4Gi", "2Gi", "RequestLowered", "CannotGrow"),
        ("2Gi", "2Gi", "NotRefused", "Growing"),
        ("1Gi", "4Gi", "NotRefused", "NoMaxSize"),
    ] {
        let mut world = ready_fixture(1);
        world.set_spec(&format!("replicas: 1\nstorage: {{size: {size}}}"));
        world.size_claims(request, "1Gi");
        world.fail_resize(1, "4Gi");
        world.fill(1, 1_000, 90);
        let reason = |kind| find(&world, &ReconcileFailureTracker::default(), kind).reason;
        assert_eq!(reason("StorageResizeUnsupported"), resize, "{size} {request}");
        assert_eq!(reason("VolumeNearlyFull"), nearly_full, "{size} {request}");
    }
}

#[test]
fn a_lower_size_does_not_hide_a_file_system_that_fails_to_grow() {
    for (size, request) in [("4Gi", "4Gi"), ("2Gi", "2Gi"), ("1Gi", "4Gi")] {
        let mut world = ready_fixture(1);
        world.set_spec(&format!("replicas: 1\nstorage: {{size: {size}}}"));
        world.size_claims(request, "1Gi");
        world.fail_resize(1, "4Gi");
        world.claim(1).resize_error.as_mut().unwrap().stage = VolumeResizeStage::FileSystem;
        let found = find(
            &world,
            &ReconcileFailureTracker::default(),
            "StorageResizeUnsupported",
        );
        assert_eq!(
            (found.is_true, &*found.reason),
            (Some(true), "Infeasible"),
            "{size}"
        );
        assert!(found.message.contains("new volumes one at a time"), "{found:?}");
    }
}

/// The leader's volume comes last, and none before new PVCs have the new size.
#[test]
fn a_refused_resize_names_the_next_volume_to_replace() {
    let mut failures = ReconcileFailureTracker::default();
    failures.failed("a".into(), growth("Forbidden", CLASS), Instant::now());
    let mut world = ready_fixture(3);
    world.set_spec("replicas: 3\nstorage: {size: 2Gi}");
    let message = |world: &RaftClusterFixture| find(world, &failures, "StorageResizeUnsupported").message;
    assert!(!message(&world).contains("kubectl"), "{}", message(&world));
    world.claim_template().size = "2Gi".into();
    for node in [2, 3, 1] {
        let commands = format!(
            "run kubectl delete pvc data-demo-{0} --wait=false and kubectl delete pod demo-{0}, and wait",
            node - 1
        );
        assert!(message(&world).contains(&commands), "{}", message(&world));
        world.observed.claims.get_mut(&node).unwrap().size = Some("2Gi".into());
    }
}

#[test]
fn the_next_volume_is_named_while_disks_are_full() {
    let mut failures = ReconcileFailureTracker::default();
    failures.failed("a".into(), growth("Forbidden", CLASS), Instant::now());
    let mut world = ready_fixture(3);
    world.set_spec("replicas: 3\nstorage: {size: 2Gi}");
    world.claim_template().size = "2Gi".into();
    for node in 1..=3 {
        world.pod(node).ready = false;
        world.status(node, |status| (status.disk_full, status.ready) = (true, false));
    }
    // Node 2 has one of the two copies of the last entry.
    world.status(1, |status| status.last_log_index = 9);
    for (progress, index) in world.leader().unwrap().progress.iter_mut().zip([9, 8]) {
        progress.caught_up = false;
        progress.match_log_index = index;
    }
    for kind in ["Available", "Degraded", "Stalled", "StorageResizeUnsupported"] {
        let message = find(&world, &failures, kind).message;
        assert!(
            message.contains("kubectl delete pvc data-demo-2 "),
            "{kind}: {message}"
        );
    }
    world.status(1, |status| status.last_log_index = 10);
    let message = find(&world, &failures, "Degraded").message;
    assert!(
        !message.contains("kubectl"),
        "node 2 could not store the change: {message}"
    );
    world.status(1, |status| status.set_role(Role::Follower));
    let message = find(&world, &failures, "Degraded").message;
    assert!(!message.contains("kubectl"), "no leader adds a member: {message}");
}

#[test]
fn volumes_of_another_class_are_named_for_replacement() {
    let mut world = ready_fixture(3);
    world.set_spec("replicas: 3\nstorage: {storageClassName: fast}");
    world.observed.record = world.record();
    world.claim_template().class = Some("fast".into());
    let state = |world: &RaftClusterFixture| {
        find(
            world,
            &ReconcileFailureTracker::default(),
            "StorageResizeUnsupported",
        )
    };
    for node in [2, 3, 1] {
        let command = format!("kubectl delete pvc data-demo-{} ", node - 1);
        assert_eq!(state(&world).reason, "ClassDiffers");
        assert!(state(&world).message.contains(&command), "{:?}", state(&world));
        world.claim(node).class = Some("fast".into());
    }
    assert_eq!(state(&world).is_true, Some(false));
}

#[test]
fn adopted_volumes_of_another_class_are_no_obstacle() {
    let mut world = ready_fixture(3);
    world.set_spec("replicas: 3\nstorage: {storageClassName: fast}");
    world.claim_template().class = Some("fast".into());
    world.observed.record = world.record();
    let state = |kind| find(&world, &ReconcileFailureTracker::default(), kind);
    assert_eq!(state("StorageResizeUnsupported").reason, "ClassKept");
    for (kind, expected) in [("Ready", true), ("Stalled", false), ("Degraded", false)] {
        assert_eq!(state(kind).is_true, Some(expected), "{:?}", state(kind));
    }
}

#[test]
fn a_terminating_volume_is_reported() {
    let cases: [(u32, i64, ConditionFixtureEdit, &str); 6] = [
        (1, 5, |_| {}, "Do not delete it: set spec.replicas to 3"),
        (3, 5, |_| {}, "run kubectl delete pod demo-0"),
        (3, 5, |world| world.disconnect(3), "Do not delete it"),
        (3, 1, |_| {}, "nothing is wrong"),
        (3, 5, |world| world.pod(1).deleting = true, "nothing is wrong"),
        (
            3,
            120,
            |world| drop(world.observed.pods.remove(&1)),
            "its finalizers",
        ),
    ];
    for (replicas, seconds, change, part) in cases {
        let mut world = ready_fixture(replicas);
        world.claim(1).deleting = true;
        world.claim(1).deleting_seconds = seconds;
        change(&mut world);
        let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
        assert!(degraded.message.contains(part), "{part}: {degraded:?}");
    }
}

/// The commands destroy a copy of the data.
#[test]
fn no_volume_is_named_for_replacement_unless_all_members_have_caught_up() {
    let mut failures = ReconcileFailureTracker::default();
    failures.failed("a".into(), growth("Forbidden", CLASS), Instant::now());
    let cases: [(u32, bool, &str, ConditionFixtureEdit); 5] = [
        (3, true, "all voters have caught up", |_| {}),
        (1, false, "it is the only copy", |_| {}),
        (3, false, "node 3 is down", |world| world.disconnect(3)),
        (3, false, "node 3 has not caught up", |world| {
            world.leader().unwrap().progress[1].caught_up = false;
        }),
        (3, false, "node 2 was replaced and does not vote yet", |world| {
            world.status(2, |status| status.member_id = 202);
            world.add_member(2, 202, false);
            world.observed.claims.get_mut(&2).unwrap().size = Some("2Gi".into());
        }),
    ];
    for (replicas, expected, name, change) in cases {
        let mut world = ready_fixture(replicas);
        world.set_spec(&format!("replicas: {replicas}\nstorage: {{size: 2Gi}}"));
        world.claim_template().size = "2Gi".into();
        change(&mut world);
        let message = find(&world, &failures, "StorageResizeUnsupported").message;
        assert_eq!(message.contains("kubectl delete"), expected, "{name}: {message}");
        assert!(
            message.contains("return to spec.storage.size 1Gi"),
            "{name}: {message}"
        );
    }
}

#[test]
fn a_failing_watch_degrades_the_cluster_and_stops_progress() {
    let mut failures = ReconcileFailureTracker::default();
    failures.failed("a".into(), attempt("Refused", "no"), Instant::now());
    let states = states(&ready_fixture(3), &failures, Some("cannot watch"), None);
    let find = |kind: &str| states.iter().find(|state| state.kind == kind).unwrap();
    let degraded = find("Degraded");
    assert_eq!(
        (
            degraded.is_true,
            degraded.reason.as_str(),
            degraded.message.as_str()
        ),
        (Some(true), CANNOT_WATCH, "cannot watch")
    );
    assert_eq!(find("Progressing").reason, CANNOT_WATCH);
    assert_eq!(
        find("Reconciling").is_true,
        Some(true),
        "the spec may not be applied"
    );
    assert_eq!(find("Ready").is_true, Some(true), "nodes report it themselves");
}

#[test]
fn full_disks_are_the_reason_if_they_leave_no_ready_leader() {
    use raftlog_proto::v1::Role;
    // The role of node 1, the nodes with full disks, and the nodes that do not respond.
    let cases: [(Role, &[u32], &[u32], &str); 7] = [
        (Role::Leader, &[1, 2, 3], &[], "DiskFull"),
        (Role::Follower, &[1, 2, 3], &[], "DiskFull"),
        (Role::Follower, &[2, 3], &[], "DiskFull"),
        (Role::Follower, &[2], &[3], "DiskFull"),
        // A majority has free space.
        (Role::Leader, &[1], &[], "NoMajority"),
        (Role::Follower, &[2], &[], "NoLeader"),
        // Free space would not help.
        (Role::Follower, &[1], &[2, 3], "NoLeader"),
    ];
    for (number, (role, full, down, reason)) in cases.into_iter().enumerate() {
        let mut world = ready_fixture(3);
        world.status(1, |status| status.set_role(role));
        for node in 1..=3 {
            world.status(node, |status| {
                status.ready = false;
                status.disk_full = full.contains(&node);
            });
        }
        for &node in down {
            world.disconnect(node);
        }
        let available = find(&world, &ReconcileFailureTracker::default(), "Available");
        assert_eq!(available.reason, reason, "case {number}");
        if reason == "DiskFull" {
            let verdict = for_kstatus(&world, &ReconcileFailureTracker::default());
            assert_eq!(verdict, "Stalled DiskFull", "case {number}");
        }
    }
}

#[test]
fn a_cluster_is_unavailable_while_the_disks_of_a_majority_stall() {
    let mut world = ready_fixture(3);
    world.status(2, |status| status.disk_stalled = true);
    assert_eq!(
        find(&world, &ReconcileFailureTracker::default(), "Available").is_true,
        Some(true)
    );
    world.status(3, |status| status.disk_stalled = true);
    let state = find(&world, &ReconcileFailureTracker::default(), "Available");
    assert!(
        state.is_true == Some(false) && state.message.contains("demo-1, demo-2"),
        "{state:?}"
    );
}

#[test]
fn a_wrong_time_of_the_log_is_reported_by_its_direction_and_size() {
    for (seconds, is_degraded, reason) in [
        (2, false, "Fine"),
        (30, false, "LogTimeAhead"),
        (86_400, true, "LogTimeAhead"),
        (-61, true, "LogTimeBehind"),
    ] {
        let mut world = ready_fixture(3);
        world.status(1, |status| {
            status.log_time_offset_micros = Some(seconds * 1_000_000);
        });
        let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
        assert_eq!((degraded.is_true, &*degraded.reason), (Some(is_degraded), reason));
    }
}

#[test]
fn a_single_stalled_disk_is_reported_and_stays_so_after_a_restart_of_the_operator() {
    let mut world = ready_fixture(3);
    world.status(2, |status| status.disk_stalled = true);
    let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
    assert_eq!((degraded.is_true, &*degraded.reason), (Some(true), "DiskStalled"));
    assert!(degraded.message.starts_with("in demo-1, "), "{degraded:?}");

    let last = RaftClusterStatus {
        conditions: with_transition_times(vec![degraded.clone()], &[], None, Timestamp::UNIX_EPOCH),
        ..RaftClusterStatus::default()
    };
    let raft = raft_of(&world.observed.pods, world.desired().liveness_timeout());
    let nodes = observations(&world.observed.pods, &raft);
    let at_once =
        HealthFindingTracker::default().update(&ClusterHealth::new(&nodes), "demo", &last, Instant::now());
    assert_eq!(at_once, Some(degraded));
}

#[test]
fn a_lagging_replicator_is_named() {
    let lagging = |pod| {
        let mut states =
            states(&ready_fixture(3), &ReconcileFailureTracker::default(), None, pod).into_iter();
        states.find(|state| state.kind == "ExecutionLagging").unwrap()
    };
    let state = lagging(Some("demo-1"));
    assert!(state.is_true == Some(true) && state.message.contains("demo-1"));
    assert_eq!(lagging(None).is_true, Some(false));
}

#[test]
fn a_stopped_executor_degrades_a_cluster_that_stays_ready() {
    let mut world = ready_fixture(3);
    world.status(2, |status| {
        status.replicator = Some(ReplicatorStatus {
            connected: true,
            executor: Some(ExecutorStatus {
                kind: "http".into(),
                failure: Some(ExecutorFailure {
                    index: 7,
                    message: "HTTP 400".into(),
                    attempts: 1,
                    ..ExecutorFailure::default()
                }),
                stopped: true,
                ..ExecutorStatus::default()
            }),
            ..ReplicatorStatus::default()
        });
    });
    assert_eq!(
        true_conditions(&world),
        ["Ready", "Available", "Degraded", "ExecutorFailing"]
    );
    let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
    assert_eq!(degraded.reason, "ExecutorFailing");
    let failing = find(&world, &ReconcileFailureTracker::default(), "ExecutorFailing");
    assert_eq!(failing.reason, "Stopped");
    assert!(
        failing
            .message
            .contains("demo-1 has stopped at operation 7 since"),
        "{}",
        failing.message
    );
    let fine = find(
        &ready_fixture(3),
        &ReconcileFailureTracker::default(),
        "ExecutorFailing",
    );
    assert_eq!(fine.reason, "NoneFails");
}

#[test]
fn a_cluster_is_available_without_its_state_machines() {
    let mut world = ready_fixture(3);
    for node in 1..=3 {
        world.pod(node).ready = false;
        world.pod(node).state_machine = Some(ObservedStateMachineContainer {
            others_ready: true,
            ..ObservedStateMachineContainer::default()
        });
    }
    assert_eq!(true_conditions(&world), ["Available"]);
    let message = find(&world, &ReconcileFailureTracker::default(), "Ready").message;
    assert!(
        message.contains("demo-0 is not ready, as its container state-machine"),
        "{message}"
    );
}

/// Kubernetes ends a state machine that its probe cannot reach.
#[test]
fn an_unready_state_machine_is_reported_with_the_probes_that_may_not_reach_it() {
    const ADVICE: &str = " reaches only a port that the application opens at 0.0.0.0, not its socket or 127.0.0.1: to check it \
                          there, use exec";
    for (probes, runs_seconds, why, named) in [
        ("", None, "does not run: see ExecutorFailing", ""),
        (
            "livenessProbe: {exec: {command: [/kv]}}",
            None,
            "does not run: see ExecutorFailing",
            "",
        ),
        (
            "livenessProbe: {httpGet: {port: 7001}}",
            None,
            "does not run: see ExecutorFailing",
            "livenessProbe.httpGet",
        ),
        (
            "startupProbe: {grpc: {port: 7001}}",
            Some(9),
            "has not passed its startupProbe",
            "startupProbe.grpc",
        ),
        (
            "startupProbe: {tcpSocket: {port: 7001}}, livenessProbe: {grpc: {port: 7001}}",
            Some(9),
            "has not passed its startupProbe",
            "startupProbe.tcpSocket or livenessProbe.grpc",
        ),
    ] {
        let mut world = ready_fixture(3);
        world.set_spec(&format!(
            "replicas: 3\nreplicator: {{executor: {{stateMachine: {{image: kv, port: 7001, {probes}}}}}}}"
        ));
        let ready = find(&world, &ReconcileFailureTracker::default(), "Ready").message;
        assert!(
            !ready.contains("Probe"),
            "a process that runs needs no advice: {ready}"
        );
        world.pod(1).ready = false;
        world.pod(1).state_machine = Some(ObservedStateMachineContainer {
            others_ready: true,
            runs_seconds,
            ..ObservedStateMachineContainer::default()
        });
        let advice = if named.is_empty() {
            String::new()
        } else {
            format!("; {named}{ADVICE}")
        };
        assert_eq!(
            find(&world, &ReconcileFailureTracker::default(), "Ready").message,
            format!("pod demo-0 is not ready, as its container state-machine {why}{advice}")
        );
    }
}

#[test]
fn diverged_states_are_reported_until_all_members_agree_on_later_results() {
    const MINORITY: &str = "demo-2 is in the minority; run the same version of the state machine in all pods; if you can lose its \
                            state and any history that only it has, run kubectl delete \
                            pvc data-demo-2 --wait=false and kubectl delete pod demo-2";
    let results = |sides: &[&[u32]], is_complete, may_differ| {
        let difference = (!sides.is_empty()).then(|| ResultDifference {
            index: 42,
            sides: sides.iter().map(|side| side.to_vec()).collect(),
            has_majority: sides[0].len() > 1,
        });
        Some(DivergenceCheckReport {
            comparison: ResultComparison {
                may_differ,
                differences: difference.into_iter().collect(),
                ..ResultComparison::default()
            },
            is_complete,
            blocker: None,
        })
    };
    let earlier = format!("state machines gave different results for operation 7: {MINORITY}");
    let differs = results(&[&[1, 2], &[3]], true, false);
    // The reported message, the latest comparison, and a part of the expected message.
    for (reported, latest, expected) in [
        (None, None, None),
        (None, results(&[], true, false), None),
        (
            None,
            differs.clone(),
            Some("for operation 42: demo-2 is in the minority"),
        ),
        (
            None,
            results(&[&[1], &[3]], false, false),
            Some("demo-0, demo-2 differ, and no majority agrees"),
        ),
        (
            None,
            results(&[&[1, 2, 5], &[3], &[4]], true, false),
            Some("demo-2, demo-3 are in the minority"),
        ),
        (None, results(&[&[1, 2], &[3]], true, true), None),
        // The operator has restarted.
        (Some(&earlier), None, Some(earlier.as_str())),
        // Replicators have forgotten the first result.
        (Some(&earlier), differs, Some(&earlier)),
        (
            Some(&earlier),
            results(&[&[1, 3], &[2]], true, false),
            Some("for operation 42: demo-1"),
        ),
        // A member is unreachable.
        (Some(&earlier), results(&[], false, false), Some(&earlier)),
        (Some(&earlier), results(&[], true, false), None),
        (Some(&earlier), results(&[&[1, 2], &[3]], true, true), None),
    ] {
        let mut world = ready_fixture(3);
        world.set_spec("replicas: 3\nreplicator: {executor: {stateMachine: {image: 'ledger:1'}}}");
        world.observed.last_status.diverged = reported.cloned();
        world.observed.results = latest;
        let state = find(&world, &ReconcileFailureTracker::default(), "StateDiverged");
        assert_eq!(state.is_true, Some(expected.is_some()), "{}", state.message);
        let part = expected.unwrap_or_default();
        assert!(state.message.contains(part), "{part}: {}", state.message);
        let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded").reason;
        assert_eq!(degraded == "StateDiverged", expected.is_some(), "{degraded}");
        world.set_spec("replicas: 3");
        assert_eq!(
            find(&world, &ReconcileFailureTracker::default(), "StateDiverged").is_true,
            Some(false)
        );
    }
}

#[test]
fn state_machines_that_cannot_be_compared_are_not_called_equal() {
    let mut world = ready_fixture(3);
    world.set_spec("replicas: 3\nreplicator: {executor: {stateMachine: {image: 'ledger:1'}}}");
    world.observed.results = Some(DivergenceCheckReport {
        blocker: Some("10.0.0.7:6001: this port requires TLS".into()),
        ..DivergenceCheckReport::default()
    });
    let state = find(&world, &ReconcileFailureTracker::default(), "StateDiverged");
    assert_eq!((state.is_true, state.reason.as_str()), (None, "CannotCompare"));
    assert!(state.message.contains("requires TLS"), "{}", state.message);
    assert_ne!(
        find(&world, &ReconcileFailureTracker::default(), "Degraded").reason,
        "CannotCompare"
    );
}

#[test]
fn a_certificate_that_expires_within_thirty_days_is_reported() {
    const DAY: i64 = 86_400;
    for (present, in_use, expected) in [
        (31 * DAY, 31 * DAY, ""),
        (30 * DAY, 31 * DAY, "a certificate of the cluster expires"),
        (31 * DAY, 30 * DAY, "in use by pod demo-1 expires"),
    ] {
        let mut world = ready_fixture(3);
        world.observed.certificates = Some(ClusterCertificates {
            peer_expires: Some(100 * DAY),
            serving_expires: Some(present),
            ..ClusterCertificates::default()
        });
        world.pod(2).tls = Some(NodeTlsReport {
            expires: Some(in_use),
            ..NodeTlsReport::default()
        });
        let found = find(&world, &ReconcileFailureTracker::default(), CERTIFICATE_EXPIRING);
        assert_eq!(found.is_true, Some(!expected.is_empty()), "{found:?}");
        assert!(found.message.contains(expected), "{}", found.message);
        let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
        assert_eq!(degraded.is_true, found.is_true);
    }
}

#[test]
fn access_counts_as_restricted_once_all_nodes_apply_the_rules() {
    let mut world = ready_fixture(3);
    let reason = |world: &RaftClusterFixture| {
        find(world, &ReconcileFailureTracker::default(), ACCESS_UNRESTRICTED).reason
    };
    assert_eq!(reason(&world), "NoRules");
    world.set_spec("access: {anonymous: [read]}");
    assert_eq!(reason(&world), "NoRules", "the pods do not read them yet");
    world.add_stateful_set(3);
    for node in 1..=3 {
        assert_eq!(reason(&world), "NotApplied", "node {node}");
        world.pod(node).tls = Some(NodeTlsReport {
            has_rules: true,
            ..NodeTlsReport::default()
        });
    }
    for (applied, is, expected) in [
        (AccessRulesRolloutState::NotApplied, Some(false), "Unconfirmed"),
        (AccessRulesRolloutState::Unresponsive, None, "Unconfirmed"),
        (AccessRulesRolloutState::Applied, Some(true), "RulesApply"),
    ] {
        world.observed.access = [(1, AccessRulesRolloutState::Applied), (2, applied)].into();
        assert_eq!(reason(&world), expected, "{applied:?}");
        assert_eq!(
            find(&world, &ReconcileFailureTracker::default(), ACCESS_APPLIED).is_true,
            is
        );
    }
    world.set_spec("access: {anonymous: [admin]}");
    assert_eq!(reason(&world), "NoRules");
}

#[test]
fn a_cluster_that_was_found_open_is_degraded_until_the_advice_is_followed() {
    let failures = ReconcileFailureTracker::default();
    for mut world in [ready_fixture(3), RaftClusterFixture::hibernated("replicas: 3")] {
        world.certificates_by_default = true;
        world.complete_access();
        let degraded = find(&world, &failures, "Degraded");
        assert_eq!(
            (degraded.is_true, &degraded.reason[..]),
            (Some(true), "OpenByDefault")
        );
        assert_eq!(find(&world, &failures, STALLED).is_true, Some(false));
        let (_, advice) = degraded.message.rsplit_once(" write ").unwrap();
        assert_eq!(
            advice,
            "access: {anonymous: [], rules: [{who: {serviceAccount: shop/*}, may: [submit, read, consume]}]}"
        );
        world.set_spec(advice);
        world.complete_access();
        assert_ne!(find(&world, &failures, "Degraded").reason, "OpenByDefault");
    }
    let mut world = ready_fixture(3);
    world.complete_access();
    assert_eq!(find(&world, &failures, "Ready").is_true, Some(true));
    let unrestricted = find(&world, &failures, ACCESS_UNRESTRICTED).message;
    assert!(unrestricted.ends_with("write access: {anonymous: [submit, read, consume]}"));
    world.status(2, |status| status.security_problem = "the key is missing".into());
    assert_eq!(find(&world, &failures, "Degraded").reason, "CertificateUnusable");
}

#[test]
fn no_group_is_advised_or_confirmed_for_an_image_that_knows_none() {
    let failures = ReconcileFailureTracker::default();
    let mut world = ready_fixture(3);
    world.certificates_by_default = true;
    world.status(1, |status| status.feature_level_max = 6);
    let advice = find(&world, &failures, ACCESS_UNRESTRICTED).message;
    assert!(advice.contains("shop/NAME") && !advice.contains('*'), "{advice}");
    world.set_spec("access: {anonymous: [], rules: [{who: {serviceAccount: shop/*}, may: [read]}]}");
    world.observed.access = [(1, AccessRulesRolloutState::Applied)].into();
    let applied = find(&world, &failures, ACCESS_APPLIED).message;
    assert!(applied.contains("shop/* admits nobody"), "{applied}");
}

#[test]
fn a_certificate_that_a_node_cannot_use_is_reported_with_its_secret() {
    for (spec, way_out) in [
        ("replicas: 3\ntls: {secretName: mine}", "tls.key in Secret mine"),
        ("replicas: 3", "kubectl logs demo-1"),
    ] {
        let mut world = ready_fixture(3);
        world.set_spec(spec);
        world.status(2, |status| {
            status.security_problem = "own/tls.key is not the key\nof the certificate".into();
        });
        let degraded = find(&world, &ReconcileFailureTracker::default(), "Degraded");
        assert_eq!(
            (degraded.is_true, degraded.reason.as_str()),
            (Some(true), "CertificateUnusable"),
            "{spec}"
        );
        let expected = "pod demo-1: own/tls.key is not the key of the certificate; ";
        assert!(
            degraded.message.contains(expected) && degraded.message.contains(way_out),
            "{}",
            degraded.message
        );
    }
}

#[test]
fn failing_retention_of_the_archive_is_reported() {
    let mut world = ready_fixture(3);
    world.set_spec("replicas: 3\narchive: {url: 's3://backups'}");
    let status = r#"{"index": 7, "retention_problem": "access is denied"}"#;
    world.observed.archive = Some(ObservedArchiveState {
        status: serde_json::from_str(status).unwrap(),
        ..ObservedArchiveState::default()
    });
    let state = find(&world, &ReconcileFailureTracker::default(), "ArchiveBehind");
    assert_eq!(
        (state.is_true, &state.reason[..]),
        (Some(true), "RetentionFailing")
    );
    assert!(state.message.contains("access is denied"), "{}", state.message);
}

#[test]
fn the_reason_for_a_pending_feature_level_is_reported() {
    let pending =
        |world: &RaftClusterFixture| find(world, &ReconcileFailureTracker::default(), "FeatureLevelPending");
    let mut world = ready_fixture(3);
    for node in 1..=3 {
        world.status(node, |status| {
            status.feature_level = 6;
            status.feature_level_max = 6;
        });
    }
    assert_eq!(pending(&world).is_true, Some(false));
    world.status(3, |status| status.feature_level_max = 7);
    world.observed.record = world.record();
    let state = pending(&world);
    assert!(
        state.message.contains("the node of demo-0"),
        "an old leader: {state:?}"
    );
    for (kind, reason, part) in [
        (
            FeatureLevelWaitKind::OldReplicator.into(),
            "OldReplicator",
            "demo-1 supports no higher level; upgrade spec.image.replicator",
        ),
        (
            FeatureLevelWaitKind::NoAnswer.into(),
            "NoAnswer",
            "demo-1 does not answer",
        ),
        (FeatureLevelWaitKind::Delay.into(), "Delay", "within 10 min"),
        (
            FeatureLevelWaitKind::Command.into(),
            "AwaitsCommand",
            "level 6: it waits for raftctl feature-level raise",
        ),
        (99, "HeldBack", "level 6: a later reason"),
    ] {
        world.status(1, |status| {
            status.feature_level_wait = Some(FeatureLevelWait {
                kind,
                node: 2,
                remaining_milliseconds: 541_000,
                message: "a later reason".into(),
            });
        });
        let state = pending(&world);
        assert!(
            state.reason == reason && state.message.contains(part),
            "{state:?}"
        );
        assert_eq!(
            true_conditions(&world),
            ["Ready", "Available", "FeatureLevelPending"]
        );
    }
    world.disconnect(1);
    assert_eq!(pending(&world).is_true, None);
}

#[test]
fn a_cluster_below_level_six_is_ready_and_is_told_to_raise_the_level() {
    for (level, is_told) in [(5, true), (6, false)] {
        let mut world = ready_fixture(3);
        for node in 1..=3 {
            world.status(node, |status| {
                status.feature_level = level;
                status.feature_level_max = 6;
            });
        }
        world.status(1, |status| {
            let wait = status.feature_level_wait.get_or_insert_default();
            wait.set_kind(FeatureLevelWaitKind::Command);
        });
        world.observed.record = world.record();
        let pending = find(&world, &ReconcileFailureTracker::default(), "FeatureLevelPending");
        assert_eq!(
            pending.message.contains("serve only from level 6"),
            is_told,
            "{pending:?}"
        );
        let conditions = true_conditions(&world);
        assert!(
            conditions.contains(&"Ready") && !conditions.contains(&"Degraded"),
            "{conditions:?}"
        );
    }
}

#[test]
fn members_that_lack_history_or_drop_it_are_reported() {
    let cases: [(ConditionFixtureEdit, _, _, _); 6] = [
        (|_| {}, Some(false), "Complete", "from index 1"),
        (
            |world| world.retain_from(2, 500),
            Some(true),
            "OperationsDropped",
            "begins at operation 500 in demo-1:",
        ),
        (
            |world| world.status(3, |status| status.retain_all = false),
            Some(true),
            "SettingsDiffer",
            "in demo-2:",
        ),
        (
            |world| {
                world.status(2, |status| {
                    let replicator = status.replicator.as_mut().unwrap();
                    replicator.feature_level_max = 7;
                    replicator.retain_all = false;
                });
            },
            Some(true),
            "SettingsDiffer",
            "in demo-1:",
        ),
        (|world| world.disconnect(3), None, "NotReported", "not known"),
        (
            |world| *world = ready_fixture(3),
            Some(false),
            "NotRetained",
            "are dropped",
        ),
    ];
    for (change, is, reason, part) in cases {
        let mut world = ready_fixture(3);
        for node in 1..=3 {
            world.retain_from(node, 1);
        }
        change(&mut world);
        let state = find(&world, &ReconcileFailureTracker::default(), "HistoryIncomplete");
        assert!(
            state.is_true == is && state.reason == reason && state.message.contains(part),
            "{state:?}"
        );
    }
}

#[test]
fn history_that_does_not_come_back_by_itself_degrades_the_cluster() {
    use raftlog_proto::v1::HistoryState::{CopyStalled, Copying, Damaged, InReplicator, Unknown};
    for (states, incomplete, degraded) in [
        ([InReplicator; 3], "Complete", "Fine"),
        ([InReplicator, InReplicator, Unknown], "NotReported", "Fine"),
        ([InReplicator, InReplicator, Copying], "Copying", "Fine"),
        ([InReplicator, Damaged, Copying], "ChunkDamaged", "ChunkDamaged"),
        (
            [InReplicator, CopyStalled, Copying],
            "HistoryLacking",
            "HistoryLacking",
        ),
        ([Damaged, CopyStalled, Unknown], "HistoryLost", "HistoryLost"),
    ] {
        let mut world = ready_fixture(3);
        for (node, state) in (1..).zip(states) {
            world.move_history(node, state);
        }
        let reason = |kind| find(&world, &ReconcileFailureTracker::default(), kind).reason;
        assert_eq!(reason("HistoryIncomplete"), incomplete);
        assert_eq!(reason("Degraded"), degraded);
    }
}

#[test]
fn parked_operations_are_reported_with_the_worst_state() {
    use raftlog_proto::v1::{ExecutorStatus, ParkingStatus};
    for (parked, is, reason) in [
        (None, None, "NotReported"),
        (Some((0, 0, false)), Some(false), "NoneParked"),
        (Some((3, 0, false)), Some(true), "Retrying"),
        (Some((3, 1, false)), Some(true), "GivenUp"),
        (Some((3, 1, true)), Some(true), "ParkingFull"),
        // The first operation is too large.
        (Some((0, 0, true)), Some(true), "ParkingFull"),
    ] {
        let mut world = ready_fixture(3);
        world.retain_from(2, 1);
        let executor = parked.map(|(operations, given_up, full)| ExecutorStatus {
            parking: Some(ParkingStatus {
                operations,
                given_up,
                full,
                ..Default::default()
            }),
            ..Default::default()
        });
        world.status(2, |status| {
            status.replicator.as_mut().unwrap().executor.clone_from(&executor);
        });
        let state = find(&world, &ReconcileFailureTracker::default(), "OperationsParked");
        assert_eq!((state.is_true, state.reason.as_str()), (is, reason));
        assert_eq!(
            state.message.contains("parked in demo-1;"),
            is == Some(true),
            "{state:?}"
        );
    }
}

#[test]
fn submissions_need_space_on_the_leader_and_on_a_majority() {
    let cases: [(&str, ConditionFixtureEdit, Option<&str>); 10] = [
        ("space everywhere", |_| {}, None),
        (
            "the leader's disk",
            |world| world.status(1, |status| status.disk_full = true),
            Some("DiskFull"),
        ),
        (
            "the leader's log",
            |world| world.status(1, |status| status.log_full = true),
            Some("LogFull"),
        ),
        (
            "one follower's disk",
            |world| world.status(2, |status| status.disk_full = true),
            None,
        ),
        (
            "the disks of a majority",
            |world| {
                for node in 3..=5 {
                    world.status(node, |status| status.disk_full = true);
                }
            },
            Some("DiskFull"),
        ),
        (
            "a follower's disk while two others are down",
            |world| {
                world.status(2, |status| status.disk_full = true);
                world.disconnect(4);
                world.disconnect(5);
            },
            Some("DiskFull"),
        ),
        (
            "a follower's log while two others do not keep up",
            |world| {
                world.status(2, |status| status.log_full = true);
                world.status(1, |status| status.lacks_room = true);
                for progress in &mut world.leader().unwrap().progress {
                    progress.caught_up = progress.node < 4;
                }
            },
            Some("LogFull"),
        ),
        (
            "two disks, while a follower responds only to the leader",
            |world| {
                (2..=3).for_each(|node| world.status(node, |status| status.disk_full = true));
                world.pod(4).node = None;
            },
            None,
        ),
        (
            "all disks, without a leader and with the data of another cluster",
            |world| {
                (1..=5).for_each(|node| world.status(node, |status| status.disk_full = true));
                world.status(1, |status| status.set_role(Role::Follower));
                world.status(5, |status| status.cluster_id += 1);
            },
            None,
        ),
        (
            "no leader",
            |world| {
                world.status(1, |status| {
                    status.disk_full = true;
                    status.set_role(Role::Follower);
                });
            },
            None,
        ),
    ];
    for (name, change, expected) in cases {
        let mut world = RaftClusterFixture::formed(5);
        change(&mut world);
        let stalled = find(&world, &ReconcileFailureTracker::default(), STALLED);
        let rejection = stalled
            .message
            .starts_with("submissions are refused")
            .then_some(stalled.reason.as_str());
        assert_eq!(rejection, expected, "{name}");
    }
}

#[test]
fn availability_is_that_of_raftctl() {
    let cases: [(&str, ConditionFixtureEdit, &str); 4] = [
        (
            "only the leader knows that it refuses",
            |world| world.status(1, |status| status.lacks_room = true),
            "DiskFull",
        ),
        (
            "one disk is full, and another stalls",
            |world| {
                world.status(2, |status| status.disk_full = true);
                world.status(3, |status| status.disk_stalled = true);
            },
            "DiskStalled",
        ),
        (
            "the leader's replicator is away",
            |world| world.status(1, |status| status.ready = false),
            "LeaderAndMajority",
        ),
        (
            "the followers only run",
            |world| {
                for node in [2, 3] {
                    world.pod(node).node = None;
                    world.pod(node).ready = false;
                }
            },
            "NoMajority",
        ),
    ];
    for (name, change, reason) in cases {
        let mut world = ready_fixture(3);
        change(&mut world);
        assert_eq!(
            find(&world, &ReconcileFailureTracker::default(), "Available").reason,
            reason,
            "{name}"
        );
    }
}

#[test]
fn a_full_disk_is_not_blamed_for_a_missing_majority() {
    let mut world = ready_fixture(5);
    world.status(2, |status| status.disk_full = true);
    (3..=5).for_each(|node| world.disconnect(node));
    assert_eq!(
        find(&world, &ReconcileFailureTracker::default(), STALLED).is_true,
        Some(false)
    );
}

#[test]
fn a_pod_that_responds_is_not_always_a_live_voter() {
    let cases: [(&str, ConditionFixtureEdit, bool); 3] = [
        (
            "it has lost its volume",
            |world| world.status(3, |status| (status.cluster_id, status.member_id) = (0, 203)),
            true,
        ),
        (
            "it is cut off from the leader",
            |world| world.status(3, |status| status.leader = None),
            true,
        ),
        (
            "it is about to be formed",
            |world| world.status(3, |status| status.cluster_id = 0),
            false,
        ),
    ];
    for (name, change, expected) in cases {
        let mut world = ready_fixture(3);
        world.leader().unwrap().progress[1].last_contact_milliseconds = 60_000;
        change(&mut world);
        assert_eq!(
            find(&world, &ReconcileFailureTracker::default(), "QuorumAtRisk").is_true,
            Some(expected),
            "{name}"
        );
    }
}

#[test]
fn copies_of_what_the_leader_has_parked_are_not_named() {
    let mut world = ready_fixture(3);
    for node in 1..=3 {
        world.retain_from(node, 1);
        world.status(node, |status| {
            status.replicator.as_mut().unwrap().executor = Some(ExecutorStatus {
                on_leader: true,
                parking: Some(raftlog_proto::v1::ParkingStatus {
                    operations: 1,
                    ..Default::default()
                }),
                ..ExecutorStatus::default()
            });
        });
    }
    let message = find(&world, &ReconcileFailureTracker::default(), "OperationsParked").message;
    assert!(message.contains("parked in demo-0;"), "{message}");
}

/// The condition of a cluster whose restore has sent this report.
fn restored(spec: &str, report: serde_json::Value) -> StatusConditionValue {
    let mut world = ready_fixture(3);
    world.set_spec(spec);
    let report = serde_json::from_value(report).unwrap();
    world.observed.record.restore = Some(crate::resources::record::BootstrapRestoreState::Done(report));
    find(&world, &ReconcileFailureTracker::default(), "Restored")
}

#[test]
fn a_restore_says_what_the_executor_may_not_have_delivered() {
    const HTTP: &str = "http: {url: 'http://a/secret'}";
    for (executor, delivery, part) in [
        ("log: {}", None, ""),
        (HTTP, Some("operations from 5 to 7"), "; operations from 5 to 7"),
        (
            HTTP,
            None,
            "'raftctl deliver undelivered --start first --http-url URL'",
        ),
        ("exec: {command: [/secret]}", None, "--start first -- COMMAND'"),
    ] {
        let spec = format!(
            "bootstrap: {{archive: {{url: 's3://backups'}}}}\nreplicator: {{executor: {{{executor}}}}}"
        );
        let state = restored(&spec, serde_json::json!({"index": 7, "delivery": delivery}));
        let rest = state
            .message
            .strip_prefix("restored s3://backups up to operation 7")
            .unwrap();
        assert!(
            rest.contains(part) && rest.is_empty() == part.is_empty() && !rest.contains("secret"),
            "{rest}"
        );
        assert_eq!(state.is_true, Some(true));
    }
}

#[test]
fn an_erasure_counts_only_if_the_restore_has_reported_it() {
    const SPEC: &str = "bootstrap: {archive: {url: 's3://backups', erase: {indexes: [7]}}}";
    let digest = crate::resources::bootstrap::erasure(&crate::resources::tests::cluster(SPEC)).unwrap();
    let owner = format!("uid{digest}");
    for (erased, owner, reason, part) in [
        (
            Some(1),
            &*owner,
            "Restored",
            "up to operation 9; erased 1 operation",
        ),
        (None, "", "NotRecorded", "may have the data"),
        (None, &owner, "NotErased", "may have the data"),
        (Some(1), "uid0123456789abcdef", "NotErased", "may have the data"),
    ] {
        let state = restored(
            SPEC,
            serde_json::json!({"index": 9, "erased": erased, "for": owner}),
        );
        assert!(
            state.reason == reason && state.message.contains(part),
            "{state:?}"
        );
        assert_eq!(
            state.is_true,
            (reason != "NotRecorded").then_some(reason == "Restored")
        );
    }
}

#[test]
fn an_erasure_counts_as_undone_only_if_the_restore_was_told_to_ignore_it() {
    const SPEC: &str = "bootstrap: {archive: {url: 's3://backups', ignoreErasures: [7]}}";
    let cluster = crate::resources::tests::cluster(SPEC);
    let digest = crate::resources::bootstrap::ignored_erasures(&cluster).unwrap();
    let owner = format!("uid{digest}");
    for (owner, reason) in [(&*owner, "Restored"), ("uid", "ErasuresNotIgnored")] {
        let state = restored(SPEC, serde_json::json!({"index": 9, "for": owner}));
        assert_eq!(state.reason, reason);
    }
}

#[test]
fn expiry_counts_as_undone_only_if_the_restore_was_told_to_ignore_it() {
    const SPEC: &str = "bootstrap: {archive: {url: 's3://backups', ignoreExpiry: true}}";
    let cluster = crate::resources::tests::cluster(SPEC);
    let digest = crate::resources::bootstrap::ignored_expiry(&cluster).unwrap();
    let owner = format!("uid{digest}");
    for (owner, reason) in [(&*owner, "Restored"), ("uid", "ExpiryNotIgnored")] {
        let state = restored(SPEC, serde_json::json!({"index": 9, "for": owner}));
        assert_eq!(state.reason, reason);
    }
}
