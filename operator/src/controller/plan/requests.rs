//! Decides which size each PVC requests. A request that a user has lowered stays, because that is how Kubernetes recovers from a failed
//! resize.

use raftlog_health::RaftStatusView;

use super::step::ReconcileStep;
use super::terminating::held_by_pod;
use super::{DesiredRaftCluster, claims, growth};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::claim::{LargestStorageRequest, ObservedVolumeClaim};
use crate::quantity::bytes;

/// The requests that have to change.
pub(super) fn changes(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Vec<ReconcileStep> {
    let grown = growth::wanted_size(desired, observed);
    let stays = |node, claim: &ObservedVolumeClaim| {
        claim.kept || !claims::is_unused(node, claim, desired, observed, raft)
    };
    let all = observed.claims.iter();
    all.filter(|(node, claim)| claim.is_bound() && !claim.deleting && stays(**node, claim))
        .filter_map(|(_, claim)| {
            Some(ReconcileStep::GrowClaim {
                claim: claim.name.clone(),
                uid: claim.uid.clone(),
                size: next_request(claim, &grown, desired)?,
            })
        })
        .collect()
}

fn next_request(
    claim: &ObservedVolumeClaim,
    grown: &str,
    desired: &DesiredRaftCluster<'_>,
) -> Option<String> {
    let requested = claim.requested_bytes()?;
    let limit = desired.size_limit();
    if claim.infeasible().is_some() && bytes(limit)? < requested {
        // Kubernetes accepts a lower request only above the capacity.
        return (bytes(limit) > claim.capacity_bytes()).then(|| limit.to_owned());
    }
    // Nothing writes to the retained volume of a removed member, so it does not grow by itself.
    let wanted = if claim.kept {
        desired.cluster.spec.storage.size.as_str()
    } else {
        grown
    };
    (requested < bytes(wanted)? && !is_lowered(claim, desired)).then(|| wanted.to_owned())
}

/// A member that waits for a new PVC. Nothing grows meanwhile, because that could take its share of a quota.
pub fn node_without_claim(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> Option<u32> {
    let pods = observed
        .stateful_set
        .as_ref()
        .map_or(u32::MAX, |set| set.replicas);
    let members = &observed.last_status.members;
    let is_member = |node: &u32| members.is_empty() || members.iter().any(|member| member.node == *node);
    (1..=desired.replicas().min(pods)).filter(is_member).find(|node| {
        let claim = observed.claims.get(node);
        claim.is_none_or(|claim| claim.deleting && held_by_pod(*node, observed).is_none())
    })
}

/// Whether the PVC's request was lowered after the last change of the sizes in the spec.
pub fn is_lowered(claim: &ObservedVolumeClaim, desired: &DesiredRaftCluster<'_>) -> bool {
    largest(claim, desired).is_some_and(|largest| claim.requested_bytes() < bytes(&largest.request))
}

/// Keeps the largest request in an annotation, from the first resize of a PVC on.
pub(super) fn annotations(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> Vec<ReconcileStep> {
    let all = observed.claims.values();
    all.filter(|claim| !claim.deleting && (claim.is_growing() || claim.largest_request.is_some()))
        .filter_map(|claim| {
            let largest = largest(claim, desired)?;
            (claim.largest_request.as_ref() != Some(&largest)).then(|| ReconcileStep::AnnotateRequest {
                claim: claim.name.clone(),
                uid: claim.uid.clone(),
                largest,
            })
        })
        .collect()
}

fn largest(claim: &ObservedVolumeClaim, desired: &DesiredRaftCluster<'_>) -> Option<LargestStorageRequest> {
    let storage = &desired.cluster.spec.storage;
    let earlier = match &claim.largest_request {
        Some(noted) if noted.size == storage.size && noted.max_size == storage.max_size => {
            Some(&noted.request)
        }
        Some(_) => None,
        None => claim.allocated.as_ref().filter(|_| claim.is_growing()),
    };
    let request = claim.size.iter().chain(earlier).max_by_key(|size| bytes(size))?;
    Some(LargestStorageRequest {
        request: request.clone(),
        size: storage.size.clone(),
        max_size: storage.max_size.clone(),
    })
}
