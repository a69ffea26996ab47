//! The PodDisruptionBudget, which allows the eviction of one pod at a time.

use kube::ResourceExt as _;
use serde_json::json;

use super::meta::{KubeAppComponent, metadata, selector};
use super::{DesiredKubeObject, KubeObjectKind};
use crate::crd::RaftCluster;

/// An unready pod may be evicted only while all others are ready, so that one broken pod does not block a drain. An unready pod may
/// still vote: all pods are unready during an election. `AlwaysAllow` would let drains evict a majority at that moment. If more pods are
/// unready, a drain has to wait for their repair.
///
/// A template that does not start needs no exception: the operator knows the voters, and deletes outdated unready pods while the others
/// have a quorum.
const UNHEALTHY_POD_EVICTION_POLICY: &str = "IfHealthyBudget";

/// A budget has the name of its cluster.
pub fn name(cluster: &RaftCluster) -> String {
    cluster.name_any()
}

/// PodDisruptionBudget `demo`. A single replica has none: its Kubernetes node could never be drained.
pub fn build(cluster: &RaftCluster) -> DesiredKubeObject {
    let name = name(cluster);
    let wanted = cluster.spec.pod_disruption_budget.enabled && cluster.spec.replicas > 1;
    let body = wanted.then(|| {
        json!({
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": metadata(cluster, KubeAppComponent::Node, &name),
            "spec": {
                "maxUnavailable": 1,
                "selector": {"matchLabels": selector(cluster, KubeAppComponent::Node)},
                "unhealthyPodEvictionPolicy": UNHEALTHY_POD_EVICTION_POLICY,
            },
        })
    });
    DesiredKubeObject::new(KubeObjectKind::PodDisruptionBudget, name, body)
}

#[cfg(test)]
mod tests {
    use super::super::tests::cluster;
    use super::*;

    #[test]
    fn a_single_replica_has_none() {
        for (spec, expected) in [
            ("replicas: 3", true),
            ("replicas: 1", false),
            ("replicas: 5\npodDisruptionBudget: {enabled: false}", false),
        ] {
            assert_eq!(build(&cluster(spec)).body.is_some(), expected, "{spec}");
        }
    }

    #[test]
    fn an_unready_pod_may_be_evicted_only_while_all_others_are_ready() {
        let body = build(&cluster("replicas: 5")).body.unwrap();
        assert_eq!(body["spec"]["maxUnavailable"], 1);
        assert_eq!(body["spec"]["unhealthyPodEvictionPolicy"], "IfHealthyBudget");
    }
}
