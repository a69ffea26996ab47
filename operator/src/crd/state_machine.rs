//! The container of a user's state machine.

use k8s_openapi::api::core::v1::{EnvFromSource, EnvVar, Probe};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::bounds;
use super::resources::ComputeResources;

/// A sidecar container that serves the gRPC service `raftlog.v1.StateMachine` at the address in
/// `STATE_MACHINE_LISTEN`, and keeps its state in the directory `STATE_MACHINE_DATA_DIR` of the pod's volume. It runs as the pod's user,
/// and can write to that directory, to /tmp and to spec.volumes only. Pull policy and pull secrets are those of spec.image.
// There is no readiness probe: problems of execution must not remove a pod from its Service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StateMachineSpec {
    /// Its image.
    #[schemars(length(min = 1, max = 512))]
    pub image: String,
    /// Replaces the image's entrypoint.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = bounds::ARGUMENT_MAX)))]
    pub command: Vec<String>,
    /// Replaces the image's arguments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = bounds::ARGUMENT_MAX)))]
    pub args: Vec<String>,
    /// Environment variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]),
        transform = bounds::variables
    )]
    #[x_kube(validation = Rule::new(
        "self.all(variable, variable.name != 'STATE_MACHINE_LISTEN' && variable.name != 'STATE_MACHINE_DATA_DIR')"
    ).message(
        "replicator.executor.stateMachine.env may not contain STATE_MACHINE_LISTEN and STATE_MACHINE_DATA_DIR, which the operator sets: remove \
         them; to listen on a port instead of the socket, set port"
    ))]
    pub env: Vec<EnvVar>,
    /// ConfigMaps and Secrets whose keys become environment variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub env_from: Vec<EnvFromSource>,
    /// The port to listen on at 127.0.0.1, for an application that cannot listen on a unix socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_024, max = 65_535))]
    #[x_kube(validation = Rule::new("!(self in [5001, 5002, 6001, 8001, 9001])").message(
        "replicator.executor.stateMachine.port may not be 5001, 5002, 6001, 8001 or 9001, which node and replicator use: write for example 7001"
    ))]
    pub port: Option<i32>,
    /// Without a cap in replicator.retention: the state machine of a new member or of a restored cluster applies every operation from the first,
    /// instead of starting from the newest snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<bool>,
    /// Its resource requests and limits.
    #[serde(default)]
    pub resources: ComputeResources,
    /// Kubernetes restarts the container when this probe fails. To check the application at its socket or port, use exec with a command of
    /// its image. grpc, httpGet and tcpSocket connect from the Kubernetes node to the pod's address: they reach only ports that the
    /// application opens at 0.0.0.0, given by number. With host 127.0.0.1, they check the Kubernetes node instead of the application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(transform = bounds::probe)]
    #[x_kube(validation = Rule::new(ONE_HANDLER).message(
        "replicator.executor.stateMachine.livenessProbe must have exactly one of exec, grpc, httpGet and tcpSocket"
    ))]
    pub liveness_probe: Option<Probe>,
    /// Kubernetes restarts the container when this probe fails while it starts. The pod is not ready before it has succeeded. It reaches
    /// the same addresses as livenessProbe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(transform = bounds::probe)]
    #[x_kube(validation = Rule::new(ONE_HANDLER).message(
        "replicator.executor.stateMachine.startupProbe must have exactly one of exec, grpc, httpGet and tcpSocket"
    ))]
    pub startup_probe: Option<Probe>,
}

impl StateMachineSpec {
    /// Its probes that connect to the pod's address, such as `livenessProbe.httpGet`. They cannot reach an application that listens where
    /// the operator tells it to. They are valid, because an application may open other ports, or the same port at all addresses.
    pub fn connecting_probes(&self) -> Vec<String> {
        let probes = [
            ("startupProbe", &self.startup_probe),
            ("livenessProbe", &self.liveness_probe),
        ];
        let mut found = Vec::new();
        for (name, probe) in probes {
            let Some(probe) = probe else { continue };
            for (handler, is_used) in [
                ("grpc", probe.grpc.is_some()),
                ("httpGet", probe.http_get.is_some()),
                ("tcpSocket", probe.tcp_socket.is_some()),
            ] {
                found.extend(is_used.then(|| format!("{name}.{handler}")));
            }
        }
        found
    }
}

const ONE_HANDLER: &str = "[has(self.exec), has(self.grpc), has(self.httpGet), has(self.tcpSocket)].filter(given, given).size() == 1";
