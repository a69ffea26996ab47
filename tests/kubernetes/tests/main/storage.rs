//! Volumes that are full, replaced, or lost with their Kubernetes node.

use std::time::Duration;

use kubernetes_tests::command::try_run;
use kubernetes_tests::installation::{OPERATOR, OperatorInstallation, RELEASE};
use kubernetes_tests::kube_node_faults::{KubeNodeFault, KubeNodeFaultInjector};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest, LATEST_LEVEL};
use kubernetes_tests::terminal::DocsCommandRunner;
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use serde_json::{Value, json};
use test_support::wait::poll;

/// The operator waits for five minutes at least.
const REPLACED_WITHIN: Duration = Duration::from_mins(10);

const RESIZE: &str = "StorageResizeUnsupported";
const REQUEST: &str = "/spec/resources/requests/storage";

/// More operations of 64 KiB than a volume of 64 MiB can hold are submitted within this time, unless the host is busy.
const LOAD: [&str; 7] = [
    "bench",
    "--force",
    "--size=65536",
    "--clients=4",
    "--warm-up=1s",
    "--duration=40s",
    "--data-dir=/tmp",
];

pub(crate) fn full_disks_are_reported_and_replaced_during_the_outage(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("full", images);
    // Without snapshots, the log grows until the disk is full.
    let mut spec = open_spec(3);
    spec["storage"]["size"] = json!("64Mi");
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(3);
    let toolbox = ToolboxPod::new(&installed, None);
    let endpoints = cluster.endpoints(3);
    let load = [&["--endpoints", &endpoints][..], &LOAD].concat();
    if (0..5).all(|_| toolbox.raftctl(&load).is_ok()) {
        requirements::skip("volumes are larger than requested");
    }
    cluster.until_reason("Available", false, "DiskFull");
    let degraded = cluster.until_degraded("DiskFull");
    assert!(
        degraded.message.contains("raise spec.storage.size"),
        "{degraded:?}"
    );
    cluster.until_event("NotAvailable", "submissions are refused");
    let wide = installed.kubectl(&["get", "raft", "demo", "--output", "wide"]);
    assert!(wide.contains("DISK") && wide.contains('%'), "{wide}");

    cluster.patch(&json!({"storage": {"size": "512Mi"}}));
    let claim = installed.object("pvc", "data-demo-0").unwrap();
    let class = claim["spec"]["storageClassName"].as_str().unwrap();
    if installed.object("storageclass", class).unwrap()["allowVolumeExpansion"] != true {
        replace_as_advised(&cluster, "Degraded");
        for _ in 0..2 {
            replace_as_advised(&cluster, RESIZE);
        }
    }
    cluster.until_ready(3);
    cluster.raftctl(1, &["submit", "with free space"]).unwrap();
    toolbox.until_verified(&cluster, 3);
}

/// The test needs no driver that expands volumes. Without one, the step stays in progress, as it does while a cloud delays it.
pub(crate) fn a_filling_volume_grows_once_its_class_allows_that(images: &ImagesUnderTest) {
    const NEARLY_FULL: &str = "VolumeNearlyFull";
    const ROUNDS_MAX: u32 = 40;
    let installed = OperatorInstallation::new("growth", images);
    let class = TestStorageClass::without_expansion(&installed);
    let mut spec = open_spec(1);
    spec["storage"]["size"] = json!("64Mi");
    spec["storage"]["storageClassName"] = json!(class.0);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(1);
    let pods = cluster.pod_uids();
    let toolbox = ToolboxPod::new(&installed, None);
    let endpoints = cluster.endpoints(1);
    let round = LOAD.map(|flag| {
        if flag.starts_with("--duration") {
            "--duration=2s"
        } else {
            flag
        }
    });
    let load = [&["--endpoints", &endpoints][..], &round].concat();
    if (0..ROUNDS_MAX).all(|_| toolbox.raftctl(&load).is_ok()) {
        requirements::skip("volumes are larger than requested");
    }
    let warning = cluster.until_reason(NEARLY_FULL, true, "NoMaxSize").message;
    for remedy in ["spec.storage.size", "spec.expire", "spec.replicator.retention"] {
        assert!(warning.contains(remedy), "{warning}");
    }

    cluster.patch(&json!({"storage": {"maxSize": "512Mi"}}));
    cluster.until_reason(NEARLY_FULL, true, "CannotGrow");
    cluster.until(RESIZE, true);

    class.allow_expansion(&installed);
    // A change of the spec ends the pause after the rejection.
    cluster.patch(&json!({"storage": {"maxSize": "1Gi"}}));
    until_sizes(&installed, &["128Mi"], "128Mi");
    cluster.until(RESIZE, false);
    assert_eq!(cluster.text("/spec/storage/size").unwrap(), "64Mi");
    assert_eq!(cluster.pod_uids(), pods);
    cluster.delete();
}

