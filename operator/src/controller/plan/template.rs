//! Chooses the template of pods: that of the spec, unless its rollout failed or has to wait for the rollout lock. An earlier
//! template is used only if its images support the cluster's feature level.

use raftlog_health::{RaftStatusView, SERVED_LEVEL_MIN, history, member};
use raftlog_proto::v1::NodeStatus;
use serde_json::{Value, json};

use super::{DesiredRaftCluster, ReconcilePlanProblem, served_level, tls};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::controller::view::stateful_set::PodTemplateOrigin;
use crate::crd::spec::RaftClusterSpec;
use crate::crd::status::ClusterImages;
use crate::resources::executor::template_after_failure;
use crate::resources::feature_levels::KnownFeatureLevels;
use crate::resources::meta::digest;
use crate::resources::pod::{self, revision};
use crate::resources::record::{self, FailedRollout};

/// The rollout stops if a pod's image or container does not start within this time.
pub(super) const STUCK_SECONDS: i64 = 30;
/// The rollout stops if a running pod is not ready within this time.
const UNREADY_SECONDS: i64 = 600;
/// The kubelet sees within this time that a node has become ready.
const PROBE_SECONDS: u64 = 30;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct ChosenPodTemplate {
    pub(super) template: Value,
    /// The spec that it was made for.
    pub(super) origin: PodTemplateOrigin,
    /// The last template that worked, for the record.
    pub(super) good_template: Option<Value>,
    /// The rollout that failed, for the record.
    pub(super) failed: Option<FailedRollout>,
    pub(super) problem: Option<ReconcilePlanProblem>,
    /// Whether a rollout for a new version of the operator has begun or has to begin.
    pub(super) wants_rollout: bool,
    /// Whether no pod restarts: such a rollout has begun but another cluster holds the lock, or a rollout has stopped and is not undone.
    pub(super) is_paused: bool,
}

/// The template of the spec. A cluster keeps the defaults that it was created with: others would restart its pods, and a full Kubernetes
/// node or a quota might then reject their requests.
pub(super) fn wanted(
    desired: &DesiredRaftCluster<'_>,
    images: &ClusterImages,
    observed: &ObservedRaftCluster,
) -> Value {
    pod::template_with(desired.cluster, images, tls::pinned_settings(desired, observed))
}

/// Chooses between `wanted`, the template of the spec, and the last template that worked.
pub(super) fn choose(
    wanted: Value,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
    levels: &KnownFeatureLevels,
) -> ChosenPodTemplate {
    let recorded = &observed.record;
    let set = observed.stateful_set.as_ref();
    let last = set.map_or_default(|set| set.origin.clone());
    let origin = PodTemplateOrigin {
        generation: desired.cluster.metadata.generation,
        spec_digest: Some(spec_digest(&desired.cluster.spec)),
        by_operator: last.by_operator,
    };
    // The spec counts as changed only if both its generation and its digest differ. The digest alone is not enough, because another version
    // of the operator may write the same spec differently.
    let by_spec =
        set.is_none() || (last.generation != origin.generation && last.spec_digest != origin.spec_digest);
    let mut chosen = ChosenPodTemplate {
        origin,
        good_template: recorded.good_template.clone(),
        failed: None,
        problem: None,
        wants_rollout: false,
        is_paused: false,
        template: wanted.clone(),
    };
    let Some(good) = recorded
        .good_template
        .as_ref()
        .filter(|good| revision(good) != revision(&wanted))
    else {
        if all_run(&wanted, desired, observed, raft) {
            chosen.good_template = record::if_it_fits(wanted);
        }
        chosen.origin.by_operator = false;
        return chosen;
    };
    if let Some(image) = levels.unverified_image(&pod::images_of(good)) {
        // The last working template cannot be restored, so the rollout continues whenever its pods recover.
        chosen.problem = stuck(&wanted, observed, raft).map(|(pod, why)| ReconcilePlanProblem {
            reason: "RolloutStopped",
            message: format!(
                "the rollout stopped, as pod {} did not start with the new template ({why}). The last working template is not restored, \
                 as its image {image} is not known to support the cluster's feature level {}: correct the spec",
                pod.name, levels.level
            ),
        });
        chosen.is_paused = chosen.problem.is_some();
        if all_run(&wanted, desired, observed, raft) {
            chosen.good_template = record::if_it_fits(wanted);
        }
        chosen.origin.by_operator = false;
        return chosen;
    }
    if let Some(failed) = failed(&wanted, observed, raft, levels) {
        chosen.problem = Some(ReconcilePlanProblem {
            reason: "RolloutStopped",
            message: format!(
                "the rollout stopped, and the last working template is restored: {}; correct the spec, or change podAnnotations to \
                 retry the same template",
                failed.why
            ),
        });
        chosen.failed = Some(failed);
        chosen.template = template_after_failure(good, &wanted);
        return chosen;
    }
    let rolls = set.is_some_and(|set| set.revision.as_deref() == revision(&wanted));
    if by_spec {
        chosen.origin.by_operator = false;
    } else if !rolls {
        chosen.origin.by_operator = true;
    }
    let has_to_wait = desired.rollout_lock_holder.is_some();
    chosen.wants_rollout = chosen.origin.by_operator;
    if chosen.wants_rollout && !rolls && has_to_wait {
        chosen.template = good.clone();
    } else if all_run(&wanted, desired, observed, raft) {
        chosen.good_template = record::if_it_fits(wanted);
        chosen.wants_rollout = false;
    } else {
        chosen.is_paused = chosen.wants_rollout && has_to_wait;
    }
    chosen
}

