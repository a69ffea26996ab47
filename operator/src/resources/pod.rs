//! The template of a pod: a node, its replicator and, if the spec has one, a state machine.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Map, Value, json};

use super::container::{RUN, container_security, flag_bytes, variable};
use super::expiry::{self, ExpiryRulesSource};
use super::meta::{KubeAppComponent, REVISION, digest, pod_metadata, selector};
use super::names::{
    self, CLIENT_PORT, NODE_HTTP_PORT, PEER_PORT, REPLICATOR_HTTP_PORT, REPLICATOR_PORT, VOLUME,
};
use super::placement::PodPlacement;
use super::pod_defaults::{PodDefaultsVersion, ReplicatorDefaults};
use super::requests::{self, ResourceRequests};
use super::stopping::{grace_seconds, replicator_lingers_seconds, state_machine_grace_seconds};
use super::{bootstrap, executor, extras, http_api, state_machine, tls};
use crate::crd::RaftCluster;
use crate::crd::spec::RaftSpec;
use crate::crd::status::ClusterImages;

/// User and group of the images.
const USER: i64 = 65_532;
/// The mount path of each container's directory of the volume.
const DATA: &str = "/var/lib/raftlog";
/// The socket at which the replicator serves its node.
const SOCKET: &str = "unix:///run/raftlog/replicator.sock";

/// The variables of `--retain-all`, for a node and for a replicator.
pub const RETAIN_ALL_VARIABLES: [&str; 2] = [NODE_RETAIN_ALL, REPLICATOR_RETAIN_ALL];
const NODE_RETAIN_ALL: &str = "RAFT_RETAIN_ALL";
const REPLICATOR_RETAIN_ALL: &str = "REPLICATOR_RETAIN_ALL";
/// The variables of `--insecure`, for a node and for a replicator.
pub const INSECURE_VARIABLES: [&str; 2] = ["RAFT_INSECURE", "REPLICATOR_INSECURE"];

/// The settings of a template that a cluster keeps as they are, because a change would restart its pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinnedPodSettings {
    /// The defaults that the cluster was created with.
    pub defaults: PodDefaultsVersion,
    /// Whether its pods read certificates.
    pub certificates: bool,
    /// The stage of the restore, which decides whether pods have its container.
    pub restore: bootstrap::RestoreContainerStage,
    /// Whether its nodes get the settings of the HTTP API even without `spec.httpApi`.
    pub http_api: bool,
    /// Whether its pods are told to forget `--retain-all`, which is a cap.
    pub ends_retain_all: bool,
    /// The defaults that the settings of its replicators are written for.
    pub replicator: ReplicatorDefaults,
}

impl PinnedPodSettings {
    fn listen(self) -> &'static str {
        if self.defaults >= PodDefaultsVersion::SECOND {
            "[::]"
        } else {
            "0.0.0.0"
        }
    }
}

/// The template of all pods. It does not depend on the number of replicas.
pub fn template(cluster: &RaftCluster, images: &ClusterImages) -> Value {
    default_template(cluster, images, PodDefaultsVersion::LATEST)
}

/// The template with the defaults of the first release.
#[cfg(test)]
pub fn first_template(cluster: &RaftCluster, images: &ClusterImages) -> Value {
    default_template(cluster, images, PodDefaultsVersion::FIRST)
}

fn default_template(cluster: &RaftCluster, images: &ClusterImages, defaults: PodDefaultsVersion) -> Value {
    let kept = PinnedPodSettings {
        defaults,
        certificates: tls::is_wanted(cluster),
        restore: bootstrap::RestoreContainerStage::Due,
        http_api: defaults != PodDefaultsVersion::FIRST,
        ends_retain_all: defaults != PodDefaultsVersion::FIRST && cluster.spec.replicator.retention.has_cap(),
        replicator: if defaults == PodDefaultsVersion::FIRST {
            ReplicatorDefaults::Released
        } else {
            ReplicatorDefaults::Current
        },
    };
    template_with(cluster, images, kept)
}

