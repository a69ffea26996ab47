//! The operator is killed, fails over, or is upgraded.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use kubernetes_tests::command::try_run_with;
use kubernetes_tests::installation::{OPERATOR, OperatorInstallation};
use kubernetes_tests::kube_node_faults::{KubeNodeFault, KubeNodeFaultInjector};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, is_true, open_spec, small_spec};
use kubernetes_tests::report::{now_ms, report};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use serde_json::{Value, json};
use test_support::variables::{self, SEED};

/// The time limit for the takeover by another replica.
const FAILOVER_MS: i64 = 20_000;
/// The time limit for a new pod of a single operator. Kubernetes needs 50 seconds to notice a crash, and by default waits five minutes more.
const REPLACED_MS: i64 = 120_000;
/// The annotation of pods with the revision of their template.
const REVISION: &str = "raftlog.io/revision";
const OLDER: &str = "older";

/// Kills the operator at random moments while the cluster grows, shrinks, restarts and is repaired, so that another
/// operator has to continue after any step.
pub(crate) fn a_killed_operator_continues_at_any_step(images: &ImagesUnderTest) {
    let test = "a_killed_operator_continues_at_any_step";
    let installed = OperatorInstallation::new("killed", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &open_spec(3));
    let done = AtomicBool::new(false);
    let mut moments = RandomKillDelays::new(test);
    thread::scope(|scope| {
        let killer = scope.spawn(|| {
            let mut kills = 0_usize;
            while !done.load(Ordering::Relaxed) {
                let lease = until_held(&installed);
                thread::sleep(moments.next());
                let kill = [
                    "delete",
                    "pod",
                    "--selector",
                    OPERATOR,
                    "--force",
                    "--grace-period=0",
                    "--wait=false",
                ];
                // The pod may be terminating already.
                let _ = installed.try_kubectl(&kill);
                kills += 1;
                until_another_holds(&installed, &lease);
            }
            kills
        });
        let _ends = StopThreadGuard(&done);
        cluster.until_ready(3);
        let toolbox = ToolboxPod::new(&installed, None);
        let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
        cluster.patch(&json!({"replicas": 5}));
        cluster.until_ready(5);
        cluster.patch(&json!({"podAnnotations": {"restarted": "once"}}));
        cluster.until_ready(5);
        installed.kubectl(&["delete", "persistentvolumeclaim", "data-demo-2", "--wait=false"]);
        installed.kubectl(&["delete", "pod", "demo-2", "--wait=false"]);
        cluster.until("Ready", false);
        cluster.until_ready(5);
        cluster.patch(&json!({"replicas": 3}));
        cluster.until_ready(3);
        done.store(true, Ordering::Relaxed);
        let kills = killer.join().unwrap();
        assert!(kills >= 5, "{kills} kills are too few");
        report(&format!(
            "operator killed {kills} times during create, 3 to 5, restart, lost volume, 5 to 3"
        ));
        writer.check(&[], 3);
    });
}

/// An operator ended after the API server had charged its eviction to the budget, and before it deleted the pod.
pub(crate) fn an_interrupted_eviction_does_not_stall_a_rollout(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("evicted", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(3));
    cluster.until_ready(3);
    let leader = cluster.text("/status/leader").unwrap();
    let first = if leader == "demo-2" { "demo-1" } else { "demo-2" };
    // Kubernetes forgets the eviction two minutes after this time.
    let charged =
        json!({"status": {"disruptionsAllowed": 0, "disruptedPods": {first: "2999-01-01T00:00:00Z"}}});
    let patch = [
        "patch",
        "pdb",
        "demo",
        "--subresource=status",
        "--type=merge",
        "--patch",
    ];
    installed.kubectl(&[&patch[..], &[&charged.to_string()]].concat());
    cluster.patch(&json!({"podAnnotations": {"restarted": "once"}}));
    cluster.until_ready(3);
    for pod in cluster.pods().unwrap() {
        assert_eq!(pod["metadata"]["annotations"]["restarted"], "once");
    }
}

/// Ends the other thread, even if this thread panics.
struct StopThreadGuard<'a>(&'a AtomicBool);

impl Drop for StopThreadGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Random times until the next kill, which only depend on a seed.
struct RandomKillDelays(u64);

impl RandomKillDelays {
    fn new(test: &str) -> Self {
        let seed = variables::number(SEED).unwrap_or_else(|| now_ms().unsigned_abs());
        println!("{SEED}={seed} cargo test -p kubernetes-tests --test main -- --exact operators::{test}");
        Self(seed)
    }

    /// From 0 to 8 seconds. The operator collects information for up to 4 seconds, and then takes one step at a time.
    fn next(&mut self) -> Duration {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        Duration::from_millis((self.0 >> 33) % 8_000)
    }
}

