//! Fields of a RaftCluster reach its objects, and manifests can be applied in both ways of kubectl.

use kubernetes_tests::command::try_run_with;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::ImagesUnderTest;
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};

const LABEL: &str = "/metadata/labels/team";

/// The API server compares an executor as a whole.
pub(crate) fn kubectl_apply_works_on_either_side(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("apply", images);
    for (name, executor) in [
        (
            "http",
            json!({"http": {"url": "http://receiver", "retry": {"maxAttempts": 3}}}),
        ),
        ("exec", json!({"exec": {"command": ["/apply"]}})),
        (
            "machine",
            json!({"stateMachine": {"image": "a", "env": [{"name": "A"}]}}),
        ),
    ] {
        let manifest = json!({
            "apiVersion": "raftlog.io/v1alpha1", "kind": "RaftCluster", "metadata": {"name": name},
            "spec": {"paused": true, "replicator": {"executor": executor}},
        });
        installed.apply(&manifest).unwrap();
        let server_side = [
            "--namespace",
            installed.namespace(),
            "apply",
            "--server-side",
            "--filename",
            "-",
        ];
        let applied = try_run_with("kubectl", &server_side, &manifest.to_string());
        applied.unwrap_or_else(|why| panic!("{name}: {why}"));
        installed.apply(&manifest).unwrap();
    }
}

/// A quota of requests accepts the pod, which starts without the files for its executor.
pub(crate) fn pods_follow_the_spec_and_other_objects_the_labels(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("labels", images);
    for object in [
        json!({
            "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "quota"},
            "spec": {"hard": {"requests.cpu": "1", "requests.memory": "1Gi"}},
        }),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "extra"}, "data": {"a": "b"}}),
    ] {
        installed.apply(&object).unwrap();
    }
    let mut spec = small_spec(1);
    spec["runAsUser"] = json!(1_000);
    spec["env"] = json!([{"name": "HTTPS_PROXY", "value": "http://proxy:3128"}]);
    spec["volumes"] = json!([{"name": "extra", "mountPath": "/etc/extra", "configMap": {"name": "extra"}}]);
    spec["replicator"] = json!({"executor": {"http": {
        "url": "https://receiver", "idempotencyKey": "Quoted", "contentType": "text/plain", "headersSecretName": "missing",
        "tokenSecretName": "missing", "caConfigMapName": "missing",
    }}});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(1);
    let pod = installed.object("pod", "demo-0").unwrap();
    assert_eq!(pod.pointer("/status/qosClass"), Some(&json!("Burstable")));
    assert_eq!(pod.pointer("/spec/securityContext/fsGroup"), Some(&json!(1_000)));

    // Labels follow with the next change of an object.
    installed.kubectl(&["label", "raft", "demo", "team=blue"]);
    cluster.patch(&json!({"service": {"annotations": {"a": "b"}}}));
    until_labelled(&installed, &["service/demo"], Some(&json!("blue")));
    until_labelled(&installed, &["pvc/data-demo-0"], None);
    let later = installed.object("pod", "demo-0").unwrap();
    assert_eq!(
        later["metadata"]["uid"], pod["metadata"]["uid"],
        "the pod did not restart"
    );
    assert_eq!(
        later.pointer(LABEL),
        None,
        "selectors of other objects may not match pods"
    );
    installed.kubectl(&["label", "raft", "demo", "team-"]);
    cluster.patch(&json!({"service": {"annotations": {"a": "c"}}}));
    until_labelled(&installed, &["service/demo"], None);
}

fn until_labelled(installed: &OperatorInstallation, objects: &[&str], expected: Option<&Value>) {
    for object in objects {
        eventually(&format!("{object} with the label {expected:?}"), || {
            let (kind, name) = object.split_once('/').unwrap_or_default();
            let found = installed.object(kind, name)?.pointer(LABEL).cloned();
            (found.as_ref() == expected)
                .then_some(())
                .ok_or_else(|| format!("{found:?}"))
        });
    }
}
