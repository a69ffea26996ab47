//! The objects of a RaftConsumer `billing`: Deployment and ConfigMap `billing-consumer`.
//!
//! They take nothing from the RaftCluster but its CA. So the cluster restarts workers only by turning TLS on or off, and whoever writes it
//! cannot run an image with the Secrets of another team.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Toleration;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::client_pod::{access_mount, access_variables, access_volume};
use super::container::{container_security, escape_variables, variable};
use super::executor::{OptionalCliFlag, request_files, request_flags, request_sources, to_arguments};
use super::meta::{KubeAppComponent, REVISION, digest, metadata, selector, template_metadata};
use super::names::{self, CLIENT_PORT, CONSUMER_PORT};
use super::placement::PodPlacement;
use super::tls::CA;
use super::{DesiredKubeObject, KubeObjectKind, extras, requests};
use crate::crd::RaftConsumer;
use crate::crd::consumer::{ConsumerOrderSpec, ConsumerStartSpec, RaftConsumerSpec};

/// The key of the Secret `http.urlSecretName`.
const URL: &str = "url";
/// The variable of `--http-url`.
const URL_VARIABLE: &str = "REPLICATOR_HTTP_URL";
/// The time for which a pod stays on a failed Kubernetes node. With the default of Kubernetes, nothing would be delivered for five minutes.
const TOLERATION_SECONDS: i64 = 5;
/// The limits of the time that running attempts get when a pod stops. Rollouts and hibernations wait for it.
const DRAIN_MIN: Duration = Duration::from_secs(10);
const DRAIN_MAX: Duration = Duration::from_mins(1);
/// After the drain, a pod has this time to acknowledge its operations and to release its leases.
const EXIT_SECONDS: u64 = 20;
/// The taints of a failed Kubernetes node.
const FAILURE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
/// The effect of a taint that evicts pods.
const NO_EXECUTE: &str = "NoExecute";

/// The way in which workers connect to their cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkerTransport {
    /// Workers connect anonymously, because a token needs TLS.
    Plaintext,
    /// Workers connect with a token, and trust these CAs.
    Tls(String),
}

impl WorkerTransport {
    /// The connection that a [`config_map`] was written for.
    pub fn of_config_map(body: &Value) -> Option<Self> {
        Some(match body.get("data")?.get(CA)?.as_str()? {
            "" => Self::Plaintext,
            cas => Self::Tls(cas.to_owned()),
        })
    }
}

/// The name of the consumer in its cluster. Only the `ServiceAccounts` of the namespace may create a consumer with this name.
pub fn name_in_cluster(consumer: &RaftConsumer) -> String {
    format!(
        "{}.{}",
        consumer.namespace().unwrap_or_default(),
        consumer.name_any()
    )
}

/// The identity of its workers, in the form of a consumer's owner.
pub fn owner(consumer: &RaftConsumer) -> String {
    let namespace = consumer.namespace().unwrap_or_default();
    format!(
        "serviceaccount:{namespace}/{}",
        consumer.spec.service_account_name
    )
}

/// The namespace and the name of its RaftCluster.
pub fn cluster_of(consumer: &RaftConsumer) -> (&str, &str) {
    let cluster = &consumer.spec.cluster_ref;
    let namespace = cluster
        .namespace
        .as_ref()
        .or(consumer.metadata.namespace.as_ref());
    (namespace.map_or("", String::as_str), &cluster.name)
}

/// The Secrets and ConfigMaps that its pods mount, with their keys, for messages.
pub fn sources(consumer: &RaftConsumer) -> Vec<String> {
    request_sources(&consumer.spec.http.requests())
}

/// The copy of the cluster's CA, because a pod can mount only ConfigMaps of its own namespace. It is empty for plaintext.
pub fn config_map(consumer: &RaftConsumer, connection: &WorkerTransport) -> DesiredKubeObject {
    let name = names::consumer(&consumer.name_any());
    let cas = match connection {
        WorkerTransport::Plaintext => "",
        WorkerTransport::Tls(cas) => cas,
    };
    let body = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(consumer, KubeAppComponent::Consumer, &name),
        "data": {CA: cas},
    });
    DesiredKubeObject::new(KubeObjectKind::ConfigMap, name, Some(body))
}

