//! Tests of the sample manifests in `deploy/samples`.

use k8s_openapi::api::core::v1::TopologySpreadConstraint;

use super::RaftCluster;
use super::validator::CrdValidator;
use crate::resources::access::{self, AccessDefault, CertificateSupply};
use crate::resources::tests::from_yaml;

const SAMPLES: [(&str, &str); 12] = [
    ("minimal", include_str!("../../../deploy/samples/minimal.yaml")),
    ("demo", include_str!("../../../deploy/samples/demo.yaml")),
    (
        "production",
        include_str!("../../../deploy/samples/production.yaml"),
    ),
    (
        "production-event-store",
        include_str!("../../../deploy/samples/production-event-store.yaml"),
    ),
    ("http", include_str!("../../../deploy/samples/http.yaml")),
    ("exec", include_str!("../../../deploy/samples/exec.yaml")),
    (
        "key-value",
        include_str!("../../../deploy/samples/key-value.yaml"),
    ),
    (
        "event-store",
        include_str!("../../../deploy/samples/event-store.yaml"),
    ),
    ("ingress", include_str!("../../../deploy/samples/ingress.yaml")),
    ("delivery", include_str!("../../../deploy/samples/delivery.yaml")),
    ("jobs", include_str!("../../../deploy/samples/jobs.yaml")),
    ("ledger", include_str!("../../../deploy/samples/ledger.yaml")),
];

/// The RaftCluster of a sample: its first document.
fn sample(name: &str) -> RaftCluster {
    let (_, yaml) = SAMPLES.iter().find(|(known, _)| *known == name).unwrap();
    let first = yaml.split("\n---\n").next().unwrap();
    from_yaml(first)
}

#[test]
fn every_sample_is_valid() {
    let validator = CrdValidator::of::<RaftCluster>();
    for (name, _) in SAMPLES {
        assert_eq!(validator.rejection(&sample(name), None), "", "{name}");
    }
}

#[test]
fn only_the_demo_admits_anonymous_clients() {
    for (name, _) in SAMPLES {
        let mut cluster = sample(name);
        access::complete(&mut cluster, AccessDefault::Closed, CertificateSupply::Available);
        assert_eq!(access::anonymous(&cluster).is_empty(), name != "demo", "{name}");
        assert!(access::has_client_tls(&cluster), "{name}");
    }
}

/// Schedules a pod to one of the Kubernetes nodes as the scheduler does under that constraint; returns whether one can take it. `machines`
/// are the numbers of pods on all Kubernetes nodes that are not cordoned.
fn schedule(constraint: &TopologySpreadConstraint, machines: &mut [i32]) -> bool {
    let enough = i32::try_from(machines.len()).unwrap() >= constraint.min_domains.unwrap_or(1);
    let least = machines.iter().min().copied().unwrap();
    let lowest = if enough { least } else { 0 };
    let fits = least + 1 - lowest <= constraint.max_skew;
    if fits {
        *machines.iter_mut().min().unwrap() += 1;
    }
    fits
}

#[test]
fn the_production_samples_tolerate_the_loss_and_the_drain_of_a_machine() {
    assert_tolerates_loss_and_drain("production");
    assert_tolerates_loss_and_drain("production-event-store");
}

fn assert_tolerates_loss_and_drain(name: &str) {
    let spec = sample(name).spec;
    let majority = spec.replicas / 2 + 1;
    let constraints = spec.topology_spread_constraints.unwrap();
    let hosts = constraints
        .iter()
        .find(|constraint| constraint.topology_key == "kubernetes.io/hostname")
        .unwrap();
    assert_eq!(hosts.when_unsatisfiable, "DoNotSchedule");
    assert_eq!(hosts.node_taints_policy.as_deref(), Some("Honor"));
    for count in 3..=5 {
        let mut machines = vec![0; count];
        for _ in 0..spec.replicas {
            assert!(
                schedule(hosts, &mut machines),
                "{count} Kubernetes nodes: {machines:?}"
            );
        }
        assert!(
            machines.iter().all(|pods| *pods < majority),
            "{count} Kubernetes nodes: {machines:?}"
        );
        let evicted = machines.remove(0);
        for _ in 0..evicted {
            assert!(
                schedule(hosts, &mut machines),
                "the drain of one of {count} Kubernetes nodes never ends: {machines:?}"
            );
        }
    }
}
