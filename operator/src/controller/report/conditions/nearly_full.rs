//! Condition `VolumeNearlyFull`. Its message has the time that is left, and its reason says whether the volume grows, or why it does not.

use raftlog_health::member;

use super::ClusterStatusContext;
use crate::controller::plan::growth::GROW_PERCENT;
use crate::controller::plan::step::ReconcileStep;
use crate::controller::report::condition::{StatusConditionValue, VOLUME_NEARLY_FULL};
use crate::controller::report::disks::{self, NEED_LESS_SPACE};
use crate::controller::view::claim::ObservedVolumeClaim;
use crate::controller::view::pod::ObservedKubePod;
use crate::quantity::bytes;

impl ClusterStatusContext<'_> {
    pub(super) fn volume_nearly_full(&self) -> StatusConditionValue {
        let pods = self.observed.pods.iter();
        let short: Vec<_> = pods
            .filter(|(node, pod)| self.is_nearly_full(**node, pod))
            .collect();
        if let Some((first, pod)) = short.first() {
            let pods: Vec<&ObservedKubePod> = short.iter().map(|(_, pod)| *pod).collect();
            let (reason, advice) = self.state_of_growth(self.observed.claims.get(*first), pod);
            let message = format!("{}, and {advice}; {NEED_LESS_SPACE}", disks::shortage(&pods));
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
    fn state_of_growth(
        &self,
        claim: Option<&ObservedVolumeClaim>,
        pod: &ObservedKubePod,
    ) -> (&'static str, String) {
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
        let is_early = pod.node.as_ref().is_some_and(|status| {
            !status.disk_full && member::disk_percent(status).is_some_and(|used| used < GROW_PERCENT)
        });
        if is_early {
            let advice = format!(
                "volumes grow once {GROW_PERCENT} % are in use, up to the {max_size} of spec.storage.maxSize"
            );
            return ("GrowsLater", advice);
        }
        let advice = "no larger volume is requested: check that the cluster is neither paused nor stalled, that the node runs, and that \
                      its file system has the size of its PVC";
        ("NotGrowing", advice.into())
    }
}
