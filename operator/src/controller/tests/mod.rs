//! Tests of the whole controller with an API server that can revoke RBAC permissions.

mod api_server;
mod consumers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kube::core::DynamicObject;
use kube::runtime::watcher::Event;
use prometheus_client::registry::Registry;
use raftlog_telemetry::exposition::{self, MetricsFormat};
use serde_json::{Value, json};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use self::api_server::{MockApiServer, MockStoredSpec};
use super::apply::applier::ReconcileStepApplier;
use super::observe::cache::KubeObjectCache;
use super::observe::dialer::PodDialer;
use super::observe::listener::NamespacedName;
use super::observe::missing_pods::{PodCreationError, latest_warning};
use super::observe::watches::{KubeWatchMonitor, WATCH_FAILURE_GRACE};
use super::plan::step::ReconcileStep;
use super::report::metrics::OperatorMetrics;
use super::view::observer::RaftClusterObserver;
use super::{ControllerConfig, run};
use crate::crd::status::{ClusterImages, RaftClusterStatus};
use crate::resources::record::OperatorClusterRecord;
use crate::resources::stateful_set::ClaimTemplate;
use crate::resources::{DesiredKubeObject, KubeObjectKind};

/// Long enough for every pause of the operator.
const SETTLE_TIME: Duration = Duration::from_secs(90);

struct ControllerFixture {
    server: MockApiServer,
    watches: KubeWatchMonitor,
    metrics: OperatorMetrics,
    task: AbortHandle,
}

impl Drop for ControllerFixture {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ControllerFixture {
    fn start(server: MockApiServer) -> Self {
        let options = ControllerConfig {
            namespaces: Vec::new(),
            default_images: ClusterImages::default(),
            certificates_by_default: false,
        };
        let watches = KubeWatchMonitor::default();
        let metrics = OperatorMetrics::default();
        let run = run(server.client(), options, metrics.clone(), watches.clone());
        Self {
            task: tokio::spawn(run).abort_handle(),
            metrics,
            watches,
            server,
        }
    }

