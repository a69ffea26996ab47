//! A RaftCluster with only a name, and specs that leave its defaults or return to them.

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::receiver::HttpDeliveryReceiverPod;
use kubernetes_tests::requirements::{self, ImagesUnderTest, LATEST_LEVEL};
use kubernetes_tests::wait::eventually;
use serde_json::json;

use crate::archives::OWN_REPLICATOR;
use crate::rollbacks::append_once;

const REPLICAS: u32 = 3;
const CARD: &str = "a-card-number";
const REMINDER: &str = "a-reminder";

pub(crate) fn a_cluster_with_only_a_name_keeps_schedules_and_expires_events(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("defaults", images);
    let manifest =
        json!({"apiVersion": "raftlog.io/v1alpha1", "kind": "RaftCluster", "metadata": {"name": "demo"}});
    installed.apply(&manifest).unwrap();
    let cluster = RaftClusterHandle::existing(&installed, "demo");
    cluster.until_ready(REPLICAS);
    cluster.until_status("featureLevel", LATEST_LEVEL);
    append_once(&cluster, "orders/1", CARD);
    append_once(&cluster, "jobs/1", "a-job");
    schedule(&cluster, "soon", "1s");
    schedule(&cluster, "much-later", "30d");
    until_all_have(&cluster, "orders/1", &[CARD, REMINDER]);
    let logs = eventually("the line about an event", || {
        let logs = cluster.logs();
        logs.contains("executes op=<").then(|| logs.clone()).ok_or(logs)
    });
    assert!(!logs.contains(CARD) && !logs.contains(REMINDER), "{logs}");

    let pods = cluster.pod_uids();
    cluster.patch(&json!({"replicator": {"retention": {"operations": 1}}}));
    let stopped = cluster.until_degraded("RolloutStopped");
    for part in ["schedule", "spec.replicator.retention"] {
        assert!(stopped.message.contains(part), "{stopped:?}");
    }
    cluster.until_status("readyReplicas", REPLICAS.into());
    assert_eq!(cluster.kept_pods(&pods), 2);

    cluster.patch(&json!({
        "replicator": {"retention": null},
        "expire": [{"prefix": "jobs/", "after": "1s"}],
        "env": [{"name": "RAFT_EXPIRE_GRACE", "value": "1s"}],
    }));
    cluster.until_ready(REPLICAS);
    until_all_have(&cluster, "jobs/1", &[]);
    until_all_have(&cluster, "orders/1", &[CARD, REMINDER]);
    cluster.until_reason("HistoryIncomplete", false, "Complete");
    let pending = eventually("the schedules", || cluster.raftctl(1, &["schedule", "list"]));
    assert!(pending.contains("much-later"), "{pending}");
}

pub(crate) fn an_executor_ends_only_when_another_is_named(images: &ImagesUnderTest) {
    let python = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("ending", images);
    let _receiver = HttpDeliveryReceiverPod::rejecting(&installed, python, "nothing");
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(1));
    cluster.until_ready(1);
    append_once(&cluster, "orders/1", CARD);

    // The replicator returns to a template without an executor.
    let broken = json!({"image": "localhost/key-value:no-such-version"});
    cluster.patch(&json!({"replicator": {"executor": {"stateMachine": broken}}}));
    cluster.until_degraded("RolloutStopped");
    cluster.until_status("readyReplicas", 1);

    // The new members have another executor than the voter.
    let http = json!({"stateMachine": null, "http": {"url": HttpDeliveryReceiverPod::url()}});
    cluster.patch(&json!({"replicas": REPLICAS, "replicator": {"executor": http}}));
    cluster.until_ready(REPLICAS);

    cluster.patch(&json!({"replicator": {"executor": null}}));
    let stopped = cluster.until_degraded("RolloutStopped");
    assert!(stopped.message.contains("write none: {}"), "{stopped:?}");
    cluster.until_status("readyReplicas", REPLICAS.into());

    // The rollout cannot go on until the new member votes.
    cluster.patch(&json!({"replicator": {"executor": {"none": {}}}}));
    cluster.until("Progressing", true);
    cluster.replace_member(1);
    cluster.until_ready(REPLICAS);
    until_all_have(&cluster, "orders/1", &[CARD]);
}

fn schedule(cluster: &RaftClusterHandle<'_>, name: &str, after: &str) {
    let set = [
        "schedule",
        "set",
        "--subject=orders/1",
        "--name",
        name,
        "--after",
        after,
        REMINDER,
    ];
    cluster.raftctl(1, &set).unwrap();
}

/// Waits until each replicator has exactly these data for the subject.
fn until_all_have(cluster: &RaftClusterHandle<'_>, subject: &str, data: &[&str]) {
    for node in 1..=REPLICAS {
        eventually(&format!("{data:?} for {subject} at node {node}"), || {
            let held = cluster.raftctl(
                node,
                &["watch", OWN_REPLICATOR, "--output=raw", "--subject", subject],
            )?;
            held.lines().eq(data.iter().copied()).then_some(()).ok_or(held)
        });
    }
}
