//! PVCs in Terminating, as a part of the condition Degraded.

use super::{ClusterStatusContext, degraded_by};
use crate::controller::plan::terminating::{VOLUME_TERMINATING, held_by_pod, is_needed, warning};
use crate::controller::report::condition::StatusConditionValue;

/// A user who replaces a volume deletes its pod within this time after its PVC. Until then nothing is reported.
const POD_FOLLOWS_SECONDS: i64 = 5;
/// A PVC without a pod is gone within this time, also after the pod's grace period.
const GONE_WITHIN_SECONDS: i64 = 120;

impl ClusterStatusContext<'_> {
    /// Reports a PVC in Terminating that only its pod keeps from being deleted. Among several, that of the leader is reported last.
    pub(super) fn terminating_volume(&self) -> Option<StatusConditionValue> {
        let leader = self.raft.leader.map(|(node, _)| node);
        let held = self.observed.pods.keys().filter_map(|node| {
            let (claim, pod) = held_by_pod(*node, self.observed)?;
            (claim.deleting_seconds >= POD_FOLLOWS_SECONDS).then_some((*node, claim, pod))
        });
        let Some((node, claim, pod)) = held.min_by_key(|(node, ..)| Some(*node) == leader) else {
            return self.stuck_claim();
        };
        let message = if self.can_spare_volume(node)
            || !is_needed(node, self.desired, self.observed, self.raft)
        {
            format!(
                "PVC {} is in Terminating, and Kubernetes deletes its volume as soon as pod {1} is gone. Its own dead letters and parked \
                 operations are lost then, and the other members have all other data: run kubectl delete pod {1}, and a new member with an \
                 empty volume replaces it",
                claim.name, pod.name
            )
        } else {
            warning(claim, pod, self.raft)
        };
        Some(degraded_by(VOLUME_TERMINATING, message))
    }

    /// Reports a PVC that stays in Terminating although no pod uses it. No new pod starts until the PVC of its name is gone.
    fn stuck_claim(&self) -> Option<StatusConditionValue> {
        self.wanted_pods().find_map(|(node, pod)| {
            let claim = self.observed.claims.get(&node)?;
            let is_unused = pod.is_none_or(|pod| pod.kube_node.is_none());
            let message = format!(
                "PVC {0} stays in Terminating, and its pod waits for a new PVC: run kubectl describe pvc {0} to see its finalizers and \
                 the pods that use it",
                claim.name
            );
            (is_unused && claim.deleting_seconds >= GONE_WITHIN_SECONDS)
                .then(|| degraded_by(VOLUME_TERMINATING, message))
        })
    }
}
