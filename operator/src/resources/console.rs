//! The web UI of a cluster: ServiceAccount, Deployment and Service `demo-console`.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::client_pod::ClientPodWorkload;
use super::container::variable;
use super::meta::{KubeAppComponent, metadata, selector};
use super::names::{self, CONSOLE_PORT};
use super::requests::DefaultResources;
use super::{DesiredKubeObject, KubeObjectKind, access, service_account, tls};
use crate::crd::RaftCluster;
use crate::crd::access::PermissionSpec;
use crate::crd::status::ClusterImages;

const RESOURCES: DefaultResources = DefaultResources {
    memory_request: "16Mi",
    memory_limit: "128Mi",
    cpu_limit: "200m",
};
/// The directory of the file [`tls::CONSOLE_REJECTION`].
const DIRECTORY: &str = "/etc/raftlog/console";

/// The web UI has a ServiceAccount of its own without permissions, because all visitors read it with the permissions of that account.
pub fn all(cluster: &RaftCluster, images: &ClusterImages) -> [DesiredKubeObject; 3] {
    let name = names::console(&cluster.name_any());
    let kinds = [
        KubeObjectKind::ServiceAccount,
        KubeObjectKind::Service,
        KubeObjectKind::Deployment,
    ];
    if !cluster.spec.console.enabled {
        return kinds.map(|kind| DesiredKubeObject::new(kind, name.clone(), None));
    }
    [
        service_account::for_component(cluster, KubeAppComponent::Console, &name),
        service(cluster, &name),
        deployment(cluster, images, name),
    ]
}

fn service(cluster: &RaftCluster, name: &str) -> DesiredKubeObject {
    let body = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(cluster, KubeAppComponent::Console, name),
        "spec": {
            "type": "ClusterIP",
            "selector": selector(cluster, KubeAppComponent::Console),
            "ports": [{"name": "http", "port": CONSOLE_PORT, "targetPort": CONSOLE_PORT, "protocol": "TCP"}],
        },
    });
    DesiredKubeObject::new(KubeObjectKind::Service, name.to_owned(), Some(body))
}

fn deployment(cluster: &RaftCluster, images: &ClusterImages, name: String) -> DesiredKubeObject {
    // The probe names localhost, because the web UI rejects requests for other hosts so that web pages of other sites cannot read it.
    let probe = json!({
        "httpGet": {"path": "/", "port": CONSOLE_PORT, "httpHeaders": [{"name": "Host", "value": "localhost"}]},
        "timeoutSeconds": 5,
    });
    let client = ClientPodWorkload {
        component: KubeAppComponent::Console,
        account: name.clone(),
        has_token: access::needs_token(cluster, &[PermissionSpec::Read]),
        volumes: rejection(cluster).into_iter().collect(),
        variables: Vec::new(),
        container: json!({
            "name": "console",
            "args": ["ui"],
            "env": [
                variable("RAFTCTL_UI_HOSTS", &hosts(cluster, &name)),
                variable("RAFTCTL_UI_LISTEN", &format!("[::]:{CONSOLE_PORT}")),
                variable("RAFTCTL_UI_NAME", &format!("{}/{}", cluster.namespace().unwrap_or_default(), cluster.name_any())),
                variable("RAFTCTL_UI_REFUSAL_FILE", &format!("{DIRECTORY}/{}", tls::CONSOLE_REJECTION)),
            ],
            "ports": [{"name": "http", "containerPort": CONSOLE_PORT, "protocol": "TCP"}],
            "readinessProbe": probe,
            "resources": RESOURCES.resolve(cluster.spec.resources.console.as_ref(), cluster),
        }),
        name,
    };
    client.deployment(cluster, images)
}

/// The volume with a file that says whether the web UI may read operations. If not, it does not try, which would fill the audit log.
fn rejection(cluster: &RaftCluster) -> Option<(Value, Value)> {
    const VOLUME: &str = "raftlog-console";
    let item = json!({"key": tls::CONSOLE_REJECTION, "path": tls::CONSOLE_REJECTION});
    let source = json!({"name": names::access(&cluster.name_any()), "optional": true, "items": [item]});
    let mount = json!({"name": VOLUME, "mountPath": DIRECTORY, "readOnly": true});
    tls::is_wanted(cluster).then(|| (json!({"name": VOLUME, "configMap": source}), mount))
}

/// The names of the Service, from the shortest to the longest, and those of the spec.
fn hosts(cluster: &RaftCluster, name: &str) -> String {
    let namespace = cluster.namespace().unwrap_or_default();
    let mut hosts = vec![
        name.to_owned(),
        format!("{name}.{namespace}"),
        format!("{name}.{namespace}.svc"),
        format!("{name}.{namespace}.svc.cluster.local"),
    ];
    hosts.extend(cluster.spec.console.hosts.iter().cloned());
    hosts.join(",")
}

#[cfg(test)]
mod tests {
    use super::super::tests::{cluster, images};
    use super::*;

    #[test]
    fn the_page_is_served_under_the_names_of_its_service_and_of_the_spec() {
        let cluster = cluster("console: {enabled: true, hosts: [raft.example.org]}");
        let [account, service, deployment] = all(&cluster, &images()).map(|resource| resource.body.unwrap());
        assert_eq!(account["metadata"]["name"], "demo-console");
        assert_eq!(service["spec"]["ports"][0]["port"], 8080);
        let pod = &deployment["spec"]["template"];
        assert_eq!(service["spec"]["selector"], pod["metadata"]["labels"]);
        let container = &pod["spec"]["containers"][0];
        let variables = container["env"].as_array().unwrap();
        let hosts = variables
            .iter()
            .find(|variable| variable["name"] == "RAFTCTL_UI_HOSTS");
        assert_eq!(
            hosts.unwrap()["value"],
            "demo-console,demo-console.shop,demo-console.shop.svc,demo-console.shop.svc.cluster.local,raft.example.org"
        );
        assert_eq!(pod["spec"].get("volumes"), None, "no token without access rules");
    }

    #[test]
    fn the_page_has_a_token_of_its_own_account_with_access_rules() {
        let cluster = cluster("console: {enabled: true}\ntls: {clients: Require}");
        let [_, _, deployment] = all(&cluster, &images());
        let pod: &Value = &deployment.body.unwrap()["spec"]["template"]["spec"];
        assert_eq!(pod["serviceAccountName"], "demo-console");
        let audience = pod.pointer("/volumes/0/projected/sources/0/serviceAccountToken/audience");
        assert_eq!(audience, Some(&json!("raftlog.io/shop/demo")));
    }
}
