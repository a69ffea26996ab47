//! The archive of a RaftCluster in a real S3 server, and a new cluster that begins with it.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::kube_node_faults::KubeNodeFaultInjector;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{ImagesUnderTest, LATEST_LEVEL};
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};
use test_support::requirements;

const REPLICAS: u32 = 3;
pub(crate) const BINARY: &str = "versitygw";
pub(crate) const PORT: u16 = 17070;
pub(crate) const KEY: &str = "archiver";
pub(crate) const SECRET: &str = "the-secret-of-the-archiver";
/// With this flag, raftctl in the pod of a node reads only from the replicator in that pod.
pub(crate) const OWN_REPLICATOR: &str = "--replicators=localhost:6001";
/// The data of an operation that is erased.
const LEAKED: &str = "a-leaked-password";

pub(crate) fn an_archive_in_s3_is_the_origin_of_a_new_cluster(images: &ImagesUnderTest) {
    let machines = KubeNodeFaultInjector::from_env();
    let binary = requirements::go_binary(BINARY);
    let installed = OperatorInstallation::new("archive", images);
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("backups")).unwrap();
    let nodes = installed.kubectl(&["get", "nodes", "--output", "json"]);
    let nodes: Value = serde_json::from_str(&nodes).unwrap();
    let machine = nodes["items"][0]["metadata"]["name"].as_str().unwrap();
    let addresses = nodes["items"][0]["status"]["addresses"].as_array().unwrap();
    let internal = addresses.iter().find(|address| address["type"] == "InternalIP");
    let address = internal.unwrap()["address"].as_str().unwrap();
    let start = || S3ServerProcess::start(&machines, machine, &binary, directory.path());
    let server = start();
    let variables = [
        format!("AWS_ACCESS_KEY_ID={KEY}"),
        format!("AWS_SECRET_ACCESS_KEY={SECRET}"),
    ];
    let [id, secret] = variables
        .each_ref()
        .map(|variable| format!("--from-literal={variable}"));
    installed.kubectl(&["create", "secret", "generic", "s3", &id, &secret]);

    let archive = json!({
        "url": "s3://backups/raftlog",
        "endpoint": format!("http://{address}:{PORT}"),
        "secretName": "s3",
    });
    installed.kubectl(&[
        "create",
        "quota",
        "limits",
        "--hard=limits.cpu=50,limits.memory=50Gi",
    ]);
    let mut spec = spec_with_limits();
    spec["tls"] = json!({"clients": "Require"});
    spec["console"] = json!({"enabled": true});
    spec["archive"] = archive.clone();
    spec["archive"]["flushInterval"] = json!("1s");
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    for number in 1..=5 {
        submit(&cluster, &format!("saved-{number}"));
    }
    cluster
        .raftctl(2, &["consumer", "add", "reader", "--start=first"])
        .unwrap();
    until_archived(&cluster, 5);
    installed.kubectl(&["rollout", "status", "deployment/demo-console", "--timeout=2m"]);
    cluster.until_event("ArchiveStarted", "has reached");
    cluster.until_event("SnapshotArchived", "after operation");

    drop(server);
    submit(&cluster, "during an outage of the store");
    until_behind(&cluster, Some("ArchiverFailing"));
    let _server = start();
    until_archived(&cluster, 6);
    until_behind(&cluster, None);
    cluster.until_event("ArchiveRecovered", "in time");

    a_secret_is_erased(&cluster, &archive, &directory.path().join("backups"));

    let mut spec = spec_with_limits();
    spec["storage"]["retention"]["whenDeleted"] = json!("Retain");
    spec["bootstrap"] = json!({"archive": archive});
    spec["bootstrap"]["archive"]["targetIndex"] = json!(99);
    let copy = RaftClusterHandle::create(&installed, "copy", &spec);
    a_wrong_target_is_corrected(&copy);
    let next = submit(&copy, "after the restore");
    assert!(next.contains("\"index\":4"), "{next}");
    until_verified(&copy);

    // The archive is for the first start only.
    let id = copy.text("/status/clusterId").unwrap();
    let before = installed.object("pod", "copy-0").unwrap()["metadata"]["uid"].clone();
    installed.kubectl(&["delete", "pvc", "data-copy-0", "--wait=false"]);
    installed.kubectl(&["delete", "pod", "copy-0"]);
    eventually("another pod", || {
        let uid = &installed.object("pod", "copy-0")?["metadata"]["uid"];
        (*uid != before)
            .then_some(())
            .ok_or_else(|| "it is the same".to_owned())
    });
    copy.until_ready(REPLICAS);
    assert_eq!(copy.text("/status/clusterId").unwrap(), id);
    until_verified(&copy);
    assert_eq!(copy.until("HistoryIncomplete", false).reason, "Complete");
    copy.until_status("featureLevel", LATEST_LEVEL);
    let history = eventually("the restored operations", || {
        copy.raftctl(1, &["watch", "--from", "1"])
    });
    for operation in ["saved-1", "saved-3", "after the restore"] {
        assert!(history.contains(operation), "{history}");
    }

    copy.delete();
    let again = RaftClusterHandle::create(&installed, "copy", &spec);
    let skipped = again.until_degraded("RestoreSkipped");
    assert!(skipped.message.contains("PVCs data-copy-N"), "{skipped:?}");
    again.until_event("RestoreSkipped", "was skipped");
    again.until_ready(REPLICAS);
    assert!(!again.condition("Restored").unwrap().is_true);
    again.patch(&json!({"bootstrap": null}));
    again.until("Degraded", false);
}

