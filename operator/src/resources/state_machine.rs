//! The container of the user's state machine, the third container of a pod.
//!
//! It is an ordinary container. A native sidecar would start first and, if its image cannot be pulled, keep the node from starting,
//! which needs no executor to vote.

use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use super::container::{RUN, container_security, variable};
use super::extras;
use super::names::VOLUME;
use super::stopping::state_machine_lingers_seconds;
use crate::crd::RaftCluster;
use crate::crd::resources::ComputeResources;
use crate::crd::state_machine::StateMachineSpec;

/// The container's name.
pub const NAME: &str = "state-machine";
/// Annotation of a RaftCluster: the fields, separated by commas, whose stored values its state machine may drop in a restore.
pub const ACCEPT_DROPPED: &str = "raftlog.io/accept-dropped";
/// The SDKs read that list from this variable.
const ACCEPT_VARIABLE: &str = "STATE_MACHINE_ACCEPT_DROPPED";
/// The mount path of its directory of the volume.
const DATA: &str = "/var/lib/state-machine";
/// A writable directory for temporary files, which many language runtimes need.
const TEMPORARY: &str = "/tmp";
const TEMPORARY_VOLUME: &str = "tmp";
/// The directory's maximum size.
const TEMPORARY_SIZE: &str = "64Mi";

/// The URL at which the replicator connects to it.
pub(super) fn url(machine: &StateMachineSpec) -> String {
    match machine.port {
        Some(port) => format!("http://127.0.0.1:{port}"),
        None => socket(),
    }
}

/// The address at which it listens.
fn listen(machine: &StateMachineSpec) -> String {
    match machine.port {
        // Only containers of the same pod can connect to a loopback address.
        Some(port) => format!("127.0.0.1:{port}"),
        None => socket(),
    }
}

fn socket() -> String {
    format!("unix://{RUN}/state-machine.sock")
}

/// The volume for temporary files.
pub(super) fn volume() -> Value {
    json!({"name": TEMPORARY_VOLUME, "emptyDir": {"sizeLimit": TEMPORARY_SIZE}})
}

pub(super) fn container(
    cluster: &RaftCluster,
    machine: &StateMachineSpec,
    resources: &ComputeResources,
) -> Value {
    let spec = &cluster.spec;
    let mut environment = vec![
        variable("STATE_MACHINE_DATA_DIR", DATA),
        variable("STATE_MACHINE_LISTEN", &listen(machine)),
    ];
    environment.extend(machine.env.iter().map(|variable| json!(variable)));
    if let Some(accepted) = cluster.annotations().get(ACCEPT_DROPPED) {
        environment.retain(|variable| variable["name"] != ACCEPT_VARIABLE);
        environment.push(variable(ACCEPT_VARIABLE, accepted));
    }
    let mut mounts = vec![
        json!({"name": VOLUME, "mountPath": DATA, "subPath": NAME}),
        json!({"name": "run", "mountPath": RUN}),
        json!({"name": TEMPORARY_VOLUME, "mountPath": TEMPORARY}),
    ];
    mounts.extend(extras::mounts(cluster));
    let mut container = Map::new();
    let mut put = |key: &str, value: Value| container.insert(key.to_owned(), value);
    put("name", json!(NAME));
    put("image", json!(machine.image));
    put("imagePullPolicy", json!(spec.image.pull_policy.name()));
    put("env", json!(environment));
    put("resources", json!(resources));
    put("volumeMounts", json!(mounts));
    put("securityContext", container_security());
    put(
        "lifecycle",
        json!({"preStop": {"sleep": {"seconds": state_machine_lingers_seconds(&spec.raft)}}}),
    );
    for (key, list) in [("command", &machine.command), ("args", &machine.args)] {
        if !list.is_empty() {
            put(key, json!(list));
        }
    }
    if !machine.env_from.is_empty() {
        put("envFrom", json!(machine.env_from));
    }
    for (key, probe) in [
        ("livenessProbe", &machine.liveness_probe),
        ("startupProbe", &machine.startup_probe),
    ] {
        if let Some(probe) = probe {
            put(key, json!(probe));
        }
    }
    Value::Object(container)
}

#[cfg(test)]
mod tests {
    use super::super::pod::template;
    use super::super::tests::{cluster, images};
    use super::*;

    fn containers(spec: &str) -> Vec<Value> {
        let template = template(&cluster(spec), &images());
        template["spec"]["containers"].as_array().unwrap().clone()
    }

