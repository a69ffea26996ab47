//! Tests which clusters are open, and what their access files say.

use raftlog_tls::TlsMode;

use super::*;
use crate::controller::view::tls::ClusterCertificates;
use crate::resources::access::AccessDefault;
use crate::resources::tls;

const CLOSED: &str = "access: {anonymous: []}";

fn access_config_map(world: &RaftClusterFixture) -> Option<Value> {
    let mut objects = world.plan().objects.into_iter();
    objects.find(|object| object.name == "demo-access")?.body
}

fn file(world: &RaftClusterFixture) -> Value {
    let config_map = access_config_map(world).unwrap();
    serde_json::from_str(config_map["data"]["access.yaml"].as_str().unwrap()).unwrap()
}

fn store_file(world: &mut RaftClusterFixture) {
    world.observed.stored_access = access_config_map(world).as_ref().and_then(tls::stored_access);
}

fn has_stateful_set(world: &RaftClusterFixture) -> bool {
    let objects = world.plan().objects;
    objects
        .iter()
        .any(|object| object.kind == KubeObjectKind::StatefulSet)
}

/// The user applies this spec, and the operator completes it.
fn apply(world: &mut RaftClusterFixture, spec: &str) -> AccessDefault {
    world.set_spec(spec);
    world.complete_access();
    world.observed.access_default.unwrap()
}

fn new_cluster(spec: &str) -> RaftClusterFixture {
    let mut world = RaftClusterFixture::new(spec);
    world.certificates_by_default = true;
    world.observed.certificates = Some(ClusterCertificates::default());
    world.complete_access();
    world
}

/// A cluster with certificates, as the operator of 0.5.0 leaves it.
fn released(spec: &str) -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(3);
    world.certificates_by_default = true;
    world.observed.certificates = Some(ClusterCertificates::default());
    world.set_spec("tls: {}");
    world.add_stateful_set(3);
    world.observed.record.good_template = Some(world.template());
    world.observed.record.peer_tls = Some(TlsMode::Require);
    world.set_spec(spec);
    store_file(&mut world);
    world
}

#[test]
fn a_new_cluster_admits_only_its_namespace_or_those_whom_the_spec_names() {
    let own = json!({"who": {"serviceAccount": "shop/*"}, "may": ["submit", "read", "consume"]});
    let named = json!({"who": {"serviceAccount": "bank/a"}, "may": ["read"]});
    let workload = |name: &str, may: [&str; 2]| json!({"who": {"serviceAccount": name}, "may": may});
    for (spec, anonymous, rules) in [
        ("replicas: 3".to_owned(), json!([]), json!([own])),
        ("tls: {peers: false}".to_owned(), json!([]), json!([own])),
        ("allowErasure: true".to_owned(), json!([]), json!([own])),
        ("tls: {clients: Require}".to_owned(), json!([]), json!([])),
        ("access: {}".to_owned(), json!([]), json!([])),
        (format!("access: {{rules: [{named}]}}"), json!([]), json!([named])),
        (
            "access: {anonymous: [read]}".to_owned(),
            json!(["read"]),
            json!([]),
        ),
        (
            "testClient: {enabled: true}\narchive: {url: 's3://backups'}".to_owned(),
            json!([]),
            json!([
                own,
                workload("shop/demo", ["submit", "read"]),
                workload("shop/demo-archive", ["read", "backup"])
            ]),
        ),
    ] {
        let world = new_cluster(&spec);
        let file = file(&world);
        assert_eq!(
            (&file["anonymous"], &file["rules"]),
            (&anonymous, &rules),
            "{spec}"
        );
        assert_eq!(
            world.record().access_default,
            Some(AccessDefault::Closed),
            "{spec}"
        );
        assert!(
            has_stateful_set(&world) && world.plan().problem.is_none(),
            "{spec}"
        );
    }
}

#[test]
fn the_console_of_a_new_cluster_may_not_read_and_its_rule_keeps_the_namespace() {
    let config_map = access_config_map(&new_cluster("console: {enabled: true}")).unwrap();
    let refusal = config_map["data"]["console-refusal"].as_str().unwrap();
    assert!(
        refusal.contains("shop/demo-console") && refusal.contains("shop/*"),
        "{refusal}"
    );
}

#[test]
fn a_cluster_without_tls_for_clients_stalls_until_anonymous_is_written() {
    for (spec, by_default) in [
        ("replicas: 3", false),
        ("tls: {peers: false, clients: false}", false),
        ("tls: {clients: false}", true),
    ] {
        let mut world = RaftClusterFixture::new(spec);
        world.certificates_by_default = by_default;
        world.observed.certificates = by_default.then(ClusterCertificates::default);
        world.complete_access();
        let problem = world.plan().problem.unwrap();
        assert_eq!(problem.reason, "NobodyAdmitted", "{spec}");
        assert!(!has_stateful_set(&world), "{spec}");
        world.observed.record = world.record();
        store_file(&mut world);

        let (_, advice) = problem.message.rsplit_once(" write ").unwrap();
        apply(&mut world, &format!("{spec}\n{advice}"));
        assert!(
            has_stateful_set(&world) && world.plan().problem.is_none(),
            "{spec}"
        );
        assert_eq!(file(&world)["clients"], "off", "{spec}");
        assert_eq!(file(&world)["anonymous"], json!(["submit", "read", "consume"]));
        let uses_secrets = super::super::tls::uses_secrets(&world.desired(), &world.observed);
        assert_eq!(uses_secrets, by_default, "{spec}");
    }
}

