//! A cluster with an archiver, a RaftConsumer and an executor hibernates. Its spec wakes it, twice.

use kubernetes_tests::installation::{OPERATOR, OperatorInstallation};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::receiver::HttpDeliveryReceiverPod;
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::team::{self, TenantTestNamespace};
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};

use crate::archives::until_archived;
use crate::plugin::KubectlPluginShell;
use crate::rewinds::DeletedClusterArchiveFixture;
use crate::rollbacks::append_once;

pub(crate) fn a_cluster_wakes_without_a_repeated_delivery(images: &ImagesUnderTest) {
    let python = requirements::image("ledger", images.ledger.as_deref());
    team::require_library();
    let installed = OperatorInstallation::exclusive("hibernate", images);
    let team = TenantTestNamespace::new(&installed, 'b');
    let watched = format!(
        "watchNamespaces={{{},{}}}",
        installed.namespace(),
        team.namespace()
    );
    installed.set(&[&watched]);

    let store = DeletedClusterArchiveFixture::create(&installed);
    let receiver = HttpDeliveryReceiverPod::rejecting(&installed, python, "nothing");
    let mut spec = small_spec(3);
    spec["archive"] = store.at("events");
    // The archiver is behind when the hibernation begins.
    spec["archive"]["flushInterval"] = json!("24h");
    spec["console"] = json!({"enabled": true});
    spec["replicator"] =
        json!({"executeOn": "leader", "executor": {"http": {"url": HttpDeliveryReceiverPod::url()}}});
    spec["tls"] = json!({"clients": "Require"});
    spec["access"] = json!({"rules": [team.rule()]});
    let cluster = RaftClusterHandle::create(&installed, "events", &spec);
    team.create_account();
    team.create_secret();
    team.start_endpoint(python, "none");
    cluster.until_ready(3);
    team.apply_consumer(installed.namespace(), "events");
    team.until("Ready", true, "Running");
    let before = (member_ids(&cluster), cluster.claim_uids());

    append_once(&cluster, "orders/1", "a");
    expect_deliveries(&team, &receiver, &["a"]);
    append_once(&cluster, "orders/1", "b");
    cluster.patch(&json!({"hibernate": true}));
    team.until("Ready", true, "ClusterHibernated");
    installed.kubectl(&["delete", "pod", "--selector", OPERATOR]);
    until_hibernated(&cluster, &team, 2);
    let shell = KubectlPluginShell::new(&installed);
    shell.expect("status events", 1, "remove spec.hibernate");
    let show = format!("consumer raftconsumer/hook show --namespace={}", team.namespace());
    shell.expect(&show, 1, "its RaftCluster hibernates");
    let logs = format!("logs raftconsumer/hook --namespace={}", team.namespace());
    shell.expect(&logs, 0, "");

    cluster.patch(&json!({"hibernate": null}));
    cluster.until_ready(3);
    cluster.until_reason("Hibernated", false, "Awake");
    append_once(&cluster, "orders/1", "c");
    expect_deliveries(&team, &receiver, &["a", "b", "c"]);

    cluster.patch(&json!({"hibernate": true, "archive": {"flushInterval": "1s"}}));
    until_hibernated(&cluster, &team, 3);
    cluster.patch(&json!({"hibernate": false}));
    cluster.until_ready(3);
    append_once(&cluster, "orders/1", "d");
    expect_deliveries(&team, &receiver, &["a", "b", "c", "d"]);
    until_archived(&cluster, 4);
    assert_eq!((member_ids(&cluster), cluster.claim_uids()), before);
}

fn member_ids(cluster: &RaftClusterHandle<'_>) -> [String; 3] {
    [0, 1, 2].map(|index| {
        cluster
            .text(&format!("/status/members/{index}/memberId"))
            .unwrap()
    })
}

fn until_hibernated(cluster: &RaftClusterHandle<'_>, team: &TenantTestNamespace, archived: u64) {
    let installed = cluster.installation();
    installed.kubectl(&[
        "wait",
        "raft/events",
        "--for=condition=Hibernated",
        "--timeout=10m",
    ]);
    let running = [
        "get",
        "pods",
        "--field-selector=status.phase=Running",
        "--output=name",
        "--selector",
    ];
    let own = installed.kubectl(&[&running[..], &["app.kubernetes.io/instance=events"]].concat());
    let workers = team.kubectl(&[&running[..], &["app.kubernetes.io/component=consumer"]].concat());
    assert_eq!((own.trim(), workers.trim()), ("", ""));
    assert_eq!(
        cluster.object().unwrap()["status"]["archive"]["index"],
        Value::from(archived)
    );
    for kind in ["Ready", "Degraded", "Stalled", "Reconciling", "ArchiveBehind"] {
        let condition = cluster.condition(kind).unwrap();
        assert!(!condition.is_true, "{kind}: {condition:?}");
    }
    team.until("Ready", true, "ClusterHibernated");
}

/// Waits until the consumer and the executor have each delivered exactly these data. A repetition would come before the last of them.
fn expect_deliveries(team: &TenantTestNamespace, receiver: &HttpDeliveryReceiverPod<'_>, expected: &[&str]) {
    eventually(&format!("one delivery each of {expected:?}"), || {
        let consumed: Vec<String> = team.requests()?.into_iter().map(|request| request.data).collect();
        let accepted = receiver.accepted()?.into_values().flatten();
        let mut executed: Vec<String> = accepted.map(|(_, data)| data).collect();
        executed.sort();
        let is_exact = consumed == expected && executed == expected;
        is_exact
            .then_some(())
            .ok_or_else(|| format!("consumed {consumed:?}, executed {executed:?}"))
    });
}
