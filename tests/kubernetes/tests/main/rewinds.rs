//! A manifest that still has `bootstrap` is applied again, after its cluster has moved on.

use std::fs;

use kubernetes_tests::command::run;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::kube_node_faults::KubeNodeFaultInjector;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::ImagesUnderTest;
use kubernetes_tests::terminal::DocsCommandRunner;
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::requirements;

use crate::archives::{BINARY, KEY, PORT, S3ServerProcess, SECRET, until_archived};

/// An S3 server with the archive of a deleted cluster, which has two operations.
pub(crate) struct DeletedClusterArchiveFixture {
    endpoint: String,
    _server: S3ServerProcess,
    directory: TempDir,
}

impl DeletedClusterArchiveFixture {
    pub(crate) fn create(installed: &OperatorInstallation) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("backups")).unwrap();
        // Other tests use the same port on the first and the last Kubernetes node.
        let machine = &installed.objects("nodes", "").unwrap()[1];
        let name = machine["metadata"]["name"].as_str().unwrap();
        let mut addresses = machine["status"]["addresses"].as_array().unwrap().iter();
        let internal = addresses.find(|address| address["type"] == "InternalIP").unwrap();
        let archive = Self {
            endpoint: format!("http://{}:{PORT}", internal["address"].as_str().unwrap()),
            _server: S3ServerProcess::start(
                &KubeNodeFaultInjector::from_env(),
                name,
                &requirements::go_binary(BINARY),
                directory.path(),
            ),
            directory,
        };
        create_secret(installed, "s3", SECRET);
        let mut spec = small_spec(1);
        spec["archive"] = archive.written_at("old");
        let old = RaftClusterHandle::create(installed, "old", &spec);
        append(&old, 1..=2);
        old.until_event("SnapshotArchived", "after operation");
        old.delete();
        archive
    }

    pub(crate) fn at(&self, prefix: &str) -> Value {
        json!({"url": format!("s3://backups/{prefix}"), "endpoint": self.endpoint, "secretName": "s3"})
    }

    /// Adds the archive of the event store of a release, and returns its place.
    pub(crate) fn add_released(&self, commit: &str) -> Value {
        let data = format!("tests/released/{commit}/events.tar.xz");
        let bucket = self.directory.path().join("backups").display().to_string();
        run(
            "tar",
            &["--extract", "--file", &data, "--directory", &bucket, "./archive"],
        );
        self.at("archive")
    }

    fn written_at(&self, prefix: &str) -> Value {
        let mut archive = self.at(prefix);
        archive["flushInterval"] = json!("1s");
        archive
    }

    /// The spec of a cluster that begins with this archive, and erases its first operation.
    pub(crate) fn erasing_spec(&self) -> Value {
        let mut spec = small_spec(1);
        spec["bootstrap"] = json!({"archive": self.at("old")});
        spec["bootstrap"]["archive"]["erase"] = json!({"indexes": [1]});
        spec
    }
}

pub(crate) fn create_secret(installed: &OperatorInstallation, name: &str, secret: &str) {
    let id = format!("--from-literal=AWS_ACCESS_KEY_ID={KEY}");
    let secret = format!("--from-literal=AWS_SECRET_ACCESS_KEY={secret}");
    installed.kubectl(&["create", "secret", "generic", name, &id, &secret]);
}

/// Appends the operations with these indexes, and waits until they are archived.
fn append(cluster: &RaftClusterHandle<'_>, indexes: std::ops::RangeInclusive<u64>) {
    cluster.until_ready(1);
    for index in indexes.clone() {
        cluster.raftctl(1, &["submit", &index.to_string()]).unwrap();
    }
    until_archived(cluster, *indexes.end());
}

fn until_rejected(cluster: &RaftClusterHandle<'_>, part: &str) -> String {
    eventually(&format!("a refusal with '{part}'"), || {
        let restored = cluster.condition("Restored")?;
        assert!(!restored.is_true, "{restored:?}");
        let stalled = cluster.condition("Stalled")?;
        let is_rejected =
            stalled.is_true && stalled.reason == "RestoreFailed" && stalled.message.contains(part);
        is_rejected
            .then(|| stalled.message.clone())
            .ok_or_else(|| format!("{stalled:?}"))
    })
}

fn until_restored(cluster: &RaftClusterHandle<'_>, index: u64) {
    let restored = cluster.until("Restored", true);
    assert!(
        restored.message.contains(&format!("up to operation {index}")),
        "{restored:?}"
    );
}

fn delete_with_volume(cluster: &RaftClusterHandle<'_>) {
    cluster.delete();
    cluster
        .installation()
        .kubectl(&["delete", "pvc", &format!("data-{}", cluster.pod(1))]);
}

pub(crate) fn bootstrap_goes_behind_newer_operations_only_with_a_confirmation(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("rewind", images);
    let archive = DeletedClusterArchiveFixture::create(&installed);
    let mut spec = archive.erasing_spec();
    spec["archive"] = archive.written_at("new");
    spec["storage"]["retention"]["whenDeleted"] = json!("Retain");
    let apply = |spec: &Value| RaftClusterHandle::create(&installed, "demo", spec);
    let cluster = apply(&spec);
    append(&cluster, 3..=5);
    cluster.until_event("SnapshotArchived", "after operation");
    let descendant = cluster.text("/status/clusterId").unwrap();

    cluster.delete();
    let skipped = apply(&spec).until_degraded("RestoreSkipped").message;
    let (before_advice, _) = skipped.split_once("delete").unwrap();
    assert!(
        before_advice.contains("would lose") && !skipped.contains("nothing was erased"),
        "{skipped}"
    );

    delete_with_volume(&cluster);
    let rejection = until_rejected(&apply(&spec), "would lose the newer operations 3 to 5");
    assert!(rejection.contains(&descendant), "{rejection}");

    // The check uses the credentials of `spec.archive`.
    create_secret(&installed, "wrong", "another-secret");
    cluster.patch(&json!({"archive": {"secretName": "wrong"}}));
    until_rejected(&cluster, "cannot be read");

    // A target confirms its first restore, and no later one.
    spec["bootstrap"]["archive"]["targetIndex"] = json!(2);
    until_restored(&apply(&spec), 2);
    append(&cluster, 3..=3);
    delete_with_volume(&cluster);
    let rejection = until_rejected(&apply(&spec), "would lose the newer operations 3 to 3");

    // The message offers two ways: to discard the operations, and to keep them.
    let (_, confirm) = rejection.rsplit_once(" run ").unwrap();
    DocsCommandRunner::open(&installed, &[]).run(confirm).unwrap();
    spec["bootstrap"]["archive"] = archive.at("new");
    spec["bootstrap"]["archive"]["clusterId"] = json!(descendant);
    until_restored(&RaftClusterHandle::create(&installed, "kept", &spec), 5);
    until_restored(&cluster, 2);
}
