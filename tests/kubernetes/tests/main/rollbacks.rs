//! An older CRD comes back, and prunes the fields that it lacks.

use kubernetes_tests::command::{run, try_run, try_run_with};
use kubernetes_tests::installation::{OPERATOR, OperatorInstallation, RELEASE};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::team::{self, TenantTestNamespace};
use kubernetes_tests::terminal::DocsCommandRunner;
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};

use crate::rewinds::DeletedClusterArchiveFixture;

/// Version 0.4.0. Its CRD lacks `expire`.
pub(crate) const PREVIOUS: &str = "30e0d606";
/// Version 0.3.0.
const FOURTH: &str = "18241df4";
/// Version 0.2.0. Its chart lacks `prefixRules`, `erase`, and the CRD of RaftConsumers.
const THIRD: &str = "5ddadeb2";
/// Its CRD also lacks `retention.all` and `signingSecretName`.
const SECOND: &str = "93444da";
/// Its CRD also lacks `tls` and `access`.
const FIRST: &str = "5b0c534";

fn with(fields: &Value) -> Value {
    let mut spec = small_spec(1);
    let all = spec.as_object_mut().unwrap();
    all.extend(fields.as_object().unwrap().clone());
    spec
}

fn signing() -> Value {
    let http = json!({"url": "http://127.0.0.1:8080/", "signingSecretName": "webhook"});
    with(&json!({"replicator": {"executor": {"http": http}}}))
}

fn create_secret(installed: &OperatorInstallation) {
    let secret = "--from-literal=secret=whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    installed.kubectl(&["create", "secret", "generic", "webhook", secret]);
}

pub(crate) fn skip_without_crd(installed: &OperatorInstallation) {
    if !installed.owns_crd() {
        requirements::skip(
            "the definition of RaftClusters was there before, and is not the test's to change",
        );
    }
}

/// Waits until the API server no longer shows a field of the spec.
fn until_pruned(cluster: &RaftClusterHandle<'_>, pointer: &str) {
    eventually(&format!("{pointer} to be pruned"), || {
        let object = cluster.object()?;
        let value = object["spec"].pointer(pointer);
        value.map_or(Ok(()), |value| Err(value.to_string()))
    });
}

fn template(cluster: &RaftClusterHandle<'_>) -> String {
    let set = cluster.installation().object("statefulset", cluster.name());
    set.unwrap()["spec"]["template"].to_string()
}

pub(crate) fn rollback(installed: &OperatorInstallation, revision: &str) -> Result<String, String> {
    let namespace = installed.namespace();
    try_run(
        "helm",
        &["rollback", RELEASE, revision, "--namespace", namespace, "--wait"],
    )
}

/// Waits until the operator has a single pod, which has that image and holds the Lease.
pub(crate) fn until_operator(installed: &OperatorInstallation, image: &str) {
    eventually(&format!("the operator {image}"), || {
        let pods = installed.objects("pods", OPERATOR)?;
        let leases = json!(installed.objects("leases", "")?).to_string();
        let leads = matches!(&pods[..], [pod]
            if pod["spec"]["containers"][0]["image"] == image && leases.contains(pod["metadata"]["name"].as_str().unwrap()));
        leads
            .then_some(())
            .ok_or_else(|| format!("{} pods, {leases}", pods.len()))
    });
}

fn until_delivered(team: &TenantTestNamespace, data: &str) {
    eventually(&format!("the delivery of {data}"), || {
        let requests = team.requests()?;
        let is_delivered = requests.iter().any(|request| request.data == data);
        is_delivered.then_some(()).ok_or_else(|| format!("{requests:?}"))
    });
}

