//! Executors that fail, hang and crash. The cluster keeps serving clients, the failure is reported, and a repaired
//! executor continues where it was.

use kubernetes_tests::containers;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, is_true, open_spec};
use kubernetes_tests::receiver::HttpDeliveryReceiverPod;
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};

const REPLICAS: u32 = 3;
/// The environment variable that identifies state machines.
const MARK: &str = "RAFT_TEST_RUN";
const STATE_MACHINE: &str = "state-machine";

pub(crate) fn a_hanging_endpoint_keeps_pods_in_their_service(images: &ImagesUnderTest) {
    let python = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("http", images);
    let receiver = HttpDeliveryReceiverPod::hanging(&installed, python);
    let http = json!({
        "url": HttpDeliveryReceiverPod::url(), "timeout": "1s", "retry": {"backoff": {"min": "100ms", "max": "1s"}},
    });
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec(&json!({ "http": http })));
    cluster.until_ready(REPLICAS);
    let toolbox = ToolboxPod::new(&installed, None);
    let operations: Vec<String> = (1..=20).map(|number| format!("operation-{number}")).collect();
    submit(&toolbox, &operations[..10]);

    let failing = cluster.until("ExecutorFailing", true);
    assert_eq!(failing.reason, "Failing", "{failing:?}");
    for part in ["demo-", "at operation 1 since", "check the endpoint"] {
        assert!(failing.message.contains(part), "{part}: {failing:?}");
    }
    cluster.until_event("ExecutorFailing", "at operation 1");
    let failure = eventually("a member's failure", || {
        cluster.text("/status/members/0/executor/failure/message")
    });
    assert!(!failure.is_empty());
    for condition in ["Ready", "Available"] {
        assert!(cluster.condition(condition).unwrap().is_true, "{condition}");
    }
    assert_eq!(served(&installed, "demo"), Ok(3), "pods stay in their Service");
    submit(&toolbox, &operations[10..]);

    receiver.repair();
    eventually(
        "all operations to be taken from each replicator, in order",
        || {
            let taken = receiver.accepted()?;
            let all = taken.len() == 3
                && taken.values().all(|of_client| {
                    let in_order = of_client.iter().map(|(_, operation)| operation.as_str());
                    without_repeats(in_order) == operations
                });
            all.then_some(()).ok_or_else(|| format!("{taken:#?}"))
        },
    );
    until_healthy(&cluster);
    until_applied(&cluster, 20);
}

pub(crate) fn a_crashing_state_machine_is_reported_and_repaired_by_the_spec(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("crashes", images);
    // The container writes the reason to its termination log, and exits with 2.
    let broken = json!({"image": images.node, "command": ["/raft-node", "--no-such-flag"]});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec(&json!({ "stateMachine": broken })));
    cluster.until("Available", true);
    let toolbox = ToolboxPod::new(&installed, None);
    eventually("the exit code in the condition", || {
        let failing = cluster.condition("ExecutorFailing")?;
        let told = failing.is_true
            && failing.reason == "CrashLoopBackOff"
            && [
                "exit code 2",
                "no-such-flag",
                "--container state-machine --previous",
            ]
            .iter()
            .all(|part| failing.message.contains(part));
        told.then_some(()).ok_or_else(|| format!("{failing:?}"))
    });
    cluster.until_event("ExecutorFailing", "exit code 2");
    let ready = cluster.until("Ready", false);
    assert!(ready.message.contains("container state-machine"), "{ready:?}");
    eventually(
        "pods to be reached although Kubernetes takes them for unready",
        || match served(&installed, "demo")? {
            3 => Ok(()),
            other => Err(format!("{other} addresses")),
        },
    );
    submit(&toolbox, &["put a 1".to_owned()]);
    eventually("the operation in the condition", || {
        let failing = cluster.condition("ExecutorFailing")?;
        let named = failing.message.contains("at operation 1 since");
        named.then_some(()).ok_or_else(|| format!("{failing:?}"))
    });

    let repaired = match images.key_value.as_deref() {
        Some(image) => json!({"stateMachine": {"image": image, "command": null}}),
        None => json!({"stateMachine": null, "log": {}}),
    };
    cluster.patch(&json!({"replicator": {"executor": repaired}}));
    cluster.until_ready(REPLICAS);
    until_healthy(&cluster);
    until_applied(&cluster, 1);
    eventually("Services to reach ready pods only, as ever", || {
        let service = installed.object("service", "demo")?;
        let all = service.pointer("/spec/publishNotReadyAddresses") == Some(&json!(true));
        (!all).then_some(()).ok_or_else(|| "they reach all".to_owned())
    });
}