pub(crate) fn rejected_growth_keeps_no_member_from_returning(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("limits", images);
    let class = TestStorageClass::without_expansion(&installed);
    let limit = |kind: &str, spec: Value| {
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "disks"}, "spec": spec});
        installed.apply(&object).unwrap();
    };
    let quota = |size: &str| limit("ResourceQuota", json!({"hard": {"requests.storage": size}}));
    let mut spec = small_spec(3);
    spec["storage"]["size"] = json!("64Mi");
    spec["storage"]["storageClassName"] = json!(class.0);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    quota("192Mi");
    limit(
        "LimitRange",
        json!({"limits": [{"type": "PersistentVolumeClaim", "max": {"storage": "128Mi"}}]}),
    );
    cluster.until_ready(3);

    cluster.patch(&json!({"storage": {"size": "256Mi"}}));
    let message = cluster.until_degraded("Forbidden").message;
    assert!(
        message.contains("LimitRange") && !message.contains("class"),
        "{message}"
    );
    cluster.until_reason(RESIZE, false, "NotAllowed");
    cluster.replace_member(3);
    cluster.until_ready(3);
    assert!(
        !cluster
            .event_reasons()
            .contains(&"StatefulSetReplaced".to_owned())
    );

    // The rejection of the class hides that of the quota.
    cluster.patch(&json!({"storage": {"size": "128Mi"}}));
    until_sizes(&installed, &["64Mi"; 3], "128Mi");
    cluster.replace_member(3);
    cluster.until_ready(3);
    let message = cluster.until_reason(RESIZE, true, "Refused").message;
    assert!(
        message.contains("raise the quota") && !message.contains("kubectl delete"),
        "{message}"
    );

    // The quota lets one volume grow.
    class.allow_expansion(&installed);
    quota("256Mi");
    until_sizes(&installed, &["128Mi", "64Mi", "64Mi"], "64Mi");
    cluster.replace_member(3);
    cluster.delete();
}

/// The test plays the driver, and so needs a class whose volumes nothing else expands.
pub(crate) fn an_infeasible_request_is_reported_and_can_be_lowered(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("infeasible", images);
    let class = TestStorageClass::without_expansion(&installed);
    class.allow_expansion(&installed);
    let mut spec = small_spec(1);
    spec["storage"]["storageClassName"] = json!(class.0);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(1);
    cluster.patch(&json!({"storage": {"size": "1Gi"}}));
    until_sizes(&installed, &["1Gi"], "1Gi");
    let failed = json!({"status": {
        "allocatedResources": {"storage": "1Gi"},
        "allocatedResourceStatuses": {"storage": "ControllerResizeInProgress"},
        "conditions": [{"type": "ControllerResizeError", "status": "True", "message": "too large"}],
    }});
    installed.kubectl(&[
        "patch",
        "pvc/data-demo-0",
        "--subresource=status",
        "--patch",
        &failed.to_string(),
    ]);
    let message = cluster.until_reason(RESIZE, true, "Infeasible").message;
    assert!(message.contains("too large"), "{message}");
    until_sizes(&installed, &["1Gi"], "256Mi");

    cluster.patch(&json!({"storage": {"size": "512Mi"}}));
    until_sizes(&installed, &["512Mi"], "512Mi");
    let lower = r#"--patch={"spec":{"resources":{"requests":{"storage":"300Mi"}}}}"#;
    installed.kubectl(&["patch", "pvc/data-demo-0", lower]);
    cluster.until_reason(RESIZE, false, "RequestLowered");
    until_sizes(&installed, &["300Mi"], "300Mi");
    cluster.delete();
}

/// Waits until the PVCs, sorted as text, and the PVC template of the cluster `demo` request these sizes.
fn until_sizes(installed: &OperatorInstallation, claims: &[&str], template: &str) {
    let request = |claim: &Value| claim.pointer(REQUEST).and_then(Value::as_str).unwrap().to_owned();
    eventually(
        &format!("PVCs of {claims:?} and a template of {template}"),
        || {
            let set = installed.object("statefulset", "demo")?;
            let of_set = request(&set["spec"]["volumeClaimTemplates"][0]);
            let mut sizes: Vec<String> = installed.objects("pvc", "")?.iter().map(request).collect();
            sizes.sort();
            (sizes == claims && of_set == template)
                .then_some(())
                .ok_or_else(|| format!("{sizes:?} and {of_set}"))
        },
    );
}