/// The Deployment of the workers, and the revision of its pods. Old pods end before new ones start, because an old pod that declares the
/// consumer again would undo a change of the filter.
pub fn deployment(
    consumer: &RaftConsumer,
    connection: &WorkerTransport,
    image: &str,
) -> (DesiredKubeObject, String) {
    let name = names::consumer(&consumer.name_any());
    let labels = selector(consumer, KubeAppComponent::Consumer);
    let pod = pod(consumer, connection, image);
    let spec = &consumer.spec;
    let mut pod_metadata = template_metadata(
        consumer,
        KubeAppComponent::Consumer,
        spec.pod_labels.clone(),
        &spec.pod_annotations,
    );
    // Pods of a deleted RaftConsumer of the same name have another revision.
    let mut parts = vec![json!(consumer.uid()), pod.clone()];
    // Without labels and annotations, the revision is the same as in versions that lack these fields.
    if !spec.pod_labels.is_empty() || !spec.pod_annotations.is_empty() {
        parts.push(pod_metadata.clone());
    }
    let revision = digest(&Value::Array(parts));
    pod_metadata["annotations"][REVISION] = json!(revision);
    let body = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": metadata(consumer, KubeAppComponent::Consumer, &name),
        "spec": {
            "replicas": consumer.spec.replicas,
            "revisionHistoryLimit": 2,
            "strategy": {"type": "Recreate"},
            "selector": {"matchLabels": labels},
            "template": {"metadata": pod_metadata, "spec": pod},
        },
    });
    (
        DesiredKubeObject::new(KubeObjectKind::Deployment, name, Some(body)),
        revision,
    )
}

fn pod(consumer: &RaftConsumer, connection: &WorkerTransport, image: &str) -> Value {
    let (mut volumes, mut mounts): (Vec<Value>, Vec<Value>) =
        request_files(&consumer.spec.http.requests()).into_iter().unzip();
    let drain_seconds = drain(consumer).as_secs();
    let drain = variable("RAFTCTL_DELIVER_DRAIN", &format!("{drain_seconds}s"));
    let restores = variable("RAFTCTL_DELIVER_RESTORE_SETTINGS", "true");
    let mut variables = vec![endpoints(consumer), url(consumer), drain, restores];
    if *connection != WorkerTransport::Plaintext {
        let (namespace, cluster) = cluster_of(consumer);
        let config_map = names::consumer(&consumer.name_any());
        volumes.push(access_volume(&names::audience(namespace, cluster), &config_map));
        mounts.push(access_mount());
        variables.extend(access_variables());
    }
    let probe = |path: &str, seconds: u32, failures: u32| {
        json!({
            "httpGet": {"path": path, "port": CONSUMER_PORT},
            "periodSeconds": seconds,
            "timeoutSeconds": 5,
            "failureThreshold": failures,
        })
    };
    let mut pod = json!({
        "serviceAccountName": consumer.spec.service_account_name,
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": drain_seconds + EXIT_SECONDS,
        // The user is that of the image, or that which OpenShift assigns.
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "topologySpreadConstraints": [{
            "topologyKey": "kubernetes.io/hostname",
            "maxSkew": 1,
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": selector(consumer, KubeAppComponent::Consumer)},
        }],
        "volumes": volumes,
        "containers": [{
            "name": "deliver",
            "image": image,
            "imagePullPolicy": "IfNotPresent",
            "command": ["/raftctl"],
            "args": arguments(consumer),
            "env": environment(consumer, variables),
            "volumeMounts": mounts,
            "ports": [{"name": "consumer-http", "containerPort": CONSUMER_PORT, "protocol": "TCP"}],
            "livenessProbe": probe("/livez", 10, 6),
            "readinessProbe": probe("/readyz", 3, 3),
            "resources": consumer.spec.resources.or_request(requests::OTHERS),
            "securityContext": container_security(),
        }],
    });
    let spec = &consumer.spec;
    let tolerations = tolerations(&spec.tolerations);
    let placement = PodPlacement {
        affinity: spec.affinity.as_ref(),
        tolerations: &tolerations,
        node_selector: &spec.node_selector,
        priority_class_name: spec.priority_class_name.as_deref(),
    };
    for (field, value) in placement.fields() {
        pod[field] = value;
    }
    pod
}