pub(crate) fn a_key_value_store_survives_restarts_of_containers_and_pods(images: &ImagesUnderTest) {
    let image = requirements::image("key-value", images.key_value.as_deref());
    let installed = OperatorInstallation::new("kv", images);
    let machines = StateMachineClusterFixture::new(&installed, image);
    machines.executed(&["put greeting hello", "cas greeting hello goodbye", "get greeting"]);
    machines.until_all_return("get greeting", "value goodbye");
    for (node, from, to) in [(1, "goodbye", "one"), (2, "one", "two"), (3, "two", "three")] {
        machines.crash(node, STATE_MACHINE);
        machines.executed(&[&format!("cas greeting {from} {to}")]);
        machines.until_all_return("get greeting", &format!("value {to}"));
    }
    machines.restart_pods();
    machines.until_all_return("get greeting", "value three");
}

pub(crate) fn a_python_ledger_applies_each_transfer_once_under_kills(images: &ImagesUnderTest) {
    let image = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("ledger", images);
    let machines = StateMachineClusterFixture::new(&installed, image);
    let rounds = requirements::rounds(12);
    machines.executed(&[&format!("open alice {}", 1_000 * rounds), "open bob 0"]);
    // Each container and each pod is killed in turn, while transfers continue.
    let victims = [Some(STATE_MACHINE), Some("replicator"), Some("node"), None];
    for ((round, victim), node) in (1..=rounds)
        .zip(victims.into_iter().cycle())
        .zip((1..=REPLICAS).cycle())
    {
        let transfers: Vec<String> = (1..=5)
            .map(|number| format!("transfer t-{round}-{number} alice bob 10"))
            .collect();
        let transfers: Vec<&str> = transfers.iter().map(String::as_str).collect();
        std::thread::scope(|scope| {
            scope.spawn(|| machines.executed(&transfers));
            match victim {
                Some(container) => machines.crash(node, container),
                None => machines.delete_pod(node),
            }
        });
    }
    let whole = |machines: &StateMachineClusterFixture<'_>| {
        machines.until_all_return("balance bob", &(50 * rounds).to_string());
        machines.until_all_return("total", &(1_000 * rounds).to_string());
        machines.until_all_return("transfers", &(5 * rounds).to_string());
    };
    whole(&machines);
    machines.restart_pods();
    whole(&machines);
}

/// A cluster whose operations are applied by containers.
struct StateMachineClusterFixture<'a> {
    cluster: RaftClusterHandle<'a>,
    toolbox: ToolboxPod<'a>,
}

impl<'a> StateMachineClusterFixture<'a> {
    fn new(installed: &'a OperatorInstallation, image: &str) -> Self {
        let env = json!([{"name": MARK, "value": installed.namespace()}]);
        let machine = json!({"image": image, "env": env});
        let cluster =
            RaftClusterHandle::create(installed, "demo", &spec(&json!({ "stateMachine": machine })));
        cluster.until_ready(REPLICAS);
        let toolbox = ToolboxPod::new(installed, None);
        Self { cluster, toolbox }
    }

    /// Submits operations, and waits until they are executed. If a response is lost, the client submits again in the
    /// same session, which is the same operation.
    fn executed(&self, operations: &[&str]) {
        let endpoints = self.cluster.endpoints(REPLICAS);
        let flags = [
            "--endpoints",
            &endpoints,
            "submit",
            "--wait-for",
            "executed",
            "--timeout",
            "2m",
        ];
        let said = self.toolbox.raftctl(&[&flags[..], operations].concat());
        let said = said.unwrap_or_else(|why| panic!("{why}"));
        assert!(!said.contains("invalid"), "{said}");
    }

    /// Waits until each state machine returns this response itself.
    fn until_all_return(&self, query: &str, expected: &str) {
        for node in 1..=REPLICAS {
            let pod = self.cluster.pod(node);
            let name = self.cluster.name();
            let endpoint = format!("{pod}.{name}-peers:5001");
            eventually(&format!("'{expected}' from {pod}"), || {
                let flags = [
                    "--endpoints",
                    &endpoint,
                    "--output",
                    "raw",
                    "query",
                    "--stale",
                    query,
                ];
                let said = self.toolbox.raftctl(&flags)?;
                (said.trim() == expected).then_some(()).ok_or(said)
            });
        }
    }

    /// Kills the processes of a container in a node's pod, and waits until it runs again.
    fn crash(&self, node: u32, container: &str) {
        let pod = self.cluster.pod(node);
        let before = self
            .restarts(&pod, container)
            .unwrap_or_else(|why| panic!("{why}"));
        if containers::processes(&[&format!("{MARK}={}", self.cluster.installation().namespace())]).is_empty()
        {
            requirements::skip("containers do not run on this host: none is killed");
        }
        let found = eventually(&format!("{container} of {pod} to run"), || {
            let found = self.processes(&pod, container);
            (!found.is_empty())
                .then_some(found)
                .ok_or_else(|| "it does not".to_owned())
        });
        for process in found {
            // A process may end together with another.
            let _ = containers::kill(process);
        }
        eventually(&format!("{container} of {pod} to run again"), || {
            let restarts = self.restarts(&pod, container)?;
            (restarts > before)
                .then_some(())
                .ok_or_else(|| format!("{restarts} restarts"))
        });
    }

