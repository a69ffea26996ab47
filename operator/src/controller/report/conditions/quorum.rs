//! Condition QuorumAtRisk: one more failure may cost the quorum.

use std::collections::BTreeMap;

use super::ClusterStatusContext;
use crate::controller::report::condition::StatusConditionValue;

/// Reason: no node is missing, but a single Kubernetes node runs a majority.
pub const MAJORITY_ON_ONE_MACHINE: &str = "MajorityOnOneMachine";

impl ClusterStatusContext<'_> {
    pub(super) fn quorum_at_risk(&self) -> StatusConditionValue {
        let state =
            |is, reason, message: &str| StatusConditionValue::new("QuorumAtRisk", is, reason, message);
        if self.raft.leader.is_none() && self.is_forming() {
            return state(false, "NotFormed", "the cluster is being formed");
        }
        if self.raft.leader.is_none() {
            return state(true, "NoLeader", "no leader is known: there may be no quorum");
        }
        let voters = self.health.voters;
        let live = self.health.working_voters();
        if voters == 1 && self.desired.replicas() > 1 {
            let message = "only one member votes until the others have caught up: if its volume is lost, so are the data";
            return state(true, "SingleVoter", message);
        }
        if voters == 1 {
            let message =
                "a single replica tolerates no failure: set spec.replicas to 3 to tolerate one failure";
            return state(false, "SingleReplica", message);
        }
        let majority = self.health.majority();
        let at_risk = live <= majority && live < voters;
        if let Some((machine, pods)) = self
            .fullest_kube_node()
            .filter(|(_, pods)| !at_risk && *pods >= majority)
        {
            let message = format!(
                "Kubernetes node {machine} runs {pods} of {voters} voters, and the cluster stops when it fails: spread them, for example \
                 as in deploy/samples/production.yaml"
            );
            return state(false, MAJORITY_ON_ONE_MACHINE, &message);
        }
        let reason = if at_risk { "VotersMissing" } else { "VotersLive" };
        let message = format!("{live} of {voters} voters are live, and {majority} are needed");
        state(at_risk, reason, &message)
    }

    /// The Kubernetes node with the most voters, and their number.
    fn fullest_kube_node(&self) -> Option<(&str, usize)> {
        let mut by_machine: BTreeMap<&str, usize> = BTreeMap::new();
        for voter in self.raft.voters() {
            let pod = self.observed.pods.get(&voter.node);
            if let Some(machine) = pod.and_then(|pod| pod.kube_node.as_deref()) {
                *by_machine.entry(machine).or_default() += 1;
            }
        }
        by_machine.into_iter().max_by_key(|(_, pods)| *pods)
    }

    /// Whether the cluster never had a leader: no PVC is annotated with its ID, or no log holds more than the first configuration.
    fn is_forming(&self) -> bool {
        let mut claims = self.observed.claims.values();
        let annotated = claims.any(|claim| claim.cluster_id.is_some());
        let mut nodes = self.observed.statuses().peekable();
        !annotated || (nodes.peek().is_some() && nodes.all(|status| status.last_log_index <= 1))
    }
}
