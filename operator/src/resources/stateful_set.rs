//! The StatefulSet with a cluster's pods and volumes.

use std::fmt;

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::meta::{KubeAppComponent, metadata, selector};
use super::names::{self, VOLUME};
use super::{DesiredKubeObject, KubeObjectKind};
use crate::crd::RaftCluster;
use crate::crd::spec::VolumeRetentionPolicy;
use crate::quantity::bytes;

/// The volume that new PVCs request. It is immutable in a StatefulSet, so the operator resizes each PVC by itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClaimTemplate {
    /// Its size.
    pub size: String,
    /// Its storage class; none for the default class.
    pub class: Option<String>,
}

impl ClaimTemplate {
    /// The template that the spec asks for.
    pub fn of(cluster: &RaftCluster) -> Self {
        let storage = &cluster.spec.storage;
        Self {
            size: storage.size.clone(),
            class: storage.storage_class_name.clone(),
        }
    }

    /// The template of a StatefulSet, if it has one.
    pub fn of_stateful_set(body: &Value) -> Option<Self> {
        let spec = body.pointer("/spec/volumeClaimTemplates/0/spec")?;
        let text = |pointer| spec.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
        Some(Self {
            size: text("/resources/requests/storage")?,
            class: text("/storageClassName"),
        })
    }

    /// Whether both request the same, as far as their sizes can be compared.
    pub fn is_like(&self, other: &Self) -> bool {
        let sizes = bytes(&self.size).zip(bytes(&other.size));
        self.class == other.class && sizes.is_none_or(|(own, other)| own == other)
    }
}

impl fmt::Display for ClaimTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.class {
            Some(class) => write!(f, "{} and storage class {class}", self.size),
            None => f.write_str(&self.size),
        }
    }
}

/// StatefulSet `demo`.
pub fn build(
    cluster: &RaftCluster,
    template: &Value,
    replicas: u32,
    claims: &ClaimTemplate,
) -> DesiredKubeObject {
    let name = cluster.name_any();
    let labels = selector(cluster, KubeAppComponent::Node);
    let body = json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata(cluster, KubeAppComponent::Node, &name),
        "spec": {
            "replicas": replicas,
            "serviceName": names::peers(&name),
            "selector": {"matchLabels": labels},
            // A node becomes ready only with a leader, so pods cannot start one after another.
            "podManagementPolicy": "Parallel",
            // The operator decides the order of restarts.
            "updateStrategy": {"type": "OnDelete"},
            "revisionHistoryLimit": 3,
            // With Delete, `kubectl delete statefulset` or `kubectl scale statefulset --replicas=0` would delete all volumes. The
            // RaftCluster owns the PVCs that are deleted with it, and the operator deletes those of removed members.
            "persistentVolumeClaimRetentionPolicy": {
                "whenDeleted": VolumeRetentionPolicy::Retain.name(),
                "whenScaled": VolumeRetentionPolicy::Retain.name(),
            },
            "template": template,
            "volumeClaimTemplates": [claim(cluster, claims)],
        },
    });
    DesiredKubeObject::new(KubeObjectKind::StatefulSet, name, Some(body))
}

fn claim(cluster: &RaftCluster, claims: &ClaimTemplate) -> Value {
    let mut spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": claims.size}},
        "volumeMode": "Filesystem",
    });
    if let Some(class) = &claims.class {
        spec["storageClassName"] = json!(class);
    }
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": VOLUME, "labels": selector(cluster, KubeAppComponent::Node)},
        "spec": spec,
    })
}

#[cfg(test)]
mod tests {
    use super::super::pod;
    use super::super::tests::{cluster, images};
    use super::*;

    #[test]
    fn the_stateful_set_neither_restarts_pods_nor_deletes_volumes() {
        let cluster = cluster(
            "replicas: 5\nstorage: {size: 2Gi, retention: {whenDeleted: Delete, whenScaled: Delete}}",
        );
        let template = pod::template(&cluster, &images());
        let claims = ClaimTemplate {
            size: "1Gi".into(),
            class: None,
        };
        let body = build(&cluster, &template, 5, &claims).body.unwrap();
        let spec = &body["spec"];
        assert_eq!(spec["replicas"], 5);
        assert_eq!(spec["updateStrategy"]["type"], "OnDelete");
        assert_eq!(spec["podManagementPolicy"], "Parallel");
        assert_eq!(spec["serviceName"], "demo-peers");
        let policy = &spec["persistentVolumeClaimRetentionPolicy"];
        assert_eq!(
            (&policy["whenDeleted"], &policy["whenScaled"]),
            (&json!("Retain"), &json!("Retain")),
            "the retention of the spec does not apply to the StatefulSet"
        );
        let claim = &spec["volumeClaimTemplates"][0];
        assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "1Gi");
        assert_eq!(claim["spec"].get("storageClassName"), None);
    }
}
