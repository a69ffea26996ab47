//! Pauses a rollout whose state machine has dropped stored values: the pods with the old template may be the last that have them. Both the
//! program and the annotation accept a loss through another template, whose pods then report nothing.

use std::collections::BTreeSet;

use kube::ResourceExt as _;

use super::ReconcilePlanProblem;
use super::template::ChosenPodTemplate;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::crd::RaftCluster;
use crate::resources::pod;
use crate::resources::state_machine::ACCEPT_DROPPED;

/// Pauses the rollout of the chosen template if one of its pods has dropped values. A return to the last template that worked is paused
/// too, because that version does not know the fields of a newer one.
pub(super) fn pause(chosen: &mut ChosenPodTemplate, cluster: &RaftCluster, observed: &ObservedRaftCluster) {
    let wanted = pod::revision(&chosen.template);
    let is_updated = |pod: &ObservedKubePod| pod.revision.as_deref() == wanted;
    let Some((pod, fields)) = observed.dropped_values().find(|(pod, _)| is_updated(pod)) else {
        return;
    };
    chosen.good_template.clone_from(&observed.record.good_template);
    if observed
        .pods
        .values()
        .any(|pod| !is_updated(pod) || observed.awaits_restart(pod))
    {
        chosen.is_paused = true;
        chosen.wants_rollout = false;
        chosen.problem = Some(ReconcilePlanProblem {
            reason: "RolloutStopped",
            message: format!("the rollout is paused, as {}", describe(cluster, pod, fields)),
        });
    }
}

/// Describes the lost values and the remedies.
pub fn describe(cluster: &RaftCluster, pod: &ObservedKubePod, fields: &[String]) -> String {
    let earlier = cluster
        .annotations()
        .get(ACCEPT_DROPPED)
        .into_iter()
        .flat_map(|list| list.split(','));
    let accepted: BTreeSet<&str> = earlier
        .map(str::trim)
        .chain(fields.iter().map(String::as_str))
        .collect();
    format!(
        "the state machine of {} has dropped stored values of {} from its snapshot: deploy a version that reads them. If the report \
         stays, its snapshot lacks them: replace this member by deleting its pod and PVC, which loses its copy of log and state, while a \
         member without the report leads, or else restore a backup. To lose the values for \
         good, accept that in the program, or run kubectl annotate raft {} --overwrite raftlog.io/accept-dropped={}",
        pod.name,
        fields.join(", "),
        cluster.name_any(),
        Vec::from_iter(accepted).join(",")
    )
}