/// The time that running attempts get when a pod stops: their whole timeout if possible, because an aborted attempt is repeated.
fn drain(consumer: &RaftConsumer) -> Duration {
    let timeout = consumer.spec.http.timeout.parse().unwrap_or_default();
    timeout.clamp(DRAIN_MIN, DRAIN_MAX)
}

/// The variables of the spec, and then the operator's. A value can refer only to earlier variables, so none can copy a URL from a Secret.
fn environment(consumer: &RaftConsumer, own: Vec<Value>) -> Vec<Value> {
    let own_count = own.len();
    let mut all = extras::with_variables(own, &consumer.spec.env);
    all.rotate_left(own_count);
    all
}

/// Short tolerations for those taints of a failed Kubernetes node that `given` does not name, and then `given`.
fn tolerations(given: &[Toleration]) -> Vec<Toleration> {
    let is_named = |taint: &str| {
        given.iter().any(|toleration| {
            let covers_eviction = matches!(toleration.effect.as_deref(), None | Some("" | NO_EXECUTE));
            covers_eviction && toleration.key.as_deref() == Some(taint)
        })
    };
    let others = FAILURE_TAINTS.into_iter().filter(|taint| !is_named(taint));
    let short = others.map(|taint| Toleration {
        key: Some(taint.into()),
        operator: Some("Exists".into()),
        effect: Some(NO_EXECUTE.into()),
        toleration_seconds: Some(TOLERATION_SECONDS),
        value: None,
    });
    short.chain(given.iter().cloned()).collect()
}

/// The headless Service has the addresses of all pods, so that a dead pod costs no timeout. The other Service has only ready pods, for a
/// worker whose node is cut off from the leader. Neither depends on the number of members.
fn endpoints(consumer: &RaftConsumer) -> Value {
    let (namespace, cluster) = cluster_of(consumer);
    let services =
        [names::peers(cluster).as_str(), cluster].map(|name| format!("{name}.{namespace}.svc:{CLIENT_PORT}"));
    variable("RAFTCTL_ENDPOINTS", &services.join(","))
}

fn url(consumer: &RaftConsumer) -> Value {
    let http = &consumer.spec.http;
    match &http.url_secret_name {
        Some(name) => {
            json!({"name": URL_VARIABLE, "valueFrom": {"secretKeyRef": {"name": name, "key": URL}}})
        }
        None => variable(
            URL_VARIABLE,
            &escape_variables(http.url.as_deref().unwrap_or_default()),
        ),
    }
}

