//! The container that restores an archive before the first start of a cluster.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::container::{container_security, escape_variables};
use super::meta::digest;
use super::names::{self, CLIENT_PORT, PEER_PORT, VOLUME};
use super::{extras, record};
use crate::crd::RaftCluster;
use crate::crd::clients::{ArchiveSpec, BootstrapArchiveSpec};
use crate::crd::status::ClusterImages;

/// Its name.
pub const NAME: &str = "restore";

/// Annotation of a RaftCluster: its UID confirms a restore whatever `spec.archive` has. A RaftCluster that is created again has another
/// UID, so an annotation that stays in a manifest confirms nothing.
pub const CONFIRM_REWIND: &str = "raftlog.io/confirm-rewind";

/// The prefix of the variables for the store of `spec.archive`.
const OWN_PREFIX: &str = "RAFTCTL_OWN_STORE_";
/// The prefix that marks the variables for the store of `spec.bootstrap`, so that `raftctl` does not use them for the other.
const ORIGIN_PREFIX: &str = "RAFTCTL_ORIGIN_STORE_";

/// The path at which the container has the data directory of the replicator.
const REPLICATOR_DATA: &str = "/var/lib/raftlog-replicator";

const REQUESTS: [(&str, &str); 2] = [("cpu", "10m"), ("memory", "64Mi")];

/// The stage of a restore, which decides whether the pod template has its container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreContainerStage {
    /// The restore is due: pods have the container, and the ServiceAccount of the archiver, whose cloud identity reaches the archive.
    Due,
    /// Pods have the container as released operators made it. It does nothing any more, but its removal would restart them.
    Leftover,
    /// Pods have no such container.
    Finished,
}

/// The archive that the cluster begins with, if any.
pub fn origin(cluster: &RaftCluster) -> Option<&BootstrapArchiveSpec> {
    cluster.spec.bootstrap.as_ref()?.origin()
}

/// A digest of the operations that the restore has to erase, if any.
pub fn erasure(cluster: &RaftCluster) -> Option<String> {
    Some(digest(&json!(origin(cluster)?.erase.as_ref()?)))
}

/// A digest of the erasures that the restore has to undo, if any.
pub fn ignored_erasures(cluster: &RaftCluster) -> Option<String> {
    let indexes = &origin(cluster)?.ignore_erasures;
    (!indexes.is_empty()).then(|| digest(&json!(indexes)))
}

/// A digest by which the report of the restore shows that it has ignored expiry, if it has to.
pub fn ignored_expiry(cluster: &RaftCluster) -> Option<String> {
    origin(cluster)?
        .ignore_expiry?
        .then(|| digest(&json!("ignoreExpiry")))
}

/// The ServiceAccount of the cluster's pods.
pub(super) fn account(cluster: &RaftCluster, stage: RestoreContainerStage) -> String {
    match origin(cluster) {
        Some(_) if stage == RestoreContainerStage::Due => names::archive(&cluster.name_any()),
        _ => cluster.name_any(),
    }
}

/// The resources of the container. By default they are those of the node, if it has limits. These satisfy a quota and take no more of it,
/// because the node runs only afterwards.
fn resources(cluster: &RaftCluster) -> Value {
    let all = &cluster.spec.resources;
    let of_node = Some(&all.node).filter(|node| !node.limits.is_empty());
    let given = all.restore.as_ref().or(of_node);
    json!(given.cloned().unwrap_or_default().or_request(&REQUESTS))
}

/// The archive in which the restore has to look for newer operations than it brings back.
fn archive_to_check(cluster: &RaftCluster) -> Option<&ArchiveSpec> {
    let confirmed = cluster.annotations().get(CONFIRM_REWIND);
    let is_confirmed = confirmed.is_some() && confirmed == cluster.metadata.uid.as_ref();
    cluster.spec.archive.as_ref().filter(|_| !is_confirmed)
}

/// An entry of `envFrom`. Every pod has the container: they must start also after the Secret was deleted.
fn secret(name: &str) -> Option<Value> {
    (!name.is_empty()).then(|| json!({"secretRef": {"name": name, "optional": true}}))
}

