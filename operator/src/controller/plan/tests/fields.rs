//! Tests the handling of fields that an older CRD has pruned.

use super::*;
use crate::controller::plan::fields::{FIELDS_LOST, complete, next, removed};
use crate::resources::fields::SpecFieldPresenceRecord;
use crate::resources::meta::CONFIRM_LOST_FIELDS;
use crate::resources::pod_defaults::ReplicatorDefaults;
use crate::resources::record::{BootstrapRestoreReport, BootstrapRestoreState};

const ALL: &str = "replicator: {retention: {all: true}}";
const SIGNED: &str = "replicator: {executor: {http: {url: 'http://a', signingSecretName: key}}}";
const UNSIGNED: &str = "replicator: {executor: {http: {url: 'http://a'}}}";
const NONE: &str = "replicator: {executor: {none: {}}}";
const ACCESS: &str = "access: {anonymous: []}";

/// A cluster whose pods run with that spec, at generation 1.
fn running(spec: &str) -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(3);
    observe_spec(&mut world, spec, 1, true);
    let template = world.template();
    run(&mut world, template);
    world
}

fn run(world: &mut RaftClusterFixture, template: Value) {
    world.add_stateful_set(3);
    let revision = pod::revision(&template).map(str::to_owned);
    for node in 1..=3 {
        world.pod(node).revision.clone_from(&revision);
    }
    world.observed.stateful_set.as_mut().unwrap().revision = revision;
    world.observed.record.good_template = Some(template);
}

/// The operator sees a spec, while the CRD has all fields.
fn observe_spec(world: &mut RaftClusterFixture, spec: &str, generation: i64, is_witness: bool) {
    let annotations = world.cluster.metadata.annotations.take();
    world.set_spec(spec);
    world.cluster.metadata.generation = Some(generation);
    world.cluster.metadata.annotations = annotations;
    let last = world.observed.fields.take().unwrap_or_default();
    let removed = removed(&last, &world.cluster, is_witness);
    let record = next(&last, &world.cluster, &world.observed, &removed);
    complete(&mut world.cluster, &record);
    world.observed.fields = Some(record);
}

fn lost(world: &RaftClusterFixture) -> String {
    let lost = world
        .observed
        .lost_fields()
        .into_iter()
        .flat_map(|record| &record.lost);
    lost.cloned().collect::<Vec<_>>().join(" ")
}

fn confirm(world: &mut RaftClusterFixture) {
    let value = world.observed.fields.as_ref().unwrap().confirmation();
    assert!(world.plan().problem.unwrap().message.ends_with(&value));
    world.cluster.metadata.annotations = Some([(CONFIRM_LOST_FIELDS.to_owned(), value)].into());
}

#[test]
fn a_field_is_lost_unless_a_user_is_known_to_have_removed_it() {
    const SECRET: &str = "replicator.executor.http.signingSecretName";
    let edited = format!("{UNSIGNED}\nreplicas: 5");
    let with_variable = format!("{SIGNED}\nenv: [{{name: A, value: b}}]");
    for (before, after, generation, is_witness, expected) in [
        (SIGNED, UNSIGNED, 1, true, SECRET),
        ("tls: {}\naccess: {}", "{}", 1, false, "access tls"),
        ("archive: {url: 's3://backups'}", "{}", 1, false, "archive"),
        ("allowErasure: true", "{}", 1, false, "allowErasure"),
        ("allowErasure: true", "allowErasure: false", 7, false, ""),
        (
            "archive: {url: 's3://backups', eraseAfter: 1d}",
            "archive: {url: 's3://backups'}",
            1,
            false,
            "archive.eraseAfter",
        ),
        (SIGNED, &edited, 2, true, ""),
        // The operator did not run meanwhile.
        (SIGNED, UNSIGNED, 2, false, ""),
        (SIGNED, &edited, 2, false, SECRET),
        (SIGNED, UNSIGNED, 3, false, SECRET),
        (&with_variable, UNSIGNED, 2, false, &format!("env {SECRET}")),
        // No CRD makes these changes.
        (SIGNED, "replicator: {executor: {log: {}}}", 7, false, ""),
        (SIGNED, NONE, 7, false, ""),
    ] {
        let mut world = running(before);
        observe_spec(&mut world, after, generation, is_witness);
        assert_eq!(lost(&world), expected, "{before} to {after} at {generation}");
    }
}

