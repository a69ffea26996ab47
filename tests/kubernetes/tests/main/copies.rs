//! Copies of a cluster's objects and volumes, and the steps in docs/operating/copies.md.

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::namespace_backup::NamespaceBackup;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::terminal::{DocsCommandRunner, blocks, inject_sidecars};
use kubernetes_tests::wait::eventually;
use serde_json::json;

fn id(cluster: &RaftClusterHandle<'_>) -> String {
    cluster.text("/status/clusterId").unwrap()
}

fn submit(cluster: &RaftClusterHandle<'_>, operation: &str) {
    cluster.raftctl(1, &["submit", operation]).unwrap();
}

fn until_holds(cluster: &RaftClusterHandle<'_>, operations: &[&str]) {
    eventually(&format!("exactly {operations:?}"), || {
        let held = cluster.raftctl(1, &["--output", "raw", "watch"])?;
        held.lines()
            .eq(operations.iter().copied())
            .then_some(())
            .ok_or(held)
    });
}

fn until_none(installed: &OperatorInstallation, kinds: &str, selector: &str) {
    eventually(&format!("no {kinds} with {selector}"), || {
        let names = installed.try_kubectl(&["get", kinds, "--selector", selector, "--output=name"])?;
        names.is_empty().then_some(()).ok_or(names)
    });
}

fn until_stopped(copy: &RaftClusterHandle<'_>, original: &OperatorInstallation) {
    let message = copy.until_reason("Stalled", true, "CopyOfAnotherCluster").message;
    assert!(
        message.contains(&format!("{}/demo", original.namespace())),
        "{message}"
    );
    let selector = format!("app.kubernetes.io/instance={}", copy.name());
    until_none(copy.installation(), "pods", &selector);
    eventually("a status without a leader", || {
        copy.text("/status/leader").map_or(Ok(()), Err)
    });
}

/// Runs the commands of the manual, which are those of the condition, in a namespace that injects sidecars.
fn give_new_id(copy: &RaftClusterHandle<'_>) {
    let message = copy.until("Stalled", true).message;
    let steps = blocks("docs/operating/copies.md", "## Make a copy a cluster of its own");
    let [inspect, keep] = [&steps[0], &steps[1]].map(|step| step.replace("demo", copy.name()));
    let advised: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    assert!(
        inspect.starts_with(advised[0]) && keep.starts_with(advised[1]),
        "{message}"
    );
    let terminal = DocsCommandRunner::open(copy.installation(), &[]);
    let mesh = inject_sidecars(&copy.installation().images().node);
    let said = terminal.run(&format!("{mesh}{inspect}")).unwrap();
    // The last of the best PVCs, because the first pod is the easy case.
    let (best, _) = said.split_once(" hold most").unwrap();
    let (_, claim) = best.rsplit_once(' ').unwrap();
    terminal.run(&(mesh + &keep.replace("PVC", claim))).unwrap();
}

