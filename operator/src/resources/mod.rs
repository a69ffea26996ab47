//! The manifests of the operator's objects: pure functions of their `RaftCluster` or `RaftConsumer`.

pub mod access;
pub mod archive;
pub mod bootstrap;
mod client_pod;
pub mod console;
pub mod consumer;
mod container;
pub mod disruption_budget;
pub mod executor;
pub mod expiry;
mod extras;
pub mod feature_levels;
pub mod fields;
pub mod hibernation;
pub mod home;
mod http_api;
pub mod kind;
pub mod meta;
pub mod names;
pub mod network_policy;
mod placement;
pub mod pod;
pub mod pod_defaults;
pub mod record;
pub mod requests;
pub mod service_account;
pub mod services;
pub mod state_machine;
pub mod stateful_set;
pub mod stopping;
pub mod test_client;
pub mod tls;

pub use kind::KubeObjectKind;

use std::fmt;

use serde_json::Value;

use crate::crd::RaftCluster;
use crate::crd::status::ClusterImages;
use crate::own_namespace;

/// An object that a cluster needs, or that must not exist.
#[derive(Debug, Clone, PartialEq)]
pub struct DesiredKubeObject {
    /// Its kind.
    pub kind: KubeObjectKind,
    /// Its name, in the cluster's namespace.
    pub name: String,
    /// The fields that the operator manages; none if it must not exist.
    pub body: Option<Value>,
}

impl DesiredKubeObject {
    fn new(kind: KubeObjectKind, name: String, body: Option<Value>) -> Self {
        Self { kind, name, body }
    }
}

impl fmt::Display for DesiredKubeObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}", self.kind, self.name)
    }
}

/// All objects except the StatefulSet and the record, which depend on the cluster's state. `publish_unready`: whether Services
/// publish pods that are not ready. The operator's own namespace, which the NetworkPolicy refers to, is constant.
pub fn supporting(
    cluster: &RaftCluster,
    images: &ClusterImages,
    publish_unready: bool,
) -> Vec<DesiredKubeObject> {
    let [peers, clients, leader] = services::all(cluster, publish_unready);
    let mut all = vec![
        service_account::build(cluster),
        peers,
        clients,
        leader,
        disruption_budget::build(cluster),
        network_policy::build(cluster, own_namespace::get()),
        test_client::build(cluster, images),
    ];
    all.extend(console::all(cluster, images));
    all.extend(archive::all(cluster, images));
    all
}