/// A copy of the default storage class, which one test may change.
struct TestStorageClass(String);

impl TestStorageClass {
    fn without_expansion(installed: &OperatorInstallation) -> Self {
        const DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
        let mut classes = installed.objects("storageclasses", "").unwrap().into_iter();
        let mut copy = classes
            .find(|class| class["metadata"]["annotations"][DEFAULT] == "true")
            .unwrap();
        copy["metadata"] = json!({"name": installed.namespace()});
        copy["allowVolumeExpansion"] = json!(false);
        installed.apply(&copy).unwrap();
        Self(installed.namespace().to_owned())
    }

    fn allow_expansion(&self, installed: &OperatorInstallation) {
        let allow = r#"--patch={"allowVolumeExpansion":true}"#;
        installed.kubectl(&["patch", "storageclass", &self.0, allow]);
    }
}

impl Drop for TestStorageClass {
    fn drop(&mut self) {
        if let Err(why) = try_run("kubectl", &["delete", "storageclass", &self.0]) {
            println!("storage class {} stays: {why}", self.0);
        }
    }
}

/// Waits until a condition has the commands for the next volume, runs them, and waits until the condition has moved on.
fn replace_as_advised(cluster: &RaftClusterHandle<'_>, kind: &str) {
    let advised = || -> Result<Option<String>, String> {
        let message = cluster.condition(kind)?.message;
        let commands = message
            .split_once(": run ")
            .and_then(|(_, rest)| rest.split_once(", and wait"));
        Ok(commands.map(|(commands, _)| commands.replace(" and ", " && ")))
    };
    let commands = eventually("the commands for the next volume", || {
        advised()?.ok_or_else(|| "there are none".into())
    });
    DocsCommandRunner::open(cluster.installation(), &[])
        .run(&commands)
        .unwrap();
    eventually("other advice", || {
        (advised()?.as_ref() != Some(&commands))
            .then_some(())
            .ok_or_else(|| commands.clone())
    });
}

pub(crate) fn a_terminating_volume_is_saved_and_the_storage_class_changes(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("terminating", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(1));
    cluster.until_ready(1);
    cluster.raftctl(1, &["submit", "the only copy"]).unwrap();
    let pods = cluster.pod_uids();
    installed.kubectl(&["delete", "pvc", "data-demo-0", "--wait=false"]);
    let degraded = cluster.until_degraded("VolumeTerminating");
    assert!(
        degraded.message.contains("set spec.replicas to 3"),
        "{degraded:?}"
    );
    cluster.patch(&json!({"podAnnotations": {"restarted": "once"}}));
    cluster.until_reason("Stalled", true, "VolumeTerminating");
    cluster.until_event("Waiting", "the cluster needs its volume");
    assert_eq!(cluster.pod_uids(), pods);
    cluster.patch(&json!({"replicas": 3}));
    cluster.until_ready(3);
    cluster.until("Degraded", false);

    let class_of = |claim: &Value| claim["spec"]["storageClassName"].as_str().map(str::to_owned);
    let present = class_of(&installed.object("pvc", "data-demo-0").unwrap()).unwrap();
    let classes = installed.kubectl(&[
        "get",
        "storageclasses",
        "--output=jsonpath={.items[*].metadata.name}",
    ]);
    // The default class of kind is its only class.
    if let Some(other) = classes.split_whitespace().find(|class| *class != present) {
        cluster.patch(&json!({"storage": {"storageClassName": other}}));
        for _ in 0..3 {
            replace_as_advised(&cluster, RESIZE);
        }
        cluster.until_ready(3);
        cluster.until("Stalled", false);
        let claims = installed.objects("pvc", &cluster.selector()).unwrap();
        assert!(
            claims
                .iter()
                .all(|claim| class_of(claim).as_deref() == Some(other))
        );
    }
    let first = eventually("the first operation", || cluster.raftctl(1, &["get", "1"]));
    assert!(first.contains("the only copy"), "{first}");
}

