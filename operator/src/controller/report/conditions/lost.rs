//! Drained or lost Kubernetes nodes and lost volumes, as parts of the condition Degraded, and the way to replace their members.

use super::{ClusterStatusContext, degraded_by};
use crate::controller::plan::lost_volumes::{has_free_kube_node, lost};
use crate::controller::report::condition::StatusConditionValue;
use crate::controller::report::missing_nodes::{DRAIN_MINUTES, is_drained};
use crate::controller::view::pod::ObservedKubePod;

/// The scheduler's messages for a volume that cannot be used on any Kubernetes node that is left: before Kubernetes 1.33, and from then on.
const BOUND_ELSEWHERE: [&str; 2] = [
    "volume node affinity conflict",
    "didn't match PersistentVolume's node affinity",
];

impl ClusterStatusContext<'_> {
    /// A volume that no pod can use again.
    pub(super) fn lost_volume(&self) -> Option<StatusConditionValue> {
        self.wanted_pods().find_map(|(node, pod)| {
            let claim = self.observed.claims.get(&node)?;
            let machine = lost(node, self.observed).and_then(|volume| volume.kube_node);
            let cause = match machine {
                Some(machine) if machine.unresponsive_seconds.is_none() => format!(
                    "the volume of PVC {} was on Kubernetes node {}, which is gone",
                    claim.name, machine.name
                ),
                _ if claim.lost => format!("the volume of PVC {} is lost", claim.name),
                _ => return None,
            };
            let message = format!("{cause}: {}", self.replace(node, pod?, PodDeletionMode::Graceful));
            Some(degraded_by("VolumeLost", message))
        })
    }

    /// Advice for the user if the Kubernetes node of a pod is lost permanently.
    pub(super) fn lost_node_advice(&self, node: u32, pod: &ObservedKubePod, machine: &str) -> String {
        let claim = self.observed.claims.get(&node);
        if claim.is_some_and(|claim| claim.lost_kube_node.is_some()) {
            return self.replace(node, pod, PodDeletionMode::Forced);
        }
        if claim.is_some_and(|claim| claim.movable) {
            return format!(
                "run kubectl delete node {machine}, and the pod moves to another Kubernetes node"
            );
        }
        let why = match &self.observed.kube_nodes_error {
            _ if claim.is_some_and(|claim| claim.responsive_kube_node.is_some()) => {
                "as the volume cannot move".to_owned()
            }
            Some(error) => format!("as the operator does not know whether the volume can move: {error}"),
            None => "as the operator does not know whether the volume can move".to_owned(),
        };
        format!("follow 'Lost Kubernetes nodes' in docs/operating/volumes.md, {why}")
    }

    /// Whether a pod waits for a drained Kubernetes node while the others serve. A node that was missing before is no such case.
    pub(super) fn is_routine_drain(&self, node: u32) -> bool {
        is_drained(node, self.observed) && self.missing != Some(node) && self.is_available()
    }

    /// A notice, because a drain is no fault.
    pub(super) fn drained_pod(&self) -> Option<StatusConditionValue> {
        let (node, pod) = self
            .wanted_pods()
            .find(|(node, _)| self.is_routine_drain(*node))?;
        let message = format!(
            "pod {} waits for a drained Kubernetes node, which counts as a fault after {DRAIN_MINUTES} minutes: {}",
            pod?.name,
            self.drain_advice(node)
        );
        Some(StatusConditionValue::new("Degraded", false, "Draining", message))
    }

    fn drain_advice(&self, node: u32) -> String {
        let claim = self.observed.claims.get(&node);
        let silent = claim.and_then(|claim| Some(claim.lost_kube_node.as_ref()?.name.as_str()));
        let responding = claim.and_then(|claim| claim.responsive_kube_node.as_deref());
        let machine = responding.or(silent).unwrap_or("NAME");
        format!("after the maintenance, run kubectl uncordon {machine}, and the member returns with its data")
    }

    /// Advice for the user if the pod is unschedulable because of a cordon, or because its volume is on a Kubernetes node that is not
    /// available.
    pub(super) fn unschedulable_advice(&self, node: u32, pod: &ObservedKubePod) -> Option<String> {
        let problem = pod.problem.as_ref()?;
        let claim = self.observed.claims.get(&node).filter(|claim| !claim.pending)?;
        if pod.is_blocked_by_cordon && claim.lost_kube_node.is_none() {
            return Some(format!(
                "if its Kubernetes node is drained: {}; otherwise make room for the pod, or see 'Lost Kubernetes nodes' in docs/operating/volumes.md",
                self.drain_advice(node)
            ));
        }
        let is_bound = BOUND_ELSEWHERE.iter().any(|part| problem.message.contains(part));
        if !is_bound {
            return None;
        }
        if let Some(machine) = &claim.responsive_kube_node {
            return Some(format!(
                "its volume is on Kubernetes node {machine}, which responds: run kubectl uncordon {machine}, or make room on it"
            ));
        }
        Some(format!(
            "start or uncordon the Kubernetes node of its volume, or make room on it. Only if it is permanently lost, {}",
            self.replace(node, pod, PodDeletionMode::Graceful)
        ))
    }

    /// The commands that replace the member of a node, and whether the operator will do the same. There are none while the volume may hold
    /// the last copy of an operation.
    fn replace(&self, node: u32, pod: &ObservedKubePod, deletion: PodDeletionMode) -> String {
        let voter = self.raft.voter_of(node);
        let others_hold_log = self.raft.leader.is_some()
            && voter.is_none_or(|voter| self.raft.keeps_log_without(voter.member_id));
        if !others_hold_log {
            return "first wait until a majority is up to date without it: its volume may hold the only copy of operations"
                .into();
        }
        if let Some(first) = self.history_only_on(node) {
            return format!(
                "try to bring the volume back, as no other voter has the history from operation {first}; deleting its PVC and pod gives that up"
            );
        }
        let claim = self.observed.claims.get(&node);
        let commands = claim.map_or_else(String::new, |claim| replacement(&claim.name, &pod.name, deletion));
        let after = self.desired.cluster.spec.storage.replace_lost_after.as_ref();
        let by_operator = match (after, &self.observed.kube_nodes_error) {
            (None, _) => String::new(),
            (Some(_), Some(error)) => {
                format!(". The operator does not know whether the Kubernetes node is lost: {error}")
            }
            (Some(_), None) if lost(node, self.observed).is_none() => String::new(),
            (Some(_), None) if !has_free_kube_node(self.observed) => {
                ". The operator leaves it to you, as it knows no other usable Kubernetes node without a pod of this cluster".into()
            }
            (Some(after), None) => {
                format!(". The operator does it after {after}, one member at a time, while the others run")
            }
        };
        format!(
            "the others have the log, so only the dead letters and parked operations of this member are lost: {commands}, and a new \
            member takes its place{by_operator}"
        )
    }
}

/// The way in which the user has to delete a pod.
#[derive(Clone, Copy)]
pub(super) enum PodDeletionMode {
    Graceful,
    /// The kubelet is unresponsive, and would never confirm that the pod has stopped.
    Forced,
}

/// The commands after which a new member with an empty volume replaces a member.
pub(super) fn replacement(claim: &str, pod: &str, deletion: PodDeletionMode) -> String {
    let force = match deletion {
        PodDeletionMode::Graceful => "",
        PodDeletionMode::Forced => " --force",
    };
    format!("run kubectl delete pvc {claim} --wait=false and kubectl delete pod {pod}{force}")
}