#[cfg(test)]
pub(crate) mod tests {
    use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
    use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount};
    use k8s_openapi::api::networking::v1::NetworkPolicy;
    use k8s_openapi::api::policy::v1::PodDisruptionBudget;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use super::*;

    /// Reads YAML by way of JSON, as Kubernetes does. A YAML parser for each type of Kubernetes would take long to compile.
    pub(crate) fn from_yaml<T: DeserializeOwned>(yaml: &str) -> T {
        serde_json::from_value(serde_saphyr::from_str(yaml).unwrap()).unwrap()
    }

    pub(crate) fn cluster(spec: &str) -> RaftCluster {
        let indented = spec.replace('\n', "\n  ");
        let yaml = format!(
            "apiVersion: raftlog.io/v1alpha1\nkind: RaftCluster\n\
             metadata: {{name: demo, namespace: shop, uid: u-1, generation: 1}}\nspec:\n  {indented}"
        );
        from_yaml(&yaml)
    }

    /// The arguments of a container, with spaces between them.
    pub(crate) fn arguments(container: &serde_json::Value) -> String {
        serde_json::from_value::<Vec<String>>(container["args"].clone())
            .unwrap()
            .join(" ")
    }

    pub(crate) fn images() -> ClusterImages {
        ClusterImages {
            node: "raft-node:1".into(),
            replicator: "raft-replicator:1".into(),
        }
    }

    fn round_trip<T: DeserializeOwned + Serialize>(body: &Value) -> Value {
        serde_json::to_value(serde_json::from_value::<T>(body.clone()).unwrap()).unwrap()
    }

    #[test]
    fn manifests_have_only_fields_that_kubernetes_knows() {
        let cluster = cluster(
            "replicas: 3\ntestClient: {enabled: true}\nconsole: {enabled: true}\narchive: {url: 's3://backups', secretName: key}\n\
             bootstrap: {archive: {url: 's3://backups', secretName: key}}\nnetworkPolicy: {enabled: true}\n\
             raft: {snapshot: {everyBytes: 64Mi}}\nstorage: {storageClassName: fast}\nnodeSelector: {disk: ssd}\n\
             image: {pullSecrets: [{name: key}]}\npriorityClassName: high\ntolerations: [{key: x, operator: Exists}]\n\
             resources: {node: {requests: {cpu: 100m}}}\nservice: {annotations: {a: b}}\n\
             runAsUser: 1000\nenv: [{name: A, value: b}]\nvolumes: [{name: a, mountPath: /a, configMap: {name: c, optional: true}}, \
             {name: b, mountPath: /b, secret: {secretName: s}}, {name: c, mountPath: /c, emptyDir: {sizeLimit: 1Gi}}, \
             {name: d, mountPath: /d, persistentVolumeClaim: {claimName: p, readOnly: true}}]\n\
             replicator: {executor: {stateMachine: {image: kv, command: [/kv], args: [-v], env: [{name: A, value: b}], envFrom: \
             [{secretRef: {name: s}}], resources: {limits: {cpu: 1}}, livenessProbe: {grpc: {port: 7001}}, startupProbe: {tcpSocket: \
             {port: 7001}}}}}",
        );
        let mut all = supporting(&cluster, &images(), true);
        let template = pod::template(&cluster, &images());
        all.push(stateful_set::build(
            &cluster,
            &template,
            3,
            &stateful_set::ClaimTemplate::of(&cluster),
        ));
        all.push(record::OperatorClusterRecord::default().resource(&cluster));
        assert_eq!(all.len(), 15);
        for resource in all {
            let body = resource.body.expect("the spec enables all objects");
            let known = match resource.kind {
                KubeObjectKind::ServiceAccount => round_trip::<ServiceAccount>(&body),
                KubeObjectKind::Service => round_trip::<Service>(&body),
                KubeObjectKind::PodDisruptionBudget => round_trip::<PodDisruptionBudget>(&body),
                KubeObjectKind::NetworkPolicy => round_trip::<NetworkPolicy>(&body),
                KubeObjectKind::ConfigMap => round_trip::<ConfigMap>(&body),
                KubeObjectKind::StatefulSet => round_trip::<StatefulSet>(&body),
                KubeObjectKind::Deployment => round_trip::<Deployment>(&body),
            };
            assert_eq!(known, body, "{:?} {}", resource.kind, resource.name);
            let owner = &body["metadata"]["ownerReferences"][0];
            assert_eq!(owner["uid"], "u-1");
            assert_eq!(owner["controller"], true);
            assert_eq!(body["metadata"]["namespace"], "shop");
        }
    }

    #[test]
    fn disabled_objects_have_no_body() {
        let cluster = cluster("replicas: 1");
        let absent: Vec<KubeObjectKind> = supporting(&cluster, &images(), false)
            .into_iter()
            .filter(|resource| resource.body.is_none())
            .map(|resource| resource.kind)
            .collect();
        assert_eq!(
            absent,
            [
                KubeObjectKind::PodDisruptionBudget,
                KubeObjectKind::NetworkPolicy,
                KubeObjectKind::Deployment,
                KubeObjectKind::ServiceAccount,
                KubeObjectKind::Service,
                KubeObjectKind::Deployment,
                KubeObjectKind::ServiceAccount,
                KubeObjectKind::Service,
                KubeObjectKind::Deployment,
            ]
        );
    }
}