/// The template with these properties.
pub fn template_with(cluster: &RaftCluster, images: &ClusterImages, kept: PinnedPodSettings) -> Value {
    let mut template = json!({
        "metadata": pod_metadata(cluster, KubeAppComponent::Node),
        "spec": pod(cluster, images, kept),
    });
    let revision = digest(&template);
    template["metadata"]["annotations"][REVISION] = json!(revision);
    set_insecure(&mut template);
    template
}

/// Leaves it to the access file who may do what, in images of every version. The variables replace those of `spec.env`.
///
/// They are no part of the revision. So every new pod has them, whatever its image turns out to be, and neither an upgrade nor a rollback
/// of the operator restarts pods of 0.5.0, which ignore them.
fn set_insecure(template: &mut Value) {
    let containers = template["spec"]["containers"]
        .as_array_mut()
        .into_iter()
        .flatten();
    let servers =
        containers.filter(|container| container["name"] == "node" || container["name"] == "replicator");
    for variables in servers.filter_map(|container| container["env"].as_array_mut()) {
        variables.retain(|given| INSECURE_VARIABLES.iter().all(|name| given["name"] != *name));
        variables.extend(INSECURE_VARIABLES.map(|name| variable(name, "true")));
    }
}

/// The revision of a template, which its pods have as an annotation.
pub fn revision(template: &Value) -> Option<&str> {
    template
        .get("metadata")?
        .get("annotations")?
        .get(REVISION)?
        .as_str()
}

/// The images of a template.
pub fn images_of(template: &Value) -> ClusterImages {
    let containers = template.pointer("/spec/containers").and_then(Value::as_array);
    let image = |name: &str| {
        let container = containers?.iter().find(|container| container["name"] == name)?;
        container["image"].as_str().map(str::to_owned)
    };
    ClusterImages {
        node: image("node").unwrap_or_default(),
        replicator: image("replicator").unwrap_or_default(),
    }
}

fn pod(cluster: &RaftCluster, images: &ClusterImages, kept: PinnedPodSettings) -> Value {
    let spec = &cluster.spec;
    let or_none = |requests: ResourceRequests| {
        if kept.defaults >= PodDefaultsVersion::SECOND {
            requests
        } else {
            requests::NONE
        }
    };
    let mut pod = Map::new();
    let mut put = |key: &str, value: Value| pod.insert(key.to_owned(), value);
    put(
        "serviceAccountName",
        json!(bootstrap::account(cluster, kept.restore)),
    );
    put("automountServiceAccountToken", json!(false));
    put("enableServiceLinks", json!(false));
    put("securityContext", pod_security(cluster));
    put("topologySpreadConstraints", spread(cluster));
    let mut containers = vec![
        node(cluster, images, or_none(requests::NODE), kept),
        replicator(cluster, images, or_none(requests::OTHERS), kept),
    ];
    let mut volumes = vec![json!({"name": "run", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}})];
    volumes.extend(executor::files(&spec.replicator).map(|(volume, _)| volume));
    let mut grace = grace_seconds(&spec.raft);
    if let Some(machine) = &spec.replicator.executor().state_machine {
        let resources = machine.resources.or_request(or_none(requests::OTHERS));
        let mut container = state_machine::container(cluster, machine, &resources);
        keep_released_message_policy(&mut container, kept);
        containers.push(container);
        volumes.push(state_machine::volume());
        grace = state_machine_grace_seconds(&spec.raft);
    }
    if kept.certificates {
        volumes.extend(tls::volumes(cluster));
    }
    let expiry = ExpiryRulesSource::of(cluster, kept.replicator);
    volumes.extend(expiry.volume(cluster).map(|(volume, _)| volume));
    volumes.extend(extras::volumes(cluster));
    put("terminationGracePeriodSeconds", json!(grace));
    if let Some(restore) = bootstrap::container(cluster, images, kept.restore, DATA, &mounts(cluster, "node"))
    {
        put("initContainers", json!([restore]));
    }
    put("containers", json!(containers));
    put("volumes", json!(volumes));
    if let Some(secrets) = pull_secrets(cluster) {
        put("imagePullSecrets", secrets);
    }
    pod.extend(PodPlacement::of_nodes(cluster).fields());
    Value::Object(pod)
}

