//! The ServiceAccount of pods, which has no permissions.

use kube::ResourceExt as _;
use serde_json::json;

use super::meta::{KubeAppComponent, metadata};
use super::{DesiredKubeObject, KubeObjectKind};
use crate::crd::RaftCluster;

/// ServiceAccount `demo`. Pods get no token.
pub fn build(cluster: &RaftCluster) -> DesiredKubeObject {
    annotated(cluster, KubeAppComponent::Node, &cluster.name_any())
}

/// A ServiceAccount with the annotations of the spec, which may give it a cloud identity.
pub fn annotated(cluster: &RaftCluster, component: KubeAppComponent, name: &str) -> DesiredKubeObject {
    let mut account = for_component(cluster, component, name);
    if let Some((body, spec)) = account.body.as_mut().zip(cluster.spec.service_account.as_ref()) {
        body["metadata"]["annotations"] = json!(spec.annotations);
    }
    account
}

/// A ServiceAccount without permissions. Access rules may name it.
pub fn for_component(cluster: &RaftCluster, component: KubeAppComponent, name: &str) -> DesiredKubeObject {
    let body = json!({
        "apiVersion": "v1",
        "kind": "ServiceAccount",
        "metadata": metadata(cluster, component, name),
        "automountServiceAccountToken": false,
    });
    DesiredKubeObject::new(KubeObjectKind::ServiceAccount, name.to_owned(), Some(body))
}
