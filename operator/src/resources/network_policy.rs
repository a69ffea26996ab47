//! The NetworkPolicy of a cluster's pods.

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::access::anonymous;
use super::meta::{KubeAppComponent, MANAGER, metadata, selector};
use super::names::{CLIENT_PORT, NODE_HTTP_PORT, PEER_PORT, REPLICATOR_HTTP_PORT, REPLICATOR_PORT};
use super::{DesiredKubeObject, KubeObjectKind};
use crate::crd::RaftCluster;
use crate::crd::spec::ServiceType;

/// The label with a namespace's name, which Kubernetes sets and protects.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// NetworkPolicy `demo`: only the cluster's own pods and the operator may connect to the peer port. The ports for clients are open, unless
/// access rules admit `ServiceAccounts` only: then pods of other namespaces need no connection. Ports for health and metrics are open. An
/// operator that runs outside of Kubernetes has no namespace, and no policy can admit it.
pub fn build(cluster: &RaftCluster, operator_namespace: Option<&str>) -> DesiredKubeObject {
    let name = cluster.name_any();
    let pods = selector(cluster, KubeAppComponent::Node);
    let mut peers = vec![json!({"podSelector": {"matchLabels": pods}})];
    peers.extend(operator_namespace.map(operator));
    if cluster.spec.archive.is_some() {
        // Nodes serve snapshots at the port for peers.
        peers.push(json!({"podSelector": {"matchLabels": selector(cluster, KubeAppComponent::Archive)}}));
    }
    let mut ingress = match client_namespaces(cluster) {
        None => vec![
            json!({"ports": ports(&[CLIENT_PORT, REPLICATOR_PORT, NODE_HTTP_PORT, REPLICATOR_HTTP_PORT])}),
        ],
        Some(namespaces) => {
            let own = [KubeAppComponent::Client, KubeAppComponent::Console];
            let mut clients = peers.clone();
            clients.extend(
                own.map(|component| json!({"podSelector": {"matchLabels": selector(cluster, component)}})),
            );
            clients.extend(
                namespaces.into_iter().map(
                    |namespace| json!({"namespaceSelector": {"matchLabels": {NAMESPACE_NAME: namespace}}}),
                ),
            );
            vec![
                json!({"ports": ports(&[NODE_HTTP_PORT, REPLICATOR_HTTP_PORT])}),
                json!({"ports": ports(&[CLIENT_PORT, REPLICATOR_PORT]), "from": clients}),
            ]
        }
    };
    ingress.push(json!({"ports": ports(&[PEER_PORT]), "from": peers}));
    let body = cluster.spec.network_policy.enabled.then(|| {
        json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": metadata(cluster, KubeAppComponent::Node, &name),
            "spec": {
                "podSelector": {"matchLabels": pods},
                "policyTypes": ["Ingress"],
                "ingress": ingress,
            },
        })
    });
    DesiredKubeObject::new(KubeObjectKind::NetworkPolicy, name, body)
}

fn ports(numbers: &[u16]) -> Vec<Value> {
    let port = |port: &u16| json!({"port": port, "protocol": "TCP"});
    numbers.iter().map(port).collect()
}

/// The namespaces of all clients, if access rules name them: clients with certificates, and those behind a load balancer, may be anywhere.
fn client_namespaces(cluster: &RaftCluster) -> Option<BTreeSet<&str>> {
    let access = cluster
        .spec
        .access
        .as_ref()
        .filter(|access| !access.rules.is_empty() || !access.prefix_rules.is_empty())?;
    if !anonymous(cluster).is_empty() || cluster.spec.service.kind != ServiceType::ClusterIP {
        return None;
    }
    let limited = access.prefix_rules.iter().map(|rule| &rule.who);
    let clients = access.rules.iter().map(|rule| &rule.who).chain(limited);
    clients
        .map(|who| Some(who.service_account.as_deref()?.split_once('/')?.0))
        .collect()
}

