//! CPU and memory that containers request if `spec.resources` does not say. Pods without requests are the first that a Kubernetes node
//! without memory ends, and a namespace with a quota refuses them.

/// Resources with their amounts.
pub(super) type Requests = &'static [(&'static str, &'static str)];

/// Those of a node: enough for an idle cluster, so that a small Kubernetes node has room for all pods.
pub(super) const NODE: Requests = &[("cpu", "20m"), ("memory", "32Mi")];
/// Those of a replicator, and of a state machine.
pub(super) const OTHERS: Requests = &[("cpu", "10m"), ("memory", "32Mi")];
/// Those of all containers in clusters that the first release created.
pub(super) const NONE: Requests = &[];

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