/// The variables of the container, and the Secrets with more of them.
struct RestoreContainerEnv {
    variables: Vec<Value>,
    secrets: Vec<Value>,
}

impl RestoreContainerEnv {
    fn set(&mut self, name: &str, value: &str) {
        self.variables.push(json!({"name": name, "value": value}));
    }

    /// Adds all settings of a store under a prefix.
    fn add_store(&mut self, cluster: &RaftCluster, secret_name: &str, prefix: &str) {
        for mut variable in extras::for_store(cluster, secret_name) {
            variable.name.insert_str(0, prefix);
            self.variables.push(json!(variable));
        }
        if let Some(mut source) = secret(secret_name) {
            source["prefix"] = json!(prefix);
            self.secrets.push(source);
        }
    }
}

fn environment(
    cluster: &RaftCluster,
    origin: &BootstrapArchiveSpec,
    stage: RestoreContainerStage,
) -> RestoreContainerEnv {
    let formed = json!({"name": names::record(&cluster.name_any()), "key": record::FORMED, "optional": true});
    let mut environment = RestoreContainerEnv {
        variables: vec![json!({"name": "RAFTCTL_FORMED", "valueFrom": {"configMapKeyRef": formed}})],
        secrets: secret(&origin.secret_name).into_iter().collect(),
    };
    if stage != RestoreContainerStage::Due {
        return environment;
    }
    // With this value, a later pod tells the data of this restore from older data, and from the data of a restore that erased something
    // else.
    let parts = [
        cluster.uid(),
        ignored_expiry(cluster),
        ignored_erasures(cluster),
        erasure(cluster),
    ];
    let owner: String = parts.into_iter().flatten().collect();
    environment.set("RAFTCTL_RESTORE_FOR", &owner);
    environment.variables = extras::with_variables(
        environment.variables,
        &extras::for_store(cluster, &origin.secret_name),
    );
    environment.set("RAFTCTL_REPLICATOR_DATA_DIR", REPLICATOR_DATA);
    if let Some(own) = archive_to_check(cluster) {
        environment.set("RAFTCTL_OWN_ARCHIVE", &own.url);
        if !own.endpoint.is_empty() {
            environment.set("RAFTCTL_OWN_ARCHIVE_ENDPOINT", &own.endpoint);
        }
        environment.add_store(cluster, &own.secret_name, OWN_PREFIX);
        environment.add_store(cluster, &origin.secret_name, ORIGIN_PREFIX);
    }
    environment
}

/// The init container that restores the archive. All pods have it, because they share a template. It acts only in the first pod, and only
/// while that has no data and the cluster is not formed.
pub(super) fn container(
    cluster: &RaftCluster,
    images: &ClusterImages,
    stage: RestoreContainerStage,
    directory: &str,
    mounts: &[Value],
) -> Option<Value> {
    let archive = origin(cluster).filter(|_| stage != RestoreContainerStage::Finished)?;
    let host = names::host(cluster, &names::pod(&cluster.name_any(), 1));
    let mut arguments = vec!["archive".to_owned(), "restore".to_owned()];
    let mut flag = |flag: &str, value: &str| {
        if !value.is_empty() {
            arguments.extend([flag.to_owned(), value.to_owned()]);
        }
    };
    flag("--from", &archive.url);
    flag("--endpoint", &archive.endpoint);
    flag("--cluster", &archive.cluster_id);
    if archive.target_index > 0 {
        flag("--at", &archive.target_index.to_string());
    }
    flag("--at", &archive.target_time);
    flag("--data-dir", directory);
    flag("--id", "1");
    flag("--peer-address", &format!("{host}:{PEER_PORT}"));
    flag("--client-address", &format!("{host}:{CLIENT_PORT}"));
    // An image that cannot erase rejects these flags. It would ignore a variable.
    if let Some(erase) = &archive.erase {
        let subjects = erase.subjects.iter().map(|subject| escape_variables(subject));
        arguments.extend(subjects.map(|subject| format!("--erase-subject={subject}")));
        arguments.extend(erase.indexes.iter().map(|index| format!("--erase-index={index}")));
    }
    let ignored = archive.ignore_erasures.iter();
    arguments.extend(ignored.map(|index| format!("--ignore-erasure={index}")));
    arguments.extend(ignored_expiry(cluster).map(|_| "--ignore-expiry".to_owned()));
    arguments.extend(["--yes", "--first-start"].map(str::to_owned));
    let environment = environment(cluster, archive, stage);
    let mut mounts = mounts.to_vec();
    if stage == RestoreContainerStage::Due {
        mounts.push(json!({"name": VOLUME, "mountPath": REPLICATOR_DATA, "subPath": "replicator"}));
    }
    let resources = if stage == RestoreContainerStage::Due {
        resources(cluster)
    } else {
        json!({"requests": {"cpu": "10m", "memory": "64Mi"}})
    };
    Some(json!({
        "name": NAME,
        "image": images.node,
        "imagePullPolicy": cluster.spec.image.pull_policy.name(),
        "command": ["/raftctl"],
        "args": arguments,
        "env": environment.variables,
        "envFrom": environment.secrets,
        "resources": resources,
        "volumeMounts": mounts,
        "securityContext": container_security(),
        // The operator reports the last line. A restore prints no operation.
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }))
}

