//! A secret is erased while clients write and a member is down.

use std::fs;
use std::path::{Path, PathBuf};

use kubernetes_tests::command::{root, run, try_run_with};
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::kube_node_faults::KubeNodeFaultInjector;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest, LATEST_LEVEL};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use processes::secrets::files_with;
use serde_json::{Value, json};

use crate::archives::{self, BINARY, OWN_REPLICATOR, S3ServerProcess, run_on_volume, until_archived};
use crate::plugin::KubectlPluginShell;
use crate::rewinds::create_secret;

const REPLICAS: u32 = 3;
/// Other tests use the ports before it on every Kubernetes node.
const PORT: u16 = archives::PORT + 2;
/// The subject that is erased, and its data.
const CUSTOMER: &str = "customers/7";
const LEAKED: &str = "a-leaked-password";
/// Data that stays. A search that misses it proves nothing.
const KEPT: &str = "an-order-that-stays";
/// The number of operations of 100 kB that push earlier ones into a chunk.
const PADDING: usize = 100;

pub(crate) fn a_secret_leaves_all_volumes_and_the_archive_under_load(images: &ImagesUnderTest) {
    let tools = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("erasure", images);
    let shell = KubectlPluginShell::new(&installed);
    let store = tempfile::tempdir().unwrap();
    let (_server, endpoint) = start_store(&installed, store.path(), PORT);
    let cluster = RaftClusterHandle::create(&installed, "events", &spec(&installed, &endpoint));
    cluster.until_ready(REPLICAS);
    cluster.until_status("featureLevel", LATEST_LEVEL);
    let before = PreErasureState::fill(&cluster);
    until_archived(&cluster, before.last_index);
    assert!(!search(store.path()).is_empty(), "the archive lacks the secret");
    for node in 1..=REPLICAS {
        eventually("the secret in a chunk and in another file", || {
            let files = search_volume(&cluster, node, tools);
            let chunks = files
                .iter()
                .filter(|file| file.to_string_lossy().contains("/chunk-"));
            let is_in_both = (1..files.len()).contains(&chunks.count());
            is_in_both.then_some(()).ok_or_else(|| format!("{files:?}"))
        });
    }

    let toolbox = ToolboxPod::with_token(&installed, "events");
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let endpoints = format!("--endpoints={}", cluster.endpoints(REPLICAS));
    let as_admin = toolbox.raftctl(&[&endpoints, "erase", "--subject", CUSTOMER, "--yes"]);
    let rejection = as_admin.unwrap_err();
    assert!(rejection.contains("may: [erase"), "{rejection}");

    stop_last_member(&cluster);
    shell.expect(&format!("erase events --subject {CUSTOMER} --yes"), 0, "");
    shell.expect("get events 1", 0, "erased");
    shell.expect("erase events status", 1, "");
    writer.wait_for_progress();
    start_last_member(&cluster);
    shell.expect("erase events status --wait --gone archive", 0, "");
    writer.wait_for_progress();
    writer.check(&[], REPLICAS);

    for node in 1..=REPLICAS {
        let files = search_volume(&cluster, node, tools);
        assert!(files.is_empty(), "node {node} has the secret in {files:?}");
        before.check_operations(&cluster, node);
    }
    eventually("the archive to lose the secret", || {
        let files = search(store.path());
        files.is_empty().then_some(()).ok_or_else(|| format!("{files:?}"))
    });
    before.check_token_key_and_consumer(&cluster);
    run_the_sample(&cluster, &shell);
}

fn spec(installed: &OperatorInstallation, endpoint: &str) -> Value {
    let account = |name: &str| json!({"serviceAccount": format!("{}/{name}", installed.namespace())});
    let mut spec = small_spec(REPLICAS);
    spec["storage"]["size"] = json!("64Mi");
    spec["raft"]["snapshot"] = json!({});
    spec["allowErasure"] = json!(true);
    spec["tls"] = json!({"clients": "Require"});
    spec["access"] = json!({"rules": [
        {"who": account("default"), "may": ["admin"]},
        {"who": account("erase-visits"), "may": ["erase", "read"]},
    ]});
    spec["archive"] = json!({
        "url": "s3://backups/erasure", "endpoint": endpoint, "secretName": "s3", "flushInterval": "2s", "eraseAfter": "5s",
    });
    spec
}

