//! Tests the rollout of certificates and TLS modes.

use raftlog_tls::TlsMode;

use super::*;
use crate::ca::NodeTlsReport;
use crate::controller::view::tls::ClusterCertificates;
use crate::resources::pod;
use crate::resources::tls::has_certificates;

fn report(world: &mut RaftClusterFixture, node: u32, peers: TlsMode) {
    world.pod(node).tls = Some(NodeTlsReport {
        peers,
        ..NodeTlsReport::default()
    });
}

/// The mode in the access file, if any.
fn access(world: &RaftClusterFixture) -> Option<String> {
    let plan = world.plan();
    let file = plan.objects.iter().find(|object| object.name == "demo-access")?;
    let text = file.body.as_ref().unwrap()["data"]["access.yaml"]
        .as_str()
        .unwrap();
    let content: Value = serde_saphyr::from_str(text).unwrap();
    content["peers"].as_str().map(str::to_owned)
}

fn template(world: &RaftClusterFixture) -> Value {
    RaftClusterFixture::stateful_set_of(&world.plan())["spec"]["template"].clone()
}

#[test]
fn a_cluster_without_certificates_has_none_of_their_objects() {
    let world = RaftClusterFixture::formed(3);
    let names = world.plan().objects.into_iter().map(|object| object.name);
    let expected = [
        "demo",
        "demo-peers",
        "demo",
        "demo-leader",
        "demo",
        "demo",
        "demo-client",
        "demo-console",
        "demo-console",
        "demo-console",
        "demo-archive",
        "demo-archive",
        "demo-archive",
        "demo-record",
        "demo",
    ];
    assert_eq!(names.collect::<Vec<_>>(), expected);
    assert_eq!(world.record().peer_tls, None);
}

#[test]
fn the_console_of_a_new_cluster_comes_after_its_access_files() {
    let mut world = RaftClusterFixture::new("tls: {}\nconsole: {enabled: true}");
    let order = |world: &RaftClusterFixture| {
        let objects = world.plan().objects.into_iter();
        let names = objects.map(|object| object.to_string());
        let wanted = ["ConfigMap demo-access", "Deployment demo-console"];
        names
            .filter(|name| wanted.contains(&name.as_str()))
            .collect::<Vec<_>>()
            .join(", ")
    };
    assert_eq!(order(&world), "");
    world.observed.certificates = Some(ClusterCertificates::default());
    assert_eq!(order(&world), "ConfigMap demo-access, Deployment demo-console");
}

#[test]
fn a_new_cluster_begins_with_tls_once_its_certificates_exist() {
    for (spec, by_default) in [("tls: {}", false), ("replicas: 3", true)] {
        let mut world = RaftClusterFixture::new(spec);
        world.certificates_by_default = by_default;
        let plan = world.plan();
        assert!(plan.waiting_for.unwrap().contains("certificates"), "{spec}");
        assert!(
            plan.objects
                .iter()
                .all(|object| object.kind != KubeObjectKind::StatefulSet),
            "{spec}"
        );
        assert_eq!(access(&world), None);

        world.observed.certificates = Some(ClusterCertificates::default());
        assert!(has_certificates(&template(&world)), "{spec}");
        assert_eq!(access(&world).as_deref(), Some("require"), "{spec}");
        let plan = world.plan();
        let position = |name: &str| plan.objects.iter().position(|object| object.name == name);
        let set = plan
            .objects
            .iter()
            .position(|object| object.kind == KubeObjectKind::StatefulSet);
        for name in ["demo-peer-trust", "demo-ca", "demo-access"] {
            assert!(position(name).is_some() && position(name) < set, "{name}");
        }
    }
}

#[test]
fn a_cluster_without_any_mode_needs_no_certificates() {
    let world = RaftClusterFixture::new("tls: {peers: false, clients: Require, secretName: mine}");
    assert_eq!(access(&world).as_deref(), Some("off"));
    assert!(has_certificates(&template(&world)));
}

