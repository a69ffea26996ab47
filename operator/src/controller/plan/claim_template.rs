//! Gives new PVCs the wanted size and the storage class of the spec. A StatefulSet's PVC template is immutable: the StatefulSet is deleted without its pods, and
//! the new StatefulSet adopts them.

use kube::ResourceExt as _;
use raftlog_health::RaftStatusView;

use super::step::ReconcileStep;
use super::{DesiredRaftCluster, ReconcileRuleDecision, growth, requests};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::claim::{ObservedVolumeClaim, VolumeGrowthRejection};
use crate::quantity::{self, bytes};
use crate::resources::stateful_set::ClaimTemplate;
use crate::resources::{DesiredKubeObject, pod};

/// A StatefulSet creates a missing PVC within this time, unless the API server rejects it.
const CREATED_WITHIN_SECONDS: u64 = 20;

/// Replaces the StatefulSet if new PVCs would differ from the wanted ones. `revision` is that of the wanted template, which
/// has to be the same without the StatefulSet: no pod restarts. `successor` is the new StatefulSet.
pub(super) fn replace(
    revision: Option<&str>,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
    successor: impl FnOnce(&ClaimTemplate) -> DesiredKubeObject,
) -> ReconcileRuleDecision {
    let wanted = wanted(desired, observed);
    let set = observed.stateful_set.as_ref();
    let Some(set) = set.filter(|_| !is_prepared(desired, observed)) else {
        return ReconcileRuleDecision::Pass;
    };
    if set.deleting {
        return ReconcileRuleDecision::Wait("waits until its StatefulSet is created again".into());
    }
    // Templates that are too large are not recorded.
    let good = observed.record.good_template.as_ref();
    let is_known = good.is_none_or(|good| pod::revision(good) == revision);
    let is_settled = set.revision.as_deref() == revision && is_known;
    let is_calm = observed.has_no_volume() || (raft.leader.is_some() && !raft.is_changing());
    if !is_settled || !is_calm {
        return ReconcileRuleDecision::Pass;
    }
    ReconcileRuleDecision::Do(ReconcileStep::ReplaceStatefulSet {
        name: desired.cluster.name_any(),
        uid: set.uid.clone(),
        successor: successor(&wanted),
        claims: wanted,
    })
}

/// The PVC template of the spec, with the size that a new member can get.
fn wanted(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> ClaimTemplate {
    let wanted = growth::wanted_size(desired, observed);
    let lower = bytes_max(desired, observed).filter(|max| Some(*max) < bytes(&wanted));
    ClaimTemplate {
        size: lower.map_or(wanted, quantity::of_bytes),
        ..ClaimTemplate::of(desired.cluster)
    }
}

/// The limit for new PVCs, if there is one. The API server checks a template against no quota, so it grows only after all PVCs have.
fn bytes_max(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> Option<u128> {
    let claims = || {
        let of_pods = observed.claims.range(..=desired.replicas());
        of_pods.map(|(_, claim)| claim).filter(|claim| !claim.kept)
    };
    let set = observed.stateful_set.as_ref();
    let is_new = set.is_none() && observed.pods.is_empty();
    if is_new || !claims().any(ObservedVolumeClaim::is_bound) {
        return None;
    }
    let granted = claims().filter_map(ObservedVolumeClaim::granted_bytes).min()?;
    let present = set
        .and_then(|set| bytes(&set.claims.as_ref()?.size))
        .unwrap_or(granted);
    let is_limited = is_rejected(observed)
        || observed.rejected_size.is_some()
        || observed.growth_rejection == Some(VolumeGrowthRejection::Policy)
        || claims().any(|claim| claim.infeasible().is_some() || requests::is_lowered(claim, desired));
    match requests::node_without_claim(desired, observed) {
        // The missing PVC may have been the smallest.
        Some(_) if is_limited => Some(present.min(granted)),
        Some(_) => Some(present),
        None if is_limited => Some(granted),
        // Members get larger volumes only by being replaced.
        None if observed.growth_rejection == Some(VolumeGrowthRejection::Class) => None,
        None => Some(present.max(granted)),
    }
}

/// Whether the StatefulSet fails to create a PVC.
pub(super) fn is_rejected(observed: &ObservedRaftCluster) -> bool {
    observed.claimless_seconds >= CREATED_WITHIN_SECONDS
}

/// The size of the PVC that the StatefulSet fails to create, if another member has less.
pub fn rejected_size(observed: &ObservedRaftCluster) -> Option<&str> {
    let size = observed.stateful_set.as_ref()?.claims.as_ref()?.size.as_str();
    let mut claims = observed.claims.values().filter(|claim| !claim.kept);
    (is_rejected(observed) && claims.any(|claim| claim.granted_bytes() < bytes(size))).then_some(size)
}

/// The PVC template of the StatefulSet, or else the wanted one.
pub(super) fn in_use(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> ClaimTemplate {
    let claims = observed.stateful_set.as_ref().and_then(|set| set.claims.clone());
    claims.unwrap_or_else(|| wanted(desired, observed))
}

/// Whether new PVCs have the wanted size and class.
pub fn is_prepared(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> bool {
    in_use(desired, observed).is_like(&wanted(desired, observed))
}

/// Whether a user has changed the storage class. The record has that before the StatefulSet is replaced.
pub fn has_class_changed(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> bool {
    observed.record.has_class_changed
        || in_use(desired, observed).class != desired.cluster.spec.storage.storage_class_name
}
