//! Condition StorageResizeUnsupported: volumes cannot grow, and the ways out.

use super::Context;
use super::lost::replacement;
use crate::controller::apply::failures::Failure;
use crate::controller::plan::claim_template;
use crate::controller::plan::step::Step;
use crate::controller::report::condition::ConditionState;
use crate::controller::view::claim::ClaimView;
use crate::quantity::bytes;

impl Context<'_> {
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

    /// The ways to leave a size that volumes cannot reach.
    fn ways_out_of_resize(&self) -> String {
        let size = &self.desired.cluster.spec.storage.size;
        let previous = self.smallest_volume();
        let back = previous.map_or_else(String::new, |previous| {
            format!("; or return to spec.storage.size {previous}")
        });
        let is_smaller = |claim: &ClaimView| claim.size.as_deref().and_then(bytes) < bytes(size);
        let small = self.wanted_pods().filter_map(|(node, pod)| {
            let claim = self.observed.claims.get(&node);
            Some((node, pod?, claim.filter(|claim| is_smaller(claim))?))
        });
        let leader = self.raft.leader.map(|(node, _)| node);
        let next = small.min_by_key(|(node, ..)| Some(*node) == leader);
        let set = self.observed.stateful_set.as_ref();
        let is_prepared = set.is_some_and(|set| claim_template::claims_have(set.size.as_deref(), size));
        let replace = next
            .filter(|(node, ..)| is_prepared && self.can_spare_volume(*node))
            .map_or_else(String::new, |(_, pod, claim)| {
                format!(
                    "; or give members new volumes one at a time: {}, and wait until the cluster is Ready",
                    replacement(&claim.name, &pod.name, false)
                )
            });
        format!("{back}{replace}")
    }

    /// Whether the data survive without the volume of a node, while all members run: the cluster has to be complete before the next volume
    /// is given up.
    fn can_spare_volume(&self, node: u32) -> bool {
        let others_hold_log = self
            .raft
            .voter_of(node)
            .is_some_and(|voter| self.raft.keeps_log_without(voter.member_id));
        let mut voters = self.raft.voters();
        self.desired.replicas() > 1
            && self.unready_reason().is_none()
            && others_hold_log
            && self.history_only_on(node).is_none()
            && voters.all(|voter| self.raft.is_caught_up(voter.member_id))
    }

    pub(super) fn resize_unsupported(&self) -> ConditionState {
        let refused = self
            .failures
            .reported()
            .find(|failure| is_resize_refusal(failure));
        match refused {
            Some(failure) => ConditionState::new(
                "StorageResizeUnsupported",
                true,
                "Refused",
                format!(
                    "{}; set allowVolumeExpansion: true in the storage class, and the operator retries{}",
                    failure.message,
                    self.ways_out_of_resize()
                ),
            ),
            None => ConditionState::new(
                "StorageResizeUnsupported",
                false,
                "NotRefused",
                "no resize of a volume was refused",
            ),
        }
    }
}

/// Whether the storage class refuses to grow a volume. Missing RBAC permissions and exceeded quotas have the same HTTP codes, but are
/// ordinary failures, and the API server tells them apart only in its message.
pub(super) fn is_resize_refusal(failure: &Failure) -> bool {
    const OTHER_REFUSALS: [&str; 2] = ["exceeded quota", "cannot patch resource"];
    failure.step == Step::GROW
        && matches!(failure.reason, "Forbidden" | "Refused")
        && !OTHER_REFUSALS.iter().any(|other| failure.message.contains(other))
}
