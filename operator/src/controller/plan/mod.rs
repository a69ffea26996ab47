//! Decides on the next step: a pure function of the wanted and the observed state. Each file is one rule.

pub mod access;
pub mod claim_template;
mod claims;
mod copy;
mod divergence;
pub mod dropped;
pub mod fields;
mod files;
mod formation;
pub mod growth;
mod hibernation;
pub mod images;
mod labels;
pub mod lost_volumes;
mod members;
mod promotion;
mod quorum;
mod reachable;
pub mod requests;
mod restart;
mod restore;
pub mod served_level;
mod size;
pub mod step;
mod template;
pub mod terminating;
pub mod tls;

use std::time::Duration;

use raftlog_health::RaftStatusView;
use serde_json::{Value, json};

use self::step::ReconcileStep;
use super::view::ObservedRaftCluster;
use super::view::raft::raft_of;
use super::view::stateful_set::PodTemplateOrigin;
use crate::crd::RaftCluster;
use crate::crd::status::ClusterImages;
use crate::resources::hibernation::HibernationRecord;
use crate::resources::stateful_set::ClaimTemplate;
use crate::resources::{self, DesiredKubeObject, pod, record::OperatorClusterRecord};

/// The wanted state.
#[derive(Debug, Clone)]
pub struct DesiredRaftCluster<'a> {
    /// The RaftCluster.
    pub cluster: &'a RaftCluster,
    /// The operator's images, for a RaftCluster that specifies none.
    pub default_images: &'a ClusterImages,
    /// The other cluster that holds the lock to roll out for a new version of the operator, if any.
    pub rollout_lock_holder: Option<String>,
    /// The ID of a cluster that is formed now: random and not 0.
    pub new_cluster_id: u64,
    /// Whether clusters whose spec does not mention TLS have certificates.
    pub certificates_by_default: bool,
}

impl DesiredRaftCluster<'_> {
    /// The wanted number of voters.
    pub fn replicas(&self) -> u32 {
        u32::try_from(self.cluster.spec.replicas).unwrap_or(1)
    }

    /// The largest size of a volume that the spec asks for or allows.
    pub fn size_limit(&self) -> &str {
        let storage = &self.cluster.spec.storage;
        storage.max_size.as_ref().unwrap_or(&storage.size)
    }

    /// The images in use: the requested images, unless they are too old for the cluster.
    pub fn images(&self, observed: &ObservedRaftCluster) -> ClusterImages {
        images::for_members(&self.requested_images(observed), observed)
    }

    /// The images of the spec, or else the default images.
    fn requested_images(&self, observed: &ObservedRaftCluster) -> ClusterImages {
        let spec = &self.cluster.spec.image;
        let default = self.default_images(observed);
        ClusterImages {
            node: spec.node.clone().unwrap_or(default.node),
            replicator: spec.replicator.clone().unwrap_or(default.replicator),
        }
    }

    /// The default images, chosen once: those of the record, or of the last status if the record was lost, or else the operator's.
    fn default_images(&self, observed: &ObservedRaftCluster) -> ClusterImages {
        let recorded = &observed.record.default_images;
        let last = &observed.last_status.images;
        let choose = |candidates: [&String; 3]| {
            let first = candidates.into_iter().find(|image| !image.is_empty());
            first.cloned().unwrap_or_default()
        };
        ClusterImages {
            node: choose([&recorded.node, &last.node, &self.default_images.node]),
            replicator: choose([
                &recorded.replicator,
                &last.replicator,
                &self.default_images.replicator,
            ]),
        }
    }

    /// Whether the first pod of the cluster restores an archive.
    fn begins_with_an_archive(&self) -> bool {
        resources::bootstrap::origin(self.cluster).is_some()
    }

    /// Whether the cluster has to keep every operation. Without a cap in the spec, it does unless all nodes say otherwise: they may have
    /// a cap in `spec.env`, or images that drop operations by default.
    pub fn keeps_history(&self, observed: &ObservedRaftCluster) -> bool {
        let retention = &self.cluster.spec.replicator.retention;
        let mut nodes = observed.statuses().peekable();
        let all_drop = nodes.peek().is_some() && nodes.all(|status| !status.retain_all);
        retention.retains_all() || !(retention.has_cap() || all_drop)
    }

    /// The first operation that the cluster has to keep, and would lose with the volumes of these nodes.
    pub fn history_lost_with(
        &self,
        observed: &ObservedRaftCluster,
        raft: &RaftStatusView<'_>,
        nodes: impl Fn(u32) -> bool,
    ) -> Option<u64> {
        observed
            .history_only_on(raft, nodes)
            .filter(|_| self.keeps_history(observed) || observed.copies(raft).has_moved())
    }

    /// Whether the spec with these pinned settings gives a template that is in use. That is the template of the StatefulSet, or of its pods
    /// if the StatefulSet was deleted, or the last template that worked.
    fn is_in_use(&self, observed: &ObservedRaftCluster, kept: pod::PinnedPodSettings) -> bool {
        let template = pod::template_with(self.cluster, &self.images(observed), kept);
        let set = match &observed.stateful_set {
            Some(set) => set.revision.as_deref(),
            None => observed.pods.values().find_map(|pod| pod.revision.as_deref()),
        };
        let good = observed.record.good_template.as_ref().and_then(pod::revision);
        [set, good].contains(&pod::revision(&template))
    }

    /// A member that does not respond to the leader for this time is not live.
    pub fn liveness_timeout(&self) -> Duration {
        const DEFAULT: Duration = Duration::from_secs(3);
        let max = self.cluster.spec.raft.election_timeout.max.parse();
        max.unwrap_or(DEFAULT).max(Duration::from_secs(1))
    }
}

