//! Condition `VolumeNearlyFull`. Its reason says whether the volume grows, or why it does not.

use super::ClusterStatusContext;
use crate::controller::plan::step::ReconcileStep;
use crate::controller::report::condition::{StatusConditionValue, VOLUME_NEARLY_FULL};
use crate::controller::view::claim::ObservedVolumeClaim;
use crate::controller::view::pod::ObservedKubePod;
use crate::quantity::bytes;

impl ClusterStatusContext<'_> {
    pub(super) fn volume_nearly_full(&self) -> StatusConditionValue {
        let pods = self.observed.pods.iter();
        let short: Vec<_> = pods
            .filter(|(node, pod)| self.is_nearly_full(**node, pod))
            .collect();
        if let Some((first, _)) = short.first() {
            let names: Vec<&str> = short.iter().map(|(_, pod)| pod.name.as_str()).collect();
            let (reason, advice) = self.state_of_growth(self.observed.claims.get(*first));
            let message = format!("little space is left in {}, and {advice}", names.join(", "));
            return StatusConditionValue::new(VOLUME_NEARLY_FULL, true, reason, message);
        }
        if self
            .wanted_pods()
            .any(|(node, _)| !self.disks.contains_key(&node))
        {
            let message = "not every node has reported the use of its volume";
            return StatusConditionValue::unknown(VOLUME_NEARLY_FULL, "NotReported", message);
        }
        let message = "every volume had enough space when its node last reported";
        StatusConditionValue::new(VOLUME_NEARLY_FULL, false, "EnoughSpace", message)
    }

    /// A node that keeps space free for its replicator may be full before its volume counts as filling.
    fn is_nearly_full(&self, node: u32, pod: &ObservedKubePod) -> bool {
        let is_full = pod.node.as_ref().is_some_and(|status| status.disk_full);
        self.disks.get(&node).is_some_and(|disk| disk.filling || is_full)
    }

    /// The reason, and the end of the message, for the PVC of a volume that is nearly full.
    fn state_of_growth(&self, claim: Option<&ObservedVolumeClaim>) -> (&'static str, String) {
        if let Some(blocker) = self.growth_blocker() {
            return ("CannotGrow", format!("volumes cannot grow: {blocker}"));
        }
        let spec = &self.desired.cluster.spec;
        let is_planned = !spec.paused
            && self
                .plan
                .housekeeping
                .iter()
                .any(|step| step.label() == ReconcileStep::GROW);
        if let Some(claim) =
            claim.filter(|claim| is_planned || (claim.is_growing() && claim.infeasible().is_none()))
        {
            let advice = format!(
                "PVC {} waits for a larger volume: if this lasts, read its Events, as the provider may delay the change or need a \
                 restart of the pod",
                claim.name
            );
            return ("Growing", advice);
        }
        let Some(max_size) = &spec.storage.max_size else {
            let advice =
                "volumes do not grow by themselves: set spec.storage.maxSize, or raise spec.storage.size";
            return ("NoMaxSize", advice.into());
        };
        if claim.and_then(ObservedVolumeClaim::capacity_bytes) >= bytes(max_size) {
            return (
                "AtMaxSize",
                format!("volumes may not grow beyond {max_size}: raise spec.storage.maxSize"),
            );
        }
        let advice = "no larger volume is requested: check that the cluster is neither paused nor stalled, that the node runs, and that \
                      its file system has the size of its PVC";
        ("NotGrowing", advice.into())
    }
}