#[test]
fn a_running_cluster_goes_through_all_modes() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("tls: {}");
    world.observed.certificates = Some(ClusterCertificates::default());
    assert!(has_certificates(&template(&world)));
    assert_eq!(access(&world).as_deref(), Some("off"));
    world.observed.record = world.record();
    assert_eq!(
        world.record().peer_tls,
        Some(TlsMode::Off),
        "no node reports TLS yet"
    );

    // The pods restart once.
    world.add_stateful_set(3);
    for node in 1..=3 {
        world.pod(node).revision = pod::revision(&world.template()).map(str::to_owned);
        report(&mut world, node, TlsMode::Off);
    }
    world.observed.record.good_template = Some(world.template());
    let revision = world.revision();
    for mode in [TlsMode::Allow, TlsMode::Prefer, TlsMode::Require] {
        assert_eq!(world.record().peer_tls, Some(mode));
        assert_ne!(
            access(&world).as_deref(),
            Some(mode.as_str()),
            "it is recorded first"
        );
        world.observed.record = world.record();
        assert_eq!(access(&world).as_deref(), Some(mode.as_str()));
        assert_eq!(world.record().peer_tls, Some(mode), "no node confirms it yet");
        for node in 1..=3 {
            report(&mut world, node, mode);
        }
        assert_eq!(world.revision(), revision, "no step restarts a pod");
    }
    assert_eq!(world.record().peer_tls, Some(TlsMode::Require));
    world.set_spec("tls: {peers: Allow}");
    assert_eq!(
        (world.record().peer_tls, world.revision()),
        (Some(TlsMode::Prefer), revision)
    );
}

#[test]
fn pods_get_certificates_only_once_these_and_an_access_file_exist() {
    for (spec, by_default) in [("tls: {}", false), ("image: {node: 'raft-node:2'}", true)] {
        let mut world = RaftClusterFixture::formed(3);
        world.set_spec(spec);
        world.certificates_by_default = by_default;
        for node in 1..=3 {
            world.disconnect(node);
        }
        assert!(!has_certificates(&template(&world)), "{spec}");
        assert_eq!(access(&world), None, "{spec}");
        world.observed.certificates = Some(ClusterCertificates::default());
        assert!(has_certificates(&template(&world)), "{spec}");
        assert_eq!(access(&world).as_deref(), Some("off"), "{spec}");
    }
}

#[test]
fn secrets_are_left_alone_once_a_cluster_uses_no_tls() {
    let off = "tls: {peers: false, clients: false}";
    for (spec, mode, expected) in [
        ("replicas: 3", Some(TlsMode::Off), false),
        ("tls: {}", Some(TlsMode::Off), true),
        (off, Some(TlsMode::Require), true),
        (off, Some(TlsMode::Allow), true),
        (off, Some(TlsMode::Off), false),
        ("tls: {peers: false, secretName: mine}", Some(TlsMode::Off), false),
        ("tls: {peers: false}", Some(TlsMode::Off), true),
    ] {
        let mut world = RaftClusterFixture::formed(3);
        world.set_spec(spec);
        world.add_stateful_set(3);
        world.observed.record.peer_tls = mode;
        let uses = super::super::tls::uses_secrets(&world.desired(), &world.observed);
        assert_eq!(uses, expected, "{spec} in mode {mode:?}");
    }
    let mut new = RaftClusterFixture::new(off);
    assert!(!super::super::tls::uses_secrets(&new.desired(), &new.observed));
    new.certificates_by_default = true;
    assert!(super::super::tls::uses_secrets(&new.desired(), &new.observed));
}

#[test]
fn an_upgrade_of_the_operator_alone_restarts_no_pod() {
    let mut world = RaftClusterFixture::formed(3);
    let before = world.revision();
    world.certificates_by_default = true;
    assert_eq!(world.revision(), before);
    world.set_spec("image: {node: 'raft-node:2'}");
    world.observed.certificates = Some(ClusterCertificates::default());
    assert!(has_certificates(&template(&world)), "pods restart anyway");
    // The template stays, whether or not the default does.
    let after = template(&world);
    let set = world.observed.stateful_set.as_mut().unwrap();
    set.revision = pod::revision(&after).map(str::to_owned);
    set.has_certificates = true;
    world.certificates_by_default = false;
    assert_eq!(template(&world), after);
}

#[test]
fn a_lost_record_does_not_change_the_mode() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("tls: {}");
    world.add_stateful_set(3);
    world.observed.certificates = Some(ClusterCertificates::default());
    for (node, mode) in [(1, TlsMode::Prefer), (2, TlsMode::Allow), (3, TlsMode::Prefer)] {
        report(&mut world, node, mode);
    }
    assert_eq!(
        world.record().peer_tls,
        Some(TlsMode::Allow),
        "all nodes understand it"
    );
    for node in 1..=3 {
        world.disconnect(node);
    }
    assert_eq!(
        (world.record().peer_tls, access(&world)),
        (None, None),
        "it is unknown"
    );
}