    fn machine(spec: &str) -> Value {
        let spec = format!("replicator: {{executor: {{stateMachine: {{{spec}}}}}}}");
        let containers = containers(&spec);
        let names: Vec<&str> = containers
            .iter()
            .map(|container| container["name"].as_str().unwrap())
            .collect();
        assert_eq!(names, ["node", "replicator", "state-machine"]);
        containers[2].clone()
    }

    #[test]
    fn replay_is_a_flag_of_the_replicator() {
        for replay in [true, false] {
            let spec = format!("replicator: {{executor: {{stateMachine: {{image: kv, replay: {replay}}}}}}}");
            let arguments = containers(&spec)[1]["args"].clone();
            assert_eq!(arguments.as_array().unwrap().contains(&json!("--replay")), replay);
        }
    }

    fn variable_of<'a>(container: &'a Value, name: &str) -> &'a Value {
        let variables = container["env"].as_array().unwrap();
        variables
            .iter()
            .find(|variable| variable["name"] == name)
            .unwrap()
    }

    #[test]
    fn the_container_follows_the_spec_and_is_restricted() {
        let container = machine(
            "image: 'kv:1', command: [/kv], args: [-v], env: [{name: A, value: b}, {name: S, valueFrom: {secretKeyRef: {name: s, key: \
             k}}}], envFrom: [{configMapRef: {name: c}}], resources: {limits: {memory: 1Gi}}, livenessProbe: {exec: {command: [/kv, \
             health]}}, startupProbe: {exec: {command: [/kv]}, failureThreshold: 30}",
        );
        for (pointer, expected) in [
            ("/image", json!("kv:1")),
            ("/imagePullPolicy", json!("IfNotPresent")),
            ("/command", json!(["/kv"])),
            ("/args", json!(["-v"])),
            ("/envFrom/0/configMapRef/name", json!("c")),
            ("/resources/limits/memory", json!("1Gi")),
            ("/livenessProbe/exec/command/1", json!("health")),
            ("/startupProbe/failureThreshold", json!(30)),
            ("/securityContext/readOnlyRootFilesystem", json!(true)),
            ("/securityContext/allowPrivilegeEscalation", json!(false)),
            ("/volumeMounts/0/subPath", json!("state-machine")),
            ("/volumeMounts/0/mountPath", json!("/var/lib/state-machine")),
            ("/volumeMounts/1/mountPath", json!("/run/raftlog")),
        ] {
            assert_eq!(container.pointer(pointer), Some(&expected), "{pointer}");
        }
        assert_eq!(variable_of(&container, "A")["value"], "b");
        assert_eq!(
            variable_of(&container, "S")["valueFrom"]["secretKeyRef"]["key"],
            "k"
        );
        let value_of = |name| variable_of(&container, name)["value"].clone();
        assert_eq!(value_of("STATE_MACHINE_DATA_DIR"), "/var/lib/state-machine");
        assert_eq!(
            value_of("STATE_MACHINE_LISTEN"),
            "unix:///run/raftlog/state-machine.sock"
        );
    }

    /// Problems of execution must not remove a pod from its Service.
    #[test]
    fn the_container_has_no_readiness_probe() {
        let container = machine("image: kv, readinessProbe: {exec: {command: [/never]}}");
        for field in [
            "readinessProbe",
            "livenessProbe",
            "startupProbe",
            "command",
            "args",
        ] {
            assert_eq!(container.get(field), None, "{field}");
        }
    }

    #[test]
    fn a_port_replaces_the_socket() {
        let container = machine("image: kv, port: 7001");
        assert_eq!(
            variable_of(&container, "STATE_MACHINE_LISTEN")["value"],
            "127.0.0.1:7001"
        );
    }

    #[test]
    fn the_state_machine_stops_last() {
        let spec = "raft: {electionTimeout: {min: 20s, max: 40s}}\n\
                    replicator: {executor: {stateMachine: {image: kv}}}";
        let containers = containers(spec);
        let sleeps = |index: usize| {
            let container: &Value = &containers[index];
            container["lifecycle"]["preStop"]["sleep"]["seconds"].as_u64()
        };
        assert_eq!((sleeps(0), sleeps(1), sleeps(2)), (None, Some(21), Some(22)));
    }

    #[test]
    fn other_executors_need_no_third_container() {
        assert_eq!(containers("replicas: 3").len(), 2);
        assert_eq!(
            containers("replicator: {executor: {http: {url: 'http://a'}}}").len(),
            2
        );
    }
}