/// A problem that users have to know while it lasts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReconcilePlanProblem {
    /// Such as `RolloutStopped`.
    pub reason: &'static str,
    /// The problem, and what to do.
    pub message: String,
}

/// The next actions, and the problem to report.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterReconcilePlan {
    /// All objects in their wanted state.
    pub objects: Vec<DesiredKubeObject>,
    /// Steps without a risk, in any order.
    pub housekeeping: Vec<ReconcileStep>,
    /// Housekeeping steps that have to wait. Their earlier failures stay reported.
    pub postponed: Vec<ReconcileStep>,
    /// The single step that changes the cluster, after objects and housekeeping.
    pub step: Option<ReconcileStep>,
    /// The condition that the plan waits for, if there is more to do.
    pub waiting_for: Option<String>,
    /// The most urgent problem.
    pub problem: Option<ReconcilePlanProblem>,
    /// The wanted revision of pods.
    pub revision: Option<String>,
    /// Whether pods have to be rolled out for a new version of the operator, which needs the rollout lock.
    pub wants_rollout: bool,
}

/// The result of one rule.
#[derive(Debug, Clone, PartialEq)]
enum ReconcileRuleDecision {
    /// This is the next step.
    Do(ReconcileStep),
    /// Later rules have to wait for this.
    Wait(String),
    /// The next rule decides.
    Pass,
}

impl ReconcileRuleDecision {
    fn or_else(self, next: impl FnOnce() -> Self) -> Self {
        match self {
            Self::Pass => next(),
            verdict => verdict,
        }
    }
}

