//! Reads and adjusts the home in manifests: the namespace and the name of the RaftCluster or RaftConsumer that they were made for. A backup
//! tool copies manifests into another namespace unchanged, and their pods may start before any operator sees them.

use kube::ResourceExt as _;
use raftlog_net::home::NamespacedRaftClusterName;
use serde_json::{Value, json};

use super::{DesiredKubeObject, KubeObjectKind};

/// The variable with the namespace in which a pod runs.
pub const NAMESPACE: &str = "NAMESPACE_OF_POD";
/// The variables by which raftctl finds its cluster.
const ADDRESSES: [&str; 2] = ["RAFTCTL_ENDPOINTS", "RAFTCTL_REPLICATORS"];

/// The namespace and the name of a RaftCluster or RaftConsumer.
pub fn of(owner: &impl kube::Resource) -> NamespacedRaftClusterName {
    NamespacedRaftClusterName::new(&owner.namespace().unwrap_or_default(), &owner.name_any())
}

/// The RaftCluster that a template of members was made for.
pub fn of_template(template: &Value) -> Option<NamespacedRaftClusterName> {
    let containers = template.pointer("/spec/containers")?.as_array()?;
    let node = containers.iter().find(|container| container["name"] == "node")?;
    let mut variables = node["env"].as_array()?.iter();
    let advertise = variables.find(|variable| variable["name"] == "RAFT_ADVERTISE")?;
    let [_, service, namespace, _] = advertise["value"].as_str()?.split('.').collect::<Vec<_>>()[..] else {
        return None;
    };
    Some(NamespacedRaftClusterName::new(
        namespace,
        service.strip_suffix("-peers")?,
    ))
}

/// Makes the addresses of a Deployment's own namespace follow its pods, so that a copy of them does not reach the original cluster.
pub fn follow_pods(deployment: &mut Value) {
    let namespace = deployment["metadata"]["namespace"].as_str().unwrap_or_default();
    let fixed = format!(".{namespace}.svc:");
    let variables = deployment.pointer_mut("/spec/template/spec/containers/0/env");
    let Some(variables) = variables.and_then(Value::as_array_mut) else {
        return;
    };
    variables.retain(|variable| variable["name"] != NAMESPACE);
    for variable in &mut *variables {
        if ADDRESSES.iter().any(|name| variable["name"] == *name)
            && let Some(Value::String(addresses)) = variable.get_mut("value")
        {
            *addresses = addresses.replace(&fixed, &format!(".$({NAMESPACE}).svc:"));
        }
    }
    // A variable can only refer to earlier ones.
    let own = json!({"name": NAMESPACE, "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}});
    variables.insert(0, own);
}

/// Leaves a StatefulSet or Deployment without pods. It then also adopts and deletes copied pods, which have no owner.
pub fn stop(resource: &mut DesiredKubeObject) {
    if let (KubeObjectKind::StatefulSet | KubeObjectKind::Deployment, Some(body)) =
        (resource.kind, &mut resource.body)
    {
        body["spec"]["replicas"] = json!(0);
    }
}
