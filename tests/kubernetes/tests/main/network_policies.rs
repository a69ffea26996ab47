//! NetworkPolicies, on a Kubernetes cluster that enforces them.

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::toolbox::{self, ToolboxPod};
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};

/// With any value, this variable says that the network plugin enforces policies. The API of Kubernetes does not tell.
const ENFORCED: &str = "RAFT_TEST_NETWORK_POLICIES";

const METRICS_PORTS: &str = "8001 9001";
const CLIENT_AND_METRICS_PORTS: &str = "5001 6001 8001 9001";
const ALL_PORTS: &str = "5001 5002 6001 8001 9001";

/// Takes an address and a list of ports, and prints those that accept a connection.
const PROBE: &str = "import socket, sys; socket.setdefaulttimeout(3); \
    print(*[port for port in sys.argv[2].split() if socket.socket().connect_ex((sys.argv[1], int(port))) == 0])";

pub(crate) fn policies_admit_the_cluster_and_its_clients_and_no_other_pod(images: &ImagesUnderTest) {
    requirements::variable(ENFORCED);
    let python = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("policies", images);
    installed.set(&["networkPolicy.enabled=true"]);
    let other = installed.neighbour("policies-other");
    let mut spec = small_spec(3);
    spec["tls"] = json!({"clients": "Require"});
    spec["access"] = json!({"rules": [rule_for(&installed)]});
    spec["networkPolicy"] = json!({"enabled": true});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    start_probe(&installed, python);
    start_probe(&other, python);
    // The label of the operator opens nothing from another namespace.
    other.kubectl(&["label", "pod/probe", "app.kubernetes.io/name=raft-operator"]);
    cluster.until_ready(3);
    until_open(&installed, &cluster, CLIENT_AND_METRICS_PORTS);
    until_open(&other, &cluster, METRICS_PORTS);

    // The policies are in force now, and this needs new connections between members and from the operator.
    cluster.replace_member(3);
    cluster.until_ready(3);
    let toolbox = ToolboxPod::with_token(&installed, "demo");
    eventually("a submission", || {
        toolbox.raftctl(&["--endpoints", "demo:5001", "submit", "admitted"])
    });

    cluster.patch(&json!({"access": {"rules": [rule_for(&installed), rule_for(&other)]}}));
    until_open(&other, &cluster, CLIENT_AND_METRICS_PORTS);

    // Only the policy has closed the port for peers.
    cluster.patch(&json!({"networkPolicy": {"enabled": false}}));
    until_open(&other, &cluster, ALL_PORTS);
}

fn rule_for(clients: &OperatorInstallation) -> Value {
    json!({"who": {"serviceAccount": format!("{}/default", clients.namespace())}, "may": ["submit"]})
}

fn start_probe(namespace: &OperatorInstallation, python: &str) {
    let mut pod = toolbox::pod("probe", python, None, &[]);
    pod["spec"]["containers"][0]["command"] = json!(["sleep"]);
    pod["spec"]["containers"][0]["args"] = json!(["infinity"]);
    // A new namespace rejects pods until it has its ServiceAccount.
    eventually("the pod of the probe", || namespace.apply(&pod));
}

/// Waits until the probe in a namespace reaches exactly these ports of the first member.
fn until_open(from: &OperatorInstallation, cluster: &RaftClusterHandle<'_>, ports: &str) {
    eventually(&format!("{} to reach only {ports}", from.namespace()), || {
        let member = cluster.installation().object("pod", &cluster.pod(1))?;
        let address = member["status"]["podIP"]
            .as_str()
            .ok_or("the pod has no address")?;
        let open = from.try_kubectl(&["exec", "probe", "--", "python3", "-c", PROBE, address, ALL_PORTS])?;
        if open.trim() == ports { Ok(()) } else { Err(open) }
    });
}