/// The arguments of `raftctl deliver`. They give every setting of the consumer that the spec can have, because the cluster would keep the
/// earlier value of an omitted one.
///
/// The tags, the groups, the delay, the limits and the attempt timeout are exceptions: without these fields, the consumer keeps the settings
/// that it has.
fn arguments(consumer: &RaftConsumer) -> Vec<String> {
    let spec = &consumer.spec;
    let http = &consumer.spec.http;
    let mut arguments = vec![
        "deliver".to_owned(),
        name_in_cluster(consumer),
        "--update".to_owned(),
    ];
    if spec.subjects.is_empty() && spec.prefixes.is_empty() {
        arguments.push("--all-subjects".to_owned());
    }
    let subjects = spec
        .subjects
        .iter()
        .map(|subject| ("subject", Some(escape_variables(subject))));
    let prefixes = spec
        .prefixes
        .iter()
        .map(|prefix| ("prefix", Some(escape_variables(prefix))));
    let tags = spec
        .tags
        .iter()
        .map(|alternative| ("tags", Some(escape_variables(&alternative.join(",")))));
    let order = match spec.order {
        ConsumerOrderSpec::Subject => "subject",
        ConsumerOrderSpec::Log => "log",
    };
    let backoff = &http.retry.backoff;
    let others: [OptionalCliFlag; 12] = [
        ("order", Some(order.to_owned())),
        ("start", start(consumer)),
        ("delay", spec.delay.clone()),
        ("max-leases", spec.max_leases.map(|number| number.to_string())),
        ("max-rate", spec.max_rate.clone()),
        ("consumer-attempt-timeout", spec.attempt_timeout.clone()),
        ("parallel", http.parallel.map(|number| number.to_string())),
        ("batch", http.batch.map(|number| number.to_string())),
        ("attempt-timeout", Some(http.timeout.to_string())),
        ("retry-backoff", Some(format!("{}..{}", backoff.min, backoff.max))),
        (
            "attempts-max",
            Some(http.retry.max_attempts.unwrap_or(0).to_string()),
        ),
        ("http-listen", Some(format!("[::]:{CONSUMER_PORT}"))),
    ];
    let requests = request_flags(&http.requests());
    arguments.extend(to_arguments(
        subjects.chain(prefixes).chain(tags).chain(others).chain(requests),
    ));
    let down_statuses = http.down_statuses.iter();
    arguments.extend(down_statuses.map(|status| format!("--http-down-status={status}")));
    arguments.extend(group_arguments(&consumer.spec));
    arguments
}

fn group_arguments(spec: &RaftConsumerSpec) -> Vec<String> {
    let numbers = [
        ("group-depth", spec.group_depth),
        ("max-leases-per-group", spec.max_leases_per_group),
    ];
    let numbers = numbers.map(|(flag, number)| (flag, number.map(|number| number.to_string())));
    let priorities = spec.priorities.iter().flatten();
    let priorities = priorities.map(|(prefix, priority)| {
        (
            "priority",
            Some(format!("{}={priority}", escape_variables(prefix))),
        )
    });
    let mut arguments = to_arguments(numbers.into_iter().chain(priorities));
    if spec.priorities.as_ref().is_some_and(BTreeMap::is_empty) {
        arguments.push("--no-priorities".to_owned());
    }
    arguments
}

/// New is a time and not the word `new`, so that a pod which starts late, or waits for its access rule, misses nothing.
fn start(consumer: &RaftConsumer) -> Option<String> {
    let spec = &consumer.spec;
    let index = spec.start_index.map(|index| index.to_string());
    index
        .or_else(|| spec.start_time.clone())
        .or_else(|| match spec.start {
            Some(ConsumerStartSpec::First) => Some("first".to_owned()),
            Some(ConsumerStartSpec::New) | None => {
                consumer.creation_timestamp().map(|time| time.0.to_string())
            }
        })
}

#[cfg(test)]
pub(crate) mod tests {
    use k8s_openapi::api::apps::v1::Deployment;

    use super::*;
    use crate::resources::tests::arguments;

    /// RaftConsumer `billing/hook` of the cluster `shop/demo`. `changes` are merged into its spec, two levels deep.
    pub(crate) fn consumer(changes: &str) -> RaftConsumer {
        let mut spec = json!({
            "clusterRef": {"namespace": "shop", "name": "demo"},
            "serviceAccountName": "worker",
            "http": {"url": "http://a"},
        });
        let changes: Value = serde_saphyr::from_str(changes).unwrap();
        for (key, value) in changes.as_object().unwrap() {
            match (spec[key].as_object_mut(), value.as_object()) {
                (Some(present), Some(more)) => present.extend(more.clone()),
                _ => spec[key] = value.clone(),
            }
        }
        let metadata = json!({
            "name": "hook", "namespace": "billing", "uid": "c-1", "generation": 1, "resourceVersion": "1",
            "creationTimestamp": "2026-01-31T12:00:00Z",
        });
        let object = json!({"apiVersion": "raftlog.io/v1alpha1", "kind": "RaftConsumer", "metadata": metadata, "spec": spec});
        serde_json::from_value(object).unwrap()
    }

