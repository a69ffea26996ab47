//! Deployments of workloads that are clients of their cluster: the test client and the web UI.

use k8s_openapi::api::core::v1::EnvVar;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::container::{container_security, variable};
use super::meta::{KubeAppComponent, metadata, pod_metadata, selector};
use super::names::{self, CLIENT_PORT, PODS_MAX, REPLICATOR_PORT};
use super::placement::PodPlacement;
use super::pod::{pod_security, pull_secrets};
use super::tls::CA;
use super::{DesiredKubeObject, KubeObjectKind, access, extras};
use crate::crd::RaftCluster;
use crate::crd::status::ClusterImages;

/// The volume with the token by which the client authenticates, and the CA that it trusts.
const VOLUME: &str = "raftlog-access";
const DIRECTORY: &str = "/etc/raftlog/access";
const TOKEN: &str = "token";

/// The volume with a token for `audience`, and with the CA in a ConfigMap.
pub(super) fn access_volume(audience: &str, config_map: &str) -> Value {
    let token = json!({"path": TOKEN, "audience": audience});
    let ca = json!({"name": config_map, "items": [{"key": CA, "path": CA}]});
    json!({"name": VOLUME, "projected": {"sources": [{"serviceAccountToken": token}, {"configMap": ca}]}})
}

pub(super) fn access_mount() -> Value {
    json!({"name": VOLUME, "mountPath": DIRECTORY, "readOnly": true})
}

/// The variables by which every command of raftctl uses that volume.
pub(super) fn access_variables() -> [Value; 2] {
    [
        variable("RAFTCTL_CACERT", &format!("{DIRECTORY}/{CA}")),
        variable("RAFTCTL_TOKEN_FILE", &format!("{DIRECTORY}/{TOKEN}")),
    ]
}

/// A workload that runs a binary of the node image as a client of the cluster.
#[derive(Debug)]
pub(super) struct ClientPodWorkload {
    pub(super) component: KubeAppComponent,
    /// The name of its Deployment.
    pub(super) name: String,
    /// The ServiceAccount that access rules name.
    pub(super) account: String,
    /// Whether it authenticates by a token. Without, it connects in plaintext.
    pub(super) has_token: bool,
    /// Further volumes, each with its mount.
    pub(super) volumes: Vec<(Value, Value)>,
    /// Its variables from the spec.
    pub(super) variables: Vec<EnvVar>,
    /// Its arguments, variables, ports and so on. The client's container has this name, image, and the addresses of the cluster.
    pub(super) container: Value,
}

impl ClientPodWorkload {
    /// A Deployment of one pod. It ends before its successor starts, because two test clients would submit each number twice.
    pub(super) fn deployment(self, cluster: &RaftCluster, images: &ClusterImages) -> DesiredKubeObject {
        let labels = selector(cluster, self.component);
        let metadata = metadata(cluster, self.component, &self.name);
        let name = self.name.clone();
        let body = json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": metadata,
            "spec": {
                "replicas": 1,
                "revisionHistoryLimit": 2,
                "strategy": {"type": "Recreate"},
                "selector": {"matchLabels": labels},
                "template": {
                    "metadata": pod_metadata(cluster, self.component),
                    "spec": self.pod(cluster, images),
                },
            },
        });
        DesiredKubeObject::new(KubeObjectKind::Deployment, name, Some(body))
    }

    fn pod(self, cluster: &RaftCluster, images: &ClusterImages) -> Value {
        let mut pod = PodPlacement::of_clients(cluster).fields();
        let mut put = |key: &str, value: Value| pod.insert(key.to_owned(), value);
        put("serviceAccountName", json!(self.account));
        put("automountServiceAccountToken", json!(false));
        put("enableServiceLinks", json!(false));
        put("securityContext", pod_security(cluster));
        put("terminationGracePeriodSeconds", json!(5));
        let mut volumes = Vec::new();
        if self.has_token {
            volumes.push(access_volume(
                &access::audience(cluster),
                &names::ca(&cluster.name_any()),
            ));
        }
        volumes.extend(self.volumes.iter().map(|(volume, _)| volume.clone()));
        if !volumes.is_empty() {
            put("volumes", json!(volumes));
        }
        put("containers", json!([self.container(cluster, images)]));
        if let Some(secrets) = pull_secrets(cluster) {
            put("imagePullSecrets", secrets);
        }
        Value::Object(pod)
    }

    fn container(self, cluster: &RaftCluster, images: &ClusterImages) -> Value {
        let mut variables = vec![
            variable("LOG_FORMAT", cluster.spec.log.format.name()),
            variable("RAFTCTL_ENDPOINTS", &addresses(cluster, CLIENT_PORT)),
            variable("RAFTCTL_REPLICATORS", &addresses(cluster, REPLICATOR_PORT)),
        ];
        let mut container = self.container;
        let mut mounts = Vec::new();
        if self.has_token {
            variables.extend(access_variables());
            mounts.push(access_mount());
        }
        mounts.extend(self.volumes.into_iter().map(|(_, mount)| mount));
        if !mounts.is_empty() {
            container["volumeMounts"] = json!(mounts);
        }
        if let Some(own) = container["env"].as_array() {
            variables.extend(own.iter().cloned());
        }
        // By name, as the API server returns them.
        variables.sort_by_key(|variable| variable["name"].as_str().map(str::to_owned));
        container["env"] = json!(extras::with_variables(variables, &self.variables));
        container["image"] = json!(images.node);
        container["imagePullPolicy"] = json!(cluster.spec.image.pull_policy.name());
        container["command"] = json!(["/raftctl"]);
        container["securityContext"] = container_security();
        container
    }
}

fn addresses(cluster: &RaftCluster, port: u16) -> String {
    let replicas = u32::try_from(cluster.spec.replicas).unwrap_or(1).min(PODS_MAX);
    let all: Vec<String> = (1..=replicas)
        .map(|node| {
            let pod = names::pod(&cluster.name_any(), node);
            format!("{}:{port}", names::host(cluster, &pod))
        })
        .collect();
    all.join(",")
}
