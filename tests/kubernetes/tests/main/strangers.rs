//! Clusters are closed by default. Only one that the operator has found open stays so, until its spec says otherwise.

use std::collections::BTreeSet;
use std::thread;

use kubernetes_tests::application::{self, ApplicationPod};
use kubernetes_tests::command::run;
use kubernetes_tests::installation::{OperatorInstallation, RELEASE};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::team::{self, TenantTestNamespace};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use processes::stranger::{Door, Stranger};
use serde_json::{Value, json};

use crate::archives::{self, SECRET, until_archived};
use crate::erasure::start_store;
use crate::rollbacks::{append_once, skip_without_crd, until_delivered, until_operator};
use crate::state_machines::version;

/// Other tests use the ports before it on every Kubernetes node.
const STORE_PORT: u16 = archives::PORT + 3;
const CUSTOMER: &str = "customer7391";
const ORDER: &str = "order55517";
/// The state machine fails at this event, and quotes it.
const CARD: &str = "card41111111";
const QUOTING: &str = "old = Seats.apply; \
    Seats.apply = lambda self, operation, timers: {}[operation.data] if b'card' in operation.data else old(self, operation, timers)";

/// The spec has only a rule, which is for somebody else.
pub(crate) fn a_foreign_pod_finds_every_door_closed(images: &ImagesUnderTest) {
    let python = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("doors", images);
    let other = installed.neighbour("doors-other");
    let store = tempfile::tempdir().unwrap();
    let (_server, endpoint) = start_store(&installed, store.path(), STORE_PORT);
    let mut spec = small_spec(3);
    let account = format!("{}/default", installed.namespace());
    spec["access"] = json!({"rules": [{"who": {"serviceAccount": account}, "may": ["consume", "read"]}]});
    spec["console"] = json!({"enabled": true});
    spec["archive"] =
        json!({"url": "s3://backups/doors", "endpoint": endpoint, "secretName": "s3", "flushInterval": "1s"});
    spec["replicator"] = version(python, "quoting_version", QUOTING);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    let spec = json!({"clusterRef": {"name": "demo"}, "prefixes": ["orders/"], "http": {"url": "http://127.0.0.1:9/"}});
    let hook = json!({"apiVersion": "raftlog.io/v1alpha1", "kind": "RaftConsumer", "metadata": {"name": "hook"}, "spec": spec});
    installed.apply(&hook).unwrap();
    cluster.until_ready(3);
    installed.kubectl(&[
        "wait",
        "raftconsumer/hook",
        "--for=condition=Ready",
        "--timeout=3m",
    ]);
    installed.kubectl(&["rollout", "status", "deployment/demo-console", "--timeout=3m"]);
    let subject = format!("orders/{CUSTOMER}");
    append_once(&cluster, &subject, ORDER);
    until_archived(&cluster, 1);
    append_once(&cluster, &subject, CARD);
    cluster.until("ExecutorFailing", true);
    eventually("the event in the error", || {
        let logs = cluster.logs();
        logs.contains(CARD).then_some(()).ok_or(logs)
    });

    let consumer = format!("{}.hook", installed.namespace());
    let before = state(&cluster, &consumer);
    let foreign = ApplicationPod::start_foreign(&other, &installed);
    let stranger = Stranger::new(&consumer).with_token(&foreign.token());
    let doors = doors(&installed);
    let process = foreign.process();
    let visit = thread::spawn(move || {
        processes::namespace::enter_network_of(process).unwrap();
        processes::network::runtime().block_on(stranger.try_doors(&doors))
    });
    let secrets = [CUSTOMER, ORDER, CARD, SECRET, "PRIVATE KEY"];
    let findings = visit.join().unwrap().findings(&secrets);
    assert!(findings.is_empty(), "{}", findings.join("\n"));
    assert_eq!(state(&cluster, &consumer), before);

    // The operator copies no error into objects.
    let objects = installed.kubectl(&["get", "raft,raftconsumer,events,configmaps", "--output=json"]);
    let quotes: Vec<&str> = objects
        .lines()
        .filter(|line| secrets.iter().any(|it| line.contains(it)))
        .collect();
    assert!(quotes.is_empty(), "{quotes:#?}");
}

/// The ports of all pods in the namespace.
fn doors(installed: &OperatorInstallation) -> Vec<Door> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut doors = Vec::new();
    let mut kinds = BTreeSet::new();
    for pod in installed.objects("pods", "").unwrap() {
        let text = |pointer: &str| pod.pointer(pointer).and_then(Value::as_str).unwrap();
        let containers = [
            list(&pod["spec"]["containers"]),
            list(&pod["spec"]["initContainers"]),
        ]
        .concat();
        for port in containers.iter().flat_map(|container| list(&container["ports"])) {
            let port = u16::try_from(port["containerPort"].as_u64().unwrap()).unwrap();
            let address = std::net::SocketAddr::new(text("/status/podIP").parse().unwrap(), port);
            doors.push(Door::new(&format!("{}:{port}", text("/metadata/name")), address));
            kinds.insert(format!(
                "{}:{port}",
                text("/metadata/labels/app.kubernetes.io~1component")
            ));
        }
    }
    let expected = "archive:8080 console:8080 consumer:8080 node:5001 node:5002 node:6001 node:8001 node:9001 operator:8080";
    assert_eq!(Vec::from_iter(kinds).join(" "), expected);
    doors
}

