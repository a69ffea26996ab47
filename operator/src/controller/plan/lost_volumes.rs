//! Replaces members whose volumes were on Kubernetes nodes that are lost, if the spec allows it: one at a time, and only while the others
//! have a quorum and all data. Signals can be wrong, so the leader, the kubelet and the operator have to agree that the member is gone,
//! during the whole time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raftlog_health::RaftStatusView;

use super::step::ReconcileStep;
use super::{DesiredRaftCluster, ReconcileRuleDecision};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::claim::{LostKubeNode, ObservedVolumeClaim};
use crate::controller::view::pod::ObservedKubePod;

/// A volume is never replaced sooner than this, because its Kubernetes node may only be restarting. This also holds for objects that were
/// stored under another schema.
const REPLACE_AFTER_MIN: Duration = Duration::from_mins(5);
/// After a longer pause between two observations, the operator does not know how long a volume has been lost.
const OBSERVATION_GAP_MAX: Duration = Duration::from_mins(1);

/// An unavailable volume that a pod waits for.
#[derive(Debug, Clone, Copy)]
pub struct LostVolume<'a> {
    /// Its PVC.
    pub claim: &'a ObservedVolumeClaim,
    /// Its pod.
    pub pod: &'a ObservedKubePod,
    /// The Kubernetes node that held it, if that is known.
    pub kube_node: Option<&'a LostKubeNode>,
    /// The time for which the volume has been lost, as Kubernetes reports it.
    pub seconds: i64,
}

/// The volume of a node, if it is lost and its pod does not run.
pub fn lost(node: u32, observed: &ObservedRaftCluster) -> Option<LostVolume<'_>> {
    let claim = observed.claims.get(&node)?;
    let pod = observed.pods.get(&node)?;
    if pod.node.is_some() || pod.ready {
        return None;
    }
    let is_unscheduled = pod.kube_node.is_none();
    let machine = claim.lost_kube_node.as_ref();
    let seconds = match machine.map(|machine| (&machine.name, machine.unresponsive_seconds)) {
        Some((name, Some(seconds))) if is_unscheduled || pod.kube_node.as_ref() == Some(name) => seconds,
        Some((_, None)) if is_unscheduled => pod.unready_seconds,
        None if is_unscheduled && claim.lost => pod.unready_seconds,
        _ => return None,
    };
    Some(LostVolume {
        claim,
        pod,
        kube_node: machine,
        seconds,
    })
}

/// The times since which volumes have been lost without interruption. Only time counts in which there was a leader with a quorum, which
/// could have reported the member as live. The times that Kubernetes reports are not enough, because they go on while the whole cluster is
/// off.
#[derive(Debug, Clone, Default)]
pub struct VolumeLossTracker {
    since: BTreeMap<u32, Instant>,
    updated: Option<Instant>,
}

impl VolumeLossTracker {
    /// Returns how many seconds each volume has been lost, by node number. `is_current` says whether the observed state is up to date.
    pub fn update(
        &mut self,
        observed: &ObservedRaftCluster,
        raft: &RaftStatusView<'_>,
        is_current: bool,
        now: Instant,
    ) -> BTreeMap<u32, u64> {
        let paused = self
            .updated
            .is_none_or(|at| now.saturating_duration_since(at) > OBSERVATION_GAP_MAX);
        if paused || !is_current || !has_ready_leader(raft) {
            self.since.clear();
        }
        self.updated = Some(now);
        let is_lost = |node: &u32| is_current && has_ready_leader(raft) && lost(*node, observed).is_some();
        self.since.retain(|node, _| is_lost(node));
        for node in observed.pods.keys().copied().filter(is_lost) {
            self.since.entry(node).or_insert(now);
        }
        let since = self.since.iter();
        since
            .map(|(node, since)| (*node, now.saturating_duration_since(*since).as_secs()))
            .collect()
    }
}

fn has_ready_leader(raft: &RaftStatusView<'_>) -> bool {
    raft.leader.is_some_and(|(_, status)| status.ready)
}

/// Whether a usable Kubernetes node runs no pod of the cluster. Otherwise a new member could fail together with another member.
pub fn has_free_kube_node(observed: &ObservedRaftCluster) -> bool {
    let is_free = |machine: &String| {
        let mut pods = observed.pods.values();
        pods.all(|pod| pod.kube_node.as_ref() != Some(machine))
    };
    observed.usable_kube_nodes.iter().any(is_free)
}

/// Replaces the first volume that has been lost for long enough.
pub(super) fn replace(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ReconcileRuleDecision {
    let after = desired.cluster.spec.storage.replace_lost_after.as_ref();
    let Some(after) = after.and_then(|after| after.parse().ok()) else {
        return ReconcileRuleDecision::Pass;
    };
    let after = after.max(REPLACE_AFTER_MIN).as_secs();
    let is_due = |node: u32, lost: &LostVolume<'_>| {
        let observed_for = observed.lost_seconds.get(&node);
        u64::try_from(lost.seconds).is_ok_and(|reported| reported >= after)
            && observed_for.is_some_and(|seconds| *seconds >= after)
    };
    let mut due = (1..=desired.replicas())
        .filter_map(|node| Some((node, lost(node, observed).filter(|lost| is_due(node, lost))?)));
    let may_replace = has_ready_leader(raft) && !raft.is_changing() && has_free_kube_node(observed);
    let Some((node, volume)) = due.next().filter(|_| may_replace) else {
        return ReconcileRuleDecision::Pass;
    };
    let is_spare = raft
        .voter_of(node)
        .is_none_or(|voter| !raft.is_live(voter.member_id) && raft.keeps_log_without(voter.member_id));
    // A member that was replaced before has to vote first, and to hold all data.
    let mut others = raft.voters().filter(|voter| voter.node != node);
    let others_run =
        others.all(|voter| raft.is_caught_up(voter.member_id) || lost(voter.node, observed).is_some());
    let lost_history = desired.history_lost_with(observed, raft, |other| other == node);
    if !is_spare || !others_run || lost_history.is_some() {
        return ReconcileRuleDecision::Pass;
    }
    let LostVolume { claim, pod, .. } = volume;
    let machine = volume.kube_node.map_or_else(String::new, |machine| {
        format!(", which was on the lost Kubernetes node {}", machine.name)
    });
    ReconcileRuleDecision::Do(ReconcileStep::ReplaceVolume {
        claim: claim.name.clone(),
        claim_uid: claim.uid.clone(),
        pod: pod.name.clone(),
        pod_uid: pod.uid.clone(),
        force: pod.kube_node.is_some(),
        why: format!(
            "deleted PVC {}{machine}, and pod {}: a new member takes its place",
            claim.name, pod.name
        ),
    })
}
