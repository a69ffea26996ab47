//! Resource requests and limits.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Resource requests and limits of the containers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResourcesSpec {
    /// CPU and memory of the container of the Raft node.
    #[serde(default)]
    pub node: ComputeResources,
    /// CPU and memory of the container of the replicator.
    #[serde(default)]
    pub replicator: ComputeResources,
    /// Resources of the archiver. By default it has a memory limit, and a CPU limit if the node has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ComputeResources")]
    pub archive: Option<ComputeResources>,
    /// Resources of the console, with defaults as for the archiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ComputeResources")]
    pub console: Option<ComputeResources>,
    /// Resources of the test client, with defaults as for the archiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ComputeResources")]
    pub test_client: Option<ComputeResources>,
    /// Resources of the container that restores bootstrap.archive. The default is those of the node, if that has limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ComputeResources")]
    pub restore: Option<ComputeResources>,
}

/// Resource requests and limits of a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ComputeResources {
    /// The maximum, such as {cpu: 500m, memory: 256Mi}.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, Quantity>,
    /// The reserved amount, such as {cpu: 500m, memory: 256Mi}. The default is the limit, or else a small amount, so that no pod has the
    /// lowest quality of service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub requests: BTreeMap<String, Quantity>,
}

impl ComputeResources {
    /// Adds requests for resources that have neither a request nor a limit. Kubernetes sets a missing request to the limit.
    #[must_use]
    pub fn or_request(&self, defaults: &[(&str, &str)]) -> Self {
        let mut resources = self.clone();
        for (name, quantity) in defaults {
            if !self.limits.contains_key(*name) {
                let request = resources.requests.entry((*name).to_owned());
                request.or_insert_with(|| Quantity((*quantity).to_owned()));
            }
        }
        resources
    }
}