#[test]
fn a_cluster_keeps_its_certificates_without_the_flag_for_them() {
    let spec = "access: {anonymous: [read]}";
    let mut world = released(spec);
    world.certificates_by_default = false;
    for recorded in [Some(TlsMode::Require), None] {
        world.observed.record.peer_tls = recorded;
        apply(&mut world, spec);
        assert_eq!(world.cluster.spec.tls, None);
    }
}

#[test]
fn an_upgrade_of_the_operator_changes_neither_objects_nor_access() {
    for (spec, expected) in [
        (
            "testClient: {enabled: true}\nconsole: {enabled: true}",
            AccessDefault::Open,
        ),
        ("allowErasure: true", AccessDefault::Open),
        ("tls: {clients: false}", AccessDefault::Open),
        (
            "allowErasure: true\naccess: {rules: [{who: {uri: a}, may: [erase]}]}",
            AccessDefault::Open,
        ),
        (
            "tls: {clients: Require}\nconsole: {enabled: true}",
            AccessDefault::Closed,
        ),
        ("access: {anonymous: [admin]}", AccessDefault::Closed),
        (
            "tls: {clients: false}\naccess: {anonymous: []}",
            AccessDefault::Closed,
        ),
    ] {
        let mut world = released(spec);
        let without_record = |mut plan: ClusterReconcilePlan| {
            plan.objects.retain(|object| object.name != "demo-record");
            (plan.objects, plan.problem)
        };
        let before = without_record(world.plan());
        assert_eq!(apply(&mut world, spec), expected, "{spec}");
        assert_eq!(without_record(world.plan()), before, "{spec}");
        assert_eq!(world.record().access_default, Some(expected), "{spec}");
    }
}

#[test]
fn what_is_deployed_shows_whether_a_cluster_is_open() {
    type Edit = fn(&mut RaftClusterFixture);
    let rows: [(&str, Edit, AccessDefault); 9] = [
        (
            "no certificates",
            |world| *world = RaftClusterFixture::formed(3),
            AccessDefault::Open,
        ),
        (
            "hibernated",
            |world| *world = RaftClusterFixture::hibernated("replicas: 3"),
            AccessDefault::Open,
        ),
        (
            "no StatefulSet",
            |world| world.observed.stateful_set = None,
            AccessDefault::Open,
        ),
        (
            "no record",
            |world| world.observed.record = first_record(),
            AccessDefault::Open,
        ),
        (
            "no file",
            |world| world.observed.stored_access = None,
            AccessDefault::Open,
        ),
        (
            "only the StatefulSet of a new cluster was written",
            |world| {
                world.observed.record = first_record();
                world.observed.stored_access = None;
            },
            AccessDefault::Closed,
        ),
        (
            "only a status, volumes and a file",
            |world| {
                world.set_last_voters(1..=3);
                world.observed.record = first_record();
                world.observed.stateful_set = None;
            },
            AccessDefault::Closed,
        ),
        (
            "the file is closed",
            |world| *world = released(CLOSED),
            AccessDefault::Closed,
        ),
        (
            "the objects are copies",
            |world| {
                world.observed.record.access_default = Some(AccessDefault::Open);
                let home = world.observed.stateful_set.as_mut().unwrap().home.as_mut();
                home.unwrap().namespace = "original".into();
            },
            AccessDefault::Closed,
        ),
    ];
    for (case, edit, expected) in rows {
        let mut world = released("replicas: 3");
        edit(&mut world);
        assert_eq!(apply(&mut world, "replicas: 3"), expected, "{case}");
    }
}

#[test]
fn a_cluster_that_was_closed_never_opens_by_default() {
    for closing in [CLOSED, "tls: {clients: Require}"] {
        // The operator may crash after it has written either of the two.
        for writes_record in [true, false] {
            let mut world = released("replicas: 3");
            apply(&mut world, "replicas: 3");
            world.observed.record = world.record();
            let rule = "access: {rules: [{who: {uri: a}, may: [read]}]}";
            assert_eq!(apply(&mut world, rule), AccessDefault::Open);
            assert_eq!(apply(&mut world, closing), AccessDefault::Closed);
            if writes_record {
                world.observed.record = world.record();
            } else {
                store_file(&mut world);
            }
            assert_eq!(apply(&mut world, "replicas: 3"), AccessDefault::Closed);
            assert_eq!(file(&world)["anonymous"], json!([]), "{closing}");
        }
    }
}

#[test]
fn a_new_cluster_that_was_opened_closes_when_anonymous_is_removed() {
    let mut world = new_cluster("access: {anonymous: [admin]}");
    world.observed.record = world.record();
    store_file(&mut world);
    world.add_stateful_set(3);
    assert_eq!(apply(&mut world, "replicas: 3"), AccessDefault::Closed);
}
