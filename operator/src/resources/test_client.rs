//! The Deployment of the test client.

use kube::ResourceExt as _;
use serde_json::json;

use super::client_pod::ClientPodWorkload;
use super::container::variable;
use super::meta::KubeAppComponent;
use super::requests::DefaultResources;
use super::{DesiredKubeObject, KubeObjectKind, access, names};
use crate::crd::RaftCluster;
use crate::crd::status::ClusterImages;

const RESOURCES: DefaultResources = DefaultResources {
    memory_request: "16Mi",
    memory_limit: "64Mi",
    cpu_limit: "100m",
};

/// Deployment `demo-client`: one pod with `raftctl client`.
pub fn build(cluster: &RaftCluster, images: &ClusterImages) -> DesiredKubeObject {
    let name = names::client(&cluster.name_any());
    if !cluster.spec.test_client.enabled {
        return DesiredKubeObject::new(KubeObjectKind::Deployment, name, None);
    }
    let client = ClientPodWorkload {
        component: KubeAppComponent::Client,
        name,
        account: cluster.name_any(),
        has_token: access::test_client_needs_token(cluster),
        volumes: Vec::new(),
        variables: Vec::new(),
        container: json!({
            "name": "client",
            "args": ["client"],
            "env": [variable("RAFTCTL_INTERVAL", cluster.spec.test_client.interval.as_str())],
            "resources": RESOURCES.resolve(cluster.spec.resources.test_client.as_ref(), cluster),
        }),
    };
    client.deployment(cluster, images)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{cluster, images};
    use super::*;

    #[test]
    fn the_client_has_the_addresses_of_all_pods() {
        let cluster = cluster("replicas: 3\ntestClient: {enabled: true, interval: 1s}");
        let body = build(&cluster, &images()).body.unwrap();
        assert_eq!(body["spec"]["strategy"]["type"], "Recreate");
        let container = &body["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(container["name"], "client");
        assert_eq!(
            container["env"][1]["value"],
            "demo-0.demo-peers.shop.svc:5001,demo-1.demo-peers.shop.svc:5001,demo-2.demo-peers.shop.svc:5001"
        );
        assert_eq!(container["env"][2]["value"], "1s");
    }

    #[test]
    fn the_client_has_a_token_if_access_rules_need_it() {
        for (spec, has_token) in [
            ("testClient: {enabled: true}", false),
            ("testClient: {enabled: true}\ntls: {clients: Require}", true),
        ] {
            let body = build(&cluster(spec), &images()).body.unwrap();
            let pod = &body["spec"]["template"]["spec"];
            let token = pod.pointer("/volumes/0/projected/sources/0/serviceAccountToken/audience");
            assert_eq!(token, has_token.then_some(&json!("raftlog.io/shop/demo")));
            let variables = pod["containers"][0]["env"].as_array().unwrap();
            let mut names = variables.iter().map(|variable| &variable["name"]);
            assert_eq!(names.any(|name| name == "RAFTCTL_TOKEN_FILE"), has_token);
        }
    }

    #[test]
    fn the_client_has_the_scheduling_fields_of_nodes() {
        let cluster = cluster(
            "testClient: {enabled: true}\nnodeSelector: {disk: ssd}\npriorityClassName: high\n\
             tolerations: [{key: x, operator: Exists}]",
        );
        let body = build(&cluster, &images()).body.unwrap();
        let spec = &body["spec"]["template"]["spec"];
        assert_eq!(spec["nodeSelector"]["disk"], "ssd");
        assert_eq!(spec["priorityClassName"], "high");
        assert_eq!(spec["tolerations"][0]["key"], "x");
    }
}
