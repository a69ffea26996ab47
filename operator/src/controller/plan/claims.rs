//! PVCs are annotated with their cluster, and are deleted after their member has left. The StatefulSet deletes none:
//! scaling it by hand would otherwise delete the data of voters. PVCs inherit no labels of the RaftCluster: deployment tools may delete an
//! object with their label that has no owner and that their source does not have.

use raftlog_health::RaftStatusView;

use super::DesiredRaftCluster;
use super::step::ReconcileStep;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::claim::ObservedVolumeClaim;
use crate::controller::view::raft::hex;
use crate::crd::spec::VolumeRetentionPolicy;
use crate::resources::meta::shared_owner;

pub(super) fn claims(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Vec<ReconcileStep> {
    let mut steps = Vec::new();
    for (node, claim) in observed.claims.iter().filter(|(_, claim)| !claim.deleting) {
        let status = observed.pods.get(node).and_then(|pod| pod.node.as_ref());
        let formed = status.filter(|status| status.cluster_id != 0);
        if let Some(id) = formed.map(|status| hex(status.cluster_id))
            && claim.cluster_id.as_ref() != Some(&id)
        {
            steps.push(ReconcileStep::AnnotateClaim {
                claim: claim.name.clone(),
                uid: claim.uid.clone(),
                cluster_id: id,
            });
        }
        let owner = (desired.cluster.spec.storage.retention.when_deleted == VolumeRetentionPolicy::Delete
            && !claim.kept)
            .then(|| shared_owner(desired.cluster));
        let is_owned = claim.owners.iter().any(|(kind, _)| kind == "RaftCluster");
        if owner.is_some() != is_owned {
            steps.push(ReconcileStep::OwnClaim {
                claim: claim.name.clone(),
                uid: claim.uid.clone(),
                owner,
            });
        }
        steps.extend(after_removal(*node, claim, desired, observed, raft));
    }
    steps
}

/// Retains or deletes the PVC of a removed member. A retained PVC stays, even if the spec changes, until a pod uses it again.
fn after_removal(
    node: u32,
    claim: &ObservedVolumeClaim,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<ReconcileStep> {
    let name = claim.name.clone();
    let uid = claim.uid.clone();
    if claim.kept {
        let is_used_again = observed.pods.contains_key(&node);
        return is_used_again.then_some(ReconcileStep::KeepClaim {
            claim: name,
            uid,
            kept: false,
        });
    }
    if !is_unused(node, claim, desired, observed, raft) {
        return None;
    }
    let copies = observed.copies(raft);
    Some(match desired.cluster.spec.storage.retention.when_scaled {
        VolumeRetentionPolicy::Retain => ReconcileStep::KeepClaim {
            claim: name,
            uid,
            kept: true,
        },
        // The volume may have the last copy of the history by now.
        VolumeRetentionPolicy::Delete if copies.has_moved() && copies.whole().is_empty() => return None,
        VolumeRetentionPolicy::Delete => ReconcileStep::DeleteClaim { claim: name, uid },
    })
}

/// Whether the removal of its member is committed and its pod is deleted.
pub(super) fn is_unused(
    node: u32,
    claim: &ObservedVolumeClaim,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> bool {
    let Some((_, leader)) = raft.leader.filter(|_| !raft.is_changing()) else {
        return false;
    };
    let of_this_cluster = match &claim.cluster_id {
        Some(id) => *id == hex(leader.cluster_id),
        // A PVC without a volume holds no data.
        None => claim.pending,
    };
    let pods_gone = observed
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.replicas < node);
    of_this_cluster
        && node > desired.replicas()
        && pods_gone
        && !observed.pods.contains_key(&node)
        && raft.members().iter().all(|member| member.node != node)
}
