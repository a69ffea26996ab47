//! The permanent loss of a majority: how it is reported, and the recovery that docs/operating/recovery.md describes.

use kubernetes_tests::history::faults;
use kubernetes_tests::installation::Installation;
use kubernetes_tests::raft_cluster::{RaftCluster, small};
use kubernetes_tests::requirements::Images;
use kubernetes_tests::terminal::{Terminal, blocks};
use kubernetes_tests::toolbox::Toolbox;
use kubernetes_tests::writer::{CLIENTS, Writer};
use serde_json::json;

const REPLICAS: u32 = 5;

/// The first three pods lose their volumes. One of the others is the survivor.
pub(crate) fn a_lost_majority_is_reported_and_a_survivor_recovers_the_cluster(images: &Images) {
    let installed = Installation::new("majority", images);
    let cluster = RaftCluster::create(&installed, "demo", &small(REPLICAS));
    cluster.until_ready(REPLICAS);
    let toolbox = Toolbox::new(&installed, None);
    let told = Writer::start(&toolbox, &cluster).check(&[], REPLICAS);
    let before = cluster.text("/status/clusterId").unwrap();
    let terminal = Terminal::open(&installed, &[]);
    let [inspect, keep] = &blocks("docs/operating/recovery.md", "## Lost majority")[..] else {
        panic!("the recipe has two steps");
    };
    let refuses = |commands: &str, why: &str| {
        let claims = cluster.claim_uids();
        let said = terminal.run(commands).unwrap_err();
        assert!(said.contains(why), "{said}");
        assert_eq!(cluster.claim_uids(), claims, "{said}");
    };
    refuses(inspect, "needs no recovery");
    refuses(&keep.replace("PVC", "data-demo-3"), "is not stopped");

    let degraded = cluster.lose_volumes(1..=3, "QuorumLost");
    for part in [
        "node 1 has lost its data",
        "node 3 has lost its data",
        "Lost majority",
    ] {
        assert!(degraded.message.contains(part), "{degraded:?}");
    }
    cluster.until_event("Degraded", "no leader without a majority");

    let said = terminal.run(inspect).unwrap();
    let counts = ["ends with entry", "cannot be recovered."].map(|part| said.matches(part).count());
    assert_eq!(counts, [2, 3], "{said}");
    let survivor = said.split_whitespace().last().unwrap();
    assert!(["data-demo-3", "data-demo-4"].contains(&survivor), "{said}");
    refuses(keep, "PVC is no PVC of RaftCluster demo");
    refuses(&keep.replace("PVC", "data-demo-0"), "does not hold most");
    // No Kubernetes node can provide this volume.
    let mut unreadable = installed.object("pvc", "data-demo-0").unwrap();
    unreadable["metadata"] = json!({"name": "data-demo-5", "labels": unreadable["metadata"]["labels"]});
    unreadable["spec"]["volumeName"] = json!("gone");
    installed.apply(&unreadable).unwrap();
    let keep_survivor = format!(
        "export RECOVER_START_SECONDS=45; {}",
        keep.replace("PVC", survivor)
    );
    refuses(
        &keep_survivor,
        "data-demo-5 cannot be read, and no PVC was deleted",
    );
    installed.kubectl(&["delete", "pvc", "data-demo-5"]);
    terminal.run(&keep.replace("PVC", survivor)).unwrap();

    cluster.until_ready(REPLICAS);
    assert_ne!(cluster.text("/status/clusterId").unwrap(), before);
    toolbox.until_verified(&cluster, REPLICAS);
    for node in 1..=REPLICAS {
        let wrong = faults(CLIENTS, &told, &toolbox.held(&cluster, node));
        assert!(wrong.is_empty(), "node {node}: {wrong:#?}");
    }
}
