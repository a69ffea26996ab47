//! Problems are reported with a solution, and affect no other cluster.

use kubernetes_tests::command::{run, try_run};
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::RaftClusterHandle;
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};

pub(crate) fn invalid_specs_are_rejected_with_the_required_change(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("refused", images);
    for (name, spec, says) in [
        ("demo", json!({"replicas": 4}), "replicas must be odd"),
        ("demo", json!({"replicas": 11}), "less than or equal to 9"),
        (
            "demo",
            json!({"raft": {"heartbeatInterval": "2s"}}),
            "shorten it or raise the minimum",
        ),
        (
            "demo",
            json!({"raft": {"electionTimeout": {"min": "3s"}}}),
            "lower min or raise max",
        ),
        (
            "demo",
            json!({"raft": {"heartbeatInterval": "soon"}}),
            "heartbeatInterval",
        ),
        ("demo", json!({"storage": {"size": "1Mi"}}), "at least 32Mi"),
        ("demo", json!({"storage": {"size": "much"}}), "storage.size"),
        ("demo", json!({"log": {"format": "xml"}}), "log.format"),
        ("demo", json!({"replicas": "three"}), "spec.replicas"),
        ("demo", json!({"podLabels": labels(257)}), "podLabels"),
        (
            "demo",
            json!({"replicator": {"executor": {"log": {}, "http": {"url": "http://receiver"}}}}),
            "keep one of log, http, exec and stateMachine",
        ),
        (
            "demo",
            json!({"replicator": {"executor": {"stateMachine": {"image": "a"}}, "executeOn": "leader"}}),
            "write everyNode",
        ),
        (
            "demo",
            json!({"replicator": {"executor": {"http": {"url": "ftp://receiver"}}}}),
            "http://HOST[:PORT][/PATH]",
        ),
        (
            "demo",
            json!({"replicator": {"executor": {"stateMachine": {"image": "a", "readinessProbe": {"exec": {"command": ["a"]}}}}}}),
            "unknown field",
        ),
        (
            "demo",
            json!({"volumes": [{"name": "a", "mountPath": "/run/raftlog", "emptyDir": {}}]}),
            "choose another directory",
        ),
        (
            "demo",
            json!({"expire": [{"prefix": "jobs/", "after": "1d"}], "replicator": {"retention": {"all": false}}}),
            "cannot be combined with a cap",
        ),
        (
            "demo",
            json!({"allowErasure": true, "replicator": {"executor": {"stateMachine": {"image": "a"}}}}),
            "copies that an erasure does not reach",
        ),
        (
            "demo",
            json!({"expire": [{"prefix": "job", "after": "1d"}]}),
            "no final separator",
        ),
        (
            "demo",
            json!({"expire": [{"prefix": "jobs/", "after": "6m"}]}),
            "minutes, not months",
        ),
        (
            "demo",
            json!({"archive": {"url": "s3://backups", "keep": "6m"}}),
            "minutes, not months",
        ),
        ("demo", json!({"runAsUser": 0}), "as root is not allowed"),
        (
            "demo",
            json!({"replicator": {"executor": {"stateMachine": {"image": "a", "livenessProbe": {"tcpSocket": {"port": 0}}}}}}),
            "greater than or equal to 1",
        ),
        ("demo-leader", json!({}), "may not end in -leader"),
        (
            "a-name-of-more-than-forty-characters-is-too-long",
            json!({}),
            "choose a shorter name",
        ),
    ] {
        let rejected = RaftClusterHandle::try_create(&installed, name, &spec);
        let why = rejected.map(|_| ()).unwrap_err();
        assert!(why.contains(says), "{name} {spec}: {why}");
    }
    let paused = json!({"paused": true, "replicas": 3, "storage": {"size": "64Mi"}});
    let cluster = RaftClusterHandle::create(&installed, "demo", &paused);
    let why = cluster
        .try_patch(&json!({"storage": {"size": "32Mi"}}))
        .unwrap_err();
    assert!(why.contains("may not shrink"), "{why}");
    let why = installed
        .try_kubectl(&["scale", "raft/demo", "--replicas=4"])
        .unwrap_err();
    assert!(why.contains("replicas must be odd"), "{why}");
    // A stored prefix needs no force.
    let force = json!([{"name": "RAFT_FORCE_EXPIRE", "value": "true"}]);
    cluster.patch(&json!({"expire": [{"prefix": "job", "after": "1d"}], "env": force}));
    cluster.patch(&json!({"expire": [{"prefix": "job", "after": "2d"}], "env": null}));
}

