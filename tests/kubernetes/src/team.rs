//! A team: a namespace that enforces restricted Pod Security, with a ServiceAccount, a Secret, an endpoint and a RaftConsumer.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread;

use serde_json::{Value, json};

use crate::command::{run, try_run, try_run_with};
use crate::installation::OperatorInstallation;
use crate::raft_cluster::{KubeStatusCondition, condition};
use crate::requirements;
use crate::wait::eventually;

/// The name of its RaftConsumer, ServiceAccount and Secret.
const NAME: &str = "hook";

/// The namespace is removed when this is dropped.
#[derive(Debug)]
pub struct TenantTestNamespace {
    namespace: String,
    secret: String,
}

/// A request that the endpoint has got.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantHttpDeliveryRequest {
    /// `taken`, `rejected`, `forged` or `down`.
    pub outcome: String,
    /// When it came.
    pub at_ms: i64,
    /// The subject of its operation.
    pub subject: String,
    /// The data of its operation.
    pub data: String,
}

/// Returns the directory of the library that endpoints need, or skips the test.
pub fn require_library() -> PathBuf {
    requirements::installed("webhook_libraries/python/standardwebhooks")
}

impl TenantTestNamespace {
    /// Creates the namespace. `letter` makes its signing secret differ from those of other teams.
    pub fn new(installed: &OperatorInstallation, letter: char) -> Self {
        let namespace = format!("{}-{letter}", installed.namespace());
        run("kubectl", &["create", "namespace", &namespace]);
        let team = Self {
            namespace,
            secret: format!("whsec_{}", letter.to_string().repeat(32)),
        };
        team.kubectl(&[
            "label",
            "namespace",
            &team.namespace,
            "pod-security.kubernetes.io/enforce=restricted",
        ]);
        team
    }

    /// Its namespace.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The name of its consumer in the cluster.
    pub fn consumer(&self) -> String {
        format!("{}.{NAME}", self.namespace)
    }

    /// The access rule that it needs.
    pub fn rule(&self) -> Value {
        json!({"who": {"serviceAccount": format!("{}/{NAME}", self.namespace)}, "may": ["consume", "read"]})
    }

    /// Runs `kubectl` in the namespace, and returns its stdout.
    pub fn kubectl(&self, arguments: &[&str]) -> String {
        self.try_kubectl(arguments).unwrap_or_else(|why| panic!("{why}"))
    }

