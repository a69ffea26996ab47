//! The scheduling fields of all pods: those of nodes, of a cluster's own clients, and of the workers of a RaftConsumer.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, Toleration};
use serde_json::{Map, Value, json};

use crate::crd::RaftCluster;

/// The settings that decide where a pod runs.
#[derive(Debug)]
pub(super) struct PodPlacement<'a> {
    pub(super) affinity: Option<&'a Affinity>,
    pub(super) tolerations: &'a [Toleration],
    pub(super) node_selector: &'a BTreeMap<String, String>,
    pub(super) priority_class_name: Option<&'a str>,
}

impl<'a> PodPlacement<'a> {
    pub(super) fn of_nodes(cluster: &'a RaftCluster) -> Self {
        let spec = &cluster.spec;
        Self {
            affinity: spec.affinity.as_ref(),
            tolerations: &spec.tolerations,
            node_selector: &spec.node_selector,
            priority_class_name: spec.priority_class_name.as_deref(),
        }
    }

    /// Affinity may separate pods of nodes from each other, so it does not apply to the cluster's clients.
    pub(super) fn of_clients(cluster: &'a RaftCluster) -> Self {
        Self {
            affinity: None,
            ..Self::of_nodes(cluster)
        }
    }

    /// The fields of a pod's spec, for the settings that are given.
    pub(super) fn fields(&self) -> Map<String, Value> {
        let mut fields = Map::new();
        let mut put = |key: &str, value: Value| fields.insert(key.to_owned(), value);
        if let Some(affinity) = self.affinity {
            put("affinity", json!(affinity));
        }
        if !self.tolerations.is_empty() {
            put("tolerations", json!(self.tolerations));
        }
        if !self.node_selector.is_empty() {
            put("nodeSelector", json!(self.node_selector));
        }
        if let Some(class) = self.priority_class_name {
            put("priorityClassName", json!(class));
        }
        fields
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::cluster;
    use super::*;

    #[test]
    fn only_given_fields_are_present() {
        for (spec, expected) in [
            ("replicas: 3", json!({})),
            (
                "tolerations: [{key: x, operator: Exists}]\nnodeSelector: {disk: ssd}\npriorityClassName: high",
                json!({
                    "tolerations": [{"key": "x", "operator": "Exists"}],
                    "nodeSelector": {"disk": "ssd"},
                    "priorityClassName": "high",
                }),
            ),
        ] {
            let fields = PodPlacement::of_nodes(&cluster(spec)).fields();
            assert_eq!(Value::Object(fields), expected, "{spec}");
        }
    }
}