pub(crate) fn missing_requirements_are_reported_and_recovery_is_automatic(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("trouble", images);
    let fine = RaftClusterHandle::create(&installed, "fine", &spec());
    fine.until_ready(1);
    // The other cluster is served all the time.
    let served = |by: &str| {
        fine.patch(&json!({"service": {"annotations": {"served": by}}}));
        eventually("the other cluster to be served", || {
            let service = installed.object("service", "fine")?;
            let seen = service.pointer("/metadata/annotations/served") == Some(&json!(by));
            seen.then_some(()).ok_or_else(|| "it is not served yet".into())
        });
    };
    an_unknown_class(&installed, &served);
    an_image_that_does_not_exist(&installed, &served);
    a_name_that_is_in_use(&installed, &served);
    an_exceeded_quota(&installed, &served);
    missing_permissions(&installed, &served);
}

type OtherClusterCheck<'a> = &'a dyn Fn(&str);

fn an_unknown_class(installed: &OperatorInstallation, served: OtherClusterCheck<'_>) {
    let spec = json!({"replicas": 1, "storage": {"size": "64Mi", "storageClassName": "no-such-class"}});
    let cluster = RaftClusterHandle::create(installed, "class", &spec);
    let degraded = cluster.until("Degraded", true);
    assert!(
        degraded.message.contains("storage class no-such-class"),
        "{degraded:?}"
    );
    cluster.until_event("Degraded", "no-such-class");
    served("despite an unknown class");
    cluster.delete();
}

/// The cluster never had a quorum, and is repaired by a change of its spec.
fn an_image_that_does_not_exist(installed: &OperatorInstallation, served: OtherClusterCheck<'_>) {
    let mut spec = spec();
    spec["replicas"] = json!(3);
    spec["image"] = json!({"node": "localhost/raft-node:no-such-version"});
    let cluster = RaftClusterHandle::create(installed, "image", &spec);
    let degraded = cluster.until("Degraded", true);
    assert!(degraded.message.contains("no-such-version"), "{degraded:?}");
    cluster.until_event("Degraded", "correct the spec");
    served("despite an unknown image");
    cluster.patch(&json!({"image": {"node": null}}));
    cluster.until_ready(3);
    cluster.delete();
}

fn a_name_that_is_in_use(installed: &OperatorInstallation, served: OtherClusterCheck<'_>) {
    let theirs = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "taken"},
        "spec": {"selector": {"app": "theirs"}, "ports": [{"port": 80}]},
    });
    installed.apply(&theirs).unwrap();
    let cluster = RaftClusterHandle::create(installed, "taken", &spec());
    let degraded = cluster.until("Degraded", true);
    assert_eq!(degraded.reason, "NameTaken", "{degraded:?}");
    assert!(degraded.message.contains("Service taken"), "{degraded:?}");
    cluster.until_event("NameTaken", "rename or delete it");
    served("despite a name that is taken");
    let service = installed.object("service", "taken").unwrap();
    assert_eq!(
        service["spec"]["selector"],
        json!({"app": "theirs"}),
        "the Service is unchanged"
    );
    installed.kubectl(&["delete", "service", "taken"]);
    cluster.until_ready(1);
    cluster.delete();
}

fn an_exceeded_quota(installed: &OperatorInstallation, served: OtherClusterCheck<'_>) {
    let quota = |pods: usize| {
        json!({
            "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "quota"}, "spec": {"hard": {"pods": pods.to_string()}},
        })
    };
    let running = installed
        .kubectl(&["get", "pods", "--output", "name"])
        .lines()
        .count();
    installed.apply(&quota(running)).unwrap();
    let cluster = RaftClusterHandle::create(installed, "quota", &spec());
    let degraded = cluster.until("Degraded", true);
    assert!(degraded.message.contains("exceeded quota"), "{degraded:?}");
    cluster.until_event("Degraded", "exceeded quota");
    served("despite an exceeded quota");
    installed.apply(&quota(running + 5)).unwrap();
    cluster.until_ready(1);
    cluster.delete();
    installed.kubectl(&["delete", "resourcequota", "quota"]);
}

/// The operator reports the missing permission, and continues once it has it again.
fn missing_permissions(installed: &OperatorInstallation, served: OtherClusterCheck<'_>) {
    let before = installed.object("role", "raft-operator").unwrap();
    let mut without = before.clone();
    for rule in without["rules"].as_array_mut().into_iter().flatten() {
        if let Some(resources) = rule["resources"].as_array_mut() {
            resources.retain(|resource| resource != "serviceaccounts");
            if resources.is_empty() {
                resources.push(json!("none"));
            }
        }
    }
    replace(installed, &without);
    let cluster = RaftClusterHandle::create(installed, "rights", &spec());
    let degraded = cluster.until("Degraded", true);
    assert_eq!(degraded.reason, "Forbidden", "{degraded:?}");
    assert!(degraded.message.contains("serviceaccounts"), "{degraded:?}");
    cluster.until_event("Forbidden", "serviceaccounts");
    served("despite missing RBAC permissions");
    replace(installed, &before);
    cluster.until_ready(1);
    cluster.delete();
}