/// Such a record has fields that every CRD has from 0.5.0 on.
#[test]
fn a_record_of_the_last_release_halts_only_for_what_is_missing() {
    for (field, spec, expected) in [
        ("replicator.retention.all", ALL, ""),
        (
            "replicator.retention.all",
            "replicator: {retention: {age: 1h}}",
            "",
        ),
        ("replicator.retention.all", "{}", "replicator.retention.all"),
        ("replicator.executor.none", NONE, ""),
        ("replicator.executor.none", UNSIGNED, ""),
    ] {
        let mut world = running(spec);
        let record = world.observed.fields.as_mut().unwrap();
        record.present.insert(field.into(), String::new());
        observe_spec(&mut world, spec, 7, false);
        assert_eq!(lost(&world), expected, "{field} with {spec}");
        assert!(!world.observed.fields.unwrap().present.contains_key(field));
    }
}

#[test]
fn nothing_but_labels_changes_until_the_fields_return() {
    let mut world = running(SIGNED);
    observe_spec(&mut world, UNSIGNED, 1, false);
    world.pod(1).role = None;
    for generation in [1, 2] {
        observe_spec(
            &mut world,
            &format!("{UNSIGNED}\nreplicas: {}", generation * 2 + 1),
            generation,
            true,
        );
        let plan = world.plan();
        assert_eq!(plan.problem.unwrap().reason, FIELDS_LOST);
        let objects: Vec<String> = plan.objects.iter().map(ToString::to_string).collect();
        assert_eq!(objects, ["ConfigMap demo-fields"]);
        assert!(matches!(
            plan.housekeeping.as_slice(),
            [ReconcileStep::Label { .. }]
        ));
        assert_eq!(plan.step, None);
        let stored = SpecFieldPresenceRecord::parse(plan.objects[0].body.as_ref().unwrap());
        assert_eq!(stored, world.observed.fields);
    }
    observe_spec(&mut world, SIGNED, 3, true);
    assert_eq!((world.plan().problem, world.next_step()), (None, String::new()));
}

#[test]
fn an_annotation_confirms_one_loss_only() {
    let mut world = running(ACCESS);
    observe_spec(&mut world, "{}", 1, true);
    confirm(&mut world);
    observe_spec(&mut world, "{}", 1, true);
    assert_eq!(lost(&world), "");
    observe_spec(&mut world, ACCESS, 2, true);
    observe_spec(&mut world, "{}", 2, true);
    assert_eq!(lost(&world), "access");
}

#[test]
fn only_false_or_a_limit_ends_the_retention_of_everything() {
    for generation in [1, 2] {
        let mut world = running(ALL);
        let before = world.pod(1).revision.clone();
        observe_spec(&mut world, "{}", generation, true);
        assert_eq!((world.plan().problem, world.plan().revision), (None, before));
    }
    for retention in ["{all: false}", "{age: 1h}"] {
        let mut world = running(ALL);
        observe_spec(
            &mut world,
            &format!("replicator: {{retention: {retention}}}"),
            2,
            true,
        );
        let set = RaftClusterFixture::stateful_set_of(&world.plan()).to_string();
        for name in pod::RETAIN_ALL_VARIABLES {
            let variable = json!({"name": name, "value": "false"}).to_string();
            assert!(set.contains(&variable) && !set.contains("--retain-all"), "{set}");
        }
        // Neither the cap nor the flag outlives its field now.
        observe_spec(&mut world, "replicator: {retention: {}}", 3, true);
        let set = RaftClusterFixture::stateful_set_of(&world.plan()).to_string();
        assert!(!set.contains("RETAIN") && !set.contains("--retain-all"), "{set}");
    }
}

#[test]
fn only_nodes_that_drop_by_default_pass_their_flag_on() {
    for (level, expected) in [(6, Some(true)), (7, None)] {
        let mut world = running("{}");
        world.retain_from(2, 1);
        world.status(2, |status| status.feature_level_max = level);
        observe_spec(&mut world, "{}", 1, true);
        assert_eq!(world.cluster.spec.replicator.retention.all, expected);
    }
}

