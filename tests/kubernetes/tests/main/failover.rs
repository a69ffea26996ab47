//! The loss of the leader, while clients write.

use kubernetes_tests::cordon::CordonGuard;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::kube_node_faults::{KubeNodeFault, KubeNodeFaultInjector};
use kubernetes_tests::observer::NodeStatusRecorder;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec, small_spec};
use kubernetes_tests::report::{distribution, now_ms};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use serde_json::Value;

const REPLICAS: u32 = 5;
/// The maximum of the default election timeout, which all samples have.
const ELECTION_TIMEOUT_MAX_MS: i64 = 3_000;
/// The Service of the leader follows a new leader within this time.
const SERVICE_FOLLOWS_MS: i64 = 2_000;
/// The tolerance for observed times: nodes are polled every 20 ms.
const SEEN_LATE_MS: i64 = 50;
/// The binary that observes nodes.
const POLL_NODES: &str = env!("CARGO_BIN_EXE_poll-nodes");

pub(crate) fn deleting_the_leader_pod_transfers_leadership_without_loss(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::exclusive("handover", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &open_spec(REPLICAS));
    cluster.until_ready(REPLICAS);
    let toolbox = ToolboxPod::new(&installed, None);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let mut gaps = Vec::new();
    let mut services = Vec::new();
    for _ in 0..requirements::rounds(5) {
        let old = leader_pod(&cluster);
        let deleted = uid(&installed, &old).unwrap();
        let began = now_ms();
        installed.kubectl(&["delete", "pod", &old, "--wait=false"]);
        let (new, moved_at) = eventually("the Service to move to a new leader", || {
            let pod = leader_pod(&cluster);
            (pod != old)
                .then(|| (pod, now_ms()))
                .ok_or_else(|| format!("it is still at {old}"))
        });
        let took_over = eventually("an operation that the new leader accepted", || {
            let told = writer.acknowledgements();
            let mut since = told.iter().filter(|told| told.at_ms >= began);
            let found = since.find(|told| cluster.pod(told.leader) == new);
            found
                .map(|told| told.at_ms)
                .ok_or_else(|| format!("none by {new}"))
        });
        // Leadership may move before the operator has noticed the deletion. Three pods that are deleted at about the
        // same time would be a majority.
        eventually("another pod in its place", || match uid(&installed, &old)? {
            now if now == deleted => Err("it stops".to_owned()),
            _ => Ok(()),
        });
        cluster.until_ready(REPLICAS);
        gaps.push(writer.longest_gap_ms(began));
        services.push(moved_at.saturating_sub(took_over));
    }
    distribution(
        "leader pod deleted: longest time without an acknowledgement",
        &gaps,
    );
    distribution(
        "leader pod deleted: demo-leader after the new leader's first acknowledgement",
        &services,
    );
    writer.check(&[], REPLICAS);
    for (gap, service) in gaps.iter().zip(&services) {
        assert!(*gap <= 2 * ELECTION_TIMEOUT_MAX_MS, "{gaps:?}");
        assert!(*service <= SERVICE_FOLLOWS_MS, "{services:?}");
    }
}

pub(crate) fn a_new_leader_is_elected_when_the_leaders_machine_fails(images: &ImagesUnderTest) {
    let machines = KubeNodeFaultInjector::from_env();
    let installed = OperatorInstallation::exclusive("machines", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &open_spec(REPLICAS));
    cluster.until_ready(REPLICAS);
    // The Kubernetes node of the clients is not broken. The scheduler may give one a majority of the pods, so it has to be that one.
    let spared = fullest_kube_node(&cluster);
    let toolbox = ToolboxPod::new(&installed, Some(&spared));
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let mut all = Vec::new();
    for (fault, name) in [
        (KubeNodeFault::Isolation, "cut off"),
        (KubeNodeFault::Crash, "crashed"),
    ] {
        let mut times = FailoverTimings::default();
        for _ in 0..requirements::rounds(3) {
            let round = LeaderFailoverTrial {
                injector: &machines,
                cluster: &cluster,
                toolbox: &toolbox,
                spared: &spared,
            };
            let term = round.run(fault, &mut times);
            cluster.until_term(term);
            cluster.until_ready(REPLICAS);
            toolbox.until_verified(&cluster, REPLICAS);
            writer.wait_for_progress();
        }
        times.print(name);
        all.push(times);
    }
    writer.check(&[], REPLICAS);
    for times in all {
        times.check();
    }
}

