//! A pod that runs raftctl, like a user's pod: with addresses that only the DNS of the cluster knows.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::command::root;
use crate::installation::OperatorInstallation;
use crate::raft_cluster::RaftClusterHandle;
use crate::wait::eventually;

/// The name of the pod and of its container.
const NAME: &str = "toolbox";

/// The pod, which is removed with its namespace.
#[derive(Debug)]
pub struct ToolboxPod<'a> {
    installed: &'a OperatorInstallation,
}

impl<'a> ToolboxPod<'a> {
    /// Starts the pod, on a certain Kubernetes node if `machine` is given, and waits until it is ready. It has no identity, so it
    /// needs a cluster with an [`open_spec`](crate::raft_cluster::open_spec).
    ///
    /// # Panics
    /// When it does not start.
    pub fn new(installed: &'a OperatorInstallation, machine: Option<&str>) -> Self {
        Self::start(
            installed,
            &pod(NAME, &installed.images().node, machine, &["--id", "9"]),
        )
    }

    /// Starts the pod with a token for a cluster. All its connections use TLS.
    ///
    /// # Panics
    /// When it does not start.
    pub fn with_token(installed: &'a OperatorInstallation, cluster: &str) -> Self {
        let pod = pod(NAME, &installed.images().node, None, &["--id", "9"]);
        Self::start(installed, &with_access(pod, installed.namespace(), cluster))
    }

    fn start(installed: &'a OperatorInstallation, pod: &Value) -> Self {
        installed.apply(pod).unwrap_or_else(|why| panic!("{why}"));
        installed.kubectl(&["wait", "pod/toolbox", "--for=condition=Ready", "--timeout=2m"]);
        Self { installed }
    }

    /// The installation that it belongs to.
    pub fn installation(&self) -> &'a OperatorInstallation {
        self.installed
    }

    /// Prepares a command that runs raftctl in the pod.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        let namespace = self.installed.namespace();
        command.args(["--namespace", namespace, "exec", NAME, "--", "/raftctl"]);
        command.args(arguments).current_dir(root()).stdin(Stdio::null());
        command
    }

    /// Runs raftctl in the pod, and returns its output.
    pub fn raftctl(&self, arguments: &[&str]) -> Result<String, String> {
        let run = ["exec", NAME, "--", "/raftctl"];
        self.installed.try_kubectl(&[&run, arguments].concat())
    }

    /// Returns the pod of the leader, according to the first `nodes` nodes.
    pub fn leader(&self, cluster: &RaftClusterHandle<'_>, nodes: u32) -> Result<String, String> {
        let endpoints = cluster.endpoints(nodes);
        let text = self.raftctl(&["--endpoints", &endpoints, "--output", "json", "status"])?;
        let status: Value = serde_json::from_str(&text).map_err(|error| format!("{text}: {error}"))?;
        let nodes = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
        let leaders = nodes.iter().filter(|node| node["role"] == "leader");
        let latest = leaders.max_by_key(|node| node["term"].as_u64());
        let node = latest
            .and_then(|node| node["node"].as_u64())
            .and_then(|node| u32::try_from(node).ok());
        node.map(|node| cluster.pod(node))
            .ok_or_else(|| "there is no leader".to_owned())
    }

    /// Returns the operations of a node's replicator, with their indexes.
    pub fn stored_operations(&self, cluster: &RaftClusterHandle<'_>, node: u32) -> Vec<(u64, String)> {
        let pod = cluster.pod(node);
        let name = cluster.name();
        let address = format!("{pod}.{name}-peers:6001");
        let watch = ["--replicators", &address, "--output", "json", "watch"];
        let lines = eventually(&format!("the operations of {pod}"), || self.raftctl(&watch));
        lines.lines().map(operation).collect()
    }

    /// Waits until the first `nodes` replicas have the same operations.
    pub fn until_verified(&self, cluster: &RaftClusterHandle<'_>, nodes: u32) {
        let endpoints = cluster.endpoints(nodes);
        let replicators = cluster.replicators(nodes);
        let flags = ["--endpoints", &endpoints, "--replicators", &replicators];
        eventually("raftctl verify", || {
            self.raftctl(&[&flags[..], &["verify"]].concat())
        });
    }
}

fn operation(line: &str) -> (u64, String) {
    let value: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("'{line}': {error}"));
    let index = value["index"].as_u64();
    let operation = value["operation"].as_str();
    (
        index.unwrap_or_else(|| panic!("no index in '{line}'")),
        operation.unwrap_or_default().to_owned(),
    )
}

/// Gives a pod a token for a cluster, and its CA. raftctl uses them by default.
///
/// # Panics
/// When the pod was not made by [`pod`].
pub fn with_access(mut pod: Value, namespace: &str, cluster: &str) -> Value {
    let token = json!({"path": "token", "audience": format!("raftlog.io/{namespace}/{cluster}")});
    let sources = json!([{"serviceAccountToken": token}, {"configMap": {"name": format!("{cluster}-ca")}}]);
    let variable = |name: &str, file: &str| json!({"name": name, "value": format!("/access/{file}")});
    pod["spec"]["containers"][0]["env"] = json!([
        variable("RAFTCTL_CACERT", "ca.crt"),
        variable("RAFTCTL_TOKEN_FILE", "token"),
    ]);
    for (list, item) in [
        (
            "/spec/volumes",
            json!({"name": "access", "projected": {"sources": sources}}),
        ),
        (
            "/spec/containers/0/volumeMounts",
            json!({"name": "access", "mountPath": "/access"}),
        ),
    ] {
        let list = pod.pointer_mut(list).and_then(Value::as_array_mut);
        list.expect("the pod has the list").push(item);
    }
    pod
}

/// A pod with only a node. The toolbox uses it because the image has no `sleep`: a node that belongs to no cluster only
/// waits.
pub fn pod(name: &str, image: &str, machine: Option<&str>, arguments: &[&str]) -> Value {
    let arguments = [&["--data-dir", "/tmp/node"], arguments].concat();
    let mut spec = json!({
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": false,
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": 65_532, "runAsGroup": 65_532, "fsGroup": 65_532,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [{
            "name": name,
            "image": image,
            "imagePullPolicy": "IfNotPresent",
            "args": arguments,
            "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],
            "securityContext": {
                "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "readOnlyRootFilesystem": true,
            },
        }],
        "volumes": [{"name": "tmp", "emptyDir": {}}],
    });
    if let Some(machine) = machine {
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": machine});
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_parsed() {
        let line = r#"{"index":7,"term":2,"operation":"a"}"#;
        assert_eq!(operation(line), (7, "a".to_owned()));
    }
}
