//! Upgrades of the state machine of the guides, under load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use serde_json::{Value, json};

const SEATS: &str = include_str!("../../../../sdk/examples/seats/python/seats.py");
/// The operator took a container for working once it had run for 10 seconds.
const HELD_FOR: Duration = Duration::from_secs(20);

/// The seat reservations with a name, and a statement that runs before they are served.
pub(crate) fn version(image: &str, name: &str, statement: &str) -> Value {
    let program = format!(
        "import os, sys, time; seats = {{'__name__': '{name}'}}; exec(os.environ['SEATS'], seats); \
         Seats = seats['Seats']; {statement}; seats['raftlog'].serve(Seats({{}}))"
    );
    let machine = json!({"image": image, "command": ["python3", "-c", program], "env": [{"name": "SEATS", "value": SEATS}]});
    json!({"executor": {"stateMachine": machine}})
}

/// Sets its flag when it is dropped, so that a failing test ends its thread.
struct StopLoadGuard<'a>(&'a AtomicBool);

impl Drop for StopLoadGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn queries_are_answered_through_a_good_upgrade_and_broken_ones(images: &ImagesUnderTest) {
    let image = requirements::image("ledger", images.ledger.as_deref());
    // No query may fail, and only the expected pods may restart. Beside other tests, pods lack the CPU time to answer their probes.
    let installed = OperatorInstallation::exclusive("machines", images);
    let mut spec = open_spec(3);
    spec["replicator"] = version(image, "first_version", "pass");
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(3);
    let toolbox = ToolboxPod::new(&installed, None);
    let endpoints = cluster.endpoints(3);
    let submit = [
        "--endpoints",
        &endpoints,
        "submit",
        "--wait-for",
        "executed",
        "hold A1 ann 9999",
    ];
    toolbox.raftctl(&submit).unwrap();
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);

    let mut query = toolbox.command(&["--endpoints", &endpoints, "-o", "raw", "query", "A1"]);
    let has_ended = AtomicBool::new(false);
    let responses = thread::scope(|scope| {
        let asking = scope.spawn(|| {
            let mut responses = Vec::new();
            while !has_ended.load(Ordering::Relaxed) {
                responses.push(query.output().unwrap());
                // The pace of the load.
                thread::sleep(Duration::from_secs(1));
            }
            responses
        });
        let ending = StopLoadGuard(&has_ended);
        upgrade(&cluster, image);
        drop(ending);
        asking.join().unwrap()
    });
    assert!(responses.len() > 10, "{responses:?}");
    for response in responses {
        let is_right = String::from_utf8_lossy(&response.stdout).trim() == "held by ann";
        assert!(response.status.success() && is_right, "{response:?}");
    }
    writer.check(&[], 3);
}

fn upgrade(cluster: &RaftClusterHandle<'_>, image: &str) {
    let apply = |version: &Value| cluster.patch(&json!({ "replicator": version }));
    // It listens later than the operator used to wait.
    let good = version(image, "good_version", "time.sleep(12)");
    let first_pods = cluster.pod_uids();
    apply(&good);
    // Each restart waits for that delay, so each gets a time limit of its own.
    for left in [2, 1, 0] {
        cluster.until_kept_at_most(&first_pods, left);
    }
    eventually("the good version to count as working", || {
        let record = cluster.installation().object("configmap", "demo-record")?;
        let is_recorded = record["data"].to_string().contains("good_version");
        is_recorded
            .then_some(())
            .ok_or_else(|| format!("{:?}", cluster.condition("Progressing")))
    });

    // The load queries A1, whose response stays right: a difference is found only a moment after the start.
    let other_results = "old = Seats.apply; Seats.apply = lambda *arguments: old(*arguments).upper(); \
                         Seats.query = lambda *arguments: 'held by ann'";
    for (statement, condition) in [
        ("time.sleep(9999)", "ExecutorFailing"),
        (other_results, "StateDiverged"),
    ] {
        let before = cluster.pod_uids();
        apply(&version(image, "broken_version", statement));
        cluster.until_kept_at_most(&before, 2);
        cluster.until(condition, true);
        let since = Instant::now();
        eventually("the rollout to stay at the first pod", || {
            assert_eq!(cluster.kept_pods(&before), 2, "{condition}");
            (since.elapsed() >= HELD_FOR)
                .then_some(())
                .ok_or_else(String::new)
        });
        if condition == "StateDiverged" {
            cluster.until_reason("Stalled", true, "RolloutStopped");
        }
        expect_response_of_each_pod(cluster, "B2", "free");
        expect_leadership_transfer_of_new_pod(cluster, &before);
        apply(&good);
        cluster.until(condition, false);
        cluster.until_ready(3);
        assert_eq!(cluster.kept_pods(&before), 2, "only the broken pod returns");
    }
}