/// Each revision of the release runs its own operator, and keeps the CRDs as the chart does by default.
pub(crate) fn the_chart_goes_back_to_two_earlier_releases_and_returns(images: &ImagesUnderTest) {
    let third = requirements::release("third", images.third.as_ref());
    let fourth = requirements::release("fourth", images.fourth.as_ref());
    let python = requirements::image("ledger", images.ledger.as_deref());
    team::require_library();
    let installed =
        OperatorInstallation::of_commit("return", images, THIRD, &["crds.keep=true", &third.values()]);
    skip_without_crd(&installed);
    let team = TenantTestNamespace::new(&installed, 'b');
    let values = format!(
        "crds.keep=true,watchNamespaces={{{},{}}}",
        installed.namespace(),
        team.namespace()
    );
    installed.set_commit(FOURTH, &[&values, &fourth.values()]);
    installed.set(&[&values]);
    let [of_third, of_fourth, of_current] = ["1", "2", "3"];
    until_operator(&installed, &images.operator);

    let archive = DeletedClusterArchiveFixture::create(&installed);
    let mut rule = team.rule();
    rule["prefixes"] = json!(["orders/"]);
    let mut spec = archive.erasing_spec();
    spec["tls"] = json!({"clients": "Require"});
    spec["access"] = json!({"prefixRules": [rule]});
    let cluster = RaftClusterHandle::create(&installed, "events", &spec);
    team.create_account();
    team.create_secret();
    team.start_endpoint(python, "none");
    cluster.until_ready(1);
    team.apply_consumer(installed.namespace(), "events");
    team.until("Ready", true, "Running");
    let state = || {
        (
            cluster.object().unwrap()["spec"].take(),
            cluster.until("Restored", true),
        )
    };
    let before = state();

    for (revision, operator) in [(of_fourth, &fourth.operator), (of_current, &images.operator)] {
        rollback(&installed, revision).unwrap();
        until_operator(&installed, operator);
        // A write makes any pruning permanent, and only this operator can report on the new generation.
        cluster.patch(&json!({"paused": true}));
        cluster.patch(&json!({"paused": false}));
        cluster.until_ready(1);
        cluster.until("Degraded", false);
        assert_eq!(state(), before, "revision {revision}");
        team.kubectl(&["rollout", "status", "deployment/hook-consumer", "--timeout=3m"]);
        append_once(&cluster, "orders/1", revision);
        until_delivered(&team, revision);
    }

    rollback(&installed, of_third).unwrap();
    until_operator(&installed, &third.operator);
    until_deliveries_stop_unnoticed(&cluster, &team);
    append_once(&cluster, "orders/1", "held-up");

    // As the page on upgrades says, Helm may reject the first rollback to a CRD that it has kept.
    if let Err(rejection) = rollback(&installed, of_current) {
        assert!(
            rejection.contains("no CustomResourceDefinition with the name"),
            "{rejection}"
        );
        rollback(&installed, of_current).unwrap();
    }
    let stalled = cluster.until_reason("Stalled", true, "FieldsLost");
    assert!(stalled.message.contains("spec.access.prefixRules"), "{stalled:?}");
    RaftClusterHandle::create(&installed, "events", &spec).until_ready(1);
    cluster.until("Degraded", false);
    assert_eq!(state(), before);
    until_delivered(&team, "held-up");
}