#[derive(Default)]
struct FailoverTimings {
    elections: Vec<i64>,
    leader_unready: Vec<i64>,
    followers_unready: Vec<i64>,
}

impl FailoverTimings {
    fn print(&self, name: &str) {
        distribution(
            &format!("leader's Kubernetes node {name}: until a new leader"),
            &self.elections,
        );
        if !self.leader_unready.is_empty() {
            distribution(
                "/readyz of the leader that is cut off: until 503",
                &self.leader_unready,
            );
        }
        if !self.followers_unready.is_empty() {
            distribution(
                "/readyz of a follower next to it: until 503",
                &self.followers_unready,
            );
        }
    }

    fn check(&self) {
        let within = |times: &[i64], bound: i64| times.iter().all(|time| *time <= bound + SEEN_LATE_MS);
        assert!(
            within(&self.elections, 2 * ELECTION_TIMEOUT_MAX_MS),
            "{:?}",
            self.elections
        );
        assert!(
            within(&self.leader_unready, ELECTION_TIMEOUT_MAX_MS),
            "{:?}",
            self.leader_unready
        );
        assert!(
            within(&self.followers_unready, 2 * ELECTION_TIMEOUT_MAX_MS),
            "{:?}",
            self.followers_unready
        );
    }
}

/// Breaks and repairs a Kubernetes node with the leader.
struct LeaderFailoverTrial<'a> {
    injector: &'a KubeNodeFaultInjector,
    cluster: &'a RaftClusterHandle<'a>,
    toolbox: &'a ToolboxPod<'a>,
    spared: &'a str,
}

impl LeaderFailoverTrial<'_> {
    /// Returns the term of the new leader.
    fn run(&self, fault: KubeNodeFault, times: &mut FailoverTimings) -> u64 {
        let (leader, machine) = self.leader_elsewhere();
        let placed = scheduled_members(self.cluster);
        let (inside, outside): (Vec<_>, Vec<_>) = placed.iter().partition(|pod| pod.kube_node == machine);
        let observe = |machine: &str, pods: &[&ScheduledPod]| {
            let pods: Vec<String> = pods
                .iter()
                .map(|pod| format!("{}={}:8001", pod.name, pod.ip))
                .collect();
            NodeStatusRecorder::new(self.injector, machine, POLL_NODES, &pods)
        };
        let from_outside = observe(self.spared, &outside);
        let from_inside = observe(&machine, &inside);
        let term = eventually("the leader's term", || {
            from_inside.first(0, |seen| seen.pod == leader && seen.role == "leader")
        })
        .term;
        let began = now_ms();
        let broken = self.injector.inject(&machine, fault);
        // The leader hears its peers until the command has cut it off, which takes long on a busy host.
        let cut_off = now_ms();
        let elected = eventually("a new leader", || {
            from_outside.first(began, |seen| seen.role == "leader" && seen.term > term)
        });
        times.elections.push(elected.at_ms.saturating_sub(began));
        if fault == KubeNodeFault::Isolation {
            for pod in &inside {
                let unready = eventually("503 inside the Kubernetes node", || {
                    from_inside.first(began, |seen| seen.pod == pod.name && seen.code == 503)
                });
                let after = unready.at_ms.saturating_sub(cut_off);
                if pod.name == leader {
                    times.leader_unready.push(after);
                } else {
                    times.followers_unready.push(after);
                }
            }
        }
        drop(broken);
        elected.term
    }

    /// Returns a leader on a Kubernetes node that may be broken: it is not that of the clients, and has no majority of the
    /// pods.
    fn leader_elsewhere(&self) -> (String, String) {
        let placed = scheduled_members(self.cluster);
        let may_lead = |pod: &&ScheduledPod| {
            let beside = placed.iter().filter(|other| other.kube_node == pod.kube_node);
            pod.kube_node != self.spared && beside.count() < 3
        };
        let heirs: Vec<&ScheduledPod> = placed.iter().filter(may_lead).collect();
        assert!(!heirs.is_empty(), "no Kubernetes node can be broken: {placed:?}");
        eventually("a leader on a Kubernetes node that may be broken", || {
            let leader = self.toolbox.leader(self.cluster, REPLICAS)?;
            if let Some(pod) = heirs.iter().find(|pod| pod.name == leader) {
                return Ok((leader, pod.kube_node.clone()));
            }
            let to = heirs
                .iter()
                .find_map(|pod| pod.name.rsplit_once('-')?.1.parse::<u32>().ok());
            let to = to.unwrap_or_default().saturating_add(1).to_string();
            let endpoints = self.cluster.endpoints(REPLICAS);
            self.toolbox
                .raftctl(&["--endpoints", &endpoints, "leader", "transfer", &to])?;
            Err(format!("{leader} leads"))
        })
    }
}

