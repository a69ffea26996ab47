//! Tests the choice of the pod template.

use super::*;
use crate::controller::view::stateful_set::ObservedStatefulSet;
use crate::resources::pod_defaults::{self, PodDefaultsVersion, ReplicatorDefaults};
use crate::resources::stateful_set::ClaimTemplate;

#[test]
fn a_failed_rollout_stops_and_restores_the_last_good_template() {
    let mut world = RaftClusterFixture::formed(3);
    let good = world.revision();
    world.set_spec("replicas: 3\nimage: {pullPolicy: Never}");
    world.add_stateful_set(3);
    let bad = world.revision();
    assert_ne!(good, bad);
    world.disconnect(3);
    world.pod(3).revision = Some(bad.clone());
    world.pod(3).problem = Some(PodProblem {
        reason: "ErrImageNeverPull".into(),
        message: "no such image".into(),
        of_container: true,
    });
    world.pod(3).unready_seconds = 5;
    assert!(
        world.next_step().contains("until node 3 is ready"),
        "{}",
        world.next_step()
    );
    world.pod(3).unready_seconds = 40;
    let plan = world.plan();
    assert_eq!(plan.problem.as_ref().unwrap().reason, "RolloutStopped");
    assert_eq!(world.revision(), good);
    assert_eq!(world.record().failed.unwrap().revision, bad);
    world.observed.record = world.record();
    assert_eq!(world.plan().step, None, "the StatefulSet has to be updated first");
    world.observed.stateful_set.as_mut().unwrap().revision = Some(good.clone());
    assert_eq!(
        world.next_step(),
        "delete demo-2",
        "the failed pod gets the good template"
    );
    world.pod(3).problem = None;
    world.pod(3).revision = Some(good.clone());
    assert_eq!(world.revision(), good, "a failed rollout is not retried");

    world.set_spec("replicas: 5\nimage: {pullPolicy: Never}");
    world.cluster.metadata.generation = Some(3);
    assert_eq!(world.revision(), good, "a change of replicas does not retry it");
    world.set_spec("replicas: 3\nimage: {pullPolicy: Never}\npodAnnotations: {try: again}");
    assert_ne!(world.revision(), good, "a change that affects pods does");
    assert_eq!(world.record().failed, None);
}

#[test]
fn a_pod_that_returns_from_a_failed_executor_names_another() {
    let mut world = RaftClusterFixture::formed(3);
    let good = world.revision();
    world.set_spec("replicator: {executor: {stateMachine: {image: missing}}}");
    world.add_stateful_set(3);
    world.pod(3).revision = Some(world.revision());
    world.disconnect(3);
    world.pod(3).unready_seconds = 40;
    world.pod(3).problem = Some(PodProblem {
        of_container: true,
        ..PodProblem::default()
    });
    assert_eq!(world.revision(), good, "no other pod restarts");
    let plan = world.plan();
    let replicator = &RaftClusterFixture::stateful_set_of(&plan)["spec"]["template"]["spec"]["containers"][1];
    let none = json!({"name": "REPLICATOR_EXECUTOR", "value": "none"});
    assert_eq!(replicator["name"], "replicator");
    assert!(
        replicator["env"].as_array().unwrap().contains(&none),
        "{replicator}"
    );
}

#[test]
fn an_unschedulable_pod_does_not_stop_a_rollout() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nimage: {pullPolicy: Never}");
    world.add_stateful_set(3);
    let new = world.revision();
    world.observed.stateful_set.as_mut().unwrap().origin.generation = Some(2);
    world.disconnect(3);
    world.pod(3).revision = Some(new.clone());
    world.pod(3).unready_seconds = 3_600;
    world.pod(3).problem = Some(PodProblem {
        reason: "Unschedulable".into(),
        message: "no Kubernetes node".into(),
        of_container: false,
    });
    assert_eq!(world.plan().problem, None);
    assert_eq!(world.revision(), new);

    world.pod(3).problem = None;
    world.pod(3).started = true;
    let problem = world.plan().problem.unwrap();
    assert!(
        problem.message.contains("its node does not respond"),
        "{problem:?}"
    );
}

