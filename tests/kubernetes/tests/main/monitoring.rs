//! The chart's `monitoring.enabled`, with the CRDs of the Prometheus operator and a real Prometheus in the network of a Kubernetes node.
//!
//! The Prometheus operator itself does not run: the test turns the stored `PodMonitors` into the configuration of Prometheus.

use std::fs;
use std::process::{Child, Stdio};

use kubernetes_tests::command::{run, try_run, try_run_with};
use kubernetes_tests::installation::{OPERATOR, OperatorInstallation, RELEASE};
use kubernetes_tests::kube_node_faults::KubeNodeFaultInjector;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::alerts;

const MODULE: &str = "github.com/prometheus-operator/prometheus-operator@v0.92.1";
const ADDRESS: &str = "127.0.0.1:19090";
/// The ledger, with results that depend on the pod.
const DIVERGING: &str = "import os, pathlib, socket, sys; sys.path.insert(0, '/ledger'); import ledger, raftlog; \
    ledger.Ledger._apply = lambda *_: str(socket.gethostname() == 'demo-2'); \
    raftlog.serve(ledger.Ledger(pathlib.Path(os.environ['STATE_MACHINE_DATA_DIR'])))";

/// The CRDs that this test has created, and deletes when this is dropped.
struct PrometheusCrdGuard(Vec<String>);

impl PrometheusCrdGuard {
    fn create() -> Self {
        let module: Value = serde_json::from_str(&run("go", &["mod", "download", "-json", MODULE])).unwrap();
        let mut created = Self(Vec::new());
        for kind in ["podmonitors", "prometheusrules", "servicemonitors"] {
            let name = format!("crd/{kind}.monitoring.coreos.com");
            if try_run("kubectl", &["get", &name]).is_err() {
                let file = format!(
                    "{}/example/prometheus-operator-crd/monitoring.coreos.com_{kind}.yaml",
                    text(&module["Dir"])
                );
                run("kubectl", &["create", "--filename", &file]);
                created.0.push(name.clone());
                eventually(&name, || {
                    try_run("kubectl", &["wait", "--for=condition=Established", &name])
                });
            }
        }
        created
    }
}