#[cfg(test)]
mod tests {
    use super::super::pod::template;
    use super::super::tests::{arguments, cluster, images};
    use super::*;

    #[test]
    fn an_archive_is_restored_before_the_node_starts() {
        let restored = |spec: &str| template(&cluster(spec), &images())["spec"]["initContainers"][0].clone();
        assert_eq!(restored("replicas: 3"), Value::Null);
        let container = restored("bootstrap: {archive: {url: 's3://backups/raftlog', targetIndex: 42}}");
        assert_eq!(
            arguments(&container),
            "archive restore --from s3://backups/raftlog --at 42 --data-dir /var/lib/raftlog --id 1 --peer-address \
             demo-0.demo-peers.shop.svc:5002 --client-address demo-0.demo-peers.shop.svc:5001 --yes --first-start"
        );
        assert_eq!(container["volumeMounts"][0]["subPath"], "node");
        let mount = &container["volumeMounts"][2];
        assert_eq!(mount["subPath"], "replicator");
        assert_eq!(
            container["env"][2],
            json!({"name": "RAFTCTL_REPLICATOR_DATA_DIR", "value": mount["mountPath"]})
        );

        let erasing = restored(
            "bootstrap: {archive: {url: 's3://backups', erase: {subjects: ['-$(A)'], indexes: [7, 9]}}}",
        );
        let flags = arguments(&erasing);
        assert!(
            flags.contains(" --erase-subject=-$$(A) --erase-index=7 --erase-index=9 "),
            "{flags}"
        );
        assert_ne!(erasing["env"][1], container["env"][1]);

        let undoing = restored("bootstrap: {archive: {url: 's3://backups', ignoreErasures: [7, 9]}}");
        let flags = arguments(&undoing);
        assert!(
            flags.contains(" --ignore-erasure=7 --ignore-erasure=9 "),
            "{flags}"
        );
        assert_ne!(undoing["env"][1], container["env"][1]);

        for ignores in [true, false] {
            let restore = restored(&format!(
                "bootstrap: {{archive: {{url: 's3://backups', ignoreExpiry: {ignores}}}}}"
            ));
            assert_eq!(arguments(&restore).contains(" --ignore-expiry "), ignores);
            assert_eq!(restore["env"][1] != container["env"][1], ignores);
        }
    }

    #[test]
    fn the_restore_has_the_account_of_the_archiver_and_the_limits_and_variables_of_nodes() {
        let cluster = cluster(
            "bootstrap: {archive: {url: 's3://backups'}}\nresources: {node: {limits: {cpu: '1', memory: 1Gi}}}\nenv: [{name: A, value: b}]",
        );
        let pod = &template(&cluster, &images())["spec"];
        let [account, ..] = super::super::archive::all(&cluster, &images());
        assert_eq!(
            pod["serviceAccountName"],
            account.body.unwrap()["metadata"]["name"]
        );
        let container = &pod["initContainers"][0];
        assert_eq!(container["resources"], pod["containers"][0]["resources"]);
        assert_eq!(container["env"][2]["name"], "A");
    }
}