#[test]
fn a_template_is_recorded_once_all_pods_are_ready() {
    let mut world = RaftClusterFixture::formed(3);
    world.observed.record.good_template = None;
    assert!(world.record().good_template.is_some());
    world.pod(2).ready = false;
    assert!(world.record().good_template.is_none());
}

#[test]
fn a_rollout_for_a_new_operator_waits_for_the_lock() {
    let mut world = RaftClusterFixture::formed(3);
    // Pods have the template of an earlier version of the operator.
    world.observed.record.good_template.as_mut().unwrap()["metadata"]["annotations"]["raftlog.io/revision"] =
        json!("old");
    world.observed.stateful_set.as_mut().unwrap().revision = Some("old".into());
    for node in 1..=3 {
        world.pod(node).revision = Some("old".into());
    }
    world.rollout_lock_holder = Some("other".into());
    let plan = world.plan();
    assert!(plan.wants_rollout);
    assert_eq!(plan.step, None);
    world.rollout_lock_holder = None;
    assert!(
        world.plan().wants_rollout,
        "the lock is held until the rollout is complete"
    );
    world.add_stateful_set(3);
    world.observed.stateful_set.as_mut().unwrap().origin.by_operator = true;
    assert_eq!(world.next_step(), "evict demo-2");
    world.rollout_lock_holder = Some("other".into());
    assert_eq!(world.plan().step, None, "another cluster holds the lock");
    // A rollout of a new spec needs no lock.
    world.set_spec("replicas: 3\nlog: {level: debug}");
    world.add_stateful_set(3);
    assert_eq!(world.next_step(), "evict demo-2");
    assert!(!world.plan().wants_rollout);
}

#[test]
fn images_change_only_with_the_spec() {
    let mut world = RaftClusterFixture::formed(3);
    let before = world.revision();
    world.images.node = "raft-node:2".into();
    assert_eq!(world.revision(), before, "a new default changes nothing");
    world.set_spec("image: {node: 'raft-node:3'}");
    assert_ne!(world.revision(), before);
    world.set_spec("replicas: 3");
    assert_eq!(world.revision(), before, "the recorded default is used again");
}