/// What a stranger could have changed.
fn state(cluster: &RaftClusterHandle<'_>, consumer: &str) -> Value {
    let raftctl = |arguments: &[&str]| eventually("the state", || cluster.raftctl(1, arguments));
    let shown: Value =
        serde_json::from_str(&raftctl(&["consumer", "show", consumer, "--output=json"])).unwrap();
    let status = &cluster.object().unwrap()["status"];
    let members = status["members"].as_array().unwrap().iter();
    json!({
        "events": raftctl(&["watch", "--output=raw"]),
        "consumers": raftctl(&["consumer", "list"]).lines().count(),
        "consumer": [shown["paused"], shown["owner"], shown["prefixes"]],
        "members": members.map(|member| json!([member["memberId"], member["voter"]])).collect::<Vec<_>>(),
    })
}

pub(crate) fn a_cluster_without_tls_for_clients_stalls_until_it_names_anonymous(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("no-tls", images);
    let toolbox = ToolboxPod::new(&installed, None);
    let stalls_until_advice_is_followed = |name: &str, spec: &Value| {
        let cluster = RaftClusterHandle::create(&installed, name, spec);
        let stalled = cluster.until_reason("Stalled", true, "NobodyAdmitted");
        assert!(cluster.pods().unwrap().is_empty());
        write(&cluster, advice(&stalled.message));
        cluster.until_ready(1);
        cluster.until("Degraded", false);
        eventually("a submission", || {
            toolbox.raftctl(&["--endpoints", &cluster.endpoints(1), "submit", "plain"])
        });
        cluster.delete();
    };
    let mut spec = small_spec(1);
    spec["tls"] = json!({"clients": "Off"});
    stalls_until_advice_is_followed("by-spec", &spec);

    installed.set(&["tls.enabled=false"]);
    until_operator(&installed, &images.operator);
    stalls_until_advice_is_followed("by-chart", &small_spec(1));
    run("helm", &["test", RELEASE, "--namespace", installed.namespace()]);
}

/// The lines of a spec with which a message ends.
fn advice(message: &str) -> &str {
    message.rsplit_once(" write ").expect(message).1
}

fn write(cluster: &RaftClusterHandle<'_>, lines: &str) {
    let patch = format!("spec:\n  {lines}");
    cluster
        .installation()
        .kubectl(&["patch", "raft", cluster.name(), "--type=merge", "--patch", &patch]);
}

pub(crate) fn a_cluster_of_the_previous_release_stays_open_until_its_advice_is_followed(
    images: &ImagesUnderTest,
) {
    let python = requirements::image("ledger", images.ledger.as_deref());
    team::require_library();
    let installed = OperatorInstallation::of_previous_release("found-open", images);
    skip_without_crd(&installed);
    let team = TenantTestNamespace::new(&installed, 'b');
    let watched = format!(
        "watchNamespaces={{{},{}}}",
        installed.namespace(),
        team.namespace()
    );
    installed.set_previous_release(&[&watched]);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(1));
    team.create_account();
    team.create_secret();
    team.start_endpoint(python, "none");
    cluster.until_ready(1);
    team.apply_consumer(installed.namespace(), "demo");
    team.until("Ready", true, "Running");
    let toolbox = ToolboxPod::new(&installed, None);
    let submit = |data| {
        [
            "--endpoints=demo:5001",
            "submit",
            "--subject=orders/1",
            "--idempotency-key",
            data,
            data,
        ]
    };
    let expect_open = |data| {
        eventually("an anonymous submission", || toolbox.raftctl(&submit(data)));
        until_delivered(&team, data);
    };
    expect_open("before");

    let pods = cluster.pod_uids();
    installed.set(&[&watched]);
    until_operator(&installed, &images.operator);
    cluster.until_degraded("OpenByDefault");
    assert_eq!(cluster.pod_uids(), pods);
    expect_open("with-the-new-operator");

    cluster.patch(&json!({"image": {"node": images.node, "replicator": images.replicator}, "access": {"rules": [team.rule()]}}));
    cluster.until_kept_at_most(&pods, 0);
    cluster.until_ready(1);
    team.kubectl(&["rollout", "status", "deployment/hook-consumer", "--timeout=3m"]);
    let message = eventually("the advice for the new images", || {
        let message = cluster.until_degraded("OpenByDefault").message;
        message.contains("/*").then(|| message.clone()).ok_or(message)
    });
    expect_open("with-the-new-images-and-a-rule");

    // The advice says to keep the rules for other clients.
    write(
        &cluster,
        &advice(&message).replace("rules: [", &format!("rules: [{}, ", team.rule())),
    );
    cluster.until_reason("AccessUnrestricted", false, "RulesApply");
    cluster.until("Degraded", false);
    let refusal = toolbox.raftctl(&submit("refused")).unwrap_err();
    assert!(refusal.contains("UNAUTHENTICATED"), "{refusal}");
    let application = ApplicationPod::start(&installed, application::manifest(&installed));
    application.raftctl(&submit("closed")).unwrap();
    until_delivered(&team, "closed");
    team.until("Ready", true, "Running");
    team.until("Degraded", false, "Fine");

    // Once closed, it never opens again by default.
    cluster.patch(&json!({"access": null}));
    cluster.until("AccessApplied", true);
    cluster.until("Degraded", false);
    toolbox.raftctl(&submit("refused")).unwrap_err();
}
