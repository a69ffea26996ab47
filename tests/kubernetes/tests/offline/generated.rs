//! Generated files are up to date.

use std::fs;

use kubernetes_tests::command::{root, run, try_run};
use kubernetes_tests::requirements;

#[test_support::test]
fn the_chart_has_the_crd_of_the_operator() {
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap();
    assert!(
        read("operator/crd.yaml") == read("charts/raft-operator/files/crd.yaml"),
        "run: deploy/generate"
    );
}

/// Images and charts are versioned together with the binaries.
#[test_support::test]
fn all_files_have_the_same_version() {
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    for (file, line) in [
        ("deploy/Dockerfile", format!("ARG VERSION={version}\n")),
        (
            "charts/raft-operator/Chart.yaml",
            format!("\nversion: {version}\n"),
        ),
        (
            "charts/raft-operator/Chart.yaml",
            format!("\nappVersion: {version}\n"),
        ),
    ] {
        assert!(read(file).contains(&line), "{file} has no {line:?}");
    }
    let tag = "(raft-node|raft-replicator|raft-operator|key-value|ledger):[0-9]+[.][0-9a-z.-]*[0-9a-z]";
    let tags = run(
        "grep",
        &[
            "-rIoE",
            tag,
            "README.md",
            "docs",
            "deploy",
            "charts",
            "sdk/examples",
        ],
    );
    for line in tags.lines() {
        assert!(line.ends_with(&format!(":{version}")), "{line}");
    }
}

#[test_support::test]
fn install_yaml_matches_the_chart() {
    requirements::binary("helm");
    run("deploy/generate", &["--check"]);
}

/// Renders the chart without a connection to a cluster.
fn render(more: &[&str]) -> Result<String, String> {
    let mut arguments = vec![
        "template",
        "x",
        "charts/raft-operator",
        "--kube-version",
        "1.34.0",
    ];
    arguments.extend(more);
    try_run("helm", &arguments)
}

/// `kubectl apply` would create the objects of the test like all others.
#[test_support::test]
fn only_helm_gets_the_objects_of_the_charts_test() {
    requirements::binary("helm");
    for (options, expected) in [
        (&[][..], 0),
        // Every API server has this API.
        (&["--api-versions", "apiregistration.k8s.io/v1"], 2),
    ] {
        let manifests = render(options).unwrap();
        assert_eq!(
            manifests.matches("helm.sh/hook: test").count(),
            expected,
            "{options:?}"
        );
    }
}

/// Options that the other tests do not use, and values that the schema rejects.
#[test_support::test]
fn the_chart_accepts_only_documented_values() {
    requirements::binary("helm");
    run(
        "helm",
        &[
            "lint",
            "--strict",
            "--kube-version",
            "1.34.0",
            "charts/raft-operator",
        ],
    );
    let template = |values: &str| render(&["--set", values]);
    for (values, there, absent) in [
        ("replicas=1", "kind: ClusterRole\n", "kind: PodDisruptionBudget"),
        (
            "replicas=2",
            "kind: PodDisruptionBudget\n",
            "kind: ServiceMonitor",
        ),
        (
            "watchNamespaces={a}",
            "--watch-namespaces=a\n",
            "kind: ClusterRole\n",
        ),
        (
            "watchNamespaces={a},aggregatedRoles=true",
            "aggregate-to-edit",
            "kind: ClusterRoleBinding",
        ),
        (
            "tolerations[0].key=node.kubernetes.io/not-ready,tolerations[0].operator=Exists",
            "key: node.kubernetes.io/unreachable\n          operator: Exists\n          effect: NoExecute\n          tolerationSeconds: 5",
            "key: node.kubernetes.io/not-ready\n          operator: Exists\n          effect",
        ),
        ("aggregatedRoles=false", "kind: ClusterRole\n", "aggregate-to"),
        (
            "serviceMonitor.enabled=true",
            "kind: ServiceMonitor\n",
            "kind: NetworkPolicy",
        ),
        (
            "monitoring.enabled=true",
            "kind: PrometheusRule\n",
            "kind: ServiceMonitor",
        ),
        (
            "monitoring.enabled=true,monitoring.runbooks=https://a/b",
            "runbook_url: https://a/b#raftnoleader\n",
            "docs/runbooks.md",
        ),
        (
            "monitoring.enabled=true,monitoring.disabledAlerts={RaftDiskSlow}",
            "alert: RaftNoLeader\n",
            "RaftDiskSlow",
        ),
        (
            "networkPolicy.enabled=true",
            "kind: NetworkPolicy\n",
            "kind: ServiceMonitor",
        ),
        (
            "crds.keep=false",
            "kind: CustomResourceDefinition\n",
            "helm.sh/resource-policy",
        ),
        (
            "tls.enabled=false",
            "resources: [events]\n",
            "resources: [secrets]",
        ),
        (
            "crds.install=false",
            "kind: Deployment\n",
            "kind: CustomResourceDefinition",
        ),
    ] {
        let manifests = template(values).unwrap();
        assert!(manifests.contains(there), "{values}: no {there}");
        assert!(!manifests.contains(absent), "{values}: {absent}");
    }
    for (values, named) in [
        ("replicas=two", "/replicas"),
        ("watchNamespaces=a", "/watchNamespaces"),
        ("image.tag=a b", "/image/tag"),
        ("crds.kept=true", "'kept'"),
        ("image.digest=sha256:a", "/image/digest"),
        (
            "monitoring.enabled=true,monitoring.disabledAlerts={RaftDisk}",
            "no alert RaftDisk;",
        ),
    ] {
        let error = template(values).unwrap_err();
        assert!(error.contains(named), "{values}: {error}");
    }
}

/// With `--reuse-values`, the chart gets the values of the previous release in place of its own defaults.
#[test_support::test]
fn the_chart_needs_no_value_that_the_first_release_lacks() {
    requirements::binary("helm");
    let first = [
        "--api-versions",
        "apiregistration.k8s.io/v1",
        "--set",
        "tls=null,monitoring=null,runAsUser=null",
    ];
    assert_eq!(render(&first).unwrap(), render(&first[..2]).unwrap());
}

/// The selector of a Deployment is immutable: with another, `helm upgrade` of a released installation fails.
#[test_support::test]
fn the_selector_is_that_of_the_first_release() {
    requirements::binary("helm");
    let deployment = render(&["--show-only", "templates/deployment.yaml"]).unwrap();
    let selector = "  selector:\n    matchLabels:\n      app.kubernetes.io/name: raft-operator\n      \
                    app.kubernetes.io/instance: x\n  template:";
    assert!(deployment.contains(selector), "{deployment}");
}

#[test_support::test]
fn the_network_policy_lets_the_operator_reach_pods_and_archivers() {
    requirements::binary("helm");
    let only = [
        "--set",
        "networkPolicy.enabled=true",
        "--show-only",
        "templates/network-policy.yaml",
    ];
    let policy = render(&only).unwrap();
    let (_, egress) = policy.split_once("egress:").unwrap();
    for (component, ports) in [
        ("archive", &[8080][..]),
        ("consumer", &[8080]),
        ("node", &[5002, 6001, 8001, 9001]),
    ] {
        let mut rules = egress.split("- ports:");
        let rule = rules
            .find(|rule| rule.contains(&format!("component: {component}")))
            .expect(component);
        for port in ports {
            assert!(rule.contains(&format!("port: {port}\n")), "{component}: {port}");
        }
    }
}