/// The first release set no requests.
#[test]
fn pods_without_requests_neither_restart_nor_get_any() {
    let mut world = RaftClusterFixture::formed(3);
    let before = pod::first_template(&world.cluster, &world.images);
    let revision = pod::revision(&before).map(str::to_owned);
    world.observed.record.good_template = Some(before);
    for node in 1..=3 {
        world.pod(node).revision.clone_from(&revision);
    }
    let mut set = world.observed.stateful_set.take().unwrap();
    set.revision = revision.clone();
    set.pod_defaults = PodDefaultsVersion::FIRST;
    world.observed.record.pod_defaults = None;
    let requests = |world: &RaftClusterFixture| {
        let plan = world.plan();
        let template = &RaftClusterFixture::stateful_set_of(&plan)["spec"]["template"];
        template["spec"]["containers"][0]["resources"].to_string()
    };
    for set in [Some(set), None] {
        world.observed.stateful_set = set;
        let plan = world.plan();
        assert_eq!((plan.step, plan.wants_rollout), (None, false));
        assert_eq!(plan.revision, revision);
        world.set_spec("replicas: 3\nlog: {level: debug}");
        assert_eq!(
            requests(&world),
            "{}",
            "Kubernetes nodes may have no room for more"
        );
        world.set_spec("replicas: 3\nresources: {node: {requests: {cpu: 1}}}");
        assert_eq!(requests(&world), r#"{"requests":{"cpu":"1"}}"#);
        world.set_spec("replicas: 3");
    }
    assert!(
        requests(&RaftClusterFixture::new("replicas: 3")).contains("memory"),
        "a new cluster has them"
    );
}

#[test]
fn objects_of_released_operators_get_the_annotation_and_keep_their_template() {
    let new = RaftClusterFixture::formed(3);
    let first = pod::first_template(&new.cluster, &new.images);
    for (template, annotation) in [(first, "1"), (new.template(), "2")] {
        let mut world = RaftClusterFixture::formed(3);
        let released =
            resources::stateful_set::build(&world.cluster, &template, 3, &ClaimTemplate::of(&world.cluster));
        world.observed.stateful_set = released.body.as_ref().map(ObservedStatefulSet::new);
        world.observed.record.good_template = Some(template.clone());
        world.observed.record.pod_defaults = None;
        for node in 1..=3 {
            world.pod(node).revision = pod::revision(&template).map(str::to_owned);
        }
        let applied = |world: &RaftClusterFixture| {
            let plan = world.plan();
            assert_eq!((&plan.step, plan.wants_rollout), (&None, false));
            let set = RaftClusterFixture::stateful_set_of(&plan).clone();
            assert_eq!(set["spec"]["template"], template);
            assert_eq!(
                set["metadata"]["annotations"][pod_defaults::ANNOTATION],
                annotation
            );
            set
        };
        world.observed.stateful_set = Some(ObservedStatefulSet::new(&applied(&world)));
        world.observed.record = world.record();
        applied(&world);
        // The record alone is enough.
        world.observed.stateful_set = None;
        world.observed.record.good_template = None;
        applied(&world);
    }
}

/// A ConfigMap holds 1 MiB: the operator would try to write the record for ever.
#[test]
fn a_template_that_is_too_large_is_not_recorded() {
    let mut world = RaftClusterFixture::formed(3);
    let argument = "x".repeat(130_000);
    let arguments = [argument.as_str(); 8].join(", ");
    world.set_spec(&format!(
        "replicator: {{executor: {{stateMachine: {{image: kv, args: [{arguments}]}}}}}}"
    ));
    world.add_stateful_set(3);
    let revision = world.revision();
    for node in 1..=3 {
        world.pod(node).revision = Some(revision.clone());
    }
    assert_eq!(world.record().good_template, None);
    world.observed.record = world.record();
    let plan = world.plan();
    assert_eq!(
        (plan.step, plan.waiting_for, plan.wants_rollout),
        (None, None, false)
    );
}

#[test]
fn pods_of_a_released_operator_get_the_http_api_when_they_restart_anyway() {
    let mut world = RaftClusterFixture::formed(3);
    let released = pod::PinnedPodSettings {
        defaults: PodDefaultsVersion::SECOND,
        certificates: false,
        restore: resources::bootstrap::RestoreContainerStage::Finished,
        http_api: false,
        ends_retain_all: false,
        replicator: ReplicatorDefaults::Released,
    };
    let before = pod::template_with(&world.cluster, &world.images, released);
    let revision = pod::revision(&before).map(str::to_owned);
    world.observed.record.good_template = Some(before);
    world
        .observed
        .stateful_set
        .as_mut()
        .unwrap()
        .revision
        .clone_from(&revision);
    assert_eq!(world.plan().revision, revision);
    for spec in ["replicas: 3\nlog: {level: debug}", "replicas: 3\nhttpApi: {}"] {
        world.set_spec(spec);
        let set = RaftClusterFixture::stateful_set_of(&world.plan()).to_string();
        assert!(set.contains("RAFT_HTTP_API_HOSTS"), "{spec}");
    }
}

#[test]
fn images_of_the_last_release_get_the_rules_of_expiry_in_their_template() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nexpire: [{prefix: jobs/, after: 7d}]");
    let has_rule = |world: &RaftClusterFixture| {
        let set = RaftClusterFixture::stateful_set_of(&world.plan()).to_string();
        set.contains("jobs/=7d")
    };
    for (level, expected) in [(7, false), (6, true)] {
        for node in 1..=3 {
            world.pod(node).node.as_mut().unwrap().feature_level_max = level;
        }
        assert_eq!(has_rule(&world), expected, "{level}");
    }
}