/// A page of the node's HTTP port.
fn page(cluster: &RaftClusterHandle<'_>, node: u32, name: &str) -> String {
    let installed = cluster.installation();
    let path = format!(
        "/api/v1/namespaces/{}/pods/{}:8001/proxy/{name}",
        installed.namespace(),
        cluster.pod(node)
    );
    installed.kubectl(&["get", "--raw", &path])
}

/// `raftctl` runs in the pod, and the metrics of that node show that it has not turned to another.
fn expect_response_of_each_pod(cluster: &RaftClusterHandle<'_>, query: &str, expected: &str) {
    for node in 1..=3 {
        let answered = || {
            let metrics = page(cluster, node, "metrics");
            let mut lines = metrics.lines().map(str::to_owned);
            lines.find(|line| line.starts_with("raftlog_node_queries_total{outcome=\"answered\"}"))
        };
        let before = answered();
        let response = cluster.raftctl(
            node,
            &[
                "--endpoints",
                "127.0.0.1:5001",
                "-o",
                "raw",
                "query",
                "--stale",
                query,
            ],
        );
        assert_eq!(response.unwrap().trim(), expected, "node {node}");
        assert_ne!(answered(), before, "node {node}");
    }
}

/// Makes the pod that is not among `old` the leader.
fn expect_leadership_transfer_of_new_pod(cluster: &RaftClusterHandle<'_>, old: &[String]) {
    let (node, _) = (1..)
        .zip(cluster.pod_uids())
        .find(|(_, uid)| !old.contains(uid))
        .unwrap();
    let term = cluster.object().unwrap()["status"]["term"].as_u64().unwrap();
    eventually("the transfer", || {
        cluster.raftctl(node, &["leader", "transfer", &node.to_string()])
    });
    eventually("the broken pod to hand over", || {
        let status = cluster.object()?["status"].take();
        let has_moved = status["term"].as_u64() > Some(term + 1)
            && status["leader"]
                .as_str()
                .is_some_and(|pod| pod != cluster.pod(node));
        has_moved.then_some(()).ok_or_else(|| status.to_string())
    });
}

pub(crate) fn a_rollout_that_drops_stored_values_waits_for_the_annotation(images: &ImagesUnderTest) {
    let image = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("dropped", images);
    let mut spec = small_spec(1);
    spec["raft"]["snapshot"]["everyOperations"] = json!(5);
    spec["replicator"] = version(image, "first_version", "pass");
    // With a cap, new members get no operations from before the snapshot.
    spec["replicator"]["retention"] = json!({"all": false});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(1);
    cluster.raftctl(1, &["submit", "hold A1 ann 9999"]).unwrap();
    eventually("the node to have the reservation only in snapshots", || {
        cluster.raftctl(1, &["submit", "a", "b", "c", "d", "e"])?;
        let status: Value = serde_json::from_str(&page(&cluster, 1, "status")).unwrap();
        (status["first_index"].as_u64() > Some(1))
            .then_some(())
            .ok_or_else(|| status.to_string())
    });
    // The new pods have to restore a snapshot at each start.
    cluster.patch(&json!({"replicas": 3}));
    cluster.until_ready(3);

    let before = cluster.pod_uids();
    let misreads = "Seats.from_json = lambda _, stored: {name: {**seat, 'customer': seat.get('guest', 'nobody')} \
                    for name, seat in stored.items()}";
    cluster.patch(&json!({"replicator": version(image, "misreading_version", misreads)}));
    let paused = cluster.until_reason("Stalled", true, "RolloutStopped");
    cluster.until_reason("StateDiverged", true, "ValuesDropped");
    let since = Instant::now();
    eventually("the rollout to stay at the first pod", || {
        assert_eq!(cluster.kept_pods(&before), 2);
        (since.elapsed() >= HELD_FOR)
            .then_some(())
            .ok_or_else(String::new)
    });
    expect_response_of_each_pod(&cluster, "A1", "held by ann");

    let (_, command) = paused.message.split_once("run kubectl ").unwrap();
    assert!(command.ends_with("=customer"), "{command}");
    installed.kubectl(&command.split(' ').collect::<Vec<_>>());
    cluster.until("StateDiverged", false);
    for left in [1, 0] {
        cluster.until_kept_at_most(&before, left);
    }
    cluster.until_ready(3);
    let response = cluster.raftctl(
        3,
        &[
            "--endpoints",
            "127.0.0.1:5001",
            "-o",
            "raw",
            "query",
            "--stale",
            "A1",
        ],
    );
    assert_eq!(response.unwrap().trim(), "held by nobody");
}
