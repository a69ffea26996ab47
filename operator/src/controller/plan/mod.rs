//! Decides on the next step: a pure function of the wanted and the observed state.
//!
//! Most files are one rule. `converge` joins them into a plan, and `next_step` has the order in which they may take the single step.
//!
//! Invariants:
//!
//! - Planning does no I/O, reads no clock and remembers nothing. A decision that has to outlive the operator is in the record.
//! - A plan has at most one step besides housekeeping, and has it only together with the StatefulSet.
//! - A decision is recorded before it is applied: a plan that changes the record has no such step.
//! - No StatefulSet is written while the certificates or access rules that its pods need are missing.
//! - A pod restarts for a template only once the StatefulSet has that template.
//! - While users have to decide which data to keep, no node is bootstrapped, and without a leader no pod restarts for a template.

pub mod access;
pub mod claim_template;
mod claims;
mod converge;
mod copy;
mod divergence;
pub mod dropped;
pub mod fields;
mod files;
mod formation;
pub mod growth;
mod hibernation;
mod housekeeping;
pub mod images;
mod labels;
pub mod lost_volumes;
mod members;
mod next_step;
mod pod_target;
mod promotion;
mod quorum;
mod reachable;
mod record;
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

use self::converge::converge;
use self::step::ReconcileStep;
use super::view::ObservedRaftCluster;
use super::view::raft::raft_of;
use crate::crd::RaftCluster;
use crate::crd::status::ClusterImages;
use crate::resources::{self, DesiredKubeObject, pod};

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
            decision => decision,
        }
    }
}

/// Plans the next actions.
pub fn plan(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> ClusterReconcilePlan {
    let raft = raft_of(&observed.pods, desired.liveness_timeout());
    let plan = copy::halt_plan(desired, observed, || converge(desired, observed, &raft, None))
        .or_else(|| fields::halt_plan(desired, observed, &raft))
        .unwrap_or_else(|| converge_or_hibernate(desired, observed, &raft));
    let is_stateful_set = |object: &DesiredKubeObject| object.kind == resources::KubeObjectKind::StatefulSet;
    debug_assert!(
        plan.step.is_none() || plan.objects.iter().any(is_stateful_set),
        "a plan has a step without the StatefulSet"
    );
    plan
}

fn converge_or_hibernate(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ClusterReconcilePlan {
    let next = hibernation::next(desired, observed, raft);
    let mut plan = converge(desired, observed, raft, next);
    if let Some(record) = next {
        hibernation::stop_pods(&mut plan, record.phase, desired, observed);
    }
    plan.problem = plan.problem.or_else(|| hibernation::obstacle(desired, observed));
    plan
}

#[cfg(test)]
mod tests;