/// Whether pods of a namespace can connect to the ports for clients.
pub fn admits(cluster: &RaftCluster, namespace: &str) -> bool {
    !cluster.spec.network_policy.enabled
        || client_namespaces(cluster).is_none_or(|all| all.contains(namespace))
}

/// The namespace is required: pods of other namespaces may have the same label.
fn operator(namespace: &str) -> Value {
    json!({
        "namespaceSelector": {"matchLabels": {NAMESPACE_NAME: namespace}},
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": MANAGER}},
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::cluster;
    use super::*;

    #[test]
    fn only_peers_and_the_operator_may_connect_to_the_peer_port() {
        let cluster = cluster("networkPolicy: {enabled: true}");
        for (namespace, operators) in [(Some("raft-system"), 1), (None, 0)] {
            let body = build(&cluster, namespace).body.unwrap();
            let rule = &body["spec"]["ingress"][1];
            assert_eq!(rule["ports"], json!([{"port": 5002, "protocol": "TCP"}]));
            let from = rule["from"].as_array().unwrap();
            assert_eq!(
                from[0]["podSelector"]["matchLabels"]["app.kubernetes.io/instance"],
                "demo"
            );
            let others = &from[1..];
            assert_eq!(others.len(), operators);
            for operator in others {
                let labels = &operator["namespaceSelector"]["matchLabels"];
                assert_eq!(labels["kubernetes.io/metadata.name"], "raft-system");
                let labels = &operator["podSelector"]["matchLabels"];
                assert_eq!(labels["app.kubernetes.io/name"], "raft-operator");
            }
        }
    }
    #[test]
    fn clients_are_limited_to_the_namespaces_of_access_rules() {
        let rule = |who: &str| format!("{{who: {{{who}}}, may: [read]}}");
        let shop = rule("serviceAccount: shop/a");
        let bank = rule("serviceAccount: bank/b");
        let by_name = rule("commonName: ops");
        let limited = "{who: {serviceAccount: acme/a}, may: [read], prefixes: [acme/]}";
        for (spec, expected) in [
            ("replicas: 3".to_owned(), None),
            (
                format!("access: {{anonymous: [], rules: [{shop}, {bank}]}}"),
                Some(&["bank", "shop"][..]),
            ),
            (
                format!("tls: {{clients: Require}}\naccess: {{rules: [{shop}]}}"),
                Some(&["shop"]),
            ),
            (
                format!("access: {{anonymous: [], rules: [{shop}], prefixRules: [{limited}]}}"),
                Some(&["acme", "shop"]),
            ),
            (format!("access: {{rules: [{shop}]}}"), None),
            (format!("access: {{anonymous: [read], rules: [{shop}]}}"), None),
            (
                format!("access: {{anonymous: [], rules: [{shop}, {by_name}]}}"),
                None,
            ),
            (
                format!("access: {{anonymous: [], rules: [{shop}]}}\nservice: {{type: LoadBalancer}}"),
                None,
            ),
            ("access: {anonymous: [], rules: []}".to_owned(), None),
        ] {
            let cluster = cluster(&format!("networkPolicy: {{enabled: true}}\n{spec}"));
            let body = build(&cluster, None).body.unwrap();
            let rules = body["spec"]["ingress"].as_array().unwrap();
            let mut rules = rules.iter();
            let clients = rules
                .find(|rule| rule["ports"].to_string().contains("5001"))
                .unwrap();
            let from = clients.get("from").map(|from| from.as_array().unwrap());
            let namespaces = from.map(|from| {
                let names = from.iter().filter_map(|from| {
                    from.pointer("/namespaceSelector/matchLabels/kubernetes.io~1metadata.name")?
                        .as_str()
                });
                names.collect::<Vec<_>>()
            });
            assert_eq!(namespaces.as_deref(), expected, "{spec}");
        }
    }
}
