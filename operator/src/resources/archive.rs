//! The archiver: ServiceAccount, Deployment and Service `demo-archive`.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::client_pod::Client;
use super::meta::{Component, metadata, selector};
use super::names::{self, ARCHIVE_PORT};
use super::{Kind, Resource, access, service_account};
use crate::crd::RaftCluster;
use crate::crd::clients::ArchiveSpec;
use crate::crd::status::Images;

/// All objects of the archiver, which must not exist without `spec.archive`.
pub fn all(cluster: &RaftCluster, images: &Images) -> [Resource; 3] {
    let name = names::archive(&cluster.name_any());
    let Some(archive) = &cluster.spec.archive else {
        let kinds = [Kind::ServiceAccount, Kind::Service, Kind::Deployment];
        return kinds.map(|kind| Resource::new(kind, name.clone(), None));
    };
    [
        service_account::for_component(cluster, Component::Archive, &name),
        service(cluster, &name),
        deployment(cluster, archive, images, name),
    ]
}

/// It publishes the archiver also while that fails: the operator asks it for the reason.
fn service(cluster: &RaftCluster, name: &str) -> Resource {
    let body = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(cluster, Component::Archive, name),
        "spec": {
            "type": "ClusterIP",
            "publishNotReadyAddresses": true,
            "selector": selector(cluster, Component::Archive),
            "ports": [{"name": "http", "port": ARCHIVE_PORT, "targetPort": ARCHIVE_PORT, "protocol": "TCP"}],
        },
    });
    Resource::new(Kind::Service, name.to_owned(), Some(body))
}

fn deployment(cluster: &RaftCluster, archive: &ArchiveSpec, images: &Images, name: String) -> Resource {
    let mut arguments = vec!["archive".to_owned()];
    let mut flag = |flag: &str, value: &str| arguments.extend([flag.to_owned(), value.to_owned()]);
    flag("--to", &archive.url);
    if !archive.endpoint.is_empty() {
        flag("--endpoint", &archive.endpoint);
    }
    flag("--flush-interval", archive.flush_interval.as_str());
    flag("--snapshot-every", archive.snapshot_every.as_str());
    flag("--keep", &archive.keep);
    flag("--http-listen", &format!("[::]:{ARCHIVE_PORT}"));
    let probe = |path: &str, failures: u32| {
        json!({
            "httpGet": {"path": path, "port": ARCHIVE_PORT},
            "timeoutSeconds": 5,
            "failureThreshold": failures,
        })
    };
    let client = Client {
        component: Component::Archive,
        account: name.clone(),
        has_token: access::needs_token(cluster, &access::ARCHIVER),
        has_volumes: true,
        container: json!({
            "name": "archive",
            "args": arguments,
            "envFrom": credentials(&archive.secret_name),
            "ports": [{"name": "archive-http", "containerPort": ARCHIVE_PORT, "protocol": "TCP"}],
            "livenessProbe": probe("/livez", 6),
            "readinessProbe": probe("/readyz", 1),
            "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}},
        }),
        name,
    };
    client.deployment(cluster, images)
}

/// The variables in a Secret.
fn credentials(secret_name: &str) -> Value {
    if secret_name.is_empty() {
        return json!([]);
    }
    json!([{"secretRef": {"name": secret_name}}])
}

#[cfg(test)]
mod tests {
    use super::super::tests::{arguments, cluster, images};
    use super::*;

    #[test]
    fn the_archiver_has_the_flags_of_the_spec_and_an_account_of_its_own() {
        let cluster = cluster(
            "tls: {clients: Require}\narchive: {url: 's3://backups/raftlog', endpoint: 'https://s3.example', secretName: key, keep: 7d}",
        );
        let [account, _, deployment] = all(&cluster, &images()).map(|resource| resource.body.unwrap());
        assert_eq!(account["metadata"]["name"], "demo-archive");
        let pod = &deployment["spec"]["template"]["spec"];
        assert_eq!(pod["serviceAccountName"], "demo-archive");
        let container = &pod["containers"][0];
        assert_eq!(
            arguments(container),
            "archive --to s3://backups/raftlog --endpoint https://s3.example --flush-interval 60s --snapshot-every 24h --keep 7d \
             --http-listen [::]:8080"
        );
        assert_eq!(container["envFrom"][0]["secretRef"]["name"], "key");
        let file: Value = serde_saphyr::from_str(&access::file(&cluster, None)).unwrap();
        assert_eq!(file["rules"][0]["who"]["serviceAccount"], "shop/demo-archive");
        assert_eq!(file["rules"][0]["may"], json!(["read", "backup"]));
    }
}