/// There are two replicas, and the Kubernetes node of the active replica crashes.
pub(crate) fn a_standby_operator_takes_over_within_twenty_seconds(images: &ImagesUnderTest) {
    let machines = KubeNodeFaultInjector::from_env();
    let installed = OperatorInstallation::exclusive("lease", images);
    installed.set(&["replicas=2"]);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(1));
    cluster.until_ready(1);
    for round in 0..requirements::rounds(2) {
        let holder = until_held(&installed);
        let pod = holder
            .rsplit_once('_')
            .map_or(holder.as_str(), |(pod, _)| pod)
            .to_owned();
        let object = installed.object("pod", &pod).unwrap();
        let machine = object
            .pointer("/spec/nodeName")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let broken = machines.inject(machine, KubeNodeFault::Crash);
        let began = now_ms();
        let mark = format!("round-{round}");
        cluster.patch(&json!({"service": {"annotations": {"mark": mark}}}));
        eventually("another operator to act", || {
            let service = installed.object("service", "demo")?;
            let seen = service.pointer("/metadata/annotations/mark") == Some(&json!(mark));
            seen.then_some(())
                .ok_or_else(|| "the annotation is not there".into())
        });
        let took = now_ms().saturating_sub(began);
        report(&format!(
            "Kubernetes node of the active operator crashed: another operator acted after {took} ms"
        ));
        drop(broken);
        assert!(took <= FAILOVER_MS, "{took} ms");
        assert_ne!(until_held(&installed), holder);
        installed.kubectl(&["rollout", "status", "deployment/raft-operator", "--timeout=2m"]);
        cluster.until_ready(1);
    }
}

pub(crate) fn a_single_operator_leaves_a_crashed_machine(images: &ImagesUnderTest) {
    let machines = KubeNodeFaultInjector::from_env();
    let installed = OperatorInstallation::exclusive("single", images);
    let holder = until_held(&installed);
    let operators = installed.objects("pods", OPERATOR).unwrap();
    let machine = operators[0]["spec"]["nodeName"].as_str().unwrap();
    let broken = machines.inject(machine, KubeNodeFault::Crash);
    let began = now_ms();
    until_another_holds(&installed, &holder);
    let took = now_ms().saturating_sub(began);
    report(&format!(
        "Kubernetes node of the only operator crashed: a new operator acted after {took} ms"
    ));
    drop(broken);
    installed.kubectl(&["wait", "node", machine, "--for=condition=Ready", "--timeout=2m"]);
    assert!(took <= REPLACED_MS, "{took} ms");
}

/// The pods of two clusters have the template of an older operator.
pub(crate) fn an_upgraded_operator_rolls_clusters_one_by_one(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("upgrade", images);
    let clusters = ["one", "two"].map(|name| RaftClusterHandle::create(&installed, name, &small_spec(3)));
    for cluster in &clusters {
        cluster.until_ready(3);
    }
    installed.kubectl(&["scale", "deployment/raft-operator", "--replicas=0"]);
    eventually("no operator", || {
        let pods = installed.objects("pods", OPERATOR)?;
        pods.is_empty()
            .then_some(())
            .ok_or_else(|| "it still runs".into())
    });
    for cluster in &clusters {
        simulate_older_template(cluster);
    }
    installed.kubectl(&["scale", "deployment/raft-operator", "--replicas=1"]);
    let mut seen = BTreeSet::new();
    eventually("both to be rolled out, one after the other", || {
        let counts = [older(&clusters[0])?, older(&clusters[1])?];
        seen.insert(counts);
        let under_way = counts.iter().filter(|count| (1..3).contains(*count)).count();
        assert!(
            under_way <= 1,
            "both at once: {counts:?} pods are of the older template"
        );
        (counts == [0, 0])
            .then_some(())
            .ok_or_else(|| format!("{counts:?} pods are of the older template"))
    });
    let one_waits = |[one, two]: &[usize; 2]| one.max(two) == &3 && one.min(two) < &3;
    assert!(
        seen.iter().any(one_waits),
        "no cluster waited for the other: {seen:?}"
    );
    for cluster in &clusters {
        cluster.until_ready(3);
    }
}

/// Changes a cluster, while there is no operator, as if an older operator had created its template.
fn simulate_older_template(cluster: &RaftClusterHandle<'_>) {
    let installed = cluster.installation();
    let name = cluster.name();
    let set = installed.object("statefulset", name).unwrap();
    let revision = set["spec"]["template"]["metadata"]["annotations"][REVISION]
        .as_str()
        .unwrap_or_default();
    let record = installed.object("configmap", &format!("{name}-record")).unwrap();
    for object in [&record, &set] {
        let aged = object.to_string().replace(revision, OLDER);
        let replace = ["--namespace", installed.namespace(), "replace", "--filename", "-"];
        try_run_with("kubectl", &replace, &aged).unwrap_or_else(|why| panic!("{why}"));
    }
    installed.kubectl(&[
        "delete",
        "pods",
        "--wait=false",
        "--selector",
        &cluster.selector(),
    ]);
    eventually("pods of the older template", || {
        let pods = cluster.pods()?;
        let count = pods.iter().filter(|pod| is_true(pod, "Ready")).count();
        (count == 3 && older(cluster)? == 3)
            .then_some(())
            .ok_or_else(|| format!("{count} are ready"))
    });
}

/// Returns how many of its pods have the older template.
fn older(cluster: &RaftClusterHandle<'_>) -> Result<usize, String> {
    let pods = cluster.pods()?;
    let is_older = |pod: &&Value| pod["metadata"]["annotations"][REVISION] == OLDER;
    Ok(pods.iter().filter(is_older).count())
}

/// Waits until the Lease has a holder, and returns it.
fn until_held(installed: &OperatorInstallation) -> String {
    eventually("a holder of the Lease", || {
        let lease = installed.object("lease", "raft-operator")?;
        let holder = lease.pointer("/spec/holderIdentity").and_then(Value::as_str);
        holder
            .filter(|holder| !holder.is_empty())
            .map(str::to_owned)
            .ok_or_else(|| "there is none".into())
    })
}

fn until_another_holds(installed: &OperatorInstallation, before: &str) {
    eventually("another holder of the Lease", || {
        let now = until_held(installed);
        (now != before)
            .then_some(())
            .ok_or_else(|| format!("{before} still holds it"))
    });
}