impl Drop for PrometheusCrdGuard {
    fn drop(&mut self) {
        for name in &self.0 {
            if let Err(why) = try_run("kubectl", &["delete", name]) {
                println!("cannot clean up: {why}");
            }
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The ports with this name of a running pod, with the labels of Prometheus' discovery.
fn targets(pod: &Value, name: &Value) -> Vec<Value> {
    let Some(address) = pod["status"]["podIP"].as_str() else {
        return Vec::new();
    };
    let mut labels = json!({"namespace": pod["metadata"]["namespace"], "pod": pod["metadata"]["name"]});
    for (key, value) in pod["metadata"]["labels"].as_object().unwrap() {
        labels[format!(
            "__meta_kubernetes_pod_label_{}",
            key.replace(['.', '/', '-'], "_")
        )] = value.clone();
    }
    let containers = list(&pod["spec"]["containers"]).chain(list(&pod["spec"]["initContainers"]));
    let ports = containers
        .flat_map(|container| list(&container["ports"]))
        .filter(|port| port["name"] == *name);
    ports
        .map(|port| json!({"targets": [format!("{address}:{}", port["containerPort"])], "labels": labels}))
        .collect()
}

/// A label selector in the syntax of kubectl.
fn selector(given: &Value) -> String {
    let labels = given["matchLabels"].as_object().unwrap().iter();
    let labels = labels.map(|(key, value)| format!("{key}={}", text(value)));
    let sets = list(&given["matchExpressions"]).map(|set| {
        let values: Vec<&str> = list(&set["values"]).map(text).collect();
        format!(
            "{} {} ({})",
            text(&set["key"]),
            text(&set["operator"]).to_lowercase(),
            values.join(",")
        )
    });
    labels.chain(sets).collect::<Vec<_>>().join(",")
}

/// The configuration for all `PodMonitors`, and the pods that they select now.
fn configuration(installed: &OperatorInstallation) -> String {
    let mut jobs = Vec::new();
    for monitor in installed.objects("podmonitors", "").unwrap() {
        let spec = &monitor["spec"];
        // Without a selector, a PodMonitor looks in its own namespace.
        let namespaces = &spec["namespaceSelector"];
        assert!(
            namespaces.is_null() || *namespaces == json!({"matchNames": [installed.namespace()]}),
            "{spec}"
        );
        let pods = installed.objects("pods", &selector(&spec["selector"])).unwrap();
        for endpoint in list(&spec["podMetricsEndpoints"]) {
            let found: Vec<Value> = pods
                .iter()
                .flat_map(|pod| targets(pod, &endpoint["port"]))
                .collect();
            jobs.push(json!({
                "job_name": endpoint["port"],
                "honor_labels": endpoint["honorLabels"] == true,
                "relabel_configs": endpoint["relabelings"],
                "metric_relabel_configs": endpoint["metricRelabelings"],
                "static_configs": found,
            }));
        }
    }
    let global = json!({"scrape_interval": "2s", "evaluation_interval": "1s"});
    let all = json!({"global": global, "rule_files": ["alerts.yaml"], "scrape_configs": jobs});
    all.to_string()
        .replace("sourceLabels", "source_labels")
        .replace("targetLabel", "target_label")
}

struct InClusterPrometheus<'a> {
    injector: &'a KubeNodeFaultInjector,
    kube_node: String,
    child: Child,
    _directory: TempDir,
}

impl<'a> InClusterPrometheus<'a> {
    fn start(installed: &OperatorInstallation, injector: &'a KubeNodeFaultInjector) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let rules = installed.object("prometheusrule", RELEASE).unwrap();
        fs::write(
            directory.path().join("alerts.yaml"),
            alerts::with_short_durations(&rules["spec"].to_string()),
        )
        .unwrap();
        fs::write(directory.path().join("prometheus.yaml"), configuration(installed)).unwrap();
        let kube_node = text(&installed.object("pod", "demo-0").unwrap()["spec"]["nodeName"]).to_owned();
        let location = directory.path().display();
        let mut command = injector.command_in_network(&kube_node, "prometheus");
        command.args([
            format!("--config.file={location}/prometheus.yaml"),
            format!("--storage.tsdb.path={location}/data"),
            format!("--web.listen-address={ADDRESS}"),
            "--log.level=error".to_owned(),
        ]);
        let child = command.stdin(Stdio::null()).spawn().unwrap();
        Self {
            injector,
            kube_node,
            child,
            _directory: directory,
        }
    }

    /// Waits until the query has a result.
    fn until(&self, query: &str) {
        eventually(query, || {
            let mut command = self.injector.command_in_network(&self.kube_node, "promtool");
            let output = command
                .args(["query", "instant", &format!("http://{ADDRESS}"), query])
                .output()
                .unwrap();
            let has_result = String::from_utf8_lossy(&output.stdout).contains("=>");
            has_result.then_some(()).ok_or_else(|| format!("{output:?}"))
        });
    }

    fn until_firing(&self, alert: &str, cluster: &str) {
        self.until(&format!(
            r#"ALERTS{{alertstate="firing", alertname="{alert}", raftcluster="{cluster}"}}"#
        ));
    }
}

impl Drop for InClusterPrometheus<'_> {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Installs the chart's objects. Helm only warns of fields that a CRD does not have, so kubectl checks them again.
fn enable(installed: &OperatorInstallation, values: &[&str]) {
    installed.set(values);
    let namespace = format!("--namespace={}", installed.namespace());
    let manifest = run("helm", &["get", "manifest", RELEASE, &namespace]);
    let check = [
        "apply",
        "--dry-run=server",
        "--validate=strict",
        "--filename=-",
        &namespace,
    ];
    try_run_with("kubectl", &check, &manifest).unwrap();
}

pub(crate) fn pod_monitors_find_all_programs_and_the_operators_alerts_fire(images: &ImagesUnderTest) {
    for name in ["go", "prometheus", "promtool"] {
        requirements::binary(name);
    }
    let ledger = requirements::image("ledger", images.ledger.as_deref());
    let injector = KubeNodeFaultInjector::from_env();
    let _definitions = PrometheusCrdGuard::create();
    let installed = OperatorInstallation::new("monitoring", images);
    enable(&installed, &["serviceMonitor.enabled=true"]);
    enable(&installed, &["monitoring.enabled=true"]);
    let mut spec = small_spec(1);
    spec["storage"]["storageClassName"] = json!("missing");
    RaftClusterHandle::create(&installed, "stuck", &spec);
    let mut spec = small_spec(3);
    spec["replicator"] =
        json!({"executor": {"stateMachine": {"image": ledger, "command": ["python3", "-c", DIVERGING]}}});
    RaftClusterHandle::create(&installed, "demo", &spec).until_ready(3);
    installed.kubectl(&[
        "exec", "demo-0", "-c", "node", "--", "/raftctl", "submit", "differs",
    ]);

    let spec = json!({"clusterRef": {"name": "demo"}, "prefixes": ["none/"], "http": {"url": "http://127.0.0.1:9/"}});
    let consumer = json!({"apiVersion": "raftlog.io/v1alpha1", "kind": "RaftConsumer", "metadata": {"name": "hook"}, "spec": spec});
    installed.apply(&consumer).unwrap();
    installed.kubectl(&[
        "wait",
        "raftconsumer/hook",
        "--for=condition=Ready",
        "--timeout=3m",
    ]);

    let prometheus = InClusterPrometheus::start(&installed, &injector);
    prometheus.until(r#"up{raftconsumer="hook", raftcluster=""} == 1"#);
    let labels = format!(r#"namespace="{}", raftcluster="demo""#, installed.namespace());
    for metric in ["raftlog_node_term", "raftlog_replicator_executed_index"] {
        prometheus.until(&format!("count({metric}{{{labels}}}) == 3"));
    }
    prometheus.until(&format!(
        r#"raftlog_operator_cluster_condition{{{labels}, condition="Available", status="true"}} == 1"#
    ));
    prometheus.until_firing("RaftClusterUnavailable", "stuck");
    prometheus.until_firing("RaftClusterDegraded", "stuck");
    prometheus.until_firing("RaftStateDiverged", "demo");
    let scale = |replicas| installed.kubectl(&["scale", "deployment", RELEASE, "--replicas", replicas]);
    scale("0");
    prometheus.until_firing("RaftOperatorDown", "");
    drop(prometheus);

    installed.kubectl(&["delete", "rolebinding", RELEASE]);
    scale("1");
    eventually("an operator without permissions", || {
        installed.try_kubectl(&[
            "wait",
            "pod",
            "--selector",
            OPERATOR,
            "--for=jsonpath={.status.podIP}",
        ])
    });
    InClusterPrometheus::start(&installed, &injector).until_firing("RaftOperatorFailing", "");
}