/// The effect of 0.2.0 of which the page on upgrades warns.
fn until_deliveries_stop_unnoticed(cluster: &RaftClusterHandle<'_>, team: &TenantTestNamespace) {
    until_pruned(cluster, "/access/prefixRules");
    until_pruned(cluster, "/bootstrap/archive/erase");
    cluster
        .installation()
        .kubectl(&["label", "raft", cluster.name(), "written=yes"]);
    eventually("the worker to be refused", || {
        match team.raftctl(&["consumer", "show", &team.consumer()]) {
            Err(rejection) if rejection.contains("FORBIDDEN") || rejection.contains("UNAUTHENTICATED") => {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }
    });
    cluster.until_ready(1);
    assert!(team.condition("Ready").unwrap().is_true);
}

pub(crate) fn a_rollback_only_stops_expiry(images: &ImagesUnderTest) {
    let previous = requirements::release("previous", images.previous.as_ref());
    let installed = OperatorInstallation::of_commit("unexpire", images, PREVIOUS, &[&previous.values()]);
    skip_without_crd(&installed);
    installed.set(&[]);
    until_operator(&installed, &images.operator);
    let clusters @ [announced, active] = &[("announced", "1h"), ("active", "0s")].map(|(name, grace)| {
        let spec = with(&json!({
            "replicator": {"retention": {"all": true}, "executor": {"none": {}}},
            "expire": [{"prefix": "jobs/", "after": "1s"}],
            "env": [{"name": "RAFT_EXPIRE_GRACE", "value": grace}],
        }));
        RaftClusterHandle::create(&installed, name, &spec)
    });
    for cluster in clusters {
        cluster.until_ready(1);
        append_once(cluster, "orders/1", "order");
        append_once(cluster, "jobs/1", "early-job");
    }
    announced.until_reason("ExpiryPending", true, "Announced");
    until_kept(active, &["order"]);

    rollback(&installed, "1").unwrap();
    until_operator(&installed, &previous.operator);
    for cluster in clusters {
        until_pruned(cluster, "/expire");
        // A write makes the pruning permanent.
        installed.kubectl(&["label", "raft", cluster.name(), "written=yes"]);
    }
    for cluster in clusters {
        eventually("a pod that keeps everything", || {
            let pod = installed.object("pod", &cluster.pod(1))?["spec"].to_string();
            let keeps_all = pod.contains("--retain-all") && !pod.contains(r#""RAFT_EXPIRE""#);
            keeps_all.then_some(()).ok_or(pod)
        });
        cluster.until_ready(1);
        cluster.until("Stalled", false);
        append_once(cluster, "jobs/2", "late-job");
    }
    eventually("the rule to be retired", || {
        let status = active.raftctl(1, &["expiry", "status", "--output=json"])?;
        status
            .contains(r#""state":"retired""#)
            .then_some(())
            .ok_or(status)
    });
    until_kept(announced, &["order", "early-job", "late-job"]);
    until_kept(active, &["order", "late-job"]);
}

pub(crate) fn append_once(cluster: &RaftClusterHandle<'_>, subject: &str, data: &str) {
    eventually("an append", || {
        cluster.raftctl(
            1,
            &["submit", "--subject", subject, "--idempotency-key", data, data],
        )
    });
}

/// Waits until the orders and jobs of a cluster have exactly these data.
fn until_kept(cluster: &RaftClusterHandle<'_>, expected: &[&str]) {
    eventually(&format!("{expected:?} in {}", cluster.name()), || {
        let watch = ["watch", "--prefix=orders/", "--prefix=jobs/", "--output=raw"];
        let kept = cluster.raftctl(1, &watch)?;
        let is_expected = kept.lines().eq(expected.iter().copied());
        is_expected.then_some(()).ok_or(kept)
    });
}

/// The old operator has no replica, so that the pods show what the current operator does after the rollback.
pub(crate) fn fields_that_helm_rollback_prunes_stall_their_cluster(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::of_commit("rollback", images, SECOND, &["replicas=0"]);
    skip_without_crd(&installed);
    installed.set(&[]);
    create_secret(&installed);
    let retaining = with(&json!({"replicator": {"retention": {"all": true}}}));
    let events = RaftClusterHandle::create(&installed, "events", &retaining);
    let hooks = RaftClusterHandle::create(&installed, "hooks", &signing());
    events.until_ready(1);
    hooks.until_ready(1);
    let pods = || [events.pod_uids(), hooks.pod_uids()];
    let pods_before = pods();
    let template_before = template(&hooks);

    rollback(&installed, "1").unwrap();
    until_pruned(&events, "/replicator/retention/all");
    // Any write makes the loss permanent, and an edit also changes the generation.
    installed.kubectl(&["label", "raft", "events", "written=yes"]);
    hooks.patch(&json!({"log": {"level": "debug"}}));
    rollback(&installed, "2").unwrap();
    let stalled = events.until_reason("Stalled", true, "FieldsLost");
    assert!(
        stalled.message.contains("spec.replicator.retention.all"),
        "{stalled:?}"
    );
    let unsigned = hooks.until_reason("Stalled", true, "FieldsLost");
    assert!(unsigned.message.contains("signingSecretName"), "{unsigned:?}");
    assert!(!hooks.condition("Ready").unwrap().is_true && hooks.condition("Available").unwrap().is_true);
    assert_eq!(template(&hooks), template_before);

    hooks.patch(&json!({"log": {"level": "info"}, "replicator": signing()["replicator"]}));
    hooks.until_ready(1);
    let (_, confirm) = stalled.message.split_once(" run ").unwrap();
    DocsCommandRunner::open(&installed, &[]).run(confirm).unwrap();
    events.until_ready(1);
    assert_eq!(pods(), pods_before, "the history is still kept");

    events.patch(&json!({"replicator": {"retention": {"all": false}}}));
    hooks.patch(&json!({"replicas": 1, "log": {"level": "warn"}, "replicator": {"executor": {"http": {"signingSecretName": null}}}}));
    events.until_ready(1);
    hooks.until_ready(1);
    assert_eq!(
        events.condition("HistoryIncomplete").unwrap().reason,
        "NotRetained"
    );
    assert!(!template(&hooks).contains("signing"), "a user may remove a field");
}

pub(crate) fn an_older_crd_opens_no_cluster_of_a_running_operator(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::exclusive("pruned", images);
    skip_without_crd(&installed);
    let spec = with(&json!({"tls": {"clients": "Require"}, "access": {"anonymous": ["read"]}}));
    let [idle, edited] = ["idle", "edited"].map(|name| RaftClusterHandle::create(&installed, name, &spec));
    idle.until_ready(1);
    edited.until_ready(1);
    let state = || {
        [&idle, &edited].map(|cluster| {
            let access = installed.object("configmap", &format!("{}-access", cluster.name()));
            (cluster.pod_uids(), access.unwrap()["data"].clone())
        })
    };
    let before = state();
    let install =
        |definition: &str| try_run_with("kubectl", &["replace", "--filename", "-"], definition).unwrap();
    let current = installed.object("customresourcedefinition", "raftclusters.raftlog.io");
    let mut current = current.unwrap();
    current["metadata"]["resourceVersion"].take();
    install(&run("git", &["show", &format!("{FIRST}:operator/crd.yaml")]));
    until_pruned(&edited, "/tls");
    edited.patch(&json!({"log": {"level": "debug"}}));
    // Pruning makes no event. The operator sees it at the next write, and a settled cluster may have none.
    installed.kubectl(&["annotate", "raft/idle", "written=again"]);
    for cluster in [&idle, &edited] {
        let stalled = cluster.until_reason("Stalled", true, "FieldsLost");
        assert!(stalled.message.contains("spec.access, spec.tls"), "{stalled:?}");
    }
    assert_eq!(state(), before);

    install(&current.to_string());
    for cluster in [&idle, &edited] {
        eventually("the fields to return", || {
            cluster.try_patch(
                &json!({"tls": spec["tls"], "access": spec["access"], "log": {"level": "info"}}),
            )?;
            cluster.text("/spec/tls/clients")
        });
        cluster.until_ready(1);
    }
    assert_eq!(state(), before);
}
