//! The pods that a cluster is to have now: their template and their number.

use raftlog_health::RaftStatusView;
use serde_json::json;

use super::template::{self, ChosenPodTemplate};
use super::{DesiredRaftCluster, divergence, dropped, hibernation, restart, size};
use crate::controller::view::ObservedRaftCluster;
use crate::crd::status::ClusterImages;
use crate::resources::feature_levels::KnownFeatureLevels;
use crate::resources::hibernation::HibernationRecord;
use crate::resources::stateful_set::{self, ClaimTemplate};
use crate::resources::{DesiredKubeObject, pod, pod_defaults};

/// The pods to converge to, and the facts that they were chosen by.
pub(super) struct PodTarget {
    /// The images for the spec. The chosen template may have earlier ones.
    pub(super) images: ClusterImages,
    pub(super) feature_levels: KnownFeatureLevels,
    pub(super) chosen: ChosenPodTemplate,
    /// What [`divergence::stop`] wants recorded.
    pub(super) diverged_at: Option<String>,
    /// The number of pods.
    pub(super) replicas: u32,
    /// The numbers of the nodes whose pods are outdated, but must not restart, because their PVCs are being deleted.
    pub(super) blocked_pods: Vec<u32>,
}

impl PodTarget {
    pub(super) fn new(
        desired: &DesiredRaftCluster<'_>,
        observed: &ObservedRaftCluster,
        raft: &RaftStatusView<'_>,
        hibernation: Option<HibernationRecord>,
    ) -> Self {
        let images = desired.images(observed);
        let wanted = template::wanted(desired, &images, observed);
        let feature_levels = observed.feature_levels();
        let mut chosen = template::choose(wanted, desired, observed, raft, &feature_levels);
        let diverged_at = divergence::stop(&mut chosen, observed);
        dropped::pause(&mut chosen, desired.cluster, observed);
        if hibernation.is_some() {
            hibernation::postpone_rollout(&mut chosen, observed);
        }
        let blocked_pods = restart::blocked_pods(pod::revision(&chosen.template), desired, observed, raft);
        Self {
            images,
            feature_levels,
            chosen,
            diverged_at,
            replicas: size::pods(desired, observed, raft),
            blocked_pods,
        }
    }

    /// The revision of the chosen template.
    pub(super) fn revision(&self) -> Option<&str> {
        pod::revision(&self.chosen.template)
    }

    /// The StatefulSet with the chosen template.
    pub(super) fn stateful_set(
        &self,
        desired: &DesiredRaftCluster<'_>,
        observed: &ObservedRaftCluster,
        claims: &ClaimTemplate,
    ) -> DesiredKubeObject {
        let mut object = stateful_set::build(desired.cluster, &self.chosen.template, self.replicas, claims);
        if let Some(body) = &mut object.body {
            let mut annotations = self.chosen.origin.annotations();
            annotations.insert(pod_defaults::ANNOTATION, observed.pod_defaults().annotation());
            body["metadata"]["annotations"] = json!(annotations);
        }
        object
    }
}