/// Starts an S3 server that keeps its objects in `directory`. Returns it with its URL.
pub(crate) fn start_store(
    installed: &OperatorInstallation,
    directory: &Path,
    port: u16,
) -> (S3ServerProcess, String) {
    fs::create_dir(directory.join("backups")).unwrap();
    let machine = &installed.objects("nodes", "").unwrap()[0];
    let name = machine["metadata"]["name"].as_str().unwrap();
    let mut addresses = machine["status"]["addresses"].as_array().unwrap().iter();
    let internal = addresses.find(|address| address["type"] == "InternalIP").unwrap();
    let endpoint = format!("http://{}:{port}", internal["address"].as_str().unwrap());
    let binary = requirements::go_binary(BINARY);
    let server =
        S3ServerProcess::start_on_port(&KubeNodeFaultInjector::from_env(), name, &binary, directory, port);
    create_secret(installed, "s3", archives::SECRET);
    (server, endpoint)
}

/// A quota keeps the pod from coming back.
fn stop_last_member(cluster: &RaftClusterHandle<'_>) {
    let installed = cluster.installation();
    installed.kubectl(&["create", "quota", "no-pods", "--hard=pods=0"]);
    installed.kubectl(&["wait", "quota/no-pods", "--for=jsonpath={.status.hard.pods}=0"]);
    installed.kubectl(&["delete", "pod", &cluster.pod(REPLICAS)]);
}

fn start_last_member(cluster: &RaftClusterHandle<'_>) {
    let installed = cluster.installation();
    installed.kubectl(&["delete", "quota", "no-pods"]);
    // A change ends the backoff of the StatefulSet.
    installed.kubectl(&["annotate", "statefulset", cluster.name(), "quota=deleted"]);
    cluster.until_ready(REPLICAS);
}

/// The files that have the secret.
fn search(directory: &Path) -> Vec<PathBuf> {
    let kept = files_with(directory, KEPT.as_bytes());
    assert!(!kept.is_empty(), "{} lacks {KEPT}", directory.display());
    files_with(directory, LEAKED.as_bytes())
}

/// Searches a copy of the volume of a node. An error of tar spoils the copy, so no file is left out unnoticed.
fn search_volume(cluster: &RaftClusterHandle<'_>, node: u32, image: &str) -> Vec<PathBuf> {
    let pack = "tar -cz -C /data --exclude=lost+found --warning=none . | base64";
    let packed = tempfile::NamedTempFile::new().unwrap();
    fs::write(packed.path(), run_on_volume(cluster, node, image, pack)).unwrap();
    let copy = tempfile::tempdir().unwrap();
    let unpack = format!(
        "base64 -d '{}' | tar -xz -C '{}'",
        packed.path().display(),
        copy.path().display()
    );
    run("bash", &["-o", "pipefail", "-c", &unpack]);
    search(copy.path())
}

/// The state that clients saw before the erasure.
struct PreErasureState {
    operations: Vec<Value>,
    last_index: u64,
    order_index: u64,
}

impl PreErasureState {
    /// Appends the secret as the first and as the last operation.
    fn fill(cluster: &RaftClusterHandle<'_>) -> Self {
        submit(cluster, &["--subject", CUSTOMER, LEAKED]);
        let order_index = submit_order(cluster);
        submit(cluster, &["--subject=visits/1", "a-visit"]);
        pad(cluster);
        let header = format!("--header=password={LEAKED}");
        let last_index = submit(cluster, &["--subject", CUSTOMER, &header, "changed"]);
        let add = [
            "consumer",
            "add",
            "shipping",
            "--subject=orders/1",
            "--start=first",
        ];
        cluster.raftctl(1, &add).unwrap();
        until_the_order_is_pending(cluster);
        Self {
            operations: read(cluster, 1, last_index),
            last_index,
            order_index,
        }
    }

