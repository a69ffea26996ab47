//! Conditions Ready and Available.

use std::fmt::Write;

use super::ClusterStatusContext;
use crate::controller::report::condition::StatusConditionValue;
use crate::controller::view::pod::ObservedKubePod;

use crate::crd::state_machine::StateMachineSpec;

/// Reason of Available: no leader is known.
pub const NO_LEADER: &str = "NoLeader";
/// Reason of Available: there is a leader, but no majority is ready.
pub const NO_MAJORITY: &str = "NoMajority";

impl ClusterStatusContext<'_> {
    /// Whether clients can submit operations.
    pub(super) fn is_available(&self) -> bool {
        self.has_majority() && self.rejection().is_none()
    }

    /// Whether there is an undisputed leader and a ready majority. A disputed leader is not enough, because the Services lead to all pods,
    /// also to those of another cluster.
    fn has_majority(&self) -> bool {
        self.raft.leader.is_some() && self.health.has_ready_majority()
    }

    pub(super) fn available(&self) -> StatusConditionValue {
        let available =
            |is, reason, message: &str| StatusConditionValue::new("Available", is, reason, message);
        if self.is_available() {
            let message = "there is a leader, and a majority of voters is ready";
            return available(true, "LeaderAndMajority", message);
        }
        let rejection_is_the_cause = self.has_majority() || self.health.majority_needs_disk_space();
        if let Some((reason, message)) = self.rejection().filter(|_| rejection_is_the_cause) {
            return available(false, reason, &message);
        }
        if self.raft.leader.is_some() {
            return available(false, NO_MAJORITY, "no majority of voters is ready");
        }
        let message = self.plan.waiting_for.as_deref().unwrap_or("no leader is known");
        available(false, NO_LEADER, message)
    }

    pub(super) fn ready(&self) -> StatusConditionValue {
        match self.unready_reason() {
            Some(message) => StatusConditionValue::new("Ready", false, "NotReady", message),
            None => StatusConditionValue::new("Ready", true, "AllReplicasVote", self.ready_message()),
        }
    }

    fn unready_reason(&self) -> Option<String> {
        if !self.is_available() {
            return Some("the cluster is not available".into());
        }
        let unready = self
            .wanted_pods()
            .find_map(|(node, pod)| self.unready_pod(node, pod));
        if unready.is_some() {
            return unready;
        }
        let replicas = self.desired.replicas();
        let members = u32::try_from(self.raft.members().len()).unwrap_or(u32::MAX);
        if self.raft.is_changing() || members > replicas {
            return Some("surplus members are about to leave".into());
        }
        if self.observed.pods.keys().any(|node| *node > replicas) {
            return Some("pods of former members are about to be deleted".into());
        }
        self.plan.problem.as_ref().map(|problem| problem.message.clone())
    }

    pub(super) fn unready_pod(&self, node: u32, pod: Option<&ObservedKubePod>) -> Option<String> {
        let Some(pod) = pod else {
            return Some(format!("node {node} has no pod"));
        };
        let status = pod.node.as_ref();
        let member = status.and_then(|status| self.raft.member(status.member_id));
        let name = &pod.name;
        if pod.waits_for_state_machine_only() {
            return Some(self.unready_state_machine(pod));
        }
        if !pod.is_ready() {
            return Some(format!("pod {name} is not ready"));
        }
        if !member.is_some_and(|member| member.voter) {
            return Some(format!("node {node} does not vote yet"));
        }
        if self.observed.awaits_restart(pod) {
            return Some(format!("pod {name} is about to restart, as requested"));
        }
        (pod.revision != self.plan.revision).then(|| format!("pod {name} has an outdated template"))
    }

    /// The message for a pod whose state machine is not ready. It lists the probes that may be the reason, because Kubernetes ends a
    /// container that its probes cannot reach.
    fn unready_state_machine(&self, pod: &ObservedKubePod) -> String {
        let name = &pod.name;
        let machine = pod.state_machine.as_ref();
        let why = if machine.is_some_and(|machine| machine.runs_seconds.is_some()) {
            "has not passed its startupProbe"
        } else {
            "does not run: see ExecutorFailing"
        };
        let mut message = format!("pod {name} is not ready, as its container state-machine {why}");
        let executor = self.desired.cluster.spec.replicator.executor();
        let probes = executor
            .state_machine
            .as_ref()
            .map(StateMachineSpec::connecting_probes);
        if let Some(probes) = probes.filter(|probes| !probes.is_empty()) {
            let _ = write!(
                message,
                "; {} reaches only a port that the application opens at 0.0.0.0, not its socket or 127.0.0.1: to check it there, use \
                 exec",
                probes.join(" or ")
            );
        }
        message
    }

    /// The message of the condition Ready. It warns if one lost heartbeat can lead to an election.
    fn ready_message(&self) -> String {
        let raft = &self.desired.cluster.spec.raft;
        match (raft.heartbeat_interval.parse(), raft.election_timeout.min.parse()) {
            (Ok(interval), Ok(min)) if interval.saturating_mul(3) > min.saturating_mul(2) => format!(
                "all replicas vote and are up to date; raft.heartbeatInterval {} is above two thirds of raft.electionTimeout.min {}: \
                 one late heartbeat leads to an election",
                raft.heartbeat_interval, raft.election_timeout.min
            ),
            _ => "all replicas vote and are up to date".into(),
        }
    }
}