#[derive(Debug)]
struct ScheduledPod {
    name: String,
    kube_node: String,
    ip: String,
}

fn uid(installed: &OperatorInstallation, pod: &str) -> Result<String, String> {
    let pod = installed.object("pod", pod)?;
    let uid = pod.pointer("/metadata/uid").and_then(Value::as_str);
    uid.map(str::to_owned).ok_or_else(|| "it has no UID".to_owned())
}

fn scheduled_pod(installed: &OperatorInstallation, pod: &str) -> ScheduledPod {
    eventually(&format!("the location of {pod}"), || {
        let object = installed.object("pod", pod)?;
        let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
        let location = text("/spec/nodeName").zip(text("/status/podIP"));
        let (machine, ip) = location.ok_or_else(|| format!("{pod} has none"))?;
        Ok(ScheduledPod {
            name: pod.to_owned(),
            kube_node: machine,
            ip,
        })
    })
}

fn scheduled_members(cluster: &RaftClusterHandle<'_>) -> Vec<ScheduledPod> {
    (1..=REPLICAS)
        .map(|node| scheduled_pod(cluster.installation(), &cluster.pod(node)))
        .collect()
}

fn fullest_kube_node(cluster: &RaftClusterHandle<'_>) -> String {
    let pods = scheduled_members(cluster);
    let neighbours = |pod: &&ScheduledPod| {
        pods.iter()
            .filter(|other| other.kube_node == pod.kube_node)
            .count()
    };
    pods.iter().max_by_key(neighbours).unwrap().kube_node.clone()
}

/// The pod behind the leader's Service.
fn leader_pod(cluster: &RaftClusterHandle<'_>) -> String {
    let selector = format!("kubernetes.io/service-name={}-leader", cluster.name());
    eventually("a single pod in the leader's Service", || {
        let slices = cluster.installation().objects("endpointslices", &selector)?;
        let endpoints = slices.iter().filter_map(|slice| slice["endpoints"].as_array());
        let names: Vec<&str> = endpoints
            .flatten()
            .filter_map(|endpoint| endpoint.pointer("/targetRef/name")?.as_str())
            .collect();
        match names.as_slice() {
            [name] => Ok((*name).to_owned()),
            others => Err(format!("{others:?}")),
        }
    })
}

pub(crate) fn a_change_of_leader_causes_no_warning(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::exclusive("elections", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(3));
    cluster.until_ready(3);
    let count = |reason: &str| {
        cluster
            .event_reasons()
            .iter()
            .filter(|other| *other == reason)
            .count()
    };
    for _ in 0..5 {
        let leader = eventually("a leader", || cluster.text("/status/leader"));
        eventually("a transfer", || cluster.raftctl(1, &["leader", "transfer"]));
        eventually("another leader", || {
            let next = cluster.text("/status/leader")?;
            (next != leader).then_some(()).ok_or(next)
        });
        cluster.until_ready(3);
    }
    assert_eq!(count("NotAvailable"), 0);

    // The end of a real outage is announced, however recent the first Event Available is.
    let cordon = CordonGuard::of_all(&installed);
    installed.kubectl(&["delete", "pod", "demo-0", "demo-1"]);
    cluster.until_event("NotAvailable", "");
    drop(cordon);
    eventually("a second Event Available", || {
        (count("Available") >= 2)
            .then_some(())
            .ok_or_else(|| "there is one".into())
    });
}