    fn processes(&self, pod: &str, container: &str) -> Vec<u32> {
        let marks = [
            format!("{MARK}={}", self.cluster.installation().namespace()),
            format!("HOSTNAME={pod}"),
        ];
        let machines = containers::processes(&[&marks[0], &marks[1]]);
        match machines.first() {
            Some(&machine) if container != STATE_MACHINE => {
                containers::in_same_pod(machine, &format!("raft-{container}"))
            }
            _ => machines,
        }
    }

    fn restarts(&self, pod: &str, container: &str) -> Result<u64, String> {
        let object = self.cluster.installation().object("pod", pod)?;
        let statuses = object
            .pointer("/status/containerStatuses")
            .and_then(Value::as_array);
        let mut statuses = statuses.into_iter().flatten();
        let status = statuses.find(|status| status["name"] == container);
        let status = status.ok_or_else(|| format!("{pod} has no container {container}"))?;
        status["restartCount"].as_u64().ok_or_else(|| format!("{status}"))
    }

    /// Deletes a pod without a grace period, as if its Kubernetes node were lost, and waits until all pods are ready.
    fn delete_pod(&self, node: u32) {
        let installed = self.cluster.installation();
        let pod = self.cluster.pod(node);
        let uid = || Ok::<_, String>(installed.object("pod", &pod)?.pointer("/metadata/uid").cloned());
        let before = uid().unwrap_or_else(|why| panic!("{why}"));
        installed.kubectl(&["delete", "pod", &pod, "--grace-period", "0", "--force"]);
        eventually(&format!("another {pod}"), || {
            (uid()? != before)
                .then_some(())
                .ok_or_else(|| "it is still the same pod".to_owned())
        });
        self.cluster.until_ready(REPLICAS);
    }

    /// Restarts all pods one after the other, as for a new template.
    fn restart_pods(&self) {
        self.cluster
            .patch(&json!({"podAnnotations": {"restarted": "once"}}));
        self.cluster.until_ready(REPLICAS);
    }
}

fn spec(executor: &Value) -> Value {
    let mut spec = open_spec(REPLICAS);
    spec["replicator"] = json!({ "executor": executor });
    spec
}

/// Submits operations through the Service, to any pod.
fn submit(toolbox: &ToolboxPod<'_>, operations: &[String]) {
    let operations: Vec<&str> = operations.iter().map(String::as_str).collect();
    let flags = ["--endpoints", "demo:5001", "submit"];
    eventually("the operations to be submitted", || {
        toolbox.raftctl(&[&flags[..], &operations].concat())
    });
}

/// Returns the number of addresses to which a Service sends clients.
fn served(installed: &OperatorInstallation, service: &str) -> Result<usize, String> {
    let selector = format!("kubernetes.io/service-name={service}");
    let slices = installed.objects("endpointslices", &selector)?;
    let endpoints = slices
        .iter()
        .filter_map(|slice| slice["endpoints"].as_array())
        .flatten();
    let ready = endpoints.filter(|endpoint| endpoint.pointer("/conditions/ready") == Some(&json!(true)));
    Ok(ready.count())
}

/// Waits until no executor fails, and until that is reported.
fn until_healthy(cluster: &RaftClusterHandle<'_>) {
    cluster.until("ExecutorFailing", false);
    cluster.until_event("ExecutorRecovered", "no executor fails");
    assert!(is_true(&cluster.object().unwrap(), "Available"));
}

/// Waits until the status shows this applied index for all members.
fn until_applied(cluster: &RaftClusterHandle<'_>, index: u64) {
    eventually(&format!("applied index {index} of all members"), || {
        let object = cluster.object()?;
        let members = object.pointer("/status/members").and_then(Value::as_array);
        let applied: Vec<Option<u64>> = members
            .into_iter()
            .flatten()
            .map(|member| member["appliedIndex"].as_u64())
            .collect();
        let all = applied.len() == 3 && applied.iter().all(|applied| *applied >= Some(index));
        all.then_some(()).ok_or_else(|| format!("{applied:?}"))
    });
}

/// Removes consecutive repeats, which are retries after a lost response.
fn without_repeats<'a>(operations: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut seen: Vec<String> = Vec::new();
    for operation in operations {
        if seen.last().is_none_or(|last| last != operation) {
            seen.push(operation.to_owned());
        }
    }
    seen
}