/// The digest of the spec's fields that pods depend on.
fn spec_digest(spec: &RaftClusterSpec) -> String {
    const OTHER_FIELDS: [&str; 11] = [
        "access",
        "console",
        "replicas",
        "paused",
        "hibernate",
        "storage",
        "service",
        "serviceAccount",
        "testClient",
        "podDisruptionBudget",
        "networkPolicy",
    ];
    let mut spec = json!(spec);
    if let Some(fields) = spec.as_object_mut() {
        fields.retain(|name, _| !OTHER_FIELDS.contains(&name.as_str()));
    }
    digest(&spec)
}

/// The failure of the template's rollout, if it failed before or fails now.
fn failed(
    wanted: &Value,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
    levels: &KnownFeatureLevels,
) -> Option<FailedRollout> {
    let revision = revision(wanted)?;
    let recorded = observed.record.failed.as_ref();
    if let Some(recorded) = recorded.filter(|recorded| recorded.revision == revision) {
        return Some(recorded.clone());
    }
    let (pod, why) = stuck(wanted, observed, raft)?;
    // A version that does not support the level exits before the operator can ask it.
    let has_run = pod
        .problem
        .as_ref()
        .is_none_or(|problem| problem.reason == "CrashLoopBackOff");
    let images = pod::images_of(wanted);
    let doubt = levels.unverified_image(&images).filter(|_| has_run).map(|image| {
        format!(
            ", and {image} may be too old for the cluster's feature level {}, which cannot be lowered",
            levels.level
        )
    });
    Some(FailedRollout {
        revision: revision.to_owned(),
        why: format!(
            "pod {} did not start with the new template ({why}){}",
            pod.name,
            doubt.unwrap_or_default()
        ),
    })
}

/// A pod with that template that did not start in time. An unschedulable pod does not count: a Kubernetes node may return.
fn stuck<'a>(
    template: &Value,
    observed: &'a ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<(&'a ObservedKubePod, String)> {
    observed
        .pods
        .values()
        .filter(|pod| pod.revision.as_deref() == revision(template) && !pod.ready)
        .find_map(|pod| match (pod.any_problem(), &pod.node) {
            (Some(problem), _) if problem.of_container && pod.unready_seconds >= STUCK_SECONDS => {
                Some((pod, format!("{}: {}", problem.reason, problem.message)))
            }
            (None, None) if pod.started && pod.unready_seconds >= UNREADY_SECONDS => {
                Some((pod, "its node does not respond".to_owned()))
            }
            (None, Some(status)) if served_level::awaits_raise(status, observed, raft) => {
                let endangered = served_level::pod_endangered_by(status, observed)?;
                let why = format!(
                    "it needs feature level {SERVED_LEVEL_MIN}, which the image of pod {} lacks, so upgrade to version 0.5.0 and raise the \
                     level first",
                    endangered.name
                );
                Some((pod, why))
            }
            (None, Some(status)) if copies_log(status, raft) || history::is_copying(status) => None,
            // After a long wait for one of the above, the kubelet needs a moment to see that the node is ready.
            (None, Some(_)) if pod.node_ready_seconds.is_some_and(|ready| ready < PROBE_SECONDS) => None,
            (None, Some(status)) if raft.leader.is_some() && pod.unready_seconds >= UNREADY_SECONDS => {
                let why = if pod.waits_for_state_machine_only() {
                    "its container state-machine is not ready".to_owned()
                } else {
                    format!("it is not ready: {}", status.reason)
                };
                Some((pod, why))
            }
            _ => None,
        })
}

/// Whether a new member is receiving the log. It is not ready meanwhile, and a complete history may take hours.
fn copies_log(status: &NodeStatus, raft: &RaftStatusView<'_>) -> bool {
    let id = status.member_id;
    member::replicator(status).is_some()
        && raft.member(id).is_some_and(|member| !member.voter)
        && raft.is_live(id)
        && !raft.is_caught_up(id)
}

/// Whether all wanted pods have that template, are ready and vote, and their state machines work.
fn all_run(
    template: &Value,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> bool {
    (1..=desired.replicas()).all(|node| {
        observed.pods.get(&node).is_some_and(|pod| {
            let member = pod.node.as_ref().and_then(|status| raft.member(status.member_id));
            pod.ready
                && pod.is_settled()
                && observed.awaited_of_state_machine(node).is_none()
                && pod.revision.as_deref() == revision(template)
                && member.is_some_and(|member| member.voter)
        })
    })
}