fn replace(installed: &OperatorInstallation, role: &Value) {
    let patch = json!({ "rules": role["rules"] }).to_string();
    installed.kubectl(&[
        "patch",
        "role",
        "raft-operator",
        "--type",
        "merge",
        "--patch",
        &patch,
    ]);
}

/// An older schema accepted these specs. Now the required change is reported, and other clusters are served.
pub(crate) fn an_invalid_object_from_an_older_schema_is_degraded(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::exclusive("older", images);
    if !installed.owns_crd() {
        let why = "the definition of RaftClusters was there before, and is not the test's to change";
        requirements::skip(why);
    }
    let definition = PermissiveCrdGuard::weakened();
    // The definition is that of a later version. This comes first: for a second, the operator's watch still prunes the new field.
    let later = RaftClusterHandle::create(
        &installed,
        "later",
        &json!({"replicas": 1, "tls": {"revocation": "Require"}}),
    );
    let odd = RaftClusterHandle::create(&installed, "even", &json!({"replicas": 4}));
    let strange = RaftClusterHandle::create(
        &installed,
        "strange",
        &json!({"replicas": 1, "raft": {"heartbeatInterval": "soon"}}),
    );
    let unreadable = RaftClusterHandle::create(
        &installed,
        "unreadable",
        &json!({"replicas": 1, "storage": "none"}),
    );
    let degraded = later.until("Degraded", true);
    assert_eq!(degraded.reason, "UnknownFields", "{degraded:?}");
    assert!(degraded.message.contains("spec.tls.revocation"), "{degraded:?}");
    assert!(!later.condition("Ready").unwrap().is_true && later.pods().unwrap().is_empty());
    installed.kubectl(&["delete", "raft", "later"]);
    drop(definition);
    for (cluster, says) in [
        (&odd, "give 1, 3, 5, 7 or 9"),
        (&strange, "raft.heartbeatInterval"),
        (&unreadable, "cannot be parsed"),
    ] {
        let degraded = cluster.until("Degraded", true);
        assert_eq!(degraded.reason, "InvalidSpec", "{degraded:?}");
        assert!(degraded.message.contains(says), "{degraded:?}");
    }
    let fine = RaftClusterHandle::create(&installed, "fine", &spec());
    fine.until_ready(1);
    odd.patch(&json!({"replicas": 1}));
    odd.until_ready(1);
}

/// A CRD that accepts any spec. The schema of the chart is restored when this is dropped.
struct PermissiveCrdGuard(String);

impl PermissiveCrdGuard {
    const PATH: &'static str = "/spec/versions/0/schema/openAPIV3Schema";

    fn weakened() -> Self {
        let text = run(
            "kubectl",
            &[
                "get",
                "customresourcedefinition",
                "raftclusters.raftlog.io",
                "--output",
                "json",
            ],
        );
        let definition: Value = serde_json::from_str(&text).unwrap();
        let before = definition.pointer(Self::PATH).cloned().unwrap();
        let mut after = before.clone();
        after["properties"]["spec"] = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        after.as_object_mut().unwrap().remove("x-kubernetes-validations");
        Self::put(&after).unwrap();
        Self(before.to_string())
    }

    fn put(schema: &Value) -> Result<String, String> {
        let patch = json!([{"op": "replace", "path": Self::PATH, "value": schema}]).to_string();
        // The schema is longer than Linux allows for an argument.
        let file = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?;
        std::fs::write(&file, patch).map_err(|error| error.to_string())?;
        let name = "raftclusters.raftlog.io";
        let put = [
            "patch",
            "customresourcedefinition",
            name,
            "--type",
            "json",
            "--patch-file",
            &file.path().display().to_string(),
        ];
        try_run("kubectl", &put)
    }
}

impl Drop for PermissiveCrdGuard {
    fn drop(&mut self) {
        let schema: Value = serde_json::from_str(&self.0).unwrap_or_default();
        if let Err(why) = Self::put(&schema) {
            println!("the definition of RaftClusters stays weakened: {why}");
            assert!(std::thread::panicking(), "{why}");
        }
    }
}

fn labels(count: usize) -> Value {
    let labels = (0..count).map(|number| (format!("label-{number}"), json!("x")));
    Value::Object(labels.collect())
}

fn spec() -> Value {
    json!({"replicas": 1, "storage": {"size": "64Mi", "retention": {"whenDeleted": "Delete"}}})
}
