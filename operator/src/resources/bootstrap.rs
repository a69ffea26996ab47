//! The container that restores an archive before the first start of a cluster.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::container::container_security;
use super::names::{self, CLIENT_PORT, PEER_PORT};
use super::record;
use crate::crd::RaftCluster;
use crate::crd::status::Images;

/// Its name.
pub const NAME: &str = "restore";

/// All pods have it, as they share a template. It does nothing but in the first pod, while that has no data and the cluster is not formed.
pub(super) fn container(
    cluster: &RaftCluster,
    images: &Images,
    directory: &str,
    mounts: &[Value],
) -> Option<Value> {
    let archive = cluster.spec.bootstrap.as_ref()?.origin()?;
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
    arguments.extend(["--yes", "--first-start"].map(str::to_owned));
    // Every pod has this container: they must start also after the Secret was deleted.
    let credentials = if archive.secret_name.is_empty() {
        json!([])
    } else {
        json!([{"secretRef": {"name": archive.secret_name, "optional": true}}])
    };
    let formed = json!({"name": names::record(&cluster.name_any()), "key": record::FORMED, "optional": true});
    Some(json!({
        "name": NAME,
        "image": images.node,
        "imagePullPolicy": cluster.spec.image.pull_policy.name(),
        "command": ["/raftctl"],
        "args": arguments,
        "env": [{"name": "RAFTCTL_FORMED", "valueFrom": {"configMapKeyRef": formed}}],
        "envFrom": credentials,
        "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}},
        "volumeMounts": mounts,
        "securityContext": container_security(),
        // The operator reports the last line.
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
    }
}
