//! The variables of a node that configure its HTTP API. Nodes without that API ignore them.

use kube::ResourceExt as _;
use serde_json::Value;

use super::container::variable;
use super::names;
use crate::crd::RaftCluster;

/// The variables of a node. The allowed hosts list only the names `SERVICE.NAMESPACE` and the hosts of the spec. Nodes accept the other
/// names of Services by themselves, because those have no dot, or end in `.svc` or `.local`.
pub(super) fn variables(cluster: &RaftCluster) -> Vec<Value> {
    let spec = cluster.spec.http_api.clone().unwrap_or_default();
    if spec.enabled == Some(false) {
        return vec![variable("RAFT_HTTP_API", "false")];
    }
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let services = [names::leader(&name), names::peers(&name), name];
    let hosts: Vec<String> = services
        .iter()
        .map(|service| format!("{service}.{namespace}"))
        .chain(spec.hosts)
        .collect();
    let mut variables = vec![variable("RAFT_HTTP_API_HOSTS", &hosts.join(","))];
    if !spec.cors_origins.is_empty() {
        variables.push(variable("RAFT_CORS_ORIGINS", &spec.cors_origins.join(",")));
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::super::tests::cluster;
    use super::*;

    #[test]
    fn the_names_of_the_services_are_added_unless_the_api_is_off() {
        let open = cluster("httpApi: {hosts: [a.example], corsOrigins: ['https://b', 'http://c:81']}");
        let hosts =
            "demo-leader.NS,demo-peers.NS,demo.NS,a.example".replace("NS", &open.namespace().unwrap());
        let origins = variable("RAFT_CORS_ORIGINS", "https://b,http://c:81");
        assert_eq!(
            variables(&open),
            [variable("RAFT_HTTP_API_HOSTS", &hosts), origins]
        );
        let off = cluster("httpApi: {enabled: false, hosts: [a.example]}");
        assert_eq!(variables(&off), [variable("RAFT_HTTP_API", "false")]);
    }
}
