//! The operator and its CRDs go back to the previous release.

use kubernetes_tests::command::run;
use kubernetes_tests::installation::{OPERATOR, OperatorInstallation, RELEASE};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::team::{self, TenantTestNamespace};
use kubernetes_tests::terminal::DocsCommandRunner;
use kubernetes_tests::wait::eventually;
use serde_json::json;

use crate::rewinds::DeletedClusterArchiveFixture;

pub(crate) fn skip_without_crd(installed: &OperatorInstallation) {
    if !installed.owns_crd() {
        requirements::skip(
            "the definition of RaftClusters was there before, and is not the test's to change",
        );
    }
}

pub(crate) fn rollback(installed: &OperatorInstallation, revision: &str) {
    let namespace = installed.namespace();
    run(
        "helm",
        &["rollback", RELEASE, revision, "--namespace", namespace, "--wait"],
    );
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

pub(crate) fn until_delivered(team: &TenantTestNamespace, data: &str) {
    eventually(&format!("the delivery of {data}"), || {
        let requests = team.requests()?;
        let is_delivered = requests.iter().any(|request| request.data == data);
        is_delivered.then_some(()).ok_or_else(|| format!("{requests:?}"))
    });
}

/// Each revision of the release runs its own operator, and keeps the CRDs as the chart does by default.
pub(crate) fn the_chart_goes_back_to_the_previous_release_and_returns(images: &ImagesUnderTest) {
    let previous = requirements::previous_release(images);
    let python = requirements::image("ledger", images.ledger.as_deref());
    team::require_library();
    let installed = OperatorInstallation::of_previous_release("return", images);
    skip_without_crd(&installed);
    let team = TenantTestNamespace::new(&installed, 'b');
    let values = format!(
        "crds.keep=true,watchNamespaces={{{},{}}}",
        installed.namespace(),
        team.namespace()
    );
    installed.set_previous_release(&[&values]);
    installed.set(&[&values]);
    let [of_previous, of_current] = ["2", "3"];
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

    for (revision, operator) in [(of_previous, &previous.operator), (of_current, &images.operator)] {
        rollback(&installed, revision);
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
}

pub(crate) fn append_once(cluster: &RaftClusterHandle<'_>, subject: &str, data: &str) {
    eventually("an append", || {
        cluster.raftctl(
            1,
            &["submit", "--subject", subject, "--idempotency-key", data, data],
        )
    });
}

/// The record names a field that the spec lacks, as it does after a rollback from a version that had the field.
pub(crate) fn a_lost_field_stalls_its_cluster_until_the_loss_is_confirmed(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("lost-field", images);
    let mut spec = small_spec(1);
    spec["replicator"] = json!({"retention": {"all": true}});
    let cluster = RaftClusterHandle::create(&installed, "events", &spec);
    cluster.until_ready(1);
    let pods = cluster.pod_uids();

    installed.set(&["replicas=0"]);
    eventually("no operator", || {
        let operators = installed.objects("pods", OPERATOR)?;
        operators
            .is_empty()
            .then_some(())
            .ok_or_else(|| "it still runs".to_owned())
    });
    let record = json!({"generation": 1, "present": {"later": ""}, "retainsAll": true});
    let patch = json!({"data": {"fields.json": record.to_string()}}).to_string();
    installed.kubectl(&[
        "patch",
        "configmap/events-fields",
        "--type=merge",
        "--patch",
        &patch,
    ]);
    cluster.patch(&json!({"log": {"level": "debug"}}));
    installed.set(&[]);
    let stalled = cluster.until_reason("Stalled", true, "FieldsLost");
    assert!(stalled.message.contains("spec.later"), "{stalled:?}");
    assert!(!cluster.condition("Ready").unwrap().is_true && cluster.condition("Available").unwrap().is_true);
    let set = installed.object("statefulset", "events").unwrap();
    assert!(!set["spec"]["template"].to_string().contains("debug"), "{set}");

    cluster.patch(&json!({"log": null}));
    let (_, confirm) = stalled.message.split_once(" run ").unwrap();
    DocsCommandRunner::open(&installed, &[]).run(confirm).unwrap();
    cluster.until_ready(1);
    cluster.patch(&json!({"replicator": {"retention": {"all": null}}}));
    cluster.until_event("HistoryKept", "still keeps every operation");
    cluster.until_ready(1);
    assert_eq!(cluster.pod_uids(), pods, "the history is still kept");

    cluster.patch(&json!({"replicator": {"retention": {"all": false}}}));
    cluster.until_ready(1);
    cluster.until_reason("HistoryIncomplete", false, "NotRetained");
}