    /// Waits for a matching write; returns its body.
    async fn writes(&self, matches: impl Fn(&str, &Value) -> bool) -> Value {
        let start = Instant::now();
        loop {
            if let Some(body) = self.server.find_written(&matches) {
                return body;
            }
            assert!(
                start.elapsed() < SETTLE_TIME,
                "no write matches: {:#?}",
                self.server.written()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// All metrics as text.
    fn metrics(&self) -> String {
        let mut registry = Registry::default();
        self.metrics.register(&mut registry);
        exposition::encode(&registry, MetricsFormat::Text).unwrap()
    }

    /// The changes of the next 90 s.
    async fn changes(&self) -> Vec<String> {
        self.server.clear_written();
        tokio::time::sleep(SETTLE_TIME).await;
        self.changes_so_far()
    }

    /// Takes the paths of all writes, except for status and Events.
    fn changes_so_far(&self) -> Vec<String> {
        let written = self.server.written().into_iter().map(|(path, _)| path);
        self.server.clear_written();
        written
            .filter(|path| !path.ends_with("/status") && !path.ends_with("/events"))
            .collect()
    }
}

/// A RaftCluster with this spec. Unless that has `tls`, it gets no certificates, and so has to admit anonymous clients.
fn server(spec: &Value) -> MockApiServer {
    server_with(&admitting_anonymous(spec))
}

fn admitting_anonymous(spec: &Value) -> Value {
    let mut spec = spec.clone();
    if spec.get("tls").is_none() {
        spec["access"] = json!({"anonymous": ["submit"]});
    }
    spec
}

fn server_with(spec: &Value) -> MockApiServer {
    let server = MockApiServer::default();
    server.put(
        "raftclusters",
        json!({
            "apiVersion": "raftlog.io/v1alpha1",
            "kind": "RaftCluster",
            "metadata": {"name": "demo", "namespace": "shop", "uid": "u-2", "resourceVersion": "1", "generation": 1},
            "spec": spec,
        }),
    );
    server
}

/// Matches a status with that condition and reason.
fn status_with(kind: &str, reason: &str) -> impl Fn(&str, &Value) -> bool {
    move |path, body| {
        let conditions = body["status"]["conditions"].as_array();
        path.ends_with("/raftclusters/demo/status")
            && conditions.is_some_and(|all| {
                all.iter()
                    .any(|condition| condition["type"] == kind && condition["reason"] == reason)
            })
    }
}

fn event(reason: &str) -> impl Fn(&str, &Value) -> bool {
    move |path, body| path.ends_with("/namespaces/shop/events") && body["reason"] == reason
}

fn is_service(path: &str, _: &Value) -> bool {
    path.ends_with("/services/demo")
}

#[tokio::test(start_paused = true)]
async fn a_missing_permission_to_list_is_reported_until_it_is_granted() {
    let server = server(&json!({"replicas": 3}));
    server.forbid("networkpolicies");
    let start = Instant::now();
    let controller = ControllerFixture::start(server);
    let event = controller.writes(event("CannotWatch")).await;
    assert!(
        start.elapsed() >= WATCH_FAILURE_GRACE,
        "the failure may be transient"
    );
    let note = event["note"].as_str().unwrap();
    for part in [
        "cannot list NetworkPolicy objects",
        "networkpolicies is forbidden",
        "ServiceAccount",
    ] {
        assert!(note.contains(part), "{note}");
    }
    assert_eq!(event["type"], "Warning");
    assert!(controller.watches.check(Instant::now()).is_err());
    let metrics = controller.metrics();
    for (condition, status) in [("Degraded", "true"), ("Ready", "unknown")] {
        let sample = format!(
            "\nraftlog_operator_cluster_condition{{namespace=\"shop\",raftcluster=\"demo\",condition=\"{condition}\",\
             status=\"{status}\"}} 1\n"
        );
        assert!(metrics.contains(&sample), "{sample}{metrics}");
    }
    assert_eq!(controller.changes().await, [""; 0]);

    controller.server.allow_all();
    controller.writes(is_service).await;
    controller.watches.check(Instant::now()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_operator_changes_nothing_while_its_view_is_outdated() {
    let controller = ControllerFixture::start(server(&json!({"replicas": 3})));
    controller.writes(is_service).await;
    controller.server.forbid("pods");
    let status = controller.writes(status_with("Degraded", "CannotWatch")).await;
    assert_eq!(
        status["status"]["ready"], "0/3",
        "the rest of the status is still written"
    );
    controller.writes(event("Degraded")).await;
    assert!(controller.watches.check(Instant::now()).is_err());
    assert_eq!(controller.changes().await, [""; 0]);

    controller.server.allow_all();
    controller.writes(is_service).await;
    controller.writes(status_with("Progressing", "Waiting")).await;
}

#[tokio::test(start_paused = true)]
async fn a_field_that_disappears_during_a_gap_is_lost() {
    for (gap, expected) in [
        ("none", "NoObstacle"),
        ("watch", "FieldsLost"),
        ("refusal", "FieldsLost"),
    ] {
        let controller = ControllerFixture::start(server(
            &json!({"replicas": 3, "env": [{"name": "A", "value": "b"}]}),
        ));
        controller.writes(is_service).await;
        if gap == "watch" {
            controller.server.forbid("raftclusters");
            controller.writes(status_with("Degraded", "CannotWatch")).await;
        } else if gap == "refusal" {
            controller.server.edit(2, &json!({"replicas": "three"}));
            controller.writes(event("InvalidSpec")).await;
        }
        controller
            .server
            .edit(3, &admitting_anonymous(&json!({"replicas": 5})));
        controller.server.allow_all();
        let has_reason = status_with("Stalled", expected);
        controller
            .writes(|path, body| has_reason(path, body) && body["status"]["observedGeneration"] == 3)
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_says_that_the_removal_of_retention_all_changes_nothing() {
    let controller = ControllerFixture::start(server(&json!({"replicator": {"retention": {"all": true}}})));
    controller.writes(is_service).await;
    controller.server.edit(2, &admitting_anonymous(&json!({})));
    controller.writes(event("HistoryKept")).await;
}

#[tokio::test(start_paused = true)]
async fn an_unknown_field_is_refused_although_the_watch_has_pruned_it() {
    let server = server(&json!({"replicas": 3}));
    server.store(MockStoredSpec::WithSpec(json!({"replicas": 3, "later": true})));
    let controller = ControllerFixture::start(server);
    controller.writes(status_with("Ready", "UnknownFields")).await;
    assert_eq!(controller.changes_so_far(), [""; 0]);
    controller.server.store(MockStoredSpec::Unavailable);
    assert_eq!(controller.changes().await, [""; 0]);
    assert_eq!(controller.server.lists_by_name(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_spec_that_cannot_be_checked_changes_nothing_until_it_can() {
    for (stored, cause) in [
        (MockStoredSpec::Unavailable, "shutting down"),
        (MockStoredSpec::Newer, "has not delivered"),
    ] {
        let server = server(&json!({"replicas": 3}));
        server.store(stored);
        let start = Instant::now();
        let controller = ControllerFixture::start(server);
        let event = controller.writes(event("CannotWatch")).await;
        assert!(
            start.elapsed() >= WATCH_FAILURE_GRACE,
            "the failure may be transient"
        );
        assert!(event["note"].as_str().unwrap().contains(cause), "{event}");
        assert_eq!(controller.changes_so_far(), [""; 0]);
        controller.server.store(MockStoredSpec::AsWatched);
        controller.writes(is_service).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_spec_is_reported_in_the_status_and_by_an_event() {
    let controller = ControllerFixture::start(server(&json!({"replicas": "three"})));
    let status = controller
        .writes(status_with("QuorumAtRisk", "InvalidSpec"))
        .await;
    assert_eq!(status["status"]["conditions"].as_array().map(Vec::len), Some(24));
    let event = controller.writes(event("InvalidSpec")).await;
    assert_eq!(
        (&event["regarding"]["name"], &event["regarding"]["uid"]),
        (&json!("demo"), &json!("u-2"))
    );
    assert_eq!(controller.changes().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_record_is_reported_and_nothing_is_changed() {
    let server = server(&json!({"replicas": 3}));
    server.put(
        "configmaps",
        json!({
            "metadata": {"name": "demo-record", "namespace": "shop", "resourceVersion": "1"},
            "data": {"record.json": "{"},
        }),
    );
    let controller = ControllerFixture::start(server);
    let event = controller.writes(event("RecordDamaged")).await;
    assert!(
        event["note"]
            .as_str()
            .is_some_and(|note| note.contains("demo-record"))
    );
    assert_eq!(controller.changes().await, [""; 0]);
}

/// A quick `kubectl replace --force` must not be reported as a conflict of names.
#[tokio::test(start_paused = true)]
async fn a_new_cluster_waits_until_objects_of_its_predecessor_are_gone() {
    let server = server(&json!({"replicas": 3}));
    server.put(
        "services",
        json!({
            "metadata": {
                "name": "demo-peers", "namespace": "shop", "uid": "s", "resourceVersion": "1",
                "ownerReferences": [{"kind": "RaftCluster", "name": "demo", "uid": "u-1", "controller": true}],
            },
        }),
    );
    let controller = ControllerFixture::start(server);
    let status = controller.writes(status_with("Progressing", "Waiting")).await;
    assert!(
        status_with("Degraded", "Fine")("/raftclusters/demo/status", &status),
        "{status}"
    );
    assert_eq!(controller.changes().await, [""; 0]);
}

/// The predecessor's cluster ID in the status would make the new cluster wait for its data for ever.
#[tokio::test(start_paused = true)]
async fn pods_of_a_predecessor_do_not_appear_in_the_status() {
    let server = server(&json!({"replicas": 3}));
    let owned_by = |kind: &str, name: &str, uid: &str| json!([{"apiVersion": "x/v1", "kind": kind, "name": name, "uid": uid, "controller": true}]);
    server.put(
        "statefulsets",
        json!({
            "metadata": {
                "name": "demo", "namespace": "shop", "uid": "set", "resourceVersion": "1",
                "ownerReferences": owned_by("RaftCluster", "demo", "u-1"),
            },
            "spec": {"replicas": 5},
        }),
    );
    server.put(
        "pods",
        json!({
            "metadata": {
                "name": "demo-0", "namespace": "shop", "uid": "pod", "resourceVersion": "1",
                "ownerReferences": owned_by("StatefulSet", "demo", "set"),
            },
        }),
    );
    let controller = ControllerFixture::start(server);
    let status = controller.writes(status_with("Progressing", "Waiting")).await;
    assert_eq!(status["status"]["replicas"], 0, "{status}");
    assert_eq!(controller.changes().await, [""; 0]);
}

/// The cache selects objects by label: without a repair, the operator would wait for them for ever.
#[tokio::test(start_paused = true)]
async fn removed_labels_are_restored() {
    let server = server(&json!({"replicas": 3}));
    let owner = json!([{"apiVersion": "raftlog.io/v1alpha1", "kind": "RaftCluster", "name": "demo", "uid": "u-2", "controller": true}]);
    let metadata = |name: &str| json!({"name": name, "namespace": "shop", "uid": name, "resourceVersion": "1", "ownerReferences": owner});
    server.put_unlabelled(
        "statefulsets",
        json!({"metadata": metadata("demo"), "spec": {"replicas": 3}}),
    );
    server.put_unlabelled("configmaps", json!({"metadata": metadata("demo-record")}));
    server.put(
        "pods",
        json!({
            "metadata": {
                "name": "demo-0", "namespace": "shop", "uid": "pod", "resourceVersion": "1",
                "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "demo", "uid": "demo", "controller": true}],
            },
        }),
    );
    let controller = ControllerFixture::start(server);
    for path in ["/statefulsets/demo", "/configmaps/demo-record"] {
        let labelled = |at: &str, body: &Value| {
            at.ends_with(path) && body["metadata"]["labels"]["app.kubernetes.io/managed-by"].is_string()
        };
        controller.writes(labelled).await;
    }
}

/// A new StatefulSet would adopt PVCs that Kubernetes deletes with the earlier StatefulSet.
#[tokio::test(start_paused = true)]
async fn a_new_cluster_waits_until_claims_of_a_deleted_stateful_set_are_gone() {
    let server = server(&json!({"replicas": 3}));
    server.put(
        "persistentvolumeclaims",
        json!({
            "metadata": {
                "name": "data-demo-0", "namespace": "shop", "uid": "claim", "resourceVersion": "1",
                "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "demo", "uid": "earlier"}],
            },
        }),
    );
    let controller = ControllerFixture::start(server);
    let status = controller.writes(status_with("Progressing", "Waiting")).await;
    let text = status.to_string();
    assert!(text.contains("PVC data-demo-0 is gone"), "{text}");
    assert_eq!(controller.changes().await, [""; 0]);
}

/// Lists are sorted by name: the latest Event may be on any page.
#[tokio::test(start_paused = true)]
async fn the_cause_of_missing_pods_is_found_on_any_page_of_events() {
    let server = MockApiServer::default();
    for number in 0..1_200 {
        let latest = number == 1_100;
        server.put(
            "events",
            json!({
                "metadata": {
                    "name": format!("demo.{number:04}"), "namespace": "shop",
                    "resourceVersion": if latest { "9000".to_owned() } else { number.to_string() },
                },
                "involvedObject": {"kind": "StatefulSet", "name": "demo"},
                "message": if latest { "exceeded quota" } else { "an earlier cause" },
            }),
        );
    }
    let error = latest_warning(&server.client(), "shop", "demo").await;
    assert_eq!(error, PodCreationError::Warning("exceeded quota".into()));
}

/// Without its UID, a step could delete the successor of an object. Without `Orphan`, all pods would go with their StatefulSet.
#[tokio::test]
async fn objects_are_replaced_by_their_uid_and_pods_outlive_their_stateful_set() {
    let server = MockApiServer::default();
    let mut applier = ReconcileStepApplier::new(server.client(), "shop".into(), "u-2".into());
    let volume = |force| ReconcileStep::ReplaceVolume {
        claim: "data-demo-1".into(),
        claim_uid: "claim".into(),
        pod: "demo-1".into(),
        pod_uid: "pod".into(),
        force,
        why: String::new(),
    };
    let set = ReconcileStep::ReplaceStatefulSet {
        name: "demo".into(),
        uid: "set".into(),
        claims: ClaimTemplate {
            size: "2Gi".into(),
            class: None,
        },
        successor: successor("2Gi"),
    };
    for step in [set, volume(false), volume(true)] {
        applier.apply_step(&step, &BTreeMap::new()).await.unwrap();
    }
    let written: Vec<(String, Value)> = server.written();
    let seen: Vec<_> = written
        .iter()
        .map(|(path, body)| {
            let name = path.rsplit('/').next().unwrap_or_default();
            let uid = body["preconditions"]["uid"].as_str().unwrap_or_default();
            (name, uid, &body["propagationPolicy"], &body["gracePeriodSeconds"])
        })
        .collect();
    let none = &Value::Null;
    let orphan = &json!("Orphan");
    let at_once = &json!(0);
    assert_eq!(
        seen,
        [
            ("statefulsets", "", none, none),
            ("demo", "set", orphan, none),
            ("data-demo-1", "claim", none, none),
            ("demo-1", "pod", none, none),
            ("data-demo-1", "claim", none, none),
            ("demo-1", "pod", none, at_once),
        ]
    );
}

/// A StatefulSet `demo` whose new volumes have that size.
fn successor(size: &str) -> DesiredKubeObject {
    let claim = json!({
        "metadata": {"name": "data", "labels": {"team": "x"}},
        "spec": {"resources": {"requests": {"storage": size}}},
    });
    DesiredKubeObject {
        kind: KubeObjectKind::StatefulSet,
        name: "demo".into(),
        body: Some(json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": "demo", "namespace": "shop"},
            "spec": {"volumeClaimTemplates": [claim]},
        })),
    }
}

/// Without its StatefulSet, no pod of a cluster would be created again.
#[tokio::test]
async fn a_stateful_set_is_deleted_only_if_it_can_be_created_again() {
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-demo-1", "labels": {"team": "y"}},
    });
    let taken = MockApiServer::default();
    taken.put_unlabelled("persistentvolumeclaims", claim);
    let rejecting = MockApiServer::default();
    rejecting.put_unlabelled("statefulsets", json!({"metadata": {}}));
    for (server, created, repeated, part) in [
        (MockApiServer::default(), "2Gi", false, ""),
        (
            MockApiServer::default(),
            "2Gi",
            true,
            "would not keep the size 2Gi",
        ),
        (
            MockApiServer::default(),
            "3Gi",
            false,
            "would not keep the size 2Gi",
        ),
        (taken, "2Gi", false, "kubectl label pvc data-demo-1 team=x;"),
        (rejecting, "2Gi", false, "cannot replace StatefulSet demo"),
    ] {
        let mut applier = ReconcileStepApplier::new(server.client(), "shop".into(), "u-2".into());
        let step = ReconcileStep::ReplaceStatefulSet {
            name: "demo".into(),
            uid: "set".into(),
            claims: ClaimTemplate {
                size: "2Gi".into(),
                class: None,
            },
            // The mock returns the object as it was sent.
            successor: successor(created),
        };
        if repeated {
            applier.apply_step(&step, &BTreeMap::new()).await.unwrap();
            server.clear_written();
        }
        let result = applier.apply_step(&step, &BTreeMap::new()).await;
        let error = result.err().map_or_else(String::new, |error| error.to_string());
        assert!(
            error.contains(part) && error.is_empty() == part.is_empty(),
            "{part}: {error}"
        );
        let written = server.written();
        let is_deleted = written
            .iter()
            .any(|(path, _)| path.ends_with("/statefulsets/demo"));
        assert_eq!(is_deleted, part.is_empty(), "{part}: {written:?}");
    }
}

/// Observes a cluster with this object, lets the cache change, and applies a manifest that was planned on that view. Returns the writes.
async fn writes_after_a_change_of_the_cache(
    seen: Value,
    change: impl FnOnce(DynamicObject) -> Event<DynamicObject>,
    planned: &DesiredKubeObject,
) -> Vec<(String, Value)> {
    let server = MockApiServer::default();
    let (cache, mut writer) = KubeObjectCache::with_writer(planned.kind);
    let mut seen: DynamicObject = serde_json::from_value(seen).unwrap();
    seen.metadata.namespace = Some("shop".into());
    seen.metadata.owner_references = serde_json::from_value(json!([
        {"apiVersion": "raftlog.io/v1alpha1", "kind": "RaftCluster", "name": "demo", "uid": "u-2", "controller": true},
    ]))
    .unwrap();
    writer.apply_watcher_event(&Event::Apply(seen.clone()));
    let key = NamespacedName {
        namespace: "shop".into(),
        name: "demo".into(),
    };
    let mut observer = RaftClusterObserver::new(
        server.client(),
        PodDialer::default(),
        cache.into(),
        key,
        Arc::default(),
    );
    observer.reset("u-2".into());
    let spec = serde_json::from_value(json!({"replicas": 3})).unwrap();
    assert!(
        observer
            .observe(&spec, &RaftClusterStatus::default())
            .await
            .is_ok()
    );
    writer.apply_watcher_event(&change(seen));
    let mut applier = ReconcileStepApplier::new(server.client(), "shop".into(), "u-2".into());
    let object = observer.object(planned.kind, &planned.name);
    applier.apply_object(planned, object.as_ref()).await.unwrap();
    server.written()
}

/// The plan keeps the size of a StatefulSet that exists. Created from that plan, the successor would have the old size.
#[tokio::test]
async fn a_stateful_set_that_disappears_after_it_was_observed_is_left_to_the_next_plan() {
    let planned = successor("2Gi");
    let mut seen = planned.body.clone().unwrap();
    seen["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let written = writes_after_a_change_of_the_cache(seen, Event::Delete, &planned).await;
    assert_eq!(written, []);
}

/// Otherwise an operator would overwrite a decision of another operator that its plan did not know.
#[tokio::test]
async fn the_record_is_replaced_only_at_the_version_that_was_observed() {
    let cluster = super::fixture::RaftClusterFixture::formed(3).cluster;
    let planned = OperatorClusterRecord::default().resource(&cluster);
    let mut seen = planned.body.clone().unwrap();
    seen["metadata"]["resourceVersion"] = json!("7");
    let change = |mut record: DynamicObject| {
        record.metadata.resource_version = Some("8".into());
        Event::Apply(record)
    };
    let written = writes_after_a_change_of_the_cache(seen, change, &planned).await;
    let versions: Vec<&Value> = written
        .iter()
        .map(|(_, body)| &body["metadata"]["resourceVersion"])
        .collect();
    assert_eq!(versions, ["7"]);
}

#[tokio::test(start_paused = true)]
async fn certificates_are_issued_during_a_hibernation() {
    let server = server(&json!({"replicas": 3, "tls": {}, "hibernate": true}));
    let world = super::fixture::RaftClusterFixture::hibernated("replicas: 3");
    let record = OperatorClusterRecord {
        hibernation: world.observed.record.hibernation,
        ..OperatorClusterRecord::default()
    };
    let mut stored = record.resource(&world.cluster).body.unwrap();
    stored["metadata"]["resourceVersion"] = json!("1");
    stored["metadata"]["ownerReferences"][0]["uid"] = json!("u-2");
    server.put("configmaps", stored);
    let controller = ControllerFixture::start(server);
    controller.writes(status_with("Hibernated", "Hibernated")).await;
    for name in ["demo-peer-tls", "demo-serving-tls"] {
        controller
            .writes(|_, body| body["metadata"]["name"] == name)
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_is_closed_and_one_without_tls_gets_no_pods() {
    let controller = ControllerFixture::start(server_with(&json!({"tls": {}})));
    let files = controller
        .writes(|_, body| body["metadata"]["name"] == "demo-access")
        .await;
    for file in ["access.yaml", "replicator.yaml"] {
        let file: Value = serde_json::from_str(files["data"][file].as_str().unwrap()).unwrap();
        assert_eq!(file["anonymous"], json!([]));
        assert_eq!(file["rules"][0]["who"]["serviceAccount"], "shop/*");
    }

    let server = server_with(&json!({}));
    server.forbid("secrets");
    let controller = ControllerFixture::start(server);
    controller.writes(status_with("Stalled", "NobodyAdmitted")).await;
    let is_set = |path: &str, _: &Value| path.ends_with("/statefulsets/demo");
    assert_eq!(controller.server.find_written(is_set), None);
    controller.server.edit(2, &admitting_anonymous(&json!({})));
    controller.writes(is_set).await;
}

/// Nodes that start without their certificates would begin with plaintext.
#[tokio::test(start_paused = true)]
async fn a_new_cluster_has_its_certificates_before_its_pods() {
    let controller = ControllerFixture::start(server(&json!({"replicas": 3, "tls": {}})));
    let is_set = |path: &str, _: &Value| path.ends_with("/statefulsets/demo");
    controller.writes(is_set).await;
    let written = controller.server.written();
    let position = |name: &str| {
        written
            .iter()
            .position(|(_, body)| body["metadata"]["name"] == name)
    };
    let set = written.iter().position(|(path, body)| is_set(path, body));
    for name in [
        "demo-peer-ca",
        "demo-peer-tls",
        "demo-serving-ca",
        "demo-serving-tls",
        "demo-peer-trust",
        "demo-ca",
        "demo-access",
    ] {
        assert!(position(name).is_some() && position(name) < set, "{name}");
    }
    let secrets = written.iter().filter(|(path, _)| path.ends_with("/secrets"));
    assert_eq!(secrets.count(), 4);
    for (path, body) in written.iter().filter(|(path, _)| !path.ends_with("/secrets")) {
        assert!(!body.to_string().contains("PRIVATE KEY"), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_permission_for_secrets_is_reported_and_no_cluster_begins_without_tls() {
    let server = server(&json!({"replicas": 3, "tls": {}}));
    server.forbid("secrets");
    let controller = ControllerFixture::start(server);
    let event = controller.writes(event("Forbidden")).await;
    let note = event["note"].as_str().unwrap();
    assert!(
        note.contains("demo-peer-ca") && note.contains("tls.enabled: true"),
        "{note}"
    );
    controller.writes(status_with("Progressing", "Waiting")).await;
    let written = controller.server.written();
    assert!(
        !written
            .iter()
            .any(|(path, _)| path.ends_with("/statefulsets/demo"))
    );
}