    fn body(changes: &str, connection: &WorkerTransport) -> Value {
        deployment(&consumer(changes), connection, "raft-node:1")
            .0
            .body
            .unwrap()
    }

    #[test]
    fn arguments_have_every_setting_of_the_consumer() {
        let defaults =
            "--attempt-timeout=30s --retry-backoff=1s..1m --attempts-max=0 --http-listen=[::]:8080";
        for (spec, expected) in [
            ("{}", format!("--all-subjects --order=subject --start=2026-01-31T12:00:00Z {defaults}")),
            (
                "{subjects: ['-$(A)'], prefixes: [a/, b/], order: Log, start: First}",
                format!("--subject=-$$(A) --prefix=a/ --prefix=b/ --order=log --start=first {defaults}"),
            ),
            (
                "{start: First, http: {downStatuses: [410, 302]}}",
                format!("--all-subjects --order=subject --start=first {defaults} --http-down-status=410 --http-down-status=302"),
            ),
            (
                "{tags: [[a, '$(B)'], [-c]], start: First}",
                format!("--all-subjects --tags=a,$$(B) --tags=-c --order=subject --start=first {defaults}"),
            ),
            (
                "{startIndex: 7, groupDepth: 2, priorities: {'-$(A)=/': -1, b/: 2}, maxLeasesPerGroup: 3}",
                format!(
                    "--all-subjects --order=subject --start=7 {defaults} --group-depth=2 --max-leases-per-group=3 --priority=-$$(A)=/=-1 \
                     --priority=b/=2"
                ),
            ),
            (
                "{startIndex: 7, groupDepth: 2, priorities: {}, maxLeasesPerGroup: 0}",
                format!("--all-subjects --order=subject --start=7 {defaults} --group-depth=2 --max-leases-per-group=0 --no-priorities"),
            ),
            ("{startIndex: 7}", format!("--all-subjects --order=subject --start=7 {defaults}")),
            ("{startIndex: 7, delay: 7d}", format!("--all-subjects --order=subject --start=7 --delay=7d {defaults}")),
            (
                "{startIndex: 7, maxLeases: 0, maxRate: 30/m, attemptTimeout: 5m}",
                format!("--all-subjects --order=subject --start=7 --max-leases=0 --max-rate=30/m --consumer-attempt-timeout=5m {defaults}"),
            ),
            ("{startIndex: 7, delay: 0s}", format!("--all-subjects --order=subject --start=7 --delay=0s {defaults}")),
            (
                "{startTime: '2026-01-01T00:00:00+01:00', http: {signingSecretName: s, parallel: 2, batch: 3, timeout: 4s, \
                 retry: {maxAttempts: 5, backoff: {max: 6s}}}}",
                "--all-subjects --order=subject --start=2026-01-01T00:00:00+01:00 --parallel=2 --batch=3 --attempt-timeout=4s \
                 --retry-backoff=1s..6s --attempts-max=5 --http-listen=[::]:8080 \
                 --http-signing-secret-file=/etc/raftlog/http-executor/secret"
                    .to_owned(),
            ),
        ] {
            let body = body(spec, &WorkerTransport::Plaintext);
            let found = arguments(&body["spec"]["template"]["spec"]["containers"][0]);
            assert_eq!(found, format!("deliver billing.hook --update {expected}"), "{spec}");
        }
    }

    #[test]
    fn a_pod_has_a_token_for_its_cluster_only() {
        let body = body(
            "{http: {url: null, urlSecretName: u}}",
            &WorkerTransport::Tls("ca".into()),
        );
        assert_eq!(
            json!(serde_json::from_value::<Deployment>(body.clone()).unwrap()),
            body
        );
        assert_eq!(body["spec"]["strategy"]["type"], "Recreate");
        assert_eq!(body["metadata"]["ownerReferences"][0]["kind"], "RaftConsumer");
        let pod = &body["spec"]["template"]["spec"];
        assert_eq!(pod["automountServiceAccountToken"], false);
        let sources = &pod["volumes"][0]["projected"]["sources"];
        assert_eq!(
            sources[0]["serviceAccountToken"]["audience"],
            "raftlog.io/shop/demo"
        );
        assert_eq!(sources[1]["configMap"]["name"], "hook-consumer");
        let variables = &pod["containers"][0]["env"];
        assert_eq!(
            variables[0]["value"],
            "demo-peers.shop.svc:5001,demo.shop.svc:5001"
        );
        assert_eq!(
            variables[1]["valueFrom"]["secretKeyRef"],
            json!({"name": "u", "key": "url"})
        );
    }