/// Follows "Personal data and leaked secrets", which deletes `old`. `bucket` is the directory in which the S3 server keeps its objects.
fn a_secret_is_erased(old: &RaftClusterHandle<'_>, archive: &Value, bucket: &Path) {
    old.raftctl(2, &["submit", "--subject=customers/42", LEAKED])
        .unwrap();
    submit(old, LEAKED);
    submit(old, "the last");
    until_archived(old, 9);
    let is_in_archive = |prefix: &str, text: &str| {
        let found = Command::new("grep")
            .args(["-rqF", text])
            .arg(bucket.join(prefix))
            .status();
        let code = found.unwrap().code();
        assert!(matches!(code, Some(0 | 1)), "grep has failed in {prefix}");
        code == Some(0)
    };
    assert!(is_in_archive("raftlog", LEAKED));
    assert_ne!(is_on_volume(old, 1, LEAKED), Some(false));
    old.delete();

    let mut spec = spec_with_limits();
    spec["bootstrap"] = json!({"archive": archive});
    spec["bootstrap"]["archive"]["erase"] = json!({"subjects": ["customers/42"], "indexes": [8]});
    spec["archive"] = archive.clone();
    spec["archive"]["url"] = json!("s3://backups/erased");
    spec["archive"]["flushInterval"] = json!("1s");
    let new = RaftClusterHandle::create(old.installation(), "erased", &spec);
    let restored = new.until("Restored", true);
    assert!(
        restored
            .message
            .ends_with("up to operation 9; erased 2 operations"),
        "{restored:?}"
    );
    new.until_ready(REPLICAS);
    until_verified(&new);
    for node in 1..=REPLICAS {
        let history = eventually("the restored operations", || {
            new.raftctl(node, &["watch", OWN_REPLICATOR, "--from=1", "--output=raw"])
        });
        assert_eq!(
            history.lines().collect::<Vec<_>>().join(","),
            "saved-1,saved-2,saved-3,saved-4,saved-5,during an outage of the store,erased,erased,the last"
        );
    }
    eventually("the consumer to continue", || {
        let text = new.raftctl(2, &["--output=json", "consumer", "show", "reader"])?;
        let consumer: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        // It skips the two tombstones.
        (consumer["pending"] == 7).then_some(()).ok_or(text)
    });
    until_archived(&new, 9);
    new.until_event("SnapshotArchived", "after operation");
    assert!(is_in_archive("erased", "saved-1") && !is_in_archive("erased", LEAKED));
    for node in 1..=REPLICAS {
        assert_ne!(is_on_volume(&new, node, LEAKED), Some(true), "node {node}");
    }
    new.delete();
}

/// Searches all files on the volume of a node. `None` without the image of the ledger, the only one with a shell. The search may miss
/// a text in a chunk, which is compressed, so the caller also reads the operations of each replicator.
fn is_on_volume(cluster: &RaftClusterHandle<'_>, node: u32, text: &str) -> Option<bool> {
    let image = cluster.installation().images().ledger.as_ref()?;
    // The first search, for the name of a consumer, shows that the files can be read.
    let script = format!(
        "grep -rqF reader /data/node || exit 1; grep -rlF --exclude-dir=lost+found {text} /data; echo code $?"
    );
    let output = run_on_volume(cluster, node, image, &script);
    let last = output.lines().last();
    assert!(
        matches!(last, Some("code 0" | "code 1")),
        "the search of node {node} has failed: {output}"
    );
    Some(last == Some("code 0"))
}