/// Secrets for pulling images, if there are any.
pub fn pull_secrets(cluster: &RaftCluster) -> Option<Value> {
    let secrets = &cluster.spec.image.pull_secrets;
    (!secrets.is_empty()).then(|| json!(secrets))
}

/// The security context of a pod that the Pod Security standard `restricted` requires.
pub fn pod_security(cluster: &RaftCluster) -> Value {
    let mut security = json!({
        "runAsNonRoot": true,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    let user = match &cluster.spec.run_as_user {
        None => Some(USER),
        Some(IntOrString::Int(user)) => Some(i64::from(*user)),
        // The word Assigned leaves the choice to the platform.
        Some(IntOrString::String(text)) => text.parse().ok(),
    };
    if let Some(user) = user {
        for field in ["runAsUser", "runAsGroup", "fsGroup"] {
            security[field] = json!(user);
        }
    }
    security
}

/// Spreads pods over zones and hosts if possible. Kubernetes nodes with taints that pods do not tolerate are ignored.
fn spread(cluster: &RaftCluster) -> Value {
    if let Some(given) = &cluster.spec.topology_spread_constraints {
        return json!(given);
    }
    let over = |key: &str| {
        json!({
            "topologyKey": key,
            "maxSkew": 1,
            "whenUnsatisfiable": "ScheduleAnyway",
            "nodeTaintsPolicy": "Honor",
            "labelSelector": {"matchLabels": selector(cluster, KubeAppComponent::Node)},
        })
    };
    json!([
        over("topology.kubernetes.io/zone"),
        over("kubernetes.io/hostname")
    ])
}

fn node(
    cluster: &RaftCluster,
    images: &ClusterImages,
    requests: ResourceRequests,
    kept: PinnedPodSettings,
) -> Value {
    let spec = &cluster.spec;
    let mut environment = node_environment(cluster, kept.listen());
    if kept.http_api || spec.http_api.is_some() {
        environment.extend(http_api::variables(cluster));
    }
    environment.extend(end_of_retain_all(cluster, kept, NODE_RETAIN_ALL));
    if spec.allows_erasure() {
        environment.push(variable("RAFT_ALLOW_ERASURE", "true"));
    }
    let expiry = ExpiryRulesSource::of(cluster, kept.replicator);
    environment.extend(expiry.variables(cluster));
    let mut volume_mounts = mounts(cluster, "node");
    volume_mounts.extend(expiry.volume(cluster).map(|(_, mount)| mount));
    if kept.certificates {
        environment.extend(tls::node_variables(cluster));
        volume_mounts.extend(tls::node_mounts(cluster));
    }
    let mut given = spec.env.clone();
    given.retain(|given| expiry == ExpiryRulesSource::Variable || given.name != expiry::RULES_VARIABLE);
    let mut container = json!({
        "name": "node",
        "image": images.node,
        "imagePullPolicy": spec.image.pull_policy.name(),
        "env": extras::with_variables(environment, &given),
        "ports": [port("client", CLIENT_PORT), port("peer", PEER_PORT), port("node-http", NODE_HTTP_PORT)],
        "resources": spec.resources.node.or_request(requests),
        "volumeMounts": volume_mounts,
        "securityContext": container_security(),
        "startupProbe": probe("/livez", NODE_HTTP_PORT, 2, 300),
        "livenessProbe": probe("/livez", NODE_HTTP_PORT, 10, 6),
        "readinessProbe": probe("/readyz", NODE_HTTP_PORT, 2, 1),
    });
    set_arguments(&mut container, cluster, Vec::new(), kept);
    container
}

/// The variable that ends `--retain-all`, if the pods have a cap. Nodes and replicators remember that setting until they are told
/// that it is false. If `spec.env` has the variable, that decides.
fn end_of_retain_all(cluster: &RaftCluster, kept: PinnedPodSettings, name: &str) -> Option<Value> {
    let spec = &cluster.spec;
    let is_given = spec.env.iter().any(|given| given.name == name);
    (kept.ends_retain_all && !is_given).then(|| variable(name, "false"))
}

/// Gives a node or replicator its flags. A version that is too old for one of them does not start, while it would ignore a variable.
fn set_arguments(
    container: &mut Value,
    cluster: &RaftCluster,
    mut flags: Vec<String>,
    kept: PinnedPodSettings,
) {
    if cluster.spec.replicator.retention.retains_all() {
        flags.push("--retain-all".into());
    }
    if !flags.is_empty() {
        keep_released_message_policy(container, kept);
    }
    flags.insert(0, "--id-from-hostname".into());
    container["args"] = json!(flags);
}

/// The operator of 0.5.0 lets Kubernetes copy the last output of some containers into the pod's status, although that may quote operations.
/// Its template stays as it is, because a change would restart the pods, and servers of 0.5.0 write no termination log.
fn keep_released_message_policy(container: &mut Value, kept: PinnedPodSettings) {
    if kept.replicator == ReplicatorDefaults::Released {
        container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    }
}

fn replicator(
    cluster: &RaftCluster,
    images: &ClusterImages,
    requests: ResourceRequests,
    kept: PinnedPodSettings,
) -> Value {
    let spec = &cluster.spec;
    let listen = kept.listen();
    let mut environment = vec![
        variable("LOG_FORMAT", spec.log.format.name()),
        variable("REPLICATE_LISTEN", SOCKET),
        variable("REPLICATOR_DATA_DIR", DATA),
    ];
    environment.extend(executor::environment(
        &spec.replicator,
        spec.archive.is_some(),
        kept.replicator,
    ));
    environment.extend([
        variable(
            "REPLICATOR_HTTP_LISTEN",
            &format!("{listen}:{REPLICATOR_HTTP_PORT}"),
        ),
        variable("REPLICATOR_LISTEN", &format!("{listen}:{REPLICATOR_PORT}")),
        variable("RUST_LOG", &spec.log.level),
    ]);
    environment.extend(end_of_retain_all(cluster, kept, REPLICATOR_RETAIN_ALL));
    let mut volume_mounts = mounts(cluster, "replicator");
    volume_mounts.extend(executor::files(&spec.replicator).map(|(_, mount)| mount));
    if kept.certificates {
        environment.extend(tls::replicator_variables(cluster));
        volume_mounts.extend(tls::mounts(cluster));
    }
    let mut container = json!({
        "name": "replicator",
        "image": images.replicator,
        "imagePullPolicy": spec.image.pull_policy.name(),
        "env": extras::with_variables(environment, &spec.env),
        "ports": [port("replicator", REPLICATOR_PORT), port("replicator-http", REPLICATOR_HTTP_PORT)],
        "resources": spec.resources.replicator.or_request(requests),
        "volumeMounts": volume_mounts,
        "securityContext": container_security(),
        "lifecycle": {"preStop": {"sleep": {"seconds": replicator_lingers_seconds(&spec.raft)}}},
        "startupProbe": probe("/livez", REPLICATOR_HTTP_PORT, 2, 300),
        "livenessProbe": probe("/livez", REPLICATOR_HTTP_PORT, 10, 6),
        "readinessProbe": probe("/readyz", REPLICATOR_HTTP_PORT, 2, 2),
    });
    set_arguments(
        &mut container,
        cluster,
        executor::arguments(&spec.replicator),
        kept,
    );
    container
}

fn node_environment(cluster: &RaftCluster, listen: &str) -> Vec<Value> {
    let RaftSpec {
        election_timeout,
        heartbeat_interval,
        snapshot,
    } = &cluster.spec.raft;
    let advertise = format!("{}:{CLIENT_PORT}", names::host(cluster, "$(POD_NAME)"));
    let mut environment = vec![
        json!({"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}),
        variable("LOG_FORMAT", cluster.spec.log.format.name()),
        variable("RAFT_ADVERTISE", &advertise),
        variable("RAFT_DATA_DIR", DATA),
        variable(
            "RAFT_ELECTION_TIMEOUT",
            &format!("{}..{}", election_timeout.min, election_timeout.max),
        ),
        variable("RAFT_HEARTBEAT_INTERVAL", heartbeat_interval.as_str()),
        variable("RAFT_HTTP_LISTEN", &format!("{listen}:{NODE_HTTP_PORT}")),
        variable("RAFT_LISTEN", &format!("{listen}:{CLIENT_PORT}")),
        variable("RAFT_PEER_LISTEN", &format!("{listen}:{PEER_PORT}")),
        variable("RAFT_REPLICATOR", SOCKET),
        variable(
            "RAFT_SNAPSHOT_EVERY_OPERATIONS",
            &snapshot.every_operations.to_string(),
        ),
        variable("RUST_LOG", &cluster.spec.log.level),
    ];
    if let Some(bytes) = &snapshot.every_bytes {
        environment.push(variable("RAFT_SNAPSHOT_EVERY_BYTES", &flag_bytes(bytes)));
    }
    environment
}

fn port(name: &str, number: u16) -> Value {
    json!({"name": name, "containerPort": number, "protocol": "TCP"})
}

fn mounts(cluster: &RaftCluster, directory: &str) -> Vec<Value> {
    let mut mounts = vec![
        json!({"name": VOLUME, "mountPath": DATA, "subPath": directory}),
        json!({"name": "run", "mountPath": RUN}),
    ];
    mounts.extend(extras::mounts(cluster));
    mounts
}

fn probe(path: &str, port: u16, period_seconds: u32, failures: u32) -> Value {
    json!({
        "httpGet": {"path": path, "port": port, "scheme": "HTTP"},
        "periodSeconds": period_seconds,
        "timeoutSeconds": if path == "/livez" { 5 } else { 2 },
        "failureThreshold": failures,
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{cluster, images};
    use super::*;

    fn container<'a>(template: &'a Value, name: &str) -> &'a Value {
        let containers = template["spec"]["containers"].as_array().unwrap();
        containers
            .iter()
            .find(|container| container["name"] == name)
            .unwrap()
    }

    fn variable_of(container: &Value, name: &str) -> Option<String> {
        let variables = container["env"].as_array().unwrap();
        let found = variables.iter().find(|variable| variable["name"] == name)?;
        found["value"].as_str().map(str::to_owned)
    }

    #[test]
    fn variables_follow_the_spec() {
        let cluster = cluster(
            "raft: {electionTimeout: {min: 300ms, max: 600ms}, heartbeatInterval: 100ms, snapshot: {everyBytes: 64Mi}}\n\
             log: {format: json, level: debug}",
        );
        let template = template(&cluster, &images());
        let node = container(&template, "node");
        for (name, value) in [
            ("RAFT_ELECTION_TIMEOUT", "300ms..600ms"),
            ("RAFT_HEARTBEAT_INTERVAL", "100ms"),
            ("RAFT_SNAPSHOT_EVERY_BYTES", "64MiB"),
            ("RAFT_SNAPSHOT_EVERY_OPERATIONS", "100000"),
            ("RAFT_ADVERTISE", "$(POD_NAME).demo-peers.shop.svc:5001"),
            ("RAFT_PEER_LISTEN", "[::]:5002"),
            ("RAFT_REPLICATOR", "unix:///run/raftlog/replicator.sock"),
            ("LOG_FORMAT", "json"),
            ("RUST_LOG", "debug"),
        ] {
            assert_eq!(variable_of(node, name).as_deref(), Some(value), "{name}");
        }
        let replicator = container(&template, "replicator");
        assert_eq!(
            variable_of(replicator, "REPLICATE_LISTEN").as_deref(),
            Some("unix:///run/raftlog/replicator.sock")
        );
    }

    #[test]
    fn servers_are_insecure_whatever_the_spec_says() {
        let cluster = cluster("env: [{name: RAFT_INSECURE, value: 'false'}]");
        for template in [template(&cluster, &images()), first_template(&cluster, &images())] {
            for server in ["node", "replicator"] {
                let variables = container(&template, server)["env"].as_array().unwrap();
                let is_insecure = |given: &&Value| given["name"].as_str().unwrap().ends_with("_INSECURE");
                let found: Vec<Value> = variables.iter().filter(is_insecure).cloned().collect();
                assert_eq!(found, INSECURE_VARIABLES.map(|name| variable(name, "true")));
            }
        }
    }

    #[test]
    fn only_the_template_of_the_last_release_copies_output_into_the_status() {
        for (spec, released) in [
            ("replicas: 3", 0),
            ("replicator: {retention: {all: true}}", 2),
            ("replicator: {executor: {stateMachine: {image: kv}}}", 1),
        ] {
            let cluster = cluster(spec);
            let count = |template: Value| template.to_string().matches("FallbackToLogsOnError").count();
            assert_eq!(count(template(&cluster, &images())), 0, "{spec}");
            assert_eq!(count(first_template(&cluster, &images())), released, "{spec}");
        }
    }

    #[test]
    fn nodes_and_replicators_get_retain_all_as_a_flag() {
        let of = |spec: &str| template(&cluster(spec), &images());
        let all = of("replicator: {retention: {all: true}}\narchive: {url: 's3://backups'}");
        for name in ["node", "replicator"] {
            let container = container(&all, name);
            assert_eq!(container["args"], json!(["--id-from-hostname", "--retain-all"]));
        }
        for (spec, expected) in [
            ("replicas: 3", None),
            ("replicator: {retention: {all: false}}", Some("false")),
            (
                "replicator: {retention: {age: 1h}}\nenv: [{name: RAFT_RETAIN_ALL, value: 'true'}]",
                Some("true"),
            ),
        ] {
            let value = variable_of(container(&of(spec), "node"), NODE_RETAIN_ALL);
            assert_eq!(value.as_deref(), expected, "{spec}");
        }
    }

    #[test]
    fn pods_are_restricted_and_liveness_needs_no_quorum() {
        let template = template(&cluster("replicas: 3"), &images());
        assert_eq!(template["spec"]["securityContext"]["runAsNonRoot"], true);
        for name in ["node", "replicator"] {
            let container = container(&template, name);
            assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
            assert_eq!(container["securityContext"]["capabilities"]["drop"][0], "ALL");
            assert_eq!(container["livenessProbe"]["httpGet"]["path"], "/livez");
            assert_eq!(container["startupProbe"]["httpGet"]["path"], "/livez");
            assert_eq!(container["readinessProbe"]["httpGet"]["path"], "/readyz");
            assert_eq!(container["volumeMounts"][0]["subPath"], name);
        }
        let constraints = template["spec"]["topologySpreadConstraints"].as_array().unwrap();
        assert!(!constraints.is_empty());
        for constraint in constraints {
            assert_eq!(constraint["whenUnsatisfiable"], "ScheduleAnyway");
            assert_eq!(constraint["nodeTaintsPolicy"], "Honor");
        }
    }

    #[test]
    fn the_replicator_stops_after_its_node_and_within_the_grace_period() {
        let cluster = cluster("raft: {electionTimeout: {min: 20s, max: 40s}}");
        let template = template(&cluster, &images());
        let replicator = container(&template, "replicator");
        assert_eq!(replicator["lifecycle"]["preStop"]["sleep"]["seconds"], 21);
        assert_eq!(template["spec"]["terminationGracePeriodSeconds"], 36);
    }

    #[test]
    fn the_revision_depends_on_the_template_and_not_on_replicas() {
        let revision_of = |spec: &str| {
            let template = template(&cluster(spec), &images());
            revision(&template).unwrap().to_owned()
        };
        assert_eq!(revision_of("replicas: 3"), revision_of("replicas: 5"));
        assert_ne!(
            revision_of("replicas: 3"),
            revision_of("replicas: 3\nlog: {level: debug}")
        );
        assert_ne!(
            revision_of("replicas: 3"),
            revision_of("replicas: 3\npodAnnotations: {a: b}")
        );
    }

    /// Another revision restarts the pods of every cluster of that kind when the operator is upgraded.
    #[test]
    fn templates_of_released_versions_keep_their_revision() {
        let revisions = [
            "replicas: 3",
            "podLabels: {team: blue}\npodAnnotations: {a: b}\nresources: {node: {limits: {memory: 1Gi}}}\n\
             raft: {snapshot: {everyBytes: 64Mi}}\nimage: {pullSecrets: [{name: key}]}\nnodeSelector: {disk: ssd}\n\
             replicator: {executor: {stateMachine: {image: kv, args: [a], env: [{name: A, value: b}], resources: {requests: \
             {cpu: 1}}, livenessProbe: {grpc: {port: 8080}}}}}",
            "replicator: {executor: {http: {url: 'http://a', retry: {maxAttempts: 5}}}, executeOn: leader}",
            "replicator: {executor: {exec: {command: [/bin/sh, -c, 'echo $A'], mode: Lines}}, retention: {age: 1h}}",
        ]
        .map(|spec| {
            let template = first_template(&cluster(spec), &images());
            revision(&template).unwrap().to_owned()
        });
        assert_eq!(
            revisions,
            [
                "e07fdcdb276acb9c",
                "3c4582a8ad65524d",
                "9acfcab1126c1104",
                "2bb57b26cc4e7618"
            ]
        );
    }

    /// The test client's pod has the same user.
    #[test]
    fn the_user_is_that_of_the_spec_or_left_to_the_platform() {
        for (spec, expected) in [
            ("replicas: 3", json!(65_532)),
            ("runAsUser: 1000680000", json!(1_000_680_000)),
            ("runAsUser: '1000680000'", json!(1_000_680_000)),
            ("runAsUser: Assigned", Value::Null),
        ] {
            let security = pod_security(&cluster(spec));
            for field in ["runAsUser", "runAsGroup", "fsGroup"] {
                assert_eq!(security[field], expected, "{field} of {spec}");
            }
            assert_eq!(security["runAsNonRoot"], true);
        }
    }

    #[test]
    fn labels_of_the_operator_cannot_be_replaced() {
        let cluster = cluster("podLabels: {app.kubernetes.io/instance: other, team: blue}");
        let template = template(&cluster, &images());
        let labels = &template["metadata"]["labels"];
        assert_eq!(labels["app.kubernetes.io/instance"], "demo");
        assert_eq!(labels["team"], "blue");
    }

    #[test]
    fn nodes_get_the_rules_of_expiry_as_they_are_written() {
        let expiring = cluster(
            "expire: [{prefix: jobs/, after: 7d}, {prefix: 'a$(POD_NAME)', after: 1d, atLatest: 2d}]",
        );
        let released = first_template(&expiring, &images());
        let rules = variable_of(container(&released, "node"), "RAFT_EXPIRE");
        assert_eq!(rules.as_deref(), Some("jobs/=7d\na$$(POD_NAME)=1d..2d"));
        let record = super::super::record::OperatorClusterRecord::default().resource(&expiring);
        assert_eq!(
            record.body.unwrap()["data"]["expire"],
            "jobs/=7d\na$(POD_NAME)=1d..2d"
        );
    }

    #[test]
    fn rules_of_expiry_are_no_part_of_the_template_and_replace_those_of_a_variable() {
        const RULE: &str = "expire: [{prefix: jobs/, after: 7d}]";
        const VARIABLE: &str = "env: [{name: RAFT_EXPIRE, value: a/=1d}]";
        let of = |spec: &str| template(&cluster(spec), &images());
        assert_eq!(of(RULE), of("replicas: 3"));
        let sources = |spec: &str| {
            ["RAFT_EXPIRE", "RAFT_EXPIRE_FILE"]
                .map(|name| variable_of(container(&of(spec), "node"), name).is_some())
        };
        assert_eq!(sources(VARIABLE), [true, false]);
        assert_eq!(sources(&format!("{RULE}\n{VARIABLE}")), [false, true]);
    }

    #[test]
    fn pods_change_only_if_erasure_is_allowed() {
        let of = |spec: &str| template(&cluster(spec), &images());
        assert_eq!(of("allowErasure: false"), of("replicas: 3"));
        let allowing = of("allowErasure: true");
        let variables = allowing["spec"]["containers"][0]["env"].as_array().unwrap();
        assert!(variables.contains(&variable("RAFT_ALLOW_ERASURE", "true")));
    }
}
