//! Stops a rollout during which state machines have diverged: the pods with the old template may have the only right state. A later change
//! of the template is the user's response to that and proceeds, and so does a return to the last template that worked.

use super::ReconcilePlanProblem;
use super::template::ChosenPodTemplate;
use crate::controller::view::ObservedRaftCluster;
use crate::resources::pod;

/// Pauses the rollout of the chosen template if it has to stop. Returns `diverged_at` for the record: `None` without a divergence, the
/// revision of the template if the divergence began with it, and an empty text if it began with another template.
pub(super) fn stop(chosen: &mut ChosenPodTemplate, observed: &ObservedRaftCluster) -> Option<String> {
    let wanted = pod::revision(&chosen.template)
        .filter(|_| observed.has_diverged())?
        .to_owned();
    let record = &observed.record;
    let pods = observed.pods.values();
    let updated = pods.filter(|pod| pod.revision.as_ref() == Some(&wanted)).count();
    let began_with_it = record
        .diverged_at
        .as_ref()
        .map_or(updated > 0, |at| *at == wanted);
    if !began_with_it {
        return Some(String::new());
    }
    let good = record.good_template.as_ref();
    if good.and_then(pod::revision) == Some(wanted.as_str()) {
        return Some(wanted);
    }
    chosen.good_template = good.cloned();
    if updated < observed.pods.len() {
        chosen.is_paused = true;
        chosen.wants_rollout = false;
        chosen.problem = Some(ReconcilePlanProblem {
            reason: "RolloutStopped",
            message: "the rollout stopped, as state machines gave different results or outputs (see the condition StateDiverged): \
                      return to the previous spec, or correct the state machine; to continue with this version, change podAnnotations"
                .into(),
        });
    }
    Some(wanted)
}
