//! A cluster whose replicators have the only copy of the history, which fits its volumes only because it is compressed.

use std::fs;

use kubernetes_tests::command::try_run_with;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::kube_node_faults::KubeNodeFaultInjector;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest, LATEST_LEVEL};
use kubernetes_tests::terminal::DocsCommandRunner;
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};

use crate::archives::{self, BINARY, OWN_REPLICATOR, S3ServerProcess, SECRET, run_on_volume, until_archived};
use crate::majority::{recovery_commands, rejects};
use crate::rewinds::create_secret;

const REPLICAS: u32 = 3;
const VOLUME_BYTES: usize = 64 << 20;
/// Other tests use the usual port on every Kubernetes node.
const PORT: u16 = archives::PORT + 1;

pub(crate) fn a_history_larger_than_its_volumes_survives_replacements_recoveries_and_a_restore(
    images: &ImagesUnderTest,
) {
    let shell = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("chunks", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec());
    cluster.until_ready(REPLICAS);
    cluster.until_status("featureLevel", LATEST_LEVEL);
    let mut history = AcknowledgedHistory::fill(&cluster);
    for node in 1..=REPLICAS {
        let moved = "ls /data/node/history-start /data/node/log-start /data/replicator/chunk-*";
        run_on_volume(&cluster, node, shell, moved);
    }

    for node in 1..=REPLICAS {
        cluster.replace_member(node);
        cluster.until_ready(REPLICAS);
    }
    history.check(&cluster, "every member was replaced");

    let terminal = DocsCommandRunner::open(&installed, &[("RECOVER_SHELL_IMAGE", shell)]);
    let [inspect, keep] = recovery_commands();
    cluster.lose_volumes(1..=2, "QuorumLost");
    terminal.run(&inspect).unwrap();
    terminal.run(&keep.replace("PVC", "data-demo-2")).unwrap();
    history.check(&cluster, "one volume was recovered");

    leave_log_and_history_on_two_volumes(&cluster, shell);
    let said = terminal.run(&inspect).unwrap();
    assert!(said.contains("deploy/recover keep demo data-demo-1"), "{said}");
    rejects(
        &terminal,
        &cluster,
        &keep.replace("PVC", "data-demo-0"),
        "has a gap",
    );
    terminal.run(&keep.replace("PVC", "data-demo-1")).unwrap();
    history.check(&cluster, "two volumes were combined");

    archive_and_restore(&cluster, &mut history);
}

fn spec() -> Value {
    let mut spec = small_spec(REPLICAS);
    spec["storage"]["size"] = json!(format!("{}Mi", VOLUME_BYTES >> 20));
    spec["raft"]["snapshot"] = json!({});
    spec
}

/// Only node 1 keeps its log, and only node 2 its history.
fn leave_log_and_history_on_two_volumes(cluster: &RaftClusterHandle<'_>, shell: &str) {
    let installed = cluster.installation();
    cluster.patch(&json!({"paused": true}));
    cluster.until("ReconciliationPaused", true);
    installed.kubectl(&["scale", "statefulset/demo", "--replicas=0"]);
    eventually("the pods to be gone", || {
        cluster
            .pods()?
            .is_empty()
            .then_some(())
            .ok_or_else(|| "one is left".to_owned())
    });
    run_on_volume(cluster, 1, shell, "rm -r /data/replicator/*");
    run_on_volume(cluster, 2, shell, "rm -r /data/node/*");
    installed.kubectl(&["delete", "pvc", "data-demo-2"]);
    cluster.patch(&json!({"paused": false}));
    cluster.until_degraded("QuorumLost");
}

/// The archiver begins late, so it reads the history from chunks.
fn archive_and_restore(old: &RaftClusterHandle<'_>, history: &mut AcknowledgedHistory) {
    let installed = old.installation();
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("backups")).unwrap();
    let machine = &installed.objects("nodes", "").unwrap()[0];
    let name = machine["metadata"]["name"].as_str().unwrap();
    let mut addresses = machine["status"]["addresses"].as_array().unwrap().iter();
    let internal = addresses.find(|address| address["type"] == "InternalIP").unwrap();
    let endpoint = format!("http://{}:{PORT}", internal["address"].as_str().unwrap());
    let binary = requirements::go_binary(BINARY);
    let _server = S3ServerProcess::start_on_port(
        &KubeNodeFaultInjector::from_env(),
        name,
        &binary,
        directory.path(),
        PORT,
    );
    create_secret(installed, "s3", SECRET);
    let archive = json!({"url": "s3://backups/chunks", "endpoint": endpoint, "secretName": "s3"});
    old.patch(&json!({"archive": archive}));
    until_archived(old, history.data.lines().count() as u64);
    old.until_event("SnapshotArchived", "after operation");
    old.delete();

    let mut spec = spec();
    spec["bootstrap"] = json!({"archive": archive});
    let new = RaftClusterHandle::create(installed, "restored", &spec);
    new.until("Restored", true);
    history.check(&new, "the archive was restored");
}

/// The operations that were acknowledged.
#[derive(Default)]
struct AcknowledgedHistory {
    /// A line for each.
    data: String,
    /// The first, with its attributes.
    first: Value,
}

impl AcknowledgedHistory {
    /// Appends more bytes than a volume has.
    fn fill(cluster: &RaftClusterHandle<'_>) -> Self {
        let mut history = Self::default();
        history.append(cluster, "orders/first", "placed\n");
        history.first = first_order(cluster, 1);
        while history.data.len() <= VOLUME_BYTES {
            let order =
                |number: usize| json!({"order": number, "note": "deliver to the door ".repeat(1_000)});
            let numbers = (history.data.len()..).take(100);
            let lines: String = numbers.map(|number| order(number).to_string() + "\n").collect();
            history.append(cluster, "orders/more", &lines);
        }
        history
    }

    fn append(&mut self, cluster: &RaftClusterHandle<'_>, subject: &str, lines: &str) {
        let namespace = cluster.installation().namespace();
        let pod = cluster.pod(1);
        let exec = [
            "--namespace",
            namespace,
            "exec",
            "--stdin",
            &pod,
            "--container=node",
            "--",
        ];
        let submit = [
            "/raftctl",
            "submit",
            "--stdin",
            "--timeout=2m",
            "--subject",
            subject,
        ];
        try_run_with("kubectl", &[&exec[..], &submit].concat(), lines).unwrap();
        self.data.push_str(lines);
    }

    /// Checks that the cluster takes another operation after this step, and that each replicator then has them all.
    fn check(&mut self, cluster: &RaftClusterHandle<'_>, step: &str) {
        cluster.until_ready(REPLICAS);
        cluster.until_reason("HistoryIncomplete", false, "Complete");
        self.append(cluster, "steps", &format!("{step}\n"));
        for node in 1..=REPLICAS {
            let watch = ["watch", OWN_REPLICATOR, "--from=1", "--output=raw"];
            let held = eventually("the history", || cluster.raftctl(node, &watch));
            assert!(held == self.data, "{step}, and node {node} has other operations");
            assert_eq!(first_order(cluster, node), self.first, "{step}");
        }
        eventually("equal replicas", || cluster.raftctl(1, &["verify"]));
    }
}

/// Reads by subject. The result has no resume token, which names the cluster.
fn first_order(cluster: &RaftClusterHandle<'_>, node: u32) -> Value {
    let watch = ["watch", OWN_REPLICATOR, "--subject=orders/first", "--output=json"];
    let line = eventually("the first order", || cluster.raftctl(node, &watch));
    let mut order: Value = serde_json::from_str(&line).unwrap();
    order["resume_token"] = Value::Null;
    order
}