#[test]
fn only_images_of_the_last_release_have_the_template_of_its_operator() {
    let with_level = |spec: &str, retains_all, level| {
        let mut world = running(spec);
        let released = pod::PinnedPodSettings {
            defaults: resources::pod_defaults::PodDefaultsVersion::LATEST,
            certificates: false,
            restore: resources::bootstrap::RestoreContainerStage::Finished,
            http_api: true,
            ends_retain_all: retains_all == Some(false),
            replicator: ReplicatorDefaults::Released,
        };
        let template = pod::template_with(&world.cluster, &world.images, released);
        run(&mut world, template);
        world.observed.fields.as_mut().unwrap().retains_all = retains_all;
        world.status(1, |status| status.feature_level_max = level);
        world
    };
    for (spec, retains_all) in [("{}", None), ("{}", Some(false)), (UNSIGNED, None)] {
        for (level, stays) in [(0, true), (6, true), (7, false)] {
            let mut world = with_level(spec, retains_all, level);
            assert_eq!(
                world.plan().revision == world.pod(1).revision,
                stays,
                "{spec} at {level}"
            );
        }
    }
    for (change, prints) in [
        ("log: {level: debug}", true),
        ("image: {node: 'node:next'}", false),
    ] {
        let mut world = with_level("{}", None, 6);
        world.set_spec(change);
        let set = RaftClusterFixture::stateful_set_of(&world.plan()).to_string();
        assert_eq!(set.contains("REPLICATOR_EXECUTOR"), prints, "{change}");
    }
}

#[test]
fn pods_of_a_released_operator_get_the_variables_only_if_they_retain_everything() {
    const LIMIT: &str = "replicator: {retention: {age: 1h}}";
    let mut world = running(LIMIT);
    let released = pod::PinnedPodSettings {
        defaults: resources::pod_defaults::PodDefaultsVersion::LATEST,
        certificates: false,
        restore: resources::bootstrap::RestoreContainerStage::Finished,
        http_api: true,
        ends_retain_all: false,
        replicator: ReplicatorDefaults::Released,
    };
    let template = pod::template_with(&world.cluster, &world.images, released);
    run(&mut world, template);
    assert_eq!(world.plan().revision, world.pod(1).revision);
    world.retain_from(2, 1);
    observe_spec(&mut world, LIMIT, 1, true);
    let set = RaftClusterFixture::stateful_set_of(&world.plan()).to_string();
    assert!(set.contains("RAFT_RETAIN_ALL"), "{set}");
}

#[test]
fn nothing_is_restored_if_erase_was_pruned() {
    const ERASING: &str = "bootstrap: {archive: {url: 's3://backups', erase: {indexes: [7]}}}";
    const PRUNED: &str = "bootstrap: {archive: {url: 's3://backups'}}";
    let applied = json!({"spec": {"bootstrap": {"archive": {"erase": {"indexes": [7]}}}}}).to_string();
    let mut at_creation = RaftClusterFixture::new(PRUNED);
    at_creation.cluster.metadata.annotations = Some(
        [(
            "kubectl.kubernetes.io/last-applied-configuration".to_owned(),
            applied,
        )]
        .into(),
    );
    let mut later = RaftClusterFixture::new(ERASING);
    observe_spec(&mut later, ERASING, 1, true);
    for mut world in [at_creation, later] {
        observe_spec(&mut world, PRUNED, 1, true);
        assert_eq!(lost(&world), "bootstrap.archive.erase");
        let objects: Vec<String> = world.plan().objects.iter().map(ToString::to_string).collect();
        assert_eq!(objects, ["ConfigMap demo-fields"]);
        observe_spec(&mut world, ERASING, 2, true);
        assert_eq!(lost(&world), "");

        world.observed.record.restore = Some(BootstrapRestoreState::Done(BootstrapRestoreReport::up_to(9)));
        observe_spec(&mut world, PRUNED, 2, true);
        assert_eq!(lost(&world), "", "the restore is over");
    }
}

#[test]
fn nothing_is_restored_if_a_field_that_brings_data_back_was_pruned() {
    const PRUNED: &str = "bootstrap: {archive: {url: 's3://backups'}}";
    for (archive, expected) in [
        (json!({"ignoreErasures": [7]}), "bootstrap.archive.ignoreErasures"),
        (json!({"ignoreExpiry": true}), "bootstrap.archive.ignoreExpiry"),
        (json!({"ignoreErasures": [], "ignoreExpiry": false}), ""),
    ] {
        let applied = json!({"spec": {"bootstrap": {"archive": archive}}});
        let name = "kubectl.kubernetes.io/last-applied-configuration".to_owned();
        let mut world = RaftClusterFixture::new(PRUNED);
        world.cluster.metadata.annotations = Some([(name, applied.to_string())].into());
        observe_spec(&mut world, PRUNED, 1, true);
        assert_eq!(lost(&world), expected);
    }
}