    #[test]
    fn a_stopping_pod_lets_attempts_use_their_timeout_up_to_a_minute() {
        for (spec, drain, grace) in [
            ("{}", "30s", 50),
            ("{http: {timeout: 1s}}", "10s", 30),
            ("{http: {timeout: 60m}}", "60s", 80),
        ] {
            let pod = pod(&consumer(spec), &WorkerTransport::Plaintext, "image");
            let variables = pod["containers"][0]["env"].as_array().unwrap();
            assert!(
                variables.contains(&variable("RAFTCTL_DELIVER_DRAIN", drain)),
                "{spec}"
            );
            assert_eq!(pod["terminationGracePeriodSeconds"], grace, "{spec}");
        }
    }

    #[test]
    fn neither_scaling_nor_another_ca_restarts_pods() {
        let template =
            |spec, cas: &str| body(spec, &WorkerTransport::Tls(cas.into()))["spec"]["template"].take();
        assert_eq!(template("{}", "old"), template("{replicas: 3}", "new"));
        assert_ne!(
            template("{}", "old")["metadata"],
            template("{prefixes: [a]}", "old")["metadata"]
        );
    }

    #[test]
    fn pods_have_the_settings_of_the_spec_and_keep_those_of_the_operator() {
        let spec = "{nodeSelector: {pool: a}, priorityClassName: high, affinity: {nodeAffinity: {}}, \
                    tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists}], \
                    podLabels: {team: blue, app.kubernetes.io/component: node}, podAnnotations: {note: a}, \
                    env: [{name: A, value: '$(REPLICATOR_HTTP_URL)'}, {name: RAFTCTL_ENDPOINTS, value: other}]}";
        let template = body(spec, &WorkerTransport::Plaintext)["spec"]["template"].take();
        for (pointer, expected) in [
            ("/metadata/labels/team", "blue"),
            ("/metadata/labels/app.kubernetes.io~1component", "consumer"),
            ("/metadata/annotations/note", "a"),
            ("/spec/nodeSelector/pool", "a"),
            ("/spec/priorityClassName", "high"),
        ] {
            assert_eq!(template.pointer(pointer), Some(&json!(expected)), "{pointer}");
        }
        let pod = &template["spec"];
        assert_eq!(pod["affinity"], json!({"nodeAffinity": {}}));
        let expected = json!([
            {"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5},
            {"key": "node.kubernetes.io/unreachable", "operator": "Exists"},
        ]);
        assert_eq!(pod["tolerations"], expected);
        let variables = pod["containers"][0]["env"].as_array().unwrap();
        let names: Vec<&Value> = variables.iter().map(|variable| &variable["name"]).collect();
        assert_eq!(
            names,
            [
                "A",
                "RAFTCTL_ENDPOINTS",
                URL_VARIABLE,
                "RAFTCTL_DELIVER_DRAIN",
                "RAFTCTL_DELIVER_RESTORE_SETTINGS"
            ]
        );
        assert_ne!(variables[1]["value"], "other");
    }

    #[test]
    fn labels_and_annotations_change_the_revision_only_if_there_are_any() {
        let revision = |spec: &str| deployment(&consumer(spec), &WorkerTransport::Plaintext, "image").1;
        let plain = pod(&consumer("{}"), &WorkerTransport::Plaintext, "image");
        assert_eq!(revision("{}"), digest(&json!(["c-1", plain])));
        assert_ne!(revision("{}"), revision("{podLabels: {a: b}}"));
        assert_ne!(revision("{}"), revision("{podAnnotations: {a: b}}"));
    }
}