/// The copy first runs without an operator. At the end, the same backup replaces the original.
pub(crate) fn a_restore_drill_leaves_the_original_alone_and_gets_a_new_id(images: &ImagesUnderTest) {
    let shell = requirements::image("ledger", images.ledger.as_deref());
    let production = OperatorInstallation::new("original", images);
    let mut spec = small_spec(3);
    spec["console"] = json!({"enabled": true});
    let original = RaftClusterHandle::create(&production, "demo", &spec);
    let consumer = json!({
        "apiVersion": "raftlog.io/v1alpha1", "kind": "RaftConsumer", "metadata": {"name": "hook"},
        "spec": {
            "clusterRef": {"namespace": production.namespace(), "name": "demo"},
            "serviceAccountName": "default", "prefixes": ["none/"], "http": {"url": "http://127.0.0.1:1/"},
        },
    });
    production.apply(&consumer).unwrap();
    original.until_ready(3);
    production.kubectl(&[
        "wait",
        "raftconsumer/hook",
        "--for=condition=Ready",
        "--timeout=3m",
    ]);
    submit(&original, "saved");
    let original_id = id(&original);
    let backup = NamespaceBackup::take(&production, shell);

    let drill = production.neighbour("drill");
    backup.restore(&drill);
    let copy = RaftClusterHandle::existing(&drill, "demo");
    for node in 1..=3 {
        eventually("a copied node to refuse its data", || {
            let log = drill.try_kubectl(&["logs", &copy.pod(node), "--container=node"])?;
            log.contains("are a copy of RaftCluster").then_some(()).ok_or(log)
        });
    }
    for client in ["deployment/demo-console", "deployment/hook-consumer"] {
        eventually("a copied client to look in its own namespace", || {
            let submit = [
                "exec",
                client,
                "--",
                "/raftctl",
                "submit",
                "--timeout=2s",
                "stray",
            ];
            let said = drill.try_kubectl(&submit).unwrap_err();
            said.contains(&format!(".{}.svc", drill.namespace()))
                .then_some(())
                .ok_or(said)
        });
    }
    drill.set(&[]);
    production.kubectl(&["delete", "pods", "--selector", &original.selector()]);
    until_stopped(&copy, &production);
    let is_copy = r#"--for=jsonpath={.status.conditions[?(@.type=="Stalled")].reason}=CopyOfAnotherConsumer"#;
    drill.kubectl(&["wait", "raftconsumer/hook", is_copy, "--timeout=3m"]);
    until_none(&drill, "pods", "app.kubernetes.io/component=consumer");

    give_new_id(&copy);
    copy.until_ready(3);
    assert_ne!(id(&copy), original_id);
    submit(&copy, "to the copy");
    until_holds(&copy, &["saved", "to the copy"]);
    copy.delete();
    original.until_ready(3);
    submit(&original, "to the original");
    until_holds(&original, &["saved", "to the original"]);

    production.kubectl(&["delete", "raftconsumer/hook", "raft/demo"]);
    until_none(
        &production,
        "all,pvc,secrets,configmaps,serviceaccounts",
        "app.kubernetes.io/name=raft-log-replicator",
    );
    backup.restore(&production);
    original.until_ready(3);
    assert_eq!(id(&original), original_id);
    until_holds(&original, &["saved"]);
}

/// The PVCs have no annotations. One copy has the images and the status of the original. The other has only its volume, under another name.
pub(crate) fn copies_without_annotations_are_stopped(images: &ImagesUnderTest) {
    let shell = requirements::image("ledger", images.ledger.as_deref());
    let previous = requirements::previous_release(images);
    let production = OperatorInstallation::new("old-original", images);
    let mut spec = small_spec(1);
    spec["image"] = json!({"node": previous.node, "replicator": previous.replicator});
    let original = RaftClusterHandle::create(&production, "demo", &spec);
    original.until_ready(1);
    submit(&original, "saved");
    let mut backup = NamespaceBackup::take(&production, shell);
    backup.claims[0]["metadata"]["annotations"] = json!({});

    let drill = production.neighbour("old-drill");
    backup.restore(&drill);
    let status = json!({"status": original.object().unwrap()["status"]}).to_string();
    drill.kubectl(&[
        "patch",
        "raft/demo",
        "--subresource=status",
        "--type=merge",
        "--patch",
        &status,
    ]);
    drill.set(&[]);

    backup.claims[0]["metadata"]["name"] = json!("data-twin-0");
    backup.claims[0]["metadata"]["labels"]["app.kubernetes.io/instance"] = json!("twin");
    backup.restore_volumes(&production);
    let twin = RaftClusterHandle::create(&production, "twin", &small_spec(1));

    for copy in [RaftClusterHandle::existing(&drill, "demo"), twin] {
        until_stopped(&copy, &production);
        give_new_id(&copy);
        assert_ne!(id(&copy), id(&original));
        submit(&copy, "to the copy");
        until_holds(&copy, &["saved", "to the copy"]);
    }
    until_holds(&original, &["saved"]);
}