    /// Like [`TenantTestNamespace::kubectl`], but returns all output if it fails.
    pub fn try_kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        try_run(
            "kubectl",
            &[&["--namespace", self.namespace.as_str()], arguments].concat(),
        )
    }

    fn apply(&self, manifest: &Value) {
        let arguments = ["--namespace", &self.namespace, "apply", "--filename=-"];
        try_run_with("kubectl", &arguments, &manifest.to_string()).unwrap_or_else(|why| panic!("{why}"));
    }

    /// Creates the ServiceAccount of its pods.
    pub fn create_account(&self) {
        self.kubectl(&["create", "serviceaccount", NAME]);
    }

    /// Creates the Secret with its signing secret, and the URL of its endpoint.
    pub fn create_secret(&self) {
        let secret = format!("--from-literal=secret={}", self.secret);
        self.kubectl(&[
            "create",
            "secret",
            "generic",
            NAME,
            &secret,
            "--from-literal=url=http://endpoint:8080/",
        ]);
    }

    /// Applies its RaftConsumer for the subjects that begin with `orders/`.
    pub fn apply_consumer(&self, cluster_namespace: &str, cluster: &str) {
        self.apply(&json!({
            "apiVersion": "raftlog.io/v1alpha1", "kind": "RaftConsumer", "metadata": {"name": NAME},
            "spec": {
                "clusterRef": {"namespace": cluster_namespace, "name": cluster},
                "serviceAccountName": NAME,
                "prefixes": ["orders/"],
                "start": "New",
                "http": {"url": "http://endpoint:8080/", "signingSecretName": NAME, "retry": {"backoff": {"max": "10s"}}},
            },
        }));
    }

    /// Changes the spec of its RaftConsumer by a merge patch, or returns why that is rejected.
    pub fn try_patch(&self, spec: &Value) -> Result<String, String> {
        let patch = json!({"spec": spec}).to_string();
        self.try_kubectl(&["patch", "raftconsumer", NAME, "--type=merge", "--patch", &patch])
    }

    /// Its RaftConsumer.
    pub fn object(&self) -> Result<Value, String> {
        let text = self.try_kubectl(&["get", "raftconsumer", NAME, "--output=json"])?;
        serde_json::from_str(&text).map_err(|error| error.to_string())
    }

    /// A condition of its RaftConsumer, if that is about the current spec.
    pub fn condition(&self, kind: &str) -> Result<KubeStatusCondition, String> {
        condition(&self.object()?, kind)
    }

    /// Waits until a condition has a value for that reason, and returns its message.
    pub fn until(&self, kind: &str, is: bool, reason: &str) -> String {
        eventually(
            &format!("{kind} {is} with reason {reason} in {}", self.namespace),
            || {
                let found = self.condition(kind)?;
                (found.is_true == is && found.reason == reason)
                    .then(|| found.message.clone())
                    .ok_or_else(|| format!("{found:?}"))
            },
        )
    }

    /// Waits for an Event with this reason about its RaftConsumer.
    pub fn until_event(&self, reason: &str) {
        let selector = format!("--field-selector=involvedObject.kind=RaftConsumer,reason={reason}");
        eventually(&format!("an Event {reason}"), || {
            let names = self.try_kubectl(&["get", "events", &selector, "--output=name"])?;
            (!names.is_empty())
                .then_some(())
                .ok_or_else(|| "there is none".to_owned())
        });
    }

    /// The UIDs of the pods of its RaftConsumer, and how often their containers have restarted.
    pub fn workers(&self) -> String {
        let fields =
            "--output=jsonpath={.items[*].metadata.uid} {.items[*].status.containerStatuses[*].restartCount}";
        self.kubectl(&[
            "get",
            "pods",
            "--selector=app.kubernetes.io/component=consumer",
            fields,
        ])
    }

    /// Runs raftctl in a pod of its RaftConsumer.
    pub fn raftctl(&self, arguments: &[&str]) -> Result<String, String> {
        self.try_kubectl(&[&["exec", "deployment/hook-consumer", "--", "/raftctl"], arguments].concat())
    }

    /// Starts its endpoint, which rejects one subject. `image` has `python3` on its PATH.
    pub fn start_endpoint(&self, image: &str, rejected: &str) {
        let library = require_library().display().to_string();
        self.kubectl(&["create", "configmap", "library", "--from-file", &library]);
        self.apply(&json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "endpoint"},
            "spec": {"selector": {"app": "endpoint"}, "ports": [{"port": 8080}]},
        }));
        let variables = [
            ("SECRET", self.secret.as_str()),
            ("REJECTED", rejected),
            ("PYTHONPATH", "/library"),
        ];
        // A pod is rejected until Kubernetes has created this account.
        eventually("the default ServiceAccount", || {
            self.try_kubectl(&["get", "serviceaccount", "default"])
        });
        self.apply(&json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "endpoint", "labels": {"app": "endpoint"}},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
                "containers": [{
                    "name": "endpoint",
                    "image": image,
                    "imagePullPolicy": "IfNotPresent",
                    "command": ["python3", "-c", include_str!("endpoint.py")],
                    "env": variables.map(|(name, value)| json!({"name": name, "value": value})),
                    "volumeMounts": [
                        {"name": "state", "mountPath": "/state"},
                        {"name": "library", "mountPath": "/library/standardwebhooks"},
                    ],
                    "startupProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 120},
                    "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                }],
                "volumes": [{"name": "state", "emptyDir": {}}, {"name": "library", "configMap": {"name": "library"}}],
            },
        }));
        self.kubectl(&["wait", "pod/endpoint", "--for=condition=Ready", "--timeout=3m"]);
    }

    /// Runs a command in the pod of its endpoint.
    pub fn at_endpoint(&self, command: &[&str]) -> Result<String, String> {
        self.try_kubectl(&[&["exec", "endpoint", "--"], command].concat())
    }

    /// All requests to its endpoint, in the order of their arrival.
    pub fn requests(&self) -> Result<Vec<TenantHttpDeliveryRequest>, String> {
        let request = |line: &str| {
            let mut words = line.split(' ');
            Some(TenantHttpDeliveryRequest {
                outcome: words.next()?.to_owned(),
                at_ms: words.next()?.parse().ok()?,
                subject: words.next()?.to_owned(),
                data: words.next()?.to_owned(),
            })
        };
        let lines = self.at_endpoint(&["cat", "/state/requests"])?;
        lines
            .lines()
            .map(|line| request(line).ok_or_else(|| format!("an incomplete line: {line}")))
            .collect()
    }

    /// The data that its endpoint has accepted, by subject, in the order of their first arrival.
    pub fn accepted(&self) -> Result<BTreeMap<String, Vec<String>>, String> {
        let mut taken: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for request in self
            .requests()?
            .into_iter()
            .filter(|request| request.outcome == "taken")
        {
            let of_subject = taken.entry(request.subject).or_default();
            if !of_subject.contains(&request.data) {
                of_subject.push(request.data);
            }
        }
        Ok(taken)
    }
}

impl Drop for TenantTestNamespace {
    fn drop(&mut self) {
        if thread::panicking() {
            for arguments in [
                &["get", "raftconsumer,all", "--output=wide"][..],
                &["describe", "raftconsumer"],
                &["logs", "deployment/hook-consumer", "--tail=40"],
                &["logs", "endpoint", "--tail=20"],
            ] {
                let said = self.try_kubectl(arguments).unwrap_or_else(|why| why);
                println!("--- kubectl {}\n{said}", arguments.join(" "));
            }
        }
        if let Err(why) = try_run(
            "kubectl",
            &["delete", "namespace", &self.namespace, "--timeout=3m"],
        ) {
            println!("cannot clean up: {why}");
        }
    }
}