    fn check_operations(&self, cluster: &RaftClusterHandle<'_>, node: u32) {
        let operations = read(cluster, node, self.last_index);
        assert_eq!(operations.len(), self.operations.len(), "node {node}");
        for (old, new) in self.operations.iter().zip(&operations) {
            if old["subject"] == CUSTOMER {
                assert_eq!(new["erased"], true, "node {node}: {new}");
                assert_eq!(new["resume_token"], old["resume_token"], "node {node}");
                assert!(!new.to_string().contains(LEAKED), "node {node}: {new}");
            } else {
                assert!(old == new, "node {node} has changed operation {}", old["index"]);
            }
        }
    }

    fn check_token_key_and_consumer(&self, cluster: &RaftClusterHandle<'_>) {
        let token = self.operations[0]["resume_token"].as_str().unwrap();
        let resume = format!("--resume={token}");
        let next = cluster.raftctl(1, &["watch", &resume, "--limit=1", "--output=raw"]);
        assert_eq!(next.unwrap().trim(), KEPT);
        assert_eq!(submit_order(cluster), self.order_index);
        until_the_order_is_pending(cluster);
    }
}

/// Returns the index of the operation.
fn submit(cluster: &RaftClusterHandle<'_>, arguments: &[&str]) -> u64 {
    let command = [&["--output=json", "submit"], arguments].concat();
    let text = cluster.raftctl(1, &command).unwrap();
    let response: Value = serde_json::from_str(&text).unwrap();
    response["index"].as_u64().unwrap()
}

fn submit_order(cluster: &RaftClusterHandle<'_>) -> u64 {
    submit(
        cluster,
        &["--subject=orders/1", "--idempotency-key=order-1", KEPT],
    )
}

fn pad(cluster: &RaftClusterHandle<'_>) {
    let line =
        |number: usize| json!({"number": number, "note": "some text ".repeat(10_000)}).to_string() + "\n";
    let lines: String = (0..PADDING).map(line).collect();
    let namespace = cluster.installation().namespace();
    let pod = cluster.pod(1);
    let command = format!(
        "--namespace={namespace} exec --stdin {pod} --container=node -- /raftctl submit --stdin --timeout=2m"
    );
    let words: Vec<&str> = command.split(' ').collect();
    try_run_with("kubectl", &words, &lines).unwrap();
}

/// The operations of one replicator, with their attributes.
fn read(cluster: &RaftClusterHandle<'_>, node: u32, last_index: u64) -> Vec<Value> {
    let to = format!("--to={last_index}");
    let watch = ["watch", OWN_REPLICATOR, "--from=1", &to, "--output=json"];
    let text = eventually("the history", || cluster.raftctl(node, &watch));
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn until_the_order_is_pending(cluster: &RaftClusterHandle<'_>) {
    eventually("the consumer to have the order", || {
        let text = cluster.raftctl(1, &["--output=json", "consumer", "show", "shipping"])?;
        let consumer: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        (consumer["pending"] == 1).then_some(()).ok_or(text)
    });
}

/// Runs the Job of the sample with its own age, which spares the visit, and with an age that the visit has reached.
fn run_the_sample(cluster: &RaftClusterHandle<'_>, shell: &KubectlPluginShell<'_>) {
    let installed = cluster.installation();
    let namespace = installed.namespace();
    let sample = fs::read_to_string(root().join("deploy/samples/erasure.yaml")).unwrap();
    cluster.until("AccessApplied", true);
    for (age, data) in [("30d", "a-visit"), ("1s", "erased")] {
        let manifest = sample
            .replace("/shop/", &format!("/{namespace}/"))
            .replace(
                concat!("raft-node:", env!("CARGO_PKG_VERSION")),
                &installed.images().node,
            )
            .replace("--before=30d", &format!("--before={age}"));
        try_run_with(
            "kubectl",
            &["--namespace", namespace, "apply", "--filename=-"],
            &manifest,
        )
        .unwrap();
        let job = format!("erase-{age}");
        installed.kubectl(&["create", "job", &job, "--from=cronjob/erase-visits"]);
        installed.kubectl(&["wait", "job", &job, "--for=condition=Complete", "--timeout=2m"]);
        shell.expect("watch events --subject visits/1 --output raw", 0, data);
    }
}
