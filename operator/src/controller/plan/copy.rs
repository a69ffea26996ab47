//! Stops a RaftCluster whose volumes are a copy of another's, as after a restore into another namespace. Its members have the IDs and keys
//! of the original's members. Its nodes reject such data, and the operator says why and what to do.
//!
//! The PVCs remember whose data they hold, until `deploy/recover` has made a new cluster of them.

use raftlog_health::member;
use raftlog_net::home::NamespacedRaftClusterName;
use serde_json::Value;

use super::step::ReconcileStep;
use super::{ClusterReconcilePlan, DesiredRaftCluster, ReconcilePlanProblem};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::claim::ObservedVolumeClaim;
use crate::controller::view::pod::ObservedKubePod;
use crate::resources::{KubeObjectKind, home};

/// Reason: the RaftCluster is a copy of another.
const COPY: &str = "CopyOfAnotherCluster";

/// The plan for a copy; none for other clusters. It keeps the harmless objects of the ordinary plan, which `converge` makes.
pub(super) fn halt_plan(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    converge: impl FnOnce() -> ClusterReconcilePlan,
) -> Option<ClusterReconcilePlan> {
    let here = home::of(desired.cluster);
    let original = original(&here, observed)?;
    let mut plan = converge();
    let housekeeping: Vec<ReconcileStep> = claims(observed)
        .filter_map(|(_, claim)| annotate(claim, &original))
        .collect();
    let is_remembered = housekeeping.is_empty();
    // Velero fills the volumes of a pod while an init container waits. Without the pod, they would stay incomplete.
    let initializing = observed.pods.values().find(|pod| pod.initializing);
    plan.objects.retain(|object| match object.kind {
        // The StatefulSet and the record may be the only signs that this is a copy, so they change only once the PVCs remember it.
        KubeObjectKind::StatefulSet => is_remembered && initializing.is_none(),
        KubeObjectKind::ConfigMap => is_remembered,
        // The annotations of the Service for clients may claim the original's address or DNS name.
        KubeObjectKind::Service => object.name != here.name,
        _ => true,
    });
    plan.objects.iter_mut().for_each(home::stop);
    let NamespacedRaftClusterName { namespace, name } = &here;
    let exception = initializing.map_or_else(String::new, |pod| {
        format!(
            " Its pods run until the init containers of {} have ended.",
            pod.name
        )
    });
    let message = format!(
        "this is a copy of RaftCluster {original}, and stays stopped so that it cannot disturb the original.{exception} To make it a cluster of its \
         own with a new ID, change the archive, the URLs and the Service annotations that it shares with the original, make {namespace} \
         your current namespace, and run `deploy/recover inspect {name}` and then `deploy/recover keep {name} PVC` with the PVC that the \
         first names; see docs/operating/copies.md"
    );
    Some(ClusterReconcilePlan {
        objects: plan.objects,
        housekeeping,
        waiting_for: Some("waits until this copy has an ID of its own: see Stalled".into()),
        problem: Some(ReconcilePlanProblem {
            reason: COPY,
            message,
        }),
        revision: plan.revision,
        ..ClusterReconcilePlan::default()
    })
}

/// Annotates each PVC with this RaftCluster as its [`NamespacedRaftClusterName`], if its node confirms that. A copy of the PVC can then be recognized before any
/// pod runs.
pub(super) fn annotate_claims(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> Vec<ReconcileStep> {
    let here = home::of(desired.cluster);
    claims(observed)
        .filter(|(pod, _)| pod.and_then(|pod| reported(pod, &here)).as_ref() == Some(&here))
        .filter_map(|(_, claim)| annotate(claim, &here))
        .collect()
}

/// Whether a template was made for another RaftCluster, so that no rollout may return to it.
pub(super) fn is_copied(template: &Value, desired: &DesiredRaftCluster<'_>) -> bool {
    home::of_template(template).is_some_and(|home| home != home::of(desired.cluster))
}

/// The RaftCluster that this is a copy of. A foreign volume stops no cluster that also has volumes of its own.
fn original(
    here: &NamespacedRaftClusterName,
    observed: &ObservedRaftCluster,
) -> Option<NamespacedRaftClusterName> {
    // Without volumes, copied objects form a new cluster.
    claims(observed).next()?;
    let of_data: Vec<NamespacedRaftClusterName> = claims(observed)
        .filter_map(|(pod, claim)| {
            pod.and_then(|pod| reported(pod, here))
                .or_else(|| claim.home.clone())
        })
        .collect();
    if of_data.contains(here) {
        return None;
    }
    let of_set = observed.stateful_set.as_ref().and_then(|set| set.home.clone());
    let of_record = observed.record.good_template.as_ref().and_then(home::of_template);
    of_data
        .into_iter()
        .chain(of_set)
        .chain(of_record)
        .find(|home| home != here)
}

/// The home of a pod's data, according to its node.
fn reported(pod: &ObservedKubePod, here: &NamespacedRaftClusterName) -> Option<NamespacedRaftClusterName> {
    let Some(status) = &pod.node else {
        return pod.copy_of.clone();
    };
    let members = member::configuration(status);
    let listed = members
        .iter()
        .find(|member| member.member_id == status.member_id)?;
    // A recovered member is the only member, and has its old address until it leads. So a foreign address counts only if there are other
    // members.
    NamespacedRaftClusterName::of_address(&listed.client_address)
        .filter(|home| home == here || members.len() > 1)
}

/// The PVCs that are in use, with their pods.
fn claims(
    observed: &ObservedRaftCluster,
) -> impl Iterator<Item = (Option<&ObservedKubePod>, &ObservedVolumeClaim)> {
    let in_use = observed
        .claims
        .iter()
        .filter(|(_, claim)| !claim.deleting && !claim.kept);
    in_use.map(|(node, claim)| (observed.pods.get(node), claim))
}

fn annotate(claim: &ObservedVolumeClaim, home: &NamespacedRaftClusterName) -> Option<ReconcileStep> {
    (claim.home.as_ref() != Some(home)).then(|| ReconcileStep::AnnotateHome {
        claim: claim.name.clone(),
        uid: claim.uid.clone(),
        home: home.clone(),
    })
}