pub(crate) fn a_retained_history_survives_the_replacement_of_every_member(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("history", images);
    let mut spec = open_spec(3);
    // With a cap, a new member would begin with one of these snapshots.
    spec["raft"]["snapshot"]["everyOperations"] = json!(100);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(3);
    cluster.until_status("featureLevel", LATEST_LEVEL);
    let toolbox = ToolboxPod::new(&installed, None);
    // The Service's port for submissions serves reads as well.
    let service = |arguments: &[&str]| {
        let flags = ["--endpoints", "demo:5001", "--replicators", "demo:5001"];
        toolbox.raftctl(&[&flags, arguments].concat())
    };
    eventually("the first event", || {
        service(&[
            "submit",
            "--subject",
            "orders/1",
            "--idempotency-key",
            "first",
            "created",
        ])
    });
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    while writer.acknowledgements().len() < 500 {
        writer.wait_for_progress();
    }
    for node in 1..=3 {
        cluster.replace_member(node);
        cluster.until_ready(3);
        writer.wait_for_progress();
    }
    assert_eq!(cluster.until("HistoryIncomplete", false).reason, "Complete");
    cluster.until_status("firstIndex", 1);
    let order = eventually("the first order", || service(&["watch", "--subject", "orders/1"]));
    assert!(order.contains("created"), "{order}");
    // It compares the operations of each replicator from index 1 on.
    writer.check(&[], 3);
}

pub(crate) fn a_member_on_a_lost_machine_is_reported_and_replaced(images: &ImagesUnderTest) {
    let machines = KubeNodeFaultInjector::from_env();
    let installed = OperatorInstallation::exclusive("lost", images);
    let _permission = KubeNodeRbacGuard::grant(&installed);
    let mut spec = open_spec(3);
    spec["storage"]["replaceLostAfter"] = json!("5m");
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(3);
    let placed: Vec<String> = cluster.pods().unwrap().iter().filter_map(kube_node).collect();
    let operators = installed.objects("pods", OPERATOR).unwrap();
    let spared: Vec<String> = operators.iter().filter_map(kube_node).collect();
    // The others keep a majority.
    let may_break = |name: &&String| {
        let pods = placed.iter().filter(|other| other == name).count();
        pods == 1 && !spared.contains(name)
    };
    let Some(lost) = placed.iter().find(may_break) else {
        requirements::skip(&format!(
            "no Kubernetes node can be broken: {placed:?}, operator on {spared:?}"
        ));
    };
    let toolbox = ToolboxPod::new(&installed, spared.first().map(String::as_str));
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let broken = machines.inject(lost, KubeNodeFault::Crash);
    let degraded = cluster.until("Degraded", true);
    assert_eq!(degraded.reason, "NodeMissing", "{degraded:?}");
    assert!(degraded.message.contains(lost.as_str()), "{degraded:?}");
    poll(
        REPLACED_WITHIN,
        Duration::from_secs(1),
        "the member to be replaced",
        || {
            let degraded = cluster.condition("Degraded")?;
            // All other Kubernetes nodes run a member already: users decide whether two may share one.
            if degraded.message.contains("The operator leaves it to you") {
                let is_lost = |pod: &&Value| kube_node(pod).as_ref() == Some(lost);
                let pods = cluster.pods()?;
                let pod = pods
                    .iter()
                    .find(is_lost)
                    .and_then(|pod| pod.pointer("/metadata/name")?.as_str());
                let pod = pod.ok_or("no pod is on the lost Kubernetes node")?;
                installed.try_kubectl(&["delete", "pvc", &format!("data-{pod}"), "--wait=false"])?;
                return installed.try_kubectl(&["delete", "pod", pod, "--force"]);
            }
            let events =
                installed.try_kubectl(&["get", "events", "--field-selector", "reason=VolumeReplaced"])?;
            let is_replaced = events.contains(lost.as_str());
            is_replaced
                .then_some(events)
                .ok_or_else(|| format!("{degraded:?}"))
        },
    );
    cluster.until_ready(3);
    cluster.until("Degraded", false);
    writer.check(&[], 3);
    drop(broken);
}

/// The RBAC permission to find out whether Kubernetes nodes are lost, which the operator has only if it manages all namespaces.
struct KubeNodeRbacGuard(String);

impl KubeNodeRbacGuard {
    fn grant(installed: &OperatorInstallation) -> Self {
        let permission = Self(installed.namespace().to_owned());
        let name = permission.0.as_str();
        let resources = "--resource=nodes,persistentvolumes";
        installed.kubectl(&["create", "clusterrole", name, "--verb=get,list", resources]);
        let role = format!("--clusterrole={name}");
        let account = format!("--serviceaccount={name}:{RELEASE}");
        installed.kubectl(&["create", "clusterrolebinding", name, &role, &account]);
        permission
    }
}

impl Drop for KubeNodeRbacGuard {
    fn drop(&mut self) {
        for kind in ["clusterrolebinding", "clusterrole"] {
            if let Err(why) = try_run("kubectl", &["delete", kind, &self.0]) {
                println!("{kind} {} stays: {why}", self.0);
            }
        }
    }
}

fn kube_node(pod: &Value) -> Option<String> {
    pod.pointer("/spec/nodeName")?.as_str().map(str::to_owned)
}