/// Plans the next actions.
pub fn plan(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> ClusterReconcilePlan {
    let raft = raft_of(&observed.pods, desired.liveness_timeout());
    copy::halt_plan(desired, observed, &raft)
        .or_else(|| fields::halt_plan(desired, observed, &raft))
        .unwrap_or_else(|| converge_or_hibernate(desired, observed, raft))
}

fn converge_or_hibernate(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: RaftStatusView<'_>,
) -> ClusterReconcilePlan {
    let next = hibernation::next(desired, observed, &raft);
    let mut plan = converge(desired, observed, raft, next);
    if let Some(record) = next {
        hibernation::stop_pods(&mut plan, record.phase, desired, observed);
    }
    plan.problem = plan.problem.or_else(|| hibernation::obstacle(desired, observed));
    plan
}

/// The next actions towards a spec that is complete.
fn converge(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: RaftStatusView<'_>,
    hibernation: Option<HibernationRecord>,
) -> ClusterReconcilePlan {
    let images = desired.images(observed);
    let wanted = template::wanted(desired, &images, observed);
    let feature_levels = observed.feature_levels();
    let mut chosen = template::choose(wanted, desired, observed, &raft, &feature_levels);
    let diverged_at = divergence::stop(&mut chosen, observed);
    dropped::pause(&mut chosen, desired.cluster, observed);
    if hibernation.is_some() {
        hibernation::postpone_rollout(&mut chosen, observed);
    }
    let replicas = size::pods(desired, observed, &raft);
    let data_problem =
        formation::mixed_data(observed, &raft).or_else(|| formation::lost_data(observed, replicas));
    let revision = pod::revision(&chosen.template);
    let held = restart::blocked_pods(revision, desired, observed, &raft);
    let mut plan = ClusterReconcilePlan {
        objects: resources::supporting(
            &hibernation::limit_flush_interval(desired.cluster, hibernation),
            &images::for_clients(&images, observed),
            reachable::publish_unready(desired, observed),
        ),
        housekeeping: labels::labels(desired, observed, &raft),
        revision: revision.map(str::to_owned),
        wants_rollout: chosen.wants_rollout,
        problem: data_problem
            .clone()
            .or_else(|| quorum::lost(observed, &raft))
            .or_else(|| terminating::problem(&held, observed, &raft))
            .or(chosen.problem)
            .or_else(|| served_level::problem(observed, &raft))
            .or_else(|| images::too_old(desired, observed, &feature_levels))
            .or_else(|| members::removed_member_problem(desired, observed, &raft))
            .or_else(|| access::problem(observed)),
        ..ClusterReconcilePlan::default()
    };
    let fields = observed.fields.iter();
    plan.objects
        .extend(fields.map(|fields| fields.resource(desired.cluster)));
    add_housekeeping(&mut plan, desired, observed, &raft);
    let mut record = OperatorClusterRecord {
        restore: restore::state(desired, observed),
        default_images: desired.default_images(observed),
        good_template: chosen
            .good_template
            .filter(|good| !copy::is_copied(good, desired)),
        failed: chosen.failed,
        diverged_at,
        ignored_restart: Some(ignored_restart(observed)),
        pod_defaults: Some(observed.pod_defaults()),
        feature_levels,
        peer_tls: tls::next_mode(desired, observed, &raft),
        certificate_expires: tls::reported_expiry(desired, observed),
        access_default: observed.access_default,
        is_restored: observed.record.is_restored
            || (desired.begins_with_an_archive() && (observed.is_formed() || observed.has_kept_data())),
        has_class_changed: claim_template::has_class_changed(desired, observed),
        hibernation,
        ..observed.record.clone()
    };
    // While users have to decide which data to keep, no node is bootstrapped.
    let formation = match &data_problem {
        Some(_) if raft.leader.is_some() => ReconcileRuleDecision::Pass,
        Some(problem) => ReconcileRuleDecision::Wait(problem.message.clone()),
        None => {
            let (formation, verdict) = formation::form(desired, observed, &raft, replicas);
            record.formation = formation;
            verdict
        }
    };
    // Nodes follow the recorded mode: a restarted operator has to know which mode they may have.
    let mode = observed.record.peer_tls.or(record.peer_tls);
    // These come before all pods, also those of Deployments: the kubelet may take a minute to fill an optional volume later.
    plan.objects.splice(0..0, tls::objects(desired, observed, mode));
    plan.objects.push(record.resource(desired.cluster));
    let lacks_files = tls::pod_creation_blocker(desired, observed);
    if lacks_files.is_some() {
        plan.objects
            .retain(|object| object.kind != resources::KubeObjectKind::Deployment);
    }
    plan.waiting_for = access::pod_creation_blocker(observed).or(lacks_files);
    if plan.waiting_for.is_some() {
        return plan;
    }
    let set_with = |claims: &ClaimTemplate| {
        stateful_set(
            desired,
            observed,
            &chosen.template,
            replicas,
            &chosen.origin,
            claims,
        )
    };
    plan.objects
        .push(set_with(&claim_template::in_use(desired, observed)));
    // A decision is recorded before it is applied.
    if record != observed.record {
        plan.waiting_for = Some("waits until the decision is recorded".into());
        return plan;
    }
    let replace_set = || claim_template::replace(revision, desired, observed, &raft, set_with);
    // Pods restart only if the StatefulSet has the new template already, and not while users have to decide which data to keep.
    let applied = observed
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.revision == plan.revision);
    let undecided = data_problem.is_some() && raft.leader.is_none();
    let restarts = (applied && !chosen.is_paused && !undecided).then_some(plan.revision.as_deref());
    let without_vote = restarts.map_or(ReconcileRuleDecision::Pass, |revision| {
        restart::restart_non_voters(revision, &held, observed, &raft)
    });
    let verdict = without_vote
        // A wrong storage class keeps a new cluster from forming, and a rejected size keeps a member from returning.
        .or_else(|| {
            if observed.has_no_volume() || claim_template::is_rejected(observed) {
                replace_set()
            } else {
                ReconcileRuleDecision::Pass
            }
        })
        .or_else(|| formation)
        .or_else(|| members::change(desired, observed, &raft))
        .or_else(|| lost_volumes::replace(desired, observed, &raft))
        .or_else(|| {
            restarts.map_or(ReconcileRuleDecision::Pass, |revision| {
                restart::next(revision, &held, desired, observed, &raft)
            })
        })
        .or_else(replace_set)
        .or_else(|| terminating::wait(&held, observed))
        .or_else(|| members::wait_for_data(desired, observed, &raft));
    match verdict {
        ReconcileRuleDecision::Do(step) => plan.step = Some(step),
        ReconcileRuleDecision::Wait(why) => plan.waiting_for = Some(why),
        ReconcileRuleDecision::Pass => {}
    }
    plan
}

