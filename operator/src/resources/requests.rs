//! CPU and memory that containers request if `spec.resources` does not say. Pods without requests are the first that a Kubernetes node
//! without memory ends, and a namespace with a quota rejects them.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::crd::RaftCluster;
use crate::crd::resources::ComputeResources;
use crate::quantity::cores;

/// Resources with their amounts.
pub(super) type ResourceRequests = &'static [(&'static str, &'static str)];

/// The requests of a node. They are enough for an idle cluster, so that a small Kubernetes node has capacity for all pods.
pub(super) const NODE: ResourceRequests = &[("cpu", "20m"), ("memory", "32Mi")];
/// The requests of a replicator, and of a state machine.
pub(super) const OTHERS: ResourceRequests = &[("cpu", "10m"), ("memory", "32Mi")];
/// The requests of all containers in clusters that the first release created.
pub(super) const NONE: ResourceRequests = &[];

/// The default resources of a workload next to the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct DefaultResources {
    pub(super) memory_request: &'static str,
    pub(super) memory_limit: &'static str,
    pub(super) cpu_limit: &'static str,
}

impl DefaultResources {
    /// The resources that the spec gives, or else these defaults. If nodes have a CPU limit, the defaults have one too, because a quota of
    /// limits needs one in every container. It is never above the limit of nodes, which a `LimitRange` is known to accept.
    pub(super) fn resolve(self, given: Option<&ComputeResources>, cluster: &RaftCluster) -> ComputeResources {
        let requests = [("cpu", "10m"), ("memory", self.memory_request)];
        if let Some(given) = given {
            return given.or_request(&requests);
        }
        let mut resources = ComputeResources::default().or_request(&requests);
        let mut limit =
            |name: &str, amount: &str| resources.limits.insert(name.into(), Quantity(amount.into()));
        limit("memory", self.memory_limit);
        if let Some(Quantity(of_node)) = cluster.spec.resources.node.limits.get("cpu") {
            let is_lower = cores(of_node) < cores(self.cpu_limit);
            limit("cpu", if is_lower { of_node } else { self.cpu_limit });
        }
        resources
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::pod::template;
    use super::super::tests::{cluster, images};

    #[test]
    fn every_container_requests_processor_and_memory() {
        let spec = "resources: {node: {limits: {memory: 1Gi}, requests: {cpu: 2}}, replicator: {requests: {memory: 8Mi}}}\n\
                    replicator: {executor: {stateMachine: {image: kv}}}";
        let template = template(&cluster(spec), &images());
        let containers = template["spec"]["containers"].as_array().unwrap();
        let resources: Vec<&Value> = containers
            .iter()
            .map(|container| &container["resources"])
            .collect();
        assert_eq!(
            json!(resources),
            json!([
                {"limits": {"memory": "1Gi"}, "requests": {"cpu": "2"}},
                {"requests": {"cpu": "10m", "memory": "8Mi"}},
                {"requests": {"cpu": "10m", "memory": "32Mi"}},
            ])
        );
    }
}