/// Runs a script in a pod that has the volume of a node at `/data`, next to the node's own pod if that exists. Returns its output.
pub(crate) fn run_on_volume(cluster: &RaftClusterHandle<'_>, node: u32, image: &str, script: &str) -> String {
    let installed = cluster.installation();
    let member = cluster.pod(node);
    let name = format!("script-{member}");
    let template = |_| installed.object("statefulset", cluster.name()).unwrap()["spec"]["template"].take();
    let beside = installed.object("pod", &member).unwrap_or_else(template);
    let resources = &spec_with_limits()["resources"]["node"];
    // The container outlives the script, because containerd may lose the end of the output of a container that exits.
    let marker = "\nexit code ";
    let command = format!("({script}) 2>&1; echo \"{marker}$?\"; exec sleep infinity");
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {
            "nodeName": beside["spec"]["nodeName"],
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "securityContext": beside["spec"]["securityContext"],
            "containers": [{
                "name": "script",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "command": ["sh", "-c", command],
                "resources": resources,
                "securityContext": beside["spec"]["containers"][0]["securityContext"],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{member}")}}],
        },
    });
    installed.apply(&pod).unwrap();
    let (output, code) = eventually("the script to end", || {
        let log = installed.try_kubectl(&["logs", &name])?;
        let (output, code) = log.rsplit_once(marker).ok_or("it has no exit code yet")?;
        Ok((output.to_owned(), code.trim().to_owned()))
    });
    installed.kubectl(&["delete", "pod", &name]);
    assert_eq!(code, "0", "{script}: {output}");
    output
}

/// A spec for a namespace with a quota of limits.
fn spec_with_limits() -> Value {
    let mut spec = small_spec(REPLICAS);
    let resources =
        json!({"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"cpu": "1", "memory": "512Mi"}});
    spec["resources"] = json!({"node": resources, "replicator": resources});
    spec
}

fn a_wrong_target_is_corrected(copy: &RaftClusterHandle<'_>) {
    let target = |index: u64| json!({"bootstrap": {"archive": {"targetIndex": index}}});
    let account =
        || copy.installation().object("pod", "copy-0").unwrap()["spec"]["serviceAccountName"].clone();
    let failed = copy.until_degraded("RestoreFailed");
    assert!(failed.message.contains("99"), "{failed:?}");
    assert_eq!(account(), "copy-archive");
    copy.patch(&target(3));
    let restored = copy.until("Restored", true);
    assert!(restored.message.ends_with("up to operation 3"), "{restored:?}");
    copy.until_event("Restored", "up to operation 3");
    copy.until_event("CAChanged", "ConfigMap copy-ca");
    copy.until_ready(REPLICAS);
    assert_eq!(account(), "copy");
    copy.expect_no_advice_for_hosts();
    let rejected = copy.try_patch(&target(4)).unwrap_err();
    assert!(rejected.contains("once the cluster is formed"), "{rejected}");
}

fn submit(cluster: &RaftClusterHandle<'_>, operation: &str) -> String {
    cluster
        .raftctl(2, &["--output", "json", "submit", operation])
        .unwrap_or_else(|why| panic!("{why}"))
}

fn until_verified(cluster: &RaftClusterHandle<'_>) {
    eventually("equal replicas", || cluster.raftctl(2, &["verify"]));
}

pub(crate) fn until_archived(cluster: &RaftClusterHandle<'_>, index: u64) {
    eventually("operations in the archive", || {
        let object = cluster.object()?;
        let archived = object
            .pointer("/status/archive/index")
            .cloned()
            .unwrap_or_default();
        (archived == index)
            .then_some(())
            .ok_or_else(|| format!("the archive ends with {archived}"))
    });
}

/// Waits until the condition is true for this reason, or false.
fn until_behind(cluster: &RaftClusterHandle<'_>, reason: Option<&str>) {
    eventually("the condition ArchiveBehind", || {
        let behind = cluster.condition("ArchiveBehind")?;
        let is_expected = match reason {
            Some(reason) => behind.is_true && behind.reason == reason,
            None => !behind.is_true,
        };
        is_expected.then_some(()).ok_or_else(|| format!("{behind:?}"))
    });
}

/// An S3 server in the network of a Kubernetes node, where pods reach it. It is killed when this is dropped.
pub(crate) struct S3ServerProcess(Child);

impl S3ServerProcess {
    pub(crate) fn start(
        machines: &KubeNodeFaultInjector,
        machine: &str,
        binary: &Path,
        directory: &Path,
    ) -> Self {
        Self::start_on_port(machines, machine, binary, directory, PORT)
    }

    pub(crate) fn start_on_port(
        machines: &KubeNodeFaultInjector,
        machine: &str,
        binary: &Path,
        directory: &Path,
        port: u16,
    ) -> Self {
        let mut command = machines.command_in_network(machine, &binary.display().to_string());
        command
            .args(["--port", &format!(":{port}"), "posix"])
            .arg(directory);
        command.env("ROOT_ACCESS_KEY", KEY).env("ROOT_SECRET_KEY", SECRET);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        Self(command.spawn().unwrap())
    }
}

impl Drop for S3ServerProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
