//! Troubleshooting advice from the operator and `explain` when pods do not run.

use std::time::{Duration, Instant};

use kubernetes_tests::cordon::CordonGuard;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::wait::eventually;
use serde_json::json;

use crate::plugin::KubectlPluginShell;
use crate::state_machines::version;

/// Any other pod that does not start is reported within this time.
const MAINTENANCE: Duration = Duration::from_secs(35);

pub(crate) fn a_drain_is_told_from_a_loss(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::exclusive("drain", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(3));
    cluster.until_ready(3);
    let shell = KubectlPluginShell::new(&installed);
    let machine = installed.kubectl(&["get", "pod/demo-2", "--output=jsonpath={.spec.nodeName}"]);
    let cordon = CordonGuard::of(&installed, vec![machine.clone()]);
    let only_pod = "--pod-selector=statefulset.kubernetes.io/pod-name=demo-2";
    installed.kubectl(&[
        "drain",
        &machine,
        only_pod,
        "--delete-emptydir-data",
        "--timeout=2m",
    ]);
    let drained = Instant::now();
    cluster.until_reason("Degraded", false, "Draining");
    shell.expect("explain demo", 1, "kubectl uncordon");
    eventually("the end of the maintenance", || {
        let degraded = cluster.condition("Degraded")?;
        assert!(
            !degraded.is_true && !degraded.message.contains("delete"),
            "{degraded:?}"
        );
        (drained.elapsed() >= MAINTENANCE)
            .then_some(())
            .ok_or(degraded.message)
    });
    drop(cordon);
    cluster.until_ready(3);

    cluster.delete_volumes(1..=2);
    let said = shell.expect("explain demo", 1, "without the data of nodes 1 and 2");
    eventually("the same advice in the remaining pod", || {
        let error = cluster.raftctl(3, &["explain"]).unwrap_err();
        error
            .contains("bring the lost disks back")
            .then_some(())
            .ok_or(error)
    });
    assert!(said.contains("'Lost majority'"), "{said}");
    assert!(
        !said.contains("safe") && !said.contains("member replace"),
        "{said}"
    );
}

/// One large allocation causes the kill. A node under load is no reliable victim: it grows in small steps, and if its binary is not in
/// the page cache yet, the kernel evicts its code for minutes instead of killing it.
pub(crate) fn a_container_that_lacks_memory_is_named(images: &ImagesUnderTest) {
    let image = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("memory", images);
    let mut spec = small_spec(1);
    spec["replicator"] = version(
        image,
        "greedy_version",
        "Seats.query = lambda *_: b'x' * (256 << 20)",
    );
    spec["replicator"]["executor"]["stateMachine"]["resources"] = json!({"limits": {"memory": "128Mi"}});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(1);
    eventually("a kill", || {
        let outcome = cluster.raftctl(1, &["query", "--timeout=2s", "A1"]);
        let is_killed = cluster.event_reasons().contains(&"OOMKilled".to_owned());
        is_killed.then_some(()).ok_or_else(|| format!("{outcome:?}"))
    });
    cluster.until_event("OOMKilled", "container state-machine of pod demo-0");
    eventually("the remedy", || {
        let degraded = cluster.condition("Degraded")?;
        let is_named = degraded.is_true && degraded.message.contains("stateMachine.resources");
        is_named.then_some(()).ok_or(degraded.message)
    });
    let raised = json!({"resources": {"limits": {"memory": "512Mi"}}});
    cluster.patch(&json!({"replicator": {"executor": {"stateMachine": raised}}}));
    cluster.until_ready(1);
    cluster.until("Degraded", false);
}
