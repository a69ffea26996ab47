//! The permanent loss of a majority: how it is reported, and the recovery that docs/operating/recovery.md describes.

use kubernetes_tests::history::{WriterAck, violations};
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec};
use kubernetes_tests::requirements::ImagesUnderTest;
use kubernetes_tests::terminal::{DocsCommandRunner, blocks};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::{CLIENTS, ToolboxWriteLoad};
use serde_json::json;

const REPLICAS: u32 = 5;
const LATE: &str = "late";

pub(crate) fn recovery_commands() -> [String; 2] {
    let steps = blocks("docs/operating/recovery.md", "## Lost majority");
    steps.try_into().expect("the recipe has two steps")
}

pub(crate) fn rejects(
    terminal: &DocsCommandRunner,
    cluster: &RaftClusterHandle<'_>,
    commands: &str,
    why: &str,
) {
    let claims = cluster.claim_uids();
    let said = terminal.run(commands).unwrap_err();
    assert!(said.contains(why), "{said}");
    assert_eq!(cluster.claim_uids(), claims, "{said}");
}

/// Checks the log up to the last acknowledgement. The writers outlive `kubectl exec`, and a recovery forgets their sessions, so a later
/// operation may be there twice.
fn assert_holds(told: &[WriterAck], held: &[(u64, String)]) {
    let last = told
        .iter()
        .map(|told| told.index)
        .max()
        .expect("the writers made progress");
    let wrong = violations(
        CLIENTS,
        told,
        &held[..held.partition_point(|(index, _)| *index <= last)],
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The first three pods lose their volumes. Of the others, the last has missed an operation.
pub(crate) fn a_lost_majority_is_reported_and_a_survivor_recovers_the_cluster(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("majority", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &open_spec(REPLICAS));
    cluster.until_ready(REPLICAS);
    let toolbox = ToolboxPod::new(&installed, None);
    let told = ToolboxWriteLoad::start(&toolbox, &cluster).check(&[], REPLICAS);
    let before = cluster.text("/status/clusterId").unwrap();
    let terminal = DocsCommandRunner::open(&installed, &[]);
    let [inspect, keep] = &recovery_commands();
    let rejects = |commands: &str, why: &str| rejects(&terminal, &cluster, commands, why);
    rejects(inspect, "needs no recovery");
    rejects(&keep.replace("PVC", "data-demo-3"), "is not stopped");

    // The pod returns only when there is no leader from which it could catch up.
    cluster.patch(&json!({"paused": true}));
    cluster.until("ReconciliationPaused", true);
    installed.kubectl(&["scale", "statefulset/demo", "--replicas=4"]);
    installed.kubectl(&["wait", "pod/demo-4", "--for=delete", "--timeout=2m"]);
    let endpoints = cluster.endpoints(4);
    toolbox
        .raftctl(&["--endpoints", &endpoints, "submit", LATE])
        .unwrap();
    eventually("the survivor to hold the operation", || {
        let held = toolbox.stored_operations(&cluster, 4);
        held.iter()
            .any(|(_, operation)| operation == LATE)
            .then_some(())
            .ok_or_else(|| format!("it holds {}", held.len()))
    });
    let lost = installed.kubectl(&[
        "get",
        "pods",
        "demo-0",
        "demo-1",
        "demo-2",
        "--output=jsonpath={.items[*].metadata.uid}",
    ]);
    cluster.delete_volumes(1..=3);
    eventually("the majority to be gone", || {
        let pods = installed.try_kubectl(&["get", "pods", "--output=jsonpath={.items[*].metadata.uid}"])?;
        if lost.split_whitespace().any(|uid| pods.contains(uid)) {
            return Err("an old pod runs".to_owned());
        }
        toolbox
            .leader(&cluster, 4)
            .map_or(Ok(()), |leader| Err(format!("{leader} leads")))
    });
    cluster.patch(&json!({"paused": false}));
    // A loss is known only once the new pod responds.
    eventually("the losses in the condition", || {
        let message = cluster.until_degraded("QuorumLost").message;
        let parts = [
            "node 1 has lost its data",
            "node 3 has lost its data",
            "Lost majority",
        ];
        let has_all = parts.iter().all(|part| message.contains(part));
        has_all.then_some(()).ok_or(message)
    });
    cluster.until_event("Degraded", "no leader without a majority");

    let said = terminal.run(inspect).unwrap();
    let counts = ["ends with entry", "cannot be recovered."].map(|part| said.matches(part).count());
    assert_eq!(counts, [2, 3], "{said}");
    assert!(said.contains("that were read, data-demo-3 hold most"), "{said}");
    rejects(keep, "PVC is no PVC of RaftCluster demo");
    for worse in ["data-demo-0", "data-demo-4"] {
        rejects(
            &keep.replace("PVC", worse),
            "does not hold most, and no PVC was deleted: give data-demo-3",
        );
    }
    terminal.run(&keep.replace("PVC", "data-demo-3")).unwrap();

    cluster.until_ready(REPLICAS);
    assert_ne!(cluster.text("/status/clusterId").unwrap(), before);
    toolbox.until_verified(&cluster, REPLICAS);
    for node in 1..=REPLICAS {
        let held = toolbox.stored_operations(&cluster, node);
        assert!(held.iter().any(|(_, operation)| operation == LATE), "node {node}");
        assert_holds(&told, &held);
    }
}

pub(crate) fn a_pvc_that_cannot_be_read_is_given_up_only_with_discard(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("discard", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &open_spec(3));
    cluster.until_ready(3);
    let toolbox = ToolboxPod::new(&installed, None);
    let told = ToolboxWriteLoad::start(&toolbox, &cluster).check(&[], 3);
    cluster.lose_volumes(1..=2, "QuorumLost");
    let terminal = DocsCommandRunner::open(&installed, &[]);
    let [inspect, keep] = recovery_commands();
    terminal.run(&inspect).unwrap();

    // No Kubernetes node can provide this volume.
    let mut unreadable = installed.object("pvc", "data-demo-0").unwrap();
    unreadable["metadata"] = json!({"name": "data-demo-3", "labels": unreadable["metadata"]["labels"]});
    unreadable["spec"]["volumeName"] = json!("gone");
    installed.apply(&unreadable).unwrap();
    let keep = |rest: &str| format!("export RECOVER_START_SECONDS=45; {}", keep.replace("PVC", rest));
    rejects(
        &terminal,
        &cluster,
        &keep("data-demo-2"),
        "data-demo-3 cannot be read, and no PVC was deleted",
    );
    terminal.run(&keep("data-demo-2 --discard")).unwrap();

    assert!(installed.object("pvc", "data-demo-3").is_err());
    cluster.until_ready(3);
    toolbox.until_verified(&cluster, 3);
    assert_holds(&told, &toolbox.stored_operations(&cluster, 1));
}