/// Adds the steps for PVCs and for the files of pods.
fn add_housekeeping(
    plan: &mut ClusterReconcilePlan,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) {
    plan.housekeeping.extend(claims::claims(desired, observed, raft));
    plan.housekeeping.extend(requests::annotations(desired, observed));
    let is_claim_missing = requests::node_without_claim(desired, observed).is_some();
    let resizes = requests::changes(desired, observed, raft);
    if is_claim_missing {
        plan.postponed = resizes;
    } else {
        plan.housekeeping.extend(resizes);
    }
    plan.housekeeping.extend(copy::annotate_claims(desired, observed));
    plan.housekeeping.extend(files::refresh(observed));
}

/// The `kubectl rollout restart` that the operator ignores, because it dates from before the operator applied such requests. It is the one
/// in the record, or else the present one.
fn ignored_restart(observed: &ObservedRaftCluster) -> String {
    let present = || observed.stateful_set.as_ref()?.restarted_at.clone();
    let recorded = observed.record.ignored_restart.clone();
    recorded.or_else(present).unwrap_or_default()
}

/// The StatefulSet with the chosen template.
fn stateful_set(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    template: &Value,
    replicas: u32,
    origin: &PodTemplateOrigin,
    claims: &ClaimTemplate,
) -> DesiredKubeObject {
    let mut resource = resources::stateful_set::build(desired.cluster, template, replicas, claims);
    if let Some(body) = &mut resource.body {
        let mut annotations = origin.annotations();
        annotations.insert(
            resources::pod_defaults::ANNOTATION,
            observed.pod_defaults().annotation(),
        );
        body["metadata"]["annotations"] = json!(annotations);
    }
    resource
}

#[cfg(test)]
mod tests;
