//! Condition StorageResizeUnsupported: volumes cannot get the size or the storage class of the spec, and the remedies.

use kube::ResourceExt as _;
use raftlog_proto::v1::Member;

use super::ClusterStatusContext;
use super::lost::{PodDeletionMode, replacement};
use crate::controller::apply::failures::OngoingReconcileFailure;
use crate::controller::plan::step::ReconcileStep;
use crate::controller::plan::{claim_template, growth, requests};
use crate::controller::report::condition::StatusConditionValue;
use crate::controller::view::claim::{ObservedVolumeClaim, VolumeGrowthRejection};
use crate::quantity::bytes;

const RESIZE_UNSUPPORTED: &str = "StorageResizeUnsupported";
/// A part of the API server's message if it cannot lower the request of a PVC.
const LOWERING_REFUSED: &str = "can not be less than previous value";

impl ClusterStatusContext<'_> {
    /// The size of the smallest volume of a wanted pod.
    pub fn smallest_volume(&self) -> Option<&str> {
        /// The schema's limit.
        const BYTES_MAX: usize = 20;
        let claims = self.observed.claims.range(..=self.desired.replicas());
        let sizes = claims.filter_map(|(_, claim)| claim.common_size());
        sizes
            .filter(|size| size.len() <= BYTES_MAX && bytes(size).is_some())
            .min_by_key(|size| bytes(size))
    }

    pub(super) fn resize_unsupported(&self) -> StatusConditionValue {
        let replace = self
            .next_replacement()
            .map_or_else(String::new, |next| format!("; or {next}"));
        let of_other_class = self.claim_of_other_class();
        if let Some(claim) = of_other_class.filter(|claim| self.needs_other_class(claim)) {
            let message = format!(
                "PVC {} has storage class {}, and a volume cannot change its class: return to that spec.storage.storageClassName{replace}",
                claim.name,
                claim.class.as_deref().unwrap_or("\"\"")
            );
            return StatusConditionValue::new(RESIZE_UNSUPPORTED, true, "ClassDiffers", message);
        }
        let state =
            |is, reason, message: String| StatusConditionValue::new(RESIZE_UNSUPPORTED, is, reason, message);
        if let Some(failure) = self.rejection_by(VolumeGrowthRejection::Class) {
            let message = format!(
                "{}; set allowVolumeExpansion: true in the storage class, and the operator retries{}{replace}",
                failure.message,
                self.revert_advice()
            );
            return state(true, "Refused", message);
        }
        if let Some(message) = self.infeasible_growth() {
            return state(true, "Infeasible", message);
        }
        if let Some(failure) = self.rejection_by(VolumeGrowthRejection::Policy) {
            return state(false, "NotAllowed", self.with_remedy(failure));
        }
        if let Some(message) = self.lowered_request() {
            return state(false, "RequestLowered", message);
        }
        if let Some(claim) = of_other_class {
            let message = format!(
                "PVC {} keeps storage class {}: only new PVCs get spec.storage.storageClassName",
                claim.name,
                claim.class.as_deref().unwrap_or("\"\"")
            );
            return state(false, "ClassKept", message);
        }
        state(false, "NotRefused", "no resize of a volume was refused".into())
    }

    /// The failure with that cause, if that cause keeps volumes from growing.
    fn rejection_by(&self, cause: VolumeGrowthRejection) -> Option<&OngoingReconcileFailure> {
        let mut failures = self.failures.reported();
        let failure = failures.find(|failure| failure.growth_rejection() == Some(cause));
        failure.filter(|_| self.failures.growth_rejection() == Some(cause))
    }

    /// The message of a failure. The API server names the rule that rejects a larger volume, but no remedy.
    pub(super) fn with_remedy(&self, failure: &OngoingReconcileFailure) -> String {
        if failure.growth_rejection() != Some(VolumeGrowthRejection::Policy) {
            return failure.message.clone();
        }
        if failure.message.contains(LOWERING_REFUSED) {
            return format!(
                "{}; before Kubernetes 1.32, a lower request needs the feature gate RecoverVolumeExpansionFailure{}",
                failure.message,
                self.revert_advice()
            );
        }
        format!(
            "{}; change the quota, LimitRange, policy or RBAC role that refuses it, and the operator retries{}",
            failure.message,
            self.revert_advice()
        )
    }

    /// The end of a message, which says how to abandon the resize.
    fn revert_advice(&self) -> String {
        self.smallest_volume().map_or_else(String::new, |previous| {
            if self.desired.cluster.spec.storage.max_size.is_some() {
                format!("; or set both spec.storage.size and maxSize to {previous}")
            } else {
                format!("; or return to spec.storage.size {previous}")
            }
        })
    }

    /// Why volumes do not get their size, and what to do.
    pub(super) fn growth_blocker(&self) -> Option<String> {
        let mut failures = self.failures.reported();
        let failure = failures.find(|failure| failure.step == ReconcileStep::GROW);
        self.postponed_growth()
            .or_else(|| failure.map(|failure| self.with_remedy(failure)))
            .or_else(|| self.infeasible_growth())
            .or_else(|| self.lowered_request())
    }

    fn postponed_growth(&self) -> Option<String> {
        let node = requests::node_without_claim(self.desired, self.observed)
            .filter(|_| !self.plan.postponed.is_empty())?;
        let set = self.desired.cluster.name_any();
        Some(format!(
            "node {node} has to get its PVC first: if this lasts, run kubectl describe statefulset {set}"
        ))
    }

    /// A file system that fails to grow, or a size that the provider refuses and the spec still asks for.
    fn infeasible_growth(&self) -> Option<String> {
        let limit = bytes(self.desired.size_limit());
        self.wanted_claims().find_map(|claim| {
            let error = &claim.infeasible()?.text;
            if claim.is_stuck() {
                let replace = self.next_replacement().map(|next| format!("; or {next}"));
                return Some(format!(
                    "the file system of PVC {} does not grow ({error}), and a lower size does not undo the resize: correct that cause and \
                     restart its pod{}",
                    claim.name,
                    replace.unwrap_or_default()
                ));
            }
            let size = claim.size.as_deref().filter(|_| claim.capacity_bytes() < limit)?;
            Some(format!(
                "the provider cannot give PVC {} the size {size} ({error}): if that error is temporary, wait for the driver's next \
                 attempt; otherwise lower spec.storage.size and any maxSize to a size that it supports, and the operator requests that{}",
                claim.name,
                self.revert_advice()
            ))
        })
    }

    fn lowered_request(&self) -> Option<String> {
        let limit = bytes(self.desired.size_limit());
        let mut claims = self.wanted_claims();
        let claim = claims
            .find(|claim| requests::is_lowered(claim, self.desired) && claim.requested_bytes() < limit)?;
        Some(format!(
            "the request of PVC {} was lowered to {}: change spec.storage.size or maxSize to let it grow again",
            claim.name,
            claim.size.as_deref()?
        ))
    }

    fn wanted_claims(&self) -> impl Iterator<Item = &ObservedVolumeClaim> {
        let claims = self.observed.claims.range(..=self.desired.replicas());
        claims.map(|(_, claim)| claim)
    }

    fn claim_of_other_class(&self) -> Option<&ObservedVolumeClaim> {
        self.wanted_claims().find(|claim| self.has_other_class(claim))
    }

    /// Whether a PVC has another storage class than the spec. A spec without a class accepts every class.
    fn has_other_class(&self, claim: &ObservedVolumeClaim) -> bool {
        let wanted = self.desired.cluster.spec.storage.storage_class_name.as_deref();
        wanted.is_some_and(|wanted| claim.class.as_deref().unwrap_or_default() != wanted)
    }

    /// Whether a PVC has to be replaced for its storage class. PVCs that were created in advance or adopted may have any class, until a
    /// user changes the class in the spec.
    fn needs_other_class(&self, claim: &ObservedVolumeClaim) -> bool {
        self.has_other_class(claim) && claim_template::has_class_changed(self.desired, self.observed)
    }

    /// The instructions for replacing the next volume that cannot get the size or the class of the spec; none if there is no such volume.
    pub(super) fn next_replacement(&self) -> Option<String> {
        const ONE_BY_ONE: &str = "give members new volumes one at a time";
        let size = bytes(&growth::wanted_size(self.desired, self.observed));
        let cannot_grow = |claim: &ObservedVolumeClaim| {
            self.rejection_by(VolumeGrowthRejection::Class).is_some() && claim.requested_bytes() < size
        };
        let mut unfit: Vec<_> = self
            .wanted_pods()
            .filter_map(|(node, pod)| Some((node, pod?, self.observed.claims.get(&node)?)))
            .filter(|(.., claim)| self.needs_other_class(claim) || cannot_grow(claim) || claim.is_stuck())
            .collect();
        if unfit.is_empty() {
            return None;
        }
        if let Some(rejected) = &self.observed.rejected_size {
            return Some(format!(
                "raise the quota, as a new PVC of {rejected} was not created either (see the Events of the StatefulSet), and then change \
                 spec.storage to try again"
            ));
        }
        // The leader comes last.
        let leader = self.raft.leader.map(|(node, _)| node);
        unfit.sort_by_key(|(node, ..)| Some(*node) == leader);
        let set = self.observed.stateful_set.as_ref();
        let of_template = set.and_then(|set| bytes(&set.claims.as_ref()?.size));
        let gains = |claim: &ObservedVolumeClaim| !cannot_grow(claim) || of_template == size;
        let is_prepared = set.is_some() && claim_template::is_prepared(self.desired, self.observed);
        let is_any_terminating = self.observed.claims.values().any(|claim| claim.deleting);
        // A PVC without a volume holds no data.
        let next = unfit.into_iter().find(|(node, _, claim)| {
            is_prepared
                && gains(claim)
                && !is_any_terminating
                && (claim.pending || self.can_spare_volume(*node))
        });
        Some(match next {
            Some((_, pod, claim)) => format!(
                "{ONE_BY_ONE} if your quota allows them, which loses only each member's own dead letters and parked operations: {}, and wait until this message \
                 names the next",
                replacement(&claim.name, &pod.name, PodDeletionMode::Graceful)
            ),
            None if self.desired.replicas() == 1 => {
                format!("set spec.replicas to 3, so that other members have the data, and {ONE_BY_ONE}")
            }
            None => format!(
                "{ONE_BY_ONE}: this message names the next as soon as there is a leader, and the others have stored its whole log"
            ),
        })
    }

    /// Whether the data survive without the volume of a node, while all members run: the cluster has to be complete before the next volume
    /// is discarded. A member with a full disk need not be ready, and may be behind if a majority is not.
    pub(super) fn can_spare_volume(&self, node: u32) -> bool {
        let Some((_, leader)) = self.raft.leader.filter(|_| !self.raft.is_changing()) else {
            return false;
        };
        let is_full = |voter: &Member| {
            self.observed
                .status_of(voter)
                .is_some_and(|status| status.disk_full)
                && self.raft.is_live(voter.member_id)
        };
        let takes_part = |voter: &Member| {
            let pod = self.observed.pods.get(&voter.node);
            let stays = pod.is_some_and(|pod| {
                !pod.deleting && pod.revision == self.plan.revision && !self.observed.awaits_restart(pod)
            });
            let is_fit =
                self.unready_pod(voter.node, pod).is_none() && self.raft.is_caught_up(voter.member_id);
            stays && (is_fit || is_full(voter))
        };
        // The others have to commit the change of members, which follows the last entry.
        let has_log = |voter: &&Member| {
            let is_stalled = self
                .observed
                .status_of(voter)
                .is_some_and(|status| status.disk_stalled);
            let has_last = self.raft.match_log_index(voter.member_id) >= leader.last_log_index;
            !is_full(voter) || (has_last && !is_stalled)
        };
        let replicas = usize::try_from(self.desired.replicas()).unwrap_or(usize::MAX);
        let holders = self
            .raft
            .voters()
            .filter(|voter| voter.node != node)
            .filter(has_log);
        self.plan.problem.is_none()
            && self.raft.members().len() == replicas
            && self.raft.voters().filter(|voter| takes_part(voter)).count() == replicas
            && holders.count() > replicas / 2
            && self.history_only_on(node).is_none()
    }
}
